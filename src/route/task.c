/* SPDX-License-Identifier: Apache-2.0 */
/* Runs tasks, which are commands that need several requests or must wait. See task.h. */
#include "route/task.h"

#include "route/reroute.h"

enum { WALKS_PER_ITERATION = 16 };

/* ---- lists ---- */

static void put(struct task_list *list, struct task *t)
{
    t->next = NULL;
    t->prev_next = list->end;
    *list->end = t;
    list->end = &t->next;
}

static struct task_list *list_of(struct server *s, const struct task *t)
{
    switch (t->state) {
    case TASK_NEW: break;
    case TASK_CALLS: return &s->route->tasks.calling;
    case TASK_DUE: return &s->route->tasks.due;
    case TASK_WAITS: return &s->route->tasks.waiting;
    }
    return NULL;
}

static void move(struct server *s, struct task *t, enum task_state state)
{
    struct task_list *from = list_of(s, t);

    if (from != NULL) {
        *t->prev_next = t->next;
        if (t->next != NULL)
            t->next->prev_next = t->prev_next;
        else
            from->end = t->prev_next;
    }
    t->state = state;
    if (state != TASK_NEW) put(list_of(s, t), t);
}

/* ---- creation and completion ---- */

static struct task *task_of(struct server *s, const struct task_kind *kind,
                            struct pending_reply *answer, uint8_t resp)
{
    struct task *t = mem_alloc_zeroed(s->mem, kind->size);

    t->kind = kind;
    t->answer = answer;
    t->resp = resp;
    t->reply = buf_new(s->mem);
    return t;
}

void *task_new(struct server *s, struct client_ctx *c, const struct task_kind *kind)
{
    c->held = true;
    return task_of(s, kind, pending_reply_open(c), c->resp);
}

void *task_for_request(struct server *s, const struct request *r, const struct task_kind *kind)
{
    struct task *t = task_of(s, kind, r->answer, r->resp);

    t->is_rerouted = true;
    return t;
}

static void task_free(struct server *s, struct task *t)
{
    move(s, t, TASK_NEW);
    if (t->kind->end != NULL) t->kind->end(s, t);
    buf_free(&t->reply);
    mem_free(s->mem, t, t->kind->size);
}

/* Returns whether the task is a write that ended UNCERTAIN. A task pauses its client, so
 * the client's last command is the task's command. A rerouted task is a transaction, which
 * ends UNCERTAIN only if it writes. */
static bool is_uncertain_write(const struct task *t)
{
    const struct pending_reply *a = t->answer;
    const enum error_code failure = t->failure;
    const struct command *command = a->client_ctx->last_command;
    const struct bytes reply = buf_bytes(&a->bytes);
    const bool uncertain = failure == ERROR_UNCERTAIN || failure == ERROR_UNCERTAIN_LATE ||
                           error_matches_reply(ERROR_UNCERTAIN, reply) ||
                           error_matches_reply(ERROR_UNCERTAIN_LATE, reply);

    if (!uncertain || t->is_rerouted) return uncertain;
    return command != NULL && ((command->flags & CF_WRITE) != 0 || command->id == COMMAND_EXEC);
}

static void task_end(struct server *s, struct task *t)
{
    struct pending_reply *a = t->answer;
    const enum error_code failure = t->failure;
    const bool is_rerouted = t->is_rerouted;

    if (a->client_ctx != NULL && is_uncertain_write(t)) client_ctx_note_uncertain(a->client_ctx);
    task_free(s, t);
    if (a->client_ctx != NULL && is_rerouted) {
        reroute_transaction_ended(s, a->client_ctx);
    } else if (a->client_ctx != NULL) {
        a->client_ctx->held = false;
        a->client_ctx->task_reply_bytes = answer_len(a);
        client_ctx_resume(s, a->client_ctx);
    }
    if (failure != ERROR_NONE)
        pending_reply_error(s, a, failure);
    else
        pending_reply_ready(s, a);
}

void tasks_begin(struct tasks *t)
{
    t->calling.end = &t->calling.first;
    t->due.end = &t->due.first;
    t->waiting.end = &t->waiting.first;
}

void tasks_free(struct server *s)
{
    struct task_list *all[] = {&s->route->tasks.calling, &s->route->tasks.due,
                               &s->route->tasks.waiting};

    for (size_t i = 0; i < sizeof all / sizeof *all; i++) {
        while (all[i]->first != NULL) {
            struct task *t = all[i]->first;
            if (t->answer->client_ctx == NULL) pending_reply_free(s, t->answer);
            task_free(s, t);
        }
    }
}

/* ---- steps ---- */

/* Runs one step of the task. Returns false if the task has ended and was freed. */
static bool step(struct server *s, struct task *t)
{
    if (t->state == TASK_DUE) move(s, t, TASK_NEW);
    if (t->answer->client_ctx == NULL && !t->kind->outlives) {
        /* The client has disconnected, so end the task. The error code is arbitrary,
         * because no reply is sent. */
        (void)task_fail(t, ERROR_NOLEADER);
    } else if (!t->kind->step(s, t)) {
        if (t->state == TASK_CALLS || t->state == TASK_DUE) return true;
        if (t->state == TASK_NEW) move(s, t, TASK_WAITS);
        if (t->deadline.ns == 0 || !server_is_overdue(s, t->deadline, s->patient_until))
            return true;
        t->kind->too_late(s, t);
    }
    task_end(s, t);
    return false;
}

void task_start(struct server *s, struct task *t)
{
    /* A request of the task that this server executes locally may finish immediately.
     * Then the next step can run now. */
    for (uint32_t n = 0; n < WALKS_PER_ITERATION; n++)
        if ((t->state != TASK_NEW && t->state != TASK_DUE) || !step(s, t)) return;
}

void task_start_late(struct server *s, struct task *t)
{
    move(s, t, TASK_WAITS);
}

void task_call(struct server *s, struct task *t, struct request *r)
{
    r->origin = FROM_TASK;
    r->task = t;
    t->n_calls++;
    move(s, t, TASK_CALLS);
    request_submit(s, r);
}

void task_pause(struct server *s, struct instant until)
{
    struct instant *wake = &s->route->tasks.wake;

    if (wake->ns == 0 || until.ns < wake->ns) *wake = until;
}

void task_sleep(struct server *s, struct task *t)
{
    move(s, t, TASK_CALLS);
}

void task_wake(struct server *s, struct task *t)
{
    if (t->state == TASK_CALLS) move(s, t, TASK_DUE);
}

bool task_fail(struct task *t, enum error_code o)
{
    t->failure = o;
    return true;
}

bool task_pass(struct task *t)
{
    if (t->last.outcome != ERROR_NONE) return task_fail(t, t->last.outcome);
    buf_put(&t->answer->bytes, t->last.bytes.at, t->last.bytes.len);
    return true;
}

void task_result(struct server *s, const struct request *r, const struct forward_reply *reply,
                 enum error_code o)
{
    struct task *t = r->task;

    t->last = (struct task_result){.outcome = o,
                                   .group = r->group,
                                   .routed = r->routed,
                                   .index = r->index,
                                   .deadline = r->deadline};
    t->reply.len = 0;
    if (o == ERROR_NONE) {
        const struct forward_position *p = &reply->position;
        buf_put(&t->reply, reply->bytes.at, reply->bytes.len);
        t->last.bytes = buf_bytes(&t->reply);
        t->last.seen = (struct shard_position){p->index, p->term, p->is_committed};
    }
    move(s, t, TASK_DUE);
}

/* Tasks that scan keys share a limited number of steps per iteration (T3 in task.h).
 * Other tasks are always stepped. */
bool tasks_on_iteration(struct server *s)
{
    struct tasks *tasks = &s->route->tasks;
    uint32_t walks = 0;
    struct task *next;

    if (s->now.ns >= tasks->wake.ns) tasks->wake.ns = 0;
    for (struct task *t = tasks->waiting.first; t != NULL; t = next) {
        next = t->next;
        step(s, t);
    }
    for (struct task *t = tasks->due.first; t != NULL; t = next) {
        next = t->next;
        if (!t->kind->walks || walks++ < WALKS_PER_ITERATION) step(s, t);
    }
    return tasks->due.first != NULL;
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Runs tasks, which are commands that need several requests or must wait. See task.h. */
#include "route/request/task.h"

#include "route/request/request_wait.h"
#include "route/request/reroute.h"
#include "route/request/task_compute.h"

enum { SCAN_STEPS_PER_ITERATION = 16 };

/* ---- lists ---- */

static struct dlist *list_of_task(struct server *s, const struct task *t)
{
    struct tasks *all = &s->route->tasks;

    if (t->state == TASK_SUSPENDED) return &all->suspended;
    return t->state == TASK_RUNNABLE ? &all->runnable : &all->polling;
}

static void set_task_state(struct server *s, struct task *t, enum task_state state)
{
    if (t->state != TASK_NEW) dlist_remove(list_of_task(s, t), &t->link);
    t->state = state;
    if (state != TASK_NEW) dlist_append(list_of_task(s, t), &t->link);
}

/* ---- creation and completion ---- */

static struct task *alloc_task(struct server *s, const struct task_kind *kind,
                               struct pending_reply *reply, uint8_t resp)
{
    struct task *t = mem_alloc_zeroed(s->mem, kind->size);

    t->kind = kind;
    t->step_fn = kind->step;
    t->on_timeout = kind->on_timeout;
    t->reply = reply;
    t->resp = resp;
    t->result_buf = t->args_buf = buf_new(s->mem);
    return t;
}

void *task_new(struct server *s, struct client_ctx *c, const struct task_kind *kind)
{
    c->awaits_command = true;
    return alloc_task(s, kind, pending_reply_reserve(c), c->resp);
}

struct task *task_new_wait(struct server *s, struct client_ctx *c, task_step_fn *step,
                           task_timeout_fn *on_timeout)
{
    static const struct task_kind wait = {.size = sizeof(struct task)};
    struct task *t = task_new(s, c, &wait);

    t->step_fn = step;
    t->on_timeout = on_timeout;
    return t;
}

void *task_new_for_request(struct server *s, const struct request *r, const struct task_kind *kind)
{
    struct task *t = alloc_task(s, kind, r->reply, r->resp);

    t->is_rerouted = true;
    return t;
}

void task_keep_args(struct task *t, const struct bytes *args, uint32_t n_args)
{
    size_t total = n_args * sizeof *args;

    for (uint32_t i = 0; i < n_args; i++)
        total += args[i].len;
    buf_reserve(&t->args_buf, total);
    t->args = (void *)buf_extend(&t->args_buf, n_args * sizeof *args);
    t->n_args = n_args;
    for (uint32_t i = 0; i < n_args; i++) {
        t->args[i] = (struct bytes){t->args_buf.at + t->args_buf.len, args[i].len};
        buf_put(&t->args_buf, args[i].at, args[i].len);
    }
}

static void task_free(struct server *s, struct task *t)
{
    set_task_state(s, t, TASK_NEW);
    task_abandon_step(s, t);
    if (t->kind->cleanup != NULL) t->kind->cleanup(s, t);
    buf_free(&t->result_buf);
    buf_free(&t->args_buf);
    mem_free(s->mem, t, t->kind->size);
}

/* Returns whether the task is a write that ended UNCERTAIN. A task pauses its client, so
 * the client's last command is the task's command. A rerouted task is a transaction, which
 * ends UNCERTAIN only if it writes. */
static bool is_uncertain_write(const struct task *t)
{
    const struct command *command = t->reply->client_ctx->last_command;
    const bool uncertain = result_is_uncertain(t->failure, buf_bytes(&t->reply->bytes));

    if (!uncertain || t->is_rerouted) return uncertain;
    return command != NULL && ((command->flags & CF_WRITE) != 0 || command->id == COMMAND_EXEC);
}

static void finish_task(struct server *s, struct task *t)
{
    struct pending_reply *a = t->reply;
    const enum error_code failure = t->failure;
    const bool is_rerouted = t->is_rerouted;

    if (a->client_ctx != NULL && is_uncertain_write(t))
        client_record_uncertain_write(a->client_ctx);
    task_free(s, t);
    if (a->client_ctx != NULL && is_rerouted) {
        reroute_on_transaction_end(s, a->client_ctx);
    } else if (a->client_ctx != NULL) {
        a->client_ctx->awaits_command = false;
        a->client_ctx->task_reply_bytes = pending_reply_len(a);
        client_schedule_parse(s, a->client_ctx);
    }
    if (failure != ERROR_NONE)
        pending_reply_fail(s, a, failure);
    else
        pending_reply_mark_ready(s, a);
}

void tasks_free(struct server *s)
{
    struct dlist *all[] = {&s->route->tasks.suspended, &s->route->tasks.runnable,
                           &s->route->tasks.polling};

    for (size_t i = 0; i < sizeof all / sizeof *all; i++) {
        while (all[i]->first != NULL) {
            struct task *t = CONTAINER_OF(all[i]->first, struct task, link);
            if (t->reply->client_ctx == NULL) pending_reply_free(s, t->reply);
            task_free(s, t);
        }
    }
}

/* ---- steps ---- */

/* Runs one step of the task. Returns false if the task has ended and was freed. */
static bool run_task_step(struct server *s, struct task *t)
{
    if (t->state == TASK_RUNNABLE) set_task_state(s, t, TASK_NEW);
    if (t->reply->client_ctx == NULL && !t->kind->outlives_client) {
        /* The client has disconnected, so end the task. The error code is arbitrary,
         * because no reply is sent. */
        (void)task_fail(t, ERROR_NOLEADER);
    } else if (!(t->has_large_input ? task_step_in_coroutine(s, t) : t->step_fn(s, t))) {
        if (t->state == TASK_SUSPENDED || t->state == TASK_RUNNABLE) return true;
        if (t->state == TASK_NEW) set_task_state(s, t, TASK_POLLING);
        if (t->deadline.ns == 0 ||
            !server_request_timed_out(s, t->deadline, s->timeouts_postponed_until))
            return true;
        if (t->on_timeout != NULL)
            t->on_timeout(s, t);
        else if (t->kind->timeout_error != NULL)
            reply_error(TASK_REPLY(t), t->kind->timeout_error);
    }
    finish_task(s, t);
    return false;
}

void task_start(struct server *s, struct task *t)
{
    /* A request of the task that this server executes locally may finish immediately.
     * Then the next step can run now. */
    for (uint32_t n = 0; n < SCAN_STEPS_PER_ITERATION; n++)
        if ((t->state != TASK_NEW && t->state != TASK_RUNNABLE) || !run_task_step(s, t)) return;
}

void task_start_deferred(struct server *s, struct task *t)
{
    set_task_state(s, t, TASK_POLLING);
}

void task_submit_request(struct server *s, struct task *t, struct request *r)
{
    r->origin = FROM_TASK;
    r->task = t;
    t->n_requests++;
    set_task_state(s, t, TASK_SUSPENDED);
    request_submit(s, r);
}

void task_schedule_wakeup(struct server *s, struct instant until)
{
    struct instant *wake = &s->route->tasks.wake_at;

    if (wake->ns == 0 || until.ns < wake->ns) *wake = until;
}

void task_sleep(struct server *s, struct task *t)
{
    set_task_state(s, t, TASK_SUSPENDED);
}

void task_wake(struct server *s, struct task *t)
{
    if (t->state == TASK_SUSPENDED) set_task_state(s, t, TASK_RUNNABLE);
}

bool task_fail(struct task *t, enum error_code error)
{
    t->failure = error;
    return true;
}

bool task_reply_with_last_result(struct task *t)
{
    if (t->last_result.outcome != ERROR_NONE) return task_fail(t, t->last_result.outcome);
    buf_put(&t->reply->bytes, t->last_result.bytes.at, t->last_result.bytes.len);
    return true;
}

void task_on_request_result(struct server *s, const struct request *r,
                            const struct forward_reply *reply, enum error_code error)
{
    struct task *t = r->task;

    t->last_result = (struct task_result){.outcome = error,
                                          .group = r->group,
                                          .routed_meta_version = r->routed_meta_version,
                                          .meta_index = r->replica_wait.meta_index,
                                          .deadline = r->deadline};
    if (error == ERROR_NONE) {
        buf_set(&t->result_buf, reply->bytes);
        t->last_result.bytes = buf_bytes(&t->result_buf);
        t->last_result.seen = position_from_wire(&reply->position);
    }
    set_task_state(s, t, TASK_RUNNABLE);
}

/* Tasks that scan keys share a limited number of steps per iteration (T3 in task.h).
 * Other tasks are always stepped. */
bool tasks_on_iteration(struct server *s)
{
    struct tasks *tasks = &s->route->tasks;
    uint32_t n_scan_steps = 0;

    if (s->now.ns >= tasks->wake_at.ns) tasks->wake_at.ns = 0;
    tasks->n_suspended_steps = 0;
    for (struct dlist_link *at = tasks->polling.first, *next; at != NULL; at = next) {
        next = at->next;
        run_task_step(s, CONTAINER_OF(at, struct task, link));
    }
    for (struct dlist_link *at = tasks->runnable.first, *next; at != NULL; at = next) {
        struct task *t = CONTAINER_OF(at, struct task, link);
        next = at->next;
        if (!t->kind->scans_keys || n_scan_steps++ < SCAN_STEPS_PER_ITERATION) run_task_step(s, t);
    }
    return tasks->runnable.first != NULL;
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Evaluates a large request in steps. See steps.h. */
#include "shard/steps.h"

#include "base/coroutine.h"
#include "base/mutation.h"
#include "base/unwind.h"
#include "data/caller.h"
#include "shard/replica/measure.h"
#include "shard/replica/replica_budget.h"
#include "shard/replica/shard_internal.h"
#include "shard/reshard/hooks.h"
#include "store/fetch.h"

enum {
    /* An evaluation is cancelled if its request is not retried within this many iterations. */
    RETRY_ITERATIONS_MAX = 64,
    /* After this many cancellations a request is evaluated in one piece, so that it ends. */
    CANCELLATIONS_MAX = 3,
    /* A request may do the work of this many steps before it is abandoned. */
    UNINTERRUPTED_STEPS = 3,
    /* An evaluation is cancelled if a fetch takes this long, so that a hung disk frees the shard. */
    FETCH_WAIT_MS_MAX = 200,
    REFUSAL_REST_MS = 10,
};

struct large_request {
    struct shard *shard;
    struct coroutine *coroutine;
    struct shard_request q; /* The copy of the request, which refers to `arrays` and `strings`. */
    struct buf arrays, strings;
    steps_fn *evaluate;
    bool may_write_now, was_mirror;
    bool has_caller;          /* The current step runs within a call by the request's owner. */
    uint64_t maxmemory_bytes; /* The limit under which the request was admitted. */
    struct term leader_term;  /* 0 for a read on a follower. */
    bool has_steps;           /* The evaluation did not end in its first step. */
    bool awaits_retry;        /* All commands have run. */
    uint32_t n_iterations;    /* The iterations that have passed since `awaits_retry` was set. */
    uint64_t awaited_fetch;   /* The tag of the fetch that the evaluation waits for, or 0. */
    struct instant awaits_since;
    bool has_deferred_job; /* The shard's storage job has ended, with `job_error`. */
    int job_error;

    /* ---- the results ---- */
    struct buf reply_bytes, messages;
    struct reply reply;
    struct pubsub_outbox outbox;
    struct shard_reply_condition condition;
    enum shard_refusal refusal;

    /* ---- state that other code uses between the steps, and that each step swaps in ---- */
    struct event_collector events;
    struct unwind unwind;
    struct kv_deferral deferral;
    const struct shard_request *evaluated;
};

/* ---- which requests are evaluated in steps ---- */

uint64_t steps_work_max(const struct shard *s)
{
    return replica_budget_step_work(s->config.budget);
}

static bool was_cancelled(const struct shard_steps *l, const struct shard_request *q)
{
    return l->n_cancellations > 0 && l->cancelled_ticket == q->ticket;
}

static bool can_run_in_steps(const struct shard *s, const struct shard_request *q)
{
    if (!q->may_run_in_steps || shard_is_corrupt(s)) return false;
    return !was_cancelled(&s->steps, q) || s->steps.n_cancellations < CANCELLATIONS_MAX;
}

bool steps_are_needed(const struct shard *s, const struct shard_request *q)
{
    return q->n_commands > 0 &&
           (q->commands[0] == s->steps.large_command || q->arrays_block != NULL) &&
           can_run_in_steps(s, q);
}

bool steps_are_advised(const struct shard *s, const struct shard_request *q, uint64_t work)
{
    return work > steps_work_max(s) && can_run_in_steps(s, q);
}

bool steps_mark_large(struct shard *s, const struct shard_request *q)
{
    if (q->n_commands == 0 || !can_run_in_steps(s, q)) return false;
    s->steps.large_command = q->commands[0];
    return true;
}

static void abandon_request(void *arg)
{
    struct shard *s = arg;

    if (evaluation_has_overwritten_request(s) || !steps_mark_large(s, s->eval.request)) return;
    s->eval.borrowed_block = NULL; /* The retry needs the request's bytes. */
    s->eval.is_too_large = true;
    /* An inner guard may catch the exit. The command's next charge then repeats it. */
    mem_temporary(s->config.mem)->work_left = 0;
    store_unwind(s->store);
}

bool steps_require(struct shard *s)
{
    if (!s->view.is_in_steps && s->eval.request != NULL && !s->next_entry.is_shared)
        abandon_request(s);
    return s->view.is_in_steps;
}

int64_t steps_limit_request(struct shard *s)
{
    const int64_t step = (int64_t)steps_work_max(s);

    if (UNLIKELY(s->view.is_in_steps)) return mem_temporary(s->config.mem)->work_left = step;
    coroutine_limit_caller(s->config.mem, step * UNINTERRUPTED_STEPS, abandon_request, s);
    return step * UNINTERRUPTED_STEPS;
}

void steps_charge_effect(struct shard *s, const struct effect *e)
{
    /* The elements of a batch are charged by their size. */
    coroutine_charge(s->config.mem,
                     WORK_PLAIN_EFFECT + (e->field.len > 0 ? e->field.len + e->value.len : 0) / 2);
}

/* ---- the copy of the request ---- */

/* Appends to a buffer that has enough space reserved, and returns the copy. */
static void *append_copy(struct buf *b, const void *from, size_t len)
{
    if (len == 0) return b->at;
    check(b->len + len <= b->cap);
    return memcpy(buf_extend(b, len), from, len);
}

static void copy_string(struct large_request *r, struct bytes *string)
{
    string->at = append_copy(&r->strings, string->at, string->len);
}

/* Makes r->q independent of the caller's memory, which is valid only during one call. */
static void copy_request(struct large_request *r)
{
    struct shard_request *q = &r->q;
    size_t n_args = 0, n_bytes = q->request_id.len + q->origins.len + 1;

    if (q->arrays_block != NULL) {
        block_ref(q->arrays_block);
        block_ref(q->strings_block);
        return;
    }
    for (uint32_t i = 0; i < q->n_watches; i++)
        n_bytes += q->watches[i].key.len;
    for (uint32_t i = 0; i < q->n_commands; n_args += q->n_args[i++])
        for (uint32_t k = 0; k < q->n_args[i]; k++)
            n_bytes += q->args[i][k].len;
    buf_reserve(&r->strings, n_bytes);
    buf_reserve(&r->arrays, q->n_watches * sizeof *q->watches + n_args * sizeof(struct bytes) +
                                q->n_commands * (2 * sizeof(void *) + sizeof *q->n_args));

    struct shard_watch *watches = append_copy(&r->arrays, q->watches,
                                              q->n_watches * sizeof *watches);
    const struct bytes **args = append_copy(&r->arrays, q->args, q->n_commands * sizeof *args);
    for (uint32_t i = 0; i < q->n_watches; i++)
        copy_string(r, &watches[i].key);
    for (uint32_t i = 0; i < q->n_commands; i++) {
        struct bytes *copy = append_copy(&r->arrays, args[i], q->n_args[i] * sizeof *copy);
        for (uint32_t k = 0; k < q->n_args[i]; k++)
            copy_string(r, &copy[k]);
        args[i] = copy;
    }
    q->watches = watches;
    q->args = args;
    q->commands = append_copy(&r->arrays, q->commands, q->n_commands * sizeof(void *));
    q->n_args = append_copy(&r->arrays, q->n_args, q->n_commands * sizeof *q->n_args);
    copy_string(r, &q->request_id);
    copy_string(r, &q->origins);
}

static struct large_request *large_request_new(struct shard *s, const struct shard_request *q,
                                               const struct reply *reply)
{
    struct mem *mem = s->config.mem;
    struct replica_budget *b = s->config.budget;
    struct large_request *r = mem_alloc_zeroed(mem, sizeof *r);

    r->shard = s;
    r->coroutine = b->spare_coroutine != NULL ? b->spare_coroutine : coroutine_new(mem);
    b->spare_coroutine = NULL;
    r->arrays = r->strings = r->reply_bytes = r->messages = buf_new(mem);
    r->reply = (struct reply){&r->reply_bytes, reply->version};
    r->events = event_collector_new(mem);
    if (s->config.notifications != NULL) r->events.flags = s->config.notifications->events.flags;
    r->was_mirror = s->evict.options.is_mirror;
    r->maxmemory_bytes = s->evict.options.maxmemory_bytes;
    r->leader_term = s->leader_term;
    r->q = *q;
    r->q.borrowed_block = NULL;
    r->q.external = NULL;
    r->q.verification = NULL;
    if (q->caller != NULL) r->q.caller = q->caller->copy(q->caller);
    r->q.fetch = NULL;
    r->q.reservation = NULL;
    if (q->outbox != NULL) {
        r->outbox = (struct pubsub_outbox){q->outbox->messages != NULL ? &r->messages : NULL,
                                           q->outbox->count_subscribers, q->outbox->ctx};
        r->q.outbox = &r->outbox;
    }
    copy_request(r);
    return r;
}

static void large_request_free(struct shard *s)
{
    struct large_request *r = s->steps.request;
    struct replica_budget *b = s->config.budget;

    coroutine_reset(r->coroutine);
    coroutine_free(b->spare_coroutine);
    b->spare_coroutine = r->coroutine;
    s->view.scratch = mem_temporary(s->config.mem);
    if (r->q.caller != NULL) r->q.caller->free_copy(r->q.caller);
    event_collector_free(&r->events);
    if (r->q.arrays_block != NULL) block_unref(r->q.strings_block);
    block_unref(r->q.arrays_block);
    buf_free(&r->arrays);
    buf_free(&r->strings);
    buf_free(&r->reply_bytes);
    buf_free(&r->messages);
    mem_free(s->config.mem, r, sizeof *r);
    s->steps.request = NULL;
}

/* ---- steps ---- */

static void evaluate_request(void *arg)
{
    struct large_request *r = arg;

    r->refusal = r->evaluate(r->shard, &r->q, &r->reply, &r->condition, r->may_write_now);
    steps_await_retry(r->shard);
}

static void swap_shared_state(struct shard *s, struct large_request *r)
{
    struct notifications *n = s->config.notifications;
    const struct shard_request *evaluated = s->eval.request;

    s->eval.request = r->evaluated;
    r->evaluated = evaluated;
    store_swap_call_state(s->store, &r->unwind, &r->deferral);
    if (n == NULL) return;
    const struct event_collector events = n->events;
    n->events = r->events;
    r->events = events;
}

static void set_suspended(struct shard *s, bool is_suspended)
{
    s->steps.is_suspended = is_suspended;
    store_set_pinned(s->store, is_suspended);
}

/* Runs the evaluation for one step. Returns true if the evaluation has ended. */
static bool run_step(struct shard *s, struct large_request *r, bool has_caller)
{
    r->has_caller = has_caller;
    r->awaits_retry = false;
    r->awaited_fetch = 0;
    set_suspended(s, false);
    swap_shared_state(s, r);
    s->view.is_in_steps = true;
    measure_on_resumed(s);
    const bool has_ended = coroutine_resume(r->coroutine, steps_work_max(s));
    measure_on_suspended(s);
    s->view.is_in_steps = false;
    swap_shared_state(s, r);
    set_suspended(s, !has_ended);
    return has_ended;
}

/* Frees the evaluation that has ended or was undone, and lets the work continue that has waited. */
static void end_evaluation(struct shard *s)
{
    struct shard_steps *l = &s->steps;
    const bool is_local_read = l->request->leader_term.v == 0;
    const bool has_steps = l->request->has_steps, has_job = l->request->has_deferred_job;
    const int error = l->request->job_error;

    large_request_free(s);
    if (!has_steps) return;
    /* The request may have been undone after its retry, for example at a corrupt record. */
    if (l->staged_index.v > raft_last_index(s->raft).v) l->staged_index.v = 0;
    if (is_local_read) l->staged_index = shard_raft_status(s).commit;
    l->is_resting = l->wakes_requests = true;
    replica_budget_enqueue(s);
    if (has_job) shard_on_job_done(s, s->storage.job, error, s->now);
}

/* Passes the results of the ended evaluation to the caller. */
static enum shard_refusal deliver_results(struct shard *s, const struct shard_request *q,
                                          struct reply *reply,
                                          struct shard_reply_condition *condition)
{
    struct large_request *r = s->steps.request;
    const enum shard_refusal refusal = r->refusal;

    /* Copying a large reply to new memory would cause too many page faults. */
    if (reply->out->len < r->reply_bytes.len && reply->out->mem == r->reply_bytes.mem) {
        const struct buf head = *reply->out;
        if (head.len > 0) {
            (void)buf_extend(&r->reply_bytes, head.len);
            memmove(r->reply_bytes.at + head.len, r->reply_bytes.at, r->reply_bytes.len - head.len);
            memcpy(r->reply_bytes.at, head.at, head.len);
        }
        *reply->out = r->reply_bytes;
        r->reply_bytes = head;
    } else {
        buf_put(reply->out, r->reply_bytes.at, r->reply_bytes.len);
    }
    if (r->messages.len > 0) buf_put(q->outbox->messages, r->messages.at, r->messages.len);
    if (condition != NULL) *condition = r->condition;
    /* A request that waits for memory or a lock would otherwise start again immediately. */
    if (refusal != SHARD_ACCEPTED && r->has_steps)
        s->steps.rests_until.ns = s->now.ns + REFUSAL_REST_MS * NS_PER_MS;
    end_evaluation(s);
    return refusal;
}

static void undo_evaluation(struct shard *s)
{
    struct large_request *r = s->steps.request;

    set_suspended(s, false);
    hotkeys_discard_batch(&s->eval.measured);
    if (!IS_MUTANT(s->config.mutant, site_cancel_keeps_changes, leader_cancel_keeps_changes,
                   paxos_cancel_keeps_changes))
        evaluation_undo_suspended(s, &r->q, &r->reply_bytes);
    end_evaluation(s);
}

enum shard_refusal steps_start(struct shard *s, const struct shard_request *q, struct reply *reply,
                               struct shard_reply_condition *condition, bool may_write_now,
                               steps_fn *evaluate)
{
    struct shard_steps *l = &s->steps;

    if (shard_delays_large_requests(s)) return SHARD_BUSY;
    /* A request gets its ticket only when it has to wait. */
    if (q->ticket == 0) return SHARD_BUSY;
    if (q->ticket == l->stalled_ticket &&
        store_fetch_is_running(s->config.shared, l->stalled_fetch))
        return SHARD_BUSY;
    /* SESSION does not cancel the evaluation again if the replica already has a position. */
    if (was_cancelled(l, q) && may_write_now && mode_has(s, CAPABILITY_MERGES_WRITES))
        (void)s->mode->merge->session_position(s);
    evaluation_flush_shared_entry(s);
    struct large_request *r = l->request = large_request_new(s, q, reply);
    r->evaluate = evaluate;
    r->may_write_now = may_write_now;
    coroutine_start(r->coroutine, evaluate_request, r);
    if (run_step(s, r, true)) {
        if (r->refusal == SHARD_ACCEPTED) l->large_command = NULL;
        return deliver_results(s, q, reply, condition);
    }
    r->has_steps = true;
    s->config.budget->n_large += mode_has(s, CAPABILITY_MERGES_WRITES);
    s->config.budget->n_requests_split++;
    replica_budget_enqueue(s);
    return SHARD_BUSY;
}

void steps_await_retry(struct shard *s)
{
    struct large_request *r = s->steps.request;

    if (!r->has_caller) {
        r->awaits_retry = s->steps.wakes_requests = true;
        r->n_iterations = 0;
        coroutine_yield(r->coroutine);
    }
    if (r->has_steps && (s->next_entry.buf.len > 0 || s->next_entry.block != NULL) &&
        s->next_entry.index.v > raft_last_index(s->raft).v)
        s->steps.staged_index = s->next_entry.index;
    coroutine_lift_limit(r->coroutine);
}

void steps_await_fetch(struct shard *s, uint64_t tag)
{
    struct large_request *r = s->steps.request;

    /* The cold reads of different clients overlap only outside a coroutine. */
    if (!r->has_steps) s->steps.large_command = NULL;
    r->awaited_fetch = tag;
    r->awaits_since = s->now;
    coroutine_yield(r->coroutine);
}

/* Returns whether the replica still has the role in which the evaluation began, and a leader's log
 * has no new entry, such as a change of the members. */
static bool is_still_valid(const struct shard *s, const struct large_request *r)
{
    if (r->leader_term.v != s->leader_term.v) return false;
    if (r->leader_term.v == 0) return !s->snapshot.install.active && !shard_is_halted(s);
    return s->is_ready && raft_last_index(s->raft).v + 1 == s->next_entry.index.v;
}

/* Returns whether nothing has happened since the first step that would have refused the request. */
static bool may_complete(struct shard *s, const struct large_request *r)
{
    return is_still_valid(s, r) && !s->is_withheld && s->evict.options.is_mirror == r->was_mirror &&
           s->evict.options.maxmemory_bytes == r->maxmemory_bytes &&
           reshard_refusal(s, &r->q) == SHARD_ACCEPTED &&
           (!r->may_write_now || raft_may_propose(s->raft) == RAFT_PROPOSED) &&
           (!HAS_HOOK(s, resume_request) || s->mode->hooks.resume_request(s));
}

enum shard_refusal steps_complete(struct shard *s, const struct shard_request *q,
                                  struct reply *reply, struct shard_reply_condition *condition)
{
    struct large_request *r = s->steps.request;

    if (!q->may_run_in_steps || !shard_awaits_retry(s, q->ticket)) return SHARD_BUSY;
    if ((condition == NULL) != (r->leader_term.v == 0) || !may_complete(s, r)) {
        steps_cancel(s);
        return SHARD_BUSY;
    }
    r->q.reply_space = q->reply_space;
    r->q.expected_replies = q->expected_replies;
    return run_step(s, r, true) ? deliver_results(s, q, reply, condition) : SHARD_BUSY;
}

bool shard_is_evaluating(const struct shard *s, uint64_t ticket)
{
    const struct large_request *r = s->steps.request;

    return r != NULL && r->q.ticket == ticket && !r->awaits_retry;
}

bool shard_awaits_retry(const struct shard *s, uint64_t ticket)
{
    const struct large_request *r = s->steps.request;

    return r != NULL && r->q.ticket == ticket && r->awaits_retry;
}

bool shard_delays_large_requests(const struct shard *s)
{
    return s->steps.is_suspended || s->steps.is_resting ||
           (s->steps.staged_index.v > s->applied.v && !shard_is_halted(s));
}

static bool awaits_fetch(const struct shard *s)
{
    check(s->steps.request != NULL);
    return store_fetch_is_running(s->config.shared, s->steps.request->awaited_fetch);
}

bool steps_can_work(const struct shard *s)
{
    return (s->steps.is_suspended && !awaits_fetch(s)) ||
           (s->steps.is_resting && s->now.ns >= s->steps.rests_until.ns);
}

void steps_step(struct shard *s)
{
    struct shard_steps *l = &s->steps;
    struct large_request *r = l->request;

    if (!steps_can_work(s)) return;
    if (l->is_resting) {
        l->is_resting = false;
        l->wakes_requests = true;
    } else if (!r->awaits_retry) {
        replica_budget_spend(s, replica_budget_step_units(s));
        const bool has_ended = run_step(s, r, false);
        check(!has_ended);
    } else if (++r->n_iterations > RETRY_ITERATIONS_MAX) {
        steps_cancel(s);
    }
}

void steps_cancel(struct shard *s)
{
    struct shard_steps *l = &s->steps;

    if (LIKELY(!l->is_suspended)) return;
    l->n_cancellations = was_cancelled(l, &l->request->q) ? l->n_cancellations + 1 : 1;
    l->cancelled_ticket = l->request->q.ticket;
    s->config.budget->n_large_cancelled += mode_has(s, CAPABILITY_MERGES_WRITES);
    undo_evaluation(s);
}

void shard_cancel_evaluation(struct shard *s)
{
    steps_cancel(s);
}

bool steps_defer_job(struct shard *s, int error)
{
    struct large_request *r = s->steps.request;

    if (r == NULL) return false;
    r->has_deferred_job = true;
    r->job_error = error;
    return true;
}

/* Cancels an evaluation whose fetch is too slow. Otherwise schedules the next check. */
static void limit_fetch_wait(struct shard *s, struct shard_out *out)
{
    const struct large_request *r = s->steps.request;
    const struct instant deadline = {r->awaits_since.ns + FETCH_WAIT_MS_MAX * NS_PER_MS};

    if (s->now.ns < deadline.ns) {
        /* Most other work of the replica cannot continue, but asks for the next iteration. */
        if (out->wake.ns != 0 && out->wake.ns <= s->now.ns) out->wake.ns = s->now.ns + NS_PER_MS;
        shard_out_wake_by(out, deadline);
        return;
    }
    s->steps.stalled_ticket = r->q.ticket;
    s->steps.stalled_fetch = r->awaited_fetch;
    undo_evaluation(s);
}

void steps_on_iteration(struct shard *s, struct shard_out *out)
{
    struct shard_steps *l = &s->steps;

    if (l->is_suspended && !is_still_valid(s, l->request)) steps_cancel(s);
    if (l->is_suspended && awaits_fetch(s)) limit_fetch_wait(s, out);
    if (l->is_resting && s->now.ns < l->rests_until.ns)
        shard_out_wake_by(out, l->rests_until);
    else if (l->is_resting)
        replica_budget_enqueue(s);
    if (l->staged_index.v > raft_last_index(s->raft).v) l->staged_index.v = 0;
    out->progressed |= l->wakes_requests;
    l->wakes_requests = false;
}

void steps_free(struct shard *s)
{
    if (s->steps.request != NULL) {
        s->steps.request->has_steps = false;
        undo_evaluation(s);
    }
    if (s->queue_link.is_queued) replica_budget_dequeue(s);
}

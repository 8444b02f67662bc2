/* SPDX-License-Identifier: Apache-2.0 */
/* Coordinates cross-shard transactions: it evaluates the votes of each attempt,
 * retries and replies. coordinator.h describes the protocol. */
#include "txn/coordinator.h"

#include "base/hash.h"
#include "base/mutation.h"
#include "route/request/source_positions.h"
#include "route/request/task_compute.h"
#include "shard/keyspace_error.h"
#include "shard/replica/backup_hold.h"
#include "txn/attempt.h"

enum { BACKOFF_MIN_MS = 1, BACKOFF_DOUBLINGS_MAX = 6, LEADER_CHANGES_MAX = 8 };

/* ---- evaluating the votes ---- */

static void record_client_positions(const struct txn_coordinator *x)
{
    struct client_ctx *client_ctx = x->task.reply->client_ctx;
    const struct txn_round *c = x->round;

    for (uint32_t i = 0; client_ctx != NULL && i < c->n; i++)
        client_record_position(client_ctx, c->participants[i].group, &c->participants[i].position,
                               x->plan->writes);
}

/* Returns the size of the header in shard i's reply to the first read of a read-only
 * transaction (FORWARD_TXN_READ). The array of command replies follows that header. */
static size_t read_header_bytes(const struct txn_coordinator *x, uint32_t i)
{
    return TXN_READ_HEADER_BYTES + x->plan->parts[i].n_keys * sizeof(uint64_t);
}

/* Returns a shard's concatenated command replies, without the vote or any headers. */
static struct bytes shard_replies(const struct txn_coordinator *x, uint32_t i)
{
    const enum forward_kind kind = x->round->kind;
    struct cursor in = cursor_of(buf_bytes(&x->round->participants[i].reply));
    const size_t head_bytes = kind == FORWARD_PREPARE    ? 1
                              : kind == FORWARD_TXN_READ ? read_header_bytes(x, i)
                                                         : 0;
    struct bytes head;
    int64_t n;

    if (!get_bytes(&in, head_bytes, &head) ||
        (kind != FORWARD_PREPARE && !reply_read_header(&in, '*', &n)))
        return (struct bytes){NULL, 0};
    return (struct bytes){in.at, cursor_remaining(&in)};
}

const char *txn_error_text(const struct txn_plan *p, enum error_code o, char out[ERROR_FORMAT_MAX])
{
    return keyspace_error_format(o, NULL, keyspace_of_group(&p->server->meta, p->wrong_mode_group),
                                 out);
}

/* Ends the transaction with the error `o` from build_plan(). Returns true, like
 * task_fail(). */
static bool fail_with_plan_error(struct txn_coordinator *x, enum error_code o)
{
    char text[ERROR_FORMAT_MAX];

    if (o != ERROR_TXN_MODE) return task_fail(&x->task, o);
    reply_error(TASK_REPLY(&x->task), txn_error_text(x->plan, o, text));
    return true;
}

static void divide_plan(void *plan)
{
    txn_plan_divide(plan);
}

/* Makes the plan again, and returns the reason why the transaction cannot run. The plan remains
 * stale if the keyspaces change meanwhile. */
static enum error_code build_plan(struct txn_coordinator *x)
{
    x->restarts_deadline |= task_compute(&x->task, divide_plan, x->plan);
    if (x->task.reply->client_ctx == NULL) return ERROR_TXNABORT;
    return x->plan->is_stale ? ERROR_NONE : txn_plan_finish(x->plan, x->task.reply->client_ctx);
}

/* Aborts the attempt and makes the plan again with the newly learned replies. Returns
 * true if the transaction has failed. */
static bool replan(struct server *s, struct txn_coordinator *x)
{
    attempt_end(s, x, TXN_ABORT);
    x->last_error = ERROR_TXNABORT;
    task_schedule_wakeup(s, s->now);
    x->plan->lists_claims |= x->must_reserve;
    const enum error_code o = build_plan(x);
    return o != ERROR_NONE && fail_with_plan_error(x, o);
}

/* Returns whether only some shards still remember the request id. The request was then
 * executed, but its reply can no longer be rebuilt. */
static bool is_partial_duplicate(const struct txn_round *c)
{
    uint32_t known = 0;

    for (uint32_t i = 0; c->kind == FORWARD_PREPARE && i < c->n; i++)
        known += participant_saw_duplicate(&c->participants[i]);
    return known > 0 && known < c->n;
}

/* Publishes the messages of the transaction's PUBLISH commands. A retry of an already executed
 * request publishes nothing, so that no message is sent twice. */
static void send_published_messages(struct server *s, const struct txn_coordinator *x)
{
    struct cursor in = cursor_of(buf_bytes(&x->plan->commands));
    struct buf scratch = buf_new(s->mem);

    if (!x->plan->publishes || participant_saw_duplicate(&x->round->participants[0])) return;
    s->route->pubsub_messages.len = 0;
    while (cursor_remaining(&in) > 0) {
        const struct parsed_command call = command_decode_next(&in, &scratch);
        if (call.command->flags & CF_PUBLISH)
            outbox_append_message(&s->route->pubsub_messages,
                                  call.command->id == COMMAND_PUBLISH ? CHANNEL_NAME
                                                                      : CHANNEL_SHARD,
                                  call.args[1], call.args[2]);
    }
    buf_free(&scratch);
    route_publish_outbox(s);
}

/* Records in the plan the actual replies that the shards have not checked against the expected
 * replies. The plan becomes stale if a reply differs. */
static void learn_unchecked_replies(void *coordinator)
{
    const struct txn_coordinator *x = coordinator;
    const struct txn_round *c = x->round;

    for (uint32_t i = 0; i < c->n; i++)
        if (c->kind != FORWARD_PREPARE || !participant_voted_yes(&c->participants[i]))
            (void)txn_plan_learn_replies(x->plan, i, shard_replies(x, i));
}

/* Builds the client's reply. If a shard's reply is malformed, the transaction still commits,
 * because every shard has agreed, and the client gets UNCERTAIN. */
static void join_replies(void *coordinator)
{
    struct txn_coordinator *x = coordinator;
    struct server *s = x->plan->server;
    const uint32_t n = x->round->n;
    struct bytes *replies = mem_alloc(s->mem, n * sizeof *replies);

    for (uint32_t i = 0; i < n; i++)
        replies[i] = shard_replies(x, i);
    if (!txn_plan_join_replies(x->plan, replies, &x->task.reply->bytes))
        task_fail(&x->task, ERROR_UNCERTAIN);
    mem_free(s->mem, replies, n * sizeof *replies);
}

static bool commit_and_reply(struct server *s, struct txn_coordinator *x)
{
    struct txn_round *c = x->round;

    if (is_partial_duplicate(c)) {
        attempt_end(s, x, TXN_ABORT);
        return task_fail(&x->task, ERROR_REQUEST_DONE);
    }
    (void)task_compute(&x->task, learn_unchecked_replies, x);
    if (x->plan->is_stale) {
        attempt_count_fetch(x);
        return replan(s, x);
    }
    record_client_positions(x);
    if (x->task.reply->client_ctx != NULL && !x->task.is_rerouted)
        x->task.reply->client_ctx->database = x->plan->database;
    send_published_messages(s, x);
    if (IS_MUTANT(s->config.mutant, time_undecided)) c->commit_ms = 0;
    s->stats.transactions += c->kind == FORWARD_PREPARE;
    for (uint32_t i = 0; c->kind == FORWARD_PREPARE && i < c->n; i++)
        txn_send_decision(s, c->participants[i].group, &c->id, TXN_COMMIT, c->commit_ms);
    (void)task_compute(&x->task, join_replies, x);
    attempt_end(s, x, TXN_COMMIT);
    return true;
}

/* ---- handling refusals ---- */

/* Restarts the time limit if a shard has a new leader. Rebalancing moves several leaders in a
 * row, and each move can cost an attempt. */
static void extend_for_leader_change(struct server *s, struct txn_coordinator *x)
{
    uint64_t terms = 0;
    struct term term;
    bool knows_terms = true;

    for (uint32_t i = 0; i < x->plan->n_parts; i++) {
        knows_terms &= request_get_leader_term(s, x->plan->parts[i].group, &term);
        terms += term.v;
    }
    /* A server without a replica may not know the term. A refusal before the time limit then counts
     * as a change, because a shard without a leader lets the request time out. */
    const bool has_changed = terms != x->term_sum || (!knows_terms && s->now.ns < x->deadline.ns);
    x->restarts_deadline |= has_changed && x->n_leader_changes++ < LEADER_CHANGES_MAX;
    x->term_sum = terms;
}

/* Extends the transaction's time limit while a backup blocks transactions in a shard, which can
 * last longer than that limit. A series of backups extends the limit no further than a single
 * backup. */
static void extend_for_backup_hold(const struct server *s, struct txn_coordinator *x)
{
    if (x->backup_hold_until.ns == 0)
        x->backup_hold_until.ns = s->now.ns + server_timeout_ns(s, HOLD_MS, HOLD_ROUND_TRIPS);
    x->restarts_deadline |= s->now.ns < x->backup_hold_until.ns;
}

static bool abort_and_retry(struct server *s, struct txn_coordinator *x, enum error_code why)
{
    if (why == ERROR_NOLEADER) extend_for_leader_change(s, x);
    attempt_end(s, x, TXN_ABORT);
    x->last_error = why;
    s->stats.transaction_conflicts += why == ERROR_TXNABORT;
    x->next_attempt_at.ns = s->now.ns + (BACKOFF_MIN_MS * NS_PER_MS << x->n_backoff_doublings);
    if (x->n_backoff_doublings < BACKOFF_DOUBLINGS_MAX) x->n_backoff_doublings++;
    task_schedule_wakeup(s, x->next_attempt_at);
    return false;
}

static bool abort_with_error(struct server *s, struct txn_coordinator *x, enum error_code o)
{
    attempt_end(s, x, TXN_ABORT);
    return task_fail(&x->task, o);
}

static bool abort_for_changed_watch(struct server *s, struct txn_coordinator *x)
{
    reply_null_array(TASK_REPLY(&x->task));
    attempt_end(s, x, TXN_ABORT);
    return true;
}

static bool is_transient_refusal(const struct txn_participant *refuser)
{
    static const enum error_code transient[] = {ERROR_NOLEADER, ERROR_CLOSED, ERROR_CLAIMED,
                                                ERROR_NOQUORUM};
    const struct bytes reply = buf_bytes(&refuser->reply);

    for (size_t i = 0; i < sizeof transient / sizeof *transient; i++)
        if (refuser->outcome == transient[i] ||
            (refuser->outcome == ERROR_NONE && error_matches_reply(transient[i], reply)))
            return true;
    return false;
}

/* Handles a shard's refusal because of locked keys. Until this transaction ends, new transactions
 * from this server to that shard wait for locked keys in their first attempt, because they would
 * probably be refused too. */
static bool on_keys_locked(struct server *s, struct txn_coordinator *x, struct group_id group)
{
    const bool waited = x->is_sequential || x->must_reserve;

    if (x->contended_group == NULL) {
        x->contended_group = server_group_state_ensure(s, group);
        x->contended_group->route->n_blocked_txns++;
    }
    attempt_on_conflict(x);
    (void)abort_and_retry(s, x, ERROR_TXNABORT);
    if (!waited) x->next_attempt_at = s->now;
    task_schedule_wakeup(s, x->next_attempt_at);
    return false;
}

static void learn_differing_replies(void *coordinator)
{
    const struct txn_coordinator *x = coordinator;

    for (uint32_t i = 0; i < x->round->n; i++) {
        const struct buf *reply = &x->round->participants[i].reply;
        if (reply->len > 0 && reply->at[0] == TXN_VOTE_REPLY_DIFFERS)
            (void)txn_plan_learn_replies(x->plan, i, shard_replies(x, i));
    }
}

/* Ends a transaction for which the vote of a shard is unknown. */
static bool on_unknown_vote(struct server *s, struct txn_coordinator *x)
{
    /* This mutant is a deliberate bug for the simulator: a missing vote aborts the
     * transaction. */
    const bool bug = IS_MUTANT(s->config.mutant, txn_silence_aborts);

    attempt_end(s, x, bug ? TXN_ABORT : TXN_IN_DOUBT);
    return task_fail(&x->task, x->plan->writes && !x->plan->has_unknown_reply ? ERROR_UNCERTAIN
                                                                              : ERROR_NOQUORUM);
}

static bool on_refusal(struct server *s, struct txn_coordinator *x,
                       const struct txn_participant *refuser)
{
    const struct bytes reply = buf_bytes(&refuser->reply);
    const bool votes = x->round->kind == FORWARD_PREPARE && refuser->outcome == ERROR_NONE &&
                       reply.len > 0;

    if (x->round->kind == FORWARD_EXEC && reply.len > 0 && reply.at[0] != '-') {
        /* The second read of a read-only transaction found that a key has changed since
         * the first read, so the transaction is retried. */
        x->restarts_deadline |= x->plan->supports_reservations && !x->has_conflicted;
        if (++x->n_lock_free_reads == LOCK_FREE_READS_MAX && x->plan->supports_reservations)
            attempt_on_conflict(x);
        return abort_and_retry(s, x, ERROR_TXNABORT);
    }
    if (votes && reply.at[0] == TXN_VOTE_WATCH_CHANGED) return abort_for_changed_watch(s, x);
    if (votes && reply.at[0] == TXN_VOTE_REPLY_DIFFERS) {
        x->has_unstable_reply |= !x->plan->has_unknown_reply;
        /* If a reply differs although the keys are reserved, the command is probably random, like
         * SPOP. Prepare the shards one at a time then. */
        x->is_sequential |= x->reserver != NULL && x->has_unstable_reply;
        if (x->plan->has_unknown_reply)
            attempt_count_fetch(x);
        else
            attempt_on_conflict(x);
        x->mismatched_group = refuser->group;
        (void)task_compute(&x->task, learn_differing_replies, x);
        return replan(s, x);
    }
    if (votes && reply.at[0] == TXN_VOTE_TOO_LARGE)
        return abort_with_error(s, x, x->plan->limits->write_size_error);
    if (votes && reply.at[0] == TXN_VOTE_BACKUP_HOLD) extend_for_backup_hold(s, x);
    if (votes && (reply.at[0] == TXN_VOTE_KEYS_LOCKED || reply.at[0] == TXN_VOTE_BACKUP_HOLD))
        return on_keys_locked(s, x, refuser->group);
    /* After TXN_VOTE_ERROR, the error follows the vote byte. */
    const size_t from = votes && reply.at[0] == TXN_VOTE_ERROR ? 1 : 0;
    if (from == 0 && is_transient_refusal(refuser))
        return abort_and_retry(s, x,
                               refuser->outcome != ERROR_NONE ? refuser->outcome : ERROR_TXNABORT);
    if (refuser->outcome != ERROR_NONE) return abort_with_error(s, x, refuser->outcome);
    if (reply.len == from || reply.at[from] != '-') return on_unknown_vote(s, x); /* Malformed. */
    buf_put(&x->task.reply->bytes, reply.at + from, reply.len - from);
    attempt_end(s, x, TXN_ABORT);
    return true;
}

/* ---- the task's steps ---- */

/* Handles the replies to the first read (FORWARD_TXN_READ) of a read-only transaction. Each
 * shard reports how long its keys have been unchanged. If no key has changed since the
 * read began, all values existed together at that moment, and the client gets them. The
 * durations come from different servers' clocks, so twice the elapsed time is required as
 * a margin. Otherwise the keys are read again as with WATCH. If they are still unchanged,
 * the values existed together between the two reads. */
static bool on_first_read_done(struct server *s, struct txn_coordinator *x)
{
    struct txn_round *c = x->round;
    bool unchanged = true;

    for (uint32_t i = 0; i < c->n; i++) {
        const struct buf *reply = &c->participants[i].reply;
        if (reply->len <= read_header_bytes(x, i)) return abort_with_error(s, x, ERROR_UNCERTAIN);
        unchanged = unchanged && load_u64le(reply->at + 1) / 2 >= s->now.ns - c->started_at.ns;
    }
    if (unchanged || IS_MUTANT(s->config.mutant, txn_once_read)) return commit_and_reply(s, x);
    c->kind = FORWARD_EXEC;
    for (uint32_t i = 0; i < c->n; i++)
        attempt_send_request(s, x, i);
    return false;
}

/* Makes the plan again with the actual replies of the shard that was prepared first
 * (c->first_group). At this point no other shard has been asked. Returns false if the attempt
 * cannot continue because the new plan has different shards, or different commands for
 * the shard that is already prepared. */
static bool replan_after_first_shard(struct txn_coordinator *x)
{
    struct txn_round *c = x->round;
    struct txn_plan *p = x->plan;
    const struct client_ctx *client_ctx = x->task.reply->client_ctx;
    uint32_t first = 0;

    while (!c->participants[first].is_sent)
        first++;
    c->is_replanned = true;
    if (IS_MUTANT(p->server->config.mutant, txn_unfitted)) return true;
    const uint64_t prepared = hash64(buf_bytes(&p->parts[first].commands));
    if (!txn_plan_learn_replies(p, first, shard_replies(x, first))) return true;
    if (client_ctx == NULL || p->meta_version < p->server->meta.version_keyspaces) return false;
    if (build_plan(x) != ERROR_NONE || p->is_stale || p->n_parts != c->n) return false;
    for (uint32_t i = 0; i < p->n_parts; i++)
        if (p->parts[i].group.v != c->participants[i].group.v) return false;
    return hash64(buf_bytes(&p->parts[first].commands)) == prepared;
}

/* Returns whether the client has earlier unfinished requests. They must run first,
 * because they may use the same keys. */
static bool has_earlier_requests(const struct pending_reply *own)
{
    const struct pending_reply *a = own->client_ctx != NULL ? own->client_ctx->first_reply : own;

    /* Skip the pending replies that belong to the same client command as `own`. An EXEC
     * that runs in several steps has a pending reply of its own, queued before the reply
     * of each step. That reply is not an earlier request. */
    while (a != own && (a->state == PENDING_REPLY_READY ||
                        a->first_command_number == own->first_command_number))
        a = a->next;
    return a != own;
}

/* Continues reserving the keys, and begins the attempt once they are reserved. Returns
 * true if the transaction has failed. */
static bool continue_reserving(struct server *s, struct txn_coordinator *x)
{
    /* A reservation may wait for the whole request timeout. Unlike a PREPARE, it leaves no
     * doubt about the outcome if its reply comes too late. */
    const uint64_t wait_ms = ms_until(s, x->deadline.ns + server_request_timeout_ns(s) / 2);

    for (;;) {
        switch (reserver_step(x->reserver, wait_ms, attempt_latest_eval_time_ms(x))) {
        case RESERVE_PENDING: return false;
        case RESERVE_DONE: attempt_begin(s, x); return false;
        case RESERVE_KEYS_LOCKED: return abort_and_retry(s, x, ERROR_TXNABORT);
        case RESERVE_BACKUP_HOLD:
            extend_for_backup_hold(s, x);
            return abort_and_retry(s, x, ERROR_TXNABORT);
        case RESERVE_FAILED:
            /* Fall back to an attempt without reservations, which waits for a leader or finds the
             * error to report. */
            x->must_reserve = false;
            return abort_and_retry(s, x, ERROR_NOLEADER);
        case RESERVE_REPLAN: break;
        }
        const enum error_code o = build_plan(x);
        if (o != ERROR_NONE) return fail_with_plan_error(x, o);
        if (x->plan->is_stale) return abort_and_retry(s, x, ERROR_NOLEADER);
    }
}

/* Returns whether the client's session may use all shards of the plan
 * (route/request/source_positions.h). */
static enum shard_position_state check_session(struct server *s, struct txn_coordinator *x)
{
    struct client_ctx *c = x->task.reply->client_ctx;

    for (uint32_t i = 0; source_positions_need_check(s, c) && i < x->plan->n_parts; i++) {
        const enum shard_position_state state = source_positions_check(s, c,
                                                                       x->plan->parts[i].group);
        if (state == POSITION_NOT_REACHED) x->last_error = ERROR_STALE;
        if (state != POSITION_REACHED) return state;
    }
    return POSITION_REACHED;
}

static uint64_t last_cutover(const struct meta *m)
{
    return m->n_cutovers > 0 ? m->cutovers[m->n_cutovers - 1].round : 0;
}

/* Returns whether the time for further attempts has run out. An outage sets x->deadline to 0, and a
 * busy server extends the limit. A resharding blocks keys until its cutover, so the limit is the
 * whole request timeout in the phase RESHARD_SEALING, and restarts after a cutover. */
static bool is_overdue(const struct server *s, struct txn_coordinator *x)
{
    const uint64_t half_ns = server_request_timeout_ns(s) / 2;
    const bool is_sealing = s->meta.reshard.phase == RESHARD_SEALING;

    if (x->restarts_deadline || x->cutover != last_cutover(&s->meta))
        x->deadline.ns = s->now.ns + half_ns;
    x->restarts_deadline = false;
    x->cutover = last_cutover(&s->meta);
    const struct instant ends = {x->deadline.ns + (is_sealing ? half_ns : 0)};
    return x->deadline.ns == 0 || server_request_timed_out(s, ends, s->timeouts_postponed_until);
}

/* Gives an overdue transaction a last attempt with reserved keys, if conflicts used up its time
 * before it could reserve them. Without reservations, later transactions could keep taking the keys
 * first. Returns false if the transaction must fail instead. */
static bool grant_last_attempt(const struct server *s, struct txn_coordinator *x)
{
    if (x->has_started_reserving || !x->plan->supports_reservations ||
        x->last_error != ERROR_TXNABORT || x->deadline.ns == 0)
        return false;
    if (IS_MUTANT(s->config.mutant, txn_never_queues)) return false;
    x->has_started_reserving = true;
    x->n_lock_free_reads = LOCK_FREE_READS_MAX;
    attempt_on_conflict(x);
    x->deadline.ns = s->now.ns + server_request_timeout_ns(s) / 2;
    return true;
}

/* Starts the next attempt if it is due. Returns true if the transaction has ended. */
static bool start_attempt(struct server *s, struct txn_coordinator *x)
{
    struct task *t = &x->task;
    struct txn_plan *p = x->plan;

    /* The keyspaces have changed, so a watched key may now be in another shard, where the
     * log index from WATCH has no meaning. Treat the watched keys as changed. */
    if (p->n_watches > 0 && p->watch_meta_version < s->meta.version_keyspaces)
        return abort_for_changed_watch(s, x);
    /* If the client has disconnected, do not start another attempt. */
    if (t->reply->client_ctx == NULL) return task_fail(t, x->last_error);
    if (x->reserver != NULL) return continue_reserving(s, x);
    /* Time spent waiting for the client's earlier transactions does not count toward the time
     * limit. */
    x->restarts_deadline |= t->reply->client_ctx->has_rerouted_transaction && !t->is_rerouted;
    if (is_overdue(s, x) && !grant_last_attempt(s, x)) return task_fail(t, x->last_error);
    /* The keyspaces have changed, so the shards that refused the last attempt may have been
     * replaced. Retry without backoff. */
    if (p->meta_version < s->meta.version_keyspaces)
        x->next_attempt_at.ns = x->n_backoff_doublings = 0;
    if (p->is_stale || p->meta_version < s->meta.version_keyspaces ||
        (x->must_reserve && !p->lists_claims)) {
        p->lists_claims |= x->must_reserve;
        const enum error_code o = build_plan(x);
        if (o != ERROR_NONE) return fail_with_plan_error(x, o);
        if (p->is_stale) x->next_attempt_at.ns = s->now.ns + 1;
    }
    if (s->now.ns < x->next_attempt_at.ns) task_schedule_wakeup(s, x->next_attempt_at);
    if (s->now.ns < x->next_attempt_at.ns || has_earlier_requests(t->reply)) return false;
    const enum shard_position_state session = check_session(s, x);
    if (session != POSITION_REACHED) return session == POSITION_LOST && task_fail(t, ERROR_LOST);
    if (!x->must_reserve || attempt_reads_without_locks(x)) {
        attempt_begin(s, x);
        return false;
    }
    x->has_started_reserving = true;
    x->reserver = reserver_new(s, t, p);
    return continue_reserving(s, x);
}

static bool transaction_step(struct server *s, struct task *t)
{
    struct txn_coordinator *x = (struct txn_coordinator *)(void *)t;
    const struct txn_participant *refuser = NULL;

    if (x->round == NULL && start_attempt(s, x)) return true;
    if (x->round == NULL) return false;
    struct txn_round *c = x->round;
    /* While the plan only fetches the replies that it needs, wait for all shards, so that
     * one attempt learns all of them. */
    switch (x->plan->has_unknown_reply && c->n_in_flight > 0 ? ROUND_PENDING
                                                             : round_tally_votes(c, &refuser)) {
    case ROUND_YES:
        return c->kind == FORWARD_TXN_READ ? on_first_read_done(s, x) : commit_and_reply(s, x);
    case ROUND_NO: return on_refusal(s, x, refuser);
    case ROUND_UNCERTAIN: return on_unknown_vote(s, x);
    case ROUND_PENDING: break;
    }
    if (c->n_in_flight == 0 && c->first_group.v != 0 && !c->is_replanned &&
        !replan_after_first_shard(x))
        return replan(s, x);
    if (c->n_in_flight == 0) attempt_send_next(s, x);
    if (c->n_in_flight == 0)
        task_schedule_wakeup(s, s->now);
    else
        task_sleep(s, t);
    return false;
}

static void transaction_end(struct server *s, struct task *t)
{
    struct txn_coordinator *x = (struct txn_coordinator *)(void *)t;

    attempt_end(s, x, TXN_IN_DOUBT);
    if (x->contended_group != NULL) x->contended_group->route->n_blocked_txns--;
    buf_free(&x->body);
    txn_plan_free(x->plan);
}

static const struct task_kind transaction_kind = {
    .size = sizeof(struct txn_coordinator),
    /* Continue after the client disconnects, because the shards wait for the decision. */
    .outlives_client = true,
    .step = transaction_step,
    .cleanup = transaction_end,
};

static void transaction_init(struct server *s, struct txn_coordinator *x, struct txn_plan *plan)
{
    const bool follows = plan->has_unknown_reply ? plan->supports_reservations : plan->writes;

    x->plan = plan;
    x->body = buf_new(s->mem);
    task_note_input(s, &x->task, txn_plan_input_bytes(plan));
    for (uint32_t i = 0; follows && i < plan->n_parts; i++)
        if (server_group_state_ensure(s, plan->parts[i].group)->route->n_blocked_txns > 0)
            attempt_on_conflict(x);
    x->last_error = ERROR_NOLEADER;
    x->start_time = s->wall;
    x->cutover = last_cutover(&s->meta);
    x->deadline.ns = s->now.ns + server_request_timeout_ns(s) / 2;
}

void txn_coordinate(struct server *s, struct client_ctx *c, struct txn_plan *plan)
{
    struct txn_coordinator *x = task_new(s, c, &transaction_kind);

    transaction_init(s, x, plan);
    task_start(s, &x->task);
}

void txn_coordinate_rerouted(struct server *s, struct request *r)
{
    const struct forward f = request_decode(r)->header;
    struct txn_coordinator *x = task_new_for_request(s, r, &transaction_kind);
    struct txn_plan *p = txn_plan_new(s, r->reply->client_ctx, r->kind == FORWARD_EXEC);

    /* The client may have changed its settings since it sent the request. */
    p->resp = r->resp;
    p->first_database = r->database;
    p->imports = f.is_import;
    p->no_touch = f.no_touch;
    buf_set(&p->request_id, f.dedup_id);
    p->n_commands = f.n_commands;
    buf_put(&p->commands, f.commands.at, cursor_remaining(&f.commands));
    /* The task's first step builds the plan and reports any planning error. */
    p->is_stale = true;
    if (!txn_cross_shard_is_allowed(s) && !p->imports) p->failure = ERROR_CROSSSLOT;
    transaction_init(s, x, p);
    task_start_deferred(s, &x->task);
    task_schedule_wakeup(s, s->now);
}

bool txn_cross_shard_is_allowed(const struct server *s)
{
    return s->meta.cluster.feature_level >= META_FEATURE_TXN && s->config.limits.cross_shard != 0;
}

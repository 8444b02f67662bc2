/* SPDX-License-Identifier: Apache-2.0 */
/* Coordinates cross-shard transactions: it evaluates the votes of each attempt,
 * retries and replies. transact.h describes the protocol. */
#include "txn/transact.h"

#include "base/hash.h"
#include "route/outage.h"
#include "route/request_wait.h"
#include "route/source_positions.h"
#include "shard/keyspace_error.h"
#include "shard/txn/backup_hold.h"
#include "txn/attempt.h"
#include "txn/move.h"

enum { PAUSE_MS = 1, DOUBLED_MAX = 6, LEADER_CHANGES_MAX = 8 };

static struct transaction *transaction_of(struct task *t)
{
    return (struct transaction *)(void *)t;
}

/* ---- evaluating the votes ---- */

static void note_positions(const struct transaction *x)
{
    struct client_ctx *client_ctx = x->task.answer->client_ctx;
    const struct round *c = x->round;

    for (uint32_t i = 0; client_ctx != NULL && i < c->n; i++)
        client_ctx_note(client_ctx, c->of[i].group, &c->of[i].position, x->plan->writes);
}

/* Returns the size of the header in shard i's reply to the first read of a read-only
 * transaction (FORWARD_TXN_READ). The array of command replies follows that header. */
static size_t look_head(const struct transaction *x, uint32_t i)
{
    return TXN_LOOK_HEAD + x->plan->parts[i].n_keys * sizeof(uint64_t);
}

/* Returns a shard's concatenated command replies, without the vote or any headers. */
static struct bytes replies_of(const struct transaction *x, uint32_t i)
{
    const enum forward_kind kind = x->round->kind;
    struct cursor in = cursor_of(buf_bytes(&x->round->of[i].reply));
    const size_t head_bytes = kind == FORWARD_PREPARE    ? 1
                              : kind == FORWARD_TXN_READ ? look_head(x, i)
                                                         : 0;
    struct bytes head;
    int64_t n;

    if (!get_bytes(&in, head_bytes, &head) ||
        (kind != FORWARD_PREPARE && !reply_read_header(&in, '*', &n)))
        return (struct bytes){NULL, 0};
    return (struct bytes){in.at, cursor_remaining(&in)};
}

const char *txn_error_text(const struct plan *p, enum error_code o, char out[ERROR_FORMAT_MAX])
{
    return keyspace_error_format(o, NULL, keyspace_of_group(&p->server->meta, p->wrong_mode), out);
}

/* Ends the transaction with the error `o` from plan_make(). Returns true, like
 * task_fail(). */
static bool plan_failed(struct transaction *x, enum error_code o)
{
    struct reply reply = {&x->task.answer->bytes, x->task.resp};
    char text[ERROR_FORMAT_MAX];

    if (o != ERROR_TXN_MODE) return task_fail(&x->task, o);
    reply_error(&reply, txn_error_text(x->plan, o, text));
    return true;
}

/* Aborts the attempt and makes the plan again with the newly learned replies. Returns
 * true if the transaction has failed. */
static bool replan(struct server *s, struct transaction *x)
{
    const struct client_ctx *client_ctx = x->task.answer->client_ctx;

    attempt_end(s, x, TXN_ABORT);
    x->last = ERROR_TXNABORT;
    task_pause(s, s->now);
    x->plan->lists_claims |= x->reserves;
    const enum error_code o = client_ctx == NULL ? ERROR_TXNABORT : plan_make(x->plan, client_ctx);
    return o != ERROR_NONE && plan_failed(x, o);
}

/* Returns whether only some shards still remember the request id. The request was then
 * executed, but its reply can no longer be rebuilt. */
static bool is_known_in_part(const struct round *c)
{
    uint32_t known = 0;

    for (uint32_t i = 0; c->kind == FORWARD_PREPARE && i < c->n; i++)
        known += call_said_known(&c->of[i]);
    return known > 0 && known < c->n;
}

/* Sends the messages of the client's PUBLISH commands. A retry of an executed request
 * sends nothing, because the first execution did. */
static void publish(struct server *s, const struct transaction *x)
{
    struct forward f = {.n_commands = x->plan->n_commands,
                        .commands = cursor_of(buf_bytes(&x->plan->commands))};

    if (x->plan->n_parts == 0 || call_said_known(&x->round->of[0])) return;
    s->route->said.len = 0;
    for (uint32_t i = 0; i < f.n_commands; i++) {
        const uint32_t n = forward_peek_n_args(&f);
        struct bytes *args = mem_alloc(s->mem, n * sizeof *args);
        const struct command *container;
        forward_next_command(&f, args);
        const struct command *c = command_find(args, n, &container);
        if (c != NULL && (c->id == COMMAND_PUBLISH || c->id == COMMAND_SPUBLISH))
            outbox_append_message(&s->route->said,
                                  c->id == COMMAND_PUBLISH ? CHANNEL_NAME : CHANNEL_SHARD, args[1],
                                  args[2]);
        mem_free(s->mem, args, n * sizeof *args);
    }
    route_publish(s);
}

/* Lets the plan learn the replies that the shards have not compared with the expected
 * ones. Returns true if the plan must be made again. */
static bool learn_unchecked(struct transaction *x)
{
    const struct round *c = x->round;
    bool news = false;

    for (uint32_t i = 0; i < c->n; i++)
        if (c->kind != FORWARD_PREPARE || !call_said_yes(&c->of[i]))
            news |= plan_learn(x->plan, i, replies_of(x, i));
    return news;
}

/* Builds the client's reply. If a shard's reply is malformed, the transaction still commits,
 * because every shard has agreed, and the client gets UNCERTAIN. */
static void join_replies(struct server *s, struct transaction *x)
{
    const uint32_t n = x->round->n;
    struct bytes *replies = mem_alloc(s->mem, n * sizeof *replies);

    for (uint32_t i = 0; i < n; i++)
        replies[i] = replies_of(x, i);
    if (!plan_join(x->plan, replies, &x->task.answer->bytes)) task_fail(&x->task, ERROR_UNCERTAIN);
    mem_free(s->mem, replies, n * sizeof *replies);
}

static bool answer(struct server *s, struct transaction *x)
{
    struct round *c = x->round;

    if (is_known_in_part(c)) {
        attempt_end(s, x, TXN_ABORT);
        return task_fail(&x->task, ERROR_REQUEST_DONE);
    }
    if (learn_unchecked(x)) {
        attempt_note_fetch(x);
        return replan(s, x);
    }
    join_replies(s, x);
    note_positions(x);
    if (x->task.answer->client_ctx != NULL && !x->task.is_rerouted)
        x->task.answer->client_ctx->database = x->plan->database;
    publish(s, x);
    s->stats.transactions += c->kind == FORWARD_PREPARE;
    for (uint32_t i = 0; c->kind == FORWARD_PREPARE && i < c->n; i++)
        txn_settle(s, c->of[i].group, &c->id, TXN_COMMIT);
    attempt_end(s, x, TXN_COMMIT);
    return true;
}

/* ---- handling refusals ---- */

/* Restarts the time limit if a shard has a new leader. Rebalancing moves several leaders in a
 * row, and each move can cost an attempt. */
static void note_leader_change(struct server *s, struct transaction *x)
{
    uint64_t terms = 0;
    struct term term;

    for (uint32_t i = 0; i < x->plan->n_parts; i++)
        if (request_term(s, x->plan->parts[i].group, &term)) terms += term.v;
    x->renews |= terms != x->terms && x->leader_changes++ < LEADER_CHANGES_MAX;
    x->terms = terms;
}

/* Extends the time limit while a backup holds a shard, because a hold can last longer than
 * that limit. A series of backups extends the limit no further than a single backup. */
static void note_hold(const struct server *s, struct transaction *x)
{
    if (x->hold_ends.ns == 0)
        x->hold_ends.ns = s->now.ns + server_timeout_ns(s, HOLD_MS, HOLD_ROUND_TRIPS);
    x->renews |= s->now.ns < x->hold_ends.ns;
}

static bool retry(struct server *s, struct transaction *x, enum error_code why)
{
    if (why == ERROR_NOLEADER) note_leader_change(s, x);
    attempt_end(s, x, TXN_ABORT);
    x->last = why;
    s->stats.transaction_conflicts += why == ERROR_TXNABORT;
    x->begins.ns = s->now.ns + (PAUSE_MS * NS_PER_MS << x->doubled);
    if (x->doubled < DOUBLED_MAX) x->doubled++;
    task_pause(s, x->begins);
    return false;
}

static bool end(struct server *s, struct transaction *x, enum error_code o)
{
    attempt_end(s, x, TXN_ABORT);
    return task_fail(&x->task, o);
}

static bool is_changed(struct server *s, struct transaction *x)
{
    reply_null_array(&(struct reply){&x->task.answer->bytes, x->task.resp});
    attempt_end(s, x, TXN_ABORT);
    return true;
}

static bool is_transient(const struct call *no)
{
    static const enum error_code passing[] = {ERROR_NOLEADER, ERROR_CLOSED, ERROR_CLAIMED,
                                              ERROR_NOQUORUM};
    const struct bytes reply = buf_bytes(&no->reply);

    for (size_t i = 0; i < sizeof passing / sizeof *passing; i++)
        if (no->outcome == passing[i] ||
            (no->outcome == ERROR_NONE && error_matches_reply(passing[i], reply)))
            return true;
    return false;
}

/* Handles a shard's refusal because of locked keys. While this transaction runs, this
 * server's new transactions on that shard wait for locked keys from the start, because
 * they would probably be refused too. */
static bool claimed(struct server *s, struct transaction *x, struct group_id group)
{
    const bool waited = x->is_sequential || x->reserves;

    if (x->busy == NULL) {
        x->busy = server_group_state(s, group);
        x->busy->route->n_refused++;
    }
    attempt_note_conflict(x);
    (void)retry(s, x, ERROR_TXNABORT);
    if (!waited) x->begins = s->now;
    task_pause(s, x->begins);
    return false;
}

static void learn_others(struct transaction *x)
{
    for (uint32_t i = 0; i < x->round->n; i++) {
        const struct buf *reply = &x->round->of[i].reply;
        if (reply->len > 0 && reply->at[0] == TXN_VOTE_REPLY_DIFFERS)
            (void)plan_learn(x->plan, i, replies_of(x, i));
    }
}

static bool refused(struct server *s, struct transaction *x, const struct call *no)
{
    const struct bytes reply = buf_bytes(&no->reply);
    const bool votes = x->round->kind == FORWARD_PREPARE && no->outcome == ERROR_NONE &&
                       reply.len > 0;

    if (x->round->kind == FORWARD_EXEC && reply.len > 0 && reply.at[0] != '-') {
        /* The second read of a read-only transaction found that a key has changed since
         * the first read, so the transaction is retried. */
        x->renews |= x->plan->level_4 && !x->conflicted;
        if (++x->reads == READS_MAX && x->plan->level_4) attempt_note_conflict(x);
        return retry(s, x, ERROR_TXNABORT);
    }
    if (votes && reply.at[0] == TXN_VOTE_WATCH_CHANGED) return is_changed(s, x);
    if (votes && reply.at[0] == TXN_VOTE_REPLY_DIFFERS) {
        x->unstable |= !x->plan->unknown;
        /* Reserved keys do not change, so the reply is probably random. */
        x->is_sequential |= x->reserver != NULL && x->unstable;
        if (x->plan->unknown)
            attempt_note_fetch(x);
        else
            attempt_note_conflict(x);
        x->mismatched = no->group;
        learn_others(x);
        return replan(s, x);
    }
    if (votes && reply.at[0] == TXN_VOTE_TOO_LARGE) return end(s, x, x->plan->limits->writes_much);
    if (votes && reply.at[0] == TXN_VOTE_BACKUP_HOLD) note_hold(s, x);
    if (votes && (reply.at[0] == TXN_VOTE_KEYS_LOCKED || reply.at[0] == TXN_VOTE_BACKUP_HOLD))
        return claimed(s, x, no->group);
    /* After TXN_VOTE_ERROR, the error follows the vote byte. */
    const size_t from = votes && reply.at[0] == TXN_VOTE_ERROR ? 1 : 0;
    if (from == 0 && is_transient(no))
        return retry(s, x, no->outcome != ERROR_NONE ? no->outcome : ERROR_TXNABORT);
    if (no->outcome != ERROR_NONE) return end(s, x, no->outcome);
    buf_put(&x->task.answer->bytes, reply.at + from, reply.len - from);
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
static bool look_done(struct server *s, struct transaction *x)
{
    struct round *c = x->round;
    bool unchanged = true;

    for (uint32_t i = 0; i < c->n; i++) {
        const struct buf *reply = &c->of[i].reply;
        if (reply->len <= look_head(x, i)) return end(s, x, ERROR_UNCERTAIN);
        unchanged = unchanged && load_u64le(reply->at + 1) / 2 >= s->now.ns - c->begun.ns;
    }
    if (unchanged || s->config.mutant == MUTANT_txn_once_read) return answer(s, x);
    c->kind = FORWARD_EXEC;
    for (uint32_t i = 0; i < c->n; i++)
        attempt_ask(s, x, i);
    return false;
}

/* Makes the plan again with the actual replies of the shard that was prepared first
 * (c->first). At this point no other shard has been asked. Returns false if the attempt
 * cannot continue because the new plan has different shards, or different commands for
 * the shard that is already prepared. */
static bool fit_to_first(struct transaction *x)
{
    struct round *c = x->round;
    struct plan *p = x->plan;
    const struct client_ctx *client_ctx = x->task.answer->client_ctx;
    uint32_t first = 0;

    while (!c->of[first].sent)
        first++;
    c->fitted = true;
    if (p->server->config.mutant == MUTANT_txn_unfitted) return true;
    const uint64_t prepared = hash64(buf_bytes(&p->parts[first].commands));
    if (!plan_learn(p, first, replies_of(x, first))) return true;
    if (client_ctx == NULL || p->made < p->server->meta.version_keyspaces) return false;
    if (plan_make(p, client_ctx) != ERROR_NONE || p->n_parts != c->n) return false;
    for (uint32_t i = 0; i < p->n_parts; i++)
        if (p->parts[i].group.v != c->of[i].group.v) return false;
    return hash64(buf_bytes(&p->parts[first].commands)) == prepared;
}

/* Returns whether the client has earlier unfinished requests. They must run first,
 * because they may use the same keys. */
static bool has_earlier(const struct pending_reply *own)
{
    const struct pending_reply *a = own->client_ctx != NULL ? own->client_ctx->answers : own;

    /* Skip the pending replies that belong to the same client command as `own`. An EXEC
     * that runs in several steps has a pending reply of its own, queued before the reply
     * of each step. That reply is not an earlier request. */
    while (a != own && (a->state == PENDING_REPLY_READY || a->command == own->command))
        a = a->next;
    return a != own;
}

/* Continues reserving the keys, and begins the attempt once they are reserved. Returns
 * true if the transaction has failed. */
static bool reserve(struct server *s, struct transaction *x)
{
    /* A reservation may wait for the whole request timeout. Unlike a PREPARE, it leaves no
     * doubt about the outcome if its reply comes too late. */
    const uint64_t wait_ms = ms_until(s, x->ends.ns + server_request_timeout_ns(s) / 2);

    for (;;) {
        switch (reserver_step(x->reserver, wait_ms, attempt_time_limit_ms(x))) {
        case RESERVE_WAITS: return false;
        case RESERVE_DONE: attempt_begin(s, x); return false;
        case RESERVE_CLAIMED: return retry(s, x, ERROR_TXNABORT);
        case RESERVE_HELD: note_hold(s, x); return retry(s, x, ERROR_TXNABORT);
        case RESERVE_FAILED:
            /* An ordinary attempt waits for a leader, or finds the error to report. */
            x->reserves = false;
            return retry(s, x, ERROR_NOLEADER);
        case RESERVE_REPLAN: break;
        }
        const enum error_code o = plan_make(x->plan, x->task.answer->client_ctx);
        if (o != ERROR_NONE) return plan_failed(x, o);
    }
}

/* Returns whether the client's session may use all shards of the plan
 * (route/source_positions.h). */
static enum shard_position_state check_session(struct server *s, struct transaction *x)
{
    struct client_ctx *c = x->task.answer->client_ctx;

    for (uint32_t i = 0; source_positions_matter(s, c) && i < x->plan->n_parts; i++) {
        const enum shard_position_state state = source_positions_check(s, c,
                                                                       x->plan->parts[i].group);
        if (state == POSITION_NOT_REACHED) x->last = ERROR_STALE;
        if (state != POSITION_REACHED) return state;
    }
    return POSITION_REACHED;
}

static uint64_t last_cutover(const struct meta *m)
{
    return m->n_cutovers > 0 ? m->cutovers[m->n_cutovers - 1].round : 0;
}

/* Returns whether the time for further attempts has run out. An outage sets `ends` to 0. A
 * busy server extends the limit. A resharding holds keys until its cutover, so the limit is
 * the whole request timeout during a sealing round, and starts again after a cutover. */
static bool is_overdue(const struct server *s, struct transaction *x)
{
    const uint64_t half_ns = server_request_timeout_ns(s) / 2;
    const bool is_sealing = s->meta.reshard.phase == RESHARD_SEALING;

    if (x->renews || x->cutover != last_cutover(&s->meta)) x->ends.ns = s->now.ns + half_ns;
    x->renews = false;
    x->cutover = last_cutover(&s->meta);
    const struct instant ends = {x->ends.ns + (is_sealing ? half_ns : 0)};
    return x->ends.ns == 0 || server_is_overdue(s, ends, s->patient_until);
}

/* Gives an overdue transaction a last attempt with reservations, if conflicts have used up
 * its time before it could reserve. Only a reservation keeps later transactions from
 * overtaking. Returns false if the transaction must fail instead. */
static bool queue_last_attempt(const struct server *s, struct transaction *x)
{
    if (x->has_queued || !x->plan->level_4 || x->last != ERROR_TXNABORT || x->ends.ns == 0)
        return false;
    if (s->config.mutant == MUTANT_txn_never_queues) return false;
    x->has_queued = true;
    x->reads = READS_MAX;
    attempt_note_conflict(x);
    x->ends.ns = s->now.ns + server_request_timeout_ns(s) / 2;
    return true;
}

/* Starts the next attempt if it is due. Returns true if the transaction has ended. */
static bool start_attempt(struct server *s, struct transaction *x)
{
    struct task *t = &x->task;
    struct plan *p = x->plan;

    /* The keyspaces have changed, so a watched key may now be in another shard, where the
     * log index from WATCH has no meaning. Treat the watched keys as changed. */
    if (p->n_watches > 0 && p->routed < s->meta.version_keyspaces) return is_changed(s, x);
    /* If the client has disconnected, do not start another attempt. */
    if (t->answer->client_ctx == NULL) return task_fail(t, x->last);
    if (x->reserver != NULL) return reserve(s, x);
    /* The time for the client's earlier transactions does not count. */
    x->renews |= t->answer->client_ctx->has_rerouted_transaction && !t->is_rerouted;
    if (is_overdue(s, x) && !queue_last_attempt(s, x)) return task_fail(t, x->last);
    /* The shards that refused the last attempt may have been replaced, so do not wait. */
    if (p->made < s->meta.version_keyspaces) x->begins.ns = x->doubled = 0;
    if (p->stale || p->made < s->meta.version_keyspaces || (x->reserves && !p->lists_claims)) {
        p->lists_claims |= x->reserves;
        const enum error_code o = plan_make(p, t->answer->client_ctx);
        if (o != ERROR_NONE) return plan_failed(x, o);
    }
    if (s->now.ns < x->begins.ns) task_pause(s, x->begins);
    if (s->now.ns < x->begins.ns || has_earlier(t->answer)) return false;
    const enum shard_position_state session = check_session(s, x);
    if (session != POSITION_REACHED) return session == POSITION_LOST && task_fail(t, ERROR_LOST);
    if (!x->reserves || attempt_reads_without_locks(x)) {
        attempt_begin(s, x);
        return false;
    }
    x->has_queued = true;
    x->reserver = reserver_new(s, t, p);
    return reserve(s, x);
}

static bool step(struct server *s, struct task *t)
{
    struct transaction *x = transaction_of(t);
    const struct call *no = NULL;

    if (x->round == NULL && start_attempt(s, x)) return true;
    if (x->round == NULL) return false;
    struct round *c = x->round;
    /* This mutant is a deliberate bug for the simulator: a missing vote aborts the
     * transaction. */
    const bool bug = s->config.mutant == MUTANT_txn_silence_aborts;
    /* While the plan only fetches the replies that it needs, wait for all shards, so that
     * one attempt learns all of them. */
    switch (x->plan->unknown && c->n_out > 0 ? VERDICT_OPEN : round_verdict(c, &no)) {
    case VERDICT_YES: return c->kind == FORWARD_TXN_READ ? look_done(s, x) : answer(s, x);
    case VERDICT_NO: return refused(s, x, no);
    case VERDICT_UNCERTAIN:
        attempt_end(s, x, bug ? TXN_ABORT : TXN_IN_DOUBT);
        return task_fail(t,
                         x->plan->writes && !x->plan->unknown ? ERROR_UNCERTAIN : ERROR_NOQUORUM);
    case VERDICT_OPEN: break;
    }
    if (c->n_out == 0 && c->first.v != 0 && !c->fitted && !fit_to_first(x)) return replan(s, x);
    if (c->n_out == 0) attempt_ask_next(s, x);
    if (c->n_out == 0)
        task_pause(s, s->now);
    else
        task_sleep(s, t);
    return false;
}

static void transaction_end(struct server *s, struct task *t)
{
    struct transaction *x = transaction_of(t);

    attempt_end(s, x, TXN_IN_DOUBT);
    if (x->busy != NULL) x->busy->route->n_refused--;
    plan_free(x->plan);
}

static const struct task_kind transaction_kind = {
    .size = sizeof(struct transaction),
    /* Continue after the client disconnects, because the shards wait for the decision. */
    .outlives = true,
    .step = step,
    .end = transaction_end,
};

static void transaction_init(struct server *s, struct transaction *x, struct plan *plan)
{
    const bool follows = plan->unknown ? plan->level_4 : plan->writes;

    x->plan = plan;
    for (uint32_t i = 0; follows && i < plan->n_parts; i++)
        if (server_group_state(s, plan->parts[i].group)->route->n_refused > 0)
            attempt_note_conflict(x);
    x->last = ERROR_NOLEADER;
    x->wall = s->wall;
    x->cutover = last_cutover(&s->meta);
    x->ends.ns = s->now.ns + server_request_timeout_ns(s) / 2;
}

void transact(struct server *s, struct client_ctx *c, struct plan *plan)
{
    struct transaction *x = task_new(s, c, &transaction_kind);

    transaction_init(s, x, plan);
    task_start(s, &x->task);
}

void transact_request(struct server *s, const struct request *r, struct forward f)
{
    struct transaction *x = task_for_request(s, r, &transaction_kind);
    struct plan *p = plan_new(s, r->answer->client_ctx, r->kind == FORWARD_EXEC);

    /* The client may have changed its settings since it sent the request. */
    p->resp = r->resp;
    p->first_database = r->database;
    p->imports = f.is_import;
    p->no_touch = f.no_touch;
    p->dedup.len = 0;
    buf_put(&p->dedup, f.dedup_id.at, f.dedup_id.len);
    p->n_commands = f.n_commands;
    buf_put(&p->commands, f.commands.at, cursor_remaining(&f.commands));
    /* The first step makes the plan, and reports a failure. */
    p->stale = true;
    if (!transact_is_allowed(s)) p->failure = ERROR_CROSSSLOT;
    transaction_init(s, x, p);
    task_start_late(s, &x->task);
    task_pause(s, s->now);
}

bool transact_is_allowed(const struct server *s)
{
    return s->meta.cluster.feature_level >= META_FEATURE_TXN && s->config.limits.cross_shard != 0;
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Coordinates cross-shard transactions: it sends each attempt to the shards, collects the
 * votes, retries and replies. transact.h describes the protocol. */
#include "txn/transact.h"

#include <stdlib.h>

#include "base/hash.h"
#include "route/outage.h"
#include "route/request_wait.h"
#include "route/source_positions.h"
#include "shard/keyspace_error.h"
#include "txn/move.h"
#include "txn/reserve.h"

enum { READS_MAX = 2, PAUSE_MS = 1, DOUBLED_MAX = 6, OUT_OF_ORDER_MS = 30 };
/* A plan that is still incomplete after this many attempts counts as a conflict. */
enum { FETCHES_MAX = 3 };

/* ---- rounds: the requests of one attempt, which may outlive the transaction ---- */

struct call {
    struct round *round;
    struct group_id group;
    bool sent;
    struct request *request; /* The request in flight, or NULL. */
    struct term term;        /* The leader term that the PREPARE names. */
    enum error_code outcome;
    struct buf reply;
    struct shard_position position;
};

struct round {
    struct task *task;
    struct txn_id id;
    uint32_t n; /* Number of shards. `of` has them in the order of plan.parts. */
    enum forward_kind kind;
    /* The transaction no longer waits for this attempt. call_done() frees this struct
     * after the last shard has replied. */
    bool left;
    /* The decision to send to shards whose yes vote arrives after the transaction has
     * stopped waiting for this attempt (`left`). If the value is TXN_COMMITS, nothing is
     * sent, because no decision is needed or it was already sent. */
    enum txn_end end;
    uint32_t n_out;
    /* The shard that is prepared first, so that the commands for the other shards can be
     * derived from its replies; 0 if none. */
    struct group_id first;
    /* The commands for the other shards have been derived again from the actual replies
     * of the shard `first`. */
    bool fitted;
    struct instant begun;
    struct call of[];
};

static size_t round_size(const struct round *c)
{
    return sizeof *c + c->n * sizeof *c->of;
}

static struct round *round_new(struct server *s, const struct plan *plan,
                               enum forward_kind kind)
{
    struct round *c = mem_zero(s->mem, sizeof *c + plan->n_parts * sizeof *c->of);

    c->kind = kind;
    c->id = (struct txn_id){s->identity.server, s->incarnation, ++s->route->next_serial};
    c->n = plan->n_parts;
    for (uint32_t i = 0; i < plan->n_parts; i++) {
        c->of[i].group = plan->parts[i].group;
        c->of[i].round = c;
        c->of[i].reply = buf_new(s->mem);
    }
    return c;
}

static void round_free(struct server *s, struct round *c)
{
    for (uint32_t i = 0; i < c->n; i++)
        buf_free(&c->of[i].reply);
    mem_free(s->mem, c, round_size(c));
}

static bool said_yes(const struct call *c)
{
    return c->request == NULL && c->outcome == ERROR_NONE && c->reply.len > 0 &&
           c->reply.at[0] == TXN_YES;
}

/* Returns whether the shard had already executed this request id. */
static bool said_known(const struct call *c)
{
    return c->outcome == ERROR_NONE && c->reply.len > 0 && c->reply.at[0] == TXN_KNOWN;
}

static bool is_uncertain(const struct call *c)
{
    const struct bytes reply = buf_bytes(&c->reply);

    if (c->outcome != ERROR_NONE)
        return c->outcome == ERROR_UNCERTAIN || c->outcome == ERROR_UNCERTAIN_LATE;
    return error_is_reply(ERROR_UNCERTAIN, reply) ||
           error_is_reply(ERROR_UNCERTAIN_LATE, reply);
}

/* Sends the decision to one shard, for an attempt that the transaction has abandoned. A
 * shard whose vote is unknown may have prepared. It gets TXN_LEFT, which makes it ask the
 * other shards for the outcome (X2 in transact.h). */
static void send_decision(struct server *s, const struct round *c,
                          const struct call *call)
{
    const struct group_id group = call->group;

    if (c->end == TXN_COMMITS || !call->sent || call->request != NULL) return;
    if (said_yes(call))
        txn_settle(s, group, &c->id, c->end);
    else if (is_uncertain(call))
        txn_settle(s, group, &c->id, TXN_LEFT);
}

static void call_done(struct server *s, struct request *r,
                      const struct forward_reply *reply, enum error_code o)
{
    struct call *call = r->ctx;
    struct round *c = call->round;

    call->request = NULL;
    call->outcome = o;
    if (o == ERROR_NONE) {
        buf_put(&call->reply, reply->bytes.at, reply->bytes.len);
        call->position = position_in(&reply->position);
    }
    c->n_out--;
    if (!c->left) {
        task_wake(s, c->task);
        return;
    }
    send_decision(s, c, call);
    if (c->n_out == 0) round_free(s, c);
}

/* Detaches an attempt (`c`) from its transaction and sends the decision `end` to the
 * shards. call_done() handles later replies and frees `c`; the caller must not use `c`
 * again. */
static void round_leave(struct server *s, struct round *c, enum txn_end end)
{
    c->left = true;
    c->end = c->kind == FORWARD_PREPARE ? end : TXN_COMMITS;
    for (uint32_t i = 0; i < c->n; i++)
        send_decision(s, c, &c->of[i]);
    if (c->n_out == 0) round_free(s, c);
}

/* ---- starting an attempt ---- */

struct transaction {
    /* Must be the first member, because transaction_of() casts a pointer to it. */
    struct task task;
    struct plan *plan;
    struct round *round; /* The current attempt; NULL between attempts. */
    /* The reservations of the current attempt, or NULL. */
    struct reserver *reserver;
    bool reserves; /* The next attempt starts by reserving the keys. */
    bool in_turn;  /* Ask the shards one at a time, and wait for locked keys. */
    /* The shard that first refused because another transaction had locked a key, or
     * NULL. */
    struct group_state *busy;
    /* The last shard whose reply differed from the reply that the plan expected, or 0.
     * The next attempt prepares this shard first. */
    struct group_id restless;
    uint32_t reads;   /* Number of failed attempts to read without locking keys. */
    uint32_t fetches; /* Number of attempts that only learned replies for the plan. */
    bool conflicted;  /* An attempt has met a conflict. */
    /* `ends` starts again with the next attempt. The time limit is for conflicts, and
     * moving a large value must not use it up. */
    bool renews;
    /* Number of times that the delay between attempts has been doubled. */
    uint32_t doubled;
    enum error_code last; /* The reason why the last attempt failed. */
    struct instant begins, ends;
    uint64_t cutover; /* The result of last_cutover() when `ends` was last checked. */
    /* Start time of the transaction, so that each attempt computes the same expiry
     * times. */
    struct wall wall;
    /* In an earlier attempt, a shard's reply from which the plan derives other commands
     * differed from the reply that the plan expected. */
    bool unstable;
};

static struct transaction *transaction_of(struct task *t)
{
    return (struct transaction *)(void *)t;
}

static uint64_t ms_until(const struct server *s, uint64_t ns)
{
    return ns > s->now.ns ? (ns - s->now.ns) / MS_NS : 0;
}

/* Returns how long a PREPARE may wait for locked keys in this shard. Transactions avoid
 * deadlocks by locking shards in group id order. If a shard with a higher id was prepared
 * first, that order is broken, so the wait is short. */
static uint64_t claim_wait_ms(const struct server *s, const struct transaction *x,
                              uint32_t group)
{
    if (!x->in_turn || x->reserver != NULL) return 0;
    if (group >= x->round->first.v) return ms_until(s, x->ends.ns);
    return server_timeout_ns(s, OUT_OF_ORDER_MS, 2) / MS_NS;
}

static void put_watches(struct request *r, const struct transaction *x, uint32_t i)
{
    const struct plan_part *part = &x->plan->parts[i];

    buf_put(&r->body, part->watches.at, part->watches.len);
    /* FORWARD_EXEC is the second read of a read-only transaction, which checks that no
     * key has changed. Watch each key with the log index of its last change, as the first
     * read (FORWARD_LOOK) returned it. */
    if (r->kind == FORWARD_EXEC) {
        struct cursor keys = cursor_of(buf_bytes(&part->keys));
        struct forward f = {.n_watches = part->n_keys, .watches = keys};
        struct cursor changes = cursor_of(buf_bytes(&x->round->of[i].reply));
        changes.at += TXN_LOOK_HEAD;
        for (uint32_t k = 0; k < part->n_keys; k++) {
            struct forward_watch w;
            forward_next_watch(&f, &w);
            const bool there = get_u64(&changes, &w.change.v);
            /* look_done() has checked that the reply has a log index for every key. */
            check(there);
            forward_put_watch(&r->body, &w);
        }
    }
    if (r->kind == FORWARD_LOOK) buf_put(&r->body, part->keys.at, part->keys.len);
}

/* Returns the latest wall-clock time that the shards may use to evaluate this attempt; 0
 * lets each leader use its own clock. A fixed time has two benefits: replies are the same
 * in each attempt, and a key that moves between shards cannot expire on the way. The time
 * is sent only if the plan needs one of these benefits, because it shortens the TTLs that
 * the transaction sets if this server's clock is behind. */
static int64_t evaluation_limit_ms(const struct transaction *x)
{
    const struct plan *p = x->plan;
    const bool fixed = p->unknown || x->unstable || p->first_expiry.ms != 0;

    return fixed ? move_latest_time(p, x->wall).ms : 0;
}

static int by_id(const void *a, const void *b)
{
    const uint32_t x = load_u32le(a), y = load_u32le(b);

    return (x > y) - (x < y);
}

/* Appends the shards that shard i must know. The first shard is the hub
 * (shard/txn/txn.h). */
static void put_groups(struct buf *out, const struct transaction *x, uint32_t i)
{
    const struct round *c = x->round;
    const uint32_t n = x->plan->level_4 && c->n > 2 && i > 0 ? 1 : c->n;

    for (uint32_t k = 0; k < n; k++)
        buf_put_u32(out, c->of[k].group.v);
    if (n > TXN_LEVEL_3_GROUPS) qsort(out->at, n, sizeof(uint32_t), by_id);
}

static void put_head(struct server *s, struct request *r, const struct transaction *x,
                     uint32_t i)
{
    uint8_t number[sizeof(uint64_t)];
    struct buf groups = buf_new(s->mem), expects = buf_new(s->mem);
    const struct group_id group = x->plan->parts[i].group;
    const uint64_t reservation = x->reserver != NULL ? reserver_number(x->reserver, group)
                                                     : 0;

    put_groups(&groups, x, i);
    if (group.v != x->round->first.v || x->plan->unknown)
        plan_expects(x->plan, i, &expects);
    store_u64le(number, reservation);
    const struct prepare_head head = {
        .txn = {x->round->id, buf_bytes(&groups)},
        .wait_ms = claim_wait_ms(s, x, group.v),
        .asked = x->plan->hash,
        .time_ms = evaluation_limit_ms(x),
        .expects = buf_bytes(&expects),
        .origins = buf_bytes(&x->plan->parts[i].origins),
        .reservation = {number, reservation != 0 ? sizeof number : 0},
    };
    prepare_head_encode(&r->body, &head);
    buf_free(&groups);
    buf_free(&expects);
}

static void ask(struct server *s, struct transaction *x, uint32_t i)
{
    struct round *c = x->round;
    const struct plan_part *part = &x->plan->parts[i];
    const bool prepares = c->kind == FORWARD_PREPARE;
    const bool late = prepares && s->config.mutant == MUTANT_txn_late_term;
    struct request *r = request_new(s, c->kind, part->group, x->plan->resp);
    const struct forward f = {
        .kind = c->kind,
        .resp = x->plan->resp,
        .n_watches = part->n_watches + (prepares ? 0 : part->n_keys),
        .n_commands = part->n_commands + prepares,
        .caller = buf_bytes(&x->plan->caller),
        .imports = x->plan->imports,
        .no_touch = x->plan->no_touch,
        .dedup = x->plan->writes || x->plan->unknown ? buf_bytes(&x->plan->dedup)
                                                     : (struct bytes){NULL, 0},
    };

    check(!x->plan->stale);
    forward_encode(&r->body, &f);
    put_watches(r, x, i);
    if (prepares) put_head(s, r, x, i);
    buf_put(&r->body, part->commands.at, part->commands.len);
    c->of[i].reply.len = 0;
    r->origin = FROM_SERVER;
    r->database = part->database;
    r->routed = x->plan->made;
    r->done = call_done;
    r->ctx = &c->of[i];
    if (!late || !request_term(s, part->group, &r->only)) r->only = c->of[i].term;
    r->writes = prepares;
    r->reads_only = !prepares;
    r->by_sha = true;
    r->routed = x->plan->made;
    r->read = READ_LINEARIZABLE;
    /* The second read of a read-only transaction compares log indexes from the first
     * read. They are valid only if no failover has discarded those entries, so pass the
     * first read's log position for the shard to check. */
    r->position = c->kind == FORWARD_EXEC ? c->of[i].position : part->position;
    c->of[i].request = r;
    c->of[i].sent = true;
    c->n_out++;
    request_submit(s, r);
}

/* Records the current leader term of each shard. Every PREPARE must name a term that was
 * known before the attempt's first PREPARE was sent (X1 in transact.h). Returns false if
 * a leader is unknown. */
static bool know_terms(struct server *s, struct transaction *x, struct round *c)
{
    bool known = true;

    for (uint32_t i = 0; i < c->n; i++) {
        if (request_term(s, c->of[i].group, &c->of[i].term)) continue;
        request_ask_leader(s, c->of[i].group);
        if (outage_lasts(s, server_group_state(s, c->of[i].group))) x->ends.ns = 0;
        known = false;
    }
    return known;
}

/* Returns the entry of c->of for the next shard to ask, or NULL if all were asked. The
 * shard c->first comes first, and the rest follow in group id order. */
static const struct call *next_call(const struct round *c)
{
    const struct call *next = NULL;
    uint32_t group = UINT32_MAX;

    for (uint32_t i = 0; i < c->n; i++) {
        if (!c->of[i].sent && c->of[i].group.v == c->first.v) return &c->of[i];
        if (c->of[i].sent || c->of[i].group.v > group) continue;
        group = c->of[i].group.v;
        next = &c->of[i];
    }
    return next;
}

/* Asks the next shard. Reserved shards need no order, so after the first they are all
 * asked concurrently. */
static void ask_next(struct server *s, struct transaction *x)
{
    struct round *c = x->round;
    const bool all = x->reserver != NULL && (c->first.v == 0 || c->fitted);

    if (!all) ask(s, x, (uint32_t)(next_call(c) - c->of));
    for (uint32_t i = 0; all && i < c->n; i++)
        if (!c->of[i].sent) ask(s, x, i);
}

/* Returns the shard to ask first: one whose reply is still unknown, or else the last one
 * that returned an unexpected reply. Returns 0 if there is none. */
static struct group_id first_group(const struct transaction *x)
{
    const struct plan *p = x->plan;

    for (uint32_t i = 0; p->n_parts > 1 && i < p->n_parts; i++)
        if (p->unknown ? p->parts[i].unknown : p->parts[i].group.v == x->restless.v)
            return p->parts[i].group;
    return (struct group_id){0};
}

static bool reads_without_locks(const struct transaction *x)
{
    return !x->plan->writes && !x->plan->unknown && x->plan->n_watches == 0 &&
           x->reads < READS_MAX && x->reserver == NULL;
}

static void end_reservations(struct transaction *x)
{
    if (x->reserver != NULL) reserver_end(x->reserver);
    x->reserver = NULL;
}

/* Ends the current attempt: sends the decision `end`, and releases the reservations. */
static void end_attempt(struct server *s, struct transaction *x, enum txn_end end)
{
    struct round *c = x->round;

    x->round = NULL;
    for (uint32_t i = 0; c != NULL && x->reserver != NULL && i < c->n; i++)
        if (said_yes(&c->of[i])) reserver_prepared(x->reserver, c->of[i].group);
    if (c != NULL) round_leave(s, c, end);
    end_reservations(x);
}

/* Makes the following attempts wait for locked keys. */
static void note_conflict(struct transaction *x)
{
    x->reserves = x->plan->level_4 &&
                  x->plan->server->config.mutant != MUTANT_txn_unreserved;
    x->in_turn |= !x->reserves;
    x->renews |= x->reserves && !x->conflicted;
    x->conflicted = true;
}

/* Counts an attempt from which the plan has learned a reply that it did not know yet. */
static void note_fetch(struct transaction *x)
{
    if (!x->plan->level_4) return;
    x->renews |= !x->conflicted;
    if (++x->fetches <= FETCHES_MAX) return;
    x->reads = READS_MAX;
    note_conflict(x);
}

static void begin(struct server *s, struct transaction *x)
{
    const bool reads = reads_without_locks(x);
    struct round *c = round_new(s, x->plan, reads ? FORWARD_LOOK : FORWARD_PREPARE);

    if (!reads && !know_terms(s, x, c)) {
        round_free(s, c);
        end_reservations(x);
        return;
    }
    x->round = c;
    c->task = &x->task;
    c->begun = s->now;
    if (!reads && x->in_turn) c->first = first_group(x);
    for (uint32_t i = 0; i < c->n && !x->in_turn; i++)
        if (x->plan->parts[i].unknown == x->plan->unknown) ask(s, x, i);
    if (x->in_turn) ask_next(s, x);
}

/* ---- evaluating the votes ---- */

enum verdict {
    VERDICT_OPEN = 0, /* Some shards have not replied yet. */
    VERDICT_YES,
    VERDICT_NO, /* A shard voted no or returned an error. */
    VERDICT_UNCERTAIN,
};

static bool is_good(const struct round *c, const struct call *call)
{
    const struct buf *reply = &call->reply;

    if (call->outcome != ERROR_NONE) return false;
    if (c->kind == FORWARD_PREPARE) return said_yes(call) || said_known(call);
    if (c->kind == FORWARD_EXEC)
        return reply->len > 1 && reply->at[0] == '*' && reply->at[1] != '-';
    return reply->len > TXN_LOOK_HEAD && reply->at[0] == TXN_YES;
}

/* Returns the combined result of the shards' votes in one attempt. For VERDICT_NO, sets
 * `no` to the entry of the refusing shard. A refusal takes precedence over an unknown
 * vote, because it guarantees that the transaction cannot commit (X2 in transact.h). */
static enum verdict look(const struct round *c, const struct call **no)
{
    bool silent = false;

    for (uint32_t i = 0; i < c->n; i++) {
        *no = &c->of[i];
        if (!(*no)->sent || (*no)->request != NULL || is_good(c, *no)) continue;
        if (!is_uncertain(*no)) return VERDICT_NO;
        silent = true;
    }
    if (silent) return VERDICT_UNCERTAIN;
    return c->n_out > 0 || next_call(c) != NULL ? VERDICT_OPEN : VERDICT_YES;
}

static void note_positions(const struct transaction *x)
{
    struct client_ctx *client_ctx = x->task.answer->client_ctx;
    const struct round *c = x->round;

    for (uint32_t i = 0; client_ctx != NULL && i < c->n; i++)
        client_ctx_note(client_ctx, c->of[i].group, &c->of[i].position, x->plan->writes);
}

/* Returns the size of the header in shard i's reply to the first read of a read-only
 * transaction (FORWARD_LOOK). The array of command replies follows that header. */
static size_t look_head(const struct transaction *x, uint32_t i)
{
    return TXN_LOOK_HEAD + x->plan->parts[i].n_keys * sizeof(uint64_t);
}

/* Returns a shard's concatenated command replies, without the vote or any headers. */
static struct bytes replies_of(const struct transaction *x, uint32_t i)
{
    const enum forward_kind kind = x->round->kind;
    struct cursor in = cursor_of(buf_bytes(&x->round->of[i].reply));
    int64_t n;

    if (kind == FORWARD_PREPARE) in.at++;
    if (kind == FORWARD_LOOK) in.at += look_head(x, i);
    if (kind != FORWARD_PREPARE && !reply_read_head(&in, '*', &n))
        return (struct bytes){NULL, 0};
    return (struct bytes){in.at, cursor_left(&in)};
}

const char *txn_error_text(const struct plan *p, enum error_code o,
                           char out[ERROR_FORMAT_MAX])
{
    return keyspace_error(o, NULL, keyspace_of_group(&p->server->meta, p->wrong_mode),
                          out);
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

    end_attempt(s, x, TXN_ENDS);
    x->last = ERROR_TXNABORT;
    task_pause(s, s->now);
    x->plan->lists_claims |= x->reserves;
    const enum error_code o = client_ctx == NULL ? ERROR_TXNABORT
                                                 : plan_make(x->plan, client_ctx);
    return o != ERROR_NONE && plan_failed(x, o);
}

/* Returns whether only some shards still remember the request id. The request was then
 * executed, but its reply can no longer be rebuilt. */
static bool is_known_in_part(const struct round *c)
{
    uint32_t known = 0;

    for (uint32_t i = 0; c->kind == FORWARD_PREPARE && i < c->n; i++)
        known += said_known(&c->of[i]);
    return known > 0 && known < c->n;
}

/* Sends the messages of the client's PUBLISH commands. A retry of an executed request
 * sends nothing, because the first execution did. */
static void publish(struct server *s, const struct transaction *x)
{
    struct forward f = {.n_commands = x->plan->n_commands,
                        .commands = cursor_of(buf_bytes(&x->plan->commands))};

    if (x->plan->n_parts == 0 || said_known(&x->round->of[0])) return;
    s->route->said.len = 0;
    for (uint32_t i = 0; i < f.n_commands; i++) {
        const uint32_t n = forward_peek_args(&f);
        struct bytes *args = mem_alloc(s->mem, n * sizeof *args);
        const struct command *container;
        forward_next_command(&f, args);
        const struct command *c = command_find(args, n, &container);
        if (c != NULL && (c->id == COMMAND_PUBLISH || c->id == COMMAND_SPUBLISH))
            outbox_put(&s->route->said,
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
        if (c->kind != FORWARD_PREPARE || !said_yes(&c->of[i]))
            news |= plan_learn(x->plan, i, replies_of(x, i));
    return news;
}

static void join_replies(struct server *s, const struct transaction *x)
{
    const uint32_t n = x->round->n;
    struct bytes *replies = mem_alloc(s->mem, n * sizeof *replies);

    for (uint32_t i = 0; i < n; i++)
        replies[i] = replies_of(x, i);
    const bool joined = plan_join(x->plan, replies, &x->task.answer->bytes);
    /* Joining the shards' replies cannot fail. They come from sennit servers that support
     * cross-shard transactions, so they match the plan's commands. */
    check(joined);
    mem_free(s->mem, replies, n * sizeof *replies);
}

static bool answer(struct server *s, struct transaction *x)
{
    struct round *c = x->round;

    if (is_known_in_part(c)) {
        end_attempt(s, x, TXN_ENDS);
        return task_fail(&x->task, ERROR_REQUEST_DONE);
    }
    if (learn_unchecked(x)) {
        note_fetch(x);
        return replan(s, x);
    }
    join_replies(s, x);
    note_positions(x);
    if (x->task.answer->client_ctx != NULL && !x->task.is_rerouted)
        x->task.answer->client_ctx->database = x->plan->database;
    publish(s, x);
    s->stats.transactions += c->kind == FORWARD_PREPARE;
    for (uint32_t i = 0; c->kind == FORWARD_PREPARE && i < c->n; i++)
        txn_settle(s, c->of[i].group, &c->id, TXN_COMMITS);
    end_attempt(s, x, TXN_COMMITS);
    return true;
}

/* ---- handling refusals ---- */

static bool retry(struct server *s, struct transaction *x, enum error_code why)
{
    end_attempt(s, x, TXN_ENDS);
    x->last = why;
    s->stats.transaction_conflicts += why == ERROR_TXNABORT;
    x->begins.ns = s->now.ns + (PAUSE_MS * MS_NS << x->doubled);
    if (x->doubled < DOUBLED_MAX) x->doubled++;
    task_pause(s, x->begins);
    return false;
}

static bool end(struct server *s, struct transaction *x, enum error_code o)
{
    end_attempt(s, x, TXN_ENDS);
    return task_fail(&x->task, o);
}

static bool is_changed(struct server *s, struct transaction *x)
{
    reply_null_array(&(struct reply){&x->task.answer->bytes, x->task.resp});
    end_attempt(s, x, TXN_ENDS);
    return true;
}

static bool is_transient(const struct call *no)
{
    static const enum error_code passing[] = {ERROR_NOLEADER, ERROR_CLOSED, ERROR_CLAIMED,
                                              ERROR_NOQUORUM};
    const struct bytes reply = buf_bytes(&no->reply);

    for (size_t i = 0; i < sizeof passing / sizeof *passing; i++)
        if (no->outcome == passing[i] ||
            (no->outcome == ERROR_NONE && error_is_reply(passing[i], reply)))
            return true;
    return false;
}

/* Handles a shard's refusal because of locked keys. While this transaction runs, this
 * server's new transactions on that shard wait for locked keys from the start, because
 * they would probably be refused too. */
static bool claimed(struct server *s, struct transaction *x, struct group_id group)
{
    const bool waited = x->in_turn || x->reserves;

    if (x->busy == NULL) {
        x->busy = server_group_state(s, group);
        x->busy->route->n_refused++;
    }
    note_conflict(x);
    (void)retry(s, x, ERROR_TXNABORT);
    if (!waited) x->begins = s->now;
    task_pause(s, x->begins);
    return false;
}

static void learn_others(struct transaction *x)
{
    for (uint32_t i = 0; i < x->round->n; i++) {
        const struct buf *reply = &x->round->of[i].reply;
        if (reply->len > 0 && reply->at[0] == TXN_OTHER)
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
        if (++x->reads == READS_MAX && x->plan->level_4) note_conflict(x);
        return retry(s, x, ERROR_TXNABORT);
    }
    if (votes && reply.at[0] == TXN_CHANGED) return is_changed(s, x);
    if (votes && reply.at[0] == TXN_OTHER) {
        x->unstable |= !x->plan->unknown;
        /* Reserved keys do not change, so the reply is probably random. */
        x->in_turn |= x->reserver != NULL && x->unstable;
        if (x->plan->unknown)
            note_fetch(x);
        else
            note_conflict(x);
        x->restless = no->group;
        learn_others(x);
        return replan(s, x);
    }
    if (votes && reply.at[0] == TXN_LONG) return end(s, x, x->plan->limits->writes_much);
    if (votes && reply.at[0] == TXN_CLAIMED) return claimed(s, x, no->group);
    /* After TXN_REFUSED, the error follows the vote byte. */
    const size_t from = votes && reply.at[0] == TXN_REFUSED ? 1 : 0;
    if (from == 0 && is_transient(no))
        return retry(s, x, no->outcome != ERROR_NONE ? no->outcome : ERROR_TXNABORT);
    if (no->outcome != ERROR_NONE) return end(s, x, no->outcome);
    buf_put(&x->task.answer->bytes, reply.at + from, reply.len - from);
    end_attempt(s, x, TXN_ENDS);
    return true;
}

/* ---- the task's steps ---- */

/* Handles the replies to the first read (FORWARD_LOOK) of a read-only transaction. Each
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
        /* The reply must start with the full header, because every server that supports
         * FORWARD_LOOK sends one. */
        check(reply->len > look_head(x, i));
        unchanged = unchanged && load_u64le(reply->at + 1) / 2 >= s->now.ns - c->begun.ns;
    }
    if (unchanged || s->config.mutant == MUTANT_txn_once_read) return answer(s, x);
    c->kind = FORWARD_EXEC;
    for (uint32_t i = 0; i < c->n; i++)
        ask(s, x, i);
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
    const struct pending_reply *a = own->client_ctx != NULL ? own->client_ctx->answers
                                                            : own;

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
        switch (reserver_step(x->reserver, wait_ms, evaluation_limit_ms(x))) {
        case RESERVE_WAITS: return false;
        case RESERVE_DONE: begin(s, x); return false;
        case RESERVE_CLAIMED: return retry(s, x, ERROR_TXNABORT);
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
        const enum shard_position_state state = source_positions_check(
            s, c, x->plan->parts[i].group);
        if (state == POSITION_AHEAD) x->last = ERROR_STALE;
        if (state != POSITION_HERE) return state;
    }
    return POSITION_HERE;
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

    if (x->renews || x->cutover != last_cutover(&s->meta))
        x->ends.ns = s->now.ns + half_ns;
    x->renews = false;
    x->cutover = last_cutover(&s->meta);
    const struct instant ends = {x->ends.ns + (is_sealing ? half_ns : 0)};
    return x->ends.ns == 0 || server_is_overdue(s, ends, s->patient_until);
}

/* Starts the next attempt if it is due. Returns true if the transaction has ended. */
static bool start_attempt(struct server *s, struct transaction *x)
{
    struct task *t = &x->task;
    struct plan *p = x->plan;

    /* The keyspaces have changed, so a watched key may now be in another shard, where the
     * log index from WATCH has no meaning. Treat the watched keys as changed. */
    if (p->n_watches > 0 && p->routed < s->meta.version_keyspaces)
        return is_changed(s, x);
    /* If the client has disconnected, do not start another attempt. */
    if (t->answer->client_ctx == NULL) return task_fail(t, x->last);
    if (x->reserver != NULL) return reserve(s, x);
    /* The time for the client's earlier transactions does not count. */
    x->renews |= t->answer->client_ctx->has_rerouted_transaction && !t->is_rerouted;
    if (is_overdue(s, x)) return task_fail(t, x->last);
    /* The shards that refused the last attempt may have been replaced, so do not wait. */
    if (p->made < s->meta.version_keyspaces) x->begins.ns = x->doubled = 0;
    if (p->stale || p->made < s->meta.version_keyspaces ||
        (x->reserves && !p->lists_claims)) {
        p->lists_claims |= x->reserves;
        const enum error_code o = plan_make(p, t->answer->client_ctx);
        if (o != ERROR_NONE) return plan_failed(x, o);
    }
    if (s->now.ns < x->begins.ns) task_pause(s, x->begins);
    if (s->now.ns < x->begins.ns || has_earlier(t->answer)) return false;
    const enum shard_position_state session = check_session(s, x);
    if (session != POSITION_HERE)
        return session == POSITION_LOST && task_fail(t, ERROR_LOST);
    if (!x->reserves || reads_without_locks(x)) {
        begin(s, x);
        return false;
    }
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
    switch (x->plan->unknown && c->n_out > 0 ? VERDICT_OPEN : look(c, &no)) {
    case VERDICT_YES: return c->kind == FORWARD_LOOK ? look_done(s, x) : answer(s, x);
    case VERDICT_NO: return refused(s, x, no);
    case VERDICT_UNCERTAIN:
        end_attempt(s, x, bug ? TXN_ENDS : TXN_LEFT);
        return task_fail(t, x->plan->writes && !x->plan->unknown ? ERROR_UNCERTAIN
                                                                 : ERROR_NOQUORUM);
    case VERDICT_OPEN: break;
    }
    if (c->n_out == 0 && c->first.v != 0 && !c->fitted && !fit_to_first(x))
        return replan(s, x);
    if (c->n_out == 0) ask_next(s, x);
    if (c->n_out == 0)
        task_pause(s, s->now);
    else
        task_sleep(s, t);
    return false;
}

static void transaction_end(struct server *s, struct task *t)
{
    struct transaction *x = transaction_of(t);

    end_attempt(s, x, TXN_LEFT);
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
            note_conflict(x);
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
    p->imports = f.imports;
    p->no_touch = f.no_touch;
    p->dedup.len = 0;
    buf_put(&p->dedup, f.dedup.at, f.dedup.len);
    p->n_commands = f.n_commands;
    buf_put(&p->commands, f.commands.at, cursor_left(&f.commands));
    /* The first step makes the plan, and reports a failure. */
    p->stale = true;
    if (!transact_is_allowed(s)) p->failure = ERROR_CROSSSLOT;
    transaction_init(s, x, p);
    task_start_late(s, &x->task);
    task_pause(s, s->now);
}

bool transact_is_allowed(const struct server *s)
{
    return s->meta.cluster.feature >= META_FEATURE_TXN &&
           s->config.limits.cross_shard != 0;
}

/* ---- sending the decision ---- */

/* If the message is lost, the shards resolve the transaction among themselves
 * (in_doubt.c). */
void txn_settle(struct server *s, struct group_id group, const struct txn_id *id,
                enum txn_end end)
{
    struct request *r = request_new(s, FORWARD_SETTLE, group, 2);
    const struct forward f = {.kind = FORWARD_SETTLE, .resp = 2, .n_commands = 1};
    const uint8_t digit = (uint8_t)('0' + end);
    struct buf txn = buf_new(s->mem);

    forward_encode(&r->body, &f);
    txn_encode(&txn, &(struct txn){.id = *id});
    forward_put_command(&r->body, (struct bytes[]){buf_bytes(&txn), {&digit, 1}}, 2);
    buf_free(&txn);
    r->origin = FROM_SERVER;
    /* The request is idempotent, so it may be resent like a read after a lost
     * connection. */
    r->reads_only = true;
    r->read = READ_LINEARIZABLE;
    request_submit(s, r);
}

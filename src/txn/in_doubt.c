/* SPDX-License-Identifier: Apache-2.0 */
/* Resolves in-doubt transactions, which are prepared but got no decision from their
 * coordinator, and removes the records of finished ones. A shard's leader asks the other
 * participating shards for their state:
 *
 *    PREPARED here   Commit if any shard is DONE or all are PREPARED. Abort if any shard
 *                    has no record, because that shard will never prepare.
 *    DONE here       Remove the record once no shard is PREPARED any more.
 *
 * If the transaction has a hub (shard/txn/txn.h), the other shards ask only the hub, and
 * keep waiting while the hub is PREPARED.
 *
 * Each shard does this for itself, and only after its own record is committed. A deposed
 * leader may have a record that will never commit, and must not make other shards commit
 * theirs. Each sweep sends at most one request per shard.
 *
 * The sweep also ends the reservations of failed coordinators. */
#include <stdlib.h>

#include "route/request_wait.h"
#include "route/route.h"
#include "shard/txn/reservation.h"
#include "txn/transact.h"

enum {
    /* Maximum number of transactions in one status request to another shard. */
    ASKS_MAX = 4096,
    /* A sweep takes no further transaction once it has this many questions. */
    QUESTIONS_MAX = 1 << 16,
    /* Delay before asking the other shards again for the state of the same
     * transaction. */
    AGAIN_MS = 500,
    /* Minimum age of a committed transaction's record (TXN_DONE) before the leader asks
     * the other shards whether the record can be removed. */
    FORGET_MS = 1000,
    /* A prepared transaction without a decision counts as in doubt this long after the
     * request timeout has passed. */
    LATE_MS = 1000,
};

struct asks { /* The transactions in one status request to one shard. */
    struct group_id from, to;
    uint32_t n;
    struct txn_id ids[];
};

/* ---- choosing transactions ---- */

/* Returns whether the transaction's coordinator has restarted or is unreachable. */
static bool is_orphan(const struct server *s, const struct txn_id *id)
{
    if (id->server.v == s->identity.server.v) return id->incarnation.v != s->incarnation.v;
    const struct peer *p = peer_find(s, id->server);
    return p == NULL || peer_way(s, id->server).v == 0 || p->incarnation.v != id->incarnation.v;
}

/* Returns whether the coordinator of `id`, whose last request arrived at `since`, is
 * unlikely to send another. `ctx` is the server. */
static bool is_abandoned(const void *ctx, const struct txn_id *id, struct instant since)
{
    const struct server *s = ctx;
    const uint64_t late_ns = server_request_timeout_ns(s) + LATE_MS * NS_PER_MS;

    return s->now.ns >= since.ns + late_ns || is_orphan(s, id);
}

static bool is_due(const struct server *s, const struct open_txn *o)
{
    if (o->queried_at.ns != 0 && s->now.ns < o->queried_at.ns + server_timeout_ns(s, AGAIN_MS, 4))
        return false;
    if (o->state == TXN_DONE) return s->now.ns >= o->since.ns + FORGET_MS * NS_PER_MS;
    return o->is_in_doubt || is_abandoned(s, &o->txn.id, o->since);
}

/* Returns the index of `group` in the record's list of shards, or the length of that list
 * if the group is not listed. */
static uint32_t index_of(const struct txn *txn, struct group_id group)
{
    uint32_t from = 0, to = txn_n_groups(txn);

    while (to - from > TXN_LEVEL_3_GROUPS) {
        const uint32_t middle = from + (to - from) / 2;
        *(txn_group(txn, middle).v <= group.v ? &from : &to) = middle;
    }
    while (from < to && txn_group(txn, from).v != group.v)
        from++;
    return from < to ? from : txn_n_groups(txn);
}

static bool has_heard_all(const struct open_txn *o)
{
    return o->n_reported == txn_n_groups(&o->txn);
}

/* ---- handling replies ---- */

static void settle_here(struct server *s, struct group_state *gs, const struct txn_id *id,
                        enum txn_decision end)
{
    struct shard_reply_condition condition;

    if (shard_txn_resolve(gs->shard, id, end, &condition) != SHARD_ACCEPTED) return;
    group_state_touch(s, gs);
}

static void heard(struct server *s, struct group_state *gs, const struct txn_id *id,
                  struct group_id from, enum txn_state state)
{
    struct open_txn *o = shard_txn_find(gs->shard, id);

    if (o == NULL) return;
    if (o->state == TXN_PREPARED && state != TXN_PREPARED) {
        settle_here(s, gs, id, state == TXN_DONE ? TXN_COMMIT : TXN_ABORT);
        return;
    }
    if (o->state == TXN_DONE && state == TXN_PREPARED) {
        txn_settle(s, from, id, TXN_COMMIT);
        return;
    }
    const uint32_t n = txn_n_groups(&o->txn), i = index_of(&o->txn, from);
    /* A hub that is PREPARED says nothing about the remaining shards (C4 in txn.h). */
    const bool waits_for_hub = o->state == TXN_PREPARED && index_of(&o->txn, gs->group) == n &&
                               s->config.mutant != MUTANT_txn_trusts_hub;
    if (i == n || waits_for_hub) return;
    o->n_reported += !o->has_reported[i];
    o->has_reported[i] = true;
    if (o->state == TXN_PREPARED && has_heard_all(o)) settle_here(s, gs, id, TXN_COMMIT);
}

static void forget(struct server *s, struct group_state *gs)
{
    struct txn_id *ids = mem_alloc(s->mem, ASKS_MAX * sizeof *ids);
    const struct open_txn *o;
    uint64_t at = 0;
    uint32_t n = 0;

    while (n < ASKS_MAX && (o = shard_txn_next(gs->shard, &at)) != NULL)
        if (o->state == TXN_DONE && has_heard_all(o)) ids[n++] = o->txn.id;
    if (n > 0 && shard_txn_remove_done(gs->shard, ids, n) == SHARD_ACCEPTED)
        group_state_touch(s, gs);
    mem_free(s->mem, ids, ASKS_MAX * sizeof *ids);
}

/* Returns whether a shard's reply to a status request consists of `n` bytes that are each
 * an enum txn_state. Any other reply is an error message. */
static bool are_states(struct bytes reply, uint32_t n)
{
    for (uint32_t i = 0; i < reply.len; i++)
        if (reply.at[i] < TXN_NO_RECORD || reply.at[i] >= TXN_STATE_END) return false;
    return reply.len == n;
}

static void asks_done(struct server *s, struct request *r, const struct forward_reply *reply,
                      enum error_code o)
{
    struct asks *asks = r->ctx;
    struct group_state *gs = server_group_state(s, asks->from);

    if (o == ERROR_NONE && group_state_leads(gs) && are_states(reply->bytes, asks->n)) {
        for (uint32_t i = 0; i < asks->n; i++)
            heard(s, gs, &asks->ids[i], asks->to, (enum txn_state)reply->bytes.at[i]);
        forget(s, gs);
    }
    mem_free(s->mem, asks, sizeof *asks + asks->n * sizeof *asks->ids);
}

/* ---- sending requests ---- */

struct question { /* A shard that has not reported its state of a transaction. */
    struct group_id to;
    uint32_t txn; /* Index into the sweep's array of transaction ids. */
};

static void ask(struct server *s, struct group_state *gs, struct asks *asks)
{
    const uint32_t n = asks->n;
    struct bytes *args = mem_alloc(s->mem, n * sizeof *args);
    struct buf text = buf_new(s->mem);
    struct request *r = request_new(s, FORWARD_TXN_STATUS, asks->to, 2);
    const struct forward f = {.kind = FORWARD_TXN_STATUS, .resp_version = 2, .n_commands = 1};

    buf_reserve(&text, (size_t)n * TXN_ASK_BYTES);
    for (uint32_t i = 0; i < n; i++) {
        struct open_txn *o = shard_txn_find(gs->shard, &asks->ids[i]);
        args[i] = (struct bytes){text.at + text.len, TXN_ASK_BYTES};
        txn_encode(&text, &(struct txn){.id = asks->ids[i]});
        buf_put_u8(&text, o->state == TXN_PREPARED);
        o->queried_at = s->now;
    }
    forward_encode(&r->body, &f);
    forward_put_command(&r->body, args, n);
    buf_free(&text);
    mem_free(s->mem, args, n * sizeof *args);
    r->origin = FROM_SERVER;
    r->done = asks_done;
    r->ctx = asks;
    r->reads_only = true;
    r->read = READ_LINEARIZABLE;
    request_submit(s, r);
}

/* Returns whether the shard was dropped. A shard is dropped only when it has no open
 * transactions. */
static bool is_gone(const struct server *s, struct group_id group)
{
    return group.v < s->meta.cluster.next_group_id && meta_shard(&s->meta, group) == NULL;
}

static int by_shard(const void *a, const void *b)
{
    const struct question *x = a, *y = b;

    if (x->to.v != y->to.v) return x->to.v < y->to.v ? -1 : 1;
    return (x->txn > y->txn) - (x->txn < y->txn);
}

/* Sends one status request for `n` questions to the same shard. Leaves out transactions
 * that an immediate reply to an earlier request has finished. */
static void ask_shard(struct server *s, struct group_state *gs, const struct txn_id *ids,
                      const struct question *questions, size_t n)
{
    uint32_t open = 0;

    for (size_t i = 0; i < n; i++)
        open += shard_txn_find(gs->shard, &ids[questions[i].txn]) != NULL;
    if (open == 0 || meta_shard(&s->meta, questions->to) == NULL) return;
    struct asks *asks = mem_alloc(s->mem, sizeof *asks + open * sizeof *asks->ids);
    *asks = (struct asks){.from = gs->group, .to = questions->to};
    for (size_t i = 0; i < n; i++)
        if (shard_txn_find(gs->shard, &ids[questions[i].txn]) != NULL)
            asks->ids[asks->n++] = ids[questions[i].txn];
    ask(s, gs, asks);
}

static void ask_about(struct server *s, struct group_state *gs, const struct txn_id *ids,
                      uint32_t n_ids)
{
    struct buf all = buf_new(s->mem);
    size_t n = 0;

    for (uint32_t i = 0; i < n_ids && n < QUESTIONS_MAX; i++) {
        const struct open_txn *o = shard_txn_find(gs->shard, &ids[i]);
        for (uint32_t k = 0; o != NULL && k < txn_n_groups(&o->txn); k++) {
            const struct question question = {txn_group(&o->txn, k), i};
            if (o->has_reported[k]) continue;
            buf_put(&all, &question, sizeof question);
            n++;
        }
    }
    struct question *questions = (void *)all.at;
    if (n > 0) qsort(questions, n, sizeof *questions, by_shard);
    for (size_t from = 0, to = 0; from < n; from = to) {
        while (to < n && questions[to].to.v == questions[from].to.v)
            to++;
        ask_shard(s, gs, ids, questions + from, to - from);
    }
    buf_free(&all);
}

/* Records the states of a transaction that are known without asking: its state in this
 * shard, and "no record" for participating shards that were dropped. */
static void hear_known(struct server *s, struct group_state *gs, const struct txn_id *id)
{
    const struct open_txn *o = shard_txn_find(gs->shard, id);

    /* Count this shard's own state like a report from another shard. If no other shard
     * takes part, that already decides the outcome. */
    heard(s, gs, id, gs->group, o->state);
    o = shard_txn_find(gs->shard, id);
    for (uint32_t i = 0; o != NULL && i < txn_n_groups(&o->txn); i++) {
        const struct group_id group = txn_group(&o->txn, i);
        if (!is_gone(s, group)) continue;
        heard(s, gs, id, group, TXN_NO_RECORD);
        o = shard_txn_find(gs->shard, id);
    }
}

void doubt_sweep(struct server *s, struct group_state *gs)
{
    uint32_t prepared, n = 0;
    uint64_t at = 0;
    const struct open_txn *o;

    if (!group_state_leads(gs)) return;
    if (shard_end_reservations(gs->shard, is_abandoned, s)) {
        group_state_touch(s, gs);
        group_state_watch(s, gs);
    }
    if (shard_txn_count(gs->shard, &prepared) == 0) return;
    const struct log_index committed = shard_raft_status(gs->shard).commit;
    struct txn_id *ids = mem_alloc(s->mem, ASKS_MAX * sizeof *ids);
    while (n < ASKS_MAX && (o = shard_txn_next(gs->shard, &at)) != NULL)
        if (o->change.v <= committed.v && is_due(s, o)) ids[n++] = o->txn.id;
    for (uint32_t i = 0; i < n; i++)
        hear_known(s, gs, &ids[i]);
    ask_about(s, gs, ids, n);
    if (n > 0) forget(s, gs);
    mem_free(s->mem, ids, ASKS_MAX * sizeof *ids);
}

/* ---- statistics ---- */

static void note_group(struct doubts *d, struct group_id group)
{
    uint32_t i = 0;

    while (i < d->n_groups && d->groups[i].v != group.v)
        i++;
    if (i < sizeof d->groups / sizeof *d->groups) d->groups[i] = group;
    if (i == d->n_groups && i < sizeof d->groups / sizeof *d->groups) d->n_groups++;
}

static void note_late(struct doubts *d, const struct open_txn *o, struct group_id own)
{
    d->late++;
    for (uint32_t i = 0; i < txn_n_groups(&o->txn); i++)
        if (txn_group(&o->txn, i).v != own.v && !o->has_reported[i])
            note_group(d, txn_group(&o->txn, i));
}

void doubts_add(const struct server *s, const struct group_state *gs, struct doubts *d)
{
    const struct open_txn *o;
    uint32_t prepared = 0;
    uint64_t at = 0;

    if (group_state_leads(gs)) (void)shard_txn_count(gs->shard, &prepared);
    d->prepared += prepared;
    while (prepared > 0 && (o = shard_txn_next(gs->shard, &at)) != NULL)
        if (o->state == TXN_PREPARED && s->now.ns >= o->since.ns + server_timeout_ns(s, LATE_MS, 4))
            note_late(d, o, gs->group);
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Resolves in-doubt transactions, which are prepared but got no decision from their
 * coordinator, and removes the records of finished ones. A shard's leader asks the other
 * participating shards for their state:
 *
 *    PREPARED here   Commit if any shard is DONE or all are PREPARED. Abort if any shard
 *                    has no record, because that shard will never prepare.
 *    DONE here       The record is finished once no shard is PREPARED any more. Remove it
 *                    unless a new transaction overwrites it soon.
 *
 * If the transaction has a hub (shard/txn/txn.h), the other shards ask only the hub, and
 * keep waiting while the hub is PREPARED. The commit time is the latest reported time.
 *
 * Each shard does this for itself, and only after its own record is committed. A deposed
 * leader may have a record that will never commit, and must not make other shards commit
 * theirs. Each sweep sends at most one request per shard.
 *
 * The sweep also ends the reservations of failed coordinators. */
#include <stdlib.h>

#include "base/minmax.h"
#include "base/mutation.h"
#include "replication/raft/raft.h"
#include "shard/txn/reservation.h"
#include "txn/coordinator.h"

enum {
    /* Maximum number of transactions in one status request to another shard. */
    QUERY_TXNS_MAX = 4096,
    /* One pass over the transactions (sweep) stops adding transactions once it has this many struct
     * status_lookup items. */
    SWEEP_LOOKUPS_MAX = 1 << 16,
    /* Delay before asking the other shards again for the state of the same
     * transaction. */
    QUERY_RETRY_MS = 500,
    /* Minimum age of a committed transaction's record (TXN_DONE) before the leader asks the other
     * shards about it. They have normally received the decision by then. */
    DONE_QUERY_AGE_MS = 50,
    /* Minimum age of a finished record before it is removed. Overwriting a record is cheaper than
     * removing it and creating another. */
    DONE_REMOVAL_AGE_MS = 1000,
    /* A prepared transaction without a decision counts as in doubt this long after the
     * request timeout has passed. */
    IN_DOUBT_AFTER_MS = 1000,
};

struct status_query { /* The transactions in one status request to one shard. */
    struct group_id from, to;
    uint32_t n;
    struct txn_id ids[];
};

/* ---- choosing transactions ---- */

/* Returns whether the transaction's coordinator has restarted or is unreachable. */
static bool is_coordinator_lost(const struct server *s, const struct txn_id *id)
{
    if (id->server.v == s->identity.server.v) return id->incarnation.v != s->incarnation.v;
    const struct peer *p = peer_find(s, id->server);
    return p == NULL || peer_send_conn_id(s, id->server).v == 0 ||
           p->incarnation.v != id->incarnation.v;
}

/* Returns whether the coordinator of `id`, whose last request arrived at `since`, is
 * unlikely to send another. `ctx` is the server. */
static bool is_abandoned(const void *ctx, const struct txn_id *id, struct instant since)
{
    const struct server *s = ctx;
    const uint64_t late_ns = server_request_timeout_ns(s) + IN_DOUBT_AFTER_MS * NS_PER_MS;

    return s->now.ns >= since.ns + late_ns || is_coordinator_lost(s, id);
}

static bool have_all_reported(const struct open_txn *o)
{
    return o->n_reported == txn_n_groups(&o->txn);
}

static bool is_finished(const struct open_txn *o)
{
    return o->state == TXN_DONE && have_all_reported(o);
}

static bool needs_status_query(const struct server *s, const struct open_txn *o)
{
    if (is_finished(o)) return false;
    if (o->queried_at.ns != 0 &&
        s->now.ns < o->queried_at.ns + server_timeout_ns(s, QUERY_RETRY_MS, 4))
        return false;
    if (o->state == TXN_DONE)
        return s->now.ns >= o->since.ns + server_timeout_ns(s, DONE_QUERY_AGE_MS, 2);
    return o->is_in_doubt || is_abandoned(s, &o->txn.id, o->since);
}

/* Returns the index of `group` in the record's list of shards, or the length of that list
 * if the group is not listed. */
static uint32_t participant_index(const struct txn *txn, struct group_id group)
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

/* ---- handling replies ---- */

static void decide_locally(struct server *s, struct group_state *gs, const struct open_txn *o,
                           enum txn_decision end)
{
    const struct txn_id id = o->txn.id; /* The decision frees `o`. */
    struct shard_reply_condition condition;

    if (shard_txn_resolve(gs->shard, &id, end, o->latest_ms, 0, &condition) == SHARD_ACCEPTED)
        group_state_mark_dirty(s, gs);
}

static void on_participant_state(struct server *s, struct group_state *gs, const struct txn_id *id,
                                 struct group_id from, enum txn_state state, int64_t time_ms)
{
    struct open_txn *o = shard_txn_find(gs->shard, id);

    if (o == NULL) return;
    if (!IS_MUTANT(s->config.mutant, time_in_doubt_own))
        o->latest_ms = max_i64(o->latest_ms, time_ms);
    if (o->state == TXN_PREPARED && state != TXN_PREPARED) {
        decide_locally(s, gs, o, state == TXN_DONE ? TXN_COMMIT : TXN_ABORT);
        return;
    }
    if (o->state == TXN_DONE && state == TXN_PREPARED) {
        txn_send_decision(s, from, id, TXN_COMMIT, o->time_ms);
        return;
    }
    const uint32_t n = txn_n_groups(&o->txn), i = participant_index(&o->txn, from);
    /* If only the first shard (the hub) lists all participants, the other shards must wait while
     * the hub is PREPARED. That state does not prove that all shards have prepared (C4 in
     * txn.h). */
    const bool waits_for_hub = o->state == TXN_PREPARED &&
                               participant_index(&o->txn, gs->group) == n &&
                               !IS_MUTANT(s->config.mutant, txn_trusts_hub);
    if (i == n || waits_for_hub) return;
    o->n_reported += !o->has_reported[i];
    o->has_reported[i] = true;
    if (is_finished(o) ||
        (o->state == TXN_DONE && IS_MUTANT(s->config.mutant, txn_overwrites_done)))
        shard_txn_mark_finished(gs->shard, o);
    else if (have_all_reported(o))
        decide_locally(s, gs, o, TXN_COMMIT);
}

static void remove_finished_records(struct server *s, struct group_state *gs)
{
    struct txn_id *ids = mem_alloc(s->mem, QUERY_TXNS_MAX * sizeof *ids);
    const struct open_txn *o;
    uint64_t at = 0;
    uint32_t n = 0;

    while (n < QUERY_TXNS_MAX && (o = shard_txn_next(gs->shard, &at)) != NULL)
        if (is_finished(o) && s->now.ns >= o->since.ns + DONE_REMOVAL_AGE_MS * NS_PER_MS)
            ids[n++] = o->txn.id;
    if (n > 0 && shard_txn_remove_done(gs->shard, ids, n) == SHARD_ACCEPTED)
        group_state_mark_dirty(s, gs);
    mem_free(s->mem, ids, QUERY_TXNS_MAX * sizeof *ids);
}

/* Decodes the time of transaction `i` in a status reply about `n` transactions. A reply without
 * times gives 0. Returns false if the reply is malformed. */
static bool get_reported_time(struct bytes reply, uint32_t n, uint32_t i, int64_t *out_ms)
{
    const size_t size = sizeof(uint64_t);

    *out_ms = 0;
    return reply.len == n ||
           (reply.len == n + n * size &&
            txn_time_decode((struct bytes){reply.at + n + i * size, size}, out_ms));
}

/* Returns whether a shard's reply to a status request has an enum txn_state for each of `n`
 * transactions. Any other reply is an error message. */
static bool is_valid_status_reply(struct bytes reply, uint32_t n)
{
    int64_t time_ms;

    for (uint32_t i = 0; i < n; i++)
        if (!get_reported_time(reply, n, i, &time_ms) || reply.at[i] < TXN_NO_RECORD ||
            reply.at[i] >= TXN_STATE_END)
            return false;
    return true;
}

static void on_status_reply(struct server *s, struct request *r, const struct forward_reply *reply,
                            enum error_code o)
{
    struct status_query *query = r->ctx;
    struct group_state *gs = server_group_state_ensure(s, query->from);
    int64_t time_ms;

    if (o == ERROR_NONE && group_state_is_leader(gs) &&
        is_valid_status_reply(reply->bytes, query->n)) {
        for (uint32_t i = 0; i < query->n && get_reported_time(reply->bytes, query->n, i, &time_ms);
             i++)
            on_participant_state(s, gs, &query->ids[i], query->to,
                                 (enum txn_state)reply->bytes.at[i], time_ms);
    }
    mem_free(s->mem, query, sizeof *query + query->n * sizeof *query->ids);
}

/* ---- sending requests ---- */

struct status_lookup { /* A shard that has not reported its state of a transaction. */
    struct group_id to;
    uint32_t txn; /* Index into the sweep's array of transaction ids. */
};

static void send_status_query(struct server *s, struct group_state *gs, struct status_query *query)
{
    const uint32_t n = query->n;
    struct bytes *args = mem_alloc(s->mem, n * sizeof *args);
    struct buf text = buf_new(s->mem);

    buf_reserve(&text, (size_t)n * TXN_QUERY_BYTES);
    for (uint32_t i = 0; i < n; i++) {
        struct open_txn *o = shard_txn_find(gs->shard, &query->ids[i]);
        args[i] = (struct bytes){text.at + text.len, TXN_QUERY_BYTES};
        txn_encode(&text, &(struct txn){.id = query->ids[i]});
        buf_put_u8(&text, o->state == TXN_PREPARED);
        o->queried_at = s->now;
    }
    struct request *r = request_new_command(s, query->to,
                                            (struct forward){.kind = FORWARD_TXN_STATUS}, args, n);
    buf_free(&text);
    mem_free(s->mem, args, n * sizeof *args);
    r->on_done = on_status_reply;
    r->ctx = query;
    r->reads_only = true;
    request_submit(s, r);
}

/* Returns whether the shard was dropped. A shard is dropped only when it has no open
 * transactions. */
static bool is_shard_dropped(const struct server *s, struct group_id group)
{
    return group.v < s->meta.cluster.next_group_id && meta_shard(&s->meta, group) == NULL;
}

static int compare_lookups_by_shard(const void *a, const void *b)
{
    const struct status_lookup *x = a, *y = b;

    if (x->to.v != y->to.v) return x->to.v < y->to.v ? -1 : 1;
    return (x->txn > y->txn) - (x->txn < y->txn);
}

/* Sends one status request for the `n` transactions in `lookups`, which all go to the same shard.
 * Omits transactions that a synchronous reply to an earlier request has already finished. */
static void query_shard(struct server *s, struct group_state *gs, const struct txn_id *ids,
                        const struct status_lookup *lookups, size_t n)
{
    uint32_t open = 0;

    for (size_t i = 0; i < n; i++)
        open += shard_txn_find(gs->shard, &ids[lookups[i].txn]) != NULL;
    if (open == 0 || meta_shard(&s->meta, lookups->to) == NULL) return;
    struct status_query *query = mem_alloc(s->mem, sizeof *query + open * sizeof *query->ids);
    *query = (struct status_query){.from = gs->group, .to = lookups->to};
    for (size_t i = 0; i < n; i++)
        if (shard_txn_find(gs->shard, &ids[lookups[i].txn]) != NULL)
            query->ids[query->n++] = ids[lookups[i].txn];
    send_status_query(s, gs, query);
}

static void query_participants(struct server *s, struct group_state *gs, const struct txn_id *ids,
                               uint32_t n_ids)
{
    struct buf all = buf_new(s->mem);
    size_t n = 0;

    for (uint32_t i = 0; i < n_ids && n < SWEEP_LOOKUPS_MAX; i++) {
        const struct open_txn *o = shard_txn_find(gs->shard, &ids[i]);
        for (uint32_t k = 0; o != NULL && k < txn_n_groups(&o->txn); k++) {
            const struct status_lookup lookup = {txn_group(&o->txn, k), i};
            if (o->has_reported[k]) continue;
            buf_put(&all, &lookup, sizeof lookup);
            n++;
        }
    }
    struct status_lookup *lookups = (void *)all.at;
    if (n > 0) qsort(lookups, n, sizeof *lookups, compare_lookups_by_shard);
    for (size_t from = 0, to = 0; from < n; from = to) {
        while (to < n && lookups[to].to.v == lookups[from].to.v)
            to++;
        query_shard(s, gs, ids, lookups + from, to - from);
    }
    buf_free(&all);
}

/* Records the states of a transaction that are known without asking: its state in this
 * shard, and "no record" for participating shards that were dropped. */
static void apply_known_states(struct server *s, struct group_state *gs, const struct txn_id *id)
{
    const struct open_txn *o = shard_txn_find(gs->shard, id);

    /* Count this shard's own state like a report from another shard. If no other shard
     * takes part, that already decides the outcome. */
    on_participant_state(s, gs, id, gs->group, o->state, o->time_ms);
    o = shard_txn_find(gs->shard, id);
    for (uint32_t i = 0; o != NULL && i < txn_n_groups(&o->txn); i++) {
        const struct group_id group = txn_group(&o->txn, i);
        if (!is_shard_dropped(s, group)) continue;
        on_participant_state(s, gs, id, group, TXN_NO_RECORD, 0);
        o = shard_txn_find(gs->shard, id);
    }
}

void txn_resolve_in_doubt(struct server *s, struct group_state *gs)
{
    uint32_t prepared, n = 0;
    uint64_t at = 0;
    const struct open_txn *o;

    if (!group_state_is_leader(gs)) return;
    if (shard_end_reservations(gs->shard, is_abandoned, s)) {
        group_state_mark_dirty(s, gs);
        group_state_mark_active(s, gs);
    }
    if (shard_txn_count(gs->shard, &prepared) == 0) return;
    group_state_mark_active(s, gs);
    const struct log_index committed = shard_raft_status(gs->shard).commit;
    struct txn_id *ids = mem_alloc(s->mem, QUERY_TXNS_MAX * sizeof *ids);
    while (n < QUERY_TXNS_MAX && (o = shard_txn_next(gs->shard, &at)) != NULL)
        if (o->change.v <= committed.v && needs_status_query(s, o)) ids[n++] = o->txn.id;
    for (uint32_t i = 0; i < n; i++)
        apply_known_states(s, gs, &ids[i]);
    query_participants(s, gs, ids, n);
    remove_finished_records(s, gs);
    mem_free(s->mem, ids, QUERY_TXNS_MAX * sizeof *ids);
}

/* ---- statistics ---- */

static void add_awaited_group(struct in_doubt_stats *d, struct group_id group)
{
    uint32_t i = 0;

    while (i < d->n_groups && d->groups[i].v != group.v)
        i++;
    if (i < sizeof d->groups / sizeof *d->groups) d->groups[i] = group;
    if (i == d->n_groups && i < sizeof d->groups / sizeof *d->groups) d->n_groups++;
}

static void count_late_txn(struct in_doubt_stats *d, const struct open_txn *o, struct group_id own)
{
    d->n_late++;
    for (uint32_t i = 0; i < txn_n_groups(&o->txn); i++)
        if (txn_group(&o->txn, i).v != own.v && !o->has_reported[i])
            add_awaited_group(d, txn_group(&o->txn, i));
}

void txn_add_in_doubt_stats(const struct server *s, const struct group_state *gs,
                            struct in_doubt_stats *d)
{
    const struct open_txn *o;
    uint32_t prepared = 0;
    uint64_t at = 0;

    if (group_state_is_leader(gs)) (void)shard_txn_count(gs->shard, &prepared);
    d->n_prepared += prepared;
    while (prepared > 0 && (o = shard_txn_next(gs->shard, &at)) != NULL)
        if (o->state == TXN_PREPARED &&
            s->now.ns >= o->since.ns + server_timeout_ns(s, IN_DOUBT_AFTER_MS, 4))
            count_late_txn(d, o, gs->group);
}

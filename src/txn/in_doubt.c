/* SPDX-License-Identifier: Apache-2.0 */
/* Resolves in-doubt transactions, which are prepared but got no decision from their
 * coordinator, and removes the records of finished ones. A shard's leader asks the other
 * participating shards for their state:
 *
 *    PREPARED here   Commit if any shard is DONE or all are PREPARED. Abort if any shard
 *                    has no record, because that shard will never prepare.
 *    DONE here       Remove the record once no shard is PREPARED any more.
 *
 * Each shard does this for itself, and only after its own record is committed. A deposed
 * leader may have a record that will never commit, and must not make other shards commit
 * theirs. Each sweep sends at most one request per shard. */
#include "route/request_wait.h"
#include "route/route.h"
#include "txn/transact.h"

enum {
    /* Maximum number of transactions in one status request to another shard. */
    ASKS_MAX = 4096,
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
    if (id->server.v == s->identity.server.v)
        return id->incarnation.v != s->incarnation.v;
    const struct peer *p = peer_find(s, id->server);
    return p == NULL || peer_way(s, id->server).v == 0 ||
           p->incarnation.v != id->incarnation.v;
}

static bool is_due(const struct server *s, const struct txn_open *o)
{
    const uint64_t late_ns = s->config.limits.request_timeout_ns + LATE_MS * MS_NS;

    if (o->asked.ns != 0 && s->now.ns < o->asked.ns + AGAIN_MS * MS_NS) return false;
    if (o->state == TXN_DONE) return s->now.ns >= o->since.ns + FORGET_MS * MS_NS;
    return o->left || s->now.ns >= o->since.ns + late_ns || is_orphan(s, &o->txn.id);
}

static uint64_t bit_of(const struct txn *txn, struct group_id group)
{
    uint32_t i = 0;

    while (i < txn->n_groups && txn->groups[i].v != group.v)
        i++;
    return i < txn->n_groups ? UINT64_C(1) << i : 0;
}

static uint64_t all_bits(const struct txn *txn)
{
    return txn->n_groups == TXN_GROUPS_MAX ? UINT64_MAX
                                           : (UINT64_C(1) << txn->n_groups) - 1;
}

/* ---- handling replies ---- */

static void settle_here(struct server *s, struct group_state *gs, const struct txn_id *id,
                        enum txn_end end)
{
    struct shard_reply_condition condition;

    if (shard_settle(gs->shard, id, end, &condition) != SHARD_TAKEN) return;
    group_state_touch(s, gs);
}

static void heard(struct server *s, struct group_state *gs, const struct txn_id *id,
                  struct group_id from, enum txn_state state)
{
    struct txn_open *o = shard_open(gs->shard, id);

    if (o == NULL) return;
    if (o->state == TXN_PREPARED && state != TXN_PREPARED) {
        settle_here(s, gs, id, state == TXN_DONE ? TXN_COMMITS : TXN_ENDS);
        return;
    }
    if (o->state == TXN_DONE && state == TXN_PREPARED) {
        txn_settle(s, from, id, TXN_COMMITS);
        return;
    }
    o->heard |= bit_of(&o->txn, from);
    if (o->state == TXN_PREPARED && o->heard == all_bits(&o->txn))
        settle_here(s, gs, id, TXN_COMMITS);
}

static void forget(struct server *s, struct group_state *gs)
{
    struct txn_id *ids = mem_alloc(s->mem, ASKS_MAX * sizeof *ids);
    const struct txn_open *o;
    uint64_t at = 0;
    uint32_t n = 0;

    while (n < ASKS_MAX && (o = shard_open_next(gs->shard, &at)) != NULL)
        if (o->state == TXN_DONE && o->heard == all_bits(&o->txn)) ids[n++] = o->txn.id;
    if (n > 0 && shard_forget(gs->shard, ids, n) == SHARD_TAKEN) group_state_touch(s, gs);
    mem_free(s->mem, ids, ASKS_MAX * sizeof *ids);
}

/* Returns whether a shard's reply to a status request consists of `n` bytes that are each
 * an enum txn_state. Any other reply is an error message. */
static bool are_states(struct bytes reply, uint32_t n)
{
    for (uint32_t i = 0; i < reply.len; i++)
        if (reply.at[i] < TXN_NOTHING || reply.at[i] >= TXN_STATE_END) return false;
    return reply.len == n;
}

static void asks_done(struct server *s, struct request *r,
                      const struct forward_reply *reply, enum error_code o)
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

static void ask(struct server *s, struct group_state *gs, struct group_id to,
                const struct txn_id *ids, uint32_t n)
{
    struct asks *asks = mem_alloc(s->mem, sizeof *asks + n * sizeof *asks->ids);
    struct bytes *args = mem_alloc(s->mem, n * sizeof *args);
    struct buf text = buf_new(s->mem);
    struct request *r = request_new(s, FORWARD_TELL, to, 2);
    const struct forward f = {.kind = FORWARD_TELL, .resp = 2, .n_commands = 1};

    *asks = (struct asks){.from = gs->group, .to = to, .n = n};
    buf_reserve(&text, (size_t)n * TXN_ASK_BYTES);
    for (uint32_t i = 0; i < n; i++) {
        struct txn_open *o = shard_open(gs->shard, &ids[i]);
        args[i] = (struct bytes){text.at + text.len, TXN_ASK_BYTES};
        txn_encode(&text, &(struct txn){.id = ids[i]});
        buf_put_u8(&text, o->state == TXN_PREPARED);
        asks->ids[i] = ids[i];
        o->asked = s->now;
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
    return group.v < s->meta.cluster.next_group && meta_shard(&s->meta, group) == NULL;
}

static bool is_missing(const struct txn_open *o, struct group_id group)
{
    return (bit_of(&o->txn, group) & ~o->heard) != 0;
}

/* Moves to the front of `ids` the transactions in which the shard `group` takes part but
 * has not yet reported its state. Returns their number. */
static uint32_t pick(const struct group_state *gs, struct group_id group,
                     struct txn_id *ids, uint32_t n)
{
    uint32_t picked = 0;

    for (uint32_t i = 0; i < n; i++) {
        const struct txn_open *o = shard_open(gs->shard, &ids[i]);
        if (o == NULL || !is_missing(o, group)) continue;
        const struct txn_id id = ids[i];
        ids[i] = ids[picked];
        ids[picked++] = id;
    }
    return picked;
}

static void ask_about(struct server *s, struct group_state *gs, struct txn_id *ids,
                      uint32_t n)
{
    for (uint32_t i = 0; i < s->meta.n_shards; i++) {
        const struct group_id group = s->meta.shards[i]->group;
        const uint32_t picked = pick(gs, group, ids, n);
        if (picked > 0) ask(s, gs, group, ids, picked);
    }
}

/* Records the states of a transaction that are known without asking: its state in this
 * shard, and "no record" for participating shards that were dropped. */
static void hear_known(struct server *s, struct group_state *gs, const struct txn_id *id)
{
    const struct txn_open *o = shard_open(gs->shard, id);
    const struct txn txn = o->txn;

    /* Count this shard's own state like a report from another shard. If no other shard
     * takes part, that already decides the outcome. */
    heard(s, gs, id, gs->group, o->state);
    for (uint32_t i = 0; i < txn.n_groups; i++)
        if (is_gone(s, txn.groups[i])) heard(s, gs, id, txn.groups[i], TXN_NOTHING);
}

void doubt_sweep(struct server *s, struct group_state *gs)
{
    uint32_t prepared, n = 0;
    uint64_t at = 0;
    const struct txn_open *o;

    if (!group_state_leads(gs) || shard_n_open(gs->shard, &prepared) == 0) return;
    const struct log_index committed = shard_status(gs->shard).commit;
    struct txn_id *ids = mem_alloc(s->mem, ASKS_MAX * sizeof *ids);
    while (n < ASKS_MAX && (o = shard_open_next(gs->shard, &at)) != NULL)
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

static void note_late(struct doubts *d, const struct txn_open *o, struct group_id own)
{
    d->late++;
    for (uint32_t i = 0; i < o->txn.n_groups; i++)
        if (o->txn.groups[i].v != own.v && (o->heard >> i & 1) == 0)
            note_group(d, o->txn.groups[i]);
}

struct doubts doubts_look(const struct server *s)
{
    struct doubts d = {0};

    for (uint32_t i = 0; i < s->n_slots; i++) {
        const struct group_state *gs = s->all_groups[i];
        const struct txn_open *o;
        uint32_t prepared = 0;
        uint64_t at = 0;
        if (group_state_leads(gs)) (void)shard_n_open(gs->shard, &prepared);
        d.prepared += prepared;
        while (prepared > 0 && (o = shard_open_next(gs->shard, &at)) != NULL)
            if (o->state == TXN_PREPARED && s->now.ns >= o->since.ns + LATE_MS * MS_NS)
                note_late(&d, o, gs->group);
    }
    return d;
}

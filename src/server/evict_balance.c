/* SPDX-License-Identifier: Apache-2.0 */
/* Runs the rounds in which the shards of a pool share their limit. See evict_balance.h. */
#include "server/evict_balance.h"

#include "base/mutation.h"
#include "route/stats/report.h"
#include "server/evict_pool.h"
#include "server/lifecycle.h"
#include "shard/evict/limit.h"
#include "shard/evict/orders.h"
#include "shard/keyspace_error.h"

enum {
    IDLE_ROUND_MS = 1000, /* The interval between rounds while no size changes. */
    /* The shortest interval between rounds, which grows with the work for a round. */
    ROUND_GAP_NS = 1000000,
    ROUND_GAP_PER_SHARD_NS = 40000,
    REPLY_TIMEOUT_MS = 500, /* In addition to two round trips. */
    GATHER_POLL_MS = 10,
};

enum peer_status {
    PEER_UNASKED = 0,
    PEER_AWAITED,
    /* The server did not reply in time. Rounds still ask it, but do not wait until it replies. */
    PEER_LATE,
};

struct pool_peer {
    struct server_id id;
    enum peer_status status;
};

struct evict_pool {
    uint32_t id;
    struct instant began_at; /* When the last round began. That time also identifies the round. */
    struct instant due_at;   /* When the next round begins, or 0. */
    uint64_t inputs_sum;     /* The result of sum_inputs() when the last round began. */
    size_t n_shards;
    uint64_t total_bytes; /* The pool's size in the last round. */
    bool is_settled;      /* The last round found nothing to do, and no change of that size. */
    /* The following fields describe the current round. */
    struct instant timeout_at; /* 0 between rounds. */
    bool has_scores;
    struct buf peers;      /* A struct pool_peer for each awaited or late server. */
    struct buf summaries;  /* For each reply: the u32 id of the server, and a blob of its rows. */
    struct gather *gather; /* Below META_FEATURE_EVICT_POOLS: the request for the sizes, or NULL. */
    struct evict_pool *next;
};

/* Returns a number that changes whenever a local size or a limit may have changed. */
static uint64_t sum_inputs(const struct server *s)
{
    return s->work.applied + s->meta.version + evict_memory_data_limit(s);
}

static uint64_t pool_limit_bytes(const struct server *s, uint32_t pool)
{
    if (pool == EVICT_POOL_SERVER) return evict_memory_data_limit(s);
    const struct meta_keyspace *k = meta_keyspace(&s->meta, pool);

    if (k == NULL) return 0;
    if (IS_MUTANT(s->config.mutant, evict_equal_parts))
        return k->policy.maxmemory_bytes / k->policy.shards;
    return k->policy.maxmemory_bytes;
}

/* Returns the MAXMEMORY option of the pool's keyspaces. */
static uint64_t pool_maxmemory_bytes(const struct server *s, uint32_t pool)
{
    const struct meta_keyspace *k = meta_keyspace(&s->meta, pool);

    return k != NULL ? k->policy.maxmemory_bytes : 0;
}

static bool pool_may_evict(const struct server *s, uint32_t pool)
{
    const struct meta_keyspace *k = meta_keyspace(&s->meta, pool);

    return k == NULL || k->policy.evict != EVICT_NONE;
}

static struct evict_pool *find_pool(const struct evict_balance *b, uint32_t id)
{
    struct evict_pool *p = b->pools;

    while (p != NULL && p->id != id)
        p = p->next;
    return p;
}

static void wake_by(struct evict_balance *b, struct instant at)
{
    if (at.ns != 0 && (b->wake_at.ns == 0 || at.ns < b->wake_at.ns)) b->wake_at = at;
}

static void schedule_round(struct server *s, struct evict_pool *p)
{
    p->due_at.ns = p->began_at.ns + ROUND_GAP_NS + ROUND_GAP_PER_SHARD_NS * p->n_shards;
    if (p->due_at.ns < s->now.ns) p->due_at = s->now;
    if (p->timeout_at.ns == 0) wake_by(&s->lifecycle->evict_balance, p->due_at);
}

/* Returns false if the message cannot be sent. */
static bool send_message(struct server *s, struct server_id to, const struct evict_message *header,
                         struct bytes rows)
{
    struct buf *body = peer_message_begin(s, to, (struct group_id){0}, MESSAGE_EVICT);

    if (body == NULL) return false;
    evict_message_put_header(body, header);
    if (rows.len > 0) buf_put(body, rows.at, rows.len);
    peer_message_end(s, to);
    return true;
}

/* ---- requesting summaries ---- */

static struct pool_peer *pool_peers(const struct evict_pool *p, size_t *n)
{
    *n = p->peers.len / sizeof(struct pool_peer);
    return (struct pool_peer *)(void *)p->peers.at;
}

static struct pool_peer *find_peer(const struct evict_pool *p, struct server_id id)
{
    size_t n;
    struct pool_peer *peers = pool_peers(p, &n);

    for (size_t i = 0; i < n; i++)
        if (peers[i].id.v == id.v) return &peers[i];
    return NULL;
}

static bool may_be_evictor(struct server *s, const struct pool_contents *c, struct server_id id)
{
    for (size_t i = 0; i < pool_shard_count(c); i++) {
        const struct pool_shard *at = &pool_shards(c)[i];
        if (at->has_summary) continue;
        const struct server_id expected = evict_pool_expected_evictor(s, at->summary.group);
        if (expected.v == 0 || expected.v == id.v) return true;
    }
    return false;
}

static void request_summaries(struct server *s, struct evict_pool *p, const struct pool_contents *c)
{
    const struct evict_message request = {.kind = p->has_scores ? EVICT_GET_SCORES
                                                                : EVICT_GET_SIZES,
                                          .round = p->began_at.ns,
                                          .pool = p->id};
    struct buf asked = buf_new(s->mem);

    for (uint32_t i = 0; i < s->meta.n_servers; i++) {
        const struct server_id id = s->meta.servers[i]->id;
        if (id.v == s->identity.server.v || !may_be_evictor(s, c, id) ||
            !send_message(s, id, &request, BYTES_OF("")))
            continue;
        const struct pool_peer *old = find_peer(p, id);
        const struct pool_peer peer = {id, old != NULL && old->status == PEER_LATE ? PEER_LATE
                                                                                   : PEER_AWAITED};
        buf_put(&asked, &peer, sizeof peer);
    }
    buf_free(&p->peers);
    p->peers = asked;
}

static void begin_round(struct server *s, struct evict_pool *p)
{
    struct pool_contents c = evict_pool_list(s, p->id);
    const uint64_t limit = pool_limit_bytes(s, p->id);

    p->began_at = s->now;
    p->due_at.ns = 0;
    p->inputs_sum = sum_inputs(s);
    p->n_shards = pool_shard_count(&c);
    p->is_settled = true;
    if (c.accepts_writes) {
        p->timeout_at.ns = s->now.ns + REPLY_TIMEOUT_MS * NS_PER_MS + 2 * peers_rtt_max_ns(s);
        p->has_scores = limit > 0 && p->n_shards > 1 && pool_may_evict(s, p->id) &&
                        (c.bytes > limit || (c.has_remote_shard && p->total_bytes > limit));
        if (s->meta.cluster.feature_level < META_FEATURE_EVICT_POOLS) {
            if (c.has_remote_shard)
                p->gather = gather_start_with_records(s, REPORT_GET_REPLICAS, p->id, BYTES_OF(""));
        } else if (p->has_scores || c.has_remote_shard) {
            request_summaries(s, p, &c);
        }
    }
    buf_free(&c.shards);
}

static bool is_round_complete(struct server *s, struct evict_pool *p)
{
    size_t n;
    struct pool_peer *peers = pool_peers(p, &n);

    if (p->gather != NULL) return gather_is_complete(s, p->gather);
    for (size_t i = 0; i < n; i++) {
        if (peers[i].status != PEER_AWAITED) continue;
        if (s->now.ns < p->timeout_at.ns && peer_is_reachable(s, peers[i].id)) return false;
        peers[i].status = PEER_LATE;
    }
    return true;
}

/* ---- ending a round ---- */

/* Returns the shard's data size as reported by its most up-to-date replica, or 0. */
static uint64_t reported_shard_bytes(const struct gather *g, struct group_id group)
{
    const struct report_row *best = NULL;

    for (uint32_t i = 0; i < g->n_parts; i++) {
        const struct report_row *row = gather_find_row(&g->parts[i], group);
        if (row == NULL || !row->has_usage) continue;
        if (best == NULL || row->applied.v > best->applied.v ||
            (row->applied.v == best->applied.v && row->role == REPORT_LEADER))
            best = row;
    }
    return best != NULL ? best->usage.data_bytes : 0;
}

/* Adds what the other servers have replied to the shards that have no local summary. */
static void add_replies(const struct evict_pool *p, struct pool_contents *c)
{
    struct cursor in = cursor_of(buf_bytes(&p->summaries));
    struct evict_summary summary;
    struct server_id from;
    struct bytes blob;
    size_t hint = 0;

    while (get_u32(&in, &from.v) && get_blob(&in, &blob)) {
        for (struct cursor rows = cursor_of(blob); evict_message_next_summary(&rows, &summary);) {
            struct pool_shard *at = evict_pool_find(c, summary.group, &hint);
            if (at == NULL || at->has_summary || summary.policy >= EVICT_END) continue;
            at->summary = summary;
            at->has_summary = true;
            at->evictor = from;
        }
    }
    for (size_t i = 0; p->gather != NULL && i < pool_shard_count(c); i++) {
        struct pool_shard *at = &pool_shards(c)[i];
        if (!at->has_summary)
            at->summary.bytes = reported_shard_bytes(p->gather, at->summary.group);
    }
}

static void accept_order(struct server *s, const struct evict_order *order)
{
    struct group_state *gs = server_group_state_find(s, order->group);

    if (group_state_replica(gs) != NULL && shard_accept_evict_order(gs->shard, order, s->now))
        group_state_schedule_retry(s, gs);
}

static void send_order(struct server *s, const struct evict_pool *p, const struct pool_shard *shard,
                       int64_t score_min)
{
    const struct evict_summary *summary = &shard->summary;
    const uint64_t kept = summary->bytes - summary->pending_bytes;
    const uint64_t bytes = shard->evict_bytes < kept ? shard->evict_bytes : kept;
    const struct evict_order order = {.group = summary->group,
                                      .maxmemory_bytes = pool_maxmemory_bytes(s, p->id),
                                      .summary_at = summary->taken_at,
                                      .ordered_bytes = summary->ordered_bytes + bytes,
                                      .floor_bytes = kept - bytes,
                                      .score_min = score_min};
    const struct evict_message header = {.kind = EVICT_ORDERS, .pool = p->id};
    struct buf row = buf_new(s->mem);

    if (shard->evictor.v == s->identity.server.v) {
        accept_order(s, &order);
    } else {
        evict_message_put_order(&row, &order);
        (void)send_message(s, shard->evictor, &header, buf_bytes(&row));
    }
    buf_free(&row);
}

/* Sends the orders, and sets the budgets of the local shards. Returns whether writes to one of
 * those shards must wait. */
static bool apply_plan(struct server *s, const struct evict_pool *p, const struct evict_plan *plan)
{
    bool must_wait = false;

    for (size_t i = 0; i < plan->n_shards; i++) {
        const struct pool_shard *at = &plan->shards[i];
        if (at->evict_bytes > 0) send_order(s, p, at, plan->score_min);
        if (!at->accepts_writes) continue;
        const bool bug_full = IS_MUTANT(s->config.mutant, evict_full_alone) && p->has_scores &&
                              at->summary.n_points == 0;
        /* A shard that is alone in its pool enforces the limit by itself. */
        const struct shard_evict_budget budget = {
            .is_shared = plan->n_shards > 1 && plan->limit_bytes > 0,
            .is_full = plan->is_full || bug_full,
            .allowance_bytes = bug_full ? 0 : at->allowance_bytes};
        struct group_state *gs = server_group_state_find(s, at->summary.group);
        if (shard_set_evict_budget(gs->shard, budget)) group_state_schedule_retry(s, gs);
        must_wait |= budget.is_shared && shard_data_size(gs->shard).bytes >= at->allowance_bytes;
    }
    return must_wait && !plan->is_full;
}

/* Implements the deliberate bug evict_ignores_scores. */
static void erase_scores(struct pool_contents *c)
{
    for (size_t i = 0; i < pool_shard_count(c); i++)
        for (uint32_t k = 0; k < pool_shards(c)[i].summary.n_points; k++)
            pool_shards(c)[i].summary.points[k].score = EVICT_SCORE_MIN;
}

static void release_round(struct server *s, struct evict_pool *p)
{
    if (p->gather != NULL) gather_release(s, p->gather);
    p->gather = NULL;
    p->timeout_at.ns = 0;
    buf_free(&p->summaries);
}

static void end_round(struct server *s, struct evict_balance *b, struct evict_pool *p)
{
    struct pool_contents c = evict_pool_list(s, p->id);
    struct evict_plan plan = {.shards = pool_shards(&c),
                              .n_shards = pool_shard_count(&c),
                              .limit_bytes = pool_limit_bytes(s, p->id),
                              .may_evict = pool_may_evict(s, p->id)};

    add_replies(p, &c);
    if (p->has_scores && plan.limit_bytes > 0) {
        if (!IS_MUTANT(s->config.mutant, evict_one_shard))
            evict_pool_replace_missing_evictors(s, &c);
        evict_pool_add_scores(s, &c, b->n_samplings++);
    }
    if (IS_MUTANT(s->config.mutant, evict_ignores_scores)) erase_scores(&c);
    if (plan.limit_bytes > 0 && plan.n_shards > 0) evict_plan_compute(&plan);
    const bool must_wait = apply_plan(s, p, &plan);
    const bool lacked_scores = plan.has_excess_left && plan.may_evict && plan.n_shards > 1 &&
                               !p->has_scores && plan.total_bytes != p->total_bytes;
    p->is_settled = !must_wait && !plan.is_evicting && plan.total_bytes == p->total_bytes;
    p->total_bytes = plan.total_bytes;
    release_round(s, p);
    if (lacked_scores || (plan.is_evicting && (must_wait || plan.has_excess_left)))
        schedule_round(s, p);
    buf_free(&c.shards);
}

void evict_balance_run(struct server *s, struct evict_balance *b)
{
    b->wake_at.ns = 0;
    for (struct evict_pool *p = b->pools; p != NULL; p = p->next) {
        if (p->timeout_at.ns == 0 && p->due_at.ns != 0 && s->now.ns >= p->due_at.ns)
            begin_round(s, p);
        if (p->timeout_at.ns != 0 && is_round_complete(s, p)) end_round(s, b, p);
        if (p->gather != NULL)
            wake_by(b, (struct instant){s->now.ns + GATHER_POLL_MS * NS_PER_MS});
        else
            wake_by(b, p->timeout_at.ns != 0 ? p->timeout_at : p->due_at);
    }
}

/* ---- messages ---- */

static void reply_with_summaries(struct server *s, struct server_id to, struct evict_message m)
{
    struct pool_contents c = evict_pool_list(s, m.pool);
    struct buf rows = buf_new(s->mem);

    if (m.kind == EVICT_GET_SCORES)
        evict_pool_add_scores(s, &c, s->lifecycle->evict_balance.n_samplings++);
    for (size_t i = 0; i < pool_shard_count(&c); i++)
        if (pool_shards(&c)[i].has_summary)
            evict_message_put_summary(&rows, &pool_shards(&c)[i].summary);
    m.kind = EVICT_SUMMARIES;
    (void)send_message(s, to, &m, buf_bytes(&rows));
    buf_free(&rows);
    buf_free(&c.shards);
}

static void receive_summaries(struct server *s, struct server_id from, struct evict_message m)
{
    struct evict_balance *b = &s->lifecycle->evict_balance;
    struct evict_pool *p = find_pool(b, m.pool);
    struct pool_peer *peer = p != NULL ? find_peer(p, from) : NULL;

    if (peer == NULL || peer->status == PEER_UNASKED) return;
    const bool is_current = p->timeout_at.ns != 0 && m.round == p->began_at.ns;
    if (is_current || peer->status == PEER_LATE) peer->status = PEER_UNASKED;
    if (!is_current) return;
    buf_put_u32(&p->summaries, from.v);
    buf_put_blob(&p->summaries, (struct bytes){m.rows.at, cursor_remaining(&m.rows)});
    wake_by(b, s->now);
}

bool evict_balance_receive(struct server *s, const struct peer_message *message)
{
    struct evict_message m;
    struct evict_order order;

    if (!evict_message_decode(message->body, &m)) return false;
    if (m.kind == EVICT_SUMMARIES)
        receive_summaries(s, message->from, m);
    else if (m.kind != EVICT_ORDERS)
        reply_with_summaries(s, message->from, m);
    while (m.kind == EVICT_ORDERS && evict_message_next_order(&m.rows, &order))
        accept_order(s, &order);
    return true;
}

/* ---- the list of pools ---- */

static void remove_pool(struct server *s, struct evict_pool **link)
{
    struct evict_pool *p = *link;

    *link = p->next;
    release_round(s, p);
    buf_free(&p->peers);
    mem_free(s->mem, p, sizeof *p);
}

/* Makes *link the pool with this id, and schedules its periodic round. Removes the pools with lower
 * ids. Returns the next link. */
static struct evict_pool **keep_pool(struct server *s, struct evict_pool **link, uint32_t id)
{
    while (*link != NULL && (*link)->id < id)
        remove_pool(s, link);
    if (*link == NULL || (*link)->id != id) {
        struct evict_pool *added = mem_alloc(s->mem, sizeof *added);
        *added = (struct evict_pool){
            .id = id, .peers = buf_new(s->mem), .summaries = buf_new(s->mem), .next = *link};
        *link = added;
    }
    struct evict_pool *p = *link;
    if (p->timeout_at.ns != 0)
        wake_by(&s->lifecycle->evict_balance, s->now); /* An awaited server may be disconnected. */
    else if (!p->is_settled || p->inputs_sum != sum_inputs(s) ||
             s->now.ns >= p->began_at.ns + IDLE_ROUND_MS * NS_PER_MS)
        schedule_round(s, p);
    return &p->next;
}

void evict_balance_on_sweep(struct server *s, struct evict_balance *b)
{
    struct evict_pool **link = &b->pools;
    bool has_server_pool = false;
    uint32_t id;

    for (uint32_t i = 0; i < s->meta.n_keyspaces; i++) {
        const struct meta_keyspace *k = s->meta.keyspaces[i];
        if (!evict_pool_of_keyspace(k, &id)) continue;
        if (id == EVICT_POOL_SERVER)
            has_server_pool = true;
        else if (k->policy.shards > 1)
            link = keep_pool(s, link, id);
    }
    if (has_server_pool) link = keep_pool(s, link, EVICT_POOL_SERVER);
    while (*link != NULL)
        remove_pool(s, link);
}

void evict_balance_request_round(struct server *s, struct group_id group)
{
    const struct meta_keyspace *k = keyspace_of_group(&s->meta, group);
    uint32_t id;

    if (k == NULL || !evict_pool_of_keyspace(k, &id)) return;
    struct evict_pool *p = find_pool(&s->lifecycle->evict_balance, id);
    if (p != NULL) schedule_round(s, p);
}

void evict_balance_free(struct server *s, struct evict_balance *b)
{
    while (b->pools != NULL)
        remove_pool(s, &b->pools);
}

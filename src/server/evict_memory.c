/* SPDX-License-Identifier: Apache-2.0 */
/* Computes the limits that follow from --memory. evict_memory.h defines the terms. */
#include "server/evict_memory.h"

#include "meta/record.h"
#include "shard/evict/access.h"
#include "shard/evict/history.h"
#include "shard/evict/limit.h"
#include "shard/evict/score.h"

enum {
    /* The limits are computed at this interval even if nothing was written, because a
     * snapshot also changes a replica's size. */
    RECOMPUTE_INTERVAL_MS = 1000,
    /* Startup delay before checking --maxmemory-policy, so that the cluster metadata is current. */
    POLICY_CHECK_DELAY_MS = 3000,
};

/* A local replica of a keyspace with an eviction policy. */
struct evicting_replica {
    struct group_state *gs;
    bool in_pool;
    /* The number of local replicas of the same keyspace, including this replica. */
    uint32_t n_local_replicas;
    uint64_t data_bytes, keyspace_bytes; /* The size of this replica, and of all those replicas. */
};

struct evicting_list {
    struct evicting_replica *at;
    size_t n;
};

/* Appends a struct evicting_replica for each local replica of the keyspace. */
static void collect_evicting_replicas(struct server *s, const struct meta_keyspace *k,
                                      struct buf *out)
{
    const bool in_pool = k->policy.maxmemory_bytes == 0 && !k->policy.mirror;
    const size_t first = out->len / sizeof(struct evicting_replica);
    const struct meta_shard *shard;
    uint64_t bytes = 0;
    uint32_t n = 0;

    for (uint32_t i = 0; (shard = meta_keyspace_shard_at(&s->meta, k->id, i)) != NULL; i++) {
        struct group_state *gs = server_group_state_find(s, shard->group);
        if (group_state_replica(gs) == NULL) continue;
        const struct evicting_replica e = {.gs = gs,
                                           .in_pool = in_pool,
                                           .data_bytes = in_pool ? shard_data_size(gs->shard).bytes
                                                                 : 0};
        buf_put(out, &e, sizeof e);
        shard_update_score_clock(gs->shard, s->now);
        bytes += e.data_bytes;
        n++;
    }
    for (uint32_t i = 0; i < n; i++) {
        struct evicting_replica *e = (struct evicting_replica *)(void *)out->at + first + i;
        e->n_local_replicas = n;
        e->keyspace_bytes = bytes;
    }
}

uint64_t evict_memory_data_limit(const struct server *s)
{
    const uint64_t percent = s->config.limits.evict_percent;

    return s->mem->limit / 100 * percent + (s->mem->limit % 100 * percent + 99) / 100;
}

/* Returns the limit to report for a keyspace of size `own` in a pool of size `total`: the size that
 * the keyspace can reach without any eviction, but at least an equal share of the pool. */
static uint64_t compute_reported_limit(uint64_t limit, uint64_t total, uint64_t own,
                                       uint64_t n_keyspaces)
{
    check(n_keyspaces > 0);
    const uint64_t equal_share = (limit + n_keyspaces - 1) / n_keyspaces;
    const uint64_t reachable = total <= limit
                                   ? own + (limit - total)
                                   : (uint64_t)((double)own / (double)total * (double)limit);

    return reachable > equal_share ? reachable : equal_share;
}

static void set_data_limits(struct server *s, struct evicting_list all)
{
    const uint64_t limit = evict_memory_data_limit(s);
    uint64_t total = 0, n_keyspaces = 0;

    for (size_t i = 0; i < all.n; i += all.at[i].n_local_replicas) {
        total += all.at[i].keyspace_bytes;
        n_keyspaces += all.at[i].in_pool;
    }
    for (size_t i = 0; i < all.n; i++) {
        const struct evicting_replica *e = &all.at[i];
        if (!e->in_pool) {
            /* A mirror reports the limit that will apply after its promotion. */
            shard_set_evict_share(e->gs->shard, 0, limit / e->n_local_replicas);
            continue;
        }
        const uint64_t old = shard_data_limit(e->gs->shard);
        const uint64_t reported = compute_reported_limit(limit, total, e->keyspace_bytes,
                                                         n_keyspaces);
        shard_set_evict_share(e->gs->shard, limit,
                              (reported + e->n_local_replicas - 1) / e->n_local_replicas);
        /* Start eviction, or retry the writes that wait for it. */
        if (limit != old && group_state_is_leader(e->gs)) group_state_schedule_retry(s, e->gs);
    }
}

/* Limits each replica's LRU/LFU access history in proportion to the replica's number of keys, and
 * shrinks the histories that are too large. Returns true if a history has shrunk. */
static bool limit_access_histories(const struct server *s, struct evicting_list all)
{
    const uint64_t keys_max = s->mem->limit / 4 / HISTORY_BYTES_PER_KEY;
    uint64_t total = 0;
    bool has_shrunk = false;

    for (size_t i = 0; i < all.n; i++)
        if (shard_access_history(all.at[i].gs->shard) != NULL)
            total += store_key_count(shard_store(all.at[i].gs->shard));
    for (size_t i = 0; i < all.n; i++) {
        struct access_history *h = shard_access_history(all.at[i].gs->shard);
        const uint64_t keys = store_key_count(shard_store(all.at[i].gs->shard));
        if (h == NULL) continue;
        history_set_keys_max(h, s->mem->limit == 0 || total <= keys_max
                                    ? UINT64_MAX
                                    : (uint64_t)((double)keys / (double)total * (double)keys_max));
        has_shrunk |= history_advance(h, keys, s->now);
    }
    return has_shrunk;
}

/* Logs a warning if --maxmemory-policy was given but has no effect. */
static void warn_if_policy_ignored(struct server *s, struct evict_memory *m)
{
    const struct meta_keyspace *k = meta_keyspace(&s->meta, KEYSPACE_DEFAULT);
    const enum evict_policy configured = s->config.limits.evict_policy;

    if (k == NULL || s->phase != PHASE_RUNNING ||
        s->now.ns < s->started.ns + POLICY_CHECK_DELAY_MS * NS_PER_MS)
        return;
    m->has_compared_policy = true;
    if (configured == EVICT_NONE || configured == k->policy.evict) return;
    server_log(s, LOG_WARNING,
               "ignored the setting maxmemory-policy %s: it applies only when a cluster is "
               "created, and this cluster uses %s; change that with CONFIG SET",
               policy_evict_redis_name(configured), policy_evict_redis_name(k->policy.evict));
}

void evict_memory_on_sweep(struct server *s, struct evict_memory *m)
{
    const uint64_t inputs = s->work.applied + s->meta.version + evict_memory_data_limit(s);
    struct buf found = buf_new(s->mem);

    if (!m->has_compared_policy) warn_if_policy_ignored(s, m);
    if (inputs == m->inputs_sum &&
        s->now.ns < m->computed_at.ns + RECOMPUTE_INTERVAL_MS * NS_PER_MS)
        return;
    m->inputs_sum = inputs;
    m->computed_at = s->now;
    for (uint32_t i = 0; i < s->meta.n_keyspaces; i++)
        if (s->meta.keyspaces[i]->policy.evict != EVICT_NONE)
            collect_evicting_replicas(s, s->meta.keyspaces[i], &found);
    const struct evicting_list all = {(void *)found.at, found.len / sizeof *all.at};
    set_data_limits(s, all);
    if (limit_access_histories(s, all)) m->computed_at.ns = 0;
    buf_free(&found);
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Lists and summarizes the shards of a pool. See evict_pool.h. */
#include "server/evict_pool.h"

#include "meta/record.h"
#include "shard/evict/evictor.h"
#include "shard/evict/limit.h"
#include "shard/evict/orders.h"

enum { SAMPLES_PER_CALL = 32 };

bool evict_pool_of_keyspace(const struct meta_keyspace *k, uint32_t *pool)
{
    *pool = k->policy.maxmemory_bytes > 0 ? k->id : EVICT_POOL_SERVER;
    return policy_has_memory_options(&k->policy) && !k->policy.mirror;
}

static void list_keyspace(struct server *s, uint32_t keyspace, uint32_t pool,
                          struct pool_contents *c)
{
    const struct meta_shard *shard;

    for (uint32_t i = 0; (shard = meta_keyspace_shard_at(&s->meta, keyspace, i)) != NULL; i++) {
        struct shard *replica = server_find_replica(s, shard->group);
        struct pool_shard entry = {.summary.group = shard->group};
        if (replica == NULL && pool == EVICT_POOL_SERVER) continue;
        if (replica == NULL) {
            c->has_remote_shard = true;
        } else if (shard_summarize_size(replica, s->now, &entry.summary)) {
            entry.accepts_writes = entry.has_summary = true;
            entry.evictor = s->identity.server;
        } else {
            const struct shard_size size = shard_data_size(replica);
            entry.summary.bytes = size.bytes;
            entry.accepts_writes = size.is_complete &&
                                   shard_has_capability(replica, CAPABILITY_MERGES_WRITES);
        }
        c->accepts_writes |= entry.accepts_writes;
        c->bytes += entry.summary.bytes;
        buf_put(&c->shards, &entry, sizeof entry);
    }
}

/* Returns whether `default` still has copies of the keys that keyspace `k` has adopted, and those
 * copies count toward the server's pool. */
static bool is_counted_in_default(const struct meta *m, const struct meta_keyspace *k)
{
    uint32_t pool;

    return m->reshard.phase == RESHARD_CLEANING && m->reshard.kind == RESHARD_ADOPT &&
           m->reshard.keyspace == k->id && k->policy.maxmemory_bytes == 0 &&
           evict_pool_of_keyspace(meta_keyspace(m, KEYSPACE_DEFAULT), &pool) &&
           pool == EVICT_POOL_SERVER;
}

struct pool_contents evict_pool_list(struct server *s, uint32_t pool)
{
    struct pool_contents c = {.shards = buf_new(s->mem)};
    uint32_t id;

    for (uint32_t i = 0; i < s->meta.n_keyspaces; i++)
        if (evict_pool_of_keyspace(s->meta.keyspaces[i], &id) && id == pool &&
            !is_counted_in_default(&s->meta, s->meta.keyspaces[i]))
            list_keyspace(s, s->meta.keyspaces[i]->id, pool, &c);
    return c;
}

void evict_pool_replace_missing_evictors(struct server *s, struct pool_contents *c)
{
    struct pool_shard *const shards = pool_shards(c);
    const size_t n = pool_shard_count(c);
    bool has_evictor = false;

    for (size_t i = 0; i < n; i++)
        has_evictor |= shards[i].has_summary;
    for (size_t i = 0; i < n && has_evictor; i++) {
        struct pool_shard *at = &shards[i];
        if (at->has_summary || !at->accepts_writes) continue;
        struct shard *replica = server_find_replica(s, at->summary.group);
        shard_take_over_eviction(replica, s->now);
        at->has_summary = shard_summarize_size(replica, s->now, &at->summary);
        at->evictor = s->identity.server;
    }
}

void evict_pool_add_scores(struct server *s, struct pool_contents *c, uint32_t turn)
{
    const size_t n = pool_shard_count(c);
    uint32_t samples_left = SAMPLES_PER_CALL;

    for (size_t i = 0; i < n; i++) {
        struct pool_shard *at = &pool_shards(c)[((size_t)turn * SAMPLES_PER_CALL + i) % n];
        if (at->has_summary && at->evictor.v == s->identity.server.v)
            shard_summarize_scores(server_find_replica(s, at->summary.group), &samples_left,
                                   &at->summary);
    }
}

struct pool_shard *evict_pool_find(const struct pool_contents *c, struct group_id group,
                                   size_t *hint)
{
    const size_t n = pool_shard_count(c);

    for (size_t i = 0; i < n; i++) {
        struct pool_shard *at = &pool_shards(c)[(*hint + i) % n];
        if (at->summary.group.v != group.v) continue;
        *hint = (*hint + i + 1) % n;
        return at;
    }
    return NULL;
}

struct server_id evict_pool_expected_evictor(struct server *s, struct group_id group)
{
    const struct shard *replica = server_find_replica(s, group);

    return replica != NULL ? shard_expected_evictor(replica) : (struct server_id){0};
}

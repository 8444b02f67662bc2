/* SPDX-License-Identifier: Apache-2.0 */
/* The shards of a pool (evict_balance.h), and what this server knows about them by itself. A pool's
 * id is the id of a keyspace with MAXMEMORY, or EVICT_POOL_SERVER. */
#pragma once

#include "context/context.h"
#include "server/evict_plan.h"

/* Returns whether the keyspace belongs to a pool, and sets *pool to the id of that pool. */
bool evict_pool_of_keyspace(const struct meta_keyspace *k, uint32_t *pool);

struct pool_contents {
    struct buf shards;     /* A struct pool_shard for each shard. */
    bool accepts_writes;   /* One of the local replicas accepts writes. */
    bool has_remote_shard; /* This server has no replica of one of the shards. */
    uint64_t bytes;        /* The data size of the local replicas. */
};

/* Lists the shards of a pool, with the sizes of the local replicas and with the summaries of the
 * shards whose evictor this server is. The caller frees `shards`. */
struct pool_contents evict_pool_list(struct server *s, uint32_t pool);

static inline struct pool_shard *pool_shards(const struct pool_contents *c)
{
    return (struct pool_shard *)(void *)c->shards.at;
}

static inline size_t pool_shard_count(const struct pool_contents *c)
{
    return c->shards.len / sizeof(struct pool_shard);
}

/* Lets the local MODE multi replicas evict in the shards that have no summary, if any other shard
 * has one (V6 in shard/evict/evictor.h). Adds the summaries of those replicas. */
void evict_pool_replace_missing_evictors(struct server *s, struct pool_contents *c);
/* Adds the scores to the summaries of the local replicas. Only some shards may take a new sample in
 * one call, so that the call is short. `turn` chooses them, and differs for each call. */
void evict_pool_add_scores(struct server *s, struct pool_contents *c, uint32_t turn);
/* Returns a shard of the pool, or NULL. The search begins at index *hint, which it advances, so a
 * series of searches in the order of the list is fast. */
struct pool_shard *evict_pool_find(const struct pool_contents *c, struct group_id group,
                                   size_t *hint);
/* Returns the server that is probably the shard's evictor, or 0 if that is unknown. */
struct server_id evict_pool_expected_evictor(struct server *s, struct group_id group);

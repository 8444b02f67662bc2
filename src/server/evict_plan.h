/* SPDX-License-Identifier: Apache-2.0 */
/* Decides which shards of a pool (evict_balance.h) evict how much, and how much each may grow.
 *
 * The pool's excess is taken from the keys with the highest scores in any shard. Shards with equal
 * scores contribute in proportion to their sizes. If the pool has policies whose scores are not
 * comparable, the largest group of comparable shards evicts.
 *
 * A shard without a summary cannot be ordered to evict, because it is unreachable, has no leader or
 * runs an older version. Such a shard counts with at most an equal share of the limit, so that the
 * other shards keep their shares. */
#pragma once

#include "wire/evict_message.h"

struct pool_shard {
    /* Without `has_summary`, only summary.group and summary.bytes are set. */
    struct evict_summary summary;
    bool has_summary;
    struct server_id evictor; /* The server that sent the summary. */
    /* The local replica needs an allowance. It is the evictor, or any replica of MODE multi. */
    bool accepts_writes;
    /* The results: the bytes to evict, and the data size up to which writes are accepted. */
    uint64_t evict_bytes, allowance_bytes;
};

struct evict_plan {
    struct pool_shard *shards;
    size_t n_shards;
    uint64_t limit_bytes;
    bool may_evict; /* The pool has an eviction policy. */
    /* The results follow. */
    uint64_t total_bytes; /* The pool's data size. */
    int64_t score_min;    /* Keys with a lower score must stay. */
    bool is_evicting;     /* The plan has orders, or earlier orders are pending. */
    bool has_excess_left; /* The pool will exceed its limit even after those orders. */
    bool is_full;         /* The pool exceeds its limit, and none of its keys can be evicted. */
};

/* Sets the results in `plan` and in its shards. */
void evict_plan_compute(struct evict_plan *plan);

/* SPDX-License-Identifier: Apache-2.0 */
/* Divides --memory among the replicas that evict.
 *
 * The "pool" is three quarters of --memory. It limits the data of all local replicas whose
 * keyspace has an eviction policy but no MAXMEMORY. These replicas get one common limit: the
 * highest at which their total fits into the pool. So nothing is evicted while the pool has
 * free space, and then only the largest shards evict. No shard's limit is below an equal
 * share.
 *
 * The access histories of all local replicas may use a quarter of --memory. */
#pragma once

#include "context/context.h"

struct evict_memory {
    /* When the limits were last computed. They are computed again when `inputs_sum`, the sum of the
     * applied work, the metadata version and the memory limit, changes. */
    struct instant computed_at;
    uint64_t inputs_sum;
    bool has_compared_policy; /* The check for an ignored --maxmemory-policy has run. */
};

/* Recomputes the replicas' eviction limits. Call this every 100 ms. */
void evict_memory_on_sweep(struct server *s, struct evict_memory *m);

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
    /* When the limits were last computed, and a sum of the inputs at that time. */
    struct instant computed_at;
    uint64_t inputs_sum;
    bool has_compared_policy; /* --maxmemory-policy was compared with the cluster's. */
};

/* Updates the limits. Call this in each sweep. */
void evict_memory_on_sweep(struct server *s, struct evict_memory *m);

/* SPDX-License-Identifier: Apache-2.0 */
/* Derives from --memory the limits of the replicas that evict.
 *
 * The setting maxmemory-data-percent limits the data of all local replicas whose keyspace has an
 * eviction policy but no MAXMEMORY. These replicas form a pool (evict_balance.h).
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

/* Returns the limit of the pool, or 0 if there is none. */
uint64_t evict_memory_data_limit(const struct server *s);
/* Recomputes the replicas' eviction limits. Call this every 100 ms. */
void evict_memory_on_sweep(struct server *s, struct evict_memory *m);

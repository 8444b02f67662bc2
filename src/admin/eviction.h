/* SPDX-License-Identifier: Apache-2.0 */
/* Reports the data size, limit and evictions of a keyspace with MAXMEMORY or EVICT. The
 * values are sums over the cluster, and come from the servers' reports on their replicas. */
#pragma once

#include "route/stats/report.h"

struct keyspace_usage {
    /* The sums over the shards. A limit of 0 means unlimited. */
    uint64_t data_bytes, limit_bytes;
    bool is_known;         /* Every shard has a reachable replica. */
    uint64_t evicted_keys; /* Keys that the reachable servers evicted since they started. */
};

/* Returns the usage of a keyspace from the reports in `g`. */
struct keyspace_usage keyspace_usage_from_reports(const struct server *s, const struct gather *g,
                                                  uint32_t keyspace);
/* Starts KEYSPACE INFO and returns true if the keyspace has MAXMEMORY, EVICT or MIRROR yes. */
bool keyspace_info_start_with_usage(struct server *s, struct client_ctx *c, struct bytes name);
/* Returns the current value of maxmemory-policy. */
enum evict_policy admin_maxmemory_policy(const struct server *s);

struct connection_limit {
    uint64_t bytes; /* The MAXMEMORY option, or else --memory. */
    enum evict_policy policy;
};
/* Returns what INFO and CONFIG GET report to client `c` as maxmemory and maxmemory-policy: the
 * values of the database that the client has selected. `c` may be NULL. */
struct connection_limit admin_connection_limit(const struct server *s, const struct client_ctx *c);

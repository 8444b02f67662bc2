/* SPDX-License-Identifier: Apache-2.0 */
/* Reports the data size, limit and evictions of a keyspace with MAXMEMORY or EVICT. The
 * values are sums over the cluster, and come from the servers' reports on their replicas. */
#pragma once

#include "route/stats/report.h"

/* Writes the reply to KEYSPACE INFO for `k`, which is NULL if the keyspace has been dropped. */
void keyspace_info_reply_from_reports(struct server *s, const struct gather *g,
                                      const struct meta_keyspace *k, struct viewer viewer,
                                      struct reply *r);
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

/* SPDX-License-Identifier: Apache-2.0 */
/* Assesses whether this server can serve writes, for /readyz and the health metrics.
 *
 * KEYSPACE HEALTH (health.h) asks every server and waits for the replies. A readiness
 * probe cannot wait, and must describe the server that it probes. So this assessment uses
 * only local knowledge: the local replicas, the connections to other servers, and the
 * signals that those servers send about their disks, clocks and links. Servers on the two
 * sides of a partition therefore report different results.
 *
 * An election is not an outage. Requests wait for the new leader, and a load balancer
 * would remove every server at the same moment. A shard without a leader therefore counts
 * as writable for five election timeouts, if enough voters respond to elect a leader.
 *
 * A server without a replica of a shard does not see the shard's elections. That server
 * assumes that the shard has a leader whenever enough voters respond. */
#pragma once

#include "context/context.h"

struct availability {
    /* A string literal that says why writes fail, or NULL if a write to any key of the keyspace
     * would succeed through this server. */
    const char *reason;
    /* Number of further servers, whichever they are, that can fail while writes continue.
     * -1 if the keyspace's options or the size of the cluster allow no failure, or if the
     * keyspace is being created or dropped. */
    int32_t failures_tolerated;
    /* Number of shards without a leader. MODE multi and MODE paxos have no leader, so
     * their shards count if too few replicas respond to serve requests. */
    uint32_t shards_leaderless;
    /* The age of the data in the most outdated replica on this server. 0 if all replicas
     * are up to date, and in MODE paxos, where every read consults a majority. */
    uint64_t replica_lag_ms;
};

/* Returns the availability of keyspace `k`, or of the meta shard if `k` is NULL. The cost
 * is proportional to the number of shards. If the result depends on a leader that this
 * server does not know, the function asks for that leader, and a later call uses the
 * reply. */
struct availability availability_assess_keyspace(struct server *s, const struct meta_keyspace *k);
/* Returns NULL if clients should use this server. Otherwise returns the reason:
 * "starting", "stopping", "no quorum", "corrupt log", or what a server without a cluster waits
 * for. */
const char *availability_not_ready_reason(struct server *s);

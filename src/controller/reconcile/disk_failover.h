/* SPDX-License-Identifier: Apache-2.0 */
/* Moves leadership and clients away from a server whose disk is full or hangs
 * (route/backpressure/disk_health.h).
 *
 * A disk's "rank" is 0 if the disk works, 1 if it accepts only deletes or has just recovered,
 * and 2 if it accepts nothing or its server is unreachable. A shard's "quorum rank" is the
 * best rank that enough voters for a quorum reach.
 *
 *  D1  A leader whose rank is worse than the quorum rank transfers leadership to a voter that
 *      has the quorum rank. Each transfer improves the rank, so leadership does not circulate
 *      when all disks are full. Only voters qualify, which respects FAILOVER manual and REGIONS.
 *  D2  In MODE multi and MODE paxos, such a replica is withheld if the quorum rank is 0. It
 *      then refuses forwarded requests, and its server's clients use another replica.
 *  D3  Leader balancing chooses only servers of rank 0. Other servers campaign late
 *      (raft_settings.is_unfit).
 *  D4  If a quorum needs a full disk, every replica refuses growing writes. Replicating those
 *      writes would use up the space that deletes need. */
#pragma once

#include "route/route.h"

/* Updates this server's disk state, and applies the rules to all shards if that is due. */
void disk_failover_update(struct server *s);
/* Returns whether server `id` has a worse disk than a quorum of the shard, and should
 * therefore not become its leader. */
bool disk_failover_should_not_lead(const struct server *s, const struct group_state *gs,
                                   struct server_id id);
/* Implements raft_settings.is_unfit. `server` is the struct server. */
bool disk_failover_is_disk_failing(const void *server, struct server_id id);
/* Returns whether the local MODE multi replica may accept the writes of other replicas. */
bool disk_failover_accepts_writes(const struct group_state *gs);

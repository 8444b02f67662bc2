/* SPDX-License-Identifier: Apache-2.0 */
/* Workloads (workload.h) that check the detection of hung servers (peer/hang.h). They inject their
 * own faults, one at a time, because the rules need a cluster that is otherwise healthy.
 *
 * workload_hung_leaders pauses or isolates one server for two seconds, while a client at each
 * server writes to the keyspace "own". The meta shard is idle, and so are others at times.
 *
 *    HA1  Within 500 ms, each shard that the server led has another leader that is ready. A shard
 *         with a lease or with ACK async is exempt, and so is a server with a recent long gap.
 *    HA2  The client of each other server, with or without a replica, has a write acknowledged
 *         within 500 ms, unless "own" is exempt.
 *    HA3  A shard with ACK async gets no other leader before its election timeout, and a shard
 *         with a lease none before the lease ends.
 *
 * workload_short_stalls blocks event loops, pauses processes and cuts single links, each time for
 * less than the election timeout.
 *
 *    HA4  No term changes. */
#pragma once

#include "sim/workloads/workload.h"

extern const struct workload workload_hung_leaders; /* Checks HA1 to HA3. */
extern const struct workload workload_short_stalls; /* Checks HA4. */

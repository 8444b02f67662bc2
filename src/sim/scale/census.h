/* SPDX-License-Identifier: Apache-2.0 */
/* Inspects all replicas of a large cluster. The checkers of checks.h do that after each event loop
 * iteration, which is too slow for thousands of shards.
 *
 * A shard is "writable" if a running server is its leader and has committed in its term. The
 * cluster is "healthy" if all running servers are ready and connected to each other, and every
 * shard is writable and settled, with all its voters running and caught up.
 *
 *   SC1  A shard has at most one leader in its newest term.
 *   SC2  The voters of a shard are in different zones, and hold the same data. */
#pragma once

#include "sim/world/world.h"

/* Returns the number of shards that are not writable. Fails the run if a shard has two leaders in
 * its newest term (rule SC1). */
uint32_t census_count_unwritable_shards(struct world *w);
/* Returns NULL if the cluster is healthy, or else the reason why it is not. */
const char *census_find_problem(struct world *w);
/* Returns whether every replica is idle, and the planner has nothing left to do. */
bool census_is_cluster_idle(struct world *w);
/* Returns the machine of the meta leader, or NULL. */
struct machine *census_meta_leader(struct world *w);
/* Checks that each shard's voters are in different zones and hold the same data (rule SC2), and
 * checks the servers' own invariants. The cluster must be healthy. */
void census_verify_replicas(struct world *w);

/* SPDX-License-Identifier: Apache-2.0 */
/* The part of `sennit status` that shows which region failures each keyspace survives.
 * The data comes from the field "regions" of KEYSPACE HEALTH, which is empty in a cluster
 * without regions. */
#pragma once

#include "cli/status/cluster_snapshot.h"

/* Adds the problems that concern regions: missing replicas, replicas that have not left
 * an unlisted region yet, and a region whose loss would prevent a forced failover. */
void add_region_problems(struct cluster_snapshot *snap);
/* Prints an empty line and the table of region failures, if the cluster has regions. */
void region_table_print(FILE *out, const struct cluster_snapshot *snap, bool coloured);

/* SPDX-License-Identifier: Apache-2.0 */
/* The table of `sennit status` for the keyspaces that mirror another cluster. */
#pragma once

#include "admin/health/headline.h"
#include "cli/status/cluster_snapshot.h"

/* Prints the table, or nothing if no keyspace is such a mirror. */
void mirror_table_print(FILE *out, const struct cluster_snapshot *snap, bool coloured);
/* Adds a problem for each mirror that has stopped. */
void mirror_status_add_problems(struct cluster_snapshot *snap);
/* Adds the mirrors that have stopped to `facts`. */
void mirror_status_add_failed_jobs(const struct cluster_snapshot *snap,
                                   struct headline_facts *facts);

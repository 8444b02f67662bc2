/* SPDX-License-Identifier: Apache-2.0 */
/* The table of `sennit status` for the keyspaces that mirror another cluster. */
#pragma once

#include "cli/status/cluster_snapshot.h"

/* Prints the table, or nothing if no keyspace is such a mirror. */
void mirror_table_print(FILE *out, const struct cluster_snapshot *snap, bool coloured);
/* Adds the mirrors to the facts of the diagnosis. */
void mirror_status_add_jobs(struct cluster_snapshot *snap);

/* SPDX-License-Identifier: Apache-2.0 */
/* Prints the tables of servers, keyspaces and replicas of `sennit status`. */
#pragma once

#include "cli/status/cluster_snapshot.h"

/* `before` is the previous snapshot, from which rates are computed. It may be empty. */
void server_table_print(struct screen *screen, const struct cluster_snapshot *snap,
                        const struct cluster_snapshot *before);
void keyspace_table_print(struct screen *screen, const struct cluster_snapshot *snap);
void replica_table_print(struct screen *screen, const struct cluster_snapshot *snap);
/* Returns whether a MODE multi replica serves old data, because it lags or is partitioned. */
bool has_notable_backlog(const struct cluster_snapshot *snap);

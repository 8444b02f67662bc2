/* SPDX-License-Identifier: Apache-2.0 */
/* A client that takes consistent backups of all shards with BACKUP HOLD and BACKUP FIX.
 * The client has a connection to each server.
 *
 *   B4  A cross-shard transaction is in the backups of all its shards or of none.
 *       Every transaction acknowledged before BACKUP HOLD is in the backup.
 *       cross_shard_check.c checks this rule.
 *   B5  A backup succeeds in the quiet period after the faults.
 *   B6  No key is in the backups of two shards, not even while an ADOPT moves the key. */
#pragma once

#include "sim/world/world.h"

/* Creates the client. Returns NULL unless the plan has PLAN_BACKUPS and
 * PLAN_CROSS_SHARD. */
struct cluster_backup_client *cluster_backup_client_new(struct world *w);
/* Starts the client, if the plan uses this workload. */
void cluster_backup_client_begin(struct world *w);
/* Makes the client take one last backup, which must succeed. */
void cluster_backup_client_finish(struct world *w);
/* Returns whether the last backup has succeeded. */
bool cluster_backup_client_finished(struct world *w);

/* SPDX-License-Identifier: Apache-2.0 */
/* A client that repeatedly backs up one shard from the leader, with BACKUP BEGIN and
 * BACKUP NEXT.
 *
 *   B2  A complete backup equals a read of every key of the shard at one time between BACKUP
 *       BEGIN and its reply. Each history stays linearizable with that read
 *       (basic_clients_check_histories()), and no transaction is only partly in the backup.
 *   B3  A backup succeeds in the quiet period after the faults. */
#pragma once

#include "sim/world/world.h"

/* Creates the client. Returns NULL unless the plan has PLAN_BACKUPS without
 * PLAN_CROSS_SHARD. */
struct shard_backup_client *shard_backup_client_new(struct world *w);
/* Starts the client, if the plan uses this workload. */
void shard_backup_client_begin(struct world *w);
/* Makes the client take one last backup. */
void shard_backup_client_finish(struct world *w);
/* Returns whether the last backup has succeeded. */
bool shard_backup_client_finished(struct world *w);

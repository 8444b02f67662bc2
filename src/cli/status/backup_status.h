/* SPDX-License-Identifier: Apache-2.0 */
/* Shows the registered continuous backups and standbys in `sennit status`. */
#pragma once

#include <stdio.h>

#include "cli/status/cluster_snapshot.h"

/* Adds a problem if BACKUP LIST has failed. */
void backup_status_check_list(struct cluster_snapshot *snap);
/* Prints one row for each job, or nothing if none is registered. */
void backup_table_print(FILE *out, const struct cluster_snapshot *snap, bool coloured);
/* Appends the field "backups", in the format of /api/status. */
void backup_status_add_json(struct buf *doc, const struct cluster_snapshot *snap);
/* Sends BACKUP LIST if a server's INFO counts a registered job. Without such a job, the user needs
 * no permission for that command. */
void backup_status_fetch(struct cluster_snapshot *snap, struct cluster_link *link);
/* Adds the jobs to the facts of the diagnosis. */
void backup_status_add_jobs(struct cluster_snapshot *snap);

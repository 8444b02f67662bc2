/* SPDX-License-Identifier: Apache-2.0 */
/* Shows the registered continuous backups and standbys in `sennit status`. */
#pragma once

#include <stdio.h>

#include "admin/health/headline.h"
#include "cli/status/cluster_snapshot.h"

/* Adds a problem for each job that is stopped or failing, and for each server whose retained log is
 * near its limit. */
void backup_status_add_problems(struct cluster_snapshot *snap);
/* Prints one row for each job, or nothing if none is registered. */
void backup_table_print(FILE *out, const struct cluster_snapshot *snap, bool coloured);
/* Appends the field "backups", in the format of /api/status. */
void backup_status_add_json(struct buf *doc, const struct cluster_snapshot *snap);
/* Sends BACKUP LIST if a server's INFO counts a registered job. Without such a job, the user needs
 * no permission for that command. */
void backup_status_fetch(struct cluster_snapshot *snap, struct cluster_link *link);
/* Adds the jobs that have stopped or are failing to `facts`. */
void backup_status_add_failed_jobs(const struct cluster_snapshot *snap,
                                   struct headline_facts *facts);

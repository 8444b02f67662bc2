/* SPDX-License-Identifier: Apache-2.0 */
/* Retains this server's write-ahead log for the registered backups and standbys ("jobs"), as a
 * replication slot does in PostgreSQL.
 *
 * All shards share the log, so one time suffices: the log is kept from the oldest time that a job
 * has reported, minus a margin. Writers never wait for a job. Beyond the limit in bytes, the oldest
 * segments are dropped, and the job needs a new snapshot.
 *
 *    registrations.h    the jobs and their reports
 *    cluster_job.h      the jobs that the cluster runs itself
 *    former_replica.h   the log of a replica that has moved to another server */
#pragma once

#include "controller/retention/state.h"

/* Allocates the state and registers the handler for MESSAGE_RETENTION. */
void retention_init(struct server *s);
void retention_free(struct server *s);
/* Passes the current time and limit to the write-ahead log, if an update is due. The first call
 * must precede the log's first iteration, which may drop segments. */
void retention_on_iteration(struct server *s);

/* SPDX-License-Identifier: Apache-2.0 */
/* Serves XREAD in MODE raft and primary from the replica's log. */
#pragma once

#include "feed/job.h"

/* The step function for XREAD. Passes an id of a snapshot on to feed_snapshot_step(). */
enum feed_step feed_log_step(struct server *s, struct feed_job *job);
/* Takes the entries that the job has requested from the write-ahead log. */
void feed_log_on_wal_read(struct feed_job *job, const struct wal_read_result *done);
/* Frees job->tail, if the job has one. */
void feed_log_free_state(struct server *s, struct feed_job *job);

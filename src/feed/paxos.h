/* SPDX-License-Identifier: Apache-2.0 */
/* Serves XREAD and XINFO STREAM in MODE paxos. The replica builds each entry
 * (shard/paxos/feed_entry.h). This file decides when to build one, and encodes it. */
#pragma once

#include "feed/job.h"

/* The step function for both commands in MODE paxos. */
enum feed_step feed_paxos_step(struct server *s, struct feed_job *job);
/* Passes entries from the write-ahead log to the job, if it is a job of MODE paxos. */
void feed_paxos_on_wal_read(struct feed_job *job, const struct wal_read_result *done);
/* Frees job->paxos, if the job has one. */
void feed_paxos_free_state(struct server *s, struct feed_job *job);

/* SPDX-License-Identifier: Apache-2.0 */
/* Serves XREAD and XINFO STREAM in MODE multi from the local replica. The replica builds each
 * entry (shard/multi/replication/site_feed.h). This file waits until the entry can be built and until its
 * data is on disk. */
#pragma once

#include "feed/job.h"

/* The step function for both commands in MODE multi. */
enum feed_step feed_multi_step(struct server *s, struct feed_job *job);
/* Returns whether the job waits for a sync of the write-ahead log that the replica does not
 * report as progress. */
bool feed_multi_awaits_sync(const struct feed_job *job);
/* Frees job->multi, if the job has one. */
void feed_multi_free_state(struct server *s, struct feed_job *job);

/* SPDX-License-Identifier: Apache-2.0 */
/* Snapshots of the change feed: a checkpoint, encoded as a sequence of chunks.
 *
 * The leader starts a snapshot, and any connection can continue it. From feature level 5, that
 * replica keeps serving the snapshot after a leader change. The replica keeps the last chunk for a
 * reader that repeats its request. A chunk that no reachable replica knows starts a new snapshot.
 *
 * The id of a chunk is 0-n, where n consists of these bits, from the highest:
 *
 *      32   a time in seconds, raised above that of the requested id and of earlier snapshots
 *       8   a hash of the leader's term, so that two leaders never use the same n
 *      24   the chunk's number, from 1
 *
 * The log after the checkpoint is retained during the snapshot. Afterwards the retention
 * follows the reader, until the reader has reached the end of the log.
 *
 * Snapshots take turns. A server reads at most BACKUPS_MAX checkpoints for the full form, and as
 * many for the other forms. Further requests wait or get TRYAGAIN. One consumer may read many
 * shards over a slow link, so the speed of a single snapshot says little. A snapshot therefore ends
 * early only in these cases:
 *
 *  - No snapshot on this server was read for BACKUP_IDLE_MS, or this one for ten times as long.
 *  - The snapshot is slower than BACKUP_RATE_BYTES_S, and the log has grown by wal-keep-max.
 *  - The snapshot keeps a full disk from being freed. */
#pragma once

#include "feed/id.h"
#include "feed/job.h"

/* The step function for XREAD with the id 0-n. */
enum feed_step feed_snapshot_step(struct server *s, struct feed_job *job, uint64_t n);
/* Records that a reader with the cursor `cursor` is getting the entries up to `delivered`. */
void feed_snapshots_advance_retention(struct server *s, const struct feed_job *job,
                                      struct log_index cursor, struct log_index delivered);
/* Ends the snapshots whose readers are too slow, or whose replica is gone. */
void feed_snapshots_sweep(struct server *s);
/* Frees all snapshots at shutdown. */
void feed_snapshots_free(struct server *s);

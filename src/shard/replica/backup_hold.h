/* SPDX-License-Identifier: Apache-2.0 */
/* Makes a backup of several shards consistent: each cross-shard transaction is in the backups of
 * all its shards or in none. A backup "holds" each shard in these steps:
 *
 *     shard_backup_hold()       The shard refuses to prepare new transactions. They must not
 *                               wait here, because they may be prepared in another held shard.
 *     HOLD_DRAINED              No transaction is prepared in this shard any more.
 *                               ── wait until all shards are drained ──
 *     shard_backup_set_index()  The backup will contain at least the current log.
 *     HOLD_FROZEN               The backup's contents are fixed, and transactions resume.
 *     HOLD_WRITTEN              The checkpoint is on disk. shard_backup_take_export() returns it.
 *
 * The protocol keeps this invariant:
 *
 *     H1  A transaction that was committed in one shard when all were drained has finished in
 *         every shard, so it is in every backup. A later transaction is prepared after the
 *         backups are fixed. This is true only on a real leader, so the caller must have a
 *         majority confirm each leader once all shards are drained.
 *
 * Only one backup, identified by `backup_id`, can hold a shard at a time. The hold ends with the
 * leader's term. */
#pragma once

#include "shard/shard.h"
#include "store/readers/export.h"

/* A backup holds a shard for at most this time or this many round trips, whichever is
 * longer. */
enum { HOLD_MS = 5000, HOLD_ROUND_TRIPS = 16 };

enum backup_hold_state {
    HOLD_NONE = 0, /* The backup has not paused this shard's transactions. */
    /* The backup has paused new transactions, but earlier ones are still prepared and
     * await their outcome. */
    HOLD_DRAINING,
    HOLD_DRAINED,
    HOLD_FREEZING,
    HOLD_FROZEN,
    HOLD_WRITTEN,
};

/* Pauses new cross-shard transactions in this shard for the given backup. Returns false if another
 * backup has already done so or this replica is not the leader. */
MUST_USE bool shard_backup_hold(struct shard *s, uint64_t backup_id);
/* Returns how far the backup has progressed in this shard. */
enum backup_hold_state shard_backup_hold_state(const struct shard *s, uint64_t backup_id);
/* Sets the current end of the log as the index that the backup must include. The state must be
 * HOLD_DRAINED. */
void shard_backup_set_index(struct shard *s, uint64_t backup_id);
/* Ends this shard's part in the backup, and returns a reader of the checkpoint. The
 * caller must close the reader. Returns NULL if the shard has no complete checkpoint. */
struct store_export *shard_backup_take_export(struct shard *s, uint64_t backup_id);
/* Cancels the backup in this shard, if it is in progress, so that transactions resume. */
void shard_backup_release(struct shard *s, uint64_t backup_id);

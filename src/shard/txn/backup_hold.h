/* SPDX-License-Identifier: Apache-2.0 */
/* Makes a backup of several shards consistent: each cross-shard transaction is in the
 * backups of all its shards or in none. A backup "holds" each shard in these steps:
 *
 *      shard_hold()   The shard refuses to prepare new transactions. They must not wait
 *                     here, because they may be prepared in another held shard.
 *      HOLD_QUIET     No transaction is prepared in this shard any more.
 *                     ── wait until all shards are quiet ──
 *      shard_fix()    The backup will contain at least the current log.
 *      HOLD_FROZEN    The backup's contents are fixed, and transactions resume.
 *      HOLD_WRITTEN   The checkpoint is on disk; read it with shard_take_copy().
 *
 *  H1  A transaction that was committed in one shard when all were quiet has finished in
 *      every shard, so it is in every backup. A later transaction is prepared after the
 *      backups are fixed. This is true only on a real leader, so the caller must have a
 *      majority confirm each leader once all shards are quiet.
 *
 * Only one backup, identified by the number `by`, can hold a shard at a time. The hold
 * ends with the leader's term. */
#pragma once

#include "shard/shard.h"
#include "store/disk/export.h"

/* A backup holds a shard for at most this time or this many round trips, whichever is
 * longer. */
enum { HOLD_MS = 5000, HOLD_ROUND_TRIPS = 16 };

enum hold_state {
    HOLD_NONE = 0, /* The backup has not paused this shard's transactions. */
    /* The backup has paused new transactions, but earlier ones are still prepared and
     * await their outcome. */
    HOLD_BEGUN,
    HOLD_QUIET,
    HOLD_FIXING,
    HOLD_FROZEN,
    HOLD_WRITTEN,
};

/* Pauses new cross-shard transactions in this shard for the backup with id `by`. Returns
 * false if another backup has already done so or this replica is not the leader. */
MUST_USE bool shard_hold(struct shard *s, uint64_t by);
/* Returns whether a backup has paused new cross-shard transactions in this shard. */
bool shard_holds(const struct shard *s);
/* Returns how far the backup with id `by` has progressed in this shard. */
enum hold_state shard_held(const struct shard *s, uint64_t by);
/* Sets the current end of the log as the index that the backup with id `by` must include.
 * The state must be HOLD_QUIET: new transactions are paused, and none is prepared any
 * more. */
void shard_fix(struct shard *s, uint64_t by);
/* Ends this shard's part in the backup, and returns a reader of the checkpoint. The
 * caller must close the reader. Returns NULL if the shard has no complete checkpoint. */
struct store_export *shard_take_copy(struct shard *s, uint64_t by);
/* Cancels the backup with id `by` in this shard, if it is in progress, so that
 * transactions resume. */
void shard_let_go(struct shard *s, uint64_t by);

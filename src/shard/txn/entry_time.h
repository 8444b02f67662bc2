/* SPDX-License-Identifier: Apache-2.0 */
/* Records in each log entry of a MODE raft or primary shard when the entry was written. The
 * change feed reports these times, and a point-in-time restore selects entries by them.
 *
 * The time is the leader's cluster time (peer/clock.h) after the entry's last command has
 * arrived. Times do not decrease within a shard: a leader never uses a time before that of
 * an entry that it has applied since the start of its process.
 *
 * A cross-shard transaction is acknowledged when all its shards have prepared it, which is
 * before the entries with its effects exist. Such a "resolving" entry therefore also says
 * when and where this shard prepared the transaction.
 *
 * From feature level 4, the entry's metadata (data/effect.h) is:
 *
 *      u48 time; in a resolving entry also u48 time and u64 index of the PREPARE entry
 *
 * From level 5, bit 47 of the first time is set. A u48 commit time and a u48 closed time follow,
 * unless both equal the entry's time. The meta shard's entries have times too.
 *
 * The times are short, so that the entry of a large SET still fits into the buffer of its
 * request. The batches of a resharding have no time. */
#pragma once

#include "shard/commit_clock.h"

/* All times are Unix times in milliseconds. A value that the entry lacks is 0. */
struct entry_time {
    int64_t time_ms;
    /* The commit time and the closed time (docs/internals/recovery.md). Both equal time_ms in an
     * entry from below feature level 5. A shard being replaced by a resharding logs closed_ms 0. */
    int64_t commit_ms, closed_ms;
    bool is_level_5;
    int64_t prepared_ms;
    struct log_index prepared_index; /* Nonzero only in an entry that resolves a transaction. */
};

/* Returns the times in the payload of a log entry of a MODE raft or primary shard. */
struct entry_time entry_time_decode(struct bytes payload);

/* Describes how complete a shard's log is. */
struct shard_watermark {
    /* The log up to `last` contains every write made before this time, and every committed
     * transaction prepared before this time. 0 if no such time is known, for example because a
     * resharding may have moved the shard's keys. */
    int64_t time_ms;
    /* This leader logs no entry with an earlier commit time after `last`. May be 0. */
    int64_t promised_ms;
    struct log_index last;
    uint32_t n_prepared;             /* Transactions that are prepared but not resolved. */
    struct log_index prepared_index; /* The oldest of their PREPARE entries, or 0. */
};

/* Returns the watermark of a ready leader, and keeps later entries from getting an earlier
 * time. The result is valid once `last` is committed and a majority has confirmed the
 * leader. */
struct shard_watermark shard_watermark(struct shard *s, struct wall_time now);

/* ---- for src/shard ---- */

/* Appends the metadata of an entry to `out`, if this shard's entries have times. `resolved`
 * is NULL, or has the commit_ms, prepared_ms and prepared_index of a resolving entry. */
void entry_time_encode(const struct shard *s, struct buf *out, const struct entry_time *resolved);
/* Overwrites the times in the payload of the entry that is about to be proposed. */
void entry_time_overwrite(struct shard *s, struct bytes payload);
/* Advances the shard's time to that of an applied entry. */
void entry_time_on_applied(struct shard *s, struct bytes payload);

/* SPDX-License-Identifier: Apache-2.0 */
/* Checks what a reader receives from one stream of the change feed in MODE raft or primary.
 * The reference is feed_log.h.
 *
 *    FD1  Each id names a committed log entry.
 *    FD2  Each entry comes after the cursor in the same history, and no log entry between
 *         the two has a change. Only an entry that changes data has changes. Prepared and
 *         aborted transactions change no data.
 *    FD3  After each entry and each snapshot, the reader's map equals the shard's state at
 *         that id.
 *    FD4  A snapshot starts with `flush_output` and ends with `snapshot_end`. The ids between are
 *         0-n and increase.
 *    FD5  Exactly the entries that commit a cross-shard transaction have the field `txn`.
 *    FD6  GONE, LOST, FUTURE and NOKEYSPACE each need a cause, and any other error is
 *         temporary (feed_error_check.h).
 *    FD7  In the quiet period, the reader catches up, and its map then equals the leader's
 *         store.
 *
 * For a reader with prefixes, the shard's state is that of the keys with those prefixes. FD2 then
 * requires that the skipped log entries leave that state as it was, unless the entry is merged. */
#pragma once

#include "sim/checkers/feed/feed_log.h"
#include "sim/workloads/feed/feed_reply.h"

/* A reader's cursor in one stream, and the data that the reader holds at that cursor. */
struct feed_position {
    enum feed_position_kind {
        FEED_AT_ZERO = 0, /* The next entry starts a snapshot. */
        FEED_AT_NOW,      /* The cursor is "$", the current end of the feed. */
        FEED_IN_SNAPSHOT,
        /* The reader has moved to a new shard after a resharding, with the cursor from the field
         * `next` of the old shard's stream. */
        FEED_AT_SUCCESSOR,
        FEED_IN_LOG,
    } kind;
    char id[48];
    struct feed_log_entry *entry; /* The cursor's entry for FEED_IN_LOG, else NULL. */
    struct feed_map map;
};

/* Checks the next entry of the group's stream, applies its changes and advances the cursor
 * (FD1 to FD5). */
void feed_check_entry(struct world *w, struct group_id group, struct feed_position *p,
                      const struct feed_reply_entry *e);
/* Returns whether the map equals the store of the group's leader (FD7). If not, appends the
 * reason to `why`, which may be NULL. */
bool feed_check_is_caught_up(struct world *w, struct group_id group, const struct feed_position *p,
                             struct buf *why);

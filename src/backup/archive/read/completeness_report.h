/* SPDX-License-Identifier: Apache-2.0 */
/* Prints which writes of MODE multi and paxos a continuous backup has, for `sennit backup --list`
 * and for a restore. state_history.h explains why a restorable time does not say that. */
#pragma once

#include "backup/archive/generation_state.h"

/* ---- listing ---- */

/* `periods` is an array of struct completeness_period, from older to newer generations.
 * `newest_ms` is the last time to which all keyspaces can be restored. */
void completeness_print_periods(const struct buf *periods, int64_t newest_ms);
/* Adds the fields `exceptions` and `complete_until_ms`. */
void completeness_add_periods_json(struct buf *doc, const struct buf *periods, int64_t newest_ms);

/* ---- restoring ---- */

struct restored_writes {
    struct hmap shards; /* Maps a shard to the struct completeness of its restored state. */
};

/* Notes a STATE_SHARD_WRITES record of a restored keyspace. */
void restored_writes_add(struct restored_writes *w, const struct segment_record *r,
                         int64_t time_ms);
/* Frees the contents. With `prints`, first prints the writes that may be missing, if any. */
void restored_writes_finish(struct restored_writes *w, int64_t time_ms, bool prints);

/* SPDX-License-Identifier: Apache-2.0 */
/* Remembers which log entries the change feed has nothing to report for ("quiet entries"), such as
 * a new leader's first entry or a membership change.
 *
 * All shards share the write-ahead log, so writes to other shards make it drop these entries. A
 * cursor before them is still valid, because its reader has missed no change. A replica therefore
 * keeps a few ranges of quiet entries, also in its checkpoints and snapshots:
 *
 *    u8 format (4), blob of: for each range, oldest first, u64 index before it, u64 last index */
#pragma once

#include "shard/shard.h"

/* Returns the last of the quiet entries that directly follow the applied entry (term, index).
 * Returns `index` if none is known, or if the shard may not have that entry. */
struct log_index shard_skip_quiet_entries(const struct shard *s, struct term term,
                                          struct log_index index);

/* ---- for use within src/shard ---- */
/* Records an applied entry. */
void quiet_entries_on_applied(struct shard *s, const struct raft_entry *entry);
/* Removes the ranges that end before `log_start`, because a change after them is gone. */
void quiet_entries_prune(struct shard *s, struct log_index log_start);
/* Appends the ranges to a checkpoint's metadata, if the feature level allows that. */
void quiet_entries_save(const struct shard *s, struct buf *out);
/* Reads any saved ranges at the start of `*in`, and sets `ranges` to them. Returns false if they
 * are malformed. */
MUST_USE bool quiet_entries_decode(struct cursor *in, struct bytes *ranges);

/* SPDX-License-Identifier: Apache-2.0 */
/* Rebuilds keyspaces as of one point in time from the segments of a generation of format 2.
 *
 * The segments are read up to the first cut that covers the time and the keyspaces. The entries
 * with an earlier commit time are applied. That cut follows no snapshot of these keyspaces from the
 * restored time or later, so every snapshot is applied as it arrives. A first, quick pass only
 * verifies the segments and counts the keys (direct_keys.h). */
#pragma once

#include "backup/archive/read/restore_plan.h"
#include "backup/archive/read/segment_reader.h"
#include "backup/archive/replay.h"

/* Rebuilds the keyspaces of the plan's manifest `m` in the first stores of `replay`, which must
 * have one more store. Adds the files of the keys that bypass the stores to `m`. Prints an error
 * and returns false on failure. */
MUST_USE bool segment_replay_run(const struct restore_plan *plan, struct archive_replay *replay,
                                 struct manifest *m);

struct replay_observer {
    void *context;
    /* Is called with the size of each record. Returns false to end the replay as a failure. */
    bool (*on_record)(void *context, size_t bytes);
    /* Returns whether to apply an entry to its store. Replaces the test of the commit time. */
    bool (*selects)(void *context, uint32_t store, const struct segment_record *entry);
};

/* Works like segment_replay_run(), but lets the observer choose the entries, and keeps all keys in
 * the stores. Only reads the segments if `replay` is NULL. Returns SEGMENT_READ_RECORD on success. */
enum segment_read_result segment_replay_observe(const struct restore_plan *plan,
                                                struct archive_replay *replay,
                                                const struct replay_observer *observer);

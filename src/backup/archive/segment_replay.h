/* SPDX-License-Identifier: Apache-2.0 */
/* Rebuilds keyspaces as of one point in time from the segments of a generation of format 2.
 *
 * The segments are read up to the first cut that covers the time and the keyspaces. The entries
 * with an earlier commit time are applied. That cut follows no snapshot of these keyspaces from the
 * restored time or later, so every snapshot is applied as it arrives. A first, quick pass only
 * verifies the segments and counts the keys (direct_keys.h). */
#pragma once

#include "backup/archive/replay.h"
#include "backup/archive/restore_plan.h"

/* Rebuilds the keyspaces of the plan's manifest `m` in the first stores of `replay`, which must
 * have one more store. Adds the files of the keys that bypass the stores to `m`. Prints an error
 * and returns false on failure. */
MUST_USE bool segment_replay_run(const struct restore_plan *plan, struct archive_replay *replay,
                                 struct manifest *m);

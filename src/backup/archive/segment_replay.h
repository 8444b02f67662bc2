/* SPDX-License-Identifier: Apache-2.0 */
/* Rebuilds keyspaces as of one point in time from the segments of a generation of format 2.
 *
 * The segments are read once, up to the first cut that covers the time and the keyspaces. The
 * entries with an earlier commit time are applied. That cut follows no snapshot of these keyspaces
 * from the restored time or later, so every snapshot is applied as it arrives. */
#pragma once

#include "backup/archive/replay.h"
#include "backup/archive/restore_plan.h"

/* Rebuilds the keyspaces of restore_plan_next_keyspace() in the first stores of `replay`, which
 * must have one more store. Prints an error and returns false on failure. */
MUST_USE bool segment_replay_run(const struct restore_plan *plan, struct archive_replay *replay);

/* SPDX-License-Identifier: Apache-2.0 */
/* MIRROR APPLY, with which a client copies another shard's change feed into a mirror
 * (mirror.h), and the progress that the shard records.
 *
 *  M8  MIRROR APPLY compares the stored cursor, and logs the effects and the new cursor in
 *      one entry. If anything fails, the command changes nothing. In a cross-shard
 *      transaction, the command claims the keys of its effects.
 *  M9  A promotion is refused while a shard's cursor is inside a snapshot
 *      (controller/promotion.h).
 *
 * The state is kept in two system items, whose keys start with u8 SYSTEM_MIRROR:
 *
 *    the cursor name (data/mirror_cursor.h)   value: the cursor
 *    the cursor name and "@"                  value: u64 Unix time of the last APPLY in ms,
 *                                                    u64 lag in ms */
#pragma once

#include "data/command.h"
#include "data/mirror_cursor.h"
#include "wire/report.h"

struct shard;

/* Executes MIRROR APPLY. */
void mirror_apply(struct shard *s, const struct command_call *call);
/* Records the progress of a MODE multi or paxos shard, whose cursor is only "0" during the first
 * snapshot, and "1" afterwards. `source_ms` is the time of the last cut, or 0 for the snapshot. */
void mirror_record_progress(struct shard *s, struct wall_time now, int64_t source_ms);
/* Replies with this shard's part of MIRROR STATUS. */
void mirror_reply_status(struct shard *s, const struct command_call *call);
/* Returns the replica's progress as a mirror of another cluster. */
struct mirror_progress shard_mirror_progress(struct shard *s, struct wall_time now);

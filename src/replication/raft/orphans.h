/* SPDX-License-Identifier: Apache-2.0 */
/* Keeps the "orphans" of a replica: the intact entries that recovery found after a gap in the log.
 *
 * Orphans cannot be applied, and a leader normally sends them again. But no leader repairs the only
 * voter of a group, and the orphans of that voter may be acknowledged writes that no other replica
 * has. The orphans have two uses:
 *
 *   attach  If the orphans are known to reach the end of the log, the replica asks for an anchor at
 *           or after its last gap (detached_log.h). The sender of such an anchor has all lost
 *           entries. The replica then continues as if it had lost its checkpoint, with the orphans
 *           as its log. Until then, the replica does not save that it needs repair, because a
 *           restart finds the gap again.
 *   save    A forced failover gives up the orphans, so the caller saves them in rollback/. */
#pragma once

#include "replication/raft/detached_log.h"

/* Returns whether the replica has a checkpoint, and its group has a single voter. */
bool raft_has_one_voter(const struct raft *raft);
/* Restores the group's newest entry, of which only the index and the term are readable. Returns
 * false if that entry may have replaced others. */
MUST_USE bool raft_restore_lost_entry(struct raft *raft, struct log_index index, struct term term);
/* Returns whether the restored log is reliable up to its end, and needs no leader to confirm it.
 * The caller must know that no entry was lost after the last restored one, and that lost records
 * have replaced no entry after `maybe_replaced`. The log may have gaps. */
bool raft_can_verify_own_log(const struct raft *raft, struct log_index maybe_replaced);
/* Lets the replica wait for an anchor, if gaps are its only loss and its group has one voter. Call
 * this before raft_finish_restore(). */
void raft_await_anchor(struct raft *raft);
/* Returns the lowest index that the awaited anchor may have, or 0 if no anchor is awaited. */
struct log_index raft_orphans_base(const struct raft *raft);
/* Replaces the log with the orphans after the last gap, as raft_attach_log() does. */
MUST_USE bool raft_attach_orphans(struct raft *raft, const struct raft_anchor *anchor);

/* Returns the epoch of the newest orphan, or UINT32_MAX if there is no orphan. */
uint32_t raft_orphans_epoch(const struct raft *raft);
/* Sets `*out` to the commands among the orphans that are not in the log, and returns their number.
 * The caller must call raft_drop_orphans() next. */
uint32_t raft_take_orphans(struct raft *raft, const struct raft_entry **out);
/* Frees the orphans, if there are any. */
void raft_drop_orphans(struct raft *raft);

/* ---- for use within src/replication/raft ---- */
/* Keeps a copy of `entry`. `follows_orphan` says that the previous entry was an orphan too. */
void raft_add_orphan(struct raft *raft, const struct raft_entry *entry, bool follows_orphan);
/* Gives up the anchor, and saves that the replica needs repair. */
void raft_stop_awaiting_anchor(struct raft *raft);
/* Returns the state that belongs on disk while an anchor is awaited. */
const struct raft_hard_state *raft_orphans_state(const struct raft *raft);

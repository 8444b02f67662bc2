/* SPDX-License-Identifier: Apache-2.0 */
/* FAULT_CORRUPT_RECORD changes one byte of a record in a machine's storage engine. The record
 * is a key, a page, a piece, a system item or an expiry entry of any shard, including the
 * meta shard. The plans have PLAN_CORRUPT_ONE, so a healthy replica always exists. Their
 * ordinary checkers find wrong replies, lost writes and replicas that differ.
 *
 *    RP5  Without any command from an operator, every changed record is found and
 *         replaced. The only exception is a stranded MODE multi replica (shard/replica/repair.h).
 *         That replica keeps its data and reports its state, and the operator's
 *         replacement of the server ends the problem. */
#pragma once

#include "sim/world/world.h"

/* Returns whether the plan corrupts the storage engine. Its servers then scrub often. */
bool flipped_byte_is_planned(const struct plan *plan);
/* Returns whether the plan's faults have corrupted a store so far. */
bool flipped_byte_was_injected(const struct world *w);
/* Returns whether `text`, an error reply of BACKUP, reports a corrupt record that the plan's faults
 * may have caused. */
bool flipped_byte_explains_backup_error(const struct world *w, struct bytes text);
/* Marks the machine as corrupt until its replicas are repaired. */
void flipped_byte_track_repair(struct machine *m);
/* Changes one byte in each of `n` random records of the machine. */
void flipped_byte_inject(struct world *w, struct machine *m, uint32_t n);
/* If a server reports a stranded replica, replaces that server and returns true. A stranded replica
 * is corrupt, but has writes that no other replica has. Fails the run if another replica does have
 * all those writes. Call this when the time for automatic repairs is over. */
bool flipped_byte_replace_stranded_server(struct world *w);
/* Returns whether all corrupted records have been repaired (rule RP5 above). */
bool flipped_byte_all_repaired(struct world *w);

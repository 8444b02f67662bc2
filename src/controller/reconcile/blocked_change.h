/* SPDX-License-Identifier: Apache-2.0 */
/* Postpones a membership change that the local MODE multi or MODE paxos replica blocks, because
 * it is corrupt and is the only replica with data (meta/postponement.h). Resumes the change once
 * the corrupt keys have been overwritten or deleted.
 *
 * A corrupt record alone is no reason to postpone. The new members may have copied the record
 * while it was intact, or may get its value from the log. A change counts as blocked only if they
 * keep asking for data that the replica cannot send. */
#pragma once

#include "controller/controller.h"

/* Asks the meta leader to postpone or resume the shard's membership change, if either is due. Call
 * this periodically while the group is active (gs->watched). */
void blocked_change_step(struct server *s, struct group_state *gs, const struct meta_shard *record);

/* SPDX-License-Identifier: Apache-2.0 */
/* Postpones the membership changes of a MODE multi or MODE paxos shard whose only replica is
 * corrupt.
 *
 * New members cannot copy such a replica, so the change never ends. The change also prevents
 * the repair: a corrupt key can be overwritten only while the replica is the only member. POSTPONE
 * therefore drops the new members and keeps the planner away. After RESUME the planner starts
 * the change again.
 *
 * No acknowledged write is lost. In MODE paxos every quorum during the change included the only
 * old member. In MODE multi a new replica accepts no writes before it has the data. The corrupt
 * replica's server checks that (controller/reconcile/blocked_change.h).
 *
 * A request is ignored unless the shard's record still has the given `version`. Each function
 * returns whether it has changed the record. */
#pragma once

#include "meta/meta.h"

/* Returns whether the shard has a membership change in progress that may be postponed because the
 * replica on server `id` is corrupt. */
bool meta_can_postpone_change(const struct meta *m, const struct meta_shard *s,
                              struct server_id id);
/* Cancels the shard's membership change, and makes server `id` the only member. */
bool meta_postpone_membership_change(const struct meta *m, struct group_id group,
                                     struct server_id id, uint64_t version,
                                     struct meta_change *out);
/* Lets the planner start the shard's postponed membership change again. */
bool meta_end_postponement(const struct meta *m, struct group_id group, uint64_t version,
                           struct meta_change *out);
/* Allows membership changes of shard `s` again if its only member can no longer request that with
 * RESUME. That is so if the member's server is lost (long unreachable), or is unreachable and being
 * removed. */
bool meta_end_postponement_if_lost(const struct meta *m, const struct meta_observer *observer,
                                   struct meta_shard *s);

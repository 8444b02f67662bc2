/* SPDX-License-Identifier: Apache-2.0 */
/* The metadata changes that rebuild a corrupt MODE multi or MODE paxos replica on the same
 * server. The server "withdraws" from the shard, deletes its replica, and is readmitted
 * with an empty one:
 *
 *    member ──WITHDRAW──► leaving ──settled──► withdrawn ──READMIT──► new member
 *       ▲                    │
 *       └──────READMIT───────┘
 *
 * Leaving and joining are the ordinary membership changes of controller/reconcile/sites.c, which
 * keep every acknowledged write and make an acceptor's old promises irrelevant. The list
 * meta_shard.withdrawn only keeps the planner away from the shard in between. Otherwise
 * the planner would add the server again before the server has deleted its replica.
 *
 * Several servers can leave together. That is needed if the replicas that would remain
 * after one withdrawal have no healthy majority.
 *
 * A MODE paxos shard may have only two members, for example during another rebuild. Every
 * majority then includes both, so each member has all chosen values and all promises. One
 * of the two therefore leaves immediately, and the other counts as the only old member.
 * An ordinary change would never end if the corrupt member has halted.
 *
 * Each request names the `version` of the shard's record on which the server based its
 * decision, and is ignored if the record has changed. */
#pragma once

#include "meta/meta.h"

/* Returns whether server `id` is leaving the shard for a rebuild or has left it. */
bool meta_is_replica_withdrawn(const struct meta_shard *s, struct server_id id);
/* Returns the other member if server `id` is one of exactly two members that make up every
 * majority of a MODE paxos shard. Otherwise returns 0. */
struct server_id meta_withdrawal_partner(const struct meta *m, const struct meta_shard *s,
                                         struct server_id id);
/* Returns whether server `id` will store the shard's data once the current membership change ends.
 * A MODE paxos learner does not, because it receives no writes. */
bool meta_server_will_have_data(const struct meta *m, const struct meta_shard *s,
                                struct server_id id);
/* Returns whether the shard is in a membership change that removes a replica and leaves at
 * most two, and that is not part of a rebuild. */
bool meta_is_shrinking_below_three(const struct meta *m, const struct meta_shard *s);
/* Starts to remove the replica on server `id` from the shard, for a rebuild. Returns true if an
 * update was appended to `out`. The last member cannot withdraw.
 *
 * From feature level 5, a membership change in progress is cancelled if
 * meta_is_shrinking_below_three() is true. Any other change must end first, unless
 * meta_withdrawal_partner() returns a server. `bug_no_partner` is a deliberate bug for the
 * simulator, which ignores that partner. */
bool meta_withdraw_replica(const struct meta *m, struct group_id group, struct server_id id,
                           uint64_t version, bool bug_no_partner, struct meta_change *out);
/* Adds the withdrawn server `id` as a new member. If the server is still leaving, cancels
 * the withdrawal of all leaving servers instead. Returns true if an update was appended to
 * `out`. */
bool meta_readmit_replica(const struct meta *m, struct group_id group, struct server_id id,
                          uint64_t version, struct meta_change *out);
/* Removes from s->withdrawn the servers that are lost, drained or removed, so that the
 * planner can replace them. Returns true if `s` changed. */
bool meta_drop_lost_withdrawn(const struct meta *m, const struct meta_observer *observer,
                              struct meta_shard *s);
/* Withdraws the MODE multi voter `id` in the record `s`, without waiting for its writes
 * (mirror_claim.h). The caller must raise the record's version. */
void meta_exclude_replica(struct meta_shard *s, struct server_id id);

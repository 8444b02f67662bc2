/* SPDX-License-Identifier: Apache-2.0 */
/* Verifies the replicas that remain after a membership change (the "survivors"), before the
 * other replicas are deleted. A survivor may have a corrupt record that nobody has read yet,
 * and the leaving replicas may have the only good copies. This applies to every change that
 * leaves at most two replicas (meta_is_shrinking_below_three()), whatever its cause.
 *
 *    MODE raft and primary   The leader has each survivor scrubbed, and then compares the
 *                            digests. It removes no member until the survivors are healthy.
 *                            The ordinary repair still has all members to copy from.
 *    MODE multi and paxos    A survivor scrubs itself before it reports that the change is
 *                            complete. A corrupt survivor has a leaving replica scrubbed and
 *                            then withdraws, which cancels the change (meta/withdrawal.h).
 *                            The planner repeats the change after the rebuild.
 *    The meta shard          Every server has a replica, so the survivors are the servers that
 *                            are neither drained nor being removed. The leader verifies them
 *                            as in MODE raft, and removes no server until they are healthy.
 *
 * The progress is not saved. A restart or a new leader begins the verification again. */
#pragma once

#include "controller/controller.h"
#include "wire/integrity.h"

/* Returns whether the leaving replicas of the shard may be deleted. If not, starts or
 * continues the verification. The local replica must be the leader of its Raft group. */
bool survivors_are_verified(struct server *s, struct group_state *gs,
                            const struct meta_shard *record);
/* Cancels an outdated verification of the replicas that remain after a membership change. In MODE
 * multi and MODE paxos, also continues the repair if the local replica is one of them and is
 * corrupt. `record` may be NULL. Call this periodically while the group is active (gs->watched). */
void survivors_advance_verification(struct server *s, struct group_state *gs,
                                    const struct meta_shard *record);
/* Returns whether the local MODE multi or MODE paxos replica remains after the membership change,
 * and some leaving replica is reachable and may be healthy. */
bool survivors_have_leaving_source(const struct server *s, const struct group_state *gs);
/* Handles another replica's reply to an integrity query. */
void survivors_on_integrity_status(struct group_state *gs, struct server_id from,
                                   const struct integrity_status *status);
void survivors_free(struct server *s, struct group_state *gs);

/* SPDX-License-Identifier: Apache-2.0 */
/* Keeps a replica that has moved to another server (a "former replica") while a registered job may
 * need its log. A new replica starts from a snapshot, and so lacks the older log entries.
 * Without a job, a reader counts as one for a minute after its last read.
 *
 * A former replica serves only the change feed, whose reads ask all servers before they reply GONE.
 * The replica is deleted as soon as one of these conditions holds. The first two wait for any
 * snapshot that a reader has begun at the replica.
 *
 *  - A member of the shard has the whole log since the retained time. That is the usual case,
 *    because a move replaces only one of several replicas.
 *  - All jobs have passed the time of the move.
 *  - The retention has reached its limit. A stopped replica prevents the log from shrinking.
 *  - The shard is dropped, or has had a forced failover.
 *
 * The meta leader does not remove a server that has such a replica, unless that server has been
 * unreachable for 2 minutes. Nothing is stored: a restarted server assumes that its own logs start
 * at the restart, and asks the members again. */
#pragma once

#include "controller/retention/state.h"

/* Returns whether the local replica, which is ready to be deleted, must stay for now. */
bool former_replica_must_stay(struct server *s, struct group_state *gs);
/* Returns whether server `id`, which has no other replicas, must not be removed yet. The result is
 * valid on that server and on the meta leader. */
bool former_replica_delays_removal(const struct server *s, struct server_id id);
/* Returns whether a MODE paxos membership change must not complete yet. Such a replica can serve
 * the feed only together with a majority, so it stays in the change instead. If no remaining member
 * has the log since the retained time, the jobs get 2 minutes to read once more, which makes the
 * new members their witnesses (replication/paxos/witness.h). */
bool former_replica_delays_paxos_move(struct server *s, struct group_state *gs,
                                      const struct meta_shard *record);
/* Asks the members of the former replicas' shards for their logs, and continues the removal of the
 * replicas that are no longer needed. Call this periodically. */
void former_replicas_check(struct server *s);
/* Handles every MESSAGE_RETENTION except RETENTION_REPORT. */
peer_message_fn former_replica_on_message;

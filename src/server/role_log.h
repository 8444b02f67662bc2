/* SPDX-License-Identifier: Apache-2.0 */
/* Logs the Raft role changes of this server's replicas.
 *
 * The roles are leader, candidate, follower and learner. A follower or learner also logs
 * each new leader. A pre-candidate counts as a follower, because a pre-vote changes no
 * term. Replicas of MODE multi and MODE paxos shards have no leader and log nothing.
 *
 * Thousands of shards or a flapping election must not flood the log, so the log lines are
 * rate limited. A line over the limit is logged at debug level, and one summary a minute
 * reports the number of such lines. */
#pragma once

#include "context/context.h"

enum logged_role {
    LOGGED_NOTHING = 0,
    LOGGED_LEARNER,
    LOGGED_FOLLOWER,
    LOGGED_CANDIDATE,
    LOGGED_LEADER
};

/* The Raft role, term and leader of one replica, as last written to the server log. All
 * fields are zero until the first role change is logged. */
struct role_log {
    enum logged_role role;
    struct term term;
    struct server_id leader;
};

/* Logs the role of the local replica of `gs` if the role or the leader differs from
 * `logged`, and updates `logged`. */
void role_log_update(struct server *s, const struct group_state *gs, struct role_log *logged);

/* SPDX-License-Identifier: Apache-2.0 */
/* Summarizes the health of one Raft replica for monitoring. Nothing in the protocol
 * depends on this summary. The summary is cheaper than raft_info(), because one scrape of
 * the metrics examines every replica of the server. */
#pragma once

#include "replication/raft/raft.h"

struct raft_health {
    /* The latest configuration in the log. Valid until the log next changes. */
    const struct raft_members *config;
    struct server_id leader; /* 0 if the leader is unknown. */
    bool had_leader;         /* True if the replica has known a leader since the server started. */
    uint64_t leaderless_ns;  /* How long `leader` has been 0. */
    /* How stale the replica's data may be: the time since the replica was last known to have every
     * write, but at most the server's uptime. The value is 0 on a leader, and on a follower that
     * has applied the whole log of an active leader. */
    uint64_t lag_ns;
    bool needs_repair;
    bool disk_stuck; /* True if a log write has made no progress for several seconds. */
    /* On a leader, the number of voters that await repair or are receiving a snapshot. */
    uint32_t n_impaired;
    struct server_id impaired[2 * RAFT_VOTERS_MAX];
};

void raft_health(const struct raft *raft, struct instant now, struct raft_health *out);

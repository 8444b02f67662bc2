/* SPDX-License-Identifier: Apache-2.0 */
/* Computes the health summary of a replica. See raft_health.h. */
#include "replication/raft/raft_health.h"

#include "replication/raft/raft_state.h"
#include "replication/raft/timing.h"

/* Returns the time from the later of `a` and `b` until `now`. */
static uint64_t elapsed_since_later_ns(struct instant now, uint64_t a, uint64_t b)
{
    const uint64_t later = a > b ? a : b;

    return now.ns > later ? now.ns - later : 0;
}

static void list_impaired_voters(const struct raft *raft, struct raft_health *out)
{
    for (uint32_t i = 0; i < raft->n_peers; i++) {
        const struct raft_progress *peer = &raft->peers[i];
        if (peer->voter &&
            (peer->repair != RAFT_REPAIR_NONE || peer->state == RAFT_PROGRESS_SNAPSHOT))
            out->impaired[out->n_impaired++] = peer->id;
    }
}

/* Computes `leaderless_ns` and `lag_ns` for a replica that is neither the leader nor idle. */
static void measure_follower_lag(const struct raft *raft, struct instant now,
                                 struct raft_health *out)
{
    const uint64_t age_ns = elapsed_since_later_ns(now, raft->staleness.current_as_of_ns,
                                                   raft->staleness.lag_start_at.ns);

    if (raft->leader.v == 0)
        out->leaderless_ns = elapsed_since_later_ns(now, raft->election.leader_contact_at.ns,
                                                    raft->staleness.lag_start_at.ns);
    /* Report no lag for a follower that has applied the whole log of an active leader. Even without
     * writes, `current_as_of_ns` is a round trip and a heartbeat interval in the past. */
    const bool is_current = raft->leader.v != 0 && age_ns < raft_election_timeout_ns(raft) &&
                            raft->applied.v >= raft->staleness.leader_last.v;
    if (!is_current) out->lag_ns = age_ns;
}

void raft_health(const struct raft *raft, struct instant now, struct raft_health *out)
{
    const uint64_t stuck_ns = RAFT_DISK_STALL_TIMEOUTS * raft->settings.election_ns;

    out->config = raft_current_config(raft);
    out->leader = raft->leader;
    out->had_leader = raft->leader.v != 0 || raft->election.leader_contact_at.ns != 0 ||
                      raft->leadership.since.ns != 0;
    out->leaderless_ns = out->lag_ns = 0;
    out->needs_repair = !raft_trust_counts_in_quorum(raft->state.trust);
    out->disk_stuck = raft->disk.n_writes > 0 &&
                      now.ns >= raft->disk.writes[raft->disk.writes_head].progress_at.ns + stuck_ns;
    out->n_impaired = 0;
    /* Nothing more to report for an idle group: the replica is up to date, and no reachable member
     * needs repair or a snapshot (I11 and I12 in raft_state.h). */
    if (raft->is_idle) return;
    if (raft->role == RAFT_LEADER)
        list_impaired_voters(raft, out);
    else
        measure_follower_lag(raft, now, out);
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Postpones the timers that detect failures when a server is known to be busy rather than dead.
 * These timers affect only liveness. Leader leases, and the followers' promises not to vote during
 * a lease, are never extended. */
#include "replication/raft/raft_state.h"
#include "replication/raft/timing.h"

/* Moves `*at` forward by `ns`, but not beyond `limit_ns`. */
static void postpone_instant(struct instant *at, uint64_t ns, uint64_t limit_ns)
{
    if (at->ns < limit_ns) at->ns = limit_ns - at->ns > ns ? at->ns + ns : limit_ns;
}

static void postpone_leader_timers(struct raft *raft, struct server_id busy, uint64_t ns)
{
    const bool is_self = busy.v == raft->settings.self.v;

    for (uint32_t i = 0; i < raft->n_peers; i++) {
        struct raft_progress *peer = &raft->peers[i];
        if (peer->is_disconnected || (!is_self && peer->id.v != busy.v)) continue;
        postpone_instant(&peer->last_contact, ns, raft->now.ns);
        peer->large_resend_at.ns += ns;
    }
    if (!is_self) return;
    /* Postpone the stuck-disk timer too, because this server could not notice a completed disk
     * write while it was busy. */
    if (raft->disk.n_writes > 0)
        postpone_instant(&raft->disk.writes[raft->disk.writes_head].progress_at, ns, raft->now.ns);
    if (raft->leadership.step_down_deadline.ns != 0) raft->leadership.step_down_deadline.ns += ns;
}

static void postpone_follower_timers(struct raft *raft, struct server_id busy, uint64_t ns)
{
    if (raft->leader.v == 0 || raft->election.leader_lost) return;
    if (busy.v != raft->leader.v && busy.v != raft->settings.self.v) return;
    postpone_instant(&raft->election.deadline, ns,
                     raft->now.ns + 2 * raft_election_timeout_ns(raft));
    postpone_instant(&raft->election.leader_contact_at, ns, raft->now.ns);
    postpone_instant(&raft->follower_read.since, ns, raft->now.ns);
}

void raft_postpone_timers(struct raft *raft, struct server_id busy, uint64_t ns, struct instant now)
{
    if (raft->is_idle) return;
    if (now.ns > raft->now.ns) raft->now = now;
    if (raft->role == RAFT_LEADER)
        postpone_leader_timers(raft, busy, ns);
    else
        postpone_follower_timers(raft, busy, ns);
}

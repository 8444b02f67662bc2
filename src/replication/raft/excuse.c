/* SPDX-License-Identifier: Apache-2.0 */
/* Moves the timers that detect failures, when a server is known to be busy and not dead.
 * The timers only affect liveness. Leases, and the promises that back them, do not
 * move. */
#include "replication/raft/raft_state.h"
#include "replication/raft/timing.h"

/* Moves `*at` forward by `ns`, but not beyond `limit_ns`. */
static void move(struct instant *at, uint64_t ns, uint64_t limit_ns)
{
    if (at->ns < limit_ns) at->ns = limit_ns - at->ns > ns ? at->ns + ns : limit_ns;
}

static void excuse_at_leader(struct raft *raft, struct server_id busy, uint64_t ns)
{
    const bool is_self = busy.v == raft->settings.self.v;

    for (uint32_t i = 0; i < raft->n_peers; i++) {
        struct raft_progress *peer = &raft->peers[i];
        if (peer->gone || (!is_self && peer->id.v != busy.v)) continue;
        move(&peer->heard, ns, raft->now.ns);
        peer->large_lost.ns += ns;
    }
    if (!is_self) return;
    /* The disk may have finished a write, which this server could not notice. */
    if (raft->n_writes > 0) move(&raft->writes[raft->writes_head].at, ns, raft->now.ns);
    if (raft->go_by.ns != 0) raft->go_by.ns += ns;
}

static void excuse_at_follower(struct raft *raft, struct server_id busy, uint64_t ns)
{
    if (raft->leader.v == 0 || raft->leader_lost) return;
    if (busy.v != raft->leader.v && busy.v != raft->settings.self.v) return;
    move(&raft->deadline, ns, raft->now.ns + 2 * raft_election_ns(raft));
    move(&raft->leader_heard, ns, raft->now.ns);
    move(&raft->read_since, ns, raft->now.ns);
}

void raft_excuse(struct raft *raft, struct server_id busy, uint64_t ns, struct instant now)
{
    if (raft->quiet) return;
    if (now.ns > raft->now.ns) raft->now = now;
    if (raft->role == RAFT_LEADER)
        excuse_at_leader(raft, busy, ns);
    else
        excuse_at_follower(raft, busy, ns);
}

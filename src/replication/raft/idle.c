/* SPDX-License-Identifier: Apache-2.0 */
/* Idle groups: a Raft group without work exchanges no messages and runs no timers. This lets a
 * server host many groups cheaply.
 *
 * When every member has the whole log, all entries are committed, and no request has arrived for
 * idle_after_ns, the leader sends a final append with RAFT_IDLE. The leader then stops its
 * heartbeats and CheckQuorum. A follower whose log matches that append stops its election timer.
 *
 * Failure detection then moves to the caller, which monitors servers instead of groups. Each server
 * sends "idle heartbeats" that confirm, for all its idle groups at once, that it still leads them
 * in the same terms. The caller reports a broken connection with RAFT_PEER_LOST, an unreachable
 * server with RAFT_PEER_UNREACHABLE, and a leader that is no longer confirmed with RAFT_WAKE.
 *
 * Waking is always safe: a replica that wakes needlessly only runs its timers until the group is
 * idle again. Any unexpected event therefore wakes the replica. A leader that wakes immediately
 * sends an append without RAFT_IDLE, which wakes the followers.
 *
 * A disconnected member that has not replied for an election timeout does not keep the group awake.
 * The leader wakes when that member reconnects.
 *
 * The idea comes from quiescence in CockroachDB and hibernating regions in TiKV. The difference is
 * that an idle heartbeat confirms a set of (group, term) pairs, which sender and receiver track
 * independently. A leader that was deposed or restarted is therefore not considered active merely
 * because its server is up. */
#include "base/mutation.h"
#include "replication/raft/raft_state.h"
#include "replication/raft/timing.h"

void raft_idle_record_activity(struct raft *raft)
{
    raft->busy_at = raft->now;
}

/* Restarts the timers when an idle group wakes, so that the idle period does not count as
 * time in which the peers failed to respond. For a leader, this function runs again at
 * the end of the event loop iteration, because raft_propose() can wake the group without
 * updating raft->now. */
static void restart_timers_after_idle(struct raft *raft)
{
    raft_idle_record_activity(raft);
    raft->staleness.lag_start_at = raft->now;
    if (raft->role != RAFT_LEADER) {
        /* While the group was idle, the leader's server kept confirming the leadership with
         * server-level heartbeats, so the last contact with the leader is now. */
        raft->election.leader_contact_at = raft->now;
        raft_reset_election_timer(raft);
        return;
    }
    raft->leadership.woke_at = raft->now;
    for (uint32_t i = 0; i < raft->n_peers; i++) {
        struct raft_progress *peer = &raft->peers[i];
        if (!peer->is_disconnected) peer->last_contact = raft->now;
        peer->send_now = true;
    }
}

void raft_idle_wake(struct raft *raft)
{
    if (!raft->is_idle || IS_MUTANT(raft->settings.mutant, quiet_never_wakes)) return;

    raft->is_idle = false;
    raft->woken = true;
    restart_timers_after_idle(raft);
}

void raft_idle_on_iteration(struct raft *raft)
{
    if (raft->woken && raft->role == RAFT_LEADER) restart_timers_after_idle(raft);
    raft->woken = false;
}

/* Returns true if `msg` is a duplicate of the leader's final heartbeat (an AppendEntries
 * request with the flag RAFT_IDLE), which made this follower idle. */
static bool is_duplicate_idle_append(const struct raft *raft, const struct raft_msg *msg)
{
    return msg->kind == RAFT_APPEND && msg->from.v == raft->leader.v &&
           (msg->flags & (RAFT_IDLE | RAFT_NEEDS_REPAIR)) == RAFT_IDLE && msg->n_entries == 0 &&
           msg->index.v == raft->log.last.v &&
           msg->log_term.v == raft_log_term(&raft->log, msg->index).v;
}

/* Returns true if `msg` is an ordinary acknowledgement of an append sent before the group
 * became idle. A reply from a peer that was considered disconnected does not qualify,
 * because that peer may need to catch up. */
static bool is_late_ack(struct raft *raft, const struct raft_msg *msg)
{
    const struct raft_progress *peer = raft_find_progress(raft, msg->from);

    return raft->role == RAFT_LEADER && msg->kind == RAFT_APPEND_REPLY &&
           !(msg->flags & (RAFT_REJECT | RAFT_NEEDS_REPAIR)) &&
           (peer == NULL || !peer->is_disconnected);
}

void raft_idle_on_message(struct raft *raft, const struct raft_msg *msg)
{
    const bool current = msg->term.v == raft->state.term.v;

    if (!raft->is_idle) return;
    if (current && is_late_ack(raft, msg)) return;
    if (current && raft->role == RAFT_FOLLOWER && is_duplicate_idle_append(raft, msg)) return;
    raft_idle_wake(raft);
}

/* Returns true if this replica's whole log is committed and durable, no disk write is
 * pending, and the replica needs no repair. */
static bool is_fully_committed(const struct raft *raft)
{
    return raft->commit.v == raft->log.last.v && raft->durable.v == raft->log.last.v &&
           raft->disk.n_writes == 0 && !raft->disk.state_dirty &&
           raft_trust_counts_in_quorum(raft->state.trust);
}

static bool is_peer_unreachable(const struct raft *raft, const struct raft_progress *peer)
{
    return peer->is_disconnected && !raft_peer_recently_active(raft, peer);
}

/* Returns true if the group may become idle without `peer`: the peer is unreachable, and a quorum
 * has replied since the peer's last reply. The second condition is needed because a nearby peer
 * counts as unreachable before the CheckQuorum timer expires. A leader without a quorum could
 * otherwise become idle and never step down. */
static bool may_idle_without_peer(const struct raft *raft, const struct raft_progress *peer)
{
    return is_peer_unreachable(raft, peer) &&
           raft_quorum_value(raft, RAFT_QUORUM_CONTACT) > peer->last_contact.ns;
}

static bool is_peer_caught_up(const struct raft *raft, const struct raft_progress *peer)
{
    return peer->state == RAFT_PROGRESS_PIPELINE && peer->match.v == raft->log.last.v &&
           peer->n_reads == 0 && peer->repair == RAFT_REPAIR_NONE &&
           raft_peer_recently_active(raft, peer);
}

static uint64_t idle_time_ns(const struct raft *raft)
{
    return raft->busy_at.ns + raft->settings.idle_after_ns;
}

/* Returns true if the leader has no work left and should make the group idle, which stops
 * its heartbeats. This function is called once per event loop iteration, after the leader
 * has updated its commit index and its confirmed ReadIndex reads. */
bool raft_should_become_idle(const struct raft *raft)
{
    if (raft->is_idle || raft->settings.idle_after_ns == 0) return false;
    if (raft->now.ns < idle_time_ns(raft) || !raft_has_committed_in_term(raft) ||
        !is_fully_committed(raft))
        return false;
    if (raft->applied.v != raft->commit.v || raft_is_joint(raft)) return false;
    if (raft->transfer.to.v != 0 || raft->loader.is_loading || raft->n_snapshotting > 0)
        return false;
    if (raft->read.round_wanted || raft->read.confirmed_round != raft->read.round) return false;
    for (uint32_t i = 0; i < raft->n_peers; i++)
        if (!may_idle_without_peer(raft, &raft->peers[i]) &&
            !is_peer_caught_up(raft, &raft->peers[i]))
            return false;
    return true;
}

bool raft_idle_should_notify(const struct raft *raft, const struct raft_progress *peer)
{
    return !is_peer_unreachable(raft, peer);
}

/* Makes this follower idle if the follower is fully caught up. `msg` is an AppendEntries
 * request with RAFT_IDLE, which raft_handle_append() has already processed like any
 * other. */
void raft_follower_try_become_idle(struct raft *raft, const struct raft_msg *msg)
{
    if (raft->role != RAFT_FOLLOWER || raft->leader.v != msg->from.v) return;
    if (raft->is_diverged) return;
    if (msg->index.v != raft->log.last.v || !is_fully_committed(raft)) return;
    if (raft->follower_read.requested != raft->follower_read.completed || raft->follower.ack.reject)
        return;
    raft->is_idle = true;
    /* Drop the pending AppendEntries reply. The leader is now idle and expects no
     * reply. */
    raft->follower.ack = (struct raft_pending_ack){0};
}

void raft_idle_on_peer_up(struct raft *raft, struct server_id id)
{
    struct raft_progress *peer = raft_find_progress(raft, id);

    if (peer == NULL || !peer->is_disconnected) return;
    peer->is_disconnected = false;
    if (raft->role == RAFT_LEADER) raft_idle_wake(raft);
}

/* An idle follower reacts only if the unreachable server is its leader. An idle leader
 * always wakes, so that CheckQuorum can run. */
void raft_idle_on_peer_unreachable(struct raft *raft, struct server_id id)
{
    if (!raft->is_idle || (raft->role == RAFT_FOLLOWER && raft->leader.v != id.v)) return;

    raft_idle_wake(raft);
    if (raft->role == RAFT_FOLLOWER) raft_election_on_leader_lost(raft);
}

bool raft_shrink_idle(struct raft *raft)
{
    check(raft->is_idle && raft->outbox.n_queue == 0 && raft->disk.n_writes == 0);

    const bool is_done = raft->applied.v != raft->log.last.v || raft_log_shrink_idle(&raft->log);
    mem_free(raft->mem, raft->outbox.queue, raft->outbox.queue_cap * sizeof *raft->outbox.queue);
    mem_free(raft->mem, raft->outbox.msgs, raft->outbox.msgs_cap * sizeof *raft->outbox.msgs);
    mem_free(raft->mem, raft->disk.writes, raft->disk.writes_cap * sizeof *raft->disk.writes);
    raft->outbox.queue = raft->outbox.msgs = NULL;
    raft->disk.writes = NULL;
    raft->outbox.queue_cap = raft->outbox.msgs_cap = raft->outbox.n_msgs = 0;
    raft->disk.writes_cap = raft->disk.writes_head = 0;
    for (uint32_t i = 0; i < raft->n_peers; i++) {
        struct raft_progress *peer = &raft->peers[i];
        if (peer->inflight_count > 0) continue;
        mem_free(raft->mem, peer->inflight, peer->inflight_cap * sizeof *peer->inflight);
        peer->inflight = NULL;
        peer->inflight_cap = peer->inflight_head = 0;
    }
    return is_done;
}

void raft_idle_check_invariants(const struct raft *raft)
{
    if (!raft->is_idle) return;

    /* An idle replica is the leader or knows the leader. Its whole log is committed and
     * durable, it has no pending disk write or leadership transfer, and it is not
     * awaiting repair after a data loss (I11 in raft_state.h). */
    check(raft->role == RAFT_LEADER || (raft->role == RAFT_FOLLOWER && raft->leader.v != 0));
    check(raft->commit.v == raft->log.last.v);
    check(raft->durable.v == raft->log.last.v);
    check(raft->disk.n_writes == 0 && !raft->disk.state_dirty);
    check(raft_trust_counts_in_quorum(raft->state.trust));
    check(raft->transfer.to.v == 0);
    if (raft->role != RAFT_LEADER) return;
    /* An idle leader has committed an entry of its term, and no read is waiting for a
     * round of heartbeats (I12 in raft_state.h). */
    check(raft_has_committed_in_term(raft) && raft->read.confirmed_round == raft->read.round);
    /* Every connected member has the idle leader's whole log (I12 in raft_state.h). */
    for (uint32_t i = 0; i < raft->n_peers; i++)
        check(raft->peers[i].is_disconnected || raft->peers[i].match.v == raft->log.last.v);
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Linearizable reads that need no log entry [THESIS 6.4].
 *
 * ReadIndex. A read waits until a quorum has replied to an append that was sent after the
 * read arrived. The replies prove that no other leader had been elected when the read
 * arrived. All reads of one event loop iteration share a "read round". Appends carry the
 * round number, and replies echo that number. Numbers are never reused, so a late reply
 * cannot confirm a newer read. No round is confirmed before the leader's no-op entry is
 * committed, because until then the leader does not know the true commit index.
 *
 * Leases. A follower that replies to an append with RAFT_LEASE, sent at time s, promises
 * not to vote for another server before s plus the election timeout. With that promise
 * from a quorum, the leader can serve reads without a round until then, less an allowance
 * for clock drift [THESIS 6.4.1].
 *
 * Follower reads. A follower sends one ReadIndex request for all reads of an iteration.
 * After the next round, the leader replies with its commit index, which the follower must
 * apply before reading. Request numbers start at a random value, so that a reply to an
 * earlier incarnation of the server matches no pending request. */
#include "base/mutation.h"
#include "replication/raft/raft_state.h"
#include "replication/raft/timing.h"

#include <string.h>

/* The leader's slots for one follower's pending ReadIndex requests cover at least this much time
 * (should_replace_newest_read()). */
enum { READS_SPREAD_MS = 25 };

/* ---- on the leader ---- */

/* Returns true if no peer can still start an election in response to a TimeoutNow message
 * that this leader sent for a leadership transfer. In such an election, followers vote
 * even during the leader's lease. Lease reads are therefore unsafe while this function
 * returns false. */
static bool transfer_is_over(const struct raft *raft)
{
    if (raft->transfer.to.v != 0 || raft->read.lease_disabled) return false;
    for (uint32_t i = 0; i < raft->n_peers; i++)
        if (raft->peers[i].round_acked < raft->peers[i].lease_barrier_round) return false;
    return true;
}

bool raft_lease_valid(const struct raft *raft, struct instant now)
{
    if (raft->role != RAFT_LEADER || !raft_has_committed_in_term(raft)) return false;
    if (raft_can_read_without_quorum(raft)) return true;
    if (!transfer_is_over(raft) && !IS_MUTANT(raft->settings.mutant, lease_through_transfer))
        return false;

    const uint64_t from_ns = raft_quorum_value(raft, RAFT_QUORUM_LEASE);
    return from_ns > 0 &&
           now.ns + raft->settings.clock_drift_ns < from_ns + raft->settings.election_ns;
}

bool raft_may_confirm_reads(const struct raft *raft)
{
    if (IS_MUTANT(raft->settings.mutant, lease_through_transfer)) return raft->role == RAFT_LEADER;
    return raft->role == RAFT_LEADER && !raft->transfer.is_ready && !raft_is_removed_voter(raft);
}

static uint64_t read_at_leader(struct raft *raft, enum raft_read_mode mode)
{
    if (raft_has_committed_in_term(raft) && raft_can_read_without_quorum(raft)) return 0;
    raft_idle_record_activity(raft);
    if (mode == RAFT_READ_LEASE) {
        if (raft_lease_valid(raft, raft->now)) return 0;
        /* There is no valid lease, so this read uses ReadIndex. To obtain a lease for
         * later reads, AppendEntries requests carry the flag RAFT_LEASE from now on. */
        raft->read.lease_used = true;
    }
    if (IS_MUTANT(raft->settings.mutant, stale_read_round) && raft->read.round > 0)
        return raft->read.round;
    raft_idle_wake(raft);
    raft->read.round_wanted = true;
    if (raft_may_confirm_reads(raft)) raft->read.awaited_round = raft->read.round + 1;
    return raft->read.round + 1;
}

static uint64_t read_at_follower(struct raft *raft)
{
    /* If the group is idle, restart this follower's timers. The leader leaves the idle
     * state when our ReadIndex request arrives. */
    raft_idle_wake(raft);
    if (!raft->follower_read.must_send) {
        if (raft->follower_read.requested == raft->follower_read.completed)
            raft->follower_read.since = raft->now;
        raft->follower_read.requested++;
        raft->follower_read.must_send = true;
    }
    return raft->follower_read.requested;
}

uint64_t raft_request_read(struct raft *raft, enum raft_read_mode mode, struct instant now)
{
    if (now.ns > raft->now.ns) raft->now = now;
    return raft->role == RAFT_LEADER ? read_at_leader(raft, mode) : read_at_follower(raft);
}

/* Returns whether a new ReadIndex request from `peer` replaces that follower's newest pending
 * request. The reply to the new request also serves the replaced one, but must wait for a later
 * heartbeat round. The oldest request is never delayed in this way. If the voters are distant, the
 * leader keeps several requests, spaced over one round trip, so that each delay is short. */
static bool should_replace_newest_read(const struct raft *raft, const struct raft_progress *peer)
{
    if (peer->n_reads == 0) return false;
    if (peer->reads[peer->n_reads - 1].round == raft->read.round + 1) return true;
    if (peer->n_reads == 1) return false;
    const uint64_t spacing_ns = raft_voters_timeout_ns(raft, READS_SPREAD_MS * NS_PER_MS, 1) /
                                (RAFT_READS_MAX - 1);
    return peer->n_reads == RAFT_READS_MAX || raft->now.ns < peer->read_added_at.ns + spacing_ns;
}

void raft_handle_read_index(struct raft *raft, const struct raft_msg *msg)
{
    struct raft_progress *peer = raft_find_progress(raft, msg->from);

    if (raft->role != RAFT_LEADER) {
        raft_enqueue_message(raft, &(struct raft_msg){
                                       .kind = RAFT_READ_INDEX_REPLY,
                                       .flags = RAFT_REJECT,
                                       .to = msg->from,
                                       .term = raft->state.term,
                                       .round = msg->round,
                                   });
        return;
    }
    if (peer == NULL) return;
    raft_idle_record_activity(raft);
    if (!should_replace_newest_read(raft, peer)) {
        peer->reads[peer->n_reads++].number = 0;
        peer->read_added_at = raft->now;
    }
    struct raft_read_request *newest = &peer->reads[peer->n_reads - 1];
    if (msg->round > newest->number) newest->number = msg->round;
    newest->round = raft->read.round + 1;
    raft->read.round_wanted = true;
}

static void send_read_index_reply(struct raft *raft, struct raft_progress *peer)
{
    raft_enqueue_message(raft, &(struct raft_msg){
                                   .kind = RAFT_READ_INDEX_REPLY,
                                   .to = peer->id,
                                   .term = raft->state.term,
                                   .index = raft->commit,
                                   .log_term = raft_log_term(&raft->log, raft->commit),
                                   .round = peer->reads[0].number,
                               });
    peer->n_reads--;
    memmove(peer->reads, peer->reads + 1, peer->n_reads * sizeof *peer->reads);
}

void raft_confirm_reads(struct raft *raft)
{
    if (!raft_has_committed_in_term(raft)) return;

    const uint64_t round = raft_quorum_value(raft, RAFT_QUORUM_ROUND);
    if (round > raft->read.confirmed_round) raft->read.confirmed_round = round;
    for (uint32_t i = 0; i < raft->n_peers; i++) {
        struct raft_progress *peer = &raft->peers[i];
        while (peer->n_reads > 0 && peer->reads[0].round <= raft->read.confirmed_round)
            send_read_index_reply(raft, peer);
    }
}

/* ---- on a follower ---- */

void raft_fail_pending_reads(struct raft *raft)
{
    if (raft->follower_read.requested == raft->follower_read.completed) return;

    raft->follower_read.failed = raft->follower_read.requested;
    raft->follower_read.completed = raft->follower_read.requested;
    raft->follower_read.must_send = false;
}

void raft_handle_read_index_reply(struct raft *raft, const struct raft_msg *msg)
{
    if (raft->role != RAFT_FOLLOWER || msg->from.v != raft->leader.v) return;
    if (msg->round <= raft->follower_read.completed || msg->round > raft->follower_read.requested)
        return;
    if (msg->flags & RAFT_REJECT) {
        raft_fail_pending_reads(raft);
        return;
    }
    raft->follower_read.result = (struct raft_read_result){msg->round, msg->index};
    raft->follower_read.completed = msg->round;
    raft->follower_read.since = raft->now;
    /* The read index is the leader's commit index, so advance ours, but only over entries
     * that are known to match the leader's log. */
    const struct log_index known = msg->index.v < raft->follower.verified.v
                                       ? msg->index
                                       : raft->follower.verified;
    if (known.v > raft->commit.v) raft->commit = known;
}

/* Sends this follower's ReadIndex request. A request also covers all lower request
 * numbers, so the next request makes up for a lost one. If no new read arrives, the
 * latest request is resent every heartbeat interval. */
void raft_send_read_index(struct raft *raft)
{
    if (raft->follower_read.requested == raft->follower_read.completed) return;
    if (raft->role != RAFT_FOLLOWER || raft->leader.v == 0 ||
        raft->now.ns >= raft->follower_read.since.ns + raft_election_timeout_ns(raft)) {
        raft_fail_pending_reads(raft);
        return;
    }
    if (!raft->follower_read.must_send &&
        raft->now.ns < raft->follower_read.sent_at.ns + raft->settings.heartbeat_ns)
        return;
    raft->follower_read.must_send = false;
    raft->follower_read.sent_at = raft->now;
    raft_enqueue_message(raft, &(struct raft_msg){
                                   .kind = RAFT_READ_INDEX,
                                   .to = raft->leader,
                                   .term = raft->state.term,
                                   .round = raft->follower_read.requested,
                               });
}

static void output_read_result(struct raft *raft, struct raft_out *out,
                               struct raft_read_result done)
{
    raft->follower_read.out[out->n_reads++] = done;
    out->reads = raft->follower_read.out;
}

/* Adds this iteration's ReadIndex results to `out` in ascending order of request number.
 * The order matters, because each result applies to all pending reads up to its
 * number. */
void raft_output_read_results(struct raft *raft, struct raft_out *out)
{
    const struct raft_read_result done = raft->follower_read.result;
    const uint64_t refused = raft->follower_read.failed;

    if (done.round != 0 && done.round < refused) output_read_result(raft, out, done);
    if (refused != 0) output_read_result(raft, out, (struct raft_read_result){refused, {0}});
    if (done.round != 0 && done.round > refused) output_read_result(raft, out, done);
    raft->follower_read.result = (struct raft_read_result){0};
    raft->follower_read.failed = 0;
}

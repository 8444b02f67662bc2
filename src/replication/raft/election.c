/* SPDX-License-Identifier: Apache-2.0 */
/* Leader election: timers, PreVote, voting and stepping down [RAFT 5.2, THESIS 9.6].
 *
 *      FOLLOWER ──timeout──► PRECANDIDATE ──quorum──► CANDIDATE ──quorum──► LEADER
 *
 * A follower that receives TimeoutNow skips the PreVote phase. Every role returns to
 * FOLLOWER on seeing a higher term. A candidate or pre-candidate also does so on losing
 * the election or finding a leader, and a leader does so on losing contact with a quorum.
 *
 * A replica denies its vote to an up-to-date candidate, and does not adopt the
 * candidate's term, in two cases:
 *
 *   1. The replica has received a message from the leader within the election timeout.
 *      This keeps a partitioned or removed server from disrupting a working leader
 *      [THESIS 4.2.3].
 *   2. The leader serves lease reads, and the replica has promised not to vote until
 *      that lease has expired [THESIS 6.4.1].
 *
 * The first rule ends as soon as the connection to the leader breaks or the leader is reported
 * hung, so that the leader is replaced quickly. The second rule does not, because in both cases
 * the leader may still be alive and serving reads. */
#include "base/mutation.h"
#include "replication/raft/orphans.h"
#include "replication/raft/raft_state.h"
#include "replication/raft/timing.h"

/* After a hang, the followers campaign heartbeat_ns / HUNG_CAMPAIGN_DIVISOR apart. The delay is
 * shorter than after a broken connection, because detecting the hang has already taken time. */
enum { HUNG_CAMPAIGN_DIVISOR = 5 };

void raft_reset_election_timer(struct raft *raft)
{
    const uint64_t election_ns = raft_election_timeout_ns(raft);

    raft->election.deadline.ns = raft->now.ns + election_ns + prng_below(&raft->prng, election_ns);
}

bool raft_has_entry_in_epoch(const struct raft *raft)
{
    return term_epoch(raft_log_term(&raft->log, raft->log.last)) == term_epoch(raft->state.term);
}

bool raft_may_campaign(const struct raft *raft)
{
    const struct server_id self = raft->settings.self;
    const struct log_index at = raft_current_config_index(raft);

    if (!raft_trust_may_vote(raft->state.trust)) return false;
    if (raft->is_diverged) return false;
    if (!raft_has_entry_in_epoch(raft) && !IS_MUTANT(raft->settings.mutant, epoch_elects))
        return false;
    /* A voter may campaign. So may a former voter whose removal from the group is not yet
     * committed, because that replica may be the only one whose log is recent enough to
     * win [THESIS 4.2.2]. */
    if (raft_members_has_voter(raft_current_config(raft), self)) return true;
    return at.v > raft->commit.v && raft->n_configs > 1 &&
           raft_members_has_voter(&raft->configs[raft->n_configs - 2].config, self);
}

bool raft_is_unfit_leader(const struct raft *raft, struct server_id id)
{
    return raft->settings.is_unfit != NULL && raft->settings.is_unfit(raft->settings.unfit_ctx, id);
}

static void enter_term(struct raft *raft, struct term term)
{
    check(term.v > raft->state.term.v);

    raft_idle_wake(raft);
    raft_stop_awaiting_anchor(raft);
    raft->state.term = term;
    raft->state.vote.v = 0;
    raft->disk.state_dirty = true;
    raft->election.leader_hung = false;
    raft->follower.offered_snapshot.index.v = 0;
    raft->follower.has_leader_snapshot = false;
    /* The next leader's log may never reach the indexes that the previous leader has reported. */
    raft->staleness.leader_last.v = 0;
    raft->staleness.n_echoes = 0;
}

/* Returns to the follower role and clears the state of the previous role. */
static void leave_role(struct raft *raft)
{
    raft_idle_wake(raft);
    raft_end_leader_transfer(raft);
    if (raft->role == RAFT_LEADER) raft->staleness.lag_start_at = raft->now;
    raft->role = RAFT_FOLLOWER;
    raft->election.is_transfer = false;
    raft->leadership.uncommitted_bytes = raft->leadership.uncommitted_block_bytes = 0;
    raft->loader.is_wanted = raft->loader.is_loading = false;
    raft->loader.n_entries = 0;
    raft->read.round_wanted = false;
    raft->read.lease_used = false;
}

void raft_become_follower(struct raft *raft, struct term term, struct server_id leader)
{
    const bool was_leader = raft->role == RAFT_LEADER;

    if (term.v > raft->state.term.v) {
        enter_term(raft, term);
        raft->leader.v = 0;
        /* Drop the AppendEntries reply that is waiting to be sent. That reply was meant
         * for the old term's leader. */
        raft->follower.ack = (struct raft_pending_ack){0};
        /* `verified` is the index up to which our log is known to match the leader's log.
         * Committed entries match the log of every later leader [RAFT 5.4]. The exception
         * is a leader that a forced failover appointed, so in that case no entry is known
         * to match yet. */
        raft->follower.verified = raft_has_entry_in_epoch(raft) ? raft->commit
                                                                : (struct log_index){0};
        raft->follower.round_seen = 0;
    }
    if (raft->role != RAFT_FOLLOWER) {
        leave_role(raft);
        raft->leader.v = 0;
    }
    if (was_leader) raft_reset_election_timer(raft);
    if (leader.v != raft->leader.v) {
        raft_fail_pending_reads(raft);
        raft->leader = leader;
        raft->election.leader_lost = false;
    }
}

void raft_step_down(struct raft *raft)
{
    raft_become_follower(raft, raft->state.term, (struct server_id){0});
}

void raft_on_leader_contact(struct raft *raft, const struct raft_msg *msg)
{
    raft_become_follower(raft, raft->state.term, msg->from);
    if (UNLIKELY(raft->orphans != NULL)) raft_stop_awaiting_anchor(raft);
    if (raft->restore.is_data_ahead_of_log && raft_is_corrupt(raft)) raft->is_diverged = true;
    raft->election.leader_contact_at = raft->now;
    raft->election.leader_lost = raft->election.leader_hung = false;
    raft->election.campaign_skipped = false;
    raft_reset_election_timer(raft);
    if (msg->flags & RAFT_LEASE)
        raft->election.no_vote_until_ns = raft->now.ns + raft->settings.election_ns;
}

/* Returns true if a leader other than `requester` is active or may hold a lease. */
static bool leader_is_active(const struct raft *raft, struct server_id requester)
{
    /* A leader whose process was paused may have lost its quorum, and may receive a vote
     * request before the CheckQuorum timer makes it step down. So a leader counts as
     * active only if a quorum has replied recently. */
    if (raft->role == RAFT_LEADER) return raft_has_quorum_contact(raft);
    if (raft->leader.v != 0 && raft->leader.v == requester.v) return false;
    if (raft->now.ns < raft->election.no_vote_until_ns) return true;
    return raft->leader.v != 0 && !raft->election.leader_lost &&
           raft->now.ns < raft->election.leader_contact_at.ns + raft_election_timeout_ns(raft);
}

bool raft_must_deny_vote(const struct raft *raft, const struct raft_msg *msg)
{
    if (msg->kind == RAFT_VOTE && (msg->flags & RAFT_TRANSFER)) return false;
    return leader_is_active(raft, msg->from);
}

/* Returns true if the candidate's log is at least as up-to-date as this replica's log
 * [RAFT 5.4.1]: its last term is higher, or the last terms are equal and its log is at
 * least as long.
 *
 * The candidate's last entry must also be from the same epoch (the high bits of a term)
 * as the election. A forced failover starts a new epoch and appoints its first leader,
 * and this rule keeps an election from producing a rival to that leader. */
static bool candidate_is_up_to_date(const struct raft *raft, const struct raft_msg *msg)
{
    const struct term ours = raft_log_term(&raft->log, raft->log.last);

    if (term_epoch(msg->log_term) != term_epoch(msg->term) &&
        !IS_MUTANT(raft->settings.mutant, epoch_elects))
        return false;
    if (IS_MUTANT(raft->settings.mutant, vote_shorter_log)) return true;
    if (IS_MUTANT(raft->settings.mutant, vote_bare_index)) return msg->index.v >= raft->log.last.v;
    if (msg->log_term.v != ours.v) return msg->log_term.v > ours.v;
    return msg->index.v >= raft->log.last.v;
}

static void send_vote_reply(struct raft *raft, const struct raft_msg *to, enum raft_msg_kind kind,
                            struct term term, bool granted)
{
    raft_enqueue_message(raft, &(struct raft_msg){
                                   .kind = kind,
                                   .flags = granted ? 0 : RAFT_REJECT,
                                   .to = to->from,
                                   .term = term,
                               });
}

static bool can_vote(const struct raft *raft)
{
    return raft_trust_may_vote(raft->state.trust) ||
           IS_MUTANT(raft->settings.mutant, doubtful_counts);
}

/* A PreVote only reports whether a real vote would be granted, and changes neither the
 * term nor the vote. A grant carries the proposed term. A rejection carries this
 * replica's term, so that a requester with an older term catches up. */
void raft_handle_prevote(struct raft *raft, const struct raft_msg *msg)
{
    const bool granted = can_vote(raft) && msg->term.v > raft->state.term.v &&
                         !raft_must_deny_vote(raft, msg) && candidate_is_up_to_date(raft, msg);

    send_vote_reply(raft, msg, RAFT_PREVOTE_REPLY, granted ? msg->term : raft->state.term, granted);
    /* We have lost the leader, and the sender's log is behind ours. The sender cannot get
     * our vote, but has lost the leader too and may now grant us its vote. Retry soon. */
    if ((raft->role == RAFT_PRECANDIDATE || raft->election.leader_hung) &&
        !candidate_is_up_to_date(raft, msg))
        raft_election_on_leader_lost(raft);
    /* Two PreVotes can cross despite the random timeouts and the campaign order. Both senders would
     * win the PreVote and then split the vote. The higher id withdraws. */
    if (granted && raft->role == RAFT_PRECANDIDATE && msg->from.v < raft->settings.self.v)
        raft_step_down(raft);
}

/* Replies to a vote request. check_term() has already run, and has raised our term to the
 * request's term if necessary. */
void raft_handle_vote(struct raft *raft, const struct raft_msg *msg)
{
    const bool is_vote_available = raft->state.vote.v == 0
                                       ? raft->leader.v == 0 || raft->leader.v == msg->from.v
                                       : raft->state.vote.v == msg->from.v;
    const bool granted = msg->term.v == raft->state.term.v && is_vote_available && can_vote(raft) &&
                         candidate_is_up_to_date(raft, msg);

    if (granted) {
        if (raft->state.vote.v == 0) raft->disk.state_dirty = true;
        raft->state.vote = msg->from;
        raft_reset_election_timer(raft);
    }
    send_vote_reply(raft, msg, RAFT_VOTE_REPLY, raft->state.term, granted);
}

/* ---- campaigning ---- */

static void request_votes(struct raft *raft, enum raft_msg_kind kind, struct term term)
{
    for (uint32_t i = 0; i < raft->n_peers; i++) {
        struct raft_progress *peer = &raft->peers[i];
        peer->vote_replied = peer->vote_granted = peer->vote_needs_repair = false;
        if (!peer->voter) continue;
        raft_enqueue_message(raft, &(struct raft_msg){
                                       .kind = kind,
                                       .flags = raft->election.is_transfer ? RAFT_TRANSFER : 0,
                                       .to = peer->id,
                                       .term = term,
                                       .index = raft->log.last,
                                       .log_term = raft_log_term(&raft->log, raft->log.last),
                                   });
    }
}

static void become_campaigner(struct raft *raft, enum raft_role role)
{
    if (raft->leader.v != 0) raft_fail_pending_reads(raft);
    raft->leader.v = 0;
    raft->role = role;
    raft_reset_election_timer(raft);
}

/* Returns true if a forced failover may appoint this replica as the first leader of
 * `epoch` (the range of terms that starts with that failover).
 *
 * The cluster metadata names the appointed server for as long as the epoch lasts, so the
 * appointment (RAFT_FORCED_FAILOVER) can arrive again much later. The appointment is valid only
 * for the replica whose log the forced failover examined, and only until the epoch has
 * had its first leader. This function therefore rejects three cases:
 *
 *   - The log already has an entry of the epoch.
 *   - The replica is empty and needs repair, so it was created on this server later.
 *   - The replica is in a later term in which it did not vote for itself, so another
 *     server has campaigned in the epoch. */
bool raft_may_lead_new_epoch(const struct raft *raft, uint32_t epoch)
{
    const struct raft_hard_state *state = &raft->state;

    if (term_epoch(raft_log_term(&raft->log, raft->log.last)) >= epoch) return false;
    if (raft->log.last.v == 0 && !raft_trust_counts_in_quorum(state->trust)) return false;
    return state->term.v <= term_of_epoch(epoch).v ||
           (term_epoch(state->term) == epoch && state->vote.v == raft->settings.self.v);
}

/* Makes this replica leader without requesting votes, because a forced failover has
 * appointed the replica. The failover starts a new epoch (range of terms). The epoch
 * cannot get two first leaders: no other replica can be elected without an entry of the
 * epoch, and the cluster metadata names only one appointed replica. */
void raft_handle_forced_failover(struct raft *raft, const struct raft_event *event)
{
    const uint32_t epoch = term_epoch(event->term);
    const struct raft_members members = event->config == NULL ? (struct raft_members){0}
                                                              : raft_config_members(event->config);

    if (event->config == NULL || !raft_may_lead_new_epoch(raft, epoch) ||
        !raft_members_has_voter(&members, raft->settings.self)) {
        raft->counts.ignored++;
        return;
    }
    if (term_epoch(raft->state.term) < epoch)
        raft_become_follower(raft, term_of_epoch(epoch), (struct server_id){0});
    raft->follower.ack = (struct raft_pending_ack){0};
    become_campaigner(raft, RAFT_CANDIDATE);
    raft->counts.elections++;
    enter_term(raft, term_next(raft->state.term));
    raft->state.vote = raft->settings.self;
    raft->follower.verified = raft->commit;
    raft->follower.round_seen = 0;
    raft_become_leader(raft, event->config);
}

static void count_votes(struct raft *raft);

/* Returns the term in which this replica campaigns.
 *
 * After an outage, the group may have had terms that this replica has missed, and that a voter has
 * forgotten because its disk was restored. Entries of two leaders in one term would look equal, so
 * the replicas could differ for good. Skipping a random number of terms makes that unlikely. A group
 * with one replica skips terms too, because readers of the change feed remember its entries. */
static struct term choose_election_term(struct raft *raft)
{
    enum { OUTAGE_TIMEOUTS = 4 };
    const uint64_t contact_ns = raft->election.leader_contact_at.ns;
    const bool had_outage = contact_ns == 0 ||
                            raft->now.ns >=
                                contact_ns + OUTAGE_TIMEOUTS * raft_election_timeout_ns(raft);
    struct term term = term_next(raft->state.term);

    /* The upper half of the terms is left for elections that skip none. */
    if (had_outage && term_number(raft->state.term) > 0 &&
        term_number(term) >> (TERM_EPOCH_SHIFT - 1) == 0 && raft->settings.term_gap_max > 0 &&
        !IS_MUTANT(raft->settings.mutant, terms_reused, sole_voter_reuses_terms))
        term.v += prng_below(&raft->prng, raft->settings.term_gap_max);
    return term;
}

static void start_election(struct raft *raft, bool transfer)
{
    raft->follower.ack = (struct raft_pending_ack){0};
    become_campaigner(raft, RAFT_CANDIDATE);
    raft->election.is_transfer = transfer;
    raft->counts.elections++;
    enter_term(raft, choose_election_term(raft));
    raft->state.vote = raft->settings.self;
    raft->follower.verified = raft->commit;
    raft->follower.round_seen = 0;
    request_votes(raft, RAFT_VOTE, raft->state.term);
}

static void start_prevote(struct raft *raft)
{
    become_campaigner(raft, RAFT_PRECANDIDATE);
    raft->election.is_transfer = false;
    request_votes(raft, RAFT_PREVOTE, term_next(raft->state.term));
}

/* Acts on the votes received so far. Winning the PreVote starts the election, and winning
 * the election makes this replica leader. The loop lets a single voter pass both steps in
 * one call. */
static void count_votes(struct raft *raft)
{
    while (raft->role == RAFT_PRECANDIDATE || raft->role == RAFT_CANDIDATE) {
        switch (raft_tally_votes(raft)) {
        case RAFT_ELECTION_PENDING: return;
        case RAFT_ELECTION_LOST: raft_step_down(raft); return;
        case RAFT_ELECTION_WON:
            if (raft->role == RAFT_CANDIDATE)
                raft_become_leader(raft, NULL);
            else
                start_election(raft, false);
            break;
        }
    }
}

void raft_handle_vote_reply(struct raft *raft, const struct raft_msg *msg)
{
    const bool pre = msg->kind == RAFT_PREVOTE_REPLY;
    const bool reject = (msg->flags & RAFT_REJECT) != 0;
    struct raft_progress *peer = raft_find_progress(raft, msg->from);

    if (peer == NULL || raft->role != (pre ? RAFT_PRECANDIDATE : RAFT_CANDIDATE)) return;
    if (pre && !reject && msg->term.v != raft->state.term.v + 1) return;
    if ((!pre || reject) && msg->term.v != raft->state.term.v) return;
    if (peer->vote_replied) return;
    peer->vote_replied = true;
    peer->vote_granted = !reject;
    peer->vote_needs_repair = (msg->flags & RAFT_NEEDS_REPAIR) != 0;
    count_votes(raft);
}

void raft_handle_timeout_now(struct raft *raft, const struct raft_msg *msg)
{
    if (raft->role == RAFT_LEADER || raft->leader.v != msg->from.v) return;
    if (msg->round < raft->follower.round_seen || !raft_may_campaign(raft)) return;

    start_election(raft, true);
    count_votes(raft);
}

/* Returns this replica's position, from 0, in the order in which the followers campaign
 * after losing the leader. All replicas compute the same order without communicating,
 * which makes split votes rare. The order differs between groups, so the groups of a
 * failed server get their new leaders on different servers. */
static uint32_t campaign_position(const struct raft *raft)
{
    const struct raft_members *c = raft_current_config(raft);
    uint32_t n = 0, self = 0;

    for (uint16_t i = 0; i < c->n_voters; i++) {
        if (c->voters[i].v == raft->leader.v) continue;
        if (c->voters[i].v == raft->settings.self.v) self = n;
        n++;
    }
    return n == 0 ? 0 : (self + n - raft->settings.campaign_order_seed % n) % n;
}

/* Moves the next election forward because the leader is presumed dead. This replica first
 * waits until the leader's read lease, if any, has expired. The replica then waits one
 * heartbeat interval or round trip per follower that campaigns before it (campaign_position()),
 * plus random jitter. The delay keeps the followers from all campaigning concurrently. */
void raft_election_on_leader_lost(struct raft *raft)
{
    const uint64_t base_ns = raft->settings.heartbeat_ns /
                             (raft->election.leader_hung ? HUNG_CAMPAIGN_DIVISOR : 1);
    const uint64_t interval_ns = raft_voters_timeout_ns(raft, base_ns, 1);
    const uint64_t wait_ns = campaign_position(raft) * interval_ns +
                             prng_below(&raft->prng, interval_ns / 2 + 1);
    uint64_t at_ns = raft->now.ns > raft->election.no_vote_until_ns
                         ? raft->now.ns
                         : raft->election.no_vote_until_ns;

    raft->election.leader_lost = true;
    at_ns += wait_ns;
    if (at_ns < raft->election.deadline.ns) raft->election.deadline.ns = at_ns;
}

/* A hung leader may only be partitioned, and may return a moment later. With ACK async, such a
 * leader keeps acknowledging writes, which an election would discard. A partition that is shorter
 * than the election timeout must lose no write, so these groups wait for that timeout. */
void raft_election_on_peer_hung(struct raft *raft, struct server_id id)
{
    if (raft->role != RAFT_FOLLOWER || raft->leader.v != id.v) return;
    if (!raft_members_has_voter(raft_current_config(raft), raft->settings.self)) return;
    if (raft_may_ack_async(raft) && !IS_MUTANT(raft->settings.mutant, hang_elects_async)) return;
    if (IS_MUTANT(raft->settings.mutant, hang_ignores_lease)) raft->election.no_vote_until_ns = 0;

    raft_idle_wake(raft);
    raft->election.leader_hung = true;
    raft_election_on_leader_lost(raft);
}

/* Makes a pre-candidate retry its PreVote soon. The PreVote has not reached a quorum so
 * far, but a peer has just reconnected, so a quorum may be available again. */
void raft_election_on_peer_up(struct raft *raft)
{
    if (raft->role == RAFT_PRECANDIDATE) raft_election_on_leader_lost(raft);
}

static void on_election_timeout(struct raft *raft)
{
    const bool skips = !raft->election.campaign_skipped &&
                       raft_is_unfit_leader(raft, raft->settings.self);

    raft->election.campaign_skipped |= skips;
    /* The election timer has expired, but this replica may not campaign (a learner, for
     * example). The replica only records that the leader is now unknown. */
    if (skips || !raft_may_campaign(raft)) {
        raft_step_down(raft);
        raft_reset_election_timer(raft);
        return;
    }
    start_prevote(raft);
    count_votes(raft);
}

/* A replica that is the only voter may become leader without waiting for the election
 * timeout, but only if the configuration that made it the only voter is committed. Until
 * then, the previous leader may still be executing that membership change and serving
 * lease reads. Even afterwards, that leader's last writes may be waiting for a learner (the
 * ACK option). So a replica that still has a leader waits for the leader's TimeoutNow. */
bool raft_may_lead_immediately(const struct raft *raft)
{
    return raft->leader.v == 0 && raft_is_sole_voter(raft) && raft_may_campaign(raft) &&
           raft_current_config_index(raft).v <= raft->commit.v;
}

void raft_election_on_tick(struct raft *raft)
{
    if (raft->role == RAFT_LEADER) return;
    if (raft_may_lead_immediately(raft)) {
        start_prevote(raft);
        count_votes(raft);
    } else if (raft->now.ns >= raft->election.deadline.ns) {
        on_election_timeout(raft);
    }
}

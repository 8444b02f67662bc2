/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the detection and repair of Raft replicas that have lost data; see trust.h.
 * This file has all transitions of a replica's own record of data loss (enum raft_trust),
 * and of the leader's record for each peer (enum raft_repair_state). */
#include "replication/raft/trust.h"

#include "base/minmax.h"
#include "base/mutation.h"
#include "replication/raft/raft_state.h"

enum {
    INTACT = RAFT_TRUST_INTACT,
    REBOOTED = RAFT_TRUST_REBOOTED,
    REJOINED = RAFT_TRUST_REJOINED,
    CORRUPT = RAFT_TRUST_CORRUPT,
    NEVER = RAFT_TRUST_END,
};

/* The transition table of enum raft_trust, indexed by event and current state.
 * RAFT_TRUST_ON_LOSS_DETECTED (the leader reports a data loss) does not change a replica that
 * already reports that it needs repair. NEVER marks impossible transitions: a replica
 * that may not become a candidate cannot be elected. */
/* clang-format off */
static const uint8_t transitions[RAFT_TRUST_EVENT_END][RAFT_TRUST_END] = {
    /* current state: INTACT, REBOOTED, REJOINED, CORRUPT */
    [RAFT_TRUST_ON_CORRUPTION]    = {CORRUPT,  CORRUPT,  CORRUPT,  CORRUPT},
    [RAFT_TRUST_ON_REBOOT] = {REBOOTED, REBOOTED, REJOINED, CORRUPT},
    [RAFT_TRUST_ON_REJOIN]    = {REJOINED, REJOINED, REJOINED, CORRUPT},
    [RAFT_TRUST_ON_LOSS_DETECTED]   = {CORRUPT,  REBOOTED, REJOINED, CORRUPT},
    [RAFT_TRUST_ON_REPAIRED]   = {INTACT,    INTACT,    INTACT,    INTACT},
    [RAFT_TRUST_ON_ELECTED]   = {INTACT,    INTACT,    NEVER,    NEVER},
    [RAFT_TRUST_ON_FORCED_FAILOVER]   = {INTACT,    INTACT,    INTACT,    INTACT},
};
/* clang-format on */

enum raft_trust raft_trust_next_state(enum raft_trust trust, enum raft_trust_event event)
{
    check(trust < RAFT_TRUST_END);
    check(event > 0);
    check(event < RAFT_TRUST_EVENT_END);
    check(transitions[event][trust] != NEVER);
    return (enum raft_trust)transitions[event][trust];
}

bool raft_trust_may_vote(enum raft_trust trust)
{
    return trust == RAFT_TRUST_INTACT || trust == RAFT_TRUST_REBOOTED;
}

bool raft_trust_counts_in_quorum(enum raft_trust trust)
{
    return trust == RAFT_TRUST_INTACT;
}

bool raft_trust_has_hard_state(enum raft_trust trust)
{
    return trust == RAFT_TRUST_INTACT || trust == RAFT_TRUST_REJOINED;
}

void raft_trust_apply_event(struct raft *raft, enum raft_trust_event event)
{
    const enum raft_trust trust = raft_trust_next_state(raft->state.trust, event);

    if (trust == raft->state.trust) return;
    raft->state.trust = trust;
    /* Schedule a disk write of the changed trust state. Outgoing messages wait until that
     * write is durable. */
    raft->disk.state_dirty = true;
}

struct log_index raft_trust_verifiable_index(const struct raft *raft, struct log_index index)
{
    const struct log_index next = {max_u64(raft->commit.v, raft->follower.verified.v) + 1};

    if (raft->state.trust != RAFT_TRUST_CORRUPT || index.v <= next.v) return index;
    return raft_log_find_conflict_by_term(&raft->log, index, raft_log_term(&raft->log, next));
}

/* ---- the leader's repair state for each peer ---- */

/* Starts or restarts the repair of `peer`, which has lost data. Resets the match index,
 * because the peer's earlier acknowledgements are no longer reliable. Also records the
 * two goals of the repair: the log index that the peer must reach, and the heartbeat
 * round that the other voters must reply to. */
static void begin_repair(struct raft *raft, struct raft_progress *peer,
                         enum raft_repair_state state)
{
    raft_idle_wake(raft); /* An idle leader cannot run a heartbeat round. */
    peer->repair = state;
    if (!IS_MUTANT(raft->settings.mutant, doubtful_counts)) peer->match.v = 0;
    peer->repair_target_index = raft->log.last;
    peer->repair_round = raft->read.round + 1;
    raft->read.round_wanted = true;
    if (peer->state != RAFT_PROGRESS_SNAPSHOT)
        raft_progress_become_probe(peer, raft->log.last.v + 1);
}

/* Returns true if `msg` proves that the peer has lost acknowledged entries.
 *
 * A leader never removes entries from its own log. A peer that has acknowledged up to
 * `match` therefore has no reason to reject a prevLogIndex at or below `match`, or to
 * send a hint below `match`. Such a rejection is proof only if the append was sent after
 * the acknowledgement arrived. The rejection of an earlier append may simply have been
 * delayed. */
static bool reply_proves_data_loss(const struct raft_progress *peer, const struct raft_msg *msg)
{
    if (msg->kind != RAFT_APPEND_REPLY || !(msg->flags & RAFT_REJECT)) return false;
    if (peer->match.v == 0 || msg->sent_ns <= peer->match_advanced_at.ns) return false;
    return msg->index.v <= peer->match.v || msg->commit.v < peer->match.v;
}

/* Starts the repair of a peer that has not noticed its own data loss, and informs the
 * peer immediately. The peer must persist the fact, so that the peer stops voting and
 * reports its state to later leaders. */
static void on_data_loss_detected(struct raft *raft, struct raft_progress *peer)
{
    begin_repair(raft, peer, RAFT_REPAIR_DETECTED);
    peer->send_now = true;
    raft->peer_with_data_loss = peer->id;
    raft->counts.data_losses_detected++;
}

/* Updates the repair state of `peer` from its reply `msg`. A reply without
 * RAFT_NEEDS_REPAIR ends the repair only if the reply accepts a request that carried
 * RAFT_REPAIRED (repair complete). Any other reply without the flag may predate the data
 * loss, or come from a peer that has not yet learned of the loss. */
void raft_repair_on_reply(struct raft *raft, struct raft_progress *peer, const struct raft_msg *msg)
{
    const bool loss = reply_proves_data_loss(peer, msg);

    if (msg->flags & RAFT_NEEDS_REPAIR) {
        /* If the peer has lost entries again during its repair, the repair starts
         * over. */
        if (peer->repair == RAFT_REPAIR_NONE || loss) begin_repair(raft, peer, RAFT_REPAIR_RUNNING);
        if (peer->repair == RAFT_REPAIR_DETECTED) peer->repair = RAFT_REPAIR_RUNNING;
        peer->has_hard_state = msg->kind == RAFT_APPEND_REPLY && (msg->flags & RAFT_HAS_HARD_STATE);
    } else if (loss && peer->repair == RAFT_REPAIR_NONE) {
        on_data_loss_detected(raft, peer);
    } else if (peer->repair == RAFT_REPAIR_FINISHING && msg->kind == RAFT_APPEND_REPLY &&
               !(msg->flags & RAFT_REJECT) && msg->sent_ns >= peer->repaired_at.ns) {
        peer->repair = RAFT_REPAIR_NONE;
    }
}

/* Messages to `peer` were lost, so the peer may have restarted and lost more data. An
 * unfinished repair therefore starts over. Otherwise replies from before the restart
 * could make the leader consider the restarted peer repaired. */
void raft_repair_on_peer_lost(struct raft *raft, struct raft_progress *peer)
{
    const enum raft_repair_state state = peer->repair == RAFT_REPAIR_FINISHING ? RAFT_REPAIR_RUNNING
                                                                               : peer->repair;

    if (state != RAFT_REPAIR_NONE) begin_repair(raft, peer, state);
}

/* Returns true if `peer` may vote and count for commits again. The peer may have lost
 * part of its disk state, and the leader started to repair it by resending the log. The
 * repair is complete when the peer has every entry that could have been committed when
 * the repair began, and every other voter has replied to a heartbeat round that started
 * after the repair began.
 *
 * The heartbeat round guards against a forgotten vote. The peer may have voted for
 * another server in a higher term before losing its state. A reply from that server which
 * was already in flight would not reveal the higher term, but a reply to a new round
 * does. The round is unnecessary if the peer still has its term and vote.
 *
 * For a learner of a committed configuration, the replies of a quorum suffice. They prove that no
 * later leader has promoted the learner. A candidate that could count the forgotten vote then has
 * another configuration, so it lacks a committed entry and cannot win. */
static bool repair_is_complete(const struct raft *raft, const struct raft_progress *peer)
{
    if (peer->match.v < peer->repair_target_index.v) return false;
    if (peer->has_hard_state) return true;
    if (!peer->voter && raft_current_config_index(raft).v <= raft->commit.v &&
        !IS_MUTANT(raft->settings.mutant, learner_awaits_all)) {
        if (raft->read.confirmed_round >= peer->repair_round) return true;
        if (IS_MUTANT(raft->settings.mutant, learner_awaits_quorum)) return false;
    }
    for (uint32_t i = 0; i < raft->n_peers; i++) {
        const struct raft_progress *other = &raft->peers[i];
        if (other != peer && other->voter && other->round_acked < peer->repair_round) return false;
    }
    return true;
}

void raft_repair_try_finish(struct raft *raft, struct raft_progress *peer)
{
    if (peer->repair != RAFT_REPAIR_RUNNING || !repair_is_complete(raft, peer)) return;
    peer->repair = RAFT_REPAIR_FINISHING;
    peer->send_now = true;
    peer->repaired_at = raft->now;
}

/* SPDX-License-Identifier: Apache-2.0 */
/* A replica's trust in its own log, and a leader's in those of its peers.  Nothing else moves
 * either. */
#include "replication/raft/trust.h"

#include "replication/raft/raft_state.h"

enum {
    WHOLE = RAFT_TRUST_WHOLE,
    REBOOTED = RAFT_TRUST_REBOOTED,
    RETURNED = RAFT_TRUST_RETURNED,
    DAMAGED = RAFT_TRUST_DAMAGED,
    NEVER = RAFT_TRUST_END,
};

/* An accusation tells a doubtful replica nothing new: its answers say so already.  A replica that
 * may not stand is never elected. */
/* clang-format off */
static const uint8_t next[RAFT_TRUST_EVENT_END][RAFT_TRUST_END] = {
    /* from                      WHOLE     REBOOTED  RETURNED  DAMAGED */
    [RAFT_TRUST_ON_DAMAGE]    = {DAMAGED,  DAMAGED,  DAMAGED,  DAMAGED},
    [RAFT_TRUST_ON_POWER_CUT] = {REBOOTED, REBOOTED, RETURNED, DAMAGED},
    [RAFT_TRUST_ON_RETURN]    = {RETURNED, RETURNED, RETURNED, DAMAGED},
    [RAFT_TRUST_ON_ACCUSED]   = {DAMAGED,  REBOOTED, RETURNED, DAMAGED},
    [RAFT_TRUST_ON_CLEARED]   = {WHOLE,    WHOLE,    WHOLE,    WHOLE},
    [RAFT_TRUST_ON_ELECTED]   = {WHOLE,    WHOLE,    NEVER,    NEVER},
    [RAFT_TRUST_ON_DECREED]   = {WHOLE,    WHOLE,    WHOLE,    WHOLE},
};
/* clang-format on */

enum raft_trust raft_trust_after(enum raft_trust trust, enum raft_trust_event event)
{
    check(trust < RAFT_TRUST_END);
    check(event > 0);
    check(event < RAFT_TRUST_EVENT_END);
    check(next[event][trust] != NEVER);
    return (enum raft_trust)next[event][trust];
}

bool raft_trust_elects(enum raft_trust trust)
{
    return trust == RAFT_TRUST_WHOLE || trust == RAFT_TRUST_REBOOTED;
}

bool raft_trust_counts(enum raft_trust trust)
{
    return trust == RAFT_TRUST_WHOLE;
}

bool raft_trust_recalls(enum raft_trust trust)
{
    return trust == RAFT_TRUST_WHOLE || trust == RAFT_TRUST_RETURNED;
}

void raft_trust_move(struct raft *raft, enum raft_trust_event event)
{
    const enum raft_trust trust = raft_trust_after(raft->state.trust, event);

    if (trust == raft->state.trust) return;
    raft->state.trust = trust;
    raft->state_dirty = true; /* it must be on disk before we say so */
}

/* --- a leader's peers --- */

/* Nothing that it said before can be relied on. */
static void begin(struct raft *raft, struct raft_progress *peer, enum raft_doubt doubt)
{
    peer->doubt = doubt;
    if (!raft->settings.bug_doubtful_counts) peer->match.v = 0;
    peer->doubt_last = raft->log.last;
    peer->doubt_round = raft->round + 1;
    raft->round_wanted = true;
    if (peer->flow != RAFT_FLOW_SNAPSHOT)
        raft_replicate_probe(peer, raft->log.last.v + 1);
}

/* Whether a refusal shows that entries are gone which this replica had acknowledged.  In a
 * term a log only grows at its leader, so a peer that has acknowledged up to match
 * refuses nothing at or below it, and hints at nothing below it.  Only an answer to what
 * left after that acknowledgement had come is a proof: an older one may just have been
 * overtaken. */
static bool shows_loss(const struct raft_progress *peer, const struct raft_msg *msg)
{
    if (msg->kind != RAFT_APPEND_REPLY || !(msg->flags & RAFT_REJECT)) return false;
    if (peer->match.v == 0 || msg->sent_ns <= peer->matched.ns) return false;
    return msg->index.v <= peer->match.v || msg->commit.v < peer->match.v;
}

/* It has to learn of it from us: it must not vote either, and the next leader must hear. */
static void accuse(struct raft *raft, struct raft_progress *peer)
{
    begin(raft, peer, RAFT_REPAIR_ACCUSED);
    peer->send_now = true;
    raft->accused = peer->id;
    raft->accusations++;
}

/* An answer without the flag ends the doubt only when it is to an append that cleared it: any
 * other may be older than the doubt, or come from one that does not know of it yet. */
void raft_trust_judge(struct raft *raft, struct raft_progress *peer,
                      const struct raft_msg *msg)
{
    const bool loss = shows_loss(peer, msg);

    if (msg->flags & RAFT_NEEDS_REPAIR) {
        /* With a loss it lacks once more what it had taken in since we heard of its doubt. */
        if (peer->doubt == RAFT_REPAIR_NONE || loss) begin(raft, peer, RAFT_REPAIR_TOLD);
        if (peer->doubt == RAFT_REPAIR_ACCUSED) peer->doubt = RAFT_REPAIR_TOLD;
        peer->remembers = msg->kind == RAFT_APPEND_REPLY && (msg->flags & RAFT_REMEMBERS);
    } else if (loss && peer->doubt == RAFT_REPAIR_NONE) {
        accuse(raft, peer);
    } else if (peer->doubt == RAFT_REPAIR_CLEARING && msg->kind == RAFT_APPEND_REPLY &&
               !(msg->flags & RAFT_REJECT) && msg->sent_ns >= peer->cleared.ns) {
        peer->doubt = RAFT_REPAIR_NONE;
    }
}

/* Its next life may have lost more: a doubt that is still open begins again with it, or that
 * life would be cleared by what this one has answered. */
void raft_trust_on_peer_lost(struct raft *raft, struct raft_progress *peer)
{
    const enum raft_doubt again = peer->doubt == RAFT_REPAIR_CLEARING ? RAFT_REPAIR_TOLD
                                                                      : peer->doubt;

    if (again != RAFT_REPAIR_NONE) begin(raft, peer, again);
}

/* Whole again: it holds all that could be committed when the doubt was heard of, and all
 * other voters have since answered in this term.  The rounds matter: an answer that was
 * under way before could come from a voter that stands in a higher term by now, with a
 * vote that the doubtful one gave it and forgot. */
static bool doubt_is_over(const struct raft *raft, const struct raft_progress *peer)
{
    if (peer->match.v < peer->doubt_last.v) return false;
    if (peer->remembers) return true;
    for (uint32_t i = 0; i < raft->n_peers; i++) {
        const struct raft_progress *other = &raft->peers[i];
        if (other != peer && other->voter && other->round_heard < peer->doubt_round)
            return false;
    }
    return true;
}

void raft_trust_clear(struct raft *raft, struct raft_progress *peer)
{
    if (peer->doubt != RAFT_REPAIR_TOLD || !doubt_is_over(raft, peer)) return;
    peer->doubt = RAFT_REPAIR_CLEARING;
    peer->send_now = true;
    peer->cleared = raft->now;
}

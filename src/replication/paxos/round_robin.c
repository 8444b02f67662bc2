/* SPDX-License-Identifier: Apache-2.0 */
/* Makes the servers that want the same hash slot own it in turn.
 *
 * Paxos lets any server preempt the owner of a slot. With preemption alone, the nearest servers
 * always win, and the losers' pending writes are discarded. So the right to run Phase 1 is passed
 * around like a token. The "holder" is the server that has this right: the proposer of the highest
 * known round, or the server to which it passed the slot.
 *
 *   1. A server that wants a busy slot sends TURN_REQUEST to all members. Every member
 *      records the request until the sender's PREPARE arrives. Any future holder
 *      therefore knows who is waiting, however far away that server is.
 *   2. The holder replies QUEUED. The other members reply HOLDER and name the holder.
 *   3. The holder finishes its writes. It then sends HOLDER to the waiting members and
 *      names the next of them in the member list.
 *
 * A waiting server preempts a holder that is disconnected, does not reply, or does not pass the
 * slot on. An idle slot is acquired without a TURN_REQUEST.
 *
 * Two servers can still run Phase 1 concurrently, for example for an idle slot. The one with the
 * lower round may have started to write. Such a server is a "rival": it owns the slot's latest
 * state, or has sent a PREPARE since. The acceptors report the rivals, and Phase 1 waits until each
 * reachable rival has stopped and reported its last write. The new owner then continues from that
 * write, so no write is discarded.
 *
 * Safety depends on none of these rules. */
#include "replication/paxos/paxos_state.h"

enum {
    /* Preempt a holder that replies but keeps the slot for this many resend intervals. */
    TURN_REQUESTS_MAX = 3,
    /* An operation over many hash slots (a sweep or a survey) waits this many additional resend
     * intervals before it preempts the owner of a slot. */
    SWEEP_RESENDS = 5,
    /* The longest time for which an owner keeps a hash slot for one of its queued requests while
     * other servers wait for the slot, in units of tenure_ns. This gives a pipeline time to acquire
     * its other slots. The time must be shorter than TURN_REQUESTS_MAX resend intervals, and longer
     * than the 5 to 6 round trips in which a slot passes through two other servers and returns. */
    PREFETCH_TENURES = 28,
};

/* Returns a bit mask of the other members that are connected and responsive. */
static uint32_t reachable_members(const struct paxos *p)
{
    uint32_t set = 0;

    for (uint32_t i = 0; i < p->n_members; i++)
        if (i != p->self && p->members[i].is_connected && !p->members[i].is_unresponsive)
            set |= member_bit(i);
    return set;
}

/* Returns a member bit mask that contains only server `id`, or 0 if `id` is not a member. */
static uint32_t member_set_of(const struct paxos *p, struct server_id id)
{
    const uint32_t member = paxos_member_index(p, id);

    return member < p->n_members ? member_bit(member) : 0;
}

static struct server_id slot_holder(const struct paxos_slot *state)
{
    return state->holder.v != 0 ? state->holder : round_proposer(state->latest.promised);
}

static void send_to_members(struct paxos *p, uint32_t members, const struct paxos_message *m)
{
    for (uint32_t i = 0; i < p->n_members; i++)
        if (i != p->self && (members & member_bit(i))) paxos_send(p, i, m);
}

/* Marks each server in the bit mask `members` as unresponsive if that server has sent nothing since
 * `proposer` sent its request. */
static void mark_unresponsive(struct paxos *p, const struct paxos_proposer *proposer,
                              uint32_t members)
{
    for (uint32_t i = 0; i < p->n_members; i++)
        if ((members & member_bit(i)) && p->members[i].received_at.ns <= proposer->sent_at.ns)
            p->members[i].is_unresponsive = true;
}

static bool is_reply_overdue(const struct paxos *p, const struct paxos_proposer *proposer)
{
    return p->now.ns >= proposer->sent_at.ns + p->resend_ns;
}

/* A sweep waits longer than other requests, until it has missed its turn twice. A holder that can
 * never finish, such as a corrupt replica, is otherwise always preempted by another server, which
 * then passes the slot back to that holder. */
static uint32_t extra_resends(const struct paxos *p, const struct paxos_proposer *proposer)
{
    const bool is_starving = proposer->n_holder_changes > 2 * p->n_members;

    return proposer->is_for_sweep && !is_starving ? SWEEP_RESENDS : 0;
}

static void mark_slot_active(const struct paxos *p, struct paxos_slot *state)
{
    state->active_until.ns = p->now.ns + p->resend_ns;
}

bool paxos_slot_is_idle(const struct paxos *p, const struct paxos_slot *state)
{
    return p->now.ns >= state->active_until.ns && state->waiting == 0;
}

/* ---- waiting for a turn ---- */

bool paxos_holder_is_reachable(const struct paxos *p, const struct paxos_slot *state)
{
    return (member_set_of(p, slot_holder(state)) & reachable_members(p)) != 0 &&
           !p->config.always_preempts;
}

void paxos_request_turn(struct paxos *p, struct paxos_slot *state, bool everyone)
{
    const struct paxos_message m = {.kind = PAXOS_MSG_TURN_REQUEST, .slot = state->number};
    struct paxos_proposer *proposer = state->proposer;

    if (!paxos_holder_is_reachable(p, state)) {
        paxos_start_phase1(p, state);
        return;
    }
    proposer->phase = PROPOSER_AWAITING_TURN;
    proposer->sent_at = p->now;
    paxos_set_timer(p, proposer, p->resend_ns);
    send_to_members(p, everyone ? UINT32_MAX : member_set_of(p, slot_holder(state)), &m);
}

void paxos_on_turn_timeout(struct paxos *p, struct paxos_proposer *proposer)
{
    if (is_reply_overdue(p, proposer) && proposer->n_retries >= extra_resends(p, proposer))
        mark_unresponsive(p, proposer, member_set_of(p, slot_holder(proposer->slot)));
    if (++proposer->n_retries < TURN_REQUESTS_MAX + extra_resends(p, proposer))
        paxos_request_turn(p, proposer->slot, true);
    else
        paxos_start_phase1(p, proposer->slot);
}

bool paxos_raise_round(struct paxos_slot *state, uint64_t round)
{
    if (round <= state->highest_seen_round || round <= state->latest.promised) return false;
    state->highest_seen_round = round;
    state->holder = round_proposer(round);
    return true;
}

void paxos_observe_round(struct paxos *p, struct paxos_slot *state, uint64_t round)
{
    struct paxos_proposer *proposer = state->proposer;

    mark_slot_active(p, state);
    if (!paxos_raise_round(state, round)) return;
    if (proposer == NULL || proposer->phase != PROPOSER_AWAITING_TURN ||
        !paxos_holder_is_reachable(p, state))
        return;
    /* Another server now has its turn with the hash slot, so request a turn from that server. After
     * every n_members such changes, send the request to all members, in case one has missed it. */
    proposer->n_retries = proposer->n_redirects = 0;
    paxos_request_turn(p, state, ++proposer->n_holder_changes % p->n_members == 0);
}

/* ---- passing a hash slot on ---- */

/* Makes the next waiting member the holder. Does nothing if no member is waiting. */
static void pass_slot_to_next_waiter(struct paxos *p, struct paxos_slot *state)
{
    const uint32_t waiting = state->waiting & reachable_members(p);
    uint32_t next = !IS_MUTANT(p->config.mutant, paxos_unfair) ? p->self : p->n_members - 1;

    if (waiting == 0) return;
    do
        next = (next + 1) % p->n_members;
    while (!(waiting & member_bit(next)));
    state->holder = p->members[next].id;
    state->waiting &= ~member_bit(next);
    mark_slot_active(p, state);
    send_to_members(p, waiting,
                    &(struct paxos_message){
                        .kind = PAXOS_MSG_HOLDER, .slot = state->number, .round = state->holder.v});
}

/* Returns true if this server has a higher id than every waiting member. This breaks the tie when
 * two pipelines each own slots that the other needs. Without it, they would exchange the slots
 * forever. */
static bool outranks_waiters(const struct paxos *p, const struct paxos_slot *state)
{
    for (uint32_t i = 0; i < p->n_members; i++)
        if ((state->waiting & member_bit(i)) && p->members[i].id.v > p->config.self.v) return false;
    return true;
}

/* All hash slots that this server keeps for queued requests are released at the same time, so they
 * also return to this server together. With a separate time for each slot, other servers would
 * always own some of the slots, and a long pipeline would wait for every server's turn after every
 * few writes. */
void paxos_begin_turn(struct paxos *p, struct paxos_proposer *proposer)
{
    if (p->now.ns >= p->prefetch_until.ns)
        p->prefetch_until.ns = p->now.ns + PREFETCH_TENURES * p->tenure_ns;
    proposer->owned_since = p->now;
    proposer->prefetch_until = p->prefetch_until;
}

/* Returns how long after Phase 1 the owner keeps a slot that other members wait for. */
static uint64_t slot_hold_time_ns(const struct paxos *p, const struct paxos_proposer *proposer)
{
    if (proposer->has_written) return 0;
    switch (proposer->need) {
    case NEED_NOW: return p->resend_ns;
    case NEED_SOON: {
        const uint64_t shared_ns = proposer->prefetch_until.ns - proposer->owned_since.ns;
        return outranks_waiters(p, proposer->slot) && shared_ns > p->tenure_ns ? shared_ns
                                                                               : p->tenure_ns;
    }
    case NEED_NONE: break;
    }
    return p->config.backoff_ns;
}

static bool has_reachable_waiter(const struct paxos *p, const struct paxos_slot *state)
{
    return state->waiting != 0 && (state->waiting & reachable_members(p)) != 0;
}

static bool may_release_slot(const struct paxos *p, const struct paxos_proposer *proposer)
{
    return proposer->phase == PROPOSER_OWNER && proposer->writes == NULL &&
           proposer->slot->in_doubt == NULL && has_reachable_waiter(p, proposer->slot);
}

bool paxos_turn_is_over(const struct paxos *p, const struct paxos_proposer *proposer)
{
    return proposer->has_written && has_reachable_waiter(p, proposer->slot) &&
           p->now.ns > proposer->owned_since.ns + p->tenure_ns;
}

void paxos_schedule_release(struct paxos *p, struct paxos_proposer *proposer)
{
    if (!may_release_slot(p, proposer)) return;
    const uint64_t at_ns = proposer->owned_since.ns + slot_hold_time_ns(p, proposer);
    if (proposer->timer.position == 0 || at_ns < proposer->timer.key)
        heap_set(&p->timers, &proposer->timer, at_ns);
}

bool paxos_try_release_slot(struct paxos *p, struct paxos_proposer *proposer)
{
    struct paxos_slot *state = proposer->slot;

    if (!may_release_slot(p, proposer) ||
        p->now.ns < proposer->owned_since.ns + slot_hold_time_ns(p, proposer))
        return false;
    paxos_count_conflict(p, proposer);
    state->n_losses = 0;
    paxos_proposer_free(p, state);
    pass_slot_to_next_waiter(p, state);
    p->progressed = true;
    return true;
}

/* ---- the messages TURN_REQUEST and HOLDER ---- */

static bool is_proposing(const struct paxos_proposer *proposer)
{
    return proposer != NULL && proposer->phase != PROPOSER_AWAITING_TURN &&
           proposer->phase != PROPOSER_BACKOFF;
}

void paxos_on_turn_request(struct paxos *p, const struct paxos_message *m, struct paxos_slot *state)
{
    struct paxos_message reply = {
        .kind = PAXOS_MSG_HOLDER, .slot = state->number, .round = slot_holder(state).v};

    state->waiting |= member_bit(m->from);
    if (is_proposing(state->proposer)) {
        reply.kind = PAXOS_MSG_QUEUED;
        if (p->has_turns) paxos_send(p, m->from, &reply);
        paxos_schedule_release(p, state->proposer);
    } else if (reply.round == p->config.self.v) {
        pass_slot_to_next_waiter(p, state);
    } else {
        paxos_send(p, m->from, &reply);
    }
}

void paxos_on_holder_message(struct paxos *p, const struct paxos_message *m,
                             struct paxos_slot *state)
{
    struct paxos_proposer *proposer = state->proposer;
    const bool is_awaiting_turn = proposer != NULL && proposer->phase == PROPOSER_AWAITING_TURN;
    const bool is_ours = m->round == p->config.self.v || m->round == 0;

    /* Accept this message only from the server whose turn it is to own the hash slot (the holder).
     * Other members may have outdated information. */
    if (p->members[m->from].id.v != slot_holder(state).v || is_proposing(proposer)) return;
    if (is_ours && is_awaiting_turn) {
        paxos_start_phase1(p, state);
        proposer->stopped |= member_bit(m->from);
    } else if (is_ours) {
        state->holder = p->config.self;
        pass_slot_to_next_waiter(p, state);
    } else if (is_awaiting_turn && proposer->n_redirects++ < p->n_members) {
        state->holder.v = (uint32_t)m->round;
        paxos_request_turn(p, state, false);
    }
}

void paxos_stop_waiting_for_member(struct paxos *p, uint32_t member)
{
    const struct server_id id = p->members[member].id;
    uint64_t at = 0, key;
    void *value;

    while (hmap_next(&p->slots, &at, &key, &value)) {
        struct paxos_slot *state = value;
        struct paxos_proposer *proposer = state->proposer;
        if (proposer != NULL &&
            ((proposer->phase == PROPOSER_AWAITING_TURN && slot_holder(state).v == id.v) ||
             (proposer->phase == PROPOSER_PREPARING && (proposer->rivals & member_bit(member)))))
            paxos_set_timer(p, proposer, 0);
        state->waiting &= ~member_bit(member);
        if (state->holder.v == id.v) state->holder.v = 0;
    }
}

/* ---- rivals ---- */

uint32_t paxos_known_rivals(const struct paxos *p, const struct paxos_slot *state)
{
    return state->preempted | member_set_of(p, round_proposer(state->latest.promised)) |
           member_set_of(p, round_proposer(state->latest.accepted.round));
}

void paxos_send_rivals(struct paxos *p, const struct paxos_message *m,
                       const struct paxos_slot *state)
{
    const uint32_t rivals = paxos_known_rivals(p, state) & ~member_bit(m->from);
    const struct server_id writer = round_proposer(state->latest.accepted.round);
    /* The PROMISE already identifies the hash slot's last writer, so no RIVALS message is needed
     * for that server alone. If this server is the last writer, it does send RIVALS, so that the
     * proposer need not wait for this server's disk. */
    const uint32_t implied = writer.v == p->config.self.v ? 0 : member_set_of(p, writer);

    if (!p->has_turns || (rivals & ~implied) == 0) return;
    p->scratch.len = 0;
    for (uint32_t i = 0; i < p->n_members; i++)
        if (rivals & member_bit(i)) buf_put_varint(&p->scratch, p->members[i].id.v);
    paxos_send(p, m->from,
               &(struct paxos_message){.kind = PAXOS_MSG_RIVALS,
                                       .slot = m->slot,
                                       .round = m->round,
                                       .ballot = state->latest.accepted,
                                       .body = buf_bytes(&p->scratch)});
}

void paxos_record_rivals(const struct paxos *p, struct paxos_proposer *proposer,
                         const struct paxos_message *m)
{
    struct cursor in = cursor_of(m->body);
    uint64_t id;

    proposer->stopped |= member_bit(m->from);
    proposer->rivals |= member_set_of(p, round_proposer(m->ballot.round));
    while (get_varint(&in, &id))
        proposer->rivals |= member_set_of(p, (struct server_id){(uint32_t)id});
}

bool paxos_awaits_rivals(struct paxos *p, const struct paxos_proposer *proposer)
{
    const uint32_t awaited = proposer->rivals & ~proposer->stopped & reachable_members(p);

    if (awaited == 0 || !p->has_turns || IS_MUTANT(p->config.mutant, paxos_rivals)) return false;
    if (!is_reply_overdue(p, proposer) || proposer->n_retries < extra_resends(p, proposer))
        return true;
    mark_unresponsive(p, proposer, awaited);
    return false;
}

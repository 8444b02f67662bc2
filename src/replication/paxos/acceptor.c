/* SPDX-License-Identifier: Apache-2.0 */
/* The acceptor role of MODE paxos: handles the requests of proposers and readers for a hash slot.
 * The acceptor sends a promise, acknowledgement or read confirmation only once the state that the
 * reply reports is on disk (P5 in paxos_state.h). */
#include "data/effect.h"
#include "replication/paxos/paxos_state.h"

static void send_refused(struct paxos *p, const struct paxos_message *m, uint64_t round,
                         const struct paxos_slot *state)
{
    const struct paxos_message reply = {.kind = PAXOS_MSG_REFUSED,
                                        .slot = m->slot,
                                        .round = round,
                                        .promised = state->latest.promised};

    paxos_send(p, m->from, &reply);
}

/* Sends REFUSED and returns true if the request was made under an older member list
 * (epoch), or if `round`, its proposal number, is lower than the one that this acceptor
 * has promised. */
static bool refuse_if_outdated(struct paxos *p, const struct paxos_message *m, uint64_t round,
                               const struct paxos_slot *state)
{
    const bool is_old = m->epoch < p->epoch && !IS_MUTANT(p->config.mutant, paxos_older_epoch);

    if (!is_old && (round >= state->latest.promised || IS_MUTANT(p->config.mutant, paxos_promise)))
        return false;
    send_refused(p, m, round, state);
    return true;
}

/* Returns true if the proposal number `round` is implausibly far above the promised one.
 * The counter in a proposal number usually grows by one when a server acquires the hash slot,
 * and cannot grow by 2^32 while this member is offline. Promising such a number
 * could exhaust the counter and make the hash slot unwritable. */
static bool is_implausible_round(const struct paxos_slot *state, uint64_t round)
{
    const uint64_t ahead_max = UINT64_C(1) << 32;

    return round >> ROUND_SERVER_BITS > (state->latest.promised >> ROUND_SERVER_BITS) + ahead_max;
}

static void reply_when_durable(struct paxos *p, const struct paxos_message *m,
                               struct log_index after, const struct paxos_message *reply)
{
    paxos_reply_when_durable(p,
                             &(struct paxos_pending_reply){after, p->members[m->from].id, *reply});
}

static void on_prepare(struct paxos *p, const struct paxos_message *m, struct paxos_slot *state)
{
    const struct paxos_stamp s = {
        .kind = PAXOS_PROMISE, .epoch = p->epoch, .slot = m->slot, .ballot = {.round = m->round}};

    state->waiting &= ~member_bit(m->from);
    if (refuse_if_outdated(p, m, m->round, state)) return;
    paxos_on_competing_round(p, state, m->round);
    paxos_send_rivals(p, m, state);
    if (m->round > state->latest.promised &&
        p->config.log->log_promise(p->config.ctx, &s) != PAXOS_LOG_OK)
        return;
    const struct paxos_message reply = {.kind = PAXOS_MSG_PROMISE,
                                        .slot = m->slot,
                                        .round = m->round,
                                        .ballot = state->latest.accepted};
    reply_when_durable(p, m, state->index, &reply);
}

static void on_fetch(struct paxos *p, const struct paxos_message *m, struct paxos_slot *state)
{
    struct paxos_message reply = {.kind = PAXOS_MSG_FETCHED,
                                  .slot = m->slot,
                                  .round = m->round,
                                  .ballot = m->ballot,
                                  .deleted = state->latest.deleted};

    if (refuse_if_outdated(p, m, m->round, state)) return;
    if (!ballot_equal(state->latest.accepted, m->ballot)) {
        send_refused(p, m, m->round, state);
        return;
    }
    if (paxos_try_postpone(p, m)) return;
    p->scratch.len = 0;
    if (!p->config.log->encode_state(p->config.ctx, m->slot, m->body, &p->scratch)) return;
    reply.body = buf_bytes(&p->scratch);
    paxos_send(p, m->from, &reply);
}

static void send_behind(struct paxos *p, const struct paxos_message *m, struct ballot ballot)
{
    p->scratch.len = 0;
    p->config.log->encode_versions(p->config.ctx, m->slot, &p->scratch);
    const struct paxos_message reply = {.kind = PAXOS_MSG_BEHIND,
                                        .slot = m->slot,
                                        .ballot = ballot,
                                        .body = buf_bytes(&p->scratch)};
    paxos_send(p, m->from, &reply);
}

/* Returns true if the hash slot's accepted state already includes the write `ballot`.
 * Writes with the same proposal number (round) are numbered consecutively, and each state
 * includes all earlier writes of its round. */
static bool has_accepted_write(const struct paxos_slot *state, struct ballot ballot)
{
    return state->latest.accepted.round == ballot.round &&
           state->latest.accepted.number >= ballot.number;
}

static void send_accepted(struct paxos *p, const struct paxos_message *m, struct paxos_slot *state,
                          struct ballot ballot)
{
    const struct paxos_message reply = {
        .kind = PAXOS_MSG_ACCEPTED, .slot = m->slot, .ballot = ballot};

    reply_when_durable(p, m, state->index, &reply);
}

static bool reply_to_log_result(struct paxos *p, const struct paxos_message *m,
                                struct paxos_slot *state, struct ballot ballot,
                                enum paxos_log_result result)
{
    switch (result) {
    case PAXOS_LOG_OK: send_accepted(p, m, state, ballot); break;
    case PAXOS_LOG_VALUE_MISSING: send_behind(p, m, ballot); break;
    case PAXOS_LOG_FULL: break;
    case PAXOS_LOG_MALFORMED: return false;
    }
    return true;
}

/* Handles ACCEPT. The message carries only a change, which applies only to the exact
 * state of the hash slot that the proposer had before the write. An acceptor with another
 * state replies BEHIND to request the whole state. Returns false if the message is
 * malformed. */
static bool on_accept(struct paxos *p, const struct paxos_message *m, struct paxos_slot *state)
{
    struct paxos_stamp s;
    struct bytes meta;

    (void)entry_effects_cursor(m->body, &meta);
    if (!paxos_stamp_decode(meta, &s) || s.kind != PAXOS_WRITE || s.slot != m->slot ||
        is_implausible_round(state, s.ballot.round))
        return false;
    const bool refused = refuse_if_outdated(p, m, s.ballot.round, state);
    if (!refused) paxos_on_competing_round(p, state, s.ballot.round);
    if (s.ballot.number == 1) paxos_in_doubt_record_base(p, state, s.ballot.round, s.base);
    if (refused) {
        if (ballot_compare(s.ballot, state->refused) > 0) state->refused = s.ballot;
        return true;
    }
    if (has_accepted_write(state, s.ballot)) {
        send_accepted(p, m, state, s.ballot);
        return true;
    }
    if (!ballot_equal(state->latest.accepted, s.base) && !IS_MUTANT(p->config.mutant, paxos_base)) {
        /* If the state that this write builds on is still queued in the backlog, queue the write
         * after it. Otherwise request the whole state. */
        if (!paxos_try_postpone(p, m)) send_behind(p, m, s.ballot);
        return true;
    }
    if (paxos_try_await_disk(p, m, PAXOS_DATA_OF_WRITE)) return true;
    return reply_to_log_result(p, m, state, s.ballot,
                               p->config.log->log_write(p->config.ctx, &s, m->body, m->block));
}

static bool on_fill(struct paxos *p, const struct paxos_message *m, struct paxos_slot *state)
{
    const struct paxos_stamp s = {.kind = PAXOS_STATE,
                                  .epoch = p->epoch,
                                  .slot = m->slot,
                                  .ballot = m->ballot,
                                  .deleted = m->deleted};

    if (refuse_if_outdated(p, m, m->ballot.round, state)) return true;
    paxos_on_competing_round(p, state, m->ballot.round);
    if (has_accepted_write(state, m->ballot) && !IS_MUTANT(p->config.mutant, paxos_never_back)) {
        send_accepted(p, m, state, m->ballot);
        return true;
    }
    if (paxos_try_postpone(p, m)) return true;
    return reply_to_log_result(p, m, state, m->ballot,
                               p->config.log->log_state(p->config.ctx, &s, m->body));
}

/* Handles READ, in which another server asks this acceptor to confirm a local read. The
 * acceptor confirms if the keys have the same versions here and its accepted state has
 * the same proposal number (round) as the reader's. Equal versions in different rounds
 * are not enough: a third acceptor could have a state without these versions in a round
 * between the two, and a later Phase 1 could choose that state. */
static void on_read(struct paxos *p, const struct paxos_message *m, const struct paxos_slot *state)
{
    struct paxos_message reply = {.kind = PAXOS_MSG_READ_REPLY, .slot = m->slot, .round = m->round};

    const bool same_round = state->latest.accepted.round == m->promised ||
                            IS_MUTANT(p->config.mutant, paxos_same_round);
    const bool may_agree = m->epoch >= p->epoch && same_round && paxos_may_confirm_read(p, state);
    if (may_agree && paxos_try_await_disk(p, m, PAXOS_DATA_OF_READ)) return;
    reply.agrees = may_agree && p->config.log->versions_match(p->config.ctx, m->slot, m->body);
    if (reply.agrees) {
        reply_when_durable(p, m, state->index, &reply);
        return;
    }
    /* Inform the reader of the promised round. The reader may acquire the slot next, and its Phase
     * 1 must use a higher round. */
    if (p->has_turns && state->latest.promised > m->promised)
        send_refused(p, m, ROUND_OF_READ, state);
    paxos_send(p, m->from, &reply);
}

bool paxos_handle_request(struct paxos *p, const struct paxos_message *m)
{
    struct paxos_slot *state = paxos_slot_ensure(p, m->slot);

    if (m->kind == PAXOS_MSG_READ) {
        /* A READ returns before paxos_observe_epoch() below. So, unlike PREPARE, FETCH,
         * ACCEPT and FILL, a READ does not make this server adopt the sender's member
         * list version (epoch). */
        on_read(p, m, state);
        return true;
    }
    p->last_risk_of_miss = p->now;
    if (is_implausible_round(state, m->kind == PAXOS_MSG_FILL ? m->ballot.round : m->round))
        return false;
    if (m->kind == PAXOS_MSG_TURN_REQUEST) {
        paxos_on_turn_request(p, m, state);
        return true;
    }
    paxos_observe_epoch(p, m->epoch);
    if (m->kind == PAXOS_MSG_ACCEPT) return on_accept(p, m, state);
    if (m->kind == PAXOS_MSG_FILL) return on_fill(p, m, state);
    if (m->kind == PAXOS_MSG_PREPARE)
        on_prepare(p, m, state);
    else
        on_fetch(p, m, state);
    return true;
}

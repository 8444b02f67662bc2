/* SPDX-License-Identifier: Apache-2.0 */
/* The proposer role of MODE paxos: acquiring a hash slot, writing, and confirming reads. A write
 * goes through these steps; an owner repeats only the last one.
 *
 *   1. Wait for a turn, if other servers use the slot (round_robin.c).
 *   2. Send PREPARE to all members and wait for a majority of promises (Phase 1).
 *   3. FETCH the state with the highest accepted ballot, unless this server has it.
 *   4. Send ACCEPT to all members and wait for a majority to accept (Phase 2).
 *
 * The local acceptor gets no messages. Its promise or acceptance counts when the corresponding
 * entry in the local log becomes durable. */
#include "base/minmax.h"
#include "data/effect.h"
#include "replication/paxos/paxos_state.h"

enum {
    BACKOFF_DOUBLINGS_MAX = 6,
    /* Losing a hash slot to another proposer counts as a ballot conflict, and lengthens the
     * backoff, unless this server had owned the slot for longer than this multiple of
     * backoff_ns. */
    STABLE_OWNER_BACKOFFS = 64,
    /* The resend timeout grows by this much per payload byte, to allow for the transfer
     * time of a large write. */
    NS_PER_BYTE = 50,
    /* How often the timeout of a FETCH doubles. A large state can take minutes on a slow
     * link. */
    FETCH_DOUBLINGS_MAX = 12,
    FETCH_TIMEOUTS_TO_EXCLUDE = 3,
};

static struct paxos_proposer *proposer_of_timer(struct heap_node *timer)
{
    /* The cast is valid because `timer` is the first field of struct paxos_proposer. */
    return (struct paxos_proposer *)(void *)timer;
}

static void broadcast(struct paxos *p, const struct paxos_message *m)
{
    for (uint32_t i = 0; i < p->n_members; i++)
        if (i != p->self) paxos_send(p, i, m);
}

/* Returns true if this server is a member and has the member list of the highest known epoch. */
static bool may_propose(const struct paxos *p)
{
    return p->self < p->n_members && p->epoch_known == p->epoch;
}

/* ---- acquiring a hash slot ---- */

static size_t proposer_size(const struct paxos *p)
{
    return sizeof(struct paxos_proposer) + p->n_members * sizeof(struct paxos_progress);
}

static struct paxos_proposer *proposer_new(struct paxos *p, struct paxos_slot *state)
{
    struct paxos_proposer *proposer = mem_alloc_zeroed(p->mem, proposer_size(p));

    proposer->slot = state;
    proposer->writes_end = &proposer->writes;
    state->proposer = proposer;
    return proposer;
}

/* Ends the pending writes as PAXOS_LOST. Their outcome is unknown: the next owner adopts
 * a write if its Phase 1 happens to reach an acceptor that has the write. */
static void abandon_pending_writes(struct paxos *p, struct paxos_proposer *proposer)
{
    while (proposer->writes != NULL) {
        struct paxos_ticket *t = proposer->writes;
        proposer->writes = t->next;
        paxos_ticket_complete(p, t, PAXOS_LOST);
    }
    proposer->writes_end = &proposer->writes;
}

void paxos_proposer_free(struct paxos *p, struct paxos_slot *state)
{
    struct paxos_proposer *proposer = state->proposer;

    if (proposer == NULL) return;
    abandon_pending_writes(p, proposer);
    p->info.slots_owned -= proposer->phase == PROPOSER_OWNER;
    heap_remove(&p->timers, &proposer->timer);
    mem_free(p->mem, proposer, proposer_size(p));
    state->proposer = NULL;
}

bool paxos_count_conflict(struct paxos *p, const struct paxos_proposer *proposer)
{
    if (proposer->phase == PROPOSER_OWNER &&
        p->now.ns > proposer->owned_since.ns + STABLE_OWNER_BACKOFFS * p->backoff_ns)
        return false;
    p->info.counts.ballot_conflicts++;
    minute_counter_add(&p->ballot_conflicts, (int64_t)(p->now.ns / NS_PER_MS));
    return true;
}

/* Counts a FETCH that got no reply, up to `max`. A corrupt acceptor never replies, and may be the
 * only one with the highest ballot. That state was not chosen, so a majority of the other acceptors
 * can continue without it. */
static void on_fetch_failed(struct paxos *p, struct paxos_proposer *proposer, uint32_t max)
{
    if (proposer->n_fetch_timeouts < max) proposer->n_fetch_timeouts++;
    if (proposer->n_fetch_timeouts >= FETCH_TIMEOUTS_TO_EXCLUDE &&
        paxos_is_quorum(p, paxos_connected_members(p) & ~member_bit(proposer->highest_member)))
        proposer->excluded = member_bit(proposer->highest_member) & ~member_bit(p->self);
}

/* Stops proposing, because another server has a higher round. If that server is
 * reachable, this server waits for its turn. Otherwise it backs off for a random time
 * that doubles with each loss, so that the two do not keep preempting each other. */
static void on_preempted(struct paxos *p, struct paxos_slot *state)
{
    struct paxos_proposer *proposer = state->proposer;
    const bool owned = proposer->phase == PROPOSER_OWNER,
               is_reachable = paxos_holder_is_reachable(p, state);

    if (!paxos_count_conflict(p, proposer) || is_reachable) state->n_losses = 0;
    /* Waiting servers may always preempt a FETCH before its timeout. */
    if (proposer->phase == PROPOSER_FETCHING)
        on_fetch_failed(p, proposer, FETCH_TIMEOUTS_TO_EXCLUDE);
    paxos_in_doubt_begin(p, state);
    abandon_pending_writes(p, proposer);
    proposer->n_retries = proposer->n_redirects = 0;
    if (is_reachable && owned) {
        paxos_proposer_free(p, state);
        p->progressed = true;
    } else if (is_reachable) {
        paxos_request_turn(p, state, true);
    } else {
        if (state->n_losses < BACKOFF_DOUBLINGS_MAX) state->n_losses++;
        p->info.slots_owned -= owned;
        proposer->phase = PROPOSER_BACKOFF;
        /* Limit the backoff to two resend intervals, because requests are delayed for as long as
         * the backoff lasts. */
        const uint64_t max_ns = p->backoff_ns << state->n_losses;
        paxos_set_timer(p, proposer,
                        prng_range(&p->prng, p->backoff_ns,
                                   max_ns < 2 * p->resend_ns ? max_ns : 2 * p->resend_ns));
    }
}

void paxos_on_competing_round(struct paxos *p, struct paxos_slot *state, uint64_t round)
{
    const struct paxos_proposer *proposer = state->proposer;

    paxos_observe_round(p, state, round);
    if (proposer == NULL || proposer->phase == PROPOSER_AWAITING_TURN ||
        proposer->phase == PROPOSER_BACKOFF)
        return;
    if (round > proposer->round) on_preempted(p, state);
}

static void send_prepare(struct paxos *p, const struct paxos_proposer *proposer)
{
    const struct paxos_message m = {
        .kind = PAXOS_MSG_PREPARE, .slot = proposer->slot->number, .round = proposer->round};

    for (uint32_t i = 0; i < p->n_members; i++)
        if (i != p->self && !(proposer->promised & member_bit(i))) paxos_send(p, i, &m);
}

/* Returns a round of this server above all known rounds of the hash slot, or 0 on overflow.
 *
 * A server that starts from an older copy of its disk has forgotten its last rounds. If it used one
 * again, two states would have the same ballot, and the replicas would differ for good. Skipping a
 * random number of rounds makes that unlikely. */
static uint64_t choose_round(struct paxos *p, struct paxos_slot *state)
{
    const uint64_t promised = !IS_MUTANT(p->config.mutant, paxos_round_once)
                                  ? state->latest.promised
                                  : state->latest.accepted.round;
    uint64_t round = round_after(max_u64(state->highest_seen_round, promised), p->config.self);

    if (!state->has_proposed && p->config.round_gap_max > 0 && round != 0 &&
        round <= UINT64_MAX / 2)
        round += prng_below(&p->prng, p->config.round_gap_max) << ROUND_SERVER_BITS;
    state->has_proposed = true;
    return round;
}

void paxos_start_phase1(struct paxos *p, struct paxos_slot *state)
{
    struct paxos_proposer *proposer = state->proposer;
    const struct paxos_stamp s = {.kind = PAXOS_PROMISE,
                                  .epoch = p->epoch,
                                  .slot = state->number,
                                  .ballot = {.round = choose_round(p, state)}};

    if (proposer->phase == PROPOSER_AWAITING_TURN) proposer->n_retries = 0;
    proposer->phase = PROPOSER_PREPARING;
    proposer->round = 0;
    proposer->promised = proposer->stopped = 0;
    proposer->rivals = paxos_known_rivals(p, state);
    proposer->sent_at = p->now;
    proposer->confirmed_connections = p->n_connections;
    state->holder = p->config.self;
    paxos_set_timer(p, proposer, p->resend_ns);
    if (s.ballot.round == 0 || p->config.log->log_promise(p->config.ctx, &s) != PAXOS_LOG_OK)
        return;
    proposer->round = s.ballot.round;
    proposer->highest_ballot = state->latest.accepted;
    proposer->highest_member = p->self;
    p->info.counts.round_trips++;
    send_prepare(p, proposer);
}

/* Returns true if a member has reconnected since this idle owner last knew that it owned the slot.
 * The owner may have missed a higher round, and a write would then end without a known outcome
 * (in_doubt.c). */
static bool may_have_missed_round(const struct paxos *p, const struct paxos_proposer *proposer)
{
    return proposer != NULL && proposer->confirmed_connections != p->n_connections &&
           proposer->phase == PROPOSER_OWNER && proposer->writes == NULL &&
           !IS_MUTANT(p->config.mutant, paxos_reacquires);
}

bool paxos_acquire_slot(struct paxos *p, struct paxos_slot *state, enum paxos_need need)
{
    if (!may_propose(p)) return false;
    if (need != NEED_NONE && may_have_missed_round(p, state->proposer))
        paxos_proposer_free(p, state);
    if (state->proposer == NULL) {
        (void)proposer_new(p, state);
        if (p->has_turns && paxos_slot_is_idle(p, state))
            paxos_start_phase1(p, state);
        else
            paxos_request_turn(p, state, true);
    }
    if (need > state->proposer->need) state->proposer->need = need;
    state->proposer->is_for_sweep = false;
    return true;
}

bool paxos_wants_slot(const struct paxos *p, uint32_t slot)
{
    const struct paxos_slot *state = hmap_find(&p->slots, slot);

    return state != NULL && state->proposer != NULL;
}

bool paxos_prefetch_slot(struct paxos *p, uint32_t slot, struct instant now)
{
    p->now = now;
    return paxos_acquire_slot(p, paxos_slot_ensure(p, slot), NEED_SOON);
}

bool paxos_try_acquire(struct paxos *p, uint32_t slot, struct instant now)
{
    struct paxos_slot *state = paxos_slot_ensure(p, slot);

    p->now = now;
    return !p->is_paused && paxos_acquire_slot(p, state, NEED_NOW) &&
           state->proposer->phase == PROPOSER_OWNER && state->in_doubt == NULL &&
           !paxos_turn_is_over(p, state->proposer);
}

bool paxos_try_acquire_for_sweep(struct paxos *p, uint32_t slot, struct instant now)
{
    const struct paxos_slot *state = paxos_slot_ensure(p, slot);
    const bool is_for_sweep = state->proposer == NULL || state->proposer->is_for_sweep;
    const bool owns = paxos_try_acquire(p, slot, now);

    if (state->proposer != NULL && !IS_MUTANT(p->config.mutant, paxos_sweep_preempts))
        state->proposer->is_for_sweep = is_for_sweep;
    return owns;
}

void paxos_yield_slot(struct paxos *p, uint32_t slot, struct instant now)
{
    const struct paxos_slot *state = hmap_find(&p->slots, slot);

    p->now = now;
    if (state == NULL || state->proposer == NULL) return;
    state->proposer->need = NEED_NONE;
    paxos_schedule_release(p, state->proposer);
}

static void become_owner(struct paxos *p, struct paxos_proposer *proposer)
{
    proposer->phase = PROPOSER_OWNER;
    paxos_begin_turn(p, proposer);
    proposer->n_retries = 0;
    memset(proposer->progress, 0, p->n_members * sizeof *proposer->progress);
    heap_remove(&p->timers, &proposer->timer);
    p->info.slots_owned++;
    p->info.counts.slots_acquired++;
    p->progressed = true;
    paxos_in_doubt_record_base(p, proposer->slot, proposer->round, proposer->highest_ballot);
    if (proposer->needs_read_repair) paxos_set_timer(p, proposer, 0);
    paxos_schedule_release(p, proposer);
}

static void fetch_highest_state(struct paxos *p, struct paxos_proposer *proposer)
{
    p->scratch.len = 0;
    p->config.log->encode_versions(p->config.ctx, proposer->slot->number, &p->scratch);
    const struct paxos_message m = {.kind = PAXOS_MSG_FETCH,
                                    .slot = proposer->slot->number,
                                    .round = proposer->round,
                                    .ballot = proposer->highest_ballot,
                                    .body = buf_bytes(&p->scratch)};
    proposer->phase = PROPOSER_FETCHING;
    p->info.counts.round_trips++;
    paxos_send(p, proposer->highest_member, &m);
    paxos_set_timer(p, proposer, p->resend_ns << proposer->n_fetch_timeouts);
}

/* Completes Phase 1 once a majority has promised. The majority must include this server's
 * own durable promise; otherwise the server could use the same proposal number again
 * after a crash (P1 in paxos_state.h). As Paxos requires, the proposer continues from the
 * state with the highest accepted ballot, and fetches that state if necessary. */
static void try_complete_phase1(struct paxos *p, struct paxos_proposer *proposer)
{
    if (!(proposer->promised & member_bit(p->self)) || !paxos_is_quorum(p, proposer->promised) ||
        paxos_awaits_rivals(p, proposer))
        return;
    if (ballot_equal(proposer->highest_ballot, proposer->slot->latest.accepted) ||
        IS_MUTANT(p->config.mutant, paxos_highest))
        become_owner(p, proposer);
    else
        fetch_highest_state(p, proposer);
}

/* Handles the Phase 1 replies PROMISE and RIVALS. The ballot that RIVALS reports may not be on the
 * sender's disk yet. Continuing from that ballot is still safe, because the ballot's proposer built
 * on every chosen write of a lower round. */
static void on_promise(struct paxos *p, const struct paxos_message *m,
                       struct paxos_proposer *proposer)
{
    if (proposer->phase != PROPOSER_PREPARING || proposer->round == 0 ||
        m->round != proposer->round)
        return;
    /* A FETCH of the sender's newer state will list the local keys. */
    if (ballot_compare(m->ballot, proposer->slot->latest.accepted) > 0 &&
        paxos_try_await_disk(p, m, PAXOS_DATA_KEYS))
        return;
    paxos_record_rivals(p, proposer, m);
    if (proposer->excluded & member_bit(m->from)) {
        try_complete_phase1(p, proposer);
        return;
    }
    if (m->kind == PAXOS_MSG_PROMISE) proposer->promised |= member_bit(m->from);
    /* An acceptor with a corrupt key promises, but does not reply to FETCH. After a timeout,
     * the proposer therefore chooses another acceptor that has the same ballot. */
    const int order = ballot_compare(m->ballot, proposer->highest_ballot);
    if (order > 0 || (order == 0 && proposer->n_fetch_timeouts % 2 == 1)) {
        proposer->highest_ballot = m->ballot;
        proposer->highest_member = m->from;
    }
    try_complete_phase1(p, proposer);
}

/* ---- writing ---- */

bool paxos_may_propose(const struct paxos *p, const struct paxos_stamp *stamp)
{
    const struct paxos_slot *state = hmap_find(&p->slots, stamp->slot);

    if (p->is_paused || p->epoch != stamp->epoch || state == NULL || state->proposer == NULL ||
        state->proposer->phase != PROPOSER_OWNER || state->in_doubt != NULL)
        return false;
    const struct paxos_stamp next = paxos_next_stamp(p, stamp->slot);
    return ballot_compare(next.ballot, stamp->ballot) == 0 &&
           ballot_compare(next.base, stamp->base) == 0;
}

struct paxos_stamp paxos_next_stamp(const struct paxos *p, uint32_t slot)
{
    const struct paxos_slot *state = hmap_find(&p->slots, slot);
    const struct ballot base = state->latest.accepted;
    const uint64_t round = state->proposer->round;
    const bool grows = !IS_MUTANT(p->config.mutant, paxos_number_grows);

    return (struct paxos_stamp){
        .kind = PAXOS_WRITE,
        .epoch = p->epoch,
        .slot = slot,
        .ballot = {round, base.round == round ? base.number + grows : 1},
        .base = base,
    };
}

/* Returns a log entry that has only the header `s` and changes no key. The result is
 * valid until p->scratch changes. */
static struct bytes noop_payload(struct paxos *p, const struct paxos_stamp *s)
{
    struct buf meta = buf_new(p->mem);

    paxos_stamp_encode(&meta, s);
    p->scratch.len = 0;
    entry_encode_meta(&p->scratch, buf_bytes(&meta));
    buf_free(&meta);
    return buf_bytes(&p->scratch);
}

/* Sends an ACCEPT that changes no key and only moves the hash slot from the ballot `base`
 * to `ballot`. An acceptor that has either ballot replies ACCEPTED. Any other acceptor
 * replies BEHIND and then receives the hash slot's whole state. */
static void send_noop_accept(struct paxos *p, uint32_t to, uint32_t slot, struct ballot ballot,
                             struct ballot base)
{
    const struct paxos_stamp s = {
        .kind = PAXOS_WRITE, .epoch = p->epoch, .slot = slot, .ballot = ballot, .base = base};

    paxos_send_accept(p, to, slot, noop_payload(p, &s), NULL);
}

/* Handles FETCHED, which carries the hash slot's state with the highest ballot found in
 * Phase 1. This server adopts that state and proposes it as the first write under its own
 * proposal number (round). The state must not be logged under its original ballot.
 * Another acceptor may hold a write with a higher ballot that was never chosen, and a
 * later Phase 1 would then prefer that write. */
static void on_fetched(struct paxos *p, const struct paxos_message *m,
                       struct paxos_proposer *proposer)
{
    const struct ballot first = {proposer->round, 1};
    const struct paxos_stamp s = {
        .kind = PAXOS_STATE,
        .epoch = p->epoch,
        .slot = m->slot,
        .ballot = !IS_MUTANT(p->config.mutant, paxos_new_ballot) ? first : proposer->highest_ballot,
        .deleted = m->deleted};

    if (proposer->phase != PROPOSER_FETCHING || m->round != proposer->round ||
        !ballot_equal(m->ballot, proposer->highest_ballot) || paxos_try_postpone(p, m))
        return;
    switch (p->config.log->log_state(p->config.ctx, &s, m->body)) {
    case PAXOS_LOG_OK: break;
    case PAXOS_LOG_VALUE_MISSING: fetch_highest_state(p, proposer); return;
    case PAXOS_LOG_FULL:
    /* The fetched state of the hash slot could not be logged, because the log is full or
     * the state is malformed. Phase 1 restarts when the resend timer expires. */
    case PAXOS_LOG_MALFORMED: return;
    }
    become_owner(p, proposer);
    for (uint32_t i = 0; i < p->n_members && !IS_MUTANT(p->config.mutant, paxos_new_ballot); i++)
        if (i != p->self) send_noop_accept(p, i, m->slot, first, proposer->highest_ballot);
}

uint64_t paxos_propose_write(struct paxos *p, const struct paxos_stamp *s, struct bytes payload,
                             struct block *block)
{
    struct paxos_slot *state = paxos_slot_ensure(p, s->slot);
    struct paxos_proposer *proposer = state->proposer;
    struct paxos_ticket *t = paxos_ticket_new(p);

    t->number = s->ballot.number;
    t->n_connections = p->n_connections;
    *proposer->writes_end = t;
    proposer->writes_end = &t->next;
    for (uint32_t i = 0; i < p->n_members; i++)
        if (i != p->self) paxos_send_accept(p, i, s->slot, payload, block);
    if (proposer->timer.position == 0 || block != NULL || !proposer->has_written)
        paxos_set_timer(p, proposer, p->resend_ns + payload.len * NS_PER_BYTE);
    proposer->has_written = true;
    return t->id;
}

uint64_t paxos_write_noop(struct paxos *p, uint32_t slot)
{
    const struct paxos_stamp s = paxos_next_stamp(p, slot);
    const struct bytes payload = noop_payload(p, &s);

    if (p->config.log->log_write(p->config.ctx, &s, payload, NULL) != PAXOS_LOG_OK) return 0;
    return paxos_propose_write(p, &s, payload, NULL);
}

/* Completes, in order, the pending writes that a majority has accepted. */
static void complete_chosen_writes(struct paxos *p, struct paxos_proposer *proposer)
{
    while (proposer->writes != NULL) {
        struct paxos_ticket *t = proposer->writes;
        uint32_t have = 0;
        for (uint32_t i = 0; i < p->n_members; i++)
            if (proposer->progress[i].acked >= t->number) have |= member_bit(i);
        if (!paxos_is_quorum(p, have)) return;
        proposer->confirmed_connections = t->n_connections;
        proposer->writes = t->next;
        if (proposer->writes == NULL) proposer->writes_end = &proposer->writes;
        paxos_ticket_complete(p, t, PAXOS_AGREED);
    }
}

/* Returns true if `member` is connected and has not acknowledged this owner's latest
 * write. */
static bool is_member_behind(const struct paxos *p, const struct paxos_proposer *proposer,
                             uint32_t member)
{
    const struct ballot ballot = proposer->slot->latest.accepted;

    return member != p->self && p->members[member].is_connected &&
           ballot.round == proposer->round && proposer->progress[member].acked < ballot.number;
}

static bool is_any_member_behind(const struct paxos *p, const struct paxos_proposer *proposer)
{
    uint32_t i = 0;

    while (i < p->n_members && !is_member_behind(p, proposer, i))
        i++;
    return i < p->n_members;
}

static void record_ack(struct paxos *p, struct paxos_proposer *proposer, uint32_t member,
                       uint64_t number)
{
    if (number <= proposer->progress[member].acked) return;
    proposer->progress[member].acked = number;
    proposer->n_retries = 0;
    if (proposer->phase == PROPOSER_OWNER && !is_any_member_behind(p, proposer))
        heap_remove(&p->timers, &proposer->timer);
    complete_chosen_writes(p, proposer);
    paxos_schedule_release(p, proposer);
}

static void on_accepted(struct paxos *p, const struct paxos_message *m, struct paxos_slot *state)
{
    paxos_in_doubt_on_ack(p, state, m->from, m->ballot);
    if (state->proposer != NULL && m->ballot.round == state->proposer->round)
        record_ack(p, state->proposer, m->from, m->ballot.number);
}

void paxos_on_slot_durable(struct paxos *p, struct paxos_slot *state)
{
    struct paxos_proposer *proposer = state->proposer;

    paxos_in_doubt_on_ack(p, state, p->self, state->durable.accepted);
    if (proposer == NULL) return;
    if (proposer->phase == PROPOSER_PREPARING && proposer->round != 0 &&
        state->durable.promised == proposer->round) {
        proposer->promised |= member_bit(p->self);
        try_complete_phase1(p, proposer);
    }
    if (state->durable.accepted.round == proposer->round)
        record_ack(p, proposer, p->self, state->durable.accepted.number);
}

/* Handles BEHIND, with which an acceptor reports that it missed an earlier write. Sends
 * the acceptor the hash slot's whole current state in a FILL message. */
static void on_behind(struct paxos *p, const struct paxos_message *m,
                      struct paxos_proposer *proposer)
{
    const struct paxos_slot *state = proposer->slot;
    struct paxos_progress *progress = &proposer->progress[m->from];
    struct paxos_message fill = {.kind = PAXOS_MSG_FILL,
                                 .slot = m->slot,
                                 .ballot = state->latest.accepted,
                                 .deleted = state->latest.deleted};

    if (proposer->phase != PROPOSER_OWNER || m->ballot.round != proposer->round) return;
    /* Ignore the report if the acceptor has already been sent a full copy of the hash
     * slot that is newer than the write which the acceptor could not apply. */
    if (m->ballot.number < progress->filled) return;
    /* The acceptor may have sent this report before it received the full copy of the hash slot
     * (FILL), so do not resend the copy before `refill_at`. */
    if (m->ballot.number == progress->filled && p->now.ns < progress->refill_at.ns) return;
    if (paxos_try_postpone(p, m)) return;
    p->scratch.len = 0;
    if (!p->config.log->encode_state(p->config.ctx, m->slot, m->body, &p->scratch)) return;
    fill.body = buf_bytes(&p->scratch);
    progress->filled = fill.ballot.number;
    progress->refill_at.ns = p->now.ns + (p->resend_ns << proposer->n_retries);
    paxos_send(p, m->from, &fill);
}

static void on_refused(struct paxos *p, const struct paxos_message *m, struct paxos_slot *state)
{
    if (m->round == ROUND_OF_READ) {
        /* Record the higher round, but keep treating the hash slot as idle, because that round may
         * be old. */
        if (state->proposer == NULL) (void)paxos_raise_round(state, m->promised);
        return;
    }
    paxos_observe_round(p, state, m->promised);
    /* If the reply has a newer member list version, this call gives up the hash slot and frees
     * state->proposer, so the code below checks that pointer for NULL. */
    paxos_observe_epoch(p, m->epoch);
    const struct paxos_proposer *proposer = state->proposer;
    if (proposer != NULL && proposer->round == m->round && proposer->phase != PROPOSER_BACKOFF &&
        proposer->phase != PROPOSER_AWAITING_TURN)
        on_preempted(p, state);
}

/* ---- reading ---- */

/* Returns true if a majority can still confirm the read. Disconnected members are not
 * expected to reply, unless the connected members are no majority; in that case the read
 * waits for reconnections until the timeout. */
static bool can_read_reach_quorum(const struct paxos *p, const struct paxos_ticket *t)
{
    const uint32_t all = member_bit(p->n_members) - 1;
    const uint32_t up = paxos_connected_members(p);

    return paxos_is_quorum(p, (paxos_is_quorum(p, up) ? up : all) & ~t->differ);
}

enum paxos_outcome paxos_try_complete_read(struct paxos *p, struct paxos_ticket *t)
{
    enum paxos_outcome outcome = PAXOS_PENDING;

    if (t->read_index.v <= p->durable.v || IS_MUTANT(p->config.mutant, paxos_disk_first))
        t->agree |= member_bit(p->self) & ~t->differ;
    if (paxos_is_quorum(p, t->agree) ||
        (IS_MUTANT(p->config.mutant, paxos_agreed) && paxos_is_quorum(p, t->agree | t->differ)))
        outcome = PAXOS_AGREED;
    else if (!can_read_reach_quorum(p, t))
        outcome = PAXOS_LOST;
    if (outcome != PAXOS_PENDING) paxos_ticket_complete(p, t, outcome);
    return outcome;
}

uint64_t paxos_confirm_read(struct paxos *p, uint32_t slot, struct bytes key_versions,
                            struct instant now)
{
    const struct paxos_slot *state = paxos_slot_ensure(p, slot);
    struct paxos_ticket *t = paxos_ticket_new(p);
    const struct paxos_message m = {.kind = PAXOS_MSG_READ,
                                    .slot = slot,
                                    .round = t->id,
                                    .promised = state->latest.accepted.round,
                                    .body = key_versions};

    p->now = now;
    t->is_read = true;
    t->read_index = state->index;
    if (!paxos_may_confirm_read(p, state)) t->differ = member_bit(p->self);
    t->deadline.ns = now.ns + p->resend_ns;
    t->prev_read = p->last_read;
    *(p->last_read != NULL ? &p->last_read->next_read : &p->reads) = t;
    p->last_read = t;
    if (p->epoch_known != p->epoch && !IS_MUTANT(p->config.mutant, paxos_known_members)) {
        paxos_ticket_complete(p, t, PAXOS_LOST);
        return t->id;
    }
    broadcast(p, &m);
    (void)paxos_try_complete_read(p, t);
    return t->id;
}

static void on_read_reply(struct paxos *p, const struct paxos_message *m, struct paxos_slot *state)
{
    struct paxos_ticket *t = hmap_find(&p->tickets, m->round);

    if (t == NULL || !t->is_read || t->outcome != PAXOS_PENDING) return;
    *(m->agrees ? &t->agree : &t->differ) |= member_bit(m->from);
    /* The replicas disagree on the read. If the hash slot is idle, no write in transit will bring
     * them into agreement. So start to fetch the latest state while the caller evaluates the read
     * again. */
    if (paxos_try_complete_read(p, t) == PAXOS_LOST && paxos_slot_is_idle(p, state) &&
        !IS_MUTANT(p->config.mutant, paxos_late_repair) && paxos_acquire_slot(p, state, NEED_NONE))
        state->proposer->needs_read_repair = state->proposer->phase != PROPOSER_OWNER;
}

/* ---- replies and timeouts ---- */

bool paxos_handle_reply(struct paxos *p, const struct paxos_message *m)
{
    struct paxos_slot *state = paxos_slot_ensure(p, m->slot);
    struct paxos_proposer *proposer = state->proposer;

    if (m->kind == PAXOS_MSG_READ_REPLY)
        on_read_reply(p, m, state);
    else if (m->kind == PAXOS_MSG_REFUSED)
        on_refused(p, m, state);
    else if (m->epoch != p->epoch && !IS_MUTANT(p->config.mutant, paxos_older_epoch))
        return true;
    else if (m->kind == PAXOS_MSG_HOLDER)
        paxos_on_holder_message(p, m, state);
    else if (m->kind == PAXOS_MSG_ACCEPTED)
        on_accepted(p, m, state);
    else if (proposer != NULL && (m->kind == PAXOS_MSG_PROMISE || m->kind == PAXOS_MSG_RIVALS))
        on_promise(p, m, proposer);
    else if (proposer != NULL && m->kind == PAXOS_MSG_FETCHED)
        on_fetched(p, m, proposer);
    else if (proposer != NULL && m->kind == PAXOS_MSG_BEHIND)
        on_behind(p, m, proposer);
    return true;
}

static bool resend_ballot(struct paxos *p, struct paxos_proposer *proposer)
{
    const struct ballot ballot = proposer->slot->latest.accepted;
    bool any = false;

    for (uint32_t i = 0; i < p->n_members; i++) {
        if (!is_member_behind(p, proposer, i)) continue;
        /* Send nothing while the connection's send buffer is full. The empty ACCEPT would overtake
         * a large queued write, and the member would then request the hash slot's whole state. */
        if (backpressure_allowed_bytes(&p->config.backpressure, p->members[i].id) > 0)
            send_noop_accept(p, i, proposer->slot->number, ballot, ballot);
        else if (proposer->writes != NULL)
            /* Nothing was sent and a client is waiting: reset the backoff. */
            proposer->n_retries = 0;
        any = true;
    }
    return any;
}

/* Completes a read repair. If a read failed because another replica has missed a write, makes an
 * empty write, which causes that replica to receive the hash slot's state. Returns true if a write
 * was made. */
static bool finish_read_repair(struct paxos *p, struct paxos_proposer *proposer)
{
    const bool is_needed = proposer->needs_read_repair &&
                           proposer->slot->latest.accepted.round != proposer->round;

    proposer->needs_read_repair = false;
    const uint64_t ticket = is_needed ? paxos_write_noop(p, proposer->slot->number) : 0;
    if (ticket != 0) paxos_ticket_release(p, ticket);
    return ticket != 0;
}

static void on_phase1_timeout(struct paxos *p, struct paxos_proposer *proposer)
{
    try_complete_phase1(p, proposer);
    if (proposer->phase != PROPOSER_PREPARING) return;
    proposer->excluded = 0;
    /* If Phase 1 has been retried BACKOFF_DOUBLINGS_MAX times without a majority, give up. A
     * request that still needs the hash slot starts over in paxos_try_acquire(). */
    if (proposer->n_retries++ == BACKOFF_DOUBLINGS_MAX) {
        paxos_proposer_free(p, proposer->slot);
        p->progressed = true;
    } else if (proposer->round != 0 && proposer->round == proposer->slot->latest.promised) {
        send_prepare(p, proposer);
        paxos_set_timer(p, proposer, p->resend_ns);
    } else {
        paxos_start_phase1(p, proposer->slot);
    }
}

static void on_proposer_timer(struct paxos *p, struct paxos_proposer *proposer)
{
    heap_remove(&p->timers, &proposer->timer);
    switch (proposer->phase) {
    case PROPOSER_AWAITING_TURN: paxos_on_turn_timeout(p, proposer); return;
    case PROPOSER_PREPARING: on_phase1_timeout(p, proposer); return;
    case PROPOSER_FETCHING:
        /* Keep waiting while received messages are still unprocessed, because the reply to the
         * FETCH may be among them. */
        if (paxos_has_backlog(p)) {
            paxos_set_timer(p, proposer, p->resend_ns);
            return;
        }
        /* The acceptor with the highest ballot may have failed, and a new Phase 1 can
         * complete without that acceptor. Or the state is large and needs more time. */
        on_fetch_failed(p, proposer, FETCH_DOUBLINGS_MAX);
        paxos_start_phase1(p, proposer->slot);
        return;
    case PROPOSER_OWNER:
        if (finish_read_repair(p, proposer) || paxos_try_release_slot(p, proposer)) return;
        if (resend_ballot(p, proposer))
            paxos_set_timer(p, proposer, p->resend_ns << proposer->n_retries);
        if (proposer->n_retries < BACKOFF_DOUBLINGS_MAX) proposer->n_retries++;
        paxos_schedule_release(p, proposer);
        return;
    case PROPOSER_BACKOFF:
        paxos_proposer_free(p, proposer->slot);
        p->progressed = true;
        return;
    }
}

void paxos_run_timers(struct paxos *p)
{
    struct heap_node *next;

    while ((next = heap_min(&p->timers)) != NULL && next->key <= p->now.ns)
        on_proposer_timer(p, proposer_of_timer(next));
    while (p->reads != NULL && p->reads->deadline.ns <= p->now.ns)
        paxos_ticket_complete(p, p->reads, PAXOS_LOST);
}

void paxos_resend_to_member(struct paxos *p, uint32_t member)
{
    uint64_t at = 0, key;
    void *value;

    while (hmap_next(&p->slots, &at, &key, &value)) {
        struct paxos_proposer *proposer = ((struct paxos_slot *)value)->proposer;
        if (proposer == NULL || proposer->phase == PROPOSER_BACKOFF) continue;
        proposer->progress[member].filled = 0;
        paxos_set_timer(p, proposer, 0);
    }
}

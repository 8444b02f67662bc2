/* SPDX-License-Identifier: Apache-2.0 */
/* Surveys confirm a read of a range of hash slots, such as KEYS or DBSIZE.
 *
 * paxos_confirm_read() compares named keys, and so cannot detect a key that this server has missed.
 * A survey instead requests each member's ballot of every hash slot in the range, and compares
 * these with the ballots that the local read saw. The read is confirmed if the state that the read
 * saw in each hash slot is both
 *
 *    chosen   a majority has accepted its ballot, or a later ballot with the same
 *             proposal number (round);
 *    recent   a majority has no higher ballot, so no acknowledged write is missing.
 *
 * Otherwise this server catches up. The server waits briefly for writes in flight, and then
 * "repairs" each remaining hash slot by acquiring the slot and making an empty write. The survey
 * then reports PAXOS_LOST, and the caller evaluates the read again.
 *
 * Under load some member is always ahead in some hash slot, so the second attempt would fail like
 * the first. The second attempt therefore skips the test for "recent". That is safe, because after
 * the catch-up this server has every write that was acknowledged before the request arrived.
 *
 * A "census" uses the same messages to find the hash slots that a membership change can skip,
 * because no member of a majority has a promise or a write there. A member counts only if the
 * current epoch is on its disk. Otherwise the member could still accept a write from an earlier
 * epoch, and that write could succeed with the old members alone. */
#include "replication/paxos/paxos_state.h"

enum {
    /* Maximum total number of hash slots in all range reads that are being confirmed. */
    SURVEYED_MAX = 8 * PAXOS_SLOTS,
    RESEND_DOUBLINGS_MAX = 4,
};

enum survey_phase {
    SURVEY_AWAITS_QUORUM = 1, /* Waiting for a majority of the members to report their ballots. */
    /* A majority has replied, but too few of those members have accepted the state that
     * the local read saw. Waiting for the remaining members, who may complete a majority
     * for that state. */
    SURVEY_AWAITS_REST,
    SURVEY_AWAITS_WRITES,
    SURVEY_REPAIRING,
};

/* The ballots that the members reported for one hash slot of a range read. */
struct surveyed_slot {
    struct ballot read; /* The hash slot's ballot on this server when the read ran. */
    /* The highest ballot that another member has reported for this hash slot. */
    struct ballot highest;
    /* Bit mask of the other members that have accepted the state that the local read saw
     * (ballot `read`). */
    uint32_t holders;
    /* Bit mask of the other members that have accepted a higher ballot than the one that
     * the local read saw. */
    uint32_t ahead;
    bool is_listed;  /* Another member has a promise or a write for this hash slot. */
    bool is_ignored; /* The hash slot is not in paxos_range_read.only_slots. */
};

struct paxos_survey {
    struct paxos_survey *next;
    struct paxos_ticket *ticket;
    struct paxos_catch_up range;
    enum survey_phase phase;
    bool must_be_recent;
    uint8_t *occupied; /* For a census, the caller's bitmap for the result; else NULL. */
    /* Bit mask of the members that have reported their ballots. This server counts once
     * the state that its local read saw is durable. */
    uint32_t replied;
    /* Bit mask of the members that had replied when compare_ballots() last compared the
     * ballots. Used to skip the comparison if no new reply has arrived. */
    uint32_t compared;
    uint32_t resends;
    struct instant deadline;
    /* The next hash slot to check while catching up. All earlier slots in the read's
     * range are up to date or are being updated (`repairs`). */
    uint32_t next_slot;
    /* The hash slots that are being brought up to date. Allocated when first needed. */
    struct slot_repair *repairs;
    uint32_t n_repairs, repairs_cap;
    struct surveyed_slot slots[];
};

static uint32_t survey_slot_count(const struct paxos_survey *v)
{
    return v->range.last - v->range.first + 1;
}

static size_t survey_size(uint32_t n_slots)
{
    return sizeof(struct paxos_survey) + n_slots * sizeof(struct surveyed_slot);
}

static bool has_connected_quorum(const struct paxos *p)
{
    return p->self < p->n_members && p->epoch_known == p->epoch &&
           paxos_is_quorum(p, paxos_connected_members(p));
}

/* ---- starting ---- */

bool paxos_may_confirm_range_read(const struct paxos *p)
{
    return has_connected_quorum(p) && p->n_surveys < PAXOS_SURVEYS_MAX &&
           p->n_surveyed < SURVEYED_MAX;
}

static bool has_caught_up(const struct paxos *p, const struct paxos_range_read *read)
{
    for (uint32_t i = 0; i < PAXOS_SURVEYS_MAX; i++) {
        const struct paxos_catch_up *c = &p->catch_ups[i];
        if (c->epoch == p->epoch && c->started.ns >= read->arrived.ns && c->first <= read->first &&
            c->last >= read->last)
            return true;
    }
    return false;
}

static void send_survey_requests(struct paxos *p, struct paxos_survey *v)
{
    const struct paxos_message m = {.kind = PAXOS_MSG_SURVEY,
                                    .slot = v->range.first,
                                    .round = v->ticket->id,
                                    .promised = v->range.last};

    for (uint32_t i = 0; i < p->n_members; i++)
        if (i != p->self && !(v->replied & member_bit(i))) paxos_send(p, i, &m);
    v->deadline.ns = p->now.ns + (p->resend_ns << v->resends);
    if (v->resends < RESEND_DOUBLINGS_MAX) v->resends++;
}

static struct paxos_survey *survey_new(struct paxos *p, struct paxos_ticket *t,
                                       const struct paxos_range_read *read)
{
    const uint32_t n = read->last - read->first + 1;
    struct paxos_survey *v = mem_alloc_zeroed(p->mem, survey_size(n));

    v->ticket = t;
    v->range = (struct paxos_catch_up){read->first, read->last, p->epoch, p->now};
    v->next_slot = read->first;
    for (uint32_t i = 0, slot = read->first; i < n; i++, slot++) {
        if (read->only_slots == NULL || (read->only_slots[slot / 8] >> slot % 8 & 1) != 0)
            v->slots[i].read = paxos_accepted_ballot(p, slot);
        else
            v->slots[i].is_ignored = true;
    }
    v->next = p->surveys;
    p->surveys = v;
    p->n_surveys++;
    p->n_surveyed += n;
    return v;
}

uint64_t paxos_confirm_range_read(struct paxos *p, const struct paxos_range_read *read,
                                  struct instant now)
{
    struct paxos_ticket *t = paxos_ticket_new(p);

    p->now = now;
    t->is_survey = true;
    t->read_index = p->last;
    const bool caught_up = has_caught_up(p, read) ||
                           IS_MUTANT(p->config.mutant, paxos_survey_recent);
    if (read->has_old_members && caught_up) {
        paxos_ticket_complete(p, t, PAXOS_AGREED);
        return t->id;
    }
    struct paxos_survey *v = survey_new(p, t, read);
    v->must_be_recent = !caught_up;
    t->is_resync = read->is_resync;
    v->phase = read->has_old_members ? SURVEY_REPAIRING : SURVEY_AWAITS_QUORUM;
    if (!read->has_old_members) send_survey_requests(p, v);
    for (uint32_t i = 0; read->has_old_members && i < survey_slot_count(v); i++)
        /* Some members run an older release that cannot report its ballots, so treat
         * every hash slot in the range as out of date on this server. */
        v->slots[i].highest.round = UINT64_MAX;
    return t->id;
}

uint64_t paxos_find_occupied_slots(struct paxos *p, uint32_t first, uint32_t last,
                                   uint8_t occupied[PAXOS_SLOTS / 8], struct instant now)
{
    struct paxos_ticket *t = paxos_ticket_new(p);

    p->now = now;
    t->is_survey = true;
    t->read_index = p->last;
    struct paxos_survey *v = survey_new(p, t,
                                        &(struct paxos_range_read){.first = first, .last = last});
    v->occupied = occupied;
    v->phase = SURVEY_AWAITS_QUORUM;
    send_survey_requests(p, v);
    return t->id;
}

/* ---- messages ---- */

bool paxos_on_survey(struct paxos *p, const struct paxos_message *m)
{
    const struct paxos_message reply = {.kind = PAXOS_MSG_BALLOTS,
                                        .slot = m->slot,
                                        .round = m->round,
                                        .promised = m->promised,
                                        .agrees = p->epoch_logged >= m->epoch};

    if (m->promised < m->slot || m->promised >= PAXOS_SLOTS) return false;
    /* The sender refuses writes of older epochs, and no owner resends them. If this member accepted
     * such a write after its reply, the sender would lack that write for good. */
    paxos_observe_epoch(p, m->epoch);
    paxos_reply_when_durable(p,
                             &(struct paxos_pending_reply){p->last, p->members[m->from].id, reply});
    return true;
}

void paxos_send_ballots(struct paxos *p, uint32_t to, struct paxos_message reply)
{
    p->scratch.len = 0;
    for (uint32_t i = reply.slot; i <= reply.promised; i++) {
        const struct paxos_slot *b = hmap_find(&p->slots, i);
        if (b == NULL || b->durable.promised == 0) continue;
        buf_put_varint(&p->scratch, i);
        ballot_put(&p->scratch, b->durable.accepted);
        ballot_put(&p->scratch, b->durable.previous);
    }
    reply.body = buf_bytes(&p->scratch);
    paxos_send(p, to, &reply);
}

bool paxos_on_ballots(struct paxos *p, const struct paxos_message *m)
{
    struct paxos_survey *v = p->surveys;
    struct cursor in = cursor_of(m->body);
    struct ballot accepted, previous;
    uint64_t slot;

    paxos_observe_epoch(p, m->epoch);
    while (v != NULL && v->ticket->id != m->round)
        v = v->next;
    if (v == NULL || v->phase > SURVEY_AWAITS_REST || (v->replied & member_bit(m->from)))
        return true;
    if (v->occupied != NULL && !m->agrees) return true;
    while (cursor_remaining(&in) > 0) {
        if (!get_varint(&in, &slot) || slot < v->range.first || slot > v->range.last ||
            !ballot_get(&in, &accepted) || !ballot_get(&in, &previous))
            return false;
        struct surveyed_slot *b = &v->slots[slot - v->range.first];
        if (b->is_ignored) continue;
        b->is_listed = true;
        if (ballot_includes(accepted, b->read) || ballot_includes(previous, b->read))
            b->holders |= member_bit(m->from);
        if (ballot_compare(accepted, b->read) > 0) b->ahead |= member_bit(m->from);
        if (ballot_compare(accepted, b->highest) > 0) b->highest = accepted;
    }
    v->replied |= member_bit(m->from);
    return true;
}

/* ---- comparing ---- */

/* Returns true if all members are connected, and none is known to have the state or a later one. */
static bool is_only_here(const struct paxos *p, const struct surveyed_slot *b)
{
    return (b->holders | b->ahead) == 0 &&
           (uint32_t)__builtin_popcount(paxos_connected_members(p) | member_bit(p->self)) ==
               p->n_members;
}

/* A resync returns no data, so it needs no chosen state. But no other resync would find a state
 * that only this server has, for example because another member has forgotten that state. */
static bool is_read_state_chosen(const struct paxos *p, const struct paxos_survey *v,
                                 const struct surveyed_slot *b)
{
    return b->read.round == 0 || (v->ticket->is_resync && !is_only_here(p, b)) ||
           IS_MUTANT(p->config.mutant, paxos_survey_chosen) ||
           paxos_is_quorum(p, b->holders | (v->compared & member_bit(p->self)));
}

/* Compares the ballots that the local range read saw with those in the members' replies.
 * Returns true if the replies confirm the read. Otherwise may advance v->phase, to wait
 * for more replies or to start catching up. */
static bool compare_ballots(struct paxos *p, struct paxos_survey *v)
{
    const bool overdue = p->now.ns >= v->deadline.ns;
    bool chosen = true, recent = true;

    if (v->ticket->read_index.v <= p->durable.v) v->replied |= member_bit(p->self);
    if (!paxos_is_quorum(p, v->replied)) {
        if (overdue) send_survey_requests(p, v);
        return false;
    }
    if (v->compared == v->replied && !overdue) return false;
    v->compared = v->replied;
    for (const struct surveyed_slot *b = v->slots; b < v->slots + survey_slot_count(v); b++) {
        chosen = chosen && is_read_state_chosen(p, v, b);
        recent = recent && (b->ahead == 0 || paxos_is_quorum(p, v->replied & ~b->ahead));
    }
    if (chosen && (recent || !v->must_be_recent)) return true;
    const bool awaits_rest = !chosen && (paxos_connected_members(p) & ~v->replied) != 0;
    if (awaits_rest && v->phase == SURVEY_AWAITS_REST && !overdue) return false;
    v->phase = awaits_rest && v->phase == SURVEY_AWAITS_QUORUM ? SURVEY_AWAITS_REST
                                                               : SURVEY_AWAITS_WRITES;
    v->deadline.ns = p->now.ns + p->resend_ns;
    return false;
}

/* Completes a census once a majority has replied. Gives up after several resends, because
 * a member that has missed the caller's write in this epoch may never count. */
static enum paxos_outcome advance_census(struct paxos *p, struct paxos_survey *v)
{
    if (v->ticket->read_index.v <= p->durable.v && p->epoch_logged == p->epoch)
        v->replied |= member_bit(p->self);
    if (!paxos_is_quorum(p, v->replied)) {
        if (p->now.ns < v->deadline.ns) return PAXOS_PENDING;
        if (v->resends == RESEND_DOUBLINGS_MAX) return PAXOS_LOST;
        send_survey_requests(p, v);
        return PAXOS_PENDING;
    }
    memset(v->occupied, 0, PAXOS_SLOTS / 8);
    for (uint32_t i = v->range.first; i <= v->range.last; i++) {
        const bool elsewhere = v->slots[i - v->range.first].is_listed;
        if (paxos_slot_has_state(p, i) || (elsewhere && !IS_MUTANT(p->config.mutant, paxos_census)))
            v->occupied[i / 8] |= (uint8_t)(1u << i % 8);
    }
    return PAXOS_AGREED;
}

/* ---- catching up ---- */

static bool slot_needs_repair(const struct paxos *p, const struct paxos_survey *v, uint32_t slot)
{
    const struct surveyed_slot *b = &v->slots[slot - v->range.first];
    const struct ballot now = paxos_accepted_ballot(p, slot);

    if (v->ticket->is_resync && !ballot_equal(now, b->read)) return false;
    return (v->must_be_recent && ballot_compare(now, b->highest) < 0) ||
           (ballot_equal(now, b->read) && !is_read_state_chosen(p, v, b));
}

bool paxos_advance_slot_repair(struct paxos *p, struct slot_repair *r)
{
    if (r->ticket == 0 && paxos_try_acquire_for_sweep(p, r->slot, p->now))
        r->ticket = paxos_write_noop(p, r->slot);
    if (r->ticket == 0) return false;
    const enum paxos_outcome outcome = paxos_ticket_outcome(p, r->ticket);
    if (outcome == PAXOS_PENDING) return false;
    paxos_ticket_release(p, r->ticket);
    r->ticket = 0;
    return outcome == PAXOS_AGREED;
}

/* Continues to bring the hash slots of a range read up to date. Returns true once no hash
 * slot in the range is left to update. */
static bool catch_up_range(struct paxos *p, struct paxos_survey *v)
{
    uint32_t n_remaining = 0;

    if (p->now.ns >= v->deadline.ns) {
        v->phase = SURVEY_REPAIRING;
        /* A hash slot is brought up to date by an empty write, which fails if the log is
         * full. Set the timer, so that such a write is tried again. */
        v->deadline.ns = p->now.ns + p->resend_ns;
    }
    for (uint32_t i = 0; i < v->n_repairs; i++)
        if (!paxos_advance_slot_repair(p, &v->repairs[i]))
            v->repairs[n_remaining++] = v->repairs[i];
    v->n_repairs = n_remaining;
    for (; v->next_slot <= v->range.last; v->next_slot++) {
        if (!slot_needs_repair(p, v, v->next_slot)) continue;
        if (v->phase != SURVEY_REPAIRING) return false;
        if (v->repairs == NULL) {
            v->repairs_cap = 2 * p->window;
            v->repairs = mem_alloc(p->mem, v->repairs_cap * sizeof *v->repairs);
        }
        if (v->n_repairs == v->repairs_cap) return false;
        struct slot_repair r = {.slot = v->next_slot};
        if (!paxos_advance_slot_repair(p, &r)) v->repairs[v->n_repairs++] = r;
    }
    return v->n_repairs == 0;
}

/* ---- each event loop iteration ---- */

static enum paxos_outcome advance_survey(struct paxos *p, struct paxos_survey *v)
{
    if (v->ticket->is_released || v->range.epoch != p->epoch || !has_connected_quorum(p))
        return PAXOS_LOST;
    if (v->occupied != NULL) return advance_census(p, v);
    if (v->phase <= SURVEY_AWAITS_REST && compare_ballots(p, v)) return PAXOS_AGREED;
    if (v->phase <= SURVEY_AWAITS_REST || !catch_up_range(p, v)) return PAXOS_PENDING;
    if (v->ticket->is_resync) return PAXOS_AGREED;
    if (v->must_be_recent) p->catch_ups[p->n_catch_ups++ % PAXOS_SURVEYS_MAX] = v->range;
    return PAXOS_LOST;
}

static void survey_end(struct paxos *p, struct paxos_survey **link, enum paxos_outcome outcome)
{
    struct paxos_survey *v = *link;

    *link = v->next;
    for (uint32_t i = 0; i < v->n_repairs; i++)
        if (v->repairs[i].ticket != 0) paxos_ticket_release(p, v->repairs[i].ticket);
    paxos_ticket_complete(p, v->ticket, outcome);
    p->n_surveys--;
    p->n_surveyed -= survey_slot_count(v);
    mem_free(p->mem, v->repairs, v->repairs_cap * sizeof *v->repairs);
    mem_free(p->mem, v, survey_size(survey_slot_count(v)));
}

struct instant paxos_surveys_on_iteration(struct paxos *p)
{
    struct instant wake = {0};

    for (struct paxos_survey **link = &p->surveys; *link != NULL;) {
        struct paxos_survey *v = *link;
        const enum paxos_outcome outcome = advance_survey(p, v);
        if (outcome != PAXOS_PENDING) {
            survey_end(p, link, outcome);
            continue;
        }
        if (wake.ns == 0 || v->deadline.ns < wake.ns) wake = v->deadline;
        link = &v->next;
    }
    return wake;
}

void paxos_surveys_free(struct paxos *p)
{
    while (p->surveys != NULL)
        survey_end(p, &p->surveys, PAXOS_LOST);
}

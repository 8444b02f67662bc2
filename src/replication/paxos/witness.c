/* SPDX-License-Identifier: Apache-2.0 */
/* Runs the comparisons of a member that serves a change feed. See witness.h. */
#include "replication/paxos/witness.h"

#include "replication/paxos/paxos_state.h"

/* After this many passes of empty writes, a member that still lacks a state is given up. */
enum { REPAIR_PASSES_MAX = 2 };

enum comparison_phase {
    PHASE_LISTING = 1,   /* Waiting for the members' changed hash slots. */
    PHASE_AWAITS_WRITES, /* Waiting for the listed states, which are probably in transit. */
    PHASE_REPAIRING,
    PHASE_READING,
    PHASE_CONFIRMING,
    PHASE_CONFIRMED,
    PHASE_LOST,
};

/* The sets of members in this file are bit masks. */
struct compared_slot {
    uint32_t number;
    uint32_t highest_holders; /* The members that have listed `highest`. */
    struct ballot highest;    /* The highest listed ballot. */
    struct ballot read;       /* The state that the caller has read. Valid if `is_read`. */
    uint32_t holders;         /* The members that have had `read`, including this server. */
    uint32_t passed_by; /* The members that have a later state, and may have skipped `read`. */
    bool is_read, is_stale, needs_write;
};

struct paxos_comparison {
    struct paxos_comparison *next;
    uint64_t id, epoch;
    enum comparison_phase phase;
    struct instant deadline; /* The end of the current wait. */

    /* Indexed like paxos.members. */
    struct compared_member {
        uint64_t log_id;
        struct log_index old_index, listed_index;
    } members[PAXOS_MEMBERS_MAX];
    uint32_t old;               /* The reader's witnesses before this entry. */
    uint32_t requested, listed; /* The members that were sent LIST_CHANGES, and that replied. */
    bool has_old, is_complete;

    struct compared_slot *slots;
    uint32_t n_slots, slots_cap;
    struct hmap slot_positions; /* Maps a hash slot to its position in `slots`, plus 1. */

    /* Catching up. The slots before `next_slot` are up to date, or are in `repairs`. */
    uint32_t next_slot;
    struct slot_repair *repairs;
    uint32_t n_repairs, repairs_cap, n_repair_passes;

    /* Confirming. */
    struct log_index read_index;
    uint32_t wanted;    /* The members that should become witnesses. */
    uint32_t awaited;   /* The members that have not replied to their last LIST_HISTORY. */
    uint32_t responded; /* The members that have replied since `deadline` was set. */
    uint32_t witnesses; /* The members that have had every state that was read. */
    bool must_check;
    struct instant request_at; /* When to send LIST_HISTORY again, or 0. */
};

static struct paxos_comparison *find_comparison(const struct paxos *p, uint64_t id)
{
    struct paxos_comparison *c = p->comparisons;

    while (c != NULL && c->id != id)
        c = c->next;
    return c;
}

static struct compared_slot *find_slot(const struct paxos_comparison *c, uint64_t number)
{
    const uintptr_t position = (uintptr_t)hmap_find(&c->slot_positions, number);

    return position == 0 ? NULL : &c->slots[position - 1];
}

static struct compared_slot *ensure_slot(struct paxos *p, struct paxos_comparison *c,
                                         uint32_t number)
{
    struct compared_slot *s = find_slot(c, number);

    if (s != NULL) return s;
    MEM_RESERVE_ELEMENT(p->mem, c->slots, c->n_slots, c->slots_cap, 16);
    c->slots[c->n_slots++] = (struct compared_slot){.number = number};
    (void)hmap_put(&c->slot_positions, number, (void *)(uintptr_t)c->n_slots);
    return &c->slots[c->n_slots - 1];
}

static void enter_phase(struct paxos *p, struct paxos_comparison *c, enum comparison_phase phase)
{
    c->phase = phase;
    p->progressed |= phase == PHASE_READING || phase >= PHASE_CONFIRMED;
}

static void restart_wait(const struct paxos *p, struct paxos_comparison *c)
{
    c->deadline.ns = p->now.ns + p->resend_ns;
    c->awaited = c->responded = 0;
}

/* ---- listing the changed hash slots ---- */

static void request_changes(struct paxos *p, struct paxos_comparison *c, uint32_t members)
{
    struct paxos_message m = {.kind = PAXOS_MSG_LIST_CHANGES, .round = c->id, .agrees = c->has_old};

    for (uint32_t i = 0; i < p->n_members; i++) {
        if ((members & ~c->listed & member_bit(i)) == 0) continue;
        p->scratch.len = 0;
        buf_put_varint(&p->scratch, c->members[i].log_id);
        buf_put_varint(&p->scratch, c->members[i].old_index.v);
        m.body = buf_bytes(&p->scratch);
        paxos_send(p, i, &m);
    }
    c->requested |= members;
    restart_wait(p, c);
}

uint64_t paxos_comparison_start(struct paxos *p, const struct paxos_witnesses *witnesses,
                                bool admits, struct instant now)
{
    if (p->self == p->n_members || p->epoch_known != p->epoch) return 0;
    struct paxos_comparison *c = mem_alloc_zeroed(p->mem, sizeof *c);
    const uint32_t connected = paxos_connected_members(p);

    p->now = now;
    c->next = p->comparisons;
    p->comparisons = c;
    c->id = ++p->last_ticket;
    c->epoch = p->epoch;
    c->phase = PHASE_LISTING;
    c->slot_positions = hmap_new(p->mem);
    c->has_old = witnesses->n > 0;
    c->old = c->listed = member_bit(p->self);
    for (const struct paxos_witness *w = witnesses->at; w < witnesses->at + witnesses->n; w++) {
        const uint32_t i = paxos_member_index(p, w->id);
        if (i == p->n_members) continue;
        c->members[i] = (struct compared_member){.log_id = w->log_id, .old_index = w->index};
        c->old |= member_bit(i);
    }
    admits |= !paxos_is_quorum(p, c->old & connected);
    request_changes(p, c, admits ? connected : c->old & connected);
    return c->id;
}

bool paxos_on_changes(struct paxos *p, const struct paxos_message *m)
{
    struct paxos_comparison *c = find_comparison(p, m->round);
    const uint32_t sender = member_bit(m->from);
    struct cursor in = cursor_of(m->body);
    struct ballot ballot;
    uint64_t slot;

    paxos_observe_epoch(p, m->epoch);
    if (c == NULL || c->phase != PHASE_LISTING || c->epoch != p->epoch || (c->listed & sender) != 0)
        return true;
    struct compared_member listed = c->members[m->from];
    if (!get_varint(&in, &listed.log_id) || !get_varint(&in, &listed.listed_index.v)) return false;
    while (cursor_remaining(&in) > 0) {
        if (!get_varint(&in, &slot) || slot >= PAXOS_SLOTS || !ballot_get(&in, &ballot))
            return false;
        struct compared_slot *s = ensure_slot(p, c, (uint32_t)slot);
        if (ballot_compare(ballot, s->highest) > 0)
            *s = (struct compared_slot){.number = s->number, .highest = ballot};
        if (ballot_equal(ballot, s->highest)) s->highest_holders |= sender;
    }
    c->members[m->from] = listed;
    c->listed |= sender;
    if (!m->agrees) c->old &= ~sender;
    return true;
}

static void advance_listing(struct paxos *p, struct paxos_comparison *c)
{
    const uint32_t connected = paxos_connected_members(p);
    const bool is_overdue = p->now.ns >= c->deadline.ns;
    const bool has_all = (c->requested & connected & ~c->listed) == 0;

    if (paxos_is_quorum(p, c->listed) && (has_all || is_overdue)) {
        enter_phase(p, c, PHASE_AWAITS_WRITES);
        restart_wait(p, c);
    } else if (is_overdue || (has_all && (connected & ~c->requested) != 0)) {
        request_changes(p, c, connected);
    }
}

/* ---- catching up ---- */

static bool needs_repair(const struct paxos *p, const struct compared_slot *s)
{
    return s->needs_write || (ballot_compare(paxos_accepted_ballot(p, s->number), s->highest) < 0 &&
                              !IS_MUTANT(p->config.mutant, paxos_feed_stale));
}

/* Returns true once the hash slot needs no further repair. */
static bool advance_repair(struct paxos *p, struct paxos_comparison *c, struct slot_repair *r)
{
    struct compared_slot *s = find_slot(c, r->slot);
    struct paxos_slot *state = paxos_slot_ensure(p, r->slot);

    /* The empty write must also supersede a state that only a minority has. */
    if (s->highest.round > state->latest.promised && s->highest.round > state->highest_seen_round)
        paxos_on_competing_round(p, state, s->highest.round);
    if (!paxos_advance_slot_repair(p, r)) return false;
    s->needs_write = false;
    return !needs_repair(p, s);
}

static void advance_catch_up(struct paxos *p, struct paxos_comparison *c)
{
    uint32_t n_remaining = 0;

    /* The timer also repeats an empty write that has failed because the log was full. */
    if (p->now.ns >= c->deadline.ns) {
        enter_phase(p, c, PHASE_REPAIRING);
        restart_wait(p, c);
    }
    for (uint32_t i = 0; i < c->n_repairs; i++)
        if (!advance_repair(p, c, &c->repairs[i])) c->repairs[n_remaining++] = c->repairs[i];
    c->n_repairs = n_remaining;
    for (; c->next_slot < c->n_slots; c->next_slot++) {
        if (!needs_repair(p, &c->slots[c->next_slot])) continue;
        if (c->phase != PHASE_REPAIRING) return;
        if (c->repairs == NULL) {
            c->repairs_cap = 2 * p->window;
            c->repairs = mem_alloc(p->mem, c->repairs_cap * sizeof *c->repairs);
        }
        if (c->n_repairs == c->repairs_cap) return;
        struct slot_repair r = {.slot = c->slots[c->next_slot].number};
        if (!advance_repair(p, c, &r)) c->repairs[c->n_repairs++] = r;
    }
    if (c->n_repairs > 0) return;
    enter_phase(p, c, PHASE_READING);
    c->deadline.ns = 0;
}

/* ---- reading ---- */

static void record_read(const struct paxos *p, struct compared_slot *s)
{
    s->read = paxos_accepted_ballot(p, s->number);
    s->holders = member_bit(p->self) | (ballot_equal(s->read, s->highest) ? s->highest_holders : 0);
    s->passed_by = 0;
    /* Every member starts with the empty state. */
    s->is_read = s->read.round != 0;
    s->is_stale = false;
}

void paxos_comparison_add_slot(struct paxos *p, uint64_t id, uint32_t slot)
{
    record_read(p, ensure_slot(p, find_comparison(p, id), slot));
}

bool paxos_comparison_is_stale(const struct paxos *p, uint64_t id, uint32_t slot)
{
    const struct compared_slot *s = find_slot(find_comparison(p, id), slot);

    return s != NULL && s->is_stale;
}

/* Adds the hash slots that have not changed on this server, but that another member must have too
 * before its index can advance. */
static void add_slots_of_other_members(struct paxos *p, struct paxos_comparison *c)
{
    uint64_t at = 0, number;
    void *state;

    while ((c->listed & ~c->old) != 0 && hmap_next(&p->slots, &at, &number, &state))
        (void)ensure_slot(p, c, (uint32_t)number);
    for (uint32_t i = 0; i < c->n_slots; i++)
        record_read(p, &c->slots[i]);
}

void paxos_comparison_confirm(struct paxos *p, uint64_t id, bool is_complete, struct instant now)
{
    struct paxos_comparison *c = find_comparison(p, id);

    p->now = now;
    if (c->wanted == 0 && is_complete) add_slots_of_other_members(p, c);
    if (c->wanted == 0) c->wanted = c->listed;
    if (!is_complete) c->wanted &= c->old;
    for (uint32_t i = 0; i < c->n_slots; i++)
        if (c->slots[i].is_stale) record_read(p, &c->slots[i]);
    if (c->deadline.ns == 0) restart_wait(p, c);
    c->is_complete = is_complete;
    c->read_index = p->last;
    c->must_check = true;
    c->awaited = 0;
    c->request_at = now;
    enter_phase(p, c, PHASE_CONFIRMING);
}

/* ---- confirming ---- */

static void request_history(struct paxos *p, struct paxos_comparison *c)
{
    struct paxos_message m = {.kind = PAXOS_MSG_LIST_HISTORY, .round = c->id};
    const uint32_t members = paxos_connected_members(p) & ~c->awaited & ~c->witnesses;

    for (uint32_t i = 0; i < p->n_members; i++) {
        if ((members & member_bit(i)) == 0) continue;
        p->scratch.len = 0;
        for (const struct compared_slot *s = c->slots; c->n_slots > 0 && s < c->slots + c->n_slots;
             s++)
            if (s->is_read && (s->holders & member_bit(i)) == 0)
                buf_put_varint(&p->scratch, s->number);
        m.body = buf_bytes(&p->scratch);
        paxos_send(p, i, &m);
    }
    c->awaited |= members;
    c->request_at.ns = 0;
}

bool paxos_on_history(struct paxos *p, const struct paxos_message *m)
{
    struct paxos_comparison *c = find_comparison(p, m->round);
    const uint32_t sender = member_bit(m->from);
    struct cursor in = cursor_of(m->body);
    struct ballot accepted, previous, copied;
    uint64_t slot;

    paxos_observe_epoch(p, m->epoch);
    if (c == NULL || c->phase >= PHASE_CONFIRMED || c->epoch != p->epoch) return true;
    while (cursor_remaining(&in) > 0) {
        if (!get_varint(&in, &slot) || !ballot_get(&in, &accepted) || !ballot_get(&in, &previous) ||
            !ballot_get(&in, &copied))
            return false;
        struct compared_slot *s = find_slot(c, slot);
        if (s == NULL || !s->is_read) continue;
        const bool may_have_skipped = ballot_compare(copied, s->read) > 0 &&
                                      !IS_MUTANT(p->config.mutant, paxos_feed_skipped);
        if (!may_have_skipped &&
            (ballot_includes(accepted, s->read) || ballot_includes(previous, s->read)))
            s->holders |= sender;
        else if (ballot_compare(accepted, s->read) > 0)
            s->passed_by |= sender;
    }
    c->awaited &= ~sender;
    c->responded |= sender;
    c->must_check = true;
    if (c->request_at.ns == 0) c->request_at.ns = p->now.ns + p->backoff_ns;
    return true;
}

/* Returns the members whose lack of the hash slot's state delays the entry. */
static uint32_t missing_holders(const struct paxos *p, const struct paxos_comparison *c,
                                const struct compared_slot *s)
{
    if (!s->is_read) return 0;
    return ~s->holders & (paxos_is_quorum(p, s->holders) ? c->wanted : UINT32_MAX);
}

/* Sets c->witnesses, and returns whether every state that was read is chosen. */
static bool are_states_chosen(const struct paxos *p, struct paxos_comparison *c)
{
    bool are_chosen = true;

    c->witnesses = UINT32_MAX;
    for (const struct compared_slot *s = c->slots; c->n_slots > 0 && s < c->slots + c->n_slots;
         s++) {
        if (!s->is_read) continue;
        c->witnesses &= s->holders;
        are_chosen = are_chosen && paxos_is_quorum(p, s->holders);
    }
    return are_chosen;
}

static uint32_t new_witnesses(const struct paxos_comparison *c)
{
    return c->witnesses & (c->old | (c->is_complete ? c->listed : 0));
}

/* Marks the hash slots as stale in which a needed member has skipped the state that was read.
 * Returns true if there are any. */
static bool mark_skipped_slots(const struct paxos *p, struct paxos_comparison *c)
{
    bool any = false;

    for (struct compared_slot *s = c->slots; c->n_slots > 0 && s < c->slots + c->n_slots; s++) {
        s->is_stale = (missing_holders(p, c, s) & s->passed_by) != 0 &&
                      !ballot_equal(paxos_accepted_ballot(p, s->number), s->read);
        any |= s->is_stale;
    }
    return any;
}

static void start_repair_pass(struct paxos *p, struct paxos_comparison *c)
{
    for (struct compared_slot *s = c->slots; c->n_slots > 0 && s < c->slots + c->n_slots; s++)
        s->is_stale = s->needs_write = missing_holders(p, c, s) != 0;
    c->next_slot = 0;
    c->n_repair_passes++;
    enter_phase(p, c, PHASE_REPAIRING);
    restart_wait(p, c);
}

/* Stops waiting for the members that are slow, and repairs the hash slots if that is not enough. */
static void on_confirmation_overdue(struct paxos *p, struct paxos_comparison *c, bool are_chosen)
{
    const uint32_t responsive = c->responded | c->witnesses;

    if (!are_chosen && !paxos_is_quorum(p, responsive)) {
        restart_wait(p, c);
        c->request_at = p->now;
        return;
    }
    c->wanted &= responsive;
    if (are_chosen && (paxos_is_quorum(p, new_witnesses(c)) || (c->wanted & ~c->witnesses) == 0 ||
                       c->n_repair_passes >= REPAIR_PASSES_MAX))
        enter_phase(p, c, PHASE_CONFIRMED);
    else
        start_repair_pass(p, c);
}

static void check_confirmation(struct paxos *p, struct paxos_comparison *c)
{
    const bool are_chosen = are_states_chosen(p, c);
    const bool has_all = are_chosen && (c->wanted & ~c->witnesses) == 0;

    c->must_check = false;
    if (has_all || IS_MUTANT(p->config.mutant, paxos_feed_unchosen))
        enter_phase(p, c, PHASE_CONFIRMED);
    else if (p->now.ns >= c->deadline.ns)
        on_confirmation_overdue(p, c, are_chosen);
    else if (mark_skipped_slots(p, c))
        enter_phase(p, c, PHASE_READING);
}

static void advance_confirmation(struct paxos *p, struct paxos_comparison *c)
{
    const uint32_t connected = paxos_connected_members(p);

    if (c->must_check || p->now.ns >= c->deadline.ns || (c->wanted & ~connected) != 0) {
        c->wanted &= connected;
        check_confirmation(p, c);
    }
    if (c->phase == PHASE_CONFIRMING && c->request_at.ns != 0 && p->now.ns >= c->request_at.ns)
        request_history(p, c);
}

/* ---- results ---- */

enum paxos_comparison_state paxos_comparison_state(const struct paxos *p, uint64_t id)
{
    const struct paxos_comparison *c = find_comparison(p, id);

    if (c == NULL || c->epoch != p->epoch) return COMPARISON_LOST;
    if (c->phase == PHASE_READING) return COMPARISON_AWAITS_READ;
    return c->phase == PHASE_CONFIRMED && c->read_index.v <= p->durable.v ? COMPARISON_CONFIRMED
                                                                          : COMPARISON_PENDING;
}

void paxos_comparison_get_witnesses(const struct paxos *p, uint64_t id, struct paxos_witnesses *out)
{
    const struct paxos_comparison *c = find_comparison(p, id);

    out->n = 0;
    for (uint32_t i = 0; i < p->n_members; i++) {
        const struct compared_member *m = &c->members[i];
        const bool advances = c->is_complete && (c->listed & member_bit(i)) != 0;
        if (i != p->self && (new_witnesses(c) & member_bit(i)) != 0 && m->log_id != 0)
            out->at[out->n++] = (struct paxos_witness){p->members[i].id, m->log_id,
                                                       advances ? m->listed_index : m->old_index};
    }
}

void paxos_comparison_free(struct paxos *p, uint64_t id)
{
    struct paxos_comparison **link = &p->comparisons;

    while (*link != NULL && (*link)->id != id)
        link = &(*link)->next;
    struct paxos_comparison *c = *link;
    if (c == NULL) return;
    *link = c->next;
    for (uint32_t i = 0; i < c->n_repairs; i++)
        if (c->repairs[i].ticket != 0) paxos_ticket_release(p, c->repairs[i].ticket);
    mem_free(p->mem, c->repairs, c->repairs_cap * sizeof *c->repairs);
    mem_free(p->mem, c->slots, c->slots_cap * sizeof *c->slots);
    hmap_free(&c->slot_positions);
    mem_free(p->mem, c, sizeof *c);
}

void paxos_comparisons_free(struct paxos *p)
{
    while (p->comparisons != NULL)
        paxos_comparison_free(p, p->comparisons->id);
}

/* ---- each event loop iteration ---- */

/* Returns when to call again, or 0. */
static struct instant advance_comparison(struct paxos *p, struct paxos_comparison *c)
{
    if (c->epoch != p->epoch && c->phase != PHASE_LOST) enter_phase(p, c, PHASE_LOST);
    if (c->phase == PHASE_LISTING) advance_listing(p, c);
    if (c->phase == PHASE_CONFIRMING) advance_confirmation(p, c);
    if (c->phase == PHASE_AWAITS_WRITES || c->phase == PHASE_REPAIRING) advance_catch_up(p, c);
    if (c->phase == PHASE_READING || c->phase >= PHASE_CONFIRMED) return (struct instant){0};
    const bool requests_first = c->phase == PHASE_CONFIRMING && c->request_at.ns != 0 &&
                                c->request_at.ns < c->deadline.ns;
    return requests_first ? c->request_at : c->deadline;
}

struct instant paxos_comparisons_on_iteration(struct paxos *p)
{
    struct instant wake = {0};

    for (struct paxos_comparison *c = p->comparisons; c != NULL; c = c->next) {
        const struct instant at = advance_comparison(p, c);
        if (at.ns != 0 && (wake.ns == 0 || at.ns < wake.ns)) wake = at;
    }
    return wake;
}

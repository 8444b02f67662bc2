/* SPDX-License-Identifier: Apache-2.0 */
/* Finds out whether the pending writes of a preempted owner took effect.
 *
 * When a server loses a hash slot, its unacknowledged writes are "in doubt". A later owner
 * continues from such a write if its Phase 1 happens to find the write, and otherwise discards the
 * write. Executing the request again could apply it twice.
 *
 * The first ACCEPT of each round names the state on which the round builds, its "base". The bases
 * link every state to its ancestors:
 *
 *      round 9 ──► ballot 7.2 ──► ballot 4.3      The state of round 9 includes the writes
 *                                                 4.1 to 4.3, but not 4.4.
 *
 * The preempted server records the bases that it receives, acquires the slot again, and makes an
 * empty write. Once a majority has accepted that write, every future state descends from it. An
 * in-doubt write has therefore succeeded if it is among that write's ancestors, and otherwise can
 * never take effect. Late acknowledgements from a majority decide the outcome sooner.
 *
 * Nothing is stored on disk, because the clients of a server that restarts get no reply. The
 * outcome stays unknown (PAXOS_LOST) if a base never arrives, or if no majority is reachable. The
 * server starts no other write to the slot meanwhile, so a slot has in-doubt writes of at most one
 * round.
 *
 * Only a broken connection can hide a base. An owner may not notice for any length of time that it
 * has missed a round in that way. After a member has reconnected, an owner without pending writes
 * therefore repeats Phase 1 before its next write. */
#include "replication/paxos/paxos_state.h"

enum {
    BASES_MAX = 4096,
    /* After this many resend intervals, an in-doubt write's outcome is declared unknown. */
    RESENDS_MAX = 50,
    /* The longest wait for a round's first ACCEPT, which names the state that the round builds on
     * (its base), in multiples of paxos_config.resend_ns. */
    BASE_RESENDS_MAX = 10,
};

struct round_base {
    uint64_t round;
    struct ballot ballot;
};

struct paxos_in_doubt {
    struct paxos_in_doubt *next;
    struct paxos_slot *slot;
    uint64_t round;                 /* The round of the in-doubt writes. */
    struct paxos_ticket *writes;    /* The in-doubt writes, oldest first. */
    uint64_t confirmed_connections; /* As in struct paxos_proposer. */
    struct instant deadline;
    /* The ticket and the round of the no-op write that decides the outcome of the in-doubt writes,
     * or 0. */
    uint64_t noop_ticket, noop_round;
    bool is_noop_chosen;      /* A majority has accepted that no-op write. */
    struct round_base *bases; /* Sorted by round. */
    uint32_t n_bases, bases_cap;
    /* Acknowledgements count only while the member list is unchanged. */
    bool counts_acks;
    /* For each member, the number of the latest write that it has acknowledged, as in
     * paxos_progress.acked. */
    uint64_t acked[PAXOS_MEMBERS_MAX];
};

static void complete_oldest_write(struct paxos *p, struct paxos_in_doubt *d,
                                  enum paxos_outcome outcome)
{
    struct paxos_ticket *t = d->writes;

    d->writes = t->next;
    paxos_ticket_complete(p, t, outcome);
}

void paxos_in_doubt_begin(struct paxos *p, struct paxos_slot *state)
{
    struct paxos_proposer *proposer = state->proposer;

    if (proposer == NULL || proposer->writes == NULL || state->in_doubt != NULL ||
        IS_MUTANT(p->config.mutant, paxos_in_doubt))
        return;
    struct paxos_in_doubt *d = state->in_doubt = mem_alloc_zeroed(p->mem, sizeof *d);
    d->slot = state;
    d->round = proposer->round;
    d->writes = proposer->writes;
    d->confirmed_connections = proposer->confirmed_connections;
    d->deadline.ns = p->now.ns + RESENDS_MAX * p->resend_ns;
    d->counts_acks = true;
    for (uint32_t i = 0; i < p->n_members; i++)
        d->acked[i] = proposer->progress[i].acked;
    d->next = p->in_doubt;
    p->in_doubt = d;
    proposer->writes = NULL;
    proposer->writes_end = &proposer->writes;
}

void paxos_in_doubt_ignore_acks(struct paxos *p)
{
    for (struct paxos_in_doubt *d = p->in_doubt; d != NULL; d = d->next)
        d->counts_acks = false;
}

void paxos_in_doubt_on_ack(struct paxos *p, const struct paxos_slot *state, uint32_t member,
                           struct ballot ballot)
{
    struct paxos_in_doubt *d = state->in_doubt;

    if (d == NULL || !d->counts_acks || ballot.round != d->round) return;
    if (ballot.number > d->acked[member]) d->acked[member] = ballot.number;
    while (d->writes != NULL) {
        uint32_t have = 0;
        for (uint32_t i = 0; i < p->n_members; i++)
            if (d->acked[i] >= d->writes->number) have |= member_bit(i);
        if (!paxos_is_quorum(p, have)) return;
        complete_oldest_write(p, d, PAXOS_AGREED);
    }
}

void paxos_in_doubt_record_base(struct paxos *p, const struct paxos_slot *state, uint64_t round,
                                struct ballot base)
{
    struct paxos_in_doubt *d = state->in_doubt;

    if (d == NULL || round <= d->round || base.round >= round || d->n_bases == BASES_MAX) return;
    MEM_RESERVE_ELEMENT(p->mem, d->bases, d->n_bases, d->bases_cap, 4);
    uint32_t at = d->n_bases++;
    for (; at > 0 && d->bases[at - 1].round > round; at--)
        d->bases[at] = d->bases[at - 1];
    d->bases[at] = (struct round_base){round, base};
}

/* Returns the latest ancestor of the no-op write that is in the round of the in-doubt writes or an
 * earlier one. The search follows each round's base, the state that the round builds on. If a
 * round's base is unknown, returns a ballot of that round. */
static struct ballot find_noop_ancestor(const struct paxos_in_doubt *d)
{
    struct ballot ancestor = {d->noop_round, 1};

    for (uint32_t i = d->n_bases; i-- > 0;)
        if (d->bases[i].round == ancestor.round) ancestor = d->bases[i].ballot;
    return ancestor;
}

/* Continues to acquire the hash slot and to make the no-op write that decides the outcome of the
 * in-doubt writes. */
static void advance_noop_write(struct paxos *p, struct paxos_in_doubt *d)
{
    struct paxos_slot *state = d->slot;

    if (d->noop_ticket != 0) {
        const enum paxos_outcome outcome = paxos_ticket_outcome(p, d->noop_ticket);
        d->is_noop_chosen = outcome == PAXOS_AGREED ||
                            IS_MUTANT(p->config.mutant, paxos_ancestry_chosen);
        if (outcome == PAXOS_PENDING && !d->is_noop_chosen) return;
        paxos_ticket_release(p, d->noop_ticket);
        d->noop_ticket = 0;
    }
    if (d->is_noop_chosen) {
        d->deadline.ns = p->now.ns + p->resend_ns + BASE_RESENDS_MAX * p->config.resend_ns;
    } else if (paxos_acquire_slot(p, state, NEED_NONE) &&
               state->proposer->phase == PROPOSER_OWNER) {
        d->noop_round = state->proposer->round;
        d->noop_ticket = paxos_write_noop(p, state->number);
    }
}

/* Tries to decide the outcome of the in-doubt writes. Returns true if the outcome is still unknown
 * but may become known later. */
static bool advance_in_doubt_writes(struct paxos *p, struct paxos_in_doubt *d)
{
    while (d->writes != NULL && d->writes->is_released)
        complete_oldest_write(p, d, PAXOS_LOST);
    if (d->writes == NULL || p->now.ns >= d->deadline.ns || p->self == p->n_members ||
        !paxos_is_quorum(p, paxos_connected_members(p)))
        return false;
    if (!d->is_noop_chosen) advance_noop_write(p, d);
    if (!d->is_noop_chosen) return true;
    const struct ballot ancestor = find_noop_ancestor(d);
    if (ancestor.round > d->round) {
        const uint32_t sender = paxos_member_index(p, round_proposer(ancestor.round));
        /* The ACCEPT that names the missing base is still in transit, unless the connection to its
         * sender has broken. */
        return sender < p->n_members && p->members[sender].is_connected &&
               p->members[sender].connection <= d->confirmed_connections;
    }
    while (d->writes != NULL) {
        const bool included = ancestor.round == d->round && ancestor.number >= d->writes->number;
        complete_oldest_write(p, d,
                              included || IS_MUTANT(p->config.mutant, paxos_ancestry)
                                  ? PAXOS_AGREED
                                  : PAXOS_DISCARDED);
    }
    return false;
}

static void finish_in_doubt_writes(struct paxos *p, struct paxos_in_doubt **link)
{
    struct paxos_in_doubt *d = *link;
    struct paxos_proposer *proposer = d->slot->proposer;

    *link = d->next;
    d->slot->in_doubt = NULL;
    while (d->writes != NULL)
        complete_oldest_write(p, d, PAXOS_LOST);
    if (d->noop_ticket != 0) paxos_ticket_release(p, d->noop_ticket);
    mem_free(p->mem, d->bases, d->bases_cap * sizeof *d->bases);
    mem_free(p->mem, d, sizeof *d);
    p->progressed = true;
    if (proposer == NULL || proposer->phase != PROPOSER_OWNER) return;
    /* Restart this server's turn as owner, because its clients could not write while the earlier
     * writes were in doubt. */
    proposer->has_written = false;
    proposer->owned_since = p->now;
    paxos_schedule_release(p, proposer);
}

struct instant paxos_in_doubt_on_iteration(struct paxos *p)
{
    for (struct paxos_in_doubt **link = &p->in_doubt; *link != NULL;) {
        if (advance_in_doubt_writes(p, *link))
            link = &(*link)->next;
        else
            finish_in_doubt_writes(p, link);
    }
    return (struct instant){p->in_doubt == NULL ? 0 : p->now.ns + p->resend_ns};
}

void paxos_in_doubt_free_all(struct paxos *p)
{
    while (p->in_doubt != NULL)
        finish_in_doubt_writes(p, &p->in_doubt);
}

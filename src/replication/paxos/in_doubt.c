/* SPDX-License-Identifier: Apache-2.0 */
/* Finds out whether the pending writes of a preempted owner took effect.
 *
 * When a server loses a hash slot (bucket), its unacknowledged writes are "in doubt". A
 * later owner continues from such a write if its Phase 1 happens to find the write, and
 * otherwise discards the write. Executing the request again could apply it twice.
 *
 * The first ACCEPT of each round names the state on which the round builds, its "base".
 * The bases link every state to its ancestors:
 *
 *      round 9 ──► ballot 7.2 ──► ballot 4.3      The state of round 9 includes the writes
 *                                                 4.1 to 4.3, but not 4.4.
 *
 * The preempted server records the bases that it receives, acquires the slot again, and
 * makes an empty write. Once a majority has accepted that write, every future state
 * descends from it. An in-doubt write has therefore succeeded if it is among that write's
 * ancestors, and otherwise can never take effect. Late acknowledgements from a majority
 * decide the outcome sooner.
 *
 * Nothing is stored on disk, because the clients of a server that restarts get no reply.
 * The outcome stays unknown (PAXOS_LOST) if a base never arrives, or if no majority is
 * reachable. The server starts no other write to the slot meanwhile, so a slot has
 * in-doubt writes of at most one round. */
#include "replication/paxos/paxos_state.h"

enum {
    BASES_MAX = 4096,
    RESENDS_MAX = 50, /* Give up after this many resend intervals. */
    /* A missing base may be this many times paxos_config.resend_ns late. */
    BASE_RESENDS_MAX = 10,
};

struct base {
    uint64_t round;
    struct ballot ballot;
};

struct paxos_doubt {
    struct paxos_doubt *next;
    struct paxos_bucket *bucket;
    uint64_t round;              /* The round of the in-doubt writes. */
    struct paxos_ticket *writes; /* Oldest first. */
    struct instant began, until; /* `began` is when Phase 1 of `round` began. */
    /* The ticket and the round of the empty write, or 0. */
    uint64_t proof, proof_round;
    bool is_proven;     /* A majority has accepted the empty write. */
    struct base *bases; /* Sorted by round. */
    uint32_t n_bases, bases_cap;
    /* Acknowledgements count only while the member list is unchanged. */
    bool counts_acks;
    uint64_t acked[PAXOS_MEMBERS_MAX]; /* As paxos_told.acked. */
};

static void settle_first(struct paxos *p, struct paxos_doubt *d, enum paxos_outcome outcome)
{
    struct paxos_ticket *t = d->writes;

    d->writes = t->next;
    paxos_settle(p, t, outcome);
}

void paxos_doubt_begin(struct paxos *p, struct paxos_bucket *b)
{
    struct paxos_owner *o = b->owner;

    if (o == NULL || o->writes == NULL || b->doubt != NULL || !paxos_keeps(p, RULE_IN_DOUBT))
        return;
    struct paxos_doubt *d = b->doubt = mem_alloc_zeroed(p->mem, sizeof *d);
    d->bucket = b;
    d->round = o->round;
    d->writes = o->writes;
    d->began = o->sent_at;
    d->until.ns = p->now.ns + RESENDS_MAX * p->resend_ns;
    d->counts_acks = true;
    for (uint32_t i = 0; i < p->n_members; i++)
        d->acked[i] = o->at[i].acked;
    d->next = p->doubts;
    p->doubts = d;
    o->writes = NULL;
    o->writes_end = &o->writes;
}

void paxos_doubts_forget_acks(struct paxos *p)
{
    for (struct paxos_doubt *d = p->doubts; d != NULL; d = d->next)
        d->counts_acks = false;
}

void paxos_doubt_acked(struct paxos *p, const struct paxos_bucket *b, uint32_t member,
                       struct ballot ballot)
{
    struct paxos_doubt *d = b->doubt;

    if (d == NULL || !d->counts_acks || ballot.round != d->round) return;
    if (ballot.number > d->acked[member]) d->acked[member] = ballot.number;
    while (d->writes != NULL) {
        uint32_t have = 0;
        for (uint32_t i = 0; i < p->n_members; i++)
            if (d->acked[i] >= d->writes->number) have |= member_bit(i);
        if (!paxos_majority(p, have)) return;
        settle_first(p, d, PAXOS_AGREED);
    }
}

void paxos_doubt_note_base(struct paxos *p, const struct paxos_bucket *b, uint64_t round,
                           struct ballot base)
{
    struct paxos_doubt *d = b->doubt;

    if (d == NULL || round <= d->round || base.round >= round || d->n_bases == BASES_MAX) return;
    if (d->n_bases == d->bases_cap) {
        const uint32_t cap = d->bases_cap == 0 ? 4 : 2 * d->bases_cap;
        d->bases = mem_resize(p->mem, d->bases, d->bases_cap * sizeof *d->bases,
                              cap * sizeof *d->bases);
        d->bases_cap = cap;
    }
    uint32_t at = d->n_bases++;
    for (; at > 0 && d->bases[at - 1].round > round; at--)
        d->bases[at] = d->bases[at - 1];
    d->bases[at] = (struct base){round, base};
}

/* Follows the bases from the empty write back to the round of the in-doubt writes or an
 * earlier one. If a base is missing, the result has the round whose base that is. */
static struct ballot ancestor_of_proof(const struct paxos_doubt *d)
{
    struct ballot ancestor = {d->proof_round, 1};

    for (uint32_t i = d->n_bases; i-- > 0;)
        if (d->bases[i].round == ancestor.round) ancestor = d->bases[i].ballot;
    return ancestor;
}

/* Continues to acquire the slot and to make the empty write. */
static void prove(struct paxos *p, struct paxos_doubt *d)
{
    struct paxos_bucket *b = d->bucket;

    if (d->proof != 0) {
        const enum paxos_outcome outcome = paxos_outcome(p, d->proof);
        d->is_proven = outcome == PAXOS_AGREED || !paxos_keeps(p, RULE_ANCESTRY_CHOSEN);
        if (outcome == PAXOS_WAITS && !d->is_proven) return;
        paxos_drop(p, d->proof);
        d->proof = 0;
    }
    if (d->is_proven) {
        d->until.ns = p->now.ns + p->resend_ns + BASE_RESENDS_MAX * p->config.resend_ns;
    } else if (paxos_acquire(p, b, NEED_NONE) && b->owner->phase == PHASE_OWNS) {
        d->proof_round = b->owner->round;
        d->proof = paxos_write_nothing(p, b->number);
    }
}

/* Returns true if the outcome may become known later. */
static bool step(struct paxos *p, struct paxos_doubt *d)
{
    while (d->writes != NULL && d->writes->dropped)
        settle_first(p, d, PAXOS_LOST);
    if (d->writes == NULL || p->now.ns >= d->until.ns || p->self == p->n_members ||
        !paxos_majority(p, paxos_members_up(p)))
        return false;
    if (!d->is_proven) prove(p, d);
    if (!d->is_proven) return true;
    const struct ballot ancestor = ancestor_of_proof(d);
    if (ancestor.round > d->round) {
        const uint32_t sender = paxos_place(p, round_server(ancestor.round));
        /* The base is still in transit, unless its connection has broken. */
        return sender < p->n_members && p->members[sender].up &&
               p->members[sender].up_at.ns < d->began.ns;
    }
    while (d->writes != NULL) {
        const bool included = ancestor.round == d->round && ancestor.number >= d->writes->number;
        settle_first(p, d,
                     included || !paxos_keeps(p, RULE_ANCESTRY) ? PAXOS_AGREED : PAXOS_DISCARDED);
    }
    return false;
}

static void end(struct paxos *p, struct paxos_doubt **link)
{
    struct paxos_doubt *d = *link;
    struct paxos_owner *o = d->bucket->owner;

    *link = d->next;
    d->bucket->doubt = NULL;
    while (d->writes != NULL)
        settle_first(p, d, PAXOS_LOST);
    if (d->proof != 0) paxos_drop(p, d->proof);
    mem_free(p->mem, d->bases, d->bases_cap * sizeof *d->bases);
    mem_free(p->mem, d, sizeof *d);
    p->progressed = true;
    if (o == NULL || o->phase != PHASE_OWNS) return;
    /* The turn of this server's clients begins only now. */
    o->wrote = false;
    o->since = p->now;
    paxos_schedule_release(p, o);
}

struct instant paxos_doubts_on_iteration(struct paxos *p)
{
    for (struct paxos_doubt **link = &p->doubts; *link != NULL;) {
        if (step(p, *link))
            link = &(*link)->next;
        else
            end(p, link);
    }
    return (struct instant){p->doubts == NULL ? 0 : p->now.ns + p->resend_ns};
}

void paxos_doubts_free(struct paxos *p)
{
    while (p->doubts != NULL)
        end(p, &p->doubts);
}

/* SPDX-License-Identifier: Apache-2.0 */
/* The proposer role of MODE paxos: acquiring a hash slot (bucket), writing, and
 * confirming reads. A write goes through these steps; an owner repeats only the last one.
 *
 *   1. Wait for a turn, if other servers use the slot (turns.c).
 *   2. Send PREPARE to all members and wait for a majority of promises (Phase 1).
 *   3. FETCH the state with the highest accepted ballot, unless this server has it.
 *   4. Send ACCEPT to all members and wait for a majority to accept (Phase 2).
 *
 * The local acceptor gets no messages. Its promise or acceptance counts when the
 * corresponding entry in the local log becomes durable. */
#include "data/effect.h"
#include "replication/paxos/paxos_state.h"

enum {
    DOUBLED_MAX = 6,
    /* Losing a hash slot to another proposer counts as a ballot conflict, and lengthens
     * the backoff, unless this server had owned the slot for longer than this multiple of
     * the initial backoff time (pause_ns). */
    STABLE_PAUSES = 64,
    /* The resend timeout grows by this much per payload byte, to allow for the transfer
     * time of a large write. */
    NS_PER_BYTE = 50,
    /* How often the timeout of a FETCH doubles. A large state can take minutes on a slow
     * link. */
    FETCH_DOUBLED_MAX = 12,
};

static struct paxos_owner *owner_of(struct heap_node *due)
{
    /* The cast is valid because `due` is the first field of struct paxos_owner. */
    return (struct paxos_owner *)(void *)due;
}

static void say_to_others(struct paxos *p, const struct paxos_heard *m)
{
    for (uint32_t i = 0; i < p->n_members; i++)
        if (i != p->self) paxos_say(p, i, m);
}

/* Returns true if this server is a member and has the latest member list that it has
 * heard of. */
static bool may_act(const struct paxos *p)
{
    return p->self < p->n_members && p->epoch_known == p->epoch;
}

/* ---- acquiring a hash slot ---- */

static size_t owner_size(const struct paxos *p)
{
    return sizeof(struct paxos_owner) + p->n_members * sizeof(struct paxos_told);
}

static struct paxos_owner *owner_new(struct paxos *p, struct paxos_bucket *b)
{
    struct paxos_owner *o = mem_alloc_zeroed(p->mem, owner_size(p));

    o->bucket = b;
    o->writes_end = &o->writes;
    b->owner = o;
    return o;
}

/* Ends the pending writes as PAXOS_LOST. Their outcome is unknown: the next owner adopts
 * a write if its Phase 1 happens to reach an acceptor that has the write. */
static void give_up_writes(struct paxos *p, struct paxos_owner *o)
{
    while (o->writes != NULL) {
        struct paxos_ticket *t = o->writes;
        o->writes = t->next;
        paxos_settle(p, t, PAXOS_LOST);
    }
    o->writes_end = &o->writes;
}

void paxos_owner_free(struct paxos *p, struct paxos_bucket *b)
{
    struct paxos_owner *o = b->owner;

    if (o == NULL) return;
    give_up_writes(p, o);
    p->info.owned -= o->phase == PHASE_OWNS;
    heap_remove(&p->dues, &o->due);
    mem_free(p->mem, o, owner_size(p));
    b->owner = NULL;
}

bool paxos_count_conflict(struct paxos *p, const struct paxos_owner *o)
{
    if (o->phase == PHASE_OWNS && p->now.ns > o->since.ns + STABLE_PAUSES * p->pause_ns)
        return false;
    p->info.counts.ballot_conflicts++;
    minute_counter_add(&p->ballot_conflicts, (int64_t)(p->now.ns / NS_PER_MS));
    return true;
}

/* Stops proposing, because another server has a higher round. If that server is
 * reachable, this server waits for its turn. Otherwise it backs off for a random time
 * that doubles with each loss, so that the two do not keep preempting each other. */
static void give_way(struct paxos *p, struct paxos_bucket *b)
{
    struct paxos_owner *o = b->owner;
    const bool owned = o->phase == PHASE_OWNS, may_ask = paxos_may_ask(p, b);

    if (!paxos_count_conflict(p, o) || may_ask) b->losses = 0;
    paxos_doubt_begin(p, b);
    give_up_writes(p, o);
    o->tries = o->redirects = 0;
    if (may_ask && owned) {
        paxos_owner_free(p, b);
        p->progressed = true;
    } else if (may_ask) {
        paxos_ask(p, b, true);
    } else {
        if (b->losses < DOUBLED_MAX) b->losses++;
        p->info.owned -= owned;
        o->phase = PHASE_RESTS;
        /* The backoff is limited, because requests wait for it. */
        const uint64_t most_ns = p->pause_ns << b->losses;
        paxos_due_in(p, o,
                     prng_range(&p->prng, p->pause_ns,
                                most_ns < 2 * p->resend_ns ? most_ns : 2 * p->resend_ns));
    }
}

void paxos_lose(struct paxos *p, struct paxos_bucket *b, uint64_t round)
{
    const struct paxos_owner *o = b->owner;

    paxos_note_round(p, b, round);
    if (o == NULL || o->phase == PHASE_ASKS || o->phase == PHASE_RESTS) return;
    if (round > o->round) give_way(p, b);
}

static void prepare(struct paxos *p, const struct paxos_owner *o)
{
    const struct paxos_heard m = {
        .kind = SAY_PREPARE, .bucket = o->bucket->number, .round = o->round};

    for (uint32_t i = 0; i < p->n_members; i++)
        if (i != p->self && !(o->promised & member_bit(i))) paxos_say(p, i, &m);
}

void paxos_start_phase1(struct paxos *p, struct paxos_bucket *b)
{
    struct paxos_owner *o = b->owner;
    const uint64_t promised = paxos_keeps(p, RULE_ROUND_ONCE) ? b->now.promised
                                                              : b->now.accepted.round;
    const uint64_t above = b->heard > promised ? b->heard : promised;
    const struct paxos_stamp s = {.kind = PAXOS_PROMISE,
                                  .epoch = p->epoch,
                                  .bucket = b->number,
                                  .ballot = {.round = round_after(above, p->config.self)}};

    if (o->phase == PHASE_ASKS) o->tries = 0;
    o->phase = PHASE_TAKES;
    o->round = 0;
    o->promised = o->stopped = 0;
    o->rivals = paxos_rivals_here(p, b);
    o->sent_at = p->now;
    b->holder = p->config.self;
    paxos_due_in(p, o, p->resend_ns);
    if (s.ballot.round == 0 || p->config.log->promise(p->config.ctx, &s) != PAXOS_TOOK) return;
    o->round = s.ballot.round;
    o->best = b->now.accepted;
    o->best_from = p->self;
    p->info.counts.trips++;
    prepare(p, o);
}

bool paxos_acquire(struct paxos *p, struct paxos_bucket *b, enum paxos_need need)
{
    if (!may_act(p)) return false;
    if (b->owner == NULL) {
        (void)owner_new(p, b);
        if (p->has_turns && paxos_is_idle(p, b))
            paxos_start_phase1(p, b);
        else
            paxos_ask(p, b, true);
    }
    if (need > b->owner->need) b->owner->need = need;
    b->owner->is_for_sweep = false;
    return true;
}

bool paxos_prefetch(struct paxos *p, uint32_t bucket, struct instant now)
{
    p->now = now;
    return paxos_acquire(p, paxos_bucket(p, bucket), NEED_SOON);
}

bool paxos_owns(struct paxos *p, uint32_t bucket, struct instant now)
{
    struct paxos_bucket *b = paxos_bucket(p, bucket);

    p->now = now;
    return !p->is_paused && paxos_acquire(p, b, NEED_NOW) && b->owner->phase == PHASE_OWNS &&
           b->doubt == NULL && !paxos_turn_is_over(p, b->owner);
}

bool paxos_owns_for_sweep(struct paxos *p, uint32_t bucket, struct instant now)
{
    const struct paxos_bucket *b = paxos_bucket(p, bucket);
    const bool is_for_sweep = b->owner == NULL || b->owner->is_for_sweep;
    const bool owns = paxos_owns(p, bucket, now);

    if (b->owner != NULL && paxos_keeps(p, RULE_SWEEP_WAITS)) b->owner->is_for_sweep = is_for_sweep;
    return owns;
}

void paxos_yield(struct paxos *p, uint32_t bucket, struct instant now)
{
    const struct paxos_bucket *b = hmap_find(&p->buckets, bucket);

    p->now = now;
    if (b == NULL || b->owner == NULL) return;
    b->owner->need = NEED_NONE;
    paxos_schedule_release(p, b->owner);
}

static void owns(struct paxos *p, struct paxos_owner *o)
{
    o->phase = PHASE_OWNS;
    paxos_begin_turn(p, o);
    o->tries = 0;
    memset(o->at, 0, p->n_members * sizeof *o->at);
    heap_remove(&p->dues, &o->due);
    p->info.owned++;
    p->info.counts.taken++;
    p->progressed = true;
    paxos_doubt_note_base(p, o->bucket, o->round, o->best);
    if (o->repairs) paxos_due_in(p, o, 0);
    paxos_schedule_release(p, o);
}

static void fetch(struct paxos *p, struct paxos_owner *o)
{
    p->scratch.len = 0;
    p->config.log->known(p->config.ctx, o->bucket->number, &p->scratch);
    const struct paxos_heard m = {.kind = SAY_FETCH,
                                  .bucket = o->bucket->number,
                                  .round = o->round,
                                  .ballot = o->best,
                                  .body = buf_bytes(&p->scratch)};
    o->phase = PHASE_FETCHES;
    p->info.counts.trips++;
    paxos_say(p, o->best_from, &m);
    paxos_due_in(p, o, p->resend_ns << o->slow_fetches);
}

/* Completes Phase 1 once a majority has promised. The majority must include this server's
 * own durable promise; otherwise the server could use the same proposal number again
 * after a crash (P1 in paxos_state.h). As Paxos requires, the proposer continues from the
 * state with the highest accepted ballot, and fetches that state if necessary. */
static void look_at_promises(struct paxos *p, struct paxos_owner *o)
{
    if (!(o->promised & member_bit(p->self)) || !paxos_majority(p, o->promised) ||
        paxos_awaits_rivals(p, o))
        return;
    if (ballot_is(o->best, o->bucket->now.accepted) || !paxos_keeps(p, RULE_HIGHEST))
        owns(p, o);
    else
        fetch(p, o);
}

/* Handles PROMISE and RIVALS. The ballot in RIVALS may not be durable. Continuing from it
 * is still safe, because its proposer continued from every chosen write of a lower
 * round. */
static void on_promise(struct paxos *p, const struct paxos_heard *m, struct paxos_owner *o)
{
    if (o->phase != PHASE_TAKES || o->round == 0 || m->round != o->round) return;
    if (m->kind == SAY_PROMISE) o->promised |= member_bit(m->from);
    paxos_note_rivals(p, o, m);
    /* An acceptor with a corrupt key promises, but does not reply to FETCH. After a timeout,
     * the proposer therefore chooses another acceptor that has the same ballot. */
    const int order = ballot_compare(m->ballot, o->best);
    if (order > 0 || (order == 0 && o->slow_fetches % 2 == 1)) {
        o->best = m->ballot;
        o->best_from = m->from;
    }
    look_at_promises(p, o);
}

/* ---- writing ---- */

struct paxos_stamp paxos_next(const struct paxos *p, uint32_t bucket)
{
    const struct paxos_bucket *b = hmap_find(&p->buckets, bucket);
    const struct ballot base = b->now.accepted;
    const uint64_t round = b->owner->round;
    const bool grows = paxos_keeps(p, RULE_NUMBER_GROWS);

    return (struct paxos_stamp){
        .kind = PAXOS_WRITE,
        .epoch = p->epoch,
        .bucket = bucket,
        .ballot = {round, base.round == round ? base.number + grows : 1},
        .base = base,
    };
}

/* Returns a log entry that has only the header `s` and changes no key. The result is
 * valid until p->scratch changes. */
static struct bytes empty_payload(struct paxos *p, const struct paxos_stamp *s)
{
    struct buf meta = buf_new(p->mem);

    paxos_stamp_put(&meta, s);
    p->scratch.len = 0;
    entry_encode_meta(&p->scratch, buf_bytes(&meta));
    buf_free(&meta);
    return buf_bytes(&p->scratch);
}

/* Sends an ACCEPT that changes no key and only moves the hash slot from the ballot `base`
 * to `ballot`. An acceptor that has either ballot replies ACCEPTED. Any other acceptor
 * replies BEHIND and then receives the hash slot's whole state. */
static void say_ballot(struct paxos *p, uint32_t to, uint32_t bucket, struct ballot ballot,
                       struct ballot base)
{
    const struct paxos_stamp s = {
        .kind = PAXOS_WRITE, .epoch = p->epoch, .bucket = bucket, .ballot = ballot, .base = base};

    paxos_say_payload(p, to, bucket, empty_payload(p, &s), NULL);
}

/* Handles FETCHED, which carries the hash slot's state with the highest ballot found in
 * Phase 1. This server adopts that state and proposes it as the first write under its own
 * proposal number (round). The state must not be logged under its original ballot.
 * Another acceptor may hold a write with a higher ballot that was never chosen, and a
 * later Phase 1 would then prefer that write. */
static void on_fetched(struct paxos *p, const struct paxos_heard *m, struct paxos_owner *o)
{
    const struct ballot first = {o->round, 1};
    const struct paxos_stamp s = {.kind = PAXOS_STATE,
                                  .epoch = p->epoch,
                                  .bucket = m->bucket,
                                  .ballot = paxos_keeps(p, RULE_NEW_BALLOT) ? first : o->best,
                                  .deleted = m->deleted};

    if (o->phase != PHASE_FETCHES || m->round != o->round || !ballot_is(m->ballot, o->best) ||
        paxos_postpones(p, m))
        return;
    switch (p->config.log->state(p->config.ctx, &s, m->body)) {
    case PAXOS_TOOK: break;
    case PAXOS_LACKS: fetch(p, o); return;
    case PAXOS_NOT_NOW:
    /* The fetched state of the hash slot could not be logged, because the log is full or
     * the state is malformed. Phase 1 restarts when the resend timer expires. */
    case PAXOS_SENSELESS: return;
    }
    owns(p, o);
    for (uint32_t i = 0; i < p->n_members && paxos_keeps(p, RULE_NEW_BALLOT); i++)
        if (i != p->self) say_ballot(p, i, m->bucket, first, o->best);
}

uint64_t paxos_wrote(struct paxos *p, const struct paxos_stamp *s, struct bytes payload,
                     struct block *block)
{
    struct paxos_bucket *b = paxos_bucket(p, s->bucket);
    struct paxos_owner *o = b->owner;
    struct paxos_ticket *t = paxos_ticket(p);

    t->number = s->ballot.number;
    *o->writes_end = t;
    o->writes_end = &t->next;
    for (uint32_t i = 0; i < p->n_members; i++)
        if (i != p->self) paxos_say_payload(p, i, s->bucket, payload, block);
    if (o->due.position == 0 || block != NULL || !o->wrote)
        paxos_due_in(p, o, p->resend_ns + payload.len * NS_PER_BYTE);
    o->wrote = true;
    return t->id;
}

uint64_t paxos_write_nothing(struct paxos *p, uint32_t bucket)
{
    const struct paxos_stamp s = paxos_next(p, bucket);
    const struct bytes payload = empty_payload(p, &s);

    if (p->config.log->write(p->config.ctx, &s, payload, NULL) != PAXOS_TOOK) return 0;
    return paxos_wrote(p, &s, payload, NULL);
}

/* Completes, in order, the pending writes that a majority has accepted. */
static void settle_writes(struct paxos *p, struct paxos_owner *o)
{
    while (o->writes != NULL) {
        struct paxos_ticket *t = o->writes;
        uint32_t have = 0;
        for (uint32_t i = 0; i < p->n_members; i++)
            if (o->at[i].acked >= t->number) have |= member_bit(i);
        if (!paxos_majority(p, have)) return;
        o->writes = t->next;
        if (o->writes == NULL) o->writes_end = &o->writes;
        paxos_settle(p, t, PAXOS_AGREED);
    }
}

/* Returns true if `member` is connected and has not acknowledged this owner's latest
 * write. */
static bool lacks(const struct paxos *p, const struct paxos_owner *o, uint32_t member)
{
    const struct ballot ballot = o->bucket->now.accepted;

    return member != p->self && p->members[member].up && ballot.round == o->round &&
           o->at[member].acked < ballot.number;
}

static bool any_lacks(const struct paxos *p, const struct paxos_owner *o)
{
    uint32_t i = 0;

    while (i < p->n_members && !lacks(p, o, i))
        i++;
    return i < p->n_members;
}

static void acked(struct paxos *p, struct paxos_owner *o, uint32_t member, uint64_t number)
{
    if (number <= o->at[member].acked) return;
    o->at[member].acked = number;
    o->tries = 0;
    if (o->phase == PHASE_OWNS && !any_lacks(p, o)) heap_remove(&p->dues, &o->due);
    settle_writes(p, o);
    paxos_schedule_release(p, o);
}

static void on_accepted(struct paxos *p, const struct paxos_heard *m, struct paxos_bucket *b)
{
    paxos_doubt_acked(p, b, m->from, m->ballot);
    if (b->owner != NULL && m->ballot.round == b->owner->round)
        acked(p, b->owner, m->from, m->ballot.number);
}

void paxos_own_durable(struct paxos *p, struct paxos_bucket *b)
{
    struct paxos_owner *o = b->owner;

    paxos_doubt_acked(p, b, p->self, b->disk.accepted);
    if (o == NULL) return;
    if (o->phase == PHASE_TAKES && o->round != 0 && b->disk.promised == o->round) {
        o->promised |= member_bit(p->self);
        look_at_promises(p, o);
    }
    if (b->disk.accepted.round == o->round) acked(p, o, p->self, b->disk.accepted.number);
}

/* Handles BEHIND, with which an acceptor reports that it missed an earlier write. Sends
 * the acceptor the hash slot's whole current state in a FILL message. */
static void on_behind(struct paxos *p, const struct paxos_heard *m, struct paxos_owner *o)
{
    const struct paxos_bucket *b = o->bucket;
    struct paxos_told *told = &o->at[m->from];
    struct paxos_heard fill = {.kind = SAY_FILL,
                               .bucket = m->bucket,
                               .ballot = b->now.accepted,
                               .deleted = b->now.deleted};

    if (o->phase != PHASE_OWNS || m->ballot.round != o->round) return;
    /* Ignore the report if the acceptor has already been sent a full copy of the hash
     * slot that is newer than the write which the acceptor could not apply. */
    if (m->ballot.number < told->filled) return;
    /* A report about the state that was last sent may have crossed that FILL. */
    if (m->ballot.number == told->filled && p->now.ns < told->refill_at.ns) return;
    if (paxos_postpones(p, m)) return;
    p->scratch.len = 0;
    if (!p->config.log->put_state(p->config.ctx, m->bucket, m->body, &p->scratch)) return;
    fill.body = buf_bytes(&p->scratch);
    told->filled = fill.ballot.number;
    told->refill_at.ns = p->now.ns + (p->resend_ns << o->tries);
    paxos_say(p, m->from, &fill);
}

static void on_refused(struct paxos *p, const struct paxos_heard *m, struct paxos_bucket *b)
{
    if (m->round == ROUND_OF_READ) {
        /* The round may be old, so the slot still counts as idle. */
        if (b->owner == NULL) (void)paxos_raise_round(b, m->promised);
        return;
    }
    paxos_note_round(p, b, m->promised);
    /* If the reply has a newer member list version, this call gives up the hash slot and
     * frees b->owner, so the next line checks b->owner for NULL. */
    paxos_hear_epoch(p, m->epoch);
    const struct paxos_owner *o = b->owner;
    if (o != NULL && o->round == m->round && o->phase != PHASE_RESTS && o->phase != PHASE_ASKS)
        give_way(p, b);
}

/* ---- reading ---- */

/* Returns true if a majority can still confirm the read. Disconnected members are not
 * expected to reply, unless the connected members are no majority; in that case the read
 * waits for reconnections until the timeout. */
static bool may_agree(const struct paxos *p, const struct paxos_ticket *t)
{
    const uint32_t all = member_bit(p->n_members) - 1;
    const uint32_t up = paxos_members_up(p);

    return paxos_majority(p, (paxos_majority(p, up) ? up : all) & ~t->differ);
}

enum paxos_outcome paxos_look(struct paxos *p, struct paxos_ticket *t)
{
    enum paxos_outcome outcome = PAXOS_WAITS;

    if (t->saw.v <= p->durable.v || !paxos_keeps(p, RULE_DISK_FIRST))
        t->agree |= member_bit(p->self) & ~t->differ;
    if (paxos_majority(p, t->agree) ||
        (!paxos_keeps(p, RULE_AGREED) && paxos_majority(p, t->agree | t->differ)))
        outcome = PAXOS_AGREED;
    else if (!may_agree(p, t))
        outcome = PAXOS_LOST;
    if (outcome != PAXOS_WAITS) paxos_settle(p, t, outcome);
    return outcome;
}

uint64_t paxos_read(struct paxos *p, uint32_t bucket, struct bytes looks, struct instant now)
{
    const struct paxos_bucket *b = paxos_bucket(p, bucket);
    struct paxos_ticket *t = paxos_ticket(p);
    const struct paxos_heard m = {.kind = SAY_READ,
                                  .bucket = bucket,
                                  .round = t->id,
                                  .promised = b->now.accepted.round,
                                  .body = looks};

    p->now = now;
    t->reads = true;
    t->saw = b->index;
    if (!paxos_may_confirm(p, b)) t->differ = member_bit(p->self);
    t->until.ns = now.ns + p->resend_ns;
    t->earlier = p->last_read;
    *(p->last_read != NULL ? &p->last_read->later : &p->reads) = t;
    p->last_read = t;
    if (p->epoch_known != p->epoch && paxos_keeps(p, RULE_KNOWN_MEMBERS)) {
        paxos_settle(p, t, PAXOS_LOST);
        return t->id;
    }
    say_to_others(p, &m);
    (void)paxos_look(p, t);
    return t->id;
}

static void on_seen(struct paxos *p, const struct paxos_heard *m, struct paxos_bucket *b)
{
    struct paxos_ticket *t = hmap_find(&p->tickets, m->round);

    if (t == NULL || !t->reads || t->outcome != PAXOS_WAITS) return;
    *(m->agrees ? &t->agree : &t->differ) |= member_bit(m->from);
    /* If the replicas of an idle slot differ, no write in transit will change that. So
     * start to fetch the latest state while the caller evaluates the read again. */
    if (paxos_look(p, t) == PAXOS_LOST && paxos_is_idle(p, b) &&
        paxos_keeps(p, RULE_READ_REPAIRS) && paxos_acquire(p, b, NEED_NONE))
        b->owner->repairs = b->owner->phase != PHASE_OWNS;
}

/* ---- replies and timeouts ---- */

bool paxos_hear(struct paxos *p, const struct paxos_heard *m)
{
    struct paxos_bucket *b = paxos_bucket(p, m->bucket);
    struct paxos_owner *o = b->owner;

    if (m->kind == SAY_SEEN)
        on_seen(p, m, b);
    else if (m->kind == SAY_REFUSED)
        on_refused(p, m, b);
    else if (m->epoch != p->epoch && paxos_keeps(p, RULE_OLDER_EPOCH))
        return true;
    else if (m->kind == SAY_LEFT)
        paxos_on_left(p, m, b);
    else if (m->kind == SAY_ACCEPTED)
        on_accepted(p, m, b);
    else if (o != NULL && (m->kind == SAY_PROMISE || m->kind == SAY_RIVALS))
        on_promise(p, m, o);
    else if (o != NULL && m->kind == SAY_FETCHED)
        on_fetched(p, m, o);
    else if (o != NULL && m->kind == SAY_BEHIND)
        on_behind(p, m, o);
    return true;
}

static bool resend_ballot(struct paxos *p, struct paxos_owner *o)
{
    const struct ballot ballot = o->bucket->now.accepted;
    bool any = false;

    for (uint32_t i = 0; i < p->n_members; i++) {
        if (!lacks(p, o, i)) continue;
        /* The ballot would overtake a large write that still waits for the link. The
         * member would then ask for the slot's whole state. */
        if (backpressure_allowed_bytes(&p->config.backpressure, p->members[i].id) > 0)
            say_ballot(p, i, o->bucket->number, ballot, ballot);
        else if (o->writes != NULL)
            o->tries = 0; /* Nothing was sent, and a client waits, so do not back off. */
        any = true;
    }
    return any;
}

/* Makes an empty write after a failed read, if it is another replica that has missed a
 * write. That replica then receives the slot. Returns true if a write was made. */
static bool finish_repair(struct paxos *p, struct paxos_owner *o)
{
    const bool is_needed = o->repairs && o->bucket->now.accepted.round != o->round;

    o->repairs = false;
    const uint64_t ticket = is_needed ? paxos_write_nothing(p, o->bucket->number) : 0;
    if (ticket != 0) paxos_drop(p, ticket);
    return ticket != 0;
}

static void phase1_due(struct paxos *p, struct paxos_owner *o)
{
    look_at_promises(p, o);
    if (o->phase != PHASE_TAKES) return;
    /* If Phase 1 has been retried DOUBLED_MAX times without a majority, give up. A request
     * that still needs the hash slot starts over in paxos_owns(). */
    if (o->tries++ == DOUBLED_MAX) {
        paxos_owner_free(p, o->bucket);
        p->progressed = true;
    } else if (o->round != 0 && o->round == o->bucket->now.promised) {
        prepare(p, o);
        paxos_due_in(p, o, p->resend_ns);
    } else {
        paxos_start_phase1(p, o->bucket);
    }
}

static void owner_due(struct paxos *p, struct paxos_owner *o)
{
    heap_remove(&p->dues, &o->due);
    switch (o->phase) {
    case PHASE_ASKS: paxos_ask_due(p, o); return;
    case PHASE_TAKES: phase1_due(p, o); return;
    case PHASE_FETCHES:
        /* The reply may be in the backlog. */
        if (paxos_has_backlog(p)) {
            paxos_due_in(p, o, p->resend_ns);
            return;
        }
        /* The acceptor with the highest ballot may have failed, and a new Phase 1 can
         * complete without that acceptor. Or the state is large and needs more time. */
        if (o->slow_fetches < FETCH_DOUBLED_MAX) o->slow_fetches++;
        paxos_start_phase1(p, o->bucket);
        return;
    case PHASE_OWNS:
        if (finish_repair(p, o) || paxos_release(p, o)) return;
        if (resend_ballot(p, o)) paxos_due_in(p, o, p->resend_ns << o->tries);
        if (o->tries < DOUBLED_MAX) o->tries++;
        paxos_schedule_release(p, o);
        return;
    case PHASE_RESTS:
        paxos_owner_free(p, o->bucket);
        p->progressed = true;
        return;
    }
}

void paxos_due(struct paxos *p)
{
    struct heap_node *next;

    while ((next = heap_min(&p->dues)) != NULL && next->key <= p->now.ns)
        owner_due(p, owner_of(next));
    while (p->reads != NULL && p->reads->until.ns <= p->now.ns)
        paxos_settle(p, p->reads, PAXOS_LOST);
}

void paxos_tell_again(struct paxos *p, uint32_t member)
{
    uint64_t at = 0, key;
    void *value;

    while (hmap_next(&p->buckets, &at, &key, &value)) {
        struct paxos_owner *o = ((struct paxos_bucket *)value)->owner;
        if (o == NULL || o->phase == PHASE_RESTS) continue;
        o->at[member].filled = 0;
        paxos_due_in(p, o, 0);
    }
}

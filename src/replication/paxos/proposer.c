/* SPDX-License-Identifier: Apache-2.0 */
/* The proposer role of MODE paxos: acquiring a hash slot (bucket), writing, and
 * confirming reads. A write goes through these steps; an owner repeats only the last one.
 *
 *   1. ASK the previous owner to finish its pending writes. This step is optional.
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
    /* When another server asks for a hash slot, the owner may still start writes until it
     * has owned the slot for this multiple of the initial backoff time (pause_ns). */
    TENURE_PAUSES = 8,
    /* The resend timeout grows by this much per payload byte, to allow for the transfer
     * time of a large write. */
    NS_PER_BYTE = 50,
};

static uint32_t bit(uint32_t member)
{
    return UINT32_C(1) << member;
}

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

static void due_in(struct paxos *p, struct paxos_owner *o, uint64_t ns)
{
    heap_set(&p->dues, &o->due, p->now.ns + ns);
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
    struct paxos_owner *o = mem_zero(p->mem, owner_size(p));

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

static void say_left(struct paxos *p, uint32_t members, uint32_t bucket,
                     struct server_id to)
{
    const struct paxos_heard m = {.kind = SAY_LEFT, .bucket = bucket, .round = to.v};

    for (uint32_t i = 0; i < p->n_members; i++)
        if (members & bit(i)) paxos_say(p, i, &m);
}

/* Gives up the hash slot in favor of server `heir`, and backs off for a random time. The
 * backoff doubles with each consecutive loss, so that competing proposers do not keep
 * preempting each other. */
static void back_off(struct paxos *p, struct paxos_bucket *b, struct server_id heir)
{
    struct paxos_owner *o = b->owner;
    const uint64_t pause_ns = p->config.pause_ns;
    const bool owned = o->phase == PHASE_OWNS;

    if (owned && p->now.ns > o->since.ns + STABLE_PAUSES * pause_ns) {
        b->losses = 0;
    } else {
        p->info.counts.ballot_conflicts++;
        minute_count(&p->ballot_conflicts, (int64_t)(p->now.ns / MS_NS));
    }
    if (b->losses < DOUBLED_MAX) b->losses++;
    b->contended_until.ns = p->now.ns + p->config.resend_ns;
    p->info.owned -= owned;
    o->phase = PHASE_RESTS;
    o->heir = heir;
    say_left(p, o->asked, b->number, heir);
    due_in(p, o, prng_range(&p->prng, pause_ns, pause_ns << b->losses));
}

void paxos_lose(struct paxos *p, struct paxos_bucket *b, uint64_t round)
{
    const struct paxos_owner *o = b->owner;

    if (o == NULL || o->phase == PHASE_ASKS || o->phase == PHASE_RESTS) return;
    if (round > o->round) back_off(p, b, round_server(round));
}

static void prepare(struct paxos *p, const struct paxos_owner *o)
{
    const struct paxos_heard m = {
        .kind = SAY_PREPARE, .bucket = o->bucket->number, .round = o->round};

    for (uint32_t i = 0; i < p->n_members; i++)
        if (i != p->self && !(o->promised & bit(i))) paxos_say(p, i, &m);
}

/* Starts Phase 1 with a proposal number (round) above every one that this server knows
 * for the hash slot. If this server cannot log its own promise, the resend timer tries
 * again. */
static void start_phase1(struct paxos *p, struct paxos_bucket *b)
{
    struct paxos_owner *o = b->owner;
    const uint64_t promised = paxos_keeps(p, RULE_ROUND_ONCE) ? b->now.promised
                                                              : b->now.accepted.round;
    const uint64_t above = b->heard > promised ? b->heard : promised;
    const struct paxos_stamp s = {
        .kind = PAXOS_PROMISE,
        .epoch = p->epoch,
        .bucket = b->number,
        .ballot = {.round = round_after(above, p->config.self)}};

    o->phase = PHASE_TAKES;
    o->promised = 0;
    due_in(p, o, p->config.resend_ns);
    if (s.ballot.round == 0 || p->config.log->promise(p->config.ctx, &s) != PAXOS_TOOK)
        return;
    o->round = s.ballot.round;
    o->best = b->now.accepted;
    o->best_from = p->self;
    p->info.counts.trips++;
    prepare(p, o);
}

/* ---- transferring ownership ---- */

/* Asks `server`, the presumed owner, to release the hash slot. Starts Phase 1 directly if
 * that server is unknown or unreachable.
 *
 * Preempting an owner leaves its pending writes with an unknown outcome, which its
 * clients see as errors. After an ASK, the owner first finishes those writes and then
 * replies with LEFT, naming the server that may go next. The exchange only avoids errors
 * and is not needed for safety. */
static void ask(struct paxos *p, struct paxos_bucket *b, struct server_id server)
{
    const struct paxos_heard m = {.kind = SAY_ASK, .bucket = b->number};
    const uint32_t to = paxos_place(p, server);

    if (to == p->n_members || to == p->self || !p->members[to].up ||
        p->members[to].silent || p->config.asks_nobody) {
        start_phase1(p, b);
        return;
    }
    if (b->owner->phase != PHASE_ASKS) due_in(p, b->owner, p->config.resend_ns);
    b->owner->phase = PHASE_ASKS;
    b->owner->heir = server;
    paxos_say(p, to, &m);
}

/* Releases the hash slot if other members have asked for the slot and no write is
 * pending. The next owner is chosen round-robin among those members. */
static void leave(struct paxos *p, struct paxos_owner *o)
{
    uint32_t next = p->self;

    if (o->phase != PHASE_OWNS || o->writes != NULL || o->asked == 0) return;
    /* Do not release the hash slot before the client request for which we acquired the
     * slot has made its write. A slot that was only acquired in advance may be
     * released. */
    if (!o->wrote && !o->prefetched) return;
    do
        next = (next + 1) % p->n_members;
    while (!(o->asked & bit(next)));
    o->bucket->losses = 0;
    back_off(p, o->bucket, p->members[next].id);
}

void paxos_asked(struct paxos *p, const struct paxos_heard *m, struct paxos_bucket *b)
{
    struct paxos_owner *o = b->owner;

    if (o != NULL && o->phase != PHASE_RESTS) {
        o->asked |= bit(m->from);
        leave(p, o);
        return;
    }
    const struct server_id last = o != NULL ? o->heir : round_server(b->now.promised);
    say_left(p, bit(m->from), b->number,
             last.v == p->config.self.v ? p->members[m->from].id : last);
}

static void on_left(struct paxos *p, const struct paxos_heard *m, struct paxos_bucket *b)
{
    struct paxos_owner *o = b->owner;

    if (o->phase != PHASE_ASKS) return;
    if (o->tries++ < p->n_members) ask(p, b, (struct server_id){(uint32_t)m->round});
    /* Each server that we asked for the hash slot has named another server as the owner,
     * in a cycle. Stop asking, and start Phase 1 after a short pause. */
    else
        due_in(p, o, p->config.pause_ns);
}

void paxos_ask_no_more(struct paxos *p, struct server_id peer)
{
    uint64_t at = 0, key;
    void *value;

    while (hmap_next(&p->buckets, &at, &key, &value)) {
        struct paxos_owner *o = ((struct paxos_bucket *)value)->owner;
        if (o != NULL && o->phase == PHASE_ASKS && o->heir.v == peer.v) due_in(p, o, 0);
    }
}

static bool is_to_leave(const struct paxos *p, const struct paxos_owner *o)
{
    return o->asked != 0 && o->wrote &&
           p->now.ns > o->since.ns + TENURE_PAUSES * p->config.pause_ns;
}

static void acquire(struct paxos *p, struct paxos_bucket *b)
{
    (void)owner_new(p, b);
    ask(p, b, round_server(b->now.promised));
}

bool paxos_prefetch(struct paxos *p, uint32_t bucket, struct instant now)
{
    p->now = now;
    if (!may_act(p)) return false;
    struct paxos_bucket *b = paxos_bucket(p, bucket);
    /* Another server has wanted this hash slot recently, and would probably take the slot
     * back before our request uses it. Do not acquire the slot in advance. */
    if (now.ns < b->contended_until.ns) return false;
    if (b->owner != NULL) return true;
    acquire(p, b);
    b->owner->prefetched = true;
    return true;
}

bool paxos_owns(struct paxos *p, uint32_t bucket, struct instant now)
{
    p->now = now;
    if (!may_act(p)) return false;
    struct paxos_bucket *b = paxos_bucket(p, bucket);
    if (b->owner == NULL) acquire(p, b);
    b->owner->prefetched = false;
    return b->owner->phase == PHASE_OWNS && !is_to_leave(p, b->owner);
}

void paxos_yield(struct paxos *p, uint32_t bucket, struct instant now)
{
    const struct paxos_bucket *b = hmap_find(&p->buckets, bucket);

    p->now = now;
    if (b == NULL || b->owner == NULL) return;
    b->owner->prefetched = true;
    leave(p, b->owner);
}

static void owns(struct paxos *p, struct paxos_owner *o)
{
    o->phase = PHASE_OWNS;
    o->since = p->now;
    o->tries = 0;
    memset(o->at, 0, p->n_members * sizeof *o->at);
    heap_remove(&p->dues, &o->due);
    p->info.owned++;
    p->info.counts.taken++;
    p->progressed = true;
    leave(p, o);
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
    due_in(p, o, p->config.resend_ns << o->slow_fetches);
}

/* Completes Phase 1 once a majority has promised. The majority must include this server's
 * own durable promise; otherwise the server could use the same proposal number again
 * after a crash (P1 in paxos_state.h). As Paxos requires, the proposer continues from the
 * state with the highest accepted ballot, and fetches that state if necessary. */
static void look_at_promises(struct paxos *p, struct paxos_owner *o)
{
    if (!(o->promised & bit(p->self)) || !paxos_majority(p, o->promised)) return;
    if (ballot_is(o->best, o->bucket->now.accepted) || !paxos_keeps(p, RULE_HIGHEST))
        owns(p, o);
    else
        fetch(p, o);
}

static void on_promise(struct paxos *p, const struct paxos_heard *m,
                       struct paxos_owner *o)
{
    if (o->phase != PHASE_TAKES || m->round != o->round) return;
    o->promised |= bit(m->from);
    if (ballot_compare(m->ballot, o->best) > 0) {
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
    entry_put_meta(&p->scratch, buf_bytes(&meta));
    buf_free(&meta);
    return buf_bytes(&p->scratch);
}

/* Sends an ACCEPT that changes no key and only moves the hash slot from the ballot `base`
 * to `ballot`. An acceptor that has either ballot replies ACCEPTED. Any other acceptor
 * replies BEHIND and then receives the hash slot's whole state. */
static void say_ballot(struct paxos *p, uint32_t to, uint32_t bucket,
                       struct ballot ballot, struct ballot base)
{
    const struct paxos_stamp s = {.kind = PAXOS_WRITE,
                                  .epoch = p->epoch,
                                  .bucket = bucket,
                                  .ballot = ballot,
                                  .base = base};

    paxos_say_payload(p, to, bucket, empty_payload(p, &s), NULL);
}

/* Handles FETCHED, which carries the hash slot's state with the highest ballot found in
 * Phase 1. This server adopts that state and proposes it as the first write under its own
 * proposal number (round). The state must not be logged under its original ballot.
 * Another acceptor may hold a write with a higher ballot that was never chosen, and a
 * later Phase 1 would then prefer that write. */
static void on_fetched(struct paxos *p, const struct paxos_heard *m,
                       struct paxos_owner *o)
{
    const struct ballot first = {o->round, 1};
    const struct paxos_stamp s = {.kind = PAXOS_STATE,
                                  .epoch = p->epoch,
                                  .bucket = m->bucket,
                                  .ballot = paxos_keeps(p, RULE_NEW_BALLOT) ? first
                                                                            : o->best,
                                  .deleted = m->deleted};

    if (o->phase != PHASE_FETCHES || m->round != o->round ||
        !ballot_is(m->ballot, o->best) || paxos_postpones(p, m))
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

    o->wrote = true;
    t->number = s->ballot.number;
    *o->writes_end = t;
    o->writes_end = &t->next;
    for (uint32_t i = 0; i < p->n_members; i++)
        if (i != p->self) paxos_say_payload(p, i, s->bucket, payload, block);
    if (o->due.place == 0 || block != NULL)
        due_in(p, o, p->config.resend_ns + payload.len * NS_PER_BYTE);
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
            if (o->at[i].acked >= t->number) have |= bit(i);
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

static void acked(struct paxos *p, struct paxos_owner *o, uint32_t member,
                  uint64_t number)
{
    if (number <= o->at[member].acked) return;
    o->at[member].acked = number;
    o->tries = 0;
    if (o->phase == PHASE_OWNS && !any_lacks(p, o)) heap_remove(&p->dues, &o->due);
    settle_writes(p, o);
    leave(p, o);
}

void paxos_own_durable(struct paxos *p, struct paxos_bucket *b)
{
    struct paxos_owner *o = b->owner;

    if (o == NULL) return;
    if (o->phase == PHASE_TAKES && b->disk.promised == o->round) {
        o->promised |= bit(p->self);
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
    told->refill_at.ns = p->now.ns + (p->config.resend_ns << o->tries);
    paxos_say(p, m->from, &fill);
}

static void on_refused(struct paxos *p, const struct paxos_heard *m,
                       struct paxos_bucket *b)
{
    if (m->promised > b->heard) b->heard = m->promised;
    /* If the reply has a newer member list version, this call gives up the hash slot and
     * frees b->owner, so the next line checks b->owner for NULL. */
    paxos_hear_epoch(p, m->epoch);
    if (b->owner != NULL && b->owner->round == m->round && b->owner->phase != PHASE_RESTS)
        back_off(p, b, round_server(m->promised));
}

/* ---- reading ---- */

/* Returns true if a majority can still confirm the read. Disconnected members are not
 * expected to reply, unless the connected members are no majority; in that case the read
 * waits for reconnections until the timeout. */
static bool may_agree(const struct paxos *p, const struct paxos_ticket *t)
{
    const uint32_t all = bit(p->n_members) - 1;
    uint32_t up = 0;

    for (uint32_t i = 0; i < p->n_members; i++)
        if (p->members[i].up) up |= bit(i);
    return paxos_majority(p, (paxos_majority(p, up) ? up : all) & ~t->differ);
}

void paxos_look(struct paxos *p, struct paxos_ticket *t)
{
    if (t->saw.v <= p->durable.v || !paxos_keeps(p, RULE_DISK_FIRST))
        t->agree |= bit(p->self);
    if (paxos_majority(p, t->agree) ||
        (!paxos_keeps(p, RULE_AGREED) && paxos_majority(p, t->agree | t->differ)))
        paxos_settle(p, t, PAXOS_AGREED);
    else if (!may_agree(p, t))
        paxos_settle(p, t, PAXOS_LOST);
}

uint64_t paxos_read(struct paxos *p, uint32_t bucket, struct bytes looks,
                    struct instant now)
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
    t->until.ns = now.ns + p->config.resend_ns;
    t->earlier = p->last_read;
    *(p->last_read != NULL ? &p->last_read->later : &p->reads) = t;
    p->last_read = t;
    if (p->epoch_known != p->epoch && paxos_keeps(p, RULE_KNOWN_MEMBERS)) {
        paxos_settle(p, t, PAXOS_LOST);
        return t->id;
    }
    say_to_others(p, &m);
    paxos_look(p, t);
    return t->id;
}

static void on_seen(struct paxos *p, const struct paxos_heard *m)
{
    struct paxos_ticket *t = hmap_find(&p->tickets, m->round);

    if (t == NULL || !t->reads || t->outcome != PAXOS_WAITS) return;
    *(m->agrees ? &t->agree : &t->differ) |= bit(m->from);
    paxos_look(p, t);
}

/* ---- replies and timeouts ---- */

bool paxos_hear(struct paxos *p, const struct paxos_heard *m)
{
    struct paxos_bucket *b = paxos_bucket(p, m->bucket);
    struct paxos_owner *o = b->owner;

    if (m->kind == SAY_SEEN)
        on_seen(p, m);
    else if (m->kind == SAY_REFUSED)
        on_refused(p, m, b);
    else if (o == NULL || (m->epoch != p->epoch && paxos_keeps(p, RULE_OLDER_EPOCH)))
        return true;
    else if (m->kind == SAY_LEFT)
        on_left(p, m, b);
    else if (m->kind == SAY_PROMISE)
        on_promise(p, m, o);
    else if (m->kind == SAY_FETCHED)
        on_fetched(p, m, o);
    else if (m->kind == SAY_BEHIND)
        on_behind(p, m, o);
    else if (m->ballot.round == o->round)
        acked(p, o, m->from, m->ballot.number);
    return true;
}

static bool resend_ballot(struct paxos *p, struct paxos_owner *o)
{
    const struct ballot ballot = o->bucket->now.accepted;
    bool any = false;

    for (uint32_t i = 0; i < p->n_members; i++) {
        if (!lacks(p, o, i)) continue;
        say_ballot(p, i, o->bucket->number, ballot, ballot);
        any = true;
    }
    return any;
}

static void owner_due(struct paxos *p, struct paxos_owner *o)
{
    heap_remove(&p->dues, &o->due);
    switch (o->phase) {
    case PHASE_ASKS:
        p->members[paxos_place(p, o->heir)].silent = true;
        start_phase1(p, o->bucket);
        return;
    case PHASE_TAKES:
        /* If Phase 1 has been retried DOUBLED_MAX times without a majority, give up. A
         * request that still needs the hash slot starts over in paxos_owns(). */
        if (o->tries++ == DOUBLED_MAX) {
            paxos_owner_free(p, o->bucket);
            p->progressed = true;
            return;
        }
        if (o->round == o->bucket->now.promised) {
            prepare(p, o);
            due_in(p, o, p->config.resend_ns);
            return;
        }
        start_phase1(p, o->bucket);
        return;
    case PHASE_FETCHES:
        /* The reply may be in the backlog. */
        if (paxos_has_backlog(p)) {
            due_in(p, o, p->config.resend_ns);
            return;
        }
        /* The acceptor with the highest ballot may have failed, and a new Phase 1 can
         * complete without that acceptor. Or the state is large and needs more time. */
        if (o->slow_fetches < DOUBLED_MAX) o->slow_fetches++;
        start_phase1(p, o->bucket);
        return;
    case PHASE_OWNS:
        if (resend_ballot(p, o)) due_in(p, o, p->config.resend_ns << o->tries);
        if (o->tries < DOUBLED_MAX) o->tries++;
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
        due_in(p, o, 0);
    }
}

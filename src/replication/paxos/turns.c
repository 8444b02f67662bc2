/* SPDX-License-Identifier: Apache-2.0 */
/* Makes the servers that want the same hash slot (bucket) own it in turn.
 *
 * Paxos lets any server preempt the owner of a slot. With preemption alone, the nearest
 * servers always win, and the losers' pending writes are discarded. So the right to run
 * Phase 1 is passed around like a token. The "holder" is the server that has this right:
 * the proposer of the highest known round, or the server to which it passed the slot.
 *
 *   1. A server that wants a busy slot sends ASK to all members. Every member records the
 *      request until the sender's PREPARE arrives. Any future holder therefore knows who
 *      is waiting, however far away that server is.
 *   2. The holder replies QUEUED. The other members reply LEFT and name the holder.
 *   3. The holder finishes its writes. It then sends LEFT to the waiting members and names
 *      the next of them in the member list.
 *
 * A waiting server preempts a holder that is disconnected, does not reply, or does not
 * pass the slot on. An idle slot is acquired without asking.
 *
 * Two servers can still run Phase 1 concurrently, for example for an idle slot. The one
 * with the lower round may have started to write. Such a server is a "rival": it owns the
 * slot's latest state, or has sent a PREPARE since. The acceptors report the rivals, and
 * Phase 1 waits until each reachable rival has stopped and reported its last write. The
 * new owner then continues from that write, so no write is discarded.
 *
 * Safety depends on none of these rules. */
#include "replication/paxos/paxos_state.h"

enum {
    /* Preempt a holder that replies but keeps the slot for this many resend intervals. */
    ASKS_MAX = 3,
    /* The additional resend intervals for which a sweep or a survey waits before it
     * preempts anyone. */
    SWEEP_RESENDS = 5,
    /* The longest time for which an owner keeps a wanted slot for a queued request, in
     * units of tenure_ns. A pipeline can collect its other slots in this time. The time
     * must be shorter than ASKS_MAX resend intervals. */
    PREFETCH_TENURES = 20,
};

/* Returns the members other than this server that are connected and reply. */
static uint32_t reachable(const struct paxos *p)
{
    uint32_t set = 0;

    for (uint32_t i = 0; i < p->n_members; i++)
        if (i != p->self && p->members[i].up && !p->members[i].silent) set |= member_bit(i);
    return set;
}

/* Returns the set with only server `id`, or the empty set for a non-member. */
static uint32_t set_of(const struct paxos *p, struct server_id id)
{
    const uint32_t place = paxos_place(p, id);

    return place < p->n_members ? member_bit(place) : 0;
}

static struct server_id holder_of(const struct paxos_bucket *b)
{
    return b->holder.v != 0 ? b->holder : round_server(b->now.promised);
}

static void say_to(struct paxos *p, uint32_t members, const struct paxos_heard *m)
{
    for (uint32_t i = 0; i < p->n_members; i++)
        if (i != p->self && (members & member_bit(i))) paxos_say(p, i, m);
}

/* Marks those of `members` as silent that have sent nothing since `o` sent its request. */
static void mark_silent(struct paxos *p, const struct paxos_owner *o, uint32_t members)
{
    for (uint32_t i = 0; i < p->n_members; i++)
        if ((members & member_bit(i)) && p->members[i].received_at.ns <= o->sent_at.ns)
            p->members[i].silent = true;
}

static bool is_overdue(const struct paxos *p, const struct paxos_owner *o)
{
    return p->now.ns >= o->sent_at.ns + p->resend_ns;
}

static uint32_t extra_resends(const struct paxos_owner *o)
{
    return o->is_for_sweep ? SWEEP_RESENDS : 0;
}

static void note_activity(const struct paxos *p, struct paxos_bucket *b)
{
    b->active_until.ns = p->now.ns + p->resend_ns;
}

bool paxos_is_idle(const struct paxos *p, const struct paxos_bucket *b)
{
    return p->now.ns >= b->active_until.ns && b->waiting == 0;
}

/* ---- waiting for a turn ---- */

bool paxos_may_ask(const struct paxos *p, const struct paxos_bucket *b)
{
    return (set_of(p, holder_of(b)) & reachable(p)) != 0 && !p->config.asks_nobody;
}

void paxos_ask(struct paxos *p, struct paxos_bucket *b, bool everyone)
{
    const struct paxos_heard m = {.kind = SAY_ASK, .bucket = b->number};
    struct paxos_owner *o = b->owner;

    if (!paxos_may_ask(p, b)) {
        paxos_start_phase1(p, b);
        return;
    }
    o->phase = PHASE_ASKS;
    o->sent_at = p->now;
    paxos_due_in(p, o, p->resend_ns);
    say_to(p, everyone ? UINT32_MAX : set_of(p, holder_of(b)), &m);
}

void paxos_ask_due(struct paxos *p, struct paxos_owner *o)
{
    if (is_overdue(p, o) && o->tries >= extra_resends(o))
        mark_silent(p, o, set_of(p, holder_of(o->bucket)));
    if (++o->tries < ASKS_MAX + extra_resends(o))
        paxos_ask(p, o->bucket, true);
    else
        paxos_start_phase1(p, o->bucket);
}

bool paxos_raise_round(struct paxos_bucket *b, uint64_t round)
{
    if (round <= b->heard || round <= b->now.promised) return false;
    b->heard = round;
    b->holder = round_server(round);
    return true;
}

void paxos_note_round(struct paxos *p, struct paxos_bucket *b, uint64_t round)
{
    struct paxos_owner *o = b->owner;

    note_activity(p, b);
    if (!paxos_raise_round(b, round)) return;
    if (o == NULL || o->phase != PHASE_ASKS || !paxos_may_ask(p, b)) return;
    /* The slot has moved on, so wait for the new holder. Repeat the request to everyone
     * once per cycle, in case a member has missed it. */
    o->tries = o->redirects = 0;
    paxos_ask(p, b, ++o->turns % p->n_members == 0);
}

/* ---- passing a hash slot on ---- */

/* Makes the next waiting member the holder. Does nothing if no member is waiting. */
static void pass_on(struct paxos *p, struct paxos_bucket *b)
{
    const uint32_t waiting = b->waiting & reachable(p);
    uint32_t next = paxos_keeps(p, RULE_ROUND_ROBIN) ? p->self : p->n_members - 1;

    if (waiting == 0) return;
    do
        next = (next + 1) % p->n_members;
    while (!(waiting & member_bit(next)));
    b->holder = p->members[next].id;
    b->waiting &= ~member_bit(next);
    note_activity(p, b);
    say_to(p, waiting,
           &(struct paxos_heard){.kind = SAY_LEFT, .bucket = b->number, .round = b->holder.v});
}

/* Returns true if this server has a higher id than every waiting member. Two pipelines
 * can each own slots that the other needs first. If both kept their slots equally long,
 * they would exchange the slots again and again, so only one of them keeps its slots. */
static bool outranks_waiting(const struct paxos *p, const struct paxos_bucket *b)
{
    for (uint32_t i = 0; i < p->n_members; i++)
        if ((b->waiting & member_bit(i)) && p->members[i].id.v > p->config.self.v) return false;
    return true;
}

/* The slots that are kept for queued requests share one end time, so that they leave this
 * server together and return together. With a separate time for each slot, some slots would
 * always be away, and a long pipeline would wait for a whole cycle after every few writes. */
void paxos_begin_turn(struct paxos *p, struct paxos_owner *o)
{
    if (p->now.ns >= p->prefetch_ends.ns)
        p->prefetch_ends.ns = p->now.ns + PREFETCH_TENURES * p->tenure_ns;
    o->since = p->now;
    o->prefetch_ends = p->prefetch_ends;
}

/* Returns how long after Phase 1 the owner keeps a slot that other members wait for. */
static uint64_t keeps_for_ns(const struct paxos *p, const struct paxos_owner *o)
{
    if (o->wrote) return 0;
    switch (o->need) {
    case NEED_NOW: return p->resend_ns;
    case NEED_SOON: {
        const uint64_t shared_ns = o->prefetch_ends.ns - o->since.ns;
        return outranks_waiting(p, o->bucket) && shared_ns > p->tenure_ns ? shared_ns
                                                                          : p->tenure_ns;
    }
    case NEED_NONE: break;
    }
    return p->config.pause_ns;
}

static bool is_wanted(const struct paxos *p, const struct paxos_bucket *b)
{
    return b->waiting != 0 && (b->waiting & reachable(p)) != 0;
}

static bool may_release(const struct paxos *p, const struct paxos_owner *o)
{
    return o->phase == PHASE_OWNS && o->writes == NULL && o->bucket->doubt == NULL &&
           is_wanted(p, o->bucket);
}

bool paxos_turn_is_over(const struct paxos *p, const struct paxos_owner *o)
{
    return o->wrote && is_wanted(p, o->bucket) && p->now.ns > o->since.ns + p->tenure_ns;
}

void paxos_schedule_release(struct paxos *p, struct paxos_owner *o)
{
    if (!may_release(p, o)) return;
    const uint64_t at_ns = o->since.ns + keeps_for_ns(p, o);
    if (o->due.position == 0 || at_ns < o->due.key) heap_set(&p->dues, &o->due, at_ns);
}

bool paxos_release(struct paxos *p, struct paxos_owner *o)
{
    struct paxos_bucket *b = o->bucket;

    if (!may_release(p, o) || p->now.ns < o->since.ns + keeps_for_ns(p, o)) return false;
    paxos_count_conflict(p, o);
    b->losses = 0;
    paxos_owner_free(p, b);
    pass_on(p, b);
    p->progressed = true;
    return true;
}

/* ---- the messages ASK and LEFT ---- */

static bool is_proposing(const struct paxos_owner *o)
{
    return o != NULL && o->phase != PHASE_ASKS && o->phase != PHASE_RESTS;
}

void paxos_on_ask(struct paxos *p, const struct paxos_heard *m, struct paxos_bucket *b)
{
    struct paxos_heard reply = {.kind = SAY_LEFT, .bucket = b->number, .round = holder_of(b).v};

    b->waiting |= member_bit(m->from);
    if (is_proposing(b->owner)) {
        reply.kind = SAY_QUEUED;
        if (p->has_turns) paxos_say(p, m->from, &reply);
        paxos_schedule_release(p, b->owner);
    } else if (reply.round == p->config.self.v) {
        pass_on(p, b);
    } else {
        paxos_say(p, m->from, &reply);
    }
}

void paxos_on_left(struct paxos *p, const struct paxos_heard *m, struct paxos_bucket *b)
{
    struct paxos_owner *o = b->owner;
    const bool asks = o != NULL && o->phase == PHASE_ASKS;
    const bool is_ours = m->round == p->config.self.v || m->round == 0;

    /* Any member but the holder may have outdated information. */
    if (p->members[m->from].id.v != holder_of(b).v || is_proposing(o)) return;
    if (is_ours && asks) {
        paxos_start_phase1(p, b);
        o->stopped |= member_bit(m->from);
    } else if (is_ours) {
        b->holder = p->config.self;
        pass_on(p, b);
    } else if (asks && o->redirects++ < p->n_members) {
        b->holder.v = (uint32_t)m->round;
        paxos_ask(p, b, false);
    }
}

void paxos_turns_peer_lost(struct paxos *p, uint32_t member)
{
    const struct server_id id = p->members[member].id;
    uint64_t at = 0, key;
    void *value;

    while (hmap_next(&p->buckets, &at, &key, &value)) {
        struct paxos_bucket *b = value;
        struct paxos_owner *o = b->owner;
        if (o != NULL && ((o->phase == PHASE_ASKS && holder_of(b).v == id.v) ||
                          (o->phase == PHASE_TAKES && (o->rivals & member_bit(member)))))
            paxos_due_in(p, o, 0);
        b->waiting &= ~member_bit(member);
        if (b->holder.v == id.v) b->holder.v = 0;
    }
}

/* ---- rivals ---- */

uint32_t paxos_rivals_here(const struct paxos *p, const struct paxos_bucket *b)
{
    return b->preempted | set_of(p, round_server(b->now.promised)) |
           set_of(p, round_server(b->now.accepted.round));
}

void paxos_say_rivals(struct paxos *p, const struct paxos_heard *m, const struct paxos_bucket *b)
{
    const uint32_t rivals = paxos_rivals_here(p, b) & ~member_bit(m->from);
    const struct server_id writer = round_server(b->now.accepted.round);
    /* The PROMISE names the last writer anyway. That writer itself replies immediately,
     * so that the proposer does not depend on the writer's disk. */
    const uint32_t implied = writer.v == p->config.self.v ? 0 : set_of(p, writer);

    if (!p->has_turns || (rivals & ~implied) == 0) return;
    p->scratch.len = 0;
    for (uint32_t i = 0; i < p->n_members; i++)
        if (rivals & member_bit(i)) buf_put_varint(&p->scratch, p->members[i].id.v);
    paxos_say(p, m->from,
              &(struct paxos_heard){.kind = SAY_RIVALS,
                                    .bucket = m->bucket,
                                    .round = m->round,
                                    .ballot = b->now.accepted,
                                    .body = buf_bytes(&p->scratch)});
}

void paxos_note_rivals(const struct paxos *p, struct paxos_owner *o, const struct paxos_heard *m)
{
    struct cursor in = cursor_of(m->body);
    uint64_t id;

    o->stopped |= member_bit(m->from);
    o->rivals |= set_of(p, round_server(m->ballot.round));
    while (get_varint(&in, &id))
        o->rivals |= set_of(p, (struct server_id){(uint32_t)id});
}

bool paxos_awaits_rivals(struct paxos *p, const struct paxos_owner *o)
{
    const uint32_t awaited = o->rivals & ~o->stopped & reachable(p);

    if (awaited == 0 || !p->has_turns || !paxos_keeps(p, RULE_RIVALS)) return false;
    if (!is_overdue(p, o) || o->tries < extra_resends(o)) return true;
    mark_silent(p, o, awaited);
    return false;
}

/* SPDX-License-Identifier: Apache-2.0 */
/* The parts of the Paxos core that proposer and acceptor share: creation and recovery,
 * the member list, tracking of log entries per hash slot (bucket), the handles of pending
 * reads and writes (tickets), and status. */
#include "base/rtt.h"
#include "replication/paxos/paxos_state.h"

enum {
    RESEND_RTTS = 3,
    TENURE_PAUSES = 8, /* The shortest tenure, in units of paxos_config.pause_ns. */
    WINDOW_MIN = 128,
    WINDOW_PER_SECOND = 8000,
};

/* ---- creation, checkpoints and destruction ---- */

bool paxos_load(struct paxos *p, uint32_t bucket, struct bytes saved)
{
    struct cursor in = cursor_of(saved);
    struct paxos_kept k = {0};
    uint64_t epoch;

    if (!get_varint(&in, &epoch) || !get_varint(&in, &k.promised) ||
        !ballot_get(&in, &k.accepted) || !ballot_get(&in, &k.deleted) || bucket >= PAXOS_BUCKETS)
        return false;
    struct paxos_bucket *b = paxos_bucket(p, bucket);
    b->now = b->disk = k;
    /* The checkpoint does not store the log index of the hash slot's last entry. Use 1,
     * because 0 would mean that nothing was ever logged for the slot; see
     * paxos_knows(). */
    b->index.v = 1;
    if (epoch > p->epoch) p->epoch = epoch;
    if (epoch > p->epoch_logged) p->epoch_logged = epoch;
    return true;
}

void paxos_save(const struct paxos *p, uint32_t bucket, struct buf *out)
{
    const struct paxos_bucket *b = hmap_find(&p->buckets, bucket);

    buf_put_varint(out, p->epoch);
    buf_put_varint(out, b->now.promised);
    ballot_put(out, b->now.accepted);
    ballot_put(out, b->now.deleted);
}

struct paxos *paxos_new(const struct paxos_config *config)
{
    struct paxos *p = mem_alloc_zeroed(config->mem, sizeof *p);

    p->config = *config;
    p->mem = config->mem;
    p->prng = prng_seed(config->seed);
    /* Start request (ticket) ids at a random value, so that a late reply to a read from
     * before this server restarted matches no new read. */
    p->last_ticket = prng_next(&p->prng) >> 8;
    p->buckets = hmap_new(p->mem);
    p->tickets = hmap_new(p->mem);
    p->dues = heap_new(p->mem);
    p->scratch = buf_new(p->mem);
    paxos_begin_iteration(p, &(struct paxos_network){0}, p->now);
    return p;
}

static void members_free(struct paxos *p)
{
    paxos_given(p);
    for (uint32_t i = 0; i < p->n_members; i++)
        buf_free(&p->members[i].text);
    p->n_members = 0;
}

void paxos_free(struct paxos *p)
{
    uint64_t at = 0, key;
    void *value;

    paxos_surveys_free(p);
    paxos_doubts_free(p);
    paxos_backlog_free(p);
    while (hmap_next(&p->buckets, &at, &key, &value)) {
        paxos_owner_free(p, value);
        mem_free(p->mem, value, sizeof(struct paxos_bucket));
    }
    for (at = 0; hmap_next(&p->tickets, &at, &key, &value);)
        mem_free(p->mem, value, sizeof(struct paxos_ticket));
    members_free(p);
    hmap_free(&p->buckets);
    hmap_free(&p->tickets);
    heap_free(&p->dues);
    buf_free(&p->scratch);
    mem_free(p->mem, p->fresh, p->fresh_cap * sizeof *p->fresh);
    mem_free(p->mem, p->held, p->held_cap * sizeof *p->held);
    mem_free(p->mem, p->msgs, p->msgs_cap * sizeof *p->msgs);
    mem_free(p->mem, p, sizeof *p);
}

struct paxos_bucket *paxos_bucket(struct paxos *p, uint32_t number)
{
    struct paxos_bucket *b = hmap_find(&p->buckets, number);

    if (b != NULL) return b;
    b = mem_alloc_zeroed(p->mem, sizeof *b);
    b->number = number;
    (void)hmap_put(&p->buckets, number, b);
    return b;
}

/* ---- members ---- */

uint32_t paxos_place(const struct paxos *p, struct server_id id)
{
    uint32_t i = 0;

    while (i < p->n_members && p->members[i].id.v != id.v)
        i++;
    return i;
}

uint32_t paxos_members_up(const struct paxos *p)
{
    uint32_t up = 0;

    for (uint32_t i = 0; i < p->n_members; i++)
        if (p->members[i].up) up |= member_bit(i);
    return up;
}

static bool has_more_than_half(const struct paxos *p, uint32_t set, uint32_t members)
{
    const int half_too = paxos_keeps(p, RULE_MORE_THAN_HALF) ? 0 : 1;

    return 2 * __builtin_popcount(set & members) + half_too > __builtin_popcount(set);
}

bool paxos_majority(const struct paxos *p, uint32_t members)
{
    const bool both = p->sets[1] != 0 && paxos_keeps(p, RULE_BOTH_SETS);

    return has_more_than_half(p, p->sets[0], members) &&
           (!both || has_more_than_half(p, p->sets[1], members));
}

/* Gives up ownership of all hash slots and fails all pending reads, because the member
 * list has changed. Promises and confirmations from a majority of the old list are no
 * longer a quorum, because a majority of the new list may have promised a higher proposal
 * number. */
static void own_nothing(struct paxos *p)
{
    uint64_t at = 0, key;
    void *value;

    while (hmap_next(&p->buckets, &at, &key, &value)) {
        struct paxos_bucket *b = value;
        paxos_doubt_begin(p, b);
        paxos_owner_free(p, b);
        b->holder.v = b->waiting = b->preempted = 0;
    }
    paxos_doubts_forget_acks(p);
    while (p->reads != NULL)
        paxos_settle(p, p->reads, PAXOS_LOST);
    p->progressed = true;
}

void paxos_hear_epoch(struct paxos *p, uint64_t epoch)
{
    if (epoch <= p->epoch) return;
    p->epoch = epoch;
    own_nothing(p);
}

static uint32_t add(struct paxos *p, const struct server_id *ids, uint32_t n)
{
    uint32_t set = 0;

    for (uint32_t i = 0; i < n; i++) {
        const uint32_t at = paxos_place(p, ids[i]);
        check(at < PAXOS_MEMBERS_MAX);
        if (at == p->n_members)
            p->members[p->n_members++] = (struct paxos_member){
                .id = ids[i], .up = ids[i].v == p->config.self.v, .text = buf_new(p->mem)};
        set |= UINT32_C(1) << at;
    }
    return set;
}

void paxos_members(struct paxos *p, uint64_t epoch, const struct server_id *ids, uint32_t n,
                   const struct server_id *old, uint32_t n_old)
{
    struct server_id up[PAXOS_MEMBERS_MAX];
    uint32_t n_up = 0;

    p->is_paused = false;
    if (epoch < p->epoch || epoch == p->epoch_known) return;
    paxos_hear_epoch(p, epoch);
    own_nothing(p);
    for (uint32_t i = 0; i < p->n_members; i++)
        if (p->members[i].up) up[n_up++] = p->members[i].id;
    members_free(p);
    p->epoch_known = epoch;
    p->sets[0] = add(p, ids, n);
    p->sets[1] = n_old > 0 ? add(p, old, n_old) : 0;
    p->self = paxos_place(p, p->config.self);
    while (n_up-- > 0)
        paxos_peer_up(p, up[n_up]);
}

bool paxos_pause(struct paxos *p, uint64_t epoch, bool has_old)
{
    if (epoch <= p->epoch || (p->epoch_known == 0 && !has_old)) return false;
    p->is_paused = true;
    return true;
}

bool paxos_has_pending_writes(const struct paxos *p)
{
    uint64_t at = 0, id;
    void *value;

    while (hmap_next(&p->tickets, &at, &id, &value)) {
        const struct paxos_ticket *t = value;
        if (t->number != 0 && t->outcome == PAXOS_WAITS) return true;
    }
    return false;
}

static void look_at_reads(struct paxos *p)
{
    for (struct paxos_ticket *t = p->reads, *later; t != NULL; t = later) {
        later = t->later;
        (void)paxos_look(p, t);
    }
}

void paxos_peer_up(struct paxos *p, struct server_id peer)
{
    const uint32_t place = paxos_place(p, peer);

    if (place == p->n_members || place == p->self || p->members[place].up) return;
    p->members[place].up = true;
    p->members[place].up_at = p->now;
    /* Report progress, so that the caller retries the reads of many hash slots (such as
     * KEYS) that were waiting for a majority to be connected. */
    p->progressed = true;
    paxos_tell_again(p, place);
}

void paxos_peer_lost(struct paxos *p, struct server_id peer)
{
    const uint32_t place = paxos_place(p, peer);

    if (place == p->n_members || place == p->self) return;
    p->members[place].up = false;
    paxos_turns_peer_lost(p, place);
    look_at_reads(p);
}

/* ---- the log ---- */

static void fresh_add(struct paxos *p, const struct paxos_fresh *f)
{
    if (p->n_fresh == p->fresh_cap) {
        const uint32_t cap = p->fresh_cap == 0 ? 16 : 2 * p->fresh_cap;
        struct paxos_fresh *ring = mem_alloc(p->mem, cap * sizeof *ring);
        for (uint32_t i = 0; i < p->n_fresh; i++)
            ring[i] = p->fresh[(p->fresh_at + i) % p->fresh_cap];
        mem_free(p->mem, p->fresh, p->fresh_cap * sizeof *ring);
        p->fresh = ring;
        p->fresh_cap = cap;
        p->fresh_at = 0;
    }
    p->fresh[(p->fresh_at + p->n_fresh++) % p->fresh_cap] = *f;
}

/* Updates the acceptor state `k` for the log entry with header `s`. `deletes` is true if
 * the entry deletes a key. Accepting a write also counts as a promise for the write's
 * proposal number (round), because the acceptor may have missed the PREPARE. */
static void change(const struct paxos *p, struct paxos_kept *k, const struct paxos_stamp *s,
                   bool deletes)
{
    const bool promises = s->kind == PAXOS_PROMISE || paxos_keeps(p, RULE_ACCEPT_PROMISES);

    if (promises && s->ballot.round > k->promised) k->promised = s->ballot.round;
    if (s->kind == PAXOS_PROMISE) return;
    if (s->ballot.round != k->accepted.round) k->previous = k->accepted;
    k->accepted = s->ballot;
    if (s->kind == PAXOS_STATE)
        k->deleted = s->deleted;
    else if (deletes)
        k->deleted = s->ballot;
}

void paxos_logged(struct paxos *p, struct log_index index, const struct paxos_stamp *s,
                  bool deletes)
{
    struct paxos_bucket *b = paxos_bucket(p, s->bucket);

    paxos_hear_epoch(p, s->epoch);
    if (s->epoch > p->epoch_logged) p->epoch_logged = s->epoch;
    if (s->kind == PAXOS_PROMISE)
        b->preempted = paxos_rivals_here(p, b);
    else
        b->preempted = 0;
    change(p, &b->now, s, deletes);
    b->index = p->last = index;
    fresh_add(p, &(struct paxos_fresh){index, b, b->now});
}

void paxos_durable(struct paxos *p, struct log_index upto)
{
    if (upto.v <= p->durable.v) return;
    p->durable = upto;
    while (p->n_fresh > 0 && p->fresh[p->fresh_at].index.v <= upto.v) {
        const struct paxos_fresh *f = &p->fresh[p->fresh_at];
        struct paxos_bucket *b = f->bucket;
        b->disk = f->kept;
        p->fresh_at = (p->fresh_at + 1) % p->fresh_cap;
        p->n_fresh--;
        paxos_own_durable(p, b);
    }
    look_at_reads(p);
}

/* ---- tickets ---- */

struct paxos_ticket *paxos_ticket(struct paxos *p)
{
    struct paxos_ticket *t = mem_alloc_zeroed(p->mem, sizeof *t);

    t->id = ++p->last_ticket;
    t->outcome = PAXOS_WAITS;
    (void)hmap_put(&p->tickets, t->id, t);
    p->info.waits++;
    return t;
}

static void read_out(struct paxos *p, struct paxos_ticket *t)
{
    if (t->earlier != NULL)
        t->earlier->later = t->later;
    else
        p->reads = t->later;
    if (t->later != NULL)
        t->later->earlier = t->earlier;
    else
        p->last_read = t->earlier;
}

static void ticket_free(struct paxos *p, struct paxos_ticket *t)
{
    (void)hmap_remove(&p->tickets, t->id);
    mem_free(p->mem, t, sizeof *t);
}

void paxos_settle(struct paxos *p, struct paxos_ticket *t, enum paxos_outcome outcome)
{
    const bool agreed = outcome == PAXOS_AGREED;

    if (t->reads) read_out(p, t);
    if (t->reads || t->surveys) {
        p->info.counts.reads += agreed;
        p->info.counts.again += !agreed;
    } else {
        p->info.counts.writes += agreed;
        p->info.counts.trips += agreed;
    }
    t->outcome = outcome;
    p->info.waits--;
    p->progressed = true;
    if (t->dropped) ticket_free(p, t);
}

enum paxos_outcome paxos_outcome(const struct paxos *p, uint64_t ticket)
{
    const struct paxos_ticket *t = hmap_find(&p->tickets, ticket);

    check(t != NULL);
    return t->outcome;
}

void paxos_share(struct paxos *p, uint64_t ticket)
{
    struct paxos_ticket *t = hmap_find(&p->tickets, ticket);

    check(t != NULL && !t->shared);
    t->shared = true;
}

void paxos_drop(struct paxos *p, uint64_t ticket)
{
    struct paxos_ticket *t = hmap_find(&p->tickets, ticket);

    check(t != NULL);
    t->dropped = !t->shared;
    t->shared = false;
    if (t->dropped && t->outcome != PAXOS_WAITS) ticket_free(p, t);
}

/* ---- event loop iterations, and status ---- */

void paxos_begin_iteration(struct paxos *p, const struct paxos_network *network, struct instant now)
{
    const uint64_t rtt_ns = paxos_keeps(p, RULE_FOLLOWS_RTT) ? network->rtt_ns : 0;
    const uint64_t window = rtt_window(WINDOW_MIN, WINDOW_PER_SECOND, rtt_ns);

    p->now = now;
    p->has_turns = network->has_turns;
    p->resend_ns = rtt_timeout_ns(p->config.resend_ns, RESEND_RTTS, rtt_ns);
    p->pause_ns = rtt_timeout_ns(p->config.pause_ns, 1, rtt_ns / 2);
    p->tenure_ns = rtt_timeout_ns(TENURE_PAUSES * p->config.pause_ns, 1, rtt_ns / 4);
    p->window = window < PAXOS_WINDOW_MAX ? (uint32_t)window : PAXOS_WINDOW_MAX;
}

/* Moves out->wake forward to `due`. 0 stands for never. */
static void wake_by(struct paxos_out *out, struct instant due)
{
    if (due.ns != 0 && (out->wake.ns == 0 || due.ns < out->wake.ns)) out->wake = due;
}

void paxos_end_iteration(struct paxos *p, struct instant now, struct paxos_out *out)
{
    *out = (struct paxos_out){0};
    p->now = now;
    paxos_due(p);
    paxos_backlog_resume(p);
    wake_by(out, paxos_doubts_on_iteration(p));
    wake_by(out, paxos_surveys_on_iteration(p));
    paxos_give(p, out);
    out->progressed = p->progressed;
    p->progressed = false;
    const struct heap_node *next = heap_min(&p->dues);
    if (next != NULL) wake_by(out, (struct instant){next->key});
    if (p->reads != NULL) wake_by(out, p->reads->until);
    if (paxos_has_backlog(p)) out->wake = now;
}

uint32_t paxos_window(const struct paxos *p)
{
    return p->window;
}

bool paxos_knows(const struct paxos *p, uint32_t bucket)
{
    const struct paxos_bucket *b = hmap_find(&p->buckets, bucket);

    return b != NULL && b->index.v != 0;
}

bool paxos_has(const struct paxos *p, uint32_t bucket)
{
    const struct paxos_bucket *b = hmap_find(&p->buckets, bucket);

    return b != NULL && b->owner != NULL && b->owner->phase == PHASE_OWNS && b->doubt == NULL;
}

bool paxos_is_empty(const struct paxos *p, uint32_t bucket)
{
    const struct paxos_bucket *b = hmap_find(&p->buckets, bucket);

    return b == NULL || b->now.accepted.round == 0;
}

struct ballot paxos_accepted(const struct paxos *p, uint32_t bucket)
{
    const struct paxos_bucket *b = hmap_find(&p->buckets, bucket);

    return b == NULL ? (struct ballot){0, 0} : b->now.accepted;
}

struct ballot paxos_on_disk(const struct paxos *p, uint32_t bucket)
{
    const struct paxos_bucket *b = hmap_find(&p->buckets, bucket);

    return b == NULL ? (struct ballot){0, 0} : b->disk.accepted;
}

uint32_t paxos_members_now(const struct paxos *p, struct server_id ids[PAXOS_MEMBERS_MAX])
{
    const bool change = p->sets[1] != 0 || p->epoch != p->epoch_known;

    for (uint32_t i = 0; i < p->n_members; i++)
        ids[i] = p->members[i].id;
    return change ? 0 : p->n_members;
}

uint64_t paxos_epoch(const struct paxos *p)
{
    return p->epoch;
}

struct ballot paxos_deleted(const struct paxos *p, uint32_t bucket)
{
    const struct paxos_bucket *b = hmap_find(&p->buckets, bucket);

    if (b == NULL || !paxos_keeps(p, RULE_LAST_DELETION)) return (struct ballot){0, 0};
    return b->now.deleted;
}

struct paxos_info paxos_info(const struct paxos *p, struct instant now)
{
    struct paxos_info info = p->info;

    info.ballot_conflicts_recent = minute_counter_estimate(p->ballot_conflicts,
                                                           (int64_t)(now.ns / NS_PER_MS));
    return info;
}

void paxos_verify(const struct paxos *p)
{
    uint64_t at = 0, key;
    void *value;

    while (hmap_next(&p->buckets, &at, &key, &value)) {
        const struct paxos_bucket *b = value;
        const struct paxos_owner *o = b->owner;
        /* The promise on disk can lag behind the latest logged promise, but is never
         * ahead of that promise (P3 in paxos_state.h). */
        check(b->disk.promised <= b->now.promised);
        if (o == NULL) continue;
        /* While this server owns the hash slot, its own proposal number is the highest
         * that it has promised, so no other proposer can have changed the slot here (P2
         * in paxos_state.h). */
        check(o->phase != PHASE_OWNS || o->round == b->now.promised);
        for (const struct paxos_ticket *t = o->writes; t != NULL && t->next != NULL; t = t->next)
            /* Pending writes are listed in increasing order of their ballot numbers (P4
             * in paxos_state.h). */
            check(t->number < t->next->number);
    }
}

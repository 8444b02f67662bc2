/* SPDX-License-Identifier: Apache-2.0 */
/* Prepares, commits and aborts a shard's part of cross-shard transactions, and queues
 * requests that wait for claims (transaction locks on keys). txn.h describes the
 * protocol. */
#include "shard/txn/txn.h"

#include <stdlib.h>
#include <string.h>

#include "meta/meta.h"
#include "shard/corruption.h"
#include "shard/entry_time.h"
#include "shard/shard_internal.h"
#include "shard/txn/backup_hold.h"
#include "shard/txn/claims.h"
#include "shard/txn/record.h"
#include "shard/txn/reservation.h"

enum { TIME_BYTES_MAX = 16 }; /* The time in a PREPARED record, with its header. */

/* A request that waits for keys that transactions have locked. The request has a place in
 * each key's queue, in arrival order. shard_freed() returns its `ticket` once none of the
 * keys is locked. A request that is itself a transaction (`claims`) must also wait for
 * earlier requests that need the same keys. */
struct want {
    uint64_t ticket;
    bool claims;
    uint32_t n;
    struct place {
        uint64_t claim;
        struct want *want;
        /* Neighbours in the key's queue of waiting requests. The first request's `prev`
         * points to the last request. */
        struct place *next, *prev;
    } of[];
};

/* Values in the table of locked keys (claims.keys), stored instead of pointers:
 * CLAIM_WRITES for one writer, or CLAIM_READER times the number of readers. */
enum { CLAIM_WRITES = 1, CLAIM_READER = 2 };
/* A pseudo-key for commands such as SCAN and FLUSHALL that access all keys. A
 * transaction's lock on any key also counts as a lock on this pseudo-key. */
enum { CLAIM_ALL = 0 };

/* ---- claims ---- */

static uint64_t claim_key(uint64_t claim)
{
    /* A transaction's lock on a key (claim) is the key's hash, with the lowest bit set
     * for a write lock. Always setting that bit here maps the read and write locks of one
     * key to the same hash table key, which is never 0. */
    return claim | 1;
}

static uintptr_t claimed(const struct claims *c, uint64_t claim)
{
    if (claim_key(claim) == claim_key(CLAIM_ALL))
        return c->n_writes > 0 ? CLAIM_WRITES : (uintptr_t)c->n_holders * CLAIM_READER;
    return (uintptr_t)hmap_find(&c->keys, claim_key(claim));
}

static void claim_set(struct claims *c, uint64_t claim, uintptr_t how)
{
    if (how != 0)
        hmap_put(&c->keys, claim_key(claim), (void *)how);
    else
        hmap_remove(&c->keys, claim_key(claim));
}

/* Returns whether a transaction holds a lock that conflicts with `claim`, a read or write
 * lock on one key. */
static bool is_taken(const struct claims *c, uint64_t claim)
{
    const uintptr_t how = claimed(c, claim);

    return how != 0 && ((claim & 1) != 0 || how == CLAIM_WRITES);
}

void claims_take(struct claims *c, struct bytes claims)
{
    uint64_t claim;

    for (struct cursor in = cursor_of(claims); get_u64(&in, &claim);) {
        const bool writes = (claim & 1) != 0;
        claim_set(c, claim, claimed(c, claim) + (writes ? CLAIM_WRITES : CLAIM_READER));
        c->n_writes += writes;
    }
    c->n_holders++;
}

void claims_give_back(struct claims *c, struct bytes claims)
{
    uint64_t claim;

    for (struct cursor in = cursor_of(claims); get_u64(&in, &claim);) {
        const bool writes = (claim & 1) != 0;
        claim_set(c, claim, claimed(c, claim) - (writes ? CLAIM_WRITES : CLAIM_READER));
        c->n_writes -= writes;
    }
    c->n_holders--;
}

/* ---- queues of waiting requests ---- */

static struct place *line_first(const struct claims *c, uint64_t claim)
{
    return hmap_find(&c->lines, claim_key(claim));
}

static void line_join(struct claims *c, struct place *p)
{
    struct place *first = line_first(c, p->claim);

    p->prev = first == NULL ? p : first->prev;
    if (first == NULL) {
        hmap_put(&c->lines, claim_key(p->claim), p);
    } else {
        first->prev->next = p;
        first->prev = p;
    }
}

static void line_leave(struct claims *c, const struct place *p)
{
    struct place *first = line_first(c, p->claim), *next = p->next;

    if (first != p)
        p->prev->next = next;
    else if (next != NULL)
        hmap_put(&c->lines, claim_key(p->claim), next);
    else
        hmap_remove(&c->lines, claim_key(p->claim));
    if (next != NULL)
        next->prev = p->prev;
    else
        first->prev = p->prev;
}

/* Returns whether a request that has waited longer than `w` needs one of the same keys. A
 * later transaction must not overtake such a request (C3 in txn.h). Two reads of a key do
 * not conflict. */
static bool is_behind(const struct claims *c, const struct want *w)
{
    if (line_first(c, CLAIM_ALL) != NULL) return true;
    for (uint32_t i = 0; i < w->n; i++) {
        const struct place *p = line_first(c, w->of[i].claim);
        for (; p != NULL && p->want != w; p = p->next)
            if (((p->claim | w->of[i].claim) & 1) != 0) return true;
    }
    return false;
}

static bool may_go(const struct claims *c, const struct want *w)
{
    for (uint32_t i = 0; i < w->n; i++)
        if (is_taken(c, w->of[i].claim)) return false;
    return !w->claims || !is_behind(c, w);
}

/* Wakes the requests in one key's queue that can now proceed. */
static void line_look(struct shard *s, uint64_t claim)
{
    /* Set once the loop has passed a waiting transaction that writes the key.
     * Transactions later in the queue must not overtake that writer. */
    bool barred = false;

    for (const struct place *p = line_first(s->claims, claim); p != NULL; p = p->next) {
        const bool claims = p->want->claims;
        if (!(barred && claims) && may_go(s->claims, p->want)) shard_note_freed(s, p->want->ticket);
        barred |= claims && (p->claim & 1) != 0;
        if (barred && s->claims->n_plain == 0) return;
    }
}

void claims_wake(struct shard *s, struct bytes claims)
{
    uint64_t claim;

    line_look(s, CLAIM_ALL);
    for (struct cursor in = cursor_of(claims); get_u64(&in, &claim);)
        line_look(s, claim);
}

void txn_wake(struct shard *s, bool all)
{
    uint64_t at = 0, ticket;
    void *w;

    while (s->claims != NULL && hmap_next(&s->claims->wants, &at, &ticket, &w))
        if (all || may_go(s->claims, w)) shard_note_freed(s, ticket);
}

static void want_free(struct shard *s, struct want *w)
{
    mem_free(s->config.mem, w, sizeof *w + w->n * sizeof *w->of);
}

void shard_wants_no_more(struct shard *s, uint64_t ticket)
{
    struct want *w = s->claims == NULL ? NULL : hmap_remove(&s->claims->wants, ticket);

    if (w == NULL) return;
    s->claims->n_plain -= !w->claims;
    for (uint32_t i = 0; i < w->n; i++)
        line_leave(s->claims, &w->of[i]);
    for (uint32_t i = 0; i < w->n; i++) {
        if (claim_key(w->of[i].claim) == claim_key(CLAIM_ALL))
            txn_wake(s, false);
        else
            line_look(s, w->of[i].claim);
    }
    want_free(s, w);
}

/* ---- PREPARED and DONE records in memory ---- */

static size_t open_size(const struct txn_open *o)
{
    return sizeof *o + o->txn.groups.len + o->claims.len + txn_n_groups(&o->txn) * sizeof *o->heard;
}

static void open_drop(struct shard *s, const struct txn_id *id)
{
    struct txn_open *o = hmap_remove(&s->claims->open, txn_id_hash(id));

    if (o == NULL) return;
    if (o->state == TXN_PREPARED) {
        claims_give_back(s->claims, o->claims);
        s->claims->n_prepared--;
        claims_wake(s, o->claims);
    }
    mem_free(s->config.mem, o, open_size(o));
}

static void open_add(struct shard *s, const struct txn_id *id, struct log_index change,
                     bool inherited)
{
    struct txn_record r;
    const struct txn_record_head h = txn_record_open(&r, s, id);

    if (r.is_corrupt) {
        buf_free(&r.bytes);
        return;
    }
    const struct txn_open sizes = {.txn.groups.len = h.groups_len, .claims.len = h.claims_len};
    struct txn_open *o = mem_alloc_zeroed(s->config.mem, open_size(&sizes));
    uint8_t *claims = o->storage + h.groups_len;

    *o = (struct txn_open){.txn = {*id, {o->storage, h.groups_len}},
                           .state = h.state,
                           .change = change,
                           .since = s->now,
                           .heard = (bool *)(claims + h.claims_len),
                           .left = inherited,
                           .parts = r.parts,
                           .claims = {claims, h.claims_len}};
    memcpy(o->storage, r.bytes.at + h.groups_at, h.groups_len);
    memcpy(claims, r.bytes.at + h.claims_at, h.claims_len);
    buf_free(&r.bytes);
    if (o->state == TXN_PREPARED) {
        claims_take(s->claims, o->claims);
        s->claims->n_prepared++;
    }
    const void *old = hmap_put(&s->claims->open, txn_id_hash(id), o);
    check(old == NULL);
}

void claims_begin(struct shard *s)
{
    if (s->claims != NULL) return;
    s->claims = mem_alloc(s->config.mem, sizeof *s->claims);
    *s->claims = (struct claims){.open = hmap_new(s->config.mem),
                                 .reservations = hmap_new(s->config.mem),
                                 .keys = hmap_new(s->config.mem),
                                 .marks = hmap_new(s->config.mem),
                                 .wants = hmap_new(s->config.mem),
                                 .lines = hmap_new(s->config.mem)};
}

static void wants_free(struct shard *s)
{
    uint64_t at = 0, ticket;
    void *w;

    while (hmap_next(&s->claims->wants, &at, &ticket, &w))
        want_free(s, w);
    hmap_free(&s->claims->wants);
    hmap_free(&s->claims->lines);
    s->claims->n_plain = 0;
}

void txn_free(struct shard *s)
{
    uint64_t at = 0, hash;
    void *value;

    if (s->claims == NULL) return;
    while (hmap_next(&s->claims->open, &at, &hash, &value))
        mem_free(s->config.mem, value, open_size(value));
    reservations_free(s);
    wants_free(s);
    hmap_free(&s->claims->open);
    hmap_free(&s->claims->keys);
    hmap_free(&s->claims->marks);
    mem_free(s->config.mem, s->claims, sizeof *s->claims);
    s->claims = NULL;
}

/* A transaction's record is stored in several numbered items. Only item 0 triggers an
 * update. It is written last and deleted last, so the other items are already in their
 * final state. */
void txn_note(struct shard *s, struct log_index index, const struct effect *e, bool inherited)
{
    struct txn_id id;
    uint32_t part;

    if ((e->flags & EFFECT_SYSTEM) == 0 || !txn_read_key(e->key, &id, &part) || part != 0) return;
    claims_begin(s);
    open_drop(s, &id);
    if (e->kind == EFFECT_PUT) open_add(s, &id, index, inherited);
}

void txn_rebuild(struct shard *s)
{
    const struct key_position end = system_kind_start(SYSTEM_TXN + 1);
    struct key_position from = system_kind_start(SYSTEM_TXN), at;
    uint32_t skip = 0;
    struct bytes key;
    struct item item;

    txn_free(s);
    while (store_next_key(s->store, from, skip, &at, &key, &item) && at.v < end.v) {
        const struct log_index change = item.changed_at_index;
        struct txn_id id;
        uint32_t part;
        skip = at.v == from.v ? skip + 1 : 1;
        from = at;
        if (!txn_read_key(key, &id, &part) || part != 0) continue;
        claims_begin(s);
        open_add(s, &id, change, true);
    }
}

/* ---- deciding whether a request must wait ---- */

/* Returns the claims that the request asks to reserve. */
static struct bytes reserves(const struct shard_request *q)
{
    return q->reservation != NULL ? q->reservation->claims : BYTES_OF("");
}

static bool key_waits(struct shard *s, struct bytes key, bool writes, struct wall_time now)
{
    const uintptr_t how = claimed(s->claims, txn_claim(key, writes));

    if (how == 0) return false;
    /* Reading an expired key logs the key's removal, so that read counts as a write. */
    return writes || how == CLAIM_WRITES || evaluation_is_past(s, key, now);
}

static bool command_waits(struct shard *s, const struct shard_request *q, uint32_t i)
{
    const struct command *c = q->commands[i];
    const bool writes = (c->flags & CF_WRITE) != 0;
    uint32_t at = 0;

    if (c->flags & CF_FANOUT) return is_taken(s->claims, CLAIM_ALL | writes);
    while ((at = command_next_key(c, at, q->args[i], q->n_args[i])) != 0)
        if (key_waits(s, q->args[i][at], writes, q->now)) return true;
    return false;
}

static bool is_claimed(struct shard *s, const struct shard_request *q)
{
    uint64_t claim;

    for (struct cursor in = cursor_of(reserves(q)); get_u64(&in, &claim);)
        if (is_taken(s->claims, claim)) return true;
    if (q->dedup.len > 0 && key_waits(s, q->dedup, true, q->now)) return true;
    for (uint32_t i = 0; i < q->n_watches; i++)
        if (key_waits(s, q->watches[i].key, false, q->now)) return true;
    for (uint32_t i = 0; i < q->n_commands; i++)
        if (command_waits(s, q, i)) return true;
    return false;
}

static void claims_put(struct buf *claims, struct bytes key, bool writes)
{
    buf_put_u64(claims, txn_claim(key, writes));
}

static int by_value(const void *a, const void *b)
{
    const uint64_t x = load_u64le(a), y = load_u64le(b);

    return x < y ? -1 : x > y;
}

void claims_of(const struct shard *s, const struct shard_request *q, struct buf *out)
{
    buf_put(out, reserves(q).at, reserves(q).len);
    if (q->dedup.len > 0) claims_put(out, q->dedup, true);
    for (uint32_t i = 0; i < q->n_watches; i++)
        claims_put(out, q->watches[i].key, false);
    for (uint32_t i = 0; i < q->n_commands; i++) {
        const struct command *c = q->commands[i];
        const bool writes = (c->flags & CF_WRITE) != 0;
        uint32_t at = 0;
        if (s->config.txn_bugs.free_read && q->claims && !writes) continue;
        if (c->flags & CF_FANOUT) buf_put_u64(out, CLAIM_ALL | writes);
        while ((at = command_next_key(c, at, q->args[i], q->n_args[i])) != 0)
            claims_put(out, q->args[i][at], writes);
    }
    const size_t n = out->len / sizeof(uint64_t);
    size_t kept = 0;
    if (n > 0) qsort(out->at, n, sizeof(uint64_t), by_value);
    for (size_t i = 0; i < n; i++) {
        const uint64_t claim = load_u64le(out->at + i * sizeof claim);
        if (kept > 0 && (load_u64le(out->at + (kept - 1) * sizeof claim) | 1) == (claim | 1))
            kept--;
        store_u64le(out->at + kept++ * sizeof claim, claim);
    }
    out->len = kept * sizeof(uint64_t);
}

static struct want *want_new(struct shard *s, const struct shard_request *q, struct buf *claims)
{
    claims_of(s, q, claims);
    const uint32_t n = (uint32_t)(claims->len / sizeof(uint64_t));
    struct want *w = mem_alloc_zeroed(s->config.mem, sizeof *w + n * sizeof *w->of);

    w->ticket = q->ticket;
    w->claims = q->claims;
    w->n = n;
    for (uint32_t i = 0; i < n; i++)
        w->of[i] = (struct place){.claim = load_u64le(claims->at + i * sizeof(uint64_t)),
                                  .want = w};
    buf_free(claims);
    return w;
}

static void want_add(struct shard *s, struct want *w)
{
    hmap_put(&s->claims->wants, w->ticket, w);
    s->claims->n_plain += !w->claims;
    for (uint32_t i = 0; i < w->n; i++)
        line_join(s->claims, &w->of[i]);
}

bool txn_is_behind(struct shard *s, const struct shard_request *q)
{
    const struct claims *c = s->claims;

    if (q->claims && shard_holds(s) && !s->config.txn_bugs.unheld) return true;
    if (c == NULL || (c->n_holders == 0 && c->wants.count == 0)) return false;

    const struct want *own = hmap_find(&c->wants, q->ticket);
    bool waits = is_claimed(s, q);
    if (reservation_of(s, q) != NULL) return waits;
    if (own != NULL) return waits || !may_go(c, own);
    /* A request that is not a transaction takes no locks and so delays no other request.
     * If its keys are not locked, it need not queue behind other waiting requests. */
    if (s->lead_term.v == 0 || (!waits && !q->claims)) return waits;
    struct buf claims = buf_new(s->config.mem);
    struct want *w = want_new(s, q, &claims);
    waits = waits || is_behind(c, w);
    if (waits && q->ticket != 0)
        want_add(s, w);
    else
        want_free(s, w);
    return waits;
}

/* Queues the running request until the key lock `claim` is available. Always returns
 * true. */
static bool wait_for(struct shard *s, uint64_t claim)
{
    const struct shard_request *q = s->request;

    if (s->lead_term.v == 0 || q->ticket == 0) return true;
    struct buf claims = buf_new(s->config.mem);
    buf_put_u64(&claims, claim);
    shard_wants_no_more(s, q->ticket);
    want_add(s, want_new(s, q, &claims));
    return true;
}

/* A script that waits for a locked key queues as a writer even if it only reads, so that
 * no other transaction locks the key while the script waits. */
bool txn_meets(struct shard *s, struct bytes key, bool writes)
{
    return s->claims != NULL && key_waits(s, key, writes, s->request->now) &&
           wait_for(s, txn_claim(key, true));
}

bool txn_meets_any_write(struct shard *s)
{
    return s->claims != NULL && is_taken(s->claims, CLAIM_ALL) && wait_for(s, CLAIM_ALL);
}

bool txn_has_claimed(const struct shard *s, struct bytes key)
{
    return s->claims != NULL && claimed(s->claims, txn_claim(key, true)) != 0;
}

/* ---- preparing ---- */

static size_t bytes_max(const struct shard *s)
{
    const struct meta *m = s->config.meta;

    return m == NULL || m->cluster.feature >= META_FEATURE_RESERVE ? TXN_BYTES_MAX
                                                                   : TXN_LEVEL_3_BYTES;
}

static void emit_prepared(struct shard *s, const struct txn *txn, struct bytes claims,
                          struct bytes effects, struct wall_time now)
{
    /* Store the keyspace events in the transaction's PREPARED record, so that any leader
     * that commits the transaction can send them. */
    const bool tells = s->events != NULL && s->events->out.len <= bytes_max(s);
    const struct bytes events = tells ? buf_bytes(&s->events->out) : BYTES_OF("");
    struct buf whole = buf_new(s->config.mem);

    txn_record_put_head(&whole, txn, TXN_PREPARED);
    buf_reserve(&whole,
                2 * sizeof(uint32_t) + claims.len + events.len + TIME_BYTES_MAX + effects.len);
    buf_put_u32(&whole, (uint32_t)(claims.len / sizeof(uint64_t)));
    buf_put(&whole, claims.at, claims.len);
    buf_put_u32(&whole, (uint32_t)events.len);
    buf_put(&whole, events.at, events.len);
    entry_time_put(s, &whole, NULL);
    buf_put(&whole, effects.at, effects.len);
    evaluation_begin(s, now);
    txn_record_emit(s, &txn->id, &whole, 0);
    buf_free(&whole);
}

static bool has_room(const struct shard *s, const struct txn_id *id)
{
    return s->claims == NULL || (s->claims->open.count < TXN_OPEN_MAX &&
                                 hmap_find(&s->claims->open, txn_id_hash(id)) == NULL);
}

static bool is_marked(const struct shard *s, const struct txn_id *id)
{
    return s->claims != NULL && hmap_find(&s->claims->marks, txn_id_hash(id)) != NULL;
}

static void prepare(struct shard *s, const struct shard_request *q, const struct txn *txn,
                    struct reply *reply, struct shard_reply_condition *condition,
                    enum txn_vote *vote)
{
    const size_t before = reply->out->len;
    struct buf claims = buf_new(s->config.mem), effects = buf_new(s->config.mem);

    claims_of(s, q, &claims);
    *condition = (struct shard_reply_condition){0};
    *vote = evaluation_try(s, q, reply, &effects);
    if (*vote != TXN_YES) evaluation_end(s, READ_LINEARIZABLE, condition);
    if (claims.len + effects.len > bytes_max(s)) *vote = TXN_LONG;
    if (*vote == TXN_YES) {
        emit_prepared(s, txn, buf_bytes(&claims), buf_bytes(&effects), q->now);
        evaluation_end(s, READ_ANY, condition);
    } else if (*vote == TXN_CHANGED || *vote == TXN_LONG) {
        reply->out->len = before;
    }
    buf_free(&claims);
    buf_free(&effects);
}

static enum shard_refusal may_prepare(struct shard *s, const struct shard_request *q,
                                      const struct txn_id *id)
{
    enum shard_refusal refusal = evaluation_may_run(s, q);
    if (refusal == SHARD_TAKEN) refusal = shard_may_write(s, q);
    if (refusal != SHARD_TAKEN) return refusal;
    if (is_marked(s, id)) return SHARD_NOT_LEADER;
    return has_room(s, id) ? SHARD_TAKEN : SHARD_FULL;
}

enum shard_refusal shard_prepare(struct shard *s, const struct shard_request *q,
                                 const struct txn *txn, struct reply *reply,
                                 struct shard_reply_condition *condition, enum txn_vote *vote)
{
    struct reservation *own = reservation_of(s, q);

    if (q->at.ns > s->now.ns) s->now = q->at;
    if (own != NULL) reservation_suspend(s, own);
    enum shard_refusal refusal = may_prepare(s, q, &txn->id);
    if (refusal == SHARD_TAKEN && reserves(q).len > 0) {
        *vote = TXN_RESERVED;
        reservation_grant(s, q, reply, condition);
    } else if (refusal == SHARD_TAKEN) {
        prepare(s, q, txn, reply, condition, vote);
        if (*vote != TXN_YES && corruption_makes_wait(s)) refusal = SHARD_BUSY;
    }
    if (own == NULL) return refusal;
    reservation_resume(s, own);
    if (refusal == SHARD_TAKEN && *vote == TXN_YES) reservation_release(s, &q->reservation->id);
    return refusal;
}

/* ---- commit, abort and status queries ---- */

static enum shard_refusal may_log(const struct shard *s)
{
    static const struct shard_request none = {.n_commands = 0};

    return shard_may_write(s, &none);
}

int64_t txn_prepared_ms(struct shard *s, const struct txn_id *id)
{
    struct txn_record r;

    (void)txn_record_open(&r, s, id);
    (void)txn_record_skip(&r, txn_record_number(&r, 4));
    txn_record_load(&r, r.at + TIME_BYTES_MAX);
    int64_t time_ms = 0;
    if (!r.is_corrupt)
        time_ms = entry_time_of((struct bytes){r.bytes.at + r.at, r.bytes.len - r.at}).time_ms;
    buf_free(&r.bytes);
    return time_ms;
}

/* Opens a PREPARED record and loads all its items. Returns false if an item is corrupt.
 * Otherwise the caller must free r->bytes. */
static bool open_complete_record(struct txn_record *r, struct shard *s, const struct txn_id *id)
{
    (void)txn_record_open(r, s, id);
    buf_reserve(&r->bytes, (size_t)(r->parts - r->loaded) * SYSTEM_VALUE_MAX);
    txn_record_load(r, SIZE_MAX);
    if (r->is_corrupt) buf_free(&r->bytes);
    return !r->is_corrupt;
}

/* Begins the resolving entry with the effects of the PREPARED record `r`. */
static void emit_effects(struct shard *s, const struct txn_record *r)
{
    struct bytes events;
    struct effect e;
    enum effect_result got;
    uint32_t n = 0;

    struct cursor in = cursor_of(buf_bytes(&r->bytes));
    in.at += r->at;
    check(get_u32(&in, &n) && get_bytes(&in, n, &events));
    if (s->events != NULL) buf_put(&s->events->out, events.at, events.len);
    const struct bytes effects = {in.at, cursor_remaining(&in)};
    entry_time_put(s, &s->entry,
                   &(struct entry_time){.prepared_ms = entry_time_of(effects).time_ms,
                                        .prepared_index = shard_open(s, r->id)->change});
    in = entry_effects_cursor(effects, NULL);
    while ((got = effect_decode(&in, &e)) == EFFECT_OK)
        shard_emit(s, &e);
    check(got == EFFECT_END);
}

enum shard_refusal shard_settle(struct shard *s, const struct txn_id *id, enum txn_end end,
                                struct shard_reply_condition *condition)
{
    reservation_release(s, id);
    const enum shard_refusal refusal = may_log(s);
    if (refusal != SHARD_TAKEN) return refusal;
    *condition = (struct shard_reply_condition){0};
    struct txn_open *o = shard_open(s, id);
    if (o != NULL && end == TXN_LEFT) o->left = true;
    if (o == NULL || o->state != TXN_PREPARED || end == TXN_LEFT) return SHARD_TAKEN;

    const bool commit = end == TXN_COMMITS;
    const uint32_t parts = o->parts;
    struct txn_record prepared;
    if (commit && !open_complete_record(&prepared, s, id)) return may_log(s);

    struct buf done = buf_new(s->config.mem);
    txn_record_put_head(&done, &o->txn, TXN_DONE);
    evaluation_begin(s, s->wall);
    if (commit) {
        emit_effects(s, &prepared);
        buf_free(&prepared.bytes);
    }
    if (commit && !s->config.txn_bugs.undone)
        txn_record_emit(s, id, &done, parts);
    else
        txn_record_clear_parts(s, id, 0, parts);
    evaluation_end(s, READ_ANY, condition);
    if (commit) s->claims->committed[condition->index.v % COMMITTED_MAX] = condition->index.v;
    buf_free(&done);
    return SHARD_TAKEN;
}

bool txn_has_decided(const struct shard *s, struct log_index index)
{
    return s->claims != NULL && s->claims->committed[index.v % COMMITTED_MAX] == index.v;
}

/* If the shard has no record and the asking shard is PREPARED, the id is first blocked
 * from being prepared in this term (C2 in txn.h). The reply then waits until a majority
 * confirms this leader, which proves that no newer leader has prepared the
 * transaction. */
enum shard_refusal shard_tell(struct shard *s, const struct txn_id *id, bool prepared,
                              enum txn_state *state, struct shard_reply_condition *condition)
{
    const enum shard_refusal refusal = may_log(s);
    if (refusal != SHARD_TAKEN) return refusal;
    if (!raft_may_read(s->raft)) return SHARD_BUSY;

    struct item item;
    const bool found = txn_record_find_item(s, id, 0, &item);
    if (shard_is_halted(s)) return may_log(s);
    const struct txn_open *o = shard_open(s, id);
    check(found == (o != NULL));
    *state = o != NULL ? o->state : TXN_NOTHING;
    /* With ACK async the reply does not wait for the commit. If a failover undid DONE after
     * the asking shard had removed its record, this shard would abort. */
    if (o != NULL && o->change.v > s->applied.v && raft_answers_at_once(s->raft))
        *state = TXN_PREPARED;
    if (o == NULL && prepared && !s->config.txn_bugs.unmarked) {
        claims_begin(s);
        hmap_put(&s->claims->marks, txn_id_hash(id), s->claims);
    }
    evaluation_begin(s, s->wall);
    evaluation_saw(s, found, &item);
    evaluation_end(s, s->config.txn_bugs.unproved ? READ_ANY : READ_LINEARIZABLE, condition);
    return SHARD_TAKEN;
}

enum shard_refusal shard_forget(struct shard *s, const struct txn_id *ids, uint32_t n)
{
    const enum shard_refusal refusal = may_log(s);
    if (refusal != SHARD_TAKEN) return refusal;

    struct shard_reply_condition condition;
    evaluation_begin(s, s->wall);
    for (uint32_t i = 0; i < n; i++) {
        const struct txn_open *o = shard_open(s, &ids[i]);
        if (o != NULL && o->state == TXN_DONE) txn_record_clear_parts(s, &ids[i], 0, o->parts);
    }
    evaluation_end(s, READ_ANY, &condition);
    return SHARD_TAKEN;
}

void txn_term_ends(struct shard *s)
{
    if (s->claims == NULL) return;
    hmap_free(&s->claims->marks);
    s->claims->marks = hmap_new(s->config.mem);
    memset(s->claims->committed, 0, sizeof s->claims->committed);
    reservations_free(s);
    txn_wake(s, true);
    wants_free(s);
}

/* ---- inspection ---- */

struct txn_open *shard_open(const struct shard *s, const struct txn_id *id)
{
    struct txn_open *o = s->claims == NULL ? NULL : hmap_find(&s->claims->open, txn_id_hash(id));

    return o != NULL && txn_id_equal(&o->txn.id, id) ? o : NULL;
}

struct txn_open *shard_open_next(const struct shard *s, uint64_t *at)
{
    uint64_t hash;
    void *value;

    if (s->claims == NULL || !hmap_next(&s->claims->open, at, &hash, &value)) return NULL;
    return value;
}

uint32_t shard_n_open(const struct shard *s, uint32_t *prepared)
{
    *prepared = s->claims == NULL ? 0 : s->claims->n_prepared;
    return s->claims == NULL ? 0 : (uint32_t)s->claims->open.count;
}

bool shard_settled(const struct shard *s, struct log_index upto)
{
    uint32_t prepared;
    uint64_t at = 0;
    const struct txn_open *o;

    (void)shard_n_open(s, &prepared);
    while (prepared > 0 && (o = shard_open_next(s, &at)) != NULL)
        if (o->state == TXN_PREPARED && o->change.v <= upto.v) return false;
    return true;
}

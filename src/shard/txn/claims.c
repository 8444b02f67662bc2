/* SPDX-License-Identifier: Apache-2.0 */
/* Keeps the claims (transaction locks on keys) of a shard, and queues the requests that wait for
 * them. */
#include "shard/txn/claims.h"

#include <stdlib.h>

#include "base/mutation.h"
#include "base/sort.h"
#include "data/mirror_effects.h"
#include "shard/txn/attachment.h"
#include "shard/txn/hooks.h"

/* A request that waits for keys that transactions have locked. The request has a node in each key's
 * queue, in arrival order. shard_next_wakeup() returns its `ticket` once none of the keys is
 * locked. A request that is itself a transaction must also wait for earlier requests that need the
 * same keys. */
struct key_waiter {
    uint64_t ticket;
    bool is_txn;
    uint32_t n_keys;
    struct key_queue_node {
        uint64_t claim;
        struct key_waiter *waiter;
        /* Neighbours in the key's queue of waiting requests. The first request's `prev`
         * points to the last request. */
        struct key_queue_node *next, *prev;
    } nodes[];
};

/* Values in shard_txns.locked_keys, stored instead of pointers: CLAIM_WRITER for one writer, or
 * CLAIM_READER times the number of readers. */
enum { CLAIM_WRITER = 1, CLAIM_READER = 2 };
/* A pseudo-key for commands such as SCAN and FLUSHALL that access all keys. A
 * transaction's lock on any key also counts as a lock on this pseudo-key. */
enum { CLAIM_ALL_KEYS = 0 };

/* ---- claims ---- */

static uint64_t claim_table_key(uint64_t claim)
{
    /* A transaction's lock on a key (claim) is the key's hash, with the lowest bit set
     * for a write lock. Always setting that bit here maps the read and write locks of one
     * key to the same hash table key, which is never 0. */
    return claim | 1;
}

static uintptr_t holder_of_claim(uint64_t claim)
{
    return (claim & 1) != 0 ? CLAIM_WRITER : CLAIM_READER;
}

static int compare_claimed_keys(const void *a, const void *b)
{
    const uint64_t x = claim_table_key(load_u64le(a)), y = claim_table_key(load_u64le(b));

    return x < y ? -1 : x > y;
}

static uintptr_t get_key_holders(const struct shard_txns *c, uint64_t claim)
{
    uint8_t key[sizeof claim];

    if (claim_table_key(claim) == claim_table_key(CLAIM_ALL_KEYS))
        return c->n_writes > 0 ? CLAIM_WRITER : (uintptr_t)c->n_holders * CLAIM_READER;
    uintptr_t holders = (uintptr_t)hmap_find(&c->locked_keys, claim_table_key(claim));
    store_u64le(key, claim);
    for (uint32_t i = 0; i < c->n_long_lists; i++) {
        const void *found = bsearch(key, c->long_lists[i].at, c->long_lists[i].len / sizeof key,
                                    sizeof key, compare_claimed_keys);
        if (found != NULL) holders += holder_of_claim(load_u64le(found));
    }
    return holders;
}

/* Adds `change` to the key's entry in the table of locked keys. */
static void add_key_holders(struct shard_txns *c, uint64_t claim, uintptr_t change)
{
    const uintptr_t holders = (uintptr_t)hmap_find(&c->locked_keys, claim_table_key(claim)) +
                              change;

    if (holders != 0)
        hmap_put(&c->locked_keys, claim_table_key(claim), (void *)holders);
    else
        hmap_remove(&c->locked_keys, claim_table_key(claim));
}

/* Returns whether a transaction holds a lock that conflicts with `claim`, a read or write
 * lock on one key. */
static bool has_conflicting_lock(const struct shard_txns *c, uint64_t claim)
{
    const uintptr_t holders = get_key_holders(c, claim);

    return holders != 0 && ((claim & 1) != 0 || holders == CLAIM_WRITER);
}

/* Returns whether a hash table operation for each claim would take more than one step. */
static bool is_long_list(const struct shard *s, struct bytes claims)
{
    return claims.len > s->ops->step_work(s);
}

void claims_lock_keys(struct shard *s, struct bytes claims)
{
    struct shard_txns *c = s->txns;
    const bool is_long = is_long_list(s, claims) && c->n_long_lists < LONG_LISTS_MAX;
    uint64_t claim;

    if (is_long && !IS_MUTANT(s->config.mutant, txn_long_list_unlocked))
        c->long_lists[c->n_long_lists++] = claims;
    else if (is_long)
        c->long_lists[c->n_long_lists++] = (struct bytes){claims.at, 0};
    for (struct cursor in = cursor_of(claims); get_u64(&in, &claim); c->n_writes += claim & 1)
        if (!is_long) add_key_holders(c, claim, holder_of_claim(claim));
    c->n_holders++;
}

void claims_unlock_keys(struct shard *s, struct bytes claims)
{
    struct shard_txns *c = s->txns;
    uint32_t i = 0;
    uint64_t claim;

    while (i < c->n_long_lists && c->long_lists[i].at != claims.at)
        i++;
    const bool is_long = i < c->n_long_lists;
    if (is_long) c->long_lists[i] = c->long_lists[--c->n_long_lists];
    for (struct cursor in = cursor_of(claims); get_u64(&in, &claim); c->n_writes -= claim & 1)
        if (!is_long) add_key_holders(c, claim, -holder_of_claim(claim));
    c->n_holders--;
}

/* ---- queues of waiting requests ---- */

static struct key_queue_node *key_queue_first(const struct shard_txns *c, uint64_t claim)
{
    return hmap_find(&c->key_queues, claim_table_key(claim));
}

static void key_queue_append(struct shard_txns *c, struct key_queue_node *p)
{
    struct key_queue_node *first = key_queue_first(c, p->claim);

    p->prev = first == NULL ? p : first->prev;
    if (first == NULL) {
        hmap_put(&c->key_queues, claim_table_key(p->claim), p);
    } else {
        first->prev->next = p;
        first->prev = p;
    }
}

static void key_queue_remove(struct shard_txns *c, const struct key_queue_node *p)
{
    struct key_queue_node *first = key_queue_first(c, p->claim), *next = p->next;

    if (first != p)
        p->prev->next = next;
    else if (next != NULL)
        hmap_put(&c->key_queues, claim_table_key(p->claim), next);
    else
        hmap_remove(&c->key_queues, claim_table_key(p->claim));
    if (next != NULL)
        next->prev = p->prev;
    else
        first->prev = p->prev;
}

/* Returns whether a request that has waited longer than `w` needs one of the same keys. A
 * later transaction must not overtake such a request (C3 in txn.h). Two reads of a key do
 * not conflict. */
static bool has_earlier_waiter(const struct shard_txns *c, const struct key_waiter *w)
{
    if (key_queue_first(c, CLAIM_ALL_KEYS) != NULL) return true;
    for (uint32_t i = 0; i < w->n_keys; i++) {
        const struct key_queue_node *p = key_queue_first(c, w->nodes[i].claim);
        for (; p != NULL && p->waiter != w; p = p->next)
            if (((p->claim | w->nodes[i].claim) & 1) != 0) return true;
    }
    return false;
}

static bool can_waiter_proceed(const struct shard_txns *c, const struct key_waiter *w)
{
    for (uint32_t i = 0; i < w->n_keys; i++)
        if (has_conflicting_lock(c, w->nodes[i].claim)) return false;
    return !w->is_txn || !has_earlier_waiter(c, w);
}

/* Wakes the requests in one key's queue that can now proceed. */
static void wake_key_queue(struct shard *s, uint64_t claim)
{
    /* Set once the loop has passed a waiting transaction that writes the key.
     * Transactions later in the queue must not overtake that writer. */
    bool has_passed_writer = false;

    for (const struct key_queue_node *p = key_queue_first(s->txns, claim); p != NULL; p = p->next) {
        const bool is_txn = p->waiter->is_txn;
        if (!(has_passed_writer && is_txn) && can_waiter_proceed(s->txns, p->waiter))
            shard_queue_wakeup(s, p->waiter->ticket);
        has_passed_writer |= is_txn && (p->claim & 1) != 0;
        if (has_passed_writer && s->txns->n_plain_waiters == 0) return;
    }
}

void claims_wake_waiters(struct shard *s, struct bytes claims)
{
    uint64_t claim;

    if (is_long_list(s, claims)) {
        txn_wake_waiters(s, false);
        return;
    }
    wake_key_queue(s, CLAIM_ALL_KEYS);
    for (struct cursor in = cursor_of(claims); get_u64(&in, &claim);)
        wake_key_queue(s, claim);
}

void txn_wake_waiters(struct shard *s, bool all)
{
    uint64_t at = 0, ticket;
    void *w;

    while (s->txns != NULL && hmap_next(&s->txns->waiters, &at, &ticket, &w))
        if (all || can_waiter_proceed(s->txns, w)) shard_queue_wakeup(s, ticket);
}

static void waiter_free(struct shard *s, struct key_waiter *w)
{
    mem_free(s->config.mem, w, sizeof *w + w->n_keys * sizeof *w->nodes);
}

bool shard_cancel_key_wait(struct shard *s, uint64_t ticket)
{
    struct key_waiter *w = s->txns == NULL ? NULL : hmap_remove(&s->txns->waiters, ticket);

    if (w == NULL) return false;
    s->txns->n_plain_waiters -= !w->is_txn;
    for (uint32_t i = 0; i < w->n_keys; i++)
        key_queue_remove(s->txns, &w->nodes[i]);
    for (uint32_t i = 0; i < w->n_keys; i++) {
        if (claim_table_key(w->nodes[i].claim) == claim_table_key(CLAIM_ALL_KEYS))
            txn_wake_waiters(s, false);
        else
            wake_key_queue(s, w->nodes[i].claim);
    }
    waiter_free(s, w);
    return true;
}

void claims_free_waiters(struct shard *s)
{
    uint64_t at = 0;

    for (struct key_waiter *w; (w = hmap_next_value(&s->txns->waiters, &at)) != NULL;)
        waiter_free(s, w);
    hmap_free(&s->txns->waiters);
    hmap_free(&s->txns->key_queues);
    s->txns->n_plain_waiters = 0;
}

/* ---- deciding whether a request must wait ---- */

static bool is_key_blocked(struct shard *s, struct bytes key, bool writes, struct wall_time now)
{
    const uintptr_t holders = get_key_holders(s->txns, txn_claim_for_key(key, writes));

    if (holders == 0) return false;
    /* Reading an expired key logs the key's removal, so that read counts as a write. */
    return writes || holders == CLAIM_WRITER || s->ops->is_key_expired(s, key, now);
}

static bool is_command_blocked(struct shard *s, const struct shard_request *q, uint32_t i)
{
    const struct command *c = q->commands[i];
    const bool writes = (c->flags & CF_WRITE) != 0;
    struct lock_grant lock;
    uint32_t at = 0;

    if (c->flags & CF_FANOUT) return has_conflicting_lock(s->txns, CLAIM_ALL_KEYS | writes);
    if (UNLIKELY(s->locks.attachments != NULL) && lock_find_released(c, q->args[i], &lock) &&
        attachments_are_claimed(s, lock))
        return true;
    while ((at = command_next_key(c, at, q->args[i], q->n_args[i])) != 0)
        if (is_key_blocked(s, q->args[i][at], writes, q->now)) return true;
    struct cursor effects = mirror_effects_of_command(c, q->args[i]);
    struct bytes keys[2];
    for (uint32_t n; (n = mirror_effects_next_claims(&effects, keys)) > 0;)
        while (n-- > 0)
            if (is_key_blocked(s, keys[n], true, q->now)) return true;
    return false;
}

static bool is_request_blocked(struct shard *s, const struct shard_request *q)
{
    uint64_t claim;

    for (struct cursor in = cursor_of(claims_to_reserve(q)); get_u64(&in, &claim);)
        if (has_conflicting_lock(s->txns, claim)) return true;
    if (q->request_id.len > 0 && is_key_blocked(s, q->request_id, true, q->now)) return true;
    for (uint32_t i = 0; i < q->n_watches; i++)
        if (is_key_blocked(s, q->watches[i].key, false, q->now)) return true;
    for (uint32_t i = 0; i < q->n_commands; i++)
        if (is_command_blocked(s, q, i)) return true;
    return false;
}

static void append_claim(struct buf *claims, struct bytes key, bool writes)
{
    buf_put_u64(claims, txn_claim_for_key(key, writes));
}

static int compare_claims(const void *a, const void *b)
{
    const uint64_t x = load_u64le(a), y = load_u64le(b);

    return x < y ? -1 : x > y;
}

/* Sorts the claims, and keeps only the last claim of each key, which is the write lock. */
static void sort_claims(struct buf *claims, bool is_in_steps)
{
    const size_t n = claims->len / sizeof(uint64_t);
    struct sort_item *items = mem_alloc(claims->mem, is_in_steps * n * sizeof *items);

    for (size_t i = 0; is_in_steps && i < n; i++) {
        coroutine_charge(claims->mem, 1);
        items[i] = (struct sort_item){load_u64le(claims->at + i * sizeof(uint64_t)), NULL};
    }
    if (is_in_steps)
        sort_items(items, n, NULL, claims->mem);
    else if (n > 0)
        qsort(claims->at, n, sizeof(uint64_t), compare_claims);
    claims->len = 0;
    for (size_t i = 0; i < n; i++) {
        const uint64_t claim = is_in_steps ? items[i].sort_key
                                           : load_u64le(claims->at + i * sizeof claim);
        if (claims->len > 0 &&
            (load_u64le(claims->at + claims->len - sizeof claim) | 1) == (claim | 1))
            claims->len -= sizeof claim;
        buf_put_u64(claims, claim);
    }
    mem_free(claims->mem, items, is_in_steps * n * sizeof *items);
}

void claims_collect(const struct shard *s, const struct shard_request *q, struct buf *out,
                    bool is_in_steps)
{
    buf_put(out, claims_to_reserve(q).at, claims_to_reserve(q).len);
    if (q->request_id.len > 0) append_claim(out, q->request_id, true);
    for (uint32_t i = 0; i < q->n_watches; i++)
        append_claim(out, q->watches[i].key, false);
    for (uint32_t i = 0; i < q->n_commands; i++) {
        const struct command *c = q->commands[i];
        const bool writes = (c->flags & CF_WRITE) != 0;
        uint32_t at = 0;
        if (IS_MUTANT(s->config.mutant, txn_free_read) && q->is_cross_shard && !writes) continue;
        if (c->flags & CF_FANOUT) buf_put_u64(out, CLAIM_ALL_KEYS | writes);
        struct lock_grant lock;
        if (UNLIKELY(s->locks.attachments != NULL) && lock_find_released(c, q->args[i], &lock))
            attachments_collect_claims(s, lock, out);
        while ((at = command_next_key(c, at, q->args[i], q->n_args[i])) != 0) {
            if (is_in_steps) coroutine_charge(out->mem, 2);
            append_claim(out, q->args[i][at], writes);
        }
        struct cursor effects = mirror_effects_of_command(c, q->args[i]);
        struct bytes keys[2];
        for (uint32_t n; (n = mirror_effects_next_claims(&effects, keys)) > 0;)
            while (n-- > 0)
                append_claim(out, keys[n], true);
    }
    sort_claims(out, is_in_steps);
}

static struct key_waiter *waiter_new(struct shard *s, const struct shard_request *q,
                                     struct buf *claims)
{
    claims_collect(s, q, claims, false);
    const uint32_t n = (uint32_t)(claims->len / sizeof(uint64_t));
    struct key_waiter *w = mem_alloc_zeroed(s->config.mem, sizeof *w + n * sizeof *w->nodes);

    w->ticket = q->ticket;
    w->is_txn = q->is_cross_shard;
    w->n_keys = n;
    for (uint32_t i = 0; i < n; i++)
        w->nodes[i] = (struct key_queue_node){
            .claim = load_u64le(claims->at + i * sizeof(uint64_t)), .waiter = w};
    buf_free(claims);
    return w;
}

static void waiter_enqueue(struct shard *s, struct key_waiter *w)
{
    hmap_put(&s->txns->waiters, w->ticket, w);
    s->txns->n_plain_waiters += !w->is_txn;
    for (uint32_t i = 0; i < w->n_keys; i++)
        key_queue_append(s->txns, &w->nodes[i]);
}

bool txn_queue_if_blocked(struct shard *s, const struct shard_request *q)
{
    const struct shard_txns *c = s->txns;

    if (q->is_cross_shard && shard_is_held_for_backup(s) &&
        !IS_MUTANT(s->config.mutant, txn_unheld))
        return true;
    if (c == NULL || (c->n_holders == 0 && c->waiters.count == 0)) return false;

    const struct key_waiter *own = hmap_find(&c->waiters, q->ticket);
    bool waits = is_request_blocked(s, q);
    if (reservation_of_request(s, q) != NULL) return waits;
    if (own != NULL) return waits || !can_waiter_proceed(c, own);
    /* A request that is not a transaction takes no locks and so delays no other request.
     * If its keys are not locked, it need not queue behind other waiting requests. */
    if (s->leader_term.v == 0 || (!waits && !q->is_cross_shard)) return waits;
    struct buf claims = buf_new(s->config.mem);
    struct key_waiter *w = waiter_new(s, q, &claims);
    waits = waits || has_earlier_waiter(c, w);
    if (waits && q->ticket != 0 && !q->skips_lock_queue)
        waiter_enqueue(s, w);
    else
        waiter_free(s, w);
    return waits;
}

void txn_queue_for_claims(struct shard *s, uint64_t ticket, struct buf *claims)
{
    waiter_enqueue(s, waiter_new(s, &(struct shard_request){.ticket = ticket}, claims));
}

/* Queues the running request until the key lock `claim` is available. Always returns
 * true. */
static bool queue_for_claim(struct shard *s, uint64_t claim)
{
    const struct shard_request *q = s->eval.request;

    if (s->leader_term.v == 0 || q->ticket == 0 || q->skips_lock_queue) return true;
    struct buf claims = buf_new(s->config.mem);
    buf_put_u64(&claims, claim);
    (void)shard_cancel_key_wait(s, q->ticket);
    waiter_enqueue(s, waiter_new(s, q, &claims));
    return true;
}

/* A script that waits for a locked key queues as a writer even if it only reads, so that
 * no other transaction locks the key while the script waits. */
bool txn_delays_script_key(struct shard *s, struct bytes key, bool writes)
{
    return s->txns != NULL && is_key_blocked(s, key, writes, s->eval.request->now) &&
           queue_for_claim(s, txn_claim_for_key(key, true));
}

bool txn_delays_all_keys_access(struct shard *s)
{
    return s->txns != NULL && has_conflicting_lock(s->txns, CLAIM_ALL_KEYS) &&
           queue_for_claim(s, CLAIM_ALL_KEYS);
}

bool txn_is_key_locked(const struct shard *s, struct bytes key)
{
    return s->txns != NULL && get_key_holders(s->txns, txn_claim_for_key(key, true)) != 0;
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Samples and ranks keys for eviction (victims.h). */
#include "shard/evict/victims.h"

#include <string.h>

#include "base/mutation.h"
#include "data/multi/crdt_collection.h"
#include "shard/evict/evict.h"
#include "shard/evict/history.h"
#include "shard/evict/score.h"
#include "shard/txn/hooks.h"
#include "store/corruption.h"
#include "store/data_size.h"
#include "store/fetch.h"
#include "store/sample.h"

enum {
    SAMPLE_KEYS = 256,
    CANDIDATE_DIVISOR = 4,
    CANDIDATES_MAX = SAMPLE_KEYS / CANDIDATE_DIVISOR,
    /* Each cursor samples this many keys more than the previous one. Cursors that meet
     * therefore separate again. */
    CURSOR_KEYS_STEP = 12,
    CURSOR_KEYS_MIN = SAMPLE_KEYS / VICTIMS_CURSORS - CURSOR_KEYS_STEP * (VICTIMS_CURSORS - 1) / 2,
    CURSOR_STEPS = 1024,
    INDEX_STEPS = 512,
    /* A sample includes uncommitted changes if they may affect at least 1/8 of all keys. */
    STAGED_DIVISOR = 8,
    /* A checkpoint costs about as much as scanning past CHECKPOINT_DELETED deleted keys, plus
     * CHECKPOINT_DELETED_PER_KEY for each stored key. */
    CHECKPOINT_DELETED = 512 << 10,
    CHECKPOINT_DELETED_PER_KEY = 32,
    READ_COST_FACTOR = 4, /* Cost multiplier for a deleted key if the scan reads items. */
};

void victims_init(struct victims *v, struct mem *mem)
{
    *v = (struct victims){.candidates = buf_new(mem)};
    for (uint64_t i = 0; i < VICTIMS_CURSORS; i++)
        v->cursors[i].v = v->score_cursors[i].v = (UINT64_C(1) << KEY_POSITION_BITS) /
                                                  VICTIMS_CURSORS * i;
}

void victims_free(struct victims *v)
{
    buf_free(&v->candidates);
}

/* ---- eligibility and rank ---- */

static bool needs_ttl(const struct shard *s)
{
    return evict_is_volatile(s->evict.options.policy) &&
           !IS_MUTANT(s->config.mutant, evict_without_ttl);
}

/* In MODE multi, the stored time is that of the key's next cleanup, which need not be a TTL. */
static bool has_ttl(struct shard *s, struct bytes key, struct item item)
{
    if (item.expires_at_ms == 0 || !mode_merges_writes(s)) return item.expires_at_ms != 0;
    s->mode->merge->resolve_value(s, key, &item);
    return item.expires_at_ms != 0;
}

static bool is_locked(const struct shard *s, struct bytes key)
{
    return txn_is_key_locked(s, key) && !IS_MUTANT(s->config.mutant, evict_claimed);
}

static bool uses_history(const struct shard *s)
{
    return s->evict.access_history != NULL &&
           (evict_is_lru(s->evict.options.policy) || evict_is_lfu(s->evict.options.policy));
}

/* Returns the part of a key's rank that follows from its item. The key with the highest
 * rank is evicted first, and equal ranks amount to a random choice. */
static uint64_t rank_of_item(const struct shard *s, const struct item *item)
{
    const enum evict_policy policy = s->evict.options.policy;

    if (policy == EVICT_LRM || policy == EVICT_VOLATILE_LRM) return ~item->changed_at_index.v;
    return policy == EVICT_VOLATILE_TTL ? ~(uint64_t)item->expires_at_ms : 0;
}

static bool has_score_min(const struct shard *s, uint32_t hash, uint64_t rank)
{
    const int64_t score_min = s->evict.state->victims.score_min;

    return score_min == EVICT_SCORE_MIN || score_of_key(s, hash, rank) >= score_min;
}

/* Looks up a key. After a deferred read, returns false so that another key is evicted. */
static bool find_unless_deferred(struct shard *s, struct bytes key, struct item *out)
{
    const uint64_t failures = store_read_failure_count(s->store);
    const struct kv_deferral outer = store_begin_deferral(s->store, true);
    const bool found = store_find(s->store, key, out);

    if (store_end_deferral(s->store, outer)) (void)store_clear_failures_since(s->store, failures);
    return found;
}

/* Sets *out and returns true if the key is eligible, has at least the rank `rank_min`, and has the
 * score that the search requires. */
static bool try_select_victim(struct shard *s, struct bytes key, uint64_t rank_min,
                              struct victim *out)
{
    struct item item;

    if (uses_history(s)) {
        const uint32_t hash = history_hash(key),
                       rank = history_coldness(s->evict.access_history, hash);
        if (rank < rank_min || !has_score_min(s, hash, rank)) return false;
    }
    if (is_locked(s, key) || s->ops->is_key_closed(s, key, true)) return false;
    if (s->ops->is_key_frozen(s, key) || !find_unless_deferred(s, key, &item)) return false;
    if (item.type == ITEM_TOMBSTONE || (needs_ttl(s) && !has_ttl(s, key, item))) return false;
    if (!uses_history(s) &&
        (rank_of_item(s, &item) < rank_min || !has_score_min(s, 0, rank_of_item(s, &item))))
        return false;
    *out = (struct victim){key, item.type, data_size_of_key(key.len, item.value.len),
                           mode_merges_writes(s) && meta_is_crdt_collection(item.meta)};
    return true;
}

/* ---- sampling ---- */

struct sample {
    struct shard *s;
    bool needs_ttl;
    bool reads_items; /* The scan must read items, not only key positions. */
    struct key_sample keys;
    struct key_ref refs[SAMPLE_KEYS];
    uint64_t ranks[SAMPLE_KEYS];
};

static bool sample_key(void *ctx, struct key_position place, struct bytes key,
                       const struct item *item)
{
    struct sample *x = ctx;
    const struct shard *s = x->s;

    if (x->keys.n == x->keys.n_max) return false;
    if ((x->needs_ttl && item->expires_at_ms == 0) || (s->txns != NULL && is_locked(s, key)))
        return true;
    x->ranks[x->keys.n] = rank_of_item(s, item);
    key_sample_add(&x->keys, place, key);
    return x->keys.n < x->keys.n_max;
}

/* Adds keys until the sample is full. Returns false at the end of the keys. */
static bool fill_sample(struct sample *x, struct store_scan *scan)
{
    return x->reads_items ? store_scan(x->s->store, scan)
                          : store_sample_keys(x->s->store, scan, &x->keys);
}

/* Deleted keys stay in the memtable until a checkpoint, and in a small cache they soon outnumber
 * the live keys. Request a checkpoint once scanning past them has cost as much as a checkpoint
 * would. */
static void count_deleted_keys(struct shard *s, struct victims *v, uint64_t deleted)
{
    if (store_has_frozen_memtable(s->store)) return;
    v->deleted += deleted;
    if (v->deleted < CHECKPOINT_DELETED + CHECKPOINT_DELETED_PER_KEY * store_key_count(s->store))
        return;
    v->deleted = 0;
    shard_request_checkpoint(s);
}

static void sample_keys(struct shard *s, struct victims *v, struct key_position *cursors,
                        struct sample *x)
{
    struct store_scan scan = {
        .omits_staged = store_staged_count(s->store) * STAGED_DIVISOR < store_key_count(s->store),
        .visit = sample_key,
        .ctx = x,
    };

    x->s = s;
    x->keys = (struct key_sample){.refs = x->refs, .copies = buf_new(s->config.mem)};
    x->needs_ttl = needs_ttl(s);
    /* In MODE multi, only the item shows whether a key is a tombstone. */
    x->reads_items = x->needs_ttl || s->evict.options.policy == EVICT_LRM || !scan.omits_staged ||
                     mode_merges_writes(s);
    memset(x->ranks, 0, sizeof x->ranks);
    for (uint32_t i = 0; i < VICTIMS_CURSORS; i++) {
        x->keys.n_max = x->keys.n + CURSOR_KEYS_MIN + CURSOR_KEYS_STEP * i;
        scan.from = cursors[i];
        scan.steps = CURSOR_STEPS;
        if (!fill_sample(x, &scan)) {
            scan.from.v = 0;
            if (x->keys.n < x->keys.n_max && !fill_sample(x, &scan)) scan.from.v = 0;
        }
        cursors[i] = scan.from;
    }
    count_deleted_keys(s, v, scan.n_deleted * (x->reads_items ? READ_COST_FACTOR : 1));
}

static void rank_by_history(struct shard *s, struct sample *x)
{
    (void)history_advance(s->evict.access_history, store_key_count(s->store), s->now);
    for (uint32_t i = 0; i < x->keys.n; i++)
        history_prefetch(s->evict.access_history, history_hash_at(x->refs[i].position));
    for (uint32_t i = 0; i < x->keys.n; i++)
        x->ranks[i] = history_coldness(s->evict.access_history,
                                       history_hash_at(x->refs[i].position));
}

/* Sets `best` to the indexes of the sample's `n` highest ranks, highest first. */
static void select_highest_ranks(const struct sample *x, uint32_t *best, uint32_t n)
{
    for (uint32_t i = 0; i < x->keys.n; i++) {
        if (i >= n && x->ranks[i] <= x->ranks[best[n - 1]]) continue;
        uint32_t at = i < n ? i : n - 1;
        for (; at > 0 && x->ranks[best[at - 1]] < x->ranks[i]; at--)
            best[at] = best[at - 1];
        best[at] = i;
    }
}

static void find_candidates(struct shard *s, struct victims *v)
{
    uint32_t best[CANDIDATES_MAX] = {0};
    struct sample x;

    sample_keys(s, v, v->cursors, &x);
    if (uses_history(s)) rank_by_history(s, &x);
    /* A key with a lower rank in the history can have a higher score. */
    for (uint32_t i = 0; uses_history(s) && v->score_min != EVICT_SCORE_MIN && i < x.keys.n; i++)
        if (!has_score_min(s, history_hash_at(x.refs[i].position), x.ranks[i])) x.ranks[i] = 0;
    const uint32_t n = (x.keys.n + CANDIDATE_DIVISOR - 1) / CANDIDATE_DIVISOR;
    select_highest_ranks(&x, best, n);
    for (uint32_t i = 0; i < n; i++)
        key_sample_prefetch(&x.keys, best[i]);

    v->candidates.len = v->next = 0;
    for (uint32_t i = 0; i < n; i++) {
        const struct bytes key = key_sample_key(&x.keys, best[i]);
        buf_put_u64(&v->candidates, x.ranks[best[i]]);
        buf_put_blob(&v->candidates, key);
        store_prefetch_effect(s->store, &(struct effect){.key = key});
    }
    store_finish_prefetch(s->store);
    buf_free(&x.keys.copies);
}

/* ---- the search ---- */

static bool next_candidate(struct shard *s, struct victims *v, struct victim *out)
{
    struct cursor in = cursor_of(buf_bytes(&v->candidates));
    struct bytes key;
    uint64_t rank;
    bool found = false;

    if (v->next == v->candidates.len) return false;
    in.at += v->next;
    while (!found && get_u64(&in, &rank) && get_blob(&in, &key))
        found = try_select_victim(s, key, rank, out);
    v->next = v->candidates.len - cursor_remaining(&in);
    return found;
}

/* Selects the key that expires first. The expiry index also lists hashes in which only a field has
 * a TTL. If such a hash or a locked key comes first, it cannot be evicted, and this search does not
 * look past it. */
static enum victim_search next_from_expiry_index(struct shard *s, struct victim *out)
{
    uint32_t steps = INDEX_STEPS;
    struct bytes key;

    if (!store_next_expired_key(s->store, (struct wall_time){INT64_MAX}, &steps, &key))
        return steps > 0 ? VICTIM_NONE : VICTIM_RETRY_LATER;
    if (try_select_victim(s, key, 0, out)) return VICTIM_FOUND;
    return store_ttl_totals(s->store).keys == 0 ? VICTIM_NONE : VICTIM_RETRY_LATER;
}

enum victim_search victims_next(struct shard *s, struct victims *v, int64_t score_min,
                                struct victim *out)
{
    v->score_min = score_min;
    if (s->evict.options.policy == EVICT_NONE || store_key_count(s->store) == 0) return VICTIM_NONE;
    if (needs_ttl(s) &&
        (s->evict.options.policy == EVICT_VOLATILE_TTL || v->n_from_expiry_index > 0)) {
        const enum victim_search search = next_from_expiry_index(s, out);
        if (search == VICTIM_NONE)
            v->n_from_expiry_index = 1;
        else if (v->n_from_expiry_index > 0)
            v->n_from_expiry_index--;
        if (search != VICTIM_RETRY_LATER) return search;
    }
    if (next_candidate(s, v, out)) return VICTIM_FOUND;
    find_candidates(s, v);
    if (next_candidate(s, v, out)) return VICTIM_FOUND;
    if (!needs_ttl(s) || (score_min != EVICT_SCORE_MIN && v->candidates.len > 0))
        return VICTIM_RETRY_LATER;
    v->n_from_expiry_index = CANDIDATES_MAX;
    return next_from_expiry_index(s, out);
}

/* ---- scores ---- */

bool victims_are_exhausted(struct shard *s)
{
    struct victim first;

    if (s->evict.options.policy == EVICT_NONE || store_key_count(s->store) == 0) return true;
    s->evict.state->victims.score_min = EVICT_SCORE_MIN;
    return needs_ttl(s) && next_from_expiry_index(s, &first) == VICTIM_NONE;
}

/* Sets *out to the score and size of the key that expires first, if that key is eligible. */
static bool find_first_to_expire(struct shard *s, struct evict_point *out)
{
    struct victim first;
    struct item item;

    s->evict.state->victims.score_min = EVICT_SCORE_MIN;
    if (next_from_expiry_index(s, &first) != VICTIM_FOUND) return false;
    if (!store_find(s->store, first.key, &item)) return false;
    const uint64_t rank = uses_history(s)
                              ? history_coldness(s->evict.access_history, history_hash(first.key))
                              : rank_of_item(s, &item);
    *out = (struct evict_point){score_of_key(s, history_hash(first.key), rank), first.bytes};
    return true;
}

/* Returns the part of `bytes` that belongs to eligible keys, if all keys have the same size. The
 * store's count of keys with a TTL may still be too low, so the `n_sampled` keys count too. */
static uint64_t estimate_eligible_bytes(const struct shard *s, uint64_t bytes, uint32_t n_sampled)
{
    const uint64_t keys = store_key_count(s->store), counted = store_ttl_totals(s->store).keys;
    const uint64_t eligible = counted > 0 ? counted : n_sampled;

    if (!needs_ttl(s) || eligible >= keys) return bytes;
    return (uint64_t)((double)bytes * (double)eligible / (double)keys);
}

uint8_t victims_sample_scores(struct shard *s, struct victims *v, uint64_t bytes,
                              struct evict_point points[EVICT_POINTS_MAX])
{
    /* The points are at these places of a full sample. The highest scores matter most. */
    static const uint32_t places[EVICT_POINTS_MAX - 1] = {1, 2, 4, 8, 16, 32, 48, 64, 96, 160, 256};
    uint32_t order[SAMPLE_KEYS] = {0};
    uint8_t n = 0;
    struct sample x;

    sample_keys(s, v, v->score_cursors, &x);
    if (uses_history(s)) rank_by_history(s, &x);
    buf_free(&x.keys.copies);
    for (uint32_t i = 0; i < x.keys.n; i++)
        x.ranks[i] = (uint64_t)(score_of_key(s, history_hash_at(x.refs[i].position), x.ranks[i]) -
                                EVICT_SCORE_MIN);
    select_highest_ranks(&x, order, x.keys.n);
    /* A sample can miss the keys with a TTL, or those among them that expire first. */
    if (needs_ttl(s) && (x.keys.n == 0 || s->evict.options.policy == EVICT_VOLATILE_TTL))
        n = find_first_to_expire(s, &points[0]);
    const uint64_t eligible = estimate_eligible_bytes(s, bytes, x.keys.n);
    for (uint32_t i = 0; x.keys.n > 0 && i < EVICT_POINTS_MAX - 1; i++) {
        const uint32_t keys = (places[i] * x.keys.n + SAMPLE_KEYS - 1) / SAMPLE_KEYS;
        const struct evict_point p = {(int64_t)x.ranks[order[keys - 1]] + EVICT_SCORE_MIN,
                                      eligible * keys / x.keys.n};
        if (n == 0 || (p.bytes > points[n - 1].bytes && p.score <= points[n - 1].score))
            points[n++] = p;
    }
    return n;
}

/* SPDX-License-Identifier: Apache-2.0 */
/* An entry is a key's hash and a 32-bit stamp. The hash 0 marks a free entry.
 *
 *  lru  The stamp is the time of the last access in units of 4 ms. It wraps after 198 days.
 *  lfu  The stamp is an 8-bit count of accesses, followed by the 24-bit value of a logical
 *       clock at the last access. The clock counts accesses: HALVING_TICKS ticks pass in
 *       HALVING_ACCESSES accesses per stored key. A count is halved for each multiple of
 *       HALVING_TICKS that the clock has passed, which is computed when the entry is read.
 *       Among keys with equal counts, the least recently used key is the coldest. */
#include "shard/evict/history.h"

#include <string.h>

#include "base/check.h"

enum {
    WAYS = 8,
    KEYS_PER_BUCKET = 64 / HISTORY_BYTES_PER_KEY,
    QUEUE_MAX = 32,
    BUCKETS_MIN = 16,
    BUCKETS_MAX = 1 << 28,
    SHRINK_STEP = 4096, /* Buckets that one history_advance() may remove. */
    LRU_TICK_NS = 4000000,
    LRU_TICKS_PER_S = 250,
    CLOCK_BITS = 24,
    CLOCK_MASK = (1 << CLOCK_BITS) - 1,
    HALVING_TICKS = 256,
    HALVING_ACCESSES = 16,
    /* A shard with few keys halves its counts as if it had this many. */
    HALVING_KEYS_MIN = 1024,
};

struct bucket {
    uint32_t hashes[WAYS], stamps[WAYS];
};

/* The buckets are stored in segments. Only the first segment can be smaller than this. */
enum { SEGMENT_BUCKETS = MEM_SLAB_BYTES / sizeof(struct bucket) };

struct history {
    struct mem *mem;
    enum history_kind kind;
    struct bucket **segments;
    uint32_t segments_cap;
    uint32_t capacity; /* The number of allocated buckets. */
    /* The number of buckets in use, and the number that the stored keys call for. */
    uint32_t n, wanted;
    uint32_t mask; /* The smallest 2^k - 1 that is at least n - 1. */
    struct instant now;
    uint32_t clock;
    uint32_t created; /* lru: the clock when the history was created. */
    /* lfu: the accesses per tick of the clock, and the accesses since the last tick. */
    uint64_t tick_accesses, accesses;
    uint64_t keys_max;
    uint32_t n_queued, queued[QUEUE_MAX];
};

static inline struct bucket *bucket_at(const struct history *h, uint32_t i)
{
    return &h->segments[i / SEGMENT_BUCKETS][i % SEGMENT_BUCKETS];
}

/* Returns the form in which a hash is stored, which is never 0. */
static uint32_t nonzero(uint32_t hash)
{
    return hash | UINT32_C(1) << 31;
}

static inline struct bucket *bucket_of(const struct history *h, uint32_t hash)
{
    const uint32_t i = hash & h->mask;

    return bucket_at(h, i < h->n ? i : i & h->mask >> 1);
}

/* Returns the index of the entry with this stored hash, or WAYS. The entries are compared
 * as vectors, because the CPU could not predict the branches of a loop. */
static inline uint32_t way_of(const struct bucket *b, uint32_t stored)
{
    typedef int32_t four __attribute__((vector_size(16)));
    four low, high;
    uint64_t halves[2];

    memcpy(&low, b->hashes, sizeof low);
    memcpy(&high, b->hashes + 4, sizeof high);
    /* At most one entry matches, so at most one lane is not 0. */
    const four found = ((low == (int32_t)stored) & (four){8, 7, 6, 5}) |
                       ((high == (int32_t)stored) & (four){4, 3, 2, 1});
    memcpy(halves, &found, sizeof halves);
    const uint64_t both = halves[0] | halves[1];
    return WAYS - (uint32_t)(both | both >> 32);
}

static uint32_t count_of(const struct history *h, uint32_t stamp)
{
    const uint32_t period = stamp & CLOCK_MASK & ~(uint32_t)(HALVING_TICKS - 1);
    const uint32_t halvings = ((h->clock - period) & CLOCK_MASK) / HALVING_TICKS;

    return halvings >= 8 ? 0 : stamp >> CLOCK_BITS >> halvings;
}

static uint32_t stamp_of_count(const struct history *h, uint64_t count)
{
    if (count > HISTORY_FREQUENCY_MAX) count = HISTORY_FREQUENCY_MAX;
    return (uint32_t)count << CLOCK_BITS | (h->clock & CLOCK_MASK);
}

static uint32_t coldness_at(const struct history *h, const struct bucket *b, uint32_t way)
{
    const uint32_t stamp = b->stamps[way];

    if (b->hashes[way] == 0) return UINT32_MAX;
    if (h->kind == HISTORY_LRU) return h->clock - stamp;
    return (HISTORY_FREQUENCY_MAX - count_of(h, stamp)) << CLOCK_BITS |
           ((h->clock - stamp) & CLOCK_MASK);
}

/* Returns the index of a free entry, or else of the coldest entry. */
static uint32_t coldest_way(const struct history *h, const struct bucket *b)
{
    uint32_t way = 0, coldest = 0;

    for (uint32_t i = 0; i < WAYS; i++) {
        const uint32_t coldness = coldness_at(h, b, i);
        way = coldness > coldest ? i : way;
        coldest = coldness > coldest ? coldness : coldest;
    }
    return way;
}

/* ---- the size of the table ---- */

static void add_capacity(struct history *h)
{
    const size_t size = sizeof(struct bucket);

    if (h->capacity < SEGMENT_BUCKETS) {
        const uint32_t more = 2 * h->capacity < SEGMENT_BUCKETS ? 2 * h->capacity : SEGMENT_BUCKETS;
        struct bucket *first = mem_alloc(h->mem, more * size);
        memcpy(first, h->segments[0], h->capacity * size);
        mem_free(h->mem, h->segments[0], h->capacity * size);
        h->segments[0] = first;
        h->capacity = more;
        return;
    }
    const uint32_t n = h->capacity / SEGMENT_BUCKETS;
    if (n == h->segments_cap) {
        h->segments = mem_resize(h->mem, h->segments, n * sizeof(struct bucket *),
                                 2 * (size_t)n * sizeof(struct bucket *));
        h->segments_cap = 2 * n;
    }
    h->segments[n] = mem_alloc(h->mem, MEM_SLAB_BYTES);
    h->capacity += SEGMENT_BUCKETS;
}

static void free_last_segment(struct history *h)
{
    h->capacity -= SEGMENT_BUCKETS;
    mem_free(h->mem, h->segments[h->capacity / SEGMENT_BUCKETS], MEM_SLAB_BYTES);
}

/* Adds a bucket, and moves the entries that now belong there. */
static void split(struct history *h)
{
    if (h->n == h->capacity) add_capacity(h);
    if (h->n > h->mask) h->mask = 2 * h->mask + 1;
    struct bucket *from = bucket_at(h, h->n & h->mask >> 1), *to = bucket_at(h, h->n);

    *to = *from;
    for (uint32_t i = 0; i < WAYS; i++)
        ((from->hashes[i] & h->mask) == h->n ? from : to)->hashes[i] = 0;
    h->n++;
}

/* Removes the last bucket, and keeps the hottest entries of that bucket and its sibling. */
static void merge(struct history *h)
{
    h->n--;
    const struct bucket *from = bucket_at(h, h->n);
    struct bucket *to = bucket_at(h, h->n & h->mask >> 1);

    for (uint32_t i = 0; i < WAYS; i++) {
        if (from->hashes[i] == 0) continue;
        const uint32_t way = coldest_way(h, to);
        if (coldness_at(h, from, i) >= coldness_at(h, to, way)) continue;
        to->hashes[way] = from->hashes[i];
        to->stamps[way] = from->stamps[i];
    }
    if (h->n - 1 <= h->mask >> 1) h->mask >>= 1;
    if (h->n + SEGMENT_BUCKETS <= h->capacity) free_last_segment(h);
}

struct history *history_new(struct mem *mem, enum history_kind kind, struct instant now)
{
    struct history *h = mem_alloc(mem, sizeof *h);

    *h = (struct history){
        .mem = mem,
        .kind = kind,
        .segments = mem_alloc(mem, sizeof(struct bucket *)),
        .segments_cap = 1,
        .capacity = BUCKETS_MIN,
        .n = BUCKETS_MIN,
        .mask = BUCKETS_MIN - 1,
        .keys_max = UINT64_MAX,
    };
    h->segments[0] = mem_alloc_zeroed(mem, BUCKETS_MIN * sizeof(struct bucket));
    (void)history_advance(h, 0, now);
    h->created = h->clock;
    return h;
}

void history_free(struct history *h)
{
    if (h == NULL) return;
    while (h->capacity > SEGMENT_BUCKETS)
        free_last_segment(h);
    mem_free(h->mem, h->segments[0], history_bytes(h));
    mem_free(h->mem, h->segments, h->segments_cap * sizeof(struct bucket *));
    mem_free(h->mem, h, sizeof *h);
}

enum history_kind history_kind(const struct history *h)
{
    return h->kind;
}

uint64_t history_bytes(const struct history *h)
{
    return h->capacity * sizeof(struct bucket);
}

void history_limit(struct history *h, uint64_t keys_max)
{
    h->keys_max = keys_max;
}

/* ---- entries ---- */

void history_prefetch(const struct history *h, uint32_t hash)
{
    mem_prefetch(bucket_of(h, hash));
}

/* Adds an entry for a key that has none, and returns the address of its stamp. Each new
 * entry may add a bucket, so a table that is too small grows faster than it fills. */
static NOT_INLINED uint32_t *insert(struct history *h, uint32_t hash)
{
    if (h->n < h->wanted) split(h);
    struct bucket *b = bucket_of(h, hash);
    const uint32_t way = coldest_way(h, b);

    b->hashes[way] = nonzero(hash);
    b->stamps[way] = 0;
    return &b->stamps[way];
}

static inline uint32_t *stamp_for(struct history *h, uint32_t hash)
{
    struct bucket *b = bucket_of(h, hash);
    const uint32_t way = way_of(b, nonzero(hash));

    return way < WAYS ? &b->stamps[way] : insert(h, hash);
}

static void count_access(struct history *h, uint32_t *stamp)
{
    *stamp = stamp_of_count(h, count_of(h, *stamp) + 1);
    if (++h->accesses < h->tick_accesses) return;
    h->accesses = 0;
    h->clock++;
}

static NOT_INLINED void drain_queue(struct history *h)
{
    for (uint32_t i = 0; i < h->n_queued; i++) {
        uint32_t *stamp = stamp_for(h, h->queued[i]);
        if (h->kind == HISTORY_LRU)
            *stamp = h->clock;
        else
            count_access(h, stamp);
    }
    h->n_queued = 0;
}

void history_record(struct history *h, uint32_t hash)
{
    if (UNLIKELY(h->n_queued == QUEUE_MAX)) drain_queue(h);
    history_prefetch(h, hash);
    h->queued[h->n_queued++] = hash;
}

bool history_advance(struct history *h, uint64_t keys, struct instant now)
{
    const uint64_t wanted = BUCKETS_MIN +
                            (keys < h->keys_max ? keys : h->keys_max) / KEYS_PER_BUCKET;
    uint32_t merged = 0;

    h->wanted = wanted < BUCKETS_MAX ? (uint32_t)wanted : BUCKETS_MAX;
    h->tick_accesses = (keys > HALVING_KEYS_MIN ? keys : HALVING_KEYS_MIN) /
                       (HALVING_TICKS / HALVING_ACCESSES);
    drain_queue(h);
    /* A clock that went back would make the newest stamps look like the oldest. */
    if (now.ns > h->now.ns) h->now = now;
    if (h->kind == HISTORY_LRU) h->clock = (uint32_t)(h->now.ns / LRU_TICK_NS);
    for (; h->n > 2 * h->wanted && merged < SHRINK_STEP; merged++)
        merge(h);
    return merged > 0;
}

void history_set(struct history *h, uint32_t hash, uint64_t value)
{
    /* The limit leaves half of the clock's range before the idle time wraps. */
    const uint64_t idle_max = INT32_MAX / LRU_TICKS_PER_S;
    const uint32_t idle = (uint32_t)(value < idle_max ? value : idle_max);

    *stamp_for(h, hash) = h->kind == HISTORY_LRU ? h->clock - idle * LRU_TICKS_PER_S
                                                 : stamp_of_count(h, value);
}

uint32_t history_coldness(const struct history *h, uint32_t hash)
{
    const struct bucket *b = bucket_of(h, hash);
    const uint32_t way = way_of(b, nonzero(hash));

    return way < WAYS ? coldness_at(h, b, way) : UINT32_MAX;
}

uint64_t history_get(const struct history *h, uint32_t hash)
{
    const struct bucket *b = bucket_of(h, hash);
    uint32_t way = way_of(b, nonzero(hash));

    if (h->kind == HISTORY_LFU) return way < WAYS ? count_of(h, b->stamps[way]) : 0;
    /* An unknown key was replaced as the coldest of its bucket, or was never recorded. */
    if (way == WAYS) way = coldest_way(h, b);
    const uint32_t stamp = b->hashes[way] != 0 ? b->stamps[way] : h->created;
    return (h->clock - stamp) / LRU_TICKS_PER_S;
}

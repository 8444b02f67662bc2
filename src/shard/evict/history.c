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
    BUCKET_ENTRIES = 8,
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
    uint32_t hashes[BUCKET_ENTRIES], stamps[BUCKET_ENTRIES];
};

/* The buckets are stored in segments. Only the first segment can be smaller than this. */
enum { SEGMENT_BUCKETS = MEM_SLAB_BYTES / sizeof(struct bucket) };

struct access_history {
    struct mem *mem;
    enum history_kind kind;
    struct bucket **segments;
    uint32_t segments_cap;
    uint32_t capacity; /* The number of allocated buckets. */
    /* The number of buckets in use, and the target number for the current key count. */
    uint32_t n_buckets, n_wanted;
    uint32_t mask; /* The smallest 2^k - 1 that is at least n_buckets - 1. */
    struct instant now;
    uint32_t clock;
    uint32_t created; /* lru: the clock when the history was created. */
    /* lfu: the accesses per tick of the clock, and the accesses since the last tick. */
    uint64_t tick_accesses, accesses;
    uint64_t keys_max;
    uint64_t n_inserted; /* The number of entries that were ever added. */
    /* The store has had keys that were never recorded, as after a restart or a snapshot. */
    bool has_unrecorded;
    uint32_t n_queued, queued[QUEUE_MAX];
};

static inline struct bucket *bucket_at(const struct access_history *h, uint32_t i)
{
    return &h->segments[i / SEGMENT_BUCKETS][i % SEGMENT_BUCKETS];
}

/* Returns the form in which a hash is stored, which is never 0. */
static uint32_t stored_hash(uint32_t hash)
{
    return hash | UINT32_C(1) << 31;
}

static inline struct bucket *bucket_of(const struct access_history *h, uint32_t hash)
{
    const uint32_t i = hash & h->mask;

    return bucket_at(h, i < h->n_buckets ? i : i & h->mask >> 1);
}

/* Returns the index of the entry with this stored hash, or BUCKET_ENTRIES. The entries are compared
 * as vectors, because the CPU could not predict the branches of a loop. */
static inline uint32_t find_in_bucket(const struct bucket *b, uint32_t stored)
{
    typedef int32_t int32x4 __attribute__((vector_size(16)));
    int32x4 low, high;
    uint64_t halves[2];

    memcpy(&low, b->hashes, sizeof low);
    memcpy(&high, b->hashes + 4, sizeof high);
    /* At most one entry matches, so at most one lane is not 0. */
    const int32x4 found = ((low == (int32_t)stored) & (int32x4){8, 7, 6, 5}) |
                          ((high == (int32_t)stored) & (int32x4){4, 3, 2, 1});
    memcpy(halves, &found, sizeof halves);
    const uint64_t both = halves[0] | halves[1];
    return BUCKET_ENTRIES - (uint32_t)(both | both >> 32);
}

static uint32_t decayed_count(const struct access_history *h, uint32_t stamp)
{
    const uint32_t period = stamp & CLOCK_MASK & ~(uint32_t)(HALVING_TICKS - 1);
    const uint32_t halvings = ((h->clock - period) & CLOCK_MASK) / HALVING_TICKS;

    return halvings >= 8 ? 0 : stamp >> CLOCK_BITS >> halvings;
}

static uint32_t stamp_of_count(const struct access_history *h, uint64_t count)
{
    if (count > HISTORY_FREQUENCY_MAX) count = HISTORY_FREQUENCY_MAX;
    return (uint32_t)count << CLOCK_BITS | (h->clock & CLOCK_MASK);
}

static uint32_t coldness_at(const struct access_history *h, const struct bucket *b, uint32_t index)
{
    const uint32_t stamp = b->stamps[index];

    if (b->hashes[index] == 0) return UINT32_MAX;
    if (h->kind == HISTORY_LRU) return h->clock - stamp;
    return (HISTORY_FREQUENCY_MAX - decayed_count(h, stamp)) << CLOCK_BITS |
           ((h->clock - stamp) & CLOCK_MASK);
}

/* Returns the index of a free entry, or else of the coldest entry. */
static uint32_t coldest_in_bucket(const struct access_history *h, const struct bucket *b)
{
    uint32_t index = 0, coldest = 0;

    for (uint32_t i = 0; i < BUCKET_ENTRIES; i++) {
        const uint32_t coldness = coldness_at(h, b, i);
        index = coldness > coldest ? i : index;
        coldest = coldness > coldest ? coldness : coldest;
    }
    return index;
}

/* ---- the size of the table ---- */

static void add_capacity(struct access_history *h)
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

static void free_last_segment(struct access_history *h)
{
    h->capacity -= SEGMENT_BUCKETS;
    mem_free(h->mem, h->segments[h->capacity / SEGMENT_BUCKETS], MEM_SLAB_BYTES);
}

/* Adds a bucket, and moves the entries that now belong there. */
static void split_bucket(struct access_history *h)
{
    if (h->n_buckets == h->capacity) add_capacity(h);
    if (h->n_buckets > h->mask) h->mask = 2 * h->mask + 1;
    struct bucket *from = bucket_at(h, h->n_buckets & h->mask >> 1),
                  *to = bucket_at(h, h->n_buckets);

    *to = *from;
    for (uint32_t i = 0; i < BUCKET_ENTRIES; i++)
        ((from->hashes[i] & h->mask) == h->n_buckets ? from : to)->hashes[i] = 0;
    h->n_buckets++;
}

/* Removes the last bucket, and keeps the hottest entries of that bucket and its sibling. */
static void merge_last_bucket(struct access_history *h)
{
    h->n_buckets--;
    const struct bucket *from = bucket_at(h, h->n_buckets);
    struct bucket *to = bucket_at(h, h->n_buckets & h->mask >> 1);

    for (uint32_t i = 0; i < BUCKET_ENTRIES; i++) {
        if (from->hashes[i] == 0) continue;
        const uint32_t index = coldest_in_bucket(h, to);
        if (coldness_at(h, from, i) >= coldness_at(h, to, index)) continue;
        to->hashes[index] = from->hashes[i];
        to->stamps[index] = from->stamps[i];
    }
    if (h->n_buckets - 1 <= h->mask >> 1) h->mask >>= 1;
    if (h->n_buckets + SEGMENT_BUCKETS <= h->capacity) free_last_segment(h);
}

struct access_history *history_new(struct mem *mem, enum history_kind kind, struct instant now)
{
    struct access_history *h = mem_alloc(mem, sizeof *h);

    *h = (struct access_history){
        .mem = mem,
        .kind = kind,
        .segments = mem_alloc(mem, sizeof(struct bucket *)),
        .segments_cap = 1,
        .capacity = BUCKETS_MIN,
        .n_buckets = BUCKETS_MIN,
        .mask = BUCKETS_MIN - 1,
        .keys_max = UINT64_MAX,
    };
    h->segments[0] = mem_alloc_zeroed(mem, BUCKETS_MIN * sizeof(struct bucket));
    (void)history_advance(h, 0, now);
    h->created = h->clock;
    return h;
}

void history_free(struct access_history *h)
{
    if (h == NULL) return;
    while (h->capacity > SEGMENT_BUCKETS)
        free_last_segment(h);
    mem_free(h->mem, h->segments[0], history_bytes(h));
    mem_free(h->mem, h->segments, h->segments_cap * sizeof(struct bucket *));
    mem_free(h->mem, h, sizeof *h);
}

enum history_kind history_kind(const struct access_history *h)
{
    return h->kind;
}

uint64_t history_bytes(const struct access_history *h)
{
    return h->capacity * sizeof(struct bucket);
}

void history_set_keys_max(struct access_history *h, uint64_t keys_max)
{
    h->keys_max = keys_max;
}

/* ---- entries ---- */

void history_prefetch(const struct access_history *h, uint32_t hash)
{
    mem_prefetch(bucket_of(h, hash));
}

/* Adds an entry for a key that has none, and returns the address of its stamp. Each new
 * entry may add a bucket, so a table that is too small grows faster than it fills. */
static NOT_INLINED uint32_t *insert_entry(struct access_history *h, uint32_t hash)
{
    if (h->n_buckets < h->n_wanted) split_bucket(h);
    struct bucket *b = bucket_of(h, hash);
    const uint32_t index = coldest_in_bucket(h, b);

    b->hashes[index] = stored_hash(hash);
    b->stamps[index] = 0;
    h->n_inserted++;
    return &b->stamps[index];
}

static inline uint32_t *find_or_insert_stamp(struct access_history *h, uint32_t hash)
{
    struct bucket *b = bucket_of(h, hash);
    const uint32_t index = find_in_bucket(b, stored_hash(hash));

    return index < BUCKET_ENTRIES ? &b->stamps[index] : insert_entry(h, hash);
}

static void count_access(struct access_history *h, uint32_t *stamp)
{
    *stamp = stamp_of_count(h, decayed_count(h, *stamp) + 1);
    if (++h->accesses < h->tick_accesses) return;
    h->accesses = 0;
    h->clock++;
}

static NOT_INLINED void drain_queue(struct access_history *h)
{
    for (uint32_t i = 0; i < h->n_queued; i++) {
        uint32_t *stamp = find_or_insert_stamp(h, h->queued[i]);
        if (h->kind == HISTORY_LRU)
            *stamp = h->clock;
        else
            count_access(h, stamp);
    }
    h->n_queued = 0;
}

void history_record_access(struct access_history *h, uint32_t hash)
{
    if (UNLIKELY(h->n_queued == QUEUE_MAX)) drain_queue(h);
    history_prefetch(h, hash);
    h->queued[h->n_queued++] = hash;
}

bool history_advance(struct access_history *h, uint64_t keys, struct instant now)
{
    const uint64_t wanted = BUCKETS_MIN +
                            (keys < h->keys_max ? keys : h->keys_max) / KEYS_PER_BUCKET;
    uint32_t merged = 0;

    h->n_wanted = wanted < BUCKETS_MAX ? (uint32_t)wanted : BUCKETS_MAX;
    h->tick_accesses = (keys > HALVING_KEYS_MIN ? keys : HALVING_KEYS_MIN) /
                       (HALVING_TICKS / HALVING_ACCESSES);
    drain_queue(h);
    h->has_unrecorded |= keys > h->n_inserted + h->n_inserted / 8 + QUEUE_MAX;
    /* A clock that went back would make the newest stamps look like the oldest. */
    if (now.ns > h->now.ns) h->now = now;
    if (h->kind == HISTORY_LRU) h->clock = (uint32_t)(h->now.ns / LRU_TICK_NS);
    for (; h->n_buckets > 2 * h->n_wanted && merged < SHRINK_STEP; merged++)
        merge_last_bucket(h);
    return merged > 0;
}

void history_set_idle_or_freq(struct access_history *h, uint32_t hash, uint64_t value)
{
    /* Cap the idle time at half of the clock's range, so that it does not wrap around soon. */
    const uint64_t idle_max = INT32_MAX / LRU_TICKS_PER_S;
    const uint32_t idle = (uint32_t)(value < idle_max ? value : idle_max);

    *find_or_insert_stamp(h, hash) = h->kind == HISTORY_LRU ? h->clock - idle * LRU_TICKS_PER_S
                                                            : stamp_of_count(h, value);
}

uint32_t history_coldness(const struct access_history *h, uint32_t hash)
{
    const struct bucket *b = bucket_of(h, hash);
    const uint32_t index = find_in_bucket(b, stored_hash(hash));

    return index < BUCKET_ENTRIES ? coldness_at(h, b, index) : UINT32_MAX;
}

uint32_t history_estimate_coldness(const struct access_history *h, uint32_t hash)
{
    const struct bucket *b = bucket_of(h, hash);
    const uint32_t index = find_in_bucket(b, stored_hash(hash));
    uint32_t n_used = 0, coldest = 0;

    if (index < BUCKET_ENTRIES) return coldness_at(h, b, index);
    for (uint32_t i = 0; i < BUCKET_ENTRIES; i++) {
        if (b->hashes[i] == 0) continue;
        n_used++;
        if (coldness_at(h, b, i) > coldest) coldest = coldness_at(h, b, i);
    }
    /* The key was probably dropped as the coldest of its bucket. */
    if (n_used == BUCKET_ENTRIES || (n_used > 0 && !h->has_unrecorded)) return coldest;
    return h->kind == HISTORY_LRU ? h->clock - h->created : UINT32_MAX;
}

uint64_t history_idle_ms_of(uint32_t coldness)
{
    return (uint64_t)coldness * (LRU_TICK_NS / NS_PER_MS);
}

uint64_t history_progress(const struct access_history *h)
{
    return (uint64_t)h->clock << 32 | (uint32_t)h->accesses;
}

struct history_use history_use_of(const struct access_history *h, uint32_t coldness)
{
    const uint32_t age = coldness & CLOCK_MASK;

    return (struct history_use){.count = HISTORY_FREQUENCY_MAX - (coldness >> CLOCK_BITS),
                                .progress = age == 0 ? history_progress(h)
                                            : age > h->clock
                                                ? 0
                                                : (uint64_t)(h->clock - age + 1) << 32};
}

uint64_t history_get_idle_or_freq(const struct access_history *h, uint32_t hash)
{
    const struct bucket *b = bucket_of(h, hash);
    uint32_t index = find_in_bucket(b, stored_hash(hash));

    if (h->kind == HISTORY_LFU)
        return index < BUCKET_ENTRIES ? decayed_count(h, b->stamps[index]) : 0;
    /* A key that is not in the table was dropped as the coldest of its bucket, or was never
     * recorded. Use the bucket's coldest entry as an estimate. */
    if (index == BUCKET_ENTRIES) index = coldest_in_bucket(h, b);
    const uint32_t stamp = b->hashes[index] != 0 ? b->stamps[index] : h->created;
    return (h->clock - stamp) / LRU_TICKS_PER_S;
}

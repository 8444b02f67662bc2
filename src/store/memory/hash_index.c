/* SPDX-License-Identifier: Apache-2.0 */
/* The hash index from a key to its newest committed version (node) in memory. hash_index.h
 * describes the structure. */
#include "store/memory/hash_index.h"

#include <string.h>
#ifdef __SSE2__
#include <emmintrin.h>
#endif

#include "base/check.h"

enum {
    BUCKET_ENTRIES = 8, /* A bucket fills one cache line. */
    /* The index adds a bucket when the buckets hold this many entries on average. */
    LOAD_FACTOR_MAX = 6,
    TAG_SHIFT = 48,
    TAG_BITS = 64 - TAG_SHIFT,
    /* Each entry stores 16 bits of its key's hash (the tag), starting at this bit. Once
     * there are more than 2^TAG_FIRST_BIT buckets, splitting a bucket can use the tags and
     * need not follow the entries' pointers to recompute the hashes. */
    TAG_FIRST_BIT = 16,
    /* Flag of a hash index entry that points to an overflow bucket instead of a key's
     * data. Pointers are aligned, so their low bit is free. */
    OVERFLOW_FLAG = 1,
    /* Buckets per huge page. All buckets from this number on are stored in huge pages, because a
     * lookup in a large index would otherwise spend most of its time on TLB misses. */
    BUCKETS_PER_PAGE = MEM_HUGE_PAGE_BYTES / (BUCKET_ENTRIES * sizeof(uint64_t)),
};
static_assert(sizeof(uintptr_t) == sizeof(uint64_t), "a pointer and a tag share 64 bits");

static const size_t BUCKET_BYTES = sizeof(uint64_t) * BUCKET_ENTRIES;

/* Turns a key's sort position into a well-distributed hash. The position cannot be used directly,
 * because its high bits are the hash slot. Only its low 48 bits are a hash, and for system items
 * even fewer. */
static uint64_t hash_position(uint64_t position)
{
    position *= UINT64_C(0x9E3779B97F4A7C15);
    return position ^ position >> 32;
}

static uint64_t tag_of_hash(uint64_t hash)
{
    return hash >> TAG_FIRST_BIT << TAG_SHIFT;
}

/* Packs a tag (16 bits of the hash) and a pointer into an entry. Pointers are never NULL,
 * so 0 means an empty entry. */
static uint64_t make_entry(uint64_t tag, const void *at)
{
    check((uintptr_t)at >> TAG_SHIFT == 0); /* User-space addresses fit into 48 bits. */
    return tag | (uintptr_t)at;
}

static void *entry_pointer(uint64_t entry)
{
    return (void *)(uintptr_t)(entry & ((UINT64_C(1) << TAG_SHIFT) - 1) & ~(uint64_t)OVERFLOW_FLAG);
}

struct node *hash_index_entry_node(const uint64_t *entry)
{
    return entry_pointer(*entry);
}

static uint64_t *overflow_bucket(const uint64_t *bucket)
{
    return (bucket[BUCKET_ENTRIES - 1] & OVERFLOW_FLAG) != 0
               ? entry_pointer(bucket[BUCKET_ENTRIES - 1])
               : NULL;
}

/* ---- buckets ---- */

/* Returns the first bucket of an array, aligned to a cache line. array_bytes() includes the padding
 * for this. */
static uint64_t *first_bucket(void *array)
{
    uint8_t *at = array;

    return (uint64_t *)(void *)(at + (-(uintptr_t)at & (BUCKET_BYTES - 1)));
}

/* Returns the number of the first bucket in an array. */
static uint64_t array_first_bucket_number(uint32_t array)
{
    return UINT64_C(1) << array >> 1;
}

static uint32_t array_of_bucket(uint64_t number)
{
    return number == 0 ? 0 : 64 - (uint32_t)__builtin_clzll(number);
}

/* Returns the address of the pointer to the huge page that holds bucket `number`. */
static uint64_t **huge_page_of_bucket(const struct hash_index *x, uint64_t number)
{
    const uint32_t array = array_of_bucket(number);

    return (uint64_t **)x->arrays[array] +
           (number - array_first_bucket_number(array)) / BUCKETS_PER_PAGE;
}

static uint64_t *bucket_at(const struct hash_index *x, uint64_t number)
{
    if (number >= BUCKETS_PER_PAGE)
        return *huge_page_of_bucket(x, number) + number % BUCKETS_PER_PAGE * BUCKET_ENTRIES;
    const uint32_t array = array_of_bucket(number);
    return first_bucket(x->arrays[array]) +
           (number - array_first_bucket_number(array)) * BUCKET_ENTRIES;
}

/* Returns the number of the bucket for a hash. As usual in linear hashing, the number is the hash's
 * low bits, with one bit fewer if that bucket does not exist yet. */
static uint64_t bucket_number_for_hash(const struct hash_index *x, uint64_t hash)
{
    const uint32_t bits = 64 - (uint32_t)__builtin_clzll(x->n_buckets);
    const uint64_t number = hash & ((UINT64_C(1) << bits) - 1);

    return number < x->n_buckets ? number : hash & ((UINT64_C(1) << (bits - 1)) - 1);
}

static uint64_t *bucket_for_hash(const struct hash_index *x, uint64_t hash)
{
    return bucket_at(x, bucket_number_for_hash(x, hash));
}

static size_t array_bytes(uint32_t array)
{
    const uint64_t n_buckets = array == 0 ? 1 : array_first_bucket_number(array);

    return n_buckets >= BUCKETS_PER_PAGE ? n_buckets / BUCKETS_PER_PAGE * sizeof(uint64_t *)
                                         : BUCKET_BYTES + n_buckets * BUCKET_BYTES;
}

static bool starts_huge_page(uint64_t number)
{
    return number > 0 && number % BUCKETS_PER_PAGE == 0;
}

static void free_overflow_buckets(struct hash_index *x, uint64_t *bucket)
{
    for (uint64_t *next, *at = overflow_bucket(bucket); at != NULL; at = next) {
        next = overflow_bucket(at);
        mem_free(x->mem, at, BUCKET_BYTES);
    }
}

uint64_t hash_index_free_buckets(struct hash_index *x, uint64_t n_max)
{
    for (; n_max > 0 && x->n_buckets > 0; n_max--) {
        free_overflow_buckets(x, bucket_at(x, --x->n_buckets));
        if (starts_huge_page(x->n_buckets))
            mem_free(x->mem, *huge_page_of_bucket(x, x->n_buckets), MEM_HUGE_PAGE_BYTES);
    }
    for (uint32_t i = 0; i < HASH_INDEX_ARRAYS; i++) {
        if (x->arrays[i] == NULL || array_first_bucket_number(i) < x->n_buckets) continue;
        mem_free(x->mem, x->arrays[i], array_bytes(i));
        x->arrays[i] = NULL;
    }
    x->n_entries = 0;
    return x->n_buckets * BUCKET_BYTES;
}

void hash_index_clear(struct hash_index *x)
{
    (void)hash_index_free_buckets(x, UINT64_MAX);
}

static void add_to_bucket(struct hash_index *x, uint64_t *bucket, uint64_t entry)
{
    check(bucket != NULL);
    for (uint64_t *at = bucket; at != NULL; at = overflow_bucket(at)) {
        bucket = at;
        for (uint32_t i = 0; i < BUCKET_ENTRIES; i++)
            if (bucket[i] == 0) {
                bucket[i] = entry;
                return;
            }
    }
    uint64_t *overflow = mem_alloc_zeroed(x->mem, BUCKET_BYTES);
    overflow[0] = bucket[BUCKET_ENTRIES - 1];
    overflow[1] = entry;
    bucket[BUCKET_ENTRIES - 1] = make_entry(0, overflow) | OVERFLOW_FLAG;
}

/* ---- growth ---- */

static void allocate_array(struct hash_index *x, uint32_t array)
{
    check(array < HASH_INDEX_ARRAYS);
    /* The array is not zeroed here. Each bucket is cleared when it is first used. */
    x->arrays[array] = mem_alloc(x->mem, array_bytes(array));
}

/* Returns true if an entry of a bucket that is being split moves to the new bucket. Bit
 * `bit` of the entry's hash decides. */
static bool moves_to_new_bucket(uint64_t entry, uint32_t bit)
{
    if (bit >= TAG_FIRST_BIT && bit < TAG_FIRST_BIT + TAG_BITS)
        return (entry >> (TAG_SHIFT + bit - TAG_FIRST_BIT) & 1) != 0;
    return (hash_position(hash_index_entry_node(&entry)->position) >> bit & 1) != 0;
}

/* Prefetches the nodes that moves_to_new_bucket() reads when `bucket` is split. */
static void prefetch_split(const uint64_t *bucket)
{
    for (uint32_t i = 0; i < BUCKET_ENTRIES; i++)
        if (bucket[i] != 0) mem_prefetch(entry_pointer(bucket[i]));
}

/* Adds one bucket by splitting an existing bucket. */
static void split_next_bucket(struct hash_index *x)
{
    const uint64_t number = x->n_buckets;
    const uint32_t bit = 63 - (uint32_t)__builtin_clzll(number);
    check(bit < HASH_INDEX_ARRAYS);

    if ((number & (number - 1)) == 0) allocate_array(x, bit + 1);
    if (starts_huge_page(number))
        *huge_page_of_bucket(x, number) = mem_alloc(x->mem, MEM_HUGE_PAGE_BYTES);
    x->n_buckets++;
    uint64_t *old_bucket = bucket_at(x, number - (UINT64_C(1) << bit));
    uint64_t *bucket = bucket_at(x, number);
    uint64_t entries[BUCKET_ENTRIES];

    memset(bucket, 0, BUCKET_BYTES);
    for (uint64_t *next, *from = old_bucket; from != NULL; from = next) {
        next = overflow_bucket(from);
        memcpy(entries, from, BUCKET_BYTES);
        if (from == old_bucket)
            memset(old_bucket, 0, BUCKET_BYTES);
        else
            mem_free(x->mem, from, BUCKET_BYTES);
        for (uint32_t i = 0; i < BUCKET_ENTRIES; i++)
            if (entries[i] != 0 && (entries[i] & OVERFLOW_FLAG) == 0)
                add_to_bucket(x, moves_to_new_bucket(entries[i], bit) ? bucket : old_bucket,
                              entries[i]);
    }
    const uint64_t next = number + 1 - (UINT64_C(1) << bit);
    if (bit < TAG_FIRST_BIT) prefetch_split(bucket_at(x, next));
    mem_prefetch(bucket_at(x, next) + BUCKET_ENTRIES);
}

/* ---- entries ---- */

/* Returns a bit mask of the entries in `bucket` whose stored hash bits equal `tag`. The loop has no
 * early exit, because the CPU could not predict that branch. */
static uint32_t match_tag(const uint64_t *bucket, uint64_t tag)
{
#ifdef __SSE2__
    __m128i pairs[BUCKET_ENTRIES / 2];

    for (size_t i = 0; i < BUCKET_ENTRIES / 2; i++)
        pairs[i] = _mm_srai_epi32(_mm_loadu_si128((const void *)(bucket + 2 * i)), TAG_BITS);
    /* Each pack instruction halves the width of an entry and keeps the tag in the high bits. */
    const __m128i low = _mm_srai_epi32(_mm_packs_epi32(pairs[0], pairs[1]), TAG_BITS);
    const __m128i high = _mm_srai_epi32(_mm_packs_epi32(pairs[2], pairs[3]), TAG_BITS);
    const __m128i equal = _mm_cmpeq_epi16(_mm_packs_epi32(low, high),
                                          _mm_set1_epi16((short)(tag >> TAG_SHIFT)));
    return (uint32_t)_mm_movemask_epi8(_mm_packs_epi16(equal, _mm_setzero_si128()));
#else
    uint32_t matches = 0;

    for (uint32_t i = 0; i < BUCKET_ENTRIES; i++)
        matches |= (uint32_t)((bucket[i] ^ tag) >> TAG_SHIFT == 0) << i;
    return matches;
#endif
}

uint64_t *hash_index_find(const struct hash_index *x, uint64_t position, struct bytes key)
{
    if (x->n_buckets == 0) return NULL;

    const bool is_page = key_position_kind((struct key_position){position}) == POSITION_PAGE;
    const uint64_t hash = hash_position(position);
    for (uint64_t *bucket = bucket_for_hash(x, hash); bucket != NULL;
         bucket = overflow_bucket(bucket))
        for (uint32_t matches = match_tag(bucket, tag_of_hash(hash)); matches != 0;
             matches &= matches - 1) {
            uint64_t *entry = &bucket[__builtin_ctz(matches)];
            if (*entry == 0 || (*entry & OVERFLOW_FLAG) != 0) continue;
            const struct node *n = hash_index_entry_node(entry);
            if (UNLIKELY(is_page)) node_prefetch_page(n);
            if (n->position == position && bytes_equal(node_key(n), key)) return entry;
        }
    return NULL;
}

void hash_index_replace(uint64_t *entry, struct node *n)
{
    *entry = make_entry(*entry >> TAG_SHIFT << TAG_SHIFT, n);
}

void hash_index_add(struct hash_index *x, struct node *n)
{
    if (x->n_buckets == 0) {
        allocate_array(x, 0);
        memset(bucket_at(x, 0), 0, BUCKET_BYTES);
        x->n_buckets = 1;
    }
    if (x->n_entries >= x->n_buckets * LOAD_FACTOR_MAX) split_next_bucket(x);

    const uint64_t hash = hash_position(n->position);
    add_to_bucket(x, bucket_for_hash(x, hash), make_entry(tag_of_hash(hash), n));
    x->n_entries++;
}

uint64_t *hash_index_find_node(const struct hash_index *x, const struct node *n)
{
    if (x->n_buckets == 0) return NULL;

    const uint64_t hash = hash_position(n->position);
    const uint64_t entry = make_entry(tag_of_hash(hash), n);
    for (uint64_t *bucket = bucket_for_hash(x, hash); bucket != NULL;
         bucket = overflow_bucket(bucket))
        for (uint32_t i = 0; i < BUCKET_ENTRIES; i++)
            if (bucket[i] == entry) return &bucket[i];
    return NULL;
}

void hash_index_remove(struct hash_index *x, uint64_t *entry)
{
    *entry = 0;
    x->n_entries--;
}

/* ---- prefetching ---- */

void hash_index_prefetch_bucket(const struct hash_index *x, uint64_t position)
{
    if (x->n_buckets > 0) mem_prefetch(bucket_for_hash(x, hash_position(position)));
}

/* Returns the first node in `bucket` whose entry has the hash bits `tag`, or NULL. */
static inline struct node *guess_node(const uint64_t *bucket, uint64_t tag)
{
    const uint32_t matches = match_tag(bucket, tag);

    if (matches == 0) return NULL;
    const uint64_t entry = bucket[__builtin_ctz(matches)];
    return (entry & OVERFLOW_FLAG) == 0 ? entry_pointer(entry) : NULL;
}

/* A prefetch holds up later instructions until its address is translated. The CPU translates
 * several addresses concurrently only if their prefetches follow each other closely, so each
 * step has its own short loop. */
void hash_index_guess_nodes(const struct hash_index *x, const uint64_t *positions, uint32_t n,
                            struct node **out)
{
    const uint64_t *buckets[HASH_INDEX_PREFETCH_MAX];
    uint8_t overflowed[HASH_INDEX_PREFETCH_MAX];
    uint32_t n_overflowed = 0;

    check(n <= HASH_INDEX_PREFETCH_MAX);
    if (x->n_buckets == 0) {
        for (uint32_t i = 0; i < n; i++)
            out[i] = NULL;
        return;
    }
    for (uint32_t i = 0; i < n; i++)
        buckets[i] = bucket_for_hash(x, hash_position(positions[i]));
    for (uint32_t i = 0; i < n; i++)
        mem_prefetch(buckets[i]);
    for (uint32_t i = 0; i < n; i++) {
        out[i] = guess_node(buckets[i], tag_of_hash(hash_position(positions[i])));
        if (out[i] != NULL) {
            mem_prefetch(out[i]);
        } else if ((buckets[i] = overflow_bucket(buckets[i])) != NULL) {
            /* An overflow bucket is not aligned, so it may span two cache lines. */
            mem_prefetch(buckets[i]);
            mem_prefetch(buckets[i] + BUCKET_ENTRIES - 1);
            overflowed[n_overflowed++] = (uint8_t)i;
        }
    }
    for (const uint8_t *i = overflowed; i < overflowed + n_overflowed; i++) {
        out[*i] = guess_node(buckets[*i], tag_of_hash(hash_position(positions[*i])));
        if (out[*i] != NULL) mem_prefetch(out[*i]);
    }
}

/* SPDX-License-Identifier: Apache-2.0 */
/* The hash index from a key to its newest committed version (node) in memory. index.h
 * describes the structure and defines "set" and "tag". */
#include "store/memory/index.h"

#include <string.h>
#ifdef __SSE2__
#include <emmintrin.h>
#endif

#include "base/check.h"

enum {
    WAYS = 8, /* Entries per hash bucket (set). A bucket fills one cache line. */
    /* The index adds a bucket when the buckets hold this many entries on average. */
    FULL_WAYS = 6,
    TAG_SHIFT = 48,
    TAG_BITS = 64 - TAG_SHIFT,
    /* Each entry stores 16 bits of its key's hash (the tag), starting at this bit. Once
     * there are more than 2^TAG_FROM buckets, splitting a bucket can use the tags and
     * need not follow the entries' pointers to recompute the hashes. */
    TAG_FROM = 16,
    /* Flag of a hash index entry that points to an overflow bucket instead of a key's
     * data. Pointers are aligned, so their low bit is free. */
    FURTHER = 1,
    /* The buckets from this number on are in huge pages of this many buckets each. A lookup
     * in a large index would otherwise spend most of its time on translating the address. */
    PAGE_SETS = MEM_HUGE / (WAYS * sizeof(uint64_t)),
};
static_assert(sizeof(uintptr_t) == sizeof(uint64_t), "a pointer and a tag share 64 bits");

static const size_t SET = sizeof(uint64_t) * WAYS;

/* Turns a key's sort position (place) into a well-distributed hash. The position cannot
 * be used directly, because its high bits are the hash slot. Only its low 48 bits are a
 * hash, and for internal records (system items) even fewer. */
static uint64_t mix(uint64_t place)
{
    place *= UINT64_C(0x9E3779B97F4A7C15);
    return place ^ place >> 32;
}

static uint64_t tag_of(uint64_t hash)
{
    return hash >> TAG_FROM << TAG_SHIFT;
}

/* Packs a tag (16 bits of the hash) and a pointer into an entry. Pointers are never NULL,
 * so 0 means an empty entry. */
static uint64_t entry_of(uint64_t tag, const void *at)
{
    check((uintptr_t)at >> TAG_SHIFT == 0); /* User-space addresses fit into 48 bits. */
    return tag | (uintptr_t)at;
}

static void *pointer_of(uint64_t entry)
{
    return (void *)(uintptr_t)(entry & ((UINT64_C(1) << TAG_SHIFT) - 1) & ~(uint64_t)FURTHER);
}

struct node *index_node(const uint64_t *entry)
{
    return pointer_of(*entry);
}

static uint64_t *further_of(const uint64_t *set)
{
    return (set[WAYS - 1] & FURTHER) != 0 ? pointer_of(set[WAYS - 1]) : NULL;
}

/* ---- sets ---- */

/* Returns the first hash bucket (set) of an array, aligned to a cache line. piece_size()
 * includes the padding for this. */
static uint64_t *first_set(void *piece)
{
    uint8_t *at = piece;

    return (uint64_t *)(void *)(at + (-(uintptr_t)at & (SET - 1)));
}

/* Returns the number of the first bucket in an array. */
static uint64_t piece_start(uint32_t piece)
{
    return UINT64_C(1) << piece >> 1;
}

static uint32_t piece_of(uint64_t number)
{
    return number == 0 ? 0 : 64 - (uint32_t)__builtin_clzll(number);
}

/* Returns the address of the pointer to the huge page that holds bucket `number`. */
static uint64_t **page_of(const struct index *x, uint64_t number)
{
    const uint32_t piece = piece_of(number);

    return (uint64_t **)x->piece[piece] + (number - piece_start(piece)) / PAGE_SETS;
}

static uint64_t *set_at(const struct index *x, uint64_t number)
{
    if (number >= PAGE_SETS) return *page_of(x, number) + number % PAGE_SETS * WAYS;
    const uint32_t piece = piece_of(number);
    return first_set(x->piece[piece]) + (number - piece_start(piece)) * WAYS;
}

/* Returns the number of the bucket (set) for a hash. As usual in linear hashing, the
 * number is the hash's low bits, with one bit fewer if that bucket does not exist yet. */
static uint64_t number_of(const struct index *x, uint64_t hash)
{
    const uint32_t bits = 64 - (uint32_t)__builtin_clzll(x->sets);
    const uint64_t number = hash & ((UINT64_C(1) << bits) - 1);

    return number < x->sets ? number : hash & ((UINT64_C(1) << (bits - 1)) - 1);
}

static uint64_t *set_of(const struct index *x, uint64_t hash)
{
    return set_at(x, number_of(x, hash));
}

static size_t piece_size(uint32_t piece)
{
    const uint64_t sets = piece == 0 ? 1 : piece_start(piece);

    return sets >= PAGE_SETS ? sets / PAGE_SETS * sizeof(uint64_t *) : SET + sets * SET;
}

static bool starts_page(uint64_t number)
{
    return number > 0 && number % PAGE_SETS == 0;
}

static void set_free(struct index *x, uint64_t *set)
{
    for (uint64_t *next, *at = further_of(set); at != NULL; at = next) {
        next = further_of(at);
        mem_free(x->mem, at, SET);
    }
}

uint64_t index_free_some(struct index *x, uint64_t most)
{
    for (; most > 0 && x->sets > 0; most--) {
        set_free(x, set_at(x, --x->sets));
        if (starts_page(x->sets)) mem_free(x->mem, *page_of(x, x->sets), MEM_HUGE);
    }
    for (uint32_t i = 0; i < INDEX_PIECES; i++) {
        if (x->piece[i] == NULL || piece_start(i) < x->sets) continue;
        mem_free(x->mem, x->piece[i], piece_size(i));
        x->piece[i] = NULL;
    }
    x->used = 0;
    return x->sets * SET;
}

void index_clear(struct index *x)
{
    (void)index_free_some(x, UINT64_MAX);
}

static void set_put(struct index *x, uint64_t *set, uint64_t entry)
{
    check(set != NULL);
    for (uint64_t *at = set; at != NULL; at = further_of(at)) {
        set = at;
        for (uint32_t i = 0; i < WAYS; i++)
            if (set[i] == 0) {
                set[i] = entry;
                return;
            }
    }
    uint64_t *further = mem_zero(x->mem, SET);
    further[0] = set[WAYS - 1];
    further[1] = entry;
    set[WAYS - 1] = entry_of(0, further) | FURTHER;
}

/* ---- growth ---- */

static void piece_new(struct index *x, uint32_t piece)
{
    check(piece < INDEX_PIECES);
    /* The array is not zeroed here. Each bucket is cleared when it is first used. */
    x->piece[piece] = mem_alloc(x->mem, piece_size(piece));
}

/* Returns true if an entry of a bucket that is being split moves to the new bucket. Bit
 * `bit` of the entry's hash decides. */
static bool goes(uint64_t entry, uint32_t bit)
{
    if (bit >= TAG_FROM && bit < TAG_FROM + TAG_BITS)
        return (entry >> (TAG_SHIFT + bit - TAG_FROM) & 1) != 0;
    return (mix(index_node(&entry)->place) >> bit & 1) != 0;
}

/* Prefetches the nodes that goes() reads when the bucket `set` is split. */
static void prefetch_split(const uint64_t *set)
{
    for (uint32_t i = 0; i < WAYS; i++)
        if (set[i] != 0) mem_prefetch(pointer_of(set[i]));
}

/* Adds one hash bucket (set) by splitting an existing bucket, `elder`. */
static void grow(struct index *x)
{
    const uint64_t number = x->sets;
    const uint32_t bit = 63 - (uint32_t)__builtin_clzll(number);
    check(bit < INDEX_PIECES);

    if ((number & (number - 1)) == 0) piece_new(x, bit + 1);
    if (starts_page(number)) *page_of(x, number) = mem_alloc(x->mem, MEM_HUGE);
    x->sets++;
    uint64_t *elder = set_at(x, number - (UINT64_C(1) << bit));
    uint64_t *set = set_at(x, number);
    uint64_t entries[WAYS];

    memset(set, 0, SET);
    for (uint64_t *next, *from = elder; from != NULL; from = next) {
        next = further_of(from);
        memcpy(entries, from, SET);
        if (from == elder)
            memset(elder, 0, SET);
        else
            mem_free(x->mem, from, SET);
        for (uint32_t i = 0; i < WAYS; i++)
            if (entries[i] != 0 && (entries[i] & FURTHER) == 0)
                set_put(x, goes(entries[i], bit) ? set : elder, entries[i]);
    }
    const uint64_t next = number + 1 - (UINT64_C(1) << bit);
    if (bit < TAG_FROM) prefetch_split(set_at(x, next));
    mem_prefetch(set_at(x, next) + WAYS);
}

/* ---- entries ---- */

/* Returns a bit mask of the entries in the bucket `set` whose stored hash bits equal
 * `tag`. The loop has no early exit, because the CPU could not predict that branch. */
static uint32_t ways_with(const uint64_t *set, uint64_t tag)
{
#ifdef __SSE2__
    __m128i pairs[WAYS / 2];

    for (size_t i = 0; i < WAYS / 2; i++)
        pairs[i] = _mm_srai_epi32(_mm_loadu_si128((const void *)(set + 2 * i)), TAG_BITS);
    /* Each round of packing halves the width of an entry, and keeps the tag on top. */
    const __m128i low = _mm_srai_epi32(_mm_packs_epi32(pairs[0], pairs[1]), TAG_BITS);
    const __m128i high = _mm_srai_epi32(_mm_packs_epi32(pairs[2], pairs[3]), TAG_BITS);
    const __m128i equal = _mm_cmpeq_epi16(_mm_packs_epi32(low, high),
                                          _mm_set1_epi16((short)(tag >> TAG_SHIFT)));
    return (uint32_t)_mm_movemask_epi8(_mm_packs_epi16(equal, _mm_setzero_si128()));
#else
    uint32_t ways = 0;

    for (uint32_t i = 0; i < WAYS; i++)
        ways |= (uint32_t)((set[i] ^ tag) >> TAG_SHIFT == 0) << i;
    return ways;
#endif
}

uint64_t *index_find(const struct index *x, uint64_t place, struct bytes key)
{
    if (x->sets == 0) return NULL;

    const bool is_page = key_place_kind((struct key_place){place}) == PLACE_PAGE;
    const uint64_t hash = mix(place);
    for (uint64_t *set = set_of(x, hash); set != NULL; set = further_of(set))
        for (uint32_t ways = ways_with(set, tag_of(hash)); ways != 0; ways &= ways - 1) {
            uint64_t *entry = &set[__builtin_ctz(ways)];
            if (*entry == 0 || (*entry & FURTHER) != 0) continue;
            const struct node *n = index_node(entry);
            if (UNLIKELY(is_page)) node_prefetch_page(n);
            if (n->place == place && bytes_equal(node_key(n), key)) return entry;
        }
    return NULL;
}

void index_replace(uint64_t *entry, struct node *n)
{
    *entry = entry_of(*entry >> TAG_SHIFT << TAG_SHIFT, n);
}

void index_add(struct index *x, struct node *n)
{
    if (x->sets == 0) {
        piece_new(x, 0);
        memset(set_at(x, 0), 0, SET);
        x->sets = 1;
    }
    if (x->used >= x->sets * FULL_WAYS) grow(x);

    const uint64_t hash = mix(n->place);
    set_put(x, set_of(x, hash), entry_of(tag_of(hash), n));
    x->used++;
}

uint64_t *index_entry(const struct index *x, const struct node *n)
{
    if (x->sets == 0) return NULL;

    const uint64_t hash = mix(n->place);
    const uint64_t entry = entry_of(tag_of(hash), n);
    for (uint64_t *set = set_of(x, hash); set != NULL; set = further_of(set))
        for (uint32_t i = 0; i < WAYS; i++)
            if (set[i] == entry) return &set[i];
    return NULL;
}

void index_remove(struct index *x, uint64_t *entry)
{
    *entry = 0;
    x->used--;
}

/* ---- prefetching ---- */

void index_prefetch(const struct index *x, uint64_t place)
{
    if (x->sets > 0) mem_prefetch(set_of(x, mix(place)));
}

/* Prefetches the key version (node) whose entry in the bucket `set` has the hash bits
 * `tag`, and returns NULL. If no entry matches, prefetches and returns the overflow
 * bucket, if there is one. */
static const uint64_t *expect_in(const uint64_t *set, uint64_t tag)
{
    const uint32_t ways = ways_with(set, tag);

    if (ways != 0) {
        /* Only 16 bits of the hash were compared, so the entry may point to another key's
         * data. That only wastes the prefetch. */
        node_prefetch(pointer_of(set[__builtin_ctz(ways)]));
        return NULL;
    }
    const uint64_t *further = further_of(set);
    if (further == NULL) return NULL;
    mem_prefetch(further);
    /* An overflow bucket is not aligned, so it may span two cache lines. */
    mem_prefetch(further + WAYS - 1);
    return further;
}

void index_prefetch_page(const struct index *x, uint64_t place)
{
    if (x->sets == 0) return;
    for (const uint64_t *set = set_of(x, mix(place)); set != NULL; set = further_of(set)) {
        const uint32_t ways = ways_with(set, tag_of(mix(place)));
        if (ways == 0) continue;
        if (set[__builtin_ctz(ways)] != 0) node_prefetch_page(pointer_of(set[__builtin_ctz(ways)]));
        return;
    }
}

/* A prefetch holds up later instructions until its address is translated. The CPU translates
 * several addresses concurrently only if their prefetches follow each other closely, so each
 * step has its own short loop. */
void index_prefetch_nodes(const struct index *x, const uint64_t *places, uint32_t n)
{
    const uint64_t *sets[INDEX_EXPECTED];

    check(n <= INDEX_EXPECTED);
    if (x->sets == 0) return;
    for (uint32_t i = 0; i < n; i++)
        sets[i] = set_of(x, mix(places[i]));
    for (uint32_t i = 0; i < n; i++)
        mem_prefetch(sets[i]);
    for (uint32_t i = 0; i < n; i++)
        sets[i] = expect_in(sets[i], tag_of(mix(places[i])));
    for (uint32_t i = 0; i < n; i++)
        if (sets[i] != NULL) (void)expect_in(sets[i], tag_of(mix(places[i])));
}

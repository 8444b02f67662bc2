/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the filter of data keys. See key_filter.h. */
#include "host/engine/key_filter.h"

#include <stdlib.h>

#include "base/hash.h"

enum {
    /* All bits of a key are in one word. A full filter has about 2 % false positives. */
    KEYS_PER_WORD = 6,
    BITS_PER_KEY = 5,
    BIT_NUMBER_BITS = 6,
    GROWTH_FACTOR = 8,
    WORDS_MIN = 1 << 19,
    WORDS_MAX = 1 << 23,
    /* A scan reads this many records, or this many bytes, in the time that one point lookup
     * takes. */
    RECORDS_PER_LOOKUP = 4,
    BYTES_PER_LOOKUP = 4096,
    LOOKUPS_MIN = 10000,
};

uint64_t key_filter_scan_cost(uint64_t records, uint64_t file_bytes)
{
    return LOOKUPS_MIN + records / RECORDS_PER_LOOKUP + file_bytes / BYTES_PER_LOOKUP;
}

struct key_filter *key_filter_new(uint64_t records, uint64_t bytes_max)
{
    const uint64_t needed = records / KEYS_PER_WORD + 1;
    uint64_t n = needed * GROWTH_FACTOR > WORDS_MIN ? needed * GROWTH_FACTOR : WORDS_MIN;

    if (n > WORDS_MAX) n = WORDS_MAX;
    if (n > bytes_max / sizeof(uint64_t)) n = bytes_max / sizeof(uint64_t);
    struct key_filter *f = n < needed ? NULL : calloc(1, sizeof *f + n * sizeof(uint64_t));
    if (f == NULL) return NULL;
    f->refs = 1;
    f->n_words = n;
    return f;
}

struct key_filter *key_filter_ref(struct key_filter *f)
{
    if (f != NULL) f->refs++;
    return f;
}

void key_filter_unref(struct key_filter *f)
{
    if (f != NULL && --f->refs == 0) free(f);
}

/* Returns the bit mask of `key` in the Bloom filter, and sets *word to the index of the word that
 * holds those bits. */
static uint64_t key_filter_bits(const struct key_filter *f, struct bytes key, size_t *word)
{
    uint64_t hash = hash64(key), bits = 0;

    *word = (size_t)((hash >> 32) * f->n_words >> 32);
    for (int i = 0; i < BITS_PER_KEY; i++, hash >>= BIT_NUMBER_BITS)
        bits |= UINT64_C(1) << hash % (1 << BIT_NUMBER_BITS);
    return bits;
}

void key_filter_add(struct key_filter *f, struct bytes key)
{
    size_t word;

    if (key.at[0] != 'D') return;
    const uint64_t bits = key_filter_bits(f, key, &word);
    (void)atomic_fetch_or_explicit(&f->words[word], bits, memory_order_relaxed);
}

bool key_filter_excludes(const struct key_filter *f, uint64_t serial, struct bytes key)
{
    const uint64_t first_serial = f != NULL ? f->first_serial : 0;
    size_t word;

    if (first_serial == 0 || serial < first_serial || key.at[0] != 'D') return false;
    const uint64_t bits = key_filter_bits(f, key, &word);
    return (atomic_load_explicit(&f->words[word], memory_order_relaxed) & bits) != bits;
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Keeps the results of the latest fetches. See fetch_results.h. */
#include "host/engine/fetch_results.h"

#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>

#include "base/hash.h"
#include "host/os/allocation.h"

enum {
    /* The results form a set-associative cache with SETS sets of SET_SLOTS slots each. */
    SETS = 1024,
    SET_SLOTS = 4,
    RECORD_BYTES_MAX = 2048,
    /* A bitmap records which keys were fetched. It is cleared after FETCHED_MAX fetches, so at most
     * 1 bit in 32 is set. */
    WORD_BITS = 64,
    FETCHED_WORDS = 8192,
    FETCHED_MAX = FETCHED_WORDS * WORD_BITS / 32,
    /* After this many consecutive cache misses, the cache is searched for only one key in
     * SAMPLE_DIVISOR. */
    MISSES_MAX = 4,
    SAMPLE_DIVISOR = 32,
};

struct fetch_result {
    uint64_t serial;
    size_t key_len, stored_len;
    uint8_t bytes[]; /* The key, followed by the stored value. */
};

struct result_slot {
    _Atomic uint64_t hash; /* A hint: the hash of the result's key, or 0 if the slot is free. */
    _Atomic(struct fetch_result *) result;
};

struct fetch_results {
    struct result_slot sets[SETS][SET_SLOTS];
    _Atomic uint64_t fetched[FETCHED_WORDS];
    atomic_uint n_fetched, n_misses;
};

struct fetch_results *fetch_results_new(void)
{
    return calloc_or_exit(1, sizeof(struct fetch_results));
}

void fetch_results_free(struct fetch_results *f)
{
    for (size_t set = 0; set < SETS; set++)
        for (size_t i = 0; i < SET_SLOTS; i++)
            free(f->sets[set][i].result);
    free(f);
}

static _Atomic uint64_t *fetched_bitmap_word(struct fetch_results *f, uint64_t hash)
{
    return &f->fetched[hash / WORD_BITS % FETCHED_WORDS];
}

static bool was_fetched(struct fetch_results *f, struct bytes key)
{
    const uint64_t hash = hash64(key);

    return (*fetched_bitmap_word(f, hash) >> hash % WORD_BITS & 1) != 0;
}

/* Returns the slot of `set` whose hint is `hash`, or NULL. */
static struct result_slot *find_slot(struct result_slot *set, uint64_t hash)
{
    for (size_t i = 0; i < SET_SLOTS; i++)
        if (set[i].hash == hash) return &set[i];
    return NULL;
}

void fetch_results_add(struct fetch_results *f, uint64_t serial, struct bytes key,
                       const struct bytes *stored)
{
    const uint64_t hash = hash64(key);

    if (++f->n_fetched % FETCHED_MAX == 0)
        for (size_t i = 0; i < FETCHED_WORDS; i++)
            atomic_store_explicit(&f->fetched[i], 0, memory_order_relaxed);
    *fetched_bitmap_word(f, hash) |= UINT64_C(1) << hash % WORD_BITS;
    if (stored == NULL || key.len + stored->len > RECORD_BYTES_MAX) return;
    struct fetch_result *r = malloc(sizeof *r + key.len + stored->len);
    if (r == NULL) return;
    *r = (struct fetch_result){serial, key.len, stored->len};
    memcpy(r->bytes, key.at, key.len);
    if (stored->len > 0) memcpy(r->bytes + key.len, stored->at, stored->len);
    struct result_slot *set = f->sets[hash % SETS], *slot = find_slot(set, hash);
    if (slot == NULL) slot = find_slot(set, 0);
    if (slot == NULL) slot = &set[hash / SETS % SET_SLOTS];
    free(atomic_exchange(&slot->result, r));
    slot->hash = hash;
}

bool fetch_results_take(struct fetch_results *f, uint64_t serial, struct bytes key,
                        struct held_records *held)
{
    const uint64_t hash = hash64(key);
    struct result_slot *entry = find_slot(f->sets[hash % SETS], hash);

    if (entry == NULL) return false;
    entry->hash = 0;
    struct fetch_result *r = atomic_exchange(&entry->result, NULL);
    const bool is_valid = r != NULL && r->serial == serial &&
                          bytes_equal((struct bytes){r->bytes, r->key_len}, key);

    if (is_valid)
        (void)held_records_add(held, key, (struct bytes){r->bytes + key.len, r->stored_len});
    free(r);
    return is_valid;
}

bool fetch_results_should_search(struct fetch_results *f, struct bytes key)
{
    return f->n_misses < MISSES_MAX || was_fetched(f, key) || ++f->n_misses % SAMPLE_DIVISOR == 0;
}

void fetch_results_record_search(struct fetch_results *f, struct bytes key, bool is_hit)
{
    if (!was_fetched(f, key)) f->n_misses = is_hit ? 0 : f->n_misses + 1;
}

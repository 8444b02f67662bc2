/* SPDX-License-Identifier: Apache-2.0 */
/* Keeps the results of the latest fetches. See fetch_results.h. */
#include "host/engine/fetch_results.h"

#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>

#include "base/hash.h"
#include "host/os/allocation.h"

enum {
    RESULTS = 4096,
    RECORD_BYTES_MAX = 2048,
    /* The fetched keys are a set of bits, which is cleared when an eighth of them may be set. */
    WORD_BITS = 64,
    FETCHED_WORDS = 8192,
    FETCHED_MAX = FETCHED_WORDS * WORD_BITS / 8,
    /* After this many misses in a row, only one key in SAMPLE_PART is searched for. */
    MISSES_MAX = 4,
    SAMPLE_PART = 32,
};

struct result {
    uint64_t serial;
    size_t key_len, stored_len;
    uint8_t bytes[]; /* The key, followed by the stored value. */
};

struct fetch_results {
    _Atomic(struct result *) slots[RESULTS];
    _Atomic uint64_t fetched[FETCHED_WORDS];
    atomic_uint n_fetched, n_misses;
};

struct fetch_results *fetch_results_new(void)
{
    struct fetch_results *f = calloc(1, sizeof *f);

    exit_unless_allocated(f);
    return f;
}

void fetch_results_free(struct fetch_results *f)
{
    for (size_t i = 0; i < RESULTS; i++)
        free(f->slots[i]);
    free(f);
}

static _Atomic uint64_t *word_of(struct fetch_results *f, uint64_t hash)
{
    return &f->fetched[hash / WORD_BITS % FETCHED_WORDS];
}

static bool was_fetched(struct fetch_results *f, struct bytes key)
{
    const uint64_t hash = hash64(key);

    return (*word_of(f, hash) >> hash % WORD_BITS & 1) != 0;
}

void fetch_results_add(struct fetch_results *f, uint64_t serial, struct bytes key,
                       const struct bytes *stored)
{
    const uint64_t hash = hash64(key);

    if (++f->n_fetched % FETCHED_MAX == 0)
        for (size_t i = 0; i < FETCHED_WORDS; i++)
            atomic_store_explicit(&f->fetched[i], 0, memory_order_relaxed);
    *word_of(f, hash) |= UINT64_C(1) << hash % WORD_BITS;
    if (stored == NULL || key.len + stored->len > RECORD_BYTES_MAX) return;
    struct result *r = malloc(sizeof *r + key.len + stored->len);
    if (r == NULL) return;
    *r = (struct result){serial, key.len, stored->len};
    memcpy(r->bytes, key.at, key.len);
    if (stored->len > 0) memcpy(r->bytes + key.len, stored->at, stored->len);
    free(atomic_exchange(&f->slots[hash % RESULTS], r));
}

bool fetch_results_take(struct fetch_results *f, uint64_t serial, struct bytes key,
                        struct held_records *held)
{
    _Atomic(struct result *) *slot = &f->slots[hash64(key) % RESULTS];
    struct result *r = was_fetched(f, key) ? atomic_exchange(slot, NULL) : NULL;
    const bool is_valid = r != NULL && r->serial == serial &&
                          bytes_equal((struct bytes){r->bytes, r->key_len}, key);

    if (is_valid)
        (void)held_records_add(held, key,
                               (struct bytes){r->bytes + key.len, r->stored_len});
    free(r);
    return is_valid;
}

bool fetch_results_expect_hit(struct fetch_results *f, struct bytes key)
{
    return f->n_misses < MISSES_MAX || was_fetched(f, key) ||
           ++f->n_misses % SAMPLE_PART == 0;
}

void fetch_results_note_search(struct fetch_results *f, struct bytes key, bool is_hit)
{
    if (!was_fetched(f, key)) f->n_misses = is_hit ? 0 : f->n_misses + 1;
}

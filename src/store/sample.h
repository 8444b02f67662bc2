/* SPDX-License-Identifier: Apache-2.0 */
/* Lists the sort positions of adjacent committed keys without reading the keys. Each key in memory
 * that store_scan() reads costs a cache miss, although most eviction policies rank a key by its
 * position alone.
 *
 * The result is approximate: of several keys with the same position, at most one is listed. */
#pragma once

#include "store/scan.h"

/* A reference to a key, valid until the store's next lookup or change. */
struct key_ref {
    struct key_position position;
    /* The key's memtable and its number there. If `memtable` is NULL, the key has been
     * copied, and `number` is the offset of the copy in key_sample.copies. */
    const struct memtable *memtable;
    uint32_t number, len;
};

struct key_sample {
    struct key_ref *refs;
    uint32_t n, n_max; /* The number of keys in `refs`, and the sample size. */
    struct buf copies;
};

/* Works like store_scan() with `omits_staged`, but adds the keys to `sample` instead of
 * calling scan->visit(). */
bool store_sample_keys(struct store *s, struct store_scan *scan, struct key_sample *sample);
/* Adds a copy of a key to the sample. */
void key_sample_add(struct key_sample *sample, struct key_position position, struct bytes key);
/* Starts to load key number `i` into the CPU cache. */
void key_sample_prefetch(const struct key_sample *sample, uint32_t i);
/* Returns key number `i`. For a corrupt record, the result may not be a stored key. */
struct bytes key_sample_key(const struct key_sample *sample, uint32_t i);

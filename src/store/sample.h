/* SPDX-License-Identifier: Apache-2.0 */
/* Lists the places of adjacent committed keys without reading the keys. Each key in memory
 * that store_scan() reads costs a cache miss, although most eviction policies rank a key by
 * its place alone.
 *
 * The result is approximate: of several keys with the same place, at most one is listed. */
#pragma once

#include "store/scan.h"

/* Refers to a key until the next lookup or change. */
struct key_ref {
    struct key_place place;
    /* The key's memtable and its number there, or NULL if the key is only on disk. */
    const struct memtable *memtable;
    uint32_t number;
    struct bytes suffix, record; /* The key and the record in the storage engine. */
};

/* Works like store_scan() with `omits_staged`, but appends the keys to `refs` instead of
 * calling scan->visit(). Increases *n to at most `most`. */
bool store_sample(struct store *s, struct store_scan *scan, struct key_ref *refs,
                  uint32_t *n, uint32_t most);
/* Starts to load the key into the CPU cache. */
void key_ref_prefetch(const struct key_ref *ref);
/* Returns the key. For a corrupt record, the result may be another key or no stored key. */
struct bytes key_ref_key(const struct key_ref *ref);

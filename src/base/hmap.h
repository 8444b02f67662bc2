/* SPDX-License-Identifier: Apache-2.0 */
/* A hash map from 64-bit keys (ids or hashes) to non-NULL pointers. The map uses open
 * addressing, linear probing and backward-shift deletion, and doubles when 3/4 full.
 *
 * The iteration order depends only on the keys and the order of changes, never on memory
 * addresses, so simulator runs are repeatable. */
#pragma once

#include <stdint.h>

#include "base/mem.h"

struct hmap_cell {
    uint64_t key;
    void *value; /* NULL if the cell is free. */
};

struct hmap {
    struct hmap_cell *cells;
    /* Number of entries and of cells. `cap` is 0 or a power of two. */
    uint64_t count, cap;
    struct mem *mem;
};

/* Returns an empty map. */
struct hmap hmap_new(struct mem *mem);
/* Frees the map's cells, but not the values. The map is then empty. */
void hmap_free(struct hmap *map);
/* Returns the value for `key`, or NULL if the key is absent. */
void *hmap_find(const struct hmap *map, uint64_t key);
/* Sets the value for `key`. Returns the previous value, or NULL if the key was absent. */
void *hmap_put(struct hmap *map, uint64_t key, void *value);
/* Removes `key`. Returns the removed value, or NULL if the key was absent. */
void *hmap_remove(struct hmap *map, uint64_t key);
/* Gets the next entry of an iteration, or returns false at the end. Start with `*at` set
 * to 0, and do not change the map during the iteration. */
bool hmap_next(const struct hmap *map, uint64_t *at, uint64_t *key, void **value);
/* Works like hmap_next(), but returns the next value, or NULL at the end. */
void *hmap_next_value(const struct hmap *map, uint64_t *at);

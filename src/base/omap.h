/* SPDX-License-Identifier: Apache-2.0 */
/* An ordered map from 64-bit keys to pointers, implemented as a B+tree with linked leaves. Each key
 * has one pointer. A caller that needs several values per key, such as for colliding hashes, must
 * chain them.
 *
 *      *omap_find_or_insert(map, hash) = node;
 *      struct omap_iter iter = omap_iter_from(map, 0);
 *      while (omap_iter_next(&iter, &hash, &value)) ...
 *
 * Lookup, insertion and removal take O(log n). With a million keys, they visit four or five nodes
 * of 512 bytes, of which the top two or three stay in the CPU cache.
 *
 * There are two ways to iterate. Calling omap_seek() with the last key + 1 works even if the map
 * changes between calls. A struct omap_iter takes O(1) per step, but is valid only until the map
 * changes.
 *
 * The map owns its nodes, but not the values. */
#pragma once

#include <stdint.h>

#include "base/mem.h"

struct omap;

/* Returns a new, empty map that allocates from `mem`. */
struct omap *omap_new(struct mem *mem);
/* Frees the map, but not the values. */
void omap_free(struct omap *map);
/* Returns the number of keys. */
uint64_t omap_count(const struct omap *map);

/* Returns the value for `key`, or NULL if the key is absent. */
void *omap_find(const struct omap *map, uint64_t key);
/* Returns the address of the value for `key`. If the key is absent, inserts the key with
 * a NULL value, which the caller must replace with a non-NULL pointer. The address is
 * valid until the map changes. */
void **omap_find_or_insert(struct omap *map, uint64_t key);
/* Removes `key`. Returns the removed value, or NULL if the key was absent. */
void *omap_remove(struct omap *map, uint64_t key);
/* Gets the first entry whose key is at least `from`. Returns false if there is none. */
bool omap_seek(const struct omap *map, uint64_t from, uint64_t *key, void **value);

struct omap_iter {
    const void *leaf;
    uint32_t at;
};
/* Returns an iterator that starts at the first key that is at least `from`. */
struct omap_iter omap_iter_from(const struct omap *map, uint64_t from);
/* Gets the iterator's next entry in key order. Returns false at the end. */
bool omap_iter_next(struct omap_iter *iter, uint64_t *key, void **value);

/* Aborts unless all invariants of the tree hold (key order, node fill, leaf links). Meant
 * for tests and slow checks. */
void omap_verify(const struct omap *map);

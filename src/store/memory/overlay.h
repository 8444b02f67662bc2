/* SPDX-License-Identifier: Apache-2.0 */
/* The overlay maps each key to its latest uncommitted (staged) version, which is a struct node. It
 * is private to src/store.
 *
 * Nodes with the same sort position form a linked list (chain), sorted by key. A hash map finds the
 * chains. An ordered map of the chains is built when an iteration needs it, and is maintained only
 * while iterations continue. A large overlay has only the ordered map, which never has to be
 * rebuilt in one piece. */
#pragma once

#include "base/hmap.h"
#include "store/memory/node.h"

struct overlay {
    /* Maps a sort position to the list of staged nodes that have this position. */
    struct hmap chains;
    /* The same mapping as `chains`, but sorted, or NULL if no recent iteration needed
     * it. */
    struct omap *order;
    /* Number of key versions added since the last overlay_iter_from(). If this grows large,
     * the sorted map `order` is dropped. */
    uint64_t n_puts_since_iter;
    bool is_large; /* `chains` is empty, and `order` is not NULL. */
};

/* Returns an empty overlay (map of uncommitted changes). */
struct overlay overlay_new(struct mem *mem);
/* Removes all uncommitted key versions from the map and frees the map's own memory. */
void overlay_clear(struct overlay *o);
/* Removes all uncommitted key versions from the map, as FLUSHALL requires. System items
 * (internal records such as locks) remain. */
void overlay_wipe(struct overlay *o);

/* Returns the number of sort positions that have an uncommitted version. */
uint64_t overlay_count(const struct overlay *o);
/* Returns the key's latest uncommitted version (node), or NULL. */
struct node *overlay_find(const struct overlay *o, uint64_t position, struct bytes key);
/* Adds the uncommitted key version `n`. Returns the same key's previous uncommitted
 * version, which `n` replaces, or NULL. */
struct node *overlay_put(struct overlay *o, struct node *n);
/* Removes the uncommitted key version `n` from the map. Does nothing if a newer version
 * has replaced `n`. */
void overlay_remove(struct overlay *o, const struct node *n);
/* Starts an iteration at the sort position `from`. For each position, the iterator yields
 * the first uncommitted key version; those of other keys with that position are linked by
 * `next`. The iterator is valid until the overlay changes. */
struct omap_iter overlay_iter_from(struct overlay *o, uint64_t from);

/* Checks the consistency of the map of uncommitted changes, and returns the number of key
 * versions in it. */
uint64_t overlay_verify(const struct overlay *o);

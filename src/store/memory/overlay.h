/* SPDX-License-Identifier: Apache-2.0 */
/* The overlay maps each key to its latest staged (uncommitted) node. It is private to
 * src/store.
 *
 * Nodes with the same place form a chain, linked by `next` and sorted by key suffix. A
 * hash map finds the chains. An ordered map of the chains is built when a walk needs it,
 * and is maintained only while walks continue. */
#pragma once

#include "base/hmap.h"
#include "store/memory/node.h"

struct overlay {
    /* Maps a sort position (place) to the list of staged nodes that have this
     * position. */
    struct hmap chains;
    /* The same mapping as `chains`, but sorted, or NULL if no recent iteration needed
     * it. */
    struct omap *order;
    uint64_t unwalked; /* Number of nodes added since the last overlay_walk(). */
};

/* Returns an empty overlay. */
struct overlay overlay_new(struct mem *mem);
/* Removes all nodes and frees the overlay's memory. */
void overlay_clear(struct overlay *o);
/* Removes all nodes except system items. */
void overlay_wipe(struct overlay *o);

/* Returns the key's latest staged node, or NULL. */
struct node *overlay_find(const struct overlay *o, uint64_t place, struct bytes key);
/* Adds a node. Returns the node of the same key that `n` replaces, or NULL. */
struct node *overlay_put(struct overlay *o, struct node *n);
/* Removes `n`. Does nothing if another node has replaced `n`. */
void overlay_remove(struct overlay *o, const struct node *n);
/* Starts an iteration at the sort position `from`. For each position, the iterator yields
 * the first staged node; further nodes with that position are linked by `next`. The
 * iterator is valid until the overlay changes. */
struct omap_walk overlay_walk(struct overlay *o, uint64_t from);

/* Checks the overlay's consistency and returns the number of nodes. */
uint64_t overlay_verify(const struct overlay *o);

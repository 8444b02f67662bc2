/* SPDX-License-Identifier: Apache-2.0 */
/* overlay - of each key the node that was staged last.  Private to this folder.
 *
 * The nodes of one place are a chain by `next`, in the order of their suffixes.  A hash finds the chains.  Their order
 * is made when a walk asks for it, and kept up for as long as walks go on.
 */
#pragma once

#include "base/hmap.h"
#include "store/memory/node.h"

struct overlay {
    struct hmap chains; /* by place */
    struct omap *order; /* the same; or NULL */
    uint64_t unwalked;  /* nodes that were put since the last walk */
};

struct overlay overlay_new(struct mem *mem);
void overlay_clear(struct overlay *o); /* it holds no memory then */
void overlay_wipe(struct overlay *o);  /* system items stay */

struct node *overlay_find(const struct overlay *o, uint64_t place, struct bytes key);
/* Returns the node of the same key that it hides, or NULL. */
struct node *overlay_put(struct overlay *o, struct node *n);
/* Nothing happens if another has its place. */
void overlay_remove(struct overlay *o, const struct node *n);
/* Its values are the first nodes of chains.  Good until the next change. */
struct omap_walk overlay_walk(struct overlay *o, uint64_t from);

uint64_t overlay_verify(const struct overlay *o); /* returns how many nodes it has */

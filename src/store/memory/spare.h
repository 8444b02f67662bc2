/* SPDX-License-Identifier: Apache-2.0 */
/* Free lists of dead nodes ("spares"), whose memory is reused for new nodes of the same
 * size. Keys that are overwritten repeatedly then need neither more memory nor
 * compaction.
 *
 *      spares_put(&spares, dead);          a checkpoint may still read the node
 *      spares_release(&spares);            no checkpoint reads any listed node
 *      node = spares_take(&spares, size);
 *
 * There are SPARE_KINDS lists, chosen by node size, with at most SPARES_MAX nodes each.
 * Compaction (read_cache.c) reclaims the dead nodes that are not listed. The nodes still
 * belong to their arena, so call spares_forget() before freeing any part of that
 * arena. */
#pragma once

#include "store/memory/node.h"

enum { SPARE_KINDS = 16, SPARES_MAX = 1 << 20 };

struct spares {
    struct mem *mem;
    /* An array of SPARE_KINDS lists, or NULL if no node is listed. */
    struct spares_of {
        /* The listed nodes. The first `free` of them can be reused now. */
        struct node **at;
        uint32_t n, free, cap;
    } * of;
};

/* Adds a replaced (dead) node to a free list. The node cannot be reused before the next
 * spares_release(). */
void spares_put(struct spares *s, struct node *dead);
/* Makes all nodes in the free lists available to spares_take(). */
void spares_release(struct spares *s);
/* Returns a reusable node of exactly `size` bytes, or NULL. */
struct node *spares_take(struct spares *s, size_t size);
/* Empties and frees the lists, but not the nodes. */
void spares_forget(struct spares *s);

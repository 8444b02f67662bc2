/* SPDX-License-Identifier: Apache-2.0 */
/* Free lists of dead nodes ("spares"). A dead node is an in-memory key version that a
 * newer version has replaced. Its memory is reused for a new node of the same size. Keys
 * that are overwritten repeatedly then need neither more memory nor compaction.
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
    /* An array of SPARE_KINDS free lists, chosen by allocation size, or NULL if nothing
     * is listed. */
    struct spares_of {
        /* The replaced key versions in this free list. The first `free` of them can be
         * reused now; a checkpoint may still read the others. */
        struct node **at;
        uint32_t n, free, cap;
    } * of;
};

/* Adds a replaced key version to a free list. Its memory cannot be reused before the next
 * spares_release(). */
void spares_put(struct spares *s, struct node *dead);
/* Makes everything in the free lists available to spares_take(). Call this when no
 * checkpoint can still read the listed key versions. */
void spares_release(struct spares *s);
/* Removes an allocation of exactly `size` bytes from the free lists and returns it for
 * reuse, or returns NULL. */
struct node *spares_take(struct spares *s, size_t size);
/* Empties and frees the free lists, but not the memory that they point to. */
void spares_forget(struct spares *s);

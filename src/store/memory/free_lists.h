/* SPDX-License-Identifier: Apache-2.0 */
/* Free lists of dead nodes. A dead node is an in-memory key version that a newer version has
 * replaced. Its memory is reused for a new node of the same size. Keys that are overwritten
 * repeatedly then need neither more memory nor compaction.
 *
 *     free_lists_add(&lists, dead, false);    a checkpoint may still read the node
 *     free_lists_allow_reuse(&lists);         no checkpoint reads any listed node
 *     node = free_lists_pop(&lists, size);
 *
 * There are FREE_LIST_COUNT lists, chosen by node size, with at most FREE_LIST_NODES_MAX nodes
 * each. Compaction (read_cache.c) reclaims the dead nodes that are not listed. The nodes still
 * belong to their arena, so call free_lists_clear() before freeing any part of that arena. */
#pragma once

#include "store/memory/node.h"

enum { FREE_LIST_COUNT = 16, FREE_LIST_NODES_MAX = 1 << 20 };

struct node_free_lists {
    struct mem *mem;
    /* An array of FREE_LIST_COUNT free lists, chosen by allocation size, or NULL if nothing
     * is listed. */
    struct node_free_list {
        /* The replaced key versions in this free list. The first `n_reusable` of them can be
         * reused now; a checkpoint may still read the others. */
        struct node **at;
        uint32_t n, n_reusable, cap;
    } *lists;
};

/* Adds a replaced key version to a free list. Its memory cannot be reused before the next
 * free_lists_allow_reuse(), unless `allows_reuse` says that no checkpoint is in progress. */
void free_lists_add(struct node_free_lists *s, struct node *dead, bool allows_reuse);
/* Makes everything in the free lists available to free_lists_pop(). Call this when no
 * checkpoint can still read the listed key versions. */
void free_lists_allow_reuse(struct node_free_lists *s);
/* Removes an allocation of exactly `size` bytes from the free lists and returns it for
 * reuse, or returns NULL. */
struct node *free_lists_pop(struct node_free_lists *s, size_t size);
/* Empties and frees the free lists, but not the memory that they point to. */
void free_lists_clear(struct node_free_lists *s);

/* SPDX-License-Identifier: Apache-2.0 */
/* Iterates over a collection in the order in which Redis returns its elements.
 *
 * A small hash is in insertion order (hash_order.h). A small set of integers is in
 * numeric order; that order follows from the members, so it is not stored. The walk reads
 * such a collection completely when it begins. Any other collection is walked in the
 * order of its tree.
 *
 *     ordered_walk_begin(&w, &collection, type, 0);
 *     while (ordered_walk_next(&w, &element)) ...
 *     ordered_walk_end(&w);
 *
 * An element is valid until the next call on the walk or the next change of the
 * collection. */
#pragma once

#include "data/collection/collection.h"

/* Integer sets up to this size are returned sorted. This is Redis' default for
 * set-max-intset-entries. */
enum { INTSET_MEMBERS_MAX = 512 };

struct ordered_walk {
    /* The iterator over the collection's tree. The fields of a small hash are read and
     * sorted when the iteration begins. This iterator then stands after the fields, and
     * returns the tree's remaining elements, which are the field TTLs. */
    struct tree_iter tree;
    struct walked_element *sorted;
    /* A small hash or integer set is read into the array `sorted` when the iteration
     * begins. `n_sorted` is the length of that array, and `next` is the index of the next
     * element to return. `n_sorted` is 0 if the elements come directly from the
     * collection's tree. */
    uint32_t n_sorted, next;
    struct buf keys;
};

/* Starts iterating over a collection, skipping the first `skip` elements. If `type` is
 * ITEM_NONE, the elements come in tree order instead of Redis' order. */
void ordered_walk_begin(struct ordered_walk *w, const struct collection *c, enum item_type type,
                        uint64_t skip);
/* Reads the next element. Returns false at the end of the tree. */
bool ordered_walk_next(struct ordered_walk *w, struct tree_element *out);
/* Frees the memory of a walk. */
void ordered_walk_end(struct ordered_walk *w);

/* Sorts `n` set members numerically. `blobs` holds the tree key and the empty value of each member.
 * Returns false and leaves `out` undefined if there are too many or if one is not an integer. */
bool sort_integer_members(struct bytes blobs, uint64_t n, int64_t out[INTSET_MEMBERS_MAX]);

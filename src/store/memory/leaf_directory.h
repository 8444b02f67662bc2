/* SPDX-License-Identifier: Apache-2.0 */
/* Remembers which leaf of a large collection holds the names with a given hash.
 *
 * Hash fields and members are ordered by a hash of their name (collection.h), so they are spread
 * evenly over the leaves. A "directory" divides the range of hashes into equal cells, and stores a
 * leaf's page number for each cell. A search can then start at the leaf instead of the root.
 *
 * A directory learns from searches, and changes of the tree do not update it. The caller must
 * therefore verify each result. A directory takes about 1 byte for each element, and is freed
 * when the shard is idle (probe_expiry.h). */
#pragma once

#include "data/collection/collection.h"

struct leaf_directory {
    struct tree_id id;
    /* The directory is given to another tree when this reaches 0. */
    uint32_t credit;
    uint32_t bits; /* There are 2^bits cells. */
    uint32_t *cells;
    /* In the tree of a CRDT collection's cells, keys start with an additional byte for their type.
     * The caller then sets this field to that byte after leaf_directory_open(). Otherwise 0. */
    uint8_t type_byte;
};

/* The directories of the most used trees of a store. All zeros is a valid initial state. */
struct leaf_directories {
    struct leaf_directory at[8];
};

/* Returns the directory for a tree with `n_names` names, or NULL if none is available. The result
 * stays usable until leaf_directories_free(), although it may be given to another tree. */
struct leaf_directory *leaf_directory_open(struct leaf_directories *all, struct mem *mem,
                                           struct tree_id id, uint64_t n_names);
void leaf_directories_free(struct leaf_directories *all, struct mem *mem);

/* Prefetches the cell that leaf_directory_find() reads. */
static inline void leaf_directory_prefetch(const struct leaf_directory *d, uint32_t hash)
{
    mem_prefetch(&d->cells[hash >> (32 - d->bits)]);
}

/* Returns the number of the leaf that probably holds the names with this hash, or 0. */
uint64_t leaf_directory_find(const struct leaf_directory *d, uint32_t hash);
/* Records that `leaf` has the page number `number`. */
void leaf_directory_add(struct leaf_directory *d, const struct page *leaf, uint64_t number);

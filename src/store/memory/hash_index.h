/* SPDX-License-Identifier: Apache-2.0 */
/* A hash index from a key to its newest committed version in memory (a node; see node.h). A lookup
 * touches two cache lines, whereas a search in the storage engine touches ten or more.
 *
 * A bucket is one cache line of eight entries. Each entry holds 16 bits of the hash (the "tag") and
 * a node pointer. The last entry of a full bucket points to an overflow bucket. The index grows by
 * one bucket at a time (linear hashing), so no write pays for a full rehash. The index takes about
 * 11 bytes per node and does not own the nodes. */
#pragma once

#include "store/memory/node.h"

enum { HASH_INDEX_ARRAYS = 32 };

struct hash_index {
    struct mem *mem;
    /* Arrays of buckets. arrays[0] has one bucket, and each further array doubles the total. An
     * array of at least MEM_HUGE_PAGE_BYTES is divided into huge pages, and arrays[i] then points
     * to the list of those pages. */
    void *arrays[HASH_INDEX_ARRAYS];
    uint64_t n_buckets, n_entries;
};

/* Removes all entries and frees the index's memory. */
void hash_index_clear(struct hash_index *x);
/* Frees up to `n_max` hash buckets of an index that is no longer used for lookups. Returns
 * the bytes of the remaining buckets. At 0, the index is as after hash_index_clear(). */
uint64_t hash_index_free_buckets(struct hash_index *x, uint64_t n_max);
/* Returns the key's hash index entry, or NULL. `position` is the key's sort position. The
 * pointer is valid until the index changes. */
uint64_t *hash_index_find(const struct hash_index *x, uint64_t position, struct bytes key);
/* Returns the key version (node) that a hash index entry points to. */
struct node *hash_index_entry_node(const uint64_t *entry);
/* Points a hash index entry to `n`, another version or copy of the same key. */
void hash_index_replace(uint64_t *entry, struct node *n);
/* Adds a hash index entry that points to the key version `n`. The key must have no entry
 * yet. */
void hash_index_add(struct hash_index *x, struct node *n);
/* Returns the hash index entry that points to exactly the key version `n`, or NULL. */
uint64_t *hash_index_find_node(const struct hash_index *x, const struct node *n);
/* Removes an entry from the hash index. Does not free the data that the entry points
 * to. */
void hash_index_remove(struct hash_index *x, uint64_t *entry);
/* Prefetches the hash bucket of the key with the sort position `position`. The bucket is the
 * first cache line that a lookup reads. */
void hash_index_prefetch_bucket(const struct hash_index *x, uint64_t position);
enum { HASH_INDEX_PREFETCH_MAX = 32 }; /* Maximum `n` for hash_index_guess_nodes(). */
/* Looks up `n` sort positions so that their cache misses overlap, and prefetches the first cache
 * line of each result. Compares no keys, so out[i] is NULL or a node that is probably the right
 * one. */
void hash_index_guess_nodes(const struct hash_index *x, const uint64_t *positions, uint32_t n,
                            struct node **out);

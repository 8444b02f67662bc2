/* SPDX-License-Identifier: Apache-2.0 */
/* A memtable lists the keys that changed since a checkpoint. For each key it points to
 * the newest version in memory (a node; see node.h), which is a record or a deletion
 * marker. The memtable also has an entry (struct expiry_hint) for each expiry time that was
 * written. A hint may be outdated; expiry.c checks it against the key.
 *
 * Nodes are numbered in the order of insertion. Iterations and checkpoints need key
 * order, so the nodes are sorted in batches (sorted_runs.h). Lookups by key use hash_index.h
 * instead.
 *
 * While a checkpoint writes a memtable, the memtable is "frozen": a background thread
 * reads its nodes and their order, so these must not change. Only the event loop uses the
 * hints. The nodes belong to the store; the memtable owns everything else. */
#pragma once

#include "store/memory/node.h"
#include "store/memory/sorted_runs.h"

struct expiry_hint {
    struct expiry_hint *next; /* The next entry (another key) with the same expiry time. */
    int64_t expires_at_ms;
    /* Identifies the key that had this expiry time when the entry was added. Pass this
     * number to memtable_node() to get the key's current version. */
    uint32_t number;
};

enum { MEMTABLE_ARRAYS = 28 };

struct memtable {
    struct mem *mem;
    /* Pointers to the memtable's key versions (nodes), in order of insertion. They are
     * split over MEMTABLE_ARRAYS arrays, each twice as long as the previous one. After
     * each array, one bit per node says whether the node is a deletion marker. */
    struct node ***arrays;
    uint32_t n;
    /* The insertion numbers of the memtable's keys, sorted in key order. */
    struct sorted_runs order;
    /* The most recently added keys, which are not yet sorted into `order`. */
    struct runs_item *unsorted;
    uint32_t n_unsorted, unsorted_cap;
    /* Total size of the memtable's key versions, including their large values. */
    uint64_t bytes;
    /* Bytes of the key versions that are not worth caching after a checkpoint
     * (node.evict_first). */
    uint64_t evict_first_bytes;
    uint64_t deletion_bytes; /* Bytes of the deletion markers (NODE_DELETED). */

    struct arena_mem hints;
    /* Maps an expiry time to the list of keys (struct expiry_hint) that were written with that
     * time. */
    struct omap *expiry_index;
    /* Expiry entries that were taken out of the map `expiry_index` because their keys have
     * uncommitted changes. memtable_restore_parked_expiries() restores the entries if those changes
     * are discarded. */
    struct expiry_hint *parked;
    /* The memtable starts with a wipe (FLUSHALL), so all user keys in the frozen memtable
     * and the storage engine count as deleted. */
    bool wiped;
    /* Some nodes have the flag `needs_last_part`. */
    bool has_last_part_nodes;
};

/* Creates an empty memtable. Its expiry index takes memory from `pool`. */
struct memtable *memtable_new(struct mem *mem, struct chunk_pool *pool);
/* Frees the memtable, but not the key versions (nodes) that it points to. */
void memtable_free(struct memtable *t);
/* Adds the key version `n`, whose key is not yet in the memtable, and sets n->number to
 * its insertion number. */
void memtable_put(struct memtable *t, struct node *n);
/* Returns the version (node) of the key to which memtable_put() assigned `number`. */
struct node *memtable_node(const struct memtable *t, uint32_t number);
/* Returns true if the memtable contains the committed key version `n`, or the original from which
 * `n` was copied. */
bool memtable_has(const struct memtable *t, const struct node *n);
/* Returns whether memtable_node() would return a deletion marker, without accessing the node's
 * memory. */
bool memtable_is_deleted(const struct memtable *t, uint32_t number);
/* Replaces the key version `old` with `n`, which is a newer version of the same key or a
 * copy of `old`. */
void memtable_replace(struct memtable *t, const struct node *old, struct node *n);
/* Prefetches the pointer that memtable_replace() changes for the node with this insertion number,
 * if there is such a node. */
void memtable_prefetch_pointer(const struct memtable *t, uint32_t number);
/* Returns the memory used by the memtable's key versions and by its own structures. */
uint64_t memtable_bytes(const struct memtable *t);

/* ---- iteration, ordered by sort position and then by key ---- */
/* Sorts the recently added keys into the memtable's key order. Call this before starting
 * an iteration. */
void memtable_sort(struct memtable *t);
/* Starts an iteration at the first key at or after the sort position `position`. `near` is
 * NULL or an earlier result of this function, which speeds up the search as in
 * runs_iter_from(). */
struct runs_iter memtable_iter_from(const struct memtable *t, uint64_t position,
                                    const struct runs_iter *near);
/* Returns the iteration's next key version (node), or NULL at the end. */
struct node *memtable_iter_next(const struct memtable *t, struct runs_iter *iter);

/* struct memtable_prefetch_iter is an iterator for visiting many keys of a memtable. Their data is
 * scattered in memory, so this iterator prefetches MEMTABLE_PREFETCH_DISTANCE steps ahead. */
enum { MEMTABLE_PREFETCH_DISTANCE = 32 };
struct memtable_prefetch_iter {
    const struct memtable *memtable;
    struct runs_iter iter;
    /* Ring buffer of the key versions that the iterator will return next. NULL means past
     * the end of the memtable. */
    struct node *const *next[MEMTABLE_PREFETCH_DISTANCE];
    uint32_t at;
    bool keys_only; /* The caller reads no values, so they are not prefetched. */
};
/* Starts a prefetching iteration at the first key at or after the sort position
 * `position`. */
struct memtable_prefetch_iter memtable_prefetch_iter_from(const struct memtable *t,
                                                          uint64_t position);
/* Like memtable_prefetch_iter_from(), for a caller that reads no values. */
struct memtable_prefetch_iter memtable_prefetch_key_iter_from(const struct memtable *t,
                                                              uint64_t position);
/* Returns the next key version (node) of a prefetching iteration, or NULL at the end. */
const struct node *memtable_prefetch_iter_next(struct memtable_prefetch_iter *m);

/* ---- expiry hints ---- */
/* Adds the expiry time of the node `n` to the memtable's expiry index. `n` must be in the memtable
 * and have an expiry time. */
void memtable_add_expiry(struct memtable *t, const struct node *n);
/* Returns the hint with the earliest expiry time, and sets *expires_at_ms to that time. Returns
 * NULL if the expiry index is empty. */
struct expiry_hint *memtable_first_expiry(const struct memtable *t, int64_t *expires_at_ms);
/* Removes the hint with the earliest expiry time from the expiry index. If `park` is true, the hint
 * is kept so that memtable_restore_parked_expiries() can restore it. */
void memtable_remove_first_expiry(struct memtable *t, bool park);
/* Puts back the expiry entries that memtable_remove_first_expiry() removed with `park` set. */
void memtable_restore_parked_expiries(struct memtable *t);

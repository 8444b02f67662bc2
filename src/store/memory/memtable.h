/* SPDX-License-Identifier: Apache-2.0 */
/* A memtable lists the keys that changed since a checkpoint. For each key it points to
 * the newest version in memory (a node; see node.h), which is a record or a deletion
 * marker. The memtable also has an entry (struct hint) for each expiry time that was
 * written. A hint may be outdated; due.c checks it against the key.
 *
 * Nodes are numbered in the order of insertion. Iterations and checkpoints need key
 * order, so the nodes are sorted in batches (runs.h). Lookups by key use index.h instead.
 *
 * While a checkpoint writes a memtable, the memtable is "frozen": a background thread
 * reads its nodes and their order, so these must not change. Only the event loop uses the
 * hints. The nodes belong to the store; the memtable owns everything else. */
#pragma once

#include "store/memory/node.h"
#include "store/memory/runs.h"

struct hint {
    struct hint *next; /* The next entry (another key) with the same expiry time. */
    int64_t deadline_ms;
    /* Identifies the key that had this expiry time when the entry was added. Pass this
     * number to memtable_node() to get the key's current version. */
    uint32_t number;
};

enum { MEMTABLE_PIECES = 28 };

struct memtable {
    struct mem *mem;
    /* Pointers to the memtable's key versions (nodes), in order of insertion. They are
     * split over MEMTABLE_PIECES arrays, each twice as long as the previous one. After
     * each array, one bit per node says whether the node is a deletion marker. */
    struct node ***piece;
    uint32_t n;
    /* The insertion numbers of the memtable's keys, sorted in key order. */
    struct runs order;
    /* The most recently added keys, which are not yet sorted into `order`. */
    struct runs_item *tail;
    uint32_t n_tail, tail_cap;
    /* Total size of the memtable's key versions, including their large values. */
    uint64_t bytes;
    /* Bytes of the key versions that are not worth caching after a checkpoint
     * (node.evict_first). */
    uint64_t evict_first;
    uint64_t gone; /* Bytes of the deletion markers (NODE_GONE). */

    struct arena_mem hints;
    /* Maps an expiry time to the list of keys (struct hint) that were written with that
     * time. */
    struct omap *due;
    /* Expiry entries that were taken out of the map `due` because their keys have
     * uncommitted changes. memtable_unpark() restores the entries if those changes are
     * discarded. */
    struct hint *parked;
    /* The memtable starts with a wipe (FLUSHALL), so all user keys in the frozen memtable
     * and the storage engine count as deleted. */
    bool wiped;
    /* Some key versions have the `late` flag: a checkpoint that uses several transactions
     * must write them in its last transaction. */
    bool late;
};

/* Creates an empty memtable. Its index of expiry times takes memory from `grave`, a pool
 * of free chunks. */
struct memtable *memtable_new(struct mem *mem, struct grave *grave);
/* Frees the memtable, but not the key versions (nodes) that it points to. */
void memtable_free(struct memtable *t);
/* Adds the key version `n`, whose key is not yet in the memtable, and sets n->number to
 * its insertion number. */
void memtable_put(struct memtable *t, struct node *n);
/* Returns the version (node) of the key to which memtable_put() assigned `number`. */
struct node *memtable_node(const struct memtable *t, uint32_t number);
/* Returns true if the memtable has the committed key version `n`, or the version of which
 * `n` is a copy. */
bool memtable_has(const struct memtable *t, const struct node *n);
/* Returns whether memtable_node() would return a deletion marker, without reading it. */
bool memtable_is_deleted(const struct memtable *t, uint32_t number);
/* Replaces the key version `old` with `n`, which is a newer version of the same key or a
 * copy of `old`. */
void memtable_replace(struct memtable *t, const struct node *old, struct node *n);
/* Returns the memory used by the memtable's key versions and by its own structures. */
uint64_t memtable_bytes(const struct memtable *t);

/* ---- iteration, ordered by sort position (place) and then by key ---- */
/* Sorts the recently added keys into the memtable's key order. Call this before starting
 * an iteration. */
void memtable_order(struct memtable *t);
/* Starts an iteration at the first key at or after the sort position `place`. `near` is
 * NULL or an earlier result of this function, which speeds up the search as in
 * runs_from(). */
struct runs_walk memtable_walk_from(const struct memtable *t, uint64_t place,
                                    const struct runs_walk *near);
/* Returns the iteration's next key version (node), or NULL at the end. */
struct node *memtable_walk_next(const struct memtable *t, struct runs_walk *walk);

/* struct memtable_march is an iterator for visiting many keys of a memtable. Their data
 * is scattered in memory, so this iterator prefetches MEMTABLE_AHEAD steps ahead. */
enum { MEMTABLE_AHEAD = 32 };
struct memtable_march {
    const struct memtable *memtable;
    struct runs_walk walk;
    /* Ring buffer of the key versions that the iterator will return next. NULL means past
     * the end of the memtable. */
    struct node *const *next[MEMTABLE_AHEAD];
    uint32_t at;
    bool heads_only; /* The caller reads no values, so they are not prefetched. */
};
/* Starts a prefetching iteration at the first key at or after the sort position
 * `place`. */
struct memtable_march memtable_march_from(const struct memtable *t, uint64_t place);
/* Like memtable_march_from(), for a caller that reads no values. */
struct memtable_march memtable_march_heads(const struct memtable *t, uint64_t place);
/* Returns the next key version (node) of a prefetching iteration, or NULL at the end. */
const struct node *memtable_march_next(struct memtable_march *m);

/* ---- expiry hints ---- */
/* Adds the expiry time of the key version `n` to the memtable's expiry index, t->due. `n`
 * must be in the memtable and have an expiry time. */
void memtable_put_due(struct memtable *t, const struct node *n);
/* Returns the entry (hint) with the earliest expiry time in t->due, and sets *deadline_ms
 * to that time. Returns NULL if there is no entry. */
struct hint *memtable_first_due(const struct memtable *t, int64_t *deadline_ms);
/* Removes the entry with the earliest expiry time from t->due. If `park` is true, the
 * entry is kept so that memtable_unpark() can restore it. */
void memtable_drop_due(struct memtable *t, bool park);
/* Puts back the expiry entries that memtable_drop_due() removed with `park` set. */
void memtable_unpark(struct memtable *t);

/* SPDX-License-Identifier: Apache-2.0 */
/* A memtable lists the keys that changed since a checkpoint. For each key it points to
 * the newest node, which is a record or a deletion marker. It also has a "hint" for each
 * expiry time that was written. A hint may be outdated; due.c checks it against the key.
 *
 * Nodes are numbered in the order of insertion. Walks and checkpoints need key order, so
 * the nodes are sorted in batches (runs.h). Lookups by key use index.h instead.
 *
 * The job thread reads a frozen memtable's nodes and their order, so these must not
 * change. Only the event loop uses the hints. The nodes belong to the store; the memtable
 * owns everything else. */
#pragma once

#include "store/memory/node.h"
#include "store/memory/runs.h"

struct hint {
    struct hint *next; /* The next entry (another key) with the same expiry time. */
    int64_t deadline_ms;
    /* The memtable's number for the key that had this expiry time when the hint was
     * added; see memtable_node(). */
    uint32_t number;
};

enum { MEMTABLE_PIECES = 28 };

struct memtable {
    struct mem *mem;
    /* MEMTABLE_PIECES arrays of node pointers, indexed by node number. Each array is
     * twice as long as the previous one. */
    struct node ***piece;
    uint32_t n;
    struct runs order;      /* The node numbers, in the sort order of their keys. */
    struct runs_item *tail; /* The newest nodes, which are not yet sorted into `order`. */
    uint32_t n_tail, tail_cap;
    uint64_t bytes;       /* Total size of the nodes and their large values. */
    uint64_t evict_first; /* Bytes of the nodes that have the `evict_first` flag. */
    uint64_t gone;        /* Bytes of the deletion markers (NODE_GONE). */

    struct arena_mem hints;
    /* Maps an expiry time to the list of keys (struct hint) that were written with that
     * time. */
    struct omap *due;
    /* Entries that were taken out of `due` because their keys have uncommitted changes.
     * memtable_unpark() restores them if those changes are discarded. */
    struct hint *parked;
    /* The memtable starts with a wipe (FLUSHALL), so all user keys in the frozen memtable
     * and the storage engine count as deleted. */
    bool wiped;
    bool late; /* Some nodes must be written in the last part of a checkpoint. */
};

/* Creates an empty memtable. Its index of expiry times takes memory from `grave`, a pool
 * of free chunks. */
struct memtable *memtable_new(struct mem *mem, struct grave *grave);
/* Frees the memtable, but not its nodes. */
void memtable_free(struct memtable *t);
/* Adds a node whose key is not yet in the memtable, and sets n->number. */
void memtable_put(struct memtable *t, struct node *n);
/* Returns the node with the given number. */
struct node *memtable_node(const struct memtable *t, uint32_t number);
/* Replaces `old` with a newer version or a copy of the same key. */
void memtable_replace(struct memtable *t, const struct node *old, struct node *n);
/* Returns the memory used by the nodes and by the memtable's own structures. */
uint64_t memtable_bytes(const struct memtable *t);

/* ---- iteration, ordered by place and then by key suffix ---- */
/* Sorts the recently added nodes. This must be called before a walk. */
void memtable_order(struct memtable *t);
/* Starts an iteration at the first node at or after the sort position `place`. `near` is
 * NULL or an earlier result that speeds up the search, as in runs_from(). */
struct runs_walk memtable_walk_from(const struct memtable *t, uint64_t place,
                                    const struct runs_walk *near);
/* Returns the walk's next node, or NULL at the end. */
struct node *memtable_walk_next(const struct memtable *t, struct runs_walk *walk);

/* struct memtable_march is an iterator for visiting many nodes. The nodes are scattered
 * in memory, so this iterator prefetches MEMTABLE_AHEAD steps ahead. */
enum { MEMTABLE_AHEAD = 32 };
struct memtable_march {
    const struct memtable *memtable;
    struct runs_walk walk;
    /* Ring buffer of the upcoming nodes. NULL means past the end. */
    struct node *const *next[MEMTABLE_AHEAD];
    uint32_t at;
};
/* Starts a prefetching iteration at the first node at or after the sort position
 * `place`. */
struct memtable_march memtable_march_from(const struct memtable *t, uint64_t place);
/* Returns the next node of a prefetching walk, or NULL at the end. */
const struct node *memtable_march_next(struct memtable_march *m);

/* ---- expiry hints ---- */
/* Adds the node's expiry time to the memtable's expiry index, t->due. The node must be in
 * the memtable and have an expiry time. */
void memtable_put_due(struct memtable *t, const struct node *n);
/* Returns the entry (hint) with the earliest expiry time in t->due, and sets *deadline_ms
 * to that time. Returns NULL if there is no entry. */
struct hint *memtable_first_due(const struct memtable *t, int64_t *deadline_ms);
/* Removes the entry with the earliest expiry time from t->due. If `park` is true, the
 * entry is kept so that memtable_unpark() can restore it. */
void memtable_drop_due(struct memtable *t, bool park);
/* Puts back the expiry entries that memtable_drop_due() removed with `park` set. */
void memtable_unpark(struct memtable *t);

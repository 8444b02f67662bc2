/* SPDX-License-Identifier: Apache-2.0 */
/* table - what changed since a checkpoint: of each key its newest version, each one record or the mark
 * that a key is gone; and hints about deadlines.
 *
 * A node has a number in it.  Their order, which walks and checkpoints need, is made now and then, of many at
 * once (runs.h).
 *
 * Threads  a frozen table's nodes and their order are read by the checkpoint thread; nothing changes
 *          them then.  Its hints go on being used by the loop, and by the loop only.
 * Owner    nodes lie in the store's memory, the rest in the table's own
 */
#pragma once

#include "store/memory/node.h"
#include "store/memory/runs.h"

struct hint {
    struct hint *next; /* of the same deadline */
    int64_t deadline_ms;
    uint32_t number; /* of a node that had it */
};

enum { MEMTABLE_PIECES = 28 };

struct memtable {
    struct mem *mem;
    struct node ***piece; /* MEMTABLE_PIECES, by number; each is twice the one before */
    uint32_t n;
    struct runs order;      /* place -> number */
    struct runs_item *tail; /* those that it lacks: the last ones */
    uint32_t n_tail, tail_cap;
    uint64_t bytes;       /* of nodes and large values */
    uint64_t evict_first; /* of such nodes, ... */
    uint64_t gone;        /* ... and of the marks among them */

    struct arena_mem hints;
    struct omap *due;    /* deadline -> chain of hints */
    struct hint *parked; /* hidden for now by what is staged */
    bool wiped;          /* what lies below is hidden */
    bool late;           /* it has nodes that belong into the last part of a checkpoint */
};

struct memtable *memtable_new(struct mem *mem, struct grave *grave);
void memtable_free(struct memtable *t);                /* not the nodes */
void memtable_put(struct memtable *t, struct node *n); /* its key is not there yet */
struct node *memtable_node(const struct memtable *t, uint32_t number);
/* Another version of the key, or a copy, in the place of one that is there. */
void memtable_replace(struct memtable *t, const struct node *old, struct node *n);
uint64_t memtable_bytes(const struct memtable *t); /* with what the table itself takes */

/* ---- in the order of places, and of suffixes where they are equal ---- */
void memtable_order(struct memtable *t); /* before a walk, if something was put since */
struct runs_walk memtable_walk_from(const struct memtable *t, uint64_t place,
                                    const struct runs_walk *near); /* as runs_from() */
struct node *memtable_walk_next(const struct memtable *t,
                                struct runs_walk *walk); /* or NULL */

/* The same for many of them.  They lie anywhere in memory, and are fetched ahead. */
enum { MEMTABLE_AHEAD = 32 };
struct memtable_march {
    const struct memtable *memtable;
    struct runs_walk walk;
    struct node *const *next[MEMTABLE_AHEAD]; /* a ring; NULL: behind the end */
    uint32_t at;
};
struct memtable_march memtable_march_from(const struct memtable *t, uint64_t place);
const struct node *memtable_march_next(struct memtable_march *m); /* or NULL */

/* ---- deadlines ---- */
void memtable_put_due(struct memtable *t,
                      const struct node *n); /* it is there, and has one */
struct hint *memtable_first_due(const struct memtable *t,
                                int64_t *deadline_ms); /* or NULL */
void memtable_drop_due(struct memtable *t, bool park); /* takes out the first hint */
void memtable_unpark(struct memtable *t);

/* SPDX-License-Identifier: Apache-2.0 */
/* Applies the writes of a history (history.h) to real cells, and provides a reference
 * model to compare them with. The model uses only the history's bit masks to compute
 * which parts of a key remain and when they expire. */
#pragma once

#include "crdt/cell.h"
#include "crdt/history.h"

/* The kinds of write. INCR increments the counter under CONFLICT crdt; under `lww` it
 * writes a value that keeps the key's TTL. RESOLVE and DROP replace only the first
 * version, like a client that has read only that version. */
enum { INCR, SET, EXPIRE, DEL, SET_EX, PERSIST, RESOLVE, DROP, KINDS };
enum { NONE = WRITES_MAX };

struct play {
    struct mem mem;
    bool lww;
    const struct history *h;
    /* The writes in replicated form. Kind 0 marks a write that had no effect. */
    struct cell_write sent[WRITES_MAX];
    struct buf seen[WRITES_MAX];

    /* The next six arrays are the model. Each is indexed by write. */
    writes replaces[WRITES_MAX]; /* The versions that the write replaces. */
    writes takes[WRITES_MAX];    /* The increments that the write resets. */
    /* The first increment of the write's counter row, or NONE if the write is no
     * increment. */
    uint32_t row[WRITES_MAX];
    writes ends[WRITES_MAX]; /* The versions whose expiry time the write sets. */
    /* The rows whose expiry time the write sets, each identified by its first
     * increment. */
    writes ends_rows[WRITES_MAX];
    int64_t until[WRITES_MAX]; /* The expiry time that the write sets. */

    struct writer_table writers;
    struct buf meta[2], room[2];
    uint32_t histories;
};

/* Initializes `p`, for last-writer-wins cells if `lww` is true. */
void play_begin(struct play *p, bool lww);
/* Frees `p`. Only the caller's cells may still use p->mem. */
void play_end(struct play *p);
/* Creates each write of `h` from the state of the write's site, and computes the model.
 * If `settled_ms` is not 0, some sites first remove the tombstones and expired parts that
 * are stable at that time, when all sites had the first `base` writes. */
void play_history(struct play *p, const struct history *h, uint32_t base, int64_t settled_ms);
/* Applies the writes of `set` that are not in `heard` to the cell. `seed` selects a
 * random causal order; 0 selects the order of creation. */
void play_hear(const struct play *p, writes heard, writes set, uint64_t seed, struct cell *c);
/* Applies write `i` to the cell. */
void play_write(const struct play *p, uint32_t i, struct cell *c);
/* Sets `out` to the cell that the model predicts for the writes of `set`. */
void play_model(const struct play *p, writes set, struct cell *out);
/* Returns whether two cells have the same encoding. */
bool play_same(struct play *p, const struct cell *a, const struct cell *b);
/* Encodes and decodes the cell, as the store does between two writes. */
void play_store(struct play *p, struct cell *c);

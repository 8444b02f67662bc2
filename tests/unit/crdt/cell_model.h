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
enum { NO_WRITE = WRITES_MAX };

struct cell_model {
    struct mem mem;
    bool lww;
    const struct history *h;
    /* The writes in replicated form. Kind 0 marks a write that had no effect. */
    struct cell_write sent[WRITES_MAX];
    struct buf seen[WRITES_MAX];

    /* The next six arrays are the model. Each is indexed by write. */
    write_mask replaces[WRITES_MAX]; /* The versions that the write replaces. */
    write_mask resets[WRITES_MAX];   /* The increments that the write resets. */
    /* The first increment of the write's counter row, or NO_WRITE if the write is not an
     * increment. */
    uint32_t row[WRITES_MAX];
    write_mask expires_versions[WRITES_MAX]; /* The versions whose expiry time the write sets. */
    /* The rows whose expiry time the write sets, each identified by its first
     * increment. */
    write_mask expires_rows[WRITES_MAX];
    int64_t expires_at_ms[WRITES_MAX]; /* The expiry time that the write sets. */

    struct writer_table writers;
    struct buf meta[2], scratch[2];
    uint32_t n_histories;
};

/* Initializes `p`, for last-writer-wins cells if `lww` is true. */
void model_init(struct cell_model *p, bool lww);
/* Frees `p`. Only the caller's cells may still use p->mem. */
void model_free(struct cell_model *p);
/* Creates each write of `h` from the state of the write's site, and computes the model.
 * If `stable_ms` is not 0, some sites first remove the tombstones and expired parts that
 * are stable at that time, when all sites had the first `base` writes. */
void model_load_history(struct cell_model *p, const struct history *h, uint32_t base,
                        int64_t stable_ms);
/* Applies the writes of `set` that are not in `applied` to the cell. `seed` selects a
 * random causal order; 0 selects the order of creation. */
void model_apply_writes(const struct cell_model *p, write_mask applied, write_mask set,
                        uint64_t seed, struct cell *c);
/* Applies write `i` to the cell. */
void model_apply_write(const struct cell_model *p, uint32_t i, struct cell *c);
/* Sets `out` to the cell that the model predicts for the writes of `set`. */
void model_expected_cell(const struct cell_model *p, write_mask set, struct cell *out);
/* Returns whether two cells have the same encoding. */
bool model_cells_equal(struct cell_model *p, const struct cell *a, const struct cell *b);
/* Encodes and decodes the cell, as the store does between two writes. */
void model_round_trip_cell(struct cell_model *p, struct cell *c);

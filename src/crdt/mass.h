/* SPDX-License-Identifier: Apache-2.0 */
/* A mass write removes or hides all elements of a collection without naming them. The
 * write carries the version vector of its replica, and affects the parts of each cell
 * (cell.h) that this vector includes. Concurrent writes therefore survive. Mass writes
 * need feature level 4. tests/model/multi/mass.py is the model.
 *
 * A mass removal acts like a REMOVE with `only_seen` on every cell. Hiding acts like a
 * DEADLINE write on every cell (shard/multi/site_expiry.c).
 *
 * A version vector does not say how much of a counter row was seen. A replica that has
 * concurrent increments in a row therefore leaves that row alone. A replica that received
 * the mass write before those increments does know the amount, and repeats the reset as
 * an ordinary write (cell_see_resets()). */
#pragma once

#include "crdt/cell.h"

struct mass_write {
    struct dot dot; /* The id and timestamp of the write's log entry. */
    int64_t time;
    /* The expiry time that the parts get, or 0 if the write removes the parts. */
    int64_t until_ms;
    /* The write affects the changes that `upto` includes and `after` does not. `after`
     * excludes the elements that were already hidden. */
    struct vector after, upto;
};

/* Returns a mass write that affects nothing. */
struct mass_write mass_new(struct mem *mem);
/* Returns a copy of `w`, allocated from `mem`. */
struct mass_write mass_copy(struct mem *mem, const struct mass_write *w);
/* Frees the memory of the write's version vectors. */
void mass_free(struct mass_write *w);
/* Returns whether both arguments are the same write. */
bool mass_equal(const struct mass_write *a, const struct mass_write *b);

/* Returns whether the write affects all changes of one writer from `first` to the
 * sequence number `last`. */
bool mass_covers(const struct mass_write *w, struct dot first, uint64_t last);
/* Applies the write to one element's cell, and returns whether the cell changed. Unlike
 * cell_write(), this function must not be repeated after later writes to the cell. */
bool mass_apply(const struct mass_write *w, struct cell *c);

/* Appends u64 writer, varint n, i64 time, varint until_ms, then `after` and `upto` as
 * vector_encode() writes them. */
void mass_encode(struct buf *out, const struct mass_write *w);
/* Decodes a write into the initialized `out`. Returns false if the input is malformed. */
MUST_USE bool mass_decode(struct cursor *in, struct mass_write *out);

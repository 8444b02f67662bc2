/* SPDX-License-Identifier: Apache-2.0 */
/* A bulk write removes or hides all elements of a collection without naming them. The write carries
 * the version vector of its replica, and affects the parts of each cell (cell.h) that this vector
 * includes. Concurrent writes therefore survive. Bulk writes need feature level 4.
 * tests/model/multi/mass.py is the model.
 *
 * A bulk removal acts like a WRITE_REMOVE with `removes_only_seen` on every cell. Hiding acts like
 * a WRITE_EXPIRY on every cell (shard/multi/site_expiry.c).
 *
 * A version vector does not say how much of a counter row was seen. A replica that has concurrent
 * increments in a row therefore leaves that row alone. A replica that received the bulk write
 * before those increments does know the amount, and repeats the reset as an ordinary write
 * (cell_list_partial_resets()). */
#pragma once

#include "crdt/cell.h"

struct bulk_write {
    struct dot dot; /* The id and timestamp of the write's log entry. */
    int64_t time;
    /* The expiry time to set on the affected values and counter sums, or 0 if the write removes
     * them. */
    int64_t expires_at_ms;
    /* The bulk write affects the changes that are in the version vector `upto` but not in `after`.
     * `after` covers the elements that had already expired with their collection (hidden
     * elements). */
    struct version_vector after, upto;
};

/* Returns a bulk write that affects nothing. */
struct bulk_write bulk_write_new(struct mem *mem);
/* Returns a copy of `w`, allocated from `mem`. */
struct bulk_write bulk_write_copy(struct mem *mem, const struct bulk_write *w);
/* Frees the memory of the write's version vectors. */
void bulk_write_free(struct bulk_write *w);
/* Returns whether both arguments are the same write. */
bool bulk_write_equal(const struct bulk_write *a, const struct bulk_write *b);

/* Returns whether the write affects all changes of one writer from `first` to the
 * sequence number `last`. */
bool bulk_write_covers(const struct bulk_write *w, struct dot first, uint64_t last);
/* Applies the write to one element's cell, and returns whether the cell changed. Unlike
 * cell_apply_write(), this function must not be repeated after later writes to the cell. */
bool bulk_write_apply(const struct bulk_write *w, struct cell *c);

/* Appends u64 writer, varint n, i64 time, varint expires_at_ms, then `after` and `upto` as
 * version_vector_encode() writes them. */
void bulk_write_encode(struct buf *out, const struct bulk_write *w);
/* Decodes a write into the initialized `out`. Returns false if the input is malformed. */
MUST_USE bool bulk_write_decode(struct cursor *in, struct bulk_write *out);

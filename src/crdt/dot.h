/* SPDX-License-Identifier: Apache-2.0 */
/* Dots and version vectors, which identify writes and track causality in MODE multi.
 *
 * A "site" is one server's replica of a shard. A "writer" is one incarnation of a site. A
 * writer id has the server id in its upper 32 bits and random lower bits. Each writer
 * numbers its changes from 1, and a "dot" is the pair (writer, sequence number).
 *
 * An "entry" is the set of changes that one command or MULTI makes atomically. An entry
 * is identified by the dot of its first change, and may change the same key several
 * times. A version vector stores, for each writer, the sequence number up to which all
 * changes have been seen.
 *
 *      struct vector seen = vector_new(mem);
 *      if (vector_next(&seen, dot))        is this the writer's next change?
 *          vector_raise(&seen, dot);
 *      vector_sees(&seen, older)           true for every earlier dot of that writer
 *
 *  V1  A version vector has no gaps and never decreases.
 *  V2  The elements are sorted by writer and none has n = 0, so equal vectors have equal
 *      encodings. */
#pragma once

#include "base/buf.h"
#include "base/hmap.h"

struct dot {
    uint64_t writer;
    /* The write's sequence number among the writes with this writer id, starting at 1. 0
     * means that this struct identifies no write. */
    uint64_t n;
};

/* Returns -1, 0 or 1 if `a` sorts before, with or after `b`, by writer and then by
 * sequence number. This is not causal order. */
static inline int dot_order(struct dot a, struct dot b)
{
    if (a.writer != b.writer) return a.writer < b.writer ? -1 : 1;
    return a.n < b.n ? -1 : a.n > b.n;
}

/* Returns true if the two dots are equal. */
static inline bool dot_equal(struct dot a, struct dot b)
{
    return a.n == b.n && a.writer == b.writer;
}

/* Returns true if `d` is one of the `n` dots in `dots`. */
static inline bool dot_is_among(struct dot d, const struct dot *dots, uint32_t n)
{
    for (uint32_t i = 0; i < n; i++)
        if (dot_equal(d, dots[i])) return true;
    return false;
}

/* A version vector. */
struct vector {
    struct mem *mem;
    /* For each writer id, the last sequence number seen. Sorted by writer id, so that
     * equal vectors have equal encodings (V2 at the top of this file). */
    struct dot *at;
    uint32_t n, cap;
};

/* Returns an empty version vector. Nothing is allocated yet. */
struct vector vector_new(struct mem *mem);
/* Frees the vector's memory and leaves the vector empty. */
void vector_free(struct vector *v);
/* Returns a copy of `v`, allocated from `mem`. */
struct vector vector_copy(struct mem *mem, const struct vector *v);
/* Returns the last sequence number of `writer` that `v` has seen, or 0 if there is
 * none. */
uint64_t vector_of(const struct vector *v, uint64_t writer);
/* Returns true if `v` includes the change `d`. */
static inline bool vector_sees(const struct vector *v, struct dot d)
{
    return vector_of(v, d.writer) >= d.n;
}
/* Returns true if the sequence number of `d` is exactly one higher than the last one that
 * `v` has for d.writer. */
static inline bool vector_next(const struct vector *v, struct dot d)
{
    return vector_of(v, d.writer) + 1 == d.n;
}
/* Returns true if `v` includes every change that `other` includes. */
bool vector_covers(const struct vector *v, const struct vector *other);
/* Raises the sequence number of d.writer in `v` to d.n, unless that number is already
 * higher. */
void vector_raise(struct vector *v, struct dot d);
/* Merges `other` into `v` by taking the maximum for each writer. */
void vector_join(struct vector *v, const struct vector *other);

/* Appends the vector as a varint count, followed by u64 writer, varint n for each
 * element. */
void vector_encode(struct buf *out, const struct vector *v);
/* Decodes a vector into the initialized vector `out`, replacing its contents. Returns
 * false and leaves `out` empty if the input is malformed. */
MUST_USE bool vector_decode(struct cursor *in, struct vector *out);

/* ---- the writer table ---- */

/* Maps 64-bit writer ids to small indexes ("places"). Stored values use the index instead
 * of the id, which saves space. The table must be saved with any data that uses its
 * indexes. To load the table, call writers_place() for each writer id in index order. */
struct writers {
    struct mem *mem;
    uint64_t *at; /* The writer ids, by index. An index is never reassigned. */
    uint32_t n, cap;
    struct hmap places; /* Maps a writer id to its index + 1. */
};

/* Returns an empty writer table. */
struct writers writers_new(struct mem *mem);
/* Frees the table's memory and leaves the table empty. */
void writers_free(struct writers *w);
/* Returns the index of the writer id `writer`. Adds the id to the table if it is not
 * there yet. */
uint32_t writers_place(struct writers *w, uint64_t writer);
/* Sets *writer to the writer id with index `place`. Returns false if there is no such
 * index. */
MUST_USE bool writers_at(const struct writers *w, uint64_t place, uint64_t *writer);

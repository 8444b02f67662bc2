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
 *      struct version_vector seen = version_vector_new(mem);
 *      if (version_vector_is_next(&seen, dot))        is this the writer's next change?
 *          version_vector_advance(&seen, dot);
 *      version_vector_includes(&seen, older)           true for every earlier dot of that writer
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
static inline int dot_compare(struct dot a, struct dot b)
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
static inline bool dot_is_in_array(struct dot d, const struct dot *dots, uint32_t n)
{
    for (uint32_t i = 0; i < n; i++)
        if (dot_equal(d, dots[i])) return true;
    return false;
}

struct version_vector {
    struct mem *mem;
    /* For each writer id, the last sequence number seen. Sorted by writer id, so that
     * equal vectors have equal encodings (V2 at the top of this file). */
    struct dot *at;
    uint32_t n, cap;
};

/* Returns an empty version vector. Nothing is allocated yet. */
struct version_vector version_vector_new(struct mem *mem);
/* Frees the vector's memory and leaves the vector empty. */
void version_vector_free(struct version_vector *v);
/* Returns a copy of `v`, allocated from `mem`. */
struct version_vector version_vector_copy(struct mem *mem, const struct version_vector *v);
/* Returns the last sequence number of `writer` that `v` has seen, or 0 if there is
 * none. */
uint64_t version_vector_get(const struct version_vector *v, uint64_t writer);
/* Returns true if `v` includes the change `d`. */
static inline bool version_vector_includes(const struct version_vector *v, struct dot d)
{
    return version_vector_get(v, d.writer) >= d.n;
}
/* Returns true if the sequence number of `d` is exactly one higher than the last one that
 * `v` has for d.writer. */
static inline bool version_vector_is_next(const struct version_vector *v, struct dot d)
{
    return version_vector_get(v, d.writer) + 1 == d.n;
}
/* Returns true if `v` includes every change that `other` includes. */
bool version_vector_covers(const struct version_vector *v, const struct version_vector *other);
/* Raises the sequence number of d.writer in `v` to d.n, unless that number is already
 * higher. */
void version_vector_advance(struct version_vector *v, struct dot d);
/* Merges `other` into `v` by taking the maximum for each writer. */
void version_vector_merge(struct version_vector *v, const struct version_vector *other);

/* Appends the vector as a varint count, followed by u64 writer, varint n for each
 * element. */
void version_vector_encode(struct buf *out, const struct version_vector *v);
/* Decodes a vector into the initialized vector `out`, replacing its contents. Returns
 * false and leaves `out` empty if the input is malformed. */
MUST_USE bool version_vector_decode(struct cursor *in, struct version_vector *out);

/* ---- the writer table ---- */

/* Maps 64-bit writer ids to small indexes. Stored values use the index instead of the id, which
 * saves space. The table must be saved with any data that uses its indexes. To load the table, call
 * writer_table_intern() for each writer id in index order. */
struct writer_table {
    struct mem *mem;
    uint64_t *at; /* The writer ids, by index. */
    uint32_t n, cap;
    struct hmap index_by_id; /* Maps a writer id to its index + 1. */
};

/* Returns an empty writer table. */
struct writer_table writer_table_new(struct mem *mem);
/* Frees the table's memory and leaves the table empty. */
void writer_table_free(struct writer_table *w);
/* Returns the index of the writer id `writer`. Adds the id to the table if it is not
 * there yet. */
uint32_t writer_table_intern(struct writer_table *w, uint64_t writer);
/* Removes the writer id that was added last. No stored value may use its index. */
void writer_table_remove_last(struct writer_table *w);
/* Sets *writer to the writer id with index `writer_index`. Returns false if there is no such
 * index. */
MUST_USE bool writer_table_get(const struct writer_table *w, uint64_t writer_index,
                               uint64_t *writer);

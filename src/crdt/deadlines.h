/* SPDX-License-Identifier: Apache-2.0 */
/* Expiry times ("deadlines") in MODE multi, as a CRDT.
 *
 * An expiry time belongs not to a key but to one "part" of the key. A part is either one
 * of the key's concurrently written values (a version, crdt/reg.h) or one writer's sum of
 * increments (a counter row, crdt/counter.h). Each part is identified by a dot, the id of
 * the write that created the part.
 *
 * The expiry times of a part form a multi-value register. A new expiry time replaces
 * those that the writing replica had seen, and the longest of the concurrent ones
 * applies. The shorter ones must be kept too, because a later write may have seen, and
 * may replace, only the longest.
 *
 *      deadlines_put(&d, &deadline, replaced, n_replaced);
 *      if (now_ms > deadlines_longest(&d, part))         the part has expired
 *      deadlines_drop(&d, part);                         after the part is removed */
#pragma once

#include "crdt/dot.h"

/* One expiry time. `dot` and `time` are the id and timestamp of the write that set the
 * expiry time. */
struct deadline {
    /* The id of the data that expires: a written value, or one writer's sum of increments
     * (counter row). */
    struct dot of;
    struct dot dot;
    int64_t time;
    /* The last millisecond (Unix time) in which the data is visible. INT64_MAX means no
     * TTL, as set by PERSIST. */
    int64_t ms;
};

struct deadlines {
    struct mem *mem;
    /* The expiry times, sorted by the id of the data that expires (`of`), and then by the
     * id of the write that set the expiry time (`dot`). */
    struct deadline *at;
    uint32_t n, cap;
};

/* Returns an empty set of expiry times. */
struct deadlines deadlines_new(struct mem *mem);
/* Frees the set's memory and leaves the set empty. */
void deadlines_free(struct deadlines *d);

/* Adds the expiry time `one`. Also removes the expiry times of the same value version or
 * counter row (one->of) that were set by the writes listed in `replaced`. */
void deadlines_put(struct deadlines *d, const struct deadline *one, const struct dot *replaced,
                   uint32_t n_replaced);
/* Removes all expiry times of the data with the id `of`, which is a written value or one
 * writer's sum of increments. */
void deadlines_drop(struct deadlines *d, struct dot of);
/* Returns the latest of the concurrent expiry times of the data with the id `of`, which
 * is a written value or one writer's sum of increments. Returns INT64_MAX if that data
 * has no expiry time. */
int64_t deadlines_longest(const struct deadlines *d, struct dot of);
/* Merges the sets `a` and `b` from two replicas, whose version vectors are `seen_a` and
 * `seen_b`. An expiry time survives if both sets have it, or if the replica that lacks it
 * has not seen the write that set it. The result replaces the contents of `out`, which
 * must be a third set. The caller must then drop the expiry times of values that did not
 * survive their own merge. */
void deadlines_join(struct deadlines *out, const struct deadlines *a, const struct vector *seen_a,
                    const struct deadlines *b, const struct vector *seen_b);

/* Appends the expiry time `d` to `out`, without d->of. The encoding is: varint index of
 * d->dot.writer in the table `w`, varint d->dot.n, i64 d->time, i64 d->ms. */
void deadline_encode(struct buf *out, const struct deadline *d, struct writers *w);
/* Decodes one expiry time of the value version or counter row with the id `of`, and
 * appends the result to `out`. Returns false if the input is malformed or does not sort
 * after the last element of `out`. */
MUST_USE bool deadlines_decode(struct cursor *in, struct dot of, const struct writers *w,
                               struct deadlines *out);

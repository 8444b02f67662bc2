/* SPDX-License-Identifier: Apache-2.0 */
/* counter - a number that many writers add to, and none of their additions is lost.
 *
 * Each writer has a row: all that it has added since its write `since`.  A write that
 * sets or deletes the counter names how much it saw of each row, and that much is gone
 * from it.  An addition that it had not seen stays.  Both travel as tallies.
 *
 *     value = the newest SET (crdt/reg.h) + all rows (sum - gone)
 *
 *     struct tally t = counter_next(row, dot, amount);     INCR; at its own site too:
 *     counter_add(&c, &t, NULL, 0);
 *     counter_take(&c, seen, n_seen);                      SET, DEL: `all` of each row
 *
 * K1  counter_join() is commutative, associative and idempotent, for counters with their
 *     vectors
 * K2  rows are in the order of writers, then of `since`: sites that have seen the same writes hold equal
 *     counters
 * K3  a row of which all is gone (gone_n == all.n) never grows again: its writer begins a
 *     new one.  So it may be forgotten once all have seen that
 * K4  a new row replaces its writer's older rows, except those that the write keeps.  A
 *     writer keeps rows that have expired, because another site may have extended their TTL
 *
 * Amounts   whole numbers are summed modulo 2^128 and bounded as they are read; what
 *           INCRBYFLOAT adds is summed apart, in the order of writers, so all sites print
 *           the same digits; a sum of parts stays finite
 * Limits    none, as in crdt/reg.h.  Each write is heard once; the vector sees to that
 */
#pragma once

#include "crdt/dot.h"

__extension__ typedef __int128 whole_t;

struct amount {
    whole_t whole;
    double part;
};

struct tally {
    uint64_t writer;
    uint64_t since; /* its write with which the row began, from 1 */
    uint64_t n;     /* its last that added, >= since */
    struct amount sum;
};

struct counter_row {
    struct tally all;
    uint64_t gone_n; /* up to this one what it added was taken away; 0: nothing */
    struct amount gone;
    /* The version or row from which this row inherited its TTL; n is 0 if there is none. */
    struct dot follows;
    /* The exact result of the row's last addition (cell_put_result()), or empty.  Borrowed. */
    struct bytes result;
};

static inline bool counter_row_is_empty(const struct counter_row *row) /* K3 */
{
    return row->gone_n == row->all.n;
}

/* Returns the write with which the row began, which identifies the row. */
static inline struct dot counter_row_dot(const struct counter_row *row)
{
    return (struct dot){row->all.writer, row->all.since};
}

struct counter {
    struct mem *mem;
    struct counter_row *at; /* K2 */
    uint32_t n, cap;
};

struct counter counter_new(struct mem *mem);
void counter_free(struct counter *c);
/* Returns the writer's newest row, or NULL. */
const struct counter_row *counter_row(const struct counter *c, uint64_t writer);
/* Returns the row that began with the write `since`, or NULL. */
const struct counter_row *counter_row_at(const struct counter *c, struct dot since);

/* Returns the tally after adding `more` to the writer's `row`, which may be NULL. */
struct tally counter_next(const struct counter_row *row, struct dot dot,
                          struct amount more);
/* Stores the tally and returns its row, or NULL if the counter already has a later write of
 * that writer.  If the tally begins a row, `kept` lists the older rows that stay (K4). */
struct counter_row *counter_add(struct counter *c, const struct tally *t,
                                const struct dot *kept, uint32_t n_kept);
void counter_take(struct counter *c, const struct tally *seen, uint32_t n_seen);
/* The row whose last write is this one, if all of it is gone.  Only when that is settled:
 * a site that has not seen it would add to the old row, and bring back all of it. */
void counter_forget(struct counter *c, struct dot last);
/* `out` is neither of both, and loses its old rows. */
void counter_join(struct counter *out, const struct counter *a,
                  const struct vector *seen_a, const struct counter *b,
                  const struct vector *seen_b);

struct amount amount_plus(struct amount a, struct amount b);
struct amount counter_row_sum(const struct counter_row *row); /* less what is gone */
struct amount counter_sum(const struct counter *c);           /* of all rows */
/* The whole part within 64 bits; *bounded: it was not. */
int64_t amount_bound(struct amount a, bool *bounded);

/* The whole number as zigzag and varint, in 19 bytes at most; with `part` then f64 part. */
void amount_encode(struct buf *out, struct amount a, bool part);
MUST_USE bool amount_decode(struct cursor *in, bool part, struct amount *out);
/* varint count, then each row:
 *   varint place * 4 + (2: some is gone) + (1: has parts), [extras], varint since,
 *   varint n - since, amount sum, [varint gone_n - since, amount gone]
 *   extras (level 4): u8 0, varint follows.n, [varint place of its writer], blob result */
void counter_encode(struct buf *out, const struct counter *c, struct writers *w);
/* Into a counter that is there; it loses its old rows, also if this is false. */
MUST_USE bool counter_decode(struct cursor *in, const struct writers *w,
                             struct counter *out);

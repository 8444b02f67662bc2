/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the counter CRDT described in counter.h. */
#include "crdt/counter.h"

#include <float.h>
#include <math.h>

#include "crdt/rows.h"

__extension__ typedef unsigned __int128 bits_t;

enum { ROW_PARTS = 1, ROW_GONE = 2, WHOLE_BYTES = 19 };

struct counter counter_new(struct mem *mem)
{
    return (struct counter){.mem = mem};
}

void counter_free(struct counter *c)
{
    mem_free(c->mem, c->at, c->cap * sizeof *c->at);
    *c = counter_new(c->mem);
}

/* Returns the position in c->at just after all rows whose id (writer, first sequence
 * number) sorts at or before `since`. */
static uint32_t place_after(const struct counter *c, struct dot since)
{
    uint32_t i = c->n;

    while (i > 0 && dot_order(counter_row_dot(&c->at[i - 1]), since) > 0)
        i--;
    return i;
}

static struct counter_row *row_at(const struct counter *c, struct dot since)
{
    const uint32_t i = place_after(c, since);

    return i > 0 && dot_equal(counter_row_dot(&c->at[i - 1]), since) ? &c->at[i - 1] : NULL;
}

const struct counter_row *counter_row_at(const struct counter *c, struct dot since)
{
    return row_at(c, since);
}

const struct counter_row *counter_row(const struct counter *c, uint64_t writer)
{
    const uint32_t i = place_after(c, (struct dot){writer, UINT64_MAX});

    return i > 0 && c->at[i - 1].all.writer == writer ? &c->at[i - 1] : NULL;
}

static struct counter_row *insert(struct counter *c, const struct counter_row *row)
{
    const uint32_t i = place_after(c, counter_row_dot(row));

    c->at = rows_open(c->mem, c->at, &c->n, &c->cap, i, sizeof *row);
    c->at[i] = *row;
    return &c->at[i];
}

/* ---- amounts ---- */

/* Clamps `v` to a finite value. Other replicas would reject a log entry that contains an
 * infinity. */
static double finite(double v)
{
    return v > DBL_MAX ? DBL_MAX : v < -DBL_MAX ? -DBL_MAX : v;
}

struct amount amount_plus(struct amount a, struct amount b)
{
    return (struct amount){(whole_t)((bits_t)a.whole + (bits_t)b.whole), finite(a.part + b.part)};
}

struct amount counter_row_sum(const struct counter_row *row)
{
    const struct amount gone = {(whole_t)(0 - (bits_t)row->gone.whole), -row->gone.part};

    return amount_plus(row->all.sum, gone);
}

struct amount counter_sum(const struct counter *c)
{
    struct amount sum = {0};

    for (uint32_t i = 0; i < c->n; i++)
        sum = amount_plus(sum, counter_row_sum(&c->at[i]));
    return sum;
}

int64_t amount_bound(struct amount a, bool *bounded)
{
    *bounded = a.whole < INT64_MIN || a.whole > INT64_MAX;
    if (!*bounded) return (int64_t)a.whole;
    return a.whole < 0 ? INT64_MIN : INT64_MAX;
}

/* ---- writes ---- */

struct tally counter_next(const struct counter_row *row, struct dot dot, struct amount more)
{
    /* Begin a new sum if the writer has none, or if a SET or DEL has reset all of the old
     * one. Other replicas may already have removed such a sum (K3 in counter.h). */
    if (row == NULL || counter_row_is_empty(row))
        return (struct tally){dot.writer, dot.n, dot.n, more};
    return (struct tally){dot.writer, row->all.since, dot.n, amount_plus(row->all.sum, more)};
}

static bool has_later_write(const struct counter *c, const struct tally *t)
{
    for (uint32_t i = 0; i < c->n; i++)
        if (c->at[i].all.writer == t->writer && c->at[i].all.n > t->n) return true;
    return false;
}

struct counter_row *counter_add(struct counter *c, const struct tally *t, const struct dot *kept,
                                uint32_t n_kept)
{
    struct counter_row *row = row_at(c, (struct dot){t->writer, t->since});
    uint32_t left = 0;

    check(t->since > 0 && t->since <= t->n);
    if (has_later_write(c, t)) return NULL;
    /* Update the writer's existing sum (row), unless this write begins a row. A row has
     * the id of the log entry that began it, so a transaction that increments, deletes
     * and increments again begins two rows with the same id. The second row must replace
     * the first, because the delete applied only to the first. */
    if (row != NULL && t->since != t->n) {
        row->all = *t;
        return row;
    }
    for (uint32_t i = 0; i < c->n; i++) {
        const struct dot old = counter_row_dot(&c->at[i]);

        if (old.writer != t->writer || (old.n < t->since && dot_is_among(old, kept, n_kept)))
            c->at[left++] = c->at[i];
    }
    c->n = left;
    return insert(c, &(struct counter_row){.all = *t});
}

void counter_take(struct counter *c, const struct tally *seen, uint32_t n_seen)
{
    for (uint32_t i = 0; i < n_seen; i++) {
        struct counter_row *row = row_at(c, (struct dot){seen[i].writer, seen[i].since});

        /* If this writer's sum of increments (row) is missing, the row was already reset
         * completely and removed, so there is nothing to reset (K3 in counter.h). */
        if (row == NULL) continue;
        if (seen[i].n <= row->gone_n || seen[i].n > row->all.n) continue;
        row->gone_n = seen[i].n;
        row->gone = seen[i].sum;
    }
}

void counter_forget(struct counter *c, struct dot last)
{
    uint32_t left = 0;

    for (uint32_t i = 0; i < c->n; i++) {
        const struct counter_row *row = &c->at[i];

        if (row->all.writer != last.writer || row->all.n != last.n || row->gone_n != last.n)
            c->at[left++] = *row;
    }
    c->n = left;
}

/* ---- merging ---- */

static struct counter_row join_rows(const struct counter_row *a, const struct counter_row *b)
{
    struct counter_row joined = a->all.n >= b->all.n ? *a : *b;
    const struct counter_row *more = a->gone_n >= b->gone_n ? a : b;

    joined.gone_n = more->gone_n;
    joined.gone = more->gone;
    return joined;
}

/* Adds to `out` the rows (per-writer sums) of the counter `of` that survive a merge with
 * another replica's counter `other`. `seen_other` is that replica's version vector. If
 * the other replica has seen a row's last increment but lacks the row, that replica has
 * removed or replaced the row, so the row is dropped. */
static void keep_rows(struct counter *out, const struct counter *of, const struct counter *other,
                      const struct vector *seen_other)
{
    for (uint32_t i = 0; i < of->n; i++) {
        const struct counter_row *row = &of->at[i], *same = row_at(other, counter_row_dot(row));
        const struct dot last = {row->all.writer, row->all.n};

        if (row_at(out, counter_row_dot(row)) != NULL) continue;
        if (same == NULL && vector_sees(seen_other, last)) continue;
        const struct counter_row joined = same != NULL ? join_rows(row, same) : *row;
        insert(out, &joined);
    }
}

void counter_join(struct counter *out, const struct counter *a, const struct vector *seen_a,
                  const struct counter *b, const struct vector *seen_b)
{
    check(out != a && out != b);

    out->n = 0;
    keep_rows(out, a, b, seen_b);
    keep_rows(out, b, a, seen_a);
}

/* ---- encoding ---- */

static void put_whole(struct buf *out, whole_t v)
{
    /* Zigzag encoding keeps small negative numbers short. */
    bits_t left = (bits_t)v << 1 ^ (v < 0 ? ~(bits_t)0 : 0);

    for (; left >= 0x80; left >>= 7)
        buf_put_u8(out, (uint8_t)(left | 0x80));
    buf_put_u8(out, (uint8_t)left);
}

static bool get_whole(struct cursor *in, whole_t *out)
{
    bits_t v = 0;
    uint8_t byte = 0x80;

    for (int i = 0; byte & 0x80; i++) {
        if (i == WHOLE_BYTES || !get_u8(in, &byte)) return false;
        if (byte == 0 && i > 0) return false; /* Reject an overlong encoding. */
        /* The last byte holds only 2 of the 128 bits. */
        if (byte > 3 && i == WHOLE_BYTES - 1) return false;
        v |= (bits_t)(byte & 0x7f) << (7 * i);
    }
    *out = (whole_t)(v >> 1 ^ (v & 1 ? ~(bits_t)0 : 0));
    return true;
}

static uint64_t bits_of(double v)
{
    uint64_t bits;

    memcpy(&bits, &v, sizeof bits);
    return bits;
}

void amount_encode(struct buf *out, struct amount a, bool part)
{
    put_whole(out, a.whole);
    if (part) buf_put_u64(out, bits_of(a.part));
}

bool amount_decode(struct cursor *in, bool part, struct amount *out)
{
    uint64_t bits = 0;

    if (!get_whole(in, &out->whole) || (part && !get_u64(in, &bits))) return false;
    memcpy(&out->part, &bits, sizeof bits);
    return isfinite(out->part);
}

static bool has_parts(const struct counter_row *row)
{
    return bits_of(row->all.sum.part) != 0 || bits_of(row->gone.part) != 0;
}

static void put_extras(struct buf *out, const struct counter_row *row, struct writers *w)
{
    if (LIKELY(row->follows.n == 0 && row->result.len == 0)) return;
    buf_put_u8(out, 0);
    buf_put_varint(out, row->follows.n);
    if (row->follows.n > 0) buf_put_varint(out, writers_place(w, row->follows.writer));
    buf_put_blob(out, row->result);
}

/* Decodes the optional fields of one writer's sum of increments (row): `follows`, the
 * source of an inherited TTL, and `result`, the exact result of a floating-point
 * increment. The caller has read the 0 byte that introduces them. Returns false if they
 * are malformed. */
static bool get_extras(struct cursor *in, const struct writers *w, struct counter_row *out)
{
    uint64_t place;

    if (!get_varint(in, &out->follows.n)) return false;
    if (out->follows.n > 0 &&
        (!get_varint(in, &place) || !writers_at(w, place, &out->follows.writer)))
        return false;
    return get_blob(in, &out->result) && (out->follows.n > 0 || out->result.len > 0);
}

void counter_encode(struct buf *out, const struct counter *c, struct writers *w)
{
    buf_put_varint(out, c->n);
    for (uint32_t i = 0; i < c->n; i++) {
        const struct counter_row *row = &c->at[i];
        const struct tally *all = &row->all;
        const bool parts = has_parts(row), gone = row->gone_n > 0;

        buf_put_varint(out, (uint64_t)writers_place(w, all->writer) * 4 + (gone ? ROW_GONE : 0) +
                                (parts ? ROW_PARTS : 0));
        put_extras(out, row, w);
        buf_put_varint(out, all->since);
        buf_put_varint(out, all->n - all->since);
        amount_encode(out, all->sum, parts);
        if (!gone) continue;
        buf_put_varint(out, row->gone_n - all->since);
        amount_encode(out, row->gone, parts);
    }
}

static bool get_row(struct cursor *in, const struct writers *w, struct counter_row *out)
{
    struct tally *all = &out->all;
    uint64_t head, more;

    *out = (struct counter_row){0};
    if (!get_varint(in, &head) || !writers_at(w, head / 4, &all->writer)) return false;
    if (!get_varint(in, &all->since)) return false;
    if (all->since == 0 && (!get_extras(in, w, out) || !get_varint(in, &all->since))) return false;
    if (all->since == 0) return false;
    if (!get_varint(in, &more) || more > UINT64_MAX - all->since) return false;
    all->n = all->since + more;
    if (!amount_decode(in, head & ROW_PARTS, &all->sum)) return false;
    if (head & ROW_GONE) {
        uint64_t gone;
        if (!get_varint(in, &gone) || gone > more) return false;
        out->gone_n = all->since + gone;
        if (!amount_decode(in, head & ROW_PARTS, &out->gone)) return false;
    }
    return has_parts(out) == (head & ROW_PARTS);
}

static bool get_rows(struct cursor *in, const struct writers *w, struct counter *out)
{
    uint64_t count;
    struct counter_row row;

    if (!get_varint(in, &count)) return false;
    for (uint64_t i = 0; i < count; i++) {
        if (!get_row(in, w, &row)) return false;
        if (out->n > 0 &&
            dot_order(counter_row_dot(&out->at[out->n - 1]), counter_row_dot(&row)) >= 0)
            return false;
        insert(out, &row);
    }
    return true;
}

bool counter_decode(struct cursor *in, const struct writers *w, struct counter *out)
{
    struct cursor at = *in;

    out->n = 0;
    if (!get_rows(&at, w, out)) {
        out->n = 0;
        return false;
    }
    *in = at;
    return true;
}

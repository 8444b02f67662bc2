/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the sets of expiry times described in deadlines.h. */
#include "crdt/deadlines.h"

#include "crdt/rows.h"

struct deadlines deadlines_new(struct mem *mem)
{
    return (struct deadlines){.mem = mem};
}

void deadlines_free(struct deadlines *d)
{
    mem_free(d->mem, d->at, d->cap * sizeof *d->at);
    *d = deadlines_new(d->mem);
}

static int order(const struct deadline *a, const struct deadline *b)
{
    const int of = dot_order(a->of, b->of);

    return of != 0 ? of : dot_order(a->dot, b->dot);
}

static void insert(struct deadlines *d, const struct deadline *one)
{
    uint32_t i = d->n;

    while (i > 0 && order(&d->at[i - 1], one) > 0)
        i--;
    d->at = rows_open(d->mem, d->at, &d->n, &d->cap, i, sizeof *one);
    d->at[i] = *one;
}

void deadlines_put(struct deadlines *d, const struct deadline *one, const struct dot *replaced,
                   uint32_t n_replaced)
{
    uint32_t kept = 0;

    for (uint32_t i = 0; i < d->n; i++) {
        const struct deadline *old = &d->at[i];
        const bool ends = dot_equal(old->dot, one->dot) ||
                          dot_is_among(old->dot, replaced, n_replaced);
        if (!ends || !dot_equal(old->of, one->of)) d->at[kept++] = *old;
    }
    d->n = kept;
    insert(d, one);
}

void deadlines_drop(struct deadlines *d, struct dot of)
{
    uint32_t kept = 0;

    for (uint32_t i = 0; i < d->n; i++)
        if (!dot_equal(d->at[i].of, of)) d->at[kept++] = d->at[i];
    d->n = kept;
}

int64_t deadlines_longest(const struct deadlines *d, struct dot of)
{
    int64_t longest = INT64_MIN;
    bool any = false;

    for (uint32_t i = 0; i < d->n; i++) {
        if (!dot_equal(d->at[i].of, of)) continue;
        if (d->at[i].ms > longest) longest = d->at[i].ms;
        any = true;
    }
    return any ? longest : INT64_MAX;
}

/* ---- merging ---- */

static bool has(const struct deadlines *d, const struct deadline *one)
{
    for (uint32_t i = 0; i < d->n; i++)
        if (order(&d->at[i], one) == 0) return true;
    return false;
}

static void keep(struct deadlines *out, const struct deadlines *of, const struct deadlines *other,
                 const struct vector *seen_other)
{
    for (uint32_t i = 0; i < of->n; i++) {
        const struct deadline *d = &of->at[i];
        const bool survives = has(other, d) || !vector_sees(seen_other, d->dot);

        if (survives && !has(out, d)) insert(out, d);
    }
}

void deadlines_join(struct deadlines *out, const struct deadlines *a, const struct vector *seen_a,
                    const struct deadlines *b, const struct vector *seen_b)
{
    check(out != a && out != b);

    out->n = 0;
    keep(out, a, b, seen_b);
    keep(out, b, a, seen_a);
}

/* ---- encoding ---- */

void deadline_encode(struct buf *out, const struct deadline *d, struct writers *w)
{
    buf_put_varint(out, writers_place(w, d->dot.writer));
    buf_put_varint(out, d->dot.n);
    buf_put_u64(out, (uint64_t)d->time);
    buf_put_u64(out, (uint64_t)d->ms);
}

bool deadlines_decode(struct cursor *in, struct dot of, const struct writers *w,
                      struct deadlines *out)
{
    struct deadline d = {.of = of};
    uint64_t place, time, ms;

    if (!get_varint(in, &place) || !writers_at(w, place, &d.dot.writer)) return false;
    if (!get_varint(in, &d.dot.n) || d.dot.n == 0) return false;
    if (!get_u64(in, &time) || !get_u64(in, &ms)) return false;
    d.time = (int64_t)time;
    d.ms = (int64_t)ms;
    if (out->n > 0 && order(&out->at[out->n - 1], &d) >= 0) return false;
    insert(out, &d);
    return true;
}

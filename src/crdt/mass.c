/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the mass writes described in mass.h. */
#include "crdt/mass.h"

struct mass_write mass_new(struct mem *mem)
{
    return (struct mass_write){.after = vector_new(mem), .upto = vector_new(mem)};
}

struct mass_write mass_copy(struct mem *mem, const struct mass_write *w)
{
    return (struct mass_write){w->dot, w->time, w->until_ms, vector_copy(mem, &w->after),
                               vector_copy(mem, &w->upto)};
}

void mass_free(struct mass_write *w)
{
    vector_free(&w->after);
    vector_free(&w->upto);
}

static bool vectors_equal(const struct vector *a, const struct vector *b)
{
    return vector_covers(a, b) && vector_covers(b, a);
}

bool mass_equal(const struct mass_write *a, const struct mass_write *b)
{
    return dot_equal(a->dot, b->dot) && a->until_ms == b->until_ms &&
           vectors_equal(&a->after, &b->after) && vectors_equal(&a->upto, &b->upto);
}

bool mass_covers(const struct mass_write *w, struct dot first, uint64_t last)
{
    return !vector_sees(&w->after, first) && last <= vector_of(&w->upto, first.writer);
}

/* ---- applying ---- */

static bool remove_parts(const struct mass_write *w, struct cell *c)
{
    bool changed = false;

    for (uint32_t i = c->reg.n; i-- > 0;) {
        const struct dot dot = c->reg.at[i].dot;

        if (c->reg.at[i].gone || !mass_covers(w, dot, dot.n)) continue;
        if (c->reg.lww)
            reg_bury(&c->reg, dot);
        else
            reg_remove(&c->reg, &dot, 1);
        changed = true;
    }
    for (uint32_t i = 0; i < c->counter.n; i++) {
        const struct counter_row row = c->counter.at[i];

        if (counter_row_is_empty(&row) || !mass_covers(w, counter_row_dot(&row), row.all.n))
            continue;
        counter_take(&c->counter, &row.all, 1);
        changed = true;
    }
    return changed;
}

/* Removes the expiry times of `part` that the writing replica had seen, and returns the
 * expiry time that replaces them. */
static struct deadline replace_times(const struct mass_write *w, struct deadlines *d,
                                     struct dot part)
{
    uint32_t kept = 0;

    for (uint32_t i = 0; i < d->n; i++)
        if (!dot_equal(d->at[i].of, part) || !vector_sees(&w->upto, d->at[i].dot))
            d->at[kept++] = d->at[i];
    d->n = kept;
    return (struct deadline){part, w->dot, w->time, w->until_ms};
}

/* A row gets the expiry time even if it is reset completely. On another replica the same
 * row may already have a concurrent increment, and both must reach the same state. */
static bool hide_parts(const struct mass_write *w, struct cell *c)
{
    bool changed = false;

    for (uint32_t i = 0; i < c->reg.n; i++) {
        const struct dot dot = c->reg.at[i].dot;

        if (c->reg.at[i].gone || !mass_covers(w, dot, dot.n)) continue;
        const struct deadline d = replace_times(w, &c->reg.deadlines, dot);
        reg_deadline(&c->reg, &d, NULL, 0);
        changed = true;
    }
    for (uint32_t i = 0; i < c->counter.n; i++) {
        const struct dot dot = counter_row_dot(&c->counter.at[i]);

        if (!mass_covers(w, dot, dot.n)) continue;
        const struct deadline d = replace_times(w, &c->row_times, dot);
        deadlines_put(&c->row_times, &d, NULL, 0);
        changed = true;
    }
    return changed;
}

bool mass_apply(const struct mass_write *w, struct cell *c)
{
    return w->until_ms == 0 ? remove_parts(w, c) : hide_parts(w, c);
}

/* ---- encoding ---- */

void mass_encode(struct buf *out, const struct mass_write *w)
{
    buf_put_u64(out, w->dot.writer);
    buf_put_varint(out, w->dot.n);
    buf_put_u64(out, (uint64_t)w->time);
    buf_put_varint(out, (uint64_t)w->until_ms);
    vector_encode(out, &w->after);
    vector_encode(out, &w->upto);
}

bool mass_decode(struct cursor *in, struct mass_write *out)
{
    uint64_t time, until_ms;

    if (!get_u64(in, &out->dot.writer) || !get_varint(in, &out->dot.n)) return false;
    if (!get_u64(in, &time) || !get_varint(in, &until_ms)) return false;
    out->time = (int64_t)time;
    out->until_ms = (int64_t)until_ms;
    return out->dot.n > 0 && until_ms < INT64_MAX && vector_decode(in, &out->after) &&
           vector_decode(in, &out->upto);
}

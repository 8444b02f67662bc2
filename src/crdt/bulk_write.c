/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the bulk writes described in bulk_write.h. */
#include "crdt/bulk_write.h"

struct bulk_write bulk_write_new(struct mem *mem)
{
    return (struct bulk_write){.after = version_vector_new(mem), .upto = version_vector_new(mem)};
}

struct bulk_write bulk_write_copy(struct mem *mem, const struct bulk_write *w)
{
    return (struct bulk_write){w->dot, w->time, w->expires_at_ms,
                               version_vector_copy(mem, &w->after),
                               version_vector_copy(mem, &w->upto)};
}

void bulk_write_free(struct bulk_write *w)
{
    version_vector_free(&w->after);
    version_vector_free(&w->upto);
}

static bool vectors_equal(const struct version_vector *a, const struct version_vector *b)
{
    return version_vector_covers(a, b) && version_vector_covers(b, a);
}

bool bulk_write_equal(const struct bulk_write *a, const struct bulk_write *b)
{
    return dot_equal(a->dot, b->dot) && a->expires_at_ms == b->expires_at_ms &&
           vectors_equal(&a->after, &b->after) && vectors_equal(&a->upto, &b->upto);
}

bool bulk_write_covers(const struct bulk_write *w, struct dot first, uint64_t last)
{
    return !version_vector_includes(&w->after, first) &&
           last <= version_vector_get(&w->upto, first.writer);
}

/* ---- applying ---- */

static bool remove_covered_parts(const struct bulk_write *w, struct cell *c)
{
    bool changed = false;

    for (uint32_t i = c->reg.n; i-- > 0;) {
        const struct dot dot = c->reg.at[i].dot;

        if (c->reg.at[i].is_tombstone || !bulk_write_covers(w, dot, dot.n)) continue;
        if (c->reg.lww)
            reg_make_tombstone(&c->reg, dot);
        else
            reg_remove_versions(&c->reg, &dot, 1);
        changed = true;
    }
    for (uint32_t i = 0; i < c->counter.n; i++) {
        const struct counter_row row = c->counter.at[i];

        if (counter_row_is_fully_reset(&row) ||
            !bulk_write_covers(w, counter_row_dot(&row), row.total.n))
            continue;
        counter_apply_reset(&c->counter, &row.total, 1);
        changed = true;
    }
    return changed;
}

/* Removes the expiry times of `part` that the writing replica had seen, and returns the
 * expiry time that replaces them. */
static struct part_expiry replace_seen_expiries(const struct bulk_write *w, struct expiry_set *d,
                                                struct dot part)
{
    const struct part_expiry expiry = {part, w->dot, w->time, w->expires_at_ms};
    uint32_t n_retained = 0;

    for (uint32_t i = 0; i < d->n; i++)
        if (!expiries_share_register(&d->at[i], &expiry) ||
            !version_vector_includes(&w->upto, d->at[i].dot))
            d->at[n_retained++] = d->at[i];
    d->n = n_retained;
    return expiry;
}

/* Set the expiry time even on a counter row (one writer's sum of increments) that was reset
 * completely. On another replica that row may already have a concurrent increment, and both
 * replicas must reach the same state. */
static bool expire_covered_parts(const struct bulk_write *w, struct cell *c)
{
    bool changed = false;

    for (uint32_t i = 0; i < c->reg.n; i++) {
        const struct dot dot = c->reg.at[i].dot;

        if (c->reg.at[i].is_tombstone || !bulk_write_covers(w, dot, dot.n)) continue;
        const struct part_expiry d = replace_seen_expiries(w, &c->reg.expiries, dot);
        reg_set_expiry(&c->reg, &d, NULL, 0);
        changed = true;
    }
    for (uint32_t i = 0; i < c->counter.n; i++) {
        const struct dot dot = counter_row_dot(&c->counter.at[i]);

        if (!bulk_write_covers(w, dot, dot.n)) continue;
        const struct part_expiry d = replace_seen_expiries(w, &c->row_expiries, dot);
        expiry_set_put(&c->row_expiries, &d, NULL, 0);
        changed = true;
    }
    return changed;
}

bool bulk_write_apply(const struct bulk_write *w, struct cell *c)
{
    return w->expires_at_ms == 0 ? remove_covered_parts(w, c) : expire_covered_parts(w, c);
}

/* ---- encoding ---- */

void bulk_write_encode(struct buf *out, const struct bulk_write *w)
{
    buf_put_u64(out, w->dot.writer);
    buf_put_varint(out, w->dot.n);
    buf_put_u64(out, (uint64_t)w->time);
    buf_put_varint(out, (uint64_t)w->expires_at_ms);
    version_vector_encode(out, &w->after);
    version_vector_encode(out, &w->upto);
}

bool bulk_write_decode(struct cursor *in, struct bulk_write *out)
{
    uint64_t time, expires_at_ms;

    if (!get_u64(in, &out->dot.writer) || !get_varint(in, &out->dot.n)) return false;
    if (!get_u64(in, &time) || !get_varint(in, &expires_at_ms)) return false;
    out->time = (int64_t)time;
    out->expires_at_ms = (int64_t)expires_at_ms;
    return out->dot.n > 0 && expires_at_ms < INT64_MAX && version_vector_decode(in, &out->after) &&
           version_vector_decode(in, &out->upto);
}

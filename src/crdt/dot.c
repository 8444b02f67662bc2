/* SPDX-License-Identifier: Apache-2.0 */
/* Implements version vectors, and the table that maps writer ids to small indexes. dot.h
 * defines the terms. */
#include "crdt/dot.h"

#include "crdt/rows.h"

struct vector vector_new(struct mem *mem)
{
    return (struct vector){.mem = mem};
}

void vector_free(struct vector *v)
{
    mem_free(v->mem, v->at, v->cap * sizeof *v->at);
    *v = vector_new(v->mem);
}

struct vector vector_copy(struct mem *mem, const struct vector *v)
{
    struct vector copy = vector_new(mem);

    if (v->n == 0) return copy;
    copy.at = mem_alloc(mem, v->n * sizeof *v->at);
    copy.n = copy.cap = v->n;
    memcpy(copy.at, v->at, v->n * sizeof *v->at);
    return copy;
}

/* Returns the position of `writer` in the vector, or the insertion point if absent. */
static uint32_t row_of(const struct vector *v, uint64_t writer)
{
    uint32_t from = 0, to = v->n;

    while (from < to) {
        const uint32_t middle = from + (to - from) / 2;
        if (v->at[middle].writer < writer)
            from = middle + 1;
        else
            to = middle;
    }
    return from;
}

uint64_t vector_of(const struct vector *v, uint64_t writer)
{
    const uint32_t i = row_of(v, writer);

    return i < v->n && v->at[i].writer == writer ? v->at[i].n : 0;
}

bool vector_covers(const struct vector *v, const struct vector *other)
{
    for (uint32_t i = 0; i < other->n; i++)
        if (!vector_sees(v, other->at[i])) return false;
    return true;
}

void vector_raise(struct vector *v, struct dot d)
{
    const uint32_t i = row_of(v, d.writer);

    /* A version vector stores no element with sequence number 0, so that equal vectors
     * have equal encodings (V2 in dot.h). */
    if (d.n == 0) return;
    if (i < v->n && v->at[i].writer == d.writer) {
        /* A version vector never decreases (V1 in dot.h). */
        if (v->at[i].n < d.n) v->at[i].n = d.n;
        return;
    }
    v->at = rows_open(v->mem, v->at, &v->n, &v->cap, i, sizeof *v->at);
    v->at[i] = d;
}

void vector_join(struct vector *v, const struct vector *other)
{
    for (uint32_t i = 0; i < other->n; i++)
        vector_raise(v, other->at[i]);
}

void vector_encode(struct buf *out, const struct vector *v)
{
    buf_put_varint(out, v->n);
    for (uint32_t i = 0; i < v->n; i++) {
        buf_put_u64(out, v->at[i].writer);
        buf_put_varint(out, v->at[i].n);
    }
}

static bool get_rows(struct cursor *in, struct vector *out)
{
    uint64_t count;
    struct dot d;

    if (!get_varint(in, &count)) return false;
    for (uint64_t i = 0; i < count; i++) {
        if (!get_u64(in, &d.writer) || !get_varint(in, &d.n) || d.n == 0) return false;
        if (out->n > 0 && out->at[out->n - 1].writer >= d.writer) return false;
        out->at = rows_open(out->mem, out->at, &out->n, &out->cap, out->n, sizeof d);
        out->at[out->n - 1] = d;
    }
    return true;
}

bool vector_decode(struct cursor *in, struct vector *out)
{
    struct cursor at = *in;

    out->n = 0;
    if (!get_rows(&at, out)) {
        out->n = 0;
        return false;
    }
    *in = at;
    return true;
}

/* ---- the writer table ---- */

struct writers writers_new(struct mem *mem)
{
    return (struct writers){.mem = mem, .places = hmap_new(mem)};
}

void writers_free(struct writers *w)
{
    mem_free(w->mem, w->at, w->cap * sizeof *w->at);
    hmap_free(&w->places);
    *w = writers_new(w->mem);
}

uint32_t writers_place(struct writers *w, uint64_t writer)
{
    const void *place = hmap_find(&w->places, writer);

    if (LIKELY(place != NULL)) return (uint32_t)((uintptr_t)place - 1);
    w->at = rows_open(w->mem, w->at, &w->n, &w->cap, w->n, sizeof *w->at);
    w->at[w->n - 1] = writer;
    hmap_put(&w->places, writer, (void *)(uintptr_t)w->n);
    return w->n - 1;
}

bool writers_at(const struct writers *w, uint64_t place, uint64_t *writer)
{
    if (place >= w->n) return false;
    *writer = w->at[place];
    return true;
}

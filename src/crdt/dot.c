/* SPDX-License-Identifier: Apache-2.0 */
/* Implements version vectors, and the table that maps writer ids to small indexes. dot.h
 * defines the terms. */
#include "crdt/dot.h"

#include "crdt/array_insert.h"

struct version_vector version_vector_new(struct mem *mem)
{
    return (struct version_vector){.mem = mem};
}

void version_vector_free(struct version_vector *v)
{
    mem_free(v->mem, v->at, v->cap * sizeof *v->at);
    *v = version_vector_new(v->mem);
}

struct version_vector version_vector_copy(struct mem *mem, const struct version_vector *v)
{
    struct version_vector copy = version_vector_new(mem);

    if (v->n == 0) return copy;
    copy.at = mem_alloc(mem, v->n * sizeof *v->at);
    copy.n = copy.cap = v->n;
    memcpy(copy.at, v->at, v->n * sizeof *v->at);
    return copy;
}

/* Returns the position of `writer` in the vector, or the insertion point if absent. */
static uint32_t writer_lower_bound(const struct version_vector *v, uint64_t writer)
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

uint64_t version_vector_get(const struct version_vector *v, uint64_t writer)
{
    const uint32_t i = writer_lower_bound(v, writer);

    return i < v->n && v->at[i].writer == writer ? v->at[i].n : 0;
}

bool version_vector_covers(const struct version_vector *v, const struct version_vector *other)
{
    for (uint32_t i = 0; i < other->n; i++)
        if (!version_vector_includes(v, other->at[i])) return false;
    return true;
}

void version_vector_advance(struct version_vector *v, struct dot d)
{
    const uint32_t i = writer_lower_bound(v, d.writer);

    /* A version vector stores no element with sequence number 0, so that equal vectors
     * have equal encodings (V2 in dot.h). */
    if (d.n == 0) return;
    if (i < v->n && v->at[i].writer == d.writer) {
        /* A version vector never decreases (V1 in dot.h). */
        if (v->at[i].n < d.n) v->at[i].n = d.n;
        return;
    }
    v->at = array_insert_gap(v->mem, v->at, &v->n, &v->cap, i, sizeof *v->at);
    v->at[i] = d;
}

void version_vector_merge(struct version_vector *v, const struct version_vector *other)
{
    for (uint32_t i = 0; i < other->n; i++)
        version_vector_advance(v, other->at[i]);
}

void version_vector_encode(struct buf *out, const struct version_vector *v)
{
    buf_put_varint(out, v->n);
    for (uint32_t i = 0; i < v->n; i++) {
        buf_put_u64(out, v->at[i].writer);
        buf_put_varint(out, v->at[i].n);
    }
}

static bool decode_vector_elements(struct cursor *in, struct version_vector *out)
{
    uint64_t count;
    struct dot d;

    if (!get_varint(in, &count)) return false;
    for (uint64_t i = 0; i < count; i++) {
        if (!get_u64(in, &d.writer) || !get_varint(in, &d.n) || d.n == 0) return false;
        if (out->n > 0 && out->at[out->n - 1].writer >= d.writer) return false;
        out->at = array_insert_gap(out->mem, out->at, &out->n, &out->cap, out->n, sizeof d);
        out->at[out->n - 1] = d;
    }
    return true;
}

bool version_vector_decode(struct cursor *in, struct version_vector *out)
{
    struct cursor at = *in;

    out->n = 0;
    if (!decode_vector_elements(&at, out)) {
        out->n = 0;
        return false;
    }
    *in = at;
    return true;
}

/* ---- the writer table ---- */

struct writer_table writer_table_new(struct mem *mem)
{
    return (struct writer_table){.mem = mem, .index_by_id = hmap_new(mem)};
}

void writer_table_free(struct writer_table *w)
{
    mem_free(w->mem, w->at, w->cap * sizeof *w->at);
    hmap_free(&w->index_by_id);
    *w = writer_table_new(w->mem);
}

uint32_t writer_table_intern(struct writer_table *w, uint64_t writer)
{
    const void *found = hmap_find(&w->index_by_id, writer);

    if (LIKELY(found != NULL)) return (uint32_t)((uintptr_t)found - 1);
    w->at = array_insert_gap(w->mem, w->at, &w->n, &w->cap, w->n, sizeof *w->at);
    w->at[w->n - 1] = writer;
    hmap_put(&w->index_by_id, writer, (void *)(uintptr_t)w->n);
    return w->n - 1;
}

void writer_table_remove_last(struct writer_table *w)
{
    check(w->n > 0);
    hmap_remove(&w->index_by_id, w->at[--w->n]);
}

bool writer_table_get(const struct writer_table *w, uint64_t writer_index, uint64_t *writer)
{
    if (writer_index >= w->n) return false;
    *writer = w->at[writer_index];
    return true;
}

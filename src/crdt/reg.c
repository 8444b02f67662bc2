/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the multi-value and last-writer-wins registers described in reg.h. */
#include "crdt/reg.h"

#include "crdt/rows.h"

/* The maximum encoded size, in bytes, of three fields in the header of a stored value:
 * the writer's index and the sequence number (varints), and the timestamp. */
enum { HEAD_MAX = 10 + 10 + 8 };

struct reg reg_new(struct mem *mem, bool lww)
{
    return (struct reg){.mem = mem, .lww = lww, .deadlines = deadlines_new(mem)};
}

void reg_free(struct reg *r)
{
    mem_free(r->mem, r->at, r->cap * sizeof *r->at);
    deadlines_free(&r->deadlines);
    *r = reg_new(r->mem, r->lww);
}

static void clear(struct reg *r)
{
    r->n = r->deadlines.n = 0;
}

bool version_is_later(const struct version *a, const struct version *b)
{
    return a->time != b->time ? a->time > b->time : dot_order(a->dot, b->dot) < 0;
}

static bool is_later_deadline(const struct deadline *a, const struct deadline *b)
{
    return a->time != b->time ? a->time > b->time : dot_order(a->dot, b->dot) < 0;
}

const struct version *reg_version(const struct reg *r, struct dot dot)
{
    for (uint32_t i = 0; i < r->n; i++)
        if (dot_equal(r->at[i].dot, dot)) return &r->at[i];
    return NULL;
}

static struct version *open_version(struct reg *r, uint32_t i)
{
    r->at = rows_open(r->mem, r->at, &r->n, &r->cap, i, sizeof *r->at);
    return &r->at[i];
}

static void insert(struct reg *r, const struct version *v)
{
    uint32_t i = r->n;

    while (i > 0 && dot_order(r->at[i - 1].dot, v->dot) > 0)
        i--;
    *open_version(r, i) = *v;
}

/* ---- writes ---- */

void reg_remove(struct reg *r, const struct dot *dots, uint32_t n)
{
    uint32_t kept = 0;

    for (uint32_t i = 0; i < r->n; i++) {
        if (dot_is_among(r->at[i].dot, dots, n))
            deadlines_drop(&r->deadlines, r->at[i].dot);
        else
            r->at[kept++] = r->at[i];
    }
    r->n = kept;
}

/* Restores the last-writer-wins invariant (J3 in reg.h). The latest plain write, meaning
 * a version without a rule for combining concurrent values (rule.h), replaces all older
 * versions. If there are later versions with a rule, the plain version becomes a
 * tombstone, which stays to override older writes that arrive late. */
static void apply_lww(struct reg *r)
{
    struct version last = {.dot.n = 0};

    for (uint32_t i = 0; i < r->n; i++)
        if (r->at[i].rule.len == 0 && (last.dot.n == 0 || version_is_later(&r->at[i], &last)))
            last = r->at[i];
    for (uint32_t i = r->n; last.dot.n > 0 && i-- > 0;) {
        const struct dot dot = r->at[i].dot;

        if (version_is_later(&last, &r->at[i])) reg_remove(r, &dot, 1);
    }
    if (r->n > 1) reg_bury(r, last.dot);
}

void reg_bury(struct reg *r, struct dot dot)
{
    for (struct version *v = r->at; v < r->at + r->n; v++) {
        if (!dot_equal(v->dot, dot)) continue;
        v->gone = true;
        v->value = (struct bytes){NULL, 0};
        deadlines_drop(&r->deadlines, dot);
    }
}

void reg_put(struct reg *r, const struct version *v, const struct dot *replaced,
             uint32_t n_replaced)
{
    if (r->n > 0) {
        if (!r->lww) reg_remove(r, replaced, n_replaced);
        /* A version has the id (dot) of its log entry, so a transaction that sets the key
         * twice uses the same id twice. Remove the first value, so that the last write
         * wins. */
        reg_remove(r, &v->dot, 1);
    }
    if (r->lww && r->n == 1 && v->rule.len == 0 && version_is_later(v, r->at)) clear(r);
    if (r->lww || !v->gone) insert(r, v);
    if (r->lww && r->n > 1) apply_lww(r);
}

void reg_deadline(struct reg *r, const struct deadline *d, const struct dot *replaced,
                  uint32_t n_replaced)
{
    const struct version *of = reg_version(r, d->of);

    if (of == NULL || of->gone) return;
    for (uint32_t i = 0; r->lww && i < r->deadlines.n; i++)
        if (dot_equal(r->deadlines.at[i].of, d->of) && is_later_deadline(&r->deadlines.at[i], d))
            return;
    if (r->lww) deadlines_drop(&r->deadlines, d->of);
    deadlines_put(&r->deadlines, d, replaced, n_replaced);
}

/* ---- merging ---- */

static void keep(struct reg *out, const struct version *v)
{
    if (reg_version(out, v->dot) == NULL) insert(out, v);
}

/* Adds to `out` the versions of the register `of` that survive a merge with another
 * replica's register `other`, whose version vector is `seen_other`. The quadratic search
 * is acceptable, because a register nearly always has one version and rarely as many as a
 * hundred. */
static void keep_versions(struct reg *out, const struct reg *of, const struct reg *other,
                          const struct vector *seen_other)
{
    for (uint32_t i = 0; i < of->n; i++) {
        const struct version *v = &of->at[i], *same = reg_version(other, v->dot);

        if (same != NULL)
            /* Both replicas have this version. If either replica has turned the version
             * into a tombstone, keep the tombstone (J4 in reg.h). */
            keep(out, same->gone ? same : v);
        else if (!vector_sees(seen_other, v->dot))
            keep(out, v);
    }
}

/* Removes the expiry times of versions that were replaced or deleted. In a
 * last-writer-wins register, also reduces each version's expiry times to the most
 * recently written one. */
static void tidy_deadlines(struct reg *r)
{
    struct deadlines *d = &r->deadlines;

    for (uint32_t i = 0; i < d->n;) {
        const struct version *of = reg_version(r, d->at[i].of);

        if (of == NULL || of->gone)
            deadlines_drop(d, d->at[i].of);
        else
            i++;
    }
    if (!r->lww || d->n == 0) return;
    uint32_t last = 0;
    for (uint32_t i = 1; i < d->n; i++) {
        if (!dot_equal(d->at[i].of, d->at[last].of))
            d->at[++last] = d->at[i];
        else if (is_later_deadline(&d->at[i], &d->at[last]))
            d->at[last] = d->at[i];
    }
    d->n = last + 1;
}

void reg_join(struct reg *out, const struct reg *a, const struct vector *seen_a,
              const struct reg *b, const struct vector *seen_b)
{
    check(out != a && out != b);
    check(out->lww == a->lww && out->lww == b->lww);

    clear(out);
    keep_versions(out, a, b, seen_b);
    keep_versions(out, b, a, seen_a);
    if (out->lww) apply_lww(out);
    deadlines_join(&out->deadlines, &a->deadlines, seen_a, &b->deadlines, seen_b);
    tidy_deadlines(out);
}

/* ---- reading ---- */

int64_t reg_deadline_ms(const struct reg *r, struct dot of)
{
    return deadlines_longest(&r->deadlines, of);
}

const struct version *reg_shown(const struct reg *r, int64_t now_ms)
{
    const struct version *shown = NULL;

    for (uint32_t i = 0; i < r->n; i++) {
        const struct version *v = &r->at[i];

        if (v->gone || (shown != NULL && version_is_later(shown, v))) continue;
        if (now_ms <= reg_deadline_ms(r, v->dot)) shown = v;
    }
    return shown;
}

uint32_t reg_alive(const struct reg *r, int64_t now_ms, const struct version **out)
{
    uint32_t n = 0;

    for (uint32_t i = 0; i < r->n; i++) {
        const struct version *v = &r->at[i];
        if (v->gone || now_ms > reg_deadline_ms(r, v->dot)) continue;
        uint32_t at = n++;
        for (; at > 0 && version_is_later(out[at - 1], v); at--)
            out[at] = out[at - 1];
        out[at] = v;
    }
    return n;
}

/* ---- encoding ---- */

/* Appends the header of version `v`. Every SET runs this code, so buffer space is
 * reserved once instead of once per field. */
static void put_head(struct buf *out, const struct reg *r, const struct version *v,
                     struct writers *w)
{
    const uint64_t place = (uint64_t)writers_place(w, v->dot.writer) * 2 + v->gone;
    const bool has_rule = UNLIKELY(v->rule.len > 0);

    if (has_rule) {
        buf_put_varint(out, place);
        buf_put_u8(out, 0);
        buf_put_blob(out, v->rule);
    }
    uint8_t *const from = buf_extend(out, HEAD_MAX);
    uint8_t *at = has_rule ? from : from + store_varint(from, place);
    at += store_varint(at, v->dot.n);
    store_u64le(at, (uint64_t)v->time);
    out->len -= HEAD_MAX - (size_t)(at + sizeof(uint64_t) - from);
    for (uint32_t i = 0; i < r->deadlines.n; i++)
        if (dot_equal(r->deadlines.at[i].of, v->dot)) deadline_encode(out, &r->deadlines.at[i], w);
}

struct bytes reg_encode(struct buf *meta, struct buf *room, const struct reg *r, struct writers *w)
{
    const size_t from = room->len, before = meta->len;

    if (LIKELY(r->n == 1)) {
        put_head(meta, r, &r->at[0], w);
        return r->at[0].value;
    }
    for (uint32_t i = 0; i < r->n; i++) {
        put_head(meta, r, &r->at[i], w);
        buf_put_blob(room, (struct bytes){meta->at + before, meta->len - before});
        buf_put_blob(room, r->at[i].value);
        meta->len = before;
    }
    return r->n > 0 ? (struct bytes){room->at + from, room->len - from} : (struct bytes){0};
}

static bool get_version(struct bytes head, struct bytes value, const struct writers *w,
                        struct reg *out)
{
    struct cursor in = cursor_of(head);
    const uint32_t n_deadlines = out->deadlines.n;
    struct bytes rule = {NULL, 0};
    struct dot dot;
    uint64_t place, time;

    if (!get_varint(&in, &place) || !writers_at(w, place / 2, &dot.writer)) return false;
    if (!get_varint(&in, &dot.n)) return false;
    if (UNLIKELY(dot.n == 0) &&
        (!get_blob(&in, &rule) || !rule_is_sound(rule) || !get_varint(&in, &dot.n)))
        return false;
    if (dot.n == 0 || !get_u64(&in, &time)) return false;
    const bool gone = place & 1;
    if (gone && (!out->lww || value.len > 0 || cursor_left(&in) > 0)) return false;
    if (out->n > 0 && dot_order(out->at[out->n - 1].dot, dot) >= 0) return false;
    *open_version(out, out->n) = (struct version){dot, (int64_t)time, gone, value, rule};
    while (cursor_left(&in) > 0)
        if (!deadlines_decode(&in, dot, w, &out->deadlines)) return false;
    return !out->lww || out->deadlines.n <= n_deadlines + 1;
}

/* Returns true if a last-writer-wins register with several versions is valid. Only values
 * with a rule for combining concurrent values (rule.h) may coexist, so any version
 * without such a rule must be the oldest and a tombstone (J3 in reg.h). */
static bool satisfies_lww(const struct reg *r)
{
    for (uint32_t k = 0; k < r->n; k++) {
        const struct version *v = &r->at[k];
        for (uint32_t i = 0; v->rule.len == 0 && i < r->n; i++)
            if (!v->gone || version_is_later(v, &r->at[i])) return false;
    }
    return true;
}

static bool get_versions(struct bytes value, const struct writers *w, struct reg *out)
{
    struct cursor in = cursor_of(value);
    struct bytes head, one;

    while (cursor_left(&in) > 0)
        if (!get_blob(&in, &head) || !get_blob(&in, &one) || !get_version(head, one, w, out))
            return false;
    if (out->lww && !satisfies_lww(out)) return false;
    /* Reject a list with exactly one version. reg_encode() never uses the list format for
     * a single version. */
    return out->n != 1;
}

bool reg_decode(struct bytes meta, struct bytes value, const struct writers *w, struct reg *out)
{
    clear(out);
    if (LIKELY(meta.len > 0) ? get_version(meta, value, w, out) : get_versions(value, w, out))
        return true;
    clear(out);
    return false;
}

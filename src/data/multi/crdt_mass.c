/* SPDX-License-Identifier: Apache-2.0 */
/* Applies mass writes to CRDT collections in steps. crdt_mass.h defines the terms. */
#include "data/multi/crdt_mass.h"

#include "base/check.h"
#include "crdt/rows.h"

/* A step counts a large cell as one more cell for each of these many bytes. */
enum { CELL_COST_BYTES = 1024 };

static bool has_elements(const struct crdt_collection_tree *t)
{
    return t->c.tree.count > 0;
}

/* ---- spans ---- */

static void span_add(struct crdt_collection_tree *t, struct dot first, uint64_t last)
{
    uint32_t i = 0;

    while (i < t->n_spans && t->spans[i].first.writer != first.writer)
        i++;
    if (i == t->n_spans) {
        t->spans = rows_open(t->mem, t->spans, &t->n_spans, &t->spans_cap, i, sizeof *t->spans);
        t->spans[i] = (struct writer_span){first, last};
    }
    if (first.n < t->spans[i].first.n) t->spans[i].first = first;
    if (last > t->spans[i].last) t->spans[i].last = last;
}

/* Adds a visible part to the spans. The part's expiry times count too, because a write
 * that restored the part keeps it visible despite a concurrent write that hides it. */
static void span_part(struct crdt_collection_tree *t, const struct deadlines *d, struct dot part,
                      uint64_t last)
{
    if (deadlines_longest(d, part) != INT64_MAX) return;
    span_add(t, part, last);
    for (uint32_t i = 0; i < d->n; i++)
        if (dot_equal(d->at[i].of, part)) span_add(t, d->at[i].dot, d->at[i].dot.n);
}

static void span_cell(struct crdt_collection_tree *t, const struct cell *c)
{
    for (uint32_t i = 0; i < c->reg.n; i++) {
        const struct version *v = &c->reg.at[i];

        if (!v->gone) span_part(t, &c->reg.deadlines, v->dot, v->dot.n);
    }
    for (uint32_t i = 0; i < c->counter.n; i++) {
        const struct counter_row *row = &c->counter.at[i];

        if (!counter_row_is_empty(row))
            span_part(t, &c->row_times, counter_row_dot(row), row->all.n);
    }
    if (has_elements(t)) return;
    t->n_spans = 0;
    t->lacks_spans = false;
}

bool crdt_mass_covers(const struct crdt_collection *b, enum item_type type,
                      const struct mass_write *w)
{
    const struct crdt_collection_tree *t = crdt_collection_tree(b, type);

    for (uint32_t i = 0; i < t->n_spans; i++)
        if (!mass_covers(w, t->spans[i].first, t->spans[i].last)) return false;
    return !t->lacks_spans;
}

/* ---- hidden elements ---- */

static void raise_hidden(struct vector *hidden, const struct deadlines *d)
{
    for (uint32_t i = 0; i < d->n; i++)
        if (deadlines_longest(d, d->at[i].of) != INT64_MAX) vector_raise(hidden, d->at[i].of);
}

/* Empties the hidden range of a type whose last hidden element is gone. */
static void trim_hidden(struct crdt_collection *b, enum item_type type)
{
    struct vector *hidden = &b->mass.hidden[type - ITEM_HASH];

    if (hidden->n > 0 && b->mass.n_pending == 0 && crdt_collection_count_hidden(b, type) == 0)
        hidden->n = 0;
}

bool crdt_mass_hides(const struct crdt_collection *b, enum item_type type, uint32_t nth,
                     struct crdt_collection_hidden *out)
{
    for (uint32_t i = 0; i < b->mass.n_pending; i++) {
        const struct pending_mass *p = &b->mass.pending[i];

        if (p->type != type || p->write.until_ms == 0 || nth-- > 0) continue;
        out->until_ms = p->write.until_ms;
        out->hidden_ms = p->write.time / 1000;
        return b->mass.hidden[type - ITEM_HASH].n > 0;
    }
    return false;
}

/* ---- pending writes ---- */

bool crdt_mass_catch_up(const struct crdt_collection *b, struct cell_name name,
                        const struct cell_bytes *bytes, struct cell *c)
{
    const struct crdt_mass *all = &b->mass;
    bool changed = false;

    for (uint32_t i = all->n_pending - bytes->behind; i < all->n_pending; i++)
        if (all->pending[i].type == name.type && name.field.len > 0)
            changed |= mass_apply(&all->pending[i].write, c);
    return changed;
}

static struct pending_mass *add_pending(struct crdt_collection *b)
{
    struct crdt_mass *all = &b->mass;

    all->pending = rows_open(b->mem, all->pending, &all->n_pending, &all->pending_cap,
                             all->n_pending, sizeof *all->pending);
    return &all->pending[all->n_pending - 1];
}

static void drop_pending(struct crdt_mass *all, uint32_t n)
{
    for (uint32_t i = 0; i < all->n_pending; i++) {
        if (i < n)
            mass_free(&all->pending[i].write);
        else
            all->pending[i - n] = all->pending[i];
    }
    all->n_pending -= n;
}

/* ---- the scan for survivors ---- */

static struct survivor_scan *scan_new(struct crdt_collection *b, enum item_type type,
                                      const struct mass_write *w)
{
    struct survivor_scan *scan = mem_zero(b->mem, sizeof *scan);

    scan->type = type;
    scan->write = mass_copy(b->mem, w);
    scan->cursor = buf_new(b->mem);
    crdt_tree_open(b, &scan->survivors, (struct bytes){NULL, 0});
    return scan;
}

static void scan_free(struct mem *mem, struct survivor_scan *scan)
{
    mass_free(&scan->write);
    buf_free(&scan->cursor);
    crdt_tree_close(&scan->survivors);
    mem_free(mem, scan, sizeof *scan);
}

static void bury(struct crdt_collection *b, const struct crdt_collection_tree *t)
{
    if (t->c.id.entry != 0) b->pages.bury(b->pages.ctx, t->c.id);
}

static void abandon_scan(struct crdt_collection *b)
{
    if (b->mass.scan == NULL) return;
    bury(b, &b->mass.scan->survivors);
    scan_free(b->mem, b->mass.scan);
    b->mass.scan = NULL;
}

void crdt_mass_begin_scan(struct crdt_collection *b, enum item_type type,
                          const struct mass_write *w)
{
    abandon_scan(b);
    b->mass.scan = scan_new(b, type, w);
}

/* Updates the survivors for an element whose current cell is `c`. This changes `c`. */
static void sift(struct survivor_scan *scan, struct cell_name name, struct cell *c)
{
    (void)mass_apply(&scan->write, c);
    crdt_tree_show(&scan->survivors, name, c);
    span_cell(&scan->survivors, c);
}

static uint64_t cost_of(const struct cell_bytes *bytes)
{
    return 1 + bytes->value.len / CELL_COST_BYTES;
}

/* Checks the next visible elements. A sorted set lists each member under its score first,
 * so the scan ends before the index by name. */
static void scan_step(struct crdt_collection *b, struct survivor_scan *scan, uint64_t cells,
                      struct cell_format format)
{
    const bool by_score = scan->type == ITEM_ZSET;
    struct buf room = buf_new(b->mem), field = buf_new(b->mem);
    struct cell c = cell_new(b->mem, format.lww);
    struct cell_bytes bytes;
    struct tree_walk w;
    struct element e;

    tree_seek(&w, &crdt_collection_tree(b, scan->type)->c.tree, buf_bytes(&scan->cursor));
    for (uint64_t spent = 0;; spent += cost_of(&bytes)) {
        scan->is_done = !tree_next(&w, &e) || (by_score && e.key.at[0] != PART_SCORES);
        if (scan->is_done || spent >= cells) break;
        field.len = 0;
        if (by_score) part_put_field(&field, part_member(e.key));
        const struct cell_name name = {scan->type, by_score ? buf_bytes(&field) : e.key};
        check(crdt_collection_get(b, name, &room, &bytes));
        check(cell_decode(bytes.meta, bytes.value, format.writers, &c));
        (void)crdt_mass_catch_up(b, name, &bytes, &c);
        sift(scan, name, &c);
    }
    scan->cursor.len = 0;
    if (!scan->is_done) buf_put(&scan->cursor, e.key.at, e.key.len);
    tree_walk_end(&w);
    cell_free(&c);
    buf_free(&room);
    buf_free(&field);
}

void crdt_mass_scan(struct crdt_collection *b, uint64_t cells, struct cell_format format)
{
    if (b->mass.scan != NULL && !b->mass.scan->is_done) scan_step(b, b->mass.scan, cells, format);
}

void crdt_mass_note(struct crdt_collection *b, struct cell_name name, const struct cell *c)
{
    struct vector *hidden = &b->mass.hidden[name.type - ITEM_HASH];
    struct survivor_scan *scan = b->mass.scan;

    span_cell(&b->types[name.type - ITEM_HASH], c);
    raise_hidden(hidden, &c->reg.deadlines);
    raise_hidden(hidden, &c->row_times);
    trim_hidden(b, name.type);
    if (LIKELY(scan == NULL) || scan->type != name.type) return;

    const struct vector nothing = vector_new(b->mem);
    struct cell copy = cell_new(b->mem, c->reg.lww);
    cell_join(&copy, c, &nothing, c, &nothing); /* Merging a cell with itself copies it. */
    sift(scan, name, &copy);
    cell_free(&copy);
}

/* ---- applying a mass write ---- */

/* Makes the survivors the ordinary collection. The scan is left with the old one. */
static void swap_in(struct crdt_collection *b, struct survivor_scan *scan)
{
    struct crdt_collection_tree *t = &b->types[scan->type - ITEM_HASH];
    struct crdt_collection_tree *other = &scan->survivors;
    const struct crdt_collection_tree old = *t;

    *t = *other;
    *other = old;
    t->begun = old.begun;
    t->until_ms = old.until_ms;
    t->pages.ctx = t;
    t->c.tree.pages = &t->pages;
    crdt_collection_reschedule(b, scan->type, has_elements(&old));
}

void crdt_mass_apply(struct crdt_collection *b, enum item_type type, const struct mass_write *w,
                     bool is_local, struct cell_format format)
{
    struct crdt_mass *all = &b->mass;
    struct vector *hidden = &all->hidden[type - ITEM_HASH];
    struct survivor_scan *scan = all->scan;

    if (scan != NULL && scan->type == type && mass_equal(&scan->write, w)) {
        all->scan = NULL;
    } else {
        if (scan != NULL && scan->type == type) abandon_scan(b);
        scan = scan_new(b, type, w);
    }
    if (!scan->is_done && !is_local && !crdt_mass_covers(b, type, w))
        scan_step(b, scan, UINT64_MAX, format);
    swap_in(b, scan);
    bury(b, &scan->survivors);
    scan_free(b->mem, scan);

    if (w->until_ms != 0)
        vector_join(hidden, &w->upto);
    else if (w->after.n == 0 && vector_covers(&w->upto, hidden))
        hidden->n = 0;
    *add_pending(b) = (struct pending_mass){type, mass_copy(b->mem, w)};
    all->count++;
    all->index = b->index;
    all->arrived = b->now;
}

/* ---- the pass over all cells ---- */

/* Consecutive cells that have become empty and have no index entries. Removing them
 * together is much faster than removing each. */
struct empty_run {
    struct buf from;
    uint64_t n;
};

static void put_cell_key(struct buf *out, struct cell_name name)
{
    out->len = 0;
    buf_put_u8(out, (uint8_t)name.type);
    buf_put(out, name.field.at, name.field.len);
}

/* Removes the cells of the run, and returns their number. */
static uint64_t cut_run(struct crdt_collection *b, struct empty_run *run)
{
    const uint64_t n = run->n;

    run->n = 0;
    if (n == 0) return 0;
    return tree_cut(&b->cells.c.tree, buf_bytes(&run->from), (struct bytes){NULL, 0}, n);
}

static void end_pass(struct crdt_collection *b)
{
    struct crdt_mass *all = &b->mass;

    drop_pending(all, all->n_pending - (uint32_t)(all->count - all->pass_upto));
    all->pass_cursor.len = 0;
    for (enum item_type type = ITEM_HASH; crdt_collection_has_type(type); type++)
        trim_hidden(b, type);
}

void crdt_mass_pass(struct crdt_collection *b, uint64_t cells, int64_t stable_ms,
                    struct cell_format format)
{
    if (b->mass.n_pending == 0) return;

    struct buf *cursor = &b->mass.pass_cursor, room = buf_new(b->mem);
    struct empty_run run = {.from = buf_new(b->mem)};
    struct cell c = cell_new(b->mem, format.lww);
    struct cell_bytes bytes;
    struct cell_name name;
    uint64_t spent = 0, rank = tree_rank(&b->cells.c.tree, buf_bytes(cursor));

    if (cursor->len == 0) b->mass.pass_upto = b->mass.count;
    for (; spent < cells && crdt_collection_at(b, rank, &room, &name, &bytes);
         spent += cost_of(&bytes)) {
        const bool is_behind = name.field.len > 0 && bytes.behind > 0;

        check(!is_behind || cell_decode(bytes.meta, bytes.value, format.writers, &c));
        const bool changed = is_behind && crdt_mass_catch_up(b, name, &bytes, &c);
        if (changed && stable_ms != 0 && !cell_is_key(&c)) cell_forget(&c, stable_ms);
        if (changed && cell_is_empty(&c) && bytes.due_ms == 0 && !b->mass.has_resets) {
            if (run.n++ == 0) put_cell_key(&run.from, name);
        } else {
            rank -= cut_run(b, &run);
            if (changed) crdt_collection_put(b, name, &c, format.writers);
            if (changed && cell_is_empty(&c)) rank--;
        }
        rank++;
        put_cell_key(cursor, name);
        buf_put_u8(cursor, 0); /* This gives the next possible name in sort order. */
    }
    (void)cut_run(b, &run);
    if (spent < cells) end_pass(b);
    cell_free(&c);
    buf_free(&room);
    buf_free(&run.from);
}

enum crdt_work crdt_mass_work(const struct crdt_collection *b)
{
    if (b->mass.has_resets) return CRDT_WORK_RESETS;
    return b->mass.n_pending > 0 ? CRDT_WORK_PASS : CRDT_WORK_NONE;
}

/* ---- encoding ---- */

/* This server encoded the record itself, so the next three functions cannot fail. */
static uint64_t read_varint(struct cursor *in)
{
    uint64_t v;

    check(get_varint(in, &v));
    return v;
}

static struct bytes read_blob(struct cursor *in)
{
    struct bytes blob;

    check(get_blob(in, &blob));
    return blob;
}

static void read_cursor(struct cursor *in, struct buf *out)
{
    const struct bytes blob = read_blob(in);

    buf_put(out, blob.at, blob.len);
}

static void put_spans(struct buf *out, const struct crdt_collection_tree *t)
{
    if (!has_elements(t)) return;
    buf_put_u8(out, t->lacks_spans);
    buf_put_varint(out, t->n_spans);
    for (uint32_t i = 0; i < t->n_spans; i++) {
        buf_put_u64(out, t->spans[i].first.writer);
        buf_put_varint(out, t->spans[i].first.n);
        buf_put_varint(out, t->spans[i].last - t->spans[i].first.n);
    }
}

static void read_spans(struct cursor *in, struct crdt_collection_tree *t)
{
    struct dot first;

    if (!has_elements(t)) return;
    t->lacks_spans = cursor_left(in) == 0 || read_varint(in) != 0;
    for (uint64_t n = cursor_left(in) > 0 ? read_varint(in) : 0; n > 0; n--) {
        check(get_u64(in, &first.writer));
        first.n = read_varint(in);
        span_add(t, first, first.n + read_varint(in));
    }
}

static void put_pending(struct buf *out, const struct crdt_mass *all)
{
    buf_put_varint(out, all->count);
    buf_put_varint(out, all->n_pending);
    if (all->n_pending == 0) return;
    for (uint32_t i = 0; i < all->n_pending; i++) {
        buf_put_u8(out, (uint8_t)all->pending[i].type);
        mass_encode(out, &all->pending[i].write);
    }
    buf_put_varint(out, all->index.v);
    buf_put_varint(out, (uint64_t)all->arrived.ms);
    buf_put_varint(out, all->pass_upto);
    buf_put_blob(out, buf_bytes(&all->pass_cursor));
}

static void read_pending(struct cursor *in, struct crdt_collection *b)
{
    struct crdt_mass *all = &b->mass;

    all->count = read_varint(in);
    for (uint64_t n = read_varint(in); n > 0; n--) {
        struct pending_mass *p = add_pending(b);

        *p = (struct pending_mass){(enum item_type)read_varint(in), mass_new(b->mem)};
        check(mass_decode(in, &p->write));
    }
    if (all->n_pending == 0) return;
    all->index.v = read_varint(in);
    all->arrived.ms = (int64_t)read_varint(in);
    all->pass_upto = read_varint(in);
    read_cursor(in, &all->pass_cursor);
}

static void put_scan(struct buf *out, const struct survivor_scan *scan)
{
    buf_put_u8(out, scan != NULL ? (uint8_t)scan->type : 0);
    if (scan == NULL) return;
    buf_put_u8(out, scan->is_done);
    mass_encode(out, &scan->write);
    buf_put_blob(out, buf_bytes(&scan->cursor));
    crdt_tree_encode(&scan->survivors, out);
    put_spans(out, &scan->survivors);
}

static void read_scan(struct cursor *in, struct crdt_collection *b)
{
    const enum item_type type = (enum item_type)read_varint(in);
    const struct mass_write none = mass_new(b->mem);

    if (type == ITEM_NONE) return;
    struct survivor_scan *scan = b->mass.scan = scan_new(b, type, &none);
    scan->is_done = read_varint(in) != 0;
    check(mass_decode(in, &scan->write));
    read_cursor(in, &scan->cursor);
    crdt_tree_close(&scan->survivors);
    crdt_tree_open(b, &scan->survivors, read_blob(in));
    read_spans(in, &scan->survivors);
}

void crdt_mass_encode(const struct crdt_collection *b, struct buf *out)
{
    const struct crdt_mass *all = &b->mass;
    bool has_state = all->count > 0 || all->scan != NULL || all->has_resets;

    for (uint32_t i = 0; i < CRDT_COLLECTION_TYPES; i++)
        has_state = has_state || all->hidden[i].n > 0;
    for (uint32_t i = 0; i < CRDT_COLLECTION_TYPES; i++)
        if (has_state || all->is_allowed) put_spans(out, &b->types[i]);
    if (LIKELY(!has_state)) return;
    buf_put_u8(out, all->has_resets);
    for (uint32_t i = 0; i < CRDT_COLLECTION_TYPES; i++)
        vector_encode(out, &all->hidden[i]);
    put_pending(out, all);
    put_scan(out, all->scan);
}

void crdt_mass_open(struct crdt_collection *b, struct cursor in)
{
    struct crdt_mass *all = &b->mass;

    all->is_allowed = cursor_left(&in) > 0;
    all->pass_cursor = buf_new(b->mem);
    for (uint32_t i = 0; i < CRDT_COLLECTION_TYPES; i++) {
        all->hidden[i] = vector_new(b->mem);
        read_spans(&in, &b->types[i]);
    }
    if (LIKELY(cursor_left(&in) == 0)) return;
    all->has_resets = read_varint(&in) != 0;
    for (uint32_t i = 0; i < CRDT_COLLECTION_TYPES; i++)
        check(vector_decode(&in, &all->hidden[i]));
    read_pending(&in, b);
    read_scan(&in, b);
}

void crdt_mass_close(struct crdt_collection *b)
{
    struct crdt_mass *all = &b->mass;

    drop_pending(all, all->n_pending);
    mem_free(b->mem, all->pending, all->pending_cap * sizeof *all->pending);
    buf_free(&all->pass_cursor);
    for (uint32_t i = 0; i < CRDT_COLLECTION_TYPES; i++)
        vector_free(&all->hidden[i]);
    if (all->scan != NULL) scan_free(b->mem, all->scan);
}

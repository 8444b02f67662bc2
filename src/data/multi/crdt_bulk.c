/* SPDX-License-Identifier: Apache-2.0 */
/* Applies bulk writes to CRDT collections in steps. crdt_bulk.h defines the terms. */
#include "data/multi/crdt_bulk.h"

#include "base/check.h"
#include "crdt/array_insert.h"
#include "data/collection/field_ttl.h"
#include "data/multi/crdt_stream.h"
#include "data/multi/stream_amendment.h"

/* In the work budget of a step, a cell counts as 1, plus 1 for every this many bytes. */
enum { CELL_COST_BYTES = 1024 };

static bool has_elements(const struct crdt_collection_tree *t)
{
    return t->c.tree.count > 0;
}

/* ---- spans ---- */

static inline void add_span(struct crdt_collection_tree *t, struct writer_span span)
{
    enum { FEW = sizeof t->few_spans / sizeof *t->few_spans };

    if (LIKELY(t->many_spans == NULL && t->n_spans < FEW)) {
        t->few_spans[t->n_spans++] = span;
        return;
    }
    if (t->many_spans == NULL) {
        t->many_spans = memcpy(mem_alloc(t->mem, sizeof t->few_spans), t->few_spans,
                               sizeof t->few_spans);
        t->many_spans_cap = FEW;
    }
    t->many_spans = array_insert_gap(t->mem, t->many_spans, &t->n_spans, &t->many_spans_cap,
                                     t->n_spans, sizeof span);
    t->many_spans[t->n_spans - 1] = span;
}

static void extend_writer_span(struct crdt_collection_tree *t, struct dot first, uint64_t last)
{
    struct writer_span *span = t->many_spans != NULL ? t->many_spans : t->few_spans;

    for (uint32_t i = 0; i < t->n_spans; i++, span++) {
        if (span->first.writer != first.writer) continue;
        if (first.n < span->first.n) span->first = first;
        if (last > span->last) span->last = last;
        return;
    }
    add_span(t, (struct writer_span){first, last});
}

/* Adds a visible value or counter sum (`part`) to the per-writer ranges of sequence numbers
 * (spans). The writes that set its expiry times are added too, because a write that restored the
 * part keeps it visible despite a concurrent write that hides it. */
static void add_part_to_spans(struct crdt_collection_tree *t, const struct expiry_set *d,
                              struct dot part, uint64_t last)
{
    if (expiry_set_latest_ms(d, part) != INT64_MAX) return;
    extend_writer_span(t, part, last);
    for (uint32_t i = 0; i < d->n; i++)
        if (dot_equal(d->at[i].part, part)) extend_writer_span(t, d->at[i].dot, d->at[i].dot.n);
}

static void add_cell_to_spans(struct crdt_collection_tree *t, const struct cell *c)
{
    for (uint32_t i = 0; i < c->reg.n; i++) {
        const struct value_version *v = &c->reg.at[i];

        if (!v->is_tombstone) add_part_to_spans(t, &c->reg.expiries, v->dot, v->dot.n);
    }
    for (uint32_t i = 0; i < c->counter.n; i++) {
        const struct counter_row *row = &c->counter.at[i];

        if (!counter_row_is_fully_reset(row))
            add_part_to_spans(t, &c->row_expiries, counter_row_dot(row), row->total.n);
    }
    if (has_elements(t)) return;
    t->n_spans = 0;
    t->has_missing_spans = false;
}

bool crdt_bulk_covers_all_elements(const struct crdt_collection *b, enum item_type type,
                                   const struct bulk_write *w)
{
    const struct crdt_collection_tree *t = crdt_collection_visible_tree(b, type);

    for (uint32_t i = 0; i < t->n_spans; i++)
        if (!bulk_write_covers(w, crdt_tree_spans(t)[i].first, crdt_tree_spans(t)[i].last))
            return false;
    return !t->has_missing_spans;
}

/* ---- hidden elements ---- */

static void extend_hidden_range(struct version_vector *hidden, const struct expiry_set *d)
{
    for (uint32_t i = 0; i < d->n; i++)
        if (expiry_set_latest_ms(d, d->at[i].part) != INT64_MAX)
            version_vector_advance(hidden, d->at[i].part);
}

/* Clears the version vector of this type's hidden (expired but restorable) elements, once the last
 * such element has been removed. */
static void clear_unused_hidden_range(struct crdt_collection *b, enum item_type type)
{
    struct version_vector *hidden = &b->bulk.hidden[crdt_type_index(type)];

    if (hidden->n > 0 && b->bulk.n_pending == 0 && crdt_collection_count_hidden(b, type) == 0)
        hidden->n = 0;
}

bool crdt_bulk_find_pending_hide(const struct crdt_collection *b, enum item_type type, uint32_t nth,
                                 struct crdt_hidden_element *out)
{
    for (uint32_t i = 0; i < b->bulk.n_pending; i++) {
        const struct pending_bulk_write *p = &b->bulk.pending[i];

        if (p->type != type || p->write.expires_at_ms == 0 || nth-- > 0) continue;
        out->expires_at_ms = p->write.expires_at_ms;
        out->hidden_at_ms = p->write.time / 1000;
        return b->bulk.hidden[crdt_type_index(type)].n > 0;
    }
    return false;
}

/* ---- pending writes ---- */

bool crdt_bulk_apply_pending(const struct crdt_collection *b, struct cell_name name,
                             const struct encoded_cell *bytes, struct cell *c)
{
    const struct crdt_bulk_state *bulk = &b->bulk;
    bool changed = false;

    for (uint32_t i = bulk->n_pending - bytes->n_missing_writes; i < bulk->n_pending; i++)
        if (bulk->pending[i].type == name.type && name.field.len > 0)
            changed |= bulk_write_apply(&bulk->pending[i].write, c);
    stream_amendment_settle(name, c);
    return changed;
}

static struct pending_bulk_write *add_pending_write(struct crdt_collection *b)
{
    struct crdt_bulk_state *bulk = &b->bulk;

    bulk->pending = array_insert_gap(b->mem, bulk->pending, &bulk->n_pending, &bulk->pending_cap,
                                     bulk->n_pending, sizeof *bulk->pending);
    return &bulk->pending[bulk->n_pending - 1];
}

static void drop_pending_writes(struct crdt_bulk_state *bulk, uint32_t n)
{
    for (uint32_t i = 0; i < bulk->n_pending; i++) {
        if (i < n)
            bulk_write_free(&bulk->pending[i].write);
        else
            bulk->pending[i - n] = bulk->pending[i];
    }
    bulk->n_pending -= n;
}

/* ---- the scan for survivors ---- */

static struct survivor_scan *survivor_scan_new(struct crdt_collection *b, enum item_type type,
                                               const struct bulk_write *w)
{
    struct survivor_scan *scan = mem_alloc_zeroed(b->mem, sizeof *scan);

    scan->type = type;
    scan->write = bulk_write_copy(b->mem, w);
    scan->cursor = buf_new(b->mem);
    crdt_tree_open(b, &scan->survivors, (struct bytes){NULL, 0});
    return scan;
}

static void survivor_scan_free(struct mem *mem, struct survivor_scan *scan)
{
    bulk_write_free(&scan->write);
    buf_free(&scan->cursor);
    crdt_tree_close(&scan->survivors);
    mem_free(mem, scan, sizeof *scan);
}

static void schedule_tree_free(struct crdt_collection *b, const struct crdt_collection_tree *t)
{
    if (t->c.id.entry != 0) b->pages.free_tree_later(b->pages.ctx, t->c.id);
}

static void abandon_survivor_scan(struct crdt_collection *b)
{
    if (b->bulk.scan == NULL) return;
    schedule_tree_free(b, &b->bulk.scan->survivors);
    survivor_scan_free(b->mem, b->bulk.scan);
    b->bulk.scan = NULL;
}

void crdt_bulk_begin_scan(struct crdt_collection *b, enum item_type type,
                          const struct bulk_write *w)
{
    abandon_survivor_scan(b);
    b->bulk.scan = survivor_scan_new(b, type, w);
}

/* Applies the bulk write to `c`, the element's current CRDT state, which modifies `c`. Then records
 * in the scan whether the element stays visible. */
static void update_survivor(struct survivor_scan *scan, struct cell_name name, struct cell *c)
{
    (void)bulk_write_apply(&scan->write, c);
    stream_amendment_settle(name, c);
    crdt_tree_update_element(&scan->survivors, name, c);
    add_cell_to_spans(&scan->survivors, c);
}

/* Steps are replayed from the log, so names that existed below feature level 5 must stay free. */
static uint64_t cell_work_cost(struct cell_name name, const struct encoded_cell *bytes)
{
    return 1 +
           (bytes->value.len + (name.field.len > KEY_MAX ? name.field.len : 0)) / CELL_COST_BYTES;
}

/* Sets the scan's cursor so that the scan continues at the tree key `key` of the collection `c`.
 * Returns false if the scan cannot pause there. The cursor is part of the key's record and must be
 * short. Long members with equal scores can have any common prefix, so the scan of such a sorted
 * set begins again in the index by name. */
static bool try_pause_scan(struct survivor_scan *scan, const struct collection *c, struct bytes key)
{
    static const uint8_t by_name[] = {PART_FIELDS};
    struct bytes position = {by_name, sizeof by_name};

    if (key.len > KEY_MAX && key.at[0] == PART_SCORES
            ? !c->has_name_index
            : !tree_key_resume_position(key, buf_bytes(&scan->cursor), &position))
        return false;
    buf_set(&scan->cursor, position);
    return true;
}

/* Checks whether an element survives the bulk write, and returns the work of that check. `c` and
 * `scratch` are only buffers. */
static uint64_t scan_element(struct crdt_collection *b, struct survivor_scan *scan,
                             struct cell_name name, struct writer_table *writers, struct cell *c,
                             struct buf *scratch)
{
    struct encoded_cell bytes;

    check(crdt_collection_get_cell(b, name, scratch, &bytes));
    check(cell_decode(bytes.meta, bytes.value, writers, c));
    (void)crdt_bulk_apply_pending(b, name, &bytes, c);
    update_survivor(scan, name, c);
    return cell_work_cost(name, &bytes);
}

/* Checks the group of the pending entry `pending` again, and the group's consumers. The scan has
 * passed them, but the first pending entry that survives can keep them (A5 in
 * stream_amendment.h). */
static void rescan_group(struct crdt_collection *b, struct survivor_scan *scan,
                         struct bytes pending, struct writer_table *writers, struct cell *c,
                         struct buf *scratch)
{
    struct buf field = buf_new(b->mem);
    struct tree_element element;
    struct encoded_cell bytes;
    struct stream_key key;

    check(stream_key_decode(pending, &key));
    key.part = PART_GROUPS;
    bool is_found = tree_find(&scan->survivors.c.tree, pending, &element) &&
                    !tree_find(&scan->survivors.c.tree, stream_key_encode(&field, &key),
                               &element) &&
                    crdt_collection_get_cell(b, (struct cell_name){ITEM_STREAM, buf_bytes(&field)},
                                             scratch, &bytes);
    for (; is_found; is_found = crdt_stream_next_consumer_cell(b, key.group, &field)) {
        (void)scan_element(b, scan, (struct cell_name){ITEM_STREAM, buf_bytes(&field)}, writers, c,
                           scratch);
        if (field.at[0] == PART_GROUPS) field.len = 0;
    }
    buf_free(&field);
}

/* Checks whether the next visible elements survive the bulk write. In a sorted set, the index by
 * score comes first and has every member, so the scan stops before the index by name. */
static void advance_survivor_scan(struct crdt_collection *b, struct survivor_scan *scan,
                                  uint64_t n_cells, struct cell_format format)
{
    const struct collection *visible = &crdt_collection_visible_tree(b, scan->type)->c;
    const bool by_score = scan->type == ITEM_ZSET &&
                          (scan->cursor.len == 0 || scan->cursor.at[0] == PART_SCORES);
    struct buf scratch = buf_new(b->mem), field = buf_new(b->mem);
    struct cell c = cell_new(b->mem, format.lww && crdt_type_follows_lww(scan->type));
    struct tree_iter w;
    struct tree_element e;

    tree_seek(&w, &visible->tree, buf_bytes(&scan->cursor));
    for (uint64_t spent = 0;;) {
        scan->is_done = !tree_next(&w, &e) || (by_score && e.key.at[0] != PART_SCORES) ||
                        tree_part_is_field_ttl(e.key.at[0]);
        if (scan->is_done || (spent >= n_cells && try_pause_scan(scan, visible, e.key))) break;
        if (e.key.at[0] == PART_OWNED) { /* A stream's index has no cells. */
            spent++;
            continue;
        }
        field.len = 0;
        if (by_score) tree_key_append_field(&field, tree_key_member(e.key));
        const struct cell_name name = {scan->type, by_score ? buf_bytes(&field) : e.key};
        spent += scan_element(b, scan, name, format.writers, &c, &scratch);
        if (crdt_stream_is_pending_cell(name))
            rescan_group(b, scan, name.field, format.writers, &c, &scratch);
    }
    if (scan->is_done) scan->cursor.len = 0;
    tree_iter_close(&w);
    cell_free(&c);
    buf_free(&scratch);
    buf_free(&field);
}

void crdt_bulk_continue_scan(struct crdt_collection *b, uint64_t n_cells, struct cell_format format)
{
    if (b->bulk.scan != NULL && !b->bulk.scan->is_done)
        advance_survivor_scan(b, b->bulk.scan, n_cells, format);
}

void crdt_bulk_on_cell_stored(struct crdt_collection *b, struct cell_name name,
                              const struct cell *c)
{
    struct version_vector *hidden = &b->bulk.hidden[crdt_type_index(name.type)];
    struct survivor_scan *scan = b->bulk.scan;

    add_cell_to_spans(crdt_collection_tree(b, name.type), c);
    extend_hidden_range(hidden, &c->reg.expiries);
    extend_hidden_range(hidden, &c->row_expiries);
    clear_unused_hidden_range(b, name.type);
    if (LIKELY(scan == NULL) || scan->type != name.type) return;

    const struct version_vector nothing = version_vector_new(b->mem);
    struct cell copy = cell_new(b->mem, c->reg.lww);
    cell_merge(&copy, c, &nothing, c, &nothing); /* Merging a cell with itself copies it. */
    update_survivor(scan, name, &copy);
    cell_free(&copy);
}

/* ---- applying a bulk write ---- */

/* Replaces the collection that commands read with the elements that survive the bulk write. The
 * scan gets the old collection in exchange. */
static void install_survivors(struct crdt_collection *b, struct survivor_scan *scan)
{
    struct crdt_collection_tree *t = crdt_collection_tree(b, scan->type);
    struct crdt_collection_tree *other = &scan->survivors;
    const struct crdt_collection_tree old = *t;

    *t = *other;
    *other = old;
    t->created_us = old.created_us;
    t->expires_at_ms = old.expires_at_ms;
    t->pages.ctx = t;
    t->c.tree.pages = &t->pages;
    crdt_collection_reschedule_cleanup(b, scan->type, has_elements(&old));
}

void crdt_bulk_apply(struct crdt_collection *b, enum item_type type, const struct bulk_write *w,
                     bool is_local, struct cell_format format)
{
    struct crdt_bulk_state *bulk = &b->bulk;
    struct version_vector *hidden = &bulk->hidden[crdt_type_index(type)];
    struct survivor_scan *scan = bulk->scan;

    if (scan != NULL && scan->type == type && bulk_write_equal(&scan->write, w)) {
        bulk->scan = NULL;
    } else {
        if (scan != NULL && scan->type == type) abandon_survivor_scan(b);
        scan = survivor_scan_new(b, type, w);
    }
    if (!scan->is_done && !is_local && !crdt_bulk_covers_all_elements(b, type, w))
        advance_survivor_scan(b, scan, UINT64_MAX, format);
    install_survivors(b, scan);
    schedule_tree_free(b, &scan->survivors);
    survivor_scan_free(b->mem, scan);

    if (w->expires_at_ms != 0)
        version_vector_merge(hidden, &w->upto);
    else if (w->after.n == 0 && version_vector_covers(&w->upto, hidden))
        hidden->n = 0;
    *add_pending_write(b) = (struct pending_bulk_write){type, bulk_write_copy(b->mem, w)};
    bulk->last_write_number++;
    bulk->index = b->index;
    bulk->applied_at = b->now;
}

/* ---- the pass over all cells ---- */

/* Consecutive cells that have become empty and have no index entries. Removing them
 * together is much faster than removing each. */
struct empty_cell_run {
    struct buf from;
    uint64_t n;
};

static void encode_cell_key(struct buf *out, struct cell_name name)
{
    out->len = 0;
    buf_put_u8(out, (uint8_t)name.type);
    buf_put(out, name.field.at, name.field.len);
}

/* Removes the cells of the run, and returns their number. */
static uint64_t remove_empty_cells(struct crdt_collection *b, struct empty_cell_run *run)
{
    const uint64_t n = run->n;

    run->n = 0;
    if (n == 0) return 0;
    return tree_remove_range(&b->cells.c.tree, buf_bytes(&run->from), (struct bytes){NULL, 0}, n);
}

/* Returns whether a cell that survives a bulk write may have become an orphan (D3 in crdt_json.h,
 * A3 and A5 in stream_amendment.h). */
static bool may_be_orphan(struct cell_name name, const struct cell *c)
{
    return name.type == ITEM_JSON ||
           (name.type == ITEM_STREAM && name.field.at[0] < PART_PENDING &&
            (stream_amendment_is_provisional(&c->reg) || stream_amendment_needs_pending(&c->reg)));
}

static void finish_cell_pass(struct crdt_collection *b)
{
    struct crdt_bulk_state *bulk = &b->bulk;

    drop_pending_writes(bulk,
                        bulk->n_pending - (uint32_t)(bulk->last_write_number - bulk->pass_upto));
    bulk->pass_cursor.len = 0;
    for (enum item_type type = ITEM_HASH; type != ITEM_NONE; type = crdt_next_type(type))
        clear_unused_hidden_range(b, type);
}

void crdt_bulk_continue_pass(struct crdt_collection *b, uint64_t n_cells, int64_t stable_ms,
                             struct cell_format format)
{
    if (b->bulk.n_pending == 0) return;

    struct buf *cursor = &b->bulk.pass_cursor, scratch = buf_new(b->mem), next = buf_new(b->mem);
    struct empty_cell_run run = {.from = buf_new(b->mem)};
    struct cell c = cell_new(b->mem, format.lww);
    struct encoded_cell bytes;
    struct cell_name name;
    struct bytes position;
    bool is_paused = n_cells == 0;
    uint64_t spent = 0, rank = tree_rank(&b->cells.c.tree, buf_bytes(cursor));

    if (cursor->len == 0) b->bulk.pass_upto = b->bulk.last_write_number;
    while (!is_paused && crdt_collection_cell_at_rank(b, rank, &scratch, &name, &bytes)) {
        const bool is_behind = name.field.len > 0 && bytes.n_missing_writes > 0;

        c.reg.lww = cell_name_is_lww(name, format.lww);
        check(!is_behind || cell_decode(bytes.meta, bytes.value, format.writers, &c));
        const bool changed = is_behind && crdt_bulk_apply_pending(b, name, &bytes, &c);
        if (changed && stable_ms != 0 && !cell_counts_as_key(&c))
            cell_remove_garbage(&c, stable_ms);
        if (changed && cell_is_empty(&c) && bytes.cleanup_ms == 0 && !b->bulk.has_resets) {
            if (run.n++ == 0) encode_cell_key(&run.from, name);
        } else {
            rank -= remove_empty_cells(b, &run);
            if (changed || (is_behind && may_be_orphan(name, &c)))
                crdt_collection_put_cell(b, name, &c, format.writers);
            if (changed && cell_is_empty(&c)) rank--;
        }
        rank++;
        spent += cell_work_cost(name, &bytes);
        if (spent < n_cells) continue;
        encode_cell_key(&next, name);
        buf_put_u8(&next, 0); /* This gives the next possible name in sort order. */
        is_paused = tree_key_resume_position(buf_bytes(&next), buf_bytes(cursor), &position);
        if (is_paused) buf_set(cursor, position);
    }
    (void)remove_empty_cells(b, &run);
    if (!is_paused) finish_cell_pass(b);
    buf_free(&next);
    cell_free(&c);
    buf_free(&scratch);
    buf_free(&run.from);
}

enum crdt_work crdt_bulk_next_work(const struct crdt_collection *b)
{
    if (b->bulk.has_resets) return CRDT_WORK_RESETS;
    return b->bulk.n_pending > 0 ? CRDT_WORK_PASS : CRDT_WORK_NONE;
}

/* ---- encoding ---- */

/* This server encoded the record itself, so the next two functions cannot fail. */
static inline uint64_t read_varint(struct cursor *in)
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

static void encode_spans(struct buf *out, const struct crdt_collection_tree *t)
{
    if (!has_elements(t)) return;
    buf_put_u8(out, t->has_missing_spans);
    buf_put_varint(out, t->n_spans);
    for (uint32_t i = 0; i < t->n_spans; i++) {
        buf_put_u64(out, crdt_tree_spans(t)[i].first.writer);
        buf_put_varint(out, crdt_tree_spans(t)[i].first.n);
        buf_put_varint(out, crdt_tree_spans(t)[i].last - crdt_tree_spans(t)[i].first.n);
    }
}

static void decode_spans(struct cursor *in, struct crdt_collection_tree *t)
{
    struct dot first;

    if (!has_elements(t)) return;
    t->has_missing_spans = cursor_remaining(in) == 0 || read_varint(in) != 0;
    for (uint64_t n = cursor_remaining(in) > 0 ? read_varint(in) : 0; n > 0; n--) {
        check(get_u64(in, &first.writer));
        first.n = read_varint(in);
        add_span(t, (struct writer_span){first, first.n + read_varint(in)});
    }
}

static void encode_pending_writes(struct buf *out, const struct crdt_bulk_state *bulk)
{
    buf_put_varint(out, bulk->last_write_number);
    buf_put_varint(out, bulk->n_pending);
    if (bulk->n_pending == 0) return;
    for (uint32_t i = 0; i < bulk->n_pending; i++) {
        buf_put_u8(out, (uint8_t)bulk->pending[i].type);
        bulk_write_encode(out, &bulk->pending[i].write);
    }
    buf_put_varint(out, bulk->index.v);
    buf_put_varint(out, (uint64_t)bulk->applied_at.ms);
    buf_put_varint(out, bulk->pass_upto);
    buf_put_blob(out, buf_bytes(&bulk->pass_cursor));
}

static void decode_pending_writes(struct cursor *in, struct crdt_collection *b)
{
    struct crdt_bulk_state *bulk = &b->bulk;

    bulk->last_write_number = read_varint(in);
    for (uint64_t n = read_varint(in); n > 0; n--) {
        struct pending_bulk_write *p = add_pending_write(b);

        *p = (struct pending_bulk_write){(enum item_type)read_varint(in), bulk_write_new(b->mem)};
        check(bulk_write_decode(in, &p->write));
    }
    if (bulk->n_pending == 0) return;
    bulk->index.v = read_varint(in);
    bulk->applied_at.ms = (int64_t)read_varint(in);
    bulk->pass_upto = read_varint(in);
    buf_set(&bulk->pass_cursor, read_blob(in));
}

static void encode_survivor_scan(struct buf *out, const struct survivor_scan *scan)
{
    buf_put_u8(out, scan != NULL ? (uint8_t)scan->type : 0);
    if (scan == NULL) return;
    buf_put_u8(out, scan->is_done);
    bulk_write_encode(out, &scan->write);
    buf_put_blob(out, buf_bytes(&scan->cursor));
    crdt_tree_encode(&scan->survivors, out);
    encode_spans(out, &scan->survivors);
}

static void decode_survivor_scan(struct cursor *in, struct crdt_collection *b)
{
    const enum item_type type = (enum item_type)read_varint(in);
    const struct bulk_write none = bulk_write_new(b->mem);

    if (type == ITEM_NONE) return;
    struct survivor_scan *scan = b->bulk.scan = survivor_scan_new(b, type, &none);
    scan->is_done = read_varint(in) != 0;
    check(bulk_write_decode(in, &scan->write));
    buf_set(&scan->cursor, read_blob(in));
    crdt_tree_close(&scan->survivors);
    crdt_tree_open(b, &scan->survivors, read_blob(in));
    decode_spans(in, &scan->survivors);
}

void crdt_bulk_encode(const struct crdt_collection *b, struct buf *out)
{
    const struct crdt_bulk_state *bulk = &b->bulk;
    bool has_state = bulk->last_write_number > 0 || bulk->scan != NULL || bulk->has_resets;

    for (uint32_t i = 0; i < CRDT_COLLECTION_TYPES; i++)
        has_state = has_state || bulk->hidden[i].n > 0;
    if (bulk->is_allowed || has_state || crdt_collection_count(b, ITEM_STREAM) > 0 ||
        crdt_collection_count(b, ITEM_JSON) > 0)
        for (uint32_t rest = b->open_types; rest != 0; rest &= rest - 1)
            encode_spans(out, &b->types[__builtin_ctz(rest)]);
    if (LIKELY(!has_state)) return;
    buf_put_u8(out, bulk->has_resets);
    for (uint32_t i = 0; i < crdt_collection_count_stored_types(b); i++)
        version_vector_encode(out, &bulk->hidden[i]);
    encode_pending_writes(out, bulk);
    encode_survivor_scan(out, bulk->scan);
}

void crdt_bulk_open(struct crdt_collection *b, struct cursor in, uint32_t n_types)
{
    struct crdt_bulk_state *bulk = &b->bulk;

    bulk->is_allowed = cursor_remaining(&in) > 0;
    /* The fields are set one by one, because clearing the struct would take longer. */
    bulk->has_resets = false;
    bulk->last_write_number = bulk->pass_upto = bulk->index.v = 0;
    bulk->applied_at.ms = 0;
    bulk->pending = NULL;
    bulk->n_pending = bulk->pending_cap = 0;
    bulk->pass_cursor = buf_new(b->mem);
    bulk->scan = NULL;
    for (uint32_t i = 0; i < CRDT_COLLECTION_TYPES; i++)
        bulk->hidden[i] = (struct version_vector){.mem = b->mem};
    for (uint32_t rest = b->open_types; rest != 0; rest &= rest - 1)
        decode_spans(&in, &b->types[__builtin_ctz(rest)]);
    if (LIKELY(cursor_remaining(&in) == 0)) return;
    bulk->has_resets = read_varint(&in) != 0;
    for (uint32_t i = 0; i < n_types; i++)
        check(version_vector_decode(&in, &bulk->hidden[i]));
    decode_pending_writes(&in, b);
    decode_survivor_scan(&in, b);
}

void crdt_bulk_close(struct crdt_collection *b)
{
    struct crdt_bulk_state *bulk = &b->bulk;

    if (bulk->pending != NULL) {
        drop_pending_writes(bulk, bulk->n_pending);
        mem_free(b->mem, bulk->pending, bulk->pending_cap * sizeof *bulk->pending);
    }
    buf_free(&bulk->pass_cursor);
    for (uint32_t i = 0; i < CRDT_COLLECTION_TYPES; i++)
        if (bulk->hidden[i].cap > 0) version_vector_free(&bulk->hidden[i]);
    if (bulk->scan != NULL) survivor_scan_free(b->mem, bulk->scan);
}

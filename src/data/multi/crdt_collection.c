/* SPDX-License-Identifier: Apache-2.0 */
/* Implements CRDT collections, the stored form of hashes, sets, sorted sets and lists in
 * MODE multi. crdt_collection.h defines the terms and the invariants B1 to B5, and
 * crdt_record.c opens and encodes the record. */
#include "data/multi/crdt_collection.h"

#include "base/check.h"
#include "crdt/renewal.h"
#include "data/collection/field_ttl.h"
#include "data/multi/crdt_bulk.h"
#include "data/multi/crdt_json.h"
#include "data/multi/crdt_stream.h"
#include "data/multi/extents.h"
#include "data/multi/json_ttl.h"
#include "data/multi/merged.h"
#include "data/multi/stream_amendment.h"
#include "data/type.h"

enum { RESET_PART = 253 };
enum { HIDDEN_PART = 254, HIDDEN_FIELD_AT = 1 + 1 + 8 };
enum { CLEANUP_PART = 255, CLEANUP_NAME_AT = 1 + 8 };
enum { FIELD_MAX = PART_NAME_OFFSET + CRDT_COLLECTION_ELEMENT_MAX };
/* In a stored cell, these bytes precede the number of the last bulk write. */
#define BULK_NUMBER_MARK BYTES_OF("\x80\0")

/* ---- Reading ---- */

uint64_t crdt_collection_count(const struct crdt_collection *b, enum item_type type)
{
    return crdt_collection_is_type_open(b, type)
               ? collection_count(&b->types[crdt_type_index(type)].c, type)
               : 0;
}

bool crdt_collection_has_elements(const struct crdt_collection *b, enum item_type type)
{
    const struct tree *t = &b->types[crdt_type_index(type)].c.tree;
    struct tree_element root;

    return crdt_collection_is_type_open(b, type) && t->count > 0 &&
           (type != ITEM_JSON || tree_find(t, JSON_ROOT_KEY, &root));
}

uint64_t crdt_collection_work_units(const struct crdt_collection *b, uint64_t count)
{
    enum { LONG_NAME_UNITS = 128 };

    return b->cells.c.tree.has_long_keys ? count * LONG_NAME_UNITS : count;
}

bool crdt_collection_counts_as_key(const struct crdt_collection *b)
{
    for (uint32_t rest = b->open_types; rest != 0; rest &= rest - 1)
        if (crdt_collection_has_elements(b, crdt_type_at_index((uint32_t)__builtin_ctz(rest))))
            return true;
    return b->string == STRING_VALUE;
}

/* Returns the tree key under which a cell (the CRDT state of one element) is stored. The
 * same tree also holds an index of cells by cleanup time (B3 in crdt_collection.h). If
 * `cleanup_ms` is not 0, returns the tree key of the cell's entry in that index instead. */
static struct bytes cell_tree_key(struct crdt_collection *b, struct cell_name name,
                                  int64_t cleanup_ms)
{
    struct buf *key = &b->buffers->key;

    key->len = 0;
    if (cleanup_ms != 0) {
        buf_put_u8(key, CLEANUP_PART);
        store_u64be(buf_extend(key, sizeof cleanup_ms), (uint64_t)cleanup_ms);
    }
    buf_put_u8(key, (uint8_t)name.type);
    buf_put(key, name.field.at, name.field.len);
    return buf_bytes(key);
}

static struct cell_name decode_cell_name(const uint8_t *at, size_t len)
{
    return (struct cell_name){at[0], {at + 1, len - 1}};
}

/* Returns whether a stored cell omits its value, because the ordinary collection has the same bytes.
 * That holds for a JSON element with one version and no increments, whose `meta` is not empty. */
static bool omits_value(struct cell_name name, struct bytes meta)
{
    return name.type == ITEM_JSON && name.field.len > 0 && meta.len > 0;
}

/* Appends the value that the stored cell `field` omits. The ordinary collection lacks that value only
 * if a pending bulk write removes the cell's version. */
static void append_omitted_value(const struct crdt_collection *b, struct bytes field,
                                 struct buf *out)
{
    const struct collection *c = &crdt_collection_visible_tree(b, ITEM_JSON)->c;
    struct tree_element visible;

    if (!tree_find(&c->tree, field, &visible)) return;
    if (visible.value.at != NULL)
        buf_put(out, visible.value.at, visible.value.len);
    else
        b->pages.read(b->pages.ctx, c->id, visible.external_page, out);
}

/* Decodes a stored cell, except for an omitted value. The result points into `in`. */
static void decode_stored_cell(const struct crdt_collection *b, struct cursor in,
                               struct encoded_cell *out)
{
    const struct bytes mark = BULK_NUMBER_MARK;
    uint64_t cleanup_ms, last_bulk_write = 0;

    if (UNLIKELY(bytes_equal((struct bytes){in.at, mark.len}, mark))) {
        in.at += mark.len;
        check(get_varint(&in, &last_bulk_write));
    }
    check(get_varint(&in, &cleanup_ms) && get_blob(&in, &out->meta));
    out->value = (struct bytes){in.at, cursor_remaining(&in)};
    out->cleanup_ms = (int64_t)cleanup_ms;
    const uint64_t behind = b->bulk.last_write_number - last_bulk_write;
    out->n_missing_writes = behind < b->bulk.n_pending ? (uint32_t)behind : b->bulk.n_pending;
}

/* Copies a stored cell (the CRDT state of one element) into the buffer `scratch`, and points
 * *out at the copy. */
static void read_cell(const struct crdt_collection *b, const struct tree_element *e,
                      struct cell_name name, struct buf *scratch, struct encoded_cell *out)
{
    buf_set(scratch, e->key);
    if (e->value.at != NULL)
        buf_put(scratch, e->value.at, e->value.len);
    else
        b->pages.read(b->pages.ctx, b->cells.c.id, e->external_page, scratch);
    decode_stored_cell(b, (struct cursor){scratch->at + e->key.len, scratch->at + scratch->len},
                       out);
    if (!omits_value(name, out->meta)) return;
    const size_t value_at = (size_t)(out->value.at - scratch->at);
    append_omitted_value(b, name.field, scratch);
    out->meta.at = scratch->at + value_at - out->meta.len;
    out->value = (struct bytes){scratch->at + value_at, scratch->len - value_at};
}

/* Works like read_cell(), but does not copy a string cell that has its own page in memory. */
static void peek_cell(const struct crdt_collection *b, const struct tree_element *e,
                      struct cell_name name, struct buf *scratch, struct encoded_cell *out)
{
    if (name.type == ITEM_STRING && e->external_page != 0 && e->value.at != NULL)
        decode_stored_cell(b, cursor_of(e->value), out);
    else
        read_cell(b, e, name, scratch, out);
}

int64_t crdt_collection_peek_string(struct crdt_collection *b, const struct writer_table *w,
                                    struct buf *scratch, struct cell *out)
{
    struct encoded_cell bytes = {0};
    struct tree_element e = {0};

    if (b->string != STRING_NONE &&
        tree_find(&b->cells.c.tree, cell_tree_key(b, CELL_STRING, 0), &e))
        peek_cell(b, &e, CELL_STRING, scratch, &bytes);
    check(cell_decode(bytes.meta, bytes.value, w, out));
    return bytes.cleanup_ms;
}

bool crdt_collection_get_cell(struct crdt_collection *b, struct cell_name name, struct buf *scratch,
                              struct encoded_cell *out)
{
    struct tree_element e = {0};

    *out = (struct encoded_cell){0};
    if (name.type == ITEM_STRING && b->string == STRING_NONE) return false;
    if (!tree_find(&b->cells.c.tree, cell_tree_key(b, name, 0), &e)) return false;
    read_cell(b, &e, name, scratch, out);
    return true;
}

bool crdt_collection_cell_at_rank(const struct crdt_collection *b, uint64_t rank,
                                  struct buf *scratch, struct cell_name *name,
                                  struct encoded_cell *out)
{
    struct tree_iter w;
    struct tree_element e;

    if (rank >= b->cells.c.tree.count) return false;
    tree_seek_rank(&w, &b->cells.c.tree, rank);
    const bool found = tree_next(&w, &e) && e.key.at[0] < RESET_PART;
    if (found) {
        read_cell(b, &e, decode_cell_name(e.key.at, e.key.len), scratch, out);
        *name = decode_cell_name(scratch->at, e.key.len);
    }
    tree_iter_close(&w);
    return found;
}

uint64_t crdt_collection_cell_rank(struct crdt_collection *b, struct cell_name name)
{
    return tree_rank(&b->cells.c.tree, cell_tree_key(b, name, 0));
}

bool crdt_collection_first_in_range(const struct crdt_collection *b, enum item_type type,
                                    struct bytes from, struct bytes to, struct buf *field)
{
    struct tree_iter w;
    struct tree_element e;

    tree_seek(&w, &crdt_collection_visible_tree(b, type)->c.tree, from);
    const bool found = tree_next(&w, &e) && (to.len == 0 || bytes_compare(e.key, to) < 0);
    field->len = 0;
    if (found && type == ITEM_ZSET)
        tree_key_append_field(field, tree_key_member(e.key));
    else if (found)
        buf_put(field, e.key.at, e.key.len);
    tree_iter_close(&w);
    return found;
}

bool crdt_collection_next_cleanup(const struct crdt_collection *b, struct buf *scratch,
                                  struct crdt_cleanup_entry *first)
{
    const uint8_t part = CLEANUP_PART;
    struct tree_iter w;
    struct tree_element e;

    tree_seek(&w, &b->cells.c.tree, (struct bytes){&part, 1});
    const bool found = tree_next(&w, &e);
    if (found) {
        buf_set(scratch, (struct bytes){e.key.at + CLEANUP_NAME_AT, e.key.len - CLEANUP_NAME_AT});
        first->name = decode_cell_name(scratch->at, scratch->len);
        first->cleanup_ms = (int64_t)load_u64be(e.key.at + 1);
        first->index.v = load_u64le(e.value.at);
    }
    tree_iter_close(&w);
    return found;
}

struct crdt_collection_head crdt_collection_decode_head(const struct value_version *v)
{
    const int64_t ms = (int64_t)load_u64le(v->value.at);
    const bool begins = v->value.len == sizeof ms;

    return (struct crdt_collection_head){
        begins ? v->time : (int64_t)load_u64le(v->value.at + sizeof ms), ms == 0 ? INT64_MAX : ms};
}

/* ---- Hidden elements: expired with their collection, but still restorable ---- */

static void encode_hidden_index_key(struct buf *out, struct cell_name name, int64_t expires_at_ms)
{
    out->len = 0;
    buf_put_u8(out, HIDDEN_PART);
    buf_put_u8(out, (uint8_t)name.type);
    store_u64be(buf_extend(out, sizeof expires_at_ms), (uint64_t)expires_at_ms);
    buf_put(out, name.field.at, name.field.len);
}

bool crdt_collection_first_hidden(const struct crdt_collection *b, enum item_type type,
                                  int64_t from_ms, struct buf *scratch,
                                  struct crdt_hidden_element *out)
{
    struct tree_iter w;
    struct tree_element e;

    /* The index of hidden elements may still have entries, but a pending bulk write has removed all
     * those elements. */
    if (b->bulk.n_pending > 0 && b->bulk.hidden[crdt_type_index(type)].n == 0) return false;
    encode_hidden_index_key(scratch, (struct cell_name){.type = type}, from_ms);
    tree_seek(&w, &b->cells.c.tree, buf_bytes(scratch));
    const bool found = tree_next(&w, &e) && e.key.at[0] == HIDDEN_PART && e.key.at[1] == type;
    if (found) {
        buf_set(scratch, (struct bytes){e.key.at + HIDDEN_FIELD_AT, e.key.len - HIDDEN_FIELD_AT});
        *out = (struct crdt_hidden_element){{type, buf_bytes(scratch)},
                                            (int64_t)load_u64be(e.key.at + 2),
                                            (int64_t)load_u64le(e.value.at)};
    }
    tree_iter_close(&w);
    return found;
}

uint64_t crdt_collection_count_hidden(const struct crdt_collection *b, enum item_type type)
{
    const uint8_t from[] = {HIDDEN_PART, (uint8_t)type};
    const uint8_t to[] = {HIDDEN_PART, (uint8_t)(type + 1)};

    return tree_rank(&b->cells.c.tree, (struct bytes){to, sizeof to}) -
           tree_rank(&b->cells.c.tree, (struct bytes){from, sizeof from});
}

bool crdt_cell_next_hidden_expiry(const struct cell *c, int64_t from_ms,
                                  struct crdt_hidden_element *out)
{
    const struct expiry_set *of_versions = &c->reg.expiries;

    out->expires_at_ms = out->hidden_at_ms = INT64_MAX;
    for (uint32_t i = 0; i < of_versions->n + c->row_expiries.n; i++) {
        const struct part_expiry *d = i < of_versions->n ? &of_versions->at[i]
                                                         : &c->row_expiries.at[i - of_versions->n];

        if (d->expires_at_ms < from_ms || d->expires_at_ms > out->expires_at_ms ||
            d->expires_at_ms != cell_part_expires_at_ms(c, d->part))
            continue;
        if (d->expires_at_ms < out->expires_at_ms || d->time / 1000 < out->hidden_at_ms)
            out->hidden_at_ms = d->time / 1000;
        out->expires_at_ms = d->expires_at_ms;
    }
    return out->expires_at_ms < INT64_MAX;
}

/* Adds (if `adds`) or removes an element's entries in the index of hidden elements (B4 in
 * crdt_collection.h). An element is hidden if it expired with its collection but a
 * concurrent TTL extension may still restore it. The index has one entry per expiry time
 * in `c`, the element's CRDT state. */
static void update_hidden_index(struct crdt_collection *b, struct cell_name name,
                                const struct cell *c, bool adds)
{
    struct buf *key = &b->buffers->key;
    struct crdt_hidden_element x;
    uint8_t value[sizeof x.hidden_at_ms];

    for (int64_t ms = 0; crdt_cell_next_hidden_expiry(c, ms, &x); ms = x.expires_at_ms + 1) {
        encode_hidden_index_key(key, name, x.expires_at_ms);
        store_u64le(value, (uint64_t)x.hidden_at_ms);
        if (adds)
            tree_put(&b->cells.c.tree, buf_bytes(key), (struct bytes){value, sizeof value});
        else
            tree_remove(&b->cells.c.tree, buf_bytes(key));
    }
}

static void remove_from_hidden_index(struct crdt_collection *b, struct cell_name name,
                                     struct encoded_cell old, bool lww,
                                     const struct writer_table *w)
{
    struct cell c = cell_new(b->mem, lww);

    check(cell_decode(old.meta, old.value, w, &c));
    update_hidden_index(b, name, &c, false);
    cell_free(&c);
}

/* ---- Counter resets that must be replicated ---- */

static struct bytes reset_index_key(struct crdt_collection *b, struct cell_name name)
{
    struct buf *key = &b->buffers->key;

    key->len = 0;
    buf_put_u8(key, RESET_PART);
    buf_put_u8(key, (uint8_t)name.type);
    buf_put(key, name.field.at, name.field.len);
    return buf_bytes(key);
}

void crdt_collection_queue_reset(struct crdt_collection *b, struct cell_name name)
{
    tree_put(&b->cells.c.tree, reset_index_key(b, name), (struct bytes){NULL, 0});
    b->bulk.has_resets = true;
}

static void remove_from_reset_index(struct crdt_collection *b, struct cell_name name)
{
    const uint8_t from = RESET_PART, to = RESET_PART + 1;
    struct tree *cells = &b->cells.c.tree;

    if (tree_remove(cells, reset_index_key(b, name)))
        b->bulk.has_resets = tree_rank(cells, (struct bytes){&to, 1}) >
                             tree_rank(cells, (struct bytes){&from, 1});
}

bool crdt_collection_pop_reset(struct crdt_collection *b, struct buf *scratch,
                               struct cell_name *name)
{
    const uint8_t part = RESET_PART;
    struct tree_iter w;
    struct tree_element e;

    if (!b->bulk.has_resets) return false;
    tree_seek(&w, &b->cells.c.tree, (struct bytes){&part, 1});
    check(tree_next(&w, &e) && e.key.at[0] == RESET_PART);
    buf_set(scratch, (struct bytes){e.key.at + 1, e.key.len - 1});
    tree_iter_close(&w);
    *name = decode_cell_name(scratch->at, scratch->len);
    remove_from_reset_index(b, *name);
    return true;
}

/* ---- Writing ---- */

/* Reads the stored CRDT state (cell) with this name into *old. Removes the cell's entry
 * from the index that schedules cleanup, such as tombstone removal (B3 in
 * crdt_collection.h). Returns whether the cell had such an entry. */
static bool remove_from_cleanup_index(struct crdt_collection *b, struct cell_name name,
                                      struct buf *scratch, struct encoded_cell *old)
{
    struct tree_element e = {0};

    if (!tree_find(&b->cells.c.tree, cell_tree_key(b, name, 0), &e)) return false;
    peek_cell(b, &e, name, scratch, old);
    if (old->cleanup_ms == 0) return false;
    crdt_tree_begin_change(&b->cells);
    tree_remove(&b->cells.c.tree, cell_tree_key(b, name, old->cleanup_ms));
    b->has_changed_cleanups = true;
    return true;
}

/* Stores the CRDT state (cell) of one element. Unless `cleanup_ms` is 0, also schedules the
 * cell's cleanup, such as tombstone removal, by adding the cell to the index by cleanup
 * time (B3 in crdt_collection.h). The cell must not already be in that index.
 *
 * A `cleanup_ms` in the past is raised to the current time. Cleanup has to wait until the
 * cell is causally stable, which means that every replica has received its writes. That
 * is checked by time (struct settled), and the check covers a cell only from the time at
 * which the cell reached this replica. */
static void store_encoded_cell(struct crdt_collection *b, struct cell_name name,
                               struct encoded_cell cell, int64_t cleanup_ms)
{
    struct tree *cells = &b->cells.c.tree;
    struct buf *out = &b->buffers->cell;

    crdt_tree_begin_change(&b->cells);
    out->len = 0;
    if (cleanup_ms != 0 && cleanup_ms < b->now.ms) cleanup_ms = b->now.ms;
    if (UNLIKELY(b->bulk.n_pending > 0)) {
        buf_put(out, BULK_NUMBER_MARK.at, BULK_NUMBER_MARK.len);
        buf_put_varint(out, b->bulk.last_write_number);
    }
    buf_put_varint(out, (uint64_t)cleanup_ms);
    buf_put_blob(out, cell.meta);
    if (!omits_value(name, cell.meta)) buf_put(out, cell.value.at, cell.value.len);
    if (cell.meta.len + cell.value.len > 0)
        tree_put(cells, cell_tree_key(b, name, 0), buf_bytes(out));
    else
        tree_remove(cells, cell_tree_key(b, name, 0));
    if (cleanup_ms != 0) {
        b->has_changed_cleanups = true;
        out->len = 0;
        buf_put_u64(out, b->index.v);
        tree_put(cells, cell_tree_key(b, name, cleanup_ms), buf_bytes(out));
    }
}

static void update_times_from_head(struct crdt_collection_tree *t, const struct reg *r)
{
    t->created_us = t->expires_at_ms = 0;
    for (uint32_t i = 0; i < r->n; i++) {
        const struct crdt_collection_head h = crdt_collection_decode_head(&r->at[i]);

        if (h.expires_at_ms > t->expires_at_ms) t->expires_at_ms = h.expires_at_ms;
        if (h.created_us > t->created_us) t->created_us = h.created_us;
    }
}

/* Returns the time at which the CRDT state of a collection's TTL (the head cell) needs
 * cleanup, or 0 for never. Normally that is the collection's expiry time. */
static int64_t head_cleanup_ms(const struct crdt_collection_tree *t)
{
    /* The collection has no elements left, but its TTL state still exists. Return a time
     * in the past (1 ms), so that this state is cleaned up as soon as possible. */
    if (t->expires_at_ms != 0 && t->c.tree.count == 0) return 1;
    return t->expires_at_ms == INT64_MAX ? 0 : t->expires_at_ms;
}

void crdt_collection_reschedule_cleanup(struct crdt_collection *b, enum item_type type,
                                        bool had_elements)
{
    const struct crdt_collection_tree *t = crdt_collection_visible_tree(b, type);
    const struct cell_name head = {.type = type};
    struct buf scratch = buf_new(b->mem);
    struct encoded_cell bytes;

    if (had_elements == (t->c.tree.count > 0) || t->expires_at_ms == 0) return;
    if (crdt_collection_get_cell(b, head, &scratch, &bytes)) {
        (void)remove_from_cleanup_index(b, head, &scratch, &bytes);
        store_encoded_cell(b, head, bytes, head_cleanup_ms(t));
    }
    buf_free(&scratch);
}

/* Gives a field of the ordinary hash `t` the TTL that results from its cell, if there is one. */
static void copy_field_ttl(struct crdt_collection_tree *t, struct bytes field, const struct cell *c)
{
    const int64_t expiry_ms = cell_field_expiry_ms(c);
    struct buf key = buf_new(t->mem);
    uint8_t value[FIELD_TTL_BYTES];

    if (LIKELY(expiry_ms == 0)) return;
    field_ttl_append_key(&key, field);
    store_u64be(value, (uint64_t)expiry_ms);
    field_ttl_apply(&t->c, &(struct effect){.kind = EFFECT_PUT,
                                            .field = buf_bytes(&key),
                                            .value = {value, sizeof value}});
    buf_free(&key);
}

void crdt_tree_update_element(struct crdt_collection_tree *t, struct cell_name name,
                              const struct cell *c)
{
    struct effect e = {.kind = EFFECT_REMOVE, .type = name.type, .field = name.field};
    struct buf scratch = buf_new(t->mem);
    struct visible_state visible;

    if (name.type == ITEM_STREAM) {
        crdt_stream_update_element(t, name.field, c);
        return;
    }
    if (name.type == ITEM_JSON) {
        if (crdt_json_cell_value(name.field, c, &scratch, &e.value)) e.kind = EFFECT_PUT;
    } else if (cell_visible_state(c, CRDT_COLLECTION_NOW_MS, &visible)) {
        e.kind = EFFECT_PUT;
        e.value = merged_cell_value(c, &visible, name.type, CRDT_COLLECTION_NOW_MS, &scratch);
    }
    if (e.kind == EFFECT_PUT || t->c.tree.count > 0) collection_apply(&t->c, name.type, &e);
    if (name.type == ITEM_HASH) copy_field_ttl(t, name.field, c);
    buf_free(&scratch);
}

/* Returns the cleanup time of a JSON orphan, which is even (D4 in crdt_json.h). */
static int64_t orphan_cleanup_ms(const struct crdt_collection *b)
{
    return (b->now.ms + 2) / 2 * 2;
}

/* A cell that lacks pending bulk writes is left to the pass that applies them. */
void crdt_collection_set_cleanup_time(struct crdt_collection *b, struct cell_name name,
                                      int64_t cleanup_ms)
{
    struct buf scratch = buf_new(b->mem);
    struct encoded_cell bytes;

    if (crdt_collection_get_cell(b, name, &scratch, &bytes) &&
        (bytes.n_missing_writes == 0 || name.type == ITEM_CHUNKED_STRING)) {
        (void)remove_from_cleanup_index(b, name, &scratch, &bytes);
        store_encoded_cell(b, name, bytes, cleanup_ms);
    }
    buf_free(&scratch);
}

void crdt_collection_postpone_header(struct crdt_collection *b, struct cell_name name,
                                     const struct cell *c)
{
    if (name.type == ITEM_JSON && name.field.len > 0 && crdt_json_needs_cleanup(b, name.field, c))
        crdt_collection_set_cleanup_time(b, name, orphan_cleanup_ms(b) + 1);
}

void crdt_collection_keep_header(struct crdt_collection *b, struct cell_name name)
{
    crdt_collection_set_cleanup_time(b, name, 0);
}

/* Schedules the cleanup of the container `old`, if the node `key` is no longer that container. */
static void schedule_detached_header(struct crdt_collection *b, struct bytes key,
                                     const struct json_prefix *old)
{
    struct json_prefix current;

    if (!crdt_json_find_container(b, key, &current) ||
        !bytes_equal(json_header_key(&current), json_header_key(old)))
        crdt_collection_set_cleanup_time(b, (struct cell_name){ITEM_JSON, json_header_key(old)},
                                         orphan_cleanup_ms(b));
}

/* Copies an element's current value from its CRDT state `c` to the ordinary collection
 * that commands read (B1 in crdt_collection.h). */
static void update_visible_element(struct crdt_collection *b, struct cell_name name,
                                   const struct cell *c)
{
    struct crdt_collection_tree *t = crdt_collection_tree(b, name.type);
    const bool had_elements = t->c.tree.count > 0;
    struct json_prefix old;
    const bool was_container = name.type == ITEM_JSON && !json_key_is_header(name.field) &&
                               crdt_json_find_container(b, name.field, &old);

    crdt_tree_begin_change(t);
    crdt_tree_update_element(t, name, c);
    if (was_container) schedule_detached_header(b, name.field, &old);
    crdt_collection_reschedule_cleanup(b, name.type, had_elements);
}

/* Derives the times of a JSON document from its head and the stored root (json_ttl.h). Returns the
 * cleanup time of the head. */
static int64_t update_json_times(struct crdt_collection *b, const struct reg *head,
                                 const struct writer_table *w)
{
    struct crdt_collection_tree *t = crdt_collection_tree(b, ITEM_JSON);
    struct cell root = cell_new(b->mem, false);
    struct buf scratch = buf_new(b->mem);

    if (json_ttl_has_several_documents(head))
        crdt_json_load_cell(b, JSON_ROOT_KEY, w, &scratch, &root);
    const struct json_head key = json_ttl_of_key(head, &root.reg);
    const int64_t first_ms = json_ttl_first_expiry_ms(head, &root.reg);
    t->created_us = key.created_us;
    t->expires_at_ms = key.expires_at_ms;
    cell_free(&root);
    buf_free(&scratch);
    return first_ms < key.expires_at_ms ? first_ms : head_cleanup_ms(t);
}

/* Updates the times of a JSON document after a change of its root. */
static void on_json_root_stored(struct crdt_collection *b, const struct writer_table *w)
{
    const struct cell_name name = {.type = ITEM_JSON};
    struct cell head = cell_new(b->mem, false);
    struct buf scratch = buf_new(b->mem);
    struct encoded_cell bytes;

    crdt_json_load_cell(b, name.field, w, &scratch, &head);
    if (json_ttl_has_several_documents(&head.reg)) {
        const int64_t cleanup_ms = update_json_times(b, &head.reg, w);

        (void)remove_from_cleanup_index(b, name, &scratch, &bytes);
        store_encoded_cell(b, name, bytes, cleanup_ms);
    }
    cell_free(&head);
    buf_free(&scratch);
}

static void store_cell(struct crdt_collection *b, struct cell_name name, int64_t old_cleanup_ms,
                       const struct cell *c, struct writer_table *w)
{
    struct buf *meta = &b->buffers->meta, scratch = buf_new(b->mem);
    struct encoded_cell old;

    /* Remove the element's old state from the index by cleanup time and from the index of
     * expired but restorable elements (B3 and B4 in crdt_collection.h). Every element in
     * the second index is also in the first, so the second is searched only if the first
     * had the element. */
    const bool had_cleanup = old_cleanup_ms != 0 &&
                             remove_from_cleanup_index(b, name, &scratch, &old);
    if (had_cleanup && name.field.len > 0) remove_from_hidden_index(b, name, old, c->reg.lww, w);
    if (UNLIKELY(name.type == ITEM_STRING)) extents_schedule_unused(b, c, w);
    meta->len = 0;
    const struct bytes value = cell_encode(meta, &scratch, c, w);
    int64_t cleanup_ms = cell_next_cleanup_ms(c, 1);

    if (name.type == ITEM_STRING) {
        b->string = cell_counts_as_key(c) ? STRING_VALUE
                    : cell_is_empty(c)    ? STRING_NONE
                                          : STRING_TOMBSTONE;
    } else if (UNLIKELY(name.type == ITEM_CHUNKED_STRING)) {
        cleanup_ms = extents_on_chunk_stored(b, name, had_cleanup, c);
    } else if (name.type == ITEM_JSON && name.field.len == 0) {
        cleanup_ms = update_json_times(b, &c->reg, w);
    } else if (cell_name_is_head(name)) {
        update_times_from_head(crdt_collection_tree(b, name.type), &c->reg);
        cleanup_ms = head_cleanup_ms(crdt_collection_visible_tree(b, name.type));
    } else if (name.type != ITEM_TOMBSTONE) {
        const int64_t field_expiry_ms = cell_field_expiry_ms(c);

        if (field_expiry_ms != 0 && (cleanup_ms == 0 || field_expiry_ms < cleanup_ms))
            cleanup_ms = field_expiry_ms;
        update_visible_element(b, name, c);
        if (name.type == ITEM_JSON && crdt_json_needs_cleanup(b, name.field, c))
            cleanup_ms = orphan_cleanup_ms(b);
        if (name.type == ITEM_STREAM &&
            crdt_stream_is_orphan(crdt_collection_visible_tree(b, ITEM_STREAM), name.field, c))
            cleanup_ms = 1;
        if (cleanup_ms != 0) update_hidden_index(b, name, c, true);
        crdt_bulk_on_cell_stored(b, name, c);
        if (UNLIKELY(b->bulk.has_resets) && cell_count_partial_resets(c) == 0)
            remove_from_reset_index(b, name);
    }
    store_encoded_cell(b, name, (struct encoded_cell){.meta = buf_bytes(meta), .value = value},
                       cleanup_ms);
    if (name.type == ITEM_JSON && name.field.len == 1) on_json_root_stored(b, w);
    buf_free(&scratch);
}

/* Stores the cell of a consumer group. If the group appears or disappears, so do its provisional
 * consumers (A3 in stream_amendment.h). That may also happen among the survivors of a scan. */
static void store_group_cell(struct crdt_collection *b, struct cell_name name,
                             int64_t old_cleanup_ms, const struct cell *c, struct writer_table *w)
{
    const struct tree *visible = &crdt_collection_tree(b, ITEM_STREAM)->c.tree;
    struct tree_element element;
    const bool existed = tree_find(visible, name.field, &element);

    store_cell(b, name, old_cleanup_ms, c, w);
    if (existed == tree_find(visible, name.field, &element) && b->bulk.scan == NULL) return;

    struct buf field = buf_new(b->mem), scratch = buf_new(b->mem);
    struct cell consumer = cell_new(b->mem, false);
    struct encoded_cell bytes;
    struct stream_key key;

    check(stream_key_decode(name.field, &key));
    while (crdt_stream_next_consumer_cell(b, key.group, &field)) {
        name.field = buf_bytes(&field);
        check(crdt_collection_get_cell(b, name, &scratch, &bytes));
        check(cell_decode(bytes.meta, bytes.value, w, &consumer));
        (void)crdt_bulk_apply_pending(b, name, &bytes, &consumer);
        if (stream_amendment_is_provisional(&consumer.reg))
            store_cell(b, name, bytes.cleanup_ms, &consumer, w);
    }
    cell_free(&consumer);
    buf_free(&field);
    buf_free(&scratch);
}

/* Stores the cell of a pending entry. If its group is a survivor, the group may appear or disappear
 * (A5 in stream_amendment.h). That may also happen among the survivors of a scan. */
static void store_pending_cell(struct crdt_collection *b, struct cell_name name,
                               int64_t old_cleanup_ms, const struct cell *c, struct writer_table *w)
{
    struct buf field = buf_new(b->mem), scratch = buf_new(b->mem);
    struct encoded_cell bytes;

    store_cell(b, name, old_cleanup_ms, c, w);
    const bool may_decide = crdt_stream_may_decide_group(crdt_collection_tree(b, ITEM_STREAM),
                                                         name.field, &field);
    name.field = buf_bytes(&field);
    if ((may_decide || b->bulk.scan != NULL) &&
        crdt_collection_get_cell(b, name, &scratch, &bytes)) {
        struct cell group = cell_new(b->mem, false);

        check(cell_decode(bytes.meta, bytes.value, w, &group));
        (void)crdt_bulk_apply_pending(b, name, &bytes, &group);
        if (stream_amendment_has_kind(&group.reg, STREAM_VERSION_RENEWAL))
            store_group_cell(b, name, bytes.cleanup_ms, &group, w);
        cell_free(&group);
    }
    buf_free(&field);
    buf_free(&scratch);
}

void crdt_collection_put_cell(struct crdt_collection *b, struct cell_name name,
                              const struct cell *c, struct writer_table *w)
{
    crdt_collection_replace_cell(b, name, INT64_MAX, c, w);
}

void crdt_collection_replace_cell(struct crdt_collection *b, struct cell_name name,
                                  int64_t old_cleanup_ms, const struct cell *c,
                                  struct writer_table *w)
{
    if (UNLIKELY(name.type == ITEM_STREAM) && name.field.len > 0 && name.field.at[0] == PART_GROUPS)
        store_group_cell(b, name, old_cleanup_ms, c, w);
    else if (UNLIKELY(crdt_stream_is_pending_cell(name)))
        store_pending_cell(b, name, old_cleanup_ms, c, w);
    else
        store_cell(b, name, old_cleanup_ms, c, w);
}

void crdt_collection_add_cells(struct crdt_collection *b, enum item_type type,
                               struct bytes elements, const struct cell *model,
                               struct writer_table *w)
{
    struct buf *header = &b->buffers->key, *cells = &b->buffers->cell;
    struct buf *meta = &b->buffers->meta;
    struct bytes field, value;

    check(b->bulk.n_pending == 0 && model->reg.n == 1);
    meta->len = 0;
    (void)cell_encode(meta, cells, model, w);
    header->len = cells->len = 0;
    buf_put_varint(header, 0); /* The cleanup time. */
    buf_put_blob(header, buf_bytes(meta));
    for (struct cursor in = cursor_of(elements); get_blob(&in, &field) && get_blob(&in, &value);) {
        buf_put_varint(cells, 1 + field.len);
        buf_put_u8(cells, (uint8_t)type);
        buf_put(cells, field.at, field.len);
        buf_put_varint(cells, header->len + value.len);
        buf_put(cells, header->at, header->len);
        buf_put(cells, value.at, value.len);
    }
    tree_put_all(&b->cells.c.tree, buf_bytes(cells));
}

void crdt_collection_import_string(struct crdt_collection *b, const struct item *item)
{
    b->string = item->type == ITEM_TOMBSTONE ? STRING_TOMBSTONE : STRING_VALUE;
    store_encoded_cell(b, CELL_STRING,
                       (struct encoded_cell){.meta = item->meta, .value = item->value},
                       item->expires_at_ms);
}

/* ---- Validating data from other replicas (sites) ---- */

bool crdt_is_valid_named_field(struct bytes field)
{
    const struct effect e = {.kind = EFFECT_REMOVE, .field = field};

    return field.at[0] == PART_FIELDS && collection_effect_is_valid(&e);
}

static bool is_valid_cell_name(struct cell_name name)
{
    if (name.type == ITEM_TOMBSTONE) return name.field.len == 0;
    if (UNLIKELY(name.type == ITEM_CHUNKED_STRING))
        return name.field.len == EXTENT_FIELD_BYTES && name.field.at[0] == PART_LIST &&
               extent_chunk_number(name) <= EXTENT_MARKER;
    if (!crdt_collection_has_type(name.type) || name.field.len > FIELD_MAX) return false;
    return cell_name_is_head(name) || data_type_of(name.type)->merge.is_valid_field(name.field);
}

static bool is_valid_cell_value(struct cell_name name, struct bytes value, struct bytes rule)
{
    if (UNLIKELY(rule_is_renewal(rule))) {
        if (name.type != ITEM_JSON || name.field.len == 1) return false;
        if (value.len == 0) return name.field.len > 0 && !json_key_is_header(name.field);
    }
    if (name.type == ITEM_TOMBSTONE) return false;
    if (cell_name_is_head(name))
        return (value.len == sizeof(int64_t) || value.len == 2 * sizeof(int64_t) ||
                (value.len == JSON_HEAD_BYTES && name.type == ITEM_JSON)) &&
               load_u64le(value.at) <= INT64_MAX &&
               (value.len == sizeof(int64_t) ||
                load_u64le(value.at + sizeof(int64_t)) <= INT64_MAX);
    if (name.type == ITEM_STREAM) return crdt_stream_is_valid_value(name.field, value);
    if (name.type == ITEM_JSON) return json_element_is_valid(name.field, value);
    const struct merge_type *merge = &data_type_of(name.type)->merge;
    return merge->is_valid_value == NULL || merge->is_valid_value(value);
}

static bool allows_increments(struct cell_name name)
{
    return name.field.len > 0 && data_type_of(name.type)->merge.add_increments != NULL;
}

static bool is_valid_expiry(struct cell_name name, int64_t stored_ms)
{
    if (name.field.len == 0 || name.type == ITEM_JSON || name.type == ITEM_CHUNKED_STRING)
        return false;
    return !expiry_is_field_ttl(stored_ms) ||
           (name.type == ITEM_HASH && (stored_ms >= expiry_from_field_ttl(FIELD_TTL_MS_MAX) ||
                                       stored_ms == expiry_from_field_ttl(0)));
}

static bool are_valid_expiries(struct cell_name name, const struct expiry_set *d)
{
    for (uint32_t i = 0; i < d->n; i++)
        if (!is_valid_expiry(name, d->at[i].expires_at_ms)) return false;
    return true;
}

bool crdt_collection_is_valid_write(struct cell_name name, const struct cell_write *w, bool lww)
{
    if (!is_valid_cell_name(name)) return false;
    if (w->kind == WRITE_EXPIRY ? !is_valid_expiry(name, w->expires_at_ms) : w->expires_at_ms != 0)
        return false;
    if (w->kind == WRITE_PUT && !is_valid_cell_value(name, w->value, write_merge_rule(w)))
        return false;
    if (w->kind == WRITE_ADD && !allows_increments(name)) return false;
    return write_is_valid(w, cell_name_is_lww(name, lww));
}

bool crdt_collection_is_valid_cell(struct cell_name name, const struct cell *c)
{
    if (!is_valid_cell_name(name)) return false;
    if (!are_valid_expiries(name, &c->reg.expiries) || !are_valid_expiries(name, &c->row_expiries))
        return false;
    for (uint32_t i = 0; i < c->reg.n; i++)
        if (!c->reg.at[i].is_tombstone &&
            !is_valid_cell_value(name, c->reg.at[i].value, c->reg.at[i].rule))
            return false;
    return c->counter.n == 0 || allows_increments(name);
}

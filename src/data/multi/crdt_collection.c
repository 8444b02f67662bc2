/* SPDX-License-Identifier: Apache-2.0 */
/* Implements CRDT collections, the stored form of hashes, sets, sorted sets and lists in
 * MODE multi. crdt_collection.h defines the terms and the invariants B1 to B4. */
#include "data/multi/crdt_collection.h"

#include <math.h>

#include "base/check.h"
#include "data/multi/crdt_mass.h"
#include "data/multi/merged.h"

enum { RESET_PART = 253 };
enum { HIDDEN_PART = 254, HIDDEN_FIELD_AT = 1 + 1 + 8 };
enum { DUE_PART = 255, DUE_NAME_AT = 1 + 8, FIELD_MAX = KEY_MAX - DUE_NAME_AT - 1 };
/* In a stored cell, these bytes precede the number of the last mass write. */
#define MASS_NUMBER_MARK BYTES_OF("\x80\0")

/* ---- Encoding and decoding the item ---- */

static struct bytes find_page(void *ctx, uint64_t number)
{
    const struct crdt_collection_tree *t = ctx;

    return t->all->find(t->all->ctx, t->c.id, number);
}

/* Stores a node (page) of one of the CRDT collection's trees. A tree is assigned an ID
 * only when its first page is stored. */
static void put_page(void *ctx, uint64_t number, struct bytes content, bool apart)
{
    struct crdt_collection_tree *t = ctx;

    if (t->c.id.entry == 0) t->c.id = t->all->new_id(t->all->ctx);
    t->all->put(t->all->ctx, t->c.id, number, apart ? ITEM_APART : ITEM_PAGE, content);
}

static void drop_page(void *ctx, uint64_t number)
{
    const struct crdt_collection_tree *t = ctx;

    t->all->put(t->all->ctx, t->c.id, number, ITEM_NONE, (struct bytes){NULL, 0});
}

struct stored_tree {
    uint64_t begun, until_ms;
    struct bytes value;
};

struct stored {
    uint8_t string;
    struct stored_tree cells, types[CRDT_COLLECTION_TYPES];
    struct cursor mass;
};

static bool stored_decode(struct bytes value, struct stored *s)
{
    *s = (struct stored){0};
    if (value.len == 0) return true;
    struct cursor in = cursor_of(value);
    if (!get_u8(&in, &s->string) || !get_blob(&in, &s->cells.value)) return false;
    for (struct stored_tree *t = s->types; t < s->types + CRDT_COLLECTION_TYPES; t++)
        if (!get_varint(&in, &t->begun) || !get_varint(&in, &t->until_ms) ||
            !get_blob(&in, &t->value))
            return false;
    s->mass = in;
    return true;
}

static struct stored stored_of(struct bytes value)
{
    struct stored s;

    /* Decoding cannot fail, because this server encoded the value itself. Servers never
     * send a whole encoded CRDT collection to each other. */
    check(stored_decode(value, &s));
    return s;
}

bool crdt_collection_is_decodable(struct bytes value)
{
    struct stored s;

    return stored_decode(value, &s);
}

void crdt_tree_open(struct crdt_collection *b, struct crdt_collection_tree *t, struct bytes value)
{
    t->mem = b->mem;
    t->all = &b->pages;
    t->pages = (struct tree_pages){.find = find_page, .put = put_page, .drop = drop_page, .ctx = t};
    collection_open(&t->c, value, &t->pages, b->mem);
}

void crdt_collection_open(struct crdt_collection *b, struct bytes value,
                          const struct crdt_collection_pages *pages, struct mem *mem)
{
    const struct stored s = stored_of(value);

    *b = (struct crdt_collection){
        .mem = mem, .pages = *pages, .string = s.string, .key = buf_new(mem)};
    crdt_tree_open(b, &b->cells, s.cells.value);
    for (uint32_t i = 0; i < CRDT_COLLECTION_TYPES; i++) {
        crdt_tree_open(b, &b->types[i], s.types[i].value);
        b->types[i].begun = (int64_t)s.types[i].begun;
        b->types[i].until_ms = (int64_t)s.types[i].until_ms;
    }
    crdt_mass_open(b, s.mass);
}

void crdt_tree_encode(const struct crdt_collection_tree *t, struct buf *out)
{
    struct buf room = buf_new(t->mem);

    if (t->c.tree.count > 0) collection_encode(&t->c, &room);
    buf_put_blob(out, buf_bytes(&room));
    buf_free(&room);
}

void crdt_collection_encode(const struct crdt_collection *b, struct buf *out)
{
    if (b->cells.c.tree.count == 0) return;
    buf_put_u8(out, (uint8_t)b->string);
    crdt_tree_encode(&b->cells, out);
    for (uint32_t i = 0; i < CRDT_COLLECTION_TYPES; i++) {
        buf_put_varint(out, (uint64_t)b->types[i].begun);
        buf_put_varint(out, (uint64_t)b->types[i].until_ms);
        crdt_tree_encode(&b->types[i], out);
    }
    crdt_mass_encode(b, out);
}

void crdt_tree_close(struct crdt_collection_tree *t)
{
    collection_close(&t->c);
    if (t->spans != NULL) mem_free(t->mem, t->spans, t->spans_cap * sizeof *t->spans);
}

void crdt_collection_close(struct crdt_collection *b)
{
    crdt_tree_close(&b->cells);
    for (uint32_t i = 0; i < CRDT_COLLECTION_TYPES; i++)
        crdt_tree_close(&b->types[i]);
    crdt_mass_close(b);
    buf_free(&b->key);
}

/* ---- Reading ---- */

bool crdt_collection_show(struct item *item, int64_t now_ms)
{
    const struct stored s = stored_of(item->value);
    const struct stored_tree *shown = NULL;

    for (const struct stored_tree *t = s.types; t < s.types + CRDT_COLLECTION_TYPES; t++) {
        if (t->value.len == 0 || (t->until_ms != 0 && now_ms > (int64_t)t->until_ms)) continue;
        if (shown == NULL || t->begun > shown->begun) shown = t;
    }
    if (shown == NULL) return false;
    item->type = (enum item_type)(ITEM_HASH + (shown - s.types));
    item->value = shown->value;
    item->deadline_ms = shown->until_ms == INT64_MAX ? 0 : (int64_t)shown->until_ms;
    return true;
}

uint64_t crdt_collection_count(const struct crdt_collection *b, enum item_type type)
{
    return collection_count(&crdt_collection_tree(b, type)->c, type);
}

bool crdt_collection_is_key(const struct crdt_collection *b)
{
    for (uint32_t i = 0; i < CRDT_COLLECTION_TYPES; i++)
        if (b->types[i].c.tree.count > 0) return true;
    return b->string == STRING_VALUE;
}

/* Returns the tree key under which a cell (the CRDT state of one element) is stored. The
 * same tree also holds an index of cells by cleanup time (B3 in crdt_collection.h). If
 * `due_ms` is not 0, returns the tree key of the cell's entry in that index instead. */
static struct bytes key_of(struct crdt_collection *b, struct cell_name name, int64_t due_ms)
{
    b->key.len = 0;
    if (due_ms != 0) {
        buf_put_u8(&b->key, DUE_PART);
        store_u64be(buf_extend(&b->key, sizeof due_ms), (uint64_t)due_ms);
    }
    buf_put_u8(&b->key, (uint8_t)name.type);
    buf_put(&b->key, name.field.at, name.field.len);
    return buf_bytes(&b->key);
}

static struct cell_name name_of(const uint8_t *at, size_t len)
{
    return (struct cell_name){at[0], {at + 1, len - 1}};
}

/* Copies a stored cell (the CRDT state of one element) into the buffer `room`, and points
 * *out at the copy. */
static void read_cell(const struct crdt_collection *b, const struct element *e, struct buf *room,
                      struct cell_bytes *out)
{
    const struct bytes mark = MASS_NUMBER_MARK;
    uint64_t due_ms, last_mass = 0;

    room->len = 0;
    buf_put(room, e->key.at, e->key.len);
    if (e->value.at != NULL)
        buf_put(room, e->value.at, e->value.len);
    else
        b->pages.read(b->pages.ctx, b->cells.c.id, e->apart, room);
    struct cursor in = {room->at + e->key.len, room->at + room->len};
    if (UNLIKELY(bytes_equal((struct bytes){in.at, mark.len}, mark))) {
        in.at += mark.len;
        check(get_varint(&in, &last_mass));
    }
    check(get_varint(&in, &due_ms) && get_blob(&in, &out->meta));
    out->value = (struct bytes){in.at, cursor_left(&in)};
    out->due_ms = (int64_t)due_ms;
    const uint64_t behind = b->mass.count - last_mass;
    out->behind = behind < b->mass.n_pending ? (uint32_t)behind : b->mass.n_pending;
}

bool crdt_collection_get(struct crdt_collection *b, struct cell_name name, struct buf *room,
                         struct cell_bytes *out)
{
    struct element e = {0};

    *out = (struct cell_bytes){0};
    if (name.type == ITEM_STRING && b->string == STRING_NONE) return false;
    if (!tree_find(&b->cells.c.tree, key_of(b, name, 0), &e)) return false;
    read_cell(b, &e, room, out);
    return true;
}

bool crdt_collection_at(const struct crdt_collection *b, uint64_t rank, struct buf *room,
                        struct cell_name *name, struct cell_bytes *out)
{
    struct tree_walk w;
    struct element e;

    if (rank >= b->cells.c.tree.count) return false;
    tree_seek_rank(&w, &b->cells.c.tree, rank);
    const bool found = tree_next(&w, &e) && e.key.at[0] < RESET_PART;
    if (found) {
        read_cell(b, &e, room, out);
        *name = name_of(room->at, e.key.len);
    }
    tree_walk_end(&w);
    return found;
}

uint64_t crdt_collection_rank(struct crdt_collection *b, struct cell_name name)
{
    return tree_rank(&b->cells.c.tree, key_of(b, name, 0));
}

bool crdt_collection_first(const struct crdt_collection *b, enum item_type type, struct bytes from,
                           struct bytes to, struct buf *field)
{
    struct tree_walk w;
    struct element e;

    tree_seek(&w, &crdt_collection_tree(b, type)->c.tree, from);
    const bool found = tree_next(&w, &e) && (to.len == 0 || bytes_compare(e.key, to) < 0);
    field->len = 0;
    if (found && type == ITEM_ZSET)
        part_put_field(field, part_member(e.key));
    else if (found)
        buf_put(field, e.key.at, e.key.len);
    tree_walk_end(&w);
    return found;
}

bool crdt_collection_due(const struct crdt_collection *b, struct buf *room,
                         struct crdt_collection_due *first)
{
    const uint8_t part = DUE_PART;
    struct tree_walk w;
    struct element e;

    tree_seek(&w, &b->cells.c.tree, (struct bytes){&part, 1});
    const bool found = tree_next(&w, &e);
    if (found) {
        room->len = 0;
        buf_put(room, e.key.at + DUE_NAME_AT, e.key.len - DUE_NAME_AT);
        first->name = name_of(room->at, room->len);
        first->ms = (int64_t)load_u64be(e.key.at + 1);
        first->index.v = load_u64le(e.value.at);
    }
    tree_walk_end(&w);
    return found;
}

struct crdt_collection_head crdt_collection_head_of(const struct version *v)
{
    const int64_t ms = (int64_t)load_u64le(v->value.at);
    const bool begins = v->value.len == sizeof ms;

    return (struct crdt_collection_head){
        begins ? v->time : (int64_t)load_u64le(v->value.at + sizeof ms), ms == 0 ? INT64_MAX : ms};
}

/* ---- Hidden elements: expired with their collection, but still restorable ---- */

static void put_hidden_key(struct buf *out, struct cell_name name, int64_t until_ms)
{
    out->len = 0;
    buf_put_u8(out, HIDDEN_PART);
    buf_put_u8(out, (uint8_t)name.type);
    store_u64be(buf_extend(out, sizeof until_ms), (uint64_t)until_ms);
    buf_put(out, name.field.at, name.field.len);
}

bool crdt_collection_first_hidden(const struct crdt_collection *b, enum item_type type,
                                  int64_t from_ms, struct buf *room,
                                  struct crdt_collection_hidden *out)
{
    struct tree_walk w;
    struct element e;

    /* A pending mass write has removed all elements that the index still lists. */
    if (b->mass.n_pending > 0 && b->mass.hidden[type - ITEM_HASH].n == 0) return false;
    put_hidden_key(room, (struct cell_name){.type = type}, from_ms);
    tree_seek(&w, &b->cells.c.tree, buf_bytes(room));
    const bool found = tree_next(&w, &e) && e.key.at[0] == HIDDEN_PART && e.key.at[1] == type;
    if (found) {
        room->len = 0;
        buf_put(room, e.key.at + HIDDEN_FIELD_AT, e.key.len - HIDDEN_FIELD_AT);
        *out = (struct crdt_collection_hidden){{type, buf_bytes(room)},
                                               (int64_t)load_u64be(e.key.at + 2),
                                               (int64_t)load_u64le(e.value.at)};
    }
    tree_walk_end(&w);
    return found;
}

uint64_t crdt_collection_count_hidden(const struct crdt_collection *b, enum item_type type)
{
    const uint8_t from[] = {HIDDEN_PART, (uint8_t)type};
    const uint8_t to[] = {HIDDEN_PART, (uint8_t)(type + 1)};

    return tree_rank(&b->cells.c.tree, (struct bytes){to, sizeof to}) -
           tree_rank(&b->cells.c.tree, (struct bytes){from, sizeof from});
}

bool crdt_collection_hidden_part(const struct cell *c, int64_t from_ms,
                                 struct crdt_collection_hidden *out)
{
    const struct deadlines *of_versions = &c->reg.deadlines;

    out->until_ms = out->hidden_ms = INT64_MAX;
    for (uint32_t i = 0; i < of_versions->n + c->row_times.n; i++) {
        const struct deadline *d = i < of_versions->n ? &of_versions->at[i]
                                                      : &c->row_times.at[i - of_versions->n];

        if (d->ms < from_ms || d->ms > out->until_ms || d->ms != cell_until(c, d->of)) continue;
        if (d->ms < out->until_ms || d->time / 1000 < out->hidden_ms)
            out->hidden_ms = d->time / 1000;
        out->until_ms = d->ms;
    }
    return out->until_ms < INT64_MAX;
}

/* Adds (if `adds`) or removes an element's entries in the index of hidden elements (B4 in
 * crdt_collection.h). An element is hidden if it expired with its collection but a
 * concurrent TTL extension may still restore it. The index has one entry per expiry time
 * in `c`, the element's CRDT state. */
static void list_hidden(struct crdt_collection *b, struct cell_name name, const struct cell *c,
                        bool adds)
{
    struct crdt_collection_hidden x;
    uint8_t value[sizeof x.hidden_ms];

    for (int64_t ms = 0; crdt_collection_hidden_part(c, ms, &x); ms = x.until_ms + 1) {
        put_hidden_key(&b->key, name, x.until_ms);
        store_u64le(value, (uint64_t)x.hidden_ms);
        if (adds)
            tree_put(&b->cells.c.tree, buf_bytes(&b->key), (struct bytes){value, sizeof value});
        else
            tree_remove(&b->cells.c.tree, buf_bytes(&b->key));
    }
}

static void unlist_hidden(struct crdt_collection *b, struct cell_name name, struct cell_bytes old,
                          bool lww, const struct writers *w)
{
    struct cell c = cell_new(b->mem, lww);

    check(cell_decode(old.meta, old.value, w, &c));
    list_hidden(b, name, &c, false);
    cell_free(&c);
}

/* ---- Counter resets that must be replicated ---- */

static struct bytes reset_key(struct crdt_collection *b, struct cell_name name)
{
    b->key.len = 0;
    buf_put_u8(&b->key, RESET_PART);
    buf_put_u8(&b->key, (uint8_t)name.type);
    buf_put(&b->key, name.field.at, name.field.len);
    return buf_bytes(&b->key);
}

void crdt_collection_note_reset(struct crdt_collection *b, struct cell_name name)
{
    tree_put(&b->cells.c.tree, reset_key(b, name), (struct bytes){NULL, 0});
    b->mass.has_resets = true;
}

static void unlist_reset(struct crdt_collection *b, struct cell_name name)
{
    const uint8_t from = RESET_PART, to = RESET_PART + 1;
    struct tree *cells = &b->cells.c.tree;

    if (tree_remove(cells, reset_key(b, name)))
        b->mass.has_resets = tree_rank(cells, (struct bytes){&to, 1}) >
                             tree_rank(cells, (struct bytes){&from, 1});
}

bool crdt_collection_take_reset(struct crdt_collection *b, struct buf *room, struct cell_name *name)
{
    const uint8_t part = RESET_PART;
    struct tree_walk w;
    struct element e;

    if (!b->mass.has_resets) return false;
    tree_seek(&w, &b->cells.c.tree, (struct bytes){&part, 1});
    check(tree_next(&w, &e) && e.key.at[0] == RESET_PART);
    room->len = 0;
    buf_put(room, e.key.at + 1, e.key.len - 1);
    tree_walk_end(&w);
    *name = name_of(room->at, room->len);
    unlist_reset(b, *name);
    return true;
}

/* ---- Writing ---- */

/* Reads the stored CRDT state (cell) with this name into *old. Removes the cell's entry
 * from the index that schedules cleanup, such as tombstone removal (B3 in
 * crdt_collection.h). Returns whether the cell had such an entry. */
static bool unlist_due(struct crdt_collection *b, struct cell_name name, struct buf *room,
                       struct cell_bytes *old)
{
    struct element e = {0};

    if (!tree_find(&b->cells.c.tree, key_of(b, name, 0), &e)) return false;
    read_cell(b, &e, room, old);
    if (old->due_ms != 0) tree_remove(&b->cells.c.tree, key_of(b, name, old->due_ms));
    return old->due_ms != 0;
}

/* Stores the CRDT state (cell) of one element. Unless `due_ms` is 0, also schedules the
 * cell's cleanup, such as tombstone removal, by adding the cell to the index by cleanup
 * time (B3 in crdt_collection.h). The cell must not already be in that index.
 *
 * A `due_ms` in the past is raised to the current time. Cleanup has to wait until the
 * cell is causally stable, which means that every replica has received its writes. That
 * is checked by time (struct settled), and the check covers a cell only from the time at
 * which the cell reached this replica. */
static void put_cell(struct crdt_collection *b, struct cell_name name, struct cell_bytes cell,
                     int64_t due_ms)
{
    struct tree *cells = &b->cells.c.tree;
    struct buf room = buf_new(b->mem);

    if (due_ms != 0 && due_ms < b->now.ms) due_ms = b->now.ms;
    if (UNLIKELY(b->mass.n_pending > 0)) {
        buf_put(&room, MASS_NUMBER_MARK.at, MASS_NUMBER_MARK.len);
        buf_put_varint(&room, b->mass.count);
    }
    buf_put_varint(&room, (uint64_t)due_ms);
    buf_put_blob(&room, cell.meta);
    buf_put(&room, cell.value.at, cell.value.len);
    if (cell.meta.len + cell.value.len > 0)
        tree_put(cells, key_of(b, name, 0), buf_bytes(&room));
    else
        tree_remove(cells, key_of(b, name, 0));
    if (due_ms != 0) {
        room.len = 0;
        buf_put_u64(&room, b->index.v);
        tree_put(cells, key_of(b, name, due_ms), buf_bytes(&room));
    }
    buf_free(&room);
}

static void note_head(struct crdt_collection_tree *t, const struct reg *r)
{
    t->begun = t->until_ms = 0;
    for (uint32_t i = 0; i < r->n; i++) {
        const struct crdt_collection_head h = crdt_collection_head_of(&r->at[i]);

        if (h.until_ms > t->until_ms) t->until_ms = h.until_ms;
        if (h.begun > t->begun) t->begun = h.begun;
    }
}

/* Returns the time at which the CRDT state of a collection's TTL (the head cell) needs
 * cleanup, or 0 for never. Normally that is the collection's expiry time. */
static int64_t head_due_ms(const struct crdt_collection_tree *t)
{
    /* The collection has no elements left, but its TTL state still exists. Return a time
     * in the past (1 ms), so that this state is cleaned up as soon as possible. */
    if (t->until_ms != 0 && t->c.tree.count == 0) return 1;
    return t->until_ms == INT64_MAX ? 0 : t->until_ms;
}

void crdt_collection_reschedule(struct crdt_collection *b, enum item_type type, bool had_elements)
{
    const struct crdt_collection_tree *t = crdt_collection_tree(b, type);
    const struct cell_name head = {.type = type};
    struct buf room = buf_new(b->mem);
    struct cell_bytes bytes;

    if (had_elements == (t->c.tree.count > 0) || t->until_ms == 0) return;
    if (crdt_collection_get(b, head, &room, &bytes)) {
        (void)unlist_due(b, head, &room, &bytes);
        put_cell(b, head, bytes, head_due_ms(t));
    }
    buf_free(&room);
}

void crdt_tree_show(struct crdt_collection_tree *t, struct cell_name name, const struct cell *c)
{
    struct effect e = {.kind = EFFECT_REMOVE, .type = name.type, .field = name.field};
    struct buf room = buf_new(t->mem);
    struct shown shown;

    if (cell_shown(c, CRDT_COLLECTION_NOW_MS, &shown)) {
        e.kind = EFFECT_PUT;
        e.value = merged_value(c, &shown, name.type, CRDT_COLLECTION_NOW_MS, &room);
    }
    if (e.kind == EFFECT_PUT || t->c.tree.count > 0) collection_apply(&t->c, name.type, &e);
    buf_free(&room);
}

/* Copies an element's current value from its CRDT state `c` to the ordinary collection
 * that commands read (B1 in crdt_collection.h). */
static void show_element(struct crdt_collection *b, struct cell_name name, const struct cell *c)
{
    struct crdt_collection_tree *t = &b->types[name.type - ITEM_HASH];
    const bool had_elements = t->c.tree.count > 0;

    crdt_tree_show(t, name, c);
    crdt_collection_reschedule(b, name.type, had_elements);
}

void crdt_collection_put(struct crdt_collection *b, struct cell_name name, const struct cell *c,
                         struct writers *w)
{
    struct buf meta = buf_new(b->mem), room = buf_new(b->mem);
    struct cell_bytes old;

    /* Remove the element's old state from the index by cleanup time and from the index of
     * expired but restorable elements (B3 and B4 in crdt_collection.h). Every element in
     * the second index is also in the first, so the second is searched only if the first
     * had the element. */
    if (unlist_due(b, name, &room, &old) && name.field.len > 0)
        unlist_hidden(b, name, old, c->reg.lww, w);
    const struct bytes value = cell_encode(&meta, &room, c, w);
    int64_t due_ms = cell_due_ms(c, 1);

    if (name.type == ITEM_STRING) {
        b->string = cell_is_key(c) ? STRING_VALUE : cell_is_empty(c) ? STRING_NONE : STRING_MARK;
    } else if (cell_name_is_head(name)) {
        note_head(&b->types[name.type - ITEM_HASH], &c->reg);
        due_ms = head_due_ms(crdt_collection_tree(b, name.type));
    } else if (name.type != ITEM_MARK) {
        show_element(b, name, c);
        list_hidden(b, name, c, true);
        crdt_mass_note(b, name, c);
        if (UNLIKELY(b->mass.has_resets) && cell_count_resets(c) == 0) unlist_reset(b, name);
    }
    put_cell(b, name, (struct cell_bytes){.meta = buf_bytes(&meta), .value = value}, due_ms);
    buf_free(&meta);
    buf_free(&room);
}

void crdt_collection_adopt(struct crdt_collection *b, const struct item *item)
{
    b->string = item->type == ITEM_MARK ? STRING_MARK : STRING_VALUE;
    put_cell(b, CELL_STRING, (struct cell_bytes){.meta = item->meta, .value = item->value},
             item->deadline_ms);
}

/* ---- Validating data from other replicas (sites) ---- */

static bool takes_name(struct cell_name name)
{
    const struct effect e = {.kind = EFFECT_REMOVE, .field = name.field};

    if (name.type == ITEM_MARK) return name.field.len == 0;
    if (!crdt_collection_has_type(name.type) || name.field.len > FIELD_MAX) return false;
    if (cell_name_is_head(name)) return true;
    if (name.type == ITEM_LIST)
        return name.field.at[0] == PART_LIST && name.field.len == CRDT_COLLECTION_PLACE_BYTES;
    return name.field.at[0] == PART_FIELDS && collection_takes(&e);
}

static bool takes_value(struct cell_name name, struct bytes value)
{
    if (name.type == ITEM_MARK) return false;
    if (cell_name_is_head(name))
        return (value.len == sizeof(int64_t) || value.len == 2 * sizeof(int64_t)) &&
               load_u64le(value.at) <= INT64_MAX &&
               load_u64le(value.at + value.len - sizeof(int64_t)) <= INT64_MAX;
    if (name.type == ITEM_ZSET) return value.len == SCORE_BYTES && !isnan(score_load(value.at));
    return name.type != ITEM_SET || value.len == 0;
}

static bool takes_sums(struct cell_name name)
{
    return name.field.len > 0 && (name.type == ITEM_HASH || name.type == ITEM_ZSET);
}

bool crdt_collection_takes_write(struct cell_name name, const struct write *w, bool lww)
{
    if (!takes_name(name)) return false;
    if (w->kind == WRITE_DEADLINE ? name.field.len == 0 || w->deadline_ms < 0 : w->deadline_ms != 0)
        return false;
    if (w->kind == WRITE_PUT && !takes_value(name, w->value)) return false;
    if (w->kind == WRITE_ADD && !takes_sums(name)) return false;
    return write_is_sound(w, cell_name_is_lww(name, lww));
}

bool crdt_collection_takes_cell(struct cell_name name, const struct cell *c)
{
    if (!takes_name(name)) return false;
    if (name.field.len == 0 && c->reg.deadlines.n + c->row_times.n > 0) return false;
    for (uint32_t i = 0; i < c->reg.n; i++)
        if (!c->reg.at[i].gone && !takes_value(name, c->reg.at[i].value)) return false;
    return c->counter.n == 0 || takes_sums(name);
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Encodes, decodes and iterates over the stored form of streams, and applies effects to
 * it. stream_tree.h describes the layout. */
#include "data/stream/stream_tree.h"

enum {
    NUMBER_SHORT_MAX = 247,
    /* Maximum total size of the field name lists (shapes) that a stream's entries share.
     * The lists are stored in the stream's head, which every change rewrites. */
    SHAPES_BYTES_MAX = 512,
    FIELDS_BARE = 1,
};
/* In a stored entry, these bytes precede the dot. */
#define DOT_MARK BYTES_OF("\x80\0")

static struct bytes remaining_bytes(const struct cursor *in)
{
    return (struct bytes){in->at, cursor_remaining(in)};
}

static uint64_t varint_or_zero(struct cursor *in)
{
    uint64_t v;

    return get_varint(in, &v) ? v : 0;
}

bool stream_id_increment(struct stream_id *id)
{
    if (stream_id_equal(*id, STREAM_ID_MAX)) return false;
    if (++id->seq == 0) id->ms++;
    return true;
}

bool stream_id_decrement(struct stream_id *id)
{
    if (stream_id_equal(*id, STREAM_ID_MIN)) return false;
    if (id->seq-- == 0) id->ms--;
    return true;
}

/* ---- Tree keys ---- */

static void put_sortable_number(struct buf *out, uint64_t v)
{
    if (v <= NUMBER_SHORT_MAX) {
        buf_put_u8(out, (uint8_t)v);
        return;
    }
    const size_t zeros = (size_t)__builtin_clzll(v) / 8;
    uint8_t *at = buf_extend(out, 1 + sizeof v);
    at[0] = (uint8_t)(NUMBER_SHORT_MAX + sizeof v - zeros);
    store_u64be(at + 1, v << 8 * zeros);
    out->len -= zeros;
}

/* Loads a big-endian number of 1 to 8 bytes. Bytes that two loads share get the same place. */
static inline uint64_t load_big_endian(const uint8_t *at, size_t len)
{
    if (len >= sizeof(uint32_t))
        return (uint64_t)load_u32be(at) << 8 * (len - sizeof(uint32_t)) |
               load_u32be(at + len - sizeof(uint32_t));
    return (uint64_t)at[0] << 8 * (len - 1) | (uint64_t)at[len / 2] << 8 * (len - 1 - len / 2) |
           at[len - 1];
}

static inline bool get_sortable_number(struct cursor *in, uint64_t *v)
{
    if (in->at == in->end) return false;
    *v = *in->at++;
    if (*v <= NUMBER_SHORT_MAX) return true;
    const size_t len = (size_t)*v - NUMBER_SHORT_MAX;
    const uint8_t *const at = in->at;

    *v = 0;
    if (len > cursor_remaining(in)) return false;
    in->at += len;
    *v = load_big_endian(at, len);
    return at[0] != 0 && *v > NUMBER_SHORT_MAX;
}

static void put_stream_id(struct buf *out, struct stream_id id)
{
    put_sortable_number(out, id.ms);
    put_sortable_number(out, id.seq);
}

static bool get_stream_id(struct cursor *in, struct stream_id *id)
{
    return get_sortable_number(in, &id->ms) && get_sortable_number(in, &id->seq);
}

static bool part_has_group_prefix(enum tree_part part)
{
    return part == PART_CONSUMERS || part == PART_PENDING || part == PART_OWNED;
}

static struct bytes encode_scope_prefix(struct buf *out, const struct stream_key *key)
{
    out->len = 0;
    buf_put_u8(out, (uint8_t)key->part);
    if (part_has_group_prefix(key->part)) buf_put_blob(out, key->group);
    if (key->part == PART_OWNED) buf_put_blob(out, key->consumer);
    return buf_bytes(out);
}

/* Turns a prefix into the smallest tree key that is greater than all tree keys with that prefix.
 * The loop ends because the first byte of a tree key (enum tree_part) is never 255. */
static struct bytes prefix_end(struct buf *prefix)
{
    while (prefix->at[prefix->len - 1] == UINT8_MAX)
        prefix->len--;
    prefix->at[prefix->len - 1]++;
    return buf_bytes(prefix);
}

static void put_last_component(struct buf *out, const struct stream_key *key)
{
    if (key->part == PART_GROUPS)
        buf_put(out, key->group.at, key->group.len);
    else if (key->part == PART_CONSUMERS)
        buf_put(out, key->consumer.at, key->consumer.len);
    else if (key->part != PART_HEAD)
        put_stream_id(out, key->id);
}

struct bytes stream_key_encode(struct buf *out, const struct stream_key *key)
{
    encode_scope_prefix(out, key);
    put_last_component(out, key);
    return buf_bytes(out);
}

bool stream_key_decode(struct bytes bytes, struct stream_key *key)
{
    struct cursor in = cursor_of(bytes);
    uint8_t part;

    if (!get_u8(&in, &part) || !tree_part_is_stream(part)) return false;
    *key = (struct stream_key){.part = (enum tree_part)part};
    if (part_has_group_prefix(key->part) && !get_blob(&in, &key->group)) return false;
    if (part == PART_OWNED && !get_blob(&in, &key->consumer)) return false;
    if (part == PART_GROUPS)
        key->group = remaining_bytes(&in);
    else if (part == PART_CONSUMERS)
        key->consumer = remaining_bytes(&in);
    else if ((part != PART_HEAD && !get_stream_id(&in, &key->id)) || cursor_remaining(&in) > 0)
        return false;
    return key->group.len <= STREAM_NAME_MAX && key->consumer.len <= STREAM_NAME_MAX;
}

/* ---- Values ---- */

/* Returns a cursor over a value in the stream's tree, or an empty cursor if the value is
 * so large that the tree did not load it. In a valid stream only entries can be that
 * large, and entries are not read through this function. */
static struct cursor inline_value_cursor(struct bytes value)
{
    return cursor_of(value.at != NULL ? value : BYTES_OF(""));
}

struct bytes stream_head_encode(struct buf *out, const struct stream_head *head)
{
    out->len = 0;
    put_stream_id(out, head->last_id);
    put_stream_id(out, head->max_deleted_id);
    buf_put_varint(out, head->entries_added);
    buf_put_varint(out, head->length);
    buf_put(out, head->shapes.at, head->shapes.len);
    return buf_bytes(out);
}

struct stream_head stream_head_decode(struct bytes value)
{
    struct cursor in = inline_value_cursor(value);
    struct stream_head head = {0};

    if (!get_stream_id(&in, &head.last_id) || !get_stream_id(&in, &head.max_deleted_id))
        return head;
    head.entries_added = varint_or_zero(&in);
    head.length = varint_or_zero(&in);
    head.shapes = remaining_bytes(&in);
    return head;
}

struct bytes stream_group_encode(struct buf *out, const struct stream_group *group)
{
    out->len = 0;
    put_stream_id(out, group->last_delivered_id);
    buf_put_varint(out, (uint64_t)group->entries_read + 1);
    return buf_bytes(out);
}

struct stream_group stream_group_decode(struct bytes value)
{
    struct cursor in = inline_value_cursor(value);
    struct stream_group group = {0};

    if (get_stream_id(&in, &group.last_delivered_id))
        group.entries_read = (int64_t)(varint_or_zero(&in) - 1);
    group.position = remaining_bytes(&in);
    return group;
}

struct bytes stream_consumer_encode(struct buf *out, const struct stream_consumer *consumer)
{
    out->len = 0;
    buf_put_varint(out, (uint64_t)consumer->seen_ms);
    buf_put_varint(out, (uint64_t)consumer->active_ms + 1);
    return buf_bytes(out);
}

struct stream_consumer stream_consumer_decode(struct bytes value)
{
    struct cursor in = inline_value_cursor(value);
    const int64_t seen_ms = (int64_t)varint_or_zero(&in);

    return (struct stream_consumer){seen_ms, (int64_t)(varint_or_zero(&in) - 1)};
}

struct bytes stream_pending_encode(struct buf *out, const struct stream_pending *pending)
{
    out->len = 0;
    buf_put_varint(out, (uint64_t)pending->delivered_ms);
    buf_put_varint(out, pending->delivery_count);
    buf_put(out, pending->consumer.at, pending->consumer.len);
    return buf_bytes(out);
}

struct stream_pending stream_pending_decode(struct bytes value)
{
    struct cursor in = inline_value_cursor(value);
    struct stream_pending pending;

    pending.delivered_ms = (int64_t)varint_or_zero(&in);
    pending.delivery_count = varint_or_zero(&in);
    pending.consumer = remaining_bytes(&in);
    return pending;
}

/* ---- The fields of an entry ---- */

void stream_fields_begin(struct buf *out, struct bytes shape)
{
    out->len = 0;
    buf_put_u8(out, 0);
    buf_put_blob(out, shape);
}

void stream_fields_append_value(struct buf *out, struct bytes value, bool is_last)
{
    int64_t number;

    if (parse_i64(value, &number) && number >= 0) {
        buf_put_varint(out, 2 * (uint64_t)number + 1);
        return;
    }
    if (is_last)
        out->at[0] = FIELDS_BARE;
    else
        buf_put_varint(out, 2 * value.len);
    buf_put(out, value.at, value.len);
}

/* Advances `in` past the dot of a stored entry, if the entry has one. */
static struct dot get_entry_dot(struct cursor *in)
{
    const struct bytes mark = DOT_MARK;
    struct dot dot = {0};

    if (LIKELY(cursor_remaining(in) < mark.len || memcmp(in->at, mark.at, mark.len) != 0))
        return dot;
    in->at += mark.len;
    if (get_u64(in, &dot.writer)) dot.n = varint_or_zero(in);
    return dot;
}

struct dot stream_entry_dot(struct bytes value)
{
    struct cursor in = cursor_of(value);

    return get_entry_dot(&in);
}

struct bytes stream_entry_without_dot(struct bytes value)
{
    if (value.at == NULL) return value;
    struct cursor in = cursor_of(value);

    (void)get_entry_dot(&in);
    return remaining_bytes(&in);
}

void stream_fields_open(struct stream_fields *f, struct bytes shapes, struct bytes value)
{
    struct cursor listed = cursor_of(shapes);
    struct bytes name;

    *f = (struct stream_fields){.values = cursor_of(value)};
    (void)get_entry_dot(&f->values);
    const uint64_t form = varint_or_zero(&f->values);
    if (form / 2 == 0 && !get_blob(&f->values, &f->shape)) return;
    for (uint64_t i = 0; i < form / 2; i++)
        if (!get_blob(&listed, &f->shape)) return;
    f->bare = (form & FIELDS_BARE) != 0;
    f->names = cursor_of(f->shape);
    for (struct cursor names = f->names; get_blob(&names, &name);)
        f->n++;
}

bool stream_fields_next(struct stream_fields *f, struct bytes *name, struct bytes *value)
{
    if (!get_blob(&f->names, name)) return false;
    if (f->bare && cursor_remaining(&f->names) == 0) {
        *value = remaining_bytes(&f->values);
        return true;
    }
    const uint64_t v = varint_or_zero(&f->values);
    if (v % 2 == 1)
        *value = format_i64_as_bytes(f->number, (int64_t)(v / 2));
    else if (!get_bytes(&f->values, v / 2, value))
        *value = BYTES_OF("");
    return true;
}

struct bytes stream_fields_encode(struct buf *out, const struct stream_fields *f)
{
    stream_fields_begin(out, f->shape);
    out->at[0] = f->bare;
    buf_put(out, f->values.at, cursor_remaining(&f->values));
    return buf_bytes(out);
}

/* A stored entry may refer to a shared list of field names, whereas an effect must include the
 * names. */
struct bytes stream_element_effect_value(const struct collection *c, enum tree_part part,
                                         struct bytes value, struct buf *scratch)
{
    struct stream_fields f;

    if (part == PART_GROUPS) value.len -= stream_group_decode(value).position.len;
    if (part != PART_ENTRIES) return value;
    stream_fields_open(&f, stream_head_decode(c->head).shapes, value);
    return stream_fields_encode(scratch, &f);
}

/* ---- Reading ---- */

static void seek_stream_walk(struct stream_walk *w, const struct tree *t,
                             const struct stream_key *key, bool after)
{
    w->scope = buf_new(t->root_copy.mem);
    const size_t len = encode_scope_prefix(&w->scope, key).len;
    put_last_component(&w->scope, key);
    if (after) buf_put_u8(&w->scope, 0);
    tree_seek(&w->walk, t, buf_bytes(&w->scope));
    w->scope.len = len;
}

void stream_seek(struct stream_walk *w, const struct tree *t, const struct stream_key *key)
{
    seek_stream_walk(w, t, key, false);
}

void stream_seek_after(struct stream_walk *w, const struct tree *t, const struct stream_key *key)
{
    seek_stream_walk(w, t, key, true);
}

static bool is_in_scope(struct stream_walk *w)
{
    const struct bytes key = w->element.key;

    return key.len >= w->scope.len && memcmp(key.at, w->scope.at, w->scope.len) == 0 &&
           stream_key_decode(key, &w->key);
}

bool stream_walk_next(struct stream_walk *w)
{
    return tree_next(&w->walk, &w->element) && is_in_scope(w);
}

bool stream_walk_prev(struct stream_walk *w)
{
    return tree_prev(&w->walk, &w->element) && is_in_scope(w);
}

void stream_walk_end(struct stream_walk *w)
{
    tree_iter_close(&w->walk);
    buf_free(&w->scope);
}

bool stream_find_element(const struct tree *t, const struct stream_key *key,
                         struct tree_element *out)
{
    struct buf scratch = buf_new(t->root_copy.mem);
    const bool found = tree_find(t, stream_key_encode(&scratch, key), out);

    buf_free(&scratch);
    return found;
}

uint64_t stream_count_in_scope(const struct tree *t, const struct stream_key *scope)
{
    struct buf scratch = buf_new(t->root_copy.mem);
    const uint64_t from = tree_rank(t, encode_scope_prefix(&scratch, scope));
    const uint64_t to = tree_rank(t, prefix_end(&scratch));

    buf_free(&scratch);
    return to - from;
}

struct stream_id stream_first_id(const struct tree *t, struct stream_key scope)
{
    struct stream_walk w;

    scope.id = STREAM_ID_MIN;
    stream_seek(&w, t, &scope);
    const struct stream_id id = stream_walk_next(&w) ? w.key.id : STREAM_ID_MIN;
    stream_walk_end(&w);
    return id;
}

struct stream_id stream_last_id(const struct tree *t, struct stream_key scope)
{
    struct stream_walk w;

    scope.id = STREAM_ID_MAX;
    stream_seek_after(&w, t, &scope);
    const struct stream_id id = stream_walk_prev(&w) ? w.key.id : STREAM_ID_MIN;
    stream_walk_end(&w);
    return id;
}

bool stream_has_gap(const struct stream_head *head, struct stream_id first, struct stream_id from)
{
    return head->length > 0 && !stream_id_less(head->max_deleted_id, first) &&
           !stream_id_less(head->max_deleted_id, from);
}

/* For compatibility, this function returns STREAM_UNKNOWN in the same cases as Redis, even where
 * counting the stored entries would give a number. */
int64_t stream_entries_added_until(const struct stream_head *head, struct stream_id first,
                                   struct stream_id id)
{
    if (head->entries_added == 0) return 0;
    if (stream_id_less(head->last_id, id)) return STREAM_UNKNOWN;
    if (head->length == 0 || stream_id_equal(id, head->last_id))
        return (int64_t)head->entries_added;
    if (stream_id_less(first, id) || stream_has_gap(head, first, first)) return STREAM_UNKNOWN;
    return (int64_t)(head->entries_added - head->length + stream_id_equal(id, first));
}

/* ---- Effects ---- */

static bool decode_valid_effect_key(const struct effect *e, struct stream_key *key)
{
    /* An effect with metadata writes a cell in MODE multi (multi/crdt_stream.h). */
    const bool is_cell = e->meta.len > 0;

    if (!stream_key_decode(e->field, key) || key->part == PART_OWNED) return false;
    if (e->kind == EFFECT_REMOVE_RANGE)
        return key->part == PART_ENTRIES && bytes_compare(e->field, e->value) < 0;
    if (e->kind == EFFECT_REMOVE) return key->part != PART_HEAD || is_cell;
    if (e->kind != EFFECT_PUT || e->type != ITEM_STREAM) return false;
    if (key->part == PART_ENTRIES) return e->value.len > 0 && e->value.at[0] <= FIELDS_BARE;
    return e->value.len < TREE_EXTERNAL_BYTES_MIN || (is_cell && key->part == PART_GROUPS);
}

bool stream_effect_is_valid(const struct effect *e)
{
    struct stream_key key;

    return decode_valid_effect_key(e, &key);
}

struct stream_change {
    struct tree *tree;
    struct stream_head head;
    struct bytes new_shape;
    struct dot dot;
    struct buf scratch;
};

/* Returns the number by which entries refer to a shape (a list of field names). A shape
 * that the stream's head does not list yet is saved in c->new_shape, to be added later.
 * Returns 0 if the head has no space for another shape. */
static uint64_t find_or_add_shape(struct stream_change *c, struct bytes shape)
{
    struct cursor listed = cursor_of(c->head.shapes);
    struct bytes other;
    uint64_t number = 1;

    for (; get_blob(&listed, &other); number++)
        if (bytes_equal(shape, other)) return number;
    if (shape.len == 0 || c->head.shapes.len + shape.len > SHAPES_BYTES_MAX) return 0;
    c->new_shape = shape;
    return number;
}

/* Converts an entry's value in an effect to its stored value, which may point into c->scratch. */
static inline struct bytes encode_stored_entry(struct stream_change *c, struct bytes value)
{
    struct stream_fields f;

    c->scratch.len = 0;
    stream_fields_open(&f, BYTES_OF(""), value);
    const uint64_t shape = value.len < BLOCK_BYTES_MIN ? find_or_add_shape(c, f.shape) : 0;
    if (c->dot.n != 0) {
        buf_put(&c->scratch, DOT_MARK.at, DOT_MARK.len);
        buf_put_u64(&c->scratch, c->dot.writer);
        buf_put_varint(&c->scratch, c->dot.n);
    }
    if (shape > 0) {
        buf_put_varint(&c->scratch, 2 * shape + f.bare);
        value = remaining_bytes(&f.values);
    }
    if (c->scratch.len == 0) return value;
    buf_put(&c->scratch, value.at, value.len);
    return buf_bytes(&c->scratch);
}

static void apply_entry_put(struct stream_change *c, struct stream_id id, const struct effect *e)
{
    if (tree_put(c->tree, e->field, encode_stored_entry(c, e->value))) return;
    c->head.length++;
    c->head.entries_added++;
    if (stream_id_less(c->head.last_id, id)) c->head.last_id = id;
}

static struct bytes consumer_index_key(struct stream_change *c, struct stream_key key,
                                       struct bytes pending)
{
    key.part = PART_OWNED;
    key.consumer = stream_pending_decode(pending).consumer;
    return stream_key_encode(&c->scratch, &key);
}

static void apply_pending_effect(struct stream_change *c, const struct stream_key *key,
                                 const struct effect *e)
{
    struct tree_element old;
    const bool puts = e->kind == EFFECT_PUT, found = tree_find(c->tree, e->field, &old);
    const bool same_owner = puts && found &&
                            bytes_equal(stream_pending_decode(old.value).consumer,
                                        stream_pending_decode(e->value).consumer);

    if (found && !same_owner) tree_remove(c->tree, consumer_index_key(c, *key, old.value));
    if (puts && !same_owner) tree_put(c->tree, consumer_index_key(c, *key, e->value), BYTES_OF(""));
    if (puts)
        tree_put(c->tree, e->field, e->value);
    else
        tree_remove(c->tree, e->field);
}

/* Removes all elements whose tree key starts with the bytes in c->scratch. */
static void remove_by_prefix(struct stream_change *c)
{
    struct buf end = buf_new(c->scratch.mem);

    buf_put(&end, c->scratch.at, c->scratch.len);
    tree_remove_range(c->tree, buf_bytes(&c->scratch), prefix_end(&end), UINT64_MAX);
    buf_free(&end);
}

static void remove_group_contents(struct stream_change *c, struct bytes group)
{
    for (uint32_t part = PART_CONSUMERS; part <= PART_OWNED; part++) {
        c->scratch.len = 0;
        buf_put_u8(&c->scratch, (uint8_t)part);
        buf_put_blob(&c->scratch, group);
        remove_by_prefix(c);
    }
}

static void remove_consumer_pending(struct stream_change *c, struct stream_key key)
{
    struct buf ids = buf_new(c->scratch.mem);
    struct stream_walk w;

    key.part = PART_OWNED;
    for (stream_seek(&w, c->tree, &key); stream_walk_next(&w);)
        put_stream_id(&ids, w.key.id);
    stream_walk_end(&w);
    encode_scope_prefix(&c->scratch, &key);
    remove_by_prefix(c);
    key.part = PART_PENDING;
    for (struct cursor in = cursor_of(buf_bytes(&ids)); get_stream_id(&in, &key.id);)
        tree_remove(c->tree, stream_key_encode(&c->scratch, &key));
    buf_free(&ids);
}

static void apply_stream_put(struct stream_change *c, const struct stream_key *key,
                             const struct effect *e)
{
    if (key->part == PART_ENTRIES) {
        apply_entry_put(c, key->id, e);
    } else if (key->part == PART_HEAD) {
        const struct stream_head new_head = stream_head_decode(e->value);
        c->head.last_id = new_head.last_id;
        c->head.max_deleted_id = new_head.max_deleted_id;
        c->head.entries_added = new_head.entries_added;
    } else {
        tree_put(c->tree, e->field, e->value);
    }
}

static void on_element_removed(struct stream_change *c, const struct stream_key *key)
{
    if (key->part == PART_GROUPS) {
        remove_group_contents(c, key->group);
    } else if (key->part == PART_CONSUMERS) {
        remove_consumer_pending(c, *key);
    } else {
        c->head.length--;
        if (stream_id_less(c->head.max_deleted_id, key->id)) c->head.max_deleted_id = key->id;
    }
}

/* Stores the changed head in the collection, which takes over change->scratch. */
static void store_head(struct collection *c, struct stream_change *change)
{
    stream_head_encode(&change->scratch, &change->head);
    if (change->new_shape.len > 0) buf_put_blob(&change->scratch, change->new_shape);
    buf_free(&c->head_storage);
    c->head_storage = change->scratch;
    c->head = buf_bytes(&c->head_storage);
}

void stream_append_entries(struct collection *c, struct bytes entries, struct stream_id last_id,
                           struct dot dot)
{
    struct mem *mem = c->tree.root_copy.mem;
    struct stream_change change = {
        .dot = dot, .head = stream_head_decode(c->head), .scratch = buf_new(mem)};
    struct buf stored = buf_new(mem);
    struct bytes key, value;

    for (struct cursor in = cursor_of(entries); get_blob(&in, &key) && get_blob(&in, &value);) {
        buf_put_blob(&stored, key);
        buf_put_blob(&stored, encode_stored_entry(&change, value));
        change.head.length++;
        change.head.entries_added++;
        if (LIKELY(change.new_shape.len == 0)) continue;
        store_head(c, &change);
        change = (struct stream_change){
            .dot = dot, .head = stream_head_decode(c->head), .scratch = buf_new(mem)};
    }
    change.head.last_id = last_id;
    store_head(c, &change);
    tree_put_all(&c->tree, buf_bytes(&stored));
    buf_free(&stored);
}

void stream_apply(struct collection *c, const struct effect *e)
{
    stream_apply_with_dot(c, e, (struct dot){0});
}

void stream_apply_with_dot(struct collection *c, const struct effect *e, struct dot dot)
{
    struct stream_change change = {.tree = &c->tree,
                                   .dot = dot,
                                   .head = stream_head_decode(c->head),
                                   .scratch = buf_new(c->tree.root_copy.mem)};
    struct stream_key key;

    /* Ignore an effect whose field is not a valid key for a stream's tree. Such an effect
     * was meant for a different type of collection, and can only come from another
     * server. */
    if (!decode_valid_effect_key(e, &key)) return;
    if (key.part == PART_PENDING)
        apply_pending_effect(&change, &key, e);
    else if (e->kind == EFFECT_PUT)
        apply_stream_put(&change, &key, e);
    else if (e->kind == EFFECT_REMOVE_RANGE)
        change.head.length -= tree_remove_range(&c->tree, e->field, e->value, UINT64_MAX);
    else if (tree_remove(&c->tree, e->field))
        on_element_removed(&change, &key);
    store_head(c, &change);
}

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

static struct bytes rest_of(const struct cursor *in)
{
    return (struct bytes){in->at, cursor_left(in)};
}

static uint64_t varint_or_zero(struct cursor *in)
{
    uint64_t v;

    return get_varint(in, &v) ? v : 0;
}

/* ---- Tree keys ---- */

static void put_number(struct buf *out, uint64_t v)
{
    uint8_t bytes[sizeof v];

    if (v <= NUMBER_SHORT_MAX) {
        buf_put_u8(out, (uint8_t)v);
        return;
    }
    const size_t zeros = (size_t)__builtin_clzll(v) / 8;
    store_u64be(bytes, v);
    buf_put_u8(out, (uint8_t)(NUMBER_SHORT_MAX + sizeof v - zeros));
    buf_put(out, bytes + zeros, sizeof v - zeros);
}

static bool get_number(struct cursor *in, uint64_t *v)
{
    struct bytes b;
    uint8_t first;

    if (!get_u8(in, &first)) return false;
    *v = first;
    if (first <= NUMBER_SHORT_MAX) return true;
    *v = 0;
    if (!get_bytes(in, (size_t)first - NUMBER_SHORT_MAX, &b)) return false;
    for (size_t i = 0; i < b.len; i++)
        *v = *v << 8 | b.at[i];
    return b.at[0] != 0 && *v > NUMBER_SHORT_MAX;
}

static void put_id(struct buf *out, struct stream_id id)
{
    put_number(out, id.ms);
    put_number(out, id.seq);
}

static bool get_id(struct cursor *in, struct stream_id *id)
{
    return get_number(in, &id->ms) && get_number(in, &id->seq);
}

static bool is_of_group(enum part part)
{
    return part == PART_CONSUMERS || part == PART_PENDING || part == PART_OWNED;
}

static struct bytes scope_encode(struct buf *out, const struct stream_key *key)
{
    out->len = 0;
    buf_put_u8(out, (uint8_t)key->part);
    if (is_of_group(key->part)) buf_put_blob(out, key->group);
    if (key->part == PART_OWNED) buf_put_blob(out, key->consumer);
    return buf_bytes(out);
}

/* Turns a prefix into the smallest tree key that is greater than all tree keys with that
 * prefix. The loop ends because the first byte of a tree key (enum part) is never 255. */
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
        put_id(out, key->id);
}

struct bytes stream_key_encode(struct buf *out, const struct stream_key *key)
{
    scope_encode(out, key);
    put_last_component(out, key);
    return buf_bytes(out);
}

bool stream_key_decode(struct bytes bytes, struct stream_key *key)
{
    struct cursor in = cursor_of(bytes);
    uint8_t part;

    if (!get_u8(&in, &part) || !part_is_of_stream(part)) return false;
    *key = (struct stream_key){.part = (enum part)part};
    if (is_of_group(key->part) && !get_blob(&in, &key->group)) return false;
    if (part == PART_OWNED && !get_blob(&in, &key->consumer)) return false;
    if (part == PART_GROUPS)
        key->group = rest_of(&in);
    else if (part == PART_CONSUMERS)
        key->consumer = rest_of(&in);
    else if ((part != PART_HEAD && !get_id(&in, &key->id)) || cursor_left(&in) > 0)
        return false;
    return key->group.len <= STREAM_NAME_MAX && key->consumer.len <= STREAM_NAME_MAX;
}

/* ---- Values ---- */

/* Returns a cursor over a value in the stream's tree, or an empty cursor if the value is
 * so large that the tree did not load it. In a valid stream only entries can be that
 * large, and entries are not read through this function. */
static struct cursor short_value(struct bytes value)
{
    return cursor_of(value.at != NULL ? value : BYTES_OF(""));
}

struct bytes stream_head_encode(struct buf *out, const struct stream_head *head)
{
    out->len = 0;
    put_id(out, head->last);
    put_id(out, head->deleted);
    buf_put_varint(out, head->added);
    buf_put_varint(out, head->length);
    buf_put(out, head->shapes.at, head->shapes.len);
    return buf_bytes(out);
}

struct stream_head stream_head_decode(struct bytes value)
{
    struct cursor in = short_value(value);
    struct stream_head head = {0};

    if (!get_id(&in, &head.last) || !get_id(&in, &head.deleted)) return head;
    head.added = varint_or_zero(&in);
    head.length = varint_or_zero(&in);
    head.shapes = rest_of(&in);
    return head;
}

struct bytes stream_group_encode(struct buf *out, const struct stream_group *group)
{
    out->len = 0;
    put_id(out, group->last);
    buf_put_varint(out, (uint64_t)group->read + 1);
    return buf_bytes(out);
}

struct stream_group stream_group_decode(struct bytes value)
{
    struct cursor in = short_value(value);
    struct stream_group group = {0};

    if (get_id(&in, &group.last)) group.read = (int64_t)(varint_or_zero(&in) - 1);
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
    struct cursor in = short_value(value);
    const int64_t seen_ms = (int64_t)varint_or_zero(&in);

    return (struct stream_consumer){seen_ms, (int64_t)(varint_or_zero(&in) - 1)};
}

struct bytes stream_pending_encode(struct buf *out, const struct stream_pending *pending)
{
    out->len = 0;
    buf_put_varint(out, (uint64_t)pending->delivered_ms);
    buf_put_varint(out, pending->deliveries);
    buf_put(out, pending->consumer.at, pending->consumer.len);
    return buf_bytes(out);
}

struct stream_pending stream_pending_decode(struct bytes value)
{
    struct cursor in = short_value(value);
    struct stream_pending pending;

    pending.delivered_ms = (int64_t)varint_or_zero(&in);
    pending.deliveries = varint_or_zero(&in);
    pending.consumer = rest_of(&in);
    return pending;
}

/* ---- The fields of an entry ---- */

void stream_fields_begin(struct buf *out, struct bytes shape)
{
    out->len = 0;
    buf_put_u8(out, 0);
    buf_put_blob(out, shape);
}

void stream_fields_put(struct buf *out, struct bytes value, bool is_last)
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

void stream_fields_open(struct stream_fields *f, struct bytes shapes, struct bytes value)
{
    struct cursor listed = cursor_of(shapes);
    struct bytes name;

    *f = (struct stream_fields){.values = cursor_of(value)};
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
    if (f->bare && cursor_left(&f->names) == 0) {
        *value = rest_of(&f->values);
        return true;
    }
    const uint64_t v = varint_or_zero(&f->values);
    if (v % 2 == 1)
        *value = (struct bytes){(const uint8_t *)f->number,
                                format_i64(f->number, (int64_t)(v / 2))};
    else if (!get_bytes(&f->values, v / 2, value))
        *value = BYTES_OF("");
    return true;
}

struct bytes stream_fields_encode(struct buf *out, const struct stream_fields *f)
{
    stream_fields_begin(out, f->shape);
    out->at[0] = f->bare;
    buf_put(out, f->values.at, cursor_left(&f->values));
    return buf_bytes(out);
}

/* ---- Reading ---- */

static void seek(struct stream_walk *w, const struct tree *t, const struct stream_key *key,
                 bool behind)
{
    w->scope = buf_new(t->own.mem);
    const size_t len = scope_encode(&w->scope, key).len;
    put_last_component(&w->scope, key);
    if (behind) buf_put_u8(&w->scope, 0);
    tree_seek(&w->walk, t, buf_bytes(&w->scope));
    w->scope.len = len;
}

void stream_seek(struct stream_walk *w, const struct tree *t, const struct stream_key *key)
{
    seek(w, t, key, false);
}

void stream_seek_behind(struct stream_walk *w, const struct tree *t, const struct stream_key *key)
{
    seek(w, t, key, true);
}

static bool is_in_scope(struct stream_walk *w)
{
    const struct bytes key = w->element.key;

    return key.len >= w->scope.len && memcmp(key.at, w->scope.at, w->scope.len) == 0 &&
           stream_key_decode(key, &w->at);
}

bool stream_next(struct stream_walk *w)
{
    return tree_next(&w->walk, &w->element) && is_in_scope(w);
}

bool stream_before(struct stream_walk *w)
{
    return tree_before(&w->walk, &w->element) && is_in_scope(w);
}

void stream_walk_end(struct stream_walk *w)
{
    tree_walk_end(&w->walk);
    buf_free(&w->scope);
}

bool stream_find(const struct tree *t, const struct stream_key *key, struct element *out)
{
    struct buf room = buf_new(t->own.mem);
    const bool found = tree_find(t, stream_key_encode(&room, key), out);

    buf_free(&room);
    return found;
}

uint64_t stream_count(const struct tree *t, const struct stream_key *scope)
{
    struct buf room = buf_new(t->own.mem);
    const uint64_t from = tree_rank(t, scope_encode(&room, scope));
    const uint64_t to = tree_rank(t, prefix_end(&room));

    buf_free(&room);
    return to - from;
}

struct stream_id stream_first(const struct tree *t, struct stream_key scope)
{
    struct stream_walk w;

    scope.id = STREAM_ID_MIN;
    stream_seek(&w, t, &scope);
    const struct stream_id id = stream_next(&w) ? w.at.id : STREAM_ID_MIN;
    stream_walk_end(&w);
    return id;
}

struct stream_id stream_last(const struct tree *t, struct stream_key scope)
{
    struct stream_walk w;

    scope.id = STREAM_ID_MAX;
    stream_seek_behind(&w, t, &scope);
    const struct stream_id id = stream_before(&w) ? w.at.id : STREAM_ID_MIN;
    stream_walk_end(&w);
    return id;
}

bool stream_has_gap(const struct stream_head *head, struct stream_id first, struct stream_id from)
{
    return head->length > 0 && !stream_id_less(head->deleted, first) &&
           !stream_id_less(head->deleted, from);
}

/* This function returns STREAM_UNKNOWN wherever Redis does, because clients expect the
 * same replies. That is deliberate: counting the stored entries could give a number in
 * some of those cases. */
int64_t stream_added_upto(const struct stream_head *head, struct stream_id first,
                          struct stream_id id)
{
    if (head->added == 0) return 0;
    if (stream_id_less(head->last, id)) return STREAM_UNKNOWN;
    if (head->length == 0 || stream_id_equal(id, head->last)) return (int64_t)head->added;
    if (stream_id_less(first, id) || stream_has_gap(head, first, first)) return STREAM_UNKNOWN;
    return (int64_t)(head->added - head->length + stream_id_equal(id, first));
}

/* ---- Effects ---- */

static bool effect_key(const struct effect *e, struct stream_key *key)
{
    if (!stream_key_decode(e->field, key) || key->part == PART_OWNED) return false;
    if (e->kind == EFFECT_CUT)
        return key->part == PART_ENTRIES && bytes_compare(e->field, e->value) < 0;
    if (e->kind == EFFECT_REMOVE) return key->part != PART_HEAD;
    if (e->kind != EFFECT_PUT || e->type != ITEM_STREAM) return false;
    if (key->part == PART_ENTRIES) return e->value.len > 0 && e->value.at[0] <= FIELDS_BARE;
    return e->value.len < TREE_APART_MIN;
}

bool stream_takes(const struct effect *e)
{
    struct stream_key key;

    return effect_key(e, &key);
}

struct change {
    struct tree *tree;
    struct stream_head head;
    struct bytes new_shape;
    struct buf room;
};

/* Returns the number by which entries refer to a shape (a list of field names). A shape
 * that the stream's head does not list yet is saved in c->new_shape, to be added later.
 * Returns 0 if the head has no space for another shape. */
static uint64_t shape_number(struct change *c, struct bytes shape)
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

static void put_entry(struct change *c, struct stream_id id, const struct effect *e)
{
    struct bytes value = e->value;
    struct stream_fields f;

    stream_fields_open(&f, BYTES_OF(""), value);
    const uint64_t shape = value.len < BLOCK_BYTES_MIN ? shape_number(c, f.shape) : 0;
    if (shape > 0) {
        buf_put_varint(&c->room, 2 * shape + f.bare);
        buf_put(&c->room, f.values.at, cursor_left(&f.values));
        value = buf_bytes(&c->room);
    }
    if (tree_put(c->tree, e->field, value)) return;
    c->head.length++;
    c->head.added++;
    if (stream_id_less(c->head.last, id)) c->head.last = id;
}

static struct bytes owned_key(struct change *c, struct stream_key key, struct bytes pending)
{
    key.part = PART_OWNED;
    key.consumer = stream_pending_decode(pending).consumer;
    return stream_key_encode(&c->room, &key);
}

static void change_pending(struct change *c, const struct stream_key *key, const struct effect *e)
{
    struct element old;
    const bool puts = e->kind == EFFECT_PUT, found = tree_find(c->tree, e->field, &old);
    const bool same_owner = puts && found &&
                            bytes_equal(stream_pending_decode(old.value).consumer,
                                        stream_pending_decode(e->value).consumer);

    if (found && !same_owner) tree_remove(c->tree, owned_key(c, *key, old.value));
    if (puts && !same_owner) tree_put(c->tree, owned_key(c, *key, e->value), BYTES_OF(""));
    if (puts)
        tree_put(c->tree, e->field, e->value);
    else
        tree_remove(c->tree, e->field);
}

/* Removes all elements whose tree key starts with the bytes in c->room. */
static void cut_prefix(struct change *c)
{
    struct buf end = buf_new(c->room.mem);

    buf_put(&end, c->room.at, c->room.len);
    tree_cut(c->tree, buf_bytes(&c->room), prefix_end(&end), UINT64_MAX);
    buf_free(&end);
}

static void empty_group(struct change *c, struct bytes group)
{
    for (uint32_t part = PART_CONSUMERS; part <= PART_OWNED; part++) {
        c->room.len = 0;
        buf_put_u8(&c->room, (uint8_t)part);
        buf_put_blob(&c->room, group);
        cut_prefix(c);
    }
}

static void empty_consumer(struct change *c, struct stream_key key)
{
    struct buf ids = buf_new(c->room.mem);
    struct stream_walk w;

    key.part = PART_OWNED;
    for (stream_seek(&w, c->tree, &key); stream_next(&w);)
        put_id(&ids, w.at.id);
    stream_walk_end(&w);
    scope_encode(&c->room, &key);
    cut_prefix(c);
    key.part = PART_PENDING;
    for (struct cursor in = cursor_of(buf_bytes(&ids)); get_id(&in, &key.id);)
        tree_remove(c->tree, stream_key_encode(&c->room, &key));
    buf_free(&ids);
}

static void put(struct change *c, const struct stream_key *key, const struct effect *e)
{
    if (key->part == PART_ENTRIES) {
        put_entry(c, key->id, e);
    } else if (key->part == PART_HEAD) {
        const struct stream_head given = stream_head_decode(e->value);
        c->head.last = given.last;
        c->head.deleted = given.deleted;
        c->head.added = given.added;
    } else {
        tree_put(c->tree, e->field, e->value);
    }
}

static void note_removed(struct change *c, const struct stream_key *key)
{
    if (key->part == PART_GROUPS) {
        empty_group(c, key->group);
    } else if (key->part == PART_CONSUMERS) {
        empty_consumer(c, *key);
    } else {
        c->head.length--;
        if (stream_id_less(c->head.deleted, key->id)) c->head.deleted = key->id;
    }
}

void stream_apply(struct collection *c, const struct effect *e)
{
    struct change change = {
        .tree = &c->tree, .head = stream_head_decode(c->head), .room = buf_new(c->tree.own.mem)};
    struct stream_key key;

    /* Ignore an effect whose field is not a valid key for a stream's tree. Such an effect
     * was meant for a different type of collection, and can only come from another
     * server. */
    if (!effect_key(e, &key)) return;
    if (key.part == PART_PENDING)
        change_pending(&change, &key, e);
    else if (e->kind == EFFECT_PUT)
        put(&change, &key, e);
    else if (e->kind == EFFECT_CUT)
        change.head.length -= tree_cut(&c->tree, e->field, e->value, UINT64_MAX);
    else if (tree_remove(&c->tree, e->field))
        note_removed(&change, &key);

    stream_head_encode(&change.room, &change.head);
    if (change.new_shape.len > 0) buf_put_blob(&change.room, change.new_shape);
    buf_free(&c->own_head);
    c->own_head = change.room;
    c->head = buf_bytes(&c->own_head);
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the map of feed_map.h. The hash of a map is the sum of the hashes of its keys,
 * and a collection's content hash is the sum of the hashes of its elements. A change
 * therefore takes a key or element out, modifies it, and puts it back. */
#include "sim/checkers/feed/feed_map.h"

#include <inttypes.h>
#include <stdlib.h>

#include "base/hash.h"
#include "base/hex.h"
#include "data/collection/chunks.h"
#include "data/collection/field_ttl.h"
#include "data/json/path/path.h"
#include "data/json/stored/document.h"
#include "data/json/text/value.h"
#include "data/json/text/writer.h"
#include "data/json/walk.h"
#include "data/stream/stream_tree.h"
#include "sim/workloads/feed/feed_reply.h"
#include "sim/workloads/feed/json_reader.h"

enum { SHOWN_BYTES = 60 };

static const char *const type_names[] = {[ITEM_STRING] = "string", [ITEM_HASH] = "hash",
                                         [ITEM_SET] = "set",       [ITEM_ZSET] = "zset",
                                         [ITEM_LIST] = "list",     [ITEM_STREAM] = "stream",
                                         [ITEM_JSON] = "ReJSON-RL"};

/* ---- keys and elements ---- */

static void *next_hmap_value(const struct hmap *map, uint64_t *at)
{
    uint64_t key;
    void *value;

    return hmap_next(map, at, &key, &value) ? value : NULL;
}

static uint64_t element_hash(const struct feed_element *e)
{
    uint8_t score[SCORE_BYTES];

    score_encode(score, e->score + 0.0); /* Adding 0 turns -0 into 0. */
    return hash64_pair(buf_bytes(&e->field), buf_bytes(&e->value),
                       hash64_seed((struct bytes){score, sizeof score}, (uint64_t)e->expire_at_ms));
}

static uint64_t key_hash(const struct feed_key *k)
{
    const uint64_t parts[] = {k->type, (uint64_t)k->expire_at_ms, k->content_hash};

    return hash64_pair(buf_bytes(&k->name), (struct bytes){(const uint8_t *)parts, sizeof parts},
                       0);
}

static struct feed_element *element_new(struct mem *mem)
{
    struct feed_element *e = mem_alloc_zeroed(mem, sizeof *e);

    e->field = e->value = buf_new(mem);
    return e;
}

static void element_free(struct feed_element *e)
{
    if (e == NULL) return;
    buf_free(&e->field);
    buf_free(&e->value);
    mem_free(e->field.mem, e, sizeof *e);
}

static struct feed_element *detach_element(struct feed_key *k, struct bytes field)
{
    struct feed_element *e = hmap_remove(&k->elements, hash64(field));

    if (e != NULL) k->content_hash -= element_hash(e);
    return e;
}

static void insert_element(struct feed_key *k, struct feed_element *e)
{
    element_free(detach_element(k, buf_bytes(&e->field)));
    (void)hmap_put(&k->elements, hash64(buf_bytes(&e->field)), e);
    k->content_hash += element_hash(e);
}

static struct feed_key *key_new(struct mem *mem, struct bytes name, enum item_type type)
{
    struct feed_key *k = mem_alloc_zeroed(mem, sizeof *k);

    k->name = k->value = buf_new(mem);
    k->type = type;
    k->elements = hmap_new(mem);
    buf_put(&k->name, name.at, name.len);
    return k;
}

static void key_free(struct feed_key *k)
{
    struct feed_element *e;

    if (k == NULL) return;
    for (uint64_t at = 0; (e = next_hmap_value(&k->elements, &at)) != NULL;)
        element_free(e);
    hmap_free(&k->elements);
    buf_free(&k->name);
    buf_free(&k->value);
    mem_free(k->name.mem, k, sizeof *k);
}

static struct feed_key *detach_key(struct feed_map *map, struct bytes name)
{
    struct feed_key *k = hmap_remove(&map->keys, hash64(name));

    if (k != NULL) map->hash -= key_hash(k);
    return k;
}

static void insert_key(struct feed_map *map, struct feed_key *k)
{
    key_free(detach_key(map, buf_bytes(&k->name)));
    if (k->type == ITEM_STRING) k->content_hash = hash64(buf_bytes(&k->value));
    (void)hmap_put(&map->keys, hash64(buf_bytes(&k->name)), k);
    map->hash += key_hash(k);
}

struct feed_map feed_map_new(struct mem *mem)
{
    return (struct feed_map){.keys = hmap_new(mem)};
}

void feed_map_clear(struct feed_map *map)
{
    struct feed_key *k;

    for (uint64_t at = 0; (k = next_hmap_value(&map->keys, &at)) != NULL;)
        key_free(k);
    hmap_free(&map->keys);
    map->hash = 0;
}

static struct feed_key *key_copy(const struct feed_key *k)
{
    struct feed_key *copy = key_new(k->name.mem, buf_bytes(&k->name), k->type);
    const struct feed_element *e;

    copy->expire_at_ms = k->expire_at_ms;
    buf_put(&copy->value, k->value.at, k->value.len);
    for (uint64_t at = 0; (e = next_hmap_value(&k->elements, &at)) != NULL;) {
        struct feed_element *element_copy = element_new(k->name.mem);
        buf_put(&element_copy->field, e->field.at, e->field.len);
        buf_put(&element_copy->value, e->value.at, e->value.len);
        element_copy->score = e->score;
        element_copy->expire_at_ms = e->expire_at_ms;
        insert_element(copy, element_copy);
    }
    return copy;
}

void feed_map_copy_slots(struct feed_map *map, const struct feed_map *from, uint16_t slot_first,
                         uint16_t slot_last)
{
    const struct feed_key *k;

    for (uint64_t at = 0; (k = next_hmap_value(&from->keys, &at)) != NULL;) {
        const uint16_t slot = key_slot(buf_bytes(&k->name));
        if (slot >= slot_first && slot <= slot_last) insert_key(map, key_copy(k));
    }
}

/* Replaces `field` with a text that sorts in the order of stream ids. */
static void set_stream_id(struct buf *field, struct stream_id id)
{
    field->len = 0;
    buf_putf(field, "%020" PRIu64 "-%020" PRIu64, id.ms, id.seq);
}

/* ---- applying changes ---- */

static bool read_field(const struct feed_key *k, struct bytes change, const char *name,
                       struct buf *field)
{
    struct stream_id id;

    if (bytes_equal(json_get(change, name), BYTES_OF("null"))) return false;
    if (!json_get_bytes(change, name, field)) return false;
    if (k->type != ITEM_STREAM) return true;
    feed_reply_split_id(buf_bytes(field), &id.ms, &id.seq);
    set_stream_id(field, id);
    return true;
}

static double read_score(struct bytes object)
{
    const struct bytes text = json_get(object, "score");

    /* An infinite score is a JSON string, so skip its opening quote. The text needs no NUL
     * terminator, because strtod() stops at the object's closing brace at the latest. */
    check(text.len > 0);
    return strtod((const char *)text.at + (text.at[0] == '"'), NULL);
}

static void read_stream_value(struct bytes change, struct buf *out)
{
    const struct bytes plain = json_get(change, "value");
    struct cursor in = json_children(plain.len > 0 ? plain : json_get(change, "value_base64"));
    struct buf text = buf_new(out->mem);
    struct bytes string;

    while (json_next(&in, NULL, &string)) {
        (plain.len > 0 ? json_unescape : json_decode_base64)(string, &text);
        buf_put_blob(out, buf_bytes(&text));
    }
    buf_free(&text);
}

static void apply_element_put(struct feed_key *k, struct bytes change)
{
    struct feed_element *e = element_new(k->name.mem);

    /* A put without a field creates an empty stream. */
    if (!read_field(k, change, "field", &e->field)) {
        check(k->type == ITEM_STREAM);
        element_free(e);
        return;
    }
    if (k->type == ITEM_ZSET)
        e->score = read_score(change);
    else if (k->type == ITEM_STREAM)
        read_stream_value(change, &e->value);
    else if (k->type != ITEM_SET)
        check(json_get_bytes(change, "value", &e->value));
    e->expire_at_ms = json_get_int(change, "expire_at_ms", 0);
    insert_element(k, e);
}

static void apply_string_put(struct feed_key *k, struct bytes change)
{
    const int64_t offset = json_get_int(change, "offset", -1);
    struct buf part = buf_new(k->name.mem);

    check(json_get_bytes(change, "value", offset < 0 ? &k->value : &part));
    if (offset < 0) {
        k->expire_at_ms = json_get_int(change, "expire_at_ms", 0);
        return;
    }
    const size_t end = (size_t)offset + part.len;
    const size_t missing = end > k->value.len ? end - k->value.len : 0;
    memset(buf_extend(&k->value, missing), 0, missing);
    if (part.len > 0) memcpy(k->value.at + offset, part.at, part.len);
    buf_free(&part);
}

static const char *apply_put(struct feed_map *map, struct bytes name, struct bytes change)
{
    struct feed_key *k = detach_key(map, name);
    enum item_type type = ITEM_STRING;

    while (type_names[type] == NULL || !json_member_equals(change, "type", type_names[type]))
        check(++type <= ITEM_STREAM);
    if (k != NULL && k->type != type) {
        key_free(k);
        if (type != ITEM_STRING) return "the key has another type";
        k = NULL;
    }
    if (k == NULL) k = key_new(map->keys.mem, name, type);
    (type == ITEM_STRING ? apply_string_put : apply_element_put)(k, change);
    insert_key(map, k);
    return NULL;
}

/* Reads a bound of remove_range as an element. Returns NULL if the bound is null. */
static struct feed_element *read_range_bound(const struct feed_key *k, struct bytes change,
                                             const char *name)
{
    struct feed_element *bound = element_new(k->name.mem);
    const struct bytes value = json_get(change, name);

    if (value.len > 0 && value.at[0] == '{') {
        bound->score = read_score(value);
        check(json_get_bytes(value, "member", &bound->field));
        return bound;
    }
    if (read_field(k, change, name, &bound->field)) return bound;
    element_free(bound);
    return NULL;
}

static bool element_sorts_before(const struct feed_element *a, const struct feed_element *b)
{
    if (a->score < b->score || a->score > b->score) return a->score < b->score;
    return bytes_compare(buf_bytes(&a->field), buf_bytes(&b->field)) < 0;
}

static void remove_range(struct feed_key *k, struct bytes change)
{
    struct feed_element *from = read_range_bound(k, change, "from"),
                        *to = read_range_bound(k, change, "to"), *e;
    struct hmap old = k->elements;

    k->elements = hmap_new(old.mem);
    k->content_hash = 0;
    for (uint64_t at = 0; (e = next_hmap_value(&old, &at)) != NULL;) {
        if ((from == NULL || !element_sorts_before(e, from)) &&
            (to == NULL || element_sorts_before(e, to)))
            element_free(e);
        else
            insert_element(k, e);
    }
    hmap_free(&old);
    element_free(from);
    element_free(to);
}

/* Applies a change other than put to an existing key. The caller must have taken the key out of the
 * map, because the change alters the key's hash. */
static const char *edit_key(struct feed_key *k, struct bytes change, struct buf *field)
{
    const bool has_field = read_field(k, change, "field", field);
    struct feed_element *e = has_field ? detach_element(k, buf_bytes(field)) : NULL;

    if (json_member_equals(change, "op", "remove")) {
        element_free(e);
    } else if (json_member_equals(change, "op", "remove_range")) {
        remove_range(k, change);
    } else if (json_member_equals(change, "op", "rename")) {
        check(json_get_bytes(change, "to", &k->name));
    } else if (!json_member_equals(change, "op", "expire")) {
        return "the op is unknown";
    } else if (!has_field) {
        k->expire_at_ms = json_get_int(change, "expire_at_ms", -1);
    } else if (e != NULL) {
        e->expire_at_ms = json_get_int(change, "expire_at_ms", -1);
        insert_element(k, e);
    } else {
        return "the field does not exist";
    }
    return NULL;
}

/* ---- JSON documents ---- */

static void put_element(struct feed_key *k, struct bytes field, struct bytes value)
{
    struct feed_element *e = element_new(k->name.mem);

    buf_put(&e->field, field.at, field.len);
    buf_put(&e->value, value.at, value.len);
    insert_element(k, e);
}

/* Adds an element for `node` and for each of its descendants. A container's value is its opening
 * bracket. */
static void put_nodes(struct feed_key *k, struct bytes start, struct json_source *source,
                      const struct json_node *node)
{
    struct buf path = buf_new(k->name.mem), text = buf_new(k->name.mem);
    size_t path_len[JSON_DEPTH_MAX + 1];
    struct json_walk walk;
    struct json_visit v;

    buf_put(&path, start.at, start.len);
    for (json_walk_start(&walk, source, node, path.mem); json_walk_next(&walk, &v);) {
        struct json_step step = {.is_name = v.is_member, .name = v.node.name};

        if (v.is_end) continue;
        if (!v.is_member) step.index = (int64_t)v.index;
        if (v.depth > 0) {
            path.len = path_len[v.depth - 1];
            json_put_step(&path, &step);
        }
        path_len[v.depth] = path.len;
        text.len = 0;
        if (json_is_container(&v.node))
            buf_put_u8(&text, v.node.kind == JSON_ARRAY ? '[' : '{');
        else
            json_put_node(&text, NULL, &v.node);
        put_element(k, buf_bytes(&path), buf_bytes(&text));
    }
    json_walk_free(&walk);
    buf_free(&path);
    buf_free(&text);
}

static void remove_nodes(struct feed_key *k, struct bytes path)
{
    struct hmap old = k->elements;
    struct feed_element *e;

    k->elements = hmap_new(old.mem);
    k->content_hash = 0;
    for (uint64_t at = 0; (e = next_hmap_value(&old, &at)) != NULL;) {
        if (e->field.len >= path.len && memcmp(e->field.at, path.at, path.len) == 0 &&
            (e->field.len == path.len || strchr(".[", e->field.at[path.len]) != NULL))
            element_free(e);
        else
            insert_element(k, e);
    }
    hmap_free(&old);
}

/* Returns whether `path` exists, or names a member of an existing object. The workloads use only
 * names that need no quotes. */
static bool can_set_path(const struct feed_key *k, struct bytes path)
{
    if (path.len == 1 || hmap_find(&k->elements, hash64(path)) != NULL) return true;
    while (strchr(".[", path.at[--path.len]) == NULL) {
    }
    const struct feed_element *parent = hmap_find(&k->elements, hash64(path));
    return path.at[path.len] == '.' && parent != NULL && parent->value.at[0] == '{';
}

/* Applies a json_set, or the json_remove of a member, as MODE multi reports them. */
static void edit_document(struct feed_map *map, struct bytes name, struct bytes change)
{
    struct feed_key *k = detach_key(map, name);
    struct buf path = buf_new(map->keys.mem), text = buf_new(map->keys.mem);
    struct json_value value;
    struct json_error error;

    if (k == NULL) k = key_new(map->keys.mem, name, ITEM_JSON);
    check(json_get_bytes(change, "path", &path));
    if (k->type == ITEM_JSON && can_set_path(k, buf_bytes(&path))) {
        remove_nodes(k, buf_bytes(&path));
        if (json_get_bytes(change, "value", &text)) {
            check(json_parse(&value, buf_bytes(&text), text.mem, &error));
            put_nodes(k, buf_bytes(&path), &value.source, &value.root);
            json_value_free(&value);
        }
    }
    insert_key(map, k);
    buf_free(&path);
    buf_free(&text);
}

void feed_map_apply_json_element(struct feed_map *map, const struct effect *e)
{
    struct feed_key *k = detach_key(map, e->key);

    if (k == NULL) k = key_new(map->keys.mem, e->key, ITEM_JSON);
    if (e->kind == EFFECT_PUT)
        put_element(k, e->field, e->value);
    else
        element_free(detach_element(k, e->field));
    insert_key(map, k);
}

/* ---- changes of any type ---- */

static const char *apply_to_key(struct feed_map *map, struct bytes change, struct buf *scratch)
{
    if (!json_get_bytes(change, "key", scratch)) return "the change has no key";
    if (json_member_equals(change, "op", "put")) return apply_put(map, buf_bytes(scratch), change);
    if (json_member_equals(change, "op", "json_set") ||
        json_member_equals(change, "op", "json_remove")) {
        edit_document(map, buf_bytes(scratch), change);
        return NULL;
    }

    struct feed_key *k = detach_key(map, buf_bytes(scratch));
    if (json_member_equals(change, "op", "delete")) {
        key_free(k);
        return NULL;
    }
    if (k == NULL)
        return json_member_equals(change, "op", "remove") ? NULL : "the key does not exist";
    const char *problem = edit_key(k, change, scratch);
    insert_key(map, k);
    return problem;
}

const char *feed_map_apply_change(struct feed_map *map, struct bytes change)
{
    struct buf scratch = buf_new(map->keys.mem);
    const char *problem = NULL;

    if (json_member_equals(change, "op", "flush"))
        feed_map_clear(map);
    else if (!json_member_equals(change, "op", "snapshot_end"))
        problem = apply_to_key(map, change, &scratch);
    buf_free(&scratch);
    return problem;
}

/* ---- loading from a store ---- */

struct stored_collection {
    struct store *store;
    struct collection collection;
};

static struct bytes find_page(void *ctx, uint64_t number)
{
    const struct stored_collection *s = ctx;

    return store_get_page(s->store, s->collection.id, number);
}

static void load_stream_entry(const struct collection *c, struct stream_id id,
                              struct feed_element *e)
{
    struct buf encoded = e->value;
    struct stream_fields fields;
    struct bytes name, value;

    set_stream_id(&e->field, id);
    e->value = buf_new(encoded.mem);
    stream_fields_open(&fields, stream_head_decode(c->head).shapes, buf_bytes(&encoded));
    while (stream_fields_next(&fields, &name, &value)) {
        buf_put_blob(&e->value, name);
        buf_put_blob(&e->value, value);
    }
    buf_free(&encoded);
}

/* Returns a new element with the value of the stored element `from`. The other fields are left
 * empty. */
static struct feed_element *load_value(const struct stored_collection *s,
                                       const struct tree_element *from, struct mem *mem)
{
    struct feed_element *e = element_new(mem);

    if (from->external_page != 0)
        store_read_page(s->store, s->collection.id, from->external_page, &e->value);
    else
        buf_put(&e->value, from->value.at, from->value.len);
    return e;
}

static void load_stream(struct feed_key *k, const struct stored_collection *s)
{
    struct stream_walk walk;

    stream_seek(&walk, &s->collection.tree, &(struct stream_key){.part = PART_ENTRIES});
    while (stream_walk_next(&walk)) {
        struct feed_element *e = load_value(s, &walk.element, k->name.mem);
        load_stream_entry(&s->collection, walk.key.id, e);
        insert_element(k, e);
    }
    stream_walk_end(&walk);
}

static void load_elements(struct feed_key *k, const struct stored_collection *s)
{
    const enum tree_part part = k->type == ITEM_ZSET   ? PART_SCORES
                                : k->type == ITEM_LIST ? PART_LIST
                                                       : PART_FIELDS;
    struct tree_iter walk;
    struct tree_element at;

    tree_seek_rank(&walk, &s->collection.tree, 0);
    while (tree_next(&walk, &at) && at.key.at[0] == part) {
        struct feed_element *e = load_value(s, &at, k->name.mem);
        if (part == PART_LIST) {
            hex_encode(&e->field, (struct bytes){at.key.at + 1, at.key.len - 1});
        } else {
            const struct bytes member = tree_key_member(at.key);
            buf_put(&e->field, member.at, member.len);
        }
        if (part == PART_SCORES) e->score = tree_key_score(at.key);
        if (k->type == ITEM_HASH) e->expire_at_ms = field_ttl_expiry_ms(&s->collection, at.key);
        insert_element(k, e);
    }
    tree_iter_close(&walk);
}

static void load_tree_elements(struct feed_key *k, const struct stored_collection *s)
{
    struct tree_iter walk;
    struct tree_element at;

    for (tree_seek_rank(&walk, &s->collection.tree, 0); tree_next(&walk, &at);) {
        struct feed_element *e = load_value(s, &at, k->name.mem);
        buf_put(&e->field, at.key.at, at.key.len);
        insert_element(k, e);
    }
    tree_iter_close(&walk);
}

static void read_large_value(void *ctx, const struct tree_element *element, struct buf *out)
{
    const struct stored_collection *s = ctx;

    store_read_page(s->store, s->collection.id, element->external_page, out);
}

static void load_document(struct feed_key *k, struct stored_collection *s)
{
    struct json_document d;

    json_document_open(&d, &s->collection.tree, read_large_value, s, k->name.mem);
    put_nodes(k, BYTES_OF("$"), &d.source, &d.root);
    json_document_close(&d);
}

static void load_tree(const struct feed_map *map, struct feed_key *k, struct store *store,
                      const struct item *item)
{
    struct stored_collection s = {.store = store};
    const struct tree_pages pages = {.find = find_page, .ctx = &s};

    collection_open(&s.collection, item->value, &pages, k->name.mem);
    if (item->type == ITEM_CHUNKED_STRING)
        chunks_read(&s.collection.tree, 0, chunks_string_len(&s.collection.tree), &k->value);
    else if (item->type == ITEM_JSON && map->loads_tree_keys)
        load_tree_elements(k, &s);
    else if (item->type == ITEM_JSON)
        load_document(k, &s);
    else
        (item->type == ITEM_STREAM ? load_stream : load_elements)(k, &s);
    collection_close(&s.collection);
}

static bool has_selected_prefix(const struct feed_map *map, struct bytes name)
{
    for (const char *const *p = map->prefixes; p != NULL && *p != NULL; p++)
        if (bytes_start_with(name, *p)) return true;
    return map->prefixes == NULL;
}

void feed_map_load_item(struct feed_map *map, struct store *store, struct bytes name,
                        const struct item *item)
{
    if (!has_selected_prefix(map, name)) return;
    struct feed_key *k = key_new(map->keys.mem, name,
                                 item_is_string(item->type) ? ITEM_STRING : item->type);

    k->expire_at_ms = item->expires_at_ms;
    if (item_is_tree_type(item->type))
        load_tree(map, k, store, item);
    else if (item->value.at == NULL && item->value.len > 0)
        store_read_value(store, name, 0, item->value.len, &k->value);
    else
        buf_put(&k->value, item->value.at, item->value.len);
    insert_key(map, k);
}

void feed_map_load_key(struct feed_map *map, struct store *store, struct bytes name)
{
    struct item item;

    if (store_find(store, name, &item) && item.type != ITEM_TOMBSTONE)
        feed_map_load_item(map, store, name, &item);
    else
        key_free(detach_key(map, name));
}

void feed_map_load_store(struct feed_map *map, struct store *store)
{
    struct key_position from = {0}, position;
    struct bytes name;
    struct item item;

    feed_map_clear(map);
    for (uint32_t skip = 0; store_next_key(store, from, skip, &position, &name, &item);) {
        feed_map_load_item(map, store, name, &item);
        skip = position.v == from.v ? skip + 1 : 1;
        from = position;
    }
}

/* ---- describing a difference ---- */

static int shown_length(const struct buf *text)
{
    return text->len < SHOWN_BYTES ? (int)text->len : SHOWN_BYTES;
}

/* Describes `k`, and one element that the key `other` lacks or has with another value. */
static void describe_key(const struct feed_key *k, const struct feed_key *other, struct buf *out)
{
    const struct feed_element *e;

    if (k == NULL) {
        buf_putf(out, "absent");
        return;
    }
    buf_putf(out, "a %s of size %" PRIu64 " with expiry time %" PRId64, type_names[k->type],
             k->value.len + k->elements.count, k->expire_at_ms);
    if (k->value.len > 0) buf_putf(out, ", '%.*s'", shown_length(&k->value), k->value.at);
    for (uint64_t at = 0; other != NULL && (e = next_hmap_value(&k->elements, &at)) != NULL;) {
        const struct feed_element *counterpart = hmap_find(&other->elements,
                                                           hash64(buf_bytes(&e->field)));
        if (counterpart != NULL && element_hash(counterpart) == element_hash(e)) continue;
        buf_putf(out, ", field '%.*s' (score %g, expiry time %" PRId64 ")", shown_length(&e->field),
                 e->field.at, e->score, e->expire_at_ms);
        if (e->value.len > 0) buf_putf(out, " = '%.*s'", shown_length(&e->value), e->value.at);
        return;
    }
}

/* Returns a key of `map` that `other` lacks or has in another state, or NULL. */
static const struct feed_key *find_difference(const struct feed_map *map,
                                              const struct feed_map *other)
{
    const struct feed_key *k;

    for (uint64_t at = 0; (k = next_hmap_value(&map->keys, &at)) != NULL;) {
        const struct feed_key *counterpart = hmap_find(&other->keys, hash64(buf_bytes(&k->name)));
        if (counterpart == NULL || key_hash(counterpart) != key_hash(k)) break;
    }
    return k;
}

void feed_map_describe_difference(const struct feed_map *map, const struct feed_map *expected,
                                  struct buf *out)
{
    const struct feed_key *k = find_difference(map, expected);

    if (k == NULL) k = find_difference(expected, map);
    if (k == NULL) return;
    const uint64_t id = hash64(buf_bytes(&k->name));
    const struct feed_key *actual = hmap_find(&map->keys, id),
                          *wanted = hmap_find(&expected->keys, id);
    buf_putf(out, "the key '%.*s' is ", shown_length(&k->name), k->name.at);
    describe_key(actual, wanted, out);
    buf_putf(out, ", but must be ");
    describe_key(wanted, actual, out);
}

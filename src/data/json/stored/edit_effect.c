/* SPDX-License-Identifier: Apache-2.0 */
/* Encodes, validates and applies the effects on a JSON document. See edit_effect.h. */
#include "data/json/stored/edit_effect.h"

#include "base/sort.h"
#include "data/collection/batch.h"
#include "data/collection/bulk.h"
#include "data/collection/crdt_limit.h"
#include "data/json/walk.h"

/* ---- Encoding ---- */

void json_edit_encode_field(struct buf *out, const struct json_edit *edit)
{
    buf_put_u8(out, PART_JSON_EDIT);
    buf_put_u8(out, (uint8_t)edit->kind);
    buf_put_blob(out, edit->tree_key);
    buf_put_varint(out, edit->count);
    buf_put_varint(out, edit->order);
    if (edit->path.len > 0) buf_put(out, edit->path.at, edit->path.len);
}

struct effect json_edit_of_root(struct bytes key, struct bytes text)
{
    static const uint8_t field[] = {PART_JSON_EDIT, JSON_EDIT_SET, 1, PART_JSON, 1, 0, '$'};

    return (struct effect){.kind = EFFECT_PUT,
                           .type = ITEM_JSON,
                           .key = key,
                           .field = {field, sizeof field},
                           .value = text};
}

bool json_edit_decode(const struct effect *e, struct json_edit *out)
{
    struct cursor in = cursor_of(e->field);
    struct json_key key;
    uint8_t part, kind;

    if (e->kind != EFFECT_PUT || !get_u8(&in, &part) || part != PART_JSON_EDIT ||
        !get_u8(&in, &kind) || !get_blob(&in, &out->tree_key) || !get_varint(&in, &out->count) ||
        !get_varint(&in, &out->order) || !json_key_decode(out->tree_key, &key) ||
        key.kind == JSON_KEY_HEADER)
        return false;
    out->kind = (enum json_edit_kind)kind;
    out->path = (struct bytes){in.at, cursor_remaining(&in)};
    out->text = e->value;
    out->delta = e->delta;
    out->float_delta = e->float_delta;
    if (out->path.len == 0 || (kind == JSON_EDIT_REMOVE) != (e->value.len == 0)) return false;
    switch (kind) {
    case JSON_EDIT_SET: return out->count == 1;
    case JSON_EDIT_INSERT:
        return key.kind == JSON_KEY_ELEMENT &&
               (out->count == 1 || (out->count > 1 && key.step.len >= sizeof(uint64_t)));
    case JSON_EDIT_REMOVE:
        return key.kind == JSON_KEY_ELEMENT ? out->count >= 1 && out->count <= INT64_MAX
                                            : key.kind == JSON_KEY_MEMBER && out->count == 1;
    default: return false;
    }
}

/* ---- Validation ---- */

struct json_size json_measure(struct json_source *source, const struct json_node *node,
                              struct mem *mem)
{
    enum { NODE_BYTES = 40 }; /* A prefix, a position, and the value of a number. */
    struct json_size size = {0};
    struct json_walk walk;
    struct json_visit v;

    for (json_walk_start(&walk, source, node, mem); json_walk_next(&walk, &v);) {
        /* The second visit of a container counts its header. */
        size.n_elements++;
        size.bytes += NODE_BYTES + v.node.name.len;
        if (v.node.kind == JSON_STRING) size.bytes += v.node.string.len;
        size.has_long_name |= v.node.name.len > JSON_NAME_MAX;
        size.has_long_string |= v.node.kind == JSON_STRING &&
                                v.node.string.len > CRDT_COLLECTION_ELEMENT_MAX - NODE_BYTES;
    }
    json_walk_free(&walk);
    return size;
}

bool json_effect_is_valid(const struct effect *e)
{
    struct json_edit edit;
    struct json_key key;

    if (e->kind == EFFECT_PUT && e->type != ITEM_JSON) return false;
    if (effect_is_json_edit(e)) return json_edit_decode(e, &edit);
    /* MODE multi logs JSON.NUMINCRBY as an ADD. */
    return e->kind != EFFECT_REMOVE_RANGE && json_key_decode(e->field, &key);
}

bool json_effect_is_too_new(const struct effect *e, uint32_t old_feature_level)
{
    enum { GENERATIONS_FEATURE_LEVEL = 6 };
    struct json_edit edit;

    if (old_feature_level == 0 || old_feature_level >= GENERATIONS_FEATURE_LEVEL) return false;
    if (e->kind == EFFECT_PUT && e->type == ITEM_JSON && e->field.len > 0 && effect_is_batch(e)) {
        struct effect element;

        for (struct cursor in = cursor_of(e->value); batch_next_put(e, &in, &element);)
            if (json_element_needs_generations(element.field, element.value)) return true;
    }
    if (!effect_is_json_edit(e)) return json_element_needs_generations(e->field, e->value);
    return json_edit_decode(e, &edit) &&
           json_element_needs_generations(edit.tree_key, BYTES_OF(""));
}

bool json_edit_parse(const struct json_edit *edit, struct json_value *value, struct mem *mem)
{
    const bool inserts = edit->kind == JSON_EDIT_INSERT;
    struct json_error error;

    /* The result must not depend on this replica's free memory. */
    if (!json_parse_unlimited(value, edit->text, mem, &error)) return false;
    if (json_key_depth(edit->tree_key) + value->depth - inserts <= JSON_DEPTH_MAX &&
        (!inserts || (value->root.kind == JSON_ARRAY &&
                      value->source.ops->length(&value->source, &value->root) == edit->count)))
        return true;
    json_value_free(value);
    return false;
}

static bool accepts_edit(const struct json_edit *edit, struct mem *mem)
{
    struct json_value value;

    if (!json_key_is_valid(edit->tree_key)) return false;
    if (edit->kind == JSON_EDIT_REMOVE) return true;
    if (edit->text.len > ELEMENT_VALUE_MAX || !json_edit_parse(edit, &value, mem)) return false;
    const struct json_size size = json_measure(&value.source, &value.root, mem);
    json_value_free(&value);
    return !size.has_long_name && size.bytes <= BULK_ENTRY_MAX;
}

/* Returns an upper limit for the length of the JSON text of a stored value. */
static uint64_t text_len_max(struct bytes value)
{
    uint64_t len = value.len;

    for (size_t i = 0; i < value.len; i++) {
        const uint8_t c = value.at[i];

        if (c == '"' || c == '\\' || c == '\n' || c == '\r' || c == '\t' || c == '\b' || c == '\f')
            len += 1;
        else if (c < ' ')
            len += 5;
    }
    return len;
}

bool json_accepts_effect(const struct collection *c, const struct effect *e)
{
    struct json_edit edit;

    if (effect_is_json_edit(e))
        return c != NULL && json_edit_decode(e, &edit) && accepts_edit(&edit, c->head_storage.mem);
    if (e->kind != EFFECT_PUT) return json_key_is_valid(e->field);
    return text_len_max(e->value) <= ELEMENT_VALUE_MAX + 64 &&
           json_element_is_valid(e->field, e->value);
}

/* ---- Removing ---- */

/* If an element is a container, adds its prefix to the stack `doomed`. */
static void push_if_container(struct buf *doomed, struct bytes key, struct bytes value)
{
    struct json_prefix p;

    if (json_decode_container(key, value, &p)) buf_put(doomed, &p, sizeof p);
}

/* Pushes the containers among at most `n` elements in [from, to). */
static void push_containers(const struct tree *t, struct bytes from, struct bytes to, uint64_t n,
                            struct buf *doomed)
{
    struct tree_iter w;
    struct tree_element e;

    for (tree_seek(&w, t, from); n > 0 && tree_next(&w, &e) && bytes_compare(e.key, to) < 0; n--)
        push_if_container(doomed, e.key, e.value);
    tree_iter_close(&w);
}

/* Removes the headers and the descendants of the containers in `doomed`, and frees that stack. */
static void remove_containers(struct tree *t, struct buf *doomed)
{
    while (doomed->len > 0) {
        struct json_prefix p, storage;

        doomed->len -= sizeof p;
        memcpy(&p, doomed->at + doomed->len, sizeof p);
        const struct bytes end = json_children_end(&p, &storage);
        push_containers(t, json_children_start(&p), end, UINT64_MAX, doomed);
        tree_remove_range(t, json_header_key(&p), end, UINT64_MAX);
    }
    buf_free(doomed);
}

static void apply_removal(struct tree *t, const struct json_edit *edit, const struct json_key *key,
                          struct mem *mem)
{
    struct buf doomed = buf_new(mem);
    struct tree_element first;
    uint8_t end[JSON_PREFIX_MAX + 1];

    if (!tree_find(t, edit->tree_key, &first)) return;
    if (edit->count == 1) {
        push_if_container(&doomed, edit->tree_key, first.value);
        tree_remove(t, edit->tree_key);
    } else {
        const struct bytes to = {end, key->header.len + 1};

        memcpy(end, key->header.at, key->header.len);
        end[key->header.len] = JSON_CHILD_TAG + 1;
        push_containers(t, edit->tree_key, to, edit->count, &doomed);
        tree_remove_range(t, edit->tree_key, to, edit->count);
    }
    remove_containers(t, &doomed);
}

/* ---- Writing ---- */

/* Returns the order number for a new member of the object whose header has this tree key. */
static uint64_t take_order_number(struct tree *t, struct bytes header_key, struct mem *mem)
{
    struct buf value = buf_new(mem);
    struct tree_element element;
    struct json_header header;

    /* A document from MODE multi can lack a header. The tree's size then serves as the number. */
    if (!tree_find(t, header_key, &element) || element.value.len > JSON_NAME_MAX + 64 ||
        !json_header_decode(element.value, &header))
        return t->count;
    header.next_order++;
    json_header_encode(&value, header);
    tree_put(t, header_key, buf_bytes(&value));
    buf_free(&value);
    return header.next_order - 1;
}

/* Removes the descendants of the node that `edit` replaces, and returns the order number of the new
 * node. */
static uint64_t clear_place(struct tree *t, const struct json_edit *edit,
                            const struct json_key *key, struct mem *mem)
{
    struct buf doomed = buf_new(mem);
    struct tree_element old;
    struct json_node node;
    uint64_t order = edit->order;

    if (key->kind == JSON_KEY_ROOT) {
        if (t->count > 0) tree_remove_range(t, JSON_ROOT_KEY, BYTES_OF(""), UINT64_MAX);
        return 0;
    }
    if (!tree_find(t, edit->tree_key, &old))
        return key->kind == JSON_KEY_MEMBER ? take_order_number(t, key->header, mem) : 0;
    if (old.external_page != 0 || !json_node_decode(old.value, &node, &order)) return order;
    push_if_container(&doomed, edit->tree_key, old.value);
    remove_containers(t, &doomed);
    return order;
}

/* The new elements of one edit. */
struct gathered {
    struct tree *tree;
    struct buf encoded; /* For each element: blob tree key, blob value. */
    size_t n;
};

/* Removes what the tree has under the prefix of a new container. A document from MODE multi can
 * have such elements, which no path reaches. */
static void remove_orphans(struct tree *t, struct bytes header_key)
{
    uint8_t end[JSON_PREFIX_MAX + 1];
    const struct bytes to = {end, header_key.len + 1};

    memcpy(end, header_key.at, header_key.len);
    end[header_key.len] = JSON_CHILD_TAG + 1;
    if (tree_rank(t, header_key) != tree_rank(t, to))
        tree_remove_range(t, header_key, to, UINT64_MAX);
}

static void gather_element(void *ctx, struct bytes key, struct bytes value)
{
    struct gathered *g = ctx;

    if (key.len == JSON_PREFIX_MAX && json_key_depth(key) > 1 && g->tree->count > 0)
        remove_orphans(g->tree, key);
    buf_put_blob(&g->encoded, key);
    buf_put_varint(&g->encoded, value.len);
    buf_put_in_steps(&g->encoded, value);
    g->n++;
}

/* Stores the elements in key order, which writes each page about once, and frees them. */
static void put_gathered(struct gathered *g)
{
    enum { BATCH_BYTES = 256 << 10 };
    struct mem *mem = g->encoded.mem;
    struct sort_item *items = mem_alloc(mem, g->n * sizeof *items);
    struct buf batch = buf_new(mem);
    const uint8_t *at = g->encoded.at;
    struct bytes value;

    for (size_t i = 0; i < g->n; i++, at = value.at + value.len) {
        coroutine_charge(mem, 2);
        items[i] = (struct sort_item){sort_key_of_text(result_set_decode_element(at, &value)), at};
    }
    sort_items(items, g->n, result_set_compare_keys, mem);
    for (size_t i = 0; i < g->n; i++) {
        at = items[i].at;
        (void)result_set_decode_element(at, &value);
        coroutine_charge(mem, 2);
        buf_put_in_steps(&batch, (struct bytes){at, (size_t)(value.at + value.len - at)});
        if (batch.len < BATCH_BYTES && i + 1 < g->n) continue;
        tree_put_all(g->tree, buf_bytes(&batch));
        batch.len = 0;
    }
    mem_free(mem, items, g->n * sizeof *items);
    buf_free(&batch);
    buf_free(&g->encoded);
}

static void set_node(struct tree *t, const struct json_edit *edit, const struct json_key *key,
                     struct json_value *value, struct mem *mem)
{
    const uint64_t order = clear_place(t, edit, key, mem);
    struct gathered g = {t, buf_new(mem), 0};

    if (json_is_container(&value->root)) {
        json_expand(&value->source, &value->root, edit->tree_key, order, mem, gather_element, &g);
        put_gathered(&g);
        return;
    }
    json_node_encode(&g.encoded, &value->root, order);
    tree_put(t, edit->tree_key, buf_bytes(&g.encoded));
    buf_free(&g.encoded);
}

static void insert_elements(struct tree *t, const struct json_edit *edit, struct json_value *value,
                            struct mem *mem)
{
    struct gathered g = {t, buf_new(mem), 0};
    struct buf key = buf_new(mem);
    struct json_node node;

    buf_put(&key, edit->tree_key.at, edit->tree_key.len);
    for (uint64_t i = 0; i < edit->count; i++) {
        if (i > 0) {
            uint8_t *counter = key.at + key.len - sizeof i;
            store_u64be(counter, load_u64be(counter) + 1);
        }
        coroutine_charge(mem, 4);
        value->source.ops->elements(&value->source, &value->root, i, 1, &node);
        json_expand(&value->source, &node, buf_bytes(&key), 0, mem, gather_element, &g);
    }
    put_gathered(&g);
    buf_free(&key);
}

static void apply_write(struct tree *t, const struct json_edit *edit, const struct json_key *key,
                        struct mem *mem)
{
    struct json_value value;

    if (!json_edit_parse(edit, &value, mem)) return;
    if (edit->kind == JSON_EDIT_SET)
        set_node(t, edit, key, &value, mem);
    else
        insert_elements(t, edit, &value, mem);
    json_value_free(&value);
}

void json_apply_effect(struct collection *c, const struct effect *e)
{
    struct mem *mem = c->head_storage.mem;
    struct json_edit edit;
    struct json_key key;

    if (!effect_is_json_edit(e)) {
        /* A removal carries no type, so it may have been meant for a key of another type. */
        if (e->field.at[0] == PART_JSON) collection_apply_plain(c, e);
    } else if (json_edit_decode(e, &edit) && json_key_decode(edit.tree_key, &key)) {
        (edit.kind == JSON_EDIT_REMOVE ? apply_removal : apply_write)(&c->tree, &edit, &key, mem);
    }
}

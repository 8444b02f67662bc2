/* SPDX-License-Identifier: Apache-2.0 */
/* Validates and applies batch effects. batch.h describes their format. */
#include "data/collection/batch.h"

#include "data/collection/batch_root.h"
#include "data/collection/chunks.h"
#include "data/collection/hash_order.h"
#include "data/type.h"

bool batch_next_put(const struct effect *batch, struct cursor *in, struct effect *out)
{
    out->kind = EFFECT_PUT;
    out->type = batch->type;
    out->key = batch->key;
    return get_blob(in, &out->field) && get_blob(in, &out->value);
}

void batch_walk_begin(struct batch_walk *w, const struct effect *e)
{
    *w = (struct batch_walk){.effect = *e};
    if (e->field.len == 0 || !effect_is_batch(e)) {
        w->is_effect_next = true;
    } else if (e->field.at[0] == PART_RANGE) {
        w->is_effect_next = true;
        w->effect.field = (struct bytes){e->field.at + 1, e->field.len - 1};
    } else if (e->field.at[0] != PART_BITMAP) {
        w->elements = cursor_of(e->value);
    }
}

bool batch_walk_next(struct batch_walk *w, struct effect *out)
{
    if (w->is_effect_next) {
        w->is_effect_next = false;
        *out = w->effect;
        return true;
    }
    if (w->elements.at == w->elements.end) return false;
    *out = (struct effect){.kind = EFFECT_REMOVE, .key = w->effect.key};
    if (w->effect.kind == EFFECT_REMOVE_RANGE) return get_blob(&w->elements, &out->field);
    if (batch_next_put(&w->effect, &w->elements, out) && out->field.at[0] != PART_SCORES)
        return true;
    w->elements.at = w->elements.end;
    return false;
}

static bool is_valid_batch_element(const struct effect *e)
{
    if (e->field.len == 0) return false;
    if (e->type == ITEM_CHUNKED_STRING) return chunks_is_valid_chunk(e);
    if (e->field.at[0] != PART_SCORES) return collection_element_effect_is_valid(e);
    return e->type == ITEM_ZSET && e->field.len > SCORE_BYTES && e->value.len == 0;
}

static bool is_valid_batch_put(const struct effect *e)
{
    struct cursor in = cursor_of(e->value);
    struct effect element_put = {0};

    if ((e->flags & EFFECT_ORDERED) != 0) return false;
    if (!batch_next_put(e, &in, &element_put) || !is_valid_batch_element(&element_put))
        return false;
    for (const uint8_t part = element_put.field.at[0]; cursor_remaining(&in) > 0;) {
        if (!batch_next_put(e, &in, &element_put) || !is_valid_batch_element(&element_put))
            return false;
        if (element_put.field.at[0] != part && !type_has_flag(e->type, TYPE_HAS_OWN_LAYOUT))
            return false;
    }
    return true;
}

static bool is_score_key(struct bytes key)
{
    return key.len > SCORE_BYTES && key.at[0] == PART_SCORES;
}

static bool is_valid_tree_key_list(struct bytes names)
{
    struct cursor in = cursor_of(names);
    struct bytes key;

    do {
        if (!get_blob(&in, &key) || key.len == 0) return false;
        if (!is_score_key(key) && key.at[0] != PART_LIST &&
            (key.at[0] != PART_FIELDS || key.len < PART_NAME_OFFSET))
            return false;
    } while (cursor_remaining(&in) > 0);
    return true;
}

bool batch_effect_is_valid(const struct effect *e)
{
    const struct bytes rest = {e->field.at + 1, e->field.len - 1};

    if (e->kind != (e->field.at[0] == PART_BATCH ? EFFECT_PUT : EFFECT_REMOVE_RANGE)) return false;
    switch (e->field.at[0]) {
    case PART_BATCH: return rest.len == 0 && is_valid_batch_put(e);
    case PART_BITMAP: return e->field.len == BATCH_MARKS_FIELD_BYTES;
    case PART_KEY_LIST: return rest.len == 0 && is_valid_tree_key_list(e->value);
    case PART_RANGE: return is_score_key(rest) && bytes_compare(rest, e->value) < 0;
    default: return false;
    }
}

/* Returns whether storing the element `e` changes more than that element of the tree,
 * such as a stream's counters or the index of field TTLs. */
static bool has_side_effects(const struct collection *c, const struct effect *e)
{
    return type_has_flag(e->type, TYPE_HAS_OWN_LAYOUT) ||
           (e->type == ITEM_HASH &&
            (e->field.at[0] != PART_FIELDS || c->ttls.count > 0 || hash_is_ordered(c)));
}

static void apply_batch_put(struct collection *c, const struct effect *e)
{
    struct cursor in = cursor_of(e->value);
    struct effect element_put = {0};

    if (batch_build_root(c, e)) return;
    check(batch_next_put(e, &in, &element_put));
    if (!has_side_effects(c, &element_put)) {
        tree_put_all(&c->tree, e->value);
        c->has_name_index = e->type == ITEM_ZSET;
        return;
    }
    do {
        collection_apply_element(c, e->type, &element_put);
    } while (batch_next_put(e, &in, &element_put));
}

/* Removes *key and the following keys of `in` that are near it in the tree, and writes each
 * page once. Returns true if keys remain, and then sets *key to the next key. */
static bool remove_nearby_keys(struct tree *t, struct cursor *in, struct bytes *key)
{
    enum { SPAN = 4096, STEPS_PER_SEEK = 32 };
    const uint64_t first = tree_rank(t, *key);
    uint8_t marks[SPAN / 8] = {0};
    struct tree_iter w;
    struct tree_element element;
    bool more = true;
    uint32_t at = 0;

    tree_seek_rank(&w, t, first);
    for (uint32_t marked = 0; more && at < SPAN && at - marked < STEPS_PER_SEEK; at++) {
        int order = -1;

        more = tree_next(&w, &element);
        while (more && (order = bytes_compare(*key, element.key)) < 0)
            more = get_blob(in, key);
        if (order != 0) continue;
        marks[at / 8] |= (uint8_t)(1U << at % 8);
        marked = at;
        more = get_blob(in, key);
    }
    tree_iter_close(&w);
    tree_remove_marked(t, first, (struct bytes){marks, (at + 7) / 8});
    return more;
}

static void apply_batch_cut(struct tree *t, const struct effect *e)
{
    const struct bytes rest = {e->field.at + 1, e->field.len - 1};
    struct cursor in = cursor_of(e->value);
    struct bytes key;

    if (e->field.at[0] == PART_BITMAP)
        tree_remove_marked(t, load_u64be(rest.at), e->value);
    else if (e->field.at[0] == PART_RANGE)
        tree_remove_range(t, rest, e->value, UINT64_MAX);
    else
        for (bool more = get_blob(&in, &key); more;)
            more = remove_nearby_keys(t, &in, &key);
}

void batch_effect_apply(struct collection *c, enum item_type type, const struct effect *e)
{
    if (e->kind == EFFECT_PUT && e->type == type) apply_batch_put(c, e);
    if (e->kind == EFFECT_REMOVE_RANGE && type_has_flag(type, TYPE_REMOVES_BATCHES))
        apply_batch_cut(&c->tree, e);
}

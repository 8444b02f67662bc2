/* SPDX-License-Identifier: Apache-2.0 */
/* Validates and applies batch effects. batch.h describes their format. */
#include "data/collection/batch.h"

#include "data/collection/hash_order.h"

bool batch_next(const struct effect *batch, struct cursor *in, struct effect *out)
{
    out->kind = EFFECT_PUT;
    out->type = batch->type;
    out->key = batch->key;
    return get_blob(in, &out->field) && get_blob(in, &out->value);
}

static bool takes_element(const struct effect *e)
{
    if (e->field.len == 0 || e->field.len > KEY_MAX) return false;
    if (e->field.at[0] != PART_SCORES) return collection_takes_element(e);
    return e->type == ITEM_ZSET && e->field.len > SCORE_BYTES && e->value.len == 0;
}

static bool takes_elements(const struct effect *e)
{
    struct cursor in = cursor_of(e->value);
    struct effect one = {0};

    if (e->type == ITEM_CHUNKS || (e->flags & EFFECT_ORDERED) != 0) return false;
    if (!batch_next(e, &in, &one) || !takes_element(&one)) return false;
    for (const uint8_t part = one.field.at[0]; cursor_left(&in) > 0;) {
        if (!batch_next(e, &in, &one) || !takes_element(&one)) return false;
        if (one.field.at[0] != part && e->type != ITEM_STREAM) return false;
    }
    return true;
}

bool batch_takes(const struct effect *e)
{
    if (e->field.at[0] == PART_MARKS)
        return e->kind == EFFECT_CUT && e->field.len == BATCH_MARKS_FIELD_BYTES;
    return e->field.at[0] == PART_BATCH && e->field.len == 1 && e->kind == EFFECT_PUT &&
           takes_elements(e);
}

/* Returns whether storing the element `e` changes more than that element of the tree,
 * such as a stream's counters or the index of field TTLs. */
static bool has_side_effects(const struct collection *c, const struct effect *e)
{
    return e->type == ITEM_STREAM ||
           (e->type == ITEM_HASH &&
            (e->field.at[0] != PART_FIELDS || c->timed.count > 0 || hash_is_ordered(c)));
}

static void put_elements(struct collection *c, const struct effect *e)
{
    struct cursor in = cursor_of(e->value);
    struct effect one = {0};

    check(batch_next(e, &in, &one));
    if (!has_side_effects(c, &one)) {
        tree_put_all(&c->tree, e->value);
        c->both = e->type == ITEM_ZSET;
        return;
    }
    do {
        collection_apply_element(c, e->type, &one);
    } while (batch_next(e, &in, &one));
}

void batch_apply(struct collection *c, enum item_type type, const struct effect *e)
{
    if (e->kind == EFFECT_PUT && e->type == type) put_elements(c, e);
    if (e->kind == EFFECT_CUT &&
        (type == ITEM_LIST || type == ITEM_SET || type == ITEM_ZSET))
        tree_remove_marked(&c->tree, load_u64be(e->field.at + 1), e->value);
}

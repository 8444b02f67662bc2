/* SPDX-License-Identifier: Apache-2.0 */
/* Translates effects into the changes of the change feed. See change_reader.h. */
#include "data/feed/change_reader.h"

#include "data/collection/field_ttl.h"
#include "data/type.h"

bool feed_effect_changes_user_data(const struct effect *e)
{
    return (e->flags & (EFFECT_SYSTEM | EFFECT_WAS_TOMBSTONE)) == 0 && e->kind != EFFECT_IMPORT &&
           e->type != ITEM_TOMBSTONE;
}

/* Returns the collection type for an EFFECT_REMOVE_RANGE that starts at the tree key `from`.
 * Returns ITEM_NONE if change feed readers cannot follow that removal. */
static enum item_type range_collection_type(struct bytes from)
{
    const enum item_type type = item_type_of_part(from.at[0]);
    const struct data_type *t = data_type_of(type);
    const size_t bytes_min = t->feed.range_key_bytes_min;

    return bytes_min > 0 && from.len >= bytes_min && from.at[0] == t->tree.range_part ? type
                                                                                      : ITEM_NONE;
}

/* Returns whether `e` changes a tree element of a type whose readers understand only edits. */
static bool bypasses_edits(const struct effect *e)
{
    struct batch_walk walk;
    struct effect first;

    if (e->field.len == 0) return false;
    batch_walk_begin(&walk, e);
    if (!batch_walk_next(&walk, &first)) return false;
    const struct feed_edits *edits = data_type_of(item_type_of_part(first.field.at[0]))->feed.edits;
    return edits != NULL && first.field.at[0] != edits->part;
}

bool feed_changes_open(struct feed_change_reader *r, const struct effect *e)
{
    *r = (struct feed_change_reader){0};
    if (!feed_effect_changes_user_data(e)) return true;
    if (e->kind == EFFECT_REMOVE_RANGE && e->field.at[0] == PART_EXPIRY) {
        r->walk.effect.key = e->key;
        r->expired = field_ttl_removed_names(e);
        return cursor_remaining(&r->expired) > 0;
    }
    if (e->kind == EFFECT_REMOVE_RANGE && !effect_is_batch(e) &&
        range_collection_type(e->field) == ITEM_NONE)
        return false;
    if (bypasses_edits(e)) return false;
    batch_walk_begin(&r->walk, e);
    return true;
}

bool feed_translate_named_element(const struct effect *e, struct feed_change *c)
{
    c->field_kind = FEED_FIELD_NAME;
    c->field = tree_key_member(e->field);
    if (e->value.len == SCORE_BYTES && type_has_flag(e->type, TYPE_HAS_SCORES))
        c->score = score_decode(e->value.at);
    return true;
}

/* Fills in the change for a PUT, ADD or REMOVE of an element. Returns false if readers do not
 * see the element. */
static bool element_effect_to_change(const struct effect *e, struct feed_change *c)
{
    const enum item_type owner = item_type_of_part(e->field.at[0]);

    return owner != ITEM_NONE && data_type_of(owner)->feed.translate(e, c);
}

static bool effect_to_change(const struct effect *e, struct feed_change *c)
{
    *c = (struct feed_change){.key = e->key, .type = e->type, .value = e->value};
    switch (e->kind) {
    case EFFECT_PUT:
    case EFFECT_ADD:
        c->op = FEED_PUT;
        if (e->field.len > 0) return element_effect_to_change(e, c);
        c->expire_at_ms = e->expires_at_ms;
        return true;
    case EFFECT_REMOVE:
        c->op = FEED_REMOVE;
        return e->field.len > 0 && element_effect_to_change(e, c);
    case EFFECT_REMOVE_RANGE:
        c->op = FEED_REMOVE_RANGE;
        c->type = range_collection_type(e->field);
        c->from = e->field;
        c->to = e->value;
        return true;
    case EFFECT_EXPIRY:
        c->op = FEED_EXPIRE;
        c->expire_at_ms = e->expires_at_ms;
        return true;
    case EFFECT_DELETE:
        c->op = FEED_DELETE;
        c->expired = (e->flags & EFFECT_EXPIRED) != 0;
        c->evicted = (e->flags & EFFECT_EVICTED) != 0;
        return true;
    case EFFECT_RENAME: c->op = FEED_RENAME; return true;
    case EFFECT_FLUSH: c->op = FEED_FLUSH; return true;
    case EFFECT_FREE_PAGES:
    case EFFECT_IMPORT:
    case EFFECT_KIND_END: break;
    }
    return false;
}

bool feed_changes_next(struct feed_change_reader *r, struct feed_change *out)
{
    struct effect e;

    if (r->expired.at != r->expired.end) {
        *out = (struct feed_change){.op = FEED_REMOVE,
                                    .key = r->walk.effect.key,
                                    .field_kind = FEED_FIELD_NAME,
                                    .expired = true};
        return get_blob(&r->expired, &out->field);
    }
    while (batch_walk_next(&r->walk, &e))
        if (effect_to_change(&e, out)) return true;
    return false;
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Validates and emits effects from outside the cluster. See mirror_effects.h.
 *
 * A "run" is a sequence of effects on the elements of one collection. Inside a run, the
 * collection may be empty, and batch effects (batch.h) may leave the two indexes of a sorted
 * set different. Both conditions are checked when the run ends. */
#include "data/mirror_effects.h"

#include "base/hash.h"
#include "base/prng.h"
#include "data/collection/batch.h"
#include "data/collection/elements.h"
#include "data/feed/portable_item.h"
#include "data/json/stored/edit_effect.h"
#include "data/multi/siblings.h"
#include "data/type.h"

struct effect_validator {
    struct mirror_effects *m;
    const struct view *view;
    bool in_run;
    struct bytes run_key;
    /* A sum of hashes of the sorted set members that batch effects have changed in the current
     * collection. The set's two indexes count with opposite signs, so the sum is 0 when they
     * agree. */
    uint64_t index_checksum, seed;
    /* The collection of the current effect, which is empty if the key is absent. */
    struct collection_reader current;
};

static bool is_in_tree_part(struct bytes field, enum tree_part part)
{
    return field.at[0] == part;
}

/* Checks the removal of a range, which must stay inside one part of the tree. */
static bool is_valid_range_removal(const struct effect_validator *k, const struct effect *e)
{
    const uint8_t part = data_type_of(k->current.type)->tree.range_part, end = (uint8_t)(part + 1);

    return e->field.at[0] == part && bytes_compare(e->field, e->value) < 0 &&
           bytes_compare(e->value, (struct bytes){&end, 1}) <= 0;
}

/* ---- batch effects ---- */

static const uint8_t *encoded_score(struct bytes key, struct bytes value)
{
    return is_in_tree_part(key, PART_SCORES) ? key.at + 1 : value.at;
}

/* Returns the amount by which an added element of a sorted set changes `index_checksum`. */
static uint64_t index_checksum_delta(const struct effect_validator *k, struct bytes key,
                                     struct bytes value)
{
    const uint64_t score = hash64_seed((struct bytes){encoded_score(key, value), SCORE_BYTES},
                                       k->seed);
    const uint64_t hash = hash64_seed(tree_key_member(key), score);

    return is_in_tree_part(key, PART_SCORES) ? hash : 0 - hash;
}

/* Validates a batch effect on a sorted set. No element may replace another, because
 * `index_checksum` could then not prove that the set's two indexes agree. */
static bool check_zset_batch(struct effect_validator *k, const struct effect *batch)
{
    struct cursor in = cursor_of(batch->value);
    struct bytes previous = BYTES_OF("");
    struct effect element_effect = {0};
    struct tree_element old;

    if (k->current.c.tree.count > 0 && !k->current.c.has_name_index) return false;
    for (; batch_next_put(batch, &in, &element_effect); previous = element_effect.field) {
        if (!is_in_tree_part(element_effect.field, PART_SCORES) &&
            !is_in_tree_part(element_effect.field, PART_FIELDS))
            return false;
        if (bytes_compare(previous, element_effect.field) >= 0 ||
            tree_key_member(element_effect.field).len > ELEMENT_VALUE_MAX ||
            !score_is_valid(encoded_score(element_effect.field, element_effect.value)) ||
            tree_find(&k->current.c.tree, element_effect.field, &old))
            return false;
        k->index_checksum += index_checksum_delta(k, element_effect.field, element_effect.value);
    }
    return true;
}

static bool check_put_batch(struct effect_validator *k, const struct effect *batch)
{
    struct cursor in = cursor_of(batch->value);
    struct effect element_effect = {0};

    if (k->current.type == ITEM_CHUNKED_STRING) return false;
    if (k->current.type == ITEM_ZSET) return check_zset_batch(k, batch);
    while (batch_next_put(batch, &in, &element_effect))
        if (!data_type_of(k->current.type)->tree.accepts_effect(&k->current.c, &element_effect))
            return false;
    return true;
}

/* A sorted set without the index by name is always consistent. */
static bool has_two_indexes(const struct effect_validator *k)
{
    return k->current.type == ITEM_ZSET && k->current.c.has_name_index;
}

static bool check_removal_by_bitmap(struct effect_validator *k, const struct effect *e)
{
    const uint64_t first = load_u64be(e->field.at + 1);
    struct tree_iter w;
    struct tree_element element;

    if (first > INT64_MAX || e->value.len == 0) return false;
    if (!has_two_indexes(k)) return true;
    tree_seek_rank(&w, &k->current.c.tree, first);
    for (uint64_t bit = 0; bit / 8 < e->value.len && tree_next(&w, &element); bit++)
        if ((e->value.at[bit / 8] >> bit % 8 & 1) != 0)
            k->index_checksum -= index_checksum_delta(k, element.key, element.value);
    tree_iter_close(&w);
    return true;
}

static bool check_removal_by_names(struct effect_validator *k, const struct effect *e)
{
    struct bytes previous = BYTES_OF(""), key;
    struct tree_element element;

    for (struct cursor in = cursor_of(e->value); get_blob(&in, &key); previous = key) {
        if (bytes_compare(previous, key) >= 0) return false;
        if (has_two_indexes(k) && tree_find(&k->current.c.tree, key, &element))
            k->index_checksum -= index_checksum_delta(k, key, element.value);
    }
    return true;
}

static bool check_removal_by_range(struct effect_validator *k, const struct effect *e)
{
    const struct effect cut = {.field = {e->field.at + 1, e->field.len - 1}, .value = e->value};
    struct tree_iter w;
    struct tree_element element;

    if (!is_valid_range_removal(k, &cut)) return false;
    if (!has_two_indexes(k)) return true;
    tree_seek(&w, &k->current.c.tree, cut.field);
    while (tree_next(&w, &element) && bytes_compare(element.key, cut.value) < 0)
        k->index_checksum -= index_checksum_delta(k, element.key, element.value);
    tree_iter_close(&w);
    return true;
}

static bool check_removal_batch(struct effect_validator *k, const struct effect *e)
{
    if (!type_has_flag(k->current.type, TYPE_REMOVES_BATCHES)) return false;
    switch (e->field.at[0]) {
    case PART_BITMAP: return check_removal_by_bitmap(k, e);
    case PART_KEY_LIST: return check_removal_by_names(k, e);
    case PART_RANGE: return check_removal_by_range(k, e);
    default: return false;
    }
}

/* ---- collections ---- */

static bool check_collection_effect(struct effect_validator *k, const struct effect *e)
{
    if (effect_is_batch(e))
        return e->kind == EFFECT_PUT ? check_put_batch(k, e) : check_removal_batch(k, e);
    if (k->index_checksum != 0) return false;
    return e->kind == EFFECT_REMOVE_RANGE
               ? is_valid_range_removal(k, e)
               : data_type_of(k->current.type)->tree.accepts_effect(&k->current.c, e);
}

/* Returns whether `e` is a conflicting removal that can be skipped, because it names an element of
 * another type than the key's. */
static bool removes_from_other_type(const struct effect_validator *k, const struct effect *e)
{
    return k->m->resolves_conflicts && e->kind == EFFECT_REMOVE && !effect_is_batch(e) &&
           (data_type_of(k->current.type)->tree.parts & PART_BIT(e->field.at[0])) == 0;
}

static enum error_code emit_element_effect(struct effect_validator *k, const struct effect *e)
{
    const bool creates = (e->flags & EFFECT_CREATED) != 0;
    struct item item;

    if (e->kind == EFFECT_ADD) return ERROR_EFFECTS_INVALID;
    if (k->view->limits_names && collection_effect_has_long_name(e)) return ERROR_NAME_LONG;
    if (type_is_too_new(k->view, e->type) || json_effect_is_too_new(e, k->view->old_feature_level))
        return ERROR_NEWER_COMMAND;
    if (k->view->find(k->view->ctx, e->key, &item) == creates) return ERROR_EFFECTS_CONFLICT;
    if (creates) item = (struct item){.type = e->type};
    if (!item_is_tree_type(item.type) || (e->kind == EFFECT_PUT && e->type != item.type))
        return ERROR_EFFECTS_CONFLICT;
    collection_reader_open(&k->current, k->view, &item, eval_scratch_allocator(k->m->call));
    const bool is_valid = check_collection_effect(k, e);
    collection_close(&k->current.c);
    if (!is_valid) return removes_from_other_type(k, e) ? ERROR_NONE : ERROR_EFFECTS_INVALID;
    k->view->emit(k->view->ctx, e);
    k->in_run = true;
    k->run_key = e->key;
    return ERROR_NONE;
}

/* Called after a sequence of effects on one collection. Returns whether the collection is now in a
 * state that commands can use. */
static bool finish_collection_run(struct effect_validator *k)
{
    struct item item;

    if (!k->in_run) return true;
    k->in_run = false;
    if (k->index_checksum != 0 || !k->view->find(k->view->ctx, k->run_key, &item)) return false;
    collection_reader_open(&k->current, k->view, &item, eval_scratch_allocator(k->m->call));
    const bool is_usable = type_has_flag(item.type, TYPE_MAY_BE_EMPTY) ||
                           k->current.c.tree.count > 0;
    collection_close(&k->current.c);
    if (!is_usable && k->m->resolves_conflicts) eval_delete_key(k->m->call, k->run_key, item.type);
    return is_usable || k->m->resolves_conflicts;
}

/* ---- whole keys ---- */

static enum error_code emit_key_effect(struct effect_validator *k, struct effect e)
{
    const struct view *view = k->view;
    struct item item;
    const bool found = view->find(view->ctx, e.key, &item);
    const bool is_collection = found && item_is_tree_type(item.type);

    switch ((int)e.kind) {
    case EFFECT_PUT:
    case EFFECT_ADD:
        if (e.type != ITEM_STRING) return ERROR_EFFECTS_INVALID;
        if (is_collection) eval_delete_key(k->m->call, e.key, item.type);
        e.flags = found && !is_collection ? 0 : EFFECT_CREATED;
        e.is_edit = true; /* The source detaches an overwritten key with another effect. */
        break;
    case EFFECT_DELETE:
        if (!found) return ERROR_NONE;
        e.flags = (uint8_t)((e.flags & (EFFECT_EXPIRED | EFFECT_EVICTED)) |
                            (is_collection ? EFFECT_WAS_COLLECTION : 0));
        break;
    case EFFECT_EXPIRY:
        if (!found) return ERROR_EFFECTS_CONFLICT;
        break;
    case EFFECT_RENAME:
        if (!is_collection || view->find(view->ctx, e.value, &item)) return ERROR_EFFECTS_CONFLICT;
        break;
    default: return ERROR_EFFECTS_INVALID;
    }
    view->emit(view->ctx, &e);
    return ERROR_NONE;
}

static bool has_valid_meta(const struct effect_validator *k, const struct effect *e)
{
    return e->meta.len == 0 ||
           (k->m->resolves_conflicts && e->kind == EFFECT_PUT && e->type == ITEM_STRING &&
            meta_is_siblings(e->meta) && siblings_count(e->value) > 0);
}

static enum error_code check_and_emit_effect(struct effect_validator *k, const struct effect *e)
{
    const struct view *view = k->view;
    const bool is_same_key = k->in_run && e->kind != EFFECT_FLUSH &&
                             bytes_equal(k->run_key, e->key);

    if (k->m->emit_portable != NULL && e->meta.len == 0 && effect_is_portable(e))
        return finish_collection_run(k) ? k->m->emit_portable(view->ctx, e) : ERROR_EFFECTS_INVALID;
    if ((e->flags & (EFFECT_SYSTEM | EFFECT_TOMBSTONED)) != 0 || !has_valid_meta(k, e) ||
        e->kind == EFFECT_IMPORT)
        return ERROR_EFFECTS_INVALID;
    if (!(is_same_key && e->field.len > 0) && !finish_collection_run(k))
        return ERROR_EFFECTS_INVALID;
    const enum error_code error = is_same_key && e->kind != EFFECT_RENAME
                                      ? ERROR_NONE
                                      : k->m->check_key(view->ctx, e);
    if (error != ERROR_NONE) return error;
    if (e->field.len > 0) return emit_element_effect(k, e);
    if (e->kind != EFFECT_FLUSH) return emit_key_effect(k, *e);
    view->emit(view->ctx, e);
    k->m->has_flushed = true;
    return ERROR_NONE;
}

/* The effect `e` does not fit the key's current state. Emits it so that the result is the same as
 * if a follower had applied it. */
static enum error_code resolve_conflict(struct effect_validator *k, struct effect e)
{
    const struct view *view = k->view;
    struct item item;

    if (!finish_collection_run(k)) return ERROR_EFFECTS_INVALID;
    k->m->n_conflicts++;
    const bool found = view->find(view->ctx, e.key, &item);
    if (e.kind == EFFECT_PUT) {
        const bool merges = found && item.type == e.type && e.type != ITEM_ZSET;
        if (found && !merges) eval_delete_key(k->m->call, e.key, item.type);
        e.flags = merges ? 0 : e.flags | EFFECT_CREATED;
    } else if (e.kind == EFFECT_RENAME && found) {
        if (view->find(view->ctx, e.value, &item)) eval_delete_key(k->m->call, e.value, item.type);
    } else {
        return ERROR_NONE;
    }
    return effect_is_valid(&e) ? check_and_emit_effect(k, &e) : ERROR_EFFECTS_INVALID;
}

enum error_code mirror_effects_emit(struct mirror_effects *m, struct bytes effects)
{
    struct effect_validator k = {.m = m, .view = m->call->view, .seed = prng_next(m->call->prng)};
    struct cursor in = cursor_of(effects);
    enum effect_result result;
    struct effect e;

    while ((result = effect_decode(&in, &e)) == EFFECT_OK) {
        enum error_code error = check_and_emit_effect(&k, &e);
        if (error == ERROR_EFFECTS_CONFLICT && m->resolves_conflicts)
            error = resolve_conflict(&k, e);
        if (error != ERROR_NONE) return error;
    }
    return result == EFFECT_END && finish_collection_run(&k) ? ERROR_NONE : ERROR_EFFECTS_INVALID;
}

uint32_t mirror_effects_next_claims(struct cursor *in, struct bytes keys[2])
{
    struct effect e;

    if (in->at == in->end || effect_decode(in, &e) != EFFECT_OK) return 0;
    const bool is_system = (e.flags & EFFECT_SYSTEM) != 0 && e.key.len > 0;
    keys[0] = is_system ? (struct bytes){e.key.at + 1, e.key.len - 1} : e.key;
    keys[1] = e.value;
    return e.kind == EFFECT_RENAME ? 2 : 1;
}

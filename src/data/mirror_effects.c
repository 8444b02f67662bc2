/* SPDX-License-Identifier: Apache-2.0 */
/* Validates and emits effects from outside the cluster. See mirror_effects.h.
 *
 * A "run" is a sequence of effects on the elements of one collection. Inside a run, the
 * collection may be empty, and batch effects (batch.h) may leave the two indexes of a sorted
 * set different. Both conditions are checked when the run ends. */
#include "data/mirror_effects.h"

#include <math.h>

#include "base/hash.h"
#include "base/prng.h"
#include "data/collection/batch.h"
#include "data/collection/elements.h"
#include "data/stream/stream_tree.h"

/* LINSERT renumbers the elements long before a list position has LIST_FIELD_MAX bytes. */
enum { LIST_FIELD_MIN = 1 + sizeof(uint64_t), LIST_FIELD_MAX = 1024 };

struct checker {
    struct mirror_effects *m;
    const struct view *view;
    bool in_run;
    struct bytes run_key;
    /* A sum of hashes over the members that the run's batch effects have changed. The two
     * indexes count with opposite signs, so the sum is 0 when they agree. */
    uint64_t balance, seed;
    /* The collection of the current effect, which is empty if the key is absent. */
    enum item_type type;
    struct collection c;
    struct tree_pages pages;
};

static struct bytes find_page(void *ctx, uint64_t number)
{
    const struct checker *k = ctx;

    return k->view->page(k->view->ctx, k->c.id, number);
}

static void open_collection(struct checker *k, const struct item *item)
{
    k->type = item->type;
    collection_open(&k->c, item->value, &k->pages, scratch_mem(k->m->call));
}

/* ---- single elements ---- */

static bool is_part(struct bytes field, enum part part)
{
    return field.at[0] == part;
}

static bool has_field_of_ttl(const struct checker *k, struct bytes ttl_key)
{
    struct buf field = scratch_new(k->m->call);
    struct element element;

    buf_put(&field, ttl_key.at, ttl_key.len);
    field.at[0] = PART_FIELDS;
    const bool found = tree_find(&k->c.tree, buf_bytes(&field), &element);
    buf_free(&field);
    return found;
}

static bool is_valid_score(const uint8_t *score)
{
    uint8_t canonical[SCORE_BYTES];

    score_store(canonical, score_load(score));
    return !isnan(score_load(score)) && memcmp(canonical, score, SCORE_BYTES) == 0;
}

static bool fits_stream(const struct effect *e)
{
    struct stream_fields fields;

    if (!part_is_of_stream(e->field.at[0])) return false;
    if (e->kind != EFFECT_PUT) return true;
    if (is_part(e->field, PART_PENDING))
        return stream_pending_decode(e->value).consumer.len <= STREAM_NAME_MAX;
    if (!is_part(e->field, PART_ENTRIES)) return true;
    stream_fields_open(&fields, BYTES_OF(""), e->value);
    return fields.n > 0;
}

/* Checks a PUT or REMOVE of one element. effect_decode() has checked the element's format,
 * but does not know the type of the stored collection. */
static bool fits_element(const struct checker *k, const struct effect *e)
{
    const bool puts = e->kind == EFFECT_PUT;
    const bool is_named = is_part(e->field, PART_FIELDS) && e->field.len <= PART_NAME_AT + NAME_MAX;

    switch ((int)k->type) {
    case ITEM_HASH:
        if (is_part(e->field, PART_TIMES)) return !puts || has_field_of_ttl(k, e->field);
        return is_named;
    case ITEM_SET: return is_named;
    case ITEM_ZSET: return is_named && (!puts || is_valid_score(e->value.at));
    case ITEM_LIST:
        return is_part(e->field, PART_LIST) && e->field.len >= LIST_FIELD_MIN &&
               e->field.len <= LIST_FIELD_MAX;
    case ITEM_STREAM: return fits_stream(e);
    default: return puts;
    }
}

/* Checks the removal of a range, which must stay inside one part of the tree. */
static bool fits_cut(const struct checker *k, const struct effect *e)
{
    static const uint8_t parts[ITEM_TYPE_END] = {[ITEM_HASH] = PART_DUE,
                                                 [ITEM_SET] = PART_FIELDS,
                                                 [ITEM_ZSET] = PART_SCORES,
                                                 [ITEM_LIST] = PART_LIST,
                                                 [ITEM_STREAM] = PART_ENTRIES};
    const uint8_t part = parts[k->type], end = (uint8_t)(part + 1);

    return e->field.at[0] == part && bytes_compare(e->field, e->value) < 0 &&
           bytes_compare(e->value, (struct bytes){&end, 1}) <= 0;
}

/* ---- batch effects ---- */

static const uint8_t *score_of(struct bytes key, struct bytes value)
{
    return is_part(key, PART_SCORES) ? key.at + 1 : value.at;
}

/* Returns the amount by which an added element of a sorted set changes the balance. */
static uint64_t weight_of(const struct checker *k, struct bytes key, struct bytes value)
{
    const uint64_t score = hash64_seed((struct bytes){score_of(key, value), SCORE_BYTES}, k->seed);
    const uint64_t hash = hash64_seed(part_member(key), score);

    return is_part(key, PART_SCORES) ? hash : 0 - hash;
}

/* The balance proves that the indexes agree only if no element replaces another one. */
static bool fits_members(struct checker *k, const struct effect *batch)
{
    struct cursor in = cursor_of(batch->value);
    struct bytes previous = BYTES_OF("");
    struct effect one = {0};
    struct element old;

    if (k->c.tree.count > 0 && !k->c.both) return false;
    for (; batch_next(batch, &in, &one); previous = one.field) {
        if (!is_part(one.field, PART_SCORES) && !is_part(one.field, PART_FIELDS)) return false;
        if (bytes_compare(previous, one.field) >= 0 || part_member(one.field).len > NAME_MAX ||
            !is_valid_score(score_of(one.field, one.value)) ||
            tree_find(&k->c.tree, one.field, &old))
            return false;
        k->balance += weight_of(k, one.field, one.value);
    }
    return true;
}

static bool fits_batch(struct checker *k, const struct effect *batch)
{
    struct cursor in = cursor_of(batch->value);
    struct effect one = {0};

    if (k->type == ITEM_ZSET) return fits_members(k, batch);
    while (batch_next(batch, &in, &one))
        if (!fits_element(k, &one)) return false;
    return true;
}

/* A sorted set without the index by name is always consistent. */
static bool has_two_indexes(const struct checker *k)
{
    return k->type == ITEM_ZSET && k->c.both;
}

static bool fits_marks(struct checker *k, const struct effect *e)
{
    const uint64_t first = load_u64be(e->field.at + 1);
    struct tree_walk w;
    struct element element;

    if (first > INT64_MAX || e->value.len == 0) return false;
    if (!has_two_indexes(k)) return true;
    tree_seek_rank(&w, &k->c.tree, first);
    for (uint64_t bit = 0; bit / 8 < e->value.len && tree_next(&w, &element); bit++)
        if ((e->value.at[bit / 8] >> bit % 8 & 1) != 0)
            k->balance -= weight_of(k, element.key, element.value);
    tree_walk_end(&w);
    return true;
}

static bool fits_names(struct checker *k, const struct effect *e)
{
    struct bytes previous = BYTES_OF(""), key;
    struct element element;

    for (struct cursor in = cursor_of(e->value); get_blob(&in, &key); previous = key) {
        if (bytes_compare(previous, key) >= 0) return false;
        if (has_two_indexes(k) && tree_find(&k->c.tree, key, &element))
            k->balance -= weight_of(k, key, element.value);
    }
    return true;
}

static bool fits_range(struct checker *k, const struct effect *e)
{
    const struct effect cut = {.field = {e->field.at + 1, e->field.len - 1}, .value = e->value};
    struct tree_walk w;
    struct element element;

    if (!fits_cut(k, &cut)) return false;
    if (!has_two_indexes(k)) return true;
    tree_seek(&w, &k->c.tree, cut.field);
    while (tree_next(&w, &element) && bytes_compare(element.key, cut.value) < 0)
        k->balance -= weight_of(k, element.key, element.value);
    tree_walk_end(&w);
    return true;
}

static bool fits_removal(struct checker *k, const struct effect *e)
{
    if (k->type != ITEM_LIST && k->type != ITEM_SET && k->type != ITEM_ZSET) return false;
    switch (e->field.at[0]) {
    case PART_MARKS: return fits_marks(k, e);
    case PART_NAMED: return fits_names(k, e);
    case PART_RANGE: return fits_range(k, e);
    default: return false;
    }
}

/* ---- collections ---- */

static bool fits_collection(struct checker *k, const struct effect *e)
{
    if (batch_is(e)) return e->kind == EFFECT_PUT ? fits_batch(k, e) : fits_removal(k, e);
    if (k->balance != 0) return false;
    return e->kind == EFFECT_CUT ? fits_cut(k, e) : fits_element(k, e);
}

static enum error_code emit_element(struct checker *k, const struct effect *e)
{
    const bool creates = (e->flags & EFFECT_CREATED) != 0;
    struct item item;

    if (e->kind == EFFECT_ADD) return ERROR_EFFECTS_INVALID;
    if (k->view->find(k->view->ctx, e->key, &item) == creates) return ERROR_EFFECTS_CONFLICT;
    if (creates) item = (struct item){.type = e->type};
    if (!item_has_fields(item.type) || (e->kind == EFFECT_PUT && e->type != item.type))
        return ERROR_EFFECTS_CONFLICT;
    open_collection(k, &item);
    const bool fits = fits_collection(k, e);
    collection_close(&k->c);
    if (!fits) return ERROR_EFFECTS_INVALID;
    k->view->emit(k->view->ctx, e);
    k->in_run = true;
    k->run_key = e->key;
    return ERROR_NONE;
}

/* Returns whether the run has left a collection that commands can use. */
static bool end_run(struct checker *k)
{
    struct item item;

    if (!k->in_run) return true;
    k->in_run = false;
    if (k->balance != 0 || !k->view->find(k->view->ctx, k->run_key, &item)) return false;
    open_collection(k, &item);
    const bool is_usable = item.type == ITEM_STREAM || k->c.tree.count > 0;
    collection_close(&k->c);
    return is_usable;
}

/* ---- whole keys ---- */

static enum error_code emit_whole_key(struct checker *k, struct effect e)
{
    const struct view *view = k->view;
    struct item item;
    const bool found = view->find(view->ctx, e.key, &item);
    const bool is_collection = found && item_has_fields(item.type);

    switch ((int)e.kind) {
    case EFFECT_PUT:
    case EFFECT_ADD:
        if (e.type != ITEM_STRING) return ERROR_EFFECTS_INVALID;
        if (is_collection) eval_key_clear(k->m->call, e.key, item.type);
        e.flags = found && !is_collection ? 0 : EFFECT_CREATED;
        break;
    case EFFECT_CLEAR:
        if (!found) return ERROR_NONE;
        e.flags = (uint8_t)((e.flags & (EFFECT_EXPIRED | EFFECT_EVICTED)) |
                            (is_collection ? EFFECT_ELEMENTS : 0));
        break;
    case EFFECT_DEADLINE:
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

static enum error_code emit_effect(struct checker *k, const struct effect *e)
{
    const struct view *view = k->view;
    const bool is_same_key = k->in_run && e->kind != EFFECT_WIPE && bytes_equal(k->run_key, e->key);

    if ((e->flags & (EFFECT_SYSTEM | EFFECT_ENDED)) != 0 || e->meta.len > 0 ||
        e->kind == EFFECT_IMPORT)
        return ERROR_EFFECTS_INVALID;
    if (!(is_same_key && e->field.len > 0) && !end_run(k)) return ERROR_EFFECTS_INVALID;
    const enum error_code refusal = is_same_key && e->kind != EFFECT_RENAME
                                        ? ERROR_NONE
                                        : k->m->key_refusal(view->ctx, e);
    if (refusal != ERROR_NONE) return refusal;
    if (e->field.len > 0) return emit_element(k, e);
    if (e->kind != EFFECT_WIPE) return emit_whole_key(k, *e);
    view->emit(view->ctx, e);
    k->m->has_wiped = true;
    return ERROR_NONE;
}

/* Emits the conflicting effect `e` with the result that a follower's store would give. */
static enum error_code resolve_conflict(struct checker *k, struct effect e)
{
    const struct view *view = k->view;
    struct item item;

    if (!end_run(k)) return ERROR_EFFECTS_INVALID;
    k->m->n_conflicts++;
    const bool found = view->find(view->ctx, e.key, &item);
    if (e.kind == EFFECT_PUT) {
        const bool merges = found && item.type == e.type && e.type != ITEM_ZSET;
        if (found && !merges) eval_key_clear(k->m->call, e.key, item.type);
        e.flags = merges ? 0 : e.flags | EFFECT_CREATED;
    } else if (e.kind == EFFECT_RENAME && found) {
        if (view->find(view->ctx, e.value, &item)) eval_key_clear(k->m->call, e.value, item.type);
    } else {
        return ERROR_NONE;
    }
    return effect_is_sound(&e) ? emit_effect(k, &e) : ERROR_EFFECTS_INVALID;
}

enum error_code mirror_effects_emit(struct mirror_effects *m, struct bytes effects)
{
    struct checker k = {.m = m, .view = m->call->view, .seed = prng_next(m->call->prng)};
    struct cursor in = cursor_of(effects);
    enum effect_result got;
    struct effect e;

    k.pages = (struct tree_pages){.find = find_page, .ctx = &k};
    while ((got = effect_decode(&in, &e)) == EFFECT_OK) {
        enum error_code refusal = emit_effect(&k, &e);
        if (refusal == ERROR_EFFECTS_CONFLICT && m->resolves_conflicts)
            refusal = resolve_conflict(&k, e);
        if (refusal != ERROR_NONE) return refusal;
    }
    return got == EFFECT_END && end_run(&k) ? ERROR_NONE : ERROR_EFFECTS_INVALID;
}

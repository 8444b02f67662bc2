/* SPDX-License-Identifier: Apache-2.0 */
/* Reads and updates the TTLs of hash fields. field_ttl.h describes how they are
 * stored. */
#include "data/collection/field_ttl.h"

#include "base/check.h"
#include "base/text.h"
#include "data/collection/elements.h"
#include "data/collection/hash_order.h"

static const uint8_t expiry_part[] = {PART_EXPIRY};
#define EXPIRY_INDEX_BEGIN ((struct bytes){expiry_part, sizeof expiry_part})

enum error_code field_ttl_parse(struct bytes text, int64_t unit_ms, int64_t from_ms,
                                int64_t *expiry_ms)
{
    int64_t n;

    if (!parse_i64(text, &n)) return ERROR_NOT_INT;
    if (n < 0) return ERROR_EXPIRE_BELOW;
    if (n > (FIELD_TTL_MS_MAX - from_ms) / unit_ms) return ERROR_EXPIRE_TIME;
    *expiry_ms = from_ms + n * unit_ms;
    return ERROR_NONE;
}

/* ---- Tree keys ---- */

void field_ttl_append_key(struct buf *out, struct bytes field)
{
    buf_put_u8(out, PART_TTLS);
    buf_put(out, field.at + 1, field.len - 1);
}

static struct bytes expiry_key_prefix(uint8_t scratch[FIELD_TTL_PREFIX_BYTES], int64_t ms)
{
    scratch[0] = PART_EXPIRY;
    store_u64be(scratch + 1, (uint64_t)ms);
    return (struct bytes){scratch, FIELD_TTL_PREFIX_BYTES};
}

static struct bytes expiry_index_key(struct buf *scratch, struct bytes field, int64_t ms)
{
    scratch->len = 0;
    expiry_key_prefix(buf_extend(scratch, FIELD_TTL_PREFIX_BYTES), ms);
    buf_put(scratch, field.at + 1, field.len - 1);
    return buf_bytes(scratch);
}

/* ---- Reading ---- */

int64_t field_ttl_expiry_ms(const struct collection *c, struct bytes field)
{
    struct buf key = buf_new(c->tree.root_copy.mem);
    struct tree_element e;

    if (c->ttls.count == 0) return 0;
    field_ttl_append_key(&key, field);
    const bool found = tree_find(&c->tree, buf_bytes(&key), &e);
    buf_free(&key);
    return found ? (int64_t)load_u64be(e.value.at) : 0;
}

uint64_t field_ttl_count_expired(const struct collection *c, struct wall_time now)
{
    uint8_t scratch[FIELD_TTL_PREFIX_BYTES];

    if (c->ttls.count == 0 || now.ms <= c->ttls.first_expiry_ms) return 0;
    return tree_rank(&c->tree, expiry_key_prefix(scratch, now.ms)) -
           (c->tree.count - c->ttls.count);
}

static int64_t earlier_expiry_ms(int64_t ms, int64_t or_none_ms)
{
    return or_none_ms != 0 && or_none_ms < ms ? or_none_ms : ms;
}

int64_t hash_first_expiry_ms(struct bytes value, int64_t expires_at_ms)
{
    struct field_ttl_summary t;

    return collection_read_ttl_summary(value, &t)
               ? earlier_expiry_ms(t.first_expiry_ms, expires_at_ms)
               : expires_at_ms;
}

int64_t hash_final_expiry_ms(struct bytes value, int64_t expires_at_ms)
{
    struct field_ttl_summary t;

    return collection_read_ttl_summary(value, &t) && t.last_expiry_ms != 0
               ? earlier_expiry_ms(t.last_expiry_ms, expires_at_ms)
               : expires_at_ms;
}

/* ---- Effects ---- */

/* Visits the fields that one range removal deletes, in the index by expiry time. */
struct expired_walk {
    struct tree_iter iter;
    struct bytes to; /* The end of the range. */
    uint64_t n, name_bytes;
};

enum { EXPIRY_NAME_OFFSET = FIELD_TTL_BYTES + PART_NAME_OFFSET };

static void expired_walk_begin(struct expired_walk *w, const struct collection *c, struct bytes to)
{
    w->to = to;
    w->n = w->name_bytes = 0;
    tree_seek(&w->iter, &c->tree, EXPIRY_INDEX_BEGIN);
}

/* Gets the tree key of the next field. Returns false, and frees the walk, if there is none. */
static bool expired_walk_next(struct expired_walk *w, struct bytes *key)
{
    struct tree_element e;

    if (w->n < FIELD_TTL_CUT_MAX && tree_next(&w->iter, &e) && bytes_compare(e.key, w->to) < 0) {
        *key = e.key;
        w->name_bytes += e.key.len - EXPIRY_NAME_OFFSET;
        if (w->n == 0 || w->name_bytes <= FIELD_TTL_CUT_BYTES_MAX) {
            w->n++;
            return true;
        }
    }
    tree_iter_close(&w->iter);
    return false;
}

/* Appends the names of the fields that delete_expired_fields() will delete for the bound `to`. */
static void append_expired_names(const struct view *view, struct bytes key, struct bytes to,
                                 struct buf *out)
{
    struct collection_reader source;
    struct expired_walk w;
    struct bytes found;
    struct item hash;

    if (!view->find(view->ctx, key, &hash)) return;
    collection_reader_open(&source, view, &hash, out->mem);
    for (expired_walk_begin(&w, &source.c, to); expired_walk_next(&w, &found);)
        buf_put_blob(out,
                     (struct bytes){found.at + EXPIRY_NAME_OFFSET, found.len - EXPIRY_NAME_OFFSET});
    collection_close(&source.c);
}

void field_ttl_emit_removal(const struct view *view, struct bytes key, struct wall_time now)
{
    uint8_t scratch[FIELD_TTL_PREFIX_BYTES];
    struct buf named = buf_new(view->scratch);
    struct bytes value = expiry_key_prefix(scratch, now.ms);

    if (view->allows_batches) {
        buf_put(&named, value.at, value.len);
        append_expired_names(view, key, value, &named);
        value = buf_bytes(&named);
    }
    view->emit(view->ctx, &(struct effect){.kind = EFFECT_REMOVE_RANGE,
                                           .key = key,
                                           .is_field_expiry = true,
                                           .field = EXPIRY_INDEX_BEGIN,
                                           .value = value});
    buf_free(&named);
}

struct cursor field_ttl_removed_names(const struct effect *cut)
{
    return cursor_of((struct bytes){cut->value.at + FIELD_TTL_PREFIX_BYTES,
                                    cut->value.len - FIELD_TTL_PREFIX_BYTES});
}

static bool is_valid_expiry_cut(const struct effect *e)
{
    struct bytes name;

    if (!bytes_equal(e->field, EXPIRY_INDEX_BEGIN) || e->value.len < FIELD_TTL_PREFIX_BYTES)
        return false;
    for (struct cursor in = field_ttl_removed_names(e); cursor_remaining(&in) > 0;)
        if (!get_blob(&in, &name)) return false;
    return true;
}

bool field_ttl_effect_is_valid(const struct effect *e)
{
    if (e->kind == EFFECT_REMOVE_RANGE) return is_valid_expiry_cut(e);
    if (e->field.at[0] != PART_TTLS || e->field.len < PART_NAME_OFFSET) return false;
    if (e->kind == EFFECT_REMOVE) return true;
    return e->kind == EFFECT_PUT && e->type == ITEM_HASH && e->flags == 0 &&
           e->value.len == FIELD_TTL_BYTES && load_u64be(e->value.at) > 0 &&
           load_u64be(e->value.at) <= FIELD_TTL_MS_MAX;
}

/* Sets a hash field's expiry time in both TTL indexes: by field name (TTLS) and by expiry time
 * (EXPIRY). If `ms` is 0, removes the TTL. */
static void set_field_expiry(struct collection *c, struct bytes field, int64_t ms)
{
    const int64_t old_ms = field_ttl_expiry_ms(c, field);
    struct buf key = buf_new(c->tree.root_copy.mem);
    uint8_t value[FIELD_TTL_BYTES];

    if (ms == old_ms) return;
    field_ttl_append_key(&key, field);
    if (ms != 0) {
        store_u64be(value, (uint64_t)ms);
        tree_put(&c->tree, buf_bytes(&key), (struct bytes){value, sizeof value});
        tree_put(&c->tree, expiry_index_key(&key, field, ms), (struct bytes){NULL, 0});
        c->ttls.count++;
    } else {
        tree_remove(&c->tree, buf_bytes(&key));
    }
    if (old_ms != 0) {
        tree_remove(&c->tree, expiry_index_key(&key, field, old_ms));
        c->ttls.count--;
    }
    buf_free(&key);
}

static void delete_expired_fields(struct collection *c, struct bytes to)
{
    struct buf all = buf_new(c->tree.root_copy.mem), key = buf_new(c->tree.root_copy.mem);
    struct expired_walk w;
    struct bytes expiry_key;

    for (expired_walk_begin(&w, c, to); expired_walk_next(&w, &expiry_key);)
        buf_put_blob(&all, expiry_key);
    if (w.n > 0) c->ttls.count -= tree_remove_range(&c->tree, EXPIRY_INDEX_BEGIN, to, w.n);
    for (struct cursor in = cursor_of(buf_bytes(&all)); get_blob(&in, &expiry_key); key.len = 0) {
        field_ttl_append_key(&key, (struct bytes){expiry_key.at + FIELD_TTL_BYTES,
                                                  expiry_key.len - FIELD_TTL_BYTES});
        tree_remove(&c->tree, buf_bytes(&key));
        key.at[0] = PART_FIELDS;
        hash_order_remove(c, buf_bytes(&key));
    }
    buf_free(&all);
    buf_free(&key);
}

/* Returns the expiry time of the tree element at index `rank`, which must belong to the index of
 * fields by expiry time (EXPIRY). */
static int64_t expiry_at_rank(const struct collection *c, uint64_t rank)
{
    struct tree_iter w;
    struct tree_element e;

    tree_seek_rank(&w, &c->tree, rank);
    check(tree_next(&w, &e) && e.key.at[0] == PART_EXPIRY);
    const int64_t ms = (int64_t)load_u64be(e.key.at + 1);
    tree_iter_close(&w);
    return ms;
}

void field_ttl_apply(struct collection *c, const struct effect *e)
{
    const bool puts = e->kind == EFFECT_PUT;
    struct field_ttl_summary *t = &c->ttls;

    if (e->kind == EFFECT_REMOVE_RANGE) {
        /* Ignore a range outside the index by expiry time. Such an effect is invalid for a hash,
         * and its value may be too short to read here. */
        if (e->field.at[0] == PART_EXPIRY)
            delete_expired_fields(c, (struct bytes){e->value.at, FIELD_TTL_PREFIX_BYTES});
    } else if (e->field.at[0] == PART_TTLS) {
        set_field_expiry(c, e->field, puts ? (int64_t)load_u64be(e->value.at) : 0);
    } else {
        set_field_expiry(c, e->field, 0);
        if (puts)
            hash_order_put(c, e);
        else
            hash_order_remove(c, e->field);
    }
    t->first_expiry_ms = t->last_expiry_ms = 0;
    if (t->count == 0) return;
    t->first_expiry_ms = expiry_at_rank(c, c->tree.count - t->count);
    if (t->count == collection_count(c, ITEM_HASH))
        t->last_expiry_ms = expiry_at_rank(c, c->tree.count - 1);
}

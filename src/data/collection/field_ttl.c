/* SPDX-License-Identifier: Apache-2.0 */
/* Reads and updates the TTLs of hash fields. field_ttl.h describes how they are
 * stored. */
#include "data/collection/field_ttl.h"

#include "base/check.h"
#include "base/text.h"
#include "data/collection/hash_order.h"

static const uint8_t due_part[] = {PART_DUE};
#define DUE_BEGIN ((struct bytes){due_part, sizeof due_part})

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

void field_ttl_put_key(struct buf *out, struct bytes field)
{
    buf_put_u8(out, PART_TIMES);
    buf_put(out, field.at + 1, field.len - 1);
}

static struct bytes due_bound(uint8_t room[FIELD_TTL_BOUND_BYTES], int64_t ms)
{
    room[0] = PART_DUE;
    store_u64be(room + 1, (uint64_t)ms);
    return (struct bytes){room, FIELD_TTL_BOUND_BYTES};
}

static struct bytes due_key(struct buf *room, struct bytes field, int64_t ms)
{
    room->len = 0;
    due_bound(buf_extend(room, FIELD_TTL_BOUND_BYTES), ms);
    buf_put(room, field.at + 1, field.len - 1);
    return buf_bytes(room);
}

/* ---- Reading ---- */

int64_t field_ttl_deadline_ms(const struct collection *c, struct bytes field)
{
    struct buf key = buf_new(c->tree.own.mem);
    struct element e;

    if (c->timed.count == 0) return 0;
    field_ttl_put_key(&key, field);
    const bool found = tree_find(&c->tree, buf_bytes(&key), &e);
    buf_free(&key);
    return found ? (int64_t)load_u64be(e.value.at) : 0;
}

uint64_t field_ttl_count_past(const struct collection *c, struct wall now)
{
    uint8_t room[FIELD_TTL_BOUND_BYTES];

    if (c->timed.count == 0 || now.ms <= c->timed.first_ms) return 0;
    return tree_rank(&c->tree, due_bound(room, now.ms)) - (c->tree.count - c->timed.count);
}

static int64_t earlier(int64_t ms, int64_t or_none_ms)
{
    return or_none_ms != 0 && or_none_ms < ms ? or_none_ms : ms;
}

int64_t field_ttl_due_ms(struct bytes value, int64_t deadline_ms)
{
    struct timed t;

    return collection_timed(value, &t) ? earlier(t.first_ms, deadline_ms) : deadline_ms;
}

int64_t field_ttl_end_ms(struct bytes value, int64_t deadline_ms)
{
    struct timed t;

    return collection_timed(value, &t) && t.end_ms != 0 ? earlier(t.end_ms, deadline_ms)
                                                        : deadline_ms;
}

/* ---- Effects ---- */

struct page_source {
    const struct view *view;
    struct collection c;
};

static struct bytes find_page(void *ctx, uint64_t number)
{
    const struct page_source *source = ctx;

    return source->view->page(source->view->ctx, source->c.id, number);
}

/* Appends the names of the fields that cut_due() will delete for the bound `to`. */
static void put_due_names(const struct view *view, struct bytes key, struct bytes to,
                          struct buf *out)
{
    enum { NAME_AT = FIELD_TTL_BYTES + PART_NAME_AT };
    struct page_source source = {.view = view};
    const struct tree_pages pages = {.find = find_page, .ctx = &source};
    struct tree_walk w;
    struct element e;
    struct item hash;

    if (!view->find(view->ctx, key, &hash)) return;
    collection_open(&source.c, hash.value, &pages, out->mem);
    tree_seek(&w, &source.c.tree, DUE_BEGIN);
    for (uint32_t n = 0; n < FIELD_TTL_CUT_MAX && tree_next(&w, &e) && bytes_compare(e.key, to) < 0;
         n++)
        buf_put_blob(out, (struct bytes){e.key.at + NAME_AT, e.key.len - NAME_AT});
    tree_walk_end(&w);
    collection_close(&source.c);
}

void field_ttl_emit_cut(const struct view *view, struct bytes key, struct wall now)
{
    uint8_t room[FIELD_TTL_BOUND_BYTES];
    struct buf named = buf_new(view->scratch);
    struct bytes value = due_bound(room, now.ms);

    if (view->batches) {
        buf_put(&named, value.at, value.len);
        put_due_names(view, key, value, &named);
        value = buf_bytes(&named);
    }
    view->emit(
        view->ctx,
        &(struct effect){
            .kind = EFFECT_CUT, .key = key, .by_fields = true, .field = DUE_BEGIN, .value = value});
    buf_free(&named);
}

struct cursor field_ttl_cut_names(const struct effect *cut)
{
    return cursor_of((struct bytes){cut->value.at + FIELD_TTL_BOUND_BYTES,
                                    cut->value.len - FIELD_TTL_BOUND_BYTES});
}

static bool takes_cut(const struct effect *e)
{
    struct bytes name;

    if (!bytes_equal(e->field, DUE_BEGIN) || e->value.len < FIELD_TTL_BOUND_BYTES) return false;
    for (struct cursor in = field_ttl_cut_names(e); cursor_left(&in) > 0;)
        if (!get_blob(&in, &name) || name.len > KEY_MAX) return false;
    return true;
}

bool field_ttl_takes(const struct effect *e)
{
    if (e->kind == EFFECT_CUT) return takes_cut(e);
    if (e->field.at[0] != PART_TIMES || e->field.len < PART_NAME_AT) return false;
    if (e->kind == EFFECT_REMOVE) return true;
    return e->kind == EFFECT_PUT && e->type == ITEM_HASH && e->flags == 0 &&
           e->value.len == FIELD_TTL_BYTES && load_u64be(e->value.at) > 0 &&
           load_u64be(e->value.at) <= FIELD_TTL_MS_MAX;
}

/* Sets a hash field's expiry time in both TTL indexes: by field name (TIMES) and by
 * expiry time (DUE). If `ms` is 0, removes the TTL. */
static void set_deadline(struct collection *c, struct bytes field, int64_t ms)
{
    const int64_t was_ms = field_ttl_deadline_ms(c, field);
    struct buf key = buf_new(c->tree.own.mem);
    uint8_t value[FIELD_TTL_BYTES];

    if (ms == was_ms) return;
    field_ttl_put_key(&key, field);
    if (ms != 0) {
        store_u64be(value, (uint64_t)ms);
        tree_put(&c->tree, buf_bytes(&key), (struct bytes){value, sizeof value});
        tree_put(&c->tree, due_key(&key, field, ms), (struct bytes){NULL, 0});
        c->timed.count++;
    } else {
        tree_remove(&c->tree, buf_bytes(&key));
    }
    if (was_ms != 0) {
        tree_remove(&c->tree, due_key(&key, field, was_ms));
        c->timed.count--;
    }
    buf_free(&key);
}

static void cut_due(struct collection *c, struct bytes to)
{
    struct buf all = buf_new(c->tree.own.mem), key = buf_new(c->tree.own.mem);
    struct tree_walk w;
    struct element e;
    struct bytes due;
    uint32_t n = 0;

    tree_seek(&w, &c->tree, DUE_BEGIN);
    for (; n < FIELD_TTL_CUT_MAX && tree_next(&w, &e) && bytes_compare(e.key, to) < 0; n++)
        buf_put_blob(&all, e.key);
    tree_walk_end(&w);
    if (n > 0) c->timed.count -= tree_cut(&c->tree, DUE_BEGIN, to, n);
    for (struct cursor in = cursor_of(buf_bytes(&all)); get_blob(&in, &due); key.len = 0) {
        field_ttl_put_key(&key,
                          (struct bytes){due.at + FIELD_TTL_BYTES, due.len - FIELD_TTL_BYTES});
        tree_remove(&c->tree, buf_bytes(&key));
        key.at[0] = PART_FIELDS;
        hash_order_remove(c, buf_bytes(&key));
    }
    buf_free(&all);
    buf_free(&key);
}

/* Returns the expiry time of the tree element at index `rank`, which must belong to the
 * index of fields by expiry time (DUE). */
static int64_t deadline_at(const struct collection *c, uint64_t rank)
{
    struct tree_walk w;
    struct element e;

    tree_seek_rank(&w, &c->tree, rank);
    check(tree_next(&w, &e) && e.key.at[0] == PART_DUE);
    const int64_t ms = (int64_t)load_u64be(e.key.at + 1);
    tree_walk_end(&w);
    return ms;
}

void field_ttl_apply(struct collection *c, const struct effect *e)
{
    const bool puts = e->kind == EFFECT_PUT;
    struct timed *t = &c->timed;

    if (e->kind == EFFECT_CUT) {
        /* A CUT of another part is invalid for a hash, and may have a shorter value. */
        if (e->field.at[0] == PART_DUE)
            cut_due(c, (struct bytes){e->value.at, FIELD_TTL_BOUND_BYTES});
    } else if (e->field.at[0] == PART_TIMES) {
        set_deadline(c, e->field, puts ? (int64_t)load_u64be(e->value.at) : 0);
    } else {
        set_deadline(c, e->field, 0);
        if (puts)
            hash_order_put(c, e);
        else
            hash_order_remove(c, e->field);
    }
    t->first_ms = t->end_ms = 0;
    if (t->count == 0) return;
    t->first_ms = deadline_at(c, c->tree.count - t->count);
    if (t->count == collection_count(c, ITEM_HASH)) t->end_ms = deadline_at(c, c->tree.count - 1);
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Encodes and decodes the records and tree keys of collections, and applies effects to
 * them. collection.h describes the layout. */
#include "data/collection/collection.h"

#include <math.h>

#include "base/check.h"
#include "base/hash.h"
#include "data/collection/batch.h"
#include "data/collection/field_ttl.h"
#include "data/type.h"

enum { FORM_NAME_INDEX = 1, FORM_HEAD = 2, FORM_TTLS = 3, FORM_HEAD_AND_TTLS = 4 };
enum { FORM_FLAG_LONG_KEYS = 128 };

static inline bool form_has_head(uint8_t form)
{
    return form == FORM_HEAD || form == FORM_HEAD_AND_TTLS;
}

/* Decodes the fields that precede the tree in a collection's stored value, and returns
 * where the tree begins. Unlike decode_record_header(), this function skips validation for speed,
 * because each command opens a collection at least twice. */
static inline const uint8_t *decode_header_unchecked(const uint8_t *at, struct collection *c,
                                                     bool *has_long_keys)
{
    c->id.entry = load_varint(&at);
    c->id.nth = (uint32_t)load_varint(&at);
    *has_long_keys = (*at & FORM_FLAG_LONG_KEYS) != 0;
    const uint8_t form = *at++ % FORM_FLAG_LONG_KEYS;
    c->has_name_index = form == FORM_NAME_INDEX;
    c->head = (struct bytes){NULL, 0};
    c->ttls = (struct field_ttl_summary){0};
    if (form_has_head(form)) {
        c->head.len = (size_t)load_varint(&at);
        c->head.at = at;
        at += c->head.len;
    }
    if (form >= FORM_TTLS) {
        c->ttls.count = load_varint(&at);
        c->ttls.first_expiry_ms = (int64_t)load_varint(&at);
        c->ttls.last_expiry_ms = (int64_t)load_varint(&at);
    }
    return at;
}

void collection_open(struct collection *c, struct bytes value, const struct tree_pages *pages,
                     struct mem *mem)
{
    static const uint8_t no_head[] = {0, 0, 0};
    bool has_long_keys;

    if (value.len == 0) value = (struct bytes){no_head, sizeof no_head};
    const uint8_t *at = decode_header_unchecked(value.at, c, &has_long_keys);
    const uint8_t *end = value.at + value.len;
    check(at <= end);
    c->head_storage = buf_new(mem);
    tree_open(&c->tree, (struct bytes){at, (size_t)(end - at)}, pages, mem);
    c->tree.has_long_keys = has_long_keys;
}

static bool get_form(struct cursor *in, uint8_t *form)
{
    if (!get_u8(in, form)) return false;
    *form %= FORM_FLAG_LONG_KEYS;
    return true;
}

static bool decode_ttl_summary(struct cursor *in, struct field_ttl_summary *t)
{
    uint64_t count, first, end;

    if (!get_varint(in, &count) || !get_varint(in, &first) || !get_varint(in, &end)) return false;
    *t = (struct field_ttl_summary){count, (int64_t)first, (int64_t)end};
    return count > 0 && first > 0 && first <= FIELD_TTL_MS_MAX && end <= FIELD_TTL_MS_MAX;
}

static bool decode_record_header(struct cursor *in, struct collection *c)
{
    uint64_t nth;
    uint8_t form;

    if (!get_varint(in, &c->id.entry) || !get_varint(in, &nth) || !get_form(in, &form))
        return false;
    c->id.nth = (uint32_t)nth;
    if (form_has_head(form) && !get_blob(in, &c->head)) return false;
    if (form >= FORM_TTLS && !decode_ttl_summary(in, &c->ttls)) return false;
    return nth <= UINT32_MAX && form <= FORM_HEAD_AND_TTLS;
}

bool collection_read_id(struct bytes value, struct tree_id *id, bool *has_pages)
{
    struct cursor in = cursor_of(value);
    uint64_t count, last;
    struct collection c;

    if (!decode_record_header(&in, &c)) return false;
    *id = c.id;
    if (!get_varint(&in, &count) || !get_varint(&in, &last)) return false;
    *has_pages = last > 0;
    return true;
}

bool collection_read_ttl_summary(struct bytes value, struct field_ttl_summary *out)
{
    struct cursor in = cursor_of(value);
    struct bytes head;
    uint64_t entry, nth;
    uint8_t form;

    return get_varint(&in, &entry) && get_varint(&in, &nth) && get_form(&in, &form) &&
           form >= FORM_TTLS && (!form_has_head(form) || get_blob(&in, &head)) &&
           decode_ttl_summary(&in, out);
}

bool collection_is_valid(struct bytes value)
{
    struct cursor in = cursor_of(value);
    struct collection c;

    return decode_record_header(&in, &c) &&
           tree_is_valid((struct bytes){in.at, cursor_remaining(&in)});
}

void collection_encode_header(const struct collection *c, struct buf *out)
{
    enum { NUMBERS_MAX = 8 };
    const uint8_t flag = c->tree.has_long_keys ? FORM_FLAG_LONG_KEYS : 0;

    buf_reserve(out, NUMBERS_MAX * VARINT_MAX + c->head.len);
    uint8_t *at = out->at + out->len;
    at += store_varint(at, c->id.entry);
    at += store_varint(at, c->id.nth);
    if (c->ttls.count > 0)
        *at++ = flag | (c->head.len > 0 ? FORM_HEAD_AND_TTLS : FORM_TTLS);
    else
        *at++ = flag | (c->head.len > 0 ? FORM_HEAD : c->has_name_index);
    if (c->head.len > 0) {
        at += store_varint(at, c->head.len);
        memcpy(at, c->head.at, c->head.len);
        at += c->head.len;
    }
    if (c->ttls.count > 0) {
        at += store_varint(at, c->ttls.count);
        at += store_varint(at, (uint64_t)c->ttls.first_expiry_ms);
        at += store_varint(at, (uint64_t)c->ttls.last_expiry_ms);
    }
    out->len = (size_t)(at - out->at);
    tree_encode_counts(&c->tree, out);
}

void collection_close(struct collection *c)
{
    tree_close(&c->tree);
    buf_free(&c->head_storage);
}

uint64_t collection_count(const struct collection *c, enum item_type type)
{
    return type == ITEM_ZSET && c->has_name_index ? c->tree.count / 2
                                                  : c->tree.count - 2 * c->ttls.count;
}

bool collection_is_queue_page(struct bytes page)
{
    const struct page p = page_open(page);

    return p.level == 0 && p.prefix.len > 0 &&
           (p.prefix.at[0] == PART_LIST || p.prefix.at[0] == PART_ENTRIES);
}

/* ---- Tree keys ---- */

bool tree_key_resume_position(struct bytes key, struct bytes start, struct bytes *out)
{
    enum { CUT_KEY_BYTES = 64 };

    *out = (struct bytes){key.at, key.len <= KEY_MAX ? key.len : CUT_KEY_BYTES};
    return key.len <= KEY_MAX || bytes_compare(*out, start) > 0;
}

struct bytes tree_key_field_prefix(uint8_t *out, size_t len, struct bytes name)
{
    const size_t name_len = name.len < len - PART_NAME_OFFSET ? name.len : len - PART_NAME_OFFSET;

    out[0] = PART_FIELDS;
    store_u32be(out + 1, (uint32_t)(hash64(name) >> 32));
    if (name_len > 0) memcpy(out + PART_NAME_OFFSET, name.at, name_len);
    return (struct bytes){out, PART_NAME_OFFSET + name_len};
}

void tree_key_append_field(struct buf *out, struct bytes name)
{
    const size_t len = PART_NAME_OFFSET + name.len;

    (void)tree_key_field_prefix(buf_extend(out, len), len, name);
}

/* Inverting the sign bit, and for a negative number all other bits too, gives an integer with the
 * same order. */
void score_encode(uint8_t out[SCORE_BYTES], double score)
{
    uint64_t bits;

    if (score == 0) score = 0; /* Turn -0 into 0. */
    memcpy(&bits, &score, sizeof bits);
    store_u64be(out, (bits >> 63) != 0 ? ~bits : bits | UINT64_C(1) << 63);
}

double score_decode(const uint8_t *at)
{
    const uint64_t v = load_u64be(at), bits = (v >> 63) != 0 ? v & ~(UINT64_C(1) << 63) : ~v;
    double score;

    memcpy(&score, &bits, sizeof score);
    return score;
}

bool score_is_valid(const uint8_t *score)
{
    uint8_t canonical[SCORE_BYTES];

    score_encode(canonical, score_decode(score));
    return !isnan(score_decode(score)) && memcmp(canonical, score, SCORE_BYTES) == 0;
}

void tree_key_append_score(struct buf *out, double score)
{
    buf_put_u8(out, PART_SCORES);
    score_encode(buf_extend(out, SCORE_BYTES), score);
}

struct bytes tree_key_for_list_position(uint8_t out[LIST_KEY_BYTES], uint64_t number)
{
    out[0] = PART_LIST;
    store_u64be(out + 1, number);
    return (struct bytes){out, LIST_KEY_BYTES};
}

void tree_key_append_list_position(struct buf *out, uint64_t number)
{
    (void)tree_key_for_list_position(buf_extend(out, LIST_KEY_BYTES), number);
}

double tree_key_score(struct bytes key)
{
    return score_decode(key.at + 1);
}

struct bytes tree_key_member(struct bytes key)
{
    const size_t at = key.at[0] == PART_SCORES ? 1 + SCORE_BYTES : PART_NAME_OFFSET;

    check(key.len >= at);
    return (struct bytes){key.at + at, key.len - at};
}

static bool is_valid_field_key(struct bytes key)
{
    if (key.len < PART_NAME_OFFSET || key.at[0] != PART_FIELDS) return false;
    const struct bytes name = {key.at + PART_NAME_OFFSET, key.len - PART_NAME_OFFSET};
    return load_u32be(key.at + 1) == (uint32_t)(hash64(name) >> 32);
}

bool collection_effect_is_valid(const struct effect *e)
{
    return UNLIKELY(effect_is_batch(e)) ? batch_effect_is_valid(e)
                                        : collection_element_effect_is_valid(e);
}

bool collection_element_effect_is_valid(const struct effect *e)
{
    return item_is_tree_type(e->type) ? data_type_of(e->type)->tree.is_valid_effect(e)
                                      : collection_plain_effect_is_valid(e);
}

bool collection_plain_effect_is_valid(const struct effect *e)
{
    const bool is_typed = e->kind == EFFECT_PUT;

    if (is_typed && e->type == ITEM_ZSET && e->value.len != SCORE_BYTES) return false;
    if (is_typed && e->type == ITEM_SET && e->value.len != 0) return false;
    switch (e->field.at[0]) {
    case PART_FIELDS: return (!is_typed || e->type != ITEM_LIST) && is_valid_field_key(e->field);
    case PART_LIST: return !is_typed || e->type == ITEM_LIST;
    case PART_TTLS:
    case PART_EXPIRY: return field_ttl_effect_is_valid(e);
    case PART_SCORES: return e->kind == EFFECT_REMOVE_RANGE;
    default: break;
    }
    const enum item_type owner = item_type_of_part(e->field.at[0]);
    return type_has_flag(owner, TYPE_HAS_OWN_LAYOUT) &&
           data_type_of(owner)->tree.is_valid_effect(e);
}

static bool has_long_name(struct bytes key)
{
    const size_t name_at = key.at[0] == PART_SCORES ? 1 + SCORE_BYTES : PART_NAME_OFFSET;

    return key.len > name_at + SHORT_NAME_MAX;
}

bool collection_effect_has_long_name(const struct effect *e)
{
    struct batch_walk w;
    struct effect element = {0};
    struct bytes name;

    if (e->field.len == 0) return false;
    if (e->kind == EFFECT_PUT && effect_is_batch(e)) {
        for (struct cursor in = cursor_of(e->value); batch_next_put(e, &in, &element);)
            if (has_long_name(element.field)) return true;
        return false;
    }
    if (e->field.at[0] == PART_EXPIRY)
        for (struct cursor in = field_ttl_removed_names(e); get_blob(&in, &name);)
            if (name.len > SHORT_NAME_MAX) return true;
    for (batch_walk_begin(&w, e); batch_walk_next(&w, &element);)
        if (has_long_name(element.field)) return true;
    return false;
}

/* ---- Sorted sets ---- */

/* Looks up a sorted set member by `field`, its tree key in the index by name (FIELDS), and copies
 * the encoded score to `score`. Returns false if the member is not in the set. */
static bool find_encoded_score(const struct collection *c, struct bytes field,
                               uint8_t score[SCORE_BYTES])
{
    uint8_t start[1 + SCORE_BYTES];
    struct tree_element e;

    if (c->has_name_index) {
        if (!tree_find(&c->tree, field, &e)) return false;
        check(e.value.len == SCORE_BYTES);
        memcpy(score, e.value.at, SCORE_BYTES);
        return true;
    }
    if (!tree_find_by_key_end(&c->tree, start, sizeof start, tree_key_member(field))) return false;
    memcpy(score, start + 1, SCORE_BYTES);
    return true;
}

bool collection_find_score(const struct collection *c, struct bytes field, double *score)
{
    uint8_t encoded[SCORE_BYTES];

    if (!find_encoded_score(c, field, encoded)) return false;
    *score = score_decode(encoded);
    return true;
}

/* Returns a member's tree key in the index by score (SCORES), which is stored in `buffer`. */
static struct bytes make_score_key(struct tree_key_buffer *buffer, const uint8_t *score,
                                   struct bytes member)
{
    const size_t len = 1 + SCORE_BYTES + member.len;
    uint8_t *key = tree_key_buffer_reserve(buffer, len);

    key[0] = PART_SCORES;
    memcpy(key + 1, score, SCORE_BYTES);
    memcpy(key + 1 + SCORE_BYTES, member.at, member.len);
    return (struct bytes){key, len};
}

void collection_read_element_pages(const struct collection *c, struct bytes field,
                                   struct bytes value)
{
    struct tree_key_buffer key;
    uint8_t old[SCORE_BYTES];

    if (tree_is_single_page(&c->tree)) return;
    if (!c->has_name_index || field.len < PART_NAME_OFFSET || field.at[0] != PART_FIELDS) {
        (void)tree_rank(&c->tree, field);
        return;
    }
    key.large = buf_new(c->tree.root_copy.mem);
    if (find_encoded_score(c, field, old))
        (void)tree_rank(&c->tree, make_score_key(&key, old, tree_key_member(field)));
    if (value.len == SCORE_BYTES)
        (void)tree_rank(&c->tree, make_score_key(&key, value.at, tree_key_member(field)));
    buf_free(&key.large);
}

/* Builds a sorted set's index by name (FIELDS) when the set outgrows a single page. From
 * then on, members are found by hash instead of by linear search. */
static void build_name_index(struct collection *c)
{
    struct buf all = buf_new(c->tree.root_copy.mem), field = buf_new(c->tree.root_copy.mem);
    struct tree_iter w;
    struct tree_element e;
    struct bytes key;

    tree_seek(&w, &c->tree, (struct bytes){NULL, 0});
    while (tree_next(&w, &e))
        buf_put_blob(&all, e.key);
    tree_iter_close(&w);
    for (struct cursor in = cursor_of(buf_bytes(&all)); get_blob(&in, &key);) {
        field.len = 0;
        tree_key_append_field(&field, tree_key_member(key));
        tree_put(&c->tree, buf_bytes(&field), (struct bytes){key.at + 1, SCORE_BYTES});
    }
    c->has_name_index = true;
    buf_free(&all);
    buf_free(&field);
}

static void remove_zset_member(struct collection *c, struct bytes field)
{
    struct tree_key_buffer key;
    uint8_t score[SCORE_BYTES];

    if (!find_encoded_score(c, field, score)) return;
    key.large = buf_new(c->tree.root_copy.mem);
    if (c->has_name_index) tree_remove(&c->tree, field);
    tree_remove(&c->tree, make_score_key(&key, score, tree_key_member(field)));
    buf_free(&key.large);
}

static void put_zset_member(struct collection *c, struct bytes field, struct bytes score)
{
    const struct bytes member = tree_key_member(field);
    struct tree_key_buffer key;
    uint8_t old[SCORE_BYTES];

    check(score.len == SCORE_BYTES);
    key.large = buf_new(c->tree.root_copy.mem);
    const bool found = find_encoded_score(c, field, old);
    /* Update the sorted set's index by name (FIELDS) before its index by score.
     * find_encoded_score() has just searched the index by name, so the tree can reuse the cached
     * position of that search. */
    if (c->has_name_index) tree_put(&c->tree, field, score);
    if (found) tree_remove(&c->tree, make_score_key(&key, old, member));
    tree_put(&c->tree, make_score_key(&key, score.at, member), (struct bytes){NULL, 0});
    if (!c->has_name_index && !tree_is_single_page(&c->tree)) build_name_index(c);
    buf_free(&key.large);
}

/* Removes a range from a sorted set's index by score (SCORES), and removes the same
 * members from the index by name (FIELDS). The members are copied in between, so the removal stops
 * after a few MB of long members. Returns false if it has stopped early. */
static bool remove_start_of_zset_range(struct collection *c, struct bytes from, struct bytes to)
{
    enum { COPIED_BYTES = 4 << 20 };
    struct buf all = buf_new(c->tree.root_copy.mem), field = buf_new(c->tree.root_copy.mem);
    struct tree_iter w;
    struct tree_element e;
    struct bytes member;
    bool is_complete = true;
    uint64_t n = 0;

    tree_seek(&w, &c->tree, from);
    while (is_complete && c->has_name_index && tree_next(&w, &e) && bytes_compare(e.key, to) < 0) {
        buf_put_blob(&all, tree_key_member(e.key));
        n++;
        is_complete = !c->tree.has_long_keys || all.len < COPIED_BYTES;
    }
    tree_iter_close(&w);
    tree_remove_range(&c->tree, from, to, is_complete ? UINT64_MAX : n);
    for (struct cursor in = cursor_of(buf_bytes(&all)); get_blob(&in, &member);) {
        field.len = 0;
        tree_key_append_field(&field, member);
        tree_remove(&c->tree, buf_bytes(&field));
    }
    buf_free(&all);
    buf_free(&field);
    return is_complete;
}

void collection_apply(struct collection *c, enum item_type type, const struct effect *e)
{
    if (UNLIKELY(effect_is_batch(e)))
        batch_effect_apply(c, type, e);
    else
        collection_apply_element(c, type, e);
}

void collection_apply_element(struct collection *c, enum item_type type, const struct effect *e)
{
    if (UNLIKELY(c->ttls.count > 0 || tree_part_is_field_ttl(e->field.at[0])) &&
        !type_has_flag(type, TYPE_HAS_OWN_LAYOUT))
        field_ttl_apply(c, e);
    else
        data_type_of(type)->tree.apply(c, e);
}

void collection_apply_plain(struct collection *c, const struct effect *e)
{
    switch ((int)e->kind) {
    case EFFECT_PUT: tree_put(&c->tree, e->field, e->value); break;
    case EFFECT_REMOVE: tree_remove(&c->tree, e->field); break;
    case EFFECT_REMOVE_RANGE: tree_remove_range(&c->tree, e->field, e->value, UINT64_MAX); break;
    default: check(false);
    }
}

void collection_apply_scored(struct collection *c, const struct effect *e)
{
    switch ((int)e->kind) {
    case EFFECT_PUT: put_zset_member(c, e->field, e->value); break;
    case EFFECT_REMOVE: remove_zset_member(c, e->field); break;
    case EFFECT_REMOVE_RANGE:
        while (!remove_start_of_zset_range(c, e->field, e->value))
            continue;
        break;
    default: check(false);
    }
}

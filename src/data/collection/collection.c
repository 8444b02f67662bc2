/* SPDX-License-Identifier: Apache-2.0 */
/* Encodes and decodes the records and tree keys of collections, and applies effects to
 * them. collection.h describes the layout. */
#include "data/collection/collection.h"

#include "base/check.h"
#include "base/hash.h"
#include "data/collection/batch.h"
#include "data/collection/field_ttl.h"
#include "data/collection/hash_order.h"
#include "data/stream/stream_tree.h"
#include "data/string/chunks.h"

enum { HAS_BOTH = 1, HAS_HEAD = 2, HAS_TIMED = 3, HAS_HEAD_AND_TIMED = 4 };

static inline bool has_head(uint8_t flags)
{
    return flags == HAS_HEAD || flags == HAS_HEAD_AND_TIMED;
}

/* Decodes the fields that precede the tree in a collection's stored value, and returns
 * where the tree begins. Unlike head_decode(), this function skips validation for speed,
 * because each command opens a collection at least twice. */
static inline const uint8_t *head_load(const uint8_t *at, struct collection *c)
{
    c->id.entry = load_varint(&at);
    c->id.nth = (uint32_t)load_varint(&at);
    const uint8_t flags = *at++;
    c->both = flags == HAS_BOTH;
    c->head = (struct bytes){NULL, 0};
    c->timed = (struct timed){0};
    if (has_head(flags)) {
        c->head.len = (size_t)load_varint(&at);
        c->head.at = at;
        at += c->head.len;
    }
    if (flags >= HAS_TIMED) {
        c->timed.count = load_varint(&at);
        c->timed.first_ms = (int64_t)load_varint(&at);
        c->timed.end_ms = (int64_t)load_varint(&at);
    }
    return at;
}

void collection_open(struct collection *c, struct bytes value, const struct tree_pages *pages,
                     struct mem *mem)
{
    static const uint8_t no_head[] = {0, 0, 0};

    if (value.len == 0) value = (struct bytes){no_head, sizeof no_head};
    const uint8_t *at = head_load(value.at, c), *end = value.at + value.len;
    check(at <= end);
    c->own_head = buf_new(mem);
    tree_open(&c->tree, (struct bytes){at, (size_t)(end - at)}, pages, mem);
}

static bool get_timed(struct cursor *in, struct timed *t)
{
    uint64_t count, first, end;

    if (!get_varint(in, &count) || !get_varint(in, &first) || !get_varint(in, &end)) return false;
    *t = (struct timed){count, (int64_t)first, (int64_t)end};
    return count > 0 && first > 0 && first <= FIELD_TTL_MS_MAX && end <= FIELD_TTL_MS_MAX;
}

static bool head_decode(struct cursor *in, struct collection *c)
{
    uint64_t nth;
    uint8_t flags;

    if (!get_varint(in, &c->id.entry) || !get_varint(in, &nth) || !get_u8(in, &flags)) return false;
    c->id.nth = (uint32_t)nth;
    if (has_head(flags) && !get_blob(in, &c->head)) return false;
    if (flags >= HAS_TIMED && !get_timed(in, &c->timed)) return false;
    return nth <= UINT32_MAX && flags <= HAS_HEAD_AND_TIMED;
}

bool collection_id(struct bytes value, struct tree_id *id, bool *has_pages)
{
    struct cursor in = cursor_of(value);
    uint64_t count, last;
    struct collection c;

    if (!head_decode(&in, &c)) return false;
    *id = c.id;
    if (!get_varint(&in, &count) || !get_varint(&in, &last)) return false;
    *has_pages = last > 0;
    return true;
}

bool collection_timed(struct bytes value, struct timed *out)
{
    struct cursor in = cursor_of(value);
    struct bytes head;
    uint64_t entry, nth;
    uint8_t flags;

    return get_varint(&in, &entry) && get_varint(&in, &nth) && get_u8(&in, &flags) &&
           flags >= HAS_TIMED && (!has_head(flags) || get_blob(&in, &head)) && get_timed(&in, out);
}

bool collection_is_sound(struct bytes value)
{
    struct cursor in = cursor_of(value);
    struct collection c;

    return head_decode(&in, &c) && tree_is_sound((struct bytes){in.at, cursor_left(&in)});
}

/* Appends the fields that precede the tree. */
static void head_encode(const struct collection *c, struct buf *out)
{
    enum { NUMBERS_MAX = 8 };

    buf_reserve(out, NUMBERS_MAX * VARINT_MAX + c->head.len);
    buf_put_varint(out, c->id.entry);
    buf_put_varint(out, c->id.nth);
    if (c->timed.count > 0)
        buf_put_u8(out, c->head.len > 0 ? HAS_HEAD_AND_TIMED : HAS_TIMED);
    else
        buf_put_u8(out, c->head.len > 0 ? HAS_HEAD : c->both);
    if (c->head.len > 0) buf_put_blob(out, c->head);
    if (c->timed.count > 0) {
        buf_put_varint(out, c->timed.count);
        buf_put_varint(out, (uint64_t)c->timed.first_ms);
        buf_put_varint(out, (uint64_t)c->timed.end_ms);
    }
}

void collection_encode_header(const struct collection *c, struct buf *out)
{
    head_encode(c, out);
    tree_encode_counts(&c->tree, out);
}

void collection_encode(const struct collection *c, struct buf *out)
{
    head_encode(c, out);
    tree_encode(&c->tree, out);
}

void collection_close(struct collection *c)
{
    tree_close(&c->tree);
    buf_free(&c->own_head);
}

uint64_t collection_count(const struct collection *c, enum item_type type)
{
    return type == ITEM_ZSET && c->both ? c->tree.count / 2 : c->tree.count - 2 * c->timed.count;
}

bool collection_page_is_of_queue(struct bytes page)
{
    const struct page p = page_open(page);

    return p.level == 0 && p.prefix.len > 0 &&
           (p.prefix.at[0] == PART_LIST || p.prefix.at[0] == PART_ENTRIES);
}

/* ---- Tree keys ---- */

struct bytes part_field_begin(uint8_t *out, size_t len, struct bytes name)
{
    if (len > PART_NAME_AT + name.len) len = PART_NAME_AT + name.len;
    out[0] = PART_FIELDS;
    store_u32be(out + 1, (uint32_t)(hash64(name) >> 32));
    if (name.len > 0) memcpy(out + PART_NAME_AT, name.at, len - PART_NAME_AT);
    return (struct bytes){out, len};
}

void part_put_field(struct buf *out, struct bytes name)
{
    const size_t len = PART_NAME_AT + name.len;

    (void)part_field_begin(buf_extend(out, len), len, name);
}

/* Maps a double to an integer with the same order. The sign bit is inverted, and for
 * negative numbers all other bits are inverted too. */
static uint64_t sortable(double score)
{
    uint64_t bits;

    if (score == 0) score = 0; /* Turn -0 into 0. */
    memcpy(&bits, &score, sizeof bits);
    return (bits >> 63) != 0 ? ~bits : bits | UINT64_C(1) << 63;
}

static double from_sortable(uint64_t v)
{
    const uint64_t bits = (v >> 63) != 0 ? v & ~(UINT64_C(1) << 63) : ~v;
    double score;

    memcpy(&score, &bits, sizeof score);
    return score;
}

void score_store(uint8_t out[SCORE_BYTES], double score)
{
    store_u64be(out, sortable(score));
}

double score_load(const uint8_t *at)
{
    return from_sortable(load_u64be(at));
}

void part_put_score(struct buf *out, double score)
{
    uint8_t bytes[SCORE_BYTES];

    score_store(bytes, score);
    buf_put_u8(out, PART_SCORES);
    buf_put(out, bytes, sizeof bytes);
}

void part_put_place(struct buf *out, uint64_t number)
{
    uint8_t bytes[sizeof number];

    store_u64be(bytes, number);
    buf_put_u8(out, PART_LIST);
    buf_put(out, bytes, sizeof bytes);
}

double part_score(struct bytes key)
{
    return score_load(key.at + 1);
}

struct bytes part_member(struct bytes key)
{
    const size_t at = key.at[0] == PART_SCORES ? 1 + SCORE_BYTES : PART_NAME_AT;

    check(key.len >= at);
    return (struct bytes){key.at + at, key.len - at};
}

static bool is_field(struct bytes key)
{
    if (key.len < PART_NAME_AT || key.at[0] != PART_FIELDS) return false;
    const struct bytes name = {key.at + PART_NAME_AT, key.len - PART_NAME_AT};
    return load_u32be(key.at + 1) == (uint32_t)(hash64(name) >> 32);
}

bool collection_takes(const struct effect *e)
{
    return UNLIKELY(batch_is(e)) ? batch_takes(e) : collection_takes_element(e);
}

bool collection_takes_element(const struct effect *e)
{
    const bool is_typed = e->kind == EFFECT_PUT;

    if (e->type == ITEM_CHUNKS) return chunks_takes(e);
    if (part_is_of_stream(e->field.at[0]) || e->type == ITEM_STREAM) return stream_takes(e);
    if (is_typed && e->type == ITEM_ZSET && e->value.len != SCORE_BYTES) return false;
    if (is_typed && e->type == ITEM_SET && e->value.len != 0) return false;
    switch (e->field.at[0]) {
    case PART_FIELDS: return (!is_typed || e->type != ITEM_LIST) && is_field(e->field);
    case PART_LIST: return !is_typed || e->type == ITEM_LIST;
    case PART_TIMES:
    case PART_DUE: return field_ttl_takes(e);
    case PART_SCORES: return e->kind == EFFECT_CUT;
    default: return false;
    }
}

/* ---- Sorted sets ---- */

/* Looks up a sorted set member by `field`, its tree key in the index by name (FIELDS).
 * Appends the member's tree key in the index by score (SCORES) to `key`. Returns false if
 * the member is not in the set. */
static bool find_score(const struct collection *c, struct bytes field, struct buf *key)
{
    const struct bytes member = part_member(field);
    struct element e;

    if (c->both) {
        if (!tree_find(&c->tree, field, &e)) return false;
        check(e.value.len == SCORE_BYTES);
        buf_put_u8(key, PART_SCORES);
        buf_put(key, e.value.at, SCORE_BYTES);
        buf_put(key, member.at, member.len);
        return true;
    }
    struct tree_walk w;
    bool found = false;
    tree_seek(&w, &c->tree, (struct bytes){NULL, 0});
    while (!found && tree_next(&w, &e))
        found = bytes_equal(part_member(e.key), member);
    if (found) buf_put(key, e.key.at, e.key.len);
    tree_walk_end(&w);
    return found;
}

bool collection_score(const struct collection *c, struct bytes field, double *score)
{
    struct buf key = buf_new(c->tree.own.mem);
    const bool found = find_score(c, field, &key);

    if (found) *score = part_score(buf_bytes(&key));
    buf_free(&key);
    return found;
}

/* Builds a sorted set's index by name (FIELDS) when the set outgrows a single page. From
 * then on, members are found by hash instead of by linear search. */
static void put_fields(struct collection *c)
{
    struct buf all = buf_new(c->tree.own.mem), field = buf_new(c->tree.own.mem);
    struct tree_walk w;
    struct element e;
    struct bytes key;

    tree_seek(&w, &c->tree, (struct bytes){NULL, 0});
    while (tree_next(&w, &e))
        buf_put_blob(&all, e.key);
    tree_walk_end(&w);
    for (struct cursor in = cursor_of(buf_bytes(&all)); get_blob(&in, &key);) {
        field.len = 0;
        part_put_field(&field, part_member(key));
        tree_put(&c->tree, buf_bytes(&field), (struct bytes){key.at + 1, SCORE_BYTES});
    }
    c->both = true;
    buf_free(&all);
    buf_free(&field);
}

static void remove_member(struct collection *c, struct bytes field)
{
    struct buf key = buf_new(c->tree.own.mem);

    if (find_score(c, field, &key)) {
        if (c->both) tree_remove(&c->tree, field);
        tree_remove(&c->tree, buf_bytes(&key));
    }
    buf_free(&key);
}

static void put_member(struct collection *c, struct bytes field, struct bytes score)
{
    const struct bytes member = part_member(field);
    struct buf key = buf_new(c->tree.own.mem);

    const bool found = find_score(c, field, &key);
    /* Update the sorted set's index by name (FIELDS) before its index by score.
     * find_score() has just searched the index by name, so the tree can reuse the cached
     * position of that search. */
    if (c->both) tree_put(&c->tree, field, score);
    if (found) tree_remove(&c->tree, buf_bytes(&key));
    key.len = 0;
    buf_put_u8(&key, PART_SCORES);
    buf_put(&key, score.at, score.len);
    buf_put(&key, member.at, member.len);
    tree_put(&c->tree, buf_bytes(&key), (struct bytes){NULL, 0});
    if (!c->both && !tree_is_whole(&c->tree)) put_fields(c);
    buf_free(&key);
}

/* Removes a range from a sorted set's index by score (SCORES), and removes the same
 * members from the index by name (FIELDS). */
static void cut_members(struct collection *c, struct bytes from, struct bytes to)
{
    struct buf all = buf_new(c->tree.own.mem), field = buf_new(c->tree.own.mem);
    struct tree_walk w;
    struct element e;
    struct bytes member;

    tree_seek(&w, &c->tree, from);
    while (c->both && tree_next(&w, &e) && bytes_compare(e.key, to) < 0)
        buf_put_blob(&all, part_member(e.key));
    tree_walk_end(&w);
    tree_cut(&c->tree, from, to, UINT64_MAX);
    for (struct cursor in = cursor_of(buf_bytes(&all)); get_blob(&in, &member);) {
        field.len = 0;
        part_put_field(&field, member);
        tree_remove(&c->tree, buf_bytes(&field));
    }
    buf_free(&all);
    buf_free(&field);
}

void collection_apply(struct collection *c, enum item_type type, const struct effect *e)
{
    if (UNLIKELY(batch_is(e)))
        batch_apply(c, type, e);
    else
        collection_apply_element(c, type, e);
}

void collection_apply_element(struct collection *c, enum item_type type, const struct effect *e)
{
    const bool scored = type == ITEM_ZSET;

    if (type == ITEM_STREAM) {
        stream_apply(c, e);
        return;
    }
    if (UNLIKELY(c->timed.count > 0 || part_is_timed(e->field.at[0]))) {
        field_ttl_apply(c, e);
        return;
    }
    switch ((int)e->kind) {
    case EFFECT_PUT:
        if (scored)
            put_member(c, e->field, e->value);
        else if (type == ITEM_HASH)
            hash_order_put(c, e);
        else if (type == ITEM_CHUNKS)
            chunks_write(&c->tree, chunks_offset(e->field), e->value);
        else
            tree_put(&c->tree, e->field, e->value);
        break;
    case EFFECT_REMOVE:
        if (scored)
            remove_member(c, e->field);
        else if (type == ITEM_HASH)
            hash_order_remove(c, e->field);
        else
            tree_remove(&c->tree, e->field);
        break;
    case EFFECT_CUT:
        if (scored)
            cut_members(c, e->field, e->value);
        else
            tree_cut(&c->tree, e->field, e->value, UINT64_MAX);
        break;
    default: check(false);
    }
}

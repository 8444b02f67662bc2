/* SPDX-License-Identifier: Apache-2.0 */
/* Decodes hashes, sets, sorted sets and lists in all their RDB encodings (dump.h), and
 * passes their elements to a sink (undump.h). */
#include "data/rdb/undump.h"

#include <inttypes.h>
#include <math.h>

#include "data/collection/elements.h"
#include "data/collection/field_ttl.h"
#include "data/number.h"
#include "data/rdb/listpack.h"

/* The state for decoding one collection. */
struct walk {
    struct reading *r;
    struct buf room;
    struct buf name; /* A field name or member that is waiting for its value or score. */
    bool named;
};

/* ---- Elements ---- */

static bool put(struct walk *w, const struct undump_element *e)
{
    w->named = false;
    return undump_fits(w->r, "a field name or member", e->name.len, NAME_MAX, ERROR_NAME_LONG) &&
           undump_fits(w->r, "an element", e->value.len, ELEMENT_MAX, ERROR_STRING_LONG) &&
           w->r->sink->element(w->r, e);
}

static bool put_scored(struct walk *w, double score)
{
    if (isnan(score)) return undump_corrupt(w->r, "a score is NaN");
    return put(w, &(struct undump_element){.name = buf_bytes(&w->name), .score = score});
}

static bool take_scored(struct walk *w, struct bytes text)
{
    double score;

    if (!number_parse_double(text, NUMBER_ANY_SIZE, &score))
        return undump_corrupt(w->r, "a score is not a number");
    return put_scored(w, score);
}

static bool invalid_expiry(struct walk *w)
{
    return undump_corrupt(w->r, "the expiry time of a hash field is invalid");
}

/* Outputs the hash field w->name with its value and expiry time `ms` (0 for no TTL). */
static bool put_field(struct walk *w, struct bytes value, uint64_t ms)
{
    if (ms > FIELD_TTL_MS_MAX) return invalid_expiry(w);
    return put(w, &(struct undump_element){
                      .name = buf_bytes(&w->name), .value = value, .expiry_ms = (int64_t)ms});
}

/* Processes the next string of a collection: a list element, a set member, a name, or the
 * value or score for the previous name. */
static bool take(struct walk *w, struct bytes s)
{
    const enum item_type type = w->r->type;

    if (type == ITEM_LIST) return put(w, &(struct undump_element){.value = s});
    if (type == ITEM_SET) return put(w, &(struct undump_element){.name = s});
    if (w->named) return type == ITEM_ZSET ? take_scored(w, s) : put_field(w, s, 0);
    /* put() reports a name that is too long, which must not be copied. */
    if (s.len > NAME_MAX) return put(w, &(struct undump_element){.name = s});
    w->name.len = 0;
    buf_put(&w->name, s.at, s.len);
    w->named = true;
    return true;
}

static bool take_number(struct walk *w, int64_t v)
{
    char text[I64_TEXT_MAX];

    return take(w, (struct bytes){(const uint8_t *)text, format_i64(text, v)});
}

static bool take_next(struct walk *w)
{
    struct bytes s;

    return undump_next(w->r, &w->room, &s) && take(w, s);
}

/* ---- Listpacks, ziplists and intsets. take_compact() records their failures. ---- */

static bool take_pack(struct walk *w, struct bytes pack)
{
    struct listpack_reader items;
    struct bytes s;

    if (!listpack_open(&items, pack)) return false;
    while (cursor_left(&items.in) > 0)
        if (!listpack_get(&items, &s) || !take(w, s)) return false;
    return true;
}

static bool take_timed_pack(struct walk *w, struct bytes pack)
{
    struct listpack_reader items;
    struct bytes s;
    int64_t ms;

    if (!listpack_open(&items, pack)) return false;
    while (cursor_left(&items.in) > 0) {
        if (!listpack_get(&items, &s) || !take(w, s) || !listpack_get(&items, &s)) return false;
        /* Read the expiry time through a copy of the listpack reader. If the field's
         * value `s` is an integer, `s` points into a buffer inside `items`, which the
         * next read from `items` would overwrite. */
        struct listpack_reader next = items;
        if (!listpack_get_number(&next, &ms) || !put_field(w, s, (uint64_t)ms)) return false;
        items = next;
    }
    return true;
}

static bool take_zip_entry(struct walk *w, struct cursor *in)
{
    struct bytes s;
    uint8_t first, second;
    uint64_t len;
    int64_t v;

    if (!get_u8(in, &first)) return false;
    if (first < 0xC0) {
        len = first & 0x3F;
        if (first >= 0x80) {
            if (!get_bytes(in, 4, &s)) return false;
            len = load_u32be(s.at);
        } else if (first >= 0x40) {
            if (!get_u8(in, &second)) return false;
            len = len << 8 | second;
        }
        return get_bytes(in, (size_t)len, &s) && take(w, s);
    }
    if (first >= 0xF1 && first <= 0xFD) return take_number(w, (first & 0x0F) - 1);
    const uint32_t size = first == 0xC0   ? 2
                          : first == 0xD0 ? 4
                          : first == 0xE0 ? 8
                          : first == 0xF0 ? 3
                          : first == 0xFE ? 1
                                          : 0;
    return listpack_get_signed(in, size, &v) && take_number(w, v);
}

static bool take_zip(struct walk *w, struct bytes zip)
{
    struct cursor in = cursor_of(zip);
    struct bytes more;
    uint32_t bytes, last;
    uint16_t n;
    uint8_t before;

    if (!get_u32(&in, &bytes) || bytes != zip.len) return false;
    if (!get_u32(&in, &last) || !get_u16(&in, &n)) return false;
    while (get_u8(&in, &before)) {
        if (before == 0xFF) return cursor_left(&in) == 0;
        if (before == 0xFE && !get_bytes(&in, 4, &more)) return false;
        if (!take_zip_entry(w, &in)) return false;
    }
    return false;
}

static bool take_ints(struct walk *w, struct bytes set)
{
    struct cursor in = cursor_of(set);
    uint32_t size, n;
    int64_t v;

    if (!get_u32(&in, &size) || !get_u32(&in, &n)) return false;
    if ((size != 2 && size != 4 && size != 8) || cursor_left(&in) != (uint64_t)size * n)
        return false;
    while (n-- > 0)
        if (!listpack_get_signed(&in, size, &v) || !take_number(w, v)) return false;
    return true;
}

/* Reads a string that holds many elements, and decodes it as `kind` requires. */
static bool take_compact(struct walk *w, enum dump_kind kind)
{
    struct bytes s;

    if (!undump_next(w->r, &w->room, &s)) return false;
    switch ((int)kind) {
    case KIND_SET_INTS: return take_ints(w, s) || undump_corrupt(w->r, "an intset is invalid");
    case KIND_ZSET_ZIP:
    case KIND_LIST_ZIP:
    case KIND_LIST_ZIPS:
    case KIND_HASH_ZIP: return take_zip(w, s) || undump_corrupt(w->r, "a ziplist is invalid");
    default:
        return (dump_has_field_ttls(kind) ? take_timed_pack(w, s) : take_pack(w, s)) ||
               undump_corrupt(w->r, "a listpack is invalid");
    }
}

/* ---- Values ---- */

static bool take_binary_score(struct walk *w)
{
    struct bytes b;
    double score;

    if (!undump_bytes(w->r, sizeof score, &b)) return false;
    memcpy(&score, b.at, sizeof score);
    return put_scored(w, score);
}

static bool take_text_score(struct walk *w)
{
    enum { NOT_A_NUMBER = 253, HIGHEST, LOWEST };
    struct bytes b;

    if (!undump_bytes(w->r, 1, &b)) return false;
    switch (b.at[0]) {
    case NOT_A_NUMBER: return put_scored(w, (double)NAN);
    case HIGHEST: return put_scored(w, (double)INFINITY);
    case LOWEST: return put_scored(w, (double)-INFINITY);
    default: return undump_bytes(w->r, b.at[0], &b) && take_scored(w, b);
    }
}

static bool take_field(struct walk *w)
{
    struct bytes value;

    return take_next(w) && undump_next(w->r, &w->room, &value) && put_field(w, value, 0);
}

/* Decodes a hash field that Redis wrote with its expiry time in front. That time is
 * stored as 0 for no TTL, or else as its distance from `first_ms` plus 1. */
static bool take_redis_field(struct walk *w, uint64_t first_ms)
{
    struct bytes value;
    uint64_t stored, ms = 0;

    if (!undump_length(w->r, &stored)) return false;
    if (stored > 0 && __builtin_add_overflow(first_ms, stored - 1, &ms)) return invalid_expiry(w);
    return take_next(w) && undump_next(w->r, &w->room, &value) && put_field(w, value, ms);
}

/* Decodes a hash field that Valkey wrote with its expiry time, or -1, at the end. */
static bool take_valkey_field(struct walk *w)
{
    struct bytes value;
    int64_t ms;

    if (!take_next(w) || !undump_next(w->r, &w->room, &value) || !undump_time(w->r, &ms))
        return false;
    /* Unlike Redis, Valkey allows later times than sennit does. */
    if (ms > FIELD_TTL_MS_MAX)
        return undump_unsupported(w->r,
                                  "a hash field expires at %" PRId64
                                  " ms, and sennit allows at most %" PRId64
                                  "; change that TTL, then save again",
                                  ms, FIELD_TTL_MS_MAX);
    return put_field(w, value, ms == -1 ? 0 : ms < 1 ? 1 : (uint64_t)ms);
}

/* Decodes one node of a quicklist, which is a single element or a listpack. */
static bool take_list_node(struct walk *w)
{
    enum { PLAIN = 1, PACKED };
    uint64_t form;

    if (!undump_length(w->r, &form)) return false;
    if (form == PLAIN) return take_next(w);
    if (form == PACKED) return take_compact(w, KIND_LIST_PACKS);
    return undump_corrupt(w->r, "a list node has an invalid encoding");
}

/* Decodes one item of a collection that starts with the number of its items. */
static bool take_item(struct walk *w, enum dump_kind kind, uint64_t first_ms)
{
    switch ((int)kind) {
    case KIND_HASH: return take_field(w);
    case KIND_ZSET: return take_next(w) && take_binary_score(w);
    case KIND_ZSET_TEXT: return take_next(w) && take_text_score(w);
    case KIND_LIST_ZIPS: return take_compact(w, kind);
    case KIND_LIST_PACKS: return take_list_node(w);
    case KIND_HASH_TIMED_EARLY: return take_redis_field(w, 1);
    case KIND_HASH_TIMED: return take_redis_field(w, first_ms);
    case KIND_VALKEY_HASH_TIMED: return take_valkey_field(w);
    default: return take_next(w);
    }
}

static bool is_compact(enum dump_kind kind)
{
    return (kind >= KIND_LIST_ZIP && kind <= KIND_HASH_ZIP) || kind == KIND_HASH_PACK ||
           kind == KIND_ZSET_PACK || kind == KIND_SET_PACK || kind == KIND_HASH_TIMED_PACK ||
           kind == KIND_HASH_TIMED_PACK_EARLY;
}

static bool take_all(struct walk *w, enum dump_kind kind)
{
    int64_t first_ms = 0;
    uint64_t n;

    if ((kind == KIND_HASH_TIMED || kind == KIND_HASH_TIMED_PACK) && !undump_time(w->r, &first_ms))
        return false;
    if (is_compact(kind)) return take_compact(w, kind);
    if (!undump_items(w->r, &n)) return false;
    for (; n > 0; n--)
        if (!take_item(w, kind, (uint64_t)first_ms)) return false;
    return true;
}

bool undump_collection(struct reading *r, enum dump_kind kind)
{
    struct walk w = {.r = r, .room = buf_new(r->mem), .name = buf_new(r->mem)};

    r->type = undump_type(kind);
    if (r->type == ITEM_STREAM) return undump_stream(r, kind);
    const bool good = take_all(&w, kind) &&
                      (!w.named || undump_corrupt(r, "the last name has no value"));
    buf_free(&w.room);
    buf_free(&w.name);
    return good;
}

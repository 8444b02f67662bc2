/* SPDX-License-Identifier: Apache-2.0 */
/* Decodes hashes, sets, sorted sets and lists in all their RDB encodings (dump.h), and
 * passes their elements to a sink (decoder.h). */
#include "data/rdb/decoder.h"

#include <inttypes.h>
#include <math.h>
#include <stdckdint.h>

#include "data/collection/elements.h"
#include "data/collection/field_ttl.h"
#include "data/number.h"
#include "data/rdb/listpack.h"
#include "data/type.h"

/* The state for decoding one collection. */
struct collection_decoder {
    struct rdb_decoder *r;
    struct buf scratch;
    struct buf name; /* A field name or member that is waiting for its value or score. */
    bool has_name;
};

/* ---- Elements ---- */

static bool emit_element(struct collection_decoder *w, const struct rdb_element *e)
{
    w->has_name = false;
    return rdb_check_size(w->r, "a field name or member", e->name.len, ELEMENT_VALUE_MAX,
                          ERROR_ELEMENT_LONG) &&
           rdb_check_size(w->r, "an element", e->value.len, ELEMENT_VALUE_MAX,
                          ERROR_ELEMENT_LONG) &&
           rdb_check_size(w->r, "a field with its value", e->name.len + e->value.len,
                          HASH_ELEMENT_MAX, ERROR_FIELD_LONG) &&
           w->r->sink->on_element(w->r, e);
}

static bool emit_zset_member(struct collection_decoder *w, double score)
{
    if (isnan(score)) return rdb_fail_corrupt(w->r, "a score is NaN");
    return emit_element(w, &(struct rdb_element){.name = buf_bytes(&w->name), .score = score});
}

static bool handle_score_text(struct collection_decoder *w, struct bytes text)
{
    double score;

    if (!number_parse_double(text, NUMBER_ANY_SIZE, &score))
        return rdb_fail_corrupt(w->r, "a score is not a number");
    return emit_zset_member(w, score);
}

static bool fail_invalid_expiry(struct collection_decoder *w)
{
    return rdb_fail_corrupt(w->r, "the expiry time of a hash field is invalid");
}

/* Outputs the hash field w->name with its value and expiry time `ms` (0 for no TTL). */
static bool emit_hash_field(struct collection_decoder *w, struct bytes value, uint64_t ms)
{
    if (ms > FIELD_TTL_MS_MAX) return fail_invalid_expiry(w);
    return emit_element(w, &(struct rdb_element){.name = buf_bytes(&w->name),
                                                 .value = value,
                                                 .expiry_ms = (int64_t)ms});
}

/* Processes the next string of a collection: a list element, a set member, a name, or the
 * value or score for the previous name. */
static bool handle_string(struct collection_decoder *w, struct bytes s)
{
    const enum item_type type = w->r->type;

    if (type == ITEM_LIST) return emit_element(w, &(struct rdb_element){.value = s});
    if (type == ITEM_SET) return emit_element(w, &(struct rdb_element){.name = s});
    if (w->has_name) return type == ITEM_ZSET ? handle_score_text(w, s) : emit_hash_field(w, s, 0);
    /* Do not copy a name that is too long. Pass it to emit_element(), which reports the error. */
    if (s.len > ELEMENT_VALUE_MAX) return emit_element(w, &(struct rdb_element){.name = s});
    buf_set(&w->name, s);
    w->has_name = true;
    return true;
}

static bool handle_integer(struct collection_decoder *w, int64_t v)
{
    char text[I64_TEXT_MAX];

    return handle_string(w, format_i64_as_bytes(text, v));
}

static bool decode_next_string(struct collection_decoder *w)
{
    struct bytes s;

    return rdb_read_string(w->r, &w->scratch, &s) && handle_string(w, s);
}

/* ---- Compact encodings. decode_compact_encoding() records their failures. ---- */

static bool decode_listpack(struct collection_decoder *w, struct bytes pack)
{
    struct listpack_reader items;
    struct bytes s;

    if (!listpack_open(&items, pack)) return false;
    while (cursor_remaining(&items.in) > 0)
        if (!listpack_next(&items, &s) || !handle_string(w, s)) return false;
    return true;
}

static bool decode_listpack_with_ttls(struct collection_decoder *w, struct bytes pack)
{
    struct listpack_reader items;
    struct bytes s;
    int64_t ms;

    if (!listpack_open(&items, pack)) return false;
    while (cursor_remaining(&items.in) > 0) {
        if (!listpack_next(&items, &s) || !handle_string(w, s) || !listpack_next(&items, &s))
            return false;
        /* Read the expiry time through a copy of the listpack reader. If the field's
         * value `s` is an integer, `s` points into a buffer inside `items`, which the
         * next read from `items` would overwrite. */
        struct listpack_reader next = items;
        if (!listpack_next_number(&next, &ms) || !emit_hash_field(w, s, (uint64_t)ms)) return false;
        items = next;
    }
    return true;
}

static bool decode_ziplist_entry(struct collection_decoder *w, struct cursor *in)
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
        return get_bytes(in, (size_t)len, &s) && handle_string(w, s);
    }
    if (first >= 0xF1 && first <= 0xFD) return handle_integer(w, (first & 0x0F) - 1);
    const uint32_t size = first == 0xC0   ? 2
                          : first == 0xD0 ? 4
                          : first == 0xE0 ? 8
                          : first == 0xF0 ? 3
                          : first == 0xFE ? 1
                                          : 0;
    return listpack_read_int_le(in, size, &v) && handle_integer(w, v);
}

static bool decode_ziplist(struct collection_decoder *w, struct bytes zip)
{
    struct cursor in = cursor_of(zip);
    struct bytes more;
    uint32_t bytes, last;
    uint16_t n;
    uint8_t before;

    if (!get_u32(&in, &bytes) || bytes != zip.len) return false;
    if (!get_u32(&in, &last) || !get_u16(&in, &n)) return false;
    while (get_u8(&in, &before)) {
        if (before == 0xFF) return cursor_remaining(&in) == 0;
        if (before == 0xFE && !get_bytes(&in, 4, &more)) return false;
        if (!decode_ziplist_entry(w, &in)) return false;
    }
    return false;
}

/* Decodes a name or value of a zipmap, whose first byte has been read. A value has a second length,
 * which counts unused bytes after the value. */
static bool decode_zipmap_string(struct collection_decoder *w, struct cursor *in, uint8_t first)
{
    enum { LONG_LENGTH = 0xFE };
    struct bytes s, unused;
    uint32_t len = first;
    uint8_t n_unused = 0;

    return (first != LONG_LENGTH || get_u32(in, &len)) && (!w->has_name || get_u8(in, &n_unused)) &&
           get_bytes(in, len, &s) && get_bytes(in, n_unused, &unused) && handle_string(w, s);
}

/* Decodes a small hash of Redis 2.4: a count, names and values, and the byte 0xFF. */
static bool decode_zipmap(struct collection_decoder *w, struct bytes map)
{
    struct cursor in = cursor_of(map);
    uint8_t count, first;

    if (!get_u8(&in, &count)) return false;
    while (get_u8(&in, &first)) {
        if (first == 0xFF) return cursor_remaining(&in) == 0;
        if (!decode_zipmap_string(w, &in, first)) return false;
    }
    return false;
}

static bool decode_intset(struct collection_decoder *w, struct bytes set)
{
    struct cursor in = cursor_of(set);
    uint32_t size, n;
    int64_t v;

    if (!get_u32(&in, &size) || !get_u32(&in, &n)) return false;
    if ((size != 2 && size != 4 && size != 8) || cursor_remaining(&in) != (uint64_t)size * n)
        return false;
    while (n-- > 0)
        if (!listpack_read_int_le(&in, size, &v) || !handle_integer(w, v)) return false;
    return true;
}

/* Reads a string that holds many elements, and decodes it as `kind` requires. */
static bool decode_compact_encoding(struct collection_decoder *w, enum rdb_kind kind)
{
    struct bytes s;

    if (!rdb_read_string(w->r, &w->scratch, &s)) return false;
    switch ((int)kind) {
    case KIND_HASH_ZIPMAP:
        return decode_zipmap(w, s) || rdb_fail_corrupt(w->r, "a zipmap is invalid");
    case KIND_SET_INTSET:
        return decode_intset(w, s) || rdb_fail_corrupt(w->r, "an intset is invalid");
    case KIND_ZSET_ZIPLIST:
    case KIND_LIST_ZIPLIST:
    case KIND_LIST_QUICKLIST:
    case KIND_HASH_ZIPLIST:
        return decode_ziplist(w, s) || rdb_fail_corrupt(w->r, "a ziplist is invalid");
    default:
        return (rdb_kind_has_field_ttls(kind) ? decode_listpack_with_ttls(w, s)
                                              : decode_listpack(w, s)) ||
               rdb_fail_corrupt(w->r, "a listpack is invalid");
    }
}

/* ---- Values ---- */

static bool decode_binary_score(struct collection_decoder *w)
{
    struct bytes b;
    double score;

    if (!rdb_read_bytes(w->r, sizeof score, &b)) return false;
    memcpy(&score, b.at, sizeof score);
    return emit_zset_member(w, score);
}

static bool decode_text_score(struct collection_decoder *w)
{
    enum { NOT_A_NUMBER = 253, HIGHEST, LOWEST };
    struct bytes b;

    if (!rdb_read_bytes(w->r, 1, &b)) return false;
    switch (b.at[0]) {
    case NOT_A_NUMBER: return emit_zset_member(w, (double)NAN);
    case HIGHEST: return emit_zset_member(w, (double)INFINITY);
    case LOWEST: return emit_zset_member(w, (double)-INFINITY);
    default: return rdb_read_bytes(w->r, b.at[0], &b) && handle_score_text(w, b);
    }
}

static bool decode_hash_field(struct collection_decoder *w)
{
    struct rdb_element e = {0};

    return rdb_read_string(w->r, &w->name, &e.name) &&
           rdb_read_string(w->r, &w->scratch, &e.value) && emit_element(w, &e);
}

/* Decodes a hash field in Redis' format, where the expiry time comes first. The time is stored as 0
 * for no TTL, or else as (expiry time - `first_ms` + 1). */
static bool decode_redis_ttl_field(struct collection_decoder *w, uint64_t first_ms)
{
    struct bytes value;
    uint64_t stored, ms = 0;

    if (!rdb_read_length(w->r, &stored)) return false;
    if (stored > 0 && ckd_add(&ms, first_ms, stored - 1)) return fail_invalid_expiry(w);
    return decode_next_string(w) && rdb_read_string(w->r, &w->scratch, &value) &&
           emit_hash_field(w, value, ms);
}

/* Decodes a hash field in Valkey's format, where the expiry time comes last and is -1 for no
 * TTL. */
static bool decode_valkey_ttl_field(struct collection_decoder *w)
{
    struct bytes value;
    int64_t ms;

    if (!decode_next_string(w) || !rdb_read_string(w->r, &w->scratch, &value) ||
        !rdb_read_time_ms(w->r, &ms))
        return false;
    /* Valkey allows later expiry times than sennit and Redis do. */
    if (ms > FIELD_TTL_MS_MAX)
        return rdb_fail_unsupported(w->r,
                                    "a hash field expires at %" PRId64
                                    " ms, and sennit allows at most %" PRId64
                                    "; change that TTL, then save again",
                                    ms, FIELD_TTL_MS_MAX);
    return emit_hash_field(w, value, ms == -1 ? 0 : ms < 1 ? 1 : (uint64_t)ms);
}

/* Decodes one node of a quicklist, which is a single element or a listpack. */
static bool decode_quicklist_node(struct collection_decoder *w)
{
    enum { PLAIN = 1, PACKED };
    uint64_t form;

    if (!rdb_read_length(w->r, &form)) return false;
    if (form == PLAIN) return decode_next_string(w);
    if (form == PACKED) return decode_compact_encoding(w, KIND_LIST_QUICKLIST_2);
    return rdb_fail_corrupt(w->r, "a list node has an invalid encoding");
}

/* Decodes one item of a collection that starts with the number of its items. */
static bool decode_collection_item(struct collection_decoder *w, enum rdb_kind kind,
                                   uint64_t first_ms)
{
    switch ((int)kind) {
    case KIND_HASH: return decode_hash_field(w);
    case KIND_ZSET: return decode_next_string(w) && decode_binary_score(w);
    case KIND_ZSET_TEXT: return decode_next_string(w) && decode_text_score(w);
    case KIND_LIST_QUICKLIST: return decode_compact_encoding(w, kind);
    case KIND_LIST_QUICKLIST_2: return decode_quicklist_node(w);
    case KIND_HASH_TTL_PRE_GA: return decode_redis_ttl_field(w, 1);
    case KIND_HASH_TTL: return decode_redis_ttl_field(w, first_ms);
    case KIND_VALKEY_HASH_TTL: return decode_valkey_ttl_field(w);
    default: return decode_next_string(w);
    }
}

static bool is_compact_encoding(enum rdb_kind kind)
{
    return (kind >= KIND_HASH_ZIPMAP && kind <= KIND_HASH_ZIPLIST) || kind == KIND_HASH_LISTPACK ||
           kind == KIND_ZSET_LISTPACK || kind == KIND_SET_LISTPACK ||
           kind == KIND_HASH_TTL_LISTPACK || kind == KIND_HASH_TTL_LISTPACK_PRE_GA;
}

static bool decode_all_items(struct collection_decoder *w, enum rdb_kind kind)
{
    int64_t first_ms = 0;
    uint64_t n;

    if ((kind == KIND_HASH_TTL || kind == KIND_HASH_TTL_LISTPACK) &&
        !rdb_read_time_ms(w->r, &first_ms))
        return false;
    if (is_compact_encoding(kind)) return decode_compact_encoding(w, kind);
    if (!rdb_read_item_count(w->r, &n)) return false;
    for (; n > 0; n--)
        if (!decode_collection_item(w, kind, (uint64_t)first_ms)) return false;
    return true;
}

bool rdb_decode_elements(struct rdb_decoder *r, enum rdb_kind kind)
{
    struct collection_decoder w = {.r = r, .scratch = buf_new(r->mem), .name = buf_new(r->mem)};
    const bool ok = decode_all_items(&w, kind) &&
                    (!w.has_name || rdb_fail_corrupt(r, "the last name has no value"));
    buf_free(&w.scratch);
    buf_free(&w.name);
    return ok;
}

bool rdb_decode_collection(struct rdb_decoder *r, enum rdb_kind kind)
{
    r->type = rdb_kind_to_item_type(kind);
    return data_type_of(r->type)->tree.decode(r, kind);
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Decodes DUMP payloads in all the RDB encodings that sennit accepts (dump.h). The
 * payload comes from a client, so any inconsistency ends the decoding with an error. */
#include "data/rdb/undump.h"

#include <math.h>

#include "base/hash.h"
#include "data/collection/bulk.h"
#include "data/number.h"
#include "data/rdb/listpack.h"

bool undump_fits(struct reading *r, uint64_t size, uint64_t most,
                 enum error_code otherwise)
{
    if (size > most) r->refusal = otherwise;
    return size <= most;
}

/* Returns whether the output may grow by `more` bytes. A small compressed payload can
 * expand to a very large value. */
static bool may_grow(struct reading *r, uint64_t so_far, uint64_t more)
{
    enum { SMALL_BYTES = 8 << 20 };
    /* Storing the value needs at least as much memory again. A large value that cannot be
     * stored therefore fails here, long before memory is full. */
    const uint64_t need = so_far > SMALL_BYTES ? so_far + more : more;

    return undump_fits(r, so_far + more, BULK_ENTRY_MAX, ERROR_WRITE_LARGE) &&
           undump_fits(r, need, mem_left(r->mem), ERROR_WRITE_MEMORY);
}

/* ---- Elements ---- */

/* Returns whether an element with this tree key could occur twice in a payload. The
 * positions of a list and the IDs of a stream's entries always ascend. */
static bool may_repeat(struct bytes key)
{
    return key.at[0] != PART_LIST && key.at[0] != PART_ENTRIES;
}

/* Returns whether the decoded elements have distinct tree keys. */
static bool are_distinct(struct reading *r)
{
    struct cursor in = cursor_of(buf_bytes(r->out));
    struct bytes key, value;
    bool distinct = true;
    size_t n = 0;

    if (r->type == ITEM_STRING || r->n_unordered < 2) return true;
    if (!undump_fits(r, r->n_unordered * SORT_ITEM_BYTES, mem_left(r->mem),
                     ERROR_WRITE_MEMORY))
        return false;
    struct sort_item *items = mem_alloc(r->mem, r->n_unordered * sizeof *items);
    for (const uint8_t *at = in.at; get_blob(&in, &key) && get_blob(&in, &value);
         at = in.at)
        if (may_repeat(key)) items[n++] = (struct sort_item){hash64(key) >> 32, at};
    sort_items(items, n, gathered_compare, r->mem);
    for (size_t i = 1; i < n && distinct; i++)
        distinct = items[i - 1].head != items[i].head ||
                   gathered_compare(&items[i - 1], &items[i]) != 0;
    mem_free(r->mem, items, n * sizeof *items);
    return distinct;
}

bool undump_put(struct reading *r, struct bytes value)
{
    if (!undump_fits(r, value.len, ELEMENT_MAX, ERROR_STRING_LONG) ||
        !may_grow(r, r->out->len, r->key.len + value.len))
        return false;
    r->n++;
    r->n_unordered += may_repeat(buf_bytes(&r->key));
    buf_put_blob(r->out, buf_bytes(&r->key));
    buf_put_blob(r->out, value);
    return true;
}

static bool put_named(struct reading *r, struct bytes value)
{
    r->named = false;
    r->key.len = 0;
    part_put_field(&r->key, buf_bytes(&r->name));
    return undump_put(r, value);
}

static bool put_scored(struct reading *r, double score)
{
    uint8_t bytes[SCORE_BYTES];

    if (isnan(score)) return false;
    score_store(bytes, score);
    return put_named(r, (struct bytes){bytes, sizeof bytes});
}

static bool take_scored(struct reading *r, struct bytes text)
{
    double score;

    return number_parse_double(text, NUMBER_ANY_SIZE, &score) && put_scored(r, score);
}

/* Processes the next string of a collection: a list element, a set member, a name, or the
 * value or score for the previous name. */
static bool take(struct reading *r, struct bytes s)
{
    if (r->type == ITEM_LIST) {
        r->key.len = 0;
        part_put_place(&r->key, PART_MIDDLE + r->n);
        return undump_put(r, s);
    }
    if (r->named) return r->type == ITEM_ZSET ? take_scored(r, s) : put_named(r, s);
    if (!undump_fits(r, s.len, NAME_MAX, ERROR_NAME_LONG)) return false;
    r->name.len = 0;
    buf_put(&r->name, s.at, s.len);
    r->named = true;
    return r->type != ITEM_SET || put_named(r, BYTES_OF(""));
}

static bool take_number(struct reading *r, int64_t v)
{
    char text[I64_TEXT_MAX];

    return take(r, (struct bytes){(const uint8_t *)text, format_i64(text, v)});
}

/* ---- Lengths and strings ---- */

/* Reads a length. If *coded is set, *len is not a length but the code of a special string
 * encoding. */
static bool get_length(struct cursor *in, uint64_t *len, bool *coded)
{
    struct bytes more;
    uint8_t first, second;

    if (!get_u8(in, &first)) return false;
    *coded = first >= 0xC0;
    *len = first & 0x3F;
    switch (first >> 6) {
    case 1:
        if (!get_u8(in, &second)) return false;
        *len = *len << 8 | second;
        break;
    case 2:
        if (first != 0x80 && first != 0x81) return false;
        if (!get_bytes(in, first == 0x80 ? 4 : 8, &more)) return false;
        *len = first == 0x80 ? load_u32be(more.at) : load_u64be(more.at);
        break;
    default: break;
    }
    return true;
}

bool undump_count(struct cursor *in, uint64_t *n)
{
    bool coded;

    return get_length(in, n, &coded) && !coded;
}

/* Decompresses LZF data, which must give exactly `len` bytes. A control byte below 32
 * introduces literal bytes. Any other control byte introduces the length and distance of
 * a copy from earlier output. */
static bool expand(struct bytes from, size_t len, struct buf *out)
{
    struct cursor in = cursor_of(from);
    uint8_t control, more = 0, low;

    while (get_u8(&in, &control)) {
        struct bytes plain;
        if (control < 32) {
            if (!get_bytes(&in, control + 1U, &plain)) return false;
            buf_put(out, plain.at, plain.len);
        } else {
            size_t n = control >> 5;
            if (n == 7 && !get_u8(&in, &more)) return false;
            if (n == 7) n += more;
            if (!get_u8(&in, &low)) return false;
            const size_t back = ((size_t)(control & 31) << 8 | low) + 1;
            if (out->at == NULL || back > out->len || out->len + n + 2 > len)
                return false;
            for (n += 2; n > 0; n--)
                buf_put_u8(out, out->at[out->len - back]);
        }
        if (out->len > len) return false;
    }
    return out->len == len;
}

bool undump_next(struct reading *r, struct buf *room, struct bytes *out)
{
    struct cursor *in = &r->in;
    char text[I64_TEXT_MAX];
    uint64_t len, packed;
    int64_t v;
    bool coded;

    if (!get_length(in, &len, &coded)) return false;
    if (!coded) return len <= VALUE_MAX && get_bytes(in, (size_t)len, out);
    room->len = 0;
    if (len == 3) {
        struct bytes from;
        if (!undump_count(in, &packed) || !undump_count(in, &len) || len > VALUE_MAX ||
            packed > cursor_left(in) || !get_bytes(in, (size_t)packed, &from) ||
            !may_grow(r, r->expanded, len) || !expand(from, (size_t)len, room))
            return false;
        r->expanded += len;
    } else {
        if (len > 2 || !listpack_get_signed(in, 1U << len, &v)) return false;
        buf_put(room, text, format_i64(text, v));
    }
    *out = buf_bytes(room);
    return true;
}

/* ---- Listpacks, ziplists and intsets ---- */

static bool take_pack(struct reading *r, struct bytes pack)
{
    struct listpack_reader items;
    struct bytes s;

    if (!listpack_open(&items, pack)) return false;
    while (cursor_left(&items.in) > 0)
        if (!listpack_get(&items, &s) || !take(r, s)) return false;
    return true;
}

static bool take_zip_entry(struct reading *r, struct cursor *in)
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
        return get_bytes(in, (size_t)len, &s) && take(r, s);
    }
    if (first >= 0xF1 && first <= 0xFD) return take_number(r, (first & 0x0F) - 1);
    const uint32_t size = first == 0xC0   ? 2
                          : first == 0xD0 ? 4
                          : first == 0xE0 ? 8
                          : first == 0xF0 ? 3
                          : first == 0xFE ? 1
                                          : 0;
    return listpack_get_signed(in, size, &v) && take_number(r, v);
}

static bool take_zip(struct reading *r, struct bytes zip)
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
        if (!take_zip_entry(r, &in)) return false;
    }
    return false;
}

static bool take_ints(struct reading *r, struct bytes set)
{
    struct cursor in = cursor_of(set);
    uint32_t size, n;
    int64_t v;

    if (!get_u32(&in, &size) || !get_u32(&in, &n)) return false;
    if ((size != 2 && size != 4 && size != 8) || cursor_left(&in) != (uint64_t)size * n)
        return false;
    while (n-- > 0)
        if (!listpack_get_signed(&in, size, &v) || !take_number(r, v)) return false;
    return true;
}

/* ---- Values ---- */

static bool take_score(struct reading *r, bool as_text)
{
    struct bytes b;
    uint8_t len;
    double score;

    if (!as_text) {
        if (!get_bytes(&r->in, sizeof score, &b)) return false;
        memcpy(&score, b.at, sizeof score);
        return put_scored(r, score);
    }
    if (!get_u8(&r->in, &len) || len == 253) return false;
    if (len >= 254)
        return put_scored(r, len == 254 ? (double)INFINITY : (double)-INFINITY);
    return get_bytes(&r->in, len, &b) && take_scored(r, b);
}

/* Decodes a collection in one of the plain (not compact) RDB encodings: a count, then
 * separate strings. In a sorted set, a score follows each member. */
static bool take_plain(struct reading *r, enum dump_kind kind, struct buf *room)
{
    const bool scored = r->type == ITEM_ZSET;
    uint64_t n;
    struct bytes s;

    if (!undump_count(&r->in, &n) || n == 0) return false;
    if (kind == KIND_HASH && __builtin_mul_overflow(n, 2, &n)) return false;
    for (; n > 0; n--) {
        if (!undump_next(r, room, &s) || !take(r, s)) return false;
        if (scored && !take_score(r, kind == KIND_ZSET_TEXT)) return false;
    }
    return true;
}

/* Outputs the hash field r->name with its value and expiry time `ms` (0 for no TTL). An
 * expired field is dropped. */
static bool put_timed(struct reading *r, struct bytes value, uint64_t ms)
{
    uint8_t deadline[FIELD_TTL_BYTES];

    if (ms > FIELD_TTL_MS_MAX) return false;
    if (ms != 0 && (int64_t)ms < r->now.ms) {
        r->named = false;
        r->any_expired = true;
        return true;
    }
    if (!put_named(r, value)) return false;
    r->key.at[0] = PART_TIMES;
    store_u64be(deadline, ms);
    return ms == 0 || undump_put(r, (struct bytes){deadline, sizeof deadline});
}

static bool take_timed(struct reading *r, struct buf *room)
{
    uint64_t first_ms, n, behind;
    struct bytes s;

    if (!get_u64(&r->in, &first_ms) || !undump_count(&r->in, &n)) return false;
    for (; n > 0; n--) {
        uint64_t ms = 0;
        if (!undump_count(&r->in, &behind)) return false;
        if (behind > 0 && __builtin_add_overflow(first_ms, behind - 1, &ms)) return false;
        if (!undump_next(r, room, &s) || !take(r, s)) return false;
        if (!undump_next(r, room, &s) || !put_timed(r, s, ms)) return false;
    }
    return true;
}

static bool take_timed_pack(struct reading *r, struct buf *room)
{
    struct listpack_reader items;
    uint64_t first_ms;
    struct bytes s;
    int64_t ms;

    if (!get_u64(&r->in, &first_ms) || !undump_next(r, room, &s) ||
        !listpack_open(&items, s))
        return false;
    while (cursor_left(&items.in) > 0) {
        if (!listpack_get(&items, &s) || !take(r, s) || !listpack_get(&items, &s))
            return false;
        /* Read the expiry time through a copy of the listpack reader. If the field's
         * value `s` is an integer, `s` points into a buffer inside `items`, which the
         * next read from `items` would overwrite. */
        struct listpack_reader next = items;
        if (!listpack_get_number(&next, &ms) || !put_timed(r, s, (uint64_t)ms))
            return false;
        items = next;
    }
    return true;
}

/* Decodes a quicklist: a list stored as a sequence of ziplists, listpacks or plain
 * elements. */
static bool take_parts(struct reading *r, enum dump_kind kind, struct buf *room)
{
    uint64_t n, form = 2;
    struct bytes s;

    if (!undump_count(&r->in, &n)) return false;
    for (; n > 0; n--) {
        if (kind == KIND_LIST_PACKS && !undump_count(&r->in, &form)) return false;
        if (!undump_next(r, room, &s) || form < 1 || form > 2) return false;
        if (form == 1 ? !take(r, s)
                      : !(kind == KIND_LIST_PACKS ? take_pack(r, s) : take_zip(r, s)))
            return false;
    }
    return true;
}

static enum item_type type_of(enum dump_kind kind)
{
    switch (kind) {
    case KIND_STRING: return ITEM_STRING;
    case KIND_LIST:
    case KIND_LIST_ZIP:
    case KIND_LIST_ZIPS:
    case KIND_LIST_PACKS: return ITEM_LIST;
    case KIND_SET:
    case KIND_SET_INTS:
    case KIND_SET_PACK: return ITEM_SET;
    case KIND_ZSET:
    case KIND_ZSET_TEXT:
    case KIND_ZSET_ZIP:
    case KIND_ZSET_PACK: return ITEM_ZSET;
    case KIND_HASH:
    case KIND_HASH_ZIP:
    case KIND_HASH_TIMED:
    case KIND_HASH_TIMED_PACK:
    case KIND_HASH_PACK: return ITEM_HASH;
    case KIND_STREAM:
    case KIND_STREAM_COUNTED:
    case KIND_STREAM_ACTIVE: return ITEM_STREAM;
    default: return ITEM_NONE; /* `kind` comes from the payload and can be any byte. */
    }
}

static bool read(struct reading *r, enum dump_kind kind, struct buf *room)
{
    struct bytes s;

    if (r->type == ITEM_STREAM) return undump_stream(r, kind);
    switch ((int)kind) {
    case KIND_LIST:
    case KIND_SET:
    case KIND_ZSET:
    case KIND_ZSET_TEXT:
    case KIND_HASH: return take_plain(r, kind, room);
    case KIND_HASH_TIMED: return take_timed(r, room);
    case KIND_HASH_TIMED_PACK: return take_timed_pack(r, room);
    case KIND_LIST_ZIPS:
    case KIND_LIST_PACKS: return take_parts(r, kind, room);
    default: break;
    }
    if (!undump_next(r, room, &s)) return false;
    switch ((int)kind) {
    case KIND_STRING: buf_put(r->out, s.at, s.len); return true;
    case KIND_SET_INTS: return take_ints(r, s);
    case KIND_ZSET_ZIP:
    case KIND_LIST_ZIP:
    case KIND_HASH_ZIP: return take_zip(r, s);
    case KIND_SET_PACK:
    case KIND_ZSET_PACK:
    case KIND_HASH_PACK: return take_pack(r, s);
    default: return false;
    }
}

bool undump_string(struct cursor *in, struct buf *room, struct bytes *out)
{
    struct reading r = {.in = *in, .mem = room->mem};
    const bool good = undump_next(&r, room, out);

    *in = r.in;
    return good;
}

bool undump_is_whole(struct bytes payload)
{
    if (payload.len <= DUMP_TAIL) return false;

    const struct bytes before = {payload.at, payload.len - sizeof(uint64_t)};
    return load_u16le(payload.at + payload.len - DUMP_TAIL) <= DUMP_VERSION_MAX &&
           load_u64le(before.at + before.len) == crc64(0, before);
}

enum error_code undump(struct bytes payload, struct undumped *out)
{
    struct mem *mem = out->value.mem;
    struct buf room = buf_new(mem);
    struct reading r = {.in = cursor_of(payload),
                        .mem = mem,
                        .out = &out->value,
                        .now = out->now,
                        .refusal = ERROR_DUMP_DATA,
                        .name = buf_new(mem),
                        .key = buf_new(mem)};
    uint8_t kind = 0;

    check(payload.len > DUMP_TAIL);
    r.in.end -= DUMP_TAIL;
    bool good = get_u8(&r.in, &kind);
    r.type = out->type = type_of((enum dump_kind)kind);
    good = good && r.type != ITEM_NONE && read(&r, (enum dump_kind)kind, &room) &&
           cursor_left(&r.in) == 0 && !r.named &&
           (r.type == ITEM_STRING || r.n > 0 || r.any_expired) && are_distinct(&r);
    buf_free(&room);
    buf_free(&r.name);
    buf_free(&r.key);
    out->elements = r.n;
    out->timed = kind == KIND_HASH_TIMED || kind == KIND_HASH_TIMED_PACK;
    return good ? ERROR_NONE : r.refusal;
}

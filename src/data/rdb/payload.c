/* SPDX-License-Identifier: Apache-2.0 */
/* Decodes the payload of RESTORE into the elements of a collection's tree (undump() in
 * dump.h), within the server's memory limit. */
#include "base/hash.h"
#include "data/collection/bulk.h"
#include "data/collection/field_ttl.h"
#include "data/rdb/undump.h"

struct building {
    struct undumped *u;
    struct buf key;
    bool any_expired;
    uint64_t expanded;    /* Number of bytes produced by LZF decompression. */
    uint64_t n_unordered; /* Number of elements that could be duplicates. */
};

static bool has_memory(struct reading *r, uint64_t bytes)
{
    return undump_fits(r, "the value", bytes, mem_left(r->mem), ERROR_WRITE_MEMORY);
}

/* Returns whether the output may grow by `more` bytes. A small compressed payload can
 * expand to a very large value. */
static bool may_grow(struct reading *r, uint64_t so_far, uint64_t more)
{
    enum { SMALL_BYTES = 8 << 20 };
    /* Storing the value needs at least as much memory again. A large value that cannot be
     * stored therefore fails here, long before memory is full. */
    const uint64_t need = so_far > SMALL_BYTES ? so_far + more : more;

    return undump_fits(r, "the value", so_far + more, BULK_ENTRY_MAX, ERROR_WRITE_LARGE) &&
           has_memory(r, need);
}

static bool may_expand(struct reading *r, uint64_t len)
{
    struct building *b = r->ctx;

    if (!may_grow(r, b->expanded, len)) return false;
    b->expanded += len;
    return true;
}

/* Returns whether an element with this tree key could occur twice in a payload. The
 * positions of a list and the IDs of a stream's entries always ascend. */
static bool may_repeat(struct bytes key)
{
    return key.at[0] != PART_LIST && key.at[0] != PART_ENTRIES;
}

/* Returns whether the decoded elements have distinct tree keys. */
static bool are_distinct(struct reading *r)
{
    const struct building *b = r->ctx;
    struct cursor in = cursor_of(buf_bytes(&b->u->value));
    struct bytes key, value;
    bool distinct = true;
    size_t n = 0;

    if (b->n_unordered < 2) return true;
    if (!has_memory(r, b->n_unordered * SORT_ITEM_BYTES)) return false;
    struct sort_item *items = mem_alloc(r->mem, b->n_unordered * sizeof *items);
    for (const uint8_t *at = in.at; get_blob(&in, &key) && get_blob(&in, &value); at = in.at)
        if (may_repeat(key)) items[n++] = (struct sort_item){hash64(key) >> 32, at};
    sort_items(items, n, gathered_compare, r->mem);
    for (size_t i = 1; i < n && distinct; i++)
        distinct = items[i - 1].head != items[i].head ||
                   gathered_compare(&items[i - 1], &items[i]) != 0;
    mem_free(r->mem, items, n * sizeof *items);
    return distinct;
}

/* Appends an element with the tree key b->key and this value to the result. */
static bool put(struct reading *r, struct bytes value)
{
    struct building *b = r->ctx;
    struct buf *out = &b->u->value;

    if (!may_grow(r, out->len, b->key.len + value.len)) return false;
    b->u->elements++;
    b->n_unordered += may_repeat(buf_bytes(&b->key));
    buf_put_blob(out, buf_bytes(&b->key));
    buf_put_blob(out, value);
    return true;
}

static bool put_element(struct reading *r, const struct undump_element *e)
{
    static_assert((int)SCORE_BYTES == (int)FIELD_TTL_BYTES, "one array holds either");
    struct building *b = r->ctx;
    uint8_t number[SCORE_BYTES];

    if (e->expiry_ms != 0 && e->expiry_ms < b->u->now.ms) {
        b->any_expired = true;
        return true;
    }
    b->key.len = 0;
    if (r->type == ITEM_LIST)
        part_put_place(&b->key, PART_MIDDLE + b->u->elements);
    else
        part_put_field(&b->key, e->name);
    if (r->type == ITEM_ZSET) {
        score_store(number, e->score);
        return put(r, (struct bytes){number, sizeof number});
    }
    if (!put(r, e->value)) return false;
    if (e->expiry_ms == 0) return true;
    b->key.at[0] = PART_TIMES;
    store_u64be(number, (uint64_t)e->expiry_ms);
    return put(r, (struct bytes){number, sizeof number});
}

static bool put_stream(struct reading *r, const struct stream_key *key, struct bytes value)
{
    struct building *b = r->ctx;

    stream_key_encode(&b->key, key);
    return put(r, value);
}

static const struct undump_sink sink = {
    .element = put_element, .stream = put_stream, .may_expand = may_expand};

static bool put_string(struct reading *r, struct buf *out)
{
    struct bytes s;

    if (!undump_next(r, out, &s)) return false;
    if (s.at != out->at) buf_put(out, s.at, s.len);
    return true;
}

bool undump_string(struct cursor *in, struct buf *room, struct bytes *out)
{
    struct building b = {0};
    struct reading r = {.in = *in, .mem = room->mem, .sink = &sink, .ctx = &b};
    const bool good = undump_next(&r, room, out);

    *in = r.in;
    return good;
}

static uint16_t version_of(struct bytes payload)
{
    return load_u16le(payload.at + payload.len - DUMP_TAIL);
}

bool undump_is_whole(struct bytes payload)
{
    if (payload.len <= DUMP_TAIL) return false;

    const struct bytes before = {payload.at, payload.len - sizeof(uint64_t)};
    return undump_knows_version(version_of(payload)) &&
           load_u64le(before.at + before.len) == crc64(0, before);
}

enum error_code undump(struct bytes payload, struct undumped *out)
{
    check(payload.len > DUMP_TAIL);
    const enum dump_kind kind = undump_kind(payload.at[0], version_of(payload));
    struct building b = {.u = out, .key = buf_new(out->value.mem)};
    struct reading r = {.in = {payload.at + 1, payload.at + payload.len - DUMP_TAIL},
                        .mem = out->value.mem,
                        .sink = &sink,
                        .ctx = &b,
                        .cause = out->unsupported};
    bool good;

    out->type = undump_type(kind);
    out->timed = dump_has_field_ttls(kind);
    out->elements = 0;
    if (out->type == ITEM_NONE)
        good = undump_refuse_kind(&r, kind, version_of(payload));
    else if (out->type == ITEM_STRING)
        good = put_string(&r, &out->value);
    else
        good = undump_collection(&r, kind) && (out->elements > 0 || b.any_expired) &&
               are_distinct(&r);
    buf_free(&b.key);
    if (!r.is_unsupported) out->unsupported[0] = 0;
    if (good && cursor_left(&r.in) == 0) return ERROR_NONE;
    return r.refusal != ERROR_NONE ? r.refusal : ERROR_DUMP_DATA;
}

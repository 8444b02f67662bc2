/* SPDX-License-Identifier: Apache-2.0 */
/* Encodes and decodes the storage engine's keys, the records of stored items, and each
 * shard's root record (its checkpoint metadata). See record.h. */
#include "store/disk/record.h"

#include <string.h>

#include "base/check.h"
#include "base/hash.h"
#include "data/collection/field_ttl.h"

static_assert(EXPIRY_KEY_HEADER_BYTES + KEY_SUFFIX_MAX + 1 <= KV_KEY_MAX,
              "a deadline's key and its successor fit");
static_assert(DATA_KEY_HEADER_BYTES + KEY_SUFFIX_MAX + 4 <= KV_KEY_MAX, "a piece's key fits");

enum { ROOT_FORMAT = 1, ROOT_FORMAT_PARTIAL = 2 };

struct bytes engine_key_suffix(struct bytes key, uint8_t scratch[KEY_SUFFIX_MAX])
{
    if (key.len <= STORE_INLINE_KEY_MAX) return key;

    const struct hash128 h = hash128(key);
    memcpy(scratch, key.at, STORE_INLINE_KEY_MAX);
    store_u64be(scratch + STORE_INLINE_KEY_MAX, h.hi);
    store_u64be(scratch + STORE_INLINE_KEY_MAX + 8, h.lo);
    return (struct bytes){scratch, KEY_SUFFIX_MAX};
}

void engine_key_for_root(struct engine_key *k, struct group_id group)
{
    engine_key_for_prefix(k, 'R', group.v);
}

void engine_key_for_gen_counter(struct engine_key *k)
{
    k->at[0] = 'G';
    k->len = 1;
}

void engine_key_for_prefix(struct engine_key *k, char kind, uint32_t gen)
{
    k->at[0] = (uint8_t)kind;
    store_u32be(k->at + 1, gen);
    k->len = 5;
}

static void put_suffix(struct engine_key *k, struct bytes suffix)
{
    check(suffix.len <= KEY_SUFFIX_MAX);

    if (suffix.len > 0) memcpy(k->at + k->len, suffix.at, suffix.len);
    k->len += (uint32_t)suffix.len;
}

void engine_key_for_item(struct engine_key *k, uint32_t gen, uint64_t position, struct bytes suffix)
{
    engine_key_for_prefix(k, 'D', gen);
    store_u64be(k->at + 5, position);
    k->len = DATA_KEY_HEADER_BYTES;
    put_suffix(k, suffix);
}

void engine_key_for_piece(struct engine_key *k, uint32_t gen, uint64_t position,
                          struct bytes suffix, uint32_t n)
{
    engine_key_for_item(k, gen, position, suffix);
    k->at[0] = 'P';
    store_u32be(k->at + k->len, n);
    k->len += 4;
}

void engine_key_for_expiry(struct engine_key *k, uint32_t gen, int64_t expires_at_ms,
                           uint64_t position, struct bytes suffix)
{
    check(expires_at_ms > 0);

    engine_key_for_prefix(k, 'T', gen);
    store_u64be(k->at + 5, (uint64_t)expires_at_ms);
    store_u64be(k->at + 13, position);
    k->len = EXPIRY_KEY_HEADER_BYTES;
    put_suffix(k, suffix);
}

bool engine_key_has_prefix(struct bytes key, char kind, uint32_t gen)
{
    return key.len >= 5 && key.at[0] == (uint8_t)kind && load_u32be(key.at + 1) == gen;
}

struct data_key page_data_key(struct tree_id id, uint64_t number, uint8_t key[PAGE_KEY_BYTES])
{
    const struct bytes name = {key, PAGE_KEY_BYTES};
    page_key_encode(key, id, number);
    return (struct data_key){page_position_of(name).v, name};
}

bool data_key_decode(struct bytes key, struct data_key *out)
{
    if (key.len < DATA_KEY_HEADER_BYTES || key.len >= KV_KEY_MAX) return false;

    out->position = load_u64be(key.at + 5);
    out->suffix = (struct bytes){key.at + DATA_KEY_HEADER_BYTES, key.len - DATA_KEY_HEADER_BYTES};
    return true;
}

bool expiry_key_decode(struct bytes key, int64_t *expires_at_ms, struct data_key *out)
{
    if (key.len < EXPIRY_KEY_HEADER_BYTES || key.len > EXPIRY_KEY_HEADER_BYTES + KEY_SUFFIX_MAX)
        return false;

    *expires_at_ms = (int64_t)load_u64be(key.at + 5);
    out->position = load_u64be(key.at + 13);
    out->suffix = (struct bytes){key.at + EXPIRY_KEY_HEADER_BYTES,
                                 key.len - EXPIRY_KEY_HEADER_BYTES};
    return true;
}

bool record_decode(struct bytes in, struct item_record *out)
{
    if (in.len < RECORD_HEADER_BYTES) return false;

    const uint8_t type = in.at[0];
    const uint8_t flags = in.at[1];
    if (type == ITEM_NONE ||
        (type >= ITEM_TYPE_END && type != ITEM_PAGE && type != ITEM_EXTERNAL_VALUE))
        return false;
    if ((flags & ~RECORD_FLAG_ALL) != 0) return false;

    struct cursor c = cursor_of(
        (struct bytes){in.at + RECORD_HEADER_BYTES, in.len - RECORD_HEADER_BYTES});
    struct bytes key = {NULL, 0};
    if ((flags & RECORD_LONG_KEY) != 0) {
        if (!get_blob(&c, &key)) return false;
        if (key.len <= STORE_INLINE_KEY_MAX || key.len > KEY_MAX) return false;
    }
    struct bytes meta = {NULL, 0};
    if ((flags & RECORD_META) != 0) {
        if (!get_blob(&c, &meta)) return false;
        if (meta.len == 0 || meta.len > ITEM_META_MAX) return false;
    }
    struct bytes value = {c.at, cursor_remaining(&c)};
    uint64_t length = value.len;
    if ((flags & RECORD_PIECES) != 0) {
        if (!get_u64(&c, &length) || cursor_remaining(&c) != 0) return false;
        if (length > STORED_VALUE_MAX) return false;
        value = (struct bytes){NULL, 0};
    }
    if ((length > STORE_PIECE_BYTES) != ((flags & RECORD_PIECES) != 0)) return false;

    *out = (struct item_record){
        .type = (enum item_type)type,
        .flags = flags,
        .expires_at_ms = (int64_t)load_u64le(in.at + 2),
        .changed_at_index = {load_u64le(in.at + 10)},
        .key = key,
        .meta = meta,
        .value = value,
        .length = length,
    };
    return true;
}

int64_t record_earliest_expiry_ms(const struct item_record *r)
{
    return r->type == ITEM_HASH ? hash_first_expiry_ms(r->value, r->expires_at_ms)
                                : r->expires_at_ms;
}

/* A reference-counted copy of store_base.extra, the opaque metadata that a shard saves
 * with each checkpoint. The bytes never change, so the background job thread may read
 * them. Only the event loop changes the reference count, `refs`. */
struct root_extra {
    uint32_t refs;
    uint32_t len;
    uint8_t at[];
};

static void release_root_extra(struct root_extra *extra, struct mem *mem)
{
    if (extra != NULL && --extra->refs == 0) mem_free(mem, extra, sizeof *extra + extra->len);
}

void root_record_set_base(struct root_record *root, struct mem *mem, const struct store_base *base)
{
    struct root_extra *extra = NULL;

    check(base->extra.len <= ROOT_EXTRA_BYTES_MAX);
    if (base->extra.len > 0) {
        extra = mem_alloc(mem, sizeof *extra + base->extra.len);
        extra->refs = 1;
        extra->len = (uint32_t)base->extra.len;
        memcpy(extra->at, base->extra.at, base->extra.len);
    }
    release_root_extra(root->extra, mem);
    root->index = base->index;
    root->term = base->term;
    root->extra = extra;
}

void root_record_copy(struct root_record *to, struct mem *mem, const struct root_record *from)
{
    if (from->extra != NULL) from->extra->refs++;
    release_root_extra(to->extra, mem);
    *to = *from;
}

void root_record_free(struct root_record *root, struct mem *mem)
{
    release_root_extra(root->extra, mem);
    *root = (struct root_record){0};
}

struct store_base root_record_base(const struct root_record *root)
{
    struct store_base base = {root->index, root->term, {NULL, 0}};

    if (root->extra != NULL) base.extra = (struct bytes){root->extra->at, root->extra->len};
    return base;
}

size_t root_record_encode(const struct root_record *root, uint8_t out[ROOT_RECORD_BYTES_MAX])
{
    out[0] = root->partial_index.v == 0 ? ROOT_FORMAT : ROOT_FORMAT_PARTIAL;
    store_u64le(out + 1, root->index.v);
    store_u64le(out + 9, root->term.v);
    store_u32le(out + 17, root->gen);
    store_u64le(out + 21, root->keys);
    store_u64le(out + 29, root->system_items);

    const struct bytes extra = root_record_base(root).extra;
    size_t len = 37 + store_varint(out + 37, extra.len);
    if (extra.len > 0) memcpy(out + len, extra.at, extra.len);
    len += extra.len;
    if (root->partial_index.v == 0) return len;
    store_u64le(out + len, root->partial_index.v);
    store_u64le(out + len + 8, root->partial_term.v);
    return len + 16;
}

bool root_record_decode(struct bytes in, struct mem *mem, struct root_record *out)
{
    if (kv_is_corrupt(in)) return false;
    struct cursor c = cursor_of(in);
    struct root_record r = {.extra = out->extra};
    struct store_base base;
    uint8_t format;

    if (!get_u8(&c, &format) || (format != ROOT_FORMAT && format != ROOT_FORMAT_PARTIAL))
        return false;
    if (!get_u64(&c, &base.index.v) || !get_u64(&c, &base.term.v) || !get_u32(&c, &r.gen) ||
        !get_u64(&c, &r.keys) || !get_u64(&c, &r.system_items) || !get_blob(&c, &base.extra))
        return false;
    if (format == ROOT_FORMAT_PARTIAL &&
        (!get_u64(&c, &r.partial_index.v) || !get_u64(&c, &r.partial_term.v) ||
         r.partial_index.v <= base.index.v))
        return false;
    if (cursor_remaining(&c) != 0 || r.gen == 0 || base.extra.len > ROOT_EXTRA_BYTES_MAX)
        return false;
    root_record_set_base(&r, mem, &base);
    *out = r;
    return true;
}

bool gen_entry_decode(struct bytes in, enum gen_state *state, struct group_id *group)
{
    if (in.len != GEN_ENTRY_BYTES) return false;
    if (in.at[0] != GEN_OBSOLETE && in.at[0] != GEN_PARTIAL_SNAPSHOT) return false;

    *state = (enum gen_state)in.at[0];
    group->v = load_u32le(in.at + 1);
    return true;
}

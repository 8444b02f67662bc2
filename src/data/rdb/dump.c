/* SPDX-License-Identifier: Apache-2.0 */
/* Writes the parts of a DUMP payload. dump.h describes the format. */
#include "data/rdb/dump.h"

#include "base/in_steps.h"
#include "data/collection/field_ttl.h"
#include "data/type.h"

enum { LENGTH_6_BIT_LIMIT = 64, LENGTH_14_BIT_LIMIT = 16384 };

void dump_put_type(struct buf *out, enum item_type type)
{
    buf_put_u8(out, (uint8_t)data_type_of(type)->dump_kind);
}

void dump_put_length(struct buf *out, uint64_t len)
{
    if (len < LENGTH_6_BIT_LIMIT) {
        buf_put_u8(out, (uint8_t)len);
    } else if (len < LENGTH_14_BIT_LIMIT) {
        buf_put_u8(out, (uint8_t)(0x40 | len >> 8));
        buf_put_u8(out, (uint8_t)len);
    } else if (len <= UINT32_MAX) {
        buf_put_u8(out, 0x80);
        store_u32be(buf_extend(out, sizeof(uint32_t)), (uint32_t)len);
    } else {
        buf_put_u8(out, 0x81);
        store_u64be(buf_extend(out, sizeof len), len);
    }
}

void dump_put_string(struct buf *out, struct bytes s)
{
    dump_put_length(out, s.len);
    buf_put(out, s.at, s.len);
}

void dump_put_list(struct buf *out, struct dump_list *items)
{
    dump_put_length(out, items->n);
    buf_put_in_steps(out, buf_bytes(&items->encoded));
    buf_free(&items->encoded);
    items->n = 0;
}

static uint64_t encoded_length_bytes(uint64_t len)
{
    return len < LENGTH_6_BIT_LIMIT ? 1 : len < LENGTH_14_BIT_LIMIT ? 2 : len <= UINT32_MAX ? 5 : 9;
}

void dump_put_score(struct buf *out, double score)
{
    buf_put(out, &score, sizeof score);
}

bool rdb_kind_has_field_ttls(enum rdb_kind kind)
{
    return (kind >= KIND_HASH_TTL_PRE_GA && kind <= KIND_HASH_TTL_LISTPACK) ||
           kind == KIND_VALKEY_HASH_TTL;
}

static uint16_t oldest_version_for_kind(enum rdb_kind kind)
{
    if (kind == KIND_STREAM_AMBIGUOUS) return 0;
    if (kind >= KIND_VALKEY) return DUMP_VERSION_VALKEY;
    if (kind >= KIND_STREAM_NACK) return 14;
    if (kind >= KIND_STREAM_IDMP) return 13;
    if (kind >= KIND_HASH_TTL_PRE_GA) return 12;
    if (kind >= KIND_SET_LISTPACK) return 11;
    if (kind >= KIND_HASH_LISTPACK) return 10;
    return kind == KIND_STREAM ? 9 : 8;
}

void dump_put_footer(struct buf *out, enum rdb_kind kind, uint64_t crc)
{
    const size_t at = out->len;

    buf_put_u16(out, oldest_version_for_kind(kind));
    buf_put_u64(out, crc64(crc, (struct bytes){out->at + at, out->len - at}));
}

void dump_put_collection_header(struct buf *out, const struct collection *c, enum item_type type,
                                uint64_t count)
{
    if (c->ttls.count > 0) {
        buf_put_u8(out, KIND_HASH_TTL);
        buf_put_u64(out, (uint64_t)c->ttls.first_expiry_ms);
    } else {
        dump_put_type(out, type);
    }
    dump_put_length(out, count);
}

void dump_walk_begin(struct ordered_walk *w, const struct collection *c, enum item_type type)
{
    ordered_walk_begin(w, c, type == ITEM_HASH ? type : ITEM_NONE, 0);
}

static uint64_t relative_field_expiry(const struct collection *c,
                                      const struct tree_element *element)
{
    const int64_t ms = field_ttl_expiry_ms(c, element->key);

    return ms == 0 ? 0 : (uint64_t)(ms - c->ttls.first_expiry_ms + 1);
}

void dump_put_element(struct buf *out, const struct collection *c, enum item_type type,
                      const struct tree_element *element)
{
    if (c->ttls.count > 0) dump_put_length(out, relative_field_expiry(c, element));
    if (type_has_flag(type, TYPE_HAS_NAMES)) dump_put_string(out, tree_key_member(element->key));
    if (type_has_flag(type, TYPE_HAS_OWN_LAYOUT)) dump_put_string(out, element->key);
    if (type_has_flag(type, TYPE_HAS_SCORES)) dump_put_score(out, tree_key_score(element->key));
    if (type_has_flag(type, TYPE_HAS_VALUES)) dump_put_length(out, element->value.len);
}

uint64_t dump_element_bytes(const struct collection *c, enum item_type type,
                            const struct tree_element *element)
{
    const bool has_value = type_has_flag(type, TYPE_HAS_VALUES);
    uint64_t len = has_value ? encoded_length_bytes(element->value.len) + element->value.len : 0;

    if (c->ttls.count > 0) len += encoded_length_bytes(relative_field_expiry(c, element));
    if (type_has_flag(type, TYPE_HAS_NAMES)) {
        const uint64_t name = tree_key_member(element->key).len;
        len += encoded_length_bytes(name) + name;
    }
    if (type_has_flag(type, TYPE_HAS_OWN_LAYOUT))
        len += encoded_length_bytes(element->key.len) + element->key.len;
    return type_has_flag(type, TYPE_HAS_SCORES) ? len + sizeof(double) : len;
}

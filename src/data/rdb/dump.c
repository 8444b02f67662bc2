/* SPDX-License-Identifier: Apache-2.0 */
/* Writes the parts of a DUMP payload and computes its CRC64. dump.h describes the
 * format. */
#include "data/rdb/dump.h"

#include "base/check.h"
#include "data/collection/field_ttl.h"

enum { LENGTH_6 = 64, LENGTH_14 = 16384 };
/* The polynomial of [REDIS crc64.c], in reflected bit order. */
#define CRC64_POLYNOMIAL UINT64_C(0x95ac9329ac4bc9b5)

static uint64_t crc_step(uint64_t crc, uint32_t bits)
{
    while (bits-- > 0)
        crc = crc >> 1 ^ ((crc & 1) != 0 ? CRC64_POLYNOMIAL : 0);
    return crc;
}

/* Computes the CRC eight bytes at a time ("slicing by 8"). `len` must be a multiple of
 * 8. */
static uint64_t crc_words(uint64_t crc, const uint8_t *at, size_t len)
{
    uint64_t table[8][256];

    for (uint32_t i = 0; i < 256; i++)
        table[0][i] = crc_step(i, 8);
    for (uint32_t k = 1; k < 8; k++)
        for (uint32_t i = 0; i < 256; i++)
            table[k][i] = table[k - 1][i] >> 8 ^ table[0][table[k - 1][i] & 255];
    for (size_t i = 0; i < len; i += 8) {
        const uint64_t word = crc ^ load_u64le(at + i);
        crc = 0;
        for (uint32_t k = 0; k < 8; k++)
            crc ^= table[7 - k][word >> 8 * k & 255];
    }
    return crc;
}

/* The lookup tables are built on every call. Short inputs are therefore processed four
 * bits at a time, which needs only a small table. */
uint64_t crc64(uint64_t crc, struct bytes b)
{
    enum { WORDS_FROM = 2048 };
    const size_t in_words = b.len >= WORDS_FROM ? b.len - b.len % 8 : 0;
    uint64_t half[16];

    if (in_words > 0) crc = crc_words(crc, b.at, in_words);
    for (uint32_t i = 0; i < 16; i++)
        half[i] = crc_step(i, 4);
    for (size_t i = in_words; i < b.len; i++) {
        crc ^= b.at[i];
        crc = half[crc & 15] ^ crc >> 4;
        crc = half[crc & 15] ^ crc >> 4;
    }
    return crc;
}

void dump_put_type(struct buf *out, enum item_type type)
{
    static const uint8_t types[ITEM_TYPE_END] = {[ITEM_STRING] = KIND_STRING,
                                                 [ITEM_LIST] = KIND_LIST,
                                                 [ITEM_SET] = KIND_SET,
                                                 [ITEM_HASH] = KIND_HASH,
                                                 [ITEM_ZSET] = KIND_ZSET};
    buf_put_u8(out, types[type]);
}

void dump_put_length(struct buf *out, uint64_t len)
{
    uint8_t bytes[sizeof len];

    if (len < LENGTH_6) {
        buf_put_u8(out, (uint8_t)len);
    } else if (len < LENGTH_14) {
        buf_put_u8(out, (uint8_t)(0x40 | len >> 8));
        buf_put_u8(out, (uint8_t)len);
    } else if (len <= UINT32_MAX) {
        store_u32be(bytes, (uint32_t)len);
        buf_put_u8(out, 0x80);
        buf_put(out, bytes, sizeof(uint32_t));
    } else {
        store_u64be(bytes, len);
        buf_put_u8(out, 0x81);
        buf_put(out, bytes, sizeof bytes);
    }
}

static uint64_t length_length(uint64_t len)
{
    return len < LENGTH_6 ? 1 : len < LENGTH_14 ? 2 : len <= UINT32_MAX ? 5 : 9;
}

void dump_put_score(struct buf *out, double score)
{
    buf_put(out, &score, sizeof score);
}

void dump_put_tail(struct buf *out, enum dump_kind kind, uint64_t crc)
{
    const size_t at = out->len;

    buf_put_u16(out, kind == KIND_HASH_TIMED       ? 12
                     : kind == KIND_STREAM_ACTIVE  ? 11
                     : kind == KIND_STREAM_COUNTED ? 10
                                                   : 8);
    buf_put_u64(out, crc64(crc, (struct bytes){out->at + at, out->len - at}));
}

void dump_put_head(struct buf *out, const struct collection *c, enum item_type type,
                   uint64_t count)
{
    if (c->timed.count > 0) {
        buf_put_u8(out, KIND_HASH_TIMED);
        buf_put_u64(out, (uint64_t)c->timed.first_ms);
    } else {
        dump_put_type(out, type);
    }
    dump_put_length(out, count);
}

void dump_walk_begin(struct ordered_walk *w, const struct collection *c,
                     enum item_type type)
{
    ordered_walk_begin(w, c, type == ITEM_HASH ? type : ITEM_NONE, 0);
}

static uint64_t deadline_of(const struct collection *c, const struct element *element)
{
    const int64_t ms = field_ttl_deadline_ms(c, element->key);

    return ms == 0 ? 0 : (uint64_t)(ms - c->timed.first_ms + 1);
}

void dump_put_element(struct buf *out, const struct collection *c, enum item_type type,
                      const struct element *element)
{
    if (c->timed.count > 0) dump_put_length(out, deadline_of(c, element));
    if (type != ITEM_LIST) {
        const struct bytes name = part_member(element->key);
        dump_put_length(out, name.len);
        buf_put(out, name.at, name.len);
    }
    if (type == ITEM_ZSET) dump_put_score(out, part_score(element->key));
    if (type == ITEM_HASH || type == ITEM_LIST) dump_put_length(out, element->value.len);
}

uint64_t dump_element_length(const struct collection *c, enum item_type type,
                             const struct element *element)
{
    const bool has_value = type == ITEM_HASH || type == ITEM_LIST;
    uint64_t len = has_value ? length_length(element->value.len) + element->value.len : 0;

    if (c->timed.count > 0) len += length_length(deadline_of(c, element));
    if (type != ITEM_LIST) {
        const uint64_t name = part_member(element->key).len;
        len += length_length(name) + name;
    }
    return type == ITEM_ZSET ? len + sizeof(double) : len;
}

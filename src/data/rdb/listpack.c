/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the writer and the reader for listpacks. listpack.h describes the format. */
#include "data/rdb/listpack.h"

enum {
    STRING_6 = 0x80,
    NUMBER_13 = 0xC0,
    STRING_12 = 0xE0,
    STRING_32 = 0xF0,
    NUMBER_16,
    NUMBER_64 = 0xF4,
    LISTPACK_END_MARKER = 0xFF,
};

/* Returns the size of the back-length of an item of `len` bytes, in the long form. */
static uint32_t backlen_bytes(size_t len)
{
    return len < 128 ? 1 : len < 16383 ? 2 : len < 2097151 ? 3 : len < 268435455 ? 4 : 5;
}

/* Returns whether Redis releases differ in how they encode the trailing size (back-length) of a
 * listpack item of `len` bytes. See listpack.h. */
static bool is_backlen_ambiguous(size_t len)
{
    return len == 16383 || len == 2097151 || len == 268435455;
}

/* Returns byte `i`, counted from 1, of the back-length `len` in `n` bytes. */
static uint8_t backlen_byte_at(size_t len, uint32_t i, uint32_t n)
{
    return (uint8_t)(len >> 7 * (n - i) | (i > 1 ? 0x80 : 0));
}

struct listpack listpack_new(struct mem *mem)
{
    struct listpack p = {.bytes = buf_new(mem)};

    buf_extend(&p.bytes, LISTPACK_HEADER_BYTES);
    return p;
}

static void finish_item(struct listpack *p, size_t start)
{
    const size_t len = p->bytes.len - start;
    const uint32_t n = backlen_bytes(len);

    for (uint32_t i = 1; i <= n; i++)
        buf_put_u8(&p->bytes, backlen_byte_at(len, i, n));
    p->has_ambiguous_item |= is_backlen_ambiguous(len);
    p->n_items++;
}

void listpack_put_string(struct listpack *p, struct bytes s)
{
    const size_t start = p->bytes.len;

    if (s.len < 1 << 6) {
        buf_put_u8(&p->bytes, (uint8_t)(STRING_6 | s.len));
    } else {
        buf_put_u8(&p->bytes, STRING_32);
        buf_put_u32(&p->bytes, (uint32_t)s.len);
    }
    buf_put(&p->bytes, s.at, s.len);
    finish_item(p, start);
}

void listpack_put_number(struct listpack *p, int64_t v)
{
    const size_t start = p->bytes.len;

    if (v >= 0 && v <= INT8_MAX) {
        buf_put_u8(&p->bytes, (uint8_t)v);
    } else if (v >= INT16_MIN && v <= INT16_MAX) {
        buf_put_u8(&p->bytes, NUMBER_16);
        buf_put_u16(&p->bytes, (uint16_t)v);
    } else {
        buf_put_u8(&p->bytes, NUMBER_64);
        buf_put_u64(&p->bytes, (uint64_t)v);
    }
    finish_item(p, start);
}

struct bytes listpack_finish(struct listpack *p)
{
    buf_put_u8(&p->bytes, LISTPACK_END_MARKER);
    store_u32le(p->bytes.at, (uint32_t)p->bytes.len);
    store_u16le(p->bytes.at + 4, p->n_items < UINT16_MAX ? (uint16_t)p->n_items : UINT16_MAX);
    return buf_bytes(&p->bytes);
}

/* ---- Reading ---- */

static int64_t sign_extend(uint64_t v, uint32_t bits)
{
    return (int64_t)(v << (64 - bits)) >> (64 - bits);
}

bool listpack_read_int_le(struct cursor *in, uint32_t bytes, int64_t *out)
{
    struct bytes b;
    uint64_t v = 0;

    if (bytes == 0 || !get_bytes(in, bytes, &b)) return false;
    for (uint32_t i = 0; i < bytes; i++)
        v |= (uint64_t)b.at[i] << 8 * i;
    *out = sign_extend(v, bytes * 8);
    return true;
}

bool listpack_open(struct listpack_reader *r, struct bytes pack)
{
    if (pack.len <= LISTPACK_HEADER_BYTES || load_u32le(pack.at) != pack.len ||
        pack.at[pack.len - 1] != LISTPACK_END_MARKER)
        return false;
    r->in = cursor_of(
        (struct bytes){pack.at + LISTPACK_HEADER_BYTES, pack.len - LISTPACK_HEADER_BYTES - 1});
    return true;
}

static bool format_number_item(struct listpack_reader *r, int64_t v, struct bytes *out)
{
    *out = format_i64_as_bytes(r->number, v);
    return true;
}

static bool read_item_value(struct listpack_reader *r, struct bytes *out)
{
    static const uint8_t sizes[] = {2, 3, 4, 8};
    struct cursor *in = &r->in;
    uint8_t first, low;
    uint32_t len;
    int64_t v;

    if (!get_u8(in, &first) || first > NUMBER_64) return false;
    if (first < STRING_6) return format_number_item(r, first, out);
    if (first < NUMBER_13) return get_bytes(in, first & 0x3F, out);
    if (first < STRING_12)
        return get_u8(in, &low) &&
               format_number_item(r, sign_extend((uint64_t)first << 8 | low, 13), out);
    if (first < STRING_32)
        return get_u8(in, &low) && get_bytes(in, (size_t)(first & 0x0F) << 8 | low, out);
    if (first == STRING_32) return get_u32(in, &len) && get_bytes(in, len, out);
    return listpack_read_int_le(in, sizes[first - NUMBER_16], &v) && format_number_item(r, v, out);
}

/* Reads and checks the back-length of an item of `len` bytes. */
static bool read_backlen(struct cursor *in, size_t len)
{
    uint32_t n = backlen_bytes(len);
    struct bytes tail;

    /* The long form is the short form with a zero in front. */
    if (is_backlen_ambiguous(len) && cursor_remaining(in) > 0 && in->at[0] != 0) n--;
    if (!get_bytes(in, n, &tail)) return false;
    for (uint32_t i = 1; i <= n; i++)
        if (tail.at[i - 1] != backlen_byte_at(len, i, n)) return false;
    return true;
}

bool listpack_next(struct listpack_reader *r, struct bytes *out)
{
    const uint8_t *start = r->in.at;

    return read_item_value(r, out) && read_backlen(&r->in, (size_t)(r->in.at - start));
}

bool listpack_next_number(struct listpack_reader *r, int64_t *out)
{
    struct bytes text;

    return listpack_next(r, &text) && parse_i64(text, out);
}

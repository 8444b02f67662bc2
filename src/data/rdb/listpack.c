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
    END = 0xFF,
};

/* Returns the size of the back-length of an item of `len` bytes, in the long form. */
static uint32_t tail_bytes(size_t len)
{
    return len < 128 ? 1 : len < 16383 ? 2 : len < 2097151 ? 3 : len < 268435455 ? 4 : 5;
}

/* Returns whether the back-length of an item of `len` bytes has two forms. */
static bool is_ambiguous(size_t len)
{
    return len == 16383 || len == 2097151 || len == 268435455;
}

/* Returns byte `i`, counted from 1, of the back-length `len` in `n` bytes. */
static uint8_t tail_byte(size_t len, uint32_t i, uint32_t n)
{
    return (uint8_t)(len >> 7 * (n - i) | (i > 1 ? 0x80 : 0));
}

struct listpack listpack_new(struct mem *mem)
{
    struct listpack p = {.bytes = buf_new(mem)};

    buf_extend(&p.bytes, LISTPACK_HEAD);
    return p;
}

static void item_end(struct listpack *p, size_t start)
{
    const size_t len = p->bytes.len - start;
    const uint32_t n = tail_bytes(len);

    for (uint32_t i = 1; i <= n; i++)
        buf_put_u8(&p->bytes, tail_byte(len, i, n));
    p->has_ambiguous_item |= is_ambiguous(len);
    p->items++;
}

void listpack_put(struct listpack *p, struct bytes s)
{
    const size_t start = p->bytes.len;

    if (s.len < 1 << 6) {
        buf_put_u8(&p->bytes, (uint8_t)(STRING_6 | s.len));
    } else {
        buf_put_u8(&p->bytes, STRING_32);
        buf_put_u32(&p->bytes, (uint32_t)s.len);
    }
    buf_put(&p->bytes, s.at, s.len);
    item_end(p, start);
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
    item_end(p, start);
}

struct bytes listpack_end(struct listpack *p)
{
    buf_put_u8(&p->bytes, END);
    store_u32le(p->bytes.at, (uint32_t)p->bytes.len);
    store_u16le(p->bytes.at + 4, p->items < UINT16_MAX ? (uint16_t)p->items : UINT16_MAX);
    return buf_bytes(&p->bytes);
}

/* ---- Reading ---- */

static int64_t sign_of(uint64_t v, uint32_t bits)
{
    return (int64_t)(v << (64 - bits)) >> (64 - bits);
}

bool listpack_get_signed(struct cursor *in, uint32_t bytes, int64_t *out)
{
    struct bytes b;
    uint64_t v = 0;

    if (bytes == 0 || !get_bytes(in, bytes, &b)) return false;
    memcpy(&v, b.at, bytes);
    *out = sign_of(v, bytes * 8);
    return true;
}

bool listpack_open(struct listpack_reader *r, struct bytes pack)
{
    if (pack.len <= LISTPACK_HEAD || load_u32le(pack.at) != pack.len ||
        pack.at[pack.len - 1] != END)
        return false;
    r->in = cursor_of((struct bytes){pack.at + LISTPACK_HEAD, pack.len - LISTPACK_HEAD - 1});
    return true;
}

static bool give_number(struct listpack_reader *r, int64_t v, struct bytes *out)
{
    *out = (struct bytes){(const uint8_t *)r->number, format_i64(r->number, v)};
    return true;
}

static bool get_item(struct listpack_reader *r, struct bytes *out)
{
    static const uint8_t sizes[] = {2, 3, 4, 8};
    struct cursor *in = &r->in;
    uint8_t first, low;
    uint32_t len;
    int64_t v;

    if (!get_u8(in, &first) || first > NUMBER_64) return false;
    if (first < STRING_6) return give_number(r, first, out);
    if (first < NUMBER_13) return get_bytes(in, first & 0x3F, out);
    if (first < STRING_12)
        return get_u8(in, &low) && give_number(r, sign_of((uint64_t)first << 8 | low, 13), out);
    if (first < STRING_32)
        return get_u8(in, &low) && get_bytes(in, (size_t)(first & 0x0F) << 8 | low, out);
    if (first == STRING_32) return get_u32(in, &len) && get_bytes(in, len, out);
    return listpack_get_signed(in, sizes[first - NUMBER_16], &v) && give_number(r, v, out);
}

/* Reads and checks the back-length of an item of `len` bytes. */
static bool get_tail(struct cursor *in, size_t len)
{
    uint32_t n = tail_bytes(len);
    struct bytes tail;

    /* The long form is the short form with a zero in front. */
    if (is_ambiguous(len) && cursor_left(in) > 0 && in->at[0] != 0) n--;
    if (!get_bytes(in, n, &tail)) return false;
    for (uint32_t i = 1; i <= n; i++)
        if (tail.at[i - 1] != tail_byte(len, i, n)) return false;
    return true;
}

bool listpack_get(struct listpack_reader *r, struct bytes *out)
{
    const uint8_t *start = r->in.at;

    return get_item(r, out) && get_tail(&r->in, (size_t)(r->in.at - start));
}

bool listpack_get_number(struct listpack_reader *r, int64_t *out)
{
    struct bytes text;

    return listpack_get(r, &text) && parse_i64(text, out);
}

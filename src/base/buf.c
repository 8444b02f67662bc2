/* SPDX-License-Identifier: Apache-2.0 */
/* Growth and append functions of the byte buffer; see buf.h. */
#include "base/buf.h"

#include <stdarg.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>

#include "base/check.h"

enum {
    BUF_CAP_MIN = 64,
    /* The capacity doubles up to this size and then grows by a quarter, because unused
     * capacity counts against the memory limit. */
    BUF_DOUBLING_BYTES_MAX = 16 << 20,
};

void buf_grow(struct buf *b, size_t more)
{
    check(more <= SIZE_MAX / 4 - b->len);

    const size_t need = b->len + more;
    size_t cap = b->cap > 0 ? b->cap : BUF_CAP_MIN;
    while (cap < need && cap < BUF_DOUBLING_BYTES_MAX)
        cap *= 2;
    if (cap < need) cap = need - cap > cap / 4 ? need : cap + cap / 4;
    b->at = mem_resize(b->mem, b->at, b->cap, cap);
    b->cap = cap;
}

void buf_put(struct buf *b, const void *at, size_t len)
{
    if (len == 0) return;
    memcpy(buf_extend(b, len), at, len);
}

void buf_set(struct buf *b, struct bytes v)
{
    b->len = 0;
    buf_put(b, v.at, v.len);
}

void buf_put_line(struct buf *b, struct bytes v)
{
    buf_put(b, v.at, v.len);
    buf_put_u8(b, '\n');
}

void buf_put_u16(struct buf *b, uint16_t v)
{
    store_u16le(buf_extend(b, sizeof v), v);
}

void buf_put_u32(struct buf *b, uint32_t v)
{
    store_u32le(buf_extend(b, sizeof v), v);
}

void buf_put_u64(struct buf *b, uint64_t v)
{
    store_u64le(buf_extend(b, sizeof v), v);
}

void buf_put_varint_slow(struct buf *b, uint64_t v)
{
    if (LIKELY(b->cap - b->len >= VARINT_MAX)) {
        b->len += store_varint(b->at + b->len, v);
        return;
    }
    /* Encode into a temporary array, so that a buffer whose size was reserved exactly
     * does not grow. */
    uint8_t text[VARINT_MAX];
    buf_put(b, text, store_varint(text, v));
}

void buf_put_blob(struct buf *b, struct bytes v)
{
    buf_put_varint(b, v.len);
    buf_put(b, v.at, v.len);
}

void buf_putf(struct buf *b, const char *format, ...)
{
    va_list args, args_copy;
    va_start(args, format);
    va_copy(args_copy, args);

    buf_reserve(b, BUF_CAP_MIN);
    const size_t free_bytes = b->cap - b->len;
    const int length = vsnprintf((char *)b->at + b->len, free_bytes, format, args);
    check(length >= 0);

    if ((size_t)length >= free_bytes) {
        buf_reserve(b, (size_t)length + 1);
        vsnprintf((char *)b->at + b->len, (size_t)length + 1, format, args_copy);
    }
    b->len += (size_t)length;

    va_end(args_copy);
    va_end(args);
}

void buf_remove_prefix(struct buf *b, size_t len)
{
    check(len <= b->len);

    if (len == 0) return;
    b->len -= len;
    if (b->len > 0) memmove(b->at, b->at + len, b->len);
}

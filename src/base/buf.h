/* SPDX-License-Identifier: Apache-2.0 */
/* buf - a growable run of bytes that owns its memory; encoders write into it.
 *
 *     struct buf b = buf_new(mem);
 *     buf_put_blob(&b, name);
 *     send(buf_bytes(&b));
 *     buf_free(&b);
 *
 * Owner    the buf, until buf_free() or block_take().  Pointers into it are good until
 *          the next call that may grow it.
 * Growth   doubles, large ones by a quarter, so appending n bytes is O(n) in all.
 */
#pragma once

#include <stdint.h>

#include "base/bytes.h"
#include "base/mem.h"

struct buf {
    uint8_t *at;
    size_t len, cap;
    struct mem *mem;
};

static inline struct buf buf_new(struct mem *mem)
{
    return (struct buf){NULL, 0, 0, mem};
}

static inline struct bytes buf_bytes(const struct buf *b)
{
    return (struct bytes){b->at, b->len};
}

void buf_grow(struct buf *b, size_t more); /* for the two below */

static inline void buf_reserve(struct buf *b, size_t more) /* so much room past len */
{
    if (UNLIKELY(b->cap - b->len < more)) buf_grow(b, more);
}

/* len grows; the new bytes are unset.  Never NULL, not even for nothing: callers do arithmetic on it. */
static inline uint8_t *buf_extend(struct buf *b, size_t len)
{
    if (UNLIKELY(b->cap - b->len < len || b->at == NULL)) buf_grow(b, len);
    b->len += len;
    return b->at + (b->len - len);
}

static inline void buf_free(struct buf *b) /* empty again, memory given back */
{
    if (b->cap > 0) mem_free(b->mem, b->at, b->cap);
    *b = buf_new(b->mem);
}

void buf_put(struct buf *b, const void *at, size_t len);
void buf_put_u16(struct buf *b, uint16_t v);
void buf_put_u32(struct buf *b, uint32_t v);
void buf_put_u64(struct buf *b, uint64_t v);
void buf_put_varint_long(struct buf *b, uint64_t v);
void buf_put_blob(struct buf *b, struct bytes v); /* varint length, then the bytes */
void buf_putf(struct buf *b, const char *format, ...) PRINTF_LIKE(2, 3);
void buf_cut_front(struct buf *b, size_t len); /* drop the first len bytes, memmove */

static inline void buf_put_u8(struct buf *b, uint8_t v)
{
    if (b->len == b->cap) buf_reserve(b, sizeof v);
    b->at[b->len++] = v;
}

static inline void buf_put_varint(struct buf *b, uint64_t v) /* most take one byte */
{
    if (v < 0x80)
        buf_put_u8(b, (uint8_t)v);
    else
        buf_put_varint_long(b, v);
}

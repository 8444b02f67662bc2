/* SPDX-License-Identifier: Apache-2.0 */
/* A buf is a growable byte buffer that owns its memory. All encoders write into a buf.
 *
 *      struct buf b = buf_new(mem);
 *      buf_put_blob(&b, name);
 *      send(buf_bytes(&b));
 *      buf_free(&b);
 *
 * The buf owns the bytes until buf_free() or block_from_buf(). A pointer into the buffer is
 * valid until the next call that may grow the buffer. The capacity doubles (large buffers
 * grow by a quarter), so appending n bytes takes O(n) time in total. */
#pragma once

#include <stdint.h>

#include "base/bytes.h"
#include "base/mem.h"

struct buf {
    uint8_t *at;
    size_t len, cap;
    struct mem *mem;
};

/* Returns an empty buffer that will allocate from `mem`. */
static inline struct buf buf_new(struct mem *mem)
{
    return (struct buf){NULL, 0, 0, mem};
}

/* Returns the contents of the buffer, without copying them. */
static inline struct bytes buf_bytes(const struct buf *b)
{
    return (struct bytes){b->at, b->len};
}

/* Enlarges the buffer to fit `more` additional bytes. This is the slow path of
 * buf_reserve() and buf_extend(). */
void buf_grow(struct buf *b, size_t more);

/* Ensures that `more` bytes can be appended without another allocation. */
static inline void buf_reserve(struct buf *b, size_t more)
{
    if (UNLIKELY(b->cap - b->len < more)) buf_grow(b, more);
}

/* Appends `len` uninitialized bytes and returns a pointer to them. The result is never
 * NULL, even if `len` is 0, because callers do pointer arithmetic on the result. */
static inline uint8_t *buf_extend(struct buf *b, size_t len)
{
    if (UNLIKELY(b->cap - b->len < len || b->at == NULL)) buf_grow(b, len);
    b->len += len;
    return b->at + (b->len - len);
}

/* Frees the buffer's memory. The buffer is then empty and can be used again. */
static inline void buf_free(struct buf *b)
{
    if (b->cap > 0) mem_free(b->mem, b->at, b->cap);
    *b = buf_new(b->mem);
}

/* Appends `len` bytes from `at`. */
void buf_put(struct buf *b, const void *at, size_t len);
/* Replaces the contents with a copy of `v`, which must not point into the buffer. */
void buf_set(struct buf *b, struct bytes v);
/* Appends `v` and a newline. */
void buf_put_line(struct buf *b, struct bytes v);
/* These three functions append a little-endian integer. */
void buf_put_u16(struct buf *b, uint16_t v);
void buf_put_u32(struct buf *b, uint32_t v);
void buf_put_u64(struct buf *b, uint64_t v);
/* Appends a varint of any size. This is the slow path of buf_put_varint(). */
void buf_put_varint_slow(struct buf *b, uint64_t v);
/* Appends a blob: the length of `v` as a varint, followed by the bytes of `v`. */
void buf_put_blob(struct buf *b, struct bytes v);
/* Appends text formatted as by printf(), without a terminating zero. */
void buf_putf(struct buf *b, const char *format, ...) PRINTF_LIKE(2, 3);
/* Removes the first `len` bytes and moves the remaining bytes to the front. */
void buf_remove_prefix(struct buf *b, size_t len);

/* Appends one byte. */
static inline void buf_put_u8(struct buf *b, uint8_t v)
{
    if (b->len == b->cap) buf_reserve(b, sizeof v);
    b->at[b->len++] = v;
}

/* Appends `v` as a varint (see bytes.h). The common one-byte case is handled inline. */
static inline void buf_put_varint(struct buf *b, uint64_t v)
{
    if (v < 0x80)
        buf_put_u8(b, (uint8_t)v);
    else
        buf_put_varint_slow(b, v);
}

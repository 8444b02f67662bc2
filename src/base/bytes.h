/* SPDX-License-Identifier: Apache-2.0 */
/* Byte slices, integer loads and stores, and a cursor for decoding untrusted input.
 *
 *      struct cursor in = cursor_of(body);
 *      return get_u32(&in, &id) && get_blob(&in, &name) && cursor_remaining(&in) == 0;
 *
 * A struct bytes is a slice that never owns its memory. The memory is borrowed for the
 * duration of the call, or for as long as the function that returned the slice documents.
 *
 * A varint is an unsigned LEB128 number: seven bits per byte, low bits first. A blob is a
 * varint length followed by that many bytes.
 *
 * The get_* functions read a value and advance the cursor. They return false if the input
 * is too short or a varint is malformed, and then change neither the cursor nor the
 * output. */
#pragma once

#include <stddef.h>
#include <stdint.h>
#include <string.h>

#include "base/check.h"

struct bytes {
    const uint8_t *at;
    size_t len;
};

/* Makes a slice of a string literal, without the terminating zero. */
#define BYTES_OF(literal) ((struct bytes){(const uint8_t *)(literal), sizeof(literal) - 1})

/* Expands to the arguments of the format "%.*s" for a slice or a buf. Evaluates `b` twice. */
#define BYTES_ARGS(b) (int)(b).len, (const char *)(b).at

/* Returns a slice of the C string `s`, without the terminating zero. */
static inline struct bytes bytes_of_str(const char *s)
{
    return (struct bytes){(const uint8_t *)s, strlen(s)};
}

/* Returns whether two slices have the same contents. */
static inline bool bytes_equal(struct bytes a, struct bytes b)
{
    return a.len == b.len && (a.len == 0 || memcmp(a.at, b.at, a.len) == 0);
}

/* Returns whether `b` equals the C string `text`. */
static inline bool bytes_equal_str(struct bytes b, const char *text)
{
    return bytes_equal(b, bytes_of_str(text));
}

/* Returns whether `b` starts with the C string `prefix`. */
static inline bool bytes_start_with(struct bytes b, const char *prefix)
{
    const size_t len = strlen(prefix);

    return b.len >= len && memcmp(b.at, prefix, len) == 0;
}

/* Removes the C string `prefix` from the start of *b. Returns false if *b starts differently. */
bool bytes_skip_prefix(struct bytes *b, const char *prefix);
/* Removes the bytes up to and including the first `delimiter` from *b, and sets *out to those
 * before it. Returns false, and changes nothing, if *b has no such delimiter. */
bool bytes_pop_until(struct bytes *b, char delimiter, struct bytes *out);

/* Compares two slices lexicographically and returns a negative number, 0 or a positive
 * number, like memcmp(). A prefix sorts before the longer slice. */
int bytes_compare(struct bytes a, struct bytes b);

/* Returns whether `a` equals `name`, ignoring ASCII case. Used for command and option
 * names. */
bool bytes_equal_nocase(struct bytes a, const char *name);
/* Returns whether `word` equals one of `names`, ignoring ASCII case. `names` ends with NULL. */
bool bytes_is_one_of(struct bytes word, const char *const *names);

/* The load_*le() and store_*le() functions read and write little-endian integers at
 * addresses that need not be aligned. */
static inline uint16_t load_u16le(const uint8_t *p)
{
    uint16_t v;
    memcpy(&v, p, sizeof v);
    return v;
}

static inline uint32_t load_u32le(const uint8_t *p)
{
    uint32_t v;
    memcpy(&v, p, sizeof v);
    return v;
}

static inline uint64_t load_u64le(const uint8_t *p)
{
    uint64_t v;
    memcpy(&v, p, sizeof v);
    return v;
}

static inline void store_u16le(uint8_t *p, uint16_t v)
{
    memcpy(p, &v, sizeof v);
}

static inline void store_u32le(uint8_t *p, uint32_t v)
{
    memcpy(p, &v, sizeof v);
}

static inline void store_u64le(uint8_t *p, uint64_t v)
{
    memcpy(p, &v, sizeof v);
}

/* The *be() functions read and write big-endian integers. Keys in the storage engine use
 * them, because the bytes then sort in numeric order. */
static inline void store_u64be(uint8_t *p, uint64_t v)
{
    v = __builtin_bswap64(v);
    memcpy(p, &v, sizeof v);
}

static inline uint64_t load_u64be(const uint8_t *p)
{
    return __builtin_bswap64(load_u64le(p));
}

static inline void store_u32be(uint8_t *p, uint32_t v)
{
    v = __builtin_bswap32(v);
    memcpy(p, &v, sizeof v);
}

static inline uint32_t load_u32be(const uint8_t *p)
{
    return __builtin_bswap32(load_u32le(p));
}

enum { VARINT_MAX = 10 };

/* Writes `v` as a varint and returns the number of bytes written, at most VARINT_MAX. */
static inline size_t store_varint(uint8_t *p, uint64_t v)
{
    size_t len = 0;

    for (; v >= 0x80; v >>= 7)
        p[len++] = (uint8_t)(v | 0x80);
    p[len++] = (uint8_t)v;
    return len;
}

/* Returns the varint at `*p` and advances `*p` past the varint. Checks no bounds, so the
 * bytes must have been validated before. */
static inline uint64_t load_varint(const uint8_t **p)
{
    uint64_t v = *(*p)++;

    if (LIKELY(v < 0x80)) return v;
    v &= 0x7f;
    for (uint32_t shift = 7;; shift += 7) {
        const uint8_t byte = *(*p)++;
        v |= (uint64_t)(byte & 0x7f) << shift;
        if (byte < 0x80) return v;
    }
}

static_assert(__BYTE_ORDER__ == __ORDER_LITTLE_ENDIAN__,
              "formats are stored as the machine holds them; port bytes.h first");

/* A read position in untrusted input. The unread bytes are [at, end). */
struct cursor {
    const uint8_t *at;
    const uint8_t *end;
};

/* Returns a cursor at the start of `b`. */
static inline struct cursor cursor_of(struct bytes b)
{
    /* An empty slice may point to NULL, and adding even 0 to NULL is undefined. */
    return (struct cursor){b.at, b.len > 0 ? b.at + b.len : b.at};
}

/* Returns the number of unread bytes. */
static inline size_t cursor_remaining(const struct cursor *c)
{
    return (size_t)(c->end - c->at);
}

/* get_u8() to get_u64() read a little-endian integer. They return false if the input is
 * too short. */
static inline MUST_USE bool get_u8(struct cursor *c, uint8_t *out)
{
    if (cursor_remaining(c) < sizeof *out) return false;
    *out = *c->at++;
    return true;
}

static inline MUST_USE bool get_u16(struct cursor *c, uint16_t *out)
{
    if (cursor_remaining(c) < sizeof *out) return false;
    *out = load_u16le(c->at);
    c->at += sizeof *out;
    return true;
}

static inline MUST_USE bool get_u32(struct cursor *c, uint32_t *out)
{
    if (cursor_remaining(c) < sizeof *out) return false;
    *out = load_u32le(c->at);
    c->at += sizeof *out;
    return true;
}

static inline MUST_USE bool get_u64(struct cursor *c, uint64_t *out)
{
    if (cursor_remaining(c) < sizeof *out) return false;
    *out = load_u64le(c->at);
    c->at += sizeof *out;
    return true;
}

static inline MUST_USE bool get_i64(struct cursor *c, int64_t *out)
{
    return get_u64(c, (uint64_t *)out);
}

/* Reads a timestamp, which must not be negative. */
static inline MUST_USE bool get_timestamp(struct cursor *c, int64_t *out)
{
    return get_i64(c, out) && *out >= 0;
}

/* Reads a varint of any size. This is the slow path of get_varint(). */
MUST_USE bool get_varint_slow(struct cursor *c, uint64_t *out);
/* Reads a varint of at most 10 bytes. Returns false unless the number is in its shortest
 * form. The common one-byte case is handled inline. */
static inline MUST_USE bool get_varint(struct cursor *c, uint64_t *out)
{
    if (c->at == c->end || *c->at >= 0x80) return get_varint_slow(c, out);
    *out = *c->at++;
    return true;
}

/* Reads `len` bytes as a slice that points into the input. Returns false if the input is
 * too short. */
MUST_USE bool get_bytes(struct cursor *c, size_t len, struct bytes *out);
/* Reads a blob (a varint length, then the bytes) as a slice that points into the input.
 * Returns false if the blob is malformed or incomplete. */
MUST_USE bool get_blob(struct cursor *c, struct bytes *out);

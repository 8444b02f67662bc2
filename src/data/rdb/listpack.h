/* SPDX-License-Identifier: Apache-2.0 */
/* Encodes and decodes listpacks, Redis' compact sequences of strings and integers that
 * occur in DUMP payloads.
 *
 *   listpack  u32 total bytes, u16 item count (65535 means at least that many), the
 *             items, 0xFF
 *   item      an integer or a string, then its "back-length": the size of that encoding
 *             in groups of 7 bits, which allows reading backwards
 *   integer   0 and 7 bits; 110 and 13 bits; or 0xF1 to 0xF4 and 2, 3, 4 or 8 bytes
 *   string    a length, then the bytes. The length is 10 and 6 bits; 1110 and 12 bits;
 *             or 0xF0 and u32
 *
 * An item is "ambiguous" if its encoding has 2^14 - 1, 2^21 - 1 or 2^28 - 1 bytes, as a
 * string of 16378 bytes does. Redis 8.8 and Valkey 9.1 write the back-length of such an
 * item in a short form, and earlier releases use one more byte. Each release reads only
 * its own form, and such a string has no other encoding. sennit reads both forms and
 * writes the long form. */
#pragma once

#include "base/buf.h"
#include "base/text.h"

enum { LISTPACK_HEADER_BYTES = 4 + 2 };

struct listpack {
    /* The encoded listpack. The caller of listpack_new() must free this buffer. */
    struct buf bytes;
    uint64_t n_items;
    bool has_ambiguous_item;
};

/* Returns a new, empty listpack. */
struct listpack listpack_new(struct mem *mem);
/* Appends a string item. */
void listpack_put_string(struct listpack *p, struct bytes s);
/* Appends an integer item. */
void listpack_put_number(struct listpack *p, int64_t v);
/* Completes the listpack and returns its bytes. */
struct bytes listpack_finish(struct listpack *p);

struct listpack_reader {
    struct cursor in;          /* The items that have not been read yet. */
    char number[I64_TEXT_MAX]; /* Holds the text of the last item if it was an integer. */
};

/* Starts reading a listpack. Returns false if its header or end marker is invalid. */
MUST_USE bool listpack_open(struct listpack_reader *r, struct bytes pack);
/* Reads the next item as text. Returns false at the end or if the item is corrupt. */
MUST_USE bool listpack_next(struct listpack_reader *r, struct bytes *out);
/* Works like listpack_next(), but also returns false if the item is not an integer. */
MUST_USE bool listpack_next_number(struct listpack_reader *r, int64_t *out);
/* Reads a signed little-endian integer of 1 to 8 bytes. Redis' other compact formats use
 * such integers too. Returns false if the input is too short. */
MUST_USE bool listpack_read_int_le(struct cursor *in, uint32_t bytes, int64_t *out);

/* SPDX-License-Identifier: Apache-2.0 */
/* listpack - Redis' packed run of strings and numbers, as it stands in a DUMP.
 *
 *   u32 bytes in all, u16 items (65535: that many or more), the items, 0xFF
 *   item    a number: 0 and 7 bits; 110 and 13 bits; 0xF1 to 0xF4 and 2, 3, 4 or 8 bytes
 *           a string behind its length: 10 and 6 bits; 1110 and 12 bits; 0xF0 and u32
 *           then the length of all that in groups of 7 bits, for readers that go backwards
 */
#pragma once

#include "base/buf.h"
#include "base/text.h"

enum { LISTPACK_HEAD = 4 + 2 };

struct listpack {
    struct buf bytes; /* the caller's to free */
    uint64_t items;
};

struct listpack listpack_new(struct mem *mem);
void listpack_put(struct listpack *p, struct bytes s);
void listpack_put_number(struct listpack *p, int64_t v);
struct bytes listpack_end(struct listpack *p);

struct listpack_reader {
    struct cursor in;          /* the items that are left */
    char number[I64_TEXT_MAX]; /* the item given last may lie here */
};

/* False: it is damaged, or at its end. */
MUST_USE bool listpack_open(struct listpack_reader *r, struct bytes pack);
MUST_USE bool listpack_get(struct listpack_reader *r, struct bytes *out);
MUST_USE bool listpack_get_number(struct listpack_reader *r, int64_t *out);
/* A signed little-endian number of 1 to 8 bytes, as Redis' other packed forms have them too. */
MUST_USE bool listpack_get_signed(struct cursor *in, uint32_t bytes, int64_t *out);

/* SPDX-License-Identifier: Apache-2.0 */
/* dump - a key's value as Redis' DUMP writes it and RESTORE reads it.
 *
 *   u8 type, the value, u16 version, u64 CRC64 of all before it
 *
 *   length  below 64 in a byte; 0x40 and 14 bits; 0x80 and u32; 0x81 and u64 (big-endian)
 *   string  a length and its bytes; or 0xC0 to 0xC2 and a number of 1, 2 or 4 bytes; or 0xC3, two lengths and what
 *           LZF made of it
 *
 * Written are the plain forms alone, which all versions of Redis from 4.0 on read: type 0 string, 1 list, 2 set, 4
 * hash, 5 sorted set, each with its number of elements first.  Read are also those that Redis 2.6 to 7.2 packs small
 * collections into.  Streams are not read yet.
 *
 *     dump_begin(&d, &out, type, count); dump_string(...); dump_end(&d, &out);
 *     if (!undump(payload, mem, &type, &elements)) ...
 */
#pragma once

#include "data/collection.h"

enum { DUMP_VERSION = 8, DUMP_VERSION_MAX = 11, DUMP_TAIL = 2 + 8, DUMP_LENGTH_MAX = 9 };

uint64_t crc64(uint64_t crc, struct bytes b);

void dump_put_type(struct buf *out, enum item_type type);
void dump_put_length(struct buf *out, uint64_t len); /* of a string that follows, too */
void dump_put_score(struct buf *out, double score);
void dump_put_tail(struct buf *out, uint64_t crc); /* of all before it */

/* What an element is in the payload but for the value, which follows if it is one of a hash or list. */
void dump_put_element(struct buf *out, enum item_type type,
                      const struct element *element);
uint64_t dump_element_length(enum item_type type, const struct element *element);

/* `out` gets a string's value; of a collection the key (collection.h) and the value of each element, as blobs.
 * False: it is damaged, or of a kind that is not known here. */
MUST_USE bool undump(struct bytes payload, struct mem *mem, enum item_type *type,
                     struct buf *out);
/* One string; one that is packed comes into `room`. */
MUST_USE bool undump_string(struct cursor *in, struct buf *room, struct bytes *out);
MUST_USE bool undump_is_whole(struct bytes payload); /* by its sum and version */

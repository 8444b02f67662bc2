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
 * collections into.  stream_dump.h has the form of streams.
 *
 * A hash whose fields have deadlines is type 24 of Redis 7.4: u64 the first deadline, the number of fields, and before
 * each a length: 0, or 1 more than its deadline lies behind the first.  Type 25 is read: the same u64, then a listpack
 * of name, value and deadline.
 */
#pragma once

#include "data/collection/ordered_walk.h"

enum {
    DUMP_VERSION_MAX = 12,
    DUMP_TAIL = 2 + 8,
    UNDUMP_ELEMENTS_MAX = 1 << 18, /* they are one entry, and the loop waits for it */
};

/* The first byte; the numbers are Redis'. */
enum dump_kind {
    KIND_STRING = 0,
    KIND_LIST = 1,
    KIND_SET = 2,
    KIND_ZSET_TEXT = 3,
    KIND_HASH = 4,
    KIND_ZSET = 5,
    KIND_LIST_ZIP = 10,
    KIND_SET_INTS = 11,
    KIND_ZSET_ZIP = 12,
    KIND_HASH_ZIP = 13,
    KIND_LIST_ZIPS = 14,
    KIND_STREAM = 15,
    KIND_HASH_PACK = 16,
    KIND_ZSET_PACK = 17,
    KIND_LIST_PACKS = 18,
    KIND_STREAM_COUNTED = 19,
    KIND_SET_PACK = 20,
    KIND_STREAM_ACTIVE = 21,
    KIND_HASH_TIMED = 24,
    KIND_HASH_TIMED_PACK = 25,
};

uint64_t crc64(uint64_t crc, struct bytes b);

void dump_put_type(struct buf *out, enum item_type type);
/* Of a collection but a stream: all before its `count` elements. */
void dump_put_head(struct buf *out, const struct collection *c, enum item_type type,
                   uint64_t count);
void dump_put_length(struct buf *out, uint64_t len); /* of a string that follows, too */
void dump_put_score(struct buf *out, double score);
/* `crc`: of all before it.  The version is the oldest that has the kind. */
void dump_put_tail(struct buf *out, enum dump_kind kind, uint64_t crc);

/* Begins a walk over the elements in the order of a payload.  That is insertion order for an
 * ordered hash.  The order of a set follows from its members, so a payload need not keep it. */
void dump_walk_begin(struct ordered_walk *w, const struct collection *c,
                     enum item_type type);

/* An element as the payload has it, but for the value, which follows if it is one of a hash or list. */
void dump_put_element(struct buf *out, const struct collection *c, enum item_type type,
                      const struct element *element);
uint64_t dump_element_length(const struct collection *c, enum item_type type,
                             const struct element *element);

/* One string of a payload; if it is packed, *out lies in `room`. */
MUST_USE bool undump_string(struct cursor *in, struct buf *room, struct bytes *out);

struct undumped {
    struct wall
        now;    /* the caller's: fields that have expired are left out, perhaps all */
    bool timed; /* its kind has deadlines of fields */
    enum item_type type;
    uint64_t elements;
    /* A string's; of a collection the field and the value of each effect that puts an element, as blobs.  The
     * caller makes and frees it. */
    struct buf value;
};

/* Refuses what is damaged, of an unknown kind, too large, or has an element twice. */
MUST_USE enum error_code undump(struct bytes payload, struct undumped *out);
MUST_USE bool undump_is_whole(struct bytes payload); /* by its sum and version */

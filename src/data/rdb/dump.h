/* SPDX-License-Identifier: Apache-2.0 */
/* Encodes and decodes the payloads of DUMP and RESTORE, which use Redis' RDB format for
 * values.
 *
 *   payload  u8 kind, the value, u16 RDB version, u64 CRC64 of all preceding bytes
 *   length   one byte if below 64; 0x40 and 14 bits; 0x80 and u32be; or 0x81 and u64be
 *   string   a length and the bytes; 0xC0 to 0xC2 and an integer of 1, 2 or 4 bytes;
 *            or 0xC3, two lengths and LZF-compressed bytes
 *
 * sennit writes only the plain kinds, which Redis 4.0 and later can read: 0 string, 1
 * list, 2 set, 4 hash and 5 sorted set. A collection starts with its number of elements.
 * sennit also reads the compact kinds that Redis 2.6 and later use for small collections.
 * stream_dump.h describes streams, and data/json/rdb/rdb.h describes JSON documents.
 *
 * A hash with field TTLs is written as kind 24 of Redis 7.4: u64 earliest expiry time,
 * the number of fields, then the fields. Each field is preceded by a length that is 0 for
 * no TTL, or else its expiry time minus the earliest plus 1. Kind 25 is only read: the
 * same u64, then a listpack with the name, value and expiry time of each field. Kinds
 * 22 and 23 are the same without the u64, and their times are absolute. Valkey's kind 22
 * has the number of fields, then each name, value and i64 expiry time or -1. */
#pragma once

#include "data/collection/ordered_walk.h"
#include "data/rdb_kind.h"

enum {
    /* The newest RDB versions whose types sennit knows. Valkey's own versions start at
     * 80. */
    DUMP_VERSION_REDIS = 14,
    DUMP_VERSION_VALKEY = 80,
    DUMP_FOOTER_BYTES = 2 + 8,
    RDB_ERROR_TEXT_MAX = 320,
};

/* Returns whether `kind` is a hash with field TTLs. */
bool rdb_kind_has_field_ttls(enum rdb_kind kind);

/* Returns `crc` updated with the bytes `b`, using Redis' CRC64. */
uint64_t crc64(uint64_t crc, struct bytes b);
/* Returns crc64(0, b), and charges the work to the caller's coroutine (base/coroutine.h). */
uint64_t crc64_in_steps(struct bytes b, struct mem *mem);

/* Appends the first byte of a payload: the RDB type for the plain (not compact) encoding
 * of `type`. */
void dump_put_type(struct buf *out, enum item_type type);
/* Appends the start of a payload for a collection of `count` elements. Not for
 * streams. */
void dump_put_collection_header(struct buf *out, const struct collection *c, enum item_type type,
                                uint64_t count);
/* Appends a length, which may be a count or the length of a following string. */
void dump_put_length(struct buf *out, uint64_t len);
/* Appends a string without compression. */
void dump_put_string(struct buf *out, struct bytes s);

/* Buffers a list of items, because the payload needs their count before the items. */
struct dump_list {
    struct buf encoded;
    uint64_t n;
};
/* Appends the count and the items. Frees the buffer, so that `items` is empty again. */
void dump_put_list(struct buf *out, struct dump_list *items);

/* Appends a score as a binary double. */
void dump_put_score(struct buf *out, double score);
/* Appends the RDB version and the checksum that end a DUMP payload. `crc` is the checksum
 * of the payload so far. The version is the oldest one that supports the RDB type
 * `kind`. */
void dump_put_footer(struct buf *out, enum rdb_kind kind, uint64_t crc);

/* Starts iterating over a collection's elements in the order in which DUMP writes them. A
 * small hash that stores its insertion order is written in that order. A set is written
 * in the order of its tree, because the order that clients see follows from the members
 * alone. */
void dump_walk_begin(struct ordered_walk *w, const struct collection *c, enum item_type type);

/* Appends an element. For a hash or list, the caller must then append the bytes of the
 * element's value. */
void dump_put_element(struct buf *out, const struct collection *c, enum item_type type,
                      const struct tree_element *element);
/* Returns the size of an element in a payload, including its value. */
uint64_t dump_element_bytes(const struct collection *c, enum item_type type,
                            const struct tree_element *element);

/* Reads one string of a payload. A compressed or integer-encoded string is decoded into
 * `scratch`. Returns false if the string is invalid. */
MUST_USE bool dump_read_string(struct cursor *in, struct buf *scratch, struct bytes *out);

/* The input and result of dump_decode_payload(). */
struct decoded_payload {
    /* Set by the caller. Hash fields that expired before this time are dropped, which can
     * leave no fields. */
    struct wall_time now;
    bool has_field_ttls;
    enum item_type type;
    uint64_t n_elements;
    /* A whole JSON document is decoded into one element, which expands to this many tree elements
     * and bytes when it is stored. Both are 0 for other values. */
    uint64_t expanded_elements, expanded_bytes;
    /* The decoded value. For a string, the string itself. For a collection, each
     * element's key in the collection's tree and then its value, both length-prefixed.
     * The caller creates and frees this buffer. */
    struct buf value;
    /* Empty, unless the payload is valid but sennit cannot store it. The text then names
     * the type or feature. */
    char unsupported[RDB_ERROR_TEXT_MAX];
};

/* Decodes a payload that has passed dump_footer_is_valid(). Returns an error code if the
 * payload is corrupt, has an unknown kind, is too large or contains an element twice. */
MUST_USE enum error_code dump_decode_payload(struct bytes payload, struct decoded_payload *out);
/* Returns whether all names and values of a decoded collection are within these lengths. */
bool dump_elements_fit(const struct decoded_payload *u, size_t name_max, size_t value_max);
/* Returns whether the payload has a correct checksum and a supported version. */
MUST_USE bool dump_footer_is_valid(struct bytes payload);
/* Like dump_footer_is_valid(), but charges the work to the caller's coroutine. */
MUST_USE bool dump_footer_is_valid_in_steps(struct bytes payload, struct mem *mem);

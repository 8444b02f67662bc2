/* SPDX-License-Identifier: Apache-2.0 */
/* Encodes and decodes the stored values of locks (lock.c) and request ids (dedup.c). Those files
 * describe the formats. A resharding sends the values to other servers. */
#pragma once

#include "data/item.h"

#define LOCK_TOKEN_MAX ((INT64_C(1) << 53) - 1)

struct lock_record {
    uint64_t token;
    uint32_t ttl_ms;
    /* The OWNER argument of LOCK ACQUIRE. The bytes are in the store and are valid until
     * the next store call. */
    struct bytes owner;
    /* Part of the TTL that had already elapsed when the lock was last logged; less than
     * `ttl_ms`, or 0. */
    uint32_t used_ms;
};

/* Appends a lock's value. Format 2 is used if `used_ms` is not 0. */
void lock_encode(struct buf *out, const struct lock_record *lock);
/* Returns false if `value` is not the value of a lock. */
MUST_USE bool lock_decode(struct bytes value, struct lock_record *out);

/* Appends the value of an attachment (attachment.h). */
void attachment_encode(struct buf *out, uint64_t token, struct bytes lock_name);
/* Returns false if `value` is not the value of an attachment. */
MUST_USE bool attachment_decode(struct bytes value, uint64_t *token, struct bytes *lock_name);

/* Returns whether the PUT of a lock or an attachment has a valid value. */
bool lock_item_is_valid(const struct effect *put);

/* Size of the header that precedes the reply in a stored request id's value. */
enum { DEDUP_HEAD_BYTES = 1 + 1 + 8 };

struct dedup_value {
    bool has_reply; /* False if the reply was too long to keep. */
    uint64_t fingerprint;
    struct bytes reply;
    bool is_mirrored; /* The request was executed in another cluster or another mode. */
};

/* Appends the value that is stored under a request id for deduplication. */
void dedup_value_encode(struct buf *out, const struct dedup_value *v);
/* Returns false if `value` is not the value of a request id. */
MUST_USE bool dedup_value_decode(struct bytes value, struct dedup_value *out);

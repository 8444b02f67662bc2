/* SPDX-License-Identifier: Apache-2.0 */
/* Checksums and fingerprints (XXH3), and the hash slot function of Redis Cluster. The
 * results are stored on disk and sent to other servers, so they must never change. */
#pragma once

#include "base/bytes.h"

enum { SLOTS = 16384 };

/* Returns the 64-bit XXH3 hash of `b`. */
uint64_t hash64(struct bytes b);
/* Returns the 64-bit XXH3 hash of `b` with the given seed. */
uint64_t hash64_seed(struct bytes b, uint64_t seed);
/* Returns hash64_seed() of the concatenation of `a` and `b`, such as a header and a
 * body. */
uint64_t hash64_pair(struct bytes a, struct bytes b, uint64_t seed);
/* Returns hash64() of the concatenation of the parts that next() returns. An empty part is the
 * end. */
uint64_t hash64_parts(struct bytes (*next)(void *ctx), void *ctx);

struct hash128 {
    uint64_t lo, hi;
};
/* Returns the 128-bit XXH3 hash of `b`. */
struct hash128 hash128(struct bytes b);

/* Returns the key's hash slot as Redis Cluster defines it: CRC16-XMODEM modulo 16384. If
 * the key has a hash tag (non-empty text between the first '{' and the next '}'), only
 * the tag is hashed. */
uint16_t key_slot(struct bytes key);

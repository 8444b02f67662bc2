/* SPDX-License-Identifier: Apache-2.0 */
/* Implements HyperLogLog sketches with the same byte format, hash function and estimate
 * as Redis.
 *
 *   header  "HYLL", u8 encoding (0 dense, 1 sparse), 3 zero bytes, u64le cached count
 *           (the top bit marks it as stale); the registers follow
 *   dense   6 bits per register, least significant bit first
 *   sparse  runs of registers, with n and v stored minus one:
 *             00nnnnnn           n zeros
 *             01nnnnnn nnnnnnnn  n zeros
 *             1vvvvvnn           n registers with the value v
 *
 * The count uses Ertl's improved raw estimator. */
#pragma once

#include "base/buf.h"

enum {
    HLL_INDEX_BITS = 14,
    HLL_REGISTERS = 1 << HLL_INDEX_BITS,
    HLL_HEADER_BYTES = 16,
    HLL_DENSE_BYTES = HLL_HEADER_BYTES + HLL_REGISTERS * 6 / 8,
    /* The longest possible sketch: sparse, with two bytes for every register. */
    HLL_BYTES_MAX = HLL_HEADER_BYTES + 2 * HLL_REGISTERS,
};

struct hll { /* A decoded sketch. A zeroed struct is an empty sketch. */
    uint8_t registers[HLL_REGISTERS];
    /* hll_merge() has read a HyperLogLog in the dense encoding, so hll_encode() must use
     * the dense encoding too. */
    bool dense;
};

/* Returns whether a string has the header and length of a sketch. The other functions
 * accept only strings that pass this check. */
MUST_USE bool hll_has_valid_header(struct bytes value);
/* Returns whether the sketch uses the dense encoding. */
bool hll_is_dense(struct bytes value);
/* Merges an encoded sketch into `h`. Returns false if its sparse runs are corrupt. */
MUST_USE bool hll_merge(struct hll *h, struct bytes value);
/* Encodes the sketch into the empty buffer `out`, in sparse form if possible. */
void hll_encode(const struct hll *h, struct buf *out);
/* Returns the estimated number of distinct elements. */
int64_t hll_count(const struct hll *h);

/* Adds an element and returns whether a register changed. */
bool hll_add(struct hll *h, struct bytes element);
/* Works like hll_add(), directly on a dense encoded sketch. */
bool hll_add_dense(uint8_t value[HLL_DENSE_BYTES], struct bytes element);

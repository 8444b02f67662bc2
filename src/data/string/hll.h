/* SPDX-License-Identifier: Apache-2.0 */
/* hll - a HyperLogLog sketch in the bytes that Redis uses, with its hash and its estimate.
 *
 *   "HYLL", u8 0 dense or 1 sparse, 3 zeros, u64le the last count (top bit: it is stale), then the registers
 *   dense    6 bits each, the lowest bit first
 *   sparse   runs, whose numbers are stored less one:
 *            00nnnnnn n zeros; 01nnnnnn nnnnnnnn n zeros; 1vvvvvnn n times the value v
 *
 * The count is Ertl's improved raw estimator.
 */
#pragma once

#include "base/buf.h"

enum {
    HLL_INDEX_BITS = 14,
    HLL_REGISTERS = 1 << HLL_INDEX_BITS,
    HLL_HEAD = 16,
    HLL_DENSE_BYTES = HLL_HEAD + HLL_REGISTERS * 6 / 8,
    HLL_BYTES_MAX = HLL_HEAD +
                    2 * HLL_REGISTERS, /* sparse, written as wastefully as can be */
};

struct hll { /* zeroed: empty */
    uint8_t registers[HLL_REGISTERS];
    bool dense; /* a dense one was merged into it */
};

/* By head and length.  The functions below take only such values. */
MUST_USE bool hll_is_sketch(struct bytes value);
bool hll_is_dense(struct bytes value);
/* False: the runs are corrupt. */
MUST_USE bool hll_merge(struct hll *h, struct bytes value);
void hll_encode(const struct hll *h, struct buf *out);
int64_t hll_count(const struct hll *h);

/* True: a register has grown. */
bool hll_add(struct hll *h, struct bytes element);
bool hll_add_dense(uint8_t value[HLL_DENSE_BYTES], struct bytes element);

/* SPDX-License-Identifier: Apache-2.0 */
/* A bit set of writes, which are numbered from 1. causal_cluster_test.c uses the set to
 * record which writes a site has seen. */
#pragma once

#include <stdint.h>

enum { WRITES_MAX = 1024 };

struct write_set {
    uint64_t bits[WRITES_MAX / 64];
};

static inline void write_set_add(struct write_set *s, uint32_t i)
{
    s->bits[i / 64] |= UINT64_C(1) << i % 64;
}

static inline bool write_set_has(const struct write_set *s, uint32_t i)
{
    return s->bits[i / 64] >> i % 64 & 1;
}

/* Returns the first write of `b` that is not in `a`, or 0 if there is none. */
static inline uint32_t write_set_first_missing(const struct write_set *a, const struct write_set *b)
{
    for (uint32_t i = 0; i < WRITES_MAX / 64; i++) {
        const uint64_t missing = b->bits[i] & ~a->bits[i];
        if (missing != 0) return i * 64 + (uint32_t)__builtin_ctzll(missing);
    }
    return 0;
}

/* SPDX-License-Identifier: Apache-2.0 */
/* A histogram of durations. The first bucket holds durations of at most 50 us, and each
 * further bucket doubles the limit, up to about 6.5 s. The last bucket has no limit.
 *
 * The limits are part of the metrics that operators store, and must never change. */
#pragma once

#include <stdint.h>

enum { HISTOGRAM_BUCKETS = 19, HISTOGRAM_FIRST_NS = 50000 };

struct duration_histogram {
    /* Each duration is counted in one bucket only: the counts are not cumulative. */
    uint64_t buckets[HISTOGRAM_BUCKETS];
    uint64_t sum_ns;
};

/* Returns the longest duration that belongs in `bucket`, which must not be the last. */
static inline uint64_t histogram_limit_ns(uint32_t bucket)
{
    return (uint64_t)HISTOGRAM_FIRST_NS << bucket;
}

/* Records `n` events that each took `ns`. */
static inline void histogram_add(struct duration_histogram *h, uint64_t ns, uint64_t n)
{
    uint32_t bucket = 0;

    if (ns > HISTOGRAM_FIRST_NS)
        bucket = 64 - (uint32_t)__builtin_clzll((ns - 1) / HISTOGRAM_FIRST_NS);
    h->buckets[bucket < HISTOGRAM_BUCKETS ? bucket : HISTOGRAM_BUCKETS - 1] += n;
    h->sum_ns += n * ns;
}

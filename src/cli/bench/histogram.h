/* SPDX-License-Identifier: Apache-2.0 */
/* A fixed-size latency histogram with a relative error below 1 %. Values are in nanoseconds.
 *
 * Each power of two is divided into 64 equal buckets. A bucket is represented by its midpoint, so
 * the error is at most 1/128. Values below 128 ns are exact. Values of HISTOGRAM_LIMIT_NS (18
 * minutes) or more go into the last bucket.
 *
 * Only one thread may add values. Other threads may read concurrently, and may see slightly stale
 * counts. */
#pragma once

#include <stdatomic.h>
#include <stdint.h>

enum {
    HISTOGRAM_BUCKET_BITS = 6,
    HISTOGRAM_LIMIT_BITS = 40,
    HISTOGRAM_BUCKETS = (HISTOGRAM_LIMIT_BITS - HISTOGRAM_BUCKET_BITS + 1) << HISTOGRAM_BUCKET_BITS,
};
#define HISTOGRAM_LIMIT_NS (UINT64_C(1) << HISTOGRAM_LIMIT_BITS)

/* A zeroed struct is an empty histogram. */
struct histogram {
    _Atomic uint64_t buckets[HISTOGRAM_BUCKETS];
    _Atomic uint64_t sum_ns, max_ns; /* Exact sum and maximum of the values. */
};

/* Records one latency. */
void histogram_add(struct histogram *h, uint64_t ns);
/* Adds all values of `from` to `into`. */
void histogram_merge(struct histogram *into, const struct histogram *from);
/* Subtracts `earlier`, an older copy of the same histogram, which leaves the values added
 * since that copy. The maximum is not changed. */
void histogram_subtract(struct histogram *from, const struct histogram *earlier);

/* Returns the number of recorded values. */
uint64_t histogram_count(const struct histogram *h);
/* Returns the number of values in the histogram buckets whose midpoint is below `ns`. */
uint64_t histogram_count_below(const struct histogram *h, uint64_t ns);
/* Returns the mean, or 0 if the histogram is empty. */
double histogram_mean(const struct histogram *h);
/* Returns the latency at `quantile` (0.99 for p99), or 0 if the histogram is empty. */
uint64_t histogram_quantile(const struct histogram *h, double quantile);

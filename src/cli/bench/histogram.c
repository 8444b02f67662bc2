/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the log-linear latency histogram of histogram.h. */
#include "cli/bench/histogram.h"

enum { BUCKETS_PER_POWER = 1 << HISTOGRAM_BUCKET_BITS };

/* Only one thread writes to a histogram, so relaxed loads and stores are enough and no
 * atomic increment is needed. */
static uint64_t load_relaxed(const _Atomic uint64_t *v)
{
    return atomic_load_explicit(v, memory_order_relaxed);
}

static void store_relaxed(_Atomic uint64_t *v, uint64_t to)
{
    atomic_store_explicit(v, to, memory_order_relaxed);
}

/* Returns the index of the bucket for `ns`, which is determined by the highest set bit
 * and the next HISTOGRAM_BUCKET_BITS bits. Below 128 ns the shift is 0, and each bucket is
 * 1 ns wide. */
static uint32_t bucket_index(uint64_t ns)
{
    if (ns >= HISTOGRAM_LIMIT_NS) return HISTOGRAM_BUCKETS - 1;
    const uint32_t top_bit = 63 - (uint32_t)__builtin_clzll(ns | BUCKETS_PER_POWER);
    const uint32_t shift = top_bit - HISTOGRAM_BUCKET_BITS;
    return shift * BUCKETS_PER_POWER + (uint32_t)(ns >> shift);
}

static uint64_t bucket_midpoint_ns(uint32_t bucket)
{
    if (bucket < 2 * BUCKETS_PER_POWER) return bucket;
    const uint32_t shift = bucket / BUCKETS_PER_POWER - 1;
    const uint64_t first = (uint64_t)(bucket % BUCKETS_PER_POWER + BUCKETS_PER_POWER) << shift;
    return first + (UINT64_C(1) << shift) / 2;
}

void histogram_add(struct histogram *h, uint64_t ns)
{
    _Atomic uint64_t *bucket = &h->buckets[bucket_index(ns)];

    store_relaxed(bucket, load_relaxed(bucket) + 1);
    store_relaxed(&h->sum_ns, load_relaxed(&h->sum_ns) + ns);
    if (ns > load_relaxed(&h->max_ns)) store_relaxed(&h->max_ns, ns);
}

void histogram_merge(struct histogram *into, const struct histogram *from)
{
    for (uint32_t i = 0; i < HISTOGRAM_BUCKETS; i++)
        store_relaxed(&into->buckets[i],
                      load_relaxed(&into->buckets[i]) + load_relaxed(&from->buckets[i]));
    store_relaxed(&into->sum_ns, load_relaxed(&into->sum_ns) + load_relaxed(&from->sum_ns));
    if (load_relaxed(&from->max_ns) > load_relaxed(&into->max_ns))
        store_relaxed(&into->max_ns, load_relaxed(&from->max_ns));
}

void histogram_subtract(struct histogram *from, const struct histogram *earlier)
{
    for (uint32_t i = 0; i < HISTOGRAM_BUCKETS; i++)
        store_relaxed(&from->buckets[i],
                      load_relaxed(&from->buckets[i]) - load_relaxed(&earlier->buckets[i]));
    store_relaxed(&from->sum_ns, load_relaxed(&from->sum_ns) - load_relaxed(&earlier->sum_ns));
}

uint64_t histogram_count(const struct histogram *h)
{
    uint64_t n = 0;

    for (uint32_t i = 0; i < HISTOGRAM_BUCKETS; i++)
        n += load_relaxed(&h->buckets[i]);
    return n;
}

uint64_t histogram_count_below(const struct histogram *h, uint64_t ns)
{
    uint64_t n = 0;

    for (uint32_t i = 0; i < HISTOGRAM_BUCKETS && bucket_midpoint_ns(i) < ns; i++)
        n += load_relaxed(&h->buckets[i]);
    return n;
}

double histogram_mean(const struct histogram *h)
{
    const uint64_t n = histogram_count(h);

    return n == 0 ? 0 : (double)load_relaxed(&h->sum_ns) / (double)n;
}

uint64_t histogram_quantile(const struct histogram *h, double quantile)
{
    const uint64_t n = histogram_count(h), max = load_relaxed(&h->max_ns);
    const double wanted = quantile * (double)n;
    uint64_t seen = 0;

    if (n == 0) return 0;
    for (uint32_t i = 0; i < HISTOGRAM_BUCKETS - 1; i++) {
        seen += load_relaxed(&h->buckets[i]);
        if (seen == 0 || (double)seen < wanted) continue;
        return bucket_midpoint_ns(i) < max ? bucket_midpoint_ns(i) : max;
    }
    /* The quantile is in the last bucket, which has no upper limit and so no midpoint.
     * Return the largest recorded value. */
    return max;
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the benchmark's latency histogram (cli/bench/histogram.h), whose quantiles must
 * be accurate to 1 percent. */
#include "cli/bench/histogram.h"

#include <math.h>
#include <stdlib.h>

#include "base/prng.h"
#include "unit.h"

enum { N_SAMPLES = 20000 };
static const double quantiles[] = {0.001, 0.1, 0.5, 0.9, 0.99, 0.999, 1};
enum { N_QUANTILES = sizeof quantiles / sizeof quantiles[0] };

static int compare_u64(const void *a, const void *b)
{
    const uint64_t x = *(const uint64_t *)a, y = *(const uint64_t *)b;

    return (x > y) - (x < y);
}

static void assert_within_1_percent(uint64_t reported, uint64_t exact)
{
    assert_true(fabs((double)reported - (double)exact) <= 0.01 * (double)exact);
}

/* Returns a random duration of up to 2^40 ns (about 18 minutes). Each power of two is
 * about equally likely. */
static uint64_t random_duration_ns(struct prng *prng)
{
    return prng_next(prng) >> (24 + prng_below(prng, 40));
}

static void quantiles_are_within_1_percent_of_the_exact_ones(void **state)
{
    (void)state;
    static uint64_t times[N_SAMPLES];

    for (uint64_t seed = 1; seed <= 20; seed++) {
        static struct histogram h;
        struct prng prng = prng_seed(seed);
        double sum = 0;
        h = (struct histogram){.sum_ns = 0};
        for (uint32_t i = 0; i < N_SAMPLES; i++) {
            times[i] = random_duration_ns(&prng);
            sum += (double)times[i];
            histogram_add(&h, times[i]);
        }
        qsort(times, N_SAMPLES, sizeof times[0], compare_u64);
        for (uint32_t i = 0; i < N_QUANTILES; i++) {
            const uint32_t rank = (uint32_t)ceil(quantiles[i] * N_SAMPLES);
            assert_within_1_percent(histogram_quantile(&h, quantiles[i]), times[rank - 1]);
        }
        assert_int_equal(histogram_count(&h), N_SAMPLES);
        assert_int_equal(h.max_ns, times[N_SAMPLES - 1]);
        assert_true(fabs(histogram_mean(&h) - sum / N_SAMPLES) <= 1e-6 * sum / N_SAMPLES);
    }
}

/* Tests each power of two and its two neighbours, because histogram buckets begin at
 * powers of two. */
static void bucket_boundaries_are_within_1_percent(void **state)
{
    (void)state;

    for (uint64_t power = 1; power < HISTOGRAM_LIMIT_NS; power *= 2)
        for (uint64_t ns = power - 1; ns <= power + 1 && ns < HISTOGRAM_LIMIT_NS; ns++) {
            static struct histogram h;
            h = (struct histogram){.sum_ns = 0};
            histogram_add(&h, ns);
            /* Add a larger value, so that the recorded maximum cannot make the quantile
             * exact. */
            histogram_add(&h, HISTOGRAM_LIMIT_NS);
            assert_within_1_percent(histogram_quantile(&h, 0.5), ns);
        }
}

static void empty_histogram_reports_zeros(void **state)
{
    (void)state;
    static const struct histogram h;

    assert_int_equal(histogram_count(&h), 0);
    assert_int_equal(histogram_quantile(&h, 0.99), 0);
    assert_true(histogram_mean(&h) == 0);
}

static void quantile_above_last_bucket_is_maximum(void **state)
{
    (void)state;
    static struct histogram h;

    histogram_add(&h, UINT64_C(1) << 50);
    histogram_add(&h, UINT64_C(1) << 60);
    assert_int_equal(histogram_count(&h), 2);
    assert_int_equal(histogram_quantile(&h, 0.5), UINT64_C(1) << 60);
}

static void merge_equals_adding_all_samples(void **state)
{
    (void)state;
    static struct histogram a, b, both;
    struct prng prng = prng_seed(1);

    for (uint32_t i = 0; i < N_SAMPLES; i++) {
        const uint64_t ns = random_duration_ns(&prng);
        histogram_add(i % 3 == 0 ? &a : &b, ns);
        histogram_add(&both, ns);
    }
    static struct histogram sum;
    sum = a;
    histogram_merge(&sum, &b);
    assert_memory_equal(&sum, &both, sizeof sum);
    histogram_subtract(&sum, &a);
    assert_memory_equal(sum.buckets, b.buckets, sizeof sum.buckets);
    assert_int_equal(sum.sum_ns, b.sum_ns);
}

static void count_below_matches_samples(void **state)
{
    (void)state;
    static struct histogram h;

    for (uint64_t us = 1; us <= 1000; us++)
        histogram_add(&h, us * 1000);
    assert_int_equal(histogram_count_below(&h, 0), 0);
    assert_int_equal(histogram_count_below(&h, 2000000), 1000);
    const uint64_t half = histogram_count_below(&h, 500000);
    assert_true(half >= 495 && half <= 505);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(quantiles_are_within_1_percent_of_the_exact_ones),
        cmocka_unit_test(bucket_boundaries_are_within_1_percent),
        cmocka_unit_test(empty_histogram_reports_zeros),
        cmocka_unit_test(quantile_above_last_bucket_is_maximum),
        cmocka_unit_test(merge_equals_adding_all_samples),
        cmocka_unit_test(count_below_matches_samples),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}

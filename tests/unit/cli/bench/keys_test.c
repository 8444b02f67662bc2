/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the benchmark's key distributions (cli/bench/keys.h): uniform, sequential and
 * Zipf. */
#include "cli/bench/keys.h"

#include <math.h>

#include "unit.h"

enum { N_DRAWS = 400000, N_KEYS = 1000 };

static void count_draws(struct key_distribution distribution, uint32_t counts[N_KEYS])
{
    struct prng prng = prng_seed(1);
    struct key_generator keys = key_generator_new(distribution, N_KEYS, 0);

    memset(counts, 0, N_KEYS * sizeof counts[0]);
    for (uint32_t i = 0; i < N_DRAWS; i++) {
        const uint64_t key = key_generator_next(&keys, &prng);
        assert_true(key < N_KEYS);
        counts[key]++;
    }
}

/* Asserts that `count` is within six standard deviations of `expected`. The standard
 * deviation is about the square root of `expected`. A larger difference is too unlikely
 * to occur by chance in a few thousand checks. */
static void assert_near(uint32_t count, double expected)
{
    assert_true(fabs(count - expected) <= 6 * sqrt(expected) + 1);
}

static void zipf_frequencies_follow_zipf_law(void **state)
{
    (void)state;
    static const double thetas[] = {0.01, 0.5, 0.99, 1, 1.2, 3, 10};
    uint32_t counts[N_KEYS];

    for (size_t i = 0; i < sizeof thetas / sizeof thetas[0]; i++) {
        double sum = 0;
        for (uint32_t k = 1; k <= N_KEYS; k++)
            sum += pow(k, -thetas[i]);
        count_draws((struct key_distribution){KEYS_ZIPF, thetas[i]}, counts);
        for (uint32_t k = 1; k <= N_KEYS; k++)
            assert_near(counts[k - 1], N_DRAWS * pow(k, -thetas[i]) / sum);
    }
}

static void uniform_keys_are_equally_frequent(void **state)
{
    (void)state;
    uint32_t counts[N_KEYS];

    count_draws((struct key_distribution){.kind = KEYS_UNIFORM}, counts);
    for (uint32_t k = 0; k < N_KEYS; k++)
        assert_near(counts[k], (double)N_DRAWS / N_KEYS);
}

static void sequential_keys_increase_and_wrap_around(void **state)
{
    (void)state;
    struct prng prng = prng_seed(1);
    struct key_generator keys = key_generator_new(
        (struct key_distribution){.kind = KEYS_SEQUENTIAL}, 3, 1);

    for (uint64_t i = 1; i < 10; i++)
        assert_int_equal(key_generator_next(&keys, &prng), i % 3);
}

static void extreme_zipf_parameters_stay_in_key_range(void **state)
{
    (void)state;
    static const uint64_t ns[] = {1, 2, 3, 1000000000000};
    static const double thetas[] = {1e-9, 0.99, 1 - 1e-12, 1 + 1e-12, 10};
    struct prng prng = prng_seed(1);

    for (size_t i = 0; i < sizeof ns / sizeof ns[0]; i++)
        for (size_t t = 0; t < sizeof thetas / sizeof thetas[0]; t++) {
            const struct key_distribution distribution = {KEYS_ZIPF, thetas[t]};
            struct key_generator keys = key_generator_new(distribution, ns[i], 0);
            for (uint32_t k = 0; k < 10000; k++)
                assert_true(key_generator_next(&keys, &prng) < ns[i]);
        }
}

static void distribution_text_round_trips(void **state)
{
    (void)state;
    static const char *const good[] = {"uniform", "sequential", "zipf:0.99", "zipf:1.5"};
    static const char *const bad[] = {
        "",        "Uniform",  "zip",     "zipf:",   "zipf:0",   "zipf:-1",
        "zipf:11", "zipf:nan", "zipf0.9", "zipf:1x", "uniform:1"};
    struct key_distribution d;
    char text[DISTRIBUTION_TEXT_MAX];

    for (size_t i = 0; i < sizeof good / sizeof good[0]; i++) {
        assert_true(distribution_parse(bytes_of_str(good[i]), &d));
        assert_string_equal(distribution_format(&d, text), good[i]);
    }
    assert_true(distribution_parse(BYTES_OF("zipf"), &d));
    assert_string_equal(distribution_format(&d, text), "zipf:0.99");
    for (size_t i = 0; i < sizeof bad / sizeof bad[0]; i++)
        assert_false(distribution_parse(bytes_of_str(bad[i]), &d));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(zipf_frequencies_follow_zipf_law),
        cmocka_unit_test(uniform_keys_are_equally_frequent),
        cmocka_unit_test(sequential_keys_increase_and_wrap_around),
        cmocka_unit_test(extreme_zipf_parameters_stay_in_key_range),
        cmocka_unit_test(distribution_text_round_trips),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}

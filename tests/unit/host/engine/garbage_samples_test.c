/* SPDX-License-Identifier: Apache-2.0 */
/* Tests that the samples of deleted keys follow the deleted bytes. */
#include "host/engine/garbage_samples.h"

#include "unit.h"

static struct garbage_samples samples;

static void delete_records(uint8_t key, uint64_t serial, uint32_t n, uint64_t bytes)
{
    const struct garbage_sample sample = {.key = {1, {key}}, .serial = serial};

    for (uint32_t i = 0; i < n; i++)
        garbage_samples_add(&samples, &sample, bytes);
}

static void samples_are_proportional_to_the_deleted_bytes(void **state)
{
    struct garbage_sample sample;
    uint32_t counts[2] = {0};

    (void)state;
    delete_records(0, 1, 30000, 10000);
    delete_records(1, 1, 1000000, 100);
    while (garbage_samples_take(&samples, 1, &sample))
        counts[sample.key.at[0]]++;
    assert_in_range(counts[0] + counts[1], GARBAGE_SAMPLES_MAX / 2, GARBAGE_SAMPLES_MAX);
    assert_in_range(counts[0], 3 * counts[1] - 8, 3 * counts[1] + 8);
}

static void a_sample_waits_for_older_readers(void **state)
{
    struct garbage_sample sample;

    (void)state;
    delete_records(0, 5, 1, 1 << 20);
    delete_records(1, 7, 1, 1 << 20);
    assert_false(garbage_samples_has_unneeded(&samples, 4));
    assert_true(garbage_samples_take(&samples, 6, &sample));
    assert_int_equal(sample.key.at[0], 0);
    assert_false(garbage_samples_take(&samples, 6, &sample));
    assert_true(garbage_samples_take(&samples, 7, &sample));
    assert_int_equal(sample.key.at[0], 1);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(samples_are_proportional_to_the_deleted_bytes),
        cmocka_unit_test(a_sample_waits_for_older_readers),
    };

    return cmocka_run_group_tests_name("garbage_samples", tests, NULL, NULL);
}

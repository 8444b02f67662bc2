/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the counter of events in the last 60 seconds (base/stats/minute_counter.h). */
#include "base/stats/minute_counter.h"

#include "unit.h"

static void event_count_decays_to_zero_within_two_minutes(void **state)
{
    (void)state;
    const int64_t start_ms = 100 * (int64_t)MINUTE_MS;
    struct minute_counter m = {0};

    for (int i = 0; i < 60; i++)
        minute_counter_add(&m, start_ms + i * 1000);
    assert_int_equal(minute_counter_estimate(m, start_ms + 59999), 60);
    assert_int_equal(minute_counter_estimate(m, start_ms + MINUTE_MS), 60);
    assert_int_equal(minute_counter_estimate(m, start_ms + MINUTE_MS + MINUTE_MS / 2), 30);
    minute_counter_add(&m, start_ms + MINUTE_MS + MINUTE_MS / 2);
    assert_int_equal(minute_counter_estimate(m, start_ms + MINUTE_MS + MINUTE_MS / 2), 31);
    assert_int_equal(minute_counter_estimate(m, start_ms + 2 * MINUTE_MS), 1);
    assert_int_equal(minute_counter_estimate(m, start_ms + 3 * MINUTE_MS), 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(event_count_decays_to_zero_within_two_minutes),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}

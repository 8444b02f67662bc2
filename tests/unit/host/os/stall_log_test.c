/* SPDX-License-Identifier: Apache-2.0 */
/* Tests which slow event loop iterations are logged. */
#include "host/os/stall_log.h"

#include "base/ids.h"
#include "unit.h"

/* Records an event loop iteration of `took_ms` at time `at_s`. Returns the duration in ms
 * that should be logged now, or 0 if no log line is due. */
static uint64_t record_iteration(struct stall_log *l, uint64_t at_s, uint64_t took_ms)
{
    struct stall line;

    stall_log_add(l, (struct stall){.duration_ns = took_ms * NS_PER_MS});
    return stall_log_take_due(l, at_s * NS_PER_SEC, false, &line) ? line.duration_ns / NS_PER_MS
                                                                  : 0;
}

static void the_worst_stall_of_a_minute_is_logged(void **state)
{
    struct stall_log l = {0};

    (void)state;
    assert_int_equal(record_iteration(&l, 0, 9), 0);
    assert_int_equal(record_iteration(&l, 1, 100), 100);
    assert_int_equal(record_iteration(&l, 2, 20), 0);
    assert_int_equal(record_iteration(&l, 3, 150), 0);
    assert_int_equal(record_iteration(&l, 60, 30), 0);
    assert_int_equal(record_iteration(&l, 61, 1), 150);
    assert_int_equal(record_iteration(&l, 200, 1), 0);
    assert_int_equal(record_iteration(&l, 201, 10), 10);
}

static void a_much_longer_stall_is_logged_immediately(void **state)
{
    struct stall_log l = {0};
    uint32_t lines = 0;

    (void)state;
    for (uint64_t ms = 10; ms < 10000; ms++)
        lines += record_iteration(&l, 1, ms) != 0;
    assert_int_equal(lines, 10); /* One line per doubling: 10, 20, 40 ... 5120 ms. */
}

static void a_flush_returns_the_pending_stalls(void **state)
{
    struct stall_log l = {0};
    struct stall line;

    (void)state;
    assert_int_equal(record_iteration(&l, 1, 100), 100);
    stall_log_add(&l, (struct stall){.duration_ns = 120 * NS_PER_MS, .step = "data"});
    stall_log_add(&l, (struct stall){.duration_ns = 15 * NS_PER_MS, .step = "sending"});
    assert_true(stall_log_take_due(&l, 2 * NS_PER_SEC, true, &line));
    assert_string_equal(line.step, "data");
    assert_int_equal(line.count, 2);
    assert_false(stall_log_take_due(&l, 2 * NS_PER_SEC, true, &line));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(the_worst_stall_of_a_minute_is_logged),
        cmocka_unit_test(a_much_longer_stall_is_logged_immediately),
        cmocka_unit_test(a_flush_returns_the_pending_stalls),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}

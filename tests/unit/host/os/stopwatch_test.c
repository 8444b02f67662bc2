/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the stopwatch that finds the slowest step of an event loop iteration
 * (host/os/stopwatch.h). */
#include "host/os/stopwatch.h"

#include "unit.h"

static void stopwatch_reports_slowest_step(void **state)
{
    struct stopwatch w = {0};
    (void)state;

    stopwatch_begin(&w, 100);
    stopwatch_begin_step(&w, "data", 0);
    stopwatch_begin_step(&w, "data", 4);
    stopwatch_begin_step(&w, "job done", 5);
    stopwatch_begin(&w, 180); /* Ignored, because the stopwatch is already running. */
    stopwatch_begin_step(&w, "sending", 25);
    assert_int_equal(stopwatch_end(&w, 131, 26), 31);
    assert_string_equal(w.slowest_step, "job done");
    assert_int_equal(w.slowest_ns, 20);

    stopwatch_begin(&w, 200);
    stopwatch_begin_step(&w, "actions", 30);
    assert_int_equal(stopwatch_end(&w, 201, 30), 1);
    assert_string_equal(w.slowest_step, "actions");
    assert_int_equal(w.slowest_ns, 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(stopwatch_reports_slowest_step),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

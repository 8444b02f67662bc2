/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the order of a switch's steps (libclient/switchover.h), with a virtual clock. A trace has
 * one letter for each step that has run. */
#include "libclient/switchover.h"

#include <signal.h>

#include "libclient/report.h"
#include "unit.h"

static const char letters[] = "iwcakfdvPU"; /* In the order of enum switch_step. */
static uint64_t now_ms = 1;

uint64_t clock_ms(void)
{
    return now_ms;
}

void sleep_ms(unsigned ms)
{
    now_ms += ms;
}

int print_problem(const char *format, ...)
{
    (void)format;
    return 1;
}

bool print_failure(const char *format, ...)
{
    (void)format;
    return false;
}

/* The step `at` returns `result` for `n_times`, and raises `signal` unless that is 0. */
struct fake_source {
    enum switch_step at;
    enum switch_result result;
    int n_times, signal;
    uint64_t n_changed; /* Each pass leaves a tenth of these keys. */
    bool skips_comparison;
    struct switchover driver;
    char trace[256];
};

static enum switch_result run_step(void *context, enum switch_step step)
{
    struct fake_source *s = context;

    assert_true(strlen(s->trace) + 1 < sizeof s->trace);
    s->trace[strlen(s->trace)] = letters[step];
    if (step == STEP_COMPARE_ALL || step == STEP_COMPARE_CHANGES)
        s->driver.n_changed = s->n_changed /= 10;
    if (step != s->at || s->n_times-- <= 0) return SWITCH_DONE;
    if (s->signal != 0) raise(s->signal);
    return s->result;
}

static void expect(struct fake_source s, const char *trace, bool is_promoted)
{
    s.driver = (struct switchover){.run_step = run_step,
                                   .context = &s,
                                   .catch_up_timeout_ms = 60,
                                   .timeout_ms = 40,
                                   .skips_comparison = s.skips_comparison};
    assert_int_equal(switchover_run(&s.driver), is_promoted);
    assert_string_equal(s.trace, trace);
}
#define EXPECT(trace, is_promoted, ...)                                                            \
    expect((struct fake_source){.at = __VA_ARGS__}, trace, is_promoted)

static void changed_keys_are_compared_until_they_are_few(void **state)
{
    (void)state;
    EXPECT("iwcawcfdkvP", true, STEP_INSPECT);
    EXPECT("iwcakkkwcfdkkvP", true, STEP_INSPECT, .n_changed = 100000);
    EXPECT("iwcfdvP", true, STEP_INSPECT, .skips_comparison = true);
}

static void a_failure_is_undone_unless_the_promotion_has_begun(void **state)
{
    static const char *const traces[] = {"i",         "iwU",         "iwcU",
                                         "iwcaU",     "iwcawcfdkU",  "iwcawcfU",
                                         "iwcawcfdU", "iwcawcfdkvU", "iwcawcfdkvP"};

    (void)state;
    for (enum switch_step step = STEP_INSPECT; step <= STEP_PROMOTE; step++)
        EXPECT(traces[step], false, step, .result = SWITCH_FAILED, .n_times = 1);
    EXPECT("iP", true, STEP_INSPECT, .result = SWITCH_RESUME, .n_times = 1);
}

static void every_repetition_has_a_limit(void **state)
{
    (void)state;
    EXPECT("iwwwwU", false, STEP_CATCH_UP, .result = SWITCH_PENDING, .n_times = 99);
    EXPECT("iwcawcfdddU", false, STEP_DRAIN, .result = SWITCH_PENDING, .n_times = 99);
    EXPECT("iwcawcfdkvfdkvP", true, STEP_CONFIRM, .result = SWITCH_REPEAT, .n_times = 1);
    EXPECT("iwcawcfdfdfdU", false, STEP_DRAIN, .result = SWITCH_REPEAT, .n_times = 99);
    EXPECT("iwcawcfdUwcawcfdkvP", true, STEP_DRAIN, .result = SWITCH_RESTART, .n_times = 1);
    EXPECT("iwcaUwcaUwcaU", false, STEP_COMPARE_ALL, .result = SWITCH_RESTART, .n_times = 99);
}

static void a_signal_undoes_the_switch_whatever_the_step_returns(void **state)
{
    (void)state;
    for (enum switch_result result = SWITCH_DONE; result <= SWITCH_RESTART; result++)
        EXPECT("iwcawcfdkvU", false, STEP_CONFIRM, .result = result, .n_times = 1,
               .signal = SIGTERM);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(changed_keys_are_compared_until_they_are_few),
        cmocka_unit_test(a_failure_is_undone_unless_the_promotion_has_begun),
        cmocka_unit_test(every_repetition_has_a_limit),
        cmocka_unit_test(a_signal_undoes_the_switch_whatever_the_step_returns),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}

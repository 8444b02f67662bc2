/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the estimate of the round-trip time, and the rules that use it (base/rtt.h). */
#include "base/rtt.h"

#include "unit.h"

#include "mem_test_alloc.h"

static const struct server_id a = {1}, b = {2};

static void add_samples(struct rtt_table *t, struct server_id id, uint32_t n, uint64_t ms)
{
    for (uint32_t i = 0; i < n; i++)
        rtt_add_sample(t, id, 0, ms * NS_PER_MS);
}

static void estimate_is_fastest_sample_of_last_two_periods(void **state)
{
    struct mem mem = mem_for_test();
    struct rtt_table t = rtt_table_new(&mem);
    (void)state;

    assert_int_equal(rtt_estimate_ns(&t, a), 0);
    add_samples(&t, a, 1, 80);
    add_samples(&t, a, 2 * RTT_PERIOD_SAMPLES - 1, 120);
    assert_int_equal(rtt_estimate_ns(&t, a), 80 * NS_PER_MS);
    add_samples(&t, a, 1, 120);
    assert_int_equal(rtt_estimate_ns(&t, a), 120 * NS_PER_MS);
    add_samples(&t, a, 1, 30);
    assert_int_equal(rtt_estimate_ns(&t, a), 30 * NS_PER_MS);
    rtt_table_free(&t);
    assert_int_equal(mem.used, 0);
}

static void estimate_follows_slower_path_but_ignores_stall(void **state)
{
    struct mem mem = mem_for_test();
    struct rtt_table t = rtt_table_new(&mem);
    (void)state;

    add_samples(&t, a, 1, 1);
    add_samples(&t, a, RTT_SLOW_SAMPLES - 1, 900);
    add_samples(&t, a, 1, 1);
    add_samples(&t, a, RTT_SLOW_SAMPLES - 1, 250);
    assert_int_equal(rtt_estimate_ns(&t, a), NS_PER_MS);
    add_samples(&t, a, 1, 300);
    assert_int_equal(rtt_estimate_ns(&t, a), 250 * NS_PER_MS);
    add_samples(&t, a, RTT_SLOW_SAMPLES, 9000);
    assert_int_equal(rtt_estimate_ns(&t, a), RTT_MAX_NS);
    rtt_table_free(&t);
}

static void max_rtt_tracks_new_paths_and_removed_servers(void **state)
{
    struct mem mem = mem_for_test();
    struct rtt_table t = rtt_table_new(&mem);
    (void)state;

    add_samples(&t, a, 1, 10);
    add_samples(&t, b, 1, 80);
    assert_int_equal(t.max_ns, 80 * NS_PER_MS);
    rtt_add_sample(&t, a, b.v, 160 * NS_PER_MS); /* Server b now relays the connection. */
    assert_int_equal(t.max_ns, 160 * NS_PER_MS);
    assert_int_equal(rtt_max_estimate_ns(&t, &b, 1), 80 * NS_PER_MS);
    rtt_remove_server(&t, a);
    assert_int_equal(t.max_ns, 80 * NS_PER_MS);
    rtt_table_free(&t);
}

static void timeout_and_window_never_fall_below_base(void **state)
{
    (void)state;
    assert_int_equal(rtt_timeout_ns(NS_PER_SEC, 4, 0), NS_PER_SEC);
    assert_int_equal(rtt_timeout_ns(NS_PER_SEC, 4, 600 * NS_PER_MS), 2400 * NS_PER_MS);
    assert_int_equal(rtt_window(64, 50000, NS_PER_MS), 64);
    assert_int_equal(rtt_window(64, 50000, 250 * NS_PER_MS), 12500);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(estimate_is_fastest_sample_of_last_two_periods),
        cmocka_unit_test(estimate_follows_slower_path_but_ignores_stall),
        cmocka_unit_test(max_rtt_tracks_new_paths_and_removed_servers),
        cmocka_unit_test(timeout_and_window_never_fall_below_base),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}

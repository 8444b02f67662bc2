/* SPDX-License-Identifier: Apache-2.0 */
/* Tests how servers agree on the cluster time (peer/clock.h). The test controls each server's
 * clocks and the delay of the clock readings that the servers exchange. C1 to C7 are the invariants
 * in peer/clock.h. */
#include "unit.h"

#include <string.h>

#include "peer/clock.h"

enum { SERVERS_MAX = 5, SKEW_MAX_MS = 500, HOUR_MS = 3600000 };

struct test_server {
    struct clock clock;
    struct clock_estimate estimates[SERVERS_MAX];
    bool is_up;
    int64_t wall_error_ms;
    int64_t monotonic_lag_ms;
    int64_t send_delay_ms;  /* Network delay of the readings that this server sends. */
    int64_t known_delay_ms; /* The network delay that the server has measured. */
};

static struct test_server servers[SERVERS_MAX];
static uint32_t n_servers;
static int64_t true_time_ms;
static const int64_t unix_base_ms = INT64_C(1700000000000);

static struct instant now_of(const struct test_server *server)
{
    return (struct instant){(uint64_t)(true_time_ms - server->monotonic_lag_ms) * NS_PER_MS};
}

static struct wall_time wall_of(const struct test_server *server)
{
    return (struct wall_time){unix_base_ms + true_time_ms + server->wall_error_ms};
}

/* Returns how many ms the server's cluster time is ahead of the true time. */
static int64_t cluster_time_error_ms(struct test_server *server)
{
    return clock_cluster_time(&server->clock, now_of(server), wall_of(server)).ms - unix_base_ms -
           true_time_ms;
}

static void start_server(uint32_t i)
{
    struct test_server *server = &servers[i];

    server->is_up = true;
    memset(server->estimates, 0, sizeof server->estimates);
    clock_init(&server->clock, now_of(server), wall_of(server));
}

static void broadcast_reading(struct test_server *from, uint32_t i)
{
    (void)cluster_time_error_ms(from);
    const struct clock_reading reading = clock_read(&from->clock, now_of(from));

    true_time_ms += from->send_delay_ms;
    for (uint32_t k = 0; k < n_servers; k++)
        if (servers[k].is_up && k != i)
            clock_update_estimate(&servers[k].estimates[i], now_of(&servers[k]), &reading);
    true_time_ms -= from->send_delay_ms;
}

static void update_cluster_time(struct test_server *server)
{
    struct clock_samples samples = {.delay_ms = server->known_delay_ms};

    (void)cluster_time_error_ms(server);
    for (uint32_t k = 0; k < n_servers; k++)
        if (server != &servers[k] && servers[k].is_up && server->estimates[k].received_at.ns != 0)
            clock_samples_add(&samples, &server->estimates[k]);
    clock_update_cluster_time(&server->clock, now_of(server), &samples, n_servers, SKEW_MAX_MS);
}

static void advance_seconds(int64_t seconds)
{
    for (; seconds > 0; seconds--) {
        true_time_ms += 1000;
        for (uint32_t i = 0; i < n_servers; i++)
            if (servers[i].is_up) broadcast_reading(&servers[i], i);
        for (uint32_t i = 0; i < n_servers; i++)
            if (servers[i].is_up) update_cluster_time(&servers[i]);
    }
}

static void reset_cluster(uint32_t n)
{
    memset(servers, 0, sizeof servers);
    n_servers = n;
    true_time_ms = 1000000;
}

static void assert_time_within(int64_t within_ms)
{
    for (uint32_t i = 0; i < n_servers; i++) {
        if (!servers[i].is_up) continue;
        assert_true(cluster_time_error_ms(&servers[i]) <= within_ms);
        assert_true(cluster_time_error_ms(&servers[i]) >= -within_ms);
    }
}

static const int64_t large_offsets_ms[] = {5 * HOUR_MS, -5 * HOUR_MS};

static void one_wall_clock_jump_does_not_move_cluster_time(void **state)
{
    (void)state;
    for (uint32_t n = 2; n <= SERVERS_MAX; n++) {
        for (uint32_t h = 0; h < 2; h++) {
            reset_cluster(n);
            for (uint32_t i = 0; i < n; i++)
                start_server(i);
            advance_seconds(5);
            servers[0].wall_error_ms = large_offsets_ms[h];
            advance_seconds(200);
            assert_time_within(5);
            assert_int_equal(servers[0].clock.state, CLOCK_SKEWED);
            assert_true(servers[0].estimates[1].received_at.ns != 0 &&
                        servers[1].estimates[0].is_skewed);
            assert_int_equal(servers[1].clock.state, CLOCK_GOOD);
            servers[0].wall_error_ms = 0;
            advance_seconds(2);
            assert_int_equal(servers[0].clock.state, CLOCK_GOOD);
        }
    }
}

/* C4 in peer/clock.h: a starting server prefers the existing cluster time to its own wall
 * clock. */
static void starting_server_with_wrong_clock_adopts_cluster_time(void **state)
{
    (void)state;
    for (uint32_t h = 0; h < 2; h++) {
        reset_cluster(3);
        start_server(0);
        start_server(1);
        advance_seconds(5);
        servers[2].wall_error_ms = large_offsets_ms[h];
        start_server(2);
        assert_true(clock_is_waiting(&servers[2].clock, now_of(&servers[2])));
        advance_seconds(1);
        assert_false(clock_is_waiting(&servers[2].clock, now_of(&servers[2])));
        assert_time_within(5);
    }
}

static void starting_cluster_adopts_majority_time(void **state)
{
    (void)state;
    for (uint32_t h = 0; h < 2; h++) {
        reset_cluster(3);
        servers[0].wall_error_ms = large_offsets_ms[h];
        start_server(0);
        start_server(1);
        /* The two running servers are a majority, but their wall clocks disagree. */
        advance_seconds(1);
        assert_true(clock_is_waiting(&servers[0].clock, now_of(&servers[0])));
        /* Until the servers agree, the time is not ahead, so no key expires early. */
        assert_true(cluster_time_error_ms(&servers[0]) <= 0);
        start_server(2);
        advance_seconds(1);
        assert_false(clock_is_waiting(&servers[0].clock, now_of(&servers[0])));
        assert_time_within(5);
    }
}

static void wait_for_clock_agreement_times_out(void **state)
{
    (void)state;
    reset_cluster(3);
    start_server(0);
    advance_seconds(2);
    assert_true(clock_is_waiting(&servers[0].clock, now_of(&servers[0])));
    advance_seconds(2);
    assert_false(clock_is_waiting(&servers[0].clock, now_of(&servers[0])));
    servers[1].wall_error_ms = HOUR_MS;
    start_server(1);
    advance_seconds(2);
    assert_false(servers[0].clock.is_agreed);
    advance_seconds(3);
    assert_true(servers[0].clock.is_agreed && servers[1].clock.is_agreed);
}

/* C1 and C5 in peer/clock.h: the cluster time follows the wall clocks by at most 1% of
 * the elapsed time, also on a single server. */
static void small_difference_is_corrected_slowly(void **state)
{
    (void)state;
    for (uint32_t n = 1; n <= 3; n += 2) {
        reset_cluster(n);
        for (uint32_t i = 0; i < n; i++)
            start_server(i);
        advance_seconds(5);
        for (uint32_t i = 0; i < n; i++)
            servers[i].wall_error_ms = -400;
        int64_t before = cluster_time_error_ms(&servers[0]);
        for (uint32_t s = 0; s < 60; s++) {
            advance_seconds(1);
            const int64_t after = cluster_time_error_ms(&servers[0]);
            assert_true(after <= before && after >= before - 10);
            before = after;
        }
        assert_true(before <= -395 && before >= -405);
    }
}

/* C2 in peer/clock.h: the cluster time follows a small jump of the median wall clock. */
static void small_jump_of_all_clocks_is_followed_slowly(void **state)
{
    (void)state;
    for (uint32_t n = 1; n <= 3; n += 2) {
        reset_cluster(n);
        for (uint32_t i = 0; i < n; i++)
            start_server(i);
        advance_seconds(5);
        for (uint32_t i = 0; i < n; i++)
            servers[i].wall_error_ms = -1000; /* A leap second. */
        advance_seconds(50);
        assert_in_range(-cluster_time_error_ms(&servers[0]), 490, 510);
        assert_int_equal(servers[0].clock.state, CLOCK_GOOD);
        advance_seconds(60);
        assert_in_range(-cluster_time_error_ms(&servers[0]), 995, 1005);
    }
}

static void large_jump_of_all_clocks_is_followed_only_after_restart(void **state)
{
    (void)state;
    for (uint32_t n = 1; n <= 3; n += 2) {
        for (uint32_t h = 0; h < 2; h++) {
            reset_cluster(n);
            for (uint32_t i = 0; i < n; i++)
                start_server(i);
            advance_seconds(5);
            for (uint32_t i = 0; i < n; i++)
                servers[i].wall_error_ms = large_offsets_ms[h];
            advance_seconds(100);
            assert_time_within(5);
            assert_int_equal(servers[0].clock.state, CLOCK_DIVERGED);
            for (uint32_t i = 0; i < n; i++)
                start_server(i);
            advance_seconds(5);
            assert_int_equal(servers[0].clock.state, CLOCK_GOOD);
            assert_true(cluster_time_error_ms(&servers[0]) / HOUR_MS ==
                        large_offsets_ms[h] / HOUR_MS);
        }
    }
}

/* C3 in peer/clock.h: a server whose monotonic clock stood still jumps to the cluster
 * time of the other servers. */
static void suspended_server_jumps_to_cluster_time(void **state)
{
    (void)state;
    for (uint32_t n = 2; n <= 3; n++) {
        reset_cluster(n);
        for (uint32_t i = 0; i < n; i++)
            start_server(i);
        advance_seconds(5);
        servers[0].is_up = false;
        servers[0].monotonic_lag_ms = 100000;
        advance_seconds(100);
        servers[0].is_up = true;
        assert_true(cluster_time_error_ms(&servers[0]) < -90000);
        advance_seconds(2);
        assert_time_within(5);
        assert_int_equal(servers[0].clock.state, CLOCK_GOOD);
    }
}

static void delayed_readings_do_not_move_cluster_time(void **state)
{
    (void)state;
    reset_cluster(3);
    for (uint32_t i = 0; i < 3; i++)
        start_server(i);
    advance_seconds(10);
    for (uint32_t i = 0; i < 3; i++)
        servers[i].send_delay_ms = 900;
    advance_seconds(25);
    for (uint32_t i = 0; i < 3; i++)
        assert_int_equal(servers[i].clock.state, CLOCK_GOOD);
    assert_time_within(5);
}

static void starting_server_catches_up_after_delayed_readings(void **state)
{
    (void)state;
    for (uint32_t n = 2; n <= SERVERS_MAX; n++) {
        reset_cluster(n);
        for (uint32_t i = 0; i < n; i++)
            start_server(i);
        advance_seconds(60);
        start_server(0);
        for (uint32_t i = 1; i < n; i++)
            servers[i].send_delay_ms = 400;
        advance_seconds(1);
        assert_true(servers[0].clock.is_agreed);
        for (uint32_t i = 1; i < n; i++)
            servers[i].send_delay_ms = 0;
        advance_seconds(1);
        assert_time_within(10);
    }
}

static void delayed_first_readings_do_not_make_a_correct_clock_wrong(void **state)
{
    struct test_server *server = &servers[0];

    (void)state;
    for (int64_t error_ms = 0; error_ms <= 700; error_ms += 700) {
        reset_cluster(3);
        for (uint32_t i = 0; i < 3; i++)
            start_server(i);
        advance_seconds(60);
        start_server(0);
        for (uint32_t i = 1; i < 3; i++) {
            servers[i].send_delay_ms = 1500;
            broadcast_reading(&servers[i], i);
            servers[i].send_delay_ms = 0;
        }
        true_time_ms += 1500;
        update_cluster_time(server);
        assert_int_equal(server->clock.state, CLOCK_UNKNOWN);
        assert_true(clock_is_waiting(&server->clock, now_of(server)));
        /* Other starting servers would adopt an agreed time. */
        assert_false(clock_read(&server->clock, now_of(server)).is_agreed);
        assert_time_within(10);
        server->wall_error_ms = error_ms;
        advance_seconds(error_ms == 0 ? 1 : 4);
        assert_int_equal(server->clock.state, error_ms == 0 ? CLOCK_GOOD : CLOCK_SKEWED);
        assert_false(clock_is_waiting(&server->clock, now_of(server)));
    }
}

static void servers_that_start_together_catch_up_after_delayed_messages(void **state)
{
    (void)state;
    reset_cluster(3);
    for (uint32_t i = 0; i < 3; i++) {
        start_server(i);
        servers[i].send_delay_ms = 400;
    }
    advance_seconds(1);
    for (uint32_t i = 0; i < 3; i++)
        servers[i].send_delay_ms = 0;
    advance_seconds(1);
    assert_time_within(10);
}

static void network_delay_does_not_count_as_skew(void **state)
{
    enum { DELAY_MS = SKEW_MAX_MS / 3 };

    (void)state;
    reset_cluster(3);
    for (uint32_t i = 0; i < 3; i++) {
        start_server(i);
        servers[i].send_delay_ms = servers[i].known_delay_ms = DELAY_MS;
    }
    servers[0].wall_error_ms = SKEW_MAX_MS - 10;
    advance_seconds(20);
    assert_int_equal(servers[0].clock.state, CLOCK_GOOD);
    servers[0].wall_error_ms = SKEW_MAX_MS + 10;
    advance_seconds(2);
    assert_int_equal(servers[0].clock.state, CLOCK_SKEWED);
}

static void long_running_server_catches_up_slowly(void **state)
{
    (void)state;
    reset_cluster(3);
    for (uint32_t i = 0; i < 3; i++)
        start_server(i);
    advance_seconds(60);
    servers[0].monotonic_lag_ms = 400;
    advance_seconds(2);
    assert_in_range(-cluster_time_error_ms(&servers[0]), 380, 400);
}

static void delayed_readings_of_set_clocks_cause_no_backward_jump(void **state)
{
    (void)state;
    reset_cluster(3);
    for (uint32_t i = 0; i < 3; i++)
        start_server(i);
    advance_seconds(60);
    for (uint32_t i = 1; i < 3; i++) {
        servers[i].wall_error_ms = large_offsets_ms[i - 1];
        servers[i].send_delay_ms = 900;
    }
    advance_seconds(1);
    assert_time_within(10);

    /* With later readings, a server whose time really is ahead jumps back. */
    servers[1].send_delay_ms = servers[2].send_delay_ms = 0;
    servers[0].clock.offset_ms += 5000;
    advance_seconds(2);
    assert_time_within(10);
}

static void readings_are_clamped_to_valid_range(void **state)
{
    struct clock c;

    (void)state;
    clock_init(&c, (struct instant){0}, (struct wall_time){-5});
    assert_int_equal(clock_read(&c, (struct instant){0}).wall_ms, 0);
    clock_init(&c, (struct instant){0}, (struct wall_time){CLOCK_MS_END});
    assert_int_equal(clock_read(&c, (struct instant){0}).wall_ms, CLOCK_MS_END - 1);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(one_wall_clock_jump_does_not_move_cluster_time),
        cmocka_unit_test(starting_server_with_wrong_clock_adopts_cluster_time),
        cmocka_unit_test(starting_cluster_adopts_majority_time),
        cmocka_unit_test(wait_for_clock_agreement_times_out),
        cmocka_unit_test(small_difference_is_corrected_slowly),
        cmocka_unit_test(small_jump_of_all_clocks_is_followed_slowly),
        cmocka_unit_test(large_jump_of_all_clocks_is_followed_only_after_restart),
        cmocka_unit_test(suspended_server_jumps_to_cluster_time),
        cmocka_unit_test(delayed_readings_do_not_move_cluster_time),
        cmocka_unit_test(starting_server_catches_up_after_delayed_readings),
        cmocka_unit_test(delayed_first_readings_do_not_make_a_correct_clock_wrong),
        cmocka_unit_test(servers_that_start_together_catch_up_after_delayed_messages),
        cmocka_unit_test(network_delay_does_not_count_as_skew),
        cmocka_unit_test(long_running_server_catches_up_slowly),
        cmocka_unit_test(delayed_readings_of_set_clocks_cause_no_backward_jump),
        cmocka_unit_test(readings_are_clamped_to_valid_range),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Tests how servers agree on the cluster time (peer/clock.h). The test controls each
 * server's clocks and the delay of the clock readings ("words") that the servers
 * exchange. C1 to C7 are the invariants in peer/clock.h. */
#include "unit.h"

#include <string.h>

#include "peer/clock.h"

enum { MEMBERS = 5, BOUND_MS = 500, HOUR_MS = 3600000 };

struct one {
    struct clock clock;
    struct clock_estimate heard[MEMBERS];
    bool up;
    int64_t wall_ms; /* Error of this server's wall clock. */
    /* How far this server's monotonic clock lags behind the true time. */
    int64_t behind_ms;
    int64_t under_way_ms; /* Network delay of the readings that this server sends. */
};

static struct one all[MEMBERS];
static uint32_t members;
static int64_t world_ms;
static const int64_t unix_ms = INT64_C(1700000000000);

static struct instant now_of(const struct one *o)
{
    return (struct instant){(uint64_t)(world_ms - o->behind_ms) * NS_PER_MS};
}

static struct wall_time wall_of(const struct one *o)
{
    return (struct wall_time){unix_ms + world_ms + o->wall_ms};
}

/* Returns how many ms the server's cluster time is ahead of the true time. */
static int64_t error_of(struct one *o)
{
    return clock_cluster_time(&o->clock, now_of(o), wall_of(o)).ms - unix_ms - world_ms;
}

static void start(uint32_t i)
{
    struct one *o = &all[i];

    o->up = true;
    memset(o->heard, 0, sizeof o->heard);
    clock_init(&o->clock, now_of(o), wall_of(o));
}

static void tell(struct one *from, uint32_t i)
{
    (void)error_of(from);
    const struct clock_reading word = clock_read(&from->clock, now_of(from));

    world_ms += from->under_way_ms;
    for (uint32_t k = 0; k < members; k++)
        if (all[k].up && k != i) clock_update_estimate(&all[k].heard[i], now_of(&all[k]), &word);
    world_ms -= from->under_way_ms;
}

static void agree(struct one *o)
{
    struct clock_samples poll = {.n_walls = 0};

    (void)error_of(o);
    for (uint32_t k = 0; k < members; k++)
        if (o != &all[k] && all[k].up && o->heard[k].received_at.ns != 0)
            clock_samples_add(&poll, &o->heard[k]);
    clock_update_cluster_time(&o->clock, now_of(o), &poll, members, BOUND_MS);
}

static void pass(int64_t seconds)
{
    for (; seconds > 0; seconds--) {
        world_ms += 1000;
        for (uint32_t i = 0; i < members; i++)
            if (all[i].up) tell(&all[i], i);
        for (uint32_t i = 0; i < members; i++)
            if (all[i].up) agree(&all[i]);
    }
}

static void world_of(uint32_t n)
{
    memset(all, 0, sizeof all);
    members = n;
    world_ms = 1000000;
}

static void assert_right(int64_t within_ms)
{
    for (uint32_t i = 0; i < members; i++) {
        if (!all[i].up) continue;
        assert_true(error_of(&all[i]) <= within_ms);
        assert_true(error_of(&all[i]) >= -within_ms);
    }
}

static const int64_t hours[] = {5 * HOUR_MS, -5 * HOUR_MS};

static void one_clock_that_jumps_moves_no_time(void **state)
{
    (void)state;
    for (uint32_t n = 2; n <= MEMBERS; n++) {
        for (uint32_t h = 0; h < 2; h++) {
            world_of(n);
            for (uint32_t i = 0; i < n; i++)
                start(i);
            pass(5);
            all[0].wall_ms = hours[h];
            pass(200);
            assert_right(5);
            assert_int_equal(all[0].clock.state, CLOCK_SKEWED);
            assert_true(all[0].heard[1].received_at.ns != 0 && all[1].heard[0].is_skewed);
            assert_int_equal(all[1].clock.state, CLOCK_GOOD);
            all[0].wall_ms = 0;
            pass(2);
            assert_int_equal(all[0].clock.state, CLOCK_GOOD);
        }
    }
}

/* C4 in peer/clock.h: a starting server prefers the existing cluster time to its own wall
 * clock. */
static void one_that_starts_with_a_wrong_clock_brings_no_time(void **state)
{
    (void)state;
    for (uint32_t h = 0; h < 2; h++) {
        world_of(3);
        start(0);
        start(1);
        pass(5);
        all[2].wall_ms = hours[h];
        start(2);
        assert_true(clock_is_waiting(&all[2].clock, now_of(&all[2])));
        pass(1);
        assert_false(clock_is_waiting(&all[2].clock, now_of(&all[2])));
        assert_right(5);
    }
}

static void all_that_start_take_the_time_of_most(void **state)
{
    (void)state;
    for (uint32_t h = 0; h < 2; h++) {
        world_of(3);
        all[0].wall_ms = hours[h];
        start(0);
        start(1);
        /* The two running servers are a majority, but their wall clocks disagree. */
        pass(1);
        assert_true(clock_is_waiting(&all[0].clock, now_of(&all[0])));
        /* Until the servers agree, the time is not ahead, so no key expires early. */
        assert_true(error_of(&all[0]) <= 0);
        start(2);
        pass(1);
        assert_false(clock_is_waiting(&all[0].clock, now_of(&all[0])));
        assert_right(5);
    }
}

static void nobody_waits_for_ever(void **state)
{
    (void)state;
    world_of(3);
    start(0);
    pass(2);
    assert_true(clock_is_waiting(&all[0].clock, now_of(&all[0])));
    pass(2);
    assert_false(clock_is_waiting(&all[0].clock, now_of(&all[0])));
    all[1].wall_ms = HOUR_MS;
    start(1);
    pass(2);
    assert_false(all[0].clock.is_agreed);
    pass(3);
    assert_true(all[0].clock.is_agreed && all[1].clock.is_agreed);
}

/* C1 and C5 in peer/clock.h: the cluster time follows the wall clocks by at most 1% of
 * the elapsed time, also on a single server. */
static void a_small_difference_is_made_good_slowly(void **state)
{
    (void)state;
    for (uint32_t n = 1; n <= 3; n += 2) {
        world_of(n);
        for (uint32_t i = 0; i < n; i++)
            start(i);
        pass(5);
        for (uint32_t i = 0; i < n; i++)
            all[i].wall_ms = -400;
        int64_t before = error_of(&all[0]);
        for (uint32_t s = 0; s < 60; s++) {
            pass(1);
            const int64_t after = error_of(&all[0]);
            assert_true(after <= before && after >= before - 10);
            before = after;
        }
        assert_true(before <= -395 && before >= -405);
    }
}

/* C2 in peer/clock.h: the cluster time follows a small jump of the median wall clock. */
static void many_clocks_that_jump_by_seconds_are_followed_slowly(void **state)
{
    (void)state;
    for (uint32_t n = 1; n <= 3; n += 2) {
        world_of(n);
        for (uint32_t i = 0; i < n; i++)
            start(i);
        pass(5);
        for (uint32_t i = 0; i < n; i++)
            all[i].wall_ms = -1000; /* A leap second. */
        pass(50);
        assert_in_range(-error_of(&all[0]), 490, 510);
        assert_int_equal(all[0].clock.state, CLOCK_GOOD);
        pass(60);
        assert_in_range(-error_of(&all[0]), 995, 1005);
    }
}

static void all_clocks_that_jump_are_not_followed_but_by_a_new_start(void **state)
{
    (void)state;
    for (uint32_t n = 1; n <= 3; n += 2) {
        for (uint32_t h = 0; h < 2; h++) {
            world_of(n);
            for (uint32_t i = 0; i < n; i++)
                start(i);
            pass(5);
            for (uint32_t i = 0; i < n; i++)
                all[i].wall_ms = hours[h];
            pass(100);
            assert_right(5);
            assert_int_equal(all[0].clock.state, CLOCK_DIVERGED);
            for (uint32_t i = 0; i < n; i++)
                start(i);
            pass(5);
            assert_int_equal(all[0].clock.state, CLOCK_GOOD);
            assert_true(error_of(&all[0]) / HOUR_MS == hours[h] / HOUR_MS);
        }
    }
}

/* C3 in peer/clock.h: a server whose monotonic clock stood still jumps to the cluster
 * time of the other servers. */
static void one_that_stood_still_leaps_to_the_time(void **state)
{
    (void)state;
    for (uint32_t n = 2; n <= 3; n++) {
        world_of(n);
        for (uint32_t i = 0; i < n; i++)
            start(i);
        pass(5);
        all[0].up = false;
        all[0].behind_ms = 100000;
        pass(100);
        all[0].up = true;
        assert_true(error_of(&all[0]) < -90000);
        pass(2);
        assert_right(5);
        assert_int_equal(all[0].clock.state, CLOCK_GOOD);
    }
}

static void late_words_count_for_no_more_than_the_fastest(void **state)
{
    (void)state;
    world_of(3);
    for (uint32_t i = 0; i < 3; i++)
        start(i);
    pass(10);
    for (uint32_t i = 0; i < 3; i++)
        all[i].under_way_ms = 900;
    pass(25);
    for (uint32_t i = 0; i < 3; i++)
        assert_int_equal(all[i].clock.state, CLOCK_GOOD);
    assert_right(5);
}

static void a_server_that_starts_catches_up_after_delayed_first_messages(void **state)
{
    (void)state;
    for (uint32_t n = 2; n <= MEMBERS; n++) {
        world_of(n);
        for (uint32_t i = 0; i < n; i++)
            start(i);
        pass(60);
        start(0);
        for (uint32_t i = 1; i < n; i++)
            all[i].under_way_ms = 400;
        pass(1);
        assert_true(all[0].clock.is_agreed);
        for (uint32_t i = 1; i < n; i++)
            all[i].under_way_ms = 0;
        pass(1);
        assert_right(10);
    }
}

static void delayed_first_readings_do_not_make_a_correct_clock_wrong(void **state)
{
    struct one *o = &all[0];

    (void)state;
    for (int64_t error_ms = 0; error_ms <= 700; error_ms += 700) {
        world_of(3);
        for (uint32_t i = 0; i < 3; i++)
            start(i);
        pass(60);
        start(0);
        for (uint32_t i = 1; i < 3; i++) {
            all[i].under_way_ms = 1500;
            tell(&all[i], i);
            all[i].under_way_ms = 0;
        }
        world_ms += 1500;
        agree(o);
        assert_int_equal(o->clock.state, CLOCK_UNKNOWN);
        assert_true(clock_is_waiting(&o->clock, now_of(o)));
        o->wall_ms = error_ms;
        pass(error_ms == 0 ? 1 : 4);
        assert_int_equal(o->clock.state, error_ms == 0 ? CLOCK_GOOD : CLOCK_SKEWED);
        assert_false(clock_is_waiting(&o->clock, now_of(o)));
    }
}

static void servers_that_start_together_catch_up_after_delayed_messages(void **state)
{
    (void)state;
    world_of(3);
    for (uint32_t i = 0; i < 3; i++) {
        start(i);
        all[i].under_way_ms = 400;
    }
    pass(1);
    for (uint32_t i = 0; i < 3; i++)
        all[i].under_way_ms = 0;
    pass(1);
    assert_right(10);
}

static void a_server_that_has_run_for_long_catches_up_slowly(void **state)
{
    (void)state;
    world_of(3);
    for (uint32_t i = 0; i < 3; i++)
        start(i);
    pass(60);
    all[0].behind_ms = 400;
    pass(2);
    assert_in_range(-error_of(&all[0]), 380, 400);
}

static void words_stay_within_what_may_be_said(void **state)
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
        cmocka_unit_test(one_clock_that_jumps_moves_no_time),
        cmocka_unit_test(one_that_starts_with_a_wrong_clock_brings_no_time),
        cmocka_unit_test(all_that_start_take_the_time_of_most),
        cmocka_unit_test(nobody_waits_for_ever),
        cmocka_unit_test(a_small_difference_is_made_good_slowly),
        cmocka_unit_test(many_clocks_that_jump_by_seconds_are_followed_slowly),
        cmocka_unit_test(all_clocks_that_jump_are_not_followed_but_by_a_new_start),
        cmocka_unit_test(one_that_stood_still_leaps_to_the_time),
        cmocka_unit_test(late_words_count_for_no_more_than_the_fastest),
        cmocka_unit_test(a_server_that_starts_catches_up_after_delayed_first_messages),
        cmocka_unit_test(delayed_first_readings_do_not_make_a_correct_clock_wrong),
        cmocka_unit_test(servers_that_start_together_catch_up_after_delayed_messages),
        cmocka_unit_test(a_server_that_has_run_for_long_catches_up_slowly),
        cmocka_unit_test(words_stay_within_what_may_be_said),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}

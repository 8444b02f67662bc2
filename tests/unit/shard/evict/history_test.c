/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the access history (shard/evict/history.h) against exact times and counts. */
#include "unit.h"

#include "mem_test_alloc.h"
#include "shard/evict/access.h"
#include "shard/evict/history.h"

enum { KEYS = 200000, DAY_S = 86400 };

static uint32_t hash_of_nth_key(uint64_t i)
{
    return history_hash((struct bytes){(const uint8_t *)&i, sizeof i});
}

static struct instant instant_at_seconds(uint64_t seconds)
{
    return (struct instant){seconds * NS_PER_SEC};
}

/* Writes 1000 new keys in each second, and checks that the table grows in small steps. */
static struct access_history *new_filled_history(struct mem *mem)
{
    struct access_history *h = history_new(mem, HISTORY_LRU, instant_at_seconds(0));

    for (uint64_t i = 0; i < KEYS; i++) {
        const size_t before = mem->used;
        (void)history_advance(h, i, instant_at_seconds(i / 1000));
        history_record_access(h, hash_of_nth_key(i));
        assert_true(mem->used <= before + MEM_SLAB_BYTES + 1024);
    }
    (void)history_advance(h, KEYS, instant_at_seconds(KEYS / 1000));
    return h;
}

static uint64_t count_exact_idle_times(const struct access_history *h, uint64_t from, uint64_t upto)
{
    uint64_t n = 0;

    for (uint64_t i = from; i < upto; i++)
        n += history_get_idle_or_freq(h, hash_of_nth_key(i)) == KEYS / 1000 - i / 1000;
    return n;
}

static void idle_times_survive_table_growth(void **state)
{
    (void)state;
    struct mem mem = mem_for_test();
    struct access_history *h = new_filled_history(&mem);

    assert_true(count_exact_idle_times(h, 0, KEYS) > KEYS * 90 / 100);
    assert_true(count_exact_idle_times(h, KEYS / 2, KEYS) > KEYS / 2 * 98 / 100);
    assert_in_range(history_bytes(h), KEYS * 15, KEYS * 17);
    assert_in_range(mem.used, history_bytes(h), history_bytes(h) + 2048);
    assert_true(history_coldness(h, hash_of_nth_key(KEYS / 2)) >
                history_coldness(h, hash_of_nth_key(KEYS - 1)));
    assert_int_equal(history_coldness(h, hash_of_nth_key(KEYS)), UINT32_MAX);
    history_free(h);
    assert_int_equal(mem.used, 0);
}

static void limited_table_shrinks_in_steps_and_keeps_hottest_keys(void **state)
{
    (void)state;
    struct mem mem = mem_for_test();
    struct access_history *h = new_filled_history(&mem);
    uint32_t steps = 0;

    history_set_keys_max(h, KEYS / 20);
    while (history_advance(h, KEYS, instant_at_seconds(KEYS / 1000)))
        steps++;
    assert_true(steps > 5);
    assert_true(history_bytes(h) < KEYS / 8 * HISTORY_BYTES_PER_KEY);
    assert_true(count_exact_idle_times(h, KEYS - 5000, KEYS) > 4990);
    history_free(h);
    assert_int_equal(mem.used, 0);
}

static void idle_clock_wraps_and_never_goes_back(void **state)
{
    (void)state;
    struct mem mem = mem_for_test();
    struct access_history *h = history_new(&mem, HISTORY_LRU, instant_at_seconds(198 * DAY_S));

    history_record_access(h, hash_of_nth_key(1));
    (void)history_advance(h, 3, instant_at_seconds(200 * DAY_S));
    history_record_access(h, hash_of_nth_key(2));
    history_set_idle_or_freq(h, hash_of_nth_key(3), UINT64_MAX);
    (void)history_advance(h, 3, instant_at_seconds(199 * DAY_S));
    assert_int_equal(history_get_idle_or_freq(h, hash_of_nth_key(1)), 2 * DAY_S);
    assert_int_equal(history_get_idle_or_freq(h, hash_of_nth_key(2)), 0);
    assert_int_equal(history_get_idle_or_freq(h, hash_of_nth_key(3)) / DAY_S, 99);
    /* Not used since the start. */
    assert_int_equal(history_get_idle_or_freq(h, hash_of_nth_key(4)), 2 * DAY_S);
    history_free(h);
}

static void access_n_times(struct access_history *h, uint32_t hash, uint32_t n)
{
    for (uint32_t i = 0; i < n; i++)
        history_record_access(h, hash);
    (void)history_advance(h, 2048, instant_at_seconds(0));
}

static void access_counts_saturate_and_are_halved(void **state)
{
    (void)state;
    struct mem mem = mem_for_test();
    struct access_history *h = history_new(&mem, HISTORY_LFU, instant_at_seconds(0));

    (void)history_advance(h, 2048, instant_at_seconds(0));
    access_n_times(h, hash_of_nth_key(1), 100);
    access_n_times(h, hash_of_nth_key(2), 1000);
    access_n_times(h, 0, 100); /* The hash 0 does not mean a free entry. */
    assert_int_equal(history_get_idle_or_freq(h, hash_of_nth_key(1)), 100);
    assert_int_equal(history_get_idle_or_freq(h, hash_of_nth_key(2)), HISTORY_FREQUENCY_MAX);
    assert_int_equal(history_get_idle_or_freq(h, 0), 100);
    assert_true(history_coldness(h, hash_of_nth_key(1)) > history_coldness(h, 0));
    assert_true(history_coldness(h, 0) > history_coldness(h, hash_of_nth_key(2)));
    access_n_times(h, hash_of_nth_key(2), 16 * 2048);
    assert_int_equal(history_get_idle_or_freq(h, hash_of_nth_key(1)), 50);
    access_n_times(h, hash_of_nth_key(2), 10 * 16 * 2048);
    assert_int_equal(history_get_idle_or_freq(h, hash_of_nth_key(1)), 0);
    history_free(h);
}

static void frequent_keys_survive_a_scan(void **state)
{
    (void)state;
    struct mem mem = mem_for_test();
    struct access_history *h = history_new(&mem, HISTORY_LFU, instant_at_seconds(0));

    for (uint64_t i = 0; i < 500; i++)
        access_n_times(h, hash_of_nth_key(i), 5);
    for (uint64_t i = 500; i < 20000; i++)
        access_n_times(h, hash_of_nth_key(i), 1);
    for (uint64_t i = 0; i < 500; i++)
        assert_int_equal(history_get_idle_or_freq(h, hash_of_nth_key(i)), 5);
    history_free(h);
}

static void history_hash_is_derivable_from_key_position(void **state)
{
    (void)state;
    const struct bytes name = BYTES_OF("cache:{user}1");

    assert_int_equal(history_hash_at(key_position_of(name)), history_hash(name));
}

static void malformed_access_reports_are_refused(void **state)
{
    (void)state;
    static const uint8_t zeros[ACCESS_REPORT_BYTES_MAX + 4];

    assert_true(access_report_is_valid((struct bytes){zeros, 4}));
    assert_true(access_report_is_valid((struct bytes){zeros, ACCESS_REPORT_BYTES_MAX}));
    assert_false(access_report_is_valid((struct bytes){zeros, 0}));
    assert_false(access_report_is_valid((struct bytes){zeros, 7}));
    assert_false(access_report_is_valid((struct bytes){zeros, sizeof zeros}));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(idle_times_survive_table_growth),
        cmocka_unit_test(limited_table_shrinks_in_steps_and_keeps_hottest_keys),
        cmocka_unit_test(idle_clock_wraps_and_never_goes_back),
        cmocka_unit_test(access_counts_saturate_and_are_halved),
        cmocka_unit_test(frequent_keys_survive_a_scan),
        cmocka_unit_test(history_hash_is_derivable_from_key_position),
        cmocka_unit_test(malformed_access_reports_are_refused),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}

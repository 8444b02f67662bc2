/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the rules of a point-in-time restore (data/archive) in cases that need skewed clocks
 * and are therefore rare in the simulator. */
#include "data/archive/cut.h"
#include "data/archive/cut_tracker.h"
#include "data/archive/horizon.h"
#include "mem_test_alloc.h"
#include "unit.h"

enum { TARGET_MS = 100, N_SHARDS = 4 };

/* Returns a bit for each entry that a restore to TARGET_MS includes. Shard 3 succeeds shard 2. */
static unsigned included_entries_mask(const struct cut_entry *entries, unsigned n)
{
    struct mem mem = mem_for_test();
    struct restore_cut c = restore_cut_new(&mem, TARGET_MS);
    unsigned bits = 0;

    for (unsigned i = 0; i < n; i++)
        restore_cut_add_entry(&c, &entries[i]);
    for (uint32_t shard = 0; shard < N_SHARDS; shard++)
        restore_cut_set_shard_limit(&c, shard, 50);
    restore_cut_add_successor(&c, 2, 3);
    restore_cut_finish(&c);
    for (unsigned i = 0; i < n; i++)
        bits |= (unsigned)restore_cut_includes(&c, &entries[i]) << i;
    restore_cut_free(&c);
    return bits;
}

static void txn_is_included_by_time_of_its_last_prepare(void **state)
{
    const struct cut_entry entries[] = {
        {0, 2, TARGET_MS - 1, 0, 0, 0},
        {0, 3, TARGET_MS, 0, 0, 0},
        {0, 4, TARGET_MS + 5, 7, 1, TARGET_MS - 2},
        {1, 2, TARGET_MS + 9, 7, 1, TARGET_MS - 1},
    };

    (void)state;
    assert_int_equal(included_entries_mask(entries, 4), 1 + 4 + 8);
}

static void exclusion_spreads_to_dependent_writes_and_successors(void **state)
{
    const struct cut_entry entries[] = {
        {3, 9, 97, 0, 0, 0},  {2, 2, 93, 9, 1, 92}, {2, 4, 96, 8, 3, 95},   {1, 3, 91, 7, 1, 90},
        {1, 4, 93, 9, 2, 90}, {1, 6, 96, 8, 5, 95}, {0, 2, 120, 7, 1, 110},
    };

    (void)state;
    /* Transaction 9 was prepared before transaction 7 was resolved, and so is independent. */
    assert_int_equal(included_entries_mask(entries, 7), 2 + 16);
}

static void restore_excludes_entries_after_shard_limit(void **state)
{
    const struct cut_entry entries[] = {
        {0, 50, 90, 0, 0, 0}, {0, 51, 91, 7, 49, 89}, {0, 52, 92, 0, 0, 0}};

    (void)state;
    assert_int_equal(included_entries_mask(entries, 3), 1);
}

static bool advance_with(struct horizon *h, struct horizon_info info)
{
    horizon_on_stream_info(h, 1, &info);
    return horizon_advance(h);
}

static void horizon_waits_for_prepared_txns_and_their_entries(void **state)
{
    struct mem mem = mem_for_test();
    struct horizon h = horizon_new(&mem);

    (void)state;
    horizon_add_stream(&h, 1, true, 5);
    h.from_ms = 10;
    horizon_begin_round(&h);
    assert_false(advance_with(&h, (struct horizon_info){0, 5, 0, false}));
    assert_false(advance_with(&h, (struct horizon_info){TARGET_MS, 5, 0, false}));
    assert_false(advance_with(&h, (struct horizon_info){TARGET_MS + 1, 6, 6, false}));
    assert_true(horizon_needs_stream_info(&h, 1));
    assert_false(advance_with(&h, (struct horizon_info){TARGET_MS + 2, 8, 7, false}));
    assert_false(horizon_needs_stream_info(&h, 1));
    horizon_on_entry(&h, 1, 8, TARGET_MS + 2);
    assert_true(horizon_advance(&h));
    assert_int_equal(h.to_ms, TARGET_MS);
    horizon_free(&h);
}

static void promise_holds_only_for_parts_read_before_its_request(void **state)
{
    struct mem mem = mem_for_test();
    struct cut_tracker t = cut_tracker_new(&mem);

    (void)state;
    cut_tracker_add_stream(&t, 1);
    cut_tracker_add_stream(&t, 2);
    cut_tracker_on_reply(&t, 1, (struct cut_progress){.closed_ms = 50, .promised_ms = 100});
    assert_int_equal(cut_tracker_closed_time(&t, 1), 100);
    cut_tracker_on_reply(&t, 2, (struct cut_progress){.closed_ms = 95, .earliest_part_ms = 90});
    assert_int_equal(cut_tracker_closed_time(&t, 1), 90);
    assert_int_equal(cut_tracker_closed_time(&t, 2), 95);
    cut_tracker_on_reply(&t, 1, (struct cut_progress){.promised_ms = 110});
    assert_int_equal(cut_tracker_closed_time(&t, 1), 90);
    cut_tracker_on_reply(&t, 1, (struct cut_progress){.promised_ms = 120});
    assert_int_equal(cut_tracker_closed_time(&t, 1), 120);
    cut_tracker_on_forced_failover(&t, 1, 105);
    cut_tracker_on_reply(&t, 1, (struct cut_progress){.promised_ms = 130});
    assert_int_equal(cut_tracker_closed_time(&t, 1), 105);
    cut_tracker_free(&t);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(txn_is_included_by_time_of_its_last_prepare),
        cmocka_unit_test(exclusion_spreads_to_dependent_writes_and_successors),
        cmocka_unit_test(restore_excludes_entries_after_shard_limit),
        cmocka_unit_test(horizon_waits_for_prepared_txns_and_their_entries),
        cmocka_unit_test(promise_holds_only_for_parts_read_before_its_request),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}

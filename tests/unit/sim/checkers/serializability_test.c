/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the simulator's checker for strict serializability (sim/checkers/serializability.h) on
 * histories with known results. A cycle of dependencies between transactions proves a violation. */
#include "mem_test_alloc.h"
#include "unit.h"

#include "sim/checkers/serializability.h"

enum { X, Y, Z };
#define NEVER UINT64_MAX
#define READ(txn, key, version) {txn, key, version, false}
#define WRITE(txn, key, version) {txn, key, version, true}

static uint32_t found_cycle[4];

#define CYCLE_LENGTH(txns, ...)                                                                    \
    check_history(txns, sizeof(txns) / sizeof *(txns), (struct serial_access[]){__VA_ARGS__},      \
                  sizeof((struct serial_access[]){__VA_ARGS__}) / sizeof(struct serial_access))

static uint32_t check_history(const struct serial_txn *txns, size_t n,
                              struct serial_access *accesses, size_t n_accesses)
{
    struct mem mem = mem_for_test();
    const uint32_t found = serializability_check(&mem, txns, (uint32_t)n, accesses,
                                                 (uint32_t)n_accesses, found_cycle, 4);

    assert_int_equal(mem.used, 0);
    return found;
}

static const struct serial_txn concurrent[] = {{1, 9}, {1, 9}, {1, 9}};
static const struct serial_txn sequential[] = {{1, 2}, {3, 4}, {5, 6}};

static void concurrent_txns_may_have_any_order(void **state)
{
    (void)state;
    assert_int_equal(CYCLE_LENGTH(concurrent, WRITE(0, X, 1), READ(1, X, 0), READ(2, X, 1)), 0);
    assert_int_equal(
        CYCLE_LENGTH(concurrent, WRITE(1, X, 1), WRITE(1, Y, 1), READ(0, X, 1), READ(0, Y, 1)), 0);
}

static void partly_visible_txn_is_violation(void **state)
{
    (void)state;
    assert_int_equal(
        CYCLE_LENGTH(concurrent, WRITE(0, X, 1), WRITE(0, Y, 1), READ(1, X, 1), READ(1, Y, 0)), 2);
    assert_int_equal(found_cycle[0] + found_cycle[1], 1);
}

static void write_skew_is_violation(void **state)
{
    (void)state;
    assert_int_equal(
        CYCLE_LENGTH(concurrent, READ(0, X, 0), WRITE(0, Y, 1), READ(1, Y, 0), WRITE(1, X, 1)), 2);
}

static void lost_update_is_violation(void **state)
{
    (void)state;
    assert_int_equal(CYCLE_LENGTH(concurrent, READ(0, X, 0), WRITE(1, X, 1), WRITE(0, X, 2)), 2);
}

static void sequential_txns_must_keep_real_time_order(void **state)
{
    (void)state;
    assert_int_equal(CYCLE_LENGTH(sequential, WRITE(0, X, 1), READ(1, X, 1), READ(2, X, 1)), 0);
    assert_int_equal(CYCLE_LENGTH(sequential, WRITE(0, X, 1), READ(1, X, 0)), 2);
    assert_int_equal(CYCLE_LENGTH(sequential, WRITE(1, X, 1), READ(0, X, 1)), 2);
}

static void unacknowledged_txn_may_apply_late(void **state)
{
    static const struct serial_txn first_unacknowledged[] = {{1, NEVER}, {3, 4}, {5, 6}};

    (void)state;
    assert_int_equal(
        CYCLE_LENGTH(first_unacknowledged, WRITE(0, X, 1), READ(1, X, 0), READ(2, X, 1)), 0);
    assert_int_equal(
        CYCLE_LENGTH(first_unacknowledged, WRITE(0, X, 1), READ(1, X, 1), READ(2, X, 0)), 3);
}

static void cycle_of_three_is_reported_in_order(void **state)
{
    (void)state;
    assert_int_equal(CYCLE_LENGTH(concurrent, READ(0, X, 0), WRITE(0, Y, 1), READ(1, Y, 0),
                                  WRITE(1, Z, 1), READ(2, Z, 0), WRITE(2, X, 1)),
                     3);
    /* The cycle is: transaction 0 before 2, 2 before 1, and 1 before 0. */
    const uint32_t next[] = {2, 0, 1};
    for (uint32_t i = 0; i < 3; i++)
        assert_int_equal(found_cycle[(i + 1) % 3], next[found_cycle[i]]);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(concurrent_txns_may_have_any_order),
        cmocka_unit_test(partly_visible_txn_is_violation),
        cmocka_unit_test(write_skew_is_violation),
        cmocka_unit_test(lost_update_is_violation),
        cmocka_unit_test(sequential_txns_must_keep_real_time_order),
        cmocka_unit_test(unacknowledged_txn_may_apply_late),
        cmocka_unit_test(cycle_of_three_is_reported_in_order),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the simulator's checker for strict serializability (sim/checkers/serial.h) on
 * histories with known results. A "circle" is a cycle of dependencies between
 * transactions, which proves a violation. */
#include "mem_test_alloc.h"
#include "unit.h"

#include "sim/checkers/serial.h"

enum { X, Y, Z };
#define NEVER UINT64_MAX
#define READ(txn, key, version)                                                                    \
    {                                                                                              \
        txn, key, version, false                                                                   \
    }
#define WRITE(txn, key, version)                                                                   \
    {                                                                                              \
        txn, key, version, true                                                                    \
    }

static uint32_t circle[4];

#define CIRCLE(txns, ...)                                                                          \
    check_history(txns, sizeof(txns) / sizeof *(txns), (struct serial_access[]){__VA_ARGS__},      \
                  sizeof((struct serial_access[]){__VA_ARGS__}) / sizeof(struct serial_access))

static uint32_t check_history(const struct serial_txn *txns, size_t n,
                              struct serial_access *accesses, size_t n_accesses)
{
    struct mem mem = mem_for_test();
    const uint32_t found = serializability_check(&mem, txns, (uint32_t)n, accesses,
                                                 (uint32_t)n_accesses, circle, 4);

    assert_int_equal(mem.used, 0);
    return found;
}

static const struct serial_txn at_once[] = {{1, 9}, {1, 9}, {1, 9}};
static const struct serial_txn in_turn[] = {{1, 2}, {3, 4}, {5, 6}};

static void what_overlaps_may_have_any_order(void **state)
{
    (void)state;
    assert_int_equal(CIRCLE(at_once, WRITE(0, X, 1), READ(1, X, 0), READ(2, X, 1)), 0);
    assert_int_equal(CIRCLE(at_once, WRITE(1, X, 1), WRITE(1, Y, 1), READ(0, X, 1), READ(0, Y, 1)),
                     0);
}

static void half_of_a_transaction_is_not_to_be_seen(void **state)
{
    (void)state;
    assert_int_equal(CIRCLE(at_once, WRITE(0, X, 1), WRITE(0, Y, 1), READ(1, X, 1), READ(1, Y, 0)),
                     2);
    assert_int_equal(circle[0] + circle[1], 1);
}

static void each_reads_what_the_other_replaces(void **state)
{
    (void)state;
    assert_int_equal(CIRCLE(at_once, READ(0, X, 0), WRITE(0, Y, 1), READ(1, Y, 0), WRITE(1, X, 1)),
                     2);
}

static void a_write_between_a_read_and_its_write_is_seen(void **state)
{
    (void)state;
    assert_int_equal(CIRCLE(at_once, READ(0, X, 0), WRITE(1, X, 1), WRITE(0, X, 2)), 2);
}

static void what_was_answered_is_not_forgotten(void **state)
{
    (void)state;
    assert_int_equal(CIRCLE(in_turn, WRITE(0, X, 1), READ(1, X, 1), READ(2, X, 1)), 0);
    assert_int_equal(CIRCLE(in_turn, WRITE(0, X, 1), READ(1, X, 0)), 2);
    assert_int_equal(CIRCLE(in_turn, WRITE(1, X, 1), READ(0, X, 1)), 2);
}

static void what_nobody_was_told_may_come_late(void **state)
{
    static const struct serial_txn silent[] = {{1, NEVER}, {3, 4}, {5, 6}};

    (void)state;
    assert_int_equal(CIRCLE(silent, WRITE(0, X, 1), READ(1, X, 0), READ(2, X, 1)), 0);
    assert_int_equal(CIRCLE(silent, WRITE(0, X, 1), READ(1, X, 1), READ(2, X, 0)), 3);
}

static void a_circle_of_three_is_told_in_its_order(void **state)
{
    (void)state;
    assert_int_equal(CIRCLE(at_once, READ(0, X, 0), WRITE(0, Y, 1), READ(1, Y, 0), WRITE(1, Z, 1),
                            READ(2, Z, 0), WRITE(2, X, 1)),
                     3);
    /* The cycle is: transaction 0 before 2, 2 before 1, and 1 before 0. */
    const uint32_t next[] = {2, 0, 1};
    for (uint32_t i = 0; i < 3; i++)
        assert_int_equal(circle[(i + 1) % 3], next[circle[i]]);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(what_overlaps_may_have_any_order),
        cmocka_unit_test(half_of_a_transaction_is_not_to_be_seen),
        cmocka_unit_test(each_reads_what_the_other_replaces),
        cmocka_unit_test(a_write_between_a_read_and_its_write_is_seen),
        cmocka_unit_test(what_was_answered_is_not_forgotten),
        cmocka_unit_test(what_nobody_was_told_may_come_late),
        cmocka_unit_test(a_circle_of_three_is_told_in_its_order),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}

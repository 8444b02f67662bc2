/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the simulator's linearizability checker (sim/checkers/linearizability.h) on histories with
 * known results, and compares it with a brute-force search. */
#include "mem_test_alloc.h"
#include "unit.h"

#include "base/prng.h"
#include "sim/checkers/linearizability.h"

enum { BUDGET = 100000 };

static struct mem mem;
static struct linear_values values;

static int set_up(void **state)
{
    (void)state;
    mem = mem_for_test();
    linear_values_init(&values, &mem);
    return 0;
}

static int tear_down(void **state)
{
    (void)state;
    linear_values_free(&values);
    assert_int_equal(mem.used, 0);
    return 0;
}

static uint32_t value_id(const char *text)
{
    return linear_intern_value(&values, bytes_of_str(text));
}

static struct linear_op read_op(uint64_t call, uint64_t done, const char *out)
{
    return (struct linear_op){.invoked_ns = call,
                              .completed_ns = done,
                              .kind = LINEAR_READ,
                              .result_value = out != NULL ? value_id(out) : 0};
}

static struct linear_op write_op(uint64_t call, uint64_t done, const char *a)
{
    return (struct linear_op){
        .invoked_ns = call, .completed_ns = done, .kind = LINEAR_WRITE, .a = value_id(a)};
}

static struct linear_op uncertain_write_op(uint64_t call, const char *a)
{
    return (struct linear_op){
        .invoked_ns = call, .is_unknown = true, .kind = LINEAR_WRITE, .a = value_id(a)};
}

#define CHECK_OPS(...)                                                                             \
    check_ops((struct linear_op[]){__VA_ARGS__},                                                   \
              sizeof((struct linear_op[]){__VA_ARGS__}) / sizeof(struct linear_op))

static enum linear_result check_ops(struct linear_op *ops, size_t n)
{
    return linearizability_check(&values, ops, (uint32_t)n, 0, BUDGET, NULL);
}

static void sequential_read_must_see_last_write(void **state)
{
    (void)state;
    assert_int_equal(CHECK_OPS(write_op(1, 2, "a"), read_op(3, 4, "a")), LINEAR_VALID);
    assert_int_equal(CHECK_OPS(write_op(1, 2, "a"), read_op(3, 4, NULL)), LINEAR_INVALID);
    assert_int_equal(CHECK_OPS(write_op(1, 2, "a"), write_op(3, 4, "b"), read_op(5, 6, "a")),
                     LINEAR_INVALID);
}

static void read_concurrent_with_write_sees_either_value(void **state)
{
    (void)state;
    assert_int_equal(CHECK_OPS(write_op(1, 10, "a"), read_op(2, 3, "a")), LINEAR_VALID);
    assert_int_equal(CHECK_OPS(write_op(1, 10, "a"), read_op(2, 3, NULL)), LINEAR_VALID);
}

static void later_read_must_not_lose_observed_write(void **state)
{
    (void)state;
    assert_int_equal(CHECK_OPS(write_op(1, 10, "a"), read_op(2, 3, "a"), read_op(4, 5, NULL)),
                     LINEAR_INVALID);
    assert_int_equal(CHECK_OPS(write_op(1, 10, "a"), read_op(2, 5, "a"), read_op(4, 6, NULL)),
                     LINEAR_VALID);
}

static void equal_times_count_as_overlapping(void **state)
{
    (void)state;
    assert_int_equal(CHECK_OPS(write_op(1, 5, "a"), read_op(5, 6, NULL)), LINEAR_VALID);
}

static void uncertain_write_may_apply_late_or_never(void **state)
{
    (void)state;
    assert_int_equal(CHECK_OPS(uncertain_write_op(1, "a"), read_op(2, 3, NULL)), LINEAR_VALID);
    assert_int_equal(CHECK_OPS(uncertain_write_op(1, "a"), read_op(2, 3, NULL), read_op(4, 5, "a")),
                     LINEAR_VALID);
    assert_int_equal(CHECK_OPS(uncertain_write_op(1, "a"), read_op(2, 3, "a"), read_op(4, 5, NULL)),
                     LINEAR_INVALID);
    /* A write cannot take effect before it was sent. */
    assert_int_equal(CHECK_OPS(read_op(1, 2, "a"), uncertain_write_op(3, "a")), LINEAR_INVALID);
}

static void uncertain_write_applies_at_most_once(void **state)
{
    (void)state;
    assert_int_equal(CHECK_OPS(uncertain_write_op(1, "a"), read_op(2, 3, "a"), write_op(4, 5, "b"),
                               read_op(6, 7, "b"), read_op(8, 9, "a")),
                     LINEAR_INVALID);
}

static void increment_results_must_add_up(void **state)
{
    (void)state;
    struct linear_op add = {
        .invoked_ns = 1, .completed_ns = 9, .kind = LINEAR_ADD, .amount = 1, .result_int = 1};
    struct linear_op again = add;

    again.result_int = 2;
    assert_int_equal(CHECK_OPS(add, again), LINEAR_VALID);
    again.result_int = 1; /* Both increments return 1: a lost update. */
    assert_int_equal(CHECK_OPS(add, again), LINEAR_INVALID);
    again.result_int = 3;
    struct linear_op maybe = {.invoked_ns = 1, .is_unknown = true, .kind = LINEAR_ADD, .amount = 1};
    assert_int_equal(CHECK_OPS(add, again, maybe), LINEAR_VALID);
    assert_int_equal(CHECK_OPS(add, again), LINEAR_INVALID);
}

static void conditional_write_results_are_checked(void **state)
{
    (void)state;
    struct linear_op one = {.invoked_ns = 1,
                            .completed_ns = 5,
                            .kind = LINEAR_WRITE_IF_ABSENT,
                            .a = value_id("x"),
                            .result_flag = true};
    struct linear_op two = one;

    two.a = value_id("y");
    /* Two conditional writes cannot both have created the key. */
    assert_int_equal(CHECK_OPS(one, two), LINEAR_INVALID);
    two.result_flag = false;
    assert_int_equal(CHECK_OPS(one, two), LINEAR_VALID);

    struct linear_op swap = {.invoked_ns = 6,
                             .completed_ns = 7,
                             .kind = LINEAR_COMPARE_AND_SET,
                             .a = value_id("x"),
                             .b = value_id("z"),
                             .result_flag = true};
    assert_int_equal(CHECK_OPS(one, two, swap, read_op(8, 9, "z")), LINEAR_VALID);
    swap.result_flag = false;
    assert_int_equal(CHECK_OPS(one, two, swap), LINEAR_INVALID);
}

static void swap_remove_and_append_replies_are_checked(void **state)
{
    (void)state;
    struct linear_op swap = {.invoked_ns = 3,
                             .completed_ns = 4,
                             .kind = LINEAR_SWAP,
                             .a = value_id("b"),
                             .result_value = value_id("a")};
    assert_int_equal(CHECK_OPS(write_op(1, 2, "a"), swap), LINEAR_VALID);
    swap.result_value = 0;
    assert_int_equal(CHECK_OPS(write_op(1, 2, "a"), swap), LINEAR_INVALID);

    struct linear_op remove = {
        .invoked_ns = 3, .completed_ns = 4, .kind = LINEAR_REMOVE, .result_flag = true};
    assert_int_equal(CHECK_OPS(write_op(1, 2, "a"), remove, read_op(5, 6, NULL)), LINEAR_VALID);
    assert_int_equal(CHECK_OPS(write_op(1, 2, "a"), remove, read_op(5, 6, "a")), LINEAR_INVALID);
    assert_int_equal(CHECK_OPS(remove), LINEAR_INVALID);

    struct linear_op append = {.invoked_ns = 3,
                               .completed_ns = 4,
                               .kind = LINEAR_APPEND,
                               .a = value_id("b"),
                               .result_int = 2};
    assert_int_equal(CHECK_OPS(write_op(1, 2, "a"), append, read_op(5, 6, "ab")), LINEAR_VALID);
    append.result_int = 3;
    assert_int_equal(CHECK_OPS(write_op(1, 2, "a"), append), LINEAR_INVALID);
}

static void value_with_ttl_may_expire_but_not_return(void **state)
{
    (void)state;
    struct linear_op expiring = write_op(1, 2, "a");

    expiring.has_ttl = true;
    assert_int_equal(CHECK_OPS(expiring, read_op(3, 4, "a"), read_op(5, 6, NULL)), LINEAR_VALID);
    assert_int_equal(CHECK_OPS(expiring, read_op(3, 4, NULL), read_op(5, 6, "a")), LINEAR_INVALID);
    assert_int_equal(CHECK_OPS(expiring, write_op(3, 4, "b"), read_op(5, 6, NULL)), LINEAR_INVALID);
}

static uint32_t balances_id(int64_t a, int64_t b)
{
    const int64_t balances[LINEAR_ACCOUNTS] = {a, b};

    return linear_intern_value(&values, (struct bytes){(const uint8_t *)balances, sizeof balances});
}

static void transfers_are_all_or_nothing(void **state)
{
    (void)state;
    struct linear_op ops[] = {
        {.invoked_ns = 1,
         .completed_ns = 2,
         .kind = LINEAR_TRANSFER,
         .amount = 3,
         .from = 0,
         .to = 1,
         .result_value = balances_id(7, 13)},
        {.invoked_ns = 3,
         .completed_ns = 4,
         .kind = LINEAR_READ,
         .result_value = balances_id(7, 13)},
        {.invoked_ns = 5,
         .completed_ns = 6,
         .kind = LINEAR_WRITE_WATCHED,
         .a = balances_id(7, 13),
         .b = balances_id(8, 12),
         .result_flag = true},
        {.invoked_ns = 7,
         .completed_ns = 8,
         .kind = LINEAR_WRITE_WATCHED,
         .a = balances_id(7, 13),
         .b = balances_id(0, 20),
         .result_flag = false},
        {.invoked_ns = 9,
         .completed_ns = 10,
         .kind = LINEAR_READ,
         .result_value = balances_id(8, 12)},
    };
    assert_int_equal(linearizability_check(&values, ops, 5, balances_id(10, 10), BUDGET, NULL),
                     LINEAR_VALID);
    ops[1].result_value = balances_id(7, 10); /* The read sees only half of the transfer. */
    assert_int_equal(linearizability_check(&values, ops, 5, balances_id(10, 10), BUDGET, NULL),
                     LINEAR_INVALID);
    ops[1].result_value = balances_id(7, 13);
    ops[3].result_flag = true; /* The write succeeds although the watched value had changed. */
    assert_int_equal(linearizability_check(&values, ops, 5, balances_id(10, 10), BUDGET, NULL),
                     LINEAR_INVALID);
}

static void checker_reports_number_of_placed_ops(void **state)
{
    (void)state;
    struct linear_op ops[] = {write_op(1, 2, "a"), read_op(3, 4, "a"), read_op(5, 6, "never")};
    uint32_t n_placed = 0;

    assert_int_equal(linearizability_check(&values, ops, 3, 0, BUDGET, &n_placed), LINEAR_INVALID);
    assert_int_equal(n_placed, 2);
}

static void checker_is_undecided_beyond_its_budget(void **state)
{
    (void)state;
    struct linear_op ops[24];

    for (uint32_t i = 0; i < 23; i++)
        ops[i] = (struct linear_op){.invoked_ns = 1,
                                    .completed_ns = 100,
                                    .kind = LINEAR_APPEND,
                                    .a = value_id(i % 2 == 0 ? "x" : "y"),
                                    .result_int = 7};
    ops[23] = read_op(200, 201, "never");
    assert_int_equal(linearizability_check(&values, ops, 24, 0, 10, NULL), LINEAR_INVALID);
    for (uint32_t i = 0; i < 23; i++)
        ops[i].is_unknown = true;
    assert_int_equal(linearizability_check(&values, ops, 24, 0, 1000, NULL), LINEAR_UNDECIDED);
}

/* ---- comparison with a brute-force search ---- */

enum { BRUTE_FORCE_OPS_MAX = 6 };

/* Returns whether running the reads and writes of `ops` in the given order explains every
 * read and respects real time. `order` has `n` indexes into `ops`, and may omit writes
 * with unknown outcomes. */
static bool order_is_legal(const struct linear_op *ops, const uint32_t *order, uint32_t n)
{
    uint32_t value = 0;

    for (uint32_t i = 0; i < n; i++) {
        const struct linear_op *op = &ops[order[i]];
        for (uint32_t j = i + 1; j < n; j++)
            if (!ops[order[j]].is_unknown && ops[order[j]].completed_ns < op->invoked_ns)
                return false;
        if (op->kind == LINEAR_READ && op->result_value != value) return false;
        if (op->kind == LINEAR_WRITE) value = op->a;
    }
    return true;
}

/* Advances `at` to the next permutation in lexicographic order. Returns false if there is
 * none. */
static bool next_permutation(uint32_t *at, uint32_t n)
{
    uint32_t i = n;

    while (i > 1 && at[i - 2] >= at[i - 1])
        i--;
    if (i <= 1) return false;
    uint32_t j = n - 1;
    while (at[j] <= at[i - 2])
        j--;
    const uint32_t pivot = at[i - 2];
    at[i - 2] = at[j];
    at[j] = pivot;
    for (uint32_t lo = i - 1, hi = n - 1; lo < hi; lo++, hi--) {
        const uint32_t swap = at[lo];
        at[lo] = at[hi];
        at[hi] = swap;
    }
    return true;
}

static bool brute_force_check(const struct linear_op *ops, uint32_t n)
{
    for (uint32_t omitted_mask = 0; omitted_mask < 1u << n; omitted_mask++) {
        uint32_t order[BRUTE_FORCE_OPS_MAX], m = 0;
        bool skip = false;
        for (uint32_t i = 0; i < n; i++) {
            if ((omitted_mask & (1u << i)) == 0)
                order[m++] = i;
            else
                skip = skip || !ops[i].is_unknown;
        }
        if (skip) continue;
        do {
            if (order_is_legal(ops, order, m)) return true;
        } while (next_permutation(order, m));
    }
    return false;
}

static void checker_agrees_with_brute_force(void **state)
{
    (void)state;
    struct prng prng = prng_seed(7);
    uint32_t good = 0, bad = 0;
    static const char *const texts[] = {"a", "b", "c"};

    for (uint32_t round = 0; round < 3000; round++) {
        struct linear_op ops[BRUTE_FORCE_OPS_MAX], copy[BRUTE_FORCE_OPS_MAX];
        const uint32_t n = (uint32_t)prng_range(&prng, 2, BRUTE_FORCE_OPS_MAX);
        for (uint32_t i = 0; i < n; i++) {
            const uint64_t call = prng_below(&prng, 20);
            const char *text = texts[prng_below(&prng, 3)];
            ops[i] = write_op(call, call + prng_below(&prng, 10), text);
            if (prng_chance(&prng, 550))
                ops[i] = read_op(call, ops[i].completed_ns, prng_chance(&prng, 200) ? NULL : text);
            else
                ops[i].is_unknown = prng_chance(&prng, 300);
        }
        memcpy(copy, ops, sizeof copy);
        const bool expected = brute_force_check(ops, n);
        assert_int_equal(linearizability_check(&values, copy, n, 0, BUDGET, NULL),
                         expected ? LINEAR_VALID : LINEAR_INVALID);
        good += expected;
        bad += !expected;
    }
    assert_true(good > 500);
    assert_true(bad > 500);
}

static struct linear_op on_conn(uint64_t conn, struct linear_op op)
{
    op.conn = conn;
    return op;
}

/* Pipelined operations overlap in time, but those of one connection must take effect in
 * the order in which they were sent. */
static void pipelined_ops_must_apply_in_sent_order(void **state)
{
    (void)state;
    const struct linear_op a = write_op(1, 9, "a"), b = write_op(1, 9, "b");
    const struct linear_op then_a = read_op(10, 11, "a"), then_b = read_op(10, 11, "b");

    assert_int_equal(CHECK_OPS(a, b, then_a), LINEAR_VALID);
    assert_int_equal(CHECK_OPS(on_conn(1, a), on_conn(2, b), then_a), LINEAR_VALID);
    assert_int_equal(CHECK_OPS(on_conn(1, a), on_conn(1, b), then_b), LINEAR_VALID);
    assert_int_equal(CHECK_OPS(on_conn(1, a), on_conn(1, b), then_a), LINEAR_INVALID);
    assert_int_equal(CHECK_OPS(on_conn(1, read_op(1, 9, "a")), on_conn(1, a)), LINEAR_INVALID);
    assert_int_equal(CHECK_OPS(on_conn(1, a), on_conn(1, read_op(1, 9, NULL))), LINEAR_INVALID);
    /* The order also holds when another connection's operation lies in between. */
    assert_int_equal(
        CHECK_OPS(on_conn(1, a), on_conn(2, write_op(1, 9, "c")), on_conn(1, b), then_a),
        LINEAR_INVALID);
    /* A write with an unknown outcome may take effect after later writes of its
     * connection. */
    assert_int_equal(CHECK_OPS(on_conn(1, uncertain_write_op(1, "a")), on_conn(1, b), then_a),
                     LINEAR_VALID);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
#define TEST(name) cmocka_unit_test_setup_teardown(name, set_up, tear_down)
        TEST(sequential_read_must_see_last_write),
        TEST(read_concurrent_with_write_sees_either_value),
        TEST(later_read_must_not_lose_observed_write),
        TEST(equal_times_count_as_overlapping),
        TEST(uncertain_write_may_apply_late_or_never),
        TEST(uncertain_write_applies_at_most_once),
        TEST(increment_results_must_add_up),
        TEST(conditional_write_results_are_checked),
        TEST(swap_remove_and_append_replies_are_checked),
        TEST(value_with_ttl_may_expire_but_not_return),
        TEST(pipelined_ops_must_apply_in_sent_order),
        TEST(transfers_are_all_or_nothing),
        TEST(checker_reports_number_of_placed_ops),
        TEST(checker_is_undecided_beyond_its_budget),
        TEST(checker_agrees_with_brute_force),
#undef TEST
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}

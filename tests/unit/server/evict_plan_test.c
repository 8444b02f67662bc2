/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the plan for shards that share a limit (server/evict_plan.h). */
#include "server/evict_plan.h"

#include "meta/policy.h"
#include "unit.h"

enum { LIMIT = 100000 };

/* Returns a shard with keys of 100 bytes that all have the same score. */
static struct pool_shard uniform_shard(uint64_t bytes, int64_t score)
{
    return (struct pool_shard){.has_summary = true,
                               .summary = {.policy = EVICT_LRU,
                                           .bytes = bytes,
                                           .keys = bytes / 100,
                                           .n_points = 1,
                                           .points = {{score, bytes}}}};
}

static struct evict_plan plan_for_two(struct pool_shard shards[2])
{
    struct evict_plan plan = {
        .shards = shards, .n_shards = 2, .limit_bytes = LIMIT, .may_evict = true};

    evict_plan_compute(&plan);
    return plan;
}

static void the_highest_scores_go_first(void **state)
{
    struct pool_shard shards[] = {uniform_shard(102000, 5), uniform_shard(1000, 9)};
    (void)state;

    assert_false(plan_for_two(shards).has_excess_left);
    assert_int_equal(shards[0].evict_bytes, 2000);
    assert_int_equal(shards[1].evict_bytes, 1000);
}

static void equal_scores_are_evicted_in_proportion(void **state)
{
    struct pool_shard shards[] = {uniform_shard(78000, 0), uniform_shard(26000, 0)};
    (void)state;

    (void)plan_for_two(shards);
    assert_int_equal(shards[0].evict_bytes + shards[1].evict_bytes, 4000);
    assert_in_range(shards[1].evict_bytes, 900, 1100);
}

static void pending_orders_are_not_repeated(void **state)
{
    struct pool_shard shards[] = {uniform_shard(60000, 5), uniform_shard(43000, 9)};
    (void)state;

    shards[0].summary.pending_bytes = 3000;
    assert_true(plan_for_two(shards).is_evicting);
    assert_int_equal(shards[0].evict_bytes + shards[1].evict_bytes, 0);
}

static void an_unreachable_shard_leaves_the_others_an_equal_share(void **state)
{
    struct pool_shard shards[] = {uniform_shard(49000, 5), {.summary.bytes = 90000}};
    (void)state;

    assert_false(plan_for_two(shards).is_evicting);
    assert_true(shards[0].allowance_bytes > 49000);
    shards[0] = uniform_shard(52000, 5);
    (void)plan_for_two(shards);
    assert_int_equal(shards[0].evict_bytes, 2000);
}

static void a_pool_is_full_only_if_every_shard_is_exhausted(void **state)
{
    struct pool_shard shards[] = {uniform_shard(60000, 0), uniform_shard(46000, 0)};
    (void)state;

    shards[0].summary.n_points = shards[1].summary.n_points = 0;
    shards[0].summary.is_exhausted = true;
    assert_false(plan_for_two(shards).is_full);
    shards[1].summary.is_exhausted = true;
    assert_true(plan_for_two(shards).is_full);
    assert_int_equal(shards[1].allowance_bytes, 46000);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(the_highest_scores_go_first),
        cmocka_unit_test(equal_scores_are_evicted_in_proportion),
        cmocka_unit_test(pending_orders_are_not_repeated),
        cmocka_unit_test(an_unreachable_shard_leaves_the_others_an_equal_share),
        cmocka_unit_test(a_pool_is_full_only_if_every_shard_is_exhausted),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the comparison of a log with a term history (shard/term_history.c). */
#include "shard/term_history.h"

#include "shard/shard_world.h"

static struct log_comparison compare_with_member_history(struct shard_world *w, uint32_t id,
                                                         uint32_t member, uint32_t epoch)
{
    struct buf history = buf_new(&w->mem);
    struct log_comparison c = {0};

    shard_encode_term_history(w->replicas[member].shard, &history);
    assert_true(shard_compare_term_history(w->replicas[id].shard, buf_bytes(&history), epoch, &c));
    buf_free(&history);
    return c;
}

/* Isolates the leader with two entries of its own. Returns the last index that all have. */
static uint64_t isolate_with_writes(struct shard_world *w, uint32_t leader)
{
    shards_expect(w, leader, "SET a 1", "+OK\r\n");
    shards_run(w, 300);
    const uint64_t common_index = shards_raft_info(w, leader).last.v;
    shards_isolate(w, leader, true);
    for (int i = 0; i < 2; i++) {
        assert_int_equal(shards_submit(w, leader, "SET a 2"), SHARD_ACCEPTED);
        shards_run_until_idle(w);
    }
    return common_index;
}

static void entries_are_lost_after_later_term_commits(void **state)
{
    struct shard_world *w = shards_new(3, 3);
    const uint32_t old = shards_await_leader(w), member = shards_follower(w, old, 0);
    const uint64_t common_index = isolate_with_writes(w, old);
    (void)state;

    struct log_comparison c = compare_with_member_history(w, old, member, 0);
    assert_int_equal(c.retained_upto.v, common_index);
    assert_int_equal(c.lost_from.v, 0);
    assert_false(c.is_final);
    shards_run(w, 5000);
    c = compare_with_member_history(w, old, member, 0);
    assert_int_equal(c.retained_upto.v, common_index);
    assert_int_equal(c.lost_from.v, common_index + 1);
    assert_true(c.is_final);
    /* A history from before a forced failover proves nothing. */
    c = compare_with_member_history(w, old, member,
                                    term_epoch(shards_raft_info(w, member).term) + 1);
    assert_int_equal(c.retained_upto.v + c.lost_from.v + c.is_final, 0);
    shards_free(w);
}

static void entries_before_the_oldest_term_stay_unknown(void **state)
{
    struct shard_world *w = shards_new(3, 3);
    const uint32_t old = shards_await_leader(w);
    struct buf history = buf_new(&w->mem);
    struct log_comparison c = {0};
    (void)state;

    (void)isolate_with_writes(w, old);
    buf_put_varint(&history, shards_raft_info(w, old).term.v + 90);
    assert_false(shard_compare_term_history(w->replicas[old].shard, buf_bytes(&history), 0, &c));
    buf_put_varint(&history, 100);
    assert_true(shard_compare_term_history(w->replicas[old].shard, buf_bytes(&history), 0, &c));
    buf_free(&history);
    assert_int_equal(c.retained_upto.v + c.lost_from.v, 0);
    assert_true(c.is_final);
    shards_free(w);
}

static void comparison_works_after_old_terms_leave_the_history(void **state)
{
    struct shard_world *w = shards_new(3, 3);
    uint32_t leader = shards_await_leader(w);
    (void)state;

    for (int i = 0; i < 70; i++) {
        shards_isolate(w, leader, true);
        shards_run(w, 5000);
        shards_isolate(w, leader, false);
        shards_run(w, 1000);
        leader = shards_await_leader(w);
    }
    const uint64_t common_index = isolate_with_writes(w, leader);
    const uint32_t member = leader % 3 + 1;
    shards_run(w, 5000);
    assert_int_equal(compare_with_member_history(w, leader, member, 0).lost_from.v,
                     common_index + 1);
    shards_free(w);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(entries_are_lost_after_later_term_commits),
        cmocka_unit_test(entries_before_the_oldest_term_stay_unknown),
        cmocka_unit_test(comparison_works_after_old_terms_leave_the_history),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Tests follower reads of uncommitted entries (shard/replica/uncommitted_reads.c). Under ACK async, a
 * follower serves READ any from entries that it has received but that are not committed
 * yet. The follower must discard that state when the leader changes. */
#include "shard/shard_world.h"

enum { LEARNER = 4 };

/* Creates a shard with three voters and a learner, sets key a to 1, and returns the
 * leader's id. The leader acknowledges a write once `ack` followers have it, or
 * immediately if `ack` is 0. */
static uint32_t create_shard_with_learner(struct shard_world **world, uint8_t ack)
{
    struct shard_world *w = *world = shards_new(4, 3);
    const uint32_t leader = shards_await_leader(w);
    const struct raft_config config = {
        .n_voters = 3,
        .n_learners = 1,
        .voters = {{1}, {2}, {3}},
        .learners = {{LEARNER}},
        .rules = {.replies_before_commit = true, .ack = ack},
    };

    shard_change_config(w->replicas[leader].shard, &config, w->now);
    shards_run(w, 3000);
    shards_expect(w, leader, "SET a 1", "+OK\r\n");
    shards_run(w, 300);
    return leader;
}

/* Partitions the leader and the learner from the other voters, or heals that partition if
 * `cut` is false. */
static void partition_leader_and_learner(struct shard_world *w, uint32_t leader, bool cut)
{
    for (uint32_t id = 1; id < LEARNER; id++)
        if (id != leader)
            w->link_down[id][leader] = w->link_down[leader][id] = w->link_down[id][LEARNER] =
                w->link_down[LEARNER][id] = cut;
}

static const char *read_at_level(struct shard_world *w, uint32_t id, const char *key,
                                 enum policy_read read)
{
    shard_set_read_visibility(w->replicas[id].shard, read);
    shard_check_invariants(w->replicas[id].shard);
    return shards_get_locally(w, id, key);
}

static void expect_value_on_all_replicas(struct shard_world *w, const char *value)
{
    for (uint32_t id = 1; id <= w->n_replicas; id++)
        assert_string_equal(read_at_level(w, id, "a", READ_ANY), value);
    shards_assert_equal(w);
}

static void read_any_sees_uncommitted_entry_and_its_position(void **state)
{
    struct shard_world *w;
    const uint32_t leader = create_shard_with_learner(&w, 0);
    struct shard *s = w->replicas[LEARNER].shard;
    (void)state;

    partition_leader_and_learner(w, leader, true);
    assert_int_equal(shards_submit(w, leader, "SET a 2"), SHARD_ACCEPTED);
    shards_run(w, 20);
    assert_int_equal(shards_condition(w, leader), CONDITION_MET);
    const struct shard_position write_position = shard_position_at(w->replicas[leader].shard,
                                                                   w->condition.reply_index);
    assert_int_equal(shard_check_position(s, &write_position), POSITION_NOT_REACHED);
    assert_string_equal(read_at_level(w, LEARNER, "a", READ_ANY), "$1\r\n2\r\n");
    assert_int_equal(shard_check_position(s, &write_position), POSITION_REACHED);
    const struct shard_position read_position = shard_position_at(s, shard_visible_index(s));
    assert_int_equal(read_position.index.v, write_position.index.v);
    assert_int_equal(read_position.term.v, write_position.term.v);
    assert_false(read_position.is_committed);
    assert_true(shard_applied_index(s).v < read_position.index.v);

    /* Reads other than READ any see only committed entries. */
    assert_string_equal(read_at_level(w, LEARNER, "a", READ_LINEARIZABLE), "$1\r\n1\r\n");
    assert_int_equal(shard_check_position(s, &write_position), POSITION_NOT_REACHED);
    assert_string_equal(read_at_level(w, LEARNER, "a", READ_ANY), "$1\r\n2\r\n");
    partition_leader_and_learner(w, leader, false);
    shards_run(w, 3000);
    expect_value_on_all_replicas(w, "$1\r\n2\r\n");
    shards_free(w);
}

static void new_leader_discards_visible_uncommitted_entries(void **state)
{
    struct shard_world *w;
    const uint32_t old = create_shard_with_learner(&w, 0);
    (void)state;

    partition_leader_and_learner(w, old, true);
    for (int i = 0; i < 5; i++)
        assert_int_equal(shards_submit(w, old, "SET a 2"), SHARD_ACCEPTED);
    shards_run(w, 20);
    assert_string_equal(read_at_level(w, LEARNER, "a", READ_ANY), "$1\r\n2\r\n");
    shards_run(w, 3000);
    /* The learner has not yet received a message from a new leader. */
    assert_string_equal(read_at_level(w, LEARNER, "a", READ_ANY), "$1\r\n2\r\n");
    const uint32_t next = shards_await_leader(w);
    assert_int_not_equal(next, old);
    partition_leader_and_learner(w, old, false);
    shards_run(w, 3000);
    expect_value_on_all_replicas(w, "$1\r\n1\r\n");
    shards_expect(w, next, "SET a 3", "+OK\r\n");
    shards_run(w, 300);
    expect_value_on_all_replicas(w, "$1\r\n3\r\n");
    shards_free(w);
}

/* A follower serves an uncommitted write that only it and the leader have. That follower
 * then becomes leader and commits the write. */
static void follower_serving_uncommitted_write_can_become_leader(void **state)
{
    struct shard_world *w;
    const uint32_t old = create_shard_with_learner(&w, 0), next = shards_follower(w, old, 0);
    (void)state;

    w->replicas[next].disk_stalled = true;
    shards_isolate(w, shards_follower(w, old, 1), true);
    assert_int_equal(shards_submit(w, old, "SET a 2"), SHARD_ACCEPTED);
    shards_run(w, 20);
    assert_string_equal(read_at_level(w, next, "a", READ_ANY), "$1\r\n2\r\n");
    assert_string_equal(read_at_level(w, next, "a", READ_LINEARIZABLE), "$1\r\n1\r\n");
    assert_string_equal(read_at_level(w, next, "a", READ_ANY), "$1\r\n2\r\n");
    shards_isolate(w, shards_follower(w, old, 1), false);
    shards_isolate(w, old, true);
    w->replicas[next].disk_stalled = false;
    shards_run(w, 4000);
    assert_int_equal(shards_await_leader(w), next);
    shards_expect(w, next, "GET a", "$1\r\n2\r\n");
    shards_isolate(w, old, false);
    shards_run(w, 3000);
    expect_value_on_all_replicas(w, "$1\r\n2\r\n");
    shards_free(w);
}

static void uncommitted_write_is_not_visible_with_ack_1(void **state)
{
    struct shard_world *w;
    const uint32_t leader = create_shard_with_learner(&w, 1);
    (void)state;

    partition_leader_and_learner(w, leader, true);
    assert_int_equal(shards_submit(w, leader, "SET a 2"), SHARD_ACCEPTED);
    shards_run(w, 20);
    assert_int_equal(shards_condition(w, leader), CONDITION_PENDING);
    assert_string_equal(read_at_level(w, LEARNER, "a", READ_ANY), "$1\r\n1\r\n");
    shards_free(w);
}

/* An entry that closes a key prefix takes effect only when committed. So a follower shows
 * neither that entry nor any later one before the commit. */
static void uncommitted_prefix_closing_hides_later_entries(void **state)
{
    struct shard_world *w;
    const uint32_t leader = create_shard_with_learner(&w, 0);
    (void)state;

    partition_leader_and_learner(w, leader, true);
    assert_int_equal(shards_submit(w, leader, "SET a 2"), SHARD_ACCEPTED);
    assert_int_equal(shard_close_prefix(w->replicas[leader].shard, BYTES_OF("b"), 1, CLOSE_WRITES),
                     SHARD_ACCEPTED);
    assert_int_equal(shards_submit(w, leader, "SET a 3"), SHARD_ACCEPTED);
    shards_run(w, 20);
    assert_string_equal(read_at_level(w, LEARNER, "a", READ_ANY), "$1\r\n2\r\n");
    partition_leader_and_learner(w, leader, false);
    shards_run(w, 3000);
    expect_value_on_all_replicas(w, "$1\r\n3\r\n");
    shards_free(w);
}

/* Memory for uncommitted entries is limited. Entries beyond the limit become visible only
 * as earlier ones are applied. */
static void visible_uncommitted_entries_respect_memory_limit(void **state)
{
    struct shard_world *w;
    const uint32_t leader = create_shard_with_learner(&w, 0);
    struct shard *s = w->replicas[LEARNER].shard;
    (void)state;

    s->config.raft.uncommitted_bytes_max = 1000;
    partition_leader_and_learner(w, leader, true);
    for (int i = 0; i < 200; i++)
        assert_int_equal(shards_submit(w, leader, "INCR n"), SHARD_ACCEPTED);
    shards_run(w, 50);
    (void)read_at_level(w, LEARNER, "n", READ_ANY);
    assert_in_range(shard_visible_index(s).v, shard_applied_index(s).v + 10,
                    shard_applied_index(s).v + 199);
    assert_in_range(s->uncommitted.bytes, 1000, 1100);
    partition_leader_and_learner(w, leader, false);
    shards_run(w, 3000);
    assert_string_equal(read_at_level(w, LEARNER, "n", READ_ANY), "$3\r\n200\r\n");
    assert_int_equal(s->uncommitted.bytes, 0);
    shards_assert_equal(w);
    shards_free(w);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(read_any_sees_uncommitted_entry_and_its_position),
        cmocka_unit_test(new_leader_discards_visible_uncommitted_entries),
        cmocka_unit_test(follower_serving_uncommitted_write_can_become_leader),
        cmocka_unit_test(uncommitted_write_is_not_visible_with_ack_1),
        cmocka_unit_test(uncommitted_prefix_closing_hides_later_entries),
        cmocka_unit_test(visible_uncommitted_entries_respect_memory_limit),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Tests follower reads of uncommitted entries (shard/received.c). Under ACK async, a
 * follower serves READ any from entries that it has received but that are not committed
 * yet. The follower must discard that state when the leader changes. */
#include "shard/shard_world.h"

enum { LEARNER = 4 };

/* Creates a shard with three voters and a learner, sets key a to 1, and returns the
 * leader's id. The leader acknowledges a write once `ack` followers have it, or
 * immediately if `ack` is 0. */
static uint32_t begin(struct shards **world, uint8_t ack)
{
    struct shards *w = *world = shards_new(4, 3);
    const uint32_t leader = shards_lead(w);
    const struct raft_config config = {
        .n_voters = 3,
        .n_learners = 1,
        .voters = {{1}, {2}, {3}},
        .learners = {{LEARNER}},
        .rules = {.replies_before_commit = true, .ack = ack},
    };

    shard_change_config(w->at[leader].shard, &config, w->now);
    shards_run(w, 3000);
    shards_expect(w, leader, "SET a 1", "+OK\r\n");
    shards_run(w, 300);
    return leader;
}

/* Partitions the leader and the learner from the other voters, or heals that partition if
 * `cut` is false. */
static void cut_off(struct shards *w, uint32_t leader, bool cut)
{
    for (uint32_t id = 1; id < LEARNER; id++)
        if (id != leader)
            w->cut[id][leader] = w->cut[leader][id] = w->cut[id][LEARNER] = w->cut[LEARNER][id] =
                cut;
}

static const char *get(struct shards *w, uint32_t id, const char *key, enum policy_read read)
{
    shard_set_read_visibility(w->at[id].shard, read);
    shard_check_invariants(w->at[id].shard);
    return shards_committed(w, id, key);
}

static void expect_all(struct shards *w, const char *value)
{
    for (uint32_t id = 1; id <= w->n; id++)
        assert_string_equal(get(w, id, "a", READ_ANY), value);
    shards_assert_equal(w);
}

static void what_has_arrived_is_shown_with_its_position(void **state)
{
    struct shards *w;
    const uint32_t leader = begin(&w, 0);
    struct shard *s = w->at[LEARNER].shard;
    (void)state;

    cut_off(w, leader, true);
    assert_int_equal(shards_ask(w, leader, "SET a 2"), SHARD_ACCEPTED);
    shards_run(w, 20);
    assert_int_equal(shards_condition(w, leader), CONDITION_MET);
    const struct shard_position wrote = shard_position_at(w->at[leader].shard,
                                                          w->condition.reply_index);
    assert_int_equal(shard_check_position(s, &wrote), POSITION_NOT_REACHED);
    assert_string_equal(get(w, LEARNER, "a", READ_ANY), "$1\r\n2\r\n");
    assert_int_equal(shard_check_position(s, &wrote), POSITION_REACHED);
    const struct shard_position saw = shard_position_at(s, shard_visible_index(s));
    assert_int_equal(saw.index.v, wrote.index.v);
    assert_int_equal(saw.term.v, wrote.term.v);
    assert_false(saw.is_committed);
    assert_true(shard_applied_index(s).v < saw.index.v);

    /* Reads other than READ any see only committed entries. */
    assert_string_equal(get(w, LEARNER, "a", READ_LINEARIZABLE), "$1\r\n1\r\n");
    assert_int_equal(shard_check_position(s, &wrote), POSITION_NOT_REACHED);
    assert_string_equal(get(w, LEARNER, "a", READ_ANY), "$1\r\n2\r\n");
    cut_off(w, leader, false);
    shards_run(w, 3000);
    expect_all(w, "$1\r\n2\r\n");
    shards_free(w);
}

static void another_leader_takes_it_back(void **state)
{
    struct shards *w;
    const uint32_t old = begin(&w, 0);
    (void)state;

    cut_off(w, old, true);
    for (int i = 0; i < 5; i++)
        assert_int_equal(shards_ask(w, old, "SET a 2"), SHARD_ACCEPTED);
    shards_run(w, 20);
    assert_string_equal(get(w, LEARNER, "a", READ_ANY), "$1\r\n2\r\n");
    shards_run(w, 3000);
    /* The learner has not yet received a message from a new leader. */
    assert_string_equal(get(w, LEARNER, "a", READ_ANY), "$1\r\n2\r\n");
    const uint32_t next = shards_lead(w);
    assert_int_not_equal(next, old);
    cut_off(w, old, false);
    shards_run(w, 3000);
    expect_all(w, "$1\r\n1\r\n");
    shards_expect(w, next, "SET a 3", "+OK\r\n");
    shards_run(w, 300);
    expect_all(w, "$1\r\n3\r\n");
    shards_free(w);
}

/* A follower serves an uncommitted write that only it and the leader have. That follower
 * then becomes leader and commits the write. */
static void who_shows_it_may_come_to_lead(void **state)
{
    struct shards *w;
    const uint32_t old = begin(&w, 0), next = shards_follower(w, old, 0);
    (void)state;

    w->at[next].disk_held = true;
    shards_isolate(w, shards_follower(w, old, 1), true);
    assert_int_equal(shards_ask(w, old, "SET a 2"), SHARD_ACCEPTED);
    shards_run(w, 20);
    assert_string_equal(get(w, next, "a", READ_ANY), "$1\r\n2\r\n");
    assert_string_equal(get(w, next, "a", READ_LINEARIZABLE), "$1\r\n1\r\n");
    assert_string_equal(get(w, next, "a", READ_ANY), "$1\r\n2\r\n");
    shards_isolate(w, shards_follower(w, old, 1), false);
    shards_isolate(w, old, true);
    w->at[next].disk_held = false;
    shards_run(w, 4000);
    assert_int_equal(shards_lead(w), next);
    shards_expect(w, next, "GET a", "$1\r\n2\r\n");
    shards_isolate(w, old, false);
    shards_run(w, 3000);
    expect_all(w, "$1\r\n2\r\n");
    shards_free(w);
}

static void an_answer_that_waits_for_followers_is_shown_when_committed(void **state)
{
    struct shards *w;
    const uint32_t leader = begin(&w, 1);
    (void)state;

    cut_off(w, leader, true);
    assert_int_equal(shards_ask(w, leader, "SET a 2"), SHARD_ACCEPTED);
    shards_run(w, 20);
    assert_int_equal(shards_condition(w, leader), CONDITION_PENDING);
    assert_string_equal(get(w, LEARNER, "a", READ_ANY), "$1\r\n1\r\n");
    shards_free(w);
}

/* An entry that closes a key prefix takes effect only when committed. So a follower shows
 * neither that entry nor any later one before the commit. */
static void what_the_shard_knows_of_itself_is_waited_for(void **state)
{
    struct shards *w;
    const uint32_t leader = begin(&w, 0);
    (void)state;

    cut_off(w, leader, true);
    assert_int_equal(shards_ask(w, leader, "SET a 2"), SHARD_ACCEPTED);
    assert_int_equal(shard_close_prefix(w->at[leader].shard, BYTES_OF("b"), 1, CLOSE_WRITES),
                     SHARD_ACCEPTED);
    assert_int_equal(shards_ask(w, leader, "SET a 3"), SHARD_ACCEPTED);
    shards_run(w, 20);
    assert_string_equal(get(w, LEARNER, "a", READ_ANY), "$1\r\n2\r\n");
    cut_off(w, leader, false);
    shards_run(w, 3000);
    expect_all(w, "$1\r\n3\r\n");
    shards_free(w);
}

/* Memory for uncommitted entries is limited. Entries beyond the limit become visible only
 * as earlier ones are applied. */
static void much_of_it_is_shown_in_parts(void **state)
{
    struct shards *w;
    const uint32_t leader = begin(&w, 0);
    struct shard *s = w->at[LEARNER].shard;
    (void)state;

    s->config.raft.uncommitted_bytes_max = 1000;
    cut_off(w, leader, true);
    for (int i = 0; i < 200; i++)
        assert_int_equal(shards_ask(w, leader, "INCR n"), SHARD_ACCEPTED);
    shards_run(w, 50);
    (void)get(w, LEARNER, "n", READ_ANY);
    assert_in_range(shard_visible_index(s).v, shard_applied_index(s).v + 10,
                    shard_applied_index(s).v + 199);
    assert_in_range(s->uncommitted.bytes, 1000, 1100);
    cut_off(w, leader, false);
    shards_run(w, 3000);
    assert_string_equal(get(w, LEARNER, "n", READ_ANY), "$3\r\n200\r\n");
    assert_int_equal(s->uncommitted.bytes, 0);
    shards_assert_equal(w);
    shards_free(w);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(what_has_arrived_is_shown_with_its_position),
        cmocka_unit_test(another_leader_takes_it_back),
        cmocka_unit_test(who_shows_it_may_come_to_lead),
        cmocka_unit_test(an_answer_that_waits_for_followers_is_shown_when_committed),
        cmocka_unit_test(what_the_shard_knows_of_itself_is_waited_for),
        cmocka_unit_test(much_of_it_is_shown_in_parts),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}

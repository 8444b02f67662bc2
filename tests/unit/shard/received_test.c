/* SPDX-License-Identifier: Apache-2.0 */
/* A follower shows what its leader has sent, where answers wait for nobody, and takes it back with that
 * leader. */
#include "shard/shard_world.h"

enum { LEARNER = 4 };

/* Three voters and a learner, which have "a" 1; a leader that answers at once, or when `ack` followers
 * have it.  Its id. */
static uint32_t begin(struct shards **world, uint8_t ack)
{
    struct shards *w = *world = shards_new(4, 3);
    const uint32_t leader = shards_lead(w);
    const struct raft_config config = {
        .n_voters = 3,
        .n_learners = 1,
        .voters = {{1}, {2}, {3}},
        .learners = {{LEARNER}},
        .rules = {.early = true, .ack = ack},
    };

    shard_change_config(w->at[leader].shard, &config, w->now);
    shards_run(w, 3000);
    shards_expect(w, leader, "SET a 1", "+OK\r\n");
    shards_run(w, 300);
    return leader;
}

/* The leader, and the learner with it, from the other voters. */
static void cut_off(struct shards *w, uint32_t leader, bool cut)
{
    for (uint32_t id = 1; id < LEARNER; id++)
        if (id != leader)
            w->cut[id][leader] = w->cut[leader][id] = w->cut[id][LEARNER] =
                w->cut[LEARNER][id] = cut;
}

static const char *get(struct shards *w, uint32_t id, const char *key,
                       enum policy_read read)
{
    shard_show(w->at[id].shard, read);
    shard_verify(w->at[id].shard);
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
    assert_int_equal(shards_ask(w, leader, "SET a 2"), SHARD_TAKEN);
    shards_run(w, 20);
    assert_int_equal(shards_condition(w, leader), CONDITION_MET);
    const struct shard_position wrote = shard_position_at(w->at[leader].shard,
                                                          w->condition.saw);
    assert_int_equal(shard_position(s, &wrote), POSITION_AHEAD);
    assert_string_equal(get(w, LEARNER, "a", READ_ANY), "$1\r\n2\r\n");
    assert_int_equal(shard_position(s, &wrote), POSITION_HERE);
    const struct shard_position saw = shard_position_at(s, shard_shown(s));
    assert_int_equal(saw.index.v, wrote.index.v);
    assert_int_equal(saw.term.v, wrote.term.v);
    assert_false(saw.settled);
    assert_true(shard_applied(s).v < saw.index.v);

    /* Other reads see what is committed, and no more. */
    assert_string_equal(get(w, LEARNER, "a", READ_LINEARIZABLE), "$1\r\n1\r\n");
    assert_int_equal(shard_position(s, &wrote), POSITION_AHEAD);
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
        assert_int_equal(shards_ask(w, old, "SET a 2"), SHARD_TAKEN);
    shards_run(w, 20);
    assert_string_equal(get(w, LEARNER, "a", READ_ANY), "$1\r\n2\r\n");
    shards_run(w, 3000);
    /* Nobody else was heard yet. */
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

/* It has shown a write that its leader alone had besides, and leads with it then. */
static void who_shows_it_may_come_to_lead(void **state)
{
    struct shards *w;
    const uint32_t old = begin(&w, 0), next = shards_follower(w, old, 0);
    (void)state;

    w->at[next].disk_held = true;
    shards_isolate(w, shards_follower(w, old, 1), true);
    assert_int_equal(shards_ask(w, old, "SET a 2"), SHARD_TAKEN);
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
    assert_int_equal(shards_ask(w, leader, "SET a 2"), SHARD_TAKEN);
    shards_run(w, 20);
    assert_int_equal(shards_condition(w, leader), CONDITION_PENDING);
    assert_string_equal(get(w, LEARNER, "a", READ_ANY), "$1\r\n1\r\n");
    shards_free(w);
}

/* A name is closed by what is committed: so is all behind it. */
static void what_the_shard_knows_of_itself_is_waited_for(void **state)
{
    struct shards *w;
    const uint32_t leader = begin(&w, 0);
    (void)state;

    cut_off(w, leader, true);
    assert_int_equal(shards_ask(w, leader, "SET a 2"), SHARD_TAKEN);
    assert_int_equal(shard_close(w->at[leader].shard, BYTES_OF("b"), 1, CLOSING_WRITES),
                     SHARD_TAKEN);
    assert_int_equal(shards_ask(w, leader, "SET a 3"), SHARD_TAKEN);
    shards_run(w, 20);
    assert_string_equal(get(w, LEARNER, "a", READ_ANY), "$1\r\n2\r\n");
    cut_off(w, leader, false);
    shards_run(w, 3000);
    expect_all(w, "$1\r\n3\r\n");
    shards_free(w);
}

/* Memory is bounded: what does not fit is shown as the first of it is applied. */
static void much_of_it_is_shown_in_parts(void **state)
{
    struct shards *w;
    const uint32_t leader = begin(&w, 0);
    struct shard *s = w->at[LEARNER].shard;
    (void)state;

    s->config.raft.uncommitted_bytes_max = 1000;
    cut_off(w, leader, true);
    for (int i = 0; i < 200; i++)
        assert_int_equal(shards_ask(w, leader, "INCR n"), SHARD_TAKEN);
    shards_run(w, 50);
    (void)get(w, LEARNER, "n", READ_ANY);
    assert_in_range(shard_shown(s).v, shard_applied(s).v + 10, shard_applied(s).v + 199);
    assert_in_range(s->received.bytes, 1000, 1100);
    cut_off(w, leader, false);
    shards_run(w, 3000);
    assert_string_equal(get(w, LEARNER, "n", READ_ANY), "$3\r\n200\r\n");
    assert_int_equal(s->received.bytes, 0);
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

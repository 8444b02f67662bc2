/* SPDX-License-Identifier: Apache-2.0 */
/* Tests deduplication (shard/txn/dedup.c): a request with a CLIENT REQUEST id is executed
 * only once, even if it is repeated at another leader. R numbers are scenarios in
 * tests/scenarios.md. */
#include "shard/shard_world.h"

#include <stdio.h>
#include <string.h>

enum { LONG_REPLY_BYTES = 5000 };

static void expect_reply_with_request_id(struct shard_world *w, uint32_t id, const char *request_id,
                                         const char *line, const char *reply)
{
    w->request_id = request_id;
    shards_expect(w, id, line, reply);
    w->request_id = NULL;
}

static bool last_reply_starts_with(const struct shard_world *w, const char *text)
{
    return strncmp((const char *)w->reply.at, text, strlen(text)) == 0;
}

static void repeated_request_gets_first_reply_and_changes_nothing(void **state)
{
    struct shard_world *w = shards_new(3, 3);
    const uint32_t id = shards_await_leader(w);
    (void)state;

    expect_reply_with_request_id(w, id, "x", "INCRBY n 5", ":5\r\n");
    const uint64_t last = shards_raft_info(w, id).last.v;
    expect_reply_with_request_id(w, id, "x", "INCRBY n 5", ":5\r\n");
    assert_int_equal(shards_raft_info(w, id).last.v, last);
    /* A different id is a different request. */
    expect_reply_with_request_id(w, id, "y", "INCRBY n 5", ":10\r\n");
    shards_expect(w, id, "INCRBY n 5", ":15\r\n");
    expect_reply_with_request_id(w, id, "x", "INCRBY n 5", ":5\r\n");
    /* A write that changes nothing is also remembered. */
    expect_reply_with_request_id(w, id, "z", "SETNX n 1", ":0\r\n");
    shards_expect(w, id, "DEL n", ":1\r\n");
    expect_reply_with_request_id(w, id, "z", "SETNX n 1", ":0\r\n");
    expect_reply_with_request_id(w, id, "r", "GET n", "$-1\r\n"); /* Reads are not deduplicated. */
    shards_expect(w, id, "SET n 7", "+OK\r\n");
    expect_reply_with_request_id(w, id, "r", "GET n", "$1\r\n7\r\n");
    shards_assert_equal(w);
    shards_free(w);
}

static void error_reply_is_not_deduplicated(void **state)
{
    struct shard_world *w = shards_new(1, 1);
    const uint32_t id = shards_await_leader(w);
    (void)state;

    shards_expect(w, id, "SET n abc", "+OK\r\n");
    w->request_id = "x";
    assert_int_equal(shards_submit(w, id, "INCR n"), SHARD_ACCEPTED);
    assert_true(last_reply_starts_with(w, "-ERR"));
    w->request_id = NULL;
    shards_expect(w, id, "SET n 1", "+OK\r\n");
    expect_reply_with_request_id(w, id, "x", "INCR n", ":2\r\n");
    expect_reply_with_request_id(w, id, "x", "INCR n", ":2\r\n");
    shards_free(w);
}

static void request_id_reused_for_other_command_is_refused(void **state)
{
    struct shard_world *w = shards_new(1, 1);
    const uint32_t id = shards_await_leader(w);
    (void)state;

    expect_reply_with_request_id(w, id, "x", "SET a 1", "+OK\r\n");
    w->request_id = "x";
    const char *const others[] = {"SET a 2", "SET b 1", "DEL a"};
    for (uint32_t i = 0; i < 3; i++) {
        assert_int_equal(shards_submit(w, id, others[i]), SHARD_ACCEPTED);
        assert_true(last_reply_starts_with(w, "-ERR this CLIENT REQUEST id"));
        assert_false(w->condition.wrote);
    }
    assert_string_equal(shards_get_locally(w, id, "a"), "$1\r\n1\r\n");
    shards_free(w);
}

/* R65: remembered request ids survive FLUSHALL, checkpoints and restarts. */
static void R65_request_ids_survive_flush_snapshot_and_restart(void **state)
{
    struct shard_world *w = shards_new(3, 3);
    const uint32_t leader = shards_await_leader(w), lagging = shards_follower(w, leader, 0);
    (void)state;

    expect_reply_with_request_id(w, leader, "x", "INCR n", ":1\r\n");
    shards_crash(w, lagging);
    for (uint32_t i = 0; i < 40; i++)
        shards_expect(w, leader, "INCR other", NULL);
    shards_expect(w, leader, "FLUSHALL", "+OK\r\n");
    shards_expect(w, leader, "DBSIZE", ":0\r\n");
    shard_request_checkpoint(w->replicas[leader].shard);
    shards_run(w, 200);
    shards_crash(w, leader);
    shards_start(w, leader, false);
    const uint32_t next = shards_await_leader(w);
    expect_reply_with_request_id(w, next, "x", "INCR n", ":1\r\n");
    shard_request_checkpoint(w->replicas[next].shard);
    shards_run(w, 200);
    shards_start(w, lagging, false);
    shards_run(w, 3000);
    shards_assert_equal(w);
    assert_string_equal(shards_get_locally(w, lagging, "n"), "$-1\r\n");

    /* The replica that was down has caught up, and must also recognize the request id. */
    shard_transfer_leadership(w->replicas[shards_await_leader(w)].shard,
                              (struct server_id){lagging}, w->now);
    shards_run(w, 500);
    assert_int_equal(shards_await_leader(w), lagging);
    expect_reply_with_request_id(w, lagging, "x", "INCR n", ":1\r\n");
    shards_free(w);
}

/* R63: the leader fails before it sends the reply. The next leader must not execute the
 * repeated request again. */
static void R63_new_leader_does_not_execute_repeated_request(void **state)
{
    struct shard_world *w = shards_new(3, 3);
    const uint32_t old = shards_await_leader(w);
    (void)state;

    w->request_id = "x";
    assert_int_equal(shards_submit(w, old, "INCR n"), SHARD_ACCEPTED);
    shards_run(w, 300); /* The write commits, but the client gets no reply. */
    shards_crash(w, old);
    const uint32_t next = shards_await_leader(w);
    expect_reply_with_request_id(w, next, "x", "INCR n", ":1\r\n");
    shards_expect(w, next, "GET n", "$1\r\n1\r\n");
    shards_free(w);
}

/* If the first attempt never commits, its request id is discarded together with its changes. A
 * repeated request whose reply came from that attempt must fail too. */
static void uncommitted_request_of_deposed_leader_executes_again(void **state)
{
    struct shard_world *w = shards_new(3, 3);
    const uint32_t old = shards_await_leader(w);
    (void)state;

    shards_isolate(w, old, true);
    w->request_id = "x";
    assert_int_equal(shards_submit(w, old, "INCR n"), SHARD_ACCEPTED);
    const struct shard_reply_condition first = w->condition;
    assert_int_equal(shards_submit(w, old, "INCR n"), SHARD_ACCEPTED);
    assert_string_equal((const char *)w->reply.at, ":1\r\n");
    /* The repeat waits for the first attempt's entry. */
    assert_int_equal(w->condition.index.v, first.index.v);
    /* The repeat's outcome is as uncertain as that of the first attempt. */
    assert_true(w->condition.wrote);
    const struct shard_reply_condition again = w->condition;
    assert_int_equal(shards_condition(w, old), CONDITION_PENDING);
    w->request_id = NULL;
    /* The isolated leader steps down, and another replica is elected. */
    shards_run(w, 3000);
    const uint32_t next = shards_await_leader(w);
    assert_int_not_equal(next, old);
    shards_expect(w, next, "INCRBY n 10", ":10\r\n");
    expect_reply_with_request_id(w, next, "x", "INCR n", ":11\r\n");
    shards_isolate(w, old, false);
    shards_run(w, 3000);
    assert_int_equal(shard_check_reply_condition(w->replicas[old].shard, &again), CONDITION_LOST);
    shards_assert_equal(w);
    shards_free(w);
}

static void exec_is_deduplicated_as_one_request(void **state)
{
    static const char *const lines[] = {"INCR a", "INCR b"};
    struct shard_world *w = shards_new(1, 1);
    const uint32_t id = shards_await_leader(w);
    const struct shard_watch stale_watch = {BYTES_OF("a"), {999}};
    (void)state;

    w->request_id = "x";
    assert_int_equal(shards_exec(w, id, lines, 2, &stale_watch, 1), SHARD_ACCEPTED);
    /* The EXEC was aborted, so its request id is not remembered. */
    assert_string_equal((const char *)w->reply.at, "*-1\r\n");
    for (uint32_t i = 0; i < 2; i++) {
        assert_int_equal(shards_exec(w, id, lines, 2, NULL, 0), SHARD_ACCEPTED);
        assert_string_equal((const char *)w->reply.at, "*2\r\n:1\r\n:1\r\n");
        shards_run(w, 50);
    }
    assert_int_equal(shards_exec(w, id, lines, 1, &stale_watch, 1), SHARD_ACCEPTED);
    assert_true(last_reply_starts_with(w, "-ERR"));
    shards_free(w);
}

static void repeated_request_with_long_reply_gets_done_error(void **state)
{
    char line[LONG_REPLY_BYTES + 16] = "SET a ";
    struct shard_world *w = shards_new(1, 1);
    const uint32_t id = shards_await_leader(w);
    (void)state;

    memset(line + strlen(line), 'x', LONG_REPLY_BYTES);
    shards_expect(w, id, line, "+OK\r\n");
    w->request_id = "x";
    assert_int_equal(shards_submit(w, id, "GETDEL a"), SHARD_ACCEPTED);
    assert_true(last_reply_starts_with(w, "$5000\r\nxx"));
    shards_run(w, 50);
    assert_int_equal(shards_submit(w, id, "GETDEL a"), SHARD_ACCEPTED);
    assert_true(last_reply_starts_with(w, "-DONE "));
    shards_free(w);
}

/* If no more request ids can be stored, a request with a new id is refused instead of
 * being executed without deduplication. */
static void full_dedup_table_refuses_new_ids_until_old_ones_expire(void **state)
{
    struct shard_world *w = shards_new(3, 3);
    const uint32_t id = shards_await_leader(w);
    char request_id[16];
    (void)state;

    w->dedup_max = 20; /* The limit applies only after a replica restarts. */
    shards_crash(w, id);
    shards_start(w, id, false);
    for (uint32_t i = 1; i <= 3; i++) {
        if (i == id) continue;
        shards_crash(w, i);
        shards_start(w, i, false);
    }
    const uint32_t leader = shards_await_leader(w);
    for (int i = 0; i < 20; i++) {
        snprintf(request_id, sizeof request_id, "id-%d", i);
        expect_reply_with_request_id(w, leader, request_id, "INCR n", NULL);
    }
    w->request_id = "one more";
    assert_int_equal(shards_submit(w, leader, "INCR n"), SHARD_DEDUP_FULL);
    w->request_id = NULL;
    /* Known ids still get their stored reply. */
    expect_reply_with_request_id(w, leader, "id-3", "INCR n", ":4\r\n");
    shards_expect(w, leader, "INCR n", ":21\r\n"); /* Requests without an id still run. */

    w->wall.ms += 3600000; /* A jump of the wall clock must not expire request ids. */
    for (int i = 0; i < 20; i++) {
        shard_remove_expired(w->replicas[leader].shard, w->wall, w->now);
        shards_run(w, 100);
    }
    assert_int_equal(store_system_item_count(shard_store(w->replicas[leader].shard)), 20);
    for (int i = 0; i < 100; i++) {
        shard_remove_expired(w->replicas[leader].shard, w->wall, w->now);
        shards_run(w, 100);
    }
    assert_int_equal(store_system_item_count(shard_store(w->replicas[leader].shard)), 0);
    expect_reply_with_request_id(w, leader, "one more", "INCR n", ":22\r\n");
    shards_assert_equal(w);
    shards_free(w);
}

/* Each request id is kept for the full retention time, even when older ids are
 * removed. */
static void recent_request_ids_stay_when_old_ones_expire(void **state)
{
    struct shard_world *w = shards_new(1, 1);
    const uint32_t id = shards_await_leader(w);
    (void)state;

    expect_reply_with_request_id(w, id, "old", "INCR n", ":1\r\n");
    for (int i = 0; i < 80; i++) {
        shard_remove_expired(w->replicas[id].shard, w->wall, w->now);
        shards_run(w, 100);
    }
    expect_reply_with_request_id(w, id, "young", "INCR n", ":2\r\n");
    for (int i = 0; i < 50; i++) {
        shard_remove_expired(w->replicas[id].shard, w->wall, w->now);
        shards_run(w, 100);
    }
    assert_int_equal(store_system_item_count(shard_store(w->replicas[id].shard)), 1);
    expect_reply_with_request_id(w, id, "young", "INCR n", ":2\r\n");
    shards_free(w);
}

/* A server does not run iterations for an idle follower. So the follower must compute the
 * age of a request id from the time at which it applied the entry. */
static void transfer_to_idle_follower_does_not_restart_id_retention(void **state)
{
    struct shard_world *w = shards_new(3, 3);
    const uint32_t old = shards_await_leader(w), next = shards_follower(w, old, 0);
    struct shard *follower = w->replicas[next].shard;
    (void)state;

    /* The test cluster runs every replica in each iteration. To imitate an idle follower,
     * postpone the follower's next periodic sample of its applied index. */
    follower->cleanup.applied_samples.next_sample_at.ns = w->now.ns + w->dedup_keep_ns -
                                                          1100 * NS_PER_MS;
    expect_reply_with_request_id(w, old, "id", "INCR n", ":1\r\n");
    shards_run(w, w->dedup_keep_ns / NS_PER_MS - 1000);
    shard_transfer_leadership(w->replicas[old].shard, (struct server_id){next}, w->now);
    shards_run(w, 100);
    expect_reply_with_request_id(w, next, "id", "INCR n", ":1\r\n");
    for (int i = 0; i < 20; i++) {
        shard_remove_expired(follower, w->wall, w->now);
        shards_run(w, 100);
    }
    assert_int_equal(shard_count_dedup_items(follower), 0);
    shards_free(w);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(repeated_request_gets_first_reply_and_changes_nothing),
        cmocka_unit_test(error_reply_is_not_deduplicated),
        cmocka_unit_test(request_id_reused_for_other_command_is_refused),
        cmocka_unit_test(transfer_to_idle_follower_does_not_restart_id_retention),
        cmocka_unit_test(R65_request_ids_survive_flush_snapshot_and_restart),
        cmocka_unit_test(R63_new_leader_does_not_execute_repeated_request),
        cmocka_unit_test(uncommitted_request_of_deposed_leader_executes_again),
        cmocka_unit_test(exec_is_deduplicated_as_one_request),
        cmocka_unit_test(repeated_request_with_long_reply_gets_done_error),
        cmocka_unit_test(full_dedup_table_refuses_new_ids_until_old_ones_expire),
        cmocka_unit_test(recent_request_ids_stay_when_old_ones_expire),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}

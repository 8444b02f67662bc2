/* SPDX-License-Identifier: Apache-2.0 */
/* Tests LOCK and FENCE on the replicas of one shard (shard/txn/lock.c). Fencing tokens
 * must always increase. Only the leader ends a lease, by its monotonic clock and with a
 * log entry.
 *
 * Rule numbers and L numbers are those of tests/model/txn/rules.py. R numbers are
 * scenarios in tests/scenarios.md. */
#include "shard/shard_world.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/hash.h"

enum { FIRST_TOKEN_WAIT_MS = 1000 };

static bool lock_reply_starts_with(const struct shard_world *w, const char *text)
{
    return strncmp((const char *)w->reply.at, text, strlen(text)) == 0;
}

/* Returns a leader that has led for long enough to issue fencing tokens. */
static uint32_t await_token_issuing_leader(struct shard_world *w)
{
    shards_await_leader(w);
    shards_run(w, FIRST_TOKEN_WAIT_MS + 100);
    return shards_await_leader(w);
}

/* Runs the command `line` and returns its integer reply. */
static long long run_for_integer_reply(struct shard_world *w, uint32_t id, const char *line)
{
    shards_expect(w, id, line, NULL);
    assert_int_equal(w->reply.at[0], ':');
    return strtoll((const char *)w->reply.at + 1, NULL, 10);
}

/* Inserts `token` into `format`, such as "LOCK RENEW a %lld 500". Returns `line`, which
 * receives the result. */
static const char *format_with_token(char line[128], const char *format, long long token)
{
    snprintf(line, 128, format, token);
    return line;
}

static void lock_has_one_owner_and_tokens_increase(void **state)
{
    struct shard_world *w = shards_new(3, 3);
    const uint32_t id = await_token_issuing_leader(w);
    char line[128];
    (void)state;

    const long long first = run_for_integer_reply(w, id, "LOCK ACQUIRE a 5000 OWNER me");
    /* A token is at least the Unix time in microseconds. */
    assert_true(first >= 1000000 * 1000LL);
    shards_expect(w, id, "LOCK ACQUIRE a 5000", "$-1\r\n");
    shards_expect(w, id, "LOCK ACQUIRE a 5000 OWNER you", "$-1\r\n");
    assert_int_equal(run_for_integer_reply(w, id, "LOCK ACQUIRE a 5000 OWNER me"), first);
    assert_int_equal(
        run_for_integer_reply(w, id, format_with_token(line, "LOCK RELEASE a %lld", first + 1)), 0);
    assert_int_equal(
        run_for_integer_reply(w, id, format_with_token(line, "LOCK RELEASE a %lld", first)), 1);
    assert_int_equal(
        run_for_integer_reply(w, id, format_with_token(line, "LOCK RELEASE a %lld", first)), 0);
    shards_expect(w, id, "LOCK INFO a", "$-1\r\n");

    w->wall.ms -= 500000; /* Tokens still increase after the wall clock goes back. */
    assert_int_equal(run_for_integer_reply(w, id, "LOCK ACQUIRE a 5000"), first + 1);
    assert_int_equal(run_for_integer_reply(w, id, "LOCK ACQUIRE b 5000"), first + 2);
    shards_assert_equal(w);
    shards_free(w);
}

static void lease_expires_by_monotonic_clock_with_log_entry(void **state)
{
    struct shard_world *w = shards_new(3, 3);
    const uint32_t id = await_token_issuing_leader(w);
    uint64_t wakeup_id;
    (void)state;

    const long long first = run_for_integer_reply(w, id, "LOCK ACQUIRE a 500");
    w->wall.ms += 3600000;
    shards_run(w, 300);
    shards_expect(w, id, "LOCK ACQUIRE a 500", "$-1\r\n");
    assert_false(shard_next_wakeup(w->replicas[id].shard, &wakeup_id));
    shards_run(w, 200);
    assert_true(shard_next_wakeup(w->replicas[id].shard, &wakeup_id));
    assert_int_equal(wakeup_id, hash64(BYTES_OF("a")));
    assert_false(shard_next_wakeup(w->replicas[id].shard, &wakeup_id));
    /* The lock's item is gone, and only the item with the last token remains. */
    for (uint32_t i = 1; i <= 3; i++)
        assert_int_equal(store_system_item_count(shard_store(w->replicas[i].shard)), 1);
    assert_true(run_for_integer_reply(w, id, "LOCK ACQUIRE a 500") > first);
    shards_free(w);
}

/* A lease must not expire before the client learns of it, even if the grant takes longer
 * than the TTL to commit. */
static void lease_starts_only_when_grant_commits(void **state)
{
    struct shard_world *w = shards_new(3, 3);
    const uint32_t id = await_token_issuing_leader(w);
    (void)state;

    shards_isolate(w, id, true);
    assert_int_equal(shards_submit(w, id, "LOCK ACQUIRE a 100"), SHARD_ACCEPTED);
    shards_run(w, 300);
    shards_isolate(w, id, false);
    shards_run(w, 20);
    assert_int_equal(shards_condition(w, id), CONDITION_MET);
    shards_expect(w, id, "LOCK ACQUIRE a 100", "$-1\r\n");
    shards_free(w);
}

/* L2, L5: a renewal for a longer time is logged, so the next leader restarts the lease
 * with that full time. A renewal for a shorter time never shortens the lease. */
static void renewed_lease_survives_failover_and_never_shrinks(void **state)
{
    struct shard_world *w = shards_new(3, 3);
    const uint32_t old = await_token_issuing_leader(w);
    char line[128];
    (void)state;

    const long long token = run_for_integer_reply(w, old, "LOCK ACQUIRE a 200");
    shards_expect(w, old, format_with_token(line, "LOCK RENEW a %lld 60000", token), "+OK\r\n");
    const uint64_t last = shards_raft_info(w, old).last.v;
    shards_expect(w, old, format_with_token(line, "LOCK RENEW a %lld 100", token), "+OK\r\n");
    /* The shorter renewal needs no log entry. */
    assert_int_equal(shards_raft_info(w, old).last.v, last);
    shards_run(w, 1000);
    shards_expect(w, old, "LOCK ACQUIRE a 200", "$-1\r\n");
    shards_crash(w, old);
    const uint32_t next = shards_await_leader(w);
    shards_run(w, 50000);
    shards_expect(w, next, "LOCK ACQUIRE a 200", "$-1\r\n");
    shards_run(w, 12000);
    assert_true(run_for_integer_reply(w, next, "LOCK ACQUIRE a 200") > token);
    shards_expect(w, next, format_with_token(line, "LOCK RENEW a %lld 100", token),
                  "-FENCED the lock is no longer held with this fencing token; nothing was "
                  "applied\r\n");
    shards_free(w);
}

/* L4, R113: a deposed leader can neither acknowledge a renewal nor end a lease. */
static void R113_deposed_leader_cannot_renew_or_expire_lock(void **state)
{
    struct shard_world *w = shards_new(3, 3);
    const uint32_t old = await_token_issuing_leader(w);
    char line[128];
    (void)state;

    const long long token = run_for_integer_reply(w, old, "LOCK ACQUIRE a 5000");
    shards_isolate(w, old, true);
    assert_int_equal(
        shards_submit(w, old, format_with_token(line, "LOCK RENEW a %lld 5000", token)),
        SHARD_ACCEPTED);
    assert_int_equal(shards_condition(w, old), CONDITION_PENDING);
    const struct shard_reply_condition condition = w->condition;
    shards_run(w, 3000);
    const uint32_t next = shards_await_leader(w);
    assert_int_not_equal(next, old);
    assert_int_equal(shard_check_reply_condition(w->replicas[old].shard, &condition),
                     CONDITION_LOST);
    shards_isolate(w, old, false);
    shards_run(w, 1000);
    shards_expect(w, next, "LOCK ACQUIRE a 100", "$-1\r\n");
    shards_free(w);
}

static void fenced_exec_applies_only_while_lock_is_held(void **state)
{
    struct shard_world *w = shards_new(1, 1);
    const uint32_t id = await_token_issuing_leader(w);
    char fence[128];
    (void)state;

    const long long token = run_for_integer_reply(w, id, "LOCK ACQUIRE a 100");
    const char *const lines[] = {"SET x 1", format_with_token(fence, "FENCE a %lld", token)};
    assert_int_equal(shards_exec(w, id, lines, 2, NULL, 0), SHARD_ACCEPTED);
    assert_string_equal((const char *)w->reply.at, "*2\r\n+OK\r\n+OK\r\n");
    shards_expect(w, id, "DEL x", ":1\r\n");
    shards_run(w, 200);
    assert_int_equal(shards_exec(w, id, lines, 2, NULL, 0), SHARD_ACCEPTED);
    assert_true(lock_reply_starts_with(w, "-FENCED "));
    run_for_integer_reply(w, id, "LOCK ACQUIRE a 100");
    assert_int_equal(shards_exec(w, id, lines, 2, NULL, 0), SHARD_ACCEPTED);
    assert_true(lock_reply_starts_with(w, "-FENCED "));
    shards_expect(w, id, "GET x", "$-1\r\n");
    shards_submit(w, id, fence);
    assert_true(lock_reply_starts_with(w, "-ERR FENCE is allowed only"));
    shards_free(w);
}

/* Rule 27: in a new epoch the last fencing token may have been lost, and only the clock
 * keeps tokens increasing. So the leader waits for longer than clocks may differ before
 * it issues the first token. */
static void first_token_of_epoch_waits_for_clock_skew(void **state)
{
    struct shard_world *w = shards_new(1, 1);
    const uint32_t id = shards_await_leader(w);
    uint64_t wakeup_id;
    (void)state;

    assert_int_equal(shards_submit(w, id, "LOCK ACQUIRE a 100"), SHARD_AWAITS_LOCK);
    const struct shard_lock_wait p = shard_last_lock_wait(w->replicas[id].shard);
    assert_true(p.until.ns > w->now.ns &&
                p.until.ns <= w->now.ns + FIRST_TOKEN_WAIT_MS * NS_PER_MS);
    shards_run(w, (p.until.ns - w->now.ns) / NS_PER_MS - 10);
    assert_false(shard_next_wakeup(w->replicas[id].shard, &wakeup_id));
    shards_run(w, 20);
    assert_true(shard_next_wakeup(w->replicas[id].shard, &wakeup_id));
    assert_int_equal(wakeup_id, p.wakeup_id);
    const long long token = run_for_integer_reply(w, id, "LOCK ACQUIRE a 100");

    /* A restart keeps the epoch and the last token, so no wait is needed. */
    shards_crash(w, id);
    shards_start(w, id, false);
    shards_await_leader(w);
    w->wall.ms = 5;
    assert_int_equal(run_for_integer_reply(w, id, "LOCK ACQUIRE b 100"), token + 1);
    shards_free(w);
}

static void acquire_wait_times_out_and_respects_queue_order(void **state)
{
    struct shard_world *w = shards_new(1, 1);
    const uint32_t id = await_token_issuing_leader(w);
    struct shard_lock_queue queue = {1};
    struct hmap queues = hmap_new(&w->mem);
    (void)state;

    run_for_integer_reply(w, id, "LOCK ACQUIRE a 60000");
    assert_int_equal(shards_submit(w, id, "LOCK ACQUIRE a 100 WAIT 500"), SHARD_AWAITS_LOCK);
    const struct shard_lock_wait p = shard_last_lock_wait(w->replicas[id].shard);
    assert_int_equal(p.wakeup_id, hash64(BYTES_OF("a")));
    assert_int_equal(p.until.ns, w->now.ns + 500 * NS_PER_MS);
    w->arrived_at = w->now;
    shards_run(w, 500);
    shards_expect(w, id, "LOCK ACQUIRE a 100 WAIT 500", "$-1\r\n");
    w->arrived_at.ns = 0;

    hmap_put(&queues, hash64(BYTES_OF("b")), &queue);
    w->lock_queues = &queues;
    assert_int_equal(shards_submit(w, id, "LOCK ACQUIRE b 100 WAIT 500"), SHARD_AWAITS_LOCK);
    shards_expect(w, id, "LOCK ACQUIRE b 100", "$-1\r\n");
    w->lock_queues = NULL; /* The request is now first in the queue for the lock. */
    run_for_integer_reply(w, id, "LOCK ACQUIRE b 100 WAIT 500");
    hmap_free(&queues);
    shards_free(w);
}

static void locks_survive_flush_snapshot_and_restart(void **state)
{
    struct shard_world *w = shards_new(3, 3);
    const uint32_t leader = await_token_issuing_leader(w), lagging = shards_follower(w, leader, 0);
    char line[128];
    (void)state;

    const long long token = run_for_integer_reply(w, leader, "LOCK ACQUIRE a 60000");
    shards_crash(w, lagging);
    for (uint32_t i = 0; i < 40; i++)
        shards_expect(w, leader, "INCR other", NULL);
    shards_expect(w, leader, "FLUSHALL", "+OK\r\n");
    shard_request_checkpoint(w->replicas[leader].shard);
    shards_run(w, 200);
    shards_start(w, lagging, false);
    shards_run(w, 3000);
    shards_assert_equal(w);
    shard_transfer_leadership(w->replicas[leader].shard, (struct server_id){lagging}, w->now);
    shards_run(w, 500);
    assert_int_equal(shards_await_leader(w), lagging);
    shards_expect(w, lagging, "LOCK ACQUIRE a 100", "$-1\r\n");
    assert_int_equal(
        run_for_integer_reply(w, lagging, format_with_token(line, "LOCK RELEASE a %lld", token)),
        1);
    shards_free(w);
}

/* Locks do not count toward the limit on remembered request ids. An ACQUIRE that is
 * repeated with the same request id gets the same token. */
static void locks_do_not_count_toward_request_id_limit(void **state)
{
    struct shard_world *w = shards_new(1, 1);
    const uint32_t id = await_token_issuing_leader(w);
    char line[32];
    (void)state;

    for (int i = 0; i < 50; i++) {
        snprintf(line, sizeof line, "LOCK ACQUIRE %d 60000", i);
        run_for_integer_reply(w, id, line);
    }
    assert_int_equal(shard_count_locks(w->replicas[id].shard), 50);
    assert_int_equal(shard_count_dedup_items(w->replicas[id].shard), 0);
    w->request_id = "x";
    const long long token = run_for_integer_reply(w, id, "LOCK ACQUIRE a 60000 WAIT 500");
    assert_int_equal(run_for_integer_reply(w, id, "LOCK ACQUIRE a 60000 WAIT 500"), token);
    assert_int_equal(shard_count_dedup_items(w->replicas[id].shard), 1);
    shards_free(w);
}

static void invalid_lock_arguments_are_refused_without_logging(void **state)
{
    static const char *const lines[][2] = {
        {"LOCK ACQUIRE a 0", "-ERR the TTL of a lock"},
        {"LOCK ACQUIRE a -5", "-ERR the TTL of a lock"},
        {"LOCK ACQUIRE a 3155760000000", "-ERR the TTL of a lock"}, /* 100 years. */
        {"LOCK ACQUIRE a x", "-ERR the TTL of a lock"},
        {"LOCK ACQUIRE a 5 WAIT", "-ERR syntax"},
        {"LOCK ACQUIRE a 5 SOON 5", "-ERR syntax"},
        {"LOCK ACQUIRE a 5 WAIT -1", "-ERR WAIT"},
        {"LOCK ACQUIRE a 5 WAIT 86400001", "-ERR WAIT"},
        {"LOCK RENEW a 0 5", "-ERR invalid fencing token"},
        {"LOCK RENEW a x 5", "-ERR invalid fencing token"},
        {"LOCK RENEW a -7 5", "-ERR invalid fencing token"},
        {"LOCK RENEW a 9007199254740992 5", "-ERR invalid fencing token"},
        {"LOCK RENEW a 7 0", "-ERR the TTL of a lock"},
        {"LOCK RENEW a 7 5", "-FENCED"},
        {"LOCK RELEASE a 1.5", "-ERR invalid fencing token"},
    };
    struct shard_world *w = shards_new(1, 1);
    const uint32_t id = await_token_issuing_leader(w);
    const uint64_t last = shards_raft_info(w, id).last.v;
    (void)state;

    for (size_t i = 0; i < sizeof lines / sizeof *lines; i++) {
        assert_int_equal(shards_submit(w, id, lines[i][0]), SHARD_ACCEPTED);
        if (!lock_reply_starts_with(w, lines[i][1])) fail_msg("%s: %s", lines[i][0], w->reply.at);
    }
    assert_int_equal(shards_raft_info(w, id).last.v, last);
    shards_free(w);
}

static void lock_released_in_aborted_exec_is_still_held(void **state)
{
    struct shard_world *w = shards_new(1, 1);
    const uint32_t id = await_token_issuing_leader(w);
    char release[128];
    const char *const lines[] = {release, "EVAL repeat(type)(1)until(false) 0"};
    (void)state;

    const long long token = run_for_integer_reply(w, id, "LOCK ACQUIRE a 5000");
    format_with_token(release, "LOCK RELEASE a %lld", token);
    assert_int_equal(shards_exec(w, id, lines, 2, NULL, 0), SHARD_ACCEPTED);
    assert_true(lock_reply_starts_with(w, "-ERR the script was stopped"));
    shards_expect(w, id, "LOCK ACQUIRE a 5000", "$-1\r\n");
    assert_int_equal(run_for_integer_reply(w, id, release), 1);
    shards_free(w);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(lock_has_one_owner_and_tokens_increase),
        cmocka_unit_test(lease_expires_by_monotonic_clock_with_log_entry),
        cmocka_unit_test(lease_starts_only_when_grant_commits),
        cmocka_unit_test(renewed_lease_survives_failover_and_never_shrinks),
        cmocka_unit_test(R113_deposed_leader_cannot_renew_or_expire_lock),
        cmocka_unit_test(fenced_exec_applies_only_while_lock_is_held),
        cmocka_unit_test(first_token_of_epoch_waits_for_clock_skew),
        cmocka_unit_test(acquire_wait_times_out_and_respects_queue_order),
        cmocka_unit_test(locks_survive_flush_snapshot_and_restart),
        cmocka_unit_test(locks_do_not_count_toward_request_id_limit),
        cmocka_unit_test(lock_released_in_aborted_exec_is_still_held),
        cmocka_unit_test(invalid_lock_arguments_are_refused_without_logging),
    };
    return cmocka_run_group_tests_name("lock", tests, NULL, NULL);
}

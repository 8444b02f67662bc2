/* SPDX-License-Identifier: Apache-2.0 */
/* Tests a Raft shard with one to four replicas: reply conditions, staged writes,
 * restarts and repair. R and P numbers are scenarios in tests/scenarios.md. */
#include "shard/shard_world.h"

#include <stdio.h>

/* ---- replies and reply conditions ---- */

static void reply_waits_until_write_is_durable(void **state)
{
    struct shard_world *w = shards_new(1, 1);
    const uint32_t id = shards_await_leader(w);
    (void)state;

    w->replicas[id].disk_stalled = true;
    assert_int_equal(shards_submit(w, id, "SET a 1"), SHARD_ACCEPTED);
    assert_string_equal((const char *)w->reply.at, "+OK\r\n");
    assert_true(w->condition.wrote);
    shards_run(w, 100);
    assert_int_equal(shards_condition(w, id), CONDITION_PENDING);
    assert_string_equal(shards_get_locally(w, id, "b"), "$-1\r\n");
    assert_true(store_has_staged(shard_store(w->replicas[id].shard)));
    w->replicas[id].disk_stalled = false;
    shards_run(w, 5);
    assert_int_equal(shards_condition(w, id), CONDITION_MET);
    assert_false(store_has_staged(shard_store(w->replicas[id].shard)));
    shards_free(w);
}

/* A follower replies to each of the leader's read confirmation rounds immediately, and
 * again once its entries are on disk. While the disk is stalled, the delayed replies must
 * be combined instead of piling up with each round. */
static void stalled_follower_coalesces_delayed_replies(void **state)
{
    struct shard_world *w = shards_new(3, 3);
    const uint32_t leader = shards_await_leader(w), slow = shards_follower(w, leader, 0);
    struct shard *const s = w->replicas[slow].shard;
    struct raft_peer_status peer;
    (void)state;

    shards_expect(w, leader, "SET a 1", "+OK\r\n");
    shards_run(w, 200);
    w->replicas[slow].disk_stalled = true;
    for (uint32_t i = 0; i < 3; i++)
        shards_expect(w, leader, "SET a 2", "+OK\r\n");
    for (uint32_t i = 0; i < 2000; i++) {
        assert_int_equal(shards_submit(w, leader, "GET a"), SHARD_ACCEPTED);
        shards_run_until_idle(w);
        assert_int_equal(shards_condition(w, leader), CONDITION_MET);
    }
    assert_in_range(s->outbox.n_queue, 1, 3); /* At most one delayed reply per unsynced write. */
    shard_check_invariants(s);
    assert_true(raft_find_peer_status(shard_raft(w->replicas[leader].shard),
                                      (struct server_id){slow}, &peer));
    assert_true(peer.match.v < shards_raft_info(w, leader).last.v);
    w->replicas[slow].disk_stalled = false;
    /* No time passes, so only the delayed replies can update the leader. */
    shards_run_until_idle(w);
    assert_int_equal(s->outbox.n_queue, 0);
    assert_true(raft_find_peer_status(shard_raft(w->replicas[leader].shard),
                                      (struct server_id){slow}, &peer));
    assert_int_equal(peer.match.v, shards_raft_info(w, leader).last.v);
    shards_free(w);
}

/* A follower must acknowledge entries as soon as they are on disk, even if later entries
 * are not. A slow disk always has later entries pending. */
static void follower_acks_durable_entries_while_later_ones_wait(void **state)
{
    struct shard_world *w = shards_new(3, 3);
    const uint32_t leader = shards_await_leader(w), slow = shards_follower(w, leader, 0);
    struct test_replica *r = &w->replicas[slow];
    struct raft_peer_status peer;
    (void)state;

    shards_expect(w, leader, "SET a 1", "+OK\r\n");
    shards_run(w, 200);
    r->disk_stalled = true;
    shards_expect(w, leader, "SET a 2", "+OK\r\n");
    const struct log_index first = shards_raft_info(w, leader).last;
    shards_expect(w, leader, "SET a 3", "+OK\r\n");
    for (const uint64_t before = r->log->durable; r->log->durable == before;)
        assert_true(world_perform_op(r->log));
    shard_on_wal_durable(r->shard, (struct lsn){r->log->durable}, (struct lsn){r->log->durable},
                         true, w->now);
    shards_expect(w, leader, "SET a 4", "+OK\r\n");
    assert_true(raft_find_peer_status(shard_raft(w->replicas[leader].shard),
                                      (struct server_id){slow}, &peer));
    assert_int_equal(peer.match.v, first.v);
    r->disk_stalled = false;
    shards_run_until_idle(w);
    shards_free(w);
}

static void read_of_staged_write_waits_for_commit(void **state)
{
    struct shard_world *w = shards_new(3, 3);
    const uint32_t id = shards_await_leader(w);
    (void)state;

    shards_expect(w, id, "SET a 1", "+OK\r\n");
    shards_isolate(w, id, true);
    assert_int_equal(shards_submit(w, id, "SET a 2"), SHARD_ACCEPTED);
    const uint64_t index = w->condition.index.v;
    assert_int_equal(shards_submit(w, id, "GET a"), SHARD_ACCEPTED);
    assert_string_equal((const char *)w->reply.at, "$1\r\n2\r\n");
    assert_int_equal(w->condition.index.v, index);
    assert_false(w->condition.wrote);
    shards_run(w, 100);
    assert_int_equal(shards_condition(w, id), CONDITION_PENDING);
    /* A read of a missing key also waits, because a staged write may have deleted the
     * key. */
    assert_int_equal(shards_submit(w, id, "GET other"), SHARD_ACCEPTED);
    assert_int_equal(w->condition.index.v, index);
    shards_isolate(w, id, false);
    shards_run(w, 300);
    assert_int_equal(shards_condition(w, id), CONDITION_MET);
    shards_free(w);
}

static void exec_appends_one_log_entry_or_none(void **state)
{
    static const char *const lines[] = {"SET a 5", "INCR a", "SET b x"};
    struct shard_world *w = shards_new(3, 3);
    const uint32_t id = shards_await_leader(w);
    const struct bytes key = BYTES_OF("a");
    struct log_index change;
    (void)state;

    shards_expect(w, id, "SET a 1", "+OK\r\n");
    assert_int_equal(shards_watch(w, id, key, &change), SHARD_ACCEPTED);
    assert_true(change.v > 1);
    const struct shard_watch watch = {key, change};
    const uint64_t before = shards_raft_info(w, id).last.v;
    assert_int_equal(shards_exec(w, id, lines, 3, &watch, 1), SHARD_ACCEPTED);
    assert_string_equal((const char *)w->reply.at, "*3\r\n+OK\r\n:6\r\n+OK\r\n");
    assert_int_equal(shards_raft_info(w, id).last.v, before + 1);
    /* The same WATCH now fails, because the first EXEC has changed the key, although that
     * change is not committed yet. */
    assert_int_equal(shards_exec(w, id, lines, 3, &watch, 1), SHARD_ACCEPTED);
    assert_string_equal((const char *)w->reply.at, "*-1\r\n");
    assert_false(w->condition.wrote);
    assert_int_equal(shards_raft_info(w, id).last.v, before + 1);
    shards_run(w, 300);
    for (uint32_t r = 1; r <= 3; r++)
        assert_string_equal(shards_get_locally(w, r, "a"), "$1\r\n6\r\n");
    shards_free(w);
}

/* After WATCH or a failed EXEC, a client may read from a follower (READ any). The reply
 * must therefore carry the log index that the follower has to reach, even if the watched
 * keys do not exist. */
static void watch_and_aborted_exec_depend_on_last_log_index(void **state)
{
    static const char *const lines[] = {"SET a 5"};
    struct shard_world *w = shards_new(3, 3);
    const uint32_t id = shards_await_leader(w);
    const struct bytes key = BYTES_OF("a");
    struct log_index change;
    (void)state;

    shards_expect(w, id, "SET a 1", "+OK\r\n");
    shards_expect(w, id, "DEL a", ":1\r\n");
    const struct log_index last = shards_raft_info(w, id).last;
    assert_int_equal(shards_watch(w, id, key, &change), SHARD_ACCEPTED);
    assert_int_equal(change.v, 0);
    assert_int_equal(w->condition.index.v, last.v);
    const struct shard_watch watch = {key, {last.v - 1}};
    assert_int_equal(shards_exec(w, id, lines, 1, &watch, 1), SHARD_ACCEPTED);
    assert_string_equal((const char *)w->reply.at, "*-1\r\n");
    assert_int_equal(w->condition.index.v, last.v);
    shards_free(w);
}

/* XCLAIM shares its log entry, so it cannot be undone to wait for memory once it has claimed a
 * stream entry. */
static void command_in_shared_entry_does_not_wait_after_writing(void **state)
{
    enum { VALUE_BYTES = 600000 };
    struct shard_world *w = shards_new(1, 1);
    const uint32_t id = shards_await_leader(w);
    struct buf line = buf_new(&w->mem);
    (void)state;

    shards_expect(w, id, "XGROUP CREATE s g 0 MKSTREAM", "+OK\r\n");
    for (int i = 1; i <= 2; i++) {
        line.len = 0;
        buf_putf(&line, "XADD s %d f ", i);
        memset(buf_extend(&line, VALUE_BYTES), 'v', VALUE_BYTES);
        buf_put_u8(&line, 0);
        shards_expect(w, id, (const char *)line.at, NULL);
    }
    w->mem.limit = 1;
    w->pressure = PRESSURE_DRAINING;
    assert_int_equal(shards_submit(w, id, "XCLAIM s g c 0 1 2 FORCE"), SHARD_ACCEPTED);
    assert_memory_equal(w->reply.at, "*1\r\n", 4);
    buf_free(&line);
    shards_free(w);
}

/* R66, R69: a client can distinguish applied, not applied and unknown outcomes. Writes
 * that a deposed leader staged but never committed are discarded, and no client has seen
 * them. */
static void R69_deposed_leader_discards_staged_writes(void **state)
{
    struct shard_world *w = shards_new(3, 3);
    const uint32_t old = shards_await_leader(w), other = shards_follower(w, old, 0);
    (void)state;

    shards_expect(w, old, "SET a 1", "+OK\r\n");
    shards_isolate(w, old, true);
    assert_int_equal(shards_submit(w, old, "SET a 2"), SHARD_ACCEPTED);
    const struct shard_reply_condition write = w->condition;
    assert_int_equal(shards_submit(w, old, "GET a"), SHARD_ACCEPTED);
    /* The reply is prepared from the staged write, but must not be sent yet. */
    assert_string_equal((const char *)w->reply.at, "$1\r\n2\r\n");
    const struct shard_reply_condition read = w->condition;
    for (uint32_t i = 0; i < 400 && shards_raft_info(w, old).role == RAFT_LEADER; i++) {
        assert_int_equal(shard_check_reply_condition(w->replicas[old].shard, &write),
                         CONDITION_PENDING);
        assert_int_equal(shard_check_reply_condition(w->replicas[old].shard, &read),
                         CONDITION_PENDING);
        shards_run(w, 5);
    }
    assert_int_equal(shard_check_reply_condition(w->replicas[old].shard, &write), CONDITION_LOST);
    assert_int_equal(shard_check_reply_condition(w->replicas[old].shard, &read), CONDITION_LOST);
    assert_true(write.wrote); /* The write's outcome is unknown. */
    assert_false(read.wrote); /* The read has certainly changed nothing. */
    assert_false(store_has_staged(shard_store(w->replicas[old].shard)));
    assert_string_equal(shards_get_locally(w, old, "a"), "$1\r\n1\r\n");
    const uint64_t last = shards_raft_info(w, old).last.v;
    /* This write is certainly not applied. */
    assert_int_equal(shards_submit(w, old, "SET a 3"), SHARD_NOT_LEADER);
    assert_int_equal(shards_raft_info(w, old).last.v, last);
    assert_string_equal((const char *)w->reply.at, "");

    const uint32_t next = shards_await_leader(w);
    assert_int_not_equal(next, old);
    shards_expect(w, next, "GET a", "$1\r\n1\r\n");
    shards_expect(w, next, "SET b 1", "+OK\r\n");
    shards_isolate(w, old, false);
    shards_run(w, 300);
    assert_string_equal(shards_get_locally(w, old, "a"), "$1\r\n1\r\n");
    assert_string_equal(shards_get_locally(w, other, "b"), "$1\r\n1\r\n");
    /* A reply condition from an earlier term stays lost, even if the server becomes
     * leader again. */
    shard_transfer_leadership(w->replicas[next].shard, (struct server_id){old}, w->now);
    shards_run(w, 500);
    assert_int_equal(shards_await_leader(w), old);
    assert_int_equal(shard_check_reply_condition(w->replicas[old].shard, &write), CONDITION_LOST);
    shards_assert_equal(w);
    shards_free(w);
}

/* R113: a leader that was suspended resumes and expires a key. The expiry is an ordinary
 * log entry, so it is discarded because the server has been deposed. */
static void R113_expiry_by_deposed_leader_is_discarded(void **state)
{
    struct shard_world *w = shards_new(3, 3);
    const uint32_t old = shards_await_leader(w);
    (void)state;

    shards_expect(w, old, "SET a 1 PX 1000", "+OK\r\n");
    shards_expect(w, old, "SET b 1 PX 1000", "+OK\r\n");
    shards_isolate(w, old, true);
    for (uint32_t r = 1; r <= 3; r++)
        /* By the other replicas' clocks, the keys have not expired. */
        if (r != old) w->replicas[r].wall_offset_ms = -60000;
    struct shard *const suspended = w->replicas[old].shard;
    w->replicas[old].shard = NULL; /* Suspend the leader. */
    const uint32_t next = shards_await_leader(w);
    shards_expect(w, next, "PERSIST a", ":1\r\n");
    /* The old leader resumes, and does not know that it was deposed. */
    w->replicas[old].shard = suspended;
    assert_true(shard_is_ready_leader(suspended));
    const uint64_t last = shards_raft_info(w, old).last.v;
    assert_true(shard_remove_expired(suspended, w->wall, w->now));
    assert_int_equal(shards_raft_info(w, old).last.v, last + 1);
    assert_int_equal(shards_submit(w, old, "GET a"), SHARD_ACCEPTED);
    assert_string_equal((const char *)w->reply.at, "$-1\r\n");
    const struct shard_reply_condition condition = w->condition;
    assert_int_equal(shard_check_reply_condition(suspended, &condition), CONDITION_PENDING);
    shards_isolate(w, old, false);
    shards_run(w, 500);
    assert_int_equal(shard_check_reply_condition(suspended, &condition), CONDITION_LOST);
    for (uint32_t r = 1; r <= 3; r++)
        assert_string_equal(shards_get_locally(w, r, "a"), "$1\r\n1\r\n");
    /* The new leader expires key b, which still has a TTL, on all replicas. */
    w->replicas[next].wall_offset_ms = 0;
    assert_true(shard_remove_expired(w->replicas[next].shard, w->wall, w->now));
    shards_run(w, 300);
    for (uint32_t r = 1; r <= 3; r++) {
        assert_string_equal(shards_get_locally(w, r, "b"), "$-1\r\n");
        assert_string_equal(shards_get_locally(w, r, "a"), "$1\r\n1\r\n");
    }
    shards_assert_equal(w);
    shards_free(w);
}

/* R67: replicas hold the same data although their random numbers and clocks differ. */
static void R67_replicas_match_despite_different_clocks_and_seeds(void **state)
{
    static const char *const lines[] = {
        "SET a 1 PX 5000", "INCR a",           "INCRBYFLOAT f 0.1", "INCRBYFLOAT f 0.2",
        "APPEND s abc",    "SETRANGE s 5 xyz", "EXPIRE s 100",      "GETEX a EX 50",
        "SET gone x PX 1", "SET b 2 KEEPTTL",  "PERSIST a",         "RENAME b c",
        "COPY a d",        "GETDEL d",         "RANDOMKEY",
    };
    struct shard_world *w = shards_new(3, 3);
    (void)state;

    for (uint32_t r = 1; r <= 3; r++)
        w->replicas[r].wall_offset_ms = (int64_t)r * 3600000;
    for (uint32_t round = 0; round < 3; round++) {
        const uint32_t id = shards_await_leader(w);
        for (uint32_t i = 0; i < sizeof lines / sizeof lines[0]; i++) {
            assert_int_equal(shards_submit(w, id, lines[i]), SHARD_ACCEPTED);
            shards_run(w, 20);
        }
        if (round == 1) /* Only this replica writes a checkpoint. */
            shard_request_checkpoint(w->replicas[id].shard);
        while (shard_remove_expired(w->replicas[id].shard,
                                    (struct wall_time){w->wall.ms + w->replicas[id].wall_offset_ms},
                                    w->now))
            shards_run(w, 20);
        shards_assert_equal(w);
        shard_transfer_leadership(w->replicas[id].shard,
                                  (struct server_id){shards_follower(w, id, round % 2)}, w->now);
        shards_run(w, 500);
    }
    shards_free(w);
}

/* ---- restarts ---- */

/* R41: only committed entries are applied, and a restart neither skips an entry nor
 * applies one twice. */
static void R41_restart_applies_each_entry_after_checkpoint_once(void **state)
{
    struct shard_world *w = shards_new(3, 3);
    (void)state;

    const uint32_t leader = shards_await_leader(w), follower = shards_follower(w, leader, 0);
    struct test_replica *r = &w->replicas[follower];
    for (uint32_t i = 1; i <= 20; i++) {
        char want[16];
        snprintf(want, sizeof want, ":%u\r\n", i);
        shards_expect(w, leader, "INCR n", want);
        if (i == 12) {
            shards_run(w, 200);
            shard_request_checkpoint(r->shard);
            shards_run(w, 20);
        }
    }
    shards_run(w, 200);
    assert_int_equal(r->n_incr_results, 20);
    const uint64_t base = store_checkpoint_base(shard_store(r->shard)).index.v;
    const uint64_t commit = shards_raft_info(w, follower).commit.v;
    assert_true(base > 1 && base < commit);
    shards_crash(w, follower);
    shards_start(w, follower, false);
    /* The log records the commit index, so the follower applies the committed entries
     * without contacting a leader. */
    assert_true(shards_raft_info(w, follower).last.v >= commit);
    assert_int_equal(shard_applied_index(r->shard).v, base);
    shards_isolate(w, follower, true);
    shards_run(w, 300);
    assert_int_equal(shard_applied_index(r->shard).v, commit);
    assert_true(shard_has_reapplied_log(r->shard));
    shards_isolate(w, follower, false);
    shards_run(w, 3000);
    assert_int_equal(r->n_incr_results, 8);
    for (uint32_t i = 0; i < 8; i++)
        assert_int_equal(r->incr_results[i], 13 + i);
    assert_string_equal(shards_get_locally(w, follower, "n"), "$2\r\n20\r\n");

    for (uint32_t id = 1; id <= 3; id++)
        shards_crash(w, id); /* Now crash all replicas together. */
    for (uint32_t id = 1; id <= 3; id++)
        shards_start(w, id, false);
    const uint32_t next = shards_await_leader(w);
    shards_expect(w, next, "INCR n", ":21\r\n");
    shards_assert_equal(w);
    shards_free(w);
}

/* One limit for all Raft groups applies to the data that waits for the disk, even if a
 * group is below its own limit. */
static void writes_are_throttled_when_wal_backlog_is_full(void **state)
{
    struct shard_world *w = shards_new(1, 1);
    (void)state;

    shards_await_leader(w);
    shards_crash(w, 1);
    w->replicas[1].log->config.batch_bytes_max = 4096;
    shards_start(w, 1, false);
    shards_await_leader(w);
    shards_expect(w, 1, "SET due 1 PX 60", "+OK\r\n");
    w->replicas[1].disk_stalled = true;
    uint32_t n_accepted = 0;
    while (shards_submit(w, 1, "SET a 1") == SHARD_ACCEPTED) {
        shards_run(w, 5);
        assert_in_range(++n_accepted, 1, 200);
    }
    /* The group's own limit would allow several hundred writes. */
    assert_in_range(n_accepted, 10, 100);
    assert_int_equal(shards_submit(w, 1, "SET a 1"), SHARD_THROTTLED);
    assert_int_equal(shards_submit(w, 1, "GET a"), SHARD_ACCEPTED);
    assert_int_equal(shards_submit(w, 1, "EVAL_RO redis.call('GET','a') 0"), SHARD_ACCEPTED);
    /* A read of an expired key is refused, because the read would have to log the
     * expiry. */
    assert_int_equal(shards_submit(w, 1, "GET due"), SHARD_THROTTLED);
    assert_int_equal(shards_submit(w, 1, "EVAL_RO redis.call('GET','due') 0"), SHARD_THROTTLED);
    assert_string_equal((const char *)w->reply.at, "");
    w->replicas[1].disk_stalled = false;
    shards_run(w, 5);
    shards_expect(w, 1, "SET a 2", "+OK\r\n");
    shards_free(w);
}

static void failed_checkpoint_is_retried(void **state)
{
    struct shard_world *w = shards_new(1, 1);
    struct shard *s = w->replicas[1].shard;
    (void)state;

    shards_await_leader(w);
    shards_expect(w, 1, "SET a 1", "+OK\r\n");
    const uint64_t base = store_checkpoint_base(shard_store(s)).index.v;
    w->replicas[1].job_error = 28; /* ENOSPC */
    shard_request_checkpoint(s);
    shards_run(w, 50);
    assert_int_equal(store_checkpoint_base(shard_store(s)).index.v, base);
    assert_non_null(shard_describe_problem(s));
    assert_int_equal(shards_submit(w, 1, "SET b 1"), SHARD_DISK_FULL);
    shards_expect(w, 1, "GET a", "$1\r\n1\r\n");
    shards_expect(w, 1, "DEL a", ":1\r\n");
    w->replicas[1].job_error = 0;
    shards_run(w, 1500);
    assert_true(store_checkpoint_base(shard_store(s)).index.v > base);
    assert_null(shard_describe_problem(s));
    shards_expect(w, 1, "SET b 1", "+OK\r\n");
    shards_free(w);
}

/* ---- replicas that need repair ---- */

static void returning_replica_is_not_reported_as_corrupt(void **state)
{
    struct shard_world *w = shards_new(3, 3);
    const uint32_t follower = shards_follower(w, shards_await_leader(w), 0);
    struct buf vote = buf_new(&w->mem);
    const struct shard_config config = w->replicas[follower].shard->config;
    (void)state;

    shard_save_hard_state(w->replicas[follower].shard, &vote);
    struct shard *returned = shard_new(&config, w->now);
    shard_restore_hard_state(returned, buf_bytes(&vote));
    assert_non_null(strstr(shard_describe_problem(returned), "has returned"));
    shard_mark_needs_repair(returned);
    assert_non_null(strstr(shard_describe_problem(returned), "log is corrupt"));
    shard_free(returned);
    buf_free(&vote);
    shards_free(w);
}

static void replica_awaiting_repair_counts_only_after_repair(void **state)
{
    struct shard_world *w = shards_new(3, 3);
    const uint32_t leader = shards_await_leader(w), victim = shards_follower(w, leader, 0);
    (void)state;

    shards_expect(w, leader, "SET a 1", "+OK\r\n");
    shards_crash(w, victim);
    shards_isolate(w, shards_follower(w, leader, 1), true);
    shards_start(w, victim, true);
    shards_run(w, 200);
    assert_true(shards_raft_info(w, victim).needs_repair);
    assert_non_null(shard_describe_problem(w->replicas[victim].shard));
    /* A replica that needs repair does not count toward a majority. With the third
     * replica partitioned, nothing commits. */
    assert_int_equal(shards_submit(w, leader, "SET a 2"), SHARD_ACCEPTED);
    shards_run(w, 300);
    assert_int_equal(shards_condition(w, leader), CONDITION_PENDING);
    shards_isolate(w, shards_follower(w, leader, 1), false);
    shards_run(w, 3000);
    assert_false(shards_raft_info(w, victim).needs_repair);
    assert_null(shard_describe_problem(w->replicas[victim].shard));
    shards_assert_equal(w);
    shards_free(w);
}

static void sole_replica_awaiting_repair_serves_only_read_any(void **state)
{
    struct shard_world *w = shards_new(1, 1);
    (void)state;

    shards_await_leader(w);
    shards_expect(w, 1, "SET a 1", "+OK\r\n");
    shard_request_checkpoint(w->replicas[1].shard);
    shards_run(w, 100);
    shards_crash(w, 1);
    shards_start(w, 1, true);
    shards_run(w, 5000);
    assert_false(shard_is_ready_leader(w->replicas[1].shard));
    assert_int_equal(shards_submit(w, 1, "SET a 2"), SHARD_LOG_CORRUPT);
    /* READ any still works. */
    assert_string_equal(shards_get_locally(w, 1, "a"), "$1\r\n1\r\n");
    shards_free(w);
}

/* R97: a follower's disk is replaced by an older copy. The follower cannot detect that,
 * but the leader can, because acknowledged entries are missing. The follower does not
 * count toward a majority until it is repaired. */
static void R97_rolled_back_disk_is_detected_and_repaired(void **state)
{
    struct shard_world *w = shards_new(3, 3);
    const uint32_t leader = shards_await_leader(w), victim = shards_follower(w, leader, 0);
    const uint32_t third = shards_follower(w, leader, 1);
    struct test_replica *r = &w->replicas[victim];
    (void)state;

    shards_expect(w, leader, "SET a 1", "+OK\r\n");
    shards_run(w, 200);
    struct disk *const copy = disk_copy(r->log->disk);
    shards_expect(w, leader, "SET a 2", "+OK\r\n");
    shards_expect(w, leader, "SET a 3", "+OK\r\n");
    shards_run(w, 200);
    shards_crash(w, victim);
    disk_free(r->log->disk);
    r->log->disk = copy;
    shards_isolate(w, third, true);
    shards_start(w, victim, false);
    /* The old copy is consistent in itself. */
    assert_false(shards_raft_info(w, victim).needs_repair);
    shards_run(w, 150);
    assert_int_equal(w->replicas[leader].peer_with_lost_log.v, victim);
    assert_true(shards_raft_info(w, victim).needs_repair);
    assert_int_equal(shards_submit(w, leader, "SET a 4"), SHARD_ACCEPTED);
    const struct shard_reply_condition condition = w->condition;
    shards_run(w, 300);
    assert_int_equal(shard_check_reply_condition(w->replicas[leader].shard, &condition),
                     CONDITION_PENDING);
    /* The follower still knows after a crash that it needs repair. */
    shards_crash(w, victim);
    shards_start(w, victim, false);
    assert_true(shards_raft_info(w, victim).needs_repair);
    shards_isolate(w, third, false);
    shards_run(w, 3000);
    assert_false(shards_raft_info(w, victim).needs_repair);
    shards_assert_equal(w);
    assert_string_equal(shards_get_locally(w, victim, "a"), "$1\r\n4\r\n");
    shards_free(w);
}

/* ---- lag ---- */

static void lag_limit_allows_for_clock_drift(void **state)
{
    struct shard_world *w = shards_new(3, 3);
    const uint32_t leader = shards_await_leader(w), follower = shards_follower(w, leader, 0);
    const struct shard *s = w->replicas[follower].shard;
    (void)state;

    shards_run(w, 500);
    struct instant at = {shards_raft_info(w, follower).current_as_of_ns};
    assert_true(at.ns > 0);
    /* These clocks may drift by 50 ms per second, so only 950 ms of a 1 s lag limit can
     * be used. */
    at.ns += 950 * NS_PER_MS;
    assert_true(shard_is_within_lag(s, at, NS_PER_SEC));
    at.ns++;
    assert_false(shard_is_within_lag(s, at, NS_PER_SEC));
    shards_free(w);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(reply_waits_until_write_is_durable),
        cmocka_unit_test(stalled_follower_coalesces_delayed_replies),
        cmocka_unit_test(follower_acks_durable_entries_while_later_ones_wait),
        cmocka_unit_test(read_of_staged_write_waits_for_commit),
        cmocka_unit_test(exec_appends_one_log_entry_or_none),
        cmocka_unit_test(watch_and_aborted_exec_depend_on_last_log_index),
        cmocka_unit_test(command_in_shared_entry_does_not_wait_after_writing),
        cmocka_unit_test(R69_deposed_leader_discards_staged_writes),
        cmocka_unit_test(R113_expiry_by_deposed_leader_is_discarded),
        cmocka_unit_test(R67_replicas_match_despite_different_clocks_and_seeds),
        cmocka_unit_test(R41_restart_applies_each_entry_after_checkpoint_once),
        cmocka_unit_test(writes_are_throttled_when_wal_backlog_is_full),
        cmocka_unit_test(failed_checkpoint_is_retried),
        cmocka_unit_test(returning_replica_is_not_reported_as_corrupt),
        cmocka_unit_test(replica_awaiting_repair_counts_only_after_repair),
        cmocka_unit_test(sole_replica_awaiting_repair_serves_only_read_any),
        cmocka_unit_test(lag_limit_allows_for_clock_drift),
        cmocka_unit_test(R97_rolled_back_disk_is_detected_and_repaired),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}

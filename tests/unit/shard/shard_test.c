/* SPDX-License-Identifier: Apache-2.0 */
/* Tests a Raft shard with one to four replicas: reply conditions, staged writes,
 * restarts, snapshots, membership and repair. R and P numbers are scenarios in
 * docs/internals/scenarios.md. */
#include "shard/shard_world.h"

#include <stdio.h>
#include <string.h>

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

/* ---- snapshots ---- */

static uint32_t keys_written;

/* Isolates replica `id` for so long that the leader stops retaining log entries for
 * it. */
static void isolate_past_log_retention(struct shard_world *w, uint32_t id)
{
    shards_isolate(w, id, true);
    shards_run(w, 1200);
}

/* Writes `n` keys, enough for a snapshot of many pieces. Then takes a checkpoint at the
 * leader, which truncates the leader's log. */
static void write_keys_and_checkpoint(struct shard_world *w, uint32_t leader, uint32_t n)
{
    char line[400];

    for (uint32_t i = 0; i < n; i++) {
        snprintf(line, sizeof line, "SET key%u %0300u", keys_written++, i);
        assert_int_equal(shards_submit(w, leader, line), SHARD_ACCEPTED);
        if (i % 10 == 9) shards_run(w, 20);
    }
    shards_run(w, 200);
    shard_request_checkpoint(w->replicas[leader].shard);
    shards_run(w, 50);
}

/* R84: the message filter below drops every third snapshot piece, duplicates every fourth, and
 * corrupts one piece that the receiver is waiting for. */
static bool has_corrupted_piece;

static uint32_t drop_duplicate_or_corrupt_piece(struct shard_world *w, uint32_t from,
                                                struct raft_msg *m)
{
    static uint8_t corrupted[4096];

    (void)from;
    if (m->kind != RAFT_SNAPSHOT) return 1;
    w->filter_count++;
    const struct incoming_snapshot *in = &w->replicas[m->to.v].shard->snapshot.install;
    if (!has_corrupted_piece && w->filter_count > 10 && in->active && m->offset == in->received) {
        assert_in_range(m->data.len, 40, sizeof corrupted);
        memcpy(corrupted, m->data.at, m->data.len);
        corrupted[m->data.len - 20] ^= 4;
        m->data.at = corrupted;
        has_corrupted_piece = true;
        return 1;
    }
    if (w->filter_count % 3 == 0) return 0;
    return w->filter_count % 4 == 0 ? 2 : 1;
}

static void R84_snapshot_survives_lost_duplicate_and_corrupt_pieces(void **state)
{
    struct shard_world *w = shards_new(3, 3);
    const uint32_t leader = shards_await_leader(w), lagging = shards_follower(w, leader, 0);
    (void)state;

    has_corrupted_piece = false;
    write_keys_and_checkpoint(w, leader, 20);
    isolate_past_log_retention(w, lagging);
    write_keys_and_checkpoint(w, leader, 30);
    assert_true(shards_raft_info(w, leader).base.v > shards_raft_info(w, lagging).last.v);
    w->filter = drop_duplicate_or_corrupt_piece;
    shards_isolate(w, lagging, false);
    shards_run(w, 60000);
    assert_true(w->filter_count > 40 && has_corrupted_piece);
    assert_int_equal(w->replicas[lagging].counts.snapshots_installed, 1);
    /* The snapshot with the corrupt piece was rejected and sent again. */
    assert_true(w->replicas[leader].counts.snapshots_sent >= 2);
    assert_int_equal(w->replicas[lagging].n_resets, 1);
    shards_assert_equal(w);
    shards_free(w);
}

/* P19: a follower that returns from a partition catches up from the log if the missing
 * entries fit within log_keep_bytes, regardless of checkpoints. Otherwise the follower
 * receives a snapshot. */
static void P19_slightly_lagging_follower_catches_up_from_log(void **state)
{
    struct shard_world *w = shards_new(3, 3);
    const uint32_t leader = shards_await_leader(w), lagging = shards_follower(w, leader, 0);
    (void)state;

    for (uint32_t id = 1; id <= 3; id++)
        w->replicas[id].shard->config.log_keep_bytes = 30 * 400;
    write_keys_and_checkpoint(w, leader, 40); /* About 400 bytes per entry. */
    isolate_past_log_retention(w, lagging);
    for (uint32_t i = 0; i < 2; i++)
        write_keys_and_checkpoint(w, leader, 10);
    assert_true(shards_raft_info(w, leader).base.v > 20); /* The log was truncated. */
    shards_isolate(w, lagging, false);
    shards_run(w, 3000);
    assert_int_equal(w->replicas[lagging].counts.snapshots_installed, 0);
    shards_assert_equal(w);

    isolate_past_log_retention(w, lagging);
    for (uint32_t i = 0; i < 4; i++)
        write_keys_and_checkpoint(w, leader, 10);
    shards_isolate(w, lagging, false);
    shards_run(w, 3000);
    assert_int_equal(w->replicas[lagging].counts.snapshots_installed, 1);
    shards_assert_equal(w);
    shards_free(w);
}

/* Copies of the first pieces of a snapshot, which inject_stale_snapshot_piece() delivers again
 * later. */
static struct {
    struct raft_msg m[4];
    uint8_t bytes[4][1024];
    uint32_t n;
} saved_pieces;

static uint32_t save_first_snapshot_pieces(struct shard_world *w, uint32_t from, struct raft_msg *m)
{
    (void)from;
    if (m->kind != RAFT_SNAPSHOT || saved_pieces.n == 4) return 1;
    if (m->data.len > sizeof saved_pieces.bytes[0]) return 1;
    struct raft_msg *k = &saved_pieces.m[saved_pieces.n];
    *k = *m;
    memcpy(saved_pieces.bytes[saved_pieces.n], m->data.at, m->data.len);
    k->data.at = saved_pieces.bytes[saved_pieces.n++];
    w->filter_count++;
    return 1;
}

/* Message filter that delivers a piece of the older snapshot just before the expected
 * piece with the same offset. */
static uint32_t inject_stale_snapshot_piece(struct shard_world *w, uint32_t from,
                                            struct raft_msg *m)
{
    struct shard *const s = w->replicas[m->to.v].shard;

    (void)from;
    if (m->kind != RAFT_SNAPSHOT || w->filter_count == 3 ||
        m->offset != s->snapshot.install.received)
        return 1;
    for (uint32_t i = 1; i < saved_pieces.n; i++) {
        struct raft_msg stale = saved_pieces.m[i];
        if (stale.offset != m->offset || stale.index.v == m->index.v) continue;
        /* Use the current term, so that the term check does not reject the piece. */
        stale.term = m->term;
        w->filter_count++;
        shard_receive_raft(s, &stale, w->now);
        break;
    }
    return 1;
}

/* R84, R78: pieces of an older snapshot arrive between the pieces of a newer one. */
static void R84_pieces_of_older_snapshot_are_ignored(void **state)
{
    struct shard_world *w = shards_new(3, 3);
    const uint32_t leader = shards_await_leader(w), lagging = shards_follower(w, leader, 0);
    struct test_replica *r = &w->replicas[lagging];
    (void)state;

    memset(&saved_pieces, 0, sizeof saved_pieces);
    isolate_past_log_retention(w, lagging);
    write_keys_and_checkpoint(w, leader, 40);
    w->filter = save_first_snapshot_pieces;
    /* Stall the receiver's storage engine, so that the first snapshot cannot complete. */
    r->jobs_stalled = true;
    shards_isolate(w, lagging, false);
    shards_run(w, 300);
    assert_int_equal(saved_pieces.n, 4);
    shards_isolate(w, lagging, true);
    shards_run(w, 22000); /* The leader abandons the first snapshot. */
    write_keys_and_checkpoint(w, leader, 40);
    w->filter = inject_stale_snapshot_piece;
    w->filter_count = 0;
    shards_isolate(w, lagging, false);
    r->jobs_stalled = false;
    shards_run(w, 10000);
    assert_in_range(w->filter_count, 2, 3); /* Check that old pieces were really delivered. */
    assert_true(r->counts.snapshots_installed >= 1);
    shards_assert_equal(w);
    shards_free(w);
}

/* Writes slightly more data than a snapshot's receiver buffers before it writes a batch
 * to disk. */
static void fill_more_than_a_batch(struct shard_world *w, uint32_t leader)
{
    char line[1 << 15];

    for (uint32_t i = 0; i < 34; i++) {
        memset(line, 'v', sizeof line);
        line[snprintf(line, sizeof line, "SET big%u", i)] = ' ';
        line[sizeof line - 1] = 0;
        shards_expect(w, leader, line, "+OK\r\n");
    }
    shard_request_checkpoint(w->replicas[leader].shard);
    shards_run(w, 50);
}

/* The receiver's disk is so busy with other groups that a batch of the snapshot waits
 * longer than the timeout for an unreachable receiver. The receiver still replies, so the
 * leader must not restart the snapshot. */
static void snapshot_is_not_restarted_while_receiver_replies(void **state)
{
    (void)state;
    for (uint32_t variant = 0; variant < 3; variant++) {
        struct shard_world *w = shards_new(3, 3);
        const uint32_t leader = shards_await_leader(w), lagging = shards_follower(w, leader, 0);
        struct test_replica *r = &w->replicas[lagging];

        isolate_past_log_retention(w, lagging);
        if (variant == 1)
            fill_more_than_a_batch(w, leader);
        else
            write_keys_and_checkpoint(w, leader, 40);
        r->jobs_stalled = true;
        /* In this case the receiver's own checkpoint is already waiting before the first
         * piece arrives. */
        if (variant == 2) {
            shard_request_checkpoint(r->shard);
            shards_run(w, 100);
            assert_true(shard_has_storage_job(r->shard));
        }
        shards_isolate(w, lagging, false);
        shards_run(w, 60000);
        assert_int_equal(r->counts.snapshots_installed, 0);
        assert_int_equal(w->replicas[leader].counts.snapshots_sent, 1);
        assert_int_equal(w->replicas[leader].counts.snapshots_restarted, 0);
        r->jobs_stalled = false;
        shards_run(w, 5000);
        assert_int_equal(r->counts.snapshots_installed, 1);
        assert_int_equal(w->replicas[leader].counts.snapshots_sent, 1);
        shards_assert_equal(w);
        shards_free(w);
    }
}

/* R81: the leader cannot truncate its log past a snapshot that is being sent. So the
 * leader eventually abandons a receiver that replies but makes no progress. */
static void R81_snapshot_without_progress_is_abandoned(void **state)
{
    struct shard_world *w = shards_new(3, 3);
    const uint32_t leader = shards_await_leader(w), lagging = shards_follower(w, leader, 0);
    struct test_replica *r = &w->replicas[lagging];
    (void)state;

    isolate_past_log_retention(w, lagging);
    write_keys_and_checkpoint(w, leader, 40);
    const struct log_index first =
        store_checkpoint_base(shard_store(w->replicas[leader].shard)).index;
    r->jobs_stalled = true;
    shards_isolate(w, lagging, false);
    shards_run(w, 1000);
    write_keys_and_checkpoint(w, leader, 40);
    assert_true(shards_raft_info(w, leader).base.v <= first.v);
    shards_run(w, 310000);
    assert_int_equal(w->replicas[leader].counts.snapshots_sent, 2);
    write_keys_and_checkpoint(w, leader, 10);
    assert_true(shards_raft_info(w, leader).base.v > first.v);
    r->jobs_stalled = false;
    shards_run(w, 5000);
    shards_assert_equal(w);
    shards_free(w);
}

/* R81: the leader abandons a snapshot because the receiver is unreachable, and later
 * sends the same checkpoint again. The transfer resumes where it stopped. */
static void R81_abandoned_snapshot_resumes_where_it_stopped(void **state)
{
    struct shard_world *w = shards_new(3, 3);
    const uint32_t leader = shards_await_leader(w), lagging = shards_follower(w, leader, 0);
    struct test_replica *r = &w->replicas[lagging];
    (void)state;

    isolate_past_log_retention(w, lagging);
    fill_more_than_a_batch(w, leader);
    /* The first batch stalls in the storage engine before the rest has arrived. */
    r->jobs_stalled = true;
    shards_isolate(w, lagging, false);
    shards_run(w, 1000);
    shards_isolate(w, lagging, true);
    assert_true(r->shard->snapshot.install.active && !r->shard->snapshot.install.is_complete);
    r->jobs_stalled = false;
    shards_run(w, 25000);
    shards_isolate(w, lagging, false);
    shards_run(w, 10000);
    assert_int_equal(r->counts.snapshots_installed, 1);
    shards_assert_equal(w);
    shards_free(w);
}

/* Runs the replica's storage jobs directly until a snapshot is installed. Returns before
 * the replica's next event loop iteration. */
static void run_jobs_until_snapshot_installed(struct shard_world *w, struct test_replica *r)
{
    for (uint32_t i = 0; i < 1000 && !r->shard->wal.base_wanted; i++) {
        struct kv_job *job = r->job;
        r->job = NULL;
        if (job == NULL)
            shards_run(w, 10);
        else
            shard_on_job_done(r->shard, job, kv_memory_run_job(r->kv, job, 0), w->now);
    }
    assert_true(r->shard->wal.base_wanted);
}

/* A snapshot replaces a conflicting log that extends past the snapshot, and the first
 * entry after the snapshot arrives in the same iteration. The write-ahead log must record
 * that the old log has ended. Otherwise a restart would treat the new entry as part of
 * the old log. */
static void entry_appended_right_after_snapshot_survives_restart(void **state)
{
    struct shard_world *w = shards_new(3, 3);
    const uint32_t first = shards_await_leader(w);
    struct test_replica *r = &w->replicas[first];
    (void)state;

    r->jobs_stalled = true;
    shards_isolate(w, first, true);
    for (uint32_t i = 0; i < 100; i++)
        assert_int_equal(shards_submit(w, first, "SET lost 1"), SHARD_ACCEPTED);
    shards_run(w, 3000);
    const uint32_t other = shards_await_leader(w);
    assert_true(other != first);
    write_keys_and_checkpoint(w, other, 20);
    shards_expect(w, other, "SET behind 1", "+OK\r\n");
    assert_true(shards_raft_info(w, first).last.v > shards_raft_info(w, other).last.v);
    shards_isolate(w, first, false);
    run_jobs_until_snapshot_installed(w, r);

    const struct log_index base = store_checkpoint_base(r->shard->store).index;
    struct raft_entry next;
    assert_true(
        raft_entry_at(w->replicas[other].shard->raft, (struct log_index){base.v + 1}, &next));
    shard_receive_raft(r->shard,
                       &(struct raft_msg){.kind = RAFT_APPEND,
                                          .from = {other},
                                          .to = {first},
                                          .term = shards_raft_info(w, other).term,
                                          .index = base,
                                          .log_term = store_checkpoint_base(r->shard->store).term,
                                          .n_entries = 1,
                                          .entries = &next},
                       w->now);
    shards_run_until_idle(w);
    const struct log_index last = shards_raft_info(w, first).last;
    assert_true(last.v > base.v && !shard_is_syncing(r->shard));
    shards_isolate(w, first, true);
    shards_crash(w, first);
    shards_start(w, first, false);
    assert_int_equal(shards_raft_info(w, first).last.v, last.v);
    r->jobs_stalled = false;
    shards_isolate(w, first, false);
    shards_run(w, 1000);
    shards_assert_equal(w);
    shards_free(w);
}

static uint32_t pass_only_first_snapshot_pieces(struct shard_world *w, uint32_t from,
                                                struct raft_msg *m)
{
    (void)from;
    if (m->kind != RAFT_SNAPSHOT) return 1;
    return w->filter_count++ < 5 ? 1 : 0;
}

/* R77: the leader fails while sending a snapshot, and the next leader can update the
 * follower from its log. The follower must discard the partial snapshot and apply the
 * committed entries. */
static void R77_partial_snapshot_of_failed_leader_is_discarded(void **state)
{
    struct shard_world *w = shards_new(3, 3);
    const uint32_t first = shards_await_leader(w), lagging = shards_follower(w, first, 0);
    const uint32_t third = shards_follower(w, first, 1);
    (void)state;

    /* This replica writes no checkpoint, so it keeps its whole log. */
    w->replicas[third].jobs_stalled = true;
    isolate_past_log_retention(w, lagging);
    write_keys_and_checkpoint(w, first, 60);
    w->filter = pass_only_first_snapshot_pieces;
    shards_isolate(w, lagging, false);
    shards_run(w, 300);

    assert_true(w->replicas[lagging].shard->snapshot.install.active);
    shards_crash(w, first);
    assert_int_equal(shards_await_leader(w), third);
    shards_expect(w, third, "SET after 1", "+OK\r\n");
    shards_run(w, 1000);
    assert_false(w->replicas[lagging].shard->snapshot.install.active);
    assert_string_equal(shards_get_locally(w, lagging, "after"), "$1\r\n1\r\n");
    w->replicas[third].jobs_stalled = false;
    w->filter = NULL;
    shards_start(w, first, false);
    shards_run(w, 1000);
    shards_assert_equal(w);
    shards_free(w);
}

static uint64_t piece_bytes;

static uint32_t count_snapshot_piece_bytes(struct shard_world *w, uint32_t from, struct raft_msg *m)
{
    (void)w;
    (void)from;
    if (m->kind == RAFT_SNAPSHOT) piece_bytes += m->data.len;
    return 1;
}

static void snapshot_transfer_respects_rate_limit(void **state)
{
    struct shard_world *w = shards_new(4, 3);
    const uint32_t leader = shards_await_leader(w);
    (void)state;

    write_keys_and_checkpoint(w, leader, 60);
    piece_bytes = 0;
    w->filter = count_snapshot_piece_bytes;
    w->rate.bytes_per_s = 4000;
    shards_change_config(w, leader, 3, 4);
    shards_run(w, 2000);
    assert_in_range(piece_bytes, 4000, 2 * 4000 + 1000);
    assert_int_equal(w->replicas[4].counts.snapshots_installed, 0);
    /* The rate limit does not delay writes. */
    shards_expect(w, leader, "SET a 1", "+OK\r\n");
    w->rate.bytes_per_s = 0; /* Unlimited. */
    shards_run(w, 2000);
    assert_int_equal(w->replicas[4].counts.snapshots_installed, 1);
    shards_assert_equal(w);
    shards_free(w);
}

/* ---- membership ---- */

/* R91, R92: a fourth replica is added while one of three is down. As a learner, the new
 * replica does not reduce availability. Its snapshot has a membership from before it was
 * added, which the replica must not mistake for its removal. */
static void R91_R92_fourth_replica_joins_while_one_is_down(void **state)
{
    struct shard_world *w = shards_new(4, 3);
    const uint32_t leader = shards_await_leader(w);
    uint32_t down = 0;
    (void)state;

    for (uint32_t id = 1; id <= 3; id++)
        if (id != leader) down = id;
    write_keys_and_checkpoint(w, leader, 30);
    assert_true(shards_raft_info(w, leader).base.v > 1);
    shards_crash(w, down);
    shards_change_config(w, leader, 3, 4);
    /* The learner's disk stalls, which must not delay commits. */
    w->replicas[4].disk_stalled = true;
    shards_expect(w, leader, "SET a 1", "+OK\r\n");
    assert_true(shards_raft_info(w, leader).config_committed);
    w->replicas[4].disk_stalled = false;
    shards_run(w, 3000);
    assert_int_equal(w->replicas[4].counts.snapshots_installed, 1);
    struct raft_config snapshot_config;
    const struct bytes extra = store_checkpoint_base(shard_store(w->replicas[4].shard)).extra;
    assert_true(raft_config_decode(extra, &snapshot_config));
    const struct raft_members members = raft_config_members(&snapshot_config);
    /* The snapshot's membership does not include the new replica. */
    assert_false(raft_members_contains(&members, (struct server_id){4}));
    assert_int_equal(shards_raft_info(w, 4).leader.v, leader);
    assert_string_equal(shards_get_locally(w, 4, "a"), "$1\r\n1\r\n");
    /* Promote the learner. With its vote, three of four voters form a majority. */
    shards_change_config(w, leader, 4, 0);
    shards_expect(w, leader, "SET a 2", "+OK\r\n");
    shards_run(w, 500);
    assert_false(shards_raft_info(w, leader).joint);
    assert_true(shards_raft_info(w, 4).config_committed);
    assert_int_equal(shards_raft_info(w, 4).config.n_voters, 4);
    shards_start(w, down, false);
    shards_run(w, 2000);
    shards_assert_equal(w);
    shards_free(w);
}

/* ---- replicas that need repair ---- */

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
        cmocka_unit_test(R69_deposed_leader_discards_staged_writes),
        cmocka_unit_test(R113_expiry_by_deposed_leader_is_discarded),
        cmocka_unit_test(R67_replicas_match_despite_different_clocks_and_seeds),
        cmocka_unit_test(R41_restart_applies_each_entry_after_checkpoint_once),
        cmocka_unit_test(writes_are_throttled_when_wal_backlog_is_full),
        cmocka_unit_test(failed_checkpoint_is_retried),
        cmocka_unit_test(R84_snapshot_survives_lost_duplicate_and_corrupt_pieces),
        cmocka_unit_test(R84_pieces_of_older_snapshot_are_ignored),
        cmocka_unit_test(entry_appended_right_after_snapshot_survives_restart),
        cmocka_unit_test(snapshot_transfer_respects_rate_limit),
        cmocka_unit_test(snapshot_is_not_restarted_while_receiver_replies),
        cmocka_unit_test(R81_abandoned_snapshot_resumes_where_it_stopped),
        cmocka_unit_test(R81_snapshot_without_progress_is_abandoned),
        cmocka_unit_test(R77_partial_snapshot_of_failed_leader_is_discarded),
        cmocka_unit_test(R91_R92_fourth_replica_joins_while_one_is_down),
        cmocka_unit_test(replica_awaiting_repair_counts_only_after_repair),
        cmocka_unit_test(sole_replica_awaiting_repair_serves_only_read_any),
        cmocka_unit_test(P19_slightly_lagging_follower_catches_up_from_log),
        cmocka_unit_test(lag_limit_allows_for_clock_drift),
        cmocka_unit_test(R97_rolled_back_disk_is_detected_and_repaired),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Tests a Raft shard with one to four replicas: reply conditions, staged writes,
 * restarts, snapshots, membership and repair. R and P numbers are scenarios in
 * docs/internals/scenarios.md. */
#include "shard/shard_world.h"

#include <stdio.h>
#include <string.h>

/* ---- replies and reply conditions ---- */

static void an_answer_waits_until_its_write_is_durable(void **state)
{
    struct shards *w = shards_new(1, 1);
    const uint32_t id = shards_lead(w);
    (void)state;

    w->at[id].disk_held = true;
    assert_int_equal(shards_ask(w, id, "SET a 1"), SHARD_ACCEPTED);
    assert_string_equal((const char *)w->reply.at, "+OK\r\n");
    assert_true(w->condition.wrote);
    shards_run(w, 100);
    assert_int_equal(shards_condition(w, id), CONDITION_PENDING);
    assert_string_equal(shards_committed(w, id, "b"), "$-1\r\n");
    assert_true(store_has_staged(shard_store(w->at[id].shard)));
    w->at[id].disk_held = false;
    shards_run(w, 5);
    assert_int_equal(shards_condition(w, id), CONDITION_MET);
    assert_false(store_has_staged(shard_store(w->at[id].shard)));
    shards_free(w);
}

/* A follower replies to each of the leader's read confirmation rounds immediately, and
 * again once its entries are on disk. While the disk is stalled, the delayed replies must
 * be combined instead of piling up with each round. */
static void a_disk_that_stands_still_holds_one_answer_for_all_rounds(void **state)
{
    struct shards *w = shards_new(3, 3);
    const uint32_t leader = shards_lead(w), slow = shards_follower(w, leader, 0);
    struct shard *const s = w->at[slow].shard;
    struct raft_peer_status peer;
    (void)state;

    shards_expect(w, leader, "SET a 1", "+OK\r\n");
    shards_run(w, 200);
    w->at[slow].disk_held = true;
    for (uint32_t i = 0; i < 3; i++)
        shards_expect(w, leader, "SET a 2", "+OK\r\n");
    for (uint32_t i = 0; i < 2000; i++) {
        assert_int_equal(shards_ask(w, leader, "GET a"), SHARD_ACCEPTED);
        shards_pump(w);
        assert_int_equal(shards_condition(w, leader), CONDITION_MET);
    }
    assert_in_range(s->n_queued_msgs, 1, 3); /* At most one delayed reply per unsynced write. */
    shard_check_invariants(s);
    assert_true(
        raft_find_peer_status(shard_raft(w->at[leader].shard), (struct server_id){slow}, &peer));
    assert_true(peer.match.v < shards_info(w, leader).last.v);
    w->at[slow].disk_held = false;
    /* No time passes, so only the delayed replies can update the leader. */
    shards_pump(w);
    assert_int_equal(s->n_queued_msgs, 0);
    assert_true(
        raft_find_peer_status(shard_raft(w->at[leader].shard), (struct server_id){slow}, &peer));
    assert_int_equal(peer.match.v, shards_info(w, leader).last.v);
    shards_free(w);
}

/* A follower must acknowledge entries as soon as they are on disk, even if later entries
 * are not. A slow disk always has later entries pending. */
static void what_a_slow_disk_has_is_acknowledged_while_more_comes(void **state)
{
    struct shards *w = shards_new(3, 3);
    const uint32_t leader = shards_lead(w), slow = shards_follower(w, leader, 0);
    struct replica *r = &w->at[slow];
    struct raft_peer_status peer;
    (void)state;

    shards_expect(w, leader, "SET a 1", "+OK\r\n");
    shards_run(w, 200);
    r->disk_held = true;
    shards_expect(w, leader, "SET a 2", "+OK\r\n");
    const struct log_index first = shards_info(w, leader).last;
    shards_expect(w, leader, "SET a 3", "+OK\r\n");
    for (const uint64_t before = r->log->durable; r->log->durable == before;)
        assert_true(world_perform(r->log));
    shard_on_wal_durable(r->shard, (struct lsn){r->log->durable}, (struct lsn){r->log->durable},
                         true, w->now);
    shards_expect(w, leader, "SET a 4", "+OK\r\n");
    assert_true(
        raft_find_peer_status(shard_raft(w->at[leader].shard), (struct server_id){slow}, &peer));
    assert_int_equal(peer.match.v, first.v);
    r->disk_held = false;
    shards_pump(w);
    shards_free(w);
}

static void a_read_waits_for_the_write_that_it_saw(void **state)
{
    struct shards *w = shards_new(3, 3);
    const uint32_t id = shards_lead(w);
    (void)state;

    shards_expect(w, id, "SET a 1", "+OK\r\n");
    shards_isolate(w, id, true);
    assert_int_equal(shards_ask(w, id, "SET a 2"), SHARD_ACCEPTED);
    const uint64_t index = w->condition.index.v;
    assert_int_equal(shards_ask(w, id, "GET a"), SHARD_ACCEPTED);
    assert_string_equal((const char *)w->reply.at, "$1\r\n2\r\n");
    assert_int_equal(w->condition.index.v, index);
    assert_false(w->condition.wrote);
    shards_run(w, 100);
    assert_int_equal(shards_condition(w, id), CONDITION_PENDING);
    /* A read of a missing key also waits, because a staged write may have deleted the
     * key. */
    assert_int_equal(shards_ask(w, id, "GET other"), SHARD_ACCEPTED);
    assert_int_equal(w->condition.index.v, index);
    shards_isolate(w, id, false);
    shards_run(w, 300);
    assert_int_equal(shards_condition(w, id), CONDITION_MET);
    shards_free(w);
}

static void exec_is_one_entry_or_nothing(void **state)
{
    static const char *const lines[] = {"SET a 5", "INCR a", "SET b x"};
    struct shards *w = shards_new(3, 3);
    const uint32_t id = shards_lead(w);
    const struct bytes key = BYTES_OF("a");
    struct log_index change;
    (void)state;

    shards_expect(w, id, "SET a 1", "+OK\r\n");
    assert_int_equal(shards_watch(w, id, key, &change), SHARD_ACCEPTED);
    assert_true(change.v > 1);
    const struct shard_watch watch = {key, change};
    const uint64_t before = shards_info(w, id).last.v;
    assert_int_equal(shards_exec(w, id, lines, 3, &watch, 1), SHARD_ACCEPTED);
    assert_string_equal((const char *)w->reply.at, "*3\r\n+OK\r\n:6\r\n+OK\r\n");
    assert_int_equal(shards_info(w, id).last.v, before + 1);
    /* The same WATCH now fails, because the first EXEC has changed the key, although that
     * change is not committed yet. */
    assert_int_equal(shards_exec(w, id, lines, 3, &watch, 1), SHARD_ACCEPTED);
    assert_string_equal((const char *)w->reply.at, "*-1\r\n");
    assert_false(w->condition.wrote);
    assert_int_equal(shards_info(w, id).last.v, before + 1);
    shards_run(w, 300);
    for (uint32_t r = 1; r <= 3; r++)
        assert_string_equal(shards_committed(w, r, "a"), "$1\r\n6\r\n");
    shards_free(w);
}

/* After WATCH or a failed EXEC, a client may read from a follower (READ any). The reply
 * must therefore carry the log index that the follower has to reach, even if the watched
 * keys do not exist. */
static void what_watch_and_a_refused_exec_tell_is_as_of_the_last_entry(void **state)
{
    static const char *const lines[] = {"SET a 5"};
    struct shards *w = shards_new(3, 3);
    const uint32_t id = shards_lead(w);
    const struct bytes key = BYTES_OF("a");
    struct log_index change;
    (void)state;

    shards_expect(w, id, "SET a 1", "+OK\r\n");
    shards_expect(w, id, "DEL a", ":1\r\n");
    const struct log_index last = shards_info(w, id).last;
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
static void R69_what_a_deposed_leader_staged_is_dropped(void **state)
{
    struct shards *w = shards_new(3, 3);
    const uint32_t old = shards_lead(w), other = shards_follower(w, old, 0);
    (void)state;

    shards_expect(w, old, "SET a 1", "+OK\r\n");
    shards_isolate(w, old, true);
    assert_int_equal(shards_ask(w, old, "SET a 2"), SHARD_ACCEPTED);
    const struct shard_reply_condition write = w->condition;
    assert_int_equal(shards_ask(w, old, "GET a"), SHARD_ACCEPTED);
    /* The reply is prepared from the staged write, but must not be sent yet. */
    assert_string_equal((const char *)w->reply.at, "$1\r\n2\r\n");
    const struct shard_reply_condition read = w->condition;
    for (uint32_t i = 0; i < 400 && shards_info(w, old).role == RAFT_LEADER; i++) {
        assert_int_equal(shard_check_reply_condition(w->at[old].shard, &write), CONDITION_PENDING);
        assert_int_equal(shard_check_reply_condition(w->at[old].shard, &read), CONDITION_PENDING);
        shards_run(w, 5);
    }
    assert_int_equal(shard_check_reply_condition(w->at[old].shard, &write), CONDITION_LOST);
    assert_int_equal(shard_check_reply_condition(w->at[old].shard, &read), CONDITION_LOST);
    assert_true(write.wrote); /* The write's outcome is unknown. */
    assert_false(read.wrote); /* The read has certainly changed nothing. */
    assert_false(store_has_staged(shard_store(w->at[old].shard)));
    assert_string_equal(shards_committed(w, old, "a"), "$1\r\n1\r\n");
    const uint64_t last = shards_info(w, old).last.v;
    /* This write is certainly not applied. */
    assert_int_equal(shards_ask(w, old, "SET a 3"), SHARD_NOT_LEADER);
    assert_int_equal(shards_info(w, old).last.v, last);
    assert_string_equal((const char *)w->reply.at, "");

    const uint32_t next = shards_lead(w);
    assert_int_not_equal(next, old);
    shards_expect(w, next, "GET a", "$1\r\n1\r\n");
    shards_expect(w, next, "SET b 1", "+OK\r\n");
    shards_isolate(w, old, false);
    shards_run(w, 300);
    assert_string_equal(shards_committed(w, old, "a"), "$1\r\n1\r\n");
    assert_string_equal(shards_committed(w, other, "b"), "$1\r\n1\r\n");
    /* A reply condition from an earlier term stays lost, even if the server becomes
     * leader again. */
    shard_transfer_leadership(w->at[next].shard, (struct server_id){old}, w->now);
    shards_run(w, 500);
    assert_int_equal(shards_lead(w), old);
    assert_int_equal(shard_check_reply_condition(w->at[old].shard, &write), CONDITION_LOST);
    shards_assert_equal(w);
    shards_free(w);
}

/* R113: a leader that was suspended resumes and expires a key. The expiry is an ordinary
 * log entry, so it is discarded because the server has been deposed. */
static void R113_an_expiry_is_an_entry_and_is_lost_with_its_term(void **state)
{
    struct shards *w = shards_new(3, 3);
    const uint32_t old = shards_lead(w);
    (void)state;

    shards_expect(w, old, "SET a 1 PX 1000", "+OK\r\n");
    shards_expect(w, old, "SET b 1 PX 1000", "+OK\r\n");
    shards_isolate(w, old, true);
    for (uint32_t r = 1; r <= 3; r++)
        /* By the other replicas' clocks, the keys have not expired. */
        if (r != old) w->at[r].wall_ms = -60000;
    struct shard *const stuck = w->at[old].shard;
    w->at[old].shard = NULL; /* Suspend the leader. */
    const uint32_t next = shards_lead(w);
    shards_expect(w, next, "PERSIST a", ":1\r\n");
    /* The old leader resumes, and does not know that it was deposed. */
    w->at[old].shard = stuck;
    assert_true(shard_is_ready_leader(stuck));
    const uint64_t last = shards_info(w, old).last.v;
    assert_true(shard_remove_expired(stuck, w->wall, w->now));
    assert_int_equal(shards_info(w, old).last.v, last + 1);
    assert_int_equal(shards_ask(w, old, "GET a"), SHARD_ACCEPTED);
    assert_string_equal((const char *)w->reply.at, "$-1\r\n");
    const struct shard_reply_condition condition = w->condition;
    assert_int_equal(shard_check_reply_condition(stuck, &condition), CONDITION_PENDING);
    shards_isolate(w, old, false);
    shards_run(w, 500);
    assert_int_equal(shard_check_reply_condition(stuck, &condition), CONDITION_LOST);
    for (uint32_t r = 1; r <= 3; r++)
        assert_string_equal(shards_committed(w, r, "a"), "$1\r\n1\r\n");
    /* The new leader expires key b, which still has a TTL, on all replicas. */
    w->at[next].wall_ms = 0;
    assert_true(shard_remove_expired(w->at[next].shard, w->wall, w->now));
    shards_run(w, 300);
    for (uint32_t r = 1; r <= 3; r++) {
        assert_string_equal(shards_committed(w, r, "b"), "$-1\r\n");
        assert_string_equal(shards_committed(w, r, "a"), "$1\r\n1\r\n");
    }
    shards_assert_equal(w);
    shards_free(w);
}

/* R67: replicas hold the same data although their random numbers and clocks differ. */
static void R67_replicas_are_equal_whatever_they_would_have_drawn(void **state)
{
    static const char *const lines[] = {
        "SET a 1 PX 5000", "INCR a",           "INCRBYFLOAT f 0.1", "INCRBYFLOAT f 0.2",
        "APPEND s abc",    "SETRANGE s 5 xyz", "EXPIRE s 100",      "GETEX a EX 50",
        "SET gone x PX 1", "SET b 2 KEEPTTL",  "PERSIST a",         "RENAME b c",
        "COPY a d",        "GETDEL d",         "RANDOMKEY",
    };
    struct shards *w = shards_new(3, 3);
    (void)state;

    for (uint32_t r = 1; r <= 3; r++)
        w->at[r].wall_ms = (int64_t)r * 3600000;
    for (uint32_t round = 0; round < 3; round++) {
        const uint32_t id = shards_lead(w);
        for (uint32_t i = 0; i < sizeof lines / sizeof lines[0]; i++) {
            assert_int_equal(shards_ask(w, id, lines[i]), SHARD_ACCEPTED);
            shards_run(w, 20);
        }
        if (round == 1) /* Only this replica writes a checkpoint. */
            shard_request_checkpoint(w->at[id].shard);
        while (shard_remove_expired(w->at[id].shard,
                                    (struct wall_time){w->wall.ms + w->at[id].wall_ms}, w->now))
            shards_run(w, 20);
        shards_assert_equal(w);
        shard_transfer_leadership(w->at[id].shard,
                                  (struct server_id){shards_follower(w, id, round % 2)}, w->now);
        shards_run(w, 500);
    }
    shards_free(w);
}

/* ---- restarts ---- */

/* R41: only committed entries are applied, and a restart neither skips an entry nor
 * applies one twice. */
static void R41_a_restart_goes_on_behind_its_checkpoint(void **state)
{
    struct shards *w = shards_new(3, 3);
    (void)state;

    const uint32_t leader = shards_lead(w), follower = shards_follower(w, leader, 0);
    struct replica *r = &w->at[follower];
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
    assert_int_equal(r->n_effects, 20);
    const uint64_t base = store_checkpoint_base(shard_store(r->shard)).index.v;
    const uint64_t commit = shards_info(w, follower).commit.v;
    assert_true(base > 1 && base < commit);
    shards_crash(w, follower);
    shards_start(w, follower, false);
    /* The log records the commit index, so the follower applies the committed entries
     * without contacting a leader. */
    assert_true(shards_info(w, follower).last.v >= commit);
    assert_int_equal(shard_applied_index(r->shard).v, base);
    shards_isolate(w, follower, true);
    shards_run(w, 300);
    assert_int_equal(shard_applied_index(r->shard).v, commit);
    assert_true(shard_has_reapplied_log(r->shard));
    shards_isolate(w, follower, false);
    shards_run(w, 3000);
    assert_int_equal(r->n_effects, 8);
    for (uint32_t i = 0; i < 8; i++)
        assert_int_equal(r->effects[i], 13 + i);
    assert_string_equal(shards_committed(w, follower, "n"), "$2\r\n20\r\n");

    for (uint32_t id = 1; id <= 3; id++)
        shards_crash(w, id); /* Now crash all replicas together. */
    for (uint32_t id = 1; id <= 3; id++)
        shards_start(w, id, false);
    const uint32_t next = shards_lead(w);
    shards_expect(w, next, "INCR n", ":21\r\n");
    shards_assert_equal(w);
    shards_free(w);
}

/* One limit for all Raft groups applies to the data that waits for the disk, even if a
 * group is below its own limit. */
static void writes_are_refused_when_too_much_waits_for_the_disk(void **state)
{
    struct shards *w = shards_new(1, 1);
    (void)state;

    shards_lead(w);
    shards_crash(w, 1);
    w->at[1].log->config.batch_bytes_max = 4096;
    shards_start(w, 1, false);
    shards_lead(w);
    shards_expect(w, 1, "SET due 1 PX 60", "+OK\r\n");
    w->at[1].disk_held = true;
    uint32_t taken = 0;
    while (shards_ask(w, 1, "SET a 1") == SHARD_ACCEPTED) {
        shards_run(w, 5);
        assert_in_range(++taken, 1, 200);
    }
    /* The group's own limit would allow several hundred writes. */
    assert_in_range(taken, 10, 100);
    assert_int_equal(shards_ask(w, 1, "SET a 1"), SHARD_THROTTLED);
    assert_int_equal(shards_ask(w, 1, "GET a"), SHARD_ACCEPTED);
    assert_int_equal(shards_ask(w, 1, "EVAL_RO redis.call('GET','a') 0"), SHARD_ACCEPTED);
    /* A read of an expired key is refused, because the read would have to log the
     * expiry. */
    assert_int_equal(shards_ask(w, 1, "GET due"), SHARD_THROTTLED);
    assert_int_equal(shards_ask(w, 1, "EVAL_RO redis.call('GET','due') 0"), SHARD_THROTTLED);
    assert_string_equal((const char *)w->reply.at, "");
    w->at[1].disk_held = false;
    shards_run(w, 5);
    shards_expect(w, 1, "SET a 2", "+OK\r\n");
    shards_free(w);
}

static void a_checkpoint_that_fails_is_made_later(void **state)
{
    struct shards *w = shards_new(1, 1);
    struct shard *s = w->at[1].shard;
    (void)state;

    shards_lead(w);
    shards_expect(w, 1, "SET a 1", "+OK\r\n");
    const uint64_t base = store_checkpoint_base(shard_store(s)).index.v;
    w->at[1].job_error = 28; /* ENOSPC */
    shard_request_checkpoint(s);
    shards_run(w, 50);
    assert_int_equal(store_checkpoint_base(shard_store(s)).index.v, base);
    assert_non_null(shard_describe_problem(s));
    assert_int_equal(shards_ask(w, 1, "SET b 1"), SHARD_DISK_FULL);
    shards_expect(w, 1, "GET a", "$1\r\n1\r\n");
    shards_expect(w, 1, "DEL a", ":1\r\n");
    w->at[1].job_error = 0;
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
static void leave_behind(struct shards *w, uint32_t id)
{
    shards_isolate(w, id, true);
    shards_run(w, 1200);
}

/* Writes `n` keys, enough for a snapshot of many pieces. Then takes a checkpoint at the
 * leader, which truncates the leader's log. */
static void fill(struct shards *w, uint32_t leader, uint32_t n)
{
    char line[400];

    for (uint32_t i = 0; i < n; i++) {
        snprintf(line, sizeof line, "SET key%u %0300u", keys_written++, i);
        assert_int_equal(shards_ask(w, leader, line), SHARD_ACCEPTED);
        if (i % 10 == 9) shards_run(w, 20);
    }
    shards_run(w, 200);
    shard_request_checkpoint(w->at[leader].shard);
    shards_run(w, 50);
}

/* R84: bad_weather() drops every third snapshot piece, duplicates every fourth, and
 * corrupts one piece that the receiver is waiting for. `has_spoiled` records that the
 * corruption has happened. */
static bool has_spoiled;

static uint32_t bad_weather(struct shards *w, uint32_t from, struct raft_msg *m)
{
    static uint8_t spoiled[4096];

    (void)from;
    if (m->kind != RAFT_SNAPSHOT) return 1;
    w->passed++;
    const struct incoming_snapshot *in = &w->at[m->to.v].shard->install;
    if (!has_spoiled && w->passed > 10 && in->active && m->offset == in->received) {
        assert_in_range(m->data.len, 40, sizeof spoiled);
        memcpy(spoiled, m->data.at, m->data.len);
        spoiled[m->data.len - 20] ^= 4;
        m->data.at = spoiled;
        has_spoiled = true;
        return 1;
    }
    if (w->passed % 3 == 0) return 0;
    return w->passed % 4 == 0 ? 2 : 1;
}

static void R84_pieces_are_lost_doubled_and_spoiled(void **state)
{
    struct shards *w = shards_new(3, 3);
    const uint32_t leader = shards_lead(w), away = shards_follower(w, leader, 0);
    (void)state;

    has_spoiled = false;
    fill(w, leader, 20);
    leave_behind(w, away);
    fill(w, leader, 30);
    assert_true(shards_info(w, leader).base.v > shards_info(w, away).last.v);
    w->passes = bad_weather;
    shards_isolate(w, away, false);
    shards_run(w, 60000);
    assert_true(w->passed > 40 && has_spoiled);
    assert_int_equal(w->at[away].counts.snapshots_installed, 1);
    /* The snapshot with the corrupt piece was rejected and sent again. */
    assert_true(w->at[leader].counts.snapshots_sent >= 2);
    assert_int_equal(w->at[away].n_resets, 1);
    shards_assert_equal(w);
    shards_free(w);
}

/* P19: a follower that returns from a partition catches up from the log if the missing
 * entries fit within log_keep_bytes, regardless of checkpoints. Otherwise the follower
 * receives a snapshot. */
static void P19_a_follower_a_little_behind_gets_the_log(void **state)
{
    struct shards *w = shards_new(3, 3);
    const uint32_t leader = shards_lead(w), away = shards_follower(w, leader, 0);
    (void)state;

    for (uint32_t id = 1; id <= 3; id++)
        w->at[id].shard->config.log_keep_bytes = 30 * 400;
    fill(w, leader, 40); /* About 400 bytes per entry. */
    leave_behind(w, away);
    for (uint32_t i = 0; i < 2; i++)
        fill(w, leader, 10);
    assert_true(shards_info(w, leader).base.v > 20); /* The log was truncated. */
    shards_isolate(w, away, false);
    shards_run(w, 3000);
    assert_int_equal(w->at[away].counts.snapshots_installed, 0);
    shards_assert_equal(w);

    leave_behind(w, away);
    for (uint32_t i = 0; i < 4; i++)
        fill(w, leader, 10);
    shards_isolate(w, away, false);
    shards_run(w, 3000);
    assert_int_equal(w->at[away].counts.snapshots_installed, 1);
    shards_assert_equal(w);
    shards_free(w);
}

/* Copies of the first pieces of a snapshot, which mix_in() delivers again later. */
static struct {
    struct raft_msg m[4];
    uint8_t bytes[4][1024];
    uint32_t n;
} kept_back;

static uint32_t keep_some_back(struct shards *w, uint32_t from, struct raft_msg *m)
{
    (void)from;
    if (m->kind != RAFT_SNAPSHOT || kept_back.n == 4) return 1;
    if (m->data.len > sizeof kept_back.bytes[0]) return 1;
    struct raft_msg *k = &kept_back.m[kept_back.n];
    *k = *m;
    memcpy(kept_back.bytes[kept_back.n], m->data.at, m->data.len);
    k->data.at = kept_back.bytes[kept_back.n++];
    w->passed++;
    return 1;
}

/* Message filter that delivers a piece of the older snapshot just before the expected
 * piece with the same offset. */
static uint32_t mix_in(struct shards *w, uint32_t from, struct raft_msg *m)
{
    struct shard *const s = w->at[m->to.v].shard;

    (void)from;
    if (m->kind != RAFT_SNAPSHOT || w->passed == 3 || m->offset != s->install.received) return 1;
    for (uint32_t i = 1; i < kept_back.n; i++) {
        struct raft_msg stale = kept_back.m[i];
        if (stale.offset != m->offset || stale.index.v == m->index.v) continue;
        /* Use the current term, so that the term check does not reject the piece. */
        stale.term = m->term;
        w->passed++;
        shard_receive_raft(s, &stale, w->now);
        break;
    }
    return 1;
}

/* R84, R78: pieces of an older snapshot arrive between the pieces of a newer one. */
static void R84_pieces_of_another_snapshot_are_not_mixed_in(void **state)
{
    struct shards *w = shards_new(3, 3);
    const uint32_t leader = shards_lead(w), away = shards_follower(w, leader, 0);
    struct replica *r = &w->at[away];
    (void)state;

    memset(&kept_back, 0, sizeof kept_back);
    leave_behind(w, away);
    fill(w, leader, 40);
    w->passes = keep_some_back;
    /* Stall the receiver's storage engine, so that the first snapshot cannot complete. */
    r->jobs_held = true;
    shards_isolate(w, away, false);
    shards_run(w, 300);
    assert_int_equal(kept_back.n, 4);
    shards_isolate(w, away, true);
    shards_run(w, 22000); /* The leader abandons the first snapshot. */
    fill(w, leader, 40);
    w->passes = mix_in;
    w->passed = 0;
    shards_isolate(w, away, false);
    r->jobs_held = false;
    shards_run(w, 10000);
    assert_in_range(w->passed, 2, 3); /* Check that old pieces were really delivered. */
    assert_true(r->counts.snapshots_installed >= 1);
    shards_assert_equal(w);
    shards_free(w);
}

/* Writes slightly more data than a snapshot's receiver buffers before it writes a batch
 * to disk. */
static void fill_more_than_a_batch(struct shards *w, uint32_t leader)
{
    char line[1 << 15];

    for (uint32_t i = 0; i < 34; i++) {
        memset(line, 'v', sizeof line);
        line[snprintf(line, sizeof line, "SET big%u", i)] = ' ';
        line[sizeof line - 1] = 0;
        shards_expect(w, leader, line, "+OK\r\n");
    }
    shard_request_checkpoint(w->at[leader].shard);
    shards_run(w, 50);
}

/* The receiver's disk is so busy with other groups that a batch of the snapshot waits
 * longer than the timeout for an unreachable receiver. The receiver still replies, so the
 * leader must not restart the snapshot. */
static void a_snapshot_is_not_begun_anew_while_its_receiver_answers(void **state)
{
    (void)state;
    for (uint32_t what = 0; what < 3; what++) {
        struct shards *w = shards_new(3, 3);
        const uint32_t leader = shards_lead(w), away = shards_follower(w, leader, 0);
        struct replica *r = &w->at[away];

        leave_behind(w, away);
        if (what == 1)
            fill_more_than_a_batch(w, leader);
        else
            fill(w, leader, 40);
        r->jobs_held = true;
        /* In this case the receiver's own checkpoint is already waiting before the first
         * piece arrives. */
        if (what == 2) {
            shard_request_checkpoint(r->shard);
            shards_run(w, 100);
            assert_true(shard_has_storage_job(r->shard));
        }
        shards_isolate(w, away, false);
        shards_run(w, 60000);
        assert_int_equal(r->counts.snapshots_installed, 0);
        assert_int_equal(w->at[leader].counts.snapshots_sent, 1);
        assert_int_equal(w->at[leader].counts.snapshots_restarted, 0);
        r->jobs_held = false;
        shards_run(w, 5000);
        assert_int_equal(r->counts.snapshots_installed, 1);
        assert_int_equal(w->at[leader].counts.snapshots_sent, 1);
        shards_assert_equal(w);
        shards_free(w);
    }
}

/* R81: the leader cannot truncate its log past a snapshot that is being sent. So the
 * leader eventually abandons a receiver that replies but makes no progress. */
static void R81_who_answers_and_does_not_get_on_is_given_up(void **state)
{
    struct shards *w = shards_new(3, 3);
    const uint32_t leader = shards_lead(w), away = shards_follower(w, leader, 0);
    struct replica *r = &w->at[away];
    (void)state;

    leave_behind(w, away);
    fill(w, leader, 40);
    const struct log_index first = store_checkpoint_base(shard_store(w->at[leader].shard)).index;
    r->jobs_held = true;
    shards_isolate(w, away, false);
    shards_run(w, 1000);
    fill(w, leader, 40);
    assert_true(shards_info(w, leader).base.v <= first.v);
    shards_run(w, 310000);
    assert_int_equal(w->at[leader].counts.snapshots_sent, 2);
    fill(w, leader, 10);
    assert_true(shards_info(w, leader).base.v > first.v);
    r->jobs_held = false;
    shards_run(w, 5000);
    shards_assert_equal(w);
    shards_free(w);
}

/* R81: the leader abandons a snapshot because the receiver is unreachable, and later
 * sends the same checkpoint again. The transfer resumes where it stopped. */
static void R81_a_snapshot_goes_on_after_it_was_given_up(void **state)
{
    struct shards *w = shards_new(3, 3);
    const uint32_t leader = shards_lead(w), away = shards_follower(w, leader, 0);
    struct replica *r = &w->at[away];
    (void)state;

    leave_behind(w, away);
    fill_more_than_a_batch(w, leader);
    /* The first batch stalls in the storage engine before the rest has arrived. */
    r->jobs_held = true;
    shards_isolate(w, away, false);
    shards_run(w, 1000);
    shards_isolate(w, away, true);
    assert_true(r->shard->install.active && !r->shard->install.is_complete);
    r->jobs_held = false;
    shards_run(w, 25000);
    shards_isolate(w, away, false);
    shards_run(w, 10000);
    assert_int_equal(r->counts.snapshots_installed, 1);
    shards_assert_equal(w);
    shards_free(w);
}

/* Runs the replica's storage jobs directly until a snapshot is installed. Returns before
 * the replica's next event loop iteration. */
static void install_by_hand(struct shards *w, struct replica *r)
{
    for (uint32_t i = 0; i < 1000 && !r->shard->log_base_wanted; i++) {
        struct kv_job *job = r->job;
        r->job = NULL;
        if (job == NULL)
            shards_run(w, 10);
        else
            shard_on_job_done(r->shard, job, kv_memory_run_job(r->kv, job, 0), w->now);
    }
    assert_true(r->shard->log_base_wanted);
}

/* A snapshot replaces a conflicting log that extends past the snapshot, and the first
 * entry after the snapshot arrives in the same iteration. The write-ahead log must record
 * that the old log has ended. Otherwise a restart would treat the new entry as part of
 * the old log. */
static void what_follows_a_snapshot_at_once_outlives_a_restart(void **state)
{
    struct shards *w = shards_new(3, 3);
    const uint32_t first = shards_lead(w);
    struct replica *r = &w->at[first];
    (void)state;

    r->jobs_held = true;
    shards_isolate(w, first, true);
    for (uint32_t i = 0; i < 100; i++)
        assert_int_equal(shards_ask(w, first, "SET lost 1"), SHARD_ACCEPTED);
    shards_run(w, 3000);
    const uint32_t other = shards_lead(w);
    assert_true(other != first);
    fill(w, other, 20);
    shards_expect(w, other, "SET behind 1", "+OK\r\n");
    assert_true(shards_info(w, first).last.v > shards_info(w, other).last.v);
    shards_isolate(w, first, false);
    install_by_hand(w, r);

    const struct log_index base = store_checkpoint_base(r->shard->store).index;
    struct raft_entry next;
    assert_true(raft_entry_at(w->at[other].shard->raft, (struct log_index){base.v + 1}, &next));
    shard_receive_raft(r->shard,
                       &(struct raft_msg){.kind = RAFT_APPEND,
                                          .from = {other},
                                          .to = {first},
                                          .term = shards_info(w, other).term,
                                          .index = base,
                                          .log_term = store_checkpoint_base(r->shard->store).term,
                                          .n_entries = 1,
                                          .entries = &next},
                       w->now);
    shards_pump(w);
    const struct log_index last = shards_info(w, first).last;
    assert_true(last.v > base.v && !shard_is_syncing(r->shard));
    shards_isolate(w, first, true);
    shards_crash(w, first);
    shards_start(w, first, false);
    assert_int_equal(shards_info(w, first).last.v, last.v);
    r->jobs_held = false;
    shards_isolate(w, first, false);
    shards_run(w, 1000);
    shards_assert_equal(w);
    shards_free(w);
}

static uint32_t half_a_snapshot(struct shards *w, uint32_t from, struct raft_msg *m)
{
    (void)from;
    if (m->kind != RAFT_SNAPSHOT) return 1;
    return w->passed++ < 5 ? 1 : 0;
}

/* R77: the leader fails while sending a snapshot, and the next leader can update the
 * follower from its log. The follower must discard the partial snapshot and apply the
 * committed entries. */
static void R77_half_a_snapshot_of_a_lost_leader_holds_nothing_up(void **state)
{
    struct shards *w = shards_new(3, 3);
    const uint32_t first = shards_lead(w), away = shards_follower(w, first, 0);
    const uint32_t third = shards_follower(w, first, 1);
    (void)state;

    /* This replica writes no checkpoint, so it keeps its whole log. */
    w->at[third].jobs_held = true;
    leave_behind(w, away);
    fill(w, first, 60);
    w->passes = half_a_snapshot;
    shards_isolate(w, away, false);
    shards_run(w, 300);

    assert_true(w->at[away].shard->install.active);
    shards_crash(w, first);
    assert_int_equal(shards_lead(w), third);
    shards_expect(w, third, "SET after 1", "+OK\r\n");
    shards_run(w, 1000);
    assert_false(w->at[away].shard->install.active);
    assert_string_equal(shards_committed(w, away, "after"), "$1\r\n1\r\n");
    w->at[third].jobs_held = false;
    w->passes = NULL;
    shards_start(w, first, false);
    shards_run(w, 1000);
    shards_assert_equal(w);
    shards_free(w);
}

static uint64_t piece_bytes;

static uint32_t weigh_pieces(struct shards *w, uint32_t from, struct raft_msg *m)
{
    (void)w;
    (void)from;
    if (m->kind == RAFT_SNAPSHOT) piece_bytes += m->data.len;
    return 1;
}

static void a_snapshot_takes_no_more_of_the_link_than_it_may(void **state)
{
    struct shards *w = shards_new(4, 3);
    const uint32_t leader = shards_lead(w);
    (void)state;

    fill(w, leader, 60);
    piece_bytes = 0;
    w->passes = weigh_pieces;
    w->rate.bytes_per_s = 4000;
    shards_config(w, leader, 3, 4);
    shards_run(w, 2000);
    assert_in_range(piece_bytes, 4000, 2 * 4000 + 1000);
    assert_int_equal(w->at[4].counts.snapshots_installed, 0);
    /* The rate limit does not delay writes. */
    shards_expect(w, leader, "SET a 1", "+OK\r\n");
    w->rate.bytes_per_s = 0; /* Unlimited. */
    shards_run(w, 2000);
    assert_int_equal(w->at[4].counts.snapshots_installed, 1);
    shards_assert_equal(w);
    shards_free(w);
}

/* ---- membership ---- */

/* R91, R92: a fourth replica is added while one of three is down. As a learner, the new
 * replica does not reduce availability. Its snapshot has a membership from before it was
 * added, which the replica must not mistake for its removal. */
static void R91_R92_a_fourth_is_added_while_one_is_down(void **state)
{
    struct shards *w = shards_new(4, 3);
    const uint32_t leader = shards_lead(w);
    uint32_t down = 0;
    (void)state;

    for (uint32_t id = 1; id <= 3; id++)
        if (id != leader) down = id;
    fill(w, leader, 30);
    assert_true(shards_info(w, leader).base.v > 1);
    shards_crash(w, down);
    shards_config(w, leader, 3, 4);
    /* The learner's disk stalls, which must not delay commits. */
    w->at[4].disk_held = true;
    shards_expect(w, leader, "SET a 1", "+OK\r\n");
    assert_true(shards_info(w, leader).config_committed);
    w->at[4].disk_held = false;
    shards_run(w, 3000);
    assert_int_equal(w->at[4].counts.snapshots_installed, 1);
    struct raft_config then;
    const struct bytes extra = store_checkpoint_base(shard_store(w->at[4].shard)).extra;
    assert_true(raft_config_decode(extra, &then));
    const struct raft_members members = raft_config_members(&then);
    /* The snapshot's membership does not include the new replica. */
    assert_false(raft_members_contains(&members, (struct server_id){4}));
    assert_int_equal(shards_info(w, 4).leader.v, leader);
    assert_string_equal(shards_committed(w, 4, "a"), "$1\r\n1\r\n");
    /* Promote the learner. With its vote, three of four voters form a majority. */
    shards_config(w, leader, 4, 0);
    shards_expect(w, leader, "SET a 2", "+OK\r\n");
    shards_run(w, 500);
    assert_false(shards_info(w, leader).joint);
    assert_true(shards_info(w, 4).config_committed);
    assert_int_equal(shards_info(w, 4).config.n_voters, 4);
    shards_start(w, down, false);
    shards_run(w, 2000);
    shards_assert_equal(w);
    shards_free(w);
}

/* ---- replicas that need repair ---- */

static void a_doubtful_replica_is_repaired_by_the_others(void **state)
{
    struct shards *w = shards_new(3, 3);
    const uint32_t leader = shards_lead(w), victim = shards_follower(w, leader, 0);
    (void)state;

    shards_expect(w, leader, "SET a 1", "+OK\r\n");
    shards_crash(w, victim);
    shards_isolate(w, shards_follower(w, leader, 1), true);
    shards_start(w, victim, true);
    shards_run(w, 200);
    assert_true(shards_info(w, victim).needs_repair);
    assert_non_null(shard_describe_problem(w->at[victim].shard));
    /* A replica that needs repair does not count toward a majority. With the third
     * replica partitioned, nothing commits. */
    assert_int_equal(shards_ask(w, leader, "SET a 2"), SHARD_ACCEPTED);
    shards_run(w, 300);
    assert_int_equal(shards_condition(w, leader), CONDITION_PENDING);
    shards_isolate(w, shards_follower(w, leader, 1), false);
    shards_run(w, 3000);
    assert_false(shards_info(w, victim).needs_repair);
    assert_null(shard_describe_problem(w->at[victim].shard));
    shards_assert_equal(w);
    shards_free(w);
}

static void alone_and_doubtful_it_serves_nothing_as_a_leader(void **state)
{
    struct shards *w = shards_new(1, 1);
    (void)state;

    shards_lead(w);
    shards_expect(w, 1, "SET a 1", "+OK\r\n");
    shard_request_checkpoint(w->at[1].shard);
    shards_run(w, 100);
    shards_crash(w, 1);
    shards_start(w, 1, true);
    shards_run(w, 5000);
    assert_false(shard_is_ready_leader(w->at[1].shard));
    assert_int_equal(shards_ask(w, 1, "SET a 2"), SHARD_LOG_CORRUPT);
    /* READ any still works. */
    assert_string_equal(shards_committed(w, 1, "a"), "$1\r\n1\r\n");
    shards_free(w);
}

/* R97: a follower's disk is replaced by an older copy. The follower cannot detect that,
 * but the leader can, because acknowledged entries are missing. The follower does not
 * count toward a majority until it is repaired. */
static void R97_an_old_copy_of_a_disk_is_found_out_and_repaired(void **state)
{
    struct shards *w = shards_new(3, 3);
    const uint32_t leader = shards_lead(w), victim = shards_follower(w, leader, 0);
    const uint32_t third = shards_follower(w, leader, 1);
    struct replica *r = &w->at[victim];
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
    assert_false(shards_info(w, victim).needs_repair);
    shards_run(w, 150);
    assert_int_equal(w->at[leader].accused.v, victim);
    assert_true(shards_info(w, victim).needs_repair);
    assert_int_equal(shards_ask(w, leader, "SET a 4"), SHARD_ACCEPTED);
    const struct shard_reply_condition condition = w->condition;
    shards_run(w, 300);
    assert_int_equal(shard_check_reply_condition(w->at[leader].shard, &condition),
                     CONDITION_PENDING);
    /* The follower still knows after a crash that it needs repair. */
    shards_crash(w, victim);
    shards_start(w, victim, false);
    assert_true(shards_info(w, victim).needs_repair);
    shards_isolate(w, third, false);
    shards_run(w, 3000);
    assert_false(shards_info(w, victim).needs_repair);
    shards_assert_equal(w);
    assert_string_equal(shards_committed(w, victim, "a"), "$1\r\n4\r\n");
    shards_free(w);
}

/* ---- lag ---- */

static void an_age_allows_for_a_clock_that_is_slow(void **state)
{
    struct shards *w = shards_new(3, 3);
    const uint32_t leader = shards_lead(w), follower = shards_follower(w, leader, 0);
    const struct shard *s = w->at[follower].shard;
    (void)state;

    shards_run(w, 500);
    struct instant at = {shards_info(w, follower).current_as_of_ns};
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
        cmocka_unit_test(an_answer_waits_until_its_write_is_durable),
        cmocka_unit_test(a_disk_that_stands_still_holds_one_answer_for_all_rounds),
        cmocka_unit_test(what_a_slow_disk_has_is_acknowledged_while_more_comes),
        cmocka_unit_test(a_read_waits_for_the_write_that_it_saw),
        cmocka_unit_test(exec_is_one_entry_or_nothing),
        cmocka_unit_test(what_watch_and_a_refused_exec_tell_is_as_of_the_last_entry),
        cmocka_unit_test(R69_what_a_deposed_leader_staged_is_dropped),
        cmocka_unit_test(R113_an_expiry_is_an_entry_and_is_lost_with_its_term),
        cmocka_unit_test(R67_replicas_are_equal_whatever_they_would_have_drawn),
        cmocka_unit_test(R41_a_restart_goes_on_behind_its_checkpoint),
        cmocka_unit_test(writes_are_refused_when_too_much_waits_for_the_disk),
        cmocka_unit_test(a_checkpoint_that_fails_is_made_later),
        cmocka_unit_test(R84_pieces_are_lost_doubled_and_spoiled),
        cmocka_unit_test(R84_pieces_of_another_snapshot_are_not_mixed_in),
        cmocka_unit_test(what_follows_a_snapshot_at_once_outlives_a_restart),
        cmocka_unit_test(a_snapshot_takes_no_more_of_the_link_than_it_may),
        cmocka_unit_test(a_snapshot_is_not_begun_anew_while_its_receiver_answers),
        cmocka_unit_test(R81_a_snapshot_goes_on_after_it_was_given_up),
        cmocka_unit_test(R81_who_answers_and_does_not_get_on_is_given_up),
        cmocka_unit_test(R77_half_a_snapshot_of_a_lost_leader_holds_nothing_up),
        cmocka_unit_test(R91_R92_a_fourth_is_added_while_one_is_down),
        cmocka_unit_test(a_doubtful_replica_is_repaired_by_the_others),
        cmocka_unit_test(alone_and_doubtful_it_serves_nothing_as_a_leader),
        cmocka_unit_test(P19_a_follower_a_little_behind_gets_the_log),
        cmocka_unit_test(an_age_allows_for_a_clock_that_is_slow),
        cmocka_unit_test(R97_an_old_copy_of_a_disk_is_found_out_and_repaired),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}

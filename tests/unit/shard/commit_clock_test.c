/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the commit times and closed times of log entries (shard/commit_clock.h). */
#include "shard/shard_world.h"
#include "shard/txn/entry_time.h"

enum { HOUR_MS = 3600000 };

static const uint8_t groups[] = {1, 0, 0, 0, 2, 0, 0, 0};
static const struct txn first_txn = {.id = {{7}, {77}, 1}, .groups = {groups, 8}};
static const struct txn second_txn = {.id = {{7}, {77}, 2}, .groups = {groups, 8}};

/* Returns the leader. The test cluster has no metadata, so the other replicas learn of feature
 * level 5 only from the log. */
static uint32_t start_at_level_5(struct shard_world *w)
{
    const uint32_t id = shards_await_leader(w);

    w->replicas[id].shard->commit_clock.is_in_use = true;
    return id;
}

static struct bytes last_payload(const struct shard_world *w, uint32_t id)
{
    const struct raft *raft = w->replicas[id].shard->raft;
    struct raft_entry entry;

    assert_true(raft_entry_at(raft, raft_last_index(raft), &entry));
    return entry.payload;
}

static struct entry_time write_key(struct shard_world *w, uint32_t id)
{
    shards_expect(w, id, "INCR other", NULL);
    return entry_time_decode(last_payload(w, id));
}

/* Returns the time that the shard's vote would have. */
static int64_t prepare(struct shard_world *w, uint32_t id, const struct txn *txn, const char *line)
{
    w->txn = txn;
    shards_expect(w, id, line, "+OK\r\n");
    w->txn = NULL;
    return shard_txn_time_ms(w->replicas[id].shard, &txn->id);
}

static struct entry_time resolve(struct shard_world *w, uint32_t id, const struct txn *txn,
                                 enum txn_decision decision, int64_t commit_ms)
{
    struct shard_reply_condition condition;

    assert_int_equal(
        shard_txn_resolve(w->replicas[id].shard, &txn->id, decision, commit_ms, 0, &condition),
        SHARD_ACCEPTED);
    shards_run(w, 200);
    return entry_time_decode(last_payload(w, id));
}

/* Commits a transaction for which another shard's clock was an hour ahead. */
static int64_t commit_in_future(struct shard_world *w, uint32_t id)
{
    const int64_t commit_ms = prepare(w, id, &first_txn, "SET a 1") + HOUR_MS;

    return resolve(w, id, &first_txn, TXN_COMMIT, commit_ms).commit_ms;
}

static void ordinary_entry_stores_one_time(void **state)
{
    struct shard_world *w = shards_new(1, 1);
    const uint32_t id = start_at_level_5(w);
    const int64_t now_ms = w->wall.ms;
    const struct entry_time t = write_key(w, id);
    struct bytes meta;
    (void)state;

    assert_true(t.time_ms == now_ms && t.commit_ms == now_ms && t.closed_ms == now_ms);
    (void)entry_effects_cursor(last_payload(w, id), &meta);
    assert_int_equal(meta.len, 6);
    shards_free(w);
}

static void oldest_prepared_txn_holds_back_closed_time(void **state)
{
    struct shard_world *w = shards_new(3, 3);
    const uint32_t old = start_at_level_5(w);
    const int64_t first_ms = prepare(w, old, &first_txn, "SET a 1");
    const int64_t second_ms = prepare(w, old, &second_txn, "SET b 1");
    (void)state;

    shards_crash(w, old);
    const uint32_t id = shards_await_leader(w);
    assert_int_equal(write_key(w, id).closed_ms, first_ms);
    assert_int_equal(shard_watermark(w->replicas[id].shard, w->wall).promised_ms, first_ms);
    assert_int_equal(resolve(w, id, &first_txn, TXN_ABORT, 0).closed_ms, second_ms);

    const struct entry_time part = resolve(w, id, &second_txn, TXN_COMMIT, second_ms + 1);
    assert_int_equal(part.commit_ms, second_ms + 1);
    assert_int_equal(part.closed_ms, part.time_ms);
    assert_int_equal(shard_txn_time_ms(w->replicas[id].shard, &second_txn.id), second_ms + 1);
    shards_free(w);
}

static void commit_time_from_other_shard_does_not_change_time_field(void **state)
{
    struct shard_world *w = shards_new(1, 1);
    const uint32_t id = start_at_level_5(w);
    const int64_t commit_ms = commit_in_future(w, id), now_ms = w->wall.ms;
    const struct entry_time t = write_key(w, id);
    (void)state;

    assert_true(t.time_ms == now_ms && t.commit_ms == commit_ms && t.closed_ms == commit_ms);
    assert_int_equal(shard_watermark(w->replicas[id].shard, w->wall).time_ms, w->wall.ms);
    shards_free(w);
}

/* Seals the shard for all keys, or for the prefix of an ADOPT. Returns the closed time of an entry
 * after the seal, which must equal the promise. */
static int64_t closed_time_after_seal(struct bytes seal_value, const char *mutant)
{
    struct shard_world *w = shards_new(1, 1);
    const uint32_t id = start_at_level_5(w);
    struct shard *s = w->replicas[id].shard;
    struct buf effects = buf_new(&w->mem);
    struct shard_reply_condition condition;

    s->config.mutant = mutant;
    (void)prepare(w, id, &first_txn, "SET a 1");
    effect_encode(&effects, &(struct effect){.kind = EFFECT_PUT,
                                             .flags = EFFECT_SYSTEM | EFFECT_CREATED,
                                             .type = ITEM_STRING,
                                             .key = {(const uint8_t[]){SYSTEM_RESHARD}, 1},
                                             .value = seal_value});
    assert_int_equal(shard_propose_effects(s, buf_bytes(&effects), &condition), SHARD_ACCEPTED);
    const struct wall_time now = w->wall;
    const int64_t closed_ms = resolve(w, id, &first_txn, TXN_ABORT, 0).closed_ms;
    assert_int_equal(shard_watermark(s, now).promised_ms, closed_ms);
    buf_free(&effects);
    shards_free(w);
    return closed_ms;
}

static void shard_that_is_being_replaced_closes_no_time(void **state)
{
    const struct bytes all = BYTES_OF("\1\1\0\0\0\0\0\0\0");
    const struct bytes prefix = BYTES_OF("\1\1\0\0\0\0\0\0\0prefix");
    (void)state;

    assert_int_equal(closed_time_after_seal(all, NULL), 0);
    assert_int_not_equal(closed_time_after_seal(prefix, NULL), 0);
    assert_int_not_equal(closed_time_after_seal(all, "time_closes_past_seal"), 0);
}

static void clock_survives_restart_from_checkpoint(void **state)
{
    struct shard_world *w = shards_new(1, 1);
    const uint32_t id = start_at_level_5(w);
    const int64_t commit_ms = commit_in_future(w, id);
    (void)state;

    shard_request_checkpoint(w->replicas[id].shard);
    shards_run(w, 200);
    shards_crash(w, id);
    shards_start(w, id, false);
    assert_int_equal(shard_latest_write_ms(w->replicas[id].shard, w->wall), commit_ms);
    assert_int_equal(write_key(w, shards_await_leader(w)).commit_ms, commit_ms);
    shards_free(w);
}

static void snapshot_carries_clock(void **state)
{
    struct shard_world *w = shards_new(2, 1);
    const uint32_t id = start_at_level_5(w);
    const int64_t commit_ms = commit_in_future(w, id);
    (void)state;

    shard_request_checkpoint(w->replicas[id].shard);
    shards_run(w, 200);
    shards_change_config(w, id, 1, 2);
    shards_run(w, 2000);
    assert_int_equal(w->replicas[2].counts.snapshots_installed, 1);
    assert_int_equal(shard_latest_write_ms(w->replicas[2].shard, w->wall), commit_ms);
    shards_free(w);
}

static void time_that_is_not_agreed_does_not_move_clock(void **state)
{
    struct shard_world *w = shards_new(1, 1);
    const uint32_t id = start_at_level_5(w);
    const int64_t before_ms = write_key(w, id).commit_ms;
    bool is_agreed = false;
    (void)state;

    w->replicas[id].shard->config.is_time_agreed = &is_agreed;
    w->wall.ms += HOUR_MS;
    assert_int_equal(write_key(w, id).commit_ms, before_ms);
    assert_int_equal(shard_watermark(w->replicas[id].shard, w->wall).promised_ms, before_ms);

    w->wall.ms -= HOUR_MS;
    is_agreed = true;
    const int64_t now_ms = w->wall.ms;
    assert_int_equal(write_key(w, id).commit_ms, now_ms);
    shards_free(w);
}

static void mutant_follows_time_that_is_not_agreed(void **state)
{
    struct shard_world *w = shards_new(1, 1);
    const uint32_t id = start_at_level_5(w);
    const int64_t before_ms = write_key(w, id).commit_ms;
    const bool is_agreed = false;
    (void)state;

    w->replicas[id].shard->config.mutant = "time_without_majority";
    w->replicas[id].shard->config.is_time_agreed = &is_agreed;
    w->wall.ms += HOUR_MS;
    assert_true(write_key(w, id).commit_ms >= before_ms + HOUR_MS);
    shards_free(w);
}

static void txn_prepared_below_level_5_commits_at_time_of_decision(void **state)
{
    struct shard_world *w = shards_new(1, 1);
    const uint32_t id = shards_await_leader(w);
    const int64_t commit_ms = w->wall.ms + 1;
    (void)state;

    assert_int_equal(prepare(w, id, &first_txn, "SET a 1"), 0);
    assert_int_equal(resolve(w, id, &first_txn, TXN_COMMIT, commit_ms).commit_ms, commit_ms);
    assert_true(shard_has_commit_times(w->replicas[id].shard));
    shards_free(w);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(ordinary_entry_stores_one_time),
        cmocka_unit_test(oldest_prepared_txn_holds_back_closed_time),
        cmocka_unit_test(commit_time_from_other_shard_does_not_change_time_field),
        cmocka_unit_test(shard_that_is_being_replaced_closes_no_time),
        cmocka_unit_test(clock_survives_restart_from_checkpoint),
        cmocka_unit_test(snapshot_carries_clock),
        cmocka_unit_test(time_that_is_not_agreed_does_not_move_clock),
        cmocka_unit_test(mutant_follows_time_that_is_not_agreed),
        cmocka_unit_test(txn_prepared_below_level_5_commits_at_time_of_decision),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}

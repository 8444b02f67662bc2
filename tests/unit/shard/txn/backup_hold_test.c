/* SPDX-License-Identifier: Apache-2.0 */
/* Tests how a shard pauses cross-shard transactions for a backup
 * (shard/txn/backup_hold.c). The pause ensures that a backup of several shards contains
 * each transaction completely or not at all. */
#include "shard/txn/backup_hold.h"

#include "data/backup_format.h"
#include "mem_test_alloc.h"
#include "shard/shard_world.h"

enum { US = 7, THEM = 8 };

static const uint8_t groups[] = {1, 0, 0, 0, 2, 0, 0, 0};
static const struct txn one = {.id = {{7}, {77}, 1}, .groups = {groups, 8}};
static const struct txn two = {.id = {{7}, {77}, 2}, .groups = {groups, 8}};

static enum shard_refusal prepare(struct shards *w, uint32_t id, const struct txn *txn)
{
    const char *const lines[] = {"INCR n"};

    w->txn = txn;
    const enum shard_refusal refusal = shards_exec(w, id, lines, 1, NULL, 0);
    w->txn = NULL;
    shards_run(w, 100);
    return refusal;
}

static void commit(struct shards *w, uint32_t id, const struct txn *txn)
{
    struct shard_reply_condition condition;

    assert_int_equal(shard_txn_resolve(w->at[id].shard, &txn->id, TXN_COMMIT, &condition),
                     SHARD_ACCEPTED);
}

static void expect_copy(struct store_export *copy, const char *key, const char *value)
{
    struct mem mem = mem_for_test();
    struct buf bytes = buf_new(&mem);
    struct backup_reader reader = {0};
    struct backup_record record;
    size_t at = 0, used;
    bool found = false;

    assert_non_null(copy);
    while (store_export_read(copy, 1 << 20, &bytes))
        continue;
    while (at < bytes.len) {
        assert_int_equal(backup_read_record(&reader, (struct bytes){bytes.at + at, bytes.len - at},
                                            &record, &used),
                         BACKUP_OK);
        at += used;
        if (record.kind != BACKUP_KEY || !bytes_equal(record.key, bytes_of_str(key))) continue;
        assert_true(bytes_equal(record.value, bytes_of_str(value)));
        found = true;
    }
    assert_true(found);
    buf_free(&bytes);
    store_export_close(copy);
}

static void no_transaction_is_open_while_the_copy_is_fixed(void **state)
{
    struct shards *w = shards_new(3, 3);
    const uint32_t id = shards_lead(w);
    struct shard *shard = w->at[id].shard;
    (void)state;

    assert_int_equal(prepare(w, id, &one), SHARD_ACCEPTED);
    assert_true(shard_backup_hold(shard, US));
    assert_false(shard_backup_hold(shard, THEM));
    assert_int_equal(shard_backup_hold_state(shard, THEM), HOLD_NONE);
    assert_int_equal(shard_backup_hold_state(shard, US), HOLD_DRAINING);
    assert_int_equal(prepare(w, id, &two), SHARD_KEYS_LOCKED);
    shards_expect(w, id, "SET alone 1", "+OK\r\n");
    commit(w, id, &one);
    assert_int_equal(shard_backup_hold_state(shard, US), HOLD_DRAINED);

    /* Stall the checkpoint. New transactions must not have to wait for it. */
    w->at[id].jobs_held = true;
    shard_backup_set_index(shard, US);
    shards_run(w, 100);
    assert_int_equal(shard_backup_hold_state(shard, US), HOLD_FROZEN);
    assert_int_equal(prepare(w, id, &two), SHARD_ACCEPTED);
    commit(w, id, &two);
    shards_expect(w, id, "GET n", "$1\r\n2\r\n");
    w->at[id].jobs_held = false;
    shards_run(w, 200);
    assert_int_equal(shard_backup_hold_state(shard, US), HOLD_WRITTEN);
    expect_copy(shard_backup_take_export(shard, US), "n", "1");
    assert_true(shard_backup_hold(shard, THEM));
    shard_backup_release(shard, US);
    assert_int_equal(shard_backup_hold_state(shard, THEM), HOLD_DRAINED);
    shard_backup_release(shard, THEM);
    assert_false(shard_is_held_for_backup(shard));
    shards_free(w);
}

static void a_leader_that_is_deposed_holds_nothing(void **state)
{
    struct shards *w = shards_new(3, 3);
    const uint32_t old = shards_lead(w);
    struct shard *shard = w->at[old].shard;
    (void)state;

    assert_true(shard_backup_hold(shard, US));
    shards_isolate(w, old, true);
    shards_run(w, 5000);
    const uint32_t id = shards_lead(w);
    assert_int_not_equal(id, old);
    assert_int_equal(prepare(w, id, &one), SHARD_ACCEPTED);
    shards_isolate(w, old, false);
    shards_run(w, 1000);
    assert_int_equal(shard_backup_hold_state(shard, US), HOLD_NONE);
    assert_false(shard_backup_hold(shard, US));
    shards_free(w);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(no_transaction_is_open_while_the_copy_is_fixed),
        cmocka_unit_test(a_leader_that_is_deposed_holds_nothing),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}

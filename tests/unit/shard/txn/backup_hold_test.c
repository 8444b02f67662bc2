/* SPDX-License-Identifier: Apache-2.0 */
/* Tests how a shard pauses cross-shard transactions for a backup
 * (shard/replica/backup_hold.c). The pause ensures that a backup of several shards contains
 * each transaction completely or not at all. */
#include "shard/replica/backup_hold.h"

#include "data/backup_format.h"
#include "mem_test_alloc.h"
#include "shard/shard_world.h"

enum { OUR_BACKUP = 7, OTHER_BACKUP = 8 };

static const uint8_t groups[] = {1, 0, 0, 0, 2, 0, 0, 0};
static const struct txn first_txn = {.id = {{7}, {77}, 1}, .groups = {groups, 8}};
static const struct txn second_txn = {.id = {{7}, {77}, 2}, .groups = {groups, 8}};

static enum shard_refusal prepare_incr_txn(struct shard_world *w, uint32_t id,
                                           const struct txn *txn)
{
    const char *const lines[] = {"INCR n"};

    w->txn = txn;
    const enum shard_refusal refusal = shards_exec(w, id, lines, 1, NULL, 0);
    w->txn = NULL;
    shards_run(w, 100);
    return refusal;
}

static void commit(struct shard_world *w, uint32_t id, const struct txn *txn)
{
    struct shard_reply_condition condition;

    assert_int_equal(
        shard_txn_resolve(w->replicas[id].shard, &txn->id, TXN_COMMIT, 0, 0, &condition),
        SHARD_ACCEPTED);
}

static void expect_key_in_export(struct store_export *export, const char *key, const char *value)
{
    struct mem mem = mem_for_test();
    struct buf bytes = buf_new(&mem);
    struct backup_reader reader = {0};
    struct backup_record record;
    size_t at = 0, used;
    bool found = false;

    assert_non_null(export);
    while (store_export_read(export, 1 << 20, &bytes))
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
    store_export_close(export);
}

static void no_txn_is_prepared_while_backup_index_is_chosen(void **state)
{
    struct shard_world *w = shards_new(3, 3);
    const uint32_t id = shards_await_leader(w);
    struct shard *shard = w->replicas[id].shard;
    (void)state;

    assert_int_equal(prepare_incr_txn(w, id, &first_txn), SHARD_ACCEPTED);
    assert_true(shard_backup_hold(shard, OUR_BACKUP));
    assert_false(shard_backup_hold(shard, OTHER_BACKUP));
    assert_int_equal(shard_backup_hold_state(shard, OTHER_BACKUP), HOLD_NONE);
    assert_int_equal(shard_backup_hold_state(shard, OUR_BACKUP), HOLD_DRAINING);
    assert_int_equal(prepare_incr_txn(w, id, &second_txn), SHARD_KEYS_LOCKED);
    shards_expect(w, id, "SET alone 1", "+OK\r\n");
    commit(w, id, &first_txn);
    assert_int_equal(shard_backup_hold_state(shard, OUR_BACKUP), HOLD_DRAINED);

    /* Stall the checkpoint. New transactions must not have to wait for it. */
    w->replicas[id].jobs_stalled = true;
    shard_backup_set_index(shard, OUR_BACKUP);
    shards_run(w, 100);
    assert_int_equal(shard_backup_hold_state(shard, OUR_BACKUP), HOLD_FROZEN);
    assert_int_equal(prepare_incr_txn(w, id, &second_txn), SHARD_ACCEPTED);
    commit(w, id, &second_txn);
    shards_expect(w, id, "GET n", "$1\r\n2\r\n");
    w->replicas[id].jobs_stalled = false;
    shards_run(w, 200);
    assert_int_equal(shard_backup_hold_state(shard, OUR_BACKUP), HOLD_WRITTEN);
    expect_key_in_export(shard_backup_take_export(shard, OUR_BACKUP), "n", "1");
    assert_true(shard_backup_hold(shard, OTHER_BACKUP));
    shard_backup_release(shard, OUR_BACKUP);
    assert_int_equal(shard_backup_hold_state(shard, OTHER_BACKUP), HOLD_DRAINED);
    shard_backup_release(shard, OTHER_BACKUP);
    assert_false(shard_is_held_for_backup(shard));
    shards_free(w);
}

static void deposed_leader_releases_backup_hold(void **state)
{
    struct shard_world *w = shards_new(3, 3);
    const uint32_t old = shards_await_leader(w);
    struct shard *shard = w->replicas[old].shard;
    (void)state;

    assert_true(shard_backup_hold(shard, OUR_BACKUP));
    shards_isolate(w, old, true);
    shards_run(w, 5000);
    const uint32_t id = shards_await_leader(w);
    assert_int_not_equal(id, old);
    assert_int_equal(prepare_incr_txn(w, id, &first_txn), SHARD_ACCEPTED);
    shards_isolate(w, old, false);
    shards_run(w, 1000);
    assert_int_equal(shard_backup_hold_state(shard, OUR_BACKUP), HOLD_NONE);
    assert_false(shard_backup_hold(shard, OUR_BACKUP));
    shards_free(w);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(no_txn_is_prepared_while_backup_index_is_chosen),
        cmocka_unit_test(deposed_leader_releases_backup_hold),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}

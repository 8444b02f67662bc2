/* SPDX-License-Identifier: Apache-2.0 */
/* Tests that a store never takes a key in a lost range for a missing key. */
#include "store/lost_ranges.h"

#include "unit.h"

#include <errno.h>

#include "mem_test_alloc.h"
#include "store/corruption.h"
#include "store/disk/kv_memory.h"

#define GROUP ((struct group_id){1})
#define LOST_KEY BYTES_OF("lost")
#define INTACT_KEY BYTES_OF("kept")

static struct mem mem;
static struct kv kv;
static struct store *store;
static struct log_index last_index;

static void reopen(void)
{
    bool found;

    if (store != NULL) store_free(store);
    store = store_open(&(struct store_config){.group = GROUP, .kv = kv, .mem = &mem}, &found);
}

static void apply(struct effect e)
{
    last_index.v++;
    store_apply(store, last_index, &e);
}

static void put(struct bytes key, uint8_t flags)
{
    apply((struct effect){
        .kind = EFFECT_PUT, .type = ITEM_STRING, .flags = flags, .key = key, .value = key});
}

static void checkpoint(void)
{
    struct kv_job *job = store_checkpoint_job(
        store, &(struct store_base){.index = last_index, .term = {1}});

    store_job_done(store, job, kv_memory_run_job(kv.engine, job, 0));
}

struct loss_job {
    struct kv_job job;
    struct lost_range range;
    uint32_t times;
};

static int lose_record(struct kv_job *job, struct kv_txn *txn)
{
    const struct loss_job *loss = (struct loss_job *)(void *)job;
    const uint64_t position = key_position_of(LOST_KEY).v;
    struct engine_key key;
    int rc = 0;

    engine_key_for_item(&key, 1, position, LOST_KEY);
    if (loss->range.first == position) rc = job->ops->remove(txn, engine_key_bytes(&key));
    for (uint32_t i = 0; rc == 0 && i < loss->times; i++)
        rc = lost_ranges_add(job->ops, txn, 1, loss->range);
    return rc;
}

static void record_lost_range(struct lost_range range, uint32_t times)
{
    struct loss_job loss = {{.run = lose_record, .writes = true, .ops = kv.ops}, range, times};

    assert_int_equal(kv_memory_run_job(kv.engine, &loss.job, 0), 0);
    reopen();
}

static void lose_key(void)
{
    record_lost_range((struct lost_range){key_position_of(LOST_KEY).v, key_position_of(LOST_KEY).v},
                      1);
}

static int set_up(void **state)
{
    (void)state;
    mem = mem_for_test();
    kv = kv_memory_as_kv(kv_memory_new(&mem));
    store = NULL;
    reopen();
    put(LOST_KEY, EFFECT_CREATED);
    put(INTACT_KEY, EFFECT_CREATED);
    checkpoint();
    return 0;
}

static int tear_down(void **state)
{
    (void)state;
    store_free(store);
    kv_memory_free(kv.engine);
    assert_int_equal(mem.used, 0);
    return 0;
}

static bool key_iteration_fails(uint64_t from)
{
    const uint64_t before = store_read_failure_count(store);
    struct key_position position = {from};
    struct bytes key;
    struct item item;

    while (store_next_key(store, position, 0, &position, &key, &item))
        position.v++;
    return store_read_failure_count(store) != before;
}

static void only_reads_that_touch_lost_range_fail(void **state)
{
    (void)state;
    assert_false(lost_ranges_exist(kv));
    lose_key();
    assert_true(lost_ranges_exist(kv));
    assert_int_equal(store_corruption_status(store).count, 1);
    assert_false(store_is_key_readable(store, LOST_KEY));
    assert_true(store_is_key_readable(store, INTACT_KEY));
    assert_true(store_is_key_readable(store, BYTES_OF("absent")));
    assert_true(key_iteration_fails(0) && key_iteration_fails(key_position_of(LOST_KEY).v));
    assert_false(key_iteration_fails(key_position_of(LOST_KEY).v + 1));
}

static void replaced_key_is_readable_but_range_stays_lost(void **state)
{
    (void)state;
    lose_key();
    put(LOST_KEY, 0);
    assert_true(store_is_key_readable(store, LOST_KEY));
    checkpoint();
    reopen();
    assert_true(store_is_key_readable(store, LOST_KEY));
    assert_true(store_checkpoint_is_corrupt(store) && key_iteration_fails(0));
}

static void flush_clears_lost_ranges(void **state)
{
    (void)state;
    lose_key();
    apply((struct effect){.kind = EFFECT_FLUSH});
    assert_true(store_is_key_readable(store, LOST_KEY));
    assert_false(key_iteration_fails(0));
    checkpoint();
    assert_false(store_checkpoint_is_corrupt(store));
    struct kv_job *job = store_sweep_job(store);
    assert_non_null(job);
    store_job_done(store, job, kv_memory_run_job(kv.engine, job, 0));
    assert_false(lost_ranges_exist(kv));
}

static void empty_lost_range_needs_repair_but_fails_no_lookup(void **state)
{
    (void)state;
    record_lost_range(LOST_RANGE_EMPTY, 1);
    assert_true(store_checkpoint_is_corrupt(store));
    assert_true(store_is_key_readable(store, BYTES_OF("absent")));
    assert_false(key_iteration_fails(0));
}

static void too_many_lost_ranges_merge_and_halt_the_store(void **state)
{
    (void)state;
    record_lost_range((struct lost_range){5, 6}, LOST_RANGES_MAX);
    assert_int_equal(store_corruption_status(store).count, LOST_RANGES_MAX);
    assert_false(store_corruption_status(store).is_halted);
    record_lost_range((struct lost_range){5, 6}, 1);
    assert_int_equal(store_corruption_status(store).count, 1);
    assert_true(store_corruption_status(store).is_halted);
}

static void accepting_loss_deletes_missing_keys(void **state)
{
    (void)state;
    struct accept_loss_job j = accept_loss_job_new(kv, &mem, (struct group_id){2});

    lose_key();
    assert_int_equal(kv_memory_run_job(kv.engine, &j.job, 0), ENOENT);
    for (int i = 0; i < 2; i++) {
        j = accept_loss_job_new(kv, &mem, GROUP);
        assert_int_equal(kv_memory_run_job(kv.engine, &j.job, 0), 0);
        assert_int_equal(j.had_loss, i == 0);
    }
    reopen();
    assert_false(store_checkpoint_is_corrupt(store));
    assert_true(store_is_key_readable(store, LOST_KEY));
    assert_int_equal(store_key_count(store), 1);
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, set_up, tear_down)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(only_reads_that_touch_lost_range_fail),
        TEST(replaced_key_is_readable_but_range_stays_lost),
        TEST(flush_clears_lost_ranges),
        TEST(empty_lost_range_needs_repair_but_fails_no_lookup),
        TEST(too_many_lost_ranges_merge_and_halt_the_store),
        TEST(accepting_loss_deletes_missing_keys),
    };

    return cmocka_run_group_tests_name("lost_ranges", tests, NULL, NULL);
}

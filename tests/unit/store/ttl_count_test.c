/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the background count of the keys with a TTL while the keys change. store_verify()
 * checks the totals in the other store tests and in the simulator. */
#include "unit.h"

#include <stdio.h>

#include "mem_test_alloc.h"
#include "store/disk/kv_memory.h"
#include "store/store.h"

enum { KEYS = 9000, EXPIRY_MS = 1000000 };

struct ttl_fixture {
    struct mem mem;
    struct kv_memory *engine;
    struct store *store;
    struct log_index index;
};

static void open_store(struct ttl_fixture *r)
{
    const struct store_config config = {
        .group = {1}, .kv = kv_memory_as_kv(r->engine), .mem = &r->mem};
    bool found;

    r->store = store_open(&config, &found);
}

static void stage(struct ttl_fixture *r, uint32_t key, struct effect e)
{
    char name[16];

    snprintf(name, sizeof name, "k%u", key);
    if (e.kind != EFFECT_FLUSH) e.key = bytes_of_str(name);
    if (e.kind == EFFECT_PUT) e.type = ITEM_STRING;
    r->index.v++;
    store_stage(r->store, r->index, &e);
}

static void run(struct ttl_fixture *r, struct kv_job *job)
{
    assert_non_null(job);
    store_job_done(r->store, job, kv_memory_run_job(r->engine, job, 0));
}

static void checkpoint(struct ttl_fixture *r)
{
    store_commit(r->store, r->index);
    run(r, store_checkpoint_job(r->store, &(struct store_base){.index = r->index}));
}

/* Writes KEYS keys with a TTL to the storage engine, and opens the store again. */
static void ttl_fixture_open(struct ttl_fixture *r)
{
    *r = (struct ttl_fixture){.mem = mem_for_test()};
    r->engine = kv_memory_new(&r->mem);
    open_store(r);
    for (uint32_t key = 0; key < KEYS; key++)
        stage(r, key,
              (struct effect){
                  .kind = EFFECT_PUT, .flags = EFFECT_CREATED, .expires_at_ms = EXPIRY_MS});
    checkpoint(r);
    assert_int_equal(store_ttl_totals(r->store).keys, KEYS);
    store_free(r->store);
    open_store(r);
    assert_true(store_ttl_totals(r->store).keys < 100);
}

static void finish_ttl_count_and_close(struct ttl_fixture *r, uint64_t keys)
{
    for (struct kv_job *job; (job = store_count_ttls_job(r->store)) != NULL;)
        run(r, job);
    const struct store_ttl_totals ttls = store_ttl_totals(r->store);
    assert_int_equal(ttls.keys, keys);
    assert_int_equal((uint64_t)ttls.expiry_sum_ms, keys * EXPIRY_MS);
    store_verify(r->store);
    store_free(r->store);
    kv_memory_free(r->engine);
    assert_int_equal(r->mem.used, 0);
}

static void changes_during_ttl_count_are_counted_once(void **state)
{
    (void)state;
    struct ttl_fixture r;

    ttl_fixture_open(&r);
    run(&r, store_count_ttls_job(r.store));
    for (uint32_t key = 0; key < 100; key++) {
        stage(&r, key, (struct effect){.kind = EFFECT_PUT});
        stage(&r, 100 + key, (struct effect){.kind = EFFECT_DELETE});
        /* The commit skips the delete, and sees a new key that is still on disk. */
        stage(&r, 200 + key, (struct effect){.kind = EFFECT_DELETE});
        stage(&r, 200 + key, (struct effect){.kind = EFFECT_PUT, .flags = EFFECT_CREATED});
    }
    checkpoint(&r);
    finish_ttl_count_and_close(&r, KEYS - 300);
}

static void flush_discards_running_ttl_count(void **state)
{
    (void)state;
    struct ttl_fixture r;

    ttl_fixture_open(&r);
    struct kv_job *job = store_count_ttls_job(r.store);
    stage(&r, 0, (struct effect){.kind = EFFECT_FLUSH});
    stage(&r, 0,
          (struct effect){.kind = EFFECT_PUT, .flags = EFFECT_CREATED, .expires_at_ms = EXPIRY_MS});
    store_commit(r.store, r.index);
    run(&r, job);
    finish_ttl_count_and_close(&r, 1);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(changes_during_ttl_count_are_counted_once),
        cmocka_unit_test(flush_discards_running_ttl_count),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Tests which reads start a fetch (store/fetch.h), on an engine that caches only fetched keys. */
#include "store/fetch.h"

#include "unit.h"

#include "data/collection/collection.h"
#include "mem_test_alloc.h"
#include "store/corruption.h"
#include "store/disk/kv_memory.h"

enum { GROUP = 7, FIELDS = 200 };

#define STRING_KEY BYTES_OF("string")

static struct mem mem;
static struct kv_memory *engine;
static struct store_shared shared;
static struct store *store;
static struct log_index last_index;

static const struct effect put_string = {
    .kind = EFFECT_PUT, .type = ITEM_STRING, .key = {(const uint8_t *)"string", 6}};

static void open_store(void)
{
    bool found;

    store = store_open(
        &(struct store_config){
            .group = {GROUP}, .kv = kv_memory_as_kv(engine), .mem = &mem, .shared = &shared},
        &found);
}

static void apply(struct effect e, uint8_t flags)
{
    e.flags |= flags;
    last_index.v++;
    store_apply(store, last_index, &e);
}

static struct effect put_field(const uint8_t field[2])
{
    return (struct effect){.kind = EFFECT_PUT,
                           .type = ITEM_HASH,
                           .key = BYTES_OF("hash"),
                           .field = {field, 2},
                           .value = BYTES_OF("a value that helps to fill several pages")};
}

static int set_up(void **state)
{
    (void)state;
    mem = mem_for_test();
    engine = kv_memory_new(&mem);
    shared = (struct store_shared){.fetching = hmap_new(&mem), .new_fetches = buf_new(&mem)};
    open_store();
    apply(put_string, EFFECT_CREATED);
    for (uint32_t i = 0; i < FIELDS; i++)
        apply(put_field((const uint8_t[]){PART_FIELDS, (uint8_t)i}), i == 0 ? EFFECT_CREATED : 0);
    struct kv_job *job = store_checkpoint_job(
        store, &(struct store_base){.index = last_index, .term = {1}});
    store_job_done(store, job, kv_memory_run_job(engine, job, 0));
    store_free(store);
    open_store();
    kv_memory_set_miss_rate(engine, 1000, 1);
    return 0;
}

static int tear_down(void **state)
{
    (void)state;
    store_free(store);
    kv_memory_free(engine);
    store_shared_free(&shared);
    assert_int_equal(mem.used, 0);
    return 0;
}

/* Expects that `tag` is the only new fetch, and completes that fetch as the host would. */
static void expect_and_complete_fetch(uint64_t tag)
{
    struct cursor in = cursor_of(buf_bytes(&shared.new_fetches));
    struct bytes key = {0};
    uint64_t queued = 0;

    assert_true(get_u64(&in, &queued) && get_blob(&in, &key) && cursor_remaining(&in) == 0);
    assert_int_equal(queued, tag);
    assert_true(store_fetch_is_running(&shared, tag));
    kv_memory_fetch(engine, key);
    shared.new_fetches.len = 0;
    assert_int_equal(store_finish_fetch(&shared, tag).v, GROUP);
    assert_false(store_fetch_is_running(&shared, tag));
}

static void concurrent_reads_of_a_key_share_one_fetch(void **state)
{
    (void)state;
    const uint64_t tag = store_fetch_key(store, STRING_KEY);

    assert_true(store_has_keys_on_disk(store));
    assert_int_equal(store_fetch_key(store, STRING_KEY), tag);
    expect_and_complete_fetch(tag);
    assert_int_equal(store_fetch_key(store, STRING_KEY), 0);
    assert_int_equal(shared.n_fetches, 1);
}

static void key_in_memtable_needs_no_fetch(void **state)
{
    (void)state;
    apply(put_string, 0);
    assert_int_equal(store_fetch_key(store, STRING_KEY), 0);
    apply((struct effect){.kind = EFFECT_FLUSH}, 0);
    assert_int_equal(store_fetch_key(store, BYTES_OF("hash")), 0);
    assert_int_equal(shared.n_fetches, 0);
}

static void lookup_succeeds_before_fetch_completes(void **state)
{
    (void)state;
    struct item item;

    assert_false(store_recently_read_engine(store));
    assert_int_not_equal(store_fetch_key(store, STRING_KEY), 0);
    assert_true(store_find(store, STRING_KEY, &item));
    assert_true(store_recently_read_engine(store));
}

static void replacing_effect_needs_fetch_only_to_merge(void **state)
{
    (void)state;
    assert_int_equal(store_fetch_effect(store, &put_string, false), 0);
    expect_and_complete_fetch(store_fetch_effect(store, &put_string, true));
    assert_int_equal(store_fetch_effect(store, &put_string, true), 0);
}

static void element_write_fetches_key_and_then_pages(void **state)
{
    (void)state;
    const uint8_t field[] = {PART_FIELDS, FIELDS / 2};
    const struct effect e = put_field(field);
    uint32_t rounds = 0;

    for (uint64_t tag; (tag = store_fetch_effect(store, &e, false)) != 0; rounds++) {
        assert_true(rounds < FETCH_ROUNDS_MAX);
        expect_and_complete_fetch(tag);
    }
    assert_true(rounds >= 2);
    apply(e, 0);
    assert_int_equal(shared.n_fetches, rounds);
    assert_int_equal(store_read_failure_count(store), 0);
    assert_int_equal(store_corruption_status(store).count, 0);
}

static bool find_or_defer(bool *is_deferred)
{
    const struct kv_deferral outer = store_begin_deferral(store, true);
    struct item item;
    const bool found = store_find(store, STRING_KEY, &item);

    *is_deferred = store_end_deferral(store, outer);
    return found;
}

static void deferred_lookup_succeeds_even_if_the_cache_drops_the_record(void **state)
{
    (void)state;
    bool is_deferred = true;
    uint32_t attempts = 0;

    while (!find_or_defer(&is_deferred)) {
        assert_true(is_deferred && ++attempts < 4);
        if (store_awaited_fetch(store) != 0)
            (void)store_finish_fetch(&shared, store_awaited_fetch(store));
    }
    assert_int_equal(shared.n_fetches, 1);
    assert_int_equal(store_corruption_status(store).count, 0);
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, set_up, tear_down)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(concurrent_reads_of_a_key_share_one_fetch),
        TEST(key_in_memtable_needs_no_fetch),
        TEST(lookup_succeeds_before_fetch_completes),
        TEST(replacing_effect_needs_fetch_only_to_merge),
        TEST(element_write_fetches_key_and_then_pages),
        TEST(deferred_lookup_succeeds_even_if_the_cache_drops_the_record),
    };

    return cmocka_run_group_tests_name("fetch", tests, NULL, NULL);
}

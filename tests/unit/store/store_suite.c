/* SPDX-License-Identifier: Apache-2.0 */
/* Runs the store test suite (store_suite.h), and tests staging, checkpoints and expiry. */
#include "suite_fixture.h"

/* ---- tests ---- */

/* Stages the effects of one log entry, and sometimes discards them again. */
static void stage_entry(struct suite_fixture *w)
{
    const uint64_t index = last_model_index(w) + 1;

    for (uint64_t n = prng_range(&w->rng, 1, 6); n > 0; n--) {
        stage(w, random_op(w, index));
        /* The comparison searches for expired keys, which updates the store's expiry
         * state. */
        if (prng_chance(&w->rng, 20)) assert_store_matches_model(w);
        if (prng_chance(&w->rng, 20)) commit(w, prng_range(&w->rng, w->committed.index, index - 1));
    }
    if (prng_chance(&w->rng, 300)) discard_staged_ops_from(w, index);
}

/* Stages a delete for every expired key, as a leader does. */
static void stage_expiry_deletes(struct suite_fixture *w)
{
    struct bytes key;
    uint32_t left = 2 * KEYS, steps = UINT32_MAX;

    while (store_next_expired_key(w->store, (struct wall_time){w->now_ms}, &steps, &key)) {
        assert_true(left-- > 0);
        const uint32_t k = key_named(key);
        stage(w, (struct model_op){.index = last_model_index(w) + 1,
                                   .kind = EFFECT_DELETE,
                                   .key = k,
                                   .was_key = is_key(&w->newest.cells[k])});
    }
}

static void random_step(struct suite_fixture *w)
{
    struct prng *rng = &w->rng;
    const uint64_t roll = prng_below(rng, 100);

    if (roll < 45) {
        stage_entry(w);
    } else if (roll < 60) {
        commit(w, prng_range(rng, w->committed.index, last_model_index(w)));
    } else if (roll < 62) {
        discard_all_staged_ops(w);
    } else if (roll < 64) {
        discard_staged_ops_from(w,
                                prng_range(rng, w->committed.index + 1, last_model_index(w) + 1));
    } else if (roll < 82) {
        commit(w, UINT64_MAX);
        for (uint64_t n = prng_range(rng, 1, 6); n > 0; n--)
            apply(w, random_op(w, last_model_index(w) + 1));
    } else if (roll < 90) {
        w->now_ms += (int64_t)prng_below(rng, 30);
        stage_expiry_deletes(w);
    } else {
        assert_store_matches_model(w);
    }
}

static void run_random_checkpoint_job(struct suite_fixture *w)
{
    struct prng *rng = &w->rng;
    struct kv_job *job = begin_checkpoint(w);
    const uint64_t n_steps = prng_below(rng, 12);
    const uint64_t outcome = prng_below(rng, 10);

    assert_null(store_checkpoint_job(w->store, &(struct store_base){0}));
    for (uint64_t i = 0; i < n_steps; i++)
        random_step(w);
    store_renew_reader(w->store);
    assert_store_matches_model(w);
    if (outcome == 0) {
        fail_job(w, w->store, job);
        /* The checkpoint reaches the disk, but the job reports an error. */
    } else if (outcome == 1) {
        assert_int_equal(run_engine_job(w, job), 0);
        for (uint64_t i = 0; i < n_steps; i++)
            random_step(w);
        store_job_done(w->store, job, EIO);
        end_checkpoint(w);
        crash(w);
    } else {
        assert_int_equal(run_engine_job(w, job), 0);
        for (uint64_t i = 0; i < n_steps; i++)
            random_step(w);
        store_job_done(w->store, job, 0);
        end_checkpoint(w);
    }
}

static void store_matches_model_under_random_operations(void **state)
{
    (void)state;
    for (uint64_t seed = 1; seed <= unit_seeds(5); seed++) {
        struct suite_fixture *w = suite_fixture_new(suite, seed);
        for (int i = 0; i < suite->rounds; i++) {
            const uint64_t roll = prng_below(&w->rng, 100);

            if (roll < 6)
                run_random_checkpoint_job(w);
            else if (roll < 7)
                crash(w);
            else if (roll < 9)
                sweep(w, w->store);
            else if (roll < 11 && !w->has_frozen)
                fail_job(w, w->store, begin_checkpoint(w));
            else if (roll < 18 && w->has_frozen)
                thaw(w);
            else
                random_step(w);
        }
        assert_store_matches_model(w);
        if (w->has_frozen) checkpoint(w); /* Retry a failed checkpoint. */
        checkpoint(w);
        sweep(w, w->store);
        assert_engine_matches_model(w);
        assert_store_matches_model(w);
        suite_fixture_free(w);
    }
}

static void staged_changes_are_visible_and_can_be_discarded(void **state)
{
    (void)state;
    struct suite_fixture *w = suite_fixture_new(suite, 1);

    for (uint32_t k = 0; k < 40; k++)
        put(w, k, 10, 0);
    checkpoint(w);
    stage(w, (struct model_op){.index = 41, .kind = EFFECT_DELETE, .key = 1, .was_key = true});
    stage(w, (struct model_op){.index = 42, .kind = EFFECT_FLUSH});
    stage(w, (struct model_op){.index = 43, .kind = EFFECT_PUT, .key = 2, .seed = 9, .len = 5});
    assert_int_equal(store_key_count(w->store), 1);
    assert_store_matches_model(w);
    checkpoint(w); /* The checkpoint contains none of the staged changes. */
    discard_all_staged_ops(w);
    assert_int_equal(store_key_count(w->store), 40);
    assert_store_matches_model(w);
    crash(w);
    assert_store_matches_model(w);
    suite_fixture_free(w);
}

/* Staging and discarding an entry thousands of times must leave no data and use no extra
 * memory. */
static void discarded_staged_entries_use_no_memory(void **state)
{
    (void)state;
    struct suite_fixture *w = suite_fixture_new(suite, 14);
    struct buf large = buf_new(&w->mem);

    memset(buf_extend(&large, VALUE_LARGEST), 1, VALUE_LARGEST);
    struct block *block = block_from_buf(&large);
    for (uint32_t i = 0; i < 50; i++)
        stage(w, random_op(w, i / 5 + 1));
    const uint64_t bytes = store_memtable_bytes(w->store);
    for (int round = 0; round < 2000; round++) {
        for (uint32_t k = 0; k < 20; k++)
            stage(w, (struct model_op){.index = 11,
                                       .kind = EFFECT_PUT,
                                       .key = k,
                                       .len = 99,
                                       .was_key = is_key(&w->newest.cells[k])});
        const struct effect e = {
            .kind = EFFECT_PUT,
            .type = ITEM_STRING,
            .key = key_bytes(3),
            .value = buf_bytes(&block->bytes),
            .block = block,
        };
        store_stage(w->store, (struct log_index){11}, &e);
        assert_int_equal(block->refs, 2);
        discard_staged_ops_from(w, 11);
        assert_int_equal(block->refs, 1);
        assert_int_equal(store_memtable_bytes(w->store), bytes);
    }
    assert_store_matches_model(w);
    block_unref(block);
    suite_fixture_free(w);
}

static void flush_replaces_a_failed_checkpoint_but_keeps_its_system_items(void **state)
{
    (void)state;
    for (uint64_t seed = 1; seed <= unit_seeds(10); seed++) {
        struct suite_fixture *w = suite_fixture_new(suite, seed);

        for (uint32_t i = 0; i < 2 * KEYS; i++) {
            if (i == KEYS && seed % 2 == 0) checkpoint(w);
            apply(w, random_op(w, last_model_index(w) + 1));
        }
        fail_job(w, w->store, begin_checkpoint(w));
        assert_false(store_should_thaw(w->store));
        put(w, KEYS - 1, 50, 0);
        apply(w, (struct model_op){.index = last_model_index(w) + 1, .kind = EFFECT_FLUSH});
        put(w, 5, 50, 5000);
        put(w, KEYS - 2, 50, 0);
        assert_true(store_should_thaw(w->store));
        thaw(w);
        assert_store_matches_model(w);
        checkpoint(w);
        sweep(w, w->store);
        assert_engine_matches_model(w);
        crash(w);
        assert_store_matches_model(w);
        suite_fixture_free(w);
    }
}

static void delete_keys(struct suite_fixture *w, uint32_t from, uint32_t to)
{
    for (uint32_t k = from; k < to; k++)
        apply(w, (struct model_op){.index = last_model_index(w) + 1,
                                   .kind = EFFECT_DELETE,
                                   .key = k,
                                   .was_key = true});
}

static void fail_checkpoint(struct suite_fixture *w, uint32_t times)
{
    for (uint32_t i = 0; i < times; i++)
        fail_job(w, w->store, begin_checkpoint(w));
}

static void thaw_needs_a_full_disk_and_a_smaller_checkpoint(void **state)
{
    (void)state;
    struct suite_fixture *w = suite_fixture_new(suite, 1);

    for (uint32_t k = 0; k < 100; k++)
        put(w, k, 5000, 5000 + k);
    store_job_done(w->store, begin_checkpoint(w), EMFILE);
    delete_keys(w, 0, 50);
    assert_false(store_should_thaw(w->store));
    fail_checkpoint(w, 1);
    assert_true(store_should_thaw(w->store));
    thaw(w);

    /* A small saving waits for more failures. */
    fail_checkpoint(w, THAW_FAILURES_MIN - 1);
    delete_keys(w, 50, 52);
    assert_false(store_should_thaw(w->store));
    fail_checkpoint(w, 1);
    assert_true(store_should_thaw(w->store));
    thaw(w);

    fail_checkpoint(w, THAW_FAILURES_MIN);
    assert_false(store_should_thaw(w->store));
    delete_keys(w, 52, 90);
    put(w, 0, 500000, 0);
    assert_false(store_should_thaw(w->store));
    assert_store_matches_model(w);
    suite_fixture_free(w);
}

static void flush_keeps_system_items_and_old_records_are_swept(void **state)
{
    (void)state;
    struct suite_fixture *w = suite_fixture_new(suite, 1);

    for (uint32_t k = 0; k < USER_KEYS; k++)
        put(w, k, k % 20 == 0 ? 2 << 20 : 50, k % 3 == 0 ? 5000 + k : 0);
    for (uint32_t k = USER_KEYS; k < KEYS - 2; k++)
        put(w, k, k == USER_KEYS ? SYSTEM_VALUE_MAX : 50, 0);
    checkpoint(w);
    assert_null(store_sweep_job(w->store));
    put(w, KEYS - 2, 50, 0);
    apply(w, (struct model_op){.index = last_model_index(w) + 1, .kind = EFFECT_FLUSH});
    put(w, 5, 50, 0);
    put(w, KEYS - 1, 50, 0);
    assert_int_equal(store_key_count(w->store), 1); /* A flush does not remove system items. */
    assert_int_equal(store_system_item_count(w->store), KEYS - USER_KEYS);
    assert_store_matches_model(w);
    checkpoint(w);
    assert_store_matches_model(w);
    sweep(w, w->store);
    assert_engine_matches_model(w);
    assert_store_matches_model(w);
    crash(w);
    assert_null(store_sweep_job(w->store));
    assert_store_matches_model(w);
    suite_fixture_free(w);
}

static void expired_key_is_reported_until_deleted(void **state)
{
    (void)state;
    struct suite_fixture *w = suite_fixture_new(suite, 1);
    uint32_t steps = 100;
    struct bytes key, again;
    struct wall_time at;

    assert_false(store_next_expiry_time(w->store, &at));
    for (uint32_t k = 0; k < USER_KEYS; k++)
        put(w, k, 10, 2000 + k % 7);
    assert_true(store_next_expiry_time(w->store, &at));
    assert_int_equal(at.ms, 2000);
    assert_false(store_next_expired_key(w->store, (struct wall_time){1999}, &steps, &key));
    assert_true(store_next_expired_key(w->store, (struct wall_time){2000}, &steps, &key));
    assert_true(store_next_expired_key(w->store, (struct wall_time){2000}, &steps, &again));
    assert_true(bytes_equal(key, again));
    const uint64_t n_expired = store_count_expired(w->store, (struct wall_time){2002}, 1000);
    assert_in_range(n_expired, USER_KEYS / 7 * 3, USER_KEYS / 7 * 3 + 3);

    checkpoint(w);
    assert_int_equal(store_count_expired(w->store, (struct wall_time){1999}, 1000), 0);
    assert_int_equal(store_count_expired(w->store, (struct wall_time){2002}, 1000), n_expired);
    assert_int_equal(store_count_expired(w->store, (struct wall_time){2002}, 2), 2);
    w->now_ms = 2003;
    stage_expiry_deletes(w);
    assert_store_matches_model(w);
    /* Leadership is lost and the deletes are discarded, so the keys are reported as
     * expired again. */
    discard_all_staged_ops(w);
    assert_store_matches_model(w);
    stage_expiry_deletes(w);
    commit(w, UINT64_MAX);
    assert_store_matches_model(w);

    /* After discarding, store_next_expired_key() scans the already deleted keys again, but takes at
     * most `steps` steps. */
    w->now_ms = 2004;
    stage_expiry_deletes(w);
    discard_all_staged_ops(w);
    steps = 1;
    assert_false(store_next_expired_key(w->store, (struct wall_time){2004}, &steps, &key));
    assert_int_equal(steps, 0);
    assert_true(store_next_expiry_time(w->store, &at));
    assert_true(at.ms <= 2003);
    assert_store_matches_model(w);

    checkpoint(w);
    crash(w);
    w->now_ms = 2007;
    stage_expiry_deletes(w);
    commit(w, UINT64_MAX);
    assert_int_equal(store_key_count(w->store), 0);
    assert_false(store_next_expiry_time(w->store, &at));
    suite_fixture_free(w);
}

/* ---- checkpoints in parts ---- */

enum { PART_OPS = 300 };

static bool checkpoint_is_partial(const struct suite_fixture *w)
{
    struct term term;
    const struct log_index at = store_partial_checkpoint_index(w->store, &term);

    if (at.v != 0) {
        assert_int_equal(at.v, w->frozen.index);
        assert_null(store_snapshot_open(w->store));
        assert_null(store_digest_job(w->store, NULL, false));
    }
    return at.v != 0;
}

/* Writes one more part of a checkpoint, which sometimes fails. Returns false once the
 * checkpoint is complete. */
static bool write_part(struct suite_fixture *w)
{
    struct kv_job *job = begin_checkpoint(w);

    assert_true(store_checkpoint_needs_parts(w->store));
    if (prng_chance(&w->rng, 200)) {
        fail_job(w, w->store, job);
        return true;
    }
    do_job(w, w->store, job);
    store_renew_reader(w->store);
    const bool more = checkpoint_is_partial(w);
    if (!more) end_checkpoint(w);
    assert_store_matches_model(w);
    return more;
}

static void apply_random_ops_without_flush(struct suite_fixture *w, struct model_op *log,
                                           uint32_t n)
{
    for (uint32_t i = 0; i < n; i++) {
        do
            log[i] = random_op(w, last_model_index(w) + 1);
        while (log[i].kind == EFFECT_FLUSH);
        apply(w, log[i]);
    }
}

/* A partial checkpoint must not be visible, and replaying the log after a crash must give
 * the correct state. */
static void multi_part_checkpoint_survives_crash_after_any_part(void **state)
{
    (void)state;
    struct model_op *log = calloc(PART_OPS, sizeof *log);

    for (uint64_t seed = 1; seed <= unit_seeds(20); seed++) {
        struct suite_fixture *w = suite_fixture_new(suite, 100 + seed);
        apply_random_ops_without_flush(w, log, PART_OPS);
        checkpoint(w);
        store_free(w->store);
        w->part_keys = 7;
        open_store(w);

        apply_random_ops_without_flush(w, log, PART_OPS);
        uint64_t parts = prng_range(&w->rng, 1, 6);
        while (write_part(w) && --parts > 0)
            apply(w, random_op(w, last_model_index(w) + 1));
        if (checkpoint_is_partial(w) && seed % 2 == 0) {
            fail_checkpoint(w, 1);
            thaw(w);
            assert_store_matches_model(w);
            do_job(w, w->store, begin_checkpoint(w));
        } else if (checkpoint_is_partial(w)) {
            crash(w);
            for (uint32_t i = 0; i < PART_OPS; i++)
                apply(w, log[i]);
            assert_store_matches_model(w);
        }
        w->frozen = w->committed;
        while (write_part(w))
            continue;
        sweep(w, w->store);
        assert_engine_matches_model(w);
        suite_fixture_free(w);
    }
    free(log);
}

static void thaw_keeps_a_checkpoint_that_committed_despite_its_error(void **state)
{
    (void)state;
    struct suite_fixture *w = suite_fixture_new(suite, 1);

    put(w, 0, 50, 0);
    checkpoint(w);
    store_free(w->store);
    w->part_keys = 7;
    open_store(w);
    put(w, 1, 50, 0);
    struct kv_job *job = begin_checkpoint(w);
    assert_int_equal(run_engine_job(w, job), 0);
    store_job_done(w->store, job, ENOSPC);
    delete_keys(w, 1, 2);
    for (uint32_t k = 2; k < 50; k++)
        put(w, k, 50, 0);
    thaw(w);
    checkpoint(w);
    assert_false(checkpoint_is_partial(w));
    crash(w);
    assert_store_matches_model(w);
    assert_engine_matches_model(w);
    suite_fixture_free(w);
}

static void memtable_and_read_cache_release_memory(void **state)
{
    (void)state;
    struct suite_fixture *w = suite_fixture_new(suite, 11);

    const uint64_t empty = store_memtable_bytes(w->store);
    w->read_cache.bytes_max = 64 << 20;
    for (uint32_t i = 0, k = 0; i < 30000; k = (k + 1) % KEYS) {
        if (keys[k].len > 100) continue;
        /* Most versions differ in size from the previous version of their key. */
        put(w, k, 1000 + i / 100, 0);
        i++;
    }
    const uint64_t full = store_memtable_bytes(w->store);
    assert_true(full > KEYS / 2 * 1000);
    assert_true(full < KEYS * 1600);
    /* The memory of replaced versions has been reclaimed. */
    assert_true(w->mem.used < 2 * full);
    checkpoint(w);
    assert_true(store_memtable_bytes(w->store) <= empty);

    /* Checkpointed versions stay in the read cache, and are evicted in steps when its
     * limit falls. */
    assert_true(store_read_cache_bytes(w->store) > KEYS / 2 * 1000);
    w->read_cache.bytes_max = 0;
    while (store_read_cache_bytes(w->store) > 0) {
        store_trim_memory(w->store);
        assert_lookups_match_model(w->store, &w->committed);
    }
    for (int i = 0; i < 100; i++)
        store_commit(w->store, (struct log_index){UINT64_MAX});
    assert_true(w->mem.used < 64 << 10);
    suite_fixture_free(w);
}

/* Memory must not grow even though some staged entries are always waiting for their
 * commit. */
static void memory_stays_flat_with_continuously_staged_entries(void **state)
{
    (void)state;
    struct suite_fixture *w = suite_fixture_new(suite, 13);
    uint64_t used = 0;

    for (uint64_t i = 1; i <= 20000; i++) {
        stage(w, (struct model_op){.index = i,
                                   .kind = EFFECT_PUT,
                                   .key = (uint32_t)(i % 20),
                                   .len = 1000,
                                   .was_key = i > 20});
        if (i > 10) commit(w, i - 10);
        if (i == 1000) used = w->mem.used;
    }
    assert_true(w->mem.used <= used + (64 << 10));
    suite_fixture_free(w);
}

/* Overwriting a key must not change a version that a checkpoint is writing or has written
 * (invariant S9 of store_state.h). */
static void overwriting_key_does_not_grow_memtable(void **state)
{
    (void)state;
    struct suite_fixture *w = suite_fixture_new(suite, 12);

    for (uint32_t i = 0; i < 1000; i++)
        put(w, i % 20, 1000, 0);
    const uint64_t full = store_memtable_bytes(w->store);
    for (uint32_t i = 0; i < 1000; i++)
        put(w, i % 20, 1000, 0);
    assert_int_equal(store_memtable_bytes(w->store), full);

    struct kv_job *job = begin_checkpoint(w);
    for (uint32_t i = 0; i < 40; i++)
        put(w, i % 20, 1000, 0);
    assert_store_matches_model(w);
    do_job(w, w->store, job);
    end_checkpoint(w);
    assert_engine_matches_model(w);
    put(w, 0, 1000, 0);
    assert_store_matches_model(w);
    suite_fixture_free(w);
}

static int setup(void **state)
{
    (void)state;
    make_keys();
    return 0;
}

static int teardown(void **state)
{
    (void)state;
    free_keys();
    return 0;
}

int suite_run(const struct suite_engine *engine, const char *name)
{
    suite = engine;
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(engine_reader_sees_one_commit_until_renewed),
        cmocka_unit_test(store_matches_model_under_random_operations),
        cmocka_unit_test(staged_changes_are_visible_and_can_be_discarded),
        cmocka_unit_test(discarded_staged_entries_use_no_memory),
        cmocka_unit_test(flush_replaces_a_failed_checkpoint_but_keeps_its_system_items),
        cmocka_unit_test(thaw_needs_a_full_disk_and_a_smaller_checkpoint),
        cmocka_unit_test(thaw_keeps_a_checkpoint_that_committed_despite_its_error),
        cmocka_unit_test(flush_keeps_system_items_and_old_records_are_swept),
        cmocka_unit_test(expired_key_is_reported_until_deleted),
        cmocka_unit_test(installed_snapshot_equals_its_source),
        cmocka_unit_test(export_contains_each_checkpointed_key_exactly_once),
        cmocka_unit_test(equal_logs_produce_equal_digests),
        cmocka_unit_test(crash_during_snapshot_install_keeps_old_state),
        cmocka_unit_test(snapshot_install_can_be_aborted_midway),
        cmocka_unit_test(corrupt_snapshot_stream_is_refused),
        cmocka_unit_test(altered_snapshot_with_valid_checksums_does_not_crash),
        cmocka_unit_test(multi_part_checkpoint_survives_crash_after_any_part),
        cmocka_unit_test(memtable_and_read_cache_release_memory),
        cmocka_unit_test(memory_stays_flat_with_continuously_staged_entries),
        cmocka_unit_test(overwriting_key_does_not_grow_memtable),
    };
    return cmocka_run_group_tests_name(name, tests, setup, teardown);
}

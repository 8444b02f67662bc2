/* SPDX-License-Identifier: Apache-2.0 */
/* Runs the store test suite (store_suite.h) on the RocksDB engine, and tests what only this engine
 * has: two ways to commit, a cache, mirrors of control records, and the identity file. */
#include "host/engine/kv_rocksdb.h"

#include "unit.h"

#include <errno.h>
#include <stdio.h>
#include <sys/resource.h>
#include <unistd.h>

#include "base/prng.h"
#include "data/backup_format.h"
#include "host/engine/files.h"
#include "host/engine/rocksdb_state.h"
#include "mem_test_alloc.h"
#include "store/corruption.h"
#include "store/crdt_collections.h"
#include "store/disk/sample_records.h"
#include "store/readers/export.h"
#include "store/store_suite.h"

static struct kv_rocksdb *engine;
static struct kv kv;

static void open_engine(enum kv_rocksdb_mode mode)
{
    struct kv_rocksdb_error error;

    engine = kv_rocksdb_open(
        &(struct kv_rocksdb_config){
            .dir = "db", .mode = mode, .memory_bytes = 64 << 20, .identity_path = "IDENTITY"},
        &error);
    if (engine == NULL) fail_msg("%s", error.text);
    kv = kv_rocksdb_as_kv(engine);
}

static void reopen_engine(void)
{
    kv_rocksdb_close(engine);
    open_engine(ROCKSDB_SERVE);
}

static int set_up(void **state)
{
    (void)state;
    files_remove("db");
    files_remove("IDENTITY");
    open_engine(ROCKSDB_CREATE);
    return 0;
}

static int tear_down(void **state)
{
    (void)state;
    kv_rocksdb_close(engine);
    return 0;
}

/* ---- the store test suite ---- */

static void suite_open(struct suite_engine *e)
{
    (void)set_up(NULL);
    e->kv = kv;
    e->impl = engine;
}

static void suite_reopen(struct suite_engine *e)
{
    reopen_engine();
    e->kv = kv;
    e->impl = engine;
}

static void suite_close(struct suite_engine *e)
{
    kv_rocksdb_close(e->impl);
}

static int suite_run_job(struct suite_engine *e, struct kv_job *job)
{
    return kv_rocksdb_run_job(e->impl, job);
}

/* ---- commits ---- */

static int run_write_job(int (*function)(struct kv_job *job, struct kv_txn *txn))
{
    return kv_rocksdb_run_job(engine,
                              &(struct kv_job){.run = function, .writes = true, .ops = kv.ops});
}

static void write_rounds(uint32_t first, uint32_t end)
{
    sample_write(kv, kv_rocksdb_run_job, first, end);
}

static bool has_record(struct kv_reader *reader, const char *key)
{
    struct bytes value;

    return kv.ops->get(reader, bytes_of_str(key), &value);
}

static void expect_record(struct kv_reader *reader, const char *key, const char *expected)
{
    struct bytes value;

    assert_true(kv.ops->get(reader, bytes_of_str(key), &value));
    assert_true(bytes_equal(value, bytes_of_str(expected)));
}

static void put_record(const struct kv_job *job, struct kv_txn *txn, const char *key,
                       const char *value)
{
    assert_int_equal(job->ops->put(txn, bytes_of_str(key), bytes_of_str(value)), 0);
}

static int put_small(struct kv_job *job, struct kv_txn *txn)
{
    put_record(job, txn, "Da1", "one");
    put_record(job, txn, "Db1", "two");
    put_record(job, txn, "Db2", "three");
    put_record(job, txn, "Dc1", "");
    return 0;
}

/* Changes the records of put_small(), some twice and not in key order, among 3 MB of others. */
static int put_large(struct kv_job *job, struct kv_txn *txn)
{
    static uint8_t filler[3 << 20];
    struct prng prng = prng_seed(1);

    for (size_t i = 0; i < sizeof filler; i += sizeof(uint64_t))
        store_u64le(filler + i, prng_next(&prng));
    put_record(job, txn, "Db2", "replaced");
    put_record(job, txn, "Db1", "deleted");
    assert_int_equal(job->ops->remove(txn, BYTES_OF("Da1")), 0);
    put_record(job, txn, "Db2", "large");
    put_record(job, txn, "Da1", "again");
    assert_int_equal(job->ops->remove(txn, BYTES_OF("Db1")), 0);
    return job->ops->put(txn, BYTES_OF("P"), (struct bytes){filler, sizeof filler});
}

static void expect_small(struct kv_reader *reader)
{
    expect_record(reader, "Da1", "one");
    expect_record(reader, "Db1", "two");
    expect_record(reader, "Db2", "three");
    expect_record(reader, "Dc1", "");
}

static void expect_large(struct kv_reader *reader)
{
    expect_record(reader, "Da1", "again");
    assert_false(has_record(reader, "Db1"));
    expect_record(reader, "Db2", "large");
    assert_true(has_record(reader, "P"));
}

static void check_with_new_reader(void (*expect)(struct kv_reader *reader))
{
    struct kv_reader *reader = kv.ops->reader_open(engine);

    expect(reader);
    kv.ops->reader_close(engine, reader);
}

static void readers_are_isolated_from_both_kinds_of_commit(void **state)
{
    (void)state;
    struct kv_reader *empty = kv.ops->reader_open(engine);
    struct bytes key, value;

    assert_int_equal(run_write_job(put_small), 0);
    assert_int_equal(files_list("db/*.sst").n, 0);
    struct kv_reader *small = kv.ops->reader_open(engine);
    assert_int_equal(run_write_job(put_large), 0);
    assert_true(kv_rocksdb_stats(engine).file_bytes > 3 << 20);
    struct kv_reader *large = kv.ops->reader_open(engine);
    assert_int_equal(run_write_job(put_small), 0);

    assert_false(kv.ops->seek_in(empty, BYTES_OF(""), 0, &key, &value));
    expect_small(small);
    assert_false(has_record(small, "P"));
    expect_large(large);
    kv.ops->reader_renew(engine, large);
    expect_small(large);
    kv.ops->reader_close(engine, small);
    kv.ops->reader_close(engine, empty);
    kv.ops->reader_close(engine, large);
}

static void commits_keep_their_order_and_number_after_a_crash(void **state)
{
    (void)state;
    for (uint64_t commit = 1; commit <= 5; commit++) {
        assert_int_equal(run_write_job(commit % 2 == 0 ? put_large : put_small), 0);
        files_copy_open_database("db", "crashed", "db/MANIFEST-*");
        kv_rocksdb_close(engine);
        files_copy("crashed", "db");
        assert_int_equal(identity_file_read("IDENTITY").commit, commit);
        open_engine(ROCKSDB_SERVE);
        assert_int_equal(kv_rocksdb_last_commit(engine), commit);
        check_with_new_reader(commit % 2 == 0 ? expect_large : expect_small);
    }
}

static uint8_t borrowed[3 << 20];
static size_t borrowed_len;

static void expect_borrowed(struct kv_reader *reader)
{
    struct bytes value;

    for (size_t i = 0; i < 2; i++) {
        assert_true(kv.ops->get(reader, i == 0 ? BYTES_OF("Da") : BYTES_OF("Db"), &value));
        assert_true(bytes_equal(value, (struct bytes){borrowed + i, borrowed_len}));
    }
}

static int put_borrowed(struct kv_job *job, struct kv_txn *txn)
{
    const struct bytes a = {borrowed, borrowed_len}, b = {borrowed + 1, borrowed_len};
    struct bytes value;

    assert_int_equal(job->ops->put_borrowed(txn, BYTES_OF("Db"), a), 0);
    assert_int_equal(job->ops->put_borrowed(txn, BYTES_OF("Db"), b), 0);
    assert_int_equal(job->ops->put_borrowed(txn, BYTES_OF("Da"), a), 0);
    assert_true(job->ops->txn_get(txn, BYTES_OF("Db"), &value) && bytes_equal(value, b));
    return 0;
}

static void borrowed_values_are_stored_by_both_kinds_of_commit(void **state)
{
    (void)state;
    static const size_t lengths[] = {0, 10, 1000, sizeof borrowed - 1};
    struct prng prng = prng_seed(3);

    kv.ops->enable_checksums(engine);
    for (size_t i = 0; i < sizeof borrowed; i++)
        borrowed[i] = (uint8_t)prng_next(&prng);
    for (size_t i = 0; i < sizeof lengths / sizeof lengths[0]; i++) {
        borrowed_len = lengths[i];
        assert_int_equal(run_write_job(put_borrowed), 0);
        check_with_new_reader(expect_borrowed);
    }
}

static int put_large_and_fail(struct kv_job *job, struct kv_txn *txn)
{
    assert_int_equal(put_large(job, txn), 0);
    assert_int_equal(job->ops->remove_prefix(txn, BYTES_OF("Dc")), 0);
    return ECANCELED;
}

static void a_failed_job_changes_nothing(void **state)
{
    (void)state;
    assert_int_equal(run_write_job(put_small), 0);
    assert_int_equal(run_write_job(put_large_and_fail), ECANCELED);
    check_with_new_reader(expect_small);
    reopen_engine();
    check_with_new_reader(expect_small);
    assert_int_equal(kv_rocksdb_last_commit(engine), 1);
}

static void a_failed_write_reports_its_cause_and_can_be_repeated(void **state)
{
    (void)state;
    struct rlimit before;

    assert_int_equal(run_write_job(put_small), 0);
    assert_int_equal(getrlimit(RLIMIT_FSIZE, &before), 0);
    assert_int_equal(setrlimit(RLIMIT_FSIZE, &(struct rlimit){1 << 20, before.rlim_max}), 0);
    const int error = run_write_job(put_large);
    assert_int_equal(setrlimit(RLIMIT_FSIZE, &before), 0);
    assert_int_equal(error, EFBIG);
    check_with_new_reader(expect_small);
    assert_int_equal(run_write_job(put_large), 0);
    check_with_new_reader(expect_large);
}

static int remove_prefix(struct kv_job *job, struct kv_txn *txn)
{
    return job->ops->remove_prefix(txn, BYTES_OF("Db"));
}

static void expect_no_prefix(struct kv_reader *reader)
{
    struct bytes key, value;

    assert_false(has_record(reader, "Db1") || has_record(reader, "Db2"));
    assert_true(kv.ops->seek_in(reader, BYTES_OF("D"), 0, &key, &value));
    assert_true(bytes_equal(key, BYTES_OF("Da1")));
    assert_true(kv.ops->seek_in(reader, BYTES_OF("Dc"), 0, &key, &value));
    assert_true(bytes_equal(key, BYTES_OF("Dc1")));
    assert_false(kv.ops->next(reader, &key, &value));
}

static void remove_prefix_leaves_neighbours_and_older_readers(void **state)
{
    (void)state;
    assert_int_equal(run_write_job(put_small), 0);
    reopen_engine();
    struct kv_reader *older = kv.ops->reader_open(engine);
    assert_int_equal(run_write_job(remove_prefix), 0);
    expect_small(older);
    kv.ops->reader_close(engine, older);
    check_with_new_reader(expect_no_prefix);
    reopen_engine();
    check_with_new_reader(expect_no_prefix);
}

/* ---- readers ---- */

static void a_seek_finds_the_same_key_from_any_cursor_position(void **state)
{
    (void)state;
    static const struct {
        const char *from, *found;
        uint32_t prefix_len;
    } seeks[] = {{"D", "Da1", 0},   {"Da1", "Da1", 0}, {"Da2", "Db1", 0}, {"Db2", "Db2", 0},
                 {"Db3", "Dc1", 1}, {"Db3", NULL, 2},  {"Db", "Db1", 2},  {"Db11", "Db2", 2},
                 {"Dc1", "Dc1", 0}, {"Dc2", NULL, 0}};
    const size_t n = sizeof seeks / sizeof seeks[0];
    struct bytes key, value;

    assert_int_equal(run_write_job(put_small), 0);
    struct kv_reader *reader = kv.ops->reader_open(engine);
    for (size_t step = 0; step < 2 * n * n; step++) {
        const size_t i = step % 2 == 0 ? step / 2 / n : step / 2 % n;
        const bool found = kv.ops->seek_in(reader, bytes_of_str(seeks[i].from), seeks[i].prefix_len,
                                           &key, &value);
        assert_int_equal(found, seeks[i].found != NULL);
        if (seeks[i].found != NULL) assert_true(bytes_equal(key, bytes_of_str(seeks[i].found)));
    }
    kv.ops->reader_close(engine, reader);
}

enum { NUMBERED_RECORDS = 60000 };

/* The numbers differ in the last of 16 bytes, like the expiry index for a single expiry time. */
static struct bytes numbered_key(uint8_t key[18], uint64_t number)
{
    const struct bytes prefix = BYTES_OF("Tx12345678");

    memcpy(key, prefix.at, prefix.len);
    store_u64be(key + 10, number * 3);
    return (struct bytes){key, 18};
}

static bool is_number_kept(uint64_t number)
{
    return number == 20000 || (number >= 40000 && number < 50000 && number % 300 == 0);
}

static int put_numbered(struct kv_job *job, struct kv_txn *txn)
{
    uint8_t key[18];

    for (uint64_t i = 0; i < NUMBERED_RECORDS; i++)
        assert_int_equal(job->ops->put(txn, numbered_key(key, i), BYTES_OF("v")), 0);
    return 0;
}

static int remove_most_numbered(struct kv_job *job, struct kv_txn *txn)
{
    uint8_t key[18];

    for (uint64_t i = 0; i < NUMBERED_RECORDS; i++)
        if (!is_number_kept(i)) assert_int_equal(job->ops->remove(txn, numbered_key(key, i)), 0);
    return 0;
}

/* Reads all numbered records with next(), or with a new seek for each step. */
static void read_numbered_with_gaps(bool seeks_again)
{
    enum { SKIPS_PER_MOVE_MAX = 12000 };
    struct kv_reader *reader = kv.ops->reader_open(engine);
    rocksdb_perfcontext_t *counters = rocksdb_perfcontext_create();
    struct engine_key from = {2, "Tx"};
    struct bytes key, value;
    uint64_t expected = 0, n_moves = 0;
    int64_t steps = 0;
    uint8_t name[18];

    for (bool more = true; more; n_moves++) {
        rocksdb_perfcontext_reset(counters);
        more = seeks_again || n_moves == 0 ? kv.ops->seek_with_gaps(reader, engine_key_bytes(&from),
                                                                    2, &steps, &key, &value)
                                           : kv.ops->next(reader, &key, &value);
        assert_in_range(rocksdb_perfcontext_metric(counters, rocksdb_internal_delete_skipped_count),
                        0, SKIPS_PER_MOVE_MAX);
        while (expected < NUMBERED_RECORDS && !is_number_kept(expected))
            expected++;
        if (more) engine_key_set(&from, key);
        if (!more || kv_is_at_gap(kv.ops, reader)) continue;
        assert_true(bytes_equal(key, numbered_key(name, expected++)));
        from.at[from.len++] = 0;
    }
    assert_int_equal(expected, NUMBERED_RECORDS);
    assert_in_range(-steps, NUMBERED_RECORDS / 4, 4 * NUMBERED_RECORDS);
    rocksdb_perfcontext_destroy(counters);
    kv.ops->reader_close(engine, reader);
}

static void a_cursor_with_gaps_passes_deleted_records_in_steps(void **state)
{
    (void)state;
    assert_int_equal(run_write_job(put_numbered), 0);
    /* This reader keeps a compaction from removing the deleted records. */
    struct kv_reader *older = kv.ops->reader_open(engine);
    assert_int_equal(run_write_job(remove_most_numbered), 0);
    read_numbered_with_gaps(false);
    read_numbered_with_gaps(true);
    kv.ops->reader_close(engine, older);
}

enum { KEPT_EVERY = 30000 };

static void apply_and_checkpoint(struct store *s, struct log_index index, enum effect_kind kind)
{
    uint8_t key[18];

    for (uint64_t i = 0; i < NUMBERED_RECORDS; i++)
        if (kind == EFFECT_PUT || i % KEPT_EVERY != 0)
            store_apply(s, index,
                        &(struct effect){.kind = kind,
                                         .flags = kind == EFFECT_PUT ? EFFECT_CREATED : 0,
                                         .type = ITEM_STRING,
                                         .key = numbered_key(key, i)});
    struct kv_job *job = store_checkpoint_job(s, &(struct store_base){index, {1}, BYTES_OF("")});
    assert_int_equal(kv_rocksdb_run_job(engine, job), 0);
    store_job_done(s, job, 0);
}

/* Checks that few deleted records were passed since the previous call. */
static void assert_few_skips(rocksdb_perfcontext_t *counters)
{
    assert_in_range(rocksdb_perfcontext_metric(counters, rocksdb_internal_delete_skipped_count), 0,
                    NUMBERED_RECORDS / 4);
    rocksdb_perfcontext_reset(counters);
}

static void transfers_pass_deleted_records_in_steps(void **state)
{
    const uint64_t n_kept = (NUMBERED_RECORDS + KEPT_EVERY - 1) / KEPT_EVERY;
    rocksdb_perfcontext_t *counters = rocksdb_perfcontext_create();
    struct mem mem = mem_for_test();
    struct store_read_cache cache = {0};
    const struct store_config config = {.group = {1}, .kv = kv, .mem = &mem, .read_cache = &cache};
    struct buf out = buf_new(&mem);
    struct stored_cell cell;
    struct bytes record;
    uint64_t n = 0, position;
    bool found;

    (void)state;
    struct store *s = store_open(&config, &found);
    apply_and_checkpoint(s, (struct log_index){1}, EFFECT_PUT);
    struct kv_reader *older = kv.ops->reader_open(engine);
    apply_and_checkpoint(s, (struct log_index){2}, EFFECT_DELETE);
    store_free(s);
    s = store_open(&config, &found);
    rocksdb_perfcontext_reset(counters);

    struct store_snapshot *snap = store_snapshot_open(s);
    for (; store_snapshot_next(snap, &position, &record); assert_few_skips(counters))
        n += record.len > 0;
    assert_false(store_snapshot_failed(snap));
    assert_int_equal(n, 1 + n_kept + 1); /* With the header and the end. */
    store_snapshot_close(snap);

    struct store_export *x = store_export_open(&mem, kv, config.group);
    while (store_export_read(x, 4 * BACKUP_RECORD_MAX, &out))
        assert_few_skips(counters);
    assert_false(store_export_failed(x, &record)); /* The export checks the number of keys. */
    store_export_close(x);

    struct cell_iter cells = {0};
    for (n = 0; (found = store_next_cell(s, &cells, &out, &cell)) || cells.is_paused; n += found)
        assert_few_skips(counters);
    assert_int_equal(n, n_kept);
    buf_free(&out);
    store_free(s);
    kv.ops->reader_close(engine, older);
    rocksdb_perfcontext_destroy(counters);
}

static void release_keeps_named_records_and_cursor(void **state)
{
    (void)state;
    struct bytes key, first, second, again;

    assert_int_equal(run_write_job(put_small), 0);
    struct kv_reader *reader = kv.ops->reader_open(engine);
    assert_true(kv.ops->seek_in(reader, BYTES_OF("D"), 0, &key, &first));
    assert_true(kv.ops->next(reader, &key, &second));
    assert_int_equal(run_write_job(put_large), 0);
    assert_true(bytes_equal(second, BYTES_OF("two")));
    kv.ops->release(reader, &(const void *){first.at}, 1);
    assert_true(kv.ops->next(reader, &key, &second));
    assert_true(bytes_equal(second, BYTES_OF("three")));
    assert_true(kv.ops->get_transient(reader, BYTES_OF("Db1"), &again));
    assert_true(kv.ops->get(reader, BYTES_OF("Da1"), &again));
    assert_ptr_equal(again.at, first.at);
    assert_true(bytes_equal(first, BYTES_OF("one")));
    kv.ops->reader_close(engine, reader);
}

static int remove_first_key(struct kv_job *job, struct kv_txn *txn)
{
    return job->ops->remove(txn, BYTES_OF("Da1"));
}

static void a_fetch_brings_a_record_into_the_cache(void **state)
{
    (void)state;
    kv.ops->enable_checksums(engine);
    write_rounds(0, SAMPLE_ROUNDS);
    reopen_engine();
    struct kv_reader *reader = kv.ops->reader_open(engine);
    const struct engine_key cold = sample_key(1000);
    assert_false(kv.ops->is_cached(reader, engine_key_bytes(&cold)));
    for (uint32_t n = 0; n < SAMPLE_RECORDS; n++) {
        const struct engine_key key = sample_key(n);
        kv_rocksdb_fetch(engine, engine_key_bytes(&key), KV_FETCH_RECORD);
        assert_true(kv.ops->is_cached(reader, engine_key_bytes(&key)));
    }
    kv.ops->reader_close(engine, reader);
}

/* Runs every other fetch immediately, and makes the reader read the disk itself for the rest. */
static bool fetch_sometimes(struct kv_fetcher *f, struct bytes key, enum kv_fetch_kind kind)
{
    if (f->tag++ % 2 == 1) return false;
    kv_rocksdb_fetch(engine, key, kind);
    return true;
}

/* An iterator returns the records of the obsolete generation until they are compacted. */
static bool is_in_used_generation(struct bytes key)
{
    return load_u32be(key.at + 1) != SAMPLE_OBSOLETE_GEN;
}

static void a_scan_that_misses_the_cache_returns_every_record(void **state)
{
    (void)state;
    struct kv_fetcher fetcher = {.start = fetch_sometimes};
    struct kv_deferral deferral = {.is_allowed = true, .fetcher = &fetcher};
    struct engine_key from = {0};
    struct bytes key, value;
    uint32_t n = 0, n_deferred = 0;

    kv.ops->enable_checksums(engine);
    write_rounds(0, SAMPLE_ROUNDS);
    reopen_engine();
    struct kv_reader *reader = kv.ops->reader_open(engine), *blocking = kv.ops->reader_open(engine);
    kv.ops->set_deferral(reader, &deferral);
    engine_key_set(&from, BYTES_OF("D"));
    for (; kv.ops->seek_in(reader, engine_key_bytes(&from), 1, &key, &value);
         deferral.has_deferred = false) {
        n_deferred += deferral.has_deferred;
        if (deferral.has_deferred) continue;
        assert_false(kv_is_corrupt(value));
        engine_key_set(&from, key);
        from.at[from.len++] = 0;
        n += is_in_used_generation(key);
    }
    for (bool more = kv.ops->seek_in(blocking, BYTES_OF("D"), 1, &key, &value); more;
         more = kv.ops->next(blocking, &key, &value))
        n -= is_in_used_generation(key);
    assert_int_equal(n, 0);
    assert_true(n_deferred > 0 && fetcher.tag > n_deferred);
    kv.ops->reader_close(engine, reader);
    kv.ops->reader_close(engine, blocking);
}

static void a_fetch_does_not_change_what_another_snapshot_sees(void **state)
{
    (void)state;
    assert_int_equal(run_write_job(put_small), 0);
    struct kv_reader *old = kv.ops->reader_open(engine);
    kv_rocksdb_fetch(engine, BYTES_OF("Da1"), KV_FETCH_RECORD);
    assert_int_equal(run_write_job(remove_first_key), 0);
    struct kv_reader *reader = kv.ops->reader_open(engine);
    (void)kv.ops->is_cached(reader, BYTES_OF("Da1"));
    assert_false(has_record(reader, "Da1"));
    kv_rocksdb_fetch(engine, BYTES_OF("Da1"), KV_FETCH_RECORD);
    (void)kv.ops->is_cached(old, BYTES_OF("Da1"));
    expect_record(old, "Da1", "one");
    kv.ops->reader_close(engine, reader);
    kv.ops->reader_close(engine, old);
}

/* get() uses the result of is_cached(), so an uncached newer block must not expose an older one. */
static void is_cached_does_not_change_get_result(void **state)
{
    (void)state;
    for (uint32_t round = 0; round < SAMPLE_ROUNDS; round++) {
        write_rounds(round, round + 1);
        reopen_engine();
    }
    struct kv_reader *cache_checking = kv.ops->reader_open(engine),
                     *plain = kv.ops->reader_open(engine);
    for (uint32_t i = 0; i < SAMPLE_RECORDS; i++) {
        const struct engine_key key = sample_key(i * 997 % SAMPLE_RECORDS);
        struct bytes value = {0}, expected = {0};
        (void)kv.ops->is_cached(cache_checking, engine_key_bytes(&key));
        const bool found = kv.ops->get(cache_checking, engine_key_bytes(&key), &value);
        assert_int_equal(found, kv.ops->get(plain, engine_key_bytes(&key), &expected));
        assert_true(!found || bytes_equal(value, expected));
    }
    kv.ops->reader_close(engine, cache_checking);
    kv.ops->reader_close(engine, plain);
    sample_expect_intact(kv, SAMPLE_ROUNDS);
}

/* ---- corrupt files ---- */

/* Surrounds a control record with data that fills blocks of its own and does not compress. */
static int put_control_record(struct kv_job *job, struct kv_txn *txn)
{
    uint8_t filler[8192];
    struct prng prng = prng_seed(2);
    int rc = 0;

    for (size_t i = 0; i < sizeof filler; i++)
        filler[i] = (uint8_t)prng_next(&prng);
    put_record(job, txn, "R1", "first");
    put_record(job, txn, "R2", "second");
    for (const char *kind = "DPT"; rc == 0 && *kind != 0; kind++)
        rc = job->ops->put(txn, (struct bytes){(const uint8_t *)kind, 1},
                           (struct bytes){filler, sizeof filler});
    return rc;
}

static void expect_control_records(struct kv_reader *reader)
{
    struct bytes key, value;

    assert_true(kv.ops->seek_in(reader, BYTES_OF("R"), 1, &key, &value));
    assert_true(bytes_equal(key, BYTES_OF("R1")) && bytes_equal(value, BYTES_OF("first")));
    assert_true(kv.ops->next(reader, &key, &value));
    assert_true(bytes_equal(key, BYTES_OF("R2")) && bytes_equal(value, BYTES_OF("second")));
    assert_false(kv.ops->next(reader, &key, &value));
    kv.ops->release(reader, NULL, 0);
    expect_record(reader, "R2", "second");
}

static void a_mirror_replaces_a_corrupt_control_record(void **state)
{
    (void)state;
    struct bytes key, value;

    assert_int_equal(run_write_job(put_control_record), 0);
    kv_rocksdb_close(engine);
    const struct file table = files_list("db/*.sst").at[0];
    /* The first occurrence is the mirror. The original is in the third block, with the key "T". */
    const size_t mirror = files_find_bytes(table.path, "second", strlen("second"));
    files_change_bytes(table.path, 5 * 4096, 1, UINT8_MAX, 1);
    open_engine(ROCKSDB_SERVE);
    check_with_new_reader(expect_control_records);
    assert_true(kv.ops->status(engine).has_corrupt_file);
    assert_true(identity_file_read("IDENTITY").has_corrupt_file);
    assert_int_equal(run_write_job(put_small), EILSEQ);

    kv_rocksdb_close(engine);
    files_change_bytes(table.path, mirror, 1, UINT8_MAX, 1);
    open_engine(ROCKSDB_INSPECT);
    struct kv_reader *reader = kv.ops->reader_open(engine);
    assert_true(kv.ops->get(reader, BYTES_OF("R2"), &value) && kv_is_corrupt(value));
    assert_true(kv.ops->seek_in(reader, BYTES_OF("R"), 1, &key, &value));
    assert_int_equal(kv.ops->last_check(reader), KV_KEY_LOST);
    kv.ops->reader_close(engine, reader);
}

static int read_and_put(struct kv_job *job, struct kv_txn *txn)
{
    struct bytes value;

    (void)job->ops->txn_get(txn, BYTES_OF("P"), &value);
    return put_small(job, txn);
}

static void a_job_that_reads_a_corrupt_block_does_not_commit(void **state)
{
    (void)state;
    assert_int_equal(run_write_job(put_large), 0);
    kv_rocksdb_close(engine);
    files_change_bytes(files_list("db/*.sst").at[0].path, 1 << 20, 1, UINT8_MAX, 1);
    open_engine(ROCKSDB_SERVE);
    assert_int_equal(run_write_job(read_and_put), EILSEQ);
    reopen_engine();
    assert_int_equal(kv_rocksdb_last_commit(engine), 1);
}

static void only_some_modes_create_a_database(void **state)
{
    (void)state;
    struct kv_rocksdb_error error;

    assert_null(kv_rocksdb_open(&(struct kv_rocksdb_config){.dir = "absent"}, &error));
    assert_non_null(strstr(error.text, "absent"));
    assert_null(kv_rocksdb_open(
        &(struct kv_rocksdb_config){.dir = "absent", .mode = ROCKSDB_INSPECT}, &error));
    assert_int_equal(error.code, EILSEQ);
}

static void only_evidence_of_lost_data_counts_as_corruption(void **state)
{
    (void)state;
    static const struct {
        int error;
        const char *text;
    } cases[] = {
        {EILSEQ, "Corruption: block checksum mismatch: stored = 1, computed = 2, type = 4 in "
                 "Permission denied/000007.sst offset 0 size 4000"},
        {EILSEQ, "IO error: No such file or directory: While open a file for random read: "
                 "db/000007.sst: No such file or directory"},
        {EILSEQ, "Invalid argument: db/CURRENT: does not exist (create_if_missing is false)"},
        {EILSEQ, "IO error: While pread offset 18446744073709551000 len 5: db/000007.sst: "
                 "Invalid argument"},
        /* The file is readable when the read is repeated. */
        {EAGAIN, "IO error: While pread offset 0 len 5: db/CURRENT: Input/output error"},
        {EAGAIN, "Corruption: IO error: While reading file sequentially: db/CURRENT: "
                 "Input/output error in file db/MANIFEST-000005"},
        {EAGAIN, "Corruption: Can't access /000007.sst: IO error: while stat a file for size: "
                 "db/CURRENT: Input/output error\n"},
        {EAGAIN, "Result incomplete: Write stall"},
        {EMFILE, "Invalid argument: Found options incompatible with filesystem: IO error: While "
                 "open a file for random read: db/CURRENT: Too many open files"},
        {ENFILE, "Corruption: IO error: While open a file for random read: db/000007.sst: "
                 "Too many open files in system in file db/MANIFEST-000005"},
        {ETIMEDOUT, "Corruption: IO error: While pread offset 0 len 5: db/000007.sst: "
                    "Connection timed out in file db/MANIFEST-000005"},
        {ESTALE, "IO error: Stale file handle"},
        {ENOSPC, "IO error: No space left on device: While appending to file: db/000008.log: "
                 "No space left on device"},
        {EIO, "IO error: While fdatasync: reading/000008.log: Input/output error"},
        {EAGAIN, "Invalid argument: Direct I/O is not supported by the specified DB."},
        {EIO, "Invalid argument: Column family not found"},
        {EIO, "Not implemented: Unsupported compression method for this build: LZ4"},
    };

    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        const int error = rocks_error_to_errno(strdup(cases[i].text));
        if (error != cases[i].error) fail_msg("%s for: %s", strerror(error), cases[i].text);
    }
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, set_up, tear_down)

/* ---- the filter of data keys ---- */

static int miss_often_and_remove(struct kv_job *job, struct kv_txn *txn)
{
    struct bytes value;
    char key[32];

    for (uint64_t i = 0; i < 2 * key_filter_scan_cost(0, 0); i++) {
        snprintf(key, sizeof key, "Dabsent%u", (unsigned)i);
        assert_false(job->ops->txn_get(txn, bytes_of_str(key), &value));
    }
    return remove_first_key(job, txn);
}

static int put_new_key(struct kv_job *job, struct kv_txn *txn)
{
    put_record(job, txn, "Dnew", "four");
    return 0;
}

static void the_key_filter_hides_no_key_from_any_reader(void **state)
{
    (void)state;
    assert_int_equal(run_write_job(put_small), 0);
    assert_null(engine->filter);
    struct kv_reader *old = kv.ops->reader_open(engine);
    assert_int_equal(run_write_job(miss_often_and_remove), 0);
    assert_non_null(engine->filter);
    while (engine->filter->first_serial == 0)
        usleep(10000);
    assert_int_equal(run_write_job(put_new_key), 0);

    struct kv_reader *reader = kv.ops->reader_open(engine);
    assert_true(key_filter_excludes(engine->filter, UINT64_MAX, BYTES_OF("Da1")));
    assert_false(key_filter_excludes(engine->filter, 1, BYTES_OF("Da1")));
    assert_false(has_record(reader, "Da1"));
    expect_record(reader, "Db2", "three");
    expect_record(reader, "Dnew", "four");
    expect_record(old, "Da1", "one");
    kv.ops->reader_close(engine, reader);
    kv.ops->reader_close(engine, old);
}

int main(void)
{
    const struct suite_engine suite = {
        .open = suite_open,
        .reopen = suite_reopen,
        .close = suite_close,
        .run = suite_run_job,
        .rounds = 300,
    };
    const struct CMUnitTest tests[] = {
        TEST(readers_are_isolated_from_both_kinds_of_commit),
        TEST(commits_keep_their_order_and_number_after_a_crash),
        TEST(borrowed_values_are_stored_by_both_kinds_of_commit),
        TEST(a_failed_job_changes_nothing),
        TEST(a_failed_write_reports_its_cause_and_can_be_repeated),
        TEST(remove_prefix_leaves_neighbours_and_older_readers),
        TEST(a_seek_finds_the_same_key_from_any_cursor_position),
        TEST(a_cursor_with_gaps_passes_deleted_records_in_steps),
        TEST(transfers_pass_deleted_records_in_steps),
        TEST(release_keeps_named_records_and_cursor),
        TEST(a_fetch_brings_a_record_into_the_cache),
        TEST(a_scan_that_misses_the_cache_returns_every_record),
        TEST(a_fetch_does_not_change_what_another_snapshot_sees),
        TEST(is_cached_does_not_change_get_result),
        TEST(the_key_filter_hides_no_key_from_any_reader),
        TEST(a_mirror_replaces_a_corrupt_control_record),
        TEST(a_job_that_reads_a_corrupt_block_does_not_commit),
        TEST(only_evidence_of_lost_data_counts_as_corruption),
        cmocka_unit_test(only_some_modes_create_a_database),
    };

    files_enter_temp_dir();
    const int failed = cmocka_run_group_tests_name("kv_rocksdb", tests, NULL, NULL) +
                       suite_run(&suite, "store over RocksDB");
    files_remove_temp_dir();
    return failed;
}

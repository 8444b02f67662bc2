/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the conversion, the downgrade and the repair of a data directory's store, also from each
 * state that a crash can leave.
 *
 * STORE_DIR_SEEDS=N runs only the trials with corrupt files, with N seeds instead of 40, and
 * prints each trial. STORE_DIR_SEED=N sets the first seed. STORE_DIR_TAIL=N runs only the test
 * that changes the end of each table file, for its last N bytes. */
#include "host/engine/store_dir.h"

#include "unit.h"

#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/prng.h"
#include "host/engine/files.h"
#include "host/engine/kv_lmdb.h"
#include "host/engine/rocksdb_state.h"
#include "mem_test_alloc.h"
#include "store/disk/sample_records.h"
#include "store/lost_ranges.h"
#include "store/salvage/engine_copy.h"

#define DB_PATH "data/store/db"
#define NEW_PATH "data/store/new"
#define CORRUPT_PATH "data/store/corrupt"
#define LMDB_PATH "data/store/data.mdb"
#define IDENTITY_PATH "data/IDENTITY"

/* The conversion's sample keeps the obsolete generation, because the LMDB engine cannot delete a
 * prefix. */
enum { LMDB_ROUNDS = SAMPLE_ROUNDS - 1, FOOTER_BYTES = 53, N_TEMPLATES = 6 };

/* Data directories with all rounds of the sample. A "running" one was copied while the store was
 * open, so its last rounds are only in RocksDB's log. The "converted" one has a table file without
 * control records, like most files of a large store. The "compacted" one has many files in one
 * level. */
static const char *const templates[N_TEMPLATES] = {
    "closed", "running", "closed-unchecked", "running-unchecked", "converted", "compacted"};

static struct log test_log = {.level = LOG_INFO};
static struct data_dir dir = {.lock_fd = -1};
static struct data_dir_error last_error;
static const struct store_dir_config config = {.dir = &dir, .log = &test_log};
static struct kv_rocksdb *engine;
static struct kv kv;
static char
    trial_description[FILES_PATH_MAX + 100]; /* Describes the running trial, if there is one. */

static uint64_t env_number(const char *name, uint64_t fallback)
{
    const char *text = getenv(name);

    return text != NULL ? strtoull(text, NULL, 10) : fallback;
}

static void open_dir(void)
{
    if (!data_dir_open(&dir, "data", &last_error)) fail_msg("%s", last_error.text);
}

static bool try_open_store(void)
{
    open_dir();
    engine = store_dir_open(&config, &last_error);
    if (engine == NULL) data_dir_close(&dir);
    kv = kv_rocksdb_as_kv(engine);
    return engine != NULL;
}

static void open_store(void)
{
    if (!try_open_store()) fail_msg("%s", last_error.text);
}

static void close_store(void)
{
    kv_rocksdb_close(engine);
    data_dir_close(&dir);
}

static void reopen_store(void)
{
    close_store();
    open_store();
}

static bool try_downgrade(void)
{
    open_dir();
    const bool is_done = store_dir_downgrade(&config, &last_error);
    data_dir_close(&dir);
    return is_done;
}

static unsigned read_format(void)
{
    open_dir();
    const unsigned result = dir.format;
    data_dir_close(&dir);
    return result;
}

static void set_format(unsigned to)
{
    open_dir();
    assert_int_equal(data_dir_set_format(&dir, to), 0);
    data_dir_close(&dir);
}

static bool has_checksums(struct kv in, struct bytes from)
{
    struct kv_reader *reader = in.ops->reader_open(in.engine);
    struct bytes key, value;

    assert_true(in.ops->seek_in(reader, from, 0, &key, &value));
    const bool has = in.ops->last_check(reader) != KV_UNCHECKED;
    in.ops->reader_close(in.engine, reader);
    return has;
}

static int put_probe(struct kv_job *job, struct kv_txn *txn)
{
    return job->ops->put(txn, BYTES_OF("X"), BYTES_OF("probe"));
}

static int run_write_job(int (*function)(struct kv_job *job, struct kv_txn *txn))
{
    return kv_rocksdb_run_job(engine,
                              &(struct kv_job){.run = function, .writes = true, .ops = kv.ops});
}

static void make_templates(const char *closed, const char *running, bool checksums)
{
    files_remove("data");
    open_store();
    kv.ops->set_has_peers(engine, true);
    if (checksums) kv.ops->enable_checksums(engine);
    sample_write(kv, kv_rocksdb_run_job, 0, SAMPLE_ROUNDS / 2);
    reopen_store();
    sample_write(kv, kv_rocksdb_run_job, SAMPLE_ROUNDS / 2, SAMPLE_ROUNDS);
    files_copy_open_database("data", running, DB_PATH "/MANIFEST-*");
    close_store();
    files_copy("data", closed);
}

static void compact_into_small_files(void)
{
    rocksdb_compactoptions_t *options = rocksdb_compactoptions_create();
    char *text = NULL;

    rocksdb_set_options(engine->db, 1, &(const char *){"target_file_size_base"},
                        &(const char *){"20000"}, &text);
    assert_null(text);
    rocksdb_compactoptions_set_bottommost_level_compaction(options, 2); /* Forces a rewrite. */
    rocksdb_compact_range_opt(engine->db, options, NULL, 0, NULL, 0);
    rocksdb_compactoptions_destroy(options);
}

static int set_up_all(void **state)
{
    (void)state;
    files_enter_temp_dir();
    test_log.fd = open("log", O_WRONLY | O_CREAT, 0600);
    make_templates(templates[0], templates[1], true);
    make_templates(templates[2], templates[3], false);
    assert_true(try_downgrade());
    open_store();
    kv.ops->set_has_peers(engine, true);
    assert_int_equal(run_write_job(put_probe), 0);
    close_store();
    files_copy("data", templates[4]);
    open_store();
    compact_into_small_files();
    close_store();
    files_copy("data", templates[5]);
    return 0;
}

static int tear_down_all(void **state)
{
    (void)state;
    close(test_log.fd);
    files_remove_temp_dir();
    return 0;
}

/* ---- interrupted copies ---- */

static uint32_t jobs_left;

static int run_until_crash(void *to, struct kv_job *job)
{
    return jobs_left-- == 0 ? ECANCELED : kv_rocksdb_run_job(to, job);
}

static struct kv_rocksdb *open_engine(const char *path, enum kv_rocksdb_mode mode)
{
    struct kv_rocksdb_error error;
    struct kv_rocksdb *e = kv_rocksdb_open(&(struct kv_rocksdb_config){.dir = path, .mode = mode},
                                           &error);

    if (e == NULL) fail_msg("%s", error.text);
    return e;
}

/* Runs the first `jobs` jobs of a copy to store/new. Returns whether the copy is complete. */
static bool copy_partly(struct kv from, uint32_t jobs)
{
    struct kv_rocksdb *to = open_engine(NEW_PATH, ROCKSDB_COPY_TARGET);
    struct mem mem = mem_for_test();

    jobs_left = jobs;
    const int rc = engine_copy_run(&(struct engine_copy){.from = from,
                                                         .to = kv_rocksdb_as_kv(to),
                                                         .run = run_until_crash,
                                                         .mem = &mem,
                                                         .step_bytes = 1 << 20});
    kv_rocksdb_close(to);
    assert_true(rc == 0 || rc == ECANCELED);
    return rc == 0;
}

/* ---- conversion and downgrade ---- */

static struct kv_lmdb *open_lmdb(uint64_t create_bytes)
{
    const char *text = NULL;
    struct kv_lmdb *l = kv_lmdb_open(LMDB_PATH, create_bytes, &text);

    if (l == NULL) fail_msg("%s", text);
    return l;
}

static void make_lmdb_dir(bool checksums, uint32_t rounds)
{
    files_remove("data");
    set_format(DATA_DIR_FORMAT_LMDB);
    struct kv_lmdb *l = open_lmdb(64 << 20);
    if (checksums) kv_lmdb_as_kv(l).ops->enable_checksums(l);
    sample_write(kv_lmdb_as_kv(l), kv_lmdb_run_job, 0, rounds);
    kv_lmdb_close(l);
}

/* Starts twice, and expects the whole sample and no remains of a conversion. */
static void expect_converted(uint32_t rounds)
{
    for (int i = 0; i < 2; i++) {
        open_store();
        sample_expect_intact(kv, rounds);
        assert_int_equal(run_write_job(put_probe), 0);
        close_store();
        assert_int_equal(read_format(), DATA_DIR_FORMAT);
        assert_false(files_exist(LMDB_PATH) || files_exist(NEW_PATH) || files_exist(CORRUPT_PATH));
    }
}

static void a_conversion_keeps_the_records_and_their_format(void **state)
{
    (void)state;
    for (int checksums = 0; checksums <= 1; checksums++) {
        make_lmdb_dir(checksums, LMDB_ROUNDS);
        expect_converted(LMDB_ROUNDS);
        open_store();
        assert_int_equal(has_checksums(kv, BYTES_OF("D")), checksums);
        assert_int_equal(has_checksums(kv, BYTES_OF("X")), checksums);
        close_store();
    }
}

static void a_conversion_keeps_a_corrupt_record_corrupt(void **state)
{
    (void)state;
    const struct engine_key key = sample_key(0);

    make_lmdb_dir(true, 1);
    const size_t at = files_find_bytes(LMDB_PATH, key.at, key.len);
    files_change_bytes(LMDB_PATH, at + key.len + 100, 1, UINT8_MAX, 1);
    open_store();
    const struct sample_result result = sample_check(kv, 1);
    close_store();
    assert_int_equal(result.corrupt, 1);
    assert_int_equal(result.lost, 0);
}

static void a_conversion_restarts_after_a_crash_in_the_copy(void **state)
{
    (void)state;
    bool is_complete = false;

    make_lmdb_dir(true, LMDB_ROUNDS);
    files_copy("data", "before");
    for (uint32_t jobs = 0; !is_complete; jobs++) {
        files_copy("before", "data");
        struct kv_lmdb *l = open_lmdb(0);
        is_complete = copy_partly(kv_lmdb_as_kv(l), jobs);
        kv_lmdb_close(l);
        expect_converted(LMDB_ROUNDS);
    }
}

/* After such a crash, an earlier release may have run again and changed data.mdb. */
static void conversion_restarts_while_lmdb_file_exists(void **state)
{
    (void)state;
    make_lmdb_dir(true, 1);
    expect_converted(1);
    files_copy(DB_PATH, "outdated");
    for (unsigned f = DATA_DIR_FORMAT_LMDB; f <= DATA_DIR_FORMAT; f++) {
        make_lmdb_dir(true, LMDB_ROUNDS);
        files_copy("outdated", DB_PATH);
        set_format(f);
        expect_converted(LMDB_ROUNDS);
    }
    files_remove(IDENTITY_PATH); /* A crash directly after the deletion of data.mdb. */
    expect_converted(LMDB_ROUNDS);
}

static void unreadable_lmdb_file_is_refused_and_not_deleted(void **state)
{
    (void)state;
    make_lmdb_dir(true, 1);
    files_change_bytes(LMDB_PATH, 0, 2 * (size_t)getpagesize(), 0, 'x');
    assert_false(try_open_store());
    assert_true(files_exist(LMDB_PATH));
    assert_int_equal(read_format(), DATA_DIR_FORMAT_LMDB);
}

static void lmdb_file_does_not_replace_store_in_use(void **state)
{
    (void)state;
    make_lmdb_dir(true, 1);
    files_copy(LMDB_PATH, "old.mdb");
    files_copy("closed", "data");
    files_copy("old.mdb", LMDB_PATH);
    assert_false(try_open_store());
    assert_non_null(strstr(last_error.text, "data.mdb"));
    files_remove(LMDB_PATH);
    expect_converted(SAMPLE_ROUNDS);
}

static void expect_downgraded(bool checksums)
{
    struct kv_lmdb *l = open_lmdb(0);

    sample_expect_intact(kv_lmdb_as_kv(l), SAMPLE_ROUNDS);
    assert_int_equal(has_checksums(kv_lmdb_as_kv(l), BYTES_OF("D")), checksums);
    kv_lmdb_close(l);
    assert_int_equal(read_format(), DATA_DIR_FORMAT_LMDB);
    assert_false(files_exist(DB_PATH) || files_exist(IDENTITY_PATH) ||
                 files_exist("data/store/data.new"));
}

static void a_downgraded_store_converts_again(void **state)
{
    (void)state;
    for (uint32_t i = 0; i < N_TEMPLATES; i++) {
        files_copy(templates[i], "data");
        assert_true(try_downgrade());
        expect_downgraded(i < 2);
        assert_true(try_downgrade());
        expect_downgraded(i < 2);
        expect_converted(SAMPLE_ROUNDS);
    }
}

static void a_crash_in_a_downgrade_allows_both_directions(void **state)
{
    (void)state;
    files_copy("closed", "data");
    assert_true(try_downgrade());
    files_copy(LMDB_PATH, "written.mdb");
    for (uint32_t step = 0; step < 4; step++) {
        files_copy("closed", "data");
        files_copy("written.mdb", step < 2 ? "data/store/data.new" : LMDB_PATH);
        if (step >= 1) files_remove(IDENTITY_PATH);
        if (step >= 3) set_format(DATA_DIR_FORMAT_LMDB);
        files_copy("data", "crashed");
        assert_true(try_downgrade());
        expect_downgraded(true);
        files_copy("crashed", "data");
        expect_converted(SAMPLE_ROUNDS);
    }
}

static int put_newer_identity(struct kv_job *job, struct kv_txn *txn)
{
    return job->ops->put(txn, BYTES_OF("I"), BYTES_OF("\x04 identity"));
}

static void a_downgrade_is_refused_at_a_newer_feature_level(void **state)
{
    (void)state;
    files_copy("closed", "data");
    open_store();
    assert_int_equal(run_write_job(put_newer_identity), 0);
    close_store();
    assert_false(try_downgrade());
    assert_non_null(strstr(last_error.text, "feature level"));
    assert_true(files_exist(DB_PATH) && !files_exist(LMDB_PATH));
    assert_int_equal(read_format(), DATA_DIR_FORMAT);
}

/* ---- repair ---- */

static struct file largest_table(void)
{
    const struct file_list tables = files_list(DB_PATH "/*.sst");
    const struct file *largest = &tables.at[0];

    for (uint32_t i = 1; i < tables.n; i++)
        if (tables.at[i].size > largest->size) largest = &tables.at[i];
    return *largest;
}

static void corrupt_one_block(void)
{
    const struct file table = largest_table();

    files_change_bytes(table.path, table.size / 4, 1, UINT8_MAX, 1);
}

/* A block has at most about this many sample records. A salvage also loses the newer versions of
 * their keys, although a lookup can still read those from other files. */
enum { BLOCK_RECORDS_MAX = 12 };

/* Prepares a store in which a read has found a corrupt block. */
static void make_corrupt_dir(void)
{
    files_copy("closed", "data");
    corrupt_one_block();
    open_store();
    assert_in_range(sample_check(kv, SAMPLE_ROUNDS).corrupt, 1, BLOCK_RECORDS_MAX);
    assert_true(kv.ops->status(engine).has_corrupt_file);
    assert_int_equal(run_write_job(put_probe), EILSEQ);
    close_store();
}

/* Starts twice, and expects that only the records of about one block are lost. */
static void expect_salvaged(void)
{
    for (int i = 0; i < 2; i++) {
        open_store();
        const struct sample_result result = sample_check(kv, SAMPLE_ROUNDS);
        assert_false(result.was_replaced || kv.ops->status(engine).has_corrupt_file);
        assert_int_equal(result.corrupt, 0);
        assert_in_range(result.lost, 1, BLOCK_RECORDS_MAX);
        assert_int_equal(run_write_job(put_probe), 0);
        close_store();
        assert_true(files_exist(CORRUPT_PATH) && !files_exist(NEW_PATH));
        assert_int_equal(files_list(CORRUPT_PATH "-*").n, 0);
    }
}

static void a_corrupt_block_loses_only_its_records(void **state)
{
    (void)state;
    make_corrupt_dir();
    expect_salvaged();
}

static void a_store_with_lost_records_is_not_downgraded(void **state)
{
    (void)state;
    make_corrupt_dir();
    files_copy("closed", "data");
    corrupt_one_block(); /* The downgrade itself finds this block. */
    assert_false(try_downgrade());
    assert_false(try_downgrade()); /* This attempt first salvages the store. */
    assert_false(files_exist(LMDB_PATH));
    expect_salvaged();
}

static void a_salvage_continues_after_a_crash_in_the_copy(void **state)
{
    (void)state;
    bool is_complete = false;

    make_corrupt_dir();
    files_copy("data", "before");
    assert_int_equal(mkdir(NEW_PATH, 0700), 0);
    expect_salvaged();
    for (uint32_t jobs = 0; !is_complete; jobs++) {
        files_copy("before", "data");
        struct kv_rocksdb *from = open_engine(DB_PATH, ROCKSDB_INSPECT);
        is_complete = copy_partly(kv_rocksdb_as_kv(from), jobs);
        kv_rocksdb_close(from);
        expect_salvaged();
    }
}

/* Repairs the store in "data", and then repeats the repair from each state in which store/new
 * is complete. */
static void crash_in_each_rename(void (*expect)(void))
{
    files_copy("data", "before");
    open_store();
    close_store();
    files_copy(DB_PATH, "repaired");
    for (uint32_t renames = 0; renames <= 2; renames++) {
        files_copy("before", "data");
        files_copy("repaired", NEW_PATH);
        if (renames >= 1) assert_int_equal(rename(DB_PATH, CORRUPT_PATH), 0);
        if (renames >= 2) assert_int_equal(rename(NEW_PATH, DB_PATH), 0);
        expect();
    }
}

static void a_salvage_continues_after_a_crash_between_the_renames(void **state)
{
    (void)state;
    make_corrupt_dir();
    crash_in_each_rename(expect_salvaged);
}

static void a_second_salvage_keeps_the_earlier_loss_and_files(void **state)
{
    (void)state;
    make_corrupt_dir();
    open_store();
    const uint32_t lost = sample_check(kv, SAMPLE_ROUNDS).lost;
    close_store();
    corrupt_one_block();
    open_store();
    assert_true(sample_check(kv, SAMPLE_ROUNDS).corrupt > 0);
    reopen_store();
    assert_true(sample_check(kv, SAMPLE_ROUNDS).lost > lost);
    close_store();
    assert_int_equal(files_list(CORRUPT_PATH "*").n, 2);
}

/* That block has the mirrors, and every search for a kind of key before 'D' reads it. */
static void a_corrupt_first_block_is_salvaged(void **state)
{
    (void)state;
    files_copy("closed", "data");
    files_change_bytes(largest_table().path, 0, 1, UINT8_MAX, 1);
    open_store();
    const struct sample_result result = sample_check(kv, SAMPLE_ROUNDS);
    close_store();
    assert_false(result.was_replaced);
    assert_in_range(result.lost, 1, SAMPLE_RECORDS / 50);
}

static void a_truncated_or_deleted_data_file_is_salvaged(void **state)
{
    (void)state;
    for (int deletes = 0; deletes <= 1; deletes++) {
        files_copy("converted", "data");
        const struct file table = largest_table();
        assert_int_equal(deletes ? unlink(table.path) : truncate(table.path, 1000), 0);
        open_store();
        (void)sample_check(kv, SAMPLE_ROUNDS);
        reopen_store();
        const struct sample_result result = sample_check(kv, SAMPLE_ROUNDS);
        close_store();
        assert_false(result.was_replaced);
        assert_int_equal(result.corrupt, 0);
        assert_in_range(result.lost, 1, SAMPLE_RECORDS * 3 / 4);
    }
}

static void expect_replaced(void)
{
    for (int i = 0; i < 2; i++) {
        open_store();
        assert_true(sample_check(kv, SAMPLE_ROUNDS).was_replaced);
        assert_true(has_checksums(kv, BYTES_OF("I")));
        assert_int_equal(run_write_job(put_probe), 0);
        close_store();
        assert_false(files_exist(NEW_PATH));
    }
}

static void an_unopenable_store_is_replaced_also_after_a_crash(void **state)
{
    (void)state;
    files_copy("closed", "data");
    files_remove(DB_PATH "/CURRENT");
    crash_in_each_rename(expect_replaced);
    assert_true(files_list(CORRUPT_PATH "/*.sst").n > 0);
    files_copy("closed", "data");
    files_remove("data/store");
    expect_replaced();
}

static void a_server_without_peers_keeps_an_unopenable_store(void **state)
{
    (void)state;
    files_copy("closed", "data");
    open_store();
    kv.ops->set_has_peers(engine, false);
    close_store();
    const struct file manifest = files_list(DB_PATH "/MANIFEST-*").at[0];
    files_copy(manifest.path, "manifest");
    assert_int_equal(truncate(manifest.path, (off_t)manifest.size / 2), 0);
    assert_false(try_open_store());
    assert_non_null(strstr(last_error.text, "cannot be read"));
    files_copy("manifest", manifest.path);
    expect_converted(SAMPLE_ROUNDS);
}

/* ---- trials with corrupt files ---- */

struct outcomes {
    uint32_t intact, salvaged, replaced;
};

/* Starts as a server would: reads all records, and restarts if a file is corrupt. */
static void run_trial(struct outcomes *outcomes)
{
    if (getenv("STORE_DIR_SEEDS") != NULL || getenv("STORE_DIR_TAIL") != NULL)
        fprintf(stderr, "%s\n", trial_description);
    open_store();
    struct sample_result result = sample_check(kv, SAMPLE_ROUNDS);
    if (run_write_job(put_probe) != 0) {
        assert_true(kv.ops->status(engine).has_corrupt_file);
        reopen_store();
        result = sample_check(kv, SAMPLE_ROUNDS);
        assert_int_equal(run_write_job(put_probe), 0);
    }
    assert_int_equal(result.corrupt, 0);
    reopen_store();
    const struct sample_result again = sample_check(kv, SAMPLE_ROUNDS);
    assert_false(kv.ops->status(engine).has_corrupt_file);
    close_store();
    assert_int_equal(again.corrupt, 0);
    assert_int_equal(again.lost, result.lost);
    assert_int_equal(again.was_replaced, result.was_replaced);
    if (result.was_replaced)
        outcomes->replaced++;
    else if (files_exist(CORRUPT_PATH))
        outcomes->salvaged++;
    else
        outcomes->intact++;
    trial_description[0] = 0;
}

static void print_outcomes(const struct outcomes *o)
{
    print_message("%u intact, %u salvaged, %u replaced\n", o->intact, o->salvaged, o->replaced);
}

/* Half of the offsets are near the end, where a table file has its index, filter, properties and
 * footer. */
static size_t random_offset(struct prng *prng, size_t size)
{
    const size_t tail = (size_t)64 << prng_below(prng, 9);

    return size - 1 - prng_below(prng, prng_chance(prng, 500) && tail < size ? tail : size);
}

static void corrupt_random_file(uint64_t seed)
{
    static const char *const names[] = {"flip", "overwrite", "zero", "truncate", "delete"};
    static const uint8_t kinds[] = {0, 0, 0, 0, 1, 1, 2, 2, 3, 3, 4};
    struct prng prng = prng_seed(seed);
    const char *template = templates[prng_below(&prng, N_TEMPLATES)];

    files_copy(template, "data");
    const struct file_list files = files_list(
        prng_chance(&prng, 400)
            ? DB_PATH "/*.sst"
            : "{" DB_PATH "/{*.sst,*.log,MANIFEST-*,OPTIONS-*,CURRENT,IDENTITY}," IDENTITY_PATH
              "}");
    const struct file *file = &files.at[prng_below(&prng, files.n)];
    const size_t at = random_offset(&prng, file->size);
    const size_t len = prng_range(&prng, 1, (uint64_t)2 << prng_below(&prng, 14));
    const uint8_t kind = kinds[prng_below(&prng, sizeof kinds)];

    snprintf(trial_description, sizeof trial_description,
             "seed %llu: %s %s of the %s store at %zu of %zu, length %zu", (unsigned long long)seed,
             names[kind], file->path, template, at, file->size, kind == 0 ? 1 : len);
    switch (kind) {
    case 0:
        files_change_bytes(file->path, at, 1, UINT8_MAX, (uint8_t)(1 << prng_below(&prng, 8)));
        break;
    case 1: files_change_bytes(file->path, at, len, 0, (uint8_t)prng_next(&prng)); break;
    case 2: files_change_bytes(file->path, at, len, 0, 0); break;
    case 3: assert_int_equal(truncate(file->path, (off_t)at), 0); break;
    default: files_remove(file->path); break;
    }
}

static void trials_find_no_wrong_or_silently_missing_record(void **state)
{
    (void)state;
    const uint64_t first = env_number("STORE_DIR_SEED", 1);
    const uint64_t seeds = env_number("STORE_DIR_SEEDS", unit_seeds(40));
    struct outcomes outcomes = {0};

    for (uint64_t seed = first; seed < first + seeds; seed++) {
        corrupt_random_file(seed);
        run_trial(&outcomes);
    }
    print_outcomes(&outcomes);
}

/* The footer is the only part of a table file without a checksum. A default run changes one bit
 * of each byte, and takes the table files in turn. */
static void footers_may_have_any_changed_byte(void **state)
{
    (void)state;
    const uint64_t tail = env_number("STORE_DIR_TAIL", 0);
    struct outcomes outcomes = {0};

    files_copy("converted", "data");
    const struct file_list tables = files_list(DB_PATH "/*.sst");
    const uint64_t n = tail > 0 ? tail * tables.n * 8 : unit_seeds(FOOTER_BYTES);
    for (uint64_t i = 0; i < n; i++) {
        const struct file *file = &tables.at[i % tables.n];
        const size_t from_end = tail > 0 ? i / tables.n / 8 : FOOTER_BYTES - 1 - i;
        const unsigned bit = i / tables.n % 8;
        snprintf(trial_description, sizeof trial_description,
                 "bit %u of byte %zu from the end of %s", bit, from_end, file->path);
        files_copy("converted", "data");
        files_change_bytes(file->path, file->size - 1 - from_end, 1, UINT8_MAX,
                           (uint8_t)(1 << bit));
        run_trial(&outcomes);
    }
    print_outcomes(&outcomes);
}

/* ---- several files in one level ---- */

static bool has_iterator_bug;

/* Replaces RocksDB's function, so that a test can disable the engine's workaround. */
void rocksdb_readoptions_set_ignore_range_deletions(rocksdb_readoptions_t *options,
                                                    unsigned char ignores)
{
    void *const address = dlsym(RTLD_NEXT, __func__);
    void (*real)(rocksdb_readoptions_t *, unsigned char);

    memcpy(&real, &address, sizeof address);
    real(options, ignores && !has_iterator_bug);
}

/* Calls trial() for each table file, after changing a bit in the first block of that file. */
static void corrupt_start_of_each_file(void (*trial)(struct outcomes *outcomes))
{
    struct outcomes outcomes = {0};

    files_copy("compacted", "data");
    const struct file_list tables = files_list(DB_PATH "/*.sst");
    assert_in_range(tables.n, 4, FILES_MAX - 1);
    for (uint32_t i = 0; i < tables.n; i++) {
        snprintf(trial_description, sizeof trial_description, "the start of %s", tables.at[i].path);
        files_copy("compacted", "data");
        files_change_bytes(tables.at[i].path, 100, 1, UINT8_MAX, 1);
        trial(&outcomes);
    }
    assert_true(outcomes.salvaged >= tables.n - 1);
}

static void an_iteration_reports_a_corrupt_start_of_a_file(void **state)
{
    (void)state;
    corrupt_start_of_each_file(run_trial);
}

static void run_trial_after_compaction(struct outcomes *outcomes)
{
    engine = open_engine(DB_PATH, ROCKSDB_SERVE);
    compact_into_small_files();
    kv_rocksdb_close(engine);
    run_trial(outcomes);
}

static void a_compaction_drops_nothing_after_a_corrupt_start_of_a_file(void **state)
{
    (void)state;
    corrupt_start_of_each_file(run_trial_after_compaction);
}

static void run_trial_after_defective_salvage(struct outcomes *outcomes)
{
    assert_int_equal(mkdir(NEW_PATH, 0700), 0); /* Requests a salvage. */
    has_iterator_bug = true;
    open_store();
    has_iterator_bug = false;
    close_store();
    run_trial(outcomes);
}

static void a_salvage_hides_no_record_even_if_iterators_skip_files(void **state)
{
    (void)state;
    corrupt_start_of_each_file(run_trial_after_defective_salvage);
}

static int print_failed_trial(void **state)
{
    (void)state;
    if (trial_description[0] != 0) print_error("failed trial: %s\n", trial_description);
    return 0;
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_conversion_keeps_the_records_and_their_format),
        cmocka_unit_test(a_conversion_keeps_a_corrupt_record_corrupt),
        cmocka_unit_test(a_conversion_restarts_after_a_crash_in_the_copy),
        cmocka_unit_test(conversion_restarts_while_lmdb_file_exists),
        cmocka_unit_test(unreadable_lmdb_file_is_refused_and_not_deleted),
        cmocka_unit_test(lmdb_file_does_not_replace_store_in_use),
        cmocka_unit_test(a_downgraded_store_converts_again),
        cmocka_unit_test(a_crash_in_a_downgrade_allows_both_directions),
        cmocka_unit_test(a_downgrade_is_refused_at_a_newer_feature_level),
        cmocka_unit_test(a_corrupt_block_loses_only_its_records),
        cmocka_unit_test(a_store_with_lost_records_is_not_downgraded),
        cmocka_unit_test(a_salvage_continues_after_a_crash_in_the_copy),
        cmocka_unit_test(a_salvage_continues_after_a_crash_between_the_renames),
        cmocka_unit_test(a_second_salvage_keeps_the_earlier_loss_and_files),
        cmocka_unit_test(a_corrupt_first_block_is_salvaged),
        cmocka_unit_test(a_truncated_or_deleted_data_file_is_salvaged),
        cmocka_unit_test(an_unopenable_store_is_replaced_also_after_a_crash),
        cmocka_unit_test(a_server_without_peers_keeps_an_unopenable_store),
        cmocka_unit_test_teardown(trials_find_no_wrong_or_silently_missing_record,
                                  print_failed_trial),
        cmocka_unit_test_teardown(footers_may_have_any_changed_byte, print_failed_trial),
        cmocka_unit_test_teardown(an_iteration_reports_a_corrupt_start_of_a_file,
                                  print_failed_trial),
        cmocka_unit_test_teardown(a_compaction_drops_nothing_after_a_corrupt_start_of_a_file,
                                  print_failed_trial),
        cmocka_unit_test_teardown(a_salvage_hides_no_record_even_if_iterators_skip_files,
                                  print_failed_trial),
    };

    if (getenv("STORE_DIR_SEEDS") != NULL) cmocka_set_test_filter("trials*");
    if (getenv("STORE_DIR_TAIL") != NULL) cmocka_set_test_filter("footers*");
    return cmocka_run_group_tests_name("store_dir", tests, set_up_all, tear_down_all);
}

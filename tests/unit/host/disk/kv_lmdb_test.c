/* SPDX-License-Identifier: Apache-2.0 */
/* Runs the shared test suite of the store on the LMDB storage engine, in a temporary
 * directory. Also tests LMDB-specific failures, such as a corrupt file, a full map and
 * too many readers. */
#include "unit.h"

#include <errno.h>
#include <malloc.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <unistd.h>

#include "host/disk/kv_lmdb.h"
#include "host/os/log.h"
#include "store/store_suite.h"

enum { MAP_BYTES = 1 << 30, READERS = 16 };

static char dir[] = "/tmp/kv_lmdb_test.XXXXXX";
static const struct log test_log = {STDERR_FILENO, LOG_INFO};

static void remove_files(void)
{
    char path[64];

    snprintf(path, sizeof path, "%s/data.mdb", dir);
    unlink(path);
    snprintf(path, sizeof path, "%s/lock.mdb", dir);
    unlink(path);
}

static struct kv_lmdb *must_open(void)
{
    const struct kv_lmdb_config config = {dir, MAP_BYTES, READERS, &test_log};
    struct kv_lmdb_error error;
    struct kv_lmdb *l = kv_lmdb_open(&config, &error);

    if (l == NULL) fail_msg("%s", error.text);
    return l;
}

static void reopen_engine(struct suite_engine *e)
{
    kv_lmdb_close(e->impl);
    e->impl = must_open();
    e->kv = kv_lmdb_kv(e->impl);
}

static void open_engine(struct suite_engine *e)
{
    remove_files();
    e->impl = must_open();
    e->kv = kv_lmdb_kv(e->impl);
}

static void close_engine(struct suite_engine *e)
{
    assert_int_equal(kv_lmdb_stats(e->impl).readers_open, 0);
    kv_lmdb_close(e->impl);
}

static int run_job(struct suite_engine *e, struct kv_job *job)
{
    return kv_lmdb_run(e->impl, job);
}

/* ---- LMDB-specific tests ---- */

static void expect_refusal(const char *where, const char *why)
{
    const struct kv_lmdb_config config = {where, MAP_BYTES, READERS, &test_log};
    struct kv_lmdb_error error = {""};

    assert_null(kv_lmdb_open(&config, &error));
    assert_non_null(strstr(error.text, where));
    assert_non_null(strstr(error.text, why));
}

static void opening_says_what_is_wrong(void **state)
{
    (void)state;
    char path[64];

    expect_refusal("/nowhere/at/all", "does not exist");
    remove_files();
    snprintf(path, sizeof path, "%s/data.mdb", dir);
    FILE *f = fopen(path, "w");
    assert_non_null(f);
    for (int i = 0; i < 20000; i++)
        fputc('x', f);
    fclose(f);
    expect_refusal(dir, "corrupt");
    remove_files();
}

static void nobody_else_may_read_the_file(void **state)
{
    (void)state;
    char path[64];
    struct stat st;

    remove_files();
    struct kv_lmdb *l = must_open();
    snprintf(path, sizeof path, "%s/data.mdb", dir);
    assert_int_equal(stat(path, &st), 0);
    assert_int_equal(st.st_mode & 0777, 0600);
    kv_lmdb_close(l);
}

struct filler {
    struct kv_job kv;
    uint64_t n;
};

static int fill_up(struct kv_job *kv, struct kv_txn *txn)
{
    struct filler *f = (struct filler *)kv;
    static const uint8_t value[60000];
    int rc = 0;

    for (uint64_t i = 0; rc == 0 && i < f->n; i++)
        rc = kv->ops->put(txn, (struct bytes){(const uint8_t *)&i, sizeof i},
                          (struct bytes){value, sizeof value});
    return rc;
}

static void a_full_map_is_told_and_nothing_is_lost(void **state)
{
    (void)state;
    const struct kv_lmdb_config config = {dir, 4 << 20, READERS, &test_log};
    struct kv_lmdb_error error;

    remove_files();
    struct kv_lmdb *l = kv_lmdb_open(&config, &error);
    assert_non_null(l);
    const struct kv kv = kv_lmdb_kv(l);
    struct filler job = {{.run = fill_up, .writes = true, .ops = kv.ops}, 10};
    assert_int_equal(kv_lmdb_run(l, &job.kv), 0);
    job.n = 1000;
    assert_int_equal(kv_lmdb_run(l, &job.kv), EOVERFLOW);
    assert_int_equal(kv_lmdb_stats(l).entries, 10);
    job.n = 12;
    assert_int_equal(kv_lmdb_run(l, &job.kv), 0);
    assert_int_equal(kv_lmdb_stats(l).entries, 12);
    kv_lmdb_close(l);
}

static void the_disk_is_full_before_the_map_is(void **state)
{
    (void)state;
    const struct kv_lmdb_config config = {dir, 0, READERS, &test_log};
    struct kv_lmdb_error error;
    struct statvfs disk;

    remove_files();
    struct kv_lmdb *l = kv_lmdb_open(&config, &error);
    assert_non_null(l);
    assert_int_equal(statvfs(dir, &disk), 0);
    assert_true(kv_lmdb_stats(l).map_bytes > (uint64_t)disk.f_blocks * disk.f_frsize);
    kv_lmdb_close(l);
}

/* LMDB reports a partial write as EIO. The storage engine must report the real cause,
 * which here is EFBIG. */
static void a_write_that_was_cut_short_is_told_as_why(void **state)
{
    (void)state;
    const struct rlimit small = {8 << 20, RLIM_INFINITY};
    struct rlimit before;

    remove_files();
    struct kv_lmdb *l = must_open();
    const struct kv kv = kv_lmdb_kv(l);
    struct filler job = {{.run = fill_up, .writes = true, .ops = kv.ops}, 10};
    assert_int_equal(kv_lmdb_run(l, &job.kv), 0);
    assert_int_equal(getrlimit(RLIMIT_FSIZE, &before), 0);
    assert_int_equal(setrlimit(RLIMIT_FSIZE, &small), 0);
    job.n = 1000;
    for (int tries = 0; tries < 10; tries++)
        assert_int_equal(kv_lmdb_run(l, &job.kv), EFBIG);
    assert_int_equal(kv_lmdb_stats(l).entries, 10);
    assert_int_equal(setrlimit(RLIMIT_FSIZE, &before), 0);
    assert_int_equal(kv_lmdb_run(l, &job.kv), 0);
    assert_int_equal(kv_lmdb_stats(l).entries, 1000);
    kv_lmdb_close(l);
}

static void too_many_readers_are_refused_and_closed_ones_used_again(void **state)
{
    (void)state;
    struct kv_reader *readers[READERS];

    remove_files();
    struct kv_lmdb *l = must_open();
    const struct kv kv = kv_lmdb_kv(l);
    for (int turn = 0; turn < 3; turn++) {
        for (int i = 0; i < READERS; i++) {
            readers[i] = kv.ops->reader_open(kv.engine);
            assert_non_null(readers[i]);
        }
        assert_null(kv.ops->reader_open(kv.engine));
        for (int i = 0; i < READERS; i++)
            kv.ops->reader_close(kv.engine, readers[i]);
    }
    kv_lmdb_close(l);
}

static int write_pages(struct kv_job *job, struct kv_txn *txn)
{
    static const uint8_t value[3000] = {1};
    int rc = 0;

    for (uint32_t i = 0; rc == 0 && i < 8000; i++)
        rc = job->ops->put(txn, (struct bytes){(const uint8_t *)&i, sizeof i},
                           (struct bytes){value, sizeof value});
    return rc;
}

/* Sanitizers use their own heap, for which mallinfo2() returns 0. So the memory check has
 * an effect only in builds without sanitizers. */
static void resting_gives_memory_back_and_changes_nothing(void **state)
{
    (void)state;
    remove_files();
    struct kv_lmdb *l = must_open();
    struct kv_job job = {.run = write_pages, .writes = true, .ops = kv_lmdb_kv(l).ops};

    assert_int_equal(kv_lmdb_run(l, &job), 0);
    const struct kv_lmdb_stats before = kv_lmdb_stats(l);
    const size_t taken = mallinfo2().uordblks;
    kv_lmdb_rest(l);
    assert_true(mallinfo2().uordblks <= taken / 8);
    assert_int_equal(kv_lmdb_stats(l).entries, before.entries);
    assert_int_equal(kv_lmdb_stats(l).used_bytes, before.used_bytes);
    assert_int_equal(kv_lmdb_run(l, &job), 0);
    kv_lmdb_close(l);
}

int main(void)
{
    const struct suite_engine engine = {
        .open = open_engine,
        .reopen = reopen_engine,
        .close = close_engine,
        .run = run_job,
        .rounds = 300,
    };
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(opening_says_what_is_wrong),
        cmocka_unit_test(nobody_else_may_read_the_file),
        cmocka_unit_test(a_full_map_is_told_and_nothing_is_lost),
        cmocka_unit_test(the_disk_is_full_before_the_map_is),
        cmocka_unit_test(a_write_that_was_cut_short_is_told_as_why),
        cmocka_unit_test(resting_gives_memory_back_and_changes_nothing),
        cmocka_unit_test(too_many_readers_are_refused_and_closed_ones_used_again),
    };

    if (mkdtemp(dir) == NULL) return 1;
    const int failed = cmocka_run_group_tests_name("kv_lmdb", tests, NULL, NULL) +
                       suite_run(&engine, "store over lmdb");
    remove_files();
    rmdir(dir);
    return failed;
}

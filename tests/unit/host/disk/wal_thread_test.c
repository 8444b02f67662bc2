/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the thread that performs the file operations of the write-ahead log
 * (host/disk/wal_thread.h), on real files in a temporary directory. */
#include "host/disk/wal_thread.h"

#include <errno.h>
#include <semaphore.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/prng.h"
#include "host/disk/wal_file.h"
#include "unit.h"

enum { FILE_BYTES = 3 << 20, RESULTS_MAX = 4096 };

struct fixture {
    char dir[64];
    struct wal_dir wal;
    struct work_thread *thread;
    sem_t notified;
    uint64_t next_id;
    struct wal_op_result results[RESULTS_MAX];
    size_t n_results;
};

static void on_notify(void *ctx)
{
    struct fixture *fx = ctx;

    check(sem_post(&fx->notified) == 0);
}

static int setup(void **state)
{
    struct fixture *fx = calloc(1, sizeof *fx);

    check(fx != NULL);
    strcpy(fx->dir, "/tmp/sennit-wal-XXXXXX");
    check(mkdtemp(fx->dir) != NULL);
    check(sem_init(&fx->notified, 0, 0) == 0);
    wal_dir_init(&fx->wal, fx->dir);
    fx->thread = work_thread_start(
        (struct work_config){wal_thread_perform, &fx->wal, false, on_notify, fx});
    check(fx->thread != NULL);
    *state = fx;
    return 0;
}

static int teardown(void **state)
{
    struct fixture *fx = *state;
    char command[128];

    work_thread_stop(fx->thread);
    wal_dir_free(&fx->wal);
    sem_destroy(&fx->notified);
    snprintf(command, sizeof command, "rm -rf '%s'", fx->dir);
    const int status = system(command); /* NOLINT: mkdtemp() created the path. */
    free(fx);
    return status;
}

static void push_op(struct fixture *fx, struct wal_op op)
{
    op.id = ++fx->next_id;
    work_thread_push(fx->thread, &op, sizeof op);
}

/* Submits the queued operations to the thread, waits for all of them, and asserts that
 * they completed in order. */
static void submit_and_wait(struct fixture *fx)
{
    work_thread_submit(fx->thread);
    while (fx->n_results < fx->next_id) {
        while (sem_wait(&fx->notified) != 0)
            continue;
        const struct bytes results = work_thread_take_results(fx->thread);
        const struct wal_op_result *done = (const void *)results.at;
        for (size_t i = 0; i < results.len / sizeof *done; i++)
            fx->results[fx->n_results++] = done[i];
    }
    for (size_t i = 0; i < fx->n_results; i++)
        assert_int_equal(fx->results[i].op, i + 1);
}

static struct bytes make_bytes(const uint8_t *at, size_t len)
{
    return (struct bytes){at, len};
}

static void written_data_is_read_back(void **state)
{
    struct fixture *fx = *state;
    static uint8_t read_back[FILE_BYTES + 100], data[5000];

    for (size_t i = 0; i < sizeof data; i++)
        data[i] = (uint8_t)(i * 7 + 1);
    memset(read_back, 0xee, sizeof read_back);
    push_op(fx, (struct wal_op){.kind = WAL_OP_CREATE, .file = 1, .length = FILE_BYTES});
    push_op(fx,
            (struct wal_op){
                .kind = WAL_OP_WRITE, .file = 1, .offset = 777, .data = make_bytes(data, 5000)});
    push_op(fx, (struct wal_op){.kind = WAL_OP_SYNC, .file = 1});
    push_op(fx, (struct wal_op){
                    .kind = WAL_OP_READ, .file = 1, .length = sizeof read_back, .into = read_back});
    submit_and_wait(fx);
    for (size_t i = 0; i < fx->n_results; i++)
        assert_int_equal(fx->results[i].error, 0);
    /* The read stops at the end of the file. */
    assert_int_equal(fx->results[3].n_read, FILE_BYTES);
    for (size_t i = 0; i < FILE_BYTES; i++) {
        const uint8_t want = i >= 777 && i < 5777 ? data[i - 777] : 0;
        if (read_back[i] != want) fail_msg("byte %zu is %u", i, read_back[i]);
    }
}

static void recreated_file_contains_zeros(void **state)
{
    struct fixture *fx = *state;
    uint8_t read_back[8], data[8] = "earlier";
    const struct wal_op read = {
        .kind = WAL_OP_READ, .file = 7, .length = sizeof read_back, .into = read_back};

    push_op(fx, (struct wal_op){.kind = WAL_OP_CREATE, .file = 7, .length = 4096});
    push_op(fx, (struct wal_op){.kind = WAL_OP_WRITE, .file = 7, .data = make_bytes(data, 8)});
    push_op(fx, (struct wal_op){.kind = WAL_OP_CREATE, .file = 7, .length = 4096});
    push_op(fx, read);
    submit_and_wait(fx);
    assert_memory_equal(read_back, "\0\0\0\0\0\0\0\0", 8);
    push_op(fx, (struct wal_op){.kind = WAL_OP_REMOVE, .file = 7});
    push_op(fx, read);
    submit_and_wait(fx);
    assert_int_equal(fx->results[4].error, 0);
    assert_int_equal(fx->results[5].error, ENOENT);
}

static void failed_op_is_reported_and_later_ops_run(void **state)
{
    struct fixture *fx = *state;
    uint8_t data[1] = {1};

    push_op(fx, (struct wal_op){.kind = WAL_OP_WRITE, .file = 9, .data = make_bytes(data, 1)});
    push_op(fx, (struct wal_op){.kind = WAL_OP_SYNC, .file = 9});
    push_op(fx, (struct wal_op){.kind = WAL_OP_REMOVE, .file = 9});
    push_op(fx, (struct wal_op){.kind = WAL_OP_CREATE, .file = 9, .length = 100});
    submit_and_wait(fx);
    assert_int_equal(fx->results[0].error, ENOENT);
    assert_int_equal(fx->results[1].error, ENOENT);
    assert_int_equal(fx->results[2].error, ENOENT);
    assert_int_equal(fx->results[3].error, 0);
}

static void more_files_than_descriptors_are_served(void **state)
{
    struct fixture *fx = *state;
    static uint8_t read_back[3 * WAL_FDS_MAX];
    static uint8_t data[3 * WAL_FDS_MAX];

    for (uint32_t i = 0; i < 3 * WAL_FDS_MAX; i++) {
        data[i] = (uint8_t)(i + 1);
        push_op(fx, (struct wal_op){.kind = WAL_OP_CREATE, .file = i, .length = 16});
        push_op(fx,
                (struct wal_op){.kind = WAL_OP_WRITE, .file = i, .data = make_bytes(data + i, 1)});
    }
    for (uint32_t i = 0; i < 3 * WAL_FDS_MAX; i++)
        push_op(fx, (struct wal_op){
                        .kind = WAL_OP_READ, .file = i, .length = 1, .into = read_back + i});
    submit_and_wait(fx);
    assert_memory_equal(read_back, data, sizeof data);
}

/* Operations complete in the order of submission, however they are split into batches.
 * Stopping the thread first performs all queued operations. */
static void ops_complete_in_submission_order(void **state)
{
    struct fixture *fx = *state;
    struct prng random = prng_seed(1);
    char path[96];
    struct stat st;
    static uint8_t data[64];

    push_op(fx, (struct wal_op){.kind = WAL_OP_CREATE, .file = 3, .length = 4096});
    for (uint32_t i = 0; i < 1000; i++) {
        push_op(fx,
                (struct wal_op){
                    .kind = WAL_OP_WRITE, .file = 3, .offset = i, .data = make_bytes(data, 64)});
        if (prng_chance(&random, 200)) push_op(fx, (struct wal_op){.kind = WAL_OP_SYNC, .file = 3});
        if (prng_chance(&random, 300)) work_thread_submit(fx->thread);
        if (prng_chance(&random, 50)) submit_and_wait(fx);
    }
    submit_and_wait(fx);
    push_op(fx, (struct wal_op){.kind = WAL_OP_CREATE, .file = 4, .length = 10});
    work_thread_stop(fx->thread);
    fx->thread = NULL;
    snprintf(path, sizeof path, "%s/wal-00000004", fx->dir);
    assert_int_equal(stat(path, &st), 0);
    assert_int_equal(st.st_size, 10);
}

/* Simulates a full disk with a limit on the file size. */
static void failed_create_leaves_no_file(void **state)
{
    struct fixture *fx = *state;
    const struct rlimit small = {1 << 20, RLIM_INFINITY};
    struct rlimit before;
    char path[96];

    signal(SIGXFSZ, SIG_IGN); /* With the signal ignored, write() fails with EFBIG. */
    assert_int_equal(getrlimit(RLIMIT_FSIZE, &before), 0);
    assert_int_equal(setrlimit(RLIMIT_FSIZE, &small), 0);
    push_op(fx, (struct wal_op){.kind = WAL_OP_CREATE, .file = 5, .length = FILE_BYTES});
    submit_and_wait(fx);
    assert_int_equal(setrlimit(RLIMIT_FSIZE, &before), 0);
    assert_int_equal(fx->results[0].error, EFBIG);
    snprintf(path, sizeof path, "%s/wal-00000005", fx->dir);
    assert_int_not_equal(access(path, F_OK), 0);
    push_op(fx, (struct wal_op){.kind = WAL_OP_CREATE, .file = 5, .length = FILE_BYTES});
    submit_and_wait(fx);
    assert_int_equal(fx->results[1].error, 0);
}

#define TEST(f) cmocka_unit_test_setup_teardown(f, setup, teardown)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(written_data_is_read_back),
        TEST(recreated_file_contains_zeros),
        TEST(failed_op_is_reported_and_later_ops_run),
        TEST(more_files_than_descriptors_are_served),
        TEST(ops_complete_in_submission_order),
        TEST(failed_create_leaves_no_file),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}

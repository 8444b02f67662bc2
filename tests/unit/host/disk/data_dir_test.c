/* SPDX-License-Identifier: Apache-2.0 */
/* Tests creating, locking and checking the server's data directory
 * (host/disk/data_dir.h). */
#include "host/disk/data_dir.h"

#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

#include "unit.h"

struct temp_dirs {
    char root[64], data[128];
};

static int make_temp_dir(void **state)
{
    struct temp_dirs *p = calloc(1, sizeof *p);

    check(p != NULL);
    strcpy(p->root, "/tmp/sennit-data-dir-XXXXXX");
    check(mkdtemp(p->root) != NULL);
    snprintf(p->data, sizeof p->data, "%s/data", p->root);
    *state = p;
    return 0;
}

static int remove_temp_dir(void **state)
{
    struct temp_dirs *p = *state;
    char command[128];

    snprintf(command, sizeof command, "rm -rf '%s'", p->root);
    const int status = system(command); /* NOLINT: mkdtemp() created the path. */
    free(p);
    return status;
}

static void put_file(const struct temp_dirs *p, const char *name, const char *text)
{
    char path[256];

    snprintf(path, sizeof path, "%s/%s", p->data, name);
    const int fd = open(path, O_WRONLY | O_CREAT | O_TRUNC, 0600);
    assert_true(fd >= 0);
    assert_int_equal(write(fd, text, strlen(text)), strlen(text));
    close(fd);
}

static void new_data_dir_is_fully_initialized(void **state)
{
    const struct temp_dirs *p = *state;
    struct data_dir d;
    struct data_dir_error error;
    char path[256], text[32] = {0};

    assert_true(data_dir_open(&d, p->data, &error));
    assert_true(d.is_new);
    assert_string_equal(d.path, p->data);
    assert_true(data_dir_sync(&d, &error));
    assert_int_equal(d.n_wal_files, 0);
    assert_int_equal(access(d.wal, F_OK), 0);
    assert_int_equal(access(d.store, F_OK), 0);
    data_dir_close(&d);
    snprintf(path, sizeof path, "%s/FORMAT", p->data);
    const int fd = open(path, O_RDONLY);
    assert_int_equal(read(fd, text, sizeof text - 1), 9);
    close(fd);
    assert_string_equal(text, "sennit 2\n");
    assert_true(data_dir_open(&d, p->data, &error)); /* Reopen the existing directory. */
    assert_false(d.is_new);
    data_dir_close(&d);
}

/* The mount point of a disk that was not mounted is an existing, empty directory. */
static void existing_empty_directory_counts_as_new(void **state)
{
    const struct temp_dirs *p = *state;
    struct data_dir d;
    struct data_dir_error error;

    assert_int_equal(mkdir(p->data, 0700), 0);
    assert_true(data_dir_open(&d, p->data, &error));
    assert_true(d.is_new);
    data_dir_close(&d);
}

static void only_log_files_are_listed(void **state)
{
    const struct temp_dirs *p = *state;
    struct data_dir d;
    struct data_dir_error error;

    assert_true(data_dir_open(&d, p->data, &error));
    data_dir_close(&d);
    put_file(p, "wal/wal-0000000a", "0123456789");
    put_file(p, "wal/wal-0000000a.bak", "x");
    put_file(p, "wal/wal-0000000A", "x");
    put_file(p, "wal/wal-fffffffe", "");
    assert_true(data_dir_open(&d, p->data, &error));
    assert_int_equal(d.n_wal_files, 2);
    for (uint32_t i = 0; i < 2; i++) {
        const bool first = d.wal_files[i].file == 10;
        assert_int_equal(d.wal_files[i].file, first ? 10 : 0xfffffffe);
        assert_int_equal(d.wal_files[i].length, first ? 10 : 0);
    }
    data_dir_close(&d);
}

static void second_open_reports_pid_of_lock_holder(void **state)
{
    const struct temp_dirs *p = *state;
    struct data_dir d, other;
    struct data_dir_error error;
    char pid[16];

    assert_true(data_dir_open(&d, p->data, &error));
    assert_false(data_dir_open(&other, p->data, &error));
    snprintf(pid, sizeof pid, "%ld", (long)getpid());
    assert_non_null(strstr(error.text, pid));
    assert_int_equal(error.exit_code, 1);
    data_dir_close(&d);
    assert_true(data_dir_open(&other, p->data, &error));
    data_dir_close(&other);
}

static void a_newer_format_is_refused(void **state)
{
    static const char *const texts[] = {"sennit 3\n", "sennit\n", "", "sennit 1", "redis 1\n"};
    const struct temp_dirs *p = *state;
    struct data_dir d;
    struct data_dir_error error;

    assert_true(data_dir_open(&d, p->data, &error));
    data_dir_close(&d);
    for (size_t i = 0; i < sizeof texts / sizeof texts[0]; i++) {
        put_file(p, "FORMAT", texts[i]);
        assert_false(data_dir_open(&d, p->data, &error));
        assert_int_equal(error.exit_code, 2);
        if (i == 0) assert_non_null(strstr(error.text, "newer"));
    }
}

static void data_dir_format_changes_only_on_request(void **state)
{
    const struct temp_dirs *p = *state;
    struct data_dir d;
    struct data_dir_error error;

    assert_false(data_dir_open_existing(&d, p->data, &error));
    assert_int_equal(error.exit_code, 2);
    assert_true(data_dir_open(&d, p->data, &error));
    data_dir_close(&d);
    put_file(p, "FORMAT", "sennit 1\n");
    assert_true(data_dir_open_existing(&d, p->data, &error));
    assert_int_equal(d.format, DATA_DIR_FORMAT_LMDB);
    assert_int_equal(data_dir_set_format(&d, DATA_DIR_FORMAT), 0);
    data_dir_close(&d);
    assert_true(data_dir_open(&d, p->data, &error));
    assert_int_equal(d.format, DATA_DIR_FORMAT);
    data_dir_close(&d);
}

static void foreign_directory_is_refused_and_untouched(void **state)
{
    const struct temp_dirs *p = *state;
    struct data_dir d;
    struct data_dir_error error;
    char path[256];

    assert_int_equal(mkdir(p->data, 0700), 0);
    put_file(p, "thesis.tex", "x");
    assert_false(data_dir_open(&d, p->data, &error));
    assert_int_equal(error.exit_code, 2);
    snprintf(path, sizeof path, "%s/FORMAT", p->data);
    assert_int_not_equal(access(path, F_OK), 0);
    snprintf(path, sizeof path, "%s/none/data", p->root);
    assert_false(data_dir_open(&d, path, &error));
    assert_int_equal(error.exit_code, 2);
    snprintf(path, sizeof path, "%s/thesis.tex", p->data);
    assert_false(data_dir_open(&d, path, &error));
    assert_int_equal(error.exit_code, 2);
}

#define TEST(f) cmocka_unit_test_setup_teardown(f, make_temp_dir, remove_temp_dir)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(new_data_dir_is_fully_initialized),
        TEST(existing_empty_directory_counts_as_new),
        TEST(only_log_files_are_listed),
        TEST(second_open_reports_pid_of_lock_holder),
        TEST(a_newer_format_is_refused),
        TEST(data_dir_format_changes_only_on_request),
        TEST(foreign_directory_is_refused_and_untouched),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the search for cgroup memory limits (host/os/memory_size.h) on directories that
 * imitate /proc/self and the cgroup file systems. */
#include "host/os/memory_size.h"

#include <ftw.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "unit.h"

#define V2_MOUNT "30 23 0:26 / v2 rw,nosuid shared:4 - cgroup2 cgroup2 rw,nsdelegate\n"
#define V1_UNLIMITED "9223372036854771712\n"

static char directory[64];

static int enter_directory(void **state)
{
    (void)state;
    strcpy(directory, "/tmp/sennit-cgroup-XXXXXX");
    return mkdtemp(directory) == NULL || chdir(directory) != 0;
}

static int remove_entry(const char *path, const struct stat *st, int type, struct FTW *ftw)
{
    (void)st;
    (void)type;
    (void)ftw;
    return remove(path);
}

static int remove_directory(void **state)
{
    (void)state;
    return chdir("/") != 0 || nftw(directory, remove_entry, 8, FTW_DEPTH | FTW_PHYS) != 0;
}

/* Writes a file, and creates its directories. */
static void write_file(const char *path, const char *text)
{
    char parent[256];

    for (const char *slash = path; (slash = strchr(slash, '/')) != NULL; slash++) {
        snprintf(parent, sizeof parent, "%.*s", (int)(slash - path), path);
        (void)mkdir(parent, 0700);
    }
    FILE *f = fopen(path, "w");
    assert_non_null(f);
    fputs(text, f);
    assert_int_equal(fclose(f), 0);
}

static void assert_limit(uint64_t bytes, const char *file)
{
    struct memory_size size;

    memory_size_detect("proc", &size);
    assert_int_equal(size.bytes, bytes);
    assert_string_equal(size.limit_file, file);
}

static void v2_container_sees_its_cgroup_as_the_root(void **state)
{
    (void)state;
    write_file("proc/cgroup", "0::/\n");
    write_file("proc/mountinfo", V2_MOUNT);
    write_file("v2/memory.max", "max\n");
    assert_limit(memory_size_of_machine(), "");
    write_file("v2/memory.max", "200000000\n");
    assert_limit(200000000, "v2/memory.max");
}

static void v2_lowest_limit_of_all_ancestors_applies(void **state)
{
    (void)state;
    write_file("proc/cgroup", "0::/system.slice/sennit@a:b.service\n");
    write_file("proc/mountinfo", V2_MOUNT);
    write_file("v2/system.slice/sennit@a:b.service/memory.max", "300000000\n");
    write_file("v2/other.slice/memory.max", "1000\n");
    assert_limit(300000000, "v2/system.slice/sennit@a:b.service/memory.max");
    write_file("v2/system.slice/memory.max", "200000000\n");
    assert_limit(200000000, "v2/system.slice/memory.max");
    write_file("v2/system.slice/sennit@a:b.service/memory.high", "100000000\n");
    assert_limit(100000000, "v2/system.slice/sennit@a:b.service/memory.high");
}

static void v1_container_mounts_its_cgroup_as_the_root(void **state)
{
    (void)state;
    write_file("proc/cgroup", "5:cpu,cpuacct:/x\n4:blkio,memory:/docker/ab/inner\n0::/\n");
    write_file("proc/mountinfo",
               V2_MOUNT "31 23 0:27 /docker/ab cpu ro - cgroup cgroup rw,cpu,cpuacct\n"
                        "32 23 0:28 /docker/a other ro - cgroup cgroup rw,blkio,memory\n"
                        "33 23 0:28 /docker/ab v\\0401 ro - cgroup cgroup rw,blkio,memory\n");
    write_file("cpu/memory.limit_in_bytes", "1000\n");
    write_file("other/memory.limit_in_bytes", "1000\n");
    write_file("v 1/inner/memory.limit_in_bytes", V1_UNLIMITED);
    write_file("v 1/memory.limit_in_bytes", V1_UNLIMITED);
    assert_limit(memory_size_of_machine(), "");
    write_file("v 1/memory.limit_in_bytes", "200000000\n");
    assert_limit(200000000, "v 1/memory.limit_in_bytes");
}

static void v1_limit_of_a_hidden_parent_applies(void **state)
{
    (void)state;
    write_file("proc/cgroup", "4:memory:/pod/container\n");
    write_file("proc/mountinfo", "33 23 0:28 /pod/container v1 ro - cgroup cgroup rw,memory\n");
    write_file("v1/memory.limit_in_bytes", V1_UNLIMITED);
    write_file("v1/memory.stat", "cache 4096\nhierarchical_memory_limit " V1_UNLIMITED);
    assert_limit(memory_size_of_machine(), "");
    write_file("v1/memory.stat", "cache 4096\nhierarchical_memory_limit 300000000\n"
                                 "hierarchical_memsw_limit 400000000\ntotal_rss 1\n");
    assert_limit(300000000, "v1/memory.stat");
}

static void missing_or_malformed_files_mean_no_limit(void **state)
{
    (void)state;
    assert_limit(memory_size_of_machine(), "");
    write_file("proc/cgroup", "\n:\n4:memory\n4:memory:\n0::/a\n");
    assert_limit(memory_size_of_machine(), "");
    write_file("proc/mountinfo", "\n - \n1 2 - cgroup2\n1 2 - cgroup\n" V2_MOUNT);
    write_file("v2/a/memory.max", "");
    write_file("v2/memory.max", "lots\n");
    assert_limit(memory_size_of_machine(), "");
}

#define TEST(f) cmocka_unit_test_setup_teardown(f, enter_directory, remove_directory)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(v2_container_sees_its_cgroup_as_the_root),
        TEST(v2_lowest_limit_of_all_ancestors_applies),
        TEST(v1_container_mounts_its_cgroup_as_the_root),
        TEST(v1_limit_of_a_hidden_parent_applies),
        TEST(missing_or_malformed_files_mean_no_limit),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the thread that measures disk and descriptor use. See usage.h. */
#include "host/disk/usage.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <time.h>
#include <unistd.h>

#include "host/disk/rollback.h"
#include "host/os/clock.h"

enum { MEASURE_INTERVAL_S = 2, STALE_AFTER_S = 30, STAT_BLOCK_BYTES = 512 };

/* The files stay open, so that the measurements still work when the process has no free
 * descriptor. A file that could not be opened is NULL or -1. */
static DIR *wal_dir, *store_dir, *fd_dir;
static int statm_fd;
/* The operator may delete this directory, so it is opened for each count. */
static char rollback_dir[DATA_DIR_PATH_MAX];

/* ---- measurements: each returns -1 if it fails ---- */

static int64_t measure_disk_free_bytes(void)
{
    struct statvfs disk;

    if (wal_dir == NULL || fstatvfs(dirfd(wal_dir), &disk) != 0) return -1;
    return (int64_t)(disk.f_bavail * disk.f_frsize);
}

static int64_t measure_disk_size_bytes(void)
{
    struct statvfs disk;

    if (wal_dir == NULL || fstatvfs(dirfd(wal_dir), &disk) != 0) return -1;
    return (int64_t)(disk.f_blocks * disk.f_frsize);
}

/* Returns the disk space of the files in a directory. Holes in a file do not count, and neither
 * does the file named `except`. */
static int64_t directory_bytes(DIR *dir, const char *except)
{
    int64_t bytes = 0;
    struct stat file;

    if (dir == NULL) return -1;
    rewinddir(dir);
    for (const struct dirent *e; (e = readdir(dir)) != NULL;)
        if (strcmp(e->d_name, except) != 0 && fstatat(dirfd(dir), e->d_name, &file, 0) == 0 &&
            S_ISREG(file.st_mode))
            bytes += (int64_t)file.st_blocks * STAT_BLOCK_BYTES;
    return bytes;
}

static int64_t measure_wal_bytes(void)
{
    return directory_bytes(wal_dir, "");
}

static int64_t measure_store_bytes(void)
{
    int64_t bytes = directory_bytes(store_dir, "reserve");

    if (bytes < 0) return -1;
    rewinddir(store_dir);
    for (const struct dirent *e; (e = readdir(store_dir)) != NULL;) {
        if (e->d_name[0] == '.') continue;
        const int fd = openat(dirfd(store_dir), e->d_name, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
        if (fd < 0 && errno != ENOTDIR && errno != ENOENT) return -1;
        DIR *inner = fd < 0 ? NULL : fdopendir(fd);
        if (inner == NULL) continue;
        bytes += directory_bytes(inner, "");
        closedir(inner);
    }
    return bytes;
}

static int64_t count_open_fds(void)
{
    struct stat all;
    int64_t n = 0;

    /* Linux 6.2 and later report the number as the size of the directory. */
    if (stat("/proc/self/fd", &all) == 0 && all.st_size > 0) return all.st_size;
    if (fd_dir == NULL) return -1;
    rewinddir(fd_dir);
    for (const struct dirent *e; (e = readdir(fd_dir)) != NULL;)
        n += e->d_name[0] != '.';
    return n;
}

static int64_t get_fd_limit(void)
{
    struct rlimit limit;

    return getrlimit(RLIMIT_NOFILE, &limit) == 0 ? (int64_t)limit.rlim_cur : -1;
}

static int64_t measure_virtual_memory(void)
{
    char pages[32] = "";

    if (pread(statm_fd, pages, sizeof pages - 1, 0) <= 0) return -1;
    return strtoll(pages, NULL, 10) * sysconf(_SC_PAGESIZE);
}

/* ---- the thread and its results ---- */

static struct measurement {
    const char *name;
    int64_t (*measure)(void);
    _Atomic int64_t value;
    _Atomic uint64_t valid_until_ns; /* When the measurement expires; 0 before the first one. */
} measurements[] = {
    {.name = "disk_free_bytes", .measure = measure_disk_free_bytes},
    {.name = "disk_size_bytes", .measure = measure_disk_size_bytes},
    {.name = "wal_bytes", .measure = measure_wal_bytes},
    {.name = "store_bytes", .measure = measure_store_bytes},
    {.name = "open_fds", .measure = count_open_fds},
    {.name = "max_fds", .measure = get_fd_limit},
    {.name = "virtual_memory_bytes", .measure = measure_virtual_memory},
};
enum { MEASUREMENTS = sizeof measurements / sizeof *measurements };

static void *usage_thread_main(void *unused)
{
    (void)unused;
    for (;;) {
        for (struct measurement *m = measurements; m < measurements + MEASUREMENTS; m++) {
            const int64_t value = m->measure();
            if (value < 0) continue;
            m->value = value;
            m->valid_until_ns = clock_coarse_ns() + STALE_AFTER_S * NS_PER_SEC;
        }
        sleep(MEASURE_INTERVAL_S);
        rollback_recount_files(rollback_dir);
    }
    return NULL;
}

int usage_start_thread(const struct data_dir *dir)
{
    pthread_t thread;

    wal_dir = opendir(dir->wal);
    store_dir = opendir(dir->store);
    fd_dir = opendir("/proc/self/fd");
    statm_fd = open("/proc/self/statm", O_RDONLY | O_CLOEXEC);
    memcpy(rollback_dir, dir->rollback, sizeof rollback_dir);
    rollback_recount_files(rollback_dir);
    const int error = pthread_create(&thread, NULL, usage_thread_main, NULL);
    return error != 0 ? error : pthread_detach(thread);
}

bool usage_get_info_field(const char *name, char *out, size_t out_bytes)
{
    struct timespec cpu;

    if (strcmp(name, "cpu_seconds") == 0) {
        if (clock_gettime(CLOCK_PROCESS_CPUTIME_ID, &cpu) != 0) return false;
        snprintf(out, out_bytes, "%lld.%06ld", (long long)cpu.tv_sec, cpu.tv_nsec / 1000);
        return true;
    }
    for (struct measurement *m = measurements; m < measurements + MEASUREMENTS; m++) {
        if (strcmp(name, m->name) != 0) continue;
        if (clock_coarse_ns() >= m->valid_until_ns) return false;
        snprintf(out, out_bytes, "%lld", (long long)m->value);
        return true;
    }
    return false;
}

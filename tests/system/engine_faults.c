/* SPDX-License-Identifier: Apache-2.0 */
/* An LD_PRELOAD library that gives a small store the shape of a large one, and makes its reads
 * fail.
 *
 * With this library, RocksDB compacts each new table file into small files, which fill several
 * levels and have several index and filter partitions. The file that READ_FAULT_FILE names, if any,
 * holds a struct read_fault. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <rocksdb/c.h>
#include <stdarg.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

#define REAL(name) ((__typeof__(&name))dlsym(RTLD_NEXT, #name))

void rocksdb_get_options_from_string(const rocksdb_options_t *base, const char *text,
                                     rocksdb_options_t *out, char **error)
{
    REAL(rocksdb_get_options_from_string)(base, text, out, error);
    rocksdb_options_set_level0_file_num_compaction_trigger(out, 1);
    rocksdb_options_set_target_file_size_base(out, 48 << 10);
    rocksdb_options_set_max_compaction_bytes(out, 200 << 10);
    rocksdb_options_set_max_bytes_for_level_base(out, 256 << 10);
}

rocksdb_block_based_table_options_t *rocksdb_block_based_options_create(void)
{
    rocksdb_block_based_table_options_t *options = REAL(rocksdb_block_based_options_create)();

    rocksdb_block_based_options_set_metadata_block_size(options, 100);
    return options;
}

/* The calls of one kind on the selected files are numbered from 0, and those from `first` up to,
 * but not including, `end` fail. */
struct read_fault {
    _Atomic int64_t n_calls;
    int64_t first, end, error;
    int64_t offset; /* Selects only the reads that include this byte, or all if it is negative. */
    char call[8], path_substring[48];
};

static struct read_fault *fault;

__attribute__((constructor)) static void map_fault_file(void)
{
    const char *path = getenv("READ_FAULT_FILE");

    if (path == NULL) return;
    fault = mmap(NULL, sizeof *fault, PROT_READ | PROT_WRITE, MAP_SHARED,
                 REAL(open)(path, O_RDWR | O_CLOEXEC), 0);
    if (fault == MAP_FAILED) abort();
}

static bool should_fail(const char *call, const char *path)
{
    if (fault == NULL || strcmp(fault->call, call) != 0 ||
        strstr(path, fault->path_substring) == NULL)
        return false;
    const int64_t n = fault->n_calls++;
    if (n < fault->first || n >= fault->end) return false;
    errno = (int)fault->error;
    return true;
}

static bool should_fail_on_descriptor(const char *call, int fd)
{
    char link[32], path[4096] = "";

    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    return fault != NULL && readlink(link, path, sizeof path - 1) > 0 && should_fail(call, path);
}

ssize_t pread(int fd, void *into, size_t len, off_t offset)
{
    const bool is_selected = fault != NULL &&
                             (fault->offset < 0 ||
                              (offset <= fault->offset && fault->offset < offset + (off_t)len));

    return is_selected && should_fail_on_descriptor("pread", fd)
               ? -1
               : REAL(pread)(fd, into, len, offset);
}

/* RocksDB reads its manifest and its log with this function. */
size_t(fread_unlocked)(void *into, size_t size, size_t n, FILE *file)
{
    size_t (*const real)(void *, size_t, size_t, FILE *) = dlsym(RTLD_NEXT, "fread_unlocked");

    return should_fail_on_descriptor("fread", fileno(file)) ? 0 : real(into, size, n, file);
}

int open(const char *path, int flags, ...)
{
    va_list arguments;

    va_start(arguments, flags);
    const bool has_mode = (flags & O_CREAT) != 0 || (flags & O_TMPFILE) == O_TMPFILE;
    const mode_t mode = has_mode ? va_arg(arguments, mode_t) : 0;
    va_end(arguments);
    return (flags & O_ACCMODE) == O_RDONLY && should_fail("open", path)
               ? -1
               : REAL(open)(path, flags, mode);
}

ssize_t pread64(int fd, void *into, size_t len, off64_t offset) __attribute__((alias("pread")));
int open64(const char *path, int flags, ...) __attribute__((alias("open")));

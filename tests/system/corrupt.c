/* SPDX-License-Identifier: Apache-2.0 */
/* An LD_PRELOAD library that corrupts single records above RocksDB's block checksums.
 *
 * A stored value starts with the checksums of its key and its contents (store/disk/checksum.h),
 * so that header identifies a record. If the directory CORRUPT_RECORDS_DIR has a file that is
 * named after a header in hexadecimal, reads return the file instead of the record. Writing the
 * record again deletes the file. corrupt.py creates the files. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <limits.h>
#include <rocksdb/c.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <unistd.h>

enum { HEADER_BYTES = 9 };

#define REAL(name) ((__typeof__(&name))dlsym(RTLD_NEXT, #name))

static bool format_replacement_path(const char *value, size_t len, char path[PATH_MAX])
{
    if (len < HEADER_BYTES) return false;
    int at = snprintf(path, PATH_MAX, "%s/", getenv("CORRUPT_RECORDS_DIR"));
    for (int i = 0; i < HEADER_BYTES; i++)
        at += snprintf(path + at, 3, "%02x", (unsigned char)value[i]);
    return true;
}

/* Returns `value` or its corrupt version, which stays valid until the thread reads another. */
static const char *substitute_corrupt_value(const char *value, size_t len)
{
    static _Thread_local void *mapped;
    static _Thread_local size_t mapped_len;
    char path[PATH_MAX];
    const int fd = format_replacement_path(value, len, path) ? open(path, O_RDONLY | O_CLOEXEC)
                                                             : -1;

    if (fd < 0) return value;
    if (mapped != NULL) munmap(mapped, mapped_len);
    mapped = mmap(NULL, mapped_len = len, PROT_READ, MAP_PRIVATE, fd, 0);
    if (mapped == MAP_FAILED) abort();
    close(fd);
    return mapped;
}

static void remove_replacement(const char *value, size_t len)
{
    char path[PATH_MAX];

    if (format_replacement_path(value, len, path)) unlink(path);
}

const char *rocksdb_pinnableslice_value(const rocksdb_pinnableslice_t *slice, size_t *len)
{
    const char *value = REAL(rocksdb_pinnableslice_value)(slice, len);

    return substitute_corrupt_value(value, *len);
}

const char *rocksdb_iter_value(const rocksdb_iterator_t *it, size_t *len)
{
    const char *value = REAL(rocksdb_iter_value)(it, len);

    return substitute_corrupt_value(value, *len);
}

void rocksdb_writebatch_put(rocksdb_writebatch_t *batch, const char *key, size_t key_len,
                            const char *value, size_t len)
{
    remove_replacement(value, len);
    REAL(rocksdb_writebatch_put)(batch, key, key_len, value, len);
}

void rocksdb_sstfilewriter_put(rocksdb_sstfilewriter_t *file, const char *key, size_t key_len,
                               const char *value, size_t len, char **error)
{
    remove_replacement(value, len);
    REAL(rocksdb_sstfilewriter_put)(file, key, key_len, value, len, error);
}

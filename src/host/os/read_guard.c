/* SPDX-License-Identifier: Apache-2.0 */
/* Replaces pread(). See read_guard.h. This file does not include unistd.h, which renames pread(). */
#include "host/os/read_guard.h"

#include <dlfcn.h>
#include <errno.h>
#include <pthread.h>
#include <string.h>
#include <sys/types.h>

#include "base/check.h"

typedef ssize_t pread_fn(int fd, void *into, size_t len, long offset);

static thread_local bool is_refusing;
static pread_fn *library_pread;

void read_guard_set(bool refuses_reads)
{
    is_refusing = refuses_reads;
}

static void find_library_pread(void)
{
#ifdef __SANITIZE_THREAD__
    /* The sanitizer's pread() would attribute RocksDB's reads to this file. It cannot see the locks
     * of RocksDB's cache, and would spend minutes on the false races of one large value. */
    void *symbol = dlsym(dlopen("libc.so.6", RTLD_LAZY), "pread");
#else
    void *symbol = dlsym(RTLD_NEXT, "pread");
#endif

    check(symbol != NULL);
    memcpy(&library_pread, &symbol, sizeof symbol);
}

__attribute__((visibility("default"), used)) pread_fn pread;

ssize_t pread(int fd, void *into, size_t len, long offset)
{
    static pthread_once_t once = PTHREAD_ONCE_INIT;

    if (is_refusing) {
        errno = EAGAIN;
        return -1;
    }
    check(pthread_once(&once, find_library_pread) == 0);
    return library_pread(fd, into, len, offset);
}

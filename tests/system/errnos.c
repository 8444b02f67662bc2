/* SPDX-License-Identifier: Apache-2.0 */
/* An LD_PRELOAD library that makes selected file operations of one process fail. The file
 * named by ERRNOS_FILE selects the failure and may change while the process runs. That
 * file holds an i32 errno (0 disables failures), 12 bytes for the name of the call, and
 * 48 bytes for a substring of the path. The errno HANGS blocks the call until the errno
 * changes. The call "merge-write" selects only the writes of RocksDB's compactions. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/inotify.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/uio.h>
#include <unistd.h>

enum { HANGS = -1 };

struct fault_spec {
    int32_t error;
    char call[12], path_substring[48];
};

static const volatile struct fault_spec *fault;

__attribute__((constructor)) static void map_fault_file(void)
{
    const char *path = getenv("ERRNOS_FILE");
    const int fd = path == NULL ? -1 : open(path, O_RDONLY | O_CLOEXEC);
    void *at;

    if (fd < 0) return;
    at = mmap(NULL, sizeof *fault, PROT_READ, MAP_SHARED, fd, 0);
    if (at != MAP_FAILED) fault = at;
}

static int is_compaction_thread(void)
{
    char name[16] = "";

    return prctl(PR_GET_NAME, name) == 0 && strncmp(name, "rocksdb:low", 11) == 0;
}

static int is_selected(const char *call)
{
    const char *selected = (const char *)fault->call;

    if (strcmp(selected, call) == 0) return 1;
    return strcmp(selected, "merge-write") == 0 && strcmp(call, "write") == 0 &&
           is_compaction_thread();
}

/* Sleeps until the errno changes. Polling would use CPU time, so the server would report that its
 * event loop is busy, which a real disk does not cause. */
static void wait_until_hang_ends(void)
{
    const int watcher = inotify_init1(IN_CLOEXEC);
    struct inotify_event event;

    if (inotify_add_watch(watcher, getenv("ERRNOS_FILE"), IN_MODIFY) < 0) abort();
    while (fault->error == HANGS)
        if (read(watcher, &event, sizeof event) < 0 && errno != EINTR) abort();
    close(watcher);
}

static int should_fail(const char *call, int fd)
{
    char link[32], path[4096] = "";

    /* Return a copy of the shared value. If the value changed to 0 in between, a failed
     * write would look successful. */
    const int error = fault != NULL ? fault->error : 0;
    if (error == 0) return 0;
    if (!is_selected(call)) return 0;
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    if (readlink(link, path, sizeof path - 1) < 0) return 0;
    if (strstr(path, (const char *)fault->path_substring) == NULL) return 0;
    /* The failure may have ended meanwhile, and its cleared substring matches every file. */
    if (fault->error != error) return 0;
    if (error == HANGS) wait_until_hang_ends();
    errno = error;
    return error != HANGS;
}

#define REAL(name) ((__typeof__(&name))dlsym(RTLD_NEXT, #name))

ssize_t pread(int fd, void *into, size_t len, off_t offset)
{
    return should_fail("read", fd) ? -1 : REAL(pread)(fd, into, len, offset);
}

ssize_t pread64(int fd, void *into, size_t len, off64_t offset)
{
    return should_fail("read", fd) ? -1 : REAL(pread64)(fd, into, len, offset);
}

ssize_t write(int fd, const void *at, size_t len)
{
    return should_fail("write", fd) ? -1 : REAL(write)(fd, at, len);
}

ssize_t pwrite(int fd, const void *at, size_t len, off_t offset)
{
    return should_fail("write", fd) ? -1 : REAL(pwrite)(fd, at, len, offset);
}

ssize_t pwrite64(int fd, const void *at, size_t len, off64_t offset)
{
    return should_fail("write", fd) ? -1 : REAL(pwrite64)(fd, at, len, offset);
}

ssize_t writev(int fd, const struct iovec *parts, int n)
{
    return should_fail("write", fd) ? -1 : REAL(writev)(fd, parts, n);
}

int fdatasync(int fd)
{
    return should_fail("sync", fd) ? -1 : REAL(fdatasync)(fd);
}

int fsync(int fd)
{
    return should_fail("sync", fd) ? -1 : REAL(fsync)(fd);
}

int fallocate(int fd, int mode, off_t offset, off_t len)
{
    return should_fail("allocate", fd) ? -1 : REAL(fallocate)(fd, mode, offset, len);
}

int fallocate64(int fd, int mode, off64_t offset, off64_t len)
{
    return should_fail("allocate", fd) ? -1 : REAL(fallocate64)(fd, mode, offset, len);
}

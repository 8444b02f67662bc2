/* SPDX-License-Identifier: Apache-2.0 */
/* An LD_PRELOAD library that logs the directory changes and directory syncs of a process
 * to the file named by SYNCED_LOG, one per line:
 *
 *      + PATH    A file or directory now has this name.
 *      - PATH    This name was removed.
 *      = PATH    A sync of this directory has started. If the sync succeeds, the
 *                changes on earlier lines are durable. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#define REAL(name) ((__typeof__(&name))dlsym(RTLD_NEXT, #name))

static int log_fd = -1;

__attribute__((constructor)) static void open_log(void)
{
    const char *path = getenv("SYNCED_LOG");

    if (path != NULL) log_fd = REAL(open)(path, O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0600);
}

/* Appends one line to the log, with the absolute path of `name`. Symbolic links in the
 * directory part are resolved. */
static void log_change(char marker, int dir, const char *name)
{
    char path[PATH_MAX], resolved_dir[PATH_MAX], line[PATH_MAX + 8], from[64];
    const int error = errno;

    if (name[0] != '/' && dir != AT_FDCWD) {
        snprintf(from, sizeof from, "/proc/self/fd/%d", dir);
        const ssize_t len = readlink(from, path, sizeof path - 1);
        if (len < 0) abort();
        path[len] = 0;
        strncat(strncat(path, "/", sizeof path - strlen(path) - 1), name,
                sizeof path - strlen(path) - 1);
    } else {
        snprintf(path, sizeof path, "%s", name);
    }
    while (strlen(path) > 1 && path[strlen(path) - 1] == '/')
        path[strlen(path) - 1] = 0;
    char *last = strrchr(path, '/');
    if (last != NULL) *last++ = 0;
    if (realpath(last == NULL ? "." : path[0] == 0 ? "/" : path, resolved_dir) == NULL) abort();
    const int len = snprintf(line, sizeof line, "%c %s/%s\n", marker, resolved_dir,
                             last == NULL ? path : last);
    if (log_fd >= 0 && write(log_fd, line, (size_t)len) != len) abort();
    errno = error;
}

static int open_and_log(int dir, const char *path, int flags, mode_t mode)
{
    const int error = errno;
    const int is_new = (flags & O_CREAT) != 0 && faccessat(dir, path, F_OK, 0) != 0;
    errno = error;
    /* ThreadSanitizer learns of a new descriptor from open(), but not from openat(). */
    const int fd = dir == AT_FDCWD ? REAL(open)(path, flags, mode)
                                   : REAL(openat)(dir, path, flags, mode);

    if (fd >= 0 && is_new) log_change('+', dir, path);
    return fd;
}

#define OPEN(dir)                                                                                  \
    {                                                                                              \
        va_list args;                                                                              \
        va_start(args, flags);                                                                     \
        const mode_t mode = (flags & O_CREAT) != 0 ? va_arg(args, mode_t) : 0;                     \
        va_end(args);                                                                              \
        return open_and_log(dir, path, flags, mode);                                               \
    }
int open(const char *path, int flags, ...)
    OPEN(AT_FDCWD) int open64(const char *path, int flags, ...)
        OPEN(AT_FDCWD) int openat(int dir, const char *path, int flags, ...)
            OPEN(dir) int openat64(int dir, const char *path, int flags, ...) OPEN(dir)

                int mkdir(const char *path, mode_t mode)
{
    const int failed = REAL(mkdir)(path, mode);

    if (!failed) log_change('+', AT_FDCWD, path);
    return failed;
}

int renameat(int from_dir, const char *from, int to_dir, const char *to)
{
    const int failed = REAL(renameat)(from_dir, from, to_dir, to);

    if (!failed) {
        log_change('-', from_dir, from);
        log_change('+', to_dir, to);
    }
    return failed;
}

int rename(const char *from, const char *to)
{
    return renameat(AT_FDCWD, from, AT_FDCWD, to);
}

int unlink(const char *path)
{
    const int failed = REAL(unlink)(path);

    if (!failed) log_change('-', AT_FDCWD, path);
    return failed;
}

int fsync(int fd)
{
    struct stat st;

    if (fstat(fd, &st) == 0 && S_ISDIR(st.st_mode)) log_change('=', fd, ".");
    return REAL(fsync)(fd);
}

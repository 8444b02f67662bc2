/* SPDX-License-Identifier: Apache-2.0 */
/* Reads and writes whole files, and makes files and directory entries durable. */
#pragma once

#include <errno.h>
#include <fcntl.h>
#include <unistd.h>

#include "base/buf.h"

/* Appends the rest of the file `fd` to `out`, but stops once `out` has more than `bytes_max` bytes.
 * Returns false and sets errno on failure. */
static inline MUST_USE bool read_fully(int fd, struct buf *out, size_t bytes_max)
{
    for (ssize_t n = 1; n != 0 && out->len <= bytes_max;) {
        buf_reserve(out, 4096);
        n = read(fd, out->at + out->len, out->cap - out->len);
        if (n < 0 && errno != EINTR) return false;
        if (n > 0) out->len += (size_t)n;
    }
    return true;
}

/* Writes all of `bytes` to `fd`. Returns false and sets errno on failure. */
static inline MUST_USE bool write_fully(int fd, struct bytes bytes)
{
    while (bytes.len > 0) {
        const ssize_t n = write(fd, bytes.at, bytes.len);
        if (n < 0 && errno != EINTR) return false;
        if (n > 0) bytes = (struct bytes){bytes.at + n, bytes.len - (size_t)n};
    }
    return true;
}

/* Syncs and closes `fd`, which is the result of open(). Returns 0 or an errno. */
static inline int fsync_and_close(int fd)
{
    if (fd < 0) return errno;
    const int error = fsync(fd) == 0 ? 0 : errno;
    close(fd);
    return error;
}

/* Syncs the directory `path`. Returns 0 or an errno. */
static inline int fsync_directory(const char *path)
{
    return fsync_and_close(open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC));
}

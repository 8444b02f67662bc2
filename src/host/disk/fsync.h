/* SPDX-License-Identifier: Apache-2.0 */
/* Writes files, and makes files and directory entries durable. */
#pragma once

#include <errno.h>
#include <fcntl.h>
#include <unistd.h>

#include "base/bytes.h"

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

/* SPDX-License-Identifier: Apache-2.0 */
/* Makes files and directory entries durable. */
#pragma once

#include <errno.h>
#include <fcntl.h>
#include <unistd.h>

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

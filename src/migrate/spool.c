/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the on-disk queue of spool.h. */
#include "migrate/spool.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

int spool_file_create(const char *directory)
{
    char path[PATH_MAX];

    if (snprintf(path, sizeof path, "%s/sennit-spool-XXXXXX", directory) >= PATH_MAX) {
        errno = ENAMETOOLONG;
        return -1;
    }
    const int fd = mkostemp(path, O_CLOEXEC);
    if (fd >= 0) unlink(path);
    return fd;
}

bool spool_file_append(int fd, uint64_t *end, struct bytes data)
{
    while (data.len > 0) {
        const ssize_t n = pwrite(fd, data.at, data.len, (off_t)*end);
        if (n < 0 && errno == EINTR) continue;
        if (n < 0) return false;
        *end += (uint64_t)n;
        data = (struct bytes){data.at + n, data.len - (size_t)n};
    }
    return true;
}

bool spool_open(struct spool *s, const char *directory)
{
    *s = (struct spool){.read_fd = spool_file_create(directory), .write_fd = -1};
    if (s->read_fd >= 0) s->write_fd = spool_file_create(directory);
    return s->write_fd >= 0;
}

void spool_close(struct spool *s)
{
    if (s->read_fd >= 0) close(s->read_fd);
    if (s->write_fd >= 0) close(s->write_fd);
}

bool spool_clear(struct spool *s)
{
    s->read_offset = s->read_end = s->write_end = 0;
    return ftruncate(s->read_fd, 0) == 0 && ftruncate(s->write_fd, 0) == 0;
}

bool spool_write(struct spool *s, struct bytes data)
{
    return spool_file_append(s->write_fd, &s->write_end, data);
}

/* Exchanges the two files after the reader has drained its file. A small file is reused
 * as it is, which saves a system call for each batch of commands. */
static bool swap_files(struct spool *s)
{
    enum { REUSE_BYTES_MAX = 4 << 20 };

    if (s->read_end > REUSE_BYTES_MAX && ftruncate(s->read_fd, REUSE_BYTES_MAX) != 0) return false;
    *s = (struct spool){.read_fd = s->write_fd, .write_fd = s->read_fd, .read_end = s->write_end};
    return true;
}

bool spool_read(struct spool *s, struct buf *out, size_t max_bytes)
{
    while (max_bytes > 0 && spool_unread_bytes(s) > 0) {
        if (s->read_offset == s->read_end && !swap_files(s)) return false;
        const uint64_t left = s->read_end - s->read_offset;
        const size_t len = left < max_bytes ? (size_t)left : max_bytes;
        buf_reserve(out, len);
        const ssize_t n = pread(s->read_fd, out->at + out->len, len, (off_t)s->read_offset);
        if (n < 0 && errno == EINTR) continue;
        if (n == 0) errno = EIO;
        if (n <= 0) return false;
        out->len += (size_t)n;
        s->read_offset += (uint64_t)n;
        max_bytes -= (size_t)n;
    }
    return true;
}

uint64_t spool_unread_bytes(const struct spool *s)
{
    return s->read_end - s->read_offset + s->write_end;
}

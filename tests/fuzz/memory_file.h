/* SPDX-License-Identifier: Apache-2.0 */
/* A file in memory, for parsers that read a path or a descriptor. */
#pragma once

#include <stdio.h>
#include <sys/mman.h>
#include <unistd.h>

#include "base/bytes.h"

struct memory_file {
    int fd; /* The caller closes the descriptor. */
    char path[32];
};

/* Returns a new file with this content, which is open at its start. */
static inline struct memory_file memory_file_new(struct bytes content)
{
    struct memory_file f = {.fd = memfd_create("input", MFD_CLOEXEC)};

    check(f.fd >= 0);
    check(content.len == 0 || pwrite(f.fd, content.at, content.len, 0) == (ssize_t)content.len);
    snprintf(f.path, sizeof f.path, "/proc/self/fd/%d", f.fd);
    return f;
}

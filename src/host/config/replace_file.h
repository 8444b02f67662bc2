/* SPDX-License-Identifier: Apache-2.0 */
/* Replaces the content of a file that the operator owns, atomically and durably:
 *
 *      replace_file_begin()   resolves links, locks the directory and reads the file
 *      replace_file_commit()  writes and syncs a temporary file, and renames it
 *      replace_file_end()     releases everything; also required after a failure
 *
 * The new file gets the owner, group, mode and extended attributes (such as an ACL) of
 * the old one. After a failure or a crash, the file has either its old or its new
 * content. The lock serializes servers that share one file. An editor takes no such lock,
 * so the commit fails if the file has changed since it was read.
 *
 * The functions block, and must not run on the event loop. On failure, they return false
 * and write the cause to `error`. */
#pragma once

#include <limits.h>
#include <sys/stat.h>

#include "base/buf.h"

struct replace_file {
    char path[PATH_MAX], directory[PATH_MAX]; /* Symbolic links are resolved. */
    int fd, directory_fd;
    struct stat before;
    char error[800];
};

/* Appends the content of the file at `path`, at most `bytes_max` bytes, to `content`. */
MUST_USE bool replace_file_begin(struct replace_file *f, const char *path, size_t bytes_max,
                                 struct buf *content);
/* Replaces the file's content. */
MUST_USE bool replace_file_commit(struct replace_file *f, struct bytes content);
/* Closes the file and unlocks its directory. */
void replace_file_end(struct replace_file *f);

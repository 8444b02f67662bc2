/* SPDX-License-Identifier: Apache-2.0 */
/* Publishes a file atomically: after a crash, the final name has all of the new contents or
 * none. The caller writes the file under a temporary name on the same file system. */
#pragma once

#include "host/os/file_io.h"

/* A path, relative to a directory as in openat(). */
struct path_at {
    int dir_fd;
    const char *path;
};

enum publish_mode {
    PUBLISH_REPLACE,
    /* Fails if the final name exists. Some file systems cannot check that atomically, so the caller
     * must lock the temporary name against other writers. */
    PUBLISH_NO_REPLACE,
    /* Skips the sync of the directory, so a crash may bring the previous file back. */
    PUBLISH_REPLACE_LAZILY,
};

enum publish_result {
    PUBLISH_DONE,
    PUBLISH_FILE_SYNC_FAILED,
    PUBLISH_RENAME_FAILED,
    PUBLISH_DIRECTORY_SYNC_FAILED, /* The file already has its final name. */
};

/* Syncs `fd`, which is the open file or directory `from`, renames `from` to `to`, and syncs the
 * directory that contains `to`. Sets errno on failure. `fd` stays open. */
MUST_USE enum publish_result publish_file(int fd, struct path_at from, struct path_at to,
                                          enum publish_mode mode);
/* Syncs the directory `dir`. Returns false and sets errno on failure. */
MUST_USE bool sync_directory_at(struct path_at dir);
/* Deletes a directory with its contents, such as one that could not be published. Follows no
 * symbolic links. Returns false and sets errno on failure. */
bool remove_directory_tree(const char *path);

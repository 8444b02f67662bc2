/* SPDX-License-Identifier: Apache-2.0 */
/* Performs the file operations of the write-ahead log (src/wal) synchronously, in one
 * directory.
 *
 * A copy-on-write file system such as btrfs needs free space even to overwrite a file, at
 * least for its metadata. On such a file system, a file named `reserve_path` is created before
 * any segment. The reserve is deleted when a write fails on a full disk or quota, so that
 * the WAL can continue. */
#pragma once

#include <stdio.h>

#include "wal/wal.h"

enum { WAL_FDS_MAX = 16, WAL_DIR_MAX = 4200, WAL_ZEROS_BYTES = 64 << 10 };

struct wal_cached_fd {
    int fd; /* -1 if this cache entry is unused. */
    uint32_t file;
    /* Value of wal_dir.use_counter when this descriptor was last used, for LRU eviction from the
     * descriptor cache. */
    uint64_t last_use;
};

struct wal_dir {
    char path[WAL_DIR_MAX];
    struct wal_cached_fd fds[WAL_FDS_MAX];
    uint64_t use_counter;
    bool is_copy_on_write; /* True for a file system such as btrfs. */
    /* A buffer of WAL_ZEROS_BYTES zero bytes, for filling new segments. */
    uint8_t *zeros;
};

/* Initializes `d` for the WAL directory `path`. */
void wal_dir_init(struct wal_dir *d, const char *path);
/* Closes the cached descriptors and frees the buffer. */
void wal_dir_free(struct wal_dir *d);
/* Performs one operation, and returns 0 or an errno. Sets *n_read to the number of bytes read. */
int wal_dir_perform_op(struct wal_dir *d, const struct wal_op *op, uint64_t *n_read);

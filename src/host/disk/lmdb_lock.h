/* SPDX-License-Identifier: Apache-2.0 */
/* Keeps LMDB's lock file in memory.
 *
 * LMDB maps lock.mdb and records its readers there. Writing to a mapped file raises
 * SIGBUS if the file system has no space for the page. That happens on a full tmpfs, and
 * on a full btrfs even for pages that were written before. Only this process uses the
 * file, because the data directory is locked. So the file is a memfd, which no file
 * system limits.
 *
 * LMDB expects lock.mdb and data.mdb in one directory. We therefore give LMDB a temporary
 * directory with two symbolic links. That directory is in /dev/shm, so that a server can
 * start on a full disk, or else in the store's directory. If neither works, or /proc is
 * not mounted, lock.mdb is an ordinary file in the store's directory. */
#pragma once

#include "host/disk/kv_lmdb.h"

struct lmdb_lock {
    char dir[KV_LMDB_DIR_MAX + 32]; /* The directory to pass to mdb_env_open(). */
    int memory_fd; /* The memfd, or -1 if lock.mdb is an ordinary file. */
};

/* Prepares a lock file with space for `readers` readers of the store in `store_dir`.
 * Returns 0 or an errno. */
int lmdb_lock_prepare(struct lmdb_lock *lock, const char *store_dir, uint32_t readers);
/* Removes the temporary directory of symbolic links that lmdb_lock_prepare() created.
 * Call this function after mdb_env_open(), whatever the result. */
void lmdb_lock_finish(struct lmdb_lock *lock);

/* SPDX-License-Identifier: Apache-2.0 */
/* Keeps LMDB's lock file in memory. lmdb_lock.h explains why and how. */
#include "host/disk/lmdb_lock.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <unistd.h>

enum { LINK_PATH_MAX = KV_LMDB_DIR_MAX + 48, READER_BYTES = 64 };

static const char *const link_names[] = {"data.mdb", "lock.mdb"};

static void remove_links(const struct lmdb_lock *lock)
{
    char path[LINK_PATH_MAX];

    for (size_t i = 0; i < 2; i++) {
        snprintf(path, sizeof path, "%s/%s", lock->dir, link_names[i]);
        (void)unlink(path);
    }
    (void)rmdir(lock->dir);
}

/* Creates a temporary directory in `parent` with two symbolic links: data.mdb points to
 * targets[0], and lock.mdb points to targets[1]. */
static bool create_links(struct lmdb_lock *lock, const char *parent,
                         const char *const targets[2])
{
    char path[LINK_PATH_MAX];

    snprintf(lock->dir, sizeof lock->dir, "%s/sennit-XXXXXX", parent);
    if (mkdtemp(lock->dir) == NULL) return false;
    for (size_t i = 0; i < 2; i++) {
        snprintf(path, sizeof path, "%s/%s", lock->dir, link_names[i]);
        if (symlink(targets[i], path) == 0 && access(path, R_OK | W_OK) == 0) continue;
        remove_links(lock);
        return false;
    }
    return true;
}

/* Allocates the blocks of an ordinary lock file, so that a full disk is an error here and
 * not a SIGBUS later. */
static int allocate_file(const char *store_dir, uint32_t readers)
{
    char path[LINK_PATH_MAX];

    snprintf(path, sizeof path, "%s/lock.mdb", store_dir);
    const int fd = open(path, O_RDWR | O_CREAT | O_CLOEXEC, 0600);
    if (fd < 0) return errno;
    const int error = posix_fallocate(fd, 0, ((off_t)readers + 4) * READER_BYTES);
    close(fd);
    return error;
}

int lmdb_lock_prepare(struct lmdb_lock *lock, const char *store_dir, uint32_t readers)
{
    char store[PATH_MAX], data[PATH_MAX + 16], memory[32];
    const char *const targets[] = {data, memory};

    if (realpath(store_dir, store) == NULL) return errno;
    snprintf(data, sizeof data, "%s/data.mdb", store);
    lock->memory_fd = memfd_create("lock.mdb", MFD_CLOEXEC);
    if (lock->memory_fd >= 0) {
        snprintf(memory, sizeof memory, "/proc/self/fd/%d", lock->memory_fd);
        if (create_links(lock, "/dev/shm", targets) || create_links(lock, store, targets))
            return 0;
        close(lock->memory_fd);
        lock->memory_fd = -1;
    }
    snprintf(lock->dir, sizeof lock->dir, "%s", store);
    return allocate_file(store, readers);
}

void lmdb_lock_finish(struct lmdb_lock *lock)
{
    if (lock->memory_fd < 0) return;
    remove_links(lock);
    close(lock->memory_fd);
}

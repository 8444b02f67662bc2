/* SPDX-License-Identifier: Apache-2.0 */
/* Creates, reads, writes, syncs and deletes WAL segment files, with a small cache of open
 * descriptors. See wal_file.h. */
#include "host/disk/wal_file.h"

#include <errno.h>
#include <fcntl.h>
#include <linux/fs.h>
#include <linux/magic.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <sys/vfs.h>
#include <time.h>
#include <unistd.h>

#include "host/os/allocation.h"
#include "host/os/file_io.h"

#define ZFS_MAGIC 0x2fc12fc1
#define BCACHEFS_MAGIC 0xca451a4e

enum { RESERVE_BYTES = 16 << 20, WRITE_BACK_BYTES = 1 << 20 };
static_assert(WRITE_BACK_BYTES % WAL_ZEROS_BYTES == 0,
              "preallocate_file() must reach each multiple");
enum { PATH_BYTES_MAX = WAL_DIR_MAX + 16, OPEN_TRIES = 500, OPEN_PAUSE_MS = 20 };

void wal_dir_init(struct wal_dir *d, const char *path)
{
    *d = (struct wal_dir){0};
    check(strlen(path) < sizeof d->path);
    snprintf(d->path, sizeof d->path, "%s", path);
    for (size_t i = 0; i < WAL_FDS_MAX; i++)
        d->fds[i].fd = -1;
    d->zeros = calloc_or_exit(1, WAL_ZEROS_BYTES);
    struct statfs fs;
    d->is_copy_on_write = statfs(path, &fs) == 0 &&
                          (fs.f_type == BTRFS_SUPER_MAGIC || fs.f_type == ZFS_MAGIC ||
                           fs.f_type == BCACHEFS_MAGIC);
}

void wal_dir_free(struct wal_dir *d)
{
    for (size_t i = 0; i < WAL_FDS_MAX; i++)
        if (d->fds[i].fd >= 0) close(d->fds[i].fd);
    free(d->zeros);
}

static void format_file_path(const struct wal_dir *d, uint32_t file, char name[PATH_BYTES_MAX])
{
    snprintf(name, PATH_BYTES_MAX, "%s/%s", d->path, wal_file_name(file).text);
}

static void close_cached_fd(struct wal_dir *d, uint32_t file)
{
    for (size_t i = 0; i < WAL_FDS_MAX; i++) {
        struct wal_cached_fd *f = &d->fds[i];
        if (f->fd < 0 || f->file != file) continue;
        close(f->fd);
        f->fd = -1;
    }
}

/* Returns a free entry of the descriptor cache, closing the least recently used
 * descriptor if necessary.
 *
 * The segment being written is evicted only if reads use all other entries between two
 * writes. Even that is safe: an unreported write-back error stays with the inode, and the
 * next fdatasync on a new descriptor returns it (errseq_t, since Linux 4.16). */
static struct wal_cached_fd *reclaim_fd_entry(struct wal_dir *d)
{
    struct wal_cached_fd *oldest = &d->fds[0];

    for (size_t i = 0; i < WAL_FDS_MAX; i++) {
        struct wal_cached_fd *f = &d->fds[i];
        if (f->fd < 0) return f;
        if (f->last_use < oldest->last_use) oldest = f;
    }
    close(oldest->fd);
    oldest->fd = -1;
    return oldest;
}

/* Opens a file, and retries for a while if the process is out of descriptors, which is a
 * transient condition. Creating a file is not retried here, because the write-ahead log
 * module (src/wal) handles a failed WAL_OP_CREATE itself. */
static int open_with_retries(const char *name, int flags)
{
    static const struct timespec pause = {.tv_nsec = OPEN_PAUSE_MS * 1000000L};

    for (int tries = 0;; tries++) {
        const int fd = open(name, flags, 0600);
        if (fd >= 0 || (errno != EMFILE && errno != ENFILE)) return fd;
        if (tries == OPEN_TRIES || (flags & O_CREAT) != 0) return fd;
        nanosleep(&pause, NULL);
    }
}

/* Returns a descriptor for a segment, from the cache if possible, or -errno. */
static int open_segment(struct wal_dir *d, uint32_t file, int extra_flags)
{
    char name[PATH_BYTES_MAX];

    for (size_t i = 0; i < WAL_FDS_MAX; i++) {
        struct wal_cached_fd *f = &d->fds[i];
        if (f->fd < 0 || f->file != file) continue;
        f->last_use = ++d->use_counter;
        return f->fd;
    }
    format_file_path(d, file, name);
    const int fd = open_with_retries(name, O_RDWR | O_CLOEXEC | extra_flags);
    if (fd < 0) return -errno;
    *reclaim_fd_entry(d) = (struct wal_cached_fd){fd, file, ++d->use_counter};
    return fd;
}

static int pwrite_all(int fd, const uint8_t *at, uint64_t len, uint64_t offset)
{
    while (len > 0) {
        const ssize_t n = pwrite(fd, at, len, (off_t)offset);
        if (n < 0 && errno == EINTR) continue;
        if (n < 0) return errno;
        /* POSIX gives no reason for a write of zero bytes. The usual cause is a full
         * disk. */
        if (n == 0) return ENOSPC;
        at += n;
        len -= (uint64_t)n;
        offset += (uint64_t)n;
    }
    return 0;
}

static int pread_all(int fd, uint8_t *into, uint64_t len, uint64_t offset, uint64_t *n_read)
{
    *n_read = 0;
    while (*n_read < len) {
        const ssize_t n = pread(fd, into + *n_read, len - *n_read, (off_t)(offset + *n_read));
        if (n < 0 && errno == EINTR) continue;
        if (n < 0) return errno;
        if (n == 0) break;
        *n_read += (uint64_t)n;
    }
    return 0;
}

/* Disables copy-on-write for a file on btrfs, so that overwriting a block needs no free
 * space. This also disables btrfs checksums, but the WAL has its own. Other file systems
 * do not support the flag. */
static void disable_copy_on_write(int fd)
{
    int flags = 0;

    if (ioctl(fd, FS_IOC_GETFLAGS, &flags) != 0) return;
    flags |= FS_NOCOW_FL;
    (void)ioctl(fd, FS_IOC_SETFLAGS, &flags);
}

/* Waits for the write-back that the previous call has started, and starts writing the other
 * changed pages before offset `upto`. One sync of a whole new file would occupy the disk and
 * delay the syncs of the current segment. Returns 0 or an errno. */
static int advance_write_back(int fd, uint64_t upto)
{
    if (sync_file_range(fd, 0, (off_t)upto, SYNC_FILE_RANGE_WAIT_BEFORE | SYNC_FILE_RANGE_WRITE) ==
        0)
        return 0;
    /* The kernel reports a write error only once, so return it. */
    return errno == ENOSYS || errno == EINVAL || errno == EPERM ? 0 : errno;
}

/* Returns false if the disk of `fd` is known to have less than `bytes` of free space. */
static bool may_have_free_space(int fd, uint64_t bytes)
{
    struct statvfs disk;

    if (fstatvfs(fd, &disk) != 0 || disk.f_blocks == 0) return true;
    return (uint64_t)(geteuid() == 0 ? disk.f_bfree : disk.f_bavail) * disk.f_frsize >= bytes;
}

/* Allocates a new file and fills it with zeros. Returns 0 or an errno.
 *
 * fallocate() comes first, so that a full disk fails immediately. Writing the zeros makes
 * later syncs faster, because overwriting a block commits no file system metadata. No
 * zeros are written to a file that will not be recycled (op->is_oversized). The writes are small,
 * because a kernel without preemption does not yield the CPU during a write. */
static int preallocate_file(struct wal_dir *d, int fd, const struct wal_op *op)
{
    /* A failing fallocate() takes all free space for a moment, which would abort a compaction. */
    if (!may_have_free_space(fd, op->length)) return ENOSPC;
    int error = fallocate(fd, 0, 0, (off_t)op->length) == 0 ? 0 : errno;

    if (error == 0 && op->is_oversized) return 0;
    if (error != ENOSPC && error != EDQUOT && error != EFBIG)
        error = 0; /* The file system does not support fallocate(). */
    for (uint64_t at = 0; error == 0 && at < op->length; at += WAL_ZEROS_BYTES) {
        const uint64_t left = op->length - at;
        error = pwrite_all(fd, d->zeros, left < WAL_ZEROS_BYTES ? left : WAL_ZEROS_BYTES, at);
        if (error == 0 && at > 0 && at % WRITE_BACK_BYTES == 0) error = advance_write_back(fd, at);
    }
    return error;
}

static const char *format_reserve_path(const struct wal_dir *d, char name[PATH_BYTES_MAX])
{
    snprintf(name, PATH_BYTES_MAX, "%s/reserve", d->path);
    return name;
}

static int ensure_reserve_file(struct wal_dir *d)
{
    const struct wal_op reserve_op = {.length = RESERVE_BYTES};
    char name[PATH_BYTES_MAX];
    struct stat st;

    if (!d->is_copy_on_write ||
        (stat(format_reserve_path(d, name), &st) == 0 && st.st_size == RESERVE_BYTES))
        return 0;
    const int fd = open(name, O_RDWR | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);
    if (fd < 0) return errno;
    int error = preallocate_file(d, fd, &reserve_op);
    if (error == 0 && fsync(fd) != 0) error = errno;
    close(fd);
    if (error != 0) unlink(name);
    return error;
}

/* Deletes the reserve file, which exists only to set disk space aside, if `error` means a
 * full disk or quota. Returns true if the file was deleted. The space becomes free only
 * after the file system has synced the deletion. */
static bool free_reserve_if_disk_full(const struct wal_dir *d, int error)
{
    char name[PATH_BYTES_MAX];

    if (!d->is_copy_on_write || (error != ENOSPC && error != EDQUOT)) return false;
    if (unlink(format_reserve_path(d, name)) != 0) return false;
    const int fd = open(d->path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (fd < 0) return false;
    (void)syncfs(fd);
    close(fd);
    return true;
}

static int create_segment(struct wal_dir *d, const struct wal_op *op)
{
    const int reserve_error = ensure_reserve_file(d);

    if (reserve_error != 0) return reserve_error;
    close_cached_fd(d, op->file);
    const int fd = open_segment(d, op->file, O_CREAT | O_TRUNC);
    if (fd < 0) return -fd;

    disable_copy_on_write(fd);
    int error = preallocate_file(d, fd, op);
    if (error == 0 && fsync(fd) != 0) error = errno;
    if (error == 0) error = fsync_directory(d->path);
    /* Remove the descriptor from this thread's cache and close it, because a different
     * thread may be the one that writes to this segment. */
    close_cached_fd(d, op->file);
    if (error != 0) {
        char name[PATH_BYTES_MAX];
        format_file_path(d, op->file, name);
        unlink(name);
    }
    return error;
}

static int remove_segment(struct wal_dir *d, uint32_t file)
{
    char name[PATH_BYTES_MAX];

    close_cached_fd(d, file);
    format_file_path(d, file, name);
    if (unlink(name) != 0) return errno;
    return fsync_directory(d->path);
}

int wal_dir_perform_op(struct wal_dir *d, const struct wal_op *op, uint64_t *n_read)
{
    *n_read = 0;
    if (op->kind == WAL_OP_CREATE) return create_segment(d, op);
    if (op->kind == WAL_OP_REMOVE) return remove_segment(d, op->file);

    const int fd = open_segment(d, op->file, 0);
    if (fd < 0) return -fd;

    switch (op->kind) {
    case WAL_OP_READ: return pread_all(fd, op->into, op->length, op->offset, n_read);
    case WAL_OP_WRITE: {
        if (op->releases_space)
            (void)fallocate(fd, FALLOC_FL_PUNCH_HOLE | FALLOC_FL_KEEP_SIZE, (off_t)op->offset,
                            (off_t)op->length);
        const int error = pwrite_all(fd, op->data.at, op->data.len, op->offset);
        return free_reserve_if_disk_full(d, error)
                   ? pwrite_all(fd, op->data.at, op->data.len, op->offset)
                   : error;
    }
    /* A failed sync is never retried, because a later success would not prove that the
     * data is on disk. */
    case WAL_OP_SYNC: {
        const int error = fdatasync(fd) == 0 ? 0 : errno;
        (void)free_reserve_if_disk_full(d, error);
        /* Close this thread's descriptor. Another thread will delete the segment, and an
         * open descriptor would keep its disk space in use. */
        if (op->is_background) close_cached_fd(d, op->file);
        return error;
    }
    case WAL_OP_CREATE:
    case WAL_OP_REMOVE: break;
    }
    check(false);
    return 0;
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Replaces a file atomically. See replace_file.h. */
#include "host/config/replace_file.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <linux/limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/xattr.h>
#include <unistd.h>

#include "host/os/entropy.h"

#include "base/file_error.h"
#include "host/os/file_io.h"

enum { LOCK_WAIT_MS = 5000, LOCK_RETRY_MS = 10 };

static const char *replace_error_remedy(int error)
{
    if (error == EACCES || error == EPERM)
        return "the server's user must own the file and be able to write to its "
               "directory";
    if (error == EROFS)
        return "mount the directory read-write, or add it to ReadWritePaths= in the "
               "systemd unit";
    if (error == EBUSY)
        return "the file is a mount point; mount its directory into the container "
               "instead";
    return file_error_is_transient(error) ? file_error_remedy(error)
                                          : "fix the cause and try again";
}

/* Describes the failure of a system call, from errno. Returns false. */
static bool fail_with_errno(struct replace_file *f, const char *action, const char *path)
{
    const int error = errno;

    snprintf(f->error, sizeof f->error, "cannot %s %.400s: %s; %s", action, path, strerror(error),
             replace_error_remedy(error));
    return false;
}

static bool fail_with_reason(struct replace_file *f, const char *reason)
{
    snprintf(f->error, sizeof f->error, "%.400s %s", f->path, reason);
    return false;
}

/* Locks the file's directory. If the file system does not support locks, continues without a
 * lock. */
static bool lock_directory(struct replace_file *f)
{
    memcpy(f->directory, f->path, sizeof f->directory);
    char *slash = strrchr(f->directory, '/');
    slash[slash == f->directory] = 0;

    f->directory_fd = open(f->directory, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (f->directory_fd < 0) return fail_with_errno(f, "open the directory", f->directory);
    for (int waited_ms = 0; waited_ms < LOCK_WAIT_MS; waited_ms += LOCK_RETRY_MS) {
        if (flock(f->directory_fd, LOCK_EX | LOCK_NB) == 0 || errno != EWOULDBLOCK) return true;
        usleep(LOCK_RETRY_MS * 1000);
    }
    return fail_with_reason(f, "is in a directory that another process has locked; try again");
}

bool replace_file_begin(struct replace_file *f, const char *path, size_t bytes_max,
                        struct buf *content)
{
    *f = (struct replace_file){.fd = -1, .directory_fd = -1};
    snprintf(f->path, sizeof f->path, "%s", path);
    if (stat(path, &f->before) != 0) return fail_with_errno(f, "read", path);
    if (!S_ISREG(f->before.st_mode)) return fail_with_reason(f, "is not a regular file");
    if (realpath(path, f->path) == NULL) return fail_with_errno(f, "read", path);
    if (!lock_directory(f)) return false;
    f->fd = open(f->path, O_RDONLY | O_CLOEXEC | O_NONBLOCK);
    if (f->fd < 0 || fstat(f->fd, &f->before) != 0 || !read_fully(f->fd, content, bytes_max))
        return fail_with_errno(f, "read", f->path);
    return content->len <= bytes_max || fail_with_reason(f, "is too large");
}

/* Copies the extended attributes that this process may read and set. */
static void copy_extended_attributes(int from, int to)
{
    char names[XATTR_LIST_MAX], value[XATTR_SIZE_MAX];
    const ssize_t names_len = flistxattr(from, names, sizeof names);

    /* A new file inherits its directory's default ACL, which the old file may lack. */
    (void)fremovexattr(to, "system.posix_acl_access");
    for (ssize_t at = 0; at < names_len; at += (ssize_t)strlen(names + at) + 1) {
        const ssize_t len = fgetxattr(from, names + at, value, sizeof value);
        if (len >= 0) (void)fsetxattr(to, names + at, value, (size_t)len, 0);
    }
}

static bool write_temporary_file(struct replace_file *f, int fd, struct bytes content)
{
    struct stat created;

    if (fstat(fd, &created) != 0) return fail_with_errno(f, "write", f->path);
    if ((created.st_uid != f->before.st_uid || created.st_gid != f->before.st_gid) &&
        fchown(fd, f->before.st_uid, f->before.st_gid) != 0)
        return fail_with_errno(f, "keep the owner and group of", f->path);
    copy_extended_attributes(f->fd, fd);
    if (fchmod(fd, f->before.st_mode & 07777) != 0)
        return fail_with_errno(f, "keep the mode of", f->path);
    if (!write_fully(fd, content)) return fail_with_errno(f, "write", f->path);
    return fsync(fd) == 0 || fail_with_errno(f, "sync", f->path);
}

static bool check_file_unchanged(struct replace_file *f)
{
    struct stat now;

    if (stat(f->path, &now) == 0 && now.st_ino == f->before.st_ino &&
        now.st_size == f->before.st_size && now.st_ctim.tv_sec == f->before.st_ctim.tv_sec &&
        now.st_ctim.tv_nsec == f->before.st_ctim.tv_nsec)
        return true;
    return fail_with_reason(f, "was changed by another program during the rewrite; try again");
}

bool replace_file_commit(struct replace_file *f, struct bytes content)
{
    char temporary[PATH_MAX + 64];

    /* Check for write permission explicitly, because the rename would replace even a file that the
     * operator has made read-only. */
    if (access(f->path, W_OK) != 0) return fail_with_errno(f, "write", f->path);
    /* Avoid mkostemp(): ThreadSanitizer does not intercept it, and would mistake its descriptor for
     * a closed socket that had the same number. */
    snprintf(temporary, sizeof temporary, "%s/.sennit-rewrite-%016" PRIx64, f->directory,
             entropy_u64());
    const int fd = open(temporary, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
    if (fd < 0) return fail_with_errno(f, "create a file in", f->directory);

    const bool renamed = write_temporary_file(f, fd, content) && check_file_unchanged(f) &&
                         (rename(temporary, f->path) == 0 ||
                          fail_with_errno(f, "replace", f->path));
    close(fd);
    if (!renamed) {
        unlink(temporary);
        return false;
    }
    return fsync(f->directory_fd) == 0 || errno == EINVAL ||
           fail_with_errno(f, "sync the replaced file's directory", f->directory);
}

void replace_file_end(struct replace_file *f)
{
    if (f->fd >= 0) close(f->fd);
    if (f->directory_fd >= 0) close(f->directory_fd);
}

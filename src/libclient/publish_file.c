/* SPDX-License-Identifier: Apache-2.0 */
/* Writes, syncs and renames files. See publish_file.h. */
#include "libclient/publish_file.h"

#include <errno.h>
#include <fcntl.h>
#include <ftw.h>
#include <libgen.h>
#include <limits.h>
#include <stdio.h>
#include <sys/stat.h>
#include <unistd.h>

bool sync_directory_at(struct path_at dir)
{
    const int fd = openat(dir.dir_fd, dir.path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);

    if (fd < 0) return false;
    const bool ok = fsync(fd) == 0;
    const int error = errno;
    close(fd);
    errno = error;
    return ok;
}

static bool rename_if_absent(struct path_at from, struct path_at to)
{
    struct stat file;

    if (fstatat(to.dir_fd, to.path, &file, AT_SYMLINK_NOFOLLOW) == 0) errno = EEXIST;
    return errno == ENOENT && renameat(from.dir_fd, from.path, to.dir_fd, to.path) == 0;
}

static bool rename_file(struct path_at from, struct path_at to, bool may_replace)
{
    if (may_replace) return renameat(from.dir_fd, from.path, to.dir_fd, to.path) == 0;
    if (renameat2(from.dir_fd, from.path, to.dir_fd, to.path, RENAME_NOREPLACE) == 0) return true;
    if (errno != EINVAL && errno != ENOSYS) return false;
    /* Some file systems lack RENAME_NOREPLACE, others lack hard links, and a few lack both. */
    if (linkat(from.dir_fd, from.path, to.dir_fd, to.path, 0) != 0)
        return (errno == EPERM || errno == EOPNOTSUPP || errno == ENOSYS) &&
               rename_if_absent(from, to);
    unlinkat(from.dir_fd, from.path, 0);
    return true;
}

enum publish_result publish_file(int fd, struct path_at from, struct path_at to,
                                 enum publish_mode mode)
{
    char path[PATH_MAX];

    if (fsync(fd) != 0) return PUBLISH_FILE_SYNC_FAILED;
    if (!rename_file(from, to, mode != PUBLISH_NO_REPLACE)) return PUBLISH_RENAME_FAILED;
    if (mode == PUBLISH_REPLACE_LAZILY) return PUBLISH_DONE;
    snprintf(path, sizeof path, "%s", to.path);
    return sync_directory_at((struct path_at){to.dir_fd, dirname(path)})
               ? PUBLISH_DONE
               : PUBLISH_DIRECTORY_SYNC_FAILED;
}

static int remove_entry(const char *path, const struct stat *st, int type, struct FTW *position)
{
    (void)st, (void)type, (void)position;
    return remove(path);
}

bool remove_directory_tree(const char *path)
{
    enum { OPEN_DIRECTORIES_MAX = 4 };

    return nftw(path, remove_entry, OPEN_DIRECTORIES_MAX, FTW_DEPTH | FTW_PHYS) == 0;
}

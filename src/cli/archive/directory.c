/* SPDX-License-Identifier: Apache-2.0 */
/* Lists, creates and deletes the generations of a continuous backup. See directory.h. */
#include "cli/archive/directory.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <ftw.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

#include "cli/cli.h"

#define MARKER "continuous"
#define PREFIX "full-"

static bool fail(const char *what, const char *path)
{
    problem("cannot %s %s: %s", what, path, strerror(errno));
    return false;
}

bool archive_dir_exists(const char *path)
{
    char marker[PATH_MAX];

    return snprintf(marker, sizeof marker, "%s/" MARKER, path) < (int)sizeof marker &&
           access(marker, F_OK) == 0;
}

size_t archive_dir_count(const struct archive_dir *d)
{
    return d->numbers.len / sizeof(uint32_t);
}

uint32_t archive_dir_number(const struct archive_dir *d, size_t i)
{
    check(i < archive_dir_count(d));
    return load_u32le(d->numbers.at + i * sizeof(uint32_t));
}

const char *archive_dir_path(const struct archive_dir *d, uint32_t number, bool is_partial,
                             char out[PATH_MAX])
{
    snprintf(out, PATH_MAX, "%s/" PREFIX "%06u%s", d->path, number, is_partial ? ".partial" : "");
    return out;
}

static int by_number(const void *a, const void *b)
{
    return (load_u32le(a) > load_u32le(b)) - (load_u32le(a) < load_u32le(b));
}

/* Fills d->numbers. Appends the numbers of partial generations to `partial`, and sets
 * *is_empty. */
static bool list(struct archive_dir *d, struct buf *partial, bool *is_empty)
{
    DIR *dir = opendir(d->path);
    const struct dirent *entry;

    if (dir == NULL) return fail("read", d->path);
    *is_empty = true;
    while ((entry = readdir(dir)) != NULL) {
        const char *name = entry->d_name;
        char *rest;
        *is_empty &= strcmp(name, ".") == 0 || strcmp(name, "..") == 0 ||
                     strcmp(name, "lost+found") == 0;
        if (strncmp(name, PREFIX, strlen(PREFIX)) != 0) continue;
        const unsigned long number = strtoul(name + strlen(PREFIX), &rest, 10);
        if (number == 0 || number >= UINT32_MAX) continue;
        if (*rest == 0) buf_put_u32(&d->numbers, (uint32_t)number);
        if (strcmp(rest, ".partial") == 0) buf_put_u32(partial, (uint32_t)number);
    }
    closedir(dir);
    if (d->numbers.len > 0) qsort(d->numbers.at, archive_dir_count(d), sizeof(uint32_t), by_number);
    return true;
}

static bool open_dir(struct archive_dir *d, struct mem *mem, const char *path)
{
    *d = (struct archive_dir){path, -1, buf_new(mem)};
    errno = ENAMETOOLONG;
    if (strlen(path) <= ARCHIVE_PATH_MAX) d->fd = open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    return d->fd >= 0 || fail("open", path);
}

bool archive_dir_open(struct archive_dir *d, struct mem *mem, const char *path)
{
    struct buf partial = buf_new(mem);
    bool is_empty;

    if (!open_dir(d, mem, path)) return false;
    if (!archive_dir_exists(path)) {
        problem("%s is not a continuous backup; create one with `sennit backup --follow`", path);
        return false;
    }
    const bool good = list(d, &partial, &is_empty);
    buf_free(&partial);
    if (good && archive_dir_count(d) == 0)
        problem("%s cannot be restored yet: its first full backup is not complete", path);
    return good && archive_dir_count(d) > 0;
}

static bool sync_at(int dir_fd, const char *name, int flags)
{
    const int fd = openat(dir_fd, name, flags | O_CLOEXEC, 0600);

    if (fd < 0) return false;
    const bool good = fsync(fd) == 0;
    const int error = errno;
    close(fd);
    errno = error;
    return good;
}

static bool claim(struct archive_dir *d, bool is_empty)
{
    if (archive_dir_exists(d->path)) return true;
    if (!is_empty) {
        problem("%s is not empty and is not a continuous backup; choose a new directory", d->path);
        return false;
    }
    return (sync_at(d->fd, MARKER, O_WRONLY | O_CREAT) && fsync(d->fd) == 0 &&
            sync_at(d->fd, "..", O_RDONLY)) ||
           fail("write to", d->path);
}

bool archive_dir_lock(struct archive_dir *d, struct mem *mem, const char *path)
{
    struct buf partial = buf_new(mem);
    uint32_t number;
    bool is_empty;

    *d = (struct archive_dir){path, -1, buf_new(mem)};
    if (mkdir(path, 0700) != 0 && errno != EEXIST) return fail("create", path);
    if (!open_dir(d, mem, path)) return false;
    if (flock(d->fd, LOCK_EX | LOCK_NB) != 0) {
        if (errno != EWOULDBLOCK) return fail("lock", path);
        problem("another `sennit backup --follow` is writing to %s", path);
        return false;
    }
    bool good = list(d, &partial, &is_empty) && claim(d, is_empty);
    for (struct cursor in = cursor_of(buf_bytes(&partial)); good && get_u32(&in, &number);)
        good = archive_dir_discard(d, number);
    buf_free(&partial);
    return good;
}

void archive_dir_close(struct archive_dir *d)
{
    if (d->fd >= 0) close(d->fd);
    d->fd = -1;
    buf_free(&d->numbers);
}

bool archive_dir_create(struct archive_dir *d, uint32_t *number)
{
    const size_t n = archive_dir_count(d);
    char path[PATH_MAX];

    *number = n == 0 ? 1 : archive_dir_number(d, n - 1) + 1;
    return mkdir(archive_dir_path(d, *number, true, path), 0700) == 0 || fail("create", path);
}

static bool rename_generation(struct archive_dir *d, uint32_t number, bool to_partial)
{
    char from[PATH_MAX], to[PATH_MAX];

    archive_dir_path(d, number, !to_partial, from);
    archive_dir_path(d, number, to_partial, to);
    return (sync_at(AT_FDCWD, from, O_RDONLY) && rename(from, to) == 0 && fsync(d->fd) == 0) ||
           fail("rename", from);
}

bool archive_dir_publish(struct archive_dir *d, uint32_t number)
{
    if (!rename_generation(d, number, false)) return false;
    buf_put_u32(&d->numbers, number);
    return true;
}

static int remove_entry(const char *path, const struct stat *st, int type, struct FTW *ftw)
{
    (void)st;
    (void)type;
    (void)ftw;
    return remove(path);
}

bool archive_dir_discard(struct archive_dir *d, uint32_t number)
{
    enum { OPEN_DIRS_MAX = 4 };
    char path[PATH_MAX];

    archive_dir_path(d, number, true, path);
    return nftw(path, remove_entry, OPEN_DIRS_MAX, FTW_DEPTH | FTW_PHYS) == 0 ||
           fail("delete", path);
}

bool archive_dir_delete_oldest(struct archive_dir *d)
{
    const uint32_t number = archive_dir_number(d, 0);

    buf_remove_prefix(&d->numbers, sizeof number);
    return rename_generation(d, number, true) && archive_dir_discard(d, number);
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Lists, creates and deletes the generations of a continuous backup. See directory.h. */
#include "backup/archive/directory.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <ftw.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

#include "libclient/publish_file.h"
#include "libclient/report.h"

#define MARKER_FILE_NAME "continuous"
#define GENERATION_PREFIX "full-"

static bool report_io_error(const char *what, const char *path)
{
    print_problem("cannot %s %s: %s", what, path, strerror(errno));
    return false;
}

bool archive_dir_exists(const char *path)
{
    char marker[PATH_MAX];

    return snprintf(marker, sizeof marker, "%s/" MARKER_FILE_NAME, path) < (int)sizeof marker &&
           access(marker, F_OK) == 0;
}

size_t archive_dir_n_generations(const struct archive_dir *d)
{
    return d->generation_numbers.len / sizeof(uint32_t);
}

uint32_t archive_dir_generation_at(const struct archive_dir *d, size_t i)
{
    check(i < archive_dir_n_generations(d));
    return load_u32le(d->generation_numbers.at + i * sizeof(uint32_t));
}

const char *archive_dir_generation_path(const struct archive_dir *d, uint32_t number,
                                        bool is_partial, char out[PATH_MAX])
{
    snprintf(out, PATH_MAX, "%s/" GENERATION_PREFIX "%06u%s", d->path, number,
             is_partial ? ".partial" : "");
    return out;
}

static int compare_generation_numbers(const void *a, const void *b)
{
    return (load_u32le(a) > load_u32le(b)) - (load_u32le(a) < load_u32le(b));
}

/* Fills d->generation_numbers. Appends the numbers of partial generations to `partial`, and sets
 * *is_empty. */
static bool list_generations(struct archive_dir *d, struct buf *partial, bool *is_empty)
{
    DIR *dir = opendir(d->path);
    const struct dirent *entry;

    if (dir == NULL) return report_io_error("read", d->path);
    *is_empty = true;
    while ((entry = readdir(dir)) != NULL) {
        const char *name = entry->d_name;
        char *rest;
        *is_empty &= strcmp(name, ".") == 0 || strcmp(name, "..") == 0 ||
                     strcmp(name, "lost+found") == 0;
        if (strncmp(name, GENERATION_PREFIX, strlen(GENERATION_PREFIX)) != 0) continue;
        const unsigned long number = strtoul(name + strlen(GENERATION_PREFIX), &rest, 10);
        if (number == 0 || number >= UINT32_MAX) continue;
        if (*rest == 0) buf_put_u32(&d->generation_numbers, (uint32_t)number);
        if (strcmp(rest, ".partial") == 0) buf_put_u32(partial, (uint32_t)number);
    }
    closedir(dir);
    if (d->generation_numbers.len > 0)
        qsort(d->generation_numbers.at, archive_dir_n_generations(d), sizeof(uint32_t),
              compare_generation_numbers);
    return true;
}

static bool open_dir(struct archive_dir *d, struct mem *mem, const char *path)
{
    *d = (struct archive_dir){path, -1, buf_new(mem)};
    errno = ENAMETOOLONG;
    if (strlen(path) <= ARCHIVE_PATH_MAX) d->fd = open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    return d->fd >= 0 || report_io_error("open", path);
}

bool archive_dir_open(struct archive_dir *d, struct mem *mem, const char *path)
{
    struct buf partial = buf_new(mem);
    bool is_empty;

    if (!open_dir(d, mem, path)) return false;
    if (!archive_dir_exists(path)) {
        print_problem("%s is not a continuous backup; create one with `sennit backup --follow`",
                      path);
        return false;
    }
    const bool ok = list_generations(d, &partial, &is_empty);
    buf_free(&partial);
    if (ok && archive_dir_n_generations(d) == 0)
        print_problem("%s cannot be restored yet: its first full backup is not complete", path);
    return ok && archive_dir_n_generations(d) > 0;
}

static bool ensure_marker_file(struct archive_dir *d, bool is_empty)
{
    if (archive_dir_exists(d->path)) return true;
    if (!is_empty) {
        print_problem("%s is not empty and is not a continuous backup; choose a new directory",
                      d->path);
        return false;
    }
    const int fd = openat(d->fd, MARKER_FILE_NAME, O_WRONLY | O_CREAT | O_CLOEXEC, 0600);
    const bool ok = (fd >= 0 && fsync(fd) == 0 && fsync(d->fd) == 0 &&
                     sync_directory_at((struct path_at){d->fd, ".."})) ||
                    report_io_error("write to", d->path);
    if (fd >= 0) close(fd);
    return ok;
}

bool archive_dir_open_for_writing(struct archive_dir *d, struct mem *mem, const char *path)
{
    struct buf partial = buf_new(mem);
    uint32_t number;
    bool is_empty;

    *d = (struct archive_dir){path, -1, buf_new(mem)};
    if (mkdir(path, 0700) != 0 && errno != EEXIST) return report_io_error("create", path);
    if (!open_dir(d, mem, path)) return false;
    if (flock(d->fd, LOCK_EX | LOCK_NB) != 0) {
        if (errno != EWOULDBLOCK) return report_io_error("lock", path);
        print_problem("another `sennit backup --follow` is writing to %s", path);
        return false;
    }
    bool ok = list_generations(d, &partial, &is_empty) && ensure_marker_file(d, is_empty);
    for (struct cursor in = cursor_of(buf_bytes(&partial)); ok && get_u32(&in, &number);)
        ok = archive_dir_delete_partial(d, number);
    buf_free(&partial);
    return ok;
}

void archive_dir_close(struct archive_dir *d)
{
    if (d->fd >= 0) close(d->fd);
    d->fd = -1;
    buf_free(&d->generation_numbers);
}

bool archive_dir_create_generation(struct archive_dir *d, uint32_t *number)
{
    const size_t n = archive_dir_n_generations(d);
    char path[PATH_MAX];

    *number = n == 0 ? 1 : archive_dir_generation_at(d, n - 1) + 1;
    return mkdir(archive_dir_generation_path(d, *number, true, path), 0700) == 0 ||
           report_io_error("create", path);
}

static bool rename_generation(struct archive_dir *d, uint32_t number, bool to_partial)
{
    char from[PATH_MAX], to[PATH_MAX];

    archive_dir_generation_path(d, number, !to_partial, from);
    archive_dir_generation_path(d, number, to_partial, to);
    const int fd = open(from, O_RDONLY | O_CLOEXEC);
    const bool ok = (fd >= 0 && publish_file(fd, (struct path_at){AT_FDCWD, from},
                                             (struct path_at){AT_FDCWD, to},
                                             PUBLISH_REPLACE) == PUBLISH_DONE) ||
                    report_io_error("rename", from);
    if (fd >= 0) close(fd);
    return ok;
}

bool archive_dir_publish_generation(struct archive_dir *d, uint32_t number)
{
    if (!rename_generation(d, number, false)) return false;
    buf_put_u32(&d->generation_numbers, number);
    return true;
}

static int remove_dir_entry(const char *path, const struct stat *st, int type, struct FTW *ftw)
{
    (void)st;
    (void)type;
    (void)ftw;
    return remove(path);
}

bool archive_dir_delete_partial(struct archive_dir *d, uint32_t number)
{
    enum { OPEN_DIRS_MAX = 4 };
    char path[PATH_MAX];

    archive_dir_generation_path(d, number, true, path);
    return nftw(path, remove_dir_entry, OPEN_DIRS_MAX, FTW_DEPTH | FTW_PHYS) == 0 ||
           report_io_error("delete", path);
}

bool archive_dir_delete_oldest(struct archive_dir *d)
{
    const uint32_t number = archive_dir_generation_at(d, 0);

    buf_remove_prefix(&d->generation_numbers, sizeof number);
    return rename_generation(d, number, true) && archive_dir_delete_partial(d, number);
}

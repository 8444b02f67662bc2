/* SPDX-License-Identifier: Apache-2.0 */
/* Creates the directories of generations of format 1. See directory.h. */
#include "backup/archive/format1/directory.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#include "libclient/publish_file.h"
#include "libclient/report.h"

#define GENERATION_PREFIX "full-"

static bool report_io_error(const char *what, const char *path)
{
    return print_failure("cannot %s %s: %s", what, path, strerror(errno));
}

const char *archive_dir_generation_path(const struct archive_dir *d, uint32_t number,
                                        bool is_partial, char out[PATH_MAX])
{
    snprintf(out, PATH_MAX, "%s/" GENERATION_PREFIX "%06u%s", d->path, number,
             is_partial ? ".partial" : "");
    return out;
}

bool archive_dir_open_for_writing(struct archive_dir *d, const char *path)
{
    const struct dirent *entry;
    bool ok = true;

    *d = (struct archive_dir){path, 0};
    errno = ENAMETOOLONG;
    DIR *dir = strlen(path) <= ARCHIVE_PATH_MAX ? opendir(path) : NULL;
    if (dir == NULL) return report_io_error("read", path);
    while (ok && (entry = readdir(dir)) != NULL) {
        const char *name = entry->d_name;
        char *rest;
        if (strncmp(name, GENERATION_PREFIX, strlen(GENERATION_PREFIX)) != 0) continue;
        const unsigned long number = strtoul(name + strlen(GENERATION_PREFIX), &rest, 10);
        if (number == 0 || number >= UINT32_MAX) continue;
        if (*rest == 0 && number > d->last_number) d->last_number = (uint32_t)number;
        if (strcmp(rest, ".partial") == 0) ok = archive_dir_delete_partial(d, (uint32_t)number);
    }
    closedir(dir);
    return ok;
}

bool archive_dir_create_generation(struct archive_dir *d, uint32_t *number)
{
    char path[PATH_MAX];

    *number = d->last_number + 1;
    return mkdir(archive_dir_generation_path(d, *number, true, path), 0700) == 0 ||
           report_io_error("create", path);
}

bool archive_dir_publish_generation(struct archive_dir *d, uint32_t number)
{
    char from[PATH_MAX], to[PATH_MAX];

    archive_dir_generation_path(d, number, true, from);
    archive_dir_generation_path(d, number, false, to);
    const int fd = open(from, O_RDONLY | O_CLOEXEC);
    const bool ok = (fd >= 0 && publish_file(fd, (struct path_at){AT_FDCWD, from},
                                             (struct path_at){AT_FDCWD, to},
                                             PUBLISH_REPLACE) == PUBLISH_DONE) ||
                    report_io_error("rename", from);
    if (fd >= 0) close(fd);
    if (ok) d->last_number = number;
    return ok;
}

bool archive_dir_delete_partial(struct archive_dir *d, uint32_t number)
{
    char path[PATH_MAX];

    archive_dir_generation_path(d, number, true, path);
    return remove_directory_tree(path) || report_io_error("delete", path);
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Deletes directories and measures free space. See directory.h. */
#include "host/engine/directory.h"

#include <dirent.h>
#include <limits.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <unistd.h>

void directory_remove(const char *path)
{
    DIR *dir = opendir(path);

    if (dir == NULL) return;
    for (const struct dirent *e; (e = readdir(dir)) != NULL;)
        (void)unlinkat(dirfd(dir), e->d_name, 0);
    closedir(dir);
    (void)rmdir(path);
}

void directory_remove_by_prefix(const char *prefix)
{
    const char *name = strrchr(prefix, '/') + 1;
    const int parent_len = (int)(name - prefix);
    char path[PATH_MAX + NAME_MAX];

    snprintf(path, sizeof path, "%.*s", parent_len, prefix);
    DIR *parent = opendir(path);
    if (parent == NULL) return;
    for (const struct dirent *e; (e = readdir(parent)) != NULL;) {
        if (strncmp(e->d_name, name, strlen(name)) != 0) continue;
        snprintf(path, sizeof path, "%.*s%s", parent_len, prefix, e->d_name);
        directory_remove(path);
    }
    closedir(parent);
}

uint64_t directory_file_bytes(const char *path, const char *extension)
{
    DIR *dir = opendir(path);
    struct stat file;
    uint64_t bytes = 0;

    if (dir == NULL) return 0;
    for (const struct dirent *e; (e = readdir(dir)) != NULL;) {
        const char *dot = strrchr(e->d_name, '.');
        if (dot != NULL && strcmp(dot, extension) == 0 &&
            fstatat(dirfd(dir), e->d_name, &file, 0) == 0)
            bytes += (uint64_t)file.st_size;
    }
    closedir(dir);
    return bytes;
}

uint64_t directory_free_bytes(const char *path)
{
    struct statvfs disk;

    if (statvfs(path, &disk) != 0 || disk.f_blocks == 0) return UINT64_MAX;
    return (uint64_t)disk.f_bavail * disk.f_frsize;
}

/* SPDX-License-Identifier: Apache-2.0 */
/* An LD_PRELOAD library that makes fdatasync() block while the file named by
 * SLOW_DISK_FILE exists. If SLOW_DISK_ONLY is set, only the paths that contain its value are
 * affected. opendir() blocks while the file named by SLOW_DIRECTORY_FILE exists. */
#define _GNU_SOURCE
#include <dirent.h>
#include <dlfcn.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

static bool is_affected(int fd)
{
    const char *only = getenv("SLOW_DISK_ONLY");
    char link[32], path[4096] = "";

    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    return only == NULL ||
           (readlink(link, path, sizeof path - 1) > 0 && strstr(path, only) != NULL);
}

DIR *opendir(const char *name)
{
    DIR *(*const real)(const char *) = dlsym(RTLD_NEXT, "opendir");
    const char *path = getenv("SLOW_DIRECTORY_FILE");

    while (path != NULL && access(path, F_OK) == 0)
        usleep(10000);
    return real(name);
}

int fdatasync(int fd)
{
    const char *path = getenv("SLOW_DISK_FILE");

    while (path != NULL && access(path, F_OK) == 0 && is_affected(fd))
        usleep(10000);
    return (int)syscall(SYS_fdatasync, fd);
}

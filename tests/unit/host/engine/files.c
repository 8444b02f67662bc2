/* SPDX-License-Identifier: Apache-2.0 */
/* Handles the files of a storage engine under test. See files.h. */
#include "host/engine/files.h"

#include "unit.h"

#include <fcntl.h>
#include <ftw.h>
#include <glob.h>
#include <stdio.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/sendfile.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/check.h"

enum { OPEN_DIRS_MAX = 8, COPY_ATTEMPTS_MAX = 100 };

static char temp_dir[FILES_PATH_MAX];
static const char *copy_from, *copy_to;

void files_enter_temp_dir(void)
{
    const char *parent = getenv("TMPDIR");

    snprintf(temp_dir, sizeof temp_dir, "%s/sennit-engine-XXXXXX",
             parent != NULL ? parent : "/tmp");
    check(mkdtemp(temp_dir) != NULL && chdir(temp_dir) == 0);
}

void files_remove_temp_dir(void)
{
    files_remove(temp_dir);
}

bool files_exist(const char *path)
{
    return access(path, F_OK) == 0;
}

static int remove_entry(const char *path, const struct stat *file, int type, struct FTW *at)
{
    (void)file, (void)type, (void)at;
    return remove(path);
}

void files_remove(const char *path)
{
    if (files_exist(path))
        assert_int_equal(nftw(path, remove_entry, OPEN_DIRS_MAX, FTW_DEPTH | FTW_PHYS), 0);
}

static int copy_entry(const char *path, const struct stat *file, int type, struct FTW *at)
{
    char target[FILES_PATH_MAX];

    snprintf(target, sizeof target, "%s%s", copy_to, path + strlen(copy_from));
    if (type == FTW_D) return mkdir(target, 0700);
    if (strcmp(path + at->base, "reserve") == 0) return 0;
    const int in = open(path, O_RDONLY), out = open(target, O_WRONLY | O_CREAT, 0600);
    const ssize_t copied = sendfile(out, in, NULL, (size_t)file->st_size);
    close(in);
    close(out);
    return copied != file->st_size;
}

static bool try_copy(const char *from, const char *to)
{
    files_remove(to);
    copy_from = from;
    copy_to = to;
    return nftw(from, copy_entry, OPEN_DIRS_MAX, FTW_PHYS) == 0;
}

void files_copy(const char *from, const char *to)
{
    assert_true(try_copy(from, to));
}

void files_copy_open_database(const char *from, const char *to, const char *manifest)
{
    for (uint32_t i = 0; i < COPY_ATTEMPTS_MAX; i++) {
        const size_t size = files_list(manifest).at[0].size;
        if (try_copy(from, to) && files_list(manifest).at[0].size == size) return;
    }
    fail_msg("cannot copy %s", from);
}

struct file_list files_list(const char *pattern)
{
    struct file_list list = {0};
    struct stat file;
    glob_t found;

    if (glob(pattern, GLOB_BRACE, NULL, &found) != 0) return list;
    for (size_t i = 0; i < found.gl_pathc; i++) {
        if (stat(found.gl_pathv[i], &file) != 0 || file.st_size == 0) continue;
        check(list.n < FILES_MAX);
        snprintf(list.at[list.n].path, FILES_PATH_MAX, "%s", found.gl_pathv[i]);
        list.at[list.n++].size = (size_t)file.st_size;
    }
    globfree(&found);
    return list;
}

static uint8_t *map_file(const char *path, size_t *size)
{
    const int fd = open(path, O_RDWR);
    struct stat file;

    check(fstat(fd, &file) == 0);
    *size = (size_t)file.st_size;
    uint8_t *bytes = mmap(NULL, *size, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
    check(bytes != MAP_FAILED);
    close(fd);
    return bytes;
}

void files_change_bytes(const char *path, size_t at, size_t len, uint8_t keep, uint8_t flip)
{
    size_t size;
    uint8_t *bytes = map_file(path, &size);

    assert_true(at < size);
    for (size_t i = at; i < at + len && i < size; i++)
        bytes[i] = (bytes[i] & keep) ^ flip;
    munmap(bytes, size);
}

size_t files_find_bytes(const char *path, const void *bytes, size_t len)
{
    size_t size;
    uint8_t *file = map_file(path, &size);
    const uint8_t *found = memmem(file, size, bytes, len);
    const size_t at = found != NULL ? (size_t)(found - file) : SIZE_MAX;

    munmap(file, size);
    return at;
}

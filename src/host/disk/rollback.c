/* SPDX-License-Identifier: Apache-2.0 */
/* Writes discarded log entries to files in rollback/. See rollback.h. */
#include "host/disk/rollback.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "host/os/allocation.h"
#include "host/os/memory.h"
#include "server/server.h"

enum { PATH_BYTES = 4400, WRITE_BYTES = 256 * 1024 };

struct rollback {
    /* Must be the first field, because a job pointer is cast to struct rollback. */
    struct kv_job job;
    char dir[PATH_BYTES];
    char name[256];
    struct group_id group;
    bool late;
    struct kv_job *next;
    size_t len;
    uint8_t entries[];
};

static _Atomic uint32_t n_files;
/* Held while a thread counts, so that an older count cannot replace a newer one. */
static pthread_mutex_t counting = PTHREAD_MUTEX_INITIALIZER;

static int write_all(int fd, const uint8_t *at, size_t len)
{
    while (len > 0) {
        const ssize_t n = write(fd, at, len);
        if (n < 0 && errno == EINTR) continue;
        if (n < 0) return errno;
        at += n;
        len -= (size_t)n;
    }
    return 0;
}

static int sync_dir(const char *dir)
{
    const int fd = open(dir, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (fd < 0) return errno;
    const int error = fsync(fd) == 0 ? 0 : errno;
    close(fd);
    return error;
}

/* Converts the discarded log entries to JSON lines and writes the lines to `fd` in
 * pieces, because the text can be six times as large as the entries. */
static int write_lines(int fd, const struct rollback *r)
{
    struct mem mem = memory_new(0);
    struct buf text = buf_new(&mem);
    struct cursor in = cursor_of((struct bytes){r->entries, r->len});
    uint32_t shard;
    bool more = rollback_decode_shard_id(&in, &shard);
    int error = 0;

    while (more && error == 0) {
        more = rollback_format_next_entry(&in, shard, &text);
        if (more && text.len < WRITE_BYTES) continue;
        error = write_all(fd, text.at, text.len);
        text.len = 0;
    }
    buf_free(&text);
    return error;
}

/* Makes the name of a rollback file durable by syncing the rollback directory `dir`. Also
 * syncs the parent of `dir`, because `dir` itself may have just been created. Returns 0
 * or an errno.
 *
 * make_file() calls this function even if the rollback file already exists, because the
 * process that wrote the file may have crashed before syncing the directories. */
static int sync_names(const char *dir)
{
    char above[PATH_BYTES + 4];

    snprintf(above, sizeof above, "%s/..", dir);
    const int error = sync_dir(dir);
    return error != 0 ? error : sync_dir(above);
}

/* Writes the file under a temporary name and then renames it, so that a crash cannot
 * leave a partial file under the final name. */
static int make_file(struct rollback *r)
{
    char path[PATH_BYTES + 300], half[PATH_BYTES + 310];

    if (mkdir(r->dir, 0700) != 0 && errno != EEXIST) return errno;
    snprintf(path, sizeof path, "%s/%s", r->dir, r->name);
    snprintf(half, sizeof half, "%s.part", path);
    if (access(path, F_OK) == 0) return sync_names(r->dir);

    const int fd = open(half, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);
    if (fd < 0) return errno;
    int error = write_lines(fd, r);
    if (error == 0 && fsync(fd) != 0) error = errno;
    if (close(fd) != 0 && error == 0) error = errno;
    if (error == 0 && rename(half, path) != 0) error = errno;
    if (error != 0) {
        unlink(half);
        return error;
    }
    return sync_names(r->dir);
}

static int run(struct kv_job *job, struct kv_txn *txn)
{
    struct rollback *r = (struct rollback *)(void *)job;
    const int error = make_file(r);

    (void)txn;
    if (error == 0) rollback_recount(r->dir);
    return error;
}

struct kv_job *rollback_job(const char *dir, struct group_id group, const char *name,
                            struct bytes entries)
{
    struct rollback *r = malloc(sizeof *r + entries.len);

    exit_unless_allocated(r);
    *r = (struct rollback){.job = {.run = run}, .group = group, .len = entries.len};
    snprintf(r->dir, sizeof r->dir, "%s", dir);
    snprintf(r->name, sizeof r->name, "%s", name);
    memcpy(r->entries, entries.at, entries.len);
    return &r->job;
}

bool rollback_is(const struct kv_job *job)
{
    return job->run == run;
}

const char *rollback_name(const struct kv_job *job)
{
    return ((const struct rollback *)(const void *)job)->name;
}

struct group_id rollback_group(const struct kv_job *job)
{
    return ((const struct rollback *)(const void *)job)->group;
}

bool rollback_is_late(const struct kv_job *job)
{
    return ((const struct rollback *)(const void *)job)->late;
}

void rollback_put(struct kv_job **list, struct kv_job *job)
{
    struct rollback *r = (struct rollback *)(void *)job;

    r->late = true;
    r->next = *list;
    *list = job;
}

struct kv_job *rollback_take(struct kv_job **list)
{
    struct kv_job *job = *list;

    if (job != NULL) *list = ((struct rollback *)(void *)job)->next;
    return job;
}

void rollback_free(struct kv_job *job)
{
    free(job);
}

/* Works like opendir(), which the thread sanitizer does not see opening a descriptor. The
 * sanitizer would report a race with the socket that had the descriptor's number before. */
static DIR *open_directory(const char *path)
{
    const int fd = open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    DIR *dir = fd < 0 ? NULL : fdopendir(fd);

    if (fd >= 0 && dir == NULL) close(fd);
    return dir;
}

/* Returns the previous count if the directory exists but cannot be opened. */
static uint32_t count_files(const char *dir)
{
    DIR *at = open_directory(dir);
    const struct dirent *entry;
    uint32_t n = 0;

    if (at == NULL) return errno == ENOENT ? 0 : n_files;
    while ((entry = readdir(at)) != NULL) {
        const size_t len = strlen(entry->d_name);
        struct stat file;

        if (len <= 6 || strcmp(entry->d_name + len - 6, ".jsonl") != 0) continue;
        /* A file is empty if the discarded entries changed no key. */
        n += fstatat(dirfd(at), entry->d_name, &file, 0) != 0 || file.st_size > 0;
    }
    closedir(at);
    return n;
}

void rollback_recount(const char *dir)
{
    pthread_mutex_lock(&counting);
    n_files = count_files(dir);
    pthread_mutex_unlock(&counting);
}

uint32_t rollback_count(void)
{
    return n_files;
}

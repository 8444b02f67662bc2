/* SPDX-License-Identifier: Apache-2.0 */
/* Writes discarded log entries to files in rollback/. See rollback.h. */
#include "host/disk/rollback.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "host/os/allocation.h"
#include "host/os/file_io.h"
#include "host/os/memory.h"
#include "server/server.h"

enum { WRITE_CHUNK_BYTES = 256 * 1024 };

static _Atomic uint32_t n_files;
/* The shards that have a file for unreadable log records, followed by zeros. */
static _Atomic uint32_t unreadable_shards[ROLLBACK_SHARDS_LISTED];
/* Held while a thread counts the rollback files, so that an older count cannot overwrite a newer
 * one. */
static pthread_mutex_t count_lock = PTHREAD_MUTEX_INITIALIZER;

/* Converts the discarded log entries to JSON lines and writes the lines to `fd` in
 * pieces, because the text can be six times as large as the entries. */
static int write_json_lines(int fd, const struct rollback_job *r)
{
    struct mem mem = memory_new_allocator(0);
    struct buf text = buf_new(&mem);
    struct cursor in = cursor_of((struct bytes){r->entries, r->len});
    uint32_t shard;
    bool more = rollback_decode_shard_id(&in, &shard);
    int error = 0;

    while (more && error == 0) {
        more = rollback_format_next_entry(&in, shard, &text);
        if (more && text.len < WRITE_CHUNK_BYTES) continue;
        if (!write_fully(fd, buf_bytes(&text))) error = errno;
        text.len = 0;
    }
    buf_free(&text);
    return error;
}

/* Makes the name of a rollback file durable by syncing the rollback directory `dir`. Also
 * syncs the parent of `dir`, because `dir` itself may have just been created. Returns 0
 * or an errno.
 *
 * write_rollback_file() calls this function even if the rollback file already exists, because the
 * process that wrote the file may have crashed before syncing the directories. */
static int fsync_directory_and_parent(const char *dir)
{
    char parent[ROLLBACK_PATH_MAX + 4];

    snprintf(parent, sizeof parent, "%s/..", dir);
    const int error = fsync_directory(dir);
    return error != 0 ? error : fsync_directory(parent);
}

/* Writes the file under a temporary name and then renames it, so that a crash cannot
 * leave a partial file under the final name. */
static int write_rollback_file(struct rollback_job *r)
{
    char path[ROLLBACK_PATH_MAX + 300], temp_path[ROLLBACK_PATH_MAX + 310];

    if (mkdir(r->dir, 0700) != 0 && errno != EEXIST) return errno;
    snprintf(path, sizeof path, "%s/%s", r->dir, r->name);
    snprintf(temp_path, sizeof temp_path, "%s.part", path);
    if (access(path, F_OK) == 0) return fsync_directory_and_parent(r->dir);

    const int fd = open(temp_path, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);
    if (fd < 0) return errno;
    int error = write_json_lines(fd, r);
    if (error == 0 && fsync(fd) != 0) error = errno;
    if (close(fd) != 0 && error == 0) error = errno;
    if (error == 0 && rename(temp_path, path) != 0) error = errno;
    if (error != 0) {
        unlink(temp_path);
        return error;
    }
    return fsync_directory_and_parent(r->dir);
}

static int run_rollback_job(struct kv_job *job, struct kv_txn *txn)
{
    struct rollback_job *r = (struct rollback_job *)(void *)job;
    const int error = write_rollback_file(r);

    (void)txn;
    if (error == 0) rollback_recount_files(r->dir);
    return error;
}

struct rollback_job *rollback_job_new(const char *dir, struct group_id group, const char *name,
                                      struct bytes entries)
{
    struct rollback_job *r = malloc_or_exit(sizeof *r + entries.len);

    *r = (struct rollback_job){
        .job = {.run = run_rollback_job}, .group = group, .len = entries.len};
    snprintf(r->dir, sizeof r->dir, "%s", dir);
    snprintf(r->name, sizeof r->name, "%s", name);
    memcpy(r->entries, entries.at, entries.len);
    return r;
}

struct rollback_job *rollback_job_of(struct kv_job *job)
{
    return job->run == run_rollback_job ? (struct rollback_job *)(void *)job : NULL;
}

/* Replaces opendir(), whose new descriptor ThreadSanitizer does not notice. The sanitizer would
 * report a false race with a closed socket that had the same descriptor number. */
static DIR *open_directory(const char *path)
{
    const int fd = open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    DIR *dir = fd < 0 ? NULL : fdopendir(fd);

    if (fd >= 0 && dir == NULL) close(fd);
    return dir;
}

/* Adds the file's shard to `shards`, if the file stands for unreadable log records. */
static void list_unreadable_shard(const char *file, uint32_t shards[ROLLBACK_SHARDS_LISTED])
{
    char *rest;
    uint32_t i = 0;

    if (strncmp(file, "shard-", 6) != 0) return;
    const uint32_t shard = (uint32_t)strtoul(file + 6, &rest, 10);
    if (strncmp(rest, "-unreadable-", 12) != 0) return;
    while (i + 1 < ROLLBACK_SHARDS_LISTED && shards[i] != 0 && shards[i] != shard)
        i++;
    shards[i] = shard;
}

/* Counts the non-empty rollback files in `dir`. Keeps the previous result if the directory exists
 * but cannot be opened. */
static void count_rollback_files(const char *dir)
{
    DIR *listing = open_directory(dir);
    const struct dirent *entry;
    uint32_t n = 0, shards[ROLLBACK_SHARDS_LISTED] = {0};

    if (listing == NULL && errno != ENOENT) return;
    while (listing != NULL && (entry = readdir(listing)) != NULL) {
        const size_t len = strlen(entry->d_name);
        struct stat file;

        if (len <= 6 || strcmp(entry->d_name + len - 6, ".jsonl") != 0) continue;
        /* A file is empty if the discarded entries changed no key. */
        n += fstatat(dirfd(listing), entry->d_name, &file, 0) != 0 || file.st_size > 0;
        list_unreadable_shard(entry->d_name, shards);
    }
    if (listing != NULL) closedir(listing);
    for (uint32_t i = 0; i < ROLLBACK_SHARDS_LISTED; i++)
        unreadable_shards[i] = shards[i];
    n_files = n;
}

void rollback_recount_files(const char *dir)
{
    pthread_mutex_lock(&count_lock);
    count_rollback_files(dir);
    pthread_mutex_unlock(&count_lock);
}

void rollback_format_unreadable_shards(char *out, size_t out_bytes)
{
    size_t len = 0;

    out[0] = 0;
    for (uint32_t i = 0; i < ROLLBACK_SHARDS_LISTED && len < out_bytes; i++) {
        const uint32_t shard = unreadable_shards[i];
        if (shard != 0)
            len += (size_t)snprintf(out + len, out_bytes - len, "%s%u", len > 0 ? "," : "", shard);
    }
}

uint32_t rollback_file_count(void)
{
    return n_files;
}

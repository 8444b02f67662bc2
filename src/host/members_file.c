/* SPDX-License-Identifier: Apache-2.0 */
/* Reads and rewrites --members-file. See members_file.h. */
#include "host/members_file.h"

#include <errno.h>
#include <fcntl.h>
#include <libgen.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "host/disk/fsync.h"
#include "host/os/allocation.h"
#include "host/os/clock.h"

enum { LIST_MAX = CONFIG_PATH_MAX + 1, CHECK_INTERVAL_MS = 100, RETRY_MS = 60000 };

struct members_file {
    const char *path;
    const struct log *log;
    char initial[LIST_MAX];
    uint64_t check_at_ns;
    bool has_thread;
    pthread_t thread;
    atomic_bool is_writing;
    /* While `is_writing` is set, only the thread uses the next two fields. */
    char list[LIST_MAX]; /* The list that is in the file, or is being written. */
    int error;           /* The errno of the last rewrite, or 0. */
};

/* ---- reading ---- */

static bool is_address_list(const char *list)
{
    struct endpoint unused;

    for (uint32_t n = 1; n <= SERVER_JOIN_MAX; n++) {
        const size_t len = strcspn(list, ",");
        if (!endpoint_parse((struct bytes){(const uint8_t *)list, len}, &unused)) break;
        if (list[len] == 0) return true;
        list += len + 1;
    }
    return false;
}

/* Reads the file into f->initial. Returns NULL, or the reason for a failure. */
static const char *read_members_file(struct members_file *f)
{
    const int fd = open(f->path, O_RDONLY | O_CLOEXEC | O_NONBLOCK);

    if (fd < 0) return errno == ENOENT ? NULL : strerror(errno);
    const int error = read(fd, f->initial, sizeof f->initial - 1) < 0 ? errno : 0;
    close(fd);
    if (error != 0) return strerror(error);
    /* An editor may have added a byte order mark, a carriage return or spaces. */
    const char *line = f->initial + (strncmp(f->initial, "\xEF\xBB\xBF", 3) == 0 ? 3 : 0);
    const size_t len = strcspn(line, " \t\r\n");
    const bool has_more = line[len + strspn(line + len, " \t\r\n")] != 0;
    memmove(f->initial, line, len);
    f->initial[len] = 0;
    return !has_more && is_address_list(f->initial) ? NULL : "it is not a list of peer addresses";
}

struct members_file *members_file_open(const char *path, bool has_data, const struct log *log)
{
    struct members_file *f = calloc(1, sizeof *f);

    exit_unless_allocated(f);
    f->path = path;
    f->log = log;
    const char *problem = read_members_file(f);
    if (problem == NULL) {
        memcpy(f->list, f->initial, sizeof f->list);
        return f;
    }
    if (has_data) {
        log_linef(log, LOG_WARNING, "replacing the members file %s: %s", path, problem);
        f->initial[0] = 0;
        return f;
    }
    log_linef(log, LOG_ERROR, "cannot use the members file %s: %s; correct or remove it", path,
              problem);
    free(f);
    return NULL;
}

const char *members_file_addresses(const struct members_file *f)
{
    return f->initial;
}

/* ---- writing ---- */

/* Replaces the file atomically and durably. Returns 0 or an errno. */
static int write_members_file(const struct members_file *f)
{
    char temporary[CONFIG_PATH_MAX + 8];

    snprintf(temporary, sizeof temporary, "%s.new", f->path);
    const int fd = open(temporary, O_WRONLY | O_CREAT | O_TRUNC | O_NOFOLLOW | O_CLOEXEC, 0600);
    if (fd < 0) return errno;
    const int write_error = dprintf(fd, "%s\n", f->list) < 0 ? errno : 0;
    const int sync_error = fsync_and_close(fd);
    if (write_error != 0 || sync_error != 0) return write_error != 0 ? write_error : sync_error;
    if (rename(temporary, f->path) != 0) return errno;
    return fsync_directory(dirname(temporary));
}

static void *rewrite_thread_main(void *arg)
{
    struct members_file *f = arg;

    f->error = write_members_file(f);
    atomic_store(&f->is_writing, false);
    return NULL;
}

static void join_thread(struct members_file *f)
{
    if (f->has_thread) check(pthread_join(f->thread, NULL) == 0);
    f->has_thread = false;
}

static void schedule_rewrite_retry(struct members_file *f, uint64_t now_ns)
{
    log_linef(f->log, LOG_WARNING,
              "cannot write the members file %s: %s; until that is fixed, this server may "
              "create a second cluster if it loses its data directory and has no --join",
              f->path, strerror(f->error));
    f->error = 0;
    f->list[0] = 0;
    f->check_at_ns = now_ns + RETRY_MS * NS_PER_MS;
}

void members_file_update(struct members_file *f, const struct server *server)
{
    const uint64_t now_ns = clock_coarse_ns();
    char list[LIST_MAX];

    if (now_ns < f->check_at_ns || atomic_load(&f->is_writing)) return;
    f->check_at_ns = now_ns + CHECK_INTERVAL_MS * NS_PER_MS;
    join_thread(f);
    if (f->error != 0) {
        schedule_rewrite_retry(f, now_ns);
        return;
    }
    server_format_member_addresses(server, list, sizeof list - 1);
    if (strcmp(list, f->list) == 0 || !is_address_list(list)) return;
    memcpy(f->list, list, strlen(list) + 1);
    atomic_store(&f->is_writing, true);
    const int error = pthread_create(&f->thread, NULL, rewrite_thread_main, f);
    f->has_thread = error == 0;
    if (f->has_thread) return;
    f->error = error;
    atomic_store(&f->is_writing, false);
}

void members_file_close(struct members_file *f)
{
    if (f != NULL) join_thread(f);
    free(f);
}

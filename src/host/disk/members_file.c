/* SPDX-License-Identifier: Apache-2.0 */
/* Reads and rewrites --members-file. See members_file.h. */
#include "host/disk/members_file.h"

#include <errno.h>
#include <fcntl.h>
#include <libgen.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "host/config/text_file.h"
#include "host/os/allocation.h"
#include "host/os/clock.h"
#include "host/os/file_io.h"

enum {
    LIST_MAX = CONFIG_PATH_MAX + 1,
    FILE_MAX = 64 << 10,
    CHECK_INTERVAL_MS = 100,
    RETRY_MS = 60000
};

struct members_file {
    const char *path;
    const struct log *log;
    char own_address[CONFIG_ENDPOINT_TEXT_MAX];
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

static bool is_listed(const char *list, const char *address)
{
    struct bytes rest = bytes_of_str(list), word;

    while (text_next_word(&rest, ",", &word))
        if (bytes_equal_nocase(word, address)) return true;
    return false;
}

/* Appends the addresses of one line to f->initial, in the syntax of --join. Skips a repeated
 * address, and this server's own. */
static bool parse_line(struct members_file *f, struct bytes line, struct config_error *why)
{
    const uint8_t *comment = memchr(line.at, '#', line.len);
    char address[CONFIG_ENDPOINT_TEXT_MAX];
    struct endpoint parsed;
    struct bytes word;

    if (comment != NULL) line.len = (size_t)(comment - line.at);
    while (text_next_word(&line, ",;", &word)) {
        if (!endpoint_parse(word, &parsed))
            return config_error_set(why, "'%.*s' is not HOST:PORT",
                                    (int)(word.len < 200 ? word.len : 200), (const char *)word.at);
        endpoint_format(&parsed, address);
        if (is_listed(f->own_address, address) || is_listed(f->initial, address)) continue;
        const size_t len = strlen(f->initial);
        const int added = snprintf(f->initial + len, LIST_MAX - len, "%s%s", len > 0 ? "," : "",
                                   address);
        if (len + (size_t)added >= LIST_MAX || !is_address_list(f->initial))
            return config_error_set(why, "too many addresses: at most %d, with at most %d bytes",
                                    SERVER_JOIN_MAX, CONFIG_PATH_MAX);
    }
    return true;
}

static bool parse_file(struct members_file *f, struct bytes raw, struct config_error *why)
{
    uint8_t decoded[TEXT_DECODED_BYTES_MAX(FILE_MAX)];
    struct bytes text = {decoded, 0}, line;
    struct config_error cause;

    if (raw.len > FILE_MAX)
        return config_error_set(why, "the file is too large: at most %d bytes", FILE_MAX);
    const char *problem = text_file_decode(raw, decoded, &text.len);
    if (problem != NULL) return config_error_set(why, "%s", problem);
    for (unsigned number = 1; text_next_line(&text, &line); number++)
        if (!parse_line(f, line, &cause))
            return config_error_set(why, "line %u: %.400s", number, cause.text);
    return f->initial[0] != 0 || config_error_set(why, "the file has no other server's address");
}

/* Reads the file into f->initial, which stays empty if there is no file. */
static bool read_members_file(struct members_file *f, struct config_error *why)
{
    uint8_t raw[FILE_MAX + 1];
    const int fd = open(f->path, O_RDONLY | O_CLOEXEC | O_NONBLOCK);

    if (fd < 0) return errno == ENOENT || config_error_set(why, "%s", strerror(errno));
    const ssize_t len = read(fd, raw, sizeof raw);
    const int error = errno;
    close(fd);
    return len >= 0 ? parse_file(f, (struct bytes){raw, (size_t)len}, why)
                    : config_error_set(why, "%s", strerror(error));
}

struct members_file *members_file_open(const char *path, const struct endpoint *own, bool has_data,
                                       const struct log *log)
{
    struct members_file *f = calloc_or_exit(1, sizeof *f);
    struct config_error why;

    f->path = path;
    f->log = log;
    endpoint_format(own, f->own_address);
    if (read_members_file(f, &why)) {
        memcpy(f->list, f->initial, sizeof f->list);
        return f;
    }
    if (has_data) {
        log_linef(log, LOG_WARNING, "replacing the members file %s: %s", path, why.text);
        f->initial[0] = 0;
        return f;
    }
    /* The advice must not be to remove the file, because the server would then create a cluster. */
    log_linef(log, LOG_ERROR,
              "cannot use the members file %s: %s; the server must be able to read the peer "
              "address (HOST:PORT) of at least one other member from that file",
              path, why.text);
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

/* SPDX-License-Identifier: Apache-2.0 */
/* Starts and watches the processes that make RDB files. See rdb_jobs.h. */
#include "host/jobs/rdb_jobs.h"

#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/text.h"
#include "context/rdb_host.h"
#include "host/jobs/child.h"
#include "host/loop/loop_state.h"
#include "host/os/allocation.h"

enum { POLL_MS = 10, PIPE_BYTES = 1 << 20, READ_BYTES = 256 << 10 };

#define TRANSFER_FILE_NAME "sync.rdb"

struct rdb_process {
    struct child child;
    char path[PATH_MAX];
    int pipe;          /* Receives the result of the process, or is -1. */
    bool is_abandoned; /* Nobody waits for the result. */
    /* The reply for the last process that has ended: "OK", an error, or empty at first. */
    char reply[CHILD_LINE_MAX + 64];
};

struct rdb_jobs {
    struct loop *loop;
    const struct log *log; /* Unlike `loop`, valid while the server is being freed. */
    const struct config *config;
    uv_timer_t timer;
    struct rdb_process save, transfer;
    /* The size of the reply to SYNC, or 0 while it is unknown, and the bytes read so far. */
    uint64_t transfer_bytes, transferred_bytes;
    uint64_t n_started, n_finished, n_saved; /* These count saves. */
    int64_t last_save_s;
    uint64_t save_started_ms;
    int64_t last_duration_s; /* -1 before the first save has ended. */
};

static uint64_t now_ms(const struct rdb_jobs *j)
{
    return loop_now(j->loop).ns / NS_PER_MS;
}

static bool has_failed(const struct rdb_process *p)
{
    return p->reply[0] != 0 && strcmp(p->reply, "OK") != 0;
}

static void close_pipe(struct rdb_process *p)
{
    if (p->pipe >= 0) close(p->pipe);
    p->pipe = -1;
}

/* ---- the end of a process ---- */

static void set_result(struct rdb_jobs *j, struct rdb_process *p, const char *error)
{
    if (error == NULL) {
        snprintf(p->reply, sizeof p->reply, "OK");
        return;
    }
    log_linef(j->log, LOG_ERROR, "%s failed: %s", p->child.label, error);
    snprintf(p->reply, sizeof p->reply, "ERR cannot make the RDB file: %s", error);
    for (char *at = p->reply; *at != 0; at++)
        if ((uint8_t)*at < ' ') *at = ' ';
}

/* A successful process has written the modification time of the new file to its pipe. */
static void finish_save(struct rdb_jobs *j, bool has_succeeded)
{
    int64_t saved_s;

    has_succeeded = has_succeeded && read(j->save.pipe, &saved_s, sizeof saved_s) == sizeof saved_s;
    if (has_succeeded) j->last_save_s = saved_s;
    j->n_saved += has_succeeded;
    j->n_finished = j->n_started;
    j->last_duration_s = (int64_t)(now_ms(j) - j->save_started_ms) / 1000;
    set_result(j, &j->save, has_succeeded ? NULL : j->save.child.error);
    close_pipe(&j->save);
}

static void on_timer(uv_timer_t *timer)
{
    struct rdb_jobs *j = timer->data;
    struct rdb_process *transfer = &j->transfer;
    int code;

    if (j->save.child.pid != 0 && child_poll(&j->save.child, &code)) finish_save(j, code == 0);
    if (transfer->child.pid != 0 && child_poll(&transfer->child, &code) && !transfer->is_abandoned)
        set_result(j, transfer, code == 0 ? NULL : transfer->child.error);
    if (j->save.child.pid == 0 && transfer->child.pid == 0) uv_timer_stop(timer);
}

/* ---- the start of a process ---- */

static bool fail_to_start(struct rdb_process *p, const char *error)
{
    snprintf(p->child.error, sizeof p->child.error, "%s", error);
    return false;
}

static bool start_process(struct rdb_jobs *j, struct rdb_process *p, const char *const *args)
{
    int ends[2];

    if (pipe2(ends, O_CLOEXEC) != 0) return fail_to_start(p, strerror(errno));
    check(fcntl(ends[0], F_SETFL, O_NONBLOCK) == 0);
    (void)fcntl(ends[0], F_SETPIPE_SZ, PIPE_BYTES); /* A smaller pipe is only slower. */
    p->pipe = ends[0];
    p->is_abandoned = false;
    const bool has_started = child_start(&p->child, args, ends[1]);
    close(ends[1]);
    if (has_started)
        uv_timer_start(&j->timer, on_timer, POLL_MS, POLL_MS);
    else
        close_pipe(p);
    return has_started;
}

static bool start_export(struct rdb_jobs *j, struct rdb_process *p, const char *action)
{
    char format[32], last_save[32];

    if (!j->loop->admin.is_open)
        return fail_to_start(p, "the server has no admin socket, and its log says why; use "
                                "`sennit export`");
    config_format_value(j->config, SETTING_RDB_FORMAT, format, sizeof format);
    snprintf(last_save, sizeof last_save, "%lld", (long long)j->last_save_s);
    if (!start_process(j, p,
                       (const char *const[]){"rdb", action, last_save, j->config->region,
                                             "--format", format, "--server", j->loop->admin.path,
                                             p->path, NULL}))
        return false;
    log_linef(j->log, LOG_INFO, "%s started, process %ld", p->child.label, (long)p->child.pid);
    return true;
}

/* ---- struct rdb_host ---- */

static const char *poll_save(void *jobs, uint64_t *request)
{
    struct rdb_jobs *j = jobs;

    if (*request == 0) {
        if (j->save.child.pid != 0) return "ERR Background save already in progress";
        *request = ++j->n_started;
        j->save_started_ms = now_ms(j);
        if (!start_export(j, &j->save, "save")) finish_save(j, false);
    }
    return j->n_finished >= *request ? j->save.reply : NULL;
}

static int64_t get_last_save_s(void *jobs)
{
    return ((const struct rdb_jobs *)jobs)->last_save_s;
}

/* Returns the size of a reply to SYNC. The process writes the first line atomically. */
static uint64_t parse_transfer_size(struct bytes start)
{
    const uint8_t *end = memchr(start.at, '\r', start.len);
    int64_t size;

    if (end == NULL || end == start.at ||
        !parse_i64((struct bytes){start.at + 1, (size_t)(end - start.at) - 1}, &size))
        return UINT64_MAX;
    return (uint64_t)(end - start.at) + strlen("\r\n") + (uint64_t)size;
}

static bool is_transfer_complete(const struct rdb_jobs *j)
{
    return j->transfer_bytes > 0 && j->transferred_bytes == j->transfer_bytes;
}

static const char *read_transfer(void *jobs, uint64_t *request, bool only_functions,
                                 struct buf *out)
{
    static uint8_t chunk[READ_BYTES];
    struct rdb_jobs *j = jobs;
    struct rdb_process *p = &j->transfer;

    if (*request == 0) {
        if (p->pipe >= 0 || p->child.pid != 0) return NULL;
        if (start_export(j, p, only_functions ? "send-functions" : "send")) {
            *request = 1;
            j->transfer_bytes = j->transferred_bytes = 0;
            return NULL;
        }
        set_result(j, p, p->child.error);
        return p->reply;
    }
    const ssize_t n = read(p->pipe, chunk, sizeof chunk);
    if (n < 0 || (n == 0 && p->child.pid != 0)) return NULL;
    if (n == 0) return has_failed(p) ? p->reply : "ERR the RDB file is incomplete";
    buf_put(out, chunk, (size_t)n);
    if (j->transfer_bytes == 0) j->transfer_bytes = parse_transfer_size(buf_bytes(out));
    j->transferred_bytes += (uint64_t)n;
    return is_transfer_complete(j) ? "OK" : NULL;
}

static void end_transfer(void *jobs)
{
    struct rdb_jobs *j = jobs;
    struct rdb_process *p = &j->transfer;

    p->is_abandoned = true;
    if (p->child.pid != 0 && !is_transfer_complete(j)) {
        log_linef(j->log, LOG_WARNING, "%s cancelled before its end", p->child.label);
        child_signal(&p->child, SIGTERM);
    }
    close_pipe(p);
}

/* ---- starting and stopping ---- */

static bool has_leftover_files(const struct rdb_process *p)
{
    char path[PATH_MAX + 16];

    snprintf(path, sizeof path, "%s.partial", p->path);
    return access(path, F_OK) == 0;
}

static void init_process(struct rdb_jobs *j, struct rdb_process *p, const char *label,
                         const char *file)
{
    p->child = (struct child){.log = j->log, .label = label};
    p->pipe = -1;
    snprintf(p->path, sizeof p->path, "%s/%s", j->config->data, file);
}

struct rdb_jobs *rdb_jobs_new(struct loop *loop, const struct config *config, struct rdb_host *out)
{
    struct rdb_jobs *j = calloc_or_exit(1, sizeof *j);
    struct stat file;

    *out = (struct rdb_host){poll_save, get_last_save_s, read_transfer, end_transfer, j};
    j->loop = loop;
    j->log = loop->log;
    j->config = config;
    j->last_duration_s = -1;
    init_process(j, &j->save, "RDB save", RDB_FILE_NAME);
    init_process(j, &j->transfer, "RDB transfer", TRANSFER_FILE_NAME);
    check(uv_timer_init(&loop->uv, &j->timer) == 0);
    j->timer.data = j;
    /* A restart must not change LASTSAVE, or a script would take the old file for a new one. */
    if (stat(j->save.path, &file) == 0) j->last_save_s = file.st_mtime;
    if ((has_leftover_files(&j->save) || has_leftover_files(&j->transfer)) &&
        start_process(j, &j->transfer,
                      (const char *const[]){"rdb-clean", j->save.path, j->transfer.path, NULL})) {
        j->transfer.is_abandoned = true;
        close_pipe(&j->transfer);
    }
    return j;
}

bool rdb_jobs_get_info_field(const struct rdb_jobs *j, const char *name, char *out,
                             size_t out_bytes)
{
    if (j == NULL || !bytes_start_with(bytes_of_str(name), "rdb_")) return false;
    const bool is_saving = j->save.child.pid != 0;
    const struct {
        const char *name;
        int64_t value;
    } numbers[] = {
        {"rdb_bgsave_in_progress", is_saving},
        {"rdb_last_save_time", j->last_save_s},
        {"rdb_last_bgsave_time_sec", j->last_duration_s},
        {"rdb_current_bgsave_time_sec",
         is_saving ? (int64_t)(now_ms(j) - j->save_started_ms) / 1000 : -1},
        {"rdb_saves", (int64_t)j->n_saved},
    };

    for (size_t i = 0; i < sizeof numbers / sizeof *numbers; i++)
        if (strcmp(name, numbers[i].name) == 0)
            return snprintf(out, out_bytes, "%lld", (long long)numbers[i].value) > 0;
    return strcmp(name, "rdb_last_bgsave_error") == 0 && has_failed(&j->save) &&
           snprintf(out, out_bytes, "%s", j->save.reply + strlen("ERR ")) > 0;
}

void rdb_jobs_stop(const struct rdb_jobs *j)
{
    child_signal(&j->save.child, SIGTERM);
    child_signal(&j->transfer.child, SIGTERM);
}

void rdb_jobs_free(struct rdb_jobs *j)
{
    close_pipe(&j->save);
    close_pipe(&j->transfer);
    free(j);
}

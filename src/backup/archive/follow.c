/* SPDX-License-Identifier: Apache-2.0 */
/* Implements `sennit backup --follow`, which decides when generations begin and end.
 *
 * A new generation starts with its base, which a child process takes so that this process
 * keeps reading the feeds. The previous generation continues until the new one can be
 * restored, so that a periodic full backup leaves no gap. */
#include <errno.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>

#include "backup/archive/directory.h"
#include "backup/archive/recorder.h"
#include "backup/archive/timestamp.h"
#include "backup/backup.h"
#include "host/os/memory.h"
#include "libclient/report.h"

enum { WAIT_MS = 50, SHARED_WAIT_MS = 5, RETRY_DELAY_MS = 5000, PRUNE_INTERVAL_MS = 60000 };

struct continuous_backup {
    const struct archive_options *options;
    struct archive_options recorder_options; /* `options`, with the server that replied last. */
    struct cli_target target;
    struct mem mem;
    struct cluster_link link;
    uint64_t cluster;
    struct archive_dir dir;
    struct feed_recorder recorders[2];
    /* The recorders of the newest complete generation and of the partial one, or NULL. */
    struct feed_recorder *current, *next;
    uint32_t next_number; /* The partial generation, or 0. */
    /* The child process that takes the base backup of the partial generation, or 0. */
    pid_t base_pid;
    struct archive_span reported_span; /* The newest range of restorable times that was reported. */
    uint64_t retry_due_ms, prune_due_ms;
    bool should_retry; /* A generation has begun, so failures to begin another are retried. */
};

static volatile sig_atomic_t is_stopping;

static void on_stop_signal(int number)
{
    (void)number;
    is_stopping = 1;
}

/* Connects to any server. The next base backup and the next feed recorder use that server. */
static bool connect_to_any_server(struct continuous_backup *f)
{
    static const char field[] = "cluster_id:";
    const struct resp_value *info = link_reconnect(&f->link)
                                        ? link_call_checked(&f->link, 1,
                                                            (const char *const[]){"INFO"})
                                        : NULL;
    const uint8_t *id = info == NULL ? NULL
                                     : memmem(info->text.at, info->text.len, field, strlen(field));

    if (id == NULL) {
        print_problem("%s", info == NULL ? f->link.error : "the server reports no cluster id");
        return false;
    }
    const uint64_t cluster = strtoull((const char *)id + strlen(field), NULL, 16);
    link_close(&f->link);
    if (f->cluster != 0 && cluster != f->cluster) {
        print_problem("a server's address now belongs to a different cluster");
        return false;
    }
    f->cluster = cluster;
    f->target.server = f->link.servers[f->link.current];
    return true;
}

static void close_recorder(struct feed_recorder **r)
{
    if (*r != NULL) recorder_close(*r);
    *r = NULL;
}

static struct feed_recorder *open_recorder(struct continuous_backup *f, uint32_t number,
                                           bool resumes)
{
    struct feed_recorder *r = &f->recorders[f->current == &f->recorders[0]];
    char path[PATH_MAX];

    recorder_open(r, &f->mem, &f->recorder_options,
                  archive_dir_generation_path(&f->dir, number, !resumes, path), f->cluster,
                  resumes);
    return r;
}

/* ---- the next generation ---- */

/* Deletes the partial generation. Returns false if the command must end. */
static bool abandon_next_generation(struct continuous_backup *f)
{
    const uint32_t number = f->next_number;

    if (f->base_pid != 0) {
        kill(f->base_pid, SIGKILL);
        while (waitpid(f->base_pid, NULL, 0) < 0 && errno == EINTR) {
        }
    }
    close_recorder(&f->next);
    f->base_pid = 0;
    f->next_number = 0;
    f->retry_due_ms = clock_ms() + RETRY_DELAY_MS;
    return (number == 0 || archive_dir_delete_partial(&f->dir, number)) && f->should_retry;
}

static _Noreturn void run_base_backup_child(const struct continuous_backup *f, pid_t parent)
{
    char generation[PATH_MAX], path[PATH_MAX + 8];

    /* After kill -9 of the parent, the child must not keep the lock or write more files. */
    if (prctl(PR_SET_PDEATHSIG, SIGKILL) != 0 || getppid() != parent) _exit(1);
    close(f->dir.fd);
    snprintf(path, sizeof path, "%s/base",
             archive_dir_generation_path(&f->dir, f->next_number, true, generation));
    _exit(!backup_create_base(&f->target, path, f->options->keyspaces, f->options->without_users));
}

static bool begin_next_generation(struct continuous_backup *f)
{
    const pid_t parent = getpid();
    uint32_t number;

    if (!connect_to_any_server(f)) return abandon_next_generation(f);
    if (!archive_dir_create_generation(&f->dir, &number)) return false;
    f->next_number = number;
    printf("full backup %u: started\n", number);
    const pid_t child = fork();
    if (child == 0) run_base_backup_child(f, parent);
    if (child < 0) {
        print_problem("cannot start a process for the full backup: %s", strerror(errno));
        return abandon_next_generation(f);
    }
    f->base_pid = child;
    return true;
}

static bool poll_base_backup(struct continuous_backup *f)
{
    int status = 0;
    const pid_t ended = waitpid(f->base_pid, &status, WNOHANG);

    if (ended == 0) return true;
    f->base_pid = 0;
    if (ended < 0 || status != 0) return abandon_next_generation(f);
    f->next = open_recorder(f, f->next_number, false);
    return f->next->state == RECORDER_RUNNING || abandon_next_generation(f);
}

static bool publish_next_if_restorable(struct continuous_backup *f)
{
    const struct archive_catalog *c = &f->next->generation.catalog;

    if (catalog_n_spans(c) == 0) return true;
    /* Avoid a gap in the restorable times: wait until the previous generation can be restored up to
     * the start of the new generation, unless the previous generation is stuck. */
    const struct archive_span span = catalog_last_span(c);
    if (f->current != NULL && f->reported_span.to_ms < span.from_ms &&
        span.to_ms - span.from_ms < RETRY_DELAY_MS)
        return true;
    if (!archive_dir_publish_generation(&f->dir, f->next_number)) return false;
    printf("full backup %u: complete\n", f->next_number);
    archive_dir_generation_path(&f->dir, f->next_number, false, f->next->generation.path);
    close_recorder(&f->current);
    f->current = f->next;
    f->next = NULL;
    f->next_number = 0;
    f->prune_due_ms = 0;
    f->should_retry = true;
    (void)feed_reader_query(&f->current->reader, 2, (const char *const[]){"BACKUP", "DONE"});
    return true;
}

static bool is_full_backup_due(const struct continuous_backup *f)
{
    if (f->current == NULL) return true;
    const int64_t start_ms = catalog_span_at(&f->current->generation.catalog, 0).from_ms;
    return f->reported_span.to_ms - start_ms >= (int64_t)f->options->full_every_ms;
}

static bool poll_next_generation(struct continuous_backup *f, int timeout_ms)
{
    if (f->base_pid != 0) return poll_base_backup(f);
    if (f->next == NULL)
        return !is_full_backup_due(f) || clock_ms() < f->retry_due_ms || begin_next_generation(f);
    recorder_process_events(f->next, timeout_ms);
    if (f->next->state == RECORDER_RUNNING) return publish_next_if_restorable(f);
    f->should_retry = f->next->state == RECORDER_GAP;
    return abandon_next_generation(f);
}

/* ---- the current generation ---- */

static void report_span(struct continuous_backup *f, struct archive_span span)
{
    char from[TIMESTAMP_TEXT_MAX], last[TIMESTAMP_TEXT_MAX];

    timestamp_format(span.from_ms, from);
    if (f->reported_span.to_ms != 0 && span.from_ms > f->reported_span.to_ms + 1)
        fprintf(stderr, "sennit: gap in the backup: times between %s and %s cannot be restored\n",
                timestamp_format(f->reported_span.to_ms, last), from);
    if (span.from_ms != f->reported_span.from_ms) printf("following: restorable from %s\n", from);
    f->reported_span = span;
}

/* Deletes the oldest generations while they end more than --keep before the newest time. */
static bool prune_old_generations(struct continuous_backup *f)
{
    char path[PATH_MAX];
    bool is_old = true;

    if (f->options->keep_ms == 0 || clock_ms() < f->prune_due_ms) return true;
    f->prune_due_ms = clock_ms() + PRUNE_INTERVAL_MS;
    while (is_old && archive_dir_n_generations(&f->dir) > 1) {
        struct archive_generation g;
        uint32_t number = 0;
        /* Find the oldest readable generation. Older, unreadable generations are deleted together
         * with that generation. */
        bool is_read = false;
        for (size_t i = 0; !is_read && i + 1 < archive_dir_n_generations(&f->dir); i++) {
            number = archive_dir_generation_at(&f->dir, i);
            is_read = generation_open(&g, &f->mem,
                                      archive_dir_generation_path(&f->dir, number, false, path)) &&
                      generation_load_catalog(&g, true);
            is_old = is_read && f->reported_span.to_ms - catalog_last_span(&g.catalog).to_ms >
                                    (int64_t)f->options->keep_ms;
            generation_close(&g);
        }
        if (!is_old) break;
        printf("full backup %u: deleted\n", archive_dir_generation_at(&f->dir, 0));
        if (!archive_dir_delete_oldest(&f->dir)) return false;
    }
    return true;
}

static bool poll_current_generation(struct continuous_backup *f, int timeout_ms)
{
    if (f->current == NULL) {
        if (f->next == NULL) sleep_ms(WAIT_MS);
        return true;
    }
    recorder_process_events(f->current, timeout_ms);
    if (f->current->state == RECORDER_FAILED) return false;
    if (f->current->state == RECORDER_RUNNING) {
        report_span(f, catalog_last_span(&f->current->generation.catalog));
        return prune_old_generations(f);
    }
    close_recorder(&f->current);
    return true;
}

static bool start_continuous_backup(struct continuous_backup *f)
{
    if (!link_open(&f->link, &f->target, CALL_TIMEOUT_MS)) {
        print_problem("%s", f->link.error);
        return false;
    }
    if (!connect_to_any_server(f) ||
        !archive_dir_open_for_writing(&f->dir, &f->mem, f->options->dir))
        return false;
    const size_t n = archive_dir_n_generations(&f->dir);
    if (n == 0) return true;

    f->current = open_recorder(f, archive_dir_generation_at(&f->dir, n - 1), true);
    if (f->current->state == RECORDER_RUNNING) {
        f->should_retry = true;
        report_span(f, catalog_last_span(&f->current->generation.catalog));
    }
    return f->current->state != RECORDER_FAILED;
}

int archive_run_continuous_backup(const struct archive_options *options)
{
    static struct continuous_backup f;
    const struct sigaction stop = {.sa_handler = on_stop_signal};
    char last[TIMESTAMP_TEXT_MAX];

    f = (struct continuous_backup){options, *options, *options->target, memory_new_allocator(0),
                                   .dir.fd = -1};
    f.recorder_options.target = &f.target;
    setvbuf(stdout, NULL, _IOLBF, 0);
    sigaction(SIGINT, &stop, NULL);
    sigaction(SIGTERM, &stop, NULL);
    signal(SIGCHLD, SIG_DFL);
    signal(SIGXFSZ, SIG_IGN); /* A write beyond the file size limit then returns an error. */
    bool ok = start_continuous_backup(&f);
    while (ok && !is_stopping) {
        const int timeout_ms = f.current != NULL && f.next != NULL ? SHARED_WAIT_MS : WAIT_MS;
        ok = poll_current_generation(&f, f.next != NULL ? 0 : timeout_ms) &&
             poll_next_generation(&f, timeout_ms);
    }
    (void)abandon_next_generation(&f);
    close_recorder(&f.current);
    link_close(&f.link);
    archive_dir_close(&f.dir);
    if (f.reported_span.to_ms != 0)
        printf("stopped: restorable up to %s\n", timestamp_format(f.reported_span.to_ms, last));
    return !ok;
}

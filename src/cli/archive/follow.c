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

#include "cli/archive/directory.h"
#include "cli/archive/recorder.h"
#include "cli/archive/timestamp.h"
#include "cli/backup/backup.h"
#include "host/os/memory.h"

enum { WAIT_MS = 50, SHARED_WAIT_MS = 5, RETRY_MS = 5000, PRUNE_MS = 60000 };

struct follow {
    const struct follow_options *options;
    struct follow_options of_recorders; /* `options`, with a server that has replied last. */
    struct target target;
    struct mem mem;
    struct link link;
    uint64_t cluster;
    struct archive_dir dir;
    struct recorder recorders[2];
    /* The recorders of the newest complete generation and of the partial one, or NULL. */
    struct recorder *current, *next;
    uint32_t next_number;     /* The partial generation, or 0. */
    pid_t base_pid;           /* The process that takes its base, or 0. */
    struct archive_span span; /* The newest span that was reported. */
    uint64_t retry_due_ms, prune_due_ms;
    bool has_run; /* A generation has begun, so failures to begin another are retried. */
};

static volatile sig_atomic_t is_stopping;

static void on_signal(int number)
{
    (void)number;
    is_stopping = 1;
}

/* Connects to any server, which becomes the target of the next base and recorder. */
static bool find_server(struct follow *f)
{
    static const char field[] = "cluster_id:";
    const struct value *info = link_reconnect(&f->link)
                                   ? link_ask(&f->link, 1, (const char *const[]){"INFO"})
                                   : NULL;
    const uint8_t *id = info == NULL ? NULL
                                     : memmem(info->text.at, info->text.len, field, strlen(field));

    if (id == NULL) {
        problem("%s", info == NULL ? f->link.error : "the server reports no cluster id");
        return false;
    }
    const uint64_t cluster = strtoull((const char *)id + strlen(field), NULL, 16);
    link_close(&f->link);
    if (f->cluster != 0 && cluster != f->cluster) {
        problem("a server's address now belongs to a different cluster");
        return false;
    }
    f->cluster = cluster;
    f->target.server = f->link.servers[f->link.at];
    return true;
}

static void close_recorder(struct recorder **r)
{
    if (*r != NULL) recorder_close(*r);
    *r = NULL;
}

static struct recorder *open_recorder(struct follow *f, uint32_t number, bool resumes)
{
    struct recorder *r = &f->recorders[f->current == &f->recorders[0]];
    char path[PATH_MAX];

    recorder_open(r, &f->mem, &f->of_recorders, archive_dir_path(&f->dir, number, !resumes, path),
                  f->cluster, resumes);
    return r;
}

/* ---- the next generation ---- */

/* Deletes the partial generation. Returns false if the command must end. */
static bool abandon_next(struct follow *f)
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
    f->retry_due_ms = clock_ms() + RETRY_MS;
    return (number == 0 || archive_dir_discard(&f->dir, number)) && f->has_run;
}

static _Noreturn void take_base(const struct follow *f, pid_t parent)
{
    char generation[PATH_MAX], path[PATH_MAX + 8];

    /* After kill -9 of the parent, the child must not keep the lock or write more files. */
    if (prctl(PR_SET_PDEATHSIG, SIGKILL) != 0 || getppid() != parent) _exit(1);
    close(f->dir.fd);
    snprintf(path, sizeof path, "%s/base",
             archive_dir_path(&f->dir, f->next_number, true, generation));
    _exit(!backup_take_base(&f->target, path, f->options->keyspaces, f->options->without_users));
}

static bool begin_next(struct follow *f)
{
    const pid_t parent = getpid();
    uint32_t number;

    if (!find_server(f)) return abandon_next(f);
    if (!archive_dir_create(&f->dir, &number)) return false;
    f->next_number = number;
    printf("full backup %u: started\n", number);
    const pid_t child = fork();
    if (child == 0) take_base(f, parent);
    if (child < 0) {
        problem("cannot start a process for the full backup: %s", strerror(errno));
        return abandon_next(f);
    }
    f->base_pid = child;
    return true;
}

static bool await_base(struct follow *f)
{
    int status = 0;
    const pid_t ended = waitpid(f->base_pid, &status, WNOHANG);

    if (ended == 0) return true;
    f->base_pid = 0;
    if (ended < 0 || status != 0) return abandon_next(f);
    f->next = open_recorder(f, f->next_number, false);
    return f->next->state == RECORDER_RUNS || abandon_next(f);
}

static bool publish_next(struct follow *f)
{
    const struct catalog *c = &f->next->generation.catalog;

    if (catalog_n_spans(c) == 0) return true;
    /* Wait for the previous generation to reach the new one, unless it is stuck. */
    const struct archive_span span = catalog_last_span(c);
    if (f->current != NULL && f->span.to_ms < span.from_ms && span.to_ms - span.from_ms < RETRY_MS)
        return true;
    if (!archive_dir_publish(&f->dir, f->next_number)) return false;
    printf("full backup %u: complete\n", f->next_number);
    archive_dir_path(&f->dir, f->next_number, false, f->next->generation.path);
    close_recorder(&f->current);
    f->current = f->next;
    f->next = NULL;
    f->next_number = 0;
    f->prune_due_ms = 0;
    f->has_run = true;
    (void)feed_reader_ask(&f->current->reader, 2, (const char *const[]){"BACKUP", "DONE"});
    return true;
}

static bool is_full_due(const struct follow *f)
{
    if (f->current == NULL) return true;
    const int64_t began_ms = catalog_span(&f->current->generation.catalog, 0).from_ms;
    return f->span.to_ms - began_ms >= (int64_t)f->options->full_every_ms;
}

static bool step_next(struct follow *f, int timeout_ms)
{
    if (f->base_pid != 0) return await_base(f);
    if (f->next == NULL) return !is_full_due(f) || clock_ms() < f->retry_due_ms || begin_next(f);
    recorder_step(f->next, timeout_ms);
    if (f->next->state == RECORDER_RUNS) return publish_next(f);
    f->has_run = f->next->state == RECORDER_GAP;
    return abandon_next(f);
}

/* ---- the current generation ---- */

static void report_span(struct follow *f, struct archive_span span)
{
    char from[TIMESTAMP_TEXT_MAX], last[TIMESTAMP_TEXT_MAX];

    timestamp_text(span.from_ms, from);
    if (f->span.to_ms != 0 && span.from_ms > f->span.to_ms + 1)
        fprintf(stderr, "sennit: gap in the backup: times between %s and %s cannot be restored\n",
                timestamp_text(f->span.to_ms, last), from);
    if (span.from_ms != f->span.from_ms) printf("following: restorable from %s\n", from);
    f->span = span;
}

/* Deletes the oldest generations while they end more than --keep before the newest time. */
static bool prune(struct follow *f)
{
    char path[PATH_MAX];
    bool is_old = true;

    if (f->options->keep_ms == 0 || clock_ms() < f->prune_due_ms) return true;
    f->prune_due_ms = clock_ms() + PRUNE_MS;
    while (is_old && archive_dir_count(&f->dir) > 1) {
        struct generation g;
        uint32_t number = 0;
        /* A generation that cannot be read is deleted together with the next one. */
        bool is_read = false;
        for (size_t i = 0; !is_read && i + 1 < archive_dir_count(&f->dir); i++) {
            number = archive_dir_number(&f->dir, i);
            is_read = generation_open(&g, &f->mem,
                                      archive_dir_path(&f->dir, number, false, path)) &&
                      generation_load(&g, true);
            is_old = is_read && f->span.to_ms - catalog_last_span(&g.catalog).to_ms >
                                    (int64_t)f->options->keep_ms;
            generation_close(&g);
        }
        if (!is_old) break;
        printf("full backup %u: deleted\n", archive_dir_number(&f->dir, 0));
        if (!archive_dir_delete_oldest(&f->dir)) return false;
    }
    return true;
}

static bool step_current(struct follow *f, int timeout_ms)
{
    if (f->current == NULL) {
        if (f->next == NULL) sleep_ms(WAIT_MS);
        return true;
    }
    recorder_step(f->current, timeout_ms);
    if (f->current->state == RECORDER_FAILED) return false;
    if (f->current->state == RECORDER_RUNS) {
        report_span(f, catalog_last_span(&f->current->generation.catalog));
        return prune(f);
    }
    close_recorder(&f->current);
    return true;
}

static bool start(struct follow *f)
{
    if (!link_open(&f->link, &f->target, CALL_TIMEOUT_MS)) {
        problem("%s", f->link.error);
        return false;
    }
    if (!find_server(f) || !archive_dir_lock(&f->dir, &f->mem, f->options->dir)) return false;
    const size_t n = archive_dir_count(&f->dir);
    if (n == 0) return true;

    f->current = open_recorder(f, archive_dir_number(&f->dir, n - 1), true);
    if (f->current->state == RECORDER_RUNS) {
        f->has_run = true;
        report_span(f, catalog_last_span(&f->current->generation.catalog));
    }
    return f->current->state != RECORDER_FAILED;
}

int archive_follow(const struct follow_options *options)
{
    static struct follow f;
    const struct sigaction stop = {.sa_handler = on_signal};
    char last[TIMESTAMP_TEXT_MAX];

    f = (struct follow){options, *options, *options->target, memory_new_allocator(0), .dir.fd = -1};
    f.of_recorders.target = &f.target;
    setvbuf(stdout, NULL, _IOLBF, 0);
    sigaction(SIGINT, &stop, NULL);
    sigaction(SIGTERM, &stop, NULL);
    signal(SIGCHLD, SIG_DFL);
    signal(SIGXFSZ, SIG_IGN); /* A write beyond the file size limit then returns an error. */
    bool good = start(&f);
    while (good && !is_stopping) {
        const int timeout_ms = f.current != NULL && f.next != NULL ? SHARED_WAIT_MS : WAIT_MS;
        good = step_current(&f, f.next != NULL ? 0 : timeout_ms) && step_next(&f, timeout_ms);
    }
    (void)abandon_next(&f);
    close_recorder(&f.current);
    link_close(&f.link);
    archive_dir_close(&f.dir);
    if (f.span.to_ms != 0)
        printf("stopped: restorable up to %s\n", timestamp_text(f.span.to_ms, last));
    return !good;
}

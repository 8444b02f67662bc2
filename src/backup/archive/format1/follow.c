/* SPDX-License-Identifier: Apache-2.0 */
/* Decides when generations of format 1 begin and end. See follow.h.
 *
 * A new generation starts with its base, which a child process takes so that this process
 * keeps reading the feeds. The previous generation continues until the new one can be
 * restored, so that a periodic full backup leaves no gap. */
#include "backup/archive/format1/follow.h"

#include <errno.h>
#include <signal.h>
#include <stdio.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>

#include "backup/backup.h"
#include "libclient/report.h"

enum { SHARED_WAIT_MS = 5, RETRY_DELAY_MS = 5000 };

static void close_recorder(struct feed_recorder **r)
{
    if (*r != NULL) recorder_close(*r);
    *r = NULL;
}

static struct feed_recorder *open_recorder(struct format1_backup *f, uint32_t number, bool resumes)
{
    struct feed_recorder *r = &f->recorders[f->current == &f->recorders[0]];
    char path[PATH_MAX];

    recorder_open(r, f->mem, f->options,
                  archive_dir_generation_path(&f->dir, number, !resumes, path), f->source->cluster,
                  resumes);
    return r;
}

/* ---- the next generation ---- */

/* Deletes the partial generation. Returns false if the command must end. */
static bool abandon_next_generation(struct format1_backup *f)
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

[[noreturn]] static void run_base_backup_child(const struct format1_backup *f, pid_t parent)
{
    char generation[PATH_MAX], path[PATH_MAX + 8];
    const struct backup_options base = {.target = f->source->target,
                                        .dir = path,
                                        .keyspaces = *f->options->keyspaces,
                                        .without_users = f->options->without_users,
                                        .is_temporary = true,
                                        .is_base = true,
                                        .kind = MOVE_BACKUP,
                                        .region.ignores_regions = true};

    /* After kill -9 of the parent, the child must not keep the lock or write more files. */
    if (prctl(PR_SET_PDEATHSIG, SIGKILL) != 0 || getppid() != parent) _exit(1);
    close(f->lock_fd);
    snprintf(path, sizeof path, "%s/base",
             archive_dir_generation_path(&f->dir, f->next_number, true, generation));
    _exit(create_or_verify_backup(&base) != 0);
}

static bool begin_next_generation(struct format1_backup *f)
{
    const pid_t parent = getpid();
    uint32_t number;

    if (!backup_source_refresh(f->source)) {
        print_problem("%s", f->source->link.error);
        return abandon_next_generation(f);
    }
    if (f->source->has_cluster_feed) return true;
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

static bool poll_base_backup(struct format1_backup *f)
{
    int status = 0;
    const pid_t ended = waitpid(f->base_pid, &status, WNOHANG);

    if (ended == 0) return true;
    f->base_pid = 0;
    if (ended < 0 || status != 0) return abandon_next_generation(f);
    f->next = open_recorder(f, f->next_number, false);
    return f->next->state == RECORDER_RUNNING || abandon_next_generation(f);
}

static bool publish_next_if_restorable(struct format1_backup *f)
{
    const struct archive_catalog *c = &f->next->generation.catalog;

    if (catalog_n_spans(c) == 0) return true;
    /* Avoid a gap in the restorable times: wait until the previous generation can be restored up to
     * the start of the new generation, unless the previous generation is stuck. */
    const struct archive_span span = catalog_last_span(c);
    if (f->current != NULL && f->span.to_ms < span.from_ms &&
        span.to_ms - span.from_ms < RETRY_DELAY_MS)
        return true;
    if (!archive_dir_publish_generation(&f->dir, f->next_number)) return false;
    printf("full backup %u: complete\n", f->next_number);
    archive_dir_generation_path(&f->dir, f->next_number, false, f->next->generation.path);
    close_recorder(&f->current);
    f->current = f->next;
    f->current_number = f->next_number;
    f->next = NULL;
    f->next_number = 0;
    f->should_retry = true;
    (void)feed_reader_query(&f->current->reader, COMMAND_WORDS("BACKUP", "DONE"));
    return true;
}

static bool is_full_backup_due(const struct format1_backup *f)
{
    if (f->current == NULL) return true;
    const int64_t start_ms = catalog_span_at(&f->current->generation.catalog, 0).from_ms;
    return f->span.to_ms - start_ms >= (int64_t)f->options->full_every_ms;
}

static bool poll_next_generation(struct format1_backup *f, int timeout_ms)
{
    if (f->source->has_cluster_feed) {
        if (f->next_number != 0) (void)abandon_next_generation(f);
        return true;
    }
    if (f->base_pid != 0) return poll_base_backup(f);
    if (f->next == NULL)
        return !is_full_backup_due(f) || clock_ms() < f->retry_due_ms || begin_next_generation(f);
    recorder_process_events(f->next, timeout_ms);
    if (f->next->state == RECORDER_RUNNING) return publish_next_if_restorable(f);
    f->should_retry = f->next->state == RECORDER_GAP;
    return abandon_next_generation(f);
}

/* ---- the current generation ---- */

static bool poll_current_generation(struct format1_backup *f, int timeout_ms)
{
    if (f->current == NULL) {
        if (f->next == NULL) sleep_ms((unsigned)timeout_ms);
        return true;
    }
    recorder_process_events(f->current, timeout_ms);
    if (f->current->state == RECORDER_FAILED) return false;
    if (f->current->state == RECORDER_RUNNING) {
        f->span = catalog_last_span(&f->current->generation.catalog);
        return true;
    }
    close_recorder(&f->current);
    f->current_number = 0;
    return true;
}

bool format1_backup_open(struct format1_backup *f, struct mem *mem,
                         const struct archive_options *options, struct backup_source *source,
                         uint32_t number)
{
    *f = (struct format1_backup){.lock_fd = -1, .options = options, .mem = mem, .source = source};
    if (!archive_dir_open_for_writing(&f->dir, options->dir)) return false;
    if (number == 0) return true;
    f->current = open_recorder(f, number, true);
    f->current_number = number;
    f->should_retry = f->current->state == RECORDER_RUNNING;
    return f->current->state != RECORDER_FAILED;
}

bool format1_backup_poll(struct format1_backup *f, int timeout_ms)
{
    if (f->current != NULL && f->next != NULL) timeout_ms = SHARED_WAIT_MS;
    return poll_current_generation(f, f->next != NULL ? 0 : timeout_ms) &&
           poll_next_generation(f, timeout_ms);
}

void format1_backup_close(struct format1_backup *f)
{
    (void)abandon_next_generation(f);
    close_recorder(&f->current);
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Supervises the processes of the cluster's own jobs. See supervisor.h. */
#include "host/jobs/supervisor.h"

#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/minmax.h"
#include "host/jobs/command_line.h"
#include "host/loop/loop_state.h"
#include "host/os/allocation.h"

enum {
    POLL_MS = 200,
    RETRY_MIN_MS = 1000,
    RETRY_MAX_MS = 30000,
    STABLE_MS = 60000,       /* A process that has run this long resets the delay. */
    STOP_TIMEOUT_MS = 25000, /* A backup may need 20 seconds for its last upload. */
    /* Without a heartbeat (libclient/job_mode.h). A mirror may wait 70 seconds for one reply. */
    HANG_TIMEOUT_MS = 90000,
    /* A network file system may show a new file late, so one failed check proves nothing. */
    CHECK_FAILURES_MIN = 2,
};

struct job {
    enum cluster_job_kind kind;
    struct child child;
    struct cluster_job_order order;
    uint64_t settings_hash, files_hash;
    bool is_configured;
    bool is_done; /* Another process is needed only after a change. */
    /* The result of the process does not matter, and it is killed at `due_ms`. */
    bool is_stopping;
    bool must_unregister; /* The source still retains its log for the removed mirror-from. */
    bool was_writable;    /* Since the last process was started, `default` has had MIRROR no. */
    uint32_t n_starts, n_failures;
    bool is_hung; /* The process was killed, because it has sent no heartbeat. */
    uint64_t started_ms, heartbeat_ms, due_ms;
    struct meta_text failure; /* Why the last process has failed, or empty. */
};

struct supervisor {
    struct loop *loop;
    uv_timer_t timer;
    struct job jobs[JOB_KINDS];
    struct config last_mirror; /* The configuration of the last mirror process. */
};

static const struct config *current_config(const struct supervisor *v)
{
    return reload_current_config(v->loop->reload);
}

static uint64_t now_ms(const struct supervisor *v)
{
    return loop_now(v->loop).ns / NS_PER_MS;
}

static struct meta_text truncate_text(const char *text)
{
    struct meta_text out = {.len = (uint8_t)strnlen(text, META_ADDRESS_MAX)};

    memcpy(out.at, text, out.len);
    return out;
}

/* ---- one process ---- */

static void on_failure(struct supervisor *v, struct job *job)
{
    const char *name = job->child.label;

    if (now_ms(v) - job->started_ms >= STABLE_MS) job->n_failures = 0;
    const uint64_t delay_ms = min_u64((uint64_t)RETRY_MIN_MS << min_u64(job->n_failures++, 8),
                                      RETRY_MAX_MS);
    job->due_ms = now_ms(v) + delay_ms;
    job->failure = truncate_text(job->child.error);
    if (job->order.role == JOB_RUN)
        log_linef(v->loop->log, LOG_ERROR, "%s: job failed: %s; restarting it in %llu s", name,
                  job->child.error, (unsigned long long)delay_ms / 1000);
    else if (job->n_failures == CHECK_FAILURES_MIN)
        log_linef(v->loop->log, LOG_WARNING, "%s: the directory is not shared: %s", name,
                  job->child.error);
}

static void on_process_exit(struct supervisor *v, struct job *job, int exit_code)
{
    const bool is_check = job->order.role == JOB_CHECK;

    if (job->is_stopping) {
        job->is_stopping = false;
        job->due_ms = 0;
    } else if (exit_code == (is_check ? 0 : JOB_EXIT_FINAL)) {
        job->is_done = true;
        job->n_failures = 0;
        job->failure = truncate_text(is_check ? "" : job->child.error);
    } else {
        on_failure(v, job);
    }
}

static void poll_process(struct supervisor *v, struct job *job)
{
    struct child *c = &job->child;
    int exit_code;
    const bool has_ended = child_poll(c, &exit_code);

    if (c->has_written) job->heartbeat_ms = now_ms(v);
    c->has_written = false;
    job->is_hung |= !has_ended && now_ms(v) - job->heartbeat_ms >= HANG_TIMEOUT_MS;
    if (job->is_hung) {
        snprintf(c->error, sizeof c->error, "the process has hung for %d s, and was killed",
                 HANG_TIMEOUT_MS / 1000);
        child_signal(c, SIGKILL);
    }
    if (!has_ended) return;
    job->is_hung = false;
    on_process_exit(v, job, exit_code);
}

static void start_process(struct supervisor *v, struct job *job)
{
    const struct config *c = current_config(v);
    const bool is_check = job->order.role == JOB_CHECK;
    struct command_line l = {0};

    if (is_check) {
        job->is_done = job->kind != JOB_BACKUP || strstr(c->backup_to, "://") != NULL;
        if (job->is_done) return;
        command_line_for_directory_check(&l, c, job->order.epoch);
    } else if (job->kind == JOB_BACKUP) {
        command_line_for_backup(&l, c, v->loop->admin.path, job->order.epoch);
    } else {
        v->last_mirror = *c;
        command_line_for_mirror(&l, c, v->loop->admin.path, job->n_starts++);
    }
    job->started_ms = job->heartbeat_ms = now_ms(v);
    job->was_writable = !job->order.is_mirror;
    job->child.log = is_check ? NULL : v->loop->log;
    if (!child_start(&job->child, l.args, -1))
        on_failure(v, job);
    else if (!is_check)
        log_linef(v->loop->log, LOG_INFO, "%s: job started with epoch %u, process %ld",
                  job->child.label, job->order.epoch, (long)job->child.pid);
}

/* Makes one attempt to remove this standby from the source's BACKUP LIST. */
static void start_unregistering(struct supervisor *v, struct job *job)
{
    struct command_line l = {0};

    job->must_unregister = false;
    job->heartbeat_ms = now_ms(v);
    command_line_for_mirror(&l, &v->last_mirror, v->loop->admin.path, job->n_starts - 1);
    command_line_add(&l, "--unregister");
    job->is_stopping = child_start(&job->child, l.args, -1);
    job->due_ms = job->is_stopping ? now_ms(v) + STOP_TIMEOUT_MS : 0;
}

/* Stops any process, and forgets the earlier results, so that the next process starts at once. */
static void reset_job(struct supervisor *v, struct job *job, const char *reason)
{
    job->is_done = false;
    job->n_failures = 0;
    job->failure = truncate_text("");
    if (job->is_stopping) return;
    job->is_stopping = job->child.pid != 0;
    job->due_ms = job->is_stopping ? now_ms(v) + STOP_TIMEOUT_MS : 0;
    if (job->is_stopping && job->order.role == JOB_RUN)
        log_linef(v->loop->log, LOG_INFO, "%s: stopping the job, because %s", job->child.label,
                  reason);
    child_signal(&job->child, SIGTERM);
}

/* ---- the timer ---- */

static void follow_order(struct supervisor *v, struct job *job)
{
    const bool has_process = job->child.pid != 0;
    const struct cluster_job_state state = {job->is_configured, has_process,
                                            has_process ? truncate_text(job->child.error)
                                                        : job->failure};
    const struct cluster_job_order order = cluster_job_update(v->loop->server, job->kind, &state);

    if (order.role != job->order.role || order.epoch != job->order.epoch)
        reset_job(v, job, "the leadership of the metadata has changed");
    /* A process that is waiting for a dead source does not notice a promotion. A new one does. */
    else if (job->kind == JOB_MIRROR && job->order.is_mirror && !order.is_mirror && !job->is_done)
        reset_job(v, job, "the cluster has become writable");
    else if (job->kind == JOB_MIRROR && order.role == JOB_RUN && order.is_mirror && job->is_done &&
             job->was_writable)
        reset_job(v, job, "the cluster has become read-only");
    job->was_writable |= !order.is_mirror;
    job->order = order;
}

static void step_job(struct supervisor *v, struct job *job)
{
    if (job->child.pid != 0) poll_process(v, job);
    follow_order(v, job);
    if (now_ms(v) < job->due_ms) return;
    if (job->is_stopping) child_signal(&job->child, SIGKILL);
    if (job->child.pid != 0) return;
    if (job->must_unregister)
        start_unregistering(v, job);
    else if (job->order.role != JOB_IDLE && !job->is_done)
        start_process(v, job);
}

static void on_timer(uv_timer_t *timer)
{
    struct supervisor *v = timer->data;
    bool is_needed = false;

    if (!loop_begin_event(v->loop, "jobs", 0, 0)) return;
    for (struct job *job = v->jobs; job < v->jobs + JOB_KINDS; job++) {
        step_job(v, job);
        is_needed |= job->is_configured || job->child.pid != 0;
    }
    if (!is_needed) uv_timer_stop(timer);
}

/* ---- settings ---- */

static void *load_files_hashes(void *ctx, const struct config *c, struct config_error *why)
{
    uint64_t *hashes = calloc_or_exit(JOB_KINDS, sizeof *hashes);

    (void)ctx, (void)why;
    for (enum cluster_job_kind kind = 0; kind < JOB_KINDS; kind++)
        hashes[kind] = job_files_hash(c, kind);
    return hashes;
}

/* Restarts the jobs whose settings or files have changed, and retries failed jobs at once. */
static bool install_settings(void *ctx, void *loaded)
{
    struct supervisor *v = ctx;
    const struct config *c = current_config(v);
    const uint64_t *files_hashes = loaded;
    bool has_changed = false;

    for (struct job *job = v->jobs; job < v->jobs + JOB_KINDS; job++) {
        const uint64_t hash = job_settings_hash(c, job->kind);
        const bool differs = hash != job->settings_hash ||
                             files_hashes[job->kind] != job->files_hash;
        job->is_configured = job_is_configured(c, job->kind);
        job->must_unregister = !job->is_configured && job->n_starts > 0 &&
                               (job->must_unregister || job->order.role == JOB_RUN);
        job->settings_hash = hash;
        job->files_hash = files_hashes[job->kind];
        if (differs) reset_job(v, job, "its settings have changed");
        if (!job->is_stopping) job->due_ms = 0;
        if (job->is_configured) uv_timer_start(&v->timer, on_timer, 0, POLL_MS);
        has_changed |= differs;
    }
    free(loaded);
    return has_changed;
}

struct supervisor *supervisor_new(struct loop *loop)
{
    struct supervisor *v = calloc_or_exit(1, sizeof *v);

    v->loop = loop;
    for (enum cluster_job_kind kind = 0; kind < JOB_KINDS; kind++)
        v->jobs[kind] = (struct job){kind, .child.label = cluster_job_name(kind)};
    check(uv_timer_init(&loop->uv, &v->timer) == 0);
    v->timer.data = v;
    reload_register(loop->reload, RELOAD_JOBS,
                    &(struct reloader){"the settings of backup-to and mirror-from",
                                       load_files_hashes, install_settings, free, v});
    (void)install_settings(v, load_files_hashes(v, current_config(v), NULL));
    return v;
}

bool supervisor_get_info_field(const struct supervisor *v, const char *name, char *out,
                               size_t out_bytes)
{
    const bool is_backup = bytes_start_with(bytes_of_str(name), "backup_to_");

    if (v == NULL || (!is_backup && !bytes_start_with(bytes_of_str(name), "mirror_from_")))
        return false;
    const struct job *job = &v->jobs[is_backup ? JOB_BACKUP : JOB_MIRROR];
    const char *field = strrchr(name, '_') + 1;
    if (strcmp(field, "fingerprint") == 0 && job->is_configured)
        return snprintf(out, out_bytes, "%08x",
                        (uint32_t)job_fingerprint(current_config(v), job->kind)) > 0;
    if (strcmp(field, "pid") == 0 && job->order.role == JOB_RUN && job->child.pid != 0)
        return snprintf(out, out_bytes, "%ld", (long)job->child.pid) > 0;
    if (strcmp(field, "unshared") == 0 && job->order.role == JOB_CHECK &&
        (job->is_done || job->n_failures >= CHECK_FAILURES_MIN))
        return snprintf(out, out_bytes, "%d", !job->is_done) > 0;
    return false;
}

void supervisor_kill_all(const struct supervisor *v)
{
    for (const struct job *job = v->jobs; job < v->jobs + JOB_KINDS; job++)
        child_signal(&job->child, SIGKILL);
}

void supervisor_free(struct supervisor *v)
{
    free(v);
}

/* SPDX-License-Identifier: Apache-2.0 */
/* The drill for the setting backup-to. The drill takes the place of each server's supervisor, and
 * runs `sennit backup --follow` where the server demands that. Those processes are suspended and
 * killed at random, and a replaced process keeps running. Then the source dies, and several times
 * are restored to the target and checked. Besides the rules of ledger.h:
 *
 *  AR1  No two servers run the job in the same epoch.
 *  AR2  A backup becomes restorable. A time that any job has printed or has reported to a server
 *       is restorable from then on.
 *  AR3  A restore succeeds, or else refuses its time before it starts. */
#include <inttypes.h>
#include <stdio.h>

#include "backup/archive/archive.h"
#include "backup/restore/restore.h"
#include "base/minmax.h"
#include "controller/retention/cluster_job.h"
#include "controller/retention/registrations.h"
#include "libclient/output/timestamp.h"
#include "sim/recovery/drill.h"

#define ARCHIVE TOOL_DIRECTORY "/archive"

enum {
    SUPERVISOR_INTERVAL_MS = 50,
    FIRST_SPAN_TIMEOUT_S = 90,
    LAG_MS = 1200,
    SEGMENT_BYTES = 4096,
    RANDOM_RESTORES = 2,
    ATTEMPTS_MAX = 20,
};

struct job {
    struct tool *tool;
    uint32_t epoch; /* The last epoch in which the server has run the job. */
};

struct archive_drill {
    struct drill *d;
    struct job jobs[PLAN_MACHINES_MAX];
    uint64_t full_every_ms;
    int64_t reported_ms; /* The start of the latest span that a job has reported as restorable. */
    struct buf reported_times; /* An array of all distinct int64_t times that were reported. */
};

static int run_backup(const void *options)
{
    return archive_run_continuous_backup(options);
}

static int run_restore(const void *options)
{
    return restore_backup(options);
}

static int run_list(const void *location)
{
    return archive_list_or_verify(location, NULL, false, false, true);
}

/* ---- reported times ---- */

/* Returns whether the output of `sennit backup --list --json` has a complete span with the time. */
static bool is_listed(const char *json, int64_t time_ms)
{
    const char *end = strstr(json, "partial_spans");
    int64_t from_ms, to_ms;

    for (const char *at = json; (at = strstr(at + 1, "from_ms")) != NULL && at < end;) {
        check(sscanf(at, "from_ms\":%" SCNd64 ",\"to_ms\":%" SCNd64, &from_ms, &to_ms) == 2);
        if (from_ms <= time_ms && time_ms <= to_ms) return true;
    }
    return false;
}

static void check_reported_times(struct archive_drill *a)
{
    struct tool *t = drill_start_tool(a->d, "list", run_list, ARCHIVE);
    char text[TIMESTAMP_TEXT_MAX];
    uint64_t time_ms;

    (void)drill_await_tool(a->d, t);
    for (struct cursor in = cursor_of(buf_bytes(&a->reported_times)); get_u64(&in, &time_ms);)
        if (!is_listed(tool_output(t), (int64_t)time_ms))
            world_fail(a->d->target, "the reported time %s cannot be restored (AR2): %s",
                       timestamp_format((int64_t)time_ms, text), tool_output(t));
}

/* Checks a new time immediately, because a later job may record that time again. */
static void add_reported_time(struct archive_drill *a, int64_t time_ms)
{
    uint64_t known_ms;

    if (time_ms == 0) return;
    for (struct cursor in = cursor_of(buf_bytes(&a->reported_times)); get_u64(&in, &known_ms);)
        if (known_ms == (uint64_t)time_ms) return;
    buf_put_u64(&a->reported_times, (uint64_t)time_ms);
    check_reported_times(a);
}

/* Collects the times in the output of a server's job, and in that server's status and metrics. */
static void collect_reports(struct archive_drill *a, const struct machine *m)
{
    struct tool *t = a->jobs[m->index].tool;

    if (t != NULL) {
        const int64_t from_ms = drill_find_time(t, "restorable from ");
        a->reported_ms = max_i64(a->reported_ms, from_ms);
        add_reported_time(a, from_ms);
        add_reported_time(a, drill_find_time(t, "restorable up to "));
    }
    if (m->process == NULL || m->process->server == NULL) return;
    const struct registration *r = registration_find_oldest(
        registrations_latest(m->process->server));
    if (r != NULL) add_reported_time(a, r->time_ms);
}

/* ---- the jobs ---- */

static void start_job(struct archive_drill *a, const struct machine *m, uint32_t epoch)
{
    const struct cli_target server = tool_address(m);
    const struct archive_options options = {.target = &server,
                                            .dir = ARCHIVE,
                                            .keyspaces = &(struct arg_list){.n = 0},
                                            .full_every_ms = a->full_every_ms,
                                            .segment_bytes = SEGMENT_BYTES,
                                            .epoch = epoch};
    struct job *job = &a->jobs[m->index];

    for (const struct job *other = a->jobs; other < a->jobs + PLAN_MACHINES_MAX; other++) {
        if (other == job || other->tool == NULL) continue;
        if (other->epoch == epoch)
            world_fail(m->world, "two servers run the job in epoch %u (AR1)", epoch);
        m->world->report.marks[MARK_replaced_jobs] += other->tool->is_running;
    }
    tool_kill(job->tool);
    *job = (struct job){drill_start_tool(a->d, "backup", run_backup, &options), epoch};
}

static void supervise_job(struct archive_drill *a, const struct machine *m)
{
    const struct job *job = &a->jobs[m->index];
    const bool is_running = job->tool != NULL && job->tool->is_running;

    if (m->process == NULL || !m->process->is_ready || m->n_pause_faults > 0) return;
    const struct cluster_job_order order = cluster_job_update(
        m->process->server, JOB_BACKUP,
        &(struct cluster_job_state){.is_configured = true, .has_process = is_running});
    if (order.role == JOB_RUN && (!is_running || order.epoch != job->epoch))
        start_job(a, m, order.epoch);
}

static void disturb_job(struct drill *d, struct tool *t)
{
    if (t == NULL || !t->is_running) return;
    switch (prng_below(&d->prng, 200)) {
    case 0: tool_terminate(t); break;
    case 1: tool_suspend(t, prng_below(&d->prng, 3 * NS_PER_SEC)); break;
    case 2:
    case 3: tool_kill(t); break;
    default: break;
    }
}

/* Runs the jobs for between half of `ms_max` and `ms_max`, and until a backup is restorable. */
static void run_jobs(struct archive_drill *a, uint64_t ms_max)
{
    struct drill *d = a->d;
    struct world *w = d->source;
    const uint64_t end_ns = w->time.now_ns + prng_range(&d->prng, ms_max / 2, ms_max) * NS_PER_MS;

    while (w->time.now_ns < end_ns || a->reported_ms == 0) {
        if (w->time.now_ns > end_ns + FIRST_SPAN_TIMEOUT_S * NS_PER_SEC)
            world_fail(w, "the backup does not become restorable (AR2)");
        for (uint32_t i = 0; i < w->plan->machines; i++) {
            collect_reports(a, &w->machines[i]);
            supervise_job(a, &w->machines[i]);
            disturb_job(d, a->jobs[i].tool);
        }
        drill_wait_randomly(d, 2 * SUPERVISOR_INTERVAL_MS);
    }
}

/* Adopts an account while the jobs are suspended. A job can then read the ADOPT in the catalog
 * before the last writes to that account in `default`, which seldom happens otherwise. */
static void adopt_while_jobs_lag(struct archive_drill *a)
{
    for (struct job *job = a->jobs; job < a->jobs + PLAN_MACHINES_MAX; job++)
        if (job->tool != NULL && job->tool->is_running) tool_suspend(job->tool, LAG_MS * NS_PER_MS);
    drill_wait_randomly(a->d, LAG_MS / 2);
    (void)console_call(a->d->source_console, "KEYSPACE CREATE base MODE raft SHARDS 1 ADOPT");
    run_jobs(a, 3 * LAG_MS);
}

/* ---- restores ---- */

/* Restores a time, or the latest time if `time_ms` is 0. Returns the restored time, or 0 if the
 * archive lacks the time. */
static int64_t restore_and_check(struct drill *d, int64_t time_ms)
{
    struct restore_options options = {
        .dir = ARCHIVE, .work_dir = TOOL_DIRECTORY, .time_ms = time_ms, .yes = true};
    struct tool *t = NULL;

    for (int i = 0; i < ATTEMPTS_MAX; i++) {
        console_call_for_keyspaces(d->console, "KEYSPACE DROP", "");
        (void)console_call(d->console, "FLUSHALL");
        options.target = drill_pick_server(d, d->target);
        t = drill_start_tool(d, "restore", run_restore, &options);
        if (drill_await_tool(d, t) == 0) {
            time_ms = drill_find_time(t, "restoring the state at ");
            struct copy_times times = {time_ms, .writes = drill_find_completeness(t)};
            if (times.writes.time_ms == 0) times.writes.time_ms = time_ms;
            ledger_check_keys(d->ledger, d->console, &times);
            return time_ms;
        }
        if (strstr(tool_output(t), "cannot be restored to") != NULL) return 0;
        if (d->target->is_quiet_period) break;
        world_end_faults(d->target);
    }
    world_fail(d->target, "a restore fails (AR3): %s", tool_output(t));
}

void archive_drill(struct drill *d)
{
    struct archive_drill a = {d, .full_every_ms = prng_range(&d->prng, 2000, 12000),
                              .reported_times = buf_new(&d->target->mem)};
    const int64_t start_ms = world_true_wall_time(d->source).ms;

    run_jobs(&a, d->source->plan->faults_ms);
    if (prng_chance(&d->prng, 500)) adopt_while_jobs_lag(&a);
    drill_destroy_source(d);
    drill_wait_randomly(d, 600);
    for (uint32_t i = 0; i < d->source->plan->machines; i++)
        tool_kill(a.jobs[i].tool);
    for (uint32_t i = 0; i < d->source->plan->machines; i++)
        collect_reports(&a, &d->source->machines[i]);
    check_reported_times(&a);
    buf_free(&a.reported_times);

    const int64_t latest_ms = restore_and_check(d, 0);
    drill_check_reports(d);
    /* The start of a span is just after snapshots, so that time depends on their exclusion. */
    if (restore_and_check(d, a.reported_ms) == 0)
        world_fail(d->target, "a reported time cannot be restored (AR2)");
    for (int i = 0; i < RANDOM_RESTORES; i++)
        (void)restore_and_check(
            d, (int64_t)prng_range(&d->prng, (uint64_t)start_ms, (uint64_t)latest_ms));
}

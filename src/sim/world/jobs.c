/* SPDX-License-Identifier: Apache-2.0 */
/* Simulates the storage engine's thread. The thread runs a server's engine jobs and
 * writes to rollback/ one at a time, with random latencies and injected errors. */
#include "sim/world/machine.h"

#include <errno.h>

#include "base/file_error.h"
#include "sim/checkers/rollback_check.h"
#include "sim/checkers/sites.h"

/* A write of discarded log entries to rollback/. As in the real host, the write shares a
 * thread with the storage engine's jobs. */
struct rollback_job {
    struct kv_job job;
    struct group_id group;
    struct buf lines;
};

static int rollback_run(struct kv_job *job, struct kv_txn *txn)
{
    (void)job;
    (void)txn;
    return 0;
}

static void rollback_done(struct machine *m, struct rollback_job *a, bool written)
{
    struct world *w = m->world;

    if (written) {
        buf_put(&w->rolled_back, a->lines.at, a->lines.len);
        machine_add_input(m, &(struct input){.kind = INPUT_ROLLBACK_DONE, .a = a->group.v});
    }
    buf_free(&a->lines);
    mem_free(&w->mem, a, sizeof *a);
}

static void on_job_done(void *ctx, uint64_t index, uint64_t number);

static void start_job(struct machine *m)
{
    struct world *w = m->world;
    const uint64_t us = prng_range(&w->disks, 200, 20000) * m->disk_factor;

    timeline_at(&w->time, w->time.now_ns + us * 1000, on_job_done, w, machine_event_key(m),
                m->process->number);
}

static int job_fails(struct machine *m, const struct kv_job *job)
{
    if (m->process->engine_failed)
        world_fail(m->world, "%s keeps using a storage engine that has failed", m->name);
    if (!job->writes) return 0;
    const int error = errnos_at(m, PLACE_ENGINE);
    if (error != 0) return error;
    if (m->disk_full > 0) return ENOSPC;
    if (!m->engine_error_next) return 0;
    m->engine_error_next = false;
    m->process->engine_failed = true;
    m->world->report.marks[MARK_engine_errors]++;
    return EIO;
}

/* Returns the `exit_text` (struct input) for a job with the injected `error`. A transient error
 * may only prevent the first write of a starting server. */
static const char *exit_text_of(const struct machine *m, int error)
{
    if (error == 0) return NULL;
    if (!file_error_is_transient(error)) return file_error_text(error);
    return m->process->ready ? NULL : "identity can't be written";
}

static void on_job_done(void *ctx, uint64_t index, uint64_t number)
{
    struct world *w = ctx;
    struct machine *m = &w->machines[index];
    struct process *l = m->process;

    if (l == NULL || l->number != number) return;
    if (m->disk_stalled_until_ns > w->time.now_ns) {
        timeline_at(&w->time, m->disk_stalled_until_ns, on_job_done, w, index, number);
        return;
    }
    struct kv_job *job = l->jobs[0];
    world_trace(w, number * 16 + 9, job->id);
    if (job->run == rollback_run && errnos_at(m, PLACE_ROLLBACK) != 0) {
        /* The write to rollback/ failed. Keep the job queued and retry until the write
         * succeeds. */
        start_job(m);
        return;
    }
    memmove(l->jobs, l->jobs + 1, (l->n_jobs - 1) * sizeof *l->jobs);
    l->n_jobs--;
    if (job->run == rollback_run) {
        rollback_done(m, (struct rollback_job *)(void *)job, true);
    } else {
        const int fail = job_fails(m, job);
        const int error = kv_memory_run_job(m->kv, job, fail);
        if (error == 0 && job->writes) w->report.marks[MARK_checkpoints]++;
        machine_add_input(m, &(struct input){.kind = INPUT_JOB_DONE,
                                             .job = job,
                                             .error = error,
                                             .exit_text = exit_text_of(m, fail)});
    }
    if (l->n_jobs > 0) start_job(m);
}

void machine_queue_job(struct machine *m, struct kv_job *job)
{
    struct process *l = m->process;

    if (l->n_jobs == l->jobs_cap) {
        const uint32_t cap = l->jobs_cap > 0 ? l->jobs_cap * 2 : 8;
        l->jobs = mem_resize(&m->world->mem, l->jobs, l->jobs_cap * sizeof(struct kv_job *),
                             cap * sizeof(struct kv_job *));
        l->jobs_cap = cap;
    }
    l->jobs[l->n_jobs++] = job;
    if (l->n_jobs == 1) start_job(m);
}

void machine_drop_rollback_jobs(struct machine *m)
{
    const struct process *l = m->process;

    for (uint32_t i = 0; i < l->n_jobs; i++)
        if (l->jobs[i]->run == rollback_run)
            rollback_done(m, (struct rollback_job *)(void *)l->jobs[i], false);
}

void machine_queue_rollback(struct machine *m, const struct server_action *a, const char *name)
{
    struct world *w = m->world;
    struct cursor in = cursor_of(a->bytes);
    struct rollback_job *rollback = mem_alloc_zeroed(&w->mem, sizeof *rollback);
    uint32_t shard;

    w->report.marks[MARK_discarded]++;
    rollback->job.run = rollback_run;
    rollback->group = a->group;
    rollback->lines = buf_new(&w->mem);
    const bool named = rollback_decode_shard_id(&in, &shard);
    check(named && shard == a->group.v);
    rollback_check_note(w, m->index, a->group, in);
    sites_check_rollback(w, m->index, a->group, in);
    while (rollback_format_next_entry(&in, shard, &rollback->lines))
        continue;
    world_log(w, "%s: rollback/%s", m->name, name);
    machine_queue_job(m, &rollback->job);
}

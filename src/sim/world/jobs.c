/* SPDX-License-Identifier: Apache-2.0 */
/* Simulates the storage engine's thread. The thread runs a server's engine jobs and
 * writes to rollback/ one at a time, with random latencies and injected errors. */
#include "sim/world/machine.h"

#include <errno.h>

#include "base/file_error.h"
#include "base/minmax.h"
#include "sim/checkers/multi/sites.h"
#include "sim/checkers/raft/rollback_check.h"

/* A write of discarded log entries to rollback/. As in the real host, the write shares a
 * thread with the storage engine's jobs. */
struct rollback_job {
    struct kv_job job;
    struct group_id group;
    struct buf lines;
};

static int run_rollback_job(struct kv_job *job, struct kv_txn *txn)
{
    (void)job;
    (void)txn;
    return 0;
}

static void finish_rollback_job(struct machine *m, struct rollback_job *job, bool written)
{
    struct world *w = m->world;

    if (written) {
        buf_put(&w->rollback_lines, job->lines.at, job->lines.len);
        machine_add_input(m,
                          &(struct process_input){.kind = INPUT_ROLLBACK_DONE, .a = job->group.v});
    }
    buf_free(&job->lines);
    mem_free(&w->mem, job, sizeof *job);
}

static void on_job_done(void *ctx, uint64_t index, uint64_t process_id);

static void start_job(struct machine *m)
{
    struct world *w = m->world;
    const uint64_t us = prng_range(&w->disk_prng, 200, 20000) * m->disk_latency_factor;

    timeline_schedule(&w->time, w->time.now_ns + us * 1000, on_job_done, w, machine_event_key(m),
                      m->process->id);
}

static int injected_job_error(struct machine *m, const struct kv_job *job)
{
    if (m->process->engine_failed)
        world_fail(m->world, "%s keeps using a storage engine that has failed", m->name);
    if (!job->writes) return 0;
    const int error = errno_fault_for_write(m, WRITE_SITE_ENGINE);
    if (error != 0) return error;
    if (m->n_disk_full_faults > 0) return ENOSPC;
    if (!m->fails_next_engine_write) return 0;
    m->fails_next_engine_write = false;
    m->world->report.marks[MARK_engine_errors]++;
    return EIO;
}

/* Returns the text that the server's exit message must contain if the injected `error` makes the
 * server exit, or NULL if the server must not exit. A transient error justifies an exit only during
 * the first write of a starting server. */
static const char *exit_text_for_job_error(const struct machine *m, int error)
{
    if (error == 0) return NULL;
    if (!file_error_is_transient(error)) return file_error_text(error);
    return m->process->is_ready ? NULL : "identity can't be written";
}

static void on_job_done(void *ctx, uint64_t index, uint64_t process_id)
{
    struct world *w = ctx;
    struct machine *m = &w->machines[index];
    struct process *proc = m->process;

    if (proc == NULL || proc->id != process_id) return;
    const uint64_t stalled_until_ns = max_u64(m->disk_stalled_until_ns, m->engine_stalled_until_ns);
    if (stalled_until_ns > w->time.now_ns) {
        timeline_schedule(&w->time, stalled_until_ns, on_job_done, w, index, process_id);
        return;
    }
    struct kv_job *job = proc->jobs[0];
    world_add_to_trace(w, process_id * 16 + 9, job->id);
    if (job->run == run_rollback_job && errno_fault_for_write(m, WRITE_SITE_ROLLBACK) != 0) {
        /* The write to rollback/ failed. Keep the job queued and retry until the write
         * succeeds. */
        start_job(m);
        return;
    }
    memmove(proc->jobs, proc->jobs + 1, (proc->n_jobs - 1) * sizeof *proc->jobs);
    proc->n_jobs--;
    if (job->run == run_rollback_job) {
        finish_rollback_job(m, (struct rollback_job *)(void *)job, true);
    } else {
        const bool had_write_fault = m->fails_next_engine_write;
        const int injected_error = injected_job_error(m, job);
        const int error = kv_memory_run_job(m->kv, job, injected_error);
        /* An engine with a corrupt file refuses the commit before the disk can fail. */
        proc->engine_failed = had_write_fault && !m->fails_next_engine_write && error == EIO;
        if (error == 0 && job->writes) w->report.marks[MARK_checkpoints]++;
        machine_add_input(
            m, &(struct process_input){.kind = INPUT_JOB_DONE,
                                       .job = job,
                                       .error = error,
                                       .exit_text = exit_text_for_job_error(m, injected_error)});
    }
    if (proc->n_jobs > 0) start_job(m);
}

void machine_queue_job(struct machine *m, struct kv_job *job)
{
    struct process *proc = m->process;

    if (proc->n_jobs == proc->jobs_cap) {
        const uint32_t cap = proc->jobs_cap > 0 ? proc->jobs_cap * 2 : 8;
        proc->jobs = mem_resize(&m->world->mem, proc->jobs,
                                proc->jobs_cap * sizeof(struct kv_job *),
                                cap * sizeof(struct kv_job *));
        proc->jobs_cap = cap;
    }
    proc->jobs[proc->n_jobs++] = job;
    if (proc->n_jobs == 1) start_job(m);
}

void machine_drop_rollback_jobs(struct machine *m)
{
    const struct process *proc = m->process;

    for (uint32_t i = 0; i < proc->n_jobs; i++)
        if (proc->jobs[i]->run == run_rollback_job)
            finish_rollback_job(m, (struct rollback_job *)(void *)proc->jobs[i], false);
}

void machine_queue_rollback(struct machine *m, const struct server_action *a, const char *name)
{
    struct world *w = m->world;
    struct cursor in = cursor_of(a->bytes);
    struct rollback_job *rollback = mem_alloc_zeroed(&w->mem, sizeof *rollback);
    uint32_t shard;

    w->report.marks[MARK_rollbacks]++;
    rollback->job.run = run_rollback_job;
    rollback->group = a->group;
    rollback->lines = buf_new(&w->mem);
    const bool has_shard_id = rollback_decode_shard_id(&in, &shard);
    check(has_shard_id && shard == a->group.v);
    rollback_check_record_discarded(w, m->index, a->group, in);
    sites_check_rollback(w, m->index, a->group, in);
    while (rollback_format_next_entry(&in, shard, &rollback->lines))
        continue;
    world_log(w, "%s: rollback/%s", m->name, name);
    machine_queue_job(m, &rollback->job);
}

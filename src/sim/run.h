/* SPDX-License-Identifier: Apache-2.0 */
/* Executes runs. A run is one plan with one seed, and has four phases:
 *
 *   setup          The servers start and join, and every shard gets its replicas.
 *   faults         Clients send requests while the fault schedule is injected.
 *   quiet period   All faults have ended, and every workload must make progress.
 *   final checks   Every key is read once more. The checkers then verify the
 *                  histories, the replica states and the memberships. */
#pragma once

#include "sim/faults/plan.h"
#include "sim/world/world.h"

struct run_options {
    const struct plan *plan;
    uint64_t seed;
    uint8_t salt;
    bool verbose;
    const char *mutant;
    struct distance_options distance;
    bool is_fault_omitted[SCHEDULE_FAULTS_MAX];
    /* Limit in seconds of CPU time, after which the run fails. 0 means no limit. */
    uint32_t cpu_seconds_max;
};

/* Executes the simulation run in this process, writes the result to the file descriptor
 * REPORT_FD, and exits. */
[[noreturn]] void run_in_this_process(const struct run_options *options);
/* Executes the run in a child process, waits for the child, and stores the report in
 * `out`. */
void run_in_child(const struct run_options *options, struct run_report *out);

/* A batch of `n` runs, of which `n_jobs` execute concurrently. next_run() fills in the options of
 * run `i`, or returns false to skip that run. on_done() is called when a run ends, and returns
 * false to stop the batch. */
struct run_batch {
    uint32_t n, n_jobs;
    void *ctx;
    bool (*next_run)(void *ctx, uint32_t i, struct run_options *options);
    bool (*on_done)(void *ctx, uint32_t i, const struct run_options *options,
                    const struct run_report *report);
};
void run_batch_execute(const struct run_batch *batch);

/* Omits as many faults as possible while the run still fails, using at most `tries` runs.
 * Updates `options` to the smallest failing run found, and `report` to the report of that
 * run. */
void run_shrink_schedule(struct run_options *options, struct run_report *report, uint32_t tries);

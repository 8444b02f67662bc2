/* SPDX-License-Identifier: Apache-2.0 */
/* Runs storage jobs (src/store/disk/kv.h) on a separate thread, one at a time and in
 * order, so that the event loop never waits for a checkpoint.
 *
 * The caller must not touch a job's memory between job_thread_push() and
 * job_thread_pop_result(). */
#pragma once

#include <stddef.h>

#include "store/disk/kv.h"

struct job_thread;

struct job_result {
    struct kv_job *job;
    int error;
};

struct job_engine {
    int (*run)(void *ctx, struct kv_job *job);
    void *ctx;
};

/* Starts the thread. The thread calls engine.run(), and calls `notify` after
 * each job. Returns NULL and sets errno if the thread cannot be created. */
struct job_thread *job_thread_start(struct job_engine engine, void (*notify)(void *ctx), void *ctx);
void job_thread_push(struct job_thread *t, struct kv_job *job);
/* Removes the oldest finished job and stores it in *done. Returns false if no job has
 * finished. */
bool job_thread_pop_result(struct job_thread *t, struct job_result *done);
/* Waits until the queued jobs have run, then ends and frees the thread. */
void job_thread_stop(struct job_thread *t);

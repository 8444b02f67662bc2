/* SPDX-License-Identifier: Apache-2.0 */
/* A thread that performs blocking requests in order, so that the event loop never waits for the
 * disk. The write-ahead log and the storage jobs use such threads.
 *
 *      event loop                                            thread
 *      work_thread_push() ... work_thread_submit()  ──────►  perform()
 *      work_thread_take_results()                   ◄──────  work_thread_report(), notify()
 *
 * The owner chooses one struct for the requests and one for the results, and limits their number.
 * The loop and the thread share only two arrays of those structs, under one lock. */
#pragma once

#include "base/bytes.h"

struct work_thread;

struct work_config {
    /* Performs an array of requests on the thread `t`, and reports their results. */
    void (*perform)(void *state, struct bytes requests, struct work_thread *t);
    void *state;
    bool is_low_priority;      /* The thread runs at a lower priority than the loop. */
    void (*notify)(void *ctx); /* The thread calls this function when results are ready. */
    void *ctx;
};

/* Starts the thread. Returns NULL and sets errno if the thread cannot be created. */
struct work_thread *work_thread_start(struct work_config config);
/* Adds a copy of a request to the pending batch. */
void work_thread_push(struct work_thread *t, const void *request, size_t size);
/* Passes the pending batch to the thread, and wakes the thread. */
void work_thread_submit(struct work_thread *t);
/* Passes a copy of an array of results to the event loop. Only perform() calls this function. */
void work_thread_report(struct work_thread *t, const void *results, size_t size);
/* Returns the array of the results that were reported since the last call. The array is valid
 * until the next call. */
struct bytes work_thread_take_results(struct work_thread *t);
/* Performs the remaining requests, then ends and frees the thread. Accepts NULL. */
void work_thread_stop(struct work_thread *t);

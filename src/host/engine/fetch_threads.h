/* SPDX-License-Identifier: Apache-2.0 */
/* Runs the fetches of the SERVER_FETCH action (store/fetch.h) on other threads.
 *
 * A record in the page cache takes microseconds, and waking a thread for each would take longer.
 * One thread therefore works through the queue alone while the reads are fast. While they wait
 * for the disk, each gets its own thread. */
#pragma once

#include "base/buf.h"
#include "store/disk/kv.h"

struct fetch_threads;

struct fetch_config {
    void (*fetch)(void *engine, struct bytes key, enum kv_fetch_kind kind);
    void *engine;
    void (*notify)(void *ctx); /* Called when fetch_threads_take_results() has results. */
    void *ctx;
};

/* Starts the first thread. Returns NULL and sets errno if that fails. */
struct fetch_threads *fetch_threads_start(struct fetch_config config);
/* Queues the fetches of one SERVER_FETCH action. */
void fetch_threads_push(struct fetch_threads *t, struct bytes fetches);
/* Returns the tags of the fetches that have ended since the last call, each as a u64. The result
 * is valid until the next call. */
struct bytes fetch_threads_take_results(struct fetch_threads *t);
/* Ends the threads, and discards the queued fetches. */
void fetch_threads_stop(struct fetch_threads *t);

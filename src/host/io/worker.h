/* SPDX-License-Identifier: Apache-2.0 */
/* A worker is the state of one I/O thread: a net (host/net/net.h) of client connections,
 * and the two queues to and from the event loop. protocol.h describes the messages.
 *
 * The thread repeats two calls, which a test can also make without a thread:
 *
 *      while (io_worker_run_once(w, io_worker_prepare_wait(w))) continue; */
#pragma once

#include "host/config/config.h"
#include "host/io/protocol.h"
#include "host/io/queue.h"

struct io_worker;

/* The worker has nothing to do until the epoll set `fd` has an event, or until `timeout_ms`
 * have passed. A timeout of -1 means never. */
struct io_wait {
    int fd, timeout_ms;
};

/* Creates a worker that wakes the event loop through the eventfd `loop_fd`. A worker with
 * TLS needs an IO_TLS_CONTEXT before its first connection. Returns NULL with errno set if
 * descriptors are short. */
struct io_worker *io_worker_new(const struct config *config, int loop_fd, enum io_mutant mutant);
/* Closes the remaining connections and frees the worker. Its thread must have ended. */
void io_worker_free(struct io_worker *w);
/* Return the queue to the worker and the queue to the event loop. */
struct io_queue *io_worker_request_queue(struct io_worker *w);
struct io_queue *io_worker_event_queue(struct io_worker *w);

/* Announces that the worker is going to sleep, and returns what it waits for. */
struct io_wait io_worker_prepare_wait(struct io_worker *w);
/* Waits, then reads the sockets and executes the requests. Returns false after IO_STOP. */
bool io_worker_run_once(struct io_worker *w, struct io_wait wait);

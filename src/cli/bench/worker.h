/* SPDX-License-Identifier: Apache-2.0 */
/* worker - a thread with its share of the connections.
 *
 *   worker_begin()
 *   worker_open() ─► worker_take() ─► worker_run() ─► worker_join()     for each task:
 *   worker_end()                                         to fill, to warm up, to measure
 *
 * A connection sends up to `pipeline` requests in one write, and the next ones when all
 * of them are answered.
 *
 * Without a rate it does so at once, and latency counts from that write.  With a rate
 * requests are due at even distances, whatever the answers do.  Free connections send
 * them in turn, and latency counts from when each was due.  So a server that pauses is
 * charged for all requests that it held up, not only for those that it had [TENE].
 *
 * In an open loop, the connections take turns, and each sends its request when it is due,
 * even if earlier ones have no reply yet.  A client library does the same when many threads
 * share one connection.
 *
 * A connection that breaks is opened again, to the same server.  Its open requests count
 * as errors of the kind LOST, and are not repeated.  So each request that was sent is
 * answered, or is an error.
 *
 * Errors   false, with a text in `error`, from worker_open(); later ones are counted
 * Threads  while it runs, others may look at `latency` and `errors` of its outcome only
 */
#pragma once

#include <sys/socket.h>

#include "cli/bench/faults.h"
#include "cli/bench/histogram.h"
#include "cli/bench/replies.h"
#include "cli/bench/requests.h"

enum { WORKER_ERROR_MAX = 400 };

struct place { /* a server, resolved */
    struct sockaddr_storage address;
    socklen_t len;
    char name[300]; /* for people */
};

/* The task of all workers. */
struct task {
    struct traffic traffic;
    uint32_t pipeline;
    uint64_t rate;      /* requests a second of all workers together; 0: as many as go */
    bool open_loop;     /* Connections do not wait for replies.  It needs a rate. */
    uint64_t requests;  /* of all workers together; 0: until the time is up */
    uint64_t length_ns; /* 0: until the requests are done */
    uint64_t begin_ns; /* set when all workers have taken it, before the first one runs */
    atomic_bool stop;  /* end early */
    atomic_uint n_ended; /* workers that are done */
};

/* The outcome of one worker, or merged of all. */
struct outcome {
    struct histogram latency; /* of the requests that were answered without an error */
    _Atomic uint64_t errors;  /* sum of the faults */
    struct faults faults;
    uint64_t misses;           /* answers that say that there is no such key */
    uint64_t connections_lost; /* and opened again, or tried to */
    uint64_t took_ns, cpu_ns;  /* until the last answer; merged: the longest, the sum */
    uint64_t
        late_ns;  /* with a rate: how far behind it was at the end; merged: the most */
    bool gave_up; /* the servers were silent for so long that it ended */
};
void outcome_merge(struct outcome *into, const struct outcome *from);

/* The share of one of several workers: clients first .. first + n - 1 of `of`. */
struct share {
    uint32_t first, n, of;
};

struct worker; /* whole in worker.c */

/* All arguments are borrowed for its life.  `greeting` is a request that a server answers
 * without an error when it lets somebody in: AUTH or PING. */
struct worker *worker_begin(struct share share, const struct place *places,
                            uint32_t n_places, struct bytes greeting);
MUST_USE bool worker_open(struct worker *w, char error[WORKER_ERROR_MAX]);
void worker_take(struct worker *w, struct task *task);
void worker_run(struct worker *w); /* on a thread of its own; returns at once */
void worker_join(struct worker *w);
const struct outcome *worker_outcome(const struct worker *w);
void worker_end(struct worker *w);

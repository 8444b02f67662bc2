/* SPDX-License-Identifier: Apache-2.0 */
/* A worker is one benchmark thread with its share of the connections. Its functions
 * (bench_worker_*) are called in this order:
 *
 *   new
 *   connect ─► assign_phase ─► start ─► join      once per phase
 *   free
 *
 * A phase is the fill, the warm-up or the measurement. A connection sends a batch of up to
 * `pipeline` requests in one write, and sends the next batch when all replies have arrived.
 *
 * Without a rate, the next batch is sent immediately, and latency is measured from the write. With
 * a rate, requests are scheduled at even intervals regardless of replies. Idle connections send
 * them in rotation, and latency is measured from the scheduled time. This avoids coordinated
 * omission: a server pause counts against every request that the pause delayed [TENE].
 *
 * In an open loop, the connections send in rotation, and each sends its request when it is due,
 * even if earlier requests have no reply yet. A client library does the same when many threads
 * share one connection.
 *
 * A broken connection is reopened to the same server. Its pending requests count as LOST errors and
 * are not resent. So every request sent ends as a reply or as an error.
 *
 * While a worker runs, other threads may read only `latency` and `errors` of its result. */
#pragma once

#include <sys/socket.h>

#include "base/buf.h"
#include "cli/bench/error_counts.h"
#include "cli/bench/histogram.h"
#include "cli/bench/reply_scanner.h"
#include "cli/bench/requests.h"
#include "libclient/resp_client.h"

enum { WORKER_ERROR_MAX = 400 };

/* The resolved address of a server. */
struct bench_server {
    struct sockaddr_storage address;
    socklen_t address_len;
    char name[300]; /* HOST:PORT, for messages. */
    SSL_CTX *tls;   /* NULL for plain text. */
    /* The name that the server's certificate must have. */
    char tls_name[CONFIG_HOST_MAX + 1];
    /* The encoded AUTH or PING that each new connection sends first. */
    struct buf greeting;
};

/* One benchmark phase, shared by all workers. */
struct bench_phase {
    struct bench_traffic traffic;
    uint32_t pipeline;
    uint64_t rate; /* Requests per second for all workers together, or 0 for unlimited. */
    /* True if each request is sent at its scheduled time, without waiting for earlier
     * replies. Requires a nonzero `rate`. */
    bool open_loop;
    /* Number of requests that all workers together send in this phase, or 0 for no
     * limit. */
    uint64_t requests;
    uint64_t duration_ns; /* 0 for no limit. */
    /* The time at which all workers start this phase. Set this field after calling
     * bench_worker_assign_phase() for all workers, and before the first bench_worker_start(). */
    uint64_t start_at_ns;
    atomic_bool stop; /* Set by the main thread to stop early. */
    atomic_uint n_workers_done;
};

/* The results of one worker, or the merged results of all workers. */
struct bench_result {
    struct histogram latency; /* Latencies of the successful requests. */
    /* The sum of `error_counts`. */
    _Atomic uint64_t errors;
    struct error_counts error_counts;
    uint64_t misses;           /* Number of nil replies. */
    uint64_t connections_lost; /* Number of times that a connection broke. */
    /* Elapsed time until the last reply, and CPU time. Merging takes the maximum of
     * took_ns and the sum of cpu_ns. */
    uint64_t took_ns, cpu_ns;
    /* With --rate, how far the worker had fallen behind its sending schedule when the
     * phase ended. bench_result_merge() takes the maximum over the workers. */
    uint64_t behind_schedule_ns;
    /* True if the benchmark phase ended because the servers stopped replying. */
    bool gave_up;
};
/* Adds the results of `from` to `into`. */
void bench_result_merge(struct bench_result *into, const struct bench_result *from);

/* A worker's share of the connections: numbers first to first + n - 1, out of `total`. */
struct connection_range {
    uint32_t first, n, total;
};

struct bench_worker; /* Defined in worker.c. */

/* Creates a worker. `servers` must outlive the worker. */
struct bench_worker *bench_worker_new(struct connection_range share,
                                      const struct bench_server *servers, uint32_t n_servers);
/* Opens all of the worker's connections. On failure, returns false and sets `error`. */
MUST_USE bool bench_worker_connect(struct bench_worker *w, char error[WORKER_ERROR_MAX]);
/* Assigns the next benchmark phase to the worker and resets the worker's result. */
void bench_worker_assign_phase(struct bench_worker *w, struct bench_phase *phase);
/* Starts the phase on a new thread and returns immediately. */
void bench_worker_start(struct bench_worker *w);
/* Waits for the worker's thread to finish. */
void bench_worker_join(struct bench_worker *w);
/* Returns the result of the current or last phase. */
const struct bench_result *bench_worker_result(const struct bench_worker *w);
/* Closes the connections and frees the worker. */
void bench_worker_free(struct bench_worker *w);

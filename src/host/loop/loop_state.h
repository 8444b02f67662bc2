/* SPDX-License-Identifier: Apache-2.0 */
/* The private state of the event loop, shared by loop.c and by the files in net/. The core is the
 * server's state machine (server/server.h), which does no I/O. The invariants are:
 *
 *   L1  The core knows an accepted connection of loop->net exactly while its state is
 *       CONN_OPEN. It knows an outgoing connection also in the states before that.
 *   L2  loop->has_pending_work is set whenever the core has received an event since the
 *       end of its last iteration. The exception is a server_on_sent() call that causes
 *       no new work. */
#pragma once

#include <uv.h>

#include "host/disk/rollback.h"
#include "host/disk/wal_file.h"
#include "host/disk/wal_thread.h"
#include "host/engine/fetch_threads.h"
#include "host/loop/io_proxy.h"
#include "host/loop/loop.h"
#include "host/net/net.h"
#include "host/os/fatal.h"
#include "host/os/stall_log.h"
#include "host/os/stopwatch.h"
#include "host/os/systemd_notify.h"

/* Maximum number of listening sockets for one port. A host name needs one socket per
 * address; "localhost" has an IPv4 and an IPv6 address. */
enum { LISTENERS_MAX = 16 };
struct listeners {
    /* The listening sockets. A socket that could not be bound keeps its element, with a
     * libuv handle that is closing. */
    uv_tcp_t sockets[LISTENERS_MAX];
    uint32_t n;
    struct endpoint endpoint;
    const char *flag;
    /* The server can run without this port. If the port is in use, the server does not ask another
     * server to release it (port_offer.h). */
    bool is_optional;
};

struct http_listener {
    struct listeners listeners;
    char advertised[sizeof "https://" + CONFIG_ENDPOINT_TEXT_MAX]; /* Empty without HTTP. */
    bool trusts_network; /* --insecure: other machines may see the dashboard. */
    /* Connections are accepted in batches. `is_waiting` marks the listeners for which
     * libuv holds a connection that did not fit into the current batch. */
    uv_timer_t batch_timer;
    uint32_t n_accepted;
    bool is_waiting[LISTENERS_MAX];
    /* True while this server offers to release its default HTTP port to another server on this
     * machine (port_offer.h). */
    bool has_offer;
    int offer_fd;
    uv_poll_t offer;
};

struct admin_socket {
    const char *path;
    bool is_open;
    uv_pipe_t pipe;
};

/* The TLS counters of all threads' connections. */
struct tls_counts {
    uint64_t n_completed, n_failed[TLS_CAUSES], n_plain_text;
    uint32_t n_open[2][2]; /* Open connections, indexed by [is a peer][uses TLS]. */
};

enum wal_thread_role {
    WAL_WRITER,
    WAL_SYNCER,  /* Performs the syncs that run concurrently with the writes. */
    WAL_CREATOR, /* Creates new segments, which is slow. */
    N_WAL_THREADS,
};

struct loop {
    uv_loop_t uv;
    struct listeners client_listeners[N_CLIENT_PORTS], peer_listeners;
    struct http_listener http;
    struct admin_socket admin;
    uv_timer_t rollback_retry_timer;
    /* The time at which the core wants its next iteration. 0 if the core has no timer, or if
     * `fine_timer_fd` is armed for that time. */
    struct instant wake_at;
    /* A timerfd for delays below one millisecond, which is the resolution of epoll_wait(). */
    int fine_timer_fd;
    /* Time at which `fine_timer_fd` fires, by clock_monotonic_ns(). 0 if the timer is not armed. */
    uint64_t fine_timer_at_ns;
    uv_signal_t sigterm, sigint, sighup;

    const struct log *log;
    uint32_t clients_max, fds_reserved;
    uint64_t start_ns, accept_warned_at_ns[2];

    /* The loop sleeps on this descriptor, which watches the connections, `done_fd`,
     * `fine_timer_fd`, `io_fd` and libuv's own descriptor. The last covers all other events. */
    int epoll_fd;
    int done_fd; /* An eventfd that the threads signal when they have results. */
    int io_fd;   /* An eventfd that the I/O threads signal when they have messages. */
    struct net net;
    struct io_proxy *io; /* NULL without I/O threads. */
    struct tls_counts tls;

    struct server *server;
    struct work_thread *wal_threads[N_WAL_THREADS], *jobs;
    struct wal_dir wal_dirs[N_WAL_THREADS]; /* Each belongs to its thread. */
    struct fetch_threads *fetches;
    struct busy_thread *busy;
    struct reload *reload;
    struct audit_file *audit;     /* NULL without an audit log. */
    struct members_file *members; /* NULL without --members-file. */
    const char *rollback_dir;
    /* List of failed rollback jobs, which `rollback_retry_timer` retries. */
    struct rollback_job *rollback_retries;

    /* Id for the next accepted connection. Accepted connections have odd ids. */
    uint64_t next_conn_id;
    /* True if the server core has more output queued after the bytes that were just sent,
     * so that another iteration should follow soon. */
    bool has_more_output;

    /* True if an event loop iteration has begun, which means that server_set_time() has
     * passed the current time to the server core. */
    bool is_in_iteration;
    /* The time of the last server_set_time() call, by clock_coarse_ns(). */
    uint64_t time_set_at_ns;
    /* True if the server core has work pending, so the loop must call
     * server_end_iteration() without sleeping first. */
    bool has_pending_work;
    bool is_stopping, is_exiting;
    uint64_t stop_signal_at_ns;
    int exit_code;
    struct trace trace;
    struct stopwatch stopwatch;
    struct stall_log stalls;
    struct systemd_notifier systemd;
};

/* Must be called before each event is passed to the core. Begins an iteration if
 * necessary, and records `what`, `a` and `b` in the crash trace. Returns false if the
 * server has exited, in which case the event must be dropped. */
bool loop_begin_event(struct loop *loop, const char *what, uint64_t a, uint64_t b);

/* ---- loop/listen.c ---- */
/* Binds the port on every address of the endpoint's host name that belongs to this
 * machine. On failure, returns false and writes an error that names `flag` to `why`. */
MUST_USE bool listeners_bind(struct listeners *l, struct loop *loop,
                             const struct endpoint *endpoint, const char *flag,
                             char why[LOOP_ERROR_MAX]);
/* Starts accepting connections, and writes the bound addresses to `text`. On failure,
 * returns false and writes the error to `text`. */
MUST_USE bool listeners_listen(struct listeners *l, uv_connection_cb on_connection,
                               char text[LOOP_ERROR_MAX]);
/* Closes all listening sockets in `l`. */
void listeners_close(struct listeners *l);

/* ---- loop/http_listener.c ---- */
/* Starts listening for HTTP, unless --http is off. If the default address cannot be used,
 * logs a warning and returns true. If an explicit address cannot be used, returns false
 * and writes an error to `why`. */
MUST_USE bool http_listener_open(struct loop *loop, const struct config *c,
                                 char why[LOOP_ERROR_MAX]);
/* Stops listening for HTTP. Open connections are not affected. */
void http_listener_close(struct loop *loop);

/* ---- loop/admin_socket.c ---- */
/* Creates the admin socket and starts accepting connections, or logs a warning. */
void admin_socket_open(struct loop *loop);
/* Closes and removes the admin socket, if it is open. */
void admin_socket_close(struct loop *loop);

/* ---- loop/accept.c ---- */
/* Accepts the connection that libuv has reported with `status`. Returns NULL on failure.
 * The caller must call conn_on_connected() or conn_refuse(). */
struct host_conn *conn_accept(uv_stream_t *listener, int status, enum conn_kind kind);
/* These libuv callbacks accept a connection on the client port and on the peer port. */
void accept_client(uv_stream_t *listener, int status);
void accept_peer(uv_stream_t *listener, int status);
/* Returns whether there is a descriptor for the client `c`, which is ready to open. */
bool accept_has_descriptor(struct loop *loop, const struct host_conn *c);
/* Returns whether clients also use the descriptors that are kept for TLS handshakes. */
bool accept_is_short_of_descriptors(const struct loop *loop);

/* ---- loop/core_events.c ---- */
/* Passes the events of loop->net to the core. */
extern const struct net_events core_events;

/* ---- loop/tls_report.c ---- */
/* Counts a failure of the connection with `address`, and logs it at a limited rate. */
void tls_report_failure(struct loop *loop, struct conn_id id, enum conn_kind kind,
                        const char *address, const struct tls_error *error);
/* Logs, at a limited rate, that an outgoing connection falls back to plain text. */
void tls_report_fallback(struct host_conn *c);
/* Updates the number of open connections when one opens (`is_open`) or closes. */
void tls_count_open_conn(struct loop *loop, enum conn_kind kind, bool uses_tls, bool is_open);

/* SPDX-License-Identifier: Apache-2.0 */
/* The private state of the event loop, shared by loop.c and by the files in net/. The
 * core is the server's state machine (server/server.h), which does no I/O. The invariants
 * are:
 *
 *  L1  A connection is in loop->conns from its creation until conn_close(). The core
 *      knows an accepted connection exactly while its state is CONN_OPEN. It knows an
 *      outgoing connection also in the states before that.
 *  L2  loop->soon is set whenever the core has received an event since the end of its
 *      last iteration. The exception is a server_sent() call that causes no new work. */
#pragma once

#include <uv.h>

#include "base/hmap.h"
#include "host/disk/job_thread.h"
#include "host/disk/rollback.h"
#include "host/disk/wal_thread.h"
#include "host/loop.h"
#include "host/net/busy_thread.h"
#include "host/net/socket_batch.h"
#include "host/net/tls_state.h"
#include "host/os/fatal.h"
#include "host/os/notify.h"
#include "host/os/stall_log.h"
#include "host/os/stopwatch.h"

enum conn_state {
    /* An outgoing connection that is resolving its name or connecting. */
    CONN_DIALING = 0,
    /* The TLS handshake is unfinished, or the first byte is awaited. */
    CONN_HANDSHAKE,
    CONN_OPEN,
    /* The core has closed the connection, but output remains to be written. */
    CONN_LINGERING,
    CONN_CLOSING, /* libuv is closing the handle. */
};

enum conn_kind {
    CONN_PEER = 0,
    CONN_CLIENT,
    CONN_ADMIN, /* A Redis client on the admin socket. */
    CONN_HTTP,
};

struct host_conn {
    /* An admin connection is a `pipe`. Code that needs only a stream or a handle uses the
     * address of `tcp` for both. */
    union {
        uv_tcp_t tcp;
        uv_pipe_t pipe;
    };
    int fd; /* Descriptor of `tcp`, valid while the connection is open. */
    struct loop *loop;
    struct conn_id id;
    enum conn_state state;
    enum conn_kind kind;
    bool reading, failed;
    struct tls_session *tls; /* NULL for plain text. */

    /* The libuv request that writes the copied output in `out`. The write is in progress
     * while `out` is not NULL. */
    uv_write_t write;
    uint8_t *out;
    /* The connection's last output is being written by a separate libuv write (struct
     * tail), after which the connection closes. */
    bool has_tail;
    /* True if the server core has unsent output for this connection, and the loop must
     * call server_writable() once the socket can take more. */
    bool owes_writable;
    /* The bytes of this iteration's SERVER_SEND that the socket did not accept and that
     * the host did not copy. They point into the core's buffer. */
    struct bytes unsent;
    /* While a client's socket accepts no output: the bytes in its send queue at the last
     * check, or 0 before the first check. */
    int queued_bytes;

    /* The remote "host:port". For an outgoing connection, this is the dialed name. */
    char *address;
    struct handshake *handshake; /* Set in the state CONN_HANDSHAKE. */

    uv_getaddrinfo_t resolve;
    uv_connect_t connect;
    struct addrinfo *addresses, *current_address, *next_address;
    bool resolving, handle_closed;
    /* True if a connection attempt failed, and `next_address` must be tried with a new
     * socket once the old socket's libuv handle has closed. */
    bool again;
    /* The other server does not use TLS, so this outgoing connection is plain text. */
    bool has_fallen_back;
    int error; /* libuv error code of the last failed connect or write. */

    /* Time at which connecting, or writing the last output before a close, times out,
     * or at which a blocked client is checked. Valid while the connection is in
     * loop->timed. */
    uint64_t deadline_ns;
    /* Links of loop->timed, the list of connections that have a timeout. `timed_link` is
     * NULL if the connection is not in that list. */
    struct host_conn *timed_next, **timed_link;
};

struct sent {
    struct conn_id conn;
    size_t taken;
};

/* Maximum number of listening sockets for one port. A host name needs one socket per
 * address; "localhost" has an IPv4 and an IPv6 address. */
enum { LISTENERS_MAX = 16 };
struct listeners {
    /* The listening sockets. A socket that could not be bound keeps its element, with a
     * libuv handle that is closing. */
    uv_tcp_t at[LISTENERS_MAX];
    uint32_t n;
    struct endpoint endpoint;
    const char *flag;
    /* The server can run without this port, and does not request it (port_offer.h). */
    bool is_optional;
};

struct http_listener {
    struct listeners listeners;
    char advertised[sizeof "https://" + CONFIG_ENDPOINT_TEXT]; /* Empty without HTTP. */
    bool trusts_network; /* --insecure: other machines may see the dashboard. */
    /* Connections are accepted in batches. `is_waiting` marks the listeners for which
     * libuv holds a connection that did not fit into the current batch. */
    uv_timer_t batch_timer;
    uint32_t n_accepted;
    bool is_waiting[LISTENERS_MAX];
    /* The offer of a default port to other servers (port_offer.h). */
    bool has_offer;
    int offer_fd;
    uv_poll_t offer;
};

struct admin_socket {
    const char *path;
    bool is_open;
    uv_pipe_t pipe;
};

struct loop {
    uv_loop_t uv;
    struct listeners for_clients, for_peers;
    struct http_listener http;
    struct admin_socket admin;
    uv_timer_t wake, sweep, rollback_again;
    /* A timerfd for delays below one millisecond, which is the resolution of libuv's
     * timers. */
    int fine_fd;
    /* Time at which `fine_fd` fires, by clock_monotonic_ns(). 0 if the timer is not
     * armed. */
    uint64_t fine_ns;
    uv_signal_t terminate, interrupt, hangup;

    const struct log *log;
    uint32_t clients_max, n_clients;
    uint32_t n_peers; /* Number of incoming peer connections. */
    uint32_t n_http;
    uint64_t start_ns, accept_complained_ns[2];

    /* The epoll descriptor on which the loop sleeps. The descriptor watches the
     * connections, `done_fd`, `fine_fd`, and libuv's own descriptor, which covers all
     * other events. */
    int ready_fd;
    int done_fd; /* An eventfd that the threads signal when they have results. */
    struct socket_batch *batch;
    /* Receive buffers for reading many sockets with one system call. Each connection in
     * the batch gets one slice of this memory. */
    uint8_t *slices;
    struct loop_tls tls;

    struct server *server;
    struct wal_thread *wal;
    /* Thread for WAL syncs that run concurrently with the writes of `wal`. */
    struct wal_thread *syncer;
    struct wal_thread *maker; /* Thread that creates new WAL segments, which is slow. */
    struct job_thread *jobs;
    struct busy_thread *busy;
    struct reload *reload;
    struct audit_file *audit; /* NULL without an audit log. */
    const char *rollback_dir;
    uint32_t rollback_files;
    /* List of failed rollback jobs, which the `rollback_again` timer retries. */
    struct kv_job *rollback_late;

    struct mem mem;    /* The allocator that the map `conns` uses. */
    struct hmap conns; /* Maps a connection id to its struct host_conn. */
    /* Id for the next accepted connection. Accepted connections have odd ids. */
    uint64_t next_id;
    struct host_conn *timed;
    /* Connections that failed while the loop was performing the server core's actions.
     * The failures are reported to the core after the last action. */
    struct host_conn **failed;
    /* Results of this iteration's sends, reported to the core after all actions. */
    struct sent *sent;
    size_t n_failed, failed_cap, n_sent, sent_cap;
    /* True if the server core has more output queued after the bytes that were just sent,
     * so that another iteration should follow soon. */
    bool more;
    /* True if the event loop's thread performs this iteration's write-ahead log writes
     * itself, instead of waking the WAL thread. */
    bool writes;

    /* True if an event loop iteration has begun, which means that server_time() has
     * passed the current time to the server core. */
    bool iteration_open;
    uint64_t time_passed_ns; /* When that last happened, by clock_coarse_ns(). */
    /* Maximum number of ready connections (epoll events) that the next iteration handles.
     * The limit is lower when each connection delivers much data, so that the data of one
     * iteration stays in the CPU caches. */
    uint32_t events_max;
    /* True if the server core has work pending, so the loop must call
     * server_end_iteration() without sleeping first. */
    bool soon;
    bool stopping, exiting, ended;
    uint64_t stop_ns;
    int exit_code;
    struct trace trace;
    struct stopwatch watch;
    struct stall_log stalls;
    struct notify systemd;
};

/* Must be called before each event is passed to the core. Begins an iteration if
 * necessary, and records `what`, `a` and `b` in the crash trace. Returns false if the
 * server has exited, in which case the event must be dropped. */
bool loop_event(struct loop *loop, const char *what, uint64_t a, uint64_t b);

/* ---- net/listen.c ---- */
/* Binds the port on every address of the endpoint's host name that belongs to this
 * machine. On failure, returns false and writes an error that names `flag` to `why`. */
MUST_USE bool listeners_bind(struct listeners *l, struct loop *loop,
                             const struct endpoint *endpoint, const char *flag,
                             char why[LOOP_ERROR_MAX]);
/* Starts accepting connections, and writes the bound addresses to `text`. On failure,
 * returns false and writes the error to `text`. */
MUST_USE bool listeners_open(struct listeners *l, uv_connection_cb on_connection,
                             char text[LOOP_ERROR_MAX]);
/* Closes all listening sockets in `l`. */
void listeners_close(struct listeners *l);

/* ---- net/http_listener.c ---- */
/* Starts listening for HTTP, unless --http is off. If the default address cannot be used,
 * logs a warning and returns true. If an explicit address cannot be used, returns false
 * and writes an error to `why`. */
MUST_USE bool http_listener_open(struct loop *loop, const struct config *c,
                                 char why[LOOP_ERROR_MAX]);
/* Stops listening for HTTP. Open connections are not affected. */
void http_listener_close(struct loop *loop);

/* ---- net/admin_socket.c ---- */
/* Creates the admin socket and starts accepting connections, or logs a warning. */
void admin_socket_open(struct loop *loop);
/* Closes and removes the admin socket, if it is open. */
void admin_socket_close(struct loop *loop);

/* ---- net/conn.c ---- */
/* Allocates the loop's state for batched socket I/O. */
void conns_open(struct loop *loop);
/* Reads from the `n` ready connections, and passes their data to the core. */
void conns_receive(struct loop *loop, struct host_conn *const *ready, uint32_t n);
/* Frees the state that conns_open() allocated. */
void conns_free(struct loop *loop);
/* Performs all SERVER_SEND actions of an iteration, in batches. */
void conns_send(struct loop *loop, const struct server_actions *actions);
/* Creates a connection in the state CONN_DIALING, and adds it to loop->conns. */
struct host_conn *conn_new(struct loop *loop, struct conn_id id, enum conn_kind kind);
/* Returns whether this server opened the connection. */
bool conn_is_dialed(const struct host_conn *c);
/* Sets up a socket that was just accepted or connected. Starts the TLS handshake, or else
 * calls conn_admit(). */
void conn_connected(struct host_conn *c);
/* Reports a connection to the core and starts reading, or refuses the connection if
 * descriptors are short. */
void conn_admit(struct host_conn *c);
/* Accepts the connection that libuv has reported with `status`. Returns NULL on failure.
 * The caller must call conn_connected() or conn_refuse(). */
struct host_conn *conn_accept(uv_stream_t *listener, int status, enum conn_kind kind);
/* Sends `error` to an accepted connection that the core does not know, and closes it. */
void conn_refuse(struct host_conn *c, const char *error);
/* Returns how many clients fit without using the descriptors that the server needs for
 * itself, such as for a new WAL segment. Raises the limit of open files if necessary,
 * because CONFIG SET may have increased maxclients since startup. */
uint32_t conn_clients_most(const struct loop *loop);
/* These libuv callbacks accept a connection on the client port and on the peer port. */
void conn_on_client(uv_stream_t *listener, int status);
void conn_on_peer(uv_stream_t *listener, int status);
/* Returns the core's buffer for the connection's next input, and its size in `room`. */
uint8_t *conn_space(struct host_conn *c, size_t *room);
/* Reports `len` bytes in that buffer to the core. Returns false if the server has
 * exited. */
MUST_USE bool conn_report_data(struct host_conn *c, size_t len);
/* Copies `bytes` to c->out, and lets libuv write them. Returns 0 or a libuv error. */
MUST_USE int conn_write_copy(struct host_conn *c, struct bytes bytes);
/* Queues a copy of output that the socket did not accept during a SERVER_SEND. */
void conn_keep_output(struct host_conn *c, struct bytes bytes);
/* Ends the SERVER_SEND of `bytes`, of which the host has written or copied `taken`. The
 * core receives that number through server_sent() after the last action. */
void conn_note_sent(struct host_conn *c, struct bytes bytes, size_t taken);
/* Starts or stops reading from a connection. */
void conn_read(struct host_conn *c, bool on);
/* Closes a connection at the core's request, after writing its remaining output. */
void conn_give_up(struct host_conn *c);
/* Reports to the core that a connection was lost, and closes the connection. */
void conn_lost(struct host_conn *c, const char *why);
/* Schedules conn_lost() for after the last action. Use this while actions are being
 * performed, because the core must not be called then. */
void conn_fail_later(struct host_conn *c, int error);
/* Closes a connection immediately, without reporting to the core. */
void conn_close(struct host_conn *c);
/* Frees a closed connection, or dials its next address. This is a libuv callback. */
void conn_on_handle_closed(uv_handle_t *handle);
/* Frees a connection if libuv no longer uses the handle. */
void conn_free_if_done(struct host_conn *c);
/* Sets a timeout of `ms` for a connection that is connecting, or that is writing its last
 * output before it closes. */
void conn_set_deadline(struct host_conn *c, uint64_t ms);
/* Cancels any timeout of the connection. */
void conn_clear_deadline(struct host_conn *c);
/* Handles the connections whose timeout has passed. This is a libuv timer callback. */
void conn_on_sweep(uv_timer_t *timer);

/* ---- net/dial.c ---- */
/* Starts resolving `address` ("host:port") and connecting to it. */
void dial_begin(struct host_conn *c, const char *address);
/* Connects to the next resolved address. */
void dial_next(struct host_conn *c);
/* Connects to the same address again, this time without TLS. */
void dial_plain_text(struct host_conn *c);
/* Handles a timeout of the name lookup or of the current connection attempt. */
void dial_timeout(struct host_conn *c);
/* Frees the resolved addresses, and cancels a pending name lookup. */
void dial_end(struct host_conn *c);

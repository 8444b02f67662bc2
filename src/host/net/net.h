/* SPDX-License-Identifier: Apache-2.0 */
/* A *net* holds the connections of one thread, with their sockets and TLS state. The event
 * loop has a net, and so has each I/O thread (host/io/worker.h). Both run the same code.
 *
 * A net reports to its owner through struct net_events. The event loop passes the events
 * to the core (loop/core_events.c), and an I/O thread writes them into a queue.
 *
 * A connection is in net->conns from its creation until conn_close(). Only the owner's
 * thread may use a net and its connections. */
#pragma once

#include <uv.h>

#include "base/client_port.h"
#include "base/dlist.h"
#include "base/hmap.h"
#include "context/action.h"
#include "host/net/busy_thread.h"
#include "host/net/socket_batch.h"
#include "host/net/tls_state.h"

enum {
    /* Descriptors reserved for peers, HTTP, the WAL, the store and the threads. */
    FDS_RESERVED = 512,
    /* How many of the FDS_RESERVED descriptors may be used for client connections beyond
     * --maxclients, so that an operator can still connect. */
    FDS_OPERATORS = 128,
    /* Further reserved descriptors that only the admin socket may use. */
    FDS_ADMIN = 16,
    /* Further reserved descriptors for clients in the TLS handshake. */
    FDS_HANDSHAKES = 32,
    FDS_PER_IO_THREAD = 10, /* Reserved in addition to FDS_RESERVED. */
    SEND_COPY_MAX = 256 << 10,
    /* Replaces SEND_COPY_MAX for client connections. The limit is small because there are many
     * clients, and the core cannot count or share the copied bytes. With TLS, the limit is one
     * record. */
    CLIENT_SEND_COPY_MAX = 512,
    DIAL_TIMEOUT_MS = 2000,
    /* How long a closing connection may take to write its remaining output. */
    LINGER_TIMEOUT_MS = 1000,
    /* The size of a read when many sockets are read with one system call. */
    NET_SLICE_BYTES = 16 << 10,
    NET_ADDRESS_TEXT_MAX = INET6_ADDRSTRLEN + 10,
};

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
    struct net *net;
    void *owner_state; /* Private data of the owner (struct net_events). */
    struct conn_id id;
    enum conn_state state;
    enum conn_kind kind;
    enum client_port port; /* The port that accepted a CONN_CLIENT. */
    bool is_reading, has_failed;
    struct tls_session *tls; /* NULL without TLS. */

    /* The libuv request that writes the copied output in `out`. The write is in progress
     * while `out` is not NULL. */
    uv_write_t write;
    uint8_t *out;
    /* The connection's last output is being written by a separate libuv write (struct final_write),
     * after which the connection closes. */
    bool has_final_write;
    /* True if the server core has unsent output for this connection, and the loop must
     * call server_on_writable() once the socket can take more. */
    bool must_report_writable;
    /* The bytes of this iteration's SERVER_SEND that the socket did not accept and that
     * the host did not copy. They point into the core's buffer. */
    struct bytes unsent;
    /* While a client's socket accepts no output: the bytes in its send queue at the last
     * check, or 0 before the first check. */
    int queued_bytes;

    /* The remote "host:port". For an outgoing connection, this is the dialed name. */
    char *address;
    struct tls_handshake *handshake; /* Set in the state CONN_HANDSHAKE. */

    struct name_lookup *lookup; /* The name lookup in progress, or NULL. */
    uv_connect_t connect;
    struct addrinfo *addresses, *current_address, *next_address;
    /* True if a connection attempt failed, and `next_address` must be tried with a new
     * socket once the old socket's libuv handle has closed. */
    bool must_try_next_address;
    /* The other server does not use TLS, so this outgoing connection is plain text. */
    bool has_fallen_back;
    int error; /* libuv error code of the last failed connect or write. */

    /* Time at which connecting, or writing the last output before a close, times out,
     * or at which a blocked client is checked. Valid while the connection is in
     * net->timed_conns. */
    uint64_t deadline_ns;
    struct dlist_link in_timed, in_failed; /* The links of net->timed_conns and failed_conns. */
};

struct send_result {
    struct conn_id conn;
    size_t n_sent;
};

struct net_events {
    /* The connection is ready for data. The owner must call conn_open(), conn_refuse() or
     * conn_close(). */
    void (*on_ready)(struct host_conn *c);
    /* Returns a buffer for the connection's next input, and its size in `capacity`. */
    uint8_t *(*get_read_buffer)(struct host_conn *c, size_t *capacity);
    /* Reports that `len` bytes were read into that buffer. Returns false if the server has
     * exited. */
    bool (*on_data)(struct host_conn *c, size_t len);
    /* Announces what the next calls of `on_data` will deliver. May be NULL. */
    void (*prefetch)(struct net *net, const struct socket_transfer *parts, uint32_t n);
    /* The other side has finished sending. Returns true if the owner will close the
     * connection later, and false if the net must close the connection now. */
    bool (*on_input_ended)(struct host_conn *c);
    /* The connection accepts output again, after a send that the socket did not accept
     * completely. */
    void (*on_writable)(struct host_conn *c);
    /* A client whose socket is full has read some of its output. */
    void (*on_read_progress)(struct host_conn *c);
    void (*on_tls_failed)(struct host_conn *c, const struct tls_error *error);
    /* An outgoing connection falls back to plain text. NULL in a net without peer connections. */
    void (*on_tls_fallback)(struct host_conn *c);
    /* The connection is broken, and `on_closing` follows. May be NULL. */
    void (*on_lost)(struct host_conn *c, const char *why);
    /* conn_close() is about to close the socket. This is the connection's last event. */
    void (*on_closing)(struct host_conn *c);
    /* Returns whether unfinished handshakes must be closed to free descriptors. May be NULL. */
    bool (*is_short_of_descriptors)(struct net *net);
};

struct net {
    const struct net_events *events;
    uv_loop_t *uv;
    int epoll_fd; /* The owner's epoll set. A connection's event data is its host_conn. */
    struct busy_thread *busy; /* NULL in a net without peer connections. */
    bool is_stopped;          /* The server has exited, so nothing is read any more. */

    struct mem mem;
    struct hmap conns; /* Maps a connection id to its struct host_conn. */
    uint32_t n_clients, n_http;
    uint32_t n_peers;         /* Number of incoming peer connections. */
    struct dlist timed_conns; /* The connections that have a timeout. */
    uv_timer_t deadline_timer;
    struct net_tls tls;

    struct socket_batch *batch;
    /* Receive buffers for reading many sockets with one system call. Each connection in
     * the batch gets one slice of this memory. */
    uint8_t *read_slices;
    /* Maximum number of ready connections (epoll events) that the next iteration handles.
     * The limit is lower when each connection delivers much data, so that the data of one
     * iteration stays in the CPU caches. */
    uint32_t events_max;

    /* The plain-text sends that wait for the next batch. */
    struct host_conn *send_conns[SOCKET_BATCH_MAX];
    struct socket_transfer sends[SOCKET_BATCH_MAX];
    uint32_t n_sends;
    /* The results of sends. The owner processes and removes them. */
    struct send_result *send_results;
    size_t n_send_results, send_results_cap;
    struct dlist failed_conns; /* Failed connections that are not reported yet. */
};

/* ---- net/conn.c ---- */
/* Initializes a zeroed net without TLS. tls_handshakes_init() must follow. */
void net_init(struct net *net, const struct net_events *events, uv_loop_t *uv, int epoll_fd);
/* Closes all connections immediately. */
void net_close_all(struct net *net);
/* Closes all handles of the net's libuv loop, and that loop. Then frees the net. */
void net_free(struct net *net);
/* Reads from the `n` ready connections, and passes their data to the owner. */
void net_receive(struct net *net, struct host_conn *const *ready, uint32_t n);
/* Performs the sends that conn_send() has collected, which completes net->send_results. */
void net_flush_sends(struct net *net);
/* Calls conn_report_lost() for the connections that conn_fail_later() has collected. */
void net_report_failures(struct net *net);

/* Creates a connection in the state CONN_DIALING, and adds it to net->conns. */
struct host_conn *conn_new(struct net *net, struct conn_id id, enum conn_kind kind);
/* These functions return whether this server opened the connection. */
bool conn_id_is_dialed(struct conn_id id);
bool conn_is_dialed(const struct host_conn *c);
/* Returns whether the other side is a Redis client. */
bool conn_is_client(const struct host_conn *c);
/* Writes the remote "host:port" of a TCP connection. */
void conn_remote_address(const struct host_conn *c, char text[NET_ADDRESS_TEXT_MAX]);
/* Sets up a socket that was just accepted or connected. Starts the TLS handshake, or else
 * reports the connection as ready. */
void conn_on_connected(struct host_conn *c);
/* Opens a connection that was reported as ready, and starts reading. */
void conn_open(struct host_conn *c);
/* Sends `error` to an accepted connection that is not open, and closes it. */
void conn_refuse(struct host_conn *c, const char *error);
/* Adds a send to the current batch. `bytes` must stay valid until net_flush_sends(), and the
 * connection may have no second send until then. */
void conn_send(struct host_conn *c, struct bytes bytes);
/* Copies `bytes` to c->out, and lets libuv write them. Returns 0 or a libuv error. */
MUST_USE int conn_write_copy(struct host_conn *c, struct bytes bytes);
/* Queues a copy of output that the socket did not accept during a send. */
void conn_queue_unsent_output(struct host_conn *c, struct bytes bytes);
/* Ends the send of `bytes`, of which the net has written or copied `n_sent`, and adds that result
 * to net->send_results. */
void conn_record_send_result(struct host_conn *c, struct bytes bytes, size_t n_sent);
/* Starts or stops reading from a connection. */
void conn_set_reading(struct host_conn *c, bool is_reading);
/* Closes a connection at the core's request, after writing its remaining output. */
void conn_close_gracefully(struct host_conn *c);
/* Reports to the owner that a connection was lost, and closes the connection. */
void conn_report_lost(struct host_conn *c, const char *why);
/* Defers conn_report_lost() until net_report_failures(). Use this while actions are being
 * performed, because the core must not be called then. */
void conn_fail_later(struct host_conn *c, int error);
/* Closes a connection immediately, without reporting to the core. */
void conn_close(struct host_conn *c);
/* Frees a closed connection, or dials its next address. This is a libuv callback. */
void conn_on_handle_closed(uv_handle_t *handle);
/* Sets a timeout of `ms` for a connection that is connecting, or that is writing its last
 * output before it closes. */
void conn_set_deadline(struct host_conn *c, uint64_t ms);
/* Cancels any timeout of the connection. */
void conn_clear_deadline(struct host_conn *c);

/* ---- net/dial.c ---- */
/* Starts resolving `address` ("host:port") and connecting to it. */
void dial_begin(struct host_conn *c, const char *address);
/* Connects to the next resolved address. */
void dial_next_address(struct host_conn *c);
/* Connects to the same address again, this time without TLS. */
void dial_again_without_tls(struct host_conn *c);
/* Handles a timeout of the name lookup or of the current connection attempt. */
void dial_on_timeout(struct host_conn *c);
/* Frees the resolved addresses, and cancels a pending name lookup. */
void dial_free_state(struct host_conn *c);

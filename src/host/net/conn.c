/* SPDX-License-Identifier: Apache-2.0 */
/* Manages the connections of Redis clients, HTTP clients and peers: accepting, reading,
 * writing and closing. The functions are declared in host/loop_state.h. */
#include <errno.h>
#include <linux/sockios.h>
#include <netinet/tcp.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/ioctl.h>
#include <sys/resource.h>
#include <unistd.h>

#include "context/password.h"
#include "host/loop_state.h"
#include "host/os/allocation.h"
#include "host/os/clock.h"

enum {
    KEEPALIVE_S = 60,
    /* The kernel queues at most this many unsent bytes for a peer, so that a heartbeat
     * does not wait for megabytes of a large message on a slow link. */
    PEER_UNSENT_BYTES = 512 << 10,
    SWEEP_MS = 100,
    ADDRESS_TEXT = INET6_ADDRSTRLEN + 10,
    /* Maximum number of incoming peer connections. This allows for all cluster members,
     * plus connections that the core is about to close. */
    PEERS_MAX = 640,
    SLICE_BYTES = 16 << 10,
    /* Approximate number of bytes to read from all connections in one event loop
     * iteration, so that the data stays in the CPU caches. */
    ITERATION_BYTES = 128 << 10,
    EVENTS_MIN = 4,
    /* Maximum number of consecutive reads from one connection, so that other connections
     * are not starved. */
    READS_MAX = 32,
};

/* The names of a connection's events, for the crash trace and the log of slow steps. */
static const struct {
    const char *open, *closed;
} event_names[] = {
    [CONN_PEER] = {"peer open", "peer closed"},
    [CONN_CLIENT] = {"client open", "client closed"},
    [CONN_ADMIN] = {"client open", "client closed"},
    [CONN_HTTP] = {"http open", "http closed"},
};

static bool is_client(const struct host_conn *c)
{
    return c->kind == CONN_CLIENT || c->kind == CONN_ADMIN;
}

/* ---- timeouts ---- */

void conn_set_deadline(struct host_conn *c, uint64_t ms)
{
    struct loop *loop = c->loop;

    conn_clear_deadline(c);
    c->deadline_ns = clock_monotonic_ns() + ms * MS_NS;
    c->timed_next = loop->timed;
    c->timed_link = &loop->timed;
    if (c->timed_next != NULL) c->timed_next->timed_link = &c->timed_next;
    loop->timed = c;
    if (!uv_is_active((uv_handle_t *)&loop->sweep))
        uv_timer_start(&loop->sweep, conn_on_sweep, SWEEP_MS, SWEEP_MS);
}

void conn_clear_deadline(struct host_conn *c)
{
    if (c->timed_link == NULL) return;
    *c->timed_link = c->timed_next;
    if (c->timed_next != NULL) c->timed_next->timed_link = c->timed_link;
    c->timed_link = NULL;
    if (c->loop->timed == NULL) uv_timer_stop(&c->loop->sweep);
}

/* Reports to the core if a client whose socket is full has read some of its output. The
 * socket becomes writable only after the client has read a third of the send queue, which
 * may hold megabytes. Until then, a slow client would look like one that does not
 * read. */
static void check_blocked_client(struct host_conn *c)
{
    int queued = 0;

    if (ioctl(c->fd, SIOCOUTQ, &queued) != 0) return;
    if (queued < c->queued_bytes && loop_event(c->loop, "client reads", c->id.v, 0))
        server_client_reads(c->loop->server, c->id);
    c->queued_bytes = queued;
}

/* A linear scan is enough, because few connections are in the list: those that are
 * connecting, are in the TLS handshake, are writing their last output before they close,
 * or are blocked clients. */
void conn_on_sweep(uv_timer_t *timer)
{
    struct loop *loop = timer->data;
    const uint64_t now_ns = clock_monotonic_ns();

    for (struct host_conn *c = loop->timed, *next; c != NULL; c = next) {
        next = c->timed_next;
        if (c->deadline_ns > now_ns) continue;
        if (c->state == CONN_DIALING)
            dial_timeout(c);
        else if (c->state == CONN_HANDSHAKE)
            tls_handshake_timeout(c);
        else if (c->state == CONN_OPEN)
            check_blocked_client(c);
        else
            conn_close(c);
    }
}

/* ---- creating and closing ---- */

bool conn_is_dialed(const struct host_conn *c)
{
    return c->id.v % 2 == 0;
}

static bool is_accepted_peer(const struct host_conn *c)
{
    return c->kind == CONN_PEER && !conn_is_dialed(c);
}

struct host_conn *conn_new(struct loop *loop, struct conn_id id, enum conn_kind kind)
{
    struct host_conn *c = calloc(1, sizeof *c);

    exit_unless_allocated(c);
    c->loop = loop;
    c->id = id;
    c->kind = kind;
    if (kind == CONN_ADMIN)
        check(uv_pipe_init(&loop->uv, &c->pipe, 0) == 0);
    else
        check(uv_tcp_init(&loop->uv, &c->tcp) == 0);
    c->tcp.data = c;
    c->write.data = c;
    c->resolve.data = c;
    c->connect.data = c;
    check(hmap_put(&loop->conns, id.v, c) == NULL);
    loop->n_clients += is_client(c);
    loop->n_http += kind == CONN_HTTP;
    loop->n_peers += is_accepted_peer(c);
    return c;
}

/* Frees the connection only once its libuv handle is closed and any name lookup has
 * finished, because libuv uses the connection's memory until then. */
void conn_free_if_done(struct host_conn *c)
{
    if (!c->handle_closed || c->resolving) return;
    tls_session_free(c->tls);
    free(c->address);
    free(c->out);
    free(c);
}

void conn_on_handle_closed(uv_handle_t *handle)
{
    struct host_conn *c = handle->data;

    if (c->again && c->state == CONN_DIALING) {
        c->again = false;
        check(uv_tcp_init(&c->loop->uv, &c->tcp) == 0);
        c->tcp.data = c;
        dial_next(c);
        return;
    }
    c->handle_closed = true;
    conn_free_if_done(c);
}

void conn_close(struct host_conn *c)
{
    struct loop *loop = c->loop;

    if (c->state == CONN_CLOSING) return;
    if (c->state == CONN_OPEN || c->state == CONN_LINGERING) tls_report_open(c, false);
    tls_handshake_end(c);
    c->state = CONN_CLOSING;
    if (c->kind == CONN_PEER) busy_thread_remove(loop->busy, c);
    conn_clear_deadline(c);
    dial_end(c);
    check(hmap_remove(&loop->conns, c->id.v) == c);
    loop->n_clients -= is_client(c);
    loop->n_http -= c->kind == CONN_HTTP;
    loop->n_peers -= is_accepted_peer(c);
    if (!uv_is_closing((uv_handle_t *)&c->tcp))
        uv_close((uv_handle_t *)&c->tcp, conn_on_handle_closed);
    if (loop->exiting && loop->conns.count == 0) loop->ended = true;
}

void conn_lost(struct host_conn *c, const char *why)
{
    const bool is_opening = c->state == CONN_DIALING || c->state == CONN_HANDSHAKE;

    if (c->state == CONN_OPEN || (is_opening && conn_is_dialed(c))) {
        if (loop_event(c->loop, event_names[c->kind].closed, c->id.v, 0)) {
            if (is_client(c))
                server_client_closed(c->loop->server, c->id);
            else if (c->kind == CONN_HTTP)
                server_http_closed(c->loop->server, c->id);
            else
                server_peer_closed(c->loop->server, c->id, why);
        }
    }
    conn_close(c);
}

/* ---- reading ----
 *
 * libuv owns the sockets, and writes the output that a socket does not accept
 * immediately. The loop does the reads itself, in batches. */

uint8_t *conn_space(struct host_conn *c, size_t *room)
{
    if (is_client(c)) return server_client_space(c->loop->server, c->id, room);
    return c->kind == CONN_HTTP ? server_http_space(c->loop->server, c->id, room)
                                : server_peer_space(c->loop->server, c->id, room);
}

bool conn_report_data(struct host_conn *c, size_t len)
{
    if (!loop_event(c->loop, "data", c->id.v, len)) return false;
    if (is_client(c))
        server_client_data(c->loop->server, c->id, len);
    else if (c->kind == CONN_HTTP)
        server_http_data(c->loop->server, c->id, len);
    else
        server_peer_data(c->loop->server, c->id, len);
    return true;
}

/* Returns whether a read delivered data. Closes the connection at the end of the stream
 * or on an error other than EAGAIN. */
static bool check_received(struct host_conn *c, ssize_t done)
{
    if (done > 0) return true;
    if (done == 0 && c->tls != NULL)
        tls_conn_end_of_input(c);
    else if (done != -EAGAIN)
        conn_lost(c, done == 0 ? "closed by the other side" : strerror((int)-done));
    return false;
}

/* Reads directly into the core's buffer, and repeats while each read fills the buffer. A
 * TLS connection reads as much ciphertext as that buffer could hold. */
static void read_on(struct host_conn *c)
{
    for (int i = 0; i < READS_MAX; i++) {
        size_t room;
        uint8_t *at = conn_space(c, &room);
        struct socket_batch_part part = {.fd = c->fd, .at = at, .len = room};

        if (c->tls != NULL) {
            part.at = c->loop->tls.in;
            if (room > TLS_RECEIVE_BYTES) part.len = TLS_RECEIVE_BYTES;
        }
        socket_batch_receive(c->loop->batch, &part, 1);
        if (!check_received(c, part.done)) return;
        const struct bytes got = {part.at, (size_t)part.done};
        const bool is_open = c->tls != NULL ? tls_conn_receive(c, got)
                                            : conn_report_data(c, got.len);
        if (!is_open || got.len < part.len) return;
    }
}

/* Copies plain text to the core. Returns false if the server has exited. */
static bool copy_to_core(struct host_conn *c, struct bytes in)
{
    while (in.len > 0) {
        size_t room;
        uint8_t *at = conn_space(c, &room);

        if (room > in.len) room = in.len;
        memcpy(at, in.at, room);
        if (!conn_report_data(c, room)) return false;
        in.at += room;
        in.len -= room;
    }
    return true;
}

static void take_slice(struct host_conn *c, const struct socket_batch_part *part)
{
    if (!check_received(c, part->done)) return;

    const struct bytes got = {part->at, (size_t)part->done};
    if (!(c->tls != NULL ? tls_conn_receive(c, got) : copy_to_core(c, got))) return;
    /* The read filled this connection's receive buffer, so more data may be waiting. */
    if (part->done == (ssize_t)part->len) read_on(c);
}

/* Limits the number of connections that the next iteration reads, so that the data of one
 * iteration stays in the CPU caches. */
static void limit_next_iteration(struct loop *loop, const struct socket_batch_part *parts,
                                 uint32_t n)
{
    size_t bytes = 0;

    for (uint32_t i = 0; i < n; i++)
        if (parts[i].done > 0) bytes += (size_t)parts[i].done;
    const size_t most = bytes > 0 ? ITERATION_BYTES * n / bytes : SOCKET_BATCH_MAX;
    loop->events_max = most < EVENTS_MIN         ? EVENTS_MIN
                       : most > SOCKET_BATCH_MAX ? SOCKET_BATCH_MAX
                                                 : (uint32_t)most;
}

static void prefetch_requests(const struct loop *loop,
                              const struct socket_batch_part *parts, uint32_t n)
{
    struct bytes runs[SOCKET_BATCH_MAX];

    for (uint32_t i = 0; i < n; i++)
        runs[i] = (struct bytes){parts[i].at,
                                 parts[i].done > 0 ? (size_t)parts[i].done : 0};
    server_clients_prefetch(loop->server, runs, n);
}

void conns_receive(struct loop *loop, struct host_conn *const *ready, uint32_t n)
{
    struct socket_batch_part parts[SOCKET_BATCH_MAX];

    if (n == 1 && !loop->exiting) read_on(ready[0]);
    if (n <= 1 || loop->exiting) return;
    for (uint32_t i = 0; i < n; i++)
        parts[i] = (struct socket_batch_part){.fd = ready[i]->fd,
                                              .at = loop->slices +
                                                    (size_t)i * SLICE_BYTES,
                                              .len = SLICE_BYTES};
    socket_batch_receive(loop->batch, parts, n);
    limit_next_iteration(loop, parts, n);
    prefetch_requests(loop, parts, n);
    for (uint32_t i = 0; i < n; i++) {
        struct host_conn *c = ready[i];
        if (c->state == CONN_OPEN && !loop->exiting) take_slice(c, &parts[i]);
    }
}

void conn_read(struct host_conn *c, bool on)
{
    struct epoll_event want = {.events = EPOLLIN, .data.ptr = c};

    if (c->state != CONN_OPEN || c->reading == on) return;
    c->reading = on;
    check(epoll_ctl(c->loop->ready_fd, on ? EPOLL_CTL_ADD : EPOLL_CTL_DEL, c->fd,
                    &want) == 0);
}

void conns_open(struct loop *loop)
{
    loop->batch = socket_batch_new();
    if (!socket_batch_uses_io_uring(loop->batch))
        log_line(loop->log, LOG_INFO,
                 "io_uring is not available: using one system call for each socket read "
                 "and write");
    loop->slices = malloc((size_t)SOCKET_BATCH_MAX * SLICE_BYTES);
    exit_unless_allocated(loop->slices);
}

void conns_free(struct loop *loop)
{
    socket_batch_free(loop->batch);
    free(loop->slices);
    free(loop->tls.in);
    free(loop->tls.out.at);
}

/* ---- writing ---- */

/* Reporting a failed connection calls into the server core, which would invalidate the
 * list of actions that the loop is performing. So the connection is only queued here, and
 * reported after the last action. */
void conn_fail_later(struct host_conn *c, int error)
{
    struct loop *loop = c->loop;

    if (c->failed) return;
    c->failed = true;
    c->error = error;
    if (loop->n_failed == loop->failed_cap) {
        loop->failed_cap = loop->failed_cap == 0 ? 64 : loop->failed_cap * 2;
        loop->failed = realloc(loop->failed,
                               loop->failed_cap * sizeof(struct host_conn *));
        exit_unless_allocated(loop->failed);
    }
    loop->failed[loop->n_failed++] = c;
}

static void on_written(uv_write_t *req, int status)
{
    struct host_conn *c = req->data;

    free(c->out);
    c->out = NULL;
    if (c->state == CONN_CLOSING) return;
    if (status < 0) {
        conn_lost(c, uv_strerror(status));
        return;
    }
    if (c->state == CONN_LINGERING) {
        if (!c->has_tail) conn_close(c);
        return;
    }
    if (c->state == CONN_HANDSHAKE) {
        tls_handshake_written(c);
        return;
    }
    conn_clear_deadline(c);
    if (!c->owes_writable) return;
    c->owes_writable = false;
    if (loop_event(c->loop, "writable", c->id.v, 0))
        server_writable(c->loop->server, c->id);
}

int conn_write_copy(struct host_conn *c, struct bytes bytes)
{
    check(c->out == NULL);
    check(bytes.len > 0);
    c->out = malloc(bytes.len);
    exit_unless_allocated(c->out);
    memcpy(c->out, bytes.at, bytes.len);

    const uv_buf_t buf = {.base = (char *)c->out, .len = bytes.len};
    const int error = uv_write(&c->write, (uv_stream_t *)&c->tcp, &buf, 1, on_written);
    if (error == 0) return 0;
    free(c->out);
    c->out = NULL;
    return error;
}

void conn_keep_output(struct host_conn *c, struct bytes bytes)
{
    const int error = conn_write_copy(c, bytes);

    if (error != 0) conn_fail_later(c, error);
    c->queued_bytes = 0;
    if (is_client(c) && c->state == CONN_OPEN) conn_set_deadline(c, 0);
}

void conn_note_sent(struct host_conn *c, struct bytes bytes, size_t taken)
{
    struct loop *loop = c->loop;

    /* If the connection is broken, count all its output as sent, which discards the
     * output. The server core is notified of the failure after this iteration's
     * actions. */
    if (c->failed) taken = bytes.len;
    c->unsent = (struct bytes){bytes.at + taken, bytes.len - taken};
    if (c->unsent.len > 0) c->owes_writable = true;
    if (loop->n_sent == loop->sent_cap) {
        loop->sent_cap = loop->sent_cap == 0 ? 256 : loop->sent_cap * 2;
        loop->sent = realloc(loop->sent, loop->sent_cap * sizeof *loop->sent);
        exit_unless_allocated(loop->sent);
    }
    loop->sent[loop->n_sent++] = (struct sent){c->id, taken};
}

/* Handles the result of sending `bytes`, where `done` is the number of bytes sent or
 * -errno. Of the bytes that the socket did not accept, the first few are copied and
 * queued in libuv, which then reports when the socket is writable. */
static void sent(struct host_conn *c, struct bytes bytes, ssize_t done)
{
    size_t taken = done > 0 ? (size_t)done : 0;

    if (done < 0 && done != -EAGAIN) {
        conn_fail_later(c, (int)done);
    } else if (c->out == NULL && taken < bytes.len) {
        const size_t left = bytes.len - taken;
        const size_t most = c->kind == CONN_PEER ? SEND_COPY_MAX : CLIENT_SEND_COPY_MAX;
        const size_t copied = left < most ? left : most;
        conn_keep_output(c, (struct bytes){bytes.at + taken, copied});
        taken += copied;
    }
    conn_note_sent(c, bytes, taken);
}

struct sending {
    struct host_conn *conns[SOCKET_BATCH_MAX];
    struct socket_batch_part parts[SOCKET_BATCH_MAX];
    uint32_t n;
};

static void sending_end(struct loop *loop, struct sending *s)
{
    socket_batch_send(loop->batch, s->parts, s->n);
    for (uint32_t i = 0; i < s->n; i++)
        sent(s->conns[i], (struct bytes){s->parts[i].at, s->parts[i].len},
             s->parts[i].done);
    s->n = 0;
}

/* Each connection has at most one send per iteration, because the core waits for
 * server_sent() before the next send. */
void conns_send(struct loop *loop, const struct server_actions *actions)
{
    struct sending s;

    s.n = 0;
    for (uint32_t i = 0; i < actions->n; i++) {
        const struct server_action *a = &actions->at[i];
        struct host_conn *c = a->kind == SERVER_SEND ? hmap_find(&loop->conns, a->conn.v)
                                                     : NULL;
        if (c == NULL) continue;
        loop->more = loop->more || a->more;
        if (c->out != NULL || c->state != CONN_OPEN || c->failed) {
            conn_note_sent(c, a->bytes, 0);
            continue;
        }
        if (c->tls != NULL) {
            tls_conn_send(c, a->bytes);
            continue;
        }
        s.conns[s.n] = c;
        s.parts[s.n++] = (struct socket_batch_part){
            .fd = c->fd, .at = (uint8_t *)(uintptr_t)a->bytes.at, .len = a->bytes.len};
        if (s.n == SOCKET_BATCH_MAX) sending_end(loop, &s);
    }
    if (s.n > 0) sending_end(loop, &s);
    if (loop->tls.n_sends > 0) tls_conns_flush(loop);
}

/* A copy of a connection's last output. The connection is closed once the copy is
 * written. */
struct tail {
    uv_write_t write;
    struct host_conn *conn;
    uint8_t *at;
};

static void on_tail_written(uv_write_t *req, int status)
{
    struct tail *tail = req->data;
    struct host_conn *c = tail->conn;

    (void)status; /* The connection is closed whether or not the write succeeded. */
    free(tail->at);
    free(tail);
    conn_close(c);
}

/* Returns a copy of the last output in the form in which it is written to the socket. */
static uv_buf_t last_output(struct host_conn *c, struct bytes bytes)
{
    if (c->tls != NULL) {
        const struct tls_output out = tls_conn_last_output(c, bytes);
        return (uv_buf_t){.base = (char *)out.at, .len = out.len};
    }
    char *copy = malloc(bytes.len);
    exit_unless_allocated(copy);
    return (uv_buf_t){.base = memcpy(copy, bytes.at, bytes.len), .len = bytes.len};
}

static void write_tail(struct host_conn *c, struct bytes bytes)
{
    const uv_buf_t buf = last_output(c, bytes);
    struct tail *tail = malloc(sizeof *tail);

    exit_unless_allocated(tail);
    tail->conn = c;
    tail->write.data = tail;
    tail->at = (uint8_t *)buf.base;
    c->has_tail = uv_write(&tail->write, (uv_stream_t *)&c->tcp, &buf, 1,
                           on_tail_written) == 0;
    if (c->has_tail) return;
    free(tail->at);
    free(tail);
}

/* A send in the same iteration may have left bytes unsent in the core's buffer. The core
 * frees that buffer when it closes the connection, so this function copies all the unsent
 * bytes. A TLS connection always has last output: its close_notify. */
void conn_give_up(struct host_conn *c)
{
    if (c->state != CONN_OPEN || c->failed) {
        conn_close(c);
        return;
    }
    conn_read(c, false);
    if (c->unsent.len > 0 || c->tls != NULL) write_tail(c, c->unsent);
    c->unsent.len = 0;
    if (c->out == NULL && !c->has_tail) {
        conn_close(c);
        return;
    }
    c->state = CONN_LINGERING;
    conn_set_deadline(c, LINGER_TIMEOUT_MS);
}

/* ---- new connections ---- */

static void peer_address(const uv_tcp_t *tcp, char text[ADDRESS_TEXT])
{
    struct sockaddr_storage at;
    char host[INET6_ADDRSTRLEN] = "";
    int len = sizeof at;

    snprintf(text, ADDRESS_TEXT, "?:0");
    if (uv_tcp_getpeername(tcp, (struct sockaddr *)&at, &len) != 0) return;
    if (at.ss_family == AF_INET) {
        const struct sockaddr_in *in = (const struct sockaddr_in *)&at;
        uv_ip4_name(in, host, sizeof host);
        snprintf(text, ADDRESS_TEXT, "%s:%u", host, (unsigned)ntohs(in->sin_port));
    } else if (at.ss_family == AF_INET6) {
        const struct sockaddr_in6 *in = (const struct sockaddr_in6 *)&at;
        uv_ip6_name(in, host, sizeof host);
        snprintf(text, ADDRESS_TEXT, "[%s]:%u", host, (unsigned)ntohs(in->sin6_port));
    }
}

static void set_tcp_options(struct host_conn *c)
{
    /* The results of setting these socket options are ignored. The calls cannot fail on a
     * connected socket, and a failure would be harmless. */
    uv_tcp_nodelay(&c->tcp, 1);
    uv_tcp_keepalive(&c->tcp, 1, KEEPALIVE_S);
    if (c->kind == CONN_PEER)
        (void)setsockopt(c->fd, IPPROTO_TCP, TCP_NOTSENT_LOWAT, &(int){PEER_UNSENT_BYTES},
                         sizeof(int));
}

/* Marks a connection as open, reports it to the core and starts reading. */
static void open_conn(struct host_conn *c)
{
    struct loop *loop = c->loop;
    const char *address = c->address;
    const bool dialed = conn_is_dialed(c);

    c->state = CONN_OPEN;
    tls_report_open(c, true);
    conn_clear_deadline(c);
    dial_end(c);
    if (!loop_event(loop, event_names[c->kind].open, c->id.v, dialed)) {
        conn_close(c);
        return;
    }
    if (is_client(c))
        server_client_open(loop->server, c->id, bytes_of_str(address),
                           c->kind == CONN_ADMIN);
    else if (c->kind == CONN_HTTP)
        server_http_open(loop->server, c->id, bytes_of_str(address),
                         loop->http.trusts_network || address_is_loopback(address));
    else
        server_peer_open(loop->server, c->id, bytes_of_str(address), dialed);
    if (c->tls != NULL) tls_conn_opened(c);
    conn_read(c, true);
}

/* Logs a failed accept, at most once a minute. When descriptors run out, libuv uses a
 * spare descriptor to accept and close the connection, so the same connection is not
 * reported repeatedly. */
static void log_accept_error(struct loop *loop, int status)
{
    const uint64_t now_ns = clock_monotonic_ns();
    /* Running out of descriptors has its own rate limit, so that other accept errors
     * cannot suppress its log line. */
    const bool no_descriptors = status == UV_EMFILE || status == UV_ENFILE;
    uint64_t *logged_ns = &loop->accept_complained_ns[no_descriptors];

    if (*logged_ns != 0 && now_ns - *logged_ns < 60 * SEC_NS) return;
    *logged_ns = now_ns;
    log_linef(loop->log, LOG_WARNING, "cannot accept a connection: %s%s",
              uv_strerror(status),
              no_descriptors
                  ? "; raise the limit of open files (ulimit -n) or lower --maxclients"
                  : "");
}

uint32_t conn_clients_most(const struct loop *loop)
{
    const rlim_t needed = (rlim_t)loop->n_clients + FDS_RESERVED;
    struct rlimit limit;

    if (loop->n_clients <= loop->clients_max || getrlimit(RLIMIT_NOFILE, &limit) != 0)
        return loop->clients_max;
    const rlim_t before = limit.rlim_cur;
    if (needed > before) {
        limit.rlim_cur = needed * 2 < limit.rlim_max ? needed * 2 : limit.rlim_max;
        if (setrlimit(RLIMIT_NOFILE, &limit) != 0) limit.rlim_cur = before;
    }
    return limit.rlim_cur < FDS_RESERVED + loop->clients_max
               ? loop->clients_max
               : (uint32_t)(limit.rlim_cur - FDS_RESERVED);
}

/* Returns whether there is a descriptor for the client that was just accepted. */
static bool has_descriptor_for(struct host_conn *c)
{
    struct loop *loop = c->loop;
    const uint32_t most = conn_clients_most(loop);
    const uint32_t n = loop->n_clients - loop->tls.roles[TLS_ACCEPT_CLIENT].n;
    const uint32_t spare = FDS_OPERATORS + (c->kind == CONN_ADMIN ? FDS_ADMIN : 0);

    if (n <= most || !loop_event(loop, "clients most", most, 0)) return true;
    server_clients_most(loop->server, most);
    if (n <= most + spare) return true;
    server_client_refused(loop->server);
    return false;
}

struct host_conn *conn_accept(uv_stream_t *listener, int status, enum conn_kind kind)
{
    struct loop *loop = listener->data;

    if (status != 0) {
        log_accept_error(loop, status);
        return NULL;
    }
    struct host_conn *c = conn_new(loop, (struct conn_id){loop->next_id}, kind);
    loop->next_id += 2;
    if (uv_accept(listener, (uv_stream_t *)&c->tcp) == 0 && !loop->exiting) return c;
    conn_close(c);
    return NULL;
}

void conn_refuse(struct host_conn *c, const char *error)
{
    const uv_buf_t buf = last_output(c, bytes_of_str(error));

    uv_try_write((uv_stream_t *)&c->tcp, &buf, 1);
    free(buf.base);
    conn_close(c);
}

void conn_admit(struct host_conn *c)
{
    const struct loop *loop = c->loop;

    if (is_client(c) && !has_descriptor_for(c))
        conn_refuse(c, "-ERR max number of clients reached\r\n");
    else if (is_accepted_peer(c) &&
             loop->n_peers - loop->tls.roles[TLS_ACCEPT_PEER].n > PEERS_MAX)
        conn_close(c);
    else
        open_conn(c);
}

void conn_connected(struct host_conn *c)
{
    char address[ADDRESS_TEXT] = "admin.sock:0";

    check(uv_fileno((uv_handle_t *)&c->tcp, &c->fd) == 0);
    if (c->kind != CONN_ADMIN) {
        set_tcp_options(c);
        peer_address(&c->tcp, address);
    }
    if (c->address == NULL) c->address = strdup(address);
    exit_unless_allocated(c->address);
    if (!tls_handshake_begin(c)) conn_admit(c);
}

void conn_on_client(uv_stream_t *listener, int status)
{
    struct host_conn *c = conn_accept(listener, status, CONN_CLIENT);

    if (c != NULL) conn_connected(c);
}

void conn_on_peer(uv_stream_t *listener, int status)
{
    struct host_conn *c = conn_accept(listener, status, CONN_PEER);

    if (c != NULL) conn_connected(c);
}

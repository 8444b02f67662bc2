/* SPDX-License-Identifier: Apache-2.0 */
/* Manages the connections of Redis clients, HTTP clients and peers: reading, writing and
 * closing. The functions are declared in net.h. */
#include <errno.h>
#include <linux/sockios.h>
#include <netinet/tcp.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/ioctl.h>
#include <unistd.h>

#include "host/net/net.h"
#include "host/os/allocation.h"
#include "host/os/clock.h"
#include "host/os/memory.h"

enum {
    KEEPALIVE_S = 60,
    /* The kernel queues at most this many unsent bytes for a peer, so that a heartbeat
     * does not wait for megabytes of a large message on a slow link. */
    PEER_UNSENT_BYTES = 512 << 10,
    SWEEP_MS = 100,
    /* Approximate number of bytes to read from all connections in one event loop
     * iteration, so that the data stays in the CPU caches. */
    ITERATION_BYTES = 128 << 10,
    EVENTS_MIN = 4,
    /* Maximum number of consecutive reads from one connection, so that other connections
     * are not starved. */
    READS_MAX = 32,
};

bool conn_is_client(const struct host_conn *c)
{
    return c->kind == CONN_CLIENT || c->kind == CONN_ADMIN;
}

/* ---- timeouts ---- */

static void on_sweep(uv_timer_t *timer);

void conn_set_deadline(struct host_conn *c, uint64_t ms)
{
    struct net *net = c->net;

    conn_clear_deadline(c);
    c->deadline_ns = clock_monotonic_ns() + ms * NS_PER_MS;
    c->timed_next = net->timed;
    c->timed_link = &net->timed;
    if (c->timed_next != NULL) c->timed_next->timed_link = &c->timed_next;
    net->timed = c;
    if (!uv_is_active((uv_handle_t *)&net->sweep))
        uv_timer_start(&net->sweep, on_sweep, SWEEP_MS, SWEEP_MS);
}

void conn_clear_deadline(struct host_conn *c)
{
    if (c->timed_link == NULL) return;
    *c->timed_link = c->timed_next;
    if (c->timed_next != NULL) c->timed_next->timed_link = c->timed_link;
    c->timed_link = NULL;
    if (c->net->timed == NULL) uv_timer_stop(&c->net->sweep);
}

/* Reports if a client whose socket is full has read some of its output. The
 * socket becomes writable only after the client has read a third of the send queue, which
 * may hold megabytes. Until then, a slow client would look like one that does not
 * read. */
static void check_blocked_client(struct host_conn *c)
{
    int queued = 0;

    if (ioctl(c->fd, SIOCOUTQ, &queued) != 0) return;
    if (queued < c->queued_bytes) c->net->events->reads(c);
    c->queued_bytes = queued;
}

/* A linear scan is enough, because few connections are in the list: those that are
 * connecting, are in the TLS handshake, are writing their last output before they close,
 * or are blocked clients. */
static void on_sweep(uv_timer_t *timer)
{
    struct net *net = timer->data;
    const uint64_t now_ns = clock_monotonic_ns();

    for (struct host_conn *c = net->timed, *next; c != NULL; c = next) {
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

struct host_conn *conn_new(struct net *net, struct conn_id id, enum conn_kind kind)
{
    struct host_conn *c = calloc(1, sizeof *c);

    exit_unless_allocated(c);
    c->net = net;
    c->id = id;
    c->kind = kind;
    if (kind == CONN_ADMIN)
        check(uv_pipe_init(net->uv, &c->pipe, 0) == 0);
    else
        check(uv_tcp_init(net->uv, &c->tcp) == 0);
    c->tcp.data = c;
    c->write.data = c;
    c->connect.data = c;
    check(hmap_put(&net->conns, id.v, c) == NULL);
    net->n_clients += conn_is_client(c);
    net->n_http += kind == CONN_HTTP;
    net->n_peers += is_accepted_peer(c);
    return c;
}

void conn_on_handle_closed(uv_handle_t *handle)
{
    struct host_conn *c = handle->data;

    if (c->again && c->state == CONN_DIALING) {
        c->again = false;
        check(uv_tcp_init(c->net->uv, &c->tcp) == 0);
        c->tcp.data = c;
        dial_next(c);
        return;
    }
    tls_session_free(c->tls);
    free(c->address);
    free(c->out);
    free(c);
}

void conn_close(struct host_conn *c)
{
    struct net *net = c->net;

    if (c->state == CONN_CLOSING) return;
    net->events->closing(c);
    tls_handshake_end(c);
    c->state = CONN_CLOSING;
    if (c->kind == CONN_PEER) busy_thread_remove(net->busy, c);
    conn_clear_deadline(c);
    dial_end(c);
    check(hmap_remove(&net->conns, c->id.v) == c);
    net->n_clients -= conn_is_client(c);
    net->n_http -= c->kind == CONN_HTTP;
    net->n_peers -= is_accepted_peer(c);
    if (!uv_is_closing((uv_handle_t *)&c->tcp))
        uv_close((uv_handle_t *)&c->tcp, conn_on_handle_closed);
}

void conn_lost(struct host_conn *c, const char *why)
{
    if (c->net->events->lost != NULL) c->net->events->lost(c, why);
    conn_close(c);
}

/* ---- reading ----
 *
 * libuv owns the sockets, and writes the output that a socket does not accept
 * immediately. The net does the reads itself, in batches. */

/* Returns whether a read delivered data. Closes the connection at the end of the stream
 * or on an error other than EAGAIN. */
static bool check_received(struct host_conn *c, ssize_t done)
{
    if (done > 0) return true;
    if (done == 0 && c->tls != NULL)
        tls_conn_end_of_input(c);
    else if (done == 0 && !c->net->events->input_ended(c))
        conn_lost(c, "closed by the other side");
    else if (done < 0 && done != -EAGAIN)
        conn_lost(c, strerror((int)-done));
    return false;
}

/* Reads directly into the owner's buffer, and repeats while each read fills the buffer. A
 * TLS connection reads as much ciphertext as that buffer could hold. */
static void read_on(struct host_conn *c)
{
    for (int i = 0; i < READS_MAX && c->reading; i++) {
        size_t room;
        uint8_t *at = c->net->events->space(c, &room);
        struct socket_batch_part part = {.fd = c->fd, .at = at, .len = room};

        if (c->tls != NULL) {
            part.at = c->net->tls.in;
            if (room > TLS_RECEIVE_BYTES) part.len = TLS_RECEIVE_BYTES;
        }
        socket_batch_receive(c->net->batch, &part, 1);
        if (!check_received(c, part.done)) return;
        const struct bytes got = {part.at, (size_t)part.done};
        const bool is_open = c->tls != NULL ? tls_conn_receive(c, got)
                                            : c->net->events->data(c, got.len);
        if (!is_open || got.len < part.len) return;
    }
}

/* Copies plain text to the owner. Returns false if the server has exited. */
static bool copy_to_owner(struct host_conn *c, struct bytes in)
{
    while (in.len > 0) {
        size_t room;
        uint8_t *at = c->net->events->space(c, &room);

        if (room > in.len) room = in.len;
        memcpy(at, in.at, room);
        if (!c->net->events->data(c, room)) return false;
        in.at += room;
        in.len -= room;
    }
    return true;
}

static void take_slice(struct host_conn *c, const struct socket_batch_part *part)
{
    if (!check_received(c, part->done)) return;

    const struct bytes got = {part->at, (size_t)part->done};
    if (!(c->tls != NULL ? tls_conn_receive(c, got) : copy_to_owner(c, got))) return;
    /* The read filled this connection's receive buffer, so more data may be waiting. */
    if (part->done == (ssize_t)part->len) read_on(c);
}

/* Limits the number of connections that the next iteration reads, so that the data of one
 * iteration stays in the CPU caches. */
static void limit_next_iteration(struct net *net, const struct socket_batch_part *parts, uint32_t n)
{
    size_t bytes = 0;

    for (uint32_t i = 0; i < n; i++)
        if (parts[i].done > 0) bytes += (size_t)parts[i].done;
    const size_t most = bytes > 0 ? ITERATION_BYTES * n / bytes : SOCKET_BATCH_MAX;
    net->events_max = most < EVENTS_MIN         ? EVENTS_MIN
                      : most > SOCKET_BATCH_MAX ? SOCKET_BATCH_MAX
                                                : (uint32_t)most;
}

void net_receive(struct net *net, struct host_conn *const *ready, uint32_t n)
{
    struct socket_batch_part parts[SOCKET_BATCH_MAX];

    if (n == 1 && !net->is_stopped) read_on(ready[0]);
    if (n <= 1 || net->is_stopped) return;
    for (uint32_t i = 0; i < n; i++)
        parts[i] = (struct socket_batch_part){.fd = ready[i]->fd,
                                              .at = net->slices + (size_t)i * NET_SLICE_BYTES,
                                              .len = NET_SLICE_BYTES};
    socket_batch_receive(net->batch, parts, n);
    limit_next_iteration(net, parts, n);
    if (net->events->expect != NULL) net->events->expect(net, parts, n);
    for (uint32_t i = 0; i < n; i++) {
        struct host_conn *c = ready[i];
        if (c->state == CONN_OPEN && !net->is_stopped) take_slice(c, &parts[i]);
    }
}

void conn_read(struct host_conn *c, bool on)
{
    struct epoll_event want = {.events = EPOLLIN, .data.ptr = c};

    if (c->state != CONN_OPEN || c->reading == on) return;
    c->reading = on;
    check(epoll_ctl(c->net->ready_fd, on ? EPOLL_CTL_ADD : EPOLL_CTL_DEL, c->fd, &want) == 0);
}

/* ---- writing ---- */

/* Reporting a failed connection calls into the server core, which would invalidate the
 * list of actions that the loop is performing. So the connection is only queued here, and
 * reported after the last action. */
void conn_fail_later(struct host_conn *c, int error)
{
    struct net *net = c->net;

    if (c->failed) return;
    c->failed = true;
    c->error = error;
    if (net->n_failed == net->failed_cap) {
        net->failed_cap = net->failed_cap == 0 ? 64 : net->failed_cap * 2;
        net->failed = realloc(net->failed, net->failed_cap * sizeof(struct host_conn *));
        exit_unless_allocated(net->failed);
    }
    net->failed[net->n_failed++] = c;
}

void net_report_failures(struct net *net)
{
    for (size_t i = 0; i < net->n_failed; i++)
        conn_lost(net->failed[i], uv_strerror(net->failed[i]->error));
    net->n_failed = 0;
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
    c->net->events->writable(c);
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
    if (conn_is_client(c) && c->state == CONN_OPEN) conn_set_deadline(c, 0);
}

void conn_note_sent(struct host_conn *c, struct bytes bytes, size_t taken)
{
    struct net *net = c->net;

    /* If the connection is broken, count all its output as sent, which discards the
     * output. The server core is notified of the failure after this iteration's
     * actions. */
    if (c->failed) taken = bytes.len;
    c->unsent = (struct bytes){bytes.at + taken, bytes.len - taken};
    if (c->unsent.len > 0) c->owes_writable = true;
    if (net->n_sent == net->sent_cap) {
        net->sent_cap = net->sent_cap == 0 ? 256 : net->sent_cap * 2;
        net->sent = realloc(net->sent, net->sent_cap * sizeof *net->sent);
        exit_unless_allocated(net->sent);
    }
    net->sent[net->n_sent++] = (struct sent){c->id, taken};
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

static void flush_plain_text(struct net *net)
{
    const struct socket_batch_part *parts = net->sends;

    socket_batch_send(net->batch, net->sends, net->n_sends);
    for (uint32_t i = 0; i < net->n_sends; i++)
        sent(net->senders[i], (struct bytes){parts[i].at, parts[i].len}, parts[i].done);
    net->n_sends = 0;
}

void conn_send(struct host_conn *c, struct bytes bytes)
{
    struct net *net = c->net;

    if (c->out != NULL || c->state != CONN_OPEN || c->failed) {
        conn_note_sent(c, bytes, 0);
    } else if (c->tls != NULL) {
        tls_conn_send(c, bytes);
    } else {
        net->senders[net->n_sends] = c;
        net->sends[net->n_sends++] = (struct socket_batch_part){
            .fd = c->fd, .at = (uint8_t *)(uintptr_t)bytes.at, .len = bytes.len};
        if (net->n_sends == SOCKET_BATCH_MAX) flush_plain_text(net);
    }
}

void net_flush(struct net *net)
{
    if (net->n_sends > 0) flush_plain_text(net);
    if (net->tls.n_sends > 0) tls_conns_flush(net);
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
    c->has_tail = uv_write(&tail->write, (uv_stream_t *)&c->tcp, &buf, 1, on_tail_written) == 0;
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

void conn_remote_address(const struct host_conn *c, char text[NET_ADDRESS_TEXT])
{
    struct sockaddr_storage at;
    char host[INET6_ADDRSTRLEN] = "";
    int len = sizeof at;

    snprintf(text, NET_ADDRESS_TEXT, "?:0");
    if (uv_tcp_getpeername(&c->tcp, (struct sockaddr *)&at, &len) != 0) return;
    if (at.ss_family == AF_INET) {
        const struct sockaddr_in *in = (const struct sockaddr_in *)&at;
        uv_ip4_name(in, host, sizeof host);
        snprintf(text, NET_ADDRESS_TEXT, "%s:%u", host, (unsigned)ntohs(in->sin_port));
    } else if (at.ss_family == AF_INET6) {
        const struct sockaddr_in6 *in = (const struct sockaddr_in6 *)&at;
        uv_ip6_name(in, host, sizeof host);
        snprintf(text, NET_ADDRESS_TEXT, "[%s]:%u", host, (unsigned)ntohs(in->sin6_port));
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

void conn_open(struct host_conn *c)
{
    c->state = CONN_OPEN;
    conn_clear_deadline(c);
    dial_end(c);
    conn_read(c, true);
}

void conn_refuse(struct host_conn *c, const char *error)
{
    const uv_buf_t buf = last_output(c, bytes_of_str(error));

    uv_try_write((uv_stream_t *)&c->tcp, &buf, 1);
    free(buf.base);
    conn_close(c);
}

void conn_connected(struct host_conn *c)
{
    char address[NET_ADDRESS_TEXT] = "admin.sock:0";

    check(uv_fileno((uv_handle_t *)&c->tcp, &c->fd) == 0);
    if (c->kind != CONN_ADMIN) {
        set_tcp_options(c);
        conn_remote_address(c, address);
    }
    if (c->address == NULL) c->address = strdup(address);
    exit_unless_allocated(c->address);
    if (!tls_handshake_begin(c)) c->net->events->ready(c);
}

/* ---- the net ---- */

void net_init(struct net *net, const struct net_events *events, uv_loop_t *uv, int ready_fd)
{
    net->events = events;
    net->uv = uv;
    net->ready_fd = ready_fd;
    net->mem = memory_of_malloc();
    net->conns = hmap_new(&net->mem);
    net->events_max = SOCKET_BATCH_MAX;
    net->batch = socket_batch_new();
    net->slices = malloc((size_t)SOCKET_BATCH_MAX * NET_SLICE_BYTES);
    exit_unless_allocated(net->slices);
    check(uv_timer_init(uv, &net->sweep) == 0);
    net->sweep.data = net;
}

void net_close_all(struct net *net)
{
    uint64_t id;
    void *c;

    /* A removal invalidates the scan position, so the scan restarts after each close. */
    for (uint64_t at = 0; hmap_next(&net->conns, &at, &id, &c); at = 0)
        conn_close(c);
}

static void close_handle(uv_handle_t *handle, void *ctx)
{
    (void)ctx;
    if (!uv_is_closing(handle)) uv_close(handle, NULL);
}

void net_free(struct net *net)
{
    uv_walk(net->uv, close_handle, NULL);
    while (uv_run(net->uv, UV_RUN_DEFAULT) != 0)
        /* Repeat until all handles are closed, because a pending uv_stop() can make
         * uv_run() return early. */
        continue;
    check(uv_loop_close(net->uv) == 0);
    socket_batch_free(net->batch);
    hmap_free(&net->conns);
    free(net->slices);
    free(net->tls.in);
    free(net->tls.out.at);
    free(net->failed);
    free(net->sent);
}

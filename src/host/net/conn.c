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
    DEADLINE_CHECK_MS = 100,
    /* Approximate number of bytes to read from all connections in one event loop
     * iteration, so that the data stays in the CPU caches. */
    ITERATION_BYTES = 128 << 10,
    EVENTS_MIN = 4,
    /* Maximum number of consecutive reads from one connection, so that other connections
     * are not starved. */
    READS_MAX = 32,
    /* Maximum total size of those reads. A large message is read into new memory, whose page faults
     * take several milliseconds per MB on some machines. */
    READ_BYTES_MAX = 1 << 20,
};

bool conn_is_client(const struct host_conn *c)
{
    return c->kind == CONN_CLIENT || c->kind == CONN_ADMIN;
}

/* ---- timeouts ---- */

static void on_deadline_timer(uv_timer_t *timer);

void conn_set_deadline(struct host_conn *c, uint64_t ms)
{
    struct net *net = c->net;

    conn_clear_deadline(c);
    c->deadline_ns = clock_monotonic_ns() + ms * NS_PER_MS;
    dlist_append(&net->timed_conns, &c->in_timed);
    if (!uv_is_active((uv_handle_t *)&net->deadline_timer))
        uv_timer_start(&net->deadline_timer, on_deadline_timer, DEADLINE_CHECK_MS,
                       DEADLINE_CHECK_MS);
}

void conn_clear_deadline(struct host_conn *c)
{
    if (!dlist_contains(&c->net->timed_conns, &c->in_timed)) return;
    dlist_remove(&c->net->timed_conns, &c->in_timed);
    if (c->net->timed_conns.first == NULL) uv_timer_stop(&c->net->deadline_timer);
}

/* Notifies the connection's owner when a client whose socket is full has read some output. The
 * socket becomes writable only after the client has read a third of the send queue, which may hold
 * megabytes. Without this check, a slow client would look like one that does not read at all. */
static void check_client_read_progress(struct host_conn *c)
{
    int queued = 0;

    if (ioctl(c->fd, SIOCOUTQ, &queued) != 0) return;
    if (queued < c->queued_bytes) c->net->events->on_read_progress(c);
    c->queued_bytes = queued;
}

/* A linear scan is enough, because few connections are in the list: those that are
 * connecting, are in the TLS handshake, are writing their last output before they close,
 * or are blocked clients. */
static void on_deadline_timer(uv_timer_t *timer)
{
    struct net *net = timer->data;
    const uint64_t now_ns = clock_monotonic_ns();

    for (struct dlist_link *link = net->timed_conns.last, *older; link != NULL; link = older) {
        struct host_conn *c = CONTAINER_OF(link, struct host_conn, in_timed);
        older = link->prev;
        if (c->deadline_ns > now_ns) continue;
        if (c->state == CONN_DIALING)
            dial_on_timeout(c);
        else if (c->state == CONN_HANDSHAKE)
            tls_handshake_on_timeout(c);
        else if (c->state == CONN_OPEN)
            check_client_read_progress(c);
        else
            conn_close(c);
    }
}

/* ---- creating and closing ---- */

bool conn_id_is_dialed(struct conn_id id)
{
    return id.v % 2 == 0;
}

bool conn_is_dialed(const struct host_conn *c)
{
    return conn_id_is_dialed(c->id);
}

static bool is_accepted_peer(const struct host_conn *c)
{
    return c->kind == CONN_PEER && !conn_is_dialed(c);
}

struct host_conn *conn_new(struct net *net, struct conn_id id, enum conn_kind kind)
{
    struct host_conn *c = calloc_or_exit(1, sizeof *c);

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

    if (c->must_try_next_address && c->state == CONN_DIALING) {
        c->must_try_next_address = false;
        check(uv_tcp_init(c->net->uv, &c->tcp) == 0);
        c->tcp.data = c;
        dial_next_address(c);
        return;
    }
    tls_session_free(c->tls);
    dlist_remove(&c->net->failed_conns, &c->in_failed);
    free(c->address);
    free(c->out);
    free(c);
}

void conn_close(struct host_conn *c)
{
    struct net *net = c->net;

    if (c->state == CONN_CLOSING) return;
    net->events->on_closing(c);
    tls_handshake_free(c);
    c->state = CONN_CLOSING;
    if (c->kind == CONN_PEER) busy_thread_remove_conn(net->busy, c);
    conn_clear_deadline(c);
    dial_free_state(c);
    check(hmap_remove(&net->conns, c->id.v) == c);
    net->n_clients -= conn_is_client(c);
    net->n_http -= c->kind == CONN_HTTP;
    net->n_peers -= is_accepted_peer(c);
    if (!uv_is_closing((uv_handle_t *)&c->tcp))
        uv_close((uv_handle_t *)&c->tcp, conn_on_handle_closed);
}

void conn_report_lost(struct host_conn *c, const char *why)
{
    if (c->net->events->on_lost != NULL) c->net->events->on_lost(c, why);
    conn_close(c);
}

/* ---- reading ----
 *
 * libuv owns the sockets, and writes the output that a socket does not accept
 * immediately. The net does the reads itself, in batches. */

/* Returns whether a read delivered data. Closes the connection at the end of the stream
 * or on an error other than EAGAIN. */
static bool check_receive_result(struct host_conn *c, ssize_t result)
{
    if (result > 0) return true;
    if (result == 0 && c->tls != NULL)
        tls_conn_on_eof(c);
    else if (result == 0 && !c->net->events->on_input_ended(c))
        conn_report_lost(c, "closed by the other side");
    else if (result < 0 && result != -EAGAIN)
        conn_report_lost(c, strerror((int)-result));
    return false;
}

/* Reads directly into the owner's buffer, and repeats while each read fills the buffer. A
 * TLS connection reads as much ciphertext as that buffer could hold. */
static void read_until_drained(struct host_conn *c)
{
    size_t left = READ_BYTES_MAX;

    for (int i = 0; i < READS_MAX && left > 0 && c->is_reading; i++) {
        size_t capacity;
        uint8_t *at = c->net->events->get_read_buffer(c, &capacity);
        struct socket_transfer part = {.fd = c->fd, .at = at, .len = capacity};

        if (c->tls != NULL) {
            part.at = c->net->tls.in;
            if (capacity > TLS_RECEIVE_BYTES) part.len = TLS_RECEIVE_BYTES;
        }
        if (part.len > left) part.len = left;
        left -= part.len;
        socket_batch_receive(c->net->batch, &part, 1);
        if (!check_receive_result(c, part.result)) return;
        const struct bytes received = {part.at, (size_t)part.result};
        const bool is_open = c->tls != NULL ? tls_conn_receive(c, received)
                                            : c->net->events->on_data(c, received.len);
        if (!is_open || received.len < part.len) return;
    }
}

/* Copies plain text to the owner. Returns false if the server has exited. */
static bool copy_to_owner(struct host_conn *c, struct bytes in)
{
    while (in.len > 0) {
        size_t chunk_len;
        uint8_t *at = c->net->events->get_read_buffer(c, &chunk_len);

        if (chunk_len > in.len) chunk_len = in.len;
        memcpy(at, in.at, chunk_len);
        if (!c->net->events->on_data(c, chunk_len)) return false;
        in.at += chunk_len;
        in.len -= chunk_len;
    }
    return true;
}

static void deliver_batched_read(struct host_conn *c, const struct socket_transfer *part)
{
    if (c->state != CONN_OPEN || c->net->is_stopped) return;
    if (!check_receive_result(c, part->result)) return;

    const struct bytes received = {part->at, (size_t)part->result};
    if (!(c->tls != NULL ? tls_conn_receive(c, received) : copy_to_owner(c, received))) return;
    /* The read filled this connection's receive buffer, so more data may be waiting. */
    if (part->result == (ssize_t)part->len) read_until_drained(c);
}

/* Limits the number of connections that the next iteration reads, so that the data of one
 * iteration stays in the CPU caches. */
static void limit_next_read_batch(struct net *net, const struct socket_transfer *parts, uint32_t n)
{
    size_t bytes = 0;

    for (uint32_t i = 0; i < n; i++)
        if (parts[i].result > 0) bytes += (size_t)parts[i].result;
    const size_t conns_max = bytes > 0 ? ITERATION_BYTES * n / bytes : SOCKET_BATCH_MAX;
    net->events_max = conns_max < EVENTS_MIN         ? EVENTS_MIN
                      : conns_max > SOCKET_BATCH_MAX ? SOCKET_BATCH_MAX
                                                     : (uint32_t)conns_max;
}

void net_receive(struct net *net, struct host_conn *const *ready, uint32_t n)
{
    struct socket_transfer parts[SOCKET_BATCH_MAX];

    if (n == 1 && !net->is_stopped) read_until_drained(ready[0]);
    if (n <= 1 || net->is_stopped) return;
    for (uint32_t i = 0; i < n; i++)
        parts[i] = (struct socket_transfer){.fd = ready[i]->fd,
                                            .at = net->read_slices + (size_t)i * NET_SLICE_BYTES,
                                            .len = NET_SLICE_BYTES};
    socket_batch_receive(net->batch, parts, n);
    limit_next_read_batch(net, parts, n);
    if (net->events->prefetch != NULL) net->events->prefetch(net, parts, n);
    /* Disconnects come first. Otherwise a message of another server could pass a lock or a popped
     * element to a client that had already disconnected, for example while this server stalled. */
    for (uint32_t i = 0; i < n; i++)
        if (parts[i].result <= 0) deliver_batched_read(ready[i], &parts[i]);
    for (uint32_t i = 0; i < n; i++)
        if (parts[i].result > 0) deliver_batched_read(ready[i], &parts[i]);
}

void conn_set_reading(struct host_conn *c, bool is_reading)
{
    struct epoll_event event = {.events = EPOLLIN, .data.ptr = c};

    if (c->state != CONN_OPEN || c->is_reading == is_reading) return;
    c->is_reading = is_reading;
    check(epoll_ctl(c->net->epoll_fd, is_reading ? EPOLL_CTL_ADD : EPOLL_CTL_DEL, c->fd, &event) ==
          0);
}

/* ---- writing ---- */

/* Reporting a failed connection calls into the server core, which would invalidate the
 * list of actions that the loop is performing. So the connection is only queued here, and
 * reported after the last action. */
void conn_fail_later(struct host_conn *c, int error)
{
    if (c->has_failed) return;
    c->has_failed = true;
    c->error = error;
    dlist_append(&c->net->failed_conns, &c->in_failed);
}

void net_report_failures(struct net *net)
{
    while (net->failed_conns.first != NULL) {
        struct host_conn *c = CONTAINER_OF(net->failed_conns.first, struct host_conn, in_failed);
        dlist_remove(&net->failed_conns, &c->in_failed);
        conn_report_lost(c, uv_strerror(c->error));
    }
}

static void on_write_done(uv_write_t *req, int status)
{
    struct host_conn *c = req->data;

    free(c->out);
    c->out = NULL;
    if (c->state == CONN_CLOSING) return;
    if (status < 0) {
        conn_report_lost(c, uv_strerror(status));
        return;
    }
    if (c->state == CONN_LINGERING) {
        if (!c->has_final_write) conn_close(c);
        return;
    }
    if (c->state == CONN_HANDSHAKE) {
        tls_handshake_on_written(c);
        return;
    }
    conn_clear_deadline(c);
    if (!c->must_report_writable) return;
    c->must_report_writable = false;
    c->net->events->on_writable(c);
}

int conn_write_copy(struct host_conn *c, struct bytes bytes)
{
    check(c->out == NULL);
    check(bytes.len > 0);
    c->out = malloc_or_exit(bytes.len);
    memcpy(c->out, bytes.at, bytes.len);

    const uv_buf_t buf = {.base = (char *)c->out, .len = bytes.len};
    const int error = uv_write(&c->write, (uv_stream_t *)&c->tcp, &buf, 1, on_write_done);
    if (error == 0) return 0;
    free(c->out);
    c->out = NULL;
    return error;
}

void conn_queue_unsent_output(struct host_conn *c, struct bytes bytes)
{
    const int error = conn_write_copy(c, bytes);

    if (error != 0) conn_fail_later(c, error);
    c->queued_bytes = 0;
    if (conn_is_client(c) && c->state == CONN_OPEN) conn_set_deadline(c, 0);
}

void conn_record_send_result(struct host_conn *c, struct bytes bytes, size_t n_sent)
{
    struct net *net = c->net;

    /* If the connection is broken, count all its output as sent, which discards the
     * output. The server core is notified of the failure after this iteration's
     * actions. */
    if (c->has_failed) n_sent = bytes.len;
    c->unsent = (struct bytes){bytes.at + n_sent, bytes.len - n_sent};
    if (c->unsent.len > 0) c->must_report_writable = true;
    if (net->n_send_results == net->send_results_cap) {
        net->send_results_cap = net->send_results_cap == 0 ? 256 : net->send_results_cap * 2;
        net->send_results = realloc_or_exit(net->send_results,
                                            net->send_results_cap * sizeof *net->send_results);
    }
    net->send_results[net->n_send_results++] = (struct send_result){c->id, n_sent};
}

/* Handles the result of sending `bytes`, where `result` is the number of bytes sent or -errno. Of
 * the bytes that the socket did not accept, the first few are copied and queued in libuv, which
 * then reports when the socket is writable. */
static void handle_send_result(struct host_conn *c, struct bytes bytes, ssize_t result)
{
    size_t n_sent = result > 0 ? (size_t)result : 0;

    if (result < 0 && result != -EAGAIN) {
        conn_fail_later(c, (int)result);
    } else if (c->out == NULL && n_sent < bytes.len) {
        const size_t left = bytes.len - n_sent;
        const size_t copy_max = c->kind == CONN_PEER ? SEND_COPY_MAX : CLIENT_SEND_COPY_MAX;
        const size_t copied = left < copy_max ? left : copy_max;
        conn_queue_unsent_output(c, (struct bytes){bytes.at + n_sent, copied});
        n_sent += copied;
    }
    conn_record_send_result(c, bytes, n_sent);
}

static void flush_plain_text_sends(struct net *net)
{
    const struct socket_transfer *parts = net->sends;

    socket_batch_send(net->batch, net->sends, net->n_sends);
    for (uint32_t i = 0; i < net->n_sends; i++)
        handle_send_result(net->send_conns[i], (struct bytes){parts[i].at, parts[i].len},
                           parts[i].result);
    net->n_sends = 0;
}

void conn_send(struct host_conn *c, struct bytes bytes)
{
    struct net *net = c->net;

    if (c->out != NULL || c->state != CONN_OPEN || c->has_failed) {
        conn_record_send_result(c, bytes, 0);
    } else if (c->tls != NULL) {
        tls_conn_send(c, bytes);
    } else {
        net->send_conns[net->n_sends] = c;
        net->sends[net->n_sends++] = (struct socket_transfer){
            .fd = c->fd, .at = (uint8_t *)(uintptr_t)bytes.at, .len = bytes.len};
        if (net->n_sends == SOCKET_BATCH_MAX) flush_plain_text_sends(net);
    }
}

void net_flush_sends(struct net *net)
{
    if (net->n_sends > 0) flush_plain_text_sends(net);
    if (net->tls.n_sends > 0) tls_conns_flush(net);
}

/* A copy of a connection's last output. The connection is closed once the copy is
 * written. */
struct final_write {
    uv_write_t write;
    struct host_conn *conn;
    uint8_t *at;
};

static void on_final_write_done(uv_write_t *req, int status)
{
    struct final_write *final = req->data;
    struct host_conn *c = final->conn;

    (void)status; /* The connection is closed whether or not the write succeeded. */
    free(final->at);
    free(final);
    conn_close(c);
}

/* Returns a copy of the last output in the form in which it is written to the socket. */
static uv_buf_t copy_final_output(struct host_conn *c, struct bytes bytes)
{
    if (c->tls != NULL) {
        const struct tls_output out = tls_conn_encrypt_final_output(c, bytes);
        return (uv_buf_t){.base = (char *)out.at, .len = out.len};
    }
    char *copy = malloc_or_exit(bytes.len);
    return (uv_buf_t){.base = memcpy(copy, bytes.at, bytes.len), .len = bytes.len};
}

static void write_final_output(struct host_conn *c, struct bytes bytes)
{
    const uv_buf_t buf = copy_final_output(c, bytes);
    struct final_write *final = malloc_or_exit(sizeof *final);

    final->conn = c;
    final->write.data = final;
    final->at = (uint8_t *)buf.base;
    c->has_final_write = uv_write(&final->write, (uv_stream_t *)&c->tcp, &buf, 1,
                                  on_final_write_done) == 0;
    if (c->has_final_write) return;
    free(final->at);
    free(final);
}

/* A send in the same iteration may have left bytes unsent in the core's buffer. The core
 * frees that buffer when it closes the connection, so this function copies all the unsent
 * bytes. A TLS connection always has last output: its close_notify. */
void conn_close_gracefully(struct host_conn *c)
{
    if (c->state != CONN_OPEN || c->has_failed) {
        conn_close(c);
        return;
    }
    conn_set_reading(c, false);
    if (c->unsent.len > 0 || c->tls != NULL) write_final_output(c, c->unsent);
    c->unsent.len = 0;
    if (c->out == NULL && !c->has_final_write) {
        conn_close(c);
        return;
    }
    c->state = CONN_LINGERING;
    conn_set_deadline(c, LINGER_TIMEOUT_MS);
}

/* ---- new connections ---- */

void conn_remote_address(const struct host_conn *c, char text[NET_ADDRESS_TEXT_MAX])
{
    struct sockaddr_storage at;
    char host[INET6_ADDRSTRLEN];
    int len = sizeof at;

    if (uv_tcp_getpeername(&c->tcp, (struct sockaddr *)&at, &len) != 0 ||
        uv_ip_name((struct sockaddr *)&at, host, sizeof host) != 0)
        snprintf(text, NET_ADDRESS_TEXT_MAX, "?:0");
    else if (at.ss_family == AF_INET)
        snprintf(text, NET_ADDRESS_TEXT_MAX, "%s:%u", host,
                 ntohs(((struct sockaddr_in *)&at)->sin_port));
    else
        snprintf(text, NET_ADDRESS_TEXT_MAX, "[%s]:%u", host,
                 ntohs(((struct sockaddr_in6 *)&at)->sin6_port));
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
    dial_free_state(c);
    conn_set_reading(c, true);
}

void conn_refuse(struct host_conn *c, const char *error)
{
    const uv_buf_t buf = copy_final_output(c, bytes_of_str(error));

    uv_try_write((uv_stream_t *)&c->tcp, &buf, 1);
    free(buf.base);
    conn_close(c);
}

void conn_on_connected(struct host_conn *c)
{
    char address[NET_ADDRESS_TEXT_MAX] = "admin.sock:0";

    check(uv_fileno((uv_handle_t *)&c->tcp, &c->fd) == 0);
    if (c->kind != CONN_ADMIN) {
        set_tcp_options(c);
        conn_remote_address(c, address);
    }
    if (c->address == NULL) c->address = strdup(address);
    exit_unless_allocated(c->address);
    if (!tls_handshake_begin(c)) c->net->events->on_ready(c);
}

/* ---- the net ---- */

void net_init(struct net *net, const struct net_events *events, uv_loop_t *uv, int epoll_fd)
{
    net->events = events;
    net->uv = uv;
    net->epoll_fd = epoll_fd;
    net->mem = memory_malloc_allocator();
    net->conns = hmap_new(&net->mem);
    net->events_max = SOCKET_BATCH_MAX;
    net->batch = socket_batch_new();
    net->read_slices = malloc_or_exit((size_t)SOCKET_BATCH_MAX * NET_SLICE_BYTES);
    check(uv_timer_init(uv, &net->deadline_timer) == 0);
    net->deadline_timer.data = net;
}

void net_close_all(struct net *net)
{
    void *c;

    /* A removal invalidates the scan position, so the scan restarts after each close. */
    for (uint64_t at = 0; (c = hmap_next_value(&net->conns, &at)) != NULL; at = 0)
        conn_close(c);
}

static void close_uv_handle(uv_handle_t *handle, void *ctx)
{
    (void)ctx;
    if (!uv_is_closing(handle)) uv_close(handle, NULL);
}

void net_free(struct net *net)
{
    uv_walk(net->uv, close_uv_handle, NULL);
    while (uv_run(net->uv, UV_RUN_DEFAULT) != 0)
        /* Repeat until all handles are closed, because a pending uv_stop() can make
         * uv_run() return early. */
        continue;
    check(uv_loop_close(net->uv) == 0);
    socket_batch_free(net->batch);
    hmap_free(&net->conns);
    free(net->read_slices);
    free(net->tls.in);
    free(net->tls.out.at);
    free(net->send_results);
}

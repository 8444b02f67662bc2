/* SPDX-License-Identifier: Apache-2.0 */
/* Accepts connections, keeps clients from using up the file descriptors, and passes
 * clients on to the I/O threads. The functions are declared in host/loop/loop_state.h. */
#include <fcntl.h>
#include <sys/resource.h>

#include "host/loop/loop_state.h"
#include "host/os/clock.h"

/* Logs a failed accept, at most once a minute. When descriptors run out, libuv uses a
 * spare descriptor to accept and close the connection, so the same connection is not
 * reported repeatedly. */
static void log_accept_error(struct loop *loop, int status)
{
    const uint64_t now_ns = clock_monotonic_ns();
    /* Running out of descriptors has its own rate limit, so that other accept errors
     * cannot suppress its log line. */
    const bool no_descriptors = status == UV_EMFILE || status == UV_ENFILE;
    uint64_t *logged_ns = &loop->accept_warned_at_ns[no_descriptors];

    if (*logged_ns != 0 && now_ns - *logged_ns < 60 * NS_PER_SEC) return;
    *logged_ns = now_ns;
    log_linef(loop->log, LOG_WARNING, "cannot accept a connection: %s%s", uv_strerror(status),
              no_descriptors ? "; raise the limit of open files (ulimit -n) or lower --maxclients"
                             : "");
}

/* Returns the number of client sockets of all threads. */
static uint32_t count_client_sockets(const struct loop *loop)
{
    return loop->net.n_clients + (loop->io != NULL ? io_proxy_socket_count(loop->io) : 0);
}

/* Returns how many clients fit without using the descriptors that the server needs for
 * itself, such as for a new WAL segment. Raises the limit of open files if necessary,
 * because CONFIG SET may have increased maxclients since startup. */
static uint32_t max_clients_for_fd_limit(const struct loop *loop)
{
    const rlim_t needed = (rlim_t)count_client_sockets(loop) + loop->fds_reserved;
    struct rlimit limit;

    if (count_client_sockets(loop) <= loop->clients_max || getrlimit(RLIMIT_NOFILE, &limit) != 0)
        return loop->clients_max;
    const rlim_t before = limit.rlim_cur;
    if (needed > before) {
        limit.rlim_cur = needed * 2 < limit.rlim_max ? needed * 2 : limit.rlim_max;
        if (setrlimit(RLIMIT_NOFILE, &limit) != 0) limit.rlim_cur = before;
    }
    return limit.rlim_cur < loop->fds_reserved + loop->clients_max
               ? loop->clients_max
               : (uint32_t)(limit.rlim_cur - loop->fds_reserved);
}

bool accept_is_short_of_descriptors(const struct loop *loop)
{
    return count_client_sockets(loop) >
           max_clients_for_fd_limit(loop) + FDS_OPERATORS + FDS_HANDSHAKES;
}

bool accept_has_descriptor(struct loop *loop, const struct host_conn *c)
{
    const uint32_t clients_max = max_clients_for_fd_limit(loop);
    const uint32_t n = count_client_sockets(loop) - loop->net.tls.roles[TLS_ACCEPT_CLIENT].n;
    const uint32_t extra = FDS_OPERATORS + (c->kind == CONN_ADMIN ? FDS_ADMIN : 0);

    if (n <= clients_max || !loop_begin_event(loop, "clients most", clients_max, 0)) return true;
    server_lower_maxclients(loop->server, clients_max);
    if (n <= clients_max + extra) return true;
    server_on_client_refused(loop->server);
    return false;
}

struct host_conn *conn_accept(uv_stream_t *listener, int status, enum conn_kind kind)
{
    struct loop *loop = listener->data;

    if (status != 0) {
        log_accept_error(loop, status);
        return NULL;
    }
    struct host_conn *c = conn_new(&loop->net, (struct conn_id){loop->next_conn_id}, kind);
    loop->next_conn_id += 2;
    if (uv_accept(listener, (uv_stream_t *)&c->tcp) == 0 && !loop->is_exiting) return c;
    conn_close(c);
    return NULL;
}

/* Moves a new client's socket to an I/O thread. Returns false if descriptors are short.
 * The event loop then serves the client itself, because a thread would close a refused
 * connection too late to protect the reserved descriptors. */
static bool pass_client_to_io_thread(struct loop *loop, struct host_conn *c)
{
    char address[NET_ADDRESS_TEXT_MAX];
    int fd = -1;

    if (count_client_sockets(loop) > max_clients_for_fd_limit(loop)) {
        if (io_proxy_handshake_count(loop->io) >= FDS_HANDSHAKES)
            io_proxy_abort_oldest_handshake(loop->io);
        return false;
    }
    /* Duplicate the descriptor, because libuv cannot release it without closing it. */
    check(uv_fileno((uv_handle_t *)&c->tcp, &fd) == 0);
    fd = fcntl(fd, F_DUPFD_CLOEXEC, 0);
    if (fd < 0) return false;
    conn_remote_address(c, address);
    io_proxy_add_client(loop->io, c->id, fd, address, c->port);
    conn_close(c);
    return true;
}

static enum client_port port_of_listener(const struct loop *loop, const uv_stream_t *listener)
{
    for (enum client_port port = PORT_FIRST_EXTRA; port < N_CLIENT_PORTS; port++) {
        const struct listeners *l = &loop->client_listeners[port];
        for (uint32_t i = 0; i < l->n; i++)
            if ((const uv_stream_t *)&l->sockets[i] == listener) return port;
    }
    return PORT_MAIN;
}

void accept_client(uv_stream_t *listener, int status)
{
    struct loop *loop = listener->data;
    struct host_conn *c = conn_accept(listener, status, CONN_CLIENT);

    if (c == NULL) return;
    c->port = port_of_listener(loop, listener);
    if (loop->io == NULL || !pass_client_to_io_thread(loop, c)) conn_on_connected(c);
}

void accept_peer(uv_stream_t *listener, int status)
{
    struct host_conn *c = conn_accept(listener, status, CONN_PEER);

    if (c != NULL) conn_on_connected(c);
}

/* SPDX-License-Identifier: Apache-2.0 */
/* The proxy with which `sennit up --rtt` simulates the network delay between its regions.
 *
 * The proxy listens on the peer port that each server advertises, and the server itself listens on
 * another port. The first frame of a connection, HELLO, names the server that opened the
 * connection. If that server is in another region than the target, the proxy delays the bytes of
 * each direction by half the round trip.
 *
 * The proxy runs on its own thread until the process exits. */
#include <arpa/inet.h>
#include <errno.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <pthread.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>
#include <unistd.h>

#include "cli/up/up.h"
#include "host/os/allocation.h"
#include "host/os/clock.h"
#include "wire/frame.h"

enum {
    /* Each server opens one connection to each other server, and one to join. */
    CONNECTIONS_MAX = UP_NODES_MAX * (UP_NODES_MAX + 1),
    READ_BYTES = 64 << 10,
    /* The proxy stops reading from a socket while it holds this much of its data. */
    QUEUED_BYTES_MAX = 32 << 20,
};

struct delayed_chunk {
    struct delayed_chunk *next;
    uint64_t send_at_ns;
    size_t len, sent; /* A chunk of length 0 marks the end of the stream. */
    uint8_t bytes[];
};

/* One socket of a connection, and the data that was read from it. */
struct proxy_socket {
    int fd;
    struct delayed_chunk *first, *last;
    size_t queued_bytes;
};

struct proxy_connection {
    struct proxy_socket sockets[2]; /* sockets[0] leads to the server that opened the connection. */
    uint32_t target;
    bool is_identified;
    uint64_t delay_ns;
};

struct delay_proxy {
    const struct local_cluster *up; /* The thread reads only fields that no longer change. */
    uint32_t n_connections;
    struct proxy_connection connections[CONNECTIONS_MAX];
    /* The listening sockets, followed by the two sockets of each connection. */
    struct pollfd poll_fds[UP_NODES_MAX + 2 * CONNECTIONS_MAX];
};

static struct sockaddr_in loopback_address(uint16_t port)
{
    return (struct sockaddr_in){
        .sin_family = AF_INET, .sin_port = htons(port), .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
}

static void accept_connection(struct delay_proxy *p, uint32_t target)
{
    const int one = 1, flags = SOCK_NONBLOCK | SOCK_CLOEXEC;
    const int from = accept4(p->poll_fds[target].fd, NULL, NULL, flags);
    const struct sockaddr_in at = loopback_address(up_peer_port(p->up, target));

    if (from < 0) return;
    const int to = socket(AF_INET, SOCK_STREAM | flags, 0);
    if (to < 0 || p->n_connections == CONNECTIONS_MAX ||
        (connect(to, (const struct sockaddr *)&at, sizeof at) != 0 && errno != EINPROGRESS)) {
        close(from);
        if (to >= 0) close(to);
        return;
    }
    setsockopt(from, IPPROTO_TCP, TCP_NODELAY, &one, sizeof one);
    setsockopt(to, IPPROTO_TCP, TCP_NODELAY, &one, sizeof one);
    p->connections[p->n_connections++] = (struct proxy_connection){
        .sockets = {{.fd = from}, {.fd = to}}, .target = target, .delay_ns = p->up->rtt_ns / 2};
}

static void drop_first_chunk(struct proxy_socket *e)
{
    struct delayed_chunk *first = e->first;

    e->queued_bytes -= first->len;
    e->first = first->next;
    if (e->first == NULL) e->last = NULL;
    free(first);
}

static void close_connection(struct proxy_connection *c)
{
    for (int side = 0; side < 2; side++) {
        close(c->sockets[side].fd);
        while (c->sockets[side].first != NULL)
            drop_first_chunk(&c->sockets[side]);
    }
}

/* Returns whether `input` begins with the HELLO of a server in the target's region. */
static bool is_from_same_region(const struct local_cluster *up, uint32_t target, struct bytes input)
{
    struct frame frame;
    struct hello hello;
    size_t used, want;

    if (frame_decode(input, &used, &want, &frame) != FRAME_OK || frame.kind != FRAME_HELLO ||
        !hello_decode(frame.body, &hello))
        return false;
    for (uint32_t i = 0; i < up->n_servers; i++)
        if (bytes_equal_str(hello.name, up->servers[i].name))
            return i % up->n_regions == target % up->n_regions;
    return false;
}

static void read_and_queue_chunk(const struct local_cluster *up, struct proxy_connection *c,
                                 int side)
{
    uint8_t input[READ_BYTES];
    struct proxy_socket *e = &c->sockets[side];
    const ssize_t got = read(e->fd, input, sizeof input);

    if (got < 0 && (errno == EAGAIN || errno == EINTR)) return;
    const size_t len = got < 0 ? 0 : (size_t)got;
    if (side == 0 && !c->is_identified) {
        c->is_identified = true;
        if (is_from_same_region(up, c->target, (struct bytes){input, len})) c->delay_ns = 0;
    }
    struct delayed_chunk *chunk = malloc_or_exit(sizeof *chunk + len);
    *chunk = (struct delayed_chunk){.send_at_ns = clock_monotonic_ns() + c->delay_ns, .len = len};
    memcpy(chunk->bytes, input, len);
    *(e->last != NULL ? &e->last->next : &e->first) = chunk;
    e->last = chunk;
    e->queued_bytes += len;
}

/* Sends the data of `from` that is due to socket `fd`. Returns false if the connection
 * has ended. */
static bool forward_due_chunks(struct proxy_socket *from, int fd, uint64_t now_ns)
{
    while (from->first != NULL && from->first->send_at_ns <= now_ns) {
        struct delayed_chunk *chunk = from->first;
        if (chunk->len == 0) return false;
        const ssize_t sent = send(fd, chunk->bytes + chunk->sent, chunk->len - chunk->sent,
                                  MSG_NOSIGNAL);
        if (sent < 0) return errno == EAGAIN || errno == EINTR;
        chunk->sent += (size_t)sent;
        if (chunk->sent == chunk->len) drop_first_chunk(from);
    }
    return true;
}

/* Returns what to wait for on one socket of `c`, and lowers *wake_ns to the time at which
 * the next data for that socket is due. */
static struct pollfd poll_request_for_socket(const struct proxy_connection *c, int side,
                                             uint64_t now_ns, uint64_t *wake_ns)
{
    const struct proxy_socket *e = &c->sockets[side];
    const struct delayed_chunk *next = c->sockets[1 - side].first;
    const bool has_ended = e->last != NULL && e->last->len == 0;
    short events = !has_ended && e->queued_bytes < QUEUED_BYTES_MAX ? POLLIN : 0;

    if (next != NULL && next->send_at_ns <= now_ns)
        events |= POLLOUT;
    else if (next != NULL && next->send_at_ns < *wake_ns)
        *wake_ns = next->send_at_ns;
    /* A closed socket is always ready, so it is polled only if there is work for it. */
    return (struct pollfd){.fd = events != 0 ? e->fd : -1, .events = events};
}

static void run_iteration(struct delay_proxy *p)
{
    const uint64_t now_ns = clock_monotonic_ns();
    struct pollfd *sockets = p->poll_fds + p->up->n_servers;
    uint64_t wake_ns = now_ns + 999 * NS_PER_MS;

    for (uint32_t i = 0; i < p->n_connections;) {
        struct proxy_connection *c = &p->connections[i];
        if (!forward_due_chunks(&c->sockets[0], c->sockets[1].fd, now_ns) ||
            !forward_due_chunks(&c->sockets[1], c->sockets[0].fd, now_ns)) {
            close_connection(c);
            *c = p->connections[--p->n_connections];
            continue;
        }
        for (int side = 0; side < 2; side++)
            sockets[2 * i + (uint32_t)side] = poll_request_for_socket(c, side, now_ns, &wake_ns);
        i++;
    }
    const struct timespec timeout = {0, (long)(wake_ns - now_ns)};
    if (ppoll(p->poll_fds, p->up->n_servers + 2 * p->n_connections, &timeout, NULL) <= 0) return;
    for (uint32_t i = 0; i < 2 * p->n_connections; i++)
        if ((sockets[i].events & POLLIN) != 0 && (sockets[i].revents & ~POLLOUT) != 0)
            read_and_queue_chunk(p->up, &p->connections[i / 2], (int)(i % 2));
    for (uint32_t i = 0; i < p->up->n_servers; i++)
        if (p->poll_fds[i].revents != 0) accept_connection(p, i);
}

static void *run_proxy(void *proxy)
{
    for (;;)
        run_iteration(proxy);
    return NULL;
}

static int listen_on(uint16_t port)
{
    const struct sockaddr_in at = loopback_address(port);
    const int one = 1;
    const int fd = socket(AF_INET, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);

    if (fd >= 0 && setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &one, sizeof one) == 0 &&
        bind(fd, (const struct sockaddr *)&at, sizeof at) == 0 && listen(fd, SOMAXCONN) == 0)
        return fd;
    print_problem("up: the delay proxy cannot listen on port %u: %s", port, strerror(errno));
    if (fd >= 0) close(fd);
    return -1;
}

bool up_start_delay_proxy(const struct local_cluster *up)
{
    static struct delay_proxy proxy;
    struct rlimit files;
    pthread_t thread;

    /* The connections of more than 22 servers exceed the usual limit of 1,024 files. */
    if (getrlimit(RLIMIT_NOFILE, &files) == 0) {
        files.rlim_cur = files.rlim_max;
        setrlimit(RLIMIT_NOFILE, &files);
    }
    proxy.up = up;
    for (uint32_t i = 0; i < up->n_servers; i++) {
        const int fd = listen_on((uint16_t)(up->servers[i].port + CONFIG_PEER_PORT_OFFSET));
        if (fd < 0) return false;
        proxy.poll_fds[i] = (struct pollfd){.fd = fd, .events = POLLIN};
    }
    const int error = pthread_create(&thread, NULL, run_proxy, &proxy);
    if (error != 0)
        print_problem("up: cannot start the delay proxy: %s", strerror(error));
    else
        pthread_detach(thread);
    return error == 0;
}

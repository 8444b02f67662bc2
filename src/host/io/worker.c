/* SPDX-License-Identifier: Apache-2.0 */
/* Reads and writes the sockets of one I/O thread. See worker.h and protocol.h. */
#include "host/io/worker.h"

#include <errno.h>
#include <stdlib.h>
#include <sys/epoll.h>
#include <sys/eventfd.h>
#include <unistd.h>

#include "host/net/net.h"
#include "host/os/allocation.h"

enum { READ_MIN_BYTES = 4 << 10, READ_MAX_BYTES = 64 << 10 };

enum send_kind { SEND_NONE = 0, SEND_COPY, SEND_BACKLOG, SEND_LENT };

/* The worker's state for an open connection. */
struct client {
    uint32_t unconfirmed_input;
    uint32_t credit; /* Copied output that the net has taken since the last message. */
    bool is_paused, has_input_ended;
    bool owes_writable;     /* The proxy waits for IO_WRITABLE. */
    enum send_kind sending; /* The send whose result settle_sends() has yet to process. */
    struct buf backlog;     /* Copied output that the net has not taken yet. */
};

struct io_worker {
    struct io_queue requests, events;
    struct net net;
    uv_loop_t uv;
    /* libuv does not sleep in a loop without an active handle. */
    uv_async_t keep_alive;
    int wake_fd;
    /* Two epoll sets. Both contain `wake_fd` and libuv's descriptor, but only `ready_fd`
     * contains the sockets. The worker uses `control_fd` while `events` is full. */
    int ready_fd, control_fd;
    struct tls_credentials credentials; /* Has only the context for clients. */
    /* The unconfirmed input above IO_INPUT_MIN_BYTES of all connections, and its limit. */
    size_t shared_input, shared_input_max;
    size_t n_settled; /* The number of processed results in net.sent. */
    bool is_stopped;
    enum io_mutant mutant;
};

static struct io_worker *worker_of(const struct host_conn *c)
{
    return CONTAINER_OF(c->net, struct io_worker, net);
}

/* Returns the header of an event, which carries the connection's credit. */
static struct io_message header(const struct host_conn *c, enum io_event kind, size_t value)
{
    struct client *client = c->owner_state;
    struct io_message m = {.conn = c->id, .kind = kind, .value = (uint32_t)value};

    if (client == NULL) return m;
    m.credit = client->credit;
    client->credit = 0;
    return m;
}

static void report(const struct host_conn *c, enum io_event kind, size_t value)
{
    io_queue_put(&worker_of(c)->events, header(c, kind, value), (struct bytes){0});
}

/* ---- input ---- */

static size_t shared_part(uint32_t bytes)
{
    return bytes > IO_INPUT_MIN_BYTES ? bytes - IO_INPUT_MIN_BYTES : 0;
}

static void set_unconfirmed_input(struct io_worker *w, struct client *client, uint32_t bytes)
{
    w->shared_input += shared_part(bytes) - shared_part(client->unconfirmed_input);
    client->unconfirmed_input = bytes;
}

/* Returns how many more bytes the worker may read from the connection. */
static size_t input_allowance(const struct io_worker *w, const struct client *client)
{
    const size_t limit = w->shared_input < w->shared_input_max ? IO_INPUT_MAX_BYTES
                                                               : IO_INPUT_MIN_BYTES;

    if (UNLIKELY(w->mutant == IO_MUTANT_IGNORE_INPUT_LIMIT)) return limit;
    return limit > client->unconfirmed_input ? limit - client->unconfirmed_input : 0;
}

/* Starts or stops reading. A connection that stops at a limit has enough unconfirmed input
 * that the proxy will send credit, so other connections never need to restart it. */
static void adjust_reading(struct host_conn *c)
{
    const struct client *client = c->owner_state;

    conn_read(c, !client->is_paused && !client->has_input_ended &&
                     input_allowance(worker_of(c), client) > 0);
}

static uint8_t *space(struct host_conn *c, size_t *room)
{
    struct io_worker *w = worker_of(c);
    const size_t allowed = input_allowance(w, c->owner_state);

    *room = allowed < READ_MIN_BYTES   ? READ_MIN_BYTES
            : allowed > READ_MAX_BYTES ? READ_MAX_BYTES
                                       : allowed;
    return io_queue_space(&w->events, *room);
}

static bool on_data(struct host_conn *c, size_t len)
{
    struct io_worker *w = worker_of(c);
    struct client *client = c->owner_state;
    struct io_message m = header(c, IO_DATA, 0);

    m.len = (uint32_t)len;
    io_queue_commit(&w->events, m);
    set_unconfirmed_input(w, client, client->unconfirmed_input + m.len);
    adjust_reading(c);
    return true;
}

static bool on_input_ended(struct host_conn *c)
{
    struct client *client = c->owner_state;

    client->has_input_ended = true;
    adjust_reading(c);
    report(c, IO_INPUT_ENDED, 0);
    return true;
}

/* ---- output ---- */

/* Processes the result of a send. Lent bytes that were not taken stay in c->unsent until
 * finish_sends(), in case the same batch of requests closes the connection. */
static void settle_send(struct host_conn *c, size_t taken)
{
    struct client *client = c->owner_state;

    if (client->sending == SEND_LENT) {
        client->owes_writable = c->unsent.len > 0;
        report(c, IO_SENT, taken);
    } else {
        client->credit += (uint32_t)taken;
        if (client->sending == SEND_BACKLOG)
            buf_remove_prefix(&client->backlog, taken);
        else if (c->unsent.len > 0)
            buf_put(&client->backlog, c->unsent.at, c->unsent.len);
        if (client->backlog.len == 0) buf_free(&client->backlog);
        c->unsent.len = 0;
    }
    client->sending = SEND_NONE;
}

/* Performs the collected sends, and processes their results. */
static void settle_sends(struct io_worker *w)
{
    net_flush(&w->net);
    for (; w->n_settled < w->net.n_sent; w->n_settled++) {
        const struct sent *sent = &w->net.sent[w->n_settled];
        struct host_conn *c = hmap_find(&w->net.conns, sent->conn.v);

        if (c != NULL) settle_send(c, sent->taken);
    }
}

/* Ends a batch of sends. Afterwards nothing refers to lent bytes, so IO_SENT may be
 * published. */
static void finish_sends(struct io_worker *w)
{
    settle_sends(w);
    for (size_t i = 0; i < w->net.n_sent; i++) {
        struct host_conn *c = hmap_find(&w->net.conns, w->net.sent[i].conn.v);
        if (c != NULL) c->unsent.len = 0;
    }
    w->net.n_sent = w->n_settled = 0;
    net_report_failures(&w->net);
}

static void start_send(struct host_conn *c, enum send_kind kind, struct bytes bytes)
{
    struct client *client = c->owner_state;

    if (client->sending != SEND_NONE) settle_sends(worker_of(c));
    if (client->backlog.len == 0 || kind == SEND_BACKLOG) {
        client->sending = kind;
        conn_send(c, bytes);
    } else if (kind == SEND_COPY) {
        buf_put(&client->backlog, bytes.at, bytes.len);
    } else {
        client->owes_writable = true;
        report(c, IO_SENT, 0);
    }
}

static void on_writable(struct host_conn *c)
{
    struct client *client = c->owner_state;

    if (client->backlog.len > 0) {
        start_send(c, SEND_BACKLOG, buf_bytes(&client->backlog));
        finish_sends(worker_of(c));
        if (c->state != CONN_OPEN) return;
    }
    if (!client->owes_writable) return;
    /* While a backlog remains, the core must only learn that the client is reading. */
    client->owes_writable = client->backlog.len > 0;
    report(c, client->owes_writable ? IO_READS : IO_WRITABLE, 0);
}

static void on_reads(struct host_conn *c)
{
    report(c, IO_READS, 0);
}

/* ---- opening and closing ---- */

static void adopt(struct io_worker *w, struct conn_id id, int fd)
{
    struct host_conn *c = conn_new(&w->net, id, CONN_CLIENT);

    check(uv_tcp_open(&c->tcp, fd) == 0);
    conn_connected(c);
}

static void on_ready(struct host_conn *c)
{
    struct client *client = calloc(1, sizeof *client);
    uint8_t user[TLS_USER_NAME_BYTES];

    exit_unless_allocated(client);
    client->backlog = buf_new(&c->net->mem);
    c->owner_state = client;
    conn_open(c);
    io_queue_put(&worker_of(c)->events, header(c, IO_OPENED, c->tls != NULL),
                 c->tls != NULL ? tls_conn_user(c, user) : (struct bytes){0});
}

static void on_tls_failed(struct host_conn *c, const struct tls_error *error)
{
    io_queue_put(&worker_of(c)->events, header(c, IO_TLS_FAILED, 0),
                 (struct bytes){(const uint8_t *)error, sizeof *error});
}

/* Closes a connection after its remaining output. */
static void give_up(struct io_worker *w, struct host_conn *c)
{
    const struct client *client = c->owner_state;

    if (client != NULL && client->sending != SEND_NONE) settle_sends(w);
    if (client != NULL && client->backlog.len > 0 && w->mutant != IO_MUTANT_CLOSE_OVERTAKES_OUTPUT)
        c->unsent = buf_bytes(&client->backlog);
    conn_give_up(c);
}

static void on_closing(struct host_conn *c)
{
    struct client *client = c->owner_state;

    report(c, IO_CLOSED, 0);
    if (client == NULL) return;
    set_unconfirmed_input(worker_of(c), client, 0);
    buf_free(&client->backlog);
    free(client);
    c->owner_state = NULL;
}

static const struct net_events worker_events = {
    .ready = on_ready,
    .space = space,
    .data = on_data,
    .input_ended = on_input_ended,
    .writable = on_writable,
    .reads = on_reads,
    .tls_failed = on_tls_failed,
    .closing = on_closing,
};

/* ---- requests ---- */

/* Executes a request for an open connection. */
static void execute_open(struct io_worker *w, struct host_conn *c, const struct io_message *m,
                         struct bytes payload)
{
    struct client *client = c->owner_state;
    struct bytes lent;

    check(m->credit <= client->unconfirmed_input);
    set_unconfirmed_input(w, client, client->unconfirmed_input - m->credit);
    if (m->kind == IO_PAUSE || m->kind == IO_RESUME) client->is_paused = m->kind == IO_PAUSE;
    adjust_reading(c);
    if (m->kind == IO_COPY) {
        start_send(c, SEND_COPY, payload);
    } else if (m->kind == IO_LEND) {
        memcpy(&lent, payload.at, sizeof lent);
        start_send(c, SEND_LENT, lent);
    }
}

static void execute(struct io_worker *w, const struct io_message *m, struct bytes payload)
{
    SSL_CTX **context = &w->credentials.contexts[TLS_ACCEPT_CLIENT];
    struct host_conn *c = hmap_find(&w->net.conns, m->conn.v);

    switch ((enum io_request)m->kind) {
    case IO_ADOPT: adopt(w, m->conn, (int)m->value); break;
    case IO_COPY:
    case IO_LEND:
    case IO_CREDIT:
    case IO_PAUSE:
    case IO_RESUME:
        if (c != NULL && c->state == CONN_OPEN) execute_open(w, c, m, payload);
        break;
    case IO_CLOSE:
        if (c != NULL) give_up(w, c);
        break;
    case IO_TLS_CONTEXT:
        SSL_CTX_free(*context);
        memcpy(context, payload.at, payload.len);
        break;
    case IO_END_HANDSHAKE: tls_handshakes_end_oldest(&w->net, TLS_ACCEPT_CLIENT); break;
    case IO_STOP: w->is_stopped = true; break;
    }
}

/* ---- the thread's loop ---- */

struct io_wait io_worker_prepare(struct io_worker *w)
{
    const bool is_full = io_queue_await_space(&w->events, IO_QUEUE_TO_LOOP_BYTES);
    struct io_wait wait = {is_full ? w->control_fd : w->ready_fd, 0};

    if (w->net.tls.is_due) return wait;
    if (!io_queue_await_messages(&w->requests) && w->mutant != IO_MUTANT_LOST_WAKEUP) return wait;
    uv_update_time(&w->uv);
    wait.timeout_ms = uv_backend_timeout(&w->uv);
    return wait;
}

/* The sockets are read first, because requests and libuv's callbacks may close them. */
bool io_worker_run(struct io_worker *w, struct io_wait wait)
{
    struct epoll_event ready[SOCKET_BATCH_MAX];
    struct host_conn *conns[SOCKET_BATCH_MAX];
    const int n = epoll_wait(wait.fd, ready, (int)w->net.events_max, wait.timeout_ms);
    struct bytes requests = io_queue_take(&w->requests), payload;
    bool has_uv_event = false;
    uint32_t n_conns = 0;

    for (int i = 0; i < n; i++) {
        if (ready[i].data.ptr == &w->uv)
            has_uv_event = true;
        else if (ready[i].data.ptr != &w->wake_fd)
            conns[n_conns++] = ready[i].data.ptr;
    }
    if (n_conns > 0) w->net.tls.had_input = true;
    net_receive(&w->net, conns, n_conns);
    io_queue_publish(&w->events);

    for (struct io_message m; io_message_next(&requests, &m, &payload);)
        execute(w, &m, payload);
    finish_sends(w);
    uv_update_time(&w->uv);
    if (has_uv_event || uv_backend_timeout(&w->uv) == 0) (void)uv_run(&w->uv, UV_RUN_NOWAIT);
    io_queue_publish(&w->events);
    if (w->net.tls.is_due) {
        tls_handshakes_run(&w->net);
        io_queue_publish(&w->events);
    }
    return !w->is_stopped;
}

/* ---- setup and teardown ---- */

/* Creates an epoll set of `wake_fd` and libuv's descriptor. Returns -1 on failure. */
static int open_epoll(struct io_worker *w)
{
    /* The wakeup is edge-triggered, which saves the system call that resets an eventfd. */
    struct epoll_event wake = {.events = EPOLLIN | EPOLLET, .data.ptr = &w->wake_fd};
    struct epoll_event uv = {.events = EPOLLIN, .data.ptr = &w->uv};
    const int fd = epoll_create1(EPOLL_CLOEXEC);

    return fd >= 0 && epoll_ctl(fd, EPOLL_CTL_ADD, w->wake_fd, &wake) == 0 &&
                   epoll_ctl(fd, EPOLL_CTL_ADD, uv_backend_fd(&w->uv), &uv) == 0
               ? fd
               : -1;
}

/* Returns 0 or an errno. After an error the process exits, so nothing is closed. */
static int open_descriptors(struct io_worker *w)
{
    const int error = -uv_loop_init(&w->uv);

    if (error != 0) return error;
    w->wake_fd = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK);
    if (w->wake_fd < 0) return errno;
    w->ready_fd = open_epoll(w);
    if (w->ready_fd < 0) return errno;
    w->control_fd = open_epoll(w);
    return w->control_fd < 0 ? errno : -uv_async_init(&w->uv, &w->keep_alive, NULL);
}

struct io_worker *io_worker_new(const struct config *config, int loop_fd, enum io_mutant mutant)
{
    struct io_worker *w = aligned_alloc(alignof(struct io_worker), sizeof *w);

    exit_unless_allocated(w);
    memset(w, 0, sizeof *w);
    const int error = open_descriptors(w);
    if (error != 0) {
        free(w);
        errno = error;
        return NULL;
    }
    w->mutant = mutant;
    w->shared_input_max = IO_INPUT_SHARED_BYTES / (config->io_threads - 1);
    io_queue_init(&w->requests, loop_fd, w->wake_fd);
    io_queue_init(&w->events, w->wake_fd, loop_fd);
    net_init(&w->net, &worker_events, &w->uv, w->ready_fd);
    tls_handshakes_init(&w->net, config, &w->credentials);
    return w;
}

void io_worker_free(struct io_worker *w)
{
    net_close_all(&w->net);
    net_free(&w->net);
    SSL_CTX_free(w->credentials.contexts[TLS_ACCEPT_CLIENT]);
    io_queue_free(&w->requests);
    io_queue_free(&w->events);
    close(w->wake_fd);
    close(w->ready_fd);
    close(w->control_fd);
    free(w);
}

struct io_queue *io_worker_requests(struct io_worker *w)
{
    return &w->requests;
}

struct io_queue *io_worker_events(struct io_worker *w)
{
    return &w->events;
}

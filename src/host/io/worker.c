/* SPDX-License-Identifier: Apache-2.0 */
/* Reads and writes the sockets of one I/O thread. See worker.h and protocol.h. */
#include "host/io/worker.h"

#include <errno.h>
#include <stdlib.h>
#include <sys/epoll.h>
#include <sys/eventfd.h>
#include <unistd.h>

#include "base/mutation.h"
#include "host/net/net.h"
#include "host/os/allocation.h"

enum { READ_MIN_BYTES = 4 << 10, READ_MAX_BYTES = 64 << 10 };

enum send_kind { SEND_NONE = 0, SEND_COPY, SEND_BACKLOG, SEND_BORROWED };

/* The worker's state for an open connection. */
struct worker_client {
    uint32_t unconfirmed_input;
    /* Bytes of copied output passed to the network layer since the last message to the proxy. */
    uint32_t credit;
    bool is_paused, has_input_ended;
    bool must_report_writable; /* The proxy waits for IO_WRITABLE. */
    /* The send whose result flush_and_process_sends() has yet to process. */
    enum send_kind sending;
    struct buf backlog; /* Copied output that the network layer has not accepted yet. */
};

struct io_worker {
    struct io_queue requests, events;
    struct net net;
    uv_loop_t uv;
    /* libuv does not sleep in a loop without an active handle. */
    uv_async_t keep_alive;
    int wake_fd;
    /* Two epoll sets. Both contain `wake_fd` and libuv's descriptor, but only `epoll_fd`
     * contains the sockets. The worker uses `control_epoll_fd` while `events` is full. */
    int epoll_fd, control_epoll_fd;
    struct tls_credentials credentials; /* Contains only the TLS context for clients. */
    /* Input that the event loop has not consumed yet, summed over all connections, and the limit on
     * that sum. Each connection's first IO_INPUT_MIN_BYTES do not count. */
    size_t shared_input, shared_input_max;
    size_t n_results_processed; /* Processed entries of net.send_results. */
    bool is_stopped;
    enum io_mutant mutant;
};

static struct io_worker *worker_of_conn(const struct host_conn *c)
{
    return CONTAINER_OF(c->net, struct io_worker, net);
}

/* Returns the header of a message to the proxy, with the connection's flow control credit. */
static struct io_message make_event_header(const struct host_conn *c, enum io_event kind,
                                           size_t value)
{
    struct worker_client *client = c->owner_state;
    struct io_message m = {.conn = c->id, .kind = kind, .value = (uint32_t)value};

    if (client == NULL) return m;
    m.credit = client->credit;
    client->credit = 0;
    return m;
}

static void report_to_proxy(const struct host_conn *c, enum io_event kind, size_t value)
{
    io_queue_push(&worker_of_conn(c)->events, make_event_header(c, kind, value), (struct bytes){0});
}

/* ---- input ---- */

static size_t shared_input_bytes(uint32_t bytes)
{
    return bytes > IO_INPUT_MIN_BYTES ? bytes - IO_INPUT_MIN_BYTES : 0;
}

static void set_unconfirmed_input(struct io_worker *w, struct worker_client *client, uint32_t bytes)
{
    w->shared_input += shared_input_bytes(bytes) - shared_input_bytes(client->unconfirmed_input);
    client->unconfirmed_input = bytes;
}

/* Returns how many more bytes the worker may read from the connection. */
static size_t input_allowance(const struct io_worker *w, const struct worker_client *client)
{
    const size_t limit = w->shared_input < w->shared_input_max ? IO_INPUT_MAX_BYTES
                                                               : IO_INPUT_MIN_BYTES;

    if (MUTATED(w->mutant == IO_MUTANT_IGNORE_INPUT_LIMIT)) return limit;
    return limit > client->unconfirmed_input ? limit - client->unconfirmed_input : 0;
}

/* Starts or stops reading from the connection. A connection that reaches an input limit always has
 * enough unconsumed input to get credit from the proxy later. That credit restarts the reading,
 * even if other connections caused the limit. */
static void update_reading_state(struct host_conn *c)
{
    const struct worker_client *client = c->owner_state;

    conn_set_reading(c, !client->is_paused && !client->has_input_ended &&
                            input_allowance(worker_of_conn(c), client) > 0);
}

static uint8_t *get_read_buffer(struct host_conn *c, size_t *capacity)
{
    struct io_worker *w = worker_of_conn(c);
    const size_t allowed = input_allowance(w, c->owner_state);

    *capacity = allowed < READ_MIN_BYTES   ? READ_MIN_BYTES
                : allowed > READ_MAX_BYTES ? READ_MAX_BYTES
                                           : allowed;
    return io_queue_reserve(&w->events, *capacity);
}

static bool on_conn_data(struct host_conn *c, size_t len)
{
    struct io_worker *w = worker_of_conn(c);
    struct worker_client *client = c->owner_state;
    struct io_message m = make_event_header(c, IO_DATA, 0);

    m.len = (uint32_t)len;
    io_queue_commit(&w->events, m);
    set_unconfirmed_input(w, client, client->unconfirmed_input + m.len);
    update_reading_state(c);
    return true;
}

static bool on_input_ended(struct host_conn *c)
{
    struct worker_client *client = c->owner_state;

    client->has_input_ended = true;
    update_reading_state(c);
    report_to_proxy(c, IO_INPUT_ENDED, 0);
    return true;
}

/* ---- output ---- */

/* Processes the result of a send. Borrowed bytes that were not sent stay in c->unsent until
 * finish_send_batch(), in case the same batch of requests closes the connection. */
static void process_send_result(struct host_conn *c, size_t n_sent)
{
    struct worker_client *client = c->owner_state;

    if (client->sending == SEND_BORROWED) {
        client->must_report_writable = c->unsent.len > 0;
        report_to_proxy(c, IO_SENT, n_sent);
    } else {
        client->credit += (uint32_t)n_sent;
        if (client->sending == SEND_BACKLOG)
            buf_remove_prefix(&client->backlog, n_sent);
        else if (c->unsent.len > 0)
            buf_put(&client->backlog, c->unsent.at, c->unsent.len);
        if (client->backlog.len == 0) buf_free(&client->backlog);
        c->unsent.len = 0;
    }
    client->sending = SEND_NONE;
}

/* Performs the collected sends, and processes their results. */
static void flush_and_process_sends(struct io_worker *w)
{
    net_flush_sends(&w->net);
    for (; w->n_results_processed < w->net.n_send_results; w->n_results_processed++) {
        const struct send_result *sent = &w->net.send_results[w->n_results_processed];
        struct host_conn *c = hmap_find(&w->net.conns, sent->conn.v);

        if (c != NULL) process_send_result(c, sent->n_sent);
    }
}

/* Ends a batch of sends. Afterwards nothing refers to borrowed bytes, so IO_SENT may be
 * published. */
static void finish_send_batch(struct io_worker *w)
{
    flush_and_process_sends(w);
    for (size_t i = 0; i < w->net.n_send_results; i++) {
        struct host_conn *c = hmap_find(&w->net.conns, w->net.send_results[i].conn.v);
        if (c != NULL) c->unsent.len = 0;
    }
    w->net.n_send_results = w->n_results_processed = 0;
    net_report_failures(&w->net);
}

static void start_send(struct host_conn *c, enum send_kind kind, struct bytes bytes)
{
    struct worker_client *client = c->owner_state;

    if (client->sending != SEND_NONE) flush_and_process_sends(worker_of_conn(c));
    if (client->backlog.len == 0 || kind == SEND_BACKLOG) {
        client->sending = kind;
        conn_send(c, bytes);
    } else if (kind == SEND_COPY) {
        buf_put(&client->backlog, bytes.at, bytes.len);
    } else {
        client->must_report_writable = true;
        report_to_proxy(c, IO_SENT, 0);
    }
}

static void on_conn_writable(struct host_conn *c)
{
    struct worker_client *client = c->owner_state;

    if (client->backlog.len > 0) {
        start_send(c, SEND_BACKLOG, buf_bytes(&client->backlog));
        finish_send_batch(worker_of_conn(c));
        if (c->state != CONN_OPEN) return;
    }
    if (!client->must_report_writable) return;
    /* While output is still queued here, report only that the client is reading, and not that the
     * connection is writable. */
    client->must_report_writable = client->backlog.len > 0;
    report_to_proxy(c, client->must_report_writable ? IO_READ_PROGRESS : IO_WRITABLE, 0);
}

static void on_read_progress(struct host_conn *c)
{
    report_to_proxy(c, IO_READ_PROGRESS, 0);
}

/* ---- opening and closing ---- */

static void adopt_connection(struct io_worker *w, struct conn_id id, int fd)
{
    struct host_conn *c = conn_new(&w->net, id, CONN_CLIENT);

    check(uv_tcp_open(&c->tcp, fd) == 0);
    conn_on_connected(c);
}

static void on_conn_ready(struct host_conn *c)
{
    struct worker_client *client = calloc_or_exit(1, sizeof *client);
    uint8_t user[TLS_USER_NAME_BYTES];

    client->backlog = buf_new(&c->net->mem);
    c->owner_state = client;
    conn_open(c);
    io_queue_push(&worker_of_conn(c)->events, make_event_header(c, IO_OPENED, c->tls != NULL),
                  c->tls != NULL ? tls_conn_certificate_user(c, user) : (struct bytes){0});
}

static void on_tls_failed(struct host_conn *c, const struct tls_error *error)
{
    io_queue_push(&worker_of_conn(c)->events, make_event_header(c, IO_TLS_FAILED, 0),
                  (struct bytes){(const uint8_t *)error, sizeof *error});
}

/* Closes a connection after its remaining output. */
static void close_after_output(struct io_worker *w, struct host_conn *c)
{
    const struct worker_client *client = c->owner_state;

    if (client != NULL && client->sending != SEND_NONE) flush_and_process_sends(w);
    if (client != NULL && client->backlog.len > 0 &&
        !MUTATED(w->mutant == IO_MUTANT_CLOSE_OVERTAKES_OUTPUT))
        c->unsent = buf_bytes(&client->backlog);
    conn_close_gracefully(c);
}

static void on_conn_closing(struct host_conn *c)
{
    struct worker_client *client = c->owner_state;

    report_to_proxy(c, IO_CLOSED, 0);
    if (client == NULL) return;
    set_unconfirmed_input(worker_of_conn(c), client, 0);
    buf_free(&client->backlog);
    free(client);
    c->owner_state = NULL;
}

static const struct net_events worker_events = {
    .on_ready = on_conn_ready,
    .get_read_buffer = get_read_buffer,
    .on_data = on_conn_data,
    .on_input_ended = on_input_ended,
    .on_writable = on_conn_writable,
    .on_read_progress = on_read_progress,
    .on_tls_failed = on_tls_failed,
    .on_closing = on_conn_closing,
};

/* ---- requests ---- */

/* Executes a request for an open connection. */
static void execute_conn_request(struct io_worker *w, struct host_conn *c,
                                 const struct io_message *m, struct bytes payload)
{
    struct worker_client *client = c->owner_state;
    struct bytes borrowed;

    check(m->credit <= client->unconfirmed_input);
    set_unconfirmed_input(w, client, client->unconfirmed_input - m->credit);
    if (m->kind == IO_PAUSE || m->kind == IO_RESUME) client->is_paused = m->kind == IO_PAUSE;
    update_reading_state(c);
    if (m->kind == IO_SEND_COPY) {
        start_send(c, SEND_COPY, payload);
    } else if (m->kind == IO_SEND_BORROWED) {
        memcpy(&borrowed, payload.at, sizeof borrowed);
        start_send(c, SEND_BORROWED, borrowed);
    }
}

static void execute_proxy_request(struct io_worker *w, const struct io_message *m,
                                  struct bytes payload)
{
    SSL_CTX **context = &w->credentials.contexts[TLS_ACCEPT_CLIENT];
    struct host_conn *c = hmap_find(&w->net.conns, m->conn.v);

    switch ((enum io_request)m->kind) {
    case IO_ADOPT: adopt_connection(w, m->conn, (int)m->value); break;
    case IO_SEND_COPY:
    case IO_SEND_BORROWED:
    case IO_CREDIT:
    case IO_PAUSE:
    case IO_RESUME:
        if (c != NULL && c->state == CONN_OPEN) execute_conn_request(w, c, m, payload);
        break;
    case IO_CLOSE:
        if (c != NULL) close_after_output(w, c);
        break;
    case IO_TLS_CONTEXT:
        SSL_CTX_free(*context);
        memcpy(context, payload.at, payload.len);
        break;
    case IO_END_HANDSHAKE: tls_handshakes_abort_oldest(&w->net, TLS_ACCEPT_CLIENT); break;
    case IO_STOP: w->is_stopped = true; break;
    }
}

/* ---- the thread's loop ---- */

struct io_wait io_worker_prepare_wait(struct io_worker *w)
{
    const bool is_full = io_queue_arm_wakeup_if_full(&w->events, IO_QUEUE_TO_LOOP_BYTES);
    struct io_wait wait = {is_full ? w->control_epoll_fd : w->epoll_fd, 0};

    if (w->net.tls.has_runnable_handshakes) return wait;
    if (!io_queue_arm_wakeup_if_empty(&w->requests) && !MUTATED(w->mutant == IO_MUTANT_LOST_WAKEUP))
        return wait;
    uv_update_time(&w->uv);
    wait.timeout_ms = uv_backend_timeout(&w->uv);
    return wait;
}

/* The sockets are read first, because requests and libuv's callbacks may close them. */
bool io_worker_run_once(struct io_worker *w, struct io_wait wait)
{
    struct epoll_event ready[SOCKET_BATCH_MAX];
    struct host_conn *conns[SOCKET_BATCH_MAX];
    const int n = epoll_wait(wait.fd, ready, (int)w->net.events_max, wait.timeout_ms);
    struct bytes requests = io_queue_take_all(&w->requests), payload;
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
        execute_proxy_request(w, &m, payload);
    finish_send_batch(w);
    uv_update_time(&w->uv);
    if (has_uv_event || uv_backend_timeout(&w->uv) == 0) (void)uv_run(&w->uv, UV_RUN_NOWAIT);
    io_queue_publish(&w->events);
    if (w->net.tls.has_runnable_handshakes) {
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
static int open_worker_descriptors(struct io_worker *w)
{
    const int error = -uv_loop_init(&w->uv);

    if (error != 0) return error;
    w->wake_fd = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK);
    if (w->wake_fd < 0) return errno;
    w->epoll_fd = open_epoll(w);
    if (w->epoll_fd < 0) return errno;
    w->control_epoll_fd = open_epoll(w);
    return w->control_epoll_fd < 0 ? errno : -uv_async_init(&w->uv, &w->keep_alive, NULL);
}

struct io_worker *io_worker_new(const struct config *config, int loop_fd, enum io_mutant mutant)
{
    struct io_worker *w = aligned_alloc(alignof(struct io_worker), sizeof *w);

    exit_unless_allocated(w);
    memset(w, 0, sizeof *w);
    const int error = open_worker_descriptors(w);
    if (error != 0) {
        free(w);
        errno = error;
        return NULL;
    }
    w->mutant = mutant;
    w->shared_input_max = IO_INPUT_SHARED_BYTES / (config->io_threads - 1);
    io_queue_init(&w->requests, loop_fd, w->wake_fd);
    io_queue_init(&w->events, w->wake_fd, loop_fd);
    net_init(&w->net, &worker_events, &w->uv, w->epoll_fd);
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
    close(w->epoll_fd);
    close(w->control_epoll_fd);
    free(w);
}

struct io_queue *io_worker_request_queue(struct io_worker *w)
{
    return &w->requests;
}

struct io_queue *io_worker_event_queue(struct io_worker *w)
{
    return &w->events;
}

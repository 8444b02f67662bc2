/* SPDX-License-Identifier: Apache-2.0 */
/* Connects the core to the clients of the I/O threads. See io_proxy.h and io/protocol.h. */
#include "host/loop/io_proxy.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/mutation.h"
#include "host/loop/loop_state.h"
#include "host/os/allocation.h"
#include "host/os/memory.h"
#include "host/os/priority.h"

/* Once the core has consumed this much input, the proxy reports that (as credit) to the worker
 * without waiting for a reply. The worker stops reading only if more than this is unreported. */
enum { CREDIT_BYTES = IO_INPUT_MIN_BYTES / 2 };

struct io_thread {
    struct io_worker *worker;
    struct io_queue *requests, *events;
    pthread_t thread;
    bool is_started;
    uint32_t n_sockets, n_handshakes;
};

/* A client is freed once the core and the worker have both finished with it. */
struct proxy_client {
    struct conn_id id;
    enum client_port port;
    struct io_thread *thread;
    uint32_t unconfirmed_output;
    uint32_t credit; /* Input bytes consumed but not yet reported to the worker. */
    bool is_opened;  /* The handshake, if any, is finished. */
    bool is_closed;  /* The core has closed the connection, or knows that it is closed. */
    bool has_socket; /* The worker has not sent IO_CLOSED yet. */
    bool uses_tls, is_paused, has_input_ended;
    size_t borrowed_bytes; /* The size of the send that awaits IO_SENT, or 0. */
    struct buf held_input; /* Input that arrived while the connection was paused. */
    struct dlist_link pending_link;
    char address[NET_ADDRESS_TEXT_MAX];
};

struct io_proxy {
    struct loop *loop;
    struct mem mem;
    struct hmap clients; /* Maps a connection id to its struct proxy_client. */
    /* The clients for which the next io_proxy_receive() may have held input or a close to
     * report. The delay gives the core an iteration between the last input and the
     * close, in which the core can reply. */
    struct dlist pending_clients;
    /* A struct send_result for each send that was copied in this iteration. */
    struct buf copied_sends;
    bool has_handshakes;
    enum io_mutant mutant;
    uint32_t n_sockets, n_handshakes, n_threads;
    struct io_thread threads[];
};

/* Adds a request for the client's worker, which also carries the client's credit. */
static void send_worker_request(struct proxy_client *c, enum io_request kind, struct bytes payload)
{
    io_queue_push(c->thread->requests,
                  (struct io_message){.conn = c->id, .kind = kind, .credit = c->credit}, payload);
    c->credit = 0;
}

/* ---- opening and closing ---- */

static void uncount_handshake(struct io_proxy *p, const struct proxy_client *c)
{
    c->thread->n_handshakes--;
    p->n_handshakes--;
}

static void open_client_in_core(struct io_proxy *p, struct proxy_client *c, bool uses_tls,
                                struct bytes user)
{
    struct loop *loop = p->loop;

    uncount_handshake(p, c);
    c->is_opened = true;
    c->uses_tls = uses_tls;
    loop->tls.n_completed += uses_tls;
    tls_count_open_conn(loop, CONN_CLIENT, uses_tls, true);
    if (!loop_begin_event(loop, "client open", c->id.v, 0)) return;
    server_on_client_open(loop->server, c->id, bytes_of_str(c->address), false);
    if (c->port != PORT_MAIN) server_on_client_port(loop->server, c->id, c->port);
    if (uses_tls) server_on_client_tls(loop->server, c->id, user);
}

void io_proxy_add_client(struct io_proxy *p, struct conn_id id, int fd, const char *address,
                         enum client_port port)
{
    struct proxy_client *c = calloc_or_exit(1, sizeof *c);
    struct io_thread *t = p->threads;

    for (uint32_t i = 1; i < p->n_threads; i++)
        if (p->threads[i].n_sockets < t->n_sockets) t = &p->threads[i];
    *c = (struct proxy_client){
        .id = id, .port = port, .thread = t, .has_socket = true, .held_input = buf_new(&p->mem)};
    snprintf(c->address, sizeof c->address, "%s", address);
    check(hmap_put(&p->clients, id.v, c) == NULL);
    t->n_sockets++;
    p->n_sockets++;
    t->n_handshakes++;
    p->n_handshakes++;
    io_queue_push(t->requests,
                  (struct io_message){.conn = id, .kind = IO_ADOPT, .value = (uint32_t)fd},
                  (struct bytes){0});
    /* Without TLS there is no handshake to wait for. Open the client now, so that the core sees
     * clients in the order in which they connected. */
    if (!p->has_handshakes) open_client_in_core(p, c, false, (struct bytes){0});
}

void io_proxy_abort_oldest_handshake(struct io_proxy *p)
{
    const struct io_thread *t = p->threads;

    for (uint32_t i = 1; i < p->n_threads; i++)
        if (p->threads[i].n_handshakes > t->n_handshakes) t = &p->threads[i];
    io_queue_push(t->requests, (struct io_message){.kind = IO_END_HANDSHAKE}, (struct bytes){0});
}

static void free_proxy_client(struct io_proxy *p, struct proxy_client *c)
{
    dlist_remove(&p->pending_clients, &c->pending_link);
    check(hmap_remove(&p->clients, c->id.v) == c);
    buf_free(&c->held_input);
    free(c);
}

/* Drops the client's further input, and lets the worker close the socket. */
static void mark_client_closed(struct io_proxy *p, struct proxy_client *c)
{
    if (c->is_closed) return;
    c->is_closed = true;
    buf_free(&c->held_input);
    if (c->has_socket)
        send_worker_request(c, IO_CLOSE, (struct bytes){0});
    else
        dlist_append(&p->pending_clients, &c->pending_link);
}

void io_proxy_close(struct io_proxy *p, struct conn_id id)
{
    struct proxy_client *c = hmap_find(&p->clients, id.v);

    if (c != NULL) mark_client_closed(p, c);
}

void io_proxy_close_all(struct io_proxy *p)
{
    void *c;

    for (uint64_t at = 0; (c = hmap_next_value(&p->clients, &at)) != NULL;)
        mark_client_closed(p, c);
}

/* ---- output ---- */

static bool can_copy_send(const struct io_proxy *p, const struct proxy_client *c, size_t len)
{
    if (MUTATED(p->mutant == IO_MUTANT_IGNORE_OUTPUT_LIMIT)) return true;
    return c->unconfirmed_output + len <= IO_COPY_BYTES &&
           io_queue_pending_bytes(c->thread->requests) < IO_QUEUE_TO_WORKER_BYTES;
}

bool io_proxy_send(struct io_proxy *p, struct conn_id id, struct bytes bytes)
{
    struct proxy_client *c = hmap_find(&p->clients, id.v);

    if (c == NULL) return false;
    check(c->borrowed_bytes == 0 && bytes.len > 0);
    if (!c->has_socket) {
        /* The output of a broken connection is discarded, and counts as sent. */
    } else if (can_copy_send(p, c, bytes.len)) {
        c->unconfirmed_output += (uint32_t)bytes.len;
        send_worker_request(c, IO_SEND_COPY, bytes);
    } else {
        c->borrowed_bytes = bytes.len;
        send_worker_request(c, IO_SEND_BORROWED,
                            (struct bytes){(const uint8_t *)&bytes, sizeof bytes});
        return false;
    }
    const struct send_result sent = {id, bytes.len};
    memcpy(buf_extend(&p->copied_sends, sizeof sent), &sent, sizeof sent);
    return true;
}

bool io_proxy_report_sent(struct io_proxy *p)
{
    struct loop *loop = p->loop;
    bool has_more_work = false;

    for (size_t at = 0; at < p->copied_sends.len && !loop->is_exiting;
         at += sizeof(struct send_result)) {
        struct send_result sent;

        memcpy(&sent, p->copied_sends.at + at, sizeof sent);
        trace_record_event(&loop->trace, "sent", sent.conn.v, sent.n_sent);
        has_more_work = server_on_sent(loop->server, sent.conn, sent.n_sent) || has_more_work;
    }
    p->copied_sends.len = 0;
    return has_more_work;
}

/* Reports to the core that the worker no longer uses the core's output buffer. The core keeps that
 * buffer until this call, even if the core has closed the connection. */
static void return_borrowed_buffer(struct io_proxy *p, struct proxy_client *c, size_t n_sent)
{
    c->borrowed_bytes = 0;
    if (c->has_input_ended) dlist_append(&p->pending_clients, &c->pending_link);
    if (loop_begin_event(p->loop, "sent", c->id.v, n_sent))
        (void)server_on_sent(p->loop->server, c->id, n_sent);
}

void io_proxy_publish(struct io_proxy *p)
{
    for (uint32_t i = 0; i < p->n_threads; i++)
        io_queue_publish(p->threads[i].requests);
}

/* ---- input ---- */

void io_proxy_set_paused(struct io_proxy *p, struct conn_id id, bool is_paused)
{
    struct proxy_client *c = hmap_find(&p->clients, id.v);

    if (c == NULL || c->is_closed) return;
    c->is_paused = is_paused;
    send_worker_request(c, is_paused ? IO_PAUSE : IO_RESUME, (struct bytes){0});
    if (!is_paused && (c->held_input.len > 0 || c->has_input_ended))
        dlist_append(&p->pending_clients, &c->pending_link);
}

static void deliver_input_to_core(struct io_proxy *p, struct proxy_client *c, struct bytes in)
{
    struct loop *loop = p->loop;

    c->credit += (uint32_t)in.len;
    if (c->credit >= CREDIT_BYTES) send_worker_request(c, IO_CREDIT, (struct bytes){0});
    while (in.len > 0 && loop_begin_event(loop, "data", c->id.v, in.len)) {
        size_t chunk_len;
        uint8_t *at = server_get_client_read_buffer(loop->server, c->id, &chunk_len);

        if (chunk_len > in.len) chunk_len = in.len;
        memcpy(at, in.at, chunk_len);
        server_on_client_data(loop->server, c->id, chunk_len);
        in.at += chunk_len;
        in.len -= chunk_len;
    }
}

static void on_worker_data(struct io_proxy *p, struct proxy_client *c, struct bytes in)
{
    if (c->is_closed) return;
    if (c->is_paused && !MUTATED(p->mutant == IO_MUTANT_DELIVER_WHILE_PAUSED))
        buf_put(&c->held_input, in.at, in.len);
    else
        deliver_input_to_core(p, c, in);
}

/* Returns whether the core must now learn that the connection is closed. The end of the input is
 * reported like input, but a broken socket is reported even during a pause. The report frees the
 * core's buffers, so it waits until no bytes are borrowed. */
static bool must_report_close(const struct io_proxy *p, const struct proxy_client *c)
{
    const bool is_reading = !c->is_paused || MUTATED(p->mutant == IO_MUTANT_CLOSE_OVERTAKES_INPUT);

    return !c->is_closed && c->borrowed_bytes == 0 &&
           (!c->has_socket || (c->has_input_ended && is_reading));
}

static void process_pending_client(struct io_proxy *p, struct proxy_client *c)
{
    if (c->held_input.len > 0 && !c->is_paused) {
        deliver_input_to_core(p, c, buf_bytes(&c->held_input));
        buf_free(&c->held_input);
        if (c->has_input_ended || !c->has_socket)
            dlist_append(&p->pending_clients, &c->pending_link);
        return;
    }
    if (must_report_close(p, c)) {
        if (loop_begin_event(p->loop, "client closed", c->id.v, 0))
            server_on_client_closed(p->loop->server, c->id);
        mark_client_closed(p, c);
    }
    if (c->is_closed && !c->has_socket) free_proxy_client(p, c);
}

/* Handles the clients that were pending before this call. */
static void process_pending_clients(struct io_proxy *p)
{
    const struct dlist_link *last = p->pending_clients.last;

    for (bool is_last = last == NULL; !is_last;) {
        struct dlist_link *link = p->pending_clients.first;

        is_last = link == last;
        dlist_remove(&p->pending_clients, link);
        process_pending_client(p, CONTAINER_OF(link, struct proxy_client, pending_link));
    }
}

/* ---- the workers' messages ---- */

static void on_worker_closed(struct io_proxy *p, struct proxy_client *c)
{
    c->has_socket = false;
    c->thread->n_sockets--;
    p->n_sockets--;
    if (c->is_opened)
        tls_count_open_conn(p->loop, CONN_CLIENT, c->uses_tls, false);
    else
        uncount_handshake(p, c);
    if (c->borrowed_bytes > 0) return_borrowed_buffer(p, c, c->borrowed_bytes);
    if (c->is_opened && !c->is_closed)
        dlist_append(&p->pending_clients, &c->pending_link);
    else
        free_proxy_client(p, c);
}

static void on_worker_tls_failed(struct io_proxy *p, const struct proxy_client *c,
                                 struct bytes payload)
{
    struct tls_error error;

    memcpy(&error, payload.at, sizeof error);
    tls_report_failure(p->loop, c->id, CONN_CLIENT, c->address, &error);
}

static void handle_worker_message(struct io_proxy *p, const struct io_message *m,
                                  struct bytes payload)
{
    struct proxy_client *c = hmap_find(&p->clients, m->conn.v);
    struct loop *loop = p->loop;

    check(c != NULL && m->credit <= c->unconfirmed_output);
    c->unconfirmed_output -= m->credit;
    switch ((enum io_event)m->kind) {
    case IO_OPENED:
        if (!c->is_opened) open_client_in_core(p, c, m->value != 0, payload);
        break;
    case IO_DATA: on_worker_data(p, c, payload); break;
    case IO_SENT: return_borrowed_buffer(p, c, m->value); break;
    case IO_WRITABLE:
        if (!c->is_closed && loop_begin_event(loop, "writable", c->id.v, 0))
            server_on_writable(loop->server, c->id);
        break;
    case IO_READ_PROGRESS:
        if (!c->is_closed && loop_begin_event(loop, "client reads", c->id.v, 0))
            server_on_client_read_progress(loop->server, c->id);
        break;
    case IO_TLS_FAILED: on_worker_tls_failed(p, c, payload); break;
    case IO_INPUT_ENDED:
        c->has_input_ended = true;
        dlist_append(&p->pending_clients, &c->pending_link);
        break;
    case IO_CLOSED: on_worker_closed(p, c); break;
    }
}

/* Handles the first messages of `batch`, after prefetching the keys of their commands. */
static void handle_message_batch(struct io_proxy *p, struct bytes *batch)
{
    struct io_message messages[SOCKET_BATCH_MAX];
    struct bytes payloads[SOCKET_BATCH_MAX], inputs[SOCKET_BATCH_MAX];
    uint32_t n = 0, n_inputs = 0;

    for (; n < SOCKET_BATCH_MAX && io_message_next(batch, &messages[n], &payloads[n]); n++)
        if (messages[n].kind == IO_DATA) inputs[n_inputs++] = payloads[n];
    if (n_inputs > 1 && !p->loop->is_exiting)
        server_prefetch_client_keys(p->loop->server, inputs, n_inputs);
    for (uint32_t i = 0; i < n; i++)
        handle_worker_message(p, &messages[i], payloads[i]);
}

void io_proxy_receive(struct io_proxy *p)
{
    /* The held input of resumed clients must precede their new input. */
    process_pending_clients(p);
    for (uint32_t i = 0; i < p->n_threads; i++)
        for (struct bytes batch = io_queue_take_all(p->threads[i].events); batch.len > 0;)
            handle_message_batch(p, &batch);
}

bool io_proxy_may_sleep(struct io_proxy *p)
{
    if (p->pending_clients.first != NULL) return false;
    for (uint32_t i = 0; i < p->n_threads; i++)
        if (!io_queue_arm_wakeup_if_empty(p->threads[i].events)) return false;
    return true;
}

/* ---- the threads ---- */

void io_proxy_set_credentials(struct io_proxy *p, struct tls_credentials *credentials)
{
    SSL_CTX *context = credentials->contexts[TLS_ACCEPT_CLIENT];

    for (uint32_t i = 0; i < p->n_threads && p->has_handshakes; i++) {
        check(SSL_CTX_up_ref(context) == 1);
        io_queue_push(p->threads[i].requests, (struct io_message){.kind = IO_TLS_CONTEXT},
                      (struct bytes){(const uint8_t *)&context, sizeof(SSL_CTX *)});
    }
}

struct io_proxy *io_proxy_new(struct loop *loop, const struct config *config,
                              struct tls_credentials *credentials, int loop_fd,
                              enum io_mutant mutant)
{
    const size_t n_threads = config->io_threads - 1;
    struct io_proxy *p = calloc_or_exit(1, sizeof *p + n_threads * sizeof *p->threads);

    p->loop = loop;
    p->mem = memory_malloc_allocator();
    p->clients = hmap_new(&p->mem);
    p->copied_sends = buf_new(&p->mem);
    p->has_handshakes = config->tls_clients != TLS_OFF;
    p->mutant = mutant;
    while (p->n_threads < n_threads) {
        struct io_worker *w = io_worker_new(config, loop_fd, mutant);

        if (w == NULL) {
            const int error = errno;
            io_proxy_free(p);
            errno = error;
            return NULL;
        }
        p->threads[p->n_threads++] = (struct io_thread){.worker = w,
                                                        .requests = io_worker_request_queue(w),
                                                        .events = io_worker_event_queue(w)};
    }
    if (credentials != NULL) io_proxy_set_credentials(p, credentials);
    return p;
}

static void *io_thread_main(void *worker)
{
    /* Keep this thread from preempting others. When CPUs are scarce, preempting the event loop or a
     * local client for each request would make all batches small, and cost a third more CPU
     * time. */
    thread_avoid_preempting();
    while (io_worker_run_once(worker, io_worker_prepare_wait(worker)))
        continue;
    return NULL;
}

bool io_proxy_start(struct io_proxy *p)
{
    for (uint32_t i = 0; i < p->n_threads; i++) {
        struct io_thread *t = &p->threads[i];
        char name[32];
        const int error = pthread_create(&t->thread, NULL, io_thread_main, t->worker);

        if (error != 0) {
            errno = error;
            return false;
        }
        t->is_started = true;
        snprintf(name, sizeof name, "sennit-io-%u", i + 1);
        (void)pthread_setname_np(t->thread, name);
    }
    return true;
}

void io_proxy_free(struct io_proxy *p)
{
    void *c;

    for (uint32_t i = 0; i < p->n_threads; i++) {
        const struct io_thread *t = &p->threads[i];

        io_queue_push(t->requests, (struct io_message){.kind = IO_STOP}, (struct bytes){0});
        io_queue_publish(t->requests);
        if (t->is_started) {
            check(pthread_join(t->thread, NULL) == 0);
            /* Run the queued requests here, because they may own descriptors and TLS contexts. */
        } else {
            const struct io_wait no_wait = {io_worker_prepare_wait(t->worker).fd, 0};
            check(!io_worker_run_once(t->worker, no_wait));
        }
        io_worker_free(t->worker);
    }
    for (uint64_t at = 0; (c = hmap_next_value(&p->clients, &at)) != NULL; at = 0)
        free_proxy_client(p, c);
    hmap_free(&p->clients);
    buf_free(&p->copied_sends);
    free(p);
}

/* ---- inspection ---- */

uint32_t io_proxy_socket_count(const struct io_proxy *p)
{
    return p->n_sockets;
}

uint32_t io_proxy_handshake_count(const struct io_proxy *p)
{
    return p->n_handshakes;
}

bool io_proxy_get_thread_usage(const struct io_proxy *p, size_t index, struct io_thread_usage *out)
{
    if (index >= p->n_threads) return false;
    out->n_clients = p->threads[index].n_sockets;
    return pthread_getcpuclockid(p->threads[index].thread, &out->cpu_clock) == 0;
}

struct io_worker *io_proxy_get_worker(const struct io_proxy *p, size_t index)
{
    check(index < p->n_threads);
    return p->threads[index].worker;
}

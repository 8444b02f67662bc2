/* SPDX-License-Identifier: Apache-2.0 */
/* The event loop of a benchmark thread. worker.h describes scheduling and how latency is
 * measured. */
#include "cli/bench/worker.h"

#include <errno.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/epoll.h>
#include <sys/prctl.h>
#include <time.h>
#include <unistd.h>

#include "base/minmax.h"
#include "host/os/allocation.h"
#include "host/os/clock.h"

enum {
    INPUT_BUFFER_BYTES = 65536,
    EVENTS_MAX = 256,
    /* Maximum concurrent connection attempts, because a server's listen backlog is
     * short. */
    OPENING_MAX = 64,
    POLL_TIMEOUT_MS = 100,
    RETRY_MS = 100, /* Delay after a failed connection attempt. */
    /* A worker ends its benchmark phase after waiting this long for a reply or for any
     * open connection. */
    NO_REPLY_TIMEOUT_MS = 15000,
    /* The shorter time that a worker waits for outstanding replies after Ctrl-C, instead
     * of NO_REPLY_TIMEOUT_MS. */
    STOP_TIMEOUT_MS = 1000,
};
static const uint64_t second_ns = 1000000000, ms_ns = 1000000;

/* One connection to a server. Its states are:
 *
 *   closed ─► opening ─► idle ◄─► busy
 *
 * A failure in any state closes the connection. While opening, the connection waits for
 * the TLS handshake, and then for the reply to the greeting (AUTH or PING). */
struct bench_conn {
    struct transport transport;
    bool is_in_handshake;
    uint32_t server_index;
    /* True once the server has replied successfully to the connection's first command
     * (AUTH or PING). */
    bool is_open;
    /* The connection is in the worker's queue of idle connections, though it may have
     * become busy or closed since. */
    bool is_queued;
    /* Numbers of requests sent and of replies received in the connection's current batch
     * of pipelined requests. */
    uint32_t n_sent, n_replies;
    /* When requests are sent without waiting for replies (open loop), the sequence number
     * of this connection's oldest request without a reply. */
    uint64_t oldest_request;
    /* The time from which latency is measured for the current batch of pipelined
     * requests: when its first request was sent or, with --rate, was scheduled. */
    uint64_t batch_start_ns;
    struct reply_scanner scanner;
    /* Bytes of the current requests that the socket has not accepted yet. */
    uint8_t *unsent;
    size_t unsent_len, unsent_offset;
};

struct bench_worker {
    struct connection_range share;
    const struct bench_server *servers;
    int epoll;
    struct bench_conn *conns;
    uint32_t n_open, n_opening, n_busy; /* Connection counts. n_open includes n_busy. */
    struct bench_conn **idle_queue; /* Ring buffer of idle connections, the longest idle first. */
    uint32_t idle_queue_head, n_queued;
    /* Time of the last send or receive on any of the worker's connections. */
    uint64_t last_io_ns;
    /* Why the last connection attempt failed. Cleared once the failure is handled. */
    char connect_error[WORKER_ERROR_MAX];
    uint64_t retry_at_ns;
    uint8_t *in, *out;

    pthread_t thread;
    struct bench_phase *phase; /* The current phase, or NULL between phases. */
    struct request_generator requests;
    /* Numbers of requests that this worker has sent in the current phase, and must send
     * in total. */
    uint64_t sent, to_send;
    uint64_t phase_end_ns, first_due_ns;
    /* With --rate, the interval between two scheduled requests of this worker. Otherwise
     * 0. */
    double request_interval_ns;
    struct bench_result result;
};

/* ---- connections ---- */

static void count_error(struct bench_worker *w, struct bytes text, uint64_t n)
{
    error_counts_add(&w->result.error_counts, text, n);
    atomic_fetch_add_explicit(&w->result.errors, n, memory_order_relaxed);
}

static void close_connection(struct bench_worker *w, struct bench_conn *c, const char *why)
{
    const uint32_t n_pending = c->is_open ? c->n_sent - c->n_replies : 0;
    char text[WORKER_ERROR_MAX];

    snprintf(text, sizeof text, "LOST the connection to %.250s: %.100s",
             w->servers[c->server_index].name, why);
    if (n_pending > 0) count_error(w, bytes_of_str(text), n_pending);
    if (c->is_open) {
        w->result.connections_lost++;
        w->n_open--;
        w->n_busy -= n_pending > 0;
    } else {
        w->n_opening--;
        snprintf(w->connect_error, sizeof w->connect_error, "%.250s: %.140s",
                 w->servers[c->server_index].name, why);
    }
    transport_close(&c->transport);
    free(c->unsent);
    c->unsent = NULL;
    c->is_in_handshake = false;
    c->is_open = false;
    c->n_sent = c->n_replies = 0;
}

/* Closes the connection after a call that has set errno. */
static void close_on_transport_error(struct bench_worker *w, struct bench_conn *c)
{
    char why[TRANSPORT_ERROR_MAX];

    close_connection(w, c, transport_error_text(&c->transport, errno, why));
}

static void set_epoll_events(struct bench_worker *w, struct bench_conn *c, int op, uint32_t events)
{
    struct epoll_event event = {.events = events, .data.ptr = c};
    const int error = epoll_ctl(w->epoll, op, c->transport.fd, &event);

    check(error == 0);
}

static void send_or_buffer(struct bench_worker *w, struct bench_conn *c, struct bytes bytes)
{
    ssize_t n = transport_send(&c->transport, bytes);

    if (n == (ssize_t)bytes.len) return;
    if (n < 0 && errno != EAGAIN) {
        close_on_transport_error(w, c);
        return;
    }
    if (n < 0) n = 0;
    c->unsent_len = bytes.len - (size_t)n;
    c->unsent_offset = 0;
    c->unsent = malloc_or_exit(c->unsent_len);
    memcpy(c->unsent, bytes.at + n, c->unsent_len);
    set_epoll_events(w, c, EPOLL_CTL_MOD, EPOLLIN | EPOLLOUT);
}

static void on_writable(struct bench_worker *w, struct bench_conn *c)
{
    const ssize_t n = transport_send(
        &c->transport,
        (struct bytes){c->unsent + c->unsent_offset, c->unsent_len - c->unsent_offset});

    if (n < 0 && errno == EAGAIN) return;
    if (n < 0) {
        close_on_transport_error(w, c);
        return;
    }
    c->unsent_offset += (size_t)n;
    if (c->unsent_offset < c->unsent_len) return;
    free(c->unsent);
    c->unsent = NULL;
    set_epoll_events(w, c, EPOLL_CTL_MOD, EPOLLIN);
}

static void continue_handshake(struct bench_worker *w, struct bench_conn *c)
{
    const enum handshake_result result = transport_handshake(&c->transport);

    if (result == HANDSHAKE_FAILED) {
        close_on_transport_error(w, c);
        return;
    }
    set_epoll_events(w, c, EPOLL_CTL_MOD, result == HANDSHAKE_WANTS_WRITE ? EPOLLOUT : EPOLLIN);
    c->is_in_handshake = result != HANDSHAKE_DONE;
    if (result == HANDSHAKE_DONE)
        send_or_buffer(w, c, buf_bytes(&w->servers[c->server_index].greeting));
}

static void start_connecting(struct bench_worker *w, struct bench_conn *c)
{
    const struct bench_server *to = &w->servers[c->server_index];
    const int one = 1;

    c->transport.fd = socket(to->address.ss_family, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    if (c->transport.fd < 0) {
        snprintf(w->connect_error, sizeof w->connect_error, "%s", strerror(errno));
        return;
    }
    setsockopt(c->transport.fd, IPPROTO_TCP, TCP_NODELAY, &one, sizeof one);
    w->n_opening++;
    c->scanner = (struct reply_scanner){.bulk_bytes_left = 0};
    c->n_sent = 1;
    if (connect(c->transport.fd, (const struct sockaddr *)&to->address, to->address_len) != 0 &&
        errno != EINPROGRESS) {
        close_on_transport_error(w, c);
        return;
    }
    set_epoll_events(w, c, EPOLL_CTL_ADD, EPOLLIN);
    if (to->tls == NULL) {
        send_or_buffer(w, c, buf_bytes(&to->greeting));
        return;
    }
    transport_use_tls(&c->transport, to->tls, to->tls_name);
    continue_handshake(w, c);
}

static void open_closed_connections(struct bench_worker *w)
{
    for (uint32_t i = 0; i < w->share.n && w->n_opening < OPENING_MAX; i++)
        if (w->conns[i].transport.fd < 0) start_connecting(w, &w->conns[i]);
}

/* ---- sending requests ---- */

static uint64_t scheduled_time_ns(const struct bench_worker *w, uint64_t request)
{
    return w->first_due_ns + (uint64_t)((double)request * w->request_interval_ns);
}

static bool is_phase_over(const struct bench_worker *w, uint64_t now)
{
    return w->phase == NULL || w->sent == w->to_send || now >= w->phase_end_ns ||
           atomic_load_explicit(&w->phase->stop, memory_order_relaxed);
}

/* Returns how many pipelined requests a connection may send now. Returns 0 if the
 * benchmark phase is over or, with --rate, if the next request's scheduled time has not
 * come yet. */
static uint32_t sendable_request_count(const struct bench_worker *w, uint64_t now)
{
    if (is_phase_over(w, now)) return 0;
    uint64_t n = w->to_send - w->sent;
    if (w->request_interval_ns > 0) {
        if (now < scheduled_time_ns(w, w->sent)) return 0;
        const uint64_t due = (uint64_t)((double)(now - w->first_due_ns) / w->request_interval_ns) +
                             1;
        /* The scheduled time of the next request has come, so send at least that request.
         * `due`, the number of requests scheduled until now, may not include that
         * request, because scheduled_time_ns() and the division above round differently. */
        if (due <= w->sent) return 1;
        if (due - w->sent < n) n = due - w->sent;
    }
    return n < w->phase->pipeline ? (uint32_t)n : w->phase->pipeline;
}

static void send_batch(struct bench_worker *w, struct bench_conn *c, uint32_t n, uint64_t now)
{
    uint8_t *end = w->out;

    for (uint32_t i = 0; i < n; i++)
        end = request_generator_encode_next(&w->requests, end);
    c->batch_start_ns = now;
    if (w->request_interval_ns > 0) {
        c->batch_start_ns = scheduled_time_ns(w, w->sent);
        w->result.behind_schedule_ns = now - c->batch_start_ns;
    }
    c->n_sent = n;
    c->n_replies = 0;
    c->scanner.replies_per_request = w->requests.replies_per_request;
    w->sent += n;
    w->n_busy++;
    w->last_io_ns = now;
    send_or_buffer(w, c, (struct bytes){w->out, (size_t)(end - w->out)});
}

/* Sends the next batch on an idle connection, or queues the connection if no request is
 * due. */
static void send_batch_or_queue_idle(struct bench_worker *w, struct bench_conn *c, uint64_t now)
{
    const uint32_t n = sendable_request_count(w, now);

    if (n > 0) {
        send_batch(w, c, n, now);
    } else if (!c->is_queued) {
        c->is_queued = true;
        w->idle_queue[(w->idle_queue_head + w->n_queued++) % w->share.n] = c;
    }
}

static void send_on_idle_conns(struct bench_worker *w, uint64_t now)
{
    while (w->n_queued > 0) {
        const uint32_t n = sendable_request_count(w, now);
        if (n == 0) return;
        struct bench_conn *c = w->idle_queue[w->idle_queue_head];
        w->idle_queue_head = (w->idle_queue_head + 1) % w->share.n;
        w->n_queued--;
        c->is_queued = false;
        if (c->is_open && c->n_replies == c->n_sent) send_batch(w, c, n, now);
    }
}

static bool is_open_loop(const struct bench_worker *w)
{
    return w->phase != NULL && w->phase->open_loop;
}

/* Returns the connection that sends the next request in an open loop, where requests are
 * sent without waiting for replies. Returns NULL if that connection's socket is full. */
static struct bench_conn *next_open_loop_conn(const struct bench_worker *w)
{
    struct bench_conn *c = &w->conns[w->sent % w->share.n];

    return c->is_open && c->unsent != NULL ? NULL : c;
}

/* Sends the requests that are due in an open loop, where requests are sent without waiting for
 * replies. Sends at most EVENTS_MAX requests per call, so that replies are not read late. */
static void send_due_requests(struct bench_worker *w, uint64_t now)
{
    for (uint32_t n = 0; n < EVENTS_MAX && sendable_request_count(w, now) > 0; n++) {
        struct bench_conn *c = next_open_loop_conn(w);
        if (c == NULL) return;
        const uint64_t number = w->sent++;
        w->result.behind_schedule_ns = now - scheduled_time_ns(w, number);
        if (!c->is_open) {
            count_error(w, BYTES_OF("LOST the connection was closed when a request was due"), 1);
            continue;
        }
        if (c->n_replies == c->n_sent) {
            c->oldest_request = number;
            c->scanner.replies_per_request = w->requests.replies_per_request;
            w->n_busy++;
            w->last_io_ns = now;
        }
        c->n_sent++;
        const uint8_t *end = request_generator_encode_next(&w->requests, w->out);
        send_or_buffer(w, c, (struct bytes){w->out, (size_t)(end - w->out)});
    }
}

/* ---- receiving replies ---- */

static void record_reply(struct bench_worker *w, struct bench_conn *c, enum reply_scan_result reply,
                         uint64_t now)
{
    const uint64_t begun = is_open_loop(w) ? scheduled_time_ns(w, c->oldest_request)
                                           : c->batch_start_ns + (uint64_t)((double)c->n_replies *
                                                                            w->request_interval_ns);

    c->oldest_request += w->share.n;
    c->n_replies++;
    w->n_busy -= c->n_replies == c->n_sent;
    if (reply == REPLY_SCAN_ERROR) {
        count_error(w, c->scanner.error, 1);
        return;
    }
    w->result.misses += reply == REPLY_SCAN_NIL;
    histogram_add(&w->result.latency, now > begun ? now - begun : 0);
}

/* Handles the reply to AUTH or PING. After an error reply, closes the connection and
 * returns false. */
static bool handle_greeting_reply(struct bench_worker *w, struct bench_conn *c,
                                  enum reply_scan_result reply)
{
    if (reply == REPLY_SCAN_ERROR) {
        char text[REPLY_LINE_MAX];
        snprintf(text, sizeof text, "%.*s", BYTES_ARGS(c->scanner.error));
        close_connection(w, c, text);
        return false;
    }
    c->n_replies = c->n_sent;
    c->is_open = true;
    w->n_opening--;
    w->n_open++;
    return true;
}

/* Receives once and handles the replies. Returns whether the connection received bytes and
 * is still open. */
static bool receive_replies(struct bench_worker *w, struct bench_conn *c)
{
    const ssize_t n = transport_receive(&c->transport, w->in, INPUT_BUFFER_BYTES);

    if (n < 0 && errno != EAGAIN) close_on_transport_error(w, c);
    if (n == 0) close_connection(w, c, "the server closed it");
    if (n <= 0) return false;
    const uint64_t now = clock_monotonic_ns();
    struct cursor in = {w->in, w->in + n};
    enum reply_scan_result reply;
    w->last_io_ns = now;
    while ((reply = reply_scanner_next(&c->scanner, &in)) != REPLY_SCAN_INCOMPLETE) {
        if (reply == REPLY_SCAN_INVALID || c->n_replies == c->n_sent) {
            close_connection(w, c, "invalid or unexpected RESP2 reply");
            return false;
        }
        if (c->is_open)
            record_reply(w, c, reply, now);
        else if (!handle_greeting_reply(w, c, reply))
            return false;
    }
    if (c->is_open && c->n_replies == c->n_sent && !is_open_loop(w))
        send_batch_or_queue_idle(w, c, now);
    return c->transport.fd >= 0;
}

static void on_readable(struct bench_worker *w, struct bench_conn *c)
{
    while (receive_replies(w, c) && transport_has_buffered_input(&c->transport))
        continue;
}

/* ---- the loop ---- */

/* Sleeps until the next request is due or a socket is ready. Uses ppoll(), because the
 * millisecond timeout of epoll_wait() is too coarse for a fixed rate. */
static void sleep_until_due_or_ready(const struct bench_worker *w, uint64_t now)
{
    uint64_t until = now + POLL_TIMEOUT_MS * ms_ns;

    if (w->phase_end_ns > now && w->phase_end_ns < until) until = w->phase_end_ns;
    const bool may_send = is_open_loop(w) ? next_open_loop_conn(w) != NULL : w->n_queued > 0;
    if (may_send && !is_phase_over(w, now) && scheduled_time_ns(w, w->sent) < until)
        until = scheduled_time_ns(w, w->sent);
    if (until <= now) return;
    const struct timespec time = {.tv_nsec = (long)(until - now)};
    struct pollfd poll_fd = {.fd = w->epoll, .events = POLLIN};
    ppoll(&poll_fd, 1, &time, NULL);
}

static void poll_once(struct bench_worker *w, uint64_t now)
{
    struct epoll_event events[EVENTS_MAX];
    const bool has_rate = w->request_interval_ns > 0;
    const int n = epoll_wait(w->epoll, events, EVENTS_MAX, has_rate ? 0 : POLL_TIMEOUT_MS);

    for (int i = 0; i < n; i++) {
        struct bench_conn *c = events[i].data.ptr;
        if (c->is_in_handshake) {
            continue_handshake(w, c);
            continue;
        }
        if ((events[i].events & EPOLLOUT) != 0 && c->unsent != NULL) on_writable(w, c);
        if ((events[i].events & ~(uint32_t)EPOLLOUT) != 0 && c->transport.fd >= 0)
            on_readable(w, c);
    }
    if (n == 0 && has_rate) sleep_until_due_or_ready(w, now);
}

bool bench_worker_connect(struct bench_worker *w, char error[WORKER_ERROR_MAX])
{
    uint64_t now = clock_monotonic_ns();

    w->connect_error[0] = 0;
    w->last_io_ns = now;
    while (w->n_open < w->share.n && w->connect_error[0] == 0) {
        open_closed_connections(w);
        poll_once(w, now);
        now = clock_monotonic_ns();
        if (now - w->last_io_ns > NO_REPLY_TIMEOUT_MS * ms_ns)
            snprintf(w->connect_error, sizeof w->connect_error, "no reply within %d s",
                     NO_REPLY_TIMEOUT_MS / 1000);
    }
    memcpy(error, w->connect_error, sizeof w->connect_error);
    return w->n_open == w->share.n;
}

/* Returns n * clients / (total clients) without overflow, which is the share of n that
 * belongs to the first `clients` connections. */
static uint64_t share_for_clients(const struct bench_worker *w, uint64_t n, uint32_t clients)
{
    return n / w->share.total * clients + n % w->share.total * clients / w->share.total;
}

void bench_worker_assign_phase(struct bench_worker *w, struct bench_phase *phase)
{
    const struct connection_range *s = &w->share;
    const uint64_t first_key = share_for_clients(w, phase->traffic.keys, s->first);

    w->phase = phase;
    w->sent = 0;
    w->to_send = phase->requests == 0 ? UINT64_MAX
                                      : share_for_clients(w, phase->requests, s->first + s->n) -
                                            share_for_clients(w, phase->requests, s->first);
    w->result = (struct bench_result){.misses = 0};
    request_generator_init(&w->requests, &phase->traffic, clock_monotonic_ns(), first_key);
    w->out = malloc_or_exit(phase->pipeline * traffic_request_bytes_max(&phase->traffic));
}

/* Computes this worker's schedule and sleeps until the common start time. With a rate,
 * the workers' schedules are staggered so that their requests interleave. */
static void schedule_and_await_start(struct bench_worker *w)
{
    const struct bench_phase *phase = w->phase;
    const struct connection_range *s = &w->share;
    const struct timespec begin = {.tv_sec = (time_t)(phase->start_at_ns / second_ns),
                                   .tv_nsec = (long)(phase->start_at_ns % second_ns)};

    w->phase_end_ns = phase->duration_ns == 0 ? UINT64_MAX
                                              : phase->start_at_ns + phase->duration_ns;
    w->last_io_ns = phase->start_at_ns;
    w->first_due_ns = phase->start_at_ns;
    w->request_interval_ns = 0;
    if (phase->rate > 0) {
        const double all_step_ns = (double)second_ns / (double)phase->rate;
        w->request_interval_ns = all_step_ns * s->total / s->n;
        w->first_due_ns += (uint64_t)(all_step_ns * s->first / s->n);
    }
    /* Minimize the kernel's timer slack. The default would extend each sleep by 50 us,
     * and so delay scheduled requests. */
    prctl(PR_SET_TIMERSLACK, 1);
    clock_nanosleep(CLOCK_BOOTTIME, TIMER_ABSTIME, &begin, NULL);
}

static void finish_phase(struct bench_worker *w, uint64_t now)
{
    const uint64_t sending_end_ns = now < w->phase_end_ns ? now : w->phase_end_ns;

    if (w->request_interval_ns > 0 && w->sent < w->to_send &&
        scheduled_time_ns(w, w->sent) < sending_end_ns)
        w->result.behind_schedule_ns = sending_end_ns - scheduled_time_ns(w, w->sent);
    for (uint32_t i = 0; i < w->share.n; i++)
        if (w->conns[i].n_sent > w->conns[i].n_replies)
            close_connection(w, &w->conns[i], "timed out waiting for a reply");
    /* Choose the end time of the phase for computing throughput. Time spent waiting for
     * final replies that never arrived is not counted. */
    const uint64_t end = w->phase_end_ns <= now && w->phase_end_ns > w->last_io_ns ? w->phase_end_ns
                                                                                   : w->last_io_ns;
    w->result.took_ns = end - w->phase->start_at_ns;
    request_generator_free(&w->requests);
    free(w->out);
    w->request_interval_ns = 0;
    w->phase = NULL;
    /* Refill the queue of idle connections for the next benchmark phase. The queue is not
     * maintained while requests are sent without waiting for replies (open loop). */
    for (uint32_t i = 0; i < w->share.n; i++)
        if (w->conns[i].is_open) send_batch_or_queue_idle(w, &w->conns[i], now);
}

/* Returns whether the worker has waited too long for a reply or for any open
 * connection. */
static bool has_reply_timed_out(const struct bench_worker *w, uint64_t now)
{
    const uint64_t limit_ms = atomic_load(&w->phase->stop) ? STOP_TIMEOUT_MS : NO_REPLY_TIMEOUT_MS;

    return (w->n_busy > 0 || w->n_open == 0) && now > w->last_io_ns &&
           now - w->last_io_ns > limit_ms * ms_ns;
}

/* Reopens closed connections immediately, or RETRY_MS after a failed attempt. */
static void reopen_connections(struct bench_worker *w, uint64_t now)
{
    if (w->n_open + w->n_opening == w->share.n) return;
    if (w->connect_error[0] != 0) w->retry_at_ns = now + RETRY_MS * ms_ns;
    w->connect_error[0] = 0;
    if (now >= w->retry_at_ns) open_closed_connections(w);
}

static void *worker_thread_main(void *worker)
{
    struct bench_worker *w = worker;

    schedule_and_await_start(w);
    uint64_t now = clock_monotonic_ns();
    while (!is_phase_over(w, now) || w->n_busy > 0) {
        if (has_reply_timed_out(w, now)) {
            w->result.gave_up = true;
            break;
        }
        reopen_connections(w, now);
        if (is_open_loop(w))
            send_due_requests(w, now);
        else
            send_on_idle_conns(w, now);
        poll_once(w, now);
        now = clock_monotonic_ns();
    }
    w->result.cpu_ns = clock_read_ns(CLOCK_THREAD_CPUTIME_ID);
    atomic_uint *n_workers_done = &w->phase->n_workers_done;
    finish_phase(w, now);
    atomic_fetch_add(n_workers_done, 1);
    return NULL;
}

void bench_worker_start(struct bench_worker *w)
{
    const int error = pthread_create(&w->thread, NULL, worker_thread_main, w);

    check(error == 0);
}

void bench_worker_join(struct bench_worker *w)
{
    pthread_join(w->thread, NULL);
}

/* ---- setup and cleanup ---- */

struct bench_worker *bench_worker_new(struct connection_range share,
                                      const struct bench_server *servers, uint32_t n_servers)
{
    struct bench_worker *w = calloc_or_exit(1, sizeof *w);

    w->share = share;
    w->servers = servers;
    w->epoll = epoll_create1(EPOLL_CLOEXEC);
    w->conns = calloc(share.n, sizeof *w->conns);
    w->idle_queue = calloc(share.n, sizeof(struct bench_conn *));
    w->in = malloc(INPUT_BUFFER_BYTES);
    check(w->epoll >= 0 && w->conns != NULL && w->idle_queue != NULL && w->in != NULL);
    for (uint32_t i = 0; i < share.n; i++) {
        w->conns[i].transport.fd = -1;
        w->conns[i].server_index = (share.first + i) % n_servers;
    }
    return w;
}

const struct bench_result *bench_worker_result(const struct bench_worker *w)
{
    return &w->result;
}

void bench_worker_free(struct bench_worker *w)
{
    for (uint32_t i = 0; i < w->share.n; i++) {
        transport_close(&w->conns[i].transport);
        free(w->conns[i].unsent);
    }
    close(w->epoll);
    free(w->conns);
    free(w->idle_queue);
    free(w->in);
    free(w);
}

void bench_result_merge(struct bench_result *into, const struct bench_result *from)
{
    histogram_merge(&into->latency, &from->latency);
    error_counts_merge(&into->error_counts, &from->error_counts);
    atomic_fetch_add(&into->errors, atomic_load(&from->errors));
    into->misses += from->misses;
    into->connections_lost += from->connections_lost;
    into->cpu_ns += from->cpu_ns;
    into->took_ns = max_u64(into->took_ns, from->took_ns);
    into->behind_schedule_ns = max_u64(into->behind_schedule_ns, from->behind_schedule_ns);
    into->gave_up |= from->gave_up;
}

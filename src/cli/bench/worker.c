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

#include "host/os/clock.h"

enum {
    IN_BYTES = 65536,
    EVENTS = 256,
    /* Maximum concurrent connection attempts, because a server's listen backlog is
     * short. */
    OPENING_MAX = 64,
    NAP_MS = 100,
    RETRY_MS = 100, /* Delay after a failed connection attempt. */
    /* A worker ends its benchmark phase after waiting this long for a reply or for any
     * open connection. */
    SILENCE_MS = 15000,
    /* The shorter time that a worker waits for outstanding replies after Ctrl-C, instead
     * of SILENCE_MS. */
    SILENCE_STOPPED_MS = 1000,
};
static const uint64_t second_ns = 1000000000, ms_ns = 1000000;

/* One connection to a server. Its states are:
 *
 *   closed ─► opening ─► idle ◄─► busy
 *
 * A failure in any state closes the connection. While opening, the connection waits for
 * the TLS handshake, and then for the reply to the greeting (AUTH or PING). */
struct conn {
    struct transport transport;
    bool is_in_handshake;
    uint32_t place;
    /* True once the server has replied successfully to the connection's first command
     * (AUTH or PING). */
    bool is_open;
    /* The connection is in the worker's queue of idle connections, though it may have
     * become busy or closed since. */
    bool is_queued;
    /* Numbers of requests sent and of replies received in the connection's current batch
     * of pipelined requests. */
    uint32_t asked, answered;
    /* When requests are sent without waiting for replies (open loop), the sequence number
     * of this connection's oldest request without a reply. */
    uint64_t oldest;
    /* The time from which latency is measured for the current batch of pipelined
     * requests: when its first request was sent or, with --rate, was scheduled. */
    uint64_t begun_ns;
    struct replies replies;
    /* Bytes of the current requests that the socket has not accepted yet. */
    uint8_t *rest;
    size_t rest_len, rest_sent;
};

struct worker {
    struct share share;
    const struct place *places;
    int epoll;
    struct conn *conns;
    uint32_t n_open, n_opening, n_busy; /* Connection counts. n_open includes n_busy. */
    struct conn **queue; /* Ring buffer of idle connections, the longest idle first. */
    uint32_t queue_first, n_queued;
    /* Time of the last send or receive on any of the worker's connections. */
    uint64_t moved_ns;
    /* Why the last connection attempt failed. Cleared once the failure is handled. */
    char why[WORKER_ERROR_MAX];
    uint64_t retry_at_ns;
    uint8_t *in, *out;

    pthread_t thread;
    struct task *task; /* The current task, or NULL between tasks. */
    struct requests requests;
    /* Numbers of requests that this worker has sent in the current phase, and must send
     * in total. */
    uint64_t sent, to_send;
    uint64_t until_ns, first_due_ns;
    /* With --rate, the interval between two scheduled requests of this worker. Otherwise
     * 0. */
    double step_ns;
    struct outcome outcome;
};

/* ---- connections ---- */

static void count_error(struct worker *w, struct bytes text, uint64_t n)
{
    faults_add(&w->outcome.faults, text, n);
    atomic_fetch_add_explicit(&w->outcome.errors, n, memory_order_relaxed);
}

static void conn_close(struct worker *w, struct conn *c, const char *why)
{
    const uint32_t unanswered = c->is_open ? c->asked - c->answered : 0;
    char text[WORKER_ERROR_MAX];

    snprintf(text, sizeof text, "LOST the connection to %.250s: %.100s", w->places[c->place].name,
             why);
    if (unanswered > 0) count_error(w, bytes_of_str(text), unanswered);
    if (c->is_open) {
        w->outcome.connections_lost++;
        w->n_open--;
        w->n_busy -= unanswered > 0;
    } else {
        w->n_opening--;
        snprintf(w->why, sizeof w->why, "%.250s: %.140s", w->places[c->place].name, why);
    }
    transport_close(&c->transport);
    free(c->rest);
    c->rest = NULL;
    c->is_in_handshake = false;
    c->is_open = false;
    c->asked = c->answered = 0;
}

/* Closes the connection after a call that has set errno. */
static void conn_fail(struct worker *w, struct conn *c)
{
    char why[TRANSPORT_ERROR_MAX];

    conn_close(w, c, transport_error(&c->transport, errno, why));
}

static void watch_for(struct worker *w, struct conn *c, int how, uint32_t events)
{
    struct epoll_event event = {.events = events, .data.ptr = c};
    const int error = epoll_ctl(w->epoll, how, c->transport.fd, &event);

    check(error == 0);
}

static void conn_send(struct worker *w, struct conn *c, struct bytes bytes)
{
    ssize_t n = transport_send(&c->transport, bytes);

    if (n == (ssize_t)bytes.len) return;
    if (n < 0 && errno != EAGAIN) {
        conn_fail(w, c);
        return;
    }
    if (n < 0) n = 0;
    c->rest_len = bytes.len - (size_t)n;
    c->rest_sent = 0;
    c->rest = malloc(c->rest_len);
    check(c->rest != NULL);
    memcpy(c->rest, bytes.at + n, c->rest_len);
    watch_for(w, c, EPOLL_CTL_MOD, EPOLLIN | EPOLLOUT);
}

static void on_writable(struct worker *w, struct conn *c)
{
    const ssize_t n = transport_send(
        &c->transport, (struct bytes){c->rest + c->rest_sent, c->rest_len - c->rest_sent});

    if (n < 0 && errno == EAGAIN) return;
    if (n < 0) {
        conn_fail(w, c);
        return;
    }
    c->rest_sent += (size_t)n;
    if (c->rest_sent < c->rest_len) return;
    free(c->rest);
    c->rest = NULL;
    watch_for(w, c, EPOLL_CTL_MOD, EPOLLIN);
}

static void continue_handshake(struct worker *w, struct conn *c)
{
    const enum handshake_result result = transport_handshake(&c->transport);

    if (result == HANDSHAKE_FAILED) {
        conn_fail(w, c);
        return;
    }
    watch_for(w, c, EPOLL_CTL_MOD, result == HANDSHAKE_WANTS_WRITE ? EPOLLOUT : EPOLLIN);
    c->is_in_handshake = result != HANDSHAKE_DONE;
    if (result == HANDSHAKE_DONE) conn_send(w, c, buf_bytes(&w->places[c->place].greeting));
}

static void conn_open(struct worker *w, struct conn *c)
{
    const struct place *to = &w->places[c->place];
    const int one = 1;

    c->transport.fd = socket(to->address.ss_family, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    if (c->transport.fd < 0) {
        snprintf(w->why, sizeof w->why, "%s", strerror(errno));
        return;
    }
    setsockopt(c->transport.fd, IPPROTO_TCP, TCP_NODELAY, &one, sizeof one);
    w->n_opening++;
    c->replies = (struct replies){.skip = 0};
    c->asked = 1;
    if (connect(c->transport.fd, (const struct sockaddr *)&to->address, to->len) != 0 &&
        errno != EINPROGRESS) {
        conn_fail(w, c);
        return;
    }
    watch_for(w, c, EPOLL_CTL_ADD, EPOLLIN);
    if (to->tls == NULL) {
        conn_send(w, c, buf_bytes(&to->greeting));
        return;
    }
    transport_use_tls(&c->transport, to->tls, to->tls_name);
    continue_handshake(w, c);
}

static void open_closed(struct worker *w)
{
    for (uint32_t i = 0; i < w->share.n && w->n_opening < OPENING_MAX; i++)
        if (w->conns[i].transport.fd < 0) conn_open(w, &w->conns[i]);
}

/* ---- sending requests ---- */

static uint64_t due_ns(const struct worker *w, uint64_t request)
{
    return w->first_due_ns + (uint64_t)((double)request * w->step_ns);
}

static bool is_over(const struct worker *w, uint64_t now)
{
    return w->task == NULL || w->sent == w->to_send || now >= w->until_ns ||
           atomic_load_explicit(&w->task->stop, memory_order_relaxed);
}

/* Returns how many pipelined requests a connection may send now. Returns 0 if the
 * benchmark phase is over or, with --rate, if the next request's scheduled time has not
 * come yet. */
static uint32_t batch_size(const struct worker *w, uint64_t now)
{
    if (is_over(w, now)) return 0;
    uint64_t n = w->to_send - w->sent;
    if (w->step_ns > 0) {
        if (now < due_ns(w, w->sent)) return 0;
        const uint64_t due = (uint64_t)((double)(now - w->first_due_ns) / w->step_ns) + 1;
        /* The scheduled time of the next request has come, so send at least that request.
         * `due`, the number of requests scheduled until now, may not include that
         * request, because due_ns() and the division above round differently. */
        if (due <= w->sent) return 1;
        if (due - w->sent < n) n = due - w->sent;
    }
    return n < w->task->pipeline ? (uint32_t)n : w->task->pipeline;
}

static void send_batch(struct worker *w, struct conn *c, uint32_t n, uint64_t now)
{
    uint8_t *end = w->out;

    for (uint32_t i = 0; i < n; i++)
        end = requests_put(&w->requests, end);
    c->begun_ns = now;
    if (w->step_ns > 0) {
        c->begun_ns = due_ns(w, w->sent);
        w->outcome.late_ns = now - c->begun_ns;
    }
    c->asked = n;
    c->answered = 0;
    c->replies.each = w->requests.replies;
    w->sent += n;
    w->n_busy++;
    w->moved_ns = now;
    conn_send(w, c, (struct bytes){w->out, (size_t)(end - w->out)});
}

/* Sends the next batch on an idle connection, or queues the connection if no request is
 * due. */
static void next_batch(struct worker *w, struct conn *c, uint64_t now)
{
    const uint32_t n = batch_size(w, now);

    if (n > 0) {
        send_batch(w, c, n, now);
    } else if (!c->is_queued) {
        c->is_queued = true;
        w->queue[(w->queue_first + w->n_queued++) % w->share.n] = c;
    }
}

static void send_on_idle_conns(struct worker *w, uint64_t now)
{
    while (w->n_queued > 0) {
        const uint32_t n = batch_size(w, now);
        if (n == 0) return;
        struct conn *c = w->queue[w->queue_first];
        w->queue_first = (w->queue_first + 1) % w->share.n;
        w->n_queued--;
        c->is_queued = false;
        if (c->is_open && c->answered == c->asked) send_batch(w, c, n, now);
    }
}

static bool is_open_loop(const struct worker *w)
{
    return w->task != NULL && w->task->open_loop;
}

/* Returns the connection that sends the next request in an open loop, where requests are
 * sent without waiting for replies. Returns NULL if that connection's socket is full. */
static struct conn *next_sender(const struct worker *w)
{
    struct conn *c = &w->conns[w->sent % w->share.n];

    return c->is_open && c->rest != NULL ? NULL : c;
}

/* Sends the requests that are due in an open loop, where requests are sent without
 * waiting for replies. Sends at most EVENTS requests per call, so that replies are not
 * read late. */
static void send_due_requests(struct worker *w, uint64_t now)
{
    for (uint32_t n = 0; n < EVENTS && batch_size(w, now) > 0; n++) {
        struct conn *c = next_sender(w);
        if (c == NULL) return;
        const uint64_t number = w->sent++;
        w->outcome.late_ns = now - due_ns(w, number);
        if (!c->is_open) {
            count_error(w, BYTES_OF("LOST the connection was closed when a request was due"), 1);
            continue;
        }
        if (c->answered == c->asked) {
            c->oldest = number;
            c->replies.each = w->requests.replies;
            w->n_busy++;
            w->moved_ns = now;
        }
        c->asked++;
        const uint8_t *end = requests_put(&w->requests, w->out);
        conn_send(w, c, (struct bytes){w->out, (size_t)(end - w->out)});
    }
}

/* ---- receiving replies ---- */

static void take_reply(struct worker *w, struct conn *c, enum reply reply, uint64_t now)
{
    const uint64_t begun = is_open_loop(w)
                               ? due_ns(w, c->oldest)
                               : c->begun_ns + (uint64_t)((double)c->answered * w->step_ns);

    c->oldest += w->share.n;
    c->answered++;
    w->n_busy -= c->answered == c->asked;
    if (reply == REPLY_ERROR) {
        count_error(w, c->replies.error, 1);
        return;
    }
    w->outcome.misses += reply == REPLY_NIL;
    histogram_add(&w->outcome.latency, now > begun ? now - begun : 0);
}

/* Handles the reply to AUTH or PING. After an error reply, closes the connection and
 * returns false. */
static bool take_greeting(struct worker *w, struct conn *c, enum reply reply)
{
    if (reply == REPLY_ERROR) {
        char text[REPLY_LINE_MAX];
        snprintf(text, sizeof text, "%.*s", (int)c->replies.error.len,
                 (const char *)c->replies.error.at);
        conn_close(w, c, text);
        return false;
    }
    c->answered = c->asked;
    c->is_open = true;
    w->n_opening--;
    w->n_open++;
    return true;
}

/* Receives once and handles the replies. Returns whether the connection received bytes and
 * is still open. */
static bool receive_replies(struct worker *w, struct conn *c)
{
    const ssize_t n = transport_receive(&c->transport, w->in, IN_BYTES);

    if (n < 0 && errno != EAGAIN) conn_fail(w, c);
    if (n == 0) conn_close(w, c, "the server closed it");
    if (n <= 0) return false;
    const uint64_t now = clock_monotonic_ns();
    struct cursor in = {w->in, w->in + n};
    enum reply reply;
    w->moved_ns = now;
    while ((reply = replies_next(&c->replies, &in)) != REPLY_MORE) {
        if (reply == REPLY_BROKEN || c->answered == c->asked) {
            conn_close(w, c, "invalid or unexpected RESP2 reply");
            return false;
        }
        if (c->is_open)
            take_reply(w, c, reply, now);
        else if (!take_greeting(w, c, reply))
            return false;
    }
    if (c->is_open && c->answered == c->asked && !is_open_loop(w)) next_batch(w, c, now);
    return c->transport.fd >= 0;
}

static void on_readable(struct worker *w, struct conn *c)
{
    while (receive_replies(w, c) && transport_has_buffered(&c->transport))
        continue;
}

/* ---- the loop ---- */

/* Sleeps until the next request is due or a socket is ready. Uses ppoll(), because the
 * millisecond timeout of epoll_wait() is too coarse for a fixed rate. */
static void nap(const struct worker *w, uint64_t now)
{
    uint64_t until = now + NAP_MS * ms_ns;

    if (w->until_ns > now && w->until_ns < until) until = w->until_ns;
    const bool may_send = is_open_loop(w) ? next_sender(w) != NULL : w->n_queued > 0;
    if (may_send && !is_over(w, now) && due_ns(w, w->sent) < until) until = due_ns(w, w->sent);
    if (until <= now) return;
    const struct timespec time = {.tv_nsec = (long)(until - now)};
    struct pollfd poll_fd = {.fd = w->epoll, .events = POLLIN};
    ppoll(&poll_fd, 1, &time, NULL);
}

static void poll_once(struct worker *w, uint64_t now)
{
    struct epoll_event events[EVENTS];
    const bool has_rate = w->step_ns > 0;
    const int n = epoll_wait(w->epoll, events, EVENTS, has_rate ? 0 : NAP_MS);

    for (int i = 0; i < n; i++) {
        struct conn *c = events[i].data.ptr;
        if (c->is_in_handshake) {
            continue_handshake(w, c);
            continue;
        }
        if ((events[i].events & EPOLLOUT) != 0 && c->rest != NULL) on_writable(w, c);
        if ((events[i].events & ~(uint32_t)EPOLLOUT) != 0 && c->transport.fd >= 0)
            on_readable(w, c);
    }
    if (n == 0 && has_rate) nap(w, now);
}

bool worker_open(struct worker *w, char error[WORKER_ERROR_MAX])
{
    uint64_t now = clock_monotonic_ns();

    w->why[0] = 0;
    w->moved_ns = now;
    while (w->n_open < w->share.n && w->why[0] == 0) {
        open_closed(w);
        poll_once(w, now);
        now = clock_monotonic_ns();
        if (now - w->moved_ns > SILENCE_MS * ms_ns)
            snprintf(w->why, sizeof w->why, "no reply within %d s", SILENCE_MS / 1000);
    }
    memcpy(error, w->why, sizeof w->why);
    return w->n_open == w->share.n;
}

/* Returns n * clients / (total clients) without overflow, which is the share of n that
 * belongs to the first `clients` connections. */
static uint64_t part_of(const struct worker *w, uint64_t n, uint32_t clients)
{
    return n / w->share.of * clients + n % w->share.of * clients / w->share.of;
}

void worker_take(struct worker *w, struct task *task)
{
    const struct share *s = &w->share;
    const uint64_t first_key = part_of(w, task->traffic.keys, s->first);

    w->task = task;
    w->sent = 0;
    w->to_send = task->requests == 0 ? UINT64_MAX
                                     : part_of(w, task->requests, s->first + s->n) -
                                           part_of(w, task->requests, s->first);
    w->outcome = (struct outcome){.misses = 0};
    requests_begin(&w->requests, &task->traffic, clock_monotonic_ns(), first_key);
    w->out = malloc(task->pipeline * traffic_request_max(&task->traffic));
    check(w->out != NULL);
}

/* Computes this worker's schedule and sleeps until the common start time. With a rate,
 * the workers' schedules are staggered so that their requests interleave. */
static void await_begin(struct worker *w)
{
    const struct task *task = w->task;
    const struct share *s = &w->share;
    const struct timespec begin = {.tv_sec = (time_t)(task->begin_ns / second_ns),
                                   .tv_nsec = (long)(task->begin_ns % second_ns)};

    w->until_ns = task->length_ns == 0 ? UINT64_MAX : task->begin_ns + task->length_ns;
    w->moved_ns = task->begin_ns;
    w->first_due_ns = task->begin_ns;
    w->step_ns = 0;
    if (task->rate > 0) {
        const double all_step_ns = (double)second_ns / (double)task->rate;
        w->step_ns = all_step_ns * s->of / s->n;
        w->first_due_ns += (uint64_t)(all_step_ns * s->first / s->n);
    }
    /* Minimize the kernel's timer slack. The default would extend each sleep by 50 us,
     * and so delay scheduled requests. */
    prctl(PR_SET_TIMERSLACK, 1);
    clock_nanosleep(CLOCK_BOOTTIME, TIMER_ABSTIME, &begin, NULL);
}

static void end_task(struct worker *w, uint64_t now)
{
    const uint64_t asked_until = now < w->until_ns ? now : w->until_ns;

    if (w->step_ns > 0 && w->sent < w->to_send && due_ns(w, w->sent) < asked_until)
        w->outcome.late_ns = asked_until - due_ns(w, w->sent);
    for (uint32_t i = 0; i < w->share.n; i++)
        if (w->conns[i].asked > w->conns[i].answered)
            conn_close(w, &w->conns[i], "timed out waiting for a reply");
    /* Choose the end time of the phase for computing throughput. Time spent waiting for
     * final replies that never arrived is not counted. */
    const uint64_t end = w->until_ns <= now && w->until_ns > w->moved_ns ? w->until_ns
                                                                         : w->moved_ns;
    w->outcome.took_ns = end - w->task->begin_ns;
    requests_end(&w->requests);
    free(w->out);
    w->step_ns = 0;
    w->task = NULL;
    /* Refill the queue of idle connections for the next benchmark phase. The queue is not
     * maintained while requests are sent without waiting for replies (open loop). */
    for (uint32_t i = 0; i < w->share.n; i++)
        if (w->conns[i].is_open) next_batch(w, &w->conns[i], now);
}

/* Returns whether the worker has waited too long for a reply or for any open
 * connection. */
static bool is_silent(const struct worker *w, uint64_t now)
{
    const uint64_t limit_ms = atomic_load(&w->task->stop) ? SILENCE_STOPPED_MS : SILENCE_MS;

    return (w->n_busy > 0 || w->n_open == 0) && now > w->moved_ns &&
           now - w->moved_ns > limit_ms * ms_ns;
}

static uint64_t cpu_ns(void)
{
    struct timespec t;

    clock_gettime(CLOCK_THREAD_CPUTIME_ID, &t);
    return (uint64_t)t.tv_sec * second_ns + (uint64_t)t.tv_nsec;
}

/* Reopens closed connections immediately, or RETRY_MS after a failed attempt. */
static void reopen(struct worker *w, uint64_t now)
{
    if (w->n_open + w->n_opening == w->share.n) return;
    if (w->why[0] != 0) w->retry_at_ns = now + RETRY_MS * ms_ns;
    w->why[0] = 0;
    if (now >= w->retry_at_ns) open_closed(w);
}

static void *run(void *worker)
{
    struct worker *w = worker;

    await_begin(w);
    uint64_t now = clock_monotonic_ns();
    while (!is_over(w, now) || w->n_busy > 0) {
        if (is_silent(w, now)) {
            w->outcome.gave_up = true;
            break;
        }
        reopen(w, now);
        if (is_open_loop(w))
            send_due_requests(w, now);
        else
            send_on_idle_conns(w, now);
        poll_once(w, now);
        now = clock_monotonic_ns();
    }
    w->outcome.cpu_ns = cpu_ns();
    atomic_uint *n_ended = &w->task->n_ended;
    end_task(w, now);
    atomic_fetch_add(n_ended, 1);
    return NULL;
}

void worker_run(struct worker *w)
{
    const int error = pthread_create(&w->thread, NULL, run, w);

    check(error == 0);
}

void worker_join(struct worker *w)
{
    pthread_join(w->thread, NULL);
}

/* ---- setup and cleanup ---- */

struct worker *worker_begin(struct share share, const struct place *places, uint32_t n_places)
{
    struct worker *w = calloc(1, sizeof *w);

    check(w != NULL);
    w->share = share;
    w->places = places;
    w->epoll = epoll_create1(EPOLL_CLOEXEC);
    w->conns = calloc(share.n, sizeof *w->conns);
    w->queue = calloc(share.n, sizeof(struct conn *));
    w->in = malloc(IN_BYTES);
    check(w->epoll >= 0 && w->conns != NULL && w->queue != NULL && w->in != NULL);
    for (uint32_t i = 0; i < share.n; i++) {
        w->conns[i].transport.fd = -1;
        w->conns[i].place = (share.first + i) % n_places;
    }
    return w;
}

const struct outcome *worker_outcome(const struct worker *w)
{
    return &w->outcome;
}

void worker_end(struct worker *w)
{
    for (uint32_t i = 0; i < w->share.n; i++) {
        transport_close(&w->conns[i].transport);
        free(w->conns[i].rest);
    }
    close(w->epoll);
    free(w->conns);
    free(w->queue);
    free(w->in);
    free(w);
}

static uint64_t longer(uint64_t a, uint64_t b)
{
    return a > b ? a : b;
}

void outcome_merge(struct outcome *into, const struct outcome *from)
{
    histogram_merge(&into->latency, &from->latency);
    faults_merge(&into->faults, &from->faults);
    atomic_fetch_add(&into->errors, atomic_load(&from->errors));
    into->misses += from->misses;
    into->connections_lost += from->connections_lost;
    into->cpu_ns += from->cpu_ns;
    into->took_ns = longer(into->took_ns, from->took_ns);
    into->late_ns = longer(into->late_ns, from->late_ns);
    into->gave_up |= from->gave_up;
}

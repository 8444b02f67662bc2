/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the thread that sends busy notices and keepalives. See busy_thread.h. */
#include "host/net/busy_thread.h"

#include <errno.h>
#include <poll.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <time.h>

#include "host/net/net.h"
#include "host/os/allocation.h"
#include "host/os/clock.h"

enum { NOTICE_BYTES_MAX = 64 };

struct notice_target {
    struct host_conn *conn; /* Only the event loop's thread follows this pointer. */
    int fd;
    struct tls_session *tls; /* NULL without TLS. */
    bool is_borrowed;
    size_t len;
    uint8_t notice[NOTICE_BYTES_MAX];
};

struct target_list {
    struct notice_target *at;
    size_t n;
};

struct busy_thread {
    /* Protects the targets, their sessions, `may_send` and `is_stopping`. */
    pthread_mutex_t lock;
    pthread_cond_t stop;
    struct target_list notices, keepalives;
    bool may_send, is_stopping; /* `may_send` concerns only the busy notices. */

    /* Incremented at the beginning and the end of an iteration, so odd during one. */
    _Atomic uint64_t phase;
    _Atomic uint64_t busy_ns;
    clockid_t loop_cpu_clock;
    pthread_t thread;
};

void busy_thread_lock(struct busy_thread *t)
{
    check(pthread_mutex_lock(&t->lock) == 0);
}

void busy_thread_unlock(struct busy_thread *t)
{
    check(pthread_mutex_unlock(&t->lock) == 0);
}

/* ---- the thread ---- */

struct loop_sample {
    uint64_t phase, cpu_ns, at_ns;
};

static struct loop_sample sample_event_loop(struct busy_thread *t)
{
    return (struct loop_sample){atomic_load(&t->phase), clock_read_ns(t->loop_cpu_clock),
                                clock_read_ns(CLOCK_MONOTONIC)};
}

/* Encrypts and sends a notice. TLS records have sequence numbers, so a record that is
 * encrypted but not sent would corrupt the stream. The connection is then shut down. */
static void send_encrypted_notice(const struct notice_target *to)
{
    struct tls_output out = {0};

    if (!tls_session_write(to->tls, (struct bytes){to->notice, to->len}, &out) ||
        send(to->fd, out.at, out.len, MSG_DONTWAIT | MSG_NOSIGNAL) != (ssize_t)out.len)
        (void)shutdown(to->fd, SHUT_RDWR);
    free(out.at);
}

/* Sends the notice if the socket has space. A writable socket accepts such a short message
 * completely. If it does not, the stream would be corrupt, so the connection is shut down. */
static void send_notice(const struct notice_target *to)
{
    struct pollfd socket = {.fd = to->fd, .events = POLLOUT};

    if (poll(&socket, 1, 0) != 1) return;
    if (to->tls != NULL) {
        send_encrypted_notice(to);
        return;
    }
    const ssize_t sent = send(to->fd, to->notice, to->len, MSG_DONTWAIT | MSG_NOSIGNAL);
    if (sent > 0 && (size_t)sent < to->len) (void)shutdown(to->fd, SHUT_RDWR);
}

static void send_on_borrowed_conns(const struct target_list *list)
{
    for (size_t i = 0; i < list->n; i++)
        if (list->at[i].is_borrowed) send_notice(&list->at[i]);
}

/* Waits until `until_ns`. Returns false if the thread must stop. */
static bool wait_until(struct busy_thread *t, uint64_t until_ns)
{
    const struct timespec until = {(time_t)(until_ns / NS_PER_SEC), (long)(until_ns % NS_PER_SEC)};
    int error = 0;

    while (!t->is_stopping && error == 0)
        error = pthread_cond_clockwait(&t->stop, &t->lock, CLOCK_MONOTONIC, &until);
    return !t->is_stopping;
}

static void *busy_thread_main(void *arg)
{
    /* A longer gap between two samples means that the whole process was stopped. */
    const uint64_t gap_max_ns = 10 * BUSY_NOTICE_MS * NS_PER_MS;
    struct busy_thread *t = arg;
    struct loop_sample last = sample_event_loop(t);

    busy_thread_lock(t);
    while (wait_until(t, last.at_ns + BUSY_NOTICE_MS * NS_PER_MS)) {
        const struct loop_sample now = sample_event_loop(t);
        const bool is_busy = now.phase % 2 == 1 && now.phase == last.phase &&
                             now.cpu_ns > last.cpu_ns && now.at_ns - last.at_ns < gap_max_ns;
        if (is_busy) atomic_fetch_add(&t->busy_ns, now.at_ns - last.at_ns);
        if (is_busy && t->may_send) send_on_borrowed_conns(&t->notices);
        send_on_borrowed_conns(&t->keepalives);
        last = now;
    }
    busy_thread_unlock(t);
    return NULL;
}

static void busy_thread_free(struct busy_thread *t)
{
    check(pthread_cond_destroy(&t->stop) == 0);
    check(pthread_mutex_destroy(&t->lock) == 0);
    free(t->notices.at);
    free(t->keepalives.at);
    free(t);
}

struct busy_thread *busy_thread_start(void)
{
    struct busy_thread *t = calloc_or_exit(1, sizeof *t);

    check(pthread_getcpuclockid(pthread_self(), &t->loop_cpu_clock) == 0);
    check(pthread_mutex_init(&t->lock, NULL) == 0);
    check(pthread_cond_init(&t->stop, NULL) == 0);
    const int error = pthread_create(&t->thread, NULL, busy_thread_main, t);
    if (error == 0) return t;
    busy_thread_free(t);
    errno = error;
    return NULL;
}

void busy_thread_stop(struct busy_thread *t)
{
    busy_thread_lock(t);
    t->is_stopping = true;
    check(pthread_cond_signal(&t->stop) == 0);
    busy_thread_unlock(t);
    check(pthread_join(t->thread, NULL) == 0);
    busy_thread_free(t);
}

/* ---- connections ---- */

static void add_target(struct busy_thread *t, struct target_list *list, struct host_conn *c,
                       struct bytes notice)
{
    struct notice_target target = {.conn = c, .fd = c->fd, .tls = c->tls, .len = notice.len};

    check(notice.len <= sizeof target.notice);
    memcpy(target.notice, notice.at, notice.len);
    busy_thread_lock(t);
    list->at = realloc_or_exit(list->at, (list->n + 1) * sizeof *list->at);
    list->at[list->n++] = target;
    busy_thread_unlock(t);
}

void busy_thread_add_conn(struct busy_thread *t, struct host_conn *c, struct bytes notice)
{
    add_target(t, &t->notices, c, notice);
}

static void remove_target(struct target_list *list, const struct host_conn *c)
{
    for (size_t i = 0; i < list->n; i++)
        if (list->at[i].conn == c) list->at[i] = list->at[--list->n];
}

void busy_thread_set_keepalive(struct busy_thread *t, struct host_conn *c, struct bytes frame)
{
    busy_thread_lock(t);
    remove_target(&t->keepalives, c);
    busy_thread_unlock(t);
    if (frame.len > 0) add_target(t, &t->keepalives, c, frame);
}

void busy_thread_remove_conn(struct busy_thread *t, const struct host_conn *c)
{
    busy_thread_lock(t);
    remove_target(&t->notices, c);
    remove_target(&t->keepalives, c);
    busy_thread_unlock(t);
}

void busy_thread_reclaim_conns(struct busy_thread *t)
{
    if (t->notices.n == 0) return;
    busy_thread_lock(t);
    t->may_send = false;
    busy_thread_unlock(t);
}

void busy_thread_pause_keepalives(struct busy_thread *t, const struct host_conn *c)
{
    for (size_t i = 0; i < t->keepalives.n; i++) {
        if (t->keepalives.at[i].conn != c) continue;
        busy_thread_lock(t);
        t->keepalives.at[i].is_borrowed = false;
        busy_thread_unlock(t);
    }
}

static void lend_idle_targets(struct target_list *list)
{
    for (size_t i = 0; i < list->n; i++) {
        const struct host_conn *c = list->at[i].conn;
        list->at[i].is_borrowed = c->state == CONN_OPEN && !c->has_failed && c->out == NULL &&
                                  !c->must_report_writable;
    }
}

void busy_thread_lend_idle_conns(struct busy_thread *t)
{
    if (t->notices.n == 0 && t->keepalives.n == 0) return;
    busy_thread_lock(t);
    lend_idle_targets(&t->notices);
    lend_idle_targets(&t->keepalives);
    t->may_send = true;
    busy_thread_unlock(t);
}

/* ---- iterations ---- */

void busy_thread_set_in_iteration(struct busy_thread *t, bool is_in_iteration)
{
    const uint64_t phase = atomic_load_explicit(&t->phase, memory_order_relaxed);

    if ((phase % 2 == 1) != is_in_iteration)
        atomic_store_explicit(&t->phase, phase + 1, memory_order_relaxed);
}

uint64_t busy_thread_take_busy_ns(struct busy_thread *t)
{
    if (atomic_load_explicit(&t->busy_ns, memory_order_relaxed) == 0) return 0;
    return atomic_exchange(&t->busy_ns, 0);
}

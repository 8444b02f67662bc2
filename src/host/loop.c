/* SPDX-License-Identifier: Apache-2.0 */
/* Runs the event loop iterations, performs the core's actions, and handles timers and
 * signals. See loop.h. */
#include "host/loop.h"

#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/eventfd.h>
#include <sys/timerfd.h>
#include <unistd.h>

#include "base/file_error.h"
#include "host/loop_state.h"
#include "host/os/allocation.h"
#include "host/os/clock.h"

enum {
    SECOND_SIGNAL_MS = 2000,
    ROLLBACK_AGAIN_MS = 1000,
    /* Minimum delay of the sub-millisecond timer. Without this minimum, the timers of
     * thousands of shards would wake the event loop constantly. */
    FINE_NS = 250000,
    /* The core gets the current time again if one iteration has taken this long. */
    TIME_AGAIN_MS = 20,
};

struct instant loop_now(const struct loop *loop)
{
    return (struct instant){clock_monotonic_ns() - loop->start_ns};
}

uint32_t loop_fds_reserved(const struct config *config)
{
    return FDS_RESERVED + FDS_PER_IO_THREAD * ((uint32_t)config->io_threads - 1);
}

bool loop_thread_text(const struct loop *loop, const char *name, char *out, size_t out_bytes)
{
    static const char prefix[] = "io_thread_", cpu_prefix[] = "io_thread_cpu_";
    const bool is_cpu = strncmp(name, cpu_prefix, strlen(cpu_prefix)) == 0;
    struct io_thread_usage usage = {loop->net.n_clients, CLOCK_THREAD_CPUTIME_ID};
    struct timespec cpu;

    if (strncmp(name, prefix, strlen(prefix)) != 0) return false;
    const size_t number = strtoul(name + strlen(is_cpu ? cpu_prefix : prefix), NULL, 10);
    if (number > 0 && (loop->io == NULL || !io_proxy_usage(loop->io, number - 1, &usage)))
        return false;
    if (clock_gettime(usage.cpu_clock, &cpu) != 0) return false;
    const int len = is_cpu ? 0
                           : snprintf(out, out_bytes, "clients=%u,cpu_seconds=", usage.n_clients);
    return snprintf(out + len, out_bytes - (size_t)len, "%lld.%06ld", (long long)cpu.tv_sec,
                    cpu.tv_nsec / 1000) > 0;
}

/* ---- iterations ---- */

/* Passes the current time to the core, and how long the loop was busy before. Begins to
 * time the iteration if that has not happened yet. */
static void pass_time(struct loop *loop, uint64_t coarse_ns)
{
    const uint64_t busy_ns = busy_thread_take_ns(loop->busy);
    const struct instant now = loop_now(loop);

    loop->time_passed_ns = coarse_ns;
    server_time(loop->server, now, clock_wall());
    if (busy_ns > 0) server_was_busy(loop->server, busy_ns);
    stopwatch_begin(&loop->watch, now.ns);
    busy_thread_set_working(loop->busy, true);
}

bool loop_event(struct loop *loop, const char *what, uint64_t a, uint64_t b)
{
    if (loop->exiting) return false;
    trace_put(&loop->trace, what, a, b);
    const uint64_t coarse_ns = clock_coarse_ns();
    /* The loop may have slept long before the iteration's first event. A later event may
     * have arrived during a long command, and must not see the time before that command:
     * a lease would look valid after its end. */
    if (!loop->iteration_open || coarse_ns - loop->time_passed_ns >= TIME_AGAIN_MS * NS_PER_MS)
        pass_time(loop, coarse_ns);
    loop->iteration_open = loop->soon = true;
    stopwatch_step(&loop->watch, what, coarse_ns);
    return true;
}

static void on_wake(uv_timer_t *timer)
{
    struct loop *loop = timer->data;

    loop->soon = true;
}

static void take_fine(struct loop *loop)
{
    uint64_t times;

    if (read(loop->fine_fd, &times, sizeof times) != (ssize_t)sizeof times) return;
    loop->fine_ns = 0;
    loop->soon = true;
}

/* Arms the sub-millisecond timer. A timer that is already set to an earlier time is left
 * alone, because the iteration that it triggers sets the next timer. */
static void arm_fine(struct loop *loop, struct instant wake)
{
    const uint64_t soonest = loop_now(loop).ns + FINE_NS;
    const uint64_t at = loop->start_ns + (wake.ns < soonest ? soonest : wake.ns);
    const struct itimerspec spec = {
        .it_value = {(time_t)(at / NS_PER_SEC), (long)(at % NS_PER_SEC)},
    };

    if (loop->fine_ns != 0 && loop->fine_ns <= at) return;
    check(timerfd_settime(loop->fine_fd, TFD_TIMER_ABSTIME, &spec, NULL) == 0);
    loop->fine_ns = at;
}

static void arm_wake(struct loop *loop, struct instant wake)
{
    const struct instant now = loop_now(loop);

    if (wake.ns == 0) {
        uv_timer_stop(&loop->wake);
    } else if (wake.ns <= now.ns) {
        loop->soon = true;
    } else if (wake.ns < now.ns + NS_PER_MS) {
        uv_timer_stop(&loop->wake);
        arm_fine(loop, wake);
    } else {
        uv_update_time(&loop->uv);
        uv_timer_start(&loop->wake, on_wake, (wake.ns - now.ns + NS_PER_MS - 1) / NS_PER_MS, 0);
    }
}

/* Logs the slowest recent event loop iteration (stall), if the rate limit in stall_log.h
 * allows a line or if `flush` is set. */
static void log_stall(struct loop *loop, uint64_t now_ns, bool flush)
{
    struct stall stall;
    char others[64] = "";

    if (!stall_log_take(&loop->stalls, now_ns, flush, &stall)) return;
    if (stall.count > 1)
        snprintf(others, sizeof others, "; the worst of %u since last logged", stall.count);
    log_linef(loop->log, LOG_INFO,
              "slow event loop iteration: %llu ms (slowest step: %s, about %llu ms)%s",
              (unsigned long long)(stall.took_ns / NS_PER_MS), stall.step,
              (unsigned long long)(stall.step_ns / NS_PER_MS), others);
}

/* Starts the shutdown. Connections get a moment to write their last replies, and the loop
 * stops when the last connection has closed. */
static void begin_exit(struct loop *loop, const struct server_action *a)
{
    uint64_t at = 0, id;
    void *value;

    loop->exiting = loop->net.is_stopped = true;
    loop->exit_code = a->code;
    if (a->code != SERVER_RESTART_CODE) notify_stopping(&loop->systemd);
    log_stall(loop, loop_now(loop).ns, true);
    if (a->text != NULL && a->text[0] != 0)
        log_line(loop->log, a->code == 0 ? LOG_INFO : LOG_ERROR, a->text);
    /* Closing a connection removes it from loop->net.conns, which invalidates the scan
     * position. So the scan restarts after each close. */
    while (hmap_next(&loop->net.conns, &at, &id, &value)) {
        struct host_conn *c = value;
        if (c->state != CONN_LINGERING) {
            conn_give_up(c);
            at = 0;
        }
    }
    if (loop->io != NULL) io_proxy_close_all(loop->io);
    listeners_close(&loop->for_clients);
    listeners_close(&loop->for_peers);
    http_listener_close(loop);
    admin_socket_close(loop);
    loop->soon = false;
    uv_timer_stop(&loop->wake);
    uv_timer_stop(&loop->rollback_again);
}

static void listen_for_clients(struct loop *loop, const char *waiting)
{
    char text[LOOP_ERROR_MAX];

    admin_socket_open(loop);
    if (!listeners_open(&loop->for_clients, accept_client, text))
        begin_exit(loop, &(struct server_action){.code = 1, .text = text});
    else if (waiting != NULL)
        log_linef(loop->log, LOG_INFO, "listening on %s while %s", text, waiting);
    else
        log_linef(loop->log, LOG_INFO, "ready: clients are served on %s", text);
}

static void on_rollback_again(uv_timer_t *timer)
{
    struct loop *loop = timer->data;
    struct kv_job *job;

    while ((job = rollback_take(&loop->rollback_late)) != NULL)
        job_thread_push(loop->jobs, job);
}

/* Handles a failure to write a file of discarded log entries in rollback/, by scheduling
 * a retry. Only a file's first failure is logged, so that a full disk does not flood the
 * server log. */
static void rollback_failed(struct loop *loop, const struct job_done *done)
{
    if (!rollback_is_late(done->job))
        log_linef(loop->log, LOG_ERROR,
                  "cannot write rollback/%s: %s; retrying every second. Fix this before you "
                  "stop the server: writes that a snapshot replaced exist only in memory",
                  rollback_name(done->job), strerror(done->error));
    rollback_put(&loop->rollback_late, done->job);
    if (!loop->exiting)
        uv_timer_start(&loop->rollback_again, on_rollback_again, ROLLBACK_AGAIN_MS, 0);
}

static void rollback_done(struct loop *loop, const struct job_done *done)
{
    const struct group_id group = rollback_group(done->job);

    if (done->error != 0) {
        rollback_failed(loop, done);
        return;
    }
    if (rollback_is_late(done->job))
        log_linef(loop->log, LOG_INFO, "wrote rollback/%s after retrying",
                  rollback_name(done->job));
    rollback_free(done->job);
    if (loop_event(loop, "rollback", group.v, 0)) rollback_on_file_written(loop->server, group);
}

static void perform(struct loop *loop, const struct server_action *a)
{
    struct host_conn *c = hmap_find(&loop->net.conns, a->conn.v);

    switch (a->kind) {
    /* send_all() has already performed this iteration's sends. */
    case SERVER_SEND: break;
    case SERVER_CLOSE:
        if (c != NULL)
            conn_give_up(c);
        else if (loop->io != NULL)
            io_proxy_close(loop->io, a->conn);
        break;
    case SERVER_PAUSE:
    case SERVER_RESUME:
        if (c != NULL)
            conn_read(c, a->kind == SERVER_RESUME);
        else if (loop->io != NULL)
            io_proxy_pause(loop->io, a->conn, a->kind == SERVER_PAUSE);
        break;
    case SERVER_CONNECT: dial_begin(conn_new(&loop->net, a->conn, CONN_PEER), a->text); break;
    /* submit_wal_ops() has already submitted this iteration's WAL operations. */
    case SERVER_WAL: break;
    case SERVER_JOB: job_thread_push(loop->jobs, a->job); break;
    case SERVER_FETCH: fetch_threads_push(loop->fetches, a->bytes); break;
    case SERVER_ROLLBACK:
        job_thread_push(loop->jobs, rollback_job(loop->rollback_dir, a->group, a->text, a->bytes));
        break;
    case SERVER_LOG: log_line(loop->log, a->level, a->text); break;
    case SERVER_EXIT: begin_exit(loop, a); break;
    case SERVER_READY: listen_for_clients(loop, a->text); break;
    case SERVER_BUSY_NOTICE:
        if (c != NULL && c->state == CONN_OPEN) busy_thread_add(loop->busy, c, a->bytes);
        break;
    }
}

/* Performs all SERVER_SEND actions of an iteration. Each connection has at most one,
 * because the core waits for server_sent() before the next send. */
static void send_all(struct loop *loop, const struct server_actions *actions)
{
    for (uint32_t i = 0; i < actions->n; i++) {
        const struct server_action *a = &actions->at[i];
        if (a->kind != SERVER_SEND) continue;
        struct host_conn *c = hmap_find(&loop->net.conns, a->conn.v);

        if (c != NULL)
            conn_send(c, a->bytes);
        else if (loop->io == NULL || !io_proxy_send(loop->io, a->conn, a->bytes))
            continue;
        loop->more = loop->more || a->has_more;
    }
    net_flush(&loop->net);
}

static struct wal_thread *log_thread(struct loop *loop, const struct wal_op *op)
{
    if (op->kind == WAL_OP_CREATE) return loop->maker;
    return op->is_background ? loop->syncer : loop->wal;
}

/* Passes the WAL operations to their threads. This precedes all other actions, because
 * disk I/O takes longest and can run while the others are performed. */
static void submit_wal_ops(struct loop *loop, const struct server_actions *actions)
{
    for (uint32_t i = 0; i < actions->n; i++) {
        const struct wal_op *op = &actions->at[i].wal_op;
        if (actions->at[i].kind == SERVER_WAL) wal_thread_push(log_thread(loop, op), op);
    }
    loop->writes = wal_thread_is_short(loop->wal);
    if (!loop->writes) wal_thread_kick(loop->wal);
    wal_thread_kick(loop->syncer);
    wal_thread_kick(loop->maker);
}

static void take_wal_done(struct loop *loop, struct wal_thread *thread)
{
    const struct wal_thread_done *done;
    const size_t n = wal_thread_take(thread, &done);

    for (size_t i = 0; i < n; i++) {
        const uint64_t took_ms = done[i].took_ns / NS_PER_MS;
        /* Do not warn about a slow WAL_OP_CREATE. Creating a WAL segment writes the whole
         * file, which is slow on any disk. */
        if (took_ms >= SLOW_DISK_MS && done[i].kind != WAL_OP_CREATE)
            log_linef(loop->log, LOG_WARNING, "slow disk: a %s of the write-ahead log took %llu ms",
                      done[i].kind == WAL_OP_SYNC ? "sync" : "read or write",
                      (unsigned long long)took_ms);
        if (!loop_event(loop, "wal done", done[i].op, (uint64_t)done[i].error)) return;
        server_wal_done(loop->server, done[i].op, done[i].error, done[i].got);
    }
}

/* Reports the results of this iteration's actions to the core. This must wait until all
 * actions are performed, because any call into the core invalidates the list of actions.
 * Most results cause no new work and therefore no extra iteration. */
static void report_results(struct loop *loop)
{
    bool soon = loop->more;

    if (loop->writes) take_wal_done(loop, loop->wal);
    for (size_t i = 0; i < loop->net.n_sent && !loop->exiting; i++) {
        const struct sent *sent = &loop->net.sent[i];
        struct host_conn *c = hmap_find(&loop->net.conns, sent->conn.v);
        if (c == NULL || c->state != CONN_OPEN) continue;
        c->unsent.len = 0;
        trace_put(&loop->trace, "sent", sent->conn.v, sent->taken);
        soon = server_sent(loop->server, sent->conn, sent->taken) || soon;
    }
    loop->net.n_sent = 0;
    if (loop->io != NULL) soon = io_proxy_report_sent(loop->io) || soon;
    loop->more = false;
    if (soon) (void)loop_event(loop, "more", 0, 0);
    net_report_failures(&loop->net);
}

/* Reports the duration of this iteration to the core, and logs a slow iteration so that
 * the operator can see why clients waited. */
static void record_iteration_time(struct loop *loop)
{
    const struct stopwatch *w = &loop->watch;
    const uint64_t now_ns = loop_now(loop).ns;
    const uint64_t took_ns = stopwatch_end(&loop->watch, now_ns, clock_coarse_ns());

    server_iteration_took(loop->server, took_ns);
    stall_log_add(&loop->stalls,
                  (struct stall){.took_ns = took_ns, .step = w->slowest, .step_ns = w->slowest_ns});
    log_stall(loop, now_ns, false);
}

static void end_iteration(struct loop *loop)
{
    struct server_actions actions = {0};

    if (loop->exiting) return;
    const uint64_t coarse_ns = clock_coarse_ns();
    loop->soon = false;
    pass_time(loop, coarse_ns);
    stopwatch_step(&loop->watch, "ending the iteration", coarse_ns);
    server_end_iteration(loop->server, &actions);
    trace_put(&loop->trace, "turn", actions.n, actions.wake_at.ns);
    loop->iteration_open = false;
    arm_wake(loop, actions.wake_at);

    submit_wal_ops(loop, &actions);
    stopwatch_step(&loop->watch, "sending", clock_coarse_ns());
    busy_thread_reclaim(loop->busy);
    send_all(loop, &actions);
    busy_thread_lend(loop->busy);
    stopwatch_step(&loop->watch, "actions", clock_coarse_ns());
    for (uint32_t i = 0; i < actions.n && !loop->exiting; i++)
        perform(loop, &actions.at[i]);
    /* A worker must get a connection's last send and its close together, so that the worker
     * copies the bytes that the socket does not accept. */
    if (loop->io != NULL) io_proxy_publish(loop->io);
    if (loop->writes) {
        wal_thread_perform(loop->wal);
        stopwatch_step(&loop->watch, "writing the log", clock_coarse_ns());
    }
    if (!loop->exiting) record_iteration_time(loop);
    busy_thread_set_working(loop->busy, false);
    report_results(loop);
    if (loop->members != NULL) members_file_update(loop->members, loop->server);
    if (!loop->exiting) notify_stage(&loop->systemd, server_stage(loop->server));
}

/* ---- thread results and signals ---- */

static void take_done(struct loop *loop)
{
    struct job_done done;
    uint64_t times, tag;

    if (read(loop->done_fd, &times, sizeof times) != (ssize_t)sizeof times) return;
    take_wal_done(loop, loop->wal);
    take_wal_done(loop, loop->syncer);
    take_wal_done(loop, loop->maker);
    if (reload_is_done(loop->reload) && loop_event(loop, "reload", 0, 0))
        reload_finish(loop->reload);
    for (struct cursor in = cursor_of(fetch_threads_take(loop->fetches));
         get_u64(&in, &tag) && loop_event(loop, "fetch done", tag, 0);)
        server_fetch_done(loop->server, tag);
    while (job_thread_take(loop->jobs, &done)) {
        if (rollback_is(done.job)) {
            rollback_done(loop, &done);
            continue;
        }
        if (!loop_event(loop, "job done", done.job->id, (uint64_t)done.error)) return;
        server_job_done(loop->server, done.job, done.error);
    }
}

/* Starts a graceful shutdown. A second signal exits without waiting, unless it arrives
 * within SECOND_SIGNAL_MS of the first. Such a quick repeat usually means that both the
 * terminal and a supervisor forwarded one Ctrl-C. */
static void on_stop_signal(uv_signal_t *handle, int number)
{
    struct loop *loop = handle->data;
    const uint64_t now_ns = clock_monotonic_ns();

    if (loop->stopping) {
        if (now_ns - loop->stop_ns < SECOND_SIGNAL_MS * NS_PER_MS || loop->exiting) return;
        begin_exit(loop,
                   &(struct server_action){
                       .code = 1,
                       .text = "second signal received: exiting without a leadership transfer"});
        return;
    }
    if (!loop_event(loop, "stop", (uint64_t)number, 0)) return;
    loop->stopping = true;
    loop->stop_ns = now_ns;
    notify_stopping(&loop->systemd);
    log_linef(loop->log, LOG_INFO, "stopping (%s)", number == SIGINT ? "SIGINT" : "SIGTERM");
    server_stop(loop->server);
}

static void on_hangup(uv_signal_t *handle, int number)
{
    const struct loop *loop = handle->data;

    (void)number;
    if (loop->exiting) return;
    if (loop->audit != NULL) audit_file_reopen(loop->audit);
    reload_request_all(loop->reload);
}

struct reload *loop_reload(const struct loop *loop)
{
    return loop->reload;
}

/* Wakes the loop. The other threads call this when they have results. */
static void notify(void *ctx)
{
    const struct loop *loop = ctx;
    const uint64_t one = 1;

    check(write(loop->done_fd, &one, sizeof one) == (ssize_t)sizeof one);
}

/* ---- polling ---- */

/* Waits for events and passes them to the core. Does not sleep if work is pending.
 * Returns true if libuv has events to process. */
static bool take_ready(struct loop *loop)
{
    struct epoll_event ready[SOCKET_BATCH_MAX];
    struct host_conn *conns[SOCKET_BATCH_MAX];
    bool uv = false, done = false, fine = false;
    uint32_t n_conns = 0;

    uv_update_time(&loop->uv);
    const bool has_work = loop->soon || loop->net.tls.is_due ||
                          (loop->io != NULL && !io_proxy_may_sleep(loop->io));
    const int n = epoll_wait(loop->ready_fd, ready, (int)loop->net.events_max,
                             has_work ? 0 : uv_backend_timeout(&loop->uv));
    for (int i = 0; i < n; i++) {
        void *what = ready[i].data.ptr;
        if (what == &loop->uv)
            uv = true;
        else if (what == &loop->done_fd)
            done = true;
        else if (what == &loop->fine_fd)
            fine = true;
        else if (what != &loop->io_fd)
            conns[n_conns++] = what;
    }
    if (n_conns > 0) loop->net.tls.had_input = true;
    net_receive(&loop->net, conns, n_conns);
    if (loop->io != NULL) io_proxy_receive(loop->io);
    if (done) take_done(loop);
    if (fine) take_fine(loop);
    return uv;
}

/* Polls once for events, and ends the event loop iteration if the server core has work.
 * libuv's callbacks run only after the ready connections have been read, because the
 * callbacks may free connections. libuv is run if it has events, a due timer or new
 * descriptors to watch. */
static void one_round(struct loop *loop)
{
    bool uv = take_ready(loop);

    if (!uv) {
        uv_update_time(&loop->uv);
        uv = uv_backend_timeout(&loop->uv) == 0;
    }
    if (uv) (void)uv_run(&loop->uv, UV_RUN_NOWAIT);
    if (loop->soon) end_iteration(loop);
    if (loop->soon && loop->writes)
        /* The event loop has just written to the WAL itself. Replies may be waiting for
         * that write, so end another iteration now to send them. */
        end_iteration(loop);
    if (loop->net.tls.is_due) tls_handshakes_run(&loop->net);
    if (loop->io != NULL) io_proxy_publish(loop->io);
}

/* ---- setup and teardown ---- */

static void init_handles(struct loop *loop)
{
    uv_loop_t *uv = &loop->uv;

    check(uv_timer_init(uv, &loop->wake) == 0);
    check(uv_timer_init(uv, &loop->rollback_again) == 0);
    check(uv_signal_init(uv, &loop->terminate) == 0);
    check(uv_signal_init(uv, &loop->interrupt) == 0);
    check(uv_signal_init(uv, &loop->hangup) == 0);
    loop->wake.data = loop->rollback_again.data = loop;
    loop->terminate.data = loop->interrupt.data = loop->hangup.data = loop;
}

/* Adds `fd` to the loop's epoll set, with `what` as the event's data. Returns false with
 * errno set on failure. `fd` may be the -1 that a failed call has just returned; the
 * result is then false, and errno keeps that call's error. */
static bool wait_for(struct loop *loop, int fd, void *what)
{
    struct epoll_event want = {.events = EPOLLIN, .data.ptr = what};

    return fd >= 0 && epoll_ctl(loop->ready_fd, EPOLL_CTL_ADD, fd, &want) == 0;
}

/* Returns 0 if the process can open the descriptors of uv_loop_init(), or else an errno.
 * libuv aborts the process if it cannot create its first pipe. */
static int check_spare_descriptors(void)
{
    int pair[2];

    if (pipe2(pair, O_CLOEXEC) != 0) return errno;
    const int third = dup(pair[0]), error = third < 0 ? errno : 0;
    if (third >= 0) close(third);
    close(pair[0]);
    close(pair[1]);
    return error;
}

/* Creates the descriptors that the loop sleeps on. Returns 0 or an errno. After an error
 * the process exits, so nothing is closed. */
static int open_descriptors(struct loop *loop)
{
    int error = check_spare_descriptors();

    if (error == 0) error = -uv_loop_init(&loop->uv);
    if (error != 0) return error;
    loop->ready_fd = epoll_create1(EPOLL_CLOEXEC);
    if (loop->ready_fd < 0) return errno;
    /* The timer must use the same clock as clock_monotonic_ns(), which supplies the
     * timer's expiry times. */
    loop->fine_fd = timerfd_create(CLOCK_BOOTTIME, TFD_CLOEXEC | TFD_NONBLOCK);
    if (!wait_for(loop, loop->fine_fd, &loop->fine_fd)) return errno;
    loop->done_fd = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK);
    if (!wait_for(loop, loop->done_fd, &loop->done_fd)) return errno;
    return wait_for(loop, uv_backend_fd(&loop->uv), &loop->uv) ? 0 : errno;
}

/* Starts the threads of --io-threads. Returns false with errno set on failure. */
static bool start_io_threads(struct loop *loop, const struct loop_config *config)
{
    /* The event is edge-triggered, which saves the system call that resets an eventfd. */
    struct epoll_event want = {.events = EPOLLIN | EPOLLET, .data.ptr = &loop->io_fd};

    if (config->settings->io_threads == 1) return true;
    loop->io_fd = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK);
    if (loop->io_fd < 0 || epoll_ctl(loop->ready_fd, EPOLL_CTL_ADD, loop->io_fd, &want) != 0)
        return false;
    loop->io = io_proxy_new(loop, config->settings, config->tls, loop->io_fd, IO_MUTANT_NONE);
    return loop->io != NULL && io_proxy_start(loop->io);
}

/* Starts all threads. On failure, returns false and writes an error message to `why`. */
static bool start_threads(struct loop *loop, const struct loop_config *config,
                          char why[LOOP_ERROR_MAX])
{
    loop->wal = wal_thread_start(config->wal_dir, false, notify, loop);
    if (loop->wal != NULL) loop->syncer = wal_thread_start(config->wal_dir, true, notify, loop);
    if (loop->syncer != NULL) loop->maker = wal_thread_start(config->wal_dir, true, notify, loop);
    if (loop->maker != NULL)
        loop->jobs = job_thread_start((struct job_engine){kv_rocksdb_run, config->engine}, notify,
                                      loop);
    if (loop->jobs != NULL)
        loop->fetches = fetch_threads_start(
            (struct fetch_config){kv_rocksdb_fetch, config->engine, notify, loop});
    if (loop->fetches != NULL) loop->busy = busy_thread_start();
    if (loop->busy == NULL) {
        snprintf(why, LOOP_ERROR_MAX,
                 "cannot start a thread: %s; raise the limit of processes (ulimit -u) or "
                 "of the address space (ulimit -v)",
                 strerror(errno));
        return false;
    }
    loop->net.busy = loop->busy;
    if (start_io_threads(loop, config)) return true;
    snprintf(why, LOOP_ERROR_MAX,
             "cannot start an I/O thread: %s; lower --io-threads, or raise the limit of "
             "open files (ulimit -n), of processes (ulimit -u) or of the address space "
             "(ulimit -v)",
             strerror(errno));
    return false;
}

/* Opens the peer port and the HTTP port. The client port is only bound, until the core
 * issues SERVER_READY. */
static bool open_ports(struct loop *loop, const struct config *c, char why[LOOP_ERROR_MAX])
{
    return listeners_bind(&loop->for_clients, loop, &c->client, "--client", why) &&
           listeners_bind(&loop->for_peers, loop, &c->peer, "--peer", why) &&
           listeners_open(&loop->for_peers, accept_peer, why) && http_listener_open(loop, c, why);
}

struct loop *loop_new(const struct loop_config *config, char why[LOOP_ERROR_MAX])
{
    struct loop *loop = calloc(1, sizeof *loop);

    exit_unless_allocated(loop);
    const int error = open_descriptors(loop);
    if (error != 0) {
        snprintf(why, LOOP_ERROR_MAX, "cannot create the event loop: %s; %s", strerror(error),
                 file_error_is_transient(error)
                     ? file_error_remedy(error)
                     : "check the limits and the system call filter of this process");
        free(loop);
        return NULL;
    }
    loop->log = config->log;
    loop->clients_max = config->clients_max;
    loop->admin.path = config->admin_socket;
    loop->rollback_dir = config->rollback_dir;
    loop->start_ns = clock_monotonic_ns();
    loop->fds_reserved = loop_fds_reserved(config->settings);
    loop->io_fd = -1;
    loop->next_id = 1;
    loop->audit = config->audit;
    loop->members = config->members;
    loop->reload = reload_new(config->settings, config->log, notify, loop);
    signal(SIGPIPE, SIG_IGN);
    init_handles(loop);
    net_init(&loop->net, &core_events, &loop->uv, loop->ready_fd);
    tls_handshakes_init(&loop->net, config->settings, config->tls);
    if (!socket_batch_uses_io_uring(loop->net.batch))
        log_line(loop->log, LOG_INFO,
                 "io_uring is not available: using one system call for each socket read "
                 "and write");
    if (open_ports(loop, config->settings, why) && start_threads(loop, config, why)) return loop;
    loop_free(loop);
    return NULL;
}

static bool has_sockets(const struct loop *loop)
{
    return loop->net.conns.count > 0 || (loop->io != NULL && io_proxy_sockets(loop->io) > 0);
}

int loop_run(struct loop *loop, struct server *server)
{
    loop->server = server;
    loop->systemd = notify_new(loop->log);
    fatal_lend_trace(&loop->trace);
    check(uv_signal_start(&loop->terminate, on_stop_signal, SIGTERM) == 0);
    check(uv_signal_start(&loop->interrupt, on_stop_signal, SIGINT) == 0);
    check(uv_signal_start(&loop->hangup, on_hangup, SIGHUP) == 0);
    /* Run the first iteration without waiting for an event, to perform the actions that
     * server_new() queued. */
    loop->soon = true;
    while (!loop->exiting || has_sockets(loop))
        one_round(loop);
    fatal_lend_trace(NULL);
    return loop->exit_code;
}

void loop_free(struct loop *loop)
{
    loop->exiting = loop->net.is_stopped = true;
    if (loop->io != NULL) io_proxy_free(loop->io);
    if (loop->wal != NULL) wal_thread_stop(loop->wal);
    if (loop->syncer != NULL) wal_thread_stop(loop->syncer);
    if (loop->maker != NULL) wal_thread_stop(loop->maker);
    if (loop->jobs != NULL) job_thread_stop(loop->jobs);
    if (loop->fetches != NULL) fetch_threads_stop(loop->fetches);
    reload_free(loop->reload);
    net_close_all(&loop->net);
    if (loop->busy != NULL) busy_thread_stop(loop->busy);
    http_listener_close(loop);
    net_free(&loop->net);
    if (loop->io_fd >= 0) close(loop->io_fd);
    close(loop->fine_fd);
    close(loop->done_fd);
    close(loop->ready_fd);
    for (struct kv_job *j; (j = rollback_take(&loop->rollback_late)) != NULL;)
        rollback_free(j);
    free(loop);
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Runs the event loop iterations, performs the core's actions, and handles timers and
 * signals. See loop.h. */
#include "host/loop/loop.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/eventfd.h>
#include <sys/timerfd.h>
#include <unistd.h>

#include "base/file_error.h"
#include "base/minmax.h"
#include "host/loop/loop_state.h"
#include "host/os/allocation.h"
#include "host/os/clock.h"

enum {
    SECOND_SIGNAL_MS = 2000,
    ROLLBACK_RETRY_MS = 1000,
    /* Minimum delay of the sub-millisecond timer. Without this minimum, the timers of
     * thousands of shards would wake the event loop constantly. */
    FINE_TIMER_MIN_NS = 250000,
    /* The core gets the current time again if one iteration has taken this long. */
    TIME_REFRESH_MS = 20,
    /* An iteration with more actions than this sends to the peers before the clients. */
    PEERS_FIRST_ACTIONS = 8,
};

struct instant loop_now(const struct loop *loop)
{
    return (struct instant){clock_monotonic_ns() - loop->start_ns};
}

uint32_t loop_fds_reserved(const struct config *config)
{
    uint32_t n = FDS_RESERVED + FDS_PER_IO_THREAD * ((uint32_t)config->io_threads - 1);

    for (enum client_port port = PORT_FIRST_EXTRA; port < N_CLIENT_PORTS; port++)
        if (config->extra_client[port].port != 0) n += LISTENERS_MAX;
    return n;
}

bool loop_get_thread_info_field(const struct loop *loop, const char *name, char *out,
                                size_t out_bytes)
{
    static const char prefix[] = "io_thread_", cpu_prefix[] = "io_thread_cpu_";
    const bool is_cpu = strncmp(name, cpu_prefix, strlen(cpu_prefix)) == 0;
    struct io_thread_usage usage = {loop->net.n_clients, CLOCK_THREAD_CPUTIME_ID};
    struct timespec cpu;

    if (strncmp(name, prefix, strlen(prefix)) != 0) return false;
    const size_t number = strtoul(name + strlen(is_cpu ? cpu_prefix : prefix), NULL, 10);
    if (number > 0 &&
        (loop->io == NULL || !io_proxy_get_thread_usage(loop->io, number - 1, &usage)))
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
static void update_server_time(struct loop *loop, uint64_t coarse_ns)
{
    const uint64_t busy_ns = busy_thread_take_busy_ns(loop->busy);
    const struct instant now = loop_now(loop);

    loop->time_set_at_ns = coarse_ns;
    server_set_time(loop->server, now, clock_wall());
    if (busy_ns > 0) server_was_busy(loop->server, busy_ns);
    stopwatch_begin(&loop->stopwatch, now.ns);
    busy_thread_set_in_iteration(loop->busy, true);
}

bool loop_begin_event(struct loop *loop, const char *what, uint64_t a, uint64_t b)
{
    if (loop->is_exiting) return false;
    trace_record_event(&loop->trace, what, a, b);
    const uint64_t coarse_ns = clock_coarse_ns();
    /* Update the core's time at an iteration's first event, because the loop may have slept. Update
     * it again after a long command. Otherwise a later event would see the time from before that
     * command, and an expired lease would look valid. */
    if (!loop->is_in_iteration || coarse_ns - loop->time_set_at_ns >= TIME_REFRESH_MS * NS_PER_MS)
        update_server_time(loop, coarse_ns);
    loop->is_in_iteration = loop->has_pending_work = true;
    stopwatch_begin_step(&loop->stopwatch, what, coarse_ns);
    return true;
}

static void on_fine_timer(struct loop *loop)
{
    uint64_t n_expirations;

    if (read(loop->fine_timer_fd, &n_expirations, sizeof n_expirations) !=
        (ssize_t)sizeof n_expirations)
        return;
    loop->fine_timer_at_ns = 0;
    loop->has_pending_work = true;
}

/* Arms the sub-millisecond timer. A timer that is already set to an earlier time is left
 * alone, because the iteration that it triggers sets the next timer. */
static void arm_fine_timer(struct loop *loop, struct instant wake, struct instant now)
{
    const uint64_t earliest = now.ns + FINE_TIMER_MIN_NS;
    const uint64_t at = loop->start_ns + (wake.ns < earliest ? earliest : wake.ns);
    const struct itimerspec spec = {
        .it_value = {(time_t)(at / NS_PER_SEC), (long)(at % NS_PER_SEC)},
    };

    if (loop->fine_timer_at_ns != 0 && loop->fine_timer_at_ns <= at) return;
    check(timerfd_settime(loop->fine_timer_fd, TFD_TIMER_ABSTIME, &spec, NULL) == 0);
    loop->fine_timer_at_ns = at;
}

/* Arranges for the core's next iteration to begin at `wake`, unless an event comes first. */
static void schedule_wakeup(struct loop *loop, struct instant wake, struct instant now)
{
    loop->wake_at.ns = 0;
    if (wake.ns == 0) return;
    if (wake.ns <= now.ns)
        loop->has_pending_work = true;
    else if (wake.ns < now.ns + NS_PER_MS)
        arm_fine_timer(loop, wake, now);
    else
        loop->wake_at = wake;
}

/* Logs the slowest recent event loop iteration (stall), if the rate limit in stall_log.h
 * allows a line or if `flush` is set. */
static void log_slow_iteration(struct loop *loop, uint64_t now_ns, bool flush)
{
    struct stall stall;
    char others[64] = "";

    if (!stall_log_take_due(&loop->stalls, now_ns, flush, &stall)) return;
    if (stall.count > 1)
        snprintf(others, sizeof others, "; the worst of %u since last logged", stall.count);
    log_linef(loop->log, LOG_INFO,
              "slow event loop iteration: %llu ms (slowest step: %s, about %llu ms)%s",
              (unsigned long long)(stall.duration_ns / NS_PER_MS), stall.step,
              (unsigned long long)(stall.step_ns / NS_PER_MS), others);
}

/* Starts the shutdown. Connections get a moment to write their last replies, and the loop
 * stops when the last connection has closed. */
static void begin_exit(struct loop *loop, const struct server_action *a)
{
    uint64_t at = 0;
    struct host_conn *c;

    loop->is_exiting = loop->net.is_stopped = true;
    loop->exit_code = a->code;
    if (a->code != SERVER_RESTART_CODE) systemd_notify_stopping(&loop->systemd);
    log_slow_iteration(loop, loop_now(loop).ns, true);
    if (a->text != NULL && a->text[0] != 0)
        log_line(loop->log, a->code == 0 ? LOG_INFO : LOG_ERROR, a->text);
    /* Closing a connection removes it from loop->net.conns, which invalidates the scan
     * position. So the scan restarts after each close. */
    while ((c = hmap_next_value(&loop->net.conns, &at)) != NULL) {
        if (c->state != CONN_LINGERING) {
            conn_close_gracefully(c);
            at = 0;
        }
    }
    if (loop->io != NULL) io_proxy_close_all(loop->io);
    for (enum client_port port = PORT_MAIN; port < N_CLIENT_PORTS; port++)
        listeners_close(&loop->client_listeners[port]);
    listeners_close(&loop->peer_listeners);
    http_listener_close(loop);
    admin_socket_close(loop);
    loop->has_pending_work = false;
    loop->wake_at.ns = 0;
    uv_timer_stop(&loop->rollback_retry_timer);
}

static bool listen_on_extra_ports(struct loop *loop, char text[LOOP_ERROR_MAX])
{
    for (enum client_port port = PORT_FIRST_EXTRA; port < N_CLIENT_PORTS; port++) {
        struct listeners *l = &loop->client_listeners[port];
        if (l->n == 0) continue;
        if (!listeners_listen(l, accept_client, text)) return false;
        log_linef(loop->log, LOG_INFO, "listening on %s for %s", text, l->flag);
    }
    return true;
}

static void listen_for_clients(struct loop *loop, const char *waiting)
{
    char text[LOOP_ERROR_MAX];

    admin_socket_open(loop);
    if (!listen_on_extra_ports(loop, text) ||
        !listeners_listen(&loop->client_listeners[PORT_MAIN], accept_client, text))
        begin_exit(loop, &(struct server_action){.code = 1, .text = text});
    else if (waiting != NULL)
        log_linef(loop->log, LOG_INFO, "listening on %s while %s", text, waiting);
    else
        log_linef(loop->log, LOG_INFO, "ready: clients are served on %s", text);
}

/* ---- storage jobs ---- */

/* This is both the request and the result of the job thread. */
struct job_result {
    struct kv_job *job;
    int error;
};

/* Runs checkpoints and other storage jobs on the job thread. */
static void run_jobs(void *engine, struct bytes requests, struct work_thread *t)
{
    const struct job_result *jobs = (const void *)requests.at;

    for (size_t i = 0; i < requests.len / sizeof *jobs; i++) {
        const struct job_result done = {jobs[i].job, kv_rocksdb_run_job(engine, jobs[i].job)};
        work_thread_report(t, &done, sizeof done);
    }
}

/* Passes a job to the job thread, which owns the job's memory until it reports the result. */
static void start_job(struct loop *loop, struct kv_job *job)
{
    work_thread_push(loop->jobs, &(struct job_result){job, 0}, sizeof(struct job_result));
    work_thread_submit(loop->jobs);
}

static void on_rollback_retry_timer(uv_timer_t *timer)
{
    struct loop *loop = timer->data;

    for (struct rollback_job *r; (r = loop->rollback_retries) != NULL; start_job(loop, &r->job))
        loop->rollback_retries = r->next_retry;
}

/* Handles a failure to write a file of discarded log entries in rollback/, by scheduling
 * a retry. Only a file's first failure is logged, so that a full disk does not flood the
 * server log. */
static void on_rollback_write_failed(struct loop *loop, struct rollback_job *r, int error)
{
    if (!r->has_failed)
        log_linef(loop->log, LOG_ERROR,
                  "cannot write rollback/%s: %s; retrying every second. Fix this before you "
                  "stop the server: writes that a snapshot replaced exist only in memory",
                  r->name, strerror(error));
    r->has_failed = true;
    r->next_retry = loop->rollback_retries;
    loop->rollback_retries = r;
    if (!loop->is_exiting)
        uv_timer_start(&loop->rollback_retry_timer, on_rollback_retry_timer, ROLLBACK_RETRY_MS, 0);
}

static void on_job_done(struct loop *loop, struct kv_job *job, int error)
{
    struct rollback_job *r = rollback_job_of(job);

    if (r == NULL) {
        if (loop_begin_event(loop, "job done", job->id, (uint64_t)error))
            server_on_job_done(loop->server, job, error);
    } else if (error != 0) {
        on_rollback_write_failed(loop, r, error);
    } else {
        if (r->has_failed)
            log_linef(loop->log, LOG_INFO, "wrote rollback/%s after retrying", r->name);
        if (loop_begin_event(loop, "rollback", r->group.v, 0))
            rollback_on_file_written(loop->server, r->group);
        free(r);
    }
}

/* ---- actions ---- */

static void perform_action(struct loop *loop, const struct server_action *a)
{
    struct host_conn *c = hmap_find(&loop->net.conns, a->conn.v);

    switch (a->kind) {
    /* perform_sends() has already performed this iteration's sends. */
    case SERVER_SEND: break;
    case SERVER_CLOSE:
        if (c != NULL)
            conn_close_gracefully(c);
        else if (loop->io != NULL)
            io_proxy_close(loop->io, a->conn);
        break;
    case SERVER_PAUSE:
    case SERVER_RESUME:
        if (c != NULL)
            conn_set_reading(c, a->kind == SERVER_RESUME);
        else if (loop->io != NULL)
            io_proxy_set_paused(loop->io, a->conn, a->kind == SERVER_PAUSE);
        break;
    case SERVER_CONNECT: dial_begin(conn_new(&loop->net, a->conn, CONN_PEER), a->text); break;
    /* submit_wal_ops() has already submitted this iteration's WAL operations. */
    case SERVER_WAL: break;
    case SERVER_JOB: start_job(loop, a->job); break;
    case SERVER_FETCH: fetch_threads_push(loop->fetches, a->bytes); break;
    case SERVER_ROLLBACK:
        start_job(loop, &rollback_job_new(loop->rollback_dir, a->group, a->text, a->bytes)->job);
        break;
    case SERVER_LOG: log_line(loop->log, a->level, a->text); break;
    case SERVER_EXIT: begin_exit(loop, a); break;
    case SERVER_READY: listen_for_clients(loop, a->text); break;
    case SERVER_BUSY_NOTICE:
        if (c != NULL && c->state == CONN_OPEN) busy_thread_add_conn(loop->busy, c, a->bytes);
        break;
    case SERVER_KEEPALIVE:
        if (c != NULL && c->state == CONN_OPEN) busy_thread_set_keepalive(loop->busy, c, a->bytes);
        break;
    }
}

/* Adds a SERVER_SEND action to the current batch of sends. */
static void batch_send(struct loop *loop, const struct server_action *a)
{
    struct host_conn *c = hmap_find(&loop->net.conns, a->conn.v);

    if (c != NULL && c->kind == CONN_PEER) busy_thread_pause_keepalives(loop->busy, c);
    if (c != NULL)
        conn_send(c, a->bytes);
    else if (loop->io == NULL || !io_proxy_send(loop->io, a->conn, a->bytes))
        return;
    loop->has_more_output = loop->has_more_output || a->has_more;
}

/* Performs all SERVER_SEND actions of an iteration. Each connection has at most one,
 * because the core waits for server_on_sent() before the next send.
 *
 * The core lists the clients first, which is best for a few replies. A hundred replies take as long
 * as a disk sync, though. The messages to the peers then go first, so that the followers sync the
 * next entries meanwhile. A server sends its messages on the connections that it has dialed. */
static void perform_sends(struct loop *loop, const struct server_actions *actions)
{
    const bool are_peers_first = actions->n > PEERS_FIRST_ACTIONS && loop->net.n_peers > 0;

    for (uint32_t i = 0; are_peers_first && i < actions->n; i++) {
        const struct server_action *a = &actions->at[i];
        if (a->kind == SERVER_SEND && conn_id_is_dialed(a->conn)) batch_send(loop, a);
    }
    for (uint32_t i = 0; i < actions->n; i++) {
        const struct server_action *a = &actions->at[i];
        if (a->kind == SERVER_SEND && !(are_peers_first && conn_id_is_dialed(a->conn)))
            batch_send(loop, a);
    }
    net_flush_sends(&loop->net);
}

static enum wal_thread_role wal_thread_for_op(const struct wal_op *op)
{
    if (op->kind == WAL_OP_CREATE) return WAL_CREATOR;
    return op->is_background ? WAL_SYNCER : WAL_WRITER;
}

/* Passes the WAL operations to their threads. This precedes all other actions, because
 * disk I/O takes longest and can run while the others are performed. */
static void submit_wal_ops(struct loop *loop, const struct server_actions *actions)
{
    for (uint32_t i = 0; i < actions->n; i++) {
        const struct wal_op *op = &actions->at[i].wal_op;
        if (actions->at[i].kind == SERVER_WAL)
            work_thread_push(loop->wal_threads[wal_thread_for_op(op)], op, sizeof *op);
    }
    for (size_t i = 0; i < N_WAL_THREADS; i++)
        work_thread_submit(loop->wal_threads[i]);
}

static void deliver_wal_results(struct loop *loop, struct work_thread *thread)
{
    const struct bytes results = work_thread_take_results(thread);
    const struct wal_op_result *done = (const void *)results.at;

    for (size_t i = 0; i < results.len / sizeof *done; i++) {
        const uint64_t took_ms = done[i].duration_ns / NS_PER_MS;
        /* Do not warn about a slow WAL_OP_CREATE. Creating a WAL segment writes the whole
         * file, which is slow on any disk. */
        if (took_ms >= SLOW_DISK_MS && done[i].kind != WAL_OP_CREATE)
            log_linef(loop->log, LOG_WARNING, "slow disk: a %s of the write-ahead log took %llu ms",
                      done[i].kind == WAL_OP_SYNC ? "sync" : "read or write",
                      (unsigned long long)took_ms);
        if (!loop_begin_event(loop, "wal done", done[i].op, (uint64_t)done[i].error)) return;
        server_on_wal_done(loop->server, done[i].op, done[i].error, done[i].n_read);
    }
}

/* Reports the results of this iteration's actions to the core. This must wait until all
 * actions are performed, because any call into the core invalidates the list of actions.
 * Most results cause no new work and therefore no extra iteration. */
static void report_action_results(struct loop *loop)
{
    bool has_work = loop->has_more_output;

    for (size_t i = 0; i < loop->net.n_send_results && !loop->is_exiting; i++) {
        const struct send_result *sent = &loop->net.send_results[i];
        struct host_conn *c = hmap_find(&loop->net.conns, sent->conn.v);
        if (c == NULL || c->state != CONN_OPEN) continue;
        c->unsent.len = 0;
        trace_record_event(&loop->trace, "sent", sent->conn.v, sent->n_sent);
        has_work = server_on_sent(loop->server, sent->conn, sent->n_sent) || has_work;
    }
    loop->net.n_send_results = 0;
    if (loop->io != NULL) has_work = io_proxy_report_sent(loop->io) || has_work;
    loop->has_more_output = false;
    if (has_work) (void)loop_begin_event(loop, "more", 0, 0);
    net_report_failures(&loop->net);
}

/* Reports the duration of this iteration to the core, and logs a slow iteration so that
 * the operator can see why clients waited. */
static void record_iteration_time(struct loop *loop, uint64_t now_ns)
{
    const struct stopwatch *w = &loop->stopwatch;
    const uint64_t took_ns = stopwatch_end(&loop->stopwatch, now_ns, clock_coarse_ns());

    server_record_iteration_time(loop->server, took_ns);
    stall_log_add(
        &loop->stalls,
        (struct stall){.duration_ns = took_ns, .step = w->slowest_step, .step_ns = w->slowest_ns});
    log_slow_iteration(loop, now_ns, false);
}

static void end_iteration(struct loop *loop)
{
    struct server_actions actions = {0};

    if (loop->is_exiting) return;
    const uint64_t coarse_ns = clock_coarse_ns();
    loop->has_pending_work = false;
    update_server_time(loop, coarse_ns);
    stopwatch_begin_step(&loop->stopwatch, "ending the iteration", coarse_ns);
    server_end_iteration(loop->server, &actions);
    trace_record_event(&loop->trace, "turn", actions.n, actions.wake_at.ns);
    loop->is_in_iteration = false;

    submit_wal_ops(loop, &actions);
    stopwatch_begin_step(&loop->stopwatch, "sending", clock_coarse_ns());
    busy_thread_reclaim_conns(loop->busy);
    perform_sends(loop, &actions);
    busy_thread_lend_idle_conns(loop->busy);
    stopwatch_begin_step(&loop->stopwatch, "actions", clock_coarse_ns());
    for (uint32_t i = 0; i < actions.n && !loop->is_exiting; i++)
        perform_action(loop, &actions.at[i]);
    /* A worker must get a connection's last send and its close together, so that the worker
     * copies the bytes that the socket does not accept. */
    if (loop->io != NULL) io_proxy_publish(loop->io);
    if (!loop->is_exiting) {
        const struct instant now = loop_now(loop);
        schedule_wakeup(loop, actions.wake_at, now);
        record_iteration_time(loop, now.ns);
    }
    busy_thread_set_in_iteration(loop->busy, false);
    report_action_results(loop);
    if (loop->members != NULL) members_file_update(loop->members, loop->server);
    if (!loop->is_exiting) systemd_notify_stage(&loop->systemd, server_startup_stage(loop->server));
}

/* ---- thread results and signals ---- */

static void deliver_thread_results(struct loop *loop)
{
    uint64_t tag;

    for (size_t i = 0; i < N_WAL_THREADS; i++)
        deliver_wal_results(loop, loop->wal_threads[i]);
    if (reload_is_done(loop->reload) && loop_begin_event(loop, "reload", 0, 0))
        reload_finish(loop->reload);
    for (struct cursor in = cursor_of(fetch_threads_take_results(loop->fetches));
         get_u64(&in, &tag) && loop_begin_event(loop, "fetch done", tag, 0);)
        server_on_fetch_done(loop->server, tag);
    const struct bytes results = work_thread_take_results(loop->jobs);
    const struct job_result *done = (const void *)results.at;
    for (size_t i = 0; i < results.len / sizeof *done; i++)
        on_job_done(loop, done[i].job, done[i].error);
}

/* Starts a graceful shutdown. A second signal exits without waiting, unless it arrives
 * within SECOND_SIGNAL_MS of the first. Such a quick repeat usually means that both the
 * terminal and a supervisor forwarded one Ctrl-C. */
static void on_stop_signal(uv_signal_t *handle, int number)
{
    struct loop *loop = handle->data;
    const uint64_t now_ns = clock_monotonic_ns();

    if (loop->is_stopping) {
        if (now_ns - loop->stop_signal_at_ns < SECOND_SIGNAL_MS * NS_PER_MS || loop->is_exiting)
            return;
        begin_exit(loop,
                   &(struct server_action){
                       .code = 1,
                       .text = "second signal received: exiting without a leadership transfer"});
        return;
    }
    if (!loop_begin_event(loop, "stop", (uint64_t)number, 0)) return;
    loop->is_stopping = true;
    loop->stop_signal_at_ns = now_ns;
    systemd_notify_stopping(&loop->systemd);
    log_linef(loop->log, LOG_INFO, "stopping (%s)", number == SIGINT ? "SIGINT" : "SIGTERM");
    server_stop(loop->server);
}

static void on_sighup(uv_signal_t *handle, int number)
{
    const struct loop *loop = handle->data;

    (void)number;
    if (!loop->is_exiting) loop_reload_all(loop);
}

void loop_reload_all(const struct loop *loop)
{
    if (loop->audit != NULL) audit_file_reopen(loop->audit);
    reload_request_all(loop->reload);
}

/* Wakes the loop. The other threads call this when they have results. */
static void wake_event_loop(void *ctx)
{
    const struct loop *loop = ctx;
    const uint64_t one = 1;

    check(write(loop->done_fd, &one, sizeof one) == (ssize_t)sizeof one);
}

/* ---- polling ---- */

/* Returns how long the loop may sleep, or -1 if only an event can end the sleep. */
static int sleep_limit_ms(struct loop *loop)
{
    if (loop->has_pending_work || loop->net.tls.has_runnable_handshakes ||
        (loop->io != NULL && !io_proxy_may_sleep(loop->io)))
        return 0;
    int uv_ms = uv_backend_timeout(&loop->uv);
    if (uv_ms > 0) {
        uv_update_time(&loop->uv);
        uv_ms = uv_backend_timeout(&loop->uv);
    }
    if (loop->wake_at.ns == 0) return uv_ms;

    const uint64_t now_ns = min_u64(loop_now(loop).ns, loop->wake_at.ns);
    const uint64_t core_ms = (loop->wake_at.ns - now_ns + NS_PER_MS - 1) / NS_PER_MS;
    return (int)min_u64(core_ms, uv_ms < 0 ? INT_MAX : (uint64_t)uv_ms);
}

/* Waits for events and passes them to the core. Does not sleep if work is pending.
 * Returns true if libuv has events to process. */
static bool poll_events(struct loop *loop)
{
    struct epoll_event ready[SOCKET_BATCH_MAX];
    struct host_conn *conns[SOCKET_BATCH_MAX];
    bool has_uv_events = false, has_thread_results = false, has_timer_fired = false;
    uint32_t n_conns = 0;

    const int n = epoll_wait(loop->epoll_fd, ready, (int)loop->net.events_max,
                             sleep_limit_ms(loop));
    uv_update_time(&loop->uv);
    for (int i = 0; i < n; i++) {
        void *source = ready[i].data.ptr;
        if (source == &loop->uv)
            has_uv_events = true;
        else if (source == &loop->done_fd)
            has_thread_results = true;
        else if (source == &loop->fine_timer_fd)
            has_timer_fired = true;
        else if (source != &loop->io_fd)
            conns[n_conns++] = source;
    }
    if (n_conns > 0) loop->net.tls.had_input = true;
    net_receive(&loop->net, conns, n_conns);
    if (loop->io != NULL) io_proxy_receive(loop->io);
    if (has_thread_results) deliver_thread_results(loop);
    if (has_timer_fired) on_fine_timer(loop);
    if (!loop->has_pending_work && loop->wake_at.ns != 0)
        loop->has_pending_work = loop->wake_at.ns <= loop_now(loop).ns;
    return has_uv_events;
}

/* Polls once for events, and ends the event loop iteration if the server core has work.
 * libuv's callbacks run only after the ready connections have been read, because the
 * callbacks may free connections. libuv is run if it has events, a due timer or new
 * descriptors to watch. */
static void run_loop_once(struct loop *loop)
{
    if (poll_events(loop) || uv_backend_timeout(&loop->uv) == 0)
        (void)uv_run(&loop->uv, UV_RUN_NOWAIT);
    if (loop->has_pending_work) end_iteration(loop);
    if (loop->net.tls.has_runnable_handshakes) tls_handshakes_run(&loop->net);
    if (loop->io != NULL) io_proxy_publish(loop->io);
}

/* ---- setup and teardown ---- */

static void init_uv_handles(struct loop *loop)
{
    uv_loop_t *uv = &loop->uv;

    check(uv_timer_init(uv, &loop->rollback_retry_timer) == 0);
    check(uv_signal_init(uv, &loop->sigterm) == 0);
    check(uv_signal_init(uv, &loop->sigint) == 0);
    check(uv_signal_init(uv, &loop->sighup) == 0);
    loop->rollback_retry_timer.data = loop;
    loop->sigterm.data = loop->sigint.data = loop->sighup.data = loop;
}

/* Adds `fd` to the loop's epoll set, with `what` as the event's data. Returns false with
 * errno set on failure. `fd` may be the -1 that a failed call has just returned; the
 * result is then false, and errno keeps that call's error. */
static bool add_to_epoll(struct loop *loop, int fd, void *what)
{
    struct epoll_event event = {.events = EPOLLIN, .data.ptr = what};

    return fd >= 0 && epoll_ctl(loop->epoll_fd, EPOLL_CTL_ADD, fd, &event) == 0;
}

/* Creates an eventfd with which other threads wake the loop, and stores it in `fd`. Returns false
 * with errno set on failure. The event is edge-triggered, which saves the system call that resets
 * an eventfd. */
static bool open_wakeup_fd(struct loop *loop, int *fd)
{
    struct epoll_event event = {.events = EPOLLIN | EPOLLET, .data.ptr = fd};

    *fd = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK);
    return *fd >= 0 && epoll_ctl(loop->epoll_fd, EPOLL_CTL_ADD, *fd, &event) == 0;
}

void loop_prepare_process(void)
{
    int pair[2];
    uv_loop_t first;

    if (pipe2(pair, O_CLOEXEC) != 0) return;
    const int third = dup(pair[0]);
    if (third >= 0) close(third);
    close(pair[0]);
    close(pair[1]);
    if (third >= 0 && uv_loop_init(&first) == 0) check(uv_loop_close(&first) == 0);
}

/* Creates the descriptors that the loop sleeps on. Returns 0 or an errno. After an error
 * the process exits, so nothing is closed. */
static int open_loop_descriptors(struct loop *loop)
{
    const int error = -uv_loop_init(&loop->uv);

    if (error != 0) return error;
    loop->epoll_fd = epoll_create1(EPOLL_CLOEXEC);
    if (loop->epoll_fd < 0) return errno;
    /* The timer must use the same clock as clock_monotonic_ns(), which supplies the
     * timer's expiry times. */
    loop->fine_timer_fd = timerfd_create(CLOCK_BOOTTIME, TFD_CLOEXEC | TFD_NONBLOCK);
    if (!add_to_epoll(loop, loop->fine_timer_fd, &loop->fine_timer_fd)) return errno;
    if (!open_wakeup_fd(loop, &loop->done_fd)) return errno;
    return add_to_epoll(loop, uv_backend_fd(&loop->uv), &loop->uv) ? 0 : errno;
}

/* Starts the threads of --io-threads. Returns false with errno set on failure. */
static bool start_io_threads(struct loop *loop, const struct loop_config *config)
{
    if (config->settings->io_threads == 1) return true;
    if (!open_wakeup_fd(loop, &loop->io_fd)) return false;
    loop->io = io_proxy_new(loop, config->settings, config->tls, loop->io_fd, IO_MUTANT_NONE);
    return loop->io != NULL && io_proxy_start(loop->io);
}

/* Starts all threads. On failure, returns false and writes an error message to `why`. */
static bool start_threads(struct loop *loop, const struct loop_config *config,
                          char why[LOOP_ERROR_MAX])
{
    size_t n = 0;

    for (; n < N_WAL_THREADS; n++) {
        loop->wal_threads[n] = work_thread_start((struct work_config){
            wal_thread_perform, &loop->wal_dirs[n], n != WAL_WRITER, wake_event_loop, loop});
        if (loop->wal_threads[n] == NULL) break;
    }
    if (n == N_WAL_THREADS)
        loop->jobs = work_thread_start(
            (struct work_config){run_jobs, config->engine, true, wake_event_loop, loop});
    if (loop->jobs != NULL)
        loop->fetches = fetch_threads_start(
            (struct fetch_config){kv_rocksdb_fetch, config->engine, wake_event_loop, loop});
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

/* Opens the peer port and the HTTP port. The client ports are only bound, until the core
 * issues SERVER_READY. */
static bool open_ports(struct loop *loop, const struct config *c, char why[LOOP_ERROR_MAX])
{
    for (enum client_port port = PORT_FIRST_EXTRA; port < N_CLIENT_PORTS; port++)
        if (c->extra_client[port].port != 0 &&
            !listeners_bind(&loop->client_listeners[port], loop, &c->extra_client[port],
                            config_client_port_flag(port), why))
            return false;
    return listeners_bind(&loop->client_listeners[PORT_MAIN], loop, &c->client, "--client", why) &&
           listeners_bind(&loop->peer_listeners, loop, &c->peer, "--peer", why) &&
           listeners_listen(&loop->peer_listeners, accept_peer, why) &&
           http_listener_open(loop, c, why);
}

struct loop *loop_new(const struct loop_config *config, char why[LOOP_ERROR_MAX])
{
    struct loop *loop = calloc_or_exit(1, sizeof *loop);

    const int error = open_loop_descriptors(loop);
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
    loop->admin.path = config->dir->admin_socket;
    loop->rollback_dir = config->dir->rollback;
    loop->start_ns = clock_monotonic_ns();
    loop->fds_reserved = loop_fds_reserved(config->settings);
    loop->io_fd = -1;
    loop->next_conn_id = 1;
    loop->audit = config->audit;
    loop->members = config->members;
    loop->reload = reload_new(config->settings, config->log, wake_event_loop, loop);
    for (size_t i = 0; i < N_WAL_THREADS; i++)
        wal_dir_init(&loop->wal_dirs[i], config->dir->wal);
    signal(SIGPIPE, SIG_IGN);
    init_uv_handles(loop);
    net_init(&loop->net, &core_events, &loop->uv, loop->epoll_fd);
    tls_handshakes_init(&loop->net, config->settings, config->tls);
    if (!socket_batch_uses_io_uring(loop->net.batch))
        log_line(loop->log, LOG_INFO,
                 "io_uring is not available: using one system call for each socket read "
                 "and write");
    if (open_ports(loop, config->settings, why) && start_threads(loop, config, why)) return loop;
    loop_free(loop);
    return NULL;
}

static bool has_open_sockets(const struct loop *loop)
{
    return loop->net.conns.count > 0 || (loop->io != NULL && io_proxy_socket_count(loop->io) > 0);
}

static void mask_sighup(int how)
{
    sigset_t signals;

    sigemptyset(&signals);
    sigaddset(&signals, SIGHUP);
    check(pthread_sigmask(how, &signals, NULL) == 0);
}

void loop_defer_sighup(void)
{
    mask_sighup(SIG_BLOCK);
}

int loop_run(struct loop *loop, struct server *server)
{
    loop->server = server;
    loop->systemd = systemd_notifier_new(loop->log);
    fatal_register_trace(&loop->trace);
    check(uv_signal_start(&loop->sigterm, on_stop_signal, SIGTERM) == 0);
    check(uv_signal_start(&loop->sigint, on_stop_signal, SIGINT) == 0);
    check(uv_signal_start(&loop->sighup, on_sighup, SIGHUP) == 0);
    mask_sighup(SIG_UNBLOCK);
    /* Run the first iteration without waiting for an event, to perform the actions that
     * server_new() queued. */
    loop->has_pending_work = true;
    while (!loop->is_exiting || has_open_sockets(loop))
        run_loop_once(loop);
    fatal_register_trace(NULL);
    return loop->exit_code;
}

void loop_free(struct loop *loop)
{
    loop->is_exiting = loop->net.is_stopped = true;
    if (loop->io != NULL) io_proxy_free(loop->io);
    for (size_t i = 0; i < N_WAL_THREADS; i++) {
        work_thread_stop(loop->wal_threads[i]);
        wal_dir_free(&loop->wal_dirs[i]);
    }
    work_thread_stop(loop->jobs);
    if (loop->fetches != NULL) fetch_threads_stop(loop->fetches);
    reload_free(loop->reload);
    net_close_all(&loop->net);
    if (loop->busy != NULL) busy_thread_stop(loop->busy);
    http_listener_close(loop);
    net_free(&loop->net);
    if (loop->io_fd >= 0) close(loop->io_fd);
    close(loop->fine_timer_fd);
    close(loop->done_fd);
    close(loop->epoll_fd);
    for (struct rollback_job *r; (r = loop->rollback_retries) != NULL; free(r))
        loop->rollback_retries = r->next_retry;
    free(loop);
}

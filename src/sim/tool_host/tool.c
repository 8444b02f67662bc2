/* SPDX-License-Identifier: Apache-2.0 */
/* Starts the processes of tools, and executes their calls on the simulated network. See tool.h. */
#include "sim/tool_host/tool.h"

#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <sys/mman.h>
#include <sys/socket.h>
#include <sys/time.h>
#include <sys/wait.h>
#include <unistd.h>

#include "base/dlist.h"
#include "base/minmax.h"
#include "libclient/tool_mutant.h"
#include "sim/tool_host/directory.h"

enum {
    CALL_NS = 20000, /* The virtual time of a call that does not wait. */
    CPU_SECONDS_MAX = 60,
    WOULD_BLOCK = INT32_MIN,
};

/* ---- output ---- */

const char *tool_output(struct tool *t)
{
    char text[4096];
    ssize_t n;

    while (t->output_fd >= 0 &&
           (n = pread(t->output_fd, text, sizeof text, (off_t)t->output.len)) > 0) {
        buf_put(&t->output, text, (size_t)n);
        world_log(t->world, "%s: %.*s", t->name, (int)n - (text[n - 1] == '\n'), text);
    }
    buf_put_u8(&t->output, 0);
    t->output.len--;
    return (const char *)t->output.at;
}

/* ---- sockets ---- */

static void on_timer(void *ctx, uint64_t timer_id, uint64_t unused);

/* Schedules the next attempt to complete the tool's call, and cancels the previous one. */
static void wake_at(struct tool *t, uint64_t at_ns)
{
    timeline_schedule(&t->world->time, at_ns, on_timer, t, ++t->timer_id, 0);
}

static void on_socket_event(struct sim_conn *c, enum input_kind kind)
{
    struct tool *t = c->ctx;

    c->is_connected |= kind == INPUT_OPEN;
    CONTAINER_OF(c, struct tool_socket, conn)->is_closed |= kind == INPUT_CLOSED ||
                                                            kind == INPUT_DIAL_FAILED;
    wake_at(t, t->world->time.now_ns + CALL_NS);
}

static struct tool_socket *dial_server(struct tool *t, const char *address)
{
    struct world *const clusters[] = {t->source, t->world};
    struct tool_socket *s = mem_alloc_zeroed(&t->world->mem, sizeof *s);

    for (size_t i = 0; i < 2; i++)
        for (uint32_t m = 0; m < clusters[i]->plan->machines; m++)
            if (strcmp(clusters[i]->machines[m].client_address, address) == 0)
                s->conn = sim_conn_new(clusters[i], ATTACHED_NODE, m, NULL, t);
    if (s->conn.world == NULL)
        world_fail(t->world, "%s dials \"%s\", which is no machine's address", t->name, address);
    s->conn.on_net_event = on_socket_event;
    (void)sim_conn_ensure_connected(&s->conn, false);
    return s;
}

static void close_socket(struct tool *t, int fd)
{
    struct tool_socket *s = t->sockets[fd];

    if (s == NULL) return;
    if (s->conn.is_connected) net_close(&s->conn.world->net, s->conn.stream, 0);
    s->conn.stream = NULL;
    t->sockets[fd] = NULL;
}

static int64_t try_connect(struct tool *t)
{
    struct tool_socket **s = &t->sockets[t->call.number];

    if (*s == NULL) *s = dial_server(t, (const char *)t->payload.at);
    return (*s)->conn.is_connected ? 0 : (*s)->is_closed ? -ECONNREFUSED : WOULD_BLOCK;
}

static int64_t try_send(struct tool *t, const struct tool_socket *s)
{
    if (s->is_closed) return -EPIPE;
    const size_t n = net_send(&s->conn.world->net, s->conn.stream, 0, buf_bytes(&t->payload));
    return n > 0 ? (int64_t)n : WOULD_BLOCK;
}

static int64_t try_receive(struct tool *t, const struct tool_socket *s)
{
    const struct buf *in = net_receive_buffer(s->conn.stream, 0);
    const size_t n = min_u64(in->len, t->call.result_len_max);

    if (n == 0) return s->is_closed ? 0 : WOULD_BLOCK;
    buf_put(&t->payload, in->at, n);
    net_consume_received(&s->conn.world->net, s->conn.stream, 0, n);
    return (int64_t)n;
}

static int64_t try_poll(struct tool *t)
{
    struct pollfd *fds = (void *)t->payload.at;
    int64_t n = 0;

    for (size_t i = 0; i < t->payload.len / sizeof *fds; i++) {
        const struct tool_socket *s = fds[i].fd >= 0 ? t->sockets[fds[i].fd] : NULL;
        int ready = 0;
        if (s != NULL && (s->is_closed || net_receive_buffer(s->conn.stream, 0)->len > 0))
            ready |= POLLIN;
        if (s != NULL && (s->is_closed || net_send_space(s->conn.stream, 0) > 0)) ready |= POLLOUT;
        fds[i].revents = (short)(ready & fds[i].events);
        n += fds[i].revents != 0;
    }
    return n > 0 ? n : WOULD_BLOCK;
}

/* ---- calls ---- */

/* Returns the result of the tool's call, or WOULD_BLOCK. */
static int64_t try_call(struct tool *t)
{
    switch (t->call.kind) {
    case CALL_CONNECT: return try_connect(t);
    case CALL_SEND: return try_send(t, t->sockets[t->call.number]);
    case CALL_RECEIVE: return try_receive(t, t->sockets[t->call.number]);
    case CALL_POLL: return try_poll(t);
    case CALL_CLOSE: close_socket(t, t->call.number); break;
    case CALL_EXIT: check(false); break;
    }
    return 0;
}

static void end_process(struct tool *t, int exit_code)
{
    kill(t->pid, SIGKILL);
    (void)waitpid(t->pid, NULL, 0);
    (void)tool_output(t);
    close(t->channel);
    close(t->output_fd);
    for (int fd = 0; fd < TOOL_SOCKETS_MAX; fd++)
        close_socket(t, fd);
    t->output_fd = -1;
    t->is_running = false;
    t->exit_code = exit_code;
    world_log(t->world, "%s ends with %d", t->name, exit_code);
}

/* Waits in real time until the tool makes its next call. */
static void receive_call(struct tool *t)
{
    struct world *w = t->world;

    const bool has_call = channel_read(t->channel, &t->call, sizeof t->call);
    if (!has_call && t->pending_signal != 0) { /* The tool had no handler for the signal. */
        end_process(t, -1);
        return;
    }
    t->pending_signal = 0;
    t->payload.len = 0;
    if (has_call) buf_reserve(&t->payload, t->call.len);
    if (!has_call || !channel_read(t->channel, t->payload.at, t->call.len))
        world_fail(w, "%s has crashed: %s", t->name, tool_output(t));
    t->payload.len = t->call.len;
    if (w->verbose) (void)tool_output(t);
    world_add_to_trace(t->source, w->time.now_ns, t->call.kind);
    const bool is_fatal = t->call.kind == CALL_SEND && t->fatal_text != NULL &&
                          memmem(t->payload.at, t->payload.len, t->fatal_text,
                                 strlen(t->fatal_text)) != NULL &&
                          t->n_passes-- == 0;
    if (t->call.kind == CALL_EXIT || is_fatal) {
        end_process(t, is_fatal ? -1 : t->call.number);
        return;
    }
    t->deadline_ns = t->call.timeout_ns == TOOL_NO_TIMEOUT
                         ? UINT64_MAX
                         : w->time.now_ns + (uint64_t)t->call.timeout_ns;
    wake_at(t, w->time.now_ns + CALL_NS);
}

static void return_from_call(struct tool *t, int64_t value)
{
    const bool has_payload = t->call.kind == CALL_RECEIVE || t->call.kind == CALL_POLL;
    const struct tool_result result = {value, t->pending_signal, t->world->time.now_ns,
                                       has_payload ? t->payload.len : 0};

    (void)channel_write(t->channel, (struct bytes){(const uint8_t *)&result, sizeof result},
                        (struct bytes){t->payload.at, result.len});
    receive_call(t);
}

static void on_timer(void *ctx, uint64_t timer_id, uint64_t unused)
{
    struct tool *t = ctx;
    const uint64_t now_ns = t->world->time.now_ns;

    (void)unused;
    if (!t->is_running || timer_id != t->timer_id) return;
    if (now_ns < t->suspended_until_ns) {
        wake_at(t, t->suspended_until_ns);
        return;
    }
    const int64_t value = try_call(t);
    if (value != WOULD_BLOCK)
        return_from_call(t, value);
    else if (now_ns >= t->deadline_ns)
        return_from_call(t, t->call.kind == CALL_POLL      ? 0
                            : t->call.kind == CALL_CONNECT ? -ETIMEDOUT
                                                           : -EAGAIN);
    else if (t->deadline_ns != UINT64_MAX)
        wake_at(t, t->deadline_ns);
}

/* ---- processes ---- */

static void prepare_child(const struct tool *t, const char *directory)
{
    const bool is_ready = chdir(directory) == 0 && dup2(t->output_fd, STDOUT_FILENO) >= 0 &&
                          dup2(t->output_fd, STDERR_FILENO) >= 0;

    check(is_ready);
    close(t->channel);
    (void)setitimer(ITIMER_PROF, &(struct itimerval){.it_value.tv_sec = CPU_SECONDS_MAX}, NULL);
    tool_mutant = t->source->mutant;
}

struct tool *tool_start(struct world *w, struct world *source, const char *name,
                        int (*main)(const void *arg), const void *arg)
{
    struct tool *t = mem_alloc_zeroed(&w->mem, sizeof *t);
    int ends[2];

    /* Keep the new descriptors from taking the place of a missing report pipe. */
    if (fcntl(REPORT_FD, F_GETFD) < 0) (void)open("/dev/null", O_RDONLY);
    fflush(stdout);
    const char *directory = tool_directory();
    const bool has_channel = socketpair(AF_UNIX, SOCK_STREAM, 0, ends) == 0;
    check(has_channel);
    *t = (struct tool){.is_running = true, .world = w, .source = source, .channel = ends[0]};
    t->output_fd = memfd_create("output", 0);
    t->payload = t->output = buf_new(&w->mem);
    snprintf(t->name, sizeof t->name, "%s", name);
    const struct tool_environment environment = {
        ends[1], prng_next(&w->server_prng), w->time.now_ns,
        world_true_wall_time(w).ms - (int64_t)(w->time.now_ns / NS_PER_MS)};
    t->pid = fork();
    check(t->pid >= 0);
    if (t->pid == 0) {
        prepare_child(t, directory);
        system_calls_run(environment, main, arg);
    }
    close(ends[1]);
    world_log(w, "%s starts", t->name);
    receive_call(t);
    return t;
}

void tool_kill(struct tool *t)
{
    if (t != NULL && t->is_running) end_process(t, -1);
}

void tool_kill_at_text(struct tool *t, const char *text, uint32_t n_passes)
{
    t->fatal_text = text;
    t->n_passes = n_passes;
}

void tool_terminate(struct tool *t)
{
    t->pending_signal = SIGTERM;
}

void tool_suspend(struct tool *t, uint64_t duration_ns)
{
    t->suspended_until_ns = t->world->time.now_ns + duration_ns;
    world_log(t->world, "%s is suspended for %.3f s", t->name, (double)duration_ns / 1e9);
}

struct cli_target tool_address(const struct machine *m)
{
    static const struct cli_credentials none;
    struct cli_target target = {.credentials = &none};
    const bool is_valid = endpoint_parse(bytes_of_str(m->client_address), &target.server);

    check(is_valid);
    return target;
}

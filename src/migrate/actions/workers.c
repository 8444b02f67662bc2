/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the child processes of workers.h. */
#include "migrate/actions/workers.h"

#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>

#include "libclient/report.h"

enum { LINE_BYTES = 8192, SIGNAL_CHECK_MS = 200 };

/* The pipe from a child's stdout or stderr. */
struct child_output {
    int fd;           /* -1 once the child has closed the pipe. */
    bool is_mid_line; /* The start of a line longer than LINE_BYTES has been printed. */
    size_t len;
    char text[LINE_BYTES];
};

struct child {
    const struct worker *worker;
    pid_t pid; /* 0 unless the child is running. */
    struct child_output out, err;
};

/* ---- output ---- */

static void print_piece(const struct child *c, struct child_output *o, const char *text, size_t len,
                        bool json)
{
    static const char program[] = "sennit: ";
    FILE *to = o == &c->out ? stdout : stderr;
    const bool ends_line = text[len - 1] == '\n';
    size_t skipped = 0;

    if (!o->is_mid_line && to == stderr) {
        if (len > strlen(program) && memcmp(text, program, strlen(program)) == 0)
            skipped = strlen(program);
        fprintf(to, "%s[%s] ", program, c->worker->label);
    } else if (!o->is_mid_line && json && text[0] == '{') {
        skipped = 1;
        fprintf(to, "{\"master\":\"%s\",", c->worker->label);
    } else if (!o->is_mid_line) {
        fprintf(to, "[%s] ", c->worker->label);
    }
    fwrite(text + skipped, 1, len - skipped, to);
    fflush(to);
    o->is_mid_line = !ends_line;
}

/* Reads from the pipe, and prints the complete lines. */
static void forward_output(const struct child *c, struct child_output *o, bool json)
{
    const ssize_t n = read(o->fd, o->text + o->len, sizeof o->text - o->len);
    size_t start = 0;

    if (n < 0 && errno == EINTR) return;
    if (n > 0) {
        o->len += (size_t)n;
    } else {
        close(o->fd);
        o->fd = -1;
        if (o->len > 0 || o->is_mid_line) o->text[o->len++] = '\n';
    }
    for (size_t i = 0; i < o->len; i++) {
        if (o->text[i] != '\n' && i + 1 - start < sizeof o->text) continue;
        print_piece(c, o, o->text + start, i + 1 - start, json);
        start = i + 1;
    }
    o->len -= start;
    memmove(o->text, o->text + start, o->len);
}

/* ---- processes ---- */

static volatile sig_atomic_t n_signals;

static void count_signal(int number)
{
    (void)number;
    n_signals++;
}

static void handle_signals(void (*handler)(int))
{
    const struct sigaction action = {.sa_handler = handler, .sa_flags = SA_RESTART};

    sigaction(SIGINT, &action, NULL);
    sigaction(SIGTERM, &action, NULL);
}

[[noreturn]] static void run_child(const struct worker *w, pid_t parent, int out, int err)
{
    prctl(PR_SET_PDEATHSIG, SIGKILL);
    handle_signals(SIG_DFL);
    if (getppid() != parent || dup2(out, STDOUT_FILENO) < 0 || dup2(err, STDERR_FILENO) < 0)
        _exit(1);
    const int exit_code = w->run(w->context, w->index);
    _exit(fflush(stdout) == 0 ? exit_code : 1);
}

static bool start_child(struct child *c)
{
    const pid_t parent = getpid();
    int out[2] = {-1, -1}, err[2] = {-1, -1};

    fflush(stdout);
    const pid_t pid = pipe2(out, O_CLOEXEC) == 0 && pipe2(err, O_CLOEXEC) == 0 ? fork() : -1;
    if (pid == 0) run_child(c->worker, parent, out[1], err[1]);
    if (pid < 0)
        print_problem("cannot start a process for %s: %s", c->worker->label, strerror(errno));
    if (out[1] >= 0) close(out[1]);
    if (err[1] >= 0) close(err[1]);
    c->pid = pid > 0 ? pid : 0;
    c->out.fd = out[0];
    c->err.fd = err[0];
    return pid > 0;
}

/* Waits for a child that has closed both pipes. Returns whether the child has exited with 0. */
static bool reap_child(struct child *c, bool was_terminated)
{
    int status = 0;
    pid_t result;

    while ((result = waitpid(c->pid, &status, 0)) < 0 && errno == EINTR)
        continue;
    c->pid = 0;
    if (WIFSIGNALED(status) && !was_terminated)
        print_problem("[%s] the process was ended by signal %d", c->worker->label,
                      WTERMSIG(status));
    return result > 0 && status == 0;
}

/* Waits for output, and prints it. Returns false if all pipes are closed. */
static bool poll_children(struct child *children, uint32_t n, struct pollfd *fds, bool json)
{
    bool has_pipe = false;

    for (size_t i = 0; i < n; i++) {
        fds[2 * i] = (struct pollfd){.fd = children[i].out.fd, .events = POLLIN};
        fds[2 * i + 1] = (struct pollfd){.fd = children[i].err.fd, .events = POLLIN};
        has_pipe |= children[i].out.fd >= 0 || children[i].err.fd >= 0;
    }
    if (!has_pipe || poll(fds, 2 * (nfds_t)n, SIGNAL_CHECK_MS) < 0) return has_pipe;
    for (size_t i = 0; i < n; i++) {
        if (fds[2 * i].revents != 0) forward_output(&children[i], &children[i].out, json);
        if (fds[2 * i + 1].revents != 0) forward_output(&children[i], &children[i].err, json);
    }
    return true;
}

bool workers_run(const struct worker *workers, uint32_t n, bool json)
{
    struct child *children = calloc(n, sizeof *children);
    struct pollfd *fds = calloc(2 * (size_t)n, sizeof *fds);
    bool ok = true, is_terminating = false;
    int n_sent = 0;

    check(children != NULL && fds != NULL);
    signal(SIGCHLD, SIG_DFL); /* An inherited SIG_IGN would discard the exit codes. */
    for (uint32_t i = 0; i < n; i++) {
        children[i].worker = &workers[i];
        children[i].out.fd = children[i].err.fd = -1;
        ok = ok && start_child(&children[i]);
    }
    handle_signals(count_signal);
    do {
        is_terminating |= n_signals > 0;
        for (struct child *c = children; c < children + n; c++)
            if (c->pid != 0 && c->out.fd < 0 && c->err.fd < 0) ok &= reap_child(c, is_terminating);
        /* SIGTERM lets an import without PSYNC restore its source's setting. */
        const int n_due = n_signals > 0 ? n_signals : !ok;
        for (struct child *c = children; n_sent < n_due && c < children + n; c++)
            if (c->pid != 0) kill(c->pid, SIGTERM);
        n_sent = n_due;
        is_terminating |= !ok;
    } while (poll_children(children, n, fds, json));
    handle_signals(SIG_DFL);
    free(children);
    free(fds);
    return ok;
}

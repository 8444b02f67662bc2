/* SPDX-License-Identifier: Apache-2.0 */
/* Starts a child process, logs its output and collects its exit code. See child.h. */
#include "host/jobs/child.h"

#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <spawn.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>

#include "host/config/config.h"
#include "host/os/allocation.h"

enum { READ_BYTES = 16384 };

/* ---- starting ---- */

/* Returns the environment without the variables that are meant for the server. */
static char **filter_environment(void)
{
    size_t n = 0;

    while (environ[n] != NULL)
        n++;
    char **filtered = calloc_or_exit(n + 1, sizeof *filtered);
    n = 0;
    for (char **at = environ; *at != NULL; at++)
        if (!bytes_start_with(bytes_of_str(*at), CONFIG_VARIABLE_PREFIX) &&
            !bytes_start_with(bytes_of_str(*at), "NOTIFY_SOCKET="))
            filtered[n++] = *at;
    return filtered;
}

static void init_attributes(posix_spawnattr_t *attributes)
{
    sigset_t all, none;

    sigfillset(&all);
    sigemptyset(&none);
    check(posix_spawnattr_init(attributes) == 0);
    posix_spawnattr_setsigdefault(attributes, &all);
    posix_spawnattr_setsigmask(attributes, &none);
    posix_spawnattr_setflags(attributes, POSIX_SPAWN_SETSIGDEF | POSIX_SPAWN_SETSIGMASK |
                                             POSIX_SPAWN_SETPGROUP);
}

/* Returns 0 or an errno. Unlike fork(), posix_spawn() does not copy the server's page tables. */
static int spawn(pid_t *pid, const char *const *args, int stdout_fd, int stderr_fd, int result_fd)
{
    char parent[16];
    const char *argv[CHILD_ARGS_MAX + 4] = {"sennit", "job", parent};
    posix_spawn_file_actions_t files;
    posix_spawnattr_t attributes;
    char **environment = filter_environment();

    snprintf(parent, sizeof parent, "%ld", (long)getpid());
    for (size_t i = 0; args[i] != NULL; i++)
        argv[i + 3] = args[i];
    init_attributes(&attributes);
    check(posix_spawn_file_actions_init(&files) == 0);
    int error = posix_spawn_file_actions_adddup2(&files, stdout_fd, STDOUT_FILENO);
    if (error == 0) error = posix_spawn_file_actions_adddup2(&files, stderr_fd, STDERR_FILENO);
    if (error == 0 && result_fd >= 0)
        error = posix_spawn_file_actions_adddup2(&files, result_fd, CHILD_RESULT_FD);
    /* main() replaces a closed stdin. */
    if (error == 0) error = posix_spawn_file_actions_addclose(&files, STDIN_FILENO);
    if (error == 0)
        error = posix_spawn_file_actions_addclosefrom_np(&files,
                                                         CHILD_RESULT_FD + (result_fd >= 0));
    if (error == 0)
        error = posix_spawn(pid, "/proc/self/exe", &files, &attributes, (char **)(uintptr_t)argv,
                            environment);
    posix_spawn_file_actions_destroy(&files);
    posix_spawnattr_destroy(&attributes);
    free(environment);
    return error;
}

bool child_start(struct child *c, const char *const *args, int result_fd)
{
    int pipes[2][2] = {{-1, -1}, {-1, -1}};

    signal(SIGCHLD, SIG_DFL); /* An inherited SIG_IGN would discard the exit code. */
    const int error = pipe2(pipes[0], O_CLOEXEC) == 0 && pipe2(pipes[1], O_CLOEXEC) == 0
                          ? spawn(&c->pid, args, pipes[0][1], pipes[1][1], result_fd)
                          : errno;
    for (size_t i = 0; i < 2 && pipes[i][0] >= 0; i++) {
        c->outputs[i] = (struct child_output){.fd = pipes[i][0]};
        check(fcntl(pipes[i][0], F_SETFL, O_NONBLOCK) == 0);
        close(pipes[i][1]);
        if (error != 0) close(pipes[i][0]);
    }
    c->error[0] = 0;
    if (error == 0) return true;
    c->pid = 0;
    snprintf(c->error, sizeof c->error, "cannot start a process: %s", strerror(error));
    return false;
}

/* ---- output and exit ---- */

static void end_line(struct child *c, struct child_output *out)
{
    static const char prefix[] = "sennit: ";
    const bool is_stderr = out == &c->outputs[1];

    if (out->len == 0) return;
    out->line[out->len] = 0;
    out->len = 0;
    const bool has_prefix = bytes_start_with(bytes_of_str(out->line), prefix);
    const char *text = out->line + (has_prefix ? strlen(prefix) : 0);
    if (is_stderr && (has_prefix || c->error[0] == 0)) memcpy(c->error, text, strlen(text) + 1);
    if (c->log != NULL)
        log_linef(c->log, is_stderr ? LOG_WARNING : LOG_INFO, "%s: %s", c->label, text);
}

/* Returns whether there may be more to read. Cuts off the end of a long line. */
static bool read_output(struct child *c, struct child_output *out)
{
    char data[READ_BYTES];
    const ssize_t n = read(out->fd, data, sizeof data);

    c->has_written |= n > 0;
    for (ssize_t i = 0; i < n; i++) {
        if (data[i] == '\n')
            end_line(c, out);
        else if (out->len < sizeof out->line - 1)
            out->line[out->len++] = data[i];
    }
    return n == (ssize_t)sizeof data;
}

bool child_poll(struct child *c, int *exit_code)
{
    siginfo_t info = {0};

    check(waitid(P_PID, (id_t)c->pid, &info, WEXITED | WNOHANG | WNOWAIT) == 0);
    const bool has_output = read_output(c, &c->outputs[0]);
    if (read_output(c, &c->outputs[1]) || has_output || info.si_pid == 0) return false;
    /* The id of the process group stays reserved until waitpid(). */
    child_signal(c, SIGKILL);
    check(waitpid(c->pid, NULL, 0) == c->pid);
    c->pid = 0;
    for (size_t i = 0; i < 2; i++) {
        end_line(c, &c->outputs[i]);
        close(c->outputs[i].fd);
    }
    *exit_code = info.si_code == CLD_EXITED ? info.si_status : -1;
    if (*exit_code < 0 || c->error[0] == 0)
        snprintf(c->error, sizeof c->error, "the process has ended with %s %d",
                 *exit_code < 0 ? "signal" : "exit code", info.si_status);
    return true;
}

void child_signal(const struct child *c, int number)
{
    if (c->pid != 0) (void)kill(-c->pid, number);
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Starts, watches and stops the child processes of `sennit up`. */
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

#include "cli/up/up.h"
#include "host/os/clock.h"

void up_server_path(const struct local_cluster *up, const struct up_server *s, const char *suffix,
                    char out[PATH_MAX])
{
    snprintf(out, PATH_MAX, "%.2900s/%s%s", up->dir, s->name, suffix);
}

uint16_t up_peer_port(const struct local_cluster *up, uint32_t i)
{
    return (uint16_t)(up->port + i + CONFIG_PEER_PORT_OFFSET + (up->rtt_ns > 0 ? UP_NODES_MAX : 0));
}

[[noreturn]] static void exec_server(const struct local_cluster *up, const struct up_server *s,
                                     const struct up_server *join, pid_t parent)
{
    char data[PATH_MAX], log[PATH_MAX], client[32], peer[32], proxy[32], member[32];
    char http[32] = "off", cert[PATH_MAX + 16], key[PATH_MAX + 16];

    up_server_path(up, s, "", data);
    up_server_path(up, s, ".log", log);
    snprintf(client, sizeof client, "127.0.0.1:%u", (unsigned)s->port);
    snprintf(peer, sizeof peer, "127.0.0.1:%u",
             (unsigned)up_peer_port(up, (uint32_t)(s - up->servers)));
    const char *args[32] = {"sennit", "server",   "--name", s->name,  "--data",
                            data,     "--client", client,   "--peer", peer};
    size_t n = 10;

    /* Without --http, a server releases its HTTP port if another server needs that port. */
    if (s->http_port == 0 || up->http_port != 0) {
        if (s->http_port != 0) snprintf(http, sizeof http, "127.0.0.1:%u", (unsigned)s->http_port);
        args[n++] = "--http";
        args[n++] = http;
    }
    if (up->n_regions > 0) {
        args[n++] = "--region";
        args[n++] = up_server_region(up, s);
    }
    if (up->rtt_ns > 0) {
        snprintf(proxy, sizeof proxy, "127.0.0.1:%u", (unsigned)s->port + CONFIG_PEER_PORT_OFFSET);
        args[n++] = "--advertise-peer";
        args[n++] = proxy;
    }
    if (join != NULL) {
        snprintf(member, sizeof member, "127.0.0.1:%u",
                 (unsigned)join->port + CONFIG_PEER_PORT_OFFSET);
        args[n++] = "--join";
        args[n++] = member;
    }
    if (up->credential_options.tls) {
        snprintf(cert, sizeof cert, "%s/%s.crt", up->certs_dir, s->name);
        snprintf(key, sizeof key, "%s/%s.key", up->certs_dir, s->name);
        const char *const tls[] = {"--tls-cert-file",    cert,       "--tls-key-file", key,
                                   "--tls-ca-cert-file", up->ca_file};
        memcpy(args + n, tls, sizeof tls);
    }

    setpgid(0, 0);
    prctl(PR_SET_PDEATHSIG, SIGTERM);
    /* The parent may have died before PR_SET_PDEATHSIG took effect. */
    if (getppid() != parent) _exit(1);
    const int fd = open(log, O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0600);
    if (fd < 0 || dup2(fd, STDOUT_FILENO) < 0 || dup2(fd, STDERR_FILENO) < 0) _exit(1);
    sigprocmask(SIG_SETMASK, &up->original_mask, NULL);
    execv(up->program, (char *const *)(uintptr_t)args);
    _exit(127);
}

bool up_start_server(struct local_cluster *up, struct up_server *s, const struct up_server *join)
{
    const pid_t parent = getpid();
    const pid_t pid = fork();

    if (pid == 0) exec_server(up, s, join, parent);
    if (pid < 0) return print_failure("up: cannot start a process: %s", strerror(errno));
    s->pid = pid;
    return true;
}

void up_print_log_tail(const struct local_cluster *up, const struct up_server *s)
{
    char path[PATH_MAX], text[LOG_TAIL_BYTES + 1];

    up_server_path(up, s, ".log", path);
    FILE *f = fopen(path, "re");
    if (f == NULL) return;
    if (fseek(f, -LOG_TAIL_BYTES, SEEK_END) != 0) (void)fseek(f, 0, SEEK_SET);
    const size_t len = fread(text, 1, LOG_TAIL_BYTES, f);
    text[len] = 0;
    fclose(f);
    const char *line = len == LOG_TAIL_BYTES ? strchr(text, '\n') : NULL;
    fprintf(stderr, "last lines of %s:\n%s", path, line != NULL ? line + 1 : text);
}

uint32_t up_reap_exited_servers(struct local_cluster *up, bool print_exits)
{
    uint32_t n_exited = 0;

    for (uint32_t i = 0; i < up->n_servers; i++) {
        struct up_server *s = &up->servers[i];
        if (s->pid == 0 || waitpid(s->pid, &s->exit_status, WNOHANG) != s->pid) continue;
        if (print_exits && WIFSIGNALED(s->exit_status))
            print_problem("%s (process %ld) was killed by signal %d", s->name, (long)s->pid,
                          WTERMSIG(s->exit_status));
        else if (print_exits && s->exit_status == 0)
            print_problem("%s (process %ld) was shut down", s->name, (long)s->pid);
        else if (print_exits)
            print_problem("%s (process %ld) exited with code %d", s->name, (long)s->pid,
                          WEXITSTATUS(s->exit_status));
        s->pid = 0;
        if (print_exits && s->exit_status != 0) up_print_log_tail(up, s);
        n_exited++;
    }
    return n_exited;
}

uint32_t up_count_running(const struct local_cluster *up)
{
    uint32_t n = 0;

    for (uint32_t i = 0; i < up->n_servers; i++)
        n += up->servers[i].pid != 0;
    return n;
}

bool up_is_member(const struct up_server *s)
{
    return s->pid != 0 && !s->is_joining;
}

uint32_t up_count_members(const struct local_cluster *up)
{
    uint32_t n = 0;

    for (uint32_t i = 0; i < up->n_servers; i++)
        n += up_is_member(&up->servers[i]);
    return n;
}

const struct up_server *up_first_member(const struct local_cluster *up)
{
    for (uint32_t i = 0; i < up->n_servers; i++)
        if (up_is_member(&up->servers[i])) return &up->servers[i];
    return &up->servers[0];
}

static void signal_all_servers(const struct local_cluster *up, int number)
{
    for (uint32_t i = 0; i < up->n_servers; i++)
        if (up->servers[i].pid != 0) kill(up->servers[i].pid, number);
}

int up_wait_signal(const struct local_cluster *up, uint64_t ms)
{
    const struct timespec limit = {(time_t)(ms / 1000), (long)(ms % 1000) * 1000000};
    const int number = sigtimedwait(&up->signals, NULL, &limit);

    return number > 0 ? number : 0;
}

bool up_is_stop_signal(int number)
{
    return number == SIGINT || number == SIGTERM || number == SIGHUP;
}

bool up_all_exited_cleanly(const struct local_cluster *up)
{
    for (uint32_t i = 0; i < up->n_servers; i++)
        if (up->servers[i].exit_status != 0) return false;
    return true;
}

int up_stop_all(struct local_cluster *up)
{
    const uint64_t deadline_ns = clock_monotonic_ns() + UP_STOP_TIMEOUT_MS * NS_PER_MS;
    bool clean = true;

    /* Clear the exit status of servers that exited before this shutdown. Those exits were
     * already reported, and must not affect the exit code of `sennit up`. */
    for (uint32_t i = 0; i < up->n_servers; i++)
        if (up->servers[i].pid == 0) up->servers[i].exit_status = 0;
    signal_all_servers(up, SIGTERM);
    while (up_count_running(up) > 0 && clock_monotonic_ns() < deadline_ns) {
        up_wait_signal(up, UP_POLL_MS);
        up_reap_exited_servers(up, false);
    }
    if (up_count_running(up) > 0) {
        print_problem("up: killing %u servers that did not stop within %d s; acknowledged "
                      "writes are on their disks",
                      up_count_running(up), UP_STOP_TIMEOUT_MS / 1000);
        clean = false;
        signal_all_servers(up, SIGKILL);
        while (up_count_running(up) > 0) {
            up_wait_signal(up, UP_POLL_MS);
            up_reap_exited_servers(up, false);
        }
    }
    return clean && up_all_exited_cleanly(up) ? 0 : 1;
}

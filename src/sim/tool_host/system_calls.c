/* SPDX-License-Identifier: Apache-2.0 */
/* The system calls of a tool's process (tool.h). The linker's option --wrap=NAME sends calls of
 * NAME to __wrap_NAME, and meson.build lists the names. Outside a tool, the calls are passed on.
 *
 * A tool's sockets are real, so that they hold their own options, but are never connected. */
#include <arpa/inet.h>
#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <sys/random.h>
#include <time.h>
#include <unistd.h>

#include "base/ids.h"
#include "base/prng.h"
#include "sim/tool_host/channel.h"

/* NOLINTBEGIN(bugprone-reserved-identifier,cert-dcl37-c,cert-dcl51-cpp) */
#define WRAP(type, name, ...)                                                                      \
    type __real_##name(__VA_ARGS__), __wrap_##name(__VA_ARGS__);                                   \
    type __wrap_##name(__VA_ARGS__)

enum { CONNECT_TIMEOUT_MS = 3000, SYNC_MS = 2 };

static bool is_tool;
static struct tool_environment process;
static struct prng prng;
static bool is_socket[TOOL_SOCKETS_MAX];

/* Sends a call to the simulator, and returns its result in the form of a system call. */
static ssize_t call_simulator(struct tool_call call, const void *payload, void *into)
{
    struct tool_result result;

    if (!channel_write(process.channel, (struct bytes){(const uint8_t *)&call, sizeof call},
                       (struct bytes){payload, call.len}) ||
        !channel_read(process.channel, &result, sizeof result) ||
        !channel_read(process.channel, into, result.len))
        _exit(0);
    process.now_ns = result.now_ns;
    if (result.signal != 0) raise((int)result.signal);
    if (result.value >= 0) return result.value;
    errno = (int)-result.value;
    return -1;
}

[[noreturn]] void system_calls_run(struct tool_environment environment,
                                   int (*main)(const void *arg), const void *arg)
{
    is_tool = true;
    process = environment;
    prng = prng_seed(environment.seed);
    const int code = main(arg);
    fflush(NULL);
    (void)call_simulator((struct tool_call){CALL_EXIT, code, .len = 0}, NULL, NULL);
    _exit(0);
}

/* ---- sockets ---- */

static int64_t get_socket_timeout_ns(int fd, int option)
{
    struct timeval t = {0};

    if ((fcntl(fd, F_GETFL) & O_NONBLOCK) != 0) return 0;
    check(getsockopt(fd, SOL_SOCKET, option, &t, &(socklen_t){sizeof t}) == 0);
    const int64_t ns = (t.tv_sec * 1000000 + t.tv_usec) * 1000;
    return ns != 0 ? ns : TOOL_NO_TIMEOUT;
}

/* Waits for the connection even if the socket is non-blocking, as the tools would do next. */
WRAP(int, connect, int fd, const struct sockaddr *address, socklen_t len)
{
    const struct sockaddr_in *to = (const void *)address;
    char text[32];

    check(is_tool && fd < TOOL_SOCKETS_MAX && len == sizeof *to && to->sin_family == AF_INET);
    snprintf(text, sizeof text, "%s:%u", inet_ntoa(to->sin_addr), ntohs(to->sin_port));
    is_socket[fd] = true;
    return (int)call_simulator((struct tool_call){CALL_CONNECT, fd, CONNECT_TIMEOUT_MS * NS_PER_MS,
                                                  .len = strlen(text) + 1},
                               text, NULL);
}

WRAP(ssize_t, send, int fd, const void *data, size_t len, int flags)
{
    (void)flags;
    check(is_tool);
    return call_simulator(
        (struct tool_call){CALL_SEND, fd, get_socket_timeout_ns(fd, SO_SNDTIMEO), .len = len}, data,
        NULL);
}

WRAP(ssize_t, recv, int fd, void *into, size_t size, int flags)
{
    check(is_tool && flags == 0);
    return call_simulator(
        (struct tool_call){CALL_RECEIVE, fd, get_socket_timeout_ns(fd, SO_RCVTIMEO), 0, size}, NULL,
        into);
}

WRAP(int, poll, struct pollfd *fds, nfds_t n, int timeout_ms)
{
    if (!is_tool) return __real_poll(fds, n, timeout_ms);
    const int64_t timeout_ns = timeout_ms < 0 ? TOOL_NO_TIMEOUT : timeout_ms * (int64_t)NS_PER_MS;
    return (int)call_simulator((struct tool_call){CALL_POLL, 0, timeout_ns, .len = n * sizeof *fds},
                               fds, fds);
}

WRAP(int, close, int fd)
{
    if (is_tool && fd >= 0 && fd < TOOL_SOCKETS_MAX && is_socket[fd]) {
        is_socket[fd] = false;
        (void)call_simulator((struct tool_call){CALL_CLOSE, fd, .len = 0}, NULL, NULL);
    }
    return __real_close(fd);
}

/* ---- time and random numbers ---- */

static int sleep_ns(int64_t ns)
{
    return (int)call_simulator((struct tool_call){CALL_POLL, .timeout_ns = ns}, NULL, NULL);
}

WRAP(int, nanosleep, const struct timespec *duration, struct timespec *left)
{
    return is_tool ? sleep_ns(duration->tv_sec * (int64_t)NS_PER_SEC + duration->tv_nsec)
                   : __real_nanosleep(duration, left);
}

WRAP(int, clock_gettime, clockid_t clock, struct timespec *out)
{
    if (!is_tool) return __real_clock_gettime(clock, out);
    const uint64_t origin_ns = clock == CLOCK_REALTIME
                                   ? (uint64_t)process.wall_origin_ms * NS_PER_MS
                                   : 0;
    const uint64_t ns = origin_ns + process.now_ns;
    *out = (struct timespec){(time_t)(ns / NS_PER_SEC), (long)(ns % NS_PER_SEC)};
    return 0;
}

/* An alarm would follow the real time. */
WRAP(unsigned, alarm, unsigned seconds)
{
    return is_tool ? 0 : __real_alarm(seconds);
}

WRAP(ssize_t, getrandom, void *into, size_t len, unsigned flags)
{
    if (!is_tool) return __real_getrandom(into, len, flags);
    for (size_t i = 0; i < len; i++)
        ((uint8_t *)into)[i] = (uint8_t)prng_next(&prng);
    return (ssize_t)len;
}

/* ---- threads and files ---- */

/* A thread would run in real time. `sennit backup --follow` then does that work in its loop. */
WRAP(int, pthread_create, pthread_t *thread, const pthread_attr_t *attributes,
     void *(*start)(void *arg), void *arg)
{
    return is_tool ? EAGAIN : __real_pthread_create(thread, attributes, start, arg);
}

/* A sync only takes virtual time, during which the tool can be killed or replaced. */
WRAP(int, fsync, int fd)
{
    return is_tool ? sleep_ns(SYNC_MS * NS_PER_MS) : __real_fsync(fd);
}

WRAP(int, fdatasync, int fd)
{
    return is_tool ? sleep_ns(SYNC_MS * NS_PER_MS) : __real_fdatasync(fd);
}
/* NOLINTEND(bugprone-reserved-identifier,cert-dcl37-c,cert-dcl51-cpp) */

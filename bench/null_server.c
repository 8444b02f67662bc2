/* SPDX-License-Identifier: Apache-2.0 */
/* Usage: null-server PORT
 *
 * A server on 127.0.0.1 that parses RESP requests, stores nothing and sends fixed replies. Its
 * throughput is the most that the load generator can measure on this machine. The server closes a
 * connection whose request is invalid or larger than INPUT_BYTES. */
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/epoll.h>
#include <unistd.h>

#include "base/bytes.h"

enum { INPUT_BYTES = 1 << 16, OUTPUT_BYTES = 1 << 16, EVENTS_MAX = 256 };

struct connection {
    int fd;
    size_t len;
    uint8_t input[INPUT_BYTES];
};

#define TEN_TIMES(text) text text text text text text text text text text
#define ELEMENT "$16\r\n0123456789abcdef\r\n"

/* Returns a reply that is as long as the real one in the benchmark's workloads. */
static struct bytes reply_to(struct bytes command)
{
    if (bytes_equal(command, BYTES_OF("GET")))
        return BYTES_OF("$100\r\n" TEN_TIMES("0123456789") "\r\n");
    if (bytes_equal(command, BYTES_OF("HGET")) || bytes_equal(command, BYTES_OF("RPOP")))
        return BYTES_OF(ELEMENT);
    if (bytes_equal(command, BYTES_OF("ZRANGE"))) return BYTES_OF("*10\r\n" TEN_TIMES(ELEMENT));
    return BYTES_OF("+OK\r\n");
}

/* Parses a line such as "*3\r\n". Returns the end of the line, or NULL if the line is incomplete
 * or invalid. */
static const uint8_t *parse_length(const uint8_t *at, const uint8_t *end, uint8_t kind, size_t *out)
{
    if (at == end || *at != kind) return NULL;
    for (*out = 0, at++; at < end && *at >= '0' && *at <= '9' && *out < INPUT_BYTES; at++)
        *out = *out * 10 + (size_t)(*at - '0');
    return end - at >= 2 && *at == '\r' ? at + 2 : NULL;
}

/* Parses one request and sets `command` to its first argument. Returns as parse_length() does. */
static const uint8_t *parse_request(const uint8_t *at, const uint8_t *end, struct bytes *command)
{
    size_t n_args = 0, len = 0;

    at = parse_length(at, end, '*', &n_args);
    if (at == NULL || n_args == 0) return NULL;
    for (size_t i = 0; i < n_args; i++) {
        at = parse_length(at, end, '$', &len);
        if (at == NULL || (size_t)(end - at) < len + 2) return NULL;
        if (i == 0) *command = (struct bytes){at, len};
        at += len + 2;
    }
    return at;
}

/* Sends on a blocking socket, which is enough because the load generator always reads. */
static bool send_all(int fd, const uint8_t *bytes, size_t len)
{
    return len == 0 || send(fd, bytes, len, MSG_NOSIGNAL) == (ssize_t)len;
}

/* Receives once and replies to the complete requests. Returns false if the connection must close. */
static bool serve(struct connection *c)
{
    uint8_t output[OUTPUT_BYTES];
    size_t output_len = 0;
    const ssize_t n = recv(c->fd, c->input + c->len, INPUT_BYTES - c->len, 0);

    if (n <= 0) return false;
    const uint8_t *at = c->input, *end = c->input + c->len + n;
    struct bytes command = {NULL, 0};
    for (const uint8_t *next; (next = parse_request(at, end, &command)) != NULL; at = next) {
        const struct bytes reply = reply_to(command);
        if (output_len + reply.len > OUTPUT_BYTES) {
            if (!send_all(c->fd, output, output_len)) return false;
            output_len = 0;
        }
        memcpy(output + output_len, reply.at, reply.len);
        output_len += reply.len;
    }
    c->len = (size_t)(end - at);
    memmove(c->input, at, c->len);
    return send_all(c->fd, output, output_len) && c->len < INPUT_BYTES &&
           (c->len == 0 || c->input[0] == '*');
}

static void exit_on_error(bool has_failed, const char *step)
{
    if (!has_failed) return;
    perror(step);
    exit(1);
}

/* Watches `fd` for input. `c` is NULL for the listening socket. */
static void watch(int epoll, int fd, struct connection *c)
{
    struct epoll_event event = {.events = EPOLLIN, .data.ptr = c};

    exit_on_error(epoll_ctl(epoll, EPOLL_CTL_ADD, fd, &event) != 0, "null-server: epoll_ctl");
}

static void accept_connection(int epoll, int listener)
{
    const int one = 1, fd = accept(listener, NULL, NULL);

    exit_on_error(fd < 0, "null-server: accept");
    struct connection *c = calloc(1, sizeof *c);
    exit_on_error(c == NULL, "null-server: calloc");
    c->fd = fd;
    setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &one, sizeof one);
    watch(epoll, fd, c);
}

static int listen_on(uint16_t port)
{
    const struct sockaddr_in address = {
        .sin_family = AF_INET, .sin_port = htons(port), .sin_addr = {htonl(INADDR_LOOPBACK)}};
    const int fd = socket(AF_INET, SOCK_STREAM, 0);

    exit_on_error(fd < 0 || bind(fd, (const struct sockaddr *)&address, sizeof address) != 0 ||
                      listen(fd, SOMAXCONN) != 0,
                  "null-server: listen");
    return fd;
}

int main(int argc, char **argv)
{
    const long port = argc == 2 ? strtol(argv[1], NULL, 10) : 0;

    if (port < 1 || port > UINT16_MAX) {
        fputs("usage: null-server PORT\n", stderr);
        return 2;
    }
    const int listener = listen_on((uint16_t)port), epoll = epoll_create1(0);
    watch(epoll, listener, NULL);
    for (;;) {
        struct epoll_event events[EVENTS_MAX];
        const int n = epoll_wait(epoll, events, EVENTS_MAX, -1);
        for (int i = 0; i < n; i++) {
            struct connection *c = events[i].data.ptr;
            if (c == NULL) {
                accept_connection(epoll, listener);
            } else if (!serve(c)) {
                close(c->fd);
                free(c);
            }
        }
    }
}

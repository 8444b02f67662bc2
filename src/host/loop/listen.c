/* SPDX-License-Identifier: Apache-2.0 */
/* Opens the listening sockets. The server listens on every local address of its host
 * name, because clients may try any of them first. */
#include <stdio.h>
#include <string.h>

#include "host/loop/loop_state.h"
#include "host/net/port_offer.h"

enum { BACKLOG = 1024 };

/* Returns whether a bind error only means that the address does not belong to this
 * machine. One usable address is enough: the machine may lack IPv6, or the name may also
 * resolve to a NAT address. */
static bool is_address_unavailable(int error)
{
    return error == UV_EADDRNOTAVAIL || error == UV_EAFNOSUPPORT || error == UV_EINVAL;
}

static bool is_address_bound(const struct listeners *l, const struct sockaddr *at, socklen_t len)
{
    for (uint32_t i = 0; i < l->n; i++) {
        struct sockaddr_storage other;
        int other_len = sizeof other;
        if (uv_is_closing((const uv_handle_t *)&l->sockets[i])) continue;
        if (uv_tcp_getsockname(&l->sockets[i], (struct sockaddr *)&other, &other_len) == 0 &&
            (socklen_t)other_len == len && memcmp(&other, at, len) == 0)
            return true;
    }
    return false;
}

/* Binds one address, and returns 0 or a libuv error. libuv reports a port that is in use
 * only on listen or getsockname, so getsockname is called here. */
static int bind_address(struct listeners *l, struct loop *loop, const struct addrinfo *to)
{
    struct sockaddr_storage at;
    int len = sizeof at;

    if (is_address_bound(l, to->ai_addr, to->ai_addrlen)) return 0;
    if (l->n == LISTENERS_MAX) return UV_E2BIG;
    uv_tcp_t *listener = &l->sockets[l->n++];
    check(uv_tcp_init(&loop->uv, listener) == 0);
    listener->data = loop;
    int error = uv_tcp_bind(listener, to->ai_addr, 0);
    if (error == 0) error = uv_tcp_getsockname(listener, (struct sockaddr *)&at, &len);
    if (error != 0) uv_close((uv_handle_t *)listener, NULL);
    return error;
}

/* Binds every address of `host` that belongs to this machine, and adds their number to
 * *bound. Returns 0 or a libuv error. */
static int bind_host_addresses(struct listeners *l, struct loop *loop, const char *host,
                               uint32_t *bound)
{
    const struct addrinfo hints = {.ai_family = AF_UNSPEC,
                                   .ai_socktype = SOCK_STREAM,
                                   .ai_protocol = IPPROTO_TCP,
                                   .ai_flags = AI_PASSIVE | AI_NUMERICSERV};
    uv_getaddrinfo_t resolve;
    char port[8];
    int unavailable_error = 0;

    snprintf(port, sizeof port, "%u", (unsigned)l->endpoint.port);
    int error = uv_getaddrinfo(&loop->uv, &resolve, NULL, host, port, &hints);
    if (error != 0) return error;
    for (const struct addrinfo *to = resolve.addrinfo; to != NULL; to = to->ai_next) {
        error = bind_address(l, loop, to);
        if (error == 0)
            *bound += 1;
        else if (is_address_unavailable(error))
            unavailable_error = error;
        else
            break;
        error = 0;
    }
    uv_freeaddrinfo(resolve.addrinfo);
    return error != 0 ? error : unavailable_error;
}

static int bind_endpoint(struct listeners *l, struct loop *loop)
{
    /* Use fixed addresses for "localhost", because /etc/hosts differs between systems. */
    static const char *const local[] = {"127.0.0.1", "::1"};
    const bool is_local = bytes_equal_nocase(bytes_of_str(l->endpoint.host), "localhost");
    uint32_t bound = 0;
    int error = 0, unavailable_error = 0;

    for (size_t i = 0; i < (is_local ? 2 : 1); i++) {
        error = bind_host_addresses(l, loop, is_local ? local[i] : l->endpoint.host, &bound);
        if (error != 0 && !is_address_unavailable(error)) return error;
        if (error != 0) unavailable_error = error;
    }
    return bound > 0 ? 0 : unavailable_error;
}

static bool format_listen_error(const struct listeners *l, int error, char why[LOOP_ERROR_MAX])
{
    char text[CONFIG_ENDPOINT_TEXT_MAX];

    endpoint_format(&l->endpoint, text);
    if (error == UV_EADDRINUSE)
        snprintf(why, LOOP_ERROR_MAX,
                 "port %u is in use by another program (%s %s); stop that program, or "
                 "choose another port with %s",
                 (unsigned)l->endpoint.port, l->flag, text, l->flag);
    else
        snprintf(why, LOOP_ERROR_MAX, "cannot listen on %s (%s): %s", text, l->flag,
                 uv_strerror(error));
    return false;
}

/* If `error` means that the port is in use, requests the port from a server that holds it as its
 * default HTTP port. Returns whether to try again. */
static bool try_reclaim_http_port(const struct listeners *l, int error)
{
    return error == UV_EADDRINUSE && !l->is_optional && port_offer_request(l->endpoint.port);
}

bool listeners_bind(struct listeners *l, struct loop *loop, const struct endpoint *endpoint,
                    const char *flag, char why[LOOP_ERROR_MAX])
{
    l->endpoint = *endpoint;
    l->flag = flag;
    int error = bind_endpoint(l, loop);
    if (try_reclaim_http_port(l, error)) error = bind_endpoint(l, loop);
    return error == 0 || format_listen_error(l, error, why);
}

/* Formats the endpoint and the addresses actually bound, such as "localhost:6379
 * (127.0.0.1, ::1)". */
static void format_bound_addresses(const struct listeners *l, char text[LOOP_ERROR_MAX])
{
    size_t len = strlen(endpoint_format(&l->endpoint, text));

    for (uint32_t i = 0, n_listed = 0; i < l->n; i++) {
        struct sockaddr_storage at;
        char name[INET6_ADDRSTRLEN];
        int at_len = sizeof at;
        if (uv_is_closing((const uv_handle_t *)&l->sockets[i])) continue;
        if (uv_tcp_getsockname(&l->sockets[i], (struct sockaddr *)&at, &at_len) != 0) continue;
        if (uv_ip_name((struct sockaddr *)&at, name, sizeof name) != 0) continue;
        if (strcmp(name, l->endpoint.host) == 0) return;
        len += (size_t)snprintf(text + len, LOOP_ERROR_MAX - len, "%s%s",
                                n_listed++ == 0 ? " (" : ", ", name);
    }
    snprintf(text + len, LOOP_ERROR_MAX - len, ")");
}

bool listeners_listen(struct listeners *l, uv_connection_cb on_connection,
                      char text[LOOP_ERROR_MAX])
{
    for (uint32_t i = 0; i < l->n; i++) {
        if (uv_is_closing((const uv_handle_t *)&l->sockets[i])) continue;
        int error = uv_listen((uv_stream_t *)&l->sockets[i], BACKLOG, on_connection);
        /* Binding does not reserve a port, so another server may have taken it since. */
        if (try_reclaim_http_port(l, error))
            error = uv_listen((uv_stream_t *)&l->sockets[i], BACKLOG, on_connection);
        if (error != 0) return format_listen_error(l, error, text);
    }
    format_bound_addresses(l, text);
    return true;
}

void listeners_close(struct listeners *l)
{
    for (uint32_t i = 0; i < l->n; i++)
        if (!uv_is_closing((uv_handle_t *)&l->sockets[i]))
            uv_close((uv_handle_t *)&l->sockets[i], NULL);
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Opens the HTTP port and accepts its connections. The functions are declared in
 * host/loop/loop_state.h.
 *
 * The core limits the number of HTTP connections by closing old ones, which happens only
 * at the end of an iteration. This file therefore accepts connections in small batches. A
 * flood then waits in the kernel's backlog, and uses neither the descriptors nor the time
 * that the Redis clients need. */
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "host/loop/loop_state.h"
#include "host/net/port_offer.h"

enum { BATCH_CONNECTIONS = 32, BATCH_MS = 10 };

static void on_accept_batch_end(uv_timer_t *timer);

/* If the batch is full, leaves the connection with libuv, which then stops accepting. */
static void on_http_connection(uv_stream_t *listener, int status)
{
    struct loop *loop = listener->data;
    struct http_listener *h = &loop->http;
    /* Unfinished TLS handshakes have a limit of their own. */
    const uint32_t n_open = loop->net.n_http - loop->net.tls.roles[TLS_ACCEPT_HTTP].n;

    if (!uv_is_active((uv_handle_t *)&h->batch_timer))
        uv_timer_start(&h->batch_timer, on_accept_batch_end, BATCH_MS, 0);
    if (status == 0 && (h->n_accepted == BATCH_CONNECTIONS ||
                        n_open >= HTTP_CONNECTIONS_MAX + BATCH_CONNECTIONS)) {
        h->is_waiting[(uv_tcp_t *)listener - h->listeners.sockets] = true;
        return;
    }
    h->n_accepted += status == 0;
    struct host_conn *c = conn_accept(listener, status, CONN_HTTP);
    if (c != NULL) conn_on_connected(c);
}

static void on_accept_batch_end(uv_timer_t *timer)
{
    struct http_listener *h = timer->data;

    h->n_accepted = 0;
    for (uint32_t i = 0; i < h->listeners.n; i++) {
        uv_tcp_t *listener = &h->listeners.sockets[i];

        if (!h->is_waiting[i] || uv_is_closing((uv_handle_t *)listener)) continue;
        h->is_waiting[i] = false;
        on_http_connection((uv_stream_t *)listener, 0);
    }
}

void http_listener_close(struct loop *loop)
{
    struct http_listener *h = &loop->http;

    h->advertised[0] = 0;
    listeners_close(&h->listeners);
    if (!h->has_offer) return;
    h->has_offer = false;
    uv_close((uv_handle_t *)&h->offer, NULL);
    close(h->offer_fd);
}

static void warn_without_http(const struct loop *loop, const char *why)
{
    log_linef(loop->log, LOG_WARNING,
              "running without metrics, health checks and the dashboard: %s", why);
}

static void on_port_requested(uv_poll_t *offer, int status, int events)
{
    struct loop *loop = offer->data;
    const int request = port_offer_accept(loop->http.offer_fd);
    char why[LOOP_ERROR_MAX];

    (void)status;
    (void)events;
    if (request < 0) return;
    http_listener_close(loop);
    close(request);
    snprintf(why, sizeof why,
             "another server on this machine needs the default HTTP port %u; choose "
             "another port with --http",
             (unsigned)loop->http.listeners.endpoint.port);
    warn_without_http(loop, why);
    if (loop_begin_event(loop, "http stopped", 0, 0)) server_http_on_listener_stopped(loop->server);
}

static void offer_default_port(struct loop *loop, uint16_t port)
{
    struct http_listener *h = &loop->http;

    h->offer_fd = port_offer_open(port);
    if (h->offer_fd < 0) return;
    h->has_offer = true;
    check(uv_poll_init(&loop->uv, &h->offer, h->offer_fd) == 0);
    h->offer.data = loop;
    check(uv_poll_start(&h->offer, UV_READABLE, on_port_requested) == 0);
}

/* Returns the flag of this server that already uses the address, or NULL. */
static const char *find_conflicting_flag(const struct config *c, const struct endpoint *address,
                                         bool is_default)
{
    if (endpoints_overlap(address, &c->client)) return "--client";
    if (endpoints_overlap(address, &c->peer)) return "--peer";
    for (enum client_port port = PORT_FIRST_EXTRA; port < N_CLIENT_PORTS; port++)
        if (endpoints_overlap(address, &c->extra_client[port]) ||
            (is_default && address->port == c->advertise_extra_client[port].port))
            return config_client_port_flag(port);
    /* A proxy on this machine may listen on an advertised port, and may start later. */
    if (is_default && address->port == c->advertise_client.port) return "--advertise-client";
    if (is_default && address->port == c->advertise_peer.port) return "--advertise-peer";
    return NULL;
}

static bool listen_for_http(struct loop *loop, const struct config *c, bool is_default,
                            char text[LOOP_ERROR_MAX])
{
    struct listeners *l = &loop->http.listeners;
    struct endpoint address = c->http;

    if (is_default && !endpoint_default_http(&c->client, &address)) {
        snprintf(text, LOOP_ERROR_MAX,
                 "client port %u is too high for the default HTTP port (client port + "
                 "%d); choose a port with --http",
                 (unsigned)c->client.port, CONFIG_HTTP_PORT_OFFSET);
        return false;
    }
    const char *flag = find_conflicting_flag(c, &address, is_default);
    if (flag != NULL) {
        snprintf(text, LOOP_ERROR_MAX,
                 "the HTTP port %u is in use by %s; choose another port with --http",
                 (unsigned)address.port, flag);
        return false;
    }
    l->is_optional = is_default;
    if (is_default) offer_default_port(loop, address.port);
    return listeners_bind(l, loop, &address, "--http", text) &&
           listeners_listen(l, on_http_connection, text);
}

/* Sets the HTTP address to advertise. Its host is the advertised client host, unless HTTP listens
 * on a different host that is not a wildcard. */
static void set_advertised_address(struct http_listener *h, const struct config *c)
{
    struct endpoint address = h->listeners.endpoint;
    char text[CONFIG_ENDPOINT_TEXT_MAX];

    if (endpoint_is_wildcard(&address) || strcmp(address.host, c->client.host) == 0)
        memcpy(address.host, c->advertise_client.host, sizeof address.host);
    snprintf(h->advertised, sizeof h->advertised, "%s%s",
             c->tls_clients == TLS_OFF ? "" : "https://", endpoint_format(&address, text));
}

bool http_listener_open(struct loop *loop, const struct config *c, char why[LOOP_ERROR_MAX])
{
    struct http_listener *h = &loop->http;
    const bool is_default = c->http.host[0] == 0;

    if (c->http_off) return true;
    check(uv_timer_init(&loop->uv, &h->batch_timer) == 0);
    h->batch_timer.data = h;
    h->trusts_network = c->insecure;
    if (listen_for_http(loop, c, is_default, why)) {
        set_advertised_address(h, c);
        log_linef(loop->log, LOG_INFO, "listening for %s (metrics, health checks, dashboard) on %s",
                  c->tls_clients == TLS_OFF ? "HTTP" : "HTTPS", why);
        return true;
    }
    http_listener_close(loop);
    if (is_default) warn_without_http(loop, why);
    return is_default;
}

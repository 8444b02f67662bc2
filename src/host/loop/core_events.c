/* SPDX-License-Identifier: Apache-2.0 */
/* Passes the events of the event loop's own connections to the core. struct net_events in
 * net.h describes the events. */
#include "context/password.h"
#include "host/loop/loop_state.h"

/* Maximum number of incoming peer connections. This allows for all cluster members, plus
 * connections that the core is about to close. */
enum { PEERS_MAX = 640 };

/* The names of a connection's events, for the crash trace and the log of slow steps. */
static const struct {
    const char *open, *closed;
} event_names[] = {
    [CONN_PEER] = {"peer open", "peer closed"},
    [CONN_CLIENT] = {"client open", "client closed"},
    [CONN_ADMIN] = {"client open", "client closed"},
    [CONN_HTTP] = {"http open", "http closed"},
};

static struct loop *loop_of_net(struct net *net)
{
    return CONTAINER_OF(net, struct loop, net);
}

/* ---- opening ---- */

/* Reports to the core that a connection that was just opened uses TLS. */
static void report_tls_to_core(struct server *server, const struct host_conn *c)
{
    if (c->kind == CONN_PEER) {
        uint8_t binding[TLS_BINDING_BYTES];

        check(tls_session_channel_binding(c->tls, binding));
        server_peer_tls(server, c->id, (struct bytes){binding, sizeof binding});
    } else if (c->kind == CONN_CLIENT) {
        uint8_t user[TLS_USER_NAME_BYTES];

        server_on_client_tls(server, c->id, tls_conn_certificate_user(c, user));
    } else if (c->kind == CONN_HTTP && tls_session_is_missing_certificate(c->tls)) {
        server_http_on_missing_certificate(server, c->id);
    }
}

static void open_conn_in_core(struct loop *loop, struct host_conn *c)
{
    const struct bytes address = bytes_of_str(c->address);
    const bool dialed = conn_is_dialed(c);

    conn_open(c);
    tls_count_open_conn(loop, c->kind, c->tls != NULL, true);
    if (!loop_begin_event(loop, event_names[c->kind].open, c->id.v, dialed)) {
        conn_close(c);
        return;
    }
    if (conn_is_client(c))
        server_on_client_open(loop->server, c->id, address, c->kind == CONN_ADMIN);
    else if (c->kind == CONN_HTTP)
        server_http_on_open(loop->server, c->id, address,
                            loop->http.trusts_network || address_is_loopback(c->address));
    else
        server_peer_open(loop->server, c->id, address, dialed);
    if (c->port != PORT_MAIN) server_on_client_port(loop->server, c->id, c->port);
    if (c->tls != NULL) report_tls_to_core(loop->server, c);
}

static void on_conn_ready(struct host_conn *c)
{
    struct loop *loop = loop_of_net(c->net);

    loop->tls.n_completed += c->tls != NULL;
    if (conn_is_client(c) && !accept_has_descriptor(loop, c))
        conn_refuse(c, "-ERR max number of clients reached\r\n");
    else if (c->kind == CONN_PEER && !conn_is_dialed(c) &&
             c->net->n_peers - c->net->tls.roles[TLS_ACCEPT_PEER].n > PEERS_MAX)
        conn_close(c);
    else
        open_conn_in_core(loop, c);
}

static bool is_short_of_descriptors(struct net *net)
{
    return accept_is_short_of_descriptors(loop_of_net(net));
}

/* ---- data ---- */

static uint8_t *get_read_buffer(struct host_conn *c, size_t *capacity)
{
    struct server *server = loop_of_net(c->net)->server;

    if (conn_is_client(c)) return server_get_client_read_buffer(server, c->id, capacity);
    return c->kind == CONN_HTTP ? server_http_receive_buffer(server, c->id, capacity)
                                : server_peer_read_buffer(server, c->id, capacity);
}

static bool on_conn_data(struct host_conn *c, size_t len)
{
    struct loop *loop = loop_of_net(c->net);

    if (!loop_begin_event(loop, "data", c->id.v, len)) return false;
    if (conn_is_client(c))
        server_on_client_data(loop->server, c->id, len);
    else if (c->kind == CONN_HTTP)
        server_http_on_data(loop->server, c->id, len);
    else
        server_peer_received(loop->server, c->id, len);
    return true;
}

static void prefetch_request_keys(struct net *net, const struct socket_transfer *parts, uint32_t n)
{
    struct bytes inputs[SOCKET_BATCH_MAX];

    for (uint32_t i = 0; i < n; i++)
        inputs[i] = (struct bytes){parts[i].at, parts[i].result > 0 ? (size_t)parts[i].result : 0};
    server_prefetch_client_keys(loop_of_net(net)->server, inputs, n);
}

static void on_conn_writable(struct host_conn *c)
{
    struct loop *loop = loop_of_net(c->net);

    if (loop_begin_event(loop, "writable", c->id.v, 0)) server_on_writable(loop->server, c->id);
}

static void on_read_progress(struct host_conn *c)
{
    struct loop *loop = loop_of_net(c->net);

    if (loop_begin_event(loop, "client reads", c->id.v, 0))
        server_on_client_read_progress(loop->server, c->id);
}

/* ---- closing ---- */

/* Closes the connection, since the core has had an iteration to process the last input. */
static bool on_input_ended(struct host_conn *c)
{
    (void)c;
    return false;
}

static void on_tls_failed(struct host_conn *c, const struct tls_error *error)
{
    tls_report_failure(loop_of_net(c->net), c->id, c->kind, c->address, error);
}

static void on_conn_lost(struct host_conn *c, const char *why)
{
    struct loop *loop = loop_of_net(c->net);
    const bool is_opening = c->state == CONN_DIALING || c->state == CONN_HANDSHAKE;
    const bool is_known = c->state == CONN_OPEN || (is_opening && conn_is_dialed(c));

    if (!is_known || !loop_begin_event(loop, event_names[c->kind].closed, c->id.v, 0)) return;
    if (conn_is_client(c))
        server_on_client_closed(loop->server, c->id);
    else if (c->kind == CONN_HTTP)
        server_http_on_closed(loop->server, c->id);
    else
        server_peer_closed(loop->server, c->id, why);
}

static void on_conn_closing(struct host_conn *c)
{
    if (c->state == CONN_OPEN || c->state == CONN_LINGERING)
        tls_count_open_conn(loop_of_net(c->net), c->kind, c->tls != NULL, false);
}

const struct net_events core_events = {
    .on_ready = on_conn_ready,
    .get_read_buffer = get_read_buffer,
    .on_data = on_conn_data,
    .prefetch = prefetch_request_keys,
    .on_input_ended = on_input_ended,
    .on_writable = on_conn_writable,
    .on_read_progress = on_read_progress,
    .on_tls_failed = on_tls_failed,
    .on_tls_fallback = tls_report_fallback,
    .on_lost = on_conn_lost,
    .on_closing = on_conn_closing,
    .is_short_of_descriptors = is_short_of_descriptors,
};

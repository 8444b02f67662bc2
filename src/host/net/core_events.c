/* SPDX-License-Identifier: Apache-2.0 */
/* Passes the events of the event loop's own connections to the core. struct net_events in
 * net.h describes the events. */
#include "context/password.h"
#include "host/loop_state.h"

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

static struct loop *loop_of(struct net *net)
{
    return CONTAINER_OF(net, struct loop, net);
}

/* ---- opening ---- */

/* Reports to the core that a connection that was just opened uses TLS. */
static void report_tls(struct server *server, const struct host_conn *c)
{
    if (c->kind == CONN_PEER) {
        uint8_t binding[TLS_BINDING_BYTES];

        check(tls_session_channel_binding(c->tls, binding));
        server_peer_tls(server, c->id, (struct bytes){binding, sizeof binding});
    } else if (c->kind == CONN_CLIENT) {
        uint8_t user[TLS_USER_NAME_BYTES];

        server_client_tls(server, c->id, tls_conn_user(c, user));
    } else if (c->kind == CONN_HTTP && tls_session_lacks_certificate(c->tls)) {
        server_http_lacks_certificate(server, c->id);
    }
}

static void open_in_core(struct loop *loop, struct host_conn *c)
{
    const struct bytes address = bytes_of_str(c->address);
    const bool dialed = conn_is_dialed(c);

    conn_open(c);
    tls_report_open(loop, c->kind, c->tls != NULL, true);
    if (!loop_event(loop, event_names[c->kind].open, c->id.v, dialed)) {
        conn_close(c);
        return;
    }
    if (conn_is_client(c))
        server_client_open(loop->server, c->id, address, c->kind == CONN_ADMIN);
    else if (c->kind == CONN_HTTP)
        server_http_open(loop->server, c->id, address,
                         loop->http.trusts_network || address_is_loopback(c->address));
    else
        server_peer_open(loop->server, c->id, address, dialed);
    if (c->tls != NULL) report_tls(loop->server, c);
}

static void on_ready(struct host_conn *c)
{
    struct loop *loop = loop_of(c->net);

    loop->tls.n_completed += c->tls != NULL;
    if (conn_is_client(c) && !accept_has_descriptor(loop, c))
        conn_refuse(c, "-ERR max number of clients reached\r\n");
    else if (c->kind == CONN_PEER && !conn_is_dialed(c) &&
             c->net->n_peers - c->net->tls.roles[TLS_ACCEPT_PEER].n > PEERS_MAX)
        conn_close(c);
    else
        open_in_core(loop, c);
}

static bool lacks_descriptors(struct net *net)
{
    return accept_lacks_descriptors(loop_of(net));
}

/* ---- data ---- */

static uint8_t *space(struct host_conn *c, size_t *room)
{
    struct server *server = loop_of(c->net)->server;

    if (conn_is_client(c)) return server_client_space(server, c->id, room);
    return c->kind == CONN_HTTP ? server_http_space(server, c->id, room)
                                : server_peer_read_buffer(server, c->id, room);
}

static bool on_data(struct host_conn *c, size_t len)
{
    struct loop *loop = loop_of(c->net);

    if (!loop_event(loop, "data", c->id.v, len)) return false;
    if (conn_is_client(c))
        server_client_data(loop->server, c->id, len);
    else if (c->kind == CONN_HTTP)
        server_http_data(loop->server, c->id, len);
    else
        server_peer_received(loop->server, c->id, len);
    return true;
}

static void prefetch_requests(struct net *net, const struct socket_batch_part *parts, uint32_t n)
{
    struct bytes runs[SOCKET_BATCH_MAX];

    for (uint32_t i = 0; i < n; i++)
        runs[i] = (struct bytes){parts[i].at, parts[i].done > 0 ? (size_t)parts[i].done : 0};
    server_clients_prefetch(loop_of(net)->server, runs, n);
}

static void on_writable(struct host_conn *c)
{
    struct loop *loop = loop_of(c->net);

    if (loop_event(loop, "writable", c->id.v, 0)) server_writable(loop->server, c->id);
}

static void on_reads(struct host_conn *c)
{
    struct loop *loop = loop_of(c->net);

    if (loop_event(loop, "client reads", c->id.v, 0)) server_client_reads(loop->server, c->id);
}

/* ---- closing ---- */

/* The core has had an iteration for the last input, so the connection can close now. */
static bool on_input_ended(struct host_conn *c)
{
    (void)c;
    return false;
}

static void on_tls_failed(struct host_conn *c, const struct tls_error *error)
{
    tls_report_failure(loop_of(c->net), c->id, c->kind, c->address, error);
}

static void on_lost(struct host_conn *c, const char *why)
{
    struct loop *loop = loop_of(c->net);
    const bool is_opening = c->state == CONN_DIALING || c->state == CONN_HANDSHAKE;
    const bool is_known = c->state == CONN_OPEN || (is_opening && conn_is_dialed(c));

    if (!is_known || !loop_event(loop, event_names[c->kind].closed, c->id.v, 0)) return;
    if (conn_is_client(c))
        server_client_closed(loop->server, c->id);
    else if (c->kind == CONN_HTTP)
        server_http_closed(loop->server, c->id);
    else
        server_peer_closed(loop->server, c->id, why);
}

static void on_closing(struct host_conn *c)
{
    if (c->state == CONN_OPEN || c->state == CONN_LINGERING)
        tls_report_open(loop_of(c->net), c->kind, c->tls != NULL, false);
}

const struct net_events core_events = {
    .ready = on_ready,
    .space = space,
    .data = on_data,
    .expect = prefetch_requests,
    .input_ended = on_input_ended,
    .writable = on_writable,
    .reads = on_reads,
    .tls_failed = on_tls_failed,
    .lost = on_lost,
    .closing = on_closing,
    .lacks_descriptors = lacks_descriptors,
};

/* SPDX-License-Identifier: Apache-2.0 */
/* Opens, forwards and closes tunnels, which are connections through a third server.
 * relay.h explains the protocol.
 *
 *    RELAY body: u8 kind, u32 from, u32 to, u64 tunnel, u64 offset, bytes (DATA only) */
#include <stdio.h>

#include "base/mutation.h"
#include "context/peer_scan_interval.h"
#include "peer/events.h"
#include "peer/peer_state.h"

enum relay_kind { RELAY_OPEN = 1, RELAY_ACCEPT, RELAY_DATA, RELAY_ACK, RELAY_CLOSE };

enum {
    CHECK_MS = 100,
    /* Time without a reply before a server counts as unreachable. Idle servers ping every
     * second. */
    UNREACHABLE_MS = 1500,
    RETRY_MS = 500,
    OPEN_TIMEOUT_MS = 2000,
    /* How long a connection through a third server (tunnel) stays open after the direct
     * link works again. The other server needs up to 6 s to abandon a hanging connection
     * attempt and connect directly again. */
    LINGER_MS = 8000,
    /* Maximum tunnel data per message. Small messages may overtake a large one (P1 in
     * peer.h), so a chunk must be small enough not to count as large. */
    CHUNK_BYTES = PIECE_BYTES_MAX / 2,
    WINDOW_BYTES = 2 << 20,
    ACK_BYTES = WINDOW_BYTES / 8,
};

struct relay_msg {
    uint8_t kind;
    struct server_id from, to;
    uint64_t tunnel, offset;
    struct bytes data;
};

static bool has_elapsed(const struct server *s, struct instant since, uint64_t ms)
{
    return s->now.ns >= since.ns + ms * NS_PER_MS;
}

/* Returns how long `p` may take to reply before it counts as unreachable. A new connection
 * takes up to three round trips, and until then the distance to `p` is unknown. */
static uint64_t unreachable_timeout_ms(const struct server *s, const struct peer *p)
{
    const uint64_t rtt_ns = peer_rtt_ns(s, p->id);

    return rtt_timeout_ns(UNREACHABLE_MS * NS_PER_MS, 5,
                          rtt_ns != 0 ? rtt_ns : peers_rtt_max_ns(s)) /
           NS_PER_MS;
}

static bool has_direct_conn(const struct peer *p)
{
    return p != NULL && p->send_conn != NULL && !peer_conn_is_tunnel(p->send_conn);
}

static bool is_direct_and_alive(const struct server *s, const struct peer *p)
{
    return has_direct_conn(p) && !has_elapsed(s, p->last_reply_at, unreachable_timeout_ms(s, p));
}

/* ---- sending ---- */

static bool send_relay_message(struct server *s, struct server_id next, const struct relay_msg *m)
{
    struct buf *body = peer_message_begin(s, next, (struct group_id){0}, MESSAGE_RELAY);

    if (body == NULL) return false;
    buf_put_u8(body, m->kind);
    buf_put_u32(body, m->from.v);
    buf_put_u32(body, m->to.v);
    buf_put_u64(body, m->tunnel);
    buf_put_u64(body, m->offset);
    buf_put(body, m->data.at, m->data.len);
    peer_message_end(s, next);
    return true;
}

static bool send_direct(struct server *s, struct server_id next, const struct relay_msg *m)
{
    /* A tunnel's messages travel only on direct connections, never through a second relay
     * (RL1 in relay.h). */
    return has_direct_conn(peer_find(s, next)) && send_relay_message(s, next, m);
}

static bool send_in_tunnel(struct server *s, const struct tunnel *t, enum relay_kind kind,
                           uint64_t offset, struct bytes data)
{
    const struct relay_msg m = {(uint8_t)kind, s->identity.server, t->remote, t->id, offset, data};

    return send_direct(s, t->relay, &m);
}

/* Replies CLOSE to a relayed message that cannot be forwarded or delivered, so that its
 * sender closes the tunnel. */
static void reply_close(struct server *s, struct server_id sender, const struct relay_msg *m)
{
    const struct relay_msg close = {
        .kind = RELAY_CLOSE, .from = m->to, .to = m->from, .tunnel = m->tunnel};

    if (m->kind != RELAY_CLOSE) (void)send_direct(s, sender, &close);
}

void relay_flush(struct server *s, struct peer_conn *c)
{
    struct tunnel *t = &c->tunnel;
    size_t at = 0;

    while (at < c->out.len && t->sent_bytes - t->sent_acked_bytes < WINDOW_BYTES) {
        const size_t left = c->out.len - at;
        const struct bytes chunk = {c->out.at + at, left < CHUNK_BYTES ? left : CHUNK_BYTES};
        if (!send_in_tunnel(s, t, RELAY_DATA, t->sent_bytes, chunk)) break;
        t->sent_bytes += chunk.len;
        at += chunk.len;
    }
    if (at > 0) buf_remove_prefix(&c->out, at);
    if (t->received_bytes - t->received_acked_bytes >= ACK_BYTES &&
        send_in_tunnel(s, t, RELAY_ACK, t->received_bytes, BYTES_OF("")))
        t->received_acked_bytes = t->received_bytes;
}

void relay_send_close(struct server *s, const struct peer_conn *c)
{
    (void)send_in_tunnel(s, &c->tunnel, RELAY_CLOSE, 0, BYTES_OF(""));
}

void relay_report_closed(struct server *s, const struct peer *p)
{
    for (size_t i = 0; i < sizeof p->closed_tunnels / sizeof *p->closed_tunnels; i++) {
        const struct relay_msg close = {.kind = RELAY_CLOSE,
                                        .from = s->identity.server,
                                        .to = p->id,
                                        .tunnel = p->closed_tunnels[i]};
        if (close.tunnel != 0) (void)send_relay_message(s, p->id, &close);
    }
}

/* ---- receiving ---- */

static struct peer_conn *tunnel_new(struct server *s, struct tunnel t, bool dialed)
{
    struct peer_conn *c = peer_conn_new(s, dialed);

    c->tunnel = t;
    peer_conn_index_by_server(s, c, t.remote);
    s->peer->n_tunnels++;
    snprintf(c->address, sizeof c->address, "%s (through %s)", meta_server_name(&s->meta, t.remote),
             meta_server_name(&s->meta, t.relay));
    return c;
}

static struct peer_conn *tunnel_find(const struct server *s, const struct relay_msg *m)
{
    for (struct peer_conn *c = peer_first_conn(s, m->from); c != NULL; c = c->next_of_server)
        if (c->tunnel.remote.v == m->from.v && c->tunnel.id == m->tunnel) return c;
    return NULL;
}

static void forward_to_destination(struct server *s, const struct relay_msg *m)
{
    const bool is_futile = m->kind == RELAY_OPEN && !is_direct_and_alive(s, peer_find(s, m->to));

    if (is_futile || !send_direct(s, m->to, m))
        reply_close(s, m->from, m);
    else
        s->peer->relayed_bytes += m->data.len;
}

static void on_tunnel_open(struct server *s, struct server_id relay, const struct relay_msg *m)
{
    const struct tunnel t = {.relay = relay, .remote = m->from, .id = m->tunnel};

    if (!send_in_tunnel(s, &t, RELAY_ACCEPT, 0, BYTES_OF(""))) return;
    peer_conn_on_accepted(s, tunnel_new(s, t, false));
}

/* Handles the other server's acceptance of a tunnel, a connection through a third server.
 * If the other server was only stalled and the direct link is intact, it has by now also
 * replied on that link. The tunnel is then closed, so that the direct connections and the
 * requests on them are kept. */
static void on_tunnel_accept(struct server *s, struct peer_conn *c)
{
    const struct peer *p = peer_find(s, c->tunnel.remote);

    if (c->state != PEER_DIALING) return;
    if (p == NULL ||
        (p->send_conn != NULL && !has_elapsed(s, p->last_reply_at, unreachable_timeout_ms(s, p))))
        peer_conn_close(s, c, "the server is reachable again");
    else
        server_peer_open(s, c->conn, BYTES_OF(""), true);
}

/* Handles a DATA message, which carries part of the byte stream of a connection through a
 * third server (tunnel). The frames in that stream are parsed while the outer frame is
 * still being parsed. The recursion goes no deeper, because a tunnel cannot run inside
 * another tunnel (RL1 in relay.h). */
static void on_tunnel_data(struct server *s, struct peer_conn *c, const struct relay_msg *m)
{
    if (c->state == PEER_DIALING || m->offset != c->tunnel.received_bytes) {
        peer_conn_close(s, c, "relayed data was lost");
        return;
    }
    c->tunnel.received_bytes += m->data.len;
    buf_put(&c->in, m->data.at, m->data.len);
    peer_conn_handle_frames(s, c);
}

static void deliver_to_tunnel(struct server *s, struct server_id relay, const struct relay_msg *m)
{
    struct peer_conn *c = tunnel_find(s, m);

    if (c == NULL && m->kind == RELAY_OPEN)
        on_tunnel_open(s, relay, m);
    else if (c == NULL || c->tunnel.relay.v != relay.v)
        reply_close(s, relay, m);
    else if (m->kind == RELAY_ACCEPT)
        on_tunnel_accept(s, c);
    else if (m->kind == RELAY_DATA)
        on_tunnel_data(s, c, m);
    else if (m->kind == RELAY_ACK && m->offset <= c->tunnel.sent_bytes)
        c->tunnel.sent_acked_bytes = m->offset;
}

static bool decode_relay_message(struct bytes body, struct relay_msg *m)
{
    struct cursor in = cursor_of(body);

    if (!get_u8(&in, &m->kind) || !get_u32(&in, &m->from.v) || !get_u32(&in, &m->to.v) ||
        !get_u64(&in, &m->tunnel) || !get_u64(&in, &m->offset) ||
        !get_bytes(&in, cursor_remaining(&in), &m->data))
        return false;
    return m->kind >= RELAY_OPEN && m->kind <= RELAY_CLOSE && m->from.v != 0 &&
           m->from.v != m->to.v && m->tunnel != 0 && m->data.len <= CHUNK_BYTES &&
           (m->data.len > 0) == (m->kind == RELAY_DATA);
}

bool relay_on_message(struct server *s, struct peer_conn *c, struct bytes body)
{
    struct relay_msg m;

    if (!decode_relay_message(body, &m)) return false;
    const bool is_for_us = m.to.v == s->identity.server.v;
    if (is_for_us && m.kind == RELAY_CLOSE) {
        const struct peer_conn *closed = tunnel_find(s, &m);
        if (closed == c) return false;
        if (closed != NULL) server_peer_closed(s, closed->conn, "the tunnel was closed");
        return true;
    }
    /* A relayed message makes two hops, and the relay is at one end of each. So either
     * this server is the final receiver, or the connection comes from the original
     * sender, but not both. */
    if (peer_conn_is_tunnel(c) || is_for_us == (m.from.v == c->id.v)) return false;
    if (is_for_us)
        deliver_to_tunnel(s, c->id, &m);
    else
        forward_to_destination(s, &m);
    return true;
}

/* ---- opening and closing ---- */

/* Returns the next server that could relay messages between this server and peer `p`, or
 * 0 if there is none. Servers are tried in rotation. The rotation starts at a different
 * server for each pair, so that one relay does not get the attempts of the whole cluster. */
static struct server_id next_relay(const struct server *s, struct peer *p)
{
    for (uint32_t i = 0; i < s->meta.n_servers; i++) {
        const uint32_t index = s->identity.server.v + p->id.v + p->n_relay_attempts++;
        const struct server_id id = s->meta.servers[index % s->meta.n_servers]->id;
        if (id.v != p->id.v && is_direct_and_alive(s, peer_find(s, id))) return id;
    }
    return (struct server_id){0};
}

static bool is_opening_tunnel(const struct server *s, const struct peer *p)
{
    const struct peer_conn *c = hmap_find(&s->peer->conns, p->dialed_tunnel.v);

    return c != NULL && c->state != PEER_UP;
}

static void open_tunnel_if_unreachable(struct server *s, struct peer *p)
{
    if (!has_elapsed(s, p->last_reply_at, UNREACHABLE_MS) ||
        !has_elapsed(s, p->last_reply_at, unreachable_timeout_ms(s, p)) ||
        !has_elapsed(s, p->known_since, unreachable_timeout_ms(s, p)) ||
        !has_elapsed(s, p->relay_tried_at, RETRY_MS) || is_opening_tunnel(s, p))
        return;
    p->relay_tried_at = s->now;
    const struct tunnel t = {.relay = next_relay(s, p),
                             .remote = p->id,
                             .id = (s->incarnation.v + s->peer->next_conn) | 1};
    if (!send_in_tunnel(s, &t, RELAY_OPEN, 0, BYTES_OF(""))) return;
    struct peer_conn *c = tunnel_new(s, t, true);
    c->state = PEER_DIALING;
    c->id = p->id;
    p->dialed_tunnel = c->conn;
}

/* Returns why the tunnel must be closed, or NULL if it stays open. */
static const char *reason_to_close(const struct server *s, const struct peer_conn *c)
{
    const struct peer *p = peer_find(s, c->tunnel.remote);

    if (!has_direct_conn(peer_find(s, c->tunnel.relay))) return "the relay is unreachable";
    if (c->state == PEER_DIALING &&
        has_elapsed(s, c->opened_at, server_timeout_ns(s, OPEN_TIMEOUT_MS, 4) / NS_PER_MS))
        return "no reply through the relay";
    if (c->state == PEER_UP && has_direct_conn(p) && p->send_conn->dialed &&
        has_elapsed(s, p->send_conn->opened_at, LINGER_MS))
        return "the direct link works again";
    return NULL;
}

void relay_on_iteration(struct server *s)
{
    if (!has_elapsed(s, s->peer->relay_checked_at, peer_scan_interval_ms(s, CHECK_MS))) return;
    s->peer->relay_checked_at = s->now;
    /* Every tunnel is in the list of active connections. Closing a tunnel closes no other
     * connection, so `next` stays valid. */
    for (struct peer_conn *c = s->peer->active_first, *next; c != NULL; c = next) {
        const char *why = peer_conn_is_tunnel(c) ? reason_to_close(s, c) : NULL;
        next = c->active_next;
        if (why != NULL) peer_conn_close(s, c, why);
    }
    if (s->meta.cluster.feature_level < META_FEATURE_RELAY) return;
    if (s->config.without_relay || IS_MUTANT(s->config.mutant, link_not_relayed)) return;
    for (uint32_t i = 0; i < s->meta.n_servers; i++) {
        struct peer *p = peer_find(s, s->meta.servers[i]->id);
        if (p != NULL) open_tunnel_if_unreachable(s, p);
    }
    links_on_iteration(s);
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Opens, tracks and closes connections between servers.
 *
 * Each server dials (connects to) every other server, and sends on the connection that it
 * dialed. So each pair has two connections, which can fail independently. While a server
 * has no dialed connection to a peer, for example just after that peer has joined or
 * restarted, it sends on the accepted connection, so that the peer's requests still get
 * replies. When a better connection comes up, messages already queued finish on the old
 * one. Requests that must not overtake those messages wait (route/request_queue.h).
 *
 * A connection that only sends would not notice that the other side is gone, for example
 * behind a firewall that drops packets. So servers ping each other (ping.c).
 *
 * If the link between two servers is broken, they connect through a third server
 * (relay.h). */
#include "meta/record.h"
#include "peer/events.h"
#include "peer/peer_state.h"

enum {
    DIAL_FIRST_MS = 50,
    DIAL_MOST_MS = 1000,
    GREETING_MS = 5000,
    /* Handshake timeout for the connection to the --join address. It is shorter than
     * GREETING_MS, because an operator is waiting for the result. */
    JOIN_GREETING_MS = 2000,
    /* The reply to a join request may have to wait for an election. */
    JOINING_MS = 60000,
    /* Maximum number of accepted connections that are not known to be from members. One
     * more is allowed for each peer, because all peers connect to a restarted server. */
    STRANGERS_MAX = 64,
    /* Looking for due connection attempts examines all peers. The pause between two such
     * passes therefore grows with the number of peers. */
    DIAL_PAUSE_US_PER_PEER = 100,
    SILENT_MS = 5000, /* A connection that receives nothing for this long is closed. */
};

bool peer_is_dialed_directly(const struct peer *p)
{
    return p->way != NULL && p->way->dialed && !peer_conn_is_tunnel(p->way);
}

struct peer_conn *peer_conn_find(const struct server *s, struct conn_id id)
{
    return hmap_find(&s->peer->conns, id.v);
}

static struct peer_conn *conn_new(struct server *s, struct conn_id id, bool dialed)
{
    struct peer_conn *c = mem_alloc_zeroed(s->mem, sizeof *c);
    c->conn = id;
    c->dialed = dialed;
    c->in = buf_new(s->mem);
    c->out = buf_new(s->mem);
    c->queues.all = hmap_new(s->mem);
    c->partial[0].bytes = buf_new(s->mem);
    c->partial[1].bytes = buf_new(s->mem);
    vouches_init(&c->out_vouches, s->mem);
    vouches_init(&c->in_vouches, s->mem);
    c->opened = s->now;
    c->read_bytes = PEER_READ_MIN_BYTES;
    hmap_put(&s->peer->conns, id.v, c);
    peer_conn_activate(s, c);
    return c;
}

void peer_conn_list(struct server *s, struct peer_conn *c, struct server_id id)
{
    struct hmap *lists = &s->peer->by_server;

    if (c->listed.v == id.v) return;
    if (c->listed.v != 0) {
        struct peer_conn *first = hmap_remove(lists, c->listed.v), **at = &first;
        while (*at != c)
            at = &(*at)->sibling;
        *at = c->sibling;
        if (first != NULL) hmap_put(lists, c->listed.v, first);
    }
    c->listed = id;
    c->sibling = id.v != 0 ? hmap_put(lists, id.v, c) : NULL;
}

void peer_dial_at(struct server *s, struct peer *p, uint64_t at_ns)
{
    const uint64_t first_ns = s->peer->dialed_at.ns +
                              s->peer->all.count * DIAL_PAUSE_US_PER_PEER * 1000;

    p->dial_at.ns = at_ns;
    peer_timer_by(&s->peer->dial_at, at_ns > first_ns ? at_ns : first_ns);
}

void peer_conn_free(struct server *s, struct peer_conn *c)
{
    hmap_remove(&s->peer->conns, c->conn.v);
    peer_conn_list(s, c, (struct server_id){0});
    peer_conn_deactivate(s, c);
    if (peer_conn_is_tunnel(c)) s->peer->n_tunnels--;
    send_queues_free(s, &c->queues);
    transmit_free(s, &c->transmit);
    decompressor_free(c->decompressor);
    buf_free(&c->in);
    buf_free(&c->out);
    buf_free(&c->partial[0].bytes);
    buf_free(&c->partial[1].bytes);
    vouches_free(&c->out_vouches);
    vouches_free(&c->in_vouches);
    mem_free(s->mem, c, sizeof *c);
}

struct peer_conn *peer_conn_new(struct server *s, bool dialed)
{
    /* The host gives accepted sockets odd connection ids, so the connections created here
     * get even ids. */
    s->peer->next_conn += 2;
    return conn_new(s, (struct conn_id){s->peer->next_conn}, dialed);
}

static struct peer_conn *dial(struct server *s, struct bytes address, struct server_id id)
{
    struct peer_conn *c = peer_conn_new(s, true);
    c->state = PEER_DIALING;
    c->id = id;
    peer_conn_list(s, c, id);
    memcpy(c->address, address.at, address.len < META_ADDRESS_MAX ? address.len : META_ADDRESS_MAX);
    struct server_action *a = server_act(s, SERVER_DIAL);
    a->conn = c->conn;
    a->text = c->address;
    return c;
}

void peer_notify_lost(struct server *s, struct server_id id)
{
    for (uint32_t i = 0; i < s->n_slots; i++) {
        struct group_state *gs = s->all_groups[i];
        if (gs->shard != NULL && shard_on_peer_lost(gs->shard, id, s->now))
            group_state_touch(s, gs);
    }
}

/* Returns whether server `id` may send its messages on this connection. A server normally
 * sends on the connection that it opened, but a tunnel is used in both directions. */
static bool is_inbound(const struct peer_conn *c, struct server_id id)
{
    return c->id.v == id.v && c->state == PEER_UP && (!c->dialed || peer_conn_is_tunnel(c));
}

/* Informs the local replicas that contact with server `id` is lost, unless that server
 * still has another connection on which it can send to this server. */
static void peer_lost(struct server *s, struct server_id id)
{
    for (const struct peer_conn *c = peer_conns_of(s, id); c != NULL; c = c->sibling)
        if (is_inbound(c, id)) return;
    for (struct peer_conn *c = peer_conns_of(s, id); c != NULL; c = c->sibling)
        c->awaits_fallback = c->state == PEER_UP;
    peer_notify_lost(s, id);
}

void peer_notify_fallback(struct server *s, struct peer_conn *c)
{
    c->awaits_fallback = false;
    for (uint32_t i = 0; i < s->n_slots; i++) {
        struct group_state *gs = s->all_groups[i];
        if (gs->shard != NULL && shard_is_leaderless(gs->shard) &&
            shard_on_peer_up(gs->shard, c->id, s->now))
            group_state_touch(s, gs);
    }
}

/* Informs the local replicas that queued messages to server `to` were dropped and must be
 * sent again. */
static void unsent(struct server *s, struct server_id to)
{
    for (uint32_t i = 0; i < s->n_slots; i++) {
        struct group_state *gs = s->all_groups[i];
        if (gs->shard != NULL && shard_on_messages_dropped(gs->shard, to, s->now))
            group_state_touch(s, gs);
    }
}

void peer_notify_up(struct server *s, struct server_id id)
{
    s->peer->events->up(s);
    for (uint32_t i = 0; i < s->n_slots; i++) {
        struct group_state *gs = s->all_groups[i];
        if (gs->shard != NULL && shard_on_peer_up(gs->shard, id, s->now)) group_state_touch(s, gs);
        s->peer->events->way(s, gs);
    }
}

void peers_tell(struct server *s, struct shard *shard)
{
    uint64_t at = 0, key;
    void *value;

    while (hmap_next(&s->peer->conns, &at, &key, &value)) {
        const struct peer_conn *c = value;
        if (c->state == PEER_UP && c->id.v != 0) (void)shard_on_peer_up(shard, c->id, s->now);
    }
}

/* Returns the newest connection on which server `id` sends to this server, or NULL. That
 * connection serves as the fallback for sending when the dialed connection fails. */
static struct peer_conn *newest_inbound(const struct server *s, struct server_id id)
{
    struct peer_conn *best = NULL;

    for (struct peer_conn *c = peer_conns_of(s, id); c != NULL; c = c->sibling) {
        if (!is_inbound(c, id)) continue;
        if (best == NULL || c->conn.v > best->conn.v) best = c;
    }
    return best;
}

/* Returns a connection that this server has dialed to the peer of `c` after `c`, or NULL. */
static struct peer_conn *newer_dial(const struct server *s, const struct peer_conn *c)
{
    for (struct peer_conn *other = peer_conns_of(s, c->id); other != NULL; other = other->sibling)
        if (other->dialed && !peer_conn_is_tunnel(other) && other->conn.v > c->conn.v) return other;
    return NULL;
}

bool peer_conn_resolve_dials(struct server *s, struct peer_conn *c)
{
    struct peer_conn *newer;

    if (!c->dialed || peer_conn_is_tunnel(c)) return true;
    while ((newer = newer_dial(s, c)) != NULL && newer->state == PEER_DIALING)
        peer_conn_close(s, newer, "an earlier attempt has succeeded");
    /* A handshake with another address may never complete. */
    if (newer == NULL || strcmp(newer->address, c->address) != 0) return true;
    peer_conn_close(s, c, "a later attempt replaces this one");
    return false;
}

static void conn_lost(struct server *s, struct peer_conn *c)
{
    const struct server_id id = c->id;
    const struct conn_id conn = c->conn;
    const bool was_up = c->state == PEER_UP;
    if (c->claims) s->peer->events->claimed(s, c->address, (struct bytes){0});
    struct peer *p = id.v == 0 ? NULL : peer_find(s, id);
    if (s->peer->join_conn == c) {
        s->peer->join_conn = NULL;
        s->peer->join_at.ns = s->now.ns + 500 * NS_PER_MS;
    }
    /* Queued messages cannot continue on another connection. */
    const bool lost_bulk = send_queues_wait(&c->queues);
    const bool was_way = p != NULL && p->way == c;
    if (was_way) {
        p->way = NULL;
        p->batch.len = 0;
    }
    const bool was_tunnel = p != NULL && was_up && peer_conn_is_tunnel(c);
    if (was_tunnel) p->closed_tunnels[c->dialed] = c->tunnel.id;
    if (p != NULL && c->dialed && !peer_conn_is_tunnel(c)) {
        const uint64_t wait_ms = p->dial_tries > 4 ? DIAL_MOST_MS
                                                   : (uint64_t)DIAL_FIRST_MS << p->dial_tries;
        /* The pause counts from the start of a failed attempt. An attempt that times out
         * has sent its last SYN a second ago, and a member that has lost its disk must get
         * a SYN every second (server/lost_disk.c). */
        const struct instant since = c->state == PEER_DIALING ? c->opened : s->now;
        /* A third attempt would replace the second connection, and the requests on the second
         * connection would end as UNCERTAIN. */
        if (newer_dial(s, c) == NULL) p->dial_at.ns = since.ns + wait_ms * NS_PER_MS;
        if (p->dial_tries < 16) p->dial_tries++;
        /* Use the peer's address from the cluster metadata for the next attempt. If the
         * peer has moved, it will announce its new address again. */
        if (p->recorded.len > 0) p->address = p->recorded;
    }
    if (p != NULL) peer_dial_at(s, p, p->dial_at.ns);
    vouch_conn_lost(s, c);
    peer_conn_free(s, c);
    if (was_way) p->way = newest_inbound(s, id);
    if (was_way || was_tunnel) relay_report_closed(s, p);
    if (was_up) s->peer->events->lost(s, conn);
    if (lost_bulk) unsent(s, id);
    if (was_up && p != NULL) peer_lost(s, id);
    if (was_way && p->way != NULL) peer_notify_up(s, id);
}

void peer_conn_close(struct server *s, struct peer_conn *c, const char *why)
{
    probe_end(s, c, PROBE_NO_REPLY, bytes_of_str(why));
    if (peer_conn_is_tunnel(c)) {
        relay_close(s, c);
    } else {
        struct server_action *a = server_act(s, SERVER_CLOSE);
        a->conn = c->conn;
        a->text = why;
    }
    conn_lost(s, c);
}

/* ---- events ---- */

/* Returns whether `c` is an accepted connection that is not known to come from a
 * member. */
static bool is_stranger(const struct peer_conn *c)
{
    return !c->dialed && (c->state != PEER_UP || c->id.v == 0);
}

/* Closes the oldest unidentified connection if there are too many, so that such
 * connections cannot exhaust the file descriptors. A real member identifies itself within
 * two round trips. */
static void limit_strangers(struct server *s)
{
    struct peer_conn *oldest = NULL;
    uint64_t at = 0, key;
    const uint32_t most = STRANGERS_MAX + peers_known(s);
    uint32_t n = 0;
    void *value;

    if (++s->peer->strangers_most <= most) return;
    while (hmap_next(&s->peer->conns, &at, &key, &value)) {
        struct peer_conn *c = value;
        if (!is_stranger(c)) continue;
        n++;
        if (oldest == NULL || c->conn.v < oldest->conn.v) oldest = c;
    }
    s->peer->strangers_most = n;
    if (n > most) peer_conn_close(s, oldest, "too many connections from non-members");
}

void peer_conn_accepted(struct server *s, struct peer_conn *c)
{
    c->state = PEER_GREETING;
    limit_strangers(s);
}

void server_peer_open(struct server *s, struct conn_id conn, struct bytes address, bool dialed)
{
    struct peer_conn *c = dialed ? peer_conn_find(s, conn) : conn_new(s, conn, false);
    /* This server gave up the connection attempt before it succeeded, so close the
     * socket. */
    if (c == NULL) {
        server_act(s, SERVER_CLOSE)->conn = conn;
        return;
    }
    if (dialed) {
        c->state = PEER_GREETING;
        c->opened = s->now;
        peer_conn_activate(s, c);
        peer_send_hello(s, c);
        return;
    }
    const size_t len = address.len < META_ADDRESS_MAX ? address.len : META_ADDRESS_MAX;
    if (len > 0) memcpy(c->address, address.at, len);
    peer_conn_accepted(s, c);
}

/* The loss is logged only if no other connection to that server remains. A single
 * connection can close in normal operation, for example when a server that has just
 * joined reconnects. */
void server_peer_closed(struct server *s, struct conn_id conn, const char *why)
{
    struct peer_conn *c = peer_conn_find(s, conn);
    if (c == NULL) return;
    const struct server_id id = c->id;
    const bool was_up = c->state == PEER_UP && id.v != 0, joins = c == s->peer->join_conn;
    char address[sizeof c->address], name[META_LABEL_MAX];
    memcpy(address, c->address, sizeof address);
    if (c->probe != NULL) probe_end(s, c, PROBE_NO_REPLY, bytes_of_str(why));
    conn_lost(s, c);
    if (joins)
        notice_event(s, NOTICE_JOINING, 0, LOG_INFO, "lost the connection with %s: %s", address,
                     why);
    else if (was_up && !peer_reachable(s, id))
        notice_event(s, NOTICE_CONNECTION, id.v, LOG_INFO,
                     "lost the connection with server %s at %s: %s",
                     meta_server_label(&s->meta, id, name), address, why);
}

void peers_dial_due(struct server *s)
{
    uint64_t at = 0, key;
    void *value;

    if (s->peer->dial_at.ns == 0 || s->now.ns < s->peer->dial_at.ns) return;
    s->peer->dial_at.ns = 0;
    s->peer->dialed_at = s->now;
    s->peer->visits += s->peer->all.count;
    while (hmap_next(&s->peer->all, &at, &key, &value)) {
        struct peer *p = value;
        if (p->address.len == 0 || peer_is_dialed_directly(p)) continue;
        const bool is_due = s->now.ns >= p->dial_at.ns;
        /* Allow this attempt the full handshake timeout before the next one. If the
         * attempt fails sooner, conn_lost() schedules an earlier retry. */
        peer_dial_at(s, p, is_due ? s->now.ns + GREETING_MS * NS_PER_MS : p->dial_at.ns);
        if (is_due) dial(s, meta_text_bytes(&p->address), p->id);
    }
}

static bool has_timed_out(const struct server *s, const struct peer_conn *c)
{
    const bool joins = c == s->peer->join_conn;
    const uint64_t greeting_ms = joins || c->probe != NULL ? JOIN_GREETING_MS
                                 : c->joining              ? JOINING_MS
                                                           : GREETING_MS;
    if (c->state != PEER_UP || is_stranger(c) || c->probe != NULL)
        return s->now.ns >= c->opened.ns + greeting_ms * NS_PER_MS;
    /* With a --join list, another member can be tried if this one does not reply. */
    if (joins && s->peer->probes != NULL)
        return s->now.ns >= c->opened.ns + server_request_timeout_ns(s) + SILENT_MS * NS_PER_MS;
    return c->id.v != 0 && c != s->peer->join_conn &&
           s->now.ns >= c->heard.ns + SILENT_MS * NS_PER_MS;
}

void peer_report_no_handshake(struct server *s, const struct peer_conn *c)
{
    if (c != s->peer->join_conn) return;
    notice_event(s, NOTICE_JOINING, 0, LOG_WARNING,
                 "no sennit handshake from %s; check that --join is the --peer "
                 "address of a member; retrying",
                 c->address);
}

void peers_close_timed_out(struct server *s)
{
    uint64_t at = 0, key;
    void *value;
    while (hmap_next(&s->peer->conns, &at, &key, &value)) {
        struct peer_conn *c = value;
        if (!has_timed_out(s, c)) continue;
        peer_report_no_handshake(s, c);
        peer_conn_close(s, c, "timed out");
        /* Closing the connection has modified the hash table, so restart the
         * iteration. */
        at = 0;
    }
}

struct peer_conn *peer_dial_address(struct server *s, struct bytes address)
{
    return dial(s, address, (struct server_id){0});
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Opens, tracks and closes connections between servers.
 *
 * Each server dials (connects to) every other server, and sends on the connection that it
 * dialed. So each pair has two connections, which can fail independently. While a server
 * has no dialed connection to a peer, for example just after that peer has joined or
 * restarted, it sends on the accepted connection, so that the peer's requests still get
 * replies. When a better connection comes up, messages already queued finish on the old
 * one. Requests that must not overtake those messages wait (route/request/request_queue.h).
 *
 * A connection that only sends would not notice that the other side is gone, for example
 * behind a firewall that drops packets. So servers ping each other (ping.c).
 *
 * If the link between two servers is broken, they connect through a third server
 * (relay.h). */
#include "base/text.h"
#include "meta/record.h"
#include "peer/events.h"
#include "peer/peer_state.h"
#include "peer/tls_failure.h"
#include "shard/shard.h"

enum {
    DIAL_BACKOFF_MIN_MS = 50,
    DIAL_BACKOFF_MAX_MS = 1000,
    /* After this time without a reply, a second attempt runs concurrently with the first. */
    DIAL_REPEAT_MS = 250,
    DIAL_REPEAT_ROUND_TRIPS = 2,
    HANDSHAKE_TIMEOUT_MS = 5000,
    /* Handshake timeout for the connection to the --join address. It is shorter than
     * HANDSHAKE_TIMEOUT_MS, because an operator is waiting for the result. */
    JOIN_HANDSHAKE_TIMEOUT_MS = 2000,
    /* The reply to a join request may have to wait for an election. */
    JOIN_REPLY_TIMEOUT_MS = 60000,
    /* Maximum number of accepted connections that are not known to be from members. One
     * more is allowed for each peer, because all peers connect to a restarted server. */
    UNIDENTIFIED_CONNS_MAX = 64,
    /* Looking for due connection attempts examines all peers. The pause between two such
     * passes therefore grows with the number of peers. */
    DIAL_PAUSE_US_PER_PEER = 100,
    IDLE_TIMEOUT_MS = 5000, /* A connection that receives nothing for this long is closed. */
};

bool peer_is_dialed_directly(const struct peer *p)
{
    return p->send_conn != NULL && p->send_conn->dialed && !peer_conn_is_tunnel(p->send_conn);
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
    c->queues.by_key = hmap_new(s->mem);
    c->partial[0].bytes = buf_new(s->mem);
    c->partial[1].bytes = buf_new(s->mem);
    idle_group_set_init(&c->idle_groups_out, s->mem);
    idle_group_set_init(&c->idle_groups_in, s->mem);
    c->opened_at = s->now;
    c->read_bytes = PEER_READ_MIN_BYTES;
    hmap_put(&s->peer->conns, id.v, c);
    peer_conn_activate(s, c);
    return c;
}

void peer_conn_index_by_server(struct server *s, struct peer_conn *c, struct server_id id)
{
    struct hmap *lists = &s->peer->conns_by_server;

    if (c->listed_under.v == id.v) return;
    if (c->listed_under.v != 0) {
        struct peer_conn *first = hmap_remove(lists, c->listed_under.v), **at = &first;
        while (*at != c)
            at = &(*at)->next_of_server;
        *at = c->next_of_server;
        if (first != NULL) hmap_put(lists, c->listed_under.v, first);
    }
    c->listed_under = id;
    c->next_of_server = id.v != 0 ? hmap_put(lists, id.v, c) : NULL;
}

void peer_schedule_dial(struct server *s, struct peer *p, uint64_t at_ns)
{
    const uint64_t first_ns = s->peer->last_dial_scan_at.ns +
                              s->peer->by_id.count * DIAL_PAUSE_US_PER_PEER * 1000;

    p->dial_at.ns = at_ns;
    peer_set_timer_if_earlier(&s->peer->dial_at, at_ns > first_ns ? at_ns : first_ns);
}

void peer_conn_free(struct server *s, struct peer_conn *c)
{
    hmap_remove(&s->peer->conns, c->conn.v);
    peer_conn_index_by_server(s, c, (struct server_id){0});
    peer_conn_deactivate(s, c);
    if (peer_conn_is_tunnel(c)) s->peer->n_tunnels--;
    send_queues_free(s, &c->queues);
    transmit_free(s, &c->transmit);
    decompressor_free(c->decompressor);
    buf_free(&c->in);
    buf_free(&c->out);
    buf_free(&c->partial[0].bytes);
    buf_free(&c->partial[1].bytes);
    idle_group_set_free(&c->idle_groups_out);
    idle_group_set_free(&c->idle_groups_in);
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
    peer_conn_index_by_server(s, c, id);
    memcpy(c->address, address.at, address.len < META_ADDRESS_MAX ? address.len : META_ADDRESS_MAX);
    struct server_action *a = server_add_action(s, SERVER_CONNECT);
    a->conn = c->conn;
    a->text = c->address;
    return c;
}

void peer_notify_lost(struct server *s, struct server_id id)
{
    for (uint32_t i = 0; i < s->n_groups; i++) {
        struct group_state *gs = s->all_groups[i];
        if (gs->shard != NULL && shard_on_peer_lost(gs->shard, id, s->now))
            group_state_mark_dirty(s, gs);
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
static void notify_lost_unless_connected(struct server *s, struct server_id id)
{
    for (const struct peer_conn *c = peer_first_conn(s, id); c != NULL; c = c->next_of_server)
        if (is_inbound(c, id)) return;
    for (struct peer_conn *c = peer_first_conn(s, id); c != NULL; c = c->next_of_server)
        c->awaits_fallback = c->state == PEER_UP;
    peer_notify_lost(s, id);
}

void peer_notify_fallback(struct server *s, struct peer_conn *c)
{
    c->awaits_fallback = false;
    for (uint32_t i = 0; i < s->n_groups; i++) {
        struct group_state *gs = s->all_groups[i];
        if (gs->shard != NULL && shard_is_leaderless(gs->shard) &&
            shard_on_peer_up(gs->shard, c->id, s->now))
            group_state_mark_dirty(s, gs);
    }
}

/* Informs the local replicas that queued messages to server `to` were dropped and must be
 * sent again. */
static void notify_messages_dropped(struct server *s, struct server_id to)
{
    for (uint32_t i = 0; i < s->n_groups; i++) {
        struct group_state *gs = s->all_groups[i];
        if (gs->shard != NULL && shard_on_messages_dropped(gs->shard, to, s->now))
            group_state_mark_dirty(s, gs);
    }
}

void peer_notify_up(struct server *s, struct server_id id)
{
    s->peer->events->on_conn_up(s);
    for (uint32_t i = 0; i < s->n_groups; i++) {
        struct group_state *gs = s->all_groups[i];
        if (gs->shard != NULL && shard_on_peer_up(gs->shard, id, s->now))
            group_state_mark_dirty(s, gs);
        s->peer->events->on_group_reachable(s, gs);
    }
}

void peers_report_connected_to_shard(struct server *s, struct shard *shard)
{
    const struct peer_conn *c;

    for (uint64_t at = 0; (c = hmap_next_value(&s->peer->conns, &at)) != NULL;)
        if (c->state == PEER_UP && c->id.v != 0) (void)shard_on_peer_up(shard, c->id, s->now);
}

/* Returns the newest connection on which server `id` sends to this server, or NULL. That
 * connection serves as the fallback for sending when the dialed connection fails. */
static struct peer_conn *newest_inbound_conn(const struct server *s, struct server_id id)
{
    struct peer_conn *best = NULL;

    for (struct peer_conn *c = peer_first_conn(s, id); c != NULL; c = c->next_of_server) {
        if (!is_inbound(c, id)) continue;
        if (best == NULL || c->conn.v > best->conn.v) best = c;
    }
    return best;
}

/* Returns a connection to the same peer that this server opened later than `c`, or NULL. */
static struct peer_conn *find_newer_dial(const struct server *s, const struct peer_conn *c)
{
    for (struct peer_conn *other = peer_first_conn(s, c->id); other != NULL;
         other = other->next_of_server)
        if (other->dialed && !peer_conn_is_tunnel(other) && other->conn.v > c->conn.v) return other;
    return NULL;
}

bool peer_conn_drop_duplicate_dials(struct server *s, struct peer_conn *c)
{
    struct peer_conn *newer;

    if (!c->dialed || peer_conn_is_tunnel(c)) return true;
    while ((newer = find_newer_dial(s, c)) != NULL && newer->state == PEER_DIALING)
        peer_conn_close(s, newer, "an earlier attempt has succeeded");
    /* Keep `c` if the newer attempt uses another address, because that handshake may never
     * complete. */
    if (newer == NULL || strcmp(newer->address, c->address) != 0) return true;
    peer_conn_close(s, c, "a later attempt replaces this one");
    return false;
}

static void on_conn_lost(struct server *s, struct peer_conn *c, bool is_closed_by_host)
{
    const struct server_id id = c->id;
    const struct conn_id conn = c->conn;
    const bool was_up = c->state == PEER_UP;
    if (c->is_verified_foreign_claim)
        s->peer->events->on_foreign_join_address(s, c->address, (struct bytes){0});
    struct peer *p = id.v == 0 ? NULL : peer_find(s, id);
    if (s->peer->join_conn == c) {
        s->peer->join_conn = NULL;
        s->peer->join_at.ns = s->now.ns + 500 * NS_PER_MS;
    }
    /* Queued messages cannot continue on another connection. */
    const bool lost_bulk = send_queues_have_messages(&c->queues);
    const bool was_send_conn = p != NULL && p->send_conn == c;
    if (was_send_conn) {
        p->send_conn = NULL;
        p->batch.len = 0;
    }
    const bool was_tunnel = p != NULL && was_up && peer_conn_is_tunnel(c);
    if (was_tunnel) p->closed_tunnels[c->dialed] = c->tunnel.id;
    if (p != NULL && c->dialed && !peer_conn_is_tunnel(c)) {
        const uint64_t wait_ms = p->n_dial_attempts > 4
                                     ? DIAL_BACKOFF_MAX_MS
                                     : (uint64_t)DIAL_BACKOFF_MIN_MS << p->n_dial_attempts;
        /* The retry delay counts from the start of a failed attempt, not from its end. A member
         * that has lost its disk must get a SYN every second (server/lost_disk.c), and an attempt
         * that times out sent its last SYN a second ago. */
        const struct instant since = c->state == PEER_DIALING ? c->opened_at : s->now;
        /* Schedule no retry if a newer connection already exists. The retry would replace that
         * connection, whose requests would then end as UNCERTAIN. */
        if (find_newer_dial(s, c) == NULL) p->dial_at.ns = since.ns + wait_ms * NS_PER_MS;
        if (p->n_dial_attempts < 16) p->n_dial_attempts++;
        tls_failure_record(s, p, c->tls_failure);
        /* A refusal arrives within a second. The host also ends attempts that get no reply. */
        p->was_refused = is_closed_by_host && s->now.ns < since.ns + NS_PER_SEC;
        /* Use the peer's address from the cluster metadata for the next attempt. If the
         * peer has moved, it will announce its new address again. */
        if (p->meta_address.len > 0) p->address = p->meta_address;
    }
    if (p != NULL) peer_schedule_dial(s, p, p->dial_at.ns);
    idle_heartbeat_on_conn_lost(s, c);
    peer_conn_free(s, c);
    if (was_send_conn) p->send_conn = newest_inbound_conn(s, id);
    if (was_send_conn || was_tunnel) relay_report_closed(s, p);
    if (was_up) s->peer->events->on_conn_lost(s, conn);
    if (lost_bulk) notify_messages_dropped(s, id);
    if (was_up && p != NULL) notify_lost_unless_connected(s, id);
    if (was_send_conn && p->send_conn != NULL) peer_notify_up(s, id);
}

void peer_conn_close(struct server *s, struct peer_conn *c, const char *why)
{
    probe_record_result(s, c, PROBE_NO_REPLY, bytes_of_str(why));
    if (peer_conn_is_tunnel(c)) {
        relay_send_close(s, c);
    } else {
        struct server_action *a = server_add_action(s, SERVER_CLOSE);
        a->conn = c->conn;
        a->text = why;
    }
    on_conn_lost(s, c, false);
}

/* ---- events ---- */

/* Returns whether `c` is an accepted connection that is not known to come from a
 * member. */
static bool is_unidentified(const struct peer_conn *c)
{
    return !c->dialed && (c->state != PEER_UP || c->id.v == 0);
}

/* Closes the oldest unidentified connection if there are too many, so that such
 * connections cannot exhaust the file descriptors. A real member identifies itself within
 * two round trips. */
static void limit_unidentified_conns(struct server *s)
{
    struct peer_conn *oldest = NULL;
    const uint32_t conns_max = UNIDENTIFIED_CONNS_MAX + peers_count(s);
    uint32_t n = 0;
    struct peer_conn *c;

    if (++s->peer->n_unidentified_estimate <= conns_max) return;
    for (uint64_t at = 0; (c = hmap_next_value(&s->peer->conns, &at)) != NULL;) {
        if (!is_unidentified(c)) continue;
        n++;
        if (oldest == NULL || c->conn.v < oldest->conn.v) oldest = c;
    }
    s->peer->n_unidentified_estimate = n;
    if (n > conns_max) peer_conn_close(s, oldest, "too many connections from non-members");
}

void peer_conn_on_accepted(struct server *s, struct peer_conn *c)
{
    c->state = PEER_HANDSHAKING;
    limit_unidentified_conns(s);
}

/* Returns a direct attempt to connect to server `id` that has no reply yet, or NULL. */
static struct peer_conn *find_pending_dial(const struct server *s, struct server_id id)
{
    struct peer_conn *c = peer_first_conn(s, id);

    while (c != NULL && (c->state != PEER_DIALING || peer_conn_is_tunnel(c)))
        c = c->next_of_server;
    return c;
}

/* Ends the other attempts once `c` has connected, and gives `c` the whole time for its handshake. A
 * second connection would replace `c`, whose requests would then end as UNCERTAIN. */
static void stop_other_dials(struct server *s, const struct peer_conn *c)
{
    struct peer *p = c->id.v == 0 || peer_conn_is_tunnel(c) ? NULL : peer_find(s, c->id);

    if (p == NULL || strcmp(p->address.at, c->address) != 0) return;
    for (struct peer_conn *other; (other = find_pending_dial(s, c->id)) != NULL;)
        peer_conn_close(s, other, "another attempt has connected");
    peer_schedule_dial(s, p, s->now.ns + HANDSHAKE_TIMEOUT_MS * NS_PER_MS);
}

void server_peer_open(struct server *s, struct conn_id conn, struct bytes address, bool dialed)
{
    struct peer_conn *c = dialed ? peer_conn_find(s, conn) : conn_new(s, conn, false);
    /* This server gave up the connection attempt before it succeeded, so close the
     * socket. */
    if (c == NULL) {
        server_add_action(s, SERVER_CLOSE)->conn = conn;
        return;
    }
    if (dialed) {
        c->state = PEER_HANDSHAKING;
        c->opened_at = s->now;
        stop_other_dials(s, c);
        peer_conn_activate(s, c);
        peer_send_hello(s, c);
        return;
    }
    copy_to_str(c->address, sizeof c->address, address);
    peer_conn_on_accepted(s, c);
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
    probe_record_result(s, c, PROBE_NO_REPLY, bytes_of_str(why));
    on_conn_lost(s, c, true);
    if (joins)
        notice_log_event(s, NOTICE_JOINING, 0, LOG_INFO, "lost the connection with %s: %s", address,
                         why);
    else if (was_up && !peer_is_reachable(s, id))
        notice_log_event(s, NOTICE_CONNECTION_LOST, id.v, LOG_INFO,
                         "lost the connection with server %s at %s: %s",
                         meta_server_label(&s->meta, id, name), address, why);
}

/* Returns how long an attempt to connect to `p` may get no reply before the next attempt starts.
 * TCP repeats a lost SYN only after 1 and 3 seconds, which would turn a short network fault into an
 * outage. So a server that has just been reachable is dialed more often. */
static uint64_t dial_interval_ns(const struct server *s, const struct peer *p)
{
    if (p->last_contact.ns == 0 || s->now.ns >= p->last_contact.ns + IDLE_TIMEOUT_MS * NS_PER_MS)
        return HANDSHAKE_TIMEOUT_MS * NS_PER_MS;
    return rtt_timeout_ns(DIAL_REPEAT_MS * NS_PER_MS, DIAL_REPEAT_ROUND_TRIPS,
                          peer_rtt_ns(s, p->id));
}

void peers_dial_due(struct server *s)
{
    struct peer *p;

    if (s->peer->dial_at.ns == 0 || s->now.ns < s->peer->dial_at.ns) return;
    s->peer->dial_at.ns = 0;
    s->peer->last_dial_scan_at = s->now;
    s->peer->n_conn_visits += s->peer->by_id.count;
    for (uint64_t at = 0; (p = hmap_next_value(&s->peer->by_id, &at)) != NULL;) {
        if (p->address.len == 0 || peer_is_dialed_directly(p)) continue;
        const bool is_due = s->now.ns >= p->dial_at.ns;
        /* If the attempt fails, on_conn_lost() schedules the retry instead. */
        peer_schedule_dial(s, p, is_due ? s->now.ns + dial_interval_ns(s, p) : p->dial_at.ns);
        if (is_due) dial(s, meta_text_bytes(&p->address), p->id);
    }
}

static bool has_timed_out(const struct server *s, const struct peer_conn *c)
{
    const bool joins = c == s->peer->join_conn;
    const uint64_t handshake_ms = joins || c->probe != NULL ? JOIN_HANDSHAKE_TIMEOUT_MS
                                  : c->has_join_request     ? JOIN_REPLY_TIMEOUT_MS
                                                            : HANDSHAKE_TIMEOUT_MS;
    if (c->state != PEER_UP || is_unidentified(c) || c->probe != NULL)
        return s->now.ns >= c->opened_at.ns + handshake_ms * NS_PER_MS;
    /* With a --join list, another member can be tried if this one does not reply. */
    if (joins && s->peer->probes != NULL)
        return s->now.ns >=
               c->opened_at.ns + server_request_timeout_ns(s) + IDLE_TIMEOUT_MS * NS_PER_MS;
    return c->id.v != 0 && c != s->peer->join_conn &&
           s->now.ns >= c->last_contact.ns + IDLE_TIMEOUT_MS * NS_PER_MS;
}

void peer_report_no_handshake(struct server *s, const struct peer_conn *c)
{
    if (c != s->peer->join_conn) return;
    notice_log_event(s, NOTICE_JOINING, 0, LOG_WARNING,
                     "no sennit handshake from %s; check that --join is the --peer "
                     "address of a member; retrying",
                     c->address);
}

void peers_close_timed_out(struct server *s)
{
    uint64_t at = 0;
    struct peer_conn *c;
    while ((c = hmap_next_value(&s->peer->conns, &at)) != NULL) {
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

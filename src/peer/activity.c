/* SPDX-License-Identifier: Apache-2.0 */
/* Keeps the work of an event loop iteration independent of the number of connections.
 *
 * A server of a large cluster has a thousand connections, and an iteration concerns few
 * of them. A connection is "active" if it has received something or may have something
 * to send. An iteration flushes only the active connections. A periodic check examines
 * all connections for timeouts and due pings, and frees the buffers of the quiet ones. */
#include "context/peer_scan_interval.h"
#include "peer/peer_state.h"

enum {
    CHECK_MS = 100,
    TRIM_MS = 1000,
    /* A connection's buffers are freed if it has carried fewer bytes than this since the last
     * trim. */
    QUIET_BYTES = 2048,
};

void peer_conn_activate(struct server *s, struct peer_conn *c)
{
    struct peers *peers = s->peer;

    if (c->is_active) return;
    c->is_active = true;
    c->active_prev = peers->active_last;
    c->active_next = NULL;
    *(peers->active_last == NULL ? &peers->active_first : &peers->active_last->active_next) = c;
    peers->active_last = c;
}

void peer_conn_deactivate(struct server *s, struct peer_conn *c)
{
    struct peers *peers = s->peer;
    struct peer_conn *before = c->active_prev, *next = c->active_next;

    if (!c->is_active) return;
    c->is_active = false;
    *(before == NULL ? &peers->active_first : &before->active_next) = next;
    *(next == NULL ? &peers->active_last : &next->active_prev) = before;
}

static void trim_buffer(struct buf *b)
{
    if (b->len == 0 && b->cap > PEER_READ_MIN_BYTES) buf_free(b);
}

static void trim_if_quiet(struct server *s, struct peer_conn *c)
{
    const bool is_quiet = c->carried_bytes < QUIET_BYTES;

    c->carried_bytes = 0;
    if (!is_quiet) return;
    struct peer *p = peer_find(s, c->id);
    c->read_bytes = PEER_READ_MIN_BYTES;
    trim_buffer(&c->in);
    trim_buffer(&c->out);
    if (p != NULL && p->send_conn == c) trim_buffer(&p->batch);
}

void peers_check_connections(struct server *s)
{
    struct peers *peers = s->peer;
    const bool trims = s->now.ns >= peers->trim_at.ns;
    struct peer_conn *c;

    if (s->now.ns < peers->check_at.ns) return;
    peers->check_at.ns = s->now.ns + peer_scan_interval_ms(s, CHECK_MS) * NS_PER_MS;
    if (trims) peers->trim_at.ns = s->now.ns + TRIM_MS * NS_PER_MS;
    peers_close_timed_out(s);
    peers->n_conn_visits += peers->conns.count;
    for (uint64_t at = 0; (c = hmap_next_value(&peers->conns, &at)) != NULL;) {
        if (trims) trim_if_quiet(s, c);
        if (s->now.ns >= c->ping_at.ns || c->transmit.has_window) peer_conn_activate(s, c);
    }
}

/* SPDX-License-Identifier: Apache-2.0 */
/* The table of known peers, and the module's setup and per-iteration work. peer.h
 * describes the module. */
#include "meta/record.h"
#include "peer/peer_state.h"
#include "replication/raft/entry.h"

struct peer *peer_find(const struct server *s, struct server_id id)
{
    return hmap_find(&s->peer->by_id, id.v);
}

struct peer *peer_get_or_create(struct server *s, struct server_id id)
{
    struct peer *p = peer_find(s, id);
    if (p != NULL) return p;
    p = mem_alloc_zeroed(s->mem, sizeof *p);
    p->id = id;
    p->batch = buf_new(s->mem);
    p->broken_links = buf_new(s->mem);
    p->tls_report = buf_new(s->mem);
    p->known_since = s->now;
    hmap_put(&s->peer->by_id, id.v, p);
    return p;
}

static void peer_free(struct server *s, struct peer *p)
{
    hmap_remove(&s->peer->by_id, p->id.v);
    hmap_remove(&s->peer->hang.watched, p->id.v);
    rtt_remove_server(&s->rtts, p->id);
    buf_free(&p->batch);
    buf_free(&p->broken_links);
    buf_free(&p->tls_report);
    mem_free(s->mem, p, sizeof *p);
}

bool peer_has_large_in_transit(const struct server *s, struct server_id id)
{
    for (const struct peer_conn *c = peer_first_conn(s, id); c != NULL; c = c->next_of_server)
        if (c->queues.large.first != NULL || c->partial[0].total_bytes > PIECE_BYTES_MAX ||
            c->partial[1].total_bytes > PIECE_BYTES_MAX)
            return true;
    return false;
}

struct conn_id peer_send_conn_id(const struct server *s, struct server_id id)
{
    const struct peer *p = peer_find(s, id);
    return p == NULL || p->send_conn == NULL ? (struct conn_id){0} : p->send_conn->conn;
}

bool peer_is_reachable(const struct server *s, struct server_id id)
{
    return peer_send_conn_id(s, id).v != 0;
}

struct instant peer_last_contact(const struct server *s, struct server_id id)
{
    const struct peer *p = peer_find(s, id);
    return p == NULL ? (struct instant){0} : p->last_contact;
}

uint32_t peer_feature_level(const struct server *s, struct server_id id)
{
    const struct peer *p = peer_find(s, id);
    if (id.v == s->identity.server.v) return peer_allowed_feature_level(s);
    return p == NULL || p->send_conn == NULL ? 0 : p->send_conn->feature;
}

void peer_set_address(struct server *s, struct peer *p, struct bytes address)
{
    if (bytes_equal(meta_text_bytes(&p->address), address)) return;
    meta_text_set(&p->address, address);
    peer_schedule_dial(s, p, s->now.ns);
    p->n_dial_attempts = 0;
}

struct server_id peers_next_id(const struct server *s, uint64_t *at)
{
    uint64_t id;
    void *peer;

    return (struct server_id){hmap_next(&s->peer->by_id, at, &id, &peer) ? (uint32_t)id : 0};
}

uint32_t peers_count(const struct server *s)
{
    return (uint32_t)s->peer->by_id.count;
}

uint32_t peers_count_connections(const struct server *s)
{
    return (uint32_t)s->peer->conns.count;
}

struct instant peer_send_conn_opened_at(const struct peer *p)
{
    return p->send_conn->opened_at;
}

void peer_set_meta_address(struct server *s, struct server_id id, const char *address)
{
    struct peer *p = peer_get_or_create(s, id);
    const struct bytes to = bytes_of_str(address);
    if (bytes_equal(meta_text_bytes(&p->meta_address), to)) return;
    meta_text_set(&p->meta_address, to);
    if (bytes_equal(meta_text_bytes(&p->address), to)) return;
    peer_set_address(s, p, to);
    /* Any direct connection that this server opened to the peer still uses the old address. */
    if (peer_is_dialed_directly(p))
        peer_conn_close(s, p->send_conn, "the server's address has changed");
}

void peer_remove(struct server *s, struct server_id id)
{
    struct peer *p = peer_find(s, id);
    if (p == NULL) return;
    if (p->send_conn != NULL) peer_conn_close(s, p->send_conn, "the server is no longer a member");
    peer_free(s, p);
}

void peers_end_iteration(struct server *s)
{
    const uint32_t was_dirty = s->n_dirty;

    s->peer->wake_at.ns = 0;
    if (s->wal_open) {
        backlog_on_iteration(s);
        peers_announce_addresses(s);
        peers_dial_due(s);
        relay_on_iteration(s);
    }
    peers_check_connections(s);
    idle_heartbeat_send_due(s);
    busy_prepare_notices(s);
    keepalives_end_iteration(s);
    /* Tunnels go first, because their output becomes messages on direct connections. */
    if (s->peer->n_tunnels > 0) peers_flush(s, true);
    peers_flush(s, false);
    receive_end_iteration(s);
    /* A send queue that has become empty has scheduled its group to send more, so run another event
     * loop iteration immediately. */
    if (s->n_dirty > was_dirty) peers_request_wake(s, s->now);
}

struct instant peers_wake_at(const struct server *s)
{
    const struct peers *peers = s->peer;
    struct instant wake = peers->wake_at;

    if (peers->idle_heartbeat_at.ns != 0)
        peer_set_timer_if_earlier(&wake, peers->idle_heartbeat_at.ns);
    if (peers->hang.check_at.ns != 0) peer_set_timer_if_earlier(&wake, peers->hang.check_at.ns);
    if (peers->dial_at.ns != 0 && s->wal_open) peer_set_timer_if_earlier(&wake, peers->dial_at.ns);
    return wake;
}

void peers_init(struct server *s, const struct peers_events *events)
{
    struct peers *p = s->peer = mem_alloc_zeroed(s->mem, sizeof *p);

    p->events = events;
    p->conns = hmap_new(s->mem);
    p->by_id = hmap_new(s->mem);
    p->conns_by_server = hmap_new(s->mem);
    p->decompressed = buf_new(s->mem);
    p->keepalives.fellow_voters = hmap_new(s->mem);
    p->hang.watched = hmap_new(s->mem);
    p->discard_buf = mem_alloc(s->mem, PEER_DISCARD_BYTES);
    p->entries = mem_alloc_zeroed(s->mem, SERVER_ENTRIES_MAX * sizeof *p->entries);
    clock_init(&p->clock, s->now, s->wall);
    probes_init(s);
}

void peers_free(struct server *s)
{
    void *value;

    for (uint64_t at = 0; (value = hmap_next_value(&s->peer->by_id, &at)) != NULL; at = 0)
        peer_free(s, value);
    for (uint64_t at = 0; (value = hmap_next_value(&s->peer->conns, &at)) != NULL; at = 0)
        peer_conn_free(s, value);
    clock_sync_free(s);
    probes_free(s);
    buf_free(&s->peer->decompressed);
    hmap_free(&s->peer->keepalives.fellow_voters);
    hmap_free(&s->peer->hang.watched);
    hmap_free(&s->peer->by_id);
    hmap_free(&s->peer->conns_by_server);
    hmap_free(&s->peer->conns);
    mem_free(s->mem, s->peer->discard_buf, PEER_DISCARD_BYTES);
    mem_free(s->mem, s->peer->entries, SERVER_ENTRIES_MAX * sizeof *s->peer->entries);
    mem_free(s->mem, s->peer, sizeof *s->peer);
}

/* SPDX-License-Identifier: Apache-2.0 */
/* The table of known peers, and the module's setup and per-iteration work. peer.h
 * describes the module. */
#include "meta/record.h"
#include "peer/peer_state.h"

struct peer *peer_find(const struct server *s, struct server_id id)
{
    return hmap_find(&s->peer->all, id.v);
}

struct peer *peer_get(struct server *s, struct server_id id)
{
    struct peer *p = peer_find(s, id);
    if (p != NULL) return p;
    p = mem_alloc_zeroed(s->mem, sizeof *p);
    p->id = id;
    p->batch = buf_new(s->mem);
    p->links = buf_new(s->mem);
    p->known_since = s->now;
    hmap_put(&s->peer->all, id.v, p);
    return p;
}

static void peer_free(struct server *s, struct peer *p)
{
    hmap_remove(&s->peer->all, p->id.v);
    rtt_remove_server(&s->rtts, p->id);
    buf_free(&p->batch);
    buf_free(&p->links);
    mem_free(s->mem, p, sizeof *p);
}

bool peer_is_moving(const struct server *s, struct server_id id)
{
    for (const struct peer_conn *c = peer_conns_of(s, id); c != NULL; c = c->sibling)
        if (c->queues.large.first != NULL || c->partial[0].total > PIECE_BYTES_MAX ||
            c->partial[1].total > PIECE_BYTES_MAX)
            return true;
    return false;
}

struct conn_id peer_way(const struct server *s, struct server_id id)
{
    const struct peer *p = peer_find(s, id);
    return p == NULL || p->way == NULL ? (struct conn_id){0} : p->way->conn;
}

bool peer_reachable(const struct server *s, struct server_id id)
{
    return peer_way(s, id).v != 0;
}

struct instant peer_heard(const struct server *s, struct server_id id)
{
    const struct peer *p = peer_find(s, id);
    return p == NULL ? (struct instant){0} : p->heard;
}

uint32_t peer_feature(const struct server *s, struct server_id id)
{
    const struct peer *p = peer_find(s, id);
    if (id.v == s->identity.server.v) return s->config.feature;
    return p == NULL || p->way == NULL ? 0 : p->way->feature;
}

void peer_place(struct server *s, struct peer *p, struct bytes address)
{
    if (bytes_equal(meta_text_bytes(&p->address), address)) return;
    meta_text_set(&p->address, address);
    peer_dial_at(s, p, s->now.ns);
    p->dial_tries = 0;
}

uint32_t peers_known(const struct server *s)
{
    return (uint32_t)s->peer->all.count;
}

uint32_t peers_connections(const struct server *s)
{
    return (uint32_t)s->peer->conns.count;
}

struct instant peer_way_since(const struct peer *p)
{
    return p->way->opened;
}

void peer_learn(struct server *s, struct server_id id, const char *address)
{
    struct peer *p = peer_get(s, id);
    const struct bytes to = bytes_of_str(address);
    if (bytes_equal(meta_text_bytes(&p->recorded), to)) return;
    meta_text_set(&p->recorded, to);
    if (bytes_equal(meta_text_bytes(&p->address), to)) return;
    peer_place(s, p, to);
    if (peer_is_dialed_directly(p)) { /* The connection leads to the old address. */
        peer_conn_close(s, p->way, "the server's address has changed");
    }
}

void peer_forget(struct server *s, struct server_id id)
{
    struct peer *p = peer_find(s, id);
    if (p == NULL) return;
    if (p->way != NULL) peer_conn_close(s, p->way, "the server is no longer a member");
    peer_free(s, p);
}

void peers_end_iteration(struct server *s)
{
    const uint32_t was_dirty = s->n_dirty;

    s->peer->wake.ns = 0;
    if (s->wal_open) {
        backlog_on_iteration(s);
        moved_on_iteration(s);
        peers_dial_due(s);
        relay_on_iteration(s);
    }
    peers_check_connections(s);
    vouch_beats(s);
    busy_prepare_notices(s);
    /* Tunnels go first, because their output becomes messages on direct connections. */
    if (s->peer->n_tunnels > 0) peers_flush(s, true);
    peers_flush(s, false);
    receive_end_iteration(s);
    /* A send queue that has become empty has scheduled its group. */
    if (s->n_dirty > was_dirty) peers_wake_by(s, s->now);
}

struct instant peers_wake(const struct server *s)
{
    const struct peers *all = s->peer;
    struct instant wake = all->wake;

    if (all->vouch_at.ns != 0) peer_timer_by(&wake, all->vouch_at.ns);
    if (all->dial_at.ns != 0 && s->wal_open) peer_timer_by(&wake, all->dial_at.ns);
    return wake;
}

void peers_begin(struct server *s, const struct peers_events *events)
{
    struct peers *p = s->peer = mem_alloc_zeroed(s->mem, sizeof *p);

    p->events = events;
    p->conns = hmap_new(s->mem);
    p->all = hmap_new(s->mem);
    p->by_server = hmap_new(s->mem);
    p->decompressed = buf_new(s->mem);
    p->spare = mem_alloc(s->mem, PEER_SPARE_BYTES);
    p->entries = mem_alloc_zeroed(s->mem, SERVER_ENTRIES_MAX * sizeof *p->entries);
    clock_begin(&p->clock, s->now, s->wall);
    probes_begin(s);
}

void peers_free(struct server *s)
{
    uint64_t at = 0, key;
    void *value;
    while (hmap_next(&s->peer->all, &at, &key, &value)) {
        peer_free(s, value);
        at = 0;
    }
    at = 0;
    while (hmap_next(&s->peer->conns, &at, &key, &value)) {
        peer_conn_free(s, value);
        at = 0;
    }
    clocks_free(s);
    probes_free(s);
    buf_free(&s->peer->decompressed);
    hmap_free(&s->peer->all);
    hmap_free(&s->peer->by_server);
    hmap_free(&s->peer->conns);
    mem_free(s->mem, s->peer->spare, PEER_SPARE_BYTES);
    mem_free(s->mem, s->peer->entries, SERVER_ENTRIES_MAX * sizeof *s->peer->entries);
    mem_free(s->mem, s->peer, sizeof *s->peer);
}

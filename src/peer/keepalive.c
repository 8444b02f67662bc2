/* SPDX-License-Identifier: Apache-2.0 */
/* Requests keepalives from peers, and makes the host send them. See keepalive.h. */
#include "peer/keepalive.h"

#include "context/peer_scan_interval.h"
#include "peer/peer_state.h"

enum { UPDATE_MS = 100, FORWARDED_WITHIN_MS = 60000 };

/* ---- requesting ---- */

static void find_fellow_voters(struct server *s)
{
    struct keepalive_requests *k = &s->peer->keepalives;

    k->meta_version = s->meta.version;
    hmap_free(&k->fellow_voters);
    k->fellow_voters = hmap_new(s->mem);
    for (uint32_t i = 0; i < s->meta.n_shards; i++) {
        const struct meta_shard *shard = s->meta.shards[i];
        if (!server_ids_contain(shard->voters, shard->n_voters, s->identity.server) ||
            meta_shard_is_leaderless(&s->meta, shard))
            continue;
        for (uint32_t j = 0; j < shard->n_voters; j++)
            hmap_put(&k->fellow_voters, shard->voters[j].v, k);
    }
}

static bool needs_keepalives_from(const struct server *s, const struct peer *p)
{
    const struct peer_conn *c = p->send_conn;

    if (s->config.limits.hang_timeout_ns == 0 || c->feature < META_FEATURE_KEEPALIVE ||
        !c->transmit.has_seen_short_rtt || c->transmit.is_long_link)
        return false;
    if (hmap_find(&s->peer->keepalives.fellow_voters, p->id.v) != NULL) return true;
    return s->meta.n_servers <= FORWARDING_SERVERS_MAX && p->forwarded_at.ns != 0 &&
           s->now.ns < p->forwarded_at.ns + FORWARDED_WITHIN_MS * NS_PER_MS;
}

static void update_request(struct server *s, const struct peer *p)
{
    struct peer_conn *c = p->send_conn;
    const bool is_needed = needs_keepalives_from(s, p);

    if (is_needed == c->keepalives.are_requested) return;
    c->keepalives.are_requested = is_needed;
    c->keepalives.are_arriving = false;
    const size_t at = peer_frame_begin(s, c, FRAME_KEEPALIVE, &c->out);
    buf_put_u8(&c->out, is_needed);
    frame_end(&c->out, at);
    peer_conn_activate(s, c);
}

static void update_requests_if_due(struct server *s)
{
    struct keepalive_requests *k = &s->peer->keepalives;
    void *value;

    if (s->now.ns < k->update_at.ns || s->meta.cluster.feature_level < META_FEATURE_KEEPALIVE)
        return;
    k->update_at.ns = s->now.ns + peer_scan_interval_ms(s, UPDATE_MS) * NS_PER_MS;
    if (k->meta_version != s->meta.version) find_fellow_voters(s);
    for (uint64_t at = 0; (value = hmap_next_value(&s->peer->by_id, &at)) != NULL;)
        if (peer_is_dialed_directly(value)) update_request(s, value);
}

/* ---- sending and receiving ---- */

static void pass_request_to_host(struct server *s, struct peer_conn *c)
{
    struct server_action *a = server_add_action(s, SERVER_KEEPALIVE);

    a->conn = c->conn;
    c->keepalives.are_sent = c->keepalives.must_be_sent;
    if (!c->keepalives.are_sent) return;
    struct buf frame = buf_new(s->mem);
    frame_end(&frame, peer_frame_begin(s, c, FRAME_KEEPALIVE, &frame));
    a->bytes = server_copy_for_action(s, buf_bytes(&frame));
    buf_free(&frame);
}

bool keepalive_on_frame(struct server *s, struct peer_conn *c, struct bytes body)
{
    if (c->id.v == 0 || peer_conn_is_tunnel(c)) return false;
    if (body.len > 0) {
        c->keepalives.must_be_sent = body.at[0] == 1;
        return body.len == 1 && body.at[0] <= 1;
    }
    struct peer *p = peer_find(s, c->id);
    if (p != NULL && c->keepalives.are_requested && !c->keepalives.are_arriving) {
        c->keepalives.are_arriving = true;
        hang_watch_peer(s, p);
    }
    return true;
}

void keepalives_end_iteration(struct server *s)
{
    update_requests_if_due(s);
    for (struct peer_conn *c = s->peer->active_first; c != NULL; c = c->active_next)
        if (c->keepalives.must_be_sent != c->keepalives.are_sent) pass_request_to_host(s, c);
}

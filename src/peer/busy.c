/* SPDX-License-Identifier: Apache-2.0 */
/* Prepares and handles busy notices, and moves the timeouts that wait for a busy server.
 * See busy.h. */
#include "peer/busy.h"

#include "peer/events.h"
#include "peer/peer_state.h"

/* After a server was busy, requests wait for as long again, because the result of a long
 * command must still be replicated. They wait for this much longer in any case. */
enum { REQUEST_GRACE_MS = 1000 };

/* ---- moving timeouts ---- */

static void move(const struct server *s, struct instant *heard, uint64_t ns)
{
    if (heard->ns != 0) heard->ns = s->now.ns - heard->ns > ns ? heard->ns + ns : s->now.ns;
}

static void excuse_connections(struct server *s, struct peer *p, uint64_t ns)
{
    move(s, &p->heard, ns);
    move(s, &p->responded, ns);
    move(s, &p->links_at, ns);
    move(s, &p->clock.at, ns);
    for (struct peer_conn *c = peer_conns_of(s, p->id); c != NULL; c = c->sibling) {
        move(s, &c->heard, ns);
        move(s, &c->vouched_at, ns);
    }
}

static bool is_among(const struct server_id *ids, uint32_t n, struct server_id id)
{
    for (uint32_t i = 0; i < n; i++)
        if (ids[i].v == id.v) return true;
    return false;
}

/* Returns whether a request for the group may have to wait for server `id`. */
static bool depends_on(const struct server *s, struct group_id group, struct server_id id)
{
    const struct meta_shard *shard = meta_shard(&s->meta, group);

    return id.v == s->identity.server.v || shard == NULL ||
           is_among(shard->voters, shard->n_voters, id) || is_among(shard->old, shard->n_old, id);
}

/* Moves the Raft timers that wait for server `id` by `ns`, and postpones the timeouts of
 * requests. `total_ns` is the duration of that server's long iteration so far. */
static void excuse_groups(struct server *s, struct server_id id, uint64_t ns, uint64_t total_ns)
{
    const struct instant until = {s->now.ns + total_ns + REQUEST_GRACE_MS * NS_PER_MS};

    if (until.ns > s->patient_until.ns) s->patient_until = until;
    for (uint32_t i = 0; i < s->n_slots; i++) {
        struct group_state *gs = s->all_groups[i];
        if (gs->shard != NULL) shard_postpone_timers(gs->shard, id, ns, s->now);
        if (until.ns > gs->patient_until.ns && depends_on(s, gs->group, id))
            gs->patient_until = until;
    }
}

/* Excuses `p` for the time since its last frame. */
static void excuse_peer(struct server *s, struct peer *p, uint64_t total_ns)
{
    const uint64_t ns = s->now.ns - p->heard.ns;

    /* A notice arrives on both connections of a pair of servers. */
    if (ns < BUSY_NOTICE_MS * NS_PER_MS / 2) return;
    excuse_connections(s, p, ns);
    excuse_groups(s, p->id, ns, total_ns);
}

void server_was_busy(struct server *s, uint64_t ns)
{
    uint64_t at = 0, key;
    void *value;

    if (ns > s->config.limits.busy_timeout_ns) return;
    if (s->config.mutant == MUTANT_busy_blames_peers) return;
    while (hmap_next(&s->peer->all, &at, &key, &value))
        excuse_connections(s, value, ns);
    excuse_groups(s, s->identity.server, ns, ns);
}

/* ---- notices ---- */

static void put_notice(const struct server *s, const struct peer_conn *c, struct server_id busy,
                       struct buf *out)
{
    const struct frame head = peer_frame_head(s, c, FRAME_BUSY);
    const size_t at = frame_begin(out, &head);

    buf_put_u32(out, busy.v);
    frame_end(out, at);
}

static bool takes_notices(const struct server *s, const struct peer_conn *c)
{
    return c->state == PEER_UP && c->id.v != 0 && c != s->peer->join_conn &&
           !peer_conn_is_tunnel(c) && s->meta.cluster.feature_level >= META_FEATURE_BUSY &&
           c->feature >= META_FEATURE_BUSY;
}

void busy_prepare_notices(struct server *s)
{
    for (struct peer_conn *c = s->peer->active_first; c != NULL; c = c->active_next) {
        if (c->has_notice || !takes_notices(s, c)) continue;
        struct buf notice = buf_new(s->mem);
        put_notice(s, c, s->identity.server, &notice);
        struct server_action *a = server_act(s, SERVER_BUSY_NOTICE);
        a->conn = c->conn;
        a->bytes = server_keep(s, buf_bytes(&notice));
        buf_free(&notice);
        c->has_notice = true;
    }
}

/* Handles the broken links that involve the busy server. A peer that this server reaches
 * through the busy server is excused too. A peer that reaches the busy server through
 * this server gets the notice. */
static void cover_tunnels(struct server *s, struct server_id busy, uint64_t total_ns)
{
    uint64_t at = 0, key;
    void *value;

    while (hmap_next(&s->peer->all, &at, &key, &value)) {
        struct peer *p = value;
        if (p->way == NULL) continue;
        if (p->way->tunnel.relay.v == busy.v) {
            excuse_peer(s, p, total_ns);
        } else if (links_relay(s, p->id, busy).v == s->identity.server.v &&
                   takes_notices(s, p->way)) {
            put_notice(s, p->way, busy, &p->way->out);
            peer_conn_activate(s, p->way);
        }
    }
}

bool busy_on_notice(struct server *s, const struct peer_conn *c, struct bytes body)
{
    if (body.len != sizeof(uint32_t)) return false;
    struct peer *p = peer_find(s, (struct server_id){load_u32le(body.at)});
    if (p == NULL || p->way == NULL || !s->wal_open) return true;
    const bool is_direct = p->id.v == c->id.v;
    if (!is_direct && p->way->tunnel.relay.v != c->id.v) return true;

    if (p->busy_since.ns == 0) p->busy_since = s->now;
    const uint64_t total_ns = s->now.ns - p->busy_since.ns;
    const bool is_too_long = total_ns >= s->config.limits.busy_timeout_ns &&
                             s->config.mutant != MUTANT_busy_forever;
    if (is_too_long || s->config.mutant == MUTANT_busy_ignored) return true;
    excuse_peer(s, p, total_ns);
    if (is_direct) cover_tunnels(s, p->id, total_ns);
    return true;
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Prepares and handles busy notices, and moves the timeouts that wait for a busy server.
 * See busy.h. */
#include "peer/busy.h"

#include "base/mutation.h"
#include "peer/events.h"
#include "peer/peer_state.h"
#include "shard/shard.h"

/* After a server was busy, request timeouts are extended by the busy time once more, because the
 * result of a long command must still be replicated. This constant is always added too. */
enum { REQUEST_GRACE_MS = 1000 };

/* ---- moving timeouts ---- */

static void shift_timestamp(const struct server *s, struct instant *timestamp, uint64_t ns)
{
    if (timestamp->ns != 0)
        timestamp->ns = s->now.ns - timestamp->ns > ns ? timestamp->ns + ns : s->now.ns;
}

static void postpone_connection_timers(struct server *s, struct peer *p, uint64_t ns)
{
    shift_timestamp(s, &p->last_contact, ns);
    shift_timestamp(s, &p->last_reply_at, ns);
    shift_timestamp(s, &p->broken_links_at, ns);
    shift_timestamp(s, &p->clock.received_at, ns);
    for (struct peer_conn *c = peer_first_conn(s, p->id); c != NULL; c = c->next_of_server) {
        shift_timestamp(s, &c->last_contact, ns);
        shift_timestamp(s, &c->heartbeat_matched_at, ns);
    }
}

/* Returns whether a request for the group may have to wait for server `id`. */
static bool group_depends_on_server(const struct server *s, struct group_id group,
                                    struct server_id id)
{
    const struct meta_shard *shard = meta_shard(&s->meta, group);

    return id.v == s->identity.server.v || shard == NULL ||
           server_ids_contain(shard->voters, shard->n_voters, id) ||
           server_ids_contain(shard->old, shard->n_old, id);
}

/* Postpones by `ns` the Raft timers that wait for the busy server `id`, and also postpones request
 * timeouts. `total_ns` is how long that server's event loop has been busy so far. */
static void postpone_group_timers(struct server *s, struct server_id id, uint64_t ns,
                                  uint64_t total_ns)
{
    const struct instant until = {s->now.ns + total_ns + REQUEST_GRACE_MS * NS_PER_MS};

    if (until.ns > s->timeouts_postponed_until.ns) s->timeouts_postponed_until = until;
    for (uint32_t i = 0; i < s->n_groups; i++) {
        struct group_state *gs = s->all_groups[i];
        if (gs->shard != NULL) shard_postpone_timers(gs->shard, id, ns, s->now);
        if (until.ns > gs->timeouts_postponed_until.ns && group_depends_on_server(s, gs->group, id))
            gs->timeouts_postponed_until = until;
    }
}

/* Postpones the timeouts that wait for `p` by the time since its last frame. */
static void postpone_peer_timers(struct server *s, struct peer *p, uint64_t total_ns)
{
    const uint64_t ns = s->now.ns - p->last_contact.ns;

    /* Skip the duplicate: each busy notice arrives on both connections between two servers. */
    if (ns < BUSY_NOTICE_MS * NS_PER_MS / 2) return;
    postpone_connection_timers(s, p, ns);
    postpone_group_timers(s, p->id, ns, total_ns);
}

void server_was_busy(struct server *s, uint64_t ns)
{
    void *value;

    if (ns > s->config.limits.busy_timeout_ns) return;
    if (IS_MUTANT(s->config.mutant, busy_blames_peers)) return;
    for (uint64_t at = 0; (value = hmap_next_value(&s->peer->by_id, &at)) != NULL;)
        postpone_connection_timers(s, value, ns);
    postpone_group_timers(s, s->identity.server, ns, ns);
}

/* ---- notices ---- */

static void encode_busy_notice(const struct server *s, const struct peer_conn *c,
                               struct server_id busy, struct buf *out)
{
    const size_t at = peer_frame_begin(s, c, FRAME_BUSY, out);

    buf_put_u32(out, busy.v);
    frame_end(out, at);
}

static bool accepts_busy_notices(const struct server *s, const struct peer_conn *c)
{
    return c->state == PEER_UP && c->id.v != 0 && c != s->peer->join_conn &&
           !peer_conn_is_tunnel(c) && s->meta.cluster.feature_level >= META_FEATURE_BUSY &&
           c->feature >= META_FEATURE_BUSY;
}

void busy_prepare_notices(struct server *s)
{
    for (struct peer_conn *c = s->peer->active_first; c != NULL; c = c->active_next) {
        if (c->has_busy_notice || !accepts_busy_notices(s, c)) continue;
        struct buf notice = buf_new(s->mem);
        encode_busy_notice(s, c, s->identity.server, &notice);
        struct server_action *a = server_add_action(s, SERVER_BUSY_NOTICE);
        a->conn = c->conn;
        a->bytes = server_copy_for_action(s, buf_bytes(&notice));
        buf_free(&notice);
        c->has_busy_notice = true;
    }
}

/* Applies a busy notice to connections through a relay (tunnels). If the busy server is this
 * server's relay to a peer, the timeouts for that peer are postponed too. If this server is a
 * peer's relay to the busy server, the notice is forwarded to that peer. */
static void apply_notice_to_tunnels(struct server *s, struct server_id busy, uint64_t total_ns)
{
    struct peer *p;

    for (uint64_t at = 0; (p = hmap_next_value(&s->peer->by_id, &at)) != NULL;) {
        if (p->send_conn == NULL) continue;
        if (p->send_conn->tunnel.relay.v == busy.v) {
            postpone_peer_timers(s, p, total_ns);
        } else if (links_relay_between(s, p->id, busy).v == s->identity.server.v &&
                   accepts_busy_notices(s, p->send_conn)) {
            encode_busy_notice(s, p->send_conn, busy, &p->send_conn->out);
            peer_conn_activate(s, p->send_conn);
        }
    }
}

bool busy_on_notice(struct server *s, const struct peer_conn *c, struct bytes body)
{
    if (body.len != sizeof(uint32_t)) return false;
    struct peer *p = peer_find(s, (struct server_id){load_u32le(body.at)});
    if (p == NULL || p->send_conn == NULL || !s->wal_open) return true;
    const bool is_direct = p->id.v == c->id.v;
    if (!is_direct && p->send_conn->tunnel.relay.v != c->id.v) return true;

    if (p->busy_since.ns == 0) p->busy_since = s->now;
    const uint64_t total_ns = s->now.ns - p->busy_since.ns;
    const bool is_too_long = total_ns >= s->config.limits.busy_timeout_ns &&
                             !IS_MUTANT(s->config.mutant, busy_forever);
    if (is_too_long || IS_MUTANT(s->config.mutant, busy_ignored)) return true;
    postpone_peer_timers(s, p, total_ns);
    if (is_direct) apply_notice_to_tunnels(s, p->id, total_ns);
    return true;
}

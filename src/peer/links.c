/* SPDX-License-Identifier: Apache-2.0 */
/* Sends, stores and looks up reports of broken links between servers.
 *
 * A server sends its report when the report changes, and every second while any link is
 * broken. A report that is not repeated expires.
 *
 *    LINKS body: for each broken link of the sender, u32 other server, u32 relay */
#include "peer/peer_state.h"
#include "peer/tls_failure.h"

enum { REPEAT_MS = 1000, EXPIRES_MS = 3000, LINK_BYTES = 8 };

static struct server_id relay_to_peer(const struct peer *p)
{
    return p == NULL || p->send_conn == NULL ? (struct server_id){0} : p->send_conn->tunnel.relay;
}

/* Returns the relay through which `from` sends to `to`, or 0. */
static struct server_id relay_for_direction(const struct server *s, struct server_id from,
                                            struct server_id to)
{
    const struct server_id none = {0};

    if (from.v == s->identity.server.v) return relay_to_peer(peer_find(s, to));
    const struct peer *p = peer_find(s, from);
    if (p == NULL || p->send_conn == NULL ||
        s->now.ns >= p->broken_links_at.ns + EXPIRES_MS * NS_PER_MS)
        return none;
    for (size_t at = 0; at < p->broken_links.len; at += LINK_BYTES)
        if (load_u32le(p->broken_links.at + at) == to.v)
            return (struct server_id){load_u32le(p->broken_links.at + at + 4)};
    return none;
}

struct server_id links_relay_between(const struct server *s, struct server_id a, struct server_id b)
{
    const struct server_id relay = relay_for_direction(s, a, b);

    return relay.v != 0 ? relay : relay_for_direction(s, b, a);
}

bool links_any_broken(const struct server *s, struct server_id id)
{
    const struct peer *p = peer_find(s, id);

    if (id.v == s->identity.server.v) return s->peer->links_len > 0;
    return p != NULL && p->broken_links.len > 0;
}

uint64_t links_relayed_bytes(const struct server *s)
{
    return s->peer->relayed_bytes;
}

bool links_on_message(struct server *s, const struct peer_message *message)
{
    struct peer *p = peer_find(s, message->from);

    if (message->body.len % LINK_BYTES != 0 || message->body.len / LINK_BYTES > META_SERVERS_MAX)
        return false;
    if (p == NULL) return true;
    buf_set(&p->broken_links, message->body);
    p->broken_links_at = s->now;
    return true;
}

static void log_link(struct server *s, const struct meta_server *other, struct server_id relay)
{
    struct tls_failure_text tls;

    if (relay.v != 0 && tls_failure_between(s, s->identity.server, other->id, &tls))
        notice_log_state(s, NOTICE_LINK_BROKEN, other->id.v, LOG_WARNING,
                         "broken link to server '%s' at %s: traffic goes through server '%s'; %s",
                         other->name.at, other->peer_address.at, meta_server_name(&s->meta, relay),
                         tls.cause);
    else if (relay.v != 0)
        notice_log_state(s, NOTICE_LINK_BROKEN, other->id.v, LOG_WARNING,
                         "broken link to server '%s' at %s: traffic goes through server "
                         "'%s'; check the network between this server and that address",
                         other->name.at, other->peer_address.at, meta_server_name(&s->meta, relay));
    else if (peer_is_reachable(s, other->id))
        notice_log_state_end(s, NOTICE_LINK_BROKEN, other->id.v,
                             "direct link to server '%s' restored", other->name.at);
}

static void send_report(struct server *s, enum message_kind kind, struct bytes report)
{
    for (uint32_t i = 0; i < s->meta.n_servers; i++) {
        const struct server_id to = s->meta.servers[i]->id;
        struct buf *body = peer_message_begin(s, to, (struct group_id){0}, kind);
        if (body == NULL) continue;
        buf_put(body, report.at, report.len);
        peer_message_end(s, to);
    }
}

static void send_tls_failures(struct server *s)
{
    struct buf report = buf_new(s->mem);

    if (s->meta.cluster.feature_level >= META_FEATURE_TLS_FAILURES)
        tls_failure_put_report(s, &report);
    if (report.len > 0) send_report(s, MESSAGE_TLS_FAILURES, buf_bytes(&report));
    buf_free(&report);
}

void links_on_iteration(struct server *s)
{
    struct peers *peers = s->peer;
    struct buf report = buf_new(s->mem);
    bool all_direct = true;

    if (peers->n_tunnels == 0 && !peers->had_broken_link) return;
    for (uint32_t i = 0; i < s->meta.n_servers; i++) {
        const struct meta_server *other = s->meta.servers[i];
        const struct server_id relay = relay_to_peer(peer_find(s, other->id));
        log_link(s, other, relay);
        all_direct &= other->id.v == s->identity.server.v || peer_is_reachable(s, other->id);
        if (relay.v == 0) continue;
        buf_put_u32(&report, other->id.v);
        buf_put_u32(&report, relay.v);
    }
    peers->had_broken_link = report.len > 0 || (peers->had_broken_link && !all_direct);
    const bool is_due = report.len > 0 &&
                        s->now.ns >= peers->links_sent_at.ns + REPEAT_MS * NS_PER_MS;
    if (is_due || report.len != peers->links_len) {
        send_tls_failures(s);
        send_report(s, MESSAGE_LINKS, buf_bytes(&report));
        peers->links_sent_at = s->now;
        peers->links_len = report.len;
    }
    buf_free(&report);
}

bool links_is_connecting(const struct server *s, struct server_id id)
{
    for (const struct peer_conn *c = peer_first_conn(s, id); c != NULL; c = c->next_of_server)
        if (c->dialed && c->state != PEER_UP) return true;
    return false;
}

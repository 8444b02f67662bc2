/* SPDX-License-Identifier: Apache-2.0 */
/* Finds members whose address differs from the one in the cluster metadata.
 *
 * Normally a server that restarts with a new address connects to the others and reports
 * the address to the meta leader (controller/reconcile/reconcile.c). If most servers move at the
 * same time, they cannot find each other and there is no leader. Each server then
 * connects to its --join address, and the server there forwards the addresses that it
 * receives:
 *
 *    a  ── dials b, its --join ──►  b  ◄── dials b, its --join ──  c
 *    a  ── "a is at A" ──►          b  ── "a is at A" ──►          c  ── dials a
 *
 * An address is sent to all connected servers every second until the metadata contains
 * that address. A server forwards only addresses that it received from their owners, so
 * stale addresses do not circulate. A wrong address only causes a refused connection.
 *
 *    MOVED body: u32 server, blob address */
#include "meta/record.h"
#include "peer/peer_state.h"
#include "shard/shard.h"

enum { ANNOUNCE_INTERVAL_MS = 1000, CONFLICT_CHECKS_BEFORE_LOG = 5 };

static void send_address(struct server *s, struct server_id to, struct server_id who,
                         struct bytes address)
{
    struct buf *body = peer_message_begin(s, to, (struct group_id){META_GROUP}, MESSAGE_MOVED);
    if (body == NULL) return;
    buf_put_u32(body, who.v);
    buf_put_blob(body, address);
    peer_message_end(s, to);
}

bool peer_on_moved_message(struct server *s, struct server_id from, struct bytes body)
{
    struct cursor in = cursor_of(body);
    struct server_id who;
    struct bytes address;

    if (!get_u32(&in, &who.v) || !get_blob(&in, &address) || cursor_remaining(&in) > 0 ||
        address.len == 0 || address.len > META_ADDRESS_MAX)
        return false;
    struct peer *p = peer_find(s, who);
    if (p == NULL) return true;
    if (who.v == from.v) p->has_announced_address = true;
    /* A third server has passed on this address. Ignore it if the address's owner is
     * connected, because the owner can announce its address itself. */
    else if (p->send_conn != NULL)
        return true;
    peer_set_address(s, p, address);
    return true;
}

static bool has_own_address_changed(const struct server *s)
{
    const struct meta_server *self = meta_server(&s->meta, s->identity.server);

    return self != NULL && self->peer_address.len > 0 &&
           !bytes_equal(meta_text_bytes(&self->peer_address), s->config.advertise_peer);
}

static void forward_address(struct server *s, const struct peer *moved)
{
    const struct peer *p;

    for (uint64_t at = 0; (p = hmap_next_value(&s->peer->by_id, &at)) != NULL;)
        if (p != moved && p->send_conn != NULL)
            send_address(s, p->id, moved->id, meta_text_bytes(&moved->address));
}

static bool is_address_dialed(const struct server *s, struct bytes address)
{
    const struct peer *p;
    const struct peer_conn *c;

    for (uint64_t at = 0; (p = hmap_next_value(&s->peer->by_id, &at)) != NULL;)
        if (bytes_equal(meta_text_bytes(&p->address), address)) return true;
    for (uint64_t at = 0; (c = hmap_next_value(&s->peer->conns, &at)) != NULL;)
        if (c->dialed && bytes_equal_str(address, c->address)) return true;
    return false;
}

static bool has_unreachable_peer(const struct server *s)
{
    void *value;

    for (uint64_t at = 0; (value = hmap_next_value(&s->peer->by_id, &at)) != NULL;)
        if (((const struct peer *)value)->send_conn == NULL) return true;
    return s->peer->by_id.count == 0;
}

/* Returns the --join address to try now, or an empty one. The addresses of a list are
 * tried in turn, and only while a member is unreachable. */
static struct bytes next_join_address(const struct server *s)
{
    const struct probes *list = s->peer->probes;

    if (list == NULL) return s->config.join;
    if (!has_unreachable_peer(s)) return (struct bytes){0};
    return list->at[s->peer->next_join_address++ % list->n].address;
}

/* Connects to a --join address while the meta shard has no leader. At other times the
 * address is not used, because it may now belong to an unrelated server. */
static void dial_join_address_if_leaderless(struct server *s)
{
    const struct group_state *root = server_group_state_find(s, (struct group_id){META_GROUP});

    if (root == NULL || root->shard == NULL || shard_leader(root->shard).v != 0) return;
    const struct bytes join = next_join_address(s);
    if (join.len == 0 || bytes_equal(join, s->config.advertise_peer)) return;
    if (!is_address_dialed(s, join)) (void)peer_dial_address(s, join);
}

static const struct meta_server *find_address_conflict(const struct server *s)
{
    for (uint32_t i = 0; i < s->meta.n_servers; i++) {
        const struct meta_server *other = s->meta.servers[i];
        if (other->id.v == s->identity.server.v) continue;
        if (bytes_equal(meta_text_bytes(&other->client_address), s->config.advertise_client) ||
            bytes_equal(meta_text_bytes(&other->peer_address), s->config.advertise_peer))
            return other;
    }
    return NULL;
}

/* Logs an error if another member has had one of this server's addresses for several
 * seconds. A joining server is refused for such a conflict, but a member is not, because
 * two members that swap addresses would block each other. The delay tells the cases
 * apart: a swap resolves quickly, but a wrong --advertise flag persists. */
static void log_address_conflict(struct server *s)
{
    const struct meta_server *other = find_address_conflict(s);

    s->peer->n_address_conflicts = other == NULL ? 0 : s->peer->n_address_conflicts + 1;
    if (s->peer->n_address_conflicts != CONFLICT_CHECKS_BEFORE_LOG) return;
    server_log(s, LOG_ERROR,
               "address conflict: server '%s' advertises %s (clients) and %s (peers), and this "
               "server advertises %.*s and %.*s; give each server its own --advertise-client "
               "and --advertise-peer",
               other->name.at, other->client_address.at, other->peer_address.at,
               BYTES_ARGS(s->config.advertise_client), BYTES_ARGS(s->config.advertise_peer));
}

void peers_announce_addresses(struct server *s)
{
    const struct peer *p;

    if (s->now.ns < s->peer->announce_addresses_at.ns) return;
    s->peer->announce_addresses_at.ns = s->now.ns + ANNOUNCE_INTERVAL_MS * NS_PER_MS;
    dial_join_address_if_leaderless(s);
    log_address_conflict(s);
    const bool moved = has_own_address_changed(s);
    for (uint64_t at = 0; (p = hmap_next_value(&s->peer->by_id, &at)) != NULL;) {
        if (moved && p->send_conn != NULL)
            send_address(s, p->id, s->identity.server, s->config.advertise_peer);
        if (p->has_announced_address && strcmp(p->address.at, p->meta_address.at) != 0)
            forward_address(s, p);
    }
}

/* SPDX-License-Identifier: Apache-2.0 */
/* The connection side of membership changes: sends and receives join requests, and
 * disconnects servers that were removed from the cluster. meta/commands/join.c decides whether a
 * server may join. */
#include "peer/peer_state.h"

/* ---- removed members ---- */

static void refuse_removed_servers(struct server *s)
{
    uint64_t at = 0;
    struct peer_conn *c;
    while ((c = hmap_next_value(&s->peer->conns, &at)) != NULL) {
        if (c->dialed || c->state != PEER_UP || !meta_server_was_removed(&s->meta, c->id)) continue;
        peer_refuse_with_code(s, c, REFUSED_REMOVED,
                              "the refused server was removed from the cluster");
        /* Closing the connection has modified the hash table, so restart the
         * iteration. */
        at = 0;
    }
}

/* This server must stop connecting to former members, because their addresses may have
 * been reused. */
void peers_remove_non_members(struct server *s)
{
    uint64_t at = 0;
    const struct peer *p;
    while ((p = hmap_next_value(&s->peer->by_id, &at)) != NULL) {
        const bool known = p->address.len > 0 || meta_server_was_removed(&s->meta, p->id);
        if (!known || meta_server(&s->meta, p->id) != NULL) continue;
        peer_remove(s, p->id);
        /* Removing the peer has modified the hash table, so restart the iteration. */
        at = 0;
    }
    refuse_removed_servers(s);
}

/* ---- joining ---- */

void peer_send_join_request(struct server *s, struct peer_conn *c)
{
    const struct join_request j = {
        .name = bytes_of_str(s->identity.name),
        .client = s->config.advertise_client,
        .peer = s->config.advertise_peer,
        .zone = s->config.zone,
        .region = c->feature >= META_FEATURE_REGIONS ? s->config.region : BYTES_OF(""),
        .replace_lost = s->config.limits.replace_lost != 0 && c->feature >= META_FEATURE_BOOTSTRAP,
    };
    const size_t at = peer_frame_begin(s, c, FRAME_JOIN, &c->out);
    join_request_encode(&c->out, &j);
    frame_end(&c->out, at);
}

void peer_send_join_reply(struct server *s, struct conn_id conn, const struct join_reply *j)
{
    struct peer_conn *c = peer_conn_find(s, conn);
    if (c == NULL) return;
    peer_conn_activate(s, c);
    const size_t at = peer_frame_begin(s, c, FRAME_JOINED, &c->out);
    join_reply_encode(&c->out, j);
    frame_end(&c->out, at);
}

/* A waiting server repeats its join request every second, so the message is logged only
 * once per process run of that server. */
void peer_log_waiting_joiner(struct server *s, struct conn_id conn, struct bytes why)
{
    const struct peer_conn *c = peer_conn_find(s, conn);

    if (c == NULL || c->incarnation.v == s->peer->logged_joiner.v) return;
    if (bytes_start_with(why, "ERR ")) return;
    s->peer->logged_joiner = c->incarnation;
    server_log(s, LOG_WARNING, "join request from %s is waiting: %.*s", c->address,
               BYTES_ARGS(why));
}

static void refuse_outdated_joiner(struct server *s, const struct peer_conn *c)
{
    char text[200] = "ERR ";
    peer_format_outdated_error(s, c, text + 4);
    const struct join_reply no = {.text = bytes_of_str(text)};
    peer_send_join_reply(s, c->conn, &no);
}

bool peer_on_join_request(struct server *s, struct peer_conn *c, const struct frame *f)
{
    struct join_request j;
    if (c->has_join_request || c->id.v != 0 || !join_request_decode(f->body, &j))
        return peer_refuse(s, c, "malformed join request");
    if (s->phase != PHASE_RUNNING)
        return peer_refuse(s, c,
                           "the refusing server is not a cluster member yet; try again, or join "
                           "through another member");
    c->has_join_request = true;
    if (peer_conn_is_outdated(s, c)) {
        refuse_outdated_joiner(s, c);
        return true;
    }
    s->peer->events->on_join_request(s, c->conn, f->incarnation, &j);
    return true;
}

bool peer_on_join_reply(struct server *s, struct peer_conn *c, const struct frame *f)
{
    struct join_reply j;
    if (c != s->peer->join_conn || !join_reply_decode(f->body, &j))
        return peer_refuse(s, c, "unexpected or malformed join reply");
    s->peer->join_conn = NULL;
    s->peer->events->on_join_reply(s, &j);
    peer_conn_close(s, c, "joined");
    return false;
}

/* Returns the address through which to join, which is empty while none is known. */
static struct bytes join_address(const struct server *s)
{
    return s->peer->probes != NULL ? s->peer->probes->member_address : s->config.join;
}

void peers_join_on_iteration(struct server *s)
{
    if (s->peer->join_conn != NULL || s->now.ns < s->peer->join_at.ns) return;
    const struct bytes member = join_address(s);
    if (member.len == 0) return;
    s->peer->join_at.ns = s->now.ns + NS_PER_SEC;
    s->peer->join_conn = peer_dial_address(s, member);
}

struct instant peers_join_wake_at(const struct server *s)
{
    const bool is_due = s->peer->join_conn == NULL && join_address(s).len > 0;

    return is_due ? s->peer->join_at : (struct instant){0};
}

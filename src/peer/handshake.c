/* SPDX-License-Identifier: Apache-2.0 */
/* The handshake of a peer connection, and the reasons to refuse a connection. The dialer
 * is the server that opened the connection.
 *
 *    dialer                          acceptor
 *    HELLO (name, nonce)      ──►
 *                             ◄──    HELLO (name, nonce)
 *    PROOF                    ◄─►    PROOF                   only with a cluster secret
 *    BATCH, PIECE ...         ──►                            or JOIN, from a new server
 *
 * Every frame names the cluster, the sender, the receiver and the sender's incarnation
 * (process run). If a frame does not match the connection's HELLO, the receiver sends a
 * REFUSED frame with the reason and closes the connection. proof.h explains the proofs. */
#include <stdio.h>

#include "base/minmax.h"
#include "base/mutation.h"
#include "peer/peer_state.h"

enum {
    /* If a server with the same id but another incarnation has sent something within this
     * time, then two processes are running with the same identity. */
    DUPLICATE_ACTIVE_MS = 3000,
    /* Once this server has been running this long, the other servers have timed out all
     * connections of its previous run. */
    OLD_CONNS_EXPIRE_MS = 10000,
};

enum { PEER_LABEL_MAX = META_LABEL_MAX + META_ADDRESS_MAX + 16 };

/* Formats the other end of `c` for a log line: name and address, or only the address. */
static const char *peer_label(const struct server *s, const struct peer_conn *c,
                              char out[PEER_LABEL_MAX])
{
    char name[META_LABEL_MAX];

    /* For a connection through a third server (tunnel), c->address already contains the
     * other server's name. */
    if (c->id.v == 0 || peer_conn_is_tunnel(c)) return c->address;
    snprintf(out, PEER_LABEL_MAX, "server %s at %s", meta_server_label(&s->meta, c->id, name),
             c->address);
    return out;
}

/* Appends the data for a removed server to its refusal frame. A zero byte separates the data from
 * the refusal's text. */
static void append_removal_data(struct server *s, struct peer_conn *c)
{
    struct buf data = buf_new(s->mem);

    s->peer->events->encode_removal_data(s, c->id, &data);
    if (data.len > 0) {
        buf_put_u8(&c->out, 0);
        buf_put(&c->out, data.at, data.len);
    }
    buf_free(&data);
}

void peer_refuse_with_code(struct server *s, struct peer_conn *c, enum refusal_reason what,
                           const char *why)
{
    /* A server that waits to replace a lost member is refused every second, so log that
     * only at debug level. */
    const bool waits = c->dialed && c->has_no_cluster;
    char label[PEER_LABEL_MAX];
    probe_record_result(s, c, PROBE_NO_REPLY, bytes_of_str(why));
    s->stats.peer_refused++;
    notice_log_event(s, NOTICE_REFUSED, notice_subject_of_address(c->address, why),
                     waits ? LOG_DEBUG : LOG_WARNING, "refused the peer connection with %s: %s",
                     peer_label(s, c, label), why);
    const size_t at = peer_frame_begin(s, c, FRAME_REFUSED, &c->out);
    buf_put_u8(&c->out, (uint8_t)what);
    buf_put(&c->out, why, strlen(why));
    if (what == REFUSED_REMOVED) append_removal_data(s, c);
    frame_end(&c->out, at);
    if (peer_conn_is_tunnel(c)) {
        relay_flush(s, c);
    } else {
        struct server_action *a = server_add_action(s, SERVER_SEND);
        a->conn = c->conn;
        a->bytes = server_copy_for_action(s, buf_bytes(&c->out));
    }
    peer_conn_close(s, c, "refused");
}

bool peer_refuse(struct server *s, struct peer_conn *c, const char *why)
{
    peer_refuse_with_code(s, c, REFUSED_OTHER, why);
    return false;
}

/* The text with which every version refuses a server whose feature level is more than one
 * above its own. After an upgrade that skips a level, a server that receives this text
 * announces a lower level until the others are upgraded. Older releases send and compare
 * this exact text, so do not change it. */
static const char too_new_text[] = "its feature level is more than one ahead";

bool peer_adjust_announced_level(struct server *s, const struct peer_conn *c,
                                 enum refusal_reason what, struct bytes why)
{
    const size_t len = sizeof too_new_text - 1;

    if (what == REFUSED_OLD_VERSION && c->lowest_announced_feature < s->config.feature_level) {
        s->peer->lowered_feature = 0;
        return true;
    }
    if (what != REFUSED_OTHER || c->announced_feature < 2 || why.len < len) return false;
    if (memcmp(why.at, too_new_text, len) != 0) return false;
    /* Never announce less than the cluster's feature level. The refusal is not authenticated, and a
     * lower level would weaken the proofs of the cluster secret. */
    if (s->meta.has_cluster && c->announced_feature <= s->meta.cluster.feature_level) return false;
    s->peer->lowered_feature = c->announced_feature - 1;
    return true;
}

void peer_send_hello(struct server *s, struct peer_conn *c)
{
    c->announced_feature = peer_level_to_announce(s);
    /* Announce a lower feature level to an outdated server. That server must accept this HELLO in
     * order to receive the refusal that makes it exit. The connection is refused in any case, so
     * security is not weakened. */
    if (c->has_hello && peer_conn_is_outdated(s, c) && c->feature + 1 < c->announced_feature)
        c->announced_feature = c->feature + 1;
    c->lowest_announced_feature = c->announced_feature;
    const struct meta_server *to = meta_server(&s->meta, c->id);
    struct hello h = {.name = bytes_of_str(s->identity.name),
                      .to_name = bytes_of_str(to == NULL ? "" : to->name.at),
                      .has_secret = s->config.secret.len > 0,
                      .feature_level = c->announced_feature};
    const struct frame head = peer_frame_header(s, c, FRAME_HELLO);
    proof_record_own_hello(s, c, &head, &h);
    const size_t at = frame_begin(&c->out, &head);
    hello_encode(&c->out, &h);
    frame_end(&c->out, at);
}

/* ---- the handshake ---- */

static struct peer_conn *conn_of_other_incarnation(struct server *s, const struct peer_conn *c)
{
    struct peer_conn *other;

    for (uint64_t at = 0; (other = hmap_next_value(&s->peer->conns, &at)) != NULL;)
        if (other != c && other->id.v == c->id.v && other->state == PEER_UP &&
            other->incarnation.v != c->incarnation.v)
            return other;
    return NULL;
}

/* Records the peer's incarnation. If the peer has restarted, closes the connections of
 * its previous run, which may not have timed out yet, and informs the local replicas. */
static void record_incarnation(struct server *s, struct peer *p, const struct peer_conn *c)
{
    const bool had_another = p->incarnation.v != 0 && p->incarnation.v != c->incarnation.v;

    p->incarnation = c->incarnation;
    if (!had_another) return;
    for (struct peer_conn *old; (old = conn_of_other_incarnation(s, c)) != NULL;)
        peer_conn_close(s, old, "the server has restarted");
    peer_notify_lost(s, c->id);
}

/* Returns whether the new connection `c` replaces `old`, which leads to the same
 * server. */
static bool conn_replaces(const struct peer_conn *c, const struct peer_conn *old)
{
    if (peer_conn_is_tunnel(c) != peer_conn_is_tunnel(old))
        /* A new connection through a third server (tunnel) replaces the direct
         * connections between the same two servers (RL2 in relay.h). */
        return peer_conn_is_tunnel(c) && old->has_hello;
    return old->state == PEER_UP && old->dialed == c->dialed && old->conn.v < c->conn.v &&
           (!c->dialed || peer_conn_is_tunnel(c));
}

static struct peer_conn *find_replaced_conn(struct server *s, const struct peer_conn *c)
{
    for (struct peer_conn *other = peer_first_conn(s, c->id); other != NULL;
         other = other->next_of_server)
        if (other->id.v == c->id.v && conn_replaces(c, other)) return other;
    return NULL;
}

/* Closes the older connections that `c` replaces. The other server considers messages on
 * those connections lost, so they must not arrive after its newer messages. */
static void close_replaced_conns(struct server *s, const struct peer_conn *c)
{
    for (struct peer_conn *old; (old = find_replaced_conn(s, c)) != NULL;)
        peer_conn_close(s, old, "the server has opened a new connection");
}

/* Returns whether another process with the same server id is connected. That process runs
 * on a copied data directory, or is a previous run whose connection has not timed out
 * yet. */
static bool has_duplicate_identity(const struct server *s, const struct peer_conn *c)
{
    for (const struct peer_conn *other = peer_first_conn(s, c->id); other != NULL;
         other = other->next_of_server) {
        if (other->dialed || other->state != PEER_UP || other->id.v != c->id.v) continue;
        if (other->incarnation.v == c->incarnation.v) continue;
        if (s->now.ns < other->last_contact.ns + DUPLICATE_ACTIVE_MS * NS_PER_MS) return true;
    }
    return false;
}

bool peer_conn_is_outdated(const struct server *s, const struct peer_conn *c)
{
    return s->meta.has_cluster && c->feature < s->meta.cluster.feature_level;
}

void peer_format_outdated_error(const struct server *s, const struct peer_conn *c, char out[160])
{
    snprintf(out, 160,
             "the refused server supports feature level %u, but the cluster is at level "
             "%u: start a newer version of sennit on its data directory",
             c->feature, s->meta.cluster.feature_level);
}

static void refuse_outdated(struct server *s, struct peer_conn *c)
{
    char why[160];
    peer_format_outdated_error(s, c, why);
    peer_refuse_with_code(s, c, REFUSED_OLD_VERSION, why);
}

/* Returns whether the other server is admitted. If not, the connection has been refused
 * and freed. */
static bool admit_or_refuse(struct server *s, struct peer_conn *c)
{
    if (peer_conn_is_outdated(s, c))
        refuse_outdated(s, c);
    else if (c->dialed)
        return true;
    else if (meta_server_was_removed(&s->meta, c->id))
        peer_refuse_with_code(s, c, REFUSED_REMOVED,
                              "the refused server was removed from the cluster");
    else if (has_duplicate_identity(s, c))
        peer_refuse_with_code(s, c, REFUSED_DUPLICATE_ID,
                              "another process with the refused server's identity is already "
                              "connected; was its data directory copied?");
    else
        return true;
    return false;
}

/* Returns whether messages to `p` go out on the new connection `c` from now on. A
 * connection that `p` opened (accepted) is used only while none that this server opened
 * (dialed) is up, for example because the address of `p` is unknown. An accepted direct
 * connection does not replace a tunnel, because the direct link may work in one direction
 * only. */
static bool is_better_send_conn(const struct peer *p, const struct peer_conn *c)
{
    if (c->dialed || p->send_conn == NULL) return true;
    return !p->send_conn->dialed && (peer_conn_is_tunnel(c) || !peer_conn_is_tunnel(p->send_conn));
}

/* Completes the handshake. Returns false if the connection was refused and freed. */
static bool complete_handshake(struct server *s, struct peer_conn *c)
{
    if (c->is_foreign_claim) {
        c->is_verified_foreign_claim = true;
        s->peer->events->on_foreign_claim(s);
        return true;
    }
    if (c->id.v != 0 && c != s->peer->join_conn &&
        (!admit_or_refuse(s, c) || !peer_conn_drop_duplicate_dials(s, c)))
        return false;
    c->state = PEER_UP;
    c->last_contact = s->now;
    c->ping_at.ns = s->now.ns + PEER_PING_MS * NS_PER_MS;
    if (c == s->peer->join_conn) {
        peer_send_join_request(s, c);
        return true;
    }
    /* The other server has no server id, because it is not a member yet. It will send a
     * join request next. */
    if (c->id.v == 0) return true;
    struct peer *p = peer_get_or_create(s, c->id);
    p->last_contact = s->now;
    if (c->dialed) p->last_reply_at = s->now;
    record_incarnation(s, p, c);
    close_replaced_conns(s, c);
    if (is_better_send_conn(p, c)) {
        /* Before switching to the new connection, move the messages that are already
         * queued to the old connection. */
        if (p->send_conn != NULL) {
            idle_heartbeat_on_conn_replaced(s, p->send_conn);
            peer_flush_batch(s, p);
        }
        p->send_conn = c;
        if (!peer_conn_is_tunnel(c)) p->n_dial_attempts = 0;
        /* The clock reading must be the first message on the new connection, so that a
         * peer that has just started knows the cluster time before it handles a
         * request. */
        clock_sync_send_reading(s, c->id);
        relay_report_closed(s, p);
    }
    ping_on_handshake(s, c);
    peer_notify_up(s, c->id);
    return true;
}

/* Returns whether this server is the only member of its cluster, including a new cluster
 * whose first entry is not committed yet. */
static bool is_only_member(const struct server *s)
{
    if (s->meta.has_cluster) return s->meta.n_servers == 1;
    return s->wal_open && s->now.ns < s->serve_keys_at.ns;
}

/* Returns whether the server that opened `c` belongs to another cluster and addresses
 * this server by name as a member of that cluster. That happens when a member lost its
 * disk and created a new cluster (server/lost_disk.c). */
static bool is_claimed_by_other_cluster(const struct server *s, const struct peer_conn *c,
                                        const struct frame *f, const struct hello *h)
{
    return !c->dialed && is_only_member(s) && f->cluster.v != s->identity.cluster.v &&
           f->cluster.v != 0 && f->cluster.v != s->identity.previous_cluster.v &&
           bytes_equal(h->to_name, bytes_of_str(s->identity.name));
}

static const char *hello_refusal_reason(const struct server *s, const struct peer_conn *c,
                                        const struct frame *f, const struct hello *h)
{
    /* This text must start with `too_new_text`, which the refused server compares. */
    if (h->feature_level > s->config.feature_level + 1)
        return "its feature level is more than one ahead: upgrade one version at a time";
    if (h->has_secret != (s->config.secret.len > 0))
        return h->has_secret ? "the refusing server has no cluster secret; start all servers "
                               "with the same --cluster-secret-file"
                             : "the refusing server requires a cluster secret; start all "
                               "servers with the same --cluster-secret-file";
    /* The other server has no cluster yet. Such a server may connect to this server in
     * order to join. But if this server opened the connection, it expected a member. */
    if (f->cluster.v == 0 && f->from.v == 0)
        return c->dialed ? "the refused server is not a member of a cluster yet" : NULL;
    /* This server is joining and has no cluster id to compare. */
    if (s->identity.cluster.v == 0) return NULL;
    if (f->cluster.v == s->identity.previous_cluster.v)
        return "the cluster was recovered without the refused server (sennit recover); "
               "that server can join again with an empty data directory";
    if (f->cluster.v != s->identity.cluster.v)
        return "the refused server belongs to another cluster";
    if (f->from.v == s->identity.server.v)
        return "both servers have the same id; was a data directory copied?";
    if (f->to.v != 0 && f->to.v != s->identity.server.v)
        return "the refused server expects a different server at this address";
    if (c->dialed && c->id.v != 0 && f->from.v != c->id.v)
        return "a different server replies at this address";
    return NULL;
}

/* Refuses a server of another cluster that was found at a member's address. The refusal
 * carries this server's peer address, so that a member that lost its disk and created a
 * new cluster can rejoin. */
static void refuse_other_cluster(struct server *s, struct peer_conn *c, const char *why)
{
    char address[META_ADDRESS_MAX + 1];

    if (s->meta.cluster.feature_level < 2) {
        peer_refuse_with_code(s, c, REFUSED_OTHER, why);
        return;
    }
    snprintf(address, sizeof address, "%.*s", BYTES_ARGS(s->config.advertise_peer));
    peer_refuse_with_code(s, c, REFUSED_OTHER_CLUSTER, address);
}

bool peer_on_hello(struct server *s, struct peer_conn *c, const struct frame *f)
{
    struct hello h;
    if (c->has_hello || !hello_decode(f->body, &h)) return peer_refuse(s, c, "malformed handshake");
    /* A --join list may contain this server under a name that it does not recognize. */
    if (f->cluster.v != 0 && f->incarnation.v == s->incarnation.v) {
        peer_conn_close(s, c, "connected to itself");
        return false;
    }
    probes_on_member_hello(s, c, f, &h);
    proof_record_peer_hello(s, c, f, &h);
    const char *why = hello_refusal_reason(s, c, f, &h);
    c->has_no_cluster = f->cluster.v == 0 && f->from.v == 0;
    c->is_foreign_claim = is_claimed_by_other_cluster(s, c, f, &h) &&
                          h.has_secret == (s->config.secret.len > 0);
    if (why != NULL && !c->is_foreign_claim) {
        const bool foreign = c->dialed && !c->has_no_cluster &&
                             f->cluster.v != s->identity.cluster.v;
        const bool is_from_old_cluster = !c->dialed && f->cluster.v != 0 &&
                                         f->cluster.v == s->identity.previous_cluster.v;
        const bool proves = s->config.secret.len > 0 && h.has_secret;
        if (proves && foreign) proof_send(s, c);
        if (proves && is_from_old_cluster) proof_send_for_refusal(s, c);
        if (foreign)
            refuse_other_cluster(s, c, why);
        else
            peer_refuse_with_code(s, c, is_from_old_cluster ? REFUSED_RECOVERED : REFUSED_OTHER,
                                  why);
        return false;
    }
    c->has_hello = true;
    c->id = f->from;
    peer_conn_index_by_server(s, c, c->id);
    c->incarnation = f->incarnation;
    if (!c->dialed) peer_send_hello(s, c);
    if (s->config.secret.len == 0) return complete_handshake(s, c);
    proof_send(s, c);
    return true;
}

bool peer_on_proof(struct server *s, struct peer_conn *c, const struct frame *f)
{
    if (c->proofs.is_accepted) {
        if (proof_accept_renewal(s, c, f->body)) return true;
    } else if (c->has_hello) {
        if (proof_accept(s, c, f->body)) return complete_handshake(s, c);
    } else if (c->dialed && proof_of_refusal_is_valid(s, c, f->body)) {
        /* A server that refuses this server's connection sends a PROOF without a HELLO, to
         * authenticate the refusal. */
        c->refusal_is_proved = true;
        return true;
    }
    return peer_refuse(s, c,
                       c->proofs.has_tls ? "wrong cluster secret, or a proxy between the "
                                           "servers terminates TLS"
                                         : "wrong cluster secret");
}

void peers_refuse_outdated(struct server *s)
{
    s->peer->lowered_feature = 0;
    uint64_t at = 0;
    struct peer_conn *c;
    while ((c = hmap_next_value(&s->peer->conns, &at)) != NULL) {
        if (c->state != PEER_UP || c->id.v == 0) continue;
        /* Activate the connection, because the new feature level may allow busy notices (busy.h) on
         * it. */
        peer_conn_activate(s, c);
        if (peer_conn_is_outdated(s, c))
            refuse_outdated(s, c);
        else if (c->announced_feature < peer_allowed_feature_level(s))
            peer_conn_close(s, c, "reconnecting at a higher feature level");
        else
            continue;
        /* Closing the connection has modified the hash table, so restart the
         * iteration. */
        at = 0;
    }
}

/* Returns whether the frame comes from a member of this cluster that has completed the
 * handshake. */
static bool is_from_member(const struct server *s, const struct peer_conn *c, const struct frame *f)
{
    return c->dialed && c->state == PEER_UP && c->id.v != 0 && f->from.v == c->id.v &&
           f->cluster.v == s->identity.cluster.v && f->to.v == s->identity.server.v;
}

/* Returns whether a member of this server's cluster, which this server dialed, now
 * replies with another cluster id. That happens after `sennit recover` has turned the
 * member into a new cluster. If this cluster has a secret, the result is true only after
 * the sender has proved that it knows the secret. */
static bool is_from_recovered_member(const struct server *s, const struct peer_conn *c,
                                     const struct frame *f)
{
    return c->dialed && c->id.v != 0 && f->from.v == c->id.v &&
           f->cluster.v != s->identity.cluster.v &&
           /* This mutant is a deliberate bug that tests the simulator's checkers. */
           !IS_MUTANT(s->config.mutant, outcast_goes_on) &&
           (s->config.secret.len == 0 || c->refusal_is_proved);
}

static void on_removed(struct server *s, const struct peer_conn *c, struct bytes body)
{
    const uint8_t *text_end = memchr(body.at, 0, body.len);

    s->removed = true;
    if (text_end == NULL) return;
    const size_t offset = (size_t)(text_end - body.at) + 1;
    s->peer->events->on_removed(s, c->id, (struct bytes){body.at + offset, body.len - offset});
}

bool peer_on_refused(struct server *s, struct peer_conn *c, const struct frame *f)
{
    const uint8_t what = f->body.len > 0 ? f->body.at[0] : REFUSED_OTHER;
    const int len = (int)(f->body.len < 200 ? f->body.len : 200);
    /* Refusals on incoming connections are normal until this server has joined. */
    const bool waits = s->phase == PHASE_JOINING && !c->dialed;
    char label[PEER_LABEL_MAX];
    const char *sender = peer_label(s, c, label);
    /* The cluster's level may have risen just before max-feature-level took effect. */
    if (is_from_member(s, c, f) && what == REFUSED_OLD_VERSION)
        s->peer->required_feature = (uint32_t)max_u64(s->peer->required_feature,
                                                      c->lowest_announced_feature + 1);
    if (f->body.len > 0 &&
        peer_adjust_announced_level(s, c, (enum refusal_reason)what,
                                    (struct bytes){f->body.at + 1, f->body.len - 1})) {
        peer_conn_close(s, c, "reconnecting at a different feature level");
        return false;
    }
    notice_log_event(s, NOTICE_REFUSED, notice_subject_of_address(c->address, "by it") + what,
                     waits ? LOG_DEBUG : LOG_WARNING, "connection refused by %s: %s%.*s", sender,
                     what == REFUSED_OTHER_CLUSTER
                         ? "that server belongs to another cluster, whose join address is "
                         : "",
                     len > 0 ? len - 1 : 0, (const char *)f->body.at + (len > 0));
    if (c->is_verified_foreign_claim)
        s->peer->events->on_foreign_join_address(
            s, c->address,
            what == REFUSED_OTHER_CLUSTER ? (struct bytes){f->body.at + 1, f->body.len - 1}
                                          : (struct bytes){0});
    if (is_from_member(s, c, f) && what == REFUSED_REMOVED) on_removed(s, c, f->body);
    if (is_from_member(s, c, f) && what == REFUSED_OLD_VERSION)
        server_exit(s, 1,
                    "this version of sennit supports feature level %u, but %s reports "
                    "that the cluster is at a higher level: start the newer version on "
                    "this data directory",
                    s->config.feature_level, sender);
    if (is_from_recovered_member(s, c, f) && what == REFUSED_RECOVERED)
        server_exit(s, (int)s->config.limits.removed_exit_code,
                    "the cluster was recovered without this server: %s now belongs to a new "
                    "cluster (sennit recover). This data directory may hold writes that exist "
                    "nowhere else. To join, start with an empty data directory and --join",
                    sender);
    if (is_from_member(s, c, f) && what == REFUSED_DUPLICATE_ID &&
        s->now.ns >= s->started.ns + OLD_CONNS_EXPIRE_MS * NS_PER_MS)
        server_exit(s, 1,
                    "another process with this server's identity is already connected to "
                    "%s: one of the two data directories is a copy; keep the server that "
                    "the cluster already uses, and do not start the other",
                    sender);
    peer_conn_close(s, c, "refused by the other side");
    return false;
}

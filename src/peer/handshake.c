/* SPDX-License-Identifier: Apache-2.0 */
/* peer - connections between servers.
 *
 * Each server dials each other one and sends on what it dialed; what it accepted it reads.
 * So a pair has two connections, and either can break without the other.  While none that we
 * dialed stands (it just joined, was just started again, or ours broke) it is answered on the one
 * that it dialed: what it asked there is not to wait in vain.  When there is a better way, what
 * has begun goes on by the old one; and requests that must not pass those sent there wait for
 * them (route/request.c).
 *
 *   dialer                          acceptor
 *   HELLO (name, nonce)      ──►
 *                            ◄──    HELLO (name, nonce)
 *   PROOF over its nonce     ──►                            with a cluster secret only
 *                            ◄──    PROOF over its nonce
 *   BATCH, PIECE ...         ──►    JOIN instead, for a server without identity
 *
 * What is dialed only sends, and would not notice that nobody listens any more (a firewall, a
 * cut that swallowed the end): so it pings now and then with an empty BATCH, which the acceptor
 * answers with another.
 *
 * If the link between two servers is broken, they connect through a third server: relay.h.
 *
 * Every frame names cluster, sender, receiver and the sender's incarnation; one that does
 * not fit the connection's HELLO is refused, and a REFUSED frame tells why.
 */
#include <stdio.h>

#include "peer/peer_state.h"

enum {
    TWIN_MS = 3000,       /* heard within it, a server with the same identity is there */
    TWIN_ENDS_MS = 10000, /* up for so long, the older life's connections have ended */
};

enum { PEER_LABEL_MAX = META_LABEL_MAX + META_ADDRESS_MAX + 16 };

/* Formats the other end of `c` for a log line: name and address, or only the address. */
static const char *peer_label(const struct server *s, const struct peer_conn *c,
                              char out[PEER_LABEL_MAX])
{
    char name[META_LABEL_MAX];

    /* The address of a tunnel already contains the server's name. */
    if (c->id.v == 0 || peer_conn_is_tunnel(c)) return c->address;
    snprintf(out, PEER_LABEL_MAX, "server %s at %s",
             meta_server_label(&s->meta, c->id, name), c->address);
    return out;
}

void peer_refuse_for(struct server *s, struct peer_conn *c, enum refused_for what,
                     const char *why)
{
    /* Each second where a server waits to take a lost member's place; that is told once. */
    const bool waits = c->dialed && c->joiner;
    char label[PEER_LABEL_MAX];
    s->stats.peer_refused++;
    notice_event(s, NOTICE_REFUSED, notice_of(c->address, why),
                 waits ? LOG_DEBUG : LOG_WARNING,
                 "refused the peer connection with %s: %s", peer_label(s, c, label), why);
    const struct frame head = peer_frame_head(s, c, FRAME_REFUSED);
    const size_t at = frame_begin(&c->out, &head);
    buf_put_u8(&c->out, (uint8_t)what);
    buf_put(&c->out, why, strlen(why));
    frame_end(&c->out, at);
    if (peer_conn_is_tunnel(c)) {
        relay_flush(s, c);
    } else {
        struct server_action *a = server_act(s, SERVER_SEND);
        a->conn = c->conn;
        a->bytes = server_keep(s, buf_bytes(&c->out));
    }
    peer_conn_close(s, c, "refused");
}

void peer_refuse(struct server *s, struct peer_conn *c, const char *why)
{
    peer_refuse_for(s, c, REFUSED_OTHER, why);
}

/* Every version refuses one that speaks more than one level more than itself.  So an upgrade that
 * passes a level over says less until the others have caught up. */
static const char too_new[] = "its feature level is more than one ahead";

static uint32_t announced_level(const struct server *s)
{
    return s->peer->says != 0 ? s->peer->says : s->config.feature;
}

/* True: the next HELLO will be taken. */
static bool adjust_announced_level(struct server *s, const struct peer_conn *c,
                                   enum refused_for what, struct bytes why)
{
    const size_t len = sizeof too_new - 1;

    if (what == REFUSED_OLD && c->said < s->config.feature) {
        s->peer->says = 0;
        return true;
    }
    if (what != REFUSED_OTHER || c->said < 2 || why.len < len) return false;
    if (memcmp(why.at, too_new, len) != 0) return false;
    s->peer->says = c->said - 1;
    return true;
}

void peer_send_hello(struct server *s, struct peer_conn *c)
{
    c->said = announced_level(s);
    store_u64le(c->nonce, prng_next(&s->prng));
    store_u64le(c->nonce + 8, prng_next(&s->prng));
    const struct meta_server *to = meta_server(&s->meta, c->id);
    struct hello h = {.name = bytes_of_str(s->identity.name),
                      .to_name = bytes_of_str(to == NULL ? "" : to->name.at),
                      .secret = s->config.secret.len > 0,
                      .feature = c->said};
    memcpy(h.nonce, c->nonce, sizeof h.nonce);
    const struct frame head = peer_frame_head(s, c, FRAME_HELLO);
    const size_t at = frame_begin(&c->out, &head);
    hello_encode(&c->out, &h);
    frame_end(&c->out, at);
}

/* Which side speaks is part of what is signed, so that a proof can't be sent back. */
static void proof_of(const struct server *s, bool dialer, const uint8_t nonce[16],
                     uint8_t out[32])
{
    uint8_t message[17];
    message[0] = dialer ? 'd' : 'a';
    memcpy(message + 1, nonce, 16);
    s->config.mac(s->config.secret, (struct bytes){message, sizeof message}, out);
}

static void send_proof(struct server *s, struct peer_conn *c, const uint8_t nonce[16])
{
    uint8_t proof[32];
    proof_of(s, c->dialed, nonce, proof);
    const struct frame head = peer_frame_head(s, c, FRAME_PROOF);
    const size_t at = frame_begin(&c->out, &head);
    buf_put(&c->out, proof, sizeof proof);
    frame_end(&c->out, at);
}

/* ---- greeting ---- */

static struct peer_conn *conn_of_other_incarnation(struct server *s,
                                                   const struct peer_conn *c)
{
    uint64_t at = 0, key;
    void *value;

    while (hmap_next(&s->peer->conns, &at, &key, &value)) {
        struct peer_conn *other = value;
        if (other != c && other->id.v == c->id.v && other->state == PEER_UP &&
            other->incarnation.v != c->incarnation.v)
            return other;
    }
    return NULL;
}

/* Another life of that server: what the one before said, or is said to have lost, is over.
 * Its connections may not have heard of its end yet. */
static void incarnation_begins(struct server *s, struct peer *p,
                               const struct peer_conn *c)
{
    const bool had_another = p->incarnation.v != 0 &&
                             p->incarnation.v != c->incarnation.v;

    p->incarnation = c->incarnation;
    if (!had_another) return;
    for (struct peer_conn *old; (old = conn_of_other_incarnation(s, c)) != NULL;)
        peer_conn_close(s, old, "the server has restarted");
    peer_notify_lost(s, c->id);
}

/* Returns whether the new connection `c` replaces `old`, which leads to the same server. */
static bool replaces(const struct peer_conn *c, const struct peer_conn *old)
{
    if (peer_conn_is_tunnel(c) != peer_conn_is_tunnel(old))
        return peer_conn_is_tunnel(c) && old->hello_got; /* RL2 in relay.h */
    return old->state == PEER_UP && old->dialed == c->dialed && old->conn.v < c->conn.v &&
           (!c->dialed || peer_conn_is_tunnel(c));
}

static struct peer_conn *conn_given_up(struct server *s, const struct peer_conn *c)
{
    uint64_t at = 0, key;
    void *value;

    while (hmap_next(&s->peer->conns, &at, &key, &value)) {
        struct peer_conn *other = value;
        if (other->id.v == c->id.v && replaces(c, other)) return other;
    }
    return NULL;
}

/* A server that dials again has given up the connection that it dialed before: messages
 * sent there, which it takes for lost, are not to come behind those that it sends now. */
static void close_given_up(struct server *s, const struct peer_conn *c)
{
    for (struct peer_conn *old; (old = conn_given_up(s, c)) != NULL;)
        peer_conn_close(s, old, "the server has opened a new connection");
}

/* A copied data directory, or the next life of one whose connections have not ended yet. */
static bool has_twin(const struct server *s, const struct peer_conn *c)
{
    uint64_t at = 0, key;
    void *value;
    while (hmap_next(&s->peer->conns, &at, &key, &value)) {
        const struct peer_conn *other = value;
        if (other->dialed || other->state != PEER_UP || other->id.v != c->id.v) continue;
        if (other->incarnation.v == c->incarnation.v) continue;
        if (s->now.ns < other->heard.ns + TWIN_MS * MS_NS) return true;
    }
    return false;
}

bool peer_conn_is_outdated(const struct server *s, const struct peer_conn *c)
{
    return s->meta.founded && c->feature < s->meta.cluster.feature;
}

void peer_outdated_text(const struct server *s, const struct peer_conn *c, char out[160])
{
    snprintf(out, 160,
             "the refused server supports feature level %u, but the cluster is at level "
             "%u: start a newer version of sennit on its data directory",
             c->feature, s->meta.cluster.feature);
}

static void refuse_old(struct server *s, struct peer_conn *c)
{
    char why[160];
    peer_outdated_text(s, c, why);
    peer_refuse_for(s, c, REFUSED_OLD, why);
}

/* False: it is not let in, and gone. */
static bool let_in(struct server *s, struct peer_conn *c)
{
    if (peer_conn_is_outdated(s, c))
        refuse_old(s, c);
    else if (c->dialed)
        return true;
    else if (meta_was_removed(&s->meta, c->id))
        peer_refuse_for(s, c, REFUSED_REMOVED,
                        "the refused server was removed from the cluster");
    else if (has_twin(s, c))
        peer_refuse_for(s, c, REFUSED_TWIN,
                        "another process with the refused server's identity is already "
                        "connected; was its data directory copied?");
    else
        return true;
    return false;
}

/* Returns whether messages to `p` go out on the new connection `c` from now on.  An accepted
 * connection is used only while no dialed one is up, for example because the server's address
 * is unknown.  It does not replace a tunnel, because it may work in one direction only. */
static bool is_better_way(const struct peer *p, const struct peer_conn *c)
{
    if (c->dialed || p->way == NULL) return true;
    return !p->way->dialed && (peer_conn_is_tunnel(c) || !peer_conn_is_tunnel(p->way));
}

/* False: c is gone. */
static bool conn_is_up(struct server *s, struct peer_conn *c)
{
    if (c->claimed) {
        c->claims = true;
        s->peer->events->suspected(s);
        return true;
    }
    if (c->id.v != 0 && c != s->peer->join_conn && !let_in(s, c)) return false;
    c->state = PEER_UP;
    c->heard = s->now;
    c->ping_at.ns = s->now.ns + PEER_PING_MS * MS_NS;
    if (c == s->peer->join_conn) {
        peer_send_join(s, c);
        return true;
    }
    if (c->id.v == 0) return true; /* it will ask to join */
    struct peer *p = peer_get(s, c->id);
    p->heard = s->now;
    if (c->dialed) p->responded = s->now;
    incarnation_begins(s, p, c);
    close_given_up(s, c);
    if (is_better_way(p, c)) {
        if (p->way != NULL)
            peer_flush_batch(s, p); /* what is said on it goes out on it */
        p->way = c;
        if (!peer_conn_is_tunnel(c)) p->dial_tries = 0;
        clocks_tell(s, c->id); /* before all else that is said on it */
        relay_report_closed(s, p);
    }
    peer_notify_up(s, c->id);
    return true;
}

/* We are alone in our cluster, which may be so young that its first entry is not committed yet. */
static bool is_alone(const struct server *s)
{
    if (s->meta.founded) return s->meta.n_servers == 1;
    return s->wal_open && s->now.ns < s->keys_at.ns;
}

/* The server that dials means us. */
static bool is_claimed(const struct server *s, const struct peer_conn *c,
                       const struct frame *f, const struct hello *h)
{
    return !c->dialed && is_alone(s) && f->cluster.v != s->identity.cluster.v &&
           f->cluster.v != 0 && f->cluster.v != s->identity.was.v &&
           bytes_equal(h->to_name, bytes_of_str(s->identity.name));
}

static const char *hello_refusal(const struct server *s, const struct peer_conn *c,
                                 const struct frame *f, const struct hello *h)
{
    if (h->feature > s->config.feature + 1)
        return "its feature level is more than one ahead: upgrade one version at a time"; /* too_new */
    if (h->secret != (s->config.secret.len > 0))
        return h->secret ? "the refusing server has no cluster secret; start all servers "
                           "with the same --cluster-secret-file"
                         : "the refusing server requires a cluster secret; start all "
                           "servers with the same --cluster-secret-file";
    if (f->cluster.v == 0 && f->from.v == 0) /* a joiner; only we can be asked */
        return c->dialed ? "the refused server is not a member of a cluster yet" : NULL;
    if (s->identity.cluster.v == 0) return NULL; /* we want to join its cluster */
    if (f->cluster.v == s->identity.was.v)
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

/* A member that lost its disk, and began a cluster of its own, hears where it comes
 * back. */
static void refuse_foreign(struct server *s, struct peer_conn *c, const char *why)
{
    char address[META_ADDRESS_MAX + 1];

    if (s->meta.cluster.feature < 2) {
        peer_refuse_for(s, c, REFUSED_OTHER, why);
        return;
    }
    snprintf(address, sizeof address, "%.*s", (int)s->config.advertise_peer.len,
             (const char *)s->config.advertise_peer.at);
    peer_refuse_for(s, c, REFUSED_FOREIGN, address);
}

bool peer_on_hello(struct server *s, struct peer_conn *c, const struct frame *f)
{
    struct hello h;
    if (c->hello_got || !hello_decode(f->body, &h)) {
        peer_refuse(s, c, "malformed handshake");
        return false;
    }
    const char *why = hello_refusal(s, c, f, &h);
    c->joiner = f->cluster.v == 0 && f->from.v == 0;
    c->claimed = is_claimed(s, c, f, &h) && h.secret == (s->config.secret.len > 0);
    if (why != NULL && !c->claimed) {
        const bool foreign = c->dialed && !c->joiner &&
                             f->cluster.v != s->identity.cluster.v;
        const bool outlived = !c->dialed && f->cluster.v != 0 &&
                              f->cluster.v == s->identity.was.v;
        if ((foreign || outlived) && s->config.secret.len > 0 && h.secret)
            send_proof(s, c, h.nonce);
        if (foreign)
            refuse_foreign(s, c, why);
        else
            peer_refuse_for(s, c, outlived ? REFUSED_RECOVERED : REFUSED_OTHER, why);
        return false;
    }
    c->hello_got = true;
    c->id = f->from;
    c->incarnation = f->incarnation;
    c->feature = h.feature;
    if (!c->dialed) peer_send_hello(s, c);
    if (s->config.secret.len == 0) return conn_is_up(s, c);
    send_proof(s, c, h.nonce);
    return true;
}

bool peer_on_proof(struct server *s, struct peer_conn *c, const struct frame *f)
{
    uint8_t want[32];
    uint8_t differs = 0;
    proof_of(s, !c->dialed, c->nonce, want);
    for (size_t i = 0; f->body.len == sizeof want && i < sizeof want; i++)
        differs |= (uint8_t)(want[i] ^ f->body.at[i]);
    /* Before a refusal a server says nothing but its proof that it may refuse. */
    const bool to_refuse = c->dialed && !c->hello_got;
    if (f->body.len != sizeof want || differs != 0 || (!c->hello_got && !to_refuse)) {
        peer_refuse(s, c, "wrong cluster secret");
        return false;
    }
    c->proved = true;
    return to_refuse || conn_is_up(s, c);
}

void peers_refuse_old(struct server *s)
{
    s->peer->says = 0;
    uint64_t at = 0, key;
    void *value;
    while (hmap_next(&s->peer->conns, &at, &key, &value)) {
        struct peer_conn *c = value;
        if (c->state != PEER_UP || c->id.v == 0) continue;
        if (peer_conn_is_outdated(s, c))
            refuse_old(s, c);
        else if (c->said < s->config.feature)
            peer_conn_close(s, c, "reconnecting at a higher feature level");
        else
            continue;
        at = 0; /* the table has changed */
    }
}

/* Said by a member of our cluster, which has proved to be one if that is needed. */
static bool is_from_member(const struct server *s, const struct peer_conn *c,
                           const struct frame *f)
{
    return c->dialed && c->state == PEER_UP && c->id.v != 0 && f->from.v == c->id.v &&
           f->cluster.v == s->identity.cluster.v && f->to.v == s->identity.server.v;
}

/* Said at the address of a member, in its name, by one that knows the secret if there is one. */
static bool is_from_recovered_member(const struct server *s, const struct peer_conn *c,
                                     const struct frame *f)
{
    return c->dialed && c->id.v != 0 && f->from.v == c->id.v &&
           f->cluster.v != s->identity.cluster.v &&
           s->config.mutant != MUTANT_outcast_goes_on && /* the simulator's */
           (s->config.secret.len == 0 || c->proved);
}

bool peer_on_refused(struct server *s, struct peer_conn *c, const struct frame *f)
{
    const uint8_t what = f->body.len > 0 ? f->body.at[0] : REFUSED_OTHER;
    const int len = (int)(f->body.len < 200 ? f->body.len : 200);
    const bool waits = s->phase == PHASE_JOINING &&
                       !c->dialed; /* see peer_refuse_for() */
    char label[PEER_LABEL_MAX];
    const char *sender = peer_label(s, c, label);
    if (f->body.len > 0 &&
        adjust_announced_level(s, c, (enum refused_for)what,
                               (struct bytes){f->body.at + 1, f->body.len - 1})) {
        peer_conn_close(s, c, "reconnecting at a different feature level");
        return false;
    }
    notice_event(s, NOTICE_REFUSED, notice_of(c->address, "by it") + what,
                 waits ? LOG_DEBUG : LOG_WARNING, "connection refused by %s: %s%.*s",
                 sender,
                 what == REFUSED_FOREIGN
                     ? "that server belongs to another cluster, whose join address is "
                     : "",
                 len > 0 ? len - 1 : 0, (const char *)f->body.at + (len > 0));
    if (c->claims)
        s->peer->events->claimed(s, c->address,
                                 what == REFUSED_FOREIGN
                                     ? (struct bytes){f->body.at + 1, f->body.len - 1}
                                     : (struct bytes){0});
    if (is_from_member(s, c, f) && what == REFUSED_REMOVED) s->removed = true;
    if (is_from_member(s, c, f) && what == REFUSED_OLD)
        server_exit(s, 1,
                    "this version of sennit supports feature level %u, but %s reports "
                    "that the cluster is at a higher level: start the newer version on "
                    "this data directory",
                    s->config.feature, sender);
    if (is_from_recovered_member(s, c, f) && what == REFUSED_RECOVERED)
        server_exit(
            s, 1,
            "the cluster was recovered without this server: %s now belongs to a new "
            "cluster (sennit recover). This data directory may hold writes that exist "
            "nowhere else. To join, start with an empty data directory and --join",
            sender);
    if (is_from_member(s, c, f) && what == REFUSED_TWIN &&
        s->now.ns >= s->started.ns + TWIN_ENDS_MS * MS_NS)
        server_exit(s, 1,
                    "another process with this server's identity is already connected to "
                    "%s: one of the two data directories is a copy; keep the server that "
                    "the cluster already uses, and do not start the other",
                    sender);
    peer_conn_close(s, c, "refused by the other side");
    return false;
}

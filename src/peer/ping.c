/* SPDX-License-Identifier: Apache-2.0 */
/* Pings other servers, which shows that a connection still works and measures its
 * round-trip time (base/rtt.h).
 *
 * A server pings once a second on each connection that it dialed or sends on. The reply
 * returns on the same connection, so a tunnel is measured from end to end. The handshake
 * supplies the first sample.
 *
 *    FRAME_PING body: u8 kind (0 request, 1 reply), u64 the requester's monotonic time
 *
 * A reply whose time is at most LEVEL_AS_TIME_MAX announces that number as the sender's new feature
 * level. Version 0.4.0 ignores such a reply as outdated, but would refuse a new kind of frame. The
 * sender cannot distinguish that version from a newer server with max-feature-level 5.
 *
 * Below feature level 4, a ping and its reply are empty BATCH frames, and only the dialer
 * pings. An idle heartbeat has the same reply, so such a sample can be too short. The
 * timeouts then stay at their base values, which are those of the older server. */
#include "base/minmax.h"
#include "base/mutation.h"
#include "peer/peer_state.h"

enum { PING_REQUEST = 0, PING_REPLY = 1, LEVEL_AS_TIME_MAX = 255 };

static bool has_timed_pings(const struct peer_conn *c)
{
    return c->feature >= META_FEATURE_PING && c->announced_feature >= META_FEATURE_PING;
}

static bool is_send_conn(const struct server *s, const struct peer_conn *c)
{
    const struct peer *p = peer_find(s, c->id);

    return p != NULL && p->send_conn == c;
}

static void send_ping(struct server *s, struct peer_conn *c, uint8_t kind, uint64_t sent_ns)
{
    const size_t at = peer_frame_begin(s, c, FRAME_PING, &c->out);

    buf_put_u8(&c->out, kind);
    buf_put_u64(&c->out, sent_ns);
    frame_end(&c->out, at);
}

/* Records the round-trip time of an exchange on `c` that began at `sent`, if `c` is the connection
 * used for sending to that server. */
static void add_rtt_sample(struct server *s, const struct peer_conn *c, struct instant sent)
{
    if (!is_send_conn(s, c)) return;
    const uint64_t ns = s->now.ns - sent.ns;
    peer_find(s, c->id)->round_trip_ns = ns;
    if (!IS_MUTANT(s->config.mutant, rtt_ignored))
        rtt_add_sample(&s->rtts, c->id, c->tunnel.relay.v, ns);
}

void ping_announce_level(struct server *s, struct peer_conn *c)
{
    const uint32_t level = peer_level_to_announce(s),
                   lower = (uint32_t)min_u64(level, c->announced_feature);

    /* Below this level, the formats of a connection depend on the levels in its handshake. */
    if (lower < SERVER_FEATURE_LIMIT_MIN || c->feature < SERVER_FEATURE_LIMIT_MIN) return;
    if (level == c->announced_feature) return;
    c->announced_feature = level;
    c->lowest_announced_feature = (uint32_t)min_u64(c->lowest_announced_feature, level);
    send_ping(s, c, PING_REPLY, level);
    peer_conn_activate(s, c);
}

void ping_on_handshake(struct server *s, struct peer_conn *c)
{
    ping_announce_level(s, c);
    /* Ping immediately to get a better round-trip sample, because a handshake is slow while a
     * server is starting. */
    c->ping_at.ns = s->now.ns + (has_timed_pings(c) ? 0 : PEER_PING_MS * NS_PER_MS);
    if (c->dialed) add_rtt_sample(s, c, c->opened_at);
}

/* Returns the time of the next ping. If possible that is the time of the next clock
 * reading, so that the two share a packet. */
static struct instant next_ping_at(const struct server *s)
{
    const struct instant clocks_at = s->peer->send_clock_at;

    if (s->peer->clock.is_agreed && clocks_at.ns > s->now.ns) return clocks_at;
    return (struct instant){s->now.ns + PEER_PING_MS * NS_PER_MS};
}

void ping_if_due(struct server *s, struct peer_conn *c)
{
    if (c->state != PEER_UP || c->id.v == 0 || s->now.ns < c->ping_at.ns) return;
    c->ping_at = next_ping_at(s);
    if (!c->dialed && !(has_timed_pings(c) && is_send_conn(s, c))) return;
    if (has_timed_pings(c))
        send_ping(s, c, PING_REQUEST, s->now.ns);
    else
        peer_send_empty_batch(s, c);
    if (c->ping_sent_at.ns == 0) c->ping_sent_at = s->now;
}

bool ping_on_frame(struct server *s, struct peer_conn *c, struct bytes body)
{
    struct cursor in = cursor_of(body);
    struct instant sent;
    uint8_t kind;

    if (!get_u8(&in, &kind) || !get_u64(&in, &sent.ns) || cursor_remaining(&in) != 0 ||
        kind > PING_REPLY || (kind == PING_REPLY && sent.ns > s->now.ns))
        return peer_refuse(s, c, "malformed ping");
    if (kind == PING_REQUEST) {
        send_ping(s, c, PING_REPLY, sent.ns);
    } else if (sent.ns <= LEVEL_AS_TIME_MAX) {
        /* The sender supports the cluster's level, or the connection would have been refused. */
        if (min_u64(c->feature, sent.ns) >= SERVER_FEATURE_LIMIT_MIN)
            c->feature = (uint32_t)max_u64(sent.ns, s->meta.cluster.feature_level);
    } else if (c->ping_sent_at.ns != 0 && sent.ns >= c->ping_sent_at.ns) {
        /* A server that has stalled replies to many pings together. Only the first reply
         * counts, so that one stall does not look like a slower path. */
        c->ping_sent_at.ns = 0;
        add_rtt_sample(s, c, sent);
    }
    return true;
}

void ping_on_empty_batch(struct server *s, struct peer_conn *c)
{
    if (!c->dialed) peer_send_empty_batch(s, c);
    if (has_timed_pings(c) || c->ping_sent_at.ns == 0) return;
    add_rtt_sample(s, c, c->ping_sent_at);
    c->ping_sent_at.ns = 0;
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Keeps messages from being lost when this server starts or departs (route/lifecycle/departure.h).
 *
 * A server sends messages and events only to the servers whose subscriptions it knows. So a
 * starting server executes no command until it has the subscriptions of every other member
 * that is running. A departing server waits until its last messages have arrived. Both send
 * SYNC, which follows all earlier pub/sub messages, and wait for SYNCED.
 *
 *    SYNC    u64 number of the round; u8 1 if the sender has no subscription changes of the
 *            receiver yet, and otherwise 0.
 *    SYNCED  u64 number of the round; u64 number of the sender's last subscription change; u32
 *            the next server id in the sender's metadata. A higher id than the receiver's
 *            shows that a server has joined which the receiver does not know yet. */
#include "base/mutation.h"
#include "pubsub/pubsub.h"

#include "peer/links.h"
#include "route/outage.h"
#include "route/request/request.h"

enum {
    REPEAT_MS = 100,
    /* A starting server waits at most this long for a member that does not reply. */
    START_WAIT_MS = 2000,
    START_WAIT_ROUND_TRIPS = 8,
};

static bool cluster_supports_sync(const struct server *s)
{
    return s->meta.cluster.feature_level >= META_FEATURE_DEPARTURE;
}

void pubsub_sync_begin(struct server *s)
{
    s->channel->sync_round++;
}

/* Returns whether server `o` has replied in the current round, and otherwise sends SYNC if
 * that is due. */
static bool poll_sync_reply(struct server *s, struct pubsub_peer *o)
{
    const uint64_t round = s->channel->sync_round;

    if (o->sync.replied_round == round) return true;
    if (o->sync.requested_round == round && s->now.ns < o->sync.repeat_at.ns) return false;
    struct buf *body = pubsub_message_begin(s, o->id, PUBSUB_MSG_SYNC);
    if (body == NULL) return false;
    buf_put_u64(body, round);
    buf_put_u8(body, o->received_change == 0);
    peer_message_end(s, o->id);
    o->sync.requested_round = round;
    o->sync.repeat_at.ns = s->now.ns + server_timeout_ns(s, REPEAT_MS, 2);
    return false;
}

bool pubsub_sync_is_done(struct server *s)
{
    bool done = true;

    for (uint32_t i = 0; cluster_supports_sync(s) && i < s->meta.n_servers; i++) {
        const struct server_id id = s->meta.servers[i]->id;
        if (outage_may_send_request(s, id))
            done = poll_sync_reply(s, pubsub_get_peer(s, id)) && done;
    }
    return done;
}

bool pubsub_sync_on_request(struct server *s, struct pubsub_peer *o, struct cursor *in)
{
    uint64_t round;
    uint8_t has_none;

    if (!get_u64(in, &round) || !get_u8(in, &has_none)) return false;
    /* Do not reply until the sender is in this server's metadata, because SUBSCRIBE here does not
     * wait for the sender before then. */
    if (meta_server(&s->meta, o->id) == NULL) return true;
    /* Resend all subscriptions if the sender has none. It drops messages that arrive before its log
     * is open. */
    if (has_none != 0 && o->acked_change == 0) o->sent_change = 0;
    o->is_ack_late = false;
    s->channel->has_unsent |= s->channel->last_change > 0;
    struct buf *body = pubsub_message_begin(s, o->id, PUBSUB_MSG_SYNCED);
    if (body == NULL) return true;
    buf_put_u64(body, round);
    buf_put_u64(body, s->channel->last_change);
    buf_put_u32(body, s->meta.cluster.next_server_id);
    peer_message_end(s, o->id);
    return true;
}

bool pubsub_sync_on_reply(struct pubsub_peer *o, struct cursor *in)
{
    return get_u64(in, &o->sync.replied_round) && get_u64(in, &o->sync.changes) &&
           get_u32(in, &o->sync.next_server);
}

/* ---- starting ---- */

/* Returns whether this server has the subscriptions of a member, or the member is down. */
static bool has_member_subscriptions(struct server *s, const struct meta_server *member)
{
    const struct peer *p = peer_find(s, member->id);

    if (member->id.v == s->identity.server.v || member->peer_address.len == 0) return true;
    if (p == NULL) return false;
    /* Allow more connection attempts to a member that has replied before. After this server
     * restarts, the member may refuse it until the member notices that the old process has
     * ended. */
    if (!peer_is_reachable(s, member->id))
        return p->n_dial_attempts > (p->last_contact.ns != 0 ? 2 : 0);
    struct pubsub_peer *o = pubsub_get_peer(s, member->id);
    /* Also wait for any connection that is still being opened. It would replace the current
     * connection, whose requests would then end as UNCERTAIN. */
    return poll_sync_reply(s, o) && !links_is_connecting(s, member->id) &&
           o->received_change >= o->sync.changes &&
           o->sync.next_server <= s->meta.cluster.next_server_id;
}

void pubsub_sync_on_startup(struct server *s)
{
    struct pubsub *pubsub = s->channel;
    bool known = true;

    if (!s->wal_open || meta_server(&s->meta, s->identity.server) == NULL) return;
    if (pubsub->sync_started_at.ns == 0) {
        pubsub->sync_started_at = s->now;
        pubsub_sync_begin(s);
    }
    for (uint32_t i = 0; cluster_supports_sync(s) && i < s->meta.n_servers; i++)
        known = has_member_subscriptions(s, s->meta.servers[i]) && known;
    if (!known && !IS_MUTANT(s->config.mutant, start_ignores_subscribers) &&
        s->now.ns < pubsub->sync_started_at.ns +
                        server_timeout_ns(s, START_WAIT_MS, START_WAIT_ROUND_TRIPS))
        return;
    s->route->awaits_subscriptions = false;
    for (uint32_t i = 0; i < s->n_groups; i++)
        requests_on_peer_connected(s, s->all_groups[i]);
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Sends the keys that change on this server to each server that has clients with CLIENT TRACKING,
 * and receives the changed keys of the other servers.
 *
 * CHANGED message: u64 sequence number; u8 flag, 1 if any key may have changed; and for each key,
 * varint CLIENT ID of the client that wrote the key if that client is connected to the receiving
 * server (else 0), blob key.
 *
 * A message that cannot be sent still uses a sequence number, so the receiver sees the gap.
 * changed_keys_sweep() periodically sends a message even without changes, so the receiver also
 * notices when the messages stop. */
#include "base/mutation.h"
#include "pubsub/pubsub.h"

enum { MESSAGE_BYTES = 64 << 10, STREAM_TIMEOUT_MS = 1000 };

/* Returns whether server `o` learns of this key change by itself, so that the key need
 * not be sent. In MODE multi, a server with its own replica serves its clients from that
 * replica, and invalidates a key when the write arrives there. */
static bool peer_has_own_replica(const struct server *s, const struct pubsub_peer *o,
                                 const struct notifications_change *c)
{
    const struct meta_shard *shard = c->site.v != 0 ? meta_shard(&s->meta, c->site) : NULL;

    return shard != NULL && shard->settled && meta_shard_has_member(shard, o->id);
}

static void send_changed_keys(struct server *s, struct pubsub_peer *o, bool all,
                              struct bytes changed)
{
    struct cursor in = cursor_of(changed);
    struct notifications_change c;

    do {
        struct buf *body = pubsub_message_begin(s, o->id, PUBSUB_MSG_CHANGED);
        o->changed_keys_sent++;
        if (body == NULL) return;
        buf_put_u64(body, o->changed_keys_sent);
        buf_put_u8(body, all);
        const size_t end = body->len + MESSAGE_BYTES;
        while (body->len < end && notifications_next_change(&in, &c)) {
            if (peer_has_own_replica(s, o, &c)) continue;
            buf_put_varint(body, c.writer.server.v == o->id.v ? c.writer.client : 0);
            buf_put_blob(body, c.key);
        }
        peer_message_end(s, o->id);
        all = false;
    } while (cursor_remaining(&in) > 0);
}

static void broadcast_changed_keys(struct server *s, bool all, struct bytes changed)
{
    struct pubsub_peer *o;

    for (uint64_t at = 0; (o = hmap_next_value(&s->channel->peers, &at)) != NULL;)
        if (o->interests.wants_changed_keys) send_changed_keys(s, o, all, changed);
}

void changed_keys_flush(struct server *s)
{
    struct notifications *n = &s->notifications;
    uint64_t *version = &s->channel->tracking.meta_version;
    const bool all = n->all_changed || *version != s->meta.version;

    if (LIKELY(!all && n->changed.len == 0)) return;
    const struct bytes changed = buf_bytes(&n->changed);
    struct cursor in = cursor_of(changed);
    struct notifications_change c;

    broadcast_changed_keys(s, all, changed);
    if (all) tracking_invalidate_all_clients(s);
    while (notifications_next_change(&in, &c))
        tracking_invalidate_key(s, c.key, c.writer.server.v == 0 ? c.writer.client : 0);
    *version = s->meta.version;
    n->all_changed = false;
    n->changed.len = 0;
}

void changed_keys_start_stream(struct server *s, struct pubsub_peer *o)
{
    send_changed_keys(s, o, true, BYTES_OF(""));
}

void changed_keys_start_timeouts(struct server *s)
{
    for (uint32_t i = 0; i < s->meta.n_servers; i++)
        if (s->meta.servers[i]->id.v != s->identity.server.v)
            pubsub_get_peer(s, s->meta.servers[i]->id)->changed_keys_at = s->now;
}

/* If another server stops sending its changed keys, all client caches are invalidated.
 * For an unreachable server that happens only once, because no new values can be read
 * from that server and cached. For a reachable server that sends no changed keys, such as
 * release 0.1.0, it happens every second. */
void changed_keys_sweep(struct server *s)
{
    notifications_expire_keys(&s->notifications, s->wall);
    if (!s->notifications.is_tracking) return;
    broadcast_changed_keys(s, false, BYTES_OF(""));
    for (uint32_t i = 0; s->channel->interests.wants_changed_keys && i < s->meta.n_servers; i++) {
        const struct server_id id = s->meta.servers[i]->id;
        if (id.v == s->identity.server.v) continue;
        struct pubsub_peer *o = pubsub_get_peer(s, id);
        if (s->now.ns < o->changed_keys_at.ns + server_timeout_ns(s, STREAM_TIMEOUT_MS, 4) ||
            peer_last_contact(s, id).ns < o->changed_keys_at.ns)
            continue;
        o->changed_keys_at = s->now;
        if (!IS_MUTANT(s->config.mutant, tracking_trusts)) tracking_invalidate_all_clients(s);
    }
}

bool changed_keys_on_message(struct server *s, struct pubsub_peer *o, struct cursor *in)
{
    uint64_t number, writer;
    struct bytes key;
    uint8_t all;

    if (!get_u64(in, &number) || !get_u8(in, &all)) return false;
    if (all != 0 || number != o->changed_keys_received + 1) tracking_invalidate_all_clients(s);
    while (cursor_remaining(in) > 0) {
        if (!get_varint(in, &writer) || !get_blob(in, &key)) return false;
        tracking_invalidate_key(s, key, writer);
    }
    o->changed_keys_received = number;
    o->changed_keys_at = peer_last_contact(s, o->id);
    return true;
}

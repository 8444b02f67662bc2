/* SPDX-License-Identifier: Apache-2.0 */
/* This file sends the keys that change on this server to each server that has clients
 * with CLIENT TRACKING, and receives the changed keys of the other servers. The stream of
 * these messages from one server to another is called a feed.
 *
 *    CHANGED  u64 sequence number; u8 flag, 1 if any key may have changed; and for each
 *             key, varint CLIENT ID of the client that wrote the key if that client is
 *             connected to the receiving server (else 0), blob key.
 *
 * A message that cannot be sent still uses a sequence number, so the receiver sees the
 * gap. feeds_sweep() periodically sends a message even without changes, so the receiver
 * also notices when a feed stops. */
#include "pubsub/pubsub.h"

enum { MESSAGE_BYTES = 64 << 10, SILENT_MS = 1000 };

/* Returns whether server `o` learns of this key change by itself, so that the key need
 * not be sent. In MODE multi, a server with its own replica serves its clients from that
 * replica, and invalidates a key when the write arrives there. */
static bool notes_itself(const struct server *s, const struct other *o,
                         const struct notifications_change *c)
{
    const struct meta_shard *shard = c->site.v != 0 ? meta_shard(&s->meta, c->site) : NULL;

    return shard != NULL && shard->settled && meta_shard_has_member(shard, o->id);
}

static void feed(struct server *s, struct other *o, bool all, struct bytes changed)
{
    struct cursor in = cursor_of(changed);
    struct notifications_change c;

    do {
        size_t start;
        struct buf *body = channel_say(s, o->id, CHANNEL_CHANGED, &start);
        o->feed_sent++;
        if (body == NULL) return;
        buf_put_u64(body, o->feed_sent);
        buf_put_u8(body, all);
        while (body->len - start < MESSAGE_BYTES && notifications_next_change(&in, &c)) {
            if (notes_itself(s, o, &c)) continue;
            buf_put_varint(body, c.writer.server.v == o->id.v ? c.writer.client : 0);
            buf_put_blob(body, c.key);
        }
        peer_said(s, o->id, start);
        all = false;
    } while (cursor_remaining(&in) > 0);
}

static void feed_others(struct server *s, bool all, struct bytes changed)
{
    uint64_t at = 0, key;
    void *value;

    while (hmap_next(&s->channel->others, &at, &key, &value)) {
        struct other *o = value;
        if (o->interests.tracks) feed(s, o, all, changed);
    }
}

void feeds_flush(struct server *s)
{
    struct notifications *n = &s->notifications;
    uint64_t *version = &s->channel->tracking.map_version;
    const bool all = n->all_changed || *version != s->meta.version;

    if (LIKELY(!all && n->changed.len == 0)) return;
    const struct bytes changed = buf_bytes(&n->changed);
    struct cursor in = cursor_of(changed);
    struct notifications_change c;

    feed_others(s, all, changed);
    if (all) tracking_all_changed(s);
    while (notifications_next_change(&in, &c))
        tracking_changed(s, c.key, c.writer.server.v == 0 ? c.writer.client : 0);
    *version = s->meta.version;
    n->all_changed = false;
    n->changed.len = 0;
}

void feed_begin(struct server *s, struct other *o)
{
    feed(s, o, true, BYTES_OF(""));
}

void feeds_expect(struct server *s)
{
    for (uint32_t i = 0; i < s->meta.n_servers; i++)
        if (s->meta.servers[i]->id.v != s->identity.server.v)
            channel_other(s, s->meta.servers[i]->id)->fed = s->now;
}

/* If another server stops sending its changed keys, all client caches are invalidated.
 * For an unreachable server that happens only once, because no new values can be read
 * from that server and cached. For a reachable server that sends no changed keys, such as
 * release 0.1.0, it happens every second. */
void feeds_sweep(struct server *s)
{
    notifications_expire_keys(&s->notifications, s->wall);
    if (!s->notifications.is_tracking) return;
    feed_others(s, false, BYTES_OF(""));
    for (uint32_t i = 0; s->channel->interests.tracks && i < s->meta.n_servers; i++) {
        const struct server_id id = s->meta.servers[i]->id;
        if (id.v == s->identity.server.v) continue;
        struct other *o = channel_other(s, id);
        if (s->now.ns < o->fed.ns + server_timeout_ns(s, SILENT_MS, 4) ||
            peer_heard(s, id).ns < o->fed.ns)
            continue;
        o->fed = s->now;
        if (s->config.mutant != MUTANT_tracking_trusts) tracking_all_changed(s);
    }
}

bool feed_take(struct server *s, struct other *o, struct cursor *in)
{
    uint64_t number, writer;
    struct bytes key;
    uint8_t all;

    if (!get_u64(in, &number) || !get_u8(in, &all)) return false;
    if (all != 0 || number != o->feed_got + 1) tracking_all_changed(s);
    while (cursor_remaining(in) > 0) {
        if (!get_varint(in, &writer) || !get_blob(in, &key)) return false;
        tracking_changed(s, key, writer);
    }
    o->feed_got = number;
    o->fed = peer_heard(s, o->id);
    return true;
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Exchanges subscriptions and published messages with the other servers. Each server numbers the
 * changes of its subscriptions. Each message starts with a u8 kind (enum pubsub_message_kind).
 * Integers are little-endian.
 *
 * SUBSCRIPTIONS reports the sender's subscription changes after number `from`, up to number `upto`:
 * u64 from, u64 upto, u32 events (the sender's notify-keyspace-events), u8 tracks (WANTS_KEYS if
 * the sender has clients with CLIENT TRACKING), and for each changed channel u8 kind, varint
 * subscribers, blob name. If `from` is 0, the receiver first discards all earlier subscriptions of
 * the sender.
 *
 * ACK acknowledges SUBSCRIPTIONS: u64 upto. The value 0 requests all subscriptions again, because a
 * message was lost.
 *
 * PUBLISH carries a published message or a part of one: u64 number, which starts at 1 in each run
 * of either process; u8 kind, combined with the flags PART_FIRST and PART_LAST for the first and
 * last part; the channel name as a blob in the first part; the message bytes. A part can overtake
 * earlier ones when the sender changes its connection. The receiver keeps such a part for a short
 * time, and then treats the missing parts as lost.
 *
 * CHANGED lists changed keys for CLIENT TRACKING (changed_keys.c). SYNC and SYNCED are described in
 * sync.c.
 *
 * From feature level 4 on, `tracks` has the bit WANTS_SCRIPT_LINES if the sender has a MONITOR
 * client. Such a server receives PUBLISH messages of kind PART_KIND_MONITOR, with an empty name and
 * complete MONITOR lines. */
#include "base/mutation.h"
#include "pubsub/pubsub.h"
#include "route/request/task.h"

enum { PART_FIRST = 1 << 6, PART_LAST = 1 << 7, PART_KIND_MASK = PART_FIRST - 1 };
enum { PART_KIND_MONITOR = N_CHANNEL_KINDS };
enum { WANTS_KEYS = 1, WANTS_SCRIPT_LINES = 2 };
enum {
    PUBSUB_FEATURE = 3, /* The first feature level that has pub/sub messages. */
    SUBSCRIPTIONS_MESSAGE_BYTES = 64 << 10,
    MESSAGES_PER_ITERATION = 4,
    /* A published message is split into parts of at most this size. A larger peer message
     * could be overtaken by later ones (P1 in peer.h). */
    PART_BYTES = 128 << 10,
    ACK_TIMEOUT_MS = 300,
    /* Limits on buffering the parts of published messages that arrive out of order. */
    REORDER_WAIT_MS = 200,
    REORDER_BYTES_MAX = 4 << 20,
};

struct pubsub_peer *pubsub_get_peer(struct server *s, struct server_id id)
{
    struct pubsub_peer *o = hmap_find(&s->channel->peers, id.v);
    const struct peer *p = peer_find(s, id);

    if (o != NULL) return o;
    o = mem_alloc_zeroed(s->mem, sizeof *o);
    o->id = id;
    if (p != NULL) o->incarnation = p->incarnation;
    o->subscriptions = channel_table_new(s->mem);
    o->partial_message = buf_new(s->mem);
    o->out_of_order = buf_new(s->mem);
    hmap_put(&s->channel->peers, id.v, o);
    return o;
}

struct buf *pubsub_message_begin(struct server *s, struct server_id to,
                                 enum pubsub_message_kind kind)
{
    const struct group_id none = {0};
    struct buf *body = s->meta.cluster.feature_level < PUBSUB_FEATURE
                           ? NULL
                           : peer_message_begin(s, to, none, MESSAGE_CHANNEL);

    if (body != NULL) buf_put_u8(body, (uint8_t)kind);
    return body;
}

/* ---- sending this server's subscriptions ---- */

void pubsub_on_channel_changed(struct server *s, struct pubsub_channel *c)
{
    struct pubsub *pubsub = s->channel;

    if (c->last_change != 0) omap_remove(pubsub->changes, c->last_change);
    c->last_change = ++pubsub->last_change;
    *omap_find_or_insert(pubsub->changes, c->last_change) = c;
    pubsub->has_unsent = true;
}

void pubsub_update_interests(struct server *s)
{
    struct pubsub *pubsub = s->channel;
    const struct pubsub_interests now = {
        s->config.limits.keyspace_events, pubsub->tracking.trackers.count > 0,
        monitor_has_clients(s) && s->meta.cluster.feature_level >= META_FEATURE_MONITOR};

    if (now.events != pubsub->interests.events ||
        now.wants_changed_keys != pubsub->interests.wants_changed_keys ||
        now.wants_script_commands != pubsub->interests.wants_script_commands) {
        pubsub->interests = now;
        pubsub->interests_change = ++pubsub->last_change;
        pubsub->has_unsent = true;
    }
    notify_apply_interests(s);
}

/* Returns the channel whose last change is the first one after `change`, or NULL. */
static struct pubsub_channel *changed_after(const struct pubsub *pubsub, uint64_t change)
{
    void *c;

    return omap_seek(pubsub->changes, change + 1, &change, &c) ? c : NULL;
}

/* Sends this server's unsent subscription changes to one server. Returns false if some
 * changes must wait for a later event loop iteration. */
static bool send_subscription_changes(struct server *s, struct pubsub_peer *o)
{
    const struct pubsub *pubsub = s->channel;
    const struct pubsub_channel *c = changed_after(pubsub, o->sent_change);

    o->change_sent_at = s->now;
    for (uint32_t i = 0; i < MESSAGES_PER_ITERATION; i++) {
        struct buf *body = pubsub_message_begin(s, o->id, PUBSUB_MSG_SUBSCRIPTIONS);
        if (body == NULL) return false;
        const size_t upto_at = body->len + sizeof(uint64_t);
        buf_put_u64(body, o->sent_change);
        buf_put_u64(body, pubsub->last_change);
        buf_put_u32(body, pubsub->interests.events);
        buf_put_u8(body,
                   (uint8_t)((pubsub->interests.wants_changed_keys ? WANTS_KEYS : 0) |
                             (pubsub->interests.wants_script_commands ? WANTS_SCRIPT_LINES : 0)));
        while (c != NULL && body->len - upto_at < SUBSCRIPTIONS_MESSAGE_BYTES) {
            buf_put_u8(body, (uint8_t)c->kind);
            buf_put_varint(body, c->n_subscribers);
            buf_put_blob(body, channel_name(c));
            o->sent_change = c->last_change;
            c = changed_after(pubsub, o->sent_change);
        }
        if (c == NULL) o->sent_change = pubsub->last_change;
        store_u64le(body->at + upto_at, o->sent_change);
        peer_message_end(s, o->id);
        if (c == NULL) return true;
    }
    return false;
}

/* Frees the channels that have no subscribers. The caller must first have sent all
 * subscription changes to all connected servers, so that they know that these channels
 * are unused. Returns false if more than `n_max` channels had to be checked. */
static bool free_empty_channels(struct server *s, uint32_t n_max)
{
    struct pubsub *pubsub = s->channel;

    for (; n_max > 0; n_max--) {
        struct pubsub_channel *c = changed_after(pubsub, pubsub->cleaned_change);
        if (c == NULL) return true;
        pubsub->cleaned_change = c->last_change;
        if (c->n_subscribers > 0) continue;
        omap_remove(pubsub->changes, c->last_change);
        channel_table_remove(&pubsub->local_channels, c);
    }
    task_schedule_wakeup(s, s->now);
    return false;
}

void pubsub_end_iteration(struct server *s)
{
    struct pubsub *pubsub = s->channel;
    const uint32_t n_checks_max = pubsub_free_in_steps(s);
    bool has_sent_all = true;

    monitor_flush(s);
    if (!pubsub->has_unsent) return;
    for (uint32_t i = 0; i < s->meta.n_servers; i++) {
        const struct server_id id = s->meta.servers[i]->id;
        const struct conn_id conn = peer_send_conn_id(s, id);
        if (conn.v == 0 || id.v == s->identity.server.v) continue;
        struct pubsub_peer *o = pubsub_get_peer(s, id);
        if (o->conn.v != conn.v) {
            o->conn = conn;
            o->sent_change = o->acked_change = 0;
        }
        if (o->sent_change < pubsub->last_change)
            has_sent_all = send_subscription_changes(s, o) && has_sent_all;
    }
    pubsub->has_unsent = !has_sent_all || !free_empty_channels(s, n_checks_max);
}

/* This function waits for the acknowledgements of disconnected servers too, because their
 * connection may return in a moment. */
bool pubsub_is_change_acked(struct server *s, uint64_t change, bool stop_waiting)
{
    if (s->meta.cluster.feature_level < PUBSUB_FEATURE ||
        IS_MUTANT(s->config.mutant, channel_unheard))
        return true;
    for (uint32_t i = 0; i < s->meta.n_servers; i++) {
        const struct server_id id = s->meta.servers[i]->id;
        if (id.v == s->identity.server.v) continue;
        struct pubsub_peer *o = pubsub_get_peer(s, id);
        if (o->is_ack_late ||
            (o->acked_change >= change && o->conn.v == peer_send_conn_id(s, id).v))
            continue;
        if (!stop_waiting) return false;
        o->is_ack_late = true;
    }
    return true;
}

/* ---- receiving the subscriptions of other servers ---- */

static void discard_peer_subscriptions(struct server *s, struct pubsub_peer *o)
{
    struct channel_table *table = mem_alloc(s->mem, sizeof *table);

    o->received_change = 0;
    channel_table_move(table, &o->subscriptions);
    table->next_discarded = s->channel->discarded_channels;
    s->channel->discarded_channels = table;
}

/* A restarted server has no subscribers, so its old subscriptions are discarded. */
void pubsub_on_peer_up(struct server *s)
{
    struct pubsub *pubsub = s->channel;
    struct pubsub_peer *o;

    if (pubsub->last_change > 0) pubsub->has_unsent = true;
    for (uint64_t at = 0; (o = hmap_next_value(&pubsub->peers, &at)) != NULL;) {
        const struct peer *p = peer_find(s, o->id);
        if (p == NULL || p->incarnation.v == o->incarnation.v) continue;
        o->incarnation = p->incarnation;
        o->received_part = o->sent_part = 0;
        buf_free(&o->out_of_order);
        o->interests = (struct pubsub_interests){0};
        discard_peer_subscriptions(s, o);
    }
}

/* Returns whether a server is reachable but has not acknowledged this server's
 * subscription changes in time. That can happen because a server drops pub/sub messages
 * while it starts. */
static bool is_ack_overdue(const struct server *s, const struct pubsub_peer *o)
{
    return o->acked_change < o->sent_change &&
           peer_last_contact(s, o->id).ns >
               o->change_sent_at.ns + server_timeout_ns(s, ACK_TIMEOUT_MS, 2);
}

static bool deliver_out_of_order_parts(struct server *s, struct pubsub_peer *o, bool skips_gaps);

/* Frees the state of one server that has left the cluster, if there is such a server. */
static void free_removed_server(struct server *s)
{
    struct pubsub_peer *o;

    for (uint64_t at = 0; (o = hmap_next_value(&s->channel->peers, &at)) != NULL;) {
        if (!meta_server_was_removed(&s->meta, o->id) || peer_send_conn_id(s, o->id).v != 0)
            continue;
        if (o->out_of_order.len > 0) (void)deliver_out_of_order_parts(s, o, true);
        discard_peer_subscriptions(s, o);
        hmap_remove(&s->channel->peers, o->id.v);
        buf_free(&o->partial_message);
        buf_free(&o->out_of_order);
        mem_free(s->mem, o, sizeof *o);
        return;
    }
}

void pubsub_sweep(struct server *s)
{
    struct pubsub *pubsub = s->channel;
    struct pubsub_peer *o;

    free_removed_server(s);
    pubsub_update_interests(s);
    changed_keys_sweep(s);
    for (uint64_t at = 0; (o = hmap_next_value(&pubsub->peers, &at)) != NULL;) {
        if (o->out_of_order.len > 0 &&
            s->now.ns >= o->out_of_order_since.ns + REORDER_WAIT_MS * NS_PER_MS)
            (void)deliver_out_of_order_parts(s, o, true);
        if (!is_ack_overdue(s, o)) continue;
        o->sent_change = o->acked_change;
        pubsub->has_unsent = true;
    }
}

static void send_subscriptions_ack(struct server *s, const struct pubsub_peer *o)
{
    struct buf *body = pubsub_message_begin(s, o->id, PUBSUB_MSG_ACK);

    if (body == NULL) return;
    buf_put_u64(body, o->received_change);
    peer_message_end(s, o->id);
}

static bool apply_subscriber_count(struct channel_table *r, struct cursor *in)
{
    uint8_t kind;
    uint64_t n;
    struct bytes name;

    if (!get_u8(in, &kind) || kind >= N_CHANNEL_KINDS || !get_varint(in, &n) || n > UINT32_MAX ||
        !get_blob(in, &name))
        return false;
    struct pubsub_channel *c = channel_table_find(r, kind, name);
    if (c == NULL && n > 0) c = channel_table_add(r, kind, name);
    if (c == NULL) return true;
    c->n_subscribers = (uint32_t)n;
    if (n == 0) channel_table_remove(r, c);
    return true;
}

static bool on_subscriptions_message(struct server *s, struct pubsub_peer *o, struct cursor *in)
{
    uint64_t from, upto;
    uint32_t events;
    uint8_t tracks;

    if (!get_u64(in, &from) || !get_u64(in, &upto) || upto < from) return false;
    if (!get_u32(in, &events) || !get_u8(in, &tracks)) return false;
    /* A SUBSCRIPTIONS message that was repeated or overtaken must not discard newer
     * subscriptions. */
    if (from == 0 && upto > o->received_change && !IS_MUTANT(s->config.mutant, channel_again))
        discard_peer_subscriptions(s, o);
    if (from == o->received_change) {
        while (cursor_remaining(in) > 0)
            if (!apply_subscriber_count(&o->subscriptions, in)) return false;
        o->received_change = upto;
        if ((tracks & WANTS_KEYS) != 0 && !o->interests.wants_changed_keys)
            changed_keys_start_stream(s, o);
        o->interests = (struct pubsub_interests){events, (tracks & WANTS_KEYS) != 0,
                                                 (tracks & WANTS_SCRIPT_LINES) != 0};
        notify_apply_interests(s);
    } else if (upto > o->received_change) {
        /* Some subscription changes of the other server were lost during a reconnection.
         * Acknowledging number 0 makes that server send all its subscriptions again. */
        o->received_change = 0;
    }
    send_subscriptions_ack(s, o);
    return true;
}

static bool on_subscriptions_ack(struct server *s, struct pubsub_peer *o, struct cursor *in)
{
    uint64_t upto;

    if (!get_u64(in, &upto)) return false;
    o->is_ack_late = false;
    if (upto > o->acked_change) o->acked_change = upto;
    if (upto == 0) {
        o->sent_change = o->acked_change = 0;
        s->channel->has_unsent = true;
    }
    return true;
}

/* ---- messages ---- */

void pubsub_publish_to_peer(struct server *s, struct pubsub_peer *o, unsigned kind,
                            struct bytes name, struct bytes message)
{
    size_t at = 0;

    do {
        const size_t left = message.len - at;
        const size_t len = left < PART_BYTES ? left : PART_BYTES;
        const uint8_t first = at == 0 ? PART_FIRST : 0;
        const uint8_t last = len == left ? PART_LAST : 0;
        struct buf *body = pubsub_message_begin(s, o->id, PUBSUB_MSG_PUBLISH);
        /* This part of the published message cannot be sent, so give up. The receiver
         * will discard the earlier parts. */
        if (body == NULL) return;
        buf_put_u64(body, ++o->sent_part);
        buf_put_u8(body, (uint8_t)(kind | first | last));
        if (first != 0) buf_put_blob(body, name);
        buf_put(body, message.at + at, len);
        peer_message_end(s, o->id);
        at += len;
    } while (at < message.len);
}

void pubsub_publish_to_peers(struct server *s, enum subscription_kind kind, struct bytes name,
                             struct bytes message)
{
    struct pubsub_peer *o;

    for (uint64_t at = 0; (o = hmap_next_value(&s->channel->peers, &at)) != NULL;)
        if (channel_table_count_subscribers(&o->subscriptions, kind, name,
                                            &s->channel->match_queue.spent_steps) > 0)
            pubsub_publish_to_peer(s, o, kind, name, message);
}

void pubsub_send_to_monitors(struct server *s, struct bytes lines)
{
    struct pubsub_peer *o;

    for (uint64_t at = 0; (o = hmap_next_value(&s->channel->peers, &at)) != NULL;)
        if (o->interests.wants_script_commands)
            pubsub_publish_to_peer(s, o, PART_KIND_MONITOR, BYTES_OF(""), lines);
}

uint64_t pubsub_count_remote_subscribers(const struct server *s, enum subscription_kind kind,
                                         struct bytes name)
{
    uint64_t at = 0, sum = 0;
    const struct pubsub_peer *o;

    while ((o = hmap_next_value(&s->channel->peers, &at)) != NULL) {
        if (peer_send_conn_id(s, o->id).v == 0) continue;
        sum += channel_table_count_subscribers(&o->subscriptions, kind, name,
                                               &s->channel->match_queue.spent_steps);
    }
    return sum;
}

static bool deliver_complete_message(struct server *s, const struct pubsub_peer *o,
                                     struct bytes complete)
{
    struct cursor in = cursor_of(complete);
    struct bytes name;
    uint8_t kind;

    if (!get_u8(&in, &kind) || (kind & PART_KIND_MASK) == CHANNEL_PATTERN ||
        (kind & PART_KIND_MASK) > PART_KIND_MONITOR || !get_blob(&in, &name))
        return false;
    const struct bytes message = {in.at, cursor_remaining(&in)};
    if ((kind & PART_KIND_MASK) == PART_KIND_MONITOR)
        monitor_deliver(s, (struct private_values){message});
    else
        match_queue_publish(s, kind & PART_KIND_MASK, name, message, o);
    return true;
}

static bool handle_message_part(struct server *s, struct pubsub_peer *o, struct cursor *in)
{
    uint64_t number;

    if (!get_u64(in, &number) || cursor_remaining(in) == 0) return false;
    if (number <= o->received_part) return true;
    if (number != o->received_part + 1) o->partial_message.len = 0;
    o->received_part = number;

    const struct bytes body = {in->at, cursor_remaining(in)};
    const uint8_t flags = body.at[0];

    if ((flags & PART_FIRST) != 0) {
        o->partial_message.len = 0;
        if ((flags & PART_LAST) != 0) return deliver_complete_message(s, o, body);
        buf_put(&o->partial_message, body.at, body.len);
        return true;
    }
    /* Drop this part of a published message, because the message's first part was
     * lost. */
    if (o->partial_message.len == 0) return true;
    if (o->partial_message.len + body.len > 2 * CHANNEL_MESSAGE_MAX) return false;
    buf_put(&o->partial_message, body.at + 1, body.len - 1);
    if ((flags & PART_LAST) == 0) return true;
    const bool is_valid = deliver_complete_message(s, o, buf_bytes(&o->partial_message));
    buf_free(&o->partial_message);
    return is_valid;
}

/* Handles the buffered message parts that arrived out of order. Stops at the first missing part,
 * unless `skips_gaps` is set. */
static bool deliver_out_of_order_parts(struct server *s, struct pubsub_peer *o, bool skips_gaps)
{
    struct cursor parts = cursor_of(buf_bytes(&o->out_of_order));
    struct bytes part;
    size_t done = 0;
    bool is_valid = true;

    while (get_blob(&parts, &part) && (skips_gaps || load_u64le(part.at) <= o->received_part + 1)) {
        struct cursor in = cursor_of(part);
        is_valid = handle_message_part(s, o, &in) && is_valid;
        done = o->out_of_order.len - cursor_remaining(&parts);
    }
    buf_remove_prefix(&o->out_of_order, done);
    if (o->out_of_order.len == 0) buf_free(&o->out_of_order);
    return is_valid;
}

static bool on_publish_message(struct server *s, struct pubsub_peer *o, struct cursor *in)
{
    const struct bytes part = {in->at, cursor_remaining(in)};

    if (part.len <= sizeof(uint64_t)) return false;
    if (load_u64le(part.at) <= o->received_part + 1)
        return handle_message_part(s, o, in) &&
               (o->out_of_order.len == 0 || deliver_out_of_order_parts(s, o, false));
    if (o->out_of_order.len == 0) o->out_of_order_since = s->now;
    buf_put_blob(&o->out_of_order, part);
    return o->out_of_order.len <= REORDER_BYTES_MAX || deliver_out_of_order_parts(s, o, true);
}

bool pubsub_on_message(struct server *s, const struct peer_message *message)
{
    struct cursor in = cursor_of(message->body);
    struct pubsub_peer *o = pubsub_get_peer(s, message->from);
    uint8_t kind;

    if (!get_u8(&in, &kind)) return false;
    switch (kind) {
    case PUBSUB_MSG_SUBSCRIPTIONS: return on_subscriptions_message(s, o, &in);
    case PUBSUB_MSG_ACK: return on_subscriptions_ack(s, o, &in);
    case PUBSUB_MSG_PUBLISH: return on_publish_message(s, o, &in);
    case PUBSUB_MSG_CHANGED: return changed_keys_on_message(s, o, &in);
    case PUBSUB_MSG_SYNC: return pubsub_sync_on_request(s, o, &in);
    case PUBSUB_MSG_SYNCED: return pubsub_sync_on_reply(o, &in);
    default: return false;
    }
}

/* SPDX-License-Identifier: Apache-2.0 */
/* This file exchanges subscriptions and published messages with the other servers. Each
 * server numbers the changes of its subscriptions. Each message starts with a u8 type.
 * Integers are little-endian.
 *
 *    LISTEN   Reports the sender's subscription changes after number `from`, up to number
 *             `upto`: u64 from, u64 upto, u32 events (the sender's
 *             notify-keyspace-events), u8 tracks (WANTS_KEYS if the sender has clients
 *             with CLIENT TRACKING), and for each changed channel u8 kind, varint
 *             subscribers, blob name. If `from` is 0, the receiver first discards all
 *             earlier subscriptions of the sender.
 *    HEARD    Acknowledges LISTEN: u64 upto. The value 0 requests all subscriptions
 *             again, because a message was lost.
 *    SAY      Carries a published message or a part of one: u64 number, which starts at
 *             1 in each run of either process; u8 kind, combined with the flags
 *             SAY_FIRST and SAY_LAST for the first and last part; the channel name as a
 *             blob in the first part; the message bytes. A part can overtake earlier ones
 *             when the sender changes its connection. The receiver keeps such a part for
 *             a short time, and then treats the missing parts as lost.
 *    CHANGED  Lists changed keys for CLIENT TRACKING. See changed_keys.c.
 *    SYNC and SYNCED are described in sync.c.
 *
 * From feature level 4 on, `tracks` has the bit WANTS_SCRIPT_LINES if the sender has a
 * MONITOR client. Such a server receives SAY messages of kind SAY_MONITOR, with an empty
 * name and complete MONITOR lines. */
#include "pubsub/pubsub.h"

enum { SAY_FIRST = 1 << 6, SAY_LAST = 1 << 7, SAY_KIND = SAY_FIRST - 1 };
enum { SAY_MONITOR = N_CHANNEL_KINDS };
enum { WANTS_KEYS = 1, WANTS_SCRIPT_LINES = 2 };
enum {
    CHANNEL_FEATURE = 3, /* The first feature level that has pub/sub messages. */
    LISTEN_BYTES = 64 << 10,
    LISTENS_PER_ITERATION = 16,
    /* A published message is split into parts of at most this size. A larger peer message
     * could be overtaken by later ones (P1 in peer.h). */
    PART_BYTES = 128 << 10,
    CLEARED_PER_SWEEP = 4096,
    HEARD_WITHIN_MS = 300,
    /* Limits for the parts that wait for an earlier one. */
    EARLY_MS = 200,
    EARLY_BYTES_MAX = 4 << 20,
};

struct other *channel_other(struct server *s, struct server_id id)
{
    struct other *o = hmap_find(&s->channel->others, id.v);
    const struct peer *p = peer_find(s, id);

    if (o != NULL) return o;
    o = mem_alloc_zeroed(s->mem, sizeof *o);
    o->id = id;
    if (p != NULL) o->incarnation = p->incarnation;
    o->subscriptions = subscriptions_new(s->mem);
    o->part = buf_new(s->mem);
    o->early = buf_new(s->mem);
    hmap_put(&s->channel->others, id.v, o);
    return o;
}

struct buf *channel_say(struct server *s, struct server_id to, enum channel_what what,
                        size_t *start)
{
    const struct group_id none = {0};
    struct buf *body = s->meta.cluster.feature_level < CHANNEL_FEATURE
                           ? NULL
                           : peer_say(s, to, none, MESSAGE_CHANNEL, start);

    if (body != NULL) buf_put_u8(body, (uint8_t)what);
    return body;
}

/* ---- sending this server's subscriptions ---- */

static void changes_remove(struct channels *all, struct channel *c)
{
    if (c->change == 0) return;
    *(c->older != NULL ? &c->older->newer : &all->oldest) = c->newer;
    *(c->newer != NULL ? &c->newer->older : &all->newest) = c->older;
}

void channel_changed(struct server *s, struct channel *c)
{
    struct channels *all = s->channel;

    changes_remove(all, c);
    c->change = ++all->changes;
    c->older = all->newest;
    c->newer = NULL;
    *(all->newest != NULL ? &all->newest->newer : &all->oldest) = c;
    all->newest = c;
    all->has_unsent = true;
}

void pubsub_update_interests(struct server *s)
{
    struct channels *all = s->channel;
    const struct interests now = {s->config.limits.events, all->tracking.trackers.count > 0,
                                  monitor_exists(s) &&
                                      s->meta.cluster.feature_level >= META_FEATURE_MONITOR};

    if (now.events != all->interests.events || now.tracks != all->interests.tracks ||
        now.monitors != all->interests.monitors) {
        all->interests = now;
        all->interests_change = ++all->changes;
        all->has_unsent = true;
    }
    notify_follow(s);
}

/* Returns the channel with the oldest subscription change that has not been sent to the
 * server `o`. */
static const struct channel *first_unsent(const struct channels *all, const struct other *o)
{
    const struct channel *c = all->newest;

    if (o->said == 0) return all->oldest;
    while (c != NULL && c->change > o->said)
        c = c->older;
    return c != NULL ? c->newer : all->oldest;
}

/* Sends this server's unsent subscription changes to one server. Returns false if some
 * changes must wait for a later event loop iteration. */
static bool send_changes(struct server *s, struct other *o)
{
    const struct channels *all = s->channel;
    const struct channel *c = first_unsent(all, o);

    o->said_at = s->now;
    for (uint32_t i = 0; i < LISTENS_PER_ITERATION; i++) {
        size_t start;
        struct buf *body = channel_say(s, o->id, CHANNEL_LISTEN, &start);
        if (body == NULL) return false;
        const size_t upto_at = body->len + sizeof(uint64_t);
        buf_put_u64(body, o->said);
        buf_put_u64(body, all->changes);
        buf_put_u32(body, all->interests.events);
        buf_put_u8(body, (uint8_t)((all->interests.tracks ? WANTS_KEYS : 0) |
                                   (all->interests.monitors ? WANTS_SCRIPT_LINES : 0)));
        for (; c != NULL && body->len - start < LISTEN_BYTES; c = c->newer) {
            buf_put_u8(body, (uint8_t)c->kind);
            buf_put_varint(body, c->n);
            buf_put_blob(body, channel_name(c));
            o->said = c->change;
        }
        if (c == NULL) o->said = all->changes;
        store_u64le(body->at + upto_at, o->said);
        peer_said(s, o->id, start);
        if (c == NULL) return true;
    }
    return false;
}

/* Frees the channels that have no subscribers. The caller must first have sent all
 * subscription changes to all connected servers, so that they know that these channels
 * are unused. */
static void free_empty_channels(struct channels *all)
{
    for (struct channel *older, *c = all->newest; c != NULL && c->change > all->cleaned;
         c = older) {
        older = c->older;
        if (c->n > 0) continue;
        changes_remove(all, c);
        subscriptions_remove(&all->own, c);
    }
    all->cleaned = all->changes;
}

void pubsub_end_iteration(struct server *s)
{
    struct channels *all = s->channel;
    bool whole = true;

    monitor_flush(s);
    if (!all->has_unsent) return;
    for (uint32_t i = 0; i < s->meta.n_servers; i++) {
        const struct server_id id = s->meta.servers[i]->id;
        const struct conn_id way = peer_way(s, id);
        if (way.v == 0 || id.v == s->identity.server.v) continue;
        struct other *o = channel_other(s, id);
        if (o->way.v != way.v) {
            o->way = way;
            o->said = o->heard = 0;
        }
        if (o->said < all->changes) whole = send_changes(s, o) && whole;
    }
    if (whole) free_empty_channels(all);
    all->has_unsent = !whole;
}

/* This function waits for the acknowledgements of disconnected servers too, because their
 * connection may return in a moment. */
bool channel_is_known(struct server *s, uint64_t change, bool give_up)
{
    if (s->meta.cluster.feature_level < CHANNEL_FEATURE ||
        s->config.mutant == MUTANT_channel_unheard)
        return true;
    for (uint32_t i = 0; i < s->meta.n_servers; i++) {
        const struct server_id id = s->meta.servers[i]->id;
        if (id.v == s->identity.server.v) continue;
        struct other *o = channel_other(s, id);
        if (o->late || (o->heard >= change && o->way.v == peer_way(s, id).v)) continue;
        if (!give_up) return false;
        o->late = true;
    }
    return true;
}

/* ---- receiving the subscriptions of other servers ---- */

static void forget_subscriptions(struct server *s, struct other *o)
{
    struct channels *all = s->channel;

    /* Finish freeing the previously discarded subscriptions, so that `going` can take
     * those of `o`. pubsub_sweep() frees them gradually, so `going` is usually empty by
     * now. */
    (void)subscriptions_clear(&all->going, UINT32_MAX);
    subscriptions_move(&all->going, &o->subscriptions);
    o->theirs = 0;
}

/* A restarted server has no subscribers, so its old subscriptions are discarded. */
void pubsub_up(struct server *s)
{
    struct channels *all = s->channel;
    uint64_t at = 0, key;
    void *value;

    if (all->changes > 0) all->has_unsent = true;
    while (hmap_next(&all->others, &at, &key, &value)) {
        struct other *o = value;
        const struct peer *p = peer_find(s, o->id);
        if (p == NULL || p->incarnation.v == o->incarnation.v) continue;
        o->incarnation = p->incarnation;
        o->got = o->sent = 0;
        buf_free(&o->early);
        o->interests = (struct interests){0};
        forget_subscriptions(s, o);
    }
}

/* Returns whether a server is reachable but has not acknowledged this server's
 * subscription changes in time. That can happen because a server drops pub/sub messages
 * while it starts. */
static bool has_missed(const struct server *s, const struct other *o)
{
    return o->heard < o->said &&
           peer_heard(s, o->id).ns > o->said_at.ns + server_timeout_ns(s, HEARD_WITHIN_MS, 2);
}

static bool deliver_early(struct server *s, struct other *o, bool skips_gaps);

/* Frees the state of one server that has left the cluster, if there is such a server. */
static void free_removed_server(struct server *s)
{
    uint64_t at = 0, key;
    void *value;

    while (hmap_next(&s->channel->others, &at, &key, &value)) {
        struct other *o = value;
        if (!meta_server_was_removed(&s->meta, o->id) || peer_way(s, o->id).v != 0) continue;
        if (o->early.len > 0) (void)deliver_early(s, o, true);
        forget_subscriptions(s, o);
        hmap_remove(&s->channel->others, key);
        buf_free(&o->part);
        buf_free(&o->early);
        mem_free(s->mem, o, sizeof *o);
        return;
    }
}

void pubsub_sweep(struct server *s)
{
    struct channels *all = s->channel;
    uint64_t at = 0, key;
    void *value;

    (void)subscriptions_clear(&all->going, CLEARED_PER_SWEEP);
    free_removed_server(s);
    pubsub_update_interests(s);
    feeds_sweep(s);
    while (hmap_next(&all->others, &at, &key, &value)) {
        struct other *o = value;
        if (o->early.len > 0 && s->now.ns >= o->early_at.ns + EARLY_MS * NS_PER_MS)
            (void)deliver_early(s, o, true);
        if (!has_missed(s, o)) continue;
        o->said = o->heard;
        all->has_unsent = true;
    }
}

static void answer_heard(struct server *s, const struct other *o)
{
    size_t start;
    struct buf *body = channel_say(s, o->id, CHANNEL_HEARD, &start);

    if (body == NULL) return;
    buf_put_u64(body, o->theirs);
    peer_said(s, o->id, start);
}

static bool take_count(struct subscriptions *r, struct cursor *in)
{
    uint8_t kind;
    uint64_t n;
    struct bytes name;

    if (!get_u8(in, &kind) || kind >= N_CHANNEL_KINDS || !get_varint(in, &n) || n > UINT32_MAX ||
        !get_blob(in, &name))
        return false;
    struct channel *c = subscriptions_find(r, kind, name);
    if (c == NULL && n > 0) c = subscriptions_add(r, kind, name);
    if (c == NULL) return true;
    c->n = (uint32_t)n;
    if (n == 0) subscriptions_remove(r, c);
    return true;
}

static bool take_listen(struct server *s, struct other *o, struct cursor *in)
{
    uint64_t from, upto;
    uint32_t events;
    uint8_t tracks;

    if (!get_u64(in, &from) || !get_u64(in, &upto) || upto < from) return false;
    if (!get_u32(in, &events) || !get_u8(in, &tracks)) return false;
    /* A LISTEN that was repeated or overtaken must not discard newer subscriptions. */
    if (from == 0 && upto > o->theirs && s->config.mutant != MUTANT_channel_again)
        forget_subscriptions(s, o);
    if (from == o->theirs) {
        while (cursor_remaining(in) > 0)
            if (!take_count(&o->subscriptions, in)) return false;
        o->theirs = upto;
        if ((tracks & WANTS_KEYS) != 0 && !o->interests.tracks) feed_begin(s, o);
        o->interests = (struct interests){events, (tracks & WANTS_KEYS) != 0,
                                          (tracks & WANTS_SCRIPT_LINES) != 0};
        notify_follow(s);
    } else if (upto > o->theirs) {
        /* Some subscription changes (LISTEN) of the other server were lost during a
         * reconnection. Acknowledging number 0 makes that server send all its
         * subscriptions again. */
        o->theirs = 0;
    }
    answer_heard(s, o);
    return true;
}

static bool take_heard(struct server *s, struct other *o, struct cursor *in)
{
    uint64_t upto;

    if (!get_u64(in, &upto)) return false;
    o->late = false;
    if (upto > o->heard) o->heard = upto;
    if (upto == 0) {
        o->said = o->heard = 0;
        s->channel->has_unsent = true;
    }
    return true;
}

/* ---- messages ---- */

void channel_send_to(struct server *s, struct other *o, unsigned kind, struct bytes name,
                     struct bytes message)
{
    size_t at = 0;

    do {
        const size_t left = message.len - at;
        const size_t len = left < PART_BYTES ? left : PART_BYTES;
        const uint8_t first = at == 0 ? SAY_FIRST : 0;
        const uint8_t last = len == left ? SAY_LAST : 0;
        size_t start;
        struct buf *body = channel_say(s, o->id, CHANNEL_SAY, &start);
        /* This part of the published message cannot be sent, so give up. The receiver
         * will discard the earlier parts. */
        if (body == NULL) return;
        buf_put_u64(body, ++o->sent);
        buf_put_u8(body, (uint8_t)(kind | first | last));
        if (first != 0) buf_put_blob(body, name);
        buf_put(body, message.at + at, len);
        peer_said(s, o->id, start);
        at += len;
    } while (at < message.len);
}

void channel_send(struct server *s, enum subscription_kind kind, struct bytes name,
                  struct bytes message)
{
    uint64_t at = 0, key;
    void *value;

    while (hmap_next(&s->channel->others, &at, &key, &value)) {
        struct other *o = value;
        if (subscriptions_listeners(&o->subscriptions, kind, name, &s->channel->queue.spent) > 0)
            channel_send_to(s, o, kind, name, message);
    }
}

void channel_send_to_monitors(struct server *s, struct bytes lines)
{
    uint64_t at = 0, key;
    void *value;

    while (hmap_next(&s->channel->others, &at, &key, &value)) {
        struct other *o = value;
        if (o->interests.monitors) channel_send_to(s, o, SAY_MONITOR, BYTES_OF(""), lines);
    }
}

uint64_t channel_others(const struct server *s, enum subscription_kind kind, struct bytes name)
{
    uint64_t at = 0, key, sum = 0;
    void *value;

    while (hmap_next(&s->channel->others, &at, &key, &value)) {
        const struct other *o = value;
        if (peer_way(s, o->id).v == 0) continue;
        sum += subscriptions_listeners(&o->subscriptions, kind, name, &s->channel->queue.spent);
    }
    return sum;
}

static bool deliver(struct server *s, struct bytes whole)
{
    struct cursor in = cursor_of(whole);
    struct bytes name;
    uint8_t kind;

    if (!get_u8(&in, &kind) || (kind & SAY_KIND) == CHANNEL_PATTERN ||
        (kind & SAY_KIND) > SAY_MONITOR || !get_blob(&in, &name))
        return false;
    const struct bytes message = {in.at, cursor_remaining(&in)};
    if ((kind & SAY_KIND) == SAY_MONITOR)
        monitor_deliver(s, message);
    else
        match_queue_publish(s, kind & SAY_KIND, name, message, false);
    return true;
}

static bool take_part(struct server *s, struct other *o, struct cursor *in)
{
    uint64_t number;

    if (!get_u64(in, &number) || cursor_remaining(in) == 0) return false;
    if (number <= o->got) return true;
    if (number != o->got + 1) o->part.len = 0;
    o->got = number;

    const struct bytes body = {in->at, cursor_remaining(in)};
    const uint8_t flags = body.at[0];

    if ((flags & SAY_FIRST) != 0) {
        o->part.len = 0;
        if ((flags & SAY_LAST) != 0) return deliver(s, body);
        buf_put(&o->part, body.at, body.len);
        return true;
    }
    /* Drop this part of a published message, because the message's first part was
     * lost. */
    if (o->part.len == 0) return true;
    if (o->part.len + body.len > 2 * CHANNEL_MESSAGE_MAX) return false;
    buf_put(&o->part, body.at + 1, body.len - 1);
    if ((flags & SAY_LAST) == 0) return true;
    const bool sound = deliver(s, buf_bytes(&o->part));
    buf_free(&o->part);
    return sound;
}

/* Handles the parts in o->early, up to the first gap unless `skips_gaps` is set. */
static bool deliver_early(struct server *s, struct other *o, bool skips_gaps)
{
    struct cursor all = cursor_of(buf_bytes(&o->early));
    struct bytes part;
    size_t done = 0;
    bool sound = true;

    while (get_blob(&all, &part) && (skips_gaps || load_u64le(part.at) <= o->got + 1)) {
        struct cursor in = cursor_of(part);
        sound = take_part(s, o, &in) && sound;
        done = o->early.len - cursor_remaining(&all);
    }
    buf_remove_prefix(&o->early, done);
    if (o->early.len == 0) buf_free(&o->early);
    return sound;
}

static bool take_say(struct server *s, struct other *o, struct cursor *in)
{
    const struct bytes part = {in->at, cursor_remaining(in)};

    if (part.len <= sizeof(uint64_t)) return false;
    if (load_u64le(part.at) <= o->got + 1)
        return take_part(s, o, in) && (o->early.len == 0 || deliver_early(s, o, false));
    if (o->early.len == 0) o->early_at = s->now;
    buf_put_blob(&o->early, part);
    return o->early.len <= EARLY_BYTES_MAX || deliver_early(s, o, true);
}

bool channel_message(struct server *s, const struct heard *heard)
{
    struct cursor in = cursor_of(heard->body);
    struct other *o = channel_other(s, heard->from);
    uint8_t what;

    if (!get_u8(&in, &what)) return false;
    switch (what) {
    case CHANNEL_LISTEN: return take_listen(s, o, &in);
    case CHANNEL_HEARD: return take_heard(s, o, &in);
    case CHANNEL_SAY: return take_say(s, o, &in);
    case CHANNEL_CHANGED: return feed_take(s, o, &in);
    case CHANNEL_SYNC: return sync_take_request(s, o, &in);
    case CHANNEL_SYNCED: return sync_take_reply(o, &in);
    default: return false;
    }
}

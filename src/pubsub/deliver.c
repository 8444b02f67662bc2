/* SPDX-License-Identifier: Apache-2.0 */
/* Appends published messages to the output of this server's subscribers. The subscribers
 * refer to one copy of a message, in a reference-counted block.
 *
 * For a large message, the block holds only the payload. Each subscriber gets its own few
 * bytes before and after the payload, which depend on its RESP version and subscription.
 *
 * A reference costs more than a small message does. So small messages are encoded whole,
 * one after another, into a "frame block" for each RESP version. A subscriber that
 * receives consecutive messages only lengthens its reference. */
#include "pubsub/pubsub.h"

enum {
    FRAME_BLOCK_BYTES = 32 << 10,
    /* A message of at least this size, including the names, is large. */
    LARGE_BYTES = 8 << 10,
    /* The most bytes that the encoding adds to the names and the payload. */
    FRAME_OVERHEAD_MAX = 128,
    /* Output below this size is copied, which is cheaper than referencing the shared block. */
    REFERENCE_BYTES_MIN = 1 << 10,
    /* The fixed overhead of one delivery, expressed in bytes and added to the message's size. */
    DELIVERY_BYTES = 64,
};

/* ---- limits ---- */

/* Returns whether the client must be disconnected to keep the buffers of all clients near
 * their limit. Messages cannot wait as commands do. The clients that have fallen behind
 * the most are chosen first. */
static bool should_evict_client(const struct client_memory *m, const struct client_ctx *c)
{
    if (m->total_bytes <= m->limit_bytes || c->pending_reply_bytes <= m->share_bytes || c->no_evict)
        return false;
    const uint64_t usage = client_memory_usage(m);
    const bool is_among_worst = c->send_blocked && m->largest_client != NULL &&
                                c->pending_reply_bytes >=
                                    m->largest_client->pending_reply_bytes / 2;
    return usage > (is_among_worst ? m->limit_bytes : 2 * m->limit_bytes);
}

struct pending_reply *pubsub_begin_push(struct server *s, struct client_ctx *c, size_t len)
{
    const uint64_t hard_limit =
        s->config.limits.client_output_limits.by_class[CLIENT_CLASS_PUBSUB].hard_bytes;

    if (c->overrun == OVERRUN_NONE && hard_limit != 0 && client_unsent_bytes(c) + len >= hard_limit)
        c->overrun = OVERRUN_OWN_LIMIT;
    if (c->overrun == OVERRUN_NONE && should_evict_client(&s->route->memory, c))
        c->overrun = OVERRUN_TOTAL;
    if (c->overrun != OVERRUN_NONE) {
        client_schedule_flush(s, c);
        return NULL;
    }
    s->route->memory.pushed_bytes += len + DELIVERY_BYTES;
    return c->deferred_pushes != NULL ? c->deferred_pushes : push_message_begin(c);
}

/* ---- encoding ---- */

/* Writes the part of a message that precedes the payload. */
static void encode_message_header(struct reply *r, const struct pubsub_channel *channel,
                                  struct bytes name)
{
    static const char *const kinds[] = {"message", "pmessage", "smessage"};

    reply_push(r, channel->kind == CHANNEL_PATTERN ? 4 : 3);
    reply_bulk_str(r, kinds[channel->kind]);
    if (channel->kind == CHANNEL_PATTERN) reply_bulk(r, channel_name(channel));
    reply_bulk(r, name);
}

static void encode_message(struct buf *out, uint8_t resp, const struct pubsub_channel *channel,
                           const struct pubsub_delivery *d)
{
    struct reply r = {out, resp};

    encode_message_header(&r, channel, d->name);
    reply_bulk(&r, d->payload);
}

/* Returns a new block that holds exactly `cap` bytes without growing. */
static struct block *block_new(struct mem *mem, size_t cap)
{
    struct buf bytes = buf_new(mem);

    bytes.at = mem_alloc(mem, cap);
    bytes.cap = cap;
    return block_from_buf(&bytes);
}

/* Encodes a small message into the shared buffer (frame block) for this RESP version, and returns
 * the message's location. The block is never reallocated, because the host may be sending from
 * it. */
static struct external_section encode_into_frame_block(struct server *s, uint8_t resp,
                                                       const struct pubsub_channel *channel,
                                                       const struct pubsub_delivery *d, size_t len)
{
    struct block **block = &s->channel->frame_blocks[resp == 3];

    if (*block == NULL || (*block)->bytes.len + len + FRAME_OVERHEAD_MAX > FRAME_BLOCK_BYTES) {
        block_unref(*block);
        *block = block_new(s->mem, FRAME_BLOCK_BYTES);
    }
    struct buf *out = &(*block)->bytes;
    const size_t from = out->len;
    encode_message(out, resp, channel, d);
    check(out->cap == FRAME_BLOCK_BYTES);
    return (struct external_section){.block = *block, .block_offset = from, .len = out->len - from};
}

/* ---- appending to a subscriber's output ---- */

/* Returns `a`, or a new pending reply after `a` if `a` already refers to a block. */
static struct pending_reply *reply_without_external(struct pending_reply *a)
{
    return a->external.block == NULL ? a : push_message_begin_separate(a->client_ctx);
}

static void attach_external(struct pending_reply *a, struct external_section external)
{
    external.insert_offset = a->bytes.len;
    a->external = external;
    block_ref(external.block);
}

/* These two functions append a message to the output that ends with `a`, and return the
 * pending reply that holds the message. */
static struct pending_reply *append_small_message(struct pending_reply *a,
                                                  struct external_section frame)
{
    const bool ends_in_external = a->external.block != NULL &&
                                  a->external.insert_offset == a->bytes.len;

    if (ends_in_external && a->external.block == frame.block &&
        a->external.block_offset + a->external.len == frame.block_offset) {
        a->external.len += frame.len;
    } else if (a->external.block == NULL || frame.len >= REFERENCE_BYTES_MIN ||
               (ends_in_external && a->external.len >= REFERENCE_BYTES_MIN)) {
        a = reply_without_external(a);
        attach_external(a, frame);
    } else {
        buf_put(&a->bytes, frame.block->bytes.at + frame.block_offset, frame.len);
    }
    return a;
}

static struct pending_reply *append_large_message(struct server *s, struct pending_reply *a,
                                                  const struct pubsub_channel *channel,
                                                  struct pubsub_delivery *d)
{
    if (d->payload_block == NULL) {
        d->payload_block = block_new(s->mem, d->payload.len);
        buf_put(&d->payload_block->bytes, d->payload.at, d->payload.len);
    }
    a = reply_without_external(a);
    struct reply r = {&a->bytes, a->client_ctx->resp};
    encode_message_header(&r, channel, d->name);
    reply_bulk_begin(&r, d->payload.len);
    attach_external(a, (struct external_section){.block = d->payload_block, .len = d->payload.len});
    reply_bulk_end(&r);
    return a;
}

/* ---- messages that arrive before the confirmation ---- */

void pubsub_hold_messages(struct server *s, struct client_ctx *c)
{
    if (c->deferred_pushes != NULL) return;
    c->deferred_pushes = mem_alloc(s->mem, sizeof *c->deferred_pushes);
    *c->deferred_pushes = (struct pending_reply){
        .state = PENDING_REPLY_READY, .client_ctx = c, .bytes = buf_new(s->mem)};
}

void pubsub_free_held_messages(struct server *s, struct client_ctx *c)
{
    struct pending_reply *held = c->deferred_pushes;

    if (held == NULL) return;
    c->deferred_pushes = NULL;
    c->pending_reply_bytes -= held->counted_bytes;
    client_memory_release_reply(s, held);
    buf_free(&held->bytes);
    mem_free(s->mem, held, sizeof *held);
}

/* ---- delivering ---- */

/* Returns whether Sentinel clients connect to the address in a message on this channel. */
static bool is_redirecting_channel(struct bytes name)
{
    return name.len > 0 && name.at[0] == '+' &&
           (bytes_equal(name, BYTES_OF("+switch-master")) ||
            bytes_equal(name, BYTES_OF("+sentinel")) || bytes_equal(name, BYTES_OF("+reboot")));
}

/* Returns the ports whose subscribers get the message, as one bit for each enum client_port. If the
 * main port acts as a Sentinel, a published message must not pass for a Sentinel event there. */
static uint32_t receiving_ports(const struct server *s, const struct pubsub_delivery *d)
{
    if (d->is_sentinel_event) return 1u << PORT_MAIN | 1u << PORT_SENTINEL;
    if (UNLIKELY(is_redirecting_channel(d->name)) && present_includes_sentinel(s->config.present))
        return ~(1u << PORT_MAIN);
    return UINT32_MAX;
}

void pubsub_deliver_to_channel(struct server *s, const struct pubsub_channel *channel,
                               struct pubsub_delivery *d)
{
    const size_t len = d->name.len + d->payload.len +
                       (channel->kind == CHANNEL_PATTERN ? channel_name(channel).len : 0);
    const bool is_small = len < LARGE_BYTES;
    const bool is_shared = is_small ? channel->n_subscribers > 1 : d->payload.len > 0;
    const enum command_id via = channel->kind == CHANNEL_PATTERN ? COMMAND_PSUBSCRIBE
                                : channel->kind == CHANNEL_SHARD ? COMMAND_SSUBSCRIBE
                                                                 : COMMAND_SUBSCRIBE;
    const uint32_t ports = receiving_ports(s, d);
    struct external_section frames[2] = {{0}, {0}};
    const struct hmap *abandoned = &s->channel->abandoned;
    void *value;

    for (uint64_t at = 0, conn; hmap_next(&channel->local_subscriptions, &at, &conn, &value);) {
        if (UNLIKELY(abandoned->count > 0) && hmap_find(abandoned, conn) != NULL) continue;
        const struct subscription *l = value;
        struct client_ctx *c = l->client_ctx;
        if (UNLIKELY((ports >> c->port & 1) == 0)) continue;
        if (UNLIKELY(c->is_restricted) && !notify_is_visible(c, via, d->name, &d->payload))
            continue;
        if (UNLIKELY(!l->is_confirmed)) {
            /* Skip a message that was published for an earlier subscriber. The next messages of
             * that publisher may not have been sent, so this one could leave a gap. */
            if (d->known_change < channel->first_change) continue;
            pubsub_hold_messages(s, c);
        }
        struct pending_reply *a = pubsub_begin_push(s, c, len);
        if (a == NULL) continue;
        struct external_section *frame = &frames[c->resp == 3];
        if (!is_shared || a == c->deferred_pushes) {
            encode_message(&a->bytes, c->resp, channel, d);
        } else if (is_small) {
            if (frame->block == NULL) *frame = encode_into_frame_block(s, c->resp, channel, d, len);
            a = append_small_message(a, *frame);
        } else {
            a = append_large_message(s, a, channel, d);
        }
        push_message_end(s, a);
    }
}

static void deliver_to_table(struct server *s, const struct channel_table *own,
                             enum subscription_kind kind, struct pubsub_delivery d)
{
    const struct pubsub_channel *c = channel_table_find(own, kind, d.name);

    if (c != NULL) pubsub_deliver_to_channel(s, c, &d);
    for (c = own->patterns; kind == CHANNEL_NAME && c != NULL; c = c->next_pattern)
        if (c->n_subscribers > 0 &&
            channel_pattern_matches(c, d.name, &s->channel->match_queue.spent_steps))
            pubsub_deliver_to_channel(s, c, &d);
    block_unref(d.payload_block);
}

void pubsub_deliver_locally(struct server *s, enum subscription_kind kind, struct pubsub_delivery d)
{
    deliver_to_table(s, &s->channel->local_channels, kind, d);
}

void pubsub_deliver_sentinel_event(struct server *s, enum client_port port, struct bytes name,
                                   struct bytes payload)
{
    const struct pubsub_delivery d = {
        .name = name, .payload = payload, .known_change = UINT64_MAX, .is_sentinel_event = true};

    deliver_to_table(
        s, port == PORT_SENTINEL ? &s->channel->sentinel_channels : &s->channel->local_channels,
        CHANNEL_NAME, d);
}

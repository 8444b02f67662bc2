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
    /* Output below this size is cheaper to copy than to give a reference of its own. */
    REFERENCE_BYTES_MIN = 1 << 10,
    /* The cost of one delivery apart from the message's bytes, as a number of bytes. */
    DELIVERY_BYTES = 64,
};

/* ---- limits ---- */

/* Returns whether the client must be disconnected to keep the buffers of all clients near
 * their limit. Messages cannot wait as commands do. The clients that have fallen behind
 * the most are chosen first. */
static bool is_in_excess(const struct client_memory *m, const struct client_ctx *c)
{
    if (m->bytes <= m->limit || c->owed_bytes <= m->share || c->no_evict) return false;
    const uint64_t usage = client_memory_usage(m);
    const bool is_among_worst = c->send_blocked && m->largest != NULL &&
                                c->owed_bytes >= m->largest->owed_bytes / 2;
    return usage > (is_among_worst ? m->limit : 2 * m->limit);
}

struct pending_reply *channel_push(struct server *s, struct client_ctx *c, size_t len)
{
    const uint64_t most = s->config.limits.client_output_limits.of[CLIENT_CLASS_PUBSUB].hard_bytes;

    if (c->overrun == OVERRUN_NONE && most != 0 && client_unsent_bytes(c) + len >= most)
        c->overrun = OVERRUN_OWN_LIMIT;
    if (c->overrun == OVERRUN_NONE && is_in_excess(&s->route->memory, c))
        c->overrun = OVERRUN_TOTAL;
    if (c->overrun != OVERRUN_NONE) {
        client_ctx_touch(s, c);
        return NULL;
    }
    s->route->memory.pushed_bytes += len + DELIVERY_BYTES;
    return c->held_pushes != NULL ? c->held_pushes : pending_reply_push(c);
}

/* ---- encoding ---- */

/* Writes the part of a message that precedes the payload. */
static void put_head(struct reply *r, const struct channel *channel, struct bytes name)
{
    static const char *const kinds[] = {"message", "pmessage", "smessage"};

    reply_push(r, channel->kind == CHANNEL_PATTERN ? 4 : 3);
    reply_bulk_str(r, kinds[channel->kind]);
    if (channel->kind == CHANNEL_PATTERN) reply_bulk(r, channel_name(channel));
    reply_bulk(r, name);
}

static void put_whole(struct buf *out, uint8_t resp, const struct channel *channel,
                      const struct delivery *d)
{
    struct reply r = {out, resp};

    put_head(&r, channel, d->name);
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

/* Encodes a small message into the frame block of this RESP version, and returns its
 * place. The block never grows, because the host may be sending from it. */
static struct external_section frame_put(struct server *s, uint8_t resp,
                                         const struct channel *channel, const struct delivery *d,
                                         size_t len)
{
    struct block **block = &s->channel->frames[resp == 3];

    if (*block == NULL || (*block)->bytes.len + len + FRAME_OVERHEAD_MAX > FRAME_BLOCK_BYTES) {
        block_unref(*block);
        *block = block_new(s->mem, FRAME_BLOCK_BYTES);
    }
    struct buf *out = &(*block)->bytes;
    const size_t from = out->len;
    put_whole(out, resp, channel, d);
    check(out->cap == FRAME_BLOCK_BYTES);
    return (struct external_section){.block = *block, .block_offset = from, .len = out->len - from};
}

/* ---- appending to a subscriber's output ---- */

/* Returns `a`, or a new pending reply after `a` if `a` already refers to a block. */
static struct pending_reply *without_far(struct pending_reply *a)
{
    return a->far.block == NULL ? a : pending_reply_push_new(a->client_ctx);
}

static void refer(struct pending_reply *a, struct external_section far)
{
    far.insert_offset = a->bytes.len;
    a->far = far;
    block_ref(far.block);
}

/* These two functions append a message to the output that ends with `a`, and return the
 * pending reply that holds the message. */
static struct pending_reply *append_small(struct pending_reply *a, struct external_section frame)
{
    const bool ends_in_far = a->far.block != NULL && a->far.insert_offset == a->bytes.len;

    if (ends_in_far && a->far.block == frame.block &&
        a->far.block_offset + a->far.len == frame.block_offset) {
        a->far.len += frame.len;
    } else if (a->far.block == NULL || frame.len >= REFERENCE_BYTES_MIN ||
               (ends_in_far && a->far.len >= REFERENCE_BYTES_MIN)) {
        a = without_far(a);
        refer(a, frame);
    } else {
        buf_put(&a->bytes, frame.block->bytes.at + frame.block_offset, frame.len);
    }
    return a;
}

static struct pending_reply *append_large(struct server *s, struct pending_reply *a,
                                          const struct channel *channel, struct delivery *d)
{
    if (d->shared == NULL) {
        d->shared = block_new(s->mem, d->payload.len);
        buf_put(&d->shared->bytes, d->payload.at, d->payload.len);
    }
    a = without_far(a);
    struct reply r = {&a->bytes, a->client_ctx->resp};
    put_head(&r, channel, d->name);
    reply_bulk_begin(&r, d->payload.len);
    refer(a, (struct external_section){.block = d->shared, .len = d->payload.len});
    reply_bulk_end(&r);
    return a;
}

void channel_deliver_to(struct server *s, const struct channel *channel, struct delivery *d)
{
    const size_t len = d->name.len + d->payload.len +
                       (channel->kind == CHANNEL_PATTERN ? channel_name(channel).len : 0);
    const bool is_small = len < LARGE_BYTES;
    const bool is_shared = is_small ? channel->n > 1 : d->payload.len > 0;
    const enum command_id via = channel->kind == CHANNEL_PATTERN ? COMMAND_PSUBSCRIBE
                                : channel->kind == CHANNEL_SHARD ? COMMAND_SSUBSCRIBE
                                                                 : COMMAND_SUBSCRIBE;
    struct external_section frames[2] = {{0}, {0}};
    uint64_t at = 0, key;
    void *value;

    while (hmap_next(&channel->here, &at, &key, &value)) {
        const struct listener *l = value;
        struct client_ctx *c = l->client_ctx;
        if (UNLIKELY(c->restricted) && !notify_is_visible(c, via, d->name, &d->payload)) continue;
        struct pending_reply *a = l->confirmed ? channel_push(s, c, len) : NULL;
        if (a == NULL) continue;
        struct external_section *frame = &frames[c->resp == 3];
        if (!is_shared || a == c->held_pushes) {
            put_whole(&a->bytes, c->resp, channel, d);
        } else if (is_small) {
            if (frame->block == NULL) *frame = frame_put(s, c->resp, channel, d, len);
            a = append_small(a, *frame);
        } else {
            a = append_large(s, a, channel, d);
        }
        pending_reply_pushed(s, a);
    }
}

void channel_deliver(struct server *s, enum subscription_kind kind, struct bytes name,
                     struct bytes message)
{
    const struct subscriptions *own = &s->channel->own;
    const struct channel *c = subscriptions_find(own, kind, name);
    struct delivery d = {name, message, NULL};

    if (c != NULL) channel_deliver_to(s, c, &d);
    for (c = own->patterns; kind == CHANNEL_NAME && c != NULL; c = c->next_pattern)
        if (c->n > 0 && channel_pattern_matches(c, name, &s->channel->queue.spent))
            channel_deliver_to(s, c, &d);
    block_unref(d.shared);
}

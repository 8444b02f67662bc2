/* SPDX-License-Identifier: Apache-2.0 */
/* Encodes and decodes MESSAGE_EVICT (evict_message.h). */
#include "wire/evict_message.h"

void evict_message_put_header(struct buf *out, const struct evict_message *m)
{
    buf_put_u8(out, (uint8_t)m->kind);
    buf_put_u64(out, m->round);
    buf_put_u32(out, m->pool);
}

void evict_message_put_summary(struct buf *out, const struct evict_summary *summary)
{
    buf_put_u32(out, summary->group.v);
    buf_put_u8(out, summary->policy);
    buf_put_u8(out, summary->is_exhausted);
    buf_put_u64(out, summary->taken_at.ns);
    buf_put_u64(out, summary->ordered_bytes);
    buf_put_varint(out, summary->bytes);
    buf_put_varint(out, summary->keys);
    buf_put_u8(out, summary->n_points);
    for (uint32_t i = 0; i < summary->n_points; i++) {
        buf_put_u64(out, (uint64_t)summary->points[i].score);
        buf_put_varint(out, summary->points[i].bytes);
    }
    buf_put_varint(out, summary->pending_bytes);
}

void evict_message_put_order(struct buf *out, const struct evict_order *order)
{
    buf_put_u32(out, order->group.v);
    buf_put_u64(out, order->maxmemory_bytes);
    buf_put_u64(out, order->summary_at.ns);
    buf_put_u64(out, order->ordered_bytes);
    buf_put_u64(out, order->floor_bytes);
    buf_put_u64(out, (uint64_t)order->score_min);
}

static bool get_score(struct cursor *in, int64_t *out)
{
    return get_i64(in, out) && *out >= EVICT_SCORE_MIN && *out <= EVICT_SCORE_MAX;
}

static bool get_points(struct cursor *in, struct evict_summary *out)
{
    struct evict_point previous = {EVICT_SCORE_MAX, 0};

    if (!get_u8(in, &out->n_points) || out->n_points > EVICT_POINTS_MAX) return false;
    for (struct evict_point *p = out->points; p < out->points + out->n_points; previous = *p++)
        if (!get_score(in, &p->score) || !get_varint(in, &p->bytes) || p->score > previous.score ||
            p->bytes < previous.bytes)
            return false;
    return get_varint(in, &out->pending_bytes) && out->pending_bytes <= out->bytes &&
           previous.bytes <= out->bytes - out->pending_bytes;
}

bool evict_message_next_summary(struct cursor *rows, struct evict_summary *out)
{
    uint8_t is_exhausted;

    if (!get_u32(rows, &out->group.v) || !get_u8(rows, &out->policy) ||
        !get_u8(rows, &is_exhausted) || is_exhausted > 1)
        return false;
    out->is_exhausted = is_exhausted == 1;
    return get_u64(rows, &out->taken_at.ns) && get_u64(rows, &out->ordered_bytes) &&
           get_varint(rows, &out->bytes) && out->bytes <= EVICT_BYTES_MAX &&
           get_varint(rows, &out->keys) && out->keys <= EVICT_BYTES_MAX && get_points(rows, out);
}

bool evict_message_next_order(struct cursor *rows, struct evict_order *out)
{
    return get_u32(rows, &out->group.v) && get_u64(rows, &out->maxmemory_bytes) &&
           get_u64(rows, &out->summary_at.ns) && get_u64(rows, &out->ordered_bytes) &&
           get_u64(rows, &out->floor_bytes) && get_score(rows, &out->score_min);
}

bool evict_message_decode(struct bytes body, struct evict_message *out)
{
    struct cursor in = cursor_of(body);
    struct evict_summary summary;
    struct evict_order order;
    uint8_t kind;

    if (!get_u8(&in, &kind) || kind == 0 || kind >= EVICT_MESSAGE_KIND_END ||
        !get_u64(&in, &out->round) || !get_u32(&in, &out->pool))
        return false;
    out->kind = (enum evict_message_kind)kind;
    out->rows = in;
    while (cursor_remaining(&in) > 0)
        if (!(kind == EVICT_SUMMARIES && evict_message_next_summary(&in, &summary)) &&
            !(kind == EVICT_ORDERS && evict_message_next_order(&in, &order)))
            return false;
    return true;
}

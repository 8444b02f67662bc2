/* SPDX-License-Identifier: Apache-2.0 */
/* Encodes and decodes the body of MESSAGE_FEED. See feed_message.h. */
#include "wire/feed_message.h"

void feed_message_encode(struct buf *out, const struct feed_message *m)
{
    buf_put_u8(out, (uint8_t)m->kind);
    buf_put_u64(out, m->query_id);
    if (m->kind == FEED_MESSAGE_QUERY) {
        buf_put_u8(out, m->query.flags);
        buf_put_u32(out, m->query.count);
        buf_put_u32(out, m->query.wait_ms);
        buf_put_blob(out, m->query.id);
        buf_put_blob(out, m->query.caller);
        if (m->query.epoch != 0 || m->query.prefixes.len > 0) buf_put_u32(out, m->query.epoch);
        if (m->query.prefixes.len > 0) buf_put_blob(out, m->query.prefixes);
    } else if (m->kind == FEED_MESSAGE_RESULT) {
        buf_put_u8(out, (uint8_t)m->outcome.status);
        buf_put_u32(out, m->outcome.leader.v);
        buf_put_u32(out, m->outcome.n);
        buf_put(out, m->outcome.bytes.at, m->outcome.bytes.len);
    }
}

static bool decode_query(struct cursor *in, struct feed_query *q)
{
    if (!get_u8(in, &q->flags) || !get_u32(in, &q->count) || q->count == 0 ||
        !get_u32(in, &q->wait_ms) || !get_blob(in, &q->id) || !get_blob(in, &q->caller))
        return false;
    if (cursor_remaining(in) == 0) return true;
    if (!get_u32(in, &q->epoch)) return false;
    if (cursor_remaining(in) == 0) return q->epoch != 0;
    return get_blob(in, &q->prefixes) && q->prefixes.len > 0 && cursor_remaining(in) == 0;
}

static bool decode_outcome(struct cursor *in, struct feed_outcome *o)
{
    uint8_t status;

    if (!get_u8(in, &status) || status == 0 || status >= FEED_STATUS_END ||
        !get_u32(in, &o->leader.v) || !get_u32(in, &o->n))
        return false;
    o->status = (enum feed_status)status;
    o->bytes = (struct bytes){in->at, cursor_remaining(in)};
    return (o->bytes.len > 0) == (status == FEED_ENTRIES || status == FEED_FAILED);
}

bool feed_message_decode(struct bytes body, struct feed_message *out)
{
    struct cursor in = cursor_of(body);
    struct feed_message m = {0};
    uint8_t kind;

    if (!get_u8(&in, &kind) || kind == 0 || kind >= FEED_MESSAGE_END || !get_u64(&in, &m.query_id))
        return false;
    m.kind = (enum feed_message_kind)kind;
    const bool ok = kind == FEED_MESSAGE_QUERY    ? decode_query(&in, &m.query)
                    : kind == FEED_MESSAGE_RESULT ? decode_outcome(&in, &m.outcome)
                                                  : cursor_remaining(&in) == 0;
    if (ok) *out = m;
    return ok;
}

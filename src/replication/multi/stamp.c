/* SPDX-License-Identifier: Apache-2.0 */
/* Encodes and decodes stamps, the headers that carry the id (dot), timestamp and causal
 * dependencies of a MODE multi log entry. causal.h describes the layout. */
#include "replication/multi/causal_state.h"

void stamp_encode(struct buf *out, const struct stamp *s)
{
    buf_put_u16(out, s->changes);
    buf_put_u64(out, s->dot.writer);
    buf_put_varint(out, s->dot.n);
    buf_put_u64(out, (uint64_t)s->time);
    for (uint32_t i = 0; i < s->n_grew; i++) {
        buf_put_u64(out, s->grew[i].writer);
        buf_put_varint(out, s->grew[i].n);
    }
}

void stamp_count(uint8_t *meta, uint16_t changes)
{
    store_u16le(meta, changes);
}

struct dot stamp_last(const struct stamp *s)
{
    return (struct dot){s->dot.writer, s->dot.n + s->changes - 1};
}

static bool get_dot(struct cursor *in, struct dot *out)
{
    return get_u64(in, &out->writer) && get_varint(in, &out->n) && out->n > 0;
}

bool stamp_decode(struct bytes meta, struct version_vector *grew, struct stamp *out)
{
    struct cursor in = cursor_of(meta);
    struct dot dot, d;
    uint16_t changes;
    uint64_t time;

    grew->n = 0;
    if (!get_u16(&in, &changes) || changes == 0) return false;
    if (!get_dot(&in, &dot) || dot.n > UINT64_MAX - changes) return false;
    if (!get_u64(&in, &time)) return false;
    while (cursor_remaining(&in) > 0) {
        if (!get_dot(&in, &d)) return false;
        if (grew->n > 0 && grew->at[grew->n - 1].writer >= d.writer) return false;
        version_vector_advance(grew, d);
    }
    *out = (struct stamp){dot, changes, (int64_t)time, grew->at, grew->n};
    return true;
}

/* Extracts the metadata field from the payload of a log entry (data/effect.h). Returns
 * false if the entry has none. */
static bool get_meta(struct bytes payload, struct bytes *meta)
{
    struct cursor in = cursor_of(payload);
    uint8_t kind;

    return get_u8(&in, &kind) && kind == 0 && get_blob(&in, meta);
}

bool causal_read_stamp(struct bytes payload, struct version_vector *grew, struct stamp *out)
{
    struct bytes meta;

    return get_meta(payload, &meta) && stamp_decode(meta, grew, out);
}

struct dot causal_dot_of(struct bytes payload)
{
    struct bytes meta = {0};
    struct dot dot = {0};

    const bool has_one = get_meta(payload, &meta);
    struct cursor in = cursor_of(meta);
    uint16_t changes;
    check(has_one && get_u16(&in, &changes) && get_dot(&in, &dot));
    return dot;
}

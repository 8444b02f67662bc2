/* SPDX-License-Identifier: Apache-2.0 */
/* Encodes and decodes stamps, the headers that carry the id (dot), timestamp and causal
 * dependencies of a MODE multi log entry. causal.h describes the layout. */
#include "replication/multi/causal_state.h"

void stamp_encode(struct buf *out, const struct stamp *s)
{
    buf_put_u16(out, s->n_changes);
    buf_put_u64(out, s->dot.writer);
    buf_put_varint(out, s->dot.n);
    buf_put_u64(out, (uint64_t)s->time);
    for (uint32_t i = 0; i < s->n_deps; i++) {
        buf_put_u64(out, s->deps[i].writer);
        buf_put_varint(out, s->deps[i].n);
    }
}

void stamp_set_n_changes(uint8_t *meta, uint16_t changes)
{
    store_u16le(meta, changes);
}

struct dot stamp_last_dot(const struct stamp *s)
{
    return (struct dot){s->dot.writer, s->dot.n + s->n_changes - 1};
}

static bool get_dot(struct cursor *in, struct dot *out)
{
    return get_u64(in, &out->writer) && get_varint(in, &out->n) && out->n > 0;
}

bool stamp_decode(struct bytes meta, struct version_vector *deps, struct stamp *out)
{
    struct cursor in = cursor_of(meta);
    struct dot dot, d;
    uint16_t changes;
    uint64_t time;

    deps->n = 0;
    if (!get_u16(&in, &changes) || changes == 0) return false;
    if (!get_dot(&in, &dot) || dot.n > UINT64_MAX - changes) return false;
    if (!get_u64(&in, &time)) return false;
    while (cursor_remaining(&in) > 0) {
        if (!get_dot(&in, &d)) return false;
        if (deps->n > 0 && deps->at[deps->n - 1].writer >= d.writer) return false;
        version_vector_advance(deps, d);
    }
    *out = (struct stamp){dot, changes, (int64_t)time, deps->at, deps->n};
    return true;
}

/* Extracts the metadata field from the payload of a log entry (data/effect.h). Returns
 * false if the entry has none. */
static bool get_entry_metadata(struct bytes payload, struct bytes *meta)
{
    struct cursor in = cursor_of(payload);
    uint8_t kind;

    return get_u8(&in, &kind) && kind == 0 && get_blob(&in, meta);
}

bool causal_decode_entry_stamp(struct bytes payload, struct version_vector *deps, struct stamp *out)
{
    struct bytes meta;

    return get_entry_metadata(payload, &meta) && stamp_decode(meta, deps, out);
}

struct dot causal_entry_dot(struct bytes payload)
{
    struct bytes meta = {0};
    struct dot dot = {0};

    const bool has_meta = get_entry_metadata(payload, &meta);
    struct cursor in = cursor_of(meta);
    uint16_t changes;
    check(has_meta && get_u16(&in, &changes) && get_dot(&in, &dot));
    return dot;
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Converts between cursors and ids of the MODE paxos change feed. See feed_cursor.h. */
#include "shard/paxos/feed_cursor.h"

#include "base/hash.h"

enum { BYTE_DIGITS = 3, ID_BYTES_MAX = 4096 };

static void encode_cursor(struct buf *out, const struct paxos_feed_cursor *c)
{
    buf_put_varint(out, c->epoch);
    buf_put_varint(out, (uint64_t)c->time_ms);
    buf_put_varint(out, c->is_in_snapshot ? c->scan_position.v + 1 : 0);
    buf_put_u8(out, (uint8_t)c->witnesses.n);
    for (uint32_t i = 0; i < c->witnesses.n; i++) {
        buf_put_varint(out, c->witnesses.at[i].id.v);
        buf_put_varint(out, c->witnesses.at[i].log_id);
        buf_put_varint(out, c->witnesses.at[i].index.v);
    }
    buf_put_varint(out, c->offset);
}

void paxos_feed_cursor_format(struct buf *out, const struct paxos_feed_cursor *c,
                              struct group_id group)
{
    struct buf body = buf_new(out->mem);

    encode_cursor(&body, c);
    buf_put_u32(&body, (uint32_t)hash64_seed(buf_bytes(&body), group.v));
    buf_putf(out, "%d-2", !c->is_in_snapshot);
    for (size_t i = 0; i < body.len; i++)
        buf_putf(out, "%03u", body.at[i]);
    buf_free(&body);
}

static bool decode_witness(struct cursor *in, struct paxos_witness *w)
{
    uint64_t id;

    if (!get_varint(in, &id) || !get_varint(in, &w->log_id) || !get_varint(in, &w->index.v))
        return false;
    w->id.v = (uint32_t)id;
    return w->log_id != 0 && w->index.v != 0;
}

static bool decode_cursor(struct cursor in, struct paxos_feed_cursor *c)
{
    uint64_t time_ms, scan;
    uint8_t n;

    if (!get_varint(&in, &c->epoch) || !get_varint(&in, &time_ms) || !get_varint(&in, &scan) ||
        !get_u8(&in, &n) || time_ms > INT64_MAX || n == 0 || n > PAXOS_MEMBERS_MAX)
        return false;
    c->time_ms = (int64_t)time_ms;
    c->is_in_snapshot = scan != 0;
    c->scan_position.v = scan != 0 ? scan - 1 : 0;
    if (c->scan_position.v > system_kind_start(SYSTEM_PAXOS_DEDUP + 1).v) return false;
    for (; c->witnesses.n < n; c->witnesses.n++)
        if (!decode_witness(&in, &c->witnesses.at[c->witnesses.n])) return false;
    return get_varint(&in, &c->offset);
}

/* Formatting the result again checks the digits, the prefix and the checksum. */
bool paxos_feed_cursor_parse(struct mem *mem, struct bytes id, struct group_id group,
                             struct paxos_feed_cursor *out)
{
    const uint8_t *const dash = id.len > 0 ? memchr(id.at, '-', id.len) : NULL;

    *out = (struct paxos_feed_cursor){0};
    if (dash == NULL || id.len > ID_BYTES_MAX) return false;
    struct buf bytes = buf_new(mem);
    for (size_t i = (size_t)(dash - id.at) + 2; i + BYTE_DIGITS <= id.len; i += BYTE_DIGITS)
        buf_put_u8(&bytes, (uint8_t)((id.at[i] - '0') * 100 + (id.at[i + 1] - '0') * 10 +
                                     (id.at[i + 2] - '0')));
    bool ok = bytes.len > 0 && decode_cursor(cursor_of(buf_bytes(&bytes)), out);
    bytes.len = 0;
    if (ok) paxos_feed_cursor_format(&bytes, out, group);
    ok = ok && bytes_equal(buf_bytes(&bytes), id);
    buf_free(&bytes);
    return ok;
}

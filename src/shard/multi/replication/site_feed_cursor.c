/* SPDX-License-Identifier: Apache-2.0 */
/* Converts between cursors and ids of the MODE multi change feed. site_feed_cursor.h
 * describes the format. */
#include "shard/multi/replication/site_feed_cursor.h"

#include <inttypes.h>

enum { HAS_SCAN = 1, HAS_LARGE_KEY = 2, HAS_TIME = 4, HAS_TIMESTAMP = 8, FLAGS_END = 16 };
enum { PAIR_DIGITS = 5, BYTE_DIGITS = 3, CHECKSUM_BYTES = 4, ID_BYTES_MAX = 1 << 20 };

struct site_feed_cursor site_feed_cursor_new(struct mem *mem)
{
    return (struct site_feed_cursor){
        .done = version_vector_new(mem),
        .shown = version_vector_new(mem),
        .partial = version_vector_new(mem),
        .large_key = {.key = buf_new(mem),
                      .position = buf_new(mem),
                      .start_vector = version_vector_new(mem)},
    };
}

void site_feed_cursor_free(struct site_feed_cursor *c)
{
    version_vector_free(&c->done);
    version_vector_free(&c->shown);
    version_vector_free(&c->partial);
    buf_free(&c->large_key.key);
    buf_free(&c->large_key.position);
    version_vector_free(&c->large_key.start_vector);
}

static uint32_t cursor_checksum(struct bytes body, struct group_id group)
{
    return (uint32_t)hash64_seed(body, group.v);
}

/* Appends the part of the id that precedes the encoded bytes. */
static void put_id_prefix(struct buf *out, const struct site_feed_cursor *c)
{
    uint64_t count = 1;

    for (uint32_t i = 0; i < c->done.n; i++)
        count += c->done.at[i].n;
    buf_putf(out, "%" PRIu64 "-1", c->scan.is_active ? 0 : count);
}

/* ---- encoding ---- */

static void encode_vector_deltas(struct buf *out, const struct version_vector *v,
                                 const struct version_vector *shown)
{
    for (uint32_t i = 0; i < shown->n; i++)
        buf_put_varint(out, shown->at[i].n - version_vector_get(v, shown->at[i].writer));
}

static void encode_cursor(struct buf *out, const struct site_feed_cursor *c)
{
    buf_put_u8(
        out,
        (uint8_t)((c->scan.is_active ? HAS_SCAN : 0) | (c->large_key.is_set ? HAS_LARGE_KEY : 0) |
                  (c->time_ms != 0 ? HAS_TIME : 0) | (c->done_timestamp != 0 ? HAS_TIMESTAMP : 0)));
    version_vector_encode(out, &c->shown);
    encode_vector_deltas(out, &c->done, &c->shown);
    version_vector_encode(out, &c->partial);
    buf_put_u8(out, c->n_hints);
    for (uint32_t i = 0; i < c->n_hints; i++) {
        buf_put_u32(out, c->hints[i].log_id);
        buf_put_varint(out, c->hints[i].index.v);
    }
    if (c->scan.is_active) {
        buf_put_varint(out, c->scan.place.v);
        buf_put_varint(out, c->scan.skip);
    }
    if (c->scan.is_active && c->scan.skip > 0) {
        buf_put_u64(out, c->scan.last_key.lo);
        buf_put_u64(out, c->scan.last_key.hi);
    }
    if (c->large_key.is_set) {
        buf_put_blob(out, buf_bytes(&c->large_key.key));
        buf_put_u8(out, (uint8_t)c->large_key.type);
        buf_put_blob(out, buf_bytes(&c->large_key.position));
        encode_vector_deltas(out, &c->large_key.start_vector, &c->shown);
    }
    if (c->time_ms != 0) buf_put_varint(out, (uint64_t)c->time_ms);
    if (c->done_timestamp != 0) buf_put_varint(out, (uint64_t)c->done_timestamp);
}

static void put_digits(struct buf *out, uint32_t number, uint32_t digits)
{
    uint8_t *const at = buf_extend(out, digits);

    for (; digits > 0; number /= 10)
        at[--digits] = (uint8_t)('0' + number % 10);
}

void site_feed_cursor_format(struct buf *out, const struct site_feed_cursor *c,
                             struct group_id group)
{
    struct buf body = buf_new(c->done.mem);
    size_t i = 0;

    encode_cursor(&body, c);
    buf_put_u32(&body, cursor_checksum(buf_bytes(&body), group));
    put_id_prefix(out, c);
    for (; i + 2 <= body.len; i += 2)
        put_digits(out, load_u16le(body.at + i), PAIR_DIGITS);
    if (i < body.len) put_digits(out, body.at[i], BYTE_DIGITS);
    buf_free(&body);
}

/* ---- decoding ---- */

static bool decode_vector_deltas(struct cursor *in, const struct version_vector *shown,
                                 struct version_vector *out)
{
    uint64_t distance;

    for (uint32_t i = 0; i < shown->n; i++) {
        const struct dot last = shown->at[i];

        if (!get_varint(in, &distance) || distance > last.n) return false;
        if (distance < last.n)
            version_vector_advance(out, (struct dot){last.writer, last.n - distance});
    }
    return true;
}

static bool decode_scan(struct cursor *in, struct site_feed_scan *scan)
{
    uint64_t skip;

    if (!get_varint(in, &scan->place.v) || !get_varint(in, &skip) || skip > UINT16_MAX)
        return false;
    scan->is_active = true;
    scan->skip = (uint32_t)skip;
    if (scan->place.v == SITE_FEED_SCAN_END) return skip == 0;
    return (key_position_kind(scan->place) == POSITION_KEY ||
            key_position_kind(scan->place) == POSITION_SYSTEM) &&
           (skip == 0 || (get_u64(in, &scan->last_key.lo) && get_u64(in, &scan->last_key.hi)));
}

static bool decode_large_key(struct cursor *in, const struct version_vector *shown,
                             struct site_feed_large_key *large)
{
    struct bytes key, position;
    uint8_t type;

    if (!get_blob(in, &key) || !get_u8(in, &type) || !get_blob(in, &position)) return false;
    if (key.len > KEY_MAX || position.len > KEY_MAX || (type > ITEM_STREAM && type != ITEM_JSON))
        return false;
    if (type == ITEM_STRING && position.len != sizeof(uint64_t)) return false;
    large->is_set = true;
    large->type = type;
    buf_put(&large->key, key.at, key.len);
    buf_put(&large->position, position.at, position.len);
    return decode_vector_deltas(in, shown, &large->start_vector);
}

static bool decode_cursor(struct cursor in, struct site_feed_cursor *c)
{
    uint64_t time_ms = 0, timestamp = 0;
    uint8_t flags;

    if (!get_u8(&in, &flags) || flags >= FLAGS_END || !version_vector_decode(&in, &c->shown) ||
        !decode_vector_deltas(&in, &c->shown, &c->done) ||
        !version_vector_decode(&in, &c->partial) || !get_u8(&in, &c->n_hints) ||
        c->n_hints > SITE_FEED_HINTS_MAX)
        return false;
    for (uint32_t i = 0; i < c->n_hints; i++)
        if (!get_u32(&in, &c->hints[i].log_id) || !get_varint(&in, &c->hints[i].index.v))
            return false;
    if ((flags & HAS_SCAN) != 0 && !decode_scan(&in, &c->scan)) return false;
    if ((flags & HAS_LARGE_KEY) != 0 && !decode_large_key(&in, &c->shown, &c->large_key))
        return false;
    if ((flags & HAS_TIME) != 0 && (!get_varint(&in, &time_ms) || time_ms == 0)) return false;
    if ((flags & HAS_TIMESTAMP) != 0 && (!get_varint(&in, &timestamp) || timestamp == 0))
        return false;
    c->time_ms = (int64_t)time_ms;
    c->done_timestamp = (int64_t)timestamp;
    return c->time_ms >= 0 && c->done_timestamp >= 0 && cursor_remaining(&in) == 0;
}

/* Converts the remaining digits of an id to bytes. */
static bool digits_to_bytes(struct cursor in, struct buf *out)
{
    struct bytes digits;

    while (cursor_remaining(&in) > 0) {
        const bool is_pair = cursor_remaining(&in) >= PAIR_DIGITS;
        uint32_t number = 0;

        if (!get_bytes(&in, is_pair ? PAIR_DIGITS : BYTE_DIGITS, &digits)) return false;
        for (size_t i = 0; i < digits.len; i++) {
            if (digits.at[i] < '0' || digits.at[i] > '9') return false;
            number = number * 10 + (uint32_t)(digits.at[i] - '0');
        }
        if (number > (is_pair ? UINT16_MAX : UINT8_MAX)) return false;
        buf_put_u8(out, (uint8_t)number);
        if (is_pair) buf_put_u8(out, (uint8_t)(number >> 8));
    }
    return true;
}

bool site_feed_cursor_parse(struct bytes id, struct group_id group, struct site_feed_cursor *out)
{
    const uint8_t *const dash = id.len > 0 ? memchr(id.at, '-', id.len - 1) : NULL;

    if (dash == NULL || id.len > ID_BYTES_MAX) return false;
    const struct bytes prefix = {id.at, (size_t)(dash - id.at) + 2};
    struct buf body = buf_new(out->done.mem);
    bool ok = digits_to_bytes((struct cursor){dash + 2, id.at + id.len}, &body) &&
              body.len > CHECKSUM_BYTES;

    if (ok) {
        const struct bytes fields = {body.at, body.len - CHECKSUM_BYTES};
        ok = load_u32le(fields.at + fields.len) == cursor_checksum(fields, group) &&
             decode_cursor(cursor_of(fields), out);
    }
    body.len = 0;
    put_id_prefix(&body, out);
    ok = ok && bytes_equal(buf_bytes(&body), prefix);
    buf_free(&body);
    return ok;
}

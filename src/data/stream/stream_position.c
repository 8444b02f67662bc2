/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the position of a consumer group in MODE multi. See stream_position.h. */
#include "data/stream/stream_position.h"

enum { CURSOR_BYTES = 32, OTHER_BYTES_MAX = 128 };
static_assert(STREAM_CURSORS_MAX * CURSOR_BYTES + 2 * OTHER_BYTES_MAX < BLOCK_BYTES_MIN,
              "the store loads every position");

/* ---- Encoding ---- */

void stream_position_encode(struct buf *out, const struct stream_position *p)
{
    struct buf group = buf_new(out->mem);

    buf_put_blob(out, stream_group_encode(&group, &p->group));
    buf_free(&group);
    buf_put_varint(out, (uint64_t)p->rank);
    buf_put_varint(out, p->skip_after.ms);
    buf_put_varint(out, p->skip_after.seq);
    buf_put_varint(out, p->skip_until.ms);
    buf_put_varint(out, p->skip_until.seq);
    buf_put_u8(out, p->has_merged);
    buf_put(out, p->cursors.at, p->cursors.len);
}

bool stream_position_decode(struct bytes value, struct stream_position *out)
{
    struct cursor in = cursor_of(value);
    struct bytes group;
    uint64_t rank;
    uint8_t has_merged;

    *out = (struct stream_position){0};
    if (!get_blob(&in, &group) || !get_varint(&in, &rank) ||
        !get_varint(&in, &out->skip_after.ms) || !get_varint(&in, &out->skip_after.seq) ||
        !get_varint(&in, &out->skip_until.ms) || !get_varint(&in, &out->skip_until.seq) ||
        !get_u8(&in, &has_merged))
        return false;
    out->group = stream_group_decode(group);
    out->rank = (int64_t)rank;
    out->has_merged = has_merged != 0;
    out->cursors = (struct bytes){in.at, cursor_remaining(&in)};
    return out->cursors.len % CURSOR_BYTES == 0 &&
           out->cursors.len <= (size_t)STREAM_CURSORS_MAX * CURSOR_BYTES;
}

/* ---- Reading ---- */

uint32_t stream_position_count_cursors(const struct stream_position *p)
{
    return (uint32_t)(p->cursors.len / CURSOR_BYTES);
}

struct stream_cursor stream_position_cursor_at(const struct stream_position *p, uint32_t i)
{
    const uint8_t *at = p->cursors.at + (size_t)i * CURSOR_BYTES;

    return (struct stream_cursor){{load_u64le(at), load_u64le(at + 8)},
                                  {load_u64le(at + 16), load_u64le(at + 24)}};
}

/* Returns the index that the cursor of `writer` has or would have. */
static uint32_t find_cursor_index(const struct stream_position *p, uint64_t writer)
{
    uint32_t low = 0, high = stream_position_count_cursors(p);

    while (low < high) {
        const uint32_t middle = (low + high) / 2;

        if (load_u64le(p->cursors.at + (size_t)middle * CURSOR_BYTES) < writer)
            low = middle + 1;
        else
            high = middle;
    }
    return low;
}

struct stream_cursor stream_position_find_cursor(const struct stream_position *p, uint64_t writer)
{
    const uint32_t i = find_cursor_index(p, writer);
    const struct stream_cursor none = {.upto.writer = writer};

    if (i == stream_position_count_cursors(p)) return none;
    const struct stream_cursor c = stream_position_cursor_at(p, i);
    return c.upto.writer == writer ? c : none;
}

bool stream_position_covers(const struct stream_position *p, struct stream_id id, struct dot dot)
{
    if (stream_id_less(p->skip_after, id) && !stream_id_less(p->skip_until, id)) return true;
    const struct stream_cursor c = stream_position_find_cursor(p, dot.writer);
    return dot.n <= c.upto.n && !stream_id_less(c.id, id);
}

/* ---- Changing ---- */

static void move_cursors_to_storage(struct stream_position *p, struct buf *storage)
{
    if (p->cursors.at != storage->at) buf_put(storage, p->cursors.at, p->cursors.len);
    p->cursors = buf_bytes(storage);
}

void stream_position_drop_cursors(struct stream_position *p, struct buf *storage,
                                  struct stream_id id)
{
    move_cursors_to_storage(p, storage);
    storage->len = 0;
    for (uint32_t i = 0; i < stream_position_count_cursors(p); i++) {
        if (stream_id_less(stream_position_cursor_at(p, i).id, id)) continue;
        memmove(storage->at + storage->len, storage->at + (size_t)i * CURSOR_BYTES, CURSOR_BYTES);
        storage->len += CURSOR_BYTES;
    }
    p->cursors = buf_bytes(storage);
}

/* Makes space for one more cursor. The lowest cursor then applies to all writers, because without
 * it the group would deliver the same entries forever. */
static void replace_lowest_cursor_by_range(struct stream_position *p, struct buf *storage)
{
    struct stream_id lowest = STREAM_ID_MAX;

    for (uint32_t i = 0; i < stream_position_count_cursors(p); i++)
        if (stream_id_less(stream_position_cursor_at(p, i).id, lowest))
            lowest = stream_position_cursor_at(p, i).id;
    if (!stream_id_equal(p->skip_after, STREAM_ID_MIN) || stream_id_less(p->skip_until, lowest))
        p->skip_until = lowest;
    p->skip_after = STREAM_ID_MIN;
    if (stream_id_increment(&lowest))
        stream_position_drop_cursors(p, storage, lowest);
    else
        p->cursors.len = storage->len = 0;
}

void stream_position_raise_cursor(struct stream_position *p, struct buf *storage,
                                  struct stream_cursor c)
{
    const struct stream_cursor old = stream_position_find_cursor(p, c.upto.writer);

    if (c.upto.n == 0 || c.upto.n < old.upto.n) return;
    if (c.upto.n == old.upto.n && !stream_id_less(old.id, c.id)) return;
    move_cursors_to_storage(p, storage);
    if (old.upto.n == 0 && stream_position_count_cursors(p) == STREAM_CURSORS_MAX)
        replace_lowest_cursor_by_range(p, storage);
    const size_t at = (size_t)find_cursor_index(p, c.upto.writer) * CURSOR_BYTES;
    if (old.upto.n == 0) {
        (void)buf_extend(storage, CURSOR_BYTES);
        memmove(storage->at + at + CURSOR_BYTES, storage->at + at, p->cursors.len - at);
    }
    store_u64le(storage->at + at, c.upto.writer);
    store_u64le(storage->at + at + 8, c.upto.n);
    store_u64le(storage->at + at + 16, c.id.ms);
    store_u64le(storage->at + at + 24, c.id.seq);
    p->cursors = buf_bytes(storage);
}

void stream_position_join(struct stream_position *p, struct buf *storage,
                          const struct stream_position *other)
{
    if (stream_id_less(p->group.last_delivered_id, other->group.last_delivered_id))
        p->group = other->group;
    if (stream_id_less(p->skip_until, other->skip_until)) {
        p->skip_after = other->skip_after;
        p->skip_until = other->skip_until;
    }
    for (uint32_t i = 0; i < stream_position_count_cursors(other); i++)
        stream_position_raise_cursor(p, storage, stream_position_cursor_at(other, i));
}

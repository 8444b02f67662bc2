/* SPDX-License-Identifier: Apache-2.0 */
/* Encodes and decodes the values of locks and request ids. See record_codec.h. */
#include "shard/txn/record_codec.h"

enum { LOCK_FORMAT = 1, LOCK_FORMAT_USED = 2, DEDUP_FORMAT = 1, DEDUP_FORMAT_MIRRORED = 2 };
enum { ATTACHMENT_FORMAT = 1 };

void lock_encode(struct buf *out, const struct lock_record *lock)
{
    buf_put_u8(out, lock->used_ms > 0 ? LOCK_FORMAT_USED : LOCK_FORMAT);
    buf_put_u64(out, lock->token);
    buf_put_u32(out, lock->ttl_ms);
    if (lock->used_ms > 0) buf_put_u32(out, lock->used_ms);
    if (lock->owner.len > 0) buf_put(out, lock->owner.at, lock->owner.len);
}

bool lock_decode(struct bytes value, struct lock_record *out)
{
    struct cursor in = cursor_of(value);
    uint8_t format;

    out->used_ms = 0;
    if (!get_u8(&in, &format) || !get_u64(&in, &out->token) || !get_u32(&in, &out->ttl_ms))
        return false;
    if (format != LOCK_FORMAT && (format != LOCK_FORMAT_USED || !get_u32(&in, &out->used_ms)))
        return false;
    out->owner = (struct bytes){in.at, cursor_remaining(&in)};
    return out->used_ms <= out->ttl_ms;
}

void attachment_encode(struct buf *out, uint64_t token, struct bytes lock_name)
{
    buf_put_u8(out, ATTACHMENT_FORMAT);
    buf_put_u64(out, token);
    buf_put(out, lock_name.at, lock_name.len);
}

bool attachment_decode(struct bytes value, uint64_t *token, struct bytes *lock_name)
{
    struct cursor in = cursor_of(value);
    uint8_t format;

    if (!get_u8(&in, &format) || format != ATTACHMENT_FORMAT || !get_u64(&in, token)) return false;
    *lock_name = (struct bytes){in.at, cursor_remaining(&in)};
    return lock_name->len > 0 && lock_name->len <= UINT8_MAX;
}

bool lock_item_is_valid(const struct effect *put)
{
    struct lock_record lock;
    struct bytes name;

    return (put->key.at[0] == SYSTEM_LOCK ? lock_decode(put->value, &lock)
                                          : attachment_decode(put->value, &lock.token, &name)) &&
           lock.token <= LOCK_TOKEN_MAX;
}

void dedup_value_encode(struct buf *out, const struct dedup_value *v)
{
    buf_put_u8(out, v->is_mirrored ? DEDUP_FORMAT_MIRRORED : DEDUP_FORMAT);
    buf_put_u8(out, v->has_reply);
    buf_put_u64(out, v->fingerprint);
    if (v->has_reply) buf_put(out, v->reply.at, v->reply.len);
}

bool dedup_value_decode(struct bytes value, struct dedup_value *out)
{
    struct cursor in = cursor_of(value);
    uint8_t format, has_reply;

    if (!get_u8(&in, &format) || (format != DEDUP_FORMAT && format != DEDUP_FORMAT_MIRRORED) ||
        !get_u8(&in, &has_reply) || !get_u64(&in, &out->fingerprint))
        return false;
    out->is_mirrored = format == DEDUP_FORMAT_MIRRORED;
    out->has_reply = has_reply != 0;
    out->reply = (struct bytes){in.at, out->has_reply ? cursor_remaining(&in) : 0};
    return true;
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Lists the fields of each record of format 1. See record.h. */
#include "backup/archive/format1/record.h"

#include "backup/archive/codec.h"

enum { RECORD_FORMAT = 1 };

static void encode_or_decode_position(struct record_codec *c, struct archive_position *p)
{
    encode_or_decode_number(c, &p->term);
    encode_or_decode_number(c, &p->index);
    encode_or_decode_number(c, &p->flags);
}

static void encode_or_decode_entry(struct record_codec *c, struct archive_record *r)
{
    struct cut_entry *e = &r->entry;

    encode_or_decode_u32(c, &e->shard);
    encode_or_decode_position(c, &r->position);
    e->index = r->position.index;
    encode_or_decode_time(c, &e->time_ms);
    encode_or_decode_number(c, &e->txn);
    encode_or_decode_number(c, &e->prepared_index);
    encode_or_decode_time(c, &e->prepared_ms);
    encode_or_decode_blob(c, &r->effects);
}

static void encode_or_decode_fields(struct record_codec *c, struct archive_record *r)
{
    switch (r->kind) {
    case ARCHIVE_HEAD:
        encode_or_decode_number(c, &r->head.cluster);
        encode_or_decode_number(c, &r->head.segment);
        encode_or_decode_number(c, &r->head.prev_checksum);
        break;
    case ARCHIVE_KEYSPACE:
        encode_or_decode_blob(c, &r->name);
        encode_or_decode_blob(c, &r->policy);
        break;
    case ARCHIVE_DROP: encode_or_decode_blob(c, &r->name); break;
    case ARCHIVE_STREAM:
        encode_or_decode_blob(c, &r->name);
        encode_or_decode_position(c, &r->position);
        encode_or_decode_number(c, &r->slot_first);
        encode_or_decode_number(c, &r->slot_last);
        encode_or_decode_number(c, &r->limit);
        encode_or_decode_blob(c, &r->sources);
        break;
    case ARCHIVE_ENTRY: encode_or_decode_entry(c, r); break;
    case ARCHIVE_HORIZON:
    case ARCHIVE_SPAN:
        encode_or_decode_time(c, &r->span.from_ms);
        encode_or_decode_time(c, &r->span.to_ms);
        encode_or_decode_blob(c, &r->limits);
    }
}

void archive_record_encode(struct buf *out, const struct archive_record *r)
{
    struct archive_record copy = *r;

    buf_put_u8(out, (uint8_t)r->kind);
    if (r->kind == ARCHIVE_HEAD) buf_put_u8(out, RECORD_FORMAT);
    encode_or_decode_fields(&(struct record_codec){.out = out}, &copy);
}

enum archive_decode_result archive_record_decode(struct bytes body, struct archive_record *out)
{
    struct record_codec c = {.in = cursor_of(body)};
    uint8_t kind, format = RECORD_FORMAT;

    if (!get_u8(&c.in, &kind) || kind < ARCHIVE_HEAD || kind > ARCHIVE_SPAN ||
        (kind == ARCHIVE_HEAD && !get_u8(&c.in, &format)))
        return ARCHIVE_MALFORMED;
    if (format != RECORD_FORMAT) return ARCHIVE_NEWER_FORMAT;
    *out = (struct archive_record){.kind = (enum archive_record_kind)kind};
    encode_or_decode_fields(&c, out);
    return c.failed || cursor_remaining(&c.in) > 0 ? ARCHIVE_MALFORMED : ARCHIVE_DECODED;
}

/* SPDX-License-Identifier: Apache-2.0 */
/* One list of fields per record serves for encoding and for decoding. */
#include "cli/archive/record.h"

enum { FORMAT = 1 };

struct codec {
    struct buf *out; /* NULL when decoding. */
    struct cursor in;
    bool failed;
};

static void code_number(struct codec *c, uint64_t *v)
{
    if (c->out != NULL)
        buf_put_varint(c->out, *v);
    else if (!get_varint(&c->in, v))
        c->failed = true;
}

static void code_time(struct codec *c, int64_t *time_ms)
{
    uint64_t v = (uint64_t)*time_ms;

    code_number(c, &v);
    *time_ms = (int64_t)v;
}

static void code_blob(struct codec *c, struct bytes *v)
{
    if (c->out != NULL)
        buf_put_blob(c->out, *v);
    else if (!get_blob(&c->in, v))
        c->failed = true;
}

static void code_position(struct codec *c, struct archive_position *p)
{
    code_number(c, &p->term);
    code_number(c, &p->index);
    code_number(c, &p->flags);
}

static void code_entry(struct codec *c, struct archive_record *r)
{
    struct cut_entry *e = &r->entry;
    uint64_t shard = e->shard;

    code_number(c, &shard);
    c->failed |= shard > UINT32_MAX;
    e->shard = (uint32_t)shard;
    code_position(c, &r->position);
    e->index = r->position.index;
    code_time(c, &e->time_ms);
    code_number(c, &e->txn);
    code_number(c, &e->prepared_index);
    code_time(c, &e->prepared_ms);
    code_blob(c, &r->effects);
}

static void code_fields(struct codec *c, struct archive_record *r)
{
    switch (r->kind) {
    case ARCHIVE_HEAD:
        code_number(c, &r->head.cluster);
        code_number(c, &r->head.segment);
        code_number(c, &r->head.previous);
        break;
    case ARCHIVE_KEYSPACE:
        code_blob(c, &r->name);
        code_blob(c, &r->policy);
        break;
    case ARCHIVE_DROP: code_blob(c, &r->name); break;
    case ARCHIVE_STREAM:
        code_blob(c, &r->name);
        code_position(c, &r->position);
        code_number(c, &r->slot_first);
        code_number(c, &r->slot_last);
        code_number(c, &r->limit);
        code_blob(c, &r->sources);
        break;
    case ARCHIVE_ENTRY: code_entry(c, r); break;
    case ARCHIVE_HORIZON:
    case ARCHIVE_SPAN:
        code_time(c, &r->span.from_ms);
        code_time(c, &r->span.to_ms);
        code_blob(c, &r->limits);
    }
}

void archive_record_encode(struct buf *out, const struct archive_record *r)
{
    struct archive_record copy = *r;

    buf_put_u8(out, (uint8_t)r->kind);
    if (r->kind == ARCHIVE_HEAD) buf_put_u8(out, FORMAT);
    code_fields(&(struct codec){.out = out}, &copy);
}

enum archive_decoding archive_record_decode(struct bytes body, struct archive_record *out)
{
    struct codec c = {.in = cursor_of(body)};
    uint8_t kind, format = FORMAT;

    if (!get_u8(&c.in, &kind) || kind < ARCHIVE_HEAD || kind > ARCHIVE_SPAN ||
        (kind == ARCHIVE_HEAD && !get_u8(&c.in, &format)))
        return ARCHIVE_MALFORMED;
    if (format != FORMAT) return ARCHIVE_NEWER;
    *out = (struct archive_record){.kind = (enum archive_kind)kind};
    code_fields(&c, out);
    return c.failed || cursor_remaining(&c.in) > 0 ? ARCHIVE_MALFORMED : ARCHIVE_DECODED;
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the parser of feed_reply.h. */
#include "sim/workloads/feed/feed_reply.h"

#include "resp/reply.h"

static int64_t read_array_header(struct cursor *in)
{
    int64_t n;

    check(reply_read_header(in, '*', &n));
    return n;
}

struct feed_reply feed_reply_open(struct bytes reply)
{
    struct feed_reply r = {.in = cursor_of(reply)};

    if (bytes_equal(reply, BYTES_OF("*-1\r\n"))) return r;
    check(read_array_header(&r.in) == 1);
    check(read_array_header(&r.in) == 2 && reply_read_bulk(&r.in, &r.stream));
    r.entries_left = read_array_header(&r.in);
    return r;
}

static void set_entry_field(struct feed_reply_entry *e, struct bytes name, struct bytes value)
{
    if (bytes_equal(name, BYTES_OF("changes"))) e->changes = value;
    if (bytes_equal(name, BYTES_OF("effects"))) e->effects = value;
    if (bytes_equal(name, BYTES_OF("time"))) e->time = value;
    if (bytes_equal(name, BYTES_OF("txn"))) e->txn = value;
    if (bytes_equal(name, BYTES_OF("shards"))) e->shards = value;
    if (bytes_equal(name, BYTES_OF("prepared"))) e->prepared = value;
    if (bytes_equal(name, BYTES_OF("prepared-index"))) e->prepared_index = value;
    if (bytes_equal(name, BYTES_OF("snapshot"))) e->snapshot = value;
    if (bytes_equal(name, BYTES_OF("next"))) e->next = value;
    if (bytes_equal(name, BYTES_OF("commit"))) e->commit = value;
    if (bytes_equal(name, BYTES_OF("closed"))) e->closed = value;
    if (bytes_equal(name, BYTES_OF("promised"))) e->promised = value;
    if (bytes_equal(name, BYTES_OF("streams"))) e->streams = value;
    if (bytes_equal(name, BYTES_OF("adopted"))) e->adopted = value;
    if (bytes_equal(name, BYTES_OF("current"))) e->is_current = true;
    if (bytes_equal(name, BYTES_OF("merged"))) e->is_merged = true;
}

bool feed_reply_next_entry(struct feed_reply *r, struct feed_reply_entry *out)
{
    struct bytes name, value;

    if (r->entries_left == 0) return false;
    r->entries_left--;
    *out = (struct feed_reply_entry){0};
    check(read_array_header(&r->in) == 2 && reply_read_bulk(&r->in, &out->id));
    for (int64_t n = read_array_header(&r->in); n > 0; n -= 2) {
        check(reply_read_bulk(&r->in, &name) && reply_read_bulk(&r->in, &value));
        set_entry_field(out, name, value);
    }
    return true;
}

static uint64_t read_number(struct cursor *in)
{
    const uint8_t *begin = in->at;
    uint64_t n = 0;

    for (; in->at < in->end && *in->at >= '0' && *in->at <= '9'; in->at++)
        n = n * 10 + (uint64_t)(*in->at - '0');
    check(in->at > begin);
    return n;
}

void feed_reply_split_id(struct bytes id, uint64_t *term, uint64_t *index)
{
    struct cursor in = cursor_of(id);
    uint8_t dash;

    *term = read_number(&in);
    check(get_u8(&in, &dash) && dash == '-');
    *index = read_number(&in);
    check(cursor_remaining(&in) == 0);
}

uint32_t feed_stream_group_id(struct bytes stream)
{
    struct cursor in = cursor_of(stream);
    const uint8_t *brace = memchr(stream.at, '}', stream.len);

    check(brace != NULL && in.end - brace > 2);
    in.at = brace + 2;
    return (uint32_t)read_number(&in);
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Splits a large stream of an RDB file into RESTORE payloads (rdb/key.h). The parts have the same
 * form as those in a backup (rdb/stream_dump.h). */
#include "data/rdb/decoder.h"
#include "data/rdb/key.h"
#include "data/rdb/stream_dump.h"
#include "data/stream/stream.h"

struct stream_splitter {
    struct rdb_splitter base; /* Must be the first field. `items` holds the stream's nodes. */
    uint64_t entries;         /* The number of stream entries in the current part. */
    uint64_t entries_in_node;
    /* The encoded start of the current group and consumer, or empty if there is none. A
     * part repeats them if they began in the previous part. */
    struct buf group, consumer;
    struct dump_list groups, pending, consumers, owned;
};

/* Appends the current stream consumer to its group, with those of its pending entries that belong
 * to the RESTORE payload being built. */
static void flush_consumer(struct stream_splitter *s)
{
    if (s->consumer.len == 0) return;
    buf_put(&s->consumers.encoded, s->consumer.at, s->consumer.len);
    dump_put_list(&s->consumers.encoded, &s->owned);
    s->consumers.n++;
}

/* Appends the current consumer group to the stream, with those of its consumers and pending entries
 * that belong to the RESTORE payload being built. */
static void flush_group(struct stream_splitter *s)
{
    if (s->group.len == 0) return;
    flush_consumer(s);
    buf_put(&s->groups.encoded, s->group.at, s->group.len);
    dump_put_list(&s->groups.encoded, &s->pending);
    dump_put_list(&s->groups.encoded, &s->consumers);
    s->groups.n++;
}

static void write_stream_part(struct rdb_splitter *base, struct buf *out)
{
    struct stream_splitter *s = (struct stream_splitter *)base;
    const struct stream_head *head = &s->base.key->head;

    buf_put_u8(out, KIND_STREAM_ACTIVE_TIME);
    dump_put_list(out, &s->base.items);
    dump_put_length(out, s->entries);
    s->entries = 0;
    stream_dump_id(out, head->last_id);
    stream_dump_id(out, STREAM_ID_MIN); /* RESTORE ignores the first ID. */
    stream_dump_id(out, head->max_deleted_id);
    dump_put_length(out, head->entries_added);
    flush_group(s);
    dump_put_list(out, &s->groups);
}

/* Copies a stream node into the current part, unless all of the node's entries are deleted.
 * add_stream_element_to_part() has already counted the entries. */
static bool add_node_to_part(struct rdb_decoder *r, struct bytes node)
{
    struct stream_splitter *s = r->ctx;

    if (s->entries_in_node == 0) return true;
    buf_put(&s->base.items.encoded, node.at, node.len);
    s->base.items.n++;
    s->base.elements += s->entries_in_node;
    s->entries += s->entries_in_node;
    s->base.bytes += node.len;
    s->entries_in_node = 0;
    return true;
}

static void begin_group(struct stream_splitter *s, struct bytes name, struct stream_group g)
{
    dump_put_string(&s->group, name);
    stream_dump_id(&s->group, g.last_delivered_id);
    dump_put_length(&s->group, (uint64_t)g.entries_read);
}

static void begin_consumer(struct stream_splitter *s, struct bytes name, struct stream_consumer c)
{
    dump_put_string(&s->consumer, name);
    buf_put_u64(&s->consumer, (uint64_t)c.seen_ms);
    buf_put_u64(&s->consumer, (uint64_t)c.active_ms);
}

static void add_pending_to_part(struct stream_splitter *s, struct stream_id id,
                                struct stream_pending p)
{
    stream_dump_raw_id(&s->pending.encoded, id);
    buf_put_u64(&s->pending.encoded, (uint64_t)p.delivered_ms);
    dump_put_length(&s->pending.encoded, p.delivery_count);
    s->pending.n++;
    stream_dump_raw_id(&s->owned.encoded, id);
    s->owned.n++;
}

static bool add_stream_element_to_part(struct rdb_decoder *r, const struct stream_key *key,
                                       struct bytes value)
{
    struct stream_splitter *s = r->ctx;

    if (key->part == PART_HEAD) return true;
    if (key->part == PART_GROUPS) {
        flush_group(s);
        s->group.len = s->consumer.len = 0;
    } else if (key->part == PART_CONSUMERS) {
        flush_consumer(s);
        s->consumer.len = 0;
    }
    if (s->entries_in_node == 0 && !rdb_splitter_emit_if_full(r)) return false;
    s->base.bytes += key->group.len + key->consumer.len + value.len;
    if (key->part == PART_ENTRIES) {
        s->entries_in_node++;
        return true;
    }
    if (key->part == PART_GROUPS)
        begin_group(s, key->group, stream_group_decode(value));
    else if (key->part == PART_CONSUMERS)
        begin_consumer(s, key->consumer, stream_consumer_decode(value));
    else
        add_pending_to_part(s, key->id, stream_pending_decode(value));
    s->base.elements += key->part == PART_PENDING ? 2 : 1;
    return true;
}

bool stream_split(const struct rdb_splitter *base)
{
    static const struct rdb_sink sink = {.on_stream_element = add_stream_element_to_part,
                                         .on_stream_node = add_node_to_part};
    struct stream_splitter s = {.base = *base};
    struct buf *const buffers[] = {&s.group,           &s.consumer,          &s.groups.encoded,
                                   &s.pending.encoded, &s.consumers.encoded, &s.owned.encoded};
    const size_t n_buffers = sizeof buffers / sizeof buffers[0];

    for (size_t i = 0; i < n_buffers; i++)
        *buffers[i] = buf_new(base->f->mem);
    const bool ok = rdb_splitter_run(&s.base, &sink, write_stream_part);
    for (size_t i = 0; i < n_buffers; i++)
        buf_free(buffers[i]);
    return ok;
}

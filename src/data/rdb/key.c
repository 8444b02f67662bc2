/* SPDX-License-Identifier: Apache-2.0 */
/* Converts a key of an RDB file into the arguments of SET or RESTORE (key.h). The parts
 * of a large collection have the same form as those in a backup (stream_dump.h). */
#include "data/rdb/key.h"

#include "data/rdb/stream_dump.h"
#include "data/rdb/undump.h"

/* ---- Whole values ---- */

struct pieces {
    struct rdb_file *f;
    rdb_take_piece *take;
    void *ctx;
};

static bool pass_piece(void *ctx, struct bytes piece, const uint8_t *read)
{
    const struct pieces *p = ctx;

    if (!p->take(p->ctx, piece)) return false;
    rdb_file_advance(p->f, read);
    return true;
}

bool rdb_key_string(struct rdb_file *f, const struct rdb_record *key, rdb_take_piece *take,
                    void *ctx)
{
    struct reading r = {.in = cursor_of(key->value), .mem = f->mem};
    struct pieces p = {f, take, ctx};
    struct undump_text text;

    rdb_file_advance(f, key->value.at);
    return undump_locate(&r, &text) &&
           undump_pieces(&r, &text, RDB_PART_BYTES, &f->text, pass_piece, &p);
}

bool rdb_key_is_small(const struct rdb_record *key)
{
    return key->elements <= RDB_PART_ELEMENTS && key->length <= RDB_PART_BYTES &&
           key->value.len <= 2 * RDB_PART_BYTES;
}

void rdb_key_payload(const struct rdb_record *key, struct buf *out)
{
    const size_t start = out->len;

    buf_put_u8(out, (uint8_t)key->encoding);
    buf_put(out, key->value.at, key->value.len);
    dump_put_tail(out, key->encoding, crc64(0, (struct bytes){out->at + start, out->len - start}));
}

/* ---- Parts ---- */

struct splitter {
    struct rdb_file *f;
    const struct rdb_record *key;
    rdb_take_part *take;
    void *ctx;
    uint64_t before; /* Number of elements in the earlier parts. */
    /* The size of the current part. `entries` is the number of its stream entries. */
    uint64_t elements, bytes, entries;
    struct dump_counted items; /* The elements, or the nodes of a stream. */
    uint64_t in_node;          /* Number of entries in the current stream node. */
    /* The encoded start of the current group and consumer, or empty if there is none. A
     * part repeats them if they began in the previous part. */
    struct buf group, consumer;
    struct dump_counted groups, pending, consumers, owned;
    struct buf payload;
};

/* Adds the current consumer to its group, as far as the consumer is in this part. */
static void write_consumer(struct splitter *s)
{
    if (s->consumer.len == 0) return;
    buf_put(&s->consumers.all, s->consumer.at, s->consumer.len);
    dump_put_counted(&s->consumers.all, &s->owned);
    s->consumers.n++;
}

/* Adds the current group to the stream, as far as the group is in this part. */
static void write_group(struct splitter *s)
{
    if (s->group.len == 0) return;
    write_consumer(s);
    buf_put(&s->groups.all, s->group.at, s->group.len);
    dump_put_counted(&s->groups.all, &s->pending);
    dump_put_counted(&s->groups.all, &s->consumers);
    s->groups.n++;
}

static void write_stream(struct splitter *s, struct buf *out)
{
    const struct stream_head *head = &s->key->head;

    buf_put_u8(out, KIND_STREAM_ACTIVE);
    dump_put_counted(out, &s->items);
    dump_put_length(out, s->entries);
    stream_dump_id(out, head->last);
    stream_dump_id(out, STREAM_ID_MIN); /* RESTORE ignores the first ID. */
    stream_dump_id(out, head->deleted);
    dump_put_length(out, head->added);
    write_group(s);
    dump_put_counted(out, &s->groups);
}

static void write_elements(struct splitter *s, struct buf *out)
{
    if (s->key->has_field_ttls) {
        /* With 1 as the earliest expiry time, each field stores its absolute time. */
        buf_put_u8(out, KIND_HASH_TIMED);
        buf_put_u64(out, 1);
    } else {
        dump_put_type(out, s->key->type);
    }
    dump_put_counted(out, &s->items);
}

static bool pass_part(struct splitter *s)
{
    struct buf *out = &s->payload;
    const uint64_t before = s->before;

    out->len = 0;
    if (s->key->type == ITEM_STREAM)
        write_stream(s, out);
    else
        write_elements(s, out);
    dump_put_tail(out, out->at[0], crc64(0, buf_bytes(out)));
    s->before += s->elements;
    s->elements = s->bytes = s->entries = 0;
    return s->take(s->ctx, buf_bytes(out), before);
}

/* Passes on the current part if it is full. A part is passed on only when another element
 * is about to be added, so no part is empty. */
static bool make_space(struct reading *r)
{
    struct splitter *s = r->ctx;

    rdb_file_advance(s->f, r->item);
    return (s->elements < RDB_PART_ELEMENTS && s->bytes < RDB_PART_BYTES) || pass_part(s);
}

static bool add_element(struct reading *r, const struct undump_element *e)
{
    struct splitter *s = r->ctx;
    struct buf *out = &s->items.all;

    if (!make_space(r)) return false;
    if (s->key->has_field_ttls) dump_put_length(out, (uint64_t)e->expiry_ms);
    if (r->type != ITEM_LIST) dump_put_string(out, e->name);
    if (r->type == ITEM_ZSET) dump_put_score(out, e->score);
    if (r->type == ITEM_HASH || r->type == ITEM_LIST) dump_put_string(out, e->value);
    s->items.n++;
    s->elements++;
    s->bytes = out->len;
    return true;
}

/* Copies a node, whose entries add_stream() has counted, unless they are all deleted. */
static bool add_node(struct reading *r, struct bytes node)
{
    struct splitter *s = r->ctx;

    if (s->in_node == 0) return true;
    buf_put(&s->items.all, node.at, node.len);
    s->items.n++;
    s->elements += s->in_node;
    s->entries += s->in_node;
    s->bytes += node.len;
    s->in_node = 0;
    return true;
}

static void begin_group(struct splitter *s, struct bytes name, struct stream_group g)
{
    dump_put_string(&s->group, name);
    stream_dump_id(&s->group, g.last);
    dump_put_length(&s->group, (uint64_t)g.read);
}

static void begin_consumer(struct splitter *s, struct bytes name, struct stream_consumer c)
{
    dump_put_string(&s->consumer, name);
    buf_put_u64(&s->consumer, (uint64_t)c.seen_ms);
    buf_put_u64(&s->consumer, (uint64_t)c.active_ms);
}

static void add_pending(struct splitter *s, struct stream_id id, struct stream_pending p)
{
    stream_dump_raw_id(&s->pending.all, id);
    buf_put_u64(&s->pending.all, (uint64_t)p.delivered_ms);
    dump_put_length(&s->pending.all, p.deliveries);
    s->pending.n++;
    stream_dump_raw_id(&s->owned.all, id);
    s->owned.n++;
}

static bool add_stream(struct reading *r, const struct stream_key *key, struct bytes value)
{
    struct splitter *s = r->ctx;

    if (key->part == PART_HEAD) return true;
    if (key->part == PART_GROUPS) {
        write_group(s);
        s->group.len = s->consumer.len = 0;
    } else if (key->part == PART_CONSUMERS) {
        write_consumer(s);
        s->consumer.len = 0;
    }
    if (s->in_node == 0 && !make_space(r)) return false;
    s->bytes += key->group.len + key->consumer.len + value.len;
    if (key->part == PART_ENTRIES) {
        s->in_node++;
        return true;
    }
    if (key->part == PART_GROUPS)
        begin_group(s, key->group, stream_group_decode(value));
    else if (key->part == PART_CONSUMERS)
        begin_consumer(s, key->consumer, stream_consumer_decode(value));
    else
        add_pending(s, key->id, stream_pending_decode(value));
    s->elements += key->part == PART_PENDING ? 2 : 1;
    return true;
}

bool rdb_key_parts(struct rdb_file *f, const struct rdb_record *key, rdb_take_part *take, void *ctx)
{
    static const struct undump_sink sink = {
        .element = add_element, .stream = add_stream, .node = add_node};
    struct splitter s = {.f = f, .key = key, .take = take, .ctx = ctx};
    struct buf *const buffers[] = {&s.items.all,   &s.group,         &s.consumer,  &s.groups.all,
                                   &s.pending.all, &s.consumers.all, &s.owned.all, &s.payload};
    const size_t n_buffers = sizeof buffers / sizeof buffers[0];
    struct reading r = {.in = cursor_of(key->value), .mem = f->mem, .sink = &sink, .ctx = &s};

    for (size_t i = 0; i < n_buffers; i++)
        *buffers[i] = buf_new(f->mem);
    const bool good = undump_collection(&r, key->encoding) && pass_part(&s);
    for (size_t i = 0; i < n_buffers; i++)
        buf_free(buffers[i]);
    return good;
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Converts a key of an RDB file into the arguments of SET or RESTORE (key.h). The parts
 * of a large collection have the same form as those in a backup (stream_dump.h). */
#include "data/rdb/key.h"

#include "data/rdb/decoder.h"
#include "data/rdb/stream_dump.h"
#include "data/type.h"

/* ---- Whole values ---- */

struct piece_forwarder {
    struct rdb_file *f;
    rdb_piece_fn *on_piece;
    void *ctx;
};

static bool forward_piece(void *ctx, struct bytes piece, const uint8_t *read)
{
    const struct piece_forwarder *p = ctx;

    if (!p->on_piece(p->ctx, piece)) return false;
    rdb_file_report_progress(p->f, read);
    return true;
}

bool rdb_key_read_string(struct rdb_file *f, const struct rdb_record *key, rdb_piece_fn *on_piece,
                         void *ctx)
{
    struct rdb_decoder r = {.in = cursor_of(key->value), .mem = f->mem};
    struct piece_forwarder p = {f, on_piece, ctx};
    struct rdb_raw_string text;

    rdb_file_report_progress(f, key->value.at);
    return rdb_read_raw_string(&r, &text) &&
           rdb_decode_string_in_pieces(&r, &text, RDB_PART_BYTES, &f->text, forward_piece, &p);
}

bool rdb_key_is_small(const struct rdb_record *key)
{
    return key->n_elements <= RDB_PART_ELEMENTS && key->decoded_bytes <= RDB_PART_BYTES &&
           key->value.len <= 2 * RDB_PART_BYTES;
}

void rdb_key_append_payload(const struct rdb_record *key, struct buf *out)
{
    const size_t start = out->len;

    buf_put_u8(out, (uint8_t)key->encoding);
    buf_put(out, key->value.at, key->value.len);
    dump_put_footer(out, key->encoding,
                    crc64(0, (struct bytes){out->at + start, out->len - start}));
}

/* ---- Parts ---- */

struct key_splitter {
    struct rdb_file *f;
    const struct rdb_record *key;
    rdb_part_fn *on_part;
    void *ctx;
    uint64_t elements_before; /* Number of elements in the earlier parts. */
    /* The size of the current part. `entries` is the number of its stream entries. */
    uint64_t elements, bytes, entries;
    struct dump_list items; /* The elements, or the nodes of a stream. */
    uint64_t entries_in_node;
    /* The encoded start of the current group and consumer, or empty if there is none. A
     * part repeats them if they began in the previous part. */
    struct buf group, consumer;
    struct dump_list groups, pending, consumers, owned;
    struct buf payload;
};

/* Appends the current stream consumer to its group, with those of its pending entries that belong
 * to the RESTORE payload being built. */
static void flush_consumer(struct key_splitter *s)
{
    if (s->consumer.len == 0) return;
    buf_put(&s->consumers.encoded, s->consumer.at, s->consumer.len);
    dump_put_list(&s->consumers.encoded, &s->owned);
    s->consumers.n++;
}

/* Appends the current consumer group to the stream, with those of its consumers and pending entries
 * that belong to the RESTORE payload being built. */
static void flush_group(struct key_splitter *s)
{
    if (s->group.len == 0) return;
    flush_consumer(s);
    buf_put(&s->groups.encoded, s->group.at, s->group.len);
    dump_put_list(&s->groups.encoded, &s->pending);
    dump_put_list(&s->groups.encoded, &s->consumers);
    s->groups.n++;
}

static void write_stream_part(struct key_splitter *s, struct buf *out)
{
    const struct stream_head *head = &s->key->head;

    buf_put_u8(out, KIND_STREAM_ACTIVE_TIME);
    dump_put_list(out, &s->items);
    dump_put_length(out, s->entries);
    stream_dump_id(out, head->last_id);
    stream_dump_id(out, STREAM_ID_MIN); /* RESTORE ignores the first ID. */
    stream_dump_id(out, head->max_deleted_id);
    dump_put_length(out, head->entries_added);
    flush_group(s);
    dump_put_list(out, &s->groups);
}

static void write_collection_part(struct key_splitter *s, struct buf *out)
{
    if (s->key->has_field_ttls) {
        /* Field expiry times are stored relative to an earliest time (dump.h). Writing 1 as that
         * time makes them absolute. */
        buf_put_u8(out, KIND_HASH_TTL);
        buf_put_u64(out, 1);
    } else {
        dump_put_type(out, s->key->type);
    }
    dump_put_list(out, &s->items);
}

static bool emit_part(struct key_splitter *s)
{
    struct buf *out = &s->payload;
    const uint64_t before = s->elements_before;

    out->len = 0;
    if (s->key->type == ITEM_STREAM)
        write_stream_part(s, out);
    else
        write_collection_part(s, out);
    dump_put_footer(out, out->at[0], crc64(0, buf_bytes(out)));
    s->elements_before += s->elements;
    s->elements = s->bytes = s->entries = 0;
    return s->on_part(s->ctx, buf_bytes(out), before);
}

/* Emits the current part if it is full. A part is emitted only when another element is about to be
 * added, so no part is empty. */
static bool emit_part_if_full(struct rdb_decoder *r)
{
    struct key_splitter *s = r->ctx;

    rdb_file_report_progress(s->f, r->item_start);
    return (s->elements < RDB_PART_ELEMENTS && s->bytes < RDB_PART_BYTES) || emit_part(s);
}

static bool add_element_to_part(struct rdb_decoder *r, const struct rdb_element *e)
{
    struct key_splitter *s = r->ctx;
    struct buf *out = &s->items.encoded;

    if (!emit_part_if_full(r)) return false;
    if (s->key->has_field_ttls) dump_put_length(out, (uint64_t)e->expiry_ms);
    if (type_has_flag(r->type, TYPE_HAS_NAMES)) dump_put_string(out, e->name);
    if (type_has_flag(r->type, TYPE_HAS_SCORES)) dump_put_score(out, e->score);
    if (type_has_flag(r->type, TYPE_HAS_VALUES)) dump_put_string(out, e->value);
    s->items.n++;
    s->elements++;
    s->bytes = out->len;
    return true;
}

/* Copies a stream node into the current part, unless all of the node's entries are deleted.
 * add_stream_element_to_part() has already counted the entries. */
static bool add_node_to_part(struct rdb_decoder *r, struct bytes node)
{
    struct key_splitter *s = r->ctx;

    if (s->entries_in_node == 0) return true;
    buf_put(&s->items.encoded, node.at, node.len);
    s->items.n++;
    s->elements += s->entries_in_node;
    s->entries += s->entries_in_node;
    s->bytes += node.len;
    s->entries_in_node = 0;
    return true;
}

static void begin_group(struct key_splitter *s, struct bytes name, struct stream_group g)
{
    dump_put_string(&s->group, name);
    stream_dump_id(&s->group, g.last_delivered_id);
    dump_put_length(&s->group, (uint64_t)g.entries_read);
}

static void begin_consumer(struct key_splitter *s, struct bytes name, struct stream_consumer c)
{
    dump_put_string(&s->consumer, name);
    buf_put_u64(&s->consumer, (uint64_t)c.seen_ms);
    buf_put_u64(&s->consumer, (uint64_t)c.active_ms);
}

static void add_pending_to_part(struct key_splitter *s, struct stream_id id,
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
    struct key_splitter *s = r->ctx;

    if (key->part == PART_HEAD) return true;
    if (key->part == PART_GROUPS) {
        flush_group(s);
        s->group.len = s->consumer.len = 0;
    } else if (key->part == PART_CONSUMERS) {
        flush_consumer(s);
        s->consumer.len = 0;
    }
    if (s->entries_in_node == 0 && !emit_part_if_full(r)) return false;
    s->bytes += key->group.len + key->consumer.len + value.len;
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
    s->elements += key->part == PART_PENDING ? 2 : 1;
    return true;
}

bool rdb_key_split_into_parts(struct rdb_file *f, const struct rdb_record *key,
                              rdb_part_fn *on_part, void *ctx)
{
    static const struct rdb_sink sink = {.on_element = add_element_to_part,
                                         .on_stream_element = add_stream_element_to_part,
                                         .on_stream_node = add_node_to_part};
    struct key_splitter s = {.f = f, .key = key, .on_part = on_part, .ctx = ctx};
    struct buf *const buffers[] = {&s.items.encoded,  &s.group,           &s.consumer,
                                   &s.groups.encoded, &s.pending.encoded, &s.consumers.encoded,
                                   &s.owned.encoded,  &s.payload};
    const size_t n_buffers = sizeof buffers / sizeof buffers[0];
    struct rdb_decoder r = {.in = cursor_of(key->value), .mem = f->mem, .sink = &sink, .ctx = &s};

    for (size_t i = 0; i < n_buffers; i++)
        *buffers[i] = buf_new(f->mem);
    const bool ok = rdb_decode_collection(&r, key->encoding) && emit_part(&s);
    for (size_t i = 0; i < n_buffers; i++)
        buf_free(buffers[i]);
    return ok;
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Writes a stream with its consumer groups in Redis' RDB format. stream_dump.h describes
 * the layout. */
#include "data/rdb/stream_dump.h"

#include "data/rdb/listpack.h"

static struct dump_list new_dump_list(const struct stream_dump *d)
{
    return (struct dump_list){.encoded = buf_new(d->c->tree.root_copy.mem)};
}

static void dump_counted_string(struct stream_dump *d, struct buf *out, struct bytes s)
{
    dump_put_string(out, s);
    d->bytes += s.len;
}

void stream_dump_id(struct buf *out, struct stream_id id)
{
    dump_put_length(out, id.ms);
    dump_put_length(out, id.seq);
}

void stream_dump_raw_id(struct buf *out, struct stream_id id)
{
    store_u64be(buf_extend(out, sizeof id.ms), id.ms);
    store_u64be(buf_extend(out, sizeof id.seq), id.seq);
}

static void dump_counted_raw_id(struct stream_dump *d, struct buf *out, struct stream_id id)
{
    stream_dump_raw_id(out, id);
    d->bytes += STREAM_RAW_ID_BYTES;
}

static bool part_has_space(const struct stream_dump *d)
{
    return d->bytes <= d->bytes_max && d->n_dumped < d->dumped_max;
}

/* ---- Entries ---- */

struct node_writer {
    struct listpack pack;
    struct stream_id id;
    struct buf shape;
    uint8_t n_entries;
};

static void begin_node(struct node_writer *n, struct stream_id id, const struct stream_fields *f)
{
    struct bytes name;

    n->id = id;
    buf_put(&n->shape, f->shape.at, f->shape.len);
    /* Placeholder for the number of undeleted entries in this listpack. dump_next_node() fills
     * in the number. */
    listpack_put_number(&n->pack, 0);
    listpack_put_number(&n->pack, 0);
    listpack_put_number(&n->pack, (int64_t)f->n);
    for (struct cursor names = f->names; get_blob(&names, &name);)
        listpack_put_string(&n->pack, name);
    listpack_put_number(&n->pack, 0);
}

static void append_entry_to_node(struct node_writer *n, struct stream_id id,
                                 struct stream_fields *f)
{
    struct bytes name, value;

    if (n->n_entries++ == 0) begin_node(n, id, f);
    const bool same = bytes_equal(f->shape, buf_bytes(&n->shape));
    const uint64_t before = n->pack.n_items;
    listpack_put_number(&n->pack, same ? STREAM_ENTRY_SAME_NAMES : 0);
    listpack_put_number(&n->pack, (int64_t)(id.ms - n->id.ms));
    listpack_put_number(&n->pack, (int64_t)(id.seq - n->id.seq));
    if (!same) listpack_put_number(&n->pack, (int64_t)f->n);
    while (stream_fields_next(f, &name, &value)) {
        if (!same) listpack_put_string(&n->pack, name);
        listpack_put_string(&n->pack, value);
    }
    listpack_put_number(&n->pack, (int64_t)(n->pack.n_items - before));
}

static void dump_current_entry(struct stream_dump *d, struct node_writer *n, struct bytes shapes)
{
    const struct tree_element *e = &d->entries.element;
    struct buf large = buf_new(n->shape.mem);
    struct stream_fields f;

    if (e->value.at == NULL) d->load_value(d->ctx, e, &large);
    stream_fields_open(&f, shapes, e->value.at == NULL ? buf_bytes(&large) : e->value);
    append_entry_to_node(n, d->entries.key.id, &f);
    buf_free(&large);
    d->n_dumped++;
}

/* Replaces the first item of a node, which is the number of its entries, with the same
 * number as a string. stream_dump.h explains why. */
static void encode_count_as_string(struct node_writer *n)
{
    enum { OLD_END = LISTPACK_HEADER_BYTES + 2 };
    struct listpack pack = listpack_new(n->pack.bytes.mem);
    char text[I64_TEXT_MAX];

    listpack_put_string(&pack, format_i64_as_bytes(text, n->n_entries));
    buf_put(&pack.bytes, n->pack.bytes.at + OLD_END, n->pack.bytes.len - OLD_END);
    buf_free(&n->pack.bytes);
    n->pack.bytes = pack.bytes;
}

/* Appends the next batch of stream entries as one listpack, which Redis calls a node.
 * Returns false if no entry is left. */
static bool dump_next_node(struct stream_dump *d, struct bytes shapes, struct buf *out)
{
    static_assert(STREAM_NODE_ENTRIES <= INT8_MAX,
                  "a listpack must encode this number in one byte");
    struct node_writer n = {.pack = listpack_new(out->mem), .shape = buf_new(out->mem)};

    while (n.n_entries < STREAM_NODE_ENTRIES && n.pack.bytes.len < STREAM_NODE_BYTES &&
           stream_walk_next(&d->entries))
        dump_current_entry(d, &n, shapes);
    if (n.n_entries > 0) {
        n.pack.bytes.at[LISTPACK_HEADER_BYTES] = n.n_entries;
        if (n.pack.has_ambiguous_item) {
            encode_count_as_string(&n);
            d->footer_kind = KIND_STREAM_AMBIGUOUS;
        }
        dump_put_length(out, STREAM_RAW_ID_BYTES);
        dump_counted_raw_id(d, out, n.id);
        dump_counted_string(d, out, listpack_finish(&n.pack));
    }
    buf_free(&n.pack.bytes);
    buf_free(&n.shape);
    return n.n_entries > 0;
}

static void dump_entries(struct stream_dump *d, struct buf *out)
{
    const struct stream_head head = stream_head_decode(d->c->head);
    const uint64_t before = d->n_dumped;
    struct dump_list nodes = new_dump_list(d);

    while (part_has_space(d) && d->n_dumped < head.length &&
           dump_next_node(d, head.shapes, &nodes.encoded))
        nodes.n++;
    dump_put_list(out, &nodes);
    dump_put_length(out, d->n_dumped - before);
    stream_dump_id(out, head.last_id);
    stream_dump_id(out, stream_first_id(&d->c->tree, (struct stream_key){.part = PART_ENTRIES}));
    stream_dump_id(out, head.max_deleted_id);
    dump_put_length(out, head.entries_added);
}

/* ---- Consumer groups ---- */

/* Advances the iterator `outer` to the next consumer group or consumer, and opens `inner`
 * over that group's consumers or that consumer's pending entries. Does nothing if *inside
 * is set, which means that `inner` is still open from the previous part of the dump.
 * Returns false when `outer` is at its end. */
static bool open_inner_walk(struct stream_dump *d, struct stream_walk *outer,
                            struct stream_walk *inner, bool *inside)
{
    if (*inside) return true;
    if (!stream_walk_next(outer)) return false;
    struct stream_key first = outer->key;
    first.part = first.part == PART_GROUPS ? PART_CONSUMERS : PART_OWNED;
    stream_seek(inner, &d->c->tree, &first);
    *inside = true;
    d->n_dumped++;
    return true;
}

static void close_inner_walk(struct stream_walk *inner, bool *inside)
{
    if (*inside) stream_walk_end(inner);
    *inside = false;
}

static void dump_pending_entry(struct stream_dump *d, struct stream_key key, struct buf *out)
{
    struct tree_element element = {0};

    key.part = PART_PENDING;
    stream_find_element(&d->c->tree, &key, &element);
    const struct stream_pending p = stream_pending_decode(element.value);
    dump_counted_raw_id(d, out, key.id);
    buf_put_u64(out, (uint64_t)p.delivered_ms);
    dump_put_length(out, p.delivery_count);
}

static void dump_consumer(struct stream_dump *d, struct dump_list *pending, struct buf *out)
{
    const struct stream_consumer c = stream_consumer_decode(d->consumers.element.value);
    struct dump_list ids = new_dump_list(d);

    dump_counted_string(d, out, d->consumers.key.consumer);
    buf_put_u64(out, (uint64_t)c.seen_ms);
    if (d->kind == KIND_STREAM_ACTIVE_TIME) buf_put_u64(out, (uint64_t)c.active_ms);
    for (; part_has_space(d) && stream_walk_next(&d->owned); ids.n++) {
        dump_counted_raw_id(d, &ids.encoded, d->owned.key.id);
        dump_pending_entry(d, d->owned.key, &pending->encoded);
        /* `n_dumped` counts the elements of the stream's tree, and the tree stores a pending
         * entry twice: by ID (PENDING) and by consumer (OWNED). */
        d->n_dumped += 2;
    }
    if (part_has_space(d)) close_inner_walk(&d->owned, &d->in_consumer);
    pending->n += ids.n;
    dump_put_list(out, &ids);
}

static void dump_group(struct stream_dump *d, struct buf *out)
{
    const struct stream_group g = stream_group_decode(d->groups.element.value);
    struct dump_list pending = new_dump_list(d), consumers = new_dump_list(d);

    dump_counted_string(d, out, d->groups.key.group);
    stream_dump_id(out, g.last_delivered_id);
    dump_put_length(out, (uint64_t)g.entries_read);
    for (; part_has_space(d) && open_inner_walk(d, &d->consumers, &d->owned, &d->in_consumer);
         consumers.n++)
        dump_consumer(d, &pending, &consumers.encoded);
    if (part_has_space(d)) close_inner_walk(&d->consumers, &d->in_group);
    dump_put_list(out, &pending);
    dump_put_list(out, &consumers);
}

/* ---- Parts ---- */

static enum rdb_kind oldest_stream_kind(const struct tree *t)
{
    const uint8_t part = PART_CONSUMERS;
    struct stream_consumer c = {0};
    struct tree_element element;
    struct tree_iter w;

    tree_seek(&w, t, (struct bytes){&part, 1});
    while (c.active_ms == c.seen_ms && tree_next(&w, &element) && element.key.at[0] == part)
        c = stream_consumer_decode(element.value);
    tree_iter_close(&w);
    return c.active_ms == c.seen_ms ? KIND_STREAM_COUNTERS : KIND_STREAM_ACTIVE_TIME;
}

void stream_dump_open(struct stream_dump *d, const struct collection *c,
                      stream_dump_load_fn *load_value, void *ctx)
{
    *d = (struct stream_dump){
        .c = c, .load_value = load_value, .ctx = ctx, .kind = oldest_stream_kind(&c->tree)};
    stream_seek(&d->entries, &c->tree, &(struct stream_key){.part = PART_ENTRIES});
    stream_seek(&d->groups, &c->tree, &(struct stream_key){.part = PART_GROUPS});
}

void stream_dump_close(struct stream_dump *d)
{
    close_inner_walk(&d->owned, &d->in_consumer);
    close_inner_walk(&d->consumers, &d->in_group);
    stream_walk_end(&d->groups);
    stream_walk_end(&d->entries);
}

void stream_dump_next_part(struct stream_dump *d, uint64_t bytes_max, uint32_t elements_max,
                           struct buf *out)
{
    struct dump_list groups = new_dump_list(d);

    d->footer_kind = d->kind;
    d->bytes = 0;
    d->bytes_max = bytes_max;
    d->dumped_max = d->n_dumped + elements_max;
    buf_put_u8(out, (uint8_t)d->kind);
    dump_entries(d, out);
    for (; part_has_space(d) && open_inner_walk(d, &d->groups, &d->consumers, &d->in_group);
         groups.n++)
        dump_group(d, &groups.encoded);
    dump_put_list(out, &groups);
    /* If this part still has space, the whole stream has been written, so mark all
     * elements of the stream's tree as done. Counting alone could fall short, because a
     * tree received from another server could contain elements that the iterators never
     * visit. */
    if (part_has_space(d)) d->n_dumped = d->c->tree.count;
}

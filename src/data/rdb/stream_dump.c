/* SPDX-License-Identifier: Apache-2.0 */
/* Writes a stream with its consumer groups in Redis' RDB format. stream_dump.h describes
 * the layout. */
#include "data/rdb/stream_dump.h"

#include "data/rdb/listpack.h"

static struct dump_counted counted_new(const struct stream_dump *d)
{
    return (struct dump_counted){.all = buf_new(d->c->tree.own.mem)};
}

static void put_string(struct stream_dump *d, struct buf *out, struct bytes s)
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

static void put_raw_id(struct stream_dump *d, struct buf *out, struct stream_id id)
{
    stream_dump_raw_id(out, id);
    d->bytes += STREAM_RAW_ID;
}

static bool has_room(const struct stream_dump *d)
{
    return d->bytes <= d->bytes_max && d->done < d->done_max;
}

/* ---- Entries ---- */

struct node {
    struct listpack pack;
    struct stream_id id;
    struct buf shape;
    uint8_t entries;
};

static void node_begin(struct node *n, struct stream_id id, const struct stream_fields *f)
{
    struct bytes name;

    n->id = id;
    buf_put(&n->shape, f->shape.at, f->shape.len);
    /* Placeholder for the number of undeleted entries in this listpack. put_node() fills
     * in the number. */
    listpack_put_number(&n->pack, 0);
    listpack_put_number(&n->pack, 0);
    listpack_put_number(&n->pack, (int64_t)f->n);
    for (struct cursor names = f->names; get_blob(&names, &name);)
        listpack_put(&n->pack, name);
    listpack_put_number(&n->pack, 0);
}

static void node_add(struct node *n, struct stream_id id, struct stream_fields *f)
{
    struct bytes name, value;

    if (n->entries++ == 0) node_begin(n, id, f);
    const bool same = bytes_equal(f->shape, buf_bytes(&n->shape));
    const uint64_t before = n->pack.items;
    listpack_put_number(&n->pack, same ? STREAM_ENTRY_SAME_NAMES : 0);
    listpack_put_number(&n->pack, (int64_t)(id.ms - n->id.ms));
    listpack_put_number(&n->pack, (int64_t)(id.seq - n->id.seq));
    if (!same) listpack_put_number(&n->pack, (int64_t)f->n);
    while (stream_fields_next(f, &name, &value)) {
        if (!same) listpack_put(&n->pack, name);
        listpack_put(&n->pack, value);
    }
    listpack_put_number(&n->pack, (int64_t)(n->pack.items - before));
}

static void add_entry(struct stream_dump *d, struct node *n, struct bytes shapes)
{
    const struct element *e = &d->entries.element;
    struct buf large = buf_new(n->shape.mem);
    struct stream_fields f;

    if (e->value.at == NULL) d->read(d->ctx, e, &large);
    stream_fields_open(&f, shapes, e->value.at == NULL ? buf_bytes(&large) : e->value);
    node_add(n, d->entries.at.id, &f);
    buf_free(&large);
    d->done++;
}

/* Replaces the first item of a node, which is the number of its entries, with the same
 * number as a string. stream_dump.h explains why. */
static void spell_count(struct node *n)
{
    enum { OLD_END = LISTPACK_HEAD + 2 };
    struct listpack pack = listpack_new(n->pack.bytes.mem);
    char text[I64_TEXT_MAX];

    listpack_put(&pack, (struct bytes){(const uint8_t *)text, format_i64(text, n->entries)});
    buf_put(&pack.bytes, n->pack.bytes.at + OLD_END, n->pack.bytes.len - OLD_END);
    buf_free(&n->pack.bytes);
    n->pack.bytes = pack.bytes;
}

/* Appends the next batch of stream entries as one listpack, which Redis calls a node.
 * Returns false if no entry is left. */
static bool put_node(struct stream_dump *d, struct bytes shapes, struct buf *out)
{
    static_assert(STREAM_NODE_ENTRIES <= INT8_MAX,
                  "a listpack must encode this number in one byte");
    struct node n = {.pack = listpack_new(out->mem), .shape = buf_new(out->mem)};

    while (n.entries < STREAM_NODE_ENTRIES && n.pack.bytes.len < STREAM_NODE_BYTES &&
           stream_next(&d->entries))
        add_entry(d, &n, shapes);
    if (n.entries > 0) {
        n.pack.bytes.at[LISTPACK_HEAD] = n.entries;
        if (n.pack.has_ambiguous_item) {
            spell_count(&n);
            d->tail = KIND_STREAM_AMBIGUOUS;
        }
        dump_put_length(out, STREAM_RAW_ID);
        put_raw_id(d, out, n.id);
        put_string(d, out, listpack_end(&n.pack));
    }
    buf_free(&n.pack.bytes);
    buf_free(&n.shape);
    return n.entries > 0;
}

static void put_entries(struct stream_dump *d, struct buf *out)
{
    const struct stream_head head = stream_head_decode(d->c->head);
    const uint64_t before = d->done;
    struct dump_counted nodes = counted_new(d);

    while (has_room(d) && d->done < head.length && put_node(d, head.shapes, &nodes.all))
        nodes.n++;
    dump_put_counted(out, &nodes);
    dump_put_length(out, d->done - before);
    stream_dump_id(out, head.last);
    stream_dump_id(out, stream_first(&d->c->tree, (struct stream_key){.part = PART_ENTRIES}));
    stream_dump_id(out, head.deleted);
    dump_put_length(out, head.added);
}

/* ---- Consumer groups ---- */

/* Advances the iterator `outer` to the next consumer group or consumer, and opens `inner`
 * over that group's consumers or that consumer's pending entries. Does nothing if *inside
 * is set, which means that `inner` is still open from the previous part of the dump.
 * Returns false when `outer` is at its end. */
static bool enter(struct stream_dump *d, struct stream_walk *outer, struct stream_walk *inner,
                  bool *inside)
{
    if (*inside) return true;
    if (!stream_next(outer)) return false;
    struct stream_key first = outer->at;
    first.part = first.part == PART_GROUPS ? PART_CONSUMERS : PART_OWNED;
    stream_seek(inner, &d->c->tree, &first);
    *inside = true;
    d->done++;
    return true;
}

static void leave(struct stream_walk *inner, bool *inside)
{
    if (*inside) stream_walk_end(inner);
    *inside = false;
}

static void put_pending(struct stream_dump *d, struct stream_key key, struct buf *out)
{
    struct element element = {0};

    key.part = PART_PENDING;
    stream_find(&d->c->tree, &key, &element);
    const struct stream_pending p = stream_pending_decode(element.value);
    put_raw_id(d, out, key.id);
    buf_put_u64(out, (uint64_t)p.delivered_ms);
    dump_put_length(out, p.deliveries);
}

static void put_consumer(struct stream_dump *d, struct dump_counted *pending, struct buf *out)
{
    const struct stream_consumer c = stream_consumer_decode(d->consumers.element.value);
    struct dump_counted ids = counted_new(d);

    put_string(d, out, d->consumers.at.consumer);
    buf_put_u64(out, (uint64_t)c.seen_ms);
    if (d->kind == KIND_STREAM_ACTIVE) buf_put_u64(out, (uint64_t)c.active_ms);
    for (; has_room(d) && stream_next(&d->owned); ids.n++) {
        put_raw_id(d, &ids.all, d->owned.at.id);
        put_pending(d, d->owned.at, &pending->all);
        /* `done` counts the elements of the stream's tree, and the tree stores a pending
         * entry twice: by ID (PENDING) and by consumer (OWNED). */
        d->done += 2;
    }
    if (has_room(d)) leave(&d->owned, &d->in_consumer);
    pending->n += ids.n;
    dump_put_counted(out, &ids);
}

static void put_group(struct stream_dump *d, struct buf *out)
{
    const struct stream_group g = stream_group_decode(d->groups.element.value);
    struct dump_counted pending = counted_new(d), consumers = counted_new(d);

    put_string(d, out, d->groups.at.group);
    stream_dump_id(out, g.last);
    dump_put_length(out, (uint64_t)g.read);
    for (; has_room(d) && enter(d, &d->consumers, &d->owned, &d->in_consumer); consumers.n++)
        put_consumer(d, &pending, &consumers.all);
    if (has_room(d)) leave(&d->consumers, &d->in_group);
    dump_put_counted(out, &pending);
    dump_put_counted(out, &consumers);
}

/* ---- Parts ---- */

static enum dump_kind oldest_kind(const struct tree *t)
{
    const uint8_t part = PART_CONSUMERS;
    struct stream_consumer c = {0};
    struct element element;
    struct tree_walk w;

    tree_seek(&w, t, (struct bytes){&part, 1});
    while (c.active_ms == c.seen_ms && tree_next(&w, &element) && element.key.at[0] == part)
        c = stream_consumer_decode(element.value);
    tree_walk_end(&w);
    return c.active_ms == c.seen_ms ? KIND_STREAM_COUNTED : KIND_STREAM_ACTIVE;
}

void stream_dump_open(struct stream_dump *d, const struct collection *c, stream_dump_read *read,
                      void *ctx)
{
    *d = (struct stream_dump){.c = c, .read = read, .ctx = ctx, .kind = oldest_kind(&c->tree)};
    stream_seek(&d->entries, &c->tree, &(struct stream_key){.part = PART_ENTRIES});
    stream_seek(&d->groups, &c->tree, &(struct stream_key){.part = PART_GROUPS});
}

void stream_dump_close(struct stream_dump *d)
{
    leave(&d->owned, &d->in_consumer);
    leave(&d->consumers, &d->in_group);
    stream_walk_end(&d->groups);
    stream_walk_end(&d->entries);
}

void stream_dump_part(struct stream_dump *d, uint64_t bytes_max, uint32_t elements_max,
                      struct buf *out)
{
    struct dump_counted groups = counted_new(d);

    d->tail = d->kind;
    d->bytes = 0;
    d->bytes_max = bytes_max;
    d->done_max = d->done + elements_max;
    buf_put_u8(out, (uint8_t)d->kind);
    put_entries(d, out);
    for (; has_room(d) && enter(d, &d->groups, &d->consumers, &d->in_group); groups.n++)
        put_group(d, &groups.all);
    dump_put_counted(out, &groups);
    /* If this part still has space, the whole stream has been written, so mark all
     * elements of the stream's tree as done. Counting alone could fall short, because a
     * tree received from another server could contain elements that the iterators never
     * visit. */
    if (has_room(d)) d->done = d->c->tree.count;
}

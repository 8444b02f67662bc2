/* SPDX-License-Identifier: Apache-2.0 */
/* Decodes a stream from a DUMP payload (stream_dump.h). A valid payload has ascending
 * IDs, correct counts and exactly one consumer for each pending entry. */
#include "base/hash.h"
#include "data/rdb/listpack.h"
#include "data/rdb/stream_dump.h"
#include "data/rdb/undump.h"

struct reader {
    struct reading *r;
    struct cursor *in;
    enum dump_kind kind;
    /* The stream's length, last ID and other counters. While entries are being read, the
     * values cover only the entries read so far. */
    struct stream_head head;
    struct stream_id first;
    struct buf room, group_room, node_shape, shape, value;
    /* The current group's pending entries that no consumer in the payload has listed yet.
     * Maps the hash of an entry's 16-byte ID to the entry's position in the payload. */
    struct omap *unowned;
};

static bool put(struct reader *s, const struct stream_key *key, struct bytes value)
{
    stream_key_encode(&s->r->key, key);
    return undump_put(s->r, value);
}

static bool get_id(struct cursor *in, struct stream_id *id)
{
    return undump_count(in, &id->ms) && undump_count(in, &id->seq);
}

static struct stream_id raw_id(struct bytes raw)
{
    return (struct stream_id){load_u64be(raw.at), load_u64be(raw.at + sizeof(uint64_t))};
}

/* ---- Entries ---- */

struct node {
    struct listpack_reader items;
    struct stream_id id;
    int64_t live, deleted; /* Numbers of live and deleted entries still to be read. */
    int64_t names;
};

static bool get_shape(struct listpack_reader *items, int64_t n, bool between_values,
                      struct buf *shape)
{
    struct bytes item;

    shape->len = 0;
    for (int64_t i = 0; i < n; i++) {
        if (!listpack_get(items, &item)) return false;
        buf_put_blob(shape, item);
        if (between_values && !listpack_get(items, &item)) return false;
    }
    return n > 0;
}

/* Decodes the fields of one entry into s->value. Returns false if they are invalid. */
static bool get_fields(struct reader *s, struct node *node, bool same_names, bool lives)
{
    struct buf *shape = same_names ? &s->node_shape : &s->shape;
    int64_t n = node->names, items;
    struct bytes item;

    if (!same_names) {
        if (!listpack_get_number(&node->items, &n)) return false;
        struct listpack_reader ahead = node->items;
        if (!get_shape(&ahead, n, true, shape)) return false;
    }
    /* Do not copy the field names for a deleted entry. Deleted entries count toward no
     * size limit, so a payload with many of them and long names could cause excessive
     * copying. */
    stream_fields_begin(&s->value, lives ? buf_bytes(shape) : BYTES_OF(""));
    for (int64_t i = 1; i <= n; i++) {
        if (!same_names && !listpack_get(&node->items, &item)) return false;
        if (!listpack_get(&node->items, &item)) return false;
        stream_fields_put(&s->value, item, i == n);
    }
    return listpack_get_number(&node->items, &items) &&
           items == 3 + (same_names ? n : 1 + 2 * n);
}

static bool take_entry(struct reader *s, struct node *node)
{
    int64_t flags, ms, seq;

    if (!listpack_get_number(&node->items, &flags) ||
        !listpack_get_number(&node->items, &ms) ||
        !listpack_get_number(&node->items, &seq))
        return false;
    const bool lives = (flags & STREAM_ENTRY_DELETED) == 0;
    int64_t *left = lives ? &node->live : &node->deleted;
    if (*left <= 0 || !get_fields(s, node, (flags & STREAM_ENTRY_SAME_NAMES) != 0, lives))
        return false;
    --*left;
    if (!lives) return true;

    const struct stream_id id = {node->id.ms + (uint64_t)ms,
                                 node->id.seq + (uint64_t)seq};
    if (!stream_id_less(s->head.last, id)) return false;
    if (s->head.length++ == 0) s->first = id;
    s->head.last = id;
    return put(s, &(struct stream_key){.part = PART_ENTRIES, .id = id},
               buf_bytes(&s->value));
}

static bool take_node(struct reader *s)
{
    struct node node;
    struct bytes b;
    int64_t zero;

    if (!undump_next(s->r, &s->room, &b) || b.len != STREAM_RAW_ID) return false;
    node.id = raw_id(b);
    if (!undump_next(s->r, &s->room, &b) || !listpack_open(&node.items, b) ||
        !listpack_get_number(&node.items, &node.live) ||
        !listpack_get_number(&node.items, &node.deleted) ||
        !listpack_get_number(&node.items, &node.names) ||
        !get_shape(&node.items, node.names, false, &s->node_shape) ||
        !listpack_get_number(&node.items, &zero) || zero != 0)
        return false;
    while (cursor_left(&node.items.in) > 0)
        if (!take_entry(s, &node)) return false;
    return node.live == 0 && node.deleted == 0;
}

static bool take_head(struct reader *s)
{
    struct stream_head *head = &s->head;
    const struct stream_id top = head->last;
    /* The stream's first ID according to the payload. The value is read but ignored,
     * because the entries determine the first ID. */
    struct stream_id first;

    if (!undump_count(s->in, &head->added) || head->added != head->length) return false;
    if (!get_id(s->in, &head->last) || stream_id_less(head->last, top)) return false;
    if (s->kind != KIND_STREAM &&
        (!get_id(s->in, &first) || !get_id(s->in, &head->deleted) ||
         !undump_count(s->in, &head->added)))
        return false;
    return put(s, &(struct stream_key){.part = PART_HEAD},
               stream_head_encode(&s->value, head));
}

/* ---- Consumer groups ---- */

static bool get_name(struct reader *s, struct buf *room, struct bytes *name)
{
    return undump_next(s->r, room, name) &&
           undump_fits(s->r, name->len, STREAM_NAME_MAX, ERROR_X_NAME_LONG);
}

static bool get_time(struct cursor *in, int64_t *ms)
{
    return listpack_get_signed(in, sizeof *ms, ms);
}

static bool get_pending(struct cursor *in, struct bytes *raw, struct stream_pending *p)
{
    return get_bytes(in, STREAM_RAW_ID, raw) && get_time(in, &p->delivered_ms) &&
           undump_count(in, &p->deliveries);
}

static bool note_pending(struct reader *s)
{
    struct stream_pending p;
    struct bytes raw;

    if (!get_pending(s->in, &raw, &p)) return false;
    void **slot = omap_slot(s->unowned, hash64(raw));
    if (*slot != NULL) return false;
    *slot = (void *)(uintptr_t)raw.at;
    return undump_fits(s->r, sizeof *slot, mem_left(s->r->mem), ERROR_WRITE_MEMORY);
}

static bool take_owned(struct reader *s, struct stream_key key)
{
    struct stream_pending p = {.consumer = key.consumer};
    struct cursor noted = *s->in;
    struct bytes raw, same;

    if (!get_bytes(s->in, STREAM_RAW_ID, &raw)) return false;
    noted.at = omap_remove(s->unowned, hash64(raw));
    if (noted.at == NULL || !get_pending(&noted, &same, &p) || !bytes_equal(raw, same))
        return false;
    key.part = PART_PENDING;
    key.id = raw_id(raw);
    return put(s, &key, stream_pending_encode(&s->value, &p));
}

static bool take_consumer(struct reader *s, struct bytes group)
{
    struct stream_key key = {.part = PART_CONSUMERS, .group = group};
    struct stream_consumer c;
    uint64_t n;

    if (!get_name(s, &s->room, &key.consumer) || !get_time(s->in, &c.seen_ms))
        return false;
    c.active_ms = c.seen_ms;
    if (s->kind == KIND_STREAM_ACTIVE && !get_time(s->in, &c.active_ms)) return false;
    if (!put(s, &key, stream_consumer_encode(&s->value, &c)) || !undump_count(s->in, &n))
        return false;
    for (; n > 0; n--)
        if (!take_owned(s, key)) return false;
    return true;
}

/* Reads a count and calls `take` that many times. Returns false on the first failure. */
static bool take_each(struct reader *s, bool (*take)(struct reader *s))
{
    uint64_t n;

    if (!undump_count(s->in, &n)) return false;
    for (; n > 0; n--)
        if (!take(s)) return false;
    return true;
}

static bool take_group(struct reader *s)
{
    struct stream_key key = {.part = PART_GROUPS};
    struct stream_group g;
    uint64_t n;

    if (!get_name(s, &s->group_room, &key.group) || !get_id(s->in, &g.last)) return false;
    uint64_t read = (uint64_t)stream_added_upto(&s->head, s->first, g.last);
    if (s->kind != KIND_STREAM && !undump_count(s->in, &read)) return false;
    g.read = (int64_t)read;
    if (!put(s, &key, stream_group_encode(&s->value, &g)) ||
        !take_each(s, note_pending) || !undump_count(s->in, &n))
        return false;
    for (; n > 0; n--)
        if (!take_consumer(s, key.group)) return false;
    return omap_count(s->unowned) == 0;
}

bool undump_stream(struct reading *r, enum dump_kind kind)
{
    struct reader s = {.r = r, .in = &r->in, .kind = kind, .unowned = omap_new(r->mem)};

    s.room = s.group_room = s.node_shape = s.shape = s.value = buf_new(r->mem);
    const bool good = take_each(&s, take_node) && take_head(&s) &&
                      take_each(&s, take_group);
    buf_free(&s.room);
    buf_free(&s.group_room);
    buf_free(&s.node_shape);
    buf_free(&s.shape);
    buf_free(&s.value);
    omap_free(s.unowned);
    return good;
}

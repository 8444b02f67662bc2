/* SPDX-License-Identifier: Apache-2.0 */
/* Decodes a stream in the RDB format (stream_dump.h). A valid stream has ascending
 * IDs, correct counts and exactly one consumer for each pending entry. */
#include "base/hash.h"
#include "base/omap.h"
#include "data/collection/elements.h"
#include "data/rdb/listpack.h"
#include "data/rdb/stream_dump.h"
#include "data/rdb/undump.h"

struct reader {
    struct reading *r;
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
    return undump_fits(s->r, "a stream entry", value.len, ELEMENT_MAX, ERROR_STRING_LONG) &&
           s->r->sink->stream(s->r, key, value);
}

static bool get_id(struct reading *r, struct stream_id *id)
{
    return undump_length(r, &id->ms) && undump_length(r, &id->seq);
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
    return listpack_get_number(&node->items, &items) && items == 3 + (same_names ? n : 1 + 2 * n);
}

static bool take_entry(struct reader *s, struct node *node)
{
    int64_t flags, ms, seq;

    if (!listpack_get_number(&node->items, &flags) || !listpack_get_number(&node->items, &ms) ||
        !listpack_get_number(&node->items, &seq))
        return false;
    const bool lives = (flags & STREAM_ENTRY_DELETED) == 0;
    int64_t *left = lives ? &node->live : &node->deleted;
    if (*left <= 0 || !get_fields(s, node, (flags & STREAM_ENTRY_SAME_NAMES) != 0, lives))
        return false;
    --*left;
    if (!lives) return true;

    const struct stream_id id = {node->id.ms + (uint64_t)ms, node->id.seq + (uint64_t)seq};
    if (!stream_id_less(s->head.last, id))
        return undump_corrupt(s->r, "the IDs of a stream do not ascend");
    if (s->head.length++ == 0) s->first = id;
    s->head.last = id;
    return put(s, &(struct stream_key){.part = PART_ENTRIES, .id = id}, buf_bytes(&s->value));
}

static bool take_entries(struct reader *s, struct stream_id id, struct bytes pack)
{
    struct node node = {.id = id};
    int64_t zero;

    if (!listpack_open(&node.items, pack) || !listpack_get_number(&node.items, &node.live) ||
        !listpack_get_number(&node.items, &node.deleted) ||
        !listpack_get_number(&node.items, &node.names) ||
        !get_shape(&node.items, node.names, false, &s->node_shape) ||
        !listpack_get_number(&node.items, &zero) || zero != 0)
        return false;
    while (cursor_left(&node.items.in) > 0)
        if (!take_entry(s, &node)) return false;
    return node.live == 0 && node.deleted == 0;
}

static bool take_node(struct reader *s)
{
    struct reading *r = s->r;
    const uint8_t *start = r->in.at;
    struct bytes b;

    if (!undump_next(r, &s->room, &b)) return false;
    if (b.len != STREAM_RAW_ID) return undump_corrupt(r, "a stream node has no ID");
    const struct stream_id id = raw_id(b);
    if (!undump_next(r, &s->room, &b)) return false;
    if (!take_entries(s, id, b)) return undump_corrupt(r, "a stream node is invalid");
    return r->sink->node == NULL ||
           r->sink->node(r, (struct bytes){start, (size_t)(r->in.at - start)});
}

static bool take_head(struct reader *s)
{
    struct reading *r = s->r;
    struct stream_head *head = &s->head;
    const struct stream_id top = head->last;
    /* The stream's first ID according to the payload. The value is read but ignored,
     * because the entries determine the first ID. */
    struct stream_id first;

    if (!undump_length(r, &head->added) || !get_id(r, &head->last)) return false;
    if (head->added != head->length || stream_id_less(head->last, top))
        return undump_corrupt(r, "a stream's length or last ID contradicts its entries");
    if (s->kind != KIND_STREAM &&
        (!get_id(r, &first) || !get_id(r, &head->deleted) || !undump_length(r, &head->added)))
        return false;
    return put(s, &(struct stream_key){.part = PART_HEAD}, stream_head_encode(&s->value, head));
}

/* ---- Consumer groups ---- */

static bool get_name(struct reader *s, struct buf *room, struct bytes *name)
{
    return undump_next(s->r, room, name) &&
           undump_fits(s->r, "the name of a consumer or group", name->len, STREAM_NAME_MAX,
                       ERROR_X_NAME_LONG);
}

static bool get_pending(struct reading *r, struct bytes *raw, struct stream_pending *p)
{
    return undump_bytes(r, STREAM_RAW_ID, raw) && undump_time(r, &p->delivered_ms) &&
           undump_length(r, &p->deliveries);
}

static bool mismatch(struct reader *s)
{
    return undump_corrupt(s->r, "a pending entry does not have exactly one consumer");
}

static bool note_pending(struct reader *s)
{
    struct stream_pending p;
    struct bytes raw;

    if (!get_pending(s->r, &raw, &p)) return false;
    void **slot = omap_slot(s->unowned, hash64(raw));
    if (*slot != NULL) return mismatch(s);
    *slot = (void *)(uintptr_t)raw.at;
    return undump_fits(s->r, "the index of pending entries", sizeof *slot, mem_left(s->r->mem),
                       ERROR_WRITE_MEMORY);
}

static bool take_owned(struct reader *s, struct stream_key key)
{
    struct stream_pending p = {.consumer = key.consumer};
    struct reading noted = {.in = s->r->in};
    struct bytes raw, same;

    if (!undump_bytes(s->r, STREAM_RAW_ID, &raw)) return false;
    noted.in.at = omap_remove(s->unowned, hash64(raw));
    if (noted.in.at == NULL || !get_pending(&noted, &same, &p) || !bytes_equal(raw, same))
        return mismatch(s);
    key.part = PART_PENDING;
    key.id = raw_id(raw);
    return put(s, &key, stream_pending_encode(&s->value, &p));
}

static bool take_consumer(struct reader *s, struct bytes group)
{
    struct stream_key key = {.part = PART_CONSUMERS, .group = group};
    struct stream_consumer c;
    uint64_t n;

    if (!get_name(s, &s->room, &key.consumer) || !undump_time(s->r, &c.seen_ms)) return false;
    c.active_ms = c.seen_ms;
    if (s->kind >= KIND_STREAM_ACTIVE && !undump_time(s->r, &c.active_ms)) return false;
    if (!put(s, &key, stream_consumer_encode(&s->value, &c)) || !undump_items(s->r, &n))
        return false;
    for (; n > 0; n--)
        if (!take_owned(s, key)) return false;
    return true;
}

/* Reads a count and calls `take` that many times. Returns false on the first failure. */
static bool take_each(struct reader *s, bool (*take)(struct reader *s))
{
    uint64_t n;

    if (!undump_items(s->r, &n)) return false;
    for (; n > 0; n--)
        if (!take(s)) return false;
    return true;
}

/* XNACK leaves a pending entry without a consumer, which sennit cannot represent. */
static bool refuse_released(struct reader *s)
{
    return undump_unsupported(s->r, "pending entries that XNACK has released are not "
                                    "supported; claim or acknowledge them, then save again");
}

static bool take_group(struct reader *s)
{
    struct stream_key key = {.part = PART_GROUPS};
    struct stream_group g;
    uint64_t n;

    if (!get_name(s, &s->group_room, &key.group) || !get_id(s->r, &g.last)) return false;
    uint64_t read = (uint64_t)stream_added_upto(&s->head, s->first, g.last);
    if (s->kind != KIND_STREAM && !undump_length(s->r, &read)) return false;
    g.read = (int64_t)read;
    if (!put(s, &key, stream_group_encode(&s->value, &g)) || !take_each(s, note_pending) ||
        !undump_items(s->r, &n))
        return false;
    for (; n > 0; n--)
        if (!take_consumer(s, key.group)) return false;
    if (s->kind >= KIND_STREAM_NACK && !take_each(s, refuse_released)) return false;
    return omap_count(s->unowned) == 0 || mismatch(s);
}

/* Reads the state of XADD IDMP, which sennit does not have. Only the default settings and
 * the two statistics counters may be dropped. */
static bool take_idempotence(struct reading *r)
{
    enum { DEFAULT_SECONDS = 100, DEFAULT_SIZE = 100 };
    uint64_t seconds, size, producers, added, duplicates;

    if (!undump_length(r, &seconds) || !undump_length(r, &size) || !undump_items(r, &producers))
        return false;
    if (producers > 0)
        return undump_unsupported(r, "the message IDs that XADD IDMP tracks are not "
                                     "supported; stop using IDMP, wait until the IDs "
                                     "expire, then save again");
    if (seconds != DEFAULT_SECONDS || size != DEFAULT_SIZE)
        return undump_unsupported(r,
                                  "the IDMP settings of a stream are not supported; run "
                                  "XCFGSET key IDMP-DURATION %d IDMP-MAXSIZE %d, then "
                                  "save again",
                                  DEFAULT_SECONDS, DEFAULT_SIZE);
    return undump_length(r, &added) && undump_length(r, &duplicates);
}

bool undump_stream(struct reading *r, enum dump_kind kind)
{
    struct reader s = {.r = r, .kind = kind, .unowned = omap_new(r->mem)};

    s.room = s.group_room = s.node_shape = s.shape = s.value = buf_new(r->mem);
    const bool good = take_each(&s, take_node) && take_head(&s) && take_each(&s, take_group) &&
                      (kind < KIND_STREAM_IDMP || take_idempotence(r));
    buf_free(&s.room);
    buf_free(&s.group_room);
    buf_free(&s.node_shape);
    buf_free(&s.shape);
    buf_free(&s.value);
    omap_free(s.unowned);
    return good;
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Decodes a stream in the RDB format (stream_dump.h). A valid stream has ascending
 * IDs, correct counts and exactly one consumer for each pending entry. */
#include "base/coroutine.h"
#include "base/hash.h"
#include "base/omap.h"
#include "data/collection/elements.h"
#include "data/rdb/decoder.h"
#include "data/rdb/listpack.h"
#include "data/rdb/stream_dump.h"

struct stream_decoder {
    struct rdb_decoder *r;
    enum rdb_kind kind;
    /* The stream's length, last ID and other counters. While entries are being read, the
     * values cover only the entries read so far. */
    struct stream_head head;
    struct stream_id first_id;
    struct buf scratch, group_scratch, node_shape, shape, value;
    /* The current group's pending entries that no consumer in the payload has listed yet.
     * Maps the hash of an entry's 16-byte ID to the entry's position in the payload. */
    struct omap *unowned;
};

static bool emit_stream_element(struct stream_decoder *s, const struct stream_key *key,
                                struct bytes value)
{
    return rdb_check_size(s->r, "a stream entry", value.len, ELEMENT_VALUE_MAX,
                          ERROR_ELEMENT_LONG) &&
           s->r->sink->on_stream_element(s->r, key, value);
}

static bool read_stream_id(struct rdb_decoder *r, struct stream_id *id)
{
    return rdb_read_length(r, &id->ms) && rdb_read_length(r, &id->seq);
}

static struct stream_id parse_raw_id(struct bytes raw)
{
    return (struct stream_id){load_u64be(raw.at), load_u64be(raw.at + sizeof(uint64_t))};
}

/* ---- Entries ---- */

struct node_reader {
    struct listpack_reader items;
    struct stream_id id;
    int64_t live, deleted; /* Numbers of live and deleted entries still to be read. */
    int64_t n_names;
};

static bool read_field_names(struct listpack_reader *items, int64_t n, bool between_values,
                             struct buf *shape)
{
    struct bytes item;

    shape->len = 0;
    for (int64_t i = 0; i < n; i++) {
        if (!listpack_next(items, &item)) return false;
        buf_put_blob(shape, item);
        if (between_values && !listpack_next(items, &item)) return false;
    }
    return n > 0;
}

/* Decodes the fields of one entry into s->value. Returns false if they are invalid. */
static bool read_entry_fields(struct stream_decoder *s, struct node_reader *node, bool same_names,
                              bool is_live)
{
    struct buf *shape = same_names ? &s->node_shape : &s->shape;
    int64_t n = node->n_names, items;
    struct bytes item;

    if (!same_names) {
        if (!listpack_next_number(&node->items, &n)) return false;
        struct listpack_reader ahead = node->items;
        if (!read_field_names(&ahead, n, true, shape)) return false;
    }
    /* Do not copy the field names for a deleted entry. Deleted entries count toward no
     * size limit, so a payload with many of them and long names could cause excessive
     * copying. */
    stream_fields_begin(&s->value, is_live ? buf_bytes(shape) : BYTES_OF(""));
    for (int64_t i = 1; i <= n; i++) {
        if (!same_names && !listpack_next(&node->items, &item)) return false;
        if (!listpack_next(&node->items, &item)) return false;
        stream_fields_append_value(&s->value, item, i == n);
    }
    return listpack_next_number(&node->items, &items) && items == 3 + (same_names ? n : 1 + 2 * n);
}

static bool decode_stream_entry(struct stream_decoder *s, struct node_reader *node)
{
    int64_t flags, ms, seq;

    if (!listpack_next_number(&node->items, &flags) || !listpack_next_number(&node->items, &ms) ||
        !listpack_next_number(&node->items, &seq))
        return false;
    const bool is_live = (flags & STREAM_ENTRY_DELETED) == 0;
    int64_t *left = is_live ? &node->live : &node->deleted;
    if (*left <= 0 || !read_entry_fields(s, node, (flags & STREAM_ENTRY_SAME_NAMES) != 0, is_live))
        return false;
    --*left;
    if (!is_live) return true;

    const struct stream_id id = {node->id.ms + (uint64_t)ms, node->id.seq + (uint64_t)seq};
    if (!stream_id_less(s->head.last_id, id))
        return rdb_fail_corrupt(s->r, "the IDs of a stream do not ascend");
    if (s->head.length++ == 0) s->first_id = id;
    s->head.last_id = id;
    return emit_stream_element(s, &(struct stream_key){.part = PART_ENTRIES, .id = id},
                               buf_bytes(&s->value));
}

static bool decode_node_entries(struct stream_decoder *s, struct stream_id id, struct bytes pack)
{
    struct node_reader node = {.id = id};
    int64_t zero;

    if (!listpack_open(&node.items, pack) || !listpack_next_number(&node.items, &node.live) ||
        !listpack_next_number(&node.items, &node.deleted) ||
        !listpack_next_number(&node.items, &node.n_names) ||
        !read_field_names(&node.items, node.n_names, false, &s->node_shape) ||
        !listpack_next_number(&node.items, &zero) || zero != 0)
        return false;
    while (cursor_remaining(&node.items.in) > 0)
        if (!decode_stream_entry(s, &node)) return false;
    return node.live == 0 && node.deleted == 0;
}

static bool decode_stream_node(struct stream_decoder *s)
{
    struct rdb_decoder *r = s->r;
    const uint8_t *start = r->in.at;
    struct bytes b;

    if (!rdb_read_string(r, &s->scratch, &b)) return false;
    if (b.len != STREAM_RAW_ID_BYTES) return rdb_fail_corrupt(r, "a stream node has no ID");
    const struct stream_id id = parse_raw_id(b);
    if (!rdb_read_string(r, &s->scratch, &b)) return false;
    if (!decode_node_entries(s, id, b)) return rdb_fail_corrupt(r, "a stream node is invalid");
    return r->sink->on_stream_node == NULL ||
           r->sink->on_stream_node(r, (struct bytes){start, (size_t)(r->in.at - start)});
}

static bool decode_stream_counters(struct stream_decoder *s)
{
    struct rdb_decoder *r = s->r;
    struct stream_head *head = &s->head;
    const struct stream_id last_entry_id = head->last_id;
    /* The stream's first ID according to the payload. The value is read but ignored,
     * because the entries determine the first ID. */
    struct stream_id first;

    if (!rdb_read_length(r, &head->entries_added) || !read_stream_id(r, &head->last_id))
        return false;
    if (head->entries_added != head->length || stream_id_less(head->last_id, last_entry_id))
        return rdb_fail_corrupt(r, "a stream's length or last ID contradicts its entries");
    if (s->kind != KIND_STREAM &&
        (!read_stream_id(r, &first) || !read_stream_id(r, &head->max_deleted_id) ||
         !rdb_read_length(r, &head->entries_added)))
        return false;
    return emit_stream_element(s, &(struct stream_key){.part = PART_HEAD},
                               stream_head_encode(&s->value, head));
}

/* ---- Consumer groups ---- */

static bool read_group_or_consumer_name(struct stream_decoder *s, struct buf *scratch,
                                        struct bytes *name)
{
    return rdb_read_string(s->r, scratch, name) &&
           rdb_check_size(s->r, "the name of a consumer or group", name->len, STREAM_NAME_MAX,
                          ERROR_X_NAME_LONG);
}

static bool read_pending_entry(struct rdb_decoder *r, struct bytes *raw, struct stream_pending *p)
{
    return rdb_read_bytes(r, STREAM_RAW_ID_BYTES, raw) && rdb_read_time_ms(r, &p->delivered_ms) &&
           rdb_read_length(r, &p->delivery_count);
}

static bool fail_pending_mismatch(struct stream_decoder *s)
{
    return rdb_fail_corrupt(s->r, "a pending entry does not have exactly one consumer");
}

static bool index_pending_entry(struct stream_decoder *s)
{
    enum { INDEX_WORK = 16 };
    struct stream_pending p;
    struct bytes raw;

    coroutine_charge(s->r->mem, INDEX_WORK);
    if (!read_pending_entry(s->r, &raw, &p)) return false;
    void **slot = omap_find_or_insert(s->unowned, hash64(raw));
    if (*slot != NULL) return fail_pending_mismatch(s);
    *slot = (void *)(uintptr_t)raw.at;
    return rdb_check_size(s->r, "the index of pending entries", sizeof *slot,
                          mem_available_bytes(s->r->mem), ERROR_WRITE_MEMORY);
}

static bool decode_consumer_pending(struct stream_decoder *s, struct stream_key key)
{
    struct stream_pending p = {.consumer = key.consumer};
    struct rdb_decoder noted = {.in = s->r->in};
    struct bytes raw, same;

    if (!rdb_read_bytes(s->r, STREAM_RAW_ID_BYTES, &raw)) return false;
    noted.in.at = omap_remove(s->unowned, hash64(raw));
    if (noted.in.at == NULL || !read_pending_entry(&noted, &same, &p) || !bytes_equal(raw, same))
        return fail_pending_mismatch(s);
    key.part = PART_PENDING;
    key.id = parse_raw_id(raw);
    return emit_stream_element(s, &key, stream_pending_encode(&s->value, &p));
}

static bool decode_consumer(struct stream_decoder *s, struct bytes group)
{
    struct stream_key key = {.part = PART_CONSUMERS, .group = group};
    struct stream_consumer c;
    uint64_t n;

    if (!read_group_or_consumer_name(s, &s->scratch, &key.consumer) ||
        !rdb_read_time_ms(s->r, &c.seen_ms))
        return false;
    c.active_ms = c.seen_ms;
    if (s->kind >= KIND_STREAM_ACTIVE_TIME && !rdb_read_time_ms(s->r, &c.active_ms)) return false;
    if (!emit_stream_element(s, &key, stream_consumer_encode(&s->value, &c)) ||
        !rdb_read_item_count(s->r, &n))
        return false;
    for (; n > 0; n--)
        if (!decode_consumer_pending(s, key)) return false;
    return true;
}

/* Reads a count and calls `decode` that many times. Returns false on the first failure. */
static bool decode_counted_list(struct stream_decoder *s, bool (*decode)(struct stream_decoder *s))
{
    uint64_t n;

    if (!rdb_read_item_count(s->r, &n)) return false;
    for (; n > 0; n--)
        if (!decode(s)) return false;
    return true;
}

/* XNACK leaves a pending entry without a consumer, which sennit cannot represent. */
static bool fail_released_entry(struct stream_decoder *s)
{
    return rdb_fail_unsupported(s->r, "pending entries that XNACK has released are not "
                                      "supported; claim or acknowledge them, then save again");
}

static bool decode_consumer_group(struct stream_decoder *s)
{
    struct stream_key key = {.part = PART_GROUPS};
    struct stream_group g;
    uint64_t n;

    if (!read_group_or_consumer_name(s, &s->group_scratch, &key.group) ||
        !read_stream_id(s->r, &g.last_delivered_id))
        return false;
    uint64_t read = (uint64_t)stream_entries_added_until(&s->head, s->first_id,
                                                         g.last_delivered_id);
    if (s->kind != KIND_STREAM && !rdb_read_length(s->r, &read)) return false;
    g.entries_read = (int64_t)read;
    if (!emit_stream_element(s, &key, stream_group_encode(&s->value, &g)) ||
        !decode_counted_list(s, index_pending_entry) || !rdb_read_item_count(s->r, &n))
        return false;
    for (; n > 0; n--)
        if (!decode_consumer(s, key.group)) return false;
    if (s->kind >= KIND_STREAM_NACK && !decode_counted_list(s, fail_released_entry)) return false;
    return omap_count(s->unowned) == 0 || fail_pending_mismatch(s);
}

/* Reads a stream's state for XADD IDMP, which sennit does not support. Fails unless that state
 * holds only default settings and the two statistics counters, which are dropped. */
static bool decode_idmp_state(struct rdb_decoder *r)
{
    enum { DEFAULT_SECONDS = 100, DEFAULT_SIZE = 100 };
    uint64_t seconds, size, producers, added, duplicates;

    if (!rdb_read_length(r, &seconds) || !rdb_read_length(r, &size) ||
        !rdb_read_item_count(r, &producers))
        return false;
    if (producers > 0)
        return rdb_fail_unsupported(r, "the message IDs that XADD IDMP tracks are not "
                                       "supported; stop using IDMP, wait until the IDs "
                                       "expire, then save again");
    if (seconds != DEFAULT_SECONDS || size != DEFAULT_SIZE)
        return rdb_fail_unsupported(r,
                                    "the IDMP settings of a stream are not supported; run "
                                    "XCFGSET key IDMP-DURATION %d IDMP-MAXSIZE %d, then "
                                    "save again",
                                    DEFAULT_SECONDS, DEFAULT_SIZE);
    return rdb_read_length(r, &added) && rdb_read_length(r, &duplicates);
}

bool rdb_decode_stream(struct rdb_decoder *r, enum rdb_kind kind)
{
    struct stream_decoder s = {.r = r, .kind = kind, .unowned = omap_new(r->mem)};

    s.scratch = s.group_scratch = s.node_shape = s.shape = s.value = buf_new(r->mem);
    const bool ok = decode_counted_list(&s, decode_stream_node) && decode_stream_counters(&s) &&
                    decode_counted_list(&s, decode_consumer_group) &&
                    (kind < KIND_STREAM_IDMP || decode_idmp_state(r));
    buf_free(&s.scratch);
    buf_free(&s.group_scratch);
    buf_free(&s.node_shape);
    buf_free(&s.shape);
    buf_free(&s.value);
    omap_free(s.unowned);
    return ok;
}

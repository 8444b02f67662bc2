/* SPDX-License-Identifier: Apache-2.0 */
/* Reports the elements of a stream in the MODE multi change feed, in the same form as MODE raft
 * does. See site_feed_keys.h.
 *
 * The JSON form has entries and the last ID. The full form also has groups, consumers and pending
 * entries. A group is reported with its last delivered ID (S4 in data/multi/crdt_stream.h), which
 * a late entry lowers without a write to the group. So the groups that have passed a reported entry
 * are reported again. The counters come last, because a reader's entries change them. */
#include "data/multi/crdt_stream.h"
#include "data/multi/stream_amendment.h"
#include "shard/multi/replication/site_feed_keys.h"

static const struct collection *open_stream(const struct site_feed_builder *b)
{
    return &crdt_collection_visible_tree(&b->key.stored.crdt, ITEM_STREAM)->c;
}

static void put_element(struct site_feed_builder *b, struct bytes field, struct bytes value)
{
    const bool is_entry = field.at[0] == PART_ENTRIES;

    b->key.needs_expire_change |= b->key.expire_at_ms != 0;
    if (b->is_full)
        site_feed_put_effect(
            b, (struct effect){
                   .kind = EFFECT_PUT, .type = ITEM_STREAM, .field = field, .value = value});
    else
        site_feed_put_change(
            b, (struct feed_change){.op = FEED_PUT,
                                    .type = ITEM_STREAM,
                                    .field_kind = is_entry ? FEED_FIELD_TREE_KEY : FEED_FIELD_NONE,
                                    .field = is_entry ? field : (struct bytes){NULL, 0},
                                    .value = value});
}

static void put_stored_element(struct site_feed_builder *b, const struct tree_element *e)
{
    const struct collection *c = open_stream(b);
    struct buf large = buf_new(b->scratch.mem);
    struct bytes value = e->value;

    if (value.at == NULL && value.len > 0) {
        store_read_page(b->shard->store, c->id, e->external_page, &large);
        value = buf_bytes(&large);
    }
    put_element(b, e->key, stream_element_effect_value(c, e->key.at[0], value, &b->scratch));
    buf_free(&large);
}

static void put_removal(struct site_feed_builder *b, struct bytes field)
{
    if (b->is_full)
        site_feed_put_effect(b, (struct effect){.kind = EFFECT_REMOVE, .field = field});
    else
        site_feed_put_change(b, (struct feed_change){.op = FEED_REMOVE,
                                                     .type = ITEM_STREAM,
                                                     .field_kind = FEED_FIELD_TREE_KEY,
                                                     .field = field});
}

static void note_reported_entry(struct site_feed_key *k, struct bytes field)
{
    struct stream_key key;

    check(stream_key_decode(field, &key));
    if (!k->has_stream_entries || stream_id_less(key.id, k->lowest_entry_id))
        k->lowest_entry_id = key.id;
    k->has_stream_entries = true;
}

static void report_consumers(struct site_feed_builder *b, struct bytes group_field)
{
    struct stream_key key;
    struct stream_walk w;

    check(stream_key_decode(group_field, &key));
    key.part = PART_CONSUMERS;
    for (stream_seek(&w, &open_stream(b)->tree, &key); stream_walk_next(&w);)
        put_stored_element(b, &w.element);
    stream_walk_end(&w);
}

void site_feed_report_surviving_group(struct site_feed_builder *b, struct bytes field)
{
    struct crdt_collection *crdt = &b->key.stored.crdt;
    struct buf group = buf_new(b->scratch.mem);

    if (b->is_full && field.at[0] == PART_PENDING &&
        crdt_stream_may_decide_group(crdt_collection_tree(crdt, ITEM_STREAM), field, &group) &&
        stream_amendment_needs_pending(
            &site_collection_load_cell(b->shard->site, crdt,
                                       (struct cell_name){ITEM_STREAM, buf_bytes(&group)})
                 ->reg)) {
        site_feed_report_stream_element(b, buf_bytes(&group));
        report_consumers(b, buf_bytes(&group));
    }
    buf_free(&group);
}

void site_feed_report_revealed_consumers(struct site_feed_builder *b, const struct effect *e)
{
    if (!b->is_full || e->kind != EFFECT_PUT || e->field.at[0] != PART_GROUPS) return;
    /* Only a new ordinary version, or a renewal that has outlived those, makes a group appear. */
    const struct cell *c = site_collection_load_cell(b->shard->site, &b->key.stored.crdt,
                                                     (struct cell_name){ITEM_STREAM, e->field});
    if (stream_amendment_value(e->value).len < e->value.len &&
        stream_amendment_has_kind(&c->reg, STREAM_VERSION_ORDINARY))
        return;
    report_consumers(b, e->field);
}

void site_feed_report_stream_element(struct site_feed_builder *b, struct bytes field)
{
    const struct tree *tree = &open_stream(b)->tree;
    const uint8_t part = field.at[0];
    struct tree_element e;

    /* A group that has survived a concurrent DEL may be all that is left of the stream. */
    if (part == PART_HEAD || (part == PART_GROUPS && !tree_find(tree, STREAM_HEAD_FIELD, &e)))
        b->key.needs_stream_head = true;
    if (part == PART_HEAD || (part != PART_ENTRIES && !b->is_full)) return;
    const bool exists = tree_find(tree, field, &e);
    e.key = field;
    if (exists)
        put_stored_element(b, &e);
    else
        put_removal(b, field);
    if (part != PART_ENTRIES) return;
    b->key.needs_stream_head |= b->is_full || !exists;
    note_reported_entry(&b->key, field);
}

bool site_feed_report_stream(struct site_feed_builder *b, struct bytes from, struct buf *resume_at)
{
    static const uint8_t groups[] = {PART_GROUPS}, entries[] = {PART_ENTRIES};
    const struct tree *tree = &open_stream(b)->tree;
    const struct bytes first = {b->is_full ? groups : entries, 1};
    struct tree_iter walk;
    struct tree_element e;
    bool found;

    tree_seek(&walk, tree, bytes_compare(from, first) < 0 ? first : from);
    for (uint64_t n = 0; (found = tree_next(&walk, &e)) && (n == 0 || site_feed_has_budget(b));
         n++) {
        if (e.key.at[0] != PART_OWNED) put_stored_element(b, &e);
        b->units_left--;
    }
    if (found) buf_put(resume_at, e.key.at, e.key.len);
    tree_iter_close(&walk);
    b->key.needs_stream_head |= !found;
    return !found;
}

static void report_groups_past_entry(struct site_feed_builder *b, struct stream_id id)
{
    struct stream_walk w;

    stream_seek(&w, &open_stream(b)->tree, &(struct stream_key){.part = PART_GROUPS});
    while (stream_walk_next(&w))
        if (!stream_id_less(crdt_stream_group_position(w.element.value).group.last_delivered_id,
                            id))
            put_stored_element(b, &w.element);
    stream_walk_end(&w);
}

void site_feed_finish_stream(struct site_feed_builder *b)
{
    struct site_feed_key *k = &b->key;
    struct stream_head head = stream_head_decode(open_stream(b)->head);

    if (k->has_stream_entries && b->is_full) report_groups_past_entry(b, k->lowest_entry_id);
    head.length = head.shapes.len = 0;
    if (k->needs_stream_head)
        put_element(b, STREAM_HEAD_FIELD, stream_head_encode(&b->scratch, &head));
    k->has_stream_entries = k->needs_stream_head = false;
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Stores several new entries of a stream together. See stream_batch.h. */
#include "data/multi/stream_batch.h"

#include "data/multi/crdt_bulk.h"
#include "data/multi/crdt_stream.h"

enum { BATCH_BYTES_MAX = 64 << 10 };

bool stream_batch_begin(struct stream_batch *batch, const struct crdt_collection *b)
{
    /* Only hidden elements and pending bulk writes leave cells that the ordinary stream lacks. */
    if (b->bulk.n_pending > 0 || b->bulk.scan != NULL ||
        b->bulk.hidden[ITEM_STREAM - ITEM_HASH].n > 0)
        return false;
    batch->last_id =
        stream_head_decode(crdt_collection_visible_tree(b, ITEM_STREAM)->c.head).last_id;
    return true;
}

bool stream_batch_add(struct stream_batch *batch, const struct effect *e)
{
    struct stream_key key;

    if (batch->entries.len > BATCH_BYTES_MAX || e->value.len >= TREE_EXTERNAL_BYTES_MIN ||
        !stream_key_decode(e->field, &key) || key.part != PART_ENTRIES ||
        !stream_id_less(batch->last_id, key.id))
        return false;
    buf_put_blob(&batch->entries, e->field);
    buf_put_blob(&batch->entries, e->value);
    batch->last_id = key.id;
    return true;
}

/* Returns whether a new last entry can change the last delivered ID of a group (S4 in
 * crdt_stream.h). */
static bool has_group_after_last_id(const struct crdt_collection_tree *t)
{
    const struct stream_head head = stream_head_decode(t->c.head);
    struct stream_walk w;
    bool found = false;

    if (t->c.tree.count == head.length) return false;
    stream_seek(&w, &t->c.tree, &(struct stream_key){.part = PART_GROUPS});
    while (!found && stream_walk_next(&w))
        found = stream_id_less(head.last_id,
                               crdt_stream_group_position(w.element.value).group.last_delivered_id);
    stream_walk_end(&w);
    return found;
}

/* Returns whether the entries of a batch can be stored a page at a time. That splits pages at other
 * moments than single writes do, and a replay may divide the entries into other batches. The first
 * split gives a tree its id, which must be the same in a replay, so both trees need an id
 * already. */
static bool can_append_pages(const struct crdt_collection *b, const struct crdt_collection_tree *t)
{
    return b->cells.c.id.entry != 0 && t->c.id.entry != 0 && !has_group_after_last_id(t);
}

void stream_batch_apply(struct stream_batch *batch, struct crdt_collection *b,
                        struct value_version version, struct writer_table *writers)
{
    if (batch->entries.len == 0) return;

    struct crdt_collection_tree *t = crdt_collection_tree(b, ITEM_STREAM);
    const struct bytes entries = buf_bytes(&batch->entries);
    const struct cell model = {.reg = {.mem = b->mem, .n = 1, .cap = 1, .at = &version}};
    struct cell_name name = {.type = ITEM_STREAM};
    struct cursor in = cursor_of(entries);

    batch->entries.len = 0;
    if (can_append_pages(b, t)) {
        crdt_collection_add_cells(b, ITEM_STREAM, entries, &model, writers);
        stream_append_entries(&t->c, entries, batch->last_id, version.dot);
        crdt_bulk_on_cell_stored(b, name, &model);
        return;
    }
    while (get_blob(&in, &name.field) && get_blob(&in, &version.value))
        crdt_collection_replace_cell(b, name, 0, &model, writers);
}

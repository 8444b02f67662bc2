/* SPDX-License-Identifier: Apache-2.0 */
/* Reads and writes the cells of a MODE multi shard in its store. A cell is the CRDT state
 * of one key or element. A key is either a plain string with one cell, or a CRDT
 * collection with many (data/multi/crdt_collection.h).
 *
 *      store_crdt_collection_open(&sb, store, key, index, now);
 *      crdt_collection_put_cell(&sb.crdt, name, &cell, writers);
 *      store_crdt_collection_stage(&sb);
 *
 * The store holds a CRDT collection as an item of type ITEM_STRING while the key is
 * visible to clients, and otherwise as ITEM_TOMBSTONE (a tombstone). The item's expiry time is
 * the earliest time at which a cell needs cleanup, such as tombstone removal, or an
 * enum crdt_work. A checkpoint that uses several transactions writes all CRDT collections in the
 * last one. Log replay after a restart therefore finds each of them in exactly the state to which
 * the entries were first applied. */
#pragma once

#include "data/multi/crdt_bulk.h"
#include "store/store.h"

struct store_crdt_collection {
    struct crdt_collection crdt;
    struct store *store;
    struct bytes key;
    struct key_position position;
    bool was_visible;
    /* The expiry time of the opened record, or -1 if the key was a plain string. */
    int64_t old_cleanup_ms;
    /* The caller may set this after opening if the log entry will be logged in any case, and no
     * checkpoint can start until then. The record and the pages are then changed in the memtable
     * if they keep their place, instead of being staged. */
    bool may_change_memtable;
};

/* Opens `key` as a CRDT collection, to be changed by log entry `index`. If the key is
 * stored as a plain string, the string becomes part of a CRDT collection, and the key
 * keeps that storage format afterwards. */
void store_crdt_collection_open(struct store_crdt_collection *sb, struct store *s, struct bytes key,
                                struct log_index index, struct wall_time now);
/* Adds the changed CRDT collection to the store as an uncommitted (staged) change, and
 * closes `sb`. */
void store_crdt_collection_stage(struct store_crdt_collection *sb);
/* Opens an item that is a CRDT collection, for reading only. Close `sb` with
 * crdt_collection_close(). */
void store_crdt_collection_open_item(struct store_crdt_collection *sb, struct store *s,
                                     const struct item *item);

/* Reads the cell (CRDT state) of the element `name` of a key. The key may be a plain
 * string or a CRDT collection. Returns false if there is no such cell. A large value is
 * copied into the buffer `scratch`. */
bool store_read_cell(struct store *s, struct bytes key, struct cell_name name, struct buf *scratch,
                     struct encoded_cell *out);

/* An iterator over all cells (the CRDT state of each key and element) of a store.
 * Initialize the iterator with zeros, and do not change the store during the
 * iteration. */
struct cell_iter {
    struct key_position position;
    uint32_t skip;
    uint64_t rank;
    bool is_paused;
};
struct stored_cell {
    struct bytes key;
    struct cell_name name;
    struct encoded_cell bytes;
};
/* Gets the CRDT state of the next key or element, including tombstones. Returns false at
 * the end, or with w->is_paused set after passing many deleted records. A large value is
 * copied into the buffer `scratch`. */
bool store_next_cell(struct store *s, struct cell_iter *w, struct buf *scratch,
                     struct stored_cell *out);
/* Applies the key's pending bulk writes (data/multi/crdt_bulk.h) to a cell that store_read_cell()
 * or store_next_cell() has read into `scratch`. */
void store_cell_apply_bulk_writes(struct store *s, struct stored_cell *cell,
                                  struct cell_format format, struct buf *scratch);

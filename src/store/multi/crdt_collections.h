/* SPDX-License-Identifier: Apache-2.0 */
/* Reads and writes the cells of a MODE multi shard in its store. A cell is the CRDT state
 * of one key or element. A key is either a plain string with one cell, or a CRDT
 * collection with many (data/multi/crdt_collection.h).
 *
 *      store_crdt_collection_open(&sb, store, key, index, now);
 *      crdt_collection_put(&sb.crdt, name, &cell, writers);
 *      store_crdt_collection_stage(&sb);
 *
 * The store holds a CRDT collection as an item of type ITEM_STRING while the key is
 * visible to clients, and otherwise as ITEM_MARK (a tombstone). The item's expiry time is
 * the earliest time at which a cell needs cleanup, such as tombstone removal, or an
 * enum crdt_work. A checkpoint that uses several transactions writes all CRDT collections in the last one.
 * Log replay after a restart therefore finds each of them in exactly the state to which
 * the entries were first applied. */
#pragma once

#include "data/multi/crdt_mass.h"
#include "store/store.h"

struct store_crdt_collection {
    struct crdt_collection crdt;
    struct store *store;
    struct bytes key;
    bool was_key;
};

/* Opens `key` as a CRDT collection, to be changed by log entry `index`. If the key is
 * stored as a plain string, the string becomes part of a CRDT collection, and the key
 * keeps that storage format afterwards. */
void store_crdt_collection_open(struct store_crdt_collection *sb, struct store *s, struct bytes key,
                                struct log_index index, struct wall now);
/* Adds the changed CRDT collection to the store as an uncommitted (staged) change, and
 * closes `sb`. */
void store_crdt_collection_stage(struct store_crdt_collection *sb);
/* Opens an item that is a CRDT collection, for reading only. Close `sb` with
 * crdt_collection_close(). */
void store_crdt_collection_read(struct store_crdt_collection *sb, struct store *s,
                                const struct item *item);

/* Reads the cell (CRDT state) of the element `name` of a key. The key may be a plain
 * string or a CRDT collection. Returns false if there is no such cell. A large value is
 * copied into the buffer `room`. */
bool store_cell(struct store *s, struct bytes key, struct cell_name name, struct buf *room,
                struct cell_bytes *out);

/* An iterator over all cells (the CRDT state of each key and element) of a store.
 * Initialize the iterator with zeros, and do not change the store during the
 * iteration. */
struct cell_walk {
    struct key_place place;
    uint32_t skip;
    uint64_t rank;
};
struct cell_found {
    struct bytes key;
    struct cell_name name;
    struct cell_bytes bytes;
};
/* Gets the CRDT state of the next key or element, including tombstones. Returns false at
 * the end. A large value is copied into the buffer `room`. */
bool store_next_cell(struct store *s, struct cell_walk *w, struct buf *room,
                     struct cell_found *out);
/* Applies the key's pending mass writes (data/multi/crdt_mass.h) to a cell that
 * store_cell() or store_next_cell() has read into `room`. */
void store_cell_catch_up(struct store *s, struct cell_found *cell, struct cell_format format,
                         struct buf *room);

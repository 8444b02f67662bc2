/* SPDX-License-Identifier: Apache-2.0 */
/* bundles - the cells of a multi-master shard in its store, whether a key has one or is a bundle
 * (data/multi/crdt_collection.h).
 *
 *     store_crdt_collection_open(&sb, store, key, index, now);       a string becomes a bundle, and stays one
 *     crdt_collection_put(&sb.bundle, name, &cell, writers);
 *     store_crdt_collection_stage(&sb);
 *
 * A bundle's item is of type ITEM_STRING while it counts as a key, else ITEM_MARK; its deadline is when its
 * first cell is due.  A checkpoint in parts writes it last, as all collections.  So a start changes it
 * from exactly the state that the log's entries had met.
 */
#pragma once

#include "data/multi/crdt_collection.h"
#include "store/store.h"

struct store_crdt_collection {
    struct crdt_collection crdt;
    struct store *store;
    struct bytes key;
    bool was_key;
};

void store_crdt_collection_open(struct store_crdt_collection *sb, struct store *s,
                                struct bytes key, struct log_index index,
                                struct wall now);
void store_crdt_collection_stage(struct store_crdt_collection *sb); /* and closes it */
/* Of an item that is one, to be read alone; crdt_collection_close() ends that. */
void store_crdt_collection_read(struct store_crdt_collection *sb, struct store *s,
                                const struct item *item);

/* As crdt_collection_get(), of any key. */
bool store_cell(struct store *s, struct bytes key, struct cell_name name,
                struct buf *room, struct cell_bytes *out);

/* A walk over all cells of a store that does not change.  It begins as zeroes. */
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
bool store_next_cell(struct store *s, struct cell_walk *w, struct buf *room,
                     struct cell_found *out);

/* False: no bundle is larger than its record. */
bool store_may_have_pages(struct store *s);

/* SPDX-License-Identifier: Apache-2.0 */
/* Reads a site's checkpoint as the records of a state transfer (site_transfer.h). There is
 * one record for each cell:
 *
 *      u8 type, blob key, blob field (omitted for a string; see
 *      data/multi/crdt_collection.h), blob meta, blob value
 *
 * From feature level 5, the items that describe a resharding's sources follow (reshard/batch.h):
 *
 *      u8 0, blob key, blob value
 *
 * A cell refers to writers by their index in a table, and each site has its own table. A
 * differential transfer needs equal bytes for equal cells. So the sender encodes its
 * cells with the receiver's table, extended by the writers that only the sender knows. */
#pragma once

#include "shard/catch_up/ranges.h"
#include "store/crdt_collections.h"

struct site_record_reader {
    struct store *store;
    struct cell_format format; /* The format of the stored cells. */
    /* The table of writer ids with which records are encoded; NULL to keep the stored cells'
     * table. */
    struct writer_table *writers;
    struct bytes first; /* A record that precedes the cells, or empty. */
    struct cell_iter walk;
    uint64_t count; /* The number of cells that were read. */
    bool has_ended;
    /* Where the scan of the system items continues, after the last cell. */
    struct key_walk items;
    struct cell cell;
    struct buf record, value_buf, meta, value_encoded;
};

/* Returns a reader at the first cell of `store`. */
struct site_record_reader site_records_new(struct mem *mem, struct store *store,
                                           struct cell_format format);
void site_records_free(struct site_record_reader *r);
/* Appends the next cell's record to `out`, and sets *cell to that cell. Returns false at
 * the end. */
bool site_records_append_next(struct site_record_reader *r, struct buf *out,
                              struct stored_cell *cell);
/* Returns a source of the reader's records. */
struct record_source site_records_source(struct site_record_reader *r);
/* Returns whether a state transfer includes this system item: a stream record or term history from
 * a resharding, or a record of an import (mirror.h). */
bool site_is_transferred_item(struct bytes key);
/* Adds to `to` the writers of `from` that it lacks, in their order. */
void site_records_add_writers(struct writer_table *to, const struct writer_table *from);

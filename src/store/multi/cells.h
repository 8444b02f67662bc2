/* SPDX-License-Identifier: Apache-2.0 */
/* Decodes the cells of a MODE multi shard directly from a checkpoint. A cell is the CRDT
 * state of one key or element (crdt/cell.h). Two users cannot go through the running
 * replica: a digest, which runs on the job thread, and a backup, which may outlive the
 * replica.
 *
 *      cells_load(cells, kv.ops, reader, gen, &at, &record);   result: cells->cell
 *
 * The loaded cell points into the reader's data and into `whole`. */
#pragma once

#include "data/multi/crdt_collection.h"
#include "store/disk/record.h"

struct cells {
    /* A separate allocator account, because only the event loop may use the server's
     * account. */
    struct mem mem;
    struct mem *of; /* The allocator that this struct came from. */
    struct writers writers;
    struct cell cell, element;
    struct buf whole;  /* Buffer for a multi-version value that is stored in pieces. */
    uint64_t position; /* A hash that identifies the set of writes in the checkpoint. */
    int64_t from_ms;   /* Data that expires before this time is ignored. */
};

/* Creates a decoder with a copy of the shard's writer table. `lww` selects
 * last-writer-wins. */
struct cells *cells_new(struct mem *mem, bool lww, const struct writers *writers);
/* Frees the decoder. */
void cells_free(struct cells *c);
/* Decodes the record `r` into c->cell. For a CRDT collection, decodes the key's string
 * cell. If the cell has a single version that is stored in pieces, the value's bytes are
 * not loaded. */
void cells_load(struct cells *c, const struct kv_ops *ops, struct kv_reader *reader,
                uint32_t gen, const struct data_key *at, const struct record *r);
/* Returns the combined cell_digest() of the element and header cells of a CRDT
 * collection. The result does not depend on how the cells are divided into pages. */
uint64_t cells_digest(struct cells *c, const struct kv_ops *ops, struct kv_reader *reader,
                      uint32_t gen, const struct record *r, struct cell_digest *d);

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
    /* An allocator with its own byte counters. The decoder can run on the job thread, and
     * only the event loop may update the counters of the server's allocator. */
    struct mem mem;
    struct mem *of; /* The allocator that this struct came from. */
    struct writers writers;
    struct cell cell, element;
    /* Buffer for a large value with several concurrent versions, assembled from the 1 MB
     * pieces in the storage engine. */
    struct buf whole;
    uint64_t position; /* A hash that identifies the set of writes in the checkpoint. */
    int64_t from_ms;   /* Data that expires before this time is ignored. */
};

/* Creates a decoder of CRDT state. The decoder copies `writers`, the shard's table of the
 * replicas that have written. `lww` selects last-writer-wins. */
struct cells *cells_new(struct mem *mem, bool lww, const struct writers *writers);
/* Frees the decoder. */
void cells_free(struct cells *c);
/* Decodes the CRDT state in the record `r` into c->cell. For a CRDT collection, decodes
 * only the state of the key's string value. A value above 1 MB that has a single version
 * is not loaded; the result then has only its length. */
void cells_load(struct cells *c, const struct kv_ops *ops, struct kv_reader *reader,
                uint32_t gen, const struct data_key *at, const struct record *r);
/* Returns a hash of the CRDT state of a collection: the combined cell_digest() of all
 * elements and of the header of each collection type. The result does not depend on how
 * the elements are divided into B+tree pages. */
uint64_t cells_digest(struct cells *c, const struct kv_ops *ops, struct kv_reader *reader,
                      uint32_t gen, const struct record *r, struct cell_digest *d);

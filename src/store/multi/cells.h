/* SPDX-License-Identifier: Apache-2.0 */
/* cells - the items of a multi-master shard as of a checkpoint, for those that read them without its
 * replica: a digest, on the thread of jobs, and a backup, which may outlive it.
 *
 *     cells_load(cells, &kv, reader, gen, &at, &record);      now cells->cell is that of the key
 *
 * Owner    the caller; what is loaded is borrowed from the reader and from `whole`
 */
#pragma once

#include "data/multi/crdt_collection.h"
#include "store/disk/record.h"

struct cells {
    struct mem mem; /* its own account, since the loop's belongs to the loop */
    struct mem *of; /* that this lies in */
    struct writers writers;
    struct cell cell, element;
    struct buf whole;  /* several versions that lay in pieces */
    uint64_t position; /* stands for all that the checkpoint has seen */
    int64_t from_ms;   /* what is over before this is left out */
};

struct cells *cells_new(struct mem *mem, bool lww, const struct writers *writers);
void cells_free(struct cells *c);
/* The value of a version alone is left where it is, if it lies in pieces.  Of a bundle its string is loaded. */
void cells_load(struct cells *c, const struct kv_ops *ops, struct kv_reader *reader,
                uint32_t gen, const struct data_key *at, const struct record *r);
/* Of a bundle: the sum of cell_digest() over its collections, whatever their pages are. */
uint64_t cells_digest(struct cells *c, const struct kv_ops *ops, struct kv_reader *reader,
                      uint32_t gen, const struct record *r, struct cell_digest *d);

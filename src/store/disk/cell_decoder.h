/* SPDX-License-Identifier: Apache-2.0 */
/* Decodes the cells of a MODE multi shard directly from a checkpoint. A cell is the CRDT
 * state of one key or element (crdt/cell.h). Two callers cannot use the running replica
 * for this: the job that hashes the shard's data (the digest), which runs on a background
 * thread, and a backup, which may outlive the replica.
 *
 *      cell_decoder_load(cells, &from, &at, &record);   result: cells->cell
 *
 * The loaded cell points into the data of the read transaction `reader` and into the
 * buffer cells->value_buf. */
#pragma once

#include "data/multi/crdt_collection.h"
#include "store/disk/checkpoint_reader.h"

struct cell_decoder {
    /* An allocator with its own byte counters. The decoder can run on a background
     * thread, and only the event loop may update the counters of the server's
     * allocator. */
    struct mem mem;
    struct mem *parent_mem; /* The allocator that this struct came from. */
    struct writer_table writers;
    struct cell cell, element;
    /* Buffer for a large value with several concurrent versions, assembled from the 1 MB
     * pieces in the storage engine. */
    struct buf value_buf;
    struct buf expanded;      /* The bytes of the strings that are stored in chunks. */
    uint64_t position;        /* A hash that identifies the set of writes in the checkpoint. */
    int64_t expiry_cutoff_ms; /* Data that expires before this time is ignored. */
    bool has_whole_documents; /* The keyspace has DOCUMENTS whole. */
};

/* Creates a decoder of CRDT state. The decoder copies `writers`, the shard's table of the
 * replicas that have written. `lww` selects last-writer-wins. */
struct cell_decoder *cell_decoder_new(struct mem *mem, bool lww,
                                      const struct writer_table *writers);
void cell_decoder_free(struct cell_decoder *c);
/* Decodes the CRDT state in the record `r` into c->cell. A key in the multi-element form (a CRDT
 * collection) can hold a string value in addition to its elements; only that string's state is
 * decoded. A value above 1 MB that has a single version is not loaded; the result then has only its
 * length. */
void cell_decoder_load(struct cell_decoder *c, struct checkpoint_reader *from,
                       const struct data_key *at, const struct item_record *r);
/* Appends the texts of the whole JSON document in the stored record `r`, as blobs with the latest
 * last. Appends nothing if the document has only one version. */
void cell_decoder_put_documents(struct cell_decoder *c, struct checkpoint_reader *from,
                                const struct item_record *r, struct buf *out);
/* Returns a hash of the CRDT state of the multi-element key in `r`. The hash combines the
 * cell_digest() of every element and of the header that the key has for each data type
 * (hash, set and so on). The result does not depend on how the elements are divided into
 * B+tree pages. */
uint64_t cell_decoder_hash_collection(struct cell_decoder *c, struct checkpoint_reader *from,
                                      const struct item_record *r, struct cell_digest_params *d);

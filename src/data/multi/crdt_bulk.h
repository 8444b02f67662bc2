/* SPDX-License-Identifier: Apache-2.0 */
/* Applies bulk writes (crdt/bulk_write.h) to a CRDT collection (crdt_collection.h) of any size.
 *
 * Commands read only the ordinary collection, so a bulk write takes effect by replacing that
 * collection with one that holds only the "survivors": the elements that stay visible because of
 * concurrent writes. The cells are updated later:
 *
 *  1. The collection records which range of sequence numbers each writer has among the
 *     visible elements (struct writer_span). If the bulk write covers all spans, there
 *     are no survivors. Otherwise a "scan" collects them in steps, before the bulk write
 *     is applied. Writes that arrive during the scan update the survivors too.
 *  2. The bulk write replaces the ordinary collection and becomes "pending". Whoever
 *     reads a cell applies the pending writes to the decoded copy. The key numbers its
 *     bulk writes, and a stored cell records the number of the last one that it includes.
 *  3. A "pass" over all cells stores their new state, in steps. The bulk writes that were
 *     pending at the start of the pass are then dropped.
 *
 * The state of these steps follows the trees in the key's record (feature level 4):
 *
 *    for each type with elements: u8 (1: the spans are incomplete), varint count, and for
 *        each span u64 writer, varint first, varint last - first
 *    then, only if the key has had a bulk write, a scan, hidden elements or resets:
 *        u8 (1: B5 has entries), for each type the version vector `hidden`,
 *        varint `last_write_number`, varint number of pending writes, and for each of
 *        them u8 type and bulk_write_encode()
 *        if any is pending: varint log index, varint time, varint `pass_upto`, blob cursor
 *        u8 type of the scan or 0; for a scan u8 done, bulk_write_encode(), blob cursor, the
 *        survivors as a blob, and their spans */
#pragma once

#include "data/multi/crdt_collection.h"

/* What is needed to decode and encode the cells of a shard. */
struct cell_format {
    struct writer_table *writers;
    bool lww;
};

/* Returns true if the per-writer ranges of sequence numbers (spans) prove that the bulk write
 * leaves no element of this type visible. Otherwise a scan must find out. */
bool crdt_bulk_covers_all_elements(const struct crdt_collection *b, enum item_type type,
                                   const struct bulk_write *w);
/* Returns whether a bulk write that hides elements of this type is pending. If so, sets the expiry
 * time and the time of hiding in `out` to those of the `nth` such write. */
bool crdt_bulk_find_pending_hide(const struct crdt_collection *b, enum item_type type, uint32_t nth,
                                 struct crdt_hidden_element *out);
/* Applies to `c` the pending bulk writes that it does not include yet. `c` is the decoded form of
 * the stored cell `bytes`. Returns whether `c` changed. */
bool crdt_bulk_apply_pending(const struct crdt_collection *b, struct cell_name name,
                             const struct encoded_cell *bytes, struct cell *c);

/* Starts a scan for the elements that stay visible after the bulk write `w`. Abandons any other
 * scan of the key. */
void crdt_bulk_begin_scan(struct crdt_collection *b, enum item_type type,
                          const struct bulk_write *w);
/* Applies a bulk write. If elements survive the write and no scan has collected them, this function
 * collects them first, in time proportional to the visible elements. `is_local` means that this
 * replica is creating the write, so no element survives. */
void crdt_bulk_apply(struct crdt_collection *b, enum item_type type, const struct bulk_write *w,
                     bool is_local, struct cell_format format);
/* Advances the scan for surviving elements by about `n_cells` cells. Does nothing if there is no
 * scan. */
void crdt_bulk_continue_scan(struct crdt_collection *b, uint64_t n_cells,
                             struct cell_format format);
/* Applies the pending bulk writes to about `n_cells` more stored cells. If `stable_ms` is not 0,
 * all pending writes are causally stable at that time, so no tombstones are stored. */
void crdt_bulk_continue_pass(struct crdt_collection *b, uint64_t n_cells, int64_t stable_ms,
                             struct cell_format format);

/* The background work that a key needs next, most urgent first. While a key needs work, this value
 * is stored as the key's cleanup time, so that the key comes first in the store's expiry index. */
enum crdt_work { CRDT_WORK_RESETS = 1, CRDT_WORK_PASS, CRDT_WORK_NONE };
/* Returns the background work that the key needs next. */
enum crdt_work crdt_bulk_next_work(const struct crdt_collection *b);

/* ---- shared between crdt_bulk.c, crdt_collection.c and crdt_record.c ---- */

/* Initializes b->bulk and the spans from the bytes after the trees in a key's record. */
void crdt_bulk_open(struct crdt_collection *b, struct cursor in, uint32_t n_types);
/* Returns the number of types that the key's record must list. */
uint32_t crdt_collection_count_stored_types(const struct crdt_collection *b);
/* Appends the bytes that crdt_bulk_open() reads. */
void crdt_bulk_encode(const struct crdt_collection *b, struct buf *out);
/* Frees the memory of b->bulk. */
void crdt_bulk_close(struct crdt_collection *b);
/* Updates the bookkeeping for bulk writes after the cell `c` was stored for the element `name`: the
 * per-writer spans, the version vector of hidden elements, and the scan's survivors. */
void crdt_bulk_on_cell_stored(struct crdt_collection *b, struct cell_name name,
                              const struct cell *c);

/* Opens the stored collection `value` as one of the trees of `b`. */
void crdt_tree_open(struct crdt_collection *b, struct crdt_collection_tree *t, struct bytes value);
/* Lets the following changes of the tree edit its root without allocating memory. */
void crdt_tree_begin_change(struct crdt_collection_tree *t);
/* Appends the tree as a blob. */
void crdt_tree_encode(const struct crdt_collection_tree *t, struct buf *out);
/* Frees the memory of an open tree. */
void crdt_tree_close(struct crdt_collection_tree *t);
/* Puts the element's visible value into the ordinary collection `t`, or removes the
 * element there if the cell `c` has no such value. */
void crdt_tree_update_element(struct crdt_collection_tree *t, struct cell_name name,
                              const struct cell *c);
/* Updates the cleanup time of the cell that holds a collection's TTL (the head), after the
 * collection became empty or non-empty (B3 in crdt_collection.h). `had_elements` describes the
 * earlier state. */
void crdt_collection_reschedule_cleanup(struct crdt_collection *b, enum item_type type,
                                        bool had_elements);

/* SPDX-License-Identifier: Apache-2.0 */
/* Reads the records of one checkpoint for a digest or a backup, which must see all of the
 * data or fail. A read that meets a corrupt or missing record saves the record's key and
 * leaves through `unwind`, so call these functions inside unwind_try(). */
#pragma once

#include "base/unwind.h"
#include "store/disk/checkpoint_iter.h"
#include "tree/tree.h"

struct checkpoint_reader {
    struct checkpoint_iter iter;
    struct unwind unwind;
    struct engine_key corrupt_key; /* The key of the record that could not be read, or empty. */
};

/* The records that kv_ops.release() must not free, because up to five iterators over one collection
 * still point into them. */
struct pinned_records {
    const void *at[2 + 5 * (TREE_LEVELS_MAX + 1)];
    uint32_t n;
};
/* Adds the pages from the root of a tree to the position of `iter`. */
void pinned_records_add_path(struct pinned_records *pinned, const struct tree_iter *iter);
/* Frees the records that the reader has returned, except the pinned records. */
void checkpoint_release_records(struct checkpoint_reader *from,
                                const struct pinned_records *pinned);

/* Reads the record of an item that must exist. */
void checkpoint_read_item(struct checkpoint_reader *from, const struct data_key *at,
                          struct item_record *out);
/* Returns page `number` of a collection. For a value that is stored in pieces, the result
 * has only a length. */
struct bytes checkpoint_read_page(struct checkpoint_reader *from, struct tree_id id,
                                  uint64_t number);
/* Returns piece `n` of an item's value, which has `length` bytes in all. */
struct bytes checkpoint_read_piece(struct checkpoint_reader *from, const struct data_key *at,
                                   uint64_t length, uint32_t n);
/* Appends all pieces of an item's large value, which has `length` bytes, to `out`. */
void checkpoint_read_pieces(struct checkpoint_reader *from, const struct data_key *at,
                            uint64_t length, struct buf *out);

/* Like checkpoint_read_piece(), for the value that is stored as page `number` of a collection. */
struct bytes checkpoint_read_page_piece(struct checkpoint_reader *from, struct tree_id id,
                                        uint64_t number, uint64_t length, uint32_t n);
/* Aborts the read through `unwind`, because the record with the key `key` cannot be decoded. */
[[noreturn]] void checkpoint_fail_on_record(struct checkpoint_reader *from, struct bytes key);
/* Aborts the read through `unwind`, because a record that must exist was not found. */
[[noreturn]] void checkpoint_fail_missing(struct checkpoint_reader *from);

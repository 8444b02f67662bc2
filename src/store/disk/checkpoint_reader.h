/* SPDX-License-Identifier: Apache-2.0 */
/* Reads the records of one checkpoint for a digest or a backup, which must see all of the
 * data or fail. A read that meets a corrupt or missing record saves the record's key and
 * leaves through `unwind`, so call these functions inside unwind_try(). */
#pragma once

#include "base/unwind.h"
#include "store/disk/record.h"

struct checkpoint_reader {
    const struct kv_ops *ops;
    struct kv_reader *reader;
    uint32_t gen;
    struct unwind unwind;
    struct ekey corrupt; /* The key of the record that could not be read, or empty. */
};

/* Decodes the item record that an iteration has returned as `key` and `value`. */
void checkpoint_decode(struct checkpoint_reader *from, struct bytes key,
                       struct bytes value, struct data_key *at, struct record *out);
/* Reads the record of an item that must exist. */
void checkpoint_item(struct checkpoint_reader *from, const struct data_key *at,
                     struct record *out);
/* Returns page `number` of a collection. For a value that is stored in pieces, the result
 * has only a length. */
struct bytes checkpoint_page(struct checkpoint_reader *from, struct tree_id id,
                             uint64_t number);
/* Returns piece `n` of an item's value, which has `length` bytes in all. */
struct bytes checkpoint_piece(struct checkpoint_reader *from, const struct data_key *at,
                              uint64_t length, uint32_t n);
/* Like checkpoint_piece(), for the value that is stored as page `number` of a collection. */
struct bytes checkpoint_page_piece(struct checkpoint_reader *from, struct tree_id id,
                                   uint64_t number, uint64_t length, uint32_t n);
/* Fails because a record that must exist was not found. */
_Noreturn void checkpoint_fail_missing(struct checkpoint_reader *from);

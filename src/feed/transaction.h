/* SPDX-License-Identifier: Apache-2.0 */
/* Finds the cross-shard transaction that a log entry commits, for the fields `txn` and
 * `shards`. Such an entry stores the transaction's DONE record (shard/txn/txn.h). */
#pragma once

#include "feed/job.h"
#include "shard/txn/txn.h"

struct feed_transaction {
    struct cursor effects; /* The effects that are not searched yet. */
    struct txn_record_key key;
    struct buf record; /* The parts of the DONE record that were found. */
    bool is_found;
    struct buf texts; /* The text of the fields `txn` and `shards`. */
};

/* Returns the state for searching any number of entries. */
struct feed_transaction feed_transaction_new(struct mem *mem);
/* Frees the buffers. */
void feed_transaction_free(struct feed_transaction *t);
/* Starts to search `payload`, which must stay valid until the search has ended. */
void feed_transaction_begin(struct feed_transaction *t, struct bytes payload);
/* Continues the search, and subtracts the work from *budget. Returns true if the search has
 * ended and some of the budget is left. */
MUST_USE bool feed_transaction_step(struct feed_transaction *t, size_t *budget);
/* Returns whether the entry commits a transaction. */
static inline bool feed_transaction_is_found(const struct feed_transaction *t)
{
    return t->is_found;
}
/* Adds the fields `txn` and `shards` if the log entry commits a transaction. `self` is the entry's
 * shard. The values are valid until the next search. */
void feed_transaction_add_fields(struct feed_transaction *t, struct group_id self,
                                 struct feed_entry_fields *fields);

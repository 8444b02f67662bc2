/* SPDX-License-Identifier: Apache-2.0 */
/* Finds a shard's numbered transaction records (txn.h), and chooses the number of a new one. */
#pragma once

#include "shard/txn/txn.h"

struct record_numbers {
    struct open_txn **records; /* Element i has the record with the number i + 1, or NULL. */
    uint32_t cap;
    uint32_t first_unused; /* No element of `records` before this one is NULL. */
    struct dlist finished; /* The records that may be overwritten, newest last. */
};

/* Frees the table, but not the records. */
void record_numbers_free(struct record_numbers *t, struct mem *mem);
/* Returns the record with this number, or NULL. */
struct open_txn *record_numbers_find(const struct record_numbers *t, uint32_t number);
/* Adds a record whose number is unused. */
void record_numbers_add(struct record_numbers *t, struct mem *mem, struct open_txn *o);
/* Removes a record. If `is_overwritten` is set, the caller adds another record with that number. */
void record_numbers_remove(struct record_numbers *t, struct open_txn *o, bool is_overwritten);
/* Returns the number of the newest finished record, or else the lowest unused number. Both choices
 * keep the set of numbers small. */
uint32_t record_numbers_choose(struct record_numbers *t);

/* SPDX-License-Identifier: Apache-2.0 */
/* Measures the data size (data_size.h) of a MODE multi replica's committed state.
 *
 * The replicas have no common log that could hold the size. So each store counts its data after it
 * has been opened, and then follows its own commits.
 *
 * A deleted key does not count, although its tombstones stay until every replica has received the
 * delete. Otherwise eviction could free nothing during a partition. The tombstones of a collection
 * are in pages, so the bytes of the pages are summed for each tree. */
#pragma once

#include "store/data_size.h"

struct node;

/* Starts to measure the store, or continues an incomplete count by about `steps` items. */
void replica_size_continue_count(struct store *s, uint32_t steps);
/* Returns the size. `counted_upto` is DATA_SIZE_COMPLETE, or 0 while the count is incomplete. */
struct data_size replica_size_get(const struct store *s);
/* Stops measuring the store. */
void replica_size_free(struct store *s);
/* Adds the change that committing `n` is about to make. The store must be measured. */
void replica_size_on_commit(struct store *s, const struct node *n);

/* SPDX-License-Identifier: Apache-2.0 */
/* Measures the data size of a store, which shard/evict/limit.h defines. The store does not keep the
 * size. The caller counts the existing data once, and then adds the changes of each log entry.
 *
 * The count proceeds in the order of sort positions while writes continue. A change counts only if
 * the count has passed its sort position, because otherwise the count will see the result. */
#pragma once

#include "store/store.h"

enum { DATA_SIZE_PER_KEY = 64 };
#define DATA_SIZE_COMPLETE UINT64_MAX

/* All zeros means that nothing has been counted. */
struct data_size {
    uint64_t bytes; /* The size of the items whose sort positions are below `counted_upto`. */
    uint64_t counted_upto; /* DATA_SIZE_COMPLETE when all items have been counted. */
};

/* Returns the size of a key without the pages of its collection. */
static inline uint64_t data_size_of_key(uint64_t key_len, uint64_t value_len)
{
    return DATA_SIZE_PER_KEY + key_len + value_len;
}

/* Continues an incomplete count by about `steps` items. */
void data_size_continue_count(struct store *s, struct data_size *size, uint32_t steps);
/* Updates `size` for the staged changes of the newest log entry, which has this index.
 * Nothing may have been committed since that entry's first change. Restarts the count if a
 * replaced record is corrupt. `bug_no_pages` is a deliberate bug for the simulator. */
void data_size_add_entry(struct store *s, struct log_index index, struct data_size *size,
                         bool bug_no_pages);

struct node;
/* Finds the type, metadata and value of the committed version that the change `n` replaces. Sets
 * *is_corrupt, and returns false, if that version cannot be read. */
bool data_size_find_committed(struct store *s, const struct node *n, struct item *out,
                              bool *is_corrupt);

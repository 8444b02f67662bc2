/* SPDX-License-Identifier: Apache-2.0 */
/* A sorted collection of (key, number) items that is cheap to add to. Items arrive in batches. Each
 * batch is sorted into a "run", and runs of similar length are merged. A search tree would instead
 * cost a cache miss per level for every item.
 *
 *      runs_add_batch(&r, items, n);
 *      struct runs_iter iter = runs_iter_from(&r, key, NULL);
 *      while (runs_iter_next(&r, &iter, &item)) ...
 *
 * Adding an item takes O(log n) amortized steps of sequential memory access. Starting a walk takes
 * O(log^2 n), and each step O(log n). Single items cannot be removed. */
#pragma once

#include <stdint.h>

#include "base/mem.h"

struct runs_item {
    uint64_t key;
    uint32_t number; /* An id that the caller chooses. */
};

/* Maximum number of runs (sorted arrays). Normally each run is more than twice as long as
 * the next, except that long runs are not merged further. At this limit, runs are merged
 * whatever their lengths. */
enum { RUNS_MAX = 16 };

struct sorted_runs {
    struct mem *mem;
    /* Orders two items with equal keys, given their numbers. Returns < 0, 0 or > 0. */
    int (*compare_tied)(const void *ctx, uint32_t a, uint32_t b);
    const void *ctx;
    /* An array with space for `cap` runs, longest first, or NULL while there are no items. */
    struct sorted_run {
        struct runs_item *at;
        uint32_t n;
    } *run;
    uint32_t n, cap;
    uint64_t bytes;
};

/* Removes all items and frees their memory. `r` can be used again. */
void runs_free(struct sorted_runs *r);
/* Adds a batch of `n` items. As a side effect, `items` is sorted in place. */
void runs_add_batch(struct sorted_runs *r, struct runs_item *items, uint32_t n);

struct runs_iter {
    uint32_t at[RUNS_MAX];
};
/* Starts an iteration at the first item whose key is >= `key`. The iterator is valid
 * until `r` changes. `near` is NULL or an earlier result of this function; no binary
 * search is needed if the new start is a few items after `near`. */
struct runs_iter runs_iter_from(const struct sorted_runs *r, uint64_t key,
                                const struct runs_iter *near);
/* Gets the iterator's next item. Returns false at the end. */
bool runs_iter_next(const struct sorted_runs *r, struct runs_iter *iter, struct runs_item *item);

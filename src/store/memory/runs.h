/* SPDX-License-Identifier: Apache-2.0 */
/* runs - numbers in the order of their keys, at little more than the price of writing them down: they come
 * in batches, each batch is sorted, and runs of similar length are merged.  A search tree would find a
 * place for each, at a cache miss for each of its levels.
 *
 *     runs_add(&r, items, n);
 *     struct runs_walk walk = runs_from(&r, key, NULL);
 *     while (runs_next(&r, &walk, &item)) ...
 *
 * Cost     adding O(log n) steps over memory in order; a walk's beginning O(log^2 n), each step O(log n)
 * Owner    nothing is taken out but all at once
 */
#pragma once

#include <stdint.h>

#include "base/mem.h"

struct runs_item {
    uint64_t key;
    uint32_t number; /* the caller's */
};

enum {
    RUNS_MAX = 12
}; /* each is more than twice as long as the next, if there are not as many */

struct runs {
    struct mem *mem;
    /* < 0, 0, > 0: the order of numbers that have the same key. */
    int (*tie)(const void *ctx, uint32_t a, uint32_t b);
    const void *ctx;
    struct run {
        struct runs_item *at;
        uint32_t n;
    } * run; /* RUNS_MAX, the longest first; NULL: none */
    uint32_t n;
    uint64_t bytes;
};

void runs_free(struct runs *r); /* it is empty then, and may be used again */
void runs_add(struct runs *r, struct runs_item *items, uint32_t n); /* items are sorted */

struct runs_walk {
    uint32_t at[RUNS_MAX];
};
/* Good until the next change.  It is found at once if it is a few steps behind `near`, where another walk
 * began, also in other runs; NULL: nowhere. */
struct runs_walk runs_from(const struct runs *r, uint64_t key,
                           const struct runs_walk *near);
bool runs_next(const struct runs *r, struct runs_walk *walk, struct runs_item *item);

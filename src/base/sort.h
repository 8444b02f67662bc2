/* SPDX-License-Identifier: Apache-2.0 */
/* Sorts large arrays. qsort() alone follows a pointer in every comparison, and with
 * millions of items almost every such access misses the CPU cache. Here each item carries
 * a number that decides most of the order. A radix sort orders the items by that number,
 * and only items with equal numbers are compared. */
#pragma once

#include "base/buf.h"

struct sort_item {
    uint64_t sort_key; /* An item with a lower key sorts first. */
    const void *at;
};

/* Bytes of memory per item during a sort, including the caller's array. */
enum { SORT_ITEM_BYTES = 2 * sizeof(struct sort_item) };

/* Sorts `n` items by their sort keys. `compare` orders items with equal keys, and receives pointers
 * to two struct sort_item. If `compare` is NULL, such items keep their order. */
void sort_items(struct sort_item *items, size_t n, int (*compare)(const void *a, const void *b),
                struct mem *mem);

/* Returns a sort key that sorts like the first eight bytes of `text`. */
uint64_t sort_key_of_text(struct bytes text);
/* Returns the length of the common prefix of two texts. A prefix that all texts share is useless in
 * their sort keys. */
size_t bytes_common_prefix_len(struct bytes a, struct bytes b);

/* Orders two uint64_t for qsort(). */
static inline int sort_compare_u64(const void *a, const void *b)
{
    const uint64_t x = *(const uint64_t *)a, y = *(const uint64_t *)b;

    return (x > y) - (x < y);
}
/* Orders two uint32_t, or structs that begin with one, for qsort() and bsearch(). */
static inline int sort_compare_u32(const void *a, const void *b)
{
    const uint32_t x = *(const uint32_t *)a, y = *(const uint32_t *)b;

    return (x > y) - (x < y);
}

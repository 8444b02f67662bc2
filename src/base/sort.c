/* SPDX-License-Identifier: Apache-2.0 */
/* A radix sort that starts with the least significant byte. See sort.h. */
#include "base/sort.h"

#include <stdlib.h>
#include <string.h>

enum { FEW_ITEMS = 32 };

/* Copies the items to `to`, ordered by the byte of their heads at bit `shift`. Items with
 * the same byte keep their order. */
static void distribute(const struct sort_item *from, struct sort_item *to, size_t n, uint32_t shift)
{
    size_t next[256] = {0}, before = 0;

    for (size_t i = 0; i < n; i++)
        next[from[i].head >> shift & 255]++;
    for (size_t byte = 0; byte < 256; byte++) {
        const size_t count = next[byte];
        next[byte] = before;
        before += count;
    }
    for (size_t i = 0; i < n; i++)
        to[next[from[i].head >> shift & 255]++] = from[i];
}

/* Sorts by insertion, which is stable and, for few items, much faster than counting. */
static void sort_few(struct sort_item *items, size_t n)
{
    for (size_t i = 1; i < n; i++) {
        const struct sort_item item = items[i];
        size_t at = i;
        for (; at > 0 && items[at - 1].head > item.head; at--)
            items[at] = items[at - 1];
        items[at] = item;
    }
}

static void sort_by_heads(struct sort_item *items, size_t n, struct mem *mem)
{
    uint64_t differing_bits = 0;
    bool is_sorted = true;

    for (size_t i = 1; i < n; i++) {
        differing_bits |= items[i].head ^ items[0].head;
        is_sorted &= items[i - 1].head <= items[i].head;
    }
    if (is_sorted) return;

    struct sort_item *spare = mem_alloc(mem, n * sizeof *spare), *from = items;
    for (uint32_t shift = 0; shift < 64; shift += 8) {
        struct sort_item *to = from == items ? spare : items;
        if ((differing_bits >> shift & 255) == 0) continue;
        distribute(from, to, n, shift);
        from = to;
    }
    if (from != items) memcpy(items, from, n * sizeof *items);
    mem_free(mem, spare, n * sizeof *spare);
}

void sort_items(struct sort_item *items, size_t n, int (*compare)(const void *a, const void *b),
                struct mem *mem)
{
    if (n <= FEW_ITEMS)
        sort_few(items, n);
    else
        sort_by_heads(items, n, mem);
    for (size_t first = 0, end = 0; compare != NULL && first < n; first = end) {
        while (end < n && items[end].head == items[first].head)
            end++;
        if (end - first > 1) qsort(items + first, end - first, sizeof *items, compare);
    }
}

uint64_t sort_head_of(struct bytes text)
{
    uint8_t head[sizeof(uint64_t)] = {0};

    if (text.len >= sizeof head) return load_u64be(text.at);
    if (text.len > 0) memcpy(head, text.at, text.len);
    return load_u64be(head);
}

size_t sort_common_len(struct bytes a, struct bytes b)
{
    size_t len = 0;

    while (len < a.len && len < b.len && a.at[len] == b.at[len])
        len++;
    return len;
}

/* SPDX-License-Identifier: Apache-2.0 */
/* A radix sort that starts with the least significant byte. See sort.h. */
#include "base/sort.h"

#include <stdlib.h>
#include <string.h>

#include "base/in_steps.h"

enum {
    INSERTION_SORT_MAX = 32,
    QSORT_MAX = 512,  /* More items are merged, because qsort() cannot report its work. */
    COMPARE_WORK = 3, /* The work of one comparison (coroutine.h). */
};

/* Charges for a loop over items, in which `i` is the index of the current item. */
static inline void charge_item(struct mem *mem, size_t i)
{
    enum { ITEMS_PER_CHARGE = 256 };

    if (i % ITEMS_PER_CHARGE == ITEMS_PER_CHARGE - 1) coroutine_charge(mem, ITEMS_PER_CHARGE);
}

static void copy_items(struct sort_item *to, const struct sort_item *from, size_t n,
                       struct mem *mem)
{
    copy_in_steps(mem, (uint8_t *)to, (struct bytes){(const uint8_t *)from, n * sizeof *from});
}

/* Copies the items to `to`, ordered by the byte of their sort keys at bit `shift`. Items with the
 * same byte keep their order. */
static void radix_sort_pass(const struct sort_item *from, struct sort_item *to, size_t n,
                            uint32_t shift, struct mem *mem)
{
    size_t next[256] = {0}, before = 0;

    for (size_t i = 0; i < n; charge_item(mem, i++))
        next[from[i].sort_key >> shift & 255]++;
    for (size_t byte = 0; byte < 256; byte++) {
        const size_t count = next[byte];
        next[byte] = before;
        before += count;
    }
    for (size_t i = 0; i < n; charge_item(mem, i++))
        to[next[from[i].sort_key >> shift & 255]++] = from[i];
}

/* Sorts by insertion, which is stable and, for few items, much faster than counting. */
static void insertion_sort(struct sort_item *items, size_t n)
{
    for (size_t i = 1; i < n; i++) {
        const struct sort_item item = items[i];
        size_t at = i;
        for (; at > 0 && items[at - 1].sort_key > item.sort_key; at--)
            items[at] = items[at - 1];
        items[at] = item;
    }
}

static void radix_sort(struct sort_item *items, size_t n, struct mem *mem)
{
    uint64_t differing_bits = 0;
    bool is_sorted = true;

    for (size_t i = 1; i < n; charge_item(mem, i++)) {
        differing_bits |= items[i].sort_key ^ items[0].sort_key;
        is_sorted &= items[i - 1].sort_key <= items[i].sort_key;
    }
    if (is_sorted) return;

    struct sort_item *scratch = mem_alloc(mem, n * sizeof *scratch), *from = items;
    /* The first pass writes to 256 places at once, which would touch all new pages in one step. */
    if (n * sizeof *scratch > STEP_BYTES) fill_in_steps(mem, scratch, 0, n * sizeof *scratch);
    for (uint32_t shift = 0; shift < 64; shift += 8) {
        struct sort_item *to = from == items ? scratch : items;
        if ((differing_bits >> shift & 255) == 0) continue;
        radix_sort_pass(from, to, n, shift, mem);
        from = to;
    }
    if (from != items) copy_items(items, from, n, mem);
    mem_free(mem, scratch, n * sizeof *scratch);
}

typedef int item_compare_fn(const void *a, const void *b);

/* Merges the sorted runs [0, middle) and [middle, n) of `items` in place. `scratch` has space for
 * the first run. */
static void merge_runs(struct sort_item *items, size_t middle, size_t n, struct sort_item *scratch,
                       item_compare_fn *compare, struct mem *mem)
{
    copy_items(scratch, items, middle, mem);
    for (size_t left = 0, right = middle, to = 0; left < middle; to++) {
        coroutine_charge(mem, COMPARE_WORK);
        const bool takes_right = right < n && compare(&items[right], &scratch[left]) < 0;
        items[to] = takes_right ? items[right++] : scratch[left++];
    }
}

static void sort_by_comparison(struct sort_item *items, size_t n, item_compare_fn *compare,
                               struct mem *mem)
{
    enum { COMPARISONS_PER_ITEM = 9 };

    for (size_t first = 0; first < n; first += QSORT_MAX) {
        const size_t count = n - first < QSORT_MAX ? n - first : QSORT_MAX;
        coroutine_charge(mem, count * COMPARISONS_PER_ITEM * COMPARE_WORK);
        qsort(items + first, count, sizeof *items, compare);
    }
    if (n <= QSORT_MAX) return;
    struct sort_item *scratch = mem_alloc(mem, n * sizeof *scratch);
    for (size_t run = QSORT_MAX; run < n; run *= 2)
        for (size_t first = 0; first + run < n; first += 2 * run)
            merge_runs(items + first, run, n - first < 2 * run ? n - first : 2 * run, scratch,
                       compare, mem);
    mem_free(mem, scratch, n * sizeof *scratch);
}

void sort_items(struct sort_item *items, size_t n, int (*compare)(const void *a, const void *b),
                struct mem *mem)
{
    if (n <= INSERTION_SORT_MAX)
        insertion_sort(items, n);
    else
        radix_sort(items, n, mem);
    for (size_t first = 0, end = 0; compare != NULL && first < n; first = end) {
        while (end < n && items[end].sort_key == items[first].sort_key)
            charge_item(mem, end++);
        if (end - first > 1) sort_by_comparison(items + first, end - first, compare, mem);
    }
}

uint64_t sort_key_of_text(struct bytes text)
{
    uint8_t head[sizeof(uint64_t)] = {0};

    if (text.len >= sizeof head) return load_u64be(text.at);
    if (text.len > 0) memcpy(head, text.at, text.len);
    return load_u64be(head);
}

size_t bytes_common_prefix_len(struct bytes a, struct bytes b)
{
    enum { BLOCK = 512 };
    const size_t max_len = a.len < b.len ? a.len : b.len;
    size_t len = 0;

    while (max_len - len >= BLOCK && memcmp(a.at + len, b.at + len, BLOCK) == 0)
        len += BLOCK;
    while (len < max_len && a.at[len] == b.at[len])
        len++;
    return len;
}

/* SPDX-License-Identifier: Apache-2.0 */
/* A sorted collection that is kept as a few sorted arrays (runs), which are merged as
 * they grow. See sorted_runs.h. */
#include "store/memory/sorted_runs.h"

#include <string.h>

#include "base/check.h"

enum { DIGIT_BITS = 8, DIGITS = 1 << DIGIT_BITS, INSERTION_SORT_MAX = 32, LINEAR_SEARCH_STEPS = 4 };

void runs_free(struct sorted_runs *r)
{
    for (uint32_t i = 0; i < r->n; i++)
        mem_free(r->mem, r->run[i].at, r->run[i].n * sizeof(struct runs_item));
    if (r->run != NULL) mem_free(r->mem, r->run, r->cap * sizeof *r->run);
    r->run = NULL;
    r->n = r->cap = 0;
    r->bytes = 0;
}

static bool sorts_before(const struct sorted_runs *r, const struct runs_item *a,
                         const struct runs_item *b)
{
    if (LIKELY(a->key != b->key)) return a->key < b->key;
    return r->compare_tied(r->ctx, a->number, b->number) < 0;
}

static void insertion_sort(const struct sorted_runs *r, struct runs_item *items, uint32_t n)
{
    for (uint32_t i = 1; i < n; i++) {
        const struct runs_item item = items[i];
        uint32_t to = i;

        for (; to > 0 && sorts_before(r, &item, &items[to - 1]); to--)
            items[to] = items[to - 1];
        items[to] = item;
    }
}

/* One radix sort pass: copies the items to `to`, ordered by the key byte at `shift`.
 * Returns false without copying if that byte is equal in all items. */
static bool radix_sort_pass(const struct runs_item *from, struct runs_item *to, uint32_t n,
                            uint32_t shift)
{
    uint32_t at[DIGITS] = {0};

    for (uint32_t i = 0; i < n; i++)
        at[from[i].key >> shift & (DIGITS - 1)]++;
    if (at[from[0].key >> shift & (DIGITS - 1)] == n) return false;
    for (uint32_t digit = 0, sum = 0; digit < DIGITS; digit++) {
        const uint32_t count = at[digit];
        at[digit] = sum;
        sum += count;
    }
    for (uint32_t i = 0; i < n; i++)
        to[at[from[i].key >> shift & (DIGITS - 1)]++] = from[i];
    return true;
}

static bool are_keys_ascending(const struct runs_item *items, uint32_t n)
{
    for (uint32_t i = 1; i < n; i++)
        if (items[i].key < items[i - 1].key) return false;
    return true;
}

/* Sorts the items with a radix sort by key. An insertion sort then orders items with
 * equal keys; it also handles small batches alone. */
static void sort_batch(const struct sorted_runs *r, struct runs_item *items, uint32_t n)
{
    if (n > INSERTION_SORT_MAX && !are_keys_ascending(items, n)) {
        struct runs_item *scratch = mem_alloc(r->mem, n * sizeof *scratch);
        struct runs_item *from = items, *to = scratch;

        for (uint32_t shift = 0; shift < 64; shift += DIGIT_BITS) {
            if (!radix_sort_pass(from, to, n, shift)) continue;
            struct runs_item *sorted = to;
            to = from;
            from = sorted;
        }
        if (from != items) memcpy(items, from, n * sizeof *items);
        mem_free(r->mem, scratch, n * sizeof *scratch);
    }
    insertion_sort(r, items, n);
}

/* Merges the last two runs (sorted arrays) into one. */
static void merge_last_two_runs(struct sorted_runs *r)
{
    const struct sorted_run a = r->run[r->n - 2], b = r->run[r->n - 1];
    const struct sorted_run out = {
        mem_resize(r->mem, a.at, a.n * sizeof *a.at, (a.n + b.n) * sizeof *a.at), a.n + b.n};

    /* Merging from the end leaves the items that precede all of `b` in place. */
    for (uint32_t i = a.n, j = b.n; j > 0;) {
        struct runs_item *to = &out.at[i + j - 1];
        const bool from_a = i > 0 && sorts_before(r, &b.at[j - 1], &out.at[i - 1]);
        *to = from_a ? out.at[--i] : b.at[--j];
    }
    mem_free(r->mem, b.at, b.n * sizeof *b.at);
    r->run[--r->n - 1] = out;
}

/* Returns whether the last two runs (sorted arrays) should be merged. A merge blocks the event
 * loop, so its size is limited. The limit grows with the number of runs, because many runs slow
 * down iteration. */
static bool should_merge(const struct sorted_runs *r)
{
    enum { MERGED_ITEMS = 256 * 1024, RUNS_PER_DOUBLING = 4 };

    if (r->n < 2) return false;
    const uint32_t a = r->run[r->n - 2].n, b = r->run[r->n - 1].n;
    const uint32_t merged_max = (uint32_t)MERGED_ITEMS << r->n / RUNS_PER_DOUBLING;
    return r->n == RUNS_MAX || (a / 2 <= b && a + b <= merged_max);
}

void runs_add_batch(struct sorted_runs *r, struct runs_item *items, uint32_t n)
{
    /* Grow the array of runs in small steps, because a server may have thousands of memtables and
     * most are small. */
    enum { RUNS_GROWTH = 4 };

    if (n == 0) return;
    check(r->n < RUNS_MAX);
    if (r->n == r->cap) {
        r->cap += RUNS_GROWTH;
        r->run = mem_resize(r->mem, r->run, r->n * sizeof *r->run, r->cap * sizeof *r->run);
    }

    struct sorted_run *run = &r->run[r->n++];
    *run = (struct sorted_run){mem_alloc(r->mem, n * sizeof *items), n};
    sort_batch(r, items, n);
    memcpy(run->at, items, n * sizeof *items);
    r->bytes += n * sizeof *items;
    while (should_merge(r))
        merge_last_two_runs(r);
}

/* Returns the index of the first item whose key is >= `key`. A few positions from `near`
 * on are tried before the binary search. */
static uint32_t find_lower_bound(const struct sorted_run *run, uint64_t key, uint32_t near)
{
    uint32_t from = 0, upto = run->n;

    if (near <= run->n && (near == 0 || run->at[near - 1].key < key)) {
        from = near;
        for (uint32_t i = 0; i < LINEAR_SEARCH_STEPS; i++, from++)
            if (from == run->n || run->at[from].key >= key) return from;
    }
    while (from < upto) {
        const uint32_t middle = from + (upto - from) / 2;
        if (run->at[middle].key < key)
            from = middle + 1;
        else
            upto = middle;
    }
    return from;
}

struct runs_iter runs_iter_from(const struct sorted_runs *r, uint64_t key,
                                const struct runs_iter *near)
{
    struct runs_iter iter = {0};

    for (uint32_t i = 0; i < r->n; i++)
        iter.at[i] = find_lower_bound(&r->run[i], key, near != NULL ? near->at[i] : 0);
    return iter;
}

bool runs_iter_next(const struct sorted_runs *r, struct runs_iter *iter, struct runs_item *item)
{
    uint32_t best = RUNS_MAX;

    for (uint32_t i = 0; i < r->n; i++) {
        if (iter->at[i] == r->run[i].n) continue;
        if (best == RUNS_MAX ||
            sorts_before(r, &r->run[i].at[iter->at[i]], &r->run[best].at[iter->at[best]]))
            best = i;
    }
    if (best == RUNS_MAX) return false;
    *item = r->run[best].at[iter->at[best]++];
    return true;
}

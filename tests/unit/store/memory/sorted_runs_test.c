/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the sorted runs that order the memtable's keys (src/store/memory/sorted_runs.h) against
 * qsort(). */
#include "unit.h"

#include <stdlib.h>

#include "base/prng.h"
#include "mem_test_alloc.h"
#include "store/memory/sorted_runs.h"

enum { ITEMS_MAX = 50000 };

/* Orders items with equal keys by descending number. */
static int compare_numbers_descending(const void *ctx, uint32_t a, uint32_t b)
{
    (void)ctx;
    return a > b ? -1 : a < b;
}

static int compare(const void *a, const void *b)
{
    const struct runs_item *x = a, *y = b;

    if (x->key != y->key) return x->key < y->key ? -1 : 1;
    return compare_numbers_descending(NULL, x->number, y->number);
}

static void expect_same(const struct sorted_runs *r, const struct runs_item *sorted, uint32_t n,
                        uint64_t from)
{
    /* The search hint is kept between calls, so it is often stale. */
    static struct runs_iter hint;
    struct runs_iter iter = hint = runs_iter_from(r, from, &hint);
    struct runs_item item;

    for (uint32_t i = 0; i < n; i++) {
        if (sorted[i].key < from) continue;
        assert_true(runs_iter_next(r, &iter, &item));
        assert_int_equal(item.key, sorted[i].key);
        assert_int_equal(item.number, sorted[i].number);
    }
    assert_false(runs_iter_next(r, &iter, &item));
}

/* Covers keys from 64 bits down to a single bit, added in batches of one to thousands. */
static void runs_iterate_in_sorted_order_for_any_batches(void **state)
{
    (void)state;
    struct mem mem = mem_for_test();
    struct prng rng = prng_seed(5);
    struct runs_item *sorted = malloc(ITEMS_MAX * sizeof *sorted);
    struct runs_item *batch = malloc(ITEMS_MAX * sizeof *batch);

    for (uint32_t round = 0; round < 60; round += unit_is_quick() ? 14 : 1) {
        struct sorted_runs r = {.mem = &mem, .compare_tied = compare_numbers_descending};
        const uint32_t shift = (uint32_t)prng_below(&rng, 64);
        uint32_t n = 0;

        while (n < ITEMS_MAX / 60 * (round + 1)) {
            const uint32_t batch_max = prng_chance(&rng, 500) ? 5 : 5000;
            uint32_t len = 1 + (uint32_t)prng_below(&rng, batch_max);
            if (len > ITEMS_MAX - n) len = ITEMS_MAX - n;
            for (uint32_t i = 0; i < len; i++)
                batch[i] = sorted[n + i] = (struct runs_item){prng_next(&rng) >> shift, n + i};
            n += len;
            runs_add_batch(&r, batch, len);
        }
        qsort(sorted, n, sizeof *sorted, compare);
        expect_same(&r, sorted, n, 0);
        expect_same(&r, sorted, n, sorted[n / 2].key);
        for (uint32_t i = 0; i < 10; i++)
            expect_same(&r, sorted, n, sorted[n - n / (i + 2)].key + i % 2);
        expect_same(&r, sorted, n, sorted[n - 1].key + 1);
        runs_free(&r);
    }
    assert_int_equal(mem.used, 0);
    free(sorted);
    free(batch);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(runs_iterate_in_sorted_order_for_any_batches),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}

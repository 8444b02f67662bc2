/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the directory of leaves (src/store/memory/leaf_directory.h) against a sorted array of
 * hashes that is cut into leaves. */
#include "unit.h"

#include <stdlib.h>

#include "base/prng.h"
#include "mem_test_alloc.h"
#include "store/memory/leaf_directory.h"

enum { NAMES = 50000 };

struct model {
    uint32_t hashes[NAMES];
    uint64_t leaf_of[NAMES];
};

static int compare_hashes(const void *a, const void *b)
{
    const uint32_t x = *(const uint32_t *)a, y = *(const uint32_t *)b;

    return (x > y) - (x < y);
}

/* Cuts the names into leaves of about `size` names, which are numbered from `number` on. */
static void cut_into_leaves(struct model *m, struct prng *prng, uint32_t size, uint64_t number)
{
    for (uint64_t i = 0, left = size; i < NAMES; i++) {
        m->leaf_of[i] = number;
        if (--left > 0) continue;
        number++;
        left = size * 2 / 3 + prng_below(prng, size * 2 / 3 + 1);
    }
}

static struct model *model_new(struct prng *prng)
{
    struct model *m = calloc(1, sizeof *m);

    for (uint32_t i = 0; i < NAMES; i++)
        m->hashes[i] = (uint32_t)prng_below(prng, UINT32_MAX);
    qsort(m->hashes, NAMES, sizeof *m->hashes, compare_hashes);
    return m;
}

/* Adds the leaf of name `at` to the directory. */
static void add_leaf(struct leaf_directory *d, const struct model *m, uint32_t at, struct mem *mem)
{
    const uint64_t number = m->leaf_of[at];
    struct buf elements = buf_new(mem), page = buf_new(mem);
    uint8_t key[PART_NAME_OFFSET + sizeof at] = {PART_FIELDS};

    while (at > 0 && m->leaf_of[at - 1] == number)
        at--;
    for (; at < NAMES && m->leaf_of[at] == number; at++) {
        store_u32be(key + 1, m->hashes[at]);
        store_u32be(key + PART_NAME_OFFSET, at);
        buf_put_blob(&elements, (struct bytes){key, sizeof key});
        buf_put_blob(&elements, BYTES_OF(""));
    }
    page_build_leaf(&page, (struct bytes){key, 1}, buf_bytes(&elements));
    const struct page leaf = page_open(buf_bytes(&page));
    leaf_directory_add(d, &leaf, number);
    buf_free(&elements);
    buf_free(&page);
}

/* Looks up NAMES random names, and adds the leaf after each miss. Returns the number of misses. */
static uint32_t count_misses(struct leaf_directory *d, const struct model *m, struct prng *prng,
                             struct mem *mem)
{
    uint32_t n = 0;

    for (uint32_t i = 0; i < NAMES; i++) {
        const uint32_t at = (uint32_t)prng_below(prng, NAMES);
        if (leaf_directory_find(d, m->hashes[at]) == m->leaf_of[at]) continue;
        add_leaf(d, m, at, mem);
        n++;
    }
    return n;
}

static void directory_learns_leaves_again_after_changes(void **state)
{
    static const uint32_t sizes[] = {20, 90, 30};
    struct mem mem = mem_for_test();
    struct prng prng = prng_seed(1);
    struct model *m = model_new(&prng);
    struct leaf_directories all = {0};
    struct leaf_directory *d = leaf_directory_open(&all, &mem, (struct tree_id){1, 0}, NAMES);

    (void)state;
    assert_in_range(mem.used, 1, NAMES);
    for (uint32_t i = 0; i < 3; i++) {
        cut_into_leaves(m, &prng, sizes[i], 1 + i * NAMES);
        assert_in_range(count_misses(d, m, &prng, &mem), NAMES / sizes[i] / 2, NAMES / 8);
        (void)count_misses(d, m, &prng, &mem);
        assert_in_range(count_misses(d, m, &prng, &mem), 0, NAMES / 50);
    }
    leaf_directories_free(&all, &mem);
    assert_int_equal(mem.used, 0);
    free(m);
}

/* A wrong result costs the search of a page, and no result costs nothing. */
static void unsuitable_leaves_give_no_result(void **state)
{
    struct mem mem = mem_for_test();
    struct prng prng = prng_seed(2);
    struct model *m = model_new(&prng);
    struct leaf_directories all = {0};
    struct leaf_directory *d = leaf_directory_open(&all, &mem, (struct tree_id){1, 0}, NAMES);

    (void)state;
    cut_into_leaves(m, &prng, 3, 1);
    (void)count_misses(d, m, &prng, &mem);
    cut_into_leaves(m, &prng, 20, UINT32_MAX);
    (void)count_misses(d, m, &prng, &mem);
    for (uint32_t i = 0; i < NAMES; i++)
        assert_int_equal(leaf_directory_find(d, m->hashes[i]), 0);
    leaf_directories_free(&all, &mem);
    free(m);
}

static void unused_directory_goes_to_another_tree(void **state)
{
    struct mem mem = mem_for_test();
    struct leaf_directories all = {0};
    const uint32_t n = sizeof all.at / sizeof *all.at;
    const struct leaf_directory *taken = NULL;
    uint32_t refusals = 0;

    (void)state;
    for (uint32_t i = 0; i < n; i++)
        assert_non_null(leaf_directory_open(&all, &mem, (struct tree_id){1, i}, NAMES));
    const size_t bytes = mem.used;
    for (; taken == NULL && refusals < 100000; refusals++) {
        for (uint32_t i = 0; i < n; i++)
            if (i != 2)
                assert_ptr_equal(leaf_directory_open(&all, &mem, (struct tree_id){1, i}, NAMES),
                                 &all.at[i]);
        taken = leaf_directory_open(&all, &mem, (struct tree_id){2, 0}, NAMES);
    }
    assert_ptr_equal(taken, &all.at[2]);
    assert_true(refusals > 1000);
    assert_int_equal(mem.used, bytes);
    leaf_directories_free(&all, &mem);
    assert_int_equal(mem.used, 0);
}

static void directory_follows_size_within_memory_limit(void **state)
{
    const struct tree_id id = {1, 0};
    struct mem mem = mem_for_test();
    struct leaf_directories all = {0};

    (void)state;
    assert_non_null(leaf_directory_open(&all, &mem, id, UINT64_C(1) << 40));
    assert_in_range(mem.used, 1, 4 << 20);
    assert_non_null(leaf_directory_open(&all, &mem, id, NAMES));
    assert_in_range(mem.used, 1, NAMES);
    mem.limit = 2 * NAMES;
    assert_null(leaf_directory_open(&all, &mem, id, 10 * NAMES));
    assert_in_range(mem.used, 1, NAMES);
    leaf_directories_free(&all, &mem);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(directory_learns_leaves_again_after_changes),
        cmocka_unit_test(unsuitable_leaves_give_no_result),
        cmocka_unit_test(unused_directory_goes_to_another_tree),
        cmocka_unit_test(directory_follows_size_within_memory_limit),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}

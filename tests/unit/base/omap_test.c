/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the ordered map (base/omap.h) against a sorted array. */
#include "unit.h"

#include <stdlib.h>
#include <string.h>

#include "base/check.h"
#include "base/omap.h"
#include "base/prng.h"
#include "mem_test_alloc.h"

enum { MODEL_MAX = 20000 };

struct pair {
    uint64_t key;
    void *value;
};

struct model {
    struct pair pairs[MODEL_MAX];
    uint32_t count;
};

/* The values stored in the map are pointers into this array. They are only compared. */
static char dummy_values[256];

static void *dummy_value(uint64_t n)
{
    return &dummy_values[n % sizeof dummy_values];
}

static uint32_t model_lower_bound(const struct model *m, uint64_t key)
{
    uint32_t lo = 0, hi = m->count;

    while (lo < hi) {
        const uint32_t mid = (lo + hi) / 2;
        if (m->pairs[mid].key < key)
            lo = mid + 1;
        else
            hi = mid;
    }
    return lo;
}

static bool model_has(const struct model *m, uint64_t key)
{
    const uint32_t at = model_lower_bound(m, key);

    return at < m->count && m->pairs[at].key == key;
}

static void model_put(struct model *m, uint64_t key, void *value)
{
    const uint32_t at = model_lower_bound(m, key);

    if (!model_has(m, key)) {
        check(m->count < MODEL_MAX);
        memmove(&m->pairs[at + 1], &m->pairs[at], (m->count - at) * sizeof m->pairs[0]);
        m->count++;
    }
    m->pairs[at] = (struct pair){key, value};
}

static void *model_remove(struct model *m, uint64_t key)
{
    const uint32_t at = model_lower_bound(m, key);

    if (!model_has(m, key)) return NULL;
    void *value = m->pairs[at].value;
    m->count--;
    memmove(&m->pairs[at], &m->pairs[at + 1], (m->count - at) * sizeof m->pairs[0]);
    return value;
}

static void assert_matches_model(const struct omap *map, const struct model *m)
{
    struct omap_iter walk = omap_iter_from(map, 0);
    uint64_t key;
    void *value;

    omap_verify(map);
    assert_int_equal(omap_count(map), m->count);
    for (uint32_t i = 0; i < m->count; i++) {
        assert_true(omap_iter_next(&walk, &key, &value));
        assert_true(key == m->pairs[i].key);
        assert_ptr_equal(value, m->pairs[i].value);
    }
    assert_false(omap_iter_next(&walk, &key, &value));
    assert_false(omap_iter_next(&walk, &key, &value));
}

static void assert_lookup_matches_model(const struct omap *map, const struct model *m,
                                        uint64_t from)
{
    const uint32_t at = model_lower_bound(m, from);
    const bool exact = model_has(m, from);
    uint64_t key;
    void *value;

    assert_ptr_equal(omap_find(map, from), exact ? m->pairs[at].value : NULL);
    assert_int_equal(omap_seek(map, from, &key, &value), at < m->count);
    if (at == m->count) return;
    assert_true(key == m->pairs[at].key);
    assert_ptr_equal(value, m->pairs[at].value);
}

/* Returns a random key: usually below `dense`, sometimes spread over all 64 bits, and
 * rarely near 0 or UINT64_MAX. */
static uint64_t random_key(struct prng *p, uint64_t dense)
{
    const uint64_t kind = prng_below(p, 100);

    if (kind == 0) return UINT64_MAX - prng_below(p, 3);
    if (kind == 1) return prng_below(p, 3);
    if (kind < 20) return prng_below(p, dense) * UINT64_C(0x9e3779b97f4a7c15);
    return prng_below(p, dense);
}

static void run_random_changes(uint64_t seed, uint64_t dense, uint32_t steps)
{
    struct prng p = prng_seed(seed);
    struct mem mem = mem_for_test();
    struct omap *map = omap_new(&mem);
    struct model *m = calloc(1, sizeof *m);
    uint32_t put_per_1000 = 500;

    assert_non_null(m);
    for (uint32_t i = 0; i < steps; i++) {
        /* Alternate between growing and shrinking, so that splits and merges reach the
         * root. */
        if (i % 2000 == 0) put_per_1000 = prng_chance(&p, 500) ? 800 : 200;

        const uint64_t key = random_key(&p, dense);
        if (prng_chance(&p, put_per_1000)) {
            void **slot = omap_find_or_insert(map, key);
            assert_ptr_equal(*slot, model_has(m, key) ? omap_find(map, key) : NULL);
            *slot = dummy_value(i);
            model_put(m, key, dummy_value(i));
        } else {
            assert_ptr_equal(omap_remove(map, key), model_remove(m, key));
        }
        assert_lookup_matches_model(map, m, key);
        assert_lookup_matches_model(map, m, random_key(&p, dense));
        if (i % 97 == 0) assert_matches_model(map, m);
    }
    assert_matches_model(map, m);
    omap_free(map);
    assert_int_equal(mem.used, 0);
    free(m);
}

static void random_changes_match_sorted_array(void **state)
{
    (void)state;
    for (uint64_t seed = 1; seed <= 8; seed++) {
        run_random_changes(seed, 60, 4000);
        run_random_changes(seed, 3000, 20000);
    }
    run_random_changes(9, 15000, 60000);
}

static void empty_map_finds_nothing_and_holds_no_nodes(void **state)
{
    (void)state;
    struct mem mem = mem_for_test();
    struct omap *map = omap_new(&mem);
    const size_t empty_bytes = mem.used;
    uint64_t key;
    void *value;

    omap_verify(map);
    assert_null(omap_find(map, 7));
    assert_null(omap_remove(map, 7));
    assert_false(omap_seek(map, 0, &key, &value));
    *omap_find_or_insert(map, 7) = dummy_value(1);
    assert_ptr_equal(omap_remove(map, 7), dummy_value(1));
    assert_int_equal(mem.used, empty_bytes);
    omap_free(map);
    assert_int_equal(mem.used, 0);
}

/* Uses the map like a log: ascending keys are added at one end and removed at the
 * other. */
static void ascending_keys_fill_leaves(void **state)
{
    (void)state;
    enum { N = 31 * 1000 };
    struct mem mem = mem_for_test();
    struct omap *map = omap_new(&mem);

    for (uint64_t key = 1; key <= N; key++)
        *omap_find_or_insert(map, key) = dummy_value(key);
    omap_verify(map);
    /* Expect 1000 full leaves, and interior nodes that are at least half full. */
    assert_true(mem.used < (1000 + 80) * 512);

    for (uint64_t key = 1; key <= N; key++) {
        assert_ptr_equal(omap_remove(map, key), dummy_value(key));
        *omap_find_or_insert(map, key + N) = dummy_value(key + N);
        if (key % 501 == 0) omap_verify(map);
    }
    for (uint64_t key = 2 * N; key > N; key--) {
        assert_ptr_equal(omap_remove(map, key), dummy_value(key));
        if (key % 501 == 0) omap_verify(map);
    }
    assert_int_equal(omap_count(map), 0);
    omap_free(map);
    assert_int_equal(mem.used, 0);
}

static void descending_keys_build_valid_tree(void **state)
{
    (void)state;
    struct mem mem = mem_for_test();
    struct omap *map = omap_new(&mem);

    for (uint64_t key = 20000; key > 0; key--)
        *omap_find_or_insert(map, key) = dummy_value(key);
    omap_verify(map);
    for (uint64_t key = 1; key <= 20000; key += 2)
        assert_ptr_equal(omap_remove(map, key), dummy_value(key));
    omap_verify(map);
    assert_int_equal(omap_count(map), 10000);
    omap_free(map);
    assert_int_equal(mem.used, 0);
}

static void iteration_by_seek_survives_modifications(void **state)
{
    (void)state;
    struct mem mem = mem_for_test();
    struct omap *map = omap_new(&mem);
    uint64_t at = 0, seen = 0, key;
    void *value;

    for (uint64_t i = 0; i < 5000; i++)
        *omap_find_or_insert(map, i * 2) = dummy_value(i);
    while (omap_seek(map, at, &key, &value)) {
        assert_true(key == seen * 2);
        seen++;
        at = key + 1;
        omap_remove(map, key); /* Remove a key that was already visited. */
        /* Add a key after the last original key. */
        *omap_find_or_insert(map, key / 2 * 2 + 10001) = dummy_value(seen);
        if (seen == 5000) break;
    }
    assert_int_equal(seen, 5000);
    omap_verify(map);
    omap_free(map);
    assert_int_equal(mem.used, 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(random_changes_match_sorted_array),
        cmocka_unit_test(empty_map_finds_nothing_and_holds_no_nodes),
        cmocka_unit_test(ascending_keys_fill_leaves),
        cmocka_unit_test(descending_keys_build_valid_tree),
        cmocka_unit_test(iteration_by_seek_survives_modifications),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the hash index of committed versions (src/store/memory/hash_index.h). */
#include "unit.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/prng.h"
#include "mem_test_alloc.h"
#include "store/memory/hash_index.h"

/* KEYS is large enough for more than 2^16 buckets, from which size the index splits
 * buckets by their tags (TAG_FIRST_BIT in hash_index.c). */
enum { KEYS = 500000, STEPS = 2000000 };

/* Returns a new version of `key`. In every thousand keys, two have the same position (hash), to
 * cause collisions. */
static struct node *version_new(struct arena *arena, uint32_t key, uint32_t version)
{
    char name[16];
    const int len = snprintf(name, sizeof name, "key:%u", key);
    const struct bytes at = {(const uint8_t *)name, (size_t)len};
    const uint64_t position = key % 1000 == 1 ? key - 1 : key;

    return node_new(arena, 0,
                    &(struct node_content){.kind = NODE_RECORD,
                                           .position = position * 0x9E3779B97F4A7C15 >> 2,
                                           .key = at,
                                           .type = ITEM_STRING,
                                           .changed_at_index = {version}});
}

static struct node *find(const struct hash_index *x, const struct node *probe)
{
    const uint64_t *entry = hash_index_find(x, probe->position, node_key(probe));
    return entry != NULL ? hash_index_entry_node(entry) : NULL;
}

static void hash_index_finds_every_key_during_growth_and_removal(void **state)
{
    (void)state;
    struct mem mem = mem_for_test(), index_mem = mem_for_test();
    struct chunk_pool pool = {.mem = &mem};
    struct arena arena = {.pool = &pool}, probes = {.pool = &pool};
    struct hash_index index = {.mem = &index_mem};
    struct prng rng = prng_seed(3);
    struct node **newest = calloc(KEYS, sizeof *newest);
    uint64_t n_live = 0, n_wrong_guesses = 0;

    for (uint32_t i = 0; i < STEPS; i++) {
        const uint32_t key = (uint32_t)prng_below(&rng, i < KEYS ? i + 1 : KEYS);
        const struct node *probe = version_new(&probes, key, i);
        struct node *guess;

        assert_ptr_equal(find(&index, probe), newest[key]);
        hash_index_prefetch_bucket(&index, probe->position);
        hash_index_guess_nodes(&index, &probe->position, 1, &guess);
        /* A guess may be wrong, but must be a node of this index. */
        assert_true(guess == NULL || hash_index_find_node(&index, guess) != NULL);
        n_wrong_guesses += newest[key] != NULL &&
                           (guess == NULL || guess->position != probe->position);
        if (newest[key] == NULL) {
            newest[key] = version_new(&arena, key, i);
            hash_index_add(&index, newest[key]);
            n_live++;
        } else if (prng_chance(&rng, 300)) {
            hash_index_remove(&index, hash_index_find_node(&index, newest[key]));
            newest[key] = NULL;
            n_live--;
        } else {
            struct node *n = version_new(&arena, key, i);
            hash_index_replace(hash_index_find(&index, n->position, node_key(n)), n);
            assert_null(hash_index_find_node(&index, newest[key]));
            newest[key] = n;
        }
        arena_reset(&probes);
    }
    assert_in_range(n_wrong_guesses, 0, STEPS / 50);
    assert_int_equal(index.n_entries, n_live);
    assert_true(index_mem.used < n_live * 16);
    for (uint32_t key = 0; key < KEYS; key++) {
        assert_ptr_equal(find(&index, version_new(&probes, key, 0)), newest[key]);
        arena_reset(&probes);
    }

    /* Freeing in steps returns memory before the last step. */
    const uint64_t before = index_mem.used;
    assert_true(hash_index_free_buckets(&index, index.n_buckets - 1000) > 0);
    assert_in_range(index_mem.used, 1, before / 50);
    hash_index_clear(&index);
    assert_null(find(&index, version_new(&probes, 0, 0)));
    arena_release_all(&arena);
    arena_release_all(&probes);
    chunk_pool_shrink(&pool, UINT32_MAX);
    assert_int_equal(mem.used, 0);
    assert_int_equal(index_mem.used, 0);
    free(newest);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(hash_index_finds_every_key_during_growth_and_removal),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}

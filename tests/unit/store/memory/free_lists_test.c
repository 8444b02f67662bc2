/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the free lists of dead nodes (src/store/memory/free_lists.h). */
#include "unit.h"

#include "mem_test_alloc.h"
#include "store/memory/free_lists.h"

enum { NODES = 1000 };

static struct node *node_of(struct arena *arena, size_t value_len)
{
    static const uint8_t value[1000];

    return node_new(arena, 0,
                    &(struct node_content){.kind = NODE_RECORD,
                                           .key = {value, 8},
                                           .value = {value, value_len},
                                           .type = ITEM_STRING});
}

static void freed_node_is_reused_once_and_only_after_allow_reuse(void **state)
{
    (void)state;
    struct mem mem = mem_for_test();
    struct chunk_pool pool = {.mem = &mem};
    struct arena arena = {.pool = &pool};
    struct node_free_lists free_lists = {.mem = &mem};

    for (uint32_t i = 0; i < NODES; i++)
        free_lists_add(&free_lists, node_of(&arena, 100), false);
    const size_t size = node_size(node_of(&arena, 100));
    assert_null(free_lists_pop(&free_lists, size));
    free_lists_allow_reuse(&free_lists);
    struct node *late = node_of(&arena, 100);
    free_lists_add(&free_lists, late, false);

    for (uint32_t i = 0; i < NODES; i++) {
        struct node *n = free_lists_pop(&free_lists, size);
        assert_non_null(n);
        assert_ptr_not_equal(n, late);
        assert_false(n->is_recently_used);
        n->is_recently_used = true;
    }
    assert_null(free_lists_pop(&free_lists, size));
    free_lists_allow_reuse(&free_lists);
    assert_ptr_equal(free_lists_pop(&free_lists, size), late);
    free_lists_add(&free_lists, late, true);
    assert_ptr_equal(free_lists_pop(&free_lists, size), late);

    free_lists_clear(&free_lists);
    arena_release_all(&arena);
    chunk_pool_shrink(&pool, UINT32_MAX);
    assert_int_equal(mem.used, 0);
}

static void freed_node_of_different_size_is_not_reused(void **state)
{
    (void)state;
    struct mem mem = mem_for_test();
    struct chunk_pool pool = {.mem = &mem};
    struct arena arena = {.pool = &pool};
    struct node_free_lists free_lists = {.mem = &mem};
    const size_t size = node_size(node_of(&arena, 100));

    /* The first node has a different size but belongs to the same free list. */
    free_lists_add(&free_lists, node_of(&arena, 100 + FREE_LIST_COUNT * arena_aligned_size(1)),
                   false);
    free_lists_add(&free_lists, node_of(&arena, 300), false);
    free_lists_allow_reuse(&free_lists);
    assert_null(free_lists_pop(&free_lists, size));

    free_lists_clear(&free_lists);
    assert_null(free_lists_pop(&free_lists, size));
    arena_release_all(&arena);
    chunk_pool_shrink(&pool, UINT32_MAX);
    assert_int_equal(mem.used, 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(freed_node_is_reused_once_and_only_after_allow_reuse),
        cmocka_unit_test(freed_node_of_different_size_is_not_reused),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}

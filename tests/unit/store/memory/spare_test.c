/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the free lists of dead nodes (src/store/memory/spare.h). */
#include "unit.h"

#include "mem_test_alloc.h"
#include "store/memory/spare.h"

enum { NODES = 1000 };

static struct node *node_of(struct arena *arena, size_t value_len)
{
    static const uint8_t value[1000];

    return node_new(arena, 0,
                    &(struct node_content){.what = NODE_RECORD,
                                           .key = {value, 8},
                                           .value = {value, value_len},
                                           .type = ITEM_STRING});
}

static void a_place_is_taken_once_and_only_when_nobody_reads_it(void **state)
{
    (void)state;
    struct mem mem = mem_for_test();
    struct grave grave = {.mem = &mem};
    struct arena arena = {.grave = &grave};
    struct spares spares = {.mem = &mem};

    for (uint32_t i = 0; i < NODES; i++)
        spares_put(&spares, node_of(&arena, 100));
    const size_t size = node_size(node_of(&arena, 100));
    assert_null(spares_take(&spares, size));
    spares_release(&spares);
    struct node *late = node_of(&arena, 100);
    spares_put(&spares, late);

    for (uint32_t i = 0; i < NODES; i++) {
        struct node *n = spares_take(&spares, size);
        assert_non_null(n);
        assert_ptr_not_equal(n, late);
        assert_false(n->found);
        n->found = true;
    }
    assert_null(spares_take(&spares, size));
    spares_release(&spares);
    assert_ptr_equal(spares_take(&spares, size), late);

    spares_forget(&spares);
    arena_release_all(&arena);
    grave_empty(&grave, UINT32_MAX);
    assert_int_equal(mem.used, 0);
}

static void a_place_of_another_size_is_not_taken(void **state)
{
    (void)state;
    struct mem mem = mem_for_test();
    struct grave grave = {.mem = &mem};
    struct arena arena = {.grave = &grave};
    struct spares spares = {.mem = &mem};
    const size_t size = node_size(node_of(&arena, 100));

    /* The first node has a different size but belongs to the same free list. */
    spares_put(&spares, node_of(&arena, 100 + SPARE_KINDS * arena_round(1)));
    spares_put(&spares, node_of(&arena, 300));
    spares_release(&spares);
    assert_null(spares_take(&spares, size));

    spares_forget(&spares);
    assert_null(spares_take(&spares, size));
    arena_release_all(&arena);
    grave_empty(&grave, UINT32_MAX);
    assert_int_equal(mem.used, 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_place_is_taken_once_and_only_when_nobody_reads_it),
        cmocka_unit_test(a_place_of_another_size_is_not_taken),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}

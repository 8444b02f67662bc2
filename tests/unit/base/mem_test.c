/* SPDX-License-Identifier: Apache-2.0 */
/* Tests memory accounting and the memory limit (base/mem.h), and the temporary allocator
 * (base/temporary.h). */
#include "unit.h"

#include "base/mem.h"
#include "base/temporary.h"
#include "mem_test_alloc.h"

static void every_byte_is_accounted_for(void **state)
{
    (void)state;
    struct mem mem = mem_for_test();

    void *a = mem_alloc(&mem, 100);
    unsigned char *b = mem_alloc_zeroed(&mem, 50);
    assert_int_equal(mem.used, 150);
    for (int i = 0; i < 50; i++)
        assert_int_equal(b[i], 0);

    a = mem_resize(&mem, a, 100, 300);
    assert_int_equal(mem.used, 350);
    a = mem_resize(&mem, a, 300, 20);
    assert_int_equal(mem.used, 70);

    assert_null(mem_resize(&mem, a, 20, 0));
    mem_free(&mem, b, 50);
    assert_int_equal(mem.used, 0);
}

static void growing_ring_keeps_its_order(void **state)
{
    (void)state;
    struct mem mem = mem_for_test();
    uint32_t *ring = NULL, cap = 0, head = 0, n = 0, next_removed = 0;

    for (uint32_t value = 0; value < 1000; value++) {
        if (n == cap) ring = mem_grow_ring(&mem, ring, sizeof *ring, &cap, 3, head);
        ring[(head + n++) % cap] = value;
        if (value % 3 != 0) continue;
        assert_int_equal(ring[head], next_removed++);
        head = (head + 1) % cap;
        n--;
    }
    for (uint32_t i = 0; i < n; i++)
        assert_int_equal(ring[(head + i) % cap], next_removed + i);
    mem_free(&mem, ring, cap * sizeof *ring);
    assert_int_equal(mem.used, 0);
}

static void zero_size_allocation_returns_null(void **state)
{
    (void)state;
    struct mem mem = mem_for_test();

    assert_null(mem_alloc(&mem, 0));
    assert_null(mem_alloc_zeroed(&mem, 0));
    assert_null(mem_resize(&mem, NULL, 0, 0));
    mem_free(&mem, NULL, 0);
    assert_int_equal(mem.used, 0);
}

static void limit_affects_has_space_but_not_allocation(void **state)
{
    (void)state;
    struct mem mem = mem_for_test();

    assert_true(mem_has_space(&mem, SIZE_MAX)); /* No limit is set yet. */
    mem.limit = 100;
    assert_true(mem_has_space(&mem, 100));
    assert_false(mem_has_space(&mem, 101));
    void *retained = mem_alloc(&mem, 80);
    assert_false(mem_has_space(&mem, 21));
    mem.reclaimable = 60; /* 60 of the 80 used bytes can be released on demand. */
    assert_true(mem_has_space(&mem, 80));
    assert_false(mem_has_space(&mem, 81));
    assert_int_equal(mem_available_bytes(&mem), 80);
    mem.reclaimable = 0;
    mem_free(&mem, retained, 80);
    assert_false(mem_has_space(&mem, SIZE_MAX));

    void *a = mem_alloc(&mem, 150); /* An allocation succeeds even above the limit. */
    assert_false(mem_has_space(&mem, 0));
    assert_int_equal(mem_available_bytes(&mem), 0);
    mem_free(&mem, a, 150);
    assert_true(mem_has_space(&mem, 100));
}

static void only_abandoned_temporary_memory_is_collected(void **state)
{
    (void)state;
    struct mem mem = mem_for_test();
    struct mem *temporary = temporary_mem_new(&mem);
    const size_t empty = mem.used;
    struct buf lost = buf_new(temporary), freed = lost, retained = lost;

    (void)mem_alloc(temporary, 3);
    for (uint32_t i = 0; i < 1000; i++) {
        buf_put_u32(&lost, i);
        buf_put_u32(&freed, i);
        buf_put_u32(&retained, i);
    }
    buf_free(&freed);
    temporary_move_to_parent(&retained);
    const size_t used = mem.used;
    temporary_free_abandoned(temporary);
    assert_int_equal(mem.used, used);

    temporary_mark_abandoned(temporary);
    temporary_free_abandoned(temporary);
    assert_int_equal(mem.used, empty + retained.cap);
    assert_int_equal(temporary->used, 0);
    temporary_mem_free(temporary);
    assert_int_equal(load_u32le(retained.at + retained.len - 4), 999);
    buf_free(&retained);
    assert_int_equal(mem.used, 0);
}

static void temporary_memory_has_the_limit_of_its_parent(void **state)
{
    (void)state;
    struct mem mem = mem_for_test();
    struct mem *temporary = temporary_mem_new(&mem);

    mem.limit = mem.used + 1000;
    assert_int_equal(mem_limit(temporary), mem.limit);
    assert_true(mem_has_space(temporary, 1000));
    (void)mem_alloc(temporary, 600);
    assert_false(mem_has_space(temporary, 500));
    assert_int_equal(mem_available_bytes(temporary), mem_available_bytes(&mem));
    temporary_mem_free(temporary);
    assert_int_equal(mem.used, 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(every_byte_is_accounted_for),
        cmocka_unit_test(growing_ring_keeps_its_order),
        cmocka_unit_test(zero_size_allocation_returns_null),
        cmocka_unit_test(limit_affects_has_space_but_not_allocation),
        cmocka_unit_test(only_abandoned_temporary_memory_is_collected),
        cmocka_unit_test(temporary_memory_has_the_limit_of_its_parent),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}

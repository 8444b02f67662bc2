/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the server's memory allocator (host/os/memory.c) with random sequences of
 * allocations and resizes. */
#include "unit.h"

#include <malloc.h>
#include <string.h>

#include "base/prng.h"
#include "host/os/memory.h"

enum { HELD = 100, STEPS = 20000 };

/* Allocation sizes to test. MEM_SLAB_BYTES blocks are served from huge pages, and the other
 * sizes test resizing to and from such a block. */
static const size_t sizes[] = {
    0, 100, MEM_SLAB_BYTES - 1, MEM_SLAB_BYTES, MEM_SLAB_BYTES + 1, MEM_HUGE_PAGE_BYTES};

static void expect_filled(const uint8_t *at, size_t size, uint8_t with)
{
    if (size == 0) return;
    assert_int_equal(at[0], with);
    assert_int_equal(at[size / 2], with);
    assert_int_equal(at[size - 1], with);
}

static void no_piece_touches_another(void **state)
{
    struct mem mem = memory_new_allocator(0);
    struct prng p = prng_seed(1);
    uint8_t *at[HELD] = {NULL};
    size_t held[HELD] = {0};

    (void)state;
    for (uint32_t n = 0; n < STEPS; n++) {
        const uint32_t i = (uint32_t)prng_below(&p, HELD);
        const uint64_t kind = prng_chance(&p, 980) ? prng_below(&p, 5) : 5;
        const size_t size = prng_chance(&p, 500) ? MEM_SLAB_BYTES : sizes[kind];
        expect_filled(at[i], held[i], (uint8_t)i);
        at[i] = mem_resize(&mem, at[i], held[i], size);
        expect_filled(at[i], held[i] < size ? held[i] : size, (uint8_t)i);
        held[i] = size;
        if (size > 0) memset(at[i], (int)i, size);
    }
    for (uint32_t i = 0; i < HELD; i++) {
        expect_filled(at[i], held[i], (uint8_t)i);
        mem_free(&mem, at[i], held[i]);
    }
    assert_int_equal(mem.used, 0);
}

/* The allocator reuses freed small blocks for requests of a similar size. A reused block
 * must be at least as large as the request. */
static void small_pieces_have_their_whole_size(void **state)
{
    struct mem mem = memory_new_allocator(0);
    struct prng p = prng_seed(2);
    uint8_t *at[HELD] = {NULL};
    size_t held[HELD] = {0};

    (void)state;
    for (uint32_t n = 0; n < 20 * STEPS; n++) {
        const uint32_t i = (uint32_t)prng_below(&p, HELD);
        const size_t size = prng_below(&p, 70) + (prng_chance(&p, 500) ? 2010 : 0);
        expect_filled(at[i], held[i], (uint8_t)i);
        at[i] = mem_resize(&mem, at[i], held[i], size);
        expect_filled(at[i], held[i] < size ? held[i] : size, (uint8_t)i);
        held[i] = size;
        assert_true(malloc_usable_size(at[i]) >= size);
        if (size > 0) memset(at[i], (int)i, size);
    }
    for (uint32_t i = 0; i < HELD; i++)
        mem_free(&mem, at[i], held[i]);
    assert_int_equal(mem.used, 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(no_piece_touches_another),
        cmocka_unit_test(small_pieces_have_their_whole_size),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}

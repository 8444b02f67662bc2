/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the server's memory allocator (host/os/memory.c) with random sequences of
 * allocations and resizes. */
#include "unit.h"

#include <malloc.h>
#include <string.h>

#include "base/prng.h"
#include "host/os/memory.h"

enum { N_BLOCKS = 100, N_STEPS = 20000 };

/* Allocation sizes to test. MEM_SLAB_BYTES blocks are served from huge pages, and the other
 * sizes test resizing to and from such a block. */
static const size_t sizes[] = {
    0, 100, MEM_SLAB_BYTES - 1, MEM_SLAB_BYTES, MEM_SLAB_BYTES + 1, MEM_HUGE_PAGE_BYTES};

static void expect_filled(const uint8_t *block, size_t size, uint8_t fill)
{
    if (size == 0) return;
    assert_int_equal(block[0], fill);
    assert_int_equal(block[size / 2], fill);
    assert_int_equal(block[size - 1], fill);
}

static void allocations_never_overlap(void **state)
{
    struct mem mem = memory_new_allocator(0);
    struct prng p = prng_seed(1);
    uint8_t *blocks[N_BLOCKS] = {NULL};
    size_t block_bytes[N_BLOCKS] = {0};

    (void)state;
    for (uint32_t n = 0; n < N_STEPS; n++) {
        const uint32_t i = (uint32_t)prng_below(&p, N_BLOCKS);
        const uint64_t kind = prng_chance(&p, 980) ? prng_below(&p, 5) : 5;
        const size_t size = prng_chance(&p, 500) ? MEM_SLAB_BYTES : sizes[kind];
        expect_filled(blocks[i], block_bytes[i], (uint8_t)i);
        blocks[i] = mem_resize(&mem, blocks[i], block_bytes[i], size);
        expect_filled(blocks[i], block_bytes[i] < size ? block_bytes[i] : size, (uint8_t)i);
        block_bytes[i] = size;
        if (size > 0) memset(blocks[i], (int)i, size);
    }
    for (uint32_t i = 0; i < N_BLOCKS; i++) {
        expect_filled(blocks[i], block_bytes[i], (uint8_t)i);
        mem_free(&mem, blocks[i], block_bytes[i]);
    }
    assert_int_equal(mem.used, 0);
}

/* The allocator reuses freed small blocks for requests of a similar size. A reused block
 * must be at least as large as the request. */
static void reused_small_blocks_have_requested_size(void **state)
{
    struct mem mem = memory_new_allocator(0);
    struct prng p = prng_seed(2);
    uint8_t *blocks[N_BLOCKS] = {NULL};
    size_t block_bytes[N_BLOCKS] = {0};

    (void)state;
    for (uint32_t n = 0; n < 20 * N_STEPS; n++) {
        const uint32_t i = (uint32_t)prng_below(&p, N_BLOCKS);
        const size_t size = prng_below(&p, 70) + (prng_chance(&p, 500) ? 2010 : 0);
        expect_filled(blocks[i], block_bytes[i], (uint8_t)i);
        blocks[i] = mem_resize(&mem, blocks[i], block_bytes[i], size);
        expect_filled(blocks[i], block_bytes[i] < size ? block_bytes[i] : size, (uint8_t)i);
        block_bytes[i] = size;
        assert_true(malloc_usable_size(blocks[i]) >= size);
        if (size > 0) memset(blocks[i], (int)i, size);
    }
    for (uint32_t i = 0; i < N_BLOCKS; i++)
        mem_free(&mem, blocks[i], block_bytes[i]);
    assert_int_equal(mem.used, 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(allocations_never_overlap),
        cmocka_unit_test(reused_small_blocks_have_requested_size),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}

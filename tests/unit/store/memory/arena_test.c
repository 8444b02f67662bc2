/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the arena allocator (src/store/memory/arena.h). An arena releases its chunks to a chunk
 * pool, from which they are reused or freed later. */
#include "unit.h"

#include <string.h>

#include "base/omap.h"
#include "base/prng.h"
#include "mem_test_alloc.h"
#include "store/memory/arena.h"

enum { ALLOCATIONS = 5000 };

struct test_allocation {
    uint8_t *at;
    size_t len;
};

static struct test_allocation allocations[ALLOCATIONS + 1];

static void allocate_and_fill(struct arena *a, uint32_t i, size_t len)
{
    allocations[i] = (struct test_allocation){arena_alloc(a, len, i), len};
    assert_int_equal((uintptr_t)allocations[i].at % 8, 0);
    memset(allocations[i].at, (int)(i % 251), len);
}

static void expect_allocations_intact(uint32_t first, uint32_t last)
{
    for (uint32_t i = first; i <= last; i++)
        for (size_t j = 0; j < allocations[i].len; j++)
            assert_int_equal(allocations[i].at[j], i % 251);
}

/* The chunk pool is emptied often, so the address sanitizer detects if a chunk with a live
 * allocation was released. */
static void live_allocations_stay_intact(void **state)
{
    (void)state;
    struct mem mem = mem_for_test();
    struct chunk_pool pool = {.mem = &mem};
    struct arena a = {.pool = &pool};
    struct prng rng = prng_seed(1);
    uint32_t first = 1, last = 0;

    while (last < ALLOCATIONS - 50) {
        for (uint64_t n = prng_range(&rng, 1, 50); n > 0; n--)
            allocate_and_fill(&a, ++last, prng_below(&rng, prng_chance(&rng, 5) ? 600000 : 300));
        if (prng_chance(&rng, 200)) arena_seal_chunk(&a);
        if (prng_chance(&rng, 200)) {
            first += (uint32_t)prng_below(&rng, last - first + 2);
            arena_release_upto(&a, first - 1);
        }
        if (prng_chance(&rng, 200)) {
            const uint32_t n_rolled_back = (uint32_t)prng_below(&rng, last - first + 2);
            last -= n_rolled_back;
            if (n_rolled_back > 0) arena_rollback(&a, allocations[last + 1].at, last);
        }
        chunk_pool_shrink(&pool, prng_chance(&rng, 500) ? UINT32_MAX : 1);
        expect_allocations_intact(first, last);
    }
    arena_release_all(&a);
    assert_int_equal(a.bytes, 0);
    chunk_pool_shrink(&pool, UINT32_MAX);
    assert_int_equal(pool.bytes, 0);
    assert_int_equal(mem.used, 0);
}

static void rolled_back_allocations_use_no_memory(void **state)
{
    (void)state;
    struct mem mem = mem_for_test();
    struct chunk_pool pool = {.mem = &mem};
    struct arena a = {.pool = &pool};

    for (uint32_t i = 1; i <= 100; i++)
        allocate_and_fill(&a, i, 50);
    const uint64_t bytes = a.bytes;
    for (int round = 0; round < 1000; round++) {
        for (uint32_t i = 101; i <= 300; i++)
            allocate_and_fill(&a, i, 50);
        arena_rollback(&a, allocations[101].at, 100);
        assert_int_equal(a.bytes, bytes);
    }
    expect_allocations_intact(1, 100);
    arena_release_all(&a);
    chunk_pool_shrink(&pool, UINT32_MAX);
    assert_int_equal(mem.used, 0);
}

static void released_chunks_are_reused_and_freed_in_steps(void **state)
{
    (void)state;
    struct mem mem = mem_for_test();
    struct chunk_pool pool = {.mem = &mem};
    struct arena a = {.pool = &pool}, b = {.pool = &pool};

    for (uint64_t i = 1; i <= 10000; i++)
        arena_alloc(&a, 400, i);
    const uint64_t arena_bytes = a.bytes;
    assert_true(arena_bytes >= 4000000 && arena_bytes < 5000000);
    arena_release_upto(&a, 10000);
    assert_int_equal(pool.bytes, arena_bytes);

    const size_t used = mem.used;
    chunk_pool_shrink(&pool, 1);
    assert_true(mem.used < used && mem.used > used / 2);
    const size_t left = mem.used;
    for (uint64_t i = 1; i <= 10000; i++)
        arena_alloc(&b, 400, i);
    /* The second arena mostly reuses the first arena's chunks. */
    assert_true(mem.used < left + left / 2);
    arena_release_all(&b);
    chunk_pool_shrink(&pool, UINT32_MAX);
    assert_int_equal(mem.used, 0);
}

/* A new memtable must not take a large chunk from a previous one, or its size would
 * trigger a checkpoint immediately. */
static void small_arena_does_not_reuse_large_chunk(void **state)
{
    (void)state;
    struct mem mem = mem_for_test();
    struct chunk_pool pool = {.mem = &mem};
    struct arena full = {.pool = &pool}, new_arena = {.pool = &pool};

    for (uint32_t i = 1; i <= ALLOCATIONS; i++)
        allocate_and_fill(&full, i, 300);
    arena_release_all(&full);
    const uint64_t left = pool.bytes;
    assert_true(left > 1 << 20);
    allocate_and_fill(&new_arena, 1, 8);
    assert_true(new_arena.bytes <= 1024);
    for (uint32_t i = 2; i <= ALLOCATIONS; i++)
        allocate_and_fill(&new_arena, i, 300);
    /* The arena reuses the large chunks once it has grown. */
    assert_true(pool.bytes < left);
    expect_allocations_intact(1, ALLOCATIONS);
    arena_release_all(&new_arena);
    chunk_pool_shrink(&pool, UINT32_MAX);
    assert_int_equal(mem.used, 0);
}

static void arena_backed_map_reuses_nodes_and_is_freed_with_arena(void **state)
{
    (void)state;
    struct mem mem = mem_for_test();
    struct chunk_pool pool = {.mem = &mem};
    struct arena_mem m;
    struct prng rng = prng_seed(2);

    arena_mem_init(&m, &pool);
    struct omap *map = omap_new(&m.mem);
    for (int i = 0; i < 20000; i++)
        *omap_find_or_insert(map, prng_below(&rng, 5000)) = map;
    const uint64_t arena_bytes = m.arena.bytes;
    /* Freed map nodes are reused, so the arena does not grow. */
    for (int round = 0; round < 5; round++) {
        for (uint64_t key = 0; key < 5000; key++)
            omap_remove(map, key);
        for (uint64_t key = 0; key < 5000; key++)
            *omap_find_or_insert(map, key) = map;
    }
    omap_verify(map);
    assert_true(m.arena.bytes <= arena_bytes + (64 << 10));
    arena_release_all(&m.arena);
    chunk_pool_shrink(&pool, UINT32_MAX);
    assert_int_equal(mem.used, 0);
}

/* A block is released together with the allocation that references it. The arena accounts
 * for the block's size at the time of arena_ref_block(), although the block may grow later. */
static void block_reference_is_released_with_its_allocation(void **state)
{
    (void)state;
    struct mem mem = mem_for_test();
    struct chunk_pool pool = {.mem = &mem};
    struct arena a = {.pool = &pool};
    struct block *blocks[4];
    void *third = NULL;

    for (uint64_t i = 0; i < 4; i++) {
        struct buf bytes = buf_new(&mem);
        buf_put(&bytes, "some bytes", 10);
        blocks[i] = block_from_buf(&bytes);
        void *allocation = arena_alloc(&a, 16, i + 1);
        if (i == 2) third = allocation;
        arena_ref_block(&a, blocks[i], i + 1);
        buf_put(&blocks[i]->bytes, "and more", 8);
        block_unref(blocks[i]);
    }
    const uint64_t before = a.bytes;
    arena_release_upto(&a, 1);
    assert_int_equal(a.bytes, before - 10);
    arena_rollback(&a, third, 2);
    assert_int_equal(a.bytes, before - 30);
    assert_true(bytes_equal(buf_bytes(&blocks[1]->bytes), BYTES_OF("some bytesand more")));
    struct buf bytes = buf_new(&mem);
    buf_put(&bytes, "another", 7);
    struct block *another = block_from_buf(&bytes);
    arena_ref_block(&a, another, 2);
    block_unref(another);
    arena_release_all(&a);
    assert_int_equal(a.bytes, 0);
    chunk_pool_shrink(&pool, UINT32_MAX);
    assert_int_equal(mem.used, 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(live_allocations_stay_intact),
        cmocka_unit_test(rolled_back_allocations_use_no_memory),
        cmocka_unit_test(released_chunks_are_reused_and_freed_in_steps),
        cmocka_unit_test(small_arena_does_not_reuse_large_chunk),
        cmocka_unit_test(arena_backed_map_reuses_nodes_and_is_freed_with_arena),
        cmocka_unit_test(block_reference_is_released_with_its_allocation),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}

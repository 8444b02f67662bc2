/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the arena allocator (src/store/memory/arena.h). An arena releases its chunks to a
 * "grave", from which they are reused or freed later. */
#include "unit.h"

#include <string.h>

#include "base/omap.h"
#include "base/prng.h"
#include "mem_test_alloc.h"
#include "store/memory/arena.h"

enum { PIECES = 5000 };

struct piece {
    uint8_t *at;
    size_t len;
};

static struct piece pieces[PIECES + 1];

static void make(struct arena *a, uint32_t i, size_t len)
{
    pieces[i] = (struct piece){arena_alloc(a, len, i), len};
    assert_int_equal((uintptr_t)pieces[i].at % 8, 0);
    memset(pieces[i].at, (int)(i % 251), len);
}

static void expect_whole(uint32_t first, uint32_t last)
{
    for (uint32_t i = first; i <= last; i++)
        for (size_t j = 0; j < pieces[i].len; j++)
            assert_int_equal(pieces[i].at[j], i % 251);
}

/* The grave is emptied often, so the address sanitizer detects if a chunk with a live
 * allocation was released. */
static void what_is_not_released_stays_whole(void **state)
{
    (void)state;
    struct mem mem = mem_for_test();
    struct chunk_pool grave = {.mem = &mem};
    struct arena a = {.pool = &grave};
    struct prng rng = prng_seed(1);
    uint32_t first = 1, last = 0;

    while (last < PIECES - 50) {
        for (uint64_t n = prng_range(&rng, 1, 50); n > 0; n--)
            make(&a, ++last, prng_below(&rng, prng_chance(&rng, 5) ? 600000 : 300));
        if (prng_chance(&rng, 200)) arena_seal_chunk(&a);
        if (prng_chance(&rng, 200)) {
            first += (uint32_t)prng_below(&rng, last - first + 2);
            arena_release_upto(&a, first - 1);
        }
        if (prng_chance(&rng, 200)) {
            const uint32_t dead = (uint32_t)prng_below(&rng, last - first + 2);
            last -= dead;
            if (dead > 0) arena_rollback(&a, pieces[last + 1].at, last);
        }
        chunk_pool_shrink(&grave, prng_chance(&rng, 500) ? UINT32_MAX : 1);
        expect_whole(first, last);
    }
    arena_release_all(&a);
    assert_int_equal(a.bytes, 0);
    chunk_pool_shrink(&grave, UINT32_MAX);
    assert_int_equal(grave.bytes, 0);
    assert_int_equal(mem.used, 0);
}

static void what_is_rolled_back_takes_no_room(void **state)
{
    (void)state;
    struct mem mem = mem_for_test();
    struct chunk_pool grave = {.mem = &mem};
    struct arena a = {.pool = &grave};

    for (uint32_t i = 1; i <= 100; i++)
        make(&a, i, 50);
    const uint64_t bytes = a.bytes;
    for (int turn = 0; turn < 1000; turn++) {
        for (uint32_t i = 101; i <= 300; i++)
            make(&a, i, 50);
        arena_rollback(&a, pieces[101].at, 100);
        assert_int_equal(a.bytes, bytes);
    }
    expect_whole(1, 100);
    arena_release_all(&a);
    chunk_pool_shrink(&grave, UINT32_MAX);
    assert_int_equal(mem.used, 0);
}

static void what_is_released_is_used_again_and_given_back_in_steps(void **state)
{
    (void)state;
    struct mem mem = mem_for_test();
    struct chunk_pool grave = {.mem = &mem};
    struct arena a = {.pool = &grave}, b = {.pool = &grave};

    for (uint64_t i = 1; i <= 10000; i++)
        arena_alloc(&a, 400, i);
    const uint64_t held = a.bytes;
    assert_true(held >= 4000000 && held < 5000000);
    arena_release_upto(&a, 10000);
    assert_int_equal(grave.bytes, held);

    const size_t used = mem.used;
    chunk_pool_shrink(&grave, 1);
    assert_true(mem.used < used && mem.used > used / 2);
    const size_t left = mem.used;
    for (uint64_t i = 1; i <= 10000; i++)
        arena_alloc(&b, 400, i);
    /* The second arena mostly reuses the first arena's chunks. */
    assert_true(mem.used < left + left / 2);
    arena_release_all(&b);
    chunk_pool_shrink(&grave, UINT32_MAX);
    assert_int_equal(mem.used, 0);
}

/* A new memtable must not take a large chunk from a previous one, or its size would
 * trigger a checkpoint immediately. */
static void a_small_arena_takes_no_large_chunk_of_another(void **state)
{
    (void)state;
    struct mem mem = mem_for_test();
    struct chunk_pool grave = {.mem = &mem};
    struct arena full = {.pool = &grave}, fresh = {.pool = &grave};

    for (uint32_t i = 1; i <= PIECES; i++)
        make(&full, i, 300);
    arena_release_all(&full);
    const uint64_t left = grave.bytes;
    assert_true(left > 1 << 20);
    make(&fresh, 1, 8);
    assert_true(fresh.bytes <= 1024);
    for (uint32_t i = 2; i <= PIECES; i++)
        make(&fresh, i, 300);
    /* The arena reuses the large chunks once it has grown. */
    assert_true(grave.bytes < left);
    expect_whole(1, PIECES);
    arena_release_all(&fresh);
    chunk_pool_shrink(&grave, UINT32_MAX);
    assert_int_equal(mem.used, 0);
}

static void a_map_lives_in_an_arena_and_goes_with_it(void **state)
{
    (void)state;
    struct mem mem = mem_for_test();
    struct chunk_pool grave = {.mem = &mem};
    struct arena_mem m;
    struct prng rng = prng_seed(2);

    arena_mem_init(&m, &grave);
    struct omap *map = omap_new(&m.mem);
    for (int i = 0; i < 20000; i++)
        *omap_find_or_insert(map, prng_below(&rng, 5000)) = map;
    const uint64_t held = m.arena.bytes;
    /* Freed map nodes are reused, so the arena does not grow. */
    for (int turn = 0; turn < 5; turn++) {
        for (uint64_t key = 0; key < 5000; key++)
            omap_remove(map, key);
        for (uint64_t key = 0; key < 5000; key++)
            *omap_find_or_insert(map, key) = map;
    }
    omap_verify(map);
    assert_true(m.arena.bytes <= held + (64 << 10));
    arena_release_all(&m.arena);
    chunk_pool_shrink(&grave, UINT32_MAX);
    assert_int_equal(mem.used, 0);
}

/* A block is released together with the allocation that references it. The arena accounts
 * for the block's size at the time of arena_ref_block(), although the block may grow later. */
static void a_block_is_held_as_long_as_its_piece(void **state)
{
    (void)state;
    struct mem mem = mem_for_test();
    struct chunk_pool grave = {.mem = &mem};
    struct arena a = {.pool = &grave};
    struct block *blocks[4];
    void *third = NULL;

    for (uint64_t i = 0; i < 4; i++) {
        struct buf bytes = buf_new(&mem);
        buf_put(&bytes, "some bytes", 10);
        blocks[i] = block_from_buf(&bytes);
        void *piece = arena_alloc(&a, 16, i + 1);
        if (i == 2) third = piece;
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
    chunk_pool_shrink(&grave, UINT32_MAX);
    assert_int_equal(mem.used, 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(what_is_not_released_stays_whole),
        cmocka_unit_test(what_is_rolled_back_takes_no_room),
        cmocka_unit_test(what_is_released_is_used_again_and_given_back_in_steps),
        cmocka_unit_test(a_small_arena_takes_no_large_chunk_of_another),
        cmocka_unit_test(a_map_lives_in_an_arena_and_goes_with_it),
        cmocka_unit_test(a_block_is_held_as_long_as_its_piece),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}

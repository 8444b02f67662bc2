/* SPDX-License-Identifier: Apache-2.0 */
/* An arena allocator for objects that are freed in about the order of their allocation. An arena is
 * a queue of chunks: allocations go to the tail, and chunks are released from the head. The caller
 * gives each allocation a number and releases allocations by number. Allocations are 8-byte
 * aligned.
 *
 * Released chunks go to a chunk pool that several arenas share. Arenas take chunks from the pool
 * first. The surplus is freed a few chunks at a time, because returning hundreds of megabytes to
 * the kernel at once would block the event loop for tens of milliseconds.
 *
 * An arena can also hold a reference to a block (a reference-counted buffer) on behalf of an
 * allocation, and releases the reference together with that allocation. */
#pragma once

#include <stdint.h>

#include "base/block.h"

struct arena_chunk;

struct chunk_pool {
    struct mem *mem;
    struct arena_chunk *chunks;
    uint64_t bytes;
};

/* A reference to a block (a reference-counted buffer), which an arena holds on behalf of
 * one of its allocations. */
struct arena_block_ref {
    struct arena_block_ref *next, *prev;
    struct block *block;
    uint64_t number;
    /* The size of `block` when the reference was taken, which is the amount counted in
     * arena.bytes. The block itself may still grow. */
    uint64_t bytes;
};

struct arena {
    struct chunk_pool *pool;
    struct arena_chunk *head, *tail;
    /* The arena's references to blocks, in the order of the allocations that they belong to. */
    struct arena_block_ref *first_ref, *last_ref;
    /* Total size of the arena's chunks, used or not, and of the blocks that the arena
     * references. */
    uint64_t bytes;
    /* The arena is emptied frequently, so it may reuse free chunks that are larger than
     * it needs. */
    bool is_short_lived;
};

/* Returns the space that an allocation of `size` bytes takes. Allocations in a chunk are
 * contiguous. */
static inline size_t arena_aligned_size(size_t size)
{
    return (size + 7) & ~(size_t)7;
}

/* Allocates `size` bytes and labels the allocation with `number`, by which
 * arena_release_upto() later selects what to free. `number` must not be lower than in the
 * previous call. */
void *arena_alloc(struct arena *a, size_t size, uint64_t number);
/* Takes a reference to the buffer `block` on behalf of the latest allocation, which was
 * labelled `number`. The arena drops the reference when it releases that allocation. If
 * `number` is ARENA_RELEASE_MANUALLY, the reference stays until it is released explicitly. */
struct arena_block_ref *arena_ref_block(struct arena *a, struct block *block, uint64_t number);
#define ARENA_RELEASE_MANUALLY UINT64_MAX
/* Closes the newest chunk, so that the next allocation starts a new chunk. */
void arena_seal_chunk(struct arena *a);
/* Returns the allocated bytes of the oldest chunk, or empty bytes if there is no
 * chunk. */
struct bytes arena_oldest_chunk(const struct arena *a);
/* Moves the oldest chunk to the arena `to`. */
void arena_move_oldest_chunk(struct arena *a, struct arena *to);
/* Moves a reference to a block from the arena `a` to the arena `to`. */
void arena_move_block_ref(struct arena *a, struct arena_block_ref *ref, struct arena *to);
/* Moves all chunks and all references to blocks to the arena `to`. */
void arena_move_all(struct arena *a, struct arena *to);
/* Releases all allocations, but keeps one chunk for future ones. */
void arena_reset(struct arena *a);
/* Releases the allocations for which the `number` passed to arena_alloc() was <=
 * `upto`. */
void arena_release_upto(struct arena *a, uint64_t upto);
/* Releases the allocation at `from` and all later ones, so that their space is reused.
 * `last` is the `number` that was passed to arena_alloc() for the last allocation to
 * keep. The cost is proportional to what is released. */
void arena_rollback(struct arena *a, const void *from, uint64_t last);
/* Releases all allocations and chunks. */
void arena_release_all(struct arena *a);

/* Frees at most `chunks_max` chunks of the pool. */
void chunk_pool_shrink(struct chunk_pool *g, uint32_t chunks_max);

/* An arena with the struct mem interface, for maps that are discarded as a whole. Memory
 * freed before then is reused only if its size is ARENA_MAP_NODE_BYTES. */
struct arena_mem {
    struct mem mem;
    struct arena arena;
    void *free_list; /* Free list of ARENA_MAP_NODE_BYTES-sized allocations. */
};
/* The size of one B+tree node of an ordered map (base/omap.h). struct arena_mem reuses
 * freed allocations of this size. */
enum { ARENA_MAP_NODE_BYTES = 512 };

/* Initializes an arena allocator. `m` must not move afterwards. */
void arena_mem_init(struct arena_mem *m, struct chunk_pool *pool);

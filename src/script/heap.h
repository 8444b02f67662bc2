/* SPDX-License-Identifier: Apache-2.0 */
/* The memory of one Lua state, which can be saved and later restored byte for byte. Only sandbox.c
 * uses this header.
 *
 * Small blocks are cut from shared chunks, and a freed small block is reused for the next block of
 * the same size. A large block has a chunk of its own, which is freed with the block. The first
 * chunk also takes large blocks, so that a small script never calls the server's allocator. */
#pragma once

#include "base/mem.h"

enum {
    HEAP_ALIGNMENT = 16,
    HEAP_SMALL_BYTES_MAX = 256,
    /* The first chunk holds the standard library and the allocations of a small script. */
    HEAP_CHUNK_BYTES = 64 * 1024,
};

struct script_heap {
    struct mem *mem;
    struct heap_chunk *first, *newest;
    struct heap_chunk *shared, *saved_shared; /* The chunk from which small blocks are cut. */
    size_t added_shared_bytes; /* Size of the shared chunks that are newer than the saved state. */
    /* One list for each size. A free block begins with the address of the next one. */
    void *free_blocks[HEAP_SMALL_BYTES_MAX / HEAP_ALIGNMENT + 1];
};

struct script_heap script_heap_new(struct mem *mem);
void script_heap_free(struct script_heap *h);
/* Allocates, resizes or (if `size` is 0) frees a block, like a lua_Alloc. Never fails. */
void *script_heap_resize(struct script_heap *h, void *old, size_t size_old, size_t size);
/* Copies the contents of all blocks, for script_heap_restore(). */
void script_heap_save(struct script_heap *h);
/* Does a part of script_heap_restore(), by freeing one chunk. Returns its size, or 0 if no chunk is
 * newer than the saved state. */
size_t script_heap_free_new_chunk(struct script_heap *h);
/* Frees the blocks that are newer than the last script_heap_save(), and restores all others. */
void script_heap_restore(struct script_heap *h);

/* SPDX-License-Identifier: Apache-2.0 */
/* The allocator of a Lua state; see heap.h. */
#include "script/heap.h"

#include <stdint.h>
#include <string.h>

struct heap_chunk {
    struct heap_chunk *older, *newer;
    size_t size, used;
    size_t saved_bytes; /* Size of `saved`, or 0 if the chunk is newer than the saved state. */
    uint8_t *saved;
    alignas(HEAP_ALIGNMENT) uint8_t at[];
};

static struct heap_chunk *add_chunk(struct script_heap *h, size_t size)
{
    struct heap_chunk *c = mem_alloc(h->mem, sizeof *c + size);

    *c = (struct heap_chunk){.older = h->newest, .size = size};
    if (h->newest != NULL) h->newest->newer = c;
    return h->newest = c;
}

static void free_chunk(struct script_heap *h, struct heap_chunk *c)
{
    if (c->older != NULL) c->older->newer = c->newer;
    *(c->newer != NULL ? &c->newer->older : &h->newest) = c->older;
    mem_free(h->mem, c->saved, c->saved_bytes);
    mem_free(h->mem, c, sizeof *c + c->size);
}

struct script_heap script_heap_new(struct mem *mem)
{
    struct script_heap h = {.mem = mem};

    h.first = h.shared = add_chunk(&h, HEAP_CHUNK_BYTES);
    return h;
}

void script_heap_free(struct script_heap *h)
{
    while (h->newest != NULL)
        free_chunk(h, h->newest);
}

static void *allocate_block(struct script_heap *h, size_t size)
{
    const bool is_small = size <= HEAP_SMALL_BYTES_MAX;
    struct heap_chunk *c = is_small ? h->shared : h->first;

    if (is_small && h->free_blocks[size / HEAP_ALIGNMENT] != NULL) {
        void *block = h->free_blocks[size / HEAP_ALIGNMENT];
        memcpy(&h->free_blocks[size / HEAP_ALIGNMENT], block, sizeof block);
        return block;
    }
    if (c->size - c->used < size) {
        c = add_chunk(h, is_small ? HEAP_CHUNK_BYTES : size);
        if (is_small) h->shared = c;
        if (is_small) h->added_shared_bytes += HEAP_CHUNK_BYTES;
    }
    c->used += size;
    return c->at + c->used - size;
}

static void free_block(struct script_heap *h, void *block, size_t size)
{
    if (size <= HEAP_SMALL_BYTES_MAX) {
        memcpy(block, &h->free_blocks[size / HEAP_ALIGNMENT], sizeof block);
        h->free_blocks[size / HEAP_ALIGNMENT] = block;
    } else if ((uintptr_t)block - (uintptr_t)h->first->at >= HEAP_CHUNK_BYTES) {
        struct heap_chunk *c = (struct heap_chunk *)block - 1;
        if (c->saved_bytes == 0) free_chunk(h, c);
    }
}

static size_t align_size(size_t size)
{
    return (size + HEAP_ALIGNMENT - 1) & ~(size_t)(HEAP_ALIGNMENT - 1);
}

void *script_heap_resize(struct script_heap *h, void *old, size_t size_old, size_t size)
{
    size_old = align_size(size_old);
    size = align_size(size);
    if (size == size_old) return old;
    void *block = size > 0 ? allocate_block(h, size) : NULL;
    if (size_old == 0) return block;
    if (size > 0) memcpy(block, old, size < size_old ? size : size_old);
    free_block(h, old, size_old);
    return block;
}

/* Starts a run without free blocks, because the lists are not part of the saved state. */
static void reset_free_blocks(struct script_heap *h)
{
    memset(h->free_blocks, 0, sizeof h->free_blocks);
    h->added_shared_bytes = 0;
}

void script_heap_save(struct script_heap *h)
{
    for (struct heap_chunk *c = h->newest; c != NULL; c = c->older) {
        c->saved = mem_resize(h->mem, c->saved, c->saved_bytes, c->used);
        c->saved_bytes = c->used;
        memcpy(c->saved, c->at, c->saved_bytes);
    }
    h->saved_shared = h->shared;
    reset_free_blocks(h);
}

size_t script_heap_free_new_chunk(struct script_heap *h)
{
    const size_t size = h->newest->saved_bytes == 0 ? h->newest->size : 0;

    if (size > 0) free_chunk(h, h->newest);
    return size;
}

void script_heap_restore(struct script_heap *h)
{
    while (h->newest->saved_bytes == 0)
        free_chunk(h, h->newest);
    for (struct heap_chunk *c = h->newest; c != NULL; c = c->older) {
        memcpy(c->at, c->saved, c->saved_bytes);
        c->used = c->saved_bytes;
    }
    h->shared = h->saved_shared;
    reset_free_blocks(h);
}

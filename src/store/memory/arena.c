/* SPDX-License-Identifier: Apache-2.0 */
/* A chunked arena allocator with a shared pool of free chunks. See arena.h. */
#include "store/memory/arena.h"

#include <string.h>

#include "base/check.h"

struct arena_chunk {
    bool sealed; /* The chunk takes no more allocations. */
    /* Capacity and used bytes. The largest allocation, a value with its key, is below 1
     * GB. */
    uint32_t cap, used;
    /* Neighbours in the arena's list of chunks. In the pool of free chunks, only `next`
     * is used. */
    struct arena_chunk *next, *prev;
    /* The numbers that the caller passed to arena_alloc() for the first and the last
     * allocation in this chunk. `last` is 0 in an empty chunk. */
    uint64_t first, last;
    uint8_t at[];
};

/* Chunk sizes grow with the arena. The first chunk is small because a server may have ten
 * thousand idle shards. Later chunks are large so that a busy shard rarely allocates. */
enum {
    CHUNK_FIRST = 256,
    CHUNK_MIN = 4 << 10,
    CHUNK_MAX = 256 << 10,
    /* The size of one huge page, so the whole chunk costs one page fault. Used once the arena holds
     * eight times this size. */
    CHUNK_HUGE = MEM_HUGE_PAGE_BYTES,
};

static void push_free_chunk(struct chunk_pool *g, struct arena_chunk *chunk)
{
    chunk->next = g->chunks;
    g->chunks = chunk;
    g->bytes += chunk->cap;
}

static struct arena_chunk *pop_free_chunk(struct chunk_pool *g)
{
    struct arena_chunk *chunk = g->chunks;

    g->chunks = chunk->next;
    g->bytes -= chunk->cap;
    return chunk;
}

void chunk_pool_shrink(struct chunk_pool *g, uint32_t chunks_max)
{
    while (g->chunks != NULL && chunks_max-- > 0) {
        struct arena_chunk *chunk = pop_free_chunk(g);
        mem_free(g->mem, chunk, sizeof *chunk + chunk->cap);
    }
}

/* Returns a memory chunk with at least `need` bytes. A chunk from the free pool is reused
 * only if it is no larger than a new chunk would be. The reason is that a memtable's size
 * includes its chunks: with a large chunk, an empty memtable would look big and keep
 * triggering checkpoints. An arena that is emptied frequently (a->is_short_lived) may reuse
 * larger chunks. */
static struct arena_chunk *chunk_new(struct arena *a, size_t need)
{
    struct chunk_pool *g = a->pool;
    struct arena_chunk *chunk;

    size_t cap = a->bytes == 0 ? CHUNK_FIRST : CHUNK_MIN;
    while (cap < CHUNK_MAX && cap * 8 <= a->bytes)
        cap *= 2; /* Use only powers of two, so that freed chunks fit later requests. */
    if (a->bytes / 8 >= CHUNK_HUGE) cap = CHUNK_HUGE;
    cap -= sizeof *chunk;
    if (cap < need) cap = need;
    const size_t reuse_cap_max = a->is_short_lived && cap < CHUNK_HUGE ? CHUNK_HUGE : cap;
    if (a->is_short_lived && g->chunks != NULL && g->chunks->cap < need)
        /* The pool of free chunks is a stack, and only its top chunk is considered. Free
         * a top chunk that is too small, or it would block reuse of the chunks under
         * it. */
        chunk_pool_shrink(g, 1);
    if (g->chunks != NULL && g->chunks->cap >= need && g->chunks->cap <= reuse_cap_max) {
        chunk = pop_free_chunk(g);
    } else {
        check(cap <= UINT32_MAX);
        chunk = mem_alloc(g->mem, sizeof *chunk + cap);
        chunk->cap = (uint32_t)cap;
    }
    chunk->next = NULL;
    chunk->prev = a->tail;
    chunk->used = 0;
    chunk->first = 0;
    chunk->last = 0;
    chunk->sealed = false;
    a->bytes += chunk->cap;
    return chunk;
}

static void append_chunk(struct arena *a, struct arena_chunk *chunk)
{
    if (a->tail != NULL)
        a->tail->next = chunk;
    else
        a->head = chunk;
    a->tail = chunk;
}

void *arena_alloc(struct arena *a, size_t size, uint64_t number)
{
    size = arena_aligned_size(size);

    struct arena_chunk *chunk = a->tail;
    if (chunk == NULL || chunk->sealed || chunk->cap - chunk->used < size) {
        chunk = chunk_new(a, size);
        append_chunk(a, chunk);
    }
    check(number >= chunk->last);
    if (chunk->used == 0) chunk->first = number;
    void *at = chunk->at + chunk->used;
    chunk->used += (uint32_t)size;
    chunk->last = number;
    return at;
}

static void append_block_ref(struct arena *a, struct arena_block_ref *ref)
{
    ref->next = NULL;
    ref->prev = a->last_ref;
    if (a->last_ref != NULL)
        a->last_ref->next = ref;
    else
        a->first_ref = ref;
    a->last_ref = ref;
    a->bytes += ref->bytes;
}

static void unlink_block_ref(struct arena *a, struct arena_block_ref *ref)
{
    if (ref->prev != NULL)
        ref->prev->next = ref->next;
    else
        a->first_ref = ref->next;
    if (ref->next != NULL)
        ref->next->prev = ref->prev;
    else
        a->last_ref = ref->prev;
    a->bytes -= ref->bytes;
}

struct arena_block_ref *arena_ref_block(struct arena *a, struct block *block, uint64_t number)
{
    struct arena_block_ref *ref = mem_alloc(a->pool->mem, sizeof *ref);

    *ref = (struct arena_block_ref){NULL, NULL, block_ref(block), number, block->bytes.len};
    append_block_ref(a, ref);
    return ref;
}

/* Drops a block reference that arena_ref_block() returned, and frees `ref`. */
static void arena_unref_block(struct arena *a, struct arena_block_ref *ref)
{
    unlink_block_ref(a, ref);
    block_unref(ref->block);
    mem_free(a->pool->mem, ref, sizeof *ref);
}

void arena_move_block_ref(struct arena *a, struct arena_block_ref *ref, struct arena *to)
{
    unlink_block_ref(a, ref);
    append_block_ref(to, ref);
}

void arena_seal_chunk(struct arena *a)
{
    if (a->tail != NULL) a->tail->sealed = true;
}

struct bytes arena_oldest_chunk(const struct arena *a)
{
    if (a->head == NULL) return (struct bytes){NULL, 0};
    return (struct bytes){a->head->at, a->head->used};
}

static struct arena_chunk *unlink_oldest_chunk(struct arena *a)
{
    struct arena_chunk *chunk = a->head;

    a->head = chunk->next;
    if (a->head != NULL)
        a->head->prev = NULL;
    else
        a->tail = NULL;
    a->bytes -= chunk->cap;
    return chunk;
}

void arena_move_oldest_chunk(struct arena *a, struct arena *to)
{
    struct arena_chunk *chunk = unlink_oldest_chunk(a);

    chunk->next = NULL;
    chunk->prev = to->tail;
    /* The numbers that label this chunk's allocations (see arena_alloc()) have no meaning
     * in the arena `to`, so reset the highest one. */
    chunk->last = 0;
    append_chunk(to, chunk);
    to->bytes += chunk->cap;
}

void arena_move_all(struct arena *a, struct arena *to)
{
    while (a->first_ref != NULL)
        arena_move_block_ref(a, a->first_ref, to);
    while (a->head != NULL)
        arena_move_oldest_chunk(a, to);
}

void arena_release_upto(struct arena *a, uint64_t upto)
{
    while (a->first_ref != NULL && a->first_ref->number <= upto)
        arena_unref_block(a, a->first_ref);
    while (a->head != NULL && a->head->last <= upto)
        push_free_chunk(a->pool, unlink_oldest_chunk(a));
}

void arena_reset(struct arena *a)
{
    while (a->first_ref != NULL)
        arena_unref_block(a, a->first_ref);
    while (a->head != a->tail)
        push_free_chunk(a->pool, unlink_oldest_chunk(a));
    if (a->head == NULL) return;
    a->head->used = 0;
    a->head->first = a->head->last = 0;
    a->head->sealed = false;
}

void arena_release_all(struct arena *a)
{
    arena_release_upto(a, UINT64_MAX);
}

void arena_rollback(struct arena *a, const void *from, uint64_t last)
{
    while (a->last_ref != NULL && a->last_ref->number > last)
        arena_unref_block(a, a->last_ref);
    while (a->tail != NULL && a->tail->first > last) {
        struct arena_chunk *chunk = a->tail;

        a->tail = chunk->prev;
        if (a->tail != NULL)
            a->tail->next = NULL;
        else
            a->head = NULL;
        a->bytes -= chunk->cap;
        push_free_chunk(a->pool, chunk);
    }
    if (a->tail == NULL || a->tail->last <= last) return;
    a->tail->used = (uint32_t)((const uint8_t *)from - a->tail->at);
    a->tail->last = last;
    check(a->tail->used <= a->tail->cap);
}

static void *resize_in_arena(void *ctx, void *old, size_t size_old, size_t size_new)
{
    struct arena_mem *m = ctx;
    void *ptr = NULL;

    if (size_new == ARENA_MAP_NODE_BYTES && m->free_list != NULL) {
        ptr = m->free_list;
        memcpy(&m->free_list, ptr, sizeof m->free_list);
    } else if (size_new > 0) {
        ptr = arena_alloc(&m->arena, size_new, 0);
    }
    if (size_old > 0 && size_new > 0) memcpy(ptr, old, size_old < size_new ? size_old : size_new);
    if (size_old == ARENA_MAP_NODE_BYTES) {
        memcpy(old, &m->free_list, sizeof m->free_list);
        m->free_list = old;
    }
    return ptr;
}

void arena_mem_init(struct arena_mem *m, struct chunk_pool *pool)
{
    *m = (struct arena_mem){
        .mem = {.resize = resize_in_arena, .ctx = m},
        .arena = {.pool = pool},
    };
}

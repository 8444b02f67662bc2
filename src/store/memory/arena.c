/* SPDX-License-Identifier: Apache-2.0 */
/* A chunked arena allocator with a shared pool of free chunks. See arena.h. */
#include "store/memory/arena.h"

#include <string.h>

#include "base/check.h"

struct chunk {
    bool sealed; /* The chunk takes no more allocations. */
    /* Capacity and used bytes. The largest allocation, a value with its key, is below 1
     * GB. */
    uint32_t cap, used;
    /* Neighbours in the arena's list of chunks. In the pool of free chunks, only `next`
     * is used. */
    struct chunk *next, *prev;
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
    /* One huge page, which costs one page fault. Used once the arena holds eight times
     * this size. */
    CHUNK_HUGE = MEM_HUGE,
};

static void bury(struct grave *g, struct chunk *chunk)
{
    chunk->next = g->chunks;
    g->chunks = chunk;
    g->bytes += chunk->cap;
}

static struct chunk *dig_up(struct grave *g)
{
    struct chunk *chunk = g->chunks;

    g->chunks = chunk->next;
    g->bytes -= chunk->cap;
    return chunk;
}

void grave_empty(struct grave *g, uint32_t chunks_max)
{
    while (g->chunks != NULL && chunks_max-- > 0) {
        struct chunk *chunk = dig_up(g);
        mem_free(g->mem, chunk, sizeof *chunk + chunk->cap);
    }
}

/* Returns a memory chunk with at least `need` bytes. A chunk from the free pool is reused
 * only if it is no larger than a new chunk would be. The reason is that a memtable's size
 * includes its chunks: with a large chunk, an empty memtable would look big and keep
 * triggering checkpoints. An arena that is emptied frequently (a->passing) may reuse
 * larger chunks. */
static struct chunk *chunk_new(struct arena *a, size_t need)
{
    struct grave *g = a->grave;
    struct chunk *chunk;

    size_t cap = a->bytes == 0 ? CHUNK_FIRST : CHUNK_MIN;
    while (cap < CHUNK_MAX && cap * 8 <= a->bytes)
        cap *= 2; /* Use only powers of two, so that freed chunks fit later requests. */
    if (a->bytes / 8 >= CHUNK_HUGE) cap = CHUNK_HUGE;
    cap -= sizeof *chunk;
    if (cap < need) cap = need;
    const size_t most = a->passing && cap < CHUNK_HUGE ? CHUNK_HUGE : cap;
    if (a->passing && g->chunks != NULL && g->chunks->cap < need)
        /* The pool of free chunks is a stack, and only its top chunk is considered. Free
         * a top chunk that is too small, or it would block reuse of the chunks under
         * it. */
        grave_empty(g, 1);
    if (g->chunks != NULL && g->chunks->cap >= need && g->chunks->cap <= most) {
        chunk = dig_up(g);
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

static void append(struct arena *a, struct chunk *chunk)
{
    if (a->tail != NULL)
        a->tail->next = chunk;
    else
        a->head = chunk;
    a->tail = chunk;
}

void *arena_alloc(struct arena *a, size_t size, uint64_t number)
{
    size = arena_round(size);

    struct chunk *chunk = a->tail;
    if (chunk == NULL || chunk->sealed || chunk->cap - chunk->used < size) {
        chunk = chunk_new(a, size);
        append(a, chunk);
    }
    check(number >= chunk->last);
    if (chunk->used == 0) chunk->first = number;
    void *at = chunk->at + chunk->used;
    chunk->used += (uint32_t)size;
    chunk->last = number;
    return at;
}

static void held_append(struct arena *a, struct held *held)
{
    held->next = NULL;
    held->prev = a->held_last;
    if (a->held_last != NULL)
        a->held_last->next = held;
    else
        a->held = held;
    a->held_last = held;
    a->bytes += held->bytes;
}

static void held_unlink(struct arena *a, struct held *held)
{
    if (held->prev != NULL)
        held->prev->next = held->next;
    else
        a->held = held->next;
    if (held->next != NULL)
        held->next->prev = held->prev;
    else
        a->held_last = held->prev;
    a->bytes -= held->bytes;
}

struct held *arena_hold(struct arena *a, struct block *block, uint64_t number)
{
    struct held *held = mem_alloc(a->grave->mem, sizeof *held);

    *held = (struct held){NULL, NULL, block_ref(block), number, block->bytes.len};
    held_append(a, held);
    return held;
}

void arena_let_go(struct arena *a, struct held *held)
{
    held_unlink(a, held);
    block_unref(held->block);
    mem_free(a->grave->mem, held, sizeof *held);
}

void arena_give_held(struct arena *a, struct held *held, struct arena *to)
{
    held_unlink(a, held);
    held_append(to, held);
}

void arena_seal(struct arena *a)
{
    if (a->tail != NULL) a->tail->sealed = true;
}

struct bytes arena_oldest(const struct arena *a)
{
    if (a->head == NULL) return (struct bytes){NULL, 0};
    return (struct bytes){a->head->at, a->head->used};
}

static struct chunk *take_oldest(struct arena *a)
{
    struct chunk *chunk = a->head;

    a->head = chunk->next;
    if (a->head != NULL)
        a->head->prev = NULL;
    else
        a->tail = NULL;
    a->bytes -= chunk->cap;
    return chunk;
}

void arena_give_oldest(struct arena *a, struct arena *to)
{
    struct chunk *chunk = take_oldest(a);

    chunk->next = NULL;
    chunk->prev = to->tail;
    /* The numbers that label this chunk's allocations (see arena_alloc()) have no meaning
     * in the arena `to`, so reset the highest one. */
    chunk->last = 0;
    append(to, chunk);
    to->bytes += chunk->cap;
}

void arena_give_all(struct arena *a, struct arena *to)
{
    while (a->held != NULL)
        arena_give_held(a, a->held, to);
    while (a->head != NULL)
        arena_give_oldest(a, to);
}

void arena_release(struct arena *a, uint64_t upto)
{
    while (a->held != NULL && a->held->number <= upto)
        arena_let_go(a, a->held);
    while (a->head != NULL && a->head->last <= upto)
        bury(a->grave, take_oldest(a));
}

void arena_rewind(struct arena *a)
{
    while (a->held != NULL)
        arena_let_go(a, a->held);
    while (a->head != a->tail)
        bury(a->grave, take_oldest(a));
    if (a->head == NULL) return;
    a->head->used = 0;
    a->head->first = a->head->last = 0;
    a->head->sealed = false;
}

void arena_release_all(struct arena *a)
{
    arena_release(a, UINT64_MAX);
}

void arena_rollback(struct arena *a, const void *from, uint64_t last)
{
    while (a->held_last != NULL && a->held_last->number > last)
        arena_let_go(a, a->held_last);
    while (a->tail != NULL && a->tail->first > last) {
        struct chunk *chunk = a->tail;

        a->tail = chunk->prev;
        if (a->tail != NULL)
            a->tail->next = NULL;
        else
            a->head = NULL;
        a->bytes -= chunk->cap;
        bury(a->grave, chunk);
    }
    if (a->tail == NULL || a->tail->last <= last) return;
    a->tail->used = (uint32_t)((const uint8_t *)from - a->tail->at);
    a->tail->last = last;
    check(a->tail->used <= a->tail->cap);
}

static void *resize(void *ctx, void *old, size_t size_old, size_t size_new)
{
    struct arena_mem *m = ctx;
    void *fresh = NULL;

    if (size_new == ARENA_CELL && m->free != NULL) {
        fresh = m->free;
        memcpy(&m->free, fresh, sizeof m->free);
    } else if (size_new > 0) {
        fresh = arena_alloc(&m->arena, size_new, 0);
    }
    if (size_old > 0 && size_new > 0) memcpy(fresh, old, size_old < size_new ? size_old : size_new);
    if (size_old == ARENA_CELL) {
        memcpy(old, &m->free, sizeof m->free);
        m->free = old;
    }
    return fresh;
}

void arena_mem_init(struct arena_mem *m, struct grave *grave)
{
    *m = (struct arena_mem){
        .mem = {.resize = resize, .ctx = m},
        .arena = {.grave = grave},
    };
}

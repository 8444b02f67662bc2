/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the allocator of temporary.h. The list node of an allocation follows the
 * caller's bytes, so the caller's pointer is also a valid pointer for the parent. */
#include "base/temporary.h"

#include "base/check.h"

struct trailer {
    struct trailer *prev, *next;
    size_t offset; /* The offset of this trailer from the start of the allocation. */
};

struct temporary {
    struct mem mem;
    struct trailer list; /* The head of a circular list. */
    bool is_abandoned;
};

static size_t trailer_offset(size_t size)
{
    return (size + alignof(struct trailer) - 1) & ~(alignof(struct trailer) - 1);
}

/* Returns how many bytes the parent allocates for `size` bytes. */
static size_t parent_size(size_t size)
{
    return size == 0 ? 0 : trailer_offset(size) + sizeof(struct trailer);
}

static struct trailer *trailer_of(void *at, size_t size)
{
    return (struct trailer *)(void *)((uint8_t *)at + trailer_offset(size));
}

static void unlink_trailer(const struct trailer *t)
{
    t->prev->next = t->next;
    t->next->prev = t->prev;
}

static void *resize_temporary(void *ctx, void *old, size_t size_old, size_t size_new)
{
    struct temporary *t = ctx;
    struct mem *parent = t->mem.parent;

    if (size_old > 0) unlink_trailer(trailer_of(old, size_old));
    parent->used += parent_size(size_new) - parent_size(size_old);
    void *ptr = parent->resize(parent->ctx, old, parent_size(size_old), parent_size(size_new));
    if (ptr == NULL || size_new == 0) return NULL;
    struct trailer *added = trailer_of(ptr, size_new);
    *added = (struct trailer){&t->list, t->list.next, trailer_offset(size_new)};
    t->list.next = added->next->prev = added;
    return ptr;
}

struct mem *temporary_mem_new(struct mem *parent)
{
    struct temporary *t = mem_alloc(parent, sizeof *t);

    check(parent->parent == NULL);
    *t = (struct temporary){.mem = {.resize = resize_temporary, .ctx = t, .parent = parent},
                            .list = {&t->list, &t->list, 0}};
    return &t->mem;
}

void temporary_mem_free(struct mem *temporary)
{
    temporary_mark_abandoned(temporary);
    temporary_free_abandoned(temporary);
    mem_free(temporary->parent, temporary->ctx, sizeof(struct temporary));
}

void temporary_mark_abandoned(struct mem *mem)
{
    if (mem->parent != NULL) ((struct temporary *)mem->ctx)->is_abandoned = true;
}

void temporary_free_abandoned(struct mem *mem)
{
    struct temporary *t = mem->ctx;

    if (mem->parent == NULL || !t->is_abandoned) return;
    while (t->list.next != &t->list) {
        struct trailer *first = t->list.next;
        (void)resize_temporary(t, (uint8_t *)first - first->offset, first->offset, 0);
    }
    mem->used = 0;
    t->is_abandoned = false;
}

void temporary_move_to_parent(struct buf *b)
{
    if (b->mem->parent == NULL) return;
    if (b->cap > 0) unlink_trailer(trailer_of(b->at, b->cap));
    b->mem->used -= b->cap;
    b->cap = parent_size(b->cap);
    b->mem = b->mem->parent;
}

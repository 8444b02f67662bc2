/* SPDX-License-Identifier: Apache-2.0 */
/* Free lists of replaced key versions (dead nodes), whose memory new versions can reuse.
 * See free_lists.h. */
#include "store/memory/free_lists.h"

enum { FREE_LIST_CAP_MIN = 32 };

/* Returns the free list for allocations of `size` bytes. Sizes that differ by a multiple
 * of 128 bytes (16 lists, 8-byte alignment) share a list. */
static struct node_free_list *list_for_size(struct node_free_lists *s, size_t size)
{
    return &s->lists[size / arena_aligned_size(1) % FREE_LIST_COUNT];
}

void free_lists_add(struct node_free_lists *s, struct node *dead, bool allows_reuse)
{
    if (s->lists == NULL) s->lists = mem_alloc_zeroed(s->mem, FREE_LIST_COUNT * sizeof *s->lists);

    struct node_free_list *list = list_for_size(s, node_size(dead));
    if (list->n == FREE_LIST_NODES_MAX) return;
    MEM_RESERVE_ELEMENT(s->mem, list->at, list->n, list->cap, FREE_LIST_CAP_MIN);
    list->at[list->n++] = dead;
    if (allows_reuse) list->n_reusable = list->n;
}

void free_lists_allow_reuse(struct node_free_lists *s)
{
    for (uint32_t i = 0; s->lists != NULL && i < FREE_LIST_COUNT; i++)
        s->lists[i].n_reusable = s->lists[i].n;
}

/* A free list can hold several sizes, and only one of its entries is tried. If that entry
 * has a different size, it is dropped from the list, and memory compaction (read_cache.c)
 * reclaims its space later. */
struct node *free_lists_pop(struct node_free_lists *s, size_t size)
{
    struct node_free_list *list = s->lists != NULL ? list_for_size(s, size) : NULL;

    if (list == NULL || list->n_reusable == 0) return NULL;
    struct node *found = list->at[--list->n_reusable];
    list->at[list->n_reusable] = list->at[--list->n];
    return node_size(found) == size ? found : NULL;
}

void free_lists_clear(struct node_free_lists *s)
{
    if (s->lists == NULL) return;
    for (uint32_t i = 0; i < FREE_LIST_COUNT; i++)
        mem_free(s->mem, s->lists[i].at, s->lists[i].cap * sizeof *s->lists[i].at);
    mem_free(s->mem, s->lists, FREE_LIST_COUNT * sizeof *s->lists);
    *s = (struct node_free_lists){.mem = s->mem};
}

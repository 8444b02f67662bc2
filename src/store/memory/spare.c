/* SPDX-License-Identifier: Apache-2.0 */
/* Free lists of replaced key versions (dead nodes), whose memory new versions can reuse.
 * See spare.h. */
#include "store/memory/spare.h"

enum { SPARES_FIRST = 32 };

/* Returns the free list for allocations of `size` bytes. Sizes that differ by a multiple
 * of 128 bytes (16 lists, 8-byte alignment) share a list. */
static struct spares_of *kind_of(struct spares *s, size_t size)
{
    return &s->of[size / arena_round(1) % SPARE_KINDS];
}

void spares_put(struct spares *s, struct node *dead)
{
    if (s->of == NULL) s->of = mem_zero(s->mem, SPARE_KINDS * sizeof *s->of);

    struct spares_of *of = kind_of(s, node_size(dead));
    if (of->n == SPARES_MAX) return;
    if (of->n == of->cap) {
        const uint32_t cap = of->cap > 0 ? 2 * of->cap : SPARES_FIRST;
        of->at = mem_resize(s->mem, of->at, of->cap * sizeof *of->at, cap * sizeof *of->at);
        of->cap = cap;
    }
    of->at[of->n++] = dead;
}

void spares_release(struct spares *s)
{
    for (uint32_t i = 0; s->of != NULL && i < SPARE_KINDS; i++)
        s->of[i].free = s->of[i].n;
}

/* A free list can hold several sizes, and only one of its entries is tried. If that entry
 * has a different size, it is dropped from the list, and memory compaction (read_cache.c)
 * reclaims its space later. */
struct node *spares_take(struct spares *s, size_t size)
{
    struct spares_of *of = s->of != NULL ? kind_of(s, size) : NULL;

    if (of == NULL || of->free == 0) return NULL;
    struct node *found = of->at[--of->free];
    of->at[of->free] = of->at[--of->n];
    return node_size(found) == size ? found : NULL;
}

void spares_forget(struct spares *s)
{
    if (s->of == NULL) return;
    for (uint32_t i = 0; i < SPARE_KINDS; i++)
        mem_free(s->mem, s->of[i].at, s->of[i].cap * sizeof *s->of[i].at);
    mem_free(s->mem, s->of, SPARE_KINDS * sizeof *s->of);
    *s = (struct spares){.mem = s->mem};
}

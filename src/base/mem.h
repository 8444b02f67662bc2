/* SPDX-License-Identifier: Apache-2.0 */
/* mem - the allocator that a module is given.  Accounted, so that every growing thing
 * has a bound that can be asked for before the work is done.
 *
 * Limits   `limit` is a soft bound: mem_room() tells whether n more bytes fit under it,
 *          and a caller asks before it takes on work from outside.  mem_alloc() itself
 *          never refuses: a step that was begun is carried through.
 * Errors   none: when the machine itself has no memory the world aborts.
 * Owner    the caller frees what it allocated, with the size that it asked for.
 */
#pragma once

#include <stdbool.h>
#include <stddef.h>

/* A piece of exactly this size is one large page, where the machine has such: the first touch of 512
 * small ones costs up to 40 times as much. */
enum { MEM_HUGE = 2 << 20 };
/* One of exactly this size is a part of such a page, and of use for what grows and shrinks by hundreds of
 * MB: the heap gives back at once what has become free at its end, which takes milliseconds. */
enum { MEM_PART = (64 << 10) - 64 };

struct mem {
    void *(*resize)(void *ctx, void *old, size_t size_old, size_t size_new); /* 0: free */
    void *ctx;
    size_t used;
    size_t limit; /* 0: none */
    size_t spare; /* of `used`: what is let go as soon as others need it */
};

void *mem_alloc(struct mem *mem, size_t size); /* not zeroed */
void *mem_zero(struct mem *mem, size_t size);
void *mem_resize(struct mem *mem, void *old, size_t size_old, size_t size_new);
void mem_free(struct mem *mem, void *old, size_t size); /* NULL with size 0 is allowed */
bool mem_room(const struct mem *mem, size_t size);
size_t mem_left(
    const struct mem *mem); /* the most that mem_room() has; SIZE_MAX: no bound */

/* The processor fetches this line, which may be nobody's.  GCC drops the call of a function that does nothing but
 * that; the empty instruction is an effect in its eyes. */
static inline void mem_prefetch(const void *at)
{
    __builtin_prefetch(at);
    __asm__ volatile("");
}

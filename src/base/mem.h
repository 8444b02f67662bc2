/* SPDX-License-Identifier: Apache-2.0 */
/* The allocator that every module receives. A struct mem counts the bytes in use, so that
 * a caller can check the memory limit before starting work.
 *
 * The limit is soft. A caller checks mem_has_space() before accepting work from a client or
 * another server. mem_alloc() never fails, so work that has started always completes. If
 * the machine runs out of memory, the process ends.
 *
 * The caller frees each allocation, and must pass the size that was requested. */
#pragma once

#include <stddef.h>
#include <stdint.h>

/* An allocation of exactly this size is one huge page, if the machine supports them.
 * Touching 512 normal pages for the first time costs up to 40 times as much. */
enum { MEM_HUGE_PAGE_BYTES = 2 << 20 };
/* The host's allocator serves an allocation of exactly this size from a huge page. Use
 * this size for the nodes of structures that grow and shrink by hundreds of MB. With
 * other sizes, malloc() would immediately return free memory at the end of its heap to
 * the kernel, which takes milliseconds. */
enum { MEM_SLAB_BYTES = (64 << 10) - 64 };
/* The host's allocator puts inaccessible pages before an allocation of exactly this size, so that
 * the overflow of a stack ends the process. Only the pages that are touched use memory. */
enum { MEM_STACK_BYTES = (8 << 20) - (64 << 10) };

struct mem {
    /* Allocates, resizes or (if `size_new` is 0) frees memory. */
    void *(*resize)(void *ctx, void *old, size_t size_old, size_t size_new);
    void *ctx;
    size_t used;
    size_t limit; /* Soft limit in bytes, or 0 for no limit. */
    /* The part of `used` that is released on demand, such as caches. These bytes do not
     * count against the limit. */
    size_t reclaimable;
    struct mem *temporary; /* See mem_temporary(). May be NULL. */
    struct mem *parent;    /* Set only in a temporary allocator, which has no own limit. */
    /* The work that may still be charged, and what happens afterwards (coroutine.h). */
    int64_t work_left;
    void (*on_work_spent)(void *arg); /* May be NULL. */
    void *work_arg;
};

/* Returns the allocator for buffers that are freed within the event loop iteration. Such buffers do
 * not leak if a read of a corrupt page jumps out of the function that owns them (temporary.h). */
static inline struct mem *mem_temporary(struct mem *mem)
{
    return mem->temporary != NULL ? mem->temporary : mem;
}

/* Returns `size` uninitialized bytes, or NULL if `size` is 0. */
void *mem_alloc(struct mem *mem, size_t size);
/* Returns `size` zeroed bytes, or NULL if `size` is 0. */
void *mem_alloc_zeroed(struct mem *mem, size_t size);
/* Resizes an allocation like realloc() and returns the new address, or NULL if `size_new`
 * is 0. */
void *mem_resize(struct mem *mem, void *old, size_t size_old, size_t size_new);
/* Doubles the capacity *cap of an array, or sets it to `cap_min` if it is 0. Returns the array's
 * new address. */
void *mem_grow_array(struct mem *mem, void *array, size_t element_bytes, uint32_t *cap,
                     uint32_t cap_min);
/* Makes space for one more element in `array`, which has `n` elements and the capacity `cap`. */
#define MEM_RESERVE_ELEMENT(mem, array, n, cap, cap_min)                                           \
    ((void)((n) == (cap) &&                                                                        \
            ((array) = mem_grow_array(mem, array, sizeof *(array), &(cap), cap_min))))
/* Grows a full ring buffer like mem_grow_array(). The first element stays at the index `head`. */
void *mem_grow_ring(struct mem *mem, void *ring, size_t element_bytes, uint32_t *cap,
                    uint32_t cap_min, uint32_t head);
/* Frees an allocation of `size` bytes. Accepts NULL with size 0. */
void mem_free(struct mem *mem, void *old, size_t size);
/* Returns the soft limit in bytes, or 0 if there is no limit. */
size_t mem_limit(const struct mem *mem);
/* Returns whether `size` more bytes fit under the limit. */
bool mem_has_space(const struct mem *mem, size_t size);
/* Returns how many more bytes fit under the limit, or SIZE_MAX if there is no limit. */
size_t mem_available_bytes(const struct mem *mem);

/* Prefetches the cache line at `at`, which need not be a valid address. The empty asm
 * statement is a side effect that stops GCC from removing calls to a function that only
 * prefetches. */
static inline void mem_prefetch(const void *at)
{
    __builtin_prefetch(at);
    __asm__ volatile("");
}

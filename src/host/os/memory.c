/* SPDX-License-Identifier: Apache-2.0 */
/* The memory allocator of the server process. Four sizes of allocation get special handling: a 2
 * MB huge page (MEM_HUGE_PAGE_BYTES); a slab, which is a block of about 64 KB (MEM_SLAB_BYTES) cut
 * from a huge page; a stack (MEM_STACK_BYTES); and small blocks, which are reused through free
 * lists. All other sizes go directly to malloc(). */
#include "host/os/memory.h"

#include <malloc.h>
#include <pthread.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

#include "base/check.h"
#include "base/dlist.h"
#include "host/os/allocation.h"
#include "host/os/priority.h"

enum {
    HUGE_PAGE_ADVICE_BYTES_MIN = 8 << 20,
    /* malloc() gives a block of at least this size its own mmap(). */
    MMAP_THRESHOLD_BYTES = 128 << 10,
    PREPARED_PAGES_MAX = 3,
    /* The smallest memory page size of any system. Writing one byte at this stride faults
     * in every page of a block. */
    SMALL_PAGE_BYTES = 4 << 10,
    /* Free bytes that malloc() keeps at the top of the heap before it returns memory to
     * the kernel. */
    TRIM_THRESHOLD_BYTES = 16 << 20,
    /* If the memory limit is below FEW_ARENAS_BYTES, malloc() gets one arena per this many bytes of
     * the limit. */
    BYTES_PER_ARENA = 128 << 20,
    FEW_ARENAS_BYTES = 1 << 30,
    ARENAS_MIN = 2,
};

/* Asks the kernel to use huge pages for a block. Faulting in hundreds of MB in 4 KB pages
 * takes longer than copying the data. The advice covers the block's whole mapping,
 * because a partly advised mapping cannot grow without being copied. */
static void advise_huge_pages(void *at, size_t size)
{
    const uintptr_t page = (uintptr_t)sysconf(_SC_PAGESIZE);
    const uintptr_t from = (uintptr_t)at / page * page;
    const uintptr_t upto = ((uintptr_t)at + size + page - 1) / page * page;

    madvise((void *)from, upto - from, MADV_HUGEPAGE);
}

/* ---- huge pages ----
 *
 * The first touch of a huge page takes milliseconds on some machines, which would stall
 * the event loop. A background thread, started by the first request, therefore keeps a
 * few touched pages ready. */

static struct {
    pthread_mutex_t lock;
    pthread_cond_t taken;
    void *ready[PREPARED_PAGES_MAX];
    uint32_t n;
    bool has_thread;
} huge_pages = {.lock = PTHREAD_MUTEX_INITIALIZER, .taken = PTHREAD_COND_INITIALIZER};

static void *huge_page_new(void)
{
    uint8_t *page = aligned_alloc(MEM_HUGE_PAGE_BYTES, MEM_HUGE_PAGE_BYTES);

    if (page != NULL) advise_huge_pages(page, MEM_HUGE_PAGE_BYTES);
    return page;
}

static void *prefault_thread_main(void *arg)
{
    (void)arg;
    thread_lower_priority();
    for (;;) {
        uint8_t *page = huge_page_new();
        /* If memory has run out, just end this thread, which only prepares huge pages in
         * advance. Once no prepared page is left, huge_page_alloc() allocates a page itself and
         * handles the failure. */
        if (page == NULL) return NULL;
        for (size_t at = 0; at < MEM_HUGE_PAGE_BYTES; at += SMALL_PAGE_BYTES)
            page[at] = 0;
        check(pthread_mutex_lock(&huge_pages.lock) == 0);
        while (huge_pages.n == PREPARED_PAGES_MAX)
            check(pthread_cond_wait(&huge_pages.taken, &huge_pages.lock) == 0);
        huge_pages.ready[huge_pages.n++] = page;
        check(pthread_mutex_unlock(&huge_pages.lock) == 0);
    }
}

static void *huge_page_alloc(void)
{
    void *page = NULL;
    pthread_t thread;

    check(pthread_mutex_lock(&huge_pages.lock) == 0);
    if (huge_pages.n > 0) page = huge_pages.ready[--huge_pages.n];
    const bool first = !huge_pages.has_thread;
    huge_pages.has_thread = true;
    check(pthread_cond_signal(&huge_pages.taken) == 0);
    check(pthread_mutex_unlock(&huge_pages.lock) == 0);
    if (first && pthread_create(&thread, NULL, prefault_thread_main, NULL) == 0)
        pthread_detach(thread);
    return page != NULL ? page : huge_page_new();
}

/* Caches a freed huge page for reuse, and returns true if the page was cached. A block that
 * realloc() grew to this size may be unaligned, and is then not cached. */
static bool huge_page_try_cache(void *page)
{
    if ((uintptr_t)page % MEM_HUGE_PAGE_BYTES != 0) return false;
    check(pthread_mutex_lock(&huge_pages.lock) == 0);
    const bool is_cached = huge_pages.n < PREPARED_PAGES_MAX;
    if (is_cached) huge_pages.ready[huge_pages.n++] = page;
    check(pthread_mutex_unlock(&huge_pages.lock) == 0);
    return is_cached;
}

/* ---- slabs ---- */

enum {
    SLABS_PER_PAGE = 32,
    FIRST_SLAB_OFFSET = MEM_HUGE_PAGE_BYTES - SLABS_PER_PAGE * MEM_SLAB_BYTES
};

/* The header at the start of a huge page that is divided into SLABS_PER_PAGE slabs. */
struct slab_page {
    struct dlist_link link;
    uint32_t free_mask; /* Bit i is set if slab i of this huge page is free. */
};
static_assert(sizeof(struct slab_page) <= FIRST_SLAB_OFFSET,
              "the header must end before FIRST_SLAB_OFFSET");

static struct {
    pthread_mutex_t lock;
    /* List of the huge pages that have at least one free slab. */
    struct dlist list;
} slab_pages = {.lock = PTHREAD_MUTEX_INITIALIZER};

static void *slab_alloc(void)
{
    check(pthread_mutex_lock(&slab_pages.lock) == 0);
    if (slab_pages.list.last == NULL) {
        struct slab_page *new_page = huge_page_alloc();
        if (new_page != NULL) {
            *new_page = (struct slab_page){.free_mask = UINT32_MAX};
            dlist_append(&slab_pages.list, &new_page->link);
        }
    }
    uint8_t *slab = NULL;
    if (slab_pages.list.last != NULL) {
        struct slab_page *page = CONTAINER_OF(slab_pages.list.last, struct slab_page, link);
        slab = (uint8_t *)page + FIRST_SLAB_OFFSET +
               __builtin_ctz(page->free_mask) * MEM_SLAB_BYTES;
        page->free_mask &= page->free_mask - 1;
        if (page->free_mask == 0) dlist_remove(&slab_pages.list, &page->link);
    }
    check(pthread_mutex_unlock(&slab_pages.lock) == 0);
    return slab;
}

/* Returns a slab to the huge page that it was cut from. A huge page whose slabs are all free is
 * released, unless no other page has a free slab. */
static void slab_free(uint8_t *slab)
{
    const size_t offset = (uintptr_t)slab % MEM_HUGE_PAGE_BYTES;
    struct slab_page *page = (struct slab_page *)(void *)(slab - offset);

    check(pthread_mutex_lock(&slab_pages.lock) == 0);
    if (page->free_mask == 0) dlist_append(&slab_pages.list, &page->link);
    page->free_mask |= UINT32_C(1) << (offset - FIRST_SLAB_OFFSET) / MEM_SLAB_BYTES;
    const bool should_release = page->free_mask == UINT32_MAX &&
                                slab_pages.list.first != slab_pages.list.last;
    if (should_release) dlist_remove(&slab_pages.list, &page->link);
    check(pthread_mutex_unlock(&slab_pages.lock) == 0);
    if (should_release && !huge_page_try_cache(page)) free(page);
}

/* ---- stacks ---- */

/* This is a multiple of the page size of every system, and larger than any function's frame. */
enum { STACK_GUARD_BYTES = 64 << 10 };

static void *stack_alloc(void)
{
    uint8_t *guard = mmap(NULL, STACK_GUARD_BYTES + MEM_STACK_BYTES, PROT_READ | PROT_WRITE,
                          MAP_PRIVATE | MAP_ANONYMOUS | MAP_STACK, -1, 0);

    if (guard == MAP_FAILED || mprotect(guard, STACK_GUARD_BYTES, PROT_NONE) != 0) return NULL;
    madvise(guard + STACK_GUARD_BYTES, MEM_STACK_BYTES, MADV_NOHUGEPAGE);
    return guard + STACK_GUARD_BYTES;
}

static void stack_free(uint8_t *stack)
{
    check(munmap(stack - STACK_GUARD_BYTES, STACK_GUARD_BYTES + MEM_STACK_BYTES) == 0);
}

/* ---- small blocks ----
 *
 * Each command allocates and frees several buffers, which would take a tenth of its time
 * with malloc(). Each thread therefore caches a few free blocks of each size. Builds with
 * SENNIT_CHECK_SLOW have no cache, so that sanitizers see every free. */

enum {
    SMALL_BYTES_MAX = 2048,
    SIZE_CLASS_STEP = 16,
    SIZE_CLASSES = SMALL_BYTES_MAX / SIZE_CLASS_STEP + 1
};
#ifdef SENNIT_CHECK_SLOW
enum { FREE_LIST_MAX = 0 };
#else
enum { FREE_LIST_MAX = 32 };
#endif

static thread_local struct small_free_list {
    /* List of the free blocks of one size class. Each block starts with the address of
     * the next block. */
    void *first;
    int n;
} small_free_lists[SIZE_CLASSES];

/* Returns the free list for a size. The size classes match glibc's block sizes (a
 * multiple of 16, plus 8), so rounding up wastes no memory. */
static struct small_free_list *free_list_for_size(size_t size)
{
    return &small_free_lists[(size + 7) / SIZE_CLASS_STEP];
}

static void *small_block_alloc(size_t size)
{
    struct small_free_list *s = free_list_for_size(size);
    void *block = s->first;

    if (UNLIKELY(block == NULL))
        return malloc(FREE_LIST_MAX > 0 ? (size_t)(s - small_free_lists) * SIZE_CLASS_STEP + 8
                                        : size);
    memcpy(&s->first, block, sizeof s->first);
    s->n--;
    return block;
}

static void small_block_free(void *block, size_t size)
{
    struct small_free_list *s = free_list_for_size(size);

    if (UNLIKELY(s->n >= FREE_LIST_MAX)) {
        free(block);
        return;
    }
    memcpy(block, &s->first, sizeof s->first);
    s->first = block;
    s->n++;
}

/* ---- the allocator ---- */

static void free_block(void *old, size_t size)
{
    if (size <= SMALL_BYTES_MAX)
        small_block_free(old, size);
    else if (size == MEM_SLAB_BYTES)
        slab_free(old);
    else if (size == MEM_STACK_BYTES)
        stack_free(old);
    else if (size != MEM_HUGE_PAGE_BYTES || !huge_page_try_cache(old))
        free(old);
}

static void *allocate_block(size_t size)
{
    if (size <= SMALL_BYTES_MAX) return small_block_alloc(size);
    if (size == MEM_SLAB_BYTES) return slab_alloc();
    if (size == MEM_STACK_BYTES) return stack_alloc();
    return size == MEM_HUGE_PAGE_BYTES ? huge_page_alloc() : malloc(size);
}

static bool is_slab_or_stack(size_t size)
{
    return size == MEM_SLAB_BYTES || size == MEM_STACK_BYTES;
}

/* Resizes a block by allocating a new block and copying. Used instead of realloc() if the old or
 * new block is a slab or a stack, or if the new block is small enough for the free lists. */
static void *resize_by_copying(void *old, size_t size_old, size_t size_new)
{
    void *resized = allocate_block(size_new);

    if (resized == NULL) return NULL;
    memcpy(resized, old, size_old < size_new ? size_old : size_new);
    free_block(old, size_old);
    return resized;
}

static NOT_INLINED void *resize_slow_path(void *old, size_t size_old, size_t size_new)
{
    void *resized;

    if (size_new == 0) {
        free_block(old, size_old);
        return NULL;
    }
    if (old == NULL)
        resized = allocate_block(size_new);
    else if (is_slab_or_stack(size_old) || is_slab_or_stack(size_new) ||
             size_new <= SMALL_BYTES_MAX)
        resized = resize_by_copying(old, size_old, size_new);
    else
        resized = realloc(old, size_new);
    exit_unless_allocated(resized);
    if (size_new >= HUGE_PAGE_ADVICE_BYTES_MIN && size_new > size_old)
        advise_huge_pages(resized, size_new);
    return resized;
}

static void *resize_block(void *ctx, void *old, size_t size_old, size_t size_new)
{
    (void)ctx;
    if (size_old == 0 && size_new <= SMALL_BYTES_MAX && free_list_for_size(size_new)->n > 0)
        return small_block_alloc(size_new);
    if (size_new > 0 || size_old > SMALL_BYTES_MAX)
        return resize_slow_path(old, size_old, size_new);
    small_block_free(old, size_old);
    return NULL;
}

/* Setting the mmap threshold turns off glibc's automatic tuning. Otherwise glibc would raise the
 * threshold after the first large free, and freed memtables would stay trapped in the heap between
 * other blocks.
 *
 * Fast bins are turned off, because glibc merges all their blocks in a single later call. After a
 * million small blocks were freed, that call would stall the event loop for about 100 ms.
 *
 * A small memory limit also limits the number of malloc() arenas. The threads that read records
 * fill the storage engine's cache from their own arenas, and an arena never shrinks from its peak
 * size. */
struct mem memory_new_allocator(size_t limit)
{
    (void)mallopt(M_MMAP_THRESHOLD, MMAP_THRESHOLD_BYTES);
    (void)mallopt(M_TRIM_THRESHOLD, TRIM_THRESHOLD_BYTES);
    (void)mallopt(M_MXFAST, 0);
    if (limit != 0 && limit < FEW_ARENAS_BYTES) {
        const int arenas = (int)(limit / BYTES_PER_ARENA);
        (void)mallopt(M_ARENA_MAX, arenas < ARENAS_MIN ? ARENAS_MIN : arenas);
    }
    return (struct mem){.resize = resize_block, .limit = limit};
}

static void *resize_with_realloc(void *ctx, void *old, size_t size_old, size_t size_new)
{
    (void)ctx;
    (void)size_old;
    if (size_new == 0) {
        free(old);
        return NULL;
    }
    return realloc_or_exit(old, size_new);
}

struct mem memory_malloc_allocator(void)
{
    return (struct mem){.resize = resize_with_realloc};
}

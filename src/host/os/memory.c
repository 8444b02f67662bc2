/* SPDX-License-Identifier: Apache-2.0 */
/* The memory allocator of the server process. Three sizes of allocation get special
 * handling: a whole 2 MB huge page (MEM_HUGE_PAGE_BYTES bytes); a "part", which is a block of about
 * 64 KB (MEM_SLAB_BYTES bytes) cut from a huge page; and small blocks, which are reused through
 * free lists. All other sizes go directly to malloc(). */
#include "host/os/memory.h"

#include <malloc.h>
#include <pthread.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

#include "base/check.h"
#include "host/os/allocation.h"
#include "host/os/priority.h"

enum {
    ADVISE_BYTES = 8 << 20,
    /* malloc() gives a block of at least this size its own mmap(). */
    MAPPED_BYTES = 128 << 10,
    PAGES_READY = 3,
    /* The smallest memory page size of any system. Writing one byte at this stride faults
     * in every page of a block. */
    SMALL_PAGE = 4 << 10,
    /* Free bytes that malloc() keeps at the top of the heap before it returns memory to
     * the kernel. */
    HEAP_SLACK = 16 << 20,
    /* Below FEW_ARENAS_BYTES, malloc() gets one arena for this much of the memory limit. */
    BYTES_PER_ARENA = 128 << 20,
    FEW_ARENAS_BYTES = 1 << 30,
    ARENAS_MIN = 2,
};

/* Asks the kernel to use huge pages for a block. Faulting in hundreds of MB in 4 KB pages
 * takes longer than copying the data. The advice covers the block's whole mapping,
 * because a partly advised mapping cannot grow without being copied. */
static void advise(void *at, size_t size)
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
    void *ready[PAGES_READY];
    uint32_t n;
    bool begun;
} pages = {.lock = PTHREAD_MUTEX_INITIALIZER, .taken = PTHREAD_COND_INITIALIZER};

static void *page_new(void)
{
    uint8_t *page = aligned_alloc(MEM_HUGE_PAGE_BYTES, MEM_HUGE_PAGE_BYTES);

    if (page != NULL) advise(page, MEM_HUGE_PAGE_BYTES);
    return page;
}

static void *pages_prepare(void *arg)
{
    (void)arg;
    priority_lower();
    for (;;) {
        uint8_t *page = page_new();
        /* If memory has run out, just end this thread, which only prepares huge pages in
         * advance. Once no prepared page is left, page_take() allocates a page itself and
         * handles the failure. */
        if (page == NULL) return NULL;
        for (size_t at = 0; at < MEM_HUGE_PAGE_BYTES; at += SMALL_PAGE)
            page[at] = 0;
        check(pthread_mutex_lock(&pages.lock) == 0);
        while (pages.n == PAGES_READY)
            check(pthread_cond_wait(&pages.taken, &pages.lock) == 0);
        pages.ready[pages.n++] = page;
        check(pthread_mutex_unlock(&pages.lock) == 0);
    }
}

static void *page_take(void)
{
    void *page = NULL;
    pthread_t thread;

    check(pthread_mutex_lock(&pages.lock) == 0);
    if (pages.n > 0) page = pages.ready[--pages.n];
    const bool first = !pages.begun;
    pages.begun = true;
    check(pthread_cond_signal(&pages.taken) == 0);
    check(pthread_mutex_unlock(&pages.lock) == 0);
    if (first && pthread_create(&thread, NULL, pages_prepare, NULL) == 0) pthread_detach(thread);
    return page != NULL ? page : page_new();
}

/* Keeps a freed huge page for reuse, and returns true if the page was kept. A block that
 * realloc() grew to this size may be unaligned, and is then not kept. */
static bool page_put(void *page)
{
    if ((uintptr_t)page % MEM_HUGE_PAGE_BYTES != 0) return false;
    check(pthread_mutex_lock(&pages.lock) == 0);
    const bool kept = pages.n < PAGES_READY;
    if (kept) pages.ready[pages.n++] = page;
    check(pthread_mutex_unlock(&pages.lock) == 0);
    return kept;
}

/* ---- parts of huge pages ---- */

enum { PARTS = 32, PARTS_AT = MEM_HUGE_PAGE_BYTES - PARTS * MEM_SLAB_BYTES };

/* The header at the start of a huge page that is divided into PARTS blocks ("parts") of
 * MEM_SLAB_BYTES bytes. */
struct parted {
    struct parted *next, *prev;
    uint32_t free; /* Bit i is set if block (part) i of this huge page is free. */
};
static_assert(sizeof(struct parted) <= PARTS_AT, "the header must end before PARTS_AT");

static struct {
    pthread_mutex_t lock;
    /* List of the huge pages that have at least one free block of MEM_SLAB_BYTES bytes. */
    struct parted *first;
} parts = {.lock = PTHREAD_MUTEX_INITIALIZER};

static void parted_add(struct parted *page)
{
    page->prev = NULL;
    page->next = parts.first;
    if (parts.first != NULL) parts.first->prev = page;
    parts.first = page;
}

static void parted_remove(struct parted *page)
{
    if (page->next != NULL) page->next->prev = page->prev;
    if (page->prev != NULL)
        page->prev->next = page->next;
    else
        parts.first = page->next;
}

static void *part_take(void)
{
    check(pthread_mutex_lock(&parts.lock) == 0);
    if (parts.first == NULL) {
        struct parted *fresh = page_take();
        if (fresh != NULL) {
            fresh->free = UINT32_MAX;
            parted_add(fresh);
        }
    }
    struct parted *page = parts.first;
    uint8_t *part = NULL;
    if (page != NULL) {
        part = (uint8_t *)page + PARTS_AT + __builtin_ctz(page->free) * MEM_SLAB_BYTES;
        page->free &= page->free - 1;
        if (page->free == 0) parted_remove(page);
    }
    check(pthread_mutex_unlock(&parts.lock) == 0);
    return part;
}

/* Returns a block of MEM_SLAB_BYTES bytes (a part) to the huge page that it was cut from. A
 * huge page whose parts are all free is released, unless no other page has a free
 * part. */
static void part_put(uint8_t *part)
{
    const size_t at = (uintptr_t)part % MEM_HUGE_PAGE_BYTES;
    struct parted *page = (struct parted *)(void *)(part - at);

    check(pthread_mutex_lock(&parts.lock) == 0);
    if (page->free == 0) parted_add(page);
    page->free |= UINT32_C(1) << (at - PARTS_AT) / MEM_SLAB_BYTES;
    const bool goes = page->free == UINT32_MAX && (page->next != NULL || page->prev != NULL);
    if (goes) parted_remove(page);
    check(pthread_mutex_unlock(&parts.lock) == 0);
    if (goes && !page_put(page)) free(page);
}

/* ---- small blocks ----
 *
 * Each command allocates and frees several buffers, which would take a tenth of its time
 * with malloc(). Each thread therefore caches a few free blocks of each size. Builds with
 * SENNIT_CHECK_SLOW have no cache, so that sanitizers see every free. */

enum { SMALL_BYTES = 2048, SMALL_STEP = 16, SMALL_SIZES = SMALL_BYTES / SMALL_STEP + 1 };
#ifdef SENNIT_CHECK_SLOW
enum { SMALL_KEPT = 0 };
#else
enum { SMALL_KEPT = 32 };
#endif

static _Thread_local struct small {
    /* List of the free blocks of one size class. Each block starts with the address of
     * the next block. */
    void *first;
    int n;
} smalls[SMALL_SIZES];

/* Returns the free list for a size. The size classes match glibc's block sizes (a
 * multiple of 16, plus 8), so rounding up wastes no memory. */
static struct small *small_of(size_t size)
{
    return &smalls[(size + 7) / SMALL_STEP];
}

static void *small_take(size_t size)
{
    struct small *s = small_of(size);
    void *piece = s->first;

    if (UNLIKELY(piece == NULL))
        return malloc(SMALL_KEPT > 0 ? (size_t)(s - smalls) * SMALL_STEP + 8 : size);
    memcpy(&s->first, piece, sizeof s->first);
    s->n--;
    return piece;
}

static void small_put(void *piece, size_t size)
{
    struct small *s = small_of(size);

    if (UNLIKELY(s->n >= SMALL_KEPT)) {
        free(piece);
        return;
    }
    memcpy(piece, &s->first, sizeof s->first);
    s->first = piece;
    s->n++;
}

/* ---- the allocator ---- */

static void give_back(void *old, size_t size)
{
    if (size <= SMALL_BYTES)
        small_put(old, size);
    else if (size == MEM_SLAB_BYTES)
        part_put(old);
    else if (size != MEM_HUGE_PAGE_BYTES || !page_put(old))
        free(old);
}

static void *allocate(size_t size)
{
    if (size <= SMALL_BYTES) return small_take(size);
    if (size == MEM_SLAB_BYTES) return part_take();
    return size == MEM_HUGE_PAGE_BYTES ? page_take() : malloc(size);
}

/* Resizes a block by allocating a new block and copying. Used instead of realloc() if the
 * old or new block is cut from a huge page (MEM_SLAB_BYTES bytes), or if the new block is small
 * enough for the free lists. */
static void *move(void *old, size_t size_old, size_t size_new)
{
    void *fresh = allocate(size_new);

    if (fresh == NULL) return NULL;
    memcpy(fresh, old, size_old < size_new ? size_old : size_new);
    give_back(old, size_old);
    return fresh;
}

static NOT_INLINED void *resize_any(void *old, size_t size_old, size_t size_new)
{
    void *fresh;

    if (size_new == 0) {
        give_back(old, size_old);
        return NULL;
    }
    if (old == NULL)
        fresh = allocate(size_new);
    else if (size_old == MEM_SLAB_BYTES || size_new == MEM_SLAB_BYTES || size_new <= SMALL_BYTES)
        fresh = move(old, size_old, size_new);
    else
        fresh = realloc(old, size_new);
    exit_unless_allocated(fresh);
    if (size_new >= ADVISE_BYTES && size_new > size_old) advise(fresh, size_new);
    return fresh;
}

static void *resize(void *ctx, void *old, size_t size_old, size_t size_new)
{
    (void)ctx;
    if (size_old == 0 && size_new <= SMALL_BYTES && small_of(size_new)->n > 0)
        return small_take(size_new);
    if (size_new > 0 || size_old > SMALL_BYTES) return resize_any(old, size_old, size_new);
    small_put(old, size_old);
    return NULL;
}

/* Setting the mmap threshold turns off glibc's automatic tuning. Otherwise glibc would
 * raise the threshold after the first large free, and freed memtables would stay trapped
 * in the heap between other blocks.
 *
 * The threads that read records fill the storage engine's cache from their own arenas. Each arena
 * stays at its peak size, which a small limit has no space for. */
struct mem memory_new(size_t limit)
{
    (void)mallopt(M_MMAP_THRESHOLD, MAPPED_BYTES);
    (void)mallopt(M_TRIM_THRESHOLD, HEAP_SLACK);
    if (limit != 0 && limit < FEW_ARENAS_BYTES) {
        const int arenas = (int)(limit / BYTES_PER_ARENA);
        (void)mallopt(M_ARENA_MAX, arenas < ARENAS_MIN ? ARENAS_MIN : arenas);
    }
    return (struct mem){.resize = resize, .limit = limit};
}

static void *resize_plainly(void *ctx, void *old, size_t size_old, size_t size_new)
{
    (void)ctx;
    (void)size_old;
    if (size_new == 0) {
        free(old);
        return NULL;
    }
    void *memory = realloc(old, size_new);
    exit_unless_allocated(memory);
    return memory;
}

struct mem memory_of_malloc(void)
{
    return (struct mem){.resize = resize_plainly};
}

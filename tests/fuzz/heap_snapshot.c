/* SPDX-License-Identifier: Apache-2.0 */
/* Implements heap_snapshot.h. Freeing a saved allocation only poisons its memory. */
#include "heap_snapshot.h"

#include <sanitizer/asan_interface.h>
#include <stdlib.h>

#include "base/bytes.h"
#include "base/hmap.h"
#include "mem_test_alloc.h"

struct allocation {
    void *at, *copy;
    size_t size;
    bool is_freed;
};

static struct mem map_mem;
/* Maps an address to its struct allocation. Later allocations than the snapshot are not
 * listed. */
static struct hmap allocations;
static bool is_saved;

static void *tracked_alloc(size_t size)
{
    void *at = malloc(size);

    check(at != NULL);
    if (is_saved) return at;
    struct allocation *a = malloc(sizeof *a);
    check(a != NULL);
    *a = (struct allocation){.at = at, .size = size};
    hmap_put(&allocations, (uintptr_t)at, a);
    return at;
}

static void tracked_free(void *at)
{
    struct allocation *a = hmap_find(&allocations, (uintptr_t)at);

    if (a != NULL && is_saved) {
        check(!a->is_freed);
        a->is_freed = true;
        ASAN_POISON_MEMORY_REGION(at, a->size);
        return;
    }
    if (a != NULL) free(hmap_remove(&allocations, (uintptr_t)at));
    free(at);
}

static void *tracked_resize(void *ctx, void *old, size_t size_old, size_t size_new)
{
    void *at = size_new > 0 ? tracked_alloc(size_new) : NULL;

    (void)ctx;
    if (old == NULL) return at;
    if (at != NULL) memcpy(at, old, size_old < size_new ? size_old : size_new);
    tracked_free(old);
    return at;
}

struct mem heap_snapshot_mem(void)
{
    if (allocations.mem == NULL) {
        map_mem = mem_for_test();
        allocations = hmap_new(&map_mem);
    }
    return (struct mem){.resize = tracked_resize};
}

static struct allocation *next_allocation(uint64_t *position)
{
    uint64_t address;
    void *a;

    return hmap_next(&allocations, position, &address, &a) ? a : NULL;
}

void heap_snapshot_save(void)
{
    struct allocation *a;

    check(!is_saved);
    is_saved = true;
    for (uint64_t position = 0; (a = next_allocation(&position)) != NULL;) {
        a->copy = malloc(a->size);
        check(a->copy != NULL);
        memcpy(a->copy, a->at, a->size);
    }
}

void heap_snapshot_restore(void)
{
    struct allocation *a;

    for (uint64_t position = 0; (a = next_allocation(&position)) != NULL;) {
        check(a->is_freed);
        a->is_freed = false;
        ASAN_UNPOISON_MEMORY_REGION(a->at, a->size);
        memcpy(a->at, a->copy, a->size);
    }
}

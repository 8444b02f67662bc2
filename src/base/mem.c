/* SPDX-License-Identifier: Apache-2.0 */
/* Memory accounting on top of the allocator callback; see mem.h. */
#include "base/mem.h"

#include <stdint.h>
#include <string.h>

#include "base/check.h"

void *mem_resize(struct mem *mem, void *old, size_t size_old, size_t size_new)
{
    check((old == NULL) == (size_old == 0));

    if (size_old == 0) return mem_alloc(mem, size_new);
    check(mem->used >= size_old);
    void *ptr = mem->resize(mem->ctx, old, size_old, size_new);
    mem->used += size_new - size_old;
    if (size_new == 0) return NULL;
    check(ptr != NULL);
    return ptr;
}

void *mem_alloc(struct mem *mem, size_t size)
{
    if (size == 0) return NULL;

    void *ptr = mem->resize(mem->ctx, NULL, 0, size);
    check(ptr != NULL);
    mem->used += size;
    return ptr;
}

void *mem_alloc_zeroed(struct mem *mem, size_t size)
{
    void *ptr = mem_alloc(mem, size);

    if (size > 0) memset(ptr, 0, size);
    return ptr;
}

void *mem_grow_array(struct mem *mem, void *array, size_t element_bytes, uint32_t *cap,
                     uint32_t cap_min)
{
    const size_t old_cap = *cap;

    check(old_cap <= UINT32_MAX / 2);
    *cap = old_cap > 0 ? 2 * *cap : cap_min;
    return mem_resize(mem, array, old_cap * element_bytes, *cap * element_bytes);
}

void *mem_grow_ring(struct mem *mem, void *ring, size_t element_bytes, uint32_t *cap,
                    uint32_t cap_min, uint32_t head)
{
    uint8_t *grown = mem_grow_array(mem, ring, element_bytes, cap, cap_min);

    memcpy(grown + *cap / 2 * element_bytes, grown, head * element_bytes);
    return grown;
}

void mem_free(struct mem *mem, void *old, size_t size)
{
    check((old == NULL) == (size == 0));

    if (size == 0) return;
    check(mem->used >= size);
    mem->used -= size;
    mem->resize(mem->ctx, old, size, 0);
}

static const struct mem *limit_owner(const struct mem *mem)
{
    return mem->parent != NULL ? mem->parent : mem;
}

static size_t unreclaimable_bytes(const struct mem *mem)
{
    return mem->used > mem->reclaimable ? mem->used - mem->reclaimable : 0;
}

size_t mem_limit(const struct mem *mem)
{
    return limit_owner(mem)->limit;
}

bool mem_has_space(const struct mem *mem, size_t size)
{
    mem = limit_owner(mem);
    if (mem->limit == 0) return true;
    return unreclaimable_bytes(mem) <= mem->limit && size <= mem_available_bytes(mem);
}

size_t mem_available_bytes(const struct mem *mem)
{
    mem = limit_owner(mem);
    if (mem->limit == 0) return SIZE_MAX;
    return unreclaimable_bytes(mem) < mem->limit ? mem->limit - unreclaimable_bytes(mem) : 0;
}

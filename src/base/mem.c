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
    void *fresh = mem->resize(mem->ctx, old, size_old, size_new);
    mem->used += size_new - size_old;
    if (size_new == 0) return NULL;
    check(fresh != NULL);
    return fresh;
}

void *mem_alloc(struct mem *mem, size_t size)
{
    if (size == 0) return NULL;

    void *fresh = mem->resize(mem->ctx, NULL, 0, size);
    check(fresh != NULL);
    mem->used += size;
    return fresh;
}

void *mem_zero(struct mem *mem, size_t size)
{
    void *fresh = mem_alloc(mem, size);

    if (size > 0) memset(fresh, 0, size);
    return fresh;
}

void mem_free(struct mem *mem, void *old, size_t size)
{
    check((old == NULL) == (size == 0));

    if (size == 0) return;
    check(mem->used >= size);
    mem->used -= size;
    mem->resize(mem->ctx, old, size, 0);
}

static const struct mem *limited(const struct mem *mem)
{
    return mem->parent != NULL ? mem->parent : mem;
}

static size_t needed(const struct mem *mem)
{
    return mem->used > mem->spare ? mem->used - mem->spare : 0;
}

size_t mem_limit(const struct mem *mem)
{
    return limited(mem)->limit;
}

bool mem_room(const struct mem *mem, size_t size)
{
    mem = limited(mem);
    if (mem->limit == 0) return true;
    return needed(mem) <= mem->limit && size <= mem_left(mem);
}

size_t mem_left(const struct mem *mem)
{
    mem = limited(mem);
    if (mem->limit == 0) return SIZE_MAX;
    return needed(mem) < mem->limit ? mem->limit - needed(mem) : 0;
}

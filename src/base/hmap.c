/* SPDX-License-Identifier: Apache-2.0 */
/* A hash map with open addressing and linear probing; see hmap.h. */
#include "base/hmap.h"

#include "base/check.h"
#include "base/in_steps.h"

enum { HMAP_CAP_MIN = 8 };

struct hmap hmap_new(struct mem *mem)
{
    return (struct hmap){.mem = mem};
}

void hmap_free(struct hmap *map)
{
    mem_free(map->mem, map->cells, (size_t)map->cap * sizeof *map->cells);
    *map = hmap_new(map->mem);
}

/* Returns the key's home cell, where probing starts. Ids are consecutive and hashes may
 * share their low bits, so the index comes from the high bits of a multiplicative
 * hash. */
static uint64_t home_cell_index(const struct hmap *map, uint64_t key)
{
    const uint64_t mixed = (key ^ key >> 32) * UINT64_C(0x9e3779b97f4a7c15);

    return mixed >> (__builtin_clzll(map->cap) + 1);
}

/* Returns the cell that holds `key`, or the free cell where the key would be inserted.
 * The loop ends because the table is never full. */
static struct hmap_cell *find_cell(const struct hmap *map, uint64_t key)
{
    const uint64_t mask = map->cap - 1;
    uint64_t i = home_cell_index(map, key);

    while (map->cells[i].value != NULL && map->cells[i].key != key)
        i = (i + 1) & mask;
    return &map->cells[i];
}

void *hmap_find(const struct hmap *map, uint64_t key)
{
    if (map->count == 0) return NULL;
    return find_cell(map, key)->value;
}

/* A temporary map (temporary.h) belongs to one function, which may therefore be suspended here. */
static void grow_table(struct hmap *map)
{
    const struct hmap old = *map;
    const bool is_temporary = map->mem->parent != NULL;

    map->cap = old.cap > 0 ? old.cap * 2 : HMAP_CAP_MIN;
    const size_t size = (size_t)map->cap * sizeof *map->cells;
    map->cells = is_temporary ? mem_alloc(map->mem, size) : mem_alloc_zeroed(map->mem, size);
    if (is_temporary) fill_in_steps(map->mem, map->cells, 0, size);
    for (uint64_t i = 0; i < old.cap; i++) {
        if (is_temporary) coroutine_charge(map->mem, 1);
        if (old.cells[i].value != NULL) *find_cell(map, old.cells[i].key) = old.cells[i];
    }
    mem_free(map->mem, old.cells, (size_t)old.cap * sizeof *old.cells);
}

void *hmap_put(struct hmap *map, uint64_t key, void *value)
{
    check(value != NULL);

    if (map->count >= map->cap / 4 * 3) grow_table(map);

    struct hmap_cell *cell = find_cell(map, key);
    void *old = cell->value;
    *cell = (struct hmap_cell){key, value};
    map->count += old == NULL;
    return old;
}

void *hmap_remove(struct hmap *map, uint64_t key)
{
    if (map->count == 0) return NULL;

    struct hmap_cell *cell = find_cell(map, key);
    void *old = cell->value;
    if (old == NULL) return NULL;

    /* Backward-shift deletion: move later entries of the probe sequence into the hole. An
     * entry must stay if its home cell lies after the hole, because a lookup would not
     * find the entry before its home cell. */
    const uint64_t mask = map->cap - 1;
    uint64_t hole = (uint64_t)(cell - map->cells);
    for (uint64_t i = (hole + 1) & mask; map->cells[i].value != NULL; i = (i + 1) & mask) {
        const uint64_t from_home = (i - home_cell_index(map, map->cells[i].key)) & mask;
        if (from_home < ((i - hole) & mask)) continue;
        map->cells[hole] = map->cells[i];
        hole = i;
    }
    map->cells[hole] = (struct hmap_cell){0};
    map->count--;
    return old;
}

bool hmap_next(const struct hmap *map, uint64_t *at, uint64_t *key, void **value)
{
    for (; *at < map->cap; ++*at) {
        const struct hmap_cell *cell = &map->cells[*at];
        if (cell->value == NULL) continue;
        *key = cell->key;
        *value = cell->value;
        ++*at;
        return true;
    }
    return false;
}

void *hmap_next_value(const struct hmap *map, uint64_t *at)
{
    uint64_t key;
    void *value;

    return hmap_next(map, at, &key, &value) ? value : NULL;
}

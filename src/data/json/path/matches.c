/* SPDX-License-Identifier: Apache-2.0 */
/* Reads the result of a path, and finds the matches that overlap. */
#include "base/in_steps.h"
#include "base/sort.h"
#include "data/json/path/path.h"

/* Returns the index after `i` in a loop over locations, and charges for the location. */
static size_t next(struct mem *mem, size_t i)
{
    enum { LOCATION_WORK = 2 };

    coroutine_charge(mem, LOCATION_WORK);
    return i + 1;
}

static const struct json_location *locations_of(const struct json_matches *matches)
{
    return matches->locations.len > 0 ? (const struct json_location *)matches->locations.at
                                      : matches->inline_locations;
}

static uint32_t location_index(const struct json_matches *matches, size_t i)
{
    check(i < matches->count);
    return matches->indexes.len > 0 ? ((const uint32_t *)matches->indexes.at)[i]
                                    : matches->only_index;
}

const struct json_location *json_match(const struct json_matches *matches, size_t i)
{
    return locations_of(matches) + location_index(matches, i);
}

const struct json_location *json_location_parent(const struct json_matches *matches,
                                                 const struct json_location *location)
{
    return location->depth > 0 ? locations_of(matches) + location->parent : NULL;
}

void json_matches_free(struct json_matches *matches)
{
    buf_free(&matches->locations);
    buf_free(&matches->indexes);
    matches->count = 0;
}

static int compare_names(const void *a, const void *b)
{
    const struct json_location *x = ((const struct sort_item *)a)->at;
    const struct json_location *y = ((const struct sort_item *)b)->at;

    return bytes_compare(x->node.name, y->node.name);
}

/* Several locations can describe one node. Stores in `same[i]` the one location that stands for the
 * node of location i. Two locations are the same node if their parents and their steps are, so the
 * function sorts one depth after the other. */
static void identify_nodes(const struct json_location *locations, size_t count, uint32_t *same,
                           struct mem *mem)
{
    struct sort_item *items = mem_alloc(mem, count * sizeof *items);

    for (size_t i = 0; i < count; i = next(mem, i))
        items[i] = (struct sort_item){locations[i].depth, &locations[i]};
    sort_items(items, count, NULL, mem);
    same[0] = 0;
    for (size_t start = 1, end = 1; start < count; start = end) {
        for (const uint64_t depth = items[start].sort_key;
             end < count && items[end].sort_key == depth; end = next(mem, end)) {
            const struct json_location *location = items[end].at;
            items[end].sort_key = (uint64_t)same[location->parent] << 40 | location->index;
        }
        sort_items(items + start, end - start, compare_names, mem);
        for (size_t i = start, first = start; i < end; i = next(mem, i)) {
            if (items[i].sort_key != items[first].sort_key ||
                compare_names(&items[i], &items[first]) != 0)
                first = i;
            same[(const struct json_location *)items[i].at - locations] =
                (uint32_t)((const struct json_location *)items[first].at - locations);
        }
    }
    mem_free(mem, items, count * sizeof *items);
}

static_assert(JSON_PATH_WORK_MAX < 1 << 23, "a location's index must fit into 24 bits");

void json_matches_find_overlaps(const struct json_matches *matches, uint32_t *first,
                                bool *is_nested)
{
    if (matches->count == 1) first[0] = 0;
    if (matches->count == 1 && is_nested != NULL) is_nested[0] = false;
    if (matches->count <= 1) return;

    struct mem *mem = matches->locations.mem;
    const struct json_location *locations = locations_of(matches);
    const size_t count = matches->locations.len / sizeof *locations;
    uint32_t *same = mem_alloc(mem, count * sizeof *same);
    /* For each location that stands for a node, the number of its first match plus 1, or 0. */
    uint32_t *match_of = mem_alloc(mem, count * sizeof *match_of);
    bool *is_inside = mem_alloc_zeroed(mem, count);

    fill_in_steps(mem, match_of, 0, count * sizeof *match_of);
    identify_nodes(locations, count, same, mem);
    for (size_t i = 0; i < matches->count; i = next(mem, i)) {
        uint32_t *match = &match_of[same[location_index(matches, i)]];
        if (*match == 0) *match = (uint32_t)i + 1;
        first[i] = *match - 1;
    }
    /* A parent always precedes its children. */
    for (size_t i = 1; i < count; i = next(mem, i))
        is_inside[i] = is_inside[locations[i].parent] || match_of[same[locations[i].parent]] != 0;
    for (size_t i = 0; is_nested != NULL && i < matches->count; i = next(mem, i))
        is_nested[i] = is_inside[location_index(matches, i)];
    mem_free(mem, same, count * sizeof *same);
    mem_free(mem, match_of, count * sizeof *match_of);
    mem_free(mem, is_inside, count);
}

void json_matches_keep_outermost(struct json_matches *matches)
{
    const size_t count = matches->count;

    if (count <= 1) return;
    struct mem *mem = matches->locations.mem;
    uint32_t *indexes = (uint32_t *)matches->indexes.at;
    uint32_t *first = mem_alloc(mem, count * sizeof *first);
    bool *is_nested = mem_alloc(mem, count);

    json_matches_find_overlaps(matches, first, is_nested);
    matches->count = 0;
    for (size_t i = 0; i < count; i = next(mem, i))
        if (first[i] == i && !is_nested[i]) indexes[matches->count++] = indexes[i];
    mem_free(mem, first, count * sizeof *first);
    mem_free(mem, is_nested, count);
}

void json_put_location(struct buf *out, const struct json_matches *matches,
                       const struct json_location *location)
{
    buf_put_u8(out, '$');
    for (uint32_t depth = 1; depth <= location->depth; depth++) {
        const struct json_location *at = location;
        while (at->depth > depth)
            at = json_location_parent(matches, at);
        struct json_step step = {.is_name = json_location_parent(matches, at)->node.kind ==
                                            JSON_OBJECT};
        if (step.is_name)
            step.name = at->node.name;
        else
            step.index = (int64_t)at->index;
        json_put_step(out, &step);
    }
}

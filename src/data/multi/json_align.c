/* SPDX-License-Identifier: Apache-2.0 */
/* Matches the elements of two JSON arrays. See json_align.h. */
#include "data/multi/json_align.h"

#include "base/hash.h"
#include "base/minmax.h"
#include "data/json/walk.h"

/* The best matching is computed for at most this many elements of each array at a time. */
enum { WINDOW = 128 };

static uint64_t hash_number(uint64_t number, uint64_t seed)
{
    return hash64_seed((struct bytes){(const uint8_t *)&number, sizeof number}, seed);
}

static uint64_t hash_node(const struct json_node *node, uint64_t path)
{
    if (node->kind == JSON_STRING) return hash64_seed(node->string, path);
    return hash_number(json_is_number(node) ? node->unsigned_integer : 0, path + 1 + node->kind);
}

uint64_t json_fingerprint(struct json_source *source, const struct json_node *node, struct mem *mem)
{
    uint64_t sum = 0, paths[JSON_DEPTH_MAX + 1];
    struct json_walk walk;
    struct json_visit v;

    if (!json_is_container(node)) return hash_node(node, 0);
    json_walk_start(&walk, source, node, mem);
    while (json_walk_next(&walk, &v)) {
        if (v.is_end || v.depth > JSON_DEPTH_MAX) continue;
        paths[v.depth] = v.depth == 0  ? 0
                         : v.is_member ? hash64_seed(v.node.name, paths[v.depth - 1])
                                       : hash_number(v.index, paths[v.depth - 1]);
        sum += hash_node(&v.node, paths[v.depth]);
    }
    json_walk_free(&walk);
    return sum;
}

/* The elements from `old_from` and `new_from` up to `old.n` and `new.n` are not matched yet. */
struct alignment {
    struct json_fingerprints old, new;
    size_t old_from, new_from;
    size_t *matches;
};

/* Matches the start of the remaining elements by dynamic programming. Unless the window holds all
 * of them, only the matches in its first half are used, because the others lack context. */
static void align_window(struct alignment *a, struct mem *mem)
{
    const uint64_t *old = a->old.at + a->old_from, *new = a->new.at + a->new_from;
    const size_t old_left = a->old.n - a->old_from, new_left = a->new.n - a->new_from;
    const size_t n = min_u64(old_left, WINDOW), m = min_u64(new_left, WINDOW);
    const size_t limit = n == old_left && m == new_left ? WINDOW : WINDOW / 2;
    const size_t row = m + 1, bytes = (n + 1) * row * sizeof(uint32_t);
    /* best[i * row + k] is the most matches among the elements from old[i] and new[k] on. */
    uint32_t *best = mem_alloc_zeroed(mem, bytes);
    size_t i, k;

    for (i = n; i-- > 0;) {
        for (k = m; k-- > 0;) {
            uint32_t *here = &best[i * row + k];

            *here = (old[i] == new[k]) + here[row + 1];
            if (here[1] > *here) *here = here[1];
            if (here[row] > *here) *here = here[row];
        }
    }
    for (i = k = 0; i < n && k < m && i < limit && k < limit;) {
        const uint32_t *here = &best[i * row + k];

        if (old[i] == new[k])
            a->matches[a->new_from + k++] = a->old_from + i++;
        else if (*here == here[row])
            i++;
        else
            k++;
    }
    a->old_from += i;
    a->new_from += k;
    mem_free(mem, best, bytes);
}

void json_align(struct json_fingerprints old, struct json_fingerprints new, size_t *matches,
                struct mem *mem)
{
    for (size_t i = 0; i < new.n; i++)
        matches[i] = JSON_NO_MATCH;
    struct alignment a = {.old = old, .new = new, .matches = matches};
    size_t start = 0;

    for (; start < old.n && start < new.n && old.at[start] == new.at[start]; start++)
        matches[start] = start;
    while (a.old.n > start && a.new.n > start && old.at[a.old.n - 1] == new.at[a.new.n - 1])
        matches[--a.new.n] = --a.old.n;
    a.old_from = a.new_from = start;
    while (a.old_from < a.old.n && a.new_from < a.new.n) {
        if (old.at[a.old_from] == new.at[a.new_from])
            matches[a.new_from++] = a.old_from++;
        else
            align_window(&a, mem);
    }
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the table of top_keys.h. */
#include "data/usage/top_keys.h"

#include <stdlib.h>
#include <string.h>

struct top_keys top_keys_new(struct mem *mem)
{
    return (struct top_keys){.by_hash = hmap_new(mem), .by_rank = heap_new(mem)};
}

/* Removes the entry with the lowest rank, and returns that rank. */
static uint64_t remove_lowest(struct top_keys *t)
{
    struct top_key *k = (struct top_key *)(void *)heap_min(&t->by_rank);
    const uint64_t rank = k->rank.key;

    heap_remove(&t->by_rank, &k->rank);
    hmap_remove(&t->by_hash, k->id.hash);
    mem_free(t->by_hash.mem, k, sizeof *k + top_key_name_len(k->id));
    return rank;
}

void top_keys_free(struct top_keys *t)
{
    if (t->by_hash.mem == NULL) return;
    while (t->by_rank.count > 0)
        (void)remove_lowest(t);
    heap_free(&t->by_rank);
    hmap_free(&t->by_hash);
}

void top_keys_add(struct top_keys *t, struct top_key_id id, const uint8_t *name, uint64_t weight)
{
    if (weight == 0) return;
    struct top_key *k = hmap_find(&t->by_hash, id.hash);

    if (k == NULL) {
        const uint64_t rank = t->by_rank.count == TOP_KEYS_MAX ? remove_lowest(t) : 0;
        k = mem_alloc(t->by_hash.mem, sizeof *k + top_key_name_len(id));
        *k = (struct top_key){.rank.key = rank, .id = id};
        memcpy(k->name, name, top_key_name_len(id));
        hmap_put(&t->by_hash, id.hash, k);
    }
    k->weight += weight;
    t->total += weight;
    heap_set(&t->by_rank, &k->rank, k->rank.key + weight);
}

static int compare_weights(const void *a, const void *b)
{
    const struct top_key *x = *(const struct top_key *const *)a,
                         *y = *(const struct top_key *const *)b;

    if (x->weight != y->weight) return x->weight > y->weight ? -1 : 1;
    return (x->id.hash > y->id.hash) - (x->id.hash < y->id.hash);
}

uint32_t top_keys_sort(const struct top_keys *t, const struct top_key *out[TOP_KEYS_MAX])
{
    for (uint32_t i = 0; i < t->by_rank.count; i++)
        out[i] = (const struct top_key *)(const void *)t->by_rank.nodes[i];
    qsort((void *)out, t->by_rank.count, sizeof *out, compare_weights);
    return t->by_rank.count;
}

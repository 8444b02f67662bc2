/* SPDX-License-Identifier: Apache-2.0 */
/* The overlay: a map from each key to its latest uncommitted version. See overlay.h. */
#include "store/memory/overlay.h"

enum {
    /* The sorted map (overlay.order) is dropped when the insertions since the last
     * overlay_walk() exceed the map's size by this number. Maintaining the map then costs
     * more than rebuilding it for the next walk. */
    UNWALKED_MIN = 1024,
    CELLS_KEPT = 4096,
    /* A hash map with more than CELLS_KEPT slots is shrunk when fewer than 1/SPARSE of
     * its slots are used, because lookups in a sparse map miss the CPU cache. Shrinking
     * waits until at most CELLS_KEPT keys remain, so that it takes little time. */
    SPARSE = 16,
};

struct overlay overlay_new(struct mem *mem)
{
    return (struct overlay){.chains = hmap_new(mem)};
}

static void order_end(struct overlay *o)
{
    if (o->order != NULL) omap_free(o->order);
    o->order = NULL;
}

void overlay_clear(struct overlay *o)
{
    hmap_free(&o->chains);
    order_end(o);
}

static void hash_anew(struct overlay *o, bool system_only)
{
    struct hmap old = o->chains;
    uint64_t at = 0, place;
    void *chain;

    o->chains = hmap_new(old.mem);
    while (hmap_next(&old, &at, &place, &chain))
        if (!system_only || node_is_system(chain)) hmap_put(&o->chains, place, chain);
    hmap_free(&old);
}

void overlay_wipe(struct overlay *o)
{
    hash_anew(o, true);
    order_end(o);
}

struct node *overlay_find(const struct overlay *o, uint64_t place, struct bytes key)
{
    struct node *n = hmap_find(&o->chains, place);

    while (n != NULL && !bytes_equal(node_key(n), key))
        n = node_links(n)->next;
    return n;
}

static void chain_begins(struct overlay *o, struct node *first)
{
    hmap_put(&o->chains, first->place, first);
    if (o->order != NULL) *omap_slot(o->order, first->place) = first;
}

struct node *overlay_put(struct overlay *o, struct node *n)
{
    struct node *before = NULL, *at = hmap_find(&o->chains, n->place);
    int order = -1;

    if (UNLIKELY(o->order != NULL) && ++o->unwalked > o->chains.count + UNWALKED_MIN) order_end(o);
    /* This loop over the keys with the same sort position (place) is short. Keys rarely
     * share a position, because a position includes 48 bits of the key's hash. */
    while (at != NULL && (order = suffix_order(node_key(at), node_key(n))) < 0) {
        before = at;
        at = node_links(at)->next;
    }
    struct node *hidden = at != NULL && order == 0 ? at : NULL;
    node_links(n)->next = hidden != NULL ? node_links(hidden)->next : at;
    if (before != NULL)
        node_links(before)->next = n;
    else
        chain_begins(o, n);
    return hidden;
}

/* The key version `n` is usually the only one with its sort position. So remove the whole
 * list of versions with that position from the map, and put the list back if other
 * versions remain. */
void overlay_remove(struct overlay *o, const struct node *n)
{
    struct node *first = hmap_remove(&o->chains, n->place);

    if (o->order != NULL) omap_remove(o->order, n->place);
    for (struct node **at = &first; *at != NULL; at = &node_links(*at)->next)
        if (*at == n) {
            *at = node_links(n)->next;
            break;
        }
    if (first != NULL) chain_begins(o, first);
    if (UNLIKELY(o->chains.cap > CELLS_KEPT && o->chains.count <= CELLS_KEPT &&
                 o->chains.count < o->chains.cap / SPARSE))
        hash_anew(o, false);
}

struct omap_walk overlay_walk(struct overlay *o, uint64_t from)
{
    uint64_t at = 0, place;
    void *chain;

    o->unwalked = 0;
    if (o->order == NULL) {
        o->order = omap_new(o->chains.mem);
        while (hmap_next(&o->chains, &at, &place, &chain))
            *omap_slot(o->order, place) = chain;
    }
    return omap_walk_from(o->order, from);
}

uint64_t overlay_verify(const struct overlay *o)
{
    uint64_t at = 0, place, nodes = 0;
    void *chain;

    check(o->order == NULL || omap_count(o->order) == o->chains.count);
    while (hmap_next(&o->chains, &at, &place, &chain)) {
        check(o->order == NULL || omap_find(o->order, place) == chain);
        for (const struct node *n = chain; n != NULL; n = node_links(n)->next, nodes++) {
            const struct node *next = node_links(n)->next;
            check(n->place == place);
            check(next == NULL || suffix_order(node_key(n), node_key(next)) < 0);
        }
    }
    return nodes;
}

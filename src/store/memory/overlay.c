/* SPDX-License-Identifier: Apache-2.0 */
/* The overlay: a map from each key to its latest uncommitted version. See overlay.h. */
#include "store/memory/overlay.h"

enum {
    /* The sorted map (overlay.order) is dropped when the insertions since the last
     * overlay_iter_from() exceed the map's size by this number. Maintaining the map then costs
     * more than rebuilding it for the next walk. */
    UNUSED_ORDER_PUTS_MIN = 1024,
    RETAINED_CELLS = 4096,
    /* A hash map with more than RETAINED_CELLS cells is shrunk when fewer than 1/SPARSE_DIVISOR of
     * its cells are used, because lookups in a sparse map miss the CPU cache. Shrinking waits until
     * at most RETAINED_CELLS keys remain, so that it takes little time. */
    SPARSE_DIVISOR = 16,
    HASHED_MAX = 24 << 10, /* An overlay is large from this many positions until it is empty. */
};

struct overlay overlay_new(struct mem *mem)
{
    return (struct overlay){.chains = hmap_new(mem)};
}

static void free_sorted_map(struct overlay *o)
{
    if (o->order != NULL) omap_free(o->order);
    o->order = NULL;
    o->is_large = false;
}

void overlay_clear(struct overlay *o)
{
    hmap_free(&o->chains);
    free_sorted_map(o);
}

uint64_t overlay_count(const struct overlay *o)
{
    return o->is_large ? omap_count(o->order) : o->chains.count;
}

static void shrink_hash_map(struct overlay *o)
{
    struct hmap old = o->chains;
    uint64_t at = 0, position;
    void *chain;

    o->chains = hmap_new(old.mem);
    while (hmap_next(&old, &at, &position, &chain))
        hmap_put(&o->chains, position, chain);
    hmap_free(&old);
}

static struct node *find_chain(const struct overlay *o, uint64_t position)
{
    return UNLIKELY(o->is_large) ? omap_find(o->order, position) : hmap_find(&o->chains, position);
}

static void set_chain_head(struct overlay *o, struct node *first)
{
    if (UNLIKELY(o->chains.count == HASHED_MAX)) {
        (void)overlay_iter_from(o, 0);
        hmap_free(&o->chains);
        o->is_large = true;
    }
    if (LIKELY(!o->is_large)) hmap_put(&o->chains, first->position, first);
    if (o->order != NULL) *omap_find_or_insert(o->order, first->position) = first;
}

void overlay_wipe(struct overlay *o)
{
    struct omap_iter iter = overlay_iter_from(o, system_kind_start(0).v);
    struct overlay kept = overlay_new(o->chains.mem);
    uint64_t position;
    void *chain;

    while (omap_iter_next(&iter, &position, &chain) && node_is_system(chain))
        set_chain_head(&kept, chain);
    overlay_clear(o);
    *o = kept;
}

struct node *overlay_find(const struct overlay *o, uint64_t position, struct bytes key)
{
    struct node *n = find_chain(o, position);

    while (n != NULL && !bytes_equal(node_key(n), key))
        n = node_links(n)->next;
    return n;
}

struct node *overlay_put(struct overlay *o, struct node *n)
{
    struct node *before = NULL, *at = find_chain(o, n->position);
    int order = -1;

    if (UNLIKELY(o->order != NULL) && !o->is_large &&
        ++o->n_puts_since_iter > o->chains.count + UNUSED_ORDER_PUTS_MIN)
        free_sorted_map(o);
    /* This loop over the keys with the same sort position is short. Keys rarely share a position,
     * because a position includes 48 bits of the key's hash. */
    while (at != NULL && (order = compare_key_suffixes(node_key(at), node_key(n))) < 0) {
        before = at;
        at = node_links(at)->next;
    }
    struct node *replaced = at != NULL && order == 0 ? at : NULL;
    node_links(n)->next = replaced != NULL ? node_links(replaced)->next : at;
    if (before != NULL)
        node_links(before)->next = n;
    else
        set_chain_head(o, n);
    return replaced;
}

/* The key version `n` is usually the only one with its sort position. So remove the whole
 * list of versions with that position from the map, and put the list back if other
 * versions remain. */
void overlay_remove(struct overlay *o, const struct node *n)
{
    struct node *first = hmap_remove(&o->chains, n->position);

    if (o->order != NULL) first = omap_remove(o->order, n->position);
    for (struct node **at = &first; *at != NULL; at = &node_links(*at)->next)
        if (*at == n) {
            *at = node_links(n)->next;
            break;
        }
    if (first != NULL) set_chain_head(o, first);
    if (UNLIKELY(o->is_large) && omap_count(o->order) == 0) free_sorted_map(o);
    if (UNLIKELY(o->chains.cap > RETAINED_CELLS && o->chains.count <= RETAINED_CELLS &&
                 o->chains.count < o->chains.cap / SPARSE_DIVISOR))
        shrink_hash_map(o);
}

struct omap_iter overlay_iter_from(struct overlay *o, uint64_t from)
{
    uint64_t at = 0, position;
    void *chain;

    o->n_puts_since_iter = 0;
    if (o->order == NULL) {
        o->order = omap_new(o->chains.mem);
        while (hmap_next(&o->chains, &at, &position, &chain))
            *omap_find_or_insert(o->order, position) = chain;
    }
    return omap_iter_from(o->order, from);
}

uint64_t overlay_verify(const struct overlay *o)
{
    struct omap_iter iter = o->is_large ? omap_iter_from(o->order, 0) : (struct omap_iter){0};
    uint64_t at = 0, position, nodes = 0;
    void *chain;

    check(o->order == NULL || o->chains.count == (o->is_large ? 0 : omap_count(o->order)));
    while (o->is_large ? omap_iter_next(&iter, &position, &chain)
                       : hmap_next(&o->chains, &at, &position, &chain)) {
        check(o->order == NULL || omap_find(o->order, position) == chain);
        for (const struct node *n = chain; n != NULL; n = node_links(n)->next, nodes++) {
            const struct node *next = node_links(n)->next;
            check(n->position == position);
            check(next == NULL || compare_key_suffixes(node_key(n), node_key(next)) < 0);
        }
    }
    return nodes;
}

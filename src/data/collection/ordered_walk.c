/* SPDX-License-Identifier: Apache-2.0 */
/* Implements iteration in Redis' order, by reading and sorting the elements of small
 * hashes and small integer sets. */
#include "data/collection/ordered_walk.h"

#include <stdlib.h>

#include "base/check.h"
#include "base/text.h"
#include "data/collection/hash_order.h"

struct walked_element {
    /* The numeric value of a set member. This must be the first field of the struct,
     * because compare_integers() reads the struct as an int64_t. */
    int64_t number;
    /* Offset and length, in the buffer ordered_walk.keys, of the element's key in the
     * collection's tree. */
    uint32_t key_at, key_len;
    struct bytes value;
};

static int compare_integers(const void *a, const void *b)
{
    const int64_t x = *(const int64_t *)a, y = *(const int64_t *)b;

    return (x > y) - (x < y);
}

bool sort_integer_members(struct bytes blobs, uint64_t n, int64_t out[INTSET_MEMBERS_MAX])
{
    struct cursor in = cursor_of(blobs);
    struct bytes key, value;

    if (n > INTSET_MEMBERS_MAX) return false;
    for (uint64_t i = 0; i < n; i++)
        if (!get_blob(&in, &key) || !get_blob(&in, &value) ||
            !parse_i64(tree_key_member(key), &out[i]))
            return false;
    qsort(out, n, sizeof *out, compare_integers);
    return true;
}

/* Reads the next element of the tree into `out`, and returns the element's name. */
static struct bytes read_walked_element(struct ordered_walk *w, struct walked_element *out)
{
    struct tree_element element;

    check(tree_next(&w->tree, &element));
    *out = (struct walked_element){.key_at = (uint32_t)w->keys.len,
                                   .key_len = (uint32_t)element.key.len,
                                   .value = element.value};
    buf_put(&w->keys, element.key.at, element.key.len);
    return tree_key_member(element.key);
}

/* Reads and sorts all `n` elements. Returns false if a set has a non-integer member. */
static bool read_and_sort_elements(struct ordered_walk *w, const struct collection *c,
                                   enum item_type type, uint32_t n)
{
    enum { USUAL_KEY_BYTES = 16 };

    w->n_sorted = n;
    w->sorted = mem_alloc(w->keys.mem, n * sizeof *w->sorted);
    buf_reserve(&w->keys, (size_t)n * USUAL_KEY_BYTES);
    tree_seek_rank(&w->tree, &c->tree, 0);
    for (uint32_t rank = 0; rank < n; rank++) {
        if (type == ITEM_HASH)
            read_walked_element(w, &w->sorted[hash_order_position(c, rank)]);
        else if (!parse_i64(read_walked_element(w, &w->sorted[rank]), &w->sorted[rank].number))
            return false;
    }
    if (type == ITEM_SET) qsort(w->sorted, n, sizeof *w->sorted, compare_integers);
    return true;
}

void ordered_walk_begin(struct ordered_walk *w, const struct collection *c, enum item_type type,
                        uint64_t skip)
{
    const uint64_t n = collection_count(c, type);
    const bool may_sort = type == ITEM_HASH ? hash_is_ordered(c)
                                            : type == ITEM_SET && n <= INTSET_MEMBERS_MAX;

    w->n_sorted = w->next = 0;
    w->keys = buf_new(c->tree.root_copy.mem);
    if (may_sort && skip < n) {
        if (read_and_sort_elements(w, c, type, (uint32_t)n)) {
            w->next = (uint32_t)skip;
            return;
        }
        ordered_walk_end(w);
    }
    tree_seek_rank(&w->tree, &c->tree, skip);
}

bool ordered_walk_next(struct ordered_walk *w, struct tree_element *out)
{
    if (w->next == w->n_sorted) return tree_next(&w->tree, out);
    const struct walked_element *e = &w->sorted[w->next++];
    *out = (struct tree_element){.key = {w->keys.at + e->key_at, e->key_len}, .value = e->value};
    return true;
}

void ordered_walk_end(struct ordered_walk *w)
{
    if (w->n_sorted > 0) mem_free(w->keys.mem, w->sorted, w->n_sorted * sizeof *w->sorted);
    w->n_sorted = 0;
    buf_free(&w->keys);
    tree_iter_close(&w->tree);
}

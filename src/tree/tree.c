/* SPDX-License-Identifier: Apache-2.0 */
/* Opens and encodes a tree, and looks up elements. See tree.h. */
#include "tree/tree.h"

#include "tree/external_value.h"
#include "tree/key_tail.h"
#include "tree/path.h"

/* ---- the stored form ---- */

void tree_open(struct tree *t, struct bytes stored, const struct tree_pages *pages, struct mem *mem)
{
    static const uint8_t empty[6] = {0}; /* The stored form of an empty tree. */

    if (stored.len == 0) stored = (struct bytes){empty, sizeof empty};
    const uint8_t *at = stored.at, *end = at + stored.len;
    t->count = load_varint(&at);
    t->last_page_number = load_varint(&at);
    check(at < end);
    t->root = (struct bytes){at, (size_t)(end - at)};
    t->pages = pages;
    t->root_copy = buf_new(mem);
    t->work = NULL;
    t->has_long_keys = false;
}

bool tree_is_valid(struct bytes stored)
{
    struct cursor in = cursor_of(stored);
    uint64_t count, last;

    return get_varint(&in, &count) && get_varint(&in, &last) &&
           page_is_valid((struct bytes){in.at, cursor_remaining(&in)});
}

void tree_encode_counts(const struct tree *t, struct buf *out)
{
    buf_put_varint(out, t->count);
    buf_put_varint(out, t->last_page_number);
}

void tree_encode(const struct tree *t, struct buf *out)
{
    tree_encode_counts(t, out);
    buf_put(out, t->root.at, t->root.len);
}

void tree_close(struct tree *t)
{
    buf_free(&t->root_copy);
}

bool tree_is_single_page(const struct tree *t)
{
    return page_open(t->root).level == 0;
}

/* ---- lookups ---- */

static NOT_INLINED bool find_long_key(const struct tree *t, struct bytes key,
                                      struct tree_element *out)
{
    struct tree_iter w;
    struct page_entry e;

    if (!path_descend_to_long_key(&w, t, key)) return false;
    check(page_get_entry(&w.path[w.depth].page, w.at, &e));
    (void)key_tail_take(&e);
    *out = element_from_entry(t, &e);
    return true;
}

bool tree_find(const struct tree *t, struct bytes key, struct tree_element *out)
{
    struct tree_iter w;
    struct page_entry e;
    const struct page *leaf = &w.path->page;

    count_work(t);
    if (is_long_key(key)) return find_long_key(t, key, out);
    if (!path_try_predicted_leaf(t, key, w.path, &w.at)) leaf = path_descend_in_pages(&w, t, key);
    if (!get_entry_with_key(leaf, key, w.at, &e)) return false;
    *out = element_from_entry(t, &e);
    return true;
}

uint64_t tree_rank(const struct tree *t, struct bytes key)
{
    struct tree_iter w;

    path_descend_to_key(&w, t, key);
    return path_rank(t, &w);
}

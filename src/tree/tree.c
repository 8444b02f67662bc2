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
    buf_reserve(out, 2 * (size_t)VARINT_MAX);
    uint8_t *at = out->at + out->len;

    at += store_varint(at, t->count);
    at += store_varint(at, t->last_page_number);
    out->len = (size_t)(at - out->at);
}

void tree_close(struct tree *t)
{
    buf_free(&t->root_copy);
}

bool tree_is_single_page(const struct tree *t)
{
    return path_root_is_leaf(t);
}

/* ---- lookups ---- */

/* Finds the leaf entry of `key`, and returns true if the key exists. The entry's value does not
 * include the reference to the tail of a long key. */
static inline bool find_entry(const struct tree *t, struct bytes key, struct page_entry *out)
{
    struct tree_iter w;
    struct page_match match;

    count_work(t);
    if (!path_root_is_leaf(t) && !is_long_key(key) &&
        path_try_predicted_leaf(t, key, w.path, &match)) {
        if (match.is_equal) *out = page_entry_at(&w.path->page, match.position);
        return match.is_equal;
    }
    if (!path_descend_to_key(&w, t, key)) return false;
    *out = page_entry_at(path_leaf(&w), w.at);
    if (is_long_key(key)) (void)key_tail_take(out);
    return true;
}

bool tree_find(const struct tree *t, struct bytes key, struct tree_element *out)
{
    struct page_entry e;

    if (!find_entry(t, key, &e)) return false;
    *out = element_from_entry(t, &e);
    return true;
}

bool tree_contains(const struct tree *t, struct bytes key)
{
    struct page_entry e;

    return find_entry(t, key, &e);
}

static NOT_INLINED bool iterate_to_key_end(const struct tree *t, uint8_t *start, size_t start_len,
                                           struct bytes end)
{
    struct tree_iter w;
    struct tree_element e;
    bool found = false;

    tree_seek_rank(&w, t, 0);
    while (!found && tree_next(&w, &e))
        found = e.key.len == start_len + end.len &&
                bytes_equal((struct bytes){e.key.at + start_len, end.len}, end);
    if (found) memcpy(start, e.key.at, start_len);
    tree_iter_close(&w);
    return found;
}

bool tree_find_by_key_end(const struct tree *t, uint8_t *start, size_t start_len, struct bytes end)
{
    if (!path_root_is_leaf(t) || start_len + end.len >= PAGE_LONG_KEY_BYTES)
        return iterate_to_key_end(t, start, start_len, end);
    const struct page root = page_open(t->root);
    const uint32_t at = page_find_by_key_end(&root, start_len, end);
    struct page_entry e;

    if (t->work != NULL) *t->work += (uint64_t)TREE_WORK_PER_ELEMENT * (at + (at < root.n));
    if (!page_get_entry(&root, at, &e)) return false;
    page_copy_key_start(&root, &e, start, start_len);
    return true;
}

uint64_t tree_rank(const struct tree *t, struct bytes key)
{
    struct tree_iter w;

    path_descend_to_key(&w, t, key);
    return path_rank(t, &w);
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Finds the path from a tree's root to the leaf that holds a key or a rank. A path is stored in a
 * struct tree_iter. Private to src/tree. */
#pragma once

#include "tree/tree.h"

static inline struct page load_page(const struct tree *t, uint64_t number)
{
    return page_open(t->pages->find(t->pages->ctx, number));
}

/* Descends one level in a root-to-leaf path: loads the child at position s->child of the
 * page in `s` into the path's next element, s[1]. */
static inline void descend_to_child(const struct tree *t, struct tree_path_level *s)
{
    s[1].number = page_child_number(&s->page, s->child);
    s[1].page = load_page(t, s[1].number);
    check(s[1].page.level + 1 == s->page.level);
}

static inline struct tree_path_level *start_at_root(struct tree_iter *w, const struct tree *t)
{
    w->path->page = page_open(t->root);
    w->path->number = 0;
    w->depth = w->path->page.level;
    check(w->depth < TREE_LEVELS_MAX);
    return w->path;
}

/* Returns the positions at which the latest search ended, or `none` if there is no cache. */
static inline struct tree_cached_path *last_path(const struct tree *t,
                                                 struct tree_cached_path *none)
{
    if (t->pages->own_path != NULL) return t->pages->own_path;
    return t->pages->search_cache != NULL ? &t->pages->search_cache->last : none;
}

static inline bool path_root_is_leaf(const struct tree *t)
{
    return t->root.at[0] == 0; /* A page starts with its level. */
}

static inline bool is_long_key(struct bytes key)
{
    return UNLIKELY(key.len >= PAGE_LONG_KEY_BYTES);
}

/* Returns the part of a long key that pages hold. */
static inline struct bytes long_key_start(struct bytes key)
{
    return (struct bytes){key.at, PAGE_LONG_KEY_BYTES};
}

static inline void count_work(const struct tree *t)
{
    if (UNLIKELY(t->work != NULL)) *t->work += TREE_WORK_PER_ELEMENT;
}

/* Works like path_descend_to_key(), but compares `key` only with the bytes that the pages hold. */
bool path_descend_in_pages(struct tree_iter *w, const struct tree *t, struct bytes key);
/* Positions `w` at the long key `key`, or where the key would be inserted. Returns true if the key
 * exists. */
bool path_descend_to_long_key(struct tree_iter *w, const struct tree *t, struct bytes key);
/* Searches the leaf that was predicted for `key`, and sets *leaf and *match. Returns true only if
 * the leaf has the key, or has smaller and larger keys. A leaf holds all keys between its first and
 * last key, so an outdated prediction cannot give a wrong result. */
bool path_try_predicted_leaf(const struct tree *t, struct bytes key, struct tree_path_level *leaf,
                             struct page_match *match);
/* Returns the number of elements before the iterator's position. */
uint64_t path_rank(const struct tree *t, const struct tree_iter *w);

/* Positions `w` at `key`, or where the key would be inserted. Returns true if the key exists. */
static inline bool path_descend_to_key(struct tree_iter *w, const struct tree *t, struct bytes key)
{
    return is_long_key(key) ? path_descend_to_long_key(w, t, key)
                            : path_descend_in_pages(w, t, key);
}

static inline const struct page *path_leaf(const struct tree_iter *w)
{
    return &w->path[w->depth].page;
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Changes one leaf and updates the pages above it. Private to src/tree.
 *
 *      const bool found = change_begin(&c, t, key);
 *      c.count_delta = 1;
 *      change_finish_with_edit(&c, &edit);     or build c.page and call change_finish() */
#pragma once

#include "tree/path.h"

/* The state of a change that propagates from a leaf towards the root. `page` holds the
 * new content of the page on the current level. */
struct tree_change {
    struct tree *t;
    struct tree_iter path;
    struct buf page, next, scratch;
    int64_t count_delta; /* The change in the tree's number of elements. */
    uint32_t at;         /* Index of the changed entry within `page`. */
};

static inline size_t page_size_limit(const struct page *p)
{
    return p->n >= TREE_DENSE_PAGE_ENTRIES ? TREE_DENSE_PAGE_MAX : TREE_PAGE_MAX;
}

/* Starts a change whose path the caller then sets. */
static inline void change_init(struct tree_change *c, struct tree *t)
{
    c->t = t;
    c->page = c->next = c->scratch = buf_new(t->root_copy.mem);
}

/* Ends a change without doing more. */
static inline void change_free(struct tree_change *c)
{
    buf_free(&c->page);
    buf_free(&c->next);
    buf_free(&c->scratch);
}

/* Starts a change at `key`, or where the key would be inserted. Returns true if the key exists. */
static inline bool change_begin(struct tree_change *c, struct tree *t, struct bytes key)
{
    change_init(c, t);
    const bool found = path_descend_to_key(&c->path, t, key);
    c->at = c->path.at;
    return found;
}

/* Returns true if this edit of a leaf that is not the root keeps the leaf, and its size within the
 * limits. `count_delta` is the change in the number of elements. */
bool change_keeps_leaf(const struct page *leaf, const struct page_edit *edit, int64_t count_delta);
/* Stores `content` as page `number`. */
void change_put_page(struct tree_change *c, uint64_t number, const struct buf *content);
/* Sets c->page to the parent `parent` with the child at position `child` replaced by two
 * children. `key` is the separator key of the second child. */
void change_replace_child_with_two(struct tree_change *c, const struct page *parent, uint32_t child,
                                   const struct page_child children[2], struct bytes key);
/* Overwrites `old`, a byte range inside the page at `depth`, with the same number of bytes
 * from `new_bytes`. */
void change_overwrite_bytes(struct tree_change *c, uint32_t depth, struct bytes old,
                            const uint8_t *new_bytes);
/* Completes a change whose new last page of the path is in c->page. Splits, merges and drops pages
 * as needed. */
void change_finish(struct tree_change *c);
/* Completes a change to the tree that can be expressed as a small edit (page_edit.h) of the
 * leaf. */
void change_finish_with_edit(struct tree_change *c, const struct page_edit *edit);

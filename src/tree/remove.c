/* SPDX-License-Identifier: Apache-2.0 */
/* Removes the elements of a tree. See tree.h. */
#include "tree/change.h"
#include "tree/external_value.h"
#include "tree/key_tail.h"

/* Drops everything that an entry stores outside its leaf. */
static inline void drop_entry_pages(struct tree *t, const struct page *leaf, struct page_entry e)
{
    if (UNLIKELY(page_entry_is_long(leaf, &e))) key_tail_drop(t, key_tail_take(&e));
    if (e.is_external) external_value_drop(t, &e);
}

/* Ends a change that removes the entries [c->at, end) from the leaf. */
static void finish_removal(struct tree_change *c, uint32_t end)
{
    const struct page *leaf = &c->path.path[c->path.depth].page;
    struct page_edit edit;

    if (end == c->at + 1 && page_edit_for_remove(&edit, leaf, c->at, end)) {
        change_finish_with_edit(c, &edit);
        return;
    }
    page_build_without_range(&c->page, leaf, c->at, end);
    change_finish(c);
}

/* Removes at most `n_max` elements before the key `to` from this leaf, starting at c->at, and
 * returns their number. Sets *has_more if the leaf has elements after the removed range. */
static uint64_t remove_range_in_leaf(struct tree_change *c, const struct page *leaf,
                                     struct bytes to, uint64_t n_max, bool *has_more)
{
    const uint32_t end = to.len > 0 ? page_seek(leaf, to, c->at + 1) : leaf->n;
    struct page_entry e = {.next_position = c->at};
    uint64_t n = 0;

    while (n < n_max && e.next_position < end) {
        check(page_get_entry(leaf, e.next_position, &e));
        drop_entry_pages(c->t, leaf, e);
        n++;
    }
    *has_more = e.next_position < leaf->n;
    c->count_delta = -(int64_t)n;
    if (n == 0) {
        change_free(c);
        return 0;
    }
    finish_removal(c, e.next_position);
    return n;
}

bool tree_remove(struct tree *t, struct bytes key)
{
    struct tree_change c;

    if (!change_begin(&c, t, key)) return false;
    drop_entry_pages(t, path_leaf(&c.path), page_entry_at(path_leaf(&c.path), c.at));
    c.count_delta = -1;
    finish_removal(&c, c.at + 1);
    return true;
}

/* Replaces *key with the first existing key that is >= *key. Returns false if there is
 * none. */
static bool advance_to_existing_key(const struct tree *t, struct buf *key)
{
    struct tree_iter w;
    struct tree_element e;

    tree_seek(&w, t, buf_bytes(key));
    const bool any = tree_next(&w, &e);
    key->len = 0;
    if (any) buf_put(key, e.key.at, e.key.len);
    tree_iter_close(&w);
    return any;
}

uint64_t tree_remove_range(struct tree *t, struct bytes from, struct bytes to, uint64_t n_max)
{
    struct buf first = buf_new(t->root_copy.mem);
    uint64_t n_removed = 0;
    bool has_more = false;

    /* A leaf alone cannot place a long key, so count the elements of the range instead. */
    if (is_long_key(to)) {
        if (bytes_compare(from, to) >= 0) return 0;
        const uint64_t n = tree_rank(t, to) - tree_rank(t, from);
        if (n < n_max) n_max = n;
        to.len = 0;
    }
    buf_put(&first, from.at, from.len);
    while (n_removed < n_max && !has_more) {
        struct tree_change c;
        (void)change_begin(&c, t, buf_bytes(&first));
        n_removed += remove_range_in_leaf(&c, path_leaf(&c.path), to, n_max - n_removed, &has_more);
        if (!has_more && n_removed < n_max && !advance_to_existing_key(t, &first)) break;
    }
    buf_free(&first);
    return n_removed;
}

/* Removes the marked elements of the leaf that holds the element at `rank`, whose bit in
 * `marks` is *bit. Advances *bit past the leaf. */
static void remove_marked_in_leaf(struct tree *t, uint64_t rank, struct bytes marks, uint64_t *bit)
{
    bool is_removed[PAGE_ENTRIES_MAX];
    struct tree_change c;
    struct page_entry e;

    change_init(&c, t);
    c.count_delta = 0;
    tree_seek_rank(&c.path, t, rank);
    c.at = c.path.at;
    const struct page *leaf = &c.path.path[c.path.depth].page;
    memset(is_removed, 0, leaf->n);
    for (uint32_t at = c.at; at < leaf->n && *bit / 8 < marks.len; at++, ++*bit) {
        is_removed[at] = (marks.at[*bit / 8] >> *bit % 8 & 1) != 0;
        if (!is_removed[at]) continue;
        check(page_get_entry(leaf, at, &e));
        drop_entry_pages(t, leaf, e);
        c.count_delta--;
    }
    page_build_without_marked(&c.page, leaf, is_removed);
    change_finish(&c);
}

void tree_remove_marked(struct tree *t, uint64_t rank, struct bytes marks)
{
    const uint64_t count = t->count, bits = rank < count ? count - rank : 0;

    for (uint64_t bit = 0; bitmap_next_set_bit(marks, &bit) && bit < bits;)
        remove_marked_in_leaf(t, rank + bit - (count - t->count), marks, &bit);
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Iterates over a tree in both directions, from a key or a rank. See tree.h. */
#include "tree/external_value.h"
#include "tree/key_tail.h"
#include "tree/path.h"

void tree_seek(struct tree_iter *w, const struct tree *t, struct bytes key)
{
    w->tree = t;
    w->key.large = buf_new(t->root_copy.mem);
    path_descend_to_key(w, t, key);
}

void tree_seek_rank(struct tree_iter *w, const struct tree *t, uint64_t rank)
{
    struct tree_cached_path none, *cached = last_path(t, &none);
    struct tree_path_level *s = start_at_root(w, t);
    uint64_t count = t->count;

    w->tree = t;
    w->key.large = buf_new(t->root_copy.mem);
    if (rank > count) rank = count;
    for (uint32_t level = w->depth; level > 0; level--, s++) {
        s->child = page_find_child_by_rank(&s->page, count, &rank);
        *tree_cached_position(cached, level) = (uint16_t)s->child;
        count = page_child_element_count(&s->page, s->child);
        descend_to_child(t, s);
    }
    w->at = (uint32_t)rank;
    cached->positions[0] = (uint16_t)rank;
}

/* Moves the iterator to the next leaf (if `is_forward`) or the previous leaf. Returns false if
 * there is none. */
static bool move_to_adjacent_leaf(struct tree_iter *w, bool is_forward)
{
    struct tree_path_level *leaf = &w->path[w->depth], *s = leaf;

    do {
        if (s == w->path) return false;
        s--;
    } while (s->child == (is_forward ? s->page.n - 1 : 0));
    if (w->tree->pages->on_next_leaf != NULL) w->tree->pages->on_next_leaf(w->tree->pages->ctx);
    s->child = is_forward ? s->child + 1 : s->child - 1;
    for (; s < leaf; s++) {
        descend_to_child(w->tree, s);
        s[1].child = is_forward ? 0 : s[1].page.n - 1;
    }
    w->at = is_forward ? 0 : leaf->page.n;
    return true;
}

static void emit_element(struct tree_iter *w, struct page_entry *e, struct tree_element *out)
{
    const struct page *leaf = path_leaf(w);
    struct bytes key = {.len = leaf->prefix.len + e->suffix.len};
    uint8_t *storage = tree_key_buffer_reserve(&w->key, key.len);

    count_work(w->tree);
    memcpy(storage, leaf->prefix.at, leaf->prefix.len);
    memcpy(storage + leaf->prefix.len, e->suffix.at, e->suffix.len);
    key.at = storage;
    if (is_long_key(key)) {
        key_tail_read(w->tree, key_tail_take(e), &w->key.large);
        key = buf_bytes(&w->key.large);
    }
    *out = element_from_entry(w->tree, e);
    out->key = key;
}

bool tree_next(struct tree_iter *w, struct tree_element *out)
{
    struct page_entry e;

    while (!page_get_entry(&w->path[w->depth].page, w->at, &e))
        if (!move_to_adjacent_leaf(w, true)) return false;
    w->at = e.next_position;
    emit_element(w, &e, out);
    return true;
}

bool tree_prev(struct tree_iter *w, struct tree_element *out)
{
    struct page_entry e;

    while (!page_get_entry_before(&w->path[w->depth].page, w->at, &e))
        if (!move_to_adjacent_leaf(w, false)) return false;
    w->at = e.position;
    emit_element(w, &e, out);
    return true;
}

void tree_iter_close(struct tree_iter *w)
{
    buf_free(&w->key.large);
}

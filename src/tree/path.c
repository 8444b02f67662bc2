/* SPDX-License-Identifier: Apache-2.0 */
/* Searches a tree from the root down, and caches the positions of searches. See path.h. */
#include "tree/path.h"

#include "tree/key_tail.h"

static inline uint64_t key_head(struct bytes key)
{
    return key.len >= sizeof(uint64_t) ? load_u64le(key.at) : 0;
}

static inline struct tree_cached_path *predicted_path(struct tree_search_cache *f, uint64_t head)
{
    return &f->predicted[(head * UINT64_C(0x9E3779B97F4A7C15) >> 32) %
                         (sizeof f->predicted / sizeof *f->predicted)];
}

void tree_add_prediction(struct tree_search_cache *f, struct bytes key,
                         const struct tree_cached_path *path)
{
    struct tree_cached_path *cached = predicted_path(f, key_head(key));

    *cached = *path;
    cached->key_head = key_head(key);
}

bool path_descend_in_pages(struct tree_iter *w, const struct tree *t, struct bytes key)
{
    struct tree_search_cache *f = t->pages->search_cache;
    struct tree_cached_path none = {0}, *cached = last_path(t, &none);
    struct tree_path_level *s = start_at_root(w, t);
    const uint64_t head = key_head(key);

    if (w->depth > 0 && f != NULL && cached->key_head != head &&
        predicted_path(f, head)->key_head == head)
        *cached = *predicted_path(f, head);
    cached->key_head = head;
    for (uint32_t level = w->depth; level > 0; level--, s++) {
        s->child = page_find_child(&s->page, key, *tree_cached_position(cached, level));
        *tree_cached_position(cached, level) = (uint16_t)s->child;
        descend_to_child(t, s);
    }
    const struct page_match match = page_search(&s->page, key, cached->positions[0]);
    w->at = match.position;
    cached->positions[0] = (uint16_t)match.position;
    return match.is_equal;
}

bool path_try_predicted_leaf(const struct tree *t, struct bytes key, struct tree_path_level *leaf,
                             struct page_match *match)
{
    if (t->pages->search_cache == NULL || t->pages->peek == NULL) return false;
    struct tree_cached_path *cached = predicted_path(t->pages->search_cache, key_head(key));
    if (cached->key_head != key_head(key) || cached->leaf_number == 0) return false;
    const struct bytes content = t->pages->peek(t->pages->ctx, cached->leaf_number);
    if (content.len == 0) return false;
    leaf->page = page_open(content);
    leaf->number = cached->leaf_number;
    if (leaf->page.level > 0) return false;
    *match = page_search(&leaf->page, key, cached->positions[0]);
    cached->positions[0] = (uint16_t)match->position;
    return match->is_equal || (match->position > 0 && match->position < leaf->page.n);
}

uint64_t path_rank(const struct tree *t, const struct tree_iter *w)
{
    uint64_t rank = w->at, count = t->count;

    /* Sum the counts from the nearer end of each page. */
    for (const struct tree_path_level *s = w->path; s < w->path + w->depth; s++) {
        const struct page *p = &s->page;
        rank += s->child <= p->n / 2 ? page_count_elements(p, 0, s->child)
                                     : count - page_count_elements(p, s->child, p->n);
        count = page_child_element_count(p, s->child);
    }
    return rank;
}

/* ---- finding long keys ---- */

/* Positions `w` before all entries whose key is `start`. They can span several leaves. */
static void descend_before_equal(struct tree_iter *w, const struct tree *t, struct bytes start)
{
    struct tree_path_level *s = start_at_root(w, t);

    for (; s->page.level > 0; s++) {
        s->child = page_seek(&s->page, start, PAGE_NO_GUESS);
        s->child -= s->child != 0;
        descend_to_child(t, s);
    }
    w->at = page_seek(&s->page, start, PAGE_NO_GUESS);
}

/* Positions `w` after all entries whose key is `start`, in a leaf that may hold that key. */
static void descend_after_equal(struct tree_iter *w, const struct tree *t, struct bytes start)
{
    if (!path_descend_in_pages(w, t, start)) return;
    const struct page *leaf = path_leaf(w);
    const struct bytes suffix = page_entry_at(leaf, w->at).suffix;

    while (++w->at < leaf->n && bytes_equal(page_entry_at(leaf, w->at).suffix, suffix))
        continue;
}

/* Bytes that the key shares with the tails on both sides of the remaining range are not read again,
 * because all tails in that range share them too. The search therefore tries the first and the last
 * tail before it bisects, which also suits queues. */
bool path_descend_to_long_key(struct tree_iter *w, const struct tree *t, struct bytes key)
{
    size_t n_equal_below = 0, n_equal_above = 0;
    struct page_entry e;

    descend_before_equal(w, t, long_key_start(key));
    uint64_t low = path_rank(t, w);
    descend_after_equal(w, t, long_key_start(key));
    const uint64_t end = path_rank(t, w);
    if (low == end) return false;
    for (uint64_t first = low, high = end; low < high;) {
        const uint64_t middle = low == first ? low : high == end ? end - 1 : low + (high - low) / 2;
        size_t n_equal = n_equal_below < n_equal_above ? n_equal_below : n_equal_above;

        tree_seek_rank(w, t, middle);
        check(page_get_entry(&w->path[w->depth].page, w->at, &e));
        const int order = key_tail_compare(t, key_tail_take(&e), key, &n_equal);
        if (order == 0) return true;
        if (order < 0) {
            low = middle + 1;
            n_equal_below = n_equal;
        } else {
            high = middle;
            n_equal_above = n_equal;
        }
    }
    /* Choose a leaf that has a key with the same start. Another leaf's range may exclude `key`. */
    tree_seek_rank(w, t, low - (low == end));
    w->at += low == end;
    return false;
}

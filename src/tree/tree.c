/* SPDX-License-Identifier: Apache-2.0 */
/* Lookup, modification and iteration for the B+tree that stores collections. The tree
 * counts its elements per subtree, so it can also find them by rank. See tree.h. */
#include "tree/tree.h"

#include "base/sort.h"
#include "tree/key_tail.h"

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

static struct page load_page(const struct tree *t, uint64_t number)
{
    return page_open(t->pages->find(t->pages->ctx, number));
}

bool tree_is_single_page(const struct tree *t)
{
    return page_open(t->root).level == 0;
}

/* Maximum size of two varints, which form the reference to a large value. */
enum { EXTERNAL_REF_BYTES_MAX = 2 * VARINT_MAX };
static struct bytes encode_varint_pair(uint8_t scratch[EXTERNAL_REF_BYTES_MAX], uint64_t a,
                                       uint64_t b)
{
    const size_t len = store_varint(scratch, a);

    return (struct bytes){scratch, len + store_varint(scratch + len, b)};
}

/* ---- large values ---- */

static struct bytes put_external_value(struct tree *t, struct bytes value,
                                       uint8_t scratch[EXTERNAL_REF_BYTES_MAX])
{
    t->last_page_number++;
    t->pages->put(t->pages->ctx, t->last_page_number, value, true);
    return encode_varint_pair(scratch, t->last_page_number, value.len);
}

static uint64_t decode_external_ref(const struct page_entry *e, uint64_t *len)
{
    struct cursor in = cursor_of(e->value);
    uint64_t number = 0;

    check(get_varint(&in, &number) && get_varint(&in, len));
    return number;
}

static void drop_external_value(struct tree *t, const struct page_entry *e)
{
    uint64_t len;

    if (e->is_external) t->pages->drop(t->pages->ctx, decode_external_ref(e, &len));
}

/* Drops everything that an entry stores outside its leaf. */
static void drop_entry_pages(struct tree *t, const struct page *leaf, struct page_entry e)
{
    if (UNLIKELY(page_entry_is_long(leaf, &e))) key_tail_drop(t, key_tail_take(&e));
    drop_external_value(t, &e);
}

static struct tree_element element_from_entry(const struct tree *t, const struct page_entry *e)
{
    struct tree_element out = {.value = e->value};
    uint64_t len;

    if (!e->is_external) return out;
    out.external_page = decode_external_ref(e, &len);
    out.value = t->pages->find(t->pages->ctx, out.external_page);
    check(out.value.len == len);
    return out;
}

/* ---- finding ---- */

/* Descends one level in a root-to-leaf path: loads the child at position s->child of the
 * page in `s` into the path's next element, s[1]. */
static inline void descend_to_child(const struct tree *t, struct tree_path_level *s)
{
    s[1].number = page_child_number(&s->page, s->child);
    s[1].page = load_page(t, s[1].number);
    check(s[1].page.level + 1 == s->page.level);
}

static struct tree_path_level *start_at_root(struct tree_iter *w, const struct tree *t)
{
    w->path->page = page_open(t->root);
    w->path->number = 0;
    w->depth = w->path->page.level;
    check(w->depth < TREE_LEVELS_MAX);
    return w->path;
}

static inline uint16_t *cached_position(struct tree_cached_path *cached, uint32_t level)
{
    return &cached->positions[level % (sizeof cached->positions / sizeof *cached->positions)];
}

/* Returns the positions at which the latest search ended, or `none` if there is no cache. */
static inline struct tree_cached_path *last_path(const struct tree *t,
                                                 struct tree_cached_path *none)
{
    if (t->pages->own_path != NULL) return t->pages->own_path;
    return t->pages->search_cache != NULL ? &t->pages->search_cache->last : none;
}

static inline uint64_t key_head(struct bytes key)
{
    return key.len >= sizeof(uint64_t) ? load_u64le(key.at) : 0;
}

static inline struct tree_cached_path *predicted_path(struct tree_search_cache *f, uint64_t head)
{
    return &f->predicted[(head * UINT64_C(0x9E3779B97F4A7C15) >> 32) %
                         (sizeof f->predicted / sizeof *f->predicted)];
}

uint32_t tree_predict_search(struct tree_search_cache *f, const struct page *page, uint64_t number,
                             struct bytes key)
{
    struct tree_cached_path *cached = predicted_path(f, key_head(key));
    const uint32_t at = page->level > 0 ? page_find_child(page, key, PAGE_NO_GUESS)
                                        : page_seek(page, key, PAGE_NO_GUESS);

    cached->key_head = key_head(key);
    cached->leaf_number = page->level > 0 ? 0 : number;
    *cached_position(cached, page->level) = (uint16_t)at;
    return at;
}

/* Works like descend_to_key(), but compares `key` only with the bytes that the pages hold. */
static const struct page *descend_in_pages(struct tree_iter *w, const struct tree *t,
                                           struct bytes key)
{
    struct tree_search_cache *f = t->pages->search_cache;
    struct tree_cached_path none = {0}, *cached = last_path(t, &none);
    struct tree_path_level *s = start_at_root(w, t);
    const uint64_t head = key_head(key);

    if (f != NULL && cached->key_head != head && predicted_path(f, head)->key_head == head)
        *cached = *predicted_path(f, head);
    cached->key_head = head;
    for (uint32_t level = w->depth; level > 0; level--, s++) {
        s->child = page_find_child(&s->page, key, *cached_position(cached, level));
        *cached_position(cached, level) = (uint16_t)s->child;
        descend_to_child(t, s);
    }
    w->at = page_seek(&s->page, key, cached->positions[0]);
    cached->positions[0] = (uint16_t)w->at;
    return &s->page;
}

static bool get_entry_with_key(const struct page *p, struct bytes key, uint32_t at,
                               struct page_entry *out)
{
    return page_get_entry(p, at, out) && page_entry_has_key(p, out, key);
}

/* Returns the number of elements before the iterator's position. */
static uint64_t iterator_rank(const struct tree *t, const struct tree_iter *w)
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

static inline bool is_long_key(struct bytes key)
{
    return UNLIKELY(key.len >= PAGE_LONG_KEY_BYTES);
}

/* Returns the part of a long key that pages hold. */
static struct bytes long_key_start(struct bytes key)
{
    return (struct bytes){key.at, PAGE_LONG_KEY_BYTES};
}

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
    const struct page *leaf = descend_in_pages(w, t, start);
    struct page_entry e;

    while (get_entry_with_key(leaf, start, w->at, &e))
        w->at++;
}

/* Positions `w` at the long key `key`, or where the key would be inserted. Returns true if the key
 * exists. Bytes that the key shares with the tails on both sides of the remaining range are not
 * read again, because all tails in that range share them too. The search therefore tries the first
 * and the last tail before it bisects, which also suits queues. */
static NOT_INLINED bool descend_to_long_key(struct tree_iter *w, const struct tree *t,
                                            struct bytes key)
{
    size_t n_equal_below = 0, n_equal_above = 0;
    struct page_entry e;

    descend_before_equal(w, t, long_key_start(key));
    uint64_t low = iterator_rank(t, w);
    descend_after_equal(w, t, long_key_start(key));
    const uint64_t end = iterator_rank(t, w);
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

static NOT_INLINED bool find_long_key(const struct tree *t, struct bytes key,
                                      struct tree_element *out)
{
    struct tree_iter w;
    struct page_entry e;

    if (!descend_to_long_key(&w, t, key)) return false;
    check(page_get_entry(&w.path[w.depth].page, w.at, &e));
    (void)key_tail_take(&e);
    *out = element_from_entry(t, &e);
    return true;
}

/* ---- finding any key ---- */

/* Positions `w` at `key`, or where the key would be inserted. Returns the leaf. */
static inline const struct page *descend_to_key(struct tree_iter *w, const struct tree *t,
                                                struct bytes key)
{
    if (!is_long_key(key)) return descend_in_pages(w, t, key);
    (void)descend_to_long_key(w, t, key);
    return &w->path[w->depth].page;
}

static void count_work(const struct tree *t)
{
    if (UNLIKELY(t->work != NULL)) *t->work += TREE_WORK_PER_ELEMENT;
}

/* Tries the leaf that tree_predict_search() predicted for `key`. Returns true only if the key's
 * position is strictly inside that leaf. A leaf holds all keys between its first and last
 * key, so an outdated prediction cannot give a wrong result. */
static bool try_predicted_leaf(const struct tree *t, struct bytes key, struct tree_path_level *step,
                               uint32_t *at)
{
    struct page *leaf = &step->page;

    if (t->pages->search_cache == NULL || t->pages->peek == NULL) return false;
    struct tree_cached_path *cached = predicted_path(t->pages->search_cache, key_head(key));
    if (cached->key_head != key_head(key) || cached->leaf_number == 0) return false;
    const struct bytes content = t->pages->peek(t->pages->ctx, cached->leaf_number);
    if (content.len == 0) return false;
    *leaf = page_open(content);
    step->number = cached->leaf_number;
    if (leaf->level > 0) return false;
    *at = page_seek(leaf, key, cached->positions[0]);
    cached->positions[0] = (uint16_t)*at;
    return *at > 0 && *at < leaf->n;
}

bool tree_find(const struct tree *t, struct bytes key, struct tree_element *out)
{
    struct tree_iter w;
    struct page_entry e;
    const struct page *leaf = &w.path->page;

    count_work(t);
    if (is_long_key(key)) return find_long_key(t, key, out);
    if (!try_predicted_leaf(t, key, w.path, &w.at)) leaf = descend_in_pages(&w, t, key);
    if (!get_entry_with_key(leaf, key, w.at, &e)) return false;
    *out = element_from_entry(t, &e);
    return true;
}

uint64_t tree_rank(const struct tree *t, struct bytes key)
{
    struct tree_iter w;

    descend_to_key(&w, t, key);
    return iterator_rank(t, &w);
}

/* ---- changing ---- */

/* A page that a removal makes smaller than this is merged with a sibling if possible. */
enum { SMALL_PAGE_BYTES = TREE_DENSE_PAGE_MAX / 4 };

/* The state of a change that propagates from a leaf towards the root. `page` holds the
 * new content of the page on the current level. */
struct tree_change {
    struct tree *t;
    struct tree_iter path;
    struct buf page, next, scratch;
    int64_t count_delta; /* The change in the tree's number of elements. */
    uint32_t at;         /* Index of the changed entry within `page`. */
};

static void put_page(struct tree_change *c, uint64_t number, const struct buf *content)
{
    c->t->pages->put(c->t->pages->ctx, number, buf_bytes(content), false);
}

static void swap_page_buffers(struct tree_change *c)
{
    const struct buf page = c->page;

    c->page = c->next;
    c->next = page;
}

static void update_child_entry(struct tree_change *c, const struct page *parent, uint32_t at,
                               uint32_t end, struct page_child child)
{
    uint8_t scratch[PAGE_CHILD_BYTES_MAX];

    page_build_with_value(&c->next, parent, at, end, page_encode_child(parent, child, scratch),
                          false);
}

/* Returns the minimum number of entries in each half of a split page. Interior pages need
 * two children each, however long the keys are. With only one, splitting would not reduce
 * the number of pages per level, and every change could make the tree deeper. */
static uint32_t min_entries_after_split(const struct page *p)
{
    return p->level == 0 ? 1 : 2;
}

static size_t page_size_limit(const struct page *p)
{
    return p->n >= TREE_DENSE_PAGE_ENTRIES ? TREE_DENSE_PAGE_MAX : TREE_PAGE_MAX;
}

/* Returns the position at which to split a page. This is normally the middle. A page that
 * was changed at one end is split at that end, so that sequential inserts leave full
 * pages. */
static uint32_t choose_split_position(const struct page *p, uint32_t changed)
{
    const uint32_t min_entries = min_entries_after_split(p);
    const uint32_t at = changed + 1 >= p->n     ? p->n
                        : changed < min_entries ? 0
                                                : page_split_position(p);

    return at < min_entries ? min_entries : at > p->n - min_entries ? p->n - min_entries : at;
}

static bool needs_split(const struct page *p, size_t max_bytes)
{
    return p->size > max_bytes && p->n >= 2 * min_entries_after_split(p);
}

/* Appends the separator key for a split at position `at`. For a leaf, this is the
 * shortest key that is greater than the previous entry's key and not greater than the key
 * at `at`. Two equal long keys are separated by that key. */
static void append_separator_key(const struct page *p, uint32_t at, struct buf *out)
{
    struct page_entry before, e;

    check(page_get_entry_before(p, at, &before) && page_get_entry(p, at, &e));
    const size_t len = bytes_common_prefix_len(before.suffix, e.suffix);
    buf_put(out, p->prefix.at, p->prefix.len);
    buf_put(out, e.suffix.at, p->level == 0 && len < e.suffix.len ? len + 1 : e.suffix.len);
}

/* Sets c->page to the parent `parent` with the child at position `child` replaced by two
 * children. `key` is the separator key of the second child. */
static void replace_child_with_two(struct tree_change *c, const struct page *parent, uint32_t child,
                                   const struct page_child children[2], struct bytes key)
{
    uint8_t scratch[PAGE_CHILD_BYTES_MAX];

    /* Searches ignore the key of the parent's first entry, but the page format requires
     * sorted keys. So give that entry a key that sorts before the separator key of the
     * second child. */
    if (child == 0)
        page_build_with_entry(&c->next, parent, 0, parent->n > 0,
                              (struct bytes){key.at, key.len - 1},
                              page_encode_child(parent, children[0], scratch), false);
    else
        update_child_entry(c, parent, child, child + 1, children[0]);

    const struct page above = page_open(buf_bytes(&c->next));
    c->at = child + 1;
    page_build_with_entry(&c->page, &above, c->at, c->at, key,
                          page_encode_child(parent, children[1], scratch), false);
}

/* Splits c->page and stores both halves, the second under a new page number. Afterwards
 * c->page holds the updated parent. */
static void split_page(struct tree_change *c, uint64_t number, const struct page *parent,
                       uint32_t child)
{
    const struct page full_page = page_open(buf_bytes(&c->page));
    const uint32_t at = choose_split_position(&full_page, c->at);
    const struct page_child first = {number, page_count_elements(&full_page, 0, at)};
    const struct page_child second = {++c->t->last_page_number,
                                      page_count_elements(&full_page, at, full_page.n)};
    struct buf separator = buf_new(c->page.mem);

    page_build_from_range(&c->scratch, &full_page, 0, at);
    put_page(c, first.number, &c->scratch);
    page_build_from_range(&c->scratch, &full_page, at, full_page.n);
    put_page(c, second.number, &c->scratch);
    append_separator_key(&full_page, at, &separator);
    replace_child_with_two(c, parent, child, (struct page_child[]){first, second},
                           buf_bytes(&separator));
    buf_free(&separator);
}

/* Merges c->page with a sibling if both are small. Returns true if they were merged;
 * c->page then holds the updated parent. */
static bool try_merge_with_sibling(struct tree_change *c, uint64_t number,
                                   const struct page *parent, uint32_t child)
{
    enum { MERGED_BYTES_MAX = TREE_DENSE_PAGE_MAX / 4 * 3 };

    if (parent->n < 2) return false;
    const bool has_right_sibling = child + 1 < parent->n;
    const uint32_t left = has_right_sibling ? child : child - 1;
    const uint64_t sibling_number = page_child_number(parent, has_right_sibling ? child + 1 : left);
    const struct page sibling = load_page(c->t, sibling_number);
    const struct page current = page_open(buf_bytes(&c->page));
    if (sibling.size + current.size > MERGED_BYTES_MAX) return false;

    const uint64_t count = page_child_element_count(parent, left) +
                           page_child_element_count(parent, left + 1) + (uint64_t)c->count_delta;
    const struct page *second = has_right_sibling ? &sibling : &current;
    const struct page *separator_source = current.level > 0 ? parent : second;
    struct page_entry e;

    check(page_get_entry(separator_source, current.level > 0 ? left + 1 : 0, &e));
    c->next.len = 0;
    page_append_full_key(separator_source, &e, &c->next);
    page_build_merged(&c->scratch, has_right_sibling ? &current : &sibling, second,
                      buf_bytes(&c->next));
    /* Keys are stored without the page's common prefix. The merged page has a shorter
     * common prefix, which can make it too large. */
    if (c->scratch.len > TREE_DENSE_PAGE_MAX) return false;
    put_page(c, number, &c->scratch);
    c->t->pages->drop(c->t->pages->ctx, sibling_number);
    update_child_entry(c, parent, left, left + 2, (struct page_child){number, count});
    swap_page_buffers(c);
    return true;
}

/* Makes c->page the root. A root with one child is replaced by that child if the child is
 * a leaf or small enough. A root that is too large is split. */
static void write_root(struct tree_change *c)
{
    struct tree *t = c->t;
    struct page root = page_open(buf_bytes(&c->page));

    while (root.level > 0 && root.n == 1) {
        const uint64_t number = page_child_number(&root, 0);
        const struct bytes content = t->pages->find(t->pages->ctx, number);
        if (root.level > 1 && content.len > TREE_ROOT_MAX) break;
        c->page.len = 0;
        buf_put(&c->page, content.at, content.len);
        t->pages->drop(t->pages->ctx, number);
        root = page_open(buf_bytes(&c->page));
    }
    if (root.n == 0) {
        page_build_empty(&c->page, 0);
    } else if (needs_split(&root, root.level == 0 ? TREE_PAGE_MAX : TREE_ROOT_MAX)) {
        page_build_empty(&t->root_copy, (uint8_t)(root.level + 1));
        const struct page parent = page_open(buf_bytes(&t->root_copy));
        split_page(c, ++t->last_page_number, &parent, 0);
    }
    const struct buf own = t->root_copy;
    t->root_copy = c->page;
    c->page = own;
    t->root = buf_bytes(&t->root_copy);
}

/* Stores c->page as page `number`, or drops, splits or merges that page. Returns true if
 * the parent's entries changed; c->page then holds the updated parent. */
static bool write_page(struct tree_change *c, uint64_t number, const struct page *parent,
                       uint32_t child)
{
    const struct page now = page_open(buf_bytes(&c->page));

    if (now.n == 0) {
        c->t->pages->drop(c->t->pages->ctx, number);
        page_build_without_range(&c->next, parent, child, child + 1);
        swap_page_buffers(c);
        return true;
    }
    if (c->count_delta >= 0 && needs_split(&now, page_size_limit(&now))) {
        split_page(c, number, parent, child);
        return true;
    }
    if (c->count_delta < 0 && now.size < SMALL_PAGE_BYTES &&
        try_merge_with_sibling(c, number, parent, child))
        return true;
    put_page(c, number, &c->page);
    return false;
}

static void edit_root(struct tree_change *c, const struct page_edit *edit)
{
    struct tree *t = c->t;
    const size_t size = page_edit_result_size(edit, t->root.len);
    const bool is_own = t->root.at == t->root_copy.at;

    if (is_own && size <= t->root_copy.cap) {
        page_edit_apply(t->root_copy.at, t->root, edit);
        t->root_copy.len = size;
    } else if (is_own || t->pages->edit == NULL ||
               !t->pages->edit(t->pages->ctx, 0, t->root, edit)) {
        const struct buf own = t->root_copy;
        page_edit_apply_to_copy(&c->scratch, t->root, edit);
        t->root_copy = c->scratch;
        c->scratch = own;
        t->root.at = t->root_copy.at;
    }
    t->root.len = size;
}

/* Applies an edit to the page at `depth` on the root-to-leaf path c->path. */
static inline void edit_page(struct tree_change *c, uint32_t depth, const struct page_edit *edit)
{
    const struct tree_pages *pages = c->t->pages;
    const struct bytes page = page_bytes(&c->path.path[depth].page);
    const uint64_t number = c->path.path[depth].number;

    if (depth == 0) {
        edit_root(c, edit);
    } else if (pages->edit == NULL || !pages->edit(pages->ctx, number, page, edit)) {
        page_edit_apply_to_copy(&c->scratch, page, edit);
        put_page(c, number, &c->scratch);
    }
}

/* Overwrites `old`, a byte range inside the page at `depth`, with the same number of bytes
 * from `new_bytes`. */
static inline void overwrite_page_bytes(struct tree_change *c, uint32_t depth, struct bytes old,
                                        const uint8_t *new_bytes)
{
    const struct page_edit edit = page_edit_for_overwrite(page_bytes(&c->path.path[depth].page),
                                                          old, new_bytes);

    edit_page(c, depth, &edit);
}

/* Updates the element counts in all ancestors of the page at `depth`. */
static void update_ancestor_counts(struct tree_change *c, uint32_t depth)
{
    uint8_t count[sizeof(uint64_t)];

    while (c->count_delta != 0 && depth-- > 0) {
        const struct tree_path_level *s = &c->path.path[depth];
        store_u64le(count, page_child_element_count(&s->page, s->child) + (uint64_t)c->count_delta);
        overwrite_page_bytes(c, depth, page_child_count_field(&s->page, s->child), count);
    }
}

static const struct page *begin_change(struct tree_change *c, struct tree *t, struct bytes key)
{
    c->t = t;
    c->page = c->next = c->scratch = buf_new(t->root_copy.mem);
    const struct page *leaf = descend_to_key(&c->path, t, key);
    c->at = c->path.at;
    return leaf;
}

/* Works like begin_change() for a long key. Returns true if the key exists, and then sets *e to
 * its entry. */
static bool begin_long_key_change(struct tree_change *c, struct tree *t, struct bytes key,
                                  struct page_entry *e)
{
    c->t = t;
    c->page = c->next = c->scratch = buf_new(t->root_copy.mem);
    const bool found = descend_to_long_key(&c->path, t, key);
    c->at = c->path.at;
    return found && page_get_entry(&c->path.path[c->path.depth].page, c->at, e);
}

static void free_change(struct tree_change *c)
{
    buf_free(&c->page);
    buf_free(&c->next);
    buf_free(&c->scratch);
}

static void finish_change(struct tree_change *c)
{
    const struct tree_path_level *step = c->path.path;
    uint32_t d = c->path.depth;

    while (d > 0 && write_page(c, step[d].number, &step[d - 1].page, step[d - 1].child))
        d--;
    if (d > 0) update_ancestor_counts(c, d);
    /* The root's only child may now be small enough to become the root. */
    if (d > 0 && step->page.n == 1) {
        c->page.len = 0;
        buf_put(&c->page, c->t->root.at, c->t->root.len);
    }
    if (d == 0 || step->page.n == 1) write_root(c);
    c->t->count += (uint64_t)c->count_delta;
    free_change(c);
}

/* Returns true if finish_change() might split, merge or drop a page because of this edit of
 * the leaf. */
static bool may_restructure(const struct tree_change *c, const struct page_edit *edit)
{
    const struct tree_iter *path = &c->path;
    const struct page *leaf = &path->path[path->depth].page;
    const struct page after = {.n = leaf->n + (uint32_t)c->count_delta,
                               .size = (uint32_t)page_edit_result_size(edit, leaf->size)};

    if (after.n == 0) return true;
    if (path->depth == 0) return needs_split(&after, TREE_PAGE_MAX);
    return path->path->page.n == 1 ||
           (c->count_delta < 0 ? after.size < SMALL_PAGE_BYTES
                               : needs_split(&after, page_size_limit(&after)));
}

/* Completes a change to the tree that can be expressed as a small edit (page_edit.h) of the
 * leaf. */
static void finish_change_with_edit(struct tree_change *c, const struct page_edit *edit)
{
    if (may_restructure(c, edit)) {
        page_edit_apply_to_copy(&c->page, page_bytes(&c->path.path[c->path.depth].page), edit);
        finish_change(c);
        return;
    }
    edit_page(c, c->path.depth, edit);
    update_ancestor_counts(c, c->path.depth);
    c->t->count += (uint64_t)c->count_delta;
    free_change(c);
}

/* Ends a change that stores an element in the leaf. `e` describes the new entry, except
 * for its suffix. */
static void finish_insert(struct tree_change *c, struct bytes key, struct page_entry *e)
{
    const struct page *leaf = &c->path.path[c->path.depth].page;
    uint8_t buffer[PAGE_EDIT_BYTES_MAX];
    struct page_edit edit;

    if (leaf->n > 0 && page_has_prefix(leaf, key)) {
        e->suffix.len = key.len - leaf->prefix.len;
        e->suffix.at = e->suffix.len > 0 ? key.at + leaf->prefix.len : NULL;
        if (page_edit_for_put(&edit, leaf, e, buffer)) {
            finish_change_with_edit(c, &edit);
            return;
        }
    }
    if (e->next_position > e->position)
        page_build_with_value(&c->page, leaf, e->position, e->next_position, e->value,
                              e->is_external);
    else
        page_build_with_entry(&c->page, leaf, e->position, e->next_position, key, e->value,
                              e->is_external);
    finish_change(c);
}

/* Ends a change that removes the entries [c->at, end) from the leaf. */
static void finish_removal(struct tree_change *c, uint32_t end)
{
    const struct page *leaf = &c->path.path[c->path.depth].page;
    struct page_edit edit;

    if (end == c->at + 1 && page_edit_for_remove(&edit, leaf, c->at, end)) {
        finish_change_with_edit(c, &edit);
        return;
    }
    page_build_without_range(&c->page, leaf, c->at, end);
    finish_change(c);
}

/* Returns true if `value` can replace the value of `e` without moving other bytes. */
static bool can_overwrite(const struct page_entry *e, struct bytes value)
{
    return value.len == e->value.len && value.len < TREE_EXTERNAL_BYTES_MIN && !e->is_external;
}

/* Overwrites the value of `key` if the predicted leaf has that key with a value of the same
 * length. No count changes then, so the interior pages are not needed. Returns false, with
 * nothing changed, in all other cases. */
static bool overwrite_in_predicted_leaf(struct tree *t, struct bytes key, struct bytes value)
{
    struct tree_path_level leaf;
    struct page_entry e;
    uint32_t at;

    if (t->pages->edit == NULL || !try_predicted_leaf(t, key, &leaf, &at)) return false;
    if (!get_entry_with_key(&leaf.page, key, at, &e) || !can_overwrite(&e, value)) return false;
    const struct bytes page = page_bytes(&leaf.page);
    const struct page_edit edit = page_edit_for_overwrite(page, e.value, value.at);
    return t->pages->edit(t->pages->ctx, leaf.number, page, &edit);
}

/* Implements tree_put_ranked() for a long key. An existing key keeps its stored tail. */
static NOT_INLINED bool put_long_key(struct tree *t, struct bytes key, struct bytes value,
                                     uint64_t *rank)
{
    const bool is_external = value.len >= TREE_EXTERNAL_BYTES_MIN;
    struct buf stored = buf_new(t->root_copy.mem);
    uint8_t scratch[EXTERNAL_REF_BYTES_MAX];
    struct tree_change c;
    struct page_entry e;
    const bool found = begin_long_key_change(&c, t, key, &e);

    key_tail_encode(found ? key_tail_take(&e) : key_tail_store(t, key), &stored);
    if (found) drop_external_value(t, &e);
    if (!found && rank != NULL) *rank = iterator_rank(t, &c.path);
    if (is_external) value = put_external_value(t, value, scratch);
    buf_put(&stored, value.at, value.len);
    t->has_long_keys = true;
    c.count_delta = !found;
    e = (struct page_entry){.value = buf_bytes(&stored),
                            .is_external = is_external,
                            .position = c.at,
                            .next_position = c.at + found};
    finish_insert(&c, long_key_start(key), &e);
    buf_free(&stored);
    return found;
}

bool tree_put_ranked(struct tree *t, struct bytes key, struct bytes value, uint64_t *rank)
{
    if (is_long_key(key)) return put_long_key(t, key, value, rank);
    if (value.len > 0 && overwrite_in_predicted_leaf(t, key, value)) return true;

    struct tree_change c;
    const struct page *leaf = begin_change(&c, t, key);
    const bool is_external = value.len >= TREE_EXTERNAL_BYTES_MIN;
    uint8_t scratch[EXTERNAL_REF_BYTES_MAX];
    struct page_entry e;
    const bool found = get_entry_with_key(leaf, key, c.at, &e);

    if (found && can_overwrite(&e, value)) {
        overwrite_page_bytes(&c, c.path.depth, e.value, value.at);
        free_change(&c);
        return true;
    }
    if (found) drop_external_value(t, &e);
    if (!found && rank != NULL) *rank = iterator_rank(t, &c.path);
    if (is_external) value = put_external_value(t, value, scratch);
    c.count_delta = !found;
    /* If keys are inserted in ascending order, the next key goes one position further. */
    struct tree_cached_path *cached = last_path(t, NULL);
    if (!found && cached != NULL) cached->positions[0]++;
    e = (struct page_entry){.value = value,
                            .is_external = is_external,
                            .position = c.at,
                            .next_position = c.at + found};
    finish_insert(&c, key, &e);
    return found;
}

bool tree_put(struct tree *t, struct bytes key, struct bytes value)
{
    return tree_put_ranked(t, key, value, NULL);
}

/* Elements for a new leaf. */
struct leaf_elements {
    struct bytes elements, first; /* `first` is the first element's key. */
    size_t prefix_len;            /* Length of the common prefix of the keys. */
    uint32_t n;
};

/* Returns the longest run of elements at the start of `in` that fits into a leaf, is in key order
 * and has no large value. */
static struct leaf_elements read_leaf_elements(struct cursor in)
{
    enum { PAGE_HEAD = 8, ENTRY_HEAD = 2 };
    struct leaf_elements run = {.elements = {in.at, 0}};
    struct bytes key, value, before = {NULL, 0};

    while (get_blob(&in, &key) && get_blob(&in, &value) && value.len < TREE_EXTERNAL_BYTES_MIN) {
        if (run.n == 0) run = (struct leaf_elements){run.elements, key, key.len, 0};
        const size_t len = (size_t)(in.at - run.elements.at);
        const size_t prefix_len = bytes_common_prefix_len(
            (struct bytes){run.first.at, run.prefix_len}, key);
        const size_t size = PAGE_HEAD + len + ENTRY_HEAD * run.n - prefix_len * run.n;

        if (size > page_size_limit(&(struct page){.n = run.n + 1})) break;
        if (run.n > 0 && bytes_compare(before, key) >= 0) break;
        run = (struct leaf_elements){{run.elements.at, len}, run.first, prefix_len, run.n + 1};
        before = key;
    }
    return run;
}

/* Returns whether the path ends after the last element of the tree, in a leaf that is not
 * the root and is at least half full. */
static bool ends_in_filled_leaf(const struct tree_iter *path)
{
    const struct page *leaf = &path->path[path->depth].page;

    for (uint32_t i = 0; i < path->depth; i++)
        if (path->path[i].child + 1 < path->path[i].page.n) return false;
    return path->depth > 0 && path->at == leaf->n && leaf->size >= TREE_DENSE_PAGE_MAX / 2;
}

/* Moves elements from `in` to a new last leaf of the tree. Returns false, with nothing
 * changed, if the next element has to be inserted alone. `first` is that element's
 * key. */
static bool append_leaf(struct tree *t, struct bytes first, struct cursor *in)
{
    struct tree_change c;
    const struct page *leaf = begin_change(&c, t, first);
    struct page_entry last;

    if (!ends_in_filled_leaf(&c.path)) return false;
    const struct leaf_elements run = read_leaf_elements(*in);
    if (run.n < 2) return false;

    check(page_get_entry_before(leaf, leaf->n, &last));
    page_append_full_key(leaf, &last, &c.scratch);
    const struct bytes separator = {first.at,
                                    bytes_common_prefix_len(buf_bytes(&c.scratch), first) + 1};
    const struct page_child children[] = {{c.path.path[c.path.depth].number, leaf->n},
                                          {++t->last_page_number, run.n}};
    const struct tree_path_level *parent = &c.path.path[--c.path.depth];

    page_build_leaf(&c.scratch, (struct bytes){first.at, run.prefix_len}, run.elements);
    put_page(&c, t->last_page_number, &c.scratch);
    replace_child_with_two(&c, &parent->page, parent->child, children, separator);
    c.count_delta = run.n;
    finish_change(&c);
    in->at += run.elements.len;
    return true;
}

void tree_put_all(struct tree *t, struct bytes elements)
{
    struct bytes key, value;

    for (struct cursor in = cursor_of(elements); cursor_remaining(&in) > 0;) {
        struct cursor after = in;

        check(get_blob(&after, &key) && get_blob(&after, &value));
        if (!is_long_key(key) && append_leaf(t, key, &in)) continue;
        tree_put(t, key, value);
        in = after;
    }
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
        free_change(c);
        return 0;
    }
    finish_removal(c, e.next_position);
    return n;
}

static NOT_INLINED bool remove_long_key(struct tree *t, struct bytes key)
{
    struct tree_change c;
    struct page_entry e;

    if (!begin_long_key_change(&c, t, key, &e)) return false;
    drop_entry_pages(t, &c.path.path[c.path.depth].page, e);
    c.count_delta = -1;
    finish_removal(&c, e.next_position);
    return true;
}

bool tree_remove(struct tree *t, struct bytes key)
{
    if (is_long_key(key)) return remove_long_key(t, key);

    struct tree_change c;
    const struct page *leaf = begin_change(&c, t, key);
    struct page_entry e;

    if (!get_entry_with_key(leaf, key, c.at, &e)) return false;
    drop_external_value(t, &e);
    c.count_delta = -1;
    finish_removal(&c, e.next_position);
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
        const struct page *leaf = begin_change(&c, t, buf_bytes(&first));
        n_removed += remove_range_in_leaf(&c, leaf, to, n_max - n_removed, &has_more);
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

    c.t = t;
    c.page = c.next = c.scratch = buf_new(t->root_copy.mem);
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
    finish_change(&c);
}

void tree_remove_marked(struct tree *t, uint64_t rank, struct bytes marks)
{
    const uint64_t count = t->count, bits = rank < count ? count - rank : 0;

    for (uint64_t bit = 0; bitmap_next_set_bit(marks, &bit) && bit < bits;)
        remove_marked_in_leaf(t, rank + bit - (count - t->count), marks, &bit);
}

/* ---- iteration ---- */

void tree_seek(struct tree_iter *w, const struct tree *t, struct bytes key)
{
    w->tree = t;
    w->key = buf_new(t->root_copy.mem);
    descend_to_key(w, t, key);
}

void tree_seek_rank(struct tree_iter *w, const struct tree *t, uint64_t rank)
{
    struct tree_cached_path none, *cached = last_path(t, &none);
    struct tree_path_level *s = start_at_root(w, t);
    uint64_t count = t->count;

    w->tree = t;
    w->key = buf_new(t->root_copy.mem);
    if (rank > count) rank = count;
    for (uint32_t level = w->depth; level > 0; level--, s++) {
        s->child = page_find_child_by_rank(&s->page, count, &rank);
        *cached_position(cached, level) = (uint16_t)s->child;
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
    count_work(w->tree);
    w->key.len = 0;
    page_append_full_key(&w->path[w->depth].page, e, &w->key);
    if (is_long_key(buf_bytes(&w->key))) key_tail_read(w->tree, key_tail_take(e), &w->key);
    *out = element_from_entry(w->tree, e);
    out->key = buf_bytes(&w->key);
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
    buf_free(&w->key);
}

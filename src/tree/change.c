/* SPDX-License-Identifier: Apache-2.0 */
/* Stores a changed leaf, and splits, merges and recounts the pages on its path. See change.h. */
#include "tree/change.h"

#include "base/sort.h"

/* A page that a removal makes smaller than this is merged with a sibling if possible. */
enum { SMALL_PAGE_BYTES = TREE_DENSE_PAGE_MAX / 4 };

void change_put_page(struct tree_change *c, uint64_t number, const struct buf *content)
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

void change_replace_child_with_two(struct tree_change *c, const struct page *parent, uint32_t child,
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
    change_put_page(c, first.number, &c->scratch);
    page_build_from_range(&c->scratch, &full_page, at, full_page.n);
    change_put_page(c, second.number, &c->scratch);
    append_separator_key(&full_page, at, &separator);
    change_replace_child_with_two(c, parent, child, (struct page_child[]){first, second},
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
    change_put_page(c, number, &c->scratch);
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
        buf_set(&c->page, content);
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
    change_put_page(c, number, &c->page);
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
        change_put_page(c, number, &c->scratch);
    }
}

void change_overwrite_bytes(struct tree_change *c, uint32_t depth, struct bytes old,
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
        const struct page_edit edit = page_edit_for_overwrite(
            page_bytes(&s->page), page_child_count_field(&s->page, s->child), count);
        edit_page(c, depth, &edit);
    }
}

void change_finish(struct tree_change *c)
{
    const struct tree_path_level *step = c->path.path;
    uint32_t d = c->path.depth;

    while (d > 0 && write_page(c, step[d].number, &step[d - 1].page, step[d - 1].child))
        d--;
    if (d > 0) update_ancestor_counts(c, d);
    /* The root's only child may now be small enough to become the root. */
    if (d > 0 && step->page.n == 1) buf_set(&c->page, c->t->root);
    if (d == 0 || step->page.n == 1) write_root(c);
    c->t->count += (uint64_t)c->count_delta;
    change_free(c);
}

static struct page size_after_edit(const struct page *leaf, const struct page_edit *edit,
                                   int64_t count_delta)
{
    return (struct page){.n = leaf->n + (uint32_t)count_delta,
                         .size = (uint32_t)page_edit_result_size(edit, leaf->size)};
}

bool change_keeps_leaf(const struct page *leaf, const struct page_edit *edit, int64_t count_delta)
{
    const struct page after = size_after_edit(leaf, edit, count_delta);

    return count_delta < 0 ? after.n > 0 && after.size >= SMALL_PAGE_BYTES
                           : !needs_split(&after, page_size_limit(&after));
}

/* Returns true if change_finish() might split, merge or drop a page because of this edit of
 * the leaf. */
static bool may_restructure(const struct tree_change *c, const struct page_edit *edit)
{
    const struct page *root = &c->path.path->page;

    if (c->path.depth > 0)
        return root->n == 1 || !change_keeps_leaf(path_leaf(&c->path), edit, c->count_delta);
    const struct page after = size_after_edit(root, edit, c->count_delta);
    return after.n == 0 || needs_split(&after, TREE_PAGE_MAX);
}

void change_finish_with_edit(struct tree_change *c, const struct page_edit *edit)
{
    if (may_restructure(c, edit)) {
        page_edit_apply_to_copy(&c->page, page_bytes(&c->path.path[c->path.depth].page), edit);
        change_finish(c);
        return;
    }
    edit_page(c, c->path.depth, edit);
    update_ancestor_counts(c, c->path.depth);
    c->t->count += (uint64_t)c->count_delta;
    change_free(c);
}

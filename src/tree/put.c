/* SPDX-License-Identifier: Apache-2.0 */
/* Inserts and replaces the elements of a tree. See tree.h. */
#include "base/sort.h"
#include "tree/change.h"
#include "tree/external_value.h"
#include "tree/key_tail.h"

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
            change_finish_with_edit(c, &edit);
            return;
        }
    }
    if (e->next_position > e->position)
        page_build_with_value(&c->page, leaf, e->position, e->next_position, e->value,
                              e->is_external);
    else
        page_build_with_entry(&c->page, leaf, e->position, e->next_position, key, e->value,
                              e->is_external);
    change_finish(c);
}

/* Returns true if `value` can replace the value of `e` without moving other bytes. */
static bool can_overwrite(const struct page_entry *e, struct bytes value)
{
    return value.len == e->value.len && value.len < TREE_EXTERNAL_BYTES_MIN && !e->is_external;
}

/* Replaces the value of `key` if the predicted leaf has that key and needs no split. No count
 * changes then, so the interior pages are not needed. The resulting pages must be the same as
 * without a prediction. Returns false, with nothing changed, in all other cases. */
static bool replace_in_predicted_leaf(struct tree *t, struct bytes key, struct bytes value)
{
    uint8_t buffer[PAGE_EDIT_BYTES_MAX];
    struct tree_path_level leaf;
    struct page_match match;
    struct page_edit edit;

    if (t->pages->edit == NULL || !path_try_predicted_leaf(t, key, &leaf, &match)) return false;
    if (!match.is_equal) return false;
    struct page_entry e = page_entry_at(&leaf.page, match.position);
    const struct bytes page = page_bytes(&leaf.page);
    if (can_overwrite(&e, value)) {
        edit = page_edit_for_overwrite(page, e.value, value.at);
    } else {
        e.value = value;
        if (e.is_external || value.len >= TREE_EXTERNAL_BYTES_MIN || page_open(t->root).n == 1 ||
            !page_edit_for_put(&edit, &leaf.page, &e, buffer) ||
            !change_keeps_leaf(&leaf.page, &edit, 0))
            return false;
    }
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
    const bool found = change_begin(&c, t, key) && page_get_entry(path_leaf(&c.path), c.at, &e);

    key_tail_encode(found ? key_tail_take(&e) : key_tail_store(t, key), &stored);
    if (found && e.is_external) external_value_drop(t, &e);
    if (!found && rank != NULL) *rank = path_rank(t, &c.path);
    if (is_external) value = external_value_put(t, value, scratch);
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
    if (value.len > 0 && !path_root_is_leaf(t) && replace_in_predicted_leaf(t, key, value))
        return true;

    struct tree_change c;
    const bool is_external = value.len >= TREE_EXTERNAL_BYTES_MIN;
    uint8_t scratch[EXTERNAL_REF_BYTES_MAX];
    struct page_entry e;
    const bool found = change_begin(&c, t, key) && page_get_entry(path_leaf(&c.path), c.at, &e);

    if (found && can_overwrite(&e, value)) {
        change_overwrite_bytes(&c, c.path.depth, e.value, value.at);
        change_free(&c);
        return true;
    }
    if (found && e.is_external) external_value_drop(t, &e);
    if (!found && rank != NULL) *rank = path_rank(t, &c.path);
    if (is_external) value = external_value_put(t, value, scratch);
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
    struct page_entry last;

    if (change_begin(&c, t, first) || !ends_in_filled_leaf(&c.path)) return false;
    const struct page *leaf = path_leaf(&c.path);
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
    change_put_page(&c, t->last_page_number, &c.scratch);
    change_replace_child_with_two(&c, &parent->page, parent->child, children, separator);
    c.count_delta = run.n;
    change_finish(&c);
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

/* SPDX-License-Identifier: Apache-2.0 */
/* Edits committed pages in place, and keeps the undo log. See page_undo.h. */
#include "store/page_undo.h"

#include "base/check.h"
#include "base/mutation.h"

/* While the undo log is larger than this, pages are copied instead of edited in place. A large log
 * entry changes each page many times, so copies then need less memory than undo records. */
enum { UNDO_BYTES_MAX = 1 << 20 };

/* An undo record: the inverse of one page edit. The page is identified by its key instead of a
 * pointer, because memory compaction moves pages. */
struct inverse_edit {
    /* The log index of the edit, and the page's log index before the edit. */
    struct log_index index, previous_index;
    uint64_t position;
    uint8_t key[PAGE_KEY_BYTES];
    /* The fields of the struct page_edit that restores the page. */
    uint32_t offset;
    uint16_t removed_bytes, entry_position, n_removed, new_entry_len;
    uint16_t previous_size; /* The size of the preceding inverse in the undo log. */
    uint8_t new_entry[];
};

static size_t inverse_size(size_t entry_len)
{
    return arena_aligned_size(offsetof(struct inverse_edit, new_entry) + entry_len);
}

static struct inverse_edit *inverse_at(const struct page_undo *u, size_t offset)
{
    return (void *)(u->log.at + offset);
}

static const struct inverse_edit *newest_inverse(const struct store *s)
{
    return page_undo_is_empty(s) ? NULL : inverse_at(s->page_undo, s->page_undo->last);
}

/* Returns the inverse that precedes `i` in the undo log, or NULL. */
static const struct inverse_edit *previous_inverse(const struct store *s,
                                                   const struct inverse_edit *i)
{
    if (i == inverse_at(s->page_undo, s->page_undo->first)) return NULL;
    return (const void *)((const uint8_t *)i - i->previous_size);
}

static struct page_edit inverse_to_edit(const struct inverse_edit *i)
{
    return (struct page_edit){{i->new_entry, i->new_entry_len},
                              i->offset,
                              i->removed_bytes,
                              i->entry_position,
                              i->n_removed};
}

/* Returns the page that the undo record `i` belongs to. The page is always in memory, because its
 * log index is too new for the read cache to evict it. */
static struct node *find_edited_page(const struct store *s, const struct inverse_edit *i)
{
    struct node *n = store_indexed_node(s, i->position, (struct bytes){i->key, sizeof i->key});
    check(n != NULL);
    return n;
}

static void restore_page(struct node *n, const struct inverse_edit *i)
{
    const struct page_edit edit = inverse_to_edit(i);

    check(node_changed_at(n).v == i->index.v);
    node_edit_page(n, &edit);
    node_set_changed_at(n, i->previous_index);
}

static void append_inverse(struct page_undo *u, const struct node *n, struct log_index index,
                           const struct page_edit *edit)
{
    const struct page_edit back = page_edit_inverse(edit, node_page(n).at + edit->offset);
    const size_t offset = u->log.len;
    struct inverse_edit *i = (void *)buf_extend(&u->log, inverse_size(back.new_entry.len));

    i->index = index;
    i->previous_index = node_changed_at(n);
    i->position = n->position;
    memcpy(i->key, n->data, sizeof i->key);
    i->offset = back.offset;
    i->removed_bytes = (uint16_t)back.removed_bytes;
    i->entry_position = back.position;
    i->n_removed = back.n_removed;
    i->new_entry_len = (uint16_t)back.new_entry.len;
    i->previous_size = offset > 0 ? (uint16_t)(offset - u->last) : 0;
    page_edit_copy_bytes(i->new_entry, back.new_entry);
    if (offset == 0 || i->previous_index.v < u->oldest_previous_index)
        u->oldest_previous_index = i->previous_index.v;
    u->last = offset;
}

bool page_undo_apply_edit(struct store *s, struct node *n, struct log_index index,
                          const struct page_edit *edit)
{
    if (!store_is_node_in_memtable(s, n) || edit->removed_bytes > PAGE_EDIT_BYTES_MAX ||
        !node_page_fits(n, page_edit_result_size(edit, n->value_len)))
        return false;
    if (UNLIKELY(s->page_undo == NULL)) {
        s->page_undo = mem_alloc(s->config.mem, sizeof *s->page_undo);
        *s->page_undo = (struct page_undo){.log = buf_new(s->config.mem)};
    }
    if (s->page_undo->log.len - s->page_undo->first > UNDO_BYTES_MAX) return false;
    append_inverse(s->page_undo, n, index, edit);
    node_edit_page(n, edit);
    node_set_changed_at(n, index);
    return true;
}

void page_undo_commit(struct store *s, struct log_index upto)
{
    const uint64_t frozen = (s->frozen != NULL ? s->frozen_root : s->root).index.v;
    struct page_undo *u = s->page_undo;

    /* Usually all edits are committed and no memtable was frozen since. */
    if (newest_inverse(s)->index.v <= upto.v && u->oldest_previous_index > frozen)
        u->first = u->log.len;
    while (u->first < u->log.len && inverse_at(u, u->first)->index.v <= upto.v) {
        const struct inverse_edit *i = inverse_at(u, u->first);
        if (UNLIKELY(i->previous_index.v <= frozen))
            memtable_put(s->memtable, find_edited_page(s, i));
        u->first += inverse_size(i->new_entry_len);
    }
    /* Reclaim the space of committed edits once they fill at least half of the undo log. */
    if (u->first < u->log.len - u->first) return;
    memmove(u->log.at, u->log.at + u->first, u->log.len - u->first);
    u->log.len -= u->first;
    u->last = u->log.len > 0 ? u->last - u->first : 0;
    u->first = 0;
}

/* Returns whether the undo record `i` only overwrites bytes in a leaf. The deliberate bug
 * trees_edit_kept skips only such records, because the tree then stays valid. */
static bool is_overwrite_of_leaf(const struct store *s, const struct inverse_edit *i)
{
    const struct page_edit edit = inverse_to_edit(i);

    return page_edit_is_overwrite(&edit) && page_open(node_page(find_edited_page(s, i))).level == 0;
}

void page_undo_rollback(struct store *s, struct log_index from)
{
    struct page_undo *u = s->page_undo;

    for (const struct inverse_edit *i; (i = newest_inverse(s)) != NULL && i->index.v >= from.v;) {
        if (IS_MUTANT(s->config.mutant, trees_edit_kept) && is_overwrite_of_leaf(s, i))
            node_set_changed_at(find_edited_page(s, i), i->previous_index);
        else
            restore_page(find_edited_page(s, i), i);
        if (u->last == u->first) {
            u->log.len = u->first = u->last = 0;
        } else {
            u->log.len = u->last;
            u->last -= i->previous_size;
        }
    }
}

/* Gives the frozen memtable copies of the edited pages, with the uncommitted edits undone. Each
 * copy is marked as replaced (dead) immediately, like any version that is replaced during a
 * checkpoint. A page with no committed edit since the previous freeze is not in that memtable and
 * needs no copy. */
void page_undo_on_freeze(struct store *s)
{
    for (const struct inverse_edit *i = newest_inverse(s); i != NULL; i = previous_inverse(s, i)) {
        struct node *n = find_edited_page(s, i);
        if (!memtable_has(s->frozen, n)) continue;
        struct node *copy = memtable_node(s->frozen, n->number);
        if (copy == n) {
            copy = read_cache_copy_node(s, n);
            memtable_replace(s->frozen, n, copy);
        }
        restore_page(copy, i);
        if (i->previous_index.v <= s->frozen_root.index.v) read_cache_mark_dead(s, copy);
    }
}

int64_t page_undo_growth_bytes(const struct store *s, struct log_index index, uint64_t upto)
{
    int64_t growth = 0;

    for (const struct inverse_edit *i = newest_inverse(s); i != NULL && i->index.v == index.v;
         i = previous_inverse(s, i)) {
        const struct page_edit edit = inverse_to_edit(i);
        if (i->position < upto)
            growth += UINT16_MAX - (int64_t)page_edit_result_size(&edit, UINT16_MAX);
    }
    return growth;
}

void page_undo_free(struct store *s)
{
    if (s->page_undo == NULL) return;
    buf_free(&s->page_undo->log);
    mem_free(s->config.mem, s->page_undo, sizeof *s->page_undo);
    s->page_undo = NULL;
}

void page_undo_verify(const struct store *s)
{
    if (page_undo_is_empty(s)) return;
    check(s->first_staged != NULL);
    uint64_t index = node_changed_at(s->last_staged).v;

    for (const struct inverse_edit *i = newest_inverse(s); i != NULL; i = previous_inverse(s, i)) {
        const struct node *n = find_edited_page(s, i);
        check(i->previous_index.v <= i->index.v && i->index.v <= index);
        check(!n->is_dead && node_changed_at(n).v >= i->index.v);
        index = i->index.v;
    }
    check(node_changed_at(s->first_staged).v <= index);
}

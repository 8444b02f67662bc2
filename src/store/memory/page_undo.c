/* SPDX-License-Identifier: Apache-2.0 */
/* Edits committed pages in place, and keeps the undo log. See page_undo.h. */
#include "store/memory/page_undo.h"

#include "base/check.h"

/* Pages are copied while the undo log is larger than this. A large log entry changes each
 * page many times, so copies then need less memory than inverses. */
enum { UNDO_BYTES_MAX = 1 << 20 };

/* The inverse of one edit. It identifies the page by key, because memory compaction moves
 * pages. */
struct inverse {
    /* The log index of the edit, and the page's log index before the edit. */
    struct log_index index, before;
    uint64_t place;
    uint8_t key[PAGE_KEY_BYTES];
    /* The fields of the struct page_edit that restores the page. */
    uint32_t offset;
    uint16_t cut, at, gone, with_len;
    uint16_t previous; /* The size of the preceding inverse in the undo log. */
    uint8_t with[];
};

static size_t size_for(size_t with_len)
{
    return arena_round(offsetof(struct inverse, with) + with_len);
}

static struct inverse *inverse_at(const struct page_undo *u, size_t offset)
{
    return (void *)(u->log.at + offset);
}

static const struct inverse *newest(const struct store *s)
{
    return page_undo_is_empty(s) ? NULL : inverse_at(s->undo, s->undo->last);
}

/* Returns the inverse that precedes `i` in the undo log, or NULL. */
static const struct inverse *older(const struct store *s, const struct inverse *i)
{
    if (i == inverse_at(s->undo, s->undo->first)) return NULL;
    return (const void *)((const uint8_t *)i - i->previous);
}

static struct page_edit edit_of(const struct inverse *i)
{
    return (struct page_edit){{i->with, i->with_len}, i->offset, i->cut, i->at, i->gone};
}

/* Returns the edited page. Its log index keeps the read cache from evicting it. */
static struct node *page_of(const struct store *s, const struct inverse *i)
{
    const uint64_t *entry = index_find(&s->index, i->place, (struct bytes){i->key, sizeof i->key});

    check(entry != NULL);
    return index_node(entry);
}

static void restore(struct node *n, const struct inverse *i)
{
    const struct page_edit edit = edit_of(i);

    check(node_change(n).v == i->index.v);
    node_edit_page(n, &edit);
    node_set_change(n, i->before);
}

static void append(struct page_undo *u, const struct node *n, struct log_index index,
                   const struct page_edit *edit)
{
    const struct page_edit back = page_edit_inverse(edit, node_page(n).at + edit->offset);
    const size_t offset = u->log.len;
    struct inverse *i = (void *)buf_extend(&u->log, size_for(back.with.len));

    i->index = index;
    i->before = node_change(n);
    i->place = n->place;
    memcpy(i->key, n->data, sizeof i->key);
    i->offset = back.offset;
    i->cut = (uint16_t)back.cut;
    i->at = back.at;
    i->gone = back.gone;
    i->with_len = (uint16_t)back.with.len;
    i->previous = offset > 0 ? (uint16_t)(offset - u->last) : 0;
    memcpy(i->with, back.with.at, back.with.len);
    u->last = offset;
}

bool page_undo_edit(struct store *s, struct node *n, struct log_index index,
                    const struct page_edit *edit)
{
    if (!read_cache_is_changed(s, n) || edit->cut > PAGE_EDIT_BYTES_MAX ||
        !node_page_fits(n, page_edit_size(edit, n->value_len)))
        return false;
    if (UNLIKELY(s->undo == NULL)) {
        s->undo = mem_alloc(s->config.mem, sizeof *s->undo);
        *s->undo = (struct page_undo){.log = buf_new(s->config.mem)};
    }
    if (s->undo->log.len - s->undo->first > UNDO_BYTES_MAX) return false;
    append(s->undo, n, index, edit);
    node_edit_page(n, edit);
    node_set_change(n, index);
    return true;
}

void page_undo_commit(struct store *s, struct log_index upto)
{
    const uint64_t frozen = (s->frozen != NULL ? s->frozen_root : s->root).index.v;
    struct page_undo *u = s->undo;

    while (u->first < u->log.len && inverse_at(u, u->first)->index.v <= upto.v) {
        const struct inverse *i = inverse_at(u, u->first);
        if (UNLIKELY(i->before.v <= frozen)) memtable_put(s->memtable, page_of(s, i));
        u->first += size_for(i->with_len);
    }
    /* Reclaim the committed part once it is at least as large as the rest. */
    if (u->first < u->log.len - u->first) return;
    memmove(u->log.at, u->log.at + u->first, u->log.len - u->first);
    u->log.len -= u->first;
    u->last = u->log.len > 0 ? u->last - u->first : 0;
    u->first = 0;
}

/* Skipping such an inverse, as the mutant trees_edit_kept does, leaves a valid tree. */
static bool is_overwrite_of_leaf(const struct store *s, const struct inverse *i)
{
    const struct page_edit edit = edit_of(i);

    return page_edit_overwrites(&edit) && page_open(node_page(page_of(s, i))).level == 0;
}

void page_undo_discard(struct store *s, struct log_index from)
{
    struct page_undo *u = s->undo;

    for (const struct inverse *i; (i = newest(s)) != NULL && i->index.v >= from.v;) {
        if (s->config.bugs.edit_kept && is_overwrite_of_leaf(s, i))
            node_set_change(page_of(s, i), i->before);
        else
            restore(page_of(s, i), i);
        if (u->last == u->first) {
            u->log.len = u->first = u->last = 0;
        } else {
            u->log.len = u->last;
            u->last -= i->previous;
        }
    }
}

/* A restored copy is dead from the start, like any version that is replaced while a
 * checkpoint writes it. A page is missing from the frozen memtable if none of its edits was
 * committed since the previous freeze. */
void page_undo_freeze(struct store *s)
{
    for (const struct inverse *i = newest(s); i != NULL; i = older(s, i)) {
        struct node *n = page_of(s, i);
        if (!memtable_has(s->frozen, n)) continue;
        struct node *copy = memtable_node(s->frozen, n->number);
        if (copy == n) {
            copy = read_cache_put(s, n);
            memtable_replace(s->frozen, n, copy);
        }
        restore(copy, i);
        if (i->before.v <= s->frozen_root.index.v) read_cache_die(s, copy);
    }
}

int64_t page_undo_growth(const struct store *s, struct log_index index, uint64_t upto)
{
    int64_t growth = 0;

    for (const struct inverse *i = newest(s); i != NULL && i->index.v == index.v; i = older(s, i)) {
        const struct page_edit edit = edit_of(i);
        if (i->place < upto) growth += UINT16_MAX - (int64_t)page_edit_size(&edit, UINT16_MAX);
    }
    return growth;
}

void page_undo_free(struct store *s)
{
    if (s->undo == NULL) return;
    buf_free(&s->undo->log);
    mem_free(s->config.mem, s->undo, sizeof *s->undo);
    s->undo = NULL;
}

void page_undo_verify(const struct store *s)
{
    if (page_undo_is_empty(s)) return;
    check(s->first_staged != NULL);
    uint64_t index = node_change(s->last_staged).v;

    for (const struct inverse *i = newest(s); i != NULL; i = older(s, i)) {
        const struct node *n = page_of(s, i);
        check(i->before.v <= i->index.v && i->index.v <= index);
        check(!n->dead && node_change(n).v >= i->index.v);
        index = i->index.v;
    }
    check(node_change(s->first_staged).v <= index);
}

/* SPDX-License-Identifier: Apache-2.0 */
/* The undo log of collection pages.
 *
 * An uncommitted change normally creates a new version of an item, which the commit copies
 * over the old version. For a page of a collection, that would copy a kilobyte twice in
 * order to change a few bytes. So a small uncommitted change (struct page_edit) is applied
 * directly to the committed page, and its inverse is appended to the undo log. A commit
 * only drops inverses. Discarding a log entry applies them, newest first.
 *
 * A checkpoint must not contain uncommitted edits. When the memtable is frozen, it
 * therefore gets restored copies of the edited pages. The edited pages themselves stay in
 * the hash index, and join the new memtable when their next edit is committed.
 *
 * A page is edited in this way only while it has no version in the overlay, so all its
 * edits are older than its staged versions. S13 in store_state.h is the invariant. */
#pragma once

#include "store/store_state.h"

struct page_undo {
    struct buf log;     /* A sequence of struct inverse_edit (page_undo.c). */
    size_t first, last; /* The offsets in `log` of the oldest and the newest undo record. */
    /* No page in `log` had an earlier log index than this before its edits. */
    uint64_t oldest_previous_index;
};

/* Returns true if no committed page has an uncommitted edit. */
static inline bool page_undo_is_empty(const struct store *s)
{
    return s->page_undo == NULL || s->page_undo->log.len == 0;
}

/* Applies an edit of the uncommitted log entry `index` to the committed page `n`, which
 * must be the newest version of that page. Returns false, with nothing changed, if the
 * caller has to stage a copy of the page instead. */
bool page_undo_apply_edit(struct store *s, struct node *n, struct log_index index,
                          const struct page_edit *edit);
/* Commits the edits of the log entries up to `upto`. Call this before committing the staged
 * versions of those entries. The undo log must not be empty. */
void page_undo_commit(struct store *s, struct log_index upto);
/* Undoes the edits of the log entries from `from` on. */
void page_undo_rollback(struct store *s, struct log_index from);
/* Removes the uncommitted edits from the memtable that has just been frozen. */
void page_undo_on_freeze(struct store *s);
/* Returns the bytes that the edits of the newest log entry, `index`, have added to the
 * pages with a sort position below `upto`. The result can be negative. */
int64_t page_undo_growth_bytes(const struct store *s, struct log_index index, uint64_t upto);
/* Frees the undo log without undoing anything. */
void page_undo_free(struct store *s);
/* Checks that the undo log lists exactly the uncommitted edits of committed pages (S13 in
 * store_state.h). */
void page_undo_verify(const struct store *s);

/* SPDX-License-Identifier: Apache-2.0 */
/* An edit is a small change of a page (page.h) that keeps the common prefix of the keys.
 * It can be applied in place, and its inverse restores the page exactly.
 *
 *      if (page_edit_for_put(&edit, &page, &entry, buffer))
 *          page_edit_apply(to, page_bytes(&page), &edit); */
#pragma once

#include "tree/page.h"

/* Maximum size of the entry that an edit adds. */
enum { PAGE_EDIT_BYTES_MAX = 1280 };

struct page_edit {
    /* The new entry in its stored form, or empty if the edit only removes entries. */
    struct bytes new_entry;
    uint32_t offset, removed_bytes; /* The byte range of the page that `new_entry` replaces. */
    uint16_t position, n_removed;   /* The position and the number of the entries in that range. */
};

/* Returns an edit that overwrites `old`, which is part of an entry of `page`, with the same
 * number of bytes from `new_bytes`. */
static inline struct page_edit page_edit_for_overwrite(struct bytes page, struct bytes old,
                                                       const uint8_t *new_bytes)
{
    return (struct page_edit){
        {new_bytes, old.len}, (uint32_t)(old.at - page.at), (uint32_t)old.len, 0, 1};
}

/* Returns true if the edit moves no other bytes of the page. */
static inline bool page_edit_is_overwrite(const struct page_edit *e)
{
    return e->removed_bytes == e->new_entry.len && e->n_removed == 1;
}

/* Returns the size that a page of `size` bytes has after the edit. */
static inline size_t page_edit_result_size(const struct page_edit *e, size_t size)
{
    if (page_edit_is_overwrite(e)) return size;
    return size + e->new_entry.len + (e->new_entry.len > 0 ? sizeof(uint16_t) : 0) -
           e->removed_bytes - e->n_removed * sizeof(uint16_t);
}

/* Returns the edit that undoes `e`, which must remove at most one entry. `old` is a copy
 * of the bytes that `e` replaces. */
static inline struct page_edit page_edit_inverse(const struct page_edit *e, const uint8_t *old)
{
    return (struct page_edit){{old, e->removed_bytes},
                              e->offset,
                              (uint32_t)e->new_entry.len,
                              e->position,
                              e->new_entry.len > 0 || page_edit_is_overwrite(e)};
}

/* Sets *out to an edit that removes the entries [at, end). Returns false if the page has
 * more than 65535 bytes. */
bool page_edit_for_remove(struct page_edit *out, const struct page *p, uint32_t at, uint32_t end);
/* Sets *out to an edit that replaces the entries [e->position, e->next_position) with `e`, which is
 * encoded into `buffer`. Returns false if the entry or the page is too large. */
bool page_edit_for_put(struct page_edit *out, const struct page *p, const struct page_entry *e,
                       uint8_t buffer[PAGE_EDIT_BYTES_MAX]);
/* Copies `from` to `to`, which may overlap. Most edits change an element count, whose 2 or 8 bytes
 * are copied without a call. */
static inline void page_edit_copy_bytes(uint8_t *to, struct bytes from)
{
    if (from.len == sizeof(uint16_t))
        store_u16le(to, load_u16le(from.at));
    else if (from.len == sizeof(uint64_t))
        store_u64le(to, load_u64le(from.at));
    else if (from.len > 0)
        memmove(to, from.at, from.len);
}

/* Writes all of the edited `page` to `to`, except for the new entry. */
void page_edit_move_bytes(uint8_t *to, struct bytes page, const struct page_edit *e);

/* Writes the edited `page` to `to`, which needs page_edit_result_size() bytes. `to` may be the
 * page itself if the edit removes at most one entry. */
static inline void page_edit_apply(uint8_t *to, struct bytes page, const struct page_edit *e)
{
    if (to != page.at || !page_edit_is_overwrite(e)) page_edit_move_bytes(to, page, e);
    page_edit_copy_bytes(to + e->offset, e->new_entry);
}

/* Replaces the content of `out` with the edited `page`. */
void page_edit_apply_to_copy(struct buf *out, struct bytes page, const struct page_edit *e);

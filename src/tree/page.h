/* SPDX-License-Identifier: Apache-2.0 */
/* page - some entries of a tree in the order of their keys, as they are stored.
 *
 *   u8 level, blob prefix, then of each entry: blob suffix, varint 2 * length + apart, value
 *
 *   An entry's key is prefix and suffix.  On level 0 entries are elements.  Above, each is a page below: no key
 *   there comes before its own, but for the first entry, under which all lies that is before the second; its
 *   value is varint number of the page, varint elements in it and below.
 *
 * A page is never changed: the functions that edit write another one.
 *
 * Errors   page_open() refuses what is none, and so for all entries does page_is_sound(); the others rest on that
 * Owner    what is found is borrowed from the page
 */
#pragma once

#include "base/buf.h"

struct page {
    uint8_t level;
    struct bytes prefix, body;
};

struct entry {
    struct bytes suffix, value;
    bool apart;       /* the value is where a larger one lies (tree.c) */
    uint32_t at, end; /* in the body */
};

MUST_USE bool page_open(struct bytes in, struct page *out);
MUST_USE bool page_is_sound(struct bytes in);

/* The entry at this place, behind the end of another one or 0; false: that is the page's end. */
bool page_entry(const struct page *p, uint32_t at, struct entry *out);
/* The one that ends there; false: that is the page's beginning.  O(page) */
bool page_entry_before(const struct page *p, uint32_t end, struct entry *out);
/* Where the first entry is, or would be, that does not come before `key`. */
uint32_t page_seek(const struct page *p, struct bytes key);
bool page_is_at(const struct page *p, const struct entry *e, struct bytes key);
void page_put_key(const struct page *p, const struct entry *e, struct buf *out);

/* ---- of a level above 0 ---- */
struct below {
    uint64_t number, count;
};
struct below page_below(const struct entry *e);
void page_find_below(const struct page *p, struct bytes key, struct entry *out);
uint64_t page_count(const struct page *p, uint32_t upto); /* elements before this place */

/* ---- editing, into `out`, which is emptied first ---- */
void page_new(struct buf *out, uint8_t level);
/* With another entry in the place of those from `at` to `end`, or of none. */
void page_put(struct buf *out, const struct page *p, uint32_t at, uint32_t end,
              struct bytes key, struct bytes value, bool apart);
/* The same, where the key is that of the entry at `at`. */
void page_set(struct buf *out, const struct page *p, uint32_t at, uint32_t end,
              struct bytes value, bool apart);
void page_cut(struct buf *out, const struct page *p, uint32_t at, uint32_t end);
void page_part(struct buf *out, const struct page *p, uint32_t from, uint32_t to);
/* One behind the other.  The second's first entry gets this key: for above level 0 its own may be too
 * high. */
void page_join(struct buf *out, const struct page *a, const struct page *b,
               struct bytes first);

/* SPDX-License-Identifier: Apache-2.0 */
/* page - some entries of a tree in the order of their keys, as they are stored.
 *
 *   page   u8 level, blob prefix, the entries, of each where it ends among them, u16 how many there are
 *   entry  varint 2 * length of the suffix + apart, suffix, value
 *   The ends are u16, in a page of more than 65535 bytes u32.  Integers little-endian.
 *
 *   An entry's key is prefix and suffix.  On level 0 entries are elements.  Above, each is a page below: no key
 *   there comes before its own, but for the first entry, under which all lies that is before the second.  Its
 *   value is varint number of the page, and the elements in it and below: u16 on level 1, else u64.
 *
 * The functions that edit write another page.  Places in it count entries, from 0.
 *
 * Errors   page_is_sound() refuses what is none; the others rest on that
 * Owner    what is found is borrowed from the page
 */
#pragma once

#include "base/buf.h"

enum { PAGE_ENTRIES_MAX = 1024, PAGE_NO_GUESS = UINT16_MAX };

struct page {
    uint8_t level;
    uint32_t n, size; /* entries; bytes in all */
    struct bytes prefix;
    const uint8_t *body, *ends;
};

struct entry {
    struct bytes suffix, value;
    bool apart;       /* the value is where a larger one lies (tree.c) */
    uint32_t at, end; /* its place, and the next one's */
};

MUST_USE bool page_is_sound(struct bytes in);

static inline size_t page_end_bytes(size_t size)
{
    return size > UINT16_MAX ? sizeof(uint32_t) : sizeof(uint16_t);
}

static inline struct page page_open(struct bytes in)
{
    check(in.len > sizeof(uint16_t));
    const uint8_t *at = in.at + 1, *count = in.at + in.len - sizeof(uint16_t);
    const size_t len = (size_t)load_varint(&at);
    const uint32_t n = load_u16le(count);
    const uint8_t *ends = count - n * page_end_bytes(in.len);

    check(at + len <= ends);
    return (struct page){in.at[0], n, (uint32_t)in.len, {at, len}, at + len, ends};
}

static inline struct bytes page_bytes(const struct page *p) /* that it was opened from */
{
    const uint8_t *end = p->ends + p->n * page_end_bytes(p->size) + sizeof(uint16_t);

    return (struct bytes){end - p->size, p->size};
}

/* False: the place is the page's end; its beginning. */
bool page_entry(const struct page *p, uint32_t at, struct entry *out);
bool page_entry_before(const struct page *p, uint32_t end, struct entry *out);
/* The place of the first entry that does not come before `key`.  `guess` is tried first, and may be any number. */
uint32_t page_seek(const struct page *p, struct bytes key, uint32_t guess);
uint32_t page_middle(const struct page *p); /* by bytes; of two entries or more */
bool page_is_at(const struct page *p, const struct entry *e, struct bytes key);
void page_put_key(const struct page *p, const struct entry *e, struct buf *out);
uint64_t page_count(const struct page *p, uint32_t upto); /* elements before this place */

/* ---- of a level above 0 ---- */
struct below {
    uint64_t number, count;
};
enum { BELOW_BYTES_MAX = VARINT_MAX + 8 };
uint64_t page_below_number(const struct page *p, uint32_t at);
uint64_t page_below_count(const struct page *p, uint32_t at);
struct bytes page_below_value(const struct page *p, struct below below,
                              uint8_t room[BELOW_BYTES_MAX]);
struct bytes page_count_at(const struct page *p, uint32_t at); /* where that count lies */
uint32_t page_find_below(const struct page *p, struct bytes key, uint32_t guess);
/* The entry under which a rank lies, of `count` in all; *rank becomes the one in there. */
uint32_t page_find_rank(const struct page *p, uint64_t count, uint64_t *rank);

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

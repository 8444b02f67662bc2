/* SPDX-License-Identifier: Apache-2.0 */
/* One page of the counted B+tree (tree.h): a sorted sequence of entries in their stored form.
 *
 *   page    u8 level, blob prefix, entries, end offset of each entry, u16 entry count
 *   entry   varint (2 * suffix length + is_external), suffix, value
 *
 * Integers are little-endian. The end offsets count from the first entry. They are u16, or u32 in a
 * page of more than 65535 bytes. An entry's key is the page's prefix followed by the entry's
 * suffix. A "position" is the index of an entry, counted from 0.
 *
 * In a leaf (level 0) the entries are the tree's elements. In an interior page each entry describes
 * a child page. Its value is the child's page number (varint) and the number of elements in the
 * child's subtree (u16 on level 1, u64 above). The entry's key is a lower bound for the keys in the
 * child, except that the first child holds all keys before the second entry's key.
 *
 * A page holds at most the first PAGE_LONG_KEY_BYTES of a key. A key of that length in a page is
 * "long", and several entries may have the same long key. In a leaf, the value of such an entry
 * begins with a reference to the rest of the key (key_tail.h): varint page number, varint length.
 *
 * Only page_edit_apply() can change a page in place; the other editing functions build a new page.
 * Results point into the page's bytes. Untrusted bytes must pass page_is_valid(); all other
 * functions assume a valid page. */
#pragma once

#include "base/buf.h"

enum { PAGE_ENTRIES_MAX = 1024, PAGE_NO_GUESS = UINT16_MAX };
/* Part of the stored format. All keys that were stored below feature level 5 are shorter. */
enum { PAGE_LONG_KEY_BYTES = (64 << 10) + 64 };

struct page {
    uint8_t level;
    uint32_t n, size; /* Number of entries, and total size in bytes. */
    struct bytes prefix;
    const uint8_t *body, *end_offsets;
};

struct page_entry {
    struct bytes suffix, value;
    /* The value is a reference to a large value that is stored outside the page. */
    bool is_external;
    uint32_t position, next_position;
};

/* Returns true if `in` is a well-formed page. */
MUST_USE bool page_is_valid(struct bytes in);

/* A page ends with a table that has the end offset of each entry. Returns the width in
 * bytes of one such offset in a page of `size` bytes. */
static inline size_t page_offset_width(size_t size)
{
    return size > UINT16_MAX ? sizeof(uint32_t) : sizeof(uint16_t);
}

/* Decodes the header of a valid page. The result points into `in`. */
static inline struct page page_open(struct bytes in)
{
    check(in.len > sizeof(uint16_t));
    const uint8_t *at = in.at + 1, *count = in.at + in.len - sizeof(uint16_t);
    const size_t len = (size_t)load_varint(&at);
    const uint32_t n = load_u16le(count);
    const uint8_t *ends = count - n * page_offset_width(in.len);

    check(at + len <= ends);
    return (struct page){in.at[0], n, (uint32_t)in.len, {at, len}, at + len, ends};
}

/* Returns the bytes that the page was opened from. */
static inline struct bytes page_bytes(const struct page *p)
{
    const uint8_t *end = p->end_offsets + p->n * page_offset_width(p->size) + sizeof(uint16_t);

    return (struct bytes){end - p->size, p->size};
}

/* Returns true if the page holds only the start of the entry's key. */
static inline bool page_entry_is_long(const struct page *p, const struct page_entry *e)
{
    return p->prefix.len + e->suffix.len == PAGE_LONG_KEY_BYTES;
}

/* Returns the offset from p->body at which the entry at position `at` ends. */
static inline uint32_t page_entry_end(const struct page *p, size_t at)
{
    return LIKELY(p->size <= UINT16_MAX) ? load_u16le(p->end_offsets + at * sizeof(uint16_t))
                                         : load_u32le(p->end_offsets + at * sizeof(uint32_t));
}

/* Returns the offset from p->body at which the entry at position `at` starts. */
static inline uint32_t page_entry_start(const struct page *p, uint32_t at)
{
    return at > 0 ? page_entry_end(p, at - 1) : 0;
}

/* Returns the entry at `position`, which must exist. */
static inline struct page_entry page_entry_at(const struct page *p, uint32_t position)
{
    const uint8_t *at = p->body + page_entry_start(p, position);
    const uint64_t head = load_varint(&at);
    const uint8_t *value = at + head / 2;

    return (struct page_entry){
        .suffix = {at, (size_t)(head / 2)},
        .value = {value, (size_t)(p->body + page_entry_end(p, position) - value)},
        .is_external = head % 2 != 0,
        .position = position,
        .next_position = position + 1};
}

/* Gets the entry at position `at`. Returns false at the end of the page. */
static inline bool page_get_entry(const struct page *p, uint32_t at, struct page_entry *out)
{
    if (at >= p->n) return false;
    *out = page_entry_at(p, at);
    return true;
}

/* Gets the entry before position `end`. Returns false at the start of the page. */
static inline bool page_get_entry_before(const struct page *p, uint32_t end, struct page_entry *out)
{
    return end > 0 && page_get_entry(p, end - 1, out);
}

/* Returns the position that splits the page's bytes in half. The page must have at least
 * two entries. */
uint32_t page_split_position(const struct page *p);
/* Appends the entry's full key (prefix and suffix) to `out`. */
void page_append_full_key(const struct page *p, const struct page_entry *e, struct buf *out);
/* Copies the first `len` bytes of the entry's full key to `out`. The key must be that long. */
void page_copy_key_start(const struct page *p, const struct page_entry *e, uint8_t *out,
                         size_t len);
/* Returns the number of tree elements under the entries [from, to). In a leaf,
 * each entry is one element; in an interior page, each entry is a whole subtree. */
uint64_t page_count_elements(const struct page *p, uint32_t from, uint32_t to);

/* ---- searching (page_search.c) ----
 * The position `guess` is tried first. A wrong guess does not affect the result. */
struct page_match {
    uint32_t position; /* The position of the first entry whose key is >= the search key. */
    bool is_equal;     /* That entry has the search key. */
};
struct page_match page_search(const struct page *p, struct bytes key, uint32_t guess);
/* Returns the position of the first entry whose key is >= `key`. */
static inline uint32_t page_seek(const struct page *p, struct bytes key, uint32_t guess)
{
    return page_search(p, key, guess).position;
}
/* Returns the position of the child whose key range contains `key`, in an interior page. */
uint32_t page_find_child(const struct page *p, struct bytes key, uint32_t guess);
/* Returns the position of the first entry whose key consists of any `start_len` bytes followed by
 * `end`. Returns p->n if there is none. */
uint32_t page_find_by_key_end(const struct page *p, size_t start_len, struct bytes end);
/* Returns true if `key` starts with the common prefix of the page's keys. */
bool page_has_prefix(const struct page *p, struct bytes key);

/* ---- interior pages ---- */
/* A child page: its page number and the number of elements in its subtree. */
struct page_child {
    uint64_t number, count;
};
enum { PAGE_CHILD_BYTES_MAX = VARINT_MAX + 8 };

/* Returns the page number of the child at position `at`. */
static inline uint64_t page_child_number(const struct page *p, uint32_t at)
{
    const uint8_t *value = p->body + page_entry_start(p, at);
    const size_t suffix_len = (size_t)load_varint(&value) / 2;

    value += suffix_len;
    return load_varint(&value);
}

/* Returns the size in bytes of a child's element count. */
static inline size_t page_count_width(const struct page *p)
{
    return p->level == 1 ? sizeof(uint16_t) : sizeof(uint64_t);
}

/* Returns the bytes that store the element count of the child at position `at`. */
static inline struct bytes page_child_count_field(const struct page *p, uint32_t at)
{
    return (struct bytes){p->body + page_entry_end(p, at) - page_count_width(p),
                          page_count_width(p)};
}

/* Returns the number of elements in the subtree of the child at position `at`. */
static inline uint64_t page_child_element_count(const struct page *p, uint32_t at)
{
    const uint8_t *count = page_child_count_field(p, at).at;

    return p->level == 1 ? load_u16le(count) : load_u64le(count);
}

/* Encodes a child's page number and element count as an entry value for the interior page
 * `p`. Returns that value, which is stored in the buffer `scratch`. */
struct bytes page_encode_child(const struct page *p, struct page_child child,
                               uint8_t scratch[PAGE_CHILD_BYTES_MAX]);
/* Returns the position of the child that contains the element of rank *rank, and makes
 * *rank relative to that child. `count` is the number of elements in the page's
 * subtree. */
uint32_t page_find_child_by_rank(const struct page *p, uint64_t count, uint64_t *rank);

/* ---- editing: each function replaces the content of `out` with a new page ---- */
/* Builds an empty page. */
void page_build_empty(struct buf *out, uint8_t level);
/* Builds a copy of `p` in which one new entry replaces the positions [at, end). If `at`
 * equals `end`, the entry is inserted. */
void page_build_with_entry(struct buf *out, const struct page *p, uint32_t at, uint32_t end,
                           struct bytes key, struct bytes value, bool is_external);
/* Like page_build_with_entry(), but the new entry keeps the key of the entry at position `at`. */
void page_build_with_value(struct buf *out, const struct page *p, uint32_t at, uint32_t end,
                           struct bytes value, bool is_external);
/* Builds a copy of `p` without the positions [at, end). */
void page_build_without_range(struct buf *out, const struct page *p, uint32_t at, uint32_t end);
/* Builds a copy of `p` without the entries for whose positions `is_removed` is true. */
void page_build_without_marked(struct buf *out, const struct page *p, const bool *is_removed);
/* Builds a leaf from `elements`, a sequence of blob key and blob value in key order. All
 * keys must start with `prefix`. */
void page_build_leaf(struct buf *out, struct bytes prefix, struct bytes elements);
/* Builds a page from the positions [from, to) of `p`. */
void page_build_from_range(struct buf *out, const struct page *p, uint32_t from, uint32_t to);
/* Builds a page from the entries of `a` followed by those of `b`. The first entry of `b`
 * gets the key `first`. In an interior page, searches ignore the first entry's key, so
 * that key need not be a lower bound for its child. The entry is no longer first in the
 * merged page, so it needs a correct key. */
void page_build_merged(struct buf *out, const struct page *a, const struct page *b,
                       struct bytes first);

/* SPDX-License-Identifier: Apache-2.0 */
/* Searches the keys of one B+tree page. page.h describes the format.
 *
 * The "head" of a suffix is its first 8 bytes as a big-endian number, padded with zeros. Keys are
 * stored without their common prefix, so their heads usually differ. Comparing heads needs no
 * branch that the CPU would mispredict. */
#include "tree/page.h"

#define ALWAYS_INLINE inline __attribute__((always_inline))

enum { HEAD_BYTES = sizeof(uint64_t), ONE_BYTE_VARINTS = 128 };

/* The bits of 8 loaded bytes that lie beyond the suffix, indexed by the entry's first byte. That
 * byte is 2 * suffix length + is_external. */
#define BEYOND(len) ~0ULL >> 8 * (len), ~0ULL >> 8 * (len)
static const uint64_t bits_beyond_suffix[ONE_BYTE_VARINTS] = {
    BEYOND(0), BEYOND(1), BEYOND(2), BEYOND(3), BEYOND(4), BEYOND(5), BEYOND(6), BEYOND(7)};

/* Returns true if the page can be searched by heads. That search needs end offsets of 16 bits, and
 * 8 readable bytes from the start of each suffix. The last suffix is followed by 2 bytes for each
 * entry, the entry count, and in an interior page a value of at least 3 bytes. It also needs unique
 * keys, and long keys may repeat. */
static inline bool can_compare_heads(const struct page *p, struct bytes key)
{
    return p->n + (p->level > 0) >= 3 && p->size <= UINT16_MAX && key.len < PAGE_LONG_KEY_BYTES;
}

static inline bool starts_with(struct bytes key, struct bytes prefix)
{
    return key.len >= prefix.len && bytes_equal((struct bytes){key.at, prefix.len}, prefix);
}

/* Works like page_has_prefix(), if can_compare_heads() is true. */
static inline bool has_prefix(const struct page *p, struct bytes key)
{
    if (UNLIKELY(p->prefix.len > HEAD_BYTES || key.len < HEAD_BYTES))
        return starts_with(key, p->prefix);
    return (load_u64be(p->prefix.at) ^ load_u64be(key.at)) <= bits_beyond_suffix[2 * p->prefix.len];
}

bool page_has_prefix(const struct page *p, struct bytes key)
{
    return LIKELY(can_compare_heads(p, key)) ? has_prefix(p, key) : starts_with(key, p->prefix);
}

struct search_key {
    struct bytes suffix; /* The key without the page's prefix. */
    uint64_t head;
};

static inline struct bytes skip_prefix(struct bytes key, size_t len)
{
    return (struct bytes){len > 0 ? key.at + len : key.at, key.len - len};
}

static inline struct search_key make_search_key(struct bytes key, size_t prefix_len)
{
    struct search_key s = {.suffix = skip_prefix(key, prefix_len)};

    if (s.suffix.len >= HEAD_BYTES)
        s.head = load_u64be(s.suffix.at);
    else if (key.len >= HEAD_BYTES && s.suffix.len > 0)
        s.head = load_u64be(key.at + key.len - HEAD_BYTES) << (64 - 8 * s.suffix.len);
    else
        for (size_t i = 0; i < s.suffix.len; i++)
            s.head |= (uint64_t)s.suffix.at[i] << (56 - 8 * i);
    return s;
}

/* Returns the address of the entry that follows the entry at `position`. */
static inline const uint8_t *entry_after(const struct page *p, size_t position)
{
    return p->body + load_u16le(p->end_offsets + position * sizeof(uint16_t));
}

static inline uint64_t entry_head(const uint8_t *entry)
{
    if (LIKELY(*entry < ONE_BYTE_VARINTS))
        return load_u64be(entry + 1) & ~bits_beyond_suffix[*entry];
    const uint64_t first = load_varint(&entry);
    return load_u64be(entry) & ~(first < ONE_BYTE_VARINTS ? bits_beyond_suffix[first] : 0);
}

/* Compares the suffix of `entry` with `suffix`, as bytes_compare() does. Their heads are equal. */
static NOT_INLINED int compare_after_heads(const uint8_t *entry, struct bytes suffix)
{
    enum { WORDWISE_BYTES_MAX = 64 };
    const size_t len = (size_t)load_varint(&entry) / 2, both = len < suffix.len ? len : suffix.len;

    if (both > WORDWISE_BYTES_MAX) return bytes_compare((struct bytes){entry, len}, suffix);
    for (size_t at = HEAD_BYTES; at < both; at += HEAD_BYTES) {
        /* The last word may overlap bytes that are known to be equal. */
        if (at + HEAD_BYTES > both) at = both - HEAD_BYTES;
        const uint64_t a = load_u64be(entry + at), b = load_u64be(suffix.at + at);
        if (a != b) return a < b ? -1 : 1;
    }
    return (len > suffix.len) - (len < suffix.len);
}

/* Compares the entry at `position` with the search key, as bytes_compare() does. */
static ALWAYS_INLINE int compare_entry(const struct page *p, uint32_t position,
                                       const struct search_key *s)
{
    const uint8_t *entry = position > 0 ? entry_after(p, position - 1) : p->body;
    const uint64_t head = entry_head(entry);

    if (head == s->head) return compare_after_heads(entry, s->suffix);
    return head < s->head ? -1 : 1;
}

/* Finds the last entry after the first one whose key is <= the search key. Returns position 0 if
 * there is none. */
static ALWAYS_INLINE struct page_match bisect(const struct page *p, const struct search_key *s)
{
    const struct page page = *p; /* This copy stays in registers. */
    size_t low = 0;

    for (size_t n = page.n; n > 1; n -= n / 2) {
        const uint8_t *entry = entry_after(&page, low + n / 2 - 1);
        const uint64_t head = entry_head(entry);

        if (LIKELY(head != s->head)) {
            low += n / 2 & -(size_t)(head < s->head);
            continue;
        }
        const int order = compare_after_heads(entry, s->suffix);
        if (order == 0) return (struct page_match){(uint32_t)(low + n / 2), true};
        if (order < 0) low += n / 2;
    }
    return (struct page_match){(uint32_t)low, false};
}

/* Works like page_search() on any page. If `finds_last` is true, returns the last of several
 * entries that have the key. */
static NOT_INLINED struct page_match search_linearly(const struct page *p, struct bytes key,
                                                     bool finds_last)
{
    if (!starts_with(key, p->prefix))
        return (struct page_match){bytes_compare(key, p->prefix) < 0 ? 0 : p->n, false};
    const struct bytes suffix = skip_prefix(key, p->prefix.len);
    for (uint32_t at = 0; at < p->n; at++) {
        const int order = bytes_compare(page_entry_at(p, at).suffix, suffix);

        if (order < 0) continue;
        while (order == 0 && finds_last && at + 1 < p->n &&
               bytes_equal(page_entry_at(p, at + 1).suffix, suffix))
            at++;
        return (struct page_match){at, order == 0};
    }
    return (struct page_match){p->n, false};
}

struct page_match page_search(const struct page *p, struct bytes key, uint32_t guess)
{
    if (UNLIKELY(!can_compare_heads(p, key) || !has_prefix(p, key)))
        return search_linearly(p, key, false);
    const struct search_key s = make_search_key(key, p->prefix.len);

    if (guess != PAGE_NO_GUESS) {
        const uint32_t at = guess < p->n ? guess : p->n;
        const int order = at < p->n ? compare_entry(p, at, &s) : 1;

        if (order == 0) return (struct page_match){at, true};
        if (order > 0 && (at == 0 || compare_entry(p, at - 1, &s) < 0))
            return (struct page_match){at, false};
    }
    const struct page_match last = bisect(p, &s);
    if (LIKELY(last.position > 0))
        return (struct page_match){last.position + !last.is_equal, last.is_equal};
    const int order = compare_entry(p, 0, &s);
    return (struct page_match){order < 0, order == 0};
}

uint32_t page_find_child(const struct page *p, struct bytes key, uint32_t guess)
{
    if (UNLIKELY(!can_compare_heads(p, key) || !has_prefix(p, key))) {
        const struct page_match m = search_linearly(p, key, true);
        return m.position - (!m.is_equal && m.position > 0);
    }
    const struct search_key s = make_search_key(key, p->prefix.len);

    if (guess < p->n && (guess == 0 || compare_entry(p, guess, &s) <= 0) &&
        (guess + 1 == p->n || compare_entry(p, guess + 1, &s) > 0))
        return guess;
    return bisect(p, &s).position;
}

uint32_t page_find_by_key_end(const struct page *p, size_t start_len, struct bytes end)
{
    if (p->prefix.len > start_len) {
        if (!starts_with(end, skip_prefix(p->prefix, start_len))) return p->n;
        end = skip_prefix(end, p->prefix.len - start_len);
    }
    const size_t skip = p->prefix.len < start_len ? start_len - p->prefix.len : 0;
    for (uint32_t at = 0; at < p->n; at++) {
        const struct bytes suffix = page_entry_at(p, at).suffix;

        if (suffix.len != skip + end.len) continue;
        /* Similar names usually differ in their last byte. */
        if (end.len > 0 && suffix.at[suffix.len - 1] != end.at[end.len - 1]) continue;
        if (bytes_equal(skip_prefix(suffix, skip), end)) return at;
    }
    return p->n;
}

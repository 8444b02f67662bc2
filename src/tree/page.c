/* SPDX-License-Identifier: Apache-2.0 */
/* Validates, searches and edits single B+tree pages. page.h describes the format. */
#include "tree/page.h"

#include "tree/page_edit.h"

enum { ENTRY_USUAL_BYTES = 48 };

static size_t count_bytes(const struct page *p)
{
    return p->level == 1 ? sizeof(uint16_t) : sizeof(uint64_t);
}

static inline uint32_t end_of(const struct page *p, size_t at)
{
    return LIKELY(p->size <= UINT16_MAX) ? load_u16le(p->ends + at * sizeof(uint16_t))
                                         : load_u32le(p->ends + at * sizeof(uint32_t));
}

static inline uint32_t start_of(const struct page *p, uint32_t at)
{
    return at > 0 ? end_of(p, at - 1) : 0;
}

static bool entry_is_sound(const struct page *p, uint32_t at, struct bytes *suffix)
{
    const uint32_t start = start_of(p, at), end = end_of(p, at);
    uint64_t head, number, length;

    if (end <= start || end > (size_t)(p->ends - p->body)) return false;
    struct cursor c = {p->body + start, p->body + end};
    if (!get_varint(&c, &head) || head / 2 > cursor_left(&c)) return false;
    if (!get_bytes(&c, (size_t)(head / 2), suffix)) return false;
    if (p->level > 0)
        return head % 2 == 0 && get_varint(&c, &number) && cursor_left(&c) == count_bytes(p);
    return head % 2 == 0 || (get_varint(&c, &number) && get_varint(&c, &length));
}

static bool frame_is_sound(struct bytes in)
{
    struct cursor c = cursor_of(in);
    struct bytes prefix;
    uint8_t level;

    if (in.len > UINT32_MAX || !get_u8(&c, &level) || !get_blob(&c, &prefix)) return false;
    const uint32_t n = load_u16le(in.at + in.len - sizeof(uint16_t));
    return n < PAGE_ENTRIES_MAX && n * page_end_bytes(in.len) + sizeof(uint16_t) <= cursor_left(&c);
}

bool page_is_sound(struct bytes in)
{
    struct bytes suffix = {NULL, 0};

    if (!frame_is_sound(in)) return false;
    const struct page p = page_open(in);
    for (uint32_t i = 0; i < p.n; i++) {
        const struct bytes before = suffix;
        if (!entry_is_sound(&p, i, &suffix)) return false;
        if (i > 0 && bytes_compare(before, suffix) >= 0) return false;
    }
    return p.body + start_of(&p, p.n) == p.ends && (p.level == 0 || p.n > 0);
}

static inline struct entry entry_at(const struct page *p, uint32_t place)
{
    const uint8_t *at = p->body + start_of(p, place);
    const uint64_t head = load_varint(&at);
    const uint8_t *value = at + head / 2;

    return (struct entry){.suffix = {at, (size_t)(head / 2)},
                          .value = {value, (size_t)(p->body + end_of(p, place) - value)},
                          .apart = head % 2 != 0,
                          .at = place,
                          .end = place + 1};
}

bool page_entry(const struct page *p, uint32_t at, struct entry *out)
{
    if (at >= p->n) return false;
    *out = entry_at(p, at);
    return true;
}

bool page_entry_before(const struct page *p, uint32_t end, struct entry *out)
{
    return end > 0 && page_entry(p, end - 1, out);
}

void page_put_key(const struct page *p, const struct entry *e, struct buf *out)
{
    buf_put(out, p->prefix.at, p->prefix.len);
    buf_put(out, e->suffix.at, e->suffix.len);
}

uint32_t page_middle(const struct page *p)
{
    uint32_t at = 1;

    while (at + 1 < p->n && start_of(p, at) < start_of(p, p->n) / 2)
        at++;
    return at;
}

/* ---- finding ---- */

static inline size_t shared(struct bytes a, struct bytes b)
{
    const size_t most = a.len < b.len ? a.len : b.len;
    size_t len = 0;

    while (len < most && a.at[len] == b.at[len])
        len++;
    return len;
}

static struct bytes behind(struct bytes b, size_t len)
{
    return (struct bytes){len > 0 ? b.at + len : b.at, b.len - len};
}

/* Compares two byte strings. The keys in a page are stored without their common prefix
 * and usually differ within a few bytes, so this loop is faster than a call to
 * memcmp(). */
static inline int compare(struct bytes a, struct bytes b)
{
    const size_t len = shared(a, b);

    return (len < a.len ? a.at[len] : -1) - (len < b.len ? b.at[len] : -1);
}

/* Loads 8 bytes and keeps the first `len` as a big-endian number, so that numbers compare
 * as the bytes do. */
static inline uint64_t head_at(const uint8_t *at, size_t len)
{
    static const uint64_t kept[] = {0,
                                    ~(~0ULL >> 8),
                                    ~(~0ULL >> 16),
                                    ~(~0ULL >> 24),
                                    ~(~0ULL >> 32),
                                    ~(~0ULL >> 40),
                                    ~(~0ULL >> 48),
                                    ~(~0ULL >> 56),
                                    ~0ULL};

    return load_u64be(at) & kept[len < sizeof(uint64_t) ? len : sizeof(uint64_t)];
}

/* Returns true if this page can be searched by comparing 8 key bytes at a time. That
 * search needs a page whose table of entry offsets uses u16. It also loads 8 bytes even
 * from a shorter key (head_at()), which must not read past the page. With at least three
 * entries, the offset table and the entry count provide 8 readable bytes after the last
 * entry. */
static inline bool has_heads(const struct page *p)
{
    return p->n >= 3 && p->size <= UINT16_MAX;
}

static inline bool has_prefix(const struct page *p, struct bytes key)
{
    const size_t len = p->prefix.len;

    if (LIKELY(has_heads(p) && len <= sizeof(uint64_t) && key.len >= sizeof(uint64_t)))
        return head_at(p->prefix.at, len) == head_at(key.at, len);
    return shared(p->prefix, key) == len;
}

struct sought {
    /* The search key without the prefix that all keys in the page share. */
    struct bytes rest;
    uint64_t head; /* The first 8 bytes of `rest`, padded with zeros. */
    bool too;      /* Count an entry that equals the search key as being before that key. */
};

static inline struct sought sought_of(struct bytes key, size_t prefix_len, bool too)
{
    struct sought s = {.rest = behind(key, prefix_len), .too = too};

    if (s.rest.len >= sizeof s.head)
        s.head = load_u64be(s.rest.at);
    else if (key.len >= sizeof s.head && s.rest.len > 0)
        s.head = load_u64be(key.at + key.len - sizeof s.head) << (64 - 8 * s.rest.len);
    else
        for (size_t i = 0; i < s.rest.len; i++)
            s.head |= (uint64_t)s.rest.at[i] << (56 - 8 * i);
    return s;
}

static NOT_INLINED uint32_t is_before_by_rest(struct bytes suffix, struct bytes rest, bool too)
{
    if (suffix.len <= sizeof(uint64_t) || rest.len <= sizeof(uint64_t))
        return suffix.len < rest.len + too;
    return bytes_compare(suffix, rest) < (int)too;
}

/* Returns 1 if the entry at `at` is before the search key, else 0. The first 8 bytes
 * usually decide, and comparing them needs no unpredictable branch. */
static inline uint32_t is_before(const uint8_t *at, const struct sought *s)
{
    const size_t len = (size_t)load_varint(&at) / 2;
    const uint64_t head = head_at(at, len);

    if (UNLIKELY(head == s->head))
        return is_before_by_rest((struct bytes){at, len}, s->rest, s->too);
    return head < s->head;
}

static inline const uint8_t *entry_begin(const struct page *p, size_t place)
{
    return p->body + (place > 0 ? load_u16le(p->ends + (place - 1) * sizeof(uint16_t)) : 0);
}

static NOT_INLINED uint32_t search_slowly(const struct page *p, struct bytes key, bool too)
{
    uint32_t at = 0;

    if (!has_prefix(p, key)) return compare(key, p->prefix) < 0 ? 0 : p->n;
    const struct bytes rest = behind(key, p->prefix.len);
    while (at < p->n && compare(entry_at(p, at).suffix, rest) < (int)too)
        at++;
    return at;
}

/* Returns the number of entries before `key`. If `too` is true, an entry equal to the key
 * is counted as well, and the result may be 1 instead of 0, because both select the first
 * child of an interior page. */
static inline uint32_t search(const struct page *p, struct bytes key, bool too, uint32_t guess)
{
    uint32_t low = 0, n = p->n;

    if (UNLIKELY(!has_heads(p) || !has_prefix(p, key))) return search_slowly(p, key, too);
    const struct sought s = sought_of(key, p->prefix.len, too);
    if (guess != PAGE_NO_GUESS) {
        const uint32_t at = guess < n ? guess : n;
        const uint32_t here = at < n && is_before(entry_begin(p, at), &s);
        const uint32_t before = at <= (uint32_t)too || is_before(entry_begin(p, at - 1), &s);
        if (before > here) return at;
    }
    for (; n > 1; n -= n / 2)
        low += n / 2 & -is_before(entry_begin(p, low + n / 2), &s);
    return low > 0 ? low + 1 : is_before(p->body, &s);
}

uint32_t page_seek(const struct page *p, struct bytes key, uint32_t guess)
{
    return search(p, key, false, guess);
}

uint32_t page_find_below(const struct page *p, struct bytes key, uint32_t guess)
{
    const uint32_t end = search(p, key, true, guess + (guess != PAGE_NO_GUESS));

    return end > 0 ? end - 1 : 0;
}

bool page_has_prefix(const struct page *p, struct bytes key)
{
    return has_prefix(p, key);
}

bool page_is_at(const struct page *p, const struct entry *e, struct bytes key)
{
    return key.len == p->prefix.len + e->suffix.len && has_prefix(p, key) &&
           bytes_equal(e->suffix, behind(key, p->prefix.len));
}

/* ---- counting ---- */

static inline uint64_t count_at(const struct page *p, uint32_t at)
{
    const uint8_t *count = p->body + end_of(p, at) - count_bytes(p);

    return p->level == 1 ? load_u16le(count) : load_u64le(count);
}

uint64_t page_below_number(const struct page *p, uint32_t at)
{
    const uint8_t *value = p->body + start_of(p, at);
    const size_t suffix_len = (size_t)load_varint(&value) / 2;

    value += suffix_len;
    return load_varint(&value);
}

uint64_t page_below_count(const struct page *p, uint32_t at)
{
    return count_at(p, at);
}

struct bytes page_below_value(const struct page *p, struct below below,
                              uint8_t room[BELOW_BYTES_MAX])
{
    const size_t len = store_varint(room, below.number);

    store_u64le(room + len, below.count);
    return (struct bytes){room, len + count_bytes(p)};
}

struct bytes page_count_at(const struct page *p, uint32_t at)
{
    return (struct bytes){p->body + end_of(p, at) - count_bytes(p), count_bytes(p)};
}

uint64_t page_count(const struct page *p, uint32_t from, uint32_t to)
{
    uint64_t count = 0;

    if (p->level == 0) return to - from;
    /* One loop for each width of the counts keeps that test out of the loops. */
    if (p->level == 1)
        for (size_t i = from; i < to; i++)
            count += load_u16le(p->body + end_of(p, i) - sizeof(uint16_t));
    else
        for (size_t i = from; i < to; i++)
            count += load_u64le(p->body + end_of(p, i) - sizeof(uint64_t));
    return count;
}

/* Sum the children's counts from the nearer end of the page, because lists that serve as
 * queues access only their first and last elements. */
uint32_t page_find_rank(const struct page *p, uint64_t count, uint64_t *rank)
{
    uint64_t before = 0;
    uint32_t at = 0;

    if (*rank < count / 2) {
        for (; at + 1 < p->n && before + count_at(p, at) <= *rank; at++)
            before += count_at(p, at);
    } else {
        at = p->n - 1;
        for (before = count - count_at(p, at); at > 0 && before > *rank;)
            before -= count_at(p, --at);
    }
    *rank -= before;
    return at;
}

/* ---- editing ---- */

struct writer {
    struct buf *out;
    size_t prefix_len, body;
    uint32_t n, ends[PAGE_ENTRIES_MAX];
};

static const struct bytes nothing = {NULL, 0};

/* Starts building a page on the same tree level as `like`. The common prefix of the new
 * page's keys is `prefix` followed by `more`. */
static void begin(struct writer *w, struct buf *out, const struct page *like, struct bytes prefix,
                  struct bytes more)
{
    w->out = out;
    w->prefix_len = prefix.len + more.len;
    w->n = 0;
    out->len = 0;
    buf_reserve(out, like->size + ENTRY_USUAL_BYTES);
    buf_put_u8(out, like->level);
    buf_put_varint(out, w->prefix_len);
    buf_put(out, prefix.at, prefix.len);
    buf_put(out, more.at, more.len);
    w->body = out->len;
}

static void put_entry(struct writer *w, struct bytes suffix, struct bytes more, struct bytes value,
                      bool apart)
{
    check(w->n < PAGE_ENTRIES_MAX);
    buf_put_varint(w->out, (suffix.len + more.len) * 2 + apart);
    buf_put(w->out, suffix.at, suffix.len);
    buf_put(w->out, more.at, more.len);
    buf_put(w->out, value.at, value.len);
    w->ends[w->n++] = (uint32_t)(w->out->len - w->body);
}

/* Copies the entries [from, to) of `source` into the page being built. Keys are stored
 * without their page's common prefix, so they are re-encoded if the new page's prefix has
 * a different length. */
static void copy(struct writer *w, const struct page *source, uint32_t from, uint32_t to)
{
    /* A local copy tells the compiler that the writes below cannot change these
     * fields. */
    const struct page page = *source, *p = &page;

    if (w->prefix_len == p->prefix.len) {
        const uint32_t start = start_of(p, from);
        const uint32_t shift = (uint32_t)(w->out->len - w->body) - start;
        uint32_t *ends = w->ends + w->n;

        w->n += to - from;
        check(w->n <= PAGE_ENTRIES_MAX);
        buf_put(w->out, p->body + start, start_of(p, to) - start);
        for (size_t i = from; i < to; i++)
            *ends++ = end_of(p, i) + shift;
        return;
    }
    const size_t both = w->prefix_len < p->prefix.len ? w->prefix_len : p->prefix.len;
    for (uint32_t i = from; i < to; i++) {
        const struct entry e = entry_at(p, i);
        put_entry(w, behind(p->prefix, both), behind(e.suffix, w->prefix_len - both), e.value,
                  e.apart);
    }
}

static void finish(const struct writer *w)
{
    const size_t n = w->n, each = page_end_bytes(w->out->len + (n + 1) * sizeof(uint16_t));
    uint8_t *ends = buf_extend(w->out, n * each);

    if (each == sizeof(uint16_t))
        for (size_t i = 0; i < n; i++)
            store_u16le(ends + i * sizeof(uint16_t), (uint16_t)w->ends[i]);
    else
        for (size_t i = 0; i < n; i++)
            store_u32le(ends + i * sizeof(uint32_t), w->ends[i]);
    buf_put_u16(w->out, (uint16_t)n);
}

/* The fast path for a change that keeps the common prefix of the page's keys. Builds a copy
 * of `p` with the entry `e`, or returns false if that change is not an edit. */
static bool copy_with(struct buf *out, const struct page *p, const struct entry *e)
{
    uint8_t buffer[PAGE_EDIT_BYTES_MAX];
    struct page_edit edit;

    if (!page_edit_put(&edit, p, e, buffer)) return false;
    page_edit_copy(out, page_bytes(p), &edit);
    return true;
}

void page_new(struct buf *out, uint8_t level)
{
    struct writer w;

    begin(&w, out, &(struct page){.level = level}, nothing, nothing);
    finish(&w);
}

void page_put(struct buf *out, const struct page *p, uint32_t at, uint32_t end, struct bytes key,
              struct bytes value, bool apart)
{
    const bool alone = at == 0 && end == p->n, keeps = !alone && has_prefix(p, key);
    const size_t len = alone ? key.len : keeps ? p->prefix.len : shared(p->prefix, key);
    const struct entry e = {behind(key, len), value, apart, at, end};
    struct writer w;

    if (keeps && copy_with(out, p, &e)) return;
    begin(&w, out, p, (struct bytes){key.at, len}, nothing);
    copy(&w, p, 0, at);
    put_entry(&w, e.suffix, nothing, value, apart);
    copy(&w, p, end, p->n);
    finish(&w);
}

void page_set(struct buf *out, const struct page *p, uint32_t at, uint32_t end, struct bytes value,
              bool apart)
{
    const struct entry e = {entry_at(p, at).suffix, value, apart, at, end};
    struct writer w;

    if (copy_with(out, p, &e)) return;
    begin(&w, out, p, p->prefix, nothing);
    copy(&w, p, 0, at);
    put_entry(&w, e.suffix, nothing, value, apart);
    copy(&w, p, end, p->n);
    finish(&w);
}

void page_cut(struct buf *out, const struct page *p, uint32_t at, uint32_t end)
{
    struct page_edit edit;
    struct writer w;

    if (page_edit_cut(&edit, p, at, end)) {
        page_edit_copy(out, page_bytes(p), &edit);
        return;
    }
    begin(&w, out, p, p->prefix, nothing);
    copy(&w, p, 0, at);
    copy(&w, p, end, p->n);
    finish(&w);
}

void page_without(struct buf *out, const struct page *p, const bool *gone)
{
    struct writer w;

    begin(&w, out, p, p->prefix, nothing);
    for (uint32_t from = 0, to = 0; from < p->n; from = ++to) {
        while (to < p->n && !gone[to])
            to++;
        if (from < to) copy(&w, p, from, to);
    }
    finish(&w);
}

void page_leaf(struct buf *out, struct bytes prefix, struct bytes elements)
{
    struct cursor in = cursor_of(elements);
    struct bytes key, value;
    struct writer w;

    begin(&w, out, &(struct page){.size = (uint32_t)elements.len}, prefix, nothing);
    while (get_blob(&in, &key) && get_blob(&in, &value))
        put_entry(&w, behind(key, prefix.len), nothing, value, false);
    finish(&w);
}

/* The keys are sorted, so the common prefix of the first and last key is common to
 * all. */
void page_part(struct buf *out, const struct page *p, uint32_t from, uint32_t to)
{
    const struct bytes first = entry_at(p, from).suffix;
    const size_t more = shared(first, entry_at(p, to - 1).suffix);
    struct writer w;

    begin(&w, out, p, p->prefix, (struct bytes){first.at, more});
    copy(&w, p, from, to);
    finish(&w);
}

void page_join(struct buf *out, const struct page *a, const struct page *b, struct bytes first)
{
    const struct entry e = entry_at(b, 0);
    struct bytes prefix = {a->prefix.at, shared(a->prefix, b->prefix)};
    struct writer w;

    prefix.len = shared(prefix, first);
    begin(&w, out, a, prefix, nothing);
    copy(&w, a, 0, a->n);
    put_entry(&w, behind(first, prefix.len), nothing, e.value, e.apart);
    copy(&w, b, 1, b->n);
    finish(&w);
}

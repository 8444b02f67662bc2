/* SPDX-License-Identifier: Apache-2.0 */
#include "tree/page.h"

enum {
    ENDS_TRIED_MIN = 16, /* entries of a page */
    ENTRY_USUAL_BYTES = 48,
};

static size_t end_bytes(size_t page_size)
{
    return page_size > UINT16_MAX ? sizeof(uint32_t) : sizeof(uint16_t);
}

static size_t count_bytes(const struct page *p)
{
    return p->level == 1 ? sizeof(uint16_t) : sizeof(uint64_t);
}

bool page_open(struct bytes in, struct page *out)
{
    struct cursor c = cursor_of(in);
    uint8_t level;
    uint64_t len;

    if (in.len > UINT32_MAX || !get_u8(&c, &level) || !get_varint(&c, &len) ||
        len > cursor_left(&c))
        return false;
    const struct bytes prefix = {c.at, (size_t)len};
    c.at += len;
    const uint32_t n = load_u16le(in.at + in.len - sizeof(uint16_t));
    const size_t tail = n * end_bytes(in.len) + sizeof(uint16_t);
    if (tail > cursor_left(&c)) return false;
    *out = (struct page){level, n, (uint32_t)in.len, prefix, c.at, in.at + in.len - tail};
    return true;
}

struct bytes page_bytes(const struct page *p)
{
    const uint8_t *end = p->ends + p->n * end_bytes(p->size) + sizeof(uint16_t);

    return (struct bytes){end - p->size, p->size};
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
        return head % 2 == 0 && get_varint(&c, &number) &&
               cursor_left(&c) == count_bytes(p);
    return head % 2 == 0 || (get_varint(&c, &number) && get_varint(&c, &length));
}

bool page_is_sound(struct bytes in)
{
    struct page p;
    struct bytes suffix = {NULL, 0};

    if (!page_open(in, &p) || p.n >= PAGE_ENTRIES_MAX) return false;
    for (uint32_t i = 0; i < p.n; i++) {
        const struct bytes before = suffix;
        if (!entry_is_sound(&p, i, &suffix)) return false;
        if (i > 0 && bytes_compare(before, suffix) >= 0) return false;
    }
    return p.body + start_of(&p, p.n) == p.ends && (p.level == 0 || p.n > 0);
}

/* Pages were found to be sound, and are searched by each command: so nothing is looked at twice. */
static inline uint64_t number_at(const uint8_t **at)
{
    uint64_t v = *(*at)++;

    if (LIKELY(v < 0x80)) return v;
    v &= 0x7f;
    for (uint32_t shift = 7;; shift += 7) {
        const uint8_t byte = *(*at)++;
        v |= (uint64_t)(byte & 0x7f) << shift;
        if (byte < 0x80) return v;
    }
}

static inline struct entry entry_at(const struct page *p, uint32_t place)
{
    const uint8_t *at = p->body + start_of(p, place);
    const uint64_t head = number_at(&at);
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

/* Suffixes differ within a few bytes, which is sooner than memcmp() is called. */
static inline int compare(struct bytes a, struct bytes b)
{
    const size_t len = shared(a, b);

    return (len < a.len ? a.at[len] : -1) - (len < b.len ? b.at[len] : -1);
}

struct sought {
    struct bytes rest; /* of the key, behind the page's prefix */
    uint64_t head;     /* its first eight bytes, filled up with zeros */
    bool too;          /* an equal key counts as one before it */
};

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

/* Eight bytes decide as a rule, and no branch has to be guessed for them.  They can be read behind any suffix of a
 * page with three entries, whose ends take as many. */
static inline bool is_before(const struct page *p, uint32_t place, const struct sought *s)
{
    const uint8_t *at = p->body + start_of(p, place);
    const size_t len = (size_t)number_at(&at) / 2;
    const uint64_t head = LIKELY(p->n >= 3) ? head_at(at, len) : s->head;

    if (UNLIKELY(head == s->head))
        return compare((struct bytes){at, len}, s->rest) < (int)s->too;
    return head < s->head;
}

/* The number of entries before the key; `too`: with the one that has it.  The ends are tried first: queues ask for
 * nothing else. */
static inline uint32_t search(const struct page *p, struct bytes key, bool too)
{
    uint32_t low = 0, n = p->n;

    if (shared(p->prefix, key) < p->prefix.len)
        return compare(key, p->prefix) < 0 ? 0 : p->n;
    struct sought s = {.rest = behind(key, p->prefix.len), .too = too};
    if (s.rest.len >= sizeof s.head)
        s.head = load_u64be(s.rest.at);
    else
        for (size_t i = 0; i < s.rest.len; i++)
            s.head |= (uint64_t)s.rest.at[i] << (56 - 8 * i);
    if (n > ENDS_TRIED_MIN && is_before(p, n - 2, &s))
        return n - !is_before(p, n - 1, &s);
    if (n > ENDS_TRIED_MIN && !is_before(p, 1, &s)) return is_before(p, 0, &s);
    for (; n > 1; n -= n / 2)
        low += is_before(p, low + n / 2, &s) * (n / 2);
    return low + (n == 1 && is_before(p, low, &s));
}

uint32_t page_seek(const struct page *p, struct bytes key)
{
    return search(p, key, false);
}

uint32_t page_find_below(const struct page *p, struct bytes key)
{
    const uint32_t end = search(p, key, true);

    return end > 0 ? end - 1 : 0;
}

bool page_is_at(const struct page *p, const struct entry *e, struct bytes key)
{
    return shared(p->prefix, key) == p->prefix.len &&
           bytes_equal(e->suffix, behind(key, p->prefix.len));
}

/* ---- counting ---- */

static inline uint64_t count_at(const struct page *p, uint32_t at)
{
    const uint8_t *count = p->body + end_of(p, at) - count_bytes(p);

    return p->level == 1 ? load_u16le(count) : load_u64le(count);
}

struct below page_below(const struct page *p, uint32_t at)
{
    const uint8_t *value = entry_at(p, at).value.at;

    return (struct below){number_at(&value), count_at(p, at)};
}

struct bytes page_below_value(const struct page *p, struct below below,
                              uint8_t room[BELOW_BYTES_MAX])
{
    size_t len = 0;

    for (; below.number >= 0x80; below.number >>= 7)
        room[len++] = (uint8_t)(below.number | 0x80);
    room[len++] = (uint8_t)below.number;
    store_u64le(room + len, below.count);
    return (struct bytes){room, len + count_bytes(p)};
}

struct bytes page_count_at(const struct page *p, uint32_t at)
{
    return (struct bytes){p->body + end_of(p, at) - count_bytes(p), count_bytes(p)};
}

uint64_t page_count(const struct page *p, uint32_t upto)
{
    uint64_t count = 0;

    if (p->level == 0) return upto;
    for (uint32_t i = 0; i < upto; i++)
        count += count_at(p, i);
    return count;
}

/* From the nearer end: queues ask for nothing but ends. */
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

/* The prefix is in two parts, as are suffixes below. */
static void begin(struct writer *w, struct buf *out, const struct page *like,
                  struct bytes prefix, struct bytes more)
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

static void put_entry(struct writer *w, struct bytes suffix, struct bytes more,
                      struct bytes value, bool apart)
{
    check(w->n < PAGE_ENTRIES_MAX);
    buf_put_varint(w->out, (suffix.len + more.len) * 2 + apart);
    buf_put(w->out, suffix.at, suffix.len);
    buf_put(w->out, more.at, more.len);
    buf_put(w->out, value.at, value.len);
    w->ends[w->n++] = (uint32_t)(w->out->len - w->body);
}

/* Entries from one place to another, behind a prefix that may have another length. */
static void copy(struct writer *w, const struct page *source, uint32_t from, uint32_t to)
{
    const struct page page = *source, *p = &page; /* no store below can change this one */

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
        put_entry(w, behind(p->prefix, both), behind(e.suffix, w->prefix_len - both),
                  e.value, e.apart);
    }
}

static void finish(const struct writer *w)
{
    const size_t n = w->n, each = end_bytes(w->out->len + (n + 1) * sizeof(uint16_t));
    uint8_t *ends = buf_extend(w->out, n * each);

    if (each == sizeof(uint16_t))
        for (size_t i = 0; i < n; i++)
            store_u16le(ends + i * sizeof(uint16_t), (uint16_t)w->ends[i]);
    else
        for (size_t i = 0; i < n; i++)
            store_u32le(ends + i * sizeof(uint32_t), w->ends[i]);
    buf_put_u16(w->out, (uint16_t)n);
}

void page_new(struct buf *out, uint8_t level)
{
    struct writer w;

    begin(&w, out, &(struct page){.level = level}, nothing, nothing);
    finish(&w);
}

void page_put(struct buf *out, const struct page *p, uint32_t at, uint32_t end,
              struct bytes key, struct bytes value, bool apart)
{
    const size_t len = at == 0 && end == p->n ? key.len : shared(p->prefix, key);
    struct writer w;

    begin(&w, out, p, (struct bytes){key.at, len}, nothing);
    copy(&w, p, 0, at);
    put_entry(&w, behind(key, len), nothing, value, apart);
    copy(&w, p, end, p->n);
    finish(&w);
}

void page_set(struct buf *out, const struct page *p, uint32_t at, uint32_t end,
              struct bytes value, bool apart)
{
    const struct entry e = entry_at(p, at);
    struct writer w;

    if (end == e.end && value.len == e.value.len &&
        apart == e.apart) { /* nothing moves */
        const uint8_t *page = page_bytes(p).at;
        out->len = 0;
        buf_put(out, page, p->size);
        if (value.len > 0) memcpy(out->at + (e.value.at - page), value.at, value.len);
        return;
    }
    begin(&w, out, p, p->prefix, nothing);
    copy(&w, p, 0, at);
    put_entry(&w, e.suffix, nothing, value, apart);
    copy(&w, p, end, p->n);
    finish(&w);
}

void page_cut(struct buf *out, const struct page *p, uint32_t at, uint32_t end)
{
    struct writer w;

    begin(&w, out, p, p->prefix, nothing);
    copy(&w, p, 0, at);
    copy(&w, p, end, p->n);
    finish(&w);
}

/* All keys share what the first and the last one do. */
void page_part(struct buf *out, const struct page *p, uint32_t from, uint32_t to)
{
    const struct bytes first = entry_at(p, from).suffix;
    const size_t more = shared(first, entry_at(p, to - 1).suffix);
    struct writer w;

    begin(&w, out, p, p->prefix, (struct bytes){first.at, more});
    copy(&w, p, from, to);
    finish(&w);
}

void page_join(struct buf *out, const struct page *a, const struct page *b,
               struct bytes first)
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

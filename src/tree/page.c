/* SPDX-License-Identifier: Apache-2.0 */
#include "tree/page.h"

bool page_open(struct bytes in, struct page *out)
{
    struct cursor c = cursor_of(in);
    uint8_t level;
    struct bytes prefix;

    if (!get_u8(&c, &level) || !get_blob(&c, &prefix)) return false;
    *out = (struct page){level, prefix, {c.at, cursor_left(&c)}};
    return out->body.len <= UINT32_MAX;
}

static bool entry_decode(const struct page *p, uint32_t at, struct entry *out)
{
    struct cursor c = cursor_of(p->body);
    uint64_t length;

    c.at += at;
    if (!get_blob(&c, &out->suffix) || !get_varint(&c, &length)) return false;
    if (length / 2 > cursor_left(&c)) return false;
    if (!get_bytes(&c, (size_t)(length / 2), &out->value)) return false;
    out->apart = (length & 1) != 0;
    out->at = at;
    out->end = (uint32_t)(c.at - p->body.at);
    return true;
}

static bool below_decode(const struct entry *e, struct below *out)
{
    struct cursor c = cursor_of(e->value);

    return !e->apart && get_varint(&c, &out->number) && get_varint(&c, &out->count) &&
           cursor_left(&c) == 0;
}

bool page_is_sound(struct bytes in)
{
    struct page p;
    struct entry e = {0}, before;
    struct below below;

    if (!page_open(in, &p)) return false;
    while (e.end < p.body.len) {
        before = e;
        if (!entry_decode(&p, before.end, &e)) return false;
        if (e.at > 0 && bytes_compare(before.suffix, e.suffix) >= 0) return false;
        if (p.level > 0 && !below_decode(&e, &below)) return false;
    }
    return true;
}

/* Pages were found to be sound, and are walked over by each command: so nothing is looked at twice. */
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

static inline void entry_at(const struct page *p, uint32_t place, struct entry *out)
{
    const uint8_t *at = p->body.at + place;

    out->at = place;
    out->suffix.len = (size_t)number_at(&at);
    out->suffix.at = at;
    at += out->suffix.len;
    const uint64_t length = number_at(&at);
    out->apart = (length & 1) != 0;
    out->value = (struct bytes){at, (size_t)(length / 2)};
    out->end = (uint32_t)(at + out->value.len - p->body.at);
}

bool page_entry(const struct page *p, uint32_t at, struct entry *out)
{
    if (at == p->body.len) return false;
    entry_at(p, at, out);
    check(out->end <= p->body.len);
    return true;
}

bool page_entry_before(const struct page *p, uint32_t end, struct entry *out)
{
    if (end == 0) return false;
    for (out->end = 0; out->end < end;)
        entry_at(p, out->end, out);
    return true;
}

void page_put_key(const struct page *p, const struct entry *e, struct buf *out)
{
    buf_put(out, p->prefix.at, p->prefix.len);
    buf_put(out, e->suffix.at, e->suffix.len);
}

/* ---- finding ---- */

static size_t shared(struct bytes a, struct bytes b)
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

/* < 0, > 0: the key comes before or behind all that can be here; 0: its rest is to be compared. */
static int order_of(const struct page *p, struct bytes key, struct bytes *rest)
{
    const size_t len = shared(p->prefix, key);

    *rest = behind(key, len);
    if (len == p->prefix.len) return 0;
    if (len == key.len) return -1;
    return key.at[len] < p->prefix.at[len] ? -1 : 1;
}

/* Mostly the first byte tells. */
static inline int compare(struct bytes suffix, struct bytes rest)
{
    if (suffix.len > 0 && rest.len > 0 && suffix.at[0] != rest.at[0])
        return suffix.at[0] < rest.at[0] ? -1 : 1;
    return bytes_compare(suffix, rest);
}

uint32_t page_seek(const struct page *p, struct bytes key)
{
    struct bytes rest;
    struct entry e = {0};
    const int order = order_of(p, key, &rest);

    if (order != 0) return order < 0 ? 0 : (uint32_t)p->body.len;
    while (e.end < p->body.len) {
        entry_at(p, e.end, &e);
        if (compare(e.suffix, rest) >= 0) return e.at;
    }
    return e.end;
}

bool page_is_at(const struct page *p, const struct entry *e, struct bytes key)
{
    struct bytes rest;

    return order_of(p, key, &rest) == 0 && bytes_equal(e->suffix, rest);
}

struct below page_below(const struct entry *e)
{
    struct below below = {0};

    check(below_decode(e, &below));
    return below;
}

void page_find_below(const struct page *p, struct bytes key, struct entry *out)
{
    struct bytes rest;
    struct entry e;
    const int order = order_of(p, key, &rest);

    check(page_entry(p, 0, out));
    if (order < 0) return;
    while (out->end < p->body.len) {
        entry_at(p, out->end, &e);
        if (order == 0 && compare(e.suffix, rest) > 0) return;
        *out = e;
    }
}

uint64_t page_count(const struct page *p, uint32_t upto)
{
    struct entry e = {0};
    uint64_t count = 0;

    while (e.end < upto) {
        entry_at(p, e.end, &e);
        if (p->level == 0) {
            count++;
            continue;
        }
        const uint8_t *at = e.value.at;
        (void)number_at(&at);
        count += number_at(&at);
    }
    return count;
}

/* ---- editing ---- */

static void begin(struct buf *out, uint8_t level, struct bytes prefix)
{
    out->len = 0;
    buf_put_u8(out, level);
    buf_put_blob(out, prefix);
}

static void put_entry(struct buf *out, struct bytes suffix, struct bytes value,
                      bool apart)
{
    buf_put_blob(out, suffix);
    buf_put_varint(out, value.len * 2 + apart);
    buf_put(out, value.at, value.len);
}

/* Entries from one place to another, behind a prefix of another length. */
static void copy(struct buf *out, const struct page *p, uint32_t from, uint32_t to,
                 size_t prefix_len)
{
    if (prefix_len == p->prefix.len) {
        buf_put(out, p->body.at + from, to - from);
        return;
    }
    struct entry e = {.end = from};
    while (e.end < to) {
        check(page_entry(p, e.end, &e));
        if (prefix_len > p->prefix.len) {
            put_entry(out, behind(e.suffix, prefix_len - p->prefix.len), e.value,
                      e.apart);
            continue;
        }
        const struct bytes more = behind(p->prefix, prefix_len);
        buf_put_varint(out, more.len + e.suffix.len);
        buf_put(out, more.at, more.len);
        buf_put(out, e.suffix.at, e.suffix.len);
        buf_put_varint(out, e.value.len * 2 + e.apart);
        buf_put(out, e.value.at, e.value.len);
    }
}

void page_new(struct buf *out, uint8_t level)
{
    begin(out, level, (struct bytes){NULL, 0});
}

void page_put(struct buf *out, const struct page *p, uint32_t at, uint32_t end,
              struct bytes key, struct bytes value, bool apart)
{
    const bool alone = at == 0 && end == p->body.len;
    const size_t len = alone ? key.len : shared(p->prefix, key);

    buf_reserve(out, p->prefix.len + p->body.len + key.len + value.len + 32);
    begin(out, p->level, (struct bytes){key.at, len});
    copy(out, p, 0, at, len);
    put_entry(out, behind(key, len), value, apart);
    copy(out, p, end, (uint32_t)p->body.len, len);
}

void page_set(struct buf *out, const struct page *p, uint32_t at, uint32_t end,
              struct bytes value, bool apart)
{
    struct entry e;

    check(page_entry(p, at, &e));
    buf_reserve(out, p->prefix.len + p->body.len + value.len + 32);
    begin(out, p->level, p->prefix);
    copy(out, p, 0, at, p->prefix.len);
    put_entry(out, e.suffix, value, apart);
    copy(out, p, end, (uint32_t)p->body.len, p->prefix.len);
}

void page_cut(struct buf *out, const struct page *p, uint32_t at, uint32_t end)
{
    begin(out, p->level, p->prefix);
    copy(out, p, 0, at, p->prefix.len);
    copy(out, p, end, (uint32_t)p->body.len, p->prefix.len);
}

/* What the first and the last key share all between them do. */
void page_part(struct buf *out, const struct page *p, uint32_t from, uint32_t to)
{
    struct entry first, last;

    check(page_entry(p, from, &first) && page_entry_before(p, to, &last));
    const size_t more = shared(first.suffix, last.suffix);

    out->len = 0;
    buf_put_u8(out, p->level);
    buf_put_varint(out, p->prefix.len + more);
    buf_put(out, p->prefix.at, p->prefix.len);
    buf_put(out, first.suffix.at, more);
    copy(out, p, from, to, p->prefix.len + more);
}

void page_join(struct buf *out, const struct page *a, const struct page *b,
               struct bytes first)
{
    struct entry e;

    check(page_entry(b, 0, &e));
    size_t len = shared(a->prefix, b->prefix);
    const size_t with_first = shared(a->prefix, first);
    if (with_first < len) len = with_first;

    begin(out, a->level, (struct bytes){a->prefix.at, len});
    copy(out, a, 0, (uint32_t)a->body.len, len);
    put_entry(out, behind(first, len), e.value, e.apart);
    copy(out, b, e.end, (uint32_t)b->body.len, len);
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Validates, counts and builds single B+tree pages. page.h describes the format. */
#include "tree/page.h"

#include "tree/page_edit.h"

enum { ENTRY_USUAL_BYTES = 48 };

static bool is_valid_entry(const struct page *p, uint32_t at, struct bytes *suffix)
{
    const uint32_t start = page_entry_start(p, at), end = page_entry_end(p, at);
    uint64_t head, number, length;

    if (end <= start || end > (size_t)(p->end_offsets - p->body)) return false;
    struct cursor c = {p->body + start, p->body + end};
    if (!get_varint(&c, &head) || head / 2 > cursor_remaining(&c)) return false;
    if (!get_bytes(&c, (size_t)(head / 2), suffix)) return false;
    const size_t key_len = p->prefix.len + suffix->len;
    if (key_len > PAGE_LONG_KEY_BYTES) return false;
    if (p->level > 0)
        return head % 2 == 0 && get_varint(&c, &number) &&
               cursor_remaining(&c) == page_count_width(p);
    if (key_len == PAGE_LONG_KEY_BYTES &&
        (!get_varint(&c, &number) || !get_varint(&c, &length) || length > UINT32_MAX))
        return false;
    return head % 2 == 0 || (get_varint(&c, &number) && get_varint(&c, &length));
}

static bool is_valid_frame(struct bytes in)
{
    struct cursor c = cursor_of(in);
    struct bytes prefix;
    uint8_t level;

    if (in.len > UINT32_MAX || !get_u8(&c, &level) || !get_blob(&c, &prefix)) return false;
    const uint32_t n = load_u16le(in.at + in.len - sizeof(uint16_t));
    return n < PAGE_ENTRIES_MAX &&
           n * page_offset_width(in.len) + sizeof(uint16_t) <= cursor_remaining(&c);
}

bool page_is_valid(struct bytes in)
{
    struct bytes suffix = {NULL, 0};

    if (!is_valid_frame(in)) return false;
    const struct page p = page_open(in);
    for (uint32_t i = 0; i < p.n; i++) {
        const struct bytes before = suffix;
        if (!is_valid_entry(&p, i, &suffix)) return false;
        const bool may_repeat = p.prefix.len + suffix.len == PAGE_LONG_KEY_BYTES;
        if (i > 0 && bytes_compare(before, suffix) >= (int)may_repeat) return false;
    }
    return p.body + page_entry_start(&p, p.n) == p.end_offsets && (p.level == 0 || p.n > 0);
}

void page_append_full_key(const struct page *p, const struct page_entry *e, struct buf *out)
{
    buf_put(out, p->prefix.at, p->prefix.len);
    buf_put(out, e->suffix.at, e->suffix.len);
}

void page_copy_key_start(const struct page *p, const struct page_entry *e, uint8_t *out, size_t len)
{
    const size_t from_prefix = len < p->prefix.len ? len : p->prefix.len;

    check(len - from_prefix <= e->suffix.len);
    memcpy(out, p->prefix.at, from_prefix);
    memcpy(out + from_prefix, e->suffix.at, len - from_prefix);
}

uint32_t page_split_position(const struct page *p)
{
    uint32_t at = 1;

    while (at + 1 < p->n && page_entry_start(p, at) < page_entry_start(p, p->n) / 2)
        at++;
    return at;
}

/* ---- counting ---- */

struct bytes page_encode_child(const struct page *p, struct page_child child,
                               uint8_t scratch[PAGE_CHILD_BYTES_MAX])
{
    const size_t len = store_varint(scratch, child.number);

    store_u64le(scratch + len, child.count);
    return (struct bytes){scratch, len + page_count_width(p)};
}

uint64_t page_count_elements(const struct page *p, uint32_t from, uint32_t to)
{
    uint64_t count = 0;

    if (p->level == 0) return to - from;
    /* The width of the element counts depends on the level. Separate loops avoid testing the level
     * for every entry. */
    if (p->level == 1)
        for (size_t i = from; i < to; i++)
            count += load_u16le(p->body + page_entry_end(p, i) - sizeof(uint16_t));
    else
        for (size_t i = from; i < to; i++)
            count += load_u64le(p->body + page_entry_end(p, i) - sizeof(uint64_t));
    return count;
}

/* Sum the children's counts from the nearer end of the page, because lists that serve as
 * queues access only their first and last elements. */
uint32_t page_find_child_by_rank(const struct page *p, uint64_t count, uint64_t *rank)
{
    uint64_t before = 0;
    uint32_t at = 0;

    if (*rank < count / 2) {
        for (; at + 1 < p->n && before + page_child_element_count(p, at) <= *rank; at++)
            before += page_child_element_count(p, at);
    } else {
        at = p->n - 1;
        for (before = count - page_child_element_count(p, at); at > 0 && before > *rank;)
            before -= page_child_element_count(p, --at);
    }
    *rank -= before;
    return at;
}

/* ---- editing ---- */

static inline size_t shared_prefix_len(struct bytes a, struct bytes b)
{
    const size_t max_len = a.len < b.len ? a.len : b.len;
    size_t len = 0;

    while (len < max_len && a.at[len] == b.at[len])
        len++;
    return len;
}

static struct bytes skip_prefix(struct bytes b, size_t len)
{
    return (struct bytes){len > 0 ? b.at + len : b.at, b.len - len};
}

struct page_builder {
    struct buf *out;
    size_t prefix_len, body;
    uint32_t n, ends[PAGE_ENTRIES_MAX];
};

static const struct bytes no_bytes = {NULL, 0};

/* Starts building a page on the same tree level as `like`. The common prefix of the new
 * page's keys is `prefix` followed by `more`. */
static void begin_page(struct page_builder *w, struct buf *out, const struct page *like,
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

static void put_entry(struct page_builder *w, struct bytes suffix, struct bytes more,
                      struct bytes value, bool is_external)
{
    check(w->n < PAGE_ENTRIES_MAX);
    buf_put_varint(w->out, (suffix.len + more.len) * 2 + is_external);
    buf_put(w->out, suffix.at, suffix.len);
    buf_put(w->out, more.at, more.len);
    buf_put(w->out, value.at, value.len);
    w->ends[w->n++] = (uint32_t)(w->out->len - w->body);
}

/* Copies the entries [from, to) of `source` into the page being built. Keys are stored
 * without their page's common prefix, so they are re-encoded if the new page's prefix has
 * a different length. */
static void copy_entries(struct page_builder *w, const struct page *source, uint32_t from,
                         uint32_t to)
{
    /* A local copy tells the compiler that the writes below cannot change these
     * fields. */
    const struct page page = *source, *p = &page;

    if (w->prefix_len == p->prefix.len) {
        const uint32_t start = page_entry_start(p, from);
        const uint32_t shift = (uint32_t)(w->out->len - w->body) - start;
        uint32_t *ends = w->ends + w->n;

        w->n += to - from;
        check(w->n <= PAGE_ENTRIES_MAX);
        buf_put(w->out, p->body + start, page_entry_start(p, to) - start);
        for (size_t i = from; i < to; i++)
            *ends++ = page_entry_end(p, i) + shift;
        return;
    }
    const size_t both = w->prefix_len < p->prefix.len ? w->prefix_len : p->prefix.len;
    for (uint32_t i = from; i < to; i++) {
        const struct page_entry e = page_entry_at(p, i);
        put_entry(w, skip_prefix(p->prefix, both), skip_prefix(e.suffix, w->prefix_len - both),
                  e.value, e.is_external);
    }
}

static void finish_page(const struct page_builder *w)
{
    const size_t n = w->n,
                 offset_width = page_offset_width(w->out->len + (n + 1) * sizeof(uint16_t));
    uint8_t *ends = buf_extend(w->out, n * offset_width);

    if (offset_width == sizeof(uint16_t))
        for (size_t i = 0; i < n; i++)
            store_u16le(ends + i * sizeof(uint16_t), (uint16_t)w->ends[i]);
    else
        for (size_t i = 0; i < n; i++)
            store_u32le(ends + i * sizeof(uint32_t), w->ends[i]);
    buf_put_u16(w->out, (uint16_t)n);
}

/* Builds a copy of `p` with the entry `e`. This is the fast path for a small change that keeps the
 * common prefix of the page's keys (page_edit.h). Returns false for any other change. */
static bool try_copy_with_edit(struct buf *out, const struct page *p, const struct page_entry *e)
{
    uint8_t buffer[PAGE_EDIT_BYTES_MAX];
    struct page_edit edit;

    if (!page_edit_for_put(&edit, p, e, buffer)) return false;
    page_edit_apply_to_copy(out, page_bytes(p), &edit);
    return true;
}

void page_build_empty(struct buf *out, uint8_t level)
{
    struct page_builder w;

    begin_page(&w, out, &(struct page){.level = level}, no_bytes, no_bytes);
    finish_page(&w);
}

void page_build_with_entry(struct buf *out, const struct page *p, uint32_t at, uint32_t end,
                           struct bytes key, struct bytes value, bool is_external)
{
    const bool is_only_entry = at == 0 && end == p->n,
               keeps_prefix = !is_only_entry && page_has_prefix(p, key);
    const size_t len = is_only_entry  ? key.len
                       : keeps_prefix ? p->prefix.len
                                      : shared_prefix_len(p->prefix, key);
    const struct page_entry e = {skip_prefix(key, len), value, is_external, at, end};
    struct page_builder w;

    if (keeps_prefix && try_copy_with_edit(out, p, &e)) return;
    begin_page(&w, out, p, (struct bytes){key.at, len}, no_bytes);
    copy_entries(&w, p, 0, at);
    put_entry(&w, e.suffix, no_bytes, value, is_external);
    copy_entries(&w, p, end, p->n);
    finish_page(&w);
}

void page_build_with_value(struct buf *out, const struct page *p, uint32_t at, uint32_t end,
                           struct bytes value, bool is_external)
{
    const struct page_entry e = {page_entry_at(p, at).suffix, value, is_external, at, end};
    struct page_builder w;

    if (try_copy_with_edit(out, p, &e)) return;
    begin_page(&w, out, p, p->prefix, no_bytes);
    copy_entries(&w, p, 0, at);
    put_entry(&w, e.suffix, no_bytes, value, is_external);
    copy_entries(&w, p, end, p->n);
    finish_page(&w);
}

void page_build_without_range(struct buf *out, const struct page *p, uint32_t at, uint32_t end)
{
    struct page_edit edit;
    struct page_builder w;

    if (page_edit_for_remove(&edit, p, at, end)) {
        page_edit_apply_to_copy(out, page_bytes(p), &edit);
        return;
    }
    begin_page(&w, out, p, p->prefix, no_bytes);
    copy_entries(&w, p, 0, at);
    copy_entries(&w, p, end, p->n);
    finish_page(&w);
}

void page_build_without_marked(struct buf *out, const struct page *p, const bool *is_removed)
{
    struct page_builder w;

    begin_page(&w, out, p, p->prefix, no_bytes);
    for (uint32_t from = 0, to = 0; from < p->n; from = ++to) {
        while (to < p->n && !is_removed[to])
            to++;
        if (from < to) copy_entries(&w, p, from, to);
    }
    finish_page(&w);
}

void page_build_leaf(struct buf *out, struct bytes prefix, struct bytes elements)
{
    struct cursor in = cursor_of(elements);
    struct bytes key, value;
    struct page_builder w;

    begin_page(&w, out, &(struct page){.size = (uint32_t)elements.len}, prefix, no_bytes);
    while (get_blob(&in, &key) && get_blob(&in, &value))
        put_entry(&w, skip_prefix(key, prefix.len), no_bytes, value, false);
    finish_page(&w);
}

/* The keys are sorted, so the common prefix of the first and last key is common to
 * all. */
void page_build_from_range(struct buf *out, const struct page *p, uint32_t from, uint32_t to)
{
    const struct bytes first = page_entry_at(p, from).suffix;
    const size_t more = shared_prefix_len(first, page_entry_at(p, to - 1).suffix);
    struct page_builder w;

    begin_page(&w, out, p, p->prefix, (struct bytes){first.at, more});
    copy_entries(&w, p, from, to);
    finish_page(&w);
}

void page_build_merged(struct buf *out, const struct page *a, const struct page *b,
                       struct bytes first)
{
    const struct page_entry e = page_entry_at(b, 0);
    struct bytes prefix = {a->prefix.at, shared_prefix_len(a->prefix, b->prefix)};
    struct page_builder w;

    prefix.len = shared_prefix_len(prefix, first);
    begin_page(&w, out, a, prefix, no_bytes);
    copy_entries(&w, a, 0, a->n);
    put_entry(&w, skip_prefix(first, prefix.len), no_bytes, e.value, e.is_external);
    copy_entries(&w, b, 1, b->n);
    finish_page(&w);
}

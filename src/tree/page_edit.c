/* SPDX-License-Identifier: Apache-2.0 */
/* Creates and applies the edits of page_edit.h. An edit that changes the size of a page is
 * created only for a page whose table of end offsets uses u16, before and after the edit. */
#include "tree/page_edit.h"

enum { END_BYTES = sizeof(uint16_t) };

static inline uint32_t start_of(const uint8_t *ends, size_t at)
{
    return at > 0 ? load_u16le(ends + (at - 1) * END_BYTES) : 0;
}

bool page_edit_cut(struct page_edit *out, const struct page *p, uint32_t at, uint32_t end)
{
    if (p->size > UINT16_MAX) return false;
    const uint32_t from = start_of(p->ends, at);

    *out = (struct page_edit){.offset = (uint32_t)(p->body - page_bytes(p).at) + from,
                              .cut = start_of(p->ends, end) - from,
                              .at = (uint16_t)at,
                              .gone = (uint16_t)(end - at)};
    return true;
}

bool page_edit_put(struct page_edit *out, const struct page *p, const struct entry *e,
                   uint8_t buffer[PAGE_EDIT_BYTES_MAX])
{
    const size_t head_len = store_varint(buffer, e->suffix.len * 2 + e->apart);
    const size_t len = head_len + e->suffix.len + e->value.len;

    if (len > PAGE_EDIT_BYTES_MAX || p->size + len + END_BYTES > UINT16_MAX) return false;
    check(page_edit_cut(out, p, e->at, e->end));
    if (e->suffix.len > 0) memcpy(buffer + head_len, e->suffix.at, e->suffix.len);
    if (e->value.len > 0) memcpy(buffer + head_len + e->suffix.len, e->value.at, e->value.len);
    out->with = (struct bytes){buffer, len};
    return true;
}

/* Adds `shift`, which may be negative, to `n` end offsets. Each result fits into 16 bits, so
 * one 64-bit addition can change four offsets. */
static inline void shift_ends(uint8_t *ends, size_t n, uint64_t shift)
{
    for (; n >= 4; n -= 4, ends += sizeof(uint64_t))
        store_u64le(ends, load_u64le(ends) + shift * UINT64_C(0x0001000100010001));
    for (; n > 0; n--, ends += END_BYTES)
        store_u16le(ends, (uint16_t)(load_u16le(ends) + shift));
}

/* Two ranges move: `middle` is the later entries with the end offsets of the earlier
 * entries, and `last` is the end offsets of the later entries. */
static void splice(uint8_t *to, struct bytes page, const struct page_edit *e)
{
    const size_t n = load_u16le(page.at + page.len - END_BYTES);
    const size_t later = n - e->at - e->gone, added = e->with.len > 0;
    const uint8_t *ends = page.at + page.len - (n + 1) * END_BYTES;
    const uint8_t *middle = page.at + e->offset + e->cut;
    const uint8_t *last = ends + (n - later) * END_BYTES;
    const size_t middle_len = (size_t)(ends - middle) + (size_t)e->at * END_BYTES;
    const size_t end = start_of(ends, e->at) + e->with.len;
    uint8_t *const to_middle = to + e->offset + e->with.len;
    uint8_t *const to_last = to_middle + middle_len + added * END_BYTES;
    const bool grows = e->with.len > e->cut;

    check(e->at + added + later < PAGE_ENTRIES_MAX);
    if (grows) memmove(to_last, last, later * END_BYTES);
    memmove(to_middle, middle, middle_len);
    if (!grows) memmove(to_last, last, later * END_BYTES);
    if (added > 0) store_u16le(to_middle + middle_len, (uint16_t)end);
    shift_ends(to_last, later, (uint64_t)e->with.len - e->cut);
    store_u16le(to_last + later * END_BYTES, (uint16_t)(e->at + added + later));
}

void page_edit_apply(uint8_t *to, struct bytes page, const struct page_edit *e)
{
    const bool overwrites = page_edit_overwrites(e);

    if (to != page.at) memcpy(to, page.at, overwrites ? page.len : e->offset);
    if (!overwrites) splice(to, page, e);
    if (e->with.len > 0) memmove(to + e->offset, e->with.at, e->with.len);
}

void page_edit_copy(struct buf *out, struct bytes page, const struct page_edit *e)
{
    out->len = 0;
    page_edit_apply(buf_extend(out, page_edit_size(e, page.len)), page, e);
}

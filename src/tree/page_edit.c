/* SPDX-License-Identifier: Apache-2.0 */
/* Creates and applies the edits of page_edit.h. An edit that changes the size of a page is
 * created only for a page whose table of end offsets uses u16, before and after the edit. */
#include "tree/page_edit.h"

enum { OFFSET_BYTES = sizeof(uint16_t) };

static inline uint32_t entry_start_offset(const uint8_t *ends, size_t at)
{
    return at > 0 ? load_u16le(ends + (at - 1) * OFFSET_BYTES) : 0;
}

bool page_edit_for_remove(struct page_edit *out, const struct page *p, uint32_t at, uint32_t end)
{
    if (p->size > UINT16_MAX) return false;
    const uint32_t from = entry_start_offset(p->end_offsets, at);

    *out = (struct page_edit){.offset = (uint32_t)(p->body - page_bytes(p).at) + from,
                              .removed_bytes = entry_start_offset(p->end_offsets, end) - from,
                              .position = (uint16_t)at,
                              .n_removed = (uint16_t)(end - at)};
    return true;
}

bool page_edit_for_put(struct page_edit *out, const struct page *p, const struct page_entry *e,
                       uint8_t buffer[PAGE_EDIT_BYTES_MAX])
{
    const size_t head_len = store_varint(buffer, e->suffix.len * 2 + e->is_external);
    const size_t len = head_len + e->suffix.len + e->value.len;

    if (len > PAGE_EDIT_BYTES_MAX || p->size + len + OFFSET_BYTES > UINT16_MAX) return false;
    check(page_edit_for_remove(out, p, e->position, e->next_position));
    if (e->suffix.len > 0) memcpy(buffer + head_len, e->suffix.at, e->suffix.len);
    if (e->value.len > 0) memcpy(buffer + head_len + e->suffix.len, e->value.at, e->value.len);
    out->new_entry = (struct bytes){buffer, len};
    return true;
}

/* Adds `shift`, which may be negative, to `n` end offsets. Each result fits into 16 bits, so
 * one 64-bit addition can change four offsets. */
static inline void shift_end_offsets(uint8_t *ends, size_t n, uint64_t shift)
{
    for (; n >= 4; n -= 4, ends += sizeof(uint64_t))
        store_u64le(ends, load_u64le(ends) + shift * UINT64_C(0x0001000100010001));
    for (; n > 0; n--, ends += OFFSET_BYTES)
        store_u16le(ends, (uint16_t)(load_u16le(ends) + shift));
}

/* Moves the bytes after the edited entry, in two ranges. `middle` holds the later entries, followed
 * by the end offsets of the earlier entries. `last` holds the end offsets of the later entries. */
static void move_entries_for_edit(uint8_t *to, struct bytes page, const struct page_edit *e)
{
    const size_t n = load_u16le(page.at + page.len - OFFSET_BYTES);
    const size_t later = n - e->position - e->n_removed, added = e->new_entry.len > 0;
    const uint8_t *ends = page.at + page.len - (n + 1) * OFFSET_BYTES;
    const uint8_t *middle = page.at + e->offset + e->removed_bytes;
    const uint8_t *last = ends + (n - later) * OFFSET_BYTES;
    const size_t middle_len = (size_t)(ends - middle) + (size_t)e->position * OFFSET_BYTES;
    const size_t end = entry_start_offset(ends, e->position) + e->new_entry.len;
    uint8_t *const to_middle = to + e->offset + e->new_entry.len;
    uint8_t *const to_last = to_middle + middle_len + added * OFFSET_BYTES;
    const bool grows = e->new_entry.len > e->removed_bytes;

    check(e->position + added + later < PAGE_ENTRIES_MAX);
    if (grows) memmove(to_last, last, later * OFFSET_BYTES);
    memmove(to_middle, middle, middle_len);
    if (!grows) memmove(to_last, last, later * OFFSET_BYTES);
    if (added > 0) store_u16le(to_middle + middle_len, (uint16_t)end);
    shift_end_offsets(to_last, later, (uint64_t)e->new_entry.len - e->removed_bytes);
    store_u16le(to_last + later * OFFSET_BYTES, (uint16_t)(e->position + added + later));
}

void page_edit_move_bytes(uint8_t *to, struct bytes page, const struct page_edit *e)
{
    const bool overwrites = page_edit_is_overwrite(e);

    if (to != page.at) memcpy(to, page.at, overwrites ? page.len : e->offset);
    if (!overwrites) move_entries_for_edit(to, page, e);
}

void page_edit_apply_to_copy(struct buf *out, struct bytes page, const struct page_edit *e)
{
    out->len = 0;
    page_edit_apply(buf_extend(out, page_edit_result_size(e, page.len)), page, e);
}

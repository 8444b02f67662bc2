/* SPDX-License-Identifier: Apache-2.0 */
/* Fuzzes the RESTORE payload parser and the validation of collection pages. The input is
 * a RESTORE payload without the checksum. If the first byte is 0xFF, the rest is instead
 * a page received from another server. An accepted payload must produce valid effects,
 * and an accepted page must be safe to iterate and search. */
#include <stdint.h>

#include "data/rdb/dump.h"
#include "mem_test_alloc.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void check_elements(enum item_type type, struct bytes elements)
{
    struct cursor in = cursor_of(elements);
    struct effect e = {.kind = EFFECT_PUT, .type = type};

    check(type == ITEM_STRING || elements.len > 0);
    while (type != ITEM_STRING && cursor_remaining(&in) > 0) {
        check(get_blob(&in, &e.field) && get_blob(&in, &e.value));
        check(effect_is_valid(&e));
    }
}

static void check_restore_payload(struct mem *mem, struct bytes input)
{
    struct buf payload = buf_new(mem);
    struct decoded_payload decoded = {.value = buf_new(mem)};

    buf_put(&payload, input.at, input.len);
    dump_put_footer(&payload, KIND_STRING, crc64(0, input));
    check(dump_footer_is_valid(buf_bytes(&payload)) == (input.len > 0));
    if (input.len > 0 && dump_decode_payload(buf_bytes(&payload), &decoded) == ERROR_NONE)
        check_elements(decoded.type, buf_bytes(&decoded.value));
    buf_free(&payload);
    buf_free(&decoded.value);
}

static void check_page(struct bytes content)
{
    struct page_entry e = {0}, back;

    if (!page_is_valid(content)) return;
    const struct page page = page_open(content);
    while (page_get_entry(&page, e.next_position, &e)) {
        check(page_get_entry_before(&page, e.next_position, &back) && back.position == e.position);
        if (page.level > 0) (void)page_child_number(&page, e.position);
    }
    check(e.next_position == page.n);
    (void)page_count_elements(&page, 0, e.next_position);
    const uint32_t at = page_seek(&page, content, 0);
    check(at <= e.next_position && page_seek(&page, content, content.at[content.len / 2]) == at);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct mem mem = mem_for_test();

    /* Without a memory limit, a short input can decompress (LZF) to a huge, slow one. */
    mem.limit = 16 << 20;
    if (size > 0 && data[0] == 0xFF)
        check_page((struct bytes){data + 1, size - 1});
    else
        check_restore_payload(&mem, (struct bytes){data, size});
    check(mem.used == 0);
    return 0;
}

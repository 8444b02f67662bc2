/* SPDX-License-Identifier: Apache-2.0 */
/* Stores, loads and drops large values. See external_value.h. */
#include "tree/external_value.h"

struct bytes external_value_put(struct tree *t, struct bytes value,
                                uint8_t scratch[EXTERNAL_REF_BYTES_MAX])
{
    const size_t len = store_varint(scratch, ++t->last_page_number);

    t->pages->put(t->pages->ctx, t->last_page_number, value, true);
    return (struct bytes){scratch, len + store_varint(scratch + len, value.len)};
}

static uint64_t decode_external_ref(const struct page_entry *e, uint64_t *len)
{
    struct cursor in = cursor_of(e->value);
    uint64_t number = 0;

    check(get_varint(&in, &number) && get_varint(&in, len));
    return number;
}

void external_value_drop(struct tree *t, const struct page_entry *e)
{
    uint64_t len;

    t->pages->drop(t->pages->ctx, decode_external_ref(e, &len));
}

struct tree_element external_value_load(const struct tree *t, const struct page_entry *e)
{
    struct tree_element out = {0};
    uint64_t len;

    out.external_page = decode_external_ref(e, &len);
    out.value = t->pages->find(t->pages->ctx, out.external_page);
    check(out.value.len == len);
    return out;
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Implements batch_root.h. */
#include "data/collection/batch_root.h"

#include "base/sort.h"
#include "data/collection/field_ttl.h"
#include "data/collection/hash_order.h"

enum {
    ELEMENTS_MAX = 128,
    /* The most bytes that a page needs in addition to its encoded elements. */
    PAGE_OVERHEAD_BYTES = 8,
    ENTRY_OVERHEAD_BYTES = 2,
    ENCODED_BYTES_MAX = TREE_PAGE_MAX - PAGE_OVERHEAD_BYTES,
};

struct root_element {
    struct bytes key, encoded; /* `encoded` is blob key, blob value. */
};

struct root_builder {
    struct bytes prefix; /* The common prefix of the keys. */
    uint32_t n;
    struct root_element elements[ELEMENTS_MAX]; /* In insertion order. */
    uint8_t positions[ELEMENTS_MAX];            /* Indexes into `elements`, in key order. */
};

/* Inserts an element at its rank. Returns false if the key is already present. */
static bool add_element(struct root_builder *b, struct bytes key, struct bytes encoded)
{
    uint32_t low = 0;

    for (uint32_t high = b->n; low < high;) {
        const uint32_t middle = (low + high) / 2;
        const int order = bytes_compare(b->elements[b->positions[middle]].key, key);
        if (order == 0) return false;
        if (order < 0)
            low = middle + 1;
        else
            high = middle;
    }
    for (uint32_t rank = b->n; rank > low; rank--)
        b->positions[rank] = b->positions[rank - 1];
    b->positions[low] = (uint8_t)b->n;
    b->elements[b->n++] = (struct root_element){key, encoded};
    if (b->prefix.at == NULL) b->prefix = key;
    b->prefix.len = bytes_common_prefix_len(b->prefix, key);
    return true;
}

/* Returns false if an element would need more than a place in the root page. */
static bool add_elements(struct root_builder *b, struct bytes elements, bool is_ordered)
{
    const size_t key_max = is_ordered ? PART_NAME_OFFSET + HASH_ORDER_BYTES_MAX : SIZE_MAX;
    const size_t value_max = is_ordered ? HASH_ORDER_BYTES_MAX : TREE_EXTERNAL_BYTES_MIN - 1;
    struct cursor in = cursor_of(elements);
    struct bytes key, value;

    for (const uint8_t *at = in.at; get_blob(&in, &key) && get_blob(&in, &value); at = in.at)
        if (b->n == ELEMENTS_MAX || key.len > key_max || value.len > value_max ||
            tree_part_is_field_ttl(key.at[0]) ||
            !add_element(b, key, (struct bytes){at, (size_t)(in.at - at)}))
            return false;
    return true;
}

/* Copies the only element of `c` to `copy`, and adds the copy to `b`. */
static bool add_existing_element(struct root_builder *b, const struct collection *c,
                                 struct buf *copy)
{
    const struct page root = page_open(c->tree.root);
    struct page_entry e;

    if (root.level > 0 || !page_get_entry(&root, 0, &e) || e.is_external) return false;
    buf_put_varint(copy, root.prefix.len + e.suffix.len);
    page_append_full_key(&root, &e, copy);
    buf_put_blob(copy, e.value);
    if (!add_elements(b, buf_bytes(copy), hash_is_ordered(c))) return false;
    b->prefix.len = root.prefix.len; /* An insert never makes a page's prefix longer. */
    return true;
}

static void store_root(const struct root_builder *b, struct collection *c)
{
    uint8_t sorted[ENCODED_BYTES_MAX];
    size_t len = 0;

    for (uint32_t rank = 0; rank < b->n; rank++) {
        const struct bytes encoded = b->elements[b->positions[rank]].encoded;
        memcpy(sorted + len, encoded.at, encoded.len);
        len += encoded.len;
    }
    page_build_leaf(&c->tree.root_copy, b->prefix, (struct bytes){sorted, len});
    c->tree.root = buf_bytes(&c->tree.root_copy);
    c->tree.count = b->n;
    if (!hash_is_ordered(c)) return;
    c->head_storage.len = 0;
    buf_put(&c->head_storage, b->positions, b->n);
    c->head = buf_bytes(&c->head_storage);
}

bool batch_build_root(struct collection *c, const struct effect *e)
{
    if ((e->type != ITEM_HASH && e->type != ITEM_SET && e->type != ITEM_LIST) ||
        c->tree.count > 1 || c->tree.root.len + e->value.len > ENCODED_BYTES_MAX)
        return false;
    struct buf copy = buf_new(c->tree.root_copy.mem);
    struct root_builder b;

    b.prefix = (struct bytes){NULL, 0};
    b.n = 0;
    const bool fits = (c->tree.count == 0 || add_existing_element(&b, c, &copy)) &&
                      add_elements(&b, e->value, hash_is_ordered(c)) &&
                      copy.len + e->value.len + b.n * ENTRY_OVERHEAD_BYTES <= ENCODED_BYTES_MAX;
    if (fits) store_root(&b, c);
    buf_free(&copy);
    return fits;
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Maintains the array that records the insertion order of a small hash. hash_order.h
 * defines the terms rank and position. */
#include "data/collection/hash_order.h"

#include "base/check.h"

/* In a hash with up to this many fields, each entry of the insertion-order array takes
 * one byte instead of two. */
enum { ONE_BYTE_FIELDS_MAX = 256 };

/* Returns how many bytes each entry of the insertion-order array takes. The argument can
 * be the number of fields or the length of the array in bytes; both give the same
 * result. */
static inline size_t position_bytes(size_t fields)
{
    return fields > ONE_BYTE_FIELDS_MAX ? 2 : 1;
}

static inline uint32_t count_positions(struct bytes order)
{
    return (uint32_t)(order.len > ONE_BYTE_FIELDS_MAX ? order.len / 2 : order.len);
}

static inline uint32_t load_position(struct bytes order, size_t rank)
{
    return order.len > ONE_BYTE_FIELDS_MAX ? load_u16le(order.at + 2 * rank) : order.at[rank];
}

static inline void store_position(struct buf *order, size_t rank, uint32_t position)
{
    if (order->len > ONE_BYTE_FIELDS_MAX)
        store_u16le(order->at + 2 * rank, (uint16_t)position);
    else
        order->at[rank] = (uint8_t)position;
}

static inline struct buf new_order(const struct collection *hash, size_t fields)
{
    struct buf order = buf_new(hash->head_storage.mem);

    buf_extend(&order, fields * position_bytes(fields));
    return order;
}

static inline void replace_order(struct collection *hash, struct buf order)
{
    buf_free(&hash->head_storage);
    hash->head_storage = order;
    hash->head = buf_bytes(&order);
}

/* Copies `n` entries from one insertion-order array to another. The two arrays may use
 * different numbers of bytes per entry. */
static inline void copy_positions(struct buf *to, size_t to_rank, struct bytes from,
                                  size_t from_rank, size_t n)
{
    const size_t width = position_bytes(from.len);

    if (width != position_bytes(to->len)) {
        for (size_t i = 0; i < n; i++)
            store_position(to, to_rank + i, load_position(from, from_rank + i));
    } else if (n > 0) {
        memcpy(to->at + to_rank * width, from.at + from_rank * width, n * width);
    }
}

/* Records that the new field at index `rank` of the tree comes last in insertion
 * order. */
static void add_field_to_order(struct collection *hash, size_t rank)
{
    const uint32_t n = count_positions(hash->head);
    struct buf order = new_order(hash, n + 1);

    check(rank <= n);
    copy_positions(&order, 0, hash->head, 0, rank);
    store_position(&order, rank, n);
    copy_positions(&order, rank + 1, hash->head, rank, n - rank);
    replace_order(hash, order);
}

/* Closes the gap that a removed field leaves in the insertion order, by decrementing
 * every position greater than `removed`. */
static void close_position_gap(struct buf *order, uint32_t removed)
{
    uint8_t *at = order->at, *const end = at + order->len;

    if (order->len > ONE_BYTE_FIELDS_MAX) {
        for (; at < end; at += 2)
            if (load_u16le(at) > removed) store_u16le(at, (uint16_t)(load_u16le(at) - 1));
    } else {
        for (; at < end; at++)
            *at = (uint8_t)(*at - (*at > removed));
    }
}

static void remove_field_from_order(struct collection *hash, size_t rank)
{
    const uint32_t n = count_positions(hash->head);

    check(rank < n);
    const uint32_t removed = load_position(hash->head, rank);
    /* Renumber the remaining fields before copying them to the shorter insertion-order
     * array. When a hash shrinks to 256 fields, the array's entries become one byte wide,
     * and the old number 256 would not fit. */
    struct buf closed = new_order(hash, n), order = new_order(hash, n - 1);
    memcpy(closed.at, hash->head.at, closed.len);
    close_position_gap(&closed, removed);
    copy_positions(&order, 0, buf_bytes(&closed), 0, rank);
    copy_positions(&order, rank, buf_bytes(&closed), rank + 1, n - 1 - rank);
    buf_free(&closed);
    replace_order(hash, order);
}

void hash_order_put(struct collection *hash, const struct effect *put)
{
    const bool starts = (put->flags & EFFECT_ORDERED) != 0 && hash->tree.count == 0;
    const bool is_short = put->field.len <= PART_NAME_OFFSET + HASH_ORDER_BYTES_MAX &&
                          put->value.len <= HASH_ORDER_BYTES_MAX;
    uint64_t rank;

    if (!is_short) hash->head.len = 0;
    if (!is_short || !(starts || hash_is_ordered(hash))) {
        tree_put(&hash->tree, put->field, put->value);
    } else if (!tree_put_ranked(&hash->tree, put->field, put->value, &rank)) {
        if (count_positions(hash->head) < HASH_ORDER_FIELDS_MAX)
            add_field_to_order(hash, rank);
        else
            hash->head.len = 0;
    }
}

void hash_order_remove(struct collection *hash, struct bytes key)
{
    if (tree_remove(&hash->tree, key) && hash_is_ordered(hash))
        remove_field_from_order(hash, tree_rank(&hash->tree, key));
}

uint32_t hash_order_position(const struct collection *hash, uint32_t rank)
{
    const uint32_t n = count_positions(hash->head);

    check(rank < n);
    const uint32_t position = load_position(hash->head, rank);
    check(position < n);
    return position;
}

bool hash_order_is_valid(struct bytes record)
{
    bool taken[HASH_ORDER_FIELDS_MAX] = {false};
    struct collection hash;

    collection_open(&hash, record, NULL, NULL);
    if (!hash_is_ordered(&hash)) return true;
    const uint64_t n = collection_count(&hash, ITEM_HASH);
    if (n > HASH_ORDER_FIELDS_MAX || hash.head.len != n * position_bytes(n)) return false;
    for (size_t rank = 0; rank < n; rank++) {
        const uint32_t position = load_position(hash.head, rank);
        if (position >= n || taken[position]) return false;
        taken[position] = true;
    }
    return true;
}

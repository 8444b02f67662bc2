/* SPDX-License-Identifier: Apache-2.0 */
/* Adds up the layouts of tree/page.h, collection.h and multi/crdt_collection.h. */
#include "data/rdb/size_estimate.h"

#include <string.h>

#include "base/block.h"
#include "base/hash.h"
#include "base/minmax.h"
#include "data/collection/field_ttl.h"
#include "data/json/stored/layout.h"
#include "data/stream/stream_tree.h"

enum {
    RECORD_BYTES = 20,
    TTL_SUMMARY_BYTES = 16,
    CRDT_RECORD_BYTES = 110, /* Includes the head's cell, and its index entry for a TTL. */
    ENTRY_BYTES = 3,         /* The length of an entry's key, and its end offset. */
    LONG_KEY_BYTES = 64,     /* The length of such a key takes one more byte. */
    EXTERNAL_REF_BYTES = 8,
    /* Page headers and interior pages add at most this fraction to the entries of the leaves. */
    PAGE_OVERHEAD_DIVISOR = 24,
    CELL_BYTES = 14,             /* The metadata of a cell with one version. */
    DOT_BYTES = 14,              /* The dot of a stream entry in MODE multi. */
    GROUP_POSITION_BYTES = 80,   /* What MODE multi adds to a consumer group. */
    LIST_SUFFIX_BYTES = 2,       /* The rest of a position is common to a leaf. */
    CRDT_POSITION_BYTES = 18,    /* What MODE multi adds to the position of a list element. */
    CRDT_TTL_BYTES = 60,         /* A field's expiry time in its cell, and the index entry. */
    JSON_IDENTITY_BYTES = 13,    /* What MODE multi adds to an element of a stored array. */
    SHARED_SHAPE_BYTES_MAX = 512 /* A stream repeats longer field names in each entry. */
};

static uint64_t entry_bytes(uint64_t key_bytes)
{
    return ENTRY_BYTES + key_bytes + (key_bytes >= LONG_KEY_BYTES ? 2 : 0);
}

static uint64_t value_bytes_in_leaf(uint64_t value_bytes)
{
    return value_bytes < TREE_EXTERNAL_BYTES_MIN ? value_bytes : EXTERNAL_REF_BYTES;
}

/* Adds an entry whose key takes `key_bytes` in its leaf. Returns the size of the entry. */
static uint64_t add_entry(struct size_estimate *z, uint64_t key_bytes, uint64_t value_bytes)
{
    const uint64_t bytes = entry_bytes(key_bytes) + value_bytes_in_leaf(value_bytes);

    z->leaf_bytes += bytes;
    if (value_bytes >= TREE_EXTERNAL_BYTES_MIN) z->external_bytes += value_bytes;
    return bytes;
}

static void add_cell(struct size_estimate *z, uint64_t key_bytes, uint64_t value_bytes)
{
    const uint64_t bytes = CELL_BYTES + value_bytes;
    const uint64_t entry = entry_bytes(key_bytes) + value_bytes_in_leaf(bytes);

    z->cell_bytes += entry + entry / PAGE_OVERHEAD_DIVISOR +
                     (bytes >= TREE_EXTERNAL_BYTES_MIN ? bytes : 0);
}

static void count_element(struct size_estimate *z, uint64_t key_bytes, uint64_t name_bytes,
                          uint64_t value_bytes)
{
    z->n_elements++;
    z->element_bytes += key_bytes + value_bytes;
    z->longest_element_bytes = max_u64(z->longest_element_bytes, max_u64(name_bytes, value_bytes));
}

void size_estimate_add_named(struct size_estimate *z, enum tree_part part, uint64_t name_bytes,
                             uint64_t value_bytes)
{
    const uint64_t field_bytes = PART_HASH_BYTES + name_bytes;

    if (part == PART_TTLS) {
        /* The three parts may be in one leaf, whose keys then differ in their first byte. */
        add_entry(z, 2 + field_bytes, FIELD_TTL_BYTES);
        add_entry(z, FIELD_TTL_PREFIX_BYTES + field_bytes, 0);
        z->has_field_ttls = true;
        z->cell_bytes += CRDT_TTL_BYTES + field_bytes;
    } else if (part == PART_LIST) {
        count_element(z, LIST_KEY_BYTES, 0, value_bytes);
        add_entry(z, LIST_SUFFIX_BYTES, value_bytes);
        add_cell(z, LIST_SUFFIX_BYTES + CRDT_POSITION_BYTES, value_bytes);
        z->cell_bytes += CRDT_POSITION_BYTES;
    } else if (part == PART_SCORES) {
        count_element(z, 1 + SCORE_BYTES + name_bytes, name_bytes, 0);
        add_entry(z, SCORE_BYTES + name_bytes, 0);
        z->index_bytes += entry_bytes(field_bytes) + SCORE_BYTES;
        add_cell(z, field_bytes, SCORE_BYTES);
    } else {
        count_element(z, 1 + field_bytes, name_bytes, value_bytes);
        add_entry(z, field_bytes, value_bytes);
        add_cell(z, field_bytes, value_bytes);
    }
}

/* Returns by how much `key` enlarges the keys of the current leaf. That includes the bytes which
 * the earlier keys no longer share. Keys that arrive out of order share less than they will in the
 * tree. */
static uint64_t add_key_to_leaf(struct size_estimate *z, struct bytes key)
{
    const bool is_root = z->leaf.n_elements == z->n_elements;
    const bool is_dense = !is_root && z->leaf.n_elements >= TREE_DENSE_PAGE_ENTRIES;
    uint8_t shared = 0;

    if (z->leaf.n_elements == 0 ||
        z->leaf.bytes >= (is_dense ? TREE_DENSE_PAGE_MAX : TREE_PAGE_MAX)) {
        z->leaf.n_elements = 1;
        z->leaf.bytes = 0;
        z->leaf.prefix_len = (uint8_t)min_u64(key.len, SIZE_ESTIMATE_PREFIX_MAX);
        memcpy(z->leaf.prefix, key.at, z->leaf.prefix_len);
        return key.len;
    }
    while (shared < z->leaf.prefix_len && shared < key.len &&
           key.at[shared] == z->leaf.prefix[shared])
        shared++;
    const uint64_t lost = (uint64_t)(z->leaf.prefix_len - shared) * (z->leaf.n_elements++ - 1);
    z->leaf.prefix_len = shared;
    return key.len - shared + lost;
}

/* Returns the size of an entry's field names if the stream's head stores them instead. */
static uint64_t shared_shape_bytes(struct size_estimate *z, struct bytes entry)
{
    struct stream_fields f;

    if (entry.at == NULL || entry.len >= BLOCK_BYTES_MIN) return 0;
    stream_fields_open(&f, BYTES_OF(""), entry);
    const uint64_t hash = hash64(f.shape);
    if (z->shape_hash == hash) return f.shape.len <= SHARED_SHAPE_BYTES_MAX ? f.shape.len : 0;
    if (z->shape_hash == 0) z->shape_hash = hash;
    return 0;
}

static bool is_array_element_without_identity(struct bytes key, struct bytes value)
{
    struct json_key k;

    return json_key_decode(key, &k) && k.kind == JSON_KEY_ELEMENT &&
           (value.at == NULL || value.len < 2 || value.at[1] == 0);
}

/* Adds an element of a stream or a JSON document. */
static void add_ordered_element(struct size_estimate *z, struct bytes key, struct bytes value)
{
    const enum tree_part part = key.at[0];
    const uint64_t key_bytes = add_key_to_leaf(z, key);
    const uint64_t shape_bytes = part == PART_ENTRIES ? shared_shape_bytes(z, value) : 0;

    count_element(z, key.len, 0, value.len);
    z->leaf.bytes += (uint32_t)add_entry(z, key_bytes, value.len - shape_bytes);
    /* The index by consumer repeats the consumer's name, which ends the value. */
    if (part == PART_PENDING) add_entry(z, key_bytes + value.len, 0);
    if (part == PART_ENTRIES) z->cell_bytes += DOT_BYTES;
    if (part == PART_GROUPS) z->cell_bytes += GROUP_POSITION_BYTES;
    if (part == PART_JSON && is_array_element_without_identity(key, value))
        z->cell_bytes += JSON_IDENTITY_BYTES;
    /* A document's cells hold the only copy of its values. */
    add_cell(z, key_bytes, part == PART_JSON ? 0 : value.len);
}

void size_estimate_add(struct size_estimate *z, struct bytes tree_key, struct bytes value)
{
    const enum tree_part part = tree_key.at[0];
    const uint64_t name_offset = part == PART_SCORES ? 1 + SCORE_BYTES : PART_NAME_OFFSET;

    if (part == PART_EXPIRY || part == PART_OWNED) return;
    if (part == PART_JSON || tree_part_is_stream((uint8_t)part))
        add_ordered_element(z, tree_key, value);
    else
        size_estimate_add_named(z, part, tree_key.len - min_u64(tree_key.len, name_offset),
                                value.len);
}

uint64_t size_estimate_bytes(const struct size_estimate *z, bool is_multi_master)
{
    /* A sorted set gets its index by name when it outgrows one page. */
    const uint64_t leaves = z->leaf_bytes + (z->leaf_bytes > TREE_PAGE_MAX ? z->index_bytes : 0);

    return RECORD_BYTES + (z->has_field_ttls ? TTL_SUMMARY_BYTES : 0u) + leaves +
           leaves / PAGE_OVERHEAD_DIVISOR + z->external_bytes +
           (is_multi_master ? CRDT_RECORD_BYTES + z->cell_bytes : 0);
}

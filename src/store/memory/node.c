/* SPDX-License-Identifier: Apache-2.0 */
/* Creates, copies and reads nodes. A node is one version of a key or other stored item in
 * memory. See node.h. */
#include "store/memory/node.h"

#include <string.h>

#include "base/check.h"
#include "data/collection/collection.h"
#include "data/collection/field_ttl.h"
#include "data/multi/crdt_collection.h"

static size_t varint_len(uint64_t v)
{
    size_t len = 1;

    for (; v >= 0x80; v >>= 7)
        len++;
    return len;
}

static size_t blob_len(size_t len)
{
    return varint_len(len) + len;
}

static uint8_t *put_blob(uint8_t *at, struct bytes b)
{
    at += store_varint(at, b.len);
    memcpy(at, b.at, b.len);
    return at + b.len;
}

static bool key_is_long(size_t key_len)
{
    return key_len > STORE_INLINE_KEY_MAX;
}

static size_t record_offset(const struct node *n)
{
    return key_is_long(n->key_len) ? 0 : n->key_len;
}

/* Returns the number of bytes in a record before the value. */
static size_t record_header_bytes(size_t key_len, size_t meta_len, size_t value_len)
{
    size_t head = RECORD_HEADER_BYTES;

    if (key_is_long(key_len)) head += blob_len(key_len);
    if (UNLIKELY(meta_len > 0)) head += blob_len(meta_len);
    if (value_len > STORE_PIECE_BYTES) head += sizeof(uint64_t);
    return head;
}

static size_t node_record_header_bytes(const struct node *n)
{
    return record_header_bytes(n->key_len, n->meta_len, n->value_len);
}

static size_t value_offset(const struct node *n)
{
    return record_offset(n) + node_record_header_bytes(n);
}

static size_t unrounded_node_size(size_t key_len, size_t meta_len, size_t value_len, bool in_block)
{
    return offsetof(struct node, data) + (key_is_long(key_len) ? 0 : key_len) +
           record_header_bytes(key_len, meta_len, value_len) +
           (in_block ? sizeof(struct block_value) : value_len);
}

/* Rounds up the allocation size of a node. B+tree pages and collection records grow and shrink by
 * one element at a time, so coarse sizes let a new version usually overwrite the old one.
 * free_lists.c selects a free list by size / 8 modulo 16, so STEP is 17 * 8 to spread these sizes
 * over all lists. */
static size_t round_to_size_class(size_t size, enum item_type type, size_t meta_len)
{
    enum { STEP = 17 * 8, EXACT_MAX = 2 * STEP };

    if (LIKELY(size <= EXACT_MAX) ||
        (type != ITEM_PAGE && !item_is_tree_type(type) && meta_len != CRDT_COLLECTION_META.len))
        return arena_aligned_size(size);
    return (size + STEP - 1) / STEP * STEP;
}

enum item_type node_type(const struct node *n)
{
    return (enum item_type)n->data[record_offset(n)];
}

bool node_is_collection_data(const struct node *n)
{
    const enum item_type type = node_type(n);

    return type == ITEM_PAGE || item_is_tree_type(type) || meta_is_crdt_collection(node_meta(n));
}

size_t node_size(const struct node *n)
{
    return round_to_size_class(
        unrounded_node_size(n->key_len, n->meta_len, n->value_len, n->in_block), node_type(n),
        n->meta_len);
}

static bool stays_in_block(const struct node_content *content)
{
    return content->value.len > STORE_PIECE_BYTES && content->block != NULL;
}

static_assert(STORED_VALUE_MAX < UINT32_MAX, "a node holds a value's length");

static size_t allocation_size_for(const struct node_content *content)
{
    check(content->key.len <= KEY_MAX);
    check(content->meta.len <= ITEM_META_MAX);
    check(content->value.len <= STORED_VALUE_MAX);

    const size_t size = unrounded_node_size(content->key.len, content->meta.len, content->value.len,
                                            stays_in_block(content));
    return round_to_size_class(size + content->extra_bytes, content->type, content->meta.len);
}

/* Returns true if an item is not worth keeping in memory after a checkpoint has written
 * it (node.evict_first). This applies to three kinds of item. Deletion markers hold no
 * data. B+tree pages of lists and streams would push frequently read data out of the
 * cache when a backlog builds up. For large collection elements, a storage engine lookup
 * costs little compared with copying the bytes. */
static bool should_evict_first(const struct node_content *content)
{
    if (LIKELY(content->type != ITEM_PAGE))
        return content->kind == NODE_DELETED ||
               (content->type == ITEM_EXTERNAL_VALUE && !stays_in_block(content));
    return collection_is_queue_page(content->value);
}

static struct node *init_node(struct node *n, struct arena *arena, uint64_t number,
                              const struct node_content *content)
{
    const bool is_long = key_is_long(content->key.len);
    const bool pieces = content->value.len > STORE_PIECE_BYTES;
    const bool in_block = stays_in_block(content);

    n->position = content->position;
    n->key_len = content->key.len & ((1 << NODE_KEY_BITS) - 1);
    n->meta_len = content->meta.len & ((1 << NODE_META_BITS) - 1);
    n->value_len = (uint32_t)content->value.len;
    n->kind = (uint8_t)content->kind;
    n->key_delta = content->key_delta;
    n->in_block = in_block;
    n->evict_first = should_evict_first(content);
    n->replaces_staged = false;
    n->is_dead = false;
    n->is_recently_used = false;
    n->needs_last_part = content->needs_last_part ||
                         (content->kind == NODE_RECORD && item_is_tree_type(content->type));

    uint8_t *at = n->data;
    if (!is_long && content->key.len > 0) memcpy(at, content->key.at, content->key.len);
    at += record_offset(n);
    at[0] = (uint8_t)content->type;
    at[1] = (uint8_t)((pieces ? RECORD_PIECES : 0) | (is_long ? RECORD_LONG_KEY : 0) |
                      (content->meta.len > 0 ? RECORD_META : 0));
    store_u64le(at + 2, (uint64_t)content->expires_at_ms);
    store_u64le(at + 10, content->changed_at_index.v);
    at += RECORD_HEADER_BYTES;
    if (is_long) at = put_blob(at, content->key);
    if (UNLIKELY(content->meta.len > 0)) at = put_blob(at, content->meta);
    if (pieces) {
        store_u64le(at, content->value.len);
        at += sizeof(uint64_t);
    }
    if (in_block) {
        const struct block_value external = {
            arena_ref_block(arena, content->block, number),
            (size_t)(content->value.at - content->block->bytes.at)};
        memcpy(at, &external, sizeof external);
    } else if (content->value.len > 0) {
        memcpy(at, content->value.at, content->value.len);
    }
    return n;
}

struct node *node_new(struct arena *arena, uint64_t number, const struct node_content *content)
{
    return init_node(arena_alloc(arena, allocation_size_for(content), number), arena, number,
                     content);
}

static struct node *alloc_staged_node(struct arena *arena, uint64_t number, size_t capacity)
{
    struct node_links *links = arena_alloc(arena, sizeof *links + capacity, number);
    struct node *n = (void *)(links + 1);

    *links = (struct node_links){0};
    n->capacity = (uint32_t)capacity;
    return n;
}

struct node *node_new_staged(struct arena *arena, uint64_t number,
                             const struct node_content *content)
{
    return init_node(alloc_staged_node(arena, number, allocation_size_for(content)), arena, number,
                     content);
}

static bool points_into_node(const struct node *n, struct bytes b)
{
    return (uintptr_t)b.at - (uintptr_t)n < n->capacity;
}

struct node *node_overwrite_staged(struct arena *arena, uint64_t number,
                                   const struct node_content *content, struct node *old)
{
    const size_t size = allocation_size_for(content);
    const int8_t key_delta = old->key_delta;
    const bool replaces_staged = old->replaces_staged;
    const size_t capacity = size <= VALUE_MAX ? 2 * size : size;

    check(content->key_delta == 0 && !stays_in_block(content));
    if (size > old->capacity || points_into_node(old, content->key) ||
        points_into_node(old, content->meta) || points_into_node(old, content->value))
        return init_node(alloc_staged_node(arena, number, capacity), arena, number, content);
    init_node(old, arena, number, content)->key_delta = key_delta;
    old->replaces_staged = replaces_staged;
    return old;
}

bool node_value_fits(const struct node *n, size_t len)
{
    if (n->value_len > STORE_PIECE_BYTES || len > STORE_PIECE_BYTES) return false;
    return round_to_size_class(offsetof(struct node, data) + value_offset(n) + len, node_type(n),
                               n->meta_len) <= n->capacity;
}

bool node_set_value(struct node *n, struct bytes value)
{
    if (!node_value_fits(n, value.len)) return false;
    memmove(n->data + value_offset(n), value.at, value.len);
    n->value_len = (uint32_t)value.len;
    return true;
}

bool node_page_fits(const struct node *n, size_t len)
{
    const size_t head = (size_t)(node_page(n).at - (const uint8_t *)n);

    return len == n->value_len || round_to_size_class(head + len, ITEM_PAGE, 0) ==
                                      round_to_size_class(head + n->value_len, ITEM_PAGE, 0);
}

bool node_keeps_size(const struct node *n, size_t len)
{
    if (n->value_len > STORE_PIECE_BYTES || len > STORE_PIECE_BYTES) return false;
    const size_t head = offsetof(struct node, data) + value_offset(n);

    return len == n->value_len ||
           round_to_size_class(head + len, node_type(n), n->meta_len) == node_size(n);
}

void node_edit_page(struct node *n, const struct page_edit *edit)
{
    const struct bytes page = node_page(n);

    page_edit_apply((uint8_t *)(uintptr_t)page.at, page, edit);
    n->value_len = (uint32_t)page_edit_result_size(edit, page.len);
}

void node_set_page(struct node *n, struct bytes value)
{
    memmove((uint8_t *)(uintptr_t)node_page(n).at, value.at, value.len);
    n->value_len = (uint32_t)value.len;
}

void node_set_changed_at(struct node *n, struct log_index changed_at_index)
{
    store_u64le(n->data + record_offset(n) + 10, changed_at_index.v);
}

static struct block_value get_block_value(const struct node *n)
{
    struct block_value external = {NULL, 0};

    if (n->in_block) memcpy(&external, n->data + value_offset(n), sizeof external);
    return external;
}

struct arena_block_ref *node_block_ref(const struct node *n)
{
    return get_block_value(n).ref;
}

size_t node_memory_bytes(const struct node *n)
{
    return node_size(n) + (n->in_block ? n->value_len : 0);
}

struct node *node_copy(struct arena *arena, const struct node *n)
{
    const size_t size = node_size(n);
    struct node *copy = arena_alloc(arena, size, 0);

    memcpy(copy, n, size);
    if (n->in_block) {
        struct block_value external = get_block_value(n);
        external.ref = arena_ref_block(arena, external.ref->block, ARENA_RELEASE_MANUALLY);
        memcpy(copy->data + value_offset(n), &external, sizeof external);
    }
    return copy;
}

bool node_try_overwrite(struct node *old, const struct node *n)
{
    const size_t size = node_size(n);
    const uint32_t number = old->number;

    if (old->kind != n->kind || old->in_block || n->in_block) return false;
    if (old->evict_first != n->evict_first || node_size(old) != size) return false;
    const uint8_t needs_last_part = old->needs_last_part | n->needs_last_part;
    memcpy(old, n, size);
    old->number = number;
    old->is_recently_used = true;
    old->needs_last_part = needs_last_part;
    return true;
}

struct bytes node_key(const struct node *n)
{
    const size_t at = key_is_long(n->key_len) ? RECORD_HEADER_BYTES + varint_len(n->key_len) : 0;
    return (struct bytes){n->data + at, n->key_len};
}

struct bytes node_record(const struct node *n)
{
    const size_t head = node_record_header_bytes(n);
    const size_t inside = n->value_len > STORE_PIECE_BYTES ? 0 : n->value_len;
    return (struct bytes){n->data + record_offset(n), head + inside};
}

struct bytes node_meta(const struct node *n)
{
    if (LIKELY(n->meta_len == 0)) return (struct bytes){NULL, 0};
    const size_t end = record_offset(n) + record_header_bytes(n->key_len, n->meta_len, 0);
    return (struct bytes){n->data + end - n->meta_len, n->meta_len};
}

struct bytes node_value(const struct node *n)
{
    if (n->in_block) {
        const struct block_value external = get_block_value(n);
        return (struct bytes){external.ref->block->bytes.at + external.offset, n->value_len};
    }
    return (struct bytes){n->data + value_offset(n), n->value_len};
}

static int64_t stored_expiry_ms(const struct node *n)
{
    return (int64_t)load_u64le(n->data + record_offset(n) + 2);
}

int64_t node_earliest_expiry_ms(const struct node *n)
{
    if (LIKELY(n->data[record_offset(n)] != ITEM_HASH)) return stored_expiry_ms(n);
    return hash_first_expiry_ms(node_value(n), stored_expiry_ms(n));
}

struct log_index node_changed_at(const struct node *n)
{
    return (struct log_index){load_u64le(n->data + record_offset(n) + 10)};
}

void node_to_item(const struct node *n, struct item *out)
{
    check(n->kind == NODE_RECORD);

    *out = (struct item){
        .type = node_type(n),
        .expires_at_ms = stored_expiry_ms(n),
        .changed_at_index = node_changed_at(n),
        .meta = node_meta(n),
        .value = node_value(n),
        .block = n->in_block ? node_block_ref(n)->block : NULL,
    };
}

void item_counts_apply_node(struct item_counts *c, const struct node *n)
{
    uint64_t *count = node_is_system(n) ? &c->system_items : &c->keys;

    switch ((enum node_kind)n->kind) {
    case NODE_WIPE: c->keys = 0; return;
    case NODE_RECORD:
    case NODE_DELETED: *count += (uint64_t)(int64_t)n->key_delta; return;
    }
}

int compare_key_suffixes(struct bytes key_a, struct bytes key_b)
{
    uint8_t scratch_a[KEY_SUFFIX_MAX], scratch_b[KEY_SUFFIX_MAX];

    return bytes_compare(engine_key_suffix(key_a, scratch_a), engine_key_suffix(key_b, scratch_b));
}

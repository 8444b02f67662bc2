/* SPDX-License-Identifier: Apache-2.0 */
/* Creates, copies and reads nodes. A node is one version of a key or other stored item in
 * memory. See node.h. */
#include "store/memory/node.h"

#include <string.h>

#include "base/check.h"
#include "data/collection/collection.h"
#include "data/collection/field_ttl.h"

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
    return key_len > STORE_KEY_INLINE;
}

static size_t record_at(const struct node *n)
{
    return key_is_long(n->key_len) ? 0 : n->key_len;
}

/* Returns the number of bytes in a record before the value. */
static size_t record_head(size_t key_len, size_t meta_len, size_t value_len)
{
    size_t head = RECORD_HEAD;

    if (key_is_long(key_len)) head += blob_len(key_len);
    if (UNLIKELY(meta_len > 0)) head += blob_len(meta_len);
    if (value_len > STORE_PIECE_BYTES) head += sizeof(uint64_t);
    return head;
}

static size_t head_of(const struct node *n)
{
    return record_head(n->key_len, n->meta_len, n->value_len);
}

static size_t value_at(const struct node *n)
{
    return record_at(n) + head_of(n);
}

static size_t size_of(size_t key_len, size_t meta_len, size_t value_len, bool in_block)
{
    return offsetof(struct node, data) + (key_is_long(key_len) ? 0 : key_len) +
           record_head(key_len, meta_len, value_len) +
           (in_block ? sizeof(struct outside) : value_len);
}

/* Rounds up the allocation size of a node (an in-memory key version). B+tree pages and
 * collection records grow and shrink by one element at a time, so coarse sizes let a new
 * version usually overwrite the old one. spare.c selects a free list by size / 8 modulo
 * 16, so STEP is 17 * 8 to spread these sizes over all lists. */
static size_t size_class(size_t size, enum item_type type)
{
    enum { STEP = 17 * 8, EXACT_MAX = 2 * STEP };

    if (LIKELY(size <= EXACT_MAX) || (type != ITEM_PAGE && !item_has_fields(type)))
        return arena_round(size);
    return (size + STEP - 1) / STEP * STEP;
}

enum item_type node_type(const struct node *n)
{
    return (enum item_type)n->data[record_at(n)];
}

bool node_is_of_tree(const struct node *n)
{
    const enum item_type type = node_type(n);

    return type == ITEM_PAGE || item_has_fields(type);
}

size_t node_size(const struct node *n)
{
    return size_class(size_of(n->key_len, n->meta_len, n->value_len, n->in_block), node_type(n));
}

static bool stays_in_block(const struct node_content *of)
{
    return of->value.len > STORE_PIECE_BYTES && of->block != NULL;
}

static size_t size_for(const struct node_content *of)
{
    check(of->key.len <= KEY_MAX);
    check(of->meta.len <= ITEM_META_MAX);
    check(of->value.len <= VALUE_MAX);

    const size_t size = size_of(of->key.len, of->meta.len, of->value.len, stays_in_block(of));
    return size_class(size + of->spare, of->type);
}

/* Returns true if an item is not worth keeping in memory after a checkpoint has written
 * it (node.evict_first). This applies to three kinds of item. Deletion markers hold no
 * data. B+tree pages of lists and streams would push frequently read data out of the
 * cache when a backlog builds up. For large collection elements, a storage engine lookup
 * costs little compared with copying the bytes. */
static bool is_fleeting(const struct node_content *of)
{
    if (LIKELY(of->type != ITEM_PAGE))
        return of->what == NODE_GONE || (of->type == ITEM_APART && !stays_in_block(of));
    return collection_page_is_of_queue(of->value);
}

static struct node *fill(struct node *n, struct arena *arena, uint64_t number,
                         const struct node_content *of)
{
    const bool is_long = key_is_long(of->key.len);
    const bool pieces = of->value.len > STORE_PIECE_BYTES;
    const bool in_block = stays_in_block(of);

    n->place = of->place;
    n->key_len = of->key.len & ((1 << NODE_KEY_BITS) - 1);
    n->meta_len = of->meta.len & ((1 << NODE_META_BITS) - 1);
    n->value_len = (uint32_t)of->value.len;
    n->what = (uint8_t)of->what;
    n->more = of->more;
    n->in_block = in_block;
    n->evict_first = is_fleeting(of);
    n->hides = false;
    n->dead = false;
    n->found = false;
    n->late = of->late || (of->what == NODE_RECORD && item_has_fields(of->type));

    uint8_t *at = n->data;
    if (!is_long && of->key.len > 0) memcpy(at, of->key.at, of->key.len);
    at += record_at(n);
    at[0] = (uint8_t)of->type;
    at[1] = (uint8_t)((pieces ? RECORD_PIECES : 0) | (is_long ? RECORD_LONG_KEY : 0) |
                      (of->meta.len > 0 ? RECORD_META : 0));
    store_u64le(at + 2, (uint64_t)of->deadline_ms);
    store_u64le(at + 10, of->change.v);
    at += RECORD_HEAD;
    if (is_long) at = put_blob(at, of->key);
    if (UNLIKELY(of->meta.len > 0)) at = put_blob(at, of->meta);
    if (pieces) {
        store_u64le(at, of->value.len);
        at += sizeof(uint64_t);
    }
    if (in_block) {
        const struct outside outside = {arena_hold(arena, of->block, number),
                                        (size_t)(of->value.at - of->block->bytes.at)};
        memcpy(at, &outside, sizeof outside);
    } else if (of->value.len > 0) {
        memcpy(at, of->value.at, of->value.len);
    }
    return n;
}

struct node *node_new(struct arena *arena, uint64_t number, const struct node_content *of)
{
    return fill(arena_alloc(arena, size_for(of), number), arena, number, of);
}

static struct node *with_links(struct arena *arena, uint64_t number, size_t room)
{
    struct node_links *links = arena_alloc(arena, sizeof *links + room, number);
    struct node *n = (void *)(links + 1);

    *links = (struct node_links){0};
    n->room = (uint32_t)room;
    return n;
}

struct node *node_stage(struct arena *arena, uint64_t number, const struct node_content *of)
{
    return fill(with_links(arena, number, size_for(of)), arena, number, of);
}

static bool lies_in(const struct node *n, struct bytes b)
{
    return (uintptr_t)b.at - (uintptr_t)n < n->room;
}

struct node *node_stage_over(struct arena *arena, uint64_t number, const struct node_content *of,
                             struct node *old)
{
    const size_t size = size_for(of);
    const int8_t more = old->more;
    const bool hides = old->hides;

    check(of->more == 0 && !stays_in_block(of));
    if (size > old->room || lies_in(old, of->key) || lies_in(old, of->meta) ||
        lies_in(old, of->value))
        return fill(with_links(arena, number, 2 * size), arena, number, of);
    fill(old, arena, number, of)->more = more;
    old->hides = hides;
    return old;
}

bool node_has_room(const struct node *n, size_t len)
{
    if (n->value_len > STORE_PIECE_BYTES || len > STORE_PIECE_BYTES) return false;
    return size_class(offsetof(struct node, data) + value_at(n) + len, node_type(n)) <= n->room;
}

bool node_set_value(struct node *n, struct bytes value)
{
    if (!node_has_room(n, value.len)) return false;
    memmove(n->data + value_at(n), value.at, value.len);
    n->value_len = (uint32_t)value.len;
    return true;
}

bool node_page_fits(const struct node *n, size_t len)
{
    const size_t head = (size_t)(node_page(n).at - (const uint8_t *)n);

    return len == n->value_len ||
           size_class(head + len, ITEM_PAGE) == size_class(head + n->value_len, ITEM_PAGE);
}

void node_edit_page(struct node *n, const struct page_edit *edit)
{
    const struct bytes page = node_page(n);

    page_edit_apply((uint8_t *)(uintptr_t)page.at, page, edit);
    n->value_len = (uint32_t)page_edit_size(edit, page.len);
}

void node_set_page(struct node *n, struct bytes value)
{
    memmove((uint8_t *)(uintptr_t)node_page(n).at, value.at, value.len);
    n->value_len = (uint32_t)value.len;
}

void node_set_change(struct node *n, struct log_index change)
{
    store_u64le(n->data + record_at(n) + 10, change.v);
}

static struct outside outside_of(const struct node *n)
{
    struct outside outside = {NULL, 0};

    if (n->in_block) memcpy(&outside, n->data + value_at(n), sizeof outside);
    return outside;
}

struct held *node_held(const struct node *n)
{
    return outside_of(n).held;
}

size_t node_cost(const struct node *n)
{
    return node_size(n) + (n->in_block ? n->value_len : 0);
}

struct node *node_copy(struct arena *arena, const struct node *n)
{
    const size_t size = node_size(n);
    struct node *copy = arena_alloc(arena, size, 0);

    memcpy(copy, n, size);
    if (n->in_block) {
        struct outside outside = outside_of(n);
        outside.held = arena_hold(arena, outside.held->block, ARENA_HELD);
        memcpy(copy->data + value_at(n), &outside, sizeof outside);
    }
    return copy;
}

bool node_renew(struct node *old, const struct node *n)
{
    const size_t size = node_size(n);
    const uint32_t number = old->number;

    if (old->what != n->what || old->in_block || n->in_block) return false;
    if (old->evict_first != n->evict_first || node_size(old) != size) return false;
    const uint8_t late = old->late | n->late;
    memcpy(old, n, size);
    old->number = number;
    old->found = true;
    old->late = late;
    return true;
}

struct bytes node_key(const struct node *n)
{
    const size_t at = key_is_long(n->key_len) ? RECORD_HEAD + varint_len(n->key_len) : 0;
    return (struct bytes){n->data + at, n->key_len};
}

struct bytes node_record(const struct node *n)
{
    const size_t head = head_of(n);
    const size_t inside = n->value_len > STORE_PIECE_BYTES ? 0 : n->value_len;
    return (struct bytes){n->data + record_at(n), head + inside};
}

struct bytes node_meta(const struct node *n)
{
    if (LIKELY(n->meta_len == 0)) return (struct bytes){NULL, 0};
    const size_t end = record_at(n) + record_head(n->key_len, n->meta_len, 0);
    return (struct bytes){n->data + end - n->meta_len, n->meta_len};
}

struct bytes node_value(const struct node *n)
{
    if (n->in_block) {
        const struct outside outside = outside_of(n);
        return (struct bytes){outside.held->block->bytes.at + outside.at, n->value_len};
    }
    return (struct bytes){n->data + value_at(n), n->value_len};
}

static int64_t node_deadline_ms(const struct node *n)
{
    return (int64_t)load_u64le(n->data + record_at(n) + 2);
}

int64_t node_due_ms(const struct node *n)
{
    if (LIKELY(n->data[record_at(n)] != ITEM_HASH)) return node_deadline_ms(n);
    return field_ttl_due_ms(node_value(n), node_deadline_ms(n));
}

struct log_index node_change(const struct node *n)
{
    return (struct log_index){load_u64le(n->data + record_at(n) + 10)};
}

void node_item(const struct node *n, struct item *out)
{
    check(n->what == NODE_RECORD);

    *out = (struct item){
        .type = node_type(n),
        .deadline_ms = node_deadline_ms(n),
        .change = node_change(n),
        .meta = node_meta(n),
        .value = node_value(n),
        .block = n->in_block ? node_held(n)->block : NULL,
    };
}

void counts_add(struct counts *c, const struct node *n)
{
    uint64_t *count = node_is_system(n) ? &c->system : &c->keys;

    switch ((enum node_what)n->what) {
    case NODE_WIPE: c->keys = 0; return;
    case NODE_RECORD:
    case NODE_GONE: *count += (uint64_t)(int64_t)n->more; return;
    }
}

int suffix_order(struct bytes key_a, struct bytes key_b)
{
    uint8_t room_a[SUFFIX_MAX], room_b[SUFFIX_MAX];

    return bytes_compare(suffix_of(key_a, room_a), suffix_of(key_b, room_b));
}

/* SPDX-License-Identifier: Apache-2.0 */
/* A node is one version of an item in memory. An item is a user key, an internal record
 * such as a lock, or a B+tree page of a collection. A node can also be a marker that a
 * key was deleted (NODE_DELETED) or that all keys were (NODE_WIPE).
 *
 * A node contains its record in the storage engine's format, so a checkpoint writes the
 * bytes unchanged. A write creates a "staged" node, which means an uncommitted one. The
 * commit copies the node into long-lived memory, over the previous version if the sizes
 * are equal. Each node belongs to the arena that contains it.
 *
 * During a checkpoint, a background thread reads the parts of a node that go to the
 * storage engine. The event loop may change the other fields meanwhile. */
#pragma once

#include "base/omap.h"
#include "store/disk/record.h"
#include "store/memory/arena.h"

struct page_edit;

enum node_kind { NODE_RECORD = 1, NODE_DELETED, NODE_WIPE };

/* Widths in bits of the fields key_len and meta_len of struct node. */
enum { NODE_KEY_BITS = 17, NODE_META_BITS = 15 };
static_assert(KEY_MAX >> NODE_KEY_BITS == 0, "a node holds a key's length");
static_assert(ITEM_META_MAX >> NODE_META_BITS == 0, "a node holds the length of meta");

struct node {
    uint64_t position;
    union {
        /* In a committed key version: its insertion number in its memtable; see
         * memtable_node(). */
        uint32_t number;
        /* In an uncommitted key version: the allocated size in bytes, up to which the
         * version may grow in place. */
        uint32_t capacity;
    };
    uint32_t key_len  : NODE_KEY_BITS;
    uint32_t meta_len : NODE_META_BITS;
    uint32_t value_len;
    /* An enum node_kind. */
    uint8_t kind;
    int8_t key_delta; /* How this version changes the number of keys: 1, 0 or -1. */
    /* The value is in a reference-counted buffer (struct block). Instead of the value,
     * `data` holds a struct block_value that refers to the buffer. */
    uint8_t in_block        : 1;
    /* This key version is not worth keeping in memory once a checkpoint has written
     * it. */
    uint8_t evict_first     : 1;
    /* This uncommitted key version has replaced another uncommitted version. */
    uint8_t replaces_staged : 1;
    /* A newer version or a copy has replaced this committed key version, so its memory
     * can be reclaimed. */
    uint8_t is_dead;
    /* Cache eviction prefers to keep a committed node that has this flag. */
    uint8_t is_recently_used;
    /* A checkpoint that uses several transactions must write this key version in its last
     * transaction. */
    uint8_t needs_last_part;
    /* The key, followed by the record in the storage engine's format. A long key is
     * inside the record instead. The record ends with the whole value, even a large value
     * that the engine stores separately, unless `in_block` is set. */
    uint8_t data[];
};

struct block_value {
    /* The arena's reference to the block that contains the value. */
    struct arena_block_ref *ref;
    /* The offset of the value in that block. A pointer would become invalid when the block
     * grows. */
    size_t offset;
};

struct node_content {
    enum node_kind kind;
    int8_t key_delta;
    /* A checkpoint that uses several transactions must write this key version in its last
     * transaction. For a collection's record, this applies even if `needs_last_part` is false. */
    bool needs_last_part;
    uint64_t position;
    struct bytes key, meta, value;
    /* The number of bytes by which the value of an uncommitted version can grow in
     * place. */
    uint32_t extra_bytes;
    /* The reference-counted buffer that contains the value, or NULL. */
    struct block *block;
    enum item_type type;
    int64_t expires_at_ms;
    struct log_index changed_at_index;
};

/* Creates a node (an in-memory key version) in `arena`. `number` is passed to
 * arena_alloc(), and determines when arena_release_upto() frees the node. */
struct node *node_new(struct arena *arena, uint64_t number, const struct node_content *content);
/* Like node_new(), but creates an uncommitted (staged) key version, which is preceded in
 * memory by a struct node_links. */
struct node *node_new_staged(struct arena *arena, uint64_t number,
                             const struct node_content *content);
/* Overwrites `old`, an uncommitted key version from the same log entry, with the content
 * `content` and returns `old`. If `old` is too small or `content` points into it, returns a new
 * node instead, with extra space for further versions. */
struct node *node_overwrite_staged(struct arena *arena, uint64_t number,
                                   const struct node_content *content, struct node *old);
/* Replaces only the value of the uncommitted key version `n`, in place. Returns false if
 * the value does not fit. */
bool node_set_value(struct node *n, struct bytes value);
/* Returns true if the value of the uncommitted key version `n` can have `len` bytes without
 * a new allocation. */
bool node_value_fits(const struct node *n, size_t len);
/* Returns true if the committed B+tree page `n` can have `len` bytes without a change of
 * its allocated size. */
bool node_page_fits(const struct node *n, size_t len);
/* Works like node_page_fits(), for any committed key version. */
bool node_keeps_size(const struct node *n, size_t len);
/* Changes the B+tree page `n` in place. The result must fit into `n`. */
void node_edit_page(struct node *n, const struct page_edit *edit);
/* Replaces the content of the committed B+tree page `n` in place. The content must fit into
 * `n`, and must not change the flag `evict_first`. */
void node_set_page(struct node *n, struct bytes value);
/* Sets the index of the log entry that wrote the key version `n`. */
void node_set_changed_at(struct node *n, struct log_index changed_at_index);
struct node_links {
    /* The next uncommitted version of another key with the same sort position, in the storage
     * engine's key order. */
    struct node *next;
    /* The next uncommitted change of any key, in the order in which the changes were
     * made. */
    struct node *next_staged;
    /* Log index of the newer uncommitted version that replaced this one, or 0 if this is
     * the key's newest version. */
    struct log_index replaced_at;
    /* The key's hash index entry and its committed version when this uncommitted version
     * was created, if known. The commit uses these possibly stale pointers only for
     * prefetching. */
    const void *index_entry, *committed;
    /* Copies of `number` and `value_len` of that committed version. */
    uint32_t committed_number, committed_value_len;
};
/* Returns the struct node_links that precedes the uncommitted (staged) key version `n` in
 * memory. */
static inline struct node_links *node_links(const struct node *n)
{
    return (struct node_links *)(uintptr_t)n - 1;
}
/* Copies the key version `n` into `arena`, without any struct node_links that precedes
 * it. */
struct node *node_copy(struct arena *arena, const struct node *n);
/* Returns the number of bytes that the key version `n` takes in its arena. */
size_t node_size(const struct node *n);
/* Returns the total memory of the key version `n`: node_size(), plus the size of the
 * value if the value is in a separate shared buffer (`in_block`). */
size_t node_memory_bytes(const struct node *n);
/* Returns the reference to the shared buffer (block) that contains the value of `n`, or
 * NULL if `n` contains the value itself. */
struct arena_block_ref *node_block_ref(const struct node *n);
/* Copies `n` over `old`, an older version of the same key. Returns false and does nothing
 * if the two differ in size or in the fields `kind` or `evict_first`, or if either value
 * is in a separate shared buffer (block). */
bool node_try_overwrite(struct node *old, const struct node *n);
/* Prefetches the first four cache lines of a node (an in-memory key version), which cover
 * most nodes completely. */
static inline void node_prefetch(const void *n)
{
    enum { CACHE_LINE = 64 };

    if (n == NULL) return;
    mem_prefetch(n);
    mem_prefetch((const uint8_t *)n + CACHE_LINE);
    mem_prefetch((const uint8_t *)n + 2 * CACHE_LINE);
    mem_prefetch((const uint8_t *)n + 3 * CACHE_LINE);
}
enum { NODE_PREFETCH_BYTES = 256 }; /* The bytes that node_prefetch() covers. */
/* Returns how many bytes of `n` are worth prefetching. */
static inline size_t node_prefetch_size(const struct node *n)
{
    enum { BYTES_MAX = 2048 };
    const size_t size = offsetof(struct node, data) + n->key_len + RECORD_HEADER_BYTES +
                        n->meta_len + n->value_len;

    return size < BYTES_MAX ? size : BYTES_MAX;
}
/* Prefetches the bytes [from, to) of a node. `from` is a multiple of the size of a cache line. */
static inline void node_prefetch_rest(const void *n, size_t from, size_t to)
{
    enum { CACHE_LINE = 64 };

    for (size_t at = from; at < to + (uintptr_t)n % CACHE_LINE; at += CACHE_LINE)
        mem_prefetch((const uint8_t *)n + at);
}
/* Prefetches the header of a node, and the header of its record if the key is short. */
static inline void node_prefetch_header(const struct node *n)
{
    enum { CACHE_LINE = 64 };

    mem_prefetch(n);
    mem_prefetch((const uint8_t *)n + CACHE_LINE - 1);
}
/* Prefetches a whole tree page. A binary search would otherwise miss one cache line after
 * another. */
static inline void node_prefetch_page(const void *n)
{
    enum { CACHE_LINE = 64, USUAL_BYTES = 1024 };

    for (size_t at = 0; at <= USUAL_BYTES; at += CACHE_LINE)
        mem_prefetch((const uint8_t *)n + at);
}
/* Returns the full key of the key version `n`, even if the key is long. */
struct bytes node_key(const struct node *n);
/* Returns the key version `n` as a record in the storage engine's format. */
struct bytes node_record(const struct node *n);
/* Returns the replication metadata of the key version `n`, which may be empty. */
struct bytes node_meta(const struct node *n);
/* Returns the whole value of the key version `n`, however large. */
struct bytes node_value(const struct node *n);
/* Returns the bytes of the B+tree page in `n`, which must have the type ITEM_PAGE. Faster
 * than node_value(). */
static inline struct bytes node_page(const struct node *n)
{
    return (struct bytes){n->data + PAGE_KEY_BYTES + RECORD_HEADER_BYTES, n->value_len};
}
/* Returns the earliest expiry time of the key and its hash fields, or 0 if there is
 * none. */
int64_t node_earliest_expiry_ms(const struct node *n);
/* Returns the expiry time in the record of the key version `n`, or 0 if `n` is a tombstone. */
static inline int64_t node_record_expiry_ms(const struct node *n)
{
    const uint8_t *record = n->data + (n->key_len > STORE_INLINE_KEY_MAX ? 0 : n->key_len);

    return record[0] == ITEM_TOMBSTONE ? 0 : (int64_t)load_u64le(record + 2);
}
/* Returns the index of the log entry that wrote this version. */
struct log_index node_changed_at(const struct node *n);
/* Fills *out with the type, value and metadata of the key version `n`, which must not be
 * a deletion marker. *out then points into `n`. */
void node_to_item(const struct node *n, struct item *out);
/* Returns the type of the item in `n`, such as a string, a hash or a B+tree page. */
enum item_type node_type(const struct node *n);
/* Returns true if `n` holds the record of a collection (hash, set and so on) or one of a
 * collection's B+tree pages. */
bool node_is_collection_data(const struct node *n);
/* Returns true if `n` holds a system item (an internal record such as a lock). */
static inline bool node_is_system(const struct node *n)
{
    return key_position_is_system((struct key_position){n->position});
}

/* The numbers of user keys and of system items (internal records such as locks) in a
 * shard. */
struct item_counts {
    uint64_t keys, system_items;
};
/* Adds one stored record to the counts of keys and internal records in `c`. B+tree pages
 * and MODE multi tombstones are not counted. */
static inline void item_counts_add_record(struct item_counts *c, uint64_t position,
                                          enum item_type type)
{
    switch (key_position_kind((struct key_position){position})) {
    case POSITION_KEY: c->keys += type != ITEM_TOMBSTONE; break;
    case POSITION_SYSTEM: c->system_items++; break;
    case POSITION_PAGE: break;
    }
}
/* Updates the key counts for the insertion, deletion or FLUSHALL that `n` represents. */
void item_counts_apply_node(struct item_counts *c, const struct node *n);

/* Compares two keys that have the same sort position, in the storage engine's order. Returns a
 * negative number, 0 or a positive number, like memcmp(). */
int compare_key_suffixes(struct bytes key_a, struct bytes key_b);

/* SPDX-License-Identifier: Apache-2.0 */
/* A node is one version of an item in memory, or a marker that a key was deleted
 * (NODE_GONE) or that all keys were (NODE_WIPE).
 *
 * A node contains its record in the storage engine's format, so a checkpoint writes the
 * bytes unchanged. A node is created when an effect is staged. The commit copies the node
 * into long-lived memory, over the previous version if the sizes are equal. Each node
 * belongs to the arena that contains it.
 *
 * During a checkpoint, the job thread reads the parts of a node that go to the storage
 * engine. The event loop may change the other fields meanwhile. */
#pragma once

#include "base/omap.h"
#include "store/disk/record.h"
#include "store/memory/arena.h"

enum node_what { NODE_RECORD = 1, NODE_GONE, NODE_WIPE };

enum { NODE_KEY_BITS = 17, NODE_META_BITS = 15 }; /* Widths of the length fields. */
static_assert(KEY_MAX >> NODE_KEY_BITS == 0, "a node holds a key's length");
static_assert(ITEM_META_MAX >> NODE_META_BITS == 0, "a node holds the length of meta");

struct node {
    uint64_t place;
    union {
        uint32_t number; /* In a committed node: the node's number in its memtable. */
        /* In a staged node: the allocated size, to which the node may grow. */
        uint32_t room;
    };
    uint32_t key_len : NODE_KEY_BITS;
    uint32_t meta_len : NODE_META_BITS;
    uint32_t value_len;
    uint8_t what; /* An enum node_what. */
    int8_t more;  /* How this version changes the number of keys: 1, 0 or -1. */
    /* The value is in a reference-counted buffer (struct block). Instead of the value,
     * `data` holds a struct outside that refers to the buffer. */
    uint8_t in_block    : 1;
    /* The node is not worth caching once a checkpoint has written it. */
    uint8_t evict_first : 1;
    uint8_t dead;  /* A newer version or a copy has replaced this committed node. */
    uint8_t found; /* This committed node was used recently. */
    uint8_t late;  /* A multi-part checkpoint must write this node in its last part. */
    /* The key, followed by the record in the storage engine's format. A long key is
     * inside the record instead. The record ends with the whole value, even a large value
     * that the engine stores separately, unless `in_block` is set. */
    uint8_t data[];
};

struct outside {
    /* The arena's reference to the reference-counted buffer (block) that contains the
     * value. */
    struct held *held;
    /* Offset of the value in the block. A pointer would become invalid when the block
     * grows. */
    size_t at;
};

struct node_content {
    enum node_what what;
    int8_t more;
    /* A multi-part checkpoint must write the node in its last part. This is implied for a
     * collection's record. */
    bool late;
    uint64_t place;
    struct bytes key, meta, value;
    /* The reference-counted buffer that contains the value, or NULL. */
    struct block *block;
    enum item_type type;
    int64_t deadline_ms;
    struct log_index change;
};

/* Creates a node in `arena`. `number` is passed to arena_alloc(), and determines when
 * arena_release() frees the node. */
struct node *node_new(struct arena *arena, uint64_t number,
                      const struct node_content *of);
/* Creates a node for the overlay. Such a node is preceded by a struct node_links. */
struct node *node_stage(struct arena *arena, uint64_t number,
                        const struct node_content *of);
/* Overwrites `old`, which the same log entry staged, with its next version and returns
 * `old`. If that is not possible, returns a new node with extra space for further
 * versions. */
struct node *node_stage_over(struct arena *arena, uint64_t number,
                             const struct node_content *of, struct node *old);
/* Replaces only the value of a staged node, in place. Returns false if the value does not
 * fit. */
bool node_set_value(struct node *n, struct bytes value);
/* Returns true if `value` can replace a committed page in place, which requires the same
 * node size and the same `evict_first` flag. */
bool node_page_fits(const struct node *n, struct bytes value);
/* Replaces a committed page in place. node_page_fits() must be true. */
void node_set_page(struct node *n, struct bytes value);
/* Sets the log index of the node's last change. */
void node_set_change(struct node *n, struct log_index change);
struct node_links {
    /* The next staged node with the same sort position (place), in the storage engine's
     * key order. */
    struct node *next;
    struct node *later; /* The node that was staged after this one. */
    /* Log index of the staged node that replaced this one, or 0 if this is the key's
     * newest. */
    struct log_index hidden;
    /* The key's index entry and committed node at staging time, if known. The commit uses
     * these possibly stale pointers only for prefetching. */
    const void *entry, *before;
};
/* Returns the links that precede a staged node. */
static inline struct node_links *node_links(const struct node *n)
{
    return (struct node_links *)(uintptr_t)n - 1;
}
/* Copies a node, without its links, into `arena`. */
struct node *node_copy(struct arena *arena, const struct node *n);
/* Returns the number of bytes that the node takes in its arena. */
size_t node_size(const struct node *n);
/* Returns node_size(), plus the size of the value if the value is stored outside the node
 * (`in_block`). */
size_t node_cost(const struct node *n);
/* Returns the reference to the block that contains the node's value, or NULL. */
struct held *node_held(const struct node *n);
/* Copies `n` over `old`, an older version of the same key. Returns false and does nothing
 * if the nodes differ in kind, size or `evict_first`, or if either value is in a
 * block. */
bool node_renew(struct node *old, const struct node *n);
/* Prefetches the first four cache lines of a node, which cover most nodes completely. */
static inline void node_prefetch(const void *n)
{
    enum { CACHE_LINE = 64 };

    if (n == NULL) return;
    mem_prefetch(n);
    mem_prefetch((const uint8_t *)n + CACHE_LINE);
    mem_prefetch((const uint8_t *)n + 2 * CACHE_LINE);
    mem_prefetch((const uint8_t *)n + 3 * CACHE_LINE);
}
/* Prefetches a whole tree page. A binary search would otherwise miss one cache line after
 * another. */
static inline void node_prefetch_page(const void *n)
{
    enum { CACHE_LINE = 64, USUAL_BYTES = 1024 };

    for (size_t at = 0; at <= USUAL_BYTES; at += CACHE_LINE)
        mem_prefetch((const uint8_t *)n + at);
}
/* Returns the node's whole key. */
struct bytes node_key(const struct node *n);
/* Returns the node's record as the storage engine stores it. */
struct bytes node_record(const struct node *n);
/* Returns the node's replication metadata, which may be empty. */
struct bytes node_meta(const struct node *n);
/* Returns the node's whole value. */
struct bytes node_value(const struct node *n);
/* Returns the value of an ITEM_PAGE node, faster than node_value(). */
static inline struct bytes node_page(const struct node *n)
{
    return (struct bytes){n->data + PAGE_KEY_BYTES + RECORD_HEAD, n->value_len};
}
/* Returns the earliest expiry time of the key and its hash fields, or 0 if there is
 * none. */
int64_t node_due_ms(const struct node *n);
/* Returns the index of the log entry that wrote this version. */
struct log_index node_change(const struct node *n);
/* Fills *out with the item of a NODE_RECORD node. The item points into the node. */
void node_item(const struct node *n, struct item *out);
/* Returns the type of the node's item. */
enum item_type node_type(const struct node *n);
/* Returns true if the node is a collection's record or one of its pages. */
bool node_is_of_tree(const struct node *n);
/* Returns true if the node is a system item. */
static inline bool node_is_system(const struct node *n)
{
    return key_place_is_system((struct key_place){n->place});
}

/* The numbers of user keys and of system items in a shard. */
struct counts {
    uint64_t keys, system;
};
/* Counts one stored record. Collection pages and MODE multi tombstones are not
 * counted. */
static inline void counts_record(struct counts *c, uint64_t place, enum item_type type)
{
    switch (key_place_kind((struct key_place){place})) {
    case PLACE_KEY: c->keys += type != ITEM_MARK; break;
    case PLACE_SYSTEM: c->system++; break;
    case PLACE_PAGE: break;
    }
}
/* Updates the key counts for the insertion, deletion or FLUSHALL that `n` represents. */
void counts_add(struct counts *c, const struct node *n);

/* Compares two keys that have the same sort position (place), in the storage engine's
 * order. Returns a negative number, 0 or a positive number, like memcmp(). */
int suffix_order(struct bytes key_a, struct bytes key_b);

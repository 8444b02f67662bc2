/* SPDX-License-Identifier: Apache-2.0 */
/* node - one version of an item in memory, or the mark that a key is gone.
 *
 * It holds its record as the engine will, so that a checkpoint puts it as it lies.  It is made when it is
 * staged; its commit copies it to where it stays: over the version before, if that is as large.
 *
 * Threads  what the checkpoint thread reads of it is what the engine gets; the loop may change the rest
 *          meanwhile
 * Owner    the arena that it lies in
 */
#pragma once

#include "base/omap.h"
#include "store/disk/record.h"
#include "store/memory/arena.h"

enum node_what { NODE_RECORD = 1, NODE_GONE, NODE_WIPE };

enum { NODE_KEY_BITS = 17, NODE_META_BITS = 15 }; /* of lengths */
static_assert(KEY_MAX >> NODE_KEY_BITS == 0, "a node holds a key's length");
static_assert(ITEM_META_MAX >> NODE_META_BITS == 0, "a node holds the length of meta");

struct node {
    uint64_t place;
    union {
        uint32_t number; /* committed and changed since the last freeze: in its table */
        uint32_t room;   /* staged: the size that it may grow to */
    };
    uint32_t key_len : NODE_KEY_BITS;
    uint32_t meta_len : NODE_META_BITS;
    uint32_t value_len;
    uint8_t what;            /* enum node_what */
    int8_t more;             /* keys that there are by it: 1, 0 or -1 */
    uint8_t in_block    : 1; /* the value is not here: struct outside lies in its place */
    uint8_t evict_first : 1; /* not worth its memory once the engine has heard of it */
    uint8_t dead;            /* committed: another has taken its place */
    uint8_t found;           /* committed: somebody has read it lately */
    uint8_t late;            /* it belongs into the last part of a checkpoint */
    uint8_t data[]; /* a short key, then the record; the whole value follows even if the
                       * record is the head of one in pieces, but for one in a block */
};

struct outside {
    struct held *held; /* by the arena */
    size_t at;         /* in the block's bytes, which may still move: others are added */
};

struct node_content {
    enum node_what what;
    int8_t more;
    bool late; /* though its type does not say so */
    uint64_t place;
    struct bytes key, meta, value;
    struct block *block; /* that the value lies in, if it is in one */
    enum item_type type;
    int64_t deadline_ms;
    struct log_index change;
};

struct node *node_new(struct arena *arena, uint64_t number,
                      const struct node_content *of);
/* One with links before it, which only what is staged needs. */
struct node *node_stage(struct arena *arena, uint64_t number,
                        const struct node_content *of);
/* The next version of `old`, which the same entry has staged, over that one.  If it does not fit there it is a new
 * node, with room for those to come. */
struct node *node_stage_over(struct arena *arena, uint64_t number,
                             const struct node_content *of, struct node *old);
/* The same where nothing else changes.  False: the staged node has no room for it. */
bool node_set_value(struct node *n, struct bytes value);
/* A committed page that takes this value is as large and as fleeting as before. */
bool node_page_fits(const struct node *n, struct bytes value);
void node_set_page(struct node *n, struct bytes value);
void node_set_change(struct node *n, struct log_index change);
struct node_links {
    struct node *next;       /* others at the same place, in the order of suffixes */
    struct node *later;      /* the one that was staged next */
    struct log_index hidden; /* by a node of this entry; 0: it is the newest of its key */
    /* Where the commit will look, as far as that was known: only to be fetched ahead. */
    const void *entry, *before;
};
static inline struct node_links *node_links(const struct node *n)
{
    return (struct node_links *)(uintptr_t)n - 1;
}
struct node *node_copy(struct arena *arena, const struct node *n); /* without links */
size_t node_size(const struct node *n);                            /* in its arena */
size_t node_cost(const struct node *n); /* ... with a large value that lies elsewhere */
struct held *node_held(const struct node *n); /* of such a value's block; or NULL */
/* `n` is copied over an older version of its key.  False: they differ in kind or size, or the arena refers to
 * one of them for its block. */
bool node_renew(struct node *old, const struct node *n);
/* Asks for the first lines of it, which are all of most, as they will be needed soon. */
static inline void node_prefetch(const void *n)
{
    enum { CACHE_LINE = 64 };

    if (n == NULL) return;
    mem_prefetch(n);
    mem_prefetch((const uint8_t *)n + CACHE_LINE);
    mem_prefetch((const uint8_t *)n + 2 * CACHE_LINE);
    mem_prefetch((const uint8_t *)n + 3 * CACHE_LINE);
}
/* Likewise of a page, whose search would wait for one line after the other. */
static inline void node_prefetch_page(const void *n)
{
    enum { CACHE_LINE = 64, USUAL_BYTES = 1024 };

    for (size_t at = 0; at <= USUAL_BYTES; at += CACHE_LINE)
        mem_prefetch((const uint8_t *)n + at);
}
struct bytes node_key(const struct node *n);
struct bytes node_record(const struct node *n); /* as the engine holds it */
struct bytes node_meta(const struct node *n);
struct bytes node_value(const struct node *n);
static inline struct bytes node_page(const struct node *n) /* the value of an ITEM_PAGE */
{
    return (struct bytes){n->data + PAGE_KEY_BYTES + RECORD_HEAD, n->value_len};
}
int64_t node_due_ms(const struct node *n); /* as record_due_ms() */
struct log_index node_change(const struct node *n);
void node_item(const struct node *n, struct item *out);
enum item_type node_type(const struct node *n);
bool node_is_of_tree(const struct node *n); /* a collection's record, or a page */
static inline bool node_is_system(const struct node *n)
{
    return key_place_is_system((struct key_place){n->place});
}

struct counts { /* of a shard */
    uint64_t keys, system;
};
/* One more record in the engine: a mark is no key. */
static inline void counts_record(struct counts *c, uint64_t place, enum item_type type)
{
    switch (key_place_kind((struct key_place){place})) {
    case PLACE_KEY: c->keys += type != ITEM_MARK; break;
    case PLACE_SYSTEM: c->system++; break;
    case PLACE_PAGE: break;
    }
}
void counts_add(struct counts *c, const struct node *n); /* what n makes of them */

/* < 0, 0, > 0: the order in which the engine holds keys of the same place. */
int suffix_order(struct bytes key_a, struct bytes key_b);

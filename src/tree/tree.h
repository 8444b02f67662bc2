/* SPDX-License-Identifier: Apache-2.0 */
/* A counted B+tree: an ordered map from byte strings to byte strings that also finds elements by
 * rank (their index in key order). All collection types are stored in such trees.
 *
 *     tree_open(&t, value, &pages, mem);       open the stored form
 *     tree_put(&t, key, value);
 *     tree_seek_rank(&iter, &t, 1000);
 *     tree_next(&iter, &element);
 *     tree_encode_counts(&t, &out);            with t.root, the new stored form
 *     tree_close(&t);
 *
 * The stored form contains the root page, which is all of a small tree. The tree's owner stores the
 * other pages by number (struct tree_pages). Interior pages count the elements below each child, so
 * lookups by key and by rank take O(log n). A change writes one page per level. Removing a range of
 * thousands of elements costs the same, apart from the pages that are dropped. A large value is
 * "external": it is stored outside the leaf, under its own page number.
 *
 * Keys may have any length. Pages hold only the start of a long key, and its tail is stored outside
 * the leaf (key_tail.h). Long keys with the same start are adjacent, and are in the order of their
 * tails. The pages do not show that order, so a search among these keys is a binary search by rank.
 *
 * The pages depend only on the sequence of changes, so all replicas have identical pages.
 *
 *   stored form   varint element count, varint last page number, root page (page.h)
 *   large value   in the leaf: varint page number, varint length
 *
 * Returned bytes point into the tree's pages and are valid until the next change. A page returned
 * by tree_pages.find must stay valid until that page is replaced or the call on the tree ends. */
#pragma once

#include "tree/page_edit.h"

enum {
    /* Maximum page size in bytes. A page with too few entries to split may be larger. */
    TREE_PAGE_MAX = 1900,
    /* A smaller maximum page size, which replaces TREE_PAGE_MAX for a non-root page with
     * at least TREE_DENSE_PAGE_ENTRIES entries. A change moves or copies part of a page, so small
     * pages are cheaper. */
    TREE_DENSE_PAGE_MAX = 1024,
    TREE_DENSE_PAGE_ENTRIES = 16,
    /* Maximum size of a root that has children. The root is rewritten by every change. */
    TREE_ROOT_MAX = 640,
    /* Values of at least this many bytes are stored outside the leaf. */
    TREE_EXTERNAL_BYTES_MIN = 1024,
    /* The amount that visiting one element adds to the cost counter tree.work. The unit
     * is bytes: a visit takes about as long as copying this many. */
    TREE_WORK_PER_ELEMENT = 64,
    /* Maximum depth. With the longest keys, a page may have only two children. */
    TREE_LEVELS_MAX = 40,
};

/* A cache of search positions, which several trees can share. `last` has the position on
 * each level at which the latest search ended, and the next search tries those positions
 * first. This pays off because a command finds an element and then changes it, and queues
 * keep accessing their ends. `predicted` has the paths given to tree_add_prediction(). Each
 * search verifies a cached position, so the cache never affects results. */
struct tree_search_cache {
    struct tree_cached_path {
        /* The first 8 bytes of the key whose search path is cached here. */
        uint64_t key_head;
        /* Set only in a prediction. Several trees share this cache, so the number may be left over
         * from another tree. */
        uint64_t leaf_number;
        uint16_t positions[8];
    } last, predicted[256];
};

/* Returns the address of the cached position for the page on `level`. */
static inline uint16_t *tree_cached_position(struct tree_cached_path *path, uint32_t level)
{
    return &path->positions[level % (sizeof path->positions / sizeof *path->positions)];
}

struct tree_pages {
    /* Returns a page, or a large value that is stored under its own page number. For a
     * value above 1 MB, the result may have only a length, with `at` NULL; the caller must
     * then read the value from the tree's owner by that number. */
    struct bytes (*find)(void *ctx, uint64_t number);
    /* Stores a page, or a large value if `is_external` is true. */
    void (*put)(void *ctx, uint64_t number, struct bytes content, bool is_external);
    void (*drop)(void *ctx, uint64_t number);
    void *ctx;
    /* Applies an edit that removes at most one entry to page `number`, whose content is
     * `page`. Number 0 is the root inside the stored form, which may only be edited in
     * place. If this callback is NULL or returns false, the tree copies the page instead. */
    bool (*edit)(void *ctx, uint64_t number, struct bytes page, const struct page_edit *edit);
    struct tree_search_cache *search_cache; /* May be NULL. */
    /* Like find(), but `number` need not exist in this tree. Returns empty bytes if there
     * is no page with that number in memory. This callback may be NULL. */
    struct bytes (*peek)(void *ctx, uint64_t number);
    /* If not NULL, this replaces search_cache->last. An owner that changes two trees in turn needs
     * a path for each. */
    struct tree_cached_path *own_path;
    /* Called before an iterator moves to another leaf, so that the owner can count the work. This
     * callback may be NULL. */
    void (*on_next_leaf)(void *ctx);
};

struct tree {
    const struct tree_pages *pages;
    uint64_t count;            /* Number of elements. */
    uint64_t last_page_number; /* The highest number assigned so far, or 0. */
    /* The tree has stored a long key. The stored form omits this flag, so an owner that needs it
     * stores it and sets it after tree_open(). The tree's own functions do not read it. */
    bool has_long_keys;
    struct bytes root;
    /* The root page is copied here at the first change. */
    struct buf root_copy;
    /* Optional cost counter, which the tree's user may set after tree_open(). The counter
     * grows by TREE_WORK_PER_ELEMENT for each element that is looked up or iterated over, and by
     * the bytes that are read from the tails of long keys. */
    uint64_t *work;
};

struct tree_element {
    struct bytes key, value;
    /* Page number of a large value, or 0 if the value is stored in the leaf. */
    uint64_t external_page;
};

/* Opens a tree from `stored`, which must be a valid stored form. Empty bytes
 * open a new, empty tree. */
void tree_open(struct tree *t, struct bytes stored, const struct tree_pages *pages,
               struct mem *mem);
/* Appends the part of the stored form that precedes the root page, t->root. */
void tree_encode_counts(const struct tree *t, struct buf *out);
/* Frees the tree's copy of its root. */
void tree_close(struct tree *t);
/* Returns true if the root is the tree's only page. */
bool tree_is_single_page(const struct tree *t);
/* Returns true if `stored` is a well-formed stored form. Only the root page is
 * checked. */
MUST_USE bool tree_is_valid(struct bytes stored);

/* Looks up `key` and returns true if it exists. Leaves out->key empty. */
bool tree_find(const struct tree *t, struct bytes key, struct tree_element *out);
/* Returns true if `key` exists. Unlike tree_find(), this does not load a large value. */
bool tree_contains(const struct tree *t, struct bytes key);
/* Searches all keys for one that consists of any `start_len` bytes followed by `end`, and copies
 * those first bytes to `start`. Returns false if there is no such key. */
bool tree_find_by_key_end(const struct tree *t, uint8_t *start, size_t start_len, struct bytes end);
/* Caches `path` as the expected result of a later search for `key`. The start of the key suffices,
 * if it has at least 8 bytes. Unknown positions should be PAGE_NO_GUESS. */
void tree_add_prediction(struct tree_search_cache *f, struct bytes key,
                         const struct tree_cached_path *path);
/* Returns the number of elements whose keys are less than `key`. */
uint64_t tree_rank(const struct tree *t, struct bytes key);

/* Inserts or replaces an element. Returns true if the key already existed. */
bool tree_put(struct tree *t, struct bytes key, struct bytes value);
/* Does the same as tree_put(). If the element is new, sets *rank to its index in key
 * order. */
bool tree_put_ranked(struct tree *t, struct bytes key, struct bytes value, uint64_t *rank);
/* Inserts or replaces `elements`, a sequence of blob key and blob value. Sorted elements that come
 * after all existing keys are appended a whole page at a time, which is faster. */
void tree_put_all(struct tree *t, struct bytes elements);
/* Removes an element. Returns true if the key existed. */
bool tree_remove(struct tree *t, struct bytes key);
/* Removes at most `n_max` elements with keys in [from, to), and returns how many were
 * removed. An empty `to` means the end of the tree. */
uint64_t tree_remove_range(struct tree *t, struct bytes from, struct bytes to, uint64_t n_max);
/* Removes the element at `rank` + i for each bit i that is set in the bitmap `marks`. Each leaf is
 * processed as a whole. Ranks refer to the tree before the call. Bits past the last element are
 * ignored. */
void tree_remove_marked(struct tree *t, uint64_t rank, struct bytes marks);
/* Advances *bit to the first bit at or after *bit that is set in the bitmap `marks`.
 * Returns false if there is none. */
static inline bool bitmap_next_set_bit(struct bytes marks, uint64_t *bit)
{
    for (; *bit / 8 < marks.len; *bit = (*bit | 7) + 1) {
        const unsigned rest = (unsigned)marks.at[*bit / 8] >> *bit % 8;
        if (rest == 0) continue;
        *bit += (uint64_t)__builtin_ctz(rest);
        return true;
    }
    return false;
}

/* Storage for one key. Most keys fit into `small`, and need no allocation. */
struct tree_key_buffer {
    struct buf large;
    uint8_t small[80];
};

/* Returns storage for a key of `len` bytes. The previous key becomes invalid. */
static inline uint8_t *tree_key_buffer_reserve(struct tree_key_buffer *b, size_t len)
{
    if (LIKELY(len <= sizeof b->small)) return b->small;
    b->large.len = 0;
    return buf_extend(&b->large, len);
}

/* ---- iteration ---- */

/* A bidirectional iterator, positioned between two elements. Any change to the tree
 * invalidates it. The key of a returned element points into the iterator. */
struct tree_iter {
    const struct tree *tree;
    struct tree_path_level {
        struct page page;
        uint64_t number; /* Page number, or 0 for the root. */
        /* In an interior page: the position of the child that the path follows. */
        uint32_t child;
    } path[TREE_LEVELS_MAX];
    /* The index of the current leaf in `path`, which starts at the root. */
    uint32_t depth;
    uint32_t at;                /* Position within the leaf. */
    struct tree_key_buffer key; /* Key of the element that was returned last. */
};

/* Starts an iteration before the first element whose key is >= `key`. */
void tree_seek(struct tree_iter *w, const struct tree *t, struct bytes key);
/* Starts an iteration before the element of the given rank, or at the end if the rank is
 * too high. */
void tree_seek_rank(struct tree_iter *w, const struct tree *t, uint64_t rank);
/* Gets the next element and moves forward. Returns false at the end of the tree. */
bool tree_next(struct tree_iter *w, struct tree_element *out);
/* Gets the previous element and moves backward. Returns false at the start of the
 * tree. */
bool tree_prev(struct tree_iter *w, struct tree_element *out);
/* Frees the iterator's key buffer. */
void tree_iter_close(struct tree_iter *w);

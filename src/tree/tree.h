/* SPDX-License-Identifier: Apache-2.0 */
/* tree - an ordered map from bytes to bytes that can count: all collections are made of it.
 *
 *     tree_open(&t, value, &pages, mem)                   as it is stored
 *     tree_put(&t, key, value);
 *     tree_seek_rank(&walk, &t, 1000); tree_next(&walk, &element)
 *     tree_encode(&t, &out); tree_close(&t);              as it is to be stored
 *
 * A small tree is whole in what its owner stores of it, the root.  A larger one is a B+ tree: the owner keeps
 * its pages by their numbers, and each page above the elements tells how many lie below.  An element, a
 * place and a rank are found in O(log n); a change writes one page for each level, and so do thousands that are
 * cut away together, but for the pages that go.  A large value lies apart, under a number of its own.
 *
 * The pages that come of some changes follow from these alone, so replicas have the same ones.
 *
 *   varint elements, varint the last number given to a page, then the root as a page (page.h)
 *   The value of an element that lies apart: varint number, varint length
 *
 * Owner    bytes that a tree gives are its pages': good until the next change.  A page that `find` of struct
 *          tree_pages gives has to stay until that page is put, or the call on the tree ends
 */
#pragma once

#include "tree/page.h"

enum {
    TREE_PAGE_MAX = 1900, /* bytes; a page with just one element may be larger */
    TREE_FINE_MAX =
        1024, /* of one below the root with TREE_FINE_ENTRIES or more: each change copies it */
    TREE_FINE_ENTRIES = 16,
    TREE_ROOT_MAX = 640,   /* of one that has pages: it is written with each change */
    TREE_APART_MIN = 1024, /* of a value */
    TREE_WORK = 64,        /* bytes that take as long to copy */
    TREE_LEVELS_MAX = 40,  /* with the longest keys a page has two below it */
};

/* Where searches on each level have ended, in any tree: the next one looks there first.  A command finds an element and
 * then changes it, and queues ask for their ends again and again.  It changes no result. */
struct tree_finger {
    struct tree_way {
        uint64_t head;   /* the key's first bytes */
        uint64_t number; /* of an expected one: its page, perhaps of another tree */
        uint16_t at[4];
    } last, expected[64];
};

struct tree_pages {
    /* Of a large value `at` may be NULL, and the caller reads it by its number. */
    struct bytes (*find)(void *ctx, uint64_t number);
    /* `apart`: it is a large value, and no page. */
    void (*put)(void *ctx, uint64_t number, struct bytes content, bool apart);
    void (*drop)(void *ctx, uint64_t number);
    void *ctx;
    /* As put() of `page`, which find() has given; returns where it lies then, to be changed there.  An owner that
     * has such a copy already need not make another.  NULL: put() is called. */
    uint8_t *(*own)(void *ctx, uint64_t number, struct bytes page);
    struct tree_finger *finger; /* or NULL */
    /* As find(), of any number; empty: that is no page now, or none at hand.  May be NULL. */
    struct bytes (*peek)(void *ctx, uint64_t number);
};

struct tree {
    const struct tree_pages *pages;
    uint64_t count; /* elements */
    uint64_t last;  /* number given to a page; 0: it never had any */
    struct bytes root;
    struct buf own; /* where the root lies once it was changed */
    /* Its owner may set it: grows by TREE_WORK for each element that is sought or walked over. */
    uint64_t *work;
};

struct element {
    struct bytes key, value;
    uint64_t apart; /* the number under which the value lies; 0: among the elements */
};

/* `stored` is sound; empty: a new tree. */
void tree_open(struct tree *t, struct bytes stored, const struct tree_pages *pages,
               struct mem *mem);
void tree_encode(const struct tree *t, struct buf *out);
void tree_close(struct tree *t);
bool tree_is_whole(const struct tree *t); /* it has no page but the root */
/* Whether the stored form of a tree, or of one of its pages, can be read without harm. */
MUST_USE bool tree_is_sound(struct bytes stored);

/* `key` of what is found stays empty. */
bool tree_find(const struct tree *t, struct bytes key, struct element *out);
/* The key will be sought soon; its first eight bytes will do.  Returns the number of its page, which is not read;
 * 0: the root. */
uint64_t tree_prefetch(const struct tree *t, struct bytes key);
uint64_t tree_rank(const struct tree *t, struct bytes key); /* elements before it */

/* False: there was no such element before. */
bool tree_put(struct tree *t, struct bytes key, struct bytes value);
/* Does the same as tree_put().  If the element is new, *rank is set to its rank. */
bool tree_put_ranked(struct tree *t, struct bytes key, struct bytes value,
                     uint64_t *rank);
bool tree_remove(struct tree *t, struct bytes key);
/* Those from one key to another, at most so many; an empty `to` is the end.  How many there were. */
uint64_t tree_cut(struct tree *t, struct bytes from, struct bytes to, uint64_t most);

/* ---- walking ---- */

/* A place between two elements, from which one can go either way.  Good until the tree is changed. */
struct tree_walk {
    const struct tree *tree;
    struct tree_step {
        struct page page;
        uint64_t number; /* 0: the root */
        uint32_t below;  /* of a level above 0: the one that was taken */
    } step[TREE_LEVELS_MAX];
    uint32_t depth; /* of the page with elements */
    uint32_t at;    /* in it */
    struct buf key; /* of the element given last */
};

void tree_seek(struct tree_walk *w, const struct tree *t,
               struct bytes key); /* before this one, there or not */
void tree_seek_rank(struct tree_walk *w, const struct tree *t, uint64_t rank);
bool tree_next(struct tree_walk *w, struct element *out);
bool tree_before(struct tree_walk *w, struct element *out);
void tree_walk_end(struct tree_walk *w);

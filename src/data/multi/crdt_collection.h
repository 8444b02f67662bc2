/* SPDX-License-Identifier: Apache-2.0 */
/* bundle - a key of a multi-master shard to which elements were written.
 *
 * Each element is a cell (crdt/cell.h), as a string is.  Sites agree cell by cell, so the laws of cells
 * are those of collections.  Sites may give one key different types, so a cell's name has the type:
 *
 *   type             field                       a version's value
 *   string           none                        the string
 *   a collection's   the element's key           the element's value or score (collection.h)
 *   a collection's   none: the type's *head*     i64 deadline, 0: none.  The longest holds.  Then, unless this
 *                                                version began the collection, i64 when that was
 *   mark             none                        under `lww` alone, and always gone: the last DEL of a collection
 *
 * Commands read no cells.  Beside the tree of cells lies an ordinary collection for each type:
 *
 * B1  a collection has exactly the elements whose cells have a value without an expiry time, each as its
 *     cell shows it.  So this needs no clock.  Versions and rows with an expiry time are *hidden*
 *     (shard/multi/site_expiry.c)
 * B2  clients see one type: of the collections that have elements and are not over, the one that was
 *     begun last; else the string
 * B3  a cell with something to be forgotten, and a head that has a deadline or no elements, is listed
 *     once under the time at which it is due
 * B4  an element is listed under each expiry time of its hidden parts (level 4)
 *
 *   item      meta CRDT_COLLECTION_META; value: u8 enum crdt_collection_string, blob tree of cells, then for each type:
 *             varint when it was begun, varint its deadline, blob collection
 *   cells     u8 type, field                     ->  varint due, blob meta, value (cell_encode)
 *   B3        u8 255, u64be due, u8 type, field  ->  u64 index of the entry that listed it
 *   B4        u8 254, u8 type, u64be expiry time, field  ->  u64 when it was hidden, in ms
 *
 * Owner    the item's value is borrowed until crdt_collection_close(); what is found lies in the caller's `room`
 */
#pragma once

#include "crdt/cell.h"
#include "data/collection/collection.h"

/* Bytes: one version of each site has to fit into a cell. */
enum { CRDT_COLLECTION_ELEMENT_MAX = 8 << 20 };

#define CRDT_COLLECTION_META BYTES_OF("B") /* shorter than that of any version */
static inline bool meta_is_crdt_collection(struct bytes meta)
{
    return meta.len == 1;
}

#define CRDT_COLLECTION_NOW_MS INT64_MAX /* B1: the time at which elements are read */

enum { CRDT_COLLECTION_TYPES = ITEM_LIST - ITEM_HASH + 1 };
enum { CRDT_COLLECTION_PLACE_BYTES = 1 + 8 + 16 }; /* in a list: part, number, dot */

static inline bool crdt_collection_has_type(enum item_type type)
{
    return type >= ITEM_HASH && type <= ITEM_LIST;
}

struct cell_name {
    enum item_type type;
    struct bytes field;
};
#define CELL_STRING ((struct cell_name){.type = ITEM_STRING})
#define CELL_CLEARED ((struct cell_name){.type = ITEM_MARK})

static inline bool cell_name_is_head(struct cell_name name)
{
    return crdt_collection_has_type(name.type) && name.field.len == 0;
}

/* In a keyspace of CONFLICT lww: of heads all versions stay even so, for the longest deadline holds. */
static inline bool cell_name_is_lww(struct cell_name name, bool lww)
{
    return lww && !cell_name_is_head(name);
}

struct cell_bytes { /* for cell_decode() */
    struct bytes meta, value;
};

/* Where the pages lie: as struct tree_pages, for several trees.  A reader has `find` and `read` alone. */
struct crdt_collection_pages {
    struct bytes (*find)(void *ctx, struct tree_id id, uint64_t number);
    void (*read)(void *ctx, struct tree_id id, uint64_t number, struct buf *out);
    /* ITEM_NONE: the page goes. */
    void (*put)(void *ctx, struct tree_id id, uint64_t number, enum item_type type,
                struct bytes content);
    struct tree_id (*new_id)(void *ctx);
    void *ctx;
};

struct crdt_collection_tree {
    struct collection c;
    struct tree_pages pages;
    const struct crdt_collection_pages *all;
    int64_t begun;    /* as the times of versions */
    int64_t until_ms; /* INT64_MAX: for ever; 0: likewise, and there is no head */
};

enum crdt_collection_string { STRING_NONE = 0, STRING_MARK, STRING_VALUE };

struct crdt_collection { /* it must not move while it is open */
    struct mem *mem;
    struct crdt_collection_pages pages;
    enum crdt_collection_string string;
    struct crdt_collection_tree cells, types[CRDT_COLLECTION_TYPES];
    struct buf key;
    /* Of the changes, for B3; the writer sets them. */
    struct wall now;
    struct log_index index;
};

/* An empty `value`: a new one. */
void crdt_collection_open(struct crdt_collection *b, struct bytes value,
                          const struct crdt_collection_pages *pages, struct mem *mem);
void crdt_collection_encode(const struct crdt_collection *b,
                            struct buf *out); /* nothing, if it has no cell */
void crdt_collection_close(struct crdt_collection *b);

/* ---- reading ---- */

/* B2: type, value and deadline of the bundle's item become the collection's.  False: none shows. */
bool crdt_collection_show(struct item *item, int64_t now_ms);
bool crdt_collection_is_key(const struct crdt_collection *b); /* as cell_is_key() */
uint64_t crdt_collection_count(const struct crdt_collection *b, enum item_type type);
static inline const struct crdt_collection_tree *crdt_collection_tree(
    const struct crdt_collection *b, enum item_type type)
{
    return &b->types[type - ITEM_HASH];
}

/* False: there is no such cell, and `out` is an empty one. */
bool crdt_collection_get(struct crdt_collection *b, struct cell_name name,
                         struct buf *room, struct cell_bytes *out);
/* All cells, by ranks from 0; false behind the last. */
bool crdt_collection_at(const struct crdt_collection *b, uint64_t rank, struct buf *room,
                        struct cell_name *name, struct cell_bytes *out);
/* The rank of a cell, there or not. */
uint64_t crdt_collection_rank(struct crdt_collection *b, struct cell_name name);
/* The first element of a range as EFFECT_CUT has it; an empty `to` is the end.  False: there is none. */
bool crdt_collection_first(const struct crdt_collection *b, enum item_type type,
                           struct bytes from, struct bytes to, struct buf *field);

struct crdt_collection_due {
    struct cell_name name;
    int64_t ms;
    struct log_index index;
};
bool crdt_collection_due(const struct crdt_collection *b, struct buf *room,
                         struct crdt_collection_due *first);

/* One version of a head. */
struct crdt_collection_head {
    int64_t begun;    /* when the collection was created, as the times of versions */
    int64_t until_ms; /* INT64_MAX: no TTL */
};
struct crdt_collection_head crdt_collection_head_of(const struct version *v);

/* The hidden parts of one element that have the same expiry time. */
struct crdt_collection_hidden {
    struct cell_name name;
    int64_t until_ms, hidden_ms;
};
/* Finds the element of this type with the earliest expiry time at or after `from_ms` (B4). */
bool crdt_collection_first_hidden(const struct crdt_collection *b, enum item_type type,
                                  int64_t from_ms, struct buf *room,
                                  struct crdt_collection_hidden *out);
/* Sets the times in `out` to the cell's earliest expiry time at or after `from_ms`.  Returns
 * false if the cell has none. */
bool crdt_collection_hidden_part(const struct cell *c, int64_t from_ms,
                                 struct crdt_collection_hidden *out);

/* ---- writing ---- */

/* `c` has the bytes of all its values, and none of them lies in the bundle. */
void crdt_collection_put(struct crdt_collection *b, struct cell_name name,
                         const struct cell *c, struct writers *w);
/* The item that the key had as a string, with all of its value. */
void crdt_collection_adopt(struct crdt_collection *b, const struct item *item);

/* Whether a write or a cell from another site is such as commands make them.  Not for the string. */
MUST_USE bool crdt_collection_takes_write(struct cell_name name, const struct write *w,
                                          bool lww);
MUST_USE bool crdt_collection_takes_cell(struct cell_name name, const struct cell *c);

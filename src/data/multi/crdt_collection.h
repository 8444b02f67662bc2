/* SPDX-License-Identifier: Apache-2.0 */
/* Stores a CRDT collection, which is the state of a key in MODE multi once hash, set,
 * sorted set or list elements have been written to it.
 *
 * A site is one server's replica of a MODE multi shard. A cell (crdt/cell.h) is the CRDT
 * state of one string or element, and holds its concurrent versions. Sites merge a
 * collection cell by cell, so collections converge because cells do. Sites can
 * concurrently give one key different types, so the name of a cell includes a type:
 *
 *   type        field               value of a version
 *   string      empty               the string
 *   collection  element's tree key  the element's value or score (collection.h)
 *   collection  empty               the head; see below
 *   mark        empty               none. A tombstone for the last DEL of a collection,
 *                                   used only with CONFLICT lww.
 *
 * The head is the cell for the TTL of one type's collection. Its value is the i64 expiry
 * time (0 for no TTL), followed by the i64 creation time unless this version created the
 * collection. Among concurrent versions, the longest TTL wins.
 *
 * Commands do not read cells. In addition to the tree of cells, the key holds an ordinary
 * collection for each type, with these invariants:
 *
 *   B1  The collection has exactly the elements whose cells have a value without an
 *       expiry time, each with the value that its cell shows. No clock is needed for
 *       this. Versions and counter rows that have an expiry time are called hidden
 *       (shard/multi/site_expiry.c).
 *   B2  Clients see one type: the most recently created collection that is neither
 *       empty nor expired, or else the string.
 *   B3  A cell that needs cleanup, such as tombstone removal, is listed once under the
 *       time when the cleanup is due. So is a head that has a TTL or no elements.
 *   B4  An element is listed under each expiry time of its hidden parts (feature level
 *       4).
 *
 * The key's item has the metadata CRDT_COLLECTION_META. Its value is u8 enum
 * crdt_collection_string, the tree of cells as a blob, and for each type a varint
 * creation time, a varint expiry time and the collection as a blob. The tree of cells
 * contains:
 *
 *   cell  u8 type, field -> varint due time, blob meta, value (cell_encode())
 *   B3    u8 255, u64be due time, u8 type, field -> u64 log index of the listing
 *   B4    u8 254, u8 type, u64be expiry time, field -> u64 time of hiding in ms
 *
 * The item's value must stay valid until crdt_collection_close(). Functions with a `room`
 * parameter copy their results into that buffer. */
#pragma once

#include "crdt/cell.h"
#include "data/collection/collection.h"

/* Maximum size of an element in bytes. Every replica may write the element concurrently,
 * and all those versions must fit in one stored value (a cell). */
enum { CRDT_COLLECTION_ELEMENT_MAX = 8 << 20 };

/* The metadata that marks an item as a CRDT collection. An ordinary MODE multi string
 * cannot be mistaken for one, because its metadata is always longer. */
#define CRDT_COLLECTION_META BYTES_OF("B")
/* Returns whether an item with this metadata is a CRDT collection. */
static inline bool meta_is_crdt_collection(struct bytes meta)
{
    return meta.len == 1;
}

/* The time at which elements are read for the collection that commands see. The time is
 * infinitely late, so every version with an expiry time counts as expired, whatever the
 * clock says (B1). */
#define CRDT_COLLECTION_NOW_MS INT64_MAX

enum { CRDT_COLLECTION_TYPES = ITEM_LIST - ITEM_HASH + 1 };
/* Size of a list element's tree key in MODE multi: the byte PART_LIST, the position
 * number, and the id of the write (its dot: writer and sequence number). */
enum { CRDT_COLLECTION_PLACE_BYTES = 1 + 8 + 16 };

/* Returns whether a CRDT collection can hold this type. */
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

/* Returns whether `name` refers to the cell that holds a collection's TTL (the head). */
static inline bool cell_name_is_head(struct cell_name name)
{
    return crdt_collection_has_type(name.type) && name.field.len == 0;
}

/* Returns whether the cell uses last-writer-wins. `lww` is true in a keyspace with
 * CONFLICT lww. Heads keep all concurrent versions even then, so that the longest TTL
 * wins. */
static inline bool cell_name_is_lww(struct cell_name name, bool lww)
{
    return lww && !cell_name_is_head(name);
}

struct cell_bytes { /* An encoded cell, for cell_decode(). */
    struct bytes meta, value;
};

/* Callbacks for page storage, like struct tree_pages but for several trees. Read-only
 * users need only `find` and `read`. */
struct crdt_collection_pages {
    struct bytes (*find)(void *ctx, struct tree_id id, uint64_t number);
    void (*read)(void *ctx, struct tree_id id, uint64_t number, struct buf *out);
    /* Stores a page, or deletes the page if `type` is ITEM_NONE. */
    void (*put)(void *ctx, struct tree_id id, uint64_t number, enum item_type type,
                struct bytes content);
    struct tree_id (*new_id)(void *ctx);
    void *ctx;
};

struct crdt_collection_tree {
    struct collection c;
    struct tree_pages pages;
    const struct crdt_collection_pages *all;
    int64_t begun; /* Creation time, in microseconds like the timestamps of versions. */
    /* Expiry time of the collection. INT64_MAX means no TTL. 0 also means no TTL, and
     * that the cell for the TTL (the head) does not exist. */
    int64_t until_ms;
};

enum crdt_collection_string { STRING_NONE = 0, STRING_MARK, STRING_VALUE };

/* An open CRDT collection. The struct contains pointers into itself, so it must not be
 * moved. */
struct crdt_collection {
    struct mem *mem;
    struct crdt_collection_pages pages;
    enum crdt_collection_string string;
    struct crdt_collection_tree cells, types[CRDT_COLLECTION_TYPES];
    struct buf key;
    /* The time and log index of the current change, which are recorded in the index by
     * cleanup time (B3). The caller sets both before writing. */
    struct wall now;
    struct log_index index;
};

/* Opens the CRDT collection in an item's value. An empty value opens a new collection. */
void crdt_collection_open(struct crdt_collection *b, struct bytes value,
                          const struct crdt_collection_pages *pages, struct mem *mem);
/* Appends the encoded CRDT collection to `out`. Appends nothing if no CRDT state (no
 * cell) is left, not even a tombstone. */
void crdt_collection_encode(const struct crdt_collection *b, struct buf *out);
/* Frees the memory of an open CRDT collection. */
void crdt_collection_close(struct crdt_collection *b);

/* ---- Reading ---- */

/* Replaces the type, value and expiry time in `item`, which holds a CRDT collection, with
 * those of the hash, set, sorted set or list that clients see (B2). Returns false if no
 * collection is visible. */
bool crdt_collection_show(struct item *item, int64_t now_ms);
/* Returns whether the key has any element or a string value, ignoring expiry. This is the
 * equivalent of cell_is_key(). */
bool crdt_collection_is_key(const struct crdt_collection *b);
/* Returns the number of elements in the collection of this type. */
uint64_t crdt_collection_count(const struct crdt_collection *b, enum item_type type);
/* Returns the ordinary collection of this type, which holds the elements' current values
 * for commands to read. */
static inline const struct crdt_collection_tree *crdt_collection_tree(
    const struct crdt_collection *b, enum item_type type)
{
    return &b->types[type - ITEM_HASH];
}

/* Reads the cell (the CRDT state of one element or string) with this name into the buffer
 * `room`, and points *out at it. If there is none, sets *out to an empty cell and returns
 * false. */
bool crdt_collection_get(struct crdt_collection *b, struct cell_name name,
                         struct buf *room, struct cell_bytes *out);
/* Reads the cell at index `rank` in name order, starting at 0. Returns false after the
 * last cell. */
bool crdt_collection_at(const struct crdt_collection *b, uint64_t rank, struct buf *room,
                        struct cell_name *name, struct cell_bytes *out);
/* Returns the number of cells that sort before this name, whether or not its cell
 * exists. */
uint64_t crdt_collection_rank(struct crdt_collection *b, struct cell_name name);
/* Finds the first element whose tree key is in the range [from, to), and writes that tree
 * key to `field`. An empty `to` means no upper limit. Returns false if the range has no
 * element. Used to execute an EFFECT_CUT. */
bool crdt_collection_first(const struct crdt_collection *b, enum item_type type,
                           struct bytes from, struct bytes to, struct buf *field);

struct crdt_collection_due {
    struct cell_name name;
    int64_t ms;
    struct log_index index;
};
/* Finds the cell that is the first to need cleanup, such as tombstone removal (B3).
 * Returns false if no cell needs cleanup. */
bool crdt_collection_due(const struct crdt_collection *b, struct buf *room,
                         struct crdt_collection_due *first);

/* One version of a collection's creation time and TTL, decoded from the cell that holds
 * them (the head). */
struct crdt_collection_head {
    int64_t begun;    /* Creation time of the collection in microseconds. */
    int64_t until_ms; /* Expiry time; INT64_MAX means no TTL. */
};
/* Returns the creation time and expiry time in one version of a collection's TTL cell
 * (the head). */
struct crdt_collection_head crdt_collection_head_of(const struct version *v);

/* Describes a hidden element: one that expired with its collection, but that a concurrent
 * TTL extension may still restore. `until_ms` is the expiry time, and `hidden_ms` is the
 * time at which the element was hidden. An element has one such record per expiry
 * time. */
struct crdt_collection_hidden {
    struct cell_name name;
    int64_t until_ms, hidden_ms;
};
/* Searches the hidden (expired but still restorable) elements of this type for the
 * earliest expiry time at or after `from_ms` (B4). Returns false if there is none. */
bool crdt_collection_first_hidden(const struct crdt_collection *b, enum item_type type,
                                  int64_t from_ms, struct buf *room,
                                  struct crdt_collection_hidden *out);
/* Finds the earliest expiry time at or after `from_ms` in the cell `c` of a hidden
 * (expired but still restorable) element. Sets out->until_ms to that time, and
 * out->hidden_ms to the time at which the element was hidden. Returns false if there is
 * no such expiry time. */
bool crdt_collection_hidden_part(const struct cell *c, int64_t from_ms,
                                 struct crdt_collection_hidden *out);

/* ---- Writing ---- */

/* Stores `c`, the CRDT state of one element or string. Also updates the ordinary
 * collection that commands read (B1) and the indexes (B3, B4). All values in `c` must be
 * loaded, and none may point into `b`. */
void crdt_collection_put(struct crdt_collection *b, struct cell_name name,
                         const struct cell *c, struct writers *w);
/* Stores the key's former string item as the string cell of a new CRDT collection. The
 * item's value must be fully loaded. */
void crdt_collection_adopt(struct crdt_collection *b, const struct item *item);

/* Returns whether a write to a collection, received from another replica, is well-formed.
 * `name` must not be the cell that holds the key's string value. */
MUST_USE bool crdt_collection_takes_write(struct cell_name name, const struct write *w,
                                          bool lww);
/* Returns whether a collection's cell (CRDT state), received from another replica, is
 * well-formed. `name` must not be the cell that holds the key's string value. */
MUST_USE bool crdt_collection_takes_cell(struct cell_name name, const struct cell *c);

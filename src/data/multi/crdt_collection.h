/* SPDX-License-Identifier: Apache-2.0 */
/* Stores a CRDT collection, which is the state of a key in MODE multi once hash, set, sorted set,
 * list, stream or JSON elements have been written to it. crdt_stream.h and crdt_json.h add the
 * rules for the last two.
 *
 * A cell (crdt/cell.h) is the CRDT state of one string or element: its concurrently written
 * versions and its counter increments. Replicas merge a collection cell by cell, so collections
 * converge because cells do. Replicas can concurrently give one key different types, so the name of
 * a cell consists of a type and a field:
 *
 *    type            field               the cell holds
 *    string          empty               the key's string value
 *    collection      element's tree key  the element's value or score (collection.h)
 *    collection      empty               the collection's TTL; this cell is called the head
 *    chunked string  see extents.h       a chunk of a long string
 *    ITEM_TOMBSTONE  empty               no value. A tombstone for the last DEL of a
 *                                        collection, used only with CONFLICT lww.
 *
 * Each collection type has its own head. The value of a head is the i64 expiry time (0 for no TTL),
 * followed by the i64 creation time unless this version created the collection. Among concurrent
 * versions, the longest TTL wins.
 *
 * When a client writes to an expired collection, the old elements are not removed, because another
 * replica may have extended the TTL concurrently. Instead, the versions and increments in their
 * cells get the collection's expiry time. Such an element is called hidden, and can still be
 * restored (shard/multi/site_expiry.c).
 *
 * All cells of a key are stored in one tree. Commands do not read that tree. For them, the key also
 * holds an ordinary collection (collection.h) of each type. The invariants are:
 *
 *    B1  The ordinary collection has exactly the elements whose cells have a value
 *        without an expiry time, each with the value that results from its cell. Whether
 *        an expiry time has passed does not matter, so no clock is needed. A hash also has
 *        the field TTLs that result from the cells, which do not count as expiry times here.
 *    B2  Clients see one type: the most recently created collection that is neither
 *        empty nor expired, or else the string.
 *    B3  A cell that needs cleanup, such as tombstone removal, has exactly one entry in
 *        an index by cleanup time. So does the head of a collection that has a TTL or no
 *        elements, and a hash field that has a TTL.
 *    B4  A hidden element has one entry in an index of hidden elements for each expiry
 *        time in its cell (feature level 4).
 *    B5  An element whose counter reset must still be replicated (crdt/bulk_write.h) has an
 *        entry in an index of resets (feature level 4).
 *
 * While a bulk write is pending (crdt_bulk.h), B1 refers to the cells as that write changes them,
 * and B3 and B4 refer to the stored cells.
 *
 * The key's stored item has the metadata CRDT_COLLECTION_META. The item's value is u8 enum
 * crdt_string_state, the tree of cells as a blob, and for each type a varint creation time, a
 * varint expiry time and the ordinary collection as a blob. The state of bulk writes may follow.
 * Stream and JSON are left out everywhere, unless the first byte has a flag (feature level 5): 128
 * adds the stream, and 64 adds both. The flag 32 means that the JSON document has a root.
 * The tree of cells also contains the indexes:
 *
 *    cell  u8 type, field -> varint cleanup time, blob meta, value (cell_encode())
 *          A cell that is stored while bulk writes are pending starts with the bytes 128
 *          and 0, which are not a valid varint, and the varint number of the last one.
 *    B3    u8 255, u64be cleanup time, u8 type, field -> u64 log index when indexed
 *    B4    u8 254, u8 type, u64be expiry time, field -> u64 time of hiding in ms
 *    B5    u8 253, u8 type, field -> nothing
 *
 * The item's value must stay valid until crdt_collection_close(). Functions with a `scratch`
 * parameter copy their results into that buffer. */
#pragma once

#include "crdt/bulk_write.h"
#include "data/collection/collection.h"
#include "data/collection/crdt_limit.h"

/* The replication metadata that marks a stored key as a CRDT collection (a hash, set,
 * sorted set or list in MODE multi). A MODE multi string cannot be mistaken for a
 * collection, because a string's metadata is always longer than one byte. */
#define CRDT_COLLECTION_META BYTES_OF("B")
/* Returns whether an item with this metadata is a CRDT collection. */
static inline bool meta_is_crdt_collection(struct bytes meta)
{
    return meta.len == 1;
}

/* The value to use as the current time when computing which elements of a CRDT collection
 * commands see. This time is infinitely late, so every version that has an expiry time
 * counts as expired. The visible elements therefore do not depend on the clock (B1 in the
 * header of this file). */
#define CRDT_COLLECTION_NOW_MS INT64_MAX

/* The types from ITEM_HASH to ITEM_STREAM, and then ITEM_JSON. */
enum { CRDT_COLLECTION_TYPES = ITEM_STREAM - ITEM_HASH + 2 };

/* Returns whether a CRDT collection can hold this type. */
static inline bool crdt_collection_has_type(enum item_type type)
{
    return (type >= ITEM_HASH && type <= ITEM_STREAM) || type == ITEM_JSON;
}

/* Returns the index of a collection type in arrays of CRDT_COLLECTION_TYPES elements. */
static inline uint32_t crdt_type_index(enum item_type type)
{
    return type == ITEM_JSON ? CRDT_COLLECTION_TYPES - 1 : type - ITEM_HASH;
}

/* Returns the collection type that has this result of crdt_type_index(). */
static inline enum item_type crdt_type_at_index(uint32_t index)
{
    return index == CRDT_COLLECTION_TYPES - 1 ? ITEM_JSON : ITEM_HASH + index;
}

/* Returns the collection type after `type`, or ITEM_NONE after the last. The first is ITEM_HASH. */
static inline enum item_type crdt_next_type(enum item_type type)
{
    return type == ITEM_STREAM ? ITEM_JSON : type == ITEM_JSON ? ITEM_NONE : type + 1;
}

/* Returns whether the elements of this type follow CONFLICT lww. Streams, JSON documents and the
 * chunks of a string keep concurrent versions under every conflict rule. */
static inline bool crdt_type_follows_lww(enum item_type type)
{
    return type != ITEM_STREAM && type != ITEM_JSON && type != ITEM_CHUNKED_STRING;
}

struct cell_name {
    enum item_type type;
    struct bytes field;
};
#define CELL_STRING ((struct cell_name){.type = ITEM_STRING})
#define CELL_DELETE_TOMBSTONE ((struct cell_name){.type = ITEM_TOMBSTONE})

/* Returns whether `name` refers to the CRDT state (cell) that holds a collection's TTL,
 * as opposed to an element. That cell is called the head. */
static inline bool cell_name_is_head(struct cell_name name)
{
    return crdt_collection_has_type(name.type) && name.field.len == 0;
}

/* Returns whether concurrent writes to the named CRDT state (cell) are resolved by
 * last-writer-wins. `lww` is true in a keyspace with CONFLICT lww. Even then, the cell
 * for a collection's TTL keeps all concurrent versions, so that the longest TTL wins. */
static inline bool cell_name_is_lww(struct cell_name name, bool lww)
{
    return lww && !cell_name_is_head(name) && crdt_type_follows_lww(name.type);
}

/* The encoded CRDT state (cell) of one string or element, as input for cell_decode(). */
struct encoded_cell {
    struct bytes meta, value;
    /* The number of pending bulk writes that the cell does not include. Apply them with
     * crdt_bulk_apply_pending(). */
    uint32_t n_missing_writes;
    int64_t cleanup_ms; /* The time at which the cell needs cleanup, or 0 for never. */
};

/* Buffers that the functions of a CRDT collection use only until they return. */
struct crdt_buffers {
    struct buf key, meta, cell;
};
struct crdt_buffers crdt_buffers_new(struct mem *mem);
void crdt_buffers_free(struct crdt_buffers *buffers);

/* Callbacks that load and store the nodes (pages) of the trees in a CRDT collection.
 * Unlike in struct tree_pages, each call names its tree by `id`. Code that only reads
 * needs only `find` and `read`. */
struct crdt_collection_pages {
    struct bytes (*find)(void *ctx, struct tree_id id, uint64_t number);
    void (*read)(void *ctx, struct tree_id id, uint64_t number, struct buf *out);
    /* Stores a page, or deletes the page if `type` is ITEM_NONE. */
    void (*put)(void *ctx, struct tree_id id, uint64_t number, enum item_type type,
                struct bytes content);
    /* Applies an edit to `page`, which is not a root. */
    void (*edit)(void *ctx, struct tree_id id, uint64_t number, struct bytes page,
                 const struct page_edit *edit);
    struct tree_id (*new_id)(void *ctx);
    /* Schedules the removal of all pages of a tree. */
    void (*free_tree_later)(void *ctx, struct tree_id id);
    /* The cached search paths for the tree of cells and for all other trees. Both may be NULL. */
    struct tree_cached_path *cells_path, *elements_path;
    /* These two are as in struct tree_pages. Either both or neither are NULL. */
    struct tree_search_cache *search_cache;
    struct bytes (*peek)(void *ctx, struct tree_id id, uint64_t number);
    void *ctx;
};

/* A range of one writer's sequence numbers. */
struct writer_span {
    struct dot first;
    uint64_t last;
};

struct crdt_collection_tree {
    struct mem *mem;
    struct collection c;
    struct tree_pages pages;
    struct crdt_collection *owner;
    int64_t created_us; /* Creation time, in microseconds like the timestamps of versions. */
    /* Expiry time of the collection, or INT64_MAX for no TTL. The value is 0 if no CRDT
     * state for the TTL (the head cell) exists; the collection then has no TTL either. */
    int64_t expires_at_ms;
    /* For each writer, a range of sequence numbers that includes its writes to all visible
     * elements. The ranges move from `few_spans` to `many_spans` if they do not fit. */
    struct writer_span few_spans[5], *many_spans;
    uint32_t n_spans, many_spans_cap;
    /* The ranges are incomplete, because some elements were stored below feature level 4. */
    bool has_missing_spans;
};

/* Returns the `n_spans` ranges of sequence numbers of a tree. */
static inline const struct writer_span *crdt_tree_spans(const struct crdt_collection_tree *t)
{
    return t->many_spans != NULL ? t->many_spans : t->few_spans;
}

/* Collects the elements that stay visible after a bulk write (crdt_bulk.h). */
struct survivor_scan {
    enum item_type type;
    struct bulk_write write;
    struct crdt_collection_tree survivors;
    struct buf cursor; /* The next tree key to check in the ordinary collection. */
    bool is_done;
};

/* The state of a key's bulk writes. crdt_bulk.h defines the terms. */
struct crdt_bulk_state {
    /* The record may use the format of feature level 4. The caller sets this before writing. */
    bool is_allowed;
    bool has_resets; /* Some counter resets must still be replicated (the index B5). */
    /* For each type, a version vector that includes the writes of all hidden (expired but
     * restorable) elements. */
    struct version_vector hidden[CRDT_COLLECTION_TYPES];
    uint64_t last_write_number; /* The number of the last bulk write. */
    struct pending_bulk_write {
        enum item_type type;
        struct bulk_write write;
    } *pending;
    uint32_t n_pending, pending_cap;
    /* The log index and time at which this replica applied the last bulk write. */
    struct log_index index;
    struct wall_time applied_at;
    /* State of the pass that applies pending bulk writes to the stored cells: the value of
     * `last_write_number` when the pass began, and the next key in the tree of cells. */
    uint64_t pass_upto;
    struct buf pass_cursor;
    struct survivor_scan *scan; /* NULL if there is no scan. */
};

enum crdt_string_state { STRING_NONE = 0, STRING_TOMBSTONE, STRING_VALUE };

/* An open CRDT collection. The struct contains pointers into itself, so it must not be
 * moved. */
struct crdt_collection {
    struct mem *mem;
    struct crdt_collection_pages pages;
    enum crdt_string_state string;
    /* Bit i is set if types[i] is initialized. The other types have no elements and no TTL. */
    uint32_t open_types;
    struct crdt_collection_tree cells, types[CRDT_COLLECTION_TYPES];
    struct crdt_bulk_state bulk;
    bool has_changed_cleanups; /* The index by cleanup time (B3) was changed since the opening. */
    /* The time and log index of the write being applied. Both are needed to schedule
     * later cleanup, such as tombstone removal (the index B3 in the header of this file).
     * The caller sets both before writing. */
    struct wall_time now;
    struct log_index index;
    struct crdt_buffers *buffers, own_buffers; /* See crdt_collection_use_buffers(). */
    /* Writable copies of the roots of the tree of cells and of the first other tree that changes.
     * The record itself never changes, because the running command may point into it. */
    bool is_root_space_used[2];
    uint8_t root_space[2][TREE_PAGE_MAX];
};

/* Opens the CRDT collection in an item's value. An empty value opens a new collection. */
void crdt_collection_open(struct crdt_collection *b, struct bytes value,
                          const struct crdt_collection_pages *pages, struct mem *mem);
/* Makes `b` use buffers that outlive it instead of its own, which saves allocations. Several open
 * collections may use the same buffers. */
void crdt_collection_use_buffers(struct crdt_collection *b, struct crdt_buffers *buffers);
/* Appends the encoded CRDT collection to `out`. Appends nothing if no CRDT state (no
 * cell) is left, not even a tombstone. */
void crdt_collection_encode(const struct crdt_collection *b, struct buf *out);
/* Frees the memory of an open CRDT collection. */
void crdt_collection_close(struct crdt_collection *b);

/* ---- Reading ---- */

/* `item` holds a CRDT collection, which can have elements of several types. Replaces the
 * item's type, value and expiry time with those of the collection that clients see: the
 * most recently created one that is neither empty nor expired (B2 in the header of this
 * file). Returns false if there is no such collection. */
bool crdt_collection_to_visible_item(struct item *item, int64_t now_ms);
/* Returns whether crdt_collection_to_visible_item() can decode a value of unknown origin. */
bool crdt_collection_is_decodable(struct bytes value);
/* Returns whether the CRDT collection in an item's value has a cell for a string. */
bool crdt_collection_has_string_cell(struct bytes value);
/* Returns the tree of cells in an item's value, in the form that collection_open() takes. */
struct bytes crdt_collection_stored_cells(struct bytes value);
/* Returns whether the key has any element or a string value, and so counts in the shard's
 * number of keys. The key's TTL is ignored, so the result does not depend on the clock.
 * cell_counts_as_key() is the same test for a plain string. */
bool crdt_collection_counts_as_key(const struct crdt_collection *b);
/* Returns the number of elements in the collection of this type. */
uint64_t crdt_collection_count(const struct crdt_collection *b, enum item_type type);
/* Returns whether the collection of this type exists, apart from its TTL. A JSON document without a
 * root does not, even if its tree has elements. */
bool crdt_collection_has_elements(const struct crdt_collection *b, enum item_type type);
/* Returns the work of changing `count` elements, which is 1 for each unless names may be long. */
uint64_t crdt_collection_work_units(const struct crdt_collection *b, uint64_t count);
/* Returns false only if the key has neither elements nor a TTL of this type. */
static inline bool crdt_collection_is_type_open(const struct crdt_collection *b,
                                                enum item_type type)
{
    return (b->open_types >> crdt_type_index(type) & 1) != 0;
}

/* Opens an empty collection for a type that is not open. */
void crdt_collection_open_unused_type(struct crdt_collection *b, enum item_type type);

/* Returns the ordinary collection of this type, which holds the elements' current values
 * for commands to read. */
static inline struct crdt_collection_tree *crdt_collection_tree(struct crdt_collection *b,
                                                                enum item_type type)
{
    if (UNLIKELY(!crdt_collection_is_type_open(b, type))) crdt_collection_open_unused_type(b, type);
    return &b->types[crdt_type_index(type)];
}

/* Works like crdt_collection_tree(), for reading. Opening an unused type changes no contents. */
static inline const struct crdt_collection_tree *crdt_collection_visible_tree(
    const struct crdt_collection *b, enum item_type type)
{
    return crdt_collection_tree((struct crdt_collection *)(uintptr_t)b, type);
}

/* Reads the cell (the CRDT state of one element or string) with this name into the buffer
 * `scratch`, and points *out at it. If there is none, sets *out to an empty cell and returns
 * false. */
bool crdt_collection_get_cell(struct crdt_collection *b, struct cell_name name, struct buf *scratch,
                              struct encoded_cell *out);
/* Decodes the string cell into `out` without copying a large value, and returns its cleanup time.
 * The values in `out` are valid only until that cell or `scratch` changes. */
int64_t crdt_collection_peek_string(struct crdt_collection *b, const struct writer_table *w,
                                    struct buf *scratch, struct cell *out);
/* Reads the name and CRDT state of one element or string (a cell). `rank` is the cell's
 * index in order of cell names, starting at 0. Returns false if `rank` is past the last
 * cell. */
bool crdt_collection_cell_at_rank(const struct crdt_collection *b, uint64_t rank,
                                  struct buf *scratch, struct cell_name *name,
                                  struct encoded_cell *out);
/* Returns the index that the CRDT state (cell) with this name has, or would have, in
 * order of cell names. The result can be passed to crdt_collection_cell_at_rank(). */
uint64_t crdt_collection_cell_rank(struct crdt_collection *b, struct cell_name name);
/* Finds the first element whose key in the collection's tree is in the range [from, to),
 * and writes that key to `field`. An empty `to` means no upper limit. Returns false if
 * the range has no element. Used to remove a range of elements (EFFECT_REMOVE_RANGE). */
bool crdt_collection_first_in_range(const struct crdt_collection *b, enum item_type type,
                                    struct bytes from, struct bytes to, struct buf *field);

struct crdt_cleanup_entry {
    struct cell_name name;
    int64_t cleanup_ms;
    struct log_index index;
};
/* Finds the CRDT state (cell) with the earliest time for cleanup, such as tombstone
 * removal, using the index by cleanup time (B3 in the header of this file). Returns false
 * if no cell needs cleanup. */
bool crdt_collection_next_cleanup(const struct crdt_collection *b, struct buf *scratch,
                                  struct crdt_cleanup_entry *first);

/* One version of a collection's creation time and TTL, decoded from the cell that holds
 * them (the head). */
struct crdt_collection_head {
    int64_t created_us;    /* The collection's creation time. */
    int64_t expires_at_ms; /* INT64_MAX means no TTL. */
};
/* Returns the creation time and expiry time in one version of a collection's TTL cell
 * (the head). */
struct crdt_collection_head crdt_collection_decode_head(const struct value_version *v);

/* Describes a hidden element: one that expired with its collection, but that a concurrent TTL
 * extension may still restore. An element has one such record per expiry time. */
struct crdt_hidden_element {
    struct cell_name name;
    int64_t expires_at_ms, hidden_at_ms;
};
/* Searches the hidden elements of this type, which have expired with their collection but
 * can still be restored (B4 in the header of this file). Finds the element with the
 * earliest expiry time at or after `from_ms`. Returns false if there is none. */
bool crdt_collection_first_hidden(const struct crdt_collection *b, enum item_type type,
                                  int64_t from_ms, struct buf *scratch,
                                  struct crdt_hidden_element *out);
/* Returns the number of entries of this type in the index of hidden elements. */
uint64_t crdt_collection_count_hidden(const struct crdt_collection *b, enum item_type type);
/* Finds the earliest expiry time at or after `from_ms` in the cell `c` of a hidden
 * (expired but still restorable) element. Sets out->expires_at_ms to that time, and
 * out->hidden_at_ms to the time at which the element was hidden. Returns false if there is
 * no such expiry time. */
bool crdt_cell_next_hidden_expiry(const struct cell *c, int64_t from_ms,
                                  struct crdt_hidden_element *out);

/* ---- Writing ---- */

/* Stores `c`, the CRDT state of one element or string. Also updates three things that are
 * derived from that state: the ordinary collection that commands read, the index by
 * cleanup time, and the index of expired but restorable elements (B1, B3 and B4 in the
 * header of this file). All values in `c` must be in memory, and none may point into
 * `b`. */
void crdt_collection_put_cell(struct crdt_collection *b, struct cell_name name,
                              const struct cell *c, struct writer_table *w);
/* Works like crdt_collection_put_cell(), but saves a search. `old_cleanup_ms` must be the
 * `cleanup_ms` that crdt_collection_get_cell() returns for the cell. */
void crdt_collection_replace_cell(struct crdt_collection *b, struct cell_name name,
                                  int64_t old_cleanup_ms, const struct cell *c,
                                  struct writer_table *w);
/* Stores cells that do not exist yet and need no cleanup, and leaves the ordinary collection to the
 * caller. `elements` is a sequence of blob field and blob value. `model` has one version, and each
 * cell is `model` with the element's value. No bulk write may be pending. */
void crdt_collection_add_cells(struct crdt_collection *b, enum item_type type,
                               struct bytes elements, const struct cell *model,
                               struct writer_table *w);
/* Changes only the cleanup time of a cell, if the cell exists. */
void crdt_collection_set_cleanup_time(struct crdt_collection *b, struct cell_name name,
                                      int64_t cleanup_ms);
/* Gives a detached JSON header its second cleanup time (D4 in crdt_json.h). Does nothing for any
 * other cell. `c` is the stored state of the cell. */
void crdt_collection_postpone_header(struct crdt_collection *b, struct cell_name name,
                                     const struct cell *c);
/* Cancels the cleanup of a detached JSON header. */
void crdt_collection_keep_header(struct crdt_collection *b, struct cell_name name);
/* Records that the counter reset of a stored element must still be replicated (the index B5 in the
 * header of this file). */
void crdt_collection_queue_reset(struct crdt_collection *b, struct cell_name name);
/* Takes the next element whose counter reset must still be replicated from the index of resets, and
 * sets *name to its name. Returns false if the index is empty. */
bool crdt_collection_pop_reset(struct crdt_collection *b, struct buf *scratch,
                               struct cell_name *name);
/* Moves a key's existing string or tombstone, `item`, into the new CRDT collection `b`. The key
 * keeps that state in addition to its elements, because replicas can concurrently give one key
 * different types. The item's whole value must be in memory. */
void crdt_collection_import_string(struct crdt_collection *b, const struct item *item);

/* Returns whether a write to a collection, received from another replica, is well-formed.
 * `name` identifies the element or TTL that the write changes, and must not be
 * CELL_STRING. */
MUST_USE bool crdt_collection_is_valid_write(struct cell_name name, const struct cell_write *w,
                                             bool lww);
/* Returns whether a collection's cell (CRDT state), received from another replica, is
 * well-formed. `name` must not be the cell that holds the key's string value. */
MUST_USE bool crdt_collection_is_valid_cell(struct cell_name name, const struct cell *c);

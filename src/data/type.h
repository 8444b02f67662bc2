/* SPDX-License-Identifier: Apache-2.0 */
/* Defines struct data_type, the properties and operations of a data type. Code that handles keys of
 * any type uses this table instead of listing the types.
 *
 * Each type defines its table in types/ or next to its commands, as collection/commands/hash.c
 * does, and types/type_table.c lists the tables. Write a table without designators, so that the
 * compiler reports a missing entry (-Wmissing-field-initializers). */
#pragma once

#include "data/item.h"
#include "data/rdb_kind.h"

struct backup_type;
struct bitmap_versions;
struct cell;
struct collection;
struct edit_reader;
struct elements;
struct feed_change;
struct rdb_decoder;
struct rdb_splitter;
struct result_set;
struct tree_element;
struct visible_state;

enum type_flag {
    TYPE_HAS_NAMES = 1,    /* Elements are identified by a field name or member. */
    TYPE_HAS_VALUES = 2,   /* The key or its elements have values other than scores. */
    TYPE_HAS_SCORES = 4,   /* Each element has a score. */
    TYPE_MAY_BE_EMPTY = 8, /* The key can exist without elements. */
    /* Batch effects (collection/batch.h) may remove elements directly from the tree. */
    TYPE_REMOVES_BATCHES = 16,
    TYPE_HAS_LISTPACK = 32, /* OBJECT ENCODING reports a compact encoding for a small value. */
    /* The tree has a layout of its own. A batch effect may mix tree parts, every element goes
     * through tree_type.apply, and the type's commands check the sizes of their arguments. */
    TYPE_HAS_OWN_LAYOUT = 64,
};

#define PART_BIT(part) (UINT64_C(1) << (part))

/* The operations of a type that is stored as a tree (collection/collection.h). */
struct tree_type {
    uint64_t parts; /* The PART_BIT() of each part that the tree can have. */
    /* The part of the tree in which a mirror may remove a range, or 0. */
    uint8_t range_part;
    /* Returns whether a record from another server is safe to open. */
    bool (*is_valid_record)(struct bytes value);
    /* Returns whether an effect on one element is well-formed. */
    bool (*is_valid_effect)(const struct effect *e);
    /* Returns whether a well-formed PUT or REMOVE from a mirror's source may be applied to `c`. */
    bool (*accepts_effect)(const struct collection *c, const struct effect *e);
    /* Applies a PUT, REMOVE or REMOVE_RANGE that is not a batch effect. */
    void (*apply)(struct collection *c, const struct effect *e);
    /* Adds the elements of `key` to `g` in the form that bulk_store() takes, for COPY and RENAME.
     * Returns false after replying with an error. */
    bool (*copy)(struct result_set *g, struct bytes key, enum item_type type);
    /* Appends the DUMP payload without its footer, and sets the argument for dump_put_footer().
     * Returns false if the payload is incomplete because it exceeded `max_bytes`. */
    bool (*dump)(struct elements *e, uint64_t max_bytes, struct buf *out,
                 enum rdb_kind *footer_kind);
    /* Decodes an RDB value for RESTORE or an import, and passes its elements to the sink. */
    bool (*decode)(struct rdb_decoder *r, enum rdb_kind kind);
    /* Returns whether `e` has the element with this rank, tree key and value. RESTORE uses this
     * to recognize a part that is sent twice. */
    bool (*has_element)(struct elements *e, uint64_t rank, struct bytes field, struct bytes value);
    /* Splits a large value of an RDB file into RESTORE payloads for an import (rdb/key.h). */
    bool (*split)(const struct rdb_splitter *base);
    /* Splits a stored value into DUMP payloads for a backup (rdb/part_dump.h). */
    const struct backup_type *backup;
};

/* The form of the value in a `put` of the change feed. */
enum feed_value {
    FEED_VALUE_NONE,
    FEED_VALUE_STRING,
    FEED_VALUE_FIELDS, /* Names and values, encoded as in stream_tree.h and written as an array. */
};

/* Appends the value of an element that is too large for the tree to load. */
typedef void element_load_fn(void *ctx, const struct tree_element *element, struct buf *out);

/* The operations of a type whose commands log edits. An edit is a PUT that may change many tree
 * elements. Readers of the change feed understand the edits of such a type, but not its elements. */
struct feed_edits {
    uint8_t part; /* The first byte of the `field` of an edit. */
    /* Returns the tree key at which a valid effect of the type starts its changes. */
    struct bytes (*tree_key)(const struct effect *e);
    /* Starts to read a stored value as the edits that create it. The pages that the reader has
     * read must stay valid until it is closed. */
    struct edit_reader *(*open)(const struct collection *c, element_load_fn *load_value, void *ctx,
                                struct mem *mem);
    /* Sets the field and the value of `*out` to those of the next edit. They are valid until the
     * next call. Returns false at the end. */
    bool (*next)(struct edit_reader *r, struct effect *out);
    void (*close)(struct edit_reader *r);
};

/* The operations of a type in the change feed (feed/change.h). */
struct feed_type {
    /* Completes `c` for a PUT, ADD or REMOVE of an element in one of the type's parts. Returns
     * false if readers do not see the element. NULL unless item_is_tree_type(). */
    bool (*translate)(const struct effect *e, struct feed_change *c);
    /* Readers can follow the removal of a range that starts in `range_part` at a tree key of at
     * least this length. 0 means that they cannot follow any. */
    uint8_t range_key_bytes_min;
    /* Appends a tree key as a JSON value. Returns false if the key sorts after all possible
     * elements. NULL if the type's changes contain no tree keys. */
    bool (*put_tree_key)(struct buf *out, struct bytes key);
    /* Appends the JSON members that the type adds to a `put`, and returns the form of the value
     * that follows. NULL if the type adds none; TYPE_HAS_VALUES then decides the form. */
    enum feed_value (*put_members)(struct buf *out, const struct feed_change *c);
    const struct feed_edits *edits; /* NULL if each effect names its elements. */
};

/* The operations of a type in MODE multi. A cell (multi/crdt_collection.h) is the CRDT state of a
 * string or of one element. */
struct merge_type {
    /* Returns whether another replica may name a cell with this non-empty tree key. NULL unless
     * crdt_collection_has_type(). */
    bool (*is_valid_field)(struct bytes field);
    /* Returns whether another replica may write this value to an element. NULL allows any. */
    bool (*is_valid_value)(struct bytes value);
    /* Combines concurrent versions by `rule`, which is the rule of the version with the value
     * `latest`. The result may point into `scratch`. NULL if the latest version always wins. */
    struct bytes (*merge_versions)(const struct bitmap_versions *unexpired, enum merge_rule rule,
                                   struct bytes latest, struct buf *scratch);
    /* Returns `base` plus the increments of all replicas. The result may point into `scratch`.
     * NULL if the type has no increments. */
    struct bytes (*add_increments)(const struct cell *c, const struct visible_state *visible,
                                   struct bytes base, int64_t now_ms, struct buf *scratch);
};

struct data_type {
    const char *name;           /* The name in TYPE, SCAN and the change feed. */
    const char *heading;        /* The heading of a table column that counts keys of the type. */
    const char *encoding;       /* The reply to OBJECT ENCODING for a large value. */
    const char *length_command; /* The command that returns the length of a key. */
    uint32_t flags;             /* A set of enum type_flag. */
    enum rdb_kind dump_kind;    /* The RDB type of the plain encoding. */
    /* The reason why MODE paxos refuses the type, or ERROR_NONE. */
    enum error_code leaderless_error;
    /* The cluster feature level from which the type may be stored, or 0 if it needs none above 3. */
    uint32_t feature_level;
    struct tree_type tree; /* All zero unless item_is_tree_type(). */
    struct feed_type feed;
    struct merge_type merge; /* All zero if MODE multi does not store the type. */
};

/* The types that users see, in the order in which tools print them. These are all item types except
 * ITEM_NONE, tombstones and chunked strings. */
enum { USER_TYPES = ITEM_TYPE_END - 3 };
extern const enum item_type user_types[];

/* Returns the properties and operations of a type. For an item that is not a user's value, such as
 * a tombstone, only the name is set, to "none". */
const struct data_type *data_type_of(enum item_type type);

/* Returns the first type whose tree can have this part, or ITEM_NONE. A removal carries no type, so
 * types that share a part must validate and translate that part in the same way. */
enum item_type item_type_of_part(uint8_t part);

/* Returns whether some server of the view's cluster does not know the type. */
static inline bool type_is_too_new(const struct view *view, enum item_type type)
{
    return view->old_feature_level != 0 &&
           view->old_feature_level < data_type_of(type)->feature_level;
}

static inline bool type_has_flag(enum item_type type, enum type_flag flag)
{
    return (data_type_of(type)->flags & flag) != 0;
}

/* Generic implementations of the operations. They work for any type whose elements are fully
 * described by enum type_flag. */
bool bulk_gather_elements(struct result_set *g, struct bytes key, enum item_type type);
bool dump_elements_payload(struct elements *e, uint64_t max_bytes, struct buf *out,
                           enum rdb_kind *footer_kind);
bool rdb_decode_elements(struct rdb_decoder *r, enum rdb_kind kind);
bool restore_has_element(struct elements *e, uint64_t rank, struct bytes field, struct bytes value);
bool rdb_split_elements(const struct rdb_splitter *base);
extern const struct backup_type elements_backup;
bool feed_translate_named_element(const struct effect *e, struct feed_change *c);
bool crdt_is_valid_named_field(struct bytes field);
struct bytes merged_add_to_number(const struct cell *c, const struct visible_state *visible,
                                  struct bytes base, int64_t now_ms, struct buf *scratch);

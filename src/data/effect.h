/* SPDX-License-Identifier: Apache-2.0 */
/* Defines effects and their encoding. An effect is a state change that a command produces, such as
 * "this key now has this value". Effects are logged, replicated and applied; the commands
 * themselves are not.
 *
 * Each command is evaluated once, on the replica that accepts the write. Applying effects uses no
 * clock and no random numbers, so replicas that applied the same log are byte-identical.
 *
 * An effect addresses an item by key and field. The field is the tree key of a collection element
 * (collection/collection.h), or empty for the key itself. Shards with a single log apply effects
 * unchanged. MODE multi adds a dot (writer and sequence number) and a timestamp to each write, and
 * merges concurrent writes. For that reason an increment carries its delta as well as its result,
 * and a TTL change is a separate effect. The dots and timestamps of a value are stored as opaque
 * metadata, called `meta`.
 *
 *     struct cursor in = entry_effects_cursor(payload, NULL);
 *     while (effect_decode(&in, &effect) == EFFECT_OK) apply(&effect);
 *
 * Encoding (format 1): the payload of a log entry is a sequence of effects. The payload may start
 * with metadata for the whole entry: u8 0, which is not a valid kind, and a non-empty blob. Each
 * effect is:
 *
 *   u8 kind, u8 flags, blob key, with flag META a non-empty blob meta, then by kind:
 *     PUT           u8 type, i64 expires_at_ms, blob field, blob value
 *     ADD           u8 type, i64 expires_at_ms, blob field, i64 delta, blob value
 *     REMOVE        blob field
 *     EXPIRY        i64 expires_at_ms
 *     REMOVE_RANGE  blob field (start of the range), blob value (exclusive end)
 *     RENAME        blob value (the new key)
 *     IMPORT        u8 type, i64 expires_at_ms, blob value
 *     FREE_PAGES    nothing; the key names the SYSTEM_DELETED_TREE item of the collection
 *     DELETE        nothing
 *     FLUSH         nothing; the key is empty
 *
 * A blob is a varint length followed by the bytes. Integers are little-endian. With the flag
 * SYSTEM, the key names a system item (item.h). Version 0.1.0 rejects ITEM_TOMBSTONE, fields, entry
 * metadata and the flags WAS_TOMBSTONE, META, TOMBSTONED and WAS_COLLECTION, so they appear only in
 * data that 0.1.0 never reads.
 *
 * Keys have at most KEY_MAX bytes, fields and values VALUE_MAX, and metadata ITEM_META_MAX. Below
 * feature level 5, fields have at most KEY_MAX. A decoded effect points into the payload. A large
 * value can be kept alive through `block`. */
#pragma once

#include "base/block.h"

enum {
    KEY_MAX = 64 * 1024,
    /* Maximum size of the replication metadata that is stored with one value. The
     * metadata holds the id (writer and sequence number) and timestamp of each concurrent
     * write, and this size is enough for a thousand writes. */
    ITEM_META_MAX = 16 * 1024,
};
#define VALUE_MAX (UINT64_C(512) << 20)
/* Maximum size of a value in a store. MODE multi stores all concurrent values of a key as one
 * value, and cannot refuse those of other replicas (REG_VALUE_BYTES_MAX in crdt/reg.h). */
#define STORED_VALUE_MAX (7 * VALUE_MAX + VALUE_MAX / 2)

enum effect_kind {
    /* Sets the collection element named by `field` to `value`. If `field` is empty, sets
     * the key to a string, with its type and expiry time. */
    EFFECT_PUT = 1,
    /* Adds `delta` to the number in a string or collection element. `value` is the
     * resulting number on the replica that evaluated the command. */
    EFFECT_ADD,
    EFFECT_REMOVE, /* Removes the one collection element that `field` names. */
    /* Sets the key's expiry time, or removes the TTL if the time is 0. */
    EFFECT_EXPIRY,
    EFFECT_DELETE, /* Deletes the key, with all its elements if the key is a collection. */
    EFFECT_FLUSH,  /* Deletes every key of the shard. */
    /* Removes the collection elements whose keys in the collection's tree range from
     * `field` up to, but not including, `value`. The Redis key itself remains. */
    EFFECT_REMOVE_RANGE,
    /* Renames the key, with all its elements, to the name in `value`. The new name must
     * be unused. */
    EFFECT_RENAME,
    /* Frees some of the storage pages that a deleted collection still occupies. Large
     * collections are freed in several such steps. */
    EFFECT_FREE_PAGES,
    /* Creates a collection's record, or one of its pages, from the stored bytes in `value`.
     * For a page, the type is ITEM_PAGE or ITEM_EXTERNAL_VALUE, and `key` is a page_key_encode().
     * Only a resharding uses this effect. Since feature level 4. */
    EFFECT_IMPORT,
    EFFECT_KIND_END,
};

enum effect_flag {
    /* On PUT, ADD and IMPORT: the key is new, so the shard's key count increases. */
    EFFECT_CREATED = 1,
    EFFECT_EXPIRED = 2, /* On DELETE: the key has expired. */
    /* On PUT, DELETE and FREE_PAGES: the key names an internal record of the shard (a system item,
     * item.h), not a user's key. */
    EFFECT_SYSTEM = 4,
    /* On DELETE: the item is only a tombstone (ITEM_TOMBSTONE), so the shard's key count does not
     * change. */
    EFFECT_WAS_TOMBSTONE = 8,
    EFFECT_META = 16, /* Used only in the encoding: metadata follows the key. */
    /* On a PUT: a tombstone replaces a key, so the shard's key count decreases. */
    EFFECT_TOMBSTONED = 32,
    EFFECT_WAS_COLLECTION = 64, /* On DELETE: the key was a collection. */
    /* On a PUT that creates a hash: store the insertion order (hash_order.h). */
    EFFECT_ORDERED = 128,
    /* On DELETE: the key was evicted. In MODE multi, only the listed versions are deleted. */
    EFFECT_EVICTED = 128,
};

enum item_type {
    ITEM_NONE = 0,
    ITEM_STRING = 1,
    /* A tombstone, which keeps the replication metadata of a deleted key. */
    ITEM_TOMBSTONE = 2,
    /* The types from ITEM_HASH to ITEM_JSON are stored as a tree of elements
     * (collection.h). An effect names one element in its `field`. */
    ITEM_HASH = 3,
    ITEM_SET = 4,
    ITEM_ZSET = 5,
    ITEM_LIST = 6,
    ITEM_STREAM = 7,
    /* A long string stored in chunks (chunks.h). Clients see a string. */
    ITEM_CHUNKED_STRING = 8,
    ITEM_JSON = 9, /* A JSON document (json/stored/layout.h). Since feature level 5. */
    ITEM_TYPE_END,
    /* Only in storage and in EFFECT_IMPORT: one node (page) of the tree that holds a
     * collection's elements. */
    ITEM_PAGE = 64,
    /* Only in storage and in EFFECT_IMPORT: the value of a collection element that is too
     * large for a page of the collection's tree, and so is stored separately. */
    ITEM_EXTERNAL_VALUE = 65,
};

/* The first byte of an effect's `field`, and of a key in a collection's tree (collection.h). */
enum tree_part {
    PART_SCORES = 1,
    PART_FIELDS,
    PART_LIST,
    PART_HEAD,
    PART_GROUPS,
    PART_CONSUMERS,
    PART_PENDING,
    PART_OWNED,
    PART_ENTRIES,
    PART_TTLS = 16,
    PART_EXPIRY,
    PART_CHUNKS = 32,
    PART_JSON = 40,
    PART_JSON_EDIT, /* Only in effects (json/stored/edit_effect.h). */
    /* Not parts of a tree: these bytes start the field of a batch effect (batch.h). */
    PART_BATCH = 48,
    PART_BITMAP,
    PART_KEY_LIST,
    PART_RANGE,
};

struct effect {
    enum effect_kind kind;
    uint8_t flags;
    enum item_type type;
    struct bytes key, field;
    int64_t expires_at_ms; /* Expiry time as Unix time in ms; 0 means no TTL. */
    /* For ADD: the integer increment. For a DELETE in MODE multi: the maximum number of elements to
     * delete, or 0 for all. That maximum is not written to the log. */
    int64_t delta;
    /* For ADD: a floating-point increment; `delta` is then 0. effect_encode() does not
     * write this field to the log. */
    double float_delta;
    /* For REMOVE_RANGE and DELETE: the effect deletes hash fields because their TTLs have expired.
     * effect_encode() does not write this field to the log. */
    bool is_field_expiry;
    /* For DELETE: the command removed the collection's last elements, as opposed to deleting the
     * key explicitly. effect_encode() does not write this field to the log. */
    bool emptied;
    /* For PUT and DELETE: the effect comes from VSET or VDEL. Those MODE multi commands replace
     * only the concurrent versions that their context argument names. effect_encode() does not
     * write this field to the log. */
    bool has_context;
    /* For the PUT of a whole string, and for DELETE: the command changes the old value, as APPEND
     * does, instead of replacing it. effect_encode() does not write this field to the log. */
    bool is_edit;
    /* If `has_context` is set: the context argument of VSET or VDEL, which identifies the
     * concurrent versions that the effect replaces. */
    struct bytes context;
    /* Replication metadata that is stored with the value, such as the ids and timestamps
     * of writes in MODE multi. An effect that only changes the TTL (EFFECT_EXPIRY)
     * keeps the key's old metadata if this field is empty. */
    struct bytes meta;
    struct bytes value;
    /* The reference-counted block that contains `value`, or NULL if the value must be
     * copied. To log the value without a copy, the view's emit() may overwrite the bytes
     * that precede the value in that block with the effect's header. */
    struct block *block;
};

/* Returns whether the effect evicts a key. */
static inline bool effect_is_eviction(const struct effect *e)
{
    return e->kind == EFFECT_DELETE && (e->flags & EFFECT_EVICTED) != 0;
}

/* Returns whether values of this type are stored as a tree of elements, as collections
 * and long, chunked strings are. */
static inline bool item_is_tree_type(enum item_type type)
{
    return type >= ITEM_HASH && type < ITEM_TYPE_END;
}

/* Returns whether clients see this type as a string. */
static inline bool item_is_string(enum item_type type)
{
    return type == ITEM_STRING || type == ITEM_CHUNKED_STRING;
}

enum effect_result { EFFECT_OK, EFFECT_END, EFFECT_MALFORMED };

/* Returns whether the effect is valid. Only valid effects are encoded or decoded. */
bool effect_is_valid(const struct effect *e);
/* Appends the encoded effect to `out`. */
void effect_encode(struct buf *out, const struct effect *e);
/* Returns an upper limit for the encoded size of the effect. */
size_t effect_size_max(const struct effect *e);
/* Works like effect_encode(), but omits the bytes of the value of a PUT, ADD or IMPORT.
 * Those bytes come last in the encoding. */
void effect_encode_header(struct buf *out, const struct effect *e);
/* Decodes the next effect of a payload. Returns EFFECT_END if no bytes are left. */
MUST_USE enum effect_result effect_decode(struct cursor *in, struct effect *out);

/* ---- Log entry payloads ---- */

/* Appends the metadata of a log entry, which must precede the entry's first effect. */
void entry_encode_meta(struct buf *out, struct bytes meta);
/* Returns a cursor over the effects in a log entry's payload. Unless `meta` is NULL, sets
 * *meta to the entry's metadata. Malformed metadata is not skipped, so effect_decode()
 * then reports EFFECT_MALFORMED. */
struct cursor entry_effects_cursor(struct bytes payload, struct bytes *meta);

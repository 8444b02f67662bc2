/* SPDX-License-Identifier: Apache-2.0 */
/* Defines one change of the change feed, and writes it as a JSON object.
 * docs/reference/feed.md describes the format for readers.
 *
 *     buf_put_u8(out, '[');
 *     feed_change_write(out, &(struct feed_change){.op = FEED_DELETE, .key = key});
 *     buf_put_u8(out, ']');
 *
 * A change is preceded by a comma unless the buffer is empty or ends with '['. */
#pragma once

#include "data/stream/stream_tree.h"

enum feed_op {
    FEED_PUT = 1,
    FEED_REMOVE,
    FEED_REMOVE_RANGE,
    FEED_EXPIRE,
    FEED_DELETE,
    FEED_RENAME,
    FEED_FLUSH,
    FEED_SNAPSHOT_END,
    FEED_INSERT,
};

/* The meaning of `field` in struct feed_change. */
enum feed_field {
    FEED_FIELD_NONE = 0,
    FEED_FIELD_NAME,     /* The name of a hash field, or a member of a (sorted) set. */
    FEED_FIELD_TREE_KEY, /* A tree key, which feed_type.put_tree_key (type.h) writes. */
    FEED_FIELD_PATH,     /* A path in a JSON document. */
};

struct feed_change {
    enum feed_op op;
    struct bytes key;
    /* For PUT and REMOVE_RANGE. ITEM_CHUNKED_STRING means that `value` overwrites a string at
     * `offset`. */
    enum item_type type;
    enum feed_field field_kind;
    struct bytes field;
    /* For PUT: the value, which is ignored for a set or sorted set. For a stream, the value is the
     * encoded fields of an entry, or the stream's encoded counters if `field` is empty
     * (stream_tree.h). For RENAME: the new key. */
    struct bytes value;
    double score;
    uint64_t offset;
    uint64_t count; /* For a REMOVE with a path: the number of adjacent array elements, or 1. */
    /* For PUT and EXPIRE: the expiry time of the field if there is one, otherwise of the
     * key. 0 means no TTL. */
    int64_t expire_at_ms;
    /* For PUT and EXPIRE in MODE multi: the time at which the visible value will change even
     * without a write, or 0 for never. */
    int64_t reread_at_ms;
    /* For REMOVE_RANGE: tree keys (collection.h). `to` is exclusive. */
    struct bytes from, to;
    uint32_t first_slot, last_slot; /* For FLUSH: the hash slots of the shard. */
    /* For DELETE and REMOVE: set if expiry or eviction, not a command, was the cause. */
    bool expired, evicted;
};

/* Appends the whole change to `out`. */
void feed_change_write(struct buf *out, const struct feed_change *c);

/* Appends a JSON member with the value `text`, in one step. `name` must lack
 * its closing quote, because "_base64" is appended to the name if `text` is not UTF-8. */
void feed_put_string_member(struct buf *out, const char *name, struct bytes text);
/* Appends `prefix`, and then `v` in decimal. */
void feed_put_integer(struct buf *out, const char *prefix, int64_t v);

/* Writes a change in steps, because its value can have 512 MB. The bytes that the change
 * points to must stay valid until the last step. The fields are private. */
struct feed_change_writer {
    enum { CHANGE_WRITTEN = 0, CHANGE_CHECKING, CHANGE_WRITING } phase;
    struct bytes value;
    struct bytes rest; /* The unprocessed bytes of the current string. */
    bool is_binary;
    /* The value of a stream entry is an array of names and values. */
    bool is_array, has_next;
    struct stream_fields fields;
    struct bytes next;
};

/* Appends everything that precedes the change's value. */
void feed_change_begin(struct feed_change_writer *w, struct buf *out, const struct feed_change *c);
/* Continues the change, and subtracts the bytes processed from *budget. Returns true if the
 * change is complete, or false if the budget is used up. */
bool feed_change_continue(struct feed_change_writer *w, struct buf *out, size_t *budget);

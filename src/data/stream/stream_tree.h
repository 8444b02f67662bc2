/* SPDX-License-Identifier: Apache-2.0 */
/* Defines how a stream and its consumer groups are stored in the tree of a collection
 * (collection.h).
 *
 *   part       rest of the tree key           value
 *   GROUPS     group                          last delivered ID, varint entries read + 1
 *   CONSUMERS  blob group, consumer           varint seen time, varint active time + 1
 *   PENDING    blob group, ID                 varint delivery time, varint deliveries,
 *                                             consumer
 *   OWNED      blob group, blob consumer, ID  empty; an index of PENDING by consumer
 *   ENTRIES    ID                             fields
 *
 *   head    last ID, greatest deleted ID, varint entries added, varint length, the
 *           shapes as blobs
 *   ID      two numbers. Each is one byte below 248, or the byte 247 + n followed by n
 *           big-endian bytes, so that IDs sort bytewise.
 *   fields  varint 2 * shape number + bare, the shape as a blob if its number is 0, then
 *           the values
 *   value   varint 2 * length and the bytes, or varint 2 * integer + 1. If `bare` is 1,
 *           the last value is just its bytes.
 *
 * The head holds the stream's counters and is stored in the collection's record. A shape
 * is the list of an entry's field names, as blobs. Most entries of a stream share a few
 * shapes, so the head lists the first shapes that occur, and entries refer to them by
 * numbers starting at 1. ENTRIES is the last part because a tree that grows at its end
 * keeps its pages full.
 *
 * An effect names one element, and stream_apply() makes the dependent changes. XADD
 * therefore needs only one effect.
 *
 *   effect                         also updates
 *   PUT of an entry (shape 0)      length, entries added, last ID, list of shapes
 *   REMOVE of an entry             length, greatest deleted ID
 *   REMOVE_RANGE of entries        length
 *   PUT or REMOVE in PENDING       OWNED
 *   REMOVE of a consumer or group  removes everything that belongs to it
 *   PUT of the field PART_HEAD     the head, except length and shapes; this can also
 *                                  create an empty stream
 *
 * In MODE multi, a stored entry starts with the bytes 128 and 0, which are not a valid varint, and
 * its dot as u64 writer and varint n. data/multi/crdt_stream.h lists the other differences.
 *
 * Stored values may come from another server, so the decoders tolerate truncation:
 * missing data reads as zeros or empty strings. Decoded names point into the encoded
 * bytes. */
#pragma once

#include "base/text.h"
#include "crdt/dot.h"
#include "data/collection/collection.h"

enum {
    /* Maximum length of a group or consumer name. Each pending entry stores both
     * names. */
    STREAM_NAME_MAX = 1000,
    STREAM_UNKNOWN = -1,
    /* Redis stores entries in nodes of this size. sennit imitates that in DUMP and when
     * trimming with "~". */
    STREAM_NODE_ENTRIES = 100,
    STREAM_NODE_BYTES = 4096,
};

struct stream_id {
    uint64_t ms, seq;
};
#define STREAM_ID_MIN ((struct stream_id){0, 0})
#define STREAM_ID_MAX ((struct stream_id){UINT64_MAX, UINT64_MAX})

/* Returns whether ID `a` is less than ID `b`. */
static inline bool stream_id_less(struct stream_id a, struct stream_id b)
{
    return a.ms != b.ms ? a.ms < b.ms : a.seq < b.seq;
}

/* Returns whether two IDs are equal. */
static inline bool stream_id_equal(struct stream_id a, struct stream_id b)
{
    return a.ms == b.ms && a.seq == b.seq;
}

/* Returns the greater of two IDs. */
static inline struct stream_id stream_id_max(struct stream_id a, struct stream_id b)
{
    return stream_id_less(a, b) ? b : a;
}

/* Increments the ID. Returns false and leaves it unchanged if it is the maximum. */
bool stream_id_increment(struct stream_id *id);
/* Decrements the ID. Returns false and leaves it unchanged if it is 0-0. */
bool stream_id_decrement(struct stream_id *id);

/* ---- Keys and values ---- */

#define STREAM_ENTRIES ((struct stream_key){.part = PART_ENTRIES})
static const uint8_t stream_head_field_byte = PART_HEAD;
#define STREAM_HEAD_FIELD ((struct bytes){&stream_head_field_byte, 1})

/* Returns whether tree keys that start with the byte `part` belong to a stream. */
static inline bool tree_part_is_stream(uint8_t part)
{
    return part >= PART_HEAD && part <= PART_ENTRIES;
}

struct stream_key {
    enum tree_part part;
    struct bytes group, consumer;
    struct stream_id id;
};

struct stream_head {
    struct stream_id last_id, max_deleted_id;
    uint64_t entries_added, length;
    struct bytes shapes;
};

struct stream_group {
    struct stream_id last_delivered_id;
    /* How many entries were ever added to the stream up to `last_delivered_id`. STREAM_UNKNOWN if
     * that cannot be determined. */
    int64_t entries_read;
    /* Decoded in MODE multi, and never encoded: the group's position (stream_position.h). */
    struct bytes position;
};

struct stream_consumer {
    /* The Unix times in ms at which the consumer last asked for entries and last received
     * entries. `active_ms` is STREAM_UNKNOWN until the consumer has received an entry. */
    int64_t seen_ms, active_ms;
};

struct stream_pending {
    int64_t delivered_ms;
    uint64_t delivery_count;
    struct bytes consumer;
};

/* Each of these functions replaces the contents of `out` with the encoded struct, and
 * returns those bytes. */
struct bytes stream_key_encode(struct buf *out, const struct stream_key *key);
struct bytes stream_head_encode(struct buf *out, const struct stream_head *head);
struct bytes stream_group_encode(struct buf *out, const struct stream_group *group);
struct bytes stream_consumer_encode(struct buf *out, const struct stream_consumer *consumer);
struct bytes stream_pending_encode(struct buf *out, const struct stream_pending *pending);

/* Decodes a tree key. Returns false if the key is malformed or not a stream's. */
MUST_USE bool stream_key_decode(struct bytes bytes, struct stream_key *key);
/* Each of these functions decodes a stored value. Missing data reads as zeros. */
struct stream_head stream_head_decode(struct bytes value);
struct stream_group stream_group_decode(struct bytes value);
struct stream_consumer stream_consumer_decode(struct bytes value);
struct stream_pending stream_pending_decode(struct bytes value);

/* ---- The fields of an entry ---- */

struct stream_fields {
    struct bytes shape;
    uint64_t n;
    struct cursor names, values;
    bool bare;
    /* Holds the text of the last value if it was an integer. */
    char number[I64_TEXT_MAX];
};

/* Starts encoding an entry's fields in `out`, replacing its contents. `shape` holds the
 * field names as blobs. */
void stream_fields_begin(struct buf *out, struct bytes shape);
/* Appends the value of the next field. */
void stream_fields_append_value(struct buf *out, struct bytes value, bool is_last);
/* Starts reading the fields of a stored entry, `value`. `shapes` holds the lists of field
 * names that the stream's entries share, and comes from struct stream_head. */
void stream_fields_open(struct stream_fields *f, struct bytes shapes, struct bytes value);
/* Reads the next field's name and value. Returns false after the last field. */
bool stream_fields_next(struct stream_fields *f, struct bytes *name, struct bytes *value);
/* Encodes fields in the form that effects use, with the names included, and returns the
 * bytes. No field may have been read from `f` yet. */
struct bytes stream_fields_encode(struct buf *out, const struct stream_fields *f);

/* Returns the dot of a stored entry in MODE multi, and zeros in other modes. */
struct dot stream_entry_dot(struct bytes value);
/* Returns a stored entry without its dot. */
struct bytes stream_entry_without_dot(struct bytes value);
/* Converts the stored `value` of an element of `c` to the value of the PUT effect that creates the
 * element. The result may point into `scratch`. */
struct bytes stream_element_effect_value(const struct collection *c, enum tree_part part,
                                         struct bytes value, struct buf *scratch);

/* ---- Reading ---- */

/* An iterator over one scope. The scope of a key is the set of keys that differ only in
 * their last component: all entries, all groups, a group's consumers, a group's pending
 * entries, or a consumer's pending entries. */
struct stream_walk {
    struct tree_iter walk;
    struct buf scope;
    struct stream_key key;
    struct tree_element element;
};

/* Starts an iterator just before `key`. The iterator covers only elements of the same
 * kind as `key` (its scope), such as all entries or one group's consumers. */
void stream_seek(struct stream_walk *w, const struct tree *t, const struct stream_key *key);
/* Works like stream_seek(), but starts the iterator just after `key`. */
void stream_seek_after(struct stream_walk *w, const struct tree *t, const struct stream_key *key);
/* Reads the next element into w->key and w->element. Returns false after the last element
 * of the kind that the iterator covers. */
bool stream_walk_next(struct stream_walk *w);
/* Works like stream_walk_next(), but moves backwards. */
bool stream_walk_prev(struct stream_walk *w);
/* Frees the memory of a walk. */
void stream_walk_end(struct stream_walk *w);

/* Finds the element with this key, and returns whether it exists. */
bool stream_find_element(const struct tree *t, const struct stream_key *key,
                         struct tree_element *out);
/* Returns the number of elements of the kind that `scope` selects, such as all entries or
 * one consumer's pending entries. */
uint64_t stream_count_in_scope(const struct tree *t, const struct stream_key *scope);
/* Returns the lowest ID among the entries or pending entries that `scope` selects, or 0-0
 * if there are none. */
struct stream_id stream_first_id(const struct tree *t, struct stream_key scope);
/* Returns the highest ID among the entries or pending entries that `scope` selects, or
 * 0-0 if there are none. */
struct stream_id stream_last_id(const struct tree *t, struct stream_key scope);

/* Returns the number of entries ever added up to `id`, if that can be computed from the
 * stream's counters (`head`) and the ID of its first entry. Otherwise returns
 * STREAM_UNKNOWN. */
int64_t stream_entries_added_until(const struct stream_head *head, struct stream_id first,
                                   struct stream_id id);
/* Returns whether XDEL may have left a gap among the entries at or after the ID
 * `from`. */
bool stream_has_gap(const struct stream_head *head, struct stream_id first, struct stream_id from);

/* ---- Effects ---- */
/* Returns whether an effect on a stream is valid. Used by collection_effect_is_valid(). */
MUST_USE bool stream_effect_is_valid(const struct effect *e);
/* Applies an effect to a stream. Used by collection_apply(). */
void stream_apply(struct collection *c, const struct effect *e);
/* Adds entries like stream_apply_with_dot(). `entries` is a sequence of blob tree key and blob
 * value. Their IDs must ascend from above the stream's last ID to `last_id`. */
void stream_append_entries(struct collection *c, struct bytes entries, struct stream_id last_id,
                           struct dot dot);
/* Works like stream_apply(), but stores an entry together with `dot`, unless dot.n is 0. */
void stream_apply_with_dot(struct collection *c, const struct effect *e, struct dot dot);

/* SPDX-License-Identifier: Apache-2.0 */
/* stream_tree - how a stream and its consumer groups lie in a collection (collection.h).
 *
 *   part        rest of the key                  value
 *   GROUPS      group                            id delivered last, varint entries read + 1
 *   CONSUMERS   blob group, consumer             varint time seen, varint time active + 1
 *   PENDING     blob group, id                   varint time delivered, varint deliveries, consumer
 *   OWNED       blob group, blob consumer, id    nothing: PENDING again, by consumer
 *   ENTRIES     id                               fields
 *
 *   head    id given last, greatest id deleted, varint entries added, varint length, shapes as blobs
 *   id      two numbers, each a byte below 248, or 247 + n and n bytes, big-endian: so ids sort as bytes
 *   fields  varint 2 * shape + bare, for shape 0 a blob of names, then the values
 *   value   varint 2 * length and the bytes, or varint 2 * number + 1; with `bare` the last one is just bytes
 *
 * A shape is the names of an entry's fields, as blobs.  Most entries of a stream have one of a few shapes, so the
 * head lists the first ones that it meets and entries refer to them, from 1.  Entries are the last part, since a
 * tree that grows at its end has full pages.
 *
 * An effect names one thing, and stream_apply() does what follows from it.  So XADD is one effect:
 *
 *   PUT of an entry, always of shape 0      length, entries added, the last id, its shape
 *   REMOVE of an entry; CUT of entries      length and the greatest id deleted; length
 *   PUT, REMOVE in PENDING                  OWNED
 *   REMOVE of a consumer or a group         all that belongs to it
 *   PUT of the field PART_HEAD              the head but for length and shapes; so an empty stream begins
 *
 * Errors   a stored value may come from a peer: one that is cut short reads as zeros, or as empty strings
 * Owner    decoded names are borrowed
 */
#pragma once

#include "base/text.h"
#include "data/collection/collection.h"

enum {
    STREAM_NAME_MAX = 1000, /* of a group or consumer: each pending entry repeats them */
    STREAM_UNKNOWN = -1,
    /* Redis keeps entries in nodes of this size, which shows in DUMP and in trimming with "~". */
    STREAM_NODE_ENTRIES = 100,
    STREAM_NODE_BYTES = 4096,
};

struct stream_id {
    uint64_t ms, seq;
};
#define STREAM_ID_MIN ((struct stream_id){0, 0})
#define STREAM_ID_MAX ((struct stream_id){UINT64_MAX, UINT64_MAX})

static inline bool stream_id_less(struct stream_id a, struct stream_id b)
{
    return a.ms != b.ms ? a.ms < b.ms : a.seq < b.seq;
}

static inline bool stream_id_equal(struct stream_id a, struct stream_id b)
{
    return a.ms == b.ms && a.seq == b.seq;
}

/* ---- keys and values ---- */

struct stream_key {
    enum part part;
    struct bytes group, consumer;
    struct stream_id id;
};

struct stream_head {
    struct stream_id last, deleted;
    uint64_t added, length;
    struct bytes shapes;
};

struct stream_group {
    struct stream_id last;
    int64_t read; /* entries ever added up to `last`, or STREAM_UNKNOWN */
};

struct stream_consumer {
    int64_t seen_ms, active_ms; /* the second is STREAM_UNKNOWN until it got an entry */
};

struct stream_pending {
    int64_t delivered_ms;
    uint64_t deliveries;
    struct bytes consumer;
};

/* Each empties `out` first, and gives its bytes. */
struct bytes stream_key_encode(struct buf *out, const struct stream_key *key);
struct bytes stream_head_encode(struct buf *out, const struct stream_head *head);
struct bytes stream_group_encode(struct buf *out, const struct stream_group *group);
struct bytes stream_consumer_encode(struct buf *out,
                                    const struct stream_consumer *consumer);
struct bytes stream_pending_encode(struct buf *out, const struct stream_pending *pending);

struct stream_head stream_head_decode(struct bytes value);
struct stream_group stream_group_decode(struct bytes value);
struct stream_consumer stream_consumer_decode(struct bytes value);
struct stream_pending stream_pending_decode(struct bytes value);

/* ---- the fields of an entry ---- */

struct stream_fields {
    struct bytes shape;
    uint64_t n;
    struct cursor names, values;
    bool bare;
    char number[I64_TEXT_MAX]; /* the value given last may lie here */
};

/* The names, then each value. */
void stream_fields_begin(struct buf *out, struct bytes shape);
void stream_fields_put(struct buf *out, struct bytes value, bool is_last);
void stream_fields_open(struct stream_fields *f, struct bytes shapes, struct bytes value);
bool stream_fields_next(struct stream_fields *f, struct bytes *name, struct bytes *value);
/* Fields that were just opened, as an effect has them. */
struct bytes stream_fields_encode(struct buf *out, const struct stream_fields *f);

/* ---- reading ---- */

/* The scope of a key is all keys that differ in the last component alone: all entries, all groups, a group's
 * consumers or pending entries, those that a consumer owns.  A walk begins before a key and stays in its scope. */
struct stream_walk {
    struct tree_walk walk;
    struct buf scope;
    struct stream_key at;
    struct element element;
};

void stream_seek(struct stream_walk *w, const struct tree *t,
                 const struct stream_key *key);
void stream_seek_behind(struct stream_walk *w, const struct tree *t,
                        const struct stream_key *key);
bool stream_next(struct stream_walk *w);
bool stream_before(struct stream_walk *w);
void stream_walk_end(struct stream_walk *w);

bool stream_find(const struct tree *t, const struct stream_key *key, struct element *out);
uint64_t stream_count(const struct tree *t, const struct stream_key *scope);
/* 0-0 if the scope is empty. */
struct stream_id stream_first(const struct tree *t, struct stream_key scope);
struct stream_id stream_last(const struct tree *t, struct stream_key scope);

/* The entries ever added up to an id, as far as the head and the first entry's id tell; else STREAM_UNKNOWN. */
int64_t stream_added_upto(const struct stream_head *head, struct stream_id first,
                          struct stream_id id);
/* Whether XDEL may have left a gap among the entries, from this id on. */
bool stream_has_gap(const struct stream_head *head, struct stream_id first,
                    struct stream_id from);

/* ---- for collection_takes() and collection_apply() ---- */
MUST_USE bool stream_takes(const struct effect *e);
void stream_apply(struct collection *c, const struct effect *e);

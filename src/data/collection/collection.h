/* SPDX-License-Identifier: Apache-2.0 */
/* collection - what a key holds that has elements: a hash, set, sorted set, list or stream.
 *
 * It is one tree (tree/tree.h), whose keys begin with their part:
 *
 *   type         part     rest of the key                   value
 *   hash, set    FIELDS   hash of the name, name            value; nothing
 *   sorted set   SCORES   score as sortable bytes, member   nothing
 *                FIELDS   hash of the member, member        score; only once the tree has pages: in a
 *                                                           small one the members are looked through
 *   list         LIST     position                          element
 *   stream       GROUPS to ENTRIES: see stream_tree.h
 *   hash         TIMES, DUE: see field_ttl.h
 *   long string  CHUNKS   offset                            bytes (chunks.h)
 *
 *   An item's value: varint entry, varint nth (struct tree_id), u8 1 if both parts of a sorted set are
 *   there, or 2 and a head as a blob, or 3 and struct timed as varints, or 4 and both a head and struct
 *   timed, then the tree.  The head of a hash is the order of its fields (hash_order.h).
 *   A name's place is that of its hash, so that a cursor of HSCAN can tell it.
 *
 * Changes of elements travel as effects on them (effect.h): PUT, REMOVE and CUT with the
 * element's key as the field, for a sorted set the one in FIELDS.  collection_apply() is all that makes a
 * collection from them, so replicas have the same bytes.
 *
 *     collection_open(&c, value, &pages, mem);            `value` may be empty: a new one
 *     collection_apply(&c, &effect);
 *     collection_encode(&c, &out); collection_close(&c);
 */
#pragma once

#include "data/item.h"
#include "tree/tree.h"

enum part {
    PART_SCORES = 1,
    PART_FIELDS,
    PART_LIST,
    PART_HEAD,
    PART_GROUPS,
    PART_CONSUMERS,
    PART_PENDING,
    PART_OWNED,
    PART_ENTRIES,
    PART_TIMES = 16,
    PART_DUE,
    PART_CHUNKS = 32,
};
enum { PART_HASH_BYTES = 4, PART_NAME_AT = 1 + PART_HASH_BYTES, SCORE_BYTES = 8 };

#define PART_MIDDLE (UINT64_C(1) << 63)

static inline bool part_is_of_stream(uint8_t part)
{
    return part >= PART_HEAD && part <= PART_ENTRIES;
}

struct timed { /* the fields of a hash that have deadlines */
    uint64_t count;
    int64_t first_ms;
    int64_t end_ms; /* the last one, if all fields have one; else 0 */
};

struct collection {
    struct tree_id id;
    struct tree tree;
    struct timed timed;
    bool both;           /* parts of a sorted set */
    struct bytes head;   /* of a stream, or of an ordered hash */
    struct buf own_head; /* where it lies once it was changed */
};

/* `value` is sound.  `id` of a new one is the caller's to set. */
void collection_open(struct collection *c, struct bytes value,
                     const struct tree_pages *pages, struct mem *mem);
/* The id alone; false: `value` is none. */
MUST_USE bool collection_id(struct bytes value, struct tree_id *id, bool *has_pages);
/* Likewise; false: no field has a deadline. */
bool collection_timed(struct bytes value, struct timed *out);
/* `type` is the key's: of a REMOVE or CUT it does not travel. */
void collection_apply(struct collection *c, enum item_type type, const struct effect *e);
/* Of a member, by its key in FIELDS. */
bool collection_score(const struct collection *c, struct bytes field, double *score);
void collection_encode(const struct collection *c, struct buf *out);
void collection_close(struct collection *c);
MUST_USE bool collection_is_sound(struct bytes value);
uint64_t collection_count(const struct collection *c, enum item_type type);

/* A page with elements of a list or entries of a stream: as a rule it is written once, and read once, much later. */
bool collection_page_is_of_queue(struct bytes page);

/* Whether the effect's field and value are such as commands make them. */
MUST_USE bool collection_takes(const struct effect *e);

/* ---- keys of elements, appended ---- */
void part_put_field(struct buf *out, struct bytes name);
/* Only so many bytes of that, PART_NAME_AT at least. */
struct bytes part_field_begin(uint8_t *out, size_t len, struct bytes name);
void part_put_score(struct buf *out, double score); /* without the member */
void part_put_place(struct buf *out,
                    uint64_t number); /* in a list; PART_MIDDLE is where it begins */
double part_score(struct bytes key);  /* of a key in SCORES */
struct bytes part_member(struct bytes key); /* likewise, or in FIELDS */
/* How a score stands as a value. */
void score_store(uint8_t out[SCORE_BYTES], double score);
double score_load(const uint8_t *at);

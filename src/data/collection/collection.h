/* SPDX-License-Identifier: Apache-2.0 */
/* Defines how a collection is stored and how effects (logged state changes) modify it. A collection
 * is a hash, set, sorted set, list or stream. A long string in chunks uses the same storage.
 *
 * Each collection is one ordered tree (tree/tree.h). The key of an element in that tree is called
 * its tree key. The first byte of a tree key (enum tree_part) divides the tree into sections,
 * called parts:
 *
 *    type         part     rest of the tree key              value
 *    hash         FIELDS   hash of the name, name            the field's value
 *    set          FIELDS   hash of the member, member        empty
 *    sorted set   SCORES   score as sortable bytes, member   empty
 *                 FIELDS   hash of the member, member        score
 *    list         LIST     position                          element
 *    stream       GROUPS to ENTRIES; see stream_tree.h
 *    hash         TTLS and EXPIRY hold field TTLs; see field_ttl.h
 *    long string  CHUNKS   offset                            bytes (chunks.h)
 *
 * A sorted set gets its FIELDS part only when the tree outgrows its root page. Until then, members
 * are found by linear search. FIELDS is ordered by the hash of the name, so that the hash can serve
 * as the cursor of HSCAN.
 *
 * The value that is stored under the collection's Redis key is called its record. The record can
 * include a head, which holds a stream's counters or the insertion order of a hash (hash_order.h).
 * The layout of the record is:
 *
 *    varint entry, varint nth (struct tree_id), u8 form, extra data, the tree
 *    form 0  no extra data
 *    form 1  no extra data; a sorted set that has both SCORES and FIELDS
 *    form 2  blob head
 *    form 3  struct field_ttl_summary, as varints
 *    form 4  blob head, then struct field_ttl_summary
 *    128 is added to the form once the tree has stored a long key (feature level 5).
 *
 * Elements change through PUT, REMOVE and REMOVE_RANGE effects (effect.h) whose field is a tree
 * key. For a sorted set, PUT and REMOVE use the key in FIELDS. A batch effect (batch.h) changes
 * many elements. Only collection_apply() turns effects into changes, so all replicas store the same
 * bytes.
 *
 *    collection_open(&c, value, &pages, mem);     an empty value: a new collection
 *    collection_apply(&c, &effect);
 *    collection_encode_header(&c, &out);  collection_close(&c); */
#pragma once

#include "data/item.h"
#include "tree/tree.h"

enum { PART_HASH_BYTES = 4, PART_NAME_OFFSET = 1 + PART_HASH_BYTES, SCORE_BYTES = 8 };

/* Maximum length of a field name or member below feature level 5. */
enum { SHORT_NAME_MAX = KEY_MAX - 16 };

/* The position number of the first element added to a list. Starting in the middle of the
 * range leaves numbers for pushes at both ends. */
#define LIST_POSITION_INITIAL (UINT64_C(1) << 63)

struct field_ttl_summary { /* A summary of the hash fields that have a TTL. */
    uint64_t count;
    int64_t first_expiry_ms;
    /* The latest expiry time of any field, if every field of the hash has a TTL.
     * Otherwise 0. */
    int64_t last_expiry_ms;
};

struct collection {
    struct tree_id id;
    struct tree tree;
    struct field_ttl_summary ttls;
    /* The sorted set is indexed by name (FIELDS) as well as by score (SCORES). */
    bool has_name_index;
    struct bytes head; /* A stream's counters, or the insertion order of a hash. */
    /* Owns the bytes that `head` points to once an effect has changed them. */
    struct buf head_storage;
};

/* Opens the collection in `value`, which is the stored value of a key and must be
 * well-formed. An empty `value` opens a new collection, and the caller must then set
 * c->id. */
void collection_open(struct collection *c, struct bytes value, const struct tree_pages *pages,
                     struct mem *mem);
/* Reads from a collection's stored value the ID of its tree, and whether the tree has
 * pages besides its root. Returns false if the value is malformed. */
MUST_USE bool collection_read_id(struct bytes value, struct tree_id *id, bool *has_pages);
/* Reads the summary of field TTLs from a hash's stored value. Returns false if no field
 * has a TTL. */
bool collection_read_ttl_summary(struct bytes value, struct field_ttl_summary *out);
/* Applies an effect that sets an element (PUT), removes one (REMOVE) or removes a range
 * (REMOVE_RANGE). `type` is the collection's type, which REMOVE and REMOVE_RANGE effects do not
 * carry. */
void collection_apply(struct collection *c, enum item_type type, const struct effect *e);
/* Works like collection_apply(), for an effect that is not a batch effect. */
void collection_apply_element(struct collection *c, enum item_type type, const struct effect *e);
/* Implements tree_type.apply (type.h) by changing only the named elements. */
void collection_apply_plain(struct collection *c, const struct effect *e);
/* Implements tree_type.apply for a sorted set, and updates both of its indexes. */
void collection_apply_scored(struct collection *c, const struct effect *e);
/* Finds the score of a sorted set member. `field` is the member's name as encoded by
 * tree_key_append_field(). Returns false if there is no such member. */
bool collection_find_score(const struct collection *c, struct bytes field, double *score);
/* Reads the pages that a PUT or REMOVE of the tree key `field` with `value` would change, apart
 * from their neighbours. Accepts any arguments. */
void collection_read_element_pages(const struct collection *c, struct bytes field,
                                   struct bytes value);
/* Appends the part of the collection's record that precedes the root page, c->tree.root. */
void collection_encode_header(const struct collection *c, struct buf *out);
/* Frees the memory of an open collection. */
void collection_close(struct collection *c);
/* Returns whether a collection's stored value is well-formed and therefore safe to
 * open. */
MUST_USE bool collection_is_valid(struct bytes value);
/* Returns the number of elements, including hash fields that have expired but are still
 * stored. */
uint64_t collection_count(const struct collection *c, enum item_type type);

/* Returns whether a page of a collection's tree holds list elements or stream entries.
 * Such a page is usually written once and read once, much later, so the store evicts it
 * from memory first. */
bool collection_is_queue_page(struct bytes page);

/* Validates an effect on a collection element. Returns whether a command could have
 * produced the effect's `field` (the element's key in the tree) and `value`. */
MUST_USE bool collection_effect_is_valid(const struct effect *e);
/* Works like collection_effect_is_valid(), but rejects batch effects. */
MUST_USE bool collection_element_effect_is_valid(const struct effect *e);
/* Implements tree_type.is_valid_effect (type.h) for hashes, sets, sorted sets and lists. Also
 * validates a removal that carries no type. */
MUST_USE bool collection_plain_effect_is_valid(const struct effect *e);

/* Returns whether a valid effect has a field name or member that needs feature level 5. */
bool collection_effect_has_long_name(const struct effect *e);

/* ---- Tree keys ---- */
/* Sets *out to a short position from which a paused walk can continue at the tree key `key`.
 * `start` is the position at which the walk last continued. A key above KEY_MAX is cut off, so the
 * walk may visit elements again. Returns false if the walk would not advance, and so must not pause
 * here. That is rare for keys that begin with the hash of a name. */
bool tree_key_resume_position(struct bytes key, struct bytes start, struct bytes *out);
/* Appends the tree key under which a hash field or set member is found by name:
 * PART_FIELDS, the hash of the name, and the name. */
void tree_key_append_field(struct buf *out, struct bytes name);
/* Computes the same tree key as tree_key_append_field(), but writes at most its first `len`
 * bytes to `out`. Returns the bytes written. `len` must be at least PART_NAME_OFFSET. */
struct bytes tree_key_field_prefix(uint8_t *out, size_t len, struct bytes name);
/* Appends PART_SCORES and the encoded score. The caller appends a member's name to
 * complete that member's tree key in the index by score. */
void tree_key_append_score(struct buf *out, double score);
/* Appends the tree key for a list position. A new list starts at LIST_POSITION_INITIAL. */
void tree_key_append_list_position(struct buf *out, uint64_t number);
enum { LIST_KEY_BYTES = 1 + 8 };
/* Writes the same tree key to `out`, and returns that key. */
struct bytes tree_key_for_list_position(uint8_t out[LIST_KEY_BYTES], uint64_t number);
/* Returns the score encoded in `key`, a tree key of a sorted set's index by score. */
double tree_key_score(struct bytes key);
/* Returns the member or field name in `key`, a tree key of the index by score (SCORES) or
 * by name (FIELDS). */
struct bytes tree_key_member(struct bytes key);
/* Encodes a score as bytes that sort in numeric order. */
void score_encode(uint8_t out[SCORE_BYTES], double score);
/* Decodes a score that score_encode() encoded. */
double score_decode(const uint8_t *at);
/* Returns whether score_encode() produces these bytes for a score that is not NaN. */
bool score_is_valid(const uint8_t *score);

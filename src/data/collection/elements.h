/* SPDX-License-Identifier: Apache-2.0 */
/* Provides the helpers with which commands read and change collections. Each change is
 * emitted as an effect. Private to src/data.
 *
 *     struct elements e;
 *     if (!elements_open(&e, call, key, ITEM_HASH)) return;
 *     if (elements_find(&e, name, &element)) ...
 *     elements_put(&e, name, value);
 *     elements_close(&e);
 *
 * An element is a hash field, a member of a set or sorted set, or a list or stream entry.
 * Its tree key is its key in the collection's tree (collection.h), and its rank is its
 * index in that tree. Each change reopens the collection, which invalidates all elements
 * found before. */
#pragma once

#include "data/collection/collection.h"
#include "data/collection/field_ttl.h"
#include "data/collection/ordered_walk.h"
#include "data/eval.h"

/* Maximum length of a field name, member or value. Each element must fit into a DUMP payload. */
#define ELEMENT_VALUE_MAX (VALUE_MAX - (1 << 20))
/* Maximum length of a hash field's name and value together. */
#define HASH_ELEMENT_MAX (ELEMENT_VALUE_MAX + SHORT_NAME_MAX)

/* Returns whether `key` is a tree key in PART_FIELDS whose name is within the limit. */
static inline bool tree_key_is_name(struct bytes key)
{
    return key.at[0] == PART_FIELDS && key.len <= PART_NAME_OFFSET + ELEMENT_VALUE_MAX;
}

/* A collection that a command has opened. */
struct elements {
    const struct command_call *call;
    struct bytes key;
    enum item_type type;
    /* The stored type, TTL and value of the key. The type ITEM_NONE means that the key is
     * absent and reads as an empty collection. */
    struct item item;
    struct collection c;
    /* Number of hash fields that have expired but are still stored. Lookups and counts
     * exclude them. */
    uint64_t n_expired;
    /* After each change, the collection is normally loaded again from the shard, so that
     * later reads see the change. A command sets this flag before its last change to skip
     * that reload. */
    bool is_last_change;
    /* The next change repeats the current state, which only MODE multi logs. Such a change causes
     * no keyspace event. */
    bool is_repetition;
    struct tree_pages pages;
    /* The tree key of the current element is in `short_field` if it fits, and else in `field`. */
    struct buf field;
    uint8_t short_field[80];
};

/* Opens the collection at `key`. Returns false after replying with an error if the key
 * has another type, the shard does not support collections, or the call's arguments
 * exceed a limit. */
bool elements_open(struct elements *e, const struct command_call *call, struct bytes key,
                   enum item_type type);
/* Returns the reason why the arguments from `first` on cannot be stored as elements of this type,
 * or ERROR_NONE. For a hash, names and values alternate. elements_open() calls this function,
 * except for HSETEX, whose options precede the fields. */
MUST_USE enum error_code elements_check_lengths(const struct command_call *call,
                                                enum item_type type, uint32_t first, uint32_t end);
/* Frees the memory of an open collection. */
void elements_close(struct elements *e);
/* Returns the number of elements, not counting expired hash fields. */
uint64_t elements_count(const struct elements *e);

/* Emits an effect on the open collection. */
void elements_emit(struct elements *e, const struct effect *effect);
/* Emits an effect on a collection that is not open. */
void elements_emit_unopened(const struct command_call *call, const struct effect *effect);
/* Returns the flags (enum effect_flag) for the effect that stores the first element of a
 * new collection. */
uint8_t elements_creation_flags(const struct command_call *call, enum item_type type);

/* A collection that is only read, without a command's checks and charges. */
struct collection_reader {
    const struct view *view;
    enum item_type type;
    struct tree_pages pages;
    struct collection c;
};
/* Opens the collection or chunked string in `item`. The caller closes r->c. */
void collection_reader_open(struct collection_reader *r, const struct view *view,
                            const struct item *item, struct mem *mem);

/* ---- Access by name, for hashes, sets and sorted sets ---- */
/* Finds a hash field or set member, and returns whether it exists. */
bool elements_find(struct elements *e, struct bytes name, struct tree_element *out);
/* Returns whether a hash field or set member exists, without loading its value. */
bool elements_contains(struct elements *e, struct bytes name);
/* Finds the score of a sorted set member, and returns whether the member exists. */
bool elements_find_score(struct elements *e, struct bytes name, double *score);
/* Sets a field or member, and creates the key if needed. Removes the field's TTL. */
void elements_put(struct elements *e, struct bytes name, struct bytes value);
/* Works like elements_put() for a hash field, and returns whether the field is new. */
bool elements_put_field(struct elements *e, struct bytes name, struct bytes value);
/* Sets a hash field or a score to `sum`, the result of an increment, and keeps the
 * field's TTL. The caller also passes the amount added, because MODE multi replicates
 * that amount: in `delta` for an integer, or in `float_delta` for a floating-point number or
 * score. */
void elements_put_increment(struct elements *e, struct bytes name, struct bytes sum, int64_t delta,
                            double float_delta);
/* Removes a field or member, and returns whether it existed. Removing the last element
 * deletes the key. */
bool elements_remove(struct elements *e, struct bytes name);

/* Returns the expiry time of an existing hash field, or 0 if the field has no TTL. */
int64_t elements_field_expiry_ms(struct elements *e, struct bytes name);
/* Sets the expiry time of an existing hash field, or removes its TTL if the time is 0. */
void elements_set_field_expiry(struct elements *e, struct bytes name, int64_t expires_at_ms);
/* Removes the TTL of an existing field. MODE multi logs this even for a field without a TTL,
 * because it overrides a TTL that another replica sets concurrently. */
void elements_persist_field(struct elements *e, struct bytes name);
/* Checks that the arguments from `at` on are "FIELDS numfields field [field ...]".
 * Returns false after replying with an error, which is `too_few` if numfields is not a
 * positive integer. */
bool elements_check_fields_args(const struct command_call *call, uint32_t at,
                                enum error_code too_few);
/* Returns whether the hash field with this tree key has expired. Code that walks the tree
 * directly must skip such fields. */
bool elements_is_expired(const struct elements *e, struct bytes key);

/* ---- Access by tree key or rank ---- */
struct rank_span { /* A range of ranks; `to` is exclusive. */
    uint64_t from, to;
};

struct rank_spans { /* An array of rank ranges (spans) in ascending order. */
    struct rank_span *at;
    size_t n;
};

/* Returns the spans that rank_spans_add() has appended to `array`. */
static inline struct rank_spans rank_spans_of(const struct buf *array)
{
    return (struct rank_spans){(struct rank_span *)(void *)array->at,
                               array->len / sizeof(struct rank_span)};
}
/* Appends a range of ranks to `spans`, an ascending array of struct rank_span. An empty range
 * is dropped, and adjacent ranges are merged. */
void rank_spans_add(struct buf *spans, struct rank_span span);
/* Converts a client's inclusive range of indexes to ranks, and clamps the range as Redis does.
 * Negative indexes count from the end. An empty range becomes [0, 0). */
struct rank_span elements_clamp_range(const struct elements *e, int64_t first, int64_t last);
/* Starts the iterator `w` and returns the element at `rank`, which must exist. The element is valid
 * until the caller closes `w`. */
static inline struct tree_element elements_at_rank(const struct elements *e, uint64_t rank,
                                                   struct tree_iter *w)
{
    struct tree_element element;

    tree_seek_rank(w, &e->c.tree, rank);
    check(tree_next(w, &element));
    return element;
}
/* Returns the element at `rank`, for a caller that visits ascending ranks. `*next_rank` is the
 * position of the open iterator `w`, which steps to a near rank and seeks a distant rank. */
struct tree_element elements_advance_to_rank(const struct elements *e, struct tree_iter *w,
                                             uint64_t *next_rank, uint64_t rank);
/* Sets the element whose key in the collection's tree (not a Redis key) is `key`, and
 * creates the collection if needed. */
void elements_put_tree_key(struct elements *e, struct bytes key, struct bytes value);
/* Returns the position number for a new list element before the first element (if `left`) or after
 * the last element. */
uint64_t list_number_for_push(const struct elements *e, bool left);
/* Adds an element at the left or right end of a list. */
void list_push(struct elements *e, bool left, struct bytes value);
/* Removes the element with the tree key `key`. It must not be the only element of a hash,
 * set, sorted set or list. */
void elements_remove_tree_key(struct elements *e, struct bytes key);
/* Returns the total size of the tree keys that must be logged to remove the elements at ranks
 * [from, to). Those keys are logged only in MODE multi, and only if the collection does not become
 * empty. */
uint64_t elements_range_log_bytes(const struct elements *e, uint64_t from, uint64_t to);
/* Returns whether one command may remove `n` elements that need `bytes` in the log; only
 * MODE multi limits this. If not, replies with an error and closes `e`. */
bool elements_check_removal(struct elements *e, uint64_t n, uint64_t bytes);
/* Returns whether one command may pop `n` elements from an end of a list or sorted set.
 * If not, replies with an error. Only MODE multi limits this, because it logs one write
 * per element. */
bool elements_check_pop(const struct elements *e, uint64_t n);
/* Removes the elements with ranks in [from, to). Removing all elements deletes the key,
 * unless it is a stream. */
void elements_remove_range(struct elements *e, uint64_t from, uint64_t to);

/* Writes an element's value as a bulk string, loading the value first if needed. */
void elements_reply_value(const struct elements *e, struct reply *reply,
                          const struct tree_element *element);
/* Appends an element's value to `out`, loading the value first if needed. */
void elements_read_value(const struct elements *e, const struct tree_element *element,
                         struct buf *out);

/* Works like elements_read_value() as an element_load_fn (type.h), whose context is `e`. */
void elements_load_value(void *e, const struct tree_element *element, struct buf *out);
/* Returns whether the reply may grow by `bytes`. If not, replaces the reply from offset
 * `start` with an error. */
bool elements_check_reply_space(const struct elements *e, size_t start, uint64_t bytes);

/* Writes an element to a reply, for example as a name and a value. */
typedef void element_reply_fn(struct elements *e, struct reply *reply,
                              const struct tree_element *element);
/* Writes only the field name or member. */
element_reply_fn elements_reply_name;
/* Implements HSCAN, SSCAN and ZSCAN. The callback `reply_element` writes one element to the reply,
 * and `values_per_element` is the number of reply values that the callback writes per element. */
void elements_scan(const struct command_call *call, enum item_type type,
                   element_reply_fn *reply_element, uint32_t values_per_element);
/* Implements HRANDFIELD, SRANDMEMBER and ZRANDMEMBER. `with_option` is the name of the option
 * that asks for values or scores (such as WITHVALUES), or NULL. If the call has that
 * option, `reply_element` writes each element. Otherwise the reply has only names. */
void elements_reply_random(const struct command_call *call, enum item_type type,
                           const char *with_option, element_reply_fn *reply_element);

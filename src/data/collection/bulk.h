/* SPDX-License-Identifier: Apache-2.0 */
/* Helpers for commands that store or remove any number of elements, such as SUNIONSTORE,
 * COPY and ZREMRANGEBYSCORE. Private to src/data.
 *
 * A command that stores a collection first gathers the elements in a buffer. It then
 * checks that the write fits into a log entry and into memory, and only then emits
 * effects. A command that removes scattered elements first marks their ranks in a bitmap.
 *
 * Large changes are logged as batch effects (batch.h) if the shard allows them. Each
 * effect covers a few thousand elements, so that a follower can pause between effects. */
#pragma once

#include "base/hmap.h"
#include "base/sort.h"
#include "data/collection/elements.h"

/* Maximum size of a log entry with writes to collections. Servers exchange an entry as
 * one message, whose limit is only slightly higher (peer/receive.c). */
#define BULK_ENTRY_MAX (UINT64_C(1) << 30)

/* The size of a write, for bulk_check_limits(). */
struct bulk_size {
    uint64_t n_effects;
    uint64_t bytes;    /* Total size of the effects' fields and values. */
    bool only_removes; /* The write only removes elements, and so may exceed --memory. */
};
/* Returns the reason why a write of this size to `key` is not possible, or ERROR_NONE. */
MUST_USE enum error_code bulk_check_limits(const struct command_call *call, struct bytes key,
                                           struct bulk_size size);

/* ---- Storing ---- */

/* The elements of a command's result. */
struct result_set {
    const struct command_call *call;
    /* For each element: blob tree key, blob value. For a sorted set member, the tree key is the one
     * in the index by name (FIELDS). */
    struct buf encoded;
    uint64_t n;
    /* Set once the elements exceed a limit. Further elements are then ignored. */
    enum error_code error;
};

/* Returns an empty result. The caller must free its buffer `encoded`. */
static inline struct result_set result_set_new(const struct command_call *call)
{
    return (struct result_set){.call = call, .encoded = eval_scratch_buf(call)};
}
/* Appends an element. Returns false if g->error is set. */
bool result_set_add(struct result_set *g, struct bytes key, struct bytes value);
/* Appends an element unless its tree key is already present. `index` is a hash table
 * that only this function fills. Returns the value of an element that was already
 * present, which the caller may overwrite, or else NULL. */
uint8_t *result_set_add_unique(struct result_set *g, struct hmap *index, struct bytes key,
                               struct bytes value);

/* Decodes the element of struct result_set that starts at `at`. Returns its tree key, and
 * sets *value unless `value` is NULL. */
static inline struct bytes result_set_decode_element(const void *at, struct bytes *value)
{
    const uint8_t *next = at;
    const size_t key_len = (size_t)load_varint(&next);
    const struct bytes key = {next, key_len};

    next += key_len;
    if (value != NULL) value->len = (size_t)load_varint(&next);
    if (value != NULL) value->at = next;
    return key;
}
/* Compares the tree keys of two elements, given as struct sort_item. */
int result_set_compare_keys(const void *a, const void *b);
/* Returns an array with one item per element, in the order of the tree keys. With
 * `by_score`, the elements must be members of a sorted set, and are ordered by score and
 * name. The caller frees the array. */
struct sort_item *result_set_sort(const struct result_set *g, bool by_score);

/* Replaces `key` with a collection of the elements in `g`, or deletes `key` if there are none. The
 * elements must already be in order, except for a hash, set or sorted set. Returns an error, with
 * nothing changed, if the collection exceeds a limit. */
MUST_USE enum error_code bulk_store(const struct result_set *g, struct bytes key,
                                    enum item_type type);
/* Replaces `to` with a copy of the collection `from`, without a TTL. Returns false after
 * replying with an error. */
bool bulk_copy_collection(const struct command_call *call, struct bytes from, struct bytes to,
                          enum item_type type);

/* ---- Removing ---- */

/* A set of ranks. */
struct rank_bitmap {
    uint64_t first_rank;
    struct buf bits;
    uint64_t n; /* Number of marked ranks. */
};
/* Marks the rank m->first_rank + `offset`. Returns false if that rank was already marked. */
bool rank_bitmap_add(struct rank_bitmap *m, uint64_t offset);
/* Advances *offset to the first marked offset at or after *offset. Returns false if there is
 * none. */
bool rank_bitmap_next(const struct rank_bitmap *m, uint64_t *offset);

/* Returns the reason why `n` scattered elements of `e` cannot be removed, or ERROR_NONE.
 * `bytes` is the total length of their names, if known. */
MUST_USE enum error_code bulk_check_removal(const struct elements *e, uint64_t n, uint64_t bytes);
/* Removes the marked elements of a list or set. At least one element must remain. */
void bulk_remove_marked(struct elements *e, const struct rank_bitmap *m);

/* Returns whether bulk_remove_members() is possible for `n` members of the sorted set
 * `e`, and is faster than removing them one by one. */
bool bulk_should_scan_members(const struct elements *e, uint64_t n);
typedef bool bulk_member_test(const void *ctx, struct bytes member, const uint8_t *score);
/* Removes members from a sorted set by scanning its whole index by name (FIELDS). `m`
 * marks their ranks. `is_removed` must return true for exactly these members. */
void bulk_remove_members(struct elements *e, const struct rank_bitmap *m,
                         bulk_member_test *is_removed, const void *ctx);
/* Removes the elements with ranks in [from, to), which must not be all elements of a list
 * or sorted set. */
void bulk_remove_range(struct elements *e, uint64_t from, uint64_t to);

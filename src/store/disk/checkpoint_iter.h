/* SPDX-License-Identifier: Apache-2.0 */
/* Iterates over the records of one checkpoint in key order: user keys, then system items, then
 * collection pages. Snapshots, resharding, backups, feed snapshots and digests all use this
 * iterator, each with its own encoder.
 *
 * The iterator has its own read transaction, so later checkpoints do not affect it, and the caller
 * may pause between any two calls. Each step frees the records that earlier steps have returned.
 * An open iterator keeps the storage engine from reclaiming space.
 *
 * The iterator reports a corrupt record and can continue after it. The caller decides whether to
 * omit the record or to fail. Corruption of the storage engine's own structure can also hide
 * records, so a caller that needs all keys compares their number with root.keys. */
#pragma once

#include "store/disk/record.h"

enum item_read { ITEM_READ_OK = 1, ITEM_READ_END, ITEM_READ_CORRUPT, ITEM_READ_PAUSED };

struct checkpoint_iter {
    struct kv kv;
    struct kv_reader *reader;
    struct root_record root;
    struct engine_key key; /* The key of the current record. Empty before the first record. */
    uint32_t next_piece;   /* The number of pieces that were read of the current record's value. */
    uint64_t length;       /* The length of that value. */
    bool must_seek;   /* The iterator has paused, and `key` is where the iteration continues. */
    bool is_deferred; /* The reason for the pause is a deferred read. */
    bool has_gaps;    /* The engine's cursor was placed by seek_with_gaps(). */
    int64_t steps;    /* The budget that remains until the next ITEM_READ_PAUSED. */
    struct kv_fetcher fetcher; /* A copy of the store's fetcher, or all zeros. */
};

/* The bytes are valid until the iterator moves. */
struct checkpoint_record {
    struct bytes key, value; /* The raw key and value in the storage engine. */
    bool has_position;       /* `at` is set. This may also be true for a corrupt record. */
    struct data_key at;
    struct item_record r; /* Set unless the record is corrupt. */
};

/* Returns true if the record is known to be of the given kind. */
static inline bool checkpoint_record_is(const struct checkpoint_record *record,
                                        enum position_kind kind)
{
    return record->has_position &&
           key_position_kind((struct key_position){record->at.position}) == kind;
}

/* Opens an iterator over the generation `gen`. The rest of `root` is zero. */
struct checkpoint_iter checkpoint_iter_new(struct kv kv, uint32_t gen);
/* Opens an iterator over a shard's last checkpoint. Returns false if there is none, or if it is
 * partly written. Call checkpoint_iter_close() in either case. */
MUST_USE bool checkpoint_iter_open(struct checkpoint_iter *it, struct kv kv, struct mem *mem,
                                   struct group_id group);
/* Ends the read transaction and frees the root record. */
void checkpoint_iter_close(struct checkpoint_iter *it, struct mem *mem);

/* Moves to the next record, or to the first record in the first call. */
enum item_read checkpoint_iter_next(struct checkpoint_iter *it, struct checkpoint_record *out);
/* Like checkpoint_iter_next(), but returns ITEM_READ_PAUSED whenever it has passed many deleted
 * records and, if `may_defer` is set, after a deferred read. The iterator then has no
 * current record. checkpoint_iter_next() may follow only after checkpoint_iter_seek(). */
enum item_read checkpoint_iter_next_or_pause(struct checkpoint_iter *it, bool may_defer,
                                             struct checkpoint_record *out);
/* Moves to the first record whose key is at least `from`. */
enum item_read checkpoint_iter_seek(struct checkpoint_iter *it, const struct engine_key *from,
                                    struct checkpoint_record *out);
/* Returns the position and the suffix of the current record, which must not be corrupt. */
struct data_key checkpoint_iter_data_key(const struct checkpoint_iter *it);

/* Returns true if checkpoint_iter_next_piece() has not read the whole value yet. */
static inline bool checkpoint_iter_has_piece(const struct checkpoint_iter *it)
{
    return it->next_piece < value_piece_count(it->length);
}

/* Reads the next piece of the current record, which must have the flag RECORD_PIECES, and sets
 * *key to the piece's key. Returns false if the piece is corrupt or missing. */
MUST_USE bool checkpoint_iter_next_piece(struct checkpoint_iter *it, struct engine_key *key,
                                         struct bytes *out);
/* Looks up any key in the iterator's read transaction, without moving the iterator. */
static inline bool checkpoint_iter_get(const struct checkpoint_iter *it,
                                       const struct engine_key *key, struct bytes *value)
{
    return it->kv.ops->get(it->reader, engine_key_bytes(key), value);
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Chooses the keys to evict, which are called victims.
 *
 * A key is eligible unless a transaction has locked it, or its prefix is moving to another
 * keyspace. Under a volatile policy, the key must also have a TTL. Locks and request ids
 * are system items, not keys, so they are never evicted.
 *
 * The leader scans a sample of eligible keys, and keeps the coldest quarter as candidates.
 * A candidate is checked again when it is needed, and is dropped if it has been used since
 * the scan. The sample comes from several cursors that circle through the key order. One
 * cursor would not do, because keys with the same hash tag are adjacent and may all be hot.
 *
 * If a sample has no key with a TTL, the volatile policies take the keys that expire first
 * from the store's expiry index. volatile-ttl always prefers that index. */
#pragma once

#include "shard/shard.h"
#include "wire/evict_message.h"

enum { VICTIMS_CURSORS = 4 };

struct victims {
    /* The cursors of the samples for candidates, and of those for victims_sample_scores(). */
    struct key_position cursors[VICTIMS_CURSORS], score_cursors[VICTIMS_CURSORS];
    int64_t score_min; /* The argument of the current search. */
    /* The candidates, coldest first, each as a u64 rank and a blob, the key. Those before
     * offset `next` have been used. */
    struct buf candidates;
    size_t next;
    uint32_t n_from_expiry_index; /* The number of victims to take from the expiry index next. */
    /* The deleted keys that scans have passed since the last requested checkpoint. */
    uint64_t deleted;
};

struct victim {
    struct bytes key; /* Valid until the next call of victims_next(). */
    enum item_type type;
    uint64_t bytes; /* The key's data size, without the pages of a collection. */
    bool is_crdt_collection;
};

enum victim_search {
    VICTIM_FOUND = 1,
    VICTIM_RETRY_LATER, /* No key was found, but another search may find one. */
    VICTIM_NONE,        /* The policy may evict none of the committed keys. */
};

void victims_init(struct victims *v, struct mem *mem);
void victims_free(struct victims *v);
/* Searches for the next key to evict, with a limited amount of work. The key has at least the score
 * `score_min` (score.h). */
enum victim_search victims_next(struct shard *s, struct victims *v, int64_t score_min,
                                struct victim *out);
/* Returns whether the policy may evict none of the committed keys. */
bool victims_are_exhausted(struct shard *s);
/* Estimates from a sample how the eligible keys are distributed over the scores, if the shard has
 * the data size `bytes`. Returns the number of points. */
uint8_t victims_sample_scores(struct shard *s, struct victims *v, uint64_t bytes,
                              struct evict_point points[EVICT_POINTS_MAX]);

/* SPDX-License-Identifier: Apache-2.0 */
/* The in-memory transaction state of one shard, which txn.c, claims.c and reservation.c share. */
#pragma once

#include "shard/txn/record_numbers.h"
#include "shard/txn/reservation.h"

enum { COMMIT_INDEXES_MAX = 1024, LONG_LISTS_MAX = 16 };

/* The struct is allocated on first use, because a server may have thousands of shards. */
struct shard_txns {
    struct hmap open_txns;    /* Maps the hash of a transaction id to its struct open_txn. */
    struct hmap reservations; /* Maps the hash of an id to its struct reservation. */
    struct record_numbers numbers;
    /* Maps claim_table_key() to CLAIM_WRITER or the reader count. */
    struct hmap locked_keys;
    /* The lists of claims that are too long to enter into `locked_keys` in one event loop
     * iteration. A lookup searches each list, which is sorted and belongs to its holder. */
    struct bytes long_lists[LONG_LISTS_MAX];
    uint32_t n_long_lists;
    /* Hashes of the transaction ids that must not be prepared in this term, because this
     * shard has reported to another shard that it has no record of them. */
    struct hmap blocked_ids;
    struct heap prepared; /* The PREPARED transactions (open_txn.by_time). */
    /* Number of prepared transactions and reservations that hold key locks (claims). */
    uint32_t n_holders;
    uint32_t n_writes; /* Number of write claims. */
    /* The waiting requests: maps shard_request.ticket to a struct key_waiter. */
    struct hmap waiters;
    struct hmap key_queues;   /* Maps claim_table_key() to the first waiter in that key's queue. */
    uint32_t n_plain_waiters; /* Number of waiting requests that are not transactions. */
    /* Log indexes of this term's entries that commit a transaction. Index i is stored in
     * element i % COMMIT_INDEXES_MAX. */
    uint64_t commit_indexes[COMMIT_INDEXES_MAX];
};

/* ---- txn.c ---- */
/* Allocates s->txns if necessary. */
void claims_init(struct shard *s);
/* Returns the key under which a transaction id is stored in hash tables. */
uint64_t txn_id_hash(const struct txn_id *id);

/* ---- claims.c ---- */
/* Returns the claims that the request asks to reserve. */
static inline struct bytes claims_to_reserve(const struct shard_request *q)
{
    return q->reservation != NULL ? q->reservation->claims : BYTES_OF("");
}

/* Appends the key locks (claims) that the request needs, one u64 per key. A key that is both read
 * and written gets a write lock. If `is_in_steps`, the caller may be suspended. */
void claims_collect(const struct shard *s, const struct shard_request *q, struct buf *out,
                    bool is_in_steps);
/* Locks the keys for one transaction or reservation. `claims` is a list from claims_collect(),
 * and must stay valid until claims_unlock_keys(). */
void claims_lock_keys(struct shard *s, struct bytes claims);
/* Undoes claims_lock_keys(), but wakes no waiting request. */
void claims_unlock_keys(struct shard *s, struct bytes claims);
/* Wakes the requests that can proceed because `claims` were released. */
void claims_wake_waiters(struct shard *s, struct bytes claims);
/* Removes all requests from the queues, without waking them. */
void claims_free_waiters(struct shard *s);

/* ---- reservation.c ---- */
struct reservation;
/* Returns the reservation that the request names, or NULL if the shard has none. */
struct reservation *reservation_of_request(const struct shard *s, const struct shard_request *q);
/* Temporarily releases the key locks of the reservation `r`, so that they do not block the request
 * of the transaction that owns `r`. The caller must call reservation_resume() before another
 * request runs. */
void reservation_suspend(struct shard *s, const struct reservation *r);
/* Locks the keys of the reservation `r` again, and restarts the reservation's timeout. */
void reservation_resume(struct shard *s, struct reservation *r);
/* Grants the reservation that `q` asks for, unless the shard has it already. The keys
 * must be free. Appends the replies that the commands of `q` would give. */
void reservation_grant(struct shard *s, const struct shard_request *q, struct reply *reply,
                       struct shard_reply_condition *condition);
/* Ends the reservation `id`, if it exists. */
void reservation_release(struct shard *s, const struct txn_id *id);
/* Ends all reservations, but wakes no waiting request. */
void reservations_free(struct shard *s);

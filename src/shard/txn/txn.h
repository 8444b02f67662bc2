/* SPDX-License-Identifier: Apache-2.0 */
/* A shard's role as participant in the two-phase commit of a cross-shard transaction. The
 * coordinator is in src/txn. A "claim" is a transaction's lock on a key.
 *
 *      shard_txn_prepare()      PREPARED: the effects are logged but not applied, and the keys
 *                               are claimed.
 *      shard_txn_resolve()      On commit, DONE: the effects are applied and the claims released.
 *                               On abort, the record and its claims are removed.
 *      shard_txn_remove_done()  The DONE record is removed, unless a PREPARE has overwritten it.
 *
 * A transaction is committed exactly when all of its shards have committed a PREPARED
 * record. No separate decision is logged. A shard that receives no decision therefore
 * asks the other shards, which reply with shard_txn_query_state().
 *
 * If every shard listed and asked all others, the cost would grow with the square of
 * their number. So from feature level 4, a transaction with more than two shards has a
 * "hub". Only the hub's record lists all shards. The other records list only the hub.
 *
 *  C1  From PREPARED to DONE, other requests cannot access a key that the transaction
 *      writes, or write a key that it reads. So the logged effects remain valid.
 *  C2  Once a shard has reported a transaction as unknown, it never prepares it. The
 *      shard blocks the id for the rest of the term, and a PREPARE is valid only in the
 *      term that it names.
 *  C3  A request that waits for claims is not overtaken by later transactions that need
 *      the same keys. The holder of a reservation (reservation.h) has already waited.
 *      A request loses its place when it waits for a fenced lock or for space for its reply.
 *  C4  A shard that its own record does not list commits only after the coordinator or
 *      the hub has done so.
 *  C5  All shards log the same commit time, the latest of their prepare times. Votes, decisions
 *      and status replies carry these times. A PREPARE below feature level 5 contributes no time,
 *      but its shard never logs a commit time before that PREPARE.
 *
 * The record is split into system items with the key u8 SYSTEM_TXN, u32 server, u64
 * incarnation, u64 number, u32 part. Their concatenated values are:
 *
 *      u8 format 1, u8 state, u32 parts, u8 n, n * u32 group
 *      if PREPARED: u32 n, n * u64 claim, u32 n, n bytes of events (data/event.h),
 *                   effects, from level 4 with the metadata of an entry (entry_time.h)
 *      if DONE: u64 commit time, unless it is unknown
 *
 * Format 2 is for more than TXN_LEVEL_3_GROUPS groups. There the first n is a u32.
 *
 * From feature level 5, records are "numbered": the key is u8 SYSTEM_TXN, u32 record number, u32
 * part. Their format 3 is format 2 with the transaction's id after `parts`. A DONE record is
 * "finished" once no other shard can ask about it, and the next PREPARE then overwrites it. A busy
 * shard thus reuses a few keys, instead of creating and deleting one for each transaction.
 *
 * A claim is encoded as the key's hash, with the lowest bit set for a write. Keys with
 * equal hashes wait for each other, which is harmless.
 *
 * A shard accepts at most TXN_BYTES_MAX per transaction and TXN_OPEN_MAX records. MODE
 * multi and MODE paxos shards cannot take part. */
#pragma once

#include "base/dlist.h"
#include "base/hash.h"
#include "base/heap.h"
#include "shard/shard.h"

enum {
    TXN_BYTES_MAX = 256 << 20,
    /* The limits below feature level 4: a transaction's bytes per shard, and its number of
     * shards. */
    TXN_LEVEL_3_BYTES = 16 << 20,
    TXN_LEVEL_3_GROUPS = 64,
    TXN_OPEN_MAX = 1 << 17,
    TXN_DONE_BYTES_MAX = 1 << 20, /* Maximum size of a committed transaction's (DONE) record. */
};

struct txn_id { /* Identifies one attempt of a transaction. */
    struct server_id server;
    /* Identifies the run of the coordinating server's process. */
    struct incarnation incarnation;
    uint64_t number;
};

struct txn {
    struct txn_id id;
    /* The u32 group ids of the participating shards, or only that of the hub (the shard whose
     * record lists all participants). A list of more than TXN_LEVEL_3_GROUPS is sorted. */
    struct bytes groups;
};

static inline uint32_t txn_n_groups(const struct txn *txn)
{
    return (uint32_t)(txn->groups.len / sizeof(uint32_t));
}

static inline struct group_id txn_group(const struct txn *txn, uint32_t i)
{
    return (struct group_id){load_u32le(txn->groups.at + i * sizeof(uint32_t))};
}

/* Returns the claim with which a transaction reads or writes `key`. */
static inline uint64_t txn_claim_for_key(struct bytes key, bool writes)
{
    return (hash64(key) & ~UINT64_C(1)) | writes;
}

enum txn_state { TXN_NO_RECORD = 1, TXN_PREPARED, TXN_DONE, TXN_STATE_END };

enum txn_decision {
    /* Abort: a shard has refused the transaction and will never prepare it. */
    TXN_ABORT = 0,
    TXN_COMMIT,   /* Commit: all shards are prepared. */
    TXN_IN_DOUBT, /* The coordinator does not know the outcome and leaves it to the shards. */
};

/* Evaluates and prepares this shard's part of a transaction, and sets `vote`. Unlike
 * shard_run_request(), it appends the replies without an array header and does not make the effects
 * visible. q->is_cross_shard must be true. If q->reservation lists claims, the function reserves
 * them instead of preparing. */
MUST_USE enum shard_refusal shard_txn_prepare(struct shard *s, const struct shard_request *q,
                                              const struct txn *txn, struct reply *reply,
                                              struct shard_reply_condition *condition,
                                              enum txn_vote *vote);
/* Commits or aborts a prepared transaction, or marks it as in doubt (TXN_IN_DOUBT). Does
 * nothing if the transaction is not PREPARED here. If `id` names a reservation, ends that
 * reservation. `commit_ms` is the commit time (C5), or 0 if there is none. `ticket` is as in
 * struct shard_request. */
MUST_USE enum shard_refusal shard_txn_resolve(struct shard *s, const struct txn_id *id,
                                              enum txn_decision decision, int64_t commit_ms,
                                              uint64_t ticket,
                                              struct shard_reply_condition *condition);
/* Sets `state` to the transaction's state in this shard, for another shard that asks. The
 * result is valid once `condition` is met. `prepared` means that the asking shard is
 * PREPARED and will abort on TXN_NO_RECORD. After returning TXN_NO_RECORD to such a shard,
 * this shard never prepares the transaction. */
MUST_USE enum shard_refusal shard_txn_query_state(struct shard *s, const struct txn_id *id,
                                                  bool prepared, enum txn_state *state,
                                                  struct shard_reply_condition *condition);
/* Removes the records of those transactions in `ids` that this shard has committed (state
 * TXN_DONE). All removals go into one log entry. */
MUST_USE enum shard_refusal shard_txn_remove_done(struct shard *s, const struct txn_id *ids,
                                                  uint32_t n);

/* ---- transactions that have a record, whether committed or not ---- */
struct open_txn {
    struct txn txn;
    enum txn_state state; /* TXN_PREPARED or TXN_DONE. */
    /* The log entry that gave the transaction its current `state`. */
    struct log_index change;
    /* The prepare time or, in state TXN_DONE, the commit time. 0 if there is none (C5). */
    int64_t time_ms;
    /* The latest of `time_ms` and the times that other shards have reported. */
    int64_t latest_ms;
    /* If PREPARED: the node in shard_txns.prepared, with the earliest possible commit time. */
    struct heap_node by_time;
    /* When this server learned that the transaction has its current `state`. */
    struct instant since;
    /* Used to resolve a transaction whose coordinator sent no decision (src/txn/in_doubt.c).
     * `has_reported` has one element for each shard in txn.groups, which is set once that shard has
     * reported its state of the transaction. `queried_at` is when those shards were last
     * queried. */
    bool *has_reported;
    uint32_t n_reported; /* Number of elements of `has_reported` that are set. */
    struct instant queried_at;
    /* The coordinator may never send a decision, because it gave up or the shard's leader
     * changed. */
    bool is_in_doubt;
    uint32_t record_number; /* From 1 to TXN_OPEN_MAX, or 0 if the record is not numbered. */
    struct dlist_link finished_link; /* In record_numbers.finished. */
    uint32_t n_parts;                /* Number of system items that store the record. */
    struct bytes claims;             /* The transaction's key locks, each a u64. */
    uint8_t storage[];               /* Holds txn.groups, `claims` and `has_reported`. */
};
/* Returns this shard's record of the transaction `id`, which is prepared (TXN_PREPARED)
 * or committed (TXN_DONE). Returns NULL if there is no record. */
struct open_txn *shard_txn_find(const struct shard *s, const struct txn_id *id);
/* Lets a later PREPARE overwrite the DONE record `o`, about which no other shard can ask. */
void shard_txn_mark_finished(struct shard *s, struct open_txn *o);
/* Returns the `time_ms` of the transaction's record, or 0 if there is no record. */
int64_t shard_txn_time_ms(const struct shard *s, const struct txn_id *id);
/* Iterates over this shard's transaction records and returns NULL at the end. Start with
 * `*at` set to 0. No record may be added or removed during the iteration. */
struct open_txn *shard_txn_next(const struct shard *s, uint64_t *at);
/* Returns the number of this shard's transaction records, and stores the number of those
 * in state TXN_PREPARED in `prepared`. */
uint32_t shard_txn_count(const struct shard *s, uint32_t *prepared);
/* Returns whether every transaction that was prepared up to this index has been committed
 * or aborted. */
bool shard_txns_resolved_upto(const struct shard *s, struct log_index upto);

static inline bool txn_id_equal(const struct txn_id *a, const struct txn_id *b)
{
    return a->number == b->number && a->incarnation.v == b->incarnation.v &&
           a->server.v == b->server.v;
}

/* ---- the stored form ---- */
struct txn_record_key {
    uint32_t number;  /* 0 if the record is not numbered. */
    struct txn_id id; /* The key of a numbered record has no id. */
};
struct txn_record {
    struct txn txn;
    enum txn_state state;
    struct bytes rest; /* The bytes after the list of groups. */
};
/* Returns whether a system item's key names a part of a transaction's record, and which. */
MUST_USE bool txn_parse_item_key(struct bytes key, struct txn_record_key *out, uint32_t *part);
/* Decodes the start of the record `in`, which is stored under `key`. Returns false unless `in`
 * includes the whole list of groups. */
MUST_USE bool txn_parse_record(const struct txn_record_key *key, struct bytes in,
                               struct txn_record *out);
/* Returns the effects of the small transaction that a log entry prepares, or else `payload`.
 * Only the mutant feed_shows_prepared calls this function. */
struct bytes txn_bug_prepared_effects(struct bytes payload);

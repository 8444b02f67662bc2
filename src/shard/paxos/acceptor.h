/* SPDX-License-Identifier: Apache-2.0 */
/* acceptor - a replica of a Paxos shard, which every server writes, and none alone.
 *
 * It is the only voter of a group of its own, so log, store and answers are those of every shard.  Each entry
 * about a bucket begins with a stamp (replication/paxos/paxos.h), whoever wrote it; its owner sends it to the others as it
 * lies in the log:
 *
 *     client ──► acceptor_run() ──► entry ──┬──► log ──► store
 *                                           ▼
 *                                         paxos ──► other acceptors ──► their logs
 *
 * An item's meta is the ballot of its last change; what is known of a bucket beside its keys is a system item.
 *
 * B1  a request changes keys of one bucket, and only a survey lets it see several
 * B2  an entry of another server is applied whole or not at all
 */
#pragma once

#include "replication/paxos/paxos.h"
#include "shard/shard_internal.h"

/* Buckets that are taken one after the other, some at a time. */
enum { ACCEPTOR_SWEEPS = 128 };
struct acceptor_sweep {
    uint64_t number, done; /* of sweeps: the last that began, and that came to its end */
    bool active;
    uint64_t epoch;
    uint32_t next, last, n;
    struct acceptor_swept {
        uint32_t bucket;
        uint64_t ticket; /* 0: it is being taken */
        bool differs;    /* others have something */
    } at[ACCEPTOR_SWEEPS];
};

struct acceptor {
    struct paxos *core;
    bool refuses;       /* others' entries: there is no room for them */
    uint64_t n_records; /* of buckets, among the system items */

    /* The entry that is being made, if it has a stamp. */
    struct paxos_stamp stamp;
    bool stamped, is_own, deletes;
    bool changes;                /* it does something to keys */
    struct buf change;           /* its ballot, as items have it */
    uint64_t ticket;             /* of the last own write */
    struct paxos_counts counted; /* in shard_counts */

    /* The request at hand. */
    uint32_t bucket;
    bool looking;     /* others are asked whether they have the same */
    bool needs_owner; /* a script has listed keys while looking: listing.c */
    struct buf looks; /* what it has looked at: blob key, u8 1: it is there, ballot */
    uint32_t walked_first,
        walked_last; /* buckets that it has walked over; first > last: none */

    uint32_t forgets; /* the entry at hand takes ids out of it; PAXOS_BUCKETS: none */

    struct acceptor_sweep sweep;
    struct buf scratch;
    struct causal_msg *letters;
    uint32_t letters_cap;
};

/* For dedup_sweep(): whether an old id may go.  The entry is one of its bucket then. */
bool acceptor_forgets(struct shard *s, struct bytes key, struct log_index change);

/* acceptor_range.c */
/* Sets `gate` to a survey of these buckets.  It stays as it is if the shard has none of them. */
void acceptor_confirm_range(struct shard *s, const struct shard_request *q,
                            uint32_t first, uint32_t last,
                            struct shard_reply_condition *condition);
/* Handles `FLUSHALL [place]` if the bucket at `place` is empty here: it replies with the place of
 * the next key, or OK, and has the skipped buckets confirmed.  Otherwise it returns false, and
 * the caller takes that bucket and calls acceptor_flush_bucket(). */
bool acceptor_flush_skips(struct shard *s, const struct shard_request *q,
                          struct reply *reply, struct shard_reply_condition *condition);
/* Deletes some keys of the request's bucket, and replies with the place to continue from. */
void acceptor_flush_bucket(struct shard *s, struct reply *reply);

/* acceptor_sweep.c */
void acceptor_sweep_on_iteration(struct shard *s);
void acceptor_sweep_end(struct shard *s);

/* acceptor_log.c */
extern const struct paxos_log acceptor_log;
/* System items of a bucket have its number behind their kind. */
static inline uint32_t acceptor_bucket_of(struct bytes system_key)
{
    return (uint32_t)system_key.at[1] << 8 | system_key.at[2];
}
struct key_place acceptor_place(uint32_t bucket); /* where its keys begin */
/* Returns the bucket of a place, or PAXOS_BUCKETS for a place after the last key. */
uint32_t acceptor_bucket_at(struct key_place place);
/* Behind evaluation_begin(): the entry is one of a bucket. */
void acceptor_stamp(struct shard *s, const struct paxos_stamp *stamp, bool is_own);

/* SPDX-License-Identifier: Apache-2.0 */
/* An acceptor is one server's replica of a MODE paxos shard. Any server can start a
 * write, and the write succeeds once a majority has it. Each hash slot (called a bucket
 * in the code) is agreed on separately. A server must own a bucket, by collecting
 * promises from a majority, before writing there.
 *
 * An acceptor is the only voter of a local Raft group, and so uses the same log, store
 * and reply code as any shard. Each entry for a bucket starts with a stamp that names the
 * bucket and the ballot (replication/paxos/paxos.h). The bucket's owner sends the logged
 * entry unchanged to the other acceptors:
 *
 *      client ──► acceptor_run() ──► entry ──┬──► log ──► store
 *                                            ▼
 *                                          paxos ──► other acceptors ──► their logs
 *
 * An item's meta is the ballot of its last change. A bucket's Paxos state is stored as a
 * system item. A ticket identifies a read or write that waits for a majority. A survey is
 * a read that confirms a whole range of buckets.
 *
 *  B1  A request changes keys of only one bucket, and reads several only through a survey.
 *  B2  Another server's entry is applied completely or not at all. */
#pragma once

#include "replication/paxos/paxos.h"
#include "shard/shard_internal.h"

/* Maximum number of buckets that a sweep acquires concurrently (acceptor_sweep.c). */
enum { ACCEPTOR_SWEEPS = 128 };
struct acceptor_sweep {
    /* Numbers of the last sweep that started and the last that completed. */
    uint64_t number, done;
    bool active;
    uint64_t epoch;
    uint32_t next, last, n;
    struct acceptor_swept {
        uint32_t bucket;
        uint64_t ticket; /* 0 while the bucket is still being acquired. */
        bool differs;    /* The last check failed, so the next attempt must write. */
    } at[ACCEPTOR_SWEEPS];
};

struct acceptor {
    struct paxos *core;
    bool refuses; /* Refuse other servers' entries because there is no free space. */
    uint64_t n_records; /* Number of system items that hold a bucket's Paxos state. */

    /* State of the entry that is being built, valid if `stamped` is set. */
    struct paxos_stamp stamp;
    bool stamped, is_own, deletes;
    bool changes;      /* The entry has at least one effect. */
    struct buf change; /* The entry's ballot, encoded as an item's meta. */
    uint64_t ticket;   /* Ticket of this server's last write. */
    /* Counter values that were already added to shard_counts. */
    struct paxos_counts counted;

    /* State of the current request. */
    uint32_t bucket;
    bool looking; /* A read is recording its lookups for other acceptors to confirm. */
    /* A read-only script listed keys and must run again as a write (listing.c). */
    bool needs_owner;
    /* The recorded lookups, each as blob key, u8 (1 if found), ballot. */
    struct buf looks;
    /* Range of buckets that the request has scanned; empty if first > last. */
    uint32_t walked_first, walked_last;

    /* The bucket from which the current entry removes old request ids; PAXOS_BUCKETS if
     * none. */
    uint32_t forgets;

    struct acceptor_sweep sweep;
    struct buf scratch;
    struct causal_msg *letters;
    uint32_t letters_cap;
};

/* Returns whether this server may remove an old request id now. If so, the current entry
 * is an entry for that id's bucket. dedup_sweep() calls this. */
bool acceptor_forgets(struct shard *s, struct bytes key, struct log_index change);

/* acceptor_range.c */
/* Sets `condition` to wait for a survey of these buckets. The condition is unchanged if
 * the shard has none of them. */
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
/* Advances the running sweep, if there is one. */
void acceptor_sweep_on_iteration(struct shard *s);
/* Cancels the running sweep. */
void acceptor_sweep_end(struct shard *s);

/* acceptor_log.c */
/* The callbacks through which the Paxos core reads and writes this shard. */
extern const struct paxos_log acceptor_log;
/* Returns the bucket of a system key. The bucket number follows the key's kind byte. */
static inline uint32_t acceptor_bucket_of(struct bytes system_key)
{
    return (uint32_t)system_key.at[1] << 8 | system_key.at[2];
}
/* Returns the place in the store's key order at which a bucket begins. */
struct key_place acceptor_place(uint32_t bucket);
/* Returns the bucket of a place, or PAXOS_BUCKETS for a place after the last key. */
uint32_t acceptor_bucket_at(struct key_place place);
/* Writes the stamp of the current entry. Call this directly after evaluation_begin(). */
void acceptor_stamp(struct shard *s, const struct paxos_stamp *stamp, bool is_own);

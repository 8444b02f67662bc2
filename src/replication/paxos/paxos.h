/* SPDX-License-Identifier: Apache-2.0 */
/* paxos - agreement on small groups of keys, each by itself, with no leader.  A core: no I/O.
 *
 * The keys of a shard lie in buckets.  Each server keeps all of them in a log of its own, and may take a
 * bucket to write into it: it asks the others to promise it a new round, and fetches what it has missed.
 * From then on it owns the bucket, and each write costs one round trip, until another server takes it.
 *
 *     paxos_owns(p, bucket)              ─┐                  ┌─► messages to other members
 *     paxos_next() log paxos_wrote()      │                  │
 *     paxos_read(p, bucket, looks)        ├──► struct paxos ─┼─► the caller's log: struct paxos_log
 *     paxos_receive(p, from, body)        │                  │
 *     paxos_durable(p, index)            ─┘                  └─► what became of each ticket
 *
 * Log and data are the caller's: it logs what it is given, tells it by paxos_logged(), and knows the keys of a
 * bucket.  All that it says of them is as of its newest entry; what leaves waits until that is on disk.
 *
 * Its invariants, P1 to P5, are in paxos_state.h.
 *
 * Errors    paxos_receive() says false to a malformed message; one that is late, doubled, or of a server
 *           that is no member changes nothing
 * Silence   without requests nobody says anything, but to a member that has missed a write
 * Owner     arguments are borrowed.  `out` is good until the next call
 * Limits    PAXOS_MEMBERS_MAX; buckets to PAXOS_BUCKETS
 * Source    Rystsov, CASPaxos, 2018; tests/model/paxos has the rules, and a story for each
 */
#pragma once

#include "base/block.h"
#include "replication/paxos/ballot.h"

enum { PAXOS_MEMBERS_MAX = 32, PAXOS_BUCKETS = 16384 };

/* ---- entries of the log ---- */

enum paxos_entry {
    PAXOS_PROMISE = 1, /* of a round */
    PAXOS_WRITE,       /* the entry's effects change the bucket from `base` to `ballot` */
    PAXOS_STATE,       /* they make of it what another server had: `ballot` */
    PAXOS_ENTRY_END,
};

/* The meta of an entry (data/effect.h): u8 kind, varint epoch, varint bucket, ballot; of WRITE also
 * ballot base, of STATE ballot deleted. */
struct paxos_stamp {
    enum paxos_entry kind;
    uint64_t epoch;
    uint32_t bucket;
    struct ballot ballot;  /* of PROMISE the round */
    struct ballot base;    /* that the bucket had before */
    struct ballot deleted; /* the last one that took a key away */
};
void paxos_stamp_put(struct buf *out, const struct paxos_stamp *s);
MUST_USE bool paxos_stamp_get(struct bytes meta, struct paxos_stamp *out);

/* ---- the caller's log and data ---- */

enum paxos_took {
    PAXOS_TOOK = 1,
    PAXOS_LACKS,   /* a value did not travel, and is not here any more */
    PAXOS_NOT_NOW, /* the log has no room; it will come again */
    PAXOS_SENSELESS,
};

struct paxos_log {
    /* These log an entry, and tell it by paxos_logged() before they return. */
    enum paxos_took (*promise)(void *ctx, const struct paxos_stamp *s);
    /* `payload`: of a WRITE, as its owner has logged it, perhaps in a block. */
    enum paxos_took (*write)(void *ctx, const struct paxos_stamp *s, struct bytes payload,
                             struct block *block);
    enum paxos_took (*state)(void *ctx, const struct paxos_stamp *s, struct bytes state);
    /* Appends the bucket's keys with their last changes ... */
    void (*known)(void *ctx, uint32_t bucket, struct buf *out);
    /* ... and the whole bucket, without the values that one who knows these has.  False: malformed. */
    bool (*put_state)(void *ctx, uint32_t bucket, struct bytes known, struct buf *out);
    /* Whether the keys that a reader has looked at have the same last changes here. */
    bool (*agrees)(void *ctx, uint32_t bucket, struct bytes looks);
};

/* ---- the core ---- */

/* Rules that tests and the simulator can do without, to see that it shows; tests/model/paxos/rules.py tells
 * what happens then. */
enum paxos_rule {
    PAXOS_RULE_NONE = 0,
    RULE_ROUND_ONCE,
    RULE_NUMBER_GROWS,
    RULE_DISK_FIRST,
    RULE_OLDER_EPOCH,
    RULE_PROMISE,
    RULE_ACCEPT_PROMISES,
    RULE_BASE,
    RULE_NEVER_BACK,
    RULE_NEW_BALLOT,
    RULE_HIGHEST,
    RULE_SAME_ROUND,
    RULE_LAST_DELETION,
    RULE_AGREED,
    RULE_BOTH_SETS,
    RULE_MORE_THAN_HALF,
    RULE_KNOWN_MEMBERS, /* who has heard of an epoch, and not of its members, agrees with nobody */
    RULE_SURVEY_RECENT,
    RULE_SURVEY_CHOSEN,
    RULE_SWEEP, /* these are the shard's */
    RULE_SWEEP_WRITES,
    RULE_EXPIRY_AGREED,
    PAXOS_RULE_END,
};

struct paxos_config {
    struct mem *mem;
    struct server_id self;
    uint64_t seed;
    uint64_t resend_ns; /* what is not answered for so long is said again */
    uint64_t pause_ns;  /* after a bucket was lost to another server: the first step */
    const struct paxos_log *log;
    void *ctx;
    bool asks_nobody;        /* for tests: buckets are taken while their owners write */
    enum paxos_rule without; /* NONE in the product */
};

struct paxos;

/* Then paxos_load() for each bucket that a checkpoint has, and paxos_logged() for each entry of the log behind
 * it. */
struct paxos *paxos_new(const struct paxos_config *config);
void paxos_free(struct paxos *p);
/* The record of a bucket, beside its keys: varint epoch, varint round promised, ballot accepted, ballot
 * of the last deletion.  False: malformed. */
MUST_USE bool paxos_load(struct paxos *p, uint32_t bucket, struct bytes saved);
void paxos_save(const struct paxos *p, uint32_t bucket,
                struct buf *out); /* as of its last entry */

/* The members that count; during a change a majority of `old` is needed, too.  An older epoch is ignored. */
void paxos_members(struct paxos *p, uint64_t epoch, const struct server_id *ids,
                   uint32_t n, const struct server_id *old, uint32_t n_old);
void paxos_peer_up(struct paxos *p, struct server_id peer);
void paxos_peer_lost(struct paxos *p, struct server_id peer);

/* An entry with a stamp is logged, or found in the log at a start.  deletes: it takes a key away. */
void paxos_logged(struct paxos *p, struct log_index index, const struct paxos_stamp *s,
                  bool deletes);
void paxos_durable(struct paxos *p, struct log_index upto);

/* ---- requests ---- */

/* Whether the bucket may be written now.  If not it is taken, and the caller asks again after a turn
 * that has progressed. */
MUST_USE bool paxos_owns(struct paxos *p, uint32_t bucket, struct instant now);
/* Starts to acquire a bucket that a queued request will need.  Until paxos_owns() is called for the bucket,
 * this server gives it up as soon as another server asks.  Returns false and does nothing if another server has
 * wanted the bucket recently. */
bool paxos_prefetch(struct paxos *p, uint32_t bucket, struct instant now);
/* Of the next write into a bucket that is owned. */
struct paxos_stamp paxos_next(const struct paxos *p, uint32_t bucket);
/* It was logged, and told by paxos_logged(): the others are sent it. */
uint64_t paxos_wrote(struct paxos *p, const struct paxos_stamp *s, struct bytes payload,
                     struct block *block);
/* `looks`: the keys that an answer rests on, with their last changes, for struct paxos_log. */
uint64_t paxos_read(struct paxos *p, uint32_t bucket, struct bytes looks,
                    struct instant now);

/* A read of all keys in the buckets `first` to `last`, which was just evaluated locally. */
struct paxos_range_read {
    uint32_t first, last;
    struct instant arrived; /* the request, before its first evaluation */
    /* Some members do not know the SURVEY message, so every bucket is repaired instead. */
    bool without_messages;
};
/* Returns whether a majority is connected and the limits allow another survey.  If not, the
 * caller tries again after an iteration that has progressed. */
bool paxos_may_survey(const struct paxos *p);
/* Starts to confirm a range read with a majority (survey.c), and returns its ticket. */
uint64_t paxos_survey(struct paxos *p, const struct paxos_range_read *read,
                      struct instant now);

enum paxos_outcome {
    PAXOS_AGREED = 1,
    PAXOS_WAITS,
    PAXOS_LOST, /* a write: nobody can know; a read: others have something else, so evaluate it again */
};
enum paxos_outcome paxos_outcome(const struct paxos *p, uint64_t ticket);
/* One more asks for its outcome, and will call paxos_drop(), too. */
void paxos_share(struct paxos *p, uint64_t ticket);
void paxos_drop(struct paxos *p, uint64_t ticket); /* nobody asks any more */

/* ---- other members ---- */

/* False: malformed.  `block`: that the body lies in, or NULL. */
MUST_USE bool paxos_receive(struct paxos *p, struct server_id from, struct bytes body,
                            struct block *block, struct instant now);

struct paxos_msg {
    struct server_id to;
    struct bytes body;
    struct far far; /* a large payload that ends it, or block NULL */
};
struct paxos_out {
    const struct paxos_msg *msgs;
    uint32_t n_msgs;
    struct instant wake; /* then another turn's end is wanted; 0: never */
    bool progressed;     /* some outcome is known, or a bucket was taken */
};
void paxos_end_iteration(struct paxos *p, struct instant now, struct paxos_out *out);

/* A bucket, as far as it is known. */
bool paxos_knows(const struct paxos *p, uint32_t bucket); /* there was an entry of it */
bool paxos_has(const struct paxos *p, uint32_t bucket);   /* it is owned */
bool paxos_is_empty(const struct paxos *p, uint32_t bucket); /* nothing was written */
/* Returns the ballot of the bucket's state, which may not be on disk yet. */
struct ballot paxos_accepted(const struct paxos *p, uint32_t bucket);
/* Returns the ballot of the bucket's last durable state. */
struct ballot paxos_on_disk(const struct paxos *p, uint32_t bucket);
uint64_t paxos_epoch(const struct paxos *p);
/* The members that count; 0: they change. */
uint32_t paxos_members_now(const struct paxos *p,
                           struct server_id ids[PAXOS_MEMBERS_MAX]);
struct ballot paxos_deleted(const struct paxos *p,
                            uint32_t bucket); /* the last deletion */

struct paxos_counts { /* since the start */
    uint64_t taken;   /* buckets */
    uint64_t
        ballot_conflicts; /* another server took one that was being taken here, or just had been */
    uint64_t writes, reads; /* that were agreed on */
    uint64_t trips; /* to the others and back, for those writes and to take buckets */
    uint64_t again; /* reads that were to be evaluated again */
};
struct paxos_info {
    struct paxos_counts counts;
    uint64_t ballot_conflicts_recent; /* in the last minute */
    uint64_t owned;                   /* buckets */
    uint64_t waits;                   /* requests that others have not answered yet */
};
struct paxos_info paxos_info(const struct paxos *p, struct instant now);
void paxos_verify(const struct paxos *p);

/* SPDX-License-Identifier: Apache-2.0 */
/* The state of a shard's replica, and what is always true of it between steps.
 *
 * S1  applied <= raft commit, and applied never goes back but by a snapshot (then it grows)
 * S2  something is staged only while this replica leads in `lead_term`, or follows and shows entries
 *     up to `received.upto`, which is beyond `applied` then
 * S3  every mark in `pending` is larger than `durable_mark`, in rising order, as their lsn; one
 *     that is lazy counts once its lsn is written, never before one that is not
 * S4  every held message waits for a mark larger than durable_mark; of those that wait for the
 *     same one there is one for each peer, term and kind, refusals being a kind of their own
 * S5  every name that is closed, staged or committed, is in `maybe_closed`
 * S6  a leader that is ready has a lease of each lock in its newest state, and no other
 */
#pragma once

#include "base/heap.h"
#include "base/hmap.h"
#include "shard/shard.h"

struct shard_pending { /* a mark is durable once the log is durable up to lsn */
    uint64_t mark;
    struct lsn lsn;
    bool lazy;
};

enum { SHARD_PENDING_MAX = 64, SHARD_ROUNDS_MAX = 64 };

/* A server may hold ten thousand shards, most of them idle.  So the rings and lists below
 * begin empty and double up to their bounds. */

struct shard_round { /* a follower's read round that the leader has answered */
    uint64_t round;
    struct log_index index; /* 0: refused */
};

/* A snapshot on its way to one follower: a window of bytes not yet acknowledged. */
struct shard_sender {
    struct server_id to;         /* 0: free */
    struct store_snapshot *snap; /* NULL: waits for a checkpoint */
    uint64_t acked, sent;        /* offsets in the stream; window holds acked .. */
    uint64_t ahead; /* the receiver has so much, of an earlier try: read, and not sent */
    struct buf window;
    bool end_read; /* window reaches the end of the stream */
    bool paced;    /* more is to leave, and the server's bound says not yet */
    struct instant heard, moved, resend; /* moved: when `acked` last rose, or it began */
};

/* A snapshot that arrives. */
struct shard_install {
    bool active;
    struct server_id from;
    struct store_base base;
    struct buf extra;   /* base.extra points into it */
    uint64_t received;  /* offset behind what is kept or taken */
    struct buf backlog; /* arrived while a job was under way */
    bool whole;
};

/* Entries behind `applied` that a follower shows: received.c. */
struct shard_received {
    struct term term;       /* of the leader that sent them */
    struct log_index upto;  /* not behind `applied`: there are none */
    struct log_index waits; /* not to be shown before it is applied; 0: none was found */
    uint64_t bytes;         /* of their payloads */
};

/* How far the log was applied at which time, for the age of remembered requests:
 * dedup.c. */
enum { SHARD_AGES_MAX = 18 };
struct shard_age {
    struct instant when;
    struct log_index applied;
};
struct shard_ages {
    struct shard_age at[SHARD_AGES_MAX]; /* a ring, the oldest at `first` */
    uint32_t first, n;
    struct shard_age newest; /* when `applied` last changed; 0 once that is in the ring */
    struct instant next;     /* when the next is due */
    struct log_index old;    /* entries up to here were applied `dedup_keep_ns` ago, */
    struct log_index older;  /* ... and these some time before */
};

/* A pass over all locks that logs their remaining times: lock_carry.c. */
struct lock_carry {
    bool active;
    bool transfers;         /* a leader transfer starts when the pass ends */
    struct server_id to;    /* the target of that transfer; 0: any voter */
    struct key_place place; /* with `skip`, the position of the next lock */
    uint32_t skip;
    uint32_t batches;
    struct log_index awaited; /* the next batch waits until this entry is applied */
    struct instant give_up;   /* the pass ends then, unless it logs another batch */
    struct instant ended;     /* the end of the last pass; 0: there was none */
};

/* Locks, as their leader knows them: lock.c. */
struct shard_locks {
    struct term term;     /* that this is of; 0: none */
    struct hmap leases;   /* struct lease by the hash of the lock's name */
    struct heap ends;     /* of leases */
    bool has_last;        /* there is a last token */
    struct instant begun; /* when this replica began to lead */
    struct instant early; /* requests wait for this time to give tokens; 0: none does */
    struct buf freed;     /* u64 each */
    struct shard_parking parking;
    struct lock_carry carry;
};

/* One who copies this shard together with others; see backup_hold.h. */
struct shard_hold {
    uint64_t by; /* 0: nobody */
    struct log_index
        wanted; /* the copy has all up to here; 0: it is not to be frozen yet */
    bool frozen, copied;
    struct store_export *copy;
};

enum shard_job_kind {
    SHARD_JOB_NONE = 0,
    SHARD_JOB_CHECKPOINT,
    SHARD_JOB_INSTALL,
    SHARD_JOB_DIGEST,
    SHARD_JOB_SWEEP,
    SHARD_JOB_STATE, /* site_state.c */
};

struct shard {
    struct shard_config config;
    struct raft *raft;
    struct store *store;
    struct site *site;         /* site.h; NULL: the shard has one writer */
    struct acceptor *acceptor; /* acceptor.h; NULL: ordered by a leader */
    struct instant now;
    struct wall wall;

    struct log_index applied;
    struct term applied_term; /* of the entry at `applied` */
    struct shard_received received;
    bool state_found;      /* at start: the log knew term and vote */
    bool founding;         /* its first checkpoint is not durable yet: it says nothing */
    struct term lead_term; /* the term this replica leads in; 0: it does not */
    bool ready;            /* leads, and evaluates */
    bool unsynced;         /* DURABILITY memory: a power cut may take what is committed */
    struct prng prng;

    /* Durability. */
    struct shard_pending *pending; /* a ring */
    uint32_t pending_at, n_pending, pending_cap;
    uint64_t durable_mark;
    struct raft_msg *held; /* ring-less: moved down when the front is sent */
    uint32_t n_held, held_cap;
    struct raft_msg *out_msgs;
    uint32_t out_cap;
    struct buf scratch;   /* the body of a log record */
    bool log_base_wanted; /* a WAL_BASE record is due (after a snapshot) */
    bool log_base_clears; /* nothing of the log before it goes on behind it */

    /* Evaluation. */
    struct view view; /* that commands read and write through */
    bool open;        /* the entry may get effects of further requests: run_shared() */
    struct buf entry; /* effects of the request being evaluated ... */
    struct block *entry_block; /* ... instead, once there is a large value among them, */
    struct bytes entry_lent;   /* which is the request's own: only this of it; or empty */
    struct block *lent;        /* of the request being evaluated */
    size_t lent_at;
    const struct shard_request *request; /* the one that is being evaluated */
    enum shard_refusal refused;          /* ... as was found on the way */
    struct wall reads_at;        /* when what only reads is evaluated; 0: nothing is */
    struct log_index next_index; /* that it will have */
    struct log_index seen;       /* newest uncommitted index that evaluation saw */
    struct log_index saw;        /* newest that it showed, by what is not there, too */
    struct log_index acked;      /* answers that saw no more may leave */
    struct hmap maybe_closed;    /* hashes of names that are or were closed: close.c */
    /* Entries up to `applied` were at that time; the second is at least UNCHANGED_MS younger. */
    struct shard_moment {
        struct instant at;
        struct log_index applied;
    } moments[2];
    struct log_index cleared; /* the last entry that took a key away */
    struct claims *claims; /* of transactions over shards; NULL: there was none: txn.c */

    shard_staged_fn *awaits; /* shard_await(); or NULL */
    void *awaits_ctx;

    /* Keyspace events: notifications.c. */
    struct events *events;  /* of this evaluation; NULL: nobody wants any */
    struct buf held_events; /* from held_at on they wait for their commits */
    size_t held_at;

    /* Request ids that are remembered. */
    struct shard_ages ages;
    struct log_index tidying;  /* shard_is_tidying(): that entry; 0: none */
    struct key_place dedup_at; /* of the walk over them; 0: at its beginning */

    struct shard_locks locks;
    bool
        proves; /* the answer rests on leases: a majority confirms the leader before it leaves */

    /* Confirmed by the core. */
    uint64_t confirmed_round;
    struct shard_round *rounds;
    uint32_t n_rounds, rounds_cap;

    /* Checkpoints and snapshots. */
    struct shard_hold hold;
    struct kv_job *job; /* under way */
    enum shard_job_kind job_kind;
    bool want_checkpoint, want_digest, digest_needs_checkpoint;
    struct instant retry_at; /* after a failed job */
    struct instant sweep_at; /* of the next look for what is to be swept */
    struct lsn appended;     /* behind our last record in the log */
    struct lsn frozen_at;    /* the same, when the table was frozen */
    uint64_t logged;         /* bytes of the entries that were applied since */
    bool disk_full;
    struct buf extra;             /* encoded membership for the base being written */
    struct shard_sender *senders; /* RAFT_SNAPSHOTS_MAX of them, or none yet */
    uint32_t n_senders;
    struct shard_install install;
    uint64_t entry_bytes_mean; /* for how many entries the log keeps */

    struct log_index released;
};

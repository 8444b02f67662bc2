/* SPDX-License-Identifier: Apache-2.0 */
/* The state of one shard replica. The invariants below use these terms:
 *
 *  mark           a number that the Raft core assigns to each batch of log writes
 *  lazy           a batch that counts as durable once written, without a sync
 *  held message   an outgoing Raft message that waits for a mark to become durable
 *  staged         applied to the store's overlay of uncommitted changes
 *  closed prefix  a key prefix that the shard refuses to serve (close.c)
 *  lease          the leader's timer for one lock (txn/lock.c)
 *
 * These invariants hold between calls:
 *
 *  S1  `applied` never exceeds the Raft commit index and never decreases.
 *  S2  Effects are staged only while this replica leads in `lead_term`, or while it is a
 *      follower that shows entries up to `received.upto` > `applied`.
 *  S3  The marks in `pending` are above `durable_mark`. Marks and LSNs are ascending. A
 *      lazy mark counts once its LSN is written, but never before an earlier mark.
 *  S4  Every held message waits for a mark above `durable_mark`. For each mark there is
 *      at most one message per peer, term and kind. Rejections count as a separate kind.
 *  S5  Every closed prefix, whether staged or committed, is in `maybe_closed`.
 *  S6  A ready leader has a lease for exactly the locks in its store, including staged
 *      changes. */
#pragma once

#include "base/heap.h"
#include "base/hmap.h"
#include "shard/shard.h"

/* A batch of log writes that becomes durable when the WAL is synced up to `lsn`. A `lazy`
 * batch counts as durable once written, without a sync. */
struct shard_pending {
    uint64_t mark;
    struct lsn lsn;
    bool lazy;
};

enum { SHARD_PENDING_MAX = 64, SHARD_ROUNDS_MAX = 64 };

/* A server may hold ten thousand shards, most of them idle. The rings and lists below
 * therefore start empty and double in size up to their limits. */

struct shard_round { /* The leader's reply to a follower's ReadIndex request. */
    uint64_t round;
    struct log_index index; /* The leader's commit index; 0 if the leader refused. */
};

/* The state of sending a snapshot to one follower. */
struct shard_sender {
    struct server_id to; /* The follower; 0 if this sender is unused. */
    /* Reader of the checkpoint being sent; NULL while waiting for a checkpoint. */
    struct store_snapshot *snap;
    /* Offsets in the snapshot stream up to which bytes were acknowledged and sent. The
     * send buffer `window` holds the bytes from `acked` on. */
    uint64_t acked, sent;
    /* Offset that the receiver has reached, possibly in an earlier attempt. Bytes before
     * it are read but not sent. */
    uint64_t ahead;
    struct buf window;
    bool end_read; /* The send buffer `window` reaches the end of the snapshot stream. */
    bool paced;    /* The rate limit is delaying the next piece of the snapshot. */
    /* Times of the last reply, of the last progress of `acked` (or the start), and of the
     * next retransmission. */
    struct instant heard, moved, resend;
    /* From feature level 4, the state of the transfer (catch_up/snapshot_sender.c). The
     * send buffer and its offsets are then unused. */
    struct snapshot_sender *session;
};

/* The state of receiving a snapshot. */
struct shard_install {
    bool active;
    struct server_id from;
    struct store_base base;
    /* Owns the bytes to which base.extra points: the snapshot's Raft membership. */
    struct buf extra;
    uint64_t received;  /* Stream offset of the next expected byte. */
    struct buf backlog; /* Received bytes not yet passed to the store. */
    bool whole;
};

/* The uncommitted entries that a follower shows to READ any clients (received.c). */
struct shard_received {
    struct term term; /* Term of the leader that sent the uncommitted entries. */
    /* Last entry that reads can see. If not above shard.applied, reads see no uncommitted
     * entry. */
    struct log_index upto;
    /* An entry that changes an internal record, such as a lock, and so must not be shown
     * to reads before it is committed and applied; 0 if none was found. Later entries
     * wait too. */
    struct log_index waits;
    uint64_t bytes; /* Total payload size of the uncommitted entries shown. */
};

/* The large entry that is being applied in steps (apply.c). */
struct shard_partial {
    struct log_index index; /* If not above shard.applied, there is no such entry. */
    size_t offset;          /* The offset of the next effect in the payload, unless `staged`. */
    bool staged;            /* The entry's remaining changes are in the overlay. */
};

/* Samples of the applied index over time. txn/dedup.c uses them to find the age of a
 * request id. */
enum { SHARD_AGES_MAX = 18 };
struct shard_age {
    struct instant when;
    struct log_index applied;
};
struct shard_ages {
    struct shard_age at[SHARD_AGES_MAX]; /* A ring whose oldest sample is at `first`. */
    uint32_t first, n;
    /* The applied index and the time at which it last changed. `when` is set to 0 once
     * this sample has been copied into the ring `at`. */
    struct shard_age newest;
    struct instant next; /* Time at which the applied index is sampled next. */
    /* Entries up to this index were applied at least `dedup_keep_ns` ago. */
    struct log_index old;
    /* The previous value of `old`. In MODE paxos, a server that does not own a hash slot
     * removes the slot's request ids only up to this index. */
    struct log_index older;
};

/* The progress of logging each lock's remaining time before a leadership transfer
 * (txn/lock_carry.c). */
struct lock_carry {
    bool active;
    /* A leader transfer starts once the remaining times of all locks are logged. */
    bool transfers;
    struct server_id to; /* Target of the leader transfer; 0 for any voter. */
    /* Position in the store's key order of the next lock to log. The first `skip` locks
     * at this position are already done. */
    struct key_position place;
    uint32_t skip;
    uint32_t batches;
    /* The next batch of locks is logged only after this entry has been applied. */
    struct log_index awaited;
    /* Logging is abandoned at this time unless another batch of locks has been logged. */
    struct instant give_up;
    /* When the leader last stopped logging the locks' remaining times; 0 if never. */
    struct instant ended;
};

/* The leader's in-memory state of locks (txn/lock.c). */
struct shard_locks {
    /* Term in which the lock timers (`leases`) were created from the locks in the store;
     * 0 if they have not been created. */
    struct term term;
    struct hmap leases;   /* Maps the hash of a lock's name to its struct lease. */
    struct heap ends;     /* The locks' timers (struct lease), ordered by end time. */
    bool has_last;        /* The store has a record of the last fencing token. */
    struct instant begun; /* Time at which this replica became leader. */
    /* A new leader may have to wait before it issues the first fencing token. This is the
     * end of that wait if a request is waiting; otherwise 0. */
    struct instant early;
    /* Queue of the u64 values that shard_freed() returns: hashes of released locks, and
     * ids of waiting requests that may be retried. */
    struct buf freed;
    struct shard_parking parking;
    struct lock_carry carry;
};

/* The state of a backup that spans several shards (txn/backup_hold.h). */
struct shard_hold {
    /* Id of the backup that has paused this shard's transactions; 0 if none. */
    uint64_t by;
    /* The backup must include the log up to this index; 0 until shard_fix() sets it. */
    struct log_index wanted;
    bool frozen, copied;
    struct store_export *copy;
};

/* The keyspace options that concern eviction (evict/limit.h). */
struct shard_limit {
    enum evict_policy policy;
    bool mirror;
    /* MAXMEMORY, or 0, and the part of it that corresponds to the shard's hash slots. */
    uint64_t maxmemory_bytes, part_bytes;
    uint64_t share_bytes, reported_share_bytes; /* See shard_set_evict_share(). */
};

/* The replica's part in a resharding (reshard/reshard.h). */
struct shard_reshard {
    bool may_be_sealed; /* If false, the newest state has no seal. */
    bool importing;     /* See R5 in reshard/reshard.h. */
    /* The replica is not importing, and the fields that summarize its stream records are
     * up to date. */
    bool is_complete;
    /* The current scan for old request ids removes all ids that sources have sent. */
    bool sweeps_inherited;
    uint32_t n_streams; /* The number of stream records. */
    /* An upper limit for the number of request ids that sources have sent. */
    uint64_t inherited_requests;
    struct log_index ended;    /* The last entry with a stream record, or 0. */
    struct log_index unsealed; /* The last entry in which this leader removed a seal. */
    /* Where the deletion of adopted keys continues, and the term and the round for which
     * that place is valid. */
    struct key_position delete_at;
    struct term delete_term;
    uint64_t delete_round;
    struct buf hidden_prefix;      /* The prefix of the keys that view.is_moved_out() reports. */
    struct reshard_source *source; /* The leader's streams (reshard/source.h), or NULL. */
};

enum shard_job_kind {
    SHARD_JOB_NONE = 0,
    SHARD_JOB_CHECKPOINT,
    SHARD_JOB_INSTALL,
    SHARD_JOB_DIGEST,
    SHARD_JOB_SWEEP,
    SHARD_JOB_STATE, /* MODE multi state transfer (multi/site_state.c). */
};

struct shard {
    struct shard_config config;
    struct raft *raft;
    struct store *store;
    struct site *site;         /* Non-NULL only in MODE multi (multi/site.h). */
    struct acceptor *acceptor; /* Non-NULL only in MODE paxos (paxos/acceptor.h). */
    struct instant now;
    struct wall_time wall;
    struct wall_time entry_time; /* The time for the next log entry (entry_time.h). */

    struct log_index applied;
    struct term applied_term; /* Term of the entry at `applied`. */
    struct shard_received received;
    struct shard_partial partial;
    uint64_t staged_left; /* Number of staged changes after the last apply_committed(). */
    bool state_found;     /* Recovery found a term and vote in the WAL. */
    /* The first checkpoint of a new group is not yet durable, so the replica sends
     * nothing. */
    bool founding;
    /* Term in which this replica leads; 0 if it is not the leader. */
    struct term lead_term;
    bool ready; /* This replica leads and can evaluate requests. */
    /* The low bits of raft_info.elections, and the last term with a known leader, as of the
     * last counts_on_role_change(). */
    uint32_t counted_elections;
    struct term counted_term;
    /* DURABILITY memory is in effect, so a power failure may lose committed entries. */
    bool unsynced;
    struct prng prng;

    /* ---- durability ---- */
    /* Ring of batches of log writes that are not yet durable. */
    struct shard_pending *pending;
    uint32_t pending_at, n_pending, pending_cap;
    uint64_t durable_mark;
    /* Outgoing Raft messages that wait until the log writes they depend on are
     * durable. */
    struct raft_msg *held;
    uint32_t n_held, held_cap;
    struct raft_msg *out_msgs;
    uint32_t out_cap;
    struct buf scratch; /* Reusable buffer for the body of a WAL record. */
    /* A snapshot was installed, and the WAL record that says where the log now begins
     * (WAL_BASE) is still to be written. */
    bool log_base_wanted;
    /* The pending WAL_BASE record discards all of this shard's earlier log entries. */
    bool log_base_clears;
    /* The term history (term_history.h) without the term of the last applied entry. */
    struct buf ended_terms;

    /* ---- evaluation of requests ---- */
    struct view view; /* The interface through which commands read and write. */
    /* The current entry is not yet proposed, and more requests may add effects to it
     * (run_shared()). */
    bool open;
    bool shares; /* The running request shares its log entry with other requests. */
    /* Encoded changes (effects) of the log entry that is being built. */
    struct buf entry;
    /* Once the log entry that is being built contains a large value, this
     * reference-counted block holds the entry instead of the buffer `entry`. */
    struct block *entry_block;
    /* If `entry_block` is the receive buffer of a request or message, the part of that
     * buffer that is the entry; otherwise empty. */
    struct bytes entry_lent;
    /* The current request's receive buffer, if the shard may build the log entry inside
     * it (see shard_request.lent); otherwise NULL. */
    struct block *lent;
    size_t lent_at;
    const struct shard_request *request; /* The request being evaluated, or NULL. */
    /* The reason to refuse the current request, if one was found only during its
     * evaluation, such as a locked key that a script accesses. Otherwise SHARD_TAKEN. */
    enum shard_refusal refused;
    /* The fetch that applying entries waits for, or 0, and the number of fetches that the next
     * entry has waited for (fetch.h). */
    uint64_t fetch;
    uint32_t fetch_rounds;
    uint64_t failures_before; /* store_read_failure_count() when the evaluation began. */
    /* Evaluation time while a read-only command runs; otherwise 0. Used to count hits and
     * misses. */
    struct wall_time reads_at;
    struct log_index next_index; /* Log index that the current entry will get. */
    /* Newest log entry, possibly uncommitted, whose changes the current request has read.
     * The reply must wait for this entry. */
    struct log_index seen;
    /* Newest log entry that the current reply depends on. If a key was absent, this
     * covers the entries that may have deleted it. */
    struct log_index saw;
    /* Replies that depend only on log entries up to this index may be sent to clients.
     * This is normally the last entry that is committed and applied. */
    struct log_index acked;
    /* Hashes of the key prefixes that the shard refuses or once refused (close.c). */
    struct hmap maybe_closed;
    /* Two samples of the applied index for shard_unchanged(). The second is at least
     * UNCHANGED_MS newer than the first. */
    struct shard_moment {
        struct instant at;
        struct log_index applied;
    } moments[2];
    /* A term in which this leader has found that it need not record clients' writes
     * (mirror.h). */
    struct term untracked_term;
    struct log_index cleared; /* The last entry that may have deleted a key. */
    /* Maps the hash of a watched, absent key to its struct absent_key. */
    struct hmap absent_keys;
    /* The records that the newest write took out of that map, in case it is undone. */
    struct absent_key *absent_written;
    /* Cross-shard transaction state (txn/txn.c); NULL until the first transaction. */
    struct claims *claims;

    /* Called for changes that the leader logs, so that blocking commands notice new data
     * (see shard_await()); NULL if not set. */
    shard_staged_fn *awaits;
    void *awaits_ctx;

    /* ---- keyspace events (notifications.c) ---- */
    /* Keyspace events of the request being evaluated; NULL if events are disabled. */
    struct event_collector *events;
    /* Keyspace events that are held back until their writes are committed. The unsent
     * events start at offset `held_at`. */
    struct buf held_events;
    size_t held_at;

    /* ---- background removal of old request ids and deleted data ---- */
    struct shard_ages ages;
    /* If the last log entry of the background cleanup reached its size limit, that
     * entry's index, until the entry is applied; otherwise 0. See shard_is_tidying(). */
    struct log_index tidying;
    /* Where the scan over request ids continues; 0 at the start. */
    struct key_position dedup_at;

    /* ---- eviction (evict/) ---- */
    struct shard_limit limit;
    /* The leader's state of eviction; NULL unless this leader maintains the data size. */
    struct eviction *eviction;
    struct history *history;     /* The keys' access history, or NULL. */
    struct shard_access *access; /* The state of evict/access.c, or NULL. */

    struct shard_locks locks;
    /* The current reply depends on who holds a lock, so a majority must confirm this
     * server's leadership before the reply is sent. */
    bool proves;

    /* Rounds of leadership confirmation for reads (Raft ReadIndex) that have
     * completed. */
    uint64_t confirmed_round;
    struct shard_round *rounds;
    uint32_t n_rounds, rounds_cap;

    /* ---- checkpoints and snapshots ---- */
    struct shard_hold hold;
    struct kv_job *job; /* The running storage job, or NULL. */
    enum shard_job_kind job_kind;
    bool want_checkpoint, want_digest, digest_needs_checkpoint;
    /* Earliest time of the next storage job, for example after a failure. */
    struct instant retry_at;
    /* Time of the next check for data that the storage engine can delete, such as the
     * data that FLUSHALL or a dropped shard has left behind. */
    struct instant sweep_at;
    struct lsn appended; /* WAL position after this shard's last record. */
    /* The commit index that a restart would read from the WAL, the WAL position after that
     * record, and the last index for which a record was requested (durable_commit.h). */
    struct log_index logged_commit;
    struct lsn logged_commit_at;
    struct log_index commit_requested;
    /* WAL position after this shard's last record at the time when the memtable was
     * frozen for a checkpoint. */
    struct lsn frozen_at;
    uint64_t logged;        /* Bytes of entries applied since the memtable was frozen. */
    uint64_t logged_frozen; /* Bytes of the entries in the frozen memtable. */
    bool disk_full;
    /* Data that the checkpoint being written stores beside the keys, such as the Raft
     * membership (see shard_save()). */
    struct buf extra;
    /* Array of RAFT_SNAPSHOTS_MAX senders, allocated on first use. */
    struct shard_sender *senders;
    uint32_t n_senders;
    struct shard_install install;
    /* An incoming snapshot at feature level 4 (catch_up/snapshot_receiver.c), or NULL. */
    struct snapshot_receiver *receiver;
    struct shard_catch_up catch_up; /* To be reported in shard_out. */
    /* A differential snapshot has failed verification, so the next snapshot is full. */
    bool wants_full_snapshot;
    /* Moving average of the entry size. Converts `log_keep_bytes` to a number of
     * entries. */
    uint64_t entry_bytes_mean;

    /* The state of repair.c, or NULL until the first comparison or repair. */
    struct shard_repair *repair;
    bool withholds; /* The replica awaits repair and serves no requests (repair.h). */

    struct shard_reshard reshard;

    /* The log after this index is retained for the change feed; 0 if it is not. */
    struct log_index feed_floor;
    struct log_index released;
};

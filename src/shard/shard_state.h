/* SPDX-License-Identifier: Apache-2.0 */
/* The state of one shard replica. The invariants below use these terms:
 *
 *     mark            a number that the Raft core assigns to each batch of log writes
 *     lazy            a batch that counts as durable once written, without a sync
 *     queued message  an outgoing Raft message that waits for a mark to become durable
 *     staged          applied to the store's overlay of uncommitted changes
 *     closed prefix   a key prefix that the shard refuses to serve (closed_prefix.c)
 *     lease           the leader's timer for one lock (txn/lock.c)
 *
 * These invariants hold between calls:
 *
 *     S1  `applied` never exceeds the Raft commit index and never decreases.
 *     S2  Effects are staged only while this replica leads in `leader_term`, or while it is
 *         a follower that shows entries up to `uncommitted.last_index` > `applied`, or while
 *         an entry is partly applied.
 *     S3  The marks in `wal.pending` are above `wal.durable_mark`. Marks and LSNs are ascending.
 *         A lazy mark counts once its LSN is written, but never before an earlier mark.
 *     S4  Every queued message waits for a mark above `wal.durable_mark`. For each mark there
 *         is at most one message per peer, term and kind. Rejections count as a separate kind.
 *     S5  Every closed prefix, whether staged or committed, is in `maybe_closed`.
 *     S6  A ready leader has a lease for exactly the locks in its store, and an index of exactly
 *         the attachments, including staged changes. */
#pragma once

#include "base/heap.h"
#include "base/hmap.h"
#include "data/usage/hotkeys.h"
#include "replication/raft/raft.h"
#include "shard/resend_window.h"
#include "shard/shard.h"
#include "shard/steps.h"

/* A batch of log writes that becomes durable when the WAL is synced up to `lsn`. A `lazy`
 * batch counts as durable once written, without a sync. */
struct shard_pending_write {
    uint64_t mark;
    struct lsn lsn;
    bool lazy;
};

enum { SHARD_PENDING_WRITES_MAX = 64, SHARD_READ_ROUNDS_MAX = 64 };

/* A server may hold ten thousand shards, most of them idle. The rings and lists below
 * therefore start empty and double in size up to their limits. */

struct shard_read_index_reply { /* The leader's reply to a follower's ReadIndex request. */
    uint64_t round;
    struct log_index index; /* The leader's commit index; 0 if the leader refused. */
};

/* The state of sending a snapshot to one follower. */
struct outgoing_snapshot {
    struct server_id to; /* The follower; 0 if this sender is unused. */
    /* Reader of the checkpoint being sent; NULL while waiting for a checkpoint. */
    struct store_snapshot *snapshot;
    /* Offsets in the snapshot stream. `send_buffer` holds the bytes from window.acked on. */
    struct resend_window window;
    /* Offset that the receiver has reached, possibly in an earlier attempt. Bytes before
     * it are read but not sent. */
    uint64_t receiver_offset;
    struct buf send_buffer;
    bool has_read_all;    /* `send_buffer` reaches the end of the snapshot stream. */
    bool is_rate_limited; /* The rate limit is delaying the next piece of the snapshot. */
    /* Progress means that the transfer has started or that window.acked has advanced. */
    struct instant last_reply_at, last_progress_at;
    /* From feature level 4, the state of the transfer (replica/snapshot_sender.c). The
     * window then only times the offer. */
    struct snapshot_sender *session;
};

/* The state of receiving a snapshot. */
struct incoming_snapshot {
    bool active;
    struct server_id from;
    struct store_base base;
    /* Owns the bytes to which base.extra points: the snapshot's Raft membership. */
    struct buf extra;
    uint64_t received;  /* Stream offset of the next expected byte. */
    struct buf backlog; /* Received bytes not yet passed to the store. */
    bool is_complete;
};

/* The uncommitted entries that a follower shows to READ any clients (uncommitted_reads.c). */
struct shard_uncommitted {
    struct term term; /* Term of the leader that sent the uncommitted entries. */
    /* Last entry that reads can see. If not above shard.applied, reads see no uncommitted
     * entry. */
    struct log_index last_index;
    struct term last_term; /* The term of that entry, while it is above shard.applied. */
    /* An entry that changes an internal record, such as a lock, and so must not be shown
     * to reads before it is committed and applied; 0 if none was found. Later entries
     * wait too. */
    struct log_index blocked_at;
    uint64_t bytes; /* Total payload size of the uncommitted entries shown. */
};

/* The large entry that is being applied in steps (apply.c). */
struct shard_partial_entry {
    struct log_index index; /* The entry's index. Not above shard.applied if there is none. */
    /* The offset of the next effect in the payload. The changes of earlier effects may still be in
     * the overlay. */
    size_t offset;
};

/* Samples of the applied index over time. txn/dedup.c uses them to find the age of a
 * request id. */
enum { APPLIED_SAMPLES_MAX = 18 };
struct applied_sample {
    struct instant when;
    struct log_index applied;
};
struct applied_samples {
    struct applied_sample ring[APPLIED_SAMPLES_MAX]; /* A ring whose oldest sample is at `first`. */
    uint32_t first, n;
    /* A mirror keeps its request ids, and so does a former mirror until `keep_all_until`. */
    bool is_mirror, keeps_all;
    struct instant keep_all_until;
    /* The applied index and the time at which it last changed. `when` is set to 0 once this sample
     * has been copied into `ring`. */
    struct applied_sample newest;
    struct instant next_sample_at;
    /* Entries up to this index were applied at least `dedup_keep_ns` ago. */
    struct log_index expired_upto;
    /* In MODE paxos, a server that does not own a hash slot removes the slot's request ids only up
     * to this index. */
    struct log_index previous_expired_upto;
};

/* The progress of logging each lock's remaining time before a leadership transfer
 * (replica/lock_handoff.c). */
struct lock_handoff {
    bool active;
    /* A leader transfer starts once the remaining times of all locks are logged. */
    bool should_transfer;
    struct server_id to; /* Target of the leader transfer; 0 for any voter. */
    /* Position in the store's key order of the next lock to log. The first `skip` locks
     * at this position are already done. */
    struct key_position place;
    uint32_t skip;
    uint32_t n_batches;
    /* The next batch of locks is logged only after this entry has been applied. */
    struct log_index awaited_index;
    /* Logging is abandoned at this time unless another batch of locks has been logged. */
    struct instant deadline;
    /* When the leader last stopped logging the locks' remaining times; 0 if never. */
    struct instant ended_at;
};

/* The leader's in-memory state of locks (txn/lock.c). */
struct shard_locks {
    /* Term in which the lock timers (`leases`) were created from the locks in the store;
     * 0 if they have not been created. */
    struct term term;
    struct hmap leases;          /* Maps the hash of a lock's name to its struct lease. */
    struct heap leases_by_end;   /* The locks' timers (struct lease), ordered by end time. */
    bool has_last_token;         /* The store has a record of the last fencing token. */
    bool is_mirror;              /* The locks have no timers (txn/mirror_portable.h). */
    struct instant leader_since; /* Or the time of the promotion, if that is later. */
    /* A new leader may have to wait before it issues the first fencing token. This is the
     * end of that wait if a request is waiting; otherwise 0. */
    struct instant token_wait_until;
    /* Queue of the u64 values that shard_next_wakeup() returns: hashes of released locks, and ids
     * of waiting requests that may be retried. */
    struct buf wakeups;
    struct shard_lock_wait last_wait;
    struct lock_handoff handoff;
    struct attachments *attachments; /* See txn/attachment.h. NULL until a key is attached. */
};

/* The state of a backup that spans several shards (replica/backup_hold.h). */
struct backup_hold {
    /* Id of the backup that has paused this shard's transactions; 0 if none. */
    uint64_t backup_id;
    /* The backup must include the log up to this index; 0 until shard_backup_set_index() sets
     * it. */
    struct log_index required_index;
    bool is_frozen, is_exported;
    struct store_export *export;
};

/* The keyspace options that concern eviction (evict/limit.h). */
struct shard_evict_options {
    enum evict_policy policy;
    bool is_mirror;
    /* The keyspace's MAXMEMORY, or 0, and this shard's share of it in proportion to its hash
     * slots. */
    uint64_t maxmemory_bytes, part_bytes;
    /* The limit without MAXMEMORY; see shard_set_evict_share(). */
    uint64_t share_bytes, reported_share_bytes;
};

/* The replica's part in a resharding (reshard/reshard.h). */
struct shard_reshard {
    bool may_be_sealed; /* False if the shard is certainly not sealed. */
    bool importing;     /* This destination shard still lacks data, and cannot serve. */
    /* The replica is not importing, and the fields that summarize its stream records are
     * up to date. */
    bool is_complete;
    /* The running cleanup of old request ids will remove all ids that came from the source
     * shards. */
    bool sweeps_inherited;
    uint32_t n_streams; /* The number of stream records. */
    /* An upper limit for the number of request ids that sources have sent. */
    uint64_t inherited_requests;
    struct log_index last_record_index; /* The last entry with a stream record, or 0. */
    struct log_index unseal_index;      /* The last entry in which this leader removed a seal. */
    /* Where the deletion of the keys that ADOPT has moved away continues, and the Raft term and
     * resharding round for which that position is valid. */
    struct key_position delete_at;
    struct term delete_term;
    uint64_t delete_round;
    struct buf hidden_prefix;      /* The prefix of the keys that view.is_moved_out() reports. */
    struct reshard_source *source; /* The leader's streams (reshard/source.h), or NULL. */
    /* The logical batches that this replica has received (reshard/logical/destination.h), or
     * NULL. */
    struct logical_destination *destination;
    /* The progress of a destination's replicas, as the leader of `term` sees it. */
    struct copy_replication {
        struct term term;
        struct log_index index;         /* All awaited replicas have reached this entry. */
        struct instant advanced_at;     /* When `index` last changed, or was up to date. */
        struct log_index stalled_below; /* A replica without this entry is not awaited. */
    } replication;
    struct seal_exchanges *exchanges; /* See reshard/leaderless_seal.h. NULL except in a source. */
};

enum shard_job_kind {
    SHARD_JOB_NONE = 0,
    SHARD_JOB_CHECKPOINT,
    SHARD_JOB_INSTALL,
    SHARD_JOB_DIGEST,
    SHARD_JOB_SWEEP,
    SHARD_JOB_STATE_TRANSFER, /* MODE multi only (multi/replication/site_transfer.c). */
};

/* The state of applying committed entries (apply.c). */
struct shard_apply {
    struct shard_partial_entry partial_entry;
    struct long_effect *long_effect; /* The suspended effect of that entry, or NULL. */
    uint64_t n_staged; /* Number of staged changes after the last apply_committed(). */
    /* The tag of the disk read that applying entries waits for, or 0, and the number of reads that
     * the next entry has already waited for (fetch.h). */
    uint64_t fetch_tag;
    uint32_t fetch_rounds;
    /* Moving average of the entry size. Converts `log_keep_bytes` to a number of
     * entries. */
    uint64_t entry_bytes_mean;
    /* The term history (term_history.h) without the term of the last applied entry. */
    struct buf ended_terms;
    struct buf quiet_ranges; /* See quiet_entries.h. */
};

/* This shard's records in the write-ahead log, and their durability (iteration.c). */
struct shard_wal {
    bool has_hard_state; /* Recovery found a term and vote in the WAL. */
    /* DURABILITY memory is in effect, so a power failure may lose committed entries. */
    bool may_lose_commits;
    /* Ring of batches of log writes that are not yet durable. */
    struct shard_pending_write *pending;
    uint32_t pending_head, n_pending, pending_cap;
    uint64_t durable_mark;
    struct buf scratch; /* Reusable buffer for the body of a WAL record. */
    /* A snapshot was installed, and the WAL record that says where the log now begins
     * (WAL_BASE) is still to be written. */
    bool base_wanted;
    /* The pending WAL_BASE record discards all of this shard's earlier log entries. */
    bool base_clears;
    struct lsn appended_lsn; /* WAL position after this shard's last record. */
    /* The commit index that a restart would read from the WAL, the WAL position after that
     * record, and the last index for which a record was requested (durable_commit.h). */
    struct log_index logged_commit;
    struct lsn logged_commit_lsn;
    struct log_index commit_requested;
};

/* Outgoing Raft messages (iteration.c). */
struct shard_outbox {
    /* Messages that wait until the log writes they depend on are durable. */
    struct raft_msg *queue;
    uint32_t n_queue, queue_cap;
    struct raft_msg *msgs;
    uint32_t msgs_cap;
};

/* See commit_clock.h. */
struct shard_commit_clock {
    int64_t next_ms;    /* The commit time of the next ordinary entry. */
    int64_t applied_ms; /* The latest commit time or closed time of the applied entries. */
    bool is_in_use;     /* The replica has seen a commit time. */
};

/* The log entry that is being built (evaluate.c, command_view.c). */
struct shard_next_entry {
    struct log_index index; /* Log index that the current entry will get. */
    struct wall_time time;  /* The time for the next log entry (entry_time.h). */
    /* The current entry is not yet proposed, and more requests may add effects to it
     * (run_in_shared_entry()). */
    bool is_open;
    bool is_shared;       /* The running request shares its log entry with other requests. */
    size_t request_start; /* If `is_shared`: where the running request's effects begin in `buf`. */
    /* The encoded changes (effects). */
    struct buf buf;
    /* Once the entry contains a large value, this reference-counted block holds the entry instead
     * of `buf`. */
    struct block *block;
    /* If `block` is the receive buffer of a request or message, the part of that buffer that is the
     * entry; otherwise empty. */
    struct bytes in_place;
};

/* The state of evaluating one request (evaluate.c). */
struct shard_evaluation {
    const struct shard_request *request; /* The request being evaluated, or NULL. */
    /* The current request's receive buffer, if the shard may build the log entry inside it (see
     * shard_request.borrowed_block); otherwise NULL. */
    struct block *borrowed_block;
    size_t borrowed_offset;
    /* The reason to refuse the current request, if one was found only during its
     * evaluation, such as a locked key that a script accesses. Otherwise SHARD_ACCEPTED. */
    enum shard_refusal refusal;
    uint64_t failures_before; /* store_read_failure_count() when the evaluation began. */
    bool has_deferred_read;   /* A read of the last request was deferred (store/fetch.h). */
    /* Evaluation time while a read-only command runs; otherwise 0. Used to count hits and
     * misses. */
    struct wall_time read_time;
    uint32_t n_hits, n_misses; /* The current request's share of those counts. */
    struct txn_call *txn_call; /* The arguments of the running call in txn/txn.c, or NULL. */
    /* Newest log entry, possibly uncommitted, whose changes the current request has read.
     * The reply must wait for this entry. */
    struct log_index read_dependency;
    /* Newest log entry that the current reply depends on. If a key was absent, this
     * covers the entries that may have deleted it. */
    struct log_index reply_index;
    /* The current reply depends on who holds a lock, so a majority must confirm this
     * server's leadership before the reply is sent. */
    bool must_confirm_leader;
    /* The request was abandoned, because it is too large for one step (steps.h). */
    bool is_too_large;
    struct hotkeys_batch measured; /* See replica/measure.h. */
};

/* Lets EXEC notice that a watched key was created and deleted again (absent_keys.c). */
struct shard_absent {
    struct log_index last_delete_index; /* The last entry that may have deleted a key. */
    /* Maps the hash of a watched, absent key to its struct absent_key. */
    struct hmap keys;
    /* The records that the latest write removed from `keys`, kept in case that write is undone. */
    struct absent_key *written;
};

/* Keyspace events (notifications.c), and the callback for blocking commands. */
struct shard_notify {
    /* Keyspace events of the request being evaluated; NULL if events are disabled. */
    struct event_collector *events;
    /* Keyspace events that wait until their writes are committed. The unsent events start at
     * `pending_offset`. */
    struct buf pending;
    size_t pending_offset;
    /* Called for changes that the leader logs, so that blocking commands notice new data
     * (see shard_set_staged_callback()); NULL if not set. */
    shard_staged_fn *on_staged;
    void *on_staged_ctx;
};

/* The background removal of old request ids and deleted data (expiry.c, txn/dedup.c). */
struct shard_cleanup {
    struct applied_samples applied_samples;
    /* If the last log entry of the background cleanup reached its size limit, that
     * entry's index, until the entry is applied; otherwise 0. See shard_has_cleanup_backlog(). */
    struct log_index index;
    /* Where the scan over request ids continues; 0 at the start. */
    struct key_position dedup_cursor;
};

/* Eviction (evict/). */
struct shard_evict {
    struct shard_evict_options options;
    /* The leader's state of eviction; NULL unless this leader maintains the data size. */
    struct eviction *state;
    struct access_history *access_history; /* The keys' access history, or NULL. */
    struct shard_access *access;           /* The state of evict/access.c, or NULL. */
    struct score_timeline *timeline;       /* The state of evict/score.c, or NULL. */
};

/* Leadership confirmation for reads (iteration.c, follower_read.c). */
struct shard_read_index {
    /* Rounds of leadership confirmation for reads (Raft ReadIndex) that have
     * completed. */
    uint64_t confirmed_round;
    struct shard_read_index_reply *replies;
    uint32_t n_replies, replies_cap;
};

/* The storage engine's background jobs for this shard (checkpoint.c). */
struct shard_storage {
    struct kv_job *job; /* The running storage job, or NULL. */
    enum shard_job_kind job_kind;
    bool want_digest, digest_needs_checkpoint;
    bool disk_full;
    /* Earliest time of the next storage job, for example after a failure. */
    struct instant retry_at;
    /* Time of the next check for data that the storage engine can delete, such as the
     * data that FLUSHALL or a dropped shard has left behind. */
    struct instant sweep_at;
};

/* Checkpoints and log compaction (checkpoint.c). */
struct shard_checkpoint {
    bool is_wanted;
    /* The first checkpoint of a new group is not yet durable, so the replica sends
     * nothing. */
    bool is_bootstrapping;
    /* WAL position after this shard's last record at the time when the memtable was
     * frozen for a checkpoint. */
    struct lsn frozen_lsn;
    uint64_t logged_bytes;        /* Bytes of entries applied since the memtable was frozen. */
    uint64_t logged_frozen_bytes; /* Bytes of the entries in the frozen memtable. */
    /* The log after this index is retained for the change feed; 0 if it is not. */
    struct log_index feed_floor;
    /* The oldest entry that the write-ahead log retains for a backup or a standby, or 0. */
    struct log_index first_retained;
    struct log_index released_index;
};

/* The snapshots that are being sent and received (snapshot_transfer.c). */
struct shard_snapshots {
    /* Array of RAFT_SNAPSHOTS_MAX senders, allocated on first use. */
    struct outgoing_snapshot *senders;
    uint32_t n_senders;
    struct incoming_snapshot install;
    /* An incoming snapshot at feature level 4 (replica/snapshot_receiver.c), or NULL. */
    struct snapshot_receiver *receiver;
    struct shard_catch_up_report catch_up_report; /* To be reported in shard_out. */
    /* A differential snapshot has failed verification, so the next snapshot is full. */
    bool wants_full;
    /* Until this time, a leader's snapshot has priority over storage jobs that can wait. */
    struct instant awaited_until;
};

/* The low bits of raft_info.elections, and the last term with a known leader, as of the last
 * counts_on_role_change() (election_counts.c). */
struct shard_counted {
    uint32_t elections;
    struct term term;
};

struct shard {
    struct shard_config config;
    struct raft *raft;
    struct store *store;
    const struct replica_ops *ops;     /* See replica_ops.h. */
    const struct logical_ops *logical; /* See reshard/logical_ops.h. */
    const struct shard_mode *mode;     /* Set by mode_select() (mode.h). */
    struct site *site;                 /* Non-NULL only in MODE multi (multi/site.h). */
    struct acceptor *acceptor;         /* Non-NULL only in MODE paxos (paxos/acceptor.h). */
    struct instant now;
    struct wall_time wall;
    struct prng prng;

    struct log_index applied;
    struct term applied_term; /* Term of the entry at `applied`. */
    /* Replies that depend only on log entries up to this index may be sent to clients.
     * This is normally the last entry that is committed and applied. */
    struct log_index acked;
    /* Term in which this replica leads; 0 if it is not the leader. */
    struct term leader_term;
    bool is_ready;       /* This replica leads and can evaluate requests. */
    bool is_withheld;    /* The replica awaits repair and serves no requests (repair.h). */
    bool is_strict;      /* The keyspace has the option STRICT yes. */
    uint8_t mode_column; /* A copy of mode->column, so that requests can check the mode quickly. */

    struct shard_steps steps;
    /* The replica's links in the queue of struct replica_budget. */
    struct budget_queue_link {
        bool is_queued;
        struct shard *prev, *next;
    } queue_link;

    struct view view; /* The interface through which commands read and write. */
    /* Hashes of the key prefixes that the shard refuses or once refused (closed_prefix.c). */
    struct hmap maybe_closed;
    /* Two samples of the applied index for shard_key_unchanged_ns(). The second is at least
     * UNCHANGED_MS newer than the first. */
    struct unchanged_sample {
        struct instant at;
        struct log_index applied;
    } unchanged_samples[2];
    /* The last term in which this leader found that the mirror rules (mirror.h) do not require it
     * to record clients' writes. */
    struct term untracked_term;
    /* This leader's last write from a time when the shard was no mirror (M11 in mirror.h). */
    struct log_index last_unmirrored_write;
    /* Cross-shard transaction state (txn/txn.c); NULL until the first transaction. */
    struct shard_txns *txns;
    /* The state of repair.c, or NULL until the first comparison or repair. */
    struct shard_repair *repair;
    struct shard_relog *relog; /* NULL unless the log has lost entries (replica/relog.h). */

    struct shard_evaluation eval;
    uint64_t n_commands; /* See shard_command_count(). */
    struct shard_next_entry next_entry;
    struct shard_commit_clock commit_clock;
    struct shard_apply apply;
    struct shard_uncommitted uncommitted;
    struct shard_wal wal;
    struct shard_outbox outbox;
    struct shard_read_index read_index;
    struct shard_absent absent;
    struct shard_notify notify;
    struct shard_cleanup cleanup;
    struct shard_evict evict;
    struct shard_locks locks;
    struct backup_hold backup_hold;
    struct shard_storage storage;
    struct shard_checkpoint checkpoint;
    struct shard_snapshots snapshot;
    struct shard_reshard reshard;
    struct shard_counted counted;
};

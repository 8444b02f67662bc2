/* SPDX-License-Identifier: Apache-2.0 */
/* One replica of one shard. A shard combines a Raft group, a store and command evaluation
 * into one core (a state machine without I/O).
 *
 *      requests ──► shard_run_request()     evaluates the commands and proposes their effects
 *      messages ──► shard_receive_raft()    ┐
 *      disk     ──► shard_on_wal_durable()  ├─ only change state
 *      time     ──► shard_tick()            ┘
 *                   shard_end_iteration() ──► WAL records, messages, storage jobs
 *
 * An effect is a logged state change that a command produces. The leader stages effects
 * in the store's overlay until they are committed. The "newest state" is the committed
 * state plus that overlay.
 *
 * A reply is written immediately, but the caller must hold the reply until the reply
 * condition is met. For example, the entries that the request wrote or read may have to
 * be committed first.
 *
 *      if (shard_run_request(shard, &request, &reply, &condition) == SHARD_ACCEPTED) ...
 *      shard_end_iteration(shard, wal, now, wall, &out);
 *      if (shard_check_reply_condition(shard, &condition) == CONDITION_MET) ... send the reply
 *
 * In MODE multi a replica is called a site (multi/site.h), and in MODE paxos an acceptor
 * (paxos/acceptor.h). Each of these is the only voter of a local Raft group.
 *
 * All arguments are borrowed. The data in struct shard_out is valid until the next call.
 * shard_state.h lists the invariants S1 to S6. */
#pragma once

#include "data/command.h"
#include "meta/capability.h"
#include "meta/policy.h"
#include "replication/multi/causal.h"
#include "replication/paxos/paxos.h"
#include "replication/raft/config.h"
#include "replication/raft/entry.h"
#include "shard/notifications.h"
#include "shard/types.h"
#include "store/store.h"
#include "wal/wal.h"

/* Returns how many bytes of log may accumulate before a checkpoint: twice the data in memory,
 * clamped to between `min_bytes` and 8 times `min_bytes`. Compactions rewrite the data of each
 * checkpoint, so a larger store waits for more changes. The upper limit keeps log replay after a
 * restart short. */
static inline uint64_t checkpoint_log_limit_bytes(uint64_t min_bytes, uint64_t data_bytes)
{
    enum { DATA_FACTOR = 2, FACTOR_MAX = 8 };
    const uint64_t bytes = DATA_FACTOR * data_bytes;

    if (bytes <= min_bytes) return min_bytes;
    return bytes < FACTOR_MAX * min_bytes ? bytes : FACTOR_MAX * min_bytes;
}

struct shard_config {
    struct shard_rate_limit *rate;  /* Snapshot rate limit; NULL if unlimited. */
    struct shard_counts *counts;    /* Counters to update; may be NULL. */
    struct shard_work_budget *work; /* NULL if applying has no budget. */
    struct replica_budget *budget;  /* Shared by the server's MODE multi replicas. */
    struct hotkeys *hotkeys;        /* NULL unless HOTKEYS is tracking. */
    /* Receives keyspace events and changed keys; may be NULL. */
    struct notifications *notifications;
    struct script_cache *scripts; /* The server's script cache. */
    /* Cluster metadata, which maps keys to shards. If NULL, this shard owns every key. */
    const struct meta *meta;
    /* Log entries get no timestamps. Only the simulator sets this (context/config.h). */
    bool without_entry_times;
    /* Whether the times passed to the shard are the agreed cluster time. NULL means yes. */
    const bool *is_time_agreed;
    const uint64_t *string_bytes_max; /* The setting proto-max-bulk-len; may be NULL. */
    struct group_id group;
    struct server_id self;
    struct raft_settings raft;
    struct kv kv;
    struct mem *mem;
    struct store_read_cache *read_cache; /* Shared by all shards; may be NULL. */
    struct store_shared *shared;         /* See store/fetch.h; may be NULL. */
    /* Maximum keys per storage engine transaction in a checkpoint; 0 means unlimited. */
    uint32_t checkpoint_part_keys;
    /* Memtable size that triggers a checkpoint; see is_memtable_large(). */
    uint64_t memtable_bytes_max;
    /* Bytes of checkpointed entries that the log keeps for lagging followers. */
    uint64_t log_keep_bytes;
    uint64_t snapshot_piece_bytes;
    /* Maximum unacknowledged snapshot pieces per follower. */
    uint32_t snapshot_pieces_max;
    /* The size of a range in a differential snapshot; 0 disables such snapshots. */
    uint32_t snapshot_range_bytes;
    /* A snapshot up to this size is sent in full, which saves a round trip. */
    uint32_t snapshot_small_bytes;
    uint32_t dedup_max;          /* Maximum number of remembered request ids. */
    uint64_t dedup_keep_ns;      /* Minimum time that a request id is remembered. */
    struct causal_config causal; /* Timeouts and limits for MODE multi. */
    struct paxos_config paxos;   /* Timeouts for MODE paxos. */
    int64_t clock_skew_ms;       /* Assumed maximum difference between two servers' clocks. */
    /* Called for each committed effect on a key, in log order; may be NULL. The meta
     * shard uses this to update the cluster metadata. */
    void (*on_effect)(void *ctx, const struct effect *e);
    /* Called after a snapshot has replaced the whole state; may be NULL. */
    void (*on_reset)(void *ctx);
    /* Returns whether a resharding has replaced the shard, but this server still needs the shard's
     * keys (R9 in reshard/reshard.h); may be NULL. */
    bool (*needs_old_keys)(void *ctx, struct group_id group);
    void *ctx;
    const char *mutant; /* See base/mutation.h. */
};

struct raft;
struct raft_info;
struct raft_msg;
struct store_export;

/* A group id with this bit set names the temporary store in which a MODE multi replica
 * merges its data with another replica's full state (multi/replication/site_transfer.c). No real group
 * has such an id. */
#define SHARD_GROUP_TEMPORARY UINT32_C(0x80000000)

/* Creates a replica from its checkpoint in the storage engine. Without a checkpoint the
 * replica is empty and waits for a leader's snapshot or log. Next, call shard_restore_wal_record()
 * for each recovered WAL record in order, and then shard_start(). */
struct shard *shard_new(const struct shard_config *config, struct instant now);
/* Makes this replica one of the initial voters of a new group. Each of them starts at log
 * index 1 with the same membership `config`. If `first` is true, the replica starts an
 * election immediately; the other voters wait for that election.
 *
 * In MODE multi each replica has a local group of which it is the only voter. There,
 * `first` means that the other replicas have no data either. Otherwise the replica must
 * catch up before serving. */
void shard_bootstrap(struct shard *s, const struct raft_config *config, uint32_t epoch, bool first);
/* Replays one WAL record of this group during startup. */
void shard_restore_wal_record(struct shard *s, const struct wal_record *record);
/* Marks the replica as needing repair because its log may lack entries (wal_out.corrupt_ranges). */
void shard_mark_needs_repair(struct shard *s);
/* Returns whether the replica's need for repair survives a restart. In MODE multi it does not. */
bool shard_has_durable_repair_state(const struct shard *s);
/* Logs a need for repair immediately, instead of at the end of the event loop iteration. */
void shard_save_repair_state(struct shard *s, struct wal *wal);
/* Appends the Raft hard state (term and vote) of a replica that is about to be removed.
 * Appends nothing if the replica does not know that state. */
void shard_save_hard_state(const struct shard *s, struct buf *out);
/* Restores the Raft term and vote that shard_save_hard_state() saved when this server's earlier
 * replica of the shard was removed. Call this before shard_restore_wal_record(). If `hard_state` is
 * empty or malformed, the replica is marked as needing repair. */
void shard_restore_hard_state(struct shard *s, struct bytes hard_state);
/* Returns whether the checkpoint proves that this replica had a log although none was
 * recovered. Call it after the last shard_restore_wal_record(). */
bool shard_is_log_missing(const struct shard *s);
/* Ends recovery and starts the replica. */
void shard_start(struct shard *s, struct instant now);
/* Applies the whole log to the store, including uncommitted entries, but stops before the final
 * entry of a resharding, which deletes all keys. `sennit recover` calls this instead of
 * shard_start() (src/server/recover.c). The replica cannot serve afterwards. */
void shard_replay_entire_log(struct shard *s);
/* Appends the data that a checkpoint stores beside the keys: the Raft membership and, in
 * MODE multi, the replica's version vector. */
void shard_encode_checkpoint_extra(struct shard *s, const struct raft_config *config,
                                   struct buf *out);
/* Replaces shard_config.counts, the counters that the replica updates. */
void shard_set_counts(struct shard *s, struct shard_counts *counts);
/* Frees the replica's memory. The data on disk is unchanged. */
void shard_free(struct shard *s);

/* ---- requests ---- */
enum { SHARD_REQUEST_ID_MAX = 128 };

/* A request to evaluate: one command, or the commands of an EXEC. */
struct shard_request {
    /* The `n_commands` commands. Their changes form one log entry. */
    const struct command *const *commands;
    const struct bytes *const *args;
    const uint32_t *n_args;
    uint32_t n_commands;
    /* Watched keys, which must be unchanged for EXEC to run. */
    const struct shard_watch *watches;
    uint32_t n_watches;
    /* If `arrays_block` is not NULL, the request is large, and these blocks hold the arrays above
     * and the strings that they point to. An evaluation in steps then needs no copy. */
    struct block *arrays_block, *strings_block;
    /* Id from CLIENT REQUEST, at most SHARD_REQUEST_ID_MAX bytes; empty if none. */
    struct bytes request_id;
    /* The reply must reflect the log up to this position. With watched keys, this is the
     * position that WATCH saw. If a failover has discarded that position, all watched
     * keys count as changed. */
    struct shard_position position;
    struct wall_time now;
    /* Current monotonic time, used to check whether leases have ended. If 0, the time of
     * the shard's last event is used. */
    struct instant monotonic_now;
    /* The receive buffer that contains the arguments, if the shard may keep a reference
     * to that buffer; otherwise NULL. The shard can then build the log entry for a large
     * value inside the buffer, without copying the value. To do so, the shard may
     * overwrite the bytes between offset `borrowed_offset` and the value. */
    struct block *borrowed_block;
    size_t borrowed_offset;
    /* Lets the reply refer to one large value instead of copying it; may be NULL. */
    struct external_section *external;
    /* The state of verifying that large value's checksums (store/readers/verification.h). If a new
     * verification is needed, the shard stores it here and refuses the request with SHARD_BUSY. If
     * this field is NULL, the shard only refuses. */
    struct value_verification **verification;
    /* Unless `fits` is NULL, the shard calls it before logging a write that has a large reply and
     * can still be undone. If the result is false, the write is refused with SHARD_BUSY. */
    struct shard_reply_space {
        bool (*fits)(const void *ctx, uint64_t bytes);
        const void *ctx;
    } reply_space;
    /* If not NULL, the request may be refused with SHARD_FETCHING (fetch.h). */
    struct shard_fetch_wait *fetch;
    /* Collects the messages that the request's PUBLISH commands send. The buffer outbox->messages
     * must be empty when the request is passed to the shard. */
    const struct pubsub_outbox *outbox;
    /* The permissions of the client's user (data/caller.h). NULL for an unrestricted
     * user. */
    const struct caller_permissions *caller;
    struct usage_table *usage; /* Records the commands (data/usage/usage.h). May be NULL. */
    struct notifications_writer writer;
    /* Reply like EXEC: with an array of replies, or with null if a watched key has
     * changed. */
    bool is_exec;
    bool is_import;   /* The client has sent CLIENT IMPORT ON (mirror.h). */
    uint8_t pressure; /* Bits of enum shard_pressure. */
    bool log_full;    /* The disk has no space for the WAL: refuse all writes. */
    /* Applies only if `log_full` is set: a little disk space is left, so refuse only
     * commands that may add data (CF_DENYOOM). */
    bool log_low;
    bool log_behind;      /* Too much of the WAL is waiting for the disk: all writes wait. */
    bool no_touch;        /* CLIENT NO-TOUCH: reads do not count as accesses to keys. */
    bool is_clock_skewed; /* This server's clock is wrong: refuse last-writer-wins writes. */
    /* MODE paxos: run this read as a write that changes nothing, which makes a majority
     * agree on the state that is read. This is needed, for example, when the other
     * replicas have repeatedly disagreed with the read's result. */
    bool read_as_write;
    enum policy_read read;
    /* An id that the caller chooses for the request. If the request is refused because of
     * locked keys (SHARD_KEYS_LOCKED), shard_next_wakeup() returns this id when the request may be
     * retried. 0 if the caller will not retry. */
    uint64_t ticket;
    /* The caller retries the request after SHARD_BUSY, always with the same nonzero ticket. The
     * replica may then evaluate the request in steps (steps.h). */
    bool may_run_in_steps;
    /* The request is this shard's part of a cross-shard read, and `watches` lists its keys. The
     * reply starts with a u64 for how many nanoseconds all keys have been unchanged, and a u64 with
     * each key's change index. */
    bool is_txn_read;
    bool skips_lock_queue; /* The caller does not retry after SHARD_KEYS_LOCKED. */
    /* The request is this shard's part of a cross-shard transaction and is to be prepared
     * (txn/txn.h). `expected_replies`, `origins` and `txn_fingerprint` apply only to such
     * requests. */
    bool is_cross_shard;
    /* The replies that the coordinator expects from commands of this request, because it
     * based other shards' commands on them. Each is encoded as a u32 command index and
     * the reply as a blob. */
    struct bytes expected_replies;
    /* The transaction's reservation of keys (txn/reservation.h), or NULL. */
    const struct reservation_request *reservation;
    /* One blob per command, used for keyspace events. If the transaction's coordinator
     * derived the command from another client command, such as DEL from RENAME, the blob
     * is that client command's name. Otherwise the blob is empty. */
    struct bytes origins;
    /* If the request has a `request_id`: a hash of the commands of the whole transaction, which
     * detects the reuse of the id for other commands. */
    uint64_t txn_fingerprint;
    /* The error that LOCK and FENCE get in this keyspace; ERROR_NONE if locks are
     * supported. */
    enum error_code lock_error;
    /* Time at which the request first arrived, if that was before `monotonic_now`; otherwise 0.
     * Limits on waiting count from this time. */
    struct instant arrived_at;
    /* The requests that already wait for each lock: maps shard_lock_wait.wakeup_id to a struct
     * shard_lock_queue. NULL if this request is first in its queue or no request waits. */
    const struct hmap *lock_queues;
};

/* A watched key and the log index of its last change at the time of the WATCH. */
struct shard_watch {
    struct bytes key;
    struct log_index change;
};

/* Changes shard_config.hotkeys. */
void shard_set_hotkeys(struct shard *s, struct hotkeys *hotkeys);
/* Returns the number of commands that this replica has evaluated since it was started. */
uint64_t shard_command_count(const struct shard *s);
/* Returns whether the shard is evaluating the request with this ticket in steps, so that a retry
 * would be refused. */
bool shard_is_evaluating(const struct shard *s, uint64_t ticket);
/* Returns whether that evaluation has run all commands, so that a retry completes the request. */
bool shard_awaits_retry(const struct shard *s, uint64_t ticket);
/* Returns whether a large request must wait, because another one is running or has just ended. */
bool shard_delays_large_requests(const struct shard *s);
/* Undoes the evaluation that is running in steps, if there is one. */
void shard_cancel_evaluation(struct shard *s);
/* Evaluates a request on the leader's newest state. Appends the replies to `reply` and
 * sets the `condition` for sending them. Any result other than SHARD_ACCEPTED means that
 * nothing was changed or appended. */
MUST_USE enum shard_refusal shard_run_request(struct shard *s, const struct shard_request *request,
                                              struct reply *reply,
                                              struct shard_reply_condition *condition);
/* Returns SHARD_ACCEPTED if the shard would accept `request` as a write now, and otherwise
 * the reason for refusing it. The request's keys are not checked. */
MUST_USE enum shard_refusal shard_check_can_write(const struct shard *s,
                                                  const struct shard_request *request);

/* ---- waiting for locks ----
 *
 * LOCK ACQUIRE is refused with SHARD_AWAITS_LOCK if it has to wait. The caller retries the
 * request when shard_next_wakeup() returns the value that the request waits for, or when the
 * wait times out. The caller queues parked requests in arrival order, and new requests
 * must not overtake them.
 *
 * A request that is refused with SHARD_KEYS_LOCKED waits until shard_next_wakeup() returns its
 * ticket. The shard itself queues these requests, per key. The caller must therefore call
 * shard_cancel_key_wait() when such a request ends, or waits for a fenced lock or reply memory. */
struct shard_lock_wait {
    /* Hash of the awaited lock's name. A collision only causes a needless retry. */
    uint64_t wakeup_id;
    struct instant until;
};
/* Describes the last LOCK ACQUIRE that was refused with SHARD_AWAITS_LOCK: returns what that
 * request waits for, usually a lock, and when the wait ends. */
struct shard_lock_wait shard_last_lock_wait(const struct shard *s);
/* Sets `wakeup_id` to the next reason to retry waiting requests: either the hash of a released
 * lock, or the shard_request.ticket of a request whose keys are no longer locked. Returns false if
 * there is none. Call this in each event loop iteration until it returns false. */
MUST_USE bool shard_next_wakeup(struct shard *s, uint64_t *wakeup_id);
/* Removes the request with this shard_request.ticket from the queues for keys that
 * transactions have locked, so that later requests can proceed. Returns false if the request was in
 * no such queue. */
bool shard_cancel_key_wait(struct shard *s, uint64_t ticket);
/* Returns the WAIT argument of a LOCK ACQUIRE command in ms, or 0 for other commands. */
uint64_t shard_lock_wait_ms(const struct command *command, const struct bytes *args,
                            uint32_t n_args);
/* Returns the number of held locks. Only the leader tracks this number. */
uint64_t shard_count_locks(const struct shard *s);

/* ---- blocking commands on the leader (src/route/blocking/waiters.h) ---- */
/* Returns the refusal that shard_run_request() would give if the request's keys cannot be
 * accessed now, otherwise SHARD_ACCEPTED. Evaluates nothing. */
MUST_USE enum shard_refusal shard_check_can_run(struct shard *s,
                                                const struct shard_request *request);
/* Returns a read-only view of the leader's data, valid until the next call on the shard.
 * The view may contain uncommitted data, which must not be sent to a client. */
const struct view *shard_uncommitted_view(struct shard *s, struct wall_time now);
/* Returns false while shard_uncommitted_view() must not be called, because a MODE multi replica has
 * applied only a part of an entry or is replacing its store. */
bool shard_has_uncommitted_view(const struct shard *s);
/* Returns the reason why the blocking command `q` may not wait in this keyspace, or ERROR_NONE. */
enum error_code shard_blocking_refusal(struct shard *s, const struct shard_request *q);
typedef void shard_staged_fn(void *ctx, const struct effect *e);
/* Calls `staged` for each change that the leader logs from now on, before the change is
 * committed. Blocking commands such as BLPOP use this to notice new data. Writes of
 * string values need not be reported. EFFECT_FLUSH means that any key may have changed. Pass NULL
 * to stop. */
void shard_set_staged_callback(struct shard *s, shard_staged_fn *staged, void *ctx);
/* Returns whether the shard has already executed a request with this CLIENT REQUEST id. Returns
 * false for an empty id. */
bool shard_has_request_id(const struct shard *s, struct bytes request_id);

/* Sets what reads on a follower see from now on. Normally that is the applied state. With
 * READ_ANY under ACK async, reads also see the uncommitted entries that the leader has
 * sent (uncommitted_reads.c). */
void shard_set_read_visibility(struct shard *s, enum policy_read read);
/* Returns the last log index that reads on this follower see. */
struct log_index shard_visible_index(const struct shard *s);
/* Evaluates a read on this replica, whether or not it leads. The caller must ensure that
 * the state is recent enough. Returns false, with no reply written, if the read has to
 * wait or its keys are moving to another keyspace. */
MUST_USE bool shard_read_locally(struct shard *s, const struct shard_request *request,
                                 struct reply *reply);
/* Returns whether a key of the request has expired by this server's clock while the
 * removal is not yet logged. Only a leader may report such a key as absent. */
bool shard_request_has_expired_key(struct shard *s, const struct shard_request *request);
/* A value for shard_watch.change that matches no log index, so that EXEC treats the
 * watched key as changed. */
#define SHARD_CHANGE_NEVER UINT64_MAX
/* A flag in shard_watch.change for an absent key. The other bits are the log index of the
 * shard's last delete of any key. If that index is unchanged later, the key cannot have
 * been created and deleted in between. */
#define SHARD_CHANGE_ABSENT (UINT64_C(1) << 63)
/* Executes WATCH on the leader. For each key in request->watches, appends a u64 to `changes`: the
 * log index of the key's last change, or a SHARD_CHANGE_ABSENT value. request->position is the
 * position that the client's earlier WATCH commands saw. If a failover has discarded that
 * position, every result is SHARD_CHANGE_NEVER. */
MUST_USE enum shard_refusal shard_watch(struct shard *s, const struct shard_request *request,
                                        struct buf *changes,
                                        struct shard_reply_condition *condition);
/* Returns, in ns, a lower bound on how long a key has been unchanged and free of
 * transaction locks. `*change` is the index of the key's last change; a 0 is replaced by
 * a SHARD_CHANGE_ABSENT value. Call this only on the leader. */
uint64_t shard_key_unchanged_ns(const struct shard *s, struct log_index *change);
/* Proposes already encoded effects as one entry on the leader, for example changes of the
 * cluster metadata. */
MUST_USE enum shard_refusal shard_propose_effects(struct shard *s, struct bytes effects,
                                                  struct shard_reply_condition *condition);
/* Returns whether a reply condition is met, is still pending, or can never be met. */
enum shard_condition_state shard_check_reply_condition(
    const struct shard *s, const struct shard_reply_condition *condition);
/* Releases a reply condition that the caller no longer waits for. */
void shard_release_reply_condition(struct shard *s, const struct shard_reply_condition *condition);

/* Returns the position of the entry at `index`. If that entry is no longer in memory,
 * returns a later position. */
struct shard_position shard_position_at(const struct shard *s, struct log_index index);
/* Returns whether this replica has reached a position, may still reach it, or never
 * will. */
enum shard_position_state shard_check_position(const struct shard *s,
                                               const struct shard_position *p);

/* ---- closed prefixes (closed_prefix.c) ----
 *
 * Creating a keyspace takes a key prefix away from the `default` keyspace, and dropping
 * it gives the prefix back. Servers learn of the change at different times. So a shard
 * that loses keys first "closes" their prefix by an entry in the shard's log. From then
 * on the shard refuses requests for those keys, even if they were routed with old
 * metadata.
 *
 * A name stands for the prefix that meta_key_prefix() extracts. The empty name closes the
 * whole shard. */
enum shard_close_level {
    CLOSE_NONE = 0,
    CLOSE_WRITES, /* Writes are refused while the existing keys are counted. */
    /* Reads are refused too, because the keys belong, or will soon belong, to another
     * shard. */
    CLOSE_ALL,
    CLOSE_LEVEL_END,
};
struct shard_closed_prefix {
    uint32_t keyspace; /* The keyspace whose creation or removal closed the prefix. */
    enum shard_close_level level;
    struct log_index change;
};
/* Looks up whether the shard refuses keys with the prefix `name`, including uncommitted
 * changes. If so, fills in `out` and returns true. */
bool shard_find_closed_prefix(struct shard *s, struct bytes name, struct shard_closed_prefix *out);
/* Iterates over the key prefixes that the shard refuses, and returns false at the end.
 * Start with `place` and `skip` set to 0, and do not call shard_close_prefix() during the
 * iteration. `name` is valid until the next call.
 * Unless `is_deferred` is NULL, does not wait for the disk, like store_try_walk(). */
bool shard_next_closed_prefix(struct shard *s, struct key_position *place, uint32_t *skip,
                              struct bytes *name, struct shard_closed_prefix *out,
                              bool *is_deferred);
/* Logs one entry that makes the shard refuse keys with the prefix `name`, or serve them
 * again if `level` is CLOSE_NONE. */
MUST_USE enum shard_refusal shard_close_prefix(struct shard *s, struct bytes name,
                                               uint32_t keyspace, enum shard_close_level level);

/* Progress of shard_count_prefix(). Zero the struct before the first call. */
struct shard_prefix_count {
    /* Position in the store's key order at which the next call continues counting. */
    struct key_position place;
    uint64_t keys, expired; /* Live keys, and expired keys whose removal is not yet logged. */
    bool done;
};
/* Continues to count the keys with the prefix `name`, including uncommitted ones. One
 * call visits about `steps` keys. */
void shard_count_prefix(struct shard *s, struct bytes name, struct wall_time now, uint32_t steps,
                        struct shard_prefix_count *c);

/* Asks the leader for its commit index (Raft ReadIndex), and returns the number of this
 * round for shard_check_read_index(). Call this on a follower. */
uint64_t shard_request_read_index(struct shard *s, struct instant now);
/* Returns CONDITION_MET once the leader has replied to the ReadIndex request `round` and
 * this follower has applied the leader's commit index. Returns CONDITION_LOST if the
 * leader refused the request. */
enum shard_condition_state shard_check_read_index(const struct shard *s, uint64_t round);
/* Returns the index of the last applied entry. */
struct log_index shard_applied_index(const struct shard *s);
/* Returns whether this replica has every write that was acknowledged at least
 * `lag_max_ns` ago (see Lag in raft.h). This is always true on a leader. */
bool shard_is_within_lag(const struct shard *s, struct instant now, uint64_t lag_max_ns);
/* Returns whether this replica has again applied every log entry that it may have applied
 * before the server's last restart. */
bool shard_has_reapplied_log(const struct shard *s);
/* Returns, for WAIT, how many other replicas (including learners) have the entry at `p`.
 * An entry counts once synced, or once written under DURABILITY memory. */
uint32_t shard_count_acked_replicas(const struct shard *s, const struct shard_position *p);
/* Asks followers to acknowledge immediately instead of delaying, because a client is
 * waiting for replication. */
void shard_request_immediate_acks(struct shard *s);

/* ---- MODE multi replicas, called sites in the code (multi/site.h) ----
 *
 * Each replica is the only member of a local Raft group. These functions connect a
 * replica to the other replicas of the shard. */

/* Returns the replica's mode, for BY_MODE(). */
enum mode_column shard_column(const struct shard *s);
/* Returns whether the mode of the replica has the capability. */
static inline bool shard_has_capability(const struct shard *s, enum capability capability)
{
    return (shard_column(s) & (unsigned)capability) != 0;
}
/* Returns whether the mode lacks CAPABILITY_LEADER. Such a replica is the only voter of a local
 * Raft group, which serves as its log. */
static inline bool shard_is_leaderless(const struct shard *s)
{
    return !shard_has_capability(s, CAPABILITY_LEADER);
}
/* Returns whether a graceful stop should wait, because a reachable replica is missing a write from
 * before the time `before`. That write would be unavailable until the restart. */
bool shard_delays_stop(struct shard *s, struct instant before, struct instant now,
                       struct wall_time wall);
/* Sets the options of a MODE multi or MODE paxos keyspace. The first call, made before
 * shard_bootstrap(), puts a new replica into that mode. */
void shard_set_policy(struct shard *s, const struct policy *p);
/* Returns a position that covers all data of this MODE multi replica. A SESSION client
 * that moves to another replica waits there for this position. */
struct shard_position shard_session_position(struct shard *s);
/* Sets the list of a MODE multi shard's replicas, including this one, and the list's
 * version. The call may be repeated with the same list. A leaving server stays on the
 * list until no replica needs its writes. */
void shard_set_sites(struct shard *s, uint64_t version, const struct server_id *ids, uint32_t n);
/* Returns whether this MODE multi replica has received all writes of the leaving server
 * `leaver`, and `leaver` accepts no new writes. */
bool shard_has_all_writes_of(const struct shard *s, struct server_id leaver);
/* Returns whether all MODE multi replicas in `ids` have caught up enough to serve.
 * Another replica counts as ready only if it also uses the list of replicas that was last
 * passed to shard_set_sites(). This replica counts as ready once it has caught up, even if
 * the list changes later. */
bool shard_are_sites_ready(const struct shard *s, const struct server_id *ids, uint32_t n);
/* Processes a message from another replica in MODE multi or MODE paxos. Returns false if the
 * message is malformed. `has_space` says whether the WAL and memory have space for other servers'
 * writes. */
MUST_USE bool shard_receive_leaderless(struct shard *s, struct server_id from, struct bytes body,
                                       struct block *block, bool has_space, struct instant now,
                                       struct wall_time wall);

/* Gets the replication status of the i-th other replica of a MODE multi shard. Returns
 * false if there is no such replica. */
bool shard_get_site_status(struct shard *s, uint32_t i, struct instant now, struct wall_time wall,
                           struct causal_peer_status *out);
/* Sets `from` to the server of the i-th other replica of a MODE multi shard, and `ns` to how
 * long this replica has been missing a write that the other replica reported, or to 0.
 * Returns false if there is no such replica. */
bool shard_missing_writes(const struct shard *s, uint32_t i, struct instant now,
                          struct server_id *from, uint64_t *ns);
struct shard_site_stats {
    /* Approximate number of keys whose tombstones or expired data await removal. Counting
     * stops at the `count_max` argument of shard_get_site_stats(). Such data is kept until
     * every replica has received the delete or last write. */
    uint64_t n_tombstones;
    /* How long the oldest key counted in `n_tombstones` has been awaiting removal. */
    uint64_t oldest_tombstone_ms;
    /* The replica whose lack of progress delays the removal of tombstones; 0 if none. */
    struct server_id waits_for;
    /* Conflicts since startup, and in the last minute. */
    uint64_t conflicts, recent_conflicts;
};
/* Returns this MODE multi replica's tombstone and conflict statistics. Stops counting the
 * keys that await removal at `count_max`. */
struct shard_site_stats shard_get_site_stats(struct shard *s, struct wall_time now,
                                             uint64_t count_max);

/* ---- MODE paxos acceptors (paxos/acceptor.h) ---- */
/* Starts to acquire the hash slot of a key that a queued request will write. Returns
 * false if this replica cannot write now. */
bool shard_acquire_slot_early(struct shard *s, struct bytes key, struct instant now);
/* Sets the Paxos members. During a membership change a quorum also needs a majority of
 * `old`. */
void shard_set_paxos_members(struct shard *s, uint64_t epoch, const struct server_id *ids,
                             uint32_t n, const struct server_id *old, uint32_t n_old);
/* Shard-level wrappers of paxos_pause_writes() and paxos_has_pending_writes(). */
bool shard_pause_writes(struct shard *s, uint64_t epoch, bool has_old);
bool shard_has_pending_writes(const struct shard *s);
/* Stores the current members in `ids` and returns their number. Returns 0 during a
 * membership change. */
uint32_t shard_get_paxos_members(const struct shard *s, struct server_id ids[PAXOS_MEMBERS_MAX]);
/* Returns the acceptor's Paxos status and counters. */
struct paxos_info shard_paxos_info(const struct shard *s, struct instant now);
/* Returns whether this replica has every write that was acknowledged before `since`. If
 * not, the replica fetches the missing writes in the following event loop iterations. */
bool shard_has_caught_up(struct shard *s, struct instant since);
/* Returns whether a MODE paxos replica may still lack writes from before its start. */
bool shard_awaits_first_resync(const struct shard *s);
/* Returns whether a MODE paxos replica is able to fetch the writes that it has missed. */
bool shard_can_resync_slots(const struct shard *s);
/* Returns whether a MODE paxos replica with waiters should call shard_resync_slots() now. */
bool shard_is_slot_resync_due(const struct shard *s, struct instant now);
/* Starts to fetch the missed writes of the hash slots from `first` to `last` that have a bit in the
 * bitmap `slots`. The callback of shard_set_staged_callback() receives the changes. */
void shard_resync_slots(struct shard *s, uint32_t first, uint32_t last, const uint8_t *slots,
                        struct instant now);
/* Returns ERROR_NONE if the blocking command `q` may wait for an element of this type.
 * Call this before shard_has_request_id() and shard_confirm_keys(). */
enum error_code shard_check_can_block(struct shard *s, const struct shard_request *q,
                                      enum item_type type);
/* Sets `condition` to wait until a majority confirms this replica's state of the keys of
 * the command `q`. The command is not evaluated. */
enum shard_refusal shard_confirm_keys(struct shard *s, const struct shard_request *q,
                                      struct shard_reply_condition *condition);
/* Starts a sweep, in which this server acquires each hash slot from `first` to `last`.
 * Afterwards this server and a majority of the members have every write that was agreed
 * before the sweep. A membership change cancels the sweep. Returns the sweep's number for
 * shard_is_slot_sweep_done(). */
uint64_t shard_start_slot_sweep(struct shard *s, uint32_t first, uint32_t last);
/* Returns whether the pass over the hash slots that shard_start_slot_sweep() started with this
 * number, or a later one, has completed. */
bool shard_is_slot_sweep_done(const struct shard *s, uint64_t sweep);
/* Returns whether this MODE paxos replica is still acquiring the hash slots that
 * shard_start_slot_sweep() asked for. */
bool shard_is_sweeping_slots(const struct shard *s);

/* ---- maintenance, events and output ---- */
/* Proposes the removal of some expired keys and old request ids. Call this periodically
 * on the leader. Returns true if the call made progress or more work is due. */
bool shard_remove_expired(struct shard *s, struct wall_time now, struct instant at);
/* Returns whether the last log entry of shard_remove_expired() reached its size limit, so that
 * more cleanup remains. The caller should then call shard_remove_expired() again as soon as that
 * entry is committed. */
bool shard_has_cleanup_backlog(const struct shard *s);
/* Returns the number of the shard's internal records other than locks and Paxos state.
 * These are mainly request ids and closed key prefixes. While any exist, the server must
 * call shard_remove_expired() to remove old request ids, even if no key has a TTL. */
uint64_t shard_count_dedup_items(const struct shard *s);
/* Returns the error for a client's write to a mirror or an import's write to another shard
 * (mirror.h), or ERROR_NONE. A client's script may run in a mirror, where its write
 * commands fail. */
enum error_code shard_mirror_refusal(const struct shard *s, const struct shard_request *q);
/* Returns whether a background job of the storage engine, such as a checkpoint, is
 * running for this shard. */
bool shard_has_storage_job(const struct shard *s);
/* Returns whether this shard is waiting for a WAL write or sync. */
bool shard_is_syncing(const struct shard *s);

/* Processes a Raft message from another replica. Returns false if the message is
 * malformed. */
bool shard_receive_raft(struct shard *s, const struct raft_msg *m, struct instant now);
/* shard_on_messages_dropped(), shard_on_peer_lost(), shard_on_peer_up(),
 * shard_on_peer_unreachable() and shard_on_leader_wake() report a change in the connection to a
 * peer. Idle groups send no heartbeats and rely on these events (raft.h). Each function returns
 * true if the event concerns this shard; the caller must then call shard_end_iteration().
 * shard_on_messages_dropped() reports that this server dropped messages to the peer. */
bool shard_on_messages_dropped(struct shard *s, struct server_id peer, struct instant now);
bool shard_on_peer_lost(struct shard *s, struct server_id peer, struct instant now);
bool shard_on_peer_up(struct shard *s, struct server_id peer, struct instant now);
bool shard_on_peer_unreachable(struct shard *s, struct server_id peer, struct instant now);
bool shard_on_leader_wake(struct shard *s, struct server_id leader, struct instant now);
/* Reports that the server `peer` hangs (peer/hang.h). Returns true if `peer` leads this shard; the
 * caller must then call shard_end_iteration(). */
bool shard_on_peer_hung(struct shard *s, struct server_id peer, struct instant now);
/* Returns whether the replica has applied only a part of a large entry. A follower cannot
 * serve reads then. */
bool shard_has_partial_entry(const struct shard *s);
/* Delays by `ns` the timeouts that wait for the server `busy`. See raft_postpone_timers(). */
void shard_postpone_timers(struct shard *s, struct server_id busy, uint64_t ns, struct instant now);
/* Reports that the WAL is synced up to `durable` and written up to `written`. `has_progressed`
 * means that the disk has made progress since the last call, possibly only for other shards. */
void shard_on_wal_durable(struct shard *s, struct lsn durable, struct lsn written,
                          bool has_progressed, struct instant now);
/* Advances the shard's time and fires its Raft timers. */
void shard_tick(struct shard *s, struct instant now, struct wall_time wall);
/* Reports the end of the storage job from shard_out.job. `error` is 0 on success. */
void shard_on_job_done(struct shard *s, struct kv_job *job, int error, struct instant now);
/* Returns whether `job` is this shard's running storage job. */
bool shard_owns_job(const struct shard *s, const struct kv_job *job);
/* Delivers the log entries that shard_out.load asked for. */
void shard_on_entries_loaded(struct shard *s, const struct wal_read_result *done,
                             struct instant now);
/* Requests a membership change. If the change removes this leader, the leader first logs
 * the locks' remaining times (replica/lock_handoff.c), and shard_raft_status() reports
 * `transferring` meanwhile. The caller must then request the change again. */
void shard_change_config(struct shard *s, const struct raft_config *next, struct instant now);
/* Transfers leadership to `to` after logging the locks' remaining times. If `to` is 0,
 * the most up-to-date voter is chosen. */
void shard_transfer_leadership(struct shard *s, struct server_id to, struct instant now);
/* Makes the next iteration log the commit index, which the next startup uses. Call this
 * before shutdown. */
void shard_log_commit_index(struct shard *s);
/* Converts a WAL record to a Raft entry. Returns false if the record is not an entry. */
bool shard_decode_wal_entry(const struct wal_record *record, struct raft_entry *out);
/* Reports a new epoch that the meta shard has started (see Epochs in raft.h). Leaders of
 * older epochs are refused from now on. */
void shard_fence_older_epochs(struct shard *s, uint32_t epoch, struct instant now);
/* Completes a forced failover: makes this replica the leader without an election, with
 * the membership `config`. `epoch` numbers the forced failover (see Epochs in raft.h). */
void shard_force_failover(struct shard *s, uint32_t epoch, const struct raft_config *config,
                          struct instant now);
/* Requests a checkpoint, so that the log can be truncated. */
void shard_request_checkpoint(struct shard *s);
/* Requests a digest: a hash of all data applied so far, with which replicas can be
 * compared. The shard writes a checkpoint and then hashes that checkpoint. Poll
 * shard_get_digest() for the result. */
void shard_request_digest(struct shard *s);
/* Gets the hash of the shard's data that shard_request_digest() requested. Returns false if
 * the hash has not been computed yet. */
bool shard_get_digest(const struct shard *s, struct store_digest *out);
/* Opens the last checkpoint for a backup. Returns NULL if there is no checkpoint. */
struct store_export *shard_open_export(struct shard *s);

/* The outcome of a snapshot that this replica has received, to be written to the server log. */
struct shard_catch_up_report {
    struct server_id from; /* 0 if there is nothing to report. */
    bool failed;           /* Verification failed, and a full snapshot will follow. */
    uint64_t received_bytes, reused_bytes, summary_bytes;
};

/* The output of one event loop iteration, on which the caller must act. */
struct shard_out {
    /* Raft messages to send now. The log records that they depend on are durable. */
    const struct raft_msg *msgs;
    uint32_t n_msgs;
    /* Messages to the other replicas in MODE multi or MODE paxos. */
    const struct causal_msg *leaderless_msgs;
    uint32_t n_leaderless_msgs;
    /* A MODE multi replica whose writes are not accepted because its clock is too far
     * ahead; 0 if none. */
    struct server_id clock_ahead_peer;
    /* A MODE multi replica that sent malformed data; 0 if none. */
    struct server_id malformed_peer;
    struct kv_job *job; /* Storage job to run; NULL if none. */
    /* `job` installs a snapshot that discards uncommitted log entries which a client may
     * have seen acknowledged. The caller must save those entries before running the
     * job. */
    bool discards_entries;
    struct log_comparison with_snapshot; /* Which of the discarded entries the snapshot includes. */
    /* The caller must read the entries in `load` from the WAL and pass them to
     * shard_on_entries_loaded(). */
    bool load_wanted;
    struct raft_load load;
    bool role_changed;
    /* A forced failover has appointed a leader that lacks entries which this replica has
     * committed. The replica has therefore diverged and must be recreated. */
    bool is_diverged;
    /* If `is_diverged` is set, the range of discarded log entries that are no longer in memory.
     * They are missing from `discarded` and must be read from disk. */
    struct log_index diverged_from, diverged_upto;
    /* The shard is idle and sends no Raft heartbeats. The server's own heartbeats stand
     * in for them. */
    bool is_idle;
    /* Entries that were removed from this replica's log although a client may have seen
     * them acknowledged. The caller must save them (see struct raft_out). The array is
     * valid until the end of the next event loop iteration. */
    const struct raft_entry *discarded;
    uint32_t n_discarded;
    /* If false, a leader may still commit some of the `discarded` entries. */
    bool discarded_are_lost;
    /* A replica that was found to have lost entries that it acknowledged; 0 if none. */
    struct server_id peer_with_lost_log;
    struct shard_catch_up_report catch_up_report;
    /* Replies that wait on this shard may now be ready, or have failed. */
    bool progressed;
    bool needs_evict_budget; /* The shard has used half of its allowance (evict/limit.h). */
    /* The WAL may drop this shard's entries up to this index; 0 if that index has not
     * advanced since it was last reported. */
    struct log_index released_index;
    struct instant wake;
};
/* Ends an event loop iteration: appends new records to `wal`, applies committed entries
 * and fills in `out`. `wall` is 0 while the wall-clock time is unknown. Replicas in MODE
 * multi and MODE paxos do not serve until the time is known; MODE multi needs it to
 * timestamp writes. */
void shard_end_iteration(struct shard *s, struct wal *wal, struct instant now,
                         struct wall_time wall, struct shard_out *out);
/* Reports in out->discarded the overwritten log entries that were being held until their
 * replacements are committed. Call this before the replica is deleted. */
void shard_take_discarded(struct shard *s, struct shard_out *out);

/* ---- inspection ---- */
struct group_id shard_group(const struct shard *s);
/* Returns the Raft status. `transferring` is also set while the leader logs the remaining
 * time of each lock in preparation for a leadership transfer. */
struct raft_info shard_raft_status(const struct shard *s);
/* Replies with `error`, filling in `command` and the shard's keyspace as error_format() does. */
void shard_reply_error(struct shard *s, struct reply *reply, enum error_code error,
                       const char *command);
/* Returns how many bytes of bulk data the replica may send to server `to` now. See
 * base/backpressure.h. */
uint64_t shard_send_space(const struct shard *s, struct server_id to);
const struct raft *shard_raft(const struct shard *s);
struct store *shard_store(struct shard *s);
/* Returns the leader's id, or 0 if the leader is unknown. */
struct server_id shard_leader(const struct shard *s);
struct term shard_term(const struct shard *s);
/* Returns a short description of the replica's problem for status output, or NULL if
 * there is none. */
const char *shard_describe_problem(const struct shard *s);
/* Checks the invariants in shard_state.h and aborts if one is violated. */
void shard_check_invariants(const struct shard *s);

/* Returns whether the replica knows of a corrupt record, or is halted. */
bool shard_is_corrupt(const struct shard *s);
/* Returns whether no part of the replica's state can be trusted. */
bool shard_is_halted(const struct shard *s);
/* Returns whether a backup has paused new cross-shard transactions in this shard. */
bool shard_is_held_for_backup(const struct shard *s);

struct shard_seal {
    uint64_t round;
    struct log_index index; /* The entry that wrote the seal, which may be uncommitted. */
    /* The prefix of an ADOPT, or empty if all keys move. The bytes are valid until the
     * next call on the shard. */
    struct bytes prefix;
};

/* A shard's reply to PREPARE. Only TXN_VOTE_YES means that something was prepared. */
enum txn_vote {
    TXN_VOTE_YES = 1,
    /* The request id was already executed; the original replies are returned. */
    TXN_VOTE_DUPLICATE,
    TXN_VOTE_WATCH_CHANGED, /* A watched key has changed. */
    /* The transaction's key locks and changes in this shard together exceed
     * TXN_BYTES_MAX. */
    TXN_VOTE_TOO_LARGE,
    /* This shard's commands failed, for example on a FENCE. The reply is only the
     * error. */
    TXN_VOTE_ERROR,
    /* Other transactions have locked a key. src/route sends this vote, not the shard. */
    TXN_VOTE_KEYS_LOCKED,
    /* A command's reply differs from the one that the coordinator expected
     * (shard_request.expected_replies). All replies are returned. */
    TXN_VOTE_REPLY_DIFFERS,
    /* The reservation that the request asked for is granted. The replies that the
     * commands would give follow, if there are any. */
    TXN_VOTE_RESERVED,
    /* A backup has paused new transactions (backup_hold.h). src/route sends this vote. */
    TXN_VOTE_BACKUP_HOLD,
    /* TXN_VOTE_YES in a reply that ends with the u64 prepare time. src/route sends this vote. */
    TXN_VOTE_YES_AT,
};

enum site_unsent_state {
    UNSENT_NONE = 0,
    UNSENT_SENDING,
    UNSENT_AWAITS_PEER, /* The sending can continue only when another peer is reachable. */
};

/* SPDX-License-Identifier: Apache-2.0 */
/* Functions that the files of src/shard share, grouped by the file that defines them. */
#pragma once

#include "shard/mode.h"
#include "shard/txn/txn.h"

/* ---- closed_prefix.c ---- */
/* Rebuilds the in-memory set of the key prefixes that the shard refuses, after the
 * store's contents were replaced. */
void closed_prefix_rebuild(struct shard *s);
/* Adds a key prefix to the in-memory set of refused prefixes if the effect `e` closes
 * that prefix. */
void closed_prefix_on_effect(struct shard *s, const struct effect *e);
/* Returns whether every key prefix that the store lists as refused ("closed", because the
 * prefix is moving to another keyspace) is also in the in-memory set s->maybe_closed.
 * This is invariant S5 in shard_state.h. */
bool closed_prefix_set_is_valid(const struct shard *s);
/* Returns whether the request uses a key that the shard refuses because its prefix is
 * moving to another keyspace. */
bool closed_prefix_refuses_request(struct shard *s, const struct shard_request *q);
/* Returns whether the shard refuses a read or write of this key because its prefix is
 * moving to another keyspace. */
bool closed_prefix_refuses_key(struct shard *s, struct bytes key, bool writes);

/* ---- txn/txn.c ---- */
void txn_free_state(struct shard *s);
/* Rebuilds the in-memory state of cross-shard transactions from their records in the
 * store, after the store's contents were replaced. */
void txn_rebuild_state(struct shard *s);
/* Updates the in-memory state of cross-shard transactions if the effect `e`, whether
 * committed or not, changes a transaction's record. `inherited` means that an earlier
 * leader logged the effect. */
void txn_on_effect(struct shard *s, struct log_index index, const struct effect *e, bool inherited);
/* Drops the parts of the cross-shard transaction state that are valid for only one leader
 * term, such as the queues of waiting requests. Called when this replica stops
 * leading. */
void txn_on_step_down(struct shard *s);
/* Wakes the waiting requests whose keys are now unlocked, or all waiting requests if
 * `all` is true. */
void txn_wake_waiters(struct shard *s, bool all);
/* Returns whether the request must wait for a transaction's lock on a key, or for earlier
 * requests that wait for the same key. If so, a leader queues the request under
 * q->ticket. */
bool txn_queue_if_blocked(struct shard *s, const struct shard_request *q);
/* Returns whether the request must wait because of cross-shard transactions. This calls
 * txn_queue_if_blocked(), unless the shard has no such transactions and the request is not part
 * of one. */
static inline bool txn_delays_request(struct shard *s, const struct shard_request *q)
{
    return (q->is_cross_shard || s->txns != NULL) && txn_queue_if_blocked(s, q);
}
/* Returns whether a script must wait for a transaction lock on a key that the script did
 * not declare. If so, queues the request. */
bool txn_delays_script_key(struct shard *s, struct bytes key, bool writes);
/* Returns whether a script that lists keys must wait, which is the case while a
 * transaction has a write lock on any key of the shard. If so, queues the request. */
bool txn_delays_all_keys_access(struct shard *s);
/* Returns whether the log entry at `index` applies the writes of a cross-shard
 * transaction that is already committed. Readers need not wait for this entry: if it is
 * lost, the next leader finds the PREPARED record and applies the same writes. */
bool txn_is_commit_entry(const struct shard *s, struct log_index index);
/* Returns whether any prepared transaction has locked the key. */
bool txn_is_key_locked(const struct shard *s, struct bytes key);
/* Returns the time at which this shard prepared the transaction, which must be PREPARED.
 * Returns 0 if that happened below feature level 4, or if the record is corrupt. */
int64_t txn_prepared_ms(struct shard *s, const struct txn_id *id);
/* Returns the earliest commit time that a prepared transaction may get, or INT64_MAX. */
int64_t txn_oldest_prepare_ms(const struct shard *s);

/* ---- entry_time.c ---- */
static inline bool shard_is_time_agreed(const struct shard *s)
{
    return s->config.is_time_agreed == NULL || *s->config.is_time_agreed;
}

/* Ensures that the times of the current and later log entries are not before `now`. */
static inline void entry_time_advance(struct shard *s, struct wall_time now)
{
    if (now.ms > s->next_entry.time.ms) s->next_entry.time = now;
    if (now.ms > s->commit_clock.next_ms && shard_is_time_agreed(s))
        s->commit_clock.next_ms = now.ms;
}

/* ---- expiry.c ---- */
/* A log entry of background cleanup changes at most about this many items. */
enum { EXPIRY_STAGED_PER_ENTRY_MAX = 200 };
/* Logs the removal of the B+tree pages that deleted collections (hashes, lists, ...) have
 * left behind. Stops once the store has `staged_max` items with uncommitted changes. */
void expiry_sweep_dead_pages(struct shard *s, uint64_t staged_max);
/* Finds a deleted collection that still has pages. After a temporary disk error, returns false and
 * requests another cleanup. */
bool expiry_find_deleted_tree(struct shard *s, struct bytes *key);

/* ---- notifications.c ---- */
/* Starts or restarts collecting keyspace events for an evaluation. */
static inline void notifications_begin(struct shard *s)
{
    struct notifications *n = s->config.notifications;

    s->notify.events = n != NULL && n->events.flags != 0 ? &n->events : NULL;
    if (UNLIKELY(s->notify.events != NULL)) s->notify.events->out.len = 0;
}
/* Queues the keyspace events of the current request. If `wrote` is true, they are
 * published after the current log entry is committed. Otherwise they wait only for
 * earlier events. */
void notifications_queue_events(struct shard *s, bool wrote);
/* Returns whether changed keys must be recorded for client-side caching. */
static inline bool notifications_is_tracking(const struct shard *s)
{
    return UNLIKELY(s->config.notifications != NULL && s->config.notifications->is_tracking);
}
/* Records the key of an effect as changed. Call this only if
 * notifications_is_tracking(). */
void notifications_record_change(struct shard *s, const struct effect *e);
/* Records that a key with a TTL was read, so that its expiry invalidates client caches.
 * Call this only if notifications_is_tracking(). */
void notifications_track_expiry(struct shard *s, struct bytes key, int64_t expires_at_ms);

/* ---- txn/backup_hold.c ---- */
/* Cancels this shard's part in a multi-shard backup, if there is one, so that
 * transactions can be prepared again. */
void backup_hold_end(struct shard *s);
/* Returns whether the memtable must be frozen now for a backup. */
bool backup_hold_needs_freeze(const struct shard *s);
/* Opens the checkpoint that was just written for reading, if a backup waits for it. */
void backup_hold_open_export(struct shard *s);

/* ---- checkpoint.c ---- */
/* Requests a checkpoint of an idle shard if that would free enough memory. */
void checkpoint_on_idle(struct shard *s);
/* Starts the shard's next storage job if one is due: writing a checkpoint, hashing a
 * checkpoint (digest), or deleting obsolete data from the storage engine. */
void checkpoint_on_iteration(struct shard *s, const struct wal *wal, struct shard_out *out);
/* Handles the end of a checkpoint job. */
void checkpoint_on_job_done(struct shard *s, int error);
/* Returns the index up to which the log may be truncated. */
struct log_index shard_log_truncation_limit(const struct shard *s);

/* ---- snapshot_transfer.c ---- */
/* Starts to send a snapshot to a follower, after writing a checkpoint if none exists. */
void transfer_start_sending(struct shard *s, struct server_id to);
/* Starts the snapshot transfers to followers that were waiting for a checkpoint to be
 * written. */
void transfer_on_checkpoint_ready(struct shard *s);
/* Handles a follower's reply to a snapshot piece. Returns false if the reply is
 * malformed. */
bool transfer_on_reply(struct shard *s, const struct raft_msg *m);
/* Handles a lost connection to `peer`. Rewinds the snapshot transfer to that peer to the
 * last acknowledged byte, or ends the transfer if this replica no longer leads. */
void transfer_on_peer_lost(struct shard *s, struct server_id peer);
/* Queues the snapshot pieces that may be sent now. */
void transfer_on_iteration(struct shard *s);
/* Handles a snapshot piece from the leader. Returns false if the piece is malformed. */
bool transfer_on_piece(struct shard *s, const struct raft_msg *m);
/* Handles a snapshot piece that this replica does not accept. */
void transfer_on_unneeded_piece(struct shard *s, const struct raft_msg *m);
/* Takes `bytes` from the server's rate limit. Returns false if the data must wait. */
bool transfer_consume_rate(struct shard *s, uint64_t bytes);
/* Returns a reply to the snapshot `base` from the server `to`. */
struct raft_msg transfer_make_reply(struct shard *s, struct server_id to,
                                    const struct store_base *base, uint8_t flags);
/* Starts to install a snapshot, given its first piece, which begins with the Raft
 * membership. Sets `rest` to the bytes after the membership. Returns false if the piece
 * is malformed. */
bool transfer_install_begin(struct shard *s, const struct raft_msg *m, struct bytes *rest);
/* Returns whether `m` belongs to the snapshot that is being installed. */
bool transfer_is_installing(const struct shard *s, const struct raft_msg *m);
/* Abandons the incoming snapshot. */
void transfer_install_abort(struct shard *s);
/* Passes received snapshot data to the store, and starts the next storage job that writes
 * this data to disk. */
void transfer_install_on_iteration(struct shard *s, struct shard_out *out);
/* Handles the end of a storage job that wrote part of a received snapshot to disk. If the
 * snapshot is now complete, makes it the replica's state. */
void transfer_on_install_job_done(struct shard *s, int error);
/* Aborts the incoming snapshot if this replica can now catch up from its log instead. */
void transfer_abort_if_log_suffices(struct shard *s, struct log_index commit);
/* Closes all outgoing snapshots, and the session of an incoming one. */
void transfer_end_all(struct shard *s);
/* Returns whether a leader waits to send a snapshot. A follower accepts a snapshot only between two
 * storage jobs, so it must start no digest or scrub meanwhile. */
bool transfer_is_awaited(const struct shard *s);
/* Returns when transfer_on_iteration() must run again, or 0 if no snapshot is being
 * sent. */
struct instant transfer_wake_time(const struct shard *s);

/* Implements view.check_key_listing (listing.c). Returns the error for a script that may not list
 * the keys matching `glob`. Sets `begin` and `end` to the range of the key order to
 * scan. */
enum error_code listing_check_allowed(void *ctx, const struct bytes *glob,
                                      struct key_position *begin, struct key_position *end);

/* ---- command_view.c ---- */
/* Sets up s->view, through which commands access a new replica. */
void evaluation_init_view(struct shard *s);
/* Updates the options in s->view that depend on the cluster's feature level, which says
 * which features all servers support. */
void evaluation_refresh_view(struct shard *s);
/* Returns whether the running request may have overwritten its receive buffer, so that it
 * cannot be evaluated again. */
bool evaluation_has_overwritten_request(const struct shard *s);
/* Adds an effect to the current entry in the way that the shard's mode requires. */
void shard_emit_effect(struct shard *s, const struct effect *e);
/* Returns the log index of the key's last change, which WATCH records, or 0 if the key is
 * absent. */
struct log_index evaluation_key_change_index(struct shard *s, struct bytes key,
                                             struct wall_time now);
/* Records that the reply shows this item, or its absence. The reply then waits until that
 * state is committed. */
void evaluation_record_read(struct shard *s, bool found, const struct item *item);
/* Appends the effect `e` to the current log entry, and applies `staged` to this replica's
 * uncommitted state. The two differ in MODE multi and MODE paxos, where the stored form
 * is not the logged form. */
void shard_append_and_stage(struct shard *s, const struct effect *e, const struct effect *staged);
/* Appends an effect to the current log entry. The caller must apply the change to the
 * store itself. */
void shard_append_effect(struct shard *s, const struct effect *e);

/* ---- watch.c ---- */
/* Returns whether no watched key of the request has changed since its WATCH. */
bool watch_keys_are_unchanged(struct shard *s, const struct shard_request *q);
/* Sets the reply condition for WATCH, or for an EXEC that was aborted. If a failover has
 * discarded the log entry that an earlier WATCH saw, the reply shows no data, so the
 * client's position does not advance. The client learns of the loss on its next read. */
void watch_set_condition(const struct shard *s, const struct shard_request *q,
                         struct shard_reply_condition *condition);
/* Like steps_run(), for a request whose watched keys may need steps too. */
enum shard_refusal watch_run_request(struct shard *s, const struct shard_request *q,
                                     struct reply *reply, struct shard_reply_condition *condition,
                                     bool may_write_now, steps_fn *evaluate);
/* Evaluates a request with shard_request.is_txn_read. */
steps_fn watch_run_txn_read;
/* Records the applied index with the current time, from which shard_key_unchanged_ns() computes how
 * long a key has been unchanged. `applied` is the index from before this event loop iteration. */
void evaluation_sample_applied(struct shard *s, struct log_index applied);

/* ---- evaluate.c ---- */
/* Returns whether a command of the request may use keys that are not among its arguments. */
bool evaluation_may_use_undeclared_keys(const struct shard_request *q);
/* Returns whether command `i`, which has CF_MAY_ROLL_BACK, can roll back with its arguments. */
bool evaluation_may_roll_back(const struct shard_request *q, uint32_t i);
/* Returns whether the request has a script that must wait for the next event loop
 * iteration, because scripts have used up their share of this iteration. */
bool evaluation_must_yield(const struct shard *s, const struct shard_request *q);
/* Runs the request's commands without checking watched keys or FENCE tokens. Returns
 * false if a script was stopped; this function has then undone all changes. */
bool evaluation_run_commands(struct shard *s, const struct shard_request *q, struct reply *reply,
                             bool may_write_now);
/* Begins a new log entry. Add effects with shard_emit_effect(), then call
 * evaluation_end_entry(). */
void evaluation_begin_entry(struct shard *s, struct wall_time now);
/* Undoes the effects of the current entry, which must not be shared. */
void evaluation_discard_entry(struct shard *s, struct wall_time now);
/* Implements shard_run_request() for a request that has passed the shard's checks. `may_write_now`
 * is false for a read that runs while writes are refused. */
enum shard_refusal evaluation_run_admitted(struct shard *s, const struct shard_request *q,
                                           struct reply *reply,
                                           struct shard_reply_condition *condition,
                                           bool may_write_now);
/* Calls `evaluate`, in a coroutine if the request is large (steps.h). */
static inline enum shard_refusal steps_run(struct shard *s, const struct shard_request *q,
                                           struct reply *reply,
                                           struct shard_reply_condition *condition,
                                           bool may_write_now, steps_fn *evaluate)
{
    if (LIKELY(s->steps.large_command == NULL && q->arrays_block == NULL) ||
        !steps_are_needed(s, q)) {
        const enum shard_refusal refusal = evaluate(s, q, reply, condition, may_write_now);
        if (LIKELY(refusal != SHARD_BUSY) || !steps_are_needed(s, q)) return refusal;
    }
    return steps_start(s, q, reply, condition, may_write_now, evaluate);
}
/* Returns the refusal for a request that was abandoned, or whose read has failed. */
enum shard_refusal evaluation_failed_read_refusal(struct shard *s, const struct shard_request *q);
/* Returns whether the command is SET, or a command without CF_FAST that moves one list element. */
bool evaluation_is_point_write(const struct command *c);
/* Undoes a request whose evaluation is suspended and will not be resumed. `out` has its replies. */
void evaluation_undo_suspended(struct shard *s, const struct shard_request *q, struct buf *out);
/* Proposes the current log entry if it contains changes. Sets `condition` to what must
 * happen before the reply is sent, such as the commit of that entry. */
void evaluation_end_entry(struct shard *s, enum policy_read read,
                          struct shard_reply_condition *condition);
/* Returns the reason why the request cannot be evaluated now, such as locked keys, or
 * SHARD_ACCEPTED if it can. */
MUST_USE enum shard_refusal evaluation_check_can_run(struct shard *s,
                                                     const struct shard_request *q);
/* Evaluates this shard's part of a cross-shard transaction and returns the vote. The
 * commands' replies are appended to `reply`. Their changes are appended to `effects` and
 * then undone in the store. */
enum txn_vote evaluation_vote_on_txn(struct shard *s, const struct shard_request *q,
                                     struct reply *reply, struct buf *effects);
/* Returns whether the key, or one of its hash fields, has expired and is still stored. */
bool evaluation_is_key_expired(struct shard *s, struct bytes key, struct wall_time now);
/* Several requests may share one log entry. No further request is added once the entry
 * exceeds this size. */
enum { SHARED_ENTRY_BYTES_MAX = 16 << 10 };
/* Returns how much an entry counts towards a per-iteration work limit. A larger entry
 * counts more, because several requests may share it. */
static inline uint32_t entry_weight(struct bytes payload)
{
    enum { REQUEST_BYTES = 256 };

    return 1 +
           (uint32_t)(payload.len < SHARED_ENTRY_BYTES_MAX ? payload.len : SHARED_ENTRY_BYTES_MAX) /
               REQUEST_BYTES;
}
/* Proposes the log entry that several requests of this iteration share, if there is one.
 * evaluation_begin_entry() also does this. */
void evaluation_flush_shared_entry(struct shard *s);

/* Runs the commands if no watched key has changed and all FENCE tokens are valid. Returns
 * false if one of these checks fails or a script was stopped. */
bool evaluation_run_checked(struct shard *s, const struct shard_request *q, struct reply *reply,
                            bool may_write_now);

/* Like evaluation_run_checked(), but also stores the request's CLIENT REQUEST id and reply, so
 * that a retry is not executed again. */
bool evaluation_run_and_record_id(struct shard *s, const struct shard_request *q,
                                  struct reply *reply);

/* ---- paxos/ ----
 *
 * These functions require s->acceptor, the state of a MODE paxos replica, except those
 * that create that state. */
void acceptor_free(struct shard *s);
/* Creates s->acceptor, which makes this a MODE paxos replica. */
void acceptor_new(struct shard *s);
/* Restores a MODE paxos replica from a checkpoint. `saved` is the output of
 * acceptor_save(). Returns false if the checkpoint belongs to a shard of another mode. */
bool acceptor_load_checkpoint(struct shard *s, struct cursor saved);
/* Appends the byte that marks a checkpoint as belonging to a MODE paxos replica. */
void acceptor_save(struct shard *s, struct buf *out);
/* Reports to the Paxos state machine that the connection to a peer was lost (`lost`),
 * established (`up`), or lost and established again. */
void acceptor_on_peer_change(struct shard *s, struct server_id peer, bool lost, bool up);
/* Resets the MODE paxos state that describes the current log entry, for a new entry. */
void acceptor_begin_entry(struct shard *s, struct wall_time now);
/* Returns whether the key is in the hash slot of the current request. */
bool acceptor_is_in_request_slot(const struct shard *s, struct bytes key);
/* Adds an effect to the current log entry, and applies it to the uncommitted state. The
 * changed key is stored together with the entry's Paxos ballot. */
void acceptor_emit_effect(struct shard *s, const struct effect *e);
/* Records a key that a MODE paxos read has looked up, so that the other replicas can
 * confirm the result. */
void acceptor_record_lookup(struct shard *s, struct bytes key, bool found, const struct item *item);
/* Records that a MODE paxos request has scanned the store's key order from `from` to
 * `to`, or to the end if `to` is NULL. Before the reply is sent, a majority must confirm
 * that this replica has missed no write in that range. */
void acceptor_record_scan(struct shard *s, struct key_position from, const struct key_position *to);
/* Reports a newly logged entry to the Paxos core, which replicates the entry if this
 * server wrote it. */
void acceptor_on_entry_logged(struct shard *s, struct log_index at, struct bytes payload);
/* Applies an entry during log replay. */
void acceptor_replay_entry(struct shard *s, const struct raft_entry *entry);
/* Returns whether all servers support collections in MODE paxos. */
bool acceptor_supports_collections(const struct shard *s);
/* Returns whether the current request has made a collection larger than MODE paxos
 * allows. The caller must then undo the request. */
bool acceptor_exceeds_limits(struct shard *s);
/* Implements shard_run_request() for MODE paxos. */
enum shard_refusal acceptor_run_request(struct shard *s, const struct shard_request *q,
                                        struct reply *reply,
                                        struct shard_reply_condition *condition);
/* Implements shard_check_reply_condition() for MODE paxos. */
enum shard_condition_state acceptor_check_reply_condition(
    const struct shard *s, const struct shard_reply_condition *condition);
/* Implements shard_remove_expired() for MODE paxos. */
bool acceptor_remove_expired(struct shard *s, struct wall_time now);
/* Implements shard_receive_leaderless() for MODE paxos. */
bool acceptor_receive(struct shard *s, struct server_id from, struct bytes body,
                      struct block *block, bool has_space);
/* Advances the Paxos core and adds its messages and wake-up time to `out`. */
void acceptor_on_iteration(struct shard *s, struct shard_out *out);

/* ---- multi/ ----
 *
 * These functions require s->site, the state of a MODE multi replica, except those that
 * create that state. */
/* Restores a MODE multi replica from the data of site_save(). Returns false if the format
 * is unknown. */
MUST_USE bool site_load_checkpoint(struct shard *s, struct cursor saved, struct log_index base);
void site_free(struct shard *s);
/* Appends the MODE multi replication state for a checkpoint. */
void site_save(struct shard *s, struct buf *out);
/* Prepares a MODE multi replica to build a new log entry at time `now`. Clears the flags
 * of the previous entry, such as whether that entry was local. */
void site_begin_entry(struct shard *s, struct wall_time now);
/* Returns whether another replica's entry is only partly applied (multi/site_remote.c), or a
 * request is only partly evaluated (steps.h). Requests must wait meanwhile. */
bool site_has_partial_entry(const struct shard *s);
/* Completes a partly applied entry immediately, regardless of the budget. */
void site_finish_entry(struct shard *s);
/* Marks the current log entry as local, so that it is not sent to the other MODE multi
 * replicas. */
void site_mark_entry_local(struct shard *s);
/* Creates the `expired` keyspace event for a key that a MODE multi replica is removing
 * now. */
void site_record_expired_event(struct shard *s, struct bytes key);
/* Implements shard_receive_leaderless() for MODE multi. */
bool site_receive(struct shard *s, struct server_id from, struct bytes body, struct block *block,
                  bool has_space, struct wall_time wall);
/* Converts a command's effect into CRDT writes and adds them to the current entry. */
void site_emit_effect(struct shard *s, const struct effect *e);
/* Writes the number of changes that a finished log entry (`payload`) contains into that
 * entry's replication header. */
void site_set_entry_effect_count(struct shard *s, struct bytes payload);
/* Reports a newly logged entry to the replication core and moves its effects to the
 * memtable. */
void site_on_entry_logged(struct shard *s, struct log_index at, struct bytes payload);
/* Adds the replica incarnation that wrote `entry` to the table of known writers, which is
 * needed to decode stored values (W2 in multi/site.h). */
void site_register_writer(struct shard *s, const struct raft_entry *entry);
/* Applies an entry during log replay. */
void site_replay_entry(struct shard *s, const struct raft_entry *entry);
/* Reports to MODE multi replication that the log will be discarded, so that the applied
 * entries can no longer be sent to other replicas. shard_replay_entire_log() calls this after
 * applying the whole log. */
void site_on_log_discarded(struct shard *s);
/* Keeps in memory the log entries that site_request_wal_read() requested and the server has read
 * from the WAL, so that site_get_log_entry() can return them. */
void site_on_entries_loaded(struct shard *s, const struct wal_read_result *done);
/* Implements shard_remove_expired() for MODE multi, including tombstone removal. */
bool site_remove_expired(struct shard *s, struct wall_time now);
/* Returns the index up to which the log may be truncated. That is the checkpoint's index
 * `base`, or a lower index while this replica fetches another replica's whole state and
 * must replay older entries afterwards. */
struct log_index site_log_truncation_limit(const struct shard *s, struct log_index base);
/* Combines the log index of a key's last change with a number that identifies this run of
 * the server. WATCH needs this in MODE multi and MODE paxos, where each replica has its
 * own log. */
struct log_index site_tag_change_index(const struct shard *s, struct log_index change);
/* Returns the position of this MODE multi replica's own last durable write, whatever
 * `reply_index` is. */
struct shard_position site_durable_position(const struct shard *s, struct log_index reply_index);
/* Implements shard_check_position() for MODE multi. */
enum shard_position_state site_check_position(const struct shard *s,
                                              const struct shard_position *p);
/* Returns a storage job that hashes the data in this MODE multi replica's last
 * checkpoint, so that replicas can be compared. Returns NULL if the store already has a
 * job, or the checkpoint is only partly written. */
struct kv_job *site_create_digest_job(struct shard *s);
/* Frees the decoder for CRDT values that site_create_digest_job() created for its hashing job. */
void site_on_digest_done(struct shard *s);
/* Implements shard_count_acked_replicas() for MODE multi. */
uint32_t site_count_acked_replicas(const struct shard *s, const struct shard_position *p);
/* Reports to MODE multi replication that the connection to a peer was lost (`lost`),
 * established (`up`), or lost and established again. */
void site_on_peer_change(struct shard *s, struct server_id peer, bool lost, bool up);
/* Advances replication and state transfer, and adds their messages and wake-up time to
 * `out`. */
void site_on_iteration(struct shard *s, struct wal *wal, struct shard_out *out);

/* Looks up a key and returns the value that commands see. Returns false if the key is
 * absent or only a tombstone. */
bool site_find_key(struct shard *s, struct bytes key, struct item *item);
/* Works like site_find_key(), but may return only the length of a string that is stored in chunks.
 * So may site_resolve_value(). */
bool site_find_key_lazily(struct shard *s, struct bytes key, struct item *item);
/* Appends a range of such a string to `out`. Returns false if the key is a plain string. */
bool site_read_extents(struct shard *s, struct bytes key, uint64_t from, uint64_t len,
                       struct buf *out);
/* Converts a stored MODE multi item, which may hold several concurrent versions, to the
 * single value that commands see. */
void site_resolve_value(struct shard *s, struct bytes key, struct item *item);

/* ---- txn/dedup.c ---- */
/* Returns whether a request with this CLIENT REQUEST id was already executed. If so,
 * writes the original reply, or an error if that reply is unavailable or the id belongs
 * to other commands. */
bool dedup_repeat_reply(struct shard *s, const struct shard_request *q, struct reply *reply);
/* Returns the hash slot in which a MODE paxos shard stores an id that it has inherited from a shard
 * of another mode. Such an id does not show which keys its request has used. */
uint32_t dedup_inherited_slot(const struct shard *s, struct bytes id);
/* Returns whether a MODE paxos replica must catch up before it can find all inherited ids. */
bool dedup_awaits_inherited_ids(struct shard *s);
/* Returns whether the shard can store another request id. */
bool dedup_has_space(const struct shard *s);
/* Adds the request's id and reply to the current entry. */
void dedup_record_reply(struct shard *s, const struct shard_request *q, uint8_t resp_version,
                        struct bytes encoded_reply);
/* Samples the applied index, from which the age of request ids is derived. */
void dedup_sample_applied(struct shard *s, struct instant now);
/* Continues the scan over the remembered request ids, and adds to the current log entry a
 * delete for each id that has been kept long enough. */
void dedup_remove_old_ids(struct shard *s);

/* ---- txn/lock.c ---- */
void lock_init_state(struct shard *s);
/* Forgets the end times of all locks when leadership ends. */
void lock_reset_state(struct shard *s);
void lock_free_state(struct shard *s);
/* Removes locks whose TTL has run out. The leader calls this before it sends the
 * iteration's entries. */
void lock_on_iteration(struct shard *s);
/* Returns when lock_on_iteration() must run again, or 0. On a new leader, first starts a
 * timer for each lock in the store. */
struct instant lock_wake_time(struct shard *s);
/* Returns whether a ready leader has a timer (lease) for exactly the locks in the store
 * (invariant S6 in shard_state.h). */
bool lock_leases_are_valid(const struct shard *s);
/* Queues `wakeup_id` for shard_next_wakeup() to return. The id is the hash of a released lock, or
 * the ticket of a request that may be retried. */
void shard_queue_wakeup(struct shard *s, uint64_t wakeup_id);
/* Returns whether the request is a LOCK ACQUIRE that has to wait, usually because the
 * lock is held. The caller then refuses the request with SHARD_AWAITS_LOCK. */
bool lock_acquire_must_wait(struct shard *s, const struct shard_request *q);
/* Restarts the timers (leases) of the locks that the request had released, after its
 * changes were undone. */
void lock_on_rollback(struct shard *s, const struct shard_request *q);
/* Checks the request's FENCE commands. Returns ERROR_NONE if each names the current token
 * of its lock. */
enum error_code lock_check_fences(struct shard *s, const struct shard_request *q);
/* Executes a LOCK or FENCE command. This implements view.lock; `ctx` is the shard. */
void lock_run_command(void *ctx, const struct command_call *call);
/* Adds the remaining time of at most `locks_max` locks to the current log entry. Starts at the scan
 * position (`place`, `skip`) and advances it. Returns false after the last lock. */
bool lock_emit_remaining_times(struct shard *s, struct key_position *place, uint32_t *skip,
                               uint32_t locks_max);

/* ---- txn/lock_handoff.c ---- */
/* Returns true if a leadership transfer to `to` must wait until this leader has logged
 * how much time each lock (LOCK ACQUIRE) has left. The shard then starts the transfer by
 * itself. */
bool lock_handoff_delays_transfer(struct shard *s, struct server_id to);
/* Returns true if the membership `next` removes this leader, and the change must wait
 * until the leader has logged how much time each lock (LOCK ACQUIRE) has left. The caller
 * must request the change again later. */
bool lock_handoff_delays_config_change(struct shard *s, const struct raft_config *next);
/* While this leader prepares to give up leadership, logs how much time each lock of the
 * next batch has left. Call this before raft_end_iteration(). */
void lock_handoff_on_iteration(struct shard *s);
/* Returns when lock_handoff_on_iteration() must run again, or 0 if this leader is not
 * logging the remaining times of its locks. */
struct instant lock_handoff_wake_time(const struct shard *s);

/* ---- uncommitted_reads.c ---- */
/* Drops the uncommitted entries that this follower has made visible to reads. */
void uncommitted_drop_entries(struct shard *s);
/* If there is a new leader, drops the previous leader's uncommitted entries that this
 * follower has made visible to reads. */
void uncommitted_drop_if_new_leader(struct shard *s);
/* Returns whether this follower has already made the entry visible to reads, before its commit. If
 * so, subtracts the entry's size from s->uncommitted.bytes. Call this when the entry is about to be
 * applied. */
bool uncommitted_take_if_staged(struct shard *s, const struct raft_entry *entry);

/* ---- apply.c ---- */
/* Applies entries up to `commit`, as far as the budget of this iteration allows. */
void apply_committed(struct shard *s, struct log_index commit);
/* Applies the rest of a partly applied entry, regardless of the budget. */
void apply_finish_partial_entry(struct shard *s);
/* Returns true if the end of the shard's storage job must wait for a suspended effect, which then
 * calls shard_on_job_done() again. */
bool apply_defer_job(struct shard *s, int error);
/* Frees the suspended effect of a replica that is being freed. */
void apply_free(struct shard *s);
/* Returns whether the effect may need more work than one iteration allows. */
bool apply_is_long_effect(struct shard *s, const struct effect *e);
/* Returns whether the entry may need more work than one iteration allows. */
bool apply_is_large_entry(const struct shard *s, const struct raft_entry *entry);

/* ---- iteration.c ---- */
/* Queues a Raft message. The message is sent once the log writes that it depends on
 * (m->next) are durable. */
void shard_queue_message(struct shard *s, const struct raft_msg *m);

/* ---- election_counts.c ---- */
/* Counts the elections and leader changes since the last call. */
void counts_on_role_change(struct shard *s, const struct raft_info *info);

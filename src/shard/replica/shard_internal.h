/* SPDX-License-Identifier: Apache-2.0 */
/* Functions that the files of this folder and the modes share, grouped by the file that defines
 * them. */
#pragma once

#include "shard/replica/replica_budget.h"
#include "shard/txn/hooks.h"
#include "store/corruption.h"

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

/* ---- expiry.c ---- */
/* A log entry of background cleanup changes at most about this many items. */
enum { EXPIRY_STAGED_PER_ENTRY_MAX = 200 };
/* Logs the removal of the B+tree pages that deleted collections (hashes, lists, ...) have
 * left behind. Stops once the store has `staged_max` items with uncommitted changes. */
void expiry_sweep_dead_pages(struct shard *s, uint64_t staged_max);
/* Finds a deleted collection that still has pages. After a deferred read, returns false and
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
/* Records the key of an effect as changed. Call this only if
 * notifications_is_tracking(). */
void notifications_record_change(struct shard *s, const struct effect *e);
/* Records that a key with a TTL was read, so that its expiry invalidates client caches.
 * Call this only if notifications_is_tracking(). */
void notifications_track_expiry(struct shard *s, struct bytes key, int64_t expires_at_ms);

/* ---- backup_hold.c ---- */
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
/* Returns the id of the command under which the request's work is counted (replica_budget.h). */
static inline uint32_t steps_command_id(const struct shard_request *q)
{
    return q->n_commands == 1 ? q->commands[0]->id : COMMAND_EXEC;
}

/* Counts `work` against this iteration's budget, if it makes the request costly. */
static inline void steps_charge_request(struct replica_budget *b, const struct shard_request *q,
                                        uint64_t work)
{
    enum { COSTLY_WORK = 32 * WORK_PER_UNIT };

    if (UNLIKELY(work > COSTLY_WORK)) replica_budget_charge_command(b, steps_command_id(q), work);
}

/* Returns whether a read has failed since the current evaluation began. */
static inline bool corruption_was_encountered(const struct shard *s)
{
    return UNLIKELY(store_read_failure_count(s->store) != s->eval.failures_before);
}

/* Returns why the replica can serve no request now, or SHARD_ACCEPTED (admission.c). */
enum shard_refusal admission_check_replica(const struct shard *s);
/* Returns why a replica that serves requests cannot log the writes of `q` now, or SHARD_ACCEPTED. */
enum shard_refusal admission_check_write(const struct shard *s, const struct shard_request *q);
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

/* ---- lock_handoff.c ---- */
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

/* ---- log_mode.c ---- */
extern const struct shard_mode shard_log_mode;
/* The operations of shard_log_mode. */
void log_mode_mark_needs_repair(struct shard *s);
void log_mode_on_entries_loaded(struct shard *s, const struct wal_read_result *done);
bool log_mode_remove_expired(struct shard *s, struct wall_time now);
uint32_t log_mode_count_acked_replicas(const struct shard *s, const struct shard_position *p);
bool log_mode_delays_stop(struct shard *s, struct instant before, struct instant now,
                          struct wall_time wall);

/* ---- replica_ops.c ---- */
extern const struct replica_ops shard_replica_ops;

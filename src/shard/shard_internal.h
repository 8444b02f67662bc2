/* SPDX-License-Identifier: Apache-2.0 */
/* Functions that the files of src/shard share, grouped by the file that defines them. */
#pragma once

#include "shard/shard_state.h"
#include "shard/txn/txn.h"

/* close.c */
/* Rebuilds the in-memory set of the key prefixes that the shard refuses, after the
 * store's contents were replaced. */
void close_rebuild(struct shard *s);
/* Adds a key prefix to the in-memory set of refused prefixes if the effect `e` closes
 * that prefix. */
void close_note(struct shard *s, const struct effect *e);
/* Returns whether every key prefix that the store marks as closed is in the in-memory set
 * (invariant S5 in shard_state.h). */
bool close_is_sound(const struct shard *s);
/* Returns whether the request uses a key that the shard refuses because its prefix is
 * moving to another keyspace. */
bool close_refuses(struct shard *s, const struct shard_request *q);
/* Returns whether the shard refuses a read or write of this key because its prefix is
 * moving to another keyspace. */
bool close_refuses_key(struct shard *s, struct bytes key, bool writes);

/* txn/txn.c */
/* Frees the in-memory transaction state. */
void txn_free(struct shard *s);
/* Rebuilds the transaction state after the store's contents were replaced. */
void txn_rebuild(struct shard *s);
/* Updates the transaction state for a staged or applied effect. `inherited` means that an
 * earlier leader logged the effect. */
void txn_note(struct shard *s, struct log_index index, const struct effect *e,
              bool inherited);
/* Drops the transaction state that is valid for only one leader term. */
void txn_term_ends(struct shard *s);
/* Wakes the waiting requests whose keys are now unlocked, or all waiting requests if
 * `all` is true. */
void txn_wake(struct shard *s, bool all);
/* Returns whether the request must wait for a transaction's lock on a key, or for earlier
 * requests that wait for the same key. If so, a leader queues the request under
 * q->ticket. */
bool txn_is_behind(struct shard *s, const struct shard_request *q);
/* Like txn_is_behind(), with a fast path for shards without transactions. */
static inline bool txn_makes_wait(struct shard *s, const struct shard_request *q)
{
    return (q->claims || s->claims != NULL) && txn_is_behind(s, q);
}
/* Returns whether a script must wait for a transaction lock on a key that the script did
 * not declare. If so, queues the request. */
bool txn_meets(struct shard *s, struct bytes key, bool writes);
/* Like txn_meets(), for a script that lists keys. Such a script waits while any key has a
 * transaction's write lock. */
bool txn_meets_any_write(struct shard *s);
/* Returns whether the log entry at `index` applies the writes of a cross-shard
 * transaction that is already committed. Readers need not wait for this entry: if it is
 * lost, the next leader finds the PREPARED record and applies the same writes. */
bool txn_has_decided(const struct shard *s, struct log_index index);
/* Returns whether any prepared transaction has locked the key. */
bool txn_has_claimed(const struct shard *s, struct bytes key);

/* notifications.c */
/* Starts or restarts collecting keyspace events for an evaluation. */
static inline void notifications_begin(struct shard *s)
{
    struct notifications *n = s->config.notifications;

    s->events = n != NULL && n->events.flags != 0 ? &n->events : NULL;
    if (UNLIKELY(s->events != NULL)) s->events->out.len = 0;
}
/* Queues the keyspace events of the current request. If `wrote` is true, they are
 * published after the current log entry is committed. Otherwise they wait only for
 * earlier events. */
void notifications_hold(struct shard *s, bool wrote);
/* Creates the `expired` keyspace event for a key that a MODE multi replica is removing
 * now. */
void notifications_site_expired(struct shard *s, struct bytes key);
/* Returns whether changed keys must be recorded for client-side caching. */
static inline bool notifications_is_tracked(const struct shard *s)
{
    return UNLIKELY(s->config.notifications != NULL && s->config.notifications->tracked);
}
/* Records the key of an effect as changed. Call this only if
 * notifications_is_tracked(). */
void notifications_note(struct shard *s, const struct effect *e);
/* Records that a key with a TTL was read, so that its expiry invalidates client caches.
 * Call this only if notifications_is_tracked(). */
void notifications_read(struct shard *s, struct bytes key, int64_t deadline_ms);

/* txn/backup_hold.c */
/* Cancels this shard's part in a multi-shard backup, if there is one, so that
 * transactions can be prepared again. */
void hold_end(struct shard *s);
/* Returns whether the memtable must be frozen now for a backup. */
bool hold_is_due(const struct shard *s);
/* Opens the checkpoint that was just written for reading, if a backup waits for it. */
void hold_copy(struct shard *s);

/* checkpoint.c */
/* Requests a checkpoint of an idle shard if that would free enough memory. */
void checkpoint_on_idle(struct shard *s);
/* Starts the next checkpoint, digest or cleanup job if one is due. */
void checkpoint_on_iteration(struct shard *s, const struct wal *wal,
                             struct shard_out *out);
/* Handles the end of a checkpoint job. */
void checkpoint_done(struct shard *s, int error);
/* Returns the index up to which the log may be truncated. */
struct log_index log_floor(const struct shard *s);

/* transfer.c */
/* Starts to send a snapshot to a follower, after writing a checkpoint if none exists. */
void transfer_wanted(struct shard *s, struct server_id to);
/* Starts the transfers that were waiting for a checkpoint. */
void transfer_ready(struct shard *s);
/* Handles a follower's reply to a snapshot piece. */
void transfer_reply(struct shard *s, const struct raft_msg *m);
/* Rewinds the transfer to `peer` to the last acknowledged byte, or ends the transfer if
 * this replica no longer leads. */
void transfer_peer_lost(struct shard *s, struct server_id peer);
/* Queues the snapshot pieces that may be sent now. */
void transfer_on_iteration(struct shard *s);
/* Handles a snapshot piece from the leader. */
void transfer_receive(struct shard *s, const struct raft_msg *m);
/* Passes received snapshot data to the store and starts the next install job. */
void transfer_install_on_iteration(struct shard *s, struct shard_out *out);
/* Handles the end of an install job, and switches to the snapshot if it is complete. */
void transfer_install_done(struct shard *s, int error);
/* Aborts the incoming snapshot if this replica can now catch up from its log instead. */
void transfer_overtaken(struct shard *s, struct log_index commit);
/* Closes all outgoing snapshots. */
void transfer_end_all(struct shard *s);
/* Returns when transfer_on_iteration() must run again, or 0 if no transfer is active. */
struct instant transfer_wake(const struct shard *s);

/* Implements view.may_list (listing.c). Returns the error for a script that may not list
 * the keys matching `glob`. Sets `begin` and `end` to the range of the key order to
 * scan. */
enum error_code listing_check(void *ctx, const struct bytes *glob,
                              struct key_place *begin, struct key_place *end);

/* command_view.c */
/* Sets up s->view, through which commands access a new replica. */
void evaluation_open(struct shard *s);
/* Updates the options in s->view that depend on the cluster's feature level. */
void evaluation_refresh_view(struct shard *s);
/* Adds an effect to the current entry in the way that the shard's mode requires. */
void shard_emit(struct shard *s, const struct effect *e);
/* Returns the index of the key's last change for WATCH, or 0 if the key is absent. */
struct log_index evaluation_change(struct shard *s, struct bytes key, struct wall now);
/* Records that the reply shows this item, or its absence. The reply then waits until that
 * state is committed. */
void evaluation_saw(struct shard *s, bool found, const struct item *item);
/* Appends the effect `e` to the current log entry, and applies `staged` to this replica's
 * uncommitted state. The two differ in MODE multi and MODE paxos, where the stored form
 * is not the logged form. */
void shard_put(struct shard *s, const struct effect *e, const struct effect *staged);
/* Appends an effect to the current log entry. The caller must apply the change to the
 * store itself. */
void shard_log(struct shard *s, const struct effect *e);

/* evaluate.c */
/* Returns whether the request has a script that must wait for the next event loop
 * iteration. */
bool evaluation_must_yield(const struct shard *s, const struct shard_request *q);
/* Runs the request's commands without checking watched keys or FENCE tokens. Returns
 * false if a script was stopped; this function has then undone all changes. */
bool evaluation_run_commands(struct shard *s, const struct shard_request *q,
                             struct reply *reply, bool may_write_now);
/* Begins a new log entry. Add effects with shard_emit(), then call evaluation_end(). */
void evaluation_begin(struct shard *s, struct wall now);
/* Proposes the current entry if it has effects, and sets the reply condition. */
void evaluation_end(struct shard *s, enum policy_read read,
                    struct shard_reply_condition *condition);
/* Returns the reason why the request cannot be evaluated now, such as locked keys, or
 * SHARD_TAKEN if it can. */
MUST_USE enum shard_refusal evaluation_may_run(struct shard *s,
                                               const struct shard_request *q);
/* Evaluates this shard's part of a cross-shard transaction and returns the vote. The
 * commands' replies are appended to `reply`. Their changes are appended to `effects` and
 * then undone in the store. */
enum txn_vote evaluation_try(struct shard *s, const struct shard_request *q,
                             struct reply *reply, struct buf *effects);
/* Samples the applied index for shard_unchanged(). `applied` is the index from before
 * this event loop iteration. */
void evaluation_mark(struct shard *s, struct log_index applied);
/* Returns whether the key, or one of its hash fields, has expired and is still stored. */
bool evaluation_is_past(struct shard *s, struct bytes key, struct wall now);
/* Requests stop sharing a log entry once it has this size. */
enum { SHARED_BYTES = 16 << 10 };
/* Returns how much an entry counts towards a per-iteration work limit. A larger entry
 * counts more, because several requests may share it. */
static inline uint32_t entry_weight(struct bytes payload)
{
    enum { REQUEST_BYTES = 256 };

    return 1 + (uint32_t)(payload.len < SHARED_BYTES ? payload.len : SHARED_BYTES) /
                   REQUEST_BYTES;
}
/* Proposes the log entry that several requests of this iteration share, if there is one.
 * evaluation_begin() also does this. */
void evaluation_close(struct shard *s);

/* Runs the commands if no watched key has changed and all FENCE tokens are valid. Returns
 * false if one of these checks fails or a script was stopped. */
bool evaluation_run(struct shard *s, const struct shard_request *q, struct reply *reply,
                    bool may_write_now);

/* Like evaluation_run(), but also stores the request's CLIENT REQUEST id and reply, so
 * that a retry is not executed again. */
bool evaluation_dedup(struct shard *s, const struct shard_request *q,
                      struct reply *reply);

/* paxos/: these functions require s->acceptor, except those that create or free it. */
void acceptor_free(struct shard *s); /* Frees the acceptor, if there is one. */
/* Turns the replica into an acceptor. */
void acceptor_new(struct shard *s);
/* Restores an acceptor from the data of acceptor_save(). Returns false if the checkpoint
 * belongs to another kind of shard. */
bool acceptor_open(struct shard *s, struct cursor saved);
/* Appends the byte that marks a checkpoint as an acceptor's. */
void acceptor_save(const struct shard *s, struct buf *out);
/* Reports that the connection to a peer was lost, established, or both. */
void acceptor_peer(struct shard *s, struct server_id peer, bool lost, bool up);
/* Resets the acceptor's per-entry state for a new entry. */
void acceptor_begin(struct shard *s);
/* Returns whether the key is in the hash slot of the current request. */
bool acceptor_has(const struct shard *s, struct bytes key);
/* Adds an effect to the current entry and stages it with the entry's ballot. */
void acceptor_emit(struct shard *s, const struct effect *e);
/* Records a key that a read has looked up, so that other acceptors can confirm the
 * result. */
void acceptor_saw(struct shard *s, struct bytes key, bool found, const struct item *item);
/* Records that the request has scanned the key order from `from` to `to`, or to the end
 * if `to` is NULL. A majority must later confirm that range. */
void acceptor_walked(struct shard *s, struct key_place from, const struct key_place *to);
/* Returns the position of a MODE paxos write. `saw` is shard_reply_condition.saw, which
 * in this mode holds the hash slot plus 1. */
struct shard_position acceptor_position(const struct shard *s, struct log_index saw);
/* Reports a newly logged entry to the Paxos core, which replicates the entry if this
 * server wrote it. */
void acceptor_logged(struct shard *s, struct log_index at, struct bytes payload,
                     struct block *block);
/* Applies an entry during log replay. */
void acceptor_replay(struct shard *s, const struct raft_entry *entry);
/* Implements shard_run() for MODE paxos. */
enum shard_refusal acceptor_run(struct shard *s, const struct shard_request *q,
                                struct reply *reply,
                                struct shard_reply_condition *condition);
/* Implements shard_watch() for MODE paxos. */
enum shard_refusal acceptor_watch(struct shard *s, const struct shard_request *q,
                                  struct log_index *changes,
                                  struct shard_reply_condition *condition);
/* Implements shard_reply_condition() for MODE paxos. */
enum shard_condition_state acceptor_condition(
    const struct shard *s, const struct shard_reply_condition *condition);
/* Implements shard_expire() for MODE paxos. */
bool acceptor_expire(struct shard *s, struct wall now);
/* Implements shard_hear() for MODE paxos. */
bool acceptor_receive(struct shard *s, struct server_id from, struct bytes body,
                      struct block *block, bool has_room);
/* Advances the Paxos core and adds its messages and wake-up time to `out`. */
void acceptor_on_iteration(struct shard *s, struct shard_out *out);

/* multi/: these functions require s->site, the state of a MODE multi replica, except
 * those that create or free it. */
/* Restores a MODE multi replica from the data of site_save(). Returns false if the format
 * is unknown. */
MUST_USE bool site_open(struct shard *s, struct cursor saved, struct log_index base);
void site_free(struct shard *s); /* Frees the MODE multi state, if there is any. */
/* Appends the MODE multi replication state for a checkpoint. */
void site_save(struct shard *s, struct buf *out);
/* Resets the MODE multi state that describes the current log entry, for a new entry. */
void site_begin(struct shard *s, struct wall now);
/* Marks the current log entry as local, so that it is not sent to the other MODE multi
 * replicas. */
void site_stays_here(struct shard *s);
/* Converts a command's effect into CRDT writes and adds them to the current entry. */
void site_emit(struct shard *s, const struct effect *e);
/* Writes the final number of changes into the replication header of a complete log
 * entry. */
void site_count(struct shard *s, struct bytes payload);
/* Reports a newly logged entry to the replication core and moves its effects to the
 * memtable. */
void site_logged(struct shard *s, struct log_index at);
/* Adds the replica incarnation that wrote `entry` to the table of known writers, which is
 * needed to decode stored values (W2 in multi/site.h). */
void site_note_writer(struct shard *s, const struct raft_entry *entry);
/* Applies an entry during log replay. */
void site_replay(struct shard *s, const struct raft_entry *entry);
/* Reports that the whole log has been applied and will be discarded. */
void site_log_ends(struct shard *s);
/* Stores log entries that were read back from the WAL. */
void site_loaded(struct shard *s, const struct wal_read_done *done);
/* Implements shard_expire() for MODE multi, including tombstone removal. */
bool site_expire(struct shard *s, struct wall now);
/* Returns the index up to which the log may be truncated: `base`, or less during a state
 * transfer. */
struct log_index site_log_floor(const struct shard *s, struct log_index base);
/* Combines the log index of a key's last change with a number that identifies this run of
 * the server. WATCH needs this in MODE multi and MODE paxos, where each replica has its
 * own log. */
struct log_index site_change(const struct shard *s, struct log_index change);
/* Returns the position of this MODE multi replica's own last durable write. */
struct shard_position site_position(const struct shard *s);
/* Implements shard_position() for MODE multi. */
enum shard_position_state site_position_state(const struct shard *s,
                                              const struct shard_position *p);
/* Returns a job that computes the digest, or NULL if that is not possible now. */
struct kv_job *site_digest(struct shard *s);
/* Frees the state of the digest job. */
void site_digest_done(struct shard *s);
/* Implements shard_copies() for MODE multi. */
uint32_t site_copies(const struct shard *s, const struct shard_position *p);
/* Reports that the connection to a peer was lost, established, or both. */
void site_peer(struct shard *s, struct server_id peer, bool lost, bool up);
/* Advances replication and state transfer, and adds their messages and wake-up time to
 * `out`. */
void site_on_iteration(struct shard *s, struct shard_out *out);

/* Looks up a key and returns the value that commands see. Returns false if the key is
 * absent or only a tombstone. */
bool site_find(struct shard *s, struct bytes key, struct item *item);
/* Converts a stored item to the value that commands see. */
void site_show(struct shard *s, struct bytes key, struct item *item);

/* txn/dedup.c */
/* Returns whether a request with this CLIENT REQUEST id was already executed. If so,
 * writes the original reply, or an error if that reply is unavailable or the id belongs
 * to other commands. */
bool dedup_repeat_reply(struct shard *s, const struct shard_request *q,
                        struct reply *reply);
/* Returns whether the shard can store another request id. */
bool dedup_has_space(const struct shard *s);
/* Adds the request's id and reply to the current entry. */
void dedup_record(struct shard *s, const struct shard_request *q, uint8_t resp,
                  struct bytes answer);
/* Samples the applied index, from which the age of request ids is derived. */
void dedup_age(struct shard *s, struct instant now);
/* Continues the scan over request ids and adds deletes of old ids to the current
 * entry. */
void dedup_sweep(struct shard *s);

/* txn/lock.c */
void lock_begin(struct shard *s); /* Initializes the lock state of a new replica. */
/* Forgets the end times of all locks when leadership ends. */
void lock_end(struct shard *s);
/* Frees the in-memory lock state. */
void lock_free(struct shard *s);
/* Removes locks whose TTL has run out. The leader calls this before it sends the
 * iteration's entries. */
void lock_on_iteration(struct shard *s);
/* Returns when lock_on_iteration() must run again, or 0. On a new leader, first starts a
 * timer for each lock in the store. */
struct instant lock_wake(struct shard *s);
/* Returns whether a ready leader has a timer (lease) for exactly the locks in the store
 * (invariant S6 in shard_state.h). */
bool lock_is_sound(const struct shard *s);
/* Queues `what` for shard_freed() to return. `what` is the hash of a released lock, or
 * the ticket of a request that may be retried. */
void shard_note_freed(struct shard *s, uint64_t what);
/* Returns whether the request is a LOCK ACQUIRE that has to wait (SHARD_PARKED). */
bool lock_parks(struct shard *s, const struct shard_request *q);
/* Restarts the timers (leases) of the locks that the request had released, after its
 * changes were undone. */
void lock_undone(struct shard *s, const struct shard_request *q);
/* Checks the request's FENCE commands. Returns ERROR_NONE if each names the current token
 * of its lock. */
enum error_code lock_fences(struct shard *s, const struct shard_request *q);
/* Executes a LOCK or FENCE command. This implements view.lock; `ctx` is the shard. */
void lock_run(void *ctx, const struct command_call *call);
/* Adds the remaining time of at most `most` locks to the current log entry. Starts at the
 * scan position (`place`, `skip`) and advances it. Returns false after the last lock. */
bool lock_emit_remaining(struct shard *s, struct key_place *place, uint32_t *skip,
                         uint32_t most);

/* txn/lock_carry.c */
/* Returns true if a leadership transfer to `to` must wait until the remaining times of
 * the locks are logged. The shard then starts the transfer by itself. */
bool lock_carry_delays_transfer(struct shard *s, struct server_id to);
/* Returns true if the membership `next` removes this leader, and the change must wait
 * until the remaining times of the locks are logged. The caller must request the change
 * again later. */
bool lock_carry_delays_change(struct shard *s, const struct raft_config *next);
/* Logs the remaining times of the next batch of locks. Call this before Raft's output is
 * collected. */
void lock_carry_on_iteration(struct shard *s);
/* Returns when lock_carry_on_iteration() must run again, or 0 if no remaining times are
 * being logged. */
struct instant lock_carry_wake(const struct shard *s);

/* received.c */
/* Drops the uncommitted entries that this follower has made visible to reads. */
void received_forget(struct shard *s);
/* Calls received_forget() if there is a new leader. */
void received_follow(struct shard *s);
/* Returns whether this follower has already made the entry visible to reads, before its
 * commit. If so, subtracts the entry's size from s->received.bytes. Call this when the
 * entry is about to be applied. */
bool received_is_staged(struct shard *s, const struct raft_entry *entry);

/* shard.c */
/* Queues a Raft message. The message is sent once the log writes that it depends on
 * (m->after) are durable. */
void shard_queue_message(struct shard *s, const struct raft_msg *m);

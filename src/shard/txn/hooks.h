/* SPDX-License-Identifier: Apache-2.0 */
/* The functions with which the replica and the other features call this folder. */
#pragma once

#include "shard/replica_ops.h"
#include "shard/txn/txn.h"

/* ---- txn.c ---- */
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
/* Queues work without a request under `ticket`, so that later transactions do not lock the keys of
 * `claims` before shard_cancel_key_wait(). Frees `claims`. */
void txn_queue_for_claims(struct shard *s, uint64_t ticket, struct buf *claims);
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

/* ---- dedup.c ---- */
/* Returns whether a request with this CLIENT REQUEST id was already executed. If so,
 * writes the original reply, or an error if that reply is unavailable or the id belongs
 * to other commands. */
bool dedup_repeat_reply(struct shard *s, const struct shard_request *q, struct reply *reply);
/* Like store_fetch_key(), for the record of the id of a request whose keys are in `slot`. */
uint64_t dedup_fetch_id(struct shard *s, struct bytes id, uint32_t slot);
/* Returns the hash slot in which a MODE paxos shard stores an id that it has inherited from a shard
 * of another mode. Such an id does not show which keys its request has used. */
uint32_t dedup_inherited_slot(const struct shard *s, struct bytes id);
/* Returns whether the shard can store another request id. */
bool dedup_has_space(const struct shard *s);
/* Returns whether a resharding or a mirror may have given request ids to this MODE paxos shard. */
bool dedup_may_have_inherited_ids(const struct shard *s);
/* Adds the request's id and reply to the current entry. */
void dedup_record_reply(struct shard *s, const struct shard_request *q, uint8_t resp_version,
                        struct bytes encoded_reply);
/* Samples the applied index, from which the age of request ids is derived. */
void dedup_sample_applied(struct shard *s, struct instant now);
/* Continues the scan over the remembered request ids, and adds to the current log entry a
 * delete for each id that has been kept long enough. */
void dedup_remove_old_ids(struct shard *s);

/* ---- lock.c ---- */
void lock_init_state(struct shard *s);
/* Forgets the end times of all locks when leadership ends. */
void lock_reset_state(struct shard *s);
void lock_free_state(struct shard *s);
/* Like store_fetch_key(), for the next item that a command on the lock `name` reads. */
uint64_t lock_fetch_item(struct shard *s, struct bytes name);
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
struct lock_grant;
/* Gets the lock and the token of a LOCK RELEASE. Returns false for any other command. */
bool lock_find_released(const struct command *c, const struct bytes *args, struct lock_grant *out);
/* Executes a LOCK or FENCE command. This implements view.lock; `ctx` is the shard. */
void lock_run_command(void *ctx, const struct command_call *call);
/* Adds the remaining time of at most `locks_max` locks to the current log entry. Starts at the scan
 * position (`place`, `skip`) and advances it. Returns false after the last lock. */
bool lock_emit_remaining_times(struct shard *s, struct key_position *place, uint32_t *skip,
                               uint32_t locks_max);

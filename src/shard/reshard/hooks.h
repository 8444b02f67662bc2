/* SPDX-License-Identifier: Apache-2.0 */
/* The functions through which the rest of src/shard follows the rules in reshard.h. */
#pragma once

#include "shard/reshard/batch.h"
#include "shard/reshard/reshard.h"
#include "shard/shard_state.h"

/* ---- replica.c ---- */
/* Derives s->reshard from the store, after the store's contents were replaced. */
void reshard_rebuild(struct shard *s);
void reshard_free(struct shard *s);
/* Drops the state of a leader, after its uncommitted changes were undone. */
void reshard_on_step_down(struct shard *s);
/* Updates s->reshard from the store and the cluster metadata. Sets out->progressed if
 * waiting requests should be retried. */
void reshard_after_apply(struct shard *s, struct shard_out *out);
/* Unseals the shard if the sealing round was abandoned, and stops sending data if the resharding
 * attempt is over. Call this before raft_end_iteration(). */
void reshard_before_output(struct shard *s, struct shard_out *out);
/* Returns the reason why the request must wait for a resharding, or SHARD_ACCEPTED. */
enum shard_refusal reshard_check_request(struct shard *s, const struct shard_request *q);
/* Calls reshard_check_request() unless the shard has no part in a resharding. */
static inline enum shard_refusal reshard_refusal(struct shard *s, const struct shard_request *q)
{
    return UNLIKELY(!s->reshard.is_complete || s->reshard.importing || s->reshard.may_be_sealed)
               ? reshard_check_request(s, q)
               : SHARD_ACCEPTED;
}
/* Returns whether one of the log entries `from` to `upto` must be synced even under DURABILITY
 * memory (R4 in reshard.h). `from` is 0 if there are no entries. */
bool reshard_needs_sync(const struct shard *s, struct log_index from, struct log_index upto);

/* ---- seal.c ---- */
/* Records that the effect `e` on a system item may write a seal or an ADOPT's mark. */
void seal_on_effect(struct shard *s, const struct effect *e);
/* Logs the seal, which stops requests for the moving keys, for the round in the cluster metadata.
 * Returns the entry's index, or 0 if the leader cannot log now. */
struct log_index seal_log_current_round(struct shard *s);
/* Returns whether the shard may still have old copies of the keys of a finished ADOPT. */
bool seal_awaits_cleanup(struct shard *s);
/* Returns whether this server's metadata is too old to show the outcome of the shard's last ADOPT.
 * The shard may already have deleted the moved keys, although it is no longer sealed. */
bool seal_awaits_metadata(struct shard *s);
/* Returns whether a replica without a leader has not logged the seal of a finished ADOPT. The
 * replica was unreachable during the round, or was added later. */
bool seal_is_missing(struct shard *s);
/* Returns whether a seal stops all background cleanup, as any seal does in a leaderless shard. */
bool seal_stops_cleanup(struct shard *s);
/* Returns whether the next entry to apply is the final entry of a shard with a leader. */
bool seal_final_entry_is_next(const struct shard *s);
/* Returns whether this server needs the keys of this replaced source (R9 in reshard.h). */
bool seal_keeps_old_keys(const struct shard *s);
/* Returns whether the final entry is next, and must not be applied yet. */
bool seal_delays_final_entry(const struct shard *s);
/* Returns whether the request must wait because its keys are about to move (R1 in reshard.h). */
bool seal_blocks_request(struct shard *s, const struct shard_request *q);
/* Returns whether the key or lock must not expire or be evicted, because the replica is importing,
 * its keyspace is being dropped, or the seal covers the key. For the empty key, the result applies
 * to all keys. */
bool reshard_is_key_frozen(struct shard *s, struct bytes key);
/* Sets view.is_moved_out if the shard has old copies of keys that an ADOPT has moved away. */
void seal_refresh_view(struct shard *s);
/* Makes a backup omit the keys that an ADOPT has moved away. */
void seal_filter_export(struct shard *s, struct store_export *x);

/* ---- source.c ---- */
/* Ends the leader's streams, if there are any. */
void source_end_streams(struct shard *s);
/* Stops sending data to the destinations if the metadata no longer shows this resharding
 * attempt. */
void source_end_if_attempt_over(struct shard *s);
/* Restarts the resharding attempt if FLUSHALL arrives while the leader is copying a checkpoint.
 * Otherwise the source would find the flush in its log only after the whole copy. */
void source_on_flushall(struct shard *s);
/* Returns the index up to which the log may be truncated, given that the last checkpoint
 * is at `base`. The result is `base` unless the shard is a source. */
struct log_index source_log_truncation_limit(const struct shard *s, struct log_index base);
/* Implements view.reshard_separates. `ctx` is the shard. */
bool source_will_separate_keys(void *ctx, struct bytes a, struct bytes b);

/* ---- destination.c ---- */
/* Gets the stream record of `source` and the index of the entry that wrote the record. */
bool destination_find_stream(struct shard *s, struct group_id source, struct stream_record *out,
                             struct log_index *change);
/* Returns whether enough replicas have the committed batch at `index` to confirm that batch.
 * `flags` are those of its stream record. */
bool destination_has_enough_copies(const struct shard *s, struct log_index index, uint8_t flags);
/* Decides whether this destination still lacks data and cannot serve (R5 in reshard.h). */
void destination_update_importing(struct shard *s);

/* ---- copy_replication.c ---- */
/* Detects stalled replicas. The leader of an importing destination calls this at each step. */
void copy_replication_update(struct shard *s);
/* Returns whether every replica that is neither unreachable nor stalled has the entry. */
bool copy_replication_has_reached(const struct shard *s, struct log_index index);

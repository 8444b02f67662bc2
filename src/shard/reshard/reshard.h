/* SPDX-License-Identifier: Apache-2.0 */
/* A replica's part in a resharding. meta/reshard_record.h describes the phases.
 *
 * The leader of each source sends one "stream" of numbered batches to each of its
 * destinations (source.h). The stream first copies a checkpoint, and then "tails" the
 * effects that were committed after that checkpoint. A destination logs each batch as one
 * entry (destination.h). In a sealing round, the source logs a "seal", which stops the
 * requests for the moving keys, and then sends a batch that is marked as the round's END.
 *
 *  R1  A sealed source refuses the requests for the moving keys with SHARD_SEALED, and
 *      also the commands that visit every key. Its followers serve no such read. The
 *      source still resolves prepared transactions, and replies to queries about them.
 *  R2  Only the cluster metadata ends a seal: the round must have been abandoned.
 *  R3  END follows every effect on the moving keys that was logged before the seal or by a
 *      transaction that was prepared before the seal.
 *  R4  Every replica syncs the seal and the batches, regardless of DURABILITY.
 *  R5  A destination is "importing" until the replica has applied every END of the round
 *      of the cutover. An importing replica refuses requests with SHARD_BEHIND, and
 *      expires and evicts nothing.
 *  R6  A destination logs the batches of one stream for each source, once and in order.
 *  R7  After the cutover of ALTER ... SHARDS, a source logs its "final entry", which deletes
 *      all keys. Every change of a key precedes that entry, so the change feed ends there.
 *  R8  If the destinations have leaders, no round starts until all their working replicas have the
 *      copy. logical/destination.c has the rules of the other modes.
 *  R9  A follower of a source keeps its keys until its server's replicas of the new shards have
 *      them. Until then, it neither applies the final entry nor installs a snapshot. If the other
 *      servers are lost meanwhile, `sennit recover` returns to the sources.
 *
 * The seal of ALTER ... SHARDS stays until the source is dropped. The seal of ADOPT covers
 * only one prefix. After the cutover, that seal hides the source's copies of the adopted
 * keys from scans and backups until the copies are deleted. */
#pragma once

#include "shard/shard.h"

/* ---- sources ---- */

/* Fills `out` and returns true if the replica's newest state has a seal. */
bool shard_reshard_find_seal(struct shard *s, struct shard_seal *out);
/* Logs the seal of a finished ADOPT that the shard has missed, so that the usual cleanup
 * deletes the adopted keys. `sennit recover` or a forced failover can continue from a log
 * that ends before the seal. Returns true if the leader has logged a seal. The caller must
 * then call shard_end_iteration(). */
bool shard_reshard_restore_seal(struct shard *s);
/* Returns the index of the final entry, with which a source deletes all its keys after the cutover
 * (R7), or 0 if there is none. The entry may be uncommitted. The shard of a dropped keyspace
 * also logs a final entry (meta/former_shard.h). */
struct log_index shard_reshard_final_index(struct shard *s);
/* Returns whether the replica has applied the final entry. */
bool shard_reshard_has_applied_final(struct shard *s);
/* Logs the final entry, unless the shard has one. Returns true if the leader has logged the
 * entry. The caller must then call shard_end_iteration(). */
bool shard_reshard_log_final(struct shard *s);
/* Logs the deletion of some of the keys and locks that the cutover has moved away, without
 * keyspace events. Returns true once none is left. Call this on the leader in each event
 * loop iteration after the cutover. Sets `*has_advanced` unless the deletion had to wait. The
 * caller must then call shard_end_iteration(). */
bool shard_reshard_delete_moved(struct shard *s, bool *has_advanced);
/* Returns whether this replica deletes the keys after an ADOPT, and reports the end of the cleanup.
 * In a shard without a leader, that is the sending replica, or the first voter if the sending
 * replica has left. Otherwise the result is true. */
bool shard_reshard_leads_cleanup(const struct shard *s);
/* Returns whether a log entry only deletes keys and locks that an ADOPT has moved away. Such
 * entries are marked from feature level 5. */
bool reshard_entry_is_cleanup(struct bytes payload);
/* Returns whether an ADOPT may be moving keys of this shard, with an outcome that this server does
 * not know yet. */
bool shard_reshard_awaits_adoption(struct shard *s);
/* Logs the removal of the seal, if the leader can log it now. Returns true once the
 * removal is committed. The caller must then call shard_end_iteration(). */
bool shard_reshard_unseal(struct shard *s);

/* ---- destinations ---- */

/* Returns whether the replica is a destination that still lacks data and cannot serve (R5). */
bool shard_reshard_is_importing(const struct shard *s);
/* Returns the last sealing round that `source` has completed with this replica, or 0. */
uint64_t shard_reshard_last_end_round(struct shard *s, struct group_id source);
/* Sets `out` to the last log entry with data from a source shard. The destination's own writes
 * follow that entry. Returns whether the destination has every source's last batch (END); a forced
 * failover may have lost one. */
bool shard_reshard_get_import_end(struct shard *s, struct log_index *out);
/* Returns an upper limit for the index from shard_reshard_get_import_end(), without reading the
 * store. The replica must not be importing. */
struct log_index shard_reshard_last_record_index(const struct shard *s);
/* Compares a client's position in the log of the former source `source` with the data of
 * the destination `s`. The result is POSITION_NOT_REACHED while the replica is importing, or
 * lacks the items about `source` in MODE paxos. If no keys of `source` have come to this
 * destination, the result is POSITION_REACHED. */
enum shard_position_state shard_reshard_check_position(struct shard *s, struct group_id source,
                                                       const struct shard_position *p);
/* Returns whether the payload of a log entry is a batch that a source has sent. */
bool reshard_entry_is_batch(struct bytes payload);

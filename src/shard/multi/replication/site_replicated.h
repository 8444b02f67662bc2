/* SPDX-License-Identifier: Apache-2.0 */
/* Tracks which writes of a MODE multi replica (site) at least one other site has. When a site
 * is removed, only its other writes belong in rollback/.
 *
 * The replication core forgets the peers' acknowledgements at a restart, and the peers ignore
 * a site that is no longer a member. So this knowledge has two more sources:
 *
 *  - The site saves it in the write-ahead log, at most once per second.
 *  - A site that is being removed gets reports from the members (site_holdings.h). Once all
 *    members have reported, only their reports count. */
#pragma once

#include "shard/shard.h"

/* Returns whether the replica has halted without a checkpoint, as it does after the loss of the
 * store. The replica then knows nothing about the entries in its write-ahead log. */
bool shard_has_lost_checkpoint(const struct shard *s);
/* Returns whether `entry` of a MODE multi log has no write that the other replicas may lack.
 * Returns false in the other modes. */
bool shard_entry_is_replicated(struct shard *s, const struct raft_entry *entry);
/* Returns whether a MODE multi replica may have a write that no other replica has. */
bool shard_may_have_unreplicated(struct shard *s);
/* Returns a log index at or before the first write that may be unreplicated, or the index after the
 * end of the log. Sets `*is_complete` to false if some unreplicated writes are not in the log. Call
 * this only if shard_may_have_unreplicated() is true. */
struct log_index shard_first_unreplicated(struct shard *s, bool *is_complete);

/* ---- for use within src/shard ---- */
/* Returns whether every peer is connected and has reported its version vector. */
bool site_all_peers_have_reported(const struct shard *s);
/* Returns the version vector of the writes that another replica is known to have. */
const struct version_vector *site_replicated_vector(struct shard *s);
/* Restores the version vector of the replicated writes from the body of a WAL_BASE record. */
void site_replicated_restore(struct shard *s, struct bytes body);
/* Saves the version vector of the replicated writes in a WAL_BASE record, if the vector has changed
 * and a record is due. */
void site_replicated_save(struct shard *s, struct wal *wal, struct shard_out *out);

/* SPDX-License-Identifier: Apache-2.0 */
/* Lets the only replica of a MODE multi or paxos shard continue after its log has lost entries.
 *
 * No other replica has the lost entries, or the intact entries after them (the orphans). The
 * replica therefore continues its log at the gap, and logs each orphan again. Requests and
 * checkpoints wait meanwhile. A restart then finds the orphans again, and skips those that the new
 * log already has. An orphan that the mode cannot apply is saved in rollback/.
 *
 * The replica cannot know by itself that it has no peers, so the controller decides that. A MODE
 * paxos replica also waits until an operator accepts the loss, because its reads are
 * linearizable. */
#pragma once

#include <stdint.h>

#include "base/bytes.h"
#include "base/ids.h"

struct shard;
struct shard_out;

/* Reports at startup that the log of a MODE multi or paxos replica had this entry. Starts the
 * repair if the entry is lost. */
void shard_expect_log_entry(struct shard *s, struct log_index index, struct term term);
/* Returns whether the log may have lost entries, and shard_resolve_log_loss() must be called. */
bool shard_has_unresolved_log_loss(const struct shard *s);
/* Continues without the lost entries, or waits for the operator, if `is_only_replica` is set and
 * the store is usable. Otherwise the repair is left to the other replicas. */
void shard_resolve_log_loss(struct shard *s, bool is_only_replica);
/* Returns whether the replica serves no requests until shard_accept_log_loss() is called. */
bool shard_awaits_loss_acceptance(const struct shard *s);
/* Continues without the lost entries. */
void shard_accept_log_loss(struct shard *s);

/* ---- for use within src/shard ---- */

/* Keeps the orphans at startup, if the log may have lost entries. */
void relog_on_start(struct shard *s);
/* Returns whether orphans are being logged again, or may still have to be. */
bool relog_is_pending(const struct shard *s);
/* Records whether the hash slot has lost a write, and returns whether it has lost any so far. */
bool relog_track_slot(struct shard *s, uint32_t slot, bool has_lost_write);
/* Logs the next orphans. */
void relog_on_iteration(struct shard *s, struct shard_out *out);
void relog_free(struct shard *s);

/* SPDX-License-Identifier: Apache-2.0 */
/* Decides whether the lost log entries of a MODE multi replica (site) may have held writes of that
 * site which no other site has.
 *
 * The log indexes show how many entries are lost. Each of them must be identified:
 *
 *  - An intact entry depends on a write that the intact log lacks. That write was a lost entry.
 *  - A write of this site depends on all earlier writes, so it identifies all entries before it.
 *  - A peer has a write of this site that the intact log lacks.
 *
 * Nothing is lost if all entries are identified, and the peers have this site's writes among them.
 * That cannot be proven if the end of the log is unknown. Checkpoints wait for the decision,
 * because a restart must find the same lost entries. */
#pragma once

#include "shard/shard.h"

/* Returns the index of the first lost entry, once, if writes may be lost. Otherwise returns 0.
 * With `is_final`, the function does not wait for further reports of the peers. */
struct log_index shard_poll_lost_writes(struct shard *s, bool is_final);

/* ---- for use within src/shard ---- */
/* Examines an intact entry at startup, before the Raft log gets it. */
void site_loss_on_entry(struct shard *s, const struct raft_entry *entry);
/* Reports at startup that the log had an entry with this index and term. */
void site_loss_on_log_end(struct shard *s, struct log_index index, struct term term);
/* Reports at startup that any number of entries may be lost. */
void site_loss_on_unknown_end(struct shard *s);
/* Reports that the peers have had enough time to report their writes. */
void site_loss_stop_waiting(struct shard *s);
bool site_loss_delays_checkpoint(const struct shard *s);
void site_loss_free(struct shard *s);

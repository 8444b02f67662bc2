/* SPDX-License-Identifier: Apache-2.0 */
/* Remembers which entries the log of a replaced shard had, so that a client's position in that
 * log can still be checked (route/request/source_positions.h).
 *
 * In MODE primary, a client may have seen an entry that was not committed yet. A later leader
 * may have kept or discarded that entry, and only the term history (shard/term_history.h) shows
 * which. A source therefore sends its history with each END. The destination stores the history
 * as a system item, and passes it on in later reshardings while the metadata lists the source.
 * The history of a MODE multi source is its version vector, which lacks the writes that were lost.
 *
 *    key    u8 SYSTEM_FORMER_LOG, u32 group
 *    value  the term history of the leader that sent the END, or for MODE multi the u64be round of
 *           that END and, if it fits, the version vector */
#pragma once

#include "shard/shard.h"

enum { FORMER_LOG_KEY_BYTES = 1 + 4 };

/* Adds the history of the source `s` to each of its streams. MODE paxos has no history. */
void former_log_send_history(struct shard *s);
/* Adds the histories that this source has inherited to its streams, for a logical resharding. */
void former_log_send_inherited(struct shard *s);
/* Returns whether the source `s` must pass its item with this key on to its destinations. */
bool former_log_is_needed(const struct shard *s, struct bytes key);
/* Returns whether `s` has a history of the shard `former` that includes the position. */
bool former_log_has_position(struct shard *s, struct group_id former,
                             const struct shard_position *p);
/* Returns whether the history of the MODE multi shard `former` proves that the write is lost. */
bool former_log_has_lost_write(struct shard *s, struct group_id former,
                               const struct shard_position *p);
/* Returns whether the shard has the history of the shard `former`. */
bool former_log_exists(struct shard *s, struct group_id former);

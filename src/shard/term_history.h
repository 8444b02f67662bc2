/* SPDX-License-Identifier: Apache-2.0 */
/* Decides which entries of a Raft log the shard has kept, even after log compaction.
 *
 * A replica's "term history" lists the last index of each recent term among the applied
 * entries. One leader writes all entries of a term, so the shard has the entry (index, term)
 * exactly if the history lists that term with at least that index [RAFT 5.3]. Checkpoints and
 * snapshots contain the history, and a replica that is being removed gets it from the members
 * (controller/reconcile/holdings.h).
 *
 *    history: for each term, oldest first: varint increase of the term, varint increase of
 *             the index */
#pragma once

#include "shard/shard.h"

/* Appends the replica's history to `out`. */
void shard_encode_term_history(const struct shard *s, struct buf *out);
/* Compares the replica's log with the `history` of another replica, and adds the result to
 * `c`. Ignores a history that ends before `epoch`, because a forced failover may have
 * discarded its entries. Returns false if `history` is malformed. */
MUST_USE bool shard_compare_term_history(const struct shard *s, struct bytes history,
                                         uint32_t epoch, struct log_comparison *c);
/* Returns whether the history goes back to the term of `p`, and lacks the entry at `p`. */
bool shard_term_history_omits(const struct shard *s, const struct shard_position *p);

/* ---- for use within src/shard ---- */
/* Returns whether a leader's `history` includes the entry at `p`. Entries of the leader's own
 * term and of later terms always count as included. Returns false if `history` is malformed. */
bool term_history_leader_has_entry(struct bytes history, const struct shard_position *p);
/* Records that the last applied entry is the last one of its term. */
void term_history_end_term(struct shard *s);
/* Returns whether the history shows that the entry at `p` was applied. */
bool term_history_has_entry(const struct shard *s, const struct shard_position *p);
/* Appends the history to a checkpoint's metadata, after the membership and the commit time. */
void term_history_save(const struct shard *s, struct buf *out);
/* Returns whether `saved` is empty or a valid term history. `saved` is the part of a checkpoint's
 * metadata after the membership and the commit time. */
bool term_history_is_valid(struct cursor saved);
/* Replaces the history and the quiet entries (quiet_entries.h) with the valid `saved`. */
void term_history_load(struct shard *s, struct cursor saved);
/* Returns whether the history in the valid `saved` proves that the shard lacks this replica's last
 * committed entry. */
bool term_history_omits_commit(const struct shard *s, struct cursor saved);
/* Compares the log with the snapshot that is being installed. */
struct log_comparison term_history_compare_snapshot(const struct shard *s);

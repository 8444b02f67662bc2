/* SPDX-License-Identifier: Apache-2.0 */
/* Lets a source's new leader continue the streams of the previous leader. This needs feature
 * level 5. tests/model/reshard/resume.py is the model.
 *
 * Each batch stores a "stream position" (batch.h) in the destination: the destination has
 * exactly the items before some place in the iteration order, as they were at some point of
 * the source's log. The previous leader's checkpoint is not available, so the new leader
 * proceeds as follows.
 *
 *  1. The leader sends an empty first batch in each stream. The destination commits that
 *     batch with the old position, replies with the position, and refuses the batches of
 *     older terms from then on. The destination also deletes the pages of a collection whose
 *     copy was interrupted.
 *  2. The leader compares each position with its own log. If the log has lost or dropped the
 *     entries, the attempt restarts. Every replica of a source therefore keeps its log
 *     until the cutover.
 *  3. The leader opens a checkpoint, and "replays" the log from the positions up to that
 *     checkpoint. A replay sends only the effects on items that the destination has.
 *  4. The leader copies the other items from the checkpoint, and then tails the log.
 *
 * A replayed RENAME may need a collection that the destination lacks. The new name then
 * becomes a "gap": the replay skips its effects, and step 4 copies the key. The gaps are only
 * in memory, so another leader change restarts the attempt until step 4 has passed them.
 *
 * A sealed leader sends nothing, because the meta leader may already have the report of the
 * previous leader's END. Step 1 begins when the round has been abandoned, and until then the
 * destination refuses it. */
#pragma once

#include "shard/reshard/source_state.h"

/* Returns whether the cluster's feature level allows stream positions. */
bool resume_is_enabled(const struct shard *s);
/* Checks the positions that the destinations have returned (step 2). Returns false until all
 * destinations have replied, or if the check has failed the source. */
bool resume_check_positions(struct shard *s);
/* Returns the first entry of the replay, given the entry after the checkpoint. */
struct log_index resume_first_replay_index(const struct shard *s, struct log_index after);
/* Returns whether the destination of `x` received the item from a previous leader. */
bool resume_was_item_copied(struct shard *s, const struct reshard_stream *x,
                            struct key_position place, struct bytes key);
/* Returns whether the destination of `x` needs the effect that the replay has reached. */
bool resume_needs_effect(struct shard *s, const struct reshard_stream *x, const struct effect *e);
/* Replays the RENAME effect `e`. */
void resume_replay_rename(struct shard *s, const struct effect *e);
/* Returns whether the destinations have all items, so that step 4 can skip the copy. */
bool resume_were_all_items_copied(const struct reshard_source *src);
/* Returns the position of `x` after the copy has sent the item. */
struct stream_position resume_position_after_item(const struct shard *s,
                                                  const struct reshard_stream *x,
                                                  struct key_position place, struct bytes key);
/* Returns the position of `x` after the replay or the tail has sent the current effect. */
struct stream_position resume_position_after_effect(const struct shard *s,
                                                    const struct reshard_stream *x);
/* Records in all streams that the copy is complete. */
void resume_end_copy(struct shard *s);

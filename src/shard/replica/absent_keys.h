/* SPDX-License-Identifier: Apache-2.0 */
/* Lets EXEC notice that a watched key was created and deleted again, in MODE raft and MODE
 * primary.
 *
 * WATCH records the log index of a key's last change, but an absent key has none. For such
 * a key, WATCH records the index of the shard's last delete of any key, with the flag
 * SHARD_CHANGE_ABSENT. The key has stayed absent if that index is the same at EXEC.
 *
 * That test alone would abort every such transaction on a shard with frequent deletes. So
 * the leader also remembers each absent key that was watched, until the key is written.
 * The leader forgets all these keys when its term ends or when they become too many. EXEC
 * may then return nil without need, but never misses a change. */
#pragma once

#include "shard/shard.h"

/* Remembers that the absent `key` is watched, and returns the value that WATCH records. */
struct log_index absent_keys_watch(struct shard *s, struct bytes key);
/* Returns whether the watched key, which is absent or expired at `now`, has stayed absent
 * since the WATCH. watch->change must have the flag SHARD_CHANGE_ABSENT. */
bool absent_keys_is_unchanged(struct shard *s, const struct shard_watch *watch,
                              struct wall_time now);
/* Records that the leader has written or deleted `key`. */
void absent_keys_on_write(struct shard *s, struct bytes key);
/* Undoes absent_keys_on_write() for the log entry being built, because that entry is discarded. */
void absent_keys_on_rollback(struct shard *s);
/* Forgets all keys and frees their memory. */
void absent_keys_clear(struct shard *s);

/* SPDX-License-Identifier: Apache-2.0 */
/* The functions of a replica that the change feed (src/feed) needs. */
#pragma once

#include "shard/shard.h"

/* Returns a condition that is met once a majority has confirmed this leader, and all entries
 * that are now in its log are applied. */
struct shard_reply_condition shard_feed_barrier(struct shard *s, struct instant now);
/* Works like shard_check_reply_condition() for the result of shard_feed_barrier(). */
enum shard_condition_state shard_feed_barrier_state(const struct shard *s,
                                                    const struct shard_reply_condition *barrier);
/* Keeps the log entries after `floor`, which must not be below an index that the replica has
 * already released. 0 ends the retention. */
void shard_feed_retain_log(struct shard *s, struct log_index floor);
/* Returns whether a leader with a later term in the same epoch can lack an entry that was
 * committed, which is possible under DURABILITY memory. */
bool shard_may_lose_commits(const struct shard *s);
/* Returns the index before the oldest entry that is still in memory or in `wal`. */
struct log_index shard_log_start(const struct shard *s, const struct wal *wal);
/* Replaces shard_config.log_keep_bytes. */
void shard_set_log_keep_bytes(struct shard *s, uint64_t bytes);

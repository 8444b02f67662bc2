/* SPDX-License-Identifier: Apache-2.0 */
/* The functions of lock.c for moving locks and fencing tokens to other shards. Call those
 * that take a mutable shard only on a ready leader. */
#pragma once

#include "shard/shard.h"

/* Returns the last fencing token that the shard has issued, or 0. */
uint64_t lock_last_token(struct shard *s);
/* Returns whether this leader must still wait before issuing a fencing token. The wait covers the
 * possible clock difference between servers. */
bool lock_must_wait_for_token(struct shard *s);
/* Raises the shard's last fencing token to at least `token`, as part of the current log entry. This
 * shard will then issue tokens without waiting for clock differences, so lock_must_wait_for_token()
 * must be false in every source shard of the resharding. */
void lock_inherit_token(struct shard *s, uint64_t token);
/* Returns the number of locks whose names have the keyspace prefix `prefix`. */
uint64_t lock_count_prefix(const struct shard *s, struct bytes prefix);
/* Returns whether the shard, or its source in a resharding, has ever granted a lock. */
bool lock_was_ever_granted(const struct shard *s);
/* Adds the removal of the lock `name`, which must exist, to the current entry. */
void lock_remove(struct shard *s, struct bytes name);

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
/* Raises a mirror's last fencing token to at least `token`, as part of the current log entry. The
 * first token after the promotion waits for clock differences. */
void lock_inherit_mirrored_token(struct shard *s, uint64_t token);
/* Starts or stops all leases if the replica has become the leader, or MIRROR has changed. */
void lock_update_leases(struct shard *s);
/* Starts, extends or ends the lease of a lock whose item was changed outside lock.c. */
void lock_update_lease(struct shard *s, struct bytes name);
/* Adds the removal of all locks in a range of hash slots to the current entry. */
void lock_remove_in_slots(struct shard *s, uint32_t first_slot, uint32_t last_slot);
/* Returns the number of locks whose names have the keyspace prefix `prefix`. */
uint64_t lock_count_prefix(const struct shard *s, struct bytes prefix);
/* Returns whether the shard, or its source in a resharding, has ever granted a lock. */
bool lock_was_ever_granted(const struct shard *s);
/* Adds the removal of the lock `name`, which must exist, to the current entry. */
void lock_remove(struct shard *s, struct bytes name);
/* Returns the number of attached keys that a promotion of this mirror would delete, because their
 * locks are not in the shard. Returns 0 unless the replica is a mirror's ready leader. */
uint64_t lock_count_orphans(struct shard *s);
/* Returns the number of such keys that the replica has begun to delete since the last call. Any
 * replica may call this. */
uint64_t lock_take_deleted_orphans(struct shard *s);

/* SPDX-License-Identifier: Apache-2.0 */
/* Keeps the keys that end with a lock (LOCK ATTACH). tests/model/txn/attach.py has the rules.
 *
 * An *attachment* is a system item that names the lock of one key:
 *
 *    key u8 SYSTEM_ATTACHMENT, the key     value u8 format 1, u64 token, the lock's name
 *
 * The item has the key's name, so it moves with the key, and a transaction that holds the key may
 * also change the item. The entry that overwrites or deletes the key removes the item.
 *
 * A leader has an index of the attachments in its store, including staged changes. While the index
 * is not empty, a function of this file wraps view.emit, so other shards pay nothing. A mirror does
 * not know which PUT was an edit (effect.is_edit), and gets the removals from its source.
 *
 * An *orphan* is an attached key whose lock is not in the shard. A standby with other shards than
 * its source, or a partial copy, may have orphans, and deletes them when it is promoted. MIRROR
 * STATUS counts the orphans, so that a switchover can refuse to lose them. */
#pragma once

#include "shard/replica_ops.h"

enum { ATTACHED_KEY_MAX = SYSTEM_KEY_MAX - 1, LOCK_KEYS_MAX = 256, ATTACHMENTS_MAX = 65536 };

/* One grant of a lock. */
struct lock_grant {
    struct bytes name;
    uint64_t token;
};

/* Builds the index of a new leader. */
void attachments_load(struct shard *s);
void attachments_free(struct shard *s);
/* Updates the index for an effect on an attachment, which the current entry is getting. */
void attachments_on_effect(struct shard *s, const struct effect *e);
/* Reads the attachments that the current entry has changed again. */
void attachments_reload_changed(struct shard *s);
/* Updates the index after effects of the current entry were undone. */
static inline void attachments_on_rollback(struct shard *s)
{
    if (UNLIKELY(s->locks.attachments != NULL)) attachments_reload_changed(s);
}
/* Returns whether the index has exactly the attachments in the store. */
bool attachments_are_valid(const struct shard *s);

/* Attaches the call's keys from argument `first` on, and replies with the number that exist. After
 * an error, the caller must undo the request. */
enum error_code attachments_add(struct shard *s, struct lock_grant lock,
                                const struct command_call *call, uint32_t first);
/* Adds the removal of the key's attachment, if there is one, to the current entry. */
void attachments_detach(struct shard *s, struct bytes key);
/* Removes the attachments of the keys in a range of hash slots, and keeps the keys. */
void attachments_detach_slots(struct shard *s, uint32_t first_slot, uint32_t last_slot);

/* Returns the number of keys that are attached to the lock. */
uint32_t attachments_count(const struct shard *s, struct lock_grant lock);
/* Returns the number of attached keys in the shard. */
uint64_t attachments_count_all(const struct shard *s);
/* Appends a write claim (claims.h) for each key of the lock. */
void attachments_collect_claims(const struct shard *s, struct lock_grant lock, struct buf *claims);
/* Returns whether a transaction holds a key of the lock. */
bool attachments_are_claimed(const struct shard *s, struct lock_grant lock);
/* Returns whether the caller of this LOCK RELEASE may write each of the lock's keys. */
bool attachments_may_be_released(const struct shard *s, struct lock_grant lock,
                                 const struct command_call *call);
/* Returns whether work without a client can delete the lock's keys now. */
bool attachments_can_expire(struct shard *s, struct lock_grant lock);
/* Adds the deletion of the lock's keys to the current entry, with the effect flags `flags`. */
void attachments_delete_keys(struct shard *s, struct lock_grant lock, uint8_t flags);

/* Lists the orphans, unless the shard is a mirror. */
void attachments_find_orphans(struct shard *s,
                              bool (*is_held)(struct shard *s, struct lock_grant lock));
bool attachments_have_orphans(const struct shard *s);
/* Returns the number of orphans whose deletion was logged since the last call. */
uint64_t attachments_take_orphan_count(struct shard *s);
/* Logs the deletion of some orphans. */
void attachments_delete_orphans(struct shard *s);
/* Finds a key that the running resharding would separate from its lock. The name is valid until
 * the next effect. */
bool attachments_find_separated(const struct shard *s, struct bytes *key);

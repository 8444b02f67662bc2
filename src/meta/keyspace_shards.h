/* SPDX-License-Identifier: Apache-2.0 */
/* Changes to all shard records of one keyspace. Each function appends its updates to
 * `out`. */
#pragma once

#include "meta/meta.h"

/* Creates the shards of keyspace `k` with group ids from m->cluster.next_group_id, and divides
 * the hash slots among them as evenly as possible. The caller must raise next_group_id. */
void keyspace_shards_create(const struct meta *m, const struct meta_observer *observer,
                            const struct meta_keyspace *k, struct meta_change *out);
/* Deletes the shards of a keyspace. */
void keyspace_shards_delete(const struct meta *m, uint32_t keyspace, struct meta_change *out);
/* Returns whether changing a keyspace's options from `a` to `b` affects the Raft
 * membership or quorum rules of its shards. Such a change takes effect only after each
 * shard has changed its Raft configuration. MIRROR counts too, because the new
 * configuration makes every later leader follow the new value (shard/mirror/mirror.h). */
bool keyspace_shards_need_reconfig(const struct policy *a, const struct policy *b);
/* Moves the shards of the keyspace record `old` to the record `updated`, which may be the same
 * keyspace with other options. If keyspace_shards_need_reconfig() is true, each shard's desired
 * membership gets a new version. The change is complete for a shard once its leader has applied
 * that version, which sets the shard's `settled` flag again. */
void keyspace_shards_reassign(const struct meta *m, const struct meta_observer *observer,
                              const struct meta_keyspace *old, const struct meta_keyspace *updated,
                              struct meta_change *out);

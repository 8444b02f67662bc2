/* SPDX-License-Identifier: Apache-2.0 */
/* The former shards of the cluster. A "former shard" is a source of a finished KEYSPACE
 * ALTER ... SHARDS. It has deleted its data, and remains a Raft group only so that readers
 * of the change feed can finish its log. While a continuous backup or a standby is registered,
 * the shards of a dropped MODE raft or primary keyspace become former shards too. Only the feed's
 * full form can read those.
 *
 * Former shards belong to the hidden keyspace KEYSPACE_FORMER. meta_shard() and
 * meta_keyspace_shard_at() find them, but m->shards does not list them. They are therefore not
 * moved, not shown in the status, and never delay the removal of a server or another resharding.
 *
 * A former shard is dropped when one of these events occurs:
 *
 *  - The write-ahead log of its leader no longer has the shard's last changes.
 *  - `sennit recover` runs.
 *  - Its keyspace was dropped, and no job is registered, a disk is full, or the shard cannot delete
 *    its data.
 *  - Half of its voters are lost or have left the cluster, counting one with a corrupt log.
 *  - A move is unfinished, and half of the voters from before the move have left the cluster.
 *  - Newer former shards exceed one of the limits below. */
#pragma once

#include "meta/meta.h"

#define KEYSPACE_FORMER (UINT32_MAX - 1)

enum {
    FORMER_SHARDS_MAX = POLICY_SHARDS_MAX,
    /* The replaced shards of at most this many reshardings are kept. */
    FORMER_RESHARDINGS_MAX = 16,
    FORMER_DROPS_MAX = 16, /* The shards of at most this many dropped keyspaces are kept. */
};

static inline bool meta_is_former_shard(const struct meta_shard *shard)
{
    return shard->keyspace == KEYSPACE_FORMER;
}

/* Returns whether `shard`, which may be NULL, is a former shard of a dropped keyspace. */
static inline bool meta_shard_is_dropped(const struct meta_shard *shard)
{
    return shard != NULL && shard->dropped.number != 0;
}

/* Returns the record of the hidden keyspace that holds the shards replaced by reshardings. */
struct meta_keyspace meta_former_keyspace(void);
/* Appends the update that records `shard` as replaced by a resharding. */
void meta_add_former_shard(const struct meta_shard *shard, struct meta_change *out);
/* Appends the updates that turn the shards of the dropped keyspace `k` into former shards. Deletes
 * those that cannot serve the change feed. */
void meta_retire_keyspace_shards(const struct meta *m, const struct meta_observer *observer,
                                 const struct meta_keyspace *k, struct meta_change *out);
/* Appends the metadata update that deletes the shard `group`, if a resharding has replaced that
 * shard. */
void meta_drop_former_shard(const struct meta *m, struct group_id group, struct meta_change *out);
/* Deletes the shards that a resharding has replaced, if their keyspace or servers are gone or a
 * limit is exceeded. Returns true if updates were appended to `out`. */
bool meta_prune_former_shards(const struct meta *m, const struct meta_observer *observer,
                              struct meta_change *out);

/* SPDX-License-Identifier: Apache-2.0 */
/* Divides the MAXMEMORY of a keyspace among its shards according to their data sizes. Equal
 * parts would evict keys from a half-empty keyspace whose keys share a hash tag.
 *
 * Each server that leads a shard of such a keyspace repeatedly takes a "sample": the data
 * sizes of all its shards. The server uses its own replicas, and asks the other servers if
 * some are missing. A sample gives each local leader a struct shard_evict_budget (limit.h):
 *
 *  limit      The highest limit, common to all shards, at which the keyspace fits into
 *             MAXMEMORY. So nothing is evicted until the keyspace is full, and then only the
 *             largest shards evict.
 *  allowance  The shard's size plus a part of the space that remains below 105 % of
 *             MAXMEMORY. Beyond the allowance, writes wait for the next sample. Otherwise
 *             every shard could use up the same free space between two samples.
 *
 * A shard whose size is unknown counts as empty, so an unreachable server causes no
 * eviction. */
#pragma once

#include "context/context.h"

struct evict_balance {
    struct balanced_keyspace *keyspaces; /* A list, sorted by keyspace id. */
};

/* Samples the shards' sizes if that is due. Call this every 100 ms. */
void evict_balance_on_sweep(struct server *s, struct evict_balance *b);
void evict_balance_free(struct server *s, struct evict_balance *b);

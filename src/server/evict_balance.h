/* SPDX-License-Identifier: Apache-2.0 */
/* Makes the shards that share a limit evict their best candidates, whichever shards hold them.
 *
 * A "pool" is a set of shards with one limit: either the shards of a keyspace with MAXMEMORY, or
 * this server's replicas of the keyspaces that have a policy but no MAXMEMORY (evict_memory.h). A
 * shard's "evictor" is the server whose replica evicts. Each server whose replica accepts the
 * writes of a shard in a pool runs "rounds" for that pool:
 *
 *  1. The server collects a summary of each shard from its evictor: the data size and, if the pool
 *     is full, the scores of the candidates (wire/evict_message.h). The server needs no messages
 *     while it has replicas of all shards and the pool has free space. A local MODE multi replica
 *     takes over if only other shards have a summary (V6 in shard/evict/evictor.h).
 *  2. The server computes a plan (evict_plan.h), and sends the evictors their orders.
 *  3. Each local shard gets an allowance: its size plus a part of the space that remains below
 *     105 % of the limit. Beyond the allowance, writes wait for a later round. Otherwise every
 *     shard could use up the same free space between two rounds.
 *
 * A round begins every 100 ms while sizes change, and sooner when a shard has used half of its
 * allowance. A summary includes the orders that the shard has accepted, so a round needs nothing
 * from earlier rounds, and a lost message only delays eviction. A shard whose size is unknown counts
 * as empty, so an unreachable server causes no eviction. */
#pragma once

#include "peer/peer.h"

struct evict_balance {
    struct evict_pool *pools; /* A list, sorted by id. */
    struct instant wake_at;   /* When a round begins or times out, or 0. */
    uint32_t n_samplings;     /* The number of times that the local shards were summarized. */
};

/* Updates the list of pools, and schedules their periodic rounds. Call this every 100 ms. */
void evict_balance_on_sweep(struct server *s, struct evict_balance *b);
/* Begins and ends the rounds that are due. */
void evict_balance_run(struct server *s, struct evict_balance *b);

/* Calls evict_balance_run() if that is necessary. Call this before the groups are stepped. */
static inline void evict_balance_on_iteration(struct server *s, struct evict_balance *b)
{
    if (UNLIKELY(b->wake_at.ns != 0 && s->now.ns >= b->wake_at.ns)) evict_balance_run(s, b);
}

/* Schedules a round for the pool of a shard that has used much of its allowance. */
void evict_balance_request_round(struct server *s, struct group_id group);
peer_message_fn evict_balance_receive; /* Handles MESSAGE_EVICT. */
void evict_balance_free(struct server *s, struct evict_balance *b);

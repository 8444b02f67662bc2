/* SPDX-License-Identifier: Apache-2.0 */
/* Checks eviction by replaying each shard's committed log into a store of the checker's
 * own, called the model. An eviction is a delete in that log, so the model shows the state
 * in which the leader has evicted each key.
 *
 *    EV1  A replica holds the same data as the model at the same log index.
 *    EV2  The logged data size equals a recount of the model.
 *    EV3  Only eligible keys are evicted: none that a prepared transaction has locked, none
 *         without a TTL under a volatile policy, and none under the policy `NO_INDEX`.
 *    EV4  A key is evicted only while the size is above the limit or the floor of an order
 *         (shard/evict/orders.h), and no pages of deleted collections remain.
 *    EV5  No entry creates a key if the size was above 105 % of the limit both before and
 *         after the previous entry. That entry may still have been open when the request
 *         was admitted. The commit of a transaction is exempt, because it was admitted earlier.
 *
 * The workload (workloads/commands/eviction.c) checks what clients see. */
#pragma once

#include "sim/world/world.h"

/* Called with `ctx` for each key whose eviction has been committed. */
struct eviction_listener {
    void (*on_evicted)(void *ctx, struct bytes key);
    void *ctx;
};

/* Returns a checker for the shards of the keyspace "own". */
struct eviction_check *eviction_check_new(struct world *w, struct eviction_listener listener);
/* Checks the machine's replicas. Call this after each of its event loop iterations. */
void eviction_check_after_iteration(struct eviction_check *c, const struct machine *m);
/* Recounts the data size of each shard's model. Returns whether the shards track their sizes and
 * the total is at most `limit_bytes`. */
bool eviction_check_is_within_limit(struct eviction_check *c, uint64_t limit_bytes);

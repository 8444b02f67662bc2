/* SPDX-License-Identifier: Apache-2.0 */
/* Eviction keeps the data size of a shard (limit.h) within its limit by deleting keys.
 *
 * Only the leader evicts; evictor.h has the rules of MODE multi. The leader evicts at the end of
 * an event loop iteration, in log entries of their own, so followers see ordinary deletes and no
 * request sees an eviction while it runs. These rules hold:
 *
 *  E1  The size item (size.h) equals the size of the data at the same log index.
 *  E2  A key is evicted only while the size, including uncommitted changes, is above the
 *      limit or the floor of an order (orders.h), and no pages of deleted collections remain.
 *  E3  Only eligible keys are evicted (victims.h).
 *  E4  No write that may add data is accepted while the size is above 105 % of the limit
 *      (admit.h).
 *
 * The limit is not enforced until the existing data has been counted. A MODE multi replica has
 * no size item, and measures its own store (store/replica_size.h). */
#pragma once

#include "shard/evict/evictor.h"
#include "shard/evict/limit.h"
#include "shard/evict/orders.h"
#include "shard/evict/victims.h"
#include "shard/shard_state.h"
#include "store/data_size.h"

/* The leader's state. It exists exactly while the leader's store has the size item. In MODE
 * multi, it exists on every replica whose keyspace has MAXMEMORY or EVICT. */
struct eviction {
    struct data_size size; /* The value of the size item, including uncommitted changes. */
    bool has_budget;
    struct shard_evict_budget budget;
    struct log_index budget_index; /* The last log index when the budget was set. */
    uint64_t renew_bytes;          /* The size at which the shard asks for a new budget. */
    struct evict_orders orders;
    struct victims victims;
    struct evictor evictor;
    /* If the last search for a victim found none: the last log index at the first such
     * search, and the time of the next search. Otherwise both are 0. */
    struct log_index failed_index;
    struct instant retry_at;
    /* If the last search showed that the policy may evict no key: the last log index at
     * that time. Any later entry may change that result. Otherwise 0. */
    struct log_index exhausted_index;
    struct instant writes_wait_since; /* Since when writes have waited for eviction, or 0. */
    /* For the mutant evict_ignores_staged: the bytes that were evicted up to
     * the uncommitted entry `hidden_index`. */
    uint64_t hidden_bytes;
    struct log_index hidden_index;
};

/* Loads the data size from the store. Call this when the replica has become a ready
 * leader. */
void evict_on_become_leader(struct shard *s);
void evict_free_state(struct shard *s);
/* Copies the size of a MODE multi replica's store into s->evict.state. */
void evict_load_replica_size(struct shard *s);
/* Discards the budget and the orders. Requires s->evict.state. */
void evict_reset_sharing(struct shard *s);
/* Returns whether pages of deleted collections remain to be swept. */
bool evict_has_dead_pages(struct shard *s);

/* Does a limited amount of counting and eviction. Sets out->wake, and out->progressed if
 * waiting writes should be retried. Call this before raft_end_iteration(). */
void evict_step(struct shard *s, const struct wal *wal, struct shard_out *out);
/* Returns whether the keyspace's options need the data size. */
static inline bool evict_is_configured(const struct shard *s)
{
    return s->evict.options.policy != EVICT_NONE || s->evict.options.maxmemory_bytes > 0;
}

/* Calls evict_step() if the shard uses eviction. */
static inline void evict_on_iteration(struct shard *s, const struct wal *wal, struct shard_out *out)
{
    if (UNLIKELY(s->evict.state != NULL || evict_is_configured(s))) evict_step(s, wal, out);
}

/* SPDX-License-Identifier: Apache-2.0 */
/* The limit on a shard's data size, and the keyspace options from which it follows.
 *
 * The data size is the sum of these parts, in bytes:
 *
 *  for each key    64, the length of the key, and the length of its stored value. The
 *                  stored value of a collection is its header and root page.
 *  for each page   The length of the page, until the page is swept. Large elements that
 *                  are stored apart count as pages.
 *
 * System items, the log and the storage engine's overhead are not counted. */
#pragma once

#include "shard/shard.h"

enum { EVICT_MARGIN_DIVISOR = 20 }; /* Writes may exceed a limit by 5 %. */

/* Reads MAXMEMORY, EVICT and MIRROR from the cluster metadata. Call this when the metadata
 * has changed, and then call shard_end_iteration(). */
void shard_load_evict_options(struct shard *s);
/* Sets the limit for a keyspace that has an eviction policy but no MAXMEMORY. 0 means
 * unlimited. `reported_bytes` is the result of shard_reported_limit(). Call
 * shard_end_iteration() afterwards. */
void shard_set_evict_share(struct shard *s, uint64_t bytes, uint64_t reported_bytes);

/* A shard's part of a limit that several shards share. See server/evict_balance.h. */
struct shard_evict_budget {
    bool is_shared;           /* If false, the other fields do not apply. */
    bool is_full;             /* The shards exceed the limit, and cannot evict any key. */
    uint64_t allowance_bytes; /* Writes that add data are accepted below this size. */
};
/* Sets the budget of the replica that evicts, and does nothing on other replicas. Returns whether
 * the shard must now retry its waiting writes. */
bool shard_set_evict_budget(struct shard *s, struct shard_evict_budget budget);

/* Returns whether the keyspace has a limit or a policy, and is neither a mirror nor importing. */
bool limit_is_enforced(const struct shard *s);
/* Returns the whole limit, which the shard may share with others, or 0 if there is none. */
uint64_t shard_data_limit(const struct shard *s);
/* Returns the shard's part of the keyspace's limit, for reports that sum these parts. */
uint64_t shard_reported_limit(const struct shard *s);
enum evict_policy shard_evict_policy(const struct shard *s);

struct shard_size {
    /* Includes the changes that reads on this replica see, also uncommitted ones. */
    uint64_t bytes;
    /* False while the background count runs, in which case `bytes` is too low. Also false,
     * with `bytes` 0, if the keyspace has neither MAXMEMORY nor EVICT. */
    bool is_complete;
};
/* Returns the data size of any replica. */
struct shard_size shard_data_size(struct shard *s);

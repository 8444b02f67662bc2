/* SPDX-License-Identifier: Apache-2.0 */
/* Says what the loss of a region would mean for a keyspace, and how far the keyspace is
 * from its REGIONS option. The results follow from the members in the shards' records,
 * not from the options alone. They also count the replicas that have already failed.
 * The servers without --region form one region, whose name is empty.
 *
 *      struct bytes regions[META_SERVERS_MAX];
 *      const uint32_t n = meta_list_regions(m, regions);
 *      for (uint32_t i = 0; i < n; i++)
 *          ... meta_region_loss_impact(m, keyspace, regions[i], NULL) ... */
#pragma once

#include "meta/meta.h"

/* The consequences of losing a region, from best to worst. */
enum region_loss {
    /* Writes continue without an election, and no acknowledged write is lost. */
    REGION_LOSS_NO_EFFECT,
    /* Another region elects a leader, and no acknowledged write is lost. */
    REGION_LOSS_FAILOVER,
    /* Writes continue in other regions, without the writes that had not left the lost
     * region (MODE multi, and MODE primary with ACK async). */
    REGION_LOSS_RECENT_WRITES,
    /* Writes stop until FAILOVER ... FORCE, which may lose recent writes. In MODE
     * primary, ACK may also have to be lowered. */
    REGION_LOSS_NEEDS_FORCE,
    /* A replica remains, but FORCE is not available: the meta shard loses its majority
     * too, or the keyspace is MODE paxos. Only `sennit recover` resumes writes. */
    REGION_LOSS_NEEDS_RECOVER,
    REGION_LOSS_ALL_DATA, /* A shard has no replica in another region. */
};

enum replica_condition {
    REPLICA_WORKING,
    REPLICA_IMPAIRED, /* The replica has its data, but cannot take part in writes. */
    REPLICA_UNREACHABLE,
};

/* Reports the current condition of each replica. */
struct replica_conditions {
    enum replica_condition (*get)(const void *context, struct group_id group, struct server_id id);
    const void *context;
};

/* Fills `out` with the names of the cluster's regions, in the order of their oldest
 * servers, and returns their number. The names are valid until the next meta_apply(). */
uint32_t meta_list_regions(const struct meta *m, struct bytes out[META_SERVERS_MAX]);
/* Returns the worst consequence that the loss of `region` has for any shard of keyspace
 * `k`. A NULL `k` means the meta shard. A NULL `now` assumes that all replicas work. */
enum region_loss meta_region_loss_impact(const struct meta *m, const struct meta_keyspace *k,
                                         struct bytes region, const struct replica_conditions *now);
/* Returns the largest number of replicas that any shard of `k` is missing in the region
 * k->policy.regions[row]. */
uint32_t meta_count_missing_in_region(const struct meta *m, const struct meta_keyspace *k,
                                      uint32_t row);
/* Returns the number of shards of `k` that may still have a replica in a region that
 * REGIONS does not list. Returns 0 for a keyspace without REGIONS. */
uint32_t meta_count_misplaced_shards(const struct meta *m, const struct meta_keyspace *k);

/* SPDX-License-Identifier: Apache-2.0 */
/* The part of replica placement (placement.h) that concerns regions. The servers without
 * --region form one region. In a cluster with a single region, these rules have no
 * effect.
 *
 * With REGIONS, each region has a quota of replicas, which is 0 if the region is not
 * listed. A server gets a new replica, or a vote, only within the quota of its region. So
 * a region with too few servers stays under-replicated.
 *
 * A voter that exceeds the quota, or whose region does not vote, is "misplaced". That
 * happens after an ALTER, a forced failover or a restart with another --region. A
 * misplaced voter normally leaves immediately. It stays as a "stand-in" in three cases:
 *
 *    - The server that should take over exists, but is unreachable.
 *    - The voting regions have no usable server at all.
 *    - The voter has no region and no server can take over. A forgotten --region flag
 *      must not reduce the number of replicas.
 *
 * Without REGIONS, which includes the meta shard, the voters are spread evenly over the
 * regions, so that the loss of one region leaves a majority. That is impossible with two
 * regions. There the "main region" gets a bare majority and the leaders, so that writes
 * wait for no other region. The main region is the home region of keyspace `default`, or
 * else the region with more servers, or else the region of the oldest server.
 *
 * Both spreads minimize one measure, the "skew". The n-th voter in a region adds n to the
 * skew, except that the main region's majority adds nothing. */
#pragma once

#include "meta/placement.h"

/* Assigns each server of `p` to an element of p->regions, and finds the main region. */
void placement_find_regions(struct placement *p, const struct meta *m);
/* Sets the quota and rank of each region for placing a shard with these options. */
void placement_set_region_quotas(struct placement *p, const struct placement_options *options);
/* Returns whether the quota of the region of `s` allows one more voter, or learner. */
bool placement_region_has_quota(const struct placement *p, const struct placement_server *s,
                                bool voter);
/* Returns whether the region rules allow a rebalancing move from server `from` to server `to`.
 * `to_is_member` is true if `to` is already a learner, in which case the two servers only exchange
 * their roles. */
bool placement_regions_allow_move(const struct placement *p, const struct placement_server *from,
                                  const struct placement_server *to, bool moves_voter,
                                  bool to_is_member);
/* Returns how many voters the regions' quotas allow, including voters that stay temporarily in the
 * wrong region (stand-ins). Sets `alive` to how many of those voters can be on reachable servers.
 * The caller must have counted the candidates in p->regions. */
uint32_t placement_voters_within_quotas(const struct placement *p, uint32_t *alive);
/* Returns how much one more voter in the region of `s` would add to the skew, which measures how
 * unevenly the voters are spread over regions. */
uint32_t placement_skew_cost(const struct placement *p, const struct placement_server *s);
/* Returns how unevenly the shard's voters are spread over regions (the skew). `previous` selects
 * the previous voters instead of the planned ones. */
uint32_t placement_region_skew(const struct placement *p, bool previous);
/* Returns by how much replacing voter `from` with `to` would reduce the skew, which measures how
 * unevenly the voters are spread over regions. */
int32_t placement_skew_reduction(const struct placement *p, const struct placement_server *from,
                                 const struct placement_server *to);
/* Returns the number of voters of the meta shard. That is 5 if the active servers allow
 * the intended spread of 5 voters, and otherwise 3. */
uint32_t placement_meta_voter_count(const struct placement *p);
/* Returns the number of active servers in `region`. */
uint32_t placement_count_region_servers(const struct meta *m, struct bytes region);
/* Returns whether new shards can be placed, which needs an active server in the home
 * region if the keyspace has REGIONS. */
bool placement_has_home_server(const struct meta *m, const struct policy *policy);

/* SPDX-License-Identifier: Apache-2.0 */
/* The part of replica placement (place.h) that concerns regions. The servers without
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

#include "meta/place.h"

/* Assigns each server of `p` to an element of p->regions, and finds the main region. */
void place_regions_find(struct place *p, const struct meta *m);
/* Sets the quota and rank of each region for placing a shard with these options. */
void place_regions_begin(struct place *p, const struct place_options *options);
/* Returns whether the quota of the region of `s` allows one more voter, or learner. */
bool place_region_takes(const struct place *p, const struct place_server *s, bool voter);
/* Returns whether an optional move may give the role of `from` to `to`. `to_is_member`
 * says whether `to` is a learner, so that the two servers only exchange their roles. */
bool place_region_allows_move(const struct place *p, const struct place_server *from,
                              const struct place_server *to, bool moves_voter, bool to_is_member);
/* Returns how many voters the quotas allow, including stand-ins. Sets `alive` to the
 * number of those voters that can be reachable servers. The caller must have counted the
 * candidates in p->regions. */
uint32_t place_regions_seats(const struct place *p, uint32_t *alive);
/* Returns how much one more voter in the region of `s` would add to the skew. */
uint32_t place_region_cost(const struct place *p, const struct place_server *s);
/* Returns the skew of the shard's previous voters, or of its planned voters. */
uint32_t place_regions_skew(const struct place *p, bool previous);
/* Returns by how much moving a vote from `from` to `to` would reduce the skew. */
int32_t place_region_gain(const struct place *p, const struct place_server *from,
                          const struct place_server *to);
/* Returns the number of voters of the meta shard. That is 5 if the active servers allow
 * the intended spread of 5 voters, and otherwise 3. */
uint32_t place_meta_voters(const struct place *p);
/* Returns the number of active servers in `region`. */
uint32_t place_region_servers(const struct meta *m, struct bytes region);
/* Returns whether new shards can be placed, which needs an active server in the home
 * region if the keyspace has REGIONS. */
bool place_has_home(const struct meta *m, const struct policy *policy);

/* SPDX-License-Identifier: Apache-2.0 */
/* Replica placement: decides which servers should hold the replicas of a shard, and which
 * server should be the leader. Only src/meta uses this header. The "current shard" is the
 * shard that is being placed. placement_region.h adds the rules for regions, which come
 * before those for zones. Zones of the same name in different regions are different
 * zones.
 *
 * Replicas stay where they are if possible. A voter is removed only if fewer voters are
 * wanted, or if its server is draining or lost and another server can take over. A lost
 * voter is replaced only if that does not reduce the number of zones with voters. If
 * fewer voters are wanted, live servers are kept first, starting with the leader.
 *
 * The server for a new replica is chosen by these criteria, in order: the named successor
 * of a draining member; a zone without a voter of the shard; the fewest replicas; the
 * lowest id. A server without a zone counts as its own zone.
 *
 * There are two optional moves. One moves a voter so that more zones have voters. The
 * other moves a replica to a server that holds at least two replicas fewer, without
 * reducing the number of zones. Each move strictly improves the triple (spread over
 * regions, zones, evenness), whichever servers are alive, so the moves terminate and never undo
 * each other.
 *
 * The preferred leader is the voter that leads the fewest shards. A server is unfit if
 * its clock is wrong, and is chosen only if all voters are unfit. A server that becomes
 * unfit remains the preferred leader of its shards, but other servers lead them until the
 * clock is corrected.
 *
 * The number of voters is the largest possible odd number up to 5. The rest of REPLICAS
 * are learners, for example one of two replicas, or one of four. A draining server still
 * counts until it is replaced, unless the operator gave SHRINK.
 *
 * A site is one server's replica of a MODE multi shard. All REPLICAS sites are voters,
 * and the record names no preferred leader. A site's latest writes may exist nowhere
 * else, so a lost or unreachable site is replaced only when an operator drains or removes
 * its server. A site leaves only while another site with all the data stays. If all sites
 * must move, the new sites are added first, and the old sites leave once the shard is
 * settled. */
#pragma once

#include "meta/meta.h"

/* The placement state of one region (placement_region.h). */
struct placement_region {
    struct bytes name;
    /* The numbers of servers that are active, and that are not being removed. */
    uint32_t n_active, n_staying;
    /* The remaining fields describe the shard that is being placed. */
    uint32_t quota; /* The maximum number of replicas in the region. */
    bool may_vote;  /* True if the region's replicas may be voters. */
    uint32_t rank;  /* The region with the lowest rank should have the leader. */
    /* The planned numbers of replicas and of voters, and the previous number of voters. */
    uint32_t n_members, n_voters, n_voters_before;
    /* The servers that could be voters if there were no quota, and how many of them are
     * reachable and are voters already. */
    struct placement_candidates {
        uint32_t all, alive, voters;
    } candidates;
};

struct placement_server {
    const struct meta_server *server;
    struct placement_region *region;
    bool active, alive, lost;
    /* Such a server is chosen as a shard's leader only if no other server can lead. */
    bool has_bad_clock;
    /* True if the server is the designated replacement of a draining member of the shard
     * that is being placed. */
    bool is_successor;
    bool is_leader;      /* True if the server is known to lead the shard that is being placed. */
    uint32_t n_replicas; /* Number of replicas on the server, excluding the meta shard. */
    uint32_t n_leaderships; /* Number of shards that have this server as preferred leader. */
    /* The server's zone, as an index into placement.zones. A server without a configured zone
     * counts as a zone of its own. */
    uint32_t zone;
    /* The server's previous and planned role (enum placement_role) in the shard that is being
     * placed. */
    uint8_t old_role, new_role;
};

/* The previous and planned number of voters that one zone has in the shard that is being placed. */
struct placement_zone {
    uint32_t old_voters, new_voters;
};

struct placement {
    struct mem *mem;
    const struct meta *meta;
    const struct meta_observer *observer;
    /* The placement state of each server, sorted by server id. */
    struct placement_server *servers;
    /* The voter counts of each zone, indexed by placement_server.zone. The array has
     * n_servers entries. */
    struct placement_zone *zones;
    uint32_t n_servers;
    /* The regions, in the order of their oldest servers. The array has space for n_servers
     * entries. */
    struct placement_region *regions;
    uint32_t n_regions;
    /* The main region of a cluster with two regions, or NULL. `favored` is the same region
     * if it should have the majority of the shard that is being placed, or else NULL. */
    const struct placement_region *main_region, *favored;
    /* The number of voters that form a majority of the shard that is being placed. */
    uint32_t majority;
    bool has_quotas; /* True if the shard that is being placed has REGIONS. */
    /* The maximum length of each server list in a shard's record, which depends on the cluster's
     * feature level (protocol version). */
    uint32_t replicas_max;
    bool records_joins; /* The feature level allows the list meta_shard.joins. */
    struct meta_region_bugs bugs;
    /* The previous and planned number of zones with voters of the shard that is being
     * placed. */
    uint32_t old_voter_zones, new_voter_zones;
    /* True if the shard that is being placed keeps its replicas on lost (long
     * unreachable) servers. That applies to MODE multi, except in a mirror, and when a replacement
     * would reduce the zones with voters or could not be committed. */
    bool keep_lost;
    bool is_new_shard;
    /* The fewest replicas that a live, active server had when the planning began. */
    uint32_t fewest_replicas;
};

struct placement_options {
    uint32_t replicas, learners;
    const struct policy *regions; /* The policy if it has REGIONS, or else NULL. */
    bool single_voter;            /* True for FAILOVER manual: a single voter, without elections. */
    bool is_multi;
    /* A MODE paxos shard makes one membership change at a time. During the change, meta_shard.old
     * lists all previous voters, including those that stay. */
    bool is_paxos;
};
/* Returns the placement options that a keyspace's policy implies. The result may point to
 * `policy`. */
struct placement_options placement_options_for_policy(const struct policy *policy);

/* Returns the working state for placing replicas, with the health and replica count of
 * each server. `observer` reports the servers' health and must stay valid as long as the
 * result is used. If `observer` is NULL, all servers count as alive. */
struct placement placement_new(const struct meta *m, const struct meta_observer *observer);
/* Frees the memory of a placement state. */
void placement_free(struct placement *p);
/* Makes the required changes to the desired voters and learners in `s`, and returns
 * whether they changed. If s->founder is 0, the shard is new. A new shard may get
 * unreachable servers as a minority of its voters. Its founder, which starts the first
 * election, is the reachable voter that leads the fewest shards. */
bool placement_choose_members(struct placement *p, const struct placement_options *options,
                              struct meta_shard *s);
/* Returns true only if placement_choose_members() would not change `s`. This quick test and the
 * next do not loop over all servers, and recognize the shards of an ordinary healthy cluster. */
bool placement_is_complete(const struct placement *p, const struct placement_options *options,
                           const struct meta_shard *s);
/* Returns true only if placement_rebalance_shard() would not change `s`. */
bool placement_is_balanced(const struct placement *p, const struct placement_options *options,
                           const struct meta_shard *s);
/* Moves one replica in the shard record `s` to another server, if that improves the
 * spread over regions, zones or servers. Returns whether `s` changed. Never moves the single voter
 * of a FAILOVER manual keyspace. */
bool placement_rebalance_shard(struct placement *p, const struct placement_options *options,
                               struct meta_shard *s);
/* Chooses a new preferred leader for shard `s` if the present one is not a voter or is
 * draining. Also does so if another voter is in a region of lower rank, or leads at least
 * two shards fewer, unless an operator chose that leader. Returns whether the preferred leader
 * changed. */
bool placement_choose_leader(struct placement *p, const struct placement_options *options,
                             struct meta_shard *s);
/* Returns the number of voters that a shard with `replicas` replicas gets when `servers`
 * servers are available. `all_vote` is true if every replica is a voter, as in MODE
 * multi. */
uint32_t placement_voter_count(uint32_t servers, uint32_t replicas, bool all_vote);

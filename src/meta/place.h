/* SPDX-License-Identifier: Apache-2.0 */
/* Replica placement: decides which servers should hold the replicas of a shard, and which
 * server should be the leader. Only src/meta uses this header. The "current shard" is the
 * shard that is being placed.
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
 * reducing the number of zones. Each move strictly improves the pair (zones, evenness),
 * whichever servers are alive, so the moves terminate and never undo each other.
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

struct place_server {
    const struct meta_server *server;
    bool active, alive, lost;
    /* The server's clock is wrong, so the server leads only if no other server can. */
    bool unfit;
    /* The server is the successor of a draining member of the current shard. */
    bool named;
    bool leader;       /* The server is known to lead the current shard. */
    uint32_t replicas; /* Number of replicas on the server, excluding the meta shard. */
    uint32_t leads;    /* Number of shards that have this server as preferred leader. */
    /* Index into place.zones. A server without a zone has its own entry. */
    uint32_t zone;
    /* The server's previous and planned role (enum place_role) in the current shard. */
    uint8_t was, is;
};

/* The previous and planned number of the current shard's voters in one zone. */
struct place_zone {
    uint32_t was, is;
};

struct place {
    struct mem *mem;
    const struct meta_judge *judge;
    struct place_server *servers; /* Sorted by server id. */
    struct place_zone *zones;     /* Has n_servers entries. */
    uint32_t n_servers;
    /* Previous and planned number of zones that have voters of the current shard. */
    uint32_t zones_were, zones_are;
    /* Keep the lost servers of the current shard, because replacing them would do
     * harm. */
    bool keep_lost;
    bool begins; /* The current shard is being created. */
};

struct place_options {
    uint32_t replicas, learners;
    bool one_voter; /* FAILOVER manual: a single voter, without elections. */
    bool sites;
    bool
        /* MODE paxos: make one membership change at a time, and list all previous members
         * in `old`. */
        accepts;
};
/* Returns the placement options that a keyspace's policy implies. */
struct place_options place_options_of(const struct policy *policy);

/* Returns a placement state with the health and replica count of each server. The state
 * keeps the pointer `judge`. If `judge` is NULL, all servers count as alive. */
struct place place_new(const struct meta *m, const struct meta_judge *judge);
/* Frees the memory of a placement state. */
void place_free(struct place *p);
/* Makes the required changes to the target members of `s`. Returns whether the members
 * changed. A shard without a founder is new. A new shard may get unreachable servers as a
 * minority of its voters, and the founder is the live voter that leads the fewest
 * shards. */
bool place_shard(struct place *p, const struct place_options *options,
                 struct meta_shard *s);
/* Makes one optional move that improves the spread over zones or servers. Returns whether
 * such a move exists. Never moves the single voter of a FAILOVER manual keyspace. */
bool place_improve(struct place *p, const struct place_options *options,
                   struct meta_shard *s);
/* Chooses a new preferred leader if the present one is not a voter, is draining, or leads
 * at least two shards more than another voter and is not pinned. Returns whether the
 * preferred leader changed. */
bool place_lead(struct place *p, struct meta_shard *s);
/* Returns the number of voters that a shard gets when `servers` servers are available. */
uint32_t place_voters(uint32_t servers, uint32_t replicas, bool sites);

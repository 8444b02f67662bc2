/* SPDX-License-Identifier: Apache-2.0 */
/* The timeouts and windows of Raft that follow the round-trip time (base/rtt.h).
 *
 * The election timeout depends only on the distance to the voters, so a remote learner
 * does not slow the failover of a group whose voters are close to each other.
 *
 * Leases use none of these functions. A lease is safe only if the leader and its
 * followers count the same duration, and their estimates differ. */
#pragma once

#include "base/mutation.h"
#include "replication/raft/raft_state.h"

/* Returns a timeout of at least `base_ns` that allows for `round_trips` round trips to the
 * farthest voter. */
static inline uint64_t raft_voters_timeout_ns(const struct raft *raft, uint64_t base_ns,
                                              uint32_t round_trips)
{
    const struct rtt_table *rtts = raft->settings.rtts;
    uint64_t ns = base_ns;

    if (rtts == NULL || round_trips * rtts->max_ns <= base_ns) return base_ns;
    for (uint32_t i = 0; i < raft->n_peers; i++)
        if (raft->peers[i].voter || IS_MUTANT(raft->settings.mutant, learners_slow_elections))
            ns = rtt_timeout_ns(ns, round_trips, rtt_estimate_ns(rtts, raft->peers[i].id));
    return ns;
}

/* Returns the election timeout, without its random part. */
static inline uint64_t raft_election_timeout_ns(const struct raft *raft)
{
    return raft_voters_timeout_ns(raft, raft->settings.election_ns, RAFT_ELECTION_ROUND_TRIPS);
}

/* Returns how long the leader waits for a reply before `peer` counts as unreachable. */
static inline uint64_t raft_peer_timeout_ns(const struct raft *raft,
                                            const struct raft_progress *peer)
{
    return rtt_timeout_ns(raft->settings.election_ns, RAFT_ELECTION_ROUND_TRIPS,
                          rtt_estimate_ns(raft->settings.rtts, peer->id));
}

/* Returns whether `peer` has replied to the leader within its timeout. */
static inline bool raft_peer_recently_active(const struct raft *raft,
                                             const struct raft_progress *peer)
{
    return raft->now.ns < peer->last_contact.ns + raft->settings.election_ns ||
           raft->now.ns < peer->last_contact.ns + raft_peer_timeout_ns(raft, peer);
}

/* Returns the maximum number of unacknowledged appends to a follower whose round-trip time is
 * `rtt_ns`. */
static inline uint32_t raft_inflight_max(const struct raft *raft, uint64_t rtt_ns)
{
    if (IS_MUTANT(raft->settings.mutant, inflight_fixed)) return raft->settings.inflight_max;
    return (uint32_t)rtt_window(raft->settings.inflight_max, RAFT_APPENDS_PER_SECOND, rtt_ns);
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Finds how much of a destination's log all its working replicas have (R8 in reshard.h).
 *
 * A majority is not enough for the batches of the copy. A distant replica could fall far behind, and
 * its server would delete the sources' keys at the cutover before it had the new copy. A forced
 * failover to that server, or `sennit recover`, would then lose keys of any age. */
#include "base/minmax.h"
#include "base/mutation.h"
#include "shard/reshard/hooks.h"

enum {
    /* The copy continues without a replica that has logged nothing for this long, so that one hung
     * disk cannot stop a resharding. A large entry gets more time, for a slow link. */
    STALL_MS = 5000,
    STALL_BYTES_PER_MS = 1000,
    STALL_MS_MAX = 120000,
};

static uint64_t stall_limit_ns(const struct shard *s, struct log_index missing)
{
    struct raft_entry entry;
    const uint64_t bytes = raft_entry_at(s->raft, missing, &entry) ? entry.payload.len : 0;

    return min_u64(STALL_MS + bytes / STALL_BYTES_PER_MS, STALL_MS_MAX) * NS_PER_MS;
}

static uint64_t lowest_awaited_index(const struct shard *s)
{
    uint64_t lowest = s->applied.v;
    struct raft_peer_status peer;

    for (uint32_t i = 0; raft_get_peer_status(s->raft, i, &peer); i++)
        if (peer.active && peer.match.v >= s->reshard.replication.stalled_below.v)
            lowest = min_u64(lowest, peer.match.v);
    return lowest;
}

void copy_replication_update(struct shard *s)
{
    struct copy_replication *r = &s->reshard.replication;
    const uint64_t lowest = lowest_awaited_index(s);
    const struct log_index missing = {lowest + 1};

    if (r->term.v != s->leader_term.v) {
        *r = (struct copy_replication){.term = s->leader_term, .advanced_at = s->now};
    } else if (lowest != r->index.v || lowest == s->applied.v) {
        r->index.v = lowest;
        r->advanced_at = s->now;
    } else if (s->now.ns >= r->advanced_at.ns + stall_limit_ns(s, missing)) {
        r->stalled_below = missing;
    }
}

bool copy_replication_has_reached(const struct shard *s, struct log_index index)
{
    return lowest_awaited_index(s) >= index.v ||
           IS_MUTANT(s->config.mutant, reshard_copy_awaits_majority);
}

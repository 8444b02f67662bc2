/* SPDX-License-Identifier: Apache-2.0 */
/* The round-trip time between the replicas of a shard. See rtt.h. */
#include "shard/rtt.h"

#include "base/minmax.h"
#include "meta/meta.h"
#include "shard/shard_state.h"

uint64_t shard_rtt_ns(const struct shard *s)
{
    const struct rtt_table *rtts = s->config.raft.rtts;

    if (rtts == NULL) return 0;
    /* On a LAN (under 1 ms), use the maximum over all servers instead of looking up the shard's
     * replicas. */
    if (rtts->max_ns < NS_PER_MS || s->config.meta == NULL) return rtts->max_ns;
    const struct meta_shard *record = meta_shard(s->config.meta, s->config.group);
    if (record == NULL) return rtts->max_ns;

    const uint64_t voters_ns = rtt_max_estimate_ns(rtts, record->voters, record->n_voters);
    const uint64_t learners_ns = rtt_max_estimate_ns(rtts, record->learners, record->n_learners);
    const uint64_t old_ns = rtt_max_estimate_ns(rtts, record->old, record->n_old);
    return max_u64(voters_ns, max_u64(learners_ns, old_ns));
}

uint64_t shard_peer_rtt_ns(const struct shard *s, struct server_id peer)
{
    return rtt_estimate_ns(s->config.raft.rtts, peer);
}

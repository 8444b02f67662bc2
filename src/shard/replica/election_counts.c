/* SPDX-License-Identifier: Apache-2.0 */
/* Counts a replica's elections and leader changes in the counters of its keyspace (struct
 * shard_counts). */
#include "shard/replica/shard_internal.h"

void shard_set_counts(struct shard *s, struct shard_counts *counts)
{
    s->config.counts = counts;
}

/* MODE multi and MODE paxos are not counted: each of their replicas only elects itself, in a local
 * Raft group with one voter. */
void counts_on_role_change(struct shard *s, const struct raft_info *info)
{
    struct shard_counts *counts = s->config.counts;

    if (counts == NULL || !mode_has(s, CAPABILITY_LEADER)) return;
    counts->elections += (uint32_t)info->elections - s->counted.elections;
    s->counted.elections = (uint32_t)info->elections;
    if (info->leader.v == 0 || info->term.v == s->counted.term.v) return;
    counts->leader_changes += s->counted.term.v != 0;
    s->counted.term = info->term;
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Derives the limit on a shard's data size from the options of its keyspace. */
#include "shard/evict/limit.h"

#include "base/hash.h"
#include "shard/evict/access.h"
#include "shard/keyspace_error.h"
#include "shard/shard_state.h"

/* Returns the part of `bytes` that belongs to a shard, which is 0 only if `bytes` is 0. */
static uint64_t part_of(uint64_t bytes, const struct meta_shard *shard)
{
    const uint64_t slots = shard->slot_last - shard->slot_first + 1u;

    return bytes / SLOTS * slots + (bytes % SLOTS * slots + SLOTS - 1) / SLOTS;
}

void shard_read_limit(struct shard *s)
{
    const struct meta_keyspace *k = keyspace_of_group(s->config.meta, s->config.group);

    if (k == NULL) return;
    s->limit.policy = k->policy.evict;
    s->limit.mirror = k->policy.mirror;
    s->limit.maxmemory_bytes = part_of(k->policy.maxmemory_bytes,
                                       meta_shard(s->config.meta, s->config.group));
    access_follow_policy(s);
}

void shard_set_evict_share(struct shard *s, uint64_t bytes)
{
    s->limit.share_bytes = bytes;
}

uint64_t shard_data_limit(const struct shard *s)
{
    if (s->limit.mirror || s->reshard.importing) return 0;
    if (s->limit.maxmemory_bytes > 0) return s->limit.maxmemory_bytes;
    return s->limit.policy != EVICT_NONE ? s->limit.share_bytes : 0;
}

enum evict_policy shard_evict_policy(const struct shard *s)
{
    return s->limit.policy;
}

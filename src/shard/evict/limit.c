/* SPDX-License-Identifier: Apache-2.0 */
/* Derives the limit on a shard's data size from the options of its keyspace. */
#include "shard/evict/limit.h"

#include "base/hash.h"
#include "shard/evict/access.h"
#include "shard/evict/evict.h"
#include "shard/evict/score.h"
#include "shard/keyspace_error.h"
#include "shard/shard_state.h"

/* Returns the part of `bytes` that belongs to a shard, which is 0 only if `bytes` is 0. */
static uint64_t shard_share_of(uint64_t bytes, const struct meta_shard *shard)
{
    const uint64_t slots = shard->slot_last - shard->slot_first + 1u;

    return bytes / SLOTS * slots + (bytes % SLOTS * slots + SLOTS - 1) / SLOTS;
}

void shard_load_evict_options(struct shard *s)
{
    const struct meta_keyspace *k = keyspace_of_group(s->config.meta, s->config.group);

    if (k == NULL) return;
    /* Discard the orders when the options change, because old orders could evict too much. */
    if (s->evict.state != NULL && (s->evict.options.maxmemory_bytes != k->policy.maxmemory_bytes ||
                                   s->evict.options.policy != k->policy.evict ||
                                   s->evict.options.is_mirror != k->policy.mirror))
        evict_reset_sharing(s);
    if (s->evict.options.policy != k->policy.evict) score_free_timeline(s);
    s->evict.options.policy = k->policy.evict;
    s->evict.options.is_mirror = k->policy.mirror;
    s->evict.options.maxmemory_bytes = k->policy.maxmemory_bytes;
    s->evict.options.part_bytes = shard_share_of(k->policy.maxmemory_bytes,
                                                 meta_shard(s->config.meta, s->config.group));
    access_apply_policy(s);
}

void shard_set_evict_share(struct shard *s, uint64_t bytes, uint64_t reported_bytes)
{
    s->evict.options.share_bytes = bytes;
    s->evict.options.reported_share_bytes = reported_bytes;
}

bool shard_set_evict_budget(struct shard *s, struct shard_evict_budget budget)
{
    struct eviction *ev = s->evict.state;

    if (ev == NULL) return false;
    const uint64_t size = ev->size.bytes;
    const bool was_restricted = !ev->has_budget ||
                                (ev->budget.is_shared && size >= ev->budget.allowance_bytes);
    ev->budget = budget;
    ev->has_budget = true;
    ev->budget_index = raft_last_index(s->raft);
    ev->renew_bytes = budget.is_shared && budget.allowance_bytes > size
                          ? size + (budget.allowance_bytes - size + 1) / 2
                          : UINT64_MAX;
    return was_restricted;
}

bool limit_is_enforced(const struct shard *s)
{
    return !s->evict.options.is_mirror && !s->reshard.importing && evict_is_configured(s);
}

uint64_t shard_data_limit(const struct shard *s)
{
    if (!limit_is_enforced(s)) return 0;
    return s->evict.options.maxmemory_bytes > 0 ? s->evict.options.maxmemory_bytes
                                                : s->evict.options.share_bytes;
}

uint64_t shard_reported_limit(const struct shard *s)
{
    if (s->evict.options.is_mirror && s->evict.options.maxmemory_bytes == 0 &&
        evict_is_configured(s))
        return s->evict.options.reported_share_bytes;
    if (!limit_is_enforced(s)) return 0;
    return s->evict.options.maxmemory_bytes > 0 ? s->evict.options.part_bytes
                                                : s->evict.options.reported_share_bytes;
}

enum evict_policy shard_evict_policy(const struct shard *s)
{
    return s->evict.options.policy;
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Derives the limit on a shard's data size from the options of its keyspace. */
#include "shard/evict/limit.h"

#include "base/hash.h"
#include "shard/evict/access.h"
#include "shard/evict/evict.h"
#include "shard/keyspace_error.h"
#include "shard/shard_state.h"

enum { LIMIT_ROUNDS_MAX = 32 };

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
    /* Discard the eviction budget when the options change, because the old budget could evict too
     * much. */
    if (s->evict.state != NULL && (s->evict.options.maxmemory_bytes != k->policy.maxmemory_bytes ||
                                   s->evict.options.policy != k->policy.evict ||
                                   s->evict.options.is_mirror != k->policy.mirror))
        s->evict.state->budget = (struct shard_evict_budget){0};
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
    const bool was_restricted = shard_needs_evict_budget(s) ||
                                ev->size.bytes > ev->budget.limit_bytes;
    ev->budget = budget;
    return was_restricted || ev->size.bytes > budget.limit_bytes;
}

bool shard_needs_evict_budget(const struct shard *s)
{
    return s->evict.state != NULL &&
           s->evict.state->size.bytes >= s->evict.state->budget.allowance_bytes;
}

/* In each round, the shards below the current limit keep their sizes. The remaining space is
 * divided equally among the other shards, which gives the next limit. */
uint64_t evict_common_limit(const uint64_t *sizes, size_t n, uint64_t total_bytes)
{
    uint64_t limit = 0;

    for (uint32_t round = 0; round < LIMIT_ROUNDS_MAX; round++) {
        uint64_t left = total_bytes, largest = 0, n_limited = 0;
        for (size_t i = 0; i < n; i++) {
            if (sizes[i] > largest) largest = sizes[i];
            if (sizes[i] >= limit)
                n_limited++;
            else
                left -= sizes[i];
        }
        if (n_limited == 0) return largest + left;
        if (left / n_limited <= limit) break;
        limit = left / n_limited;
    }
    return limit;
}

static bool is_limit_enforced(const struct shard *s)
{
    return !s->evict.options.is_mirror && !s->reshard.importing && evict_is_configured(s);
}

uint64_t shard_data_limit(const struct shard *s)
{
    if (!is_limit_enforced(s)) return 0;
    if (s->evict.options.maxmemory_bytes == 0) return s->evict.options.share_bytes;
    /* Without an eviction policy, a large shard cannot free space for the others. Each shard's
     * growth is then limited by `allowance_bytes` instead. */
    if (s->evict.state == NULL || s->evict.state->budget.limit_bytes == 0 ||
        s->evict.options.policy == EVICT_NONE)
        return s->evict.options.maxmemory_bytes;
    return s->evict.state->budget.limit_bytes;
}

uint64_t shard_reported_limit(const struct shard *s)
{
    if (s->evict.options.is_mirror && s->evict.options.maxmemory_bytes == 0 &&
        evict_is_configured(s))
        return s->evict.options.reported_share_bytes;
    if (!is_limit_enforced(s)) return 0;
    return s->evict.options.maxmemory_bytes > 0 ? s->evict.options.part_bytes
                                                : s->evict.options.reported_share_bytes;
}

enum evict_policy shard_evict_policy(const struct shard *s)
{
    return s->evict.options.policy;
}

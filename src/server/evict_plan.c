/* SPDX-License-Identifier: Apache-2.0 */
/* Computes one round of a pool's eviction. See evict_plan.h. */
#include "server/evict_plan.h"

#include "base/prng.h"
#include "shard/evict/limit.h"
#include "shard/evict/score.h"

enum {
    /* At most this fraction of the pool is ordered at a time, because summaries are estimates. */
    STEP_DIVISOR = 16,
    /* A victim must be in this best fraction of the pool, as in a single shard (victims.h). A
     * smaller fraction would need more samples for each victim. */
    CANDIDATE_DIVISOR = 4,
    EQUAL_SHARE_ROUNDS_MAX = 32,
};

/* Returns the highest size to which the shards can be cut so that they fit into the limit. In each
 * round, the shards below the current size keep their sizes, and the others divide the rest. */
static uint64_t compute_equal_share(const struct evict_plan *plan)
{
    uint64_t share = 0;

    for (uint32_t round = 0; round < EQUAL_SHARE_ROUNDS_MAX; round++) {
        uint64_t left = plan->limit_bytes, n_cut = 0;
        for (size_t i = 0; i < plan->n_shards; i++) {
            if (plan->shards[i].summary.bytes >= share)
                n_cut++;
            else
                left -= plan->shards[i].summary.bytes;
        }
        if (n_cut == 0) return UINT64_MAX;
        if (left / n_cut <= share) break;
        share = left / n_cut;
    }
    return share;
}

/* ---- scores ---- */

/* Returns the size of a shard's keys that have at least this score on this scale. */
static uint64_t shard_bytes_from(const struct pool_shard *shard, enum score_scale scale,
                                 int64_t score)
{
    const struct evict_summary *summary = &shard->summary;
    uint64_t bytes = 0;

    if (score_scale_of((enum evict_policy)summary->policy) != scale) return 0;
    for (uint32_t i = 0; i < summary->n_points && summary->points[i].score >= score; i++)
        bytes = summary->points[i].bytes;
    return bytes;
}

static uint64_t pool_bytes_from(const struct evict_plan *plan, enum score_scale scale,
                                int64_t score)
{
    uint64_t bytes = 0;

    for (size_t i = 0; i < plan->n_shards; i++)
        bytes += shard_bytes_from(&plan->shards[i], scale, score);
    return bytes;
}

/* Returns the highest score from which the keys have a size of at least `bytes`. */
static int64_t find_threshold(const struct evict_plan *plan, enum score_scale scale, uint64_t bytes)
{
    int64_t low = EVICT_SCORE_MIN, high = EVICT_SCORE_MAX;

    while (low < high) {
        const int64_t middle = high - (high - low) / 2;
        if (pool_bytes_from(plan, scale, middle) >= bytes)
            low = middle;
        else
            high = middle - 1;
    }
    return low;
}

/* Returns the scale with the most data among those with candidates, or else SCALE_END. */
static enum score_scale choose_scale(const struct evict_plan *plan)
{
    enum score_scale chosen = SCALE_END;
    uint64_t bytes[SCALE_END + 1] = {0};

    for (const struct pool_shard *at = plan->shards; at < plan->shards + plan->n_shards; at++)
        if (at->has_summary)
            bytes[score_scale_of((enum evict_policy)at->summary.policy)] +=
                at->summary.bytes - at->summary.pending_bytes;
    for (enum score_scale scale = SCALE_RECENCY; scale < SCALE_END; scale++)
        if (bytes[scale] > bytes[chosen] && pool_bytes_from(plan, scale, EVICT_SCORE_MIN) > 0)
            chosen = scale;
    return chosen;
}

/* ---- orders ---- */

/* Divides `bytes` among the shards in proportion to their keys with exactly this score. A shard
 * evicts at least one key for any order, so the parts are multiples of about one key, and chance
 * does the rounding. The seed makes servers with the same summaries round alike. */
static void divide_among_ties(struct evict_plan *plan, enum score_scale scale, int64_t score,
                              uint64_t bytes)
{
    const uint64_t tied = pool_bytes_from(plan, scale, score) -
                          pool_bytes_from(plan, scale, score + 1);
    struct prng prng = prng_seed(plan->total_bytes);
    uint64_t keys = 1, passed = 0, assigned = 0;

    for (const struct pool_shard *at = plan->shards; at < plan->shards + plan->n_shards; at++) {
        keys += at->summary.keys;
        prng = prng_seed(prng_next(&prng) + at->summary.ordered_bytes);
    }
    const uint64_t n_units = bytes / (plan->total_bytes / keys + 1) + 1;
    const double offset = (double)prng_below(&prng, 1024) / 1024;
    for (struct pool_shard *at = plan->shards; at < plan->shards + plan->n_shards; at++) {
        passed += shard_bytes_from(at, scale, score) - shard_bytes_from(at, scale, score + 1);
        const uint64_t units = (uint64_t)((double)passed / (double)tied * (double)n_units + offset);
        const uint64_t upto = (uint64_t)((double)units / (double)n_units * (double)bytes);
        at->evict_bytes += upto - assigned;
        assigned = upto;
    }
}

/* Assigns `bytes` to the shards with the highest scores. Returns the bytes that were assigned. */
static uint64_t assign_evictions(struct evict_plan *plan, uint64_t bytes)
{
    const enum score_scale scale = choose_scale(plan);

    if (scale == SCALE_END) return 0;
    const uint64_t evictable = pool_bytes_from(plan, scale, EVICT_SCORE_MIN);
    if (bytes > evictable) bytes = evictable;
    const int64_t threshold = find_threshold(plan, scale, bytes);
    for (size_t i = 0; i < plan->n_shards; i++)
        plan->shards[i].evict_bytes = shard_bytes_from(&plan->shards[i], scale, threshold + 1);
    divide_among_ties(plan, scale, threshold, bytes - pool_bytes_from(plan, scale, threshold + 1));
    /* volatile-ttl finds its victims in an index, so it needs no wider choice. */
    plan->score_min = scale == SCALE_EXPIRY || bytes >= evictable / CANDIDATE_DIVISOR
                          ? threshold
                          : find_threshold(plan, scale, evictable / CANDIDATE_DIVISOR);
    return bytes;
}

/* ---- allowances ---- */

/* Half of the space that remains below 105 % of the limit is divided equally among the shards. The
 * rest is divided in proportion to their sizes, because a large shard probably receives many of
 * the writes. */
static void set_allowances(struct evict_plan *plan, uint64_t total)
{
    const uint64_t ceiling = plan->limit_bytes + plan->limit_bytes / EVICT_MARGIN_DIVISOR;
    const bool has_space = total <= (plan->may_evict ? ceiling : plan->limit_bytes);

    for (struct pool_shard *at = plan->shards; at < plan->shards + plan->n_shards; at++) {
        const double weight = (double)at->summary.bytes / (double)(plan->total_bytes + 1) +
                              1.0 / (double)plan->n_shards;
        at->allowance_bytes = at->summary.bytes;
        if (has_space)
            at->allowance_bytes += (uint64_t)((double)(ceiling - total) * weight / 2) + 1;
    }
}

void evict_plan_compute(struct evict_plan *plan)
{
    const uint64_t share = plan->may_evict ? compute_equal_share(plan) : UINT64_MAX;
    uint64_t counted = 0, pending = 0, assigned = 0;
    bool is_exhausted = true;

    plan->total_bytes = 0;
    for (struct pool_shard *at = plan->shards; at < plan->shards + plan->n_shards; at++) {
        plan->total_bytes += at->summary.bytes;
        const bool is_capped = !at->has_summary && !at->accepts_writes && at->summary.bytes > share;
        counted += is_capped ? share : at->summary.bytes;
        pending += at->summary.pending_bytes;
        is_exhausted &= at->summary.is_exhausted;
        at->evict_bytes = 0;
    }
    const uint64_t kept = counted - pending, step = counted / STEP_DIVISOR + 1;
    if (plan->may_evict && kept > plan->limit_bytes && pending < step) {
        const uint64_t excess = kept - plan->limit_bytes;
        assigned = assign_evictions(plan, excess < step - pending ? excess : step - pending);
    }
    plan->is_evicting = pending + assigned > 0;
    plan->has_excess_left = kept - assigned > plan->limit_bytes;
    plan->is_full = counted > plan->limit_bytes && (!plan->may_evict || is_exhausted);
    set_allowances(plan, counted);
}

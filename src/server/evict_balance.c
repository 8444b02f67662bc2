/* SPDX-License-Identifier: Apache-2.0 */
/* Samples the sizes of a keyspace's shards, and sets their budgets. See evict_balance.h. */
#include "server/evict_balance.h"

#include "base/mutation.h"
#include "route/stats/report.h"
#include "shard/evict/limit.h"

enum {
    IDLE_SAMPLE_INTERVAL_MS =
        1000, /* While no size changes, the other servers are queried at this interval. */
    /* If a keyspace's size stays the same for this many samples and is above the 5 % margin over
     * MAXMEMORY, its largest shards cannot evict, for example because their keys have no TTL. The
     * other shards then evict too. */
    STALLED_SAMPLES = 10,
};

struct balanced_keyspace {
    uint32_t id;
    struct gather *gather; /* The outstanding request for the sizes, or NULL. */
    /* When the last sample began, and the total data size of the shards that this server led
     * then. */
    struct instant sampled_at;
    uint64_t led_bytes;
    uint64_t total_bytes; /* The keyspace's size in the last sample. */
    bool is_changing;     /* The last two samples had different sizes. */
    uint32_t n_stalled;   /* Consecutive samples with an unchanged, excessive size. */
    struct balanced_keyspace *next;
};

/* This server's replicas of a keyspace. */
struct local_replicas {
    uint64_t led_bytes;
    bool leads_any, has_all_shards, needs_budget;
};

static struct local_replicas inspect_local_replicas(struct server *s, uint32_t keyspace)
{
    struct local_replicas v = {.has_all_shards = true};
    const struct meta_shard *shard;

    for (uint32_t i = 0; (shard = meta_keyspace_shard_at(&s->meta, keyspace, i)) != NULL; i++) {
        struct group_state *gs = server_group_state_find(s, shard->group);
        v.has_all_shards &= group_state_replica(gs) != NULL;
        if (group_state_replica(gs) == NULL || !group_state_is_leader(gs)) continue;
        v.leads_any = true;
        v.led_bytes += shard_data_size(gs->shard).bytes;
        v.needs_budget |= shard_needs_evict_budget(gs->shard);
    }
    return v;
}

/* Returns the shard's data size as reported by its most up-to-date replica, or 0. */
static uint64_t reported_shard_bytes(const struct gather *g, struct group_id group)
{
    const struct report_row *best = NULL;

    for (uint32_t i = 0; i < g->n_parts; i++) {
        const struct report_row *row = gather_find_row(&g->parts[i], group);
        if (row == NULL || !row->has_usage) continue;
        if (best == NULL || row->applied.v > best->applied.v ||
            (row->applied.v == best->applied.v && row->role == REPORT_LEADER))
            best = row;
    }
    return best != NULL ? best->usage.data_bytes : 0;
}

static bool exceeds_margin(uint64_t total, const struct policy *p)
{
    return total > p->maxmemory_bytes &&
           total - p->maxmemory_bytes >= p->maxmemory_bytes / EVICT_MARGIN_DIVISOR;
}

/* Returns the size up to which a shard may grow before the next sample. Half of the keyspace's
 * remaining space is divided equally among the shards. The rest is divided in proportion to their
 * sizes, because a large shard probably receives many of the writes. */
static uint64_t compute_allowance(uint64_t bytes, uint64_t total, const struct policy *p)
{
    const double maxmemory = (double)p->maxmemory_bytes;
    const double remaining = maxmemory + maxmemory / EVICT_MARGIN_DIVISOR - (double)total;

    if (exceeds_margin(total, p) || (p->evict == EVICT_NONE && total > p->maxmemory_bytes))
        return bytes;
    const double weight = ((double)bytes / (double)(total + 1) + 1.0 / p->shards) / 2;
    return bytes + (remaining > 0 ? (uint64_t)(remaining * weight) : 0) + 1;
}

/* Sets the eviction budgets of the keyspace's shards from their data sizes. The sizes come from the
 * servers' reports in k->gather or, if that is NULL, from the local replicas. */
static void set_shard_budgets(struct server *s, struct balanced_keyspace *k, const struct policy *p)
{
    uint64_t sizes[POLICY_SHARDS_MAX], total = 0;
    const struct meta_shard *shard;
    uint32_t n = 0;

    for (; n < POLICY_SHARDS_MAX && (shard = meta_keyspace_shard_at(&s->meta, k->id, n)) != NULL;
         n++) {
        sizes[n] = k->gather != NULL
                       ? reported_shard_bytes(k->gather, shard->group)
                       : shard_data_size(server_group_state_find(s, shard->group)->shard).bytes;
        total += sizes[n];
    }
    k->is_changing = total != k->total_bytes;
    k->total_bytes = total;
    k->n_stalled = k->is_changing || !exceeds_margin(total, p) ? 0 : k->n_stalled + 1;
    const uint64_t limit = MUTATED(s->config.mutant == MUTANT_evict_equal_parts)
                               ? p->maxmemory_bytes / p->shards
                               : evict_common_limit(sizes, n, p->maxmemory_bytes);
    for (uint32_t i = 0; i < n; i++) {
        struct group_state *gs = server_group_state_find(
            s, meta_keyspace_shard_at(&s->meta, k->id, i)->group);
        const uint64_t reduced = sizes[i] - sizes[i] / EVICT_MARGIN_DIVISOR;
        const uint64_t shard_limit = k->n_stalled >= STALLED_SAMPLES && reduced < limit ? reduced
                                                                                        : limit;
        const struct shard_evict_budget budget = {
            .limit_bytes = shard_limit > 0 ? shard_limit : 1,
            .allowance_bytes = compute_allowance(sizes[i], total, p),
            .is_full = total > p->maxmemory_bytes};
        if (group_state_replica(gs) != NULL && shard_set_evict_budget(gs->shard, budget))
            group_state_schedule_retry(s, gs);
    }
}

static void release_size_request(struct server *s, struct balanced_keyspace *k)
{
    if (k->gather != NULL) gather_release(s, k->gather);
    k->gather = NULL;
}

static void balance_keyspace(struct server *s, struct balanced_keyspace *k, const struct policy *p)
{
    if (k->gather != NULL) {
        if (!gather_is_complete(s, k->gather)) return;
        set_shard_budgets(s, k, p);
        release_size_request(s, k);
    }
    const struct local_replicas v = inspect_local_replicas(s, k->id);
    if (!v.leads_any) return;
    if (v.has_all_shards) {
        set_shard_budgets(s, k, p);
    } else if (k->is_changing || v.needs_budget || v.led_bytes != k->led_bytes ||
               s->now.ns >= k->sampled_at.ns + IDLE_SAMPLE_INTERVAL_MS * NS_PER_MS) {
        k->gather = gather_start_with_records(s, REPORT_GET_REPLICAS, k->id, BYTES_OF(""));
        k->sampled_at = s->now;
        k->led_bytes = v.led_bytes;
    }
}

static void remove_balanced_keyspace(struct server *s, struct balanced_keyspace **link)
{
    struct balanced_keyspace *k = *link;

    *link = k->next;
    release_size_request(s, k);
    mem_free(s->mem, k, sizeof *k);
}

void evict_balance_on_sweep(struct server *s, struct evict_balance *b)
{
    struct balanced_keyspace **link = &b->keyspaces;

    for (uint32_t i = 0; i < s->meta.n_keyspaces; i++) {
        const struct meta_keyspace *k = s->meta.keyspaces[i];
        if (k->policy.maxmemory_bytes == 0 || k->policy.shards == 1 || k->policy.mirror) continue;
        while (*link != NULL && (*link)->id < k->id)
            remove_balanced_keyspace(s, link);
        if (*link == NULL || (*link)->id != k->id) {
            struct balanced_keyspace *added = mem_alloc(s->mem, sizeof *added);
            *added = (struct balanced_keyspace){.id = k->id, .next = *link};
            *link = added;
        }
        balance_keyspace(s, *link, &k->policy);
        link = &(*link)->next;
    }
    while (*link != NULL)
        remove_balanced_keyspace(s, link);
}

void evict_balance_free(struct server *s, struct evict_balance *b)
{
    while (b->keyspaces != NULL)
        remove_balanced_keyspace(s, &b->keyspaces);
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Describes the size limit of a resharding's destinations. See size_limit.h. */
#include "controller/reshard/size_limit.h"

#include "base/hash.h"
#include "base/minmax.h"
#include "base/mutation.h"
#include "controller/reshard/space.h"
#include "meta/reshard.h"

/* Returns whether the moving keys already count toward the new limit, or toward a lower one. */
static bool keeps_limit(const struct size_limit_query *q)
{
    const uint64_t before = q->from->maxmemory_bytes;

    if (q->from->mirror) return false;
    if (policy_shares_server_limit(q->to)) return policy_shares_server_limit(q->from);
    return !q->adopts && before > 0 && before <= q->to->maxmemory_bytes;
}

bool size_limit_may_be_exceeded(const struct server *s, const struct size_limit_query *q)
{
    const bool grows = policy_has_capability(q->to, CAPABILITY_MERGES_WRITES) &&
                       !policy_has_capability(q->from, CAPABILITY_MERGES_WRITES) &&
                       !IS_MUTANT(s->config.mutant, reshard_ignores_growth);

    return policy_has_memory_options(q->to) && !q->to->mirror && (grows || !keeps_limit(q));
}

struct gather *size_limit_request_reports(struct server *s)
{
    return gather_start_with_records(s, REPORT_GET_REPLICAS, REPORT_ALL, BYTES_OF(""));
}

bool size_limit_has_all_destinations(const struct server *s, const struct gather *reports)
{
    const struct meta_shard *d;

    for (uint32_t i = 0; (d = meta_keyspace_shard_at(&s->meta, s->meta.staging.id, i)) != NULL;
         i++) {
        const struct server_id receiver = meta_reshard_receiving_replica(&s->meta, d->group);
        bool is_reported = false;

        for (const struct gather_part *p = reports->parts; p < reports->parts + reports->n_parts;
             p++) {
            const struct report_row *row = gather_find_row(p, d->group);
            is_reported |= row != NULL && row->has_usage &&
                           (row->role == REPORT_LEADER || p->server.v == receiver.v);
        }
        if (!is_reported) return false;
    }
    return true;
}

/* Sums the usage of a keyspace's shards. Each shard counts with its largest replica in `parts`. */
static struct report_usage sum_usage(const struct meta *m, uint32_t keyspace,
                                     const struct gather_part *parts, uint32_t n_parts)
{
    struct report_usage sum = {0};
    const struct meta_shard *shard;

    for (uint32_t i = 0; (shard = meta_keyspace_shard_at(m, keyspace, i)) != NULL; i++) {
        struct report_usage largest = {0};
        for (uint32_t p = 0; p < n_parts; p++) {
            const struct report_row *row = gather_find_row(&parts[p], shard->group);
            if (row != NULL && row->has_usage && row->usage.data_bytes >= largest.data_bytes)
                largest = row->usage;
        }
        sum.data_bytes += largest.data_bytes;
        sum.limit_bytes += largest.limit_bytes;
    }
    return sum;
}

/* Describes the shared limit of one server. Each keyspace reports the size that it can reach
 * without evictions, or more if it is small (server/evict_memory.c). So the smallest difference
 * between a keyspace's limit and its size is the free space. */
static struct move_size describe_shared_limit(const struct server *s,
                                              const struct gather_part *part,
                                              const struct size_limit_query *q)
{
    const struct meta *m = &s->meta;
    struct move_size z = {.server = meta_server_name(m, part->server)};
    uint64_t free_bytes = UINT64_MAX;

    for (uint32_t i = 0; i < m->n_keyspaces; i++) {
        const struct meta_keyspace *k = m->keyspaces[i];
        if (!policy_shares_server_limit(&k->policy) || k->policy.mirror) continue;
        const struct report_usage u = sum_usage(m, k->id, part, 1);
        /* The part of `default` that an ADOPT moves is unknown, so all of `default` stays. */
        *(k->id == q->source && !q->adopts ? &z.old_bytes : &z.live_bytes) += u.data_bytes;
        if (u.limit_bytes > 0)
            free_bytes = min_u64(free_bytes, u.limit_bytes - min_u64(u.limit_bytes, u.data_bytes));
    }
    /* A server without such replicas reports no limit, and is assumed to have this server's. */
    z.limit_bytes = free_bytes != UINT64_MAX ? z.live_bytes + z.old_bytes + free_bytes
                                             : s->mem->limit / 100 * s->config.limits.evict_percent;
    z.needed_bytes = q->plan == NULL
                         ? sum_usage(m, m->staging.id, part, 1).data_bytes
                         : (uint64_t)((double)q->estimated_bytes *
                                      space_check_hash_slots(q->plan, part->server) / SLOTS);
    return z;
}

/* Returns the fraction of the limit that the keys will use, or 0 if the move adds nothing. */
static double fill_level(const struct move_size *z)
{
    if (z->limit_bytes == 0 || z->needed_bytes == 0) return 0;
    return (double)(z->live_bytes + z->needed_bytes) / (double)z->limit_bytes;
}

struct move_size size_limit_describe(const struct server *s, const struct gather *reports,
                                     const struct size_limit_query *q)
{
    const struct meta *m = &s->meta;
    const struct gather_part *parts = reports->parts;
    struct move_size z = {.limit_bytes = q->to->maxmemory_bytes};

    if (policy_shares_server_limit(q->to)) {
        for (uint32_t i = 0; i < reports->n_parts; i++) {
            const struct move_size other = describe_shared_limit(s, &parts[i], q);
            if (i == 0 || fill_level(&other) > fill_level(&z)) z = other;
        }
    } else {
        z.needed_bytes = q->plan != NULL
                             ? q->estimated_bytes
                             : sum_usage(m, m->staging.id, parts, reports->n_parts).data_bytes;
        if (keeps_limit(q))
            z.old_bytes = sum_usage(m, q->source, parts, reports->n_parts).data_bytes;
    }
    z.accuracy = q->plan != NULL ? SIZE_ESTIMATED : SIZE_MEASURED;
    return z;
}

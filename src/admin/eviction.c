/* SPDX-License-Identifier: Apache-2.0 */
/* Sums the usage of a keyspace, and adds it to KEYSPACE INFO. See eviction.h. */
#include "admin/eviction.h"

#include "admin/mirror_status.h"
#include "controller/reshard/control.h"
#include "meta/record.h"
#include "route/request/authorize.h"

struct keyspace_usage {
    /* The sums over the shards. A limit of 0 means unlimited. */
    uint64_t data_bytes, limit_bytes;
    bool is_known;         /* Every shard has a reachable replica. */
    uint64_t evicted_keys; /* Keys that the reachable servers evicted since they started. */
};

/* Returns the report of the shard's leader with the highest term, or else of any replica. Skips
 * reports without usage figures. */
static const struct report_row *best_usage_row(const struct gather *g, struct group_id group)
{
    const struct report_row *best = NULL;

    for (uint32_t i = 0; (i = gather_next_part_with_group(g, group, i)) < g->n_parts; i++) {
        const struct report_row *row = gather_find_row(&g->parts[i], group);
        if (!row->has_usage) continue;
        if (best == NULL || (row->role == REPORT_LEADER && row->term.v >= best->term.v)) best = row;
    }
    return best;
}

/* Returns how many keys of a keyspace one server has evicted. The server repeats that total in its
 * report on each of the keyspace's shards. */
static uint64_t keys_evicted_by_server(const struct server *s, const struct gather_part *part,
                                       uint32_t keyspace)
{
    const struct meta_shard *shard;

    for (uint32_t i = 0; (shard = meta_keyspace_shard_at(&s->meta, keyspace, i)) != NULL; i++) {
        const struct report_row *row = gather_find_row(part, shard->group);
        if (row != NULL && row->has_usage) return row->usage.evicted;
    }
    return 0;
}

static struct keyspace_usage keyspace_usage_from_reports(const struct server *s,
                                                         const struct gather *g, uint32_t keyspace)
{
    const uint64_t maxmemory = meta_keyspace(&s->meta, keyspace)->policy.maxmemory_bytes;
    struct keyspace_usage u = {.is_known = true};
    const struct meta_shard *shard;

    for (uint32_t i = 0; (shard = meta_keyspace_shard_at(&s->meta, keyspace, i)) != NULL; i++) {
        const struct report_row *row = best_usage_row(g, shard->group);
        u.is_known = u.is_known && row != NULL;
        if (row == NULL) continue;
        u.data_bytes += row->usage.data_bytes;
        u.limit_bytes += row->usage.limit_bytes;
    }
    if (maxmemory > 0) u.limit_bytes = maxmemory;
    for (uint32_t i = 0; i < g->n_parts; i++)
        u.evicted_keys += keys_evicted_by_server(s, &g->parts[i], keyspace);
    return u;
}

void keyspace_info_reply_from_reports(struct server *s, const struct gather *g,
                                      const struct meta_keyspace *k, struct viewer viewer,
                                      struct reply *r)
{
    enum { USAGE_PAIRS = 3 };

    if (k == NULL) {
        reply_error(r, "NOKEYSPACE the keyspace has been dropped; see KEYSPACE LIST");
        return;
    }
    const struct keyspace_usage u = keyspace_usage_from_reports(s, g, k->id);
    const struct mirror_summary mirror = mirror_summary_from_reports(s, g, k->id);
    const bool has_usage = policy_has_memory_options(&k->policy);
    const bool has_mirror = mirror.worst.state != MIRROR_NONE;
    keyspace_info_reply(s, meta_text_bytes(&k->name),
                        (has_usage ? USAGE_PAIRS : 0u) + (has_mirror ? MIRROR_INFO_PAIRS : 0u),
                        viewer, r);
    if (has_mirror) mirror_summary_reply(&mirror, r);
    if (!has_usage) return;
    reply_map_field_int(r, "data_size", u.is_known ? (int64_t)u.data_bytes : -1);
    reply_map_field_int(r, "data_limit",
                        u.is_known || k->policy.maxmemory_bytes > 0 ? (int64_t)u.limit_bytes : -1);
    reply_map_field_uint(r, "evicted_keys", u.evicted_keys);
}

static void reply_info_with_keys(struct server *s, const struct gather *g, struct reply *r)
{
    keyspace_info_reply_from_reports(s, g, meta_keyspace(&s->meta, g->keyspace),
                                     (struct viewer){SEES_NAMES}, r);
}

static void reply_info_without_keys(struct server *s, const struct gather *g, struct reply *r)
{
    keyspace_info_reply_from_reports(s, g, meta_keyspace(&s->meta, g->keyspace),
                                     (struct viewer){SEES_NOTHING}, r);
}

bool keyspace_info_start_with_usage(struct server *s, struct client_ctx *c, struct bytes name)
{
    const struct meta_keyspace *k = meta_keyspace_by_name(&s->meta, name);

    if (k == NULL || (!policy_has_memory_options(&k->policy) && !k->policy.mirror)) return false;
    gather_start_for_client(s, c, REPORT_GET_REPLICAS, k->id,
                            client_may_see_all_keys(c, COMMAND_NONE) ? reply_info_with_keys
                                                                     : reply_info_without_keys);
    return true;
}

enum evict_policy admin_maxmemory_policy(const struct server *s)
{
    const struct meta_keyspace *k = meta_keyspace(&s->meta, KEYSPACE_DEFAULT);

    return k != NULL ? k->policy.evict : s->config.limits.evict_policy;
}

struct connection_limit admin_connection_limit(const struct server *s, const struct client_ctx *c)
{
    const struct meta_keyspace *k = c != NULL ? s->meta.databases[c->database] : NULL;

    /* A database without a keyspace gets the options of `default` at its first write. */
    if (k == NULL) k = meta_keyspace(&s->meta, KEYSPACE_DEFAULT);
    if (k == NULL) return (struct connection_limit){s->mem->limit, admin_maxmemory_policy(s)};
    return (struct connection_limit){
        k->policy.maxmemory_bytes > 0 ? k->policy.maxmemory_bytes : s->mem->limit, k->policy.evict};
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Finds a keyspace's hot shard. See hot_shard.h. */
#include "admin/health/hot_shard.h"

#include "admin/health/threshold.h"

/* Adds up the load of a shard's replicas. */
static struct hot_shard load_of_shard(const struct server *s, const struct gather *g,
                                      struct group_id group)
{
    struct hot_shard load = {.group = group};
    uint64_t highest = 0;

    for (uint32_t i = 0; (i = gather_next_part_with_group(g, group, i)) < g->n_parts; i++) {
        const uint64_t rate = gather_find_row(&g->parts[i], group)->commands_per_s;
        load.commands_per_s += rate;
        if (rate <= highest) continue;
        highest = rate;
        load.server = meta_server(&s->meta, g->parts[i].server);
    }
    return load;
}

bool hot_shard_find(const struct server *s, const struct gather *g, const struct meta_keyspace *k,
                    struct hot_shard *out)
{
    const struct meta_shard *shard;
    struct hot_shard top = {.commands_per_s = 0};
    uint64_t total = 0;
    uint32_t n = 0;

    for (; (shard = meta_keyspace_shard_at(&s->meta, k->id, n)) != NULL; n++) {
        const struct hot_shard load = load_of_shard(s, g, shard->group);
        total += load.commands_per_s;
        if (load.commands_per_s > top.commands_per_s) top = load;
    }
    if (n < 2 || top.server == NULL || top.commands_per_s < THRESHOLD_hot_shard_commands_per_s)
        return false;
    top.percent = 100 * top.commands_per_s / total;
    *out = top;
    /* Half of the load is normal for one of two shards. So the limit lies halfway between an equal
     * share and the whole load. */
    return top.percent >= 50 + 50 / n;
}

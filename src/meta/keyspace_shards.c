/* SPDX-License-Identifier: Apache-2.0 */
/* Creates, changes and deletes the shard records of a keyspace. See keyspace_shards.h. */
#include "meta/keyspace_shards.h"

#include "base/hash.h"
#include "meta/option.h"
#include "meta/placement_region.h"
#include "meta/record.h"
#include "meta/region_option.h"

void keyspace_shards_create(const struct meta *m, const struct meta_observer *observer,
                            const struct meta_keyspace *k, struct meta_change *out)
{
    const struct placement_options options = placement_options_for_policy(&k->policy);
    const uint32_t n = k->policy.shards;
    struct placement placement = placement_new(m, observer);

    for (uint32_t i = 0; i < n; i++) {
        struct meta_shard s = {
            .group = {m->cluster.next_group_id + i},
            .keyspace = k->id,
            .slot_first = (uint16_t)(i * SLOTS / n),
            .slot_last = (uint16_t)((i + 1) * SLOTS / n - 1),
        };
        check(placement_choose_members(&placement, &options, &s));
        record_put_shard(out->effects, &s, true);
    }
    placement_free(&placement);
}

void keyspace_shards_delete(const struct meta *m, uint32_t keyspace, struct meta_change *out)
{
    const struct meta_shard *s;

    for (uint32_t i = 0; (s = meta_keyspace_shard_at(m, keyspace, i)) != NULL; i++)
        record_delete_shard(out->effects, s);
}

bool keyspace_shards_need_reconfig(const struct policy *a, const struct policy *b)
{
    for (enum policy_option_id id = 0; id < OPTION_END; id++)
        if (policy_options[id].flags & OPTION_RECONFIGURES &&
            policy_option_get(a, id) != policy_option_get(b, id))
            return true;
    return !regions_equal(a, b);
}

void keyspace_shards_reassign(const struct meta *m, const struct meta_observer *observer,
                              const struct meta_keyspace *old, const struct meta_keyspace *updated,
                              struct meta_change *out)
{
    const struct placement_options options = placement_options_for_policy(&updated->policy);
    const bool must_change = keyspace_shards_need_reconfig(&old->policy, &updated->policy);
    const bool moves_home = updated->policy.n_regions > 0 &&
                            (old->policy.n_regions == 0 ||
                             strcmp(old->policy.regions[0].name, updated->policy.regions[0].name) !=
                                 0);
    const struct meta_shard *s;

    if (!must_change && old->id == updated->id) return;
    struct placement placement = placement_new(m, observer);
    for (uint32_t i = 0; (s = meta_keyspace_shard_at(m, old->id, i)) != NULL; i++) {
        struct meta_shard next = *s;
        next.keyspace = updated->id;
        /* The placement would add a withdrawn server again, so the planner continues later. */
        if (must_change && (next.forced_failover == FORCED_FAILOVER_FENCED || s->n_withdrawn > 0 ||
                            !placement_choose_members(&placement, &options, &next))) {
            next.version++;
            next.settled = false;
        }
        if (old->policy.mirror != updated->policy.mirror) {
            next.import_replica.v = 0;
            next.import_token += next.import_token != 0;
        }
        /* A new home region overrides the leader that an operator chose earlier. */
        if (moves_home && !meta_shard_is_leaderless(m, s)) {
            next.is_leader_pinned = false;
            (void)placement_choose_leader(&placement, &options, &next);
        }
        record_put_shard(out->effects, &next, false);
    }
    placement_free(&placement);
}

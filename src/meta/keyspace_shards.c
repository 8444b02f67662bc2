/* SPDX-License-Identifier: Apache-2.0 */
/* Creates, changes and deletes the shard records of a keyspace. See keyspace_shards.h. */
#include "meta/keyspace_shards.h"

#include "base/hash.h"
#include "meta/place_region.h"
#include "meta/record.h"
#include "meta/region_option.h"

void keyspace_shards_create(const struct meta *m, const struct meta_judge *judge,
                            const struct meta_keyspace *k, struct meta_change *out)
{
    const struct place_options options = place_options_of(&k->policy);
    const uint32_t n = k->policy.shards;
    struct place place = place_new(m, judge);

    for (uint32_t i = 0; i < n; i++) {
        struct meta_shard s = {
            .group = {m->cluster.next_group + i},
            .keyspace = k->id,
            .slot_first = (uint16_t)(i * SLOTS / n),
            .slot_last = (uint16_t)((i + 1) * SLOTS / n - 1),
        };
        check(place_shard(&place, &options, &s));
        record_put_shard(out->effects, &s, true);
    }
    place_free(&place);
}

void keyspace_shards_clear(const struct meta *m, uint32_t keyspace, struct meta_change *out)
{
    const struct meta_shard *s;

    for (uint32_t i = 0; (s = meta_shard_of(m, keyspace, i)) != NULL; i++)
        record_clear_shard(out->effects, s);
}

bool keyspace_shards_must_change(const struct policy *a, const struct policy *b)
{
    return a->mode != b->mode || a->ack != b->ack || a->durability != b->durability ||
           a->failover != b->failover || a->replicas != b->replicas || a->learners != b->learners ||
           !regions_equal(a, b) || a->mirror != b->mirror;
}

void keyspace_shards_transfer(const struct meta *m, const struct meta_judge *judge,
                              const struct meta_keyspace *old, const struct meta_keyspace *now,
                              struct meta_change *out)
{
    const struct place_options options = place_options_of(&now->policy);
    const bool must_change = keyspace_shards_must_change(&old->policy, &now->policy);
    const bool moves_home = now->policy.n_regions > 0 &&
                            (old->policy.n_regions == 0 ||
                             strcmp(old->policy.regions[0].name, now->policy.regions[0].name) != 0);
    const struct meta_shard *s;

    if (!must_change && old->id == now->id) return;
    struct place place = place_new(m, judge);
    for (uint32_t i = 0; (s = meta_shard_of(m, old->id, i)) != NULL; i++) {
        struct meta_shard next = *s;
        next.keyspace = now->id;
        if (must_change &&
            (next.decree == DECREE_FENCED || !place_shard(&place, &options, &next))) {
            next.version++;
            next.settled = false;
        }
        /* A new home region overrides the leader that an operator chose earlier. */
        if (moves_home && !meta_has_sites(m, s)) {
            next.pinned = false;
            (void)place_lead(&place, &options, &next);
        }
        record_put_shard(out->effects, &next, false);
    }
    place_free(&place);
}

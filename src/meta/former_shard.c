/* SPDX-License-Identifier: Apache-2.0 */
/* Tracks the shards that a resharding has replaced, which are kept until change feed readers can no
 * longer need their logs. See former_shard.h. */
#include "meta/former_shard.h"

#include "meta/record.h"

struct meta_keyspace meta_former_keyspace(void)
{
    struct meta_keyspace k = {
        .id = KEYSPACE_FORMER, .state = KEYSPACE_STAGING, .policy = policy_default(MODE_RAFT)};

    meta_text_set(&k.name, BYTES_OF("~former"));
    return k;
}

/* Moves the shard to the hidden keyspace of replaced shards. That keyspace may have other quorum
 * rules, so the shard's membership gets a new version. */
void meta_add_former_shard(const struct meta_shard *shard, struct meta_change *out)
{
    struct meta_shard next = *shard;

    next.keyspace = KEYSPACE_FORMER;
    next.version++;
    next.settled = next.is_leader_pinned = false;
    next.preferred_leader.v = 0;
    record_put_shard(out->effects, &next, false);
}

void meta_drop_former_shard(const struct meta *m, struct group_id group, struct meta_change *out)
{
    const struct meta_shard *shard = meta_shard(m, group);

    if (shard != NULL && meta_is_former_shard(shard)) record_delete_shard(out->effects, shard);
}

static bool can_elect_leader(const struct meta *m, const struct meta_observer *observer,
                             const struct meta_shard *shard)
{
    uint32_t n = 0;

    for (uint32_t i = 0; i < shard->n_voters; i++)
        n += meta_server(m, shard->voters[i]) != NULL &&
             (observer == NULL || observer->health(observer->ctx, shard->voters[i]) != HEALTH_LOST);
    return n > shard->n_voters / 2u;
}

bool meta_prune_former_shards(const struct meta *m, const struct meta_observer *observer,
                              struct meta_change *out)
{
    const size_t before = out->effects->len;
    uint32_t n_shards = 0, n_reshardings = 0;

    /* Visit the reshardings from newest to oldest, and stop once every replaced shard has been
     * seen. */
    for (uint32_t i = m->n_cutovers;
         i > 0 && meta_keyspace_shard_at(m, KEYSPACE_FORMER, n_shards) != NULL; i--) {
        const struct meta_cutover *c = &m->cutovers[i - 1];
        const bool is_wanted = meta_keyspace(m, c->keyspace) != NULL &&
                               n_reshardings < FORMER_RESHARDINGS_MAX;
        const uint32_t n_newer = n_shards;
        for (uint32_t k = 0; c->kind == RESHARD_SHARDS && k < c->sources.n; k++) {
            const struct meta_shard *shard = meta_shard(m, c->sources.at[k]);
            if (shard == NULL || !meta_is_former_shard(shard)) continue;
            if (++n_shards > FORMER_SHARDS_MAX || !is_wanted ||
                !can_elect_leader(m, observer, shard))
                record_delete_shard(out->effects, shard);
        }
        n_reshardings += n_shards > n_newer;
    }
    return out->effects->len > before;
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Tracks the shards that a resharding has replaced, which are kept until change feed readers can no
 * longer need their logs. See former_shard.h. */
#include "meta/former_shard.h"

#include "meta/keyspace_shards.h"
#include "meta/record.h"
#include "meta/reshard.h"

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

/* Returns whether a majority of the shard's voters have the health `worst` or a better one. */
static bool can_elect_leader(const struct meta *m, const struct meta_observer *observer,
                             const struct meta_shard *shard, enum meta_health worst)
{
    uint32_t n = 0;

    for (uint32_t i = 0; i < shard->n_voters; i++)
        n += meta_server(m, shard->voters[i]) != NULL &&
             meta_health_of(observer, shard->voters[i]) <= worst;
    return n > shard->n_voters / 2u;
}

/* ---- dropped keyspaces ---- */

static bool has_registered_job(const struct meta_observer *observer)
{
    return observer != NULL && observer->has_registered_job;
}

static uint32_t last_drop_number(const struct meta *m)
{
    const struct meta_shard *shard;
    uint32_t last = 0;

    for (uint32_t i = 0; (shard = meta_keyspace_shard_at(m, KEYSPACE_FORMER, i)) != NULL; i++)
        if (shard->dropped.number > last) last = shard->dropped.number;
    return last;
}

void meta_retire_keyspace_shards(const struct meta *m, const struct meta_observer *observer,
                                 const struct meta_keyspace *k, struct meta_change *out)
{
    struct dropped_keyspace dropped = {last_drop_number(m) + 1, k->policy.is_numbered_db, ""};
    const struct meta_shard *shard;

    if (!has_registered_job(observer) || !policy_has_capability(&k->policy, CAPABILITY_LEADER)) {
        keyspace_shards_delete(m, k->id, out);
        return;
    }
    memcpy(dropped.name, k->name.at, k->name.len);
    for (uint32_t i = 0; (shard = meta_keyspace_shard_at(m, k->id, i)) != NULL; i++) {
        struct meta_shard next = *shard;
        next.dropped = dropped;
        if (shard->forced_failover != FORCED_FAILOVER_FENCED &&
            can_elect_leader(m, observer, shard, HEALTH_ALIVE))
            meta_add_former_shard(&next, out);
        else
            record_delete_shard(out->effects, shard);
    }
    /* A reader may still be in the shards that earlier reshardings have replaced. */
    for (uint32_t i = 0; (shard = meta_keyspace_shard_at(m, KEYSPACE_FORMER, i)) != NULL; i++) {
        struct meta_shard next = *shard;
        next.dropped = dropped;
        if (meta_reshard_successor_keyspace(m, shard->group) == k->id)
            record_put_shard(out->effects, &next, false);
    }
}

/* Deletes the shards of dropped keyspaces that exceed a limit, have lost their servers or have no
 * registered job to read them. The newest drops stay, within the `n_allowed` shards. */
static void prune_dropped_shards(const struct meta *m, const struct meta_observer *observer,
                                 uint32_t n_allowed, struct meta_change *out)
{
    const uint32_t last = last_drop_number(m);
    uint32_t n_up_to_age[FORMER_DROPS_MAX] = {0};
    const struct meta_shard *shard;

    for (uint32_t i = 0; (shard = meta_keyspace_shard_at(m, KEYSPACE_FORMER, i)) != NULL; i++)
        for (uint32_t age = last - shard->dropped.number;
             meta_shard_is_dropped(shard) && age < FORMER_DROPS_MAX; age++)
            n_up_to_age[age]++;
    for (uint32_t i = 0; (shard = meta_keyspace_shard_at(m, KEYSPACE_FORMER, i)) != NULL; i++) {
        const uint32_t age = last - shard->dropped.number;
        if (meta_shard_is_dropped(shard) &&
            (!has_registered_job(observer) || age >= FORMER_DROPS_MAX ||
             n_up_to_age[age] > n_allowed ||
             !can_elect_leader(m, observer, shard, HEALTH_UNREACHABLE)))
            record_delete_shard(out->effects, shard);
    }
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
            if (shard == NULL || !meta_is_former_shard(shard) || meta_shard_is_dropped(shard))
                continue;
            if (++n_shards > FORMER_SHARDS_MAX || !is_wanted ||
                !can_elect_leader(m, observer, shard, HEALTH_UNREACHABLE))
                record_delete_shard(out->effects, shard);
        }
        n_reshardings += n_shards > n_newer;
    }
    prune_dropped_shards(m, observer,
                         n_shards < FORMER_SHARDS_MAX ? FORMER_SHARDS_MAX - n_shards : 0, out);
    return out->effects->len > before;
}

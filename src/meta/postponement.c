/* SPDX-License-Identifier: Apache-2.0 */
/* Postpones the membership changes of a shard. See postponement.h. */
#include "meta/postponement.h"

#include "meta/record.h"

bool meta_can_postpone_change(const struct meta *m, const struct meta_shard *s, struct server_id id)
{
    if (m->cluster.feature_level < META_FEATURE_POSTPONEMENT ||
        !meta_shard_has_capability(m, s, CAPABILITY_WITHDRAWAL))
        return false;
    if (s->settled || s->n_withdrawn > 0) return false;
    return meta_shard_has_capability(m, s, CAPABILITY_JOINT_MEMBER_LISTS)
               ? s->n_old == 1 && s->old[0].v == id.v
               : s->n_old == 0 && meta_shard_has_member(s, id);
}

bool meta_postpone_membership_change(const struct meta *m, struct group_id group,
                                     struct server_id id, uint64_t version, struct meta_change *out)
{
    const struct meta_shard *current = meta_shard(m, group);

    if (current == NULL || current->version != version || !meta_can_postpone_change(m, current, id))
        return false;
    struct meta_shard next = *current;
    next.version++;
    next.settled = next.is_postponed = true;
    next.n_voters = 1;
    next.voters[0] = id;
    next.n_learners = next.n_old = 0;
    record_put_shard(out->effects, &next, false);
    return true;
}

bool meta_end_postponement(const struct meta *m, struct group_id group, uint64_t version,
                           struct meta_change *out)
{
    const struct meta_shard *current = meta_shard(m, group);

    if (current == NULL || current->version != version || !current->is_postponed) return false;
    struct meta_shard next = *current;
    next.is_postponed = false;
    record_put_shard(out->effects, &next, false);
    return true;
}

bool meta_end_postponement_if_lost(const struct meta *m, const struct meta_observer *observer,
                                   struct meta_shard *s)
{
    const struct meta_server *server = meta_server(m, s->voters[0]);

    const enum meta_health health = server != NULL ? meta_health_of(observer, server->id)
                                                   : HEALTH_LOST;

    if (health == HEALTH_ALIVE || (health != HEALTH_LOST && server->state != SERVER_LEAVING))
        return false;
    s->is_postponed = false;
    return true;
}

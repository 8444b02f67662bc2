/* SPDX-License-Identifier: Apache-2.0 */
/* Postpones the membership changes of a shard. See postponement.h. */
#include "meta/postponement.h"

#include "meta/record.h"

bool meta_may_postpone(const struct meta *m, const struct meta_shard *s, struct server_id id)
{
    if (m->cluster.feature < META_FEATURE_POSTPONEMENT || !meta_has_sites(m, s)) return false;
    if (s->settled || s->n_withdrawn > 0) return false;
    return meta_has_acceptors(m, s) ? s->n_old == 1 && s->old[0].v == id.v
                                    : s->n_old == 0 && meta_server_has(s, id);
}

bool meta_postpone(const struct meta *m, struct group_id group, struct server_id id,
                   uint64_t version, struct meta_change *out)
{
    const struct meta_shard *now = meta_shard(m, group);

    if (now == NULL || now->version != version || !meta_may_postpone(m, now, id)) return false;
    struct meta_shard next = *now;
    next.version++;
    next.settled = next.is_postponed = true;
    next.n_voters = 1;
    next.voters[0] = id;
    next.n_learners = next.n_old = 0;
    record_put_shard(out->effects, &next, false);
    return true;
}

bool meta_resume(const struct meta *m, struct group_id group, uint64_t version,
                 struct meta_change *out)
{
    const struct meta_shard *now = meta_shard(m, group);

    if (now == NULL || now->version != version || !now->is_postponed) return false;
    struct meta_shard next = *now;
    next.is_postponed = false;
    record_put_shard(out->effects, &next, false);
    return true;
}

bool postponement_end_if_lost(const struct meta *m, const struct meta_judge *judge,
                              struct meta_shard *s)
{
    const struct meta_server *server = meta_server(m, s->voters[0]);

    if (server != NULL) {
        if (judge == NULL || judge->health(judge->ctx, server->id) == HEALTH_ALIVE) return false;
        if (judge->health(judge->ctx, server->id) != HEALTH_LOST && server->state != SERVER_LEAVING)
            return false;
    }
    s->is_postponed = false;
    return true;
}

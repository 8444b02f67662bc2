/* SPDX-License-Identifier: Apache-2.0 */
/* Chooses and announces this server's feature level. See feature_level.h. */
#include "peer/feature_level.h"

#include "base/minmax.h"
#include "base/mutation.h"
#include "peer/peer_state.h"

static uint32_t known_cluster_level(const struct server *s)
{
    return (uint32_t)max_u64(s->meta.cluster.feature_level, s->peer->required_feature);
}

uint32_t peer_allowed_feature_level(const struct server *s)
{
    return (uint32_t)min_u64(s->config.feature_level,
                             max_u64(s->config.limits.max_feature_level, known_cluster_level(s)));
}

uint32_t peer_level_to_announce(const struct server *s)
{
    const uint32_t allowed = peer_allowed_feature_level(s), lowered = s->peer->lowered_feature;

    return lowered != 0 ? (uint32_t)min_u64(lowered, allowed) : allowed;
}

bool peers_have_passed_feature_level(const struct server *s, uint32_t level)
{
    if (known_cluster_level(s) > level) return true;
    for (uint32_t i = 0; i < s->meta.n_servers; i++)
        if (peer_feature_level(s, s->meta.servers[i]->id) <= level) return false;
    return s->meta.n_servers > 0;
}

void peers_announce_feature_level(struct server *s)
{
    struct peer_conn *c;

    if (IS_MUTANT(s->config.mutant, level_unannounced)) return;
    for (uint64_t at = 0; (c = hmap_next_value(&s->peer->conns, &at)) != NULL;)
        if (c->state == PEER_UP && c->id.v != 0) ping_announce_level(s, c);
}

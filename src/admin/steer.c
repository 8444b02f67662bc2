/* SPDX-License-Identifier: Apache-2.0 */
/* Decides when SENTINEL, CLUSTER and ROLE send clients away from this server, and to
 * which servers.
 *
 * A server without a quorum cannot know the current leader. The server knows only that a
 * majority, if there is one, consists of the servers that it cannot reach. A client can
 * use any of those, because every server accepts every request. */
#include "admin/admin.h"
#include "route/outage.h"

enum { GUESS_ROTATION_MS = 2000 };

bool steer_should_redirect_keyspace(const struct server *s, const struct meta_keyspace *k)
{
    if (k == NULL) return false;
    /* Normally clients are sent to other servers only if this server lacks a quorum for
     * every shard of the keyspace. If it also lacks a quorum for the meta shard, it is
     * probably on the minority side of a partition. Then one shard without a quorum is
     * enough, because the majority side probably serves more of the keyspace. MODE multi
     * is exempt, because its clients may be unable to reach the majority side. */
    const bool any_shard_suffices = !policy_has_capability(&k->policy, CAPABILITY_MERGES_WRITES) &&
                                    outage_is_partitioned(s, (struct group_id){META_GROUP});
    const struct meta_shard *shard;
    uint32_t i = 0;

    for (; (shard = meta_keyspace_shard_at(&s->meta, k->id, i)) != NULL; i++)
        if (outage_is_partitioned(s, shard->group) == any_shard_suffices) return any_shard_suffices;
    return i > 0 && !any_shard_suffices;
}

bool steer_should_redirect_shard(const struct server *s, const struct meta_shard *shard)
{
    return shard != NULL &&
           steer_should_redirect_keyspace(s, meta_keyspace(&s->meta, shard->keyspace));
}

bool steer_should_redirect_all(const struct server *s)
{
    for (uint32_t i = 0; i < s->meta.n_keyspaces; i++) {
        const struct meta_keyspace *k = s->meta.keyspaces[i];
        if (k->state == KEYSPACE_ACTIVE && !steer_should_redirect_keyspace(s, k)) return false;
    }
    return steer_should_redirect_shard(s, admin_default_shard(s, 0));
}

bool steer_should_recommend_server(const struct server *s, bool has_no_quorum, struct server_id id)
{
    return admin_is_server_up(s, id) != has_no_quorum;
}

/* The guessed master changes every GUESS_ROTATION_MS, rotating through the voters that this server
 * cannot reach. Some of those voters may really be down, so a client that retries must
 * get a different guess. */
struct server_id steer_guess_master(const struct server *s, const struct meta_shard *shard)
{
    struct server_id unreachable[META_REPLICAS_MAX];
    uint32_t n = 0;

    for (uint32_t i = 0; i < shard->n_voters; i++)
        if (!admin_is_server_up(s, shard->voters[i])) unreachable[n++] = shard->voters[i];
    if (n == 0) return (struct server_id){0};
    return unreachable[s->now.ns / (GUESS_ROTATION_MS * NS_PER_MS) % n];
}

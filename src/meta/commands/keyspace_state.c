/* SPDX-License-Identifier: Apache-2.0 */
/* The state changes that create and drop a keyspace.
 *
 *      CREATING ──► ACTIVE ──► DROPPING ──► deleted
 *          └──► REFUSED, and deleted in the same log entry
 *
 * CREATING: keys with the new keyspace's prefix still belong to keyspace `default`. Each
 * shard of `default` "closes" the prefix, which means that the shard logs that it refuses
 * such keys from now on. The shard then counts its keys with that prefix and reports the
 * count to the leader of the meta shard. If every shard reports zero, the keyspace gets
 * its shards and becomes ACTIVE. Otherwise the keyspace would hide existing keys and is
 * REFUSED.
 *
 * DROPPING: each shard of the keyspace starts to refuse all keys and reports that. When
 * all shards have reported, the keyspace is deleted.
 *
 * A shard's report stays true, because a shard accepts a closed prefix again only after
 * the keyspace is deleted. Reports therefore need not be stored, and shards repeat them
 * to a new leader of the meta shard.
 *
 * A keyspace with the DATABASE option is not selected by key prefix and cannot hide keys,
 * so it becomes ACTIVE immediately. */
#include "meta/former_shard.h"
#include "meta/keyspace_shards.h"
#include "meta/meta.h"
#include "meta/placement_region.h"
#include "meta/record.h"

void meta_activate_keyspace(const struct meta *m, const struct meta_observer *observer,
                            const struct meta_keyspace *old, struct meta_change *out)
{
    struct meta_keyspace k = *old;
    struct meta_cluster cluster = m->cluster;
    const bool is_new = k.id == cluster.next_keyspace_id;

    check(cluster.next_group_id < UINT32_MAX - k.policy.shards);
    cluster.next_group_id += k.policy.shards;
    cluster.next_keyspace_id += is_new;
    k.state = KEYSPACE_ACTIVE;
    record_put_cluster(out->effects, &cluster, false);
    record_put_keyspace(out->effects, &k, is_new);
    keyspace_shards_create(m, observer, &k, out);
}

/* Refuses the creation of keyspace `old`, because `keys` existing keys already have its
 * prefix. One log entry marks the keyspace as refused and then deletes it. Servers
 * therefore see the refusal only while they apply that entry. That is enough for the
 * server whose client is waiting for the result of KEYSPACE CREATE. */
static void reject_keyspace_creation(const struct meta_keyspace *old, uint64_t keys,
                                     struct meta_change *out)
{
    struct meta_keyspace k = *old;

    k.state = KEYSPACE_REFUSED;
    k.n_conflicting_keys = keys;
    record_put_keyspace(out->effects, &k, false);
    record_delete_keyspace(out->effects, &k);
}

static void delete_keyspace(const struct meta *m, const struct meta_observer *observer,
                            const struct meta_keyspace *k, struct meta_change *out)
{
    record_delete_keyspace(out->effects, k);
    meta_retire_keyspace_shards(m, observer, k, out);
}

uint32_t meta_keyspace_to_close(const struct meta_keyspace *k)
{
    return k->state == KEYSPACE_CREATING   ? KEYSPACE_DEFAULT
           : k->state == KEYSPACE_DROPPING ? k->id
                                           : 0;
}

/* Returns whether every affected shard has reported that it now refuses the keys of
 * keyspace `k`, which is being created or dropped. Sets `keys` to the total number of
 * such keys in those reports. */
static bool have_all_shards_closed(const struct meta *m, const struct meta_keyspace *k,
                                   meta_shard_closed_fn *closed, void *ctx, uint64_t *keys)
{
    const struct meta_shard *s;

    *keys = 0;
    for (uint32_t i = 0; (s = meta_keyspace_shard_at(m, meta_keyspace_to_close(k), i)) != NULL;
         i++) {
        uint64_t shard_keys = 0;
        if (!closed(ctx, k, s, &shard_keys)) return false;
        *keys += shard_keys;
    }
    return true;
}

bool meta_complete_create_or_drop(const struct meta *m, const struct meta_observer *observer,
                                  meta_shard_closed_fn *closed, void *ctx, struct meta_change *out)
{
    uint64_t keys;

    for (uint32_t i = 0; i < m->n_keyspaces; i++) {
        const struct meta_keyspace *k = m->keyspaces[i];
        /* Wait while a resharding moves keys into this keyspace (ADOPT). Its prefix must not be
         * routed to `default` again while `default` still has old copies of the keys. */
        if (m->reshard.phase != RESHARD_IDLE && m->reshard.keyspace == k->id) continue;
        if (meta_keyspace_to_close(k) == 0 || !have_all_shards_closed(m, k, closed, ctx, &keys))
            continue;
        if (k->state == KEYSPACE_DROPPING)
            delete_keyspace(m, observer, k, out);
        else if (keys > 0)
            reject_keyspace_creation(k, keys, out);
        else if (placement_has_home_server(m, &k->policy))
            meta_activate_keyspace(m, observer, k, out);
        else /* Wait: the home region lost its last server after KEYSPACE CREATE. */
            continue;
        return true;
    }
    return false;
}

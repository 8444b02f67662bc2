/* SPDX-License-Identifier: Apache-2.0 */
/* Changes the EVICT option of the keyspaces that follow maxmemory-policy. */
#include "meta/commands/default_eviction.h"

#include <string.h>

#include "meta/record.h"
#include "meta/reshard_change.h"

static bool is_implicit_database_name(const struct meta_text *name)
{
    size_t at = 2;

    while (at < name->len && ((name->at[at] >= '0' && name->at[at] <= '9') || name->at[at] == '.'))
        at++;
    return at > 2 && at == name->len && memcmp(name->at, "db", 2) == 0;
}

static bool may_evict(const struct meta *m, const struct meta_keyspace *k)
{
    return policy_has_capability(&k->policy, CAPABILITY_EVICTION) &&
           (policy_has_capability(&k->policy, CAPABILITY_LEADER) ||
            m->cluster.feature_level >= META_FEATURE_MULTI_EVICT);
}

static bool needs_eviction_update(const struct meta *m, const struct meta_keyspace *k,
                                  enum evict_policy evict)
{
    if (k->policy.evict == evict) return false;
    return k->id == KEYSPACE_DEFAULT || (k->policy.is_numbered_db && k->state == KEYSPACE_ACTIVE &&
                                         may_evict(m, k) && is_implicit_database_name(&k->name));
}

bool meta_default_eviction_differs(const struct meta *m, enum evict_policy evict)
{
    for (uint32_t i = 0; i < m->n_keyspaces; i++)
        if (needs_eviction_update(m, m->keyspaces[i], evict)) return true;
    return false;
}

void meta_set_default_eviction(const struct meta *m, uint32_t evict, struct meta_change *out,
                               struct reply *reply)
{
    if (m->cluster.feature_level < META_FEATURE_EVICT || evict >= EVICT_END) {
        reply_error(reply, "BADPOLICY this maxmemory-policy is not available until all "
                           "servers run a version that supports it");
        return;
    }
    if (evict != EVICT_NONE && !may_evict(m, meta_keyspace(m, KEYSPACE_DEFAULT))) {
        reply_error(reply, "BADPOLICY maxmemory-policy requires MODE primary, raft or multi for "
                           "keyspace 'default'");
        return;
    }
    for (uint32_t i = 0; i < m->n_keyspaces; i++)
        if (needs_eviction_update(m, m->keyspaces[i], (enum evict_policy)evict) &&
            meta_reject_if_resharding(m, m->keyspaces[i]->id, reply))
            return;
    for (uint32_t i = 0; i < m->n_keyspaces; i++) {
        if (!needs_eviction_update(m, m->keyspaces[i], (enum evict_policy)evict)) continue;
        struct meta_keyspace k = *m->keyspaces[i];
        k.policy.evict = (enum evict_policy)evict;
        record_put_keyspace(out->effects, &k, false);
    }
    reply_ok(reply);
}

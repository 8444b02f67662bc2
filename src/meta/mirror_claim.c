/* SPDX-License-Identifier: Apache-2.0 */
/* Issues the fencing tokens of MIRROR WRITE. See mirror_claim.h. */
#include "meta/mirror_claim.h"

#include "base/minmax.h"
#include "base/mutation.h"
#include "data/error_code.h"
#include "meta/capability.h"
#include "meta/record.h"
#include "meta/withdrawal.h"

bool meta_shard_is_multi_mirror(const struct meta *m, const struct meta_shard *s)
{
    const struct meta_keyspace *k = meta_keyspace(m, s->keyspace);

    return k != NULL && k->policy.mirror &&
           policy_has_capability(&k->policy, CAPABILITY_MERGES_WRITES);
}

/* Returns the replica to exclude from a MODE multi shard, or 0. An acknowledged write is on two
 * voters, so the shard can lose only one replica, and only outside a membership change. */
static struct server_id find_replica_to_exclude(const struct meta_observer *observer,
                                                const struct meta_shard *s)
{
    struct server_id found = {0};
    uint32_t n_unreachable = 0;

    for (uint8_t i = 0; i < s->n_voters; i++) {
        if (observer->health(observer->ctx, s->voters[i]) == HEALTH_ALIVE) continue;
        found = s->voters[i];
        n_unreachable++;
    }
    const bool is_needed = s->n_voters == 2 || found.v == s->import_replica.v;
    const bool is_possible = s->settled && !s->is_postponed && s->n_voters > 1 &&
                             n_unreachable == 1 && s->n_withdrawn < META_WITHDRAWN_MAX;
    return is_needed && is_possible ? found : (struct server_id){0};
}

static void claim_shard(const struct meta *m, const struct meta_observer *observer,
                        bool bug_keeps_replica, struct meta_shard *s)
{
    s->version++;
    if (meta_shard_has_capability(m, s, CAPABILITY_JOINT_MEMBER_LISTS)) {
        s->settled = false;
        return;
    }
    const struct server_id excluded = find_replica_to_exclude(observer, s);
    if (excluded.v != 0 && MUTATED(bug_keeps_replica))
        s->import_replica = s->voters[s->voters[0].v == excluded.v];
    else if (excluded.v != 0)
        meta_exclude_replica(s, excluded);
}

static enum error_code check_claim(const struct meta *m, const struct meta_keyspace *k)
{
    if (k == NULL || k->state != KEYSPACE_ACTIVE) return ERROR_NOKEYSPACE;
    if (!k->policy.mirror) return ERROR_NOT_MIRROR;
    if (policy_has_capability(&k->policy, CAPABILITY_LEADER)) return ERROR_MIRROR_WRITE_MODE;
    return meta_has_unstarted_shard(m, k->id) ? ERROR_NOLEADER : ERROR_NONE;
}

void meta_claim_mirror(const struct meta *m, const struct meta_observer *observer,
                       struct bytes keyspace, bool bug_keeps_replica, struct meta_change *out,
                       struct reply *reply)
{
    const struct meta_keyspace *k = meta_keyspace_by_name(m, keyspace);
    const enum error_code refusal = check_claim(m, k);
    const struct meta_shard *s;

    if (refusal != ERROR_NONE) {
        reply_error(reply, error_by_code(refusal)->text);
        return;
    }
    /* Tokens include the keyspace's id, so that none is valid after DROP and CREATE. */
    const uint64_t token = 1 + max_u64(meta_keyspace_shard_at(m, k->id, 0)->import_token,
                                       (uint64_t)k->id << 32);
    for (uint32_t i = 0; (s = meta_keyspace_shard_at(m, k->id, i)) != NULL; i++) {
        struct meta_shard next = *s;
        next.import_token = token;
        claim_shard(m, observer, bug_keeps_replica, &next);
        record_put_shard(out->effects, &next, false);
    }
    reply_int(reply, k->id);
}

uint64_t meta_usable_import_token(const struct meta *m, const struct meta_keyspace *k)
{
    const struct meta_shard *s;
    uint64_t token = 0;

    for (uint32_t i = 0; (s = meta_keyspace_shard_at(m, k->id, i)) != NULL; i++) {
        if (meta_shard_has_capability(m, s, CAPABILITY_JOINT_MEMBER_LISTS)
                ? !s->settled
                : s->import_replica.v == 0)
            return 0;
        token = s->import_token;
    }
    return token;
}

/* SPDX-License-Identifier: Apache-2.0 */
/* The consequences of losing a region. See survival.h. */
#include "meta/survival.h"

#include "meta/capability.h"
#include "meta/record.h"
#include "meta/region_option.h"

uint32_t meta_list_regions(const struct meta *m, struct bytes out[META_SERVERS_MAX])
{
    uint32_t n = 0;

    for (uint32_t i = 0; i < m->n_servers && n < META_SERVERS_MAX; i++) {
        const struct bytes name = meta_text_bytes(&m->servers[i]->region);
        uint32_t at = 0;
        while (at < n && !bytes_equal(out[at], name))
            at++;
        if (at == n) out[n++] = name;
    }
    return n;
}

/* Returns how many of the `n` servers `ids` are in `region`. */
static uint32_t count_servers_in_region(const struct meta *m, const struct server_id *ids,
                                        uint32_t n, struct bytes region)
{
    uint32_t found = 0;

    for (uint32_t i = 0; i < n; i++)
        found += bytes_equal(meta_server_region(m, ids[i]), region);
    return found;
}

/* The loss of one region, in addition to the failures that have already happened. */
struct loss {
    const struct meta *m;
    struct bytes region;
    const struct replica_conditions *now;
};

/* What a loss leaves of some replicas of a shard. */
struct survivors {
    uint32_t working, with_data;
    uint32_t newly_lost; /* The replicas in the region that are reachable now. */
};

static struct survivors count_survivors(const struct loss *l, const struct meta_shard *s,
                                        const struct server_id *ids, uint32_t n)
{
    struct survivors left = {0};

    for (uint32_t i = 0; i < n; i++) {
        const enum replica_condition condition =
            l->now == NULL ? REPLICA_WORKING : l->now->get(l->now->context, s->group, ids[i]);
        if (condition == REPLICA_UNREACHABLE) continue;
        const bool is_lost = bytes_equal(meta_server_region(l->m, ids[i]), l->region);
        left.newly_lost += is_lost;
        left.with_data += !is_lost;
        left.working += !is_lost && condition == REPLICA_WORKING;
    }
    return left;
}

static enum region_loss meta_shard_loss_impact(const struct loss *l)
{
    const struct meta_shard *s = meta_shard(l->m, (struct group_id){META_GROUP});
    bool has_other_server = false;

    for (uint32_t i = 0; s != NULL && i < l->m->n_servers && !has_other_server; i++)
        has_other_server = count_survivors(l, s, &l->m->servers[i]->id, 1).with_data > 0;
    if (!has_other_server) return REGION_LOSS_ALL_DATA;
    const struct survivors voters = count_survivors(l, s, s->voters, s->n_voters);
    if (voters.working <= s->n_voters / 2u) return REGION_LOSS_NEEDS_RECOVER;
    return voters.newly_lost == 0 ? REGION_LOSS_NO_EFFECT : REGION_LOSS_FAILOVER;
}

/* Returns whether a MODE raft or primary shard can elect a leader and acknowledge writes
 * with only this many of its voters and learners. */
static bool can_accept_writes_with(const struct policy *p, const struct meta_shard *s,
                                   uint32_t voters, uint32_t learners)
{
    const struct raft_rules rules = meta_raft_rules(p, s->n_voters);
    const uint32_t electors = rules.commit_quorum > 0 ? s->n_voters - rules.commit_quorum + 1u
                                                      : s->n_voters / 2u + 1;

    if (voters < electors) return false;
    if (!policy_replies_before_commit(p) || p->ack == ACK_ASYNC) return true;
    /* The learners count as followers only if the leader is the only voter. */
    const uint32_t followers = s->n_voters > 1 ? s->n_voters - 1u : s->n_learners;
    const uint32_t left = s->n_voters > 1 ? voters - 1 : learners;
    return left >= (p->ack == ACK_ALL ? followers : p->ack);
}

static enum region_loss raft_loss_impact(const struct loss *l, const struct policy *p,
                                         const struct meta_shard *s, struct survivors voters,
                                         struct survivors learners)
{
    if (!can_accept_writes_with(p, s, voters.working, learners.working))
        return meta_shard_loss_impact(l) <= REGION_LOSS_FAILOVER ? REGION_LOSS_NEEDS_FORCE
                                                                 : REGION_LOSS_NEEDS_RECOVER;
    /* If the preferred leader has failed, any working voter may be the leader. */
    if (voters.newly_lost == 0 || s->preferred_leader.v == 0 ||
        count_survivors(l, s, &s->preferred_leader, 1).working > 0)
        return REGION_LOSS_NO_EFFECT;
    return policy_replies_before_commit(p) && p->ack == ACK_ASYNC ? REGION_LOSS_RECENT_WRITES
                                                                  : REGION_LOSS_FAILOVER;
}

/* A MODE paxos learner has no data, so only the remaining voters count. */
static enum region_loss paxos_loss_impact(const struct meta_shard *s, struct survivors voters)
{
    if (voters.with_data == 0) return REGION_LOSS_ALL_DATA;
    return voters.working > s->n_voters / 2u ? REGION_LOSS_NO_EFFECT : REGION_LOSS_NEEDS_RECOVER;
}

static enum region_loss multi_loss_impact(struct survivors voters, struct survivors learners)
{
    if (voters.working + learners.working == 0) return REGION_LOSS_NEEDS_RECOVER;
    return voters.newly_lost + learners.newly_lost > 0 ? REGION_LOSS_RECENT_WRITES
                                                       : REGION_LOSS_NO_EFFECT;
}

static enum region_loss shard_loss_impact(const struct loss *l, const struct policy *p,
                                          const struct meta_shard *s)
{
    const struct survivors voters = count_survivors(l, s, s->voters, s->n_voters),
                           learners = count_survivors(l, s, s->learners, s->n_learners);

    if (voters.working == s->n_voters && learners.working == s->n_learners)
        return REGION_LOSS_NO_EFFECT;
    if (voters.with_data + learners.with_data == 0) return REGION_LOSS_ALL_DATA;
    return BY_MODE(policy_column(p), raft_loss_impact(l, p, s, voters, learners),
                   multi_loss_impact(voters, learners), paxos_loss_impact(s, voters));
}

enum region_loss meta_region_loss_impact(const struct meta *m, const struct meta_keyspace *k,
                                         struct bytes region, const struct replica_conditions *now)
{
    const struct loss l = {m, region, now};
    enum region_loss worst = REGION_LOSS_NO_EFFECT;
    const struct meta_shard *s;

    if (k == NULL) return meta_shard_loss_impact(&l);
    for (uint32_t i = 0; (s = meta_keyspace_shard_at(m, k->id, i)) != NULL; i++) {
        const enum region_loss loss = shard_loss_impact(&l, &k->policy, s);
        if (loss > worst) worst = loss;
    }
    return worst;
}

uint32_t meta_count_missing_in_region(const struct meta *m, const struct meta_keyspace *k,
                                      uint32_t row)
{
    check(row < k->policy.n_regions);

    const struct bytes region = bytes_of_str(k->policy.regions[row].name);
    const uint32_t wanted = k->policy.regions[row].count;
    uint32_t fewest = wanted;
    const struct meta_shard *s;
    for (uint32_t i = 0; (s = meta_keyspace_shard_at(m, k->id, i)) != NULL; i++) {
        const uint32_t n = count_servers_in_region(m, s->voters, s->n_voters, region) +
                           count_servers_in_region(m, s->learners, s->n_learners, region);
        if (n < fewest) fewest = n;
    }
    return wanted - fewest;
}

static bool has_server_in_unlisted_region(const struct meta *m, const struct policy *p,
                                          const struct server_id *ids, uint32_t n)
{
    for (uint32_t i = 0; i < n; i++)
        if (regions_find_row(p, meta_server_region(m, ids[i])) == p->n_regions) return true;
    return false;
}

uint32_t meta_count_misplaced_shards(const struct meta *m, const struct meta_keyspace *k)
{
    const struct policy *p = &k->policy;
    const struct meta_shard *s;
    uint32_t n = 0;

    if (p->n_regions == 0) return 0;
    for (uint32_t i = 0; (s = meta_keyspace_shard_at(m, k->id, i)) != NULL; i++)
        n += has_server_in_unlisted_region(m, p, s->voters, s->n_voters) ||
             has_server_in_unlisted_region(m, p, s->learners, s->n_learners) ||
             has_server_in_unlisted_region(m, p, s->old, s->n_old);
    return n;
}

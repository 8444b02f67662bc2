/* SPDX-License-Identifier: Apache-2.0 */
/* Plans where the replicas of each shard should be. meta_plan_placement() chooses each shard's
 * desired voters and learners (its target). meta_next_raft_config() computes the Raft
 * configuration changes that move a shard's membership toward that target. */
#include "base/check.h"
#include "base/hash.h"
#include "meta/meta.h"
#include "meta/mirror_claim.h"
#include "meta/placement_region.h"
#include "meta/postponement.h"
#include "meta/record.h"
#include "meta/reshard.h"
#include "meta/withdrawal.h"

enum {
    /* Replica moves that only improve the balance wait while at least this many shards
     * are changing their membership. This limits the number of unfinished moves. The
     * transfer rate is limited elsewhere. */
    BALANCE_MOVES_MIN = 4,
    /* Raises the limit on concurrent balancing moves in a large cluster. The limit is
     * (number of shards / SHARDS_PER_BALANCE_MOVE), but at least BALANCE_MOVES_MIN. */
    SHARDS_PER_BALANCE_MOVE = 256,
    /* Maximum number of shards that one meta_plan_placement() call changes, so that losing a server
     * with many shards causes neither a huge log entry nor a burst of transfers. */
    CHANGES_MAX = 16,
    MOVING_SHARDS_HIGH = 64,
    /* More servers can do more transfers, so the two limits above are multiplied by
     * (number of servers / SERVERS_PER_LIMIT_STEP) in a large cluster. */
    SERVERS_PER_LIMIT_STEP = 32,
    /* Maximum number of (shard, server) pairs that one meta_plan_placement() call examines. That
     * many take a few milliseconds. */
    PLAN_WORK_MAX = 1 << 18,
};

/* Sets `out` to the placement options of shard `s`. Returns false if the shard's keyspace
 * no longer exists. */
static bool get_placement_options(const struct meta *m, const struct placement *p,
                                  const struct meta_shard *s, struct placement_options *out)
{
    const struct meta_keyspace *k = meta_keyspace(m, s->keyspace);

    if (s->group.v == META_GROUP) {
        *out = (struct placement_options){.replicas = placement_meta_voter_count(p)};
        return true;
    }
    if (k == NULL) return false;
    *out = placement_options_for_policy(&k->policy);
    return true;
}

/* ---- removing servers ---- */

/* Returns whether shard `s` prevents the removal of server `id`. Learners of the meta
 * shard do not count, because every server has a replica of that shard. */
static bool shard_blocks_removal(const struct meta_shard *s, struct server_id id)
{
    if (server_ids_contain(s->old, s->n_old, id)) return true;
    if (s->group.v != META_GROUP) return meta_shard_has_member(s, id);
    return server_ids_contain(s->voters, s->n_voters, id);
}

uint32_t meta_count_server_replicas(const struct meta *m, struct server_id id)
{
    uint32_t n = 0;

    for (uint32_t i = 0; i < m->n_shards; i++)
        n += shard_blocks_removal(m->shards[i], id);
    return n;
}

bool meta_server_was_removed(const struct meta *m, struct server_id id)
{
    return m->has_cluster && id.v != 0 && id.v < m->cluster.next_server_id &&
           meta_server(m, id) == NULL;
}

/* Deletes the record of one server that is being removed and holds no replicas. Returns
 * true if updates were appended to `out`. Nothing is deleted while the meta shard is
 * changing its membership, because a server that is no longer listed as its voter may
 * then still be voting. */
static bool delete_drained_server(const struct meta *m, const struct meta_observer *observer,
                                  struct meta_change *out)
{
    const struct meta_shard *meta_group = meta_shard(m, (struct group_id){META_GROUP});

    if (!meta_group->settled) return false;
    for (uint32_t i = 0; i < m->n_servers; i++) {
        const struct meta_server *s = m->servers[i];
        if (s->state != SERVER_LEAVING || meta_count_server_replicas(m, s->id) > 0) continue;
        if (observer != NULL && observer->delays_removal != NULL &&
            observer->delays_removal(observer->ctx, s->id))
            continue;
        struct meta_shard next = *meta_group;
        next.version++;
        next.settled = false;
        record_delete_server(out->effects, s);
        record_put_shard(out->effects, &next, false);
        return true;
    }
    return false;
}

/* ---- planning ---- */

/* Applies one pass of the planner to the shard record `s`: required membership changes,
 * balancing moves, or the choice of a preferred leader. Returns true if `s` changed. */
typedef bool planner_pass_fn(const struct meta *m, struct placement *p, struct meta_shard *s);

static bool plan_required_changes(const struct meta *m, struct placement *p, struct meta_shard *s)
{
    struct placement_options options;

    if (s->group.v != META_GROUP && meta_shard_is_unstarted(s)) return false;
    if (s->n_withdrawn > 0) return meta_drop_lost_withdrawn(m, p->observer, s);
    if (s->is_postponed) return meta_end_postponement_if_lost(m, p->observer, s);
    return get_placement_options(m, p, s, &options) && placement_choose_members(p, &options, s);
}

/* Returns whether the planner may move the shard's replicas or leader only to improve the balance.
 * Shards in a resharding must not move: a new leader of a source shard restarts the resharding,
 * moving a destination shard delays the cutover, and a source shard is about to be dropped after
 * the cutover. */
static bool can_rebalance_shard(const struct meta *m, const struct meta_shard *s)
{
    return !meta_reshard_is_staged(m, s) && meta_reshard_role(m, s->group) == RESHARD_ROLE_NONE;
}

static bool plan_balancing_move(const struct meta *m, struct placement *p, struct meta_shard *s)
{
    struct placement_options options;

    return s->settled && s->n_withdrawn == 0 && !s->is_postponed && can_rebalance_shard(m, s) &&
           get_placement_options(m, p, s, &options) && placement_rebalance_shard(p, &options, s);
}

static bool plan_preferred_leader(const struct meta *m, struct placement *p, struct meta_shard *s)
{
    struct placement_options options;

    return s->group.v != META_GROUP && !meta_shard_is_leaderless(m, s) &&
           can_rebalance_shard(m, s) && get_placement_options(m, p, s, &options) &&
           placement_choose_leader(p, &options, s);
}

/* One round of placement planning makes three passes over all shards: required membership
 * changes, moves that only improve the balance, and the choice of preferred leaders. */
enum { PASS_REQUIRED = 0, PASS_BALANCE, PASS_LEADERS, N_PASSES };
static planner_pass_fn *const planner_passes[N_PASSES] = {
    plan_required_changes, plan_balancing_move, plan_preferred_leader};

/* Returns how many shards one meta_plan_placement() call may change in this pass, given that
 * `moving` shards are already changing their membership. Required changes (PASS_REQUIRED) never
 * stop completely, because the moving shards may be stuck and would otherwise block them
 * forever. */
static uint32_t max_changes_for_pass(const struct meta *m, uint32_t pass, uint32_t moving)
{
    const uint32_t by_size = m->n_shards / SHARDS_PER_BALANCE_MOVE;
    const uint32_t improving = by_size > BALANCE_MOVES_MIN ? by_size : BALANCE_MOVES_MIN;
    const uint32_t shares = (m->n_servers + SERVERS_PER_LIMIT_STEP - 1) / SERVERS_PER_LIMIT_STEP;

    switch (pass) {
    case PASS_REQUIRED: return moving < shares * MOVING_SHARDS_HIGH ? shares * CHANGES_MAX : 1;
    case PASS_BALANCE: return moving < improving ? improving - moving : 0;
    case PASS_LEADERS: return shares * CHANGES_MAX;
    }
    return 0;
}

/* Returns true if this planner pass is certain to leave the shard's record unchanged. */
static bool can_skip_shard(const struct meta *m, const struct placement *p, uint32_t pass,
                           const struct meta_shard *s)
{
    struct placement_options options;

    if (pass == PASS_LEADERS || s->n_withdrawn > 0 || s->is_postponed ||
        !get_placement_options(m, p, s, &options))
        return false;
    return pass == PASS_REQUIRED ? placement_is_complete(p, &options, s)
                                 : placement_is_balanced(p, &options, s);
}

/* Continues the planner's current pass over the shards, and appends each changed shard
 * record to `out`. Returns the number of changed shards, which is at most `max`. Stops
 * early after changing the record of the meta shard. */
static uint32_t continue_pass(const struct meta *m, struct meta_planner *planner,
                              struct placement *p, uint32_t max, struct meta_change *out)
{
    const uint32_t max_examined = PLAN_WORK_MAX / m->n_servers + 1;
    uint32_t n = 0;

    while (planner->shards_left > 0 && planner->n_examined < max_examined && n < max) {
        if (planner->next_shard >= m->n_shards) planner->next_shard = 0;
        const struct meta_shard *current = m->shards[planner->next_shard++];
        planner->shards_left--;
        if (can_skip_shard(m, p, planner->pass, current)) continue;
        struct meta_shard s = *current;
        /* Choosing a leader examines only the shard's voters. */
        planner->n_examined += planner->pass != PASS_LEADERS;
        if (s.forced_failover == FORCED_FAILOVER_FENCED || !planner_passes[planner->pass](m, p, &s))
            continue;
        record_put_shard(out->effects, &s, false);
        n++;
        if (s.group.v == META_GROUP) break;
    }
    return n;
}

static void begin_pass(const struct meta *m, struct meta_planner *planner, uint32_t pass)
{
    planner->pass = pass;
    planner->shards_left = m->n_shards;
    if (pass == PASS_REQUIRED) planner->version = m->version;
}

/* Continues placement planning where the previous call stopped. Returns true if updates
 * were appended to `out`. */
static bool continue_planning(const struct meta *m, struct meta_planner *planner,
                              struct placement *p, struct meta_change *out)
{
    uint32_t moving = 0;

    for (uint32_t i = 0; i < m->n_shards; i++)
        moving += !m->shards[i]->settled;
    for (;;) {
        const uint32_t max = max_changes_for_pass(m, planner->pass, moving);
        if (continue_pass(m, planner, p, max, out) > 0) return true;
        /* continue_pass() stopped at its work limit (PLAN_WORK_MAX) before it reached the last
         * shard. The next call continues with the remaining shards. */
        if (planner->shards_left > 0 && max > 0) return false;
        const bool round_ends = planner->pass + 1 == N_PASSES;
        if (round_ends && planner->version == m->version) {
            planner->is_idle = true;
            return false;
        }
        begin_pass(m, planner, round_ends ? PASS_REQUIRED : planner->pass + 1);
    }
}

static uint64_t hash_server_health(const struct meta *m, const struct meta_observer *observer)
{
    uint8_t health[META_SERVERS_MAX];

    check(m->n_servers <= META_SERVERS_MAX);
    for (uint32_t i = 0; i < m->n_servers && observer != NULL; i++)
        health[i] = (uint8_t)observer->health(observer->ctx, m->servers[i]->id);
    return observer == NULL ? 0 : hash64((struct bytes){health, m->n_servers});
}

bool meta_plan_placement(const struct meta *m, const struct meta_observer *observer,
                         struct meta_planner *planner, struct meta_change *out)
{
    if (!m->has_cluster || meta_shard(m, (struct group_id){META_GROUP}) == NULL) return false;

    const uint64_t health = hash_server_health(m, observer);
    const bool inputs_changed = health != planner->health_hash ||
                                planner->version_non_shard != m->version_non_shard;
    planner->n_examined = 0;
    if (delete_drained_server(m, observer, out)) return true;
    if (planner->is_idle && !inputs_changed && planner->version == m->version) return false;
    if (planner->is_idle || inputs_changed) {
        planner->is_idle = false;
        planner->health_hash = health;
        planner->version_non_shard = m->version_non_shard;
        begin_pass(m, planner, PASS_REQUIRED);
    }
    struct placement p = placement_new(m, observer);
    const bool changed = continue_planning(m, planner, &p, out);
    placement_free(&p);
    return changed;
}

bool meta_mark_shard_settled(const struct meta *m, struct group_id group, uint64_t version,
                             struct meta_change *out)
{
    const struct meta_shard *current = meta_shard(m, group);

    if (current == NULL || current->version != version || current->settled) return false;
    struct meta_shard next = *current;
    next.settled = true;
    next.n_old = 0;
    if (next.import_replica.v == 0 && meta_shard_is_multi_mirror(m, current))
        next.import_replica = next.voters[0];
    record_put_shard(out->effects, &next, false);
    return true;
}

bool meta_pin_leader(const struct meta *m, struct group_id group, struct server_id leader,
                     struct meta_change *out)
{
    const struct meta_shard *current = meta_shard(m, group);

    if (current == NULL || !server_ids_contain(current->voters, current->n_voters, leader))
        return false;
    if (current->preferred_leader.v == leader.v && current->is_leader_pinned) return false;
    struct meta_shard next = *current;
    next.preferred_leader = leader;
    next.is_leader_pinned = true;
    record_put_shard(out->effects, &next, false);
    return true;
}

/* ---- Raft membership changes ---- */

static bool is_same_server_set(const struct server_id *a, uint32_t n_a, const struct server_id *b,
                               uint32_t n_b)
{
    if (n_a != n_b) return false;
    for (uint32_t i = 0; i < n_a; i++)
        if (!server_ids_contain(b, n_b, a[i])) return false;
    return true;
}

static bool is_in_raft_config(const struct raft_config *c, struct server_id id)
{
    return server_ids_contain(c->voters, c->n_voters, id) ||
           server_ids_contain(c->learners, c->n_learners, id);
}

static bool is_in_target(const struct meta_target *t, struct server_id id)
{
    return server_ids_contain(t->voters, t->n_voters, id) ||
           server_ids_contain(t->learners, t->n_learners, id);
}

/* Removes from `c` the learners that are not in the desired membership `target`, and
 * returns whether there were any. This is normally the last step of a membership change,
 * but happens earlier if the Raft group has no space for new members. */
static bool drop_unwanted_learners(const struct meta_target *target, struct raft_config *c)
{
    uint32_t n_remaining = 0;

    for (uint32_t i = 0; i < c->n_learners; i++)
        if (is_in_target(target, c->learners[i])) c->learners[n_remaining++] = c->learners[i];
    const bool changed = n_remaining != c->n_learners;
    c->n_learners = (uint16_t)n_remaining;
    return changed;
}

/* Adds each server of `ids` that is not yet a member as a learner, until the group is
 * full. Returns whether a server was added. */
static bool add_missing_as_learners(const struct server_id *ids, uint32_t n, struct raft_config *c)
{
    bool changed = false;

    for (uint32_t i = 0; i < n; i++) {
        if (is_in_raft_config(c, ids[i])) continue;
        if (c->n_voters + c->n_learners == RAFT_PEERS_MAX) break;
        c->learners[c->n_learners++] = ids[i];
        changed = true;
    }
    return changed;
}

struct raft_rules meta_raft_rules(const struct policy *policy, uint32_t n_voters)
{
    const bool memory = policy != NULL && policy->durability == DURABILITY_MEMORY;

    if (policy == NULL || !policy_replies_before_commit(policy))
        return (struct raft_rules){.skips_fsync = memory};
    struct raft_rules r = {
        .replies_before_commit = true,
        .skips_fsync = memory,
        .ack = policy->ack == ACK_ALL ? RAFT_ACK_ALL : policy->ack,
    };
    /* With a small ACK option, the leader plus the ACK followers are fewer than a
     * majority. Use that total (ACK + 1) as the commit quorum. An election then needs
     * more than a majority of votes, enough to include at least one replica of every
     * commit quorum. */
    if (policy->ack != ACK_ALL && policy->ack > 0 && policy->ack + 1u < n_voters / 2 + 1)
        r.commit_quorum = (uint8_t)(policy->ack + 1);
    return r;
}

/* Sets the voters of the Raft configuration `c` to those of the desired membership
 * `target`. Learners that do not become voters stay learners. A former voter becomes a
 * learner if `target` lists that server as a learner. */
static void switch_to_target_voters(const struct meta_target *target, struct raft_config *c)
{
    const struct raft_config old = *c;

    c->n_voters = c->n_learners = 0;
    for (uint32_t i = 0; i < target->n_voters; i++)
        c->voters[c->n_voters++] = target->voters[i];
    for (uint32_t i = 0; i < old.n_learners; i++)
        if (!is_in_raft_config(c, old.learners[i])) c->learners[c->n_learners++] = old.learners[i];
    for (uint32_t i = 0; i < old.n_voters; i++)
        if (!is_in_raft_config(c, old.voters[i]) &&
            server_ids_contain(target->learners, target->n_learners, old.voters[i]))
            c->learners[c->n_learners++] = old.voters[i];
}

static bool has_target_members(const struct meta_target *target, const struct raft_members *c)
{
    return is_same_server_set(target->voters, target->n_voters, c->voters, c->n_voters) &&
           is_same_server_set(target->learners, target->n_learners, c->learners, c->n_learners);
}

bool meta_config_matches_target(const struct meta_target *target, const struct policy *policy,
                                const struct raft_members *current)
{
    const struct raft_rules rules = meta_raft_rules(policy, current->n_voters);

    return raft_rules_equal(&rules, &current->rules) && current->n_old == 0 &&
           current->version == target->version && has_target_members(target, current);
}

bool meta_next_quorum_rules(const struct policy *policy, const struct raft_members *current,
                            struct raft_config *next)
{
    const struct raft_rules rules = meta_raft_rules(policy, current->n_voters);

    if (raft_rules_equal(&rules, &current->rules)) return false;
    raft_members_to_config(current, next);
    next->rules = rules;
    return true;
}

/* Returns whether a member of a single-voter shard is about to leave while a new learner is still
 * receiving the shard's data. The leaving member must stay until then, because the learners hold
 * the only other copies of such a shard. */
static bool must_wait_for_new_learner(const struct meta_target *target,
                                      const struct raft_members *current,
                                      const struct meta_member_progress *progress)
{
    bool leaves = false, is_copying = false;

    if (current->n_voters != 1) return false;
    leaves = !is_in_target(target, current->voters[0]);
    for (uint32_t i = 0; i < current->n_learners; i++) {
        if (!is_in_target(target, current->learners[i]))
            leaves = true;
        else
            is_copying |= progress->is_copying_data(progress->ctx, current->learners[i]);
    }
    return leaves && is_copying;
}

bool meta_next_raft_config(const struct meta_target *target, const struct policy *policy,
                           const struct raft_members *current,
                           const struct meta_member_progress *progress, struct raft_config *next)
{
    struct raft_config c;

    /* The shard's Raft configuration was derived from newer cluster metadata than this
     * server has. Make no change until this server's metadata has caught up, so as not to
     * undo a previous leader's membership change. */
    if (current->version > target->version) return false;
    if (current->n_old > 0 || target->n_voters == 0) return false;
    raft_members_to_config(current, &c);
    c.version = target->version;

    bool changed = add_missing_as_learners(target->voters, target->n_voters, &c);
    changed |= add_missing_as_learners(target->learners, target->n_learners, &c);
    if (!changed && c.n_voters + c.n_learners == RAFT_PEERS_MAX)
        for (uint32_t i = 0; i < target->n_voters && !changed; i++)
            if (!is_in_raft_config(&c, target->voters[i]))
                changed = drop_unwanted_learners(target, &c);
    if (changed) {
        *next = c;
        return true;
    }

    if (must_wait_for_new_learner(target, current, progress))
        return meta_next_quorum_rules(policy, current, next);
    if (!is_same_server_set(target->voters, target->n_voters, current->voters, current->n_voters)) {
        uint32_t ready = 0;
        for (uint32_t i = 0; i < target->n_voters; i++) {
            const struct server_id id = target->voters[i];
            const bool is_ready = raft_members_contains(current, id) &&
                                  progress->is_caught_up(progress->ctx, id);
            if (!is_ready && !server_ids_contain(current->voters, current->n_voters, id))
                return meta_next_quorum_rules(policy, current, next);
            ready += is_ready;
        }
        /* A majority of the target's voters must have caught up before the voters change.
         * A membership change that the new voters cannot commit would stop the shard and
         * could not be undone. */
        if (ready <= target->n_voters / 2) return meta_next_quorum_rules(policy, current, next);
        switch_to_target_voters(target, &c);
        c.rules = meta_raft_rules(policy, c.n_voters);
        *next = c;
        return true;
    }
    c.rules = meta_raft_rules(policy, c.n_voters);
    if (!drop_unwanted_learners(target, &c) && raft_rules_equal(&c.rules, &current->rules) &&
        current->version == target->version)
        return false;
    *next = c;
    return true;
}

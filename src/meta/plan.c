/* SPDX-License-Identifier: Apache-2.0 */
/* Plans where the replicas of each shard should be. meta_plan() chooses each shard's
 * desired voters and learners (its target). meta_next_config() computes the Raft
 * configuration changes that move a shard's membership toward that target. */
#include "base/check.h"
#include "base/hash.h"
#include "meta/meta.h"
#include "meta/place_region.h"
#include "meta/postponement.h"
#include "meta/record.h"
#include "meta/reshard.h"
#include "meta/withdrawal.h"

enum {
    /* Replica moves that only improve the balance wait while at least this many shards
     * are changing their membership. This limits the number of unfinished moves. The
     * transfer rate is limited elsewhere. */
    MOVING_LEAST = 4,
    /* Raises the limit on concurrent balancing moves in a large cluster. The limit is
     * (number of shards / SHARDS_EACH_MOVES), but at least MOVING_LEAST. */
    SHARDS_EACH_MOVES = 256,
    /* Maximum number of shards that one meta_plan() call changes, so that losing a server
     * with many shards causes neither a huge log entry nor a burst of transfers. */
    CHANGES_MAX = 16,
    MOVING_MANY = 64,
    /* More servers can do more transfers, so the two limits above are multiplied by
     * (number of servers / SERVERS_EACH_SHARE) in a large cluster. */
    SERVERS_EACH_SHARE = 32,
    /* Maximum number of (shard, server) pairs that one meta_plan() call examines. That
     * many take a few milliseconds. */
    PLAN_WORK_MAX = 1 << 18,
};

/* Sets `out` to the placement options of shard `s`. Returns false if the shard's keyspace
 * no longer exists. */
static bool options_of(const struct meta *m, const struct place *p, const struct meta_shard *s,
                       struct place_options *out)
{
    const struct meta_keyspace *k = meta_keyspace(m, s->keyspace);

    if (s->group.v == META_GROUP) {
        *out = (struct place_options){.replicas = place_meta_voters(p)};
        return true;
    }
    if (k == NULL) return false;
    *out = place_options_of(&k->policy);
    return true;
}

/* ---- removing servers ---- */

static bool in_list(const struct server_id *ids, uint32_t n, struct server_id id)
{
    for (uint32_t i = 0; i < n; i++)
        if (ids[i].v == id.v) return true;
    return false;
}

/* Returns whether shard `s` prevents the removal of server `id`. Learners of the meta
 * shard do not count, because every server has a replica of that shard. */
static bool holds_back(const struct meta_shard *s, struct server_id id)
{
    if (in_list(s->old, s->n_old, id)) return true;
    if (s->group.v != META_GROUP) return meta_server_has(s, id);
    return in_list(s->voters, s->n_voters, id);
}

uint32_t meta_held(const struct meta *m, struct server_id id)
{
    uint32_t n = 0;

    for (uint32_t i = 0; i < m->n_shards; i++)
        n += holds_back(m->shards[i], id);
    return n;
}

bool meta_was_removed(const struct meta *m, struct server_id id)
{
    return m->founded && id.v != 0 && id.v < m->cluster.next_server && meta_server(m, id) == NULL;
}

/* Deletes the record of one server that is being removed and holds no replicas. Returns
 * true if updates were appended to `out`. Nothing is deleted while the meta shard is
 * changing its membership, because a server that is no longer listed as its voter may
 * then still be voting. */
static bool forget(const struct meta *m, const struct meta_judge *judge, struct meta_change *out)
{
    const struct meta_shard *root = meta_shard(m, (struct group_id){META_GROUP});

    if (!root->settled) return false;
    for (uint32_t i = 0; i < m->n_servers; i++) {
        const struct meta_server *s = m->servers[i];
        if (s->state != SERVER_LEAVING || meta_held(m, s->id) > 0) continue;
        if (judge != NULL && judge->delays_removal != NULL &&
            judge->delays_removal(judge->ctx, s->id))
            continue;
        struct meta_shard next = *root;
        next.version++;
        next.settled = false;
        record_clear_server(out->effects, s);
        record_put_shard(out->effects, &next, false);
        return true;
    }
    return false;
}

/* ---- the next step ---- */

/* Applies one pass of the planner to the shard record `s`: required membership changes,
 * balancing moves, or the choice of a preferred leader. Returns true if `s` changed. */
typedef bool plan_step(const struct meta *m, struct place *p, struct meta_shard *s);

static bool step_place(const struct meta *m, struct place *p, struct meta_shard *s)
{
    struct place_options options;

    if (s->group.v != META_GROUP && meta_unborn(s)) return false;
    if (s->n_withdrawn > 0) return withdrawal_drop_lost(m, p->judge, s);
    if (s->is_postponed) return postponement_end_if_lost(m, p->judge, s);
    return options_of(m, p, s, &options) && place_shard(p, &options, s);
}

/* Returns whether the planner may move the shard's replicas or leader only to improve the
 * balance. A new leader of a source restarts a resharding, a moving destination delays the
 * cutover, and a former source is about to be dropped. */
static bool may_balance(const struct meta *m, const struct meta_shard *s)
{
    return !meta_reshard_is_staged(m, s) && meta_reshard_role(m, s->group) == RESHARD_ROLE_NONE;
}

static bool step_improve(const struct meta *m, struct place *p, struct meta_shard *s)
{
    struct place_options options;

    return s->settled && s->n_withdrawn == 0 && !s->is_postponed && may_balance(m, s) &&
           options_of(m, p, s, &options) && place_improve(p, &options, s);
}

static bool step_lead(const struct meta *m, struct place *p, struct meta_shard *s)
{
    struct place_options options;

    return s->group.v != META_GROUP && !meta_has_sites(m, s) && may_balance(m, s) &&
           options_of(m, p, s, &options) && place_lead(p, &options, s);
}

/* One round of placement planning makes three passes over all shards: required membership
 * changes, moves that only improve the balance, and the choice of preferred leaders. */
enum { STEP_PLACE = 0, STEP_IMPROVE, STEP_LEAD, STEPS };
static plan_step *const steps[STEPS] = {step_place, step_improve, step_lead};

/* Returns how many shards one meta_plan() call may change in planning step `step`, given
 * that `moving` shards are already changing their membership. Required changes
 * (STEP_PLACE) never stop completely, because the moving shards may be stuck and would
 * otherwise block them forever. */
static uint32_t changes_max(const struct meta *m, uint32_t step, uint32_t moving)
{
    const uint32_t by_size = m->n_shards / SHARDS_EACH_MOVES;
    const uint32_t improving = by_size > MOVING_LEAST ? by_size : MOVING_LEAST;
    const uint32_t shares = (m->n_servers + SERVERS_EACH_SHARE - 1) / SERVERS_EACH_SHARE;

    switch (step) {
    case STEP_PLACE: return moving < shares * MOVING_MANY ? shares * CHANGES_MAX : 1;
    case STEP_IMPROVE: return moving < improving ? improving - moving : 0;
    case STEP_LEAD: return shares * CHANGES_MAX;
    }
    return 0;
}

/* Returns whether the planning step certainly leaves the shard's record unchanged. */
static bool may_skip(const struct meta *m, const struct place *p, uint32_t step,
                     const struct meta_shard *s)
{
    struct place_options options;

    if (step == STEP_LEAD || s->n_withdrawn > 0 || s->is_postponed ||
        !options_of(m, p, s, &options))
        return false;
    return step == STEP_PLACE ? place_is_complete(p, &options, s)
                              : place_is_balanced(p, &options, s);
}

/* Continues the planner's current pass over the shards, and appends each changed shard
 * record to `out`. Returns the number of changed shards, which is at most `max`. Stops
 * early after changing the record of the meta shard. */
static uint32_t look(const struct meta *m, struct meta_planner *planner, struct place *p,
                     uint32_t max, struct meta_change *out)
{
    const uint32_t looks = PLAN_WORK_MAX / m->n_servers + 1;
    uint32_t n = 0;

    while (planner->left > 0 && planner->looked < looks && n < max) {
        if (planner->at >= m->n_shards) planner->at = 0;
        const struct meta_shard *now = m->shards[planner->at++];
        planner->left--;
        if (may_skip(m, p, planner->step, now)) continue;
        struct meta_shard s = *now;
        /* Choosing a leader examines only the shard's voters. */
        planner->looked += planner->step != STEP_LEAD;
        if (s.decree == DECREE_FENCED || !steps[planner->step](m, p, &s)) continue;
        record_put_shard(out->effects, &s, false);
        n++;
        if (s.group.v == META_GROUP) break;
    }
    return n;
}

static void begin_step(const struct meta *m, struct meta_planner *planner, uint32_t step)
{
    planner->step = step;
    planner->left = m->n_shards;
    if (step == STEP_PLACE) planner->version = m->version;
}

/* Continues placement planning where the previous call stopped. Returns true if updates
 * were appended to `out`. */
static bool go_on(const struct meta *m, struct meta_planner *planner, struct place *p,
                  struct meta_change *out)
{
    uint32_t moving = 0;

    for (uint32_t i = 0; i < m->n_shards; i++)
        moving += !m->shards[i]->settled;
    for (;;) {
        const uint32_t max = changes_max(m, planner->step, moving);
        if (look(m, planner, p, max, out) > 0) return true;
        /* look() stopped at its work limit (PLAN_WORK_MAX) before it reached the last
         * shard. The next call continues with the remaining shards. */
        if (planner->left > 0 && max > 0) return false;
        const bool round_ends = planner->step + 1 == STEPS;
        if (round_ends && planner->version == m->version) {
            planner->rests = true;
            return false;
        }
        begin_step(m, planner, round_ends ? STEP_PLACE : planner->step + 1);
    }
}

static uint64_t hash_of_health(const struct meta *m, const struct meta_judge *judge)
{
    uint8_t health[META_SERVERS_MAX];

    check(m->n_servers <= META_SERVERS_MAX);
    for (uint32_t i = 0; i < m->n_servers && judge != NULL; i++)
        health[i] = (uint8_t)judge->health(judge->ctx, m->servers[i]->id);
    return judge == NULL ? 0 : hash64((struct bytes){health, m->n_servers});
}

bool meta_plan(const struct meta *m, const struct meta_judge *judge, struct meta_planner *planner,
               struct meta_change *out)
{
    if (!m->founded || meta_shard(m, (struct group_id){META_GROUP}) == NULL) return false;

    const uint64_t health = hash_of_health(m, judge);
    const bool others = health != planner->health || planner->others != m->version_others;
    planner->looked = 0;
    if (forget(m, judge, out)) return true;
    if (planner->rests && !others && planner->version == m->version) return false;
    if (planner->rests || others) {
        planner->rests = false;
        planner->health = health;
        planner->others = m->version_others;
        begin_step(m, planner, STEP_PLACE);
    }
    struct place p = place_new(m, judge);
    const bool changed = go_on(m, planner, &p, out);
    place_free(&p);
    return changed;
}

bool meta_arrived(const struct meta *m, struct group_id group, uint64_t version,
                  struct meta_change *out)
{
    const struct meta_shard *now = meta_shard(m, group);

    if (now == NULL || now->version != version || now->settled) return false;
    struct meta_shard next = *now;
    next.settled = true;
    next.n_old = 0;
    record_put_shard(out->effects, &next, false);
    return true;
}

bool meta_prefer(const struct meta *m, struct group_id group, struct server_id lead,
                 struct meta_change *out)
{
    const struct meta_shard *now = meta_shard(m, group);

    if (now == NULL || !in_list(now->voters, now->n_voters, lead)) return false;
    if (now->lead.v == lead.v && now->pinned) return false;
    struct meta_shard next = *now;
    next.lead = lead;
    next.pinned = true;
    record_put_shard(out->effects, &next, false);
    return true;
}

/* ---- Raft membership changes ---- */

static bool same_set(const struct server_id *a, uint32_t n_a, const struct server_id *b,
                     uint32_t n_b)
{
    if (n_a != n_b) return false;
    for (uint32_t i = 0; i < n_a; i++)
        if (!in_list(b, n_b, a[i])) return false;
    return true;
}

static bool in_config(const struct raft_config *c, struct server_id id)
{
    return in_list(c->voters, c->n_voters, id) || in_list(c->learners, c->n_learners, id);
}

static bool in_target(const struct meta_target *t, struct server_id id)
{
    return in_list(t->voters, t->n_voters, id) || in_list(t->learners, t->n_learners, id);
}

/* Removes from `c` the learners that are not in the desired membership `target`, and
 * returns whether there were any. This is normally the last step of a membership change,
 * but happens earlier if the Raft group has no space for new members. */
static bool drop_learners(const struct meta_target *target, struct raft_config *c)
{
    uint32_t kept = 0;

    for (uint32_t i = 0; i < c->n_learners; i++)
        if (in_target(target, c->learners[i])) c->learners[kept++] = c->learners[i];
    const bool changed = kept != c->n_learners;
    c->n_learners = (uint16_t)kept;
    return changed;
}

/* Adds each server of `ids` that is not yet a member as a learner, until the group is
 * full. Returns whether a server was added. */
static bool add_learners(const struct server_id *ids, uint32_t n, struct raft_config *c)
{
    bool changed = false;

    for (uint32_t i = 0; i < n; i++) {
        if (in_config(c, ids[i])) continue;
        if (c->n_voters + c->n_learners == RAFT_PEERS_MAX) break;
        c->learners[c->n_learners++] = ids[i];
        changed = true;
    }
    return changed;
}

struct raft_rules meta_rules(const struct policy *policy, uint32_t n_voters)
{
    const bool memory = policy != NULL && policy->durability == DURABILITY_MEMORY;

    if (policy == NULL || policy->mode != MODE_PRIMARY)
        return (struct raft_rules){.memory = memory};
    struct raft_rules r = {
        .early = true,
        .memory = memory,
        .ack = policy->ack == ACK_ALL ? RAFT_ACK_ALL : policy->ack,
    };
    /* With a small ACK option, the leader plus the ACK followers are fewer than a
     * majority. Use that total (ACK + 1) as the commit quorum. An election then needs
     * more than a majority of votes, enough to include at least one replica of every
     * commit quorum. */
    if (policy->ack != ACK_ALL && policy->ack > 0 && policy->ack + 1u < n_voters / 2 + 1)
        r.copies = (uint8_t)(policy->ack + 1);
    return r;
}

/* Sets the voters of the Raft configuration `c` to those of the desired membership
 * `target`. Learners that do not become voters stay learners. A former voter becomes a
 * learner if `target` lists that server as a learner. */
static void move_voters(const struct meta_target *target, struct raft_config *c)
{
    const struct raft_config old = *c;

    c->n_voters = c->n_learners = 0;
    for (uint32_t i = 0; i < target->n_voters; i++)
        c->voters[c->n_voters++] = target->voters[i];
    for (uint32_t i = 0; i < old.n_learners; i++)
        if (!in_config(c, old.learners[i])) c->learners[c->n_learners++] = old.learners[i];
    for (uint32_t i = 0; i < old.n_voters; i++)
        if (!in_config(c, old.voters[i]) &&
            in_list(target->learners, target->n_learners, old.voters[i]))
            c->learners[c->n_learners++] = old.voters[i];
}

static bool same_members(const struct meta_target *target, const struct raft_members *c)
{
    return same_set(target->voters, target->n_voters, c->voters, c->n_voters) &&
           same_set(target->learners, target->n_learners, c->learners, c->n_learners);
}

bool meta_config_is(const struct meta_target *target, const struct policy *policy,
                    const struct raft_members *now)
{
    const struct raft_rules rules = meta_rules(policy, now->n_voters);

    return raft_rules_equal(&rules, &now->rules) && now->n_old == 0 &&
           now->version == target->version && same_members(target, now);
}

bool meta_next_rules(const struct policy *policy, const struct raft_members *now,
                     struct raft_config *next)
{
    const struct raft_rules rules = meta_rules(policy, now->n_voters);

    if (raft_rules_equal(&rules, &now->rules)) return false;
    raft_members_config(now, next);
    next->rules = rules;
    return true;
}

/* Returns whether a member of a single-voter shard is due to leave while a new learner is
 * still receiving the shard's data. The leaving member must stay until then, because the
 * learners hold the only other copies of such a shard. */
static bool relief_is_filling(const struct meta_target *target, const struct raft_members *now,
                              const struct meta_seen *seen)
{
    bool leaves = false, fills = false;

    if (now->n_voters != 1) return false;
    leaves = !in_target(target, now->voters[0]);
    for (uint32_t i = 0; i < now->n_learners; i++) {
        if (!in_target(target, now->learners[i]))
            leaves = true;
        else
            fills |= seen->filling(seen->ctx, now->learners[i]);
    }
    return leaves && fills;
}

bool meta_next_config(const struct meta_target *target, const struct policy *policy,
                      const struct raft_members *now, const struct meta_seen *seen,
                      struct raft_config *next)
{
    struct raft_config c;

    /* The shard's Raft configuration was derived from newer cluster metadata than this
     * server has. Make no change until this server's metadata has caught up, so as not to
     * undo a previous leader's membership change. */
    if (now->version > target->version) return false;
    if (now->n_old > 0 || target->n_voters == 0) return false;
    raft_members_config(now, &c);
    c.version = target->version;

    bool changed = add_learners(target->voters, target->n_voters, &c);
    changed |= add_learners(target->learners, target->n_learners, &c);
    if (!changed && c.n_voters + c.n_learners == RAFT_PEERS_MAX)
        for (uint32_t i = 0; i < target->n_voters && !changed; i++)
            if (!in_config(&c, target->voters[i])) changed = drop_learners(target, &c);
    if (changed) {
        *next = c;
        return true;
    }

    if (relief_is_filling(target, now, seen)) return meta_next_rules(policy, now, next);
    if (!same_set(target->voters, target->n_voters, now->voters, now->n_voters)) {
        uint32_t ready = 0;
        for (uint32_t i = 0; i < target->n_voters; i++) {
            const struct server_id id = target->voters[i];
            const bool is_ready = raft_members_has(now, id) && seen->caught_up(seen->ctx, id);
            if (!is_ready && !in_list(now->voters, now->n_voters, id))
                return meta_next_rules(policy, now, next);
            ready += is_ready;
        }
        /* A majority of the target's voters must have caught up before the voters change.
         * A membership change that the new voters cannot commit would stop the shard and
         * could not be undone. */
        if (ready <= target->n_voters / 2) return meta_next_rules(policy, now, next);
        move_voters(target, &c);
        c.rules = meta_rules(policy, c.n_voters);
        *next = c;
        return true;
    }
    c.rules = meta_rules(policy, c.n_voters);
    if (!drop_learners(target, &c) && raft_rules_equal(&c.rules, &now->rules) &&
        now->version == target->version)
        return false;
    *next = c;
    return true;
}

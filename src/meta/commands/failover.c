/* SPDX-License-Identifier: Apache-2.0 */
/* Metadata changes that choose a shard's leader without an election: FAILOVER ... FORCE,
 * FAILOVER ... TO REGION, and moving the single voter of a keyspace with FAILOVER manual. */
#include "base/mutation.h"
#include "meta/meta.h"
#include "meta/record.h"
#include "meta/region_option.h"
#include "meta/reshard.h"
#include "meta/reshard_change.h"

/* Changes the shard's desired membership (its target), so that `voter` is the only voter
 * and all other members are learners. */
static void set_single_voter(struct meta_shard *s, struct server_id voter)
{
    const struct meta_shard old = *s;

    s->n_voters = 1;
    s->voters[0] = voter;
    s->n_learners = 0;
    for (uint8_t i = 0; i < old.n_voters; i++)
        if (old.voters[i].v != voter.v) s->learners[s->n_learners++] = old.voters[i];
    for (uint8_t i = 0; i < old.n_learners; i++)
        if (old.learners[i].v != voter.v &&
            !server_ids_contain(old.voters, old.n_voters, old.learners[i]))
            s->learners[s->n_learners++] = old.learners[i];
    s->n_old = 0;
    for (uint8_t i = 0; i < old.n_old; i++)
        if (old.old[i].v != voter.v) s->old[s->n_old++] = old.old[i];
    s->version++;
    s->settled = false;
}

/* Returns whether server `id` has a replica of every shard of the keyspace. */
static bool is_member_of_all_shards(const struct meta *m, uint32_t keyspace, struct server_id id)
{
    const struct meta_shard *s;

    for (uint32_t i = 0; (s = meta_keyspace_shard_at(m, keyspace, i)) != NULL; i++)
        if (!meta_shard_has_member(s, id)) return false;
    return true;
}

/* ---- FORCE ---- */

/* Starts the next epoch of shard `s`. Returns false if the epoch numbers are exhausted. */
static bool start_fenced_epoch(struct meta_shard *s)
{
    if (s->epoch + 1 >= 1u << (64 - TERM_EPOCH_SHIFT)) return false;
    s->epoch++;
    s->forced_failover = FORCED_FAILOVER_FENCED;
    s->failover_reports = 0;
    return true;
}

bool meta_begin_forced_failover(const struct meta *m, uint32_t keyspace, struct server_id leader,
                                struct meta_change *out)
{
    const struct meta_shard *s;
    bool any = false;

    if (leader.v != 0 && !is_member_of_all_shards(m, keyspace, leader)) return false;
    for (uint32_t i = 0; (s = meta_keyspace_shard_at(m, keyspace, i)) != NULL; i++) {
        struct meta_shard next = *s;
        if (!start_fenced_epoch(&next)) continue;
        if (leader.v != 0) {
            next.preferred_leader = leader;
            next.is_leader_pinned = true;
        }
        record_put_shard(out->effects, &next, false);
        any = true;
    }
    return any;
}

static bool has_longer_log(const struct meta_failover_report *a,
                           const struct meta_failover_report *b)
{
    if (a->last_term.v != b->last_term.v) return a->last_term.v > b->last_term.v;
    return a->last_index.v > b->last_index.v;
}

/* Returns the minimum number of replicas of shard `s` that hold each acknowledged write.
 * meta_failover_reports_needed() derives from this how many replicas a forced failover must reach.
 * If the shard elects its leader, the result is capped at a majority, so that the failover always
 * reaches a majority. Otherwise the replicas that the failover did not reach could form a majority
 * and renew the old leader's lease. */
static uint32_t min_copies_per_write(const struct policy *policy, const struct meta_shard *s)
{
    const uint32_t members = (uint32_t)s->n_voters + s->n_learners;
    const uint32_t majority = s->n_voters / 2u + 1;

    if (!policy_replies_before_commit(policy)) return majority;
    if (policy->failover == FAILOVER_MANUAL)
        return policy->ack == ACK_ALL ? members : policy->ack + 1u;
    return policy->ack == ACK_ALL || policy->ack >= majority ? majority : policy->ack + 1u;
}

/* Returns how many replicas must report their log position in a forced failover, so that
 * no acknowledged write is lost. If c of n replicas hold each acknowledged write, any n -
 * c + 1 replicas include one of them. During a membership change (`settled` is false) the
 * actual members are unknown here, so all possible members must report. */
uint32_t meta_failover_reports_needed(const struct policy *policy, const struct meta_shard *s)
{
    const uint32_t members = (uint32_t)s->n_voters + s->n_learners;
    const uint32_t copies = min_copies_per_write(policy, s);

    if (!s->settled) return members + s->n_old;
    return copies < members ? members - copies + 1 : 1;
}

/* Ranks the replicas with equal logs: the leader that an operator chose comes first, then
 * the home region, then the preferred leader. */
static uint32_t leader_preference_rank(const struct meta *m, const struct meta_shard *s,
                                       struct server_id id)
{
    const struct meta_keyspace *k = meta_keyspace(m, s->keyspace);
    const bool at_home = k != NULL && k->policy.n_regions > 0 &&
                         regions_find_row(&k->policy, meta_server_region(m, id)) == 0;

    return (at_home ? 2u : 0u) + (id.v != s->preferred_leader.v ? 0u
                                  : s->is_leader_pinned         ? 4u
                                                                : 1u);
}

bool meta_choose_failover_leader(const struct meta *m, struct group_id group, uint32_t epoch,
                                 const struct meta_failover_report *reports, uint32_t n,
                                 struct meta_change *out)
{
    const struct meta_shard *s = meta_shard(m, group);
    const struct meta_failover_report *best = NULL;
    uint32_t n_reports = 0, n_intact = 0;

    if (s == NULL || s->forced_failover != FORCED_FAILOVER_FENCED || s->epoch != epoch)
        return false;
    for (uint32_t i = 0; i < n; i++) {
        if (!meta_shard_may_have_replica(s, reports[i].id)) continue;
        n_reports++;
        n_intact += !reports[i].needs_repair;
        const bool longer = best == NULL || has_longer_log(&reports[i], best);
        const bool equal = best != NULL && !has_longer_log(best, &reports[i]);
        if (longer || (equal && leader_preference_rank(m, s, reports[i].id) >
                                    leader_preference_rank(m, s, best->id)))
            best = &reports[i];
    }
    if (best == NULL) return false;

    const struct meta_keyspace *k = meta_keyspace(m, s->keyspace);
    struct meta_shard next = *s;
    set_single_voter(&next, best->id);
    next.forced_failover = FORCED_FAILOVER_NAMED;
    next.failover_leader = best->id;
    next.failover_reports = (uint8_t)(n_reports < META_REPLICAS_MAX ? n_reports
                                                                    : META_REPLICAS_MAX);
    if (k != NULL && n_intact >= meta_failover_reports_needed(&k->policy, s))
        next.failover_reports |= META_FAILOVER_LOSSLESS;
    record_put_shard(out->effects, &next, false);
    return true;
}

/* ---- TO REGION ---- */

/* Returns how many of the `n` servers `ids` are reachable. If `region` is not NULL, only
 * the servers in that region count. */
static uint32_t count_reachable_servers(const struct meta *m, const struct meta_observer *observer,
                                        const struct server_id *ids, uint32_t n,
                                        const struct bytes *region)
{
    uint32_t alive = 0;

    for (uint32_t i = 0; i < n; i++)
        alive += (region == NULL || bytes_equal(meta_server_region(m, ids[i]), *region)) &&
                 meta_health_of(observer, ids[i]) == HEALTH_ALIVE;
    return alive;
}

/* Returns whether every shard of `k` can get a leader in `region`. If not, writes the
 * error to `error_text`. */
static bool check_region_can_lead(const struct meta *m, const struct meta_observer *observer,
                                  const struct meta_keyspace *k, struct bytes region, bool force,
                                  struct buf *error_text)
{
    const struct meta_shard *s;

    for (uint32_t i = 0; (s = meta_keyspace_shard_at(m, k->id, i)) != NULL; i++) {
        if (count_reachable_servers(m, observer, s->voters, s->n_voters, &region) +
                count_reachable_servers(m, observer, s->learners, s->n_learners, &region) ==
            0)
            buf_putf(error_text,
                     "ERR region '%.*s' has no reachable replica of shard %u; SHARD LIST "
                     "shows the replicas",
                     BYTES_ARGS(region), s->group.v);
        else if (!force && meta_shard_is_unstarted(s))
            buf_putf(error_text, "ERR a shard of the keyspace has not started yet; try again");
        else if (!force && count_reachable_servers(m, observer, s->voters, s->n_voters, NULL) <=
                               s->n_voters / 2u)
            buf_putf(error_text,
                     "ERR no majority of the voters of shard %u is reachable; start them, "
                     "or add FORCE, which may lose recent writes",
                     s->group.v);
        else
            continue;
        return false;
    }
    return true;
}

/* Makes `region` the home region in the record `k`. Returns false and writes the error to
 * `error_text` if that is not possible. */
static bool set_home_region(struct meta_keyspace *k, struct bytes region, struct buf *error_text)
{
    const uint32_t row = regions_find_row(&k->policy, region);

    if (k->policy.n_regions == 0) {
        buf_putf(error_text,
                 "ERR keyspace '%s' has no REGIONS option; set it with KEYSPACE ALTER, or "
                 "use FAILOVER ... TO server",
                 k->name.at);
        return false;
    }
    if (row == k->policy.n_regions) {
        buf_putf(error_text, "ERR keyspace '%s' has no replicas in region '%.*s'; its REGIONS are ",
                 k->name.at, meta_printable_len(region), (const char *)region.at);
        regions_print(error_text, &k->policy);
        return false;
    }
    regions_set_home(&k->policy, row);
    return policy_is_consistent(&k->policy, error_text);
}

/* Clears the operator's choice of leader for each shard of a keyspace. With `force`, also starts a
 * forced failover. */
static void unpin_leaders(const struct meta *m, uint32_t keyspace, bool force,
                          struct meta_change *out)
{
    const struct meta_shard *s;

    for (uint32_t i = 0; (s = meta_keyspace_shard_at(m, keyspace, i)) != NULL; i++) {
        struct meta_shard next = *s;
        next.is_leader_pinned = false;
        if ((force && start_fenced_epoch(&next)) || s->is_leader_pinned)
            record_put_shard(out->effects, &next, false);
    }
}

void meta_move_home_region(const struct meta *m, const struct meta_observer *observer,
                           uint32_t keyspace, struct bytes region, bool force,
                           struct meta_change *out, struct reply *reply)
{
    const struct meta_keyspace *old = meta_keyspace(m, keyspace);

    if (old == NULL || old->state != KEYSPACE_ACTIVE ||
        !policy_has_capability(&old->policy, CAPABILITY_LEADER)) {
        reply_error(reply, "ERR the keyspace is being created or dropped; nothing was changed");
        return;
    }
    if (!force && meta_reject_if_resharding(m, keyspace, reply)) return;
    struct meta_keyspace k = *old;
    struct buf error_text = buf_new(m->mem);
    if (!set_home_region(&k, region, &error_text) ||
        !check_region_can_lead(m, observer, old, region, force, &error_text)) {
        reply_errorf(reply, "%.*s", BYTES_ARGS(error_text));
        buf_free(&error_text);
        return;
    }
    if (observer != NULL && MUTATED(observer->bugs.keeps_old_home)) k = *old;
    if (!force && !regions_equal(&old->policy, &k.policy)) {
        meta_alter_keyspace(m, observer, old, &k, out);
    } else {
        /* After a forced failover, meta_plan_placement() moves the votes to the home region. */
        record_put_keyspace(out->effects, &k, false);
        unpin_leaders(m, keyspace, force, out);
        /* Cancel a running resharding of this keyspace, because its new shards would keep the old
         * home region. */
        if (meta_reshard_is_copying(m) && m->reshard.source == keyspace)
            meta_reshard_cancel(m, RESHARD_FAILURE_FORCE, out);
    }
    reply_ok(reply);
}

/* ---- FAILOVER manual ---- */

bool meta_move_single_voter(const struct meta *m, uint32_t keyspace, struct server_id to,
                            struct meta_change *out)
{
    const struct meta_keyspace *k = meta_keyspace(m, keyspace);
    const struct meta_shard *s;

    if (k == NULL || !policy_has_single_voter(&k->policy) ||
        meta_has_unstarted_shard(m, keyspace) || !is_member_of_all_shards(m, keyspace, to))
        return false;
    for (uint32_t i = 0; (s = meta_keyspace_shard_at(m, keyspace, i)) != NULL; i++) {
        struct meta_shard next = *s;
        if (s->n_voters == 1 && s->voters[0].v == to.v) continue;
        set_single_voter(&next, to);
        next.preferred_leader = to;
        next.is_leader_pinned = true;
        record_put_shard(out->effects, &next, false);
    }
    return true;
}

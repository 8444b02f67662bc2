/* SPDX-License-Identifier: Apache-2.0 */
/* Decides whether the cluster has converged after the faults (invariant K6 of
 * checks.h). */
#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>

#include "context/context.h"
#include "meta/former_shard.h"
#include "shard/multi/replication/site_recovery.h"
#include "shard/paxos/acceptor.h"
#include "sim/checkers/raft/checks_state.h"
#include "sim/exemption.h"
#include "sim/workloads/basic_clients.h"
#include "sim/workloads/workload.h"

static bool not_converged(struct buf *why, const char *format, ...) PRINTF_LIKE(2, 3);
static bool not_converged(struct buf *why, const char *format, ...)
{
    char text[200];
    va_list args;

    if (why == NULL) return false;
    va_start(args, format);
    vsnprintf(text, sizeof text, format, args);
    va_end(args);
    why->len = 0;
    buf_putf(why, "%s", text);
    return false;
}

static bool is_member_caught_up(struct world *w, struct group_id group, struct server_id id,
                                const struct raft_info *leader, struct buf *why)
{
    const struct machine *m = checks_machine_by_server_id(w, id);

    if (m == NULL) return not_converged(why, "group %u: server %u is not running", group.v, id.v);
    const struct shard *s = machine_find_replica(m, group);
    if (s == NULL) return not_converged(why, "group %u: %s has no replica", group.v, m->name);
    const struct raft_info info = shard_raft_status(s);
    if (info.needs_repair)
        return not_converged(why, "group %u: %s is awaiting repair", group.v, m->name);
    if (info.applied.v != leader->commit.v)
        return not_converged(why, "group %u: %s applied %" PRIu64 " of %" PRIu64, group.v, m->name,
                             info.applied.v, leader->commit.v);
    if (info.term.v != leader->term.v)
        return not_converged(why, "group %u: %s is in another term", group.v, m->name);
    return true;
}

/* Returns whether only members of the Raft group still have a replica. If not, writes the
 * reason to `why`. A server must delete its replica once the replica has moved to another
 * server, or FAILOVER FORCE has excluded the server. The server may first save discarded
 * entries in rollback/. */
static bool only_members_have_replicas(struct world *w, struct group_id group,
                                       const struct raft_info *leader, struct buf *why)
{
    for (uint32_t i = 0; i < w->plan->machines; i++) {
        const struct machine *m = &w->machines[i];
        if (machine_find_replica(m, group) == NULL ||
            raft_members_contains(&leader->config, server_get_id(m->process->server)))
            continue;
        return not_converged(why, "group %u: %s still has a replica that should be removed",
                             group.v, m->name);
    }
    return true;
}

static uint32_t count_started_machines(const struct world *w)
{
    uint32_t n = 0;

    for (uint32_t i = 0; i < w->plan->machines; i++)
        n += w->machines[i].was_started;
    return n;
}

/* Returns whether fewer than three servers of a growing cluster may vote, because one was drained
 * before the others had joined. */
static bool lacks_active_servers(const struct world *w, const struct meta *meta)
{
    uint32_t n = 0;

    for (uint32_t i = 0; i < meta->n_servers; i++)
        n += meta->servers[i]->state == SERVER_ACTIVE;
    return n < 3 && (w->plan->traits & PLAN_START_ALONE) != 0;
}

static bool may_change_replica_count(const struct plan *plan)
{
    for (uint32_t i = 0; i < PLAN_FAULTS_MAX; i++)
        if (plan->faults[i].kind == FAULT_SET_REPLICAS ||
            plan->faults[i].kind == FAULT_ALTER_KEYSPACE)
            return true;
    return plan->workload == &workload_survivor;
}

/* Returns whether no server has a replica of the group, as after KEYSPACE DROP. */
static bool is_dropped(struct world *w, struct group_id group)
{
    for (uint32_t i = 0; i < w->plan->machines; i++)
        if (machine_find_replica(&w->machines[i], group) != NULL) return false;
    return true;
}

/* Returns whether the group is in the keyspace of world_group_under_test(), according to the
 * metadata of the machine `leader`. */
static bool is_under_test(struct world *w, int leader, struct group_id group)
{
    const struct meta *meta = &w->machines[leader].process->server->meta;
    const struct meta_shard *shard = meta_shard(meta, group);
    const struct meta_shard *first = meta_shard(meta, world_group_under_test(w));

    return shard != NULL && first != NULL && shard->keyspace == first->keyspace;
}

/* Returns whether a shard that a resharding has replaced has converged. Such a shard's membership
 * no longer changes, so it may list servers that have left the cluster. */
static bool has_former_shard_converged(struct world *w, const struct meta *meta,
                                       struct group_id group, const struct raft_info *info,
                                       struct buf *why)
{
    const struct raft_members *c = &info->config;

    for (uint32_t i = 0; i < (uint32_t)c->n_voters + c->n_learners; i++) {
        const struct server_id id = i < c->n_voters ? c->voters[i] : c->learners[i - c->n_voters];
        if (meta_server(meta, id) != NULL && !is_member_caught_up(w, group, id, info, why))
            return false;
    }
    return true;
}

/* Returns whether the members of a MODE paxos shard have the same ballots in all hash slots. */
static bool have_equal_ballots(struct world *w, int machine, struct group_id group, struct buf *why)
{
    const struct machine *m = &w->machines[machine];
    const struct meta_shard *record = meta_shard(&m->process->server->meta, group);
    const struct shard *first = NULL;

    if (record == NULL || meta_is_former_shard(record)) return true;
    for (uint8_t i = 0; i < record->n_voters; i++) {
        m = checks_machine_by_server_id(w, record->voters[i]);
        const struct shard *s = m == NULL ? NULL : machine_find_replica(m, group);
        if (s == NULL || !shard_has_capability(s, CAPABILITY_QUORUM_WRITES) ||
            !acceptor_supports_surveys(s))
            continue;
        if (first == NULL) first = s;
        for (uint32_t slot = record->slot_first; s != first && slot <= record->slot_last; slot++)
            if (!ballot_equal(paxos_accepted_ballot(s->acceptor->core, slot),
                              paxos_accepted_ballot(first->acceptor->core, slot)))
                return not_converged(why, "group %u: %s has another ballot in hash slot %u",
                                     group.v, m->name, slot);
    }
    return true;
}

static bool has_group_converged(struct world *w, struct group_id group, struct buf *why)
{
    const int leader = world_find_leader(w, group);

    if (is_dropped(w, group)) return true;
    if (leader < 0) return not_converged(why, "group %u has no leader", group.v);
    const struct shard *s = machine_find_replica(&w->machines[leader], group);
    /* Skip the remaining Raft checks in MODE paxos and MODE multi, where each replica has
     * an independent local log. */
    if (shard_has_capability(s, CAPABILITY_QUORUM_WRITES))
        return have_equal_ballots(w, leader, group, why);
    if (shard_is_leaderless(s)) return true;
    const struct raft_info info = shard_raft_status(s);
    if (!info.ready) return not_converged(why, "group %u: its leader is not ready", group.v);
    if (info.joint || !info.config_committed)
        return not_converged(why, "group %u: a membership change is unfinished", group.v);
    if (info.commit.v != info.last.v || info.applied.v != info.last.v)
        return not_converged(why, "group %u: the leader has committed %" PRIu64 " of %" PRIu64,
                             group.v, info.commit.v, info.last.v);
    const struct meta *meta = &w->machines[leader].process->server->meta;
    const struct meta_shard *record = meta_shard(meta, group);
    if (record != NULL && meta_is_former_shard(record))
        return has_former_shard_converged(w, meta, group, &info, why);
    const uint32_t n_servers = count_started_machines(w);
    const bool has_one_voter = is_under_test(w, leader, group) && test_keyspace_has_one_voter(w);
    const uint32_t voters_min = n_servers < 3 || has_one_voter || lacks_active_servers(w, meta) ? 1
                                                                                                : 3;
    const bool varies = may_change_replica_count(w->plan) && group.v != 0 && w->faults_began_ns > 0;
    if (!EXEMPT(changed_voter_count, varies) && info.config.n_voters < voters_min)
        return not_converged(why, "group %u has %u voters", group.v, info.config.n_voters);
    if (group.v == 0 && info.config.n_voters + info.config.n_learners < n_servers)
        return not_converged(why, "some server has no replica of the meta shard");
    for (uint32_t i = 0; i < info.config.n_voters; i++)
        if (!is_member_caught_up(w, group, info.config.voters[i], &info, why)) return false;
    for (uint32_t i = 0; i < info.config.n_learners; i++)
        if (!is_member_caught_up(w, group, info.config.learners[i], &info, why)) return false;
    return only_members_have_replicas(w, group, &info, why);
}

static bool has_feature_level_converged(const struct world *w, struct buf *why)
{
    uint32_t common_level = UINT32_MAX;

    for (uint32_t i = 0; i < w->plan->machines; i++)
        if (w->machines[i].was_started && w->machines[i].feature_level < common_level)
            common_level = w->machines[i].feature_level;
    /* A server whose max-feature-level was lowered too late follows the cluster's level. */
    for (uint32_t i = 0; w->plan->limits_feature_level && i < w->plan->machines; i++)
        if (w->machines[i].was_started &&
            server_feature_level(w->machines[i].process->server) > common_level)
            common_level++;
    for (uint32_t i = 0; i < w->plan->machines; i++) {
        const struct machine *m = &w->machines[i];
        if (!m->was_started || server_feature_level(m->process->server) == common_level) continue;
        return not_converged(why, "all servers support feature level %u, but %s is at level %u",
                             common_level, m->name, server_feature_level(m->process->server));
    }
    return true;
}

/* Returns whether the machine has a MODE multi or paxos replica that has not been repaired
 * after its log was corrupted. */
static bool has_corrupt_site_log(const struct machine *m)
{
    const struct shard *s;

    for (uint32_t at = 0; (s = server_next_replica(m->process->server, &at)) != NULL;)
        if (shard_is_leaderless(s) && (raft_is_corrupt(shard_raft(s)) || shard_is_recovering(s)))
            return true;
    return false;
}

bool checks_has_converged(struct world *w, struct buf *why)
{
    const struct checks *c = w->checks;

    for (uint32_t i = 0; i < w->plan->machines; i++) {
        const struct machine *m = &w->machines[i];
        if (!m->was_started) continue;
        if (m->process == NULL) return not_converged(why, "%s is down", m->name);
        if (!m->process->is_ready) return not_converged(why, "%s is not ready", m->name);
        if (server_get_id(m->process->server).v == 0)
            return not_converged(why, "%s has not joined", m->name);
        if (has_corrupt_site_log(m))
            return not_converged(why, "%s has not repaired a replica with a corrupt log", m->name);
        if (server_has_keyspace_change(m->process->server))
            return not_converged(why, "%s sees a keyspace whose creation or removal is unfinished",
                                 m->name);
    }
    if (c->n_groups < 2) return not_converged(why, "no shard has been seen yet");
    for (uint32_t i = 0; i < c->n_groups; i++)
        if (!has_group_converged(w, c->groups[i].group, why)) return false;
    return has_feature_level_converged(w, why);
}

bool checks_is_machine_drained(struct world *w, uint32_t machine)
{
    const struct checks *c = w->checks;

    for (uint32_t i = 0; i < c->n_groups; i++) {
        const int leader = world_find_leader(w, c->groups[i].group);
        struct raft_info info;
        if (c->groups[i].group.v == 0) continue;
        if (leader < 0) return false;
        raft_info(shard_raft(machine_find_replica(&w->machines[leader], c->groups[i].group)),
                  &info);
        if (raft_members_contains(&info.config, c->server_ids[machine])) return false;
    }
    return true;
}

bool checks_all_groups_have_leaders(struct world *w)
{
    const struct checks *c = w->checks;

    for (uint32_t i = 0; i < c->n_groups; i++)
        if (world_find_leader(w, c->groups[i].group) < 0) return false;
    return true;
}

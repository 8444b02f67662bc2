/* SPDX-License-Identifier: Apache-2.0 */
/* Decides whether the cluster has converged after the faults (invariant K6 of
 * checks.h). */
#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>

#include "context/context.h"
#include "meta/former.h"
#include "shard/multi/site_recovery.h"
#include "sim/checkers/checks_state.h"
#include "sim/workloads/client.h"
#include "sim/workloads/workload.h"

static bool tell(struct buf *why, const char *format, ...) PRINTF_LIKE(2, 3);
static bool tell(struct buf *why, const char *format, ...)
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

static bool member_is_up(struct world *w, struct group_id group, struct server_id id,
                         const struct raft_info *leader, struct buf *why)
{
    const struct machine *m = checks_machine_of(w, id);

    if (m == NULL) return tell(why, "group %u: server %u is not running", group.v, id.v);
    const struct shard *s = world_replica(m, group);
    if (s == NULL) return tell(why, "group %u: %s has no replica", group.v, m->name);
    const struct raft_info info = shard_raft_status(s);
    if (info.needs_repair) return tell(why, "group %u: %s is awaiting repair", group.v, m->name);
    if (info.applied.v != leader->commit.v)
        return tell(why, "group %u: %s applied %" PRIu64 " of %" PRIu64, group.v, m->name,
                    info.applied.v, leader->commit.v);
    if (info.term.v != leader->term.v)
        return tell(why, "group %u: %s is in another term", group.v, m->name);
    return true;
}

/* Returns whether only members of the Raft group still have a replica. If not, writes the
 * reason to `why`. A server must delete its replica once the replica has moved to another
 * server, or FAILOVER FORCE has excluded the server. The server may first save discarded
 * entries in rollback/. */
static bool strangers_gone(struct world *w, struct group_id group, const struct raft_info *leader,
                           struct buf *why)
{
    for (uint32_t i = 0; i < w->plan->machines; i++) {
        const struct machine *m = &w->machines[i];
        if (world_replica(m, group) == NULL ||
            raft_members_contains(&leader->config, server_get_id(m->process->server)))
            continue;
        return tell(why, "group %u: %s still has a replica that should be removed", group.v,
                    m->name);
    }
    return true;
}

static uint32_t machines_started(const struct world *w)
{
    uint32_t n = 0;

    for (uint32_t i = 0; i < w->plan->machines; i++)
        n += w->machines[i].started;
    return n;
}

static bool replicas_vary(const struct plan *plan)
{
    for (uint32_t i = 0; i < PLAN_FAULTS_MAX; i++)
        if (plan->faults[i].kind == FAULT_REPLICAS || plan->faults[i].kind == FAULT_ALTER)
            return true;
    return plan->workload == &workload_survivor;
}

/* Returns whether no server has a replica of the group, as after KEYSPACE DROP. */
static bool is_dropped(struct world *w, struct group_id group)
{
    for (uint32_t i = 0; i < w->plan->machines; i++)
        if (world_replica(&w->machines[i], group) != NULL) return false;
    return true;
}

/* Returns whether the group is in the keyspace of world_first_group(), according to the
 * metadata of the machine `leader`. */
static bool is_under_test(struct world *w, int leader, struct group_id group)
{
    const struct meta *meta = &w->machines[leader].process->server->meta;
    const struct meta_shard *shard = meta_shard(meta, group);
    const struct meta_shard *first = meta_shard(meta, world_first_group(w));

    return shard != NULL && first != NULL && shard->keyspace == first->keyspace;
}

/* A former shard keeps the members that it had, even those that have left the cluster. */
static bool former_converged(struct world *w, const struct meta *meta, struct group_id group,
                             const struct raft_info *info, struct buf *why)
{
    const struct raft_members *c = &info->config;

    for (uint32_t i = 0; i < (uint32_t)c->n_voters + c->n_learners; i++) {
        const struct server_id id = i < c->n_voters ? c->voters[i] : c->learners[i - c->n_voters];
        if (meta_server(meta, id) != NULL && !member_is_up(w, group, id, info, why)) return false;
    }
    return true;
}

static bool group_converged(struct world *w, struct group_id group, struct buf *why)
{
    const int leader = world_leader(w, group);

    if (is_dropped(w, group)) return true;
    if (leader < 0) return tell(why, "group %u has no leader", group.v);
    const struct shard *s = world_replica(&w->machines[leader], group);
    /* Skip the remaining Raft checks in MODE paxos and MODE multi, where each replica has
     * an independent local log. */
    if (shard_is_acceptor(s) || shard_is_leaderless(s)) return true;
    const struct raft_info info = shard_raft_status(s);
    if (!info.ready) return tell(why, "group %u: its leader is not ready", group.v);
    if (info.joint || !info.config_committed)
        return tell(why, "group %u: a membership change is unfinished", group.v);
    if (info.commit.v != info.last.v || info.applied.v != info.last.v)
        return tell(why, "group %u: the leader has committed %" PRIu64 " of %" PRIu64, group.v,
                    info.commit.v, info.last.v);
    const struct meta *meta = &w->machines[leader].process->server->meta;
    const struct meta_shard *record = meta_shard(meta, group);
    if (record != NULL && meta_is_former_shard(record))
        return former_converged(w, meta, group, &info, why);
    const uint32_t servers = machines_started(w);
    const bool one = is_under_test(w, leader, group) && clients_one_voter(w);
    const uint32_t wanted = servers < 3 || one ? 1 : 3;
    const bool varies = replicas_vary(w->plan) && group.v != 0 && w->faults_began_ns > 0;
    if (!varies && info.config.n_voters < wanted)
        return tell(why, "group %u has %u voters", group.v, info.config.n_voters);
    if (group.v == 0 && info.config.n_voters + info.config.n_learners < servers)
        return tell(why, "some server has no replica of the meta shard");
    for (uint32_t i = 0; i < info.config.n_voters; i++)
        if (!member_is_up(w, group, info.config.voters[i], &info, why)) return false;
    for (uint32_t i = 0; i < info.config.n_learners; i++)
        if (!member_is_up(w, group, info.config.learners[i], &info, why)) return false;
    return strangers_gone(w, group, &info, why);
}

static bool level_converged(const struct world *w, struct buf *why)
{
    uint32_t spoken = UINT32_MAX;

    for (uint32_t i = 0; i < w->plan->machines; i++)
        if (w->machines[i].started && w->machines[i].feature < spoken)
            spoken = w->machines[i].feature;
    for (uint32_t i = 0; i < w->plan->machines; i++) {
        const struct machine *m = &w->machines[i];
        if (!m->started || server_feature_level(m->process->server) == spoken) continue;
        return tell(why, "all servers support feature level %u, but %s is at level %u", spoken,
                    m->name, server_feature_level(m->process->server));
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

bool checks_converged(struct world *w, struct buf *why)
{
    const struct checks *c = w->checks;

    for (uint32_t i = 0; i < w->plan->machines; i++) {
        const struct machine *m = &w->machines[i];
        if (!m->started) continue;
        if (m->process == NULL) return tell(why, "%s is down", m->name);
        if (!m->process->ready) return tell(why, "%s is not ready", m->name);
        if (server_get_id(m->process->server).v == 0)
            return tell(why, "%s has not joined", m->name);
        if (has_corrupt_site_log(m))
            return tell(why, "%s has not repaired a replica with a corrupt log", m->name);
        if (server_has_keyspace_change(m->process->server))
            return tell(why, "%s sees a keyspace whose creation or removal is unfinished", m->name);
    }
    if (c->n_groups < 2) return tell(why, "no shard has been seen yet");
    for (uint32_t i = 0; i < c->n_groups; i++)
        if (!group_converged(w, c->groups[i].group, why)) return false;
    return level_converged(w, why);
}

bool checks_holds_nothing(struct world *w, uint32_t machine)
{
    const struct checks *c = w->checks;

    for (uint32_t i = 0; i < c->n_groups; i++) {
        const int leader = world_leader(w, c->groups[i].group);
        struct raft_info info;
        if (c->groups[i].group.v == 0) continue;
        if (leader < 0) return false;
        raft_info(shard_raft(world_replica(&w->machines[leader], c->groups[i].group)), &info);
        if (raft_members_contains(&info.config, c->ids[machine])) return false;
    }
    return true;
}

bool checks_led(struct world *w)
{
    const struct checks *c = w->checks;

    for (uint32_t i = 0; i < c->n_groups; i++)
        if (world_leader(w, c->groups[i].group) < 0) return false;
    return true;
}

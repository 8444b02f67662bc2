/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the inspections that census.h describes. */
#include "sim/scale/census.h"

#include "controller/controller.h"
#include "replication/raft/raft.h"
#include "shard/shard.h"
#include "sim/checkers/raft/checks.h"

enum {
    GROUPS_MAX = 1 << 15,
    /* A follower may lack this many entries, because clients keep writing. */
    LAG_ENTRIES_MAX = 2,
};

struct shard_census {
    struct shard *leader; /* The leader with the highest term, or NULL. */
    struct raft_info info;
    uint32_t n_caught_up; /* The running voters that follow that leader, including itself. */
};

struct census {
    struct world *world;
    const struct meta *meta; /* The newest copy of the cluster metadata. */
    struct shard_census *shards;
    uint32_t n_shards;
};

typedef void replica_visitor(struct census *c, const struct machine *m, struct shard *replica);

static void visit_replicas(struct census *c, replica_visitor *visit)
{
    for (uint32_t i = 0; i < c->world->plan->machines; i++) {
        const struct machine *m = &c->world->machines[i];
        uint32_t at = 0;
        for (struct shard *s;
             m->process != NULL && (s = server_next_replica(m->process->server, &at)) != NULL;)
            if (shard_group(s).v < c->n_shards) visit(c, m, s);
    }
}

static void record_leader(struct census *c, const struct machine *m, struct shard *replica)
{
    struct shard_census *shard = &c->shards[shard_group(replica).v];
    const struct raft_info info = shard_raft_status(replica);

    if (info.role != RAFT_LEADER || info.term.v < shard->info.term.v) return;
    if (info.term.v == shard->info.term.v)
        world_fail(c->world, "%s is a second leader of shard %u in its term (SC1)", m->name,
                   shard_group(replica).v);
    *shard = (struct shard_census){.leader = replica, .info = info};
}

static void count_caught_up_voter(struct census *c, const struct machine *m, struct shard *replica)
{
    struct shard_census *shard = &c->shards[shard_group(replica).v];
    const struct raft_info info = shard_raft_status(replica);

    shard->n_caught_up += shard->leader != NULL && info.term.v == shard->info.term.v &&
                          info.leader.v != 0 && !info.needs_repair &&
                          info.applied.v + LAG_ENTRIES_MAX >= shard->info.commit.v &&
                          raft_members_has_voter(&shard->info.config,
                                                 server_get_id(m->process->server));
}

struct machine *census_meta_leader(struct world *w)
{
    const int leader = world_find_leader(w, (struct group_id){META_GROUP});

    return leader < 0 ? NULL : &w->machines[leader];
}

/* Finds the leader of each shard. Scale plans drop no shard, so the ids have no gaps. */
static struct census census_new(struct world *w)
{
    struct census c = {.world = w};

    for (uint32_t i = 0; i < w->plan->machines; i++) {
        const struct process *proc = w->machines[i].process;
        if (proc != NULL && (c.meta == NULL || proc->server->meta.n_shards > c.meta->n_shards))
            c.meta = &proc->server->meta;
    }
    check(c.meta != NULL && c.meta->n_shards < GROUPS_MAX);
    c.n_shards = c.meta->n_shards;
    c.shards = mem_alloc_zeroed(&w->mem, (c.n_shards + 1) * sizeof *c.shards);
    visit_replicas(&c, record_leader);
    return c;
}

static void census_free(struct census *c)
{
    mem_free(&c->world->mem, c->shards, (c->n_shards + 1) * sizeof *c->shards);
}

uint32_t census_count_unwritable_shards(struct world *w)
{
    struct census c = census_new(w);
    uint32_t n = 0;

    for (uint32_t i = 0; i < c.n_shards; i++)
        n += c.shards[i].leader == NULL || !c.shards[i].info.ready;
    census_free(&c);
    return n;
}

static const char *find_shard_problem(struct world *w)
{
    struct census c = census_new(w);
    const char *problem = NULL;

    visit_replicas(&c, count_caught_up_voter);
    for (uint32_t i = 0; i < c.n_shards && problem == NULL; i++) {
        const struct shard_census *shard = &c.shards[i];
        const uint32_t wanted = i == META_GROUP ? 5 : 3;
        if (shard->leader == NULL || !shard->info.ready)
            problem = "a shard is not writable";
        else if (shard->info.joint || shard->info.config.n_voters != wanted)
            problem = "a shard does not have its number of voters";
        else if (shard->n_caught_up != wanted)
            problem = "a voter is down or has not caught up";
    }
    census_free(&c);
    return problem;
}

static const char *find_metadata_problem(struct world *w, const struct server *leader)
{
    for (uint32_t i = 0; i < w->plan->machines; i++) {
        const struct process *proc = w->machines[i].process;
        if (proc == NULL) continue;
        if (!proc->is_ready || proc->is_stopping) return "a server is not ready";
        if (controller_meta_applied_index(proc->server).v + LAG_ENTRIES_MAX <
                controller_meta_applied_index(leader).v ||
            proc->server->meta.n_shards != leader->meta.n_shards)
            return "a server has old metadata";
    }
    for (uint32_t i = 0; i < leader->meta.n_shards; i++)
        if (!leader->meta.shards[i]->settled) return "a shard is not settled";
    return server_has_keyspace_change(leader) ? "a keyspace is being created" : NULL;
}

static bool are_all_servers_connected(const struct world *w)
{
    struct server_id ids[PLAN_SCALE_MACHINES_MAX];
    uint32_t n = 0;

    for (uint32_t i = 0; i < w->plan->machines; i++)
        if (w->machines[i].process != NULL)
            ids[n++] = server_get_id(w->machines[i].process->server);
    for (uint32_t i = 0; i < w->plan->machines; i++) {
        const struct process *proc = w->machines[i].process;
        for (uint32_t k = 0; proc != NULL && k < n; k++)
            if (ids[k].v != server_get_id(proc->server).v &&
                !peer_is_reachable(proc->server, ids[k]))
                return false;
    }
    return true;
}

const char *census_find_problem(struct world *w)
{
    const struct machine *leader = census_meta_leader(w);

    if (leader == NULL) return "the meta shard has no leader";
    const char *problem = find_metadata_problem(w, leader->process->server);
    if (problem == NULL) problem = find_shard_problem(w);
    return problem != NULL || are_all_servers_connected(w) ? problem
                                                           : "two servers are not connected";
}

bool census_is_cluster_idle(struct world *w)
{
    const struct machine *leader = census_meta_leader(w);

    if (leader == NULL || !leader->process->server->controller->planner.is_idle) return false;
    for (uint32_t i = 0; i < w->plan->machines; i++) {
        const struct process *proc = w->machines[i].process;
        uint32_t at = 0;
        for (struct shard *s; proc != NULL && (s = server_next_replica(proc->server, &at)) != NULL;)
            if (!shard_raft_status(s).is_idle) return false;
    }
    return true;
}

static void compare_with_leader(struct census *c, const struct machine *m, struct shard *replica)
{
    const struct shard_census *shard = &c->shards[shard_group(replica).v];
    uint64_t keys;

    if (replica == shard->leader || shard_applied_index(replica).v != shard->info.applied.v ||
        !raft_members_has_voter(&shard->info.config, server_get_id(m->process->server)))
        return;
    if (checks_store_digest(c->world, shard_store(replica), &keys) !=
        checks_store_digest(c->world, shard_store(shard->leader), &keys))
        world_fail(c->world, "%s differs from the leader of shard %u (SC2)", m->name,
                   shard_group(replica).v);
}

static bool has_two_voters_in_one_zone(const struct meta *meta, const struct raft_members *config)
{
    for (uint32_t i = 0; i < config->n_voters; i++)
        for (uint32_t k = 0; k < i; k++)
            if (strcmp(meta_server(meta, config->voters[i])->zone.at,
                       meta_server(meta, config->voters[k])->zone.at) == 0)
                return true;
    return false;
}

void census_verify_replicas(struct world *w)
{
    struct census c = census_new(w);

    for (uint32_t i = META_GROUP + 1; i < c.n_shards; i++)
        if (has_two_voters_in_one_zone(c.meta, &c.shards[i].info.config))
            world_fail(w, "two voters of shard %u are in one zone (SC2)", i);
    visit_replicas(&c, compare_with_leader);
    census_free(&c);
    for (uint32_t i = 0; i < w->plan->machines; i++)
        if (w->machines[i].process != NULL) server_check_invariants(w->machines[i].process->server);
}

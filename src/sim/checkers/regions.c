/* SPDX-License-Identifier: Apache-2.0 */
/* Checks the placement of the keyspace "own", which has REGIONS. This is a workload
 * (workload.h) whose clients send nothing. At all times:
 *
 *    RG1  A server has no replica unless its region has been listed in REGIONS.
 *    RG2  A change of the shard's record adds a member only in a region that is listed at
 *         that time, and adds a voter only in a region that may vote.
 *
 * When a region has been lost or partitioned for OUTAGE_STABLE_MS, and nothing else has failed:
 *
 *    RG3  The meta shard has a leader in another region.
 *    RG4  With SURVIVE region, the leader is in the first of the other listed regions.
 *    RG5  After FAILOVER TO REGION FORCE, the leader is in that region, which is the home
 *         region.
 *
 * Some time after the faults:
 *
 *    RG6  Each region has as many replicas as REGIONS and its servers allow, and the leader
 *         is in the home region, unless the clocks of all its voters are wrong. */
#include "context/context.h"
#include "peer/clock_sync.h"
#include "sim/faults/region_outage.h"
#include "sim/workloads/workload.h"

enum { OUTAGE_STABLE_MS = 10500, CHECK_INTERVAL_MS = 100, PLACEMENT_TIMEOUT_MS = 60000 };

struct regions_state {
    /* The bit mask of the machines whose region has been listed in REGIONS. */
    uint32_t listed_machines;
    /* The shard's metadata record, as each machine had it after its last event loop iteration. */
    struct meta_shard last_records[PLAN_MACHINES_MAX];
    uint64_t end_requested_ns; /* When the workload was asked to end, or 0. */
};

/* One server's view of the keyspace under test. */
struct placement {
    const struct meta *meta;
    const struct policy *policy;
    const struct meta_shard *shard;
};

static bool get_placement(const struct machine *m, struct placement *out)
{
    if (m->process == NULL) return false;
    const struct meta *meta = &m->process->server->meta;
    const struct meta_keyspace *k = meta_keyspace_by_name(meta, BYTES_OF("own"));
    if (k == NULL) return false;
    *out = (struct placement){meta, &k->policy, meta_keyspace_shard_at(meta, k->id, 0)};
    return out->shard != NULL;
}

/* Returns the number of replicas that REGIONS asks for in `region`. */
static uint32_t region_replica_quota(const struct policy *p, const char *region)
{
    for (uint32_t i = 0; i < p->n_regions; i++)
        if (strcmp(p->regions[i].name, region) == 0) return p->regions[i].count;
    return 0;
}

static bool may_region_vote(const struct policy *p, const char *region)
{
    const bool has_leader = p->mode == MODE_RAFT || p->mode == MODE_PRIMARY;

    return has_leader && p->survive == SURVIVE_ZONE ? strcmp(p->regions[0].name, region) == 0
                                                    : region_replica_quota(p, region) > 0;
}

static bool is_voter(const struct meta_shard *s, struct server_id id)
{
    for (uint32_t i = 0; i < s->n_voters; i++)
        if (s->voters[i].v == id.v) return true;
    return false;
}

/* ---- at all times ---- */

static void check_placement_change(struct world *w, const struct placement *v,
                                   const struct meta_shard *before)
{
    const struct meta_shard *now = v->shard;

    for (uint32_t i = 0; i < v->meta->n_servers; i++) {
        const struct meta_server *s = v->meta->servers[i];
        if (meta_shard_has_member(now, s->id) && !meta_shard_may_have_replica(before, s->id) &&
            region_replica_quota(v->policy, s->region.at) == 0)
            world_fail(w, "%s gets a replica in the unlisted region %s (RG2)", s->name.at,
                       s->region.at);
        /* Skip this check during a forced failover, which makes the replica with the longest log a
         * voter in any region. The failover also changes the home region without changing the
         * record's version. */
        if (is_voter(now, s->id) && !is_voter(before, s->id) &&
            now->forced_failover == FORCED_FAILOVER_NONE &&
            !may_region_vote(v->policy, s->region.at))
            world_fail(w, "%s gets a vote in region %s (RG2)", s->name.at, s->region.at);
    }
}

static void check_placement_after_iteration(struct workload_run *run, const struct machine *m)
{
    struct world *w = run->world;
    struct regions_state *all = run->state;
    struct meta_shard *seen = &all->last_records[m->index];
    struct placement v;

    if (!get_placement(m, &v)) return;
    if (v.shard->version != seen->version || seen->group.v == 0) {
        for (uint32_t i = 0; i < w->plan->machines; i++)
            if (region_replica_quota(v.policy, w->machines[i].region) > 0)
                all->listed_machines |= 1u << i;
        /* Check only a single change of the record. If the version advanced by more than 1, the
         * keyspace options behind each change are unknown. */
        if (seen->group.v != 0 && v.shard->version == seen->version + 1)
            check_placement_change(w, &v, seen);
        *seen = *v.shard;
    }
    if ((all->listed_machines & 1u << m->index) == 0 &&
        machine_find_replica(m, v.shard->group) != NULL)
        world_fail(w, "%s has a replica, but region %s was never listed (RG1)", m->name, m->region);
}

/* ---- during the outage of a region ---- */

/* Returns the outage that has been the run's only fault and has lasted for OUTAGE_STABLE_MS, or
 * NULL. */
static const struct fault *find_stable_outage(const struct world *w)
{
    const struct fault *only = NULL;

    for (uint32_t i = 0; i < w->schedule.n; i++) {
        if (w->schedule.is_omitted[i]) continue;
        if (only != NULL) return NULL;
        only = &w->schedule.faults[i];
    }
    if (only == NULL || only->kind != FAULT_REGION || w->faults_began_ns == 0) return NULL;
    const uint64_t began_ns = w->faults_began_ns + only->start_ns;
    return w->time.now_ns >= began_ns + OUTAGE_STABLE_MS * NS_PER_MS &&
                   w->time.now_ns < began_ns + only->duration_ns
               ? only
               : NULL;
}

/* Returns the region of the group's leader, or "none". */
static const char *leader_region(struct world *w, struct group_id group)
{
    const int leader = world_find_leader(w, group);

    return leader < 0 ? "none" : w->machines[leader].region;
}

static void check_leaders_during_outage(struct world *w, const struct fault *f)
{
    const char *lost = w->machines[f->a].region;
    const int meta_leader = world_find_leader(w, (struct group_id){META_GROUP});
    struct placement v;

    if (meta_leader < 0 || strcmp(w->machines[meta_leader].region, lost) == 0 ||
        !get_placement(&w->machines[meta_leader], &v))
        world_fail(w, "the meta shard has no leader without region %s (RG3)", lost);
    const char *home = v.policy->regions[0].name,
               *leader_location = leader_region(w, v.shard->group);
    if (f->param == REGION_LOST_FORCE || f->param == REGION_PARTITION_FORCE) {
        const char *to = region_outage_failover_target(lost);
        if (strcmp(home, to) != 0 || strcmp(leader_location, to) != 0)
            world_fail(w,
                       "after a forced failover to %s, the home region is %s and the "
                       "leader's region is %s (RG5)",
                       to, home, leader_location);
    } else if (strcmp(leader_location, v.policy->regions[strcmp(home, lost) == 0].name) != 0) {
        world_fail(w, "without region %s, the leader's region is %s (RG4)", lost, leader_location);
    }
}

/* ---- after the faults ---- */

/* Returns whether `region` has the replicas that it should have. A draining server may or
 * may not have given up its replica. */
static bool region_has_its_replicas(const struct world *w, const struct placement *v,
                                    const char *region)
{
    uint32_t active = 0, replicas = 0;

    for (uint32_t i = 0; i < w->plan->machines; i++) {
        const struct machine *m = &w->machines[i];
        if (m->is_removed || strcmp(m->region, region) != 0) continue;
        const struct server_id id = server_get_id(m->process->server);
        active += meta_server(v->meta, id)->state == SERVER_ACTIVE;
        replicas += machine_find_replica(m, v->shard->group) != NULL;
        if (is_voter(v->shard, id) && !may_region_vote(v->policy, region)) return false;
    }
    const uint32_t quota = region_replica_quota(v->policy, region);
    return replicas <= quota && replicas >= (active < quota ? active : quota);
}

/* Returns whether the shard's leader knows a voter in `region` whose clock is right. A server
 * with a wrong clock is never given the leadership. */
static bool has_voter_with_correct_clock(struct world *w, const struct placement *v,
                                         const char *region)
{
    const int leader = world_find_leader(w, v->shard->group);

    for (uint32_t i = 0; i < w->plan->machines; i++) {
        const struct machine *m = &w->machines[i];
        if (m->is_removed) continue;
        const struct server_id id = server_get_id(m->process->server);
        if (strcmp(m->region, region) == 0 && is_voter(v->shard, id) &&
            (leader < 0 || !clock_sync_is_skewed(w->machines[leader].process->server, id)))
            return true;
    }
    return false;
}

/* Returns a region with the wrong number of replicas, or the home region if it should have the
 * leader but does not (rule RG6). Otherwise returns NULL. */
static const char *find_misplaced_region(struct world *w)
{
    bool home_is_active = false;
    struct placement v;

    for (uint32_t i = 0; i < w->plan->machines; i++)
        if (!w->machines[i].is_removed && !get_placement(&w->machines[i], &v))
            return w->machines[i].region;
    const struct machine *first = w->machines;
    while (first->is_removed)
        first++;
    check(get_placement(first, &v));
    const char *home = v.policy->regions[0].name;
    for (uint32_t i = 0; i < v.meta->n_servers; i++)
        home_is_active |= v.meta->servers[i]->state == SERVER_ACTIVE &&
                          strcmp(v.meta->servers[i]->region.at, home) == 0;
    if (!home_is_active) return NULL;
    for (uint32_t i = 0; i < w->plan->machines; i++)
        if (!region_has_its_replicas(w, &v, w->machines[i].region)) return w->machines[i].region;
    if (meta_shard_is_leaderless(v.meta, v.shard)) return NULL;
    /* The plan `swarm` sends FAILOVER TO for any server, which may pin the leader outside the home
     * region. */
    if (w->plan->is_swarm && v.shard->is_leader_pinned) return NULL;
    if (!has_voter_with_correct_clock(w, &v, home)) return NULL;
    return strcmp(leader_region(w, v.shard->group), home) == 0 ? NULL : home;
}

static void on_check_timer(void *ctx, uint64_t unused, uint64_t unused_too)
{
    struct workload_run *run = ctx;
    struct world *w = run->world;
    struct regions_state *all = run->state;
    const struct fault *outage = find_stable_outage(w);

    (void)unused;
    (void)unused_too;
    if (outage != NULL) check_leaders_during_outage(w, outage);
    if (run->is_finishing) {
        const char *region = find_misplaced_region(w);
        if (all->end_requested_ns == 0) all->end_requested_ns = w->time.now_ns;
        run->is_done = region == NULL;
        if (run->is_done) return;
        if (w->time.now_ns > all->end_requested_ns + PLACEMENT_TIMEOUT_MS * NS_PER_MS)
            world_fail(w, "the replicas or the leader in region %s do not follow REGIONS (RG6)",
                       region);
    }
    timeline_schedule(&w->time, w->time.now_ns + CHECK_INTERVAL_MS * NS_PER_MS, on_check_timer, run,
                      0, 0);
}

static void start_check_timer(struct workload_run *run)
{
    timeline_schedule(&run->world->time, run->world->time.now_ns, on_check_timer, run, 0, 0);
}

static void send_no_request(struct workload_client *m)
{
    (void)m;
}

const struct workload workload_regions = {
    .state_bytes = sizeof(struct regions_state),
    .init = start_check_timer,
    .send_request = send_no_request,
    .after_iteration = check_placement_after_iteration,
    .timeout_message = "the region checker did not finish",
};

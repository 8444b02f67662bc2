/* SPDX-License-Identifier: Apache-2.0 */
/* Applies the rules D1 to D4 of disk_failover.h. */
#include "controller/reconcile/disk_failover.h"

#include "base/mutation.h"
#include "controller/reconcile/integrity.h"
#include "meta/region_option.h"
#include "peer/clock_sync.h"
#include "replication/multi/causal.h"
#include "replication/raft/quorum.h"
#include "route/backpressure/disk_health.h"
#include "route/backpressure/throttle_peers.h"
#include "route/outage.h"

enum { RANK_HEALTHY = 0, RANK_DELETES_ONLY, RANK_UNUSABLE, RANK_COUNT };
enum {
    UPDATE_MS = 100,
    /* A MODE multi replica serves again once it has every write that is older than this. */
    CAUGHT_UP_MS = 1000,
};

/* ---- ranking disks ---- */

static bool is_reachable(const struct server *s, struct server_id id)
{
    return id.v == s->identity.server.v || outage_may_send_request(s, id);
}

static uint32_t disk_rank(const struct server *s, struct server_id id)
{
    const enum disk_state state = disk_state_of(s, id);

    if (state > DISK_FULL || !is_reachable(s, id)) return RANK_UNUSABLE;
    return state == DISK_OK ? RANK_HEALTHY : RANK_DELETES_ONLY;
}

static uint32_t quorum_disk_rank(const struct server *s, const struct meta_shard *record)
{
    const struct raft_rules rules = meta_raft_rules(controller_shard_policy(s, record),
                                                    record->n_voters);
    const uint32_t needed = meta_shard_has_capability(&s->meta, record, CAPABILITY_MERGES_WRITES)
                                ? 1
                                : quorum_to_stay_available(&rules, record->n_voters);
    uint32_t n[RANK_COUNT] = {0};

    for (uint32_t i = 0; i < record->n_voters; i++)
        n[disk_rank(s, record->voters[i])]++;
    if (n[RANK_HEALTHY] >= needed) return RANK_HEALTHY;
    return n[RANK_HEALTHY] + n[RANK_DELETES_ONLY] >= needed ? RANK_DELETES_ONLY : RANK_UNUSABLE;
}

bool disk_failover_should_not_lead(const struct server *s, const struct group_state *gs,
                                   struct server_id id)
{
    if (disk_state_of(s, id) < DISK_FULL) return false;
    const struct meta_shard *record = meta_shard(&s->meta, gs->group);
    return record != NULL && disk_rank(s, id) > quorum_disk_rank(s, record);
}

bool disk_failover_is_disk_failing(const void *server, struct server_id id)
{
    return disk_state_of(server, id) != DISK_OK;
}

/* Returns whether a write can reach a quorum only with the help of voters whose disks are full
 * (rule D4 in disk_failover.h). */
static bool quorum_needs_full_disk(const struct server *s, const struct meta_shard *record)
{
    const struct raft_rules rules = meta_raft_rules(controller_shard_policy(s, record),
                                                    record->n_voters);
    const uint32_t needed = quorum_to_accept_writes(&rules, record->n_voters);
    uint32_t with_space = 0, responding = 0;

    if (meta_shard_has_capability(&s->meta, record, CAPABILITY_MERGES_WRITES)) return false;
    for (uint32_t i = 0; i < record->n_voters; i++) {
        const enum disk_state state = disk_state_of(s, record->voters[i]);
        if (state == DISK_HUNG || !is_reachable(s, record->voters[i])) continue;
        responding++;
        with_space += state < DISK_FULL;
    }
    return with_space < needed && responding >= needed;
}

/* ---- MODE raft, MODE primary and the meta shard ---- */

/* Returns a lower number for a better leader. Leader balancing ranks servers in the same way, so it
 * will not move leadership again afterwards. */
static uint32_t leader_cost(const struct server *s, const struct meta_shard *record,
                            struct server_id id)
{
    const struct policy *policy = controller_shard_policy(s, record);
    const uint32_t row = policy == NULL
                             ? 0
                             : regions_find_row(policy, meta_server_region(&s->meta, id));

    return disk_rank(s, id) << 24 | (uint32_t)clock_sync_is_skewed(s, id) << 23 | row << 1 |
           (id.v != record->preferred_leader.v);
}

/* If this server is the leader, transfers leadership to a ready voter with a healthier disk (rule
 * D1 in disk_failover.h). The search starts at a different voter in each shard, which spreads the
 * leaders. */
static void transfer_to_better_disk(struct server *s, struct group_state *gs,
                                    const struct meta_shard *record)
{
    const struct raft_info info = shard_raft_status(gs->shard);
    struct server_id best = {0};

    if (info.role != RAFT_LEADER || info.transferring) return;
    const uint32_t rank_max = quorum_disk_rank(s, record);
    for (uint32_t i = 0; i < info.config.n_voters; i++) {
        const struct server_id id = info.config.voters[(i + gs->group.v) % info.config.n_voters];
        if (disk_rank(s, id) > rank_max || !membership_is_caught_up(s, gs, id)) continue;
        if (best.v == 0 || leader_cost(s, record, id) < leader_cost(s, record, best)) best = id;
    }
    if (best.v == 0) return;
    shard_transfer_leadership(gs->shard, best, s->now);
    group_state_mark_dirty(s, gs);
}

/* ---- MODE multi and MODE paxos ---- */

/* Returns whether the replica on server `id` is intact and has finished joining. */
static bool can_replica_serve(const struct server *s, const struct group_state *gs,
                              const struct meta_shard *record, struct server_id id)
{
    return is_reachable(s, id) && meta_shard_has_voter(record, id) &&
           (record->settled || server_ids_contain(record->old, record->n_old, id)) &&
           integrity_replica_state(s, gs, id) <= INTEGRITY_DISPUTED;
}

static bool has_working_replica(const struct server *s, const struct group_state *gs,
                                const struct meta_shard *record)
{
    for (uint32_t i = 0; i < record->n_voters; i++)
        if (disk_rank(s, record->voters[i]) == RANK_HEALTHY &&
            can_replica_serve(s, gs, record, record->voters[i]))
            return true;
    return false;
}

/* Returns whether the MODE multi replicas with working disks have all writes that the local replica
 * has received. This matters because local clients may have read those writes. A replica that stops
 * serving normally logs an entry that covers those writes, but cannot do so with a failed disk. */
static bool others_have_received_all(struct server *s, struct group_state *gs)
{
    struct causal_peer_status site;

    for (uint32_t i = 0; shard_get_site_status(gs->shard, i, s->now, s->wall, &site); i++)
        if (disk_rank(s, site.id) == RANK_HEALTHY && site.is_missing_received) return false;
    return true;
}

/* Returns whether this MODE multi replica, which has stopped serving requests, lacks writes that
 * its clients have since seen at another replica. Only replicas with more writes than this one are
 * considered, so that some replica always serves. */
static bool is_missing_peer_writes(struct server *s, struct group_state *gs,
                                   const struct meta_shard *record)
{
    const bool can_receive = s->route->disks.own < DISK_FULL;
    struct causal_peer_status site;
    struct server_id from;
    uint64_t missing_ns;

    for (uint32_t i = 0; shard_get_site_status(gs->shard, i, s->now, s->wall, &site) &&
                         shard_missing_writes(gs->shard, i, s->now, &from, &missing_ns);
         i++)
        if (site.n_to_receive > site.n_to_send && can_replica_serve(s, gs, record, site.id) &&
            disk_state_of(s, site.id) != DISK_HUNG &&
            (!can_receive || missing_ns > CAUGHT_UP_MS * NS_PER_MS))
            return true;
    return false;
}

bool disk_failover_accepts_writes(const struct group_state *gs)
{
    const struct shard_disks *d = &gs->route->disks;

    /* Refuse the other replicas' writes while this replica is waiting to stop serving. Otherwise
     * new writes could keep others_have_received_all() false forever. */
    return !d->has_better_replicas || d->is_withheld;
}

/* Stops the local replica from serving requests while its disk has failed and another replica
 * works, or lets it serve again (rule D2). */
static void update_replica_withheld(struct server *s, struct group_state *gs,
                                    const struct meta_shard *record)
{
    struct shard_disks *d = &gs->route->disks;

    d->has_better_replicas = (s->route->disks.own >= DISK_FULL || d->is_withheld) &&
                             disk_rank(s, s->identity.server) != RANK_HEALTHY &&
                             quorum_disk_rank(s, record) == RANK_HEALTHY &&
                             has_working_replica(s, gs, record) &&
                             !IS_MUTANT(s->config.mutant, failed_disk_serves);
    d->is_withheld = d->is_withheld
                         ? d->has_better_replicas || is_missing_peer_writes(s, gs, record)
                         : d->has_better_replicas && others_have_received_all(s, gs);
    sites_update_withheld(s, gs, record);
}

/* ---- all modes ---- */

static void apply_disk_rules_to_shard(struct server *s, struct group_state *gs)
{
    const struct meta_shard *record = meta_shard(&s->meta, gs->group);
    struct shard_disks *d = &gs->route->disks;

    if (record == NULL || gs->shard == NULL || gs->controller->retire_phase != RETIRE_NONE) {
        *d = (struct shard_disks){0};
        return;
    }
    d->quorum_needs_full_disk = quorum_needs_full_disk(s, record);
    if (meta_shard_is_leaderless(&s->meta, record)) {
        update_replica_withheld(s, gs, record);
        return;
    }
    d->has_better_replicas = disk_failover_should_not_lead(s, gs, s->identity.server) &&
                             !IS_MUTANT(s->config.mutant, failed_disk_leads);
    if (d->has_better_replicas) transfer_to_better_disk(s, gs, record);
    /* The reads that wait for this follower go to the leader instead. */
    if (s->route->disks.own > DISK_FULL && gs->route->replica_waits.first != NULL)
        group_state_schedule_retry(s, gs);
}

void disk_failover_update(struct server *s)
{
    struct disk_states *disks = &s->route->disks;
    struct instant *next_at = &s->controller->disk_failover_at;

    if (s->phase != PHASE_RUNNING && s->phase != PHASE_STOPPING) return;
    disk_state_update(s);
    if (LIKELY(!disks->has_changed) && (next_at->ns == 0 || s->now.ns < next_at->ns)) return;
    disks->has_changed = false;
    /* The other servers must know the disk's state before they receive this server's requests. */
    throttle_broadcast_signal(s, s->route->throttle.signal, false);
    bool must_repeat = disks->own != DISK_OK || disks->n_failing_peers > 0;
    disks->only_forwards = disks->own == DISK_HUNG;
    for (uint32_t i = 0; i < s->n_groups; i++) {
        apply_disk_rules_to_shard(s, s->all_groups[i]);
        disks->only_forwards &= !group_state_is_leader(s->all_groups[i]);
        must_repeat |= s->all_groups[i]->route->disks.is_withheld;
    }
    next_at->ns = must_repeat ? s->now.ns + UPDATE_MS * NS_PER_MS : 0;
}

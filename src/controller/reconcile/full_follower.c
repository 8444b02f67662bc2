/* SPDX-License-Identifier: Apache-2.0 */
/* Rebuilds a follower that cannot catch up because its disk is full.
 *
 * Deletes do not help such a follower: they come after the entries for which it has no space, and a
 * snapshot needs space next to the old data. The follower therefore deletes its replica and joins
 * the group again (retire.c). That gives up a vote until the snapshot has arrived, so the follower
 * first reports the size of its replica, and the leader agrees only if:
 *
 *  - the shard has shrunk, so that its data takes less space than the follower's replica, and
 *  - enough voters with working disks accept writes without the follower.
 *
 * A MODE multi or paxos replica asks any replica with a working disk instead of a leader. It then
 * withdraws from the shard like a corrupt replica (meta/withdrawal.h), so it is deleted only after
 * the other replicas have its writes. */
#include "base/mutation.h"
#include "context/out_of_space.h"
#include "controller/reconcile/disk_failover.h"
#include "controller/reconcile/integrity.h"
#include "replication/multi/causal.h"
#include "route/backpressure/disk_health.h"
#include "route/outage.h"
#include "store/disk_size.h"

enum {
    STALLED_MS = 3000,
    CHECKPOINT_INTERVAL_MS = 5000,
    /* The sizes are estimates, so the shard must be smaller by a part of a log segment (normally
     * 1 MB) and a part of its size. */
    SEGMENT_MARGIN_DIVISOR = 64,
    MARGIN_DIVISOR = 32,
};

/* Returns a replica that has entries which the local replica lacks, or 0. A MODE paxos replica does
 * not know what it lacks, so any replica with a working disk counts while the log takes no
 * writes. */
static struct server_id find_source(struct server *s, struct group_state *gs,
                                    const struct raft_info *info)
{
    const struct meta_shard *record = meta_shard(&s->meta, gs->group);
    struct causal_peer_status site;

    if (!shard_is_leaderless(gs->shard))
        return info->role != RAFT_LEADER && info->durable.v < info->leader_last.v
                   ? info->leader
                   : (struct server_id){0};
    if (record == NULL || !meta_shard_has_member(record, s->identity.server) ||
        (s->wal_errno == 0 && !s->route->throttle.is_over_limit) ||
        IS_MUTANT(s->config.mutant, rebuild_needs_leader))
        return (struct server_id){0};
    for (uint32_t i = 0; i < record->n_voters; i++) {
        const struct server_id id = record->voters[i];
        bool is_ahead = shard_has_capability(gs->shard, CAPABILITY_QUORUM_READS);
        for (uint32_t j = 0;
             !is_ahead && shard_get_site_status(gs->shard, j, s->now, s->wall, &site); j++)
            is_ahead = site.id.v == id.v && site.n_to_receive > 0;
        if (is_ahead && disk_state_of(s, id) == DISK_OK && outage_may_send_request(s, id) &&
            integrity_peer_replica_state(s, gs, id) == INTEGRITY_HEALTHY)
            return id;
    }
    return (struct server_id){0};
}

/* Returns whether the local replica has logged no entry for STALLED_MS. */
static bool is_stalled(struct server *s, struct group_state *gs, const struct raft_info *info)
{
    struct integrity_tracker *tracker = integrity_get_tracker(s, gs);

    if (tracker->stalled_since.ns == 0 || tracker->stalled_at.v != info->durable.v) {
        tracker->stalled_at = info->durable;
        tracker->stalled_since = s->now;
    }
    return s->now.ns >= tracker->stalled_since.ns + STALLED_MS * NS_PER_MS;
}

static bool may_rebuild(const struct server *s, struct group_state *gs)
{
    return gs->group.v != META_GROUP && gs->shard != NULL &&
           gs->controller->retire_phase == RETIRE_NONE &&
           s->meta.cluster.feature_level >= META_FEATURE_REBUILD;
}

void full_follower_on_sweep(struct server *s)
{
    if (!out_of_space_is_active(s) || s->now.ns < s->controller->rebuild_query_at.ns) return;
    s->controller->rebuild_query_at.ns = s->now.ns + NS_PER_SEC;
    for (uint32_t i = 0; i < s->n_groups; i++) {
        struct group_state *gs = s->all_groups[i];
        if (!may_rebuild(s, gs)) continue;
        const struct raft_info info = shard_raft_status(gs->shard);
        const struct server_id source = find_source(s, gs, &info);
        if (source.v == 0 || !is_stalled(s, gs, &info)) continue;
        const struct integrity_message m = {
            .kind = INTEGRITY_REBUILD_QUERY,
            .rebuild = {info.durable.v, store_disk_size(shard_store(gs->shard))}};
        integrity_send(s, source, gs->group, &m);
    }
}

/* Writes the deletes to the checkpoint, which the follower will get. A MODE multi delete looks like
 * any other write, because it leaves a tombstone. */
static void checkpoint_deletes(struct server *s, struct group_state *gs)
{
    struct integrity_tracker *tracker = integrity_get_tracker(s, gs);
    const struct store *store = shard_store(gs->shard);

    if (!store_has_unwritten_deletions(store) &&
        (!shard_is_leaderless(gs->shard) || s->now.ns < tracker->checkpoint_at.ns))
        return;
    tracker->checkpoint_at.ns = s->now.ns + CHECKPOINT_INTERVAL_MS * NS_PER_MS;
    shard_request_checkpoint(gs->shard);
    group_state_mark_dirty(s, gs);
}

static void handle_query(struct server *s, struct group_state *gs, struct server_id from,
                         const struct integrity_rebuild *follower)
{
    const struct raft_info info = shard_raft_status(gs->shard);

    if (!info.ready || info.joint || gs->withheld ||
        (!shard_is_leaderless(gs->shard) && info.commit.v <= follower->index) ||
        shard_integrity(gs->shard) != INTEGRITY_HEALTHY ||
        disk_state_of(s, s->identity.server) >= DISK_FULL ||
        gs->route->disks.quorum_needs_full_disk || !disk_failover_should_not_lead(s, gs, from))
        return;
    checkpoint_deletes(s, gs);
    const uint64_t bytes = store_disk_size(shard_store(gs->shard));
    const uint64_t margin_bytes = s->config.limits.wal_segment_bytes / SEGMENT_MARGIN_DIVISOR +
                                  bytes / MARGIN_DIVISOR;
    if (bytes + margin_bytes > follower->bytes && !IS_MUTANT(s->config.mutant, rebuild_unshrunk))
        return;
    integrity_send(s, from, gs->group,
                   &(struct integrity_message){.kind = INTEGRITY_REBUILD,
                                               .rebuild = {follower->index, bytes}});
}

void full_follower_handle_message(struct server *s, struct group_state *gs, struct server_id from,
                                  const struct integrity_message *m)
{
    if (!may_rebuild(s, gs)) return;
    if (m->kind == INTEGRITY_REBUILD_QUERY) {
        handle_query(s, gs, from, &m->rebuild);
        return;
    }
    const struct raft_info info = shard_raft_status(gs->shard);
    if (from.v != find_source(s, gs, &info).v || m->rebuild.index != info.durable.v ||
        !out_of_space_is_active(s))
        return;
    server_log(s, LOG_WARNING,
               "rebuilding the replica of shard %u: the disk is too full for the missing log "
               "entries, and the shard's data has shrunk to about %llu MB",
               gs->group.v, (unsigned long long)m->rebuild.bytes >> 20);
    integrity_get_tracker(s, gs)->stalled_since = s->now;
    (shard_is_leaderless(gs->shard) ? repair_start_rebuild : retire_replica)(s, gs);
    group_state_mark_dirty(s, gs);
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Rebuilds a Raft follower that cannot catch up because its disk is full.
 *
 * Deletes do not help such a follower: they come after the entries for which it has no space, and a
 * snapshot needs space next to the old data. The follower therefore deletes its replica and joins
 * the group again (retire.c). That gives up a vote until the snapshot has arrived, so the follower
 * first reports the size of its replica, and the leader agrees only if:
 *
 *  - the shard has shrunk, so that its data takes less space than the follower's replica, and
 *  - enough voters with working disks accept writes without the follower. */
#include "context/out_of_space.h"
#include "controller/disk_failover.h"
#include "controller/integrity.h"
#include "store/disk_size.h"

enum {
    STALLED_MS = 3000,
    /* The sizes are estimates, so the shard must be smaller by this many bytes and this part. */
    MARGIN_BYTES = 1 << 20,
    MARGIN_DIVISOR = 32,
};

/* Returns whether the local replica has logged none of its leader's entries for STALLED_MS. */
static bool is_stalled(struct server *s, struct group_state *gs, const struct raft_info *info)
{
    if (info->role == RAFT_LEADER || info->leader.v == 0 || info->durable.v >= info->leader_last.v)
        return false;
    struct integrity_tracker *tracker = integrity_get_tracker(s, gs);

    if (tracker->stalled_since.ns == 0 || tracker->stalled_at.v != info->durable.v) {
        tracker->stalled_at = info->durable;
        tracker->stalled_since = s->now;
    }
    return s->now.ns >= tracker->stalled_since.ns + STALLED_MS * NS_PER_MS;
}

static bool may_rebuild(const struct server *s, struct group_state *gs)
{
    return gs->group.v != META_GROUP && group_state_replica(gs) != NULL &&
           !shard_is_leaderless(gs->shard) && s->meta.cluster.feature_level >= META_FEATURE_REBUILD;
}

void full_follower_on_sweep(struct server *s)
{
    if (!out_of_space_is_active(s) || s->now.ns < s->controller->rebuild_query_at.ns) return;
    s->controller->rebuild_query_at.ns = s->now.ns + NS_PER_SEC;
    for (uint32_t i = 0; i < s->n_groups; i++) {
        struct group_state *gs = s->all_groups[i];
        if (!may_rebuild(s, gs)) continue;
        const struct raft_info info = shard_raft_status(gs->shard);
        if (!is_stalled(s, gs, &info)) continue;
        const struct integrity_message m = {
            .kind = INTEGRITY_REBUILD_QUERY,
            .rebuild = {info.durable.v, store_disk_size(shard_store(gs->shard))}};
        integrity_send(s, info.leader, gs->group, &m);
    }
}

static void handle_query(struct server *s, struct group_state *gs, struct server_id from,
                         const struct integrity_rebuild *follower)
{
    const struct raft_info info = shard_raft_status(gs->shard);
    struct store *store = shard_store(gs->shard);

    if (!info.ready || info.joint || info.commit.v <= follower->index ||
        shard_integrity(gs->shard) != INTEGRITY_HEALTHY ||
        disk_state_of(s, s->identity.server) >= DISK_FULL ||
        gs->route->disks.quorum_needs_full_disk || !disk_failover_should_not_lead(s, gs, from))
        return;
    /* The follower will get the checkpoint, so that must have the deletes. */
    if (store_has_unwritten_deletions(store)) {
        shard_request_checkpoint(gs->shard);
        group_state_mark_dirty(s, gs);
    }
    const uint64_t bytes = store_disk_size(store);
    if (bytes + bytes / MARGIN_DIVISOR + MARGIN_BYTES > follower->bytes) return;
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
    if (from.v != info.leader.v || m->rebuild.index != info.durable.v || !out_of_space_is_active(s))
        return;
    server_log(s, LOG_WARNING,
               "rebuilding the replica of shard %u: the disk is too full for the missing log "
               "entries, and the leader's data has shrunk to about %llu MB",
               gs->group.v, (unsigned long long)m->rebuild.bytes >> 20);
    retire_replica(s, gs);
    group_state_mark_dirty(s, gs);
}

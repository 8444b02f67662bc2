/* SPDX-License-Identifier: Apache-2.0 */
/* Runs the sweep, which is the periodic check for timeouts and expired keys, every SWEEP_MS. Also
 * removes expired keys between two sweeps if the sweeps fall behind. */
#include "admin/hotkeys.h"
#include "admin/scrub.h"
#include "admin/sentinel_events.h"
#include "base/dlist.h"
#include "context/out_of_space.h"
#include "controller/controller.h"
#include "controller/reconcile/integrity.h"
#include "feed/feed.h"
#include "peer/clock_sync.h"
#include "route/outage.h"
#include "route/stats/report.h"
#include "server/access_reports.h"
#include "server/lifecycle.h"
#include "shard/multi/conflict_log.h"
#include "txn/coordinator.h"
#include "wal/wal_corruption.h"
#include "wal/wal_watermark.h"

enum {
    /* Maximum number of log entries that delete expired keys in one event loop iteration,
     * outside the periodic check. */
    EXPIRE_PER_ITERATION = 4,
};

/* Removes expired keys of the shard if this server is the leader, and schedules the next
 * check. */
static void remove_expired_keys(struct server *s, struct group_state *gs)
{
    struct wall_time next_expiry;

    heap_remove(&s->expiry_heap, &gs->expiry_node);
    if (gs->shard == NULL || !shard_is_ready_leader(gs->shard)) return;
    if (clock_sync_is_waiting(s) || route_postpones_commands(s)) {
        group_state_mark_active(s, gs);
        return;
    }
    const bool expired = shard_remove_expired(gs->shard, s->wall, s->now);
    /* Schedule a MODE multi replica for processing even if no key expired, because it
     * polls the other replicas while it has tombstones to remove. */
    if (expired || shard_is_leaderless(gs->shard)) group_state_mark_dirty(s, gs);
    /* The records that deduplicate retried requests have no expiry timer, and neither have
     * conflicts of types. So check the shard again in the next periodic sweep. */
    if (shard_count_dedup_items(gs->shard) > 0 || shard_has_type_conflicts(gs->shard))
        group_state_mark_active(s, gs);
    if (shard_has_cleanup_backlog(gs->shard)) {
        heap_set(&s->expiry_heap, &gs->expiry_node, (uint64_t)s->lifecycle->last_sweep_time.ms - 1);
        return;
    }
    if (!store_next_expiry_time(shard_store(gs->shard), &next_expiry)) return;
    /* A key has expired but shard_remove_expired() deleted nothing. Schedule the shard for the
     * next periodic expiry check instead of retrying immediately. */
    if (!expired && next_expiry.ms < s->wall.ms) next_expiry = s->wall;
    heap_set(&s->expiry_heap, &gs->expiry_node, next_expiry.ms > 0 ? (uint64_t)next_expiry.ms : 0);
}

bool sweep_has_expiry_backlog(const struct server *s)
{
    const struct heap_node *node = heap_min(&s->expiry_heap);
    return node != NULL && (int64_t)node->key < s->lifecycle->last_sweep_time.ms;
}

void sweep_work_off_expiry_backlog(struct server *s)
{
    uint64_t entries = (s->now.ns - s->lifecycle->last_extra_expiry_at.ns) /
                       (EXPIRE_ENTRY_INTERVAL_MS * NS_PER_MS);

    if (entries == 0) return;
    s->lifecycle->last_extra_expiry_at = s->now;
    if (entries > EXPIRE_PER_ITERATION) entries = EXPIRE_PER_ITERATION;
    for (; entries > 0 && sweep_has_expiry_backlog(s); entries--)
        remove_expired_keys(
            s, CONTAINER_OF(heap_min(&s->expiry_heap), struct group_state, expiry_node));
}

static void run_group_periodic_checks(struct server *s, struct group_state *gs)
{
    if (gs->route->awaiting != NULL) pending_replies_check_timeouts(s, gs);
    if (gs->route->request_queues != NULL || gs->route->replica_waits.first != NULL) {
        requests_group_on_iteration(s, gs);
        group_state_mark_dirty(s, gs);
    }
    remove_expired_keys(s, gs);
    access_reports_send(s, gs, true);
    txn_resolve_in_doubt(s, gs);
    integrity_advance_checks(s, gs);
    paxos_change_continue_pause(s, gs);
    sites_continue_change(s, gs);
    membership_advance_change(s, gs);
    /* Check for a role change to log. This periodic check is needed because the Raft
     * module produces no event when a learner becomes a follower or the reverse. */
    server_log_role_change(s, gs);
    if (gs->route->awaiting != NULL) group_state_mark_active(s, gs);
}

static void expire_store_priority(struct server *s)
{
    if (s->store_priority_until.ns == 0 || s->now.ns < s->store_priority_until.ns) return;
    s->store_priority_until.ns = 0;
    out_of_space_set_store_errno(s, 0);
    wal_set_engine_out_of_space(s->wal, false);
}

void sweep_run_if_due(struct server *s)
{
    struct heap_node *node;

    if (s->now.ns < s->lifecycle->next_sweep_at.ns) return;
    s->lifecycle->next_sweep_at.ns = s->now.ns + SWEEP_MS * NS_PER_MS;
    s->lifecycle->last_sweep_time = s->wall;
    server_free_dropped_groups(s);
    for (node = heap_min(&s->expiry_heap); node != NULL && (int64_t)node->key < s->wall.ms;
         node = heap_min(&s->expiry_heap)) {
        struct group_state *gs = CONTAINER_OF(node, struct group_state, expiry_node);
        heap_remove(&s->expiry_heap, &gs->expiry_node);
        group_state_mark_active(s, gs);
    }
    /* Work on a copy of s->watched, the groups that need a periodic check, because
     * run_group_periodic_checks() may add groups to that list for the next check. */
    const uint32_t n = s->n_watched;
    for (uint32_t i = 0; i < n; i++)
        s->watched[i]->watched = false;
    s->n_watched = 0;
    memcpy(s->stepping, s->watched, n * sizeof *s->watched);
    for (uint32_t i = 0; i < n; i++)
        run_group_periodic_checks(s, s->stepping[i]);
    clock_sync_on_iteration(s);
    expire_store_priority(s);
    scrub_on_tick(s);
    evict_balance_on_sweep(s, &s->lifecycle->evict_balance);
    evict_memory_on_sweep(s, &s->lifecycle->evict_memory);
    s->lifecycle->n_failed_trims = 0;
    clients_run_periodic_checks(s);
    blocked_run_periodic(s);
    feed_sweep(s);
    pubsub_sweep(s);
    sentinel_events_on_sweep(s);
    hotkeys_on_sweep(s);
    report_sample_load(s);
    outage_on_iteration(s);
    if (s->wal_open && s->meta.cluster.feature_level >= META_FEATURE_WAL_SUMMARY)
        wal_enable_summaries(s->wal);
    if (s->wal_open && s->meta.cluster.feature_level >= META_FEATURE_WATERMARK_FILE)
        wal_enable_watermark_file(s->wal);
    if (s->wal_errno) wal_allow_retry(s->wal);
    engine_maintenance_on_sweep(s, &s->lifecycle->engine_maintenance);
}

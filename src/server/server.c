/* SPDX-License-Identifier: Apache-2.0 */
/* Connects the modules of a server, and runs the event loop iteration that turns events into
 * actions. lifecycle.h defines "sweep", and group_step.c defines "step" and "dirty". */
#include "server/server.h"

#include "admin/scrub.h"
#include "admin/status/status.h"
#include "base/coroutine.h"
#include "base/dlist.h"
#include "base/file_error.h"
#include "base/mutation.h"
#include "base/temporary.h"
#include "client/auth.h"
#include "context/out_of_space.h"
#include "context/users.h"
#include "controller/reconcile/disk_failover.h"
#include "controller/reconcile/holdings.h"
#include "controller/reshard/control.h"
#include "controller/reshard/sender.h"
#include "feed/feed.h"
#include "peer/clock_sync.h"
#include "peer/hang.h"
#include "peer/idle_heartbeat.h"
#include "route/backpressure/disk_health.h"
#include "route/request/request_queue.h"
#include "route/request/throttle.h"
#include "script/cache.h"
#include "server/access_reports.h"
#include "server/dropped_groups.h"
#include "server/lifecycle.h"
#include "server/log_trimming.h"
#include "server/multi_budget.h"
#include "server/role_log.h"
#include "txn/coordinator.h"

enum {
    /* After a storage job has failed for lack of disk space, the store has priority over
     * the write-ahead log for this long. The value is three times a shard's delay before
     * retrying a job. */
    STORE_PRIORITY_MS = 3000,
    /* When the read cache must shrink, one event loop iteration examines at most this
     * many shards for cached items to evict. */
    TRIM_GROUPS_MAX = 64,
    /* Maximum number of shard timers handled per event loop iteration, so that thousands
     * of elections do not starve clients. */
    TICKS_PER_ITERATION = 512,
    /* Each periodic sweep frees at most this many states of dropped groups, and passes over at most
     * this many states that must be kept. */
    DROPPED_PER_SWEEP = 256,
};

/* ---- setup and teardown ---- */

/* A group's state and the per-group state of higher modules, in one allocation. */
struct group_allocation {
    struct group_state gs;
    struct route_group route;
    struct controller_group controller;
    struct role_log role_log;
};

void server_log_role_change(struct server *s, struct group_state *gs)
{
    role_log_update(s, gs, &((struct group_allocation *)(void *)gs)->role_log);
}

static struct group_state *group_state_new(struct server *s)
{
    struct group_allocation *allocation = mem_alloc_zeroed(s->mem, sizeof *allocation);

    allocation->gs.route = &allocation->route;
    allocation->gs.controller = &allocation->controller;
    route_group_init(&allocation->route, s->mem);
    return &allocation->gs;
}

static void free_group_state(struct server *s, struct group_state *gs)
{
    controller_group_free(s, gs);
    if (gs->shard != NULL) shard_free(gs->shard);
    mem_free(s->mem, gs, sizeof(struct group_allocation));
}

void server_free_dropped_groups(struct server *s)
{
    uint32_t budget = s->n_groups < DROPPED_PER_SWEEP ? s->n_groups : DROPPED_PER_SWEEP;

    for (uint32_t i = 0; i < DROPPED_PER_SWEEP; i++) {
        struct group_state *gs = dropped_group_remove_next(s, &s->lifecycle->dropped_scan_index,
                                                           &budget);
        if (gs == NULL) return;
        free_group_state(s, gs);
    }
}

static bool on_leaderless_message(struct server *s, const struct peer_message *message)
{
    struct group_state *gs = server_group_state_find(s, message->group);
    const bool has_log_space = s->wal_errno == 0 && wal_has_space(s->wal) &&
                               !s->route->throttle.is_over_limit;

    /* Ignore the message if this server has no replica of the shard. */
    if (gs == NULL || gs->shard == NULL) return true;
    group_state_mark_dirty(s, gs);
    multi_budget_update_log_space(s);
    return shard_receive_leaderless(gs->shard, message->from, message->body, message->block,
                                    has_log_space && disk_failover_accepts_writes(gs), s->now,
                                    s->wall);
}

static const struct peers_events peers_events = {
    .on_conn_lost = requests_on_conn_lost,
    .on_conn_up = pubsub_on_peer_up,
    .on_group_reachable = requests_on_peer_connected,
    .on_peers_hung = requests_on_peers_hung,
    .on_join_request = join_request_forward,
    .on_join_reply = startup_on_join_reply,
    .on_foreign_join_address = lost_disk_on_claim,
    .on_foreign_claim = lost_disk_delay_serving,
    .encode_removal_data = holdings_encode_for_removed_server,
    .on_removed = holdings_on_connection_refused,
};

struct server *server_new(const struct server_config *config, struct instant now,
                          struct wall_time wall)
{
    struct server *s = mem_alloc_zeroed(config->mem, sizeof *s);
    context_init(s, config, now, wall);
    s->mem->temporary = temporary_mem_new(s->mem);
    s->group_state_new = group_state_new;
    users_init(s, auth_update_clients);
    peers_init(s, &peers_events);
    peers_register_handler(s, MESSAGE_CAUSAL, on_leaderless_message);
    peers_register_handler(s, MESSAGE_ACCESSES, access_reports_receive);
    peers_register_handler(s, MESSAGE_EVICT, evict_balance_receive);
    route_init(s, meta_leader_evaluate_request, txn_coordinate_rerouted);
    blocked_init(s);
    feed_init(s);
    pubsub_init(s);
    controller_init(s);
    admin_init(s, clients_compute_stats);
    status_init(s);
    clients_init(s);
    http_init(s);
    s->lifecycle = mem_alloc_zeroed(s->mem, sizeof *s->lifecycle);
    s->read_cache.bytes_max = s->config.limits.read_cache_bytes_max;
    s->stores = (struct store_shared){.fetching = hmap_new(s->mem), .new_fetches = buf_new(s->mem)};
    multi_budget_init(s);
    scrub_init(s);
    startup_begin(s);
    clock_sync_load_saved_time(s);
    backup_time_load(s);
    return s;
}

void server_free(struct server *s)
{
    evict_balance_free(s, &s->lifecycle->evict_balance);
    http_free(s);
    clients_free(s);
    status_free(s);
    admin_free(s);
    controller_free(s);
    pubsub_free(s);
    feed_free(s);
    route_free(s);
    peers_free(s);
    /* Free the timer heaps before the groups, because the heap nodes are embedded in each
     * struct group_state. */
    heap_free(&s->group_state_timers);
    heap_free(&s->expiry_heap);
    for (uint32_t i = 0; i < s->n_groups; i++)
        free_group_state(s, s->all_groups[i]);
    coroutine_free(s->replica_budget.spare_coroutine);
    store_shared_free(&s->stores);
    scrub_free(s);
    startup_free(s);
    mem_free(s->mem, s->lifecycle, sizeof *s->lifecycle);
    users_free(s);
    context_free(s);
    temporary_mem_free(s->mem->temporary);
    s->mem->temporary = NULL;
    mem_free(s->mem, s, sizeof *s);
}

/* ---- events ---- */

void server_set_time(struct server *s, struct instant now, struct wall_time wall)
{
    check(now.ns >= s->now.ns);
    s->now = now;
    s->wall = clock_sync_cluster_time(s, now, wall);
    if (IS_MUTANT(s->config.mutant, deadlines_by_wall))
        /* This deliberate bug (mutant) tests the simulator's checkers: keys expire by the
         * local wall clock instead of the time that the servers agree on. */
        s->wall = wall;
}

void server_record_iteration_time(struct server *s, uint64_t ns)
{
    uint32_t decade = 0;

    for (uint64_t limit_ns = NS_PER_MS / 10; ns > limit_ns && decade + 1 < ITERATION_BUCKETS;
         decade++)
        limit_ns *= 10;
    s->stats.iteration_buckets[decade]++;
    histogram_add(&s->stats.iteration, ns, 1);
    latency_add(s, LATENCY_LOOP, ns);
}

bool server_on_sent(struct server *s, struct conn_id conn, size_t n_sent)
{
    if (!client_on_sent(s, conn, n_sent)) {
        if (http_on_sent(s, conn, n_sent)) return true;
        peer_on_sent(s, conn, n_sent);
    }
    return s->route->clients_to_flush != NULL;
}

void server_on_writable(struct server *s, struct conn_id conn)
{
    if (!client_on_writable(s, conn) && !http_on_writable(s, conn)) peer_on_writable(s, conn);
}

void server_process_wal_output(struct server *s, const struct wal_out *out)
{
    s->route->disks.n_wal_ops += out->n_ops;
    for (uint32_t i = 0; i < out->n_ops; i++) {
        struct server_action *action = server_add_action(s, SERVER_WAL);
        action->wal_op = out->ops[i];
        if (out->ops[i].kind != WAL_OP_SYNC || out->ops[i].file == WAL_WATERMARK_FILE) continue;
        s->stats.syncs++;
        latency_begin(s, LATENCY_SYNC, out->ops[i].id);
    }
    if (!s->wal_open) startup_on_wal_output(s, out);
    if (out->durable.v > s->durable.v) s->durable = out->durable;
    if (out->written.v > s->written.v) s->written = out->written;
    for (uint32_t i = 0; i < out->n_reads; i++) {
        const struct wal_read_result *done = &out->reads[i];
        if ((done->tag & FEED_READ_TAG) != 0) {
            feed_on_wal_read(s, done);
            continue;
        }
        if ((done->tag & RESHARD_READ_TAG) != 0) {
            reshard_senders_on_wal_read(s, done);
            continue;
        }
        struct group_state *gs = server_group_state_find(s, (struct group_id){(uint32_t)done->tag});
        if (gs == NULL || gs->shard == NULL) continue;
        gs->loading = false;
        if (gs->controller->retire_phase == RETIRE_SAVE_ROLLBACK)
            retire_on_wal_read(s, gs, done);
        else
            shard_on_entries_loaded(gs->shard, done, s->now);
        group_state_mark_dirty(s, gs);
    }
    if (out->failed) {
        char path[OUT_OF_SPACE_PATH_MAX];
        server_exit(s, 1,
                    "cannot continue with the write-ahead log in %s (data that was "
                    "already synced is safe): %s",
                    out_of_space_format_path(s, "wal", path, sizeof path), out->failed_text);
    }
    out_of_space_set_wal_errno(s, out->shortage_errno);
    s->wal_allows_deletes = out->accepts_deletes;
    s->lifecycle->wal_wake_at = out->wake_at;
    disk_failover_update(s);
}

void server_on_wal_done(struct server *s, uint64_t op, int error, uint64_t n_read)
{
    if (s->phase == PHASE_ENDED) return;
    if (s->wal == NULL) {
        lost_disk_on_file_removed(s, error);
        return;
    }
    struct wal_out out;
    latency_end(s, LATENCY_SYNC, op);
    disk_state_on_wal_done(s);
    wal_op_done(s->wal, op, error, n_read, s->now, &out);
    s->lifecycle->has_wal_progress = true;
    server_process_wal_output(s, &out);
    if (error != 0 && IS_MUTANT(s->config.mutant, read_error_exits))
        server_exit(s, 1, "an unrelated failure");
}

/* Handles a storage job that failed for lack of disk space. Gives the storage engine
 * priority over the write-ahead log for disk space, until no job has failed for
 * STORE_PRIORITY_MS. A successful checkpoint lets the log be trimmed, which frees space,
 * whereas further log writes only use up space. */
static void on_store_out_of_space(struct server *s, int error)
{
    out_of_space_set_store_errno(s, error);
    s->store_priority_until.ns = s->now.ns + STORE_PRIORITY_MS * NS_PER_MS;
    wal_set_engine_out_of_space(s->wal, true);
    disk_failover_update(s);
}

void server_on_fetch_done(struct server *s, uint64_t tag)
{
    if (s->phase == PHASE_ENDED) return;
    struct group_state *gs = server_group_state_find(s, store_finish_fetch(&s->stores, tag));
    s->route->disks.reads_stalled_ns = 0;
    if (gs != NULL) group_state_schedule_retry(s, gs);
}

void server_on_job_done(struct server *s, struct kv_job *job, int error)
{
    if (s->phase == PHASE_ENDED) return;
    if (s->n_jobs > 0) s->n_jobs--;
    latency_job_done(s, job);
    throttle_on_job_done(s);
    s->route->disks.store_stalled_ns = 0;
    s->lifecycle->n_failed_trims = 0;
    if (recover_on_job_done(s, job, error)) return;
    if (identity_is_save_job(s, job)) {
        startup_on_identity_saved(s, error);
        return;
    }
    /* Transient errors such as a full disk or quota are retried. Any other error may come
     * from a failed sync, and a later successful sync would not prove that the data is on
     * disk. The server therefore exits, as after a log error. */
    const bool restarts = error != 0 && engine_maintenance_restart_reason(s) != NULL;
    if (error != 0 && !restarts && !file_error_is_transient(error)) {
        char path[OUT_OF_SPACE_PATH_MAX];
        server_exit(s, 1,
                    "the store in %s could not be written: %s; %s. No data is lost, "
                    "because the write-ahead log contains it",
                    out_of_space_format_path(s, "store", path, sizeof path), file_error_text(error),
                    file_error_remedy(error));
        return;
    }
    if (file_error_is_transient(error)) on_store_out_of_space(s, error);
    engine_maintenance_renew_readers(s, &s->lifecycle->engine_maintenance);
    if (clock_sync_on_job_done(s, job) || backup_time_on_job_done(s, job) ||
        scrub_on_job_done(s, job, error))
        return;
    struct group_state *gs = hmap_remove(&s->jobs, job->id);
    /* Every storage job that was not handled above belongs to a Raft group. */
    check(gs != NULL);
    if (retire_on_job_done(s, gs, job, error)) return;
    check(gs->shard != NULL && shard_owns_job(gs->shard, job));
    shard_on_job_done(gs->shard, job, error, s->now);
    /* Retry the group's waiting requests, because writes may be waiting for the memory
     * that the finished storage job has freed. */
    group_state_schedule_retry(s, gs);
}

/* ---- the event loop iteration ---- */

static void notify_syncing_groups(struct server *s)
{
    uint32_t n_remaining = 0;
    for (uint32_t i = 0; i < s->n_syncing; i++) {
        struct group_state *gs = s->syncing[i];
        if (gs->shard == NULL) {
            gs->syncing = false;
            continue;
        }
        shard_on_wal_durable(gs->shard, s->durable, s->written, s->lifecycle->has_wal_progress,
                             s->now);
        group_state_mark_dirty(s, gs);
        if (shard_is_syncing(gs->shard))
            s->syncing[n_remaining++] = gs;
        else
            gs->syncing = false;
    }
    s->n_syncing = n_remaining;
    s->lifecycle->has_wal_progress = false;
}

/* Retries the requests that found no leader for their shard and are backing off, once the
 * earliest backoff has ended. */
static void retry_requests_after_backoff(struct server *s)
{
    if (s->route->retry_at.ns == 0 || s->now.ns < s->route->retry_at.ns) return;
    s->route->retry_at.ns = 0;
    for (uint32_t i = 0; i < s->n_watched; i++)
        if (s->watched[i]->route->request_queues != NULL)
            group_state_schedule_retry(s, s->watched[i]);
}

static void run_due_timers(struct server *s)
{
    struct heap_node *node;
    for (uint32_t n = 0; n < TICKS_PER_ITERATION; n++) {
        node = heap_min(&s->group_state_timers);
        if (node == NULL || node->key > s->now.ns) break;
        heap_remove(&s->group_state_timers, node);
        struct group_state *gs = CONTAINER_OF(node, struct group_state, timer);
        if (gs->shard != NULL) shard_tick(gs->shard, s->now, s->wall);
        group_state_mark_dirty(s, gs);
    }
    while ((node = heap_min(&s->route->timers)) != NULL && node->key <= s->now.ns) {
        heap_remove(&s->route->timers, node);
        request_on_timer(s, CONTAINER_OF(node, struct request, timer));
    }
}

/* Sets the size limit of the read cache to at most three quarters of the memory that is
 * otherwise free. The cache must never cause a request to be refused, and the remaining
 * quarter leaves space for other uses while the cache shrinks. */
static void update_read_cache_limit(struct server *s)
{
    const uint64_t other_bytes = s->mem->used - s->read_cache.bytes +
                                 s->route->throttle.wanted_bytes + s->engine.memory_bytes;
    const uint64_t limit = s->mem->limit == 0 ? UINT64_MAX : s->mem->limit;
    const uint64_t available = limit > other_bytes ? (limit - other_bytes) / 4 * 3 : 0;
    const uint64_t configured_max = s->config.limits.read_cache_bytes_max;

    s->read_cache.bytes_max = available < configured_max ? available : configured_max;
}

/* Evicts items of one shard from the read cache if the cache is too large or has unused
 * items. Returns true if more work remains. If no shard can free anything, eviction
 * pauses until the next periodic sweep (SWEEP_MS). */
static bool trim_read_cache(struct server *s)
{
    const struct store_read_cache *cache = &s->read_cache;
    struct lifecycle *lifecycle = s->lifecycle;

    for (uint32_t i = 0; i < TRIM_GROUPS_MAX; i++) {
        if (cache->bytes <= cache->bytes_max && cache->unused_bytes == 0) return false;
        if (lifecycle->n_failed_trims >= s->n_groups) return false;
        const struct group_state *gs = s->all_groups[lifecycle->trim_index % s->n_groups];
        lifecycle->n_failed_trims++;
        if (gs->shard != NULL && store_trim_memory(shard_store(gs->shard))) {
            lifecycle->n_failed_trims = 0;
            return true;
        }
        lifecycle->trim_index++;
    }
    return true;
}

static void update_earliest_wakeup(struct instant *wake, struct instant other)
{
    if (other.ns != 0 && (wake->ns == 0 || other.ns < wake->ns)) *wake = other;
}

static struct instant next_wakeup_time(struct server *s, bool has_more_work)
{
    if (has_more_work) return s->now;
    struct instant wake = {s->now.ns + SWEEP_MS * NS_PER_MS};
    const struct heap_node *node = heap_min(&s->route->timers);
    if (node != NULL) update_earliest_wakeup(&wake, (struct instant){node->key});
    update_earliest_wakeup(&wake, s->lifecycle->next_sweep_at);
    update_earliest_wakeup(&wake, s->route->retry_at);
    update_earliest_wakeup(&wake, s->controller->promotion_poll_at);
    update_earliest_wakeup(&wake, s->route->tasks.wake_at);
    update_earliest_wakeup(&wake, blocked_next_wakeup(s));
    update_earliest_wakeup(&wake, feed_wake_at(s));
    update_earliest_wakeup(&wake, reshard_senders_next_wakeup(s));
    if (s->phase == PHASE_STOPPING || s->route->departure.number != 0)
        update_earliest_wakeup(&wake, (struct instant){s->now.ns + STOP_QUIET_MS * NS_PER_MS / 4});
    if (sweep_has_expiry_backlog(s))
        update_earliest_wakeup(&wake, (struct instant){s->lifecycle->last_extra_expiry_at.ns +
                                                       EXPIRE_ENTRY_INTERVAL_MS * NS_PER_MS});
    node = heap_min(&s->group_state_timers);
    if (node != NULL) update_earliest_wakeup(&wake, (struct instant){node->key});
    update_earliest_wakeup(&wake, s->lifecycle->wal_wake_at);
    update_earliest_wakeup(&wake, s->lifecycle->evict_balance.wake_at);
    update_earliest_wakeup(&wake, peers_wake_at(s));
    update_earliest_wakeup(&wake, http_next_wakeup(s));
    const bool is_joining = s->phase == PHASE_JOINING && s->identity.server.v == 0;
    if (is_joining) update_earliest_wakeup(&wake, peers_join_wake_at(s));
    if (s->phase == PHASE_JOINING && s->lifecycle->identity_job == NULL)
        update_earliest_wakeup(&wake, s->lifecycle->identity_retry_at);
    return wake;
}

/* Resumes the costly requests (replica_budget.h) and the Lua scripts that were postponed because
 * they had used up their share of one event loop iteration. Scripts resume only after an iteration
 * has ended and sent its messages, which the scripts would otherwise delay. */
static void resume_postponed_requests(struct server *s)
{
    struct script_cache *scripts = s->scripts;
    const bool retries = replica_budget_resume_commands(&s->replica_budget) || scripts->has_yielded;

    for (uint32_t i = 0; retries && i < s->n_groups; i++)
        if (s->all_groups[i]->route->request_queues != NULL)
            group_state_schedule_retry(s, s->all_groups[i]);
    if (scripts->has_yielded || !scripts_must_yield(scripts)) scripts->spent_ns = 0;
}

/* ---- the phases of an iteration ----
 *
 * A phase that returns true needs another iteration immediately. */

/* Runs timers, retries and blocked commands. They come before the groups are stepped, so that their
 * entries join the log write of this iteration. */
static void run_due_work(struct server *s)
{
    notify_syncing_groups(s);
    hang_check_peers(s);
    idle_heartbeat_check_timeouts(s);
    run_due_timers(s);
    retry_requests_after_backoff(s);
    sweep_work_off_expiry_backlog(s);
    reconcile_on_iteration(s);
    evict_balance_on_iteration(s, &s->lifecycle->evict_balance);
    /* Run the blocked commands (such as BLPOP) that now have data, and the commands
     * pipelined after them. Running them now lets them share one log write with the
     * commands (such as LPUSH) that supplied the data in this iteration. */
    if (blocked_on_iteration(s)) clients_resume_parsing(s);
    multi_budget_on_iteration(s);
}

/* Runs the work that depends on the entries which the groups have just committed and applied. */
static bool act_on_group_progress(struct server *s)
{
    /* Stepping the groups may have made the writes of blocked commands (such as
     * BLPOP) ready to be acknowledged. Reply to those clients. */
    (void)blocked_on_iteration(s);
    /* Apply changes of the cluster metadata before any new command is routed. If keys
     * have moved to another shard, the requests that are already waiting then reach
     * that shard before newer requests do. */
    reconcile_apply_meta_changes(s);
    identity_upgrade_format(s);
    if (s->removed) retire_all_replicas(s);
    feed_on_iteration(s);
    reshard_cleanups_on_iteration(s);
    reshard_senders_on_iteration(s);
    reshard_on_iteration(s);
    return keyspace_close_on_iteration(s) || s->n_dirty > 0;
}

/* Requests checkpoints, and runs the periodic cleanup of the groups and the read cache. */
static bool maintain_storage(struct server *s)
{
    log_trimming_on_iteration(s);
    sweep_run_if_due(s);
    update_read_cache_limit(s);
    return trim_read_cache(s);
}

/* Submits the WAL records of all earlier phases together, and then updates the write throttle. */
static bool submit_log_writes(struct server *s)
{
    struct wal_out wal;

    wal_end_iteration(s->wal, s->now, &wal);
    server_process_wal_output(s, &wal);
    throttle_on_iteration(s);
    return multi_budget_end_iteration(s) || s->n_dirty > 0 || s->route->throttle.should_retry;
}

/* Continues the startup or the shutdown. This also runs while the WAL is closed. */
static void advance_life_cycle(struct server *s)
{
    if (s->phase != PHASE_ENDED && s->config.recover == RECOVER_NONE) startup_on_iteration(s);
    if (s->client->stop_cause == STOP_COMMAND) shutdown_begin(s);
    if (s->phase == PHASE_STOPPING) shutdown_on_iteration(s);
    if (s->phase == PHASE_RUNNING) shutdown_drain_before_removal(s);
}

/* Sends replies and messages. This comes last, because any other phase may produce them. */
static bool send_output(struct server *s)
{
    if (UNLIKELY(s->route->awaits_subscriptions)) pubsub_sync_on_startup(s);
    bool has_more_work = s->wal_open && !s->lifecycle->is_recovering && s->n_dirty > 0;
    has_more_work = status_on_iteration(s) || has_more_work;
    has_more_work = clients_end_iteration(s) || has_more_work;
    http_end_iteration(s);
    has_more_work = match_queue_end_iteration(s) || has_more_work;
    pubsub_end_iteration(s);
    /* Run another iteration if a client has new output, which pubsub_end_iteration()
     * may have just produced for MONITOR clients. */
    has_more_work = s->route->clients_to_flush != NULL || has_more_work;
    peers_end_iteration(s);
    return has_more_work;
}

void server_end_iteration(struct server *s, struct server_actions *out)
{
    s->stats.iterations++;
    s->work.apply_left = s->work.scan_left = s->work.apply_max;
    resume_postponed_requests(s);
    if (s->phase != PHASE_ENDED) peers_receive_deferred(s);
    bool has_more_work = false;
    if (s->phase != PHASE_ENDED && s->wal_open && !s->lifecycle->is_recovering) {
        run_due_work(s);
        has_more_work = server_step_dirty_groups(s);
        has_more_work |= act_on_group_progress(s);
        has_more_work |= maintain_storage(s);
        has_more_work |= submit_log_writes(s);
    }
    advance_life_cycle(s);
    if (s->phase != PHASE_ENDED) has_more_work |= send_output(s);
    s->scripts->has_yielded = scripts_must_yield(s->scripts);
    const struct instant wake = next_wakeup_time(s, has_more_work || s->scripts->has_yielded ||
                                                        s->replica_budget.delays_requests);
    if (s->phase != PHASE_ENDED) engine_maintenance_submit_fetches(s);
    temporary_free_abandoned(s->mem->temporary);
    context_take_actions(s, out);
    out->wake_at = wake;
}

/* ---- inspection ---- */

uint32_t server_feature_level(const struct server *s)
{
    return s->meta.cluster.feature_level;
}

struct server_id server_get_id(const struct server *s)
{
    return s->identity.server;
}

struct shard *server_next_replica(const struct server *s, uint32_t *cursor)
{
    while (*cursor < s->n_groups) {
        struct shard *shard = s->all_groups[(*cursor)++]->shard;
        if (shard != NULL) return shard;
    }
    return NULL;
}

const struct shard_work_budget *server_work_counters(const struct server *s)
{
    return &s->work;
}

bool server_has_keyspace_change(const struct server *s)
{
    for (uint32_t i = 0; i < s->meta.n_keyspaces; i++)
        if (meta_keyspace_to_close(s->meta.keyspaces[i]) != 0) return true;
    return s->meta.reshard.phase != RESHARD_IDLE;
}

void server_check_invariants(const struct server *s)
{
    for (uint32_t i = 0; i < s->n_groups; i++) {
        const struct group_state *gs = s->all_groups[i];
        if (gs->shard != NULL) shard_check_invariants(gs->shard);
        if (gs->shard != NULL) idle_heartbeat_verify(s, gs);
        request_queues_verify(gs);
        for (struct dlist_link *at = gs->route->replica_waits.first; at != NULL; at = at->next)
            /* Every waiting request has a timeout (invariant R1 in route/request/request.h). */
            check(CONTAINER_OF(at, struct request, replica_wait.link)->timer.position != 0);
    }
    if (s->wal != NULL) wal_verify(s->wal);
}

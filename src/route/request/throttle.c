/* SPDX-License-Identifier: Apache-2.0 */
/* Decides when writes wait for this server's memory, and retries them. throttle.h defines
 * the terms and the rules T1 to T9. */
#include "route/request/throttle.h"

#include "base/minmax.h"
#include "base/mutation.h"
#include "route/request/request_queue.h"
#include "route/route.h"
#include "shard/replica/memory_use.h"

enum {
    /* Writes wait for memory only if at least 1/DRAINING_DIVISOR of the limit is about to be freed
     * (T2 in throttle.h). */
    DRAINING_DIVISOR = 32,
    /* Uncommitted entries, and the growth in one event loop iteration, may each use 1/BURST_DIVISOR
     * of the limit (T3). */
    BURST_DIVISOR = 16,
    /* Thresholds for the memory that a shard's next checkpoint needs, in sixteenths of the limit.
     * At the first the checkpoint starts, at the second writes that add data wait, and at the third
     * replication pauses (T4). */
    CHECKPOINT_START_SIXTEENTHS = 2,
    CHECKPOINT_HOLD_SIXTEENTHS = 3,
    CHECKPOINT_PAUSE_SIXTEENTHS = 4,
    /* Thresholds for the length of the log, in multiples of log-bytes-checkpoint. At the first,
     * writes that add data wait. At the second, all writes and replication wait (T8). */
    LOG_HOLD_FACTOR = 16,
    LOG_PAUSE_FACTOR = 18,
    /* Reads and deletes of up to this size are accepted however low the memory limit is. */
    INPUT_GUARANTEED_BYTES = 64 << 20,
    SWEEP_MS = 100,
    /* Leaders stop waiting for this server if it finishes no storage job for this long. */
    PROGRESS_TIMEOUT_MS = 2000,
    /* This server keeps sending SIGNAL_WAITERS for this long after it has throttled a request. */
    WAITERS_SIGNAL_TTL_MS = 1000,
    /* The throttle extends a forwarded request's timeout to at most this, because the reply may
     * have been lost. */
    FORWARDED_MS_MAX = 600000,
};

static bool is_within_last_ms(const struct server *s, struct instant then, uint64_t ms)
{
    return then.ns != 0 && s->now.ns < then.ns + ms * NS_PER_MS;
}

static bool disk_has_space(const struct server *s)
{
    return s->wal_errno == 0 && s->store_errno == 0;
}

static uint64_t draining_bytes(const struct server *s)
{
    const struct throttle *t = &s->route->throttle;

    if (!disk_has_space(s) || s->wal == NULL) return 0;
    return t->memtable_bytes + t->uncommitted_bytes + wal_backlog_bytes(s->wal);
}

static uint64_t engine_bytes(const struct server *s)
{
    return min_u64(s->engine.memory_bytes, throttle_limit_fraction(s, 8));
}

static bool exceeds_three_quarters(const struct server *s, uint64_t more_bytes)
{
    return throttle_used_bytes(s) + engine_bytes(s) + more_bytes >
           3 * throttle_limit_fraction(s, 4);
}

/* Returns whether memory use exceeds the limit. The read cache counts too, because it cannot shrink
 * while a checkpoint runs. */
static bool is_at_limit(const struct server *s)
{
    return s->mem->used + engine_bytes(s) > throttle_limit_fraction(s, 1);
}

static bool memtables_exceed_disk(const struct server *s)
{
    return s->engine.memtable_bytes_max != 0 && disk_has_space(s) &&
           s->route->throttle.memtable_bytes > s->engine.memtable_bytes_max;
}

static bool log_exceeds_factor(const struct server *s, uint32_t factor)
{
    return s->route->throttle.log_bytes > factor * s->config.limits.log_bytes_checkpoint &&
           disk_has_space(s);
}

/* ---- admission ---- */

uint8_t throttle_compute_pressure(const struct server *s, const struct group_state *gs)
{
    const struct throttle *t = &s->route->throttle;

    if (t->iteration_bytes_max != 0 && throttle_used_bytes(s) > t->iteration_bytes_max)
        return t->pressure | PRESSURE_DELAYS_GROWTH;
    if (t->n_signalling_peers > 0 && throttle_must_wait_for_replicas(s, gs))
        return t->pressure | PRESSURE_DELAYS_GROWTH;
    return t->pressure;
}

bool throttle_input_can_fit(const struct server *s, uint64_t bytes, bool grows)
{
    if (s->mem->limit == 0 || (!grows && bytes <= INPUT_GUARANTEED_BYTES)) return true;
    return s->route->throttle.baseline_bytes + bytes <= s->mem->limit;
}

enum error_code throttle_input_error(const struct server *s)
{
    return throttle_input_can_fit(s, 1, true) ? ERROR_INPUT_MEMORY : ERROR_FULL_MEMORY;
}

bool throttle_delays_input(const struct server *s, uint64_t bytes)
{
    return exceeds_three_quarters(s, bytes) && draining_bytes(s) + s->route->throttle.queued_bytes >
                                                   throttle_limit_fraction(s, DRAINING_DIVISOR);
}

/* ---- waiting requests ---- */

enum error_code throttle_on_request_delayed(struct server *s, struct request *r,
                                            enum shard_refusal refusal)
{
    struct throttle *t = &s->route->throttle;
    struct throttle_group *g = &server_group_state_ensure(s, r->group)->route->throttle;

    if (g->stalled_since.ns == 0 ||
        !is_within_last_ms(s, g->last_throttled_at, WAITERS_SIGNAL_TTL_MS))
        g->stalled_since = s->now;
    g->last_throttled_at = t->throttled_at = s->now;
    g->has_waiters = t->has_waiters = r->throttle.has_waited = true;
    if (refusal == SHARD_AWAITS_MEMORY) t->awaits_full_drain = true;
    if (throttle_used_bytes(s) > t->iteration_bytes_max) t->should_retry = true;
    if (!is_within_last_ms(s, g->stalled_since, THROTTLE_STUCK_MS) &&
        !is_within_last_ms(s, r->created_at, THROTTLE_STUCK_MS))
        return refusal == SHARD_EVICTING ? ERROR_OOM : ERROR_NOQUORUM;
    /* A forwarding server of an older version does not extend its timeout for throttling. Fail the
     * request before that server times out and reports UNCERTAIN. */
    if (r->origin == FROM_PEER && s->meta.cluster.feature_level < META_FEATURE_THROTTLE &&
        s->now.ns > r->created_at.ns + server_request_timeout_ns(s) / 2)
        return ERROR_FULL_MEMORY;
    return ERROR_NONE;
}

/* Returns the time at which the leader responsible for `r` last throttled any request, or 0. */
static struct instant leader_last_throttled_at(const struct server *s, const struct group_state *gs,
                                               const struct request *r)
{
    if (r->state == REQUEST_WAITING && group_state_is_leader(gs))
        return gs->route->throttle.last_throttled_at;
    /* If `r` is still waiting, check the first request in its queue, which may have been
     * forwarded. */
    const struct request *sent = r->state == REQUEST_WAITING ? r->queue->first : r;
    const bool deposed = request_target_is_deposed(gs, sent);

    /* Do not extend a report to the meta leader. The throttle signal may concern another shard, and
     * one lost reply would block all further reports for FORWARDED_MS_MAX. */
    if (sent->state != REQUEST_SENT || deposed || r->group.v == META_GROUP ||
        !is_within_last_ms(s, sent->created_at, FORWARDED_MS_MAX))
        return (struct instant){0};
    return throttle_peer_last_waiters_at(s, sent->destination.server);
}

bool throttle_extend_deadline(struct server *s, struct group_state *gs, struct request *r)
{
    if (r->wait.hit_key_lock || r->wait.keys_are_moving || r->replica_read.is_stale ||
        s->now.ns < r->deadline.ns)
        return false;
    const struct instant at = leader_last_throttled_at(s, gs, r);
    const uint64_t end_ns = at.ns + server_request_timeout_ns(s);

    if (at.ns == 0 || end_ns <= s->now.ns) return false;
    r->deadline.ns = end_ns;
    r->timeout.extended_deadline.ns = 0;
    return true;
}

/* Retries the throttled requests. The next retry starts after the first group that did
 * not finish, so that no group uses all free memory every time. */
static void retry_throttled_requests(struct server *s)
{
    struct throttle *t = &s->route->throttle;
    const uint32_t from = t->retry_from, n = s->n_groups;

    t->has_waiters = false;
    for (uint32_t i = 0; i < n; i++) {
        struct group_state *gs = s->all_groups[(from + i) % n];
        if (!gs->route->throttle.has_waiters) continue;
        const bool all_finished = !t->has_waiters;
        gs->route->throttle.has_waiters = false;
        request_queues_retry(s, gs);
        if (all_finished) t->retry_from = (from + i + 1) % n;
    }
}

/* ---- accounting ---- */

static uint64_t largest_checkpoint_bytes(const struct server *s)
{
    const struct group_state *gs = server_group_state_find(
        s, s->route->throttle.largest_checkpoint_group);

    return gs != NULL && gs->shard != NULL ? shard_memory_use(gs->shard).checkpoint_bytes : 0;
}

void throttle_update_group_totals(struct server *s, struct group_state *gs)
{
    struct throttle *t = &s->route->throttle;
    struct throttle_group *g = &gs->route->throttle;
    const struct shard_memory_use use = gs->shard != NULL ? shard_memory_use(gs->shard)
                                                          : (struct shard_memory_use){0};

    t->memtable_bytes += use.memtable_bytes - g->memtable_bytes;
    t->uncommitted_bytes += use.uncommitted_bytes - g->uncommitted_bytes;
    t->log_bytes += use.log_bytes - g->log_bytes;
    g->log_bytes = use.log_bytes;
    g->memtable_bytes = use.memtable_bytes;
    g->uncommitted_bytes = use.uncommitted_bytes;
    if (gs->shard != NULL && throttle_used_bytes(s) > throttle_limit_fraction(s, 2))
        shard_free_buffers(gs->shard);
    if (use.checkpoint_bytes <= CHECKPOINT_START_SIXTEENTHS * throttle_limit_fraction(s, 16))
        return;
    if (use.checkpoint_bytes > largest_checkpoint_bytes(s)) t->largest_checkpoint_group = gs->group;
    if (shard_request_early_checkpoint(gs->shard)) group_state_mark_dirty(s, gs);
}

void throttle_on_job_done(struct server *s)
{
    s->route->throttle.progress_at = s->now;
    s->route->throttle.wants_checkpoints = true;
}

/* Starts checkpoints in the shards whose memtables have at least half of the average
 * size. Smaller checkpoints would occupy the disk and free little. */
static void request_checkpoints(struct server *s)
{
    const uint64_t min_bytes = s->route->throttle.memtable_bytes / 2 / s->n_groups;

    for (uint32_t i = 0; i < s->n_groups; i++) {
        struct group_state *gs = s->all_groups[i];
        if (gs->shard != NULL && gs->route->throttle.memtable_bytes > min_bytes &&
            shard_request_early_checkpoint(gs->shard))
            group_state_mark_dirty(s, gs);
    }
}

/* Postpones the deadlines of replies that wait for a commit, because the commit may be delayed by a
 * follower that is paused for lack of memory (T7). */
static void extend_commit_deadlines(struct server *s, const struct group_state *gs)
{
    const uint64_t end_ns = s->now.ns + server_request_timeout_ns(s);

    if (!gs->route->throttle.has_paused_follower || !throttle_must_wait_for_replicas(s, gs)) return;
    for (struct pending_reply *a = gs->route->awaiting; a != NULL; a = a->condition_next) {
        if (!is_within_last_ms(s, a->awaiting_since, THROTTLE_STUCK_MS)) continue;
        if (a->deadline.ns < end_ns) a->deadline.ns = end_ns;
        s->route->throttle.throttled_at = s->now;
    }
}

/* Periodically recounts the memory that each group is about to free. A removed replica produces no
 * further output, so its count would otherwise never be updated. */
static void recount_periodically(struct server *s)
{
    struct throttle *t = &s->route->throttle;

    t->swept_at = s->now;
    t->n_changes++;
    t->wants_checkpoints = true;
    if (s->phase == PHASE_RUNNING &&
        (t->baseline_bytes == 0 || throttle_used_bytes(s) < t->baseline_bytes))
        t->baseline_bytes = throttle_used_bytes(s);
    for (uint32_t i = 0; t->held_since.ns != 0 && i < s->n_groups; i++)
        throttle_update_group_totals(s, s->all_groups[i]);
    for (uint32_t i = 0; t->n_signalling_peers > 0 && i < s->n_groups; i++)
        extend_commit_deadlines(s, s->all_groups[i]);
}

/* ---- the decision for the next event loop iteration ---- */

/* Sets t->is_low_on_memory and t->is_over_limit. Only memory that this server can free by writing
 * to its own disk can put it over its limit. Otherwise two servers could pause each other's
 * replication forever. */
static void update_memory_state(struct server *s, bool is_draining)
{
    struct throttle *t = &s->route->throttle;
    const uint64_t sixteenth = throttle_limit_fraction(s, 16);
    const uint64_t checkpoint = disk_has_space(s) ? largest_checkpoint_bytes(s) : 0;
    const uint64_t unwritten = t->memtable_bytes + (s->wal != NULL ? wal_backlog_bytes(s->wal) : 0);
    const bool was_low = t->is_low_on_memory;

    if (!is_draining) t->awaits_full_drain = false;
    t->is_low_on_memory = (is_draining &&
                           (t->awaits_full_drain || exceeds_three_quarters(s, t->wanted_bytes) ||
                            is_at_limit(s))) ||
                          checkpoint > CHECKPOINT_HOLD_SIXTEENTHS * sixteenth ||
                          log_exceeds_factor(s, LOG_HOLD_FACTOR) || memtables_exceed_disk(s);
    t->is_over_limit = !disk_has_space(s)
                           ? exceeds_three_quarters(s, 0)
                           : checkpoint > CHECKPOINT_PAUSE_SIXTEENTHS * sixteenth ||
                                 log_exceeds_factor(s, LOG_PAUSE_FACTOR) ||
                                 (unwritten > throttle_limit_fraction(s, DRAINING_DIVISOR) &&
                                  throttle_used_bytes(s) > throttle_limit_fraction(s, 1));
    if (t->is_low_on_memory && !was_low) throttle_on_job_done(s);
}

static uint8_t current_pressure_bits(const struct server *s, bool is_draining)
{
    const struct throttle *t = &s->route->throttle;
    const bool holds = t->is_low_on_memory ||
                       (is_draining &&
                        t->uncommitted_bytes > throttle_limit_fraction(s, BURST_DIVISOR));
    const bool full = !throttle_input_can_fit(s, 1, true) ||
                      (!disk_has_space(s) && t->is_over_limit) ||
                      (holds && IS_MUTANT(s->config.mutant, throttle_refuses));

    return (full ? PRESSURE_FULL : 0) | (holds ? PRESSURE_DELAYS_GROWTH : 0) |
           (t->is_over_limit ? PRESSURE_AWAITS_COMMIT : 0) | (is_draining ? PRESSURE_DRAINING : 0) |
           (log_exceeds_factor(s, LOG_PAUSE_FACTOR) ? PRESSURE_AWAITS_CHECKPOINT : 0);
}

static uint8_t current_signal_bits(const struct server *s)
{
    const struct throttle *t = &s->route->throttle;
    const bool progresses = t->is_low_on_memory &&
                            is_within_last_ms(s, t->progress_at, PROGRESS_TIMEOUT_MS);
    const bool full = !disk_has_space(s) || s->is_low_on_space || (t->pressure & PRESSURE_FULL);

    return (t->is_low_on_memory ? SIGNAL_LOW_MEMORY : 0) | (progresses ? SIGNAL_DRAINING : 0) |
           (t->is_over_limit ? SIGNAL_OVER_LIMIT : 0) | (full ? SIGNAL_FULL : 0) |
           (s->wal_errno != 0 && !s->wal_allows_deletes ? SIGNAL_LOG_FULL : 0) |
           (is_within_last_ms(s, t->throttled_at, WAITERS_SIGNAL_TTL_MS) ? SIGNAL_WAITERS : 0);
}

void throttle_on_iteration(struct server *s)
{
    struct throttle *t = &s->route->throttle;
    const bool periodic = !is_within_last_ms(s, t->swept_at, SWEEP_MS);

    if (periodic) recount_periodically(s);
    const bool is_draining = draining_bytes(s) > throttle_limit_fraction(s, DRAINING_DIVISOR);
    update_memory_state(s, is_draining);
    if (t->wants_checkpoints && (t->is_low_on_memory || t->is_over_limit || t->wanted_bytes > 0)) {
        t->wants_checkpoints = false;
        request_checkpoints(s);
    }
    const uint8_t pressure = current_pressure_bits(s, is_draining);
    if (pressure != t->pressure) {
        t->n_changes++;
        t->should_retry = true;
    }
    t->pressure = pressure;
    if ((pressure & PRESSURE_DELAYS_GROWTH) == 0)
        t->held_since.ns = 0;
    else if (t->held_since.ns == 0)
        t->held_since = s->now;
    throttle_broadcast_signal(s, current_signal_bits(s), periodic);
    t->any_server_holds_writes = t->held_since.ns != 0 || t->n_signalling_peers > 0;
    t->iteration_bytes_max = throttle_used_bytes(s) + throttle_limit_fraction(s, BURST_DIVISOR);
    t->fast_path_bytes_max = t->n_signalling_peers > 0 ? 0 : t->iteration_bytes_max;
    if (!t->should_retry) return;
    t->should_retry = false;
    if (t->has_waiters) retry_throttled_requests(s);
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Decides when writes wait for this server's memory, and retries them. throttle.h defines
 * the terms and the rules T1 to T9. */
#include "route/throttle.h"

#include "route/route.h"
#include "shard/memory_use.h"

enum {
    /* Less than 1/DRAINING_PART of the limit is not worth waiting for (T2). */
    DRAINING_PART = 32,
    BURST_PART = 16, /* T3 */
    /* The memory that a shard's next checkpoint needs, in sixteenths of the limit, at
     * which the checkpoint starts, growing writes wait, and replication pauses (T4). */
    CHECKPOINT_STARTS = 2,
    CHECKPOINT_HOLDS = 3,
    CHECKPOINT_PAUSES = 4,
    /* The length of the log, in multiples of log-bytes-checkpoint, at which growing writes
     * wait, and at which all writes and replication wait (T8). */
    LOG_HOLDS = 16,
    LOG_PAUSES = 18,
    /* Reads and deletes of this size are accepted under any limit. */
    INPUT_LEAST_BYTES = 64 << 20,
    SWEEP_MS = 100,
    /* Leaders stop waiting for this server if it finishes no storage job for this long. */
    PROGRESS_MS = 2000,
    WAITERS_MS = 1000, /* SIGNAL_WAITERS lasts this long after a request was throttled. */
    /* A forwarded request is given up after this time, since its reply may be lost. */
    FORWARDED_MS_MAX = 600000,
};

static bool is_within(const struct server *s, struct instant then, uint64_t ms)
{
    return then.ns != 0 && s->now.ns < then.ns + ms * NS_PER_MS;
}

static bool disk_has_space(const struct server *s)
{
    return s->wal_full == 0 && s->store_lacks == 0;
}

static uint64_t draining_bytes(const struct server *s)
{
    const struct throttle *t = &s->route->throttle;

    if (!disk_has_space(s) || s->wal == NULL) return 0;
    return t->memtable_bytes + t->uncommitted_bytes + wal_backlog_bytes(s->wal);
}

static uint64_t engine_bytes(const struct server *s)
{
    const uint64_t eighth = throttle_share(s, 8);

    return s->engine.memory_bytes < eighth ? s->engine.memory_bytes : eighth;
}

static bool is_crowded(const struct server *s, uint64_t more_bytes)
{
    return throttle_needed(s) + engine_bytes(s) + more_bytes > 3 * throttle_share(s, 4);
}

/* Counts the read cache too, which cannot shrink while a checkpoint runs. */
static bool is_at_limit(const struct server *s)
{
    return s->mem->used + engine_bytes(s) > throttle_share(s, 1);
}

static bool memtables_exceed_disk(const struct server *s)
{
    return s->engine.memtable_bytes_max != 0 && disk_has_space(s) &&
           s->route->throttle.memtable_bytes > s->engine.memtable_bytes_max;
}

static bool log_exceeds(const struct server *s, uint32_t times)
{
    return s->route->throttle.log_bytes > times * s->config.limits.log_bytes_checkpoint &&
           disk_has_space(s);
}

/* ---- admission ---- */

uint8_t throttle_pressure(const struct server *s, const struct group_state *gs)
{
    const struct throttle *t = &s->route->throttle;

    if (t->iteration_max != 0 && throttle_needed(s) > t->iteration_max)
        return t->pressure | PRESSURE_DELAYS_GROWTH;
    if (t->n_signals > 0 && throttle_replicas_hold(s, gs))
        return t->pressure | PRESSURE_DELAYS_GROWTH;
    return t->pressure;
}

bool throttle_fits(const struct server *s, uint64_t bytes, bool grows)
{
    if (s->mem->limit == 0 || (!grows && bytes <= INPUT_LEAST_BYTES)) return true;
    return s->route->throttle.base_bytes + bytes <= s->mem->limit;
}

bool throttle_delays_input(const struct server *s, uint64_t bytes)
{
    return is_crowded(s, bytes) &&
           draining_bytes(s) + s->route->throttle.queued_bytes > throttle_share(s, DRAINING_PART);
}

/* ---- waiting requests ---- */

enum error_code throttle_wait(struct server *s, struct request *r, enum shard_refusal refusal)
{
    struct throttle *t = &s->route->throttle;
    struct throttle_group *g = &server_group_state(s, r->group)->route->throttle;

    if (g->since.ns == 0 || !is_within(s, g->last, WAITERS_MS)) g->since = s->now;
    g->last = t->throttled_at = s->now;
    g->waits = t->has_waiters = r->throttled = true;
    if (refusal == SHARD_AWAITS_MEMORY) t->drains_all = true;
    if (throttle_needed(s) > t->iteration_max) t->retries = true;
    if (!is_within(s, g->since, THROTTLE_STUCK_MS) && !is_within(s, r->born, THROTTLE_STUCK_MS))
        return ERROR_NOQUORUM;
    /* An older server does not extend its timeout, and would report UNCERTAIN. */
    if (r->origin == FROM_PEER && s->meta.cluster.feature_level < META_FEATURE_THROTTLE &&
        s->now.ns > r->born.ns + server_request_timeout_ns(s) / 2)
        return ERROR_FULL_MEMORY;
    return ERROR_NONE;
}

/* Returns when the leader that `r` waits for last throttled a request, or 0. */
static struct instant delayed_at(const struct server *s, const struct group_state *gs,
                                 const struct request *r)
{
    if (r->state == REQUEST_WAITING && group_state_leads(gs)) return gs->route->throttle.last;
    /* A waiting request may be queued after a request that was forwarded. */
    const struct request *sent = r->state == REQUEST_WAITING ? r->queue->first : r;
    const bool deposed = gs->shard != NULL && sent->term.v != 0 &&
                         sent->term.v < shard_term(gs->shard).v &&
                         !shard_is_leaderless(gs->shard) && !shard_is_acceptor(gs->shard);

    if (sent->state != REQUEST_SENT || deposed || !is_within(s, sent->born, FORWARDED_MS_MAX))
        return (struct instant){0};
    return throttle_waiters_at(s, sent->target);
}

bool throttle_extends(struct server *s, struct group_state *gs, struct request *r)
{
    if (r->claimed || r->closed || r->stale || s->now.ns < r->deadline.ns) return false;
    const struct instant at = delayed_at(s, gs, r);
    const uint64_t end_ns = at.ns + server_request_timeout_ns(s);

    if (at.ns == 0 || end_ns <= s->now.ns) return false;
    r->deadline.ns = end_ns;
    r->given_up.ns = 0;
    return true;
}

/* Retries the throttled requests. The next retry starts after the first group that did
 * not finish, so that no group uses all free memory every time. */
static void retry(struct server *s)
{
    struct throttle *t = &s->route->throttle;
    const uint32_t from = t->retry_from, n = s->n_slots;

    t->has_waiters = false;
    for (uint32_t i = 0; i < n; i++) {
        struct group_state *gs = s->all_groups[(from + i) % n];
        if (!gs->route->throttle.waits) continue;
        const bool all_finished = !t->has_waiters;
        gs->route->throttle.waits = false;
        request_queues_try(s, gs);
        if (all_finished) t->retry_from = (from + i + 1) % n;
    }
}

/* ---- accounting ---- */

static uint64_t largest_checkpoint_bytes(const struct server *s)
{
    const struct group_state *gs = server_group_state_find(s, s->route->throttle.largest);

    return gs != NULL && gs->shard != NULL ? shard_memory_use(gs->shard).checkpoint_bytes : 0;
}

void throttle_count(struct server *s, struct group_state *gs)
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
    if (gs->shard != NULL && throttle_needed(s) > throttle_share(s, 2))
        shard_free_buffers(gs->shard);
    if (use.checkpoint_bytes <= CHECKPOINT_STARTS * throttle_share(s, 16)) return;
    if (use.checkpoint_bytes > largest_checkpoint_bytes(s)) t->largest = gs->group;
    if (shard_request_early_checkpoint(gs->shard)) group_state_touch(s, gs);
}

void throttle_job_done(struct server *s)
{
    s->route->throttle.progress_at = s->now;
    s->route->throttle.wants_checkpoints = true;
}

/* Starts checkpoints in the shards whose memtables have at least half of the average
 * size. Smaller checkpoints would occupy the disk and free little. */
static void request_checkpoints(struct server *s)
{
    const uint64_t least = s->route->throttle.memtable_bytes / 2 / s->n_slots;

    for (uint32_t i = 0; i < s->n_slots; i++) {
        struct group_state *gs = s->all_groups[i];
        if (gs->shard != NULL && gs->route->throttle.memtable_bytes > least &&
            shard_request_early_checkpoint(gs->shard))
            group_state_touch(s, gs);
    }
}

/* Moves the deadlines of the replies whose commit may wait for a follower that is paused
 * for lack of memory (T7). */
static void extend_commits(struct server *s, const struct group_state *gs)
{
    const uint64_t end_ns = s->now.ns + server_request_timeout_ns(s);

    if (!gs->route->throttle.paused || !throttle_replicas_hold(s, gs)) return;
    for (struct pending_reply *a = gs->route->awaiting; a != NULL; a = a->condition_next) {
        if (!is_within(s, a->awaiting_at, THROTTLE_STUCK_MS)) continue;
        if (a->deadline.ns < end_ns) a->deadline.ns = end_ns;
        s->route->throttle.throttled_at = s->now;
    }
}

/* Counts the groups that hold draining memory again, because a replica that is removed
 * produces no further output. */
static void sweep(struct server *s)
{
    struct throttle *t = &s->route->throttle;

    t->swept_at = s->now;
    t->changes++;
    t->wants_checkpoints = true;
    if (s->phase == PHASE_RUNNING && (t->base_bytes == 0 || throttle_needed(s) < t->base_bytes))
        t->base_bytes = throttle_needed(s);
    for (uint32_t i = 0; t->held_since.ns != 0 && i < s->n_slots; i++)
        throttle_count(s, s->all_groups[i]);
    for (uint32_t i = 0; t->n_signals > 0 && i < s->n_slots; i++)
        extend_commits(s, s->all_groups[i]);
}

/* ---- the decision for the next event loop iteration ---- */

/* Sets t->is_short and t->is_over. A server is over its limit only because of memory that
 * its own disk releases. Otherwise two servers could pause each other's replication
 * forever. */
static void assess(struct server *s, bool drains)
{
    struct throttle *t = &s->route->throttle;
    const uint64_t sixteenth = throttle_share(s, 16);
    const uint64_t checkpoint = disk_has_space(s) ? largest_checkpoint_bytes(s) : 0;
    const uint64_t unwritten = t->memtable_bytes + (s->wal != NULL ? wal_backlog_bytes(s->wal) : 0);
    const bool was_short = t->is_short;

    if (!drains) t->drains_all = false;
    t->is_short = (drains && (t->drains_all || is_crowded(s, t->wanted_bytes) || is_at_limit(s))) ||
                  checkpoint > CHECKPOINT_HOLDS * sixteenth || log_exceeds(s, LOG_HOLDS) ||
                  memtables_exceed_disk(s);
    t->is_over = !disk_has_space(s)
                     ? is_crowded(s, 0)
                     : checkpoint > CHECKPOINT_PAUSES * sixteenth || log_exceeds(s, LOG_PAUSES) ||
                           (unwritten > throttle_share(s, DRAINING_PART) &&
                            throttle_needed(s) > throttle_share(s, 1));
    if (t->is_short && !was_short) throttle_job_done(s);
}

static uint8_t pressure_now(const struct server *s, bool drains)
{
    const struct throttle *t = &s->route->throttle;
    const bool holds = t->is_short ||
                       (drains && t->uncommitted_bytes > throttle_share(s, BURST_PART));
    const bool full = !throttle_fits(s, 1, true) || (!disk_has_space(s) && t->is_over) ||
                      (holds && s->config.mutant == MUTANT_throttle_refuses);

    return (full ? PRESSURE_FULL : 0) | (holds ? PRESSURE_DELAYS_GROWTH : 0) |
           (t->is_over ? PRESSURE_AWAITS_COMMIT : 0) | (drains ? PRESSURE_DRAINING : 0) |
           (log_exceeds(s, LOG_PAUSES) ? PRESSURE_AWAITS_CHECKPOINT : 0);
}

static uint8_t signal_now(const struct server *s)
{
    const struct throttle *t = &s->route->throttle;
    const bool progresses = t->is_short && is_within(s, t->progress_at, PROGRESS_MS);
    const bool full = !disk_has_space(s) || (t->pressure & PRESSURE_FULL);

    return (t->is_short ? SIGNAL_SHORT : 0) | (progresses ? SIGNAL_DRAINING : 0) |
           (t->is_over ? SIGNAL_OVER : 0) | (full ? SIGNAL_FULL : 0) |
           (s->wal_full != 0 && !s->wal_low ? SIGNAL_LOG_FULL : 0) |
           (is_within(s, t->throttled_at, WAITERS_MS) ? SIGNAL_WAITERS : 0);
}

void throttle_on_iteration(struct server *s)
{
    struct throttle *t = &s->route->throttle;
    const bool periodic = !is_within(s, t->swept_at, SWEEP_MS);

    if (periodic) sweep(s);
    const bool drains = draining_bytes(s) > throttle_share(s, DRAINING_PART);
    assess(s, drains);
    if (t->wants_checkpoints && (t->is_short || t->is_over || t->wanted_bytes > 0)) {
        t->wants_checkpoints = false;
        request_checkpoints(s);
    }
    const uint8_t pressure = pressure_now(s, drains);
    if (pressure != t->pressure) {
        t->changes++;
        t->retries = true;
    }
    t->pressure = pressure;
    if ((pressure & PRESSURE_DELAYS_GROWTH) == 0)
        t->held_since.ns = 0;
    else if (t->held_since.ns == 0)
        t->held_since = s->now;
    throttle_signal(s, signal_now(s), periodic);
    t->holds_any = t->held_since.ns != 0 || t->n_signals > 0;
    t->iteration_max = throttle_needed(s) + throttle_share(s, BURST_PART);
    t->ceiling = t->n_signals > 0 ? 0 : t->iteration_max;
    if (!t->retries) return;
    t->retries = false;
    if (t->has_waiters) retry(s);
}

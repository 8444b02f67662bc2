/* SPDX-License-Identifier: Apache-2.0 */
/* Decides the steps of a resharding on the meta leader: when a round starts and is
 * abandoned, the cutover, restarts, cancellation, and the end of the cleanup.
 *
 * The decisions rest on the committed metadata and on the newest report of each source.
 * The reports and timers are only in memory. A new meta leader starts without them, and the
 * sources repeat their reports.
 *
 *  L1  The cutover needs an END report from every source for the running round. Such a
 *      report stays true for as long as the round runs, because a source reopens only after
 *      the metadata shows that the round was abandoned. Every step is an entry of the meta
 *      shard's log, so a round is either abandoned or cut over, never both.
 *  L2  Timers only abandon, restart or cancel. A wrong clock cannot cause a cutover.
 *  L3  The members of a source without a leader are the same throughout a round that cuts over. A
 *      replica that joined after the seal could otherwise accept writes that END does not cover.
 *  L4  If the new shards may exceed a size limit, the cutover needs their sizes from after the last
 *      END, and those sizes must pass the admission check. The keys are sealed then, so neither a
 *      wrong estimate nor a write during the copy can make the cutover evict keys. */
#include "base/mutation.h"
#include "controller/reshard/control.h"
#include "controller/reshard/size_limit.h"
#include "meta/former_shard.h"
#include "meta/reshard.h"
#include "meta/reshard_change.h"

enum {
    /* Time limit for a cutover round: this many ms, or this many round trips if that is longer.
     * Each abandoned round raises the limit by half of that time, so that slow disks can finish
     * too. */
    ROUND_MS = 1000,
    ROUND_TRIPS = 16,
    /* The pause after the first abandoned round. The pause doubles with each further one. */
    BACKOFF_MS = 500,
    BACKOFF_STEPS_MAX = 6,
    /* The pause before the second attempt. Each further attempt waits this much longer. */
    RESTART_PAUSE_MS = 100,
    /* A report that is older than this does not show that its source has caught up. */
    REPORT_AGE_MAX_MS = 1000,
    NO_PROGRESS_MS = 5 * 60 * 1000,
    /* The time after which the resharding stops waiting for a destination or a former
     * source that has lost its servers. */
    SERVER_LOST_AFTER_MS = 10000,
};

struct source_state {
    struct reshard_report report; /* The state is 0 until a report has arrived. */
    struct instant received_at;
    /* The last cutover round that the source shard has reported as ended, or 0. */
    uint64_t last_ended_round;
};

/* The meta leader's state for one attempt at a resharding. */
struct reshard_leader {
    uint32_t staging;
    struct instant began_at;
    struct source_state *sources; /* The source shards, in the order of their hash slots. */
    uint32_t n_sources;
    struct reshard_progress progress;
    /* The phase and round in the metadata, and when this server first saw them. */
    enum reshard_phase phase;
    uint64_t round;
    struct instant phase_at;
    uint32_t n_abandoned;
    bool has_full_disk; /* A server has reported a full disk. */
    /* When the copy last advanced or the lag last reached a new minimum. */
    struct instant advanced_at;
    uint64_t min_lag_bytes;
    /* The last time at which all destination shards were usable. */
    struct instant destinations_usable_at;
    /* The replicas' sizes, which were requested after the last END of this round, or NULL. */
    struct gather *sizes;
};

/* ---- following the metadata ---- */

static void release_sizes(struct server *s, struct reshard_leader *l)
{
    if (l->sizes != NULL) gather_release(s, l->sizes);
    l->sizes = NULL;
}

void reshard_leader_free(struct server *s)
{
    struct reshard_leader *l = s->controller->reshard_leader;

    if (l == NULL) return;
    release_sizes(s, l);
    mem_free(s->mem, l->sources, l->n_sources * sizeof *l->sources);
    mem_free(s->mem, l, sizeof *l);
    s->controller->reshard_leader = NULL;
}

/* Returns the state of the current attempt, or NULL if no resharding is running. */
static struct reshard_leader *get_attempt_state(struct server *s)
{
    const struct meta_reshard *r = &s->meta.reshard;
    struct reshard_leader *l = s->controller->reshard_leader;

    if (r->phase == RESHARD_IDLE || l == NULL || l->staging != r->staging) {
        reshard_leader_free(s);
        if (r->phase == RESHARD_IDLE) return NULL;
        l = s->controller->reshard_leader = mem_alloc_zeroed(s->mem, sizeof *l);
        l->staging = r->staging;
        l->began_at = l->advanced_at = l->destinations_usable_at = s->now;
        l->n_sources = r->sources.n;
        l->sources = mem_alloc_zeroed(s->mem, l->n_sources * sizeof *l->sources);
        l->min_lag_bytes = UINT64_MAX;
    }
    if (l->phase != r->phase || l->round != r->round) {
        l->phase = r->phase;
        l->round = r->round;
        l->phase_at = s->now;
        release_sizes(s, l);
    }
    return l;
}

static bool has_elapsed(const struct server *s, struct instant since, uint64_t ns)
{
    return s->now.ns >= since.ns + ns;
}

/* Returns the record of source `i`. The sources are in the staging keyspace after the
 * cutover of ALTER ... SHARDS. */
static const struct meta_shard *source_shard_at(const struct meta *m, uint32_t i)
{
    const bool is_staged = m->reshard.phase == RESHARD_CLEANING && m->staging.id != 0;

    return meta_keyspace_shard_at(m, is_staged ? m->staging.id : m->reshard.source, i);
}

/* ---- reports ---- */

static void store_source_report(struct server *s, struct reshard_leader *l,
                                const struct reshard_report *report)
{
    const struct meta_shard *shard = meta_shard(&s->meta, report->group);

    if (shard == NULL || report->staging != l->staging) return;
    l->has_full_disk |= report->state == RESHARD_STATE_NO_SPACE;
    const uint32_t i = meta_shard_index_for_slot(shard->slot_first, l->n_sources);
    struct source_state *source = &l->sources[i];
    /* Without a leader, each replica has terms of its own. */
    const bool is_outdated = report->term.v < source->report.term.v &&
                             !meta_shard_is_leaderless(&s->meta, shard);
    if (source_shard_at(&s->meta, i) != shard || is_outdated ||
        source->report.state == RESHARD_STATE_CLEANED)
        return;
    if (report->state == RESHARD_STATE_CLEANED) {
        source->report.state = RESHARD_STATE_CLEANED;
        return;
    }
    if (report->state == RESHARD_STATE_COPYING && (report->bytes_sent > source->report.bytes_sent ||
                                                   report->keys_sent > source->report.keys_sent)) {
        l->advanced_at = s->now;
        l->min_lag_bytes = UINT64_MAX;
    }
    if (report->state == RESHARD_STATE_ENDED && report->round > source->last_ended_round)
        source->last_ended_round = report->round;
    source->report = *report;
    source->received_at = s->now;
}

/* Sums the reports, and notes whether the lag has fallen. */
static void sum_progress(const struct server *s, struct reshard_leader *l)
{
    struct reshard_progress sum = {.percent = 0};
    uint32_t n_reported = 0, n_copying = 0;

    for (uint32_t i = 0; i < l->n_sources; i++) {
        const struct reshard_report *r = &l->sources[i].report;
        const bool is_copying = r->state == RESHARD_STATE_COPYING;
        n_reported += r->state != 0;
        n_copying += is_copying;
        sum.keys_sent += is_copying && r->keys_sent < r->keys_total ? r->keys_sent : r->keys_total;
        sum.keys_total += r->keys_total;
        sum.bytes_sent += r->bytes_sent;
        sum.lag_bytes += r->lag_bytes;
    }
    const bool is_copied = n_reported == l->n_sources && n_copying == 0;
    if (is_copied)
        sum.percent = 100;
    else if (sum.keys_total > 0)
        sum.percent = (uint32_t)(99.0 * (double)sum.keys_sent / (double)sum.keys_total *
                                 n_reported / l->n_sources);
    if (is_copied && sum.lag_bytes < l->min_lag_bytes) {
        l->min_lag_bytes = sum.lag_bytes;
        l->advanced_at = s->now;
    }
    sum.awaited = l->progress.awaited;
    l->progress = sum;
}

/* Returns a source shard's report that asks to restart the resharding, or NULL if there is none. */
static const struct reshard_report *find_restart_report(const struct reshard_leader *l)
{
    for (uint32_t i = 0; i < l->n_sources; i++)
        if (l->sources[i].report.state == RESHARD_STATE_RESTART) return &l->sources[i].report;
    return NULL;
}

/* ---- lost servers ---- */

/* Returns whether every destination shard can commit writes and reach its target membership. That
 * membership is reached only when all learners have the data, and the planner does not change the
 * placement of a new shard. */
static bool are_destinations_usable(const struct server *s)
{
    const struct meta_shard *d;

    for (uint32_t i = 0; (d = meta_keyspace_shard_at(&s->meta, s->meta.staging.id, i)) != NULL; i++)
        if (controller_count_alive(s, d->voters, d->n_voters) <= d->n_voters / 2u ||
            (meta_shard_is_unstarted(d) &&
             controller_count_alive(s, d->learners, d->n_learners) < d->n_learners))
            return false;
    return true;
}

/* Returns why the sending or receiving replicas cannot continue the attempt, if they cannot. */
static enum reshard_failure find_replica_failure(const struct server *s)
{
    const struct meta *m = &s->meta;
    const struct meta_shard *shard;

    if (!m->reshard.is_logical) return RESHARD_FAILURE_NONE;
    for (uint32_t i = 0; (shard = source_shard_at(m, i)) != NULL; i++) {
        const struct server_id sender = meta_reshard_sending_replica(m, shard->group);
        if (sender.v == 0) break;
        /* Without a live voter, no other attempt could do better. */
        if (!meta_shard_has_voter(shard, sender) ||
            (!controller_is_server_alive(s, sender) &&
             controller_count_alive(s, shard->voters, shard->n_voters) > 0))
            return RESHARD_FAILURE_SENDER_LOST;
    }
    for (uint32_t i = 0; (shard = meta_keyspace_shard_at(m, m->staging.id, i)) != NULL; i++) {
        const struct server_id receiver = meta_reshard_receiving_replica(m, shard->group);
        if (receiver.v == 0) break;
        if (!controller_is_server_alive(s, receiver)) return RESHARD_FAILURE_RECEIVER_LOST;
        if (shard->version > 0) return RESHARD_FAILURE_MEMBERS_CHANGED;
    }
    return RESHARD_FAILURE_NONE;
}

/* Returns a server that must be reachable before a round can succeed, or 0. */
static struct server_id find_awaited_server(struct server *s, const struct reshard_leader *l)
{
    const struct meta_observer callbacks = reconcile_meta_callbacks(s);
    struct server_id awaited = {0};

    for (uint32_t i = 0; s->meta.reshard.is_logical && i < l->n_sources && awaited.v == 0; i++) {
        awaited = meta_reshard_find_awaited_replica(&s->meta, &callbacks,
                                                    source_shard_at(&s->meta, i));
        if (awaited.v == 0) awaited = l->sources[i].report.awaited;
    }
    return awaited;
}

/* Updates the awaited server. The resharding waits for that server without a time limit. */
static void update_awaited_server(struct server *s, struct reshard_leader *l)
{
    const struct server_id awaited = find_awaited_server(s, l);

    if (awaited.v != 0 && awaited.v != l->progress.awaited.v)
        reshard_log_awaited_server(s, awaited);
    if (awaited.v != 0) l->advanced_at = s->now;
    l->progress.awaited = awaited;
}

/* ---- the steps ---- */

/* Restarts or cancels the attempt if it has failed. Returns true if the attempt must not
 * continue. */
static bool handle_failed_attempt(struct server *s, struct reshard_leader *l,
                                  struct meta_change *change)
{
    const struct meta_observer callbacks = reconcile_meta_callbacks(s);
    const struct reshard_report *restart = find_restart_report(l);
    const uint64_t pause_ns = (uint64_t)s->meta.reshard.attempt * RESTART_PAUSE_MS * NS_PER_MS;
    const enum reshard_failure lost = find_replica_failure(s);

    if (are_destinations_usable(s)) l->destinations_usable_at = s->now;
    if (l->has_full_disk)
        meta_reshard_cancel(&s->meta, RESHARD_FAILURE_NO_SPACE, change);
    else if (restart != NULL && reshard_failure_is_permanent(restart->failure))
        meta_reshard_cancel_for_key(&s->meta, restart->failure, &restart->failed_key, change);
    else if ((restart != NULL || lost != RESHARD_FAILURE_NONE) && l->phase == RESHARD_COPYING &&
             !has_elapsed(s, l->began_at, pause_ns))
        return true;
    else if (restart != NULL)
        meta_reshard_restart(&s->meta, &callbacks, restart->failure, change);
    else if (lost != RESHARD_FAILURE_NONE)
        meta_reshard_restart(&s->meta, &callbacks, lost, change);
    else if (has_elapsed(s, l->destinations_usable_at,
                         server_timeout_ns(s, SERVER_LOST_AFTER_MS, 32)))
        meta_reshard_restart(&s->meta, &callbacks, RESHARD_FAILURE_SERVER_LOST, change);
    else if (has_elapsed(s, l->advanced_at, (uint64_t)NO_PROGRESS_MS * NS_PER_MS))
        meta_reshard_cancel(&s->meta, RESHARD_FAILURE_NO_PROGRESS, change);
    else
        return false;
    return true;
}

static uint32_t backoff_steps(const struct reshard_leader *l)
{
    return l->n_abandoned < BACKOFF_STEPS_MAX ? l->n_abandoned : BACKOFF_STEPS_MAX;
}

static void advance_copying_phase(struct server *s, const struct reshard_leader *l,
                                  struct meta_change *change)
{
    const uint64_t report_age_max_ns = server_timeout_ns(s, REPORT_AGE_MAX_MS, 4);
    const struct meta_shard *d;

    if (l->progress.awaited.v != 0) return;
    if (l->n_abandoned > 0 &&
        !has_elapsed(s, l->phase_at, (BACKOFF_MS * NS_PER_MS) << (backoff_steps(l) - 1)))
        return;
    for (uint32_t i = 0; i < l->n_sources; i++) {
        const struct source_state *source = &l->sources[i];
        const struct meta_shard *record = source_shard_at(&s->meta, i);
        if (meta_shard_is_leaderless(&s->meta, record) &&
            (!record->settled || record->n_withdrawn > 0))
            return;
        if (has_elapsed(s, source->received_at, report_age_max_ns) ||
            (source->report.state != RESHARD_STATE_CAUGHT_UP &&
             source->report.state != RESHARD_STATE_ENDED))
            return;
    }
    /* A destination shard has all the replicas that the keyspace requires only once its membership
     * has reached the target. */
    for (uint32_t i = 0; (d = meta_keyspace_shard_at(&s->meta, l->staging, i)) != NULL; i++)
        if (!d->settled) return;
    meta_reshard_begin_seal_round(&s->meta, change);
}

/* Returns the index of a source that has not reported the END of the running round, or
 * l->n_sources if all have. */
static uint32_t first_unfinished_source(const struct server *s, const struct reshard_leader *l)
{
    const bool counts_old = IS_MUTANT(s->config.mutant, reshard_counts_old_report);

    for (uint32_t i = 0; i < l->n_sources; i++) {
        const struct source_state *source = &l->sources[i];
        if (counts_old && source->last_ended_round > 0) continue;
        if (source->last_ended_round != l->round) return i;
    }
    return l->n_sources;
}

/* Returns whether a source's new leader waits for the running round to be abandoned
 * (shard/reshard/resume.h). */
static bool has_new_source_leader(const struct reshard_leader *l)
{
    for (uint32_t i = 0; i < l->n_sources; i++)
        if (l->sources[i].last_ended_round != l->round &&
            l->sources[i].report.state == RESHARD_STATE_COPYING)
            return true;
    return false;
}

/* Returns whether the measured destinations fit into their limit, and logs the reason if not. */
static bool do_destinations_fit(struct server *s, const struct reshard_leader *l,
                                const struct size_limit_query *q)
{
    const struct move move = {.kind = MOVE_RESHARD,
                              .keyspace = s->meta.planned.name.at,
                              .from = q->from,
                              .to = q->to,
                              .size = size_limit_describe(s, l->sizes, q)};
    struct admission a = admission_new(s->mem);
    const bool fits = admission_check(&move, &a);

    if (!fits)
        server_log(s, LOG_WARNING, "resharding stopped by a size limit: %.*s",
                   BYTES_ARGS(a.refusal));
    admission_free(&a);
    return fits;
}

/* Ends a round in which all sources have sent END, unless the sizes are still awaited (L4). */
static void finish_round(struct server *s, struct reshard_leader *l, struct meta_change *change)
{
    const struct meta *m = &s->meta;
    const struct meta_observer callbacks = reconcile_meta_callbacks(s);
    const struct size_limit_query q = {.source = m->reshard.source,
                                       .adopts = m->reshard.kind == RESHARD_ADOPT,
                                       .from = &meta_keyspace(m, m->reshard.source)->policy,
                                       .to = &m->planned.policy};

    if (m->cluster.feature_level < META_FEATURE_ADMISSION || !size_limit_may_be_exceeded(s, &q)) {
        meta_reshard_cut_over(m, &callbacks, change);
        return;
    }
    if (l->sizes == NULL) l->sizes = size_limit_request_reports(s);
    if (!gather_is_complete(s, l->sizes)) return;
    if (!size_limit_has_all_destinations(s, l->sizes)) {
        l->n_abandoned++;
        meta_reshard_abandon_round(m, change);
    } else if (do_destinations_fit(s, l, &q)) {
        meta_reshard_cut_over(m, &callbacks, change);
    } else {
        meta_reshard_cancel(m, RESHARD_FAILURE_OVER_LIMIT, change);
    }
    release_sizes(s, l);
}

static void advance_sealing_phase(struct server *s, struct reshard_leader *l,
                                  struct meta_change *change)
{
    const uint64_t limit_ns = server_timeout_ns(s, ROUND_MS, ROUND_TRIPS) * (2 + backoff_steps(l)) /
                              2;
    const uint32_t unended = first_unfinished_source(s, l);
    const bool have_sources_changed = meta_reshard_have_sources_changed(&s->meta);

    if (unended == l->n_sources && !have_sources_changed) {
        finish_round(s, l, change);
    } else if (have_sources_changed || has_new_source_leader(l) || l->progress.awaited.v != 0) {
        meta_reshard_abandon_round(&s->meta, change);
    } else if (has_elapsed(s, l->phase_at, limit_ns)) {
        server_log(s, LOG_WARNING,
                   "resharding of keyspace '%s': the cutover is postponed, because shard %u "
                   "did not finish round %llu within %llu ms",
                   s->meta.planned.name.at, source_shard_at(&s->meta, unended)->group.v,
                   (unsigned long long)l->round, (unsigned long long)(limit_ns / NS_PER_MS));
        l->n_abandoned++;
        meta_reshard_abandon_round(&s->meta, change);
    }
}

/* Waits for the source shards to clean up after the cutover. After ALTER ... SHARDS, a source that
 * cannot commit is skipped after SERVER_LOST_AFTER_MS. After ADOPT no source is skipped, because
 * the sources keep serving and so must delete their copies of the keys. */
static void advance_cleaning_phase(struct server *s, const struct reshard_leader *l,
                                   struct meta_change *change)
{
    const bool skips_lost = s->meta.reshard.kind == RESHARD_SHARDS &&
                            has_elapsed(s, l->phase_at,
                                        server_timeout_ns(s, SERVER_LOST_AFTER_MS, 32));

    for (uint32_t i = 0; i < l->n_sources; i++) {
        const struct meta_shard *shard = source_shard_at(&s->meta, i);
        if (l->sources[i].report.state == RESHARD_STATE_CLEANED) continue;
        if (!skips_lost || controller_shard_can_commit(s, &s->meta.staging.policy, shard)) return;
    }
    meta_reshard_finish(&s->meta, change);
}

bool reshard_leader_plan_next_step(struct server *s, struct meta_change *change)
{
    struct reshard_leader *l = get_attempt_state(s);
    const size_t before = change->effects->len;

    if (l == NULL) return false;
    if (l->phase != RESHARD_CLEANING) update_awaited_server(s, l);
    const bool has_failed = l->phase != RESHARD_CLEANING && handle_failed_attempt(s, l, change);
    if (l->phase == RESHARD_CLEANING) advance_cleaning_phase(s, l, change);
    if (l->phase == RESHARD_COPYING && !has_failed) advance_copying_phase(s, l, change);
    if (l->phase == RESHARD_SEALING && !has_failed) advance_sealing_phase(s, l, change);
    return change->effects->len > before;
}

void reshard_on_iteration(struct server *s)
{
    if (s->meta.reshard.phase == RESHARD_IDLE || s->phase != PHASE_RUNNING) return;
    reshard_reports_on_iteration(s);

    const struct reshard_leader *l = s->controller->reshard_leader;
    /* Clients wait during a round, so the cutover does not wait for the next planning step. */
    if (l != NULL && l->sizes != NULL && gather_is_complete(s, l->sizes))
        meta_leader_propose_next_change(s);
}

void reshard_leader_receive_reports(struct server *s, struct bytes reports,
                                    struct meta_change *change, struct reply *reply)
{
    struct reshard_leader *l = get_attempt_state(s);
    struct cursor in = cursor_of(reports), first = in;
    struct reshard_report report;
    /* A RESHARD_STATE_EXPIRED report is always sent alone, and belongs to no running resharding. */
    const bool has_expired = reshard_report_decode(&first, &report) &&
                             report.state == RESHARD_STATE_EXPIRED;

    if (has_expired) meta_drop_former_shard(&s->meta, report.group, change);
    if (l == NULL || has_expired) {
        reply_ok(reply);
        return;
    }
    while (reshard_report_decode(&in, &report))
        store_source_report(s, l, &report);
    if (reports.len > 0) {
        sum_progress(s, l);
        (void)reshard_leader_plan_next_step(s, change);
    }
    reshard_write_progress_reply(reply, l->staging, &l->progress);
}

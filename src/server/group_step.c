/* SPDX-License-Identifier: Apache-2.0 */
/* Steps the Raft groups that have pending work, which are called "dirty". A step produces the
 * group's output (log entries, messages and replies) at the end of an event loop iteration. */
#include "admin/scrub.h"
#include "base/mutation.h"
#include "controller/controller.h"
#include "controller/reconcile/integrity.h"
#include "feed/feed.h"
#include "peer/clock.h"
#include "peer/clock_sync.h"
#include "peer/idle_heartbeat.h"
#include "route/outage.h"
#include "route/request/throttle.h"
#include "server/access_reports.h"
#include "server/lifecycle.h"
#include "shard/txn/lock_move.h"

enum {
    /* Maximum number of passes over the groups with pending work in one event loop
     * iteration. */
    PASSES_PER_ITERATION = 4,
};

static void log_deleted_orphans(struct server *s, struct group_state *gs)
{
    const uint64_t n = lock_take_deleted_orphans(gs->shard);

    if (LIKELY(n == 0)) return;
    server_log(s, LOG_WARNING,
               "deleting %llu attached keys of shard %u after a promotion, because their locks are "
               "not in that shard; the owners must write and attach the keys again",
               (unsigned long long)n, gs->group.v);
}

/* Returns whether the Raft message may be sent ahead of its group's queued bulk data. */
static bool is_urgent_raft_message(const struct server *s, const struct raft_msg *m)
{
    return m->n_entries == 0 && m->data.len == 0 && m->kind != RAFT_SNAPSHOT &&
           m->kind != RAFT_SNAPSHOT_REPLY && !IS_MUTANT(s->config.mutant, heartbeat_queued);
}

static void send_raft_messages(struct server *s, const struct shard_out *out,
                               struct group_state *gs)
{
    for (uint32_t i = 0; i < out->n_msgs; i++) {
        struct buf *body = peer_message_begin(s, out->msgs[i].to, gs->group, MESSAGE_RAFT);
        /* No message can be sent to that server now, so drop the message. Raft tolerates
         * message loss. */
        if (body == NULL) continue;
        size_t insert_offset;
        const struct raft_entry *e = raft_msg_encode_zero_copy(body, &out->msgs[i], &insert_offset);
        if (is_urgent_raft_message(s, &out->msgs[i]))
            peer_message_end_urgent(s, out->msgs[i].to);
        else if (e == NULL)
            peer_message_end(s, out->msgs[i].to);
        else
            peer_message_end_with_external(
                s, out->msgs[i].to,
                &(struct external_section){
                    .block = e->block,
                    .block_offset = (uint64_t)(e->payload.at - e->block->bytes.at),
                    .len = e->payload.len,
                    .insert_offset = insert_offset,
                });
        if (out->msgs[i].flags & RAFT_IDLE) idle_heartbeat_on_append_sent(s, gs, &out->msgs[i]);
    }
}

/* Sends the messages of a MODE multi or MODE paxos replica to the shard's other
 * replicas. */
static void send_leaderless_messages(struct server *s, const struct shard_out *out,
                                     const struct group_state *gs)
{
    for (uint32_t i = 0; i < out->n_leaderless_msgs; i++) {
        const struct causal_msg *m = &out->leaderless_msgs[i];
        if (shard_has_capability(gs->shard, CAPABILITY_DROPPABLE_MESSAGES) &&
            throttle_is_peer_not_reading(s, m->to))
            continue;
        struct buf *body = peer_message_begin(s, m->to, gs->group, MESSAGE_CAUSAL);
        if (body == NULL) continue;
        buf_put(body, m->body.at, m->body.len);
        if (m->external.block == NULL) {
            peer_message_end(s, m->to);
            continue;
        }
        struct external_section rest = m->external;
        rest.insert_offset = body->len;
        peer_message_end_with_external(s, m->to, &rest);
    }
}

/* Lets the write-ahead log drop the entries that the group no longer needs. Waits while
 * discarded entries are still being saved in rollback/, because a restart would need the
 * log to save them again. */
static void release_wal_entries(struct server *s, struct group_state *gs)
{
    if (gs->controller->pending_trim_index.v == 0 || gs->controller->n_rollback_writes > 0) return;
    wal_release_entries(s->wal, gs->group, gs->controller->pending_trim_index);
    gs->controller->pending_trim_index.v = 0;
}

/* Starts the shard's pending storage job, but only once all discarded log entries have
 * been saved in rollback/. The job may replace the log with a snapshot, after which a
 * restart could no longer find those entries. */
static void submit_deferred_job(struct server *s, struct group_state *gs)
{
    if (gs->deferred_job == NULL || gs->controller->n_rollback_writes > 0) return;
    group_state_submit_job(s, gs, gs->deferred_job);
    gs->deferred_job = NULL;
}

static void on_role_changed(struct server *s, struct group_state *gs)
{
    const struct server_id leader = shard_leader(gs->shard);
    const struct term term = shard_term(gs->shard);

    server_log_role_change(s, gs);
    requests_on_term_change(s, gs);
    if (leader.v == s->identity.server.v) {
        gs->route->led_term = term;
    } else if (leader.v == 0 && gs->route->led_term.v == term.v) {
        /* This server has just stepped down as leader. Clear the term that it led, so
         * that the step-down is handled only once. */
        gs->route->led_term.v = 0;
        outage_on_step_down(s, gs);
    }
}

static void log_snapshot_result(struct server *s, const struct group_state *gs,
                                const struct shard_catch_up_report *c)
{
    char label[META_LABEL_MAX];
    const char *name = meta_server_label(&s->meta, c->from, label);

    if (c->failed)
        server_log(s, LOG_WARNING,
                   "snapshot of shard %u from server %s failed verification: nothing was "
                   "changed, and the next attempt uses a full snapshot",
                   (unsigned)gs->group.v, name);
    else
        server_log(s, LOG_INFO,
                   "installed a snapshot of shard %u from server %s: received %llu bytes, "
                   "reused %llu bytes, sent %llu bytes of range summaries",
                   (unsigned)gs->group.v, name, (unsigned long long)c->received_bytes,
                   (unsigned long long)c->reused_bytes, (unsigned long long)c->summary_bytes);
}

/* Logs or saves the entries that a replica has lost, and retires a diverged local replica. */
static void handle_lost_entries(struct server *s, struct group_state *gs,
                                const struct shard_out *out)
{
    char name[META_LABEL_MAX];

    if (out->peer_with_lost_log.v != 0)
        server_log(s, LOG_ERROR,
                   "lost log entries: server %s lacks entries of shard %u that it had "
                   "acknowledged (was an old copy of its data directory restored?); its "
                   "replica does not count toward a quorum until it is repaired",
                   meta_server_label(&s->meta, out->peer_with_lost_log, name),
                   (unsigned)gs->group.v);
    if (out->is_diverged && gs->group.v == META_GROUP) s->controller->is_replacing_meta = true;
    rollback_save_discarded(s, gs, out);
    rollback_save_orphans(s, gs, term_epoch(shard_term(gs->shard)));
    if (out->is_diverged) {
        server_log(s, LOG_WARNING,
                   "rebuilding the replica of shard %u: the new leader's log lacks "
                   "entries that this replica had committed",
                   gs->group.v);
        gs->controller->rollback_from = out->diverged_from;
        gs->controller->rollback_upto = out->diverged_upto;
        retire_replica(s, gs);
    }
}

static void group_state_step(struct server *s, struct group_state *gs)
{
    const bool retry = gs->needs_retry;
    gs->needs_retry = false;
    if (retry && group_state_replica(gs) == NULL) requests_group_on_iteration(s, gs);
    if (gs->shard == NULL) return;
    submit_deferred_job(s, gs);
    if (gs->controller->retire_phase != RETIRE_NONE) {
        retire_advance_removal(s, gs);
        return;
    }
    struct shard_out out;
    const bool time_known = !clock_is_waiting(clock_sync_local_clock(s), s->now);
    const struct wall_time wall = time_known ? s->wall : (struct wall_time){0};
    throttle_pause_followers(s, gs);
    integrity_advance_checks(s, gs);
    shard_end_iteration(gs->shard, s->wal, s->now, wall, &out);
    scrub_log_findings(s, gs);
    if (shard_has_partial_entry(gs->shard)) group_state_postpone_timeouts(s, gs);
    if (out.catch_up_report.from.v != 0) {
        log_snapshot_result(s, gs, &out.catch_up_report);
        gs->controller->retention.since_ms = s->wall.ms;
    }
    handle_lost_entries(s, gs, &out);
    sites_log_refused_write(s, gs, &out);
    if (!gs->syncing && shard_is_syncing(gs->shard)) {
        gs->syncing = true;
        s->syncing[s->n_syncing++] = gs;
    }
    if (!out.is_idle) {
        idle_heartbeat_remove_group(s, gs);
        idle_heartbeat_on_follower_woken(s, gs);
    }
    send_raft_messages(s, &out, gs);
    send_leaderless_messages(s, &out, gs);
    access_reports_send(s, gs, false);
    if (out.needs_evict_budget) evict_balance_request_round(s, gs->group);
    if (out.discards_entries) rollback_save_replaced(s, gs, out.with_snapshot);
    if (out.job != NULL) gs->deferred_job = out.job;
    submit_deferred_job(s, gs);
    if (out.load_wanted && !gs->loading) {
        gs->loading = true;
        wal_read(s->wal, gs->group.v, gs->group, out.load.from, out.load.upto, out.load.bytes_max);
    }
    if (out.released_index.v != 0) gs->controller->pending_trim_index = out.released_index;
    release_wal_entries(s, gs);
    if (out.role_changed) on_role_changed(s, gs);
    integrity_advance_checks(s, gs);
    log_deleted_orphans(s, gs);
    notify_publish_shard_events(s, gs->shard);
    paxos_change_continue_pause(s, gs);
    sites_continue_change(s, gs);
    requests_retry_unlocked(s, gs);
    if (out.progressed) pending_replies_check_conditions(s, gs);
    if (out.progressed || retry) feed_on_progress(s, gs->group);
    if (out.progressed || retry) requests_group_on_iteration(s, gs);
    if (out.wake.ns != 0)
        heap_set(&s->group_state_timers, &gs->timer, out.wake.ns);
    else
        heap_remove(&s->group_state_timers, &gs->timer);
}

bool server_step_dirty_groups(struct server *s)
{
    for (uint32_t pass = 0; pass < PASSES_PER_ITERATION && s->n_dirty > 0; pass++) {
        const uint32_t n = s->n_dirty;
        for (uint32_t i = 0; i < n; i++) {
            struct group_state *gs = s->dirty[i];
            gs->dirty = false;
            s->stepping[i] = gs;
        }
        s->n_dirty = 0;
        for (uint32_t i = 0; i < n; i++) {
            group_state_step(s, s->stepping[i]);
            throttle_update_group_totals(s, s->stepping[i]);
        }
    }
    return s->n_dirty > 0;
}

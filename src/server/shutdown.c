/* SPDX-License-Identifier: Apache-2.0 */
/* Stops a server gracefully, so that the clients of other servers get no errors:
 *
 *  1. The server transfers the leadership of its shards.
 *  2. The server departs (route/lifecycle/departure.h): it finishes the requests in progress, while the
 *     other servers send new requests elsewhere and its own clients wait.
 *  3. The server waits until the other replicas of its MODE multi shards have its writes, and
 *     the other servers have its last messages and events.
 *  4. The server writes its commit indexes to the log, syncs the log, updates the watermark file
 *     and exits.
 *
 * Steps 1 to 3 together take at most STOP_MS or STOP_ROUND_TRIPS. A server that is being
 * removed takes steps 2 and 3 before the other servers disconnect it. */
#include "controller/retention/former_replica.h"
#include "replication/raft/raft.h"
#include "route/lifecycle/departure.h"
#include "route/request/request.h"
#include "server/lifecycle.h"
#include "server/server.h"
#include "wal/wal_watermark.h"

enum { STOP_MS = 3000, STOP_ROUND_TRIPS = 16 };

/* Exits the process. Restarts instead if the storage engine needs a restart, unless a signal or a
 * command has also requested the shutdown. */
static void exit_or_restart(struct server *s, const char *text)
{
    const char *reason = engine_maintenance_restart_reason(s);

    if (reason != NULL && s->client->stop_cause != STOP_SIGNAL &&
        s->client->stop_cause != STOP_COMMAND)
        server_exit(s, SERVER_RESTART_CODE, "%s", reason);
    else
        server_exit(s, 0, "%s", text);
}

void shutdown_begin(struct server *s)
{
    if (s->phase == PHASE_ENDED || s->phase == PHASE_STOPPING) return;
    if (s->phase != PHASE_RUNNING) {
        exit_or_restart(s, "stopped before it was ready");
        return;
    }
    s->phase = PHASE_STOPPING;
    s->lifecycle->stop_began_at = s->now;
    s->lifecycle->last_leader_at = s->now;
    s->lifecycle->last_pending_reply_at = (struct instant){0};
    /* This shutdown must write the commit indexes to the log, even if an earlier, aborted
     * shutdown already did so. */
    s->lifecycle->has_logged_commits = false;
    server_log(s, LOG_INFO, "stopping: transferring leadership");
}

void server_stop(struct server *s)
{
    s->client->stop_cause = STOP_SIGNAL;
    shutdown_begin(s);
}

/* Starts transferring leadership of the group. Returns false if this server is not the
 * leader or is the only voter. Called repeatedly during shutdown, because a transfer can
 * time out, and at first no follower may be ready. */
static bool transfer_leadership(struct server *s, struct group_state *gs)
{
    const struct raft_info before = shard_raft_status(gs->shard);

    if (before.role != RAFT_LEADER || before.config.n_voters == 1) return false;
    if (before.transferring) return true;
    shard_transfer_leadership(gs->shard, (struct server_id){0}, s->now);
    if (shard_raft_status(gs->shard).transferring || before.is_idle) group_state_mark_dirty(s, gs);
    return true;
}

static bool is_drained(const struct server *s)
{
    if (!departure_is_drained(s) || departure_has_unfinished_requests(s)) return false;
    if (s->channel->match_queue.first != NULL) return false;
    for (uint32_t i = 0; i < s->n_groups; i++) {
        const struct shard *shard = s->all_groups[i]->shard;
        if (shard != NULL && shard_has_pending_events(shard)) return false;
    }
    return true;
}

/* Begins or continues the departure and the wait for the other servers (steps 2 and 3 above).
 * Returns true if both are complete. */
static bool advance_departure(struct server *s)
{
    struct instant *idle_since = &s->lifecycle->idle_since;

    if (s->route->departure.number == 0) idle_since->ns = 0;
    departure_begin(s);
    departure_on_iteration(s);
    if (!is_drained(s)) {
        idle_since->ns = 0;
        return false;
    }
    if (idle_since->ns == 0) {
        *idle_since = s->now;
        pubsub_sync_begin(s);
    }
    if (!pubsub_sync_is_done(s)) return false;
    for (uint32_t i = 0; i < s->n_groups; i++) {
        struct shard *shard = s->all_groups[i]->shard;
        if (shard != NULL && shard_delays_stop(shard, *idle_since, s->now, s->wall)) return false;
    }
    return true;
}

void shutdown_drain_before_removal(struct server *s)
{
    struct lifecycle *lifecycle = s->lifecycle;

    if (UNLIKELY(lifecycle->removal_meta_version != s->meta.version)) {
        const struct meta_server *self = meta_server(&s->meta, s->identity.server);
        /* Keep draining after this server's removal is complete. Cancelling would execute the
         * postponed commands, whose messages the other servers no longer accept. */
        if (meta_server_was_removed(&s->meta, s->identity.server)) return;
        lifecycle->removal_meta_version = s->meta.version;
        lifecycle->awaits_removal = self != NULL && self->state == SERVER_LEAVING &&
                                    meta_count_server_replicas(&s->meta, self->id) == 0;
    }
    /* A departing server gets no requests, but a backup may still need its log. */
    if (UNLIKELY(lifecycle->awaits_removal) &&
        !former_replica_delays_removal(s, s->identity.server)) {
        if (advance_departure(s)) departure_finish(s);
    } else if (UNLIKELY(s->route->departure.number != 0)) {
        departure_cancel(s);
    }
}

static void log_commit_indexes(struct server *s)
{
    s->lifecycle->has_logged_commits = true;
    wal_request_watermark(s->wal);
    for (uint32_t i = 0; i < s->n_groups; i++) {
        struct group_state *gs = s->all_groups[i];
        if (gs->shard == NULL) continue;
        shard_log_commit_index(gs->shard);
        group_state_mark_dirty(s, gs);
    }
}

/* Returns whether this server has evaluated a request of another server in the group, and
 * the reply still waits, for example for the new leader to commit the write. */
static bool has_pending_peer_reply(const struct group_state *gs)
{
    for (const struct pending_reply *reply = gs->route->awaiting; reply != NULL;
         reply = reply->condition_next)
        if (reply->owner_request != NULL && reply->owner_request->origin == FROM_PEER) return true;
    return false;
}

/* Returns whether other servers may still forward requests to this server or wait for its replies.
 * This is for clusters in which some servers are too old for route/lifecycle/departure.h. This server must
 * stay until the others have learned of the new leaders. That delay depends on the network and the
 * load, so the quiet period is extended by the time that the leadership transfers took. */
static bool may_peers_still_forward(const struct server *s)
{
    const struct lifecycle *lifecycle = s->lifecycle;
    const uint64_t quiet_ns = server_timeout_ns(s, STOP_QUIET_MS, 2) +
                              lifecycle->last_leader_at.ns - lifecycle->stop_began_at.ns;
    const uint64_t last_ns = s->route->last_peer_request_at.ns > lifecycle->last_pending_reply_at.ns
                                 ? s->route->last_peer_request_at.ns
                                 : lifecycle->last_pending_reply_at.ns;

    return s->meta.cluster.feature_level < META_FEATURE_DEPARTURE && last_ns != 0 &&
           s->now.ns < last_ns + quiet_ns;
}

void shutdown_on_iteration(struct server *s)
{
    const uint64_t limit_ns = server_timeout_ns(s, STOP_MS, STOP_ROUND_TRIPS);
    const uint64_t deadline_ns = s->lifecycle->stop_began_at.ns + limit_ns;
    bool must_wait = false;

    for (uint32_t i = 0; i < s->n_groups; i++) {
        struct group_state *gs = s->all_groups[i];
        if (gs->shard == NULL) continue;
        if (transfer_leadership(s, gs)) {
            s->lifecycle->last_leader_at = s->now;
            must_wait = true;
        }
        /* Leader balancing may give leadership back to this server. If the server exited
         * as a candidate, the shard would have no leader for an election timeout. */
        if (shard_raft_status(gs->shard).role == RAFT_CANDIDATE) must_wait = true;
        if (has_pending_peer_reply(gs)) s->lifecycle->last_pending_reply_at = s->now;
    }
    /* If a leadership transfer keeps failing, stop waiting early enough to leave time for draining
     * requests (the departure). */
    if (!must_wait || s->route->departure.number != 0 || s->now.ns + limit_ns / 3 >= deadline_ns)
        must_wait = !advance_departure(s) || must_wait;
    if ((must_wait || may_peers_still_forward(s)) && s->now.ns < deadline_ns) return;
    /* Write each shard's commit index to the write-ahead log. After the restart, this
     * server can then apply the committed entries without contacting the other
     * servers. */
    if (!s->lifecycle->has_logged_commits) {
        log_commit_indexes(s);
        return;
    }
    if ((s->n_syncing > 0 || wal_is_watermark_pending(s->wal)) &&
        s->now.ns < deadline_ns + NS_PER_SEC)
        return;
    exit_or_restart(s, "stopped");
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Stops a server gracefully, so that the clients of other servers get no errors:
 *
 *  1. The server transfers the leadership of its shards, and lets the other replicas of
 *     its MODE multi shards catch up.
 *  2. The server finishes the requests that other servers have forwarded, and refuses those
 *     that still arrive. A refused request is retried at the new leader. If the connection
 *     just closed, the outcome of the request would be UNCERTAIN.
 *  3. The server writes its commit indexes to the log, syncs the log and exits.
 *
 * Steps 1 and 2 together take at most STOP_MS or 8 round trips. */
#include "server/lifecycle.h"
#include "server/server.h"

enum { STOP_MS = 3000 };

void stop_begin(struct server *s)
{
    if (s->phase == PHASE_ENDED || s->phase == PHASE_STOPPING) return;
    if (s->phase != PHASE_RUNNING) {
        server_exit(s, 0, "stopped before it was ready");
        return;
    }
    s->phase = PHASE_STOPPING;
    s->lifecycle->stop_began = s->now;
    s->lifecycle->stop_led = s->now;
    s->lifecycle->stop_owed = (struct instant){0};
    /* This shutdown must write the commit indexes to the log, even if an earlier, aborted
     * shutdown already did so. */
    s->lifecycle->stop_noted = false;
    server_log(s, LOG_INFO, "stopping: transferring leadership");
}

void server_stop(struct server *s)
{
    s->client->stop = STOP_SIGNAL;
    stop_begin(s);
}

/* Starts transferring leadership of the group. Returns false if this server is not the
 * leader or is the only voter. Called repeatedly during shutdown, because a transfer can
 * time out, and at first no follower may be ready. */
static bool transfer_leadership(struct server *s, struct group_state *gs)
{
    struct raft_info before, after;

    before = shard_status(gs->shard);
    if (before.role != RAFT_LEADER || before.config.n_voters == 1) return false;
    if (before.transferring) return true;
    shard_transfer(gs->shard, (struct server_id){0}, s->now);
    after = shard_status(gs->shard);
    if (after.transferring || before.quiet) group_state_touch(s, gs);
    return true;
}

/* Returns whether a reachable replica of a MODE multi shard still lacks writes from this
 * server. Shutdown waits for that replica, because the writes would otherwise be
 * unavailable until the restart. Writes from the last STOP_QUIET_MS are not waited
 * for. */
static bool has_lagging_site(struct server *s, struct group_state *gs)
{
    struct causal_site other;

    if (!shard_is_site(gs->shard)) return false;
    for (uint32_t i = 0; shard_site(gs->shard, i, s->now, s->wall, &other); i++)
        if (other.up && other.behind_ns > STOP_QUIET_MS * MS_NS) return true;
    return false;
}

static void note_commits(struct server *s)
{
    s->lifecycle->stop_noted = true;
    for (uint32_t i = 0; i < s->n_slots; i++) {
        struct group_state *gs = s->all_groups[i];
        if (gs->shard == NULL) continue;
        shard_note_commit(gs->shard);
        group_state_touch(s, gs);
    }
}

/* Returns whether this server has evaluated a request of another server in the group, and
 * the reply still waits, for example for the new leader to commit the write. */
static bool owes_reply(const struct group_state *gs)
{
    for (const struct pending_reply *reply = gs->route->awaiting; reply != NULL;
         reply = reply->condition_next)
        if (reply->request != NULL && reply->request->origin == FROM_PEER) return true;
    return false;
}

/* Returns whether other servers may still forward requests to this server or wait for its
 * replies. The quiet period must cover the time in which they learn of the new leaders.
 * That time depends on the network and the load, as the duration of the leadership
 * transfers does, so the period includes that duration. */
static bool is_still_needed(const struct server *s)
{
    const struct lifecycle *life = s->lifecycle;
    const uint64_t quiet_ns = server_timeout_ns(s, STOP_QUIET_MS, 2) + life->stop_led.ns -
                              life->stop_began.ns;
    const uint64_t last_ns = s->route->forwarded_at.ns > life->stop_owed.ns
                                 ? s->route->forwarded_at.ns
                                 : life->stop_owed.ns;

    return last_ns != 0 && s->now.ns < last_ns + quiet_ns;
}

void stop_on_iteration(struct server *s)
{
    const uint64_t deadline_ns = s->lifecycle->stop_began.ns +
                                 server_timeout_ns(s, STOP_MS, 8);
    bool waits = false;

    for (uint32_t i = 0; i < s->n_slots; i++) {
        struct group_state *gs = s->all_groups[i];
        if (gs->shard == NULL) continue;
        if (transfer_leadership(s, gs)) {
            s->lifecycle->stop_led = s->now;
            waits = true;
        }
        /* Leader balancing may give leadership back to this server. If the server exited
         * as a candidate, the shard would have no leader for an election timeout. */
        if (shard_status(gs->shard).role == RAFT_CANDIDATE) waits = true;
        if (has_lagging_site(s, gs)) waits = true;
        if (owes_reply(gs)) s->lifecycle->stop_owed = s->now;
    }
    if ((waits || is_still_needed(s)) && s->now.ns < deadline_ns) return;
    /* Write each shard's commit index to the write-ahead log. After the restart, this
     * server can then apply the committed entries without contacting the other
     * servers. */
    if (!s->lifecycle->stop_noted) {
        note_commits(s);
        return;
    }
    if (s->n_syncing > 0 && s->now.ns < deadline_ns + SEC_NS) return;
    server_exit(s, 0, "stopped");
}

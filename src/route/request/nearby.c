/* SPDX-License-Identifier: Apache-2.0 */
/* Sends requests to nearby replicas, and serves them there. See nearby.h. */
#include "route/request/nearby.h"

#include "base/mutation.h"
#include "route/outage.h"
#include "route/request/reply_flow.h"
#include "route/request/request_eval.h"
#include "route/request/request_internal.h"
#include "route/request/value_wait.h"

enum {
    /* Round trips that differ by less than this count as equal. */
    RTT_MARGIN_MS = 5,
    /* How often a client whose requests go to a distant server tries to switch to a closer replica.
     * Each attempt can delay the client's requests by a round trip. */
    RETARGET_INTERVAL_MS = 1000,
    RETARGET_ROUND_TRIPS = 8,
    /* How long a MODE multi replica waits to receive writes that the client has seen on another
     * replica. Those writes normally arrive at about the same time as the request. */
    REPLICATION_WAIT_MS = 50,
};

/* ---- distance ---- */

static bool is_on_one_lan(const struct server *s)
{
    return (s->config.region.len == 0 && peers_rtt_max_ns(s) < RTT_MARGIN_MS * NS_PER_MS) ||
           IS_MUTANT(s->config.mutant, forwards_far);
}

/* Returns whether server `a`, which may be this server, is closer than server `b`. */
static bool nearby_is_closer(const struct server *s, struct server_id a, struct server_id b)
{
    const struct server_id self = s->identity.server;

    if (is_on_one_lan(s)) return false;
    const bool a_is_local = meta_same_region(&s->meta, self, a);
    if (a_is_local != meta_same_region(&s->meta, self, b)) return a_is_local;
    const uint64_t a_ns = peer_rtt_ns(s, a);
    return (a_ns != 0 || a.v == self.v) && a_ns + RTT_MARGIN_MS * NS_PER_MS < peer_rtt_ns(s, b);
}

/* Returns the closest reachable server among `best` and `ids`. `best` may be 0. */
static struct server_id closest_reachable_server(const struct server *s, struct server_id best,
                                                 const struct server_id *ids, uint32_t n)
{
    for (uint32_t i = 0; i < n; i++)
        if (ids[i].v != best.v && (best.v == 0 || nearby_is_closer(s, ids[i], best)) &&
            outage_may_send_request(s, ids[i]))
            best = ids[i];
    return best;
}

uint32_t nearby_first_voter_to_try(const struct server *s, const struct meta_shard *shard)
{
    uint32_t first = 0;

    if (!meta_shard_has_capability(&s->meta, shard, CAPABILITY_WRITES_AT_ANY_REPLICA)) return 0;
    for (uint32_t i = 1; i < shard->n_voters; i++)
        if (nearby_is_closer(s, shard->voters[i], shard->voters[first])) first = i;
    return first;
}

/* ---- choosing the target ---- */

static bool is_leaderless_shard(const struct server *s, struct group_id group)
{
    return group_lacks_capability(s, group, CAPABILITY_LEADER);
}

static bool is_read_any(const struct request *r)
{
    const struct client_ctx *c = request_client_ctx(r);

    /* A client with CLIENT TRACKING reads at the leader (TR1 in pubsub/tracking.h). */
    return r->read == READ_ANY && r->reads_only && r->kind == FORWARD_COMMANDS &&
           !r->replica_read.needs_leader && (c == NULL || c->tracker == NULL);
}

/* Returns the replica that may execute `r` and is closer than `usual`, or 0. */
static struct server_id find_closer_replica(const struct server *s, const struct group_state *gs,
                                            const struct request *r, struct server_id usual)
{
    const struct meta_shard *shard = meta_shard(&s->meta, r->group);
    const struct server_id none = {0}, self = s->identity.server;

    if (shard == NULL || s->meta.cluster.feature_level < META_FEATURE_NEARBY) return none;
    if (!outage_may_send_request(s, usual)) usual = none;
    if (meta_shard_has_capability(&s->meta, shard, CAPABILITY_WRITES_AT_ANY_REPLICA)) {
        /* Only plain commands and an EXEC without watched keys may go to any replica. Other
         * requests depend on state at one replica, such as a WATCH. */
        const bool any_replica_may_run = r->kind == FORWARD_COMMANDS ||
                                         (r->kind == FORWARD_EXEC && r->position.index.v == 0);
        if (!any_replica_may_run || usual.v == 0 || s->now.ns < gs->route->nearby_retry_at.ns)
            return none;
    } else if (!is_read_any(r)) {
        return none;
    } else if (request_has_local_replica(s, gs)) {
        return nearby_is_closer(s, self, usual) ? self : none;
    }
    struct server_id best = closest_reachable_server(s, usual, shard->voters, shard->n_voters);
    best = closest_reachable_server(s, best, shard->learners, shard->n_learners);
    return best.v == usual.v ? none : best;
}

static uint64_t retarget_interval_ns(const struct server *s)
{
    return server_timeout_ns(s, RETARGET_INTERVAL_MS, RETARGET_ROUND_TRIPS);
}

bool nearby_redirect(const struct server *s, const struct group_state *gs, struct request *r,
                     const struct request_queue *queue, struct request_path *path)
{
    struct server_id replica;

    if (r->replica_read.nearby_state == NEARBY_REFUSED) return true;
    r->replica_read.nearby_state = NEARBY_UNUSED;
    if (LIKELY(is_on_one_lan(s))) return true;
    if (queue == NULL || queue->n_in_flight == 0)
        replica = find_closer_replica(s, gs, r, path->target);
    else if (queue->path.term.v == NEARBY_TERM && is_read_any(r))
        replica = queue->path.target;
    else
        return s->now.ns < queue->usual_target_since.ns + retarget_interval_ns(s) ||
               find_closer_replica(s, gs, r, path->target).v == 0;
    /* Keep the usual target if no replica is closer, or if the closest replica is the local one.
     * The read is being forwarded only because the local replica lags. */
    if (replica.v == 0 || replica.v == s->identity.server.v) return true;

    r->replica_read.nearby_state = NEARBY_SENT;
    /* In MODE multi, use term 0, which holds back the client's later requests until the replica has
     * replied. A MODE multi replica that refuses this request would otherwise still execute the
     * later ones, out of order. */
    *path = (struct request_path){replica,
                                  {is_leaderless_shard(s, r->group) ? 0 : NEARBY_TERM},
                                  peer_send_conn_id(s, replica)};
    return true;
}

void nearby_on_forwarded(const struct server *s, const struct request *r)
{
    if (LIKELY(is_on_one_lan(s))) return;
    /* Restart the timer for switching to a closer replica if this is the only request in flight or
     * a write to a leader. A client that keeps writing to a leader gains nothing from a nearby
     * replica. */
    if (r->queue->n_in_flight == 1 || (!r->reads_only && !is_leaderless_shard(s, r->group)))
        r->queue->usual_target_since = s->now;
}

void nearby_on_refused(struct server *s, struct group_state *gs, struct request *r)
{
    if (is_leaderless_shard(s, r->group))
        gs->route->nearby_retry_at.ns = s->now.ns + retarget_interval_ns(s);
    r->replica_read.nearby_state = NEARBY_REFUSED;
    r->destination.server.v = 0;
    request_requeue(s, r);
}

bool nearby_accepts_leader_hint(const struct server *s, const struct group_state *gs,
                                struct server_id from, const struct forward_reply *reply)
{
    const struct server_id hint = gs->route->leader_hint;
    const bool is_newer = reply->term.v >= gs->route->leader_hint_term.v;

    if (!is_leaderless_shard(s, gs->group))
        return reply->leader.v != 0 ? is_newer : reply->term.v > gs->route->leader_hint_term.v;
    /* Each replica in MODE multi and MODE paxos leads its own Raft group, so their terms cannot be
     * compared. Instead, leader_hint is set to the closest replica that has executed a request. */
    if (reply->leader.v != from.v) return false;
    if (from.v == hint.v) return true;
    return reply->status == FORWARD_DONE &&
           (!request_leader_hint_is_usable(s, gs) || nearby_is_closer(s, from, hint) ||
            (is_newer && !nearby_is_closer(s, hint, from)));
}

/* ---- at the replica ---- */

/* Serves another server's read from the local follower, with the same checks as for a local read
 * (N1). Returns false if `r` must be refused. A leader also refuses, and the refusal shows the
 * sender that this server is the leader. */
static bool serve_follower_read(struct server *s, struct group_state *gs, struct request *r)
{
    const struct policy *policy = policy_of_group(s, r->group);

    if (r->kind != FORWARD_COMMANDS || policy == NULL || policy->read != READ_ANY) return false;
    if (!request_has_local_replica(s, gs) || request_local_leader_term(gs).v != 0 ||
        shard_applied_index(gs->shard).v == 0 || shard_has_partial_entry(gs->shard))
        return false;
    r->read = READ_ANY;
    r->replica_read.maxlag_ms = policy->maxlag_ms;
    r->writes = false;
    r->reads_only = true;
    shard_set_read_visibility(gs->shard, READ_ANY);
    if (shard_check_position(gs->shard, &r->position) != POSITION_REACHED &&
        !IS_MUTANT(s->config.mutant, nearby_ignores_position))
        return false;
    if (request_replica_lags(s, gs, r) || request_database_was_swapped(s, r)) return false;
    if (!request_prepare(s, r)) {
        value_wait_begin_read(s, r);
        return true;
    }
    const struct decoded_request *d = request_decode(r);
    if (!d->is_valid || (d->command_flags & (CF_WRITE | CF_LOCK)) != 0 ||
        !request_keys_belong_to_group(s, r))
        return false;
    return request_read_local_replica(s, gs, r);
}

/* Returns whether the local MODE multi or MODE paxos replica accepts `r`. */
static bool local_site_accepts_request(struct server *s, const struct group_state *gs,
                                       struct request *r)
{
    if (!group_state_is_leader(gs)) return false;
    if (shard_has_capability(gs->shard, CAPABILITY_SHARED_POSITIONS)) return true;
    switch (shard_check_position(gs->shard, &r->position)) {
    case POSITION_REACHED: return true;
    case POSITION_LOST: return false;
    case POSITION_NOT_REACHED: break;
    }
    r->deadline.ns = s->now.ns + server_timeout_ns(s, REPLICATION_WAIT_MS, 1);
    return true;
}

bool nearby_handle_request(struct server *s, struct group_state *gs, struct request *r)
{
    r->replica_read.nearby_state = NEARBY_SENT;
    r->destination.term.v = r->required_term.v = 0;
    if (reply_flow_defer_if_run_ended(s, r)) return true;
    if (!is_leaderless_shard(s, r->group)) {
        if (serve_follower_read(s, gs, r)) return true;
    } else if (r->kind != FORWARD_PREPARE && local_site_accepts_request(s, gs, r)) {
        return false;
    }
    request_refuse_to_peer(s, gs, r, FORWARD_REFUSED);
    return true;
}

bool nearby_retry_read(struct server *s, struct group_state *gs, struct request *r)
{
    return !is_leaderless_shard(s, r->group) && serve_follower_read(s, gs, r);
}

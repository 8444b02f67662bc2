/* SPDX-License-Identifier: Apache-2.0 */
/* Sends requests to nearby replicas, and serves them there. See nearby.h. */
#include "route/nearby.h"

#include "route/outage.h"
#include "route/request_internal.h"
#include "route/request_run.h"
#include "route/route.h"

enum {
    /* Round trips that differ by less than this count as equal. */
    MARGIN_MS = 5,
    /* The interval between attempts to return from a distant target. Each attempt can
     * delay the client's requests by a round trip. */
    RETURN_MS = 1000,
    RETURN_ROUND_TRIPS = 8,
    /* How long a MODE multi replica waits for writes that the client has seen elsewhere.
     * Those writes normally arrive at about the same time as the request. */
    REPLICATION_MS = 50,
};

/* ---- distance ---- */

static bool is_on_one_lan(const struct server *s)
{
    return (s->config.region.len == 0 && peers_rtt_max_ns(s) < MARGIN_MS * NS_PER_MS) ||
           s->config.mutant == MUTANT_forwards_far;
}

bool nearby_is_closer(const struct server *s, struct server_id a, struct server_id b)
{
    const struct server_id self = s->identity.server;

    if (is_on_one_lan(s)) return false;
    const bool a_is_local = meta_same_region(&s->meta, self, a);
    if (a_is_local != meta_same_region(&s->meta, self, b)) return a_is_local;
    const uint64_t a_ns = peer_rtt_ns(s, a);
    return (a_ns != 0 || a.v == self.v) && a_ns + MARGIN_MS * NS_PER_MS < peer_rtt_ns(s, b);
}

/* Returns the closest reachable server among `best` and `ids`. `best` may be 0. */
static struct server_id closest(const struct server *s, struct server_id best,
                                const struct server_id *ids, uint32_t n)
{
    for (uint32_t i = 0; i < n; i++)
        if (ids[i].v != best.v && (best.v == 0 || nearby_is_closer(s, ids[i], best)) &&
            outage_may_ask(s, ids[i]))
            best = ids[i];
    return best;
}

uint32_t nearby_first_voter(const struct server *s, const struct meta_shard *shard)
{
    uint32_t first = 0;

    if (!meta_shard_is_leaderless(&s->meta, shard)) return 0;
    for (uint32_t i = 1; i < shard->n_voters; i++)
        if (nearby_is_closer(s, shard->voters[i], shard->voters[first])) first = i;
    return first;
}

/* ---- choosing the target ---- */

static bool has_sites(const struct server *s, struct group_id group)
{
    const struct meta_shard *shard = meta_shard(&s->meta, group);

    return shard != NULL && meta_shard_is_leaderless(&s->meta, shard);
}

static bool is_read_any(const struct request *r)
{
    const struct client_ctx *c = request_client_ctx(r);

    /* A client with CLIENT TRACKING reads at the leader (TR1 in pubsub/tracking.h). */
    return r->read == READ_ANY && r->reads_only && r->kind == FORWARD_COMMANDS && !r->at_leader &&
           (c == NULL || c->tracker == NULL);
}

/* Returns the replica that may execute `r` and is closer than `usual`, or 0. */
static struct server_id closer_replica(const struct server *s, const struct group_state *gs,
                                       const struct request *r, struct server_id usual)
{
    const struct meta_shard *shard = meta_shard(&s->meta, r->group);
    const struct server_id none = {0}, self = s->identity.server;

    if (shard == NULL || s->meta.cluster.feature_level < META_FEATURE_NEARBY) return none;
    if (!outage_may_ask(s, usual)) usual = none;
    if (meta_shard_is_leaderless(&s->meta, shard)) {
        /* The other kinds of request refer to state at one replica, such as a WATCH. */
        const bool is_free = r->kind == FORWARD_COMMANDS ||
                             (r->kind == FORWARD_EXEC && r->position.index.v == 0);
        if (!is_free || usual.v == 0 || s->now.ns < gs->route->nearby_at.ns) return none;
    } else if (!is_read_any(r)) {
        return none;
    } else if (request_has_local_replica(s, gs)) {
        return nearby_is_closer(s, self, usual) ? self : none;
    }
    struct server_id best = closest(s, usual, shard->voters, shard->n_voters);
    best = closest(s, best, shard->learners, shard->n_learners);
    return best.v == usual.v ? none : best;
}

static uint64_t return_ns(const struct server *s)
{
    return server_timeout_ns(s, RETURN_MS, RETURN_ROUND_TRIPS);
}

bool nearby_redirect(const struct server *s, const struct group_state *gs, struct request *r,
                     const struct request_queue *queue, struct way *way)
{
    struct server_id replica;

    if (r->nearby == NEARBY_REFUSED) return true;
    r->nearby = NEARBY_UNUSED;
    if (LIKELY(is_on_one_lan(s))) return true;
    if (queue == NULL || queue->n_out == 0)
        replica = closer_replica(s, gs, r, way->target);
    else if (queue->way.term.v == NEARBY_TERM && is_read_any(r))
        replica = queue->way.target;
    else
        return s->now.ns < queue->usual_since.ns + return_ns(s) ||
               closer_replica(s, gs, r, way->target).v == 0;
    /* A read is forwarded from a server with a replica only if that replica lags. */
    if (replica.v == 0 || replica.v == s->identity.server.v) return true;

    r->nearby = NEARBY_SENT;
    /* Without a term, no request follows this one until the replica has replied. A MODE
     * multi replica needs that, because it ends no run when it refuses a request. */
    *way = (struct way){replica, {has_sites(s, r->group) ? 0 : NEARBY_TERM}, peer_way(s, replica)};
    return true;
}

void nearby_forwarded(const struct server *s, const struct request *r)
{
    if (LIKELY(is_on_one_lan(s))) return;
    /* A client that keeps writing to a leader gains nothing from a nearby replica. */
    if (r->queue->n_out == 1 || (!r->reads_only && !has_sites(s, r->group)))
        r->queue->usual_since = s->now;
}

void nearby_refused(struct server *s, struct group_state *gs, struct request *r)
{
    if (has_sites(s, r->group)) gs->route->nearby_at.ns = s->now.ns + return_ns(s);
    r->nearby = NEARBY_REFUSED;
    r->target.v = 0;
    request_enter(s, r, REQUEST_WAITING);
    group_state_retry(s, gs);
}

bool nearby_takes_hint(const struct server *s, const struct group_state *gs, struct server_id from,
                       const struct forward_reply *reply)
{
    const struct server_id hint = gs->route->hint;
    const bool is_newer = reply->term.v >= gs->route->hint_term.v;

    if (!has_sites(s, gs->group))
        return reply->leader.v != 0 ? is_newer : reply->term.v > gs->route->hint_term.v;
    /* Each replica in MODE multi and MODE paxos leads its own group, so their terms cannot
     * be compared. The hint is the closest replica that has executed a request. */
    if (reply->leader.v != from.v) return false;
    if (from.v == hint.v) return true;
    return reply->status == FORWARD_DONE &&
           (!request_hint_is_usable(s, gs) || nearby_is_closer(s, from, hint) ||
            (is_newer && !nearby_is_closer(s, hint, from)));
}

/* ---- at the replica ---- */

/* Returns whether `f` only reads keys that belong to the shard of `r`. */
static bool reads_keys_here(struct server *s, const struct request *r, struct forward f)
{
    struct decoded d;
    bool ok = decode(s, f, &d) && request_belongs_here(s, r->group, &d);

    for (uint32_t i = 0; ok && i < d.n; i++)
        ok = (d.commands[i]->flags & (CF_WRITE | CF_LOCK)) == 0;
    decoded_free(s, &d);
    return ok && !request_is_swapped(s, r);
}

/* Serves a read from the local follower (N1). Returns false if `r` must be refused. A
 * leader refuses too, and the sender learns from the refusal that it leads. */
static bool serve_read(struct server *s, struct group_state *gs, struct request *r,
                       const struct forward *f)
{
    const struct policy *policy = policy_of_group(s, r->group);

    if (r->kind != FORWARD_COMMANDS || policy == NULL || policy->read != READ_ANY) return false;
    if (!request_has_local_replica(s, gs) || request_leader_term_here(gs).v != 0 ||
        shard_applied_index(gs->shard).v == 0 || shard_has_partial_entry(gs->shard))
        return false;
    r->read = READ_ANY;
    r->maxlag_ms = policy->maxlag_ms;
    r->writes = false;
    r->reads_only = true;
    shard_set_read_visibility(gs->shard, READ_ANY);
    if (shard_check_position(gs->shard, &r->position) != POSITION_REACHED &&
        s->config.mutant != MUTANT_nearby_ignores_position)
        return false;
    if (request_replica_lags(s, gs, r) || !reads_keys_here(s, r, *f)) return false;
    request_keep_body(r, f);
    return request_read_local(s, gs, r);
}

/* Returns whether the local MODE multi or MODE paxos replica accepts `r`. */
static bool site_accepts(struct server *s, const struct group_state *gs, struct request *r)
{
    if (!group_state_leads(gs)) return false;
    if (!shard_is_leaderless(gs->shard)) return true;
    switch (shard_check_position(gs->shard, &r->position)) {
    case POSITION_REACHED: return true;
    case POSITION_LOST: return false;
    case POSITION_NOT_REACHED: break;
    }
    r->deadline.ns = s->now.ns + server_timeout_ns(s, REPLICATION_MS, 1);
    return true;
}

bool nearby_received(struct server *s, struct group_state *gs, struct request *r,
                     const struct forward *f)
{
    r->nearby = NEARBY_SENT;
    r->term.v = r->only.v = 0;
    if (reply_flow_defer_ended_run(s, r)) return true;
    if (!has_sites(s, r->group)) {
        if (serve_read(s, gs, r, f)) return true;
    } else if (r->kind != FORWARD_PREPARE && site_accepts(s, gs, r)) {
        return false;
    }
    reply_flow_end_run(s, r);
    request_refuse(s, gs, r, FORWARD_REFUSED);
    return true;
}

bool nearby_repeat_read(struct server *s, struct group_state *gs, struct request *r)
{
    struct forward f;

    return !has_sites(s, r->group) && forward_decode(buf_bytes(&r->body), &f) &&
           serve_read(s, gs, r, &f);
}

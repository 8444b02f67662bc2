/* SPDX-License-Identifier: Apache-2.0 */
/* Detects shards that have no leader, and logs unreachable servers. See outage.h. */
#include "route/outage.h"

#include "base/mutation.h"
#include "peer/tls_failure.h"
#include "route/route.h"
#include "shard/shard.h"

#define SEE_RUNBOOK "see docs/operations/runbook.md"

enum {
    CHECK_INTERVAL_MS = 1000,
    SUSPENDED_AFTER_MS = 2 * CHECK_INTERVAL_MS,
    /* Number of election timeouts that a failover may take, including a repeated
     * election. */
    FAILOVER_ELECTION_TIMEOUTS = 3,
    UNREACHABLE_AFTER_MS_MIN = 3000,
    /* A peer that has sent nothing for this long gets no requests. Idle servers ping each
     * other every second. */
    REQUEST_CONTACT_AGE_MS_MAX = 1500,
    /* Number of failed connection attempts before a server that has never connected is
     * logged as unreachable. */
    CONNECT_ATTEMPTS_MIN = 6,
};

/* Returns the time since which this process has run without being suspended. Time during
 * a suspension must not count against other servers, because this server could not
 * receive their messages. */
static uint64_t running_since_ns(const struct server *s)
{
    const bool was_suspended = s->now.ns >
                               s->route->outage_checked_at.ns + SUSPENDED_AFTER_MS * NS_PER_MS;

    return was_suspended ? s->now.ns : s->route->running_since.ns;
}

/* Returns the longest time that a failover takes if a majority is available. */
static uint64_t unreachable_after_ns(const struct server *s)
{
    const uint64_t elections_ns = FAILOVER_ELECTION_TIMEOUTS * s->config.limits.election_ns;
    const uint64_t min_ns = server_timeout_ns(s, UNREACHABLE_AFTER_MS_MIN, 6);

    return elections_ns > min_ns ? elections_ns : min_ns;
}

/* Returns whether less than `ns` has passed since `then`. If this process started or
 * resumed from a suspension after `then`, the time counts from that moment instead. */
static bool is_within_running_time(const struct server *s, struct instant then, uint64_t ns)
{
    const uint64_t running_ns = running_since_ns(s);

    return s->now.ns < (then.ns > running_ns ? then.ns : running_ns) + ns;
}

static bool has_contact_within(const struct server *s, struct server_id id, uint64_t ns)
{
    return id.v == s->identity.server.v || is_within_running_time(s, peer_last_contact(s, id), ns);
}

bool outage_is_server_responsive(const struct server *s, struct server_id id)
{
    const struct peer *p = peer_find(s, id);

    return id.v == s->identity.server.v ||
           is_within_running_time(s, p == NULL ? (struct instant){0} : p->last_reply_at,
                                  unreachable_after_ns(s));
}

bool outage_has_recent_contact(const struct server *s, struct server_id id)
{
    return has_contact_within(s, id, unreachable_after_ns(s));
}

bool outage_may_send_request(const struct server *s, struct server_id id)
{
    return peer_is_reachable(s, id) &&
           has_contact_within(s, id, REQUEST_CONTACT_AGE_MS_MAX * NS_PER_MS) &&
           !departure_is_announced(s, id);
}

static bool has_quorum(const struct server *s, const struct meta_shard *shard,
                       bool (*counts)(const struct server *s, struct server_id id))
{
    uint32_t n = 0;

    for (uint32_t i = 0; i < shard->n_voters; i++)
        n += counts(s, shard->voters[i]);
    if (n > shard->n_voters / 2u) return true;
    /* In MODE multi, one replica is enough. */
    return n > 0 && meta_shard_has_capability(&s->meta, shard, CAPABILITY_MERGES_WRITES);
}

bool outage_is_majority_reachable(const struct server *s, const struct meta_shard *shard)
{
    return has_quorum(s, shard, outage_has_recent_contact);
}

/* Returns whether the group has a known leader. If so, a waiting request is waiting for
 * something else, such as log space or a leadership transfer. MODE paxos has no leader
 * and needs a reachable majority instead. */
static bool has_known_leader(const struct server *s, const struct group_state *gs)
{
    const struct meta_shard *shard = meta_shard(&s->meta, gs->group);

    if (shard != NULL && meta_shard_has_capability(&s->meta, shard, CAPABILITY_QUORUM_WRITES))
        return outage_is_majority_reachable(s, shard);
    if (group_state_replica(gs) != NULL) {
        if (shard_leader(gs->shard).v != 0) return true;
        if (shard_term(gs->shard).v >= gs->route->leader_hint_term.v) return false;
    }
    return gs->route->leader_hint.v != 0 && outage_may_send_request(s, gs->route->leader_hint);
}

bool outage_is_partitioned(const struct server *s, struct group_id group)
{
    const struct meta_shard *shard = meta_shard(&s->meta, group);
    const struct group_state *gs = server_group_state_find(s, group);

    if (shard == NULL || has_quorum(s, shard, outage_is_server_responsive)) return false;
    if (IS_MUTANT(s->config.mutant, cut_off_unnoticed)) return false;
    /* A majority of the voters is unreachable. A known leader may still serve the shard,
     * because MODE primary may need fewer replicas than a majority. */
    return gs == NULL || meta_shard_has_capability(&s->meta, shard, CAPABILITY_QUORUM_WRITES) ||
           !has_known_leader(s, gs);
}

static bool is_leaderless_past_timeout(const struct server *s, const struct group_state *gs)
{
    return gs->route->leaderless_since.ns != 0 &&
           s->now.ns >= gs->route->leaderless_since.ns + server_request_timeout_ns(s);
}

/* Time without a leader counts only while a majority of the voters is reachable and could elect
 * one. A server without a replica of the shard learns about the leader only from replies. So
 * `leaderless_since` is also reset while no replica has replied, and after a period in which this
 * function was not called. */
void outage_check_leader(struct server *s, struct group_state *gs)
{
    const uint64_t gap_ns = server_request_timeout_ns(s);
    const bool is_timer_valid = s->now.ns < gs->route->outage_checked_at.ns + gap_ns &&
                                gs->route->leaderless_since.ns >= running_since_ns(s);

    gs->route->outage_checked_at = s->now;
    if (has_known_leader(s, gs)) {
        outage_on_leader_found(s, gs);
        return;
    }
    const struct meta_shard *shard = meta_shard(&s->meta, gs->group);
    const bool could_elect = shard == NULL || outage_is_majority_reachable(s, shard);
    const bool has_leader_info = gs->shard != NULL || gs->route->n_replicas_tried > 0;
    if (gs->route->leaderless_since.ns == 0 || !is_timer_valid || !has_leader_info || !could_elect)
        gs->route->leaderless_since = s->now;
    if (is_leaderless_past_timeout(s, gs))
        notice_log_state(s, NOTICE_LEADERLESS, gs->group.v, LOG_ERROR,
                         "shard %u has no leader, although a majority of its servers is "
                         "reachable: SHARD LIST shows the problems of its replicas",
                         gs->group.v);
}

void outage_on_leader_found(struct server *s, struct group_state *gs)
{
    if (gs->route->leaderless_since.ns == 0) return;
    gs->route->leaderless_since.ns = 0;
    notice_log_state_end(s, NOTICE_LEADERLESS, gs->group.v, "shard %u has a leader again",
                         gs->group.v);
}

/* `leaderless_since` may be slightly after the start of the request that just timed out. Move it
 * back to a full timeout ago, so that the next request fails quickly instead of waiting for the
 * difference. */
void outage_on_leader_timeout(const struct server *s, struct group_state *gs)
{
    const uint64_t timeout_ns = server_request_timeout_ns(s);
    const uint64_t almost_timeout_ns = timeout_ns - timeout_ns / 10;

    if (gs->route->leaderless_since.ns != 0 &&
        s->now.ns >= gs->route->leaderless_since.ns + almost_timeout_ns)
        gs->route->leaderless_since.ns = s->now.ns - timeout_ns;
}

/* Records the time since which most voters have been unreachable. Followers send several messages
 * per election timeout, so a voter counts as unreachable if it has sent none for half a timeout. */
void outage_on_step_down(struct server *s, struct group_state *gs)
{
    gs->route->majority_lost_at.ns = s->now.ns - s->config.limits.election_ns / 2;
}

static bool majority_absent_since_step_down(const struct server *s, const struct group_state *gs,
                                            const struct meta_shard *shard)
{
    uint32_t n = 0;

    if (gs->route->majority_lost_at.ns == 0) return false;
    for (uint32_t i = 0; i < shard->n_voters; i++)
        n += shard->voters[i].v == s->identity.server.v ||
             peer_last_contact(s, shard->voters[i]).ns > gs->route->majority_lost_at.ns;
    return n <= shard->n_voters / 2;
}

bool outage_is_ongoing(const struct server *s, const struct group_state *gs)
{
    const struct meta_shard *shard = meta_shard(&s->meta, gs->group);

    if (gs->route->leaderless_since.ns == 0) return false;
    if (IS_MUTANT(s->config.mutant, outage_never)) /* Deliberate bug: never detect an outage. */
        return false;
    /* Deliberate bug: report an outage immediately. */
    if (IS_MUTANT(s->config.mutant, outage_at_once)) return true;
    return is_leaderless_past_timeout(s, gs) ||
           (shard != NULL && (majority_absent_since_step_down(s, gs, shard) ||
                              !outage_is_majority_reachable(s, shard)));
}

/* ---- logging ---- */

/* Logs servers that have become unreachable or reachable again. Returns true if all
 * servers are reachable. */
static bool log_server_reachability(struct server *s)
{
    bool all_reachable = true;

    for (uint32_t i = 0; i < s->meta.n_servers; i++) {
        const struct meta_server *server = s->meta.servers[i];
        const bool is_reachable = outage_has_recent_contact(s, server->id);
        const struct peer *p = peer_find(s, server->id);
        all_reachable = all_reachable && is_reachable;
        if (p != NULL && p->last_contact.ns == 0 && p->n_dial_attempts < CONNECT_ATTEMPTS_MIN)
            continue;
        /* A member without an address was replaced, and cannot be started again. */
        if (!is_reachable && server->peer_address.len == 0) continue;
        struct tls_failure_text tls;
        if (is_reachable)
            notice_log_state_end(s, NOTICE_SERVER_UNREACHABLE, server->id.v,
                                 "server '%s' is reachable again", server->name.at);
        else if (tls_failure_between(s, s->identity.server, server->id, &tls))
            notice_log_state(s, NOTICE_SERVER_UNREACHABLE, server->id.v, LOG_WARNING,
                             "server '%s' at %s is unreachable: %s", server->name.at,
                             server->peer_address.at, tls.cause);
        else
            notice_log_state(s, NOTICE_SERVER_UNREACHABLE, server->id.v, LOG_WARNING,
                             "server '%s' at %s is unreachable: start it, or " SEE_RUNBOOK,
                             server->name.at, server->peer_address.at);
    }
    return all_reachable;
}

/* Writes the names of the shard's unreachable voters as a C string, such as "s2 or
 * s3". */
static void append_unreachable_voters(const struct server *s, const struct meta_shard *shard,
                                      struct buf *out)
{
    const char *separator = "";

    for (uint32_t i = 0; i < shard->n_voters; i++) {
        const struct meta_server *server = meta_server(&s->meta, shard->voters[i]);
        if (server == NULL || outage_has_recent_contact(s, server->id)) continue;
        buf_putf(out, "%s%s", separator, server->name.at);
        separator = " or ";
    }
    buf_put_u8(out, 0);
}

/* Returns the first shard without a reachable majority, or NULL. Sets `n` to the number
 * of such shards. */
static const struct meta_shard *first_shard_without_majority(const struct server *s, uint32_t *n)
{
    const struct meta_shard *first = NULL;

    *n = 0;
    for (uint32_t i = 0; i < s->meta.n_shards; i++) {
        if (outage_is_majority_reachable(s, s->meta.shards[i])) continue;
        if (first == NULL) first = s->meta.shards[i];
        ++*n;
    }
    return first;
}

static void log_majority_state(struct server *s, bool all_reachable)
{
    uint32_t n;
    const struct meta_shard *lost = all_reachable ? NULL : first_shard_without_majority(s, &n);

    if (lost == NULL) {
        notice_log_state_end(s, NOTICE_NO_MAJORITY, 0,
                             "majority restored for every shard: writes are accepted again");
        return;
    }
    struct buf names = buf_new(s->mem);
    append_unreachable_voters(s, lost, &names);
    if (n == s->meta.n_shards)
        notice_log_state(s, NOTICE_NO_MAJORITY, 0, LOG_ERROR,
                         "no majority of servers is reachable: writes are refused; start %s, "
                         "or " SEE_RUNBOOK,
                         (const char *)names.at);
    else
        notice_log_state(s, NOTICE_NO_MAJORITY, 0, LOG_ERROR,
                         "no majority of servers is reachable for %u of %u shards: writes to shard "
                         "%u are refused; start %s, or " SEE_RUNBOOK,
                         n, s->meta.n_shards, lost->group.v, (const char *)names.at);
    buf_free(&names);
}

void outage_on_iteration(struct server *s)
{
    if (s->now.ns < s->route->outage_checked_at.ns + CHECK_INTERVAL_MS * NS_PER_MS) return;
    s->route->running_since.ns = running_since_ns(s);
    s->route->outage_checked_at = s->now;
    /* Shortly after this process has started or resumed from a suspension, it cannot know
     * yet which servers are unreachable, so it logs nothing. */
    const bool has_run_long_enough = s->now.ns >=
                                     s->route->running_since.ns + unreachable_after_ns(s);
    if (s->meta.has_cluster && has_run_long_enough)
        log_majority_state(s, log_server_reachability(s));
    notices_on_iteration(s);
}

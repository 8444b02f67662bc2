/* SPDX-License-Identifier: Apache-2.0 */
/* Detects shards that have no leader, and logs unreachable servers. See outage.h. */
#include "route/outage.h"

#include "route/route.h"

#define SEE "see docs/operations/troubleshooting.md"

enum {
    LOOK_MS = 1000,
    STOOD_MS = 2 * LOOK_MS,
    /* Number of election timeouts that a failover may take, including a repeated
     * election. */
    ELECTIONS = 3,
    SILENT_MS_MIN = 3000,
    /* A peer that has sent nothing for this long gets no requests. Idle servers ping each
     * other every second. */
    ASK_MS = 1500,
    /* Number of failed connection attempts before a server that has never connected is
     * logged as unreachable. */
    DIALS_MIN = 6,
};

/* Returns the time since which this process has run without being suspended. Time during
 * a suspension must not count against other servers, because this server could not
 * receive their messages. */
static uint64_t awake_since_ns(const struct server *s)
{
    const bool slept = s->now.ns > s->route->looked_at.ns + STOOD_MS * NS_PER_MS;

    return slept ? s->now.ns : s->route->awake.ns;
}

/* Returns the longest time that a failover takes if a majority is available. */
static uint64_t silent_ns(const struct server *s)
{
    const uint64_t elections_ns = ELECTIONS * s->config.limits.election_ns;
    const uint64_t least_ns = server_timeout_ns(s, SILENT_MS_MIN, 6);

    return elections_ns > least_ns ? elections_ns : least_ns;
}

/* Returns whether less than `ns` has passed since `then`. If this process started or
 * resumed from a suspension after `then`, the time counts from that moment instead. */
static bool is_within(const struct server *s, struct instant then, uint64_t ns)
{
    const uint64_t awake_ns = awake_since_ns(s);

    return s->now.ns < (then.ns > awake_ns ? then.ns : awake_ns) + ns;
}

static bool is_heard_within(const struct server *s, struct server_id id, uint64_t ns)
{
    return id.v == s->identity.server.v || is_within(s, peer_heard(s, id), ns);
}

bool outage_responds(const struct server *s, struct server_id id)
{
    const struct peer *p = peer_find(s, id);

    return id.v == s->identity.server.v ||
           is_within(s, p == NULL ? (struct instant){0} : p->responded, silent_ns(s));
}

bool outage_hears(const struct server *s, struct server_id id)
{
    return is_heard_within(s, id, silent_ns(s));
}

bool outage_may_ask(const struct server *s, struct server_id id)
{
    return peer_reachable(s, id) && is_heard_within(s, id, ASK_MS * NS_PER_MS) &&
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
    return n > 0 && meta_shard_is_leaderless(&s->meta, shard) &&
           !meta_shard_is_paxos(&s->meta, shard);
}

bool outage_has_majority(const struct server *s, const struct meta_shard *shard)
{
    return has_quorum(s, shard, outage_hears);
}

/* Returns whether the group has a known leader. If so, a waiting request is waiting for
 * something else, such as log space or a leadership transfer. MODE paxos has no leader
 * and needs a reachable majority instead. */
static bool is_led(const struct server *s, const struct group_state *gs)
{
    const struct meta_shard *shard = meta_shard(&s->meta, gs->group);

    if (shard != NULL && meta_shard_is_paxos(&s->meta, shard)) return outage_has_majority(s, shard);
    if (group_state_replica(gs) != NULL) {
        if (shard_leader(gs->shard).v != 0) return true;
        if (shard_term(gs->shard).v >= gs->route->hint_term.v) return false;
    }
    return gs->route->hint.v != 0 && outage_may_ask(s, gs->route->hint);
}

bool outage_is_cut_off(const struct server *s, struct group_id group)
{
    const struct meta_shard *shard = meta_shard(&s->meta, group);
    const struct group_state *gs = server_group_state_find(s, group);

    if (shard == NULL || has_quorum(s, shard, outage_responds)) return false;
    if (s->config.mutant == MUTANT_cut_off_unnoticed) return false;
    /* A majority of the voters is unreachable. A known leader may still serve the shard,
     * because MODE primary may need fewer replicas than a majority. */
    return gs == NULL || meta_shard_is_paxos(&s->meta, shard) || !is_led(s, gs);
}

static bool is_long(const struct server *s, const struct group_state *gs)
{
    return gs->route->leaderless.ns != 0 &&
           s->now.ns >= gs->route->leaderless.ns + server_request_timeout_ns(s);
}

/* Time without a leader counts only while a majority of the voters is reachable and could
 * elect one. A server without a replica of the shard learns about the leader only from
 * replies. So the timer (`leaderless`) also restarts while no replica has replied, and
 * after a period in which this server did not check. */
void outage_look(struct server *s, struct group_state *gs)
{
    const uint64_t gap_ns = server_request_timeout_ns(s);
    const bool knows = s->now.ns < gs->route->looked_at.ns + gap_ns &&
                       gs->route->leaderless.ns >= awake_since_ns(s);

    gs->route->looked_at = s->now;
    if (is_led(s, gs)) {
        outage_ends(s, gs);
        return;
    }
    const struct meta_shard *shard = meta_shard(&s->meta, gs->group);
    const bool could_be = shard == NULL || outage_has_majority(s, shard);
    const bool was_told = gs->shard != NULL || gs->route->tries > 0;
    if (gs->route->leaderless.ns == 0 || !knows || !was_told || !could_be)
        gs->route->leaderless = s->now;
    if (is_long(s, gs))
        notice_state(s, NOTICE_LEADERLESS, gs->group.v, LOG_ERROR,
                     "shard %u has no leader, although a majority of its servers is "
                     "reachable: SHARD LIST shows the problems of its replicas",
                     gs->group.v);
}

void outage_ends(struct server *s, struct group_state *gs)
{
    if (gs->route->leaderless.ns == 0) return;
    gs->route->leaderless.ns = 0;
    notice_end(s, NOTICE_LEADERLESS, gs->group.v, "shard %u has a leader again", gs->group.v);
}

/* The timer for the time without a leader (`leaderless`) may have started slightly after
 * the request that just timed out. Advance the timer to the full timeout, so that the
 * next request fails quickly instead of waiting for the difference. */
void outage_waited(const struct server *s, struct group_state *gs)
{
    const uint64_t timeout_ns = server_request_timeout_ns(s);
    const uint64_t most_ns = timeout_ns - timeout_ns / 10;

    if (gs->route->leaderless.ns != 0 && s->now.ns >= gs->route->leaderless.ns + most_ns)
        gs->route->leaderless.ns = s->now.ns - timeout_ns;
}

/* Records since when the majority has been unreachable. Followers send several messages
 * per election timeout, so a voter that sent none in the last half of a timeout counts as
 * unreachable. */
void outage_deposed(struct server *s, struct group_state *gs)
{
    gs->route->alone.ns = s->now.ns - s->config.limits.election_ns / 2;
}

static bool is_alone(const struct server *s, const struct group_state *gs,
                     const struct meta_shard *shard)
{
    uint32_t n = 0;

    if (gs->route->alone.ns == 0) return false;
    for (uint32_t i = 0; i < shard->n_voters; i++)
        n += shard->voters[i].v == s->identity.server.v ||
             peer_heard(s, shard->voters[i]).ns > gs->route->alone.ns;
    return n <= shard->n_voters / 2;
}

bool outage_lasts(const struct server *s, const struct group_state *gs)
{
    const struct meta_shard *shard = meta_shard(&s->meta, gs->group);

    if (gs->route->leaderless.ns == 0) return false;
    if (s->config.mutant == MUTANT_outage_never)
        /* This mutant, a deliberate bug for the simulator, never detects an outage. */
        return false;
    /* This mutant, a deliberate bug for the simulator, reports an outage immediately. */
    if (s->config.mutant == MUTANT_outage_at_once) return true;
    return is_long(s, gs) ||
           (shard != NULL && (is_alone(s, gs, shard) || !outage_has_majority(s, shard)));
}

/* ---- logging ---- */

/* Logs servers that have become unreachable or reachable again. Returns true if all
 * servers are reachable. */
static bool note_servers(struct server *s)
{
    bool all = true;

    for (uint32_t i = 0; i < s->meta.n_servers; i++) {
        const struct meta_server *server = s->meta.servers[i];
        const bool heard = outage_hears(s, server->id);
        const struct peer *p = peer_find(s, server->id);
        all = all && heard;
        if (p != NULL && p->heard.ns == 0 && p->dial_tries < DIALS_MIN) continue;
        /* A member without an address was replaced, and cannot be started again. */
        if (!heard && server->peer_address.len == 0) continue;
        if (heard)
            notice_end(s, NOTICE_SERVER, server->id.v, "server '%s' is reachable again",
                       server->name.at);
        else
            notice_state(s, NOTICE_SERVER, server->id.v, LOG_WARNING,
                         "server '%s' at %s is unreachable: start it, or " SEE, server->name.at,
                         server->peer_address.at);
    }
    return all;
}

/* Writes the names of the shard's unreachable voters as a C string, such as "s2 or
 * s3". */
static void put_silent(const struct server *s, const struct meta_shard *shard, struct buf *out)
{
    const char *between = "";

    for (uint32_t i = 0; i < shard->n_voters; i++) {
        const struct meta_server *server = meta_server(&s->meta, shard->voters[i]);
        if (server == NULL || outage_hears(s, server->id)) continue;
        buf_putf(out, "%s%s", between, server->name.at);
        between = " or ";
    }
    buf_put_u8(out, 0);
}

/* Returns the first shard without a reachable majority, or NULL. Sets `n` to the number
 * of such shards. */
static const struct meta_shard *first_lost(const struct server *s, uint32_t *n)
{
    const struct meta_shard *first = NULL;

    *n = 0;
    for (uint32_t i = 0; i < s->meta.n_shards; i++) {
        if (outage_has_majority(s, s->meta.shards[i])) continue;
        if (first == NULL) first = s->meta.shards[i];
        ++*n;
    }
    return first;
}

static void note_majority(struct server *s, bool all)
{
    uint32_t n;
    const struct meta_shard *lost = all ? NULL : first_lost(s, &n);

    if (lost == NULL) {
        notice_end(s, NOTICE_MAJORITY, 0,
                   "majority restored for every shard: writes are accepted again");
        return;
    }
    struct buf who = buf_new(s->mem);
    put_silent(s, lost, &who);
    if (n == s->meta.n_shards)
        notice_state(s, NOTICE_MAJORITY, 0, LOG_ERROR,
                     "no majority of servers is reachable: writes are refused; start %s, or " SEE,
                     (const char *)who.at);
    else
        notice_state(s, NOTICE_MAJORITY, 0, LOG_ERROR,
                     "no majority of servers is reachable for %u of %u shards: writes to shard "
                     "%u are refused; start %s, or " SEE,
                     n, s->meta.n_shards, lost->group.v, (const char *)who.at);
    buf_free(&who);
}

void outage_on_iteration(struct server *s)
{
    if (s->now.ns < s->route->looked_at.ns + LOOK_MS * NS_PER_MS) return;
    s->route->awake.ns = awake_since_ns(s);
    s->route->looked_at = s->now;
    /* Shortly after this process has started or resumed from a suspension, it cannot know
     * yet which servers are unreachable, so it logs nothing. */
    const bool knows = s->now.ns >= s->route->awake.ns + silent_ns(s);
    if (s->meta.has_cluster && knows) note_majority(s, note_servers(s));
    notices_on_iteration(s);
}

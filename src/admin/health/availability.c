/* SPDX-License-Identifier: Apache-2.0 */
/* Assesses availability from this server's own knowledge. See availability.h.
 *
 * The "writer" of a shard is the server that executes the writes which this server
 * receives. That is the leader, or any replica in MODE multi and MODE paxos. */
#include "admin/health/availability.h"

#include "admin/admin.h"
#include "admin/health/health.h"
#include "base/minmax.h"
#include "controller/reconcile/integrity.h"
#include "meta/placement.h"
#include "meta/region_option.h"
#include "peer/clock_sync.h"
#include "peer/links.h"
#include "replication/raft/quorum.h"
#include "replication/raft/raft_health.h"
#include "route/backpressure/disk_health.h"
#include "route/backpressure/throttle_peers.h"
#include "route/outage.h"
#include "route/request/request.h"
#include "route/stats/report.h"
#include "shard/replica/relog.h"

enum {
    /* Number of election timeouts for which a shard without a leader counts as writable.
     * The time covers the detection of a hung leader and a repeated election. */
    FAILOVER_TIMEOUTS = 5,
    CACHED_SERVERS = 16,
    BATCH_SHARDS = 32,
};

/* ---- servers ---- */

struct server_view {
    struct server_id id;
    /* A server that has exited is no longer `connected`, but still `responds` for a few seconds.
     * The availability of writes depends on `responds`, so that a reconnection goes unnoticed. */
    bool responds, connected;
    bool full;       /* The server refuses writes for lack of disk space or memory. */
    bool log_full;   /* The server cannot even store the writes of other servers. */
    bool disk_fails; /* The server's disk is full or hangs. */
    bool has_wrong_clock, has_broken_link;
};

/* The assessment of one keyspace, while its shards are being examined. */
struct assessment {
    struct server *server;
    const struct policy *policy; /* NULL for the meta shard. */
    bool is_multi, is_paxos;
    const struct group_state *group; /* The local state of the shard being assessed, or NULL. */
    /* True if some shard would tolerate no failure even if all its servers were up. */
    bool has_no_redundancy;
    struct availability result;
    /* The voters of the last idle shard that was assessed, as a voter_bitmask(). */
    uint64_t idle_voters;
    /* The servers that were examined last, because most shards have the same servers. */
    struct server_view cache[CACHED_SERVERS];
};

static struct server_view examine_server(const struct server *s, struct server_id id)
{
    const struct peer *p = peer_find(s, id);
    /* outage_is_server_responsive() assumes that all servers respond just after this one
     * started. */
    const bool has_ever_responded = id.v == s->identity.server.v ||
                                    (p != NULL && p->last_reply_at.ns != 0);
    const uint8_t space = throttle_disk_full_bits(s, id);

    return (struct server_view){
        .id = id,
        .responds = has_ever_responded && outage_is_server_responsive(s, id),
        .connected = has_ever_responded && admin_is_server_up(s, id),
        .full = (space & SIGNAL_FULL) != 0,
        .log_full = (space & SIGNAL_LOG_FULL) != 0,
        .disk_fails = disk_state_of(s, id) >= DISK_FULL,
        .has_wrong_clock = clock_sync_is_skewed(s, id),
        .has_broken_link = links_any_broken(s, id),
    };
}

/* Returns the state of server `id`. The pointer is valid until the next call. */
static const struct server_view *cached_server_view(struct assessment *a, struct server_id id)
{
    struct server_view *v = &a->cache[id.v % CACHED_SERVERS];

    if (v->id.v != id.v) *v = examine_server(a->server, id);
    return v;
}

/* Returns why the server would refuse a write as the writer of a shard, or NULL. */
static const char *write_refusal_reason(const struct assessment *a, const struct server_view *v)
{
    const bool here = v->id.v == a->server->identity.server.v;

    if (v->full)
        return here ? "this server has no free disk space or memory"
                    : "the server that executes the writes has no free disk space or "
                      "memory";
    if (v->has_wrong_clock && a->is_multi && a->policy->conflict == CONFLICT_LWW)
        return "a clock is off, and the keyspace uses last-writer-wins";
    return NULL;
}

/* ---- voters ---- */

/* The state of a shard's voters. During a membership change, a shard needs a quorum of
 * both the old and the new voters, and each field describes the weaker set. */
struct voter_tally {
    /* Enough voters are working for the current writer (leader) to keep accepting writes. */
    bool can_write;
    /* Enough voters are working for writes, whichever server becomes the writer (leader). */
    bool can_elect;
    bool has_responding_quorum; /* Enough voters respond, although they may be unable to write. */
    bool any_refuses;
    uint32_t n_responding;
    int32_t failures_tolerated;
};

static bool is_voter_impaired(const struct assessment *a, const struct raft_health *local,
                              struct server_id id)
{
    if (a->group != NULL && integrity_replica_state(a->server, a->group, id) == INTEGRITY_HALTED)
        return true;
    if (local == NULL) return false;
    if (id.v == a->server->identity.server.v) return local->needs_repair || local->disk_stuck;
    for (uint32_t i = 0; i < local->n_impaired; i++)
        if (local->impaired[i].v == id.v) return true;
    return false;
}

/* Returns how many servers may fail before `x` and `y`, whose link is broken, have no
 * server left that relays their traffic. */
static int32_t relay_failures_tolerated(struct assessment *a, struct server_id x,
                                        struct server_id y)
{
    const struct meta *m = &a->server->meta;
    int32_t n = 0;

    for (uint32_t i = 0; i < m->n_servers; i++)
        n += cached_server_view(a, m->servers[i]->id)->connected &&
             health_may_relay(a->server, m->servers[i]->id, x, y);
    return n > 0 ? n - 1 : 0;
}

static void limit_tolerance_by_links(struct assessment *a, const struct server_id *ids, uint32_t n,
                                     struct voter_tally *t)
{
    for (uint32_t i = 0; i < n; i++)
        for (uint32_t k = i + 1; k < n && t->failures_tolerated > 0; k++) {
            if (links_relay_between(a->server, ids[i], ids[k]).v == 0) continue;
            const int32_t relays = relay_failures_tolerated(a, ids[i], ids[k]);
            if (relays < t->failures_tolerated) t->failures_tolerated = relays;
        }
}

/* Adds one set of voters to `t`. `local` is the local replica's health, or NULL. */
static void tally_voter_set(struct assessment *a, const struct raft_health *local,
                            const struct server_id *ids, uint32_t n, const struct raft_rules *rules,
                            struct voter_tally *t)
{
    const uint32_t needed = a->is_multi ? 1 : quorum_to_stay_available(rules, n);
    uint32_t responding = 0, working = 0, healthy = 0;
    bool any_broken_link = false;

    for (uint32_t i = 0; i < n; i++) {
        const struct server_view *v = cached_server_view(a, ids[i]);
        const bool works = v->responds && !v->log_full && !v->disk_fails &&
                           !is_voter_impaired(a, local, ids[i]);
        const bool refuses = write_refusal_reason(a, v) != NULL;
        responding += v->responds;
        working += works && !(a->is_multi && refuses);
        healthy += works && v->connected && !refuses;
        t->any_refuses |= v->responds && refuses;
        any_broken_link |= v->has_broken_link;
    }
    t->can_write &= working >= (a->is_multi ? 1 : quorum_to_accept_writes(rules, n));
    t->can_elect &= working >= needed;
    t->has_responding_quorum &= responding >= (a->is_multi ? 1 : quorum_to_commit(rules, n));
    t->n_responding = responding;
    a->has_no_redundancy |= n <= needed;
    const int32_t tolerated = healthy > needed ? (int32_t)(healthy - needed) : 0;
    if (tolerated < t->failures_tolerated) t->failures_tolerated = tolerated;
    /* In MODE multi, each replica accepts writes without the others. */
    if (any_broken_link && !a->is_multi) limit_tolerance_by_links(a, ids, n, t);
}

/* Counts the voters of the local Raft replica's configuration, or those in the cluster
 * metadata if there is no such replica. */
static struct voter_tally tally_shard_voters(struct assessment *a, const struct meta_shard *shard,
                                             const struct raft_health *local)
{
    struct voter_tally t = {.can_write = true,
                            .can_elect = true,
                            .has_responding_quorum = true,
                            .failures_tolerated = INT32_MAX};

    if (local != NULL && !a->is_multi && !a->is_paxos) {
        const struct raft_members *c = local->config;
        tally_voter_set(a, local, c->voters, c->n_voters, &c->rules, &t);
        if (c->n_old > 0) tally_voter_set(a, local, c->old, c->n_old, &c->old_rules, &t);
        return t;
    }
    const struct raft_rules rules = meta_raft_rules(a->policy, shard->n_voters);
    tally_voter_set(a, local, shard->voters, shard->n_voters, &rules, &t);
    if (a->is_paxos && !shard->settled && shard->n_old > 0)
        tally_voter_set(a, local, shard->old, shard->n_old, &rules, &t);
    return t;
}

/* Returns whether a shard with a single voter has the learners that its ACK option waits
 * for, as with FAILOVER manual. */
static bool has_required_learners(struct assessment *a, const struct meta_shard *shard)
{
    const struct raft_rules rules = meta_raft_rules(a->policy, shard->n_voters);
    uint32_t n = 0;

    if (shard->n_voters > 1 || !rules.replies_before_commit) return true;
    for (uint32_t i = 0; i < shard->n_learners; i++) {
        const struct server_view *v = cached_server_view(a, shard->learners[i]);
        n += v->responds && !v->log_full;
    }
    return n >= (rules.ack == RAFT_ACK_ALL ? shard->n_learners : rules.ack);
}

/* ---- shards ---- */

/* Returns the server that executes the writes of a shard without a local replica, or 0 if unknown.
 * Queries other servers only if the assessment needs the result, because the query wakes an idle
 * shard. */
static struct server_id find_remote_writer(struct assessment *a, struct group_id group,
                                           const struct voter_tally *t)
{
    if (!t->can_write || (t->can_elect && !t->any_refuses)) return (struct server_id){0};
    request_discover_leader(a->server, group);
    return server_group_state_ensure(a->server, group)->route->leader_hint;
}

/* Returns why a write to the shard would fail, or NULL. */
static const char *write_failure_reason(struct assessment *a, const struct meta_shard *shard,
                                        const struct raft_health *local,
                                        const struct voter_tally *t, struct server_id writer)
{
    const uint64_t failover_ns =
        FAILOVER_TIMEOUTS * rtt_timeout_ns(a->server->config.limits.election_ns,
                                           RAFT_ELECTION_ROUND_TRIPS, peers_rtt_max_ns(a->server));
    const char *refusal = writer.v == 0 ? NULL
                                        : write_refusal_reason(a, cached_server_view(a, writer));

    if (refusal != NULL) return refusal;
    if (local != NULL && local->config->n_voters == 1 &&
        local->config->voters[0].v == a->server->identity.server.v) {
        if (local->needs_repair) return refusal_text(SHARD_LOG_CORRUPT);
        if (local->disk_stuck) return "the disk of this server does not respond";
    }
    if (!t->has_responding_quorum) return "no quorum";
    if (!(writer.v != 0 ? t->can_write : t->can_elect) || !has_required_learners(a, shard))
        return "too few replicas can store a write";
    if (writer.v == 0 && local != NULL && local->leaderless_ns >= failover_ns) return "no leader";
    return NULL;
}

/* Returns the age of the data in a MODE multi replica. A replica that reaches no other
 * replica cannot know which writes it lacks, so the time since the last contact counts. */
static uint64_t multi_lag_ns(struct assessment *a, const struct shard *replica)
{
    const struct server *s = a->server;
    struct server_id from;
    uint64_t last_contact_ns = s->started.ns, max_ns = 0, ns;
    uint32_t n = 0;
    bool any_responds = false;

    for (; shard_missing_writes(replica, n, s->now, &from, &ns); n++) {
        max_ns = max_u64(max_ns, ns);
        any_responds |= cached_server_view(a, from)->responds;
        last_contact_ns = max_u64(last_contact_ns, peer_last_contact(s, from).ns);
    }
    return n > 0 && !any_responds ? max_u64(max_ns, s->now.ns - last_contact_ns) : max_ns;
}

/* Fills `out` with the health of the local replica, and adds its lag to the assessment. Returns
 * false if there is no local replica that can route requests. */
static bool examine_replica(struct assessment *a, const struct shard *replica,
                            struct raft_health *out)
{
    const struct server *s = a->server;

    if (replica == NULL) return false;
    raft_health(shard_raft(replica), s->now, out);
    const uint64_t lag_ns = a->is_multi ? multi_lag_ns(a, replica) : a->is_paxos ? 0 : out->lag_ns;
    a->result.replica_lag_ms = max_u64(a->result.replica_lag_ms, lag_ns / NS_PER_MS);
    /* A new replica has no configuration until it has received a snapshot. */
    return out->config->n_voters > 0;
}

/* Returns the shard's voters with one bit per server id. Returns 0 if an id is too large,
 * or if the shard also depends on learners. */
static uint64_t voter_bitmask(const struct meta_shard *shard)
{
    uint64_t set = 0;

    if (shard->n_voters == 1 && shard->n_learners > 0) return 0;
    for (uint32_t i = 0; i < shard->n_voters; i++) {
        if (shard->voters[i].v >= 64) return 0;
        set |= UINT64_C(1) << shard->voters[i].v;
    }
    return set;
}

/* Assesses a shard without reading the local replica, which costs many cache misses. That
 * is possible for an idle replica, which has a leader, is up to date, and has the members
 * that the cluster metadata lists. Returns false if the replica must be read. */
static bool assess_idle_shard(struct assessment *a, const struct meta_shard *shard,
                              const struct group_state *gs)
{
    if (group_state_replica(gs) == NULL || gs->timer.position != 0 || gs->dirty || gs->syncing ||
        !shard->settled)
        return false;
    const uint64_t voters = voter_bitmask(shard);
    if (voters != 0 && voters == a->idle_voters) return true;
    const struct voter_tally t = tally_shard_voters(a, shard, NULL);
    if (!t.can_elect || t.any_refuses || !has_required_learners(a, shard)) return false;
    /* An idle MODE multi replica may still lack the writes of an unreachable replica, because no
     * timer wakes it for those writes. */
    if (a->is_multi && t.n_responding < shard->n_voters) return false;
    if (t.failures_tolerated < a->result.failures_tolerated)
        a->result.failures_tolerated = t.failures_tolerated;
    a->idle_voters = voters;
    return true;
}

static void assess_shard(struct assessment *a, const struct meta_shard *shard,
                         const struct group_state *gs)
{
    struct raft_health health;
    const bool has_replica = examine_replica(a, group_state_replica(gs), &health);
    const struct raft_health *local = has_replica ? &health : NULL;
    a->group = gs;
    const struct voter_tally t = tally_shard_voters(a, shard, local);
    a->group = NULL;
    struct server_id writer = local != NULL ? local->leader
                                            : find_remote_writer(a, shard->group, &t);

    if (writer.v != 0 && !cached_server_view(a, writer)->responds) writer.v = 0;
    const char *failure = write_failure_reason(a, shard, local, &t, writer);
    const bool sees_elections = local != NULL && !a->is_multi && !a->is_paxos;
    const int32_t tolerated = failure == NULL ? t.failures_tolerated : 0;

    a->result.shards_leaderless += sees_elections ? writer.v == 0 : !t.has_responding_quorum;
    if (tolerated < a->result.failures_tolerated) a->result.failures_tolerated = tolerated;
    if (a->result.reason == NULL) a->result.reason = failure;
}

/* Assesses up to BATCH_SHARDS shards of a keyspace, starting at number `first`. Returns
 * false if there are no further shards. The separate loops overlap their cache misses. */
static bool assess_shard_batch(struct assessment *a, uint32_t keyspace, uint32_t first)
{
    const struct meta_shard *shards[BATCH_SHARDS];
    const struct group_state *groups[BATCH_SHARDS];
    uint32_t n = 0;

    for (; n < BATCH_SHARDS; n++) {
        shards[n] = meta_keyspace_shard_at(&a->server->meta, keyspace, first + n);
        if (shards[n] == NULL) break;
        mem_prefetch(&shards[n]->group);
        mem_prefetch(shards[n]->voters);
    }
    for (uint32_t i = 0; i < n; i++) {
        groups[i] = server_group_state_find(a->server, shards[i]->group);
        if (groups[i] == NULL) continue;
        mem_prefetch(&groups[i]->shard);
        mem_prefetch(&groups[i]->syncing);
    }
    for (uint32_t i = 0; i < n; i++)
        if (!assess_idle_shard(a, shards[i], groups[i])) assess_shard(a, shards[i], groups[i]);
    return n == BATCH_SHARDS;
}

/* ---- keyspaces ---- */

/* Returns whether the keyspace's options tolerate a failure in a cluster of this size.
 * The shards may have fewer voters for a while, for example after a forced failover. */
static bool policy_tolerates_failure(const struct assessment *a)
{
    const struct meta *m = &a->server->meta;
    const struct policy *p = a->policy;
    uint32_t servers = 0;

    if (p != NULL && policy_has_single_voter(p)) return false;
    for (uint32_t i = 0; i < m->n_servers; i++) {
        const struct meta_server *server = m->servers[i];
        const bool may_vote = p == NULL || p->n_regions == 0 ||
                              regions_row_can_vote(
                                  p, regions_find_row(p, meta_server_region(m, server->id)));
        servers += server->state == SERVER_ACTIVE && may_vote;
    }
    const uint32_t n = placement_voter_count(servers, p != NULL ? p->replicas : 3, a->is_multi);
    const struct raft_rules rules = meta_raft_rules(p, n);
    return n > (a->is_multi ? 1 : quorum_to_stay_available(&rules, n));
}

/* Returns the reason why this server cannot serve clients regardless of the state of its shards, or
 * NULL if there is no such reason. */
static const char *out_of_service_reason(const struct server *s)
{
    if (s->phase >= PHASE_STOPPING || s->removed || s->route->departure.number != 0)
        return "stopping";
    if (s->bootstrap_wait_reason != NULL) return s->bootstrap_wait_reason;
    return s->phase != PHASE_RUNNING || s->serve_keys_at.ns != 0 ? "starting" : NULL;
}

struct availability availability_assess_keyspace(struct server *s, const struct meta_keyspace *k)
{
    const uint32_t keyspace = k == NULL ? 0 : k->id;
    struct assessment a = {
        .server = s,
        .policy = k == NULL ? NULL : &k->policy,
        .is_multi = k != NULL && policy_has_capability(&k->policy, CAPABILITY_MERGES_WRITES),
        .is_paxos = k != NULL && policy_has_capability(&k->policy, CAPABILITY_QUORUM_WRITES),
        .result = {.reason = out_of_service_reason(s), .failures_tolerated = INT32_MAX},
    };
    uint32_t first = 0;

    if (k != NULL && k->state != KEYSPACE_ACTIVE)
        return (struct availability){.reason = "the keyspace is being created or dropped",
                                     .failures_tolerated = -1};
    while (assess_shard_batch(&a, keyspace, first))
        first += BATCH_SHARDS;
    if (a.result.failures_tolerated == INT32_MAX ||
        (a.has_no_redundancy && !policy_tolerates_failure(&a)))
        a.result.failures_tolerated = -1;
    return a.result;
}

/* Returns whether the local replica of the meta shard has known a leader since the server
 * started. Until then, the server has not proved that it is part of a quorum. */
static bool has_found_meta_leader(const struct server *s)
{
    const struct group_state *gs = server_group_state_find(s, (struct group_id){META_GROUP});
    struct raft_health health;

    if (group_state_replica(gs) == NULL) return false;
    raft_health(shard_raft(gs->shard), s->now, &health);
    return health.had_leader;
}

const char *availability_not_ready_reason(struct server *s)
{
    const char *reason = out_of_service_reason(s);

    if (reason != NULL) return reason;
    for (uint32_t i = 0; i < s->n_groups; i++) {
        const struct shard *replica = group_state_replica(s->all_groups[i]);
        if (replica != NULL && shard_awaits_loss_acceptance(replica)) return "corrupt log";
    }
    const bool cut_off = outage_is_partitioned(s, (struct group_id){META_GROUP});
    if (!cut_off && has_found_meta_leader(s)) return NULL;
    /* A server without a quorum is still useful if no keyspace needs one. */
    for (uint32_t i = 0; i < s->meta.n_keyspaces; i++) {
        const struct meta_keyspace *k = s->meta.keyspaces[i];
        if (k->state == KEYSPACE_ACTIVE && availability_assess_keyspace(s, k).reason != NULL)
            return cut_off ? "no quorum" : "starting";
    }
    return NULL;
}

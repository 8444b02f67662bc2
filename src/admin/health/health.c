/* SPDX-License-Identifier: Apache-2.0 */
/* Assesses shards and keyspaces; see health.h. A site is one server's replica of a MODE
 * multi shard, and an acceptor is one server's replica of a MODE paxos shard. */
#include "admin/health/health.h"

#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "admin/admin.h"
#include "admin/health/keyspace_check.h"
#include "base/hash.h"
#include "peer/links.h"
#include "peer/tls_failure.h"
#include "replication/raft/quorum.h"

enum { NAMES_SHOWN = 3, NAMES_TEXT_MAX = (NAMES_SHOWN + 1) * (META_NAME_MAX + 2) };

static bool is_unrepairable(struct bytes problem)
{
    return problem.len > 0 && refusal_of_text(problem) == SHARD_LOG_CORRUPT;
}

static bool is_removal_wait(struct bytes problem)
{
    return bytes_skip_prefix(&problem, INTEGRITY_REMOVAL_WAITS) && problem.len > 0;
}

/* ---- state of a shard ---- */

/* The state of one shard, combined from what each server reports about its replica. */
struct shard_view {
    const struct server *server;
    const struct gather *gather;
    const struct meta_shard *shard;
    const struct meta_keyspace *keyspace; /* NULL for the meta shard. */
    /* True if the shard's mode has no leader (MODE multi or MODE paxos). */
    bool is_leaderless;
    /* True if a majority of the replicas must agree on each write (MODE paxos). */
    bool is_paxos;
    /* Report of the leader with the highest term, or of any replica in a leaderless mode.
     * NULL if no such server replied. */
    const struct report_row *leader_report;
    struct server_id leader;
    /* All voters, the voters that did not reply, and the voters that replied but cannot
     * take part in writes. */
    struct server_set voters, unreachable, impaired;
    /* The problem text that the first server in `impaired` reported. An impaired voter is
     * reachable but cannot take part in writes. */
    struct bytes impairment;
    struct raft_rules rules;
    uint32_t n_needed; /* Number of working voters that writes require. */
    /* The reason why the leader refuses writes, or empty if writes are accepted. */
    struct bytes refusal;
    bool has_integrity_problem; /* A replica is corrupt, has diverged, or is being rebuilt. */
};

/* A replica with some corrupt records or with a wrong clock still takes part in writes. */
struct bytes health_write_blocking_problem(const struct report_row *row)
{
    const enum integrity_state state = integrity_state_from_problem(row->problem);

    return state == INTEGRITY_DISPUTED || state == INTEGRITY_CORRUPT ||
                   is_removal_wait(row->problem) || report_is_warning(row->problem)
               ? BYTES_OF("")
               : row->problem;
}

bool health_may_relay(const struct server *s, struct server_id via, struct server_id x,
                      struct server_id y)
{
    return via.v != x.v && via.v != y.v && links_relay_between(s, via, x).v == 0 &&
           links_relay_between(s, via, y).v == 0;
}

static const struct report_row *replica_report(const struct shard_view *view, struct server_id id)
{
    const struct gather_part *part = gather_find_part(view->gather, id);

    if (part == NULL || part->state != PART_RECEIVED) return NULL;
    return gather_find_row(part, view->shard->group);
}

static bool has_server_replied(const struct shard_view *view, struct server_id id)
{
    const struct gather_part *part = gather_find_part(view->gather, id);

    return part != NULL && part->state == PART_RECEIVED;
}

/* Returns whether the replica that reported `row` should represent the shard (`leader_report`)
 * instead of the current choice. The leader with the highest term is preferred. In a leaderless
 * mode any replica qualifies, and a replica without a problem is preferred. */
static bool is_better_leader_report(const struct shard_view *view, const struct report_row *row)
{
    if (view->is_leaderless)
        return (row->role == REPORT_SITE || row->role == REPORT_ACCEPTOR) &&
               (view->leader_report == NULL ||
                (row->problem.len == 0 && view->leader_report->problem.len > 0));
    return row->role == REPORT_LEADER &&
           (view->leader_report == NULL || row->term.v > view->leader_report->term.v);
}

static void find_leader(struct shard_view *view)
{
    const struct gather *g = view->gather;

    for (uint32_t i = 0; (i = gather_next_part_with_group(g, view->shard->group, i)) < g->n_parts;
         i++) {
        const struct server_id id = g->parts[i].server;
        const struct report_row *row = replica_report(view, id);
        if (row == NULL) continue;
        view->has_integrity_problem |= integrity_state_from_problem(row->problem) !=
                                       INTEGRITY_HEALTHY;
        if (!is_better_leader_report(view, row)) continue;
        view->leader_report = row;
        view->leader = id;
    }
}

static void classify_voters(struct shard_view *view)
{
    for (uint32_t i = 0; i < view->voters.n; i++) {
        const struct server_id id = view->voters.ids[i];
        const struct report_row *row = replica_report(view, id);
        if (!has_server_replied(view, id)) {
            view->unreachable.ids[view->unreachable.n++] = id;
        } else if (row == NULL || health_write_blocking_problem(row).len > 0 ||
                   (view->leader_report != NULL && row != view->leader_report &&
                    !view->is_leaderless && row->leader.v != view->leader.v)) {
            if (view->impaired.n == 0 && row != NULL)
                view->impairment = health_write_blocking_problem(row);
            view->impaired.ids[view->impaired.n++] = id;
        }
    }
}

/* Returns the number of voters that are reachable and can take part in writes. */
static uint32_t count_working_voters(const struct shard_view *view)
{
    return view->voters.n - view->unreachable.n - view->impaired.n;
}

/* Evaluates one set of voters, and stores the result in `view` if this set tolerates fewer failures
 * than the set already stored there. Joint consensus needs a quorum in both the old and the new
 * set, so the weaker set decides. */
static void assess_voter_set(struct shard_view *view, const struct server_id *ids, uint32_t n,
                             const struct raft_rules *rules)
{
    struct shard_view candidate = *view;

    candidate.voters.n = candidate.unreachable.n = candidate.impaired.n = 0;
    candidate.rules = *rules;
    candidate.n_needed = view->is_leaderless && !view->is_paxos
                             ? 1
                             : quorum_to_stay_available(rules, n);
    for (uint32_t i = 0; i < n && i < META_REPLICAS_MAX; i++)
        candidate.voters.ids[candidate.voters.n++] = ids[i];
    classify_voters(&candidate);
    const int32_t tolerated = (int32_t)(count_working_voters(&candidate) - candidate.n_needed);
    const int32_t tolerated_before = (int32_t)(count_working_voters(view) - view->n_needed);
    if (view->voters.n == 0 || tolerated < tolerated_before) *view = candidate;
}

/* Fills `view` with the state of a shard's voters. Uses the current membership of the local
 * replica, or the membership from the cluster metadata if there is no local Raft replica. */
static void assess_shard_members(struct server *s, const struct gather *g,
                                 const struct meta_shard *shard, struct shard_view *view)
{
    const struct group_state *gs = server_group_state_find(s, shard->group);
    struct raft_info info = {.role = RAFT_FOLLOWER};

    *view = (struct shard_view){.server = s, .gather = g, .shard = shard};
    view->keyspace = meta_keyspace(&s->meta, shard->keyspace);
    view->is_leaderless = meta_shard_is_leaderless(&s->meta, shard);
    view->is_paxos = meta_shard_has_capability(&s->meta, shard, CAPABILITY_QUORUM_WRITES);
    view->has_integrity_problem = shard->n_withdrawn > 0;
    find_leader(view);
    if (group_state_replica(gs) != NULL && !view->is_leaderless)
        info = shard_raft_status(gs->shard);
    if (info.config.n_voters > 0) {
        assess_voter_set(view, info.config.voters, info.config.n_voters, &info.config.rules);
        if (info.config.n_old > 0)
            assess_voter_set(view, info.config.old, info.config.n_old, &info.config.old_rules);
        return;
    }
    const struct raft_rules rules = meta_raft_rules(
        view->keyspace == NULL ? NULL : &view->keyspace->policy, shard->n_voters);
    assess_voter_set(view, shard->voters, shard->n_voters, &rules);
    if (view->is_paxos && !shard->settled && shard->n_old > 0)
        assess_voter_set(view, shard->old, shard->n_old, &rules);
}

struct replica_count {
    uint32_t n;
    struct server_set unreachable; /* Only the first NAMES_SHOWN `ids` are valid. */
};

static void count_if_not_voter(const struct shard_view *view, struct server_id id,
                               struct replica_count *count)
{
    if (server_ids_contain(view->voters.ids, view->voters.n, id)) return;
    count->n++;
    if (has_server_replied(view, id)) return;
    if (count->unreachable.n < NAMES_SHOWN) count->unreachable.ids[count->unreachable.n] = id;
    count->unreachable.n++;
}

/* Counts the voters and the learners. Every server has a replica of the meta shard, and a MODE
 * paxos learner has no data. */
static struct replica_count count_replicas(const struct shard_view *view)
{
    const struct meta *m = &view->server->meta;
    struct replica_count count = {view->voters.n, view->unreachable};

    for (uint32_t i = 0; view->keyspace == NULL && i < m->n_servers; i++)
        count_if_not_voter(view, m->servers[i]->id, &count);
    for (uint32_t i = 0; view->keyspace != NULL && !view->is_paxos && i < view->shard->n_learners;
         i++)
        count_if_not_voter(view, view->shard->learners[i], &count);
    return count;
}

/* ---- explanations and advice ---- */

PRINTF_LIKE(2, 3) static void format_health_text(char out[HEALTH_TEXT_MAX], const char *format, ...)
{
    va_list args;

    va_start(args, format);
    vsnprintf(out, HEALTH_TEXT_MAX, format, args);
    va_end(args);
}

static const char *format_server_names(const struct shard_view *view,
                                       const struct server_set *servers, char out[NAMES_TEXT_MAX])
{
    int len = 0;

    out[0] = 0;
    for (uint32_t i = 0; i < servers->n && i < NAMES_SHOWN; i++)
        len += snprintf(out + len, NAMES_TEXT_MAX - (size_t)len, "%s%s", i > 0 ? ", " : "",
                        meta_server_name(&view->server->meta, servers->ids[i]));
    if (servers->n > NAMES_SHOWN)
        snprintf(out + len, NAMES_TEXT_MAX - (size_t)len, " and %u more", servers->n - NAMES_SHOWN);
    return out;
}

static bool reaches_no_server(const struct gather *g)
{
    for (uint32_t i = 1; i < g->n_parts; i++)
        if (g->parts[i].state == PART_RECEIVED) return false;
    return g->n_parts > 1;
}

/* Explains that this server reaches no other server. The server cannot tell a partition
 * from a failure of all the others, so the text names both. */
static void explain_cut_off(const struct shard_view *view, struct health *h)
{
    const struct gather_part *other = &view->gather->parts[1];
    const struct meta_server *server = meta_server(&view->server->meta, other->server);
    const uint32_t others = view->gather->n_parts - 1;

    char who[32] = "server", names[NAMES_TEXT_MAX] = "the servers that are down";

    if (others != 1) snprintf(who, sizeof who, "%u servers", others);
    if (view->unreachable.n > 0) format_server_names(view, &view->unreachable, names);
    format_health_text(
        h->reason,
        "%s (the server queried) cannot reach the other %s: it is partitioned, or %s down",
        view->server->identity.name, who, others == 1 ? "the other server is" : "they are");
    format_health_text(
        h->advice,
        "restart %s; if the network is the cause, fix it or query "
        "another server (sennit status --server %s); if that data is permanently lost, "
        "see sennit recover --help",
        names, server == NULL ? "HOST:PORT" : server->client_address.at);
}

/* Explains how many replicas are unreachable. Only voters decide whether the shard is available, so
 * their number is added if the shard also has learners. */
static void explain_unreachable_replicas(const struct shard_view *view, struct health *h)
{
    const struct replica_count all = count_replicas(view);
    const uint32_t n = all.unreachable.n;
    char names[NAMES_TEXT_MAX], voters[64] = "";

    if (all.n > view->voters.n && view->unreachable.n == view->voters.n)
        snprintf(voters, sizeof voters, ", including all %u voters", view->voters.n);
    else if (all.n > view->voters.n)
        snprintf(voters, sizeof voters, ", including %u of the %u voters", view->unreachable.n,
                 view->voters.n);
    format_health_text(h->reason, "%u of %u replicas %s unreachable (%s)%s", n, all.n,
                       n == 1 ? "is" : "are", format_server_names(view, &all.unreachable, names),
                       voters);
}

static void explain_missing_voters(const struct shard_view *view, struct health *h)
{
    char names[NAMES_TEXT_MAX];

    if (view->unreachable.n == 0) {
        format_health_text(h->reason, "%u of %u replicas cannot take part in writes (%s)%s%.*s",
                           view->impaired.n, count_replicas(view).n,
                           format_server_names(view, &view->impaired, names),
                           view->impairment.len > 0 ? ": " : "", BYTES_ARGS(view->impairment));
        if (refusal_of_text(view->impairment) != SHARD_ACCEPTED)
            format_health_text(h->advice, "%s", refusal_advice(view->impairment));
        else
            format_health_text(
                h->advice,
                "this is temporary unless a disk is full, a disk has failed or the network "
                "is broken; check the log of %s",
                meta_server_name(&view->server->meta, view->impaired.ids[0]));
        return;
    }
    format_server_names(view, &view->unreachable, names);
    if (view->voters.n == 1)
        format_health_text(h->reason, "%s, the only server that can accept writes, is unreachable",
                           names);
    else
        explain_unreachable_replicas(view, h);
}

/* Returns the first region in the keyspace's REGIONS option that has a reachable learner.
 * Returns NULL if there is none, or if a voter is reachable. */
static const char *find_standby_region(const struct shard_view *view)
{
    if (view->keyspace == NULL || view->unreachable.n < view->voters.n) return NULL;
    for (uint32_t row = 0; row < view->keyspace->policy.n_regions; row++) {
        const char *region = view->keyspace->policy.regions[row].name;
        for (uint32_t i = 0; i < view->shard->n_learners; i++)
            if (replica_report(view, view->shard->learners[i]) != NULL &&
                bytes_equal(meta_server_region(&view->server->meta, view->shard->learners[i]),
                            bytes_of_str(region)))
                return region;
    }
    return NULL;
}

/* Advises how to restore the unreachable servers, or how to continue without them. */
static void advise_on_unreachable(const struct shard_view *view, struct health *h)
{
    const bool can_force = view->keyspace != NULL &&
                           admin_known_leader(view->server, (struct group_id){META_GROUP}).v != 0;
    const char *region = find_standby_region(view);
    char names[NAMES_TEXT_MAX];

    format_server_names(view, &view->unreachable, names);
    if (view->leader_report != NULL)
        format_health_text(h->advice,
                           "restart %s; to replace a server that is permanently lost, see sennit "
                           "cluster replace --help",
                           names);
    else if (view->is_paxos)
        format_health_text(
            h->advice, "restart %s; the keyspace is available as soon as %u replicas are reachable",
            names, view->n_needed);
    else if (view->is_leaderless)
        format_health_text(h->advice,
                           "restart any of these servers; one replica is enough, and it serves "
                           "the writes that it had received");
    else if (can_force && region != NULL)
        format_health_text(
            h->advice,
            "restart %s; if the home region is permanently lost, continue in another "
            "region: sennit cluster failover %s --region %s --force",
            names, view->keyspace->name.at, region);
    else if (can_force)
        format_health_text(
            h->advice,
            "restart %s; if that data is permanently lost, continue with the remaining "
            "replicas: sennit cluster failover %s --force",
            names, view->keyspace->name.at);
    else
        format_health_text(
            h->advice,
            "restart %s; if that data is permanently lost, rebuild the cluster from a "
            "remaining server: see sennit recover --help",
            names);
}

static void explain_no_leader(const struct shard_view *view, struct health *h)
{
    if (is_unrepairable(view->impairment)) {
        format_health_text(h->reason, "%.*s", BYTES_ARGS(view->impairment));
        format_health_text(h->advice, "%s", refusal_advice(view->impairment));
    } else if (count_working_voters(view) >= view->n_needed) {
        format_health_text(h->reason, "enough replicas are reachable, but none is the leader");
        format_health_text(h->advice,
                           "an election should finish within seconds; if it does not, check "
                           "the server logs");
    } else if (reaches_no_server(view->gather)) {
        explain_cut_off(view, h);
    } else {
        explain_missing_voters(view, h);
        if (view->unreachable.n > 0)
            advise_on_unreachable(view, h);
        else if (view->voters.n == 1 &&
                 (bytes_equal(view->impairment, BYTES_OF(INTEGRITY_LOG_CORRUPT)) ||
                  health_is_meta_stuck(view->server, view->gather, view->voters.ids[0])))
            health_advise_takeover(view->server, view->gather, view->voters.ids[0], false, h);
    }
}

/* Explains that the leader refuses writes. Quotes the leader's reason and adds any
 * unreachable voters, which may be the cause. */
static void explain_refused_writes(const struct shard_view *view, struct health *h)
{
    const struct bytes problem = view->refusal;
    struct health missing = {.reason = ""};

    if (view->unreachable.n > 0) explain_missing_voters(view, &missing);
    format_health_text(h->reason, "%s%s reports: %.*s%s%s",
                       meta_server_name(&view->server->meta, view->leader),
                       view->is_leaderless ? "" : " (the leader)", BYTES_ARGS(problem),
                       view->unreachable.n > 0 ? "; " : "", missing.reason);
    format_health_text(h->advice, "%s", refusal_advice(problem));
}

static void explain_delayed_removal(const struct shard_view *view, struct health *h)
{
    format_health_text(h->reason, "shard %u: %.*s", view->shard->group.v,
                       BYTES_ARGS(view->leader_report->problem));
    format_health_text(h->advice,
                       "no action is required; the remaining replicas read all their data first");
}

static void explain_too_few_servers(const struct shard_view *view, uint32_t servers,
                                    struct health *h)
{
    const struct bytes peer = view->server->config.advertise_peer;

    if (servers == 1)
        format_health_text(h->reason, "the cluster has only one server");
    else
        format_health_text(h->reason, "the cluster has two servers, and only %s votes",
                           meta_server_name(&view->server->meta, view->voters.ids[0]));
    format_health_text(
        h->advice, "no action is required; to tolerate a server failure, start %s with --join %.*s",
        servers == 1 ? "two more servers" : "a third server", BYTES_ARGS(peer));
}

/* Explains why a shard tolerates no failure although all of its servers are up. The cause
 * is a keyspace option, too few servers, or replicas that are still catching up. */
static void explain_no_redundancy(const struct shard_view *view, struct health *h)
{
    const struct meta_keyspace *k = view->keyspace;
    const char *first = meta_server_name(&view->server->meta, view->voters.ids[0]);

    if (view->server->meta.n_servers < (view->is_leaderless && !view->is_paxos ? 2 : 3)) {
        explain_too_few_servers(view, view->server->meta.n_servers, h);
    } else if (k != NULL && policy_has_single_voter(&k->policy)) {
        format_health_text(h->reason, "with FAILOVER manual, no new primary is elected if %s fails",
                           first);
        format_health_text(h->advice,
                           "no action is required; if %s is lost, choose a new primary: "
                           "sennit cluster failover %s --force",
                           first, k->name.at);
    } else if (k != NULL && view->voters.n > 1) {
        format_health_text(h->reason, "the ACK option requires all %u replicas", view->voters.n);
        format_health_text(h->advice,
                           "no action is required; to tolerate a server failure, lower ACK: sennit "
                           "keyspace alter %s ACK 1",
                           k->name.at);
    } else if (k != NULL && k->policy.n_regions > 0) {
        format_health_text(h->reason, "only %s can accept writes", first);
        format_health_text(h->advice,
                           "to tolerate a server failure, region %s needs three servers, and three "
                           "replicas in the keyspace's REGIONS option",
                           k->policy.regions[0].name);
    } else if (k != NULL && k->policy.replicas < 3) {
        h->remedy.kind = REMEDY_ADD_REPLICAS;
        format_health_text(h->reason, "only %s can accept writes", first);
        format_health_text(
            h->advice,
            "no action is required; to tolerate a server failure, use three replicas: "
            "sennit keyspace alter %s REPLICAS 3",
            k->name.at);
    } else {
        format_health_text(
            h->reason, "only %s can accept writes until the other replicas have caught up", first);
        format_health_text(h->advice,
                           "wait; sennit status --all shows the progress of the new replicas");
    }
}

/* Appends a warning to the health text if a MODE paxos shard has learners but only one voter. That
 * voter has the only copy of the data. */
static void explain_single_copy(const struct shard_view *view, struct health *h)
{
    const size_t len = strlen(h->reason);

    if (!view->is_paxos || view->voters.n > 1 || view->shard->n_learners == 0) return;
    snprintf(h->reason + len, sizeof h->reason - len,
             "; %s has the only copy of the data, because a MODE paxos replica that does not "
             "vote receives no writes",
             meta_server_name(&view->server->meta, view->voters.ids[0]));
}

/* ---- health of a shard ---- */

/* Returns why the leader refuses writes, or an empty text. A leader of version 0.1.0 does
 * not report that it has too few followers, so that case is computed here. */
static struct bytes leader_refusal_reason(const struct shard_view *view)
{
    if (view->leader_report == NULL) return BYTES_OF("");
    const struct bytes problem = health_write_blocking_problem(view->leader_report);

    if (view->is_leaderless || problem.len > 0 || view->voters.n == 1 ||
        view->voters.n - view->unreachable.n >= quorum_to_acknowledge(&view->rules, view->voters.n))
        return problem;
    return bytes_of_str(refusal_text(SHARD_TOO_FEW_REPLICAS));
}

/* Returns whether the replica that reported `row`, which may be NULL, can serve reads. A replica
 * that cannot log writes still can, and so can one with only some corrupt keys. */
static bool serves_reads(const struct report_row *row)
{
    return row != NULL && row->applied.v > 0 &&
           integrity_state_from_problem(row->problem) < INTEGRITY_HALTED &&
           !bytes_equal(row->problem, BYTES_OF(INTEGRITY_LOG_CORRUPT));
}

/* Returns whether the shard can be read. MODE paxos needs a quorum. One replica is enough in MODE
 * multi, and with READ any unless MAXLAG requires a leader. */
static bool is_readable(const struct shard_view *view)
{
    const struct gather *g = view->gather;
    uint32_t n = 0;

    if (view->is_paxos) {
        for (uint32_t i = 0; i < view->voters.n; i++)
            n += serves_reads(replica_report(view, view->voters.ids[i]));
        return n >= view->n_needed;
    }
    if (view->leader_report != NULL &&
        integrity_state_from_problem(view->leader_report->problem) < INTEGRITY_HALTED)
        return true;
    if (is_unrepairable(view->impairment))
        return view->keyspace == NULL || (view->keyspace->policy.read != READ_LINEARIZABLE &&
                                          view->keyspace->policy.read != READ_LEASE);
    if (!view->is_leaderless &&
        (view->keyspace == NULL || view->keyspace->policy.read != READ_ANY ||
         (view->keyspace->policy.maxlag_ms > 0 && view->leader_report == NULL)))
        return false;
    for (uint32_t i = 0; (i = gather_next_part_with_group(g, view->shard->group, i)) < g->n_parts;
         i++)
        if (serves_reads(replica_report(view, g->parts[i].server))) return true;
    return false;
}

/* Returns how many servers can reach both `x` and `y` directly. */
static int32_t count_relays(const struct shard_view *view, struct server_id x, struct server_id y)
{
    int32_t n = 0;

    for (uint32_t i = 0; i < view->gather->n_parts; i++) {
        const struct server_id id = view->gather->parts[i].server;
        n += view->gather->parts[i].state == PART_RECEIVED &&
             health_may_relay(view->server, id, x, y);
    }
    return n;
}

struct broken_link {
    struct server_id x, y, relay;
};

/* Returns how many failures the shard tolerates, given that the voters alone tolerate `tolerated`.
 * Two voters with a broken link communicate through a third server, so at least one server that can
 * relay their traffic must stay up. If a link lowers the result, that link is stored in
 * `*weakest`. */
static int32_t limit_tolerance_by_links(const struct shard_view *view, int32_t tolerated,
                                        struct broken_link *weakest)
{
    /* In MODE multi, each replica accepts writes without the others. */
    if (view->is_leaderless && !view->is_paxos) return tolerated;
    for (uint32_t i = 0; i < view->voters.n && tolerated > 0; i++) {
        for (uint32_t k = i + 1; k < view->voters.n; k++) {
            const struct server_id x = view->voters.ids[i], y = view->voters.ids[k];
            const struct server_id relay = links_relay_between(view->server, x, y);
            if (relay.v == 0) continue;
            const int32_t relays = count_relays(view, x, y),
                          relays_tolerated = relays > 0 ? relays - 1 : 0;
            if (relays_tolerated >= tolerated) continue;
            tolerated = relays_tolerated;
            *weakest = (struct broken_link){x, y, relay};
        }
    }
    return tolerated;
}

static void explain_broken_link(const struct meta *m, const struct broken_link *link,
                                struct health *h)
{
    const char *x = meta_server_name(m, link->x), *y = meta_server_name(m, link->y);
    const char *relay = meta_server_name(m, link->relay);

    format_health_text(h->reason,
                       "the link between %s and %s is broken, and %s relays their traffic", x, y,
                       relay);
    format_health_text(
        h->advice, "repair the network between %s and %s; until then, do not stop %s", x, y, relay);
    h->remedy.kind = REMEDY_NONE;
}

/* Returns whether enough voters remain to commit a write. Otherwise the shard is treated as having
 * no leader, although a Raft leader needs about a second to notice this and step down. */
static bool can_commit(const struct shard_view *view)
{
    if (view->is_paxos) return count_working_voters(view) >= view->n_needed;
    return view->is_leaderless ||
           view->voters.n - view->unreachable.n >= quorum_to_commit(&view->rules, view->voters.n);
}

/* Fills `view` and returns the shard's health, without the name and the texts. Formatting texts for
 * each of 10,000 shards would take longer than the assessment. */
static struct health_row rate_shard_health(struct server *s, const struct gather *g,
                                           const struct meta_shard *shard, struct shard_view *view,
                                           struct broken_link *weakest)
{
    assess_shard_members(s, g, shard, view);
    if (!can_commit(view)) view->leader_report = NULL;
    view->refusal = leader_refusal_reason(view);
    struct health_row row = {.keyspace = shard->keyspace,
                             .shard = shard->group,
                             .failures_max = (int32_t)(view->voters.n - view->n_needed),
                             .readable = is_readable(view),
                             .writable = view->leader_report != NULL && view->refusal.len == 0};
    if (row.writable && count_working_voters(view) > view->n_needed && !view->has_integrity_problem)
        row.failures_left = limit_tolerance_by_links(
            view, (int32_t)(count_working_voters(view) - view->n_needed), weakest);
    if (view->has_integrity_problem) health_name_integrity_cause(g, shard, &row);
    row.level = !row.writable            ? HEALTH_UNWRITABLE
                : row.failures_left == 0 ? HEALTH_AT_RISK
                                         : HEALTH_OK;
    return row;
}

/* Returns the action that helps most with the shard's problem. */
static struct remedy choose_remedy(const struct shard_view *view, const struct health_row *row)
{
    const bool refuses = view->leader_report != NULL && !row->writable;
    const enum shard_refusal cause = refusal_of_text(refuses ? view->refusal : view->impairment);
    struct remedy r = {.servers = {{refuses ? view->leader : view->impaired.ids[0]}, 1}};

    if (cause == SHARD_LOG_CORRUPT) {
        r.kind = REMEDY_EXPLAIN_RECOVER;
    } else if (cause == SHARD_NO_MEMORY && (refuses || view->unreachable.n == 0)) {
        r.kind = REMEDY_RAISE_MEMORY;
        for (uint32_t i = 0; i < view->voters.n && r.servers.n < META_REPLICAS_MAX; i++)
            if (view->voters.ids[i].v != r.servers.ids[0].v &&
                has_server_replied(view, view->voters.ids[i]))
                r.servers.ids[r.servers.n++] = view->voters.ids[i];
    } else if (cause == SHARD_DISK_FULL && (refuses || view->unreachable.n == 0)) {
        r.kind = REMEDY_SHOW_DISK;
    } else if (view->unreachable.n > 0 &&
               (view->leader_report != NULL || count_working_voters(view) < view->n_needed)) {
        r = (struct remedy){REMEDY_START, view->unreachable};
    }
    return r;
}

/* Writes the cause for the headline if server `id` reports `problem`, which may be empty. */
static void name_server_problem(const struct shard_view *view, struct server_id id,
                                struct bytes problem, char out[HEALTH_CAUSE_MAX])
{
    const enum shard_refusal refusal = refusal_of_text(problem);
    const char *state = refusal == SHARD_DISK_FULL     ? HEALTH_CAUSE_FULL_DISK
                        : refusal == SHARD_NO_MEMORY   ? HEALTH_CAUSE_NO_MEMORY
                        : refusal == SHARD_LOG_CORRUPT ? "has a corrupt log"
                        : refusal == SHARD_TOO_FEW_REPLICAS
                            ? "has fewer followers than ACK requires"
                        : bytes_equal(problem, BYTES_OF(REFUSAL_DISK_HUNG))
                            ? HEALTH_CAUSE_HUNG_DISK
                            : "cannot take part in writes";

    if (bytes_equal(problem, BYTES_OF(REFUSAL_QUORUM_FULL)))
        snprintf(out, HEALTH_CAUSE_MAX, "too many servers have a full disk");
    else if (refusal == SHARD_OVER_LIMIT)
        snprintf(out, HEALTH_CAUSE_MAX, HEALTH_CAUSE_MAXMEMORY);
    else
        snprintf(out, HEALTH_CAUSE_MAX, "server %s %s", meta_server_name(&view->server->meta, id),
                 state);
}

/* Sets row->cause to the failure that matters most for the shard, if there is any. */
static void name_cause(const struct shard_view *view, const struct broken_link *link,
                       struct health_row *row)
{
    const struct meta *m = &view->server->meta;
    const bool has_unreachable = view->keyspace == NULL ? view->unreachable.n > 0
                                                        : count_replicas(view).unreachable.n > 0;
    const bool is_missing_replicas = has_unreachable &&
                                     refusal_of_text(view->refusal) == SHARD_TOO_FEW_REPLICAS;

    if (view->has_integrity_problem && (row->writable || view->unreachable.n == 0)) return;
    row->cause[0] = 0;
    if (view->refusal.len > 0 && !is_missing_replicas)
        name_server_problem(view, view->leader, view->refusal, row->cause);
    else if (link->relay.v != 0)
        snprintf(row->cause, sizeof row->cause, "the link between %s and %s is broken",
                 meta_server_name(m, link->x), meta_server_name(m, link->y));
    else if (view->unreachable.n == 0 && view->impaired.n > 0)
        name_server_problem(view, view->impaired.ids[0], view->impairment, row->cause);
    else if (view->leader_report == NULL && view->unreachable.n == 0)
        snprintf(row->cause, sizeof row->cause, "a shard has no leader");
    else if (has_unreachable)
        snprintf(row->cause, sizeof row->cause, HEALTH_CAUSE_UNREACHABLE);
}

/* Looks for a TLS failure between this server and the shard's unreachable servers. Returns whether
 * there is one, and sets `*is_only_cause` to whether TLS fails with all of those servers. */
static bool find_tls_failure(const struct shard_view *view, struct tls_failure_text *out,
                             bool *is_only_cause)
{
    const struct server *s = view->server;
    bool found = false;

    *is_only_cause = true;
    for (uint32_t i = 0; i < view->gather->n_parts; i++) {
        const struct gather_part *part = &view->gather->parts[i];
        if (part->state == PART_RECEIVED ||
            (view->keyspace != NULL && !meta_shard_has_member(view->shard, part->server)))
            continue;
        if (tls_failure_between(s, s->identity.server, part->server, out))
            found = true;
        else
            *is_only_cause = false;
    }
    return found;
}

/* Replaces the explanation of a broken link or of unreachable servers if TLS is the cause. Neither
 * a restart nor a repair of the network would help then. */
static void explain_tls_failure(const struct shard_view *view, const struct broken_link *link,
                                struct health *h)
{
    struct tls_failure_text tls;
    bool is_only_cause = true;

    if (strcmp(h->row.cause, HEALTH_CAUSE_UNREACHABLE) == 0) {
        if (!find_tls_failure(view, &tls, &is_only_cause)) return;
    } else if (link->relay.v == 0 || !h->row.writable ||
               !tls_failure_between(view->server, link->x, link->y, &tls)) {
        return;
    }
    if (!is_only_cause) {
        const size_t len = strlen(h->reason);
        snprintf(h->reason + len, sizeof h->reason - len, "%s%s", len > 0 ? "; " : "", tls.cause);
        return;
    }
    snprintf(h->row.cause, sizeof h->row.cause, "%.*s", HEALTH_CAUSE_MAX - 1, tls.cause);
    format_health_text(h->reason, "%s", tls.cause);
    format_health_text(h->advice, "%s", tls.advice);
    h->remedy.kind = REMEDY_NONE;
}

/* Completes h->row from the keyspace and the texts. */
static void complete_health_row(struct health *h)
{
    const char *name = h->keyspace == NULL ? HEALTH_META_NAME : h->keyspace->name.at;

    snprintf(h->row.name, sizeof h->row.name, "%.*s", META_NAME_MAX, name);
    h->row.cause_hash = h->reason[0] == 0 ? 0 : hash64(bytes_of_str(h->reason));
    h->row.is_mirror = h->keyspace != NULL && h->keyspace->policy.mirror;
}

struct health health_of_shard(struct server *s, const struct gather *g,
                              const struct meta_shard *shard)
{
    struct broken_link weakest = {.relay = {0}};
    struct shard_view view;
    struct health h = {.row = rate_shard_health(s, g, shard, &view, &weakest)};

    h.keyspace = view.keyspace;
    h.remedy = choose_remedy(&view, &h.row);
    name_cause(&view, &weakest, &h.row);
    if (view.has_integrity_problem && (h.row.writable || view.unreachable.n == 0)) {
        health_explain_integrity(s, g, shard, &h);
    } else if (view.leader_report == NULL) {
        explain_no_leader(&view, &h);
    } else if (!h.row.writable) {
        explain_refused_writes(&view, &h);
    } else if (weakest.relay.v != 0) {
        explain_broken_link(&s->meta, &weakest, &h);
    } else if (view.unreachable.n + view.impaired.n > 0) {
        explain_missing_voters(&view, &h);
        if (view.unreachable.n > 0) advise_on_unreachable(&view, &h);
    } else if (is_removal_wait(view.leader_report->problem)) {
        explain_delayed_removal(&view, &h);
    } else if (h.row.failures_left == 0) {
        explain_no_redundancy(&view, &h);
        explain_single_copy(&view, &h);
    }
    explain_tls_failure(&view, &weakest, &h);
    complete_health_row(&h);
    return h;
}

/* ---- health of a keyspace ---- */

/* Returns the health of a keyspace that is being created or dropped. */
static struct health changing_keyspace_health(const struct meta_keyspace *k)
{
    const bool is_dropping = k != NULL && k->state == KEYSPACE_DROPPING;
    struct health h = {.keyspace = k,
                       .row = {.keyspace = k == NULL ? 0 : k->id,
                               .level = HEALTH_AT_RISK,
                               .failures_left = -1,
                               .failures_max = -1}};

    format_health_text(h.reason, "the keyspace is being %s", is_dropping ? "dropped" : "created");
    format_health_text(
        h.advice, "wait a moment; if this persists, a shard of another keyspace has no leader");
    complete_health_row(&h);
    return h;
}

/* Adds advice to the meta shard's health if a server is unreachable and no keyspace needs that
 * server. Such a server stays a member after its replicas were rebuilt elsewhere. */
static void advise_on_unused_server(struct server *s, const struct gather *g, struct health *h)
{
    for (uint32_t i = 1; i < g->n_parts; i++) {
        const struct meta_server *server = meta_server(&s->meta, g->parts[i].server);
        if (server == NULL || server->state != SERVER_ACTIVE ||
            g->parts[i].state == PART_RECEIVED ||
            meta_count_server_replicas(&s->meta, server->id) > 0)
            continue;
        const struct instant last_contact = peer_last_contact(s, server->id);
        const bool is_lost = s->now.ns >= (last_contact.ns != 0 ? last_contact.ns : s->started.ns) +
                                              s->config.limits.replace_after_ns;
        h->remedy = (struct remedy){is_lost ? REMEDY_REMOVE : REMEDY_START, {{server->id}, 1}};
        format_health_text(
            h->advice,
            is_lost ? "%s has been unreachable for longer than replace-after and holds no "
                      "replicas; if it will not return, remove it, after which its data "
                      "directory can no longer be used"
                    : "restart %s, which is unreachable but holds no replicas",
            server->name.at);
        return;
    }
}

/* Returns the health of keyspace `k`, given its worst shard, which may be NULL. */
static struct health health_from_worst_shard(struct server *s, const struct gather *g,
                                             const struct meta_keyspace *k,
                                             const struct meta_shard *worst)
{
    if (worst == NULL || (k != NULL && k->state != KEYSPACE_ACTIVE))
        return changing_keyspace_health(k);
    struct health h = health_of_shard(s, g, worst);

    if (k == NULL && h.advice[0] == 0) advise_on_unused_server(s, g, &h);
    return h;
}

struct health health_of_keyspace(struct server *s, const struct gather *g,
                                 const struct meta_keyspace *k)
{
    const uint32_t id = k == NULL ? 0 : k->id;
    const struct meta_shard *shard, *worst = meta_keyspace_shard_at(&s->meta, id, 0);
    struct health_row worst_row = {.level = HEALTH_OK};
    uint32_t worst_unreachable = 0;

    if (meta_keyspace_shard_at(&s->meta, id, 1) == NULL)
        return health_from_worst_shard(s, g, k, worst);
    for (uint32_t i = 0; (shard = meta_keyspace_shard_at(&s->meta, id, i)) != NULL; i++) {
        struct broken_link weakest;
        struct shard_view view;
        const struct health_row row = rate_shard_health(s, g, shard, &view, &weakest);
        const int order = i == 0 ? -1 : health_row_compare(&row, &worst_row);
        const uint32_t unreachable = count_replicas(&view).unreachable.n;
        if (order > 0 || (order == 0 && unreachable <= worst_unreachable)) continue;
        worst_unreachable = unreachable;
        worst = shard;
        worst_row = row;
    }
    return health_from_worst_shard(s, g, k, worst);
}

bool health_explain_row(struct server *s, const struct gather *g, const struct health_row *row,
                        struct health *out)
{
    const struct meta_keyspace *k = meta_keyspace(&s->meta, row->keyspace);

    if (k == NULL && row->keyspace != 0) return false;
    *out = health_from_worst_shard(
        s, g, k, row->failures_left < 0 ? NULL : meta_shard(&s->meta, row->shard));
    out->row.since = row->since;
    return true;
}

struct health_list health_of_all_keyspaces(struct server *s, const struct gather *g)
{
    const struct meta *m = &s->meta;
    struct health_list l = {.cap = g->keyspace == REPORT_ALL ? m->n_keyspaces + 1 : 1};

    l.items = mem_alloc(s->mem, l.cap * sizeof *l.items);
    for (uint32_t i = 0; i <= m->n_keyspaces; i++) {
        const struct meta_keyspace *k = i < m->n_keyspaces ? m->keyspaces[i] : NULL;
        if (g->keyspace != REPORT_ALL && (k == NULL || k->id != g->keyspace)) continue;
        l.items[l.n++] = health_of_keyspace(s, g, k);
    }
    qsort(l.items, l.n, sizeof *l.items, health_row_compare);
    return l;
}

void health_list_free(struct server *s, struct health_list *l)
{
    mem_free(s->mem, l->items, l->cap * sizeof *l->items);
}

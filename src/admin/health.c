/* SPDX-License-Identifier: Apache-2.0 */
/* Implements KEYSPACE HEALTH; see health.h. A site is one server's replica of a MODE
 * multi shard, and an acceptor is one server's replica of a MODE paxos shard. */
#include "admin/health.h"

#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "admin/admin.h"
#include "admin/check.h"
#include "admin/quorum.h"
#include "admin/regions.h"
#include "admin/status_state.h"
#include "base/hash.h"
#include "meta/record.h"
#include "peer/links.h"

enum { NAMES_SHOWN = 3, NAMES_TEXT = (NAMES_SHOWN + 1) * (META_NAME_MAX + 2) };

static bool is_unrepairable(struct bytes problem)
{
    return problem.len > 0 && refusal_of_text(problem) == SHARD_LOG_CORRUPT;
}

static bool is_removal_wait(struct bytes problem)
{
    const struct bytes start = BYTES_OF(INTEGRITY_REMOVAL_WAITS);

    return problem.len > start.len && memcmp(problem.at, start.at, start.len) == 0;
}

/* ---- state of a shard ---- */

/* The state of one shard, combined from what each server reports about its replica. */
struct shard_view {
    const struct server *server;
    const struct gather *gather;
    const struct meta_shard *shard;
    const struct meta_keyspace *keyspace; /* NULL for the meta shard. */
    /* True if the shard's mode has no leader (MODE multi or MODE paxos). */
    bool has_sites;
    /* True if a majority of the replicas must agree on each write (MODE paxos). */
    bool agree;
    /* Report of the leader with the highest term, or of any replica in a leaderless mode.
     * NULL if no such server replied. */
    const struct report_row *lead;
    struct server_id leader;
    /* All voters, the voters that did not reply, and the voters that replied but cannot
     * take part in writes. */
    struct server_set voters, unreachable, impaired;
    /* The problem text that the first server in `impaired` reported. An impaired voter is
     * reachable but cannot take part in writes. */
    struct bytes impairment;
    struct raft_rules rules;
    uint32_t need; /* Number of working voters that writes require. */
    /* The reason why the leader refuses writes, or empty if writes are accepted. */
    struct bytes refusal;
    bool is_flawed; /* A replica is corrupt, has diverged, or is being rebuilt. */
};

/* Returns the problem that keeps a replica from taking part in writes, or an empty text. A
 * replica with some corrupt records or with a wrong clock still takes part. */
static struct bytes obstacle_of(const struct report_row *row)
{
    const enum integrity_state state = integrity_of_problem(row->problem);

    return state == INTEGRITY_DISPUTED || state == INTEGRITY_CORRUPT ||
                   is_removal_wait(row->problem) || report_is_clock_warning(row->problem)
               ? BYTES_OF("")
               : row->problem;
}

static const struct report_row *row_at(const struct shard_view *a, struct server_id id)
{
    const struct gather_part *part = gather_find_part(a->gather, id);

    if (part == NULL || part->state != PART_RECEIVED) return NULL;
    return gather_find_row(part, a->shard->group);
}

static bool has_answered(const struct shard_view *a, struct server_id id)
{
    const struct gather_part *part = gather_find_part(a->gather, id);

    return part != NULL && part->state == PART_RECEIVED;
}

/* Returns whether the replica that reported `row` should represent the shard (a->lead)
 * instead of the current choice. The leader with the highest term is preferred. In a
 * leaderless mode any replica qualifies, and a replica without a problem is preferred. */
static bool leads_rather(const struct shard_view *a, const struct report_row *row)
{
    if (a->has_sites)
        return (row->role == REPORT_SITE || row->role == REPORT_ACCEPTOR) &&
               (a->lead == NULL || (row->problem.len == 0 && a->lead->problem.len > 0));
    return row->role == REPORT_LEADER && (a->lead == NULL || row->term.v > a->lead->term.v);
}

static void find_leader(struct shard_view *a)
{
    const struct gather *g = a->gather;

    for (uint32_t i = 0; (i = gather_next_part_with_group(g, a->shard->group, i)) < g->n_parts;
         i++) {
        const struct server_id id = g->parts[i].server;
        const struct report_row *row = row_at(a, id);
        if (row == NULL) continue;
        a->is_flawed |= integrity_of_problem(row->problem) != INTEGRITY_HEALTHY;
        if (!leads_rather(a, row)) continue;
        a->lead = row;
        a->leader = id;
    }
}

static void sort_voters(struct shard_view *a)
{
    for (uint32_t i = 0; i < a->voters.n; i++) {
        const struct server_id id = a->voters.all[i];
        const struct report_row *row = row_at(a, id);
        if (!has_answered(a, id)) {
            a->unreachable.all[a->unreachable.n++] = id;
        } else if (row == NULL || obstacle_of(row).len > 0 ||
                   (a->lead != NULL && row != a->lead && !a->has_sites &&
                    row->leader.v != a->leader.v)) {
            if (a->impaired.n == 0 && row != NULL) a->impairment = obstacle_of(row);
            a->impaired.all[a->impaired.n++] = id;
        }
    }
}

/* Evaluates one set of voters, and stores the result in `a` if this set tolerates fewer
 * failures than the set already stored there. Joint consensus needs a quorum in both the
 * old and the new set, so the weaker set decides. */
static void look_at_set(struct shard_view *a, const struct server_id *ids, uint32_t n,
                        const struct raft_rules *rules)
{
    struct shard_view with = *a;

    with.voters.n = with.unreachable.n = with.impaired.n = 0;
    with.rules = *rules;
    with.need = a->has_sites && !a->agree ? 1 : quorum_to_stay_available(rules, n);
    for (uint32_t i = 0; i < n && i < META_REPLICAS_MAX; i++)
        with.voters.all[with.voters.n++] = ids[i];
    sort_voters(&with);
    const int32_t spare = (int32_t)(with.voters.n - with.unreachable.n - with.impaired.n) -
                          (int32_t)with.need;
    const int32_t before = (int32_t)(a->voters.n - a->unreachable.n - a->impaired.n) -
                           (int32_t)a->need;
    if (a->voters.n == 0 || spare < before) *a = with;
}

/* Returns the number of voters that are reachable and can take part in writes. */
static uint32_t able(const struct shard_view *a)
{
    return a->voters.n - a->unreachable.n - a->impaired.n;
}

/* Fills `a` with the state of a shard's voters. Uses the current membership of the local
 * replica, or the membership from the cluster metadata if there is no local Raft
 * replica. */
static void look_at_members(struct server *s, const struct gather *g,
                            const struct meta_shard *shard, struct shard_view *a)
{
    const struct group_state *gs = server_group_state_find(s, shard->group);
    struct raft_info info = {.role = RAFT_FOLLOWER};

    *a = (struct shard_view){.server = s, .gather = g, .shard = shard};
    a->keyspace = meta_keyspace(&s->meta, shard->keyspace);
    a->has_sites = meta_shard_is_leaderless(&s->meta, shard);
    a->agree = meta_shard_is_paxos(&s->meta, shard);
    a->is_flawed = shard->n_withdrawn > 0;
    find_leader(a);
    if (group_state_replica(gs) != NULL && !a->has_sites) info = shard_raft_status(gs->shard);
    if (info.config.n_voters > 0) {
        look_at_set(a, info.config.voters, info.config.n_voters, &info.config.rules);
        if (info.config.n_old > 0)
            look_at_set(a, info.config.old, info.config.n_old, &info.config.old_rules);
        return;
    }
    const struct raft_rules rules = meta_raft_rules(
        a->keyspace == NULL ? NULL : &a->keyspace->policy, shard->n_voters);
    look_at_set(a, shard->voters, shard->n_voters, &rules);
    if (a->agree && !shard->settled && shard->n_old > 0)
        look_at_set(a, shard->old, shard->n_old, &rules);
}

/* Fills `a` with the state of `shard`, from the servers' reports in `g`. A MODE paxos
 * shard without a working majority accepts no writes, so it is treated like a shard
 * without a leader. */
static void look_at(struct server *s, const struct gather *g, const struct meta_shard *shard,
                    struct shard_view *a)
{
    look_at_members(s, g, shard, a);
    if (a->agree && able(a) < a->need) a->lead = NULL;
}

/* ---- explanations and advice ---- */

PRINTF_LIKE(2, 3) static void say(char out[HEALTH_TEXT_MAX], const char *format, ...)
{
    va_list args;

    va_start(args, format);
    vsnprintf(out, HEALTH_TEXT_MAX, format, args);
    va_end(args);
}

static const char *names_of(const struct shard_view *a, const struct server_set *who,
                            char out[NAMES_TEXT])
{
    int len = 0;

    out[0] = 0;
    for (uint32_t i = 0; i < who->n && i < NAMES_SHOWN; i++)
        len += snprintf(out + len, NAMES_TEXT - (size_t)len, "%s%s", i > 0 ? ", " : "",
                        meta_server_name(&a->server->meta, who->all[i]));
    if (who->n > NAMES_SHOWN)
        snprintf(out + len, NAMES_TEXT - (size_t)len, " and %u more", who->n - NAMES_SHOWN);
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
static void say_cut_off(const struct shard_view *a, struct health *h)
{
    const struct gather_part *other = &a->gather->parts[1];
    const struct meta_server *server = meta_server(&a->server->meta, other->server);
    const uint32_t others = a->gather->n_parts - 1;

    if (others == 1)
        say(h->why,
            "%s (the server queried) cannot reach the other server: it is partitioned, "
            "or the other server is down",
            a->server->identity.name);
    else
        say(h->why,
            "%s (the server queried) cannot reach the other %u servers: it is "
            "partitioned, or they are down",
            a->server->identity.name, others);
    say(h->help,
        "start the servers that are down; if they are running, fix the network or query "
        "another server (sennit status --server %s); if their data is permanently lost, "
        "see sennit recover --help",
        server == NULL ? "HOST:PORT" : server->client_address.at);
}

static void say_missing(const struct shard_view *a, struct health *h)
{
    char names[NAMES_TEXT];

    if (a->unreachable.n == 0) {
        say(h->why, "%u of %u replicas cannot take part in writes (%s)%s%.*s", a->impaired.n,
            a->voters.n, names_of(a, &a->impaired, names), a->impairment.len > 0 ? ": " : "",
            (int)a->impairment.len, (const char *)a->impairment.at);
        say(h->help,
            "this is temporary unless a disk is full, a disk has failed or the network "
            "is broken; check the log of %s",
            meta_server_name(&a->server->meta, a->impaired.all[0]));
        return;
    }
    names_of(a, &a->unreachable, names);
    if (a->voters.n == 1)
        say(h->why, "%s, the only server that can accept writes, is unreachable", names);
    else
        say(h->why, "%u of %u replicas %s unreachable (%s)", a->unreachable.n, a->voters.n,
            a->unreachable.n == 1 ? "is" : "are", names);
}

/* Returns the first region in the keyspace's REGIONS option that has a reachable learner.
 * Returns NULL if there is none, or if a voter is reachable. */
static const char *standby_region(const struct shard_view *a)
{
    if (a->keyspace == NULL || a->unreachable.n < a->voters.n) return NULL;
    for (uint32_t row = 0; row < a->keyspace->policy.n_regions; row++) {
        const char *region = a->keyspace->policy.regions[row].name;
        for (uint32_t i = 0; i < a->shard->n_learners; i++)
            if (row_at(a, a->shard->learners[i]) != NULL &&
                bytes_equal(meta_server_region(&a->server->meta, a->shard->learners[i]),
                            bytes_of_str(region)))
                return region;
    }
    return NULL;
}

/* Advises how to restore the unreachable servers, or how to continue without them. */
static void say_without(const struct shard_view *a, struct health *h)
{
    const bool can_force = a->keyspace != NULL &&
                           admin_leader(a->server, (struct group_id){META_GROUP}).v != 0;
    const char *region = standby_region(a);
    char names[NAMES_TEXT];

    names_of(a, &a->unreachable, names);
    if (a->lead != NULL)
        say(h->help,
            "restart %s; to replace a server that is permanently lost, see sennit "
            "cluster replace --help",
            names);
    else if (a->agree)
        say(h->help, "restart %s; the keyspace is available as soon as %u replicas are reachable",
            names, a->need);
    else if (a->has_sites)
        say(h->help, "restart any of these servers; one replica is enough, and it serves "
                     "the writes that it had received");
    else if (can_force && region != NULL)
        say(h->help,
            "restart %s; if the home region is permanently lost, continue in another "
            "region: sennit cluster failover %s --region %s --force",
            names, a->keyspace->name.at, region);
    else if (can_force)
        say(h->help,
            "restart %s; if that data is permanently lost, continue with the remaining "
            "replicas: sennit cluster failover %s --force",
            names, a->keyspace->name.at);
    else
        say(h->help,
            "restart %s; if that data is permanently lost, rebuild the cluster from a "
            "remaining server: see sennit recover --help",
            names);
}

static void say_leaderless(const struct shard_view *a, struct health *h)
{
    if (is_unrepairable(a->impairment)) {
        say(h->why, "%.*s", (int)a->impairment.len, (const char *)a->impairment.at);
        say(h->help, "%s", refusal_advice(a->impairment));
    } else if (able(a) >= a->need) {
        say(h->why, "enough replicas are reachable, but none is the leader");
        say(h->help, "an election should finish within seconds; if it does not, check "
                     "the server logs");
    } else if (reaches_no_server(a->gather)) {
        say_cut_off(a, h);
    } else {
        say_missing(a, h);
        if (a->unreachable.n > 0) say_without(a, h);
    }
}

/* Explains that the leader refuses writes. Quotes the leader's reason and adds any
 * unreachable voters, which may be the cause. */
static void say_refused(const struct shard_view *a, struct health *h)
{
    const struct bytes problem = a->refusal;
    struct health missing = {.why = ""};

    if (a->unreachable.n > 0) say_missing(a, &missing);
    say(h->why, "%s%s reports: %.*s%s%s", meta_server_name(&a->server->meta, a->leader),
        a->has_sites ? "" : " (the leader)", (int)problem.len, (const char *)problem.at,
        a->unreachable.n > 0 ? "; " : "", missing.why);
    say(h->help, "%s", refusal_advice(problem));
}

static void say_removal_waits(const struct shard_view *a, struct health *h)
{
    say(h->why, "shard %u: %.*s", a->shard->group.v, (int)a->lead->problem.len,
        (const char *)a->lead->problem.at);
    say(h->help, "no action is required; the remaining replicas read all their data first");
}

static void say_too_few(const struct shard_view *a, uint32_t servers, struct health *h)
{
    const struct bytes peer = a->server->config.advertise_peer;

    if (servers == 1)
        say(h->why, "the cluster has only one server");
    else
        say(h->why, "the cluster has two servers, and only %s votes",
            meta_server_name(&a->server->meta, a->voters.all[0]));
    say(h->help, "no action is required; to tolerate a server failure, start %s with --join %.*s",
        servers == 1 ? "two more servers" : "a third server", (int)peer.len, (const char *)peer.at);
}

/* Explains why a shard tolerates no failure although all of its servers are up. The cause
 * is a keyspace option, too few servers, or replicas that are still catching up. */
static void say_by_choice(const struct shard_view *a, struct health *h)
{
    const struct meta_keyspace *k = a->keyspace;
    const char *first = meta_server_name(&a->server->meta, a->voters.all[0]);

    if (a->server->meta.n_servers < (a->has_sites && !a->agree ? 2 : 3)) {
        say_too_few(a, a->server->meta.n_servers, h);
    } else if (k != NULL && k->policy.mode == MODE_PRIMARY &&
               k->policy.failover == FAILOVER_MANUAL) {
        say(h->why, "with FAILOVER manual, no new primary is elected if %s fails", first);
        say(h->help,
            "no action is required; if %s is lost, run: sennit cluster failover %s "
            "--force",
            first, k->name.at);
    } else if (k != NULL && a->voters.n > 1) {
        say(h->why, "the ACK option requires all %u replicas", a->voters.n);
        say(h->help,
            "no action is required; to tolerate a server failure, lower ACK: sennit "
            "keyspace alter %s ACK 1",
            k->name.at);
    } else if (k != NULL && k->policy.n_regions > 0) {
        say(h->why, "only %s can accept writes", first);
        say(h->help,
            "to tolerate a server failure, region %s needs three servers, and three "
            "replicas in the keyspace's REGIONS option",
            k->policy.regions[0].name);
    } else if (k != NULL && k->policy.replicas < 3) {
        h->remedy.kind = REMEDY_ADD_REPLICAS;
        say(h->why, "only %s can accept writes", first);
        say(h->help,
            "no action is required; to tolerate a server failure, use three replicas: "
            "sennit keyspace alter %s REPLICAS 3",
            k->name.at);
    } else {
        say(h->why, "only %s can accept writes until the other replicas have caught up", first);
        say(h->help, "wait; sennit status shows the progress of the new replicas");
    }
}

/* Adds that a MODE paxos shard has fewer copies of its data than it has replicas. */
static void say_single_copy(const struct shard_view *a, struct health *h)
{
    const size_t len = strlen(h->why);

    if (!a->agree || a->voters.n > 1 || a->shard->n_learners == 0) return;
    snprintf(h->why + len, sizeof h->why - len,
             "; %s has the only copy of the data, because a MODE paxos replica that does not "
             "vote receives no writes",
             meta_server_name(&a->server->meta, a->voters.all[0]));
}

/* ---- health of a shard ---- */

/* Returns why the leader refuses writes, or an empty text. A leader of version 0.1.0 does
 * not report that it has too few followers, so that case is computed here. */
static struct bytes refusal_of(const struct shard_view *a)
{
    if (a->lead == NULL || a->has_sites || obstacle_of(a->lead).len > 0 || a->voters.n == 1 ||
        a->voters.n - a->unreachable.n >= quorum_to_acknowledge(&a->rules, a->voters.n))
        return a->lead == NULL ? BYTES_OF("") : obstacle_of(a->lead);
    return bytes_of_str(refusal_text(SHARD_TOO_FEW_REPLICAS));
}

/* Returns whether enough MODE paxos replicas replied for a read. A replica that cannot
 * log writes still counts, because it can serve reads. */
static bool agree_on_reads(const struct shard_view *a)
{
    uint32_t n = 0;

    for (uint32_t i = 0; i < a->voters.n; i++)
        n += row_at(a, a->voters.all[i]) != NULL;
    return n >= a->need;
}

/* Returns whether a shard without a leader can still be read. With READ any and no
 * MAXLAG, one reachable replica is enough. */
static bool reads_without_leader(const struct shard_view *a)
{
    if (a->agree) return agree_on_reads(a);
    if (is_unrepairable(a->impairment)) return true;
    if (a->keyspace == NULL || a->keyspace->policy.read != READ_ANY ||
        a->keyspace->policy.maxlag_ms > 0)
        return false;
    return gather_next_part_with_group(a->gather, a->shard->group, 0) < a->gather->n_parts;
}

/* Returns how many servers can reach both `x` and `y` directly. */
static int32_t count_relays(const struct shard_view *a, struct server_id x, struct server_id y)
{
    int32_t n = 0;

    for (uint32_t i = 0; i < a->gather->n_parts; i++) {
        const struct server_id id = a->gather->parts[i].server;
        n += a->gather->parts[i].state == PART_RECEIVED && quorum_may_relay(a->server, id, x, y);
    }
    return n;
}

struct broken_link {
    struct server_id x, y, relay;
};

/* Returns how many failures the shard tolerates, given that the voters alone tolerate
 * `left`. Two voters with a broken link communicate through a third server, so at least
 * one server that can relay their traffic must stay up. If a link lowers the result, that
 * link is stored in `*weakest`. */
static int32_t tolerance_of_links(const struct shard_view *a, int32_t left,
                                  struct broken_link *weakest)
{
    /* In MODE multi, each replica accepts writes without the others. */
    if (a->has_sites && !a->agree) return left;
    for (uint32_t i = 0; i < a->voters.n && left > 0; i++) {
        for (uint32_t k = i + 1; k < a->voters.n; k++) {
            const struct server_id x = a->voters.all[i], y = a->voters.all[k];
            const struct server_id relay = links_relay_between(a->server, x, y);
            if (relay.v == 0) continue;
            const int32_t relays = count_relays(a, x, y), spare = relays > 0 ? relays - 1 : 0;
            if (spare >= left) continue;
            left = spare;
            *weakest = (struct broken_link){x, y, relay};
        }
    }
    return left;
}

static void say_broken_link(const struct meta *m, const struct broken_link *link, struct health *h)
{
    const char *x = meta_server_name(m, link->x), *y = meta_server_name(m, link->y);
    const char *relay = meta_server_name(m, link->relay);

    say(h->why, "the link between %s and %s is broken, and %s relays their traffic", x, y, relay);
    say(h->help, "repair the network between %s and %s; until then, do not stop %s", x, y, relay);
    h->remedy.kind = REMEDY_NONE;
}

/* Fills `a` and returns the shard's health, without the name and the texts. Formatting
 * texts for each of 10,000 shards would take longer than the assessment. */
static struct health_row rate_shard(struct server *s, const struct gather *g,
                                    const struct meta_shard *shard, struct shard_view *a,
                                    struct broken_link *weakest)
{
    look_at(s, g, shard, a);
    a->refusal = refusal_of(a);
    struct health_row row = {.keyspace = shard->keyspace,
                             .shard = shard->group,
                             .most = (int32_t)(a->voters.n - a->need),
                             .readable = a->lead != NULL || reads_without_leader(a),
                             .writable = a->lead != NULL && a->refusal.len == 0};
    if (row.writable && able(a) > a->need && !a->is_flawed)
        row.left = tolerance_of_links(a, (int32_t)(able(a) - a->need), weakest);
    row.level = !row.writable ? HEALTH_REFUSES : row.left == 0 ? HEALTH_WEAK : HEALTH_WELL;
    return row;
}

/* Returns the action that helps most with the shard's problem. */
static struct remedy remedy_for(const struct shard_view *a, const struct health_row *row)
{
    const bool refuses = a->lead != NULL && !row->writable;
    const enum shard_refusal cause = refusal_of_text(refuses ? a->refusal : a->impairment);
    struct remedy r = {.servers = {{refuses ? a->leader : a->impaired.all[0]}, 1}};

    if (cause == SHARD_LOG_CORRUPT) {
        r.kind = REMEDY_EXPLAIN_RECOVER;
    } else if (cause == SHARD_NO_MEMORY && (refuses || a->unreachable.n == 0)) {
        r.kind = REMEDY_RAISE_MEMORY;
        for (uint32_t i = 0; i < a->voters.n && r.servers.n < META_REPLICAS_MAX; i++)
            if (a->voters.all[i].v != r.servers.all[0].v && has_answered(a, a->voters.all[i]))
                r.servers.all[r.servers.n++] = a->voters.all[i];
    } else if (cause == SHARD_DISK_FULL && (refuses || a->unreachable.n == 0)) {
        r.kind = REMEDY_SHOW_DISK;
    } else if (a->unreachable.n > 0 && (a->lead != NULL || able(a) < a->need)) {
        r = (struct remedy){REMEDY_START, a->unreachable};
    }
    return r;
}

/* Completes h->row from the keyspace and the texts. */
static void label(struct health *h)
{
    const char *name = h->keyspace == NULL ? HEALTH_META_NAME : h->keyspace->name.at;

    snprintf(h->row.name, sizeof h->row.name, "%.*s", META_NAME_MAX, name);
    h->row.cause = h->why[0] == 0 ? 0 : hash64(bytes_of_str(h->why));
    h->row.has_advice = h->help[0] != 0;
}

struct health health_of_shard(struct server *s, const struct gather *g,
                              const struct meta_shard *shard)
{
    struct broken_link weakest = {.relay = {0}};
    struct shard_view a;
    struct health h = {.row = rate_shard(s, g, shard, &a, &weakest)};

    h.keyspace = a.keyspace;
    h.remedy = remedy_for(&a, &h.row);
    if (a.is_flawed && (h.row.writable || a.unreachable.n == 0)) {
        health_explain_integrity(s, g, shard, &h);
    } else if (a.lead == NULL) {
        say_leaderless(&a, &h);
    } else if (!h.row.writable) {
        say_refused(&a, &h);
    } else if (weakest.relay.v != 0) {
        say_broken_link(&s->meta, &weakest, &h);
    } else if (a.unreachable.n + a.impaired.n > 0) {
        say_missing(&a, &h);
        if (a.unreachable.n > 0) say_without(&a, &h);
    } else if (is_removal_wait(a.lead->problem)) {
        say_removal_waits(&a, &h);
    } else if (h.row.left == 0) {
        say_by_choice(&a, &h);
        say_single_copy(&a, &h);
    }
    label(&h);
    return h;
}

/* ---- health of a keyspace ---- */

/* Returns the health of a keyspace that is being created or dropped. */
static struct health changing(const struct meta_keyspace *k)
{
    const bool goes = k != NULL && k->state == KEYSPACE_DROPPING;
    struct health h = {
        .keyspace = k,
        .row = {.keyspace = k == NULL ? 0 : k->id, .level = HEALTH_WEAK, .left = -1, .most = -1}};

    say(h.why, "the keyspace is being %s", goes ? "dropped" : "created");
    say(h.help, "wait a moment; if this persists, a shard of another keyspace has no leader");
    label(&h);
    return h;
}

/* Adds advice to the meta shard's health about an unreachable server that no keyspace
 * needs. Such a server stays a member after its replicas were rebuilt elsewhere. */
static void advise_on_spare_server(struct server *s, const struct gather *g, struct health *h)
{
    for (uint32_t i = 1; i < g->n_parts; i++) {
        const struct meta_server *server = meta_server(&s->meta, g->parts[i].server);
        if (server == NULL || server->state != SERVER_ACTIVE ||
            g->parts[i].state == PART_RECEIVED ||
            meta_count_server_replicas(&s->meta, server->id) > 0)
            continue;
        const struct instant heard = peer_last_contact(s, server->id);
        const bool is_gone = s->now.ns >= (heard.ns != 0 ? heard.ns : s->started.ns) +
                                              s->config.limits.replace_after_ns;
        h->remedy = (struct remedy){is_gone ? REMEDY_REMOVE : REMEDY_START, {{server->id}, 1}};
        say(h->help,
            is_gone ? "%s has been unreachable for longer than replace-after and holds no "
                      "replicas; if it will not return, remove it, after which its data "
                      "directory can no longer be used"
                    : "restart %s, which is unreachable but holds no replicas",
            server->name.at);
        label(h);
        return;
    }
}

/* Returns the health of keyspace `k`, given its worst shard, which may be NULL. */
static struct health describe_keyspace(struct server *s, const struct gather *g,
                                       const struct meta_keyspace *k,
                                       const struct meta_shard *worst)
{
    if (worst == NULL || (k != NULL && k->state != KEYSPACE_ACTIVE)) return changing(k);
    struct health h = health_of_shard(s, g, worst);

    if (k == NULL && !h.row.has_advice) advise_on_spare_server(s, g, &h);
    return h;
}

struct health health_of_keyspace(struct server *s, const struct gather *g,
                                 const struct meta_keyspace *k)
{
    const uint32_t id = k == NULL ? 0 : k->id;
    const struct meta_shard *shard, *worst = meta_keyspace_shard_at(&s->meta, id, 0);
    struct health_row worst_row = {.level = HEALTH_WELL};

    if (meta_keyspace_shard_at(&s->meta, id, 1) == NULL) return describe_keyspace(s, g, k, worst);
    for (uint32_t i = 0; (shard = meta_keyspace_shard_at(&s->meta, id, i)) != NULL; i++) {
        struct broken_link weakest;
        struct shard_view a;
        const struct health_row row = rate_shard(s, g, shard, &a, &weakest);
        if (i > 0 && health_row_compare(&row, &worst_row) >= 0) continue;
        worst = shard;
        worst_row = row;
    }
    return describe_keyspace(s, g, k, worst);
}

bool health_explain(struct server *s, const struct gather *g, const struct health_row *row,
                    struct health *out)
{
    const struct meta_keyspace *k = meta_keyspace(&s->meta, row->keyspace);

    if (k == NULL && row->keyspace != 0) return false;
    *out = describe_keyspace(s, g, k, row->left < 0 ? NULL : meta_shard(&s->meta, row->shard));
    out->row.since = row->since;
    return true;
}

struct health_list health_all(struct server *s, const struct gather *g)
{
    const struct meta *m = &s->meta;
    struct health_list l = {.cap = g->keyspace == REPORT_ALL ? m->n_keyspaces + 1 : 1};

    l.all = mem_alloc(s->mem, l.cap * sizeof *l.all);
    for (uint32_t i = 0; i <= m->n_keyspaces; i++) {
        const struct meta_keyspace *k = i < m->n_keyspaces ? m->keyspaces[i] : NULL;
        if (g->keyspace != REPORT_ALL && (k == NULL || k->id != g->keyspace)) continue;
        l.all[l.n++] = health_of_keyspace(s, g, k);
    }
    qsort(l.all, l.n, sizeof *l.all, health_row_compare);
    return l;
}

void health_free(struct server *s, struct health_list *l)
{
    mem_free(s->mem, l->all, l->cap * sizeof *l->all);
}

/* ---- the reply ---- */

static void put_failure(const struct health *h, const char *since, struct buf *out)
{
    const struct health_row *row = &h->row;

    if (h->keyspace == NULL)
        buf_putf(out, since == NULL ? "Cluster metadata cannot be changed"
                                    : "Changes to the cluster metadata have failed");
    else
        buf_putf(out, "%s %s %s", row->readable ? "Writes to" : "Reads and writes to", row->name,
                 since == NULL ? "fail" : "have failed");
    if (since != NULL) buf_putf(out, " since %s", since);
    if (h->keyspace != NULL && row->readable) buf_putf(out, ", but reads work");
}

void health_sentence(const struct health *h, struct wall_time now, struct buf *out)
{
    const struct health_row *row = &h->row;
    const char *name = h->keyspace == NULL ? "Cluster metadata" : row->name;
    const char *verb = h->keyspace == NULL ? "changed" : "written";
    char time[UTC_TEXT_MAX];
    const char *since = row->since.ms == 0 ? NULL : utc_text(row->since, now, time);

    if (row->level == HEALTH_REFUSES)
        put_failure(h, since, out);
    else if (!row->writable)
        buf_putf(out, "%s is not available", name);
    else if (row->left == 0)
        buf_putf(out, "%s can be %s, but cannot tolerate a server failure", name, verb);
    else
        buf_putf(out, "%s can be %s, and can tolerate %d server failure%s", name, verb, row->left,
                 row->left == 1 ? "" : "s");
    if (h->why[0] != 0) buf_putf(out, ": %s", h->why);
    if (since != NULL && row->writable && row->left == 0 && !health_is_by_choice(row))
        buf_putf(out, "; at risk since %s", since);
}

static void health_reply(struct server *s, const struct gather *g, struct reply *r)
{
    struct health_list l = health_all(s, g);
    struct buf text = buf_new(s->mem);

    reply_array(r, l.n);
    for (uint32_t i = 0; i < l.n; i++) {
        struct health *h = &l.all[i];
        health_history_date(s, &h->row, s->wall);
        text.len = 0;
        health_sentence(h, s->wall, &text);
        reply_map(r, 13);
        reply_map_field_str(r, "name", h->row.name);
        reply_map_field_int(r, "level", h->row.level);
        reply_map_field_int(r, "readable", h->row.readable);
        reply_map_field_int(r, "writable", h->row.writable);
        reply_map_field_int(r, "failures_left", h->row.left);
        reply_map_field_int(r, "failures_most", h->row.most);
        reply_bulk_str(r, "summary");
        reply_bulk(r, buf_bytes(&text));
        reply_map_field_str(r, "why", h->why);
        reply_map_field_str(r, "help", h->help);
        text.len = 0;
        remedy_command(s, g, h->keyspace, &h->remedy, &text);
        reply_bulk_str(r, "command");
        reply_bulk(r, buf_bytes(&text));
        reply_map_field_int(r, "since_ms", h->row.since.ms != 0 ? h->row.since.ms : -1);
        regions_reply(&s->meta, h->keyspace, r);
    }
    buf_free(&text);
    health_free(s, &l);
}

void admin_health(struct server *s, struct client_ctx *c, const struct bytes *args, uint32_t n_args)
{
    admin_ask_replicas(s, c, args, n_args, health_reply);
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Evaluates SERVER DRAIN, REMOVE, REPLACE and ACTIVATE. These commands check that the
 * cluster can do without a server and then change its state. meta_plan_placement() moves the
 * replicas. This file also raises the feature level and rewrites the metadata for `sennit
 * recover`. */
#include "meta/meta.h"
#include "meta/placement.h"
#include "meta/record.h"
#include "meta/region_option.h"
#include "meta/reshard.h"
#include "meta/reshard_change.h"

struct server_command {
    const struct meta *m;
    const struct meta_observer *observer;
    /* The metadata record that the command's target server will have after the
     * command. */
    struct meta_server server;
    struct reply *reply;
};

static const struct meta_server *require_server(const struct meta *m, struct bytes name,
                                                struct reply *reply)
{
    const struct meta_server *s = meta_server_by_name(m, name);

    if (s == NULL)
        reply_errorf(reply, "ERR there is no server '%.*s'; see SERVER LIST",
                     meta_printable_len(name), (const char *)name.at);
    return s;
}

/* Returns the number of servers, other than the server that is leaving, that can take
 * replicas. Sets `alive` to how many of those servers are reachable. */
static uint32_t count_remaining_servers(const struct server_command *l, uint32_t *alive)
{
    uint32_t n = 0;

    *alive = 0;
    for (uint32_t i = 0; i < l->m->n_servers; i++) {
        const struct meta_server *s = l->m->servers[i];
        if (s->id.v == l->server.id.v || s->state != SERVER_ACTIVE) continue;
        n++;
        *alive += meta_is_alive(l->observer, s->id);
    }
    return n;
}

/* Works like count_remaining_servers(), but counts only the servers that REGIONS allows as
 * voters. */
static uint32_t count_remaining_region_voters(const struct server_command *l,
                                              const struct policy *p, uint32_t *alive)
{
    uint32_t all[POLICY_REGIONS_MAX] = {0}, up[POLICY_REGIONS_MAX] = {0}, n = 0;

    *alive = 0;
    for (uint32_t i = 0; i < l->m->n_servers; i++) {
        const struct meta_server *s = l->m->servers[i];
        if (s->id.v == l->server.id.v || s->state != SERVER_ACTIVE) continue;
        const uint32_t row = regions_find_row(p, meta_text_bytes(&s->region));
        if (!regions_row_can_vote(p, row)) continue;
        n += all[row]++ < p->regions[row].count;
        if (meta_is_alive(l->observer, s->id)) *alive += up[row]++ < p->regions[row].count;
    }
    return n;
}

/* Returns the number of voters that shard `s` of keyspace `k` keeps if the server is not removed.
 * After a forced failover the shard has one voter, so the result includes the servers that become
 * voters again as soon as they are reachable. Removing a lost server costs no such voter. */
static uint32_t count_voters_if_server_stays(const struct server_command *l,
                                             const struct meta_keyspace *k,
                                             const struct meta_shard *s)
{
    const struct server_command nobody = {.m = l->m, .observer = l->observer};
    uint32_t alive;

    if (s->epoch == 0 ||
        (l->server.state == SERVER_LEAVING && !meta_is_alive(l->observer, l->server.id)))
        return s->n_voters;
    const uint32_t n_servers = k->policy.n_regions > 0
                                   ? count_remaining_region_voters(&nobody, &k->policy, &alive)
                                   : count_remaining_servers(&nobody, &alive);
    const uint32_t voters = placement_voter_count(n_servers, k->policy.replicas, false);
    return voters > s->n_voters ? voters : s->n_voters;
}

/* Returns whether the server may leave shard `s` of keyspace `k`, which has REGIONS. If
 * not, writes an error reply. */
static bool check_regions_allow_leaving(const struct server_command *l,
                                        const struct meta_keyspace *k, const struct meta_shard *s)
{
    const bool sites = policy_has_capability(&k->policy, CAPABILITY_MERGES_WRITES);
    const char *name = l->server.name.at;
    const uint32_t current_voters = count_voters_if_server_stays(l, k, s);
    /* After a forced failover, the server may be about to become a voter again. */

    uint32_t alive;

    if (current_voters <= s->n_voters && !meta_shard_has_voter(s, l->server.id)) return true;
    const uint32_t n_remaining = count_remaining_region_voters(l, &k->policy, &alive);
    const uint32_t voters = placement_voter_count(n_remaining, k->policy.replicas, sites);
    if (n_remaining == 0)
        reply_errorf(l->reply,
                     "ERR the REGIONS of keyspace '%s' allow no other server to take over "
                     "from '%s'; start another server in region '%s', or change REGIONS",
                     k->name.at, name, k->policy.regions[0].name);
    else if (!sites && alive <= voters / 2)
        reply_errorf(l->reply,
                     "ERR only %u of the %u other servers that may vote for keyspace '%s' "
                     "are reachable, which is not a majority; start the others first",
                     alive, n_remaining, k->name.at);
    else if (voters < current_voters && !l->server.allow_shrink)
        reply_errorf(l->reply,
                     "ERR without '%s' the REGIONS of keyspace '%s' allow %u voter%s instead "
                     "of %u; start another server in the same region first, or add SHRINK",
                     name, k->name.at, voters, voters == 1 ? "" : "s", current_voters);
    else
        return true;
    return false;
}

/* Returns whether the server may leave, and writes an error reply if not. A majority of
 * each shard's future voters must be reachable. A shard may end up with fewer voters only
 * if the operator gave SHRINK, because fewer replicas would then hold each acknowledged
 * write. */
static bool check_server_can_leave(const struct server_command *l)
{
    const char *name = l->server.name.at;
    uint32_t alive;
    const uint32_t n_remaining = count_remaining_servers(l, &alive);

    if (n_remaining == 0) {
        reply_errorf(l->reply, "ERR '%s' is the last server that can hold data", name);
        return false;
    }
    for (uint32_t i = 0; i < l->m->n_shards; i++) {
        const struct meta_shard *s = l->m->shards[i];
        const struct meta_keyspace *k = meta_keyspace(l->m, s->keyspace);
        if (k != NULL && k->policy.n_regions > 0) {
            if (!check_regions_allow_leaving(l, k, s)) return false;
            continue;
        }
        const bool sites = meta_shard_is_leaderless(l->m, s);
        const uint32_t voters = placement_voter_count(n_remaining,
                                                      k != NULL ? k->policy.replicas : 3, sites);
        const uint32_t current_voters = k != NULL         ? count_voters_if_server_stays(l, k, s)
                                        : s->n_voters < 3 ? s->n_voters
                                                          : 3;
        if (!sites && alive < voters / 2 + 1) {
            reply_errorf(l->reply,
                         "ERR only %u of the %u other servers are reachable, which is "
                         "not a majority; start the others first",
                         alive, n_remaining);
            return false;
        }
        if (voters >= current_voters || l->server.allow_shrink) continue;
        reply_errorf(l->reply,
                     "ERR without '%s' there are %u servers for keyspace '%s', which would have "
                     "%u voter%s instead of %u; start another server first, or add SHRINK",
                     name, n_remaining, k != NULL ? k->name.at : "(meta)", voters,
                     voters == 1 ? "" : "s", current_voters);
        return false;
    }
    return true;
}

static void begin_server_departure(struct server_command *l, enum meta_server_state state,
                                   struct meta_change *out)
{
    l->server.state = state;
    if (!check_server_can_leave(l)) return;
    record_put_server(out->effects, &l->server, false);
    reply_ok(l->reply);
}

static void handle_server_drain_or_remove(struct server_command *l, const struct bytes *args,
                                          uint32_t n_args, struct meta_change *out)
{
    const bool removes = bytes_equal_nocase(args[1], "remove");

    if (n_args == 4 && !bytes_equal_nocase(args[3], "shrink")) {
        reply_error(l->reply, "ERR syntax error");
        return;
    }
    if (!removes && l->server.state == SERVER_LEAVING) {
        reply_errorf(l->reply,
                     "ERR '%s' is being removed, so it cannot be drained; use SERVER "
                     "ACTIVATE to cancel the removal",
                     l->server.name.at);
        return;
    }
    l->server.allow_shrink = l->server.allow_shrink || n_args == 4;
    begin_server_departure(l, removes ? SERVER_LEAVING : SERVER_DRAINING, out);
}

/* Evaluates SERVER REPLACE. `SERVER REPLACE old new` works like SERVER REMOVE, but
 * prefers server `new` for the replicas. `SERVER REPLACE old` lets the next server that
 * joins under the same name replace `old`. */
static void handle_server_replace(struct server_command *l, const struct bytes *args,
                                  uint32_t n_args, struct meta_change *out)
{
    if (n_args == 3) {
        meta_allow_replacement(l->m, l->observer, &l->server, out, l->reply);
        return;
    }
    const struct meta_server *next = require_server(l->m, args[3], l->reply);

    if (next == NULL) return;
    if (next->id.v == l->server.id.v || next->state != SERVER_ACTIVE ||
        !meta_is_alive(l->observer, next->id)) {
        reply_errorf(l->reply,
                     "ERR '%s' can't take over: it is unreachable, is draining, or is "
                     "the server being replaced",
                     next->name.at);
        return;
    }
    l->server.successor = next->id;
    begin_server_departure(l, SERVER_LEAVING, out);
}

/* Returns whether MODE multi shards may already have stopped waiting for their replicas
 * on the server `l->server`, because that server is being removed and is unreachable. The
 * remaining replicas may then have removed tombstones that are needed to merge that
 * server's last writes. SERVER ACTIVATE is therefore refused until the server is running
 * again, so that the server notices that its replicas were dropped and rebuilds them. */
static bool may_have_dropped_sites(const struct server_command *l)
{
    if (l->server.state != SERVER_LEAVING || meta_is_alive(l->observer, l->server.id)) return false;
    for (uint32_t i = 0; i < l->m->n_keyspaces; i++)
        if (policy_has_capability(&l->m->keyspaces[i]->policy, CAPABILITY_MERGES_WRITES))
            return true;
    return false;
}

static void handle_server_activate(struct server_command *l, struct meta_change *out)
{
    if (may_have_dropped_sites(l)) {
        reply_errorf(l->reply,
                     "ERR '%s' is being removed and is unreachable, and MODE multi "
                     "keyspaces may already have dropped its replicas; start it first",
                     l->server.name.at);
        return;
    }
    if (l->server.state != SERVER_ACTIVE || l->server.successor.v != 0) {
        l->server.state = SERVER_ACTIVE;
        l->server.allow_shrink = false;
        l->server.successor.v = 0;
        record_put_server(out->effects, &l->server, false);
    }
    reply_ok(l->reply);
}

void meta_eval_server_command(const struct meta *m, const struct meta_observer *observer,
                              const struct bytes *args, uint32_t n_args, struct meta_change *out,
                              struct reply *reply)
{
    enum { DRAIN, REMOVE, REPLACE, ACTIVATE, UNKNOWN } sub = DRAIN;
    static const char *const names[] = {"drain", "remove", "replace", "activate"};

    while (sub < UNKNOWN && (n_args < 2 || !bytes_equal_nocase(args[1], names[sub])))
        sub++;
    if (sub == UNKNOWN) {
        reply_error(
            reply,
            "ERR unknown subcommand of SERVER; use LIST, DRAIN, REMOVE, REPLACE or ACTIVATE");
        return;
    }
    if (n_args < 3 || n_args > (sub == ACTIVATE ? 3u : 4u)) {
        reply_errorf(reply, "ERR wrong number of arguments for 'server|%s' command", names[sub]);
        return;
    }
    const struct meta_server *server = require_server(m, args[2], reply);
    if (server == NULL) return;
    struct server_command l = {m, observer, *server, reply};
    if (sub == ACTIVATE)
        handle_server_activate(&l, out);
    else if (sub == REPLACE)
        handle_server_replace(&l, args, n_args, out);
    else
        handle_server_drain_or_remove(&l, args, n_args, out);
}

/* ---- the feature level ---- */

bool meta_raise_feature_level(const struct meta *m,
                              uint32_t (*supported_level)(void *ctx, struct server_id id),
                              void *ctx, struct meta_change *out)
{
    struct meta_cluster cluster = m->cluster;
    uint32_t min_level = UINT32_MAX;

    for (uint32_t i = 0; i < m->n_servers; i++) {
        const uint32_t level = supported_level(ctx, m->servers[i]->id);
        if (level < min_level) min_level = level;
    }
    if (m->n_servers == 0 || min_level <= cluster.feature_level) return false;
    cluster.feature_level = min_level;
    record_put_cluster(out->effects, &cluster, false);
    return true;
}

/* ---- sennit recover ---- */

static void delete_other_servers(const struct meta *m, struct server_id self,
                                 struct meta_change *out)
{
    for (uint32_t i = 0; i < m->n_servers; i++) {
        struct meta_server server = *m->servers[i];
        if (server.id.v != self.v) {
            record_delete_server(out->effects, &server);
            continue;
        }
        server.state = SERVER_ACTIVE;
        server.allow_shrink = false;
        server.successor.v = 0;
        record_put_server(out->effects, &server, false);
    }
}

void meta_recover_cluster(const struct meta *m, struct server_id self, struct cluster_id id,
                          uint32_t (*epoch)(void *ctx, const struct meta_shard *shard), void *ctx,
                          struct meta_change *out)
{
    struct meta_cluster cluster = m->cluster;

    delete_other_servers(m, self, out);
    meta_reshard_recover(m, out);
    for (uint32_t i = 0; i < m->n_shards; i++) {
        struct meta_shard s = *m->shards[i];
        if (meta_reshard_role(m, s.group) == RESHARD_ROLE_DESTINATION) continue;
        const uint32_t new_epoch = epoch(ctx, &s);
        if (new_epoch == 0) {
            /* No replica of the shard survived. Use a new group id, so that votes and
             * acknowledgements of the old Raft group cannot count in the new one. */
            record_delete_shard(out->effects, &s);
            s.group.v = cluster.next_group_id++;
            s.founder = self;
            s.version = 0;
        } else {
            s.version++;
        }
        s.epoch = new_epoch;
        s.settled = s.is_leader_pinned = s.is_postponed = false;
        /* Cancel any forced failover in progress, because the recovery starts a new epoch
         * with this server as the only voter. */
        s.forced_failover = FORCED_FAILOVER_NONE;
        s.failover_leader.v = s.failover_reports = 0;
        s.preferred_leader.v = s.group.v == META_GROUP || meta_shard_is_leaderless(m, &s) ? 0
                                                                                          : self.v;
        s.n_voters = 1;
        s.voters[0] = self;
        s.n_learners = s.n_old = s.n_withdrawn = s.n_joins = 0;
        record_put_shard(out->effects, &s, new_epoch == 0);
    }
    /* The recovered cluster has a new history, so its commit times start again. */
    if (m->commit_ms != 0) record_put_commit_time(out->effects, 1, false);
    cluster.id = id;
    cluster.forming_size = 0;
    record_put_cluster(out->effects, &cluster, false);
}

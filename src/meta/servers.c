/* SPDX-License-Identifier: Apache-2.0 */
/* Evaluates SERVER DRAIN, REMOVE, REPLACE and ACTIVATE. These commands check that the
 * cluster can do without a server and then change its state. meta_plan() moves the
 * replicas. This file also raises the feature level and rewrites the metadata for `sennit
 * recover`. */
#include "meta/meta.h"
#include "meta/place.h"
#include "meta/record.h"
#include "meta/region_option.h"
#include "meta/reshard.h"
#include "meta/reshard_change.h"

struct leaving {
    const struct meta *m;
    const struct meta_judge *judge;
    /* The metadata record that the command's target server will have after the
     * command. */
    struct meta_server server;
    struct reply *reply;
};

static int shown(struct bytes b)
{
    return (int)(b.len < META_NAME_MAX ? b.len : META_NAME_MAX);
}

static const struct meta_server *named(const struct meta *m, struct bytes name, struct reply *reply)
{
    const struct meta_server *s = meta_server_named(m, name);

    if (s == NULL)
        reply_errorf(reply, "ERR there is no server '%.*s'; see SERVER LIST", shown(name),
                     (const char *)name.at);
    return s;
}

static bool is_alive(const struct leaving *l, struct server_id id)
{
    return l->judge == NULL || l->judge->health(l->judge->ctx, id) == HEALTH_ALIVE;
}

/* Returns the number of servers, other than the server that is leaving, that can take
 * replicas. Sets `alive` to how many of those servers are reachable. */
static uint32_t count_rest(const struct leaving *l, uint32_t *alive)
{
    uint32_t n = 0;

    *alive = 0;
    for (uint32_t i = 0; i < l->m->n_servers; i++) {
        const struct meta_server *s = l->m->servers[i];
        if (s->id.v == l->server.id.v || s->state != SERVER_ACTIVE) continue;
        n++;
        *alive += is_alive(l, s->id);
    }
    return n;
}

/* Works like count_rest(), but counts only the servers that REGIONS allows as voters. */
static uint32_t count_rest_in_regions(const struct leaving *l, const struct policy *p,
                                      uint32_t *alive)
{
    uint32_t all[POLICY_REGIONS_MAX] = {0}, up[POLICY_REGIONS_MAX] = {0}, n = 0;

    *alive = 0;
    for (uint32_t i = 0; i < l->m->n_servers; i++) {
        const struct meta_server *s = l->m->servers[i];
        if (s->id.v == l->server.id.v || s->state != SERVER_ACTIVE) continue;
        const uint32_t row = regions_row(p, meta_text_bytes(&s->region));
        if (!regions_row_votes(p, row)) continue;
        n += all[row]++ < p->regions[row].count;
        if (is_alive(l, s->id)) *alive += up[row]++ < p->regions[row].count;
    }
    return n;
}

/* Returns the number of voters that shard `s` of keyspace `k` keeps if the server stays. A
 * forced failover leaves one voter for a moment, and the reachable servers then vote again. */
static uint32_t voters_if_staying(const struct leaving *l, const struct meta_keyspace *k,
                                  const struct meta_shard *s)
{
    const struct leaving nobody = {.m = l->m, .judge = l->judge};
    uint32_t alive;

    if (s->epoch == 0 || !is_alive(l, l->server.id)) return s->n_voters;
    if (k->policy.n_regions > 0)
        (void)count_rest_in_regions(&nobody, &k->policy, &alive);
    else
        (void)count_rest(&nobody, &alive);
    const uint32_t voters = place_voters(alive, k->policy.replicas, false);
    return voters > s->n_voters ? voters : s->n_voters;
}

/* Returns whether the server may leave shard `s` of keyspace `k`, which has REGIONS. If
 * not, writes an error reply. */
static bool regions_allow_leaving(const struct leaving *l, const struct meta_keyspace *k,
                                  const struct meta_shard *s)
{
    const bool sites = k->policy.mode == MODE_MULTI;
    const char *name = l->server.name.at;
    const uint32_t now = voters_if_staying(l, k, s);
    bool is_voter = now > s->n_voters; /* The server may be about to vote again. */
    uint32_t alive;

    for (uint8_t i = 0; i < s->n_voters; i++)
        is_voter |= s->voters[i].v == l->server.id.v;
    if (!is_voter) return true;
    const uint32_t rest = count_rest_in_regions(l, &k->policy, &alive);
    const uint32_t voters = place_voters(rest, k->policy.replicas, sites);
    if (rest == 0)
        reply_errorf(l->reply,
                     "ERR the REGIONS of keyspace '%s' allow no other server to take over "
                     "from '%s'; start another server in region '%s', or change REGIONS",
                     k->name.at, name, k->policy.regions[0].name);
    else if (!sites && alive <= voters / 2)
        reply_errorf(l->reply,
                     "ERR only %u of the %u other servers that may vote for keyspace '%s' "
                     "are reachable, which is not a majority; start the others first",
                     alive, rest, k->name.at);
    else if (voters < now && !l->server.shrink)
        reply_errorf(l->reply,
                     "ERR without '%s' the REGIONS of keyspace '%s' allow %u voter%s instead "
                     "of %u; start another server in the same region first, or add SHRINK",
                     name, k->name.at, voters, voters == 1 ? "" : "s", now);
    else
        return true;
    return false;
}

/* Returns whether the server may leave, and writes an error reply if not. A majority of
 * each shard's future voters must be reachable. A shard may end up with fewer voters only
 * if the operator gave SHRINK, because fewer replicas would then hold each acknowledged
 * write. */
static bool may_leave(const struct leaving *l)
{
    const char *name = l->server.name.at;
    uint32_t alive;
    const uint32_t rest = count_rest(l, &alive);

    if (rest == 0) {
        reply_errorf(l->reply, "ERR '%s' is the last server that can hold data", name);
        return false;
    }
    for (uint32_t i = 0; i < l->m->n_shards; i++) {
        const struct meta_shard *s = l->m->shards[i];
        const struct meta_keyspace *k = meta_keyspace(l->m, s->keyspace);
        if (k != NULL && k->policy.n_regions > 0) {
            if (!regions_allow_leaving(l, k, s)) return false;
            continue;
        }
        const bool sites = meta_has_sites(l->m, s);
        const uint32_t voters = place_voters(rest, k != NULL ? k->policy.replicas : 3, sites);
        const uint32_t now = k != NULL         ? voters_if_staying(l, k, s)
                             : s->n_voters < 3 ? s->n_voters
                                               : 3;
        if (!sites && alive < voters / 2 + 1) {
            reply_errorf(l->reply,
                         "ERR only %u of the %u other servers are reachable, which is "
                         "not a majority; start the others first",
                         alive, rest);
            return false;
        }
        if (voters >= now || l->server.shrink) continue;
        reply_errorf(l->reply,
                     "ERR without '%s' there are %u servers for keyspace '%s', which would have "
                     "%u voter%s instead of %u; start another server first, or add SHRINK",
                     name, rest, k != NULL ? k->name.at : "(meta)", voters, voters == 1 ? "" : "s",
                     now);
        return false;
    }
    return true;
}

static void leave(struct leaving *l, enum meta_server_state state, struct meta_change *out)
{
    if (!may_leave(l)) return;
    l->server.state = state;
    record_put_server(out->effects, &l->server, false);
    reply_ok(l->reply);
}

static void on_drain(struct leaving *l, const struct bytes *args, uint32_t n_args,
                     struct meta_change *out)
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
    l->server.shrink = l->server.shrink || n_args == 4;
    leave(l, removes ? SERVER_LEAVING : SERVER_DRAINING, out);
}

/* Evaluates SERVER REPLACE. `SERVER REPLACE old new` works like SERVER REMOVE, but
 * prefers server `new` for the replicas. `SERVER REPLACE old` lets the next server that
 * joins under the same name replace `old`. */
static void on_replace(struct leaving *l, const struct bytes *args, uint32_t n_args,
                       struct meta_change *out)
{
    if (n_args == 3) {
        meta_await(l->m, l->judge, &l->server, out, l->reply);
        return;
    }
    const struct meta_server *next = named(l->m, args[3], l->reply);

    if (next == NULL) return;
    if (next->id.v == l->server.id.v || next->state != SERVER_ACTIVE || !is_alive(l, next->id)) {
        reply_errorf(l->reply,
                     "ERR '%s' can't take over: it is unreachable, is draining, or is "
                     "the server being replaced",
                     next->name.at);
        return;
    }
    l->server.successor = next->id;
    leave(l, SERVER_LEAVING, out);
}

/* Returns whether MODE multi shards may already have stopped waiting for their replicas
 * on the server `l->server`, because that server is being removed and is unreachable. The
 * remaining replicas may then have removed tombstones that are needed to merge that
 * server's last writes. SERVER ACTIVATE is therefore refused until the server is running
 * again, so that the server notices that its replicas were dropped and rebuilds them. */
static bool may_be_given_up(const struct leaving *l)
{
    if (l->server.state != SERVER_LEAVING || is_alive(l, l->server.id)) return false;
    for (uint32_t i = 0; i < l->m->n_keyspaces; i++)
        if (l->m->keyspaces[i]->policy.mode == MODE_MULTI) return true;
    return false;
}

static void on_activate(struct leaving *l, const struct bytes *args, uint32_t n_args,
                        struct meta_change *out)
{
    (void)args;
    (void)n_args;
    if (may_be_given_up(l)) {
        reply_errorf(l->reply,
                     "ERR '%s' is being removed and is unreachable, and MODE multi "
                     "keyspaces may already have dropped its replicas; start it first",
                     l->server.name.at);
        return;
    }
    if (l->server.state != SERVER_ACTIVE || l->server.successor.v != 0) {
        l->server.state = SERVER_ACTIVE;
        l->server.shrink = false;
        l->server.successor.v = 0;
        record_put_server(out->effects, &l->server, false);
    }
    reply_ok(l->reply);
}

static const struct subcommand {
    const char *name;
    uint32_t args_min, args_max;
    void (*run)(struct leaving *l, const struct bytes *args, uint32_t n_args,
                struct meta_change *out);
} subcommands[] = {
    {"drain", 3, 4, on_drain},
    {"remove", 3, 4, on_drain},
    {"replace", 3, 4, on_replace},
    {"activate", 3, 3, on_activate},
};

void meta_server_command(const struct meta *m, const struct meta_judge *judge,
                         const struct bytes *args, uint32_t n_args, struct meta_change *out,
                         struct reply *reply)
{
    for (size_t i = 0; i < sizeof subcommands / sizeof *subcommands; i++) {
        const struct subcommand *sub = &subcommands[i];
        if (n_args < 2 || !bytes_equal_nocase(args[1], sub->name)) continue;
        if (n_args < sub->args_min || n_args > sub->args_max) {
            reply_errorf(reply, "ERR wrong number of arguments for 'server|%s' command", sub->name);
            return;
        }
        const struct meta_server *server = named(m, args[2], reply);
        if (server == NULL) return;
        struct leaving l = {m, judge, *server, reply};
        sub->run(&l, args, n_args, out);
        return;
    }
    reply_error(reply,
                "ERR unknown subcommand of SERVER; use LIST, DRAIN, REMOVE, REPLACE or ACTIVATE");
}

/* ---- the feature level ---- */

bool meta_raise(const struct meta *m, uint32_t (*speaks)(void *ctx, struct server_id id), void *ctx,
                struct meta_change *out)
{
    struct meta_cluster cluster = m->cluster;
    uint32_t all = UINT32_MAX;

    for (uint32_t i = 0; i < m->n_servers; i++) {
        const uint32_t its = speaks(ctx, m->servers[i]->id);
        if (its < all) all = its;
    }
    if (m->n_servers == 0 || all <= cluster.feature) return false;
    cluster.feature = all;
    record_put_cluster(out->effects, &cluster, false);
    return true;
}

/* ---- sennit recover ---- */

static void only_this_server(const struct meta *m, struct server_id self, struct meta_change *out)
{
    for (uint32_t i = 0; i < m->n_servers; i++) {
        struct meta_server server = *m->servers[i];
        if (server.id.v != self.v) {
            record_clear_server(out->effects, &server);
            continue;
        }
        server.state = SERVER_ACTIVE;
        server.shrink = false;
        server.successor.v = 0;
        record_put_server(out->effects, &server, false);
    }
}

void meta_recover(const struct meta *m, struct server_id self, struct cluster_id id,
                  uint32_t (*epoch)(void *ctx, const struct meta_shard *shard), void *ctx,
                  struct meta_change *out)
{
    struct meta_cluster cluster = m->cluster;

    only_this_server(m, self, out);
    meta_reshard_recover(m, out);
    for (uint32_t i = 0; i < m->n_shards; i++) {
        struct meta_shard s = *m->shards[i];
        if (meta_reshard_role(m, s.group) == RESHARD_ROLE_DESTINATION) continue;
        const uint32_t begins = epoch(ctx, &s);
        if (begins == 0) {
            /* No replica of the shard survived. Use a new group id, so that votes and
             * acknowledgements of the old Raft group cannot count in the new one. */
            record_clear_shard(out->effects, &s);
            s.group.v = cluster.next_group++;
            s.founder = self;
            s.version = 0;
        } else {
            s.version++;
        }
        s.epoch = begins;
        s.settled = s.pinned = s.is_postponed = false;
        /* Cancel any forced failover in progress, because the recovery starts a new epoch
         * with this server as the only voter. */
        s.decree = DECREE_NONE;
        s.named.v = s.heard = 0;
        s.lead.v = s.group.v == META_GROUP || meta_has_sites(m, &s) ? 0 : self.v;
        s.n_voters = 1;
        s.voters[0] = self;
        s.n_learners = s.n_old = s.n_withdrawn = 0;
        record_put_shard(out->effects, &s, begins == 0);
    }
    cluster.id = id;
    cluster.forming = 0;
    record_put_cluster(out->effects, &cluster, false);
}

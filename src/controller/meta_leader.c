/* SPDX-License-Identifier: Apache-2.0 */
/* The work of the meta leader: it plans changes of the cluster metadata, and evaluates the
 * changes that clients and other servers request. */
#include "controller/controller.h"
#include "controller/reshard/control.h"
#include "controller/settled.h"
#include "controller/users.h"
#include "meta/default_eviction.h"
#include "meta/former.h"
#include "meta/functions.h"
#include "meta/postponement.h"
#include "meta/region_option.h"
#include "meta/users.h"
#include "meta/withdrawal.h"
#include "peer/probe.h"

/* ---- planning ---- */

static uint32_t feature_level_of(void *ctx, struct server_id id)
{
    const struct server *s = ctx;
    const uint32_t its = peer_feature(s, id);
    if (s->config.mutant == MUTANT_absent_is_upgraded && its == 0) return s->config.feature;
    return its;
}

static void text_set(struct meta_text *t, struct bytes from)
{
    t->len = (uint8_t)(from.len < META_ADDRESS_MAX ? from.len : META_ADDRESS_MAX);
    if (t->len > 0) memcpy(t->at, from.at, t->len);
    t->at[t->len] = 0;
}

static void found_cluster(struct server *s, struct meta_change *change)
{
    struct meta_server self = {
        .id = s->identity.server, .state = SERVER_ACTIVE, .join_incarnation = s->incarnation};
    text_set(&self.name, bytes_of_str(s->identity.name));
    text_set(&self.client_address, s->config.advertise_client);
    text_set(&self.peer_address, s->config.advertise_peer);
    text_set(&self.zone, s->config.zone);
    if (s->config.feature >= META_FEATURE_REGIONS) text_set(&self.region, s->config.region);
    const struct probes *list = probes_of(s);
    const bool forms = list != NULL && s->config.mutant != MUTANT_init_serves_early;
    meta_create_cluster(change, s->identity.cluster, s->config.feature, forms ? list->n : 0, &self,
                        s->config.limits.evict_policy);
}

void meta_leader_plan(struct server *s)
{
    struct group_state *gs = server_group_state_find(s, (struct group_id){META_GROUP});
    if (gs == NULL || gs->shard == NULL || !shard_is_ready_leader(gs->shard)) {
        s->controller->plans_since.ns = 0;
        reshard_leader_free(s);
        return;
    }
    if (s->controller->plans_since.ns == 0) s->controller->plans_since = s->now;
    absence_report(s);
    /* Plan no metadata change while an earlier change is still uncommitted (staged). */
    if (store_has_staged(shard_store(gs->shard))) return;
    const struct meta_observer judge = reconcile_judge(s);
    struct buf effects = buf_new(s->mem);
    struct meta_change change = {&effects};
    if (!s->meta.has_cluster)
        found_cluster(s, &change);
    else if (!closings_settle(s, &change) && !force_plan(s, &change) &&
             !reshard_leader_plan(s, &change) &&
             !meta_prune_former_shards(&s->meta, &judge, &change) &&
             !meta_finish_forming(&s->meta, &judge, &change) &&
             !meta_cancel_replacement(&s->meta, &judge, &change) &&
             !meta_raise_feature_level(&s->meta, feature_level_of, s, &change))
        (void)meta_plan_placement(&s->meta, &judge, &s->controller->planner, &change);
    if (effects.len > 0) {
        struct shard_reply_condition condition;
        if (shard_propose_effects(gs->shard, buf_bytes(&effects), &condition) == SHARD_ACCEPTED)
            group_state_touch(s, gs);
    }
    buf_free(&effects);
}

/* ---- requests to the meta leader ---- */

/* Returns how long the member with this name has been unreachable, or 0 if unknown. */
static uint64_t absence_of(const struct server *s, struct bytes name)
{
    const struct meta_server *member = meta_server_by_name(&s->meta, name);

    if (s->config.mutant == MUTANT_replace_without_delay) return UINT64_MAX;
    if (member == NULL || s->controller->plans_since.ns == 0) return 0;
    return absence_ns(s, member->id);
}

/* Evaluates, on the meta leader, a server's request to join the cluster. Writes the
 * metadata updates to `change`, and the decision to `reply` as an encoded struct
 * joined. */
static void evaluate_join(struct server *s, const struct meta_command *o,
                          struct meta_change *change, struct reply *reply)
{
    const struct meta_observer judge = reconcile_judge(s);
    struct server_id id;
    struct buf why = buf_new(s->mem);
    const struct meta_join_request joiner = {
        .name = o->name,
        .client_address = o->client,
        .peer_address = o->peer,
        .zone = o->zone,
        .region = o->region,
        .incarnation = o->incarnation,
        .bug_same_id = s->config.mutant == MUTANT_same_id ||
                       s->config.mutant == MUTANT_replace_same_id,
        .replace_lost = o->kind == META_COMMAND_REJOIN || o->force != 0,
        .absent_ns = absence_of(s, o->name),
    };
    struct join_reply j = {.ok = meta_eval_join(&s->meta, &judge, &joiner, change, &id, &why)};
    if (j.ok) {
        j.cluster = s->identity.cluster;
        j.server = id;
        server_log(s, LOG_INFO, "server '%.*s' is joining from %.*s with id %u", (int)o->name.len,
                   (const char *)o->name.at, (int)o->peer.len, (const char *)o->peer.at, id.v);
    }
    j.text = buf_bytes(&why);
    join_reply_encode(reply->out, &j);
    buf_free(&why);
}

static void evaluate_command(struct server *s, const struct bytes *args, uint32_t n_args,
                             struct meta_change *change, struct reply *reply)
{
    const struct meta_observer judge = reconcile_judge(s);

    if (bytes_equal_nocase(args[0], "server"))
        meta_eval_server_command(&s->meta, &judge, args, n_args, change, reply);
    else if (bytes_equal_nocase(args[0], "function"))
        meta_eval_function_command(&s->meta, s->scripts, args, n_args, change, reply);
    else if (bytes_equal_nocase(args[0], "acl"))
        meta_eval_acl_command(&s->meta, buf_bytes(&s->users->committed), s->config.password.len > 0,
                              args, n_args, change, reply);
    else
        meta_eval_keyspace_command(&s->meta, &judge, args, n_args, change, reply);
}

void meta_leader_evaluate(struct server *s, struct server_id from, const struct bytes *args,
                          uint32_t n_args, struct meta_change *change, struct reply *reply)
{
    const struct meta_observer judge = reconcile_judge(s);
    struct meta_command o;

    if (!meta_command_decode(args, n_args, &o)) {
        reply_error(reply, "ERR cannot decode the meta command from another server");
        return;
    }
    switch (o.kind) {
    case META_COMMAND_NONE: evaluate_command(s, args, n_args, change, reply); return;
    case META_COMMAND_JOIN:
    case META_COMMAND_JOIN_REGION:
    case META_COMMAND_REJOIN: evaluate_join(s, &o, change, reply); return;
    case META_COMMAND_DATABASE:
        meta_create_database(&s->meta, &judge, o.databases[0], change, reply);
        return;
    case META_COMMAND_SWAP:
    case META_COMMAND_SWAP_MIRROR:
        meta_swap_databases(&s->meta, o.databases, o.name, change, reply);
        return;
    case META_COMMAND_EVICT: meta_set_default_eviction(&s->meta, o.evict, change, reply); return;
    case META_COMMAND_FORCE:
    case META_COMMAND_HOME:
    case META_COMMAND_MOVE: force_evaluate(s, &o, change, reply); return;
    case META_COMMAND_MOVED:
        (void)meta_update_server_addresses(&s->meta, o.server, o.client, o.peer, o.zone, change);
        break;
    case META_COMMAND_REGION:
        (void)meta_update_server_region(&s->meta, o.server, o.region, change);
        break;
    case META_COMMAND_SETTLED: settled_receive(s, &o, change); break;
    case META_COMMAND_PREFER: (void)meta_pin_leader(&s->meta, o.group, o.server, change); break;
    case META_COMMAND_WITHDRAW:
        (void)meta_withdraw_replica(&s->meta, o.group, o.server, o.version,
                                    s->config.mutant == MUTANT_partner_waits, change);
        break;
    case META_COMMAND_READMIT:
        (void)meta_readmit_replica(&s->meta, o.group, o.server, o.version, change);
        break;
    case META_COMMAND_POSTPONE:
        (void)meta_postpone_membership_change(&s->meta, o.group, o.server, o.version, change);
        break;
    case META_COMMAND_RESUME:
        (void)meta_end_postponement(&s->meta, o.group, o.version, change);
        break;
    case META_COMMAND_CLOSED:
        closings_report(s, from, &o);
        (void)closings_settle(s, change);
        break;
    case META_COMMAND_FENCED:
        for (uint32_t i = 0; i < o.n_rows; i++)
            force_report(s, o.server, &o.rows[i]);
        break;
    case META_COMMAND_RESHARD_REPORT: reshard_leader_receive(s, o.reports, change, reply); return;
    case META_COMMAND_KIND_END: check(false);
    }
    reply_ok(reply);
}

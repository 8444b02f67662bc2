/* SPDX-License-Identifier: Apache-2.0 */
/* The work of the meta leader: it plans changes of the cluster metadata, and evaluates the
 * changes that clients and other servers request. */
#include "base/mutation.h"
#include "controller/controller.h"
#include "controller/reshard/control.h"
#include "controller/retention/registrations.h"
#include "controller/settled_reports.h"
#include "controller/users.h"
#include "meta/commands/default_eviction.h"
#include "meta/former_shard.h"
#include "meta/functions.h"
#include "meta/mirror_claim.h"
#include "meta/postponement.h"
#include "meta/users.h"
#include "meta/withdrawal.h"
#include "peer/feature_level.h"
#include "peer/probe.h"
#include "shard/commit_clock.h"

/* ---- planning ---- */

static uint32_t feature_level_of(void *ctx, struct server_id id)
{
    const struct server *s = ctx;
    const uint32_t level = peer_feature_level(s, id);
    if (IS_MUTANT(s->config.mutant, absent_is_upgraded) && level == 0)
        return s->config.feature_level;
    return level;
}

static void set_meta_text(struct meta_text *t, struct bytes from)
{
    t->len = (uint8_t)(from.len < META_ADDRESS_MAX ? from.len : META_ADDRESS_MAX);
    if (t->len > 0) memcpy(t->at, from.at, t->len);
    t->at[t->len] = 0;
}

static void create_cluster_metadata(struct server *s, struct meta_change *change)
{
    if (peer_allowed_feature_level(s) < META_FEATURE_USER_LIMITS &&
        s->config.initial_users.len > 0 && meta_users_have_limits(s->config.initial_users)) {
        server_exit(s, 2,
                    "cannot create the cluster: the rules max-clients, max-rate, db= and resetdbs "
                    "in initial-users-file need feature level %d; remove those rules or "
                    "max-feature-level",
                    META_FEATURE_USER_LIMITS);
        return;
    }
    struct meta_server self = {
        .id = s->identity.server, .state = SERVER_ACTIVE, .join_incarnation = s->incarnation};
    set_meta_text(&self.name, bytes_of_str(s->identity.name));
    set_meta_text(&self.client_address, s->config.advertise_client);
    set_meta_text(&self.peer_address, s->config.advertise_peer);
    set_meta_text(&self.zone, s->config.zone);
    if (s->config.feature_level >= META_FEATURE_REGIONS)
        set_meta_text(&self.region, s->config.region);
    const struct probes *list = probes_get(s);
    const bool forms = list != NULL && !IS_MUTANT(s->config.mutant, init_serves_early);
    meta_create_cluster(change, s->identity.cluster, peer_allowed_feature_level(s),
                        forms ? list->n : 0, &self, s->config.limits.evict_policy);
    if (s->config.initial_users.len > 0)
        meta_users_put_record(change, s->config.initial_users, true);
}

void meta_leader_propose_next_change(struct server *s)
{
    struct group_state *gs = server_group_state_find(s, (struct group_id){META_GROUP});
    if (gs == NULL || gs->shard == NULL || !shard_is_ready_leader(gs->shard)) {
        s->controller->meta_leader_since.ns = 0;
        reshard_leader_free(s);
        return;
    }
    if (s->controller->meta_leader_since.ns == 0) s->controller->meta_leader_since = s->now;
    absence_send_report(s);
    /* Plan no metadata change while an earlier change is still uncommitted (staged). */
    if (store_has_staged(shard_store(gs->shard))) return;
    const struct meta_observer callbacks = reconcile_meta_callbacks(s);
    struct buf effects = buf_new(s->mem);
    struct meta_change change = {&effects};
    if (!s->meta.has_cluster)
        create_cluster_metadata(s, &change);
    else if (!keyspace_close_finish_change(s, &change) &&
             !forced_failover_choose_leader(s, &change) &&
             !reshard_leader_plan_next_step(s, &change) &&
             !meta_prune_former_shards(&s->meta, &callbacks, &change) &&
             !meta_finish_forming(&s->meta, &callbacks, &change) &&
             !meta_cancel_replacement(&s->meta, &callbacks, &change) &&
             !meta_raise_feature_level(&s->meta, feature_level_of, s, &change))
        (void)meta_plan_placement(&s->meta, &callbacks, &s->controller->planner, &change);
    if (effects.len > 0) {
        struct shard_reply_condition condition;
        if (shard_propose_effects(gs->shard, buf_bytes(&effects), &condition) == SHARD_ACCEPTED)
            group_state_mark_dirty(s, gs);
    }
    buf_free(&effects);
}

/* ---- requests to the meta leader ---- */

/* Returns how long the member with this name has been unreachable, or 0 if unknown. */
static uint64_t member_absence_ns(const struct server *s, struct bytes name)
{
    const struct meta_server *member = meta_server_by_name(&s->meta, name);

    if (IS_MUTANT(s->config.mutant, replace_without_delay)) return UINT64_MAX;
    if (member == NULL || s->controller->meta_leader_since.ns == 0) return 0;
    return absence_duration_ns(s, member->id);
}

/* Evaluates, on the meta leader, a server's request to join the cluster. Writes the
 * metadata updates to `change`, and the decision to `reply` as an encoded struct
 * joined. */
static void evaluate_join(struct server *s, const struct meta_command *command,
                          struct meta_change *change, struct reply *reply)
{
    const struct meta_observer callbacks = reconcile_meta_callbacks(s);
    struct server_id id;
    struct buf why = buf_new(s->mem);
    const struct meta_join_request joiner = {
        .name = command->name,
        .client_address = command->client,
        .peer_address = command->peer,
        .zone = command->zone,
        .region = command->region,
        .incarnation = command->incarnation,
        .bug_same_id = IS_MUTANT(s->config.mutant, same_id) ||
                       IS_MUTANT(s->config.mutant, replace_same_id),
        .replace_lost = command->kind == META_COMMAND_REJOIN || command->force != 0,
        .absent_ns = member_absence_ns(s, command->name),
    };
    struct join_reply j = {.ok = meta_eval_join(&s->meta, &callbacks, &joiner, change, &id, &why)};
    if (j.ok) {
        j.cluster = s->identity.cluster;
        j.server = id;
        server_log(s, LOG_INFO, "server '%.*s' is joining from %.*s with id %u",
                   BYTES_ARGS(command->name), BYTES_ARGS(command->peer), id.v);
    }
    j.text = buf_bytes(&why);
    join_reply_encode(reply->out, &j);
    buf_free(&why);
}

static void evaluate_client_command(struct server *s, const struct bytes *args, uint32_t n_args,
                                    struct meta_change *change, struct reply *reply)
{
    const struct meta_observer callbacks = reconcile_meta_callbacks(s);

    if (bytes_equal_nocase(args[0], "server"))
        meta_eval_server_command(&s->meta, &callbacks, args, n_args, change, reply);
    else if (bytes_equal_nocase(args[0], "function"))
        meta_eval_function_command(&s->meta, s->scripts, args, n_args, change, reply);
    else if (bytes_equal_nocase(args[0], "backup"))
        meta_eval_backup_command(registrations_latest(s), args, n_args, s->wall, change, reply);
    else if (bytes_equal_nocase(args[0], "mirror") && n_args == 3)
        meta_claim_mirror(&s->meta, &callbacks, args[2],
                          IS_MUTANT(s->config.mutant, mirror_replica_kept), change, reply);
    else if (bytes_equal_nocase(args[0], "acl"))
        meta_eval_acl_command(&s->meta, buf_bytes(&s->users->committed), s->config.password.len > 0,
                              args, n_args, change, reply);
    else
        meta_eval_keyspace_command(&s->meta, &callbacks, args, n_args, change, reply);
}

void meta_leader_evaluate_request(struct server *s, struct server_id from, const struct bytes *args,
                                  uint32_t n_args, struct meta_change *change, struct reply *reply)
{
    const struct meta_observer callbacks = reconcile_meta_callbacks(s);
    struct meta_command command;

    if (!meta_command_decode(args, n_args, &command)) {
        reply_error(reply, "ERR cannot decode the meta command from another server");
        return;
    }
    if (command.time_ms > 0 && !IS_MUTANT(s->config.mutant, time_unreported))
        shard_order_after(server_group_state_find(s, (struct group_id){META_GROUP})->shard,
                          command.time_ms);
    switch (command.kind) {
    case META_COMMAND_NONE: evaluate_client_command(s, args, n_args, change, reply); return;
    case META_COMMAND_JOIN:
    case META_COMMAND_JOIN_REGION:
    case META_COMMAND_REJOIN: evaluate_join(s, &command, change, reply); return;
    case META_COMMAND_DATABASE:
        meta_create_database(&s->meta, &callbacks, command.databases[0], change, reply);
        return;
    case META_COMMAND_SWAP:
    case META_COMMAND_SWAP_MIRROR:
        meta_swap_databases(&s->meta, command.databases, command.name, change, reply);
        return;
    case META_COMMAND_EVICT:
        meta_set_default_eviction(&s->meta, command.evict, change, reply);
        return;
    case META_COMMAND_FORCE:
    case META_COMMAND_HOME:
    case META_COMMAND_MOVE: forced_failover_evaluate(s, &command, change, reply); return;
    case META_COMMAND_MOVED:
        (void)meta_update_server_addresses(&s->meta, command.server, command.client, command.peer,
                                           command.zone, change);
        break;
    case META_COMMAND_PORTS:
        (void)meta_update_server_ports(&s->meta, command.server, command.ports, change);
        break;
    case META_COMMAND_REGION:
        (void)meta_update_server_region(&s->meta, command.server, command.region, change);
        break;
    case META_COMMAND_SETTLED: settled_reports_receive(s, &command, change); break;
    case META_COMMAND_PREFER:
        (void)meta_pin_leader(&s->meta, command.group, command.server, change);
        break;
    case META_COMMAND_WITHDRAW:
        (void)meta_withdraw_replica(&s->meta, command.group, command.server, command.version,
                                    IS_MUTANT(s->config.mutant, partner_waits), change);
        break;
    case META_COMMAND_READMIT:
        (void)meta_readmit_replica(&s->meta, command.group, command.server, command.version,
                                   change);
        break;
    case META_COMMAND_POSTPONE:
        (void)meta_postpone_membership_change(&s->meta, command.group, command.server,
                                              command.version, change);
        break;
    case META_COMMAND_RESUME:
        (void)meta_end_postponement(&s->meta, command.group, command.version, change);
        break;
    case META_COMMAND_CLOSED:
    case META_COMMAND_CLOSED_AT:
        keyspace_close_record_report(s, from, &command);
        (void)keyspace_close_finish_change(s, change);
        break;
    case META_COMMAND_FENCED:
        for (uint32_t i = 0; i < command.n_rows; i++)
            forced_failover_record_report(s, command.server, &command.rows[i]);
        break;
    case META_COMMAND_RESHARD_REPORT:
    case META_COMMAND_RESHARD_REPORT_AT:
        reshard_leader_receive_reports(s, command.reports, change, reply);
        return;
    case META_COMMAND_KIND_END: check(false);
    }
    reply_ok(reply);
}

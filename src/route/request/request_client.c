/* SPDX-License-Identifier: Apache-2.0 */
/* The entry point for a client's data commands. A command is evaluated immediately if
 * this server leads its shard and no earlier request must go first. Otherwise the command
 * becomes a request (request.h). */
#include "data/category.h"
#include "data/keys/database.h"
#include "route/cross_slot.h"
#include "route/request/authorize.h"
#include "route/request/reply_flow.h"
#include "route/request/request_eval.h"
#include "route/request/request_internal.h"
#include "route/request/source_positions.h"
#include "route/request/throttle.h"

/* Returns whether a server with this feature level may not know the command or its options. */
static bool is_too_new(uint32_t level, const struct command *command, const struct bytes *args,
                       uint32_t n_args)
{
    return level < command_group_feature_level(command) ||
           (level < META_FEATURE_LOCK_ATTACH && command->id == COMMAND_LOCK_ATTACH) ||
           (level < META_FEATURE_REDIS_8 && command_needs_redis_8(command, args, n_args));
}

struct command_route request_find_shard(struct server *s, uint8_t database,
                                        const struct command *command, const struct bytes *args,
                                        uint32_t n_args)
{
    const struct large_command *large = route_find_large_command(s, args);
    const struct meta_shard *shard = NULL;
    enum error_code error = ERROR_NONE;
    uint32_t at = 0;

    if (UNLIKELY(s->meta.cluster.feature_level < META_FEATURE_LEVEL_MAX) && s->meta.has_cluster &&
        is_too_new(s->meta.cluster.feature_level, command, args, n_args))
        error = ERROR_NEWER_COMMAND;
    while (error == ERROR_NONE && (at = command_next_key(command, at, args, n_args)) != 0) {
        const struct bytes key = args[at];
        const struct meta_shard *key_shard = meta_shard_for_key(&s->meta, database, key);
        if (key.len > KEY_MAX)
            error = ERROR_KEY_LONG;
        else if (key_shard == NULL)
            error = ERROR_NOLEADER; /* The cluster metadata has not arrived yet. */
        else if (shard != NULL && key_shard != shard)
            error = ERROR_CROSSSLOT;
        shard = key_shard;
        if (UNLIKELY(large != NULL) && at < large->last_routed_key) at = large->last_routed_key;
    }
    /* A script without keys runs in the shard of the empty key. */
    if (shard == NULL && error == ERROR_NONE) {
        shard = meta_shard_for_key(&s->meta, database, BYTES_OF(""));
        if (shard == NULL) error = ERROR_NOLEADER;
    }
    if (error == ERROR_NONE &&
        database_written_by_command(command, args, n_args, database) != database)
        error = ERROR_CROSSSLOT;
    if (error != ERROR_NONE || shard == NULL) return (struct command_route){.error = error};
    return (struct command_route){server_group_state_ensure(s, shard->group),
                                  meta_keyspace(&s->meta, shard->keyspace), ERROR_NONE};
}

static struct request *new_command_request(struct server *s, struct client_ctx *c,
                                           struct group_id group, const struct command *command,
                                           const struct bytes *args, uint32_t n_args)
{
    const struct forward f = {.kind = FORWARD_COMMANDS,
                              .resp_version = c->resp,
                              .dedup_id = client_request_id(c),
                              .is_import = c->is_importing,
                              .no_touch = client_is_no_touch(c),
                              .caller = command_needs_caller_permissions(command)
                                            ? caller_encode_permissions(s, c)
                                            : (struct bytes){NULL, 0},
                              .n_commands = 1};
    struct request *r = request_new(s, group, &f);
    struct large_command *large = route_find_large_command(s, args);

    if (UNLIKELY(large != NULL))
        request_append(s, r, &large->encoded);
    else
        forward_put_command(&r->body, args, n_args);
    r->origin = FROM_CLIENT;
    r->writes = (command->flags & CF_WRITE) != 0;
    r->reads_only = !r->writes;
    r->replica_read.needs_leader = (command->flags & (CF_LOCK | CF_ACCESS_HISTORY)) != 0 ||
                                   c->is_importing;
    const uint64_t lock_wait_ms = shard_lock_wait_ms(command, args, n_args);
    r->wait.has_lock_wait = lock_wait_ms > 0;
    r->deadline.ns += lock_wait_ms * NS_PER_MS;
    r->may_use_script_sha = command_is_script(command);
    /* FCALL_RO may run on a follower only if this server has both a replica and the current
     * function. This server cannot know whether another follower has the function. */
    if (command->id == COMMAND_FCALL_RO)
        r->replica_read.needs_leader = !script_cache_has_function(s, args[1]) ||
                                       !request_has_local_replica(
                                           s, server_group_state_ensure(s, group));
    r->replica_read.command_needs_leader = r->replica_read.needs_leader ||
                                           command->id == COMMAND_FCALL_RO;
    return r;
}

/* Replies with the error `error`. The error passes through a temporary request, because
 * request_finish() delays some errors to slow down clients that retry immediately. */
static void refuse_command(struct server *s, const struct group_state *gs, struct pending_reply *a,
                           enum error_code error)
{
    struct request *r = request_alloc(s, FORWARD_COMMANDS, gs->group, 2);

    r->origin = FROM_CLIENT;
    r->reply = a;
    request_finish(s, r, NULL, error);
}

/* A client's command for a shard that this server leads. */
struct local_command {
    struct client_ctx *client_ctx;
    struct group_state *gs;
    const struct policy *policy;
    const struct command *command;
    const struct bytes *args;
    uint32_t n_args;
    /* Receives the size of the reply if the reply is discarded for lack of memory (reply_flow.h).
     * NULL if the reply must be kept. */
    uint64_t *withheld_bytes;
};

static bool may_run_locally(struct server *s, struct client_ctx *c, const struct group_state *gs)
{
    return group_state_is_leader(gs) &&
           (!source_positions_need_check(s, c) || source_positions_are_reached(s, c, gs->group)) &&
           request_queue_may_send(request_queue_find(c, gs->group), NULL,
                                  request_local_path(s, gs, false));
}

/* Implements shard_request.reply_space. `ctx` is a struct local_command, whose reply is the
 * client's last one. */
static bool local_write_reply_fits(const void *ctx, uint64_t bytes)
{
    const struct local_command *call = ctx;
    const struct client_ctx *c = call->client_ctx;

    if (call->withheld_bytes == NULL ||
        client_memory_reply_fits(c->server, c, c->last_reply, c->server->now, bytes))
        return true;
    *call->withheld_bytes = bytes;
    return false;
}

static inline enum shard_refusal run_command_locally(struct server *s,
                                                     const struct local_command *call,
                                                     struct pending_reply *a)
{
    struct client_ctx *c = call->client_ctx;
    struct group_state *gs = call->gs;
    struct reply reply = {&a->bytes, c->resp};
    struct shard_reply_condition condition;
    struct shard_fetch_wait fetch = {0};
    const struct shard_request q = {
        .commands = &call->command,
        .args = &call->args,
        .n_args = &call->n_args,
        .n_commands = 1,
        .request_id = client_request_id(c),
        .position = client_required_position(c, gs->group),
        .now = s->wall,
        .monotonic_now = s->now,
        .outbox = command_is_script(call->command) ? route_reset_outbox(s) : NULL,
        .caller = UNLIKELY(c->is_restricted) && command_needs_caller_permissions(call->command)
                      ? caller_of_client(s, c)
                      : NULL,
        .usage = c->is_importing ? NULL : &s->keyspace_stats.usage,
        .is_import = c->is_importing,
        .no_touch = c->no_touch,
        .writer.client = request_client_id(c),
        .borrowed_block = s->route->borrowed_block,
        .borrowed_offset = s->route->borrowed_offset,
        .may_run_in_steps = true,
        .fetch = call->withheld_bytes != NULL ? &fetch : NULL,
        .external = a->external.block == NULL ? &a->external : NULL,
        .reply_space = {local_write_reply_fits, call},
        .pressure = request_memory_pressure(s, gs),
        .log_full = request_is_disk_full(s, gs),
        .log_low = request_has_space_for_deletes(s),
        .log_behind = !wal_has_space(s->wal),
        .is_clock_skewed = request_has_clock_skew(s, call->policy),
        .read = policy_leader_read_level(call->policy),
        .lock_error = request_lock_support_error(s, call->policy),
        .lock_queues = &gs->route->wait_lists,
    };
    const enum shard_refusal refusal = shard_run_request(gs->shard, &q, &reply, &condition);

    if (refusal != SHARD_ACCEPTED) return refusal;
    if (UNLIKELY(pending_reply_len(a) > a->last_reply_offset + CLIENT_SHARE_MIN) &&
        call->withheld_bytes != NULL) {
        *call->withheld_bytes = reply_flow_withhold_if_too_large(s, gs, a, &condition);
        if (*call->withheld_bytes > 0) return SHARD_BUSY;
    }
    s->route->last_served_group = gs->group;
    group_state_mark_dirty(s, gs);
    pending_reply_await_condition(s, a, gs, &condition);
    return SHARD_ACCEPTED;
}

bool request_try_immediate_pop(struct server *s, struct pending_reply *a, struct group_state *gs,
                               const struct blocking_call *pop)
{
    const struct local_command call = {a->client_ctx, gs,        policy_of_group(s, gs->group),
                                       pop->command,  pop->args, pop->n_args,
                                       NULL};

    if (!may_run_locally(s, a->client_ctx, gs) ||
        !s->route->blocking_hooks.allows_immediate_pop(s, gs, pop))
        return false;
    a->popped = (struct pop_source){pop->is_pop ? pop->type : ITEM_NONE, pop->is_low_end};
    if (run_command_locally(s, &call, a) == SHARD_ACCEPTED) return true;
    a->popped.type = ITEM_NONE;
    return false;
}

bool request_start_command(struct server *s, struct client_ctx *c, const struct command *command,
                           const struct bytes *args, uint32_t n_args)
{
    const struct command_route route = request_find_shard(s, c->database, command, args, n_args);
    const struct meta_keyspace *keyspace = route.keyspace;
    struct group_state *gs = route.gs;

    if (route.error != ERROR_NONE) {
        calls_set_keyspace_by_first_key(s, c, command, args, n_args);
        if (route.error == ERROR_CROSSSLOT) return false;
        client_reply_error_code(s, c, route.error);
        return true;
    }
    calls_set_keyspace(&s->route->calls, keyspace->id, (command->flags & CF_WRITE) != 0,
                       UNLIKELY(command->flags & CF_LOCK) &&
                           shard_lock_wait_ms(command, args, n_args) > 0);
    if (UNLIKELY(command_is_script(command)))
        cross_slot_record_command(s, c->database, command, args, n_args);
    struct pending_reply *a = NULL;
    uint64_t withheld_bytes = 0;
    const bool has_slot_owners = policy_has_capability(&keyspace->policy, CAPABILITY_SLOT_OWNERS);
    const bool is_paxos_read = has_slot_owners && !(command->flags & CF_WRITE);
    /* A MODE paxos write that is neither pipelined nor large is stored as a request, so that it can
     * be executed again if another server takes over the hash slot (paxos_wait.h). */
    const bool repeatable = has_slot_owners && !is_paxos_read && c->n_unready_replies == 0 &&
                            s->route->borrowed_block == NULL;
    if (!is_paxos_read && !repeatable && LIKELY(s->route->large_command == NULL) &&
        may_run_locally(s, c, gs)) {
        const struct local_command call = {c,    gs,     &keyspace->policy, command,
                                           args, n_args, &withheld_bytes};
        a = pending_reply_reuse_or_reserve(c, gs);
        const enum shard_refusal refusal = run_command_locally(s, &call, a);
        if (refusal == SHARD_ACCEPTED) return true;
        if (withheld_bytes > 0) pending_reply_trim(a);
        if (a->state != PENDING_REPLY_FILLING) a = NULL;
        const enum error_code error = request_error_for_refusal(s, refusal);
        const bool fails_over = refusal == SHARD_DISK_FULL && gs->route->disks.has_better_replicas;
        if (error != ERROR_NONE && !fails_over) {
            refuse_command(s, gs, a == NULL ? pending_reply_reserve(c) : a, error);
            return true;
        }
    }
    struct request *r = new_command_request(s, c, gs->group, command, args, n_args);
    r->reply_flow.discarded_bytes = withheld_bytes;
    r->paxos.replicate_as_write = repeatable;
    r->read = keyspace->policy.read;
    r->replica_read.maxlag_ms = keyspace->policy.maxlag_ms;
    r->reply = a == NULL ? pending_reply_reserve(c) : a;
    r->reply->source_request = r;
    request_submit(s, r);
    return true;
}

void request_prefetch_keys(const struct server *s, const struct resp_peeked *keys, uint32_t n)
{
    const struct group_state *gs = server_group_state_find(s, s->route->last_served_group);

    if (gs == NULL || gs->shard == NULL || s->route->last_served_group.v == 0) return;
    for (uint32_t i = 0; i < n; i++)
        store_prefetch_command(shard_store(gs->shard), &keys[i]);
    store_finish_prefetch(shard_store(gs->shard));
}

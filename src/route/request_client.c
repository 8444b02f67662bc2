/* SPDX-License-Identifier: Apache-2.0 */
/* The entry point for a client's data commands. A command is evaluated immediately if
 * this server leads its shard and no earlier request must go first. Otherwise the command
 * becomes a request (request.h). */
#include "data/keys/database.h"
#include "route/authorize.h"
#include "route/blocking/waiters.h"
#include "route/request_internal.h"
#include "route/request_run.h"
#include "route/source_positions.h"
#include "route/stats/cross_slot.h"

bool request_route(struct server *s, uint8_t database, const struct command *command,
                   const struct bytes *args, uint32_t n_args, struct group_state **gs,
                   const struct meta_keyspace **keyspace, enum error_code *o)
{
    const struct meta_shard *shard = NULL;
    uint32_t at = 0;
    *gs = NULL;
    *o = ERROR_NONE;
    while (*o == ERROR_NONE && (at = command_next_key(command, at, args, n_args)) != 0) {
        const struct bytes key = args[at];
        const struct meta_shard *its = meta_shard_for_key(&s->meta, database, key);
        if (key.len > KEY_MAX)
            *o = ERROR_KEY_LONG;
        else if (its == NULL)
            *o = ERROR_NOLEADER; /* The cluster metadata has not arrived yet. */
        else if (shard != NULL && its != shard)
            *o = ERROR_CROSSSLOT;
        shard = its;
    }
    /* A script without keys runs in the shard of the empty key. */
    if (shard == NULL && *o == ERROR_NONE) {
        shard = meta_shard_for_key(&s->meta, database, BYTES_OF(""));
        if (shard == NULL) *o = ERROR_NOLEADER;
    }
    if (*o == ERROR_NONE &&
        database_written_by_command(command, args, n_args, database) != database)
        *o = ERROR_CROSSSLOT;
    if (*o != ERROR_NONE || shard == NULL) return false;
    *gs = server_group_state(s, shard->group);
    *keyspace = meta_keyspace(&s->meta, shard->keyspace);
    return true;
}

static struct request *request_of_command(struct server *s, struct client_ctx *c,
                                          struct group_id group, const struct command *command,
                                          const struct bytes *args, uint32_t n_args)
{
    struct request *r = request_new(s, FORWARD_COMMANDS, group, c->resp);
    const struct forward f = {.kind = FORWARD_COMMANDS,
                              .resp_version = c->resp,
                              .dedup_id = client_ctx_dedup(c),
                              .is_import = c->imports,
                              .no_touch = client_ctx_no_touch(c),
                              .caller = command_needs_caller_permissions(command)
                                            ? caller_encode(s, c)
                                            : (struct bytes){NULL, 0},
                              .n_commands = 1};
    forward_encode(&r->body, &f);
    forward_put_command(&r->body, args, n_args);
    r->origin = FROM_CLIENT;
    r->writes = (command->flags & CF_WRITE) != 0;
    r->reads_only = !r->writes;
    /* OBJECT needs the leader's access history, which covers the reads of all replicas. */
    r->at_leader = (command->flags & CF_LOCK) != 0 || c->imports ||
                   command->id == COMMAND_OBJECT_FREQ || command->id == COMMAND_OBJECT_IDLETIME;
    const uint64_t patience_ms = shard_lock_wait_ms(command, args, n_args);
    r->waits = patience_ms > 0;
    r->deadline.ns += patience_ms * NS_PER_MS;
    r->by_sha = command_is_script(command);
    /* This server cannot know whether another follower has the current function. */
    if (command->id == COMMAND_FCALL_RO)
        r->at_leader = !script_cache_has_function(s, args[1]) ||
                       !request_has_local_replica(s, server_group_state(s, group));
    r->needs_leader = r->at_leader || command->id == COMMAND_FCALL_RO;
    return r;
}

/* Replies with the error `o`. The error passes through a temporary request, because
 * request_finish() delays some errors to slow down clients that retry immediately. */
static void refuse_command(struct server *s, const struct group_state *gs, struct pending_reply *a,
                           enum error_code o)
{
    struct request *r = request_new(s, FORWARD_COMMANDS, gs->group, 2);

    r->origin = FROM_CLIENT;
    r->answer = a;
    request_finish(s, r, NULL, o);
}

/* A client's command for a shard that this server leads. */
struct call_here {
    struct client_ctx *client_ctx;
    struct group_state *gs;
    const struct policy *policy;
    const struct command *command;
    const struct bytes *args;
    uint32_t n_args;
    /* Receives the size of the reply if it is withheld (reply_flow.h). NULL if the reply
     * must not be withheld. */
    uint64_t *withheld_bytes;
};

static bool may_run_here(struct server *s, struct client_ctx *c, const struct group_state *gs)
{
    return group_state_leads(gs) &&
           (!source_positions_matter(s, c) || source_positions_allow(s, c, gs->group)) &&
           request_queue_may_go(request_queue_find(c, gs->group), NULL,
                                request_way_here(s, gs, false));
}

static inline enum shard_refusal run_here(struct server *s, const struct call_here *call,
                                          struct pending_reply *a)
{
    struct client_ctx *c = call->client_ctx;
    struct group_state *gs = call->gs;
    struct reply reply = {&a->bytes, c->resp};
    struct shard_reply_condition condition;
    uint64_t fetch;
    const struct shard_request q = {
        .commands = &call->command,
        .args = &call->args,
        .n_args = &call->n_args,
        .n_commands = 1,
        .request_id = client_ctx_dedup(c),
        .position = client_ctx_must_see(c, gs->group),
        .now = s->wall,
        .monotonic_now = s->now,
        .outbox = command_is_script(call->command) ? route_outbox(s) : NULL,
        .caller = UNLIKELY(c->restricted) && command_uses_undeclared_keys(call->command)
                      ? caller_of_client(s, c)
                      : NULL,
        .is_import = c->imports,
        .no_touch = c->no_touch,
        .writer.client = request_client_id(c),
        .borrowed_block = s->route->lent,
        .borrowed_offset = s->route->lent_at,
        .fetch_tag = call->withheld_bytes != NULL ? &fetch : NULL,
        .external = a->far.block == NULL ? &a->far : NULL,
        .pressure = request_pressure(s, gs),
        .log_full = request_lacks_space(s, gs),
        .log_low = request_may_still_delete(s),
        .log_behind = !wal_has_space(s->wal),
        .is_clock_skewed = request_clock_off(s, call->policy),
        .read = policy_leader_read_level(call->policy),
        .lock_error = request_no_locks(s, call->policy),
        .lock_queues = &gs->route->lines,
    };
    const enum shard_refusal refusal = shard_run_request(gs->shard, &q, &reply, &condition);

    if (refusal != SHARD_ACCEPTED) return refusal;
    if (UNLIKELY(answer_len(a) > a->mark + CLIENT_SHARE_MIN) && call->withheld_bytes != NULL) {
        *call->withheld_bytes = reply_flow_withhold_new(s, gs, a, &condition);
        if (*call->withheld_bytes > 0) return SHARD_BUSY;
    }
    s->route->served = gs->group;
    group_state_touch(s, gs);
    pending_reply_hold(s, a, gs, &condition);
    return SHARD_ACCEPTED;
}

bool request_pop(struct server *s, struct pending_reply *a, struct group_state *gs,
                 const struct blocking_call *pop)
{
    const struct call_here call = {a->client_ctx, gs,        policy_of_group(s, gs->group),
                                   pop->command,  pop->args, pop->n_args,
                                   NULL};

    if (!may_run_here(s, a->client_ctx, gs) || !waiters_may_pass(s, gs, pop)) return false;
    a->popped = (struct pop_source){pop->is_pop ? pop->type : ITEM_NONE, pop->is_low_end};
    if (run_here(s, &call, a) == SHARD_ACCEPTED) return true;
    a->popped.type = ITEM_NONE;
    return false;
}

bool request_command(struct server *s, struct client_ctx *c, const struct command *command,
                     const struct bytes *args, uint32_t n_args)
{
    struct group_state *gs;
    const struct meta_keyspace *keyspace;
    enum error_code o;
    if (!request_route(s, c->database, command, args, n_args, &gs, &keyspace, &o)) {
        calls_target_first_key(s, c, command, args, n_args);
        if (o == ERROR_CROSSSLOT) return false;
        client_ctx_error_code(s, c, o == ERROR_NONE ? ERROR_SYNTAX : o);
        return true;
    }
    calls_target(&s->route->calls, keyspace->id, (command->flags & CF_WRITE) != 0,
                 UNLIKELY(command->flags & CF_LOCK) &&
                     shard_lock_wait_ms(command, args, n_args) > 0);
    if (UNLIKELY(command_is_script(command)))
        cross_slot_count(s, c->database, command, args, n_args);
    struct pending_reply *a = NULL;
    uint64_t withheld_bytes = 0;
    const bool asks = keyspace->policy.mode == MODE_PAXOS && !(command->flags & CF_WRITE);
    /* A MODE paxos write that is not pipelined or large becomes a request, so that it can
     * be executed again (paxos_wait.h). */
    const bool repeatable = keyspace->policy.mode == MODE_PAXOS && !asks && c->n_open == 0 &&
                            s->route->lent == NULL;
    if (!asks && !repeatable && may_run_here(s, c, gs)) {
        const struct call_here call = {c,    gs,     &keyspace->policy, command,
                                       args, n_args, &withheld_bytes};
        a = pending_reply_for_condition(c, gs);
        const enum shard_refusal refusal = run_here(s, &call, a);
        if (refusal == SHARD_ACCEPTED) return true;
        if (a->state != PENDING_REPLY_FILLING) a = NULL;
        o = request_refusal_error(s, refusal);
        const bool fails_over = refusal == SHARD_DISK_FULL && gs->route->disks.has_better_replicas;
        if (o != ERROR_NONE && !fails_over) {
            refuse_command(s, gs, a == NULL ? pending_reply_open(c) : a, o);
            return true;
        }
    }
    struct request *r = request_of_command(s, c, gs->group, command, args, n_args);
    r->reply_bytes = withheld_bytes;
    r->logged = repeatable;
    r->read = keyspace->policy.read;
    r->maxlag_ms = keyspace->policy.maxlag_ms;
    r->answer = a == NULL ? pending_reply_open(c) : a;
    r->answer->pending = r;
    request_submit(s, r);
    return true;
}

void request_expect(const struct server *s, const struct resp_peeked *keys, uint32_t n)
{
    const struct group_state *gs = server_group_state_find(s, s->route->served);

    if (gs == NULL || gs->shard == NULL || s->route->served.v == 0) return;
    for (uint32_t i = 0; i < n; i++)
        store_prefetch_command(shard_store(gs->shard), &keys[i]);
    store_finish_prefetch(shard_store(gs->shard));
}

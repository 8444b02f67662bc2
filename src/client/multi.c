/* SPDX-License-Identifier: Apache-2.0 */
#include "client/multi.h"
/* This file queues the commands of MULTI and submits them at EXEC. See multi.h. */

#include "data/keys/database.h"
#include "route/cross_slot.h"
#include "route/request/authorize.h"
#include "route/request/cutover.h"
#include "route/request/task_compute.h"
#include "route/request/throttle.h"

/* A mirror applies each cut as one transaction, so `--cross-shard no` does not bind an import. */
static bool may_span_shards(const struct server *s, const struct client *c)
{
    return txn_cross_shard_is_allowed(s) || c->client_ctx.is_importing;
}

enum { QUEUE_RETAINED_BYTES_MAX = 16 * 1024 };

void multi_unwatch(struct client *c)
{
    c->watches.len = c->watch_databases.len = 0;
    c->client_ctx.n_watches = 0;
    c->client_ctx.watches_cross_shard = false;
}

void multi_reset(struct client *c)
{
    c->in_multi = c->client_ctx.command_failed = false;
    c->queue_writes = c->queue_counts_as_write = c->queue_has_keys = c->queue_is_cross_shard =
        false;
    c->queue_has_steps = c->queue_grows = c->queue_needs_permissions = false;
    c->n_queued = c->n_unrouted = 0;
    c->client_ctx.request_id_len = 0;
    c->multi_queue.len = 0;
    if (c->multi_queue.cap > QUEUE_RETAINED_BYTES_MAX) buf_free(&c->multi_queue);
    multi_unwatch(c);
}

bool multi_all_keys_in_group(const struct client *c, struct group_id group)
{
    return (!c->queue_has_keys && c->client_ctx.n_watches == 0) ||
           c->client_ctx.multi_group.v == group.v;
}

const char *multi_check_size(const struct server *s, const struct client *c,
                             const struct bytes *args, uint32_t n_args,
                             const struct command *command)
{
    enum { ARG_OVERHEAD_BYTES = 16, UNCHECKED_BYTES_MAX = 1 << 20 };
    const uint64_t before = c->multi_queue.len + c->watches.len;
    uint64_t bytes = 0;

    for (uint32_t i = 0; i < n_args; i++)
        bytes += args[i].len + ARG_OVERHEAD_BYTES;
    if (before + bytes > client_input_bytes_max(s, c))
        return "ERR watched keys and queued commands exceed client-query-buffer-limit";
    /* Queued commands wait for memory (input_grant.h). Watched keys cannot wait, because a
     * client may keep them for any time. */
    const bool grows = c->queue_grows || command_may_add_data(command, args, n_args);
    const bool fits = c->in_multi
                          ? throttle_input_can_fit(s, before + bytes, grows)
                          : before + bytes <= UNCHECKED_BYTES_MAX || mem_has_space(s->mem, bytes);
    if (fits) return NULL;
    return error_by_code(c->in_multi ? throttle_input_error(s) : ERROR_COMMAND_MEMORY)->text;
}

/* Returns the shard for a queued command that has no keys. That is the shard of the other
 * commands or, if there are none yet, an arbitrary shard. Returns group 0 if this server
 * has no cluster metadata yet. */
static struct group_id group_for_keyless_command(const struct server *s, const struct client *c)
{
    if (c->n_queued > c->n_unrouted || c->client_ctx.n_watches > 0)
        return c->client_ctx.multi_group;
    const struct meta_shard *shard = meta_shard_for_key(&s->meta, c->queue_database, BYTES_OF(""));
    return shard == NULL ? (struct group_id){0} : shard->group;
}

/* Sets `*group` to the shard of a command that is being queued after MULTI. Returns an
 * error code if the command cannot be routed. */
static enum error_code route_queued_command(struct server *s, struct client *c,
                                            const struct command *command, const struct bytes *args,
                                            uint32_t n_args, struct group_id *group)
{
    if (command_next_key(command, 0, args, n_args) == 0) {
        *group = group_for_keyless_command(s, c);
        return group->v == 0 ? ERROR_NOLEADER : ERROR_NONE;
    }
    const struct command_route route = request_find_shard(s, c->queue_database, command, args,
                                                          n_args);
    const bool in_one_shard = route.error == ERROR_NONE;
    if (in_one_shard && multi_all_keys_in_group(c, route.gs->group)) {
        *group = route.gs->group;
        return ERROR_NONE;
    }
    /* The keyspaces have changed since the earlier keys were queued, so those keys may now be in
     * this command's shard. Accept the command, because EXEC routes all keys again. */
    if (in_one_shard && c->queue_meta_version < s->meta.version_keyspaces) {
        *group = c->client_ctx.multi_group;
        return ERROR_NONE;
    }
    if (!in_one_shard && route.error != ERROR_CROSSSLOT) return route.error;
    if (!may_span_shards(s, c) || (!in_one_shard && !txn_plan_can_split(command)))
        return ERROR_CROSSSLOT;
    /* The transaction now spans several shards. EXEC will divide its commands among
     * them. */
    c->queue_is_cross_shard = true;
    *group = meta_shard_for_key(&s->meta, c->queue_database, args[1])->group;
    return ERROR_NONE;
}

/* Records which database the commands after a SELECT inside MULTI will use. As in Redis,
 * an invalid database number fails only at EXEC. */
static void apply_queued_select(struct client *c, struct bytes number)
{
    if (database_parse_number(number, &c->queue_database) == ERROR_NONE)
        c->queue_is_cross_shard |= c->queue_database != c->client_ctx.database;
}

enum error_code multi_append_to_queue(struct server *s, struct client *c,
                                      const struct command *command, const struct bytes *args,
                                      uint32_t n_args)
{
    if (command->flags & (CF_SHARD | CF_KEYLESS | CF_FANOUT)) {
        struct group_id group;
        const enum error_code error = route_queued_command(s, c, command, args, n_args, &group);
        if (error != ERROR_NONE) return error;
        if (!c->queue_has_keys && c->client_ctx.n_watches == 0)
            c->queue_meta_version = s->meta.version;
        c->client_ctx.multi_group = group;
        c->queue_has_keys |= command_next_key(command, 0, args, n_args) != 0;
    } else {
        c->n_unrouted++;
    }
    large_command_put(s, &c->multi_queue, args, n_args);
    c->n_queued++;
    if (command->id == COMMAND_SELECT) apply_queued_select(c, args[1]);
    c->queue_writes |= (command->flags & CF_WRITE) != 0;
    c->queue_grows |= command_may_add_data(command, args, n_args);
    c->queue_counts_as_write |= client_pause_counts_as_write(s, command, args);
    c->queue_needs_permissions |= command_needs_caller_permissions(command);
    c->queue_has_steps |= (command->flags & (CF_SHARD | CF_KEYLESS)) == 0;
    return ERROR_NONE;
}

void multi_queue_command(struct server *s, struct client *c, const struct command *command,
                         const struct bytes *args, uint32_t n_args)
{
    if (command->flags & CF_NOMULTI) {
        if (command->id == COMMAND_SHUTDOWN) /* Same error text as Redis. */
            client_reply_error(s, &c->client_ctx, "ERR Command not allowed inside a transaction");
        else
            client_reply_errorf(
                s, &c->client_ctx,
                "ERR '%s' can't be part of a transaction; send it before MULTI or after EXEC",
                command->name);
        return;
    }
    const char *why = multi_check_size(s, c, args, n_args, command);
    if (c->n_queued == FORWARD_COMMANDS_MAX)
        why = "ERR too many commands are queued: at most 1048576; split the transaction";
    if (why != NULL) {
        client_reply_error(s, &c->client_ctx, why);
        return;
    }
    if (command_is_script(command))
        cross_slot_record_command(s, c->queue_database, command, args, n_args);
    const enum error_code error = multi_append_to_queue(s, c, command, args, n_args);
    if (error == ERROR_NONE)
        client_reply_simple(s, &c->client_ctx, "QUEUED");
    else
        client_reply_error_code(s, &c->client_ctx, error);
}

void multi_command(struct server *s, struct client *c)
{
    if (c->in_multi) {
        client_reply_error_keep_multi(s, &c->client_ctx, "ERR MULTI calls can not be nested");
        return;
    }
    c->in_multi = true;
    c->watch_group = c->client_ctx.multi_group;
    c->queue_database = c->client_ctx.database;
    c->client_ctx.command_failed = false;
    client_reply_simple(s, &c->client_ctx, "OK");
}

static void submit_single_shard_exec(struct server *s, struct client *c)
{
    const struct forward f = {
        .kind = FORWARD_EXEC,
        .resp_version = c->client_ctx.resp,
        .dedup_id = client_request_id(&c->client_ctx),
        .caller = c->queue_needs_permissions ? caller_encode_permissions(s, &c->client_ctx)
                                             : (struct bytes){NULL, 0},
        .is_import = c->client_ctx.is_importing,
        .no_touch = client_is_no_touch(&c->client_ctx),
        .adoption_round = c->queue_has_steps ? cutover_adoption_round(&s->meta) : 0,
        .n_watches = c->client_ctx.n_watches,
        .n_commands = c->n_queued,
    };
    struct request *r = request_new(s, c->client_ctx.multi_group, &f);

    request_append(s, r, &c->watches);
    request_append(s, r, &c->multi_queue);
    r->origin = FROM_CLIENT;
    r->client = c->client_ctx.conn;
    r->writes = c->queue_writes;
    r->reads_only = !c->queue_writes;
    r->may_use_script_sha = true;
    r->routed_meta_version = c->queue_meta_version;
    r->database = c->client_ctx.database;
    if (c->client_ctx.n_watches > 0)
        r->position = client_required_position(&c->client_ctx, r->group);
    r->reply = pending_reply_reserve(&c->client_ctx);
    r->reply->source_request = r;
    if (r->routed_meta_version < c->client_ctx.routed_meta_version)
        c->client_ctx.routed_meta_version = r->routed_meta_version;
    multi_reset(c);
    request_submit(s, r);
}

/* Builds the plan and starts the transaction, or replies with an error. Takes ownership of `p`. */
static void start_cross_shard(struct server *s, struct client *c, struct txn_plan *p,
                              bool is_allowed)
{
    enum error_code error = is_allowed ? ERROR_NONE : ERROR_CROSSSLOT;
    char text[ERROR_FORMAT_MAX];

    /* The coordinator builds a large plan in steps. */
    p->is_stale = task_input_is_large(s, txn_plan_input_bytes(p));
    if (is_allowed && !p->is_stale) {
        txn_plan_divide(p);
        error = txn_plan_finish(p, &c->client_ctx);
    }
    if (p->is_exec) multi_reset(c);
    if (error == ERROR_NONE) {
        txn_coordinate(s, &c->client_ctx, p);
        return;
    }
    client_reply_error(s, &c->client_ctx, txn_error_text(p, error, text));
    txn_plan_free(p);
}

static void submit_cross_shard_exec(struct server *s, struct client *c)
{
    struct txn_plan *p = txn_plan_new(s, &c->client_ctx, true);

    p->n_watches = c->client_ctx.n_watches;
    p->watches = c->watches;
    buf_put(&p->watch_databases, c->watch_databases.at, c->watch_databases.len);
    p->n_commands = c->n_queued;
    p->commands = c->multi_queue;
    p->watch_meta_version = c->queue_meta_version;
    c->watches = buf_new(s->mem);
    c->multi_queue = buf_new(s->mem);
    start_cross_shard(s, c, p, may_span_shards(s, c));
}

void multi_run_cross_shard_command(struct server *s, struct client *c, const struct bytes *args,
                                   uint32_t n_args)
{
    struct txn_plan *p = txn_plan_new(s, &c->client_ctx, false);
    large_command_put(s, &p->commands, args, n_args);
    p->n_commands = 1;
    start_cross_shard(s, c, p, txn_cross_shard_is_allowed(s));
}

static bool watches_other_database(const struct client *c)
{
    for (size_t i = 0; i < c->watch_databases.len; i++)
        if (c->watch_databases.at[i] != c->client_ctx.database) return true;
    return false;
}

struct group_id multi_single_shard_group(const struct client *c)
{
    const bool is_cross_shard = c->queue_is_cross_shard || c->client_ctx.watches_cross_shard ||
                                watches_other_database(c);

    return is_cross_shard ? (struct group_id){0} : c->client_ctx.multi_group;
}

void multi_submit(struct server *s, struct client *c)
{
    if (multi_single_shard_group(c).v == 0)
        submit_cross_shard_exec(s, c);
    else
        submit_single_shard_exec(s, c);
}

/* Sets the keyspace whose statistics count this EXEC, which is the keyspace of the last queued
 * key. */
static void set_exec_stats_keyspace(struct server *s, const struct client *c)
{
    if (c->n_queued == c->n_unrouted && c->client_ctx.n_watches == 0) return;
    const struct meta_shard *shard = meta_shard(&s->meta, c->client_ctx.multi_group);
    if (shard != NULL)
        calls_set_keyspace(&s->route->calls, shard->keyspace, c->queue_writes, false);
}

void multi_exec_command(struct server *s, struct client *c)
{
    if (!c->in_multi) {
        client_reply_error_keep_multi(s, &c->client_ctx, "ERR EXEC without MULTI");
        return;
    }
    set_exec_stats_keyspace(s, c);
    if (c->client_ctx.command_failed) {
        multi_reset(c);
        client_reply_error_keep_multi(s, &c->client_ctx, error_by_code(ERROR_EXECABORT)->text);
        return;
    }
    if (c->n_queued == 0 && c->client_ctx.n_watches == 0) {
        multi_reset(c);
        struct reply r = immediate_reply_begin(&c->client_ctx);
        reply_array(&r, 0);
        immediate_reply_end(s, &c->client_ctx);
        return;
    }
    if (c->queue_has_steps)
        exec_steps_begin(s, c);
    else
        multi_submit(s, c);
}

void multi_discard_command(struct server *s, struct client *c)
{
    if (!c->in_multi) {
        client_reply_error_keep_multi(s, &c->client_ctx, "ERR DISCARD without MULTI");
        return;
    }
    multi_reset(c);
    client_reply_simple(s, &c->client_ctx, "OK");
}

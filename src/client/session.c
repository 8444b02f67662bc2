/* SPDX-License-Identifier: Apache-2.0 */
/* This file checks whether a connection may run a command, and passes the command to the
 * module that executes it. The file also implements the connection commands, such as
 * RESET.
 *
 * A command whose result affects later commands (WATCH, WAIT, KEYSPACE and others) holds
 * the client: no further command is parsed until the command has finished. */

#include "admin/backup.h"
#include "admin/dispatch/large_query.h"
#include "admin/eviction.h"
#include "admin/health/keyspace_check.h"
#include "admin/sentinel_events.h"
#include "admin/slot_map.h"
#include "client/auth.h"
#include "client/feed_access.h"
#include "client/multi.h"
#include "client/permission.h"
#include "client/rdb_commands.h"
#include "controller/preview/preview.h"
#include "controller/reshard/control.h"
#include "controller/reshard/space.h"
#include "controller/retention/registrations.h"
#include "route/publish.h"
#include "route/request/source_positions.h"

#define NOT_FOR_SUBSCRIBERS                                                                        \
    "ERR Can't execute '%s': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are "    \
    "allowed in this context"
#define NOT_WITH_REQUEST_ID                                                                        \
    "ERR CLIENT REQUEST applies only to commands on keys and to transactions; '%s' was not "       \
    "executed"

/* Restores the state of a new connection. */
static void reset_command(struct server *s, struct client *c)
{
    multi_reset(c);
    pubsub_remove_client(s, &c->client_ctx);
    backup_end(s, &c->client_ctx);
    c->client_ctx.resp = 2;
    c->client_ctx.database = 0;
    auth_set_initial_user(s, c);
    c->client_ctx.reply_off = c->reply_skip_next = false;
    c->client_ctx.no_evict = c->client_ctx.no_touch = false;
    c->client_ctx.is_importing = c->is_restoring = false;
    c->client_ctx.expectation = EXPECTS_UNKNOWN;
    c->client_ctx.has_session = false;
    source_positions_cancel_check(&c->client_ctx);
    c->client_ctx.n_positions = 0;
    c->client_ctx.last_uncertain_command = 0;
    c->client_ctx.name[0] = 0;
    if (!pubsub_delay_reset_reply(s, &c->client_ctx))
        client_reply_simple(s, &c->client_ctx, "RESET");
}

static void quit_command(struct server *s, struct client *c)
{
    client_reply_simple(s, &c->client_ctx, "OK");
    c->close_after_reply = true;
}

/* ---- KEYSPACE, SERVER ---- */

static void keyspace_list_or_info_command(struct server *s, struct client *c,
                                          const struct bytes *args, uint32_t n_args)
{
    struct buf effects = buf_new(s->mem);
    struct meta_change change = {&effects};
    struct reply r = immediate_reply_begin(&c->client_ctx);

    if (bytes_equal_nocase(args[1], "info"))
        keyspace_info_reply(s, args[2], 0, client_viewer(&c->client_ctx, COMMAND_NONE), &r);
    else
        meta_eval_keyspace_command(&s->meta, NULL, args, n_args, &change, &r);
    immediate_reply_end(s, &c->client_ctx);
    check(effects.len == 0);
    buf_free(&effects);
}

static void keyspace_info_command(struct server *s, struct client *c, const struct bytes *args,
                                  uint32_t n_args)
{
    if (n_args > 3)
        space_run_disk_info(s, &c->client_ctx, args, n_args);
    else if (!keyspace_info_start_with_usage(s, &c->client_ctx, args[2]))
        keyspace_list_or_info_command(s, c, args, n_args);
}

/* ---- SUBSCRIBE, PUBSUB ---- */

static void subscribe_command(struct server *s, struct client_ctx *c, enum subscription_kind kind,
                              const struct bytes *args, uint32_t n_args)
{
    sentinel_events_on_subscribe(s, c, args + 1, n_args - 1);
    pubsub_subscribe(s, c, kind, args, n_args);
}

/* Executes a PUBSUB subcommand for the subscribers that this server reports to the client. */
static void pubsub_command(struct server *s, struct client_ctx *c, pubsub_query_fn *query,
                           enum subscription_kind kind, const struct bytes *args, uint32_t n_args)
{
    struct pubsub_scope scope;

    query(s, c, kind, slot_map_pubsub_scope(s, c, &scope) ? &scope : NULL, args, n_args);
}

/* ---- dispatch ---- */

/* Returns whether the client is a RESP2 subscriber. Such a client would mistake an
 * ordinary reply for a message. */
static bool is_resp2_subscriber(const struct client *c)
{
    return c->client_ctx.subscriptions != NULL && c->client_ctx.resp == 2;
}

static void reply_subscriber_pong(struct server *s, struct client *c, struct bytes text)
{
    struct reply r = immediate_reply_begin(&c->client_ctx);

    reply_array(&r, 2);
    reply_bulk_str(&r, "pong");
    reply_bulk(&r, text);
    immediate_reply_end(s, &c->client_ctx);
}

static void execute_keyless_command(struct server *s, struct client *c,
                                    const struct command *command, const struct bytes *args,
                                    uint32_t n_args)
{
    if (UNLIKELY(is_resp2_subscriber(c)) && command->id == COMMAND_PING && n_args <= 2) {
        reply_subscriber_pong(s, c, n_args == 2 ? args[1] : BYTES_OF(""));
        return;
    }
    /* Refuse to publish on a server that was removed from the cluster, because the message would
     * not reach the cluster's subscribers. */
    if (UNLIKELY(s->removed) && (command->flags & CF_PUBLISH)) {
        client_reply_error_code(s, &c->client_ctx, ERROR_REMOVED);
        return;
    }
    if (c->client_ctx.n_unready_replies == 0 && match_queue_is_needed(s, command, args, n_args)) {
        match_queue_execute_publish(s, &c->client_ctx, command, args);
        return;
    }
    struct reply r = immediate_reply_begin(&c->client_ctx);
    const struct command_call call = {
        .command = command,
        .args = args,
        .n_args = n_args,
        .now = s->wall,
        .reply = &r,
        .reply_start = r.out->len,
        .scripts = s->scripts,
        .outbox = route_reset_outbox(s),
    };

    if (command->id == COMMAND_UNWATCH) multi_unwatch(c);
    command_run(&call);
    script_cache_broadcast_command(s, command, args);
    immediate_reply_end(s, &c->client_ctx);
    publish_now_or_defer(s, &c->client_ctx);
}

static void execute_admin_command(struct server *s, struct client *c, const struct command *command,
                                  const struct bytes *args, uint32_t n_args)
{
    if (command->id == COMMAND_CONFIG_SET &&
        (users_set_requirepass(s, c, args, n_args) ||
         admin_config_set_start_async(s, &c->client_ctx, args, n_args)))
        return;
    if (large_query_start(s, &c->client_ctx, command, args, n_args)) return;

    struct reply r = immediate_reply_begin(&c->client_ctx);
    const size_t start = r.out->len;

    admin_execute_command(s, &c->client_ctx, command, args, n_args, &r);
    if (s->config.limits.keyspace_events == s->channel->interests.events) {
        immediate_reply_end(s, &c->client_ctx);
        return;
    }
    /* CONFIG SET has changed notify-keyspace-events. The OK waits until the other servers
     * know the new value. */
    r.out->len = start;
    pubsub_reply_after_peer_acks(s, &c->client_ctx);
}

/* Calls the handler that the command's row names. See command.def. */
static void call_handler(struct server *s, struct client *c, const struct command *command,
                         const struct bytes *args, uint32_t n_args)
{
    struct client_ctx *ctx = &c->client_ctx;

    /* The cast to int avoids a compiler warning about the enum values that the switch
     * does not list. */
    switch ((int)command->id) {
#define COMMAND(...)
#define SESSION_COMMAND(id, name, arity, keys, handler, ...)                                       \
    case COMMAND_##id: handler; return;
#define CLIENT_COMMAND(id, ...)                                                                    \
    case COMMAND_##id: session_client_command(s, c, command, args, n_args); return;
#define ACL_COMMAND(id, ...)                                                                       \
    case COMMAND_##id: acl_command(s, c, command, args, n_args); return;
#include "data/commands/command.def"
#undef COMMAND
    }
    execute_admin_command(s, c, command, args, n_args);
}

static NOT_INLINED void start_fanout_command(struct server *s, struct client *c,
                                             const struct command *command,
                                             const struct bytes *args, uint32_t n_args)
{
    struct slot_set slots;
    const bool is_limited = slot_map_own_slots(s, &c->client_ctx, &slots);

    fanout_start(s, &c->client_ctx, command, args, n_args, is_limited ? &slots : NULL);
}

void session_execute_keyless(struct server *s, struct client *c, const struct command *command,
                             const struct bytes *args, uint32_t n_args)
{
    if (command->flags & CF_FANOUT)
        start_fanout_command(s, c, command, args, n_args);
    else if (command->id == COMMAND_SELECT) /* eval_select() does not change the connection. */
        database_select_command(s, c, args[1]);
    else if (command->flags & CF_KEYLESS)
        execute_keyless_command(s, c, command, args, n_args);
    else
        call_handler(s, c, command, args, n_args);
}

bool command_awaits_earlier_replies(const struct client *c, const struct command *command)
{
    if (command == NULL) return false;
    if (c->in_multi)
        return (c->queue_has_steps && command->id == COMMAND_EXEC) || command->id == COMMAND_RESET;
    if (command->flags & CF_FANOUT) return true;
    if (command->flags & CF_BLOCKING)
        /* A client's commands that cannot be sent to their shard yet wait in per-shard
         * request queues. A blocking command cannot wait there, so to keep the order it
         * starts only when those queues are empty. */
        return c->client_ctx.request_queues != NULL;
    return (command->flags & CF_BARRIER) != 0;
}

bool command_accesses_keys(const struct command *command)
{
    return command != NULL && (command->flags & (CF_SHARD | CF_FANOUT)) != 0;
}

/* Discards a request id that has been used. The id of CLIENT REQUEST applies to the next
 * command or, if that command is MULTI, to its EXEC. */
static void clear_used_request_id(struct client *c)
{
    if (!c->request_id_is_new && !c->in_multi) c->client_ctx.request_id_len = 0;
    c->request_id_is_new = false;
}

/* Returns whether the command changes state but cannot be deduplicated by a request
 * id. */
static bool cannot_use_request_id(const struct command *command)
{
    return (command->flags & (CF_WRITE | CF_ADMIN)) != 0 && (command->flags & CF_SHARD) == 0;
}

/* The parser lets an import exceed VALUE_MAX, which is only for the effects of MIRROR WRITE. */
static bool has_oversized_argument(const struct command *command, const struct bytes *args,
                                   uint32_t n_args)
{
    for (uint32_t i = 0; i < n_args; i++)
        if (args[i].len > VALUE_MAX && (command->id != COMMAND_MIRROR_WRITE || i != 3)) return true;
    return false;
}

/* Makes `command` the client's current command, whose reply is written next. */
static inline void set_current_command(struct server *s, struct client *c,
                                       const struct command *command)
{
    c->client_ctx.reply_skip = c->reply_skip_next;
    c->reply_skip_next = false;
    clear_used_request_id(c);
    c->client_ctx.last_command = command;
    c->client_ctx.commands_total++;
    s->stats.commands++;
}

void session_dispatch_command(struct server *s, struct client *c, const struct command *command,
                              const struct bytes *args, uint32_t n_args)
{
    if (UNLIKELY(c->client_ctx.port == PORT_SENTINEL) && !sentinel_port_executes(command)) {
        set_current_command(s, c, NULL);
        sentinel_port_reply(s, c, command);
        return;
    }
    const enum feed_access feed = feed_access_of_command(s, c, command, args, n_args);
    if (UNLIKELY(feed == FEED_ACCESS_LOOKING_UP)) return;
    /* This check comes early, because database_lookup_if_needed() may create a keyspace. */
    if (UNLIKELY(permission_is_denied(s, c, command, args, n_args)) && feed != FEED_ACCESS_READ) {
        set_current_command(s, c, command);
        permission_reply_denied(s, c, command, args, n_args);
        return;
    }
    const bool may_need_lookup = command != NULL && feed == FEED_ACCESS_NONE &&
                                 database_may_need_lookup(s, c, command);
    if (UNLIKELY(may_need_lookup) && database_lookup_if_needed(s, c, command, args, n_args)) return;
    set_current_command(s, c, command);
    if (UNLIKELY(command == NULL)) {
        reply_to_unknown_command(s, c, args, n_args);
        return;
    }
    if (UNLIKELY(c->client_ctx.tracker != NULL || s->channel->monitors.count > 0) &&
        (!c->in_multi || (command->flags & CF_NOQUEUE)))
        observe_command_before_run(s, c, command, args, n_args);
    calls_start_timer(s, command, n_args);
    if (UNLIKELY(!command_arity_ok(command, n_args)))
        client_reply_errorf(s, &c->client_ctx, error_by_code(ERROR_ARITY)->text, command->name);
    else if (UNLIKELY(!c->client_ctx.authenticated) && !(command->flags & CF_NOAUTH))
        client_reply_error_code(s, &c->client_ctx, ERROR_NOAUTH);
    else if (UNLIKELY(c->client_ctx.is_importing) && has_oversized_argument(command, args, n_args))
        client_reply_error_code(s, &c->client_ctx, ERROR_STRING_LONG);
    else if (UNLIKELY(is_resp2_subscriber(c)) &&
             !(command->flags & (CF_SUBSCRIPTION | CF_SUBSCRIBER_OK)))
        client_reply_errorf(s, &c->client_ctx, NOT_FOR_SUBSCRIBERS, command->name);
    else if (UNLIKELY(c->client_ctx.request_id_len > 0) && !c->in_multi &&
             cannot_use_request_id(command))
        client_reply_errorf(s, &c->client_ctx, NOT_WITH_REQUEST_ID, command->name);
    else if (UNLIKELY(feed != FEED_ACCESS_NONE))
        feed_access_execute(s, c, feed, command, args, n_args);
    else if (UNLIKELY(may_need_lookup) && database_reply_if_missing(s, c, command, args, n_args))
        return;
    else if (UNLIKELY(c->in_multi) && !(command->flags & CF_NOQUEUE))
        multi_queue_command(s, c, command, args, n_args);
    else if (LIKELY(command->flags & CF_SHARD)) {
        if (UNLIKELY(command->flags & CF_BLOCKING) &&
            blocked_start_command(s, &c->client_ctx, command, args, n_args))
            return;
        if (UNLIKELY(!request_start_command(s, &c->client_ctx, command, args, n_args)))
            multi_run_cross_shard_command(s, c, args, n_args);
    } else {
        if ((command->flags & CF_FANOUT) || command->id == COMMAND_WATCH)
            calls_set_keyspace_by_first_key(s, &c->client_ctx, command, args, n_args);
        session_execute_keyless(s, c, command, args, n_args);
    }
}

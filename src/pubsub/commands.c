/* SPDX-License-Identifier: Apache-2.0 */
/* This file implements the subscribe and unsubscribe commands and PUBSUB. */

#include "acl/check.h"
#include "base/minmax.h"
#include "pubsub/pubsub.h"
#include "route/request/task_compute.h"

enum { ACK_WAIT_MS = 200 };

static const char *const subscribe_reply_names[] = {"subscribe", "psubscribe", "ssubscribe"};
static const char *const unsubscribe_reply_names[] = {"unsubscribe", "punsubscribe",
                                                      "sunsubscribe"};

/* ---- SUBSCRIBE ---- */

/* Returns the client's number of subscriptions. As in Redis, channels and patterns are
 * counted together, and shard channels separately. */
static uint32_t count_client_subscriptions(const struct client_ctx *c, enum subscription_kind kind)
{
    return kind == CHANNEL_SHARD
               ? c->n_subscriptions[CHANNEL_SHARD]
               : c->n_subscriptions[CHANNEL_NAME] + c->n_subscriptions[CHANNEL_PATTERN];
}

static void confirm_subscription(struct reply *r, struct subscription *l)
{
    struct client_ctx *c = l->client_ctx;
    const enum subscription_kind kind = l->channel->kind;

    if (!l->is_confirmed) c->n_subscriptions[kind]++;
    l->is_confirmed = true;
    reply_push(r, 3);
    reply_bulk_str(r, subscribe_reply_names[kind]);
    reply_bulk(r, channel_name(l->channel));
    reply_int(r, count_client_subscriptions(c, kind));
}

/* Returns the time at which a task stops waiting for the acknowledgements of the other servers. A
 * starting server is still connecting and learning the round-trip times, so its wait counts from
 * the end of the start. After a timeout, later commands would not wait for distant servers either. */
static struct instant schedule_ack_timeout(struct server *s, struct task *t)
{
    if (t->step_state == 0 ||
        (s->route->awaits_subscriptions && s->channel->sync_started_at.ns != 0))
        t->step_state = s->now.ns;
    const struct instant deadline = {t->step_state + server_timeout_ns(s, ACK_WAIT_MS, 2)};
    task_schedule_wakeup(s, deadline);
    return deadline;
}

/* Keeps the command in the task, and returns the arguments after the command's name as blobs. */
static struct cursor keep_names(struct server *s, struct task *t, const struct bytes *args,
                                uint32_t n_args)
{
    struct cursor in = task_keep_command(s, t, args, n_args);
    struct bytes command_name;

    check(forward_get_n_args(&in, &n_args) && get_blob(&in, &command_name));
    return in;
}

struct subscribe_task {
    struct task task;
    enum subscription_kind kind;
    struct cursor names;     /* The names that are not subscribed yet, as blobs. */
    uint64_t awaited_change; /* The change that the other servers must acknowledge, or 0. */
    struct subscription **subscriptions;
    uint32_t n, n_added, n_confirmed;
    bool is_in_exec, is_denied;
};

/* Each of the next three functions returns false if it must continue in a later step. */

static bool add_subscriptions(struct server *s, struct subscribe_task *t, struct client_ctx *c)
{
    /* The user's permissions may have changed since the first step. */
    const bool must_authorize = t->n_added > 0 && c->is_restricted;
    struct bytes name;

    for (uint32_t n = 0; t->n_added < t->n && !t->is_denied; n++) {
        if (!pubsub_may_continue(s, n)) return false;
        check(get_blob(&t->names, &name));
        t->is_denied = must_authorize &&
                       !acl_channel_allowed(c->user, name, t->kind == CHANNEL_PATTERN);
        if (t->is_denied) break;
        struct subscription *l = subscription_find(s, c, t->kind, name);
        if (l == NULL) l = subscription_new(s, c, t->kind, name);
        if (!l->is_confirmed)
            t->awaited_change = max_u64(t->awaited_change, l->channel->first_change);
        t->subscriptions[t->n_added++] = l;
    }
    return true;
}

/* Gives up on a server that does not acknowledge the subscriptions in time. */
static bool await_acks(struct server *s, struct subscribe_task *t)
{
    if (t->awaited_change != 0 && !pubsub_is_change_acked(s, t->awaited_change, false)) {
        const struct instant deadline = schedule_ack_timeout(s, &t->task);
        if (!server_request_timed_out(s, deadline, s->timeouts_postponed_until)) return false;
        (void)pubsub_is_change_acked(s, t->awaited_change, true);
    }
    t->awaited_change = 0;
    return true;
}

static bool confirm_subscriptions(struct server *s, struct subscribe_task *t, struct client_ctx *c)
{
    for (uint32_t n = 0; t->n_confirmed < t->n_added; n++) {
        if (!pubsub_may_continue(s, n)) {
            pubsub_hold_messages(s, c); /* The confirmations so far are not sent yet. */
            return false;
        }
        confirm_subscription(TASK_REPLY(&t->task), t->subscriptions[t->n_confirmed++]);
    }
    return true;
}

static bool subscribe_step(struct server *s, struct task *task)
{
    struct subscribe_task *t = (struct subscribe_task *)(void *)task;
    struct client_ctx *c = task->reply->client_ctx;

    if (!add_subscriptions(s, t, c) || !await_acks(s, t) || !confirm_subscriptions(s, t, c))
        return false;
    if (t->is_denied) reply_error(TASK_REPLY(task), "NOPERM No permissions to access a channel");
    if (t->is_in_exec || c->deferred_pushes == NULL) return true;
    buf_put(&task->reply->bytes, c->deferred_pushes->bytes.at, c->deferred_pushes->bytes.len);
    pubsub_free_held_messages(s, c);
    return true;
}

static void subscribe_end(struct server *s, struct task *task)
{
    struct subscribe_task *t = (struct subscribe_task *)(void *)task;

    mem_free(s->mem, t->subscriptions, t->n * sizeof(struct subscription *));
}

static const struct task_kind subscribe_kind = {
    .size = sizeof(struct subscribe_task), .step = subscribe_step, .cleanup = subscribe_end};

void pubsub_subscribe(struct server *s, struct client_ctx *c, enum subscription_kind kind,
                      const struct bytes *args, uint32_t n_args)
{
    struct subscribe_task *t = task_new(s, c, &subscribe_kind);

    t->task.reply->is_muted = false; /* CLIENT REPLY does not suppress push messages. */
    t->kind = kind;
    t->names = keep_names(s, &t->task, args, n_args);
    t->is_in_exec = c->deferred_pushes != NULL;
    t->n = n_args - 1;
    t->subscriptions = mem_alloc(s->mem, t->n * sizeof(struct subscription *));
    task_start(s, &t->task);
}

/* ---- confirming a change of the requested notifications ---- */

static void confirm_interests(struct server *s, struct task *t)
{
    const struct client_ctx *c = t->reply->client_ctx;

    (void)pubsub_is_change_acked(s, s->channel->interests_change, true);
    if (c != NULL && c->tracker != NULL) c->tracker->is_confirmed = true;
    if (c != NULL) monitor_activate(s, c->conn);
    reply_ok(&(struct reply){&t->reply->bytes, t->resp});
}

static bool confirm_interests_step(struct server *s, struct task *t)
{
    if (!pubsub_is_change_acked(s, s->channel->interests_change, false)) {
        t->deadline = schedule_ack_timeout(s, t);
        return false;
    }
    confirm_interests(s, t);
    return true;
}

void pubsub_reply_after_peer_acks(struct server *s, struct client_ctx *c)
{
    struct task *t = task_new_wait(s, c, confirm_interests_step, confirm_interests);

    pubsub_update_interests(s);
    task_start(s, t);
}

/* ---- UNSUBSCRIBE ---- */

/* Writes a reply up to its last element, the number of remaining subscriptions. */
static void begin_unsubscribe_reply(struct reply *r, enum subscription_kind kind, struct bytes name)
{
    reply_push(r, 3);
    reply_bulk_str(r, unsubscribe_reply_names[kind]);
    if (name.at == NULL)
        reply_null(r);
    else
        reply_bulk(r, name);
}

static void unsubscribe_reply(struct reply *r, const struct client_ctx *c,
                              enum subscription_kind kind, struct bytes name)
{
    begin_unsubscribe_reply(r, kind, name);
    reply_int(r, count_client_subscriptions(c, kind));
}

static void unsubscribe_and_reply(struct server *s, struct reply *r, struct subscription *l)
{
    const struct client_ctx *c = l->client_ctx;
    const enum subscription_kind kind = l->channel->kind;

    begin_unsubscribe_reply(r, kind, channel_name(l->channel));
    subscription_free(s, l);
    reply_int(r, count_client_subscriptions(c, kind));
}

struct unsubscribe_task {
    struct task task;
    enum subscription_kind kind;
    struct cursor names;       /* The remaining names, as blobs. */
    struct subscription *next; /* For a command without names: the next subscription to visit. */
};

static bool unsubscribe_step(struct server *s, struct task *task)
{
    struct unsubscribe_task *t = (struct unsubscribe_task *)(void *)task;
    const struct client_ctx *c = task->reply->client_ctx;
    struct bytes name;

    for (uint32_t n = 0; t->next != NULL || cursor_remaining(&t->names) > 0; n++) {
        struct subscription *l = t->next;
        if (!pubsub_may_continue(s, n)) return false;
        if (l != NULL) {
            t->next = l->next;
        } else {
            check(get_blob(&t->names, &name));
            l = subscription_find(s, c, t->kind, name);
            if (l == NULL) unsubscribe_reply(TASK_REPLY(task), c, t->kind, name);
        }
        if (l != NULL && l->channel->kind == t->kind) unsubscribe_and_reply(s, TASK_REPLY(task), l);
    }
    if (task->reply->bytes.len == 0)
        unsubscribe_reply(TASK_REPLY(task), c, t->kind, (struct bytes){NULL, 0});
    return true;
}

void pubsub_unsubscribe(struct server *s, struct client_ctx *c, enum subscription_kind kind,
                        const struct bytes *args, uint32_t n_args)
{
    static const struct task_kind unsubscribe_kind = {.size = sizeof(struct unsubscribe_task),
                                                      .step = unsubscribe_step};
    struct unsubscribe_task *t = task_new(s, c, &unsubscribe_kind);

    t->task.reply->is_muted = false; /* CLIENT REPLY does not suppress push messages. */
    t->kind = kind;
    t->names = keep_names(s, &t->task, args, n_args);
    if (n_args == 1) t->next = c->subscriptions;
    task_start(s, &t->task);
}

/* ---- RESET ---- */

static bool reset_step(struct server *s, struct task *t)
{
    task_schedule_wakeup(s, s->now);
    if (hmap_find(&s->channel->abandoned, t->reply->client_ctx->conn.v) != NULL) return false;
    reply_simple(TASK_REPLY(t), "RESET");
    return true;
}

bool pubsub_delay_reset_reply(struct server *s, struct client_ctx *c)
{
    if (hmap_find(&s->channel->abandoned, c->conn.v) == NULL) return false;
    task_start(s, task_new_wait(s, c, reset_step, NULL));
    return true;
}

/* ---- PUBSUB ---- */

bool pubsub_scope_includes(const struct pubsub_scope *scope, struct server_id server,
                           const struct pubsub_channel *channel)
{
    if (scope == NULL) return true;
    if (channel->kind == CHANNEL_SHARD)
        return slot_set_contains(&scope->slots, key_slot(channel_name(channel)));
    return server_ids_contain(scope->servers, scope->n_servers, server);
}

static uint64_t count_cluster_subscribers(const struct server *s, enum subscription_kind kind,
                                          const struct pubsub_scope *scope, struct bytes name)
{
    const struct pubsub_channel *c = channel_table_find(&s->channel->local_channels, kind, name);
    uint64_t at = 0, n = 0;
    const struct pubsub_peer *o;

    if (c != NULL && pubsub_scope_includes(scope, s->identity.server, c)) n = c->n_subscribers;
    while ((o = hmap_next_value(&s->channel->peers, &at)) != NULL) {
        c = channel_table_find(&o->subscriptions, kind, name);
        if (c != NULL && peer_send_conn_id(s, o->id).v != 0 &&
            pubsub_scope_includes(scope, o->id, c))
            n += c->n_subscribers;
    }
    return n;
}

struct numsub_task {
    struct task task;
    enum subscription_kind kind;
    struct cursor names; /* The remaining names, as blobs. */
    bool has_scope;
    struct pubsub_scope scope;
};

static bool numsub_step(struct server *s, struct task *task)
{
    struct numsub_task *t = (struct numsub_task *)(void *)task;
    const struct pubsub_scope *scope = t->has_scope ? &t->scope : NULL;
    struct bytes name;

    for (uint32_t n = 0; cursor_remaining(&t->names) > 0; n++) {
        if (!pubsub_may_continue(s, n)) return false;
        check(get_blob(&t->names, &name));
        reply_bulk(TASK_REPLY(task), name);
        reply_int(TASK_REPLY(task), (int64_t)count_cluster_subscribers(s, t->kind, scope, name));
    }
    return true;
}

void pubsub_numsub(struct server *s, struct client_ctx *c, enum subscription_kind kind,
                   const struct pubsub_scope *scope, const struct bytes *args, uint32_t n_args)
{
    static const struct task_kind numsub_kind = {.size = sizeof(struct numsub_task),
                                                 .step = numsub_step};
    struct numsub_task *t = task_new(s, c, &numsub_kind);
    struct bytes subcommand;

    t->kind = kind;
    t->names = keep_names(s, &t->task, args, n_args);
    check(get_blob(&t->names, &subcommand));
    t->has_scope = scope != NULL;
    if (scope != NULL) t->scope = *scope;
    reply_array(TASK_REPLY(&t->task), 2 * (uint64_t)(n_args - 2));
    task_start(s, &t->task);
}

void pubsub_channels(struct server *s, struct client_ctx *c, enum subscription_kind kind,
                     const struct pubsub_scope *scope, const struct bytes *args, uint32_t n_args)
{
    if (n_args <= 3)
        pubsub_list_channels(s, c, kind, scope, n_args == 3 ? args[2] : BYTES_OF("*"));
    else
        client_reply_errorf(s, c,
                            "ERR unknown subcommand or wrong number of arguments for '%.*s'. Try "
                            "PUBSUB HELP.",
                            BYTES_ARGS(args[1]));
}

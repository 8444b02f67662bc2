/* SPDX-License-Identifier: Apache-2.0 */
/* This file implements the subscribe and unsubscribe commands and PUBSUB. */

#include "pubsub/pubsub.h"
#include "route/request/task.h"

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

/* Sets the time at which a task stops waiting for the acknowledgements of the other servers. A
 * starting server is still connecting and learning the round-trip times, so its wait counts from
 * the end of the start. After a timeout, later commands would not wait for distant servers either. */
static void schedule_ack_timeout(struct server *s, struct task *t)
{
    if (t->deadline.ns == 0 ||
        (s->route->awaits_subscriptions && s->channel->sync_started_at.ns != 0))
        t->step_state = s->now.ns;
    t->deadline.ns = t->step_state + server_timeout_ns(s, ACK_WAIT_MS, 2);
    task_schedule_wakeup(s, t->deadline);
}

struct subscribe_task {
    struct task task;
    struct subscription **subscriptions;
    uint32_t n;
};

static bool are_all_acknowledged(struct server *s, const struct subscribe_task *t,
                                 bool stop_waiting)
{
    for (uint32_t i = 0; i < t->n; i++)
        if (!t->subscriptions[i]->is_confirmed &&
            t->subscriptions[i]->client_ctx->port != PORT_SENTINEL &&
            !pubsub_is_change_acked(s, t->subscriptions[i]->channel->first_change, stop_waiting))
            return false;
    return true;
}

/* Confirms the subscriptions, also if some server has not acknowledged them in time. */
static void subscribe_confirm(struct server *s, struct task *task)
{
    const struct subscribe_task *t = (struct subscribe_task *)(void *)task;
    struct reply r = {&task->reply->bytes, task->resp};

    (void)are_all_acknowledged(s, t, true);

    for (uint32_t i = 0; i < t->n; i++)
        confirm_subscription(&r, t->subscriptions[i]);
    for (uint32_t i = 0; i < t->n; i++) {
        const struct pending_reply *held = t->subscriptions[i]->held_messages;
        if (held != NULL) buf_put(r.out, held->bytes.at, held->bytes.len);
        pubsub_free_held_messages(s, t->subscriptions[i]);
    }
}

static bool subscribe_step(struct server *s, struct task *task)
{
    if (!are_all_acknowledged(s, (struct subscribe_task *)(void *)task, false)) {
        schedule_ack_timeout(s, task);
        return false;
    }
    subscribe_confirm(s, task);
    return true;
}

static void subscribe_end(struct server *s, struct task *task)
{
    struct subscribe_task *t = (struct subscribe_task *)(void *)task;

    mem_free(s->mem, t->subscriptions, t->n * sizeof(struct subscription *));
}

static const struct task_kind subscribe_kind = {.size = sizeof(struct subscribe_task),
                                                .step = subscribe_step,
                                                .on_timeout = subscribe_confirm,
                                                .cleanup = subscribe_end};

void pubsub_subscribe(struct server *s, struct client_ctx *c, enum subscription_kind kind,
                      const struct bytes *args, uint32_t n_args)
{
    struct subscribe_task *t = task_new(s, c, &subscribe_kind);

    t->task.reply->is_muted = false; /* CLIENT REPLY does not suppress push messages. */
    t->n = n_args - 1;
    t->subscriptions = mem_alloc(s->mem, t->n * sizeof(struct subscription *));
    for (uint32_t i = 0; i < t->n; i++) {
        t->subscriptions[i] = subscription_find(s, c, kind, args[i + 1]);
        if (t->subscriptions[i] == NULL)
            t->subscriptions[i] = subscription_new(s, c, kind, args[i + 1]);
    }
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
        schedule_ack_timeout(s, t);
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

static void unsubscribe_all(struct server *s, struct reply *r, struct client_ctx *c,
                            enum subscription_kind kind)
{
    bool any = false;

    for (struct subscription *next, *l = c->subscriptions; l != NULL; l = next) {
        next = l->next;
        if (l->channel->kind != kind) continue;
        unsubscribe_and_reply(s, r, l);
        any = true;
    }
    if (!any) unsubscribe_reply(r, c, kind, (struct bytes){NULL, 0});
}

void pubsub_unsubscribe(struct server *s, struct client_ctx *c, enum subscription_kind kind,
                        const struct bytes *args, uint32_t n_args)
{
    struct pending_reply *a = pending_reply_reserve(c);
    struct reply r = {&a->bytes, c->resp};

    a->is_muted = false; /* CLIENT REPLY does not suppress push messages. */
    if (n_args == 1) unsubscribe_all(s, &r, c, kind);
    for (uint32_t i = 1; i < n_args; i++) {
        struct subscription *l = subscription_find(s, c, kind, args[i]);
        if (l != NULL)
            unsubscribe_and_reply(s, &r, l);
        else
            unsubscribe_reply(&r, c, kind, args[i]);
    }
    pending_reply_mark_ready(s, a);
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

void pubsub_numsub(struct server *s, struct client_ctx *c, enum subscription_kind kind,
                   const struct pubsub_scope *scope, const struct bytes *args, uint32_t n_args)
{
    struct reply r = immediate_reply_begin(c);

    reply_array(&r, 2 * (uint64_t)(n_args - 2));
    for (uint32_t i = 2; i < n_args; i++) {
        reply_bulk(&r, args[i]);
        reply_int(&r, (int64_t)count_cluster_subscribers(s, kind, scope, args[i]));
    }
    immediate_reply_end(s, c);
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

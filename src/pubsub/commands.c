/* SPDX-License-Identifier: Apache-2.0 */
/* This file implements the subscribe and unsubscribe commands and PUBSUB. */
#include <stdio.h>

#include "base/text.h"
#include "pubsub/pubsub.h"

enum { KNOWN_WITHIN_MS = 200 };

static const char *const subscribed[] = {"subscribe", "psubscribe", "ssubscribe"};
static const char *const unsubscribed[] = {"unsubscribe", "punsubscribe", "sunsubscribe"};

/* ---- SUBSCRIBE ---- */

/* Returns the client's number of subscriptions. As in Redis, channels and patterns are
 * counted together, and shard channels separately. */
static uint32_t listens(const struct client_ctx *c, enum subscription_kind kind)
{
    return kind == CHANNEL_SHARD ? c->n_listens[CHANNEL_SHARD]
                                 : c->n_listens[CHANNEL_NAME] + c->n_listens[CHANNEL_PATTERN];
}

/* Confirms a subscription. The client receives only messages that arrive after this
 * point. */
static void confirm_listener(struct reply *r, struct listener *l)
{
    struct client_ctx *c = l->client_ctx;
    const enum subscription_kind kind = l->channel->kind;

    if (!l->confirmed) c->n_listens[kind]++;
    l->confirmed = true;
    reply_push(r, 3);
    reply_bulk_str(r, subscribed[kind]);
    reply_bulk(r, channel_name(l->channel));
    reply_int(r, listens(c, kind));
}

struct subscribe {
    struct task task;
    struct listener **at;
    uint32_t n;
};

static bool all_known(struct server *s, const struct subscribe *t, bool give_up)
{
    for (uint32_t i = 0; i < t->n; i++)
        if (!t->at[i]->confirmed && !channel_is_known(s, t->at[i]->channel->since, give_up))
            return false;
    return true;
}

static void subscribe_confirm(struct subscribe *t)
{
    struct reply r = {&t->task.answer->bytes, t->task.resp};

    for (uint32_t i = 0; i < t->n; i++)
        confirm_listener(&r, t->at[i]);
}

static bool subscribe_step(struct server *s, struct task *task)
{
    struct subscribe *t = (struct subscribe *)(void *)task;

    if (!all_known(s, t, false)) {
        task_pause(s, task->deadline);
        return false;
    }
    subscribe_confirm(t);
    return true;
}

/* Confirms the subscriptions although some server has not acknowledged them in time. */
static void subscribe_late(struct server *s, struct task *task)
{
    struct subscribe *t = (struct subscribe *)(void *)task;

    (void)all_known(s, t, true);
    subscribe_confirm(t);
}

static void subscribe_end(struct server *s, struct task *task)
{
    struct subscribe *t = (struct subscribe *)(void *)task;

    mem_free(s->mem, t->at, t->n * sizeof(struct listener *));
}

static const struct task_kind subscribe_kind = {.size = sizeof(struct subscribe),
                                                .step = subscribe_step,
                                                .too_late = subscribe_late,
                                                .end = subscribe_end};

/* Returns whether the client subscribes to Sentinel's failover channel. sennit publishes
 * nothing there, so the client would wait forever. After an error, such clients poll for
 * the master instead. */
static bool is_for_sentinels(const struct bytes *args, uint32_t n_args)
{
    for (uint32_t i = 1; i < n_args; i++)
        if (bytes_equal(args[i], BYTES_OF("+switch-master"))) return true;
    return false;
}

static void subscribe(struct server *s, struct client_ctx *c, enum subscription_kind kind,
                      const struct bytes *args, uint32_t n_args)
{
    if (is_for_sentinels(args, n_args)) {
        client_ctx_error(s, c,
                         "ERR Sentinel events are not published; use SENTINEL "
                         "GET-MASTER-ADDR-BY-NAME");
        return;
    }
    struct subscribe *t = task_new(s, c, &subscribe_kind);

    t->task.answer->mute = false; /* CLIENT REPLY does not suppress push messages. */
    t->n = n_args - 1;
    t->at = mem_alloc(s->mem, t->n * sizeof(struct listener *));
    for (uint32_t i = 0; i < t->n; i++) {
        t->at[i] = listener_find(s, c, kind, args[i + 1]);
        if (t->at[i] == NULL) t->at[i] = listener_new(s, c, kind, args[i + 1]);
    }
    t->task.deadline.ns = s->now.ns + server_timeout_ns(s, KNOWN_WITHIN_MS, 2);
    task_start(s, &t->task);
}

/* ---- confirming a change of the requested notifications ---- */

static void confirm(struct server *s, struct task *t)
{
    const struct client_ctx *c = t->answer->client_ctx;

    (void)channel_is_known(s, s->channel->interests_change, true);
    if (c != NULL && c->tracker != NULL) c->tracker->begun = true;
    if (c != NULL) monitor_confirmed(s, c->conn);
    reply_ok(&(struct reply){&t->answer->bytes, t->resp});
}

static bool confirm_step(struct server *s, struct task *t)
{
    if (!channel_is_known(s, s->channel->interests_change, false)) {
        task_pause(s, t->deadline);
        return false;
    }
    confirm(s, t);
    return true;
}

void channel_confirm(struct server *s, struct client_ctx *c)
{
    static const struct task_kind kind = {
        .size = sizeof(struct task), .step = confirm_step, .too_late = confirm};
    struct task *t = task_new(s, c, &kind);

    pubsub_update_interests(s);
    t->deadline.ns = s->now.ns + server_timeout_ns(s, KNOWN_WITHIN_MS, 2);
    task_start(s, t);
}

/* ---- UNSUBSCRIBE ---- */

static void unsubscribe_reply(struct reply *r, const struct client_ctx *c,
                              enum subscription_kind kind, struct bytes name)
{
    reply_push(r, 3);
    reply_bulk_str(r, unsubscribed[kind]);
    if (name.at == NULL)
        reply_null(r);
    else
        reply_bulk(r, name);
    reply_int(r, listens(c, kind));
}

static void leave(struct server *s, struct reply *r, struct listener *l)
{
    const struct client_ctx *c = l->client_ctx;
    /* The channel's name is still valid for the reply after listener_free(). A channel
     * without subscribers is freed only after the other servers have been informed (CH3
     * in pubsub.h). */
    const struct channel *channel = l->channel;

    listener_free(s, l);
    unsubscribe_reply(r, c, channel->kind, channel_name(channel));
}

static void leave_all(struct server *s, struct reply *r, struct client_ctx *c,
                      enum subscription_kind kind)
{
    bool any = false;

    for (struct listener *next, *l = c->listeners; l != NULL; l = next) {
        next = l->next;
        if (l->channel->kind != kind) continue;
        leave(s, r, l);
        any = true;
    }
    if (!any) unsubscribe_reply(r, c, kind, (struct bytes){NULL, 0});
}

static void unsubscribe(struct server *s, struct client_ctx *c, enum subscription_kind kind,
                        const struct bytes *args, uint32_t n_args)
{
    struct pending_reply *a = pending_reply_open(c);
    struct reply r = {&a->bytes, c->resp};

    a->mute = false; /* CLIENT REPLY does not suppress push messages. */
    if (n_args == 1) leave_all(s, &r, c, kind);
    for (uint32_t i = 1; i < n_args; i++) {
        struct listener *l = listener_find(s, c, kind, args[i]);
        if (l != NULL)
            leave(s, &r, l);
        else
            unsubscribe_reply(&r, c, kind, args[i]);
    }
    pending_reply_ready(s, a);
}

/* ---- PUBSUB ---- */

static uint64_t count_everywhere(const struct server *s, enum subscription_kind kind,
                                 struct bytes name)
{
    const struct channel *c = subscriptions_find(&s->channel->own, kind, name);
    uint64_t at = 0, key, n = c != NULL ? c->n : 0;
    void *value;

    while (hmap_next(&s->channel->others, &at, &key, &value)) {
        const struct other *o = value;
        c = subscriptions_find(&o->subscriptions, kind, name);
        if (c != NULL && peer_way(s, o->id).v != 0) n += c->n;
    }
    return n;
}

static void numsub(struct reply *r, const struct server *s, enum subscription_kind kind,
                   const struct bytes *args, uint32_t n_args)
{
    reply_array(r, 2 * (uint64_t)(n_args - 2));
    for (uint32_t i = 2; i < n_args; i++) {
        reply_bulk(r, args[i]);
        reply_int(r, (int64_t)count_everywhere(s, kind, args[i]));
    }
}

static void pubsub(struct server *s, struct client_ctx *c, const struct command *command,
                   const struct bytes *args, uint32_t n_args)
{
    if (n_args > 3 &&
        (command->id == COMMAND_PUBSUB_CHANNELS || command->id == COMMAND_PUBSUB_SHARDCHANNELS)) {
        struct reply error = pending_reply_now(c);
        reply_errorf(&error,
                     "ERR unknown subcommand or wrong number of arguments for '%.*s'. Try "
                     "PUBSUB HELP.",
                     (int)args[1].len, (const char *)args[1].at);
        pending_reply_now_done(s, c);
        return;
    }
    if (command->id != COMMAND_PUBSUB_NUMSUB && command->id != COMMAND_PUBSUB_SHARDNUMSUB) {
        channel_list(s, c, command->id, n_args == 3 ? args[2] : BYTES_OF("*"));
        return;
    }
    struct reply r = pending_reply_now(c);
    numsub(&r, s, command->id == COMMAND_PUBSUB_NUMSUB ? CHANNEL_NAME : CHANNEL_SHARD, args,
           n_args);
    pending_reply_now_done(s, c);
}

/* ---- dispatch ---- */

bool channel_allows(const struct command *command)
{
    switch ((int)command->id) {
    case COMMAND_SUBSCRIBE:
    case COMMAND_PSUBSCRIBE:
    case COMMAND_SSUBSCRIBE:
    case COMMAND_UNSUBSCRIBE:
    case COMMAND_PUNSUBSCRIBE:
    case COMMAND_SUNSUBSCRIBE:
    case COMMAND_PING:
    case COMMAND_QUIT:
    case COMMAND_RESET: return true;
    }
    return false;
}

void channel_command(struct server *s, struct client_ctx *c, const struct command *command,
                     const struct bytes *args, uint32_t n_args)
{
    switch ((int)command->id) {
    case COMMAND_SUBSCRIBE: subscribe(s, c, CHANNEL_NAME, args, n_args); break;
    case COMMAND_PSUBSCRIBE: subscribe(s, c, CHANNEL_PATTERN, args, n_args); break;
    case COMMAND_SSUBSCRIBE: subscribe(s, c, CHANNEL_SHARD, args, n_args); break;
    case COMMAND_UNSUBSCRIBE: unsubscribe(s, c, CHANNEL_NAME, args, n_args); break;
    case COMMAND_PUNSUBSCRIBE: unsubscribe(s, c, CHANNEL_PATTERN, args, n_args); break;
    case COMMAND_SUNSUBSCRIBE: unsubscribe(s, c, CHANNEL_SHARD, args, n_args); break;
    default: pubsub(s, c, command, args, n_args);
    }
}
